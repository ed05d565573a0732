//! The epoll backend, for machines that forbid io_uring. It imitates completions.
//!
//! `submit` makes the queued sends, waits for sockets to become ready, and then receives from them itself. So a batch of
//! requests costs two system calls more than with io_uring. Timers are the timeout of that wait. Writes and fsyncs of
//! files run on helper threads (`files`).
//!
//! Sockets are level-triggered. A connection is read only up to its budget, and the next wait reports it again.

mod files;
mod waiters;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use memmap2::MmapMut;
use nix::errno::Errno;
use nix::sys::epoll::{EpollEvent, EpollFlags, EpollTimeout};

use files::FileThreads;
use waiters::{Waiters, Wanted};

use super::backend::{
    Backend, Completion, FileWrite, Operation, Outgoing, RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS_COUNT, ReceiveTarget,
    SendMode, Timer,
};
use super::wake::Waker;

/// Most descriptors of one wait: each can get a receive buffer. The kernel reports the others first in the next wait.
const EVENTS_MAX: usize = RECEIVE_BUFFERS_COUNT as usize;
/// Most receives from one connection in one `submit`, as with io_uring. A turn takes so many only from the stream of
/// another node (`net::stream_share`).
const RECEIVES_MAX: usize = 32;

/// A send that has not completed. Its bytes stay in place, as `Backend::send` requires.
#[derive(Clone, Copy)]
struct PendingSend {
    connection: u32,
    socket: RawFd,
    bytes: SendBytes,
    mode: SendMode,
}

/// `Outgoing` without its lifetime.
#[derive(Clone, Copy)]
enum SendBytes {
    One(*const [u8]),
    Many(*const libc::msghdr),
}

impl PendingSend {
    /// Sends what the socket takes at once. Returns the number of bytes, or a negated error number.
    fn attempt(&self) -> i32 {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        // SAFETY: the caller of `Backend::send` keeps the bytes and the message in place until the completion.
        result_of(unsafe {
            match self.bytes {
                SendBytes::One(bytes) => libc::send(self.socket, bytes.cast(), bytes.len(), flags),
                SendBytes::Many(message) => libc::sendmsg(self.socket, message, flags),
            }
        })
    }
}

/// The epoll backend of one core.
pub struct Epoll {
    waiters: Waiters,
    events: Box<[EpollEvent]>,
    /// Sends that the next `submit` makes.
    sends: Vec<PendingSend>,
    /// Connections, with their sockets, that this `submit` must receive from.
    readable: Vec<(u32, RawFd, ReceiveTarget)>,
    /// The waiters of one event. Only kept for its capacity.
    woken: Vec<(Operation, Wanted)>,
    /// The memory of all receive buffers. Untouched pages cost nothing.
    buffers: MmapMut,
    /// The last of these was recycled last, so it is most likely to be in the cache.
    free_buffers: Vec<u16>,
    timers: BinaryHeap<Reverse<(Instant, Timer)>>,
    files: FileThreads,
    completions: Vec<Completion>,
}

impl Epoll {
    /// Makes the backend of the core that `waker` wakes.
    ///
    /// # Errors
    /// The process has no descriptor or memory left, or epoll is forbidden.
    pub fn new(waker: Waker) -> io::Result<Epoll> {
        Ok(Epoll {
            waiters: Waiters::new()?,
            events: vec![EpollEvent::empty(); EVENTS_MAX].into(),
            sends: Vec::new(),
            readable: Vec::new(),
            woken: Vec::new(),
            buffers: MmapMut::map_anon(usize::from(RECEIVE_BUFFERS_COUNT) * RECEIVE_BUFFER_BYTES)?,
            free_buffers: (0..RECEIVE_BUFFERS_COUNT).rev().collect(),
            timers: BinaryHeap::new(),
            files: FileThreads::new(waker),
            completions: Vec::new(),
        })
    }

    /// Reports the last completion of an operation.
    fn complete(&mut self, operation: Operation, result: i32) {
        self.completions.push(Completion { operation, result, buffer: None, more: false });
    }

    /// Makes an operation wait for `descriptor`, or completes it with the reason why it cannot.
    fn begin_wait(&mut self, operation: Operation, descriptor: RawFd, wanted: Wanted) {
        if let Err(error) = self.waiters.add(operation, descriptor, wanted) {
            self.complete(operation, -(error as i32));
        }
    }

