//! Reservations of memory for large work, and the one line in which that work waits. Small work reserves nothing.
//!
//! Each piece of work has a *ticket* from one counter, which it keeps until it ends. The *head* of the line is the oldest work of
//! the node that waits or is still growing.
//!
//! - Any work goes on while all work together leaves half of the room free, and three quarters of a budget.
//! - Work that fits beside the head passes the line. Unless its size is certain, it must leave most of the memory free.
//! - The head goes on if it fits. Otherwise it waits while memory is about to return: from replies that are being sent, from
//!   slow clients that hold nearly all of it, or by the `backstop`. Then it goes on without room, and its limit in `work` decides
//!   whether it fails. So no work waits for other waiting work for ever.

use std::cell::Cell;
use std::ops::{Add, Sub};

use super::backstop::SOCKET_BYTES_MIN;
use super::ledger::{Figure, Sum};
use super::measure::{MARGIN_BYTES, size};
use super::state::CoreMemory;
use super::work::{HUGE_BYTES, LARGE_WORK_BYTES, Use};
use crate::base::consumers::Consumer;
use crate::base::shared_number::SharedNumber;

/// Work whose size is not certain passes the line if so many times its size is free.
const PASSING_FACTOR: usize = 4;
/// Nobody waits for slow clients while at least this fraction of the memory is free.
const LEFT_BY_SLOW_DIVISOR: usize = 8;
/// An upload reserves as much again as has arrived, and at least so much. So a length that is only announced takes little.
const UPLOAD_STEP_BYTES: usize = 1 << 20;
/// Fewer bytes on their way never make requests wait.
const CROWDED_BYTES_MIN: usize = 1 << 20;
/// About what a request with a large reply takes before the other cores know of it.
const UNSEEN_BYTES_PER_CORE: usize = 4 << 20;
/// A job that has found no memory counts as waiting for so long. It asks again sooner.
pub(super) const JOB_POLL_MS_MAX: u64 = 20;
/// After a large script, the next ones reserve as much for so long.
const SCRIPTS_KEPT_MS: u64 = 1000;

/// Why memory is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// For a request or a transaction that is arriving.
    Upload,
    /// For what a huge write copies when it runs.
    Copies,
    /// For the reply to a request, and for what a script or a command builds. The size is a guess.
    Reply,
    /// For the next step of a query or a long read.
    Job,
    /// For the input of a client that sends before it reads. It does not wait for slow clients, which may wait for it.
    Pipeline,
}

/// What some work asks for.
#[derive(Clone, Copy, Debug)]
pub struct Need {
    pub purpose: Purpose,
    /// What it will allocate, as far as that is known.
    pub bytes: usize,
    /// What it has allocated so far.
    pub own_bytes: usize,
}

impl Need {
    /// The need of work that has no memory yet.
    pub fn new(purpose: Purpose, bytes: usize) -> Need {
        Need { purpose, bytes, own_bytes: 0 }
    }

    /// The need of input whose size is unknown, and which has `own_bytes`.
    pub fn of_input(purpose: Purpose, own_bytes: usize) -> Need {
        Need { purpose, bytes: own_bytes.clamp(LARGE_WORK_BYTES, UPLOAD_STEP_BYTES), own_bytes }
    }

    /// The memory that must be free if the work is to pass the line.
    fn passing_bytes(self) -> usize {
        let is_whole = self.purpose == Purpose::Copies;
        if is_whole { self.bytes } else { self.bytes.saturating_add(self.own_bytes).saturating_mul(PASSING_FACTOR) }
    }

    /// What the work may allocate before it must ask again.
    pub fn step_bytes(self) -> usize {
        match self.purpose {
            Purpose::Upload | Purpose::Pipeline => self.bytes.min(self.own_bytes.max(UPLOAD_STEP_BYTES)),
            Purpose::Copies | Purpose::Reply | Purpose::Job => self.bytes,
        }
    }
}

/// The work must wait, and ask again with the same ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Short;

