//! Slows the writers of a primary down while a replica reads its stream more slowly than they write.
//!
//! Core 0 has a [`DrainMeter`] for each replica. When the stream piles up for one, the meter measures how fast that
//! replica reads, and gives the rate at which the node may write. Each core keeps to its share of the lowest such rate
//! with a [`WriteBudget`].
//!
//! Only bytes that a replica has read change its measured rate. So a replica that stalls never lowers the limit, and
//! after [`STALL_MS`] it sets none. Then `client-output-buffer-limit` closes its link, as in Redis.

use crate::base::clock::MonotonicMillis;
use crate::config::{OutputLimit, OutputLimits};

/// The bytes that wait for a slow replica while writers go at its speed. It is more than a full socket frees in one
/// step, so the replica always has something to read.
const TARGET_BYTES: u64 = 4 << 20;
/// A replica that has read nothing for this long has stalled.
const STALL_MS: i64 = 1000;
/// The shortest time over which a rate is measured.
const WINDOW_MS: i64 = 100;
/// Writers always get this many bytes a second. A replica that reads less loses its link in the end.
const RATE_MIN: u64 = 256 << 10;
/// A core can save up the budget of this long a time, and owes at most that of `DEBT_MAX_US`.
const CREDIT_MAX_US: i64 = 10_000;
const DEBT_MAX_US: i64 = 1_000_000;

/// Measures how fast one replica reads, while it is behind.
#[derive(Clone, Copy, Debug, Default)]
pub struct DrainMeter(Option<Drain>);

#[derive(Clone, Copy, Debug)]
struct Drain {
    /// In bytes a second.
    rate: u64,
    /// When the replica's socket last took bytes, and the offset that it had then.
    last: Progress,
    /// Where the next measurement begins. `None` until the socket has taken something.
    window: Option<Progress>,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    at: MonotonicMillis,
    offset: u64,
}

impl DrainMeter {
    /// Returns the bytes a second that the node may write, or `None` if this replica sets no limit. Its socket has taken
    /// the stream up to `offset`, and has not taken `waiting_bytes` that it was offered.
    pub fn update(&mut self, at: MonotonicMillis, offset: u64, waiting_bytes: u64, limit: OutputLimit) -> Option<u64> {
        let limits = [limit.hard_bytes, limit.soft_bytes].into_iter().filter(|bytes| *bytes > 0);
        let target_bytes = limits.map(|bytes| bytes / 4).fold(TARGET_BYTES, u64::min);
        if waiting_bytes <= target_bytes / 2 {
            self.0 = None;
            return None;
        }
        let now = Progress { at, offset };
        // Until it is known whether the replica is slow or has stalled, writers fill at most half of its limit.
        let hard_bytes = if limit.hard_bytes > 0 { limit.hard_bytes } else { OutputLimits::DEFAULT.replica.hard_bytes };
        let drain = self.0.get_or_insert(Drain { rate: hard_bytes / 2, last: now, window: None });
        if offset > drain.last.offset {
            drain.advance(now);
        }
        // From twice the replica's rate at half of the target, to half of its rate at twice the target.
        let rate = drain.rate.saturating_mul(target_bytes) / waiting_bytes;
        (at.since(drain.last.at) <= STALL_MS).then(|| rate.max(drain.rate / 2).max(RATE_MIN))
    }
}

impl Drain {
    fn advance(&mut self, now: Progress) {
        let has_stalled = now.at.since(self.last.at) > STALL_MS;
        self.last = now;
        match self.window.filter(|_| !has_stalled) {
            Some(begin) if now.at.since(begin.at) < WINDOW_MS => return,
            Some(begin) => self.rate = (now.offset - begin.offset) * 1000 / now.at.since(begin.at).unsigned_abs(),
            None => {}
        }
        self.window = Some(now);
    }
}

/// The node's limit as the cores know it, on core 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteLimit {
    /// In bytes a second.
    pub rate: Option<u64>,
    /// How long there has been a limit since the node started.
    pub limited_ms: u64,
    updated: MonotonicMillis,
}

impl WriteLimit {
    /// Takes over a new rate unless it is close to the old one. Returns true if the cores must be told.
    pub fn update(&mut self, now: MonotonicMillis, rate: Option<u64>) -> bool {
        let passed_ms = now.since(std::mem::replace(&mut self.updated, now));
        self.limited_ms += self.rate.map_or(0, |_| passed_ms.unsigned_abs());
        let is_close = self.rate.zip(rate).map_or(self.rate == rate, |(old, new)| old.abs_diff(new) <= old / 8);
        if !is_close {
            self.rate = rate;
        }
        !is_close
    }
}

/// What one core may still write: a token bucket. A write is never held back. Its client waits afterwards, while the
/// core is in debt.
#[derive(Clone, Copy, Debug)]
pub struct WriteBudget {
    /// In bytes a second, at least 1.
    rate: u64,
    /// The monotonic time at which the bytes up to `position` are paid for.
    paid_at_us: i64,
    /// The bytes that the core had recorded at the last look.
    position: u64,
}

impl WriteBudget {
    /// A budget without debt, for a core that has recorded `position` bytes so far.
    pub fn new(rate: u64, now_us: u64, position: u64) -> WriteBudget {
        WriteBudget { rate: rate.max(1), paid_at_us: now_us.cast_signed(), position }
    }

