//! `maxmemory-work`: the node's budget for all memory that is not data.
//!
//! The work is measured: all allocated bytes, less those that count against `maxmemory`. It may take the budget, and the
//! part of `maxmemory` that data leave free. With `auto` it may also take half of the room that the container or machine
//! has (`available`). Without `maxmemory`, the advised one stands in for it. Small work always runs. Large work depends on the
//! `pressure`.
//!
//! Requests that have waited would take all memory as soon as it is free. So while *jobs*, which are queries and long reads,
//! wait too, the two kinds have the memory in turn.

use std::cell::Cell;

use super::available::size;
use super::forecast::Forecast;
use super::jobs;
use super::ledger::Ledger;
use super::pressure::{Figures, Level, Pressure, Transit};
use super::state::CoreMemory;
use super::uploads::Uploads;
use crate::base::allowances::data_limit_bytes;
use crate::base::clock::Clock;
use crate::base::guards::{Guard, GuardCounts};
use crate::config::{BytesOrPercent, Config};
use crate::engine::call::Caller;
use crate::engine::error::CommandError;
use crate::engine::stalls::Stalls;
use crate::engine::view::NodeView;

/// Work from this size on may have to wait.
pub const LARGE_WORK_BYTES: usize = 64 << 10;
/// The same for one request, or for the replies to consecutive requests of one client.
pub const LARGE_REQUEST_BYTES: usize = 256 << 10;
/// Replies from this size on count as they are made, and the others at the end of the turn.
pub const NOTED_REPLY_BYTES_MIN: usize = 4 << 10;
/// About how much freed memory a core with large work keeps for a moment.
const KEPT_BYTES_PER_CORE: usize = 8 << 20;
/// Requests and jobs have the memory for so long in turn.
const TURN_MS: u64 = 50;
/// Stands for several clients, or for a query. No client has this id.
const ANY_CLIENT: u64 = 0;
/// The smallest budget that a percentage gives, and that a number of bytes does.
const SHARE_BYTES_MIN: u64 = 16 << 20;
const BYTES_MIN: u64 = 1 << 20;
/// The budget that `auto` gives even without room.
const AUTO_BUDGET: BytesOrPercent = BytesOrPercent::Percent(15);
/// Jobs that find no memory twice within so long have waited in between.
const JOB_POLL_US_MAX: u64 = 20_000;
/// Less in transit is never a reason to return freed buffers at once.
const LARGE_TRANSIT_BYTES_MIN: usize = 2 << 20;
/// While nothing is held back, the work is measured again when the node's memory has changed by so much, and at each tick.
const CALM_BYTES: u64 = 64 << 10;

/// One core's view of the budget.
#[derive(Default)]
pub struct WorkBudget {
    /// 0 without a budget.
    budget_bytes: usize,
    /// `maxmemory`, or the advised one.
    data_limit_bytes: usize,
    /// What the node had allocated at the last [`CoreMemory::update_budget`], if nothing was held back then.
    calm_at_bytes: Option<i64>,
    /// The node's figures at the last [`CoreMemory::update_budget`].
    figures: Figures,
    share_bytes: usize,
    pressure: Pressure,
    pub(super) forecast: Forecast,
    /// This core's part of the bytes in transit.
    own_transit: Transit,
    replies: NewReplies,
    /// Whose work has had to wait on this core in this congestion, and since when, in monotonic milliseconds.
    waiter_id: Cell<Option<u64>>,
    wait_since_ms: u64,
    has_waiting_uploads: bool,
    /// A job has had to wait since the last update.
    has_job_waited: Cell<bool>,
    /// The running command of a transaction or a script may fail for lack of memory, because no write depends on it.
    may_refuse_part: bool,
    has_refused_part: Cell<bool>,
}

/// The replies that one core has made in this turn.
#[derive(Default)]
struct NewReplies {
    /// Their memory since the last update.
    bytes: usize,
    /// The client of the last one, and the sum of its consecutive replies.
    client_id: u64,
    client_bytes: usize,
}

/// Whether these settings limit the work.
pub fn has_budget(config: &Config) -> bool {
    !matches!(config.maxmemory_work, Some(BytesOrPercent::Bytes(0) | BytesOrPercent::Percent(0)))
}

/// The bytes that `maxmemory-work` stands for, and with `auto` the least. 0 without a budget.
fn budget_bytes(config: &Config, data_limit_bytes: u64) -> u64 {
    match config.maxmemory_work.unwrap_or(AUTO_BUDGET) {
        _ if !has_budget(config) => 0,
        BytesOrPercent::Bytes(bytes) => bytes.max(BYTES_MIN),
        BytesOrPercent::Percent(percent) => (data_limit_bytes / 100 * u64::from(percent)).max(SHARE_BYTES_MIN),
    }
}

