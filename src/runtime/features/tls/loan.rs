//! A TLS session while a thread sends with it. Its connection gets it back when the loan is dropped.

use std::io;

use crate::runtime::features::retired::Reporter;
use crate::tls::Session;

/// Most bytes that are sealed at once.
const SEALED_BYTES_MAX: usize = 64 << 10;

/// A TLS session that its connection has lent.
pub struct Loan {
    /// The connection gets `None` back if a record is half sent, so that it cannot go on.
    lent: Option<(Session, Reporter<Option<Session>>)>,
    /// Records that the socket has not taken yet, and how many bytes of the snapshot were sealed with them.
    unsent: Vec<u8>,
    sealed_bytes: usize,
}

impl Loan {
    pub fn new(session: Session, give_back: Reporter<Option<Session>>) -> Loan {
        Loan { lent: Some((session, give_back)), unsent: Vec::new(), sealed_bytes: 0 }
    }

    /// Seals the first of `bytes`, gives the records to `write`, and returns how many bytes were sealed.
    ///
    /// # Errors
    /// Those of `write`. The next call must then begin with the same bytes.
    pub fn send(&mut self, bytes: &[u8], write: impl Fn(&[u8]) -> io::Result<usize>) -> io::Result<usize> {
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
            give_back.tell(self.unsent.is_empty().then_some(session));
        }
    }
}
