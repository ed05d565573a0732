//! A snapshot on its way to replicas: a thread of its own writes it to their sockets, so that no core waits for them.
//!
//! What it sends is what [`file`](super::file) writes, between two marks, and to all replicas at the
//! same pace: a piece is done with when each has taken it, and whoever has not taken any of it for `repl-timeout` is dropped.
//! Nothing else writes to these sockets meanwhile. What is in a file already is sent by [`file_stream`](super::file_stream).

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use super::sink::{self, Sink};
use super::target::{Destination, Job, SnapshotTarget, Written};
use crate::persistence::rdb::{Checksum, file};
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
}

/// Starts the thread that sends a snapshot to these. If the target is dropped before the end, what was sent stays without
/// its end.
///
/// # Errors
/// A line for the log.
pub fn begin(settings: StreamSettings, sinks: Vec<Sink>, waker: Waker) -> Result<SnapshotTarget, String> {
    let now = Instant::now();
    let targets = sinks.into_iter().map(|sink| Target { sink, taken: 0, moved: now }).collect();
    let is_at_end = Arc::<AtomicBool>::default();
    let destination = Destination::Replicas { is_at_end: is_at_end.clone() };
    let started = SnapshotTarget::begin(destination, waker, move |jobs, reporter| {
        Fan { targets, settings, reporter }.run(jobs, &is_at_end);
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

/// Sends the same to several sockets.
struct Fan {
    targets: Vec<Target>,
    settings: StreamSettings,
    reporter: Reporter<Written>,
}

/// Nobody is left who wants anything.
struct Deserted;

impl Fan {
    /// Works until the end is sent, or nobody wants it any more.
    fn run(mut self, jobs: &Receiver<Job>, is_at_end: &AtomicBool) {
        let mut checksum = self.settings.checksum.then(Checksum::new);
        let outcome = loop {
            let sent = match jobs.recv() {
                Ok(Job::Preface(bytes, excluded)) => {
                    self.targets.retain(|target| !excluded.contains(&target.sink.client_id));
                    self.send(&bytes)
                }
                Ok(Job::Write(core, bytes)) => {
                    if let Some(checksum) = &mut checksum {
                        checksum.update(&bytes);
                    }
                    let sent = self.send(&bytes);
                    if sent.is_ok() {
                        self.reporter.tell(Written::Bytes(core, bytes));
                    }
                    sent
                }
                Ok(Job::Finish) => {
                    let mut end = Vec::new();
                    file::footer(checksum, &mut end);
                    end.extend_from_slice(&self.settings.mark);
                    is_at_end.store(true, Ordering::Release);
                    break self.send(&end);
                }
                Err(_) => return,
            };
            if sent.is_err() {
                break sent;
            }
        };
        let outcome = outcome.map_err(|Deserted| "Snapshot for replicas given up: no replica is left".to_owned());
        self.reporter.tell(Written::End(outcome));
    }

    /// Sends a piece to all, at the pace of the slowest.
    fn send(&mut self, piece: &[u8]) -> Result<(), Deserted> {
        self.targets.iter_mut().for_each(|target| (target.taken, target.moved) = (0, Instant::now()));
        loop {
            let (patience, now) = (self.settings.patience, Instant::now());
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
                return Err(Deserted);
            }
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
        let stream = begin(settings(60_000), sinks, waker()).unwrap();
        let readers = readers.into_iter().map(|mut reader| {
            std::thread::spawn(move || {
                let mut all = Vec::new();
                reader.read_to_end(&mut all).unwrap();
                all
            })
        });
        let readers: Vec<_> = readers.collect();
        stream.preface(b"+before\r\n".to_vec(), Vec::new());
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
