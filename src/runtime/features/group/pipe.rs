//! A client of `group-port` and its connection to the primary. Bytes pass in both directions as they are, TLS too.
//!
//! One side is not read while the other has not taken its last bytes. So a pipe keeps one read per direction at most.

use std::io;
use std::net::{Shutdown, SocketAddr};

use nix::sys::epoll::{Epoll, EpollFlags};

use super::arrival::Origin;
use super::dismissal::{DISMISSAL_MAX_MS, IDLE_MS};
use super::facts::Facts;
use super::watched::Watched;
use crate::base::hex::HexId;
use crate::runtime::net::tcp;

/// Before a planned end, a member closes a client that has sent nothing for this long after a reply. It acts before the
/// primary does, because a request that the client sent while the primary's close was on its way would get no reply.
const ANSWERED_IDLE_MS: u64 = IDLE_MS / 2;

/// The two sockets of a pipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Primary,
}

/// One forwarded client.
pub struct Pipe {
    /// By [`Side`].
    sockets: [Watched; 2],
    has_input_ended: [bool; 2],
    /// The member at the other end.
    pub primary: HexId,
    /// When the pipe is closed because that member is no longer the primary or this node stops, in monotonic milliseconds.
    pub closes_ms: Option<u64>,
    /// `None` once the primary has taken the connection.
    pub opening: Option<Opening>,
    /// The primary is handing over, and is about to close this connection behind a reply.
    pub expects_end: bool,
    /// When the pipe was made, and when the client has last sent something, in monotonic milliseconds.
    made_ms: u64,
    active_ms: u64,
    /// When the primary has last sent something, in monotonic milliseconds. `None` if the client has sent more since.
    answered_ms: Option<u64>,
    /// This node stops. Since when, and when the pipe is closed at the latest.
    stop: Option<(u64, u64)>,
}

/// A connection to the primary that is being made.
#[derive(Clone, Copy)]
pub struct Opening {
    pub address: SocketAddr,
    pub origin: Origin,
    /// When it is given up, in monotonic milliseconds.
    pub until_ms: u64,
}

impl Opening {
    /// Begins to connect to the `group-port` of the primary, which has this id.
    ///
    /// # Errors
    /// That has failed at once.
    pub fn connect(self, primary: HexId, facts: &Facts) -> io::Result<Watched> {
        let mut socket = Watched::new(tcp::begin_connect(self.address, &facts.source_ip)?);
        tcp::set_options(&socket.stream, facts.keepalive_s)?;
        socket.queue(&self.origin.preamble(primary));
        Ok(socket)
    }
}

impl Pipe {
    /// `sockets` are the client, and what [`Opening::connect`] has returned.
    pub fn new(sockets: [Watched; 2], primary: HexId, opening: Opening, now_ms: u64) -> Pipe {
        Pipe {
            sockets,
            has_input_ended: [false; 2],
            primary,
            closes_ms: None,
            opening: Some(opening),
            expects_end: false,
            made_ms: now_ms,
            active_ms: now_ms,
            answered_ms: None,
            stop: None,
        }
    }

    /// Closes the connection to the primary.
    pub fn into_client(self) -> Watched {
        let [client, _] = self.sockets;
        client
    }

    /// Whether the pipe ends for a handover, or because this node stops.
    pub fn has_planned_end(&self) -> bool {
        self.expects_end || self.stop.is_some()
    }

    /// From when on the client counts as idle, in monotonic milliseconds. `None` while a request or a reply is on its way.
    pub fn idle_from_ms(&self) -> Option<u64> {
        let is_quiet = |socket: &Watched| !socket.has_output() && matches!(socket.peek(), Ok(None));
        let answered_ms = self.answered_ms.filter(|_| self.sockets.iter().all(is_quiet))?;
        // A new connection is still being set up.
        Some((answered_ms + ANSWERED_IDLE_MS).max(self.made_ms + IDLE_MS))
    }

    /// This node stops. The pipe ends behind the client's next request, or when that is idle, and within `wait_ms` in any case.
    /// Returns when to call this again, unless it has passed its last request on.
    pub fn end_soon(&mut self, now_ms: u64, wait_ms: u64) -> Option<u64> {
        let (since_ms, closes_ms) = *self.stop.get_or_insert((now_ms, now_ms + wait_ms));
        let due_ms = (self.active_ms + IDLE_MS).min(since_ms + DISMISSAL_MAX_MS);
        if due_ms <= now_ms || self.opening.is_some() || self.closes_ms.is_some() {
            self.end_requests(closes_ms);
            return None;
        }
        Some(due_ms)
    }

    /// Passes no more requests on. The primary answers those that it has and closes, by `closes_ms` at the latest.
    fn end_requests(&mut self, closes_ms: u64) {
        self.closes_ms.get_or_insert(closes_ms);
        _ = tcp::cork(&self.sockets[Side::Client as usize].stream);
        let primary = &self.sockets[Side::Primary as usize];
        if !primary.has_output() && !std::mem::replace(&mut self.has_input_ended[Side::Client as usize], true) {
            _ = primary.stream.shutdown(Shutdown::Write);
        }
    }

