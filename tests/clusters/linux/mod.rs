//! A simulated Linux: hosts with disks and clocks, a network, processes and a scheduler.
//!
//! The seam is the C library. [`c_library`] defines its functions inside the test program, so the linker gives them to
//! the node, to its dependencies and to Rust's standard library. A thread of the simulation that calls them reaches the
//! [`kernel`]; every other thread reaches the real library. So the node runs unchanged, and tests are plain blocking code.
//!
//! Each simulated thread has a real thread, for its stack and its thread-local variables. Only one of them runs at a
//! time, and the [`scheduler`] switches only in system calls. All its decisions follow from the seed.

mod baton;
mod c_library;
mod descriptors;
mod disk;
mod epoll;
mod files;
mod hosts;
mod kernel;
mod network;
mod processes;
mod scheduler;
mod tests;

use std::fmt::Display;
use std::time::Duration;

pub use disk::Disk;
pub use hosts::Host;
pub use kernel::boot;
pub use network::Link;
pub use processes::{Exit, OutputLine, Process};

/// Writes one line to the log of the run, behind the time, the host and the name of the thread.
pub fn note(text: impl Display) {
    let text = text.to_string();
    kernel::with(|kernel| kernel.log(&text));
}

/// Lets other threads run whenever one reads its CPU time. Otherwise a thread that never waits may keep the CPU for ever.
pub fn preempt_busy_threads() {
    kernel::with(|kernel| kernel.scheduler.yields_at_cpu_clock = true);
}

/// Sets the virtual time that a reading of a clock takes. Otherwise the seed decides, up to 5 µs. All threads share one
/// virtual CPU, so a run with many nodes needs a short time.
pub fn set_reading_time(duration: Duration) {
    kernel::with(|kernel| kernel.scheduler.reading_ns = duration.as_nanos() as u64);
}

/// The lines that all processes have written so far, without the first `skipped_count`.
pub fn output_lines(skipped_count: usize) -> Vec<OutputLine> {
    kernel::with(|kernel| kernel.output_lines[skipped_count..].to_vec())
}

/// Waits at most `limit` until a process writes a line that is wanted, and returns that line.
pub fn wait_for_line(limit: Duration, is_wanted: impl Fn(&OutputLine) -> bool) -> Option<OutputLine> {
    let deadline_ns = Some(scheduler::deadline_in(limit.as_nanos() as u64));
    while !scheduler::has_passed(deadline_ns) {
        let read_count = kernel::with(|kernel| kernel.output_lines.len());
        scheduler::wait(deadline_ns, || scheduler::Wait::Output);
        if let Some(line) = output_lines(read_count).into_iter().find(&is_wanted) {
            return Some(line);
        }
    }
    None
}

/// The virtual time since the start. It is the same on all hosts, and no two readings are equal.
pub fn now() -> Duration {
    Duration::from_nanos(kernel::with(|kernel| kernel.scheduler.spend(1)))
}
