//! The socket side of a client: received bytes, output, and the order of replies.
//!
//! Replies leave in the order of the requests. If all requests run on the connection's own core, their replies go
//! directly to `output`. If a request goes to another core, `pending` keeps the place of its reply. Replies of this
//! core to later requests then wait in `held`.

mod encryption;

use std::collections::VecDeque;
use std::os::fd::{OwnedFd, RawFd};

pub use encryption::Encryption;

use crate::resp::{ArgsBuf, ReplyBuffer, RequestParser};
use crate::runtime::io::backend::Outgoing;
use crate::runtime::io::socket::Socket;
use crate::tls::Fault;

/// Most pieces in one vectored send (the kernel's UIO_MAXIOV).
const PIECES_MAX: usize = 1024;
/// Most bytes in one send. Other clients wait while the kernel copies them, so a long reply is sent over several turns.
const SEND_MAX_BYTES: usize = 256 * 1024;
/// Messages of at least this many bytes are shared, not copied.
const SHARED_MIN_BYTES: usize = 16 * 1024;
/// `shrink_input` keeps input buffers up to this size.
const INPUT_KEPT_BYTES: usize = 32 * 1024;

/// If more requests of a client than this wait for replies, the node stops reading from it until all have their
/// replies.
const UNANSWERED_MAX: usize = 32 * 1024;
/// The same limit in bytes. It applies to the bytes received since no reply was pending, and to the replies that wait
/// behind an earlier one.
const UNANSWERED_BYTES_MAX: usize = 4 << 20;
/// If a client's requests must wait, the node reads up to this many bytes of further input and then stops reading.
const HELD_INPUT_MAX: usize = 1024 * 1024;

/// The place of a reply that cannot be sent yet.
enum Pending {
    /// The reply has not arrived yet.
    Awaited,
    /// Like `Awaited`, but the client does not want the reply (CLIENT REPLY OFF).
    Unwanted,
    /// This core has replied: the next so many bytes of `held`.
    Held(usize),
    /// The reply has arrived before an earlier one.
    Arrived(Box<ReplyBuffer>),
}

/// Where messages go that arrive while a request runs on several cores.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LateOrder {
    BeforeReply,
    BehindReply,
}

/// What a connection has in addition to its `Client`.
pub struct Connection {
    socket: Socket,
    pub encryption: Option<Box<Encryption>>,
    pub parser: RequestParser,
    /// Received bytes of requests that are incomplete or must wait.
    pub input: Vec<u8>,
    /// The largest length of `input` since the last tick.
    pub input_used: usize,
    /// No later request runs until the request with this sequence number has its reply. It blocks, or it changes the
    /// client's state on another core.
    awaited: Option<u32>,
    /// The wait has ended, but the input that came meanwhile has not run yet. New input must queue up behind it.
    pub is_released: bool,
    /// Messages that arrived while the awaited request was running, and where they will go.
    late: ReplyBuffer,
    late_order: Option<LateOrder>,
    /// Parsed requests that must wait, for example for the end of CLIENT PAUSE: the first one, and those that were read
    /// ahead behind it. Nothing behind them is parsed.
    pub postponed: Vec<ArgsBuf>,
    pub output: ReplyBuffer,
    held: ReplyBuffer,
    pending: VecDeque<Pending>,
    /// Sequence number of the first element of `pending`.
    first_sequence: u32,
    /// Bytes received since no reply was pending.
    unanswered_bytes: usize,
    /// Nothing is received until no reply is pending.
    pub is_paused: bool,
    /// Output that is being sent, or that must be sent before `output`.
    sending: ReplyBuffer,
    /// Length of the send under way.
    send_bytes: usize,
    pieces: Vec<libc::iovec>,
    message: Option<Box<libc::msghdr>>,
    /// A receive is in the ring.
    pub receiving: bool,
    /// A send is in the ring.
    pub is_sending: bool,
    /// The socket was full, so the next send waits for room.
    pub is_stalled: bool,
    /// The connection is in the list of connections to flush.
    pub is_dirty: bool,
    /// The socket has been shut down. The connection is removed when its operations have completed.
    pub is_shut: bool,
    /// The socket has failed, so no reply reaches the client. Requests that it has sent before still run.
    pub is_broken: bool,
}

