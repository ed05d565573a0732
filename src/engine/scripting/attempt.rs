//! An *attempt*: a script that is not proven to keep to its slot runs on that slot's core, and can be undone.
//!
//! ```text
//! begin      opens the keyspace's undo log, and holds the journal's unit open
//! allows     checks each command. One that needs more than the slot fails the attempt
//! end        commits, or restores everything. The request then runs again on core 0, with all keys
//! ```
//!
//! An attempt runs without a pause, so no other request sees its changes. Watches, blocked clients, client-side caches and
//! the log learn of them at the commit. A transaction with such a script is one attempt as a whole.
//!
//! The writes of an attempt may add only so much memory. That is measured, because old states also take memory where no record
//! shows it: in removed values, and in shared parts that a write copies. A run with all keys keeps no old states.

use super::reach;
use super::run::{log, now_us};
use crate::base::client_ref::ClientRef;
use crate::config::Config;
use crate::engine::attention;
use crate::engine::core::{Core, Effect};
use crate::engine::loans;
use crate::engine::origin::{Check, Origin};
use crate::engine::spec::footprint::Links;
use crate::engine::spec::{CommandSpec, Flags, Group, RunKind};
use crate::engine::stats::StatsBackup;
use crate::engine::table::CommandId;
use crate::engine::tracking;
use crate::engine::write_log::journal::Savepoint;
use crate::keyspace::undo::{self, UndoLog};
use crate::keyspace::{Note, NotesWanted};
use crate::resp::Args;

/// The longest attempt, in microseconds. A fifth of `busy-reply-threshold` is the limit if that is less.
const DURATION_MAX_US: u64 = 1_000_000;
/// What the attempts of all cores may add together, unless `maxmemory` divided by the next constant is less.
const NODE_BYTES_MAX: u64 = 8 << 20;
const MAXMEMORY_DIVISOR: u64 = 16;
/// Each core may add at least this much, so that ordinary scripts need no loan.
const CORE_BYTES_MIN: u64 = 256 << 10;

/// A core's attempt. Between two attempts it keeps only memory.
#[derive(Default)]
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
    pub(super) fn fail(&mut self) {
        self.state = State::Failed;
    }

    /// Whether the running attempt has taken too long. It cannot be suspended, and so must start over with all keys.
    pub(super) fn is_overdue(&self) -> bool {
        self.is_on() && now_us() >= self.deadline_us
    }
}

/// The longest time that an attempt may take, in microseconds.
pub(super) fn duration_max_us(config: &Config) -> u64 {
    match config.busy_reply_threshold {
        0 => DURATION_MAX_US,
        threshold_ms => threshold_ms.saturating_mul(1000 / 5).min(DURATION_MAX_US),
    }
}

/// The most memory that the writes of an attempt may add.
fn added_bytes_max(core: &Core) -> i64 {
    let node_bytes = match core.view.config.maxmemory.bytes {
        0 => NODE_BYTES_MAX,
        limit_bytes => NODE_BYTES_MAX.min(limit_bytes / MAXMEMORY_DIVISOR),
    };
    (node_bytes / core.view.owners.cores_count() as u64).max(CORE_BYTES_MIN).cast_signed()
}

/// Whether the running attempt has used most of that memory.
pub(super) fn is_large(core: &Core) -> bool {
    core.scripting.attempt.added_bytes > added_bytes_max(core) / 2 || undo::has_overflowed(&core.keyspace)
}

/// Whether a script without a proof needs an attempt here, because this core lacks keys.
pub fn lacks_keys(core: &Core, origin: Origin) -> bool {
    core.view.are_slots_spread() && !core.has_all_keys() && origin.applies(Check::ScriptReach)
}

/// Begins an attempt between two units of the journal. `tracks` says that its client caches what it reads.
pub fn begin(core: &mut Core, tracks: bool) {
    let room_bytes = added_bytes_max(core) as usize;
    let log = core.scripting.attempt.spare_log.take().unwrap_or_default();
    // The log does not cover borrowed keys.
    let is_hopeless = !undo::begin(&mut core.keyspace, log, room_bytes) || core.is_borrowing();
    let attempt = &mut core.scripting.attempt;
    assert!(attempt.state == State::Off, "the last attempt has ended, and its request has left");
    attempt.state = if is_hopeless { State::Failed } else { State::Running };
    attempt.deadline_us = now_us() + duration_max_us(&core.view.config);
    attempt.effects_count = core.effects.len();
    attempt.stats.begin(&core.stats);
    attempt.journal.set(&mut core.log.journal);
    if tracks {
        // The keyspace does not know yet which keys the client reads.
        core.keyspace.set_notes(NotesWanted { changed: true, ..core.keyspace.notes_wanted() });
    }
}

