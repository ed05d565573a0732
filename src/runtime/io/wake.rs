//! Wakes sleeping cores.
//!
//! Before a core sleeps in its backend, it sets a flag. A core that has left something for it signals its [`WakeFd`]
//! only if that flag is set. A busy core looks into its queues in each turn, so it costs no system call.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering, fence};

use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::base::core_id::{CoreId, CoreSet};

/// So many neighbouring cores are a group, of which one can wake the others.
const GROUP_CORES: usize = u8::BITS as usize;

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
    /// A bit for each core of its group that it must wake when it wakes.
    followers: AtomicU8,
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
        let sleeper = |wake_fd| Sleeper {
            wake_fd: Box::new(wake_fd),
            is_waiting: AtomicBool::new(false),
            followers: AtomicU8::new(0),
        };
        Wakers(wake_fds.into_iter().map(sleeper).collect())
    }

    pub fn cores_count(&self) -> usize {
        self.0.len()
    }

    /// Wakes a core if it sleeps, so that it finds what was left for it before this call.
    pub fn wake(&self, core: CoreId) {
        self.signal_if_waiting(core);
    }

    /// Wakes those of the cores that sleep. A signal costs microseconds, so of many only one in each group gets it from here.
    #[inline]
    pub fn wake_all(&self, cores: CoreSet) {
        match cores.is_empty() || cores.iter().nth(GROUP_CORES).is_none() {
            true => cores.iter().for_each(|core| self.wake(core)),
            false => self.wake_in_groups(cores),
        }
    }

    #[inline(never)]
    fn wake_in_groups(&self, cores: CoreSet) {
        fence(Ordering::SeqCst);
        let mut sleeping =
            cores.iter().filter(|core| self.0[core.index()].is_waiting.load(Ordering::Relaxed)).peekable();
        while let Some(leader) = sleeping.next() {
            let is_of_group = |core: &CoreId| core.index() / GROUP_CORES == leader.index() / GROUP_CORES;
            let followers = std::iter::from_fn(|| sleeping.next_if(is_of_group));
            let bits = followers.fold(0, |bits, core| bits | 1 << (core.index() % GROUP_CORES));
            self.0[leader.index()].followers.fetch_or(bits, Ordering::SeqCst);
            // A core that has woken meanwhile may be in a slow command.
            if !self.signal_if_waiting(leader) {
                self.wake_followers(leader);
            }
        }
    }

    #[cold]
    fn wake_followers(&self, leader: CoreId) {
        let bits = self.0[leader.index()].followers.swap(0, Ordering::SeqCst);
        let first = leader.index() / GROUP_CORES * GROUP_CORES;
        CoreSet::from_bits(u128::from(bits) << first).iter().for_each(|core| self.wake(core));
    }

    /// Returns whether the core has got a signal.
    fn signal_if_waiting(&self, core: CoreId) -> bool {
        let sleeper = &self.0[core.index()];
        // Pairs with the fence in `begin_wait`: either the caller sees the flag, or the core sees what was left.
        fence(Ordering::SeqCst);
        let is_waiting = sleeper.is_waiting.load(Ordering::Relaxed) && sleeper.is_waiting.swap(false, Ordering::SeqCst);
        if is_waiting {
            sleeper.wake_fd.signal();
        }
        is_waiting
    }

    /// Announces that a core is about to sleep. It must look into its queues once more after this.
    pub fn begin_wait(&self, core: CoreId) {
        self.0[core.index()].is_waiting.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Notes that a core is awake, and wakes its followers.
    pub fn end_wait(&self, core: CoreId) {
        let sleeper = &self.0[core.index()];
        sleeper.is_waiting.store(false, Ordering::SeqCst);
        if sleeper.followers.load(Ordering::SeqCst) != 0 {
            self.wake_followers(core);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_sleeping_cores_wake_each_other() {
        let wakers = Wakers::new(20).unwrap();
        let signalled = || (0..20).filter(|index| wakers.take_wake_ups(CoreId::new(*index)) > 0).collect::<Vec<_>>();
        // Core 8 is busy, and core 19 is not wanted.
        (1..20).filter(|index| *index != 8).for_each(|index| wakers.begin_wait(CoreId::new(index)));
        wakers.wake_all(CoreSet::first(19));
        assert_eq!(signalled(), [1, 9, 16]);
        [1, 9, 16].into_iter().for_each(|index| wakers.end_wait(CoreId::new(index)));
        assert_eq!(signalled(), [2, 3, 4, 5, 6, 7, 10, 11, 12, 13, 14, 15, 17, 18]);
    }
}
