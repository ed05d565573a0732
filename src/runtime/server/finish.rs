//! Releases replies: when the append-only file allows it, in the order of their client's requests, and once.
//!
//! Most handlers write their reply straight to where it goes (`CoreServer::replies_at_once`). Every other reply to a
//! request that has run goes through [`CoreServer::finish`].

use super::CoreServer;
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::base::slot::{Slot, key_slot};
use crate::engine::execute::{Call, Share};
use crate::engine::spec::{Flags, Keys, Run};
use crate::engine::table::CommandId;
use crate::engine::transactions::Exec;
use crate::persistence::aof::recorder::KeyScope;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::aof::recording::{self, Unreleased};
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::shutdown;
use crate::runtime::net::connection::Connection;

impl CoreServer {
    /// Whether the reply is complete and may leave as soon as the handler returns. The call must not be one that may
    /// wait (`Call::may_wait`).
    #[inline]
    pub fn replies_at_once(&self, call: &Call<'_>) -> bool {
        let spec = call.command.spec();
        let awaits_disk = recording::holds_replies(self) && self.may_await_disk(call);
        !(awaits_disk || spec.run.is_for_first_core() || spec.runs_script())
    }

    fn may_await_disk(&self, call: &Call<'_>) -> bool {
        acts_as_write(call)
            || recording::holds_reads(self) && recording::awaited_position(self, keys_of(call)).is_some()
    }

    /// The scope of the reply to a request about these keys that is about to run.
    #[inline]
    pub fn scope(&self, keys: KeyScope) -> ReplyScope {
        ReplyScope::new(&self.core, keys)
    }

    /// The scope of the reply to a call that is about to run.
    pub fn scope_of_call(&self, call: &Call<'_>) -> ReplyScope {
        self.scope(keys_of(call))
    }

    /// The scope of the reply to a transaction that is about to run.
    pub fn scope_of_exec(&self, exec: &Exec) -> ReplyScope {
        self.scope(if exec.may_write() || exec.caller.is_slot_open {
            KeyScope::Write(None)
        } else {
            KeyScope::Read(None)
        })
    }

    /// Releases a reply: at once, or when the append-only file has what the reply tells about. `connection` is the
    /// client's, if its input is being run.
    pub fn finish(
        &mut self,
        scope: ReplyScope,
        target: ReplyTarget,
        mut reply: Box<ReplyBuffer>,
        connection: Option<&mut Connection>,
    ) {
        if let Some(position) = recording::end_request(self, scope) {
            return recording::hold(self, position, Unreleased::Reply { target, reply });
        }
        match connection {
            Some(connection) => connection.arrived(target.sequence, reply.len_bytes(), &mut reply),
            None => self.answer(target, reply),
        }
    }

    /// Like [`CoreServer::finish`], for a request that may have changed the node. Its reply first waits for the snapshot
    /// or shutdown that it has asked for, or until every core has its decrees.
    pub fn finish_for_node(
        &mut self,
        scope: ReplyScope,
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
        connection: Option<&mut Connection>,
    ) {
        let publications = self.take_publications();
        let Some((target, reply)) = shutdown::hold_reply(self, target, reply) else {
            return self.publish(publications, None);
        };
        if !publications.is_empty() && self.mesh.others().next().is_some() {
            return self.publish(publications, Some((scope, target, reply)));
        }
        publications.into_iter().for_each(|publication| self.take_published(publication));
        self.finish(scope, target, reply, connection);
    }

    /// Like [`CoreServer::finish`], for this core's share of a command of all cores. The core `to` gathers the shares.
    pub fn finish_share(&mut self, scope: ReplyScope, to: CoreId, gather: u32, command: CommandId, share: Share) {
        match recording::end_share(self, scope) {
            Some(position) => recording::hold(self, position, Unreleased::Share { to, gather, share }),
            None => self.give_share(to, gather, command, share),
        }
    }

    /// Sends a reply that waits for nothing more to its client, on any core.
    pub fn answer(&mut self, target: ReplyTarget, mut reply: Box<ReplyBuffer>) {
        if target.client.core == self.core.id {
            self.deliver(target, &mut reply);
        } else {
            self.mesh.send(target.client.core, Message::Reply { target, reply });
        }
    }

    pub fn deliver(&mut self, target: ReplyTarget, reply: &mut ReplyBuffer) {
        let length = reply.len_bytes();
        self.reply_arrived(target.client.index, target.client.id, target.sequence, length, reply);
    }

    #[inline]
    pub fn reply_arrived(&mut self, index: u32, id: u64, sequence: u32, length: usize, buffer: &mut ReplyBuffer) {
        let known = self.core.clients.get(index as usize).is_some_and(|client| client.id == id);
        let connection = self.connections.get_mut(index as usize).and_then(Option::as_deref_mut);
        match connection.filter(|_| known) {
            Some(connection) => {
                connection.arrived(sequence, length, buffer);
                if connection.end_await(sequence) {
                    let client = &mut self.core.clients[index as usize];
                    (client.blocked, client.is_wait_ahead) = (false, false);
                    client.last_interaction = self.core.clock.unix();
                    self.released.push(index);
                }
                if connection.ends_pause() {
                    self.resumed.push(index);
                }
                if !connection.is_dirty && !connection.output.is_empty() {
                    connection.is_dirty = true;
                    self.dirty.push(index);
                }
            }
            None => buffer.advance(length), // the client has gone
        }
    }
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

/// The slot of all keys that a call can use, if it is known. Scripts and SORT can use keys that are not their arguments.
fn only_slot(call: &Call<'_>) -> Option<Slot> {
    let spec = call.command.spec();
    match spec.keys {
        _ if spec.runs_script() || spec.flags.has(Flags::SORTS) => None,
        // Outside of cluster mode, the gate computes no slot.
        Keys::At(at, _) => call.slot.or_else(|| call.args.get(at).map(key_slot)),
        _ => call.slot,
    }
}
