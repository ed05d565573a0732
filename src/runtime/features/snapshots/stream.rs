//! A snapshot on its way to replicas: a thread of its own writes it to their sockets, so that no core waits for them.
//!
//! What it sends is what [`SnapshotFile`](super::file::SnapshotFile) writes, between two marks, and to all replicas at the
//! same pace: a piece is done with when each has taken it, and whoever has not taken any of it for `repl-timeout` is dropped.
//! Nothing else writes to these sockets meanwhile. What is in a file already is sent by [`FileStream`](super::file_stream::FileStream).

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::file::Written;
use super::sink::Sink;
use crate::base::core_id::CoreId;
use crate::engine::core::MemoryFigures;
use crate::persistence::rdb::{Checksum, file};
use crate::runtime::features::retired::Retired;
use crate::runtime::io::wake::Waker;
use crate::runtime::process::allocator::{self, Uncounted};
use crate::runtime::process::priority;
use crate::runtime::process::threads;

/// How often a thread that waits for sockets looks whether anybody still wants what it sends.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How a stream is written.
pub struct StreamSettings {
    /// `rdbchecksum`.
    pub checksum: bool,
    /// `repl-timeout`.
    pub patience: Duration,
    /// What stands behind the snapshot, and is told before it.
    pub mark: Vec<u8>,
}

enum Job {
    /// What comes before the snapshot.
    Preface(Vec<u8>),
    /// The replicas with these client ids get nothing more.
    Exclude(Vec<u64>),
    Write(CoreId, Uncounted),
    Finish,
}

/// Core 0's hold of a stream being written. Dropped before the end, what was sent stays without its end.
pub struct SnapshotStream {
    jobs: Sender<Job>,
    reports: Receiver<Written>,
    thread: JoinHandle<MemoryFigures>,
    is_at_end: Arc<AtomicBool>,
}

impl SnapshotStream {
    /// Starts the thread that sends a snapshot to these.
    ///
    /// # Errors
    /// A line for the log.
    pub fn begin(settings: StreamSettings, sinks: Vec<Sink>, waker: Waker) -> Result<SnapshotStream, String> {
        let ((jobs, jobs_taken), (report, reports)) = (channel(), channel());
        let fan = Fan { targets: targets(sinks), patience: settings.patience, report, waker };
        let (checksum, is_at_end) = (settings.checksum.then(Checksum::new), Arc::<AtomicBool>::default());
        let sender = StreamSender { fan, checksum, mark: settings.mark, is_at_end: is_at_end.clone() };
        let thread = spawn(move || sender.run(&jobs_taken))?;
        Ok(SnapshotStream { jobs, reports, thread, is_at_end })
    }

    /// Sends nothing more to the replicas with these client ids.
    pub fn exclude(&self, client_ids: Vec<u64>) {
        let _ = self.jobs.send(Job::Exclude(client_ids));
    }

    /// Sends bytes that are no part of the snapshot, before it.
    pub fn preface(&self, bytes: Vec<u8>) {
        let _ = self.jobs.send(Job::Preface(bytes));
    }

    /// Appends bytes. After a failure they go nowhere: the report of the failure is on its way.
    pub fn write(&self, core: CoreId, bytes: impl Into<Uncounted>) {
        let _ = self.jobs.send(Job::Write(core, bytes.into()));
    }

    /// All was written.
    pub fn finish(&self) {
        let _ = self.jobs.send(Job::Finish);
    }

    /// Whether a replica may have received the closing mark. It can answer before the thread has reported the end.
    pub fn is_at_end(&self) -> bool {
        self.is_at_end.load(Ordering::Acquire)
    }

    /// Nothing more is to be sent.
    pub fn retire(self) -> Retired {
        Retired::new(self.thread)
    }

    /// The next report, if there is one.
    pub fn report(&self) -> Option<Written> {
        self.reports.try_recv().ok()
    }
}

