//! The bytes of the primary's stream that must wait: for a slow script, a pause, a snapshot, a full container, the barrier
//! or a loan.
//!
//! They outlast their link, because the primary may have failed. They are applied when their wait ends or before this node
//! leads, unless a new link or a full synchronisation replaces them first.

use super::dealing::deal;
use super::{buffered, dealer, is_dealing};
use crate::engine::holds::{Entry, Kind};
use crate::engine::memory::{LARGE_REQUEST_BYTES, Need, Purpose, SnapshotRoom};
use crate::engine::memory_limit;
use crate::runtime::features::replication::{apply, primary, state, step};
use crate::runtime::features::{FirstHost, Host, snapshots};

/// A stream that waits for memory is still received up to so many bytes, because those are then there if the primary fails.
const ASIDE_BYTES_MIN: usize = 1 << 20;

/// Applies what was put aside, if it need not wait any more. Returns true then. This must precede the requests of
/// clients, so that a promotion keeps all that has been received.
#[inline]
pub fn apply_if_due(host: &mut impl Host) -> bool {
    let dealer = dealer(host);
    let is_due = dealer.aside_bytes > 0 && !dealer.awaits_barrier && may_apply(host);
    if is_due {
        host.on_first(|host| deal_put_aside(host, true));
    }
    is_due
}

/// Applies what waits for the barrier. Either all cores stand at the barrier, or a slow script of this core has
/// ended. The next script might begin before the barrier does, and the one after that too.
pub fn apply_held_units(host: &mut impl Host) {
    if dealer(host).aside_bytes > 0
        && may_apply(host)
        && let Some(host) = &mut host.require_first()
    {
        deal_put_aside(host, false);
        primary::resume_if_caught_up(host);
    }
}

/// Applies what was put aside although a script may stand still. Nothing more comes over this link, or this node is about
/// to end. What needs a loan stays aside, so the end of a link and REPLICAOF wait for that.
///
/// During CLIENT PAUSE nothing is applied. Of a large inbox, only the beginning is.
pub fn apply_now(host: &mut impl Host) {
    if !is_paused_by_client(host)
        && !host.core().view.disk.loading
        && let Some(host) = &mut host.first()
    {
        apply_received(host);
    }
}

/// Like [`apply_now`], also during CLIENT PAUSE. This node is about to become a primary, so the writes would not come
/// again. So all of the inbox is applied. Promotions wait while that is large.
pub fn apply_before_leading(host: &mut impl Host) {
    if !host.core().view.disk.loading
        && let Some(host) = &mut host.first()
    {
        apply_received(host);
        while dealer(host).aside_bytes == 0 && !is_dealing(host) {
            buffered::put_aside(host);
            if dealer(host).aside_bytes == 0 {
                break;
            }
            deal_put_aside(host, false);
        }
    }
}

fn apply_received(host: &mut impl FirstHost) {
    apply::run_own(host);
    buffered::put_aside(host);
    deal_put_aside(host, false);
}

/// Like [`apply_before_leading`], for a caller without a loan. Returns false if the buffer is large, or if the rest waits for
/// the keys of other cores, which have been asked for. Call it again then.
pub fn try_apply_before_leading(host: &mut impl FirstHost) -> bool {
    if host.node().replication.has_large_buffer() {
        buffered::promotion_waits(host);
        return false;
    }
    apply_before_leading(host);
    let lacks_keys =
        dealer(host).awaits_barrier && !host.core().scripting.parked.is_busy() && !host.core().view.disk.loading;
    dealer(host).overrides_pause = lacks_keys;
    !lacks_keys
}

/// Whether a flush or a unit of several cores waits only for the barrier. In a cluster, a slow script of another core is no
/// obstacle: that core serves nobody until the script has ended, and flushes first then.
#[inline]
pub fn wants_barrier(host: &impl Host) -> bool {
    state(host).dealer.awaits_barrier
        && may_apply(host)
        && (host.core().view.cluster.enabled || !host.core().scripting.parked.is_busy())
}

/// Whether the stream waits only for the keys of the other cores.
#[inline]
pub fn wants_loan(host: &impl Host) -> bool {
    wants_barrier(host) && !host.core().view.cluster.enabled && !host.core().running.is_at_barrier()
}

