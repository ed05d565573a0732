//! The time that the requests of a core see.
//!
//! A request sees the millisecond in which it begins, however long the earlier requests of its turn have taken. So a lock
//! or an expiry never counts from a time before its request was sent. Within a script or a transaction the time stands
//! still, as in Redis.
//!
//! While the slots are spread, a request sees the time of its place in the order, on which all cores agree. Three rules go
//! before that agreement:
//!
//! - A request that runs late sees the present time, so that its relative expiries count from then. If it is pinned, it
//!   still finds the keys that were alive at its place, as its connection does on other cores.
//! - Time passes during a slow turn. No later request of that core finds a key that has expired meanwhile.
//! - No request sees an earlier time than the last one that could use its keys, which may have been late.
//!
//! Each call is timed anyway, so one comparison after a request tells whether the clock must be set again.

use std::ops::Deref;

use super::Core;
use crate::base::clock::{Clock, CoreClock, NanoClock, UnixMillis};

/// A request is late if it runs more than this after its place in the order.
const LAG_MAX_MS: i64 = 10;
/// A turn that takes longer is slow. Below that, its thread may only have waited for a CPU.
const SLOW_TURN_NS: u64 = 100_000_000;
/// The same while it runs pinned requests, whose clients know how long their own commands take.
const SLOW_PINNED_TURN_NS: u64 = 10_000_000;

/// The clocks of a core.
pub struct Clocks {
    /// The time of the running request.
    pub clock: Clock,
    /// Measures how long calls take. The end of one call is the beginning of the next, so each needs only one reading.
    pub nanos: NanoClock,
}

/// The time of a core. All code reads its [`Clocks`], and only this module sets them.
pub struct CoreTime {
    clocks: Clocks,
    /// Where the time of requests comes from.
    source: CoreClock,
    /// `None` unless the slots are spread.
    order: Option<OrderTime>,
}

impl Deref for CoreTime {
    type Target = Clocks;

    #[inline(always)]
    fn deref(&self) -> &Clocks {
        &self.clocks
    }
}

impl CoreTime {
    pub(super) fn new() -> CoreTime {
        let clock = Clock::read();
        let source = CoreClock::read();
        CoreTime { clocks: Clocks { clock, nanos: NanoClock::new() }, source, order: None }
    }

    /// Notes that slow work has used this core's keys until `end`.
    pub fn pass(&mut self, end: UnixMillis) {
        if let Some(order) = &mut self.order {
            order.pass(end);
        }
    }

    /// Notes that a request has seen this time with keys that this core uses next.
    pub fn note_seen(&mut self, time: UnixMillis) {
        if let Some(order) = &mut self.order {
            order.seen = order.seen.max(time);
        }
    }

    /// Until when slow work has last used this core's keys, or 0.
    pub fn slow_until(&self) -> UnixMillis {
        self.order.map_or(UnixMillis(0), |order| order.slow_until)
    }

    /// The slots have other owners, so the earlier places in the order no longer count.
    pub(in crate::engine) fn forget_order(&mut self) {
        self.order = None;
    }

    /// Lets the clock for durations jump by so many nanoseconds. For tests only.
    pub fn jump_nanos(&mut self, by_ns: i64) {
        self.clocks.nanos.jump(by_ns);
    }
}

/// The time that belongs to a core's place in the order.
#[derive(Clone, Copy, Debug)]
struct OrderTime {
    time: UnixMillis,
    /// Other cores run requests of the same connection at this time.
    is_pinned: bool,
    /// Until when slow work has last used this core's keys. No later place has an earlier time.
    slow_until: UnixMillis,
    /// The latest time that a request has seen with this core's keys, as of this `Core::activity_count`.
    seen: UnixMillis,
    activity_count: u64,
}

impl Core {
    /// Sets the clock for a command that other cores have run earlier. Returns the present one, which must come back.
    pub fn replace_clock(&mut self, clock: Clock) -> Clock {
        std::mem::replace(&mut self.time.clocks.clock, clock)
    }

    /// Sets the clock to the present time, and returns the reading of `nanos`. Only allowed between requests. At the
    /// barrier keys keep their time, because the steps there can belong to one transaction.
    #[inline]
    pub fn read_clock(&mut self) -> u64 {
        let time_of_keys = self.keyspace.now();
        let (now, now_ns) = self.time.source.now(&mut self.time.clocks.nanos);
        self.set_clock(now);
        if self.running.is_at_barrier() {
            self.set_time_of_keys(time_of_keys);
        }
        self.stats.last_instant_ns = now_ns;
        now_ns
    }

