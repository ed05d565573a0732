//! Which replicas and files hold the writes of a connection, for WAIT and WAITAOF.
//!
//! What a core records for its clients between two flushes of its journal is a *batch*. The batch draws a [`Stamp`] from
//! counters that all cores share, and each client that has written in it keeps that stamp:
//!
//! ```text
//! the core of the keys     notes the writer. A client of another core gets the stamp no later than its reply
//! core 0                   finds how many batches each replica has, and tells all cores (`replication::machine::waits`)
//! the writer of each file  enters on the board which batches are fsynced (`runtime::features::aof::receipts`)
//! ```
//!
//! So any core can count the copies of a stamp at once, as a script or a transaction needs it.

use super::client::{Caller, Client};
use super::core::Core;
use super::file_waits::FileChanges;
use super::journal::JournalReader;
use super::origin::Check;
use super::spanning_units;
use super::spec::Flags;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::stamp::{FileBatch, FileWait, Stamp};
use crate::replication::machine::{CommitPoint, Receipt};

/// What the cores share about stamps. Each core has its own handle.
pub trait StampBoard {
    /// Returns the next number for the log. The numbers have no gaps, so each one must reach core 0.
    fn draw_for_log(&self) -> u64;

    /// Returns the next number for the files. Each one must reach [`StampBoard::enter_safe`], or output waits for ever.
    fn draw_for_file(&self) -> u64;

    /// The last number that any core has drawn for the files.
    fn last_for_file(&self) -> u64;

    /// Enters that replies to all batches of `core` up to this number may leave. Returns the cores that must be woken.
    fn enter_safe(&self, core: CoreId, number: u64) -> CoreSet;

    /// The number up to which the batches of `core` are safe.
    fn last_safe(&self, core: CoreId) -> u64;

    /// Enters whether this core's file is too slow for reads to wait for any file. Returns the cores that must be woken.
    fn enter_slow(&self, is_slow: bool) -> CoreSet;

    /// Enters whether this core's file is so far behind that writes must wait. Returns true if it has just caught up.
    fn enter_behind(&self, is_behind: bool) -> bool;

    /// Whether the file of any core is that far behind.
    fn is_any_behind(&self) -> bool;

    /// Whether output that waits for this batch may leave.
    fn is_safe(&self, batch: FileBatch) -> bool;

    /// Asks to be woken when more batches of that core are safe. Returns false if this one is safe already.
    fn await_safe(&self, batch: FileBatch) -> bool;

    /// Enters the number of the last unit that spans several files (core 0).
    fn enter_last_unit(&self, number: u64);

    /// That number, or 0.
    fn last_unit(&self) -> u64;

    /// Enters whether core 0 records for a file.
    fn enter_first_recording(&self, is_recording: bool);

    fn is_first_recording(&self) -> bool;

    /// Enters that all batches of `core` up to this number are fsynced.
    fn enter_synced(&self, core: CoreId, number: u64);

    /// Enters whether the append-only files lead to the data: they are on, and have a base.
    fn enter_has_files(&self, has_files: bool);

    /// Whether the files lead to the data, and the batches of all cores up to this number are fsynced.
    fn is_synced(&self, number: u64) -> bool;

    /// The last number that any core has drawn for the log.
    fn last_for_log(&self) -> u64;

    /// How far the in-sync set has come.
    fn commit_point(&self) -> CommitPoint;

    /// Enters that (core 0). Returns the cores that have asked to be woken for it.
    fn enter_commit_point(&self, point: CommitPoint) -> CoreSet;

    /// Shortens the lease to this monotonic time in milliseconds, if it is longer (core 0).
    fn limit_lease(&self, until_ms: u64);

    /// Asks to be woken at the next commit point. The caller must read the point again afterwards.
    fn await_commit_point(&self);
}

/// Stands for the writer of a batch that no client has begun.
const NO_CLIENT: u64 = u64::MAX;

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

/// A stamp on its way to the core of its client.
#[derive(Clone, Copy, Debug)]
pub struct ClientStamp {
    pub client: ClientRef,
    /// What covers its writes.
    pub stamp: Option<Stamp>,
    /// It is for a write command on the primary of an in-sync set.
    pub is_write: bool,
    /// What its output must wait for.
    pub file: Option<FileBatch>,
}

impl ClientStamp {
    pub(super) fn new(client: ClientRef, stamp: Stamp) -> ClientStamp {
        ClientStamp { client, stamp: Some(stamp), is_write: false, file: None }
    }

    pub(super) fn for_file(client: ClientRef, batch: FileBatch) -> ClientStamp {
        ClientStamp { client, stamp: None, is_write: false, file: Some(batch) }
    }

    /// Whether one stamp can stand for this one and a `later` one.
    fn can_join(&self, later: &ClientStamp) -> bool {
        self.client == later.client
            && self.stamp != Some(Stamp::UNKNOWN)
            && self.file.zip(later.file).is_none_or(|(one, other)| one.core == other.core)
    }
}

