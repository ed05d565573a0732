//! What one core sends to another at once. The receiver keeps an envelope that it has read, and sends it again. Its
//! buffers are in that core's cache then.

use std::sync::Arc;

use crate::base::timestamp::Timestamp;
use crate::engine::write_log::ClientLsn;
use crate::persistence::snapshots::cut::Cut;
use crate::runtime::cores::batch::{ReplyBatch, RequestBatch};
use crate::runtime::cores::loans::Handover;
use crate::runtime::cores::order::Ticket;
use crate::runtime::process::allocator::{counted, counted_list};

/// An empty envelope keeps room for so many messages and LSNs.
const KEPT_MESSAGES_COUNT: usize = 64;
const KEPT_LSNS_COUNT: usize = 256;
/// A core may keep at least so many empty envelopes. When it has waited for a CPU it reads many at once, and the sender would
/// have to allocate as many new ones.
const SPARES_MIN: usize = 32;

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
    /// The receiver is not woken for it.
    pub is_quiet: bool,
    pub due: Due,
    pub message: M,
}

/// Everything that one core sends to another at the end of a turn. The receiver takes LSNs and replies first, and then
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
    /// For the clients of the receiver whose writes the sender has recorded.
    pub lsns: Vec<ClientLsn>,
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
            lsns: Vec::new(),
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
        let has_only_messages = self.requests.is_empty() && self.replies.is_empty() && self.lsns.is_empty();
        has_only_messages
            && self.handover.is_none()
            && self.confirmed_bytes == 0
            && self.messages.iter().all(|letter| letter.is_quiet)
    }

    /// Empties the envelope. It keeps its buffers unless they have grown large.
    fn clear(&mut self) {
        (self.confirmed_bytes, self.ticket, self.handover) = (0, None, None);
        self.counted_bytes = 0;
        self.lsns.clear();
        self.lsns.shrink_to(KEPT_LSNS_COUNT);
        self.replies.clear();
        self.requests.clear();
        self.messages.clear();
        self.messages.shrink_to(KEPT_MESSAGES_COUNT);
    }

    /// Notes the memory of the envelope and its content, and returns it.
    pub(super) fn weigh(&mut self) -> i64 {
        let messages_bytes: i64 = self.messages.iter().map(|letter| letter.message.counted_bytes()).sum();
        let batches_bytes = self.replies.counted_bytes() + self.requests.counted_bytes() + counted_list(&self.lsns);
        self.counted_bytes = counted(size_of::<Self>()) + batches_bytes + counted_list(&self.messages) + messages_bytes;
        self.counted_bytes
    }
}

/// What an envelope gets first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    /// Requests or replies.
    Batch,
    /// Anything that needs no large buffers.
    Other,
}

/// The empty envelopes of one core. Those with buffers for batches are kept apart. Otherwise a message to all cores would
/// count as a use of these buffers, and every envelope would keep its own.
pub(super) struct Spares<M> {
    /// By `Content`.
    stacks: [Stack<M>; 2],
    count_max: usize,
}

struct Stack<M> {
    /// The one that was read last is on top.
    #[expect(clippy::vec_box, reason = "they travel as boxes")]
    envelopes: Vec<Box<Envelope<M>>>,
    /// How many have not been taken since the last release.
    unused_count: usize,
}

impl<M> Stack<M> {
    fn pop(&mut self) -> Option<Box<Envelope<M>>> {
        let envelope = self.envelopes.pop();
        self.unused_count = self.unused_count.min(self.envelopes.len());
        envelope
    }
}

impl<M: Mail> Spares<M> {
    /// For a node with so many cores. A turn may read several envelopes of each before it sends any.
    pub fn new(cores_count: usize) -> Spares<M> {
        let stacks = [(); 2].map(|()| Stack { envelopes: Vec::new(), unused_count: 0 });
        Spares { stacks, count_max: SPARES_MIN.max(4 * cores_count) }
    }

    /// Returns an empty envelope.
    #[inline(never)]
    pub fn take(&mut self, content: Content) -> Box<Envelope<M>> {
        let fitting = content as usize;
        self.stacks[fitting].pop().or_else(|| self.stacks[1 - fitting].pop()).unwrap_or_default()
    }

    /// Empties an envelope, and keeps it unless there are enough.
    pub fn put(&mut self, mut envelope: Box<Envelope<M>>) {
        if self.stacks.iter().map(|stack| stack.envelopes.len()).sum::<usize>() < self.count_max {
            envelope.clear();
            let has_buffers = envelope.requests.has_buffers() || envelope.replies.has_buffers();
            let content = if has_buffers { Content::Batch } else { Content::Other };
            self.stacks[content as usize].envelopes.push(envelope);
        }
    }

    /// Frees those that were not needed since the last call.
    pub fn release_unused(&mut self) {
        for Stack { envelopes, unused_count } in &mut self.stacks {
            envelopes.drain(..*unused_count);
            *unused_count = envelopes.len();
        }
    }
}
