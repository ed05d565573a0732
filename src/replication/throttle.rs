//! Slows the writers of a primary down while a replica reads its stream more slowly than they write.
//!
//! Core 0 has a [`DrainMeter`] for each replica. When the stream piles up for one, the meter measures how fast that
//! replica reads, and gives the rate at which the node may write. Each core keeps to its share of the lowest such rate
//! with a [`WriteBudget`].
//!
//! At first a slow replica and a frozen one look alike: the host of a frozen one still takes up to 32 MB. So a replica sets a
//! limit only once it has acknowledged more of the stream, once its host has taken bytes for [`STEADY_MS`], or while its output
//! limit is in danger. After [`STALL_MS`] without progress it sets none. Then `client-output-buffer-limit` closes its
//! link, as in Redis.

use std::ops::RangeInclusive;

use crate::base::clock::MonotonicMillis;
use crate::base::hash::HashMap;
use crate::config::{OutputLimit, OutputLimits};

/// The bytes that wait for a slow replica while writers go at its speed. It is more than a full socket frees in one
/// step, so the replica always has something to read.
const TARGET_BYTES: u64 = 4 << 20;
/// A replica that has read nothing for this long has stalled. Acknowledgements may be a second apart, and count longer.
const STALL_MS: i64 = 1000;
const ACKED_STALL_MS: i64 = 1500;
/// The host of a frozen replica does not take bytes steadily for so long. A replica acknowledges nothing within one large value.
const STEADY_MS: i64 = 2000;
/// Within so many seconds, a replica has stalled or its rate is known.
const PROOF_S_MAX: u64 = 5;
/// The shortest time over which a rate is measured.
const WINDOW_MS: i64 = 100;
/// A replica that reads the stream leaves writers this many bytes a second. One that reads less loses its link in the end.
const RATE_MIN: u64 = 256 << 10;
/// A core can save up the budget of this long a time, and owes at most that of `DEBT_MAX_US`.
const CREDIT_MAX_US: i64 = 10_000;
const DEBT_MAX_US: i64 = 1_000_000;

/// Writes wait before they run while the core owes the budget of this long a time.
const DEEP_DEBT_US: i64 = 100_000;
/// The range of what a client may write in a second without waiting. The least is enough for Sentinel's messages.
const ALLOWANCE_BYTES: RangeInclusive<u64> = 512..=16 << 10;

/// What a replica has of the stream.
pub struct Reading<F> {
    /// The bytes that its socket was offered and has not taken.
    pub waiting_bytes: u64,
    /// Returns the offset up to which its host has received the stream. This costs a system call.
    pub received_offset: F,
    pub acked_offset: Option<u64>,
}

/// Measures how fast one replica reads, while it is behind.
#[derive(Clone, Copy, Debug, Default)]
pub struct DrainMeter(Option<Drain>);

#[derive(Clone, Copy, Debug)]
struct Drain {
    /// In bytes a second.
    rate: u64,
    /// When the replica's host last received bytes, and the offset that it had then.
    last: Progress,
    /// Where the next measurement begins. `None` until the host has received something.
    window: Option<Progress>,
    acked_offset: Option<u64>,
    /// The replica has shown that it is not frozen, or that cannot be waited for.
    is_reading: bool,
    /// Since when its host has taken bytes without a stall.
    steady_since: MonotonicMillis,
    /// From then on the replica counts as stalled, unless it gets on.
    stalls_at: MonotonicMillis,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    at: MonotonicMillis,
    offset: u64,
}

