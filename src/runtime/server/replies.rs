//! Releases replies: when the append-only file allows it, in the order of their client's requests, and once.
//!
//! Most handlers write their reply straight to where it goes ([`replies_at_once`]). Every other reply to a request that
//! has run goes through [`CoreServer::finish`].

use super::CoreServer;
use super::message::{Message, Progress};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreSet;
use crate::base::slot::{Slot, key_slot};
use crate::engine::core::Core;
use crate::engine::execute::Call;
use crate::engine::loans;
use crate::engine::spec::{Flags, Keys, Run};
use crate::persistence::aof::recorder::KeyScope;
use crate::resp::{ReplyBuffer, SHARED_BYTES_MIN};
use crate::runtime::cores::batch::{ReplyHead, ReplyTarget};
use crate::runtime::features::aof::writer::{self, Unreleased};
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::shutdown;

impl CoreServer {
    /// Releases the reply to a request that has run: at once, or when the append-only file has what it tells about.
    pub(super) fn finish(&mut self, scope: ReplyScope, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let lenders = match &self.core.journal.ordering.lent_files {
            None => CoreSet::default(),
            // The reply may show changes that these have not fsynced.
            Some(_) if writer::reads_await_disk(self) => loans::lenders(&self.core).collect(),
            Some(files) => files.written(),
        };
        self.finish_before(lenders, scope, target, reply);
    }

    /// Like [`CoreServer::finish`], for a reply that must then wait for the files of `others`.
    pub(super) fn finish_before(
        &mut self,
        others: CoreSet,
        scope: ReplyScope,
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
    ) {
        if self.core.journal.recorded_bytes() != scope.start_position {
            // Its unit may have ended later than its handlers, in another batch.
            match scope.keys {
                KeyScope::Write(slot) => self.core.note_write(target.client, slot),
                _ => self.core.note_writer(target.client),
            }
        }
        match writer::end_request(self, scope) {
            Some(position) => {
                let progress = Message::Progress(target, Progress::HasRun(reply.len_bytes()));
                self.send_to_client(target.client, target.client.core, progress);
                writer::hold(self, position, scope.keys, Unreleased::Reply { target, reply, others });
            }
            None => self.answer_after(others, target, reply),
        }
    }

    /// Sends a reply to its client when the files of these cores have all that the cores have recorded.
    #[inline]
    pub(super) fn answer_after(&mut self, mut cores: CoreSet, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let Some(next) = cores.iter().next() else { return self.answer(target, reply) };
        cores.remove(next);
        self.mesh.send(next, Message::AwaitFiles { target, reply, others: cores });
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
                self.send_to_client(target.client, target.client.core, Message::Progress(target, Progress::HasRun(0)));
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

/// Whether the reply is complete and may leave as soon as the handler returns. The call must not be one that may wait
/// (`Call::may_wait`).
#[inline]
pub fn replies_at_once(server: &CoreServer, call: &Call<'_>) -> bool {
    is_complete_at_once(server, call) && !server.listeners.contains(call.caller.client)
}

/// Like [`replies_at_once`], also if the reply must find its place among the pushes of a listener.
#[inline]
pub fn is_complete_at_once(server: &CoreServer, call: &Call<'_>) -> bool {
    let spec = call.command.spec();
    let awaits_disk = writer::holds_replies(server) && may_await_disk(server, call);
    !(awaits_disk || call.caller.needs_all_keys || spec.run.is_for_first_core() || spec.runs_script())
}

fn may_await_disk(server: &CoreServer, call: &Call<'_>) -> bool {
    acts_as_write(call) || writer::holds_reads(server) && writer::awaited_position(server, keys_of(call)).is_some()
}

/// The scope of the reply to a call that is about to run.
pub fn scope_of_call(core: &Core, call: &Call<'_>) -> ReplyScope {
    ReplyScope::new(core, keys_of(call))
}

/// Whether the reply must wait like that to a write. Any reply about an open slot must: it may redirect the client to a
/// key that has just left. If this node came back from a crash with that key, it would hide what the other node has
/// acknowledged.
fn acts_as_write(call: &Call<'_>) -> bool {
    let spec = call.command.spec();
    spec.flags.has(Flags::WRITE) || spec.runs_script() && spec.may_write() || call.caller.is_slot_open
}

/// The keys that the reply to a call tells about.
fn keys_of(call: &Call<'_>) -> KeyScope {
    let spec = call.command.spec();
    match () {
        () if call.caller.is_slot_open => KeyScope::Write(None),
        () if acts_as_write(call) => KeyScope::Write(only_slot(call)),
        () if spec.flags.has(Flags::READONLY) && !matches!(spec.run, Run::Anywhere(_)) => {
            KeyScope::Read(only_slot(call))
        }
        // CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT.
        () if matches!(spec.keys, Keys::SlotNumber(_)) => KeyScope::Read(call.slot),
        () => KeyScope::None,
    }
}

/// The slot of all keys that a call can use, if it is known. Scripts, SORT and scans can use keys that are not their
/// arguments.
fn only_slot(call: &Call<'_>) -> Option<Slot> {
    let spec = call.command.spec();
    match spec.keys {
        _ if spec.runs_script() || spec.flags.has_any(Flags::SORTS.and(Flags::TOUCHES_ARBITRARY_KEYS)) => None,
        // With one core and without cluster mode, the gate computes no slot.
        Keys::At(at, _) => call.slot.or_else(|| call.args.get(at).map(key_slot)),
        _ => call.slot,
    }
}
