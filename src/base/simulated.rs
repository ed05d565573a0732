//! Virtual time and seeded entropy, for a thread that runs a simulation.
//!
//! All clocks in [`super::clock`] and all entropy in [`super::random`] ask this module first. On every other thread it
//! answers `None`, and they read the system. The clock that times each request asks only once, when it is created.

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};

use super::random::Random;

/// The wall clock is this far ahead of the monotonic clock: a simulation begins in January 2030.
const UNIX_OFFSET_US: i64 = 1_893_456_000_000_000;
/// The monotonic clock at the start. It is not 0, because some fields use 0 for "never".
const START_NS: u64 = 1_000_000_000_000;

thread_local! {
    /// The monotonic time. 0 if the thread runs no simulation.
    static NOW_NS: Cell<u64> = const { Cell::new(0) };
    static READING_NS: Cell<u64> = const { Cell::new(0) };
    static ENTROPY: RefCell<Option<Random>> = const { RefCell::new(None) };
}

static IS_SYSTEM_SIMULATED: AtomicBool = AtomicBool::new(false);

/// Declares that this process runs on simulated system calls. From now on, nothing depends on what those cannot replace:
/// new clocks do not read the processor's time stamp counter, and new hash tables have fixed keys.
pub fn declare_simulated_system() {
    IS_SYSTEM_SIMULATED.store(true, Ordering::Relaxed);
}

/// Whether the current thread must repeat its run exactly, in either kind of simulation.
#[inline]
pub fn must_repeat() -> bool {
    is_active() || IS_SYSTEM_SIMULATED.load(Ordering::Relaxed)
}

/// Replaces the clocks and the entropy of the current thread until it is dropped.
pub struct Environment(PhantomData<*const ()>);

impl Environment {
    /// All entropy follows from `seed`. Each reading of a clock takes `reading_ns`, at least 1, so that a loop that
    /// waits for a time ends.
    ///
    /// # Panics
    /// The thread already runs a simulation.
    pub fn enter(seed: u64, reading_ns: u64) -> Environment {
        assert!(NOW_NS.replace(START_NS) == 0, "a thread runs one simulation at a time");
        READING_NS.set(reading_ns.max(1));
        ENTROPY.set(Some(Random::new(seed)));
        Environment(PhantomData)
    }

    /// The monotonic time. Asking for it here takes no time.
    pub fn now_ns(&self) -> u64 {
        NOW_NS.get()
    }

    /// Moves the clocks forward to this monotonic time, unless they are past it.
    pub fn advance_to(&self, time_ns: u64) {
        NOW_NS.set(NOW_NS.get().max(time_ns));
    }
}

impl Drop for Environment {
    fn drop(&mut self) {
        NOW_NS.set(0);
        ENTROPY.set(None);
    }
}

/// Whether the current thread runs a simulation.
#[inline]
pub(super) fn is_active() -> bool {
    NOW_NS.get() != 0
}

/// Reads the virtual monotonic clock. No two readings are equal.
#[inline]
pub(super) fn read_ns() -> Option<u64> {
    is_active().then(|| pass(READING_NS.get()))
}

/// Lets virtual time pass, and returns the new time.
#[cold]
pub(super) fn pass(duration_ns: u64) -> u64 {
    NOW_NS.set(NOW_NS.get().saturating_add(duration_ns));
    NOW_NS.get()
}

/// The virtual wall clock at a monotonic time.
pub const fn unix_us(monotonic_ns: u64) -> i64 {
    UNIX_OFFSET_US + (monotonic_ns / 1000).cast_signed()
}

/// Fills `bytes` from the simulation's seed. Returns false if the thread runs no simulation.
pub(super) fn fill(bytes: &mut [u8]) -> bool {
    ENTROPY.with_borrow_mut(|entropy| entropy.as_mut().map(|random| random.fill(bytes))).is_some()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::base::clock::{self, Clock, CoreClock, NanoClock};

    #[test]
    fn a_seed_gives_the_same_times_and_entropy_until_the_simulation_ends() {
        let run = |seed| {
            let _environment = Environment::enter(seed, 100);
            let (mut nanos, mut turns) = (NanoClock::new(), CoreClock::read());
            clock::sleep(Duration::from_secs(3600));
            (Clock::read(), turns.now(&mut nanos), clock::thread_cpu_ns(), Random::from_entropy().next_u64())
        };
        assert_eq!(run(1), run(1));
        assert_ne!(run(1).3, run(2).3);
        assert!(!is_active() && !fill(&mut [0]));
    }
}
