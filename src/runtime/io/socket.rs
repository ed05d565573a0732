//! The socket of a client as a handle, and the calls on it that complete at once.
//!
//! Receives and sends go through the core's backend. The calls here are rare, and any core may make them.

use std::io;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, BorrowedFd, IntoRawFd, OwnedFd, RawFd};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use socket2::SockRef;

/// How a backend carries out the calls on its sockets. All but `close` accept a descriptor that is negative or closed.
pub struct SocketCalls {
    /// Sends as many of the bytes as the socket takes at once, and drops the rest.
    pub send_now: fn(RawFd, &[u8]),
    /// Shuts down the receiving side. A receive then finds the end of the stream, and `has_ended` is true.
    pub end_input: fn(RawFd),
    /// Keeps the last bytes of the output until that ends, for 200 ms at most.
    pub cork: fn(RawFd),
    /// Shuts down the sending side.
    pub end_output: fn(RawFd),
    /// Shuts down both sides.
    pub shut_down: fn(RawFd),
    /// Whether the peer has closed the socket or sends nothing more, even if its last bytes have not been read.
    pub has_ended: fn(RawFd) -> bool,
    /// Sets TCP_NODELAY. Has no effect on Unix sockets.
    pub set_nodelay: fn(RawFd, bool),
    /// Keeps the unread input and the unsent output of a TCP socket to about so many bytes each. `None` leaves both to the kernel
    /// again. Before Linux 5.14, the bound for the input stays.
    pub bound_buffers: fn(RawFd, Option<usize>),
    /// The bytes in the send queue that the peer's host has not acknowledged. 0 if that is not known.
    pub queued_bytes: fn(RawFd) -> usize,
    /// Returns another descriptor of the socket, for a thread beside the cores.
    pub duplicate: fn(RawFd) -> io::Result<OwnedFd>,
    pub close: fn(RawFd),
}

/// An open socket. Dropping it closes it.
pub struct Socket {
    descriptor: RawFd,
    calls: &'static SocketCalls,
}

impl Socket {
    /// Takes ownership of a socket of the backend that has these `calls`.
    pub fn new(descriptor: RawFd, calls: &'static SocketCalls) -> Socket {
        Socket { descriptor, calls }
    }

    /// The number by which the backend knows this socket.
    #[inline]
    pub fn descriptor(&self) -> RawFd {
        self.descriptor
    }

    /// See [`SocketCalls::send_now`].
    pub fn send_now(&self, bytes: &[u8]) {
        (self.calls.send_now)(self.descriptor, bytes);
    }

    /// Shuts down both directions.
    pub fn shut_down(&self) {
        (self.calls.shut_down)(self.descriptor);
    }

    /// See [`SocketCalls::set_nodelay`].
    pub fn set_nodelay(&self, nodelay: bool) {
        (self.calls.set_nodelay)(self.descriptor, nodelay);
    }

    /// See [`SocketCalls::bound_buffers`].
    pub fn bound_buffers(&self, bytes: Option<usize>) {
        (self.calls.bound_buffers)(self.descriptor, bytes);
    }

    /// See [`SocketCalls::queued_bytes`].
    pub fn queued_bytes(&self) -> usize {
        (self.calls.queued_bytes)(self.descriptor)
    }

    /// See [`SocketCalls::duplicate`].
    ///
    /// # Errors
    /// The process has no descriptors left.
    pub fn duplicate(&self) -> io::Result<OwnedFd> {
        (self.calls.duplicate)(self.descriptor)
    }
}

impl From<OwnedFd> for Socket {
    fn from(descriptor: OwnedFd) -> Socket {
        Socket::new(descriptor.into_raw_fd(), &KERNEL_SOCKETS)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        (self.calls.close)(self.descriptor);
    }
}

