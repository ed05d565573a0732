//! Time: unix milliseconds, a cached reading of the clocks, and the LRU and LFU clocks of keys.
//!
//! A core refreshes its `Clock` between requests (`engine::core::time`). Handlers read no clock themselves, except for TIME.
//! LRU and LFU fields have stock Redis's widths and meanings, because OBJECT IDLETIME, OBJECT FREQ, RESTORE and RDB files
//! show them.
//!
//! In a simulation, every clock here shows virtual time ([`simulated`]). So the code of a core uses no other clock.

use std::time::Duration;

use nix::sys::time::TimeSpec;
use nix::time::{ClockId, clock_gettime};

use super::simulated;

/// Milliseconds since the unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMillis(pub i64);

impl UnixMillis {
    /// The milliseconds as a number.
    #[inline]
    pub const fn get(self) -> i64 {
        self.0
    }

    /// Whole seconds since the unix epoch.
    #[inline]
    pub const fn seconds(self) -> i64 {
        self.0.div_euclid(1000)
    }

    /// The time `millis` later; stops at the ends of the range.
    #[inline]
    pub const fn plus(self, millis: i64) -> UnixMillis {
        UnixMillis(self.0.saturating_add(millis))
    }

    /// Milliseconds from `earlier` to this time; negative when `earlier` is later, stops at the ends of the range.
    #[inline]
    pub const fn since(self, earlier: UnixMillis) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Milliseconds of the monotonic clock. Timeouts and ages use it, because the wall clock can jump.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MonotonicMillis(pub i64);

impl MonotonicMillis {
    /// Whole seconds.
    pub const fn seconds(self) -> i64 {
        self.0 / 1000
    }

    /// The time `millis` later. It saturates.
    pub const fn plus(self, millis: i64) -> MonotonicMillis {
        MonotonicMillis(self.0.saturating_add(millis))
    }

    /// Milliseconds from `earlier` to this time. Negative if `earlier` is later.
    pub const fn since(self, earlier: MonotonicMillis) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// One reading of the wall clock and of the monotonic clock, taken together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    unix_us: i64,
    monotonic_us: u64,
}

impl Clock {
    /// Reads both clocks (two calls into the vDSO, some 40 ns).
    pub fn read() -> Clock {
        match simulated::read_ns() {
            Some(now_ns) => Clock { unix_us: simulated::unix_us(now_ns), monotonic_us: now_ns / 1000 },
            None => Clock { unix_us: microseconds(ClockId::CLOCK_REALTIME), monotonic_us: monotonic_us() },
        }
    }

    /// A made-up reading, for tests and simulations.
    pub const fn at(unix_us: i64, monotonic_us: u64) -> Clock {
        Clock { unix_us, monotonic_us }
    }

    /// Both clocks `us` microseconds later.
    #[inline]
    const fn plus_us(self, us: u64) -> Clock {
        Clock { unix_us: self.unix_us.saturating_add_unsigned(us), monotonic_us: self.monotonic_us.saturating_add(us) }
    }

    /// Wall-clock milliseconds.
    #[inline]
    pub const fn unix(&self) -> UnixMillis {
        UnixMillis(self.unix_us.div_euclid(1000))
    }

    /// Wall-clock microseconds.
    #[inline]
    pub const fn unix_us(&self) -> i64 {
        self.unix_us
    }

    /// Microseconds since some moment before the process began (the machine's start); never goes back.
    #[inline]
    pub const fn monotonic_us(&self) -> u64 {
        self.monotonic_us
    }

    /// The same clock in milliseconds.
    #[inline]
    pub const fn monotonic(&self) -> MonotonicMillis {
        MonotonicMillis((self.monotonic_us / 1000).cast_signed())
    }
}

/// Reads only the clock of [`Clock::monotonic_us`].
pub fn monotonic_us() -> u64 {
    monotonic_ns() / 1000
}

/// The same clock in nanoseconds. Unlike a [`NanoClock`], it orders events of different threads.
pub fn monotonic_ns() -> u64 {
    simulated::read_ns().unwrap_or_else(|| nanoseconds(ClockId::CLOCK_MONOTONIC))
}

/// Blocks the thread. In a simulation, it lets the time pass instead.
pub fn sleep(duration: Duration) {
    match simulated::is_active() {
        true => _ = simulated::pass(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)),
        false => std::thread::sleep(duration),
    }
}

