//! Lets a core poll for a moment before it sleeps (`busy-poll-us`). Waking a sleeping CPU takes longer than a request does, and the
//! client's send pays for a part of it.
//!
//! A core polls only while that pays and costs others nothing: its recent waits were short, and no other thread wants its CPU.
//! A sleeping core's waits include its own wake-up, so they cannot show whether polling would pay. A *trial* finds that out.

use std::io;

use super::Worker;
use crate::runtime::features::aof::writer;
use crate::runtime::io::backend::Backend;
use crate::runtime::process::placement;
use crate::runtime::process::work_time::note_polling;

/// Clients and their traffic are counted over so many receives.
const COUNTED_RECEIVES: u32 = 64;
/// More active clients than this hide the time of a wake-up from each other. Polling then saves only the CPU time that their sends
/// take to wake the core. That is little beside the copying of so many bytes for each receive.
const FEW_CLIENTS_COUNT: u32 = 8;
const LARGE_EXCHANGE_BYTES: u64 = 4096;
/// With `busy-poll-us auto`, waits are short below this length.
const AUTO_LIMIT_NS: u64 = 50_000;
/// A trial begins after so many waits in a row that exceed the limit by less than the slowest wake-ups of a client and a core.
const TRIAL_STREAK_COUNT: u32 = 32;
const WAKE_UPS_MAX_NS: u64 = 350_000;
/// A trial has paid if it lasts for so many waits. It ends after this time, because the load may have changed.
const PAID_WAITS_COUNT: u32 = 256;
const TRIAL_NS: u64 = 1_000_000_000;
/// The pause after a trial that has not paid. It doubles within this range.
const TRIAL_PAUSE_MIN_NS: u64 = 10_000_000;
const TRIAL_PAUSE_MAX_NS: u64 = 2_000_000_000;
/// The last wait makes up one in so many parts of the mean wait.
const MEAN_PARTS: u64 = 16;
/// A wait counts up to so many times the limit, so that one pause does not end the polling.
const COUNTED_LIMITS_MAX: u64 = 8;
/// If offering the CPU takes longer than this, another thread has run.
const YIELD_MAX_NS: u64 = 8_000;
/// Polling may lose one in so many parts of the time to other threads. It may be so far ahead of that.
const LOST_PARTS: u64 = 32;
const LOST_AHEAD_NS: u64 = 20_000_000;
/// A thread that keeps the CPU for so long, before earlier losses are made up for, is busy. It will take the CPU at the next
/// offer too, so that loss counts several times.
const TIME_SLICE_NS: u64 = 1_000_000;
const TIME_SLICE_WEIGHT: u64 = 8;

/// How long a core polls, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limits {
    /// The longest polling in one wait.
    wait_ns: u64,
    /// The core polls while the mean wait is below this.
    mean_ns: u64,
}

impl Limits {
    /// Those outside of a trial. `setting_us` is `busy-poll-us`, and `None` for `auto`.
    fn of(setting_us: Option<u32>) -> Limits {
        let limit_ns = setting_us.map_or(AUTO_LIMIT_NS, |us| u64::from(us) * 1000);
        Limits { wait_ns: limit_ns, mean_ns: limit_ns }
    }

    /// Those of a trial after sleeps of this mean length. With `auto`, longer waits pay too if polling takes a quarter off them.
    /// It does so only for clients that wait for their replies, and not for requests that come at their own pace.
    fn of_trial(setting_us: Option<u32>, slept_ns: u64) -> Limits {
        match setting_us {
            Some(_) => Limits::of(setting_us),
            None => Limits { wait_ns: slept_ns.max(AUTO_LIMIT_NS), mean_ns: (slept_ns / 4 * 3).max(AUTO_LIMIT_NS) },
        }
    }
}

/// A time in which a core polls although its waits were too long while it slept.
struct Trial {
    setting_us: Option<u32>,
    limits: Limits,
    end_ns: u64,
    waits_count: u32,
}

/// Says whether a core's input is worth polling for.
#[derive(Default)]
pub(super) struct Input {
    /// A bit for each connection of the current count, and its receives.
    receivers: u64,
    receives_count: u32,
    /// The bytes that the core had received and sent before them.
    moved_bytes: u64,
    is_worth_polling: bool,
}

impl Input {
    /// Notes input for which no client waits.
    #[inline]
    pub fn note_unawaited(&mut self) {
        self.is_worth_polling = false;
    }

    /// Notes that the connection with this index has received something. `moved_bytes` counts all that the core has received and sent.
    #[inline]
    pub fn note_receive(&mut self, index: u32, moved_bytes: impl FnOnce() -> u64) {
        self.receivers |= 1 << (index % u64::BITS);
        self.receives_count += 1;
        if self.receives_count == COUNTED_RECEIVES {
            let moved_bytes = moved_bytes();
            let mean_bytes = moved_bytes.saturating_sub(self.moved_bytes) / u64::from(COUNTED_RECEIVES);
            let is_worth_polling =
                self.receivers.count_ones() <= FEW_CLIENTS_COUNT || mean_bytes < LARGE_EXCHANGE_BYTES;
            *self = Input { moved_bytes, is_worth_polling, ..Input::default() };
        }
    }
}

