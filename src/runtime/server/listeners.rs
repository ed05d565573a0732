//! Gives the replies to a *listener* their place among its pushes. That is a client which gets messages, invalidations or
//! MONITOR lines from other cores.
//!
//! Its replies go through its core's merge, like its pushes (`ordering`). So it sees both as one thread would have sent
//! them, and still pipelines its requests.

use super::CoreServer;
use super::message::{Departure, Message};
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::engine::arguments::is_word;
use crate::engine::core::{Core, Effect};
use crate::engine::gate::order;
use crate::resp::{Args, ReplyBuffer};
use crate::runtime::cores::batch::ReplyTarget;

impl CoreServer {
    /// Whether pushes for the clients of this core go through its merge. With all keys, core 0 makes its own in order.
    #[inline]
    pub(super) fn merges_pushes(&self) -> bool {
        self.core.are_slots_spread() || self.core.id != CoreId::FIRST
    }

    /// Whether a client of any core is a listener.
    #[inline]
    pub(super) fn is_listener(&self, client: ClientRef) -> bool {
        !self.listeners.is_empty() && self.listeners.contains(&client.id)
    }

    /// Finds out whether a client of this core is a listener from this request on. Returns what the request must wait for
    /// then: a fence may change which pushes the client gets, so the earlier ones must have arrived.
    #[inline]
    pub(super) fn prepare_listener(&mut self, client: ClientRef, args: &Args<'_>) -> Option<Until> {
        let own = &self.core.clients[client.index as usize];
        let is_wanted = (own.is_listening() || own.tracking.is_some() || own.monitor) && self.merges_pushes();
        // A client that has come from another core is still known as a listener, but its replies are not merged.
        let is_known = self.is_listener(client);
        if !(is_wanted || is_known) {
            return None;
        }
        let connection = self.connections.at(client.index);
        if is_wanted != is_known || is_wanted != connection.pending.is_merged() {
            if !connection.pending.is_empty() {
                return Some(Until::RepliesHaveArrived);
            }
            connection.pending.set_merged(is_wanted);
            self.core.clients[client.index as usize].has_footprint = true;
            self.mesh.send_to_others(|| Message::Listener { client_id: client.id, is_listener: is_wanted });
            self.note_listener(client.id, is_wanted);
        }
        let is_behind = is_wanted
            && !self.connections.at(client.index).has_caught_up
            && !self.core.pause.is_at_barrier
            && order::is_fence(&self.core, &self.core.clients[client.index as usize], args);
        is_behind.then(|| {
            // All cores must end the subscriptions at the same place, or PUBLISH would count a message that is dropped.
            let is_reset = args.len() == 1 && is_word(&args[0], "RESET");
            let cores = (0..self.core.facts.cores_count).filter(|_| is_reset).map(CoreId::new);
            let resets = cores.map(|core| (core, Message::Departure(client, Departure::Reset)));
            self.mesh.multicast(resets.chain([(client.core, Message::ToMerge(Box::new(Message::CaughtUp(client))))]));
            Until::MergeHasCaughtUp
        })
    }

    pub(super) fn note_listener(&mut self, client_id: u64, is_listener: bool) {
        _ = if is_listener { self.listeners.insert(client_id) } else { self.listeners.remove(&client_id) };
    }

    /// Lets a client of this core go on that has waited for the merge.
    pub(super) fn on_caught_up(&mut self, client: ClientRef) {
        if self.waits.get(client.id).is_some_and(|wait| wait.until == Until::MergeHasCaughtUp) {
            self.connections.at(client.index).has_caught_up = true;
            self.waits.end(client.id);
        }
    }

    /// Lets `write` make the reply to a request of a client of this core that needs no other core.
    #[inline]
    pub(super) fn reply_here(&mut self, client: ClientRef, write: impl FnOnce(&mut Core, &mut ReplyBuffer)) {
        let (core, connection) = (&mut self.core, self.connections.at(client.index));
        if !connection.pending.is_merged() || connection.has_caught_up {
            return connection.reply(|out| write(core, out));
        }
        let mut reply = Box::new(ReplyBuffer::new());
        write(core, &mut reply);
        let target = ReplyTarget { client, sequence: connection.pending.reserve_made(reply.len_bytes()) };
        // At the next place of the batch, which is behind those of the client's earlier requests.
        self.mesh.send(client.core, Message::ToMerge(Box::new(Message::Reply { target, reply })));
    }

    /// Gives the MONITOR lines of a request without keys the place that [`CoreServer::reply_here`] has given its reply.
    pub(super) fn put_lines_behind_reply(&mut self, client: ClientRef) {
        let connection = self.connections.at(client.index);
        if !connection.pending.is_merged() || connection.has_caught_up {
            return;
        }
        let is_spread = self.core.are_slots_spread();
        let is_merged_line = |effect: &mut Effect| matches!(effect, Effect::MonitorLine { to, .. } if is_spread || to.core != CoreId::FIRST);
        for effect in self.core.effects.extract_if(.., is_merged_line) {
            let Effect::MonitorLine { to, line } = effect else { unreachable!("only lines were extracted") };
            self.mesh.send(to.core, Message::ToMerge(Box::new(Message::MonitorLine { to, line })));
        }
    }

    /// Sends a message about a request to the core of its client. For a listener, it has its place among the pushes.
    pub(super) fn send_to_client(&mut self, client: ClientRef, to: CoreId, message: Message) {
        match self.is_listener(client) {
            true => self.mesh.send_in_order(to, self.core.journal.ordering.timestamp(), message),
            false if to == self.core.id => self.handle_message(to, message),
            false => self.mesh.send(to, message),
        }
    }
}
