//! `maxmemory-work`: the node's budget for all memory that is not data.
//!
//! The work is measured: all allocated bytes, less those that count against `maxmemory`. It may take the budget, and the
//! part of `maxmemory` that data leave free. Small work always runs. Large work depends on the [`Level`]:
//!
//! | Level | A request with a large reply or argument | A query or a long read |
//! |---|---|---|
//! | Roomy | Runs | Runs beside the others |
//! | Short | Runs | Only the oldest one of the node goes on (`jobs`) |
//! | Congested | Waits (`admission`) | That one ends, and the next one waits |
//!
//! Requests that have waited would take all memory as soon as it is free. So while *jobs*, which are queries and long reads,
//! wait too, the two kinds have the memory in turn.
//!
//! A container must hold the waste too, so the levels are for a lower limit if the resident size leaves less. If it has no
//! room for one large request on each core, memory is *scarce*: the level is at least Short, and large requests begin one by one.
//!
//! Work that stays, such as subscriptions or the replication backlog, can make memory short for ever. Congestion always
//! ends: it takes requests and replies *in transit*, and the runtime closes a client that keeps others waiting.

use std::cell::Cell;

use super::account::counted_bytes;
use super::jobs;
use crate::config::{BytesOrPercent, Config};
use crate::engine::client::Caller;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::stalls::Stall;

/// Work from this size on may have to wait.
pub const LARGE_WORK_BYTES: usize = 64 << 10;
/// The same for one request, or for the replies to consecutive requests of one client.
pub const LARGE_REQUEST_BYTES: usize = 256 << 10;
/// Replies from this size on count as they are made, and the others at the end of the turn.
pub const NOTED_REPLY_BYTES_MIN: usize = 4 << 10;
/// About how much freed memory a core with large work keeps for a moment.
const KEPT_BYTES_PER_CORE: usize = 8 << 20;
/// What a container needs beside the node's own pages: sockets, page tables, the program, and files on their way to the disk.
const KERNEL_BYTES: usize = 16 << 20;
/// About what a large request takes before the other cores know of it.
const UNSEEN_BYTES_PER_CORE: usize = 4 << 20;
/// The levels are never for less, or one slow reader would stop all large work.
const PACED_BYTES_MIN: usize = 8 << 20;
/// Requests and jobs have the memory for so long in turn.
const TURN_MS: u64 = 50;
/// Stands for several clients, or for a query. No client has this id.
const ANY_CLIENT: u64 = 0;
/// The smallest budget that a percentage gives, and that a number of bytes does.
const SHARE_BYTES_MIN: u64 = 16 << 20;
const BYTES_MIN: u64 = 1 << 20;

/// How the work stands to its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Level {
    /// It takes at most half. The other half is for the work that begins now, whose size is not known yet.
    #[default]
    Roomy,
    Short,
    /// Memory is short, and more than a quarter of the limit is in transit. An eighth will do if little is free.
    Congested,
}

/// How far large work is held back. The default holds nothing.
#[derive(Default)]
struct Pressure {
    /// The limit that the level is for.
    paced_bytes: usize,
    level: Level,
    is_scarce: bool,
    /// The node is congested, or memory is scarce.
    screens_requests: bool,
}

impl Pressure {
    /// `room_bytes` is what the machine or container has for all work.
    fn of(work: &WorkBudget, transit_bytes: usize, room_bytes: usize, cores_count: usize) -> Self {
        let paced_bytes = work.limit_bytes().min(room_bytes.max(PACED_BYTES_MIN));
        let is_scarce = work.is_on() && work.used_bytes + cores_count * UNSEEN_BYTES_PER_CORE > room_bytes;
        let is_nearly_full = is_scarce || work.used_bytes > paced_bytes - paced_bytes / 4;
        let level = match paced_bytes {
            bytes if !work.is_on() || work.used_bytes <= bytes / 2 && !is_scarce => Level::Roomy,
            bytes if transit_bytes > bytes / if is_nearly_full { 8 } else { 4 } => Level::Congested,
            _ => Level::Short,
        };
        Self { paced_bytes, level, is_scarce, screens_requests: is_scarce || level == Level::Congested }
    }
}