impl DrainMeter {
    /// Returns the bytes a second that the node may write, or `None` if this replica sets no limit.
    pub fn update(
        &mut self,
        at: MonotonicMillis,
        reading: Reading<impl Fn() -> u64>,
        limit: OutputLimit,
    ) -> Option<u64> {
        let limits = || [limit.hard_bytes, limit.soft_bytes].into_iter().filter(|bytes| *bytes > 0);
        let target_bytes = limits().map(|bytes| bytes / 4).fold(TARGET_BYTES, u64::min);
        if reading.waiting_bytes <= target_bytes / 2 {
            self.0 = None;
            return None;
        }
        let (now, acked_offset) = (Progress { at, offset: (reading.received_offset)() }, reading.acked_offset);
        // Until the replica has stalled or its rate is known, writers get half of its lower limit in a second.
        let default_bytes = OutputLimits::DEFAULT.replica.soft_bytes;
        let first_rate = limits().min().unwrap_or(default_bytes);
        let cautious_rate = first_rate.min(default_bytes);
        // One that may be frozen slows nobody while the hard limit has room for that, and the soft one leaves time.
        let spare_bytes = match limit.hard_bytes {
            _ if limit.soft_bytes > 0 && limit.soft_seconds < PROOF_S_MAX => 0,
            0 => u64::MAX,
            hard_bytes => (hard_bytes - cautious_rate) / 3 * 2,
        };
        let drain = self.0.get_or_insert(Drain {
            rate: first_rate,
            last: now,
            window: None,
            acked_offset,
            // A client of SYNC never acknowledges.
            is_reading: spare_bytes == 0 || acked_offset.is_none(),
            steady_since: at,
            stalls_at: at.plus(STALL_MS),
        });
        // The last bytes that the host of a stalled replica has taken do not show how fast the replica reads afterwards.
        if at > drain.stalls_at && !drain.is_reading {
            (drain.rate, drain.window, drain.steady_since) = (first_rate, None, at);
        }
        if now.offset > drain.last.offset {
            drain.advance(now);
        }
        // A host with a large receive buffer opens its window seldom. Acknowledgements show that the replica still reads.
        if acked_offset > std::mem::replace(&mut drain.acked_offset, acked_offset) {
            (drain.stalls_at, drain.is_reading) = (at.plus(ACKED_STALL_MS), true);
        }
        let base_rate = match () {
            () if at > drain.stalls_at => return None,
            () if drain.is_reading => drain.rate,
            () if reading.waiting_bytes > spare_bytes => cautious_rate,
            () => return None,
        };
        // From twice the replica's rate at half of the target, to half of its rate at twice the target.
        let rate = base_rate.saturating_mul(target_bytes) / reading.waiting_bytes;
        Some(rate.max(base_rate / 2).max(RATE_MIN))
    }

    /// Whether the replica is behind, and is known to read faster than the limit lets the node write.
    pub fn is_catching_up(&self, now: MonotonicMillis) -> bool {
        let is_faster = |drain: &Drain| drain.is_reading && drain.window.is_some() && drain.rate > RATE_MIN;
        self.0.is_some_and(|drain| is_faster(&drain) && now <= drain.stalls_at)
    }
}

impl Drain {
    fn advance(&mut self, now: Progress) {
        let has_stalled = now.at > self.stalls_at;
        self.last = now;
        self.stalls_at = self.stalls_at.max(now.at.plus(STALL_MS));
        match self.window.filter(|_| !has_stalled) {
            Some(begin) if now.at.since(begin.at) < WINDOW_MS => return,
            Some(begin) => self.rate = (now.offset - begin.offset) * 1000 / now.at.since(begin.at).unsigned_abs(),
            None => {}
        }
        self.window = Some(now);
        self.is_reading |= self.rate > RATE_MIN && now.at.since(self.steady_since) >= STEADY_MS;
    }
}

/// The limits for the writes of the node, in bytes a second. Each has its own rule, so both apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// A replica reads more slowly than the clients write.
    pub lag: Option<u64>,
    /// A full synchronisation would overflow again. Each writer keeps half of its rate, whatever the sum (`sync_throttle`).
    pub full_sync: Option<u64>,
}

impl Limits {
    /// The lower one, if there is any.
    pub fn lowest(self) -> Option<u64> {
        self.lag.into_iter().chain(self.full_sync).min()
    }
}

/// The node's limit as the cores know it, on core 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteLimit {
    pub current: Limits,
    /// How long there has been a limit since the node started.
    pub limited_ms: u64,
    updated: MonotonicMillis,
}

