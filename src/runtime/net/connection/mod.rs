//! The socket side of a client: its input, its output, and the state of its operations in the backend.

mod encryption;
pub mod held;
mod input;
pub mod lane;
mod pending;
mod places;
mod receive;
mod send_budget;

use std::os::fd::{OwnedFd, RawFd};

pub use encryption::Encryption;
use held::{HeldOutput, Mark};
use input::Input;
pub use input::InputRoom;
use lane::Lane;
use pending::PendingReplies;
use receive::ReceiveState;
use send_budget::SendBudget;

use crate::base::assertions::test_assert;
use crate::resp::ReplyBuffer;
use crate::runtime::io::backend::Outgoing;
use crate::runtime::io::socket::Socket;
use crate::tls::Fault;

/// Most pieces in one vectored send (the kernel's UIO_MAXIOV).
const PIECES_MAX: usize = 1024;
/// Most bytes in one send while the output does not pile up (see `send_budget`).
const SEND_MAX_BYTES: usize = 256 * 1024;
/// The same with TLS. Sealing them takes about 20 µs.
const SEALED_MAX_BYTES: usize = 64 * 1024;
/// Messages of at least this many bytes are shared, not copied.
const SHARED_MIN_BYTES: usize = 16 * 1024;

/// If more requests of a client than this lack their replies, no further one begins until all have them.
const UNANSWERED_MAX: usize = 32 * 1024;
/// The same limit in bytes. It applies to the bytes received since no reply was pending, and to the replies that wait
/// behind an earlier one.
const UNANSWERED_BYTES_MAX: usize = 4 << 20;

/// What a connection has in addition to its `Client`.
pub struct Connection {
    socket: Socket,
    pub encryption: Option<Box<Encryption>>,
    pub input: Input,
    /// The client has a wait on its core, so no request begins.
    pub is_waiting: bool,
    pub pending: PendingReplies,
    pub lane: Lane,
    /// The client is a listener, and has got the pushes that come before its next request, which is a fence.
    pub has_caught_up: bool,
    /// Bytes received since no reply was pending.
    unanswered_bytes: usize,
    /// What may be sent, behind `held`.
    pub output: ReplyBuffer,
    pub held: Option<Box<HeldOutput>>,
    /// Nothing is sent until the snapshot of this client's `FLUSHALL` is stored.
    pub awaits_flush: bool,
    /// Output that is being sent, or that must be sent before `output`.
    sending: ReplyBuffer,
    /// Length of the send under way.
    send_bytes: usize,
    send_budget: SendBudget,
    pieces: Vec<libc::iovec>,
    message: Option<Box<libc::msghdr>>,
    /// A receive is in the ring. When none is, all received bytes are in `input` or in `encryption`.
    pub receiving: bool,
    receive: ReceiveState,
    /// A send is in the ring.
    pub is_sending: bool,
    /// The socket was full, so the next send waits for room.
    pub is_stalled: bool,
    /// The connection is in the list of connections to flush.
    pub is_dirty: bool,
    /// The output was there at a tick, so it does not wait for more replies any longer.
    pub is_overdue: bool,
    /// The socket stays open although the client is closed and its last reply has left.
    pub is_lingering: bool,
    /// The socket has been shut down. The connection is removed when its operations have completed.
    pub is_shut: bool,
    /// When the end of the input was seen during the current wait, in monotonic milliseconds.
    pub input_ended_ms: Option<u64>,
    /// The socket has failed, or the input ended long ago. The client's requests still run, but take no element that a
    /// blocking command would return.
    pub may_have_gone: bool,
}

/// A connection on its way from one core to another.
pub struct ConnectionParts {
    socket: Socket,
    encryption: Option<Box<Encryption>>,
    input: Input,
    output: ReplyBuffer,
    held: Option<Box<HeldOutput>>,
    sending: ReplyBuffer,
    may_have_gone: bool,
}

impl ConnectionParts {
    /// Makes a connection of the parts on the new core.
    pub fn assemble(self) -> Connection {
        let ConnectionParts { socket, encryption, mut input, output, mut held, sending, may_have_gone } = self;
        input.room = InputRoom::Unclaimed;
        held.iter_mut().for_each(|held| held.is_listed = false);
        Connection { encryption, input, output, held, sending, may_have_gone, ..Connection::new(socket) }
    }
}

