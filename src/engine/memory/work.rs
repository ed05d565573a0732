//! `maxmemory-work`: the limits for all memory that is not data.
//!
//! The work is measured: all allocated bytes, less those that count against `maxmemory`. With `auto` it may take all of the room
//! (`measure`). A number or a percentage is a *budget*, to which comes the part of `maxmemory` that data leave free. Without
//! `maxmemory`, the advised one stands in for it. The room limits a budget too.

use std::cell::Cell;

use super::ledger::Figure;
use super::line::{JOB_POLL_MS_MAX, Line, OwnLine, Reservation, Transit};
use super::measure::{LAST_RESORT_BYTES, MARGIN_BYTES, size};
use super::snapshot_room::SnapshotRoom;
use super::state::CoreMemory;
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
/// The same for a reply, or for the replies to consecutive requests of one client.
pub const LARGE_REQUEST_BYTES: usize = 256 << 10;
/// Smaller work fits into the margin of the container, and never fails for a lack of room.
pub const HUGE_BYTES: usize = 2 << 20;
/// Replies from this size on count as they are made, and the others at the end of the turn.
pub const NOTED_REPLY_BYTES_MIN: usize = 4 << 10;
/// About how much freed memory a core with large work keeps for a moment.
const KEPT_BYTES_PER_CORE: usize = 8 << 20;
/// The smallest budget that a percentage gives, and that a number of bytes does.
const SHARE_BYTES_MIN: u64 = 16 << 20;
const BYTES_MIN: u64 = 1 << 20;
/// With `auto`, the memory that stays in use, such as cursors and tracked keys, is sized as for this budget even without room.
const AUTO_BUDGET: BytesOrPercent = BytesOrPercent::Percent(15);
/// While nothing is held back, the work is measured again when the node's memory has changed by so much, and at each tick.
const CALM_BYTES: u64 = 64 << 10;

/// What a limit is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// All work together.
    All,
    /// One new reply.
    Reply,
    /// One new reply or copy that needs as much again, such as the reply of a script.
    Copy,
    /// The shares of one reply that all cores collect at the same time, with those that some have collected already.
    Shares,
    /// What a query or a long read has grown to.
    Job,
    /// Work that cannot fail cleanly, because some of its writes have run, and the queues of all transactions. It is higher
    /// than a budget, by up to `maxmemory`, if the machine or the container is large.
    Unfailing,
    /// A pipeline that cannot wait: its client does not read yet, or it has its place in the order of several cores. Redis
    /// serves both, so they fail only for a budget in bytes, or to save the process.
    Pipeline,
}

/// One core's view of the limits.
#[derive(Default)]
pub struct WorkBudget {
    /// `maxmemory-work`. `None` is `auto`.
    setting: Option<BytesOrPercent>,
    /// 0 without a limit.
    budget_bytes: usize,
    /// `maxmemory`, or the advised one.
    data_limit_bytes: usize,
    /// What [`Use::Unfailing`] adds to the budget.
    extra_bytes: usize,
    /// What the node had allocated at the last [`CoreMemory::update_budget`], if nothing was held back then.
    calm_at_bytes: Option<i64>,
    figures: Figures,
    /// Requests with large replies must pass the line, and so must scripts.
    screens_requests: bool,
    screens_scripts: bool,
    pub(super) line: Line,
    pub(super) snapshot: SnapshotRoom,
    replies: NewReplies,
    /// The running command of a transaction or a script may fail for lack of memory, because no write depends on it.
    may_refuse_part: bool,
    has_refused_part: Cell<bool>,
}