/// Bytes that no other work gets, until this is dropped on any core. What its owner has allocated must no longer be in it.
#[derive(Debug)]
pub struct Reservation {
    sum: SharedNumber,
    bytes: usize,
}

impl Reservation {
    /// Reserves as many of `bytes` as all reservations together leave of `spare_bytes`.
    fn up_to(sum: &SharedNumber, bytes: usize, spare_bytes: usize) -> Reservation {
        let bytes = bytes.min(spare_bytes);
        let earlier_bytes = sum.add(bytes as i64) as usize;
        let mut reservation = Reservation { sum: sum.clone(), bytes };
        reservation.shrink_to(spare_bytes.saturating_sub(earlier_bytes));
        reservation
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Gives back all but at most so many bytes.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.sum.add(-((self.bytes - bytes) as i64));
            self.bytes = bytes;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// The memory of large requests and replies that is freed without any further work of the node, or else by closing their
/// clients. One core's part may be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transit {
    /// What is likely to be free in a moment.
    pub moving_bytes: i64,
    /// What slow clients have yet to read, and what silent ones have sent of a request.
    pub slow_bytes: i64,
    /// The allocated part of large arguments whose bytes have not arrived. It is not resident, and counts as free.
    pub unfilled_bytes: i64,
}

impl Transit {
    /// The moving and the slow bytes.
    #[inline]
    pub fn bytes(self) -> i64 {
        self.moving_bytes + self.slow_bytes
    }
}

impl Add for Transit {
    type Output = Transit;

    #[inline]
    fn add(self, other: Transit) -> Transit {
        Transit {
            moving_bytes: self.moving_bytes + other.moving_bytes,
            slow_bytes: self.slow_bytes + other.slow_bytes,
            unfilled_bytes: self.unfilled_bytes + other.unfilled_bytes,
        }
    }
}

impl Sub for Transit {
    type Output = Transit;

    #[inline]
    fn sub(self, other: Transit) -> Transit {
        Transit {
            moving_bytes: self.moving_bytes - other.moving_bytes,
            slow_bytes: self.slow_bytes - other.slow_bytes,
            unfilled_bytes: self.unfilled_bytes - other.unfilled_bytes,
        }
    }
}

/// The oldest work in the line of one core, or of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub ticket: u64,
    /// 0 for a job, and for the stream of a primary.
    pub client_id: u64,
    /// What it waits for, and the part of that for which the backstop must make room. 0 if it does not wait for that.
    pub wanted_bytes: usize,
    pub backstop_bytes: usize,
    /// It is an upload or a write, and no read.
    pub is_write: bool,
}

impl Head {
    /// The line is empty.
    pub const NONE: Head = Head::of_job(u64::MAX);

    const fn of_job(ticket: u64) -> Head {
        Head { ticket, client_id: 0, wanted_bytes: 0, backstop_bytes: 0, is_write: false }
    }

    /// This, or the job with this ticket if that is older. The ticket 0 means none.
    fn or_job(self, ticket: u64) -> Head {
        if ticket != 0 && ticket < self.ticket { Head::of_job(ticket) } else { self }
    }
}

impl Default for Head {
    fn default() -> Head {
        Head::NONE
    }
}

/// The part of the line that the runtime keeps on one core: all but the jobs.
#[derive(Clone, Copy, Debug, Default)]
pub struct OwnLine {
    pub head: Head,
    /// Since when some of it waits, in monotonic milliseconds, and the id of its only client, or 0.
    pub wait: Option<(u64, u64)>,
    pub waiters_count: usize,
}

/// One core's view of the line.
#[derive(Default)]
pub(super) struct Line {
    pub own: OwnLine,
    pub own_transit: Transit,
    /// The node's bytes in transit, and whether requests wait on any core, at the last update.
    pub transit: Transit,
    has_waiters: bool,
    /// Slow clients hold nearly all memory.
    pub is_blocked: bool,
    /// A job has had to wait since the last update.
    pub has_job_waited: Cell<bool>,
    /// Since when jobs wait, and when one has last asked, in monotonic milliseconds.
    job_wait_ms: Option<(u64, u64)>,
    /// The reservation of the request that runs on this core now.
    pub running: Option<Reservation>,
}

