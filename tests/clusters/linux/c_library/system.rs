//! Clocks, entropy, the end of a process, and what a process asks about itself.

use std::ffi::{c_int, c_uint, c_void};

use libc::{cpu_set_t, rlimit, timespec};

use super::bytes_mut;
use crate::linux::processes::{self, Exit};
use crate::linux::{kernel, scheduler};

/// The monotonic clock at the start of a run. It is not 0, because some fields of a node use 0 for "never".
pub const UPTIME_NS: u64 = 1000 * 1_000_000_000;
const CPUS_COUNT: usize = 4;
const OPEN_FILES_MAX: u64 = 1 << 20;

replace! {
    fn clock_gettime(clock: c_int, into: *mut timespec) -> c_int {
        if clock == libc::CLOCK_THREAD_CPUTIME_ID && kernel::with(|kernel| kernel.scheduler.yields_at_cpu_clock) {
            scheduler::sleep(0);
        }
        let time_ns = kernel::with(|kernel| {
            let now_ns = kernel.scheduler.spend(kernel.scheduler.reading_ns);
            match clock {
                libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => now_ns.cast_signed() + kernel.host().clock_offset_ns,
                libc::CLOCK_THREAD_CPUTIME_ID | libc::CLOCK_PROCESS_CPUTIME_ID => kernel.scheduler.running().cpu_ns.cast_signed(),
                libc::CLOCK_BOOTTIME => (now_ns - kernel.host().booted_ns).cast_signed(),
                _ => (UPTIME_NS + now_ns).cast_signed(),
            }
        });
        unsafe { into.write(timespec { tv_sec: time_ns / 1_000_000_000, tv_nsec: time_ns % 1_000_000_000 }) };
        0
    }

    fn getrandom(into: *mut c_void, count: usize, _flags: c_uint) -> isize {
        kernel::with(|kernel| kernel.random.0.fill(unsafe { bytes_mut(into, count) }));
        count.cast_signed()
    }

    fn getpid() -> c_int {
        kernel::with(|kernel| kernel.process_id() as c_int + 1)
    }

    fn exit(code: c_int) -> ! { processes::exit(Exit::Code(code as u8)) }
    // Rust lets only the first thread of a real process call `exit`, and later ones call this. Their status is lost.
    fn pause() -> c_int { processes::exit(Exit::Code(1)) }
    fn abort() -> ! { processes::exit(Exit::Aborted) }

    fn sched_getaffinity(_thread: c_int, length: usize, into: *mut cpu_set_t) -> c_int {
        unsafe { bytes_mut(into.cast(), length) }.fill(0);
        (0..CPUS_COUNT).for_each(|cpu| unsafe { libc::CPU_SET(cpu, &mut *into) });
        0
    }

    fn getrlimit(_resource: c_uint, into: *mut rlimit) -> c_int {
        unsafe { into.write(rlimit { rlim_cur: OPEN_FILES_MAX, rlim_max: OPEN_FILES_MAX }) };
        0
    }

    fn getrusage(_whose: c_int, into: *mut libc::rusage) -> c_int {
        unsafe { into.write_bytes(0, 1) };
        0
    }

    fn uname(into: *mut libc::utsname) -> c_int {
        unsafe { into.write_bytes(0, 1) };
        0
    }

    fn geteuid() -> c_uint { 0 }
    fn getpriority(_kind: c_uint, _who: c_uint) -> c_int { 0 }
    fn setpriority(_kind: c_uint, _who: c_uint, _niceness: c_int) -> c_int { 0 }
    fn setrlimit(_resource: c_uint, _limit: *const rlimit) -> c_int { 0 }
    fn sched_setaffinity(_thread: c_int, _length: usize, _cpus: *const cpu_set_t) -> c_int { 0 }
}