/// One core's part.
pub struct Stamps {
    pub board: Box<dyn StampBoard>,
    /// The core that has these stamps.
    home: CoreId,
    /// The stamp of the open batch. A number is 0 until it is drawn.
    open: Stamp,
    /// The id of the client that was noted last in the open batch.
    last_writer: Option<u64>,
    /// The stamps that clients of other cores have not been sent yet.
    pub unsent: Vec<ClientStamp>,
    /// The batches that have reached this core's journal whole, and that the file's writer has not taken yet.
    pub for_file: Vec<(CoreId, u64)>,
    pub files: FileChanges,
    /// The indexes of this core's clients that have got a [`Writes::file_wait`] in this turn.
    pub file_waiters: Vec<u32>,
    /// The cores that wait for what this one has entered on the board in this turn.
    pub to_wake: CoreSet,
    /// What each online replica has, as core 0 has last told it.
    pub receipts: Vec<Receipt>,
    /// Whether every call gets a stamp, and not only one that has recorded something.
    pub notes_calls: bool,
    /// A client has written while this node was a replica, so its data may differ from those of its offset.
    pub has_local_writes: bool,
}

impl Stamps {
    pub fn new(home: CoreId, board: Box<dyn StampBoard>) -> Stamps {
        Stamps {
            board,
            home,
            open: Stamp::NONE,
            last_writer: None,
            unsent: Vec::new(),
            for_file: Vec::new(),
            files: FileChanges::default(),
            file_waiters: Vec::new(),
            to_wake: CoreSet::default(),
            receipts: Vec::new(),
            notes_calls: false,
            has_local_writes: false,
        }
    }

    #[inline]
    pub fn has_open_batch(&self) -> bool {
        self.last_writer.is_some()
    }

    /// The number of the open batch for the files, or 0.
    #[inline]
    pub(super) fn open_for_file(&self) -> u64 {
        self.open.file
    }
}

/// What a connection has written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Writes {
    /// The flags of all commands that it has sent since its writes were last lost. A write command gets no stamp if it has
    /// no effect, or while the journal is off.
    sent: Flags,
    /// [`Stamp::UNKNOWN`] from a loss until the next stamp.
    stamp: Stamp,
    /// A stamp has come for a reply that has not been checked against the commit point.
    pub is_unchecked: bool,
    /// The highest number under which output of the connection has left.
    pub committed: u64,
    /// The number of its last write command under an in-sync set.
    last_write: u64,
    /// What the output of this turn, and all later output, must wait for.
    pub file_wait: FileWait,
}

impl Writes {
    /// Notes that the connection has sent a command with these flags.
    #[inline]
    pub fn note_command(&mut self, flags: Flags) {
        self.sent = self.sent.and(flags);
    }

    /// Adds writes with this stamp. [`Stamp::UNKNOWN`] marks the writes as lost, until the connection writes again.
    #[inline]
    pub fn add(&mut self, stamp: Stamp) {
        if stamp == Stamp::UNKNOWN {
            self.sent = Flags::MAY_REPLICATE;
        }
        self.stamp = if self.stamp == Stamp::UNKNOWN { stamp } else { self.stamp.and(stamp) };
    }

    /// Whether the connection has run a write command under an in-sync set, and no reply to that has left.
    pub fn has_unanswered_write(&self) -> bool {
        self.last_write > self.committed
    }

    /// The stamp that covers all requests of the connection that have run.
    #[inline]
    pub fn stamp(&self) -> Stamp {
        let unrecorded = Stamp { log: Stamp::UNRECORDED, file: Stamp::UNRECORDED };
        match self.stamp {
            Stamp::UNKNOWN if self.sent.has(Flags::WRITE) => unrecorded,
            Stamp::NONE if !self.sent.has_any(Flags::REPLICATES) => Stamp::NONE,
            stamp => stamp.and(unrecorded),
        }
    }
}

impl Core {
    /// Ends the open batch, and returns its stamp. The log and the file must get their numbers with the batch or after it.
    pub fn end_batch(&mut self) -> Stamp {
        let stamp = std::mem::take(&mut self.stamps.open);
        self.stamps.last_writer = None;
        if stamp.file != 0 {
            self.stamps.files.last_ended = (stamp.file, self.journal.recorded_bytes());
            self.stamps.files.last_waiter = None;
        }
        stamp
    }

    /// Returns the number for the files of the open batch, or 0 without a file. Opens a batch if there is none.
    #[inline]
    pub fn open_file_batch(&mut self) -> u64 {
        let Stamps { board, open, last_writer, .. } = &mut self.stamps;
        if open.file == 0 && self.journal.is_for(JournalReader::File) {
            last_writer.get_or_insert(NO_CLIENT);
            open.file = board.draw_for_file();
        }
        open.file
    }

    /// Notes that a request of this client has recorded something for replicas or files.
    #[inline]
    pub fn note_writer(&mut self, client: ClientRef) {
        if self.stamps.last_writer != Some(client.id) {
            self.stamp_writer(client);
        }
    }

