//! Bells wake sleeping cores.
//!
//! Before a core sleeps in its ring, it says so in its bell. A core or thread that has left something for it then rings
//! the bell. A busy core looks into its queues in each turn and needs no bell.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::base::core_id::CoreId;

/// The bell of one core, whose ring polls `eventfd`.
struct Bell {
    eventfd: EventFd,
    /// Whether the core sleeps, or is about to, and nobody has rung the bell yet.
    is_waiting: AtomicBool,
}

impl Bell {
    fn new() -> std::io::Result<Bell> {
        let eventfd = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok(Bell { eventfd, is_waiting: AtomicBool::new(false) })
    }

    fn ring(&self) {
        // A write fails only if the counter is at its maximum. Then the bell is ringing already.
        let _ = self.eventfd.write(1);
    }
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
        (0..count).map(|_| Bell::new()).collect::<Result<_, _>>().map(Bells)
    }

    /// Wakes a core if it sleeps, so that it finds what was left for it before this call.
    pub fn ring(&self, core: CoreId) {
        let bell = &self.0[core.index()];
        // Pairs with the fence in `begin_wait`: either the caller sees the flag, or the core sees what was left.
        fence(Ordering::SeqCst);
        if bell.is_waiting.load(Ordering::Relaxed) && bell.is_waiting.swap(false, Ordering::Relaxed) {
            bell.ring();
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
        self.0[core.index()].eventfd.as_raw_fd()
    }

    /// Returns a way to wake a core, for a thread that works for it.
    pub fn pull(&self, core: CoreId) -> BellPull {
        BellPull { bells: self.clone(), core }
    }

    /// How often a core's bell was rung since the last call.
    #[cfg(test)]
    pub fn take_rings(&self, core: CoreId) -> u64 {
        self.0[core.index()].eventfd.read().unwrap_or(0)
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
        self.bells.0[self.core.index()].ring();
    }
}
