//! What replicas have of the writes of clients, for WAIT and WAITAOF.
//!
//! Each batch of writes comes to the log with a number (`engine::write_log`). When all batches up to a number are in the log,
//! its end is a checkpoint for that number. So the offset that a replica acknowledges says which batches it has.

use std::collections::VecDeque;

use crate::base::checkpoints::Checkpoints;
use crate::base::lsn::Lsn;
use crate::replication::replicas::Replica;
use crate::replication::state::Replication;

/// The numbers up to which an online replica has all batches. They are 0 until it has acknowledged anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    client_id: u64,
    pub applied: u64,
    /// In its append-only files.
    pub synced: u64,
}

/// The state of the machine.
pub struct Waits {
    /// All batches up to this number have come.
    arrived: u64,
    /// For each of the next numbers, whether its batch has come before its predecessors.
    early: VecDeque<bool>,
    /// The number of the last checkpoint.
    placed: u64,
    checkpoints: Checkpoints,
    /// Those that a `GETACK` follows. A replica acknowledges exactly there, and then not again for up to a second. So later batches
    /// must not thin them out.
    asked: Checkpoints,
    /// What the cores were last told.
    receipts: Vec<Receipt>,
    /// Whether [`Waits::new_receipts`] must be called.
    pub are_receipts_stale: bool,
}

impl Default for Waits {
    fn default() -> Waits {
        Waits {
            arrived: Lsn::UNRECORDED,
            early: VecDeque::new(),
            placed: Lsn::UNRECORDED,
            checkpoints: Checkpoints::default(),
            asked: Checkpoints::default(),
            receipts: Vec::new(),
            are_receipts_stale: false,
        }
    }
}

impl Waits {
    /// The batch with this number has come whole.
    pub fn batch_arrived(&mut self, number: u64) {
        let Some(index) = (number.saturating_sub(self.arrived) as usize).checked_sub(1) else { return };
        if index == 0 && self.early.is_empty() {
            return self.arrived = number;
        }
        if self.early.len() <= index {
            self.early.resize(index + 1, false);
        }
        self.early[index] = true;
        while self.early.pop_front_if(|has_come| *has_come).is_some() {
            self.arrived += 1;
        }
    }

    /// Makes a checkpoint for the batches that have come. Call this before the replicas are given the log.
    #[inline]
    pub fn end_turn(&mut self, books: &mut Replication) {
        if !books.replicas.must_be_asked {
            books.replicas.awaited_batch.take_if(|awaited| *awaited <= self.placed);
        }
        if self.arrived > self.placed {
            self.place_batches(books);
        }
        if books.replicas.must_be_asked {
            self.asked.push(self.placed, self.checkpoints.last_offset());
        }
    }

    fn place_batches(&mut self, books: &mut Replication) {
        let offset = books.place_of_data();
        books.lineage.last_write_end = offset;
        // During a cut or a flush, bytes that come later can still enter the log before these.
        if books.intake.last_ended_cut().is_none() {
            return;
        }
        self.checkpoints.push(self.arrived, offset);
        // An earlier question stands before these batches.
        books.replicas.must_be_asked |= books.replicas.awaited_batch.is_some();
        self.placed = self.arrived;
        self.are_receipts_stale |= books.replicas.without_readers().any(|replica| replica.acked >= Some(offset));
        if !books.replicas.has_any() {
            self.forget_before(offset);
        }
    }

    fn forget_before(&mut self, offset: u64) {
        self.checkpoints.forget_before(offset);
        self.asked.forget_before(offset);
    }

    /// The number up to which a replica at this offset has all batches.
    pub fn number_at(&self, offset: u64) -> u64 {
        self.checkpoints.number_at(offset).max(self.asked.number_at(offset))
    }

    /// Returns the receipts of the online replicas, if they have changed. All cores must be told.
    pub fn new_receipts(&mut self, books: &Replication) -> Option<Vec<Receipt>> {
        self.are_receipts_stale = false;
        let online = || books.replicas.list.iter().filter(|replica| replica.is_counted());
        let receipts: Vec<Receipt> = online().map(|replica| self.receipt_of(replica)).collect();
        let least_of = |replica: &Replica| {
            replica.acked_durable.or(replica.acked).into_iter().chain(replica.safe.map(|(_, offset)| offset)).min()
        };
        let least = online().filter_map(least_of).min();
        self.forget_before(least.unwrap_or(0));
        (receipts != self.receipts).then(|| {
            self.receipts.clone_from(&receipts);
            receipts
        })
    }