impl Line {
    /// What an upload must leave free to pass. Uploads that wait go on filling their sockets, which cgroup v2 charges.
    fn socket_bytes(&self, purpose: Purpose) -> usize {
        let unfilled_bytes = if purpose == Purpose::Upload { size(self.transit.unfilled_bytes) } else { 0 };
        (unfilled_bytes / (UPLOAD_STEP_BYTES / SOCKET_BYTES_MIN)).min(2 * MARGIN_BYTES)
    }

    /// Whether work of this core waits. No other core tells this one when there is room.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        self.own.wait.is_some() || self.job_wait_ms.is_some() || self.has_job_waited.get()
    }
}

impl CoreMemory {
    /// Reserves the next step of a need. `client_id` is that of the work's client. The budget must be up to date. The result is
    /// smaller than the step if the work goes on without room.
    ///
    /// # Errors
    /// The work must wait.
    pub fn reserve(&self, ticket: u64, client_id: u64, need: Need) -> Result<Reservation, Short> {
        self.check_turn(ticket, client_id, need)?;
        Ok(Reservation::up_to(self.ledger.reserved(), need.step_bytes(), self.work.spare_bytes()))
    }

    /// Lets the reply of the running request grow up to `bytes`. Returns how far it may. It cannot wait any more, so the line
    /// does not count.
    pub(in crate::engine) fn reserve_for_reply(&mut self, bytes: usize) -> usize {
        self.work.line.running = None;
        let reservation = Reservation::up_to(self.ledger.reserved(), bytes, self.work.last_bytes());
        self.work.line.running.insert(reservation).bytes
    }

    /// Lets the request that runs next use a reservation. `None` ends that. Update the budget before the end, and after both.
    pub fn run_with(&mut self, reservation: Option<Reservation>) {
        self.work.line.running = reservation;
    }

    /// Whether the query or long read with this ticket, which has `own_bytes`, may take its next step.
    #[inline]
    pub fn may_job_grow(&self, ticket: u64, own_bytes: usize) -> bool {
        if !self.work.is_short() || own_bytes < LARGE_WORK_BYTES {
            return true;
        }
        let need = Need { own_bytes, ..Need::new(Purpose::Job, self.work.step_bytes(own_bytes)) };
        self.check_turn(ticket, 0, need).inspect_err(|_| self.work.line.has_job_waited.set(true)).is_ok()
    }

    /// Whether an upload or a write lacks room for its next step, and should wait for the backstop. No key is evicted for one that
    /// can never fit. The values that a write replaces may give it up to half of its need.
    pub fn awaits_backstop(&self, need: Need) -> bool {
        let least_bytes = if need.purpose == Purpose::Copies { need.bytes / 2 } else { need.bytes };
        self.backstop.may_help_head(need.step_bytes())
            && self.lacking_bytes(need.step_bytes()) > 0
            && self.backstop.could_return(self.lacking_bytes(least_bytes))
    }

