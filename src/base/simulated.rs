//! Virtual time and seeded entropy, for a thread that runs a simulation.
//!
//! All clocks in [`super::clock`] and all entropy in [`super::random`] ask this module first. On every other thread it
//! answers `None`, and they read the system. The clock that times each request asks only once, when it is created.

use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::random::Random;

/// The wall clock is this far ahead of the monotonic clock: a simulation begins in January 2030.
const UNIX_OFFSET_US: i64 = 1_893_456_000_000_000;
/// The monotonic clock at the start. It is not 0, because some fields use 0 for "never".
const START_NS: u64 = 1_000_000_000_000;

thread_local! {
    /// The monotonic time. 0 if the thread runs no simulation.
    static NOW_NS: Cell<u64> = const { Cell::new(0) };
    static READING_NS: Cell<u64> = const { Cell::new(0) };
    /// The real time of the last reading, while virtual time passes as fast as real time.
    static READ_AT: Cell<Option<quanta::Instant>> = const { Cell::new(None) };
    static SCHEDULER: Cell<Scheduler> = const { Cell::new(Scheduler { cpu_ns: 0, queued_ns: 0, idle_cpus: None }) };
    static WASTE_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    static ENTROPY: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// What the kernel's scheduler would tell the simulated core that runs now.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scheduler {
    /// How long its thread has used a CPU.
    pub cpu_ns: u64,
    /// How long it has waited for one.
    pub queued_ns: u64,
    /// How many of the machine's CPUs have been idle lately.
    pub idle_cpus: Option<f64>,
}

static IS_SYSTEM_SIMULATED: AtomicBool = AtomicBool::new(false);
/// [`waste_bytes`] for all threads of a simulated system. 0 means unknown.
static SYSTEM_WASTE_BYTES: AtomicUsize = AtomicUsize::new(0);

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

    /// Runs `work` for a core that has its own clock, from the monotonic time `begin_ns` on. That may be earlier than what
    /// another core has seen. With `is_measured`, time passes as fast as real time meanwhile. Returns how long it took.
    pub fn run_at(&self, begin_ns: u64, scheduler: Scheduler, is_measured: bool, work: impl FnOnce()) -> u64 {
        NOW_NS.set(begin_ns);
        SCHEDULER.set(scheduler);
        READ_AT.set(is_measured.then(quanta::Instant::now));
        work();
        let end_ns = read_virtual_ns();
        READ_AT.set(None);
        end_ns - begin_ns
    }
}

impl Drop for Environment {
    fn drop(&mut self) {
        NOW_NS.set(0);
        SCHEDULER.take();
        WASTE_BYTES.take();
        ENTROPY.set(None);
    }
}

/// Whether the current thread runs a simulation.
#[inline]
pub fn is_active() -> bool {
    NOW_NS.get() != 0
}

/// Reads the virtual monotonic clock. No two readings are equal.
#[inline]
pub(super) fn read_ns() -> Option<u64> {
    is_active().then(read_virtual_ns)
}

#[inline(never)]
fn read_virtual_ns() -> u64 {
    let Some(before) = READ_AT.get() else { return pass(READING_NS.get()) };
    let now = quanta::Instant::now();
    READ_AT.set(Some(now));
    pass((now.duration_since(before).as_nanos() as u64).max(1))
}

/// The figures of the simulated scheduler. `None` if the thread runs no simulation.
pub fn scheduler() -> Option<Scheduler> {
    is_active().then(|| SCHEDULER.get())
}

/// The bytes that the simulated process has resident although they are not allocated. `None` if its size is unknown.
pub fn waste_bytes() -> Option<usize> {
    WASTE_BYTES.get().or_else(|| Some(SYSTEM_WASTE_BYTES.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0))
}

/// Sets [`waste_bytes`] until the simulation ends. On a simulated system that holds for each node.
pub fn set_waste_bytes(bytes: usize) {
    match IS_SYSTEM_SIMULATED.load(Ordering::Relaxed) {
        true => SYSTEM_WASTE_BYTES.store(bytes, Ordering::Relaxed),
        false => WASTE_BYTES.set(Some(bytes)),
    }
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
