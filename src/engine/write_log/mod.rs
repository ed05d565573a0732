//! The write log of one core: the way of a write from its handler to the append-only file and the replicas, and the rule
//! for when its reply may leave.
//!
//! ```text
//! handler ─▶ journal ─▶ append ─▶ LSN ─▶ the client's ReplyCondition ──────────────▶ the reply leaves
//!               │                                                                        ▲
//!               ├─▶ step(Event) ─▶ next_operation: write, fsync ─▶ ready ─▶ written, durable
//!               └─▶ replication backlog ─▶ replicas acknowledge ──────────▶ replicated
//! ```
//!
//! All that a core records for clients in one loop iteration is a *batch*, and has one [`Lsn`]. Three [`Positions`] say
//! which batches are *written* (in the kernel, so they survive a kill), *durable* (covered by an fsync) and *replicated*.
//! A copy in a mapped file, the *tail*, counts as written too ([`WriteLog::copy_unwritten`]). Every wait for the log is a
//! condition on these positions:
//!
//! | Who waits | Until its LSN is | Decided by |
//! |---|---|---|
//! | A reply, without append-only files | It waits for no file | |
//! | A reply, with `appendfsync always` | Durable. Only written while `no-appendfsync-on-rewrite` stops the fsyncs | `Writer::safe_position` |
//! | A reply, with `everysec` or `no` | Written. Durable while `everysec` is behind by over `aof-max-unsynced-ms`. If the disk fails, the reply leaves and later writes are refused, except in an in-sync set | `Writer::safe_position` |
//! | A reply, with `replication-mode sync` | *Committed* as well: safe here and on each member of the in-sync set. The primary must hold its lease | [`CommitPoint::committed`] |
//! | `WAIT` | Applied on so many replicas | [`WriteLog::copies_of`] |
//! | `WAITAOF` | Durable here, and on so many replicas | [`WriteLog::copies_of`] |
//!
//! *Safe* is short for what the second and third rows demand. After a flush or a relocation it also needs the next file.
//! A read waits like the last write to its slot, so that it shows nothing that a crash would undo (`dependencies`).
//! Output whose condition can never be met is not sent: `runtime::server::held_output` closes its client.
//!
//! Two waits of replies are for snapshots, which have no LSN. No output leaves until all cores have begun the cut of a snapshot
//! (`Connections::is_output_held`), and the reply to `FLUSHALL` waits until its snapshot is stored (`Connection::awaits_flush`).
//! A wait for all cores, as that of `WAITAOF`, asks each one for its own position (`persistence::aof::waits`).
//!
//! The write log does no I/O. `runtime::features::aof::writer` drives the file, and `runtime::features::replication` feeds
//! the backlog.

mod batch_ends;
mod changed_slots;
mod client_writes;
mod dependencies;
mod file;
pub mod journal;
mod positions;
mod spanning;
#[cfg(test)]
mod tests;

pub use self::client_writes::{ClientLsn, ClientWrites, NewOutput};
pub use self::dependencies::{Dependencies, KeyScope, ReplyScope, keys_of};
pub use self::file::note_flush_records;
pub use self::file::{Action, Event, FileState, Inputs, Ready};
pub use self::positions::{Positions, SharedPositions};

use self::changed_slots::ChangedSlots;
use self::journal::{Journal, JournalReader, Route};
use self::spanning::LastSpanning;
use super::call::Caller;
use super::view::NodeView;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::lsn::Lsn;
use crate::base::slot::Slot;
use crate::cluster::view::SyncRole;
use crate::replication::machine::{CommitPoint, Receipt};

/// Stands for the writer of a batch that no client has begun.
const NO_CLIENT: u64 = u64::MAX;

/// One core's write log.
pub struct WriteLog {
    /// The records of changes, until the file and the backlog take them.
    pub journal: Journal,
    core: CoreId,
    positions: Box<dyn SharedPositions>,
    batch: OpenBatch,
    /// The file LSN of the last batch that has ended, and `Journal::recorded_bytes` at its end.
    last_ended: (u64, u64),
    /// The file LSN of the last change of each slot.
    changed: ChangedSlots,
    /// This core's batches up to this file LSN are known to be safe.
    known_safe: u64,
    last_spanning: LastSpanning,
    file: FileState,
    sync: SyncMode,
    /// What each online replica has, as core 0 has last told it.
    replicas: Vec<Receipt>,
    outbox: Outbox,
    notes_all_calls: bool,
    /// A client has written while this node was a replica, so its data may differ from those of its offset.
    has_local_writes: bool,
}