/// A connection on its way from one core to another.
pub struct ConnectionParts {
    socket: Socket,
    encryption: Option<Box<Encryption>>,
    parser: RequestParser,
    input: Vec<u8>,
    postponed: Vec<ArgsBuf>,
}

impl ConnectionParts {
    /// Makes a connection of the parts on the new core.
    pub fn assemble(self) -> Connection {
        let ConnectionParts { socket, encryption, parser, input, postponed } = self;
        Connection { encryption, parser, input, postponed, ..Connection::new(socket) }
    }
}

impl Connection {
    pub fn new(socket: Socket) -> Connection {
        Connection {
            socket,
            encryption: None,
            parser: RequestParser::new(),
            input: Vec::new(),
            input_used: 0,
            awaited: None,
            is_released: false,
            late: ReplyBuffer::new(),
            late_order: None,
            postponed: Vec::new(),
            output: ReplyBuffer::new(),
            held: ReplyBuffer::new(),
            pending: VecDeque::new(),
            first_sequence: 0,
            unanswered_bytes: 0,
            is_paused: false,
            sending: ReplyBuffer::new(),
            send_bytes: 0,
            pieces: Vec::new(),
            message: None,
            receiving: false,
            is_sending: false,
            is_stalled: false,
            is_dirty: false,
            is_shut: false,
            is_broken: false,
        }
    }

    pub fn encrypted(socket: Socket, encryption: Encryption) -> Connection {
        Connection { encryption: Some(Box::new(encryption)), ..Connection::new(socket) }
    }

    pub fn descriptor(&self) -> RawFd {
        self.socket.descriptor()
    }

    /// Takes the connection apart, so that it can go to another core. No operation may be under way. No reply may be
    /// pending, except that to the request which moves the connection.
    pub fn take_apart(self) -> ConnectionParts {
        debug_assert!(!self.receiving && !self.is_sending && !self.has_output() && self.pending.len() <= 1);
        let Connection { socket, encryption, parser, input, postponed, .. } = self;
        ConnectionParts { socket, encryption, parser, input, postponed }
    }

    /// Sets TCP_NODELAY. Without effect on Unix sockets.
    pub fn set_nodelay(&self, nodelay: bool) {
        self.socket.set_nodelay(nodelay);
    }

    /// Returns another descriptor of the same socket.
    ///
    /// # Errors
    /// The process has no descriptors left.
    pub fn clone_socket(&self) -> std::io::Result<OwnedFd> {
        self.socket.duplicate()
    }

    /// How many replies are pending, including those that wait behind an earlier one.
    pub fn elsewhere_count(&self) -> usize {
        self.pending.len()
    }

    /// Notes that `count` bytes have arrived, after the complete requests in them have run.
    #[inline]
    pub fn received(&mut self, count: usize) {
        self.unanswered_bytes = if self.pending.is_empty() { 0 } else { self.unanswered_bytes + count };
    }

    /// Whether so much is pending that the node should receive nothing more. This limits the memory that a client can
    /// fill while the disk stalls.
    #[inline]
    pub fn is_overdue(&self) -> bool {
        self.pending.len() > UNANSWERED_MAX
            || self.unanswered_bytes > UNANSWERED_BYTES_MAX && !self.pending.is_empty()
            || self.held.len_bytes() > UNANSWERED_BYTES_MAX
    }

    /// Ends the pause if no reply is pending any more, except for the one that later requests wait for. Returns true if it has ended one.
    #[inline]
    pub fn ends_pause(&mut self) -> bool {
        let ends = self.is_paused && self.pending.len() <= usize::from(self.awaited.is_some());
        if ends {
            (self.is_paused, self.unanswered_bytes) = (false, 0);
        }
        ends
    }

    /// Keeps a place for a reply that comes later, and returns its sequence number.
    #[inline]
    pub fn await_reply(&mut self, wanted: bool) -> u32 {
        let sequence = self.first_sequence.wrapping_add(self.pending.len() as u32);
        self.pending.push_back(if wanted { Pending::Awaited } else { Pending::Unwanted });
        sequence
    }