/// The node's figures at the last [`CoreMemory::update_budget`], in bytes.
#[derive(Default)]
struct Figures {
    /// All work.
    used_bytes: usize,
    /// The budget, and the unused part of `maxmemory`.
    base_bytes: usize,
    /// The room with its margin.
    available_bytes: usize,
    /// What the node has freed since the last reading. A reply can use the memory of the one before it.
    freed_bytes: usize,
    /// All reservations but that of the request which runs on this core.
    reserved_bytes: usize,
    /// What a read may take at first, while all cores may begin one.
    share_bytes: usize,
    is_short: bool,
    /// There is no room for a large request on each core.
    is_tight: bool,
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

/// The bytes that `maxmemory-work` stands for. 0 without a limit.
fn budget_bytes(config: &Config, data_limit_bytes: u64) -> u64 {
    match config.maxmemory_work.unwrap_or(AUTO_BUDGET) {
        _ if !has_budget(config) => 0,
        BytesOrPercent::Bytes(bytes) => bytes.max(BYTES_MIN),
        BytesOrPercent::Percent(percent) => (data_limit_bytes / 100 * u64::from(percent)).max(SHARE_BYTES_MIN),
    }
}

impl WorkBudget {
    /// Takes the limits from the settings and the size of the container. [`CoreMemory::update_budget`] must follow.
    pub(in crate::engine) fn configure(&mut self, config: &Config, system_bytes: u64) {
        let maxmemory_bytes = config.maxmemory.bytes;
        let limit_bytes = data_limit_bytes(maxmemory_bytes, system_bytes);
        self.setting = config.maxmemory_work;
        self.data_limit_bytes = limit_bytes as usize;
        self.budget_bytes = budget_bytes(config, limit_bytes) as usize;
        self.extra_bytes =
            (system_bytes.saturating_sub(maxmemory_bytes.saturating_mul(2)) / 4).min(maxmemory_bytes) as usize;
    }

    /// Whether the work has any limit.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.budget_bytes != 0
    }

    /// Whether the user has set a budget.
    pub fn has_own_budget(&self) -> bool {
        self.is_on() && self.setting.is_some()
    }

    /// The most bytes that some work may take now.
    #[inline]
    pub fn limit_bytes(&self, usage: Use) -> usize {
        let Figures { used_bytes, base_bytes, available_bytes, reserved_bytes, .. } = self.figures;
        let by_budget = if self.setting.is_some() { base_bytes } else { usize::MAX };
        let last_bytes = || self.last_bytes().saturating_sub(reserved_bytes);
        let of_all = || by_budget.min(base_bytes.max(used_bytes + available_bytes.saturating_sub(MARGIN_BYTES)));
        let unfailing = || of_all().max(base_bytes.saturating_add(self.extra_bytes));
        match usage {
            _ if !self.is_on() => usize::MAX,
            Use::All => of_all(),
            Use::Reply => by_budget.min(last_bytes().max(HUGE_BYTES)),
            Use::Copy => by_budget.min((last_bytes() / 2).max(HUGE_BYTES)),
            Use::Shares => used_bytes + last_bytes(),
            Use::Job if available_bytes < MARGIN_BYTES => by_budget.min(LAST_RESORT_BYTES),
            Use::Job => by_budget,
            Use::Unfailing => unfailing(),
            Use::Pipeline if self.is_exhausted() => HUGE_BYTES,
            Use::Pipeline if matches!(self.setting, Some(BytesOrPercent::Bytes(_))) => unfailing(),
            Use::Pipeline => usize::MAX,
        }
    }

    /// What new work can reserve.
    pub fn free_bytes(&self) -> usize {
        self.spare_bytes().saturating_sub(self.figures.reserved_bytes)
    }

    /// The same if no work had a reservation.
    pub(super) fn spare_bytes(&self) -> usize {
        let Figures { used_bytes, base_bytes, available_bytes, .. } = self.figures;
        let room_bytes = available_bytes.saturating_sub(MARGIN_BYTES);
        if self.has_own_budget() { room_bytes.min(base_bytes.saturating_sub(used_bytes)) } else { room_bytes }
    }

