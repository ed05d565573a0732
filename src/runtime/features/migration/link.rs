//! A source's connection to its target while it is made: a thread of its own connects, authenticates and has the job accepted. Then the
//! socket goes to core 0, as a connection whose input are the target's words. A target that asks its source for a move
//! (`request`) makes the same attempt, and drops the socket. So does a node that asks for receipts or revokes them.
//!
//! Each attempt has one thread, like the link to a primary (`features::replication::link`). It reports by a channel and
//! wakes core 0. If it is cancelled, it ends when its socket is shut down.

use std::io::{ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use crate::base::user_data;
use crate::runtime::features::retired::{Cancellation, Reporter, ReportingThread, Retired};
use crate::runtime::io::wake::Waker;
use crate::runtime::net::dial::Dialer;
use crate::runtime::net::transport::Transport;

/// Stack of the thread.
const STACK_BYTES: usize = 128 << 10;
/// Longest line that a target answers with.
const LINE_BYTES_MAX: usize = 16 << 10;

/// Which end of the move the other node is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    Target,
    Source,
}

impl Peer {
    pub fn name(self) -> &'static str {
        if self == Peer::Target { "target" } else { "source" }
    }
}

/// What an attempt needs to know.
pub struct Settings {
    pub host: String,
    pub port: u16,
    pub dialer: Dialer,
    /// `repl-timeout`.
    pub patience: Duration,
    /// The request that the other node must accept.
    pub request: Vec<u8>,
    pub peer: Peer,
}

/// What the thread reports.
pub enum Report {
    Connected,
    /// The job is accepted: the socket, and what has been read behind the answer.
    Made(Transport, Vec<u8>),
    /// The other node has replied with this bulk string.
    Answer(Vec<u8>),
    /// The other node has replied with an error.
    Refused(String),
    /// The other node was not reached, or has not replied.
    Failed(String),
}

/// Core 0's hold of an attempt.
pub struct TargetAttempt {
    cancellation: Arc<Cancellation>,
    pub thread: ReportingThread<Report>,
}

impl TargetAttempt {
    /// Starts an attempt.
    ///
    /// # Errors
    /// There is no thread for it.
    pub fn begin(settings: Settings, waker: Waker) -> Result<TargetAttempt, String> {
        let cancellation = Arc::<Cancellation>::default();
        let shared = cancellation.clone();
        let run = move |reporter| Attempt { settings, cancellation: shared, reporter }.run();
        let thread = ReportingThread::spawn("migration", Some(STACK_BYTES), waker, run);
        Ok(TargetAttempt { cancellation, thread: thread.map_err(|error| format!("can't start a thread: {error}"))? })
    }

    /// The last report, if it has come.
    pub fn outcome(&self) -> Option<Report> {
        self.thread.reports.try_iter().find(|report| !matches!(report, Report::Connected))
    }

    /// Nobody wants it any more.
    pub fn cancel(self) -> Retired {
        self.cancellation.cancel();
        self.thread.retire()
    }
}

struct Attempt {
    settings: Settings,
    cancellation: Arc<Cancellation>,
    reporter: Reporter<Report>,
}

impl Attempt {
    fn run(self) {
        let report = self.make().unwrap_or_else(Report::Failed);
        if self.cancellation.finish() {
            self.reporter.tell(report);
        }
    }

    fn make(&self) -> Result<Report, String> {
        let peer = self.settings.peer.name();
        let Settings { host, port, dialer, patience, .. } = &self.settings;
        let connected = dialer.connect(host, *port, *patience, |socket| self.cancellation.share(socket));
        let mut socket = connected.map_err(|error| format!("Unable to connect to {peer} node: {error}"))?;
        self.reporter.tell(Report::Connected);
        if let Some(auth) = dialer.login() {
            let lost = |error| format!("Failed to send AUTH command to {peer} node: {error}");
            socket.write_all(auth).map_err(lost)?;
            let title = if self.settings.peer == Peer::Target { "Target" } else { "Source" };
            let (line, _) = answer(&mut socket).map_err(|_| format!("{title} node did not respond to AUTH command"))?;
            if line.starts_with('-') {
                return Ok(Report::Refused(format!("Failed to AUTH to {peer} node: {}", user_data::peer_reply(&line))));
            }
        }
        let lost = |error: std::io::Error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => format!("Timed out during handshake to {peer}"),
            _ => format!("Connection lost during handshake to {peer}"),
        };
        socket.write_all(&self.settings.request).map_err(lost)?;
        let (line, rest) = answer(&mut socket).map_err(lost)?;
        if let Some(length) = line.strip_prefix('$').and_then(|digits| digits.parse().ok()) {
            return read_bulk(&mut socket, length, &rest).map(Report::Answer).map_err(lost);
        }
        if !line.starts_with('+') {
            return Ok(Report::Refused(format!("Received error during handshake to {peer}: {line}")));
        }
        let ready = socket.socket().set_read_timeout(None).and_then(|()| socket.socket().set_nonblocking(true));
        ready.map(|()| Report::Made(socket, rest)).map_err(|error| error.to_string())
    }
}

/// The content of a bulk string of `length` bytes, which begins with `rest`. An error if it does not arrive whole.
fn read_bulk(socket: &mut Transport, length: u64, rest: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut bulk = Vec::new();
    rest.chain(socket).take(length).read_to_end(&mut bulk)?;
    (bulk.len() as u64 == length).then_some(bulk).ok_or(ErrorKind::UnexpectedEof.into())
}

/// The next line, without its end, and what was read behind it.
fn answer(socket: &mut Transport) -> std::io::Result<(String, Vec<u8>)> {
    let mut read = Vec::new();
    let mut buffer = [0; 1024];
    loop {
        if let Some(end) = read.windows(2).position(|pair| pair == b"\r\n") {
            let rest = read.split_off(end + 2);
            read.truncate(end);
            return Ok((String::from_utf8_lossy(&read).into_owned(), rest));
        }
        let count = socket.read(&mut buffer)?;
        read.extend_from_slice(&buffer[..count]);
        if count == 0 || read.len() > LINE_BYTES_MAX {
            return Err(ErrorKind::InvalidData.into());
        }
    }
}
