//! A replica's socket while a thread sends it a snapshot. Nothing else writes to the socket meanwhile.
//!
//! With TLS, the thread has the connection's session for that time, and gives it back when the sink is dropped.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{MsgFlags, send};

use crate::runtime::features::tls::loan::Loan;

/// How often a thread that waits for sockets looks whether anybody still wants what it sends.
const LOOK_EVERY_MS: u16 = 200;

/// A replica's socket.
pub struct Sink {
    /// The number of its client.
    pub client_id: u64,
    /// A copy of the descriptor.
    pub socket: OwnedFd,
    /// Counts what it was sent.
    pub sent_bytes: Arc<AtomicU64>,
    pub loan: Option<Loan>,
}

impl Sink {
    /// Sends as much of `bytes` as the socket takes at once, and returns how many that were.
    ///
    /// # Errors
    /// `WouldBlock` or `Interrupted`: the next call must begin with the same bytes. Otherwise the socket is broken.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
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
        self.sent_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

/// Waits until one of the sinks takes more bytes, or for a short time. Returns false at once if there is no sink.
pub fn await_room<'a>(sinks: impl Iterator<Item = &'a Sink>) -> bool {
    let mut waiting: Vec<_> = sinks.map(|sink| PollFd::new(sink.socket.as_fd(), PollFlags::POLLOUT)).collect();
    if !waiting.is_empty() {
        // Whatever it says, the next round finds out.
        let _ = poll(&mut waiting, LOOK_EVERY_MS);
    }
    !waiting.is_empty()
}
