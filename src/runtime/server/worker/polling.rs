//! Lets a core poll for a moment before it sleeps (`busy-poll-us`). With few clients, waking a sleeping CPU takes longer than
//! a request does.
//!
//! A core polls only while that pays and costs others nothing: its recent waits were shorter than the limit, few of its
//! clients are active, and no other thread wants its CPU.

use std::io;

use super::Worker;
use crate::runtime::features::aof::writer;
use crate::runtime::io::backend::Backend;
use crate::runtime::process::placement;
use crate::runtime::process::work_time::note_polling;

/// Active clients are counted over so many receives.
const COUNTED_RECEIVES: u32 = 64;
/// More active clients than this hide the time of a wake-up from each other.
const CLIENTS_COUNT_MAX: u32 = 8;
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

/// What one core has seen of its waits. Times are monotonic nanoseconds.
#[derive(Default)]
pub(super) struct Polling {
    /// A bit for each connection of the current count, and its receives.
    receivers: u64,
    receives_count: u32,
    has_few_clients: bool,
    mean_wait_ns: u64,
    /// When the time that was lost to other threads is made up for.
    lost_until_ns: u64,
}

impl Polling {
    /// Notes input for which no client waits. The core does not poll for more of that.
    #[inline]
    pub fn note_unawaited_input(&mut self) {
        self.has_few_clients = false;
    }

    /// Notes that the connection with this index has received something.
    #[inline]
    pub fn note_receive(&mut self, index: u32) {
        self.receivers |= 1 << (index % u64::BITS);
        self.receives_count += 1;
        if self.receives_count == COUNTED_RECEIVES {
            self.has_few_clients = self.receivers.count_ones() <= CLIENTS_COUNT_MAX;
            (self.receivers, self.receives_count) = (0, 0);
        }
    }

    fn note_wait(&mut self, wait_ns: u64, limit_ns: u64) {
        self.mean_wait_ns =
            (self.mean_wait_ns * (MEAN_PARTS - 1) + wait_ns.min(COUNTED_LIMITS_MAX * limit_ns)) / MEAN_PARTS;
    }

    /// Notes that another thread has had the CPU for so long. A core that had slept could have interrupted it.
    fn note_lost(&mut self, now_ns: u64, lost_ns: u64) {
        let is_repeated = lost_ns >= TIME_SLICE_NS && now_ns < self.lost_until_ns;
        let lost_ns = if is_repeated { lost_ns * TIME_SLICE_WEIGHT } else { lost_ns };
        self.lost_until_ns = self.lost_until_ns.max(now_ns) + lost_ns.min(LOST_AHEAD_NS) * LOST_PARTS;
    }

    fn pays(&self, now_ns: u64, limit_ns: u64) -> bool {
        self.mean_wait_ns < limit_ns && self.lost_until_ns < now_ns + LOST_AHEAD_NS
    }
}

impl<B: Backend> Worker<B> {
    /// Submits all operations, and waits until `want` completions are ready. It may return earlier.
    #[inline]
    pub(super) fn wait(&mut self, want: usize) -> io::Result<()> {
        let limit_ns = u64::from(self.server.core.view.config.busy_poll_us) * 1000;
        match self.idle.polling.has_few_clients && limit_ns > 0 && placement::allows_polling() {
            true => self.poll_and_sleep(want, limit_ns),
            false => self.backend.submit(want),
        }
    }

    fn poll_and_sleep(&mut self, want: usize, limit_ns: u64) -> io::Result<()> {
        if writer::awaits_fsync(&self.server) {
            return self.backend.submit(want);
        }
        let begun_ns = self.server.core.time.nanos.now_ns();
        let polls = self.idle.polling.pays(begun_ns, limit_ns);
        if polls {
            self.poll(want, limit_ns, writer::awaits_disk(&self.server))?;
        }
        if !polls || self.completions.len() < want {
            self.backend.submit(want - self.completions.len())?;
        }
        self.idle.polling.note_wait(self.server.core.time.nanos.now_ns().saturating_sub(begun_ns), limit_ns);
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

    const LIMIT_NS: u64 = 50_000;

    /// The share of these waits, repeated, in which a core would poll.
    fn polled_percent(waits_us: &[u64]) -> usize {
        let mut polling = Polling::default();
        let polls = waits_us.iter().cycle().map(|wait_us| {
            polling.note_wait(wait_us * 1000, LIMIT_NS);
            polling.pays(0, LIMIT_NS)
        });
        polls.skip(100).take(100).filter(|polls| *polls).count()
    }

    #[test]
    fn a_core_polls_only_while_nearly_all_waits_are_short() {
        assert_eq!(polled_percent(&[10, 30]), 100);
        assert_eq!(polled_percent(&[1000]), 0);
        assert_eq!(polled_percent(&[10, 10, 10, 1000]), 0, "a write, with its file and its replica, each millisecond");
    }

    #[test]
    fn a_core_pauses_its_polling_when_other_threads_take_the_cpu() {
        let mut polling = Polling::default();
        let mut polls_after_loss = |lost_at_ms: u64, later_ms: [u64; 2]| {
            polling.note_lost(lost_at_ms * 1_000_000, 3_000_000);
            later_ms.map(|after_ms| polling.pays((lost_at_ms + after_ms) * 1_000_000, LIMIT_NS))
        };
        assert_eq!(polls_after_loss(0, [70, 80]), [false, true], "one loss");
        assert_eq!(polls_after_loss(80, [500, 700]), [false, true], "the thread is still there");
        assert_eq!(polls_after_loss(2000, [70, 80]), [false, true], "one loss, much later");
    }

    #[test]
    fn only_active_connections_count() {
        let mut polling = Polling::default();
        for (clients_count, are_few) in [(4, true), (50, false), (1, true)] {
            (0..COUNTED_RECEIVES).for_each(|turn| polling.note_receive(1000 + turn % clients_count));
            assert_eq!(polling.has_few_clients, are_few);
        }
    }
}
