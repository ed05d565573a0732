//! A connection of `group-sentinel-port`: its socket, TLS and parser. `cluster::sentinel` has the protocol.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use super::arrival::TLS_HANDSHAKE;
use super::facts::Facts;
use super::watched::Watched;
use crate::base::clock::Clock;
use crate::cluster::announced::ClientKind;
use crate::cluster::machine::GroupFailoverRefusal;
use crate::cluster::sentinel::{Context, Event, Next, Session};
use crate::resp::{Parse, ReplyBuffer, RequestLimits, RequestParser};
use crate::runtime::net::admission;
use crate::tls::{self, Peer};

/// The longest request, and the longest argument. No request of the protocol comes near that.
const REQUEST_BYTES_MAX: usize = 16 << 10;
/// No more requests run while so much output waits. A subscriber with four times as much is closed.
const OUTPUT_BYTES_MAX: usize = 16 << 10;
/// Bytes of one read. Forwarded clients wait while its requests run.
const READ_BYTES: usize = 4 << 10;

/// One client.
pub struct SentinelClient {
    pub socket: Watched,
    pub session: Session,
    pub peer: SocketAddr,
    /// When it last sent something, in monotonic milliseconds.
    pub active_ms: u64,
    /// `None` before the first byte has said whether the client uses TLS.
    tls: Option<Option<tls::Session>>,
    parser: RequestParser,
    input: Vec<u8>,
    /// `Next::Request` while requests may run.
    next: Next,
}

impl SentinelClient {
    pub fn new(socket: Watched, id: u64, peer: SocketAddr, active_ms: u64) -> SentinelClient {
        let session = Session::new(id, ClientKind { is_tls: false, is_ipv6: peer.is_ipv6() });
        let (parser, input) = (RequestParser::new(), Vec::new());
        SentinelClient { socket, session, peer, active_ms, tls: None, parser, input, next: Next::Request }
    }

    /// Whether more input would be used now.
    pub fn wants_input(&self) -> bool {
        self.next == Next::Request && self.socket.unsent_bytes() < OUTPUT_BYTES_MAX
    }

    /// Whether the connection has nothing more to do.
    pub fn has_ended(&self) -> bool {
        self.next == Next::Close && !self.socket.has_output()
    }

    /// Sends, receives, and runs requests. Returns true if core 0 must now order a failover for this client.
    ///
    /// # Errors
    /// The connection is broken, or must be closed.
    pub fn serve(&mut self, facts: &Facts, buffer: &mut [u8]) -> io::Result<bool> {
        self.socket.flush()?;
        // What is left of the input runs first, which bounds it.
        if self.run_requests(facts)? {
            return Ok(true);
        }
        if !self.wants_input() {
            return Ok(false);
        }
        match self.socket.receive(&mut buffer[..READ_BYTES])? {
            Some(0) => self.next = Next::Close,
            Some(count) => self.take_input(facts, &buffer[..count])?,
            None => {}
        }
        self.run_requests(facts)
    }

    /// Answers SENTINEL FAILOVER. [`SentinelClient::serve`] then goes on with later requests.
    ///
    /// # Errors
    /// The connection is broken.
    pub fn answer_failover(&mut self, outcome: Result<(), GroupFailoverRefusal>) -> io::Result<()> {
        self.next = Next::Request;
        self.send(
            outcome.map_or_else(|refusal| format!("-{}\r\n", refusal.error()), |()| "+OK\r\n".to_owned()).as_bytes(),
        )
    }

    /// Sends the events that the client has subscribed to.
    ///
    /// # Errors
    /// The connection is broken, or the client does not read.
    pub fn publish(&mut self, events: &[Event]) -> io::Result<()> {
        let mut output = ReplyBuffer::new();
        events.iter().for_each(|event| self.session.publish(event, &mut output));
        self.send(&output.into_vec())?;
        if self.socket.unsent_bytes() > 4 * OUTPUT_BYTES_MAX { Err(ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }

    fn take_input(&mut self, facts: &Facts, bytes: &[u8]) -> io::Result<()> {
        if self.tls.is_none() {
            let is_tls = bytes[0] == TLS_HANDSHAKE;
            if !facts.takes(is_tls) {
                return Err(ErrorKind::InvalidData.into());
            }
            self.session.kind.is_tls = is_tls;
            self.tls = Some(facts.tls.as_ref().filter(|_| is_tls).map(|tls| tls.accept(Peer::Client)));
        }
        let Some(Some(session)) = &mut self.tls else {
            self.input.extend_from_slice(bytes);
            return Ok(());
        };
        let mut wire = Vec::new();
        if session.open(bytes, &mut self.input, &mut wire).is_err() {
            self.next = Next::Close;
        }
        self.socket.send(&wire)
    }

    /// Returns true if one of the requests is a failover. Later ones wait for its answer.
    fn run_requests(&mut self, facts: &Facts) -> io::Result<bool> {
        if !self.wants_input() || self.input.is_empty() {
            return Ok(false);
        }
        if facts.is_protected && !facts.logins.has_password() && !admission::is_local(&self.peer) {
            self.next = Next::Close;
            return self.send(admission::PROTECTED.as_bytes()).map(|()| false);
        }
        let uptime_s = (Clock::read().unix().seconds() - facts.started_unix_s).max(0);
        let cx = Context { status: &facts.status, authority: &*facts.logins, uptime_s };
        let limits = RequestLimits { bulk_bytes_max: REQUEST_BYTES_MAX as u64, authenticated: true };
        let (mut output, mut used_bytes) = (ReplyBuffer::new(), 0);
        while self.wants_input() && used_bytes < self.input.len() {
            let input = &self.input[used_bytes..];
            match self.parser.parse(input, &limits) {
                Parse::Request { bytes } => {
                    self.next = self.session.run(&cx, &self.parser.args(input), &mut output);
                    self.parser.next();
                    used_bytes += bytes;
                }
                Parse::Incomplete { keep } if keep + self.parser.collected_bytes() <= REQUEST_BYTES_MAX => {
                    self.input.truncate(used_bytes + keep);
                    break;
                }
                Parse::Incomplete { .. } => return Err(ErrorKind::InvalidData.into()),
                Parse::Error(error) => {
                    output.extend(format!("-ERR {}\r\n", error.text()).as_bytes());
                    self.next = Next::Close;
                }
            }
            if output.len_bytes() >= OUTPUT_BYTES_MAX {
                self.send(&std::mem::replace(&mut output, ReplyBuffer::new()).into_vec())?;
            }
        }
        // An idle client keeps no buffer.
        self.input = self.input.split_off(used_bytes);
        self.send(&output.into_vec()).map(|()| self.next == Next::FailOver)
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(Some(session)) = self.tls.as_mut().filter(|_| !bytes.is_empty()) else {
            return self.socket.send(bytes);
        };
        let mut wire = Vec::new();
        session.seal(&[bytes], &mut wire).map_err(io::Error::other)?;
        self.socket.send(&wire)
    }
}
