//! The sockets of simulated clients: two byte queues each, in memory.
//!
//! They live in a table of the simulating thread, because [`SocketCalls`] are plain functions.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;

use crate::base::random::Random;
use crate::runtime::io::socket::SocketCalls;
use crate::runtime::process::allocator;

/// The descriptor of the first socket. No real descriptor is this high.
const FIRST_DESCRIPTOR: RawFd = 1 << 30;
/// A socket is full when its client has this many unread bytes.
const OUTPUT_MAX_BYTES: usize = 256 * 1024;
/// The same for a socket whose buffer has grown with its traffic. This is Linux's default limit (`tcp_wmem`).
const GROWN_OUTPUT_MAX_BYTES: usize = 4 << 20;

thread_local! {
    static SOCKETS: RefCell<Vec<MemorySocket>> = const { RefCell::new(Vec::new()) };
}

/// One connection. Input goes to the node, and output comes from it.
#[derive(Default)]
pub struct MemorySocket {
    pub input: VecDeque<u8>,
    pub output: Vec<u8>,
    /// The stream ends behind `input`.
    pub has_ended: bool,
    /// The client has reset the connection. `input` can still be read.
    pub is_broken: bool,
    /// The node has shut down the socket.
    pub is_shut: bool,
    /// The node has closed its descriptor.
    pub is_closed: bool,
    /// The socket's buffer has grown to its limit.
    pub has_grown: bool,
    /// The core that has last begun to receive from it.
    pub core: usize,
    /// Decides where receives and sends are cut short, if they are.
    cuts: Option<Random>,
}

impl MemorySocket {
    /// Whether a receive would complete.
    pub fn is_readable(&self) -> bool {
        !self.input.is_empty() || self.has_ended
    }

    /// Whether a send that waits for room would complete.
    pub fn is_writable(&self) -> bool {
        self.room_bytes() > 0 || self.is_broken || self.is_shut
    }

    fn room_bytes(&self) -> usize {
        (if self.has_grown { GROWN_OUTPUT_MAX_BYTES } else { OUTPUT_MAX_BYTES }) - self.output.len()
    }

    /// Takes up to `bytes_max` bytes of input.
    pub fn receive(&mut self, bytes_max: usize) -> Vec<u8> {
        let count = self.cut(self.input.len().min(bytes_max));
        let (front, back) = self.input.as_slices();
        let bytes = [&front[..count.min(front.len())], &back[..count.saturating_sub(front.len())]].concat();
        self.input.drain(..count);
        bytes
    }

    /// Appends the beginning of `bytes` to the output. Returns their number, or a negated error number.
    pub fn send(&mut self, bytes: &[u8]) -> i32 {
        if self.is_broken || self.is_shut {
            return -libc::EPIPE;
        }
        let count = self.cut(bytes.len().min(self.room_bytes()));
        // The buffer of a socket is the kernel's memory.
        allocator::count(-allocator::measure(|| self.output.extend_from_slice(&bytes[..count])).1);
        if count == 0 { -libc::EAGAIN } else { count as i32 }
    }

    /// Returns `count`, or now and then a smaller number above 0.
    fn cut(&mut self, count: usize) -> usize {
        let Some(random) = self.cuts.as_mut().filter(|_| count > 1) else { return count };
        if random.below(4) == 0 { 1 + random.below(count as u64) as usize } else { count }
    }
}

/// Makes a socket, and returns its descriptor. With `cuts`, its receives and sends can be short.
pub fn open(cuts: Option<Random>) -> RawFd {
    SOCKETS.with_borrow_mut(|sockets| {
        sockets.push(MemorySocket { cuts, ..MemorySocket::default() });
        FIRST_DESCRIPTOR + sockets.len() as RawFd - 1
    })
}

/// Lends a socket out. A descriptor that is not one of these sockets gives the default value.
pub fn with<T: Default>(descriptor: RawFd, action: impl FnOnce(&mut MemorySocket) -> T) -> T {
    let index = descriptor.checked_sub(FIRST_DESCRIPTOR).and_then(|index| usize::try_from(index).ok());
    SOCKETS.with_borrow_mut(|sockets| index.and_then(|index| sockets.get_mut(index)).map(action).unwrap_or_default())
}

/// Forgets all sockets of this thread.
pub fn clear() {
    SOCKETS.take();
}

/// The calls on these sockets.
pub static MEMORY_SOCKETS: SocketCalls = SocketCalls {
    send_now: |descriptor, bytes| _ = with(descriptor, |socket| socket.send(bytes)),
    cork: |_| {},
    end_output: |_| {},
    end_input: |descriptor| with(descriptor, |socket| socket.has_ended = true),
    shut_down: |descriptor| with(descriptor, |socket| (socket.has_ended, socket.is_shut) = (true, true)),
    has_ended: |descriptor| with(descriptor, |socket| socket.has_ended),
    set_nodelay: |_, _| {},
    bound_buffers: |_, _| {},
    queued_bytes: |_| 0,
    duplicate: |_| Err(io::Error::new(io::ErrorKind::Unsupported, "no other thread can use a simulated socket")),
    close: |descriptor| with(descriptor, |socket| (socket.is_shut, socket.is_closed) = (true, true)),
};
