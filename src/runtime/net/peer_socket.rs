//! A connection to another node, for the cluster bus, MIGRATE or search. It never waits.
//!
//! The backend is asked whether the socket is ready, not to move its bytes. What the backend is to do is added to a list of
//! orders, which the turn loop hands over.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use super::send_queue::SendQueue;
use super::transport::Transport;
use crate::runtime::io::backend::{Backend, Operation, Timer};

/// The operations by which the backend says that a socket can be read from, and written to.
#[derive(Clone, Copy)]
pub struct Polls {
    pub read: Operation,
    pub write: Operation,
}

/// A socket with what has still to leave.
pub struct PeerSocket {
    stream: Transport,
    polls: Polls,
    is_open: bool,
    /// The backend is to say when there is room.
    awaits_room: bool,
    pub queue: SendQueue,
}

impl PeerSocket {
    /// Takes a socket that is connecting. [`PeerSocket::writable`] tells the outcome.
    pub(super) fn connecting(stream: Transport, polls: Polls, orders: &mut Vec<IoOrder>) -> PeerSocket {
        orders.push(IoOrder::AwaitRoom(polls.write, stream.socket().as_raw_fd()));
        PeerSocket { stream, polls, is_open: false, awaits_room: true, queue: SendQueue::default() }
    }

    /// Takes a connection that is open and does not block.
    pub fn adopt(stream: Transport, polls: Polls, orders: &mut Vec<IoOrder>) -> PeerSocket {
        let mut socket = PeerSocket { stream, polls, is_open: true, awaits_room: false, queue: SendQueue::default() };
        socket.await_input(orders);
        socket
    }

    pub fn stream(&self) -> &TcpStream {
        self.stream.socket()
    }

    pub fn is_tls(&self) -> bool {
        matches!(self.stream, Transport::Tls(_))
    }

    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// The backend says that the socket can be written to. If it was connecting, returns the outcome of that.
    pub fn writable(&mut self, orders: &mut Vec<IoOrder>) -> Option<io::Result<()>> {
        self.awaits_room = false;
        if self.is_open {
            // If the connection is broken, the next read says so.
            if self.stream.flush().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                self.await_room(orders);
            }
            return None;
        }
        let outcome = self.stream().take_error().and_then(|error| error.map_or(Ok(()), Err));
        let outcome = outcome.and_then(|()| unless_blocked(self.stream.handshake()));
        if outcome.is_ok() {
            self.is_open = true;
            self.await_input(orders);
        }
        Some(outcome)
    }

    /// Makes the backend say once when there is something to read. With TLS, what was read may have completed the handshake
    /// or may need an answer. Then the backend also says when there is room.
    pub fn await_input(&mut self, orders: &mut Vec<IoOrder>) {
        orders.push(IoOrder::AwaitInput(self.polls.read, self.stream().as_raw_fd()));
        if self.is_tls() && self.has_something_to_send() {
            self.await_room(orders);
        }
    }

    fn has_something_to_send(&self) -> bool {
        self.stream.has_unsent() || self.stream.is_established() && !self.queue.is_empty()
    }

    fn await_room(&mut self, orders: &mut Vec<IoOrder>) {
        if !std::mem::replace(&mut self.awaits_room, true) {
            orders.push(IoOrder::AwaitRoom(self.polls.write, self.stream().as_raw_fd()));
        }
    }

    pub fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream.read(into)
    }

    /// Sends what the socket takes, unless it is known to be full. Returns the number of bytes.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn flush(&mut self, orders: &mut Vec<IoOrder>) -> io::Result<usize> {
        if self.awaits_room {
            return Ok(0);
        }
        let sent = self.flush_without_backend()?;
        if self.has_something_to_send() {
            self.await_room(orders);
        }
        Ok(sent)
    }

    /// Like [`PeerSocket::flush`], while the core does not hear from its backend.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn flush_without_backend(&mut self) -> io::Result<usize> {
        if !self.is_open {
            return Ok(0);
        }
        unless_blocked(self.stream.flush())?;
        // A write would go on with the handshake, and might take input of which the backend then says nothing.
        if self.stream.is_established() { self.queue.flush(&mut self.stream) } else { Ok(0) }
    }

    pub fn close(self, orders: &mut Vec<IoOrder>) {
        // A poll under way holds the socket open, so the other side is told now.
        _ = self.stream().shutdown(Shutdown::Both);
        orders.extend([self.polls.read, self.polls.write].map(IoOrder::Cancel));
    }
}

/// A socket that has to wait has not failed.
fn unless_blocked(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::WouldBlock { Ok(()) } else { Err(error) })
}

/// What the backend is to do.
pub enum IoOrder {
    /// Say once when this can be read from.
    AwaitInput(Operation, RawFd),
    /// Say once when this can be written to.
    AwaitRoom(Operation, RawFd),
    /// What was asked for under this name is of no use any more.
    Cancel(Operation),
    /// Say when so much time has passed.
    Tick(Duration),
}

impl IoOrder {
    pub fn give_to(self, backend: &mut dyn Backend) {
        match self {
            IoOrder::AwaitInput(operation, descriptor) => backend.await_input(operation, descriptor),
            IoOrder::AwaitRoom(operation, descriptor) => backend.await_room(operation, descriptor),
            IoOrder::Cancel(operation) => backend.cancel(operation),
            IoOrder::Tick(delay) => backend.start_timer(Timer::BusTick, delay),
        }
    }
}
