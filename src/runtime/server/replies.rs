//! Gives replies to their clients: in the order of the requests, and once. `held_output` decides when they leave.
//!
//! Most handlers write their reply straight to where it goes ([`replies_at_once`]). Every other reply to a request that
//! has run goes through [`Replies::finish`].

use super::CoreServer;
use super::connections::Connections;
use super::listeners::{Listeners, merges_pushes};
use super::message::{Message, Progress};
use super::waiting::Waiting;
use super::waits::{Until, Waits};
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::SlotSet;
use crate::engine::call::Call;
use crate::engine::client::WaitState;
use crate::engine::core::Core;
use crate::engine::loans;
use crate::engine::write_log::ReplyScope;
use crate::engine::write_log::keys_of;
use crate::resp::{ReplyBuffer, SHARED_BYTES_MIN};
use crate::runtime::cores::batch::{ReplyHead, ReplyTarget};
use crate::runtime::cores::mesh::Mesh;

/// The parts of a core that replies need. Nothing here runs a request.
pub struct Replies<'a> {
    pub core: &'a mut Core,
    pub mesh: &'a mut Mesh<Message>,
    pub connections: &'a mut Connections,
    pub waits: &'a mut Waits,
    pub listeners: &'a Listeners,
    pub spare_reply: &'a mut Option<Box<ReplyBuffer>>,
}

impl CoreServer {
    #[inline]
    pub(super) fn replies(&mut self) -> Replies<'_> {
        let CoreServer { core, mesh, connections, waits, listeners, spare_reply, .. } = self;
        Replies { core, mesh, connections, waits, listeners, spare_reply }
    }
}

