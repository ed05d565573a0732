//! What one core sends to another at once. The receiver keeps an envelope that it has read, and sends it again. Its
//! buffers are in that core's cache then.

use std::sync::Arc;

use crate::base::timestamp::Timestamp;
use crate::engine::memory_limit::Buffers;
use crate::engine::stamps::ClientStamp;
use crate::persistence::snapshots::cut::Cut;
use crate::runtime::cores::batch::{ReplyBatch, RequestBatch};
use crate::runtime::cores::loans::Handover;
use crate::runtime::cores::order::Ticket;
use crate::runtime::process::allocator::{counted, counted_list};

/// An empty envelope keeps room for so many messages and stamps.
const KEPT_MESSAGES_COUNT: usize = 64;
const KEPT_STAMPS_COUNT: usize = 256;
/// An envelope is larger than this only in a burst, which the limit of its queue ends. The rest evicts no keys.
const ORDINARY_BYTES_MAX: i64 = 32 << 10;

/// What the mesh must know about the messages that it carries.
pub trait Mail {
    /// The bytes that the message counts against the limit of its queue.
    fn queued_bytes(&self) -> usize;

    /// The memory that goes to the receiver with the message, as the allocator counts it. Rare and small parts may be missing.
    fn counted_bytes(&self) -> i64;

    /// Whether the message can wait until the receiver has other work, and makes it send nothing.
    fn is_quiet(&self) -> bool;
}

/// When the receiver handles a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// At this place of the batch, like a request.
    AtPlace(u32),
    /// When the watermark has reached this timestamp (`merge`).
    InOrder(Timestamp),
}

/// A message in an envelope.
pub struct Letter<M> {
    /// How many requests of the envelope come before it.
    pub requests_before: usize,
    pub due: Due,
    pub message: M,
}

/// Everything that one core sends to another at the end of a turn. The receiver takes stamps and replies first, and then
/// requests and messages in the order in which they were added.
pub struct Envelope<M> {
    /// The last cut that the sender had begun when it sent the envelope.
    pub cut: Cut,
    /// The state version by which the gate has checked the first request. The others had this version or a later one.
    pub checked_version: u64,
    /// That of its batch, from when it is sent until it has been read.
    pub ticket: Option<Arc<Ticket>>,
    /// A loan that takes place here in the order. Such an envelope has nothing else.
    pub(super) handover: Option<Arc<Handover>>,
    /// What the envelope counts against the limit of its queue.
    pub(super) queued_bytes: usize,
    /// The `queued_bytes` of envelopes in the other direction that the sender has opened.
    pub(super) confirmed_bytes: usize,
    /// The memory that changes its core with the envelope.
    pub(super) counted_bytes: i64,
    /// About the memory of the messages that have no count of their own. Pushes are shared by several envelopes.
    shared_bytes: i64,
    /// For the clients of the receiver whose writes the sender has recorded.
    pub stamps: Vec<ClientStamp>,
    pub replies: ReplyBatch,
    pub requests: RequestBatch,
    pub messages: Vec<Letter<M>>,
}

impl<M> Default for Envelope<M> {
    fn default() -> Self {
        Envelope {
            cut: Cut::default(),
            checked_version: 0,
            ticket: None,
            handover: None,
            queued_bytes: 0,
            confirmed_bytes: 0,
            counted_bytes: 0,
            shared_bytes: 0,
            stamps: Vec::new(),
            replies: ReplyBatch::default(),
            requests: RequestBatch::default(),
            messages: Vec::new(),
        }
    }
}

impl<M: Mail> Envelope<M> {
    /// Whether the sender says that it has opened envelopes of the receiver.
    pub fn confirms_envelopes(&self) -> bool {
        self.confirmed_bytes > 0
    }

    /// Whether the receiver need not be woken for it.
    pub(super) fn is_quiet(&self) -> bool {
        let has_only_messages = self.requests.is_empty() && self.replies.is_empty() && self.stamps.is_empty();
        has_only_messages
            && self.handover.is_none()
            && self.confirmed_bytes == 0
            && self.messages.iter().all(|letter| letter.message.is_quiet())
    }

    /// Empties the envelope. It keeps its buffers unless they have grown large.
    fn clear(&mut self) {
        (self.confirmed_bytes, self.ticket, self.handover) = (0, None, None);
        self.counted_bytes = 0;
        self.stamps.clear();
        self.stamps.shrink_to(KEPT_STAMPS_COUNT);
        self.replies.clear();
        self.requests.clear();
        self.messages.clear();
        self.messages.shrink_to(KEPT_MESSAGES_COUNT);
    }

    /// The result of the last [`Envelope::weigh`].
    pub(super) fn weight(&self) -> Buffers {
        let ordinary_bytes = self.counted_bytes.min(ORDINARY_BYTES_MAX);
        Buffers { ordinary_bytes, exempt_bytes: self.counted_bytes - ordinary_bytes + self.shared_bytes }
    }

    /// Notes the memory of the envelope and its content, and returns it.
    pub(super) fn weigh(&mut self) -> Buffers {
        let mut messages_bytes = 0;
        self.shared_bytes = 0;
        for Letter { message, .. } in &self.messages {
            match message.counted_bytes() {
                0 => self.shared_bytes += message.queued_bytes() as i64,
                bytes => messages_bytes += bytes,
            }
        }
        let batches_bytes = self.replies.counted_bytes() + self.requests.counted_bytes() + counted_list(&self.stamps);
        self.counted_bytes = counted(size_of::<Self>()) + batches_bytes + counted_list(&self.messages) + messages_bytes;
        self.weight()
    }
}

/// The empty envelopes of one core.
pub(super) struct Spares<M> {
    /// The one that was read last is on top.
    #[expect(clippy::vec_box, reason = "they travel as boxes")]
    stack: Vec<Box<Envelope<M>>>,
    count_max: usize,
    /// How many have not been taken since the last release.
    unused_count: usize,
}

impl<M: Mail> Spares<M> {
    /// For a node with so many cores. A turn may read several envelopes of each before it sends any.
    pub fn new(cores_count: usize) -> Spares<M> {
        Spares { stack: Vec::new(), count_max: 4 * cores_count, unused_count: 0 }
    }

    /// Returns an empty envelope.
    pub fn take(&mut self) -> Box<Envelope<M>> {
        let envelope = self.stack.pop().unwrap_or_default();
        self.unused_count = self.unused_count.min(self.stack.len());
        envelope
    }

    /// Empties an envelope, and keeps it unless there are enough.
    pub fn put(&mut self, mut envelope: Box<Envelope<M>>) {
        if self.stack.len() < self.count_max {
            envelope.clear();
            self.stack.push(envelope);
        }
    }

    /// The memory of all. Each is weighed once after it has been emptied.
    pub fn weight(&mut self) -> Buffers {
        self.stack.iter_mut().map(|spare| if spare.counted_bytes == 0 { spare.weigh() } else { spare.weight() }).sum()
    }

    /// Frees those that were not needed since the last call.
    pub fn release_unused(&mut self) {
        self.stack.drain(..self.unused_count);
        self.unused_count = self.stack.len();
    }
}