    /// Completes an operation if it waits.
    fn end_wait(&mut self, operation: Operation, result: i32) {
        if self.waiters.remove(operation) {
            self.complete(operation, result);
        }
    }

    fn make_sends(&mut self) {
        let mut sends = std::mem::take(&mut self.sends);
        for send in sends.drain(..) {
            let (operation, result) = (Operation::Send(send.connection), send.attempt());
            if result == -libc::EAGAIN && send.mode == SendMode::WaitForRoom {
                self.begin_wait(operation, send.socket, Wanted::Send(send));
            } else {
                self.complete(operation, result);
            }
        }
        self.sends = sends;
    }

    /// The time until the next timer, rounded up to milliseconds.
    fn timeout(&self) -> EpollTimeout {
        let Some(Reverse((due, _))) = self.timers.peek() else { return EpollTimeout::NONE };
        let delay_ms = due.saturating_duration_since(Instant::now()).as_nanos().div_ceil(1_000_000);
        EpollTimeout::try_from(delay_ms).unwrap_or(EpollTimeout::MAX)
    }

    fn complete_timers(&mut self) {
        let now = Instant::now();
        while let Some(&Reverse((due, timer))) = self.timers.peek()
            && due <= now
        {
            self.timers.pop();
            self.complete(Operation::Timer(timer), 0);
        }
    }

    /// Continues the operations that have waited for this event.
    fn handle_event(&mut self, descriptor: RawFd, flags: EpollFlags) {
        let mut woken = std::mem::take(&mut self.woken);
        woken.extend(self.waiters.woken_by(descriptor, flags));
        for (operation, wanted) in woken.drain(..) {
            match wanted {
                Wanted::Receive(connection, target) => self.readable.push((connection, descriptor, target)),
                Wanted::Send(send) => match send.attempt() {
                    result if result == -libc::EAGAIN => {}
                    result => self.end_wait(operation, result),
                },
                Wanted::Input | Wanted::Room => self.end_wait(operation, 0),
                Wanted::EachInput => {
                    self.completions.push(Completion { operation, result: 0, buffer: None, more: true });
                }
            }
        }
        self.woken = woken;
    }

    /// Receives from the readable connections in rounds, so that none gets a second buffer before each has one.
    fn make_receives(&mut self) {
        let mut readable = std::mem::take(&mut self.readable);
        readable.retain(|&receive| self.attempt_receive(receive));
        for _ in 1..RECEIVES_MAX {
            readable.retain(|&receive| !self.free_buffers.is_empty() && self.attempt_receive(receive));
        }
        readable.clear();
        self.readable = readable;
    }

    /// Makes one call of `recv`. Returns true if the receive goes on, and the socket probably has more.
    fn attempt_receive(&mut self, (connection, socket, target): (u32, RawFd, ReceiveTarget)) -> bool {
        let operation = Operation::Receive(connection);
        let (into, length, buffer) = match (target, self.free_buffers.last()) {
            (ReceiveTarget::Memory(into), _) => (into.cast(), into.len(), None),
            (_, Some(&buffer)) => {
                let into = &mut self.buffers[usize::from(buffer) * RECEIVE_BUFFER_BYTES..][..RECEIVE_BUFFER_BYTES];
                (into.as_mut_ptr().cast(), into.len(), Some(buffer))
            }
            (_, None) => {
                self.end_wait(operation, -libc::ENOBUFS);
                return false;
            }
        };
        // SAFETY: the kernel writes at most `length` bytes, to a free buffer or to the memory of `receive_into`.
        let result = result_of(unsafe { libc::recv(socket, into, length, libc::MSG_DONTWAIT) });
        let more = matches!(target, ReceiveTarget::Buffers);
        if result > 0 {
            if buffer.is_some() {
                self.free_buffers.pop();
            }
            if !more {
                self.waiters.remove(operation);
            }
            self.completions.push(Completion { operation, result, buffer, more });
        } else if result != -libc::EAGAIN {
            self.end_wait(operation, result);
        }
        more && result == RECEIVE_BUFFER_BYTES as i32
    }
}