impl Connection {
    pub fn new(socket: Socket) -> Connection {
        Connection {
            socket,
            encryption: None,
            input: Input::default(),
            is_waiting: false,
            pending: PendingReplies::default(),
            lane: Lane::default(),
            has_caught_up: false,
            unanswered_bytes: 0,
            output: ReplyBuffer::new(),
            held: None,
            awaits_flush: false,
            sending: ReplyBuffer::new(),
            send_bytes: 0,
            send_budget: SendBudget::default(),
            pieces: Vec::new(),
            message: None,
            receiving: false,
            receive: ReceiveState::default(),
            is_sending: false,
            is_stalled: false,
            is_dirty: false,
            is_overdue: false,
            is_lingering: false,
            is_shut: false,
            input_ended_ms: None,
            may_have_gone: false,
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
        test_assert!(!self.receiving && !self.is_sending && self.pending.len() <= 1);
        let Connection { socket, encryption, input, output, held, sending, may_have_gone, .. } = self;
        ConnectionParts { socket, encryption, input, output, held, sending, may_have_gone }
    }

    /// Whether no operation is under way, no request waits, and all replies are in the output.
    pub fn is_idle(&self) -> bool {
        let has_replies = self.pending.is_empty() && !self.has_held_output() && !self.awaits_flush;
        !self.receiving && !self.is_sending && !self.is_waiting && !self.is_shut && has_replies
    }

    /// Keeps all of `output` back, and all that follows it, until `mark` is released.
    pub fn hold_output(&mut self, mark: Mark) {
        self.held.get_or_insert_default().hold(&mut self.output, mark);
    }

    /// Whether output waits for files or for the commit point.
    #[inline]
    pub fn has_held_output(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.is_waiting())
    }

