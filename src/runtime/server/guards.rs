//! Says which guard a wait counts for (`base::guards`), and writes the guards that have acted to the log.

use super::waits::Until;
use crate::base::guards::{Effect, Guard, Row};
use crate::engine::core::Core;
use crate::engine::holds::{Entry, Kind};
use crate::engine::memory::Purpose;
use crate::runtime::cores::census::Census;

/// The log names each guard at most so often.
const LOG_EVERY_MS: u64 = 600_000;

/// The guard that a wait which begins now counts for. `None` if the wait only keeps requests in order, or if Redis would
/// make the client wait too.
#[inline]
pub fn guard_of(core: &Core, until: Until) -> Option<Guard> {
    match until {
        Until::PauseEnds => Some(core.stalls.pausing_guard(&core.view, &core.time.clock)),
        Until::KeysAreUnlocked => Some(Guard::Migration),
        Until::ValuesAreSaved | Until::SnapshotHasRoom => Some(Guard::Snapshot),
        Until::QueueHasRoom(_) => Some(Guard::CoreQueue),
        Until::MergeHasRoom => Some(Guard::Merge),
        Until::IndexHasRoom(_) => Some(Guard::Search),
        Until::WritesAreAllowed if core.stalls.has(Guard::SyncThrottle) => Some(Guard::SyncThrottle),
        Until::WritesAreAllowed => Some(Guard::Replica),
        Until::WritesHaveRoom => core.stalls.holder(Entry::Client, Kind::NoRoom, core.time.clock.unix()),
        Until::OutputIsRead => Some(Guard::UnreadOutput),
        Until::RoomIsReserved(_) if core.memory.room_bytes() == 0 => Some(Guard::FullContainer),
        Until::RoomIsReserved(Purpose::Reply | Purpose::Job) => Some(Guard::WorkMemory),
        Until::RoomIsReserved(_) => Some(Guard::LargeUpload),
        // `held_output` counts the output that waits for too long.
        Until::OutputIsReleased
        | Until::KeysAreListed
        | Until::RequestsHaveRun
        | Until::RepliesHaveArrived
        | Until::MergeHasCaughtUp
        | Until::LogHasCaughtUp
        | Until::Barrier
        | Until::SlotsHaveMoved
        | Until::ScriptEnds
        | Until::DetourEnds
        | Until::RerunEnds
        | Until::NextTurn
        | Until::NextTick => None,
    }
}

/// Periodic work: logs the guards that have acted on this core.
pub fn log_recent(core: &mut Core, census: &Census) {
    let now_ms = core.time.clock.monotonic_us() / 1000;
    for guard in core.stats.guards.take_recent().iter() {
        // CLIENT PAUSE is no news to the one who has sent it.
        if guard != Guard::ClientPause && census.may_log_guard(guard, now_ms, now_ms + LOG_EVERY_MS) {
            let row = guard.row();
            let line = format!("The guard {} has acted. {} {}", row.name, row.cause, advice(row)).replace('`', "'");
            if row.effect == Effect::Delays { tracing::info!("{line}") } else { tracing::warn!("{line}") }
        }
    }
}

fn advice(row: &Row) -> String {
    match row.expected {
        [] => row.remedy.to_owned(),
        _ => format!("That is normal under these loads: {}. Otherwise: {}", row.expected_names(", "), row.remedy),
    }
}