    /// The room with the part of the margin that is for work which would otherwise fail.
    #[inline]
    pub(super) fn last_bytes(&self) -> usize {
        (self.figures.available_bytes + self.figures.freed_bytes).saturating_sub(MARGIN_BYTES - LAST_RESORT_BYTES)
    }

    /// Whether not even that is left. The kernel is about to kill the node.
    #[inline]
    pub fn is_exhausted(&self) -> bool {
        self.last_bytes() == 0
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.figures.used_bytes
    }

    /// The limit as users see it: a budget in bytes, or with `auto` what the room allows now. 0 without a limit.
    pub fn shown_bytes(&self) -> usize {
        let of_room = self.figures.used_bytes + self.spare_bytes();
        if self.is_on() && self.setting.is_none() { of_room.max(1) } else { self.budget_bytes }
    }

    /// What a read may take at first. It can reserve more (`memory_limit::replies`).
    #[inline]
    pub fn share_bytes(&self) -> usize {
        self.figures.share_bytes
    }

    /// Whether that is more than the largest argument of a request by default.
    #[inline]
    pub fn is_ample(&self) -> bool {
        self.figures.share_bytes > 512 << 20
    }

    /// Whether work of `taken_bytes` must pass the line. Beside a budget there is no margin for wrong guesses, so that is earlier.
    pub(super) fn is_much(&self, taken_bytes: usize, free_bytes: usize) -> bool {
        taken_bytes > if self.has_own_budget() { free_bytes / 3 } else { free_bytes }
    }

