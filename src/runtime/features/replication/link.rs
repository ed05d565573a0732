//! The link to a primary while it is made: a thread of its own connects, says what `replication::handshake` has it say, and
//! receives the primary's data into a file, on the disk or in memory (`repl-diskless-load`). Then the socket goes to core 0, where the
//! stream is received as a client's requests are.
//!
//! One thread for each attempt, begun by core 0. It reports by a channel and wakes core 0. An attempt that nobody wants any
//! more is cancelled by shutting its socket down; the thread clears away what it has begun.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::base::clock::{Clock, monotonic_us};
use crate::base::hex::HexId;
use crate::config::RdbVersionCheck;
use crate::persistence::rdb::{LoadLimits, RdbError, ReaderOptions, RecordReader, Survey};
use crate::replication::handshake::{Handshake, Introduction, LINE_BYTES_MAX, Next};
use crate::replication::payload::{Form, Payload, Taken};
use crate::replication::second_channel::Channel;
use crate::resp::write_request;
use crate::runtime::features::Host;
use crate::runtime::features::disk::{self, reason};
use crate::runtime::features::loading::{Location, Surveyor};
use crate::runtime::features::retired::{Cancellation, Reporter, ReportingThread, Retired};
use crate::runtime::io::wake::Waker;
use crate::runtime::net::dial::{DialError, Dialer};
use crate::runtime::net::transport::Transport;

/// Stack of the thread.
const STACK_BYTES: usize = 256 << 10;
/// Bytes of one read.
const READ_BYTES: usize = 256 << 10;
/// A read that waits checks so often whether `repl-timeout`, which may change, has passed.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// The disk is this far behind at most.
const SYNC_STEP_BYTES: u64 = 8 << 20;

const HANDSHAKE_TIMED_OUT: &str = "Timeout connecting to the MASTER...";
const TRANSFER_TIMED_OUT: &str = "Timeout receiving bulk data from MASTER... If the problem persists try to set the \
                                  'repl-timeout' parameter in redis.conf to a larger value.";

/// Attempts of this process, so that each has a temporary file of its own.
static ATTEMPTS: AtomicU64 = AtomicU64::new(0);

/// What an attempt needs to know.
pub struct LinkSettings {
    pub host: String,
    pub port: u16,
    pub dialer: Dialer,
    /// `repl-timeout` when the attempt begins.
    pub timeout_s: u32,
    pub introduction: Introduction,
    /// `dir`: where the data are received into a file.
    pub folder: PathBuf,
    /// `dbfilename`: no other node that uses the folder has the same.
    pub file_name: String,
    /// `repl-diskless-load`: the file is one of memory.
    pub in_memory: bool,
    /// `rdbchecksum`.
    pub checksum: bool,
    /// `rdb-version-check`.
    pub version_check: RdbVersionCheck,
    pub limits: LoadLimits,
    /// How many databases this node has.
    pub databases: u64,
    /// So many threads check the data.
    pub cores_count: usize,
}

/// What the thread reports.
pub enum Report {
    /// The socket is connected, and the handshake begins.
    Connected,
    /// All data of this history will come.
    Full(HexId),
    /// The stream behind them comes over this link. With `awaits_ack`, the primary sends nothing before it hears that its data
    /// have come.
    Stream { link: Made, awaits_ack: bool },
    /// They are in a file. This follows `Stream`.
    Received(Box<Received>),
    /// The stream goes on where this node is.
    Continues { id: Option<HexId>, link: Made },
    /// The link has ended before they were whole: a line for the log.
    Broken(String),
    /// This node cannot store or load them: a line for the log.
    Unusable(String),
    /// No way on: a line for the log.
    Failed(String),
    /// The primary does not want this node now: a line for the log.
    Refused(String),
}

/// A link over which the stream comes.
pub struct Made {
    pub socket: Transport,
    /// Bytes of it that have been read already.
    pub rest: Vec<u8>,
}

/// The primary's data.
pub struct Received {
    pub location: Location,
    pub bytes: u64,
    /// Their end was known by a mark: the primary waits to hear that they have come.
    pub by_mark: bool,
    /// The code of the libraries in the file, until core 0 has found that it can compile them.
    pub libraries: Vec<Vec<u8>>,
    /// The history and the place in it at which the data are.
    pub id: HexId,
    pub place: u64,
}

/// How far an attempt is.
#[derive(Default)]
struct Shared {
    total_bytes: AtomicU64,
    read_bytes: AtomicU64,
    /// Monotonic time in milliseconds of the last bytes that came.
    heard_ms: AtomicU64,
    /// `repl-timeout`: the longest silence.
    timeout_s: AtomicU32,
    cancellation: Cancellation,
}