    /// Changes the rate, in bytes a second. The debt keeps its size in bytes.
    pub fn set_rate(&mut self, rate: u64, now_us: u64) {
        let debt_us = (self.paid_at_us - now_us.cast_signed()).max(0);
        let debt_bytes = debt_us.unsigned_abs().saturating_mul(self.rate) / 1_000_000;
        self.paid_at_us -= debt_us;
        self.rate = rate.max(1);
        self.charge(debt_bytes, now_us);
    }

    /// Charges what the core has recorded up to `position`. Returns true if writers must wait.
    pub fn is_spent(&mut self, now_us: u64, position: u64) -> bool {
        let bytes = position.saturating_sub(self.position);
        // A single small write costs less than a microsecond, so it is charged together with the next ones.
        if bytes.saturating_mul(1_000_000) >= self.rate.saturating_mul(64) {
            self.position = position;
            self.charge(bytes, now_us);
        }
        self.paid_at_us > now_us.cast_signed()
    }

    /// Charges bytes of the stream that the core has not recorded.
    pub fn charge(&mut self, bytes: u64, now_us: u64) {
        let cost_us = (bytes.saturating_mul(1_000_000) / self.rate).min(DEBT_MAX_US.unsigned_abs()).cast_signed();
        let now_us = now_us.cast_signed();
        self.paid_at_us = (self.paid_at_us.max(now_us - CREDIT_MAX_US) + cost_us).min(now_us + DEBT_MAX_US);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const LIMIT: OutputLimit = OutputLimits::DEFAULT.replica;

    /// A primary whose writers want 300 MB a second, and a replica whose socket takes the stream in steps of 1 MB.
    #[derive(Default)]
    struct Model {
        meter: DrainMeter,
        limit: WriteLimit,
        budget: Option<WriteBudget>,
        now_ms: u64,
        written: u64,
        read: u64,
        waiting_max: u64,
    }

    impl Model {
        /// Runs for a time in which the replica reads `rate` bytes a second. Returns what is written meanwhile.
        fn run(&mut self, duration_ms: u64, rate: u64) -> u64 {
            let before = self.written;
            for _ in 0..duration_ms {
                self.now_ms += 1;
                let (now, now_us) = (MonotonicMillis(self.now_ms.cast_signed()), self.now_ms * 1000);
                self.read = (self.read + rate / 1000).min(self.written);
                let offset = self.read / MB * MB;
                self.waiting_max = self.waiting_max.max(self.written - offset);
                if self.limit.update(now, self.meter.update(now, offset, self.written - offset, LIMIT)) {
                    self.budget = self.limit.rate.map(|rate| {
                        let mut budget = self.budget.unwrap_or(WriteBudget::new(rate, now_us, self.written));
                        budget.set_rate(rate, now_us);
                        budget
                    });
                }
                for _ in 0..300 {
                    if !self.budget.as_mut().is_some_and(|budget| budget.is_spent(now_us, self.written)) {
                        self.written += MB / 1000;
                    }
                }
            }
            self.written - before
        }
    }

    #[test]
    fn a_replica_that_keeps_up_sets_no_limit() {
        let mut model = Model::default();
        assert!(model.run(1000, 400 * MB) > 299 * MB);
        assert_eq!(model.limit.limited_ms, 0);
    }

    #[test]
    fn writers_go_at_the_speed_of_a_slow_replica_which_stays_within_its_limits() {
        for rate in [3 * MB, 20 * MB, 150 * MB] {
            let mut model = Model::default();
            model.run(40_000, rate);
            assert!(model.waiting_max < LIMIT.soft_bytes, "{} at {rate}", model.waiting_max);
            model.waiting_max = 0;
            assert!(model.run(20_000, rate).abs_diff(20 * rate) < 4 * MB);
            assert!(model.waiting_max < 2 * TARGET_BYTES, "{} at {rate}", model.waiting_max);
        }
    }

    #[test]
    fn a_stalled_replica_slows_writers_for_a_second_and_never_stops_them() {
        let mut model = Model::default();
        model.run(100, 400 * MB);
        assert!((0..10).all(|_| model.run(100, 0) > 6 * MB));
        model.run(50, 0);
        assert!(model.run(100, 0) > 29 * MB && model.limit.rate.is_none());
        assert!((1000..1010).contains(&model.limit.limited_ms), "{}", model.limit.limited_ms);
    }

    #[test]
    fn a_replica_that_reads_again_catches_up_while_writers_get_half_of_its_speed() {
        let mut model = Model::default();
        model.run(1500, 0);
        assert!(model.run(1000, 200 * MB) > 90 * MB);
        model.run(2000, 200 * MB);
        assert!(model.written - model.read < 2 * TARGET_BYTES);
    }

    #[test]
    fn one_large_write_holds_writers_for_a_second_at_most() {
        let mut budget = WriteBudget::new(MB, 0, 0);
        assert!(budget.is_spent(0, 512 * MB) && budget.is_spent(999_999, 512 * MB));
        assert!(!budget.is_spent(1_000_000, 512 * MB));
    }
}
