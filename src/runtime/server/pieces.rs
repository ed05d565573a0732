//! Transactions with commands for several cores. They run at the barrier, so that nothing comes in between.
//!
//! The client's core sends each command on its own way, as a *piece*. Commands for one core's keys follow each other at once.
//! Any other piece waits until all cores are done with those before it, and the rest waits for it.

use std::collections::VecDeque;

use super::CoreServer;
use super::at_barrier::Amid;
use crate::base::client_ref::ClientRef;
use crate::engine::client::Caller;
use crate::engine::execute::{self, Call};
use crate::engine::gate::{self, Place};
use crate::engine::transactions::{self, Exec, Queued};
use crate::resp::{Reply, ReplyBuffer};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::net::connection::Connection;

/// The pieces of a transaction that have not been sent yet.
pub struct Pieces {
    caller: Caller,
    /// The sequence number of EXEC.
    sequence: u32,
    queue: VecDeque<Queued>,
}

impl CoreServer {
    /// Begins a transaction in pieces, unless a watched key has changed.
    pub fn run_in_pieces(&mut self, connection: &mut Connection, exec: &mut Exec, target: ReplyTarget) {
        let intact = !exec.watches || transactions::end_watches(&mut self.core, exec.caller.client.id);
        let intact = intact && exec.state.as_ref().is_none_or(|state| state.begin());
        let queue = if intact { std::mem::take(&mut exec.queue).into() } else { VecDeque::new() };
        let mut header = ReplyBuffer::new();
        match intact {
            true => Reply::new(&mut header, exec.caller.resp).array(queue.len()),
            false => transactions::write_aborted(&exec.caller, &mut header),
        }
        connection.arrived(target.sequence, header.len_bytes(), &mut header);
        connection.begin_exec(target.sequence);
        self.send_pieces(connection, Pieces { caller: exec.caller, sequence: target.sequence, queue });
    }

    /// All cores are done with the pieces so far.
    pub fn go_on_with_pieces(&mut self, pieces: Pieces) {
        let index = pieces.caller.client.index;
        let mut connection = self.connections[index as usize].take().expect("no client is removed at the barrier");
        self.send_pieces(&mut connection, pieces);
        self.put_back(index, connection);
    }

    fn send_pieces(&mut self, connection: &mut Connection, mut pieces: Pieces) {
        let Caller { client, asking, lacks_memory, wants_reply, .. } = pieces.caller;
        while let Some(queued) = pieces.queue.pop_front() {
            let now = self.core.clients[client.index as usize].caller(self.core.id);
            let caller = Caller { must_not_wait: true, asking, lacks_memory, ..now };
            let call = Call { command: queued.command, caller, slot: queued.slot, args: queued.args.as_args() };
            let place = self.place_of(&queued);
            match transactions::admit_queued(&mut self.core, &call) {
                Ok(()) => self.send_to_place(connection, &call, place, wants_reply),
                Err(error) => {
                    let (sequence, mut reply) = (connection.await_reply(wants_reply), ReplyBuffer::new());
                    execute::refuse(&mut self.core, Some(call.command), &error, &mut reply);
                    connection.arrived(sequence, reply.len_bytes(), &mut reply);
                }
            }
            let follows_at_once = |next: &Queued| {
                let are_for_owner = [next, &queued].iter().all(|piece| piece.command.spec().run.is_for_owner());
                place == Place::Connection || are_for_owner && self.place_of(next) == place
            };
            let waits = !pieces.queue.front().is_none_or(follows_at_once);
            if waits && self.core.pause.is_at_barrier {
                self.at_barrier.amid = Some(Amid::Pieces(pieces));
                return;
            }
        }
        self.core.clients[client.index as usize].end_caching();
        if connection.end_await(pieces.sequence) {
            self.released.push(client.index);
        }
    }

    fn place_of(&self, piece: &Queued) -> Place {
        let run = piece.command.spec().run;
        match piece.slot.filter(|_| run.is_for_owner()) {
            Some(slot) => Place::Core(self.core.owners.owner(slot)),
            None => gate::place_without_keys(run),
        }
    }

    /// Whether pieces of this client's transaction are still to be sent.
    pub fn has_pieces_of(&self, client: ClientRef) -> bool {
        matches!(&self.at_barrier.amid, Some(Amid::Pieces(pieces)) if pieces.caller.client == client)
    }
}
