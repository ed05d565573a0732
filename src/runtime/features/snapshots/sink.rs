//! A replica's socket while a thread sends it a snapshot. Nothing else writes to the socket meanwhile.
//!
//! With TLS, the thread has the connection's session for that time, and gives it back when the sink is dropped.

use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::sys::socket::{MsgFlags, send};

use crate::tls::Session;

/// Most bytes that are sealed at once.
const SEALED_BYTES_MAX: usize = 64 << 10;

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

/// Takes a session back. It gets `None` if a record is half sent, so that the connection cannot go on.
pub type GiveBack = Box<dyn FnOnce(Option<Session>) + Send>;

/// A TLS session that its connection has lent.
pub struct Loan {
    lent: Option<(Session, GiveBack)>,
    /// Records that the socket has not taken yet, and how many bytes of the snapshot were sealed with them.
    unsent: Vec<u8>,
    sealed_bytes: usize,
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

impl Loan {
    pub fn new(session: Session, give_back: GiveBack) -> Loan {
        Loan { lent: Some((session, give_back)), unsent: Vec::new(), sealed_bytes: 0 }
    }

    fn send(&mut self, bytes: &[u8], write: impl Fn(&[u8]) -> io::Result<usize>) -> io::Result<usize> {
        if let Some((session, _)) = self.lent.as_mut().filter(|_| self.unsent.is_empty()) {
            self.sealed_bytes = bytes.len().min(SEALED_BYTES_MAX);
            session.seal(&[&bytes[..self.sealed_bytes]], &mut self.unsent).map_err(io::Error::other)?;
        }
        while !self.unsent.is_empty() {
            self.unsent.drain(..write(&self.unsent)?);
        }
        Ok(self.sealed_bytes)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if let Some((session, give_back)) = self.lent.take() {
            give_back(self.unsent.is_empty().then_some(session));
        }
    }
}
