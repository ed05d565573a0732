//! System calls that this process may not make. A service's `SystemCallFilter=` ends the process that makes one: Debian's
//! redis-server.service forbids changes of priorities and of CPU affinity.
//!
//! The kernel does not say what a filter forbids. So a child process makes the call, and this one looks how the child ends. Nothing here is
//! called once there are threads.

use nix::sys::prctl::set_dumpable;
use nix::sys::signal::{SigHandler, Signal, signal};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, fork};

/// Whether the system call that `attempt` makes is allowed here. `attempt` must change nothing that outlives its process, and do nothing
/// but system calls. Must be called before the first thread is started.
pub fn is_allowed(attempt: impl FnOnce() -> nix::Result<()>) -> bool {
    !may_be_filtered() || matches!(run_in_child(attempt), Ok(WaitStatus::Exited(_, 0)))
}

/// Whether a filter ends the process that makes the system calls of `attempt`. Calls that merely fail are not fatal. The
/// answer is false, too, if no child can be started. The conditions are those of [`is_allowed`].
pub fn is_fatal(attempt: fn()) -> bool {
    let attempt = || {
        attempt();
        Ok(())
    };
    may_be_filtered() && matches!(run_in_child(attempt), Ok(WaitStatus::Signaled(..)))
}

/// Runs `attempt` in a child process, whose exit code is 1 if it fails.
fn run_in_child(attempt: impl FnOnce() -> nix::Result<()>) -> nix::Result<WaitStatus> {
    // SAFETY: there is no handler. Whoever has started this process may ignore the signal, and then no child leaves a status.
    let _ = unsafe { signal(Signal::SIGCHLD, SigHandler::SigDfl) };
    // SAFETY: this process has one thread, so that no lock is held in the child, which makes system calls only.
    match unsafe { fork() }? {
        ForkResult::Child => {
            // The filter's signal would leave a core file.
            let _ = set_dumpable(false);
            let status = i32::from(attempt().is_err());
            // SAFETY: ends the child at once, without anything that this process is to do at its own end.
            unsafe { libc::_exit(status) }
        }
        ForkResult::Parent { child } => waitpid(child, None),
    }
}

/// Whether system calls of this process may be filtered. Without `/proc`, it must assume so.
fn may_be_filtered() -> bool {
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else { return true };
    status.lines().any(|line| line.strip_prefix("Seccomp:").is_some_and(|mode| mode.trim() == "2"))
}
