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

/// The clients that write on one core. A client waits only while it has used up its own budget, and the core has too. So
/// each keeps its half, and what one leaves unused goes to the others, as when load moves within a pool of connections.
#[derive(Debug, Default)]
pub struct WriterPaces {
    /// The core's part of the node's rate, in bytes a second. It gets at least that.
    core_rate: u64,
    core: Pace,
    /// The large first writes of all clients count as one writer, because a client that opens a connection for each write
    /// is never measured.
    first_writes: Pace,
    /// By client id.
    writers: HashMap<u64, Writer>,
    /// When paused writers were last forgotten, in monotonic microseconds like all times here.
    pruned_us: u64,
}

#[derive(Debug, Default)]
struct Writer {
    last_write_us: u64,
    pace: Pace,
    has_written: bool,
    /// Its first write waits until then at the latest.
    deferred_until_us: u64,
}

/// The budget of a writer or a core. It follows from the first second in which that writes much.
#[derive(Debug)]
enum Pace {
    /// The bytes of the second that has begun at `begun_us`. With `is_heavy`, they will count as the rate.
    Counted { begun_us: u64, bytes: u64, is_heavy: bool },
    /// A token bucket: the bytes a second, and when the writes so far are paid for.
    Paced { rate: u64, paid_at_us: u64 },
}

impl Default for Pace {
    fn default() -> Pace {
        Pace::Counted { begun_us: 0, bytes: 0, is_heavy: false }
    }
}

impl Pace {
    fn charge(&mut self, now_us: u64, new_bytes: u64, rate_min: u64) {
        if let Pace::Counted { begun_us, bytes, is_heavy } = *self
            && now_us >= begun_us + SECOND_US
        {
            *self = match is_heavy {
                true => Pace::Paced { rate: bytes.saturating_mul(KEPT_PERCENT) / 100, paid_at_us: now_us },
                false => Pace::Counted { begun_us: now_us, bytes: 0, is_heavy },
            };
        }
        match self {
            Pace::Counted { begun_us, bytes, is_heavy } => {
                *bytes += new_bytes;
                if *bytes > LIGHT_BYTES && !std::mem::replace(is_heavy, true) {
                    *begun_us = now_us;
                }
            }
            Pace::Paced { rate, paid_at_us } => {
                let cost_us = new_bytes.saturating_mul(SECOND_US) / (*rate).max(rate_min).max(LIGHT_BYTES);
                *paid_at_us = ((*paid_at_us).max(now_us.saturating_sub(SECOND_US)) + cost_us).min(now_us + SECOND_US);
            }
        }
    }

    fn is_in_debt(&self, now_us: u64) -> bool {
        matches!(self, Pace::Paced { paid_at_us, .. } if *paid_at_us > now_us)
    }
}

impl WriterPaces {
    pub fn set_core_rate(&mut self, core_rate: u64) {
        self.core_rate = core_rate;
    }

    /// Charges a client for the bytes that it has just written. Returns true if it must wait.
    pub fn charge(&mut self, now_us: u64, client_id: u64, bytes: u64) -> bool {
        if now_us >= self.pruned_us + SECOND_US {
            self.pruned_us = now_us;
            self.writers.retain(|_, writer| now_us < writer.last_write_us + FORGET_AFTER_US);
        }
        self.core.charge(now_us, bytes, self.core_rate);
        let writer = self.writers.entry(client_id).or_default();
        (writer.last_write_us, writer.deferred_until_us) = (now_us, 0);
        if !std::mem::replace(&mut writer.has_written, true) && bytes > LIGHT_BYTES {
            self.first_writes.charge(now_us, bytes, 0);
        }
        writer.pace.charge(now_us, bytes, 0);
        writer.pace.is_in_debt(now_us) && self.core.is_in_debt(now_us)
    }

    /// Whether a write must wait before it runs. Only a large first one does. `request_bytes` returns the size of the request.
    pub fn defers(&self, now_us: u64, client_id: u64, request_bytes: impl FnOnce() -> u64) -> bool {
        self.core.is_in_debt(now_us)
            && self.first_writes.is_in_debt(now_us)
            && !self.writers.contains_key(&client_id)
            && request_bytes() > LIGHT_BYTES
    }

    /// Whether a client that waits must go on waiting. That lasts a second at most.
    pub fn holds(&mut self, now_us: u64, client_id: u64) -> bool {
        let deferred = Writer { last_write_us: now_us, deferred_until_us: now_us + SECOND_US, ..Writer::default() };
        let writer = self.writers.entry(client_id).or_insert(deferred);
        let is_deferred = now_us < writer.deferred_until_us && self.first_writes.is_in_debt(now_us);
        self.core.is_in_debt(now_us) && (writer.pace.is_in_debt(now_us) || is_deferred)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets clients write for a minute. `load` gives a client's bytes and its period in milliseconds at a time. Returns the writes
    /// of each in the last 40 s.
    fn count_writes<const N: usize>(load: impl Fn(usize, u64) -> (u64, u64)) -> [u64; N] {
        let mut paces = WriterPaces::default();
        let (mut counts, mut due_ms, mut waits) = ([0; N], [0; N], [false; N]);
        for now_ms in 0..60_000 {
            for id in 0..N {
                waits[id] = waits[id] && paces.holds(now_ms * 1000, id as u64);
                if now_ms >= due_ms[id] && !waits[id] {
                    let (bytes, period_ms) = load(id, now_ms);
                    waits[id] = paces.charge(now_ms * 1000, id as u64, bytes);
                    counts[id] += u64::from(now_ms >= 20_000);
                    due_ms[id] = now_ms + period_ms;
                }
            }
        }
        counts
    }

    #[test]
    fn each_heavy_writer_keeps_a_little_over_half_and_a_light_one_all() {
        let loads = [(1 << 20, 500), (60_000, 1), (1000, 10), (100, 100)];
        let counts: [u64; 4] = count_writes(|id, _| loads[id]);
        let [large, steady, small, light] = std::array::from_fn(|id| counts[id] * loads[id].1 / 400);
        assert!(large >= 50 && small >= 50 && (50..60).contains(&steady), "{large} {steady} {small}");
        assert_eq!(light, 100);
    }

    #[test]
    fn a_rare_large_write_does_not_delay_the_next_one() {
        assert_eq!(count_writes(|_, _| (10 << 20, 4000)), [10]);
    }

    #[test]
    fn load_that_moves_to_another_connection_keeps_its_half() {
        let is_busy = |id, now_ms| id == usize::from(now_ms >= 10_000);
        let [_, second] = count_writes(|id, now_ms| if is_busy(id, now_ms) { (100_000, 10) } else { (10_000, 400) });
        assert!((2000..2400).contains(&second), "{second} of 4000");
    }

    #[test]
    fn a_client_with_a_connection_for_each_large_write_keeps_its_half() {
        let (mut paces, mut waiting, mut count) = (WriterPaces::default(), None, 0);
        for now_us in (0..20_000_000).step_by(10_000) {
            // From the fifth second on, this client alone keeps the core in debt.
            if now_us >= 5_000_000 {
                paces.charge(now_us, u64::MAX, 100_000);
            }
            let id = waiting.unwrap_or(now_us);
            let must_wait =
                if waiting.is_some() { paces.holds(now_us, id) } else { paces.defers(now_us, id, || 50_000) };
            waiting = must_wait.then_some(id);
            if !must_wait {
                assert!(!paces.charge(now_us, id, 50_000));
                count += 1;
            }
        }
        assert!((1000..1250).contains(&count), "{count} of 2000");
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
