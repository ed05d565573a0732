//! The TLS side of a connection: its session, and the records on their way in and out.
//!
//! Replies are sealed only when the send before has completed. So a slow client's output waits as plain text, where the
//! limits count it, and large values are not copied before their turn.

use crate::resp::ReplyBuffer;
use crate::tls::{Fault, Flow, Session};

/// Most pieces of the output that are sealed at once.
const PIECES_MAX: usize = 32;

/// What a connection with TLS has in addition.
#[derive(Default)]
pub struct Encryption {
    /// `None` while a thread sends a snapshot with it, and for good if that thread has left a record unfinished.
    session: Option<Session>,
    /// Received bytes that wait for their handshake's turn, or for the return of the session.
    pub waiting: Vec<u8>,
    /// Records that are sent before any reply, such as those of the handshake.
    queued: Vec<u8>,
    /// The records that are being sent. The kernel reads them, so they do not change until all have left.
    flight: Vec<u8>,
    flight_sent_bytes: usize,
    /// Bytes of replies in `flight`.
    flight_plain_bytes: usize,
    /// The peer has been sent something, so the costly part of its handshake is done.
    pub has_answered: bool,
}

impl Encryption {
    /// `unsent` has records of the session that must leave first.
    pub fn new(session: Session, unsent: Vec<u8>) -> Encryption {
        let has_answered = session.is_established();
        Encryption { session: Some(session), queued: unsent, has_answered, ..Encryption::default() }
    }

    /// `None` while it is lent.
    #[inline]
    pub fn session(&self) -> Option<&Session> {
        self.session.as_ref()
    }

    /// Whether received bytes can be opened and replies sealed.
    #[inline]
    pub fn is_ready(&self) -> bool {
        self.session().is_some_and(Session::is_established)
    }

    /// Gives the session to a thread. Nothing may be on its way out.
    pub fn lend(&mut self) -> Option<Session> {
        assert!(!self.has_records(), "the thread's records would overtake them");
        self.session.take()
    }

    pub fn take_back(&mut self, session: Session) {
        self.session = Some(session);
    }

    /// Appends what `received` contains of the peer's requests to `plain`.
    ///
    /// # Errors
    /// The peer is refused, or has sent something that is no TLS. `plain` has what came before that.
    ///
    /// # Panics
    /// The session is lent.
    #[inline]
    pub fn open(&mut self, received: &[u8], plain: &mut Vec<u8>) -> Result<Flow, Fault> {
        let flow = self.session.as_mut().expect("input waits for the session").open(received, plain, &mut self.queued);
        self.has_answered |= !self.queued.is_empty();
        flow
    }

    /// Bytes of records that have not been sent.
    #[inline]
    pub(super) fn record_bytes(&self) -> usize {
        self.queued.len() + self.flight.len() - self.flight_sent_bytes
    }

    #[inline]
    pub fn has_records(&self) -> bool {
        self.record_bytes() > 0
    }

    /// The records to send next: the rest of the last ones, or new ones with up to `max_bytes` of `output`.
    ///
    /// # Errors
    /// The session can seal nothing any more.
    pub(super) fn next_flight(&mut self, output: &mut ReplyBuffer, max_bytes: usize) -> Result<&[u8], Fault> {
        if !self.flight.is_empty() {
            return Ok(&self.flight[self.flight_sent_bytes..]);
        }
        self.flight.append(&mut self.queued);
        let Some(session) = self.session.as_mut().filter(|session| session.is_established()) else {
            return Ok(&self.flight);
        };
        while !output.is_empty() && self.flight_plain_bytes < max_bytes {
            let (mut pieces, mut count) = ([&[][..]; PIECES_MAX], 0);
            let sealed_before = self.flight_plain_bytes;
            for piece in output.slices(PIECES_MAX) {
                pieces[count] = &piece[..piece.len().min(max_bytes - self.flight_plain_bytes)];
                self.flight_plain_bytes += pieces[count].len();
                count += 1;
            }
            session.seal(&pieces[..count], &mut self.flight)?;
            output.advance(self.flight_plain_bytes - sealed_before);
        }
        Ok(&self.flight)
    }

    /// Handles a send that has moved `count` bytes. Returns the bytes of replies that have left completely.
    pub(super) fn sent(&mut self, count: usize) -> usize {
        self.flight_sent_bytes += count;
        if self.flight_sent_bytes < self.flight.len() {
            return 0;
        }
        self.flight.clear();
        self.flight_sent_bytes = 0;
        std::mem::take(&mut self.flight_plain_bytes)
    }

    /// Whether more can be sent as soon as the send under way has completed.
    pub(super) fn has_more(&self, output: &ReplyBuffer) -> bool {
        !self.queued.is_empty() || self.is_ready() && !output.is_empty()
    }

    /// Drops the records, because the peer is gone.
    pub(super) fn send_failed(&mut self) {
        (self.queued, self.flight, self.flight_sent_bytes) = (Vec::new(), Vec::new(), 0);
        self.flight_plain_bytes = 0;
    }

    /// The alert or the close_notify with which the connection ends. Empty if a record is half sent.
    pub(super) fn last_words(&mut self) -> Vec<u8> {
        let Some(session) = self.session.as_mut().filter(|_| self.flight.is_empty()) else { return Vec::new() };
        let mut words = std::mem::take(&mut self.queued);
        session.close(&mut words);
        words
    }

    /// The memory of the session, and of received bytes that are not decrypted yet.
    pub(super) fn input_memory_bytes(&self) -> usize {
        self.waiting.capacity() + self.session().map_or(0, Session::memory_bytes)
    }

    /// The memory of records that have not been sent.
    pub(super) fn output_memory_bytes(&self) -> usize {
        if self.has_records() { self.queued.capacity() + self.flight.capacity() } else { 0 }
    }

    /// Releases the buffers. Nothing may be on its way out.
    pub(super) fn shrink(&mut self) {
        (self.queued, self.flight) = (Vec::new(), Vec::new());
    }
}