/// The batch that takes new writes.
#[derive(Default)]
struct OpenBatch {
    /// Each of its numbers is 0 until a write needs it.
    lsn: Lsn,
    /// The id of the last client that has got the LSN. `None` while no batch is open.
    last_writer: Option<u64>,
    /// The id of the last client whose output waits until the batch is safe. It needs no other batch of this core.
    last_waiter: Option<u64>,
}

/// The state for `replication-mode sync`.
#[derive(Default)]
struct SyncMode {
    /// This node is the primary of an in-sync set.
    is_on: bool,
    /// Counts how often it has become that.
    term: u64,
    /// The replication LSN of the last change of each slot.
    changed: ChangedSlots,
}

/// What the server takes at the end of a loop iteration.
#[derive(Default)]
struct Outbox {
    /// For clients of other cores.
    lsns: Vec<ClientLsn>,
    /// The cores that sleep until a position of this core advances.
    to_wake: CoreSet,
    /// The indexes of this core's clients whose new output must wait for a file.
    file_waiters: Vec<u32>,
}

/// How many copies hold some writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copies {
    /// The replicas that have applied them.
    pub applied: usize,
    /// The replicas that have fsynced them.
    pub synced: usize,
    /// Whether this node has fsynced them.
    pub is_synced_here: bool,
}

// ---- batches ---------------------------------------------------------------------------------------------------------

impl WriteLog {
    pub fn new(core: CoreId, positions: Box<dyn SharedPositions>) -> WriteLog {
        WriteLog {
            journal: Journal::default(),
            core,
            positions,
            batch: OpenBatch::default(),
            last_ended: (0, 0),
            changed: ChangedSlots::default(),
            known_safe: 0,
            last_spanning: LastSpanning::default(),
            file: FileState::default(),
            sync: SyncMode::default(),
            replicas: Vec::new(),
            outbox: Outbox::default(),
            notes_all_calls: false,
            has_local_writes: false,
        }
    }

    /// Adds what a client's request has recorded in the journal to the open batch. Returns the LSN that covers it.
    #[inline]
    fn append(&mut self, view: &NodeView) -> Lsn {
        if self.batch.lsn.replication == 0 && (self.journal.is_for(JournalReader::Log) || self.sync.is_on) {
            self.batch.lsn.replication = self.positions.next_replication_lsn();
        }
        let mut file = self.open_file_batch();
        if file != 0 {
            self.follow_spanning(view);
            file = file.max(self.last_spanning.lsn);
        }
        Lsn { file, ..self.batch.lsn }
    }

    /// Returns the file LSN of the open batch, or 0 without a file. Opens a batch if there is none.
    #[inline]
    pub fn open_file_batch(&mut self) -> u64 {
        if self.batch.lsn.file == 0 && self.journal.is_for(JournalReader::File) {
            self.batch.last_writer.get_or_insert(NO_CLIENT);
            self.batch.lsn.file = self.positions.next_file_lsn();
        }
        self.batch.lsn.file
    }

    /// Returns the replication LSN of the open batch. Opens a batch if there is none.
    fn open_replication_batch(&mut self) -> u64 {
        self.open_file_batch();
        self.batch.last_writer.get_or_insert(NO_CLIENT);
        if self.batch.lsn.replication == 0 {
            self.batch.lsn.replication = self.positions.next_replication_lsn();
        }
        self.batch.lsn.replication
    }

    #[inline]
    pub fn has_open_batch(&self) -> bool {
        self.batch.last_writer.is_some()
    }