/// Starts a thread that sends a snapshot.
pub(super) fn spawn(run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<MemoryFigures>, String> {
    let started = threads::spawn("snapshot", move || {
        priority::lower();
        run();
        allocator::figures()
    });
    started.map_err(|error| format!("Can't start the thread that sends a snapshot: {error}"))
}

struct Target {
    sink: Sink,
    /// Bytes of the piece under way that it has taken.
    taken: usize,
    /// When it last took some.
    moved: Instant,
}

fn targets(sinks: Vec<Sink>) -> Vec<Target> {
    let now = Instant::now();
    sinks.into_iter().map(|sink| Target { sink, taken: 0, moved: now }).collect()
}

/// Sends the same to several sockets.
struct Fan {
    targets: Vec<Target>,
    patience: Duration,
    report: Sender<Written>,
    waker: Waker,
}

/// Nobody is left who wants anything.
struct Deserted;

impl Fan {
    /// Sends a piece to all, at the pace of the slowest.
    fn send(&mut self, piece: &[u8]) -> Result<(), Deserted> {
        self.targets.iter_mut().for_each(|target| (target.taken, target.moved) = (0, Instant::now()));
        loop {
            let (patience, now) = (self.patience, Instant::now());
            let mut gone = Vec::new();
            self.targets.retain_mut(|target| {
                // Who has taken the whole piece waits for the others.
                let is_sound = target.push(piece, now);
                let has_all = target.taken == piece.len();
                let stays = is_sound && (has_all || now.duration_since(target.moved) < patience);
                if !stays {
                    gone.push(target.sink.client_id);
                }
                stays
            });
            gone.into_iter().for_each(|client_id| self.tell(Written::Gone(client_id)));
            if self.targets.is_empty() {
                return Err(Deserted);
            }
            let waiting: Vec<PollFd<'_>> = self
                .targets
                .iter()
                .filter(|target| target.taken < piece.len())
                .map(|target| PollFd::new(std::os::fd::AsFd::as_fd(&target.sink.socket), PollFlags::POLLOUT))
                .collect();
            if waiting.is_empty() {
                return Ok(());
            }
            let mut waiting = waiting;
            let timeout = PollTimeout::try_from(LOOK_EVERY).unwrap_or(PollTimeout::ZERO);
            // Whatever it says, the next round finds out.
            let _ = poll(&mut waiting, timeout);
        }
    }

    fn tell(&self, report: Written) {
        let _ = self.report.send(report);
        self.waker.wake();
    }

    fn end(&self, outcome: Result<(), Deserted>) {
        let outcome = outcome.map_err(|Deserted| "Snapshot for replicas given up: no replica is left".to_owned());
        self.tell(Written::End(outcome));
    }
}

impl Target {
    /// Sends what the socket takes at once. False when it is broken.
    fn push(&mut self, piece: &[u8], now: Instant) -> bool {
        while self.taken < piece.len() {
            match self.sink.send(&piece[self.taken..]) {
                Ok(count) => (self.taken, self.moved) = (self.taken + count, now),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        true
    }
}

struct StreamSender {
    fan: Fan,
    checksum: Option<Checksum>,
    mark: Vec<u8>,
    is_at_end: Arc<AtomicBool>,
}

impl StreamSender {
    /// Works until the end is sent, or nobody wants it any more.
    fn run(mut self, jobs: &Receiver<Job>) {
        let outcome = loop {
            let sent = match jobs.recv() {
                Ok(Job::Exclude(ids)) => {
                    self.fan.targets.retain(|target| !ids.contains(&target.sink.client_id));
                    Ok(())
                }
                Ok(Job::Preface(bytes)) => self.fan.send(&bytes),
                Ok(Job::Write(core, bytes)) => {
                    if let Some(checksum) = &mut self.checksum {
                        checksum.update(&bytes);
                    }
                    let sent = self.fan.send(&bytes);
                    if sent.is_ok() {
                        self.fan.tell(Written::Bytes(core, bytes));
                    }
                    sent
                }
                Ok(Job::Finish) => {
                    let mut end = Vec::new();
                    file::footer(self.checksum.take(), &mut end);
                    end.extend_from_slice(&self.mark);
                    self.is_at_end.store(true, Ordering::Release);
                    break self.fan.send(&end);
                }
                Err(_) => return,
            };
            if sent.is_err() {
                break sent;
            }
        };
        self.fan.end(outcome);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    fn waker() -> Waker {
        crate::runtime::io::wake::Wakers::new(1).unwrap().waker(crate::base::core_id::CoreId::FIRST)
    }

    fn settings(patience_ms: u64) -> StreamSettings {
        let mark = b"mark".to_vec();
        StreamSettings { checksum: true, patience: Duration::from_millis(patience_ms), mark }
    }

    fn pairs(count: u64) -> (Vec<Sink>, Vec<UnixStream>) {
        let pairs = (1..=count).map(|client_id| {
            let (ours, theirs) = UnixStream::pair().unwrap();
            (Sink { client_id, socket: ours.into(), sent_bytes: Arc::default(), loan: None }, theirs)
        });
        pairs.unzip()
    }

    #[test]
    fn all_receive_the_same_between_preface_and_mark() {
        let (sinks, readers) = pairs(2);
        let stream = SnapshotStream::begin(settings(60_000), sinks, waker()).unwrap();
        let readers = readers.into_iter().map(|mut reader| {
            std::thread::spawn(move || {
                let mut all = Vec::new();
                reader.read_to_end(&mut all).unwrap();
                all
            })
        });
        let readers: Vec<_> = readers.collect();
        stream.preface(b"+before\r\n".to_vec());
        let body = vec![b'x'; 3_000_000];
        stream.write(CoreId::FIRST, body.clone());
        stream.finish();
        let Written::Bytes(CoreId::FIRST, bytes) = stream.reports.recv().unwrap() else { panic!("no buffer") };
        assert_eq!(bytes.len(), body.len());
        assert!(matches!(stream.reports.recv().unwrap(), Written::End(Ok(()))));
        drop(stream);
        let mut expected = [b"+before\r\n", &body[..], &[0xff]].concat();
        let sum = Checksum::of(&expected[9..]);
        expected.extend_from_slice(&sum.to_le_bytes());
        expected.extend_from_slice(b"mark");
        for reader in readers {
            assert_eq!(reader.join().unwrap(), expected);
        }
    }

    #[test]
    fn who_does_not_read_is_dropped_and_the_others_go_on() {
        let (sinks, mut readers) = pairs(2);
        let slow = readers.pop().unwrap();
        let mut quick = readers.pop().unwrap();
        let stream = SnapshotStream::begin(settings(1500), sinks, waker()).unwrap();
        let reader = std::thread::spawn(move || {
            let mut all = Vec::new();
            quick.read_to_end(&mut all).unwrap();
            all.len()
        });
        stream.write(CoreId::FIRST, vec![1u8; 5_000_000]);
        stream.finish();
        assert!(matches!(stream.reports.recv().unwrap(), Written::Gone(2)));
        assert!(matches!(stream.reports.recv().unwrap(), Written::Bytes(..)));
        assert!(matches!(stream.reports.recv().unwrap(), Written::End(Ok(()))));
        drop((stream, slow));
        assert_eq!(reader.join().unwrap(), 5_000_000 + 9 + 4);
    }

    #[test]
    fn when_all_are_gone_it_ends() {
        let (sinks, readers) = pairs(1);
        drop(readers);
        let stream = SnapshotStream::begin(settings(60_000), sinks, waker()).unwrap();
        stream.write(CoreId::FIRST, vec![1u8; 100]);
        assert!(matches!(stream.reports.recv().unwrap(), Written::Gone(1)));
        assert!(matches!(stream.reports.recv().unwrap(), Written::End(Err(_))));
    }
}
