//! Tells a core's backend that somebody wants to connect.
//!
//! The backend watches an epoll, and that watches the listening sockets: io_uring holds open what it watches, and the kernel takes the ring of a
//! process that has ended apart in the background (up to 13 ms after the exit, measured). A listening socket in it would go on accepting
//! clients, and reset them; from an epoll it is gone when its owner is.

use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

/// Listeners with clients told in one call; the others are told in the next.
const TOLD_MAX: usize = 64;

/// Listening sockets by their indexes. One that is closed is forgotten.
pub struct Arrivals {
    epoll: Epoll,
}

impl Arrivals {
    /// # Errors
    /// When there is no descriptor left.
    pub fn new() -> io::Result<Arrivals> {
        Ok(Arrivals { epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)? })
    }

    /// # Errors
    /// When the kernel has no memory for one more.
    pub fn add(&self, index: usize, listener: impl AsFd) -> io::Result<()> {
        Ok(self.epoll.add(listener, EpollEvent::new(EpollFlags::EPOLLIN, index as u64))?)
    }

    /// Forgets a listener that another thread may still hold open.
    pub fn remove(&self, listener: impl AsFd) {
        // This fails only if the listener was not added.
        _ = self.epoll.delete(listener);
    }

    /// The listeners at which somebody waits.
    pub fn waiting(&self) -> Vec<usize> {
        let mut events = [EpollEvent::empty(); TOLD_MAX];
        let count = self.epoll.wait(&mut events, EpollTimeout::ZERO).unwrap_or(0);
        events.iter().take(count).map(|event| event.data() as usize).collect()
    }
}

impl AsRawFd for Arrivals {
    /// Readable while somebody waits.
    fn as_raw_fd(&self) -> RawFd {
        self.epoll.0.as_raw_fd()
    }
}
