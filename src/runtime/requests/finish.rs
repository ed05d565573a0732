//! Releases replies: when they are durable, in the order of their client's requests, and once.
//!
//! Most handlers write their reply straight to where it goes (`Requests::replies_at_once`). Every other reply to a
//! request that has run goes through [`Requests::finish`].

use super::Requests;
use super::features::{recording, snapshots};
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::engine::client::Caller;
use crate::engine::error::CommandError;
use crate::engine::execute::{Call, Share};
use crate::engine::spec::Flags;
use crate::engine::table::CommandId;
use crate::resp::{Reply, ReplyBuffer, RespVersion};
use crate::runtime::batch::ReplyTarget;
use crate::runtime::connection::Connection;

impl Requests {
    /// Whether the reply is complete and may leave as soon as the handler returns. The call must not be one that may
    /// wait (`Call::may_wait`).
    #[inline]
    pub(super) fn replies_at_once(&self, call: &Call<'_>) -> bool {
        let spec = call.command.spec();
        let awaits_disk = (spec.flags.has(Flags::WRITE) || call.caller.is_slot_open) && recording::holds_replies(self);
        !(awaits_disk || spec.run.is_for_first_core() || spec.runs_script())
    }

    /// Returns the journal's position before a call, for [`Requests::finish`].
    ///
    /// If the slot is open, the reply must also wait for everything that is not durable yet. It may redirect the client
    /// to a key that has just left. If this node came back from a crash with that key, it would hide what the other
    /// node has acknowledged.
    #[inline]
    pub(super) fn before_call(&self, caller: &Caller) -> u64 {
        let position = self.core.journal.position();
        let waits = caller.is_slot_open && recording::holds_replies(self);
        if waits { position.min(recording::durable_position(self)) } else { position }
    }

    /// Releases a reply: at once, or when everything is durable that the journal has recorded since `before`.
    /// `connection` is the client's, if its input is being run.
    pub(super) fn finish(
        &mut self,
        before: u64,
        target: ReplyTarget,
        mut reply: Box<ReplyBuffer>,
        connection: Option<&mut Connection>,
    ) {
        if self.core.journal.position() != before && recording::holds_replies(self) {
            return recording::hold_reply(self, target, reply);
        }
        match connection {
            Some(connection) => connection.arrived(target.sequence, reply.len_bytes(), &mut reply),
            None => self.answer(target, reply),
        }
    }

    /// Like [`Requests::finish`], for a request that may have changed the node. Its reply first waits for the snapshot
    /// or shutdown that it has asked for, or until every core has its decrees.
    pub(super) fn finish_for_node(
        &mut self,
        before: u64,
        target: ReplyTarget,
        reply: Box<ReplyBuffer>,
        connection: Option<&mut Connection>,
    ) {
        let publications = self.take_publications();
        let Some((target, reply)) = snapshots::hold_reply(self, target, reply) else {
            return self.publish(publications, None);
        };
        if !publications.is_empty() && self.mesh.others().next().is_some() {
            return self.publish(publications, Some((before, target, reply)));
        }
        publications.into_iter().for_each(|publication| self.take_published(publication));
        self.finish(before, target, reply, connection);
    }

    /// Like [`Requests::finish`], for this core's share of a command of all cores. The core `to` gathers the shares.
    pub(super) fn finish_share(&mut self, before: u64, to: CoreId, gather: u32, command: CommandId, share: Share) {
        match recording::must_hold_share(self, before) {
            true => recording::hold_share(self, to, gather, share),
            false => self.give_share(to, gather, command, share),
        }
    }

    /// Sends a reply that waits for nothing more to its client, on any core.
    pub(super) fn answer(&mut self, target: ReplyTarget, mut reply: Box<ReplyBuffer>) {
        if target.client.core == self.core.id {
            self.deliver(target, &mut reply);
        } else {
            self.mesh.send(target.client.core, Message::Reply { target, reply });
        }
    }

    pub(super) fn deliver(&mut self, target: ReplyTarget, reply: &mut ReplyBuffer) {
        let length = reply.len_bytes();
        self.reply_arrived(target.client.index, target.client.id, target.sequence, length, reply);
    }

    #[inline]
    pub(super) fn reply_arrived(
        &mut self,
        index: u32,
        id: u64,
        sequence: u32,
        length: usize,
        buffer: &mut ReplyBuffer,
    ) {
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

/// A reply that is this error.
pub(super) fn error_reply(error: &CommandError) -> Box<ReplyBuffer> {
    let mut reply = Box::new(ReplyBuffer::new());
    Reply::new(&mut reply, RespVersion::V2).error(error.line());
    reply
}

/// A reply that is OK.
pub(super) fn ok_reply() -> Box<ReplyBuffer> {
    let mut reply = Box::new(ReplyBuffer::new());
    Reply::new(&mut reply, RespVersion::V2).ok();
    reply
}
