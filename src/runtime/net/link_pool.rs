//! One core's connections to the client ports of other servers, for MIGRATE and for search. Each has a number, carries one
//! exchange at a time, and is then kept for the next.
//!
//! Nothing here waits. The backend is asked whether a socket is ready, as for the bus. What it is to do is left in `orders`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use super::dial::Dialer;
use super::names::Names;
use super::peer_socket::{IoOrder, PeerSocket, Polls};

const READ_BYTES: usize = 64 << 10;
/// The most reads of one link in a turn.
const READS_MAX: usize = 16;

/// A host name or an IP address, and a port.
pub type Address = (String, u16);

/// A connection, and what its user remembers of it.
pub struct Link<State> {
    pub address: Address,
    pub socket: PeerSocket,
    /// What has come and has not been taken.
    pub input: Vec<u8>,
    /// Since when nobody has used it, in monotonic milliseconds. `None` while somebody does.
    pub idle_since_ms: Option<u64>,
    pub state: State,
}

#[derive(Default)]
pub struct LinkPool<State> {
    pub links: BTreeMap<u32, Link<State>>,
    pub dialer: Dialer,
    pub names: Names,
    /// What the backend is to do, in this order.
    pub orders: Vec<IoOrder>,
    next_number: u32,
    scratch: Vec<u8>,
}

impl<State> LinkPool<State> {
    pub fn count_to(&self, address: &Address) -> usize {
        self.links.values().filter(|link| link.address == *address).count()
    }

    /// Takes a link to this address that nobody uses. It has TLS if the dialer has.
    pub fn take_idle(&mut self, address: &Address) -> Option<u32> {
        let is_tls = self.dialer.is_tls();
        let mut fitting =
            self.links.iter_mut().filter(|(_, it)| it.address == *address && it.socket.is_tls() == is_tls);
        fitting.find_map(|(number, link)| link.idle_since_ms.take().map(|_| *number))
    }

    /// Begins to open a link to `address`, which resolves to `resolved`. Returns its number.
    ///
    /// # Errors
    /// It is known at once that the address cannot be reached.
    pub fn connect(
        &mut self,
        address: &Address,
        resolved: SocketAddr,
        polls_of: fn(u32) -> Polls,
        state: State,
    ) -> io::Result<u32> {
        let number = self.next_number;
        let socket = self.dialer.begin(&address.0, resolved, polls_of(number), &mut self.orders)?;
        self.next_number = number.wrapping_add(1);
        self.links
            .insert(number, Link { address: address.clone(), socket, input: Vec::new(), idle_since_ms: None, state });
        Ok(number)
    }

    /// Adds what has come over a link to its `input`, and asks the backend for more. It stops early once `input` ends with more
    /// than `line_bytes_max` without a line end.
    ///
    /// # Errors
    /// The link is broken, or was closed with nothing more before that. What has come is in `input`.
    pub fn receive(&mut self, number: u32, line_bytes_max: usize) -> io::Result<()> {
        let Some(link) = self.links.get_mut(&number) else { return Ok(()) };
        self.scratch.resize(READ_BYTES, 0);
        // A TLS session may hold bytes of which the backend says nothing.
        for reads_count in 0..if link.socket.is_tls() { usize::MAX } else { READS_MAX } {
            match link.socket.read(&mut self.scratch) {
                Ok(0) if reads_count > 0 => break,
                Ok(0) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "it has closed the connection")),
                Ok(count) => {
                    link.input.extend_from_slice(&self.scratch[..count]);
                    let tail =
                        link.input.len().checked_sub(line_bytes_max.saturating_add(1)).map(|at| &link.input[at..]);
                    let is_too_long = tail.is_some_and(|tail| memchr::memrchr(b'\n', tail).is_none());
                    if is_too_long || count < self.scratch.len() && !link.socket.is_tls() {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof && reads_count > 0 => break,
                Err(error) => return Err(error),
            }
        }
        link.socket.await_input(&mut self.orders);
        Ok(())
    }

    /// Closes a link, and returns its state.
    pub fn close(&mut self, number: u32) -> Option<State> {
        let link = self.links.remove(&number)?;
        if !link.socket.is_open() {
            self.names.note_failure(&link.address.0, link.address.1);
        }
        link.socket.close(&mut self.orders);
        Some(link.state)
    }

    /// Closes the links that have been idle for more than `idle_ms_max`, and forgets old names.
    pub fn close_idle(&mut self, now_ms: u64, idle_ms_max: u64) {
        self.names.tick(now_ms);
        let is_old = |_: &u32, link: &mut Link<State>| link.idle_since_ms.is_some_and(|ms| now_ms > ms + idle_ms_max);
        self.links.extract_if(.., is_old).for_each(|(_, link)| link.socket.close(&mut self.orders));
    }
}
