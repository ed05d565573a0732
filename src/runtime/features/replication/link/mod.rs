//! The link to a primary while it is made: a thread of its own connects, says what `replication::handshake` has it say, and
//! receives the primary's data into a file, on the disk or in memory (`repl-diskless-load`). Then the socket goes to core 0, where the
//! stream is received as a client's requests are.
//!
//! One thread for each attempt, begun by core 0. It reports by a channel and wakes core 0. An attempt that nobody wants any
//! more is cancelled by shutting its socket down; the thread clears away what it has begun.

mod peer;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::base::clock::Clock;
use crate::base::hex::HexId;
use crate::config::RdbVersionCheck;
use crate::persistence::ancestry::{Ancestry, Point};
use crate::persistence::rdb::{Head, LoadLimits, RdbError, ReaderOptions, RecordReader, Survey};
use crate::replication::frames::{DamagedFrame, Decoder};
use crate::replication::handshake::{Handshake, Introduction, Next};
use crate::replication::machine::FullSync;
use crate::replication::payload::{Form, Payload, Taken};
use crate::replication::second_channel::SecondChannel;
use crate::runtime::features::Host;
use crate::runtime::features::disk::{self, reason};
use crate::runtime::features::loading::{Location, Surveyor};
use crate::runtime::features::retired::{Cancellation, Reporter, ReportingThread, Retired};
use crate::runtime::io::wake::Waker;
use crate::runtime::net::dial::{DialError, Dialer};
use crate::runtime::net::transport::Transport;
use peer::{Peer, is_timeout};

