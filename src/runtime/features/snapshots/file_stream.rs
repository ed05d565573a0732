//! A snapshot that is in a file, on its way to replicas: a thread of its own sends it to their sockets, so that no core waits for them.
//!
//! Each replica has its own place in the file: none waits for another, and each goes on when it has the whole. Whoever has taken nothing
//! for `repl-timeout` is dropped. Nothing else writes to these sockets meanwhile.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::sink::{self, Sink};
use crate::runtime::features::retired::{Reporter, ReportingThread};
use crate::runtime::io::wake::Waker;
use crate::runtime::process::priority;

/// Bytes of the file that are read at once, for one replica.
const READ_BYTES: usize = 256 << 10;

/// What became of a replica, by the number of its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// It was sent the whole file.
    Whole(u64),
    /// It takes nothing, or the file cannot be read.
    Gone(u64),
    /// Nobody is left to be sent anything.
    End,
}

/// Core 0's hold of a file being sent.
pub type FileStream = ReportingThread<Sent>;

/// Starts the thread that sends a file to these, behind its length.
///
/// # Errors
/// A line for the log.
pub fn begin(source: File, patience: Duration, sinks: Vec<Sink>, waker: Waker) -> Result<FileStream, String> {
    let now = Instant::now();
    let readers = sinks.into_iter().map(|sink| ReplicaProgress { sink, taken: 0, moved: now }).collect();
    let started = FileStream::spawn("snapshot", None, waker, move |reporter| {
        priority::lower();
        send_file(&source, patience, readers, &reporter);
    });
    started.map_err(|error| format!("Can't start the thread that sends a snapshot: {error}"))
}

/// A replica, and how many bytes it has taken.
struct ReplicaProgress {
    sink: Sink,
    taken: u64,
    /// When it last took some.
    moved: Instant,
}

fn send_file(source: &File, patience: Duration, mut readers: Vec<ReplicaProgress>, reporter: &Reporter<Sent>) {
    let length = source.metadata().map_or(0, |found| found.len());
    let head = format!("${length}\r\n").into_bytes();
    let total = head.len() as u64 + length;
    let mut buffer = vec![0; READ_BYTES];
    while !readers.is_empty() {
        readers.retain_mut(|reader| {
            let client_id = reader.sink.client_id;
            match reader.send(source, &head, &mut buffer) {
                Ok(()) if reader.taken == total => reporter.tell(Sent::Whole(client_id)),
                Ok(()) if reader.moved.elapsed() < patience => return true,
                Ok(()) => reporter.tell(Sent::Gone(client_id)),
                Err(error) => {
                    tracing::warn!("Error sending DB to replica: {error}");
                    reporter.tell(Sent::Gone(client_id));
                }
            }
            false
        });
        sink::await_room(readers.iter().map(|reader| &reader.sink));
    }
    reporter.tell(Sent::End);
}

impl ReplicaProgress {
    /// Sends the next piece, as much of it as the socket takes at once.
    fn send(&mut self, source: &File, head: &[u8], buffer: &mut [u8]) -> io::Result<()> {
        let piece = match self.taken.checked_sub(head.len() as u64) {
            Some(at) => {
                let count = source.read_at(buffer, at)?;
                &buffer[..count]
            }
            None => &head[usize::try_from(self.taken).unwrap_or(0)..],
        };
        if piece.is_empty() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        match if self.taken < head.len() as u64 { self.sink.send_preface(piece) } else { self.sink.send(piece) } {
            Ok(count) => (self.taken, self.moved) = (self.taken + count as u64, Instant::now()),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;

    const FILE_BYTES: usize = 3_000_000;

    /// A file on its way to so many sockets, whose other ends are given back.
    fn begin(name: &str, count: u64, patience: Duration) -> (FileStream, Vec<UnixStream>) {
        let path = std::env::temp_dir().join(format!("slotcore-{name}-{}", std::process::id()));
        File::create(&path).unwrap().write_all(&[7; FILE_BYTES]).unwrap();
        let source = File::open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        let pairs = (1..=count).map(|client_id| {
            let (ours, theirs) = UnixStream::pair().unwrap();
            (Sink::new(client_id, ours.into(), Arc::default(), None, false), theirs)
        });
        let (sinks, readers) = pairs.unzip();
        let waker = crate::runtime::io::wake::Wakers::new(1).unwrap().waker(crate::base::core_id::CoreId::FIRST);
        (super::begin(source, patience, sinks, waker).unwrap(), readers)
    }

    fn read(reader: &mut UnixStream) -> Vec<u8> {
        let mut all = Vec::new();
        reader.read_to_end(&mut all).unwrap();
        all
    }

    #[test]
    fn a_file_stands_behind_its_length() {
        let (stream, mut readers) = begin("whole", 1, Duration::from_secs(600));
        assert_eq!(read(&mut readers[0]), [&b"$3000000\r\n"[..], &[7; FILE_BYTES]].concat());
        assert_eq!(stream.reports.recv().unwrap(), Sent::Whole(1));
        assert_eq!(stream.reports.recv().unwrap(), Sent::End);
    }

    #[test]
    fn who_reads_has_the_whole_while_another_reads_nothing() {
        let (stream, mut readers) = begin("slow", 3, Duration::from_secs(600));
        let expected = FILE_BYTES + b"$3000000\r\n".len();
        assert_eq!(read(&mut readers[1]).len(), expected);
        assert_eq!(stream.reports.recv().unwrap(), Sent::Whole(2));
        drop(readers.remove(0));
        assert_eq!(stream.reports.recv().unwrap(), Sent::Gone(1));
        assert_eq!(read(&mut readers[1]).len(), expected, "from where it was");
        assert_eq!(stream.reports.recv().unwrap(), Sent::Whole(3));
        assert_eq!(stream.reports.recv().unwrap(), Sent::End);
    }

    #[test]
    fn who_takes_nothing_is_dropped_in_the_end() {
        let (stream, _readers) = begin("dropped", 1, Duration::from_millis(300));
        assert_eq!(stream.reports.recv().unwrap(), Sent::Gone(1));
        assert_eq!(stream.reports.recv().unwrap(), Sent::End);
    }
}