    /// Whether some output waits for the commit point.
    pub fn awaits_commit(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.awaits_commit())
    }

    #[inline]
    fn held_bytes(&self) -> usize {
        self.held.as_ref().map_or(0, |held| held.len_bytes())
    }

    /// Sets TCP_NODELAY. Without effect on Unix sockets.
    pub fn set_nodelay(&self, nodelay: bool) {
        self.socket.set_nodelay(nodelay);
    }

    /// See [`Socket::bound_buffers`].
    pub fn bound_buffers(&self, bytes: Option<usize>) {
        self.socket.bound_buffers(bytes);
    }

    /// From now on, each turn sends as much output as the socket takes. The caller must limit what it adds in a turn.
    pub fn lift_send_budget(&mut self) {
        self.send_budget = SendBudget::LARGEST;
    }

    /// The bytes that have been sent, and that the peer's host has not received yet.
    pub fn socket_bytes(&self) -> usize {
        self.socket.queued_bytes()
    }

    /// Returns another descriptor of the same socket.
    ///
    /// # Errors
    /// The process has no descriptors left.
    pub fn clone_socket(&self) -> std::io::Result<OwnedFd> {
        self.socket.duplicate()
    }

    /// Notes that `received_bytes` have arrived and their requests have begun. Returns true if so much lacks a reply
    /// that the client must wait. This limits the memory that it can fill while another core stalls.
    #[inline]
    pub fn has_too_many_pending(&mut self, received_bytes: usize) -> bool {
        if self.pending.is_empty() {
            self.unanswered_bytes = 0;
            return false;
        }
        self.unanswered_bytes += received_bytes;
        self.pending.len() > UNANSWERED_MAX
            || self.unanswered_bytes.max(self.pending.len_bytes()) > UNANSWERED_BYTES_MAX
    }

    /// Takes the replies with these sequence numbers and lengths: the first bytes of `from`.
    #[inline]
    pub fn on_replies(
        &mut self,
        replies: impl DoubleEndedIterator<Item = (u32, usize)> + ExactSizeIterator + Clone,
        from: &mut ReplyBuffer,
    ) {
        self.pending.fill_all(&mut self.output, replies, from);
        if self.pending.is_empty() {
            self.unanswered_bytes = 0;
        }
    }

    /// Lets `write` append the reply to a request that runs here and now.
    #[inline(always)]
    pub fn reply(&mut self, write: impl FnOnce(&mut ReplyBuffer)) {
        self.pending.reply(&mut self.output, write);
    }

    /// Appends bytes that reply to no request (see `PendingReplies::push`).
    pub fn push(&mut self, bytes: &[u8]) {
        self.pending.push(&mut self.output, |out| out.extend(bytes));
    }

    /// Like `push`, but does not copy a large message.
    pub fn push_shared(&mut self, bytes: &bytes::Bytes) {
        match bytes.len() < SHARED_MIN_BYTES {
            true => self.push(bytes),
            false => self.push_piece(bytes.clone()),
        }
    }

    /// Like `push`, but never copies. Each call adds a piece to the send.
    pub fn push_piece(&mut self, bytes: bytes::Bytes) {
        self.pending.push(&mut self.output, |out| out.push_shared(bytes));
    }

    /// The bytes of replies and pushes whose send has not begun.
    #[inline]
    pub fn unsent_bytes(&self) -> usize {
        self.output.len_bytes() + self.pending.len_bytes()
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
            || self.held_bytes() > 0
    }

    /// Whether the output should wait for replies that other cores are making, so that one send takes them all.
    #[inline]
    pub fn awaits_more_output(&self) -> bool {
        self.pending.expects_reply_soon() && !self.is_overdue && self.sending.is_empty()
    }

    /// Prepares the next send, which may contain only the first part of the output. Returns `None` if a send is under
    /// way or nothing can be sent.
    ///
    /// # Errors
    /// The TLS session can send nothing any more.
    pub fn prepare_send(&mut self) -> Result<Option<Outgoing<'_>>, Fault> {
        if self.is_sending || self.awaits_flush || !self.has_output() {
            return Ok(None);
        }
        self.is_overdue = false;
        if self.encryption.is_none() {
            return Ok(self.prepare_plain_send());
        }
        let output = next_output(&mut self.held, &mut self.output);
        let max_bytes = self.send_budget.next(output.len_bytes(), SEALED_MAX_BYTES, self.is_stalled);
        let records = self.encryption.as_mut().map_or(Ok(&[][..]), |own| own.next_flight(output, max_bytes))?;
        (self.is_sending, self.send_bytes) = (!records.is_empty(), records.len());
        Ok(self.is_sending.then_some(Outgoing::One(records)))
    }

    fn prepare_plain_send(&mut self) -> Option<Outgoing<'_>> {
        let output = next_output(&mut self.held, &mut self.output);
        let waiting_bytes = Some(self.sending.len_bytes() + output.len_bytes()).filter(|bytes| *bytes > 0)?;
        let max_bytes = self.send_budget.next(waiting_bytes, SEND_MAX_BYTES, self.is_stalled);
        if self.sending.is_empty() {
            std::mem::swap(output, &mut self.sending);
        } else if max_bytes > SEND_MAX_BYTES {
            // A short rest of earlier output must not take the whole turn.
            self.sending.take_all_of(output);
        }
        self.is_sending = true;
        self.send_bytes = self.sending.len_bytes().min(max_bytes);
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
        let output = self.held.as_ref().filter(|held| held.comes_first()).map_or(&self.output, |held| &held.released);
        match &self.encryption {
            None => self.send_bytes < self.sending.len_bytes() || !output.is_empty(),
            Some(encryption) => encryption.has_more(output),
        }
    }

    /// Handles a send that has moved `count` bytes. If these are fewer than requested, the socket is full. Returns
    /// the bytes of replies that have left.
    #[inline(always)]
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
        self.held = None;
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
        self.unsent_bytes() + self.held_bytes() + self.sending.len_bytes() + record_bytes
    }

    /// The memory that this output takes.
    pub fn output_memory_bytes(&self) -> usize {
        let of_tls = self.encryption.as_ref().map_or(0, |encryption| encryption.output_memory_bytes());
        let held = self.held.as_ref().map_or(0, |held| held.memory_bytes());
        self.output.memory_bytes() + self.sending.memory_bytes() + self.pending.memory_bytes() + of_tls + held
    }

    /// About the part of that memory which has another owner too, such as a key.
    pub fn borrowed_output_bytes(&self) -> usize {
        self.output.borrowed_bytes() + self.sending.borrowed_bytes()
    }

    /// The memory that requests take which have not run.
    pub fn input_memory_bytes(&self) -> usize {
        self.input.memory_bytes() + self.encryption.as_ref().map_or(0, |encryption| encryption.input_memory_bytes())
    }

    /// Frees the output buffers that are empty.
    pub fn shrink(&mut self) {
        self.pending.release();
        // The two buffers take turns, so this reaches both even if a send is always under way.
        if self.output.is_empty() {
            self.output.release();
        }
        if self.is_drained() && self.sending.is_empty() && !self.has_held_output() {
            self.held = None;
            self.sending.release();
            self.pieces = Vec::new();
            self.message = None;
            self.encryption.iter_mut().for_each(|encryption| encryption.shrink());
        }
    }
}

/// The buffer that the next send takes its bytes from. While any output is held, `output` is behind that.
#[inline]
fn next_output<'c>(held: &'c mut Option<Box<HeldOutput>>, output: &'c mut ReplyBuffer) -> &'c mut ReplyBuffer {
    let Some(held) = held.as_mut().filter(|held| held.comes_first()) else { return output };
    if !(held.is_waiting() || output.is_empty()) {
        // One send takes both.
        held.released.take_all_of(output);
    }
    &mut held.released
}

#[cfg(test)]
mod tests;