/// Whether this is the connection to the primary, and it has left bytes in its inbox, or bytes that may need a loan. It must
/// not be removed then: the primary may have failed, and have acknowledged these writes.
pub fn outlasts_link(host: &impl Host, index: u32) -> bool {
    let (core, dealer) = (host.core(), &state(host).dealer);
    let may_need_loan = (dealer.aside_bytes > 0 || !dealer.queue.is_empty())
        && !core.view.cluster.enabled
        && core.view.are_slots_spread()
        && !core.view.disk.loading
        && !is_paused_by_client(host);
    primary::following(host).client().is_some_and(|link| link.index == index)
        && (may_need_loan || !dealer.buffered.inbox.is_empty())
}

pub(super) fn may_apply(host: &impl Host) -> bool {
    let core = host.core();
    // In a cluster the cores apply their own parts, for which they need their keys.
    let lacks_keys = core.key_users.is_borrowing() && core.view.cluster.enabled;
    let is_held = core.stalls.admit(Entry::Stream, core.time.clock.unix(), |_| true).is_err();
    let is_paused =
        (is_held || core.keyspace.is_snapshot_awaited() || awaited_bytes(host).is_some()) && !is_wanted(host);
    !(core.view.disk.loading || core.is_under_script() || lacks_keys || is_paused) && snapshot_window_bytes(host) > 0
}

/// How many more bytes may go to the cores now. With spread slots, a core gets its commands before anybody knows what they
/// leave to a snapshot, and it cannot hold them. So during a snapshot, the stream goes on in steps that fit into the room.
#[inline]
pub(super) fn snapshot_window_bytes(host: &impl Host) -> u64 {
    let core = host.core();
    let is_saving = || core.node.as_ref().is_some_and(|node| node.persistence.saving.is_under_way());
    if !core.view.are_slots_spread() || !is_saving() || is_wanted(host) {
        return u64::MAX;
    }
    let unapplied_bytes = primary::following(host).applying.unapplied_bytes();
    SnapshotRoom::stream_bytes_max(&core.memory, &core.view).saturating_sub(unapplied_bytes)
}

/// Whether a snapshot or the container lacks room to receive more of the stream.
#[inline]
pub fn lacks_room(host: &impl Host) -> bool {
    let aside_bytes = state(host).dealer.aside_bytes;
    (snapshots::lacks_room(host, aside_bytes) || lacks_memory(host))
        && !is_wanted(host)
        && (may_apply(host) || aside_bytes >= ASIDE_BYTES_MIN)
}

/// The memory for which a large command or transaction of the stream waits, or much that was put aside. It is applied, and copied,
/// at one time. It waits only while the backstop can make room.
#[inline]
pub fn awaited_bytes(host: &impl Host) -> Option<usize> {
    let (core, dealer) = (host.core(), &state(host).dealer);
    let pending_bytes = dealer.stream.pending_bytes();
    // What the backstop itself lets gather must not pass for a large write, which would wait longer.
    if pending_bytes < dealer.aside_bytes.min(3 * ASIDE_BYTES_MIN) + LARGE_REQUEST_BYTES {
        return None;
    }
    Some(pending_bytes * (1 + memory_limit::recorded_copies_count(core)))
        .filter(|bytes| core.memory.awaits_backstop(Need::new(Purpose::Copies, *bytes)))
}

/// Whether the stream must wait until a full container has room again, as the writes of clients do.
#[inline]
fn lacks_memory(host: &impl Host) -> bool {
    let core = host.core();
    core.stalls.holder(Entry::Stream, Kind::NoRoom, core.time.clock.unix()).is_some() || awaited_bytes(host).is_some()
}

/// Whether received writes wait for that now.
pub fn awaits_memory(host: &impl Host) -> bool {
    state(host).dealer.aside_bytes > 0 && lacks_memory(host) && !is_wanted(host)
}

/// Whether a promotion waits for the bytes, which a pause, a snapshot or the backstop must not hold then.
pub(super) fn is_wanted(host: &impl Host) -> bool {
    state(host).dealer.overrides_pause || state(host).dealer.buffered.is_awaited(host.now_ms())
}

/// Whether CLIENT PAUSE keeps the data of this replica as they are.
#[inline]
pub fn is_paused_by_client(host: &impl Host) -> bool {
    host.core().stalls.is_paused_by_client(host.core().time.clock.unix())
}

fn deal_put_aside(host: &mut impl FirstHost, may_wait: bool) {
    dealer(host).awaits_barrier = false;
    dealer(host).overrides_pause = false;
    if dealer(host).aside_bytes == 0 {
        return;
    }
    let link = dealer(host).link;
    let begin = host.node().replication.place_of_all();
    deal(host, link, may_wait);
    if primary::following(host).client().is_none() && host.node().replication.place_of_all() != begin {
        step(host, |machines, cx| machines.following.advanced_without_link(cx));
    }
}
