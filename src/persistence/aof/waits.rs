//! Who waits on one core until all cores have their records on the disk.

use slab::Slab;

use crate::base::hash::HashMap;
use crate::base::hex::HexId;

/// Who waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Waiter {
    /// The client with this id, in WAITAOF.
    Client(u64),
    /// This node's primary.
    Primary,
    /// This node's primary, for its in-sync set.
    Set,
    /// The migration of this name, before this node takes its slots.
    Import(HexId),
    /// A manual failover, before this replica asks for votes.
    Failover,
    /// The next mark of the replication offset.
    OffsetMark,
    /// The offset that this member of an in-sync set tells other nodes as its floor.
    Floor,
}

/// The waits of one core.
#[derive(Default)]
pub struct DurableWaits {
    /// By ticket: who waits, and how many cores have not answered.
    awaiting: Slab<(Waiter, usize)>,
    /// The last ticket of each waiter. A client may give up, and wait again.
    tickets: HashMap<Waiter, u32>,
}

impl DurableWaits {
    /// Returns the ticket with which all cores must be asked.
    pub fn begin(&mut self, waiter: Waiter, cores_count: usize) -> u32 {
        let ticket = self.awaiting.insert((waiter, cores_count)) as u32;
        self.tickets.insert(waiter, ticket);
        ticket
    }

    /// A core has answered. Returns the waiter if its wait is over: all have answered, or this one has no files.
    ///
    /// # Panics
    /// All cores had answered this ticket before.
    pub fn answered(&mut self, ticket: u32, has_files: bool) -> Option<Waiter> {
        let (waiter, missing) = &mut self.awaiting[ticket as usize];
        *missing -= 1;
        let (waiter, is_last) = (*waiter, *missing == 0);
        if is_last {
            self.awaiting.remove(ticket as usize);
        }
        let is_over = self.tickets.get(&waiter) == Some(&ticket) && (is_last || !has_files);
        is_over.then(|| self.tickets.remove(&waiter)).map(|_| waiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_to_an_earlier_wait_do_not_end_the_next() {
        let (mut waits, client) = (DurableWaits::default(), Waiter::Client(9));
        let (first, second) = (waits.begin(client, 2), waits.begin(client, 2));
        assert_eq!([first, first, second].map(|ticket| waits.answered(ticket, true)), [None; 3]);
        assert_eq!(waits.answered(second, true), Some(client));
        let third = waits.begin(client, 2);
        assert_eq!([false, true].map(|has_files| waits.answered(third, has_files)), [Some(client), None]);
    }
}