    fn check_turn(&self, ticket: u64, client_id: u64, need: Need) -> Result<(), Short> {
        let (work, line) = (&self.work, &self.work.line);
        let reserved_bytes = self.ledger.reserved().get() as usize;
        let free_bytes = work.spare_bytes().saturating_sub(reserved_bytes);
        let free_to_pass_bytes = free_bytes.saturating_sub(line.socket_bytes(need.purpose));
        let taken_bytes = (work.used_bytes() + reserved_bytes).saturating_add(need.bytes);
        if !work.is_on()
            || !line.has_waiters && !work.is_much(taken_bytes, free_to_pass_bytes.saturating_sub(need.bytes))
        {
            return Ok(());
        }
        let moving_bytes = size(line.transit.moving_bytes);
        // A small query may last for long, and only other queries can wait for it.
        let has_queries =
            need.purpose == Purpose::Job || size(self.ledger.held_by(Consumer::Queries)) >= LARGE_WORK_BYTES;
        let head = self.ledger.head().or_job(if has_queries { self.ledger.oldest_query() } else { 0 });
        // A head that fits once the replies have left would never find that moment if others took them over.
        let is_near = !head.is_write || head.wanted_bytes <= free_bytes + moving_bytes;
        let kept_bytes = if is_near { head.wanted_bytes } else { 0 };
        let is_huge = need.bytes.saturating_add(need.own_bytes) > HUGE_BYTES;
        let is_behind = head.ticket < ticket
            && match need.purpose {
                // A reply is over in a moment, so it does not wait for work that is growing.
                Purpose::Reply => kept_bytes > 0,
                // Only huge writes wait for slow clients, be it behind a read that does.
                Purpose::Upload => is_huge || head.is_write || !line.is_blocked,
                Purpose::Copies | Purpose::Job | Purpose::Pipeline => true,
            };
        let has_moving = moving_bytes >= LARGE_WORK_BYTES;
        let is_mostly_moving = has_moving && moving_bytes > free_bytes;
        // The backstop makes room only for the head, and for the margin.
        let has_backstop = head.ticket >= ticket || self.backstop.holds_writers();
        let must_wait = match need.purpose {
            // The head may wait for this very work, which its client has sent to another core.
            _ if is_behind && head.client_id == client_id && client_id != 0 => false,
            // A budget has no margin for a head that grows. That head lets replies leave, unless others would replace them.
            Purpose::Job if work.has_own_budget() && (is_behind || is_mostly_moving && !line.has_waiters) => true,
            _ if is_behind => need.passing_bytes() > free_to_pass_bytes.saturating_sub(kept_bytes),
            Purpose::Upload | Purpose::Copies if has_backstop && self.awaits_backstop(need) => true,
            // Its size is a guess, so replies leave twice as much free as they hold.
            Purpose::Reply if has_moving && moving_bytes > free_bytes / 2 => true,
            _ if need.bytes <= free_bytes => false,
            Purpose::Pipeline => self.backstop.holds_writers(),
            Purpose::Reply | Purpose::Job => has_moving && moving_bytes > free_bytes / 4 || line.is_blocked,
            Purpose::Upload | Purpose::Copies => {
                has_moving && need.bytes <= free_bytes + moving_bytes || line.is_blocked && is_huge
            }
        };
        if must_wait { Err(Short) } else { Ok(()) }
    }

    /// What the head of the line wants of the backstop, or 0.
    pub(super) fn wanted_by_head_bytes(&self) -> usize {
        let head = (self.ledger.sum(Sum::Waiters) > 0).then(|| self.ledger.head());
        head.map_or(0, |head| head.backstop_bytes)
    }

    /// Tells the other cores of this one's bytes in transit, and learns theirs.
    pub(super) fn exchange_transit(&mut self) -> Transit {
        let (ledger, own) = (&self.ledger, self.work.line.own_transit);
        // Others can wait for the running request as for its reply.
        let running_bytes = self.work.line.running.as_ref().map_or(0, Reservation::bytes) as i64;
        self.work.line.transit = Transit {
            moving_bytes: ledger.settle_sum(Sum::Moving, own.moving_bytes + running_bytes),
            slow_bytes: ledger.settle_sum(Sum::Slow, own.slow_bytes),
            unfilled_bytes: ledger.settle_sum(Sum::Unfilled, own.unfilled_bytes),
        };
        self.work.line.transit
    }

