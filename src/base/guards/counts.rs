//! How often and how long the guards have acted.

use memchr::memmem;

use super::{ERRORS, Guard, GuardSet};

/// A guard is shown as active for so long after it has acted.
const ACTIVE_US: u64 = 1_000_000;

/// The figures of one guard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GuardCount {
    pub count: u64,
    /// The sum of the waits that it has caused, so far.
    pub delay_us: u64,
    /// When it has last acted, in monotonic microseconds. 0 for never.
    last_us: u64,
    /// The same for [`GuardCounts::note_poll`] alone.
    polled_us: u64,
}

impl GuardCount {
    /// Whether it has acted in the last second.
    pub fn is_active(&self, now_us: u64) -> bool {
        self.last_us != 0 && now_us.saturating_sub(self.last_us) <= ACTIVE_US
    }
}

/// The figures of all guards, of one core or of the node.
#[derive(Clone, Copy, Debug)]
pub struct GuardCounts {
    by_guard: [GuardCount; Guard::COUNT],
    /// Those that have acted at all, and since [`GuardCounts::take_recent`].
    acted: GuardSet,
    recent: GuardSet,
}

impl Default for GuardCounts {
    fn default() -> GuardCounts {
        GuardCounts { by_guard: [GuardCount::default(); Guard::COUNT], acted: GuardSet::NONE, recent: GuardSet::NONE }
    }
}

impl GuardCounts {
    pub fn of(&self, guard: Guard) -> GuardCount {
        self.by_guard[guard as usize]
    }

    /// Counts that a guard has acted so many times, without a wait.
    #[inline]
    pub fn note(&mut self, guard: Guard, count: usize, now_us: u64) {
        if count > 0 {
            self.add(guard, count as u64, 0, now_us);
        }
    }

    /// Counts an error reply if it is that of a guard.
    pub fn note_error(&mut self, line: &[u8], now_us: u64) {
        let fits = |start: &str, later: &str| {
            line.strip_prefix(start.as_bytes()).is_some_and(|rest| memmem::find(rest, later.as_bytes()).is_some())
        };
        if let Some((.., guard)) = ERRORS.iter().find(|(start, later, _)| fits(start, later)) {
            self.note(*guard, 1, now_us);
        }
    }

    /// Takes over what `delays` has. It comes when waits have begun or ended, and at the end of each turn.
    #[inline]
    pub fn follow(&mut self, delays: &mut Delays, now_us: u64) {
        if !delays.unsettled.is_empty() {
            self.settle(delays, now_us);
        }
    }

    #[cold]
    fn settle(&mut self, delays: &mut Delays, now_us: u64) {
        let elapsed_us = now_us.saturating_sub(std::mem::replace(&mut delays.settled_us, now_us));
        for guard in delays.unsettled.iter() {
            let line = &mut delays.lines[guard as usize];
            let waited_count = std::mem::replace(&mut line.settled_count, line.waiting_count);
            self.add(guard, std::mem::take(&mut line.begun_count).into(), u64::from(waited_count) * elapsed_us, now_us);
            delays.unsettled.set(guard, line.waiting_count > 0);
        }
    }

    /// Counts that a guard still holds work which asks again at least every `gap_us_max`. After a longer gap, a new wait begins.
    #[cold]
    pub fn note_poll(&mut self, guard: Guard, now_us: u64, gap_us_max: u64) {
        let last_us = std::mem::replace(&mut self.by_guard[guard as usize].polled_us, now_us);
        match now_us.saturating_sub(last_us) {
            gap_us if last_us != 0 && gap_us <= gap_us_max => self.add(guard, 0, gap_us, now_us),
            _ => self.add(guard, 1, 0, now_us),
        }
    }

    /// Counts waits that have begun, and time that clients have waited.
    #[cold]
    pub fn add(&mut self, guard: Guard, count: u64, delay_us: u64, now_us: u64) {
        let own = &mut self.by_guard[guard as usize];
        own.count += count;
        own.delay_us += delay_us;
        own.last_us = own.last_us.max(now_us);
        self.acted.set(guard, true);
        self.recent.set(guard, true);
    }