/// The calls on real sockets. Failures are ignored: the next receive or send reports a broken socket.
pub static KERNEL_SOCKETS: SocketCalls = SocketCalls {
    send_now: |descriptor, bytes| {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        _ = with_socket(descriptor, |socket| SockRef::from(&socket).send_with_flags(bytes, flags));
    },
    cork: |descriptor| _ = with_socket(descriptor, |socket| SockRef::from(&socket).set_tcp_cork(true)),
    end_input: |descriptor| _ = with_socket(descriptor, |socket| SockRef::from(&socket).shutdown(Shutdown::Read)),
    end_output: |descriptor| _ = with_socket(descriptor, |socket| SockRef::from(&socket).shutdown(Shutdown::Write)),
    shut_down: |descriptor| _ = with_socket(descriptor, |socket| SockRef::from(&socket).shutdown(Shutdown::Both)),
    has_ended: |descriptor| with_socket(descriptor, has_ended).unwrap_or(false),
    set_nodelay: |descriptor, on| _ = with_socket(descriptor, |socket| SockRef::from(&socket).set_tcp_nodelay(on)),
    bound_buffers: |descriptor, bytes| _ = with_socket(descriptor, |socket| bound_buffers(socket, bytes)),
    queued_bytes: |descriptor| {
        let mut bytes: libc::c_int = 0;
        // SAFETY: this request writes one int, or nothing if it fails.
        unsafe { libc::ioctl(descriptor, libc::TIOCOUTQ, &raw mut bytes) };
        usize::try_from(bytes).unwrap_or(0)
    },
    duplicate: |descriptor| with_socket(descriptor, |socket| socket.try_clone_to_owned()),
    close: |descriptor| _ = nix::unistd::close(descriptor),
};

/// How many bytes have arrived in a socket of the kernel, and have not been read. 0 if the socket is broken.
pub fn unread_bytes(socket: &impl AsRawFd) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: this request writes one int, or nothing if it fails.
    unsafe { libc::ioctl(socket.as_raw_fd(), libc::FIONREAD, &raw mut bytes) };
    usize::try_from(bytes).unwrap_or(0)
}

fn with_socket<T>(descriptor: RawFd, call: impl FnOnce(BorrowedFd<'_>) -> io::Result<T>) -> io::Result<T> {
    if descriptor < 0 {
        return Err(io::Error::from_raw_os_error(libc::EBADF));
    }
    // SAFETY: the descriptor is used only during this call. Only `has_ended` may get one that another core has closed or
    // reused meanwhile. That does no harm, because it only polls and the client in question has gone.
    call(unsafe { BorrowedFd::borrow_raw(descriptor) })
}

fn bound_buffers(socket: BorrowedFd<'_>, bytes: Option<usize>) -> io::Result<()> {
    // Unlike the size of the send buffer, this leaves the bytes alone that are on their way, which a distant client needs.
    SockRef::from(&socket).set_tcp_notsent_lowat(bytes.and_then(|bytes| u32::try_from(bytes).ok()).unwrap_or(0))?;
    if let Some(bytes) = bytes {
        // The kernel doubles this, and tunes the buffer no longer.
        return SockRef::from(&socket).set_recv_buffer_size(bytes / 2);
    }
    let (no_locks, length): (libc::c_int, _) = (0, size_of::<libc::c_int>() as libc::socklen_t);
    // SAFETY: the call only reads one int.
    unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_BUF_LOCK, (&raw const no_locks).cast(), length)
    };
    Ok(())
}

fn has_ended(socket: BorrowedFd<'_>) -> io::Result<bool> {
    // Besides POLLRDHUP, poll reports only a hang-up and an error.
    let mut polled = [PollFd::new(socket, PollFlags::from_bits_retain(libc::POLLRDHUP))];
    Ok(poll(&mut polled, PollTimeout::ZERO)? > 0)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_bounded_socket_takes_little_output_that_its_peer_does_not_read() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut ours = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let theirs = listener.accept().unwrap().0;
        ours.set_nonblocking(true).unwrap();
        for socket in [&ours, &theirs] {
            (KERNEL_SOCKETS.bound_buffers)(socket.as_raw_fd(), Some(128 << 10));
        }
        let chunk = vec![0; 1 << 20];
        let mut fill = || (0..100).map_while(|_| ours.write(&chunk).ok()).sum::<usize>();
        assert!((1..512 << 10).contains(&fill()));
        (KERNEL_SOCKETS.bound_buffers)(ours.as_raw_fd(), None);
        assert_eq!(SockRef::from(&ours).tcp_notsent_lowat().unwrap(), 0);
    }

    #[test]
    fn the_end_of_a_stream_is_seen_behind_unread_bytes() {
        let has_ended = KERNEL_SOCKETS.has_ended;
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(b"GET k").unwrap();
        assert!(!has_ended(ours.as_raw_fd()) && !has_ended(-1));
        drop(theirs);
        assert!(has_ended(ours.as_raw_fd()));
    }
}