/// One core's view of the budget.
#[derive(Default)]
pub struct WorkBudget {
    /// 0 without a budget.
    budget_bytes: usize,
    /// The node's figures at the last [`update_budget`].
    limit_bytes: usize,
    used_bytes: usize,
    pressure: Pressure,
    /// Work takes more than half of what data leave of the machine or container. The other half is for waste, and for the
    /// copy of a buffer that grows.
    is_system_short: bool,
    /// This core's part of the bytes in transit, and its replies since the last update. The former may be negative.
    own_transit_bytes: i64,
    new_reply_bytes: usize,
    /// The client of the last reply that was noted, and the sum of its consecutive replies in this turn.
    client_id: u64,
    client_bytes: usize,
    /// Whose work has had to wait on this core in this congestion, and since when, in monotonic milliseconds.
    waiter_id: Cell<Option<u64>>,
    wait_since_ms: u64,
    /// A job has had to wait since the last update.
    has_job_waited: Cell<bool>,
    /// The running command of a transaction or a script may fail for lack of memory, because no write depends on it.
    may_refuse_part: bool,
    has_refused_part: Cell<bool>,
}

/// The bytes that `maxmemory-work` stands for. `None` if that or `maxmemory` is 0.
pub fn budget_bytes(config: &Config) -> Option<u64> {
    match (config.maxmemory.bytes, config.maxmemory_work) {
        (0, _) | (_, BytesOrPercent::Bytes(0) | BytesOrPercent::Percent(0)) => None,
        (_, BytesOrPercent::Bytes(bytes)) => Some(bytes.max(BYTES_MIN)),
        (bytes, BytesOrPercent::Percent(percent)) => Some((bytes / 100 * u64::from(percent)).max(SHARE_BYTES_MIN)),
    }
}

impl WorkBudget {
    /// Takes the budget from new settings. [`update_budget`] must follow.
    pub(super) fn configure(&mut self, config: &Config) {
        self.budget_bytes = budget_bytes(config).map_or(0, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    }

    /// Whether the node has a budget.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.budget_bytes != 0
    }

    /// The most bytes that all work may take now. A single request that needs more is refused.
    #[inline]
    pub fn limit_bytes(&self) -> usize {
        if self.is_on() { self.limit_bytes } else { usize::MAX }
    }

    /// The part of the limit that is free.
    pub fn free_bytes(&self) -> usize {
        self.limit_bytes().saturating_sub(self.used_bytes)
    }