/// One clock in microseconds. Linux has always had both clocks: not being able to read one is no state to go on in.
fn microseconds(clock: ClockId) -> i64 {
    let time: TimeSpec = clock_gettime(clock).expect("the clock can be read");
    time.tv_sec() * 1_000_000 + time.tv_nsec() / 1000
}

/// Processor time that the calling thread has used, in nanoseconds: its own and the kernel's for it, without what it slept.
pub fn thread_cpu_ns() -> u64 {
    simulated::scheduler().map_or_else(|| nanoseconds(ClockId::CLOCK_THREAD_CPUTIME_ID), |scheduler| scheduler.cpu_ns)
}

fn nanoseconds(clock: ClockId) -> u64 {
    let time: TimeSpec = clock_gettime(clock).expect("the clock can be read");
    (time.tv_sec() * 1_000_000_000 + time.tv_nsec()).cast_unsigned()
}

/// Monotonic nanoseconds for timing calls. Reads the processor's time stamp counter where that runs at a constant rate: a
/// third of the cost of the system's clock.
///
/// The counter can jump: in a machine that was suspended or migrated, or between sockets that are not in step. So a
/// [`CoreClock`] keeps it near the system's monotonic clock.
#[derive(Clone, Debug)]
pub struct NanoClock {
    /// `None` in a simulation.
    counter: Option<quanta::Clock>,
    offset_ns: i64,
}

/// A `NanoClock` is set when it is further from the system's clock.
const DEVIATION_MAX_NS: u64 = 100_000_000;

impl Default for NanoClock {
    fn default() -> NanoClock {
        NanoClock::new()
    }
}

impl NanoClock {
    /// The first one in a process calibrates, which takes some milliseconds.
    #[must_use]
    pub fn new() -> NanoClock {
        let mut clock = NanoClock { counter: (!simulated::must_repeat()).then(quanta::Clock::new), offset_ns: 0 };
        clock.follow(&Clock::read());
        clock
    }

    /// Nanoseconds since some moment before the process began.
    #[inline]
    #[must_use]
    pub fn now_ns(&self) -> u64 {
        self.counted_ns().saturating_add_signed(self.offset_ns)
    }

    /// Like [`NanoClock::now_ns`], but it takes no virtual time. A projection charges each other reading as a command.
    #[inline]
    #[must_use]
    pub fn peek_ns(&self) -> u64 {
        match self.counter.is_none() && simulated::is_active() {
            true => simulated::pass(0).saturating_add_signed(self.offset_ns),
            false => self.now_ns(),
        }
    }

    /// Acts as if the counter had jumped, for tests.
    pub fn jump(&mut self, by_ns: i64) {
        self.offset_ns = self.offset_ns.saturating_add(by_ns);
    }

    #[inline]
    fn counted_ns(&self) -> u64 {
        match &self.counter {
            Some(counter) => counter.delta_as_nanos(0, counter.raw()),
            None => monotonic_ns(),
        }
    }

    /// Undoes a jump. `system` must have just been read. Returns the time.
    fn follow(&mut self, system: &Clock) -> u64 {
        let (now_ns, system_ns) = (self.now_ns(), system.monotonic_us * 1000);
        if now_ns.abs_diff(system_ns) <= DEVIATION_MAX_NS {
            return now_ns;
        }
        self.offset_ns = system_ns.wrapping_sub(self.counted_ns()).cast_signed();
        system_ns
    }
}

