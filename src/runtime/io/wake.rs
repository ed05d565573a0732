//! Wakes sleeping cores.
//!
//! Before a core sleeps in its backend, it sets a flag. A core that has left something for it signals its [`WakeFd`]
//! only if that flag is set. A busy core looks into its queues in each turn, so it costs no system call.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::base::core_id::CoreId;

/// What a core's backend watches for `Operation::Wake`.
pub trait WakeFd: Send + Sync {
    /// The descriptor that the backend knows it by.
    fn descriptor(&self) -> RawFd;

    /// Makes the backend complete `Operation::Wake`. Any thread may call this.
    fn signal(&self);
}

impl WakeFd for EventFd {
    fn descriptor(&self) -> RawFd {
        self.as_raw_fd()
    }

    fn signal(&self) {
        // A write fails only if the counter is at its maximum, which takes 2^64 writes.
        let _ = self.write(1);
    }
}

/// What is needed to wake one core, on a cache line of its own.
#[repr(align(128))]
struct Sleeper {
    wake_fd: Box<dyn WakeFd>,
    /// Whether the core sleeps, or is about to, and nobody has signalled it yet.
    is_waiting: AtomicBool,
}

/// Wakes any core of a node.
#[derive(Clone)]
pub struct Wakers(Arc<[Sleeper]>);

impl Wakers {
    /// Opens an eventfd for each of `count` cores.
    ///
    /// # Errors
    /// The process has no descriptors left.
    pub fn new(count: usize) -> std::io::Result<Wakers> {
        let open = |_| EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK);
        Ok(Wakers::of((0..count).map(open).collect::<Result<Vec<_>, _>>()?))
    }

    /// Uses `wake_fds`, which are in the order of the cores.
    pub fn of(wake_fds: impl IntoIterator<Item = impl WakeFd + 'static>) -> Wakers {
        let sleeper = |wake_fd| Sleeper { wake_fd: Box::new(wake_fd), is_waiting: AtomicBool::new(false) };
        Wakers(wake_fds.into_iter().map(sleeper).collect())
    }

    pub fn cores_count(&self) -> usize {
        self.0.len()
    }

    /// Wakes a core if it sleeps, so that it finds what was left for it before this call.
    pub fn wake(&self, core: CoreId) {
        let sleeper = &self.0[core.index()];
        // Pairs with the fence in `begin_wait`: either the caller sees the flag, or the core sees what was left.
        fence(Ordering::SeqCst);
        if sleeper.is_waiting.load(Ordering::Relaxed) && sleeper.is_waiting.swap(false, Ordering::Relaxed) {
            sleeper.wake_fd.signal();
        }
    }

    /// Announces that a core is about to sleep. It must look into its queues once more after this.
    pub fn begin_wait(&self, core: CoreId) {
        self.0[core.index()].is_waiting.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Notes that a core is awake.
    pub fn end_wait(&self, core: CoreId) {
        self.0[core.index()].is_waiting.store(false, Ordering::Relaxed);
    }

    /// The descriptor by which a core is woken. The core's backend must watch it.
    pub fn descriptor(&self, core: CoreId) -> RawFd {
        self.0[core.index()].wake_fd.descriptor()
    }

    /// Returns a way to wake a core, for a thread that works for it.
    pub fn waker(&self, core: CoreId) -> Waker {
        Waker { wakers: self.clone(), core }
    }

    /// How often a core was signalled since the last call.
    #[cfg(test)]
    pub fn take_wake_ups(&self, core: CoreId) -> u64 {
        let mut count = [0; 8];
        // SAFETY: `self` keeps the descriptor open.
        let eventfd = unsafe { std::os::fd::BorrowedFd::borrow_raw(self.descriptor(core)) };
        nix::unistd::read(eventfd, &mut count).map_or(0, |_| u64::from_ne_bytes(count))
    }
}

/// Wakes one core from a thread that is not a core.
#[derive(Clone)]
pub struct Waker {
    wakers: Wakers,
    core: CoreId,
}

impl Waker {
    /// Wakes the core. If it does not sleep yet, its next sleep ends at once.
    pub fn wake(&self) {
        fence(Ordering::SeqCst);
        self.wakers.end_wait(self.core);
        // Before it sleeps, a core looks into the mesh, but not into the queue of this thread. So it must be signalled
        // even if it is awake.
        self.wakers.0[self.core.index()].wake_fd.signal();
    }
}
