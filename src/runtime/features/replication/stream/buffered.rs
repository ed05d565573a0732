//! Applies what is in the link's `inbox`, in slices: the stream that has come during a full synchronisation, and the frames of a
//! compressed link.
//!
//! The link goes on receiving meanwhile. If it ends, it counts as up until its inbox is empty (`aside::outlasts_link`).

use bytes::BytesMut;

use super::{dealer, is_dealing, take_copy};
use crate::engine::client::CloseReason;
use crate::runtime::features::replication::inbox::{AT_ONCE_BYTES_MAX, Inbox};
use crate::runtime::features::replication::{ReplicationDriver, primary, publish_role, state, state_mut};
use crate::runtime::features::{FirstHost, Host, retired};
use crate::runtime::process::allocator::Uncounted;

/// A slice ends after so many bytes. It is also the most for one receive.
const SLICE_BYTES: usize = 256 << 10;
/// A promotion that waits says so with each tick. It counts as gone after so long without that.
const PROMOTION_GONE_MS: u64 = 2000;
/// It goes on without the buffer if the disk has kept that from moving for so long.
const PROMOTION_PATIENCE_MS: u64 = 10_000;

/// The state of this file.
#[derive(Default)]
pub struct Buffered {
    pub inbox: Inbox,
    /// Nothing is received, because the inbox takes no more.
    pub holds_input: bool,
    /// The memory for receives in place, and whether the receive under way has it.
    room: BytesMut,
    pub is_room_lent: bool,
    promotion: Option<Promotion>,
}

/// A promotion that waits for a large buffer. Its times are monotonic milliseconds.
struct Promotion {
    heard_ms: u64,
    /// The end of the backlog, and since when it has been that.
    offset: u64,
    moved_ms: u64,
}

impl Buffered {
    /// Whether a promotion waits. The buffer is then applied also during CLIENT PAUSE.
    #[inline]
    pub(super) fn is_awaited(&self, now_ms: u64) -> bool {
        self.promotion.as_ref().is_some_and(|promotion| now_ms < promotion.heard_ms + PROMOTION_GONE_MS)
    }

    pub(super) fn lend_room(&mut self) -> BytesMut {
        self.is_room_lent = true;
        self.room.clear();
        self.room.reserve(SLICE_BYTES);
        std::mem::take(&mut self.room)
    }
}

/// Puts an inbox before all that comes over the new link.
pub fn begin_with(host: &mut impl FirstHost, mut inbox: Inbox) {
    inbox.begin_applying();
    dealer(host).buffered.inbox = inbox;
    follow_inbox(host);
}

/// Notes that a promotion waits while `Upstream::has_large_buffer` is true. Call this with each tick of the wait.
#[cold]
pub fn promotion_waits(host: &mut impl FirstHost) {
    if !host.node().replication.has_large_buffer() {
        return;
    }
    let (now_ms, offset) = (host.now_ms(), host.node().replication.place_of_all());
    let awaits_disk = !dealer(host).buffered.inbox.is_ready() || primary::has_full_buffer(host);
    let own = &mut dealer(host).buffered;
    let is_known = own.is_awaited(now_ms);
    let unmoved = own.promotion.as_ref().filter(|last| is_known && awaits_disk && last.offset == offset);
    let moved_ms = unmoved.map_or(now_ms, |last| last.moved_ms);
    own.promotion = Some(Promotion { heard_ms: now_ms, offset, moved_ms });
    if now_ms - moved_ms >= PROMOTION_PATIENCE_MS {
        let bytes = own.inbox.buffer().len_bytes();
        tracing::warn!(
            "The buffer of the master's stream has not moved for {} s. The promotion goes on without its {bytes} bytes.",
            PROMOTION_PATIENCE_MS / 1000
        );
        give_up(host);
    }
}