/// Stack of the thread.
const STACK_BYTES: usize = 256 << 10;
/// A second connection that takes longer to open or to answer counts as refused, as by a proxy that allows only one.
const SECOND_PATIENCE: Duration = Duration::from_secs(5);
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
    /// `appendonly`: the disk needs room for another copy of the data.
    pub has_files: bool,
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
    /// The second connection was refused. The handshake begins again, for one connection.
    SecondRefused,
    /// All data will come.
    Full(FullSync),
    /// Their header has come, and they have this ancestry. This comes before `Received`.
    Header(Ancestry),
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
    /// The stream comes in `frames`.
    pub is_compressed: bool,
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
    /// What the sockets have brought since core 0 last looked.
    wire_bytes: AtomicU64,
    /// The room that the snapshot and the files made of it will still take on the disk, as far as that can be told.
    reserve_bytes: Arc<AtomicU64>,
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
        let reserve_bytes = Arc::new(u64::MAX.into());
        let shared = Arc::new(Shared { timeout_s: settings.timeout_s.into(), reserve_bytes, ..Shared::default() });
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

    /// Returns the bytes that have come over the link since the last call.
    pub fn take_wire_bytes(&self) -> u64 {
        self.shared.wire_bytes.swap(0, Ordering::Relaxed)
    }

    /// The free bytes that a spill file must leave on the disk. It is all of them until the snapshot has begun.
    pub fn reserve_bytes(&self) -> Arc<AtomicU64> {
        self.shared.reserve_bytes.clone()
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
        let report = self.make(&self.settings.introduction).unwrap_or_else(Report::Failed);
        if !self.shared.cancellation.finish() {
            let _ = fs::remove_file(&self.temporary);
            return;
        }
        self.reporter.tell(report);
    }

    fn make(&self, introduction: &Introduction) -> Result<Report, String> {
        let mut peer = self.open(self.shared.timeout())?;
        self.reporter.tell(Report::Connected);
        tracing::info!("Non blocking connect for SYNC fired the event.");
        let mut handshake = Handshake::new(introduction.clone());
        peer.send(&handshake.begin())?;
        loop {
            let next = handshake.answer(&peer.line()?);
            let is_compressed = handshake.is_compressed();
            match next {
                Next::Wait => {}
                Next::Send(bytes) => peer.send(&bytes)?,
                Next::Failed(line) => return Err(line),
                Next::Refused(line) => return Ok(Report::Refused(line)),
                Next::Continue { id } => {
                    return peer.into_made(is_compressed).map(|link| Report::Continues { id, link });
                }
                Next::Full { id, place } => {
                    self.reporter.tell(Report::Full(FullSync { id, place }));
                    let report = self.receive_snapshot(&mut peer, (id, place), is_compressed)?;
                    if let Report::Received(received) = &report {
                        let link = peer.into_made(is_compressed)?;
                        self.reporter.tell(Report::Stream { link, awaits_ack: received.by_mark });
                    }
                    return Ok(report);
                }
                Next::FullOver(channel) => return self.use_second(introduction, &channel, peer, is_compressed),
            }
        }
    }

    /// Gets the snapshot over a second connection. If that is refused, begins again with one.
    fn use_second<'a>(
        &'a self,
        introduction: &Introduction,
        channel: &SecondChannel,
        mut first: Peer<'a>,
        is_compressed: bool,
    ) -> Result<Report, String> {
        let opened = self.open(SECOND_PATIENCE.min(self.shared.timeout())).and_then(|mut second| {
            second.first_patience = Some(SECOND_PATIENCE);
            Ok((channel.open(introduction, &mut first, &mut second)?, second))
        });
        match opened {
            Ok(((id, place), mut second)) => {
                tracing::info!("Full resync from master over a second channel: {id}:{place}");
                self.reporter.tell(Report::Full(FullSync { id, place }));
                self.reporter.tell(Report::Stream { link: first.into_made(is_compressed)?, awaits_ack: false });
                self.receive_snapshot(&mut second, (id, place), is_compressed)
            }
            Err(line) if self.shared.cancellation.is_cancelled() => Err(line),
            Err(line) if !(introduction.takes_rdb_channel || introduction.takes_dual_channel) => Err(line),
            Err(line) => {
                tracing::info!("The second connection to the master has failed, so one must do: {line}");
                self.reporter.tell(Report::SecondRefused);
                first.close();
                // A node that was asked to take over has done so.
                let (takes_rdb_channel, takes_dual_channel, hands_over) = Default::default();
                self.make(&Introduction { takes_rdb_channel, takes_dual_channel, hands_over, ..introduction.clone() })
            }
        }
    }

    /// Opens a connection for a handshake.
    fn open(&self, patience: Duration) -> Result<Peer<'_>, String> {
        Peer::new(self.connect(patience)?, &self.shared)
    }

    /// Receives the snapshot that is at this place of this history. Returns `Received`, `Broken` or `Unusable`.
    fn receive_snapshot(
        &self,
        peer: &mut Peer<'_>,
        (id, place): (HexId, u64),
        is_compressed: bool,
    ) -> Result<Report, String> {
        peer.timeout_line = TRANSFER_TIMED_OUT;
        let (target, by_mark, libraries) =
            match self.receive(peer, Point { id, offset: place }, self.target()?, is_compressed.then(Decoder::default))
            {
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
    fn connect(&self, patience: Duration) -> Result<Transport, String> {
        let settings = &self.settings;
        if settings.host.is_empty() {
            return Err("Unable to connect to MASTER: its address is not known".to_owned());
        }
        if settings.port == 0 {
            let (kind, value) = if settings.dialer.is_tls() { ("TLS", "yes") } else { ("plain", "no") };
            return Err(format!("Unable to connect to MASTER: it has no {kind} port, and tls-replication is {value}"));
        }
        let connected = settings
            .dialer
            .connect(&settings.host, settings.port, patience, |socket| self.shared.cancellation.share(socket));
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

    /// Receives the data that stand at `point` into the file; returns it, whether a mark stood behind them, and their libraries. It stops at
    /// the first thing that could not be loaded. The error is `Broken` or `Unusable`.
    fn receive<'a>(
        &self,
        peer: &mut Peer<'_>,
        point: Point,
        mut target: Target<'a>,
        mut decoder: Option<Decoder>,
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
        let mut header = Some(Vec::new());
        while !payload.is_empty() {
            let frame =
                decoder.as_mut().map(|decoder| next_frame(peer, decoder)).transpose().map_err(Report::Broken)?;
            let chunk = match &frame {
                Some(plain) => plain,
                None => peer.chunk(payload.wanted_max()).map_err(Report::Broken)?,
            };
            let taken = payload.take(chunk, |bytes| {
                surveyor.take(bytes).map_err(unreadable)?;
                self.look_for_header(&mut header, bytes, point);
                target.write(bytes)
            });
            let taken = taken.map_err(Report::Unusable)?;
            self.shared.read_bytes.store(target.bytes, Ordering::Relaxed);
            self.reserve_room(total_bytes.or(surveyor.writer_memory_bytes()).unwrap_or(0), target.bytes);
            if let Taken::End { rest } = taken {
                // The snapshot ends with a frame. What has come after that is the stream.
                peer.give_back(decoder.map_or(rest, |decoder| decoder.pending_bytes()));
                break;
            }
        }
        self.reserve_room(target.bytes, target.bytes);
        let libraries = surveyor.finish().map_err(unreadable).map_err(Report::Unusable)?;
        if !target.in_memory {
            target.file.sync_all().map_err(|error| Report::Unusable(target.failed(&error)))?;
        }
        Ok((target, matches!(form, Form::Mark(_)), libraries))
    }

    /// Adds `bytes` to the beginning of the snapshot until that has its header, and then reports it.
    fn look_for_header(&self, beginning: &mut Option<Vec<u8>>, bytes: &[u8], point: Point) {
        let Some(gathered) = beginning else { return };
        gathered.extend(bytes.iter().take(Head::BYTES_MAX - gathered.len()));
        let head = Head::read(gathered);
        if head.is_complete {
            *beginning = None;
            self.reporter.tell(Report::Header(Ancestry::of_primary(point, head.ancestry)));
        }
    }

    /// Notes the room on the disk that a snapshot of about `total_bytes` still needs.
    fn reserve_room(&self, total_bytes: u64, received_bytes: u64) {
        let files_bytes = if self.settings.has_files { total_bytes.max(received_bytes) } else { 0 };
        let reserve_bytes = total_bytes.saturating_sub(received_bytes).saturating_add(files_bytes);
        self.shared.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
    }
}

/// Returns the plain bytes of the next frame. The error is a line for the log.
fn next_frame(peer: &mut Peer<'_>, decoder: &mut Decoder) -> Result<Vec<u8>, String> {
    loop {
        match decoder.expand().map_err(|DamagedFrame| DamagedFrame::LINE)? {
            Some(plain) => return Ok(plain),
            None => decoder.push(peer.chunk(u64::MAX)?),
        }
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

/// Without the offset, which is another one each time while the primary is written to.
fn unreadable(error: RdbError) -> String {
    format!("The data of the master cannot be loaded: {}", error.reason)
}
