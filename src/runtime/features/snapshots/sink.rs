//! A replica's socket while a thread sends it a snapshot. Nothing else writes to the socket meanwhile.
//!
//! With TLS, the thread has the connection's session for that time, and gives it back when the sink is dropped.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{MsgFlags, send};

use crate::base::clock::monotonic_us;
use crate::replication::frames::{Encoder, PLAIN_BYTES_MAX};
use crate::replication::link_share::{LinkShare, StreamProgress};
use crate::runtime::features::tls::loan::Loan;

/// How often a thread that waits for sockets looks at its queue. Writes may fill that with hundreds of megabytes a second.
const LOOK_EVERY_MS: u16 = 10;
/// How often it looks whether the stream beside the snapshot has caught up.
const YIELD_MS: u16 = 2;

/// What core 0 and the thread tell each other.
#[derive(Default)]
pub struct SinkCounters {
    sent_bytes: AtomicU64,
    /// The [`StreamProgress`] of the replica's other connection. 0 if it has none.
    written_offset: AtomicU64,
    sent_offset: AtomicU64,
}

impl SinkCounters {
    /// Returns the bytes that the socket has taken since the last call.
    pub fn take_sent_bytes(&self) -> u64 {
        self.sent_bytes.swap(0, Ordering::Relaxed)
    }

    pub fn set_stream(&self, progress: StreamProgress) {
        self.sent_offset.store(progress.sent, Ordering::Relaxed);
        self.written_offset.store(progress.written, Ordering::Release);
    }

    fn stream(&self) -> StreamProgress {
        let written = self.written_offset.load(Ordering::Acquire);
        StreamProgress { written, sent: self.sent_offset.load(Ordering::Relaxed) }
    }
}

/// A replica's socket.
pub struct Sink {
    /// The number of its client.
    pub client_id: u64,
    wire: Wire,
    compression: Option<Box<Compression>>,
    share: LinkShare,
    /// The last send has left the link to the stream.
    is_yielding: bool,
}

struct Wire {
    /// A copy of the descriptor.
    socket: OwnedFd,
    loan: Option<Loan>,
    counters: Arc<SinkCounters>,
}

#[derive(Default)]
struct Compression {
    encoder: Encoder,
    /// The frame under way, how much of it the socket has taken, and its plain length.
    frame: Vec<u8>,
    taken_bytes: usize,
    plain_bytes: usize,
}

impl Sink {
    pub fn new(
        client_id: u64,
        socket: OwnedFd,
        counters: Arc<SinkCounters>,
        loan: Option<Loan>,
        is_compressed: bool,
    ) -> Sink {
        let wire = Wire { socket, loan, counters };
        Sink {
            client_id,
            wire,
            compression: is_compressed.then(Box::default),
            share: LinkShare::default(),
            is_yielding: false,
        }
    }

    /// Like [`Sink::send`], for the lines before the snapshot. These are never compressed.
    ///
    /// # Errors
    /// Those of [`Sink::send`].
    pub fn send_preface(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wire.send(bytes)
    }

    /// Sends as much of `bytes` as the link takes at once, and returns how many that were.
    ///
    /// # Errors
    /// `WouldBlock` or `Interrupted`: the next call must begin with the same bytes. Otherwise the socket is broken.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.is_yielding = !self.share.allows(monotonic_us() / 1000, self.wire.counters.stream());
        if self.is_yielding {
            return Err(ErrorKind::WouldBlock.into());
        }
        let bytes = &bytes[..bytes.len().min(PLAIN_BYTES_MAX)];
        let count = match &mut self.compression {
            None => self.wire.send(bytes)?,
            Some(compression) => compression.send(bytes, &mut self.wire)?,
        };
        self.share.note_sent(count as u64);
        Ok(count)
    }
}

impl Wire {
    fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let write =
            |bytes: &[u8]| match send(self.socket.as_raw_fd(), bytes, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL)?
            {
                0 => Err(io::Error::from(ErrorKind::WriteZero)),
                count => Ok(count),
            };
        let count = match &mut self.loan {
            None => write(bytes)?,
            Some(loan) => loan.send(bytes, write)?,
        };
        self.counters.sent_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

impl Compression {
    /// Sends `bytes` as one frame, or the rest of the frame that an earlier call has made of them.
    fn send(&mut self, bytes: &[u8], wire: &mut Wire) -> io::Result<usize> {
        if self.taken_bytes == self.frame.len() {
            self.encoder.push(bytes);
            (self.frame, self.taken_bytes, self.plain_bytes) = (self.encoder.take(), 0, bytes.len());
        }
        while self.taken_bytes < self.frame.len() {
            self.taken_bytes += wire.send(&self.frame[self.taken_bytes..])?;
        }
        Ok(self.plain_bytes)
    }
}

/// Waits until one of the sinks takes more bytes, or for a short time. Returns false at once if there is no sink.
pub fn await_room<'a>(sinks: impl Iterator<Item = &'a Sink>) -> bool {
    let (yielding, full): (Vec<&Sink>, Vec<&Sink>) = sinks.partition(|sink| sink.is_yielding);
    if yielding.is_empty() && full.is_empty() {
        return false;
    }
    let mut waiting: Vec<_> =
        full.iter().map(|sink| PollFd::new(sink.wire.socket.as_fd(), PollFlags::POLLOUT)).collect();
    // Whatever it says, the next round finds out.
    let _ = poll(&mut waiting, if yielding.is_empty() { LOOK_EVERY_MS } else { YIELD_MS });
    true
}
