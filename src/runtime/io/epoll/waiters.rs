//! The operations that wait for descriptors, and the epoll instance that watches these.
//!
//! A descriptor is in the epoll instance as long as an operation waits for it, with the events of all such operations.
//!
//! A link to a peer is closed before its operations are cancelled. The kernel then forgets the descriptor, and a new
//! socket may get its number meanwhile. So each change is passed to the kernel, even if the events seem to be the same.

use std::io;
use std::os::fd::{BorrowedFd, RawFd};

use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

use super::PendingSend;
use crate::base::hash::HashMap;
use crate::base::sparse::Sparse;
use crate::runtime::io::backend::{Operation, ReceiveTarget};

/// What an operation waits for.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    /// Bytes for this connection.
    Receive(u32, ReceiveTarget),
    /// Room for this send.
    Send(PendingSend),
    Input,
    Room,
    /// Each arrival of input, even if earlier input has not been read.
    EachInput,
}

impl Wanted {
    fn flags(&self) -> EpollFlags {
        match self {
            Wanted::Receive(..) | Wanted::Input => EpollFlags::EPOLLIN,
            Wanted::Send(_) | Wanted::Room => EpollFlags::EPOLLOUT,
            Wanted::EachInput => EpollFlags::EPOLLIN | EpollFlags::EPOLLET,
        }
    }
}

/// The waiting operations of one core.
pub(super) struct Waiters {
    epoll: Epoll,
    by_descriptor: HashMap<RawFd, Vec<(Operation, Wanted)>>,
    descriptors: HashMap<Operation, RawFd>,
}

impl Waiters {
    pub fn new() -> io::Result<Waiters> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        Ok(Waiters { epoll, by_descriptor: HashMap::default(), descriptors: HashMap::default() })
    }

    /// Makes `operation` wait for `descriptor`, instead of anything that it has waited for.
    ///
    /// # Errors
    /// The descriptor is closed, or the kernel has no room for it. The operation does not wait then.
    pub fn add(&mut self, operation: Operation, descriptor: RawFd, wanted: Wanted) -> nix::Result<()> {
        self.remove(operation);
        self.descriptors.insert(operation, descriptor);
        let waiters = self.by_descriptor.entry(descriptor).or_insert_with(|| Vec::with_capacity(1));
        waiters.push((operation, wanted));
        let (mut event, socket) = (event_for(descriptor, waiters), borrow(descriptor));
        let result = match waiters.len() {
            1 => self.epoll.add(socket, event),
            _ => match self.epoll.modify(socket, &mut event) {
                Err(Errno::ENOENT) => self.epoll.add(socket, event),
                result => result,
            },
        };
        result.inspect_err(|_| _ = self.remove(operation))
    }

    /// Ends the wait of `operation`. Returns false if it did not wait.
    pub fn remove(&mut self, operation: Operation) -> bool {
        let Some(descriptor) = self.descriptors.remove(&operation) else { return false };
        let waiters = self.by_descriptor.entry(descriptor).or_default();
        waiters.retain(|(waiting, _)| *waiting != operation);
        // Both calls fail only if the descriptor was closed, which has removed it.
        if waiters.is_empty() {
            _ = self.epoll.delete(borrow(descriptor));
            self.by_descriptor.remove(&descriptor);
            self.by_descriptor.shrink_if_sparse();
            self.descriptors.shrink_if_sparse();
        } else {
            _ = self.epoll.modify(borrow(descriptor), &mut event_for(descriptor, waiters));
        }
        true
    }

    /// Waits for events, and returns their number. The data of each is its descriptor.
    pub fn wait(&self, events: &mut [EpollEvent], timeout: EpollTimeout) -> nix::Result<usize> {
        self.epoll.wait(events, timeout)
    }

    /// The operations that an event with these flags concerns. An error or a hang-up concerns all.
    pub fn woken_by(&self, descriptor: RawFd, flags: EpollFlags) -> impl Iterator<Item = (Operation, Wanted)> {
        let is_broken = flags.intersects(EpollFlags::EPOLLERR | EpollFlags::EPOLLHUP);
        let waiters = self.by_descriptor.get(&descriptor).into_iter().flatten().copied();
        waiters.filter(move |(_, wanted)| is_broken || flags.intersects(wanted.flags()))
    }
}

fn event_for(descriptor: RawFd, waiters: &[(Operation, Wanted)]) -> EpollEvent {
    EpollEvent::new(waiters.iter().map(|(_, wanted)| wanted.flags()).collect(), descriptor as u64)
}

fn borrow(descriptor: RawFd) -> BorrowedFd<'static> {
    // SAFETY: it is only passed to epoll_ctl, which refuses a closed descriptor and does not change an open one.
    unsafe { BorrowedFd::borrow_raw(descriptor) }
}