    /// The guards that have acted since the last call.
    pub fn take_recent(&mut self) -> GuardSet {
        std::mem::take(&mut self.recent)
    }

    /// Adds the figures of another core.
    pub fn merge(&mut self, other: &GuardCounts) {
        for guard in other.acted.iter() {
            let GuardCount { count, delay_us, last_us, .. } = other.of(guard);
            self.add(guard, count, delay_us, last_us);
        }
    }
}

/// The clients of one core that wait for guards.
pub struct Delays {
    lines: [Line; Guard::COUNT],
    /// The guards that have had a waiting client since the last [`GuardCounts::follow`], and the time of that.
    unsettled: GuardSet,
    settled_us: u64,
}

#[derive(Clone, Copy, Default)]
struct Line {
    waiting_count: u32,
    /// The same at that time, and the waits that have begun since.
    settled_count: u32,
    begun_count: u32,
}

impl Default for Delays {
    fn default() -> Delays {
        Delays { lines: [Line::default(); Guard::COUNT], unsettled: GuardSet::NONE, settled_us: 0 }
    }
}

impl Delays {
    /// A client begins to wait. Unless `is_new`, it goes on with a wait that has been counted.
    pub fn begin(&mut self, guard: Guard, is_new: bool) {
        let line = &mut self.lines[guard as usize];
        line.waiting_count += 1;
        line.begun_count += u32::from(is_new);
        self.unsettled.set(guard, true);
    }

    /// A client that has begun to wait for this guard goes on, or has gone.
    pub fn end(&mut self, guard: Guard) {
        self.lines[guard as usize].waiting_count -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(counts: &GuardCounts, guard: Guard) -> (u64, u64) {
        (counts.of(guard).count, counts.of(guard).delay_us)
    }

    #[test]
    fn the_waits_of_all_clients_add_up_while_they_last() {
        let (mut counts, mut delays) = (GuardCounts::default(), Delays::default());
        (0..2).for_each(|_| delays.begin(Guard::Disk, true));
        counts.follow(&mut delays, 100);
        delays.end(Guard::Disk);
        counts.follow(&mut delays, 110);
        assert_eq!(figures(&counts, Guard::Disk), (2, 20));
        delays.end(Guard::Disk);
        counts.follow(&mut delays, 115);
        delays.begin(Guard::Merge, true);
        counts.follow(&mut delays, 900);
        assert_eq!([Guard::Disk, Guard::Merge].map(|guard| figures(&counts, guard)), [(2, 25), (1, 0)]);
        assert!(counts.of(Guard::Disk).is_active(ACTIVE_US) && !counts.of(Guard::Disk).is_active(2 * ACTIVE_US));
    }

    #[test]
    fn the_error_of_a_rate_limiter_is_not_that_of_a_guard() {
        let mut counts = GuardCounts::default();
        counts.note_error(b"ERR too many requests", 1);
        assert_eq!(figures(&counts, Guard::SizeLimit), (0, 0));
        counts.note_error(b"ERR too many fields: the limit is 1024", 2);
        assert_eq!(figures(&counts, Guard::SizeLimit), (1, 0));
    }

    #[test]
    fn errors_and_polls_are_counted_and_merged() {
        let mut counts = GuardCounts::default();
        counts.note(Guard::SizeLimit, 2, 1);
        counts.note(Guard::OldCursor, 0, 1);
        for line in ["ERR the reply of the script is too long", "ERR the reply", "MOVED 1 host:1"] {
            counts.note_error(line.as_bytes(), 2);
        }
        [10, 15, 20, 50, 51].into_iter().for_each(|now_us| counts.note_poll(Guard::WorkMemory, now_us, 5));
        assert_eq!(counts.take_recent().to_string(), "work_memory,size_limit");
        counts.merge(&{ counts });
        assert_eq!([Guard::SizeLimit, Guard::WorkMemory].map(|guard| figures(&counts, guard)), [(6, 0), (4, 22)]);
    }
}