impl Replies<'_> {
    /// Gives a client the reply to a request that has run, and tells it what that reply must wait for.
    pub fn finish(&mut self, scope: ReplyScope, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let lenders = loans::lenders(self.core);
        self.core.dependencies().end_request(target.client, scope, lenders);
        self.answer(target, reply);
    }

    /// Returns an empty buffer for a reply that goes to [`Replies::finish`].
    #[inline]
    pub fn new_reply(&mut self) -> Box<ReplyBuffer> {
        self.spare_reply.take().unwrap_or_default()
    }

    /// Sends a reply that waits for nothing more to its client, on any core.
    #[inline]
    pub fn answer(&mut self, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        match self.listeners.contains(target.client) {
            true => self.answer_as_message(target, reply),
            false => self.answer_at_once(target, reply),
        }
    }

    /// Like [`Replies::answer`], past the merge of a listener.
    pub fn answer_at_once(&mut self, target: ReplyTarget, mut reply: Box<ReplyBuffer>) {
        let (ClientRef { core, index, id }, length) = (target.client, reply.len_bytes());
        if core == self.core.view.id {
            let head = ReplyHead { client_index: index, sequence: target.sequence, client_id: id, length };
            self.on_replies(&[head], &mut reply);
        } else if length < SHARED_BYTES_MIN && !self.mesh.has_messages_for(core) {
            self.mesh.reply(core, target, |out| reply.drain_into(out, length));
        } else {
            return self.mesh.send(core, Message::Reply { target, reply });
        }
        *self.spare_reply = Some(reply);
    }

    /// Gives one client of this core the replies with these heads, which are the first bytes of `buffer`.
    #[inline]
    pub fn on_replies(&mut self, heads: &[ReplyHead], buffer: &mut ReplyBuffer) {
        let client = ClientRef { core: self.core.view.id, index: heads[0].client_index, id: heads[0].client_id };
        let Some(connection) = self.connections.of(self.core, client) else {
            return buffer.advance(heads.iter().map(|head| head.length).sum());
        };
        connection.on_replies(heads.iter().map(|head| (head.sequence, head.length)), buffer);
        let (is_waiting, is_dirty) = (connection.is_waiting, connection.is_dirty);
        if is_waiting {
            self.waiting().end_for_requests(client);
        }
        if !is_dirty {
            self.connections.mark_dirty(client.index);
        }
    }

    /// Lets `write` make the reply to a request of a client of this core that needs no other core.
    #[inline]
    pub fn reply_here(&mut self, client: ClientRef, write: impl FnOnce(&mut Core, &mut ReplyBuffer)) {
        let (core, connection) = (&mut *self.core, self.connections.at(client.index));
        if !connection.pending.is_merged() || connection.has_caught_up {
            return connection.reply(|out| write(core, out));
        }
        let mut reply = Box::new(ReplyBuffer::new());
        write(core, &mut reply);
        let target = ReplyTarget { client, sequence: connection.pending.reserve_made(reply.len_bytes()) };
        match connection.pending.has_running() {
            true => self.mesh.send(client.core, Message::ToMerge(Box::new(Message::Reply { target, reply }))),
            false => self.answer_as_message(target, reply),
        }
    }

    /// Lets work wait on this core, behind any other work of its client that waits here.
    #[cold]
    pub fn hold(&mut self, mut work: Work, until: Until) {
        let client = work.client();
        work.prepare_to_wait(self.core);
        if let Work::Exec { exec, .. } = &mut work
            && exec.caller.needs_all_keys
            && !exec.watch_cores.is_empty()
        {
            // The watched keys may move to any core meanwhile.
            exec.watch_cores = CoreSet::first(self.core.view.facts.cores_count);
        }
        if self.waits.get(client.id).is_some_and(|wait| wait.until.is_own() && wait.work.is_empty()) {
            // The client has waited for this very work, which was queued for a loan.
            self.waits.remove(client.id);
        }
        self.waiting().begin(client, until);
        let (target, wait) = (work.target(), self.waits.begin(client, until));
        wait.work.push_back(work);
        if let Some(target) = target.filter(|_| wait.work.len() == 1) {
            self.report(target, Progress::Delayed);
        }
        self.waiting().charge(client);
    }

    /// Tells the core of a client what has become of a request whose reply is not ready.
    pub fn report(&mut self, target: ReplyTarget, progress: Progress) {
        let client = target.client;
        if client.core != self.core.view.id {
            return self.mesh.send(client.core, Message::Progress(target, progress));
        }
        // The reply may have overtaken the report.
        let connection = self.connections.of(self.core, client);
        let Some(connection) = connection.filter(|found| found.pending.is_running(target.sequence)) else { return };
        if progress == Progress::HasRun {
            connection.pending.mark_run(target.sequence);
            self.connections.mark_dirty(client.index);
            return self.waiting().end_for_requests(client);
        }
        if progress == Progress::Begun {
            return connection.pending.mark_begun(target.sequence);
        }
        connection.pending.mark_waiting(&mut connection.output, target.sequence);
        self.connections.mark_dirty(client.index);
        // Only now does the client show as blocked, so that whoever sees that can unblock it.
        let state = &mut self.core.clients[client.index as usize].wait;
        if progress == Progress::Blocked && *state == WaitState::MayBlock {
            *state = WaitState::Blocked;
        }
        self.waiting().begin(client, Until::RequestsHaveRun);
    }

    /// Drops the waiting writes of a failed import of these slots. They would run after its keys have been removed.
    /// The shares of a SYNCSLOTS stay, because the connection's core waits for them.
    pub fn drop_imports(&mut self, slots: &SlotSet) {
        let clients: Vec<u64> = self.waits.with_work().map(|wait| wait.client.id).collect();
        for id in clients {
            let mut dropped = Vec::new();
            let is_failed =
                |work: &Work| work.is_import() && work.target().is_some() && work.concerns(self.core, slots);
            if let Some(wait) = self.waits.get_mut(id) {
                dropped.extend(wait.work.iter().filter(|work| is_failed(work)).filter_map(Work::target));
                wait.work.retain(|work| !is_failed(work));
            }
            dropped.into_iter().for_each(|target| self.answer(target, Box::default()));
        }
    }

    /// Like [`Replies::report`]. For a listener, the report has its place among the pushes.
    pub fn report_in_order(&mut self, target: ReplyTarget, progress: Progress) {
        match self.is_merged(target.client, target.client.core) {
            true => self.send_merged(target.client.core, Message::Progress(target, progress)),
            false => self.report(target, progress),
        }
    }

    /// Whether what this core tells the core `to` about a request of the client goes through that core's merge.
    pub fn is_merged(&self, client: ClientRef, to: CoreId) -> bool {
        self.listeners.contains(client) && merges_pushes(self.core, to)
    }

    /// Sends a message to the merge of a core, at this core's place in the order.
    pub fn send_merged(&mut self, to: CoreId, message: Message) {
        self.mesh.send_in_order(to, self.core.log.journal.ordering.timestamp(), message);
    }

    /// Sends a reply that must not overtake pushes.
    fn answer_as_message(&mut self, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let to = target.client.core;
        match self.is_merged(target.client, to) {
            true => self.send_merged(to, Message::Reply { target, reply }),
            false if to == self.core.view.id => self.answer_at_once(target, reply),
            false => self.mesh.send(to, Message::Reply { target, reply }),
        }
    }

    #[inline]
    fn waiting(&mut self) -> Waiting<'_> {
        Waiting { core: self.core, connections: self.connections, waits: self.waits }
    }
}

/// Whether the reply is complete as soon as the handler returns. The call must not be one that may wait
/// (`Call::may_wait`).
#[inline]
pub fn replies_at_once(server: &CoreServer, call: &Call<'_>) -> bool {
    is_complete_at_once(call) && !server.listeners.contains(call.caller.client)
}

/// Like [`replies_at_once`], also if the reply must find its place among the pushes of a listener.
#[inline]
pub fn is_complete_at_once(call: &Call<'_>) -> bool {
    let spec = call.command.spec();
    !(call.caller.needs_all_keys || spec.run.is_for_first_core() || spec.runs_script())
}

/// The scope of the reply to a call that is about to run.
pub fn scope_of_call(core: &Core, call: &Call<'_>) -> ReplyScope {
    ReplyScope::new(&core.log, keys_of(call))
}