impl WriteLimit {
    /// Takes over new limits unless they are close to the old ones. Returns true if the cores must be told.
    pub fn update(&mut self, now: MonotonicMillis, limits: Limits) -> bool {
        let passed_ms = now.since(std::mem::replace(&mut self.updated, now));
        self.limited_ms += self.current.lowest().map_or(0, |_| passed_ms.unsigned_abs());
        let is_near = |old: Option<u64>, new: Option<u64>| {
            old.zip(new).map_or(old == new, |(old, new)| old.abs_diff(new) <= old / 8)
        };
        let is_close = is_near(self.current.lag, limits.lag) && is_near(self.current.full_sync, limits.full_sync);
        if !is_close {
            self.current = limits;
        }
        !is_close
    }
}

/// What one core may still write: a token bucket. Only after a write is its size in the stream known, so its client
/// waits afterwards, while the core is in debt.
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

    /// Whether the core owes so much that it is not enough to let clients wait after their writes. That happens if each
    /// connection writes only once.
    pub fn is_deep_in_debt(&self, now_us: u64) -> bool {
        self.paid_at_us > now_us.cast_signed() + DEEP_DEBT_US
    }

    fn charge(&mut self, bytes: u64, now_us: u64) {
        let cost_us = (bytes.saturating_mul(1_000_000) / self.rate).min(DEBT_MAX_US.unsigned_abs()).cast_signed();
        let now_us = now_us.cast_signed();
        self.paid_at_us = (self.paid_at_us.max(now_us - CREDIT_MAX_US) + cost_us).min(now_us + DEBT_MAX_US);
    }
}

/// What the clients have written on one core in the present second. Those that write little never wait, or the renewal
/// of a lock and Sentinel's PING would stand in line behind all bulk writers.
#[derive(Debug, Default)]
pub struct Allowances {
    second: u64,
    /// By client id.
    written_bytes: HashMap<u64, u64>,
    /// How many clients have written in the second before.
    writers_count: usize,
}

impl Allowances {
    /// What one client may write in a second without waiting. All allowances together take half of the budget.
    pub fn each_bytes(&self, budget: &WriteBudget) -> u64 {
        let writers_count = self.writers_count.max(self.written_bytes.len()).max(1) as u64;
        (budget.rate / 2 / writers_count).clamp(*ALLOWANCE_BYTES.start(), *ALLOWANCE_BYTES.end())
    }

