//! A new connection of `group-port`, until its first bytes say what it is.
//!
//! A member that passes a client on begins with a *preamble*, so that the primary judges the real client. It is one line,
//! filled up with blanks to a fixed length:
//!
//! ```text
//! \x01"slotcore-forward <id of the primary> <address of the client> <tcp | tls>      \r\n
//! ```
//!
//! No request and no TLS record begins with its first byte. A server that does not know it finds an open quote, and
//! closes the connection before it runs any of the client's commands.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use super::facts::Facts;
use super::watched::Watched;
use crate::base::hex::HexId;

const PREAMBLE_BYTES: usize = 128;
const PREAMBLE_BEGIN: &str = "\x01\"slotcore-forward";
/// The first byte of a TLS handshake.
pub const TLS_HANDSHAKE: u8 = 0x16;

/// The client behind a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub address: SocketAddr,
    pub is_tls: bool,
    /// Another member has passed it on. It is never passed on again, so members that disagree make no loop.
    pub is_forwarded: bool,
}

impl Origin {
    /// The preamble that introduces this client to the primary with this id.
    pub fn preamble(self, primary: HexId) -> Vec<u8> {
        // Without the scope of IPv6, the longest address has 47 characters.
        let address = SocketAddr::new(self.address.ip(), self.address.port());
        let line = format!("{PREAMBLE_BEGIN} {primary} {address} {}", if self.is_tls { "tls" } else { "tcp" });
        format!("{line:<width$}\r\n", width = PREAMBLE_BYTES - 2).into_bytes()
    }

    /// Reads a preamble. Words after the known ones are for later releases.
    fn parse(preamble: &[u8]) -> Option<(HexId, Origin)> {
        let mut words = std::str::from_utf8(preamble).ok()?.strip_prefix(PREAMBLE_BEGIN)?.split_ascii_whitespace();
        let (primary, address) = (HexId::parse(words.next()?.as_bytes())?, words.next()?.parse().ok()?);
        Some((primary, Origin { address, is_tls: words.next()? == "tls", is_forwarded: true }))
    }
}

/// A connection that has not said enough yet.
pub struct Arrival {
    pub socket: Watched,
    /// When it was accepted, in monotonic milliseconds.
    pub since_ms: u64,
    peer: SocketAddr,
    preamble: Vec<u8>,
}

impl Arrival {
    pub fn new(socket: Watched, peer: SocketAddr, since_ms: u64) -> Arrival {
        Arrival { socket, since_ms, peer, preamble: Vec::new() }
    }

    /// Looks at the input. Returns the client once it is known. All of its own bytes are still in the socket then.
    ///
    /// # Errors
    /// The connection has ended, or its preamble is damaged or meant for another node.
    pub fn identify(&mut self, facts: &Facts) -> io::Result<Option<Origin>> {
        if self.preamble.is_empty() {
            let Some(byte) = self.socket.peek()? else { return Ok(None) };
            if byte != PREAMBLE_BEGIN.as_bytes()[0] {
                return Ok(Some(Origin { address: self.peer, is_tls: byte == TLS_HANDSHAKE, is_forwarded: false }));
            }
        }
        let mut rest = [0; PREAMBLE_BYTES];
        match self.socket.receive(&mut rest[self.preamble.len()..])? {
            Some(0) => return Err(ErrorKind::UnexpectedEof.into()),
            count => self.preamble.extend_from_slice(&rest[self.preamble.len()..][..count.unwrap_or(0)]),
        }
        if self.preamble.len() < PREAMBLE_BYTES {
            return Ok(None);
        }
        let told = Origin::parse(&self.preamble).filter(|(primary, _)| *primary == facts.own_id());
        let (_, origin) = told.ok_or(ErrorKind::InvalidData)?;
        Ok(Some(Origin { address: facts.client_address(self.peer, origin.address), ..origin }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Parse, RequestLimits, RequestParser};

    #[test]
    fn a_preamble_has_a_fixed_length_and_is_no_request() {
        for address in ["10.0.0.2:1", "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535"] {
            let origin = Origin { address: address.parse().unwrap(), is_tls: address.len() > 10, is_forwarded: true };
            let preamble = origin.preamble(HexId::ZEROS);
            assert_eq!((preamble.len(), Origin::parse(&preamble)), (PREAMBLE_BYTES, Some((HexId::ZEROS, origin))));
            let limits = RequestLimits { bulk_bytes_max: 1024, authenticated: true };
            assert!(matches!(RequestParser::new().parse(&preamble, &limits), Parse::Error(_)));
        }
        assert_eq!(Origin::parse(b"\x01\"slotcore-forward nobody"), None);
    }
}
