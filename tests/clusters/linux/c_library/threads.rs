//! Threads, their sleep and their futexes. Rust's locks and channels wait on futexes.

use std::ffi::{c_char, c_int, c_long, c_void};
use std::ptr::null_mut;

use libc::{pthread_t, timespec};
use nix::errno::Errno;

use super::{call, length, nanoseconds, text};
use crate::linux::baton::Baton;
use crate::linux::kernel::{self, Result};
use crate::linux::scheduler::{self, State, Wait};

/// How long a thread that gives its CPU away stays without it.
const YIELD_NS: u64 = 10_000;

type Main = extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    baton: &'static Baton,
    main: Main,
    argument: *mut c_void,
}

replace! {
    fn pthread_create(native: *mut pthread_t, attributes: *const libc::pthread_attr_t, main: Main, argument: *mut c_void) -> c_int {
        kernel::with(|kernel| {
            let id = kernel.add_thread(kernel.process_id(), &kernel.scheduler.running().name.clone());
            let thread = &mut kernel.scheduler.threads[id];
            let start = Box::into_raw(Box::new(Start { baton: thread.baton, main, argument }));
            assert_eq!(unsafe { pthread_create(native, attributes, run_thread, start.cast()) }, 0, "a real thread");
            thread.native = unsafe { *native };
        });
        scheduler::enter();
        0
    }

    fn pthread_setname_np(_own: pthread_t, name: *const c_char) -> c_int {
        kernel::with(|kernel| kernel.scheduler.running_mut().name = String::from_utf8_lossy(unsafe { text(name) }).into());
        0
    }

    fn pthread_join(native: pthread_t, result: *mut *mut c_void) -> c_int {
        scheduler::enter();
        let running = kernel::with(|kernel| {
            let threads = &kernel.scheduler.threads;
            threads.iter().rposition(|thread| thread.native == native).filter(|id| threads[*id].state != State::Ended)
        });
        running.into_iter().for_each(|thread| scheduler::wait(None, || Wait::Thread(thread)));
        kernel::outside(|| unsafe { pthread_join(native, result) })
    }

    fn sched_yield() -> c_int {
        scheduler::sleep(YIELD_NS);
        0
    }

    fn nanosleep(duration: *const timespec, _left: *mut timespec) -> c_int {
        scheduler::sleep(nanoseconds(unsafe { &*duration }));
        0
    }

    fn clock_nanosleep(_clock: c_int, flags: c_int, duration: *const timespec, left: *mut timespec) -> c_int {
        assert_eq!(flags, 0, "a sleep until a time is not simulated");
        unsafe { nanosleep(duration, left) }
    }

    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long {
        match number {
            libc::SYS_futex => length(unsafe { futex(a as *const u32, b as c_int, c as u32, (d as *const timespec).as_ref()) }) as c_long,
            libc::SYS_getrandom => (unsafe { libc::getrandom(a as *mut c_void, b, 0) }) as c_long,
            libc::SYS_renameat2 => c_long::from(unsafe { libc::renameat2(a as c_int, b as *const _, c as c_int, d as *const _, e as u32) }),
            _ => kernel::outside(|| unsafe { syscall(number, a, b, c, d, e, f) }),
        }
    }
}

extern "C" fn run_thread(start: *mut c_void) -> *mut c_void {
    scheduler::arrive(unsafe { (*start.cast::<Start>()).baton });
    let Start { main, argument, .. } = kernel::outside(|| *unsafe { Box::from_raw(start.cast::<Start>()) });
    main(argument);
    scheduler::leave();
    null_mut()
}

/// The two operations that Rust's library uses. `deadline` is a time of the monotonic clock.
unsafe fn futex(word: *const u32, operation: c_int, value: u32, deadline: Option<&timespec>) -> Result<usize> {
    let wait = Wait::Futex(word as usize);
    if operation & !libc::FUTEX_PRIVATE_FLAG == libc::FUTEX_WAKE {
        return call(|kernel| Ok(kernel.wake_sleepers(&wait, value as usize)));
    }
    assert_eq!(operation & !libc::FUTEX_PRIVATE_FLAG, libc::FUTEX_WAIT_BITSET, "other operations are not simulated");
    call(|_| if unsafe { word.read_volatile() } == value { Ok(()) } else { Err(Errno::EAGAIN) })?;
    let deadline_ns = deadline.map(|deadline| nanoseconds(deadline).saturating_sub(super::system::UPTIME_NS));
    scheduler::wait(deadline_ns, || wait);
    if scheduler::has_passed(deadline_ns) { Err(Errno::ETIMEDOUT) } else { Ok(0) }
}