/// The clock of a core, which reads a `NanoClock` anyway: the system's clocks are read once in `REREAD_NS`, and in
/// between the nanoseconds that have passed are added. A step of the wall clock is seen that much later at most.
#[derive(Clone, Copy, Debug)]
pub struct CoreClock {
    read: Clock,
    /// What the `NanoClock` said then, and what had passed since at the last call.
    read_ns: u64,
    passed_ns: u64,
    /// What the `NanoClock` will say when the wall clock enters its next millisecond.
    next_millisecond_ns: u64,
}

/// Short enough that the drift between the counter and the system's clock stays below a microsecond.
const REREAD_NS: u64 = 10_000_000;

impl CoreClock {
    /// Reads the system's clocks for the first time.
    pub fn read() -> CoreClock {
        CoreClock { read: Clock::read(), read_ns: 0, passed_ns: 0, next_millisecond_ns: 0 }
    }

    /// Returns the time, and that of `nanos`, which must always be the same clock. The monotonic part never goes back.
    #[inline]
    pub fn now(&mut self, nanos: &mut NanoClock) -> (Clock, u64) {
        let now_ns = nanos.now_ns();
        let passed_ns = now_ns.wrapping_sub(self.read_ns);
        match (self.passed_ns..REREAD_NS).contains(&passed_ns) {
            true => self.passed_ns = passed_ns,
            false => self.reread(nanos),
        }
        let (now, now_ns) = (self.read.plus_us(self.passed_ns / 1000), self.read_ns + self.passed_ns);
        let left_us = 1000 - now.unix_us.cast_unsigned() % 1000;
        self.next_millisecond_ns = now_ns - self.passed_ns % 1000 + left_us * 1000;
        (now, now_ns)
    }

    /// Whether the last result of [`CoreClock::now`] has an earlier millisecond than `now_ns`, a reading of the
    /// `NanoClock`.
    #[inline]
    pub fn is_behind(&self, now_ns: u64) -> bool {
        now_ns >= self.next_millisecond_ns
    }

    #[cold]
    fn reread(&mut self, nanos: &mut NanoClock) {
        let (latest, system) = (self.read.plus_us(self.passed_ns / 1000), Clock::read());
        let read = Clock { monotonic_us: system.monotonic_us.max(latest.monotonic_us), ..system };
        *self = CoreClock { read, read_ns: nanos.follow(&system), passed_ns: 0, ..*self };
    }
}

/// The largest value of the LRU clock: 24 bits of seconds, which wrap after 194 days.
pub const LRU_CLOCK_MAX: u32 = (1 << 24) - 1;

/// The LRU clock at a time: seconds, 24 bits.
#[inline]
pub const fn lru_clock(now: UnixMillis) -> u32 {
    (now.seconds() & LRU_CLOCK_MAX as i64) as u32
}

/// How long ago, in milliseconds, a key with the LRU field `last` was used when the LRU clock reads `clock`; correct
/// while fewer than 194 days have passed (stock: one second short after a wrap).
#[inline]
pub const fn lru_idle_ms(clock: u32, last: u32) -> u64 {
    let seconds = if clock >= last { clock - last } else { clock + (LRU_CLOCK_MAX - last) };
    seconds as u64 * 1000
}

/// The LFU counter of a new key.
pub const LFU_INIT_VAL: u8 = 5;

/// The LFU clock at a time: minutes, 16 bits.
#[inline]
pub const fn lfu_minutes(now: UnixMillis) -> u16 {
    ((now.seconds() / 60) & 0xFFFF) as u16
}

/// Minutes from the LFU time `last` to `now`, taking one wrap at most (stock: one minute short after a wrap).
#[inline]
pub const fn lfu_elapsed_minutes(now: u16, last: u16) -> u16 {
    if now >= last { now - last } else { u16::MAX - last + now }
}

/// The counter after decay: one less for every `decay_time` minutes since `last`; `decay_time` 0 means never.
#[inline]
pub const fn lfu_decayed(counter: u8, now: u16, last: u16, decay_time: u32) -> u8 {
    if decay_time == 0 {
        return counter;
    }
    let periods = lfu_elapsed_minutes(now, last) as u32 / decay_time;
    if periods >= counter as u32 { 0 } else { counter - periods as u8 }
}