/// Takes back the memory of [`Buffered::lend_room`], with the bytes that have come.
pub(super) fn input_in_place(host: &mut impl FirstHost, room: BytesMut) {
    input(host, &room);
    let own = &mut dealer(host).buffered;
    own.is_room_lent = false;
    if !own.inbox.is_bypassed() {
        own.room = room;
    }
}

/// Takes bytes of the link.
pub(super) fn input(host: &mut impl FirstHost, bytes: &[u8]) {
    let inbox = &mut dealer(host).buffered.inbox;
    let is_buffering = !inbox.buffer().is_empty();
    inbox.receive(bytes);
    // A buffer gets its slice later in the turn.
    if is_buffering { follow_inbox(host) } else { apply_slice(host) }
}

/// Whether a slice can be applied now.
#[inline]
pub fn has_buffered_work(host: &impl Host) -> bool {
    state(host).dealer.buffered.inbox.is_ready() && !primary::following(host).applying.is_paused()
}

/// Applies the next slice if there is one, and lets the inbox go on.
#[inline(never)]
pub(super) fn apply_slice(host: &mut impl FirstHost) {
    let mut applied_bytes = 0;
    while applied_bytes < SLICE_BYTES
        && has_buffered_work(host)
        && let Some(block) = next(host)
    {
        applied_bytes += block.len();
        let link = dealer(host).link;
        take_copy(host, link, &block);
    }
    follow_inbox(host);
}

/// Puts the queue aside, and as much of the inbox as may be applied at once and is in memory.
pub(super) fn put_aside(host: &mut impl FirstHost) {
    dealer(host).empty_queue();
    while !is_dealing(host)
        && dealer(host).aside_bytes < 2 * AT_ONCE_BYTES_MAX
        && let Ok(Some(block)) = dealer(host).buffered.inbox.next()
    {
        dealer(host).stream.receive(&block);
        dealer(host).aside_bytes += block.len();
    }
    follow_inbox(host);
}

/// Drops the inbox. Its bytes count as not received.
pub(super) fn discard(host: &mut impl FirstHost) {
    let own = &mut dealer(host).buffered;
    own.room = BytesMut::new();
    std::mem::take(&mut own.inbox).discard(host);
    follow_inbox(host);
}

/// Returns the next bytes of the inbox. After a fault there, the link is closed.
fn next(host: &mut impl FirstHost) -> Option<Uncounted> {
    dealer(host).buffered.inbox.next().unwrap_or_else(|line| {
        tracing::warn!("{line}");
        give_up(host);
        None
    })
}

/// Drops the inbox, and closes the link. Nothing more of a link that is closing is taken, so the stream gets no gap.
fn give_up(host: &mut impl FirstHost) {
    let link = dealer(host).link;
    if host.core_mut().own_client(link).is_some() {
        host.close(link.index, CloseReason::Killed);
    }
    discard(host);
}

/// Lets the inbox go on, and draws the conclusions from its size: for receiving, its file, and a promotion.
fn follow_inbox(host: &mut impl FirstHost) {
    let (core, ReplicationDriver { dealer, .. }) = host.split();
    let (own, link) = (&mut dealer.buffered, dealer.link);
    own.inbox.poll(&core.view);
    let (thread, is_large) = (own.inbox.release_buffer(), own.inbox.is_large());
    let holds_input = !own.inbox.wants_input(&core.view);
    let now = core.time.clock.monotonic();
    if std::mem::replace(&mut own.holds_input, holds_input) != holds_input
        && let Some(client) = core.own_client(link)
    {
        // The primary has not been silent: this node has not listened.
        client.last_interaction = now;
        if holds_input { host.pause_receiving(link.index) } else { host.resume_receiving(link.index) }
    }
    retired::join_later(host, thread);
    let upstream = host.node_mut().replication.upstream.as_mut();
    if let Some(upstream) = upstream.filter(|upstream| upstream.has_large_buffer && !is_large) {
        upstream.has_large_buffer = false;
        state_mut(host).dealer.buffered.promotion = None;
        publish_role(host);
    }
}