/// Core 0's hold of an attempt.
pub struct PrimaryAttempt {
    shared: Arc<Shared>,
    temporary: PathBuf,
    pub thread: ReportingThread<Report>,
}

impl Shared {
    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s.load(Ordering::Relaxed).into())
    }
}

impl Received {
    /// Nobody wants the data any more.
    pub fn discard(&self, host: &mut impl Host) {
        if let Some(path) = self.location.path() {
            disk::remove(host, vec![path.to_owned()]);
        }
    }
}

impl PrimaryAttempt {
    /// Starts an attempt.
    ///
    /// # Errors
    /// A line for the log, when a thread cannot be had.
    pub fn begin(settings: LinkSettings, waker: Waker) -> Result<PrimaryAttempt, String> {
        let shared = Arc::new(Shared { timeout_s: settings.timeout_s.into(), ..Shared::default() });
        // One that was called off may still be there when the next one begins.
        let number = ATTEMPTS.fetch_add(1, Ordering::Relaxed);
        let name =
            format!("temp-{}.{number}.{}.{}", Clock::read().unix().seconds(), std::process::id(), settings.file_name);
        let temporary = settings.folder.join(name);
        let own = shared.clone();
        let path = temporary.clone();
        let run = move |reporter| Attempt { settings, shared: own, temporary: path, reporter }.run();
        let started = ReportingThread::spawn("link", Some(STACK_BYTES), waker, run);
        let thread =
            started.map_err(|error| format!("Can't start the thread that connects with the master: {error}"))?;
        Ok(PrimaryAttempt { shared, temporary, thread })
    }

    /// Bytes of data that are to come (0 when that is not known), and that have come.
    pub fn transferred(&self) -> (u64, u64) {
        (self.shared.total_bytes.load(Ordering::Relaxed), self.shared.read_bytes.load(Ordering::Relaxed))
    }

    /// Monotonic time in milliseconds at which something came last; 0 when nothing did.
    pub fn heard_ms(&self) -> u64 {
        self.shared.heard_ms.load(Ordering::Relaxed)
    }

    /// Takes over the present value of `repl-timeout`.
    pub fn set_timeout_s(&self, timeout_s: u32) {
        self.shared.timeout_s.store(timeout_s, Ordering::Relaxed);
    }

    /// Nobody wants it any more.
    pub fn cancel(self, host: &mut impl Host) -> Retired {
        self.shared.cancellation.cancel();
        disk::remove(host, vec![self.temporary]);
        self.thread.retire()
    }
}

/// The thread's side.
struct Attempt {
    settings: LinkSettings,
    shared: Arc<Shared>,
    temporary: PathBuf,
    reporter: Reporter<Report>,
}

impl Attempt {
    fn run(self) {
        let report = self.make().unwrap_or_else(Report::Failed);
        if !self.shared.cancellation.finish() {
            let _ = fs::remove_file(&self.temporary);
            return;
        }
        self.reporter.tell(report);
    }

    fn make(&self) -> Result<Report, String> {
        let mut peer = self.open()?;
        self.reporter.tell(Report::Connected);
        tracing::info!("Non blocking connect for SYNC fired the event.");
        let mut handshake = Handshake::new(self.settings.introduction.clone());
        peer.send(&handshake.begin())?;
        loop {
            match handshake.answer(&peer.line()?) {
                Next::Wait => {}
                Next::Send(bytes) => peer.send(&bytes)?,
                Next::Failed(line) => return Err(line),
                Next::Refused(line) => return Ok(Report::Refused(line)),
                Next::Continue { id } => return peer.into_made().map(|link| Report::Continues { id, link }),
                Next::Full { id, place } => {
                    self.reporter.tell(Report::Full(id));
                    let report = self.receive_snapshot(&mut peer, id, place)?;
                    if let Report::Received(received) = &report {
                        self.reporter.tell(Report::Stream { link: peer.into_made()?, awaits_ack: received.by_mark });
                    }
                    return Ok(report);
                }
                Next::FullOver(channel) => {
                    let mut second = self.open()?;
                    let (id, place) = channel.open(&self.settings.introduction, &mut peer, &mut second)?;
                    tracing::info!("Full resync from master over a second channel: {id}:{place}");
                    self.reporter.tell(Report::Full(id));
                    self.reporter.tell(Report::Stream { link: peer.into_made()?, awaits_ack: false });
                    return self.receive_snapshot(&mut second, id, place);
                }
            }
        }
    }