    /// Ends the open batch. Returns its LSN if the backlog takes this core's records directly, and must have them by now.
    /// Otherwise the LSN follows the records through core 0's merge ([`WriteLog::next_merged_batch`]).
    pub fn end_batch(&mut self) -> Option<Lsn> {
        let lsn = std::mem::take(&mut self.batch).lsn;
        let route = self.journal.ordering.route();
        if lsn.file != 0 {
            self.last_ended = (lsn.file, self.journal.recorded_bytes());
            if route != Route::AllMerged {
                self.file.add_batch(self.core, lsn.file);
            }
        }
        if route != Route::Direct && (lsn.replication != 0 || lsn.file != 0 && route == Route::AllMerged) {
            self.journal.record_batch_end(lsn);
        }
        (route == Route::Direct).then_some(lsn)
    }

    /// Takes the next batch that the merge has released whole, with its core (core 0).
    pub fn next_merged_batch(&mut self, view: &NodeView) -> Option<(CoreId, Lsn)> {
        let (source, lsn) = self.journal.ordering.next_merged_batch()?;
        if lsn.file != 0 && !view.config.cluster_enabled {
            self.file.add_batch(source, lsn.file);
        }
        Some((source, lsn))
    }

    /// Whether there are LSNs or records for other cores, or cores to wake.
    #[inline]
    pub fn has_for_others(&self) -> bool {
        !(self.outbox.lsns.is_empty() & self.outbox.to_wake.is_empty()) | self.journal.has_records()
    }

    /// Takes the LSNs for clients of other cores. They must leave no later than the replies. Returns the cores that must be
    /// woken, because a position has advanced that their replies wait for.
    #[inline]
    pub fn empty_outbox(&mut self, send: impl FnMut(ClientLsn)) -> CoreSet {
        self.outbox.lsns.drain(..).for_each(send);
        std::mem::take(&mut self.outbox.to_wake)
    }

    /// The memory of the journal and of the records on their way to the file. `backlog_bytes` of it count for the backlog.
    pub fn memory_bytes(&self, backlog_bytes: u64) -> u64 {
        let stats = self.file.stats();
        // Large values are not copied into the journal's buffers, but the writer keeps them allocated.
        self.journal.buffer_bytes().max(stats.journal_bytes).saturating_sub(backlog_bytes)
            + (stats.memory_bytes - stats.journal_bytes)
            + self.changed.memory_bytes() as u64
    }
}

// ---- changes that later reads wait for -------------------------------------------------------------------------------

impl WriteLog {
    /// Notes that keys of this slot, or of any, have changed, so that later reads of them wait for the file. Returns the
    /// file LSN, or 0 without a file.
    #[inline]
    pub fn note_file_change(&mut self, slot: Option<Slot>) -> u64 {
        let number = self.open_file_batch();
        if number != 0 {
            self.changed.note(slot, number);
        }
        number
    }

    /// Notes that keys of this slot, or of any, have changed, so that later reads of them wait for the in-sync set.
    #[inline]
    pub fn note_change(&mut self, slot: Option<Slot>) {
        if self.sync.is_on {
            // `depend_on_all_keys` may have noted a later number than that of the open batch.
            let number = self.open_replication_batch().max(self.sync.changed.last_of(None));
            self.sync.changed.note(slot, number);
        }
    }

    /// Notes that this core has got keys from another one, so that replies about them wait for the in-sync set.
    pub fn note_new_keys(&mut self) {
        if self.sync.is_on {
            self.depend_on_all_keys();
        }
    }

    /// Notes that this core has got keys from another one, with a loan or with their slots. Replies about them must wait
    /// for what the other core has changed, in the file too.
    pub fn on_keys_arrived(&mut self) {
        self.note_new_keys();
        self.note_file_change(None);
    }

    /// Makes all later replies about this core's keys wait until the in-sync set has everything that the core has now.
    /// Returns the replication LSN of the open batch.
    pub fn depend_on_all_keys(&mut self) -> u64 {
        let number = self.open_replication_batch();
        // Another core may have changed these keys under a later number.
        self.sync.changed.note(None, self.positions.last_replication_lsn());
        number
    }

    /// Reads how many of this core's batches are safe, so that new replies need not wait for those.
    #[inline]
    pub fn follow_safe_position(&mut self, view: &NodeView) {
        if self.known_safe < self.last_ended.0 && !self.follow_spanning(view) {
            self.known_safe = self.positions.last_safe(self.core);
        }
    }

