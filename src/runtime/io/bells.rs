//! Bells wake sleeping cores.
//!
//! Before a core sleeps in its ring, it says so in its bell. A core or thread that has left something for it then rings
//! the bell. A busy core looks into its queues in each turn and needs no bell.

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

/// The bell of one core.
struct Bell {
    wake_fd: Box<dyn WakeFd>,
    /// Whether the core sleeps, or is about to, and nobody has rung the bell yet.
    is_waiting: AtomicBool,
}

/// The bells of all cores.
#[derive(Clone)]
pub struct Bells(Arc<[Bell]>);

impl Bells {
    /// Makes a bell for each of `count` cores.
    ///
    /// # Errors
    /// The process has no descriptors left.
    pub fn new(count: usize) -> std::io::Result<Bells> {
        let open = |_| EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK);
        Ok(Bells::of((0..count).map(open).collect::<Result<Vec<_>, _>>()?))
    }

    /// Makes a bell of each of `wake_fds`, in the order of the cores.
    pub fn of(wake_fds: impl IntoIterator<Item = impl WakeFd + 'static>) -> Bells {
        let bell = |wake_fd| Bell { wake_fd: Box::new(wake_fd), is_waiting: AtomicBool::new(false) };
        Bells(wake_fds.into_iter().map(bell).collect())
    }

    pub fn cores_count(&self) -> usize {
        self.0.len()
    }

    /// Wakes a core if it sleeps, so that it finds what was left for it before this call.
    pub fn ring(&self, core: CoreId) {
        let bell = &self.0[core.index()];
        // Pairs with the fence in `begin_wait`: either the caller sees the flag, or the core sees what was left.
        fence(Ordering::SeqCst);
        if bell.is_waiting.load(Ordering::Relaxed) && bell.is_waiting.swap(false, Ordering::Relaxed) {
            bell.wake_fd.signal();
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

    /// The descriptor of a core's bell. The core's ring must watch it.
    pub fn descriptor(&self, core: CoreId) -> RawFd {
        self.0[core.index()].wake_fd.descriptor()
    }

    /// Returns a way to wake a core, for a thread that works for it.
    pub fn pull(&self, core: CoreId) -> BellPull {
        BellPull { bells: self.clone(), core }
    }

    /// How often a core's bell was rung since the last call.
    #[cfg(test)]
    pub fn take_rings(&self, core: CoreId) -> u64 {
        let mut count = [0; 8];
        // SAFETY: the bell keeps the descriptor open.
        let eventfd = unsafe { std::os::fd::BorrowedFd::borrow_raw(self.descriptor(core)) };
        nix::unistd::read(eventfd, &mut count).map_or(0, |_| u64::from_ne_bytes(count))
    }
}

/// Rings the bell of one core from a thread that is not a core.
#[derive(Clone)]
pub struct BellPull {
    bells: Bells,
    core: CoreId,
}

impl BellPull {
    /// Wakes the core. If it does not sleep yet, its next sleep ends at once.
    pub fn ring(&self) {
        fence(Ordering::SeqCst);
        self.bells.end_wait(self.core);
        // Before it sleeps, a core looks into the mesh, but not into the queue of this thread. So the bell must ring
        // even if the core is awake.
        self.bells.0[self.core.index()].wake_fd.signal();
    }
}