impl Backend for Epoll {
    fn receive(&mut self, connection: u32, socket: RawFd) {
        self.begin_wait(Operation::Receive(connection), socket, Wanted::Receive(connection, ReceiveTarget::Buffers));
    }

    fn receive_once(&mut self, connection: u32, socket: RawFd) {
        self.begin_wait(Operation::Receive(connection), socket, Wanted::Receive(connection, ReceiveTarget::OneBuffer));
    }

    unsafe fn receive_into(&mut self, connection: u32, socket: RawFd, into: &mut [MaybeUninit<u8>]) {
        let wanted = Wanted::Receive(connection, ReceiveTarget::Memory(into));
        self.begin_wait(Operation::Receive(connection), socket, wanted);
    }

    #[inline]
    fn received(&self, buffer: u16, length: usize) -> &[u8] {
        &self.buffers[usize::from(buffer) * RECEIVE_BUFFER_BYTES..][..length]
    }

    #[inline]
    fn recycle(&mut self, buffer: u16) {
        self.free_buffers.push(buffer);
    }

    fn release_buffers(&mut self) {
        // SAFETY: nothing borrows the buffers. If the call fails, they only stay resident.
        unsafe { libc::madvise(self.buffers.as_mut_ptr().cast(), self.buffers.len(), libc::MADV_DONTNEED) };
    }

    #[inline]
    unsafe fn send(&mut self, connection: u32, socket: RawFd, bytes: Outgoing<'_>, mode: SendMode) {
        let bytes = match bytes {
            Outgoing::One(bytes) => SendBytes::One(bytes),
            Outgoing::Many(message) => SendBytes::Many(message),
        };
        self.sends.push(PendingSend { connection, socket, bytes, mode });
    }

    unsafe fn write_file(&mut self, write: FileWrite) {
        // SAFETY: as the caller promises.
        if unsafe { self.files.write(write) }.is_err() {
            self.complete(Operation::DiskWrite, -libc::ECANCELED);
            if write.then_sync {
                self.complete(Operation::DiskSync, -libc::ECANCELED);
            }
        }
    }

    fn sync_file(&mut self, file: RawFd) {
        if self.files.sync(file).is_err() {
            self.complete(Operation::DiskSync, -libc::ECANCELED);
        }
    }

    /// # Panics
    /// The kernel has no room for the descriptor. A core that cannot be woken must not start.
    fn watch(&mut self, operation: Operation, descriptor: RawFd) {
        self.waiters.add(operation, descriptor, Wanted::EachInput).expect("epoll takes the descriptors of a new core");
    }

    fn await_input(&mut self, operation: Operation, descriptor: RawFd) {
        self.begin_wait(operation, descriptor, Wanted::Input);
    }

    fn await_room(&mut self, operation: Operation, descriptor: RawFd) {
        self.begin_wait(operation, descriptor, Wanted::Room);
    }

    fn start_timer(&mut self, timer: Timer, delay: Duration) {
        // A timer that is too far away for the clock never completes.
        self.timers.extend(Instant::now().checked_add(delay).map(|due| Reverse((due, timer))));
    }

    fn cancel(&mut self, operation: Operation) {
        match self.sends.iter().position(|send| Operation::Send(send.connection) == operation) {
            Some(place) => {
                self.sends.remove(place);
                self.complete(operation, -libc::ECANCELED);
            }
            None => self.end_wait(operation, -libc::ECANCELED),
        }
    }

    fn submit(&mut self, want: usize) -> io::Result<()> {
        self.make_sends();
        let timeout = if self.completions.len() >= want { EpollTimeout::ZERO } else { self.timeout() };
        let events_count = match self.waiters.wait(&mut self.events, timeout) {
            Err(Errno::EINTR) => 0,
            result => result?,
        };
        for place in 0..events_count {
            let event = self.events[place];
            self.handle_event(event.data() as RawFd, event.events());
        }
        self.make_receives();
        self.complete_timers();
        Ok(())
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        into.append(&mut self.completions);
        self.files.reap(into);
    }
}

/// Turns the return value of the last system call into the result of a completion.
fn result_of(returned: isize) -> i32 {
    // Linux moves less than 2 GiB in one call.
    if returned < 0 { -Errno::last_raw() } else { returned as i32 }
}