impl WorkBudget {
    /// Takes the budget from the settings and the size of the container. [`CoreMemory::update_budget`] must follow.
    pub(in crate::engine) fn configure(&mut self, config: &Config, system_bytes: u64) {
        let limit_bytes = data_limit_bytes(config.maxmemory.bytes, system_bytes);
        self.data_limit_bytes = limit_bytes as usize;
        self.budget_bytes = budget_bytes(config, limit_bytes) as usize;
    }

    /// Whether the node has a budget.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.budget_bytes != 0
    }

    /// The most bytes that all work may take now.
    #[inline]
    pub fn limit_bytes(&self) -> usize {
        if self.is_on() { self.figures.limit_bytes() } else { usize::MAX }
    }

    /// The budget as users see it: the setting in bytes, or with `auto` what the room allows now. 0 without a budget.
    pub fn shown_bytes(&self) -> usize {
        if self.is_on() { self.budget_bytes.max(self.figures.auto_room_bytes / 2) } else { 0 }
    }

    /// The limit for a node that is full of data, and has no room.
    pub(super) fn least_limit_bytes(&self) -> usize {
        self.budget_bytes
    }

    /// The part of the limit that is free.
    pub fn free_bytes(&self) -> usize {
        self.limit_bytes().saturating_sub(self.figures.used_bytes)
    }

    /// What any request may take, however little is free.
    #[inline]
    pub fn base_bytes(&self) -> usize {
        if self.is_on() { self.figures.base_bytes } else { usize::MAX }
    }

    /// With `auto`, the room that is free, less a margin for waste. Otherwise 0.
    #[inline]
    pub fn spare_bytes(&self) -> usize {
        self.figures.spare_bytes()
    }

    /// The most that a new reply or copy may take which needs as much again, such as the reply of a script.
    #[inline]
    pub fn request_bytes_max(&self) -> usize {
        self.base_bytes().max(self.spare_bytes() / 2)
    }

    /// What a read may take at first, while all cores may begin one. It can claim more (`replies`).
    #[inline]
    pub fn share_bytes(&self) -> usize {
        if self.is_on() { self.share_bytes } else { usize::MAX }
    }

    /// Whether that is more than the largest argument of a request by default.
    #[inline]
    pub fn is_ample(&self) -> bool {
        self.share_bytes > 512 << 20
    }

    /// Whether work that has grown to so many bytes must end.
    #[inline]
    pub fn is_exceeded_by(&self, bytes: usize) -> bool {
        bytes > self.base_bytes() && (bytes > self.limit_bytes() || self.spare_bytes() == 0)
    }

    /// Whether all work, with that of slow clients, takes more than a quarter of what it may. The buffers of uploads may
    /// double to half of it, and the largest one needs the rest.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.is_on() && (self.pressure.is_scarce || self.figures.used_bytes > self.pressure.paced_bytes / 4)
    }

    /// Whether an upload may go on that will have `total_bytes` in the end. If uploads do not fit together, only the largest
    /// one of the node goes on, because none frees its memory before it is complete.
    pub fn admits_upload(&self, ledger: &dyn Ledger, own: Uploads, total_bytes: usize) -> bool {
        // A buffer that grows is copied, and other uploads grow too.
        if !self.is_crowded() || total_bytes <= self.pressure.free_bytes / 4 {
            return true;
        }
        let all = ledger.uploads();
        let (paced_bytes, arrived_bytes) = (self.pressure.paced_bytes, all.arrived_bytes as usize);
        let others_bytes = all.buffer_bytes.saturating_sub(own.buffer_bytes) as usize;
        let needed_bytes =
            self.figures.used_bytes.saturating_sub(arrived_bytes) + others_bytes + total_bytes + total_bytes / 2;
        let fits = !self.pressure.is_scarce && needed_bytes <= paced_bytes - paced_bytes / 8;
        fits || arrived_bytes <= paced_bytes / 8 || own.highest_rank >= all.highest_rank
    }

    /// Whether the work takes more than half of its pool.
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

    /// Whether the limit has no room for a large request on each of so many cores.
    #[inline]
    pub fn is_tight(&self, cores_count: usize) -> bool {
        self.pressure.screens_requests || self.limit_bytes() < cores_count * KEPT_BYTES_PER_CORE
    }

    /// Whether so many cores must not keep their empty pages after large work. These are the node's own, so `maxmemory`
    /// decides, and not the room.
    #[inline]
    pub fn releases_pages(&self, cores_count: usize) -> bool {
        self.pressure.screens_requests || self.is_on() && self.figures.base_bytes < cores_count * KEPT_BYTES_PER_CORE
    }

    /// Whether large buffers must go back to the system as soon as they are free, or have been copied.
    #[inline]
    pub fn has_large_transit(&self) -> bool {
        self.pressure.has_large_transit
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

    /// Takes the runtime's count of this core's bytes in transit, which includes all replies so far. `incoming_bytes` are the
    /// large writes that have not run.
    #[inline]
    pub fn set_transit(&mut self, own: Transit, incoming_bytes: usize, has_waiting_uploads: bool) {
        self.own_transit = own;
        self.forecast.incoming_bytes = incoming_bytes;
        self.has_waiting_uploads = has_waiting_uploads;
        self.end_turn();
    }

    /// Forgets the replies of this turn.
    #[inline]
    pub fn end_turn(&mut self) {
        self.replies.bytes = 0;
        self.replies.client_bytes = 0;
    }

    /// Notes the memory of a reply that this core has made. Returns true if [`CoreMemory::update_budget`] is due.
    #[inline]
    pub(in crate::engine) fn note_reply(&mut self, client_id: u64, bytes: usize) -> bool {
        self.replies.client_bytes = self.recent_bytes_of(client_id) + bytes;
        self.replies.client_id = client_id;
        self.replies.bytes += bytes;
        self.replies.bytes >= LARGE_WORK_BYTES
    }

    /// The memory of the last consecutive replies of this turn, if they were for this client.
    #[inline]
    pub fn recent_bytes_of(&self, client_id: u64) -> usize {
        if self.replies.client_id == client_id { self.replies.client_bytes } else { 0 }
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
    /// A new copy of this size does not fit.
    #[inline]
    pub fn check(&self, bytes: usize) -> Result<(), CommandError> {
        if bytes > self.request_bytes_max() { Err(self.refusal()) } else { Ok(()) }
    }

    /// # Errors
    /// A query or a long read that has grown to so many bytes must end.
    #[inline]
    pub fn check_job(&self, bytes: usize) -> Result<(), CommandError> {
        if self.is_exceeded_by(bytes) { Err(self.refusal()) } else { Ok(()) }
    }

    /// The error for work that does not fit.
    #[cold]
    pub fn refusal(&self) -> CommandError {
        self.has_refused_part.set(self.may_refuse_part);
        let bytes = self.shown_bytes();
        CommandError::formatted(format!("OOM command needs more memory than 'maxmemory-work' allows ({bytes} bytes)"))
    }
}

impl CoreMemory {
    /// The limit for work that cannot fail cleanly, because some of its writes have run. It is higher, by up to `maxmemory`, if
    /// the machine or the container has ample room.
    pub fn hard_limit_bytes(&self, view: &NodeView) -> usize {
        let maxmemory_bytes = view.config.maxmemory.bytes;
        let spare_bytes = self.system_bytes.saturating_sub(maxmemory_bytes.saturating_mul(2)) / 4;
        let work = &self.work;
        work.limit_bytes().max(work.figures.base_bytes.saturating_add(spare_bytes.min(maxmemory_bytes) as usize))
    }

    /// The limit for a pipeline that cannot wait: its client does not read yet, or it has its place in the order of several
    /// cores. Redis serves both, so they fail only for a budget in bytes, or to save the process.
    pub fn pipeline_limit_bytes(&self, view: &NodeView) -> usize {
        match view.config.maxmemory_work {
            _ if self.work.pressure.is_system_short => self.work.limit_bytes(),
            Some(BytesOrPercent::Bytes(_)) => self.hard_limit_bytes(view),
            Some(BytesOrPercent::Percent(_)) | None => usize::MAX,
        }
    }

    /// Whether the last [`CoreMemory::update_budget`] still holds, so that a turn with small requests needs none.
    #[inline]
    pub fn is_calm(&self) -> bool {
        let has_changed_little = |bytes: i64| self.ledger.settle(self.allocated_bytes()).abs_diff(bytes) < CALM_BYTES;
        self.work.calm_at_bytes.is_some_and(has_changed_little)
    }

    /// Whether a request that has waited for memory may run now.
    pub fn admit_waiting_request(&self, view: &NodeView, clock: &Clock) -> bool {
        let now_ms = clock.monotonic_us() / 1000;
        let is_turn_of_jobs =
            (now_ms / TURN_MS).is_multiple_of(2) && now_ms < self.ledger.last_job_wait_ms() + 2 * TURN_MS;
        !is_turn_of_jobs && self.admit_large_request(view)
    }

    /// Whether a large request may run now. If memory is tight, the other cores must then assume a large reply until this core's
    /// next update, or each would begin one.
    pub fn admit_large_request(&self, view: &NodeView) -> bool {
        let work = &self.work;
        if work.is_congested() || !work.is_tight(view.active_cores) {
            return !work.is_congested();
        }
        let claimed_bytes = work.pressure.paced_bytes as i64 / 8 + 1;
        let earlier_bytes =
            self.ledger.settle_transit(work.own_transit.and_moving(claimed_bytes)).bytes() - claimed_bytes;
        let is_too_late = work.pressure.is_scarce && earlier_bytes >= claimed_bytes;
        if is_too_late {
            self.ledger.settle_transit(work.own_transit);
        }
        !is_too_late
    }

    /// Measures the node's work, and sets this core's level.
    pub(in crate::engine) fn update_budget(
        &mut self,
        view: &NodeView,
        clock: &Clock,
        counted_bytes: i64,
        oldest_read: u64,
        stalls: &mut Stalls,
        guards: &mut GuardCounts,
    ) {
        let allocated_bytes = self.ledger.settle(self.allocated_bytes());
        let data_bytes = size(counted_bytes);
        let auto_room_bytes =
            if view.config.maxmemory_work.is_none() { self.room_for_work_bytes(view, data_bytes) } else { 0 };
        let unshared_room_bytes = self.unshared_room_beside(view, data_bytes);
        let work = &mut self.work;
        work.own_transit.moving_bytes += std::mem::take(&mut work.replies.bytes) as i64;
        let transit = self.ledger.settle_transit(work.own_transit);
        // A reply that another core has claimed is in transit before it is allocated.
        let used_bytes = size(allocated_bytes - counted_bytes - transit.unfilled_bytes).max(size(transit.bytes()));
        let base_bytes = work.budget_bytes.saturating_add(work.data_limit_bytes.saturating_sub(data_bytes));
        work.figures = Figures { used_bytes, base_bytes, auto_room_bytes, unshared_room_bytes };
        work.share_bytes = base_bytes.max(work.spare_bytes() / (2 * view.active_cores));
        work.pressure =
            if work.is_on() { Pressure::of(&work.figures, transit, view.active_cores) } else { Pressure::default() };
        work.pressure.is_system_short = used_bytes > (self.system_bytes as usize).saturating_sub(data_bytes) / 2;
        work.pressure.has_large_transit =
            size(transit.bytes() + self.ledger.queued_bytes()) > (unshared_room_bytes / 8).max(LARGE_TRANSIT_BYTES_MIN);
        self.ledger.set_oldest_read(oldest_read);
        if work.has_job_waited.take() {
            jobs::handle_wait(work, &*self.ledger, clock.monotonic_us() / 1000);
            guards.note_poll(Guard::WorkMemory, clock.monotonic_us(), JOB_POLL_US_MAX);
        }
        let waiter_id =
            work.waiter_id.get().filter(|_| work.is_congested() || work.has_waiting_uploads && work.is_on());
        work.waiter_id.set(waiter_id);
        let has_changed = stalls.set(Guard::WorkMemory, waiter_id.is_some());
        if has_changed {
            work.wait_since_ms = clock.monotonic_us() / 1000;
        }
        if has_changed || waiter_id.is_some() {
            self.ledger.enter_work_wait(waiter_id.map(|id| (work.wait_since_ms, id)));
        }
        let is_busy = work.is_short() || work.has_large_transit() || work.forecast.has_incoming() || oldest_read != 0;
        work.calm_at_bytes = (!is_busy && !work.has_waiters()).then_some(allocated_bytes);
        self.ledger.enter_expected(self.expected_bytes(view, clock, data_bytes, used_bytes) as i64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_is_bytes_or_a_share_of_maxmemory() {
        use BytesOrPercent::{Bytes, Percent};
        for (data_limit_bytes, maxmemory_work, expected) in [
            (1 << 30, Bytes(0), 0),
            (1 << 30, Bytes(5), 1 << 20),
            (1 << 20, Percent(25), 16 << 20),
            (400 << 20, Percent(25), 100 << 20),
        ] {
            let config = Config { maxmemory_work: Some(maxmemory_work), ..Config::default() };
            assert_eq!(budget_bytes(&config, data_limit_bytes), expected);
        }
    }

    #[test]
    fn the_oldest_job_keeps_its_turn_in_a_congestion_and_the_next_one_waits() {
        use crate::base::core_id::CoreId;
        use crate::engine::memory::jobs::may_job_grow;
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
