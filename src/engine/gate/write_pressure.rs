//! Makes writes wait before they run, while the disk or compression is behind. That bounds the memory of their records and of
//! their plain values, however many clients write. `memory_limit::packing` decides for compression.
//!
//! | The disk | Writes | Decided by |
//! |---|---|---|
//! | Keeps up | Run | |
//! | Is behind, by bytes or by time | Wait at the gate | The writer of any core's file, on the board (`stamps`) |
//! | Fails or is hung | Are refused (`rules`) | Core 0, in the `DiskView` |

use super::rules::{self, Asked};
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::spec::{CommandSpec, Flags};

/// One core's state.
#[derive(Default)]
pub struct WritePressure {
    /// The budget of this core's file is used up when `Journal::recorded_bytes` reaches this. A core that relays its records
    /// has a budget for each turn. `None` without a file.
    pub recorded_bytes_max: Option<u64>,
    /// Since when the board shows a file that is behind, in monotonic microseconds.
    behind_since_us: Option<u64>,
    /// The node is above `maxmemory`, and writes have got ahead of the compression that makes room for them.
    pub awaits_packing: bool,
    /// It changes only between requests of the slow path, so that the fast path and the gate agree.
    holds_writes: bool,
}

/// Whether writes must wait now.
#[inline]
pub fn holds_writes(core: &Core) -> bool {
    core.stamps.files.pressure.holds_writes
}

/// For how long the disk has been behind without a break, in microseconds.
pub fn behind_us(core: &Core) -> u64 {
    core.stamps.files.pressure.behind_since_us.map_or(0, |since_us| core.clock.monotonic_us().saturating_sub(since_us))
}

/// Reads from the board whether the disk is behind.
#[inline]
pub fn follow_board(core: &mut Core) {
    let is_behind = core.journal.has_file() && core.stamps.board.is_any_behind();
    let since_us = &mut core.stamps.files.pressure.behind_since_us;
    *since_us = is_behind.then(|| since_us.unwrap_or(core.clock.monotonic_us()));
    update(core);
}

/// Decides whether the writes that come next must wait.
#[inline]
pub fn update(core: &mut Core) {
    let pressure = &mut core.stamps.files.pressure;
    let is_spent = pressure.recorded_bytes_max.is_some_and(|max_bytes| core.journal.recorded_bytes() >= max_bytes);
    let awaits_disk = (is_spent || pressure.behind_since_us.is_some()) && core.disk.refusal.is_none();
    pressure.holds_writes = awaits_disk | pressure.awaits_packing;
}

/// Whether this request is one of those that wait. Other nodes have their own limits.
#[cold]
pub(super) fn concerns(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    let writes = |spec: &CommandSpec, flags: Flags| {
        flags.has(Flags::WRITE) || spec.runs_script() && flags.has(Flags::MAY_REPLICATE)
    };
    let may_write = match client.transaction {
        Some(_) => asked.queue.iter().any(|queued| writes(queued.command.spec(), queued.flags)),
        None => writes(asked.spec, core.scripting.flags_of(asked.spec, asked.args)),
    };
    may_write && !(client.is_node() || core.pause.is_at_barrier || rules::is_read_only(core))
}
