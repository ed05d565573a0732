//! The time that the requests of a core see.
//!
//! A request sees the millisecond in which it begins, however long the earlier requests of its turn have taken. So a lock
//! or an expiry never counts from a time before its request was sent. Within a script or a transaction the time stands
//! still, as in Redis.
//!
//! While the slots are spread, keys expire by the time of a request's place in the order. So all cores agree on it.
//!
//! Each call is timed anyway, so one comparison after a request tells whether the clock must be set again.

use super::core::Core;
use crate::base::clock::{Clock, UnixMillis};

/// A request that runs more than this after its place in the order sees the present time, unless it is pinned. Otherwise a
/// key could expire before the reply that has set it.
const LAG_MAX_MS: i64 = 10;

/// The time that belongs to a core's place in the order.
#[derive(Clone, Copy, Debug)]
pub struct OrderTime {
    pub time: UnixMillis,
    /// Other cores run requests of the same connection at this time.
    pub is_pinned: bool,
}

impl Core {
    /// Sets the clock to the present time, and returns the reading of `nanos`. Only allowed between requests. At the
    /// barrier keys keep their time, because the steps there can belong to one transaction.
    #[inline]
    pub fn read_clock(&mut self) -> u64 {
        let time_of_keys = self.keyspace.now();
        let (now, now_ns) = self.core_clock.now(&mut self.nanos);
        self.set_clock(now);
        if self.pause.is_at_barrier {
            self.set_time_of_keys(time_of_keys);
        }
        self.stats.last_instant_ns = now_ns;
        now_ns
    }

    /// Prepares for requests that follow other work than a call. That work does not count for their durations, and the
    /// clock includes it.
    #[inline]
    pub fn begin_requests(&mut self) {
        self.stats.last_instant_ns = self.nanos.now_ns();
        self.advance_clock();
    }

    /// Sets the clock again if the last call has ended in a later millisecond. Only allowed between requests.
    #[inline]
    pub fn advance_clock(&mut self) {
        if self.core_clock.is_behind(self.stats.last_instant_ns) {
            self.read_clock_again();
        }
    }

    #[cold]
    #[inline(never)]
    fn read_clock_again(&mut self) {
        self.read_clock();
    }

    /// Sets the time for everything that runs from now on.
    #[inline]
    pub fn set_clock(&mut self, clock: Clock) {
        self.clock = clock;
        self.reset_time_of_keys();
        self.keyspace.expires_nothing = self.hides_data();
        self.keyspace.is_dumping = self.key_moves.is_active();
    }

    /// Sets the time of the next requests in the order. `None` while the slots are not spread.
    #[inline]
    pub fn set_order_time(&mut self, time: Option<OrderTime>) {
        self.order_time = time;
        if !self.pause.is_at_barrier {
            self.reset_time_of_keys();
        }
    }

    /// Lets keys expire by the time of the next request.
    #[inline]
    pub fn reset_time_of_keys(&mut self) {
        let now = self.clock.unix();
        let in_order = self.order_time.filter(|order| order.is_pinned || now.since(order.time) <= LAG_MAX_MS);
        self.set_time_of_keys(in_order.map_or(now, |order| order.time));
    }

    /// Sets the time by which keys expire.
    #[inline]
    pub fn set_time_of_keys(&mut self, now: UnixMillis) {
        // On a replica, an expired key stays until the primary removes it. A suspended script may still need it.
        let keeps_expired = self.replication.role.is_replica()
            || self.config.import_mode
            || self.is_busy()
            || self.pause.until(self.clock.unix()).is_some();
        self.keyspace.set_clock(now, keeps_expired);
    }
}