    /// Whether the work takes more than half of its limit.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.pressure.level != Level::Roomy
    }

    /// Whether all large work must wait.
    #[inline]
    pub fn is_congested(&self) -> bool {
        self.pressure.level == Level::Congested
    }

    /// Whether a request must be checked for its size before it runs, because a large one may have to wait.
    #[inline]
    pub fn screens_requests(&self) -> bool {
        self.pressure.screens_requests
    }

    /// Whether the limit has no room for the empty pages that so many cores would keep after large work.
    #[inline]
    pub fn is_tight(&self, cores_count: usize) -> bool {
        self.pressure.screens_requests || self.limit_bytes() < cores_count * KEPT_BYTES_PER_CORE
    }

    /// Notes that a job waits for its turn, or for the end of the congestion.
    pub fn note_job_wait(&self) {
        self.has_job_waited.set(true);
        if self.is_congested() {
            self.note_waiter(ANY_CLIENT);
        }
    }

    /// How much a query or a long read that has `own_bytes` may allocate before it asks again.
    #[inline]
    pub fn step_bytes(&self, own_bytes: usize) -> usize {
        if self.is_short() && own_bytes < LARGE_WORK_BYTES { LARGE_WORK_BYTES } else { self.limit_bytes() / 32 }
    }

    /// Notes that work of a client waits for the end of the congestion.
    pub fn note_waiter(&self, client_id: u64) {
        let is_alone = self.waiter_id.get().is_none_or(|id| id == client_id);
        self.waiter_id.set(Some(if is_alone { client_id } else { ANY_CLIENT }));
    }

    /// Whether work of this core has had to wait in this congestion. No other core tells this one when that ends.
    #[inline]
    pub fn has_waiters(&self) -> bool {
        self.waiter_id.get().is_some()
    }

    /// Takes the runtime's count of this core's bytes in transit, which includes all replies so far.
    #[inline]
    pub fn set_transit(&mut self, own_bytes: i64) {
        self.own_transit_bytes = own_bytes;
        self.new_reply_bytes = 0;
        self.client_bytes = 0;
    }

    /// Notes the memory of a reply that this core has made. Returns true if [`update_budget`] is due.
    #[inline]
    pub(super) fn note_reply(&mut self, client_id: u64, bytes: usize) -> bool {
        self.client_bytes = self.recent_bytes_of(client_id) + bytes;
        self.client_id = client_id;
        self.new_reply_bytes += bytes;
        self.new_reply_bytes >= LARGE_WORK_BYTES
    }

    /// The memory of the last consecutive replies of this turn, if they were for this client.
    #[inline]
    pub fn recent_bytes_of(&self, client_id: u64) -> usize {
        if self.client_id == client_id { self.client_bytes } else { 0 }
    }

    /// Comes before each command of a transaction or a script.
    #[inline]
    pub fn begin_part(&mut self, may_refuse: bool) {
        self.may_refuse_part = may_refuse;
    }

    /// Comes after that command. Returns true if it has got the [`WorkBudget::refusal`].
    #[inline]
    pub fn end_part(&mut self) -> bool {
        self.may_refuse_part = false;
        self.has_refused_part.take()
    }

    /// Whether a command of this caller that has changed nothing may fail for lack of memory.
    #[inline]
    pub fn may_refuse(&self, caller: &Caller) -> bool {
        self.is_on() && (!caller.must_not_wait || self.may_refuse_part)
    }

    /// # Errors
    /// Work of this size does not fit even if it runs alone.
    #[inline]
    pub fn check(&self, bytes: usize) -> Result<(), CommandError> {
        if bytes > self.limit_bytes() { Err(self.refusal()) } else { Ok(()) }
    }

    /// The error for work that does not fit.
    #[cold]
    pub fn refusal(&self) -> CommandError {
        self.has_refused_part.set(self.may_refuse_part);
        let bytes = self.budget_bytes;
        CommandError::formatted(format!("OOM command needs more memory than 'maxmemory-work' allows ({bytes} bytes)"))
    }
}

/// The limit for work that cannot fail cleanly, because some of its writes have run. It is higher, by up to `maxmemory`, if
/// the machine or the container has ample room.
pub fn hard_limit_bytes(core: &Core) -> usize {
    let maxmemory_bytes = core.config.maxmemory.bytes;
    let spare_bytes = core.memory.system_bytes.saturating_sub(maxmemory_bytes.saturating_mul(2)) / 4;
    core.memory.work.limit_bytes().saturating_add(spare_bytes.min(maxmemory_bytes) as usize)
}

/// The limit for a pipeline that cannot wait: its client does not read yet, or it has its place in the order of several
/// cores. Redis serves both, so they fail only for a budget in bytes, or to save the process.
pub fn pipeline_limit_bytes(core: &Core) -> usize {
    match core.config.maxmemory_work {
        _ if core.memory.work.is_system_short => core.memory.work.limit_bytes(),
        BytesOrPercent::Bytes(_) => hard_limit_bytes(core),
        BytesOrPercent::Percent(_) => usize::MAX,
    }
}