    /// Notes a write of a client. Returns what it has written in this second.
    pub fn add(&mut self, now_us: u64, client_id: u64, bytes: u64) -> u64 {
        if std::mem::replace(&mut self.second, now_us / 1_000_000) != self.second {
            self.writers_count = std::mem::take(&mut self.written_bytes).len();
        }
        let written_bytes = self.written_bytes.entry(client_id).or_default();
        *written_bytes += bytes;
        *written_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const STEP_BYTES: u64 = MB / 4;
    const LIMIT: OutputLimit = OutputLimits::DEFAULT.replica;

    /// A primary with writers, and a replica whose host takes the stream in steps of 256 KB.
    #[derive(Default)]
    struct Model {
        /// The MB that the writers want to write in a second. The default is 300.
        wanted_mb: Option<u64>,
        /// The replica's host reads, but the replica acknowledges nothing.
        is_silent: bool,
        /// The replica acknowledges once a second like Redis, and not with each tick.
        is_redis: bool,
        output_limit: Option<OutputLimit>,
        meter: DrainMeter,
        limit: WriteLimit,
        budget: Option<WriteBudget>,
        now_ms: u64,
        written: u64,
        read: u64,
        acked: u64,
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
                let offset = self.read / STEP_BYTES * STEP_BYTES;
                self.waiting_max = self.waiting_max.max(self.written - offset);
                let acked_offset = Some(self.acked);
                if rate > 0 && !self.is_silent && self.now_ms.is_multiple_of(if self.is_redis { 1000 } else { 100 }) {
                    self.acked = self.read;
                }
                let reading =
                    Reading { waiting_bytes: self.written - offset, received_offset: || offset, acked_offset };
                let limit = Limits {
                    lag: self.meter.update(now, reading, self.output_limit.unwrap_or(LIMIT)),
                    full_sync: None,
                };
                if self.limit.update(now, limit) {
                    self.budget = self.limit.current.lag.map(|rate| {
                        let mut budget = self.budget.unwrap_or(WriteBudget::new(rate, now_us, self.written));
                        budget.set_rate(rate, now_us);
                        budget
                    });
                }
                for _ in 0..self.wanted_mb.unwrap_or(300) {
                    if self.budget.as_mut().is_some_and(|budget| budget.is_spent(now_us, self.written)) {
                        break;
                    }
                    self.written += MB / 1000;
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
        // Redis looks frozen for so long that only the hard limit can hold. The soft one spares it while it catches up.
        let (hard, soft) = (LIMIT.hard_bytes, LIMIT.soft_bytes);
        let speeds = [(MB / 2, 700), (3 * MB, 120), (20 * MB, 20), (150 * MB, 5)];
        for ((rate, settling_s), is_redis) in speeds.into_iter().flat_map(|speed| [(speed, false), (speed, true)]) {
            let (mut model, limit_bytes) = (Model { is_redis, ..Model::default() }, if is_redis { hard } else { soft });
            model.run(3000, rate);
            for _ in 0..settling_s {
                let is_spared = model.meter.is_catching_up(MonotonicMillis(model.now_ms.cast_signed()));
                assert!(is_spared || model.written - model.read < soft, "at {rate}");
                model.run(1000, rate);
            }
            assert!(model.waiting_max < limit_bytes, "{} at {rate}", model.waiting_max);
            model.waiting_max = 0;
            assert!(model.run(5000, rate).abs_diff(5 * rate) < 4 * MB);
            assert!(model.waiting_max < 2 * TARGET_BYTES, "{} at {rate}", model.waiting_max);
        }
    }

    #[test]
    fn a_slow_replica_stays_within_its_limit_while_a_large_value_keeps_it_from_acknowledging() {
        let mut model = Model { wanted_mb: Some(25), written: 150 * MB, is_silent: true, ..Model::default() };
        model.run(18_000, 8 * MB);
        assert!(model.waiting_max < 200 * MB, "{}", model.waiting_max);
    }

    #[test]
    fn a_slow_replica_stays_below_a_soft_limit_without_seconds() {
        let limit = OutputLimit { soft_bytes: 32 * MB, soft_seconds: 0, ..LIMIT };
        let mut model = Model { output_limit: Some(limit), ..Model::default() };
        model.run(10_000, 3 * MB);
        assert!(model.waiting_max < limit.soft_bytes, "{}", model.waiting_max);
    }

    #[test]
    fn a_frozen_replica_slows_no_writer_although_its_host_still_takes_some_bytes() {
        for limit in [LIMIT, OutputLimit { soft_bytes: 0, soft_seconds: 0, ..LIMIT }] {
            let mut model = Model { wanted_mb: Some(80), output_limit: Some(limit), ..Model::default() };
            model.run(1001, 400 * MB);
            model.is_silent = true;
            model.run(500, 64 * MB);
            model.run(300, MB);
            model.run(1200, 0);
            assert_eq!(model.limit.limited_ms, 0);
            model.is_silent = false;
            assert!((0..10).all(|_| model.run(100, 400 * MB) > 3 * MB));
        }
    }

    #[test]
    fn writers_that_fill_half_of_a_frozen_replicas_limit_are_slowed_for_the_rest_of_a_second() {
        let mut model = Model::default();
        model.run(1001, 400 * MB);
        assert!((0..10).all(|_| model.run(100, 0) > 3 * MB));
        model.run(50, 0);
        assert!(model.run(100, 0) > 29 * MB && model.limit.current.lag.is_none());
        assert!((560..600).contains(&model.limit.limited_ms), "{}", model.limit.limited_ms);
    }

    #[test]
    fn a_replica_that_reads_again_catches_up_while_writers_get_half_of_its_speed() {
        let mut model = Model::default();
        model.run(1300, 0);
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
