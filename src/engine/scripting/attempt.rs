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

use super::run::log;
use crate::base::consumers::Consumer;
use crate::config::Config;
use crate::engine::attention;
use crate::engine::core::{Core, Effect};
use crate::engine::origin::{Check, Origin};
use crate::engine::scripts::Held;
use crate::engine::scripts::reach;
use crate::engine::span;
use crate::engine::spec::footprint::Links;
use crate::engine::spec::{CommandSpec, Flags, Group, RunKind};
use crate::engine::table::CommandId;
use crate::engine::tracking;
use crate::keyspace::{NotesWanted, undo};
use crate::resp::Args;

/// The longest attempt, in microseconds. A fifth of `busy-reply-threshold` is the limit if that is less.
const DURATION_MAX_US: u64 = 1_000_000;

/// What the attempts of all cores may add together, unless their allowance is less.
const NODE_BYTES_MAX: u64 = 8 << 20;

/// Each core may add at least this much, so that ordinary scripts need no loan.
const CORE_BYTES_MIN: u64 = 256 << 10;

/// The longest time that an attempt may take, in microseconds.
pub(super) fn duration_max_us(config: &Config) -> u64 {
    match config.busy_reply_threshold {
        0 => DURATION_MAX_US,
        threshold_ms => threshold_ms.saturating_mul(1000 / 5).min(DURATION_MAX_US),
    }
}

/// The most memory that the writes of an attempt may add.
fn added_bytes_max(core: &Core) -> i64 {
    let node_bytes = core.view.allowances().bytes_of(Consumer::UndoLogs).min(NODE_BYTES_MAX);
    (node_bytes / core.view.owners.cores_count() as u64).max(CORE_BYTES_MIN).cast_signed()
}

/// Whether the running attempt has used most of that memory.
pub(super) fn is_large(core: &Core) -> bool {
    core.scripting.attempt.added_bytes() > added_bytes_max(core) / 2 || undo::has_overflowed(&core.keyspace)
}

/// Whether a script without a proof needs an attempt here, because this core lacks keys.
pub fn lacks_keys(core: &Core, origin: Origin) -> bool {
    core.view.are_slots_spread() && !core.has_all_keys() && origin.applies(Check::ScriptReach)
}

/// Begins an attempt between two units of the journal. `tracks` says that its client caches what it reads.
pub fn begin(core: &mut Core, tracks: bool) {
    let room_bytes = added_bytes_max(core) as usize;
    // The log does not cover borrowed keys.
    let is_hopeless = !core.scripting.attempt.open_log(&mut core.keyspace, room_bytes) || core.key_users.is_borrowing();
    let attempt = &mut core.scripting.attempt;
    attempt.begin(duration_max_us(&core.view.config), core.effects.len(), &core.stats, &mut core.log.journal);
    if is_hopeless {
        attempt.fail();
    }
    if tracks {
        // The keyspace does not know yet which keys the client reads.
        core.keyspace.set_notes(NotesWanted { changed: true, ..core.keyspace.notes_wanted() });
    }
}

/// Whether a command can be part of an attempt, provided that its keys are on this core.
pub(super) fn can_undo(core: &mut Core, spec: &CommandSpec, args: &Args<'_>) -> bool {
    match spec.run {
        _ if span::restores_series(core, spec, args) => false,
        _ if is_data_command(spec) && spec.flags.has(Flags::WRITE) => {
            core.scripting.attempt.begin_write(&core.memory, &core.keyspace);
            core.scripting.attempt.added_bytes() <= added_bytes_max(core)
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

/// Prepares the running attempt for a command of its transaction. Returns false if the attempt has failed.
pub fn allows(core: &mut Core, command: CommandId, args: &Args<'_>) -> bool {
    core.scripting.attempt.note_command(&mut core.stats, command);
    if core.scripting.attempt.has_failed() || !can_undo(core, command.spec(), args) {
        core.scripting.attempt.fail();
    }
    !core.scripting.attempt.has_failed()
}

/// Commits the running attempt and ends its unit of the journal, or undoes it if it has failed.
pub fn end(core: &mut Core) {
    if core.scripting.attempt.has_failed() {
        roll_back(core)
    } else {
        commit(core)
    }
    core.log.journal.end_transaction();
    tracking::prefixes_changed(core);
}

fn commit(core: &mut Core) {
    let held = core.scripting.attempt.release();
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
    core.scripting.attempt.commit(&mut core.keyspace);
}

#[cold]
fn roll_back(core: &mut Core) {
    let effects_count = core.scripting.attempt.roll_back(&mut core.keyspace, &mut core.stats, &mut core.log.journal);
    // The cores keep the code and the habits of scripts. Monitors see the request when it runs again.
    let is_kept = |effect: &Effect| matches!(effect, Effect::ScriptUse(_) | Effect::Script(_));
    core.effects.extract_if(effects_count.., |effect| !is_kept(effect)).for_each(drop);
    core.effects.retain(|effect| !matches!(effect, Effect::MonitorLine { .. }));
}
