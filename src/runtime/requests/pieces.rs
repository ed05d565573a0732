//! Transactions with commands for several cores. The client's core sends each command on its own way: as a *piece*.
//!
//! If such a transaction has keys or watches, it runs at the barrier, so that nothing comes between its pieces.

use std::collections::VecDeque;

use super::Requests;
use crate::engine::client::Caller;
use crate::engine::execute::Call;
use crate::engine::gate::{self, Place};
use crate::engine::spec::Flags;
use crate::engine::transactions::{self, Exec, Queued};
use crate::resp::{Reply, ReplyBuffer};
use crate::runtime::batch::ReplyTarget;
use crate::runtime::connection::Connection;

/// The pieces of a transaction that have not been sent yet.
pub(super) struct Pieces {
    caller: Caller,
    queue: VecDeque<Queued>,
}

impl Requests {
    /// Begins a transaction in pieces, unless a watched key has changed.
    pub(super) fn run_in_pieces(&mut self, connection: &mut Connection, exec: &mut Exec, target: ReplyTarget) {
        let mut header = ReplyBuffer::new();
        let intact = !exec.watches || transactions::end_watches(&mut self.core, exec.caller.client.id);
        let intact = intact && exec.state.as_ref().is_none_or(|state| state.begin());
        match intact {
            true => Reply::new(&mut header, exec.caller.resp).array(exec.queue.len()),
            false => transactions::write_aborted(&exec.caller, &mut header),
        }
        connection.arrived(target.sequence, header.len_bytes(), &mut header);
        if intact {
            self.send_pieces(connection, Pieces { caller: exec.caller, queue: std::mem::take(&mut exec.queue).into() });
        }
    }

    /// All cores have done their shares of a request. If it was a piece, sends those that have waited for it.
    pub(super) fn go_on_with_pieces(&mut self, done: ReplyTarget) {
        let Some(pieces) = self.waiting_pieces.remove(&(done.client.id, done.sequence)) else { return };
        let is_here = self.core.own_client(done.client).is_some();
        let place = self.connections.get_mut(done.client.index as usize).filter(|_| is_here);
        let Some(mut connection) = place.and_then(Option::take) else { return };
        self.send_pieces(&mut connection, pieces);
        self.core.clients[done.client.index as usize].end_caching();
        self.put_back(done.client.index, connection);
    }

    /// Sends pieces, up to one that must complete first.
    fn send_pieces(&mut self, connection: &mut Connection, mut pieces: Pieces) {
        let Caller { client, asking, lacks_memory, wants_reply, .. } = pieces.caller;
        while let Some(queued) = pieces.queue.pop_front() {
            let now = self.core.clients[client.index as usize].caller(self.core.id);
            let caller = Caller { must_not_wait: true, asking, lacks_memory, ..now };
            let call = Call { command: queued.command, caller, slot: queued.slot, args: queued.args.as_args() };
            let spec = call.command.spec();
            let place = match queued.slot.filter(|_| spec.run.is_for_owner()) {
                Some(slot) => Place::Core(self.core.owners.owner(slot)),
                None => gate::place_without_keys(spec.run),
            };
            self.dispatch(connection, &call, place, wants_reply);
            if let Some(sequence) = connection.awaited_sequence().filter(|_| spec.flags.has(Flags::COMPLETES_FIRST)) {
                self.waiting_pieces.insert((client.id, sequence), pieces);
                return;
            }
        }
    }
}