/// The counter after one more use: it grows with probability `1 / ((counter - 5) * log_factor + 1)`, up to 255.
/// `random` is uniform over all of `u32`.
#[inline]
pub fn lfu_incremented(counter: u8, log_factor: u32, random: u32) -> u8 {
    if counter == u8::MAX {
        return counter;
    }
    let above = counter.saturating_sub(LFU_INIT_VAL);
    let odds = 1.0 / (f64::from(above) * f64::from(log_factor) + 1.0);
    if f64::from(random) / 4_294_967_296.0 < odds { counter + 1 } else { counter }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readings_go_forward() {
        let first = Clock::read();
        let second = Clock::read();
        assert!(second.monotonic_us() >= first.monotonic_us());
        assert!(first.unix().get() > 1_600_000_000_000);
        assert_eq!(Clock::at(1_999_999, 7).unix(), UnixMillis(1999));
    }

    #[test]
    fn a_core_clock_follows_the_system_and_never_goes_back_however_the_counter_jumps() {
        const DAY_NS: i64 = 86_400_000_000_000;
        const SLACK_US: u64 = 2 * REREAD_NS / 1000;
        let (mut nanos, mut clock, mut last_us) = (NanoClock::new(), CoreClock::read(), 0);
        for jump_ns in [0, -DAY_NS, DAY_NS, -1_000_000, 1_000_000] {
            nanos.jump(jump_ns);
            let begun = Clock::read();
            loop {
                let (before, (now, now_ns), after) = (Clock::read(), clock.now(&mut nanos), Clock::read());
                assert!(now.monotonic_us() >= std::mem::replace(&mut last_us, now.monotonic_us()));
                assert!(now.monotonic_us() <= after.monotonic_us() + SLACK_US, "ahead after {jump_ns}");
                // A thread that waits for a processor between two readings is behind by that much.
                assert!(now.monotonic_us() + 5_000_000 >= before.monotonic_us(), "behind after {jump_ns}");
                assert!((now_ns / 1000).abs_diff(now.monotonic_us()) < 5_000_000, "not set after {jump_ns}");
                if now.monotonic_us() > begun.monotonic_us() + SLACK_US {
                    break;
                }
            }
        }
    }

    #[test]
    fn times_stop_at_the_ends() {
        assert_eq!(UnixMillis(i64::MAX).plus(1), UnixMillis(i64::MAX));
        assert_eq!(UnixMillis(i64::MIN).since(UnixMillis(1)), i64::MIN);
    }

    #[test]
    fn lru_idle_time_survives_the_wrap() {
        assert_eq!(lru_clock(UnixMillis(1000 * ((1 << 24) + 5) + 999)), 5);
        assert_eq!(lru_idle_ms(100, 40), 60_000);
        assert_eq!(lru_idle_ms(5, LRU_CLOCK_MAX - 5), 10_000);
    }

    #[test]
    fn lfu_counter_decays_by_periods() {
        assert_eq!(lfu_decayed(10, 100, 97, 1), 7);
        assert_eq!(lfu_decayed(10, 100, 97, 2), 9);
        assert_eq!(lfu_decayed(10, 1000, 0, 1), 0);
        assert_eq!(lfu_decayed(10, 1000, 0, 0), 10);
        assert_eq!(lfu_elapsed_minutes(3, u16::MAX - 3), 6);
        assert_eq!(lfu_minutes(UnixMillis(60_000 * 65_537)), 1);
    }

    #[test]
    fn lfu_counter_grows_less_and_less_likely() {
        assert_eq!(lfu_incremented(0, 10, u32::MAX), 1);
        assert_eq!(lfu_incremented(LFU_INIT_VAL, 10, u32::MAX), 6);
        assert_eq!(lfu_incremented(6, 10, u32::MAX / 11 - 1), 7);
        assert_eq!(lfu_incremented(6, 10, u32::MAX / 11 + 2), 6);
        assert_eq!(lfu_incremented(255, 0, 0), 255);
        assert_eq!(lfu_incremented(254, 0, u32::MAX), 255);
    }
}