    /// Handles what the epoll has reported for one side. Returns false when the pipe has ended.
    ///
    /// # Errors
    /// One of the connections is broken.
    pub fn pump(&mut self, side: Side, ready: EpollFlags, buffer: &mut [u8], now_ms: u64) -> io::Result<bool> {
        let (may_read, mut is_last_request) = (self.may_read(side), false);
        let (own, other) = match (side, &mut self.sockets) {
            (Side::Client, [own, other]) | (Side::Primary, [other, own]) => (own, other),
        };
        if ready != EpollFlags::EPOLLOUT && may_read {
            match own.receive(buffer)? {
                // The client may still wait for replies.
                Some(0) => {
                    self.has_input_ended[side as usize] = true;
                    _ = other.stream.shutdown(Shutdown::Write);
                }
                // The primary may have answered and closed. Its answer must still reach the client.
                Some(count) if side == Side::Client => {
                    self.has_input_ended[0] = other.send(&buffer[..count]).is_err();
                    self.active_ms = now_ms;
                    self.answered_ms = None;
                    // A new connection is still being set up, and a part of a request has no reply.
                    is_last_request = now_ms >= self.made_ms + IDLE_MS && buffer[..count].ends_with(b"\r\n");
                }
                Some(count) => {
                    if self.expects_end && own.has_peer_closed() {
                        tcp::cork(&other.stream)?;
                    }
                    other.send(&buffer[..count])?;
                    self.answered_ms = buffer[..count].ends_with(b"\r\n").then_some(now_ms);
                }
                None => {}
            }
        }
        if ready != EpollFlags::EPOLLIN {
            own.flush()?;
        }
        self.opening.take_if(|_| side == Side::Primary && !own.has_output());
        if let Some((_, closes_ms)) = self.stop.filter(|_| is_last_request) {
            self.end_requests(closes_ms);
        }
        Ok(!self.has_input_ended[Side::Primary as usize])
    }

    /// Tells the epoll what each side waits for. `token` gives what it reports for a side.
    ///
    /// # Errors
    /// The kernel has no memory for that.
    pub fn watch(&mut self, epoll: &Epoll, token: impl Fn(Side) -> u64) -> io::Result<()> {
        for side in [Side::Client, Side::Primary] {
            let wants_input = self.may_read(side);
            self.sockets[side as usize].watch(epoll, token(side), wants_input)?;
        }
        Ok(())
    }

    /// A former primary gets no more requests.
    fn may_read(&self, side: Side) -> bool {
        let is_wanted = side == Side::Primary || self.closes_ms.is_none();
        is_wanted && !self.has_input_ended[side as usize] && !self.sockets[1 - side as usize].has_output()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// The pipe's end of a connection, and the peer's.
    fn connection() -> (Watched, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (own, _) = listener.accept().unwrap();
        own.set_nonblocking(true).unwrap();
        (Watched::new(own), peer)
    }

    /// Sends bytes from a peer, and waits until they have reached the pipe's socket.
    fn deliver(pipe: &Pipe, side: Side, peer: &mut TcpStream, bytes: &[u8]) {
        peer.write_all(bytes).unwrap();
        let stream = &pipe.sockets[side as usize].stream;
        stream.set_nonblocking(false).unwrap();
        stream.peek(&mut [0]).unwrap();
        stream.set_nonblocking(true).unwrap();
    }

    #[test]
    fn a_client_is_idle_only_after_a_whole_reply_and_without_unread_input() {
        let ((client_end, mut client), (primary_end, mut primary)) = (connection(), connection());
        let address = client.local_addr().unwrap();
        let opening = Opening { address, origin: Origin { address, is_tls: false, is_forwarded: false }, until_ms: 0 };
        let mut pipe = Pipe::new([client_end, primary_end], HexId::ZEROS, opening, 0);
        let mut pass = |side, peer: &mut TcpStream, bytes: &[u8], now_ms| {
            deliver(&pipe, side, peer, bytes);
            assert_eq!(pipe.idle_from_ms(), None);
            assert!(pipe.pump(side, EpollFlags::EPOLLIN, &mut [0; 64], now_ms).unwrap());
            pipe.idle_from_ms()
        };
        assert_eq!(pass(Side::Client, &mut client, b"GET a\r\n", 1000), None);
        assert_eq!(pass(Side::Primary, &mut primary, b"$2\r\no", 1001), None);
        assert_eq!(pass(Side::Primary, &mut primary, b"k\r\n", 1002), Some(1002 + ANSWERED_IDLE_MS));
        assert_eq!(pass(Side::Client, &mut client, b"GET b\r\n", 2000), None);
    }
}