    fn receipt_of(&self, replica: &Replica) -> Receipt {
        let client_id = replica.client.id;
        // The checkpoint at which a replica has stopped may have been thinned out since.
        let before = self.receipts.iter().find(|receipt| receipt.client_id == client_id).copied().unwrap_or_default();
        let number_at = |offset| self.number_at(offset).max(Lsn::UNRECORDED);
        Receipt {
            client_id,
            applied: replica.acked.map_or(0, number_at).max(before.applied),
            synced: replica.acked_durable.map_or(0, number_at).max(before.synced),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::client_ref::ClientRef;
    use crate::base::clock::MonotonicMillis;
    use crate::base::random::Random;
    use crate::replication::replicas::{PeerFacts, ReplicaState};

    const NOW: MonotonicMillis = MonotonicMillis(0);

    /// A node with two cores and one online replica.
    fn node() -> (Waits, Replication) {
        let mut books = Replication::new(&mut Random::new(1), 2);
        books.log.keep();
        let replica = Replica::waiting(PeerFacts::default(), String::new(), ClientRef::default(), NOW);
        books.replicas.add(Replica { state: ReplicaState::Online, ..replica });
        (Waits::default(), books)
    }

    /// A batch of ten bytes comes, and the turn ends.
    fn feed(waits: &mut Waits, books: &mut Replication, core: usize, number: u64) {
        books.intake.put(&mut books.log, core, &[0u8; 10][..]);
        waits.batch_arrived(number);
        waits.end_turn(books);
    }

    fn applied_at(waits: &mut Waits, books: &mut Replication, offset: u64) -> u64 {
        books.replicas.acked(ClientRef::default().id, offset, None, NOW);
        waits.new_receipts(books);
        waits.receipts[0].applied
    }

    #[test]
    fn a_batch_counts_only_with_all_earlier_ones() {
        let (waits, books) = &mut node();
        books.replicas.await_batch(3);
        feed(waits, books, 0, 3);
        assert_eq!(applied_at(waits, books, 10), Lsn::UNRECORDED);
        books.replicas.must_be_asked = false;
        feed(waits, books, 1, 2);
        assert!(books.replicas.must_be_asked);
        assert_eq!([19, 20].map(|offset| applied_at(waits, books, offset)), [Lsn::UNRECORDED, 3]);
    }

    #[test]
    fn a_batch_behind_a_cut_gets_its_offset_when_the_cut_has_ended() {
        let (waits, books) = &mut node();
        books.intake.begin_cut();
        books.intake.pass_cut(0);
        feed(waits, books, 0, 2);
        feed(waits, books, 1, 3);
        books.intake.end_cut(&mut books.log);
        waits.end_turn(books);
        assert_eq!([10, 20].map(|offset| applied_at(waits, books, offset)), [Lsn::UNRECORDED, 3]);
    }

    #[test]
    fn the_answer_to_a_question_covers_the_awaited_batch_however_many_follow() {
        for awaited in 2..40 {
            let (waits, books) = &mut node();
            (2..=awaited).for_each(|number| feed(waits, books, 0, number));
            let asked_at = books.log.end();
            books.replicas.await_batch(awaited);
            waits.end_turn(books);
            books.replicas.must_be_asked = false;
            (awaited + 1..3000).for_each(|number| feed(waits, books, 0, number));
            assert_eq!(applied_at(waits, books, asked_at), awaited);
        }
    }

    #[test]
    fn a_replica_that_stalls_keeps_its_receipt() {
        let (waits, books) = &mut node();
        (2..100).for_each(|number| feed(waits, books, 0, number));
        assert_eq!(applied_at(waits, books, 500), 51);
        (100..10_000).for_each(|number| feed(waits, books, 0, number));
        assert_eq!(applied_at(waits, books, 500), 51);
    }
}
