//! The last resort for a full synchronisation: heavy writers are slowed down to about half of their own rate.
//!
//! Core 0 has a [`SyncThrottle`] for a replica whose last attempt has overflowed (`overflows`). While that acts, each core
//! paces its clients with [`WriterPaces`].

use crate::base::clock::MonotonicMillis;
use crate::base::hash::HashMap;
use crate::config::OutputLimit;

/// Writers keep this percentage of their rate. The margin above half is for the error of the measurement.
const KEPT_PERCENT: u64 = 55;
/// A client that writes no more than this in a second never waits.
const LIGHT_BYTES: u64 = 16 << 10;
/// A writer is measured for a second. It can save up the budget of a second, and owes at most that of a second.
const SECOND_US: u64 = 1_000_000;
/// A writer that has paused for so long is measured again.
const FORGET_AFTER_US: u64 = 10 * SECOND_US;
/// The node's rate counts as known when it has been measured for so long.
const MEASURE_MS: u64 = 2000;

/// Decides when the writers are slowed down for one attempt.
#[derive(Clone, Copy, Debug, Default)]
pub struct SyncThrottle {
    /// When the snapshot began, and the replication offset then.
    begin: Option<(MonotonicMillis, u64)>,
    /// The result of [`SyncThrottle::update`], once it stays as it is.
    rate: Option<u64>,
}

impl SyncThrottle {
    /// Returns the bytes a second that the node should write, or `None` until a quarter of the replica's limit is used.
    /// `offset` is the end of the backlog.
    pub fn update(&mut self, now: MonotonicMillis, offset: u64, waiting_bytes: u64, limit: OutputLimit) -> Option<u64> {
        let (begun, begin_offset) = *self.begin.get_or_insert((now, offset));
        let limit_bytes = [limit.hard_bytes, limit.soft_bytes].into_iter().find(|bytes| *bytes > 0)?;
        if self.rate.is_some() || waiting_bytes <= limit_bytes / 4 {
            return self.rate;
        }
        let passed_ms = now.since(begun).unsigned_abs().max(1);
        let rate = (offset.saturating_sub(begin_offset).saturating_mul(10 * KEPT_PERCENT) / passed_ms).max(LIGHT_BYTES);
        self.rate = (passed_ms >= MEASURE_MS).then_some(rate);
        Some(rate)
    }
}

/// The clients that write on one core.
#[derive(Debug, Default)]
pub struct WriterPaces {
    /// The core's part of the node's rate, in bytes a second. A heavy writer gets at least an equal share of it, so that
    /// one which was measured at a quiet moment is not held to that.
    core_rate: u64,
    /// By client id.
    writers: HashMap<u64, Writer>,
    heavy_count: u64,
    /// When paused writers were last forgotten, in monotonic microseconds like all times here.
    pruned_us: u64,
}

#[derive(Debug)]
struct Writer {
    last_write_us: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The bytes of the second that has begun at `begun_us`. With `is_heavy`, they will count as the writer's rate.
    Counted { begun_us: u64, bytes: u64, is_heavy: bool },
    /// A token bucket: the bytes a second, and when the writes so far are paid for.
    Paced { rate: u64, paid_at_us: u64 },
}

impl WriterPaces {
    pub fn new(core_rate: u64) -> WriterPaces {
        WriterPaces { core_rate, ..WriterPaces::default() }
    }

    pub fn set_core_rate(&mut self, core_rate: u64) {
        self.core_rate = core_rate;
    }

