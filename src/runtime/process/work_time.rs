//! The processor time that a core's thread has used for work. The load of a core is judged by it, so polling does not count.

use std::cell::Cell;

use crate::base::clock::thread_cpu_ns;

thread_local! {
    /// For how long the thread has polled for work, in nanoseconds.
    static POLLED_NS: Cell<u64> = const { Cell::new(0) };
    /// The last result of [`thread_work_ns`].
    static WORK_NS: Cell<u64> = const { Cell::new(0) };
}

/// Notes that the calling thread has used so many nanoseconds of processor time to poll for work.
pub fn note_polling(duration_ns: u64) {
    POLLED_NS.set(POLLED_NS.get() + duration_ns);
}

/// [`thread_cpu_ns`] without the time of polling, which is no load. It never decreases.
pub fn thread_work_ns() -> u64 {
    match POLLED_NS.get() {
        0 => WORK_NS.set(thread_cpu_ns()),
        polled_ns => WORK_NS.set(thread_cpu_ns().saturating_sub(polled_ns).max(WORK_NS.get())),
    }
    WORK_NS.get()
}