/// The most that a script may allocate in Lua before its first write. Redis has no such limit, so a script fails only for a
/// budget in bytes, or to save the process.
pub fn lua_limit_bytes(core: &Core) -> usize {
    let spare_bytes = core.memory.system_bytes.saturating_sub(core.config.maxmemory.bytes) / 2;
    match core.config.maxmemory_work {
        _ if core.obeys() => usize::MAX,
        BytesOrPercent::Bytes(_) => hard_limit_bytes(core),
        BytesOrPercent::Percent(_) => hard_limit_bytes(core).max(spare_bytes as usize),
    }
}

/// Whether a request that has waited for memory may run now.
pub fn admit_waiting_request(core: &Core) -> bool {
    let now_ms = core.clock.monotonic_us() / 1000;
    let is_turn_of_jobs = (now_ms / TURN_MS).is_multiple_of(2) && now_ms < core.ledger.last_job_wait_ms() + 2 * TURN_MS;
    !is_turn_of_jobs && admit_large_request(core)
}

/// Whether a large request may run now. If memory is tight, the other cores must then assume a large reply until this core's
/// next update, or each would begin one.
pub fn admit_large_request(core: &Core) -> bool {
    let work = &core.memory.work;
    if work.is_congested() || !work.is_tight(core.active_cores) {
        return !work.is_congested();
    }
    let claimed_bytes = work.pressure.paced_bytes as i64 / 8 + 1;
    let earlier_bytes = core.ledger.settle_transit(work.own_transit_bytes + claimed_bytes) - claimed_bytes;
    let is_too_late = work.pressure.is_scarce && earlier_bytes >= claimed_bytes;
    if is_too_late {
        core.ledger.settle_transit(work.own_transit_bytes);
    }
    !is_too_late
}

/// Periodic work of core 0: measures the resident memory that is not allocated, unless the machine or container has ample room.
pub fn measure_waste(core: &Core, anonymous_bytes: impl FnOnce() -> Option<u64>) {
    let matters = core.memory.work.is_on() && core.config.maxmemory.bytes > core.memory.system_bytes / 4;
    let allocated_bytes = core.ledger.settle(core.allocated_bytes());
    let resident_bytes = matters.then(anonymous_bytes).flatten().unwrap_or(0);
    core.ledger.enter_resident_waste(resident_bytes.saturating_sub(allocated_bytes.max(0).unsigned_abs()) as usize);
}

/// Takes note of a step of a query, which has allocated so many bytes.
pub fn note_growth(core: &mut Core, bytes: isize) {
    if core.memory.work.is_on() && bytes >= LARGE_WORK_BYTES as isize / 4 {
        update_budget(core);
    }
}

