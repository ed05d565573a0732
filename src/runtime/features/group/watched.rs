//! A socket that the thread's epoll watches, and the output that it has not taken yet.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use nix::sys::epoll::{Epoll, EpollEvent, EpollFlags};

use crate::runtime::io::socket::KERNEL_SOCKETS;

/// A socket that does not block. Closing it takes it out of the epoll.
pub struct Watched {
    pub stream: TcpStream,
    /// What the epoll reports. Empty while it does not have the socket, since it would always report a broken one.
    interest: EpollFlags,
    unsent: Vec<u8>,
}

impl Watched {
    pub fn new(stream: TcpStream) -> Watched {
        Watched { stream, interest: EpollFlags::empty(), unsent: Vec::new() }
    }

    /// Has the epoll report `token` while there is input, if `wants_input`, and while unsent output can leave.
    ///
    /// # Errors
    /// The kernel has no memory for that.
    pub fn watch(&mut self, epoll: &Epoll, token: u64, wants_input: bool) -> io::Result<()> {
        let mut interest = EpollFlags::empty();
        interest.set(EpollFlags::EPOLLIN, wants_input);
        interest.set(EpollFlags::EPOLLOUT, self.has_output());
        let mut event = EpollEvent::new(interest, token);
        match std::mem::replace(&mut self.interest, interest) {
            before if before == interest => {}
            before if before.is_empty() => epoll.add(&self.stream, event)?,
            _ if interest.is_empty() => epoll.delete(&self.stream)?,
            _ => epoll.modify(&self.stream, &mut event)?,
        }
        Ok(())
    }

    /// Reads into `buffer`. `None` if nothing has arrived, and 0 at the end of the input.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn receive(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        unless_blocked(self.stream.read(buffer))
    }

    /// The next byte of the input, which stays there. `None` if none has arrived.
    ///
    /// # Errors
    /// The connection is broken, or its input has ended.
    pub fn peek(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        match unless_blocked(self.stream.peek(&mut byte))? {
            Some(0) => Err(ErrorKind::UnexpectedEof.into()),
            count => Ok(count.map(|_| byte[0])),
        }
    }

    /// Sends bytes, and keeps those that the socket does not take now.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let is_free = !self.has_output() && !bytes.is_empty();
        let sent_count = if is_free { unless_blocked(self.stream.write(bytes))?.unwrap_or(0) } else { 0 };
        self.queue(&bytes[sent_count..]);
        Ok(())
    }

    /// Keeps bytes until the socket can be written to.
    pub fn queue(&mut self, bytes: &[u8]) {
        self.unsent.extend_from_slice(bytes);
    }

    /// Sends what the socket takes of the kept bytes.
    ///
    /// # Errors
    /// The connection is broken, or could not be made.
    pub fn flush(&mut self) -> io::Result<()> {
        if self.has_output() {
            let sent_count = unless_blocked(self.stream.write(&self.unsent))?.unwrap_or(0);
            self.unsent = self.unsent.split_off(sent_count);
        }
        Ok(())
    }

    /// Whether the peer has closed its side, even if some of its input is unread.
    pub fn has_peer_closed(&self) -> bool {
        (KERNEL_SOCKETS.has_ended)(self.stream.as_raw_fd())
    }

    /// Reads what a client has sent that will be closed. With unread input, the close would be a reset.
    pub fn discard_input(&mut self, buffer: &mut [u8]) {
        _ = self.receive(buffer);
    }

    pub fn has_output(&self) -> bool {
        !self.unsent.is_empty()
    }

    pub fn unsent_bytes(&self) -> usize {
        self.unsent.len()
    }
}

fn unless_blocked(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
        result => result.map(Some),
    }
}