/// Whether a command can be part of an attempt, provided that its keys are on this core.
pub(super) fn can_undo(core: &mut Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    match spec.run {
        _ if loans::restores_series(core, spec, args) => false,
        _ if is_data_command(spec) && spec.flags.has(Flags::WRITE) => {
            let before_bytes = core.scripting.attempt.is_on().then(|| used_bytes(core));
            core.scripting.attempt.bytes_before_write = before_bytes;
            core.scripting.attempt.added_bytes <= added_bytes_max(core)
        }
        RunKind::OnKeys => true,
        // These change only their client, or leave effects.
        RunKind::Anywhere | RunKind::OnConnection | RunKind::ContainerOr => true,
        RunKind::OnOwner => spec.runs_script() && !reach::is_function(spec) || spec.group == Group::PubSub,
        _ => false,
    }
}

/// Whether a command uses nothing but keys when a script calls it.
pub(super) fn is_data_command(spec: &CommandSpec) -> bool {
    matches!(spec.run, RunKind::OnKeys) || spec.footprint().links == Links::Restored
}

/// The memory of this core, without the room that strings have taken for later appends.
fn used_bytes(core: &Core) -> i64 {
    core.memory.allocated_bytes() - undo::spare_bytes(&core.keyspace)
}

/// Counts the memory of the command that has just run, and fails the attempt if its log had no room.
#[inline]
pub fn end_command(core: &mut Core) {
    if let Some(before_bytes) = core.scripting.attempt.bytes_before_write.take() {
        core.scripting.attempt.added_bytes += used_bytes(core) - before_bytes;
    }
    if undo::has_overflowed(&core.keyspace) {
        core.scripting.attempt.fail();
    }
}

/// Prepares the running attempt for a command of its transaction. Returns false if the attempt has failed.
pub fn allows(core: &mut Core, command: CommandId, args: &Args<'_>) -> bool {
    note_command(core, command);
    if core.scripting.attempt.has_failed() || !can_undo(core, command.spec(), args) {
        core.scripting.attempt.fail();
    }
    !core.scripting.attempt.has_failed()
}

/// Saves the counters of a command that is about to be counted, if an attempt runs.
#[inline]
pub(super) fn note_command(core: &mut Core, command: CommandId) {
    if core.scripting.attempt.is_on() {
        core.scripting.attempt.stats.save_command(&mut core.stats, command);
    }
}

/// Saves the counters of errors before one is counted, if an attempt runs.
pub fn note_error(core: &mut Core) {
    if core.scripting.attempt.is_on() {
        core.scripting.attempt.stats.save_errors(&core.stats);
    }
}

/// Lets something wait for the commit of the running attempt.
pub fn hold(core: &mut Core, held: Held) {
    core.scripting.attempt.held.push((core.effects.len(), held));
}

/// Commits the running attempt and ends its unit of the journal, or undoes it if it has failed.
pub fn end(core: &mut Core) {
    let has_failed = core.scripting.attempt.has_failed();
    core.scripting.attempt.state = if has_failed { State::Undone } else { State::Off };
    let log = if has_failed { roll_back(core) } else { commit(core) };
    core.scripting.attempt.spare_log = log;
    core.scripting.attempt.added_bytes = 0;
    core.scripting.attempt.bytes_before_write = None;
    core.log.journal.end_transaction();
    tracking::prefixes_changed(core);
}

fn commit(core: &mut Core) -> Option<Box<UndoLog>> {
    let held = std::mem::take(&mut core.scripting.attempt.held);
    if let Some(mut passed_count) = held.first().map(|(effects_count, _)| *effects_count) {
        // Invalidations keep their places among the messages that the script has published.
        let mut later = core.effects.split_off(passed_count).into_iter();
        for (effects_count, one) in held {
            core.effects.extend(later.by_ref().take(effects_count - passed_count));
            passed_count = effects_count;
            match one {
                Held::Change(note) => attention::report_change(core, &note),
                Held::Read { db, key, client } => tracking::add_reader(core, db, &key, client),
                Held::Log { level, line } => log(level, &line),
            }
        }
        core.effects.extend(later);
    }
    undo::commit(&mut core.keyspace)
}

#[cold]
fn roll_back(core: &mut Core) -> Option<Box<UndoLog>> {
    let attempt = &mut core.scripting.attempt;
    attempt.held.clear();
    attempt.stats.restore(&mut core.stats);
    core.stats.script_reruns += 1;
    attempt.journal.roll_back(&mut core.log.journal);
    // The cores keep the code and the habits of scripts. Monitors see the request when it runs again.
    let is_kept = |effect: &Effect| matches!(effect, Effect::ScriptUse(_) | Effect::Script(_));
    core.effects.extract_if(attempt.effects_count.., |effect| !is_kept(effect)).for_each(drop);
    core.effects.retain(|effect| !matches!(effect, Effect::MonitorLine { .. }));
    undo::roll_back(&mut core.keyspace)
}