    /// Calls `write` to append the reply to a request that runs here and now.
    #[inline(always)]
    pub fn reply_here<R>(&mut self, write: impl FnOnce(&mut ReplyBuffer) -> R) -> R {
        if self.pending.is_empty() {
            return write(&mut self.output);
        }
        let before = self.held.len_bytes();
        let result = write(&mut self.held);
        self.pending.push_back(Pending::Held(self.held.len_bytes() - before));
        result
    }

    /// Appends a message that replies to no request, behind the replies to all earlier requests.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.late_order.is_some() {
            return self.late.extend(bytes);
        }
        self.reply_here(|out| out.extend(bytes));
    }

    /// Like `push`, but does not copy a large message.
    pub fn push_shared(&mut self, bytes: &bytes::Bytes) {
        if bytes.len() < SHARED_MIN_BYTES || self.late_order.is_some() {
            return self.push(bytes);
        }
        self.reply_here(|out| out.push_shared(bytes.clone()));
    }

    /// Makes later requests wait until this one has its reply.
    pub fn hold_until(&mut self, sequence: u32) {
        self.awaited = Some(sequence);
    }

    /// Makes later requests wait until the last reply that is missing has arrived. Returns false if none is missing.
    pub fn hold_until_answered(&mut self) -> bool {
        let is_open = |pending: &Pending| matches!(pending, Pending::Awaited | Pending::Unwanted);
        let Some(place) = self.pending.iter().rposition(is_open) else { return false };
        self.hold_until(self.first_sequence.wrapping_add(place as u32));
        true
    }

    /// Like `hold_until`, for EXEC. Messages wait too, because the reply may come in parts.
    pub fn begin_exec(&mut self, sequence: u32) {
        self.hold_until(sequence);
        self.late_order = Some(LateOrder::BehindReply);
    }

    /// Like `hold_until`, for UNSUBSCRIBE. Other cores may still send messages, which must come before the reply.
    pub fn begin_unsubscribing(&mut self, sequence: u32) {
        self.hold_until(sequence);
        self.late_order = Some(LateOrder::BeforeReply);
    }

    /// Whether the client waits for the reply to UNSUBSCRIBE.
    pub fn is_unsubscribing(&self) -> bool {
        self.late_order == Some(LateOrder::BeforeReply)
    }

    /// Returns the messages that must come before the reply to the request with this sequence number.
    pub fn take_messages_before(&mut self, sequence: u32) -> ReplyBuffer {
        match self.is_unsubscribing() && self.awaited == Some(sequence) {
            true => {
                self.late_order = None;
                std::mem::take(&mut self.late)
            }
            false => ReplyBuffer::new(),
        }
    }

    /// Ends the wait if it was for this request. Returns true if it was, so that the later requests can run.
    pub fn end_await(&mut self, sequence: u32) -> bool {
        if self.awaited != Some(sequence) {
            return false;
        }
        (self.awaited, self.is_released) = (None, true);
        if self.late_order.take().is_some() && !self.late.is_empty() {
            let mut late = std::mem::take(&mut self.late);
            let length = late.len_bytes();
            self.reply_here(|out| late.drain_into(out, length));
        }
        true
    }

    /// Whether new requests must wait, either for the end of a pause or for the reply to an earlier request.
    #[inline]
    pub fn is_held(&self) -> bool {
        !self.postponed.is_empty() || self.awaited.is_some() || self.is_released
    }

    /// Whether later requests wait for the reply to an earlier one.
    pub fn awaits_answer(&self) -> bool {
        self.awaited.is_some()
    }

    /// The sequence number of the request whose reply the later requests wait for.
    pub fn awaited_sequence(&self) -> Option<u32> {
        self.awaited
    }

    /// Takes a reply that was pending: the first `length` bytes of `from`.
    ///
    /// # Panics
    /// No reply is pending under this number. Cores reply to each request exactly once.
    pub fn arrived(&mut self, sequence: u32, length: usize, from: &mut ReplyBuffer) {
        let place = sequence.wrapping_sub(self.first_sequence) as usize;
        let unwanted = match self.pending.get(place) {
            Some(Pending::Awaited) => false,
            Some(Pending::Unwanted) => true,
            _ => panic!("a reply that nobody awaits"),
        };
        let kept = if unwanted { 0 } else { length };
        if place == 0 {
            from.drain_into(&mut self.output, kept);
            self.pop_pending();
        } else {
            let mut reply = Box::new(ReplyBuffer::new());
            from.drain_into(&mut reply, kept);
            self.pending[place] = Pending::Arrived(reply);
        }
        from.advance(length - kept);
        self.release_held();
    }

    /// Whether a reply has arrived for which [`Connection::await_reply`] kept a place.
    pub fn has_arrived(&self, sequence: u32) -> bool {
        let place = sequence.wrapping_sub(self.first_sequence) as usize;
        !matches!(self.pending.get(place), Some(Pending::Awaited | Pending::Unwanted))
    }

    fn pop_pending(&mut self) {
        self.pending.pop_front();
        self.first_sequence = self.first_sequence.wrapping_add(1);
    }

    /// Moves replies to `output` that waited only for earlier ones.
    fn release_held(&mut self) {
        loop {
            match self.pending.front_mut() {
                Some(Pending::Held(length)) => {
                    let length = *length;
                    self.held.drain_into(&mut self.output, length);
                }
                Some(Pending::Arrived(reply)) => {
                    let length = reply.len_bytes();
                    reply.drain_into(&mut self.output, length);
                }
                Some(Pending::Awaited | Pending::Unwanted) | None => return,
            }
            self.pop_pending();
        }
    }

    /// Whether all requests have their replies and everything has been sent.
    pub fn is_drained(&self) -> bool {
        self.pending.is_empty() && !self.has_output() && !self.is_sending
    }

    /// Whether there is output that has not been sent completely.
    pub fn has_output(&self) -> bool {
        !self.output.is_empty()
            || !self.sending.is_empty()
            || self.encryption.as_ref().is_some_and(|own| own.has_records())
    }

    /// Prepares the next send, which may contain only the first part of the output. Returns `None` if a send is under
    /// way or nothing can be sent.
    ///
    /// # Errors
    /// The TLS session can send nothing any more.
    pub fn prepare_send(&mut self) -> Result<Option<Outgoing<'_>>, Fault> {
        if self.is_sending || !self.has_output() {
            return Ok(None);
        }
        if self.encryption.is_none() {
            return Ok(self.prepare_plain_send());
        }
        let records = self.encryption.as_mut().map_or(Ok(&[][..]), |own| own.next_flight(&mut self.output))?;
        (self.is_sending, self.send_bytes) = (!records.is_empty(), records.len());
        Ok(self.is_sending.then_some(Outgoing::One(records)))
    }

    fn prepare_plain_send(&mut self) -> Option<Outgoing<'_>> {
        if self.sending.is_empty() {
            std::mem::swap(&mut self.output, &mut self.sending);
        }
        self.is_sending = true;
        self.send_bytes = self.sending.len_bytes().min(SEND_MAX_BYTES);
        if self.sending.as_slice().is_some() {
            return self.sending.as_slice().map(|all| Outgoing::One(&all[..self.send_bytes]));
        }
        let mut left = self.send_bytes;
        let cut = self.sending.slices(PIECES_MAX).map_while(|piece| {
            let piece = &piece[..piece.len().min(left)];
            left -= piece.len();
            (!piece.is_empty()).then_some(piece)
        });
        self.pieces.clear();
        self.pieces.extend(cut.map(|piece| libc::iovec { iov_base: piece.as_ptr() as *mut _, iov_len: piece.len() }));
        self.send_bytes -= left;
        if self.pieces.len() == 1 {
            let bytes = self.send_bytes;
            return self.sending.slices(1).next().map(|piece| Outgoing::One(&piece[..bytes]));
        }
        // SAFETY: all-zero is a valid msghdr: no name, no control data, no pieces.
        let message = self.message.get_or_insert_with(|| Box::new(unsafe { std::mem::zeroed() }));
        message.msg_iov = self.pieces.as_mut_ptr();
        message.msg_iovlen = self.pieces.len() as _;
        Some(Outgoing::Many(&**message))
    }

    /// Whether there is output that the send under way does not contain.
    pub fn has_more_than_is_sent(&self) -> bool {
        match &self.encryption {
            None => self.send_bytes < self.sending.len_bytes() || !self.output.is_empty(),
            Some(encryption) => encryption.has_more(&self.output),
        }
    }

    /// Handles a send that has moved `count` bytes. If these are fewer than requested, the socket is full. Returns
    /// the bytes of replies that have left.
    pub fn sent(&mut self, count: usize) -> usize {
        self.is_sending = false;
        self.is_stalled = count < self.send_bytes;
        if let Some(encryption) = &mut self.encryption {
            return encryption.sent(count);
        }
        self.sending.advance(count);
        count
    }

    /// Handles a send that found the socket full.
    pub fn send_stalled(&mut self) {
        self.is_sending = false;
        self.is_stalled = true;
    }

    /// Drops the output, because the peer is gone.
    pub fn send_failed(&mut self) {
        self.output.clear();
        self.is_sending = false;
        self.sending.clear();
        self.encryption.iter_mut().for_each(|encryption| encryption.send_failed());
    }

    /// Shuts the socket down. A peer with TLS first gets the closing alert, as far as the socket takes it at once.
    pub fn shut_down(&mut self) {
        if let Some(alert) = self.encryption.as_mut().map(|own| own.last_words()).filter(|alert| !alert.is_empty()) {
            self.socket.send_now(&alert);
        }
        self.socket.shut_down();
        self.is_shut = true;
    }

    /// Bytes of output that have not been sent completely.
    pub fn output_bytes(&self) -> usize {
        let record_bytes = self.encryption.as_ref().map_or(0, |encryption| encryption.record_bytes());
        self.output.len_bytes()
            + self.sending.len_bytes()
            + self.held.len_bytes()
            + self.late.len_bytes()
            + record_bytes
    }

    /// The memory that this output takes.
    pub fn output_memory_bytes(&self) -> usize {
        let buffers = [&self.output, &self.sending, &self.held, &self.late].map(ReplyBuffer::memory_bytes);
        buffers.iter().sum::<usize>()
            + self.encryption.as_ref().map_or(0, |encryption| encryption.output_memory_bytes())
    }

    /// Bytes of requests that have not run, including the collected part of a large argument.
    pub fn input_bytes(&self) -> usize {
        self.input.len() + self.parser.memory_bytes()
    }

    /// Whether so much input has arrived that the node should stop receiving from a client whose requests wait.
    pub fn is_full(&self) -> bool {
        self.input_bytes() > HELD_INPUT_MAX
    }

    /// Like `input_bytes`, but counted as in Redis: while a large argument is being collected, only the arguments of
    /// its request count.
    pub fn query_buffer_bytes(&self) -> usize {
        match self.parser.collected_bytes() {
            0 => self.input.len(),
            collected => collected,
        }
    }

    /// The memory that requests take which have not run.
    pub fn input_memory_bytes(&self) -> usize {
        let of_tls = self.encryption.as_ref().map_or(0, |encryption| encryption.input_memory_bytes());
        self.input.capacity() + self.parser.memory_bytes() + of_tls
    }

    /// Releases the large buffer that one request needed, if the client now sends small requests.
    pub fn shrink_input(&mut self) {
        let used = std::mem::take(&mut self.input_used);
        if self.input.is_empty() && self.input.capacity() > INPUT_KEPT_BYTES && used < self.input.capacity() / 2 {
            self.input = Vec::new();
        }
    }

    /// Releases what an idle connection does not need.
    pub fn shrink(&mut self) {
        if self.input.is_empty() {
            self.input = Vec::new();
        }
        if self.is_drained() && self.sending.is_empty() {
            self.output.release();
            self.sending.release();
            self.pieces = Vec::new();
            self.message = None;
            self.encryption.iter_mut().for_each(|encryption| encryption.shrink());
        }
    }
}

#[cfg(test)]
mod tests;