    /// Whether a client has written while this node was a replica.
    pub fn has_local_writes(&self) -> bool {
        self.has_local_writes
    }
}

// ---- conditions on the positions -------------------------------------------------------------------------------------

impl WriteLog {
    /// The positions of all cores.
    #[inline]
    pub fn positions(&self) -> &dyn Positions {
        &*self.positions
    }

    /// The LSN of all that the caller has written, up to the running command of its script or transaction.
    pub fn lsn_of(&self, caller: &Caller) -> Lsn {
        let has_just_written = self.journal.has_unfinished_unit() || self.batch.last_writer == Some(caller.client.id);
        if caller.must_not_wait && has_just_written { Lsn::UNKNOWN } else { caller.lsn }
    }

    /// Counts the replicas and files that are known to hold the writes up to `lsn`. Any core can do that at once, as a
    /// script or a transaction needs it.
    pub fn copies_of(&self, lsn: Lsn, view: &NodeView) -> Copies {
        Copies {
            applied: self.replicas.iter().filter(|replica| replica.applied >= lsn.replication).count(),
            synced: self.replicas.iter().filter(|replica| replica.synced >= lsn.replication).count(),
            is_synced_here: lsn != Lsn::UNKNOWN && view.records_in_files() && self.positions.is_durable(lsn.file),
        }
    }

    /// The replicated position of each online replica.
    pub fn replicas(&self) -> &[Receipt] {
        &self.replicas
    }

    /// Takes over the replicated positions that core 0 has found.
    pub fn on_replicated(&mut self, replicas: Vec<Receipt>) {
        self.replicas = replicas;
    }

    /// Publishes the commit point (core 0). Returns the cores that must be woken, which are none if it is the same.
    pub fn on_committed(&mut self, point: CommitPoint) -> CoreSet {
        match point == self.positions.commit_point() {
            true => CoreSet::default(),
            false => self.positions.publish_commit_point(point),
        }
    }

    /// Shortens the lease to this monotonic time in milliseconds, if it is longer (core 0).
    pub fn limit_lease(&mut self, until_ms: u64) {
        self.positions.limit_lease(until_ms);
    }
}

// ---- the node's state ------------------------------------------------------------------------------------------------

impl WriteLog {
    /// Whether this node is the primary of an in-sync set, so that replies wait for the commit point.
    #[inline]
    pub fn is_sync_primary(&self) -> bool {
        self.sync.is_on
    }

    /// Counts how often this node has become the primary of an in-sync set.
    pub fn sync_term(&self) -> u64 {
        self.sync.term
    }

    /// Whether a call that records nothing needs an LSN too: in sync mode, and on a replica.
    #[inline]
    pub fn notes_all_calls(&self) -> bool {
        self.notes_all_calls
    }

    /// Follows the node's role in replication and in its in-sync set.
    pub fn follow_role(&mut self, view: &NodeView) {
        let is_on = view.cluster.sync == SyncRole::Primary;
        if !std::mem::replace(&mut self.sync.is_on, is_on) && is_on {
            self.sync.term += 1;
            if self.core == CoreId::FIRST {
                // Core 0 is the first to apply a view. The lease of an earlier term must not count in this one.
                self.positions.limit_lease(0);
            }
        }
        self.notes_all_calls = is_on || view.replication.role.is_replica();
    }

    /// Lets no core count the append-only files any more, if they are off now. [`WriteLog::ready`] publishes their return.
    pub fn follow_file_setting(&mut self, view: &NodeView) {
        if self.core == CoreId::FIRST && !view.records_in_files() {
            self.positions.publish_has_files(false);
        }
    }

    /// Starts or stops recording for a reader of the journal. Only allowed between requests.
    pub(in crate::engine) fn set_reader(&mut self, reader: JournalReader, is_on: bool) {
        self.journal.set(reader, is_on);
        if reader == JournalReader::File && self.core == CoreId::FIRST {
            self.positions.publish_first_recording(is_on);
        }
    }
}