    /// Opens a connection for a handshake.
    fn open(&self) -> Result<Peer<'_>, String> {
        let socket = self.connect()?;
        let ready = socket.socket().set_read_timeout(Some(READ_TIMEOUT));
        ready.map_err(|error| format!("Error condition on socket for SYNC: {}", reason(&error)))?;
        let buffer = vec![0; READ_BYTES];
        Ok(Peer { socket, shared: &self.shared, timeout_line: HANDSHAKE_TIMED_OUT, buffer, begin: 0, end: 0 })
    }

    /// Returns `Received`, `Broken` or `Unusable`.
    fn receive_snapshot(&self, peer: &mut Peer<'_>, id: HexId, place: u64) -> Result<Report, String> {
        peer.timeout_line = TRANSFER_TIMED_OUT;
        let (target, by_mark, libraries) = match self.receive(peer, self.target()?) {
            Ok(received) => received,
            Err(report) => {
                let _ = fs::remove_file(&self.temporary);
                return Ok(report);
            }
        };
        let location = match self.settings.in_memory {
            true => Location::Memory(Arc::new(target.file)),
            false => Location::Path(self.temporary.clone()),
        };
        Ok(Report::Received(Box::new(Received { location, bytes: target.bytes, by_mark, libraries, id, place })))
    }

    /// Connects, with everything set that a link needs.
    fn connect(&self) -> Result<Transport, String> {
        let settings = &self.settings;
        if settings.host.is_empty() {
            return Err("Unable to connect to MASTER: its address is not known".to_owned());
        }
        if settings.port == 0 {
            let (kind, value) = if settings.dialer.is_tls() { ("TLS", "yes") } else { ("plain", "no") };
            return Err(format!("Unable to connect to MASTER: it has no {kind} port, and tls-replication is {value}"));
        }
        let connected = settings.dialer.connect(&settings.host, settings.port, self.shared.timeout(), |socket| {
            self.shared.cancellation.share(socket)
        });
        connected.map_err(|error| match error {
            DialError::Name(error) => format!("Unable to connect to MASTER: {}", reason(&error)),
            DialError::Connect(error) if is_timeout(&error) => HANDSHAKE_TIMED_OUT.to_owned(),
            DialError::Connect(error) | DialError::Handshake(error) => {
                format!("Error condition on socket for SYNC: {}", reason(&error))
            }
        })
    }

    /// The file that the data go to.
    fn target(&self) -> Result<Target<'_>, String> {
        let (in_memory, folder) = (self.settings.in_memory, self.settings.folder.as_path());
        let opened = match in_memory {
            true => memfd_create("sync", MFdFlags::MFD_CLOEXEC).map(File::from).map_err(io::Error::from),
            false => File::create(&self.temporary),
        };
        let file = opened.map_err(|error| {
            format!("Opening the temp file needed for MASTER <-> REPLICA synchronization: {}", reason(&error))
        })?;
        Ok(Target { file, folder, in_memory, bytes: 0, synced_bytes: 0 })
    }

    /// Receives the data into the file; returns it, whether a mark stood behind them, and their libraries. It stops at
    /// the first thing that could not be loaded. The error is `Broken` or `Unusable`.
    fn receive<'a>(
        &self,
        peer: &mut Peer<'_>,
        mut target: Target<'a>,
    ) -> Result<(Target<'a>, bool, Vec<Vec<u8>>), Report> {
        let form = loop {
            if let Some(form) = peer.line().and_then(|line| Form::parse(&line)).map_err(Report::Broken)? {
                break form;
            }
        };
        let place = if target.in_memory { "memory" } else { "disk" };
        match form {
            Form::Length(bytes) => {
                self.shared.total_bytes.store(bytes, Ordering::Relaxed);
                tracing::info!("MASTER <-> REPLICA sync: receiving {bytes} bytes from master to {place}");
            }
            Form::Mark(_) => {
                tracing::info!("MASTER <-> REPLICA sync: receiving streamed RDB from master with EOF to {place}");
            }
        }
        let mut payload = Payload::new(form);
        let total_bytes = if let Form::Length(bytes) = form { Some(bytes) } else { None };
        let options = ReaderOptions { checksum: self.settings.checksum, total_bytes };
        let reader = RecordReader::new(options).with_version_check(self.settings.version_check);
        let survey = Survey::new(reader, self.settings.databases, self.settings.limits);
        let mut surveyor = Surveyor::new(survey, self.settings.cores_count);
        while !payload.is_empty() {
            let chunk = peer.chunk(payload.wanted_max()).map_err(Report::Broken)?;
            let taken = payload.take(chunk, |bytes| {
                surveyor.take(bytes).map_err(unreadable)?;
                target.write(bytes)
            });
            let taken = taken.map_err(Report::Unusable)?;
            self.shared.read_bytes.store(target.bytes, Ordering::Relaxed);
            if let Taken::End { rest } = taken {
                peer.give_back(rest);
                break;
            }
        }
        let libraries = surveyor.finish().map_err(unreadable).map_err(Report::Unusable)?;
        if !target.in_memory {
            target.file.sync_all().map_err(|error| Report::Unusable(target.failed(&error)))?;
        }
        Ok((target, matches!(form, Form::Mark(_)), libraries))
    }
}

