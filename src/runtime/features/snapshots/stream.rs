//! A snapshot on its way to replicas: a thread of its own writes it to their sockets, so that no core waits for them.
//!
//! What it sends is what [`file`](super::file) writes, between two marks, and to all replicas at the
//! same pace: a piece is done with when each has taken it, and whoever has not taken any of it for `repl-timeout` is dropped.
//! Nothing else writes to these sockets meanwhile. What is in a file already is sent by [`file_stream`](super::file_stream).

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::queue::{Cancelled, Next, Queue, SpillRules};
use super::sink::{self, Sink};
use super::target::{Destination, Job, SnapshotTarget, Written};
use crate::persistence::rdb::{Checksum, file};
use crate::runtime::features::disk::reason;
use crate::runtime::features::retired::Reporter;
use crate::runtime::io::wake::Waker;

/// How a stream is written.
pub struct StreamSettings {
    /// `rdbchecksum`.
    pub checksum: bool,
    /// `repl-timeout`.
    pub patience: Duration,
    /// What stands behind the snapshot, and is told before it.
    pub mark: Vec<u8>,
    pub spill: SpillRules,
}

/// Starts the thread that sends a snapshot to these. If the target is dropped before the end, what was sent stays without
/// its end.
///
/// # Errors
/// A line for the log.
pub fn begin(settings: StreamSettings, sinks: Vec<Sink>, waker: Waker) -> Result<SnapshotTarget, String> {
    let now = Instant::now();
    let targets = sinks.into_iter().map(|sink| Target { sink, preface: Vec::new(), taken: 0, moved: now }).collect();
    let is_at_end = Arc::<AtomicBool>::default();
    let spills_all = Arc::<AtomicBool>::default();
    let destination = Destination::Replicas { is_at_end: is_at_end.clone(), spills_all: spills_all.clone() };
    let started = SnapshotTarget::begin(destination, waker, move |jobs, reporter| {
        let StreamSettings { checksum, patience, mark, spill } = settings;
        let mut fan = Fan { targets, queue: Queue::new(jobs, spill, &spills_all), patience, reporter };
        let line = match fan.run(checksum.then(Checksum::new), &mark, &is_at_end) {
            Ok(()) => return fan.reporter.tell(Written::End(Ok(()))),
            Err(Stop::Cancelled) => return,
            Err(Stop::Deserted) => "no replica is left".to_owned(),
            Err(Stop::Unreadable(reason)) => format!("its spill file cannot be read: {reason}"),
        };
        fan.reporter.tell(Written::End(Err(format!("Snapshot for replicas given up: {line}"))));
    });
    started.map_err(|error| format!("Can't start the thread that sends a snapshot: {error}"))
}

struct Target {
    sink: Sink,
    /// What is still to be sent before the first piece.
    preface: Vec<u8>,
    /// Bytes of the piece under way that it has taken.
    taken: usize,
    /// When it last took some.
    moved: Instant,
}

/// Sends the same to several sockets.
struct Fan<'a> {
    targets: Vec<Target>,
    queue: Queue<'a>,
    patience: Duration,
    reporter: Reporter<Written>,
}

/// Why a snapshot is not sent to its end.
enum Stop {
    Cancelled,
    /// Nobody is left who wants anything.
    Deserted,
    Unreadable(String),
}

impl From<Cancelled> for Stop {
    fn from(_: Cancelled) -> Stop {
        Stop::Cancelled
    }
}

impl Fan<'_> {
    /// Works until the end is sent, or nobody wants it any more.
    fn run(&mut self, mut checksum: Option<Checksum>, mark: &[u8], is_at_end: &AtomicBool) -> Result<(), Stop> {
        loop {
            let (core, bytes) = match self.queue.next()? {
                Next::Job(Job::Preface(mut prefaces)) => {
                    self.targets.retain_mut(|target| {
                        let own = prefaces.iter_mut().find(|(client_id, _)| *client_id == target.sink.client_id);
                        own.map(|(_, preface)| target.preface = std::mem::take(preface)).is_some()
                    });
                    continue;
                }
                Next::Job(Job::Write(core, bytes)) => (Some(core), bytes),
                Next::Spilled(bytes) => (None, bytes.map_err(|error| Stop::Unreadable(reason(&error)))?),
                Next::Job(Job::Finish) => {
                    let mut end = Vec::new();
                    file::footer(checksum, &mut end);
                    end.extend_from_slice(mark);
                    is_at_end.store(true, Ordering::Release);
                    return self.send(&end);
                }
            };
            checksum.iter_mut().for_each(|checksum| checksum.update(&bytes));
            self.send(&bytes)?;
            if let Some(core) = core {
                self.reporter.tell(Written::Bytes(core, bytes));
            }
        }
    }

    /// Sends a piece to all, at the pace of the slowest.
    fn send(&mut self, piece: &[u8]) -> Result<(), Stop> {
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
            gone.into_iter().for_each(|client_id| self.reporter.tell(Written::Gone(client_id)));
            if self.targets.is_empty() {
                return Err(Stop::Deserted);
            }
            self.queue.relieve_memory(&self.reporter)?;
            let waiting = self.targets.iter().filter(|target| target.taken < piece.len());
            if !sink::await_room(waiting.map(|target| &target.sink)) {
                return Ok(());
            }
        }
    }
}

