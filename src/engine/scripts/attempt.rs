//! The state of an *attempt*: a script or a transaction that can be undone. `scripting::attempt` begins and ends it.

use crate::base::client_ref::ClientRef;
use crate::base::clock::monotonic_us;
use crate::engine::memory::CoreMemory;
use crate::engine::stats::{CoreStats, StatsBackup};
use crate::engine::table::CommandId;
use crate::engine::write_log::journal::{Journal, Savepoint};
use crate::keyspace::undo::UndoLog;
use crate::keyspace::{Keyspace, Note, undo};

/// A core's attempt. Between two attempts it keeps only memory.
pub struct Attempt {
    state: State,
    deadline_us: u64,
    /// The memory that its writes have added. 0 between attempts.
    added_bytes: i64,
    /// What the core had allocated before the running command, if that is a write of an attempt.
    bytes_before_write: Option<i64>,
    /// Each with the number of effects that came before it.
    held: Vec<(usize, Held)>,
    /// The number of effects that came before the attempt.
    effects_count: usize,
    journal: Savepoint,
    stats: StatsBackup,
    spare_log: Option<Box<UndoLog>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Off,
    Running,
    /// Nothing more may run before the end.
    Failed,
    /// It has ended, and the runtime must run its request again.
    Undone,
}

/// What cannot be undone, and therefore waits for the commit.
pub enum Held {
    /// A change that watches, blocked clients or client-side caches must learn of.
    Change(Note),
    /// A client that caches has read this key.
    Read { db: usize, key: Box<[u8]>, client: ClientRef },
    /// A line of `redis.log`.
    Log { level: u8, line: Vec<u8> },
}

impl Attempt {
    pub(in crate::engine) fn new() -> Attempt {
        Attempt {
            state: State::default(),
            deadline_us: 0,
            added_bytes: 0,
            bytes_before_write: None,
            held: Vec::default(),
            effects_count: 0,
            journal: Savepoint::default(),
            stats: StatsBackup::default(),
            spare_log: None,
        }
    }

    /// Whether an attempt has begun and not ended.
    #[inline]
    pub fn is_on(&self) -> bool {
        matches!(self.state, State::Running | State::Failed)
    }

    /// Whether the running attempt will be undone.
    #[inline]
    pub fn has_failed(&self) -> bool {
        self.state == State::Failed
    }

    /// Whether the request that has just ended was undone. The runtime must ask once after each script and transaction.
    #[inline]
    pub fn take_undone(&mut self) -> bool {
        std::mem::take(&mut self.state) == State::Undone
    }

    /// Makes the running attempt end with an undo.
    pub(in crate::engine) fn fail(&mut self) {
        self.state = State::Failed;
    }

    /// Whether the running attempt has taken too long. It cannot be suspended, and so must start over with all keys.
    pub(in crate::engine) fn is_overdue(&self) -> bool {
        self.is_on() && monotonic_us() >= self.deadline_us
    }

    /// Opens the undo log of the keyspace, with so much room. Returns false if the log cannot cover the keyspace.
    pub(in crate::engine) fn open_log(&mut self, keyspace: &mut Keyspace, room_bytes: usize) -> bool {
        undo::begin(keyspace, self.spare_log.take().unwrap_or_default(), room_bytes)
    }

    /// Begins after `effects_count` effects, and saves the counters and the journal. The attempt may take `duration_us`.
    pub(in crate::engine) fn begin(
        &mut self,
        duration_us: u64,
        effects_count: usize,
        stats: &CoreStats,
        journal: &mut Journal,
    ) {
        assert!(self.state == State::Off, "the last attempt has ended, and its request has left");
        self.state = State::Running;
        self.deadline_us = monotonic_us() + duration_us;
        self.effects_count = effects_count;
        self.stats.begin(stats);
        self.journal.set(journal);
    }

    /// The memory that its writes have added.
    pub(in crate::engine) fn added_bytes(&self) -> i64 {
        self.added_bytes
    }

    /// Measures the memory before a write, if an attempt runs.
    pub(in crate::engine) fn begin_write(&mut self, memory: &CoreMemory, keyspace: &Keyspace) {
        self.bytes_before_write = self.is_on().then(|| used_bytes(memory, keyspace));
    }

    /// Counts the memory of the command that has just run, and fails the attempt if its log had no room.
    #[inline]
    pub(in crate::engine) fn end_command(&mut self, memory: &CoreMemory, keyspace: &Keyspace) {
        if let Some(before_bytes) = self.bytes_before_write.take() {
            self.added_bytes += used_bytes(memory, keyspace) - before_bytes;
        }
        if undo::has_overflowed(keyspace) {
            self.fail();
        }
    }

    /// Saves the counters of a command that is about to be counted, if an attempt runs.
    #[inline]
    pub(in crate::engine) fn note_command(&mut self, stats: &mut CoreStats, command: CommandId) {
        if self.is_on() {
            self.stats.save_command(stats, command);
        }
    }

    /// Saves the counters of errors before one is counted, if an attempt runs.
    pub(in crate::engine) fn note_error(&mut self, stats: &CoreStats) {
        if self.is_on() {
            self.stats.save_errors(stats);
        }
    }

    /// Lets something wait for the commit. It came after `effects_count` effects.
    pub(in crate::engine) fn hold(&mut self, effects_count: usize, held: Held) {
        self.held.push((effects_count, held));
    }

    /// Ends an attempt that has not failed, and returns what has waited for that. [`Attempt::commit`] must follow.
    pub(in crate::engine) fn release(&mut self) -> Vec<(usize, Held)> {
        self.end_as(State::Off);
        std::mem::take(&mut self.held)
    }

    /// Makes the changes of the keys final.
    pub(in crate::engine) fn commit(&mut self, keyspace: &mut Keyspace) {
        self.spare_log = undo::commit(keyspace);
    }

    /// Ends a failed attempt, and restores the keys, the counters and the journal. Returns the number of effects before it.
    #[cold]
    pub(in crate::engine) fn roll_back(
        &mut self,
        keyspace: &mut Keyspace,
        stats: &mut CoreStats,
        journal: &mut Journal,
    ) -> usize {
        self.end_as(State::Undone);
        self.held.clear();
        self.stats.restore(stats);
        stats.script_reruns += 1;
        self.journal.roll_back(journal);
        self.spare_log = undo::roll_back(keyspace);
        self.effects_count
    }

    fn end_as(&mut self, state: State) {
        self.state = state;
        self.added_bytes = 0;
        self.bytes_before_write = None;
    }
}

/// The memory of this core, without the room that strings have taken for later appends.
fn used_bytes(memory: &CoreMemory, keyspace: &Keyspace) -> i64 {
    memory.allocated_bytes() - undo::spare_bytes(keyspace)
}
