//! The commit point of a primary in `replication-mode sync`: up to which batch of writes no failover can lose anything.
//!
//! A batch is committed when it is as safe as `appendfsync` asks on this node and on every member of the in-sync set.
//! So the node's own files are one more copy that the batch waits for.

use std::collections::BTreeMap;

use crate::base::lsn::FileLsn;
use crate::base::member::Member;
use crate::replication::replicas::Replicas;

/// What decides whether output may leave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitPoint {
    /// All batches up to this number are committed.
    pub number: u64,
    /// No other node serves this one's slots before this monotonic time, in milliseconds.
    pub lease_until_ms: u64,
    /// The set has fewer replicas than `min-replicas-to-write`, so no write may be acknowledged.
    pub lacks_copies: bool,
}

impl CommitPoint {
    /// The replication LSN up to which output may leave in sync mode, or 0 without a lease. `now_us` is monotonic, and must
    /// have been read after the requests had arrived. Then they took effect within the lease.
    #[inline]
    pub fn committed(self, now_us: u64) -> u64 {
        if now_us / 1000 < self.lease_until_ms { self.number } else { 0 }
    }
}

/// Tells one time as the primary of a set from another.
pub type CommitTerm = (u64, u64);

/// How far a term is. Nothing is answered before all members have what the node had at its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommitStage {
    /// The node leads no set, and no output waits.
    #[default]
    Idle,
    /// The cores must be asked for a first batch.
    Due,
    /// So many cores have not named theirs. The number is the highest so far.
    Beginning {
        missing_count: usize,
        first: u64,
    },
    Serving,
    /// The mode is off, but output still waits for batches up to this number.
    Draining(u64),
}

/// The state of the machine.
#[derive(Default)]
pub struct Commit {
    pub stage: CommitStage,
    term: CommitTerm,
    /// The batches that this node's files may not have yet, by their numbers for the log.
    unwritten: BTreeMap<u64, FileLsn>,
    number: u64,
    /// A replica takes over, and must be told so when everything is committed.
    pub delays_handover: bool,
}

impl Commit {
    /// The node leads a set in this term.
    pub fn lead(&mut self, term: CommitTerm) {
        if !self.is_in_term(term) || self.stage == CommitStage::Idle {
            (self.term, self.stage) = (term, CommitStage::Due);
        }
    }

    pub fn is_in_term(&self, term: CommitTerm) -> bool {
        self.term == term
    }

    /// A core has opened its first batch of a term.
    pub fn core_began(&mut self, term: CommitTerm, number: u64) {
        if let (CommitStage::Beginning { missing_count, first }, true) = (&mut self.stage, term == self.term) {
            (*missing_count, *first) = (*missing_count - 1, number.max(*first));
        }
    }

    /// Notes that the batch with this number waits for this node's files.
    pub fn add_unwritten(&mut self, number: u64, batch: FileLsn) {
        self.unwritten.insert(number, batch);
    }

    /// The first such batch.
    #[inline]
    pub fn first_unwritten(&self) -> Option<FileLsn> {
        self.unwritten.first_key_value().map(|(_, batch)| *batch)
    }

    /// Forgets the first batches, as far as the files have them.
    #[inline]
    pub fn forget_written(&mut self, is_safe: impl Fn(FileLsn) -> bool) {
        while self.first_unwritten().is_some_and(&is_safe) {
            self.unwritten.pop_first();
        }
    }

    /// Returns the committed number if all members have the batches up to `replicated`, or `None` while the term begins.
    pub fn advance(&mut self, replicated: u64) -> Option<u64> {
        let number = self.unwritten.keys().next().map_or(replicated, |unwritten| replicated.min(unwritten - 1));
        self.stage = match self.stage {
            CommitStage::Beginning { missing_count: 0, first } if number >= first => CommitStage::Serving,
            CommitStage::Idle | CommitStage::Due | CommitStage::Beginning { .. } => return None,
            CommitStage::Draining(last) if number >= last => CommitStage::Idle,
            stage => stage,
        };
        self.number = self.number.max(number);
        Some(self.number)
    }
}

/// The offset up to which all these members have the stream. `None` if one of them has no link, or has said nothing.
pub fn common_offset(replicas: &Replicas, members: impl Iterator<Item = Member>) -> Option<u64> {
    let offset_of = |member: Member| {
        let links = replicas.list.iter().filter(|replica| replica.facts.node_id == Some(member.node));
        links
            .filter_map(|replica| replica.safe)
            .filter(|(copy, _)| *copy == member.copy)
            .map(|(_, offset)| offset)
            .max()
    };
    members.map(offset_of).min().unwrap_or(Some(u64::MAX))
}