impl Target {
    /// Sends what the socket takes at once. False when it is broken.
    fn push(&mut self, piece: &[u8], now: Instant) -> bool {
        while self.taken < piece.len() {
            let sent = match self.preface.is_empty() {
                true => self.sink.send(&piece[self.taken..]).map(|count| self.taken += count),
                false => self.sink.send_preface(&self.preface).map(|count| _ = self.preface.drain(..count)),
            };
            match sent {
                Ok(()) => self.moved = now,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return false,
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::core_id::CoreId;
    use std::io::Read;
    use std::os::unix::net::UnixStream;

    fn waker() -> Waker {
        crate::runtime::io::wake::Wakers::new(1).unwrap().waker(crate::base::core_id::CoreId::FIRST)
    }

    fn settings(patience_ms: u64) -> StreamSettings {
        let mark = b"mark".to_vec();
        let spill = SpillRules { folder: std::env::temp_dir(), memory_bytes: 64 << 20, reserve_bytes: 0 };
        StreamSettings { checksum: true, patience: Duration::from_millis(patience_ms), mark, spill }
    }

    fn pairs(count: u64) -> (Vec<Sink>, Vec<UnixStream>) {
        let pairs = (1..=count).map(|client_id| {
            let (ours, theirs) = UnixStream::pair().unwrap();
            (Sink::new(client_id, ours.into(), Arc::default(), None, false), theirs)
        });
        pairs.unzip()
    }

    #[test]
    fn all_receive_the_same_between_preface_and_mark() {
        let (sinks, readers) = pairs(2);
        let stream = begin(settings(60_000), sinks, waker()).unwrap();
        let readers = readers.into_iter().map(|mut reader| {
            std::thread::spawn(move || {
                let mut all = Vec::new();
                reader.read_to_end(&mut all).unwrap();
                all
            })
        });
        let readers: Vec<_> = readers.collect();
        stream.preface([1, 2].map(|client_id| (client_id, b"+before\r\n".to_vec())).into());
        let body = vec![b'x'; 3_000_000];
        stream.write(CoreId::FIRST, body.clone());
        stream.finish();
        let Written::Bytes(CoreId::FIRST, bytes) = stream.thread.reports.recv().unwrap() else { panic!("no buffer") };
        assert_eq!(bytes.len(), body.len());
        assert!(matches!(stream.thread.reports.recv().unwrap(), Written::End(Ok(()))));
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
        let stream = begin(settings(1500), sinks, waker()).unwrap();
        let reader = std::thread::spawn(move || {
            let mut all = Vec::new();
            quick.read_to_end(&mut all).unwrap();
            all.len()
        });
        stream.write(CoreId::FIRST, vec![1u8; 5_000_000]);
        stream.finish();
        assert!(matches!(stream.thread.reports.recv().unwrap(), Written::Gone(2)));
        assert!(matches!(stream.thread.reports.recv().unwrap(), Written::Bytes(..)));
        assert!(matches!(stream.thread.reports.recv().unwrap(), Written::End(Ok(()))));
        drop((stream, slow));
        assert_eq!(reader.join().unwrap(), 5_000_000 + 9 + 4);
    }

    #[test]
    fn when_all_are_gone_it_ends() {
        let (sinks, readers) = pairs(1);
        drop(readers);
        let stream = begin(settings(60_000), sinks, waker()).unwrap();
        stream.write(CoreId::FIRST, vec![1u8; 100]);
        assert!(matches!(stream.thread.reports.recv().unwrap(), Written::Gone(1)));
        assert!(matches!(stream.thread.reports.recv().unwrap(), Written::End(Err(_))));
    }
}