/// Measures the node's work, and sets this core's level.
pub fn update_budget(core: &mut Core) {
    let counted_bytes = counted_bytes(core);
    let used_bytes = core.ledger.settle(core.allocated_bytes()) - counted_bytes;
    let size = |bytes: i64| usize::try_from(bytes).unwrap_or(0);
    let work = &mut core.memory.work;
    work.own_transit_bytes += std::mem::take(&mut work.new_reply_bytes) as i64;
    let transit_bytes = size(core.ledger.settle_transit(work.own_transit_bytes));
    // An argument that has been announced is in transit before it is allocated.
    work.used_bytes = size(used_bytes).max(transit_bytes);
    work.is_system_short =
        work.used_bytes > (core.memory.system_bytes as usize).saturating_sub(size(counted_bytes)) / 2;
    let unused_bytes = (core.config.maxmemory.bytes as usize).saturating_sub(size(counted_bytes));
    work.limit_bytes = work.budget_bytes.saturating_add(unused_bytes);
    let taken_bytes = KERNEL_BYTES + size(counted_bytes) + core.ledger.resident_waste_bytes();
    let room_bytes = (core.memory.system_bytes as usize).saturating_sub(taken_bytes);
    work.pressure = Pressure::of(work, transit_bytes, room_bytes, core.active_cores);
    core.ledger.set_oldest_read(core.long_reads.oldest_large_number());
    if work.has_job_waited.take() {
        jobs::handle_wait(work, &*core.ledger, core.clock.monotonic_us() / 1000);
    }
    let waiter_id = work.waiter_id.get().filter(|_| work.is_congested());
    work.waiter_id.set(waiter_id);
    let has_changed = core.stalls.set(Stall::WorkMemory, waiter_id.is_some());
    if has_changed {
        work.wait_since_ms = core.clock.monotonic_us() / 1000;
    }
    if has_changed || waiter_id.is_some() {
        core.ledger.enter_work_wait(waiter_id.map(|id| (work.wait_since_ms, id)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_is_bytes_or_a_share_of_maxmemory() {
        use BytesOrPercent::{Bytes, Percent};
        for (maxmemory_bytes, maxmemory_work, expected) in [
            (0, Bytes(1 << 30), None),
            (1 << 30, Bytes(0), None),
            (1 << 30, Bytes(5), Some(1 << 20)),
            (1 << 20, Percent(25), Some(16 << 20)),
            (400 << 20, Percent(25), Some(100 << 20)),
        ] {
            let mut config = Config { maxmemory_work, ..Config::default() };
            config.maxmemory.bytes = maxmemory_bytes;
            assert_eq!(budget_bytes(&config), expected);
        }
    }

    #[test]
    fn the_level_follows_the_limit_and_what_the_container_has_left() {
        // MiB of work, of which in transit, and of room. The limit is 400, on four cores.
        for (used, transit, room, level, is_screened) in [
            (200, 200, 1000, Level::Roomy, false),
            (201, 100, 1000, Level::Short, false),
            (201, 101, 1000, Level::Congested, true),
            (301, 51, 1000, Level::Congested, true),
            (101, 50, 200, Level::Short, false),
            (101, 51, 200, Level::Congested, true),
            (5, 0, 20, Level::Short, true),
            (5, 3, 20, Level::Congested, true),
            (5, 1, 0, Level::Short, true),
        ] {
            let limit_bytes = 400 << 20;
            let mut work = WorkBudget { budget_bytes: 1, limit_bytes, used_bytes: used << 20, ..WorkBudget::default() };
            work.pressure = Pressure::of(&work, transit << 20, room << 20, 4);
            assert_eq!(
                (work.pressure.level, work.screens_requests()),
                (level, is_screened),
                "{used}, {transit}, {room}"
            );
        }
    }

    #[test]
    fn the_oldest_job_keeps_its_turn_in_a_congestion_and_the_next_one_waits() {
        use crate::base::core_id::CoreId;
        use crate::engine::memory_limit::{Ledger, may_job_grow};
        use crate::runtime::{CoreLedger, NodeLedger};
        let ledger = CoreLedger::new(NodeLedger::new(1).into(), CoreId::FIRST);
        let [read, query] = [(); 2].map(|()| ledger.next_job_number());
        ledger.set_oldest_read(read);
        ledger.set_oldest_query(query);
        let may_grow = |level, job| {
            let work = WorkBudget { pressure: Pressure { level, ..Pressure::default() }, ..WorkBudget::default() };
            may_job_grow(&work, &ledger, job, 1 << 20);
            if work.has_job_waited.get() {
                jobs::handle_wait(&work, &ledger, 1);
            }
            may_job_grow(&work, &ledger, job, 1 << 20)
        };
        let levels = [Level::Roomy, Level::Congested, Level::Short, Level::Congested];
        assert_eq!(levels.map(|level| may_grow(level, read)), [true, false, true, true]);
        assert_eq!(levels.map(|level| may_grow(level, query)), [true, false, false, false]);
        ledger.set_oldest_read(0);
        assert_eq!(levels.map(|level| may_grow(level, query)), [true, false, true, true]);
    }
}