    /// Tells the other cores of this one's part of the line, of which `oldest_read` is the ticket of its oldest long read, or 0.
    /// Returns whether requests with large replies must pass the line.
    pub(super) fn update_line(&mut self, now_ms: u64, oldest_read: u64, cores_count: usize) -> bool {
        let (free_bytes, limit_bytes) = (self.work.free_bytes(), self.work.used_bytes() + self.work.spare_bytes());
        let line = &mut self.work.line;
        line.job_wait_ms = match line.has_job_waited.take() {
            true => Some((line.job_wait_ms.map_or(now_ms, |(since_ms, _)| since_ms), now_ms)),
            false => line.job_wait_ms.filter(|(_, asked_ms)| now_ms <= asked_ms + JOB_POLL_MS_MAX),
        };
        let wait = match (line.own.wait, line.job_wait_ms) {
            (Some((since_ms, _)), Some((job_since_ms, _))) => Some((since_ms.min(job_since_ms), 0)),
            (of_requests, of_jobs) => of_requests.or(of_jobs.map(|(since_ms, _)| (since_ms, 0))),
        };
        self.ledger.enter_line(line.own.head.or_job(oldest_read), wait);
        line.has_waiters = self.ledger.settle_sum(Sum::Waiters, line.own.waiters_count as i64) > 0;
        let unseen_bytes = cores_count.saturating_sub(1) * UNSEEN_BYTES_PER_CORE;
        let is_crowded =
            size(line.transit.moving_bytes) > (free_bytes.saturating_sub(unseen_bytes) / 2).max(CROWDED_BYTES_MIN);
        let least_bytes = limit_bytes / LEFT_BY_SLOW_DIVISOR;
        line.is_blocked = free_bytes < least_bytes && size(line.transit.slow_bytes) > least_bytes;
        let is_reserved = self.ledger.reserved().get() as usize > free_bytes.max(CROWDED_BYTES_MIN);
        is_crowded || line.is_blocked || line.has_waiters || is_reserved
    }

    /// Notes that a script has allocated so many bytes, in Lua or in keys, by this monotonic millisecond.
    pub(in crate::engine) fn note_script(&self, now_ms: u64, bytes: usize) {
        // Scripts that take little do not keep the figure of a large one alive.
        if bytes >= self.script_bytes(now_ms) / 2 {
            self.ledger.set_figure(Figure::ScriptBytes, bytes.min(self.work.limit_bytes(Use::All)) as u64);
            self.ledger.set_figure(Figure::ScriptEndMs, now_ms + SCRIPTS_KEPT_MS);
        }
    }

    /// What a script reserves: as much as a large one has just taken on any core, or 0.
    pub(in crate::engine) fn script_bytes(&self, now_ms: u64) -> usize {
        if now_ms < self.ledger.figure(Figure::ScriptEndMs) {
            self.ledger.figure(Figure::ScriptBytes) as usize
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_share_the_spare_bytes_and_return_them_when_they_are_dropped() {
        let sum = SharedNumber::default();
        let mut first = Reservation::up_to(&sum, 70, 100);
        let second = Reservation::up_to(&sum, usize::MAX, 100);
        assert_eq!((first.bytes(), second.bytes(), sum.get()), (70, 30, 100));
        first.shrink_to(20);
        first.shrink_to(50);
        drop(second);
        assert_eq!((first.bytes(), sum.get()), (20, 20));
        drop(first);
        assert_eq!(sum.get(), 0);
    }

    #[test]
    fn an_upload_leaves_room_for_the_sockets_of_incomplete_ones() {
        let kib = |mib: i64, purpose| {
            let transit = Transit { unfilled_bytes: mib << 20, ..Transit::default() };
            Line { transit, ..Line::default() }.socket_bytes(purpose) >> 10
        };
        assert_eq!([0, 100, 1000].map(|mib| kib(mib, Purpose::Upload)), [0, 100 * 128, 16 << 10]);
        assert_eq!(kib(100, Purpose::Reply), 0);
    }

    #[test]
    fn an_upload_reserves_at_most_as_much_again_as_has_arrived() {
        let step = |bytes, own_bytes| Need { own_bytes, ..Need::new(Purpose::Upload, bytes) }.step_bytes() >> 10;
        assert_eq!([step(90 << 10, 10 << 10), step(400 << 20, 10 << 10), step(400 << 20, 5 << 20)], [90, 1024, 5120]);
    }
}