    /// Prepares for requests that follow other work than a call. That work does not count for their durations, and the
    /// clock includes it.
    #[inline]
    pub fn begin_requests(&mut self) {
        self.stats.last_instant_ns = self.time.nanos.now_ns();
        self.advance_clock();
    }

    /// Sets the clock again if the last call has ended in a later millisecond. Only allowed between requests.
    #[inline]
    pub fn advance_clock(&mut self) {
        if self.time.source.is_behind(self.stats.last_instant_ns) {
            self.read_clock_again();
        }
    }

    #[cold]
    #[inline(never)]
    fn read_clock_again(&mut self) {
        // The parts of a split request have one time.
        if self.log.journal.ordering.is_in_part() {
            return;
        }
        self.read_clock();
        if let Some(order) = &mut self.time.order
            && self.stats.turn_ns() > (if order.is_pinned { SLOW_PINNED_TURN_NS } else { SLOW_TURN_NS })
        {
            order.pass(self.time.clocks.clock.unix());
            if !self.running.is_at_barrier() {
                self.reset_time_of_keys();
            }
        }
    }

    /// Sets the time for everything that runs from now on.
    #[inline]
    pub fn set_clock(&mut self, clock: Clock) {
        self.time.clocks.clock = clock;
        self.reset_time_of_keys();
        self.keyspace.expires_nothing = self.view.hides_data();
        self.keyspace.is_dumping = self.key_users.key_moves.is_active();
    }

    /// Sets the time of the next requests in the order. The slots must be spread.
    #[inline]
    pub fn set_order_time(&mut self, time: UnixMillis, is_pinned: bool) {
        // The wall clock may have been set back.
        let slow_until =
            self.time.order.map_or(UnixMillis(0), |last| last.slow_until.min(self.time.clocks.clock.unix()));
        let activity_count = self.activity_count();
        self.time.order = Some(OrderTime { time, is_pinned, slow_until, seen: self.seen_time(), activity_count });
        if !self.running.is_at_barrier() {
            self.reset_time_of_keys();
        }
    }

    /// Lets keys expire by the time of the next request.
    #[inline(always)]
    pub fn reset_time_of_keys(&mut self) {
        let now = self.time.clocks.clock.unix();
        let Some(mut order) = self.time.order else { return self.set_time_of_keys(now) };
        let (seen, activity_count) = (self.seen_time(), self.activity_count());
        // The wall clock may have been set back. That of another core may be slightly ahead.
        order.seen = if seen.since(now) > LAG_MAX_MS { now } else { seen };
        order.activity_count = activity_count;
        self.time.order = Some(order);
        let time = order.time.max(order.slow_until);
        let is_late = now.since(time) > LAG_MAX_MS;
        let expiry_time = if is_late && !order.is_pinned { now } else { time };
        let request_time = order.seen.max(if is_late { now } else { time });
        self.set_time_of_keys(request_time);
        self.keyspace.expire_as_of(expiry_time);
    }

    /// The latest time that a request has seen with this core's keys since the slots were spread, or 0.
    #[inline]
    pub fn seen_time(&self) -> UnixMillis {
        match self.time.order {
            Some(order) if order.activity_count == self.activity_count() => order.seen,
            Some(order) => order.seen.max(self.keyspace.now()),
            None => UnixMillis(0),
        }
    }

    /// Grows with each command, and with each part of a split write.
    #[inline]
    fn activity_count(&self) -> u64 {
        self.stats.commands_processed.wrapping_add(self.keyspace.stats.dirty)
    }

    /// Sets the time by which keys expire.
    #[inline]
    pub fn set_time_of_keys(&mut self, now: UnixMillis) {
        // On a replica, an expired key stays until the primary removes it. A suspended script may still need it.
        let keeps_expired = self.view.replication.role.is_replica()
            || self.view.config.import_mode
            || self.scripting.parked.is_busy()
            || self.stalls.is_paused(self.time.clocks.clock.unix());
        self.keyspace.set_clock(now, keeps_expired);
    }
}

impl OrderTime {
    fn pass(&mut self, end: UnixMillis) {
        self.slow_until = self.slow_until.max(end);
    }
}