    /// Charges a client for the bytes that it has just written. Returns true if it must wait.
    pub fn charge(&mut self, now_us: u64, client_id: u64, new_bytes: u64) -> bool {
        self.forget_paused(now_us);
        let count_anew = |is_heavy| Stage::Counted { begun_us: now_us, bytes: 0, is_heavy };
        let writer = self.writers.entry(client_id).or_insert(Writer { last_write_us: 0, stage: count_anew(false) });
        writer.last_write_us = now_us;
        match writer.stage {
            Stage::Counted { begun_us, is_heavy: false, .. } if now_us >= begun_us + SECOND_US => {
                writer.stage = count_anew(false);
            }
            Stage::Counted { begun_us, bytes, is_heavy: true } if now_us >= begun_us + SECOND_US => {
                writer.stage = Stage::Paced { rate: bytes.saturating_mul(KEPT_PERCENT) / 100, paid_at_us: now_us };
                self.heavy_count += 1;
            }
            _ => {}
        }
        match &mut writer.stage {
            Stage::Counted { begun_us, bytes, is_heavy } => {
                *bytes += new_bytes;
                if *bytes > LIGHT_BYTES && !std::mem::replace(is_heavy, true) {
                    *begun_us = now_us;
                }
                false
            }
            Stage::Paced { rate, paid_at_us } => {
                let rate = (*rate).max(self.core_rate / self.heavy_count).max(LIGHT_BYTES);
                let cost_us = new_bytes.saturating_mul(SECOND_US) / rate;
                *paid_at_us = ((*paid_at_us).max(now_us.saturating_sub(SECOND_US)) + cost_us).min(now_us + SECOND_US);
                *paid_at_us > now_us
            }
        }
    }

    /// Whether a client must go on waiting.
    pub fn is_in_debt(&self, now_us: u64, client_id: u64) -> bool {
        let stage = self.writers.get(&client_id).map(|writer| &writer.stage);
        matches!(stage, Some(Stage::Paced { paid_at_us, .. }) if *paid_at_us > now_us)
    }

    fn forget_paused(&mut self, now_us: u64) {
        if now_us >= self.pruned_us + SECOND_US {
            self.pruned_us = now_us;
            self.writers.retain(|_, writer| now_us < writer.last_write_us + FORGET_AFTER_US);
            let heavy = self.writers.values().filter(|writer| matches!(writer.stage, Stage::Paced { .. }));
            self.heavy_count = heavy.count() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets clients write `(bytes, period in milliseconds)` for a minute. Returns the percentage of its rate that each has kept.
    fn kept_percents<const N: usize>(core_rate: u64, loads: [(u64, u64); N]) -> [u64; N] {
        let mut paces = WriterPaces::new(core_rate);
        let (mut counts, mut due_ms) = ([0; N], [0; N]);
        for now_ms in 0..60_000 {
            for (id, (bytes, period_ms)) in loads.into_iter().enumerate() {
                if now_ms >= due_ms[id] && !paces.is_in_debt(now_ms * 1000, id as u64) {
                    paces.charge(now_ms * 1000, id as u64, bytes);
                    counts[id] += 1;
                    due_ms[id] = now_ms + period_ms;
                }
            }
        }
        std::array::from_fn(|id| counts[id] * loads[id].1 * 100 / 60_000)
    }

    #[test]
    fn each_heavy_writer_keeps_a_little_over_half_and_a_light_one_all() {
        let [large, steady, small, light] = kept_percents(0, [(1 << 20, 500), (60_000, 1), (1000, 10), (100, 100)]);
        assert!([large, steady, small].iter().all(|kept| (50..65).contains(kept)), "{large} {steady} {small}");
        assert_eq!(light, 100);
    }

    #[test]
    fn a_rare_large_write_does_not_delay_the_next_one() {
        assert_eq!(kept_percents(0, [(10 << 20, 3000)]), [100]);
    }

    #[test]
    fn a_writer_below_its_equal_share_does_not_wait() {
        assert_eq!(kept_percents(30 << 20, [(60_000, 1), (1000, 1)])[1], 100);
    }

    #[test]
    fn the_throttle_acts_from_a_quarter_of_the_limit_on_and_then_stays() {
        let limit = OutputLimit { hard_bytes: 400 << 20, soft_bytes: 0, soft_seconds: 0 };
        let mut throttle = SyncThrottle::default();
        let mut at =
            |now_ms, offset, waiting_bytes| throttle.update(MonotonicMillis(now_ms), offset, waiting_bytes, limit);
        assert_eq!(at(0, 0, 0), None);
        assert_eq!(at(4000, 400_000_000, 100 << 20), None);
        assert_eq!(at(5000, 500_000_000, 101 << 20), Some(55_000_000));
        assert_eq!(at(9000, 600_000_000, 0), Some(55_000_000));
    }
}
