//! Starts the threads that work beside the cores: for snapshots, files, links and the like.
//!
//! A new thread inherits the CPUs of the thread that starts it. With `server-cpulist` that is the one CPU of a core,
//! and the new thread would compete with the core. The threads started here use all CPUs of the process instead.

mod pool;

use std::io;
use std::thread::{Builder, JoinHandle};

use super::placement;

pub use pool::Pool;

/// Starts a thread with this name and the default stack.
///
/// # Errors
/// The system allows no more threads.
pub fn spawn<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    start(Builder::new(), name, Box::new(work))
}

/// Like [`spawn`], with a stack of `stack_bytes`.
///
/// # Errors
/// The system allows no more threads.
pub fn spawn_with_stack<T: Send + 'static>(
    name: &str,
    stack_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    start(Builder::new().stack_size(stack_bytes), name, Box::new(work))
}

/// The work is boxed, so that the code which starts a thread is not compiled again for each caller.
fn start<T: Send + 'static>(
    builder: Builder,
    name: &str,
    work: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    builder.name(name.to_owned()).spawn(move || {
        placement::unpin();
        work()
    })
}

#[cfg(test)]
mod tests {
    use nix::sched::{CpuSet, sched_getaffinity};
    use nix::unistd::Pid;

    use super::*;

    #[test]
    fn a_thread_that_a_pinned_core_starts_may_use_all_cpus() {
        let own_cpus = || sched_getaffinity(Pid::from_raw(0)).unwrap();
        let all = own_cpus();
        let first = (0..CpuSet::count()).find(|cpu| all.is_set(*cpu) == Ok(true)).unwrap();
        let core = std::thread::spawn(move || {
            placement::pin_to(first).unwrap();
            spawn("helper", own_cpus).unwrap().join().unwrap()
        });
        assert_eq!(core.join().unwrap(), all);
    }
}
