//! Gives replies to their clients: in the order of the requests, and once. `held_output` decides when they leave.
//!
//! Most handlers write their reply straight to where it goes ([`replies_at_once`]). Every other reply to a request that
//! has run goes through [`CoreServer::finish`].

use super::CoreServer;
use super::message::{Message, Progress};
use crate::base::client_ref::ClientRef;
use crate::engine::core::Core;
use crate::engine::execute::Call;
use crate::engine::file_waits::keys_of;
use crate::engine::loans;
use crate::persistence::aof::changed_slots::KeyScope;
use crate::resp::{ReplyBuffer, SHARED_BYTES_MIN};
use crate::runtime::cores::batch::{ReplyHead, ReplyTarget};
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::shutdown;

impl CoreServer {
    /// Gives a client the reply to a request that has run, and tells it what that reply must wait for.
    pub(super) fn finish(&mut self, scope: ReplyScope, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let core = &mut self.core;
        let has_recorded = core.journal.recorded_bytes() != scope.start_position;
        if has_recorded {
            // Its unit may have ended later than its handlers, in another batch.
            match scope.keys {
                KeyScope::Write(slot) => core.note_write(target.client, slot),
                _ => core.note_writer(target.client),
            }
        }
        core.depend_on_file(target.client, scope.keys, has_recorded);
        if let Some(files) = &core.journal.ordering.lent_files {
            let written = files.written();
            core.depend_on_files_of(target.client, written, false);
            // The reply may also show earlier changes of the other lenders.
            let others = loans::lenders(core).filter(|lender| !written.contains(*lender)).collect();
            core.depend_on_files_of(target.client, others, !core.reads_await_disk());
        }
        self.answer(target, reply);
    }

    /// Like [`CoreServer::finish`], for a request that may have changed the node. Its reply first waits for the snapshot
    /// or shutdown that it has asked for, or until every core has the new state.
    pub(super) fn finish_for_node(&mut self, scope: ReplyScope, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let updates = self.take_state_updates();
        let Some((target, reply)) = shutdown::hold_reply(self, target, reply) else {
            self.report(target, Progress::Delayed);
            return self.publish(updates, None);
        };
        if !updates.is_empty() && self.core.facts.cores_count > 1 {
            if self.listeners.contains(target.client) {
                // The pushes that the request has caused follow its reply.
                self.send_to_client(target.client, target.client.core, Message::Progress(target, Progress::HasRun));
            }
            return self.publish(updates, Some((scope, target, reply)));
        }
        updates.into_iter().for_each(|update| self.apply_state_update(update));
        self.finish(scope, target, reply);
    }

    /// Returns an empty buffer for a reply that goes to [`CoreServer::finish`].
    #[inline]
    pub(super) fn new_reply(&mut self) -> Box<ReplyBuffer> {
        self.spare_reply.take().unwrap_or_default()
    }

    /// Sends a reply that waits for nothing more to its client, on any core.
    #[inline]
    pub(super) fn answer(&mut self, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        match self.listeners.contains(target.client) {
            true => self.send_to_client(target.client, target.client.core, Message::Reply { target, reply }),
            false => self.answer_at_once(target, reply),
        }
    }

    /// Like [`CoreServer::answer`], past the merge of a listener.
    pub(super) fn answer_at_once(&mut self, target: ReplyTarget, mut reply: Box<ReplyBuffer>) {
        let (ClientRef { core, index, id }, length) = (target.client, reply.len_bytes());
        if core == self.core.id {
            let head = ReplyHead { client_index: index, sequence: target.sequence, client_id: id, length };
            self.on_replies(&[head], &mut reply);
        } else if length < SHARED_BYTES_MIN && !self.mesh.has_messages_for(core) {
            self.mesh.reply(core, target, |out| reply.drain_into(out, length));
        } else {
            return self.mesh.send(core, Message::Reply { target, reply });
        }
        self.spare_reply = Some(reply);
    }

    /// Gives one client of this core the replies with these heads, which are the first bytes of `buffer`.
    #[inline]
    pub(super) fn on_replies(&mut self, heads: &[ReplyHead], buffer: &mut ReplyBuffer) {
        let client = ClientRef { core: self.core.id, index: heads[0].client_index, id: heads[0].client_id };
        let Some(connection) = self.connections.of(&self.core, client) else {
            return buffer.advance(heads.iter().map(|head| head.length).sum());
        };
        for head in heads {
            connection.on_reply(head.sequence, head.length, buffer);
        }
        let (is_waiting, is_dirty) = (connection.is_waiting, connection.is_dirty);
        if is_waiting {
            self.end_wait_for_requests(client);
        }
        if !is_dirty {
            self.connections.mark_dirty(client.index);
        }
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
    ReplyScope::new(core, keys_of(call))
}