    #[inline(never)]
    fn stamp_writer(&mut self, client: ClientRef) {
        self.stamps.last_writer = Some(client.id);
        if !self.running.origin.applies(Check::ReplicaWait)
            || self.view.hides_data()
            || self.view.replication.role.is_replica()
        {
            return;
        }
        let Stamps { board, open, .. } = &mut self.stamps;
        if open.log == 0 && (self.journal.is_for(JournalReader::Log) || self.commits.is_on) {
            open.log = board.draw_for_log();
        }
        let mut file = self.open_file_batch();
        if file != 0 {
            spanning_units::follow(self);
            file = file.max(self.stamps.files.last_unit.batch);
        }
        self.give_stamp(client, Stamp { file, ..self.stamps.open });
    }

    /// Notes that a client has run a write command on this replica. The write is in no stream, so no copy counts for it.
    pub(super) fn note_local_write(&mut self, client: ClientRef) {
        self.stamps.has_local_writes = true;
        self.give_stamp(client, Stamp::UNKNOWN);
    }

    /// Notes that a script has run a write command. Like one that the client sends itself, that ends a loss of its writes
    /// even if nothing was recorded.
    pub(super) fn note_writing_script(&mut self, caller: &Caller) {
        if caller.stamp == Stamp::UNKNOWN
            && caller.origin.applies(Check::ReplicaWait)
            && !self.view.replication.role.is_replica()
        {
            self.give_stamp(caller.client, Stamp::NONE);
        }
    }

    /// Returns the number for the log of the open batch. Opens one if there is none.
    pub(super) fn open_batch(&mut self) -> u64 {
        self.open_file_batch();
        let Stamps { board, open, last_writer, .. } = &mut self.stamps;
        last_writer.get_or_insert(NO_CLIENT);
        if open.log == 0 {
            open.log = board.draw_for_log();
        }
        open.log
    }

    pub(super) fn give_stamp(&mut self, client: ClientRef, stamp: Stamp) {
        self.give(ClientStamp::new(client, stamp));
    }

    #[inline]
    pub(super) fn give(&mut self, new: ClientStamp) {
        match self.stamps.unsent.last_mut() {
            _ if new.client.core == self.stamps.home => self.add_stamp(new),
            Some(last) if last.can_join(&new) => {
                last.stamp = last.stamp.into_iter().chain(new.stamp).reduce(Stamp::and);
                last.file = last.file.into_iter().chain(new.file).reduce(FileBatch::and);
                last.is_write |= new.is_write;
            }
            _ => self.stamps.unsent.push(new),
        }
    }

    /// Gives a client of this core the stamp of its writes, unless it has gone.
    #[inline]
    pub fn add_stamp(&mut self, ClientStamp { client, stamp, is_write, file }: ClientStamp) {
        let Some(own) = self.clients.get_mut(client.index as usize).filter(|own| own.id == client.id) else { return };
        if let Some(batch) = file {
            if own.writes.file_wait.is_empty() {
                self.stamps.file_waiters.push(client.index);
            }
            own.writes.file_wait.add(batch);
        }
        if let Some(stamp) = stamp {
            own.writes.add(stamp);
            own.writes.is_unchecked = true;
            if is_write {
                own.writes.last_write = own.writes.last_write.max(stamp.log);
            }
        }
    }

    /// The stamp of all that the caller has written, up to the running command of its script or transaction.
    pub fn stamp_of(&self, caller: &Caller) -> Stamp {
        let has_just_written = self.journal.has_unfinished_unit() || self.stamps.last_writer == Some(caller.client.id);
        if caller.must_not_wait && has_just_written { Stamp::UNKNOWN } else { caller.stamp }
    }

    /// Counts the replicas and files that are known to hold the writes up to `stamp`.
    pub fn copies_of(&self, stamp: Stamp) -> Copies {
        let Stamps { board, receipts, .. } = &self.stamps;
        Copies {
            applied: receipts.iter().filter(|receipt| receipt.applied >= stamp.log).count(),
            synced: receipts.iter().filter(|receipt| receipt.synced >= stamp.log).count(),
            is_synced_here: stamp != Stamp::UNKNOWN && self.view.records_in_files() && board.is_synced(stamp.file),
        }
    }

    /// Lets no core count the append-only files any more, if they are off now. Core 0's writer enters when they are back.
    pub(super) fn note_end_of_files(&self) {
        if self.id == CoreId::FIRST && !self.view.records_in_files() {
            self.stamps.board.enter_has_files(false);
        }
    }
}

/// What the clients of this core have written so far may be lost. No copy counts for them until they write again.
pub fn forget_writes(core: &mut Core) {
    let has_written = |client: &&mut Client| client.writes.stamp() != Stamp::NONE;
    for client in core.clients.iter_mut().map(|(_, client)| client).filter(has_written) {
        client.writes.add(Stamp::UNKNOWN);
    }
}