/// The file that the data go to.
struct Target<'a> {
    file: File,
    folder: &'a Path,
    in_memory: bool,
    bytes: u64,
    synced_bytes: u64,
}

impl Target<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.file.write_all(bytes).map_err(|error| self.failed(&error))?;
        self.bytes += bytes.len() as u64;
        if !self.in_memory && self.bytes - self.synced_bytes >= SYNC_STEP_BYTES {
            self.synced_bytes = self.bytes;
            self.file.sync_data().map_err(|error| self.failed(&error))?;
        }
        Ok(())
    }

    fn failed(&self, error: &io::Error) -> String {
        format!(
            "Write error or short write writing to the DB dump file needed for MASTER <-> REPLICA synchronization: {}: {}",
            self.folder.display(),
            reason(error)
        )
    }
}

/// The primary's end of the socket.
struct Peer<'a> {
    socket: Transport,
    shared: &'a Shared,
    /// What the log says if the primary is silent now.
    timeout_line: &'static str,
    buffer: Vec<u8>,
    /// What was read and not used.
    begin: usize,
    end: usize,
}

impl Channel for Peer<'_> {
    fn ask(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, String> {
        let mut request = Vec::new();
        write_request(&mut request, words.iter().copied());
        self.send(&request)?;
        while !self.shared.cancellation.is_cancelled() {
            let line = self.line()?;
            if !line.is_empty() {
                return Ok(line);
            }
        }
        Err("The attempt was cancelled".to_owned())
    }
}

impl Peer<'_> {
    fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        let sent = self.socket.write_all(bytes).and_then(|()| self.socket.flush());
        sent.map_err(|error| format!("Sending command to master: {}", reason(&error)))
    }

    /// The next line, without its end.
    fn line(&mut self) -> Result<Vec<u8>, String> {
        let mut line = Vec::new();
        loop {
            let chunk = self.chunk(u64::MAX)?;
            let end = memchr::memchr(b'\n', chunk);
            let (count, used) = end.map_or((chunk.len(), chunk.len()), |end| (end, end + 1));
            line.extend_from_slice(chunk.get(..count).unwrap_or_default());
            let rest = chunk.len() - used;
            self.give_back(rest);
            if line.len() > LINE_BYTES_MAX {
                return Err("The master's reply has no end".to_owned());
            }
            if end.is_some() {
                if line.last() == Some(&b'\r') {
                    line.pop();
                }
                return Ok(line);
            }
        }
    }

    /// What has come, waiting for it if need be; `wanted` bytes at most.
    fn chunk(&mut self, wanted: u64) -> Result<&[u8], String> {
        if self.begin == self.end {
            let count = self.read()?;
            self.shared.heard_ms.store(monotonic_us() / 1000, Ordering::Relaxed);
            (self.begin, self.end) = (0, count);
        }
        let count = usize::try_from(wanted).map_or(self.end - self.begin, |wanted| wanted.min(self.end - self.begin));
        let begin = self.begin;
        self.begin += count;
        Ok(self.buffer.get(begin..self.begin).unwrap_or_default())
    }

    /// Fills the buffer with at least one byte, and returns their number.
    fn read(&mut self) -> Result<usize, String> {
        let begun_us = monotonic_us();
        loop {
            match self.socket.read(&mut self.buffer) {
                Ok(0) => return Err("I/O error trying to sync with MASTER: connection lost".to_owned()),
                Ok(count) => return Ok(count),
                // A read with a timeout ends like this when the process is stopped and continued.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if is_timeout(&error) => {
                    if Duration::from_micros(monotonic_us().saturating_sub(begun_us)) >= self.shared.timeout() {
                        return Err(self.timeout_line.to_owned());
                    }
                }
                Err(error) => return Err(format!("I/O error trying to sync with MASTER: {}", reason(&error))),
            }
        }
    }

    /// So many of the bytes that came last are for somebody else.
    fn give_back(&mut self, count: usize) {
        self.begin -= count;
    }

    fn into_made(self) -> Result<Made, String> {
        let rest = self.buffer.get(self.begin..self.end).unwrap_or_default().to_vec();
        let socket = self.socket;
        let ready = socket.socket().set_read_timeout(None).and_then(|()| socket.socket().set_nonblocking(true));
        ready.map(|()| Made { socket, rest }).map_err(|error| reason(&error))
    }
}

/// Without the offset, which is another one each time while the primary is written to.
fn unreadable(error: RdbError) -> String {
    format!("The data of the master cannot be loaded: {}", error.reason)
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