    /// Whether all work and its reservations are so much.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.figures.is_short
    }

    /// Whether a request must be checked for its size before it runs, because a large one may have to wait.
    #[inline]
    pub fn screens_requests(&self) -> bool {
        self.screens_requests
    }

    /// The same for a script.
    #[inline]
    pub fn screens_scripts(&self) -> bool {
        self.screens_scripts
    }

    /// Whether other cores can make that true before this core's next turn.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.figures.is_tight
    }

    /// Whether slow clients hold nearly all memory for work.
    pub fn is_blocked(&self) -> bool {
        self.line.is_blocked
    }

    /// Whether work of this core waits for memory.
    #[inline]
    pub fn has_waiters(&self) -> bool {
        self.line.is_waiting()
    }

    /// Whether so many cores must not keep their empty pages after large work. These are the node's own, so `maxmemory`
    /// decides, and not the room.
    #[inline]
    pub fn releases_pages(&self, cores_count: usize) -> bool {
        self.is_on() && self.figures.base_bytes < cores_count * KEPT_BYTES_PER_CORE
    }

    /// How much a query or a long read that has `own_bytes` may allocate before it asks again.
    #[inline]
    pub fn step_bytes(&self, own_bytes: usize) -> usize {
        if self.is_short() && own_bytes < LARGE_WORK_BYTES { LARGE_WORK_BYTES } else { self.limit_bytes(Use::All) / 32 }
    }

    /// Takes the runtime's part of the line.
    pub fn set_own_line(&mut self, own: OwnLine) {
        self.line.own = own;
    }

    /// Takes the runtime's count of this core's bytes in transit, which includes all replies so far.
    #[inline]
    pub fn set_transit(&mut self, own: Transit) {
        self.line.own_transit = own;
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
        if bytes > self.limit_bytes(Use::Copy) { Err(self.refusal()) } else { Ok(()) }
    }

    /// # Errors
    /// A query or a long read that has grown to so many bytes must end.
    #[inline]
    pub fn check_job(&self, bytes: usize) -> Result<(), CommandError> {
        if bytes > self.limit_bytes(Use::Job) { Err(self.refusal()) } else { Ok(()) }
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
    /// Whether the last [`CoreMemory::update_budget`] still holds, so that a turn with small requests needs none.
    #[inline]
    pub fn is_calm(&self) -> bool {
        let has_changed_little = |bytes: i64| self.ledger.settle(self.allocated_bytes()).abs_diff(bytes) < CALM_BYTES;
        self.work.calm_at_bytes.is_some_and(has_changed_little)
    }

    /// Whether a script that has not written must end, because it has allocated so many bytes in Lua. Redis has no such limit, so
    /// a script fails only for a budget in bytes, or to save the process. The pool must know of these bytes.
    pub fn is_script_too_large(&self, grown_bytes: usize) -> bool {
        let is_over_budget = matches!(self.work.setting, Some(BytesOrPercent::Bytes(_)))
            && grown_bytes > self.work.limit_bytes(Use::Unfailing);
        // A table that grows is copied.
        self.work.is_on() && (is_over_budget || grown_bytes > LAST_RESORT_BYTES && self.cannot_afford(grown_bytes / 4))
    }

    /// Measures the node's work, and tells the other cores of this one's part of the line. `counted_bytes` count against
    /// `maxmemory`, and `oldest_read` is the ticket of this core's oldest long read, or 0.
    pub(in crate::engine) fn update_budget(
        &mut self,
        view: &NodeView,
        clock: &Clock,
        counted_bytes: i64,
        oldest_read: u64,
        stalls: &mut Stalls,
        guards: &mut GuardCounts,
    ) {
        let (now_us, cores_count) = (clock.monotonic_us(), view.active_cores.max(1));
        self.work.line.own_transit.moving_bytes += std::mem::take(&mut self.work.replies.bytes) as i64;
        let transit = self.exchange_transit();
        let allocated_bytes = self.ledger.settle(self.allocated_bytes());
        let available_bytes = self.available_bytes();
        let freed_bytes = (self.ledger.figure(Figure::NodeBytes) as usize).saturating_sub(self.node_bytes());
        let script_bytes = self.script_bytes(now_us / 1000);
        let work = &mut self.work;
        let running_bytes = work.line.running.as_ref().map_or(0, Reservation::bytes);
        work.figures = Figures {
            used_bytes: size(allocated_bytes - counted_bytes - transit.unfilled_bytes),
            base_bytes: work.budget_bytes.saturating_add(work.data_limit_bytes.saturating_sub(size(counted_bytes))),
            available_bytes,
            freed_bytes,
            reserved_bytes: (self.ledger.reserved().get() as usize).saturating_sub(running_bytes),
            ..Figures::default()
        };
        let free_bytes = work.free_bytes();
        // The shares of all cores together leave about half of the room for the replies that outgrow theirs.
        let share_bytes = (work.last_bytes().saturating_sub(work.figures.reserved_bytes) / (2 * cores_count - 1))
            .max(running_bytes.max(LARGE_REQUEST_BYTES));
        work.figures.share_bytes =
            if work.is_on() { share_bytes.min(work.limit_bytes(Use::Reply)) } else { usize::MAX };
        work.figures.is_short =
            work.is_on() && work.is_much(work.figures.used_bytes + work.figures.reserved_bytes, free_bytes);
        if work.line.has_job_waited.get() {
            guards.note_poll(Guard::WorkMemory, now_us, JOB_POLL_MS_MAX * 1000);
        }
        let screens_requests = self.update_line(now_us / 1000, oldest_read, cores_count);
        let work = &mut self.work;
        work.screens_requests = work.is_on() && screens_requests;
        work.screens_scripts = work.is_on() && script_bytes.saturating_mul(2 * cores_count) > free_bytes;
        work.figures.is_tight = work.screens_requests || work.is_on() && free_bytes < cores_count * KEPT_BYTES_PER_CORE;
        stalls.set(Guard::WorkMemory, work.has_waiters());
        let is_busy = work.is_short() || work.screens_requests || work.has_waiters() || oldest_read != 0;
        work.calm_at_bytes = (!is_busy).then_some(allocated_bytes);
        if available_bytes < MARGIN_BYTES || work.line.own.head.backstop_bytes > 0 {
            self.backstop.hurry();
        }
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
}