/// What one core has seen of its waits. Times are monotonic nanoseconds.
#[derive(Default)]
pub(super) struct Polling {
    pub input: Input,
    mean_wait_ns: u64,
    /// How many waits in a row were short enough for a trial.
    streak_count: u32,
    trial: Option<Trial>,
    trial_pause_ns: u64,
    next_trial_ns: u64,
    /// When the time that was lost to other threads is made up for.
    lost_until_ns: u64,
}

impl Polling {
    fn limits(&self, setting_us: Option<u32>) -> Limits {
        let trial = self.trial.as_ref().filter(|trial| trial.setting_us == setting_us);
        trial.map_or(Limits::of(setting_us), |trial| trial.limits)
    }

    /// For how long the core may poll now. `None` if it must sleep at once.
    fn limit_ns(&self, now_ns: u64, setting_us: Option<u32>) -> Option<u64> {
        let limits = self.limits(setting_us);
        (self.mean_wait_ns < limits.mean_ns && self.lost_until_ns < now_ns + LOST_AHEAD_NS).then_some(limits.wait_ns)
    }

    /// Notes a wait that ends now, and begins or ends a trial.
    fn note_wait(&mut self, now_ns: u64, wait_ns: u64, setting_us: Option<u32>) {
        let limits = self.limits(setting_us);
        let counted_ns = wait_ns.min(COUNTED_LIMITS_MAX * limits.wait_ns);
        self.mean_wait_ns = (self.mean_wait_ns * (MEAN_PARTS - 1) + counted_ns) / MEAN_PARTS;
        let is_too_long = self.mean_wait_ns >= limits.mean_ns;
        if let Some(trial) = &mut self.trial {
            trial.waits_count += 1;
            if is_too_long || now_ns >= trial.end_ns {
                self.trial_pause_ns = match trial.waits_count >= PAID_WAITS_COUNT {
                    true => 0,
                    false => (2 * self.trial_pause_ns).clamp(TRIAL_PAUSE_MIN_NS, TRIAL_PAUSE_MAX_NS),
                };
                self.next_trial_ns = now_ns + self.trial_pause_ns;
                self.trial = None;
            }
            return;
        }
        let may_pay = is_too_long && wait_ns < limits.wait_ns + WAKE_UPS_MAX_NS;
        self.streak_count = if may_pay { self.streak_count.saturating_add(1) } else { 0 };
        if self.streak_count >= TRIAL_STREAK_COUNT && now_ns >= self.next_trial_ns {
            let limits = Limits::of_trial(setting_us, self.mean_wait_ns);
            self.trial = Some(Trial { setting_us, limits, end_ns: now_ns + TRIAL_NS, waits_count: 0 });
            self.streak_count = 0;
            // A few long waits end it.
            self.mean_wait_ns = limits.mean_ns / 4 * 3;
        }
    }

    /// Notes that another thread has had the CPU for so long. A core that had slept could have interrupted it.
    fn note_lost(&mut self, now_ns: u64, lost_ns: u64) {
        let is_repeated = lost_ns >= TIME_SLICE_NS && now_ns < self.lost_until_ns;
        let lost_ns = if is_repeated { lost_ns * TIME_SLICE_WEIGHT } else { lost_ns };
        self.lost_until_ns = self.lost_until_ns.max(now_ns) + lost_ns.min(LOST_AHEAD_NS) * LOST_PARTS;
    }
}

impl<B: Backend> Worker<B> {
    /// Submits all operations, and waits until `want` completions are ready. It may return earlier.
    #[inline]
    pub(super) fn wait(&mut self, want: usize) -> io::Result<()> {
        let setting_us = self.server.core.view.config.busy_poll_us;
        match self.idle.polling.input.is_worth_polling && setting_us != Some(0) && placement::allows_polling() {
            true => self.poll_and_sleep(want, setting_us),
            false => self.backend.submit(want),
        }
    }

    fn poll_and_sleep(&mut self, want: usize, setting_us: Option<u32>) -> io::Result<()> {
        if writer::awaits_fsync(&self.server) {
            return self.backend.submit(want);
        }
        let begun_ns = self.server.core.time.nanos.now_ns();
        let limit_ns = self.idle.polling.limit_ns(begun_ns, setting_us);
        if let Some(limit_ns) = limit_ns {
            self.poll(want, limit_ns, writer::awaits_disk(&self.server))?;
        }
        if limit_ns.is_none() || self.completions.len() < want {
            self.backend.submit(want - self.completions.len())?;
        }
        let now_ns = self.server.core.time.nanos.now_ns();
        self.idle.polling.note_wait(now_ns, now_ns.saturating_sub(begun_ns), setting_us);
        Ok(())
    }

