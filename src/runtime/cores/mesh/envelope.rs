//! What one core sends to another at once. An envelope goes back to its sender when it has been read, so that its
//! buffers are used again.

use crate::base::client_ref::ClientRef;
use crate::base::stamp::Stamp;
use crate::persistence::snapshots::cut::Cut;
use crate::runtime::cores::batch::{ReplyBatch, RequestBatch};
use crate::runtime::process::allocator::{counted, counted_list};

/// An empty envelope keeps room for so many messages and stamps.
const KEPT_MESSAGES_COUNT: usize = 64;
const KEPT_STAMPS_COUNT: usize = 256;

/// What the mesh must know about the messages that it carries.
pub trait Mail {
    /// The bytes that the message counts against the limit of its queue.
    fn queued_bytes(&self) -> usize;

    /// The memory that goes to the receiver with the message, as the allocator counts it. Rare and small parts may be missing.
    fn counted_bytes(&self) -> i64;
}

/// Everything that one core sends to another at the end of a turn. The receiver takes stamps and replies first, and then
/// requests and messages in the order in which they were added.
pub struct Envelope<M> {
    /// The last cut that the sender had begun when it sent the envelope.
    pub cut: Cut,
    /// The last state update that the sender had applied by then.
    pub(super) state_version: u64,
    /// The state version by which the gate has checked the first request. The others had this version or a later one.
    pub checked_version: u64,
    /// When it was sent (see `Mesh::now`).
    pub(super) sent: Option<u64>,
    /// What the envelope counts against the limit of its queue.
    pub(super) queued_bytes: usize,
    /// The `queued_bytes` of envelopes in the other direction that the sender has opened.
    pub(super) confirmed_bytes: usize,
    /// The memory that changes its core with the envelope, on its way out or back.
    pub(super) counted_bytes: i64,
    /// For the clients of the receiver whose writes the sender has recorded.
    pub stamps: Vec<(ClientRef, Stamp)>,
    pub replies: ReplyBatch,
    pub requests: RequestBatch,
    /// Each with the number of requests that come before it.
    pub messages: Vec<(usize, M)>,
}

impl<M> Default for Envelope<M> {
    fn default() -> Self {
        Envelope {
            cut: Cut::default(),
            state_version: 0,
            checked_version: 0,
            sent: None,
            queued_bytes: 0,
            confirmed_bytes: 0,
            counted_bytes: 0,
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

    /// Empties the envelope. It keeps its buffers unless they have grown large.
    pub(super) fn clear(&mut self) {
        self.confirmed_bytes = 0;
        self.stamps.clear();
        self.stamps.shrink_to(KEPT_STAMPS_COUNT);
        self.replies.clear();
        self.requests.clear();
        self.messages.clear();
        self.messages.shrink_to(KEPT_MESSAGES_COUNT);
    }

    /// Sets `counted_bytes` to the memory of the envelope and its content, and returns it.
    pub(super) fn weigh(&mut self) -> i64 {
        let messages_bytes: i64 = self.messages.iter().map(|(_, message)| message.counted_bytes()).sum();
        let batches_bytes = self.replies.counted_bytes() + self.requests.counted_bytes() + counted_list(&self.stamps);
        self.counted_bytes = counted(size_of::<Self>()) + batches_bytes + counted_list(&self.messages) + messages_bytes;
        self.counted_bytes
    }
}
