//! The priority of a thread that nobody waits for.
//!
//! The writer of a snapshot's file shares the CPUs with the cores. The kernel gives threads turns of some milliseconds; one of lower
//! priority does not get the CPU before those that answer requests, but what they leave.

use std::sync::atomic::{AtomicBool, Ordering};

use super::forbidden;

/// What the kernel calls niceness, added to that of the process. At 10 a thread gets a tenth of what another gets that wants the
/// same CPU, so that a file is written however busy the cores are.
const NICENESS: libc::c_int = 10;
/// The kernel knows no lower priority.
const NICENESS_MAX: libc::c_int = 19;

/// Whoever changes a priority here is ended.
static IS_FORBIDDEN: AtomicBool = AtomicBool::new(false);

/// Finds out whether priorities may be changed here. Must be called before the first thread is started.
pub fn find_out() {
    // SAFETY: as in `lower`.
    let attempt = || nix::errno::Errno::result(unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS_MAX) });
    IS_FORBIDDEN.store(!forbidden::is_allowed(|| attempt().map(drop)), Ordering::Relaxed);
}

/// Lowers the calling thread's priority. A system that refuses leaves it as it is: nothing but speed depends on it.
pub fn lower() {
    if IS_FORBIDDEN.load(Ordering::Relaxed) {
        return;
    }
    // SAFETY: both calls take and give integers; 0 is the calling thread, whatever other threads do.
    unsafe {
        let niceness = libc::getpriority(libc::PRIO_PROCESS, 0).saturating_add(NICENESS).min(NICENESS_MAX);
        libc::setpriority(libc::PRIO_PROCESS, 0, niceness);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn niceness() -> libc::c_int {
        // SAFETY: as above.
        unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) }
    }

    #[test]
    fn only_the_thread_that_asks_is_lowered() {
        let before = niceness();
        let lowered = std::thread::spawn(|| {
            lower();
            niceness()
        });
        assert_eq!(lowered.join().unwrap(), (before + NICENESS).min(NICENESS_MAX));
        assert_eq!(niceness(), before);
    }
}