    /// Collects completions until there are `want`, for `limit_ns` at most. With `is_writing`, a thread that takes the CPU for
    /// a moment is probably the one that writes this core's file.
    fn poll(&mut self, want: usize, limit_ns: u64, is_writing: bool) -> io::Result<()> {
        let nanos = &self.server.core.time.nanos;
        self.backend.submit(0)?;
        self.backend.reap(&mut self.completions);
        let mut now_ns = nanos.now_ns();
        let end_ns = now_ns + limit_ns;
        while self.completions.len() < want && now_ns < end_ns {
            self.backend.yield_cpu();
            let yield_ns = nanos.now_ns().saturating_sub(now_ns);
            if yield_ns > if is_writing { 2 * limit_ns } else { YIELD_MAX_NS } {
                self.idle.polling.note_lost(now_ns, yield_ns);
                break;
            }
            if self.backend.may_have_completions() {
                self.backend.submit(0)?;
                self.backend.reap(&mut self.completions);
            }
            let before_ns = std::mem::replace(&mut now_ns, nanos.now_ns());
            if self.completions.len() < want && yield_ns <= YIELD_MAX_NS {
                note_polling(now_ns.saturating_sub(before_ns).min(2 * YIELD_MAX_NS));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of the time in which a core polls, over ten seconds of these waits. A sleep makes a wait longer by `wake_up_us`.
    fn polled_percent(setting_us: Option<u32>, waits_us: &[u64], wake_up_us: u64) -> f64 {
        let mut polling = Polling::default();
        let (mut now_ns, mut polled_ns) = (0, 0);
        for wait_ns in waits_us.iter().cycle().map(|wait_us| wait_us * 1000) {
            let limit_ns = polling.limit_ns(now_ns, setting_us).unwrap_or(0);
            assert!(setting_us.is_none_or(|us| limit_ns <= u64::from(us) * 1000));
            polled_ns += limit_ns.min(wait_ns);
            let wait_ns = wait_ns + if wait_ns > limit_ns { wake_up_us * 1000 } else { 0 };
            now_ns += wait_ns;
            polling.note_wait(now_ns, wait_ns, setting_us);
            if now_ns > 10_000_000_000 {
                break;
            }
        }
        polled_ns as f64 * 100.0 / now_ns as f64
    }

    #[test]
    fn a_core_polls_for_quick_clients_whatever_a_wake_up_costs() {
        let after_a_pause = |wait_us| [vec![50_000; 2], vec![wait_us; 1 << 20]].concat();
        for (wait_us, wake_up_us) in [(20, 0), (20, 100), (70, 60), (150, 150)] {
            let percent = polled_percent(None, &after_a_pause(wait_us), wake_up_us);
            assert!(percent > 97.0, "{wait_us} and {wake_up_us}: {percent}");
        }
    }

    #[test]
    fn requests_that_come_at_their_own_pace_cost_next_to_no_polling() {
        // The last is a write, with its file and its replica, each millisecond.
        for (waits_us, percent_max) in [(&[95][..], 0.2), (&[300], 0.5), (&[1000], 0.01), (&[10, 10, 10, 1000], 0.01)] {
            let percent = polled_percent(None, waits_us, 0);
            assert!(percent < percent_max, "{waits_us:?}: {percent}");
        }
    }

    #[test]
    fn a_number_is_the_longest_polling_and_the_longest_mean_wait() {
        assert!(polled_percent(Some(200), &[150], 0) > 99.0);
        assert!(polled_percent(Some(50), &[70], 60) < 0.2);
    }

    #[test]
    fn many_clients_are_worth_polling_for_only_with_small_requests_and_replies() {
        let mut input = Input::default();
        for (clients_count, bytes, is_worth) in [(50, 100, true), (50, 10_000, false), (4, 10_000, true)] {
            let moved_bytes = input.moved_bytes + bytes * u64::from(COUNTED_RECEIVES);
            (0..COUNTED_RECEIVES).for_each(|turn| input.note_receive(1000 + turn % clients_count, || moved_bytes));
            assert_eq!(input.is_worth_polling, is_worth);
        }
    }

    #[test]
    fn a_core_pauses_its_polling_when_other_threads_take_the_cpu() {
        let mut polling = Polling::default();
        let mut polls_after_loss = |lost_at_ms: u64, later_ms: [u64; 2]| {
            polling.note_lost(lost_at_ms * 1_000_000, 3_000_000);
            later_ms.map(|after_ms| polling.limit_ns((lost_at_ms + after_ms) * 1_000_000, None).is_some())
        };
        assert_eq!(polls_after_loss(0, [70, 80]), [false, true], "one loss");
        assert_eq!(polls_after_loss(80, [500, 700]), [false, true], "the thread is still there");
        assert_eq!(polls_after_loss(2000, [70, 80]), [false, true], "one loss, much later");
    }
}
