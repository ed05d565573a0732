//! The last guard before the kernel kills the node. It is for the memory that nobody can reserve: waste, scripts, sockets and
//! other processes.
//!
//! It is *on* while the margin of the container is in use, or while the write at the head of the `line` lacks room. The runtime
//! then returns free pages, and hurries defragmentation. If the margin is in use, writes wait, but only while that helps. If
//! no memory returns, a cache evicts below `maxmemory`: the *cut*. After a wait without progress the writes go on, and so much
//! returnable memory is tolerated from then on. So a node that is simply too large for its container is not slowed down.

use super::ledger::{Figure, Sum};
use super::measure::{MARGIN_BYTES, size};
use super::state::CoreMemory;
use super::work::HUGE_BYTES;
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::engine::view::NodeView;

/// The smallest bound for a buffer of a socket. With less, large transfers would stall.
pub const SOCKET_BYTES_MIN: usize = 128 << 10;
/// A core looks at the node's last reading at least so often while it works.
const LOOK_EVERY_MS: u64 = 20;
/// Less returnable memory is not worth a wait. After a fruitless wait, the next one needs half as much more.
const RETURNABLE_BYTES_MIN: usize = 4 << 20;
/// So many bytes must return to count as progress.
const PROGRESS_BYTES: usize = 512 << 10;
/// How long writers wait without progress. That is several ticks, at which defragmentation begins. A huge write may be
/// refused after its wait, so it waits longer: a busy machine or disk can hold all progress up for a second or two.
const WRITERS_PATIENCE_MS: u64 = 500;
const HEAD_PATIENCE_MS: u64 = 3000;
/// What a fruitless wait has left is tolerated for at least so long, even if it seems to be gone for a moment.
const STUCK_KEPT_MS: u64 = 10_000;
/// The cut grows by at least so much after so long without progress. It is at most this fraction of `maxmemory`, and
/// twice that for the head of the line, whose values will take the place of the evicted ones.
const CUT_STEP_BYTES: usize = 4 << 20;
const CUT_GROWTH_MS: u64 = 150;
const CUT_DIVISOR: usize = 4;
/// It shrinks when there has been room for two steps for so long.
const CUT_SHRINK_MS: u64 = 1000;

/// What the backstop knows at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Facts {
    /// Monotonic milliseconds.
    now_ms: u64,
    /// The room with its margin.
    available_bytes: usize,
    /// What the write at the head of the line waits for, and what is missing for that and for the margin.
    wanted_bytes: usize,
    lacking_bytes: usize,
    /// Waste, keys that a cache may evict, and buffers that empty without any further request.
    returnable_bytes: usize,
    /// The same with all keys that a cache may evict for a huge write.
    reachable_bytes: usize,
    /// A snapshot keeps old values. The waste among them cannot return before it has saved them.
    has_snapshot_copies: bool,
    /// Rounds of defragmentation are under way. They return their pages only at their end.
    is_defragmenting: bool,
}

/// A size, and the monotonic millisecond at which it was found.
#[derive(Clone, Copy, Debug, Default)]
struct Finding {
    bytes: usize,
    at_ms: u64,
}

/// One core's backstop.
#[derive(Debug, Default)]
pub struct Backstop {
    last: Facts,
    /// While it is on: the available bytes at the last progress.
    progress: Finding,
    /// A write that was admitted earlier has made the process grow, and `progress` has begun again from there.
    has_restarted: bool,
    /// The returnable bytes that a wait of writers has not returned, and those that a wait of the head has not.
    stuck: Finding,
    head_stuck: Finding,
    /// When each of these two waits has begun, in monotonic milliseconds.
    waits_begun_ms: [u64; 2],
    /// On core 0: the cut, and when it has last changed or has had no reason to.
    cut: Finding,
    is_helping: bool,
    due_ms: u64,
}

impl Backstop {
    /// Whether memory is lacking, so that all free memory should go back to the system at once.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.last.lacking_bytes > 0
    }

    /// Whether writers or the head of the line wait for memory to return.
    #[inline]
    pub fn is_helping(&self) -> bool {
        self.is_helping
    }

    /// Whether all writes must wait.
    pub fn holds_writers(&self) -> bool {
        self.is_on() && self.last.available_bytes < MARGIN_BYTES && self.may_return_more_than(self.stuck)
    }

    /// Whether [`CoreMemory::follow_backstop`] is due at this monotonic millisecond.
    #[inline]
    pub fn is_due(&self, now_ms: u64) -> bool {
        now_ms >= self.due_ms
    }

    /// Makes it due in the next millisecond, because memory seems to be lacking.
    pub(super) fn hurry(&mut self) {
        self.due_ms = self.due_ms.min(self.last.now_ms + 1);
    }

    /// Whether a wait can give the head of the line more room, which wants so many bytes.
    pub(super) fn may_help_head(&self, wanted_bytes: usize) -> bool {
        self.may_return_more_than(if wanted_bytes > HUGE_BYTES { self.head_stuck } else { self.stuck })
    }

    /// Whether so many bytes could return at all.
    pub(super) fn could_return(&self, bytes: usize) -> bool {
        bytes <= self.last.reachable_bytes
    }

    fn may_return_more_than(&self, stuck: Finding) -> bool {
        self.last.returnable_bytes >= RETURNABLE_BYTES_MIN.max(stuck.bytes + RETURNABLE_BYTES_MIN / 2)
    }

    /// Notes whether memory has returned, and what a wait without that has left.
    fn follow(&mut self, facts: Facts) {
        let Facts { now_ms, available_bytes, returnable_bytes, .. } = facts;
        let waits =
            |own: &Backstop| [own.stuck, own.head_stuck].map(|stuck| own.is_on() && own.may_return_more_than(stuck));
        let had_waits = waits(self);
        let last = std::mem::replace(&mut self.last, facts);
        let has_copies_ended = last.has_snapshot_copies && !facts.has_snapshot_copies;
        if has_copies_ended {
            self.stuck = Finding::default();
            self.head_stuck = Finding::default();
        }
        let has_waits = waits(self);
        let goes_on = last.lacking_bytes > 0 && self.is_on() && !has_copies_ended;
        // Only once in a wait, or a size that rises and falls by turns would never let it end.
        let restarts = !self.has_restarted && available_bytes + RETURNABLE_BYTES_MIN <= self.progress.bytes;
        self.has_restarted = goes_on && (self.has_restarted || restarts);
        if !goes_on || restarts || available_bytes >= self.progress.bytes + PROGRESS_BYTES {
            self.progress = Finding { bytes: available_bytes, at_ms: now_ms };
        }
        let writers_ms = if facts.is_defragmenting { HEAD_PATIENCE_MS } else { WRITERS_PATIENCE_MS };
        let limits = [(&mut self.stuck, writers_ms), (&mut self.head_stuck, HEAD_PATIENCE_MS)];
        for (kind, (stuck, patience_ms)) in limits.into_iter().enumerate() {
            if !had_waits[kind] {
                self.waits_begun_ms[kind] = now_ms;
            }
            if has_waits[kind] && now_ms >= self.progress.at_ms.max(self.waits_begun_ms[kind]) + patience_ms {
                *stuck = Finding { bytes: returnable_bytes, at_ms: now_ms };
            } else if now_ms >= stuck.at_ms + STUCK_KEPT_MS {
                stuck.bytes = stuck.bytes.min(returnable_bytes);
            }
        }
        self.is_helping =
            self.holds_writers() || self.is_on() && facts.wanted_bytes > 0 && self.may_help_head(facts.wanted_bytes);
    }

    /// Returns how far below `maxmemory` a cache must evict now, at most `bytes_max`. Its data are `unused_bytes` below that limit.
    fn follow_cut(&mut self, bytes_max: usize, unused_bytes: usize) -> usize {
        let Facts { now_ms, available_bytes, lacking_bytes, .. } = self.last;
        let room_bytes = available_bytes.saturating_sub(MARGIN_BYTES);
        let Finding { bytes, at_ms } = self.cut;
        // No key is evicted during a pause.
        let is_carried_out = unused_bytes >= bytes.saturating_sub(CUT_STEP_BYTES / 2);
        let bytes = match () {
            () if self.is_on() && is_carried_out && now_ms >= at_ms.max(self.progress.at_ms) + CUT_GROWTH_MS => {
                bytes.max(unused_bytes).saturating_add(CUT_STEP_BYTES.max(lacking_bytes).max(bytes / 2))
            }
            () if self.is_on() || room_bytes > 2 * CUT_STEP_BYTES && now_ms < at_ms + CUT_SHRINK_MS => {
                return bytes.min(bytes_max);
            }
            () if room_bytes > 2 * CUT_STEP_BYTES => bytes.saturating_sub(room_bytes / 2),
            () => bytes,
        };
        self.cut = Finding { bytes: bytes.min(bytes_max), at_ms: now_ms };
        self.cut.bytes
    }
}

impl CoreMemory {
    /// Brings the backstop up to date at this monotonic millisecond. `data_bytes` count against `maxmemory`, and are `None` if
    /// the node may not evict.
    pub(in crate::engine) fn follow_backstop(&mut self, view: &NodeView, now_ms: u64, data_bytes: Option<usize>) {
        let wanted_bytes = self.wanted_by_head_bytes();
        if self.work.is_on() {
            self.measure_if_due(now_ms, self.lacking_bytes(wanted_bytes) > 0);
        }
        let maxmemory_bytes = data_bytes.map_or(0, |_| view.config.maxmemory.bytes as usize);
        let data_bytes = data_bytes.unwrap_or(0);
        let cut_bytes_max = maxmemory_bytes / CUT_DIVISOR + wanted_bytes.min(maxmemory_bytes / CUT_DIVISOR);
        let evictable_bytes = |cut_bytes: usize| data_bytes.saturating_sub(maxmemory_bytes - cut_bytes);
        if self.work.is_on() && self.is_measured() {
            let returnable_bytes = self.returnable_bytes(view);
            self.backstop.follow(Facts {
                now_ms,
                available_bytes: self.available_bytes(),
                wanted_bytes,
                lacking_bytes: self.lacking_bytes(wanted_bytes),
                returnable_bytes: returnable_bytes + evictable_bytes(cut_bytes_max),
                reachable_bytes: returnable_bytes + evictable_bytes(maxmemory_bytes / CUT_DIVISOR * 2),
                has_snapshot_copies: self.ledger.held_by(Consumer::SnapshotCopies) > 0,
                is_defragmenting: self.ledger.figure(Figure::DefragPercent) > 0,
            });
            self.backstop.due_ms = self.ledger.figure(Figure::ReadingDueMs).clamp(now_ms + 1, now_ms + LOOK_EVERY_MS);
        } else {
            self.backstop = Backstop { due_ms: now_ms + LOOK_EVERY_MS, ..Backstop::default() };
        }
        if view.id == CoreId::FIRST {
            let cut_bytes = self.backstop.follow_cut(cut_bytes_max, maxmemory_bytes.saturating_sub(data_bytes));
            self.ledger.set_figure(Figure::CutBytes, cut_bytes as u64);
        }
    }

    /// What is missing for the margin, and for a write of so many bytes once the replies that are on their way have left.
    pub(super) fn lacking_bytes(&self, wanted_bytes: usize) -> usize {
        // The clients that wait behind a write go on filling their sockets, and the node cannot take that back.
        let waiters_count = if wanted_bytes > 0 { size(self.ledger.sum(Sum::Waiters)) } else { 0 };
        let sockets_bytes = (waiters_count * SOCKET_BYTES_MIN).min(MARGIN_BYTES);
        let wanted_bytes = wanted_bytes.saturating_sub(size(self.work.line.transit.moving_bytes));
        wanted_bytes.saturating_add(MARGIN_BYTES + sockets_bytes).saturating_sub(self.available_bytes())
    }

    /// The waste, and the buffers that empty without any further request.
    fn returnable_bytes(&self, view: &NodeView) -> usize {
        use Consumer::{Backlog, Scripts, SnapshotBuffers, SnapshotCopies, WriteLog, WriteQueues};
        let held_bytes = |consumer| size(self.ledger.held_by(consumer));
        let buffers = [WriteLog, WriteQueues, Scripts, SnapshotBuffers, SnapshotCopies];
        let unsent_bytes = held_bytes(Backlog).saturating_sub(view.config.repl_backlog_size as usize);
        let waste_bytes = if view.config.activedefrag { self.waste_bytes() } else { 0 };
        buffers.map(held_bytes).iter().sum::<usize>() + unsent_bytes + waste_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The facts of a container in which the head of the line wants `wanted` MiB. All sizes are in MiB.
    fn facts(now_ms: u64, available: usize, returnable: usize, wanted: usize) -> Facts {
        Facts {
            now_ms,
            available_bytes: available << 20,
            wanted_bytes: wanted << 20,
            lacking_bytes: (MARGIN_BYTES + (wanted << 20)).saturating_sub(available << 20),
            returnable_bytes: returnable << 20,
            ..Facts::default()
        }
    }

    /// Whether writes wait after each of these times, available MiB and returnable MiB.
    fn holds<const N: usize>(moments: [(u64, usize, usize); N]) -> [bool; N] {
        let mut backstop = Backstop::default();
        moments.map(|(now_ms, available, returnable)| {
            backstop.follow(facts(now_ms, available, returnable, 0));
            backstop.holds_writers()
        })
    }

    #[test]
    fn writes_wait_while_memory_returns_and_until_there_is_room() {
        assert_eq!(holds([(0, 5, 30), (400, 6, 29), (800, 7, 28), (900, 8, 26)]), [true, true, true, false]);
    }

    #[test]
    fn a_node_with_room_or_with_nothing_to_return_does_not_wait() {
        assert_eq!(holds([(0, 10, 30), (10, 9, 31), (20, 8, 32)]), [false; 3]);
        assert_eq!(holds([(0, 7, 3), (10, 6, 3)]), [false; 2]);
    }

    #[test]
    fn waste_that_stays_holds_writes_once() {
        let moments = [(0, 7, 20), (499, 7, 20), (500, 7, 20), (600, 9, 0), (9000, 6, 21), (9001, 5, 22)];
        assert_eq!(holds(moments), [true, true, false, false, false, true]);
    }

    #[test]
    fn new_waste_holds_writes_again_although_the_margin_has_stayed_in_use() {
        assert_eq!(holds([(0, 7, 20), (500, 7, 20), (600, 6, 21), (700, 5, 22)]), [true, false, false, true]);
        assert_eq!(holds([(0, 7, 0), (900, 7, 3), (1000, 6, 4), (1499, 6, 4)]), [false, false, true, true]);
    }

    #[test]
    fn waste_that_has_stayed_during_a_snapshot_holds_writes_again_after_it() {
        let mut backstop = Backstop::default();
        let holds = [(0, true), (500, true), (600, false)].map(|(now_ms, has_snapshot_copies)| {
            backstop.follow(Facts { has_snapshot_copies, ..facts(now_ms, 7, 20, 0) });
            backstop.holds_writers()
        });
        assert_eq!(holds, [true, false, true]);
    }

    #[test]
    fn progress_counts_from_the_peak_of_a_write_that_was_admitted_earlier_but_only_once() {
        let moments = [(0, 7, 20), (600, 3, 24), (1000, 5, 22), (1400, 0, 27), (1500, 2, 25)];
        assert_eq!(holds(moments), [true, true, true, true, false]);
    }

    #[test]
    fn writes_wait_longer_for_a_round_of_defragmentation() {
        let mut backstop = Backstop::default();
        let holds = [0, 500, 2999, 3000].map(|now_ms| {
            backstop.follow(Facts { is_defragmenting: true, ..facts(now_ms, 7, 20, 0) });
            backstop.holds_writers()
        });
        assert_eq!(holds, [true, true, true, false]);
    }

    #[test]
    fn a_write_that_does_not_fit_waits_longer_and_alone() {
        let mut backstop = Backstop::default();
        let states = [0, 500, 2999, 3000].map(|now_ms| {
            backstop.follow(facts(now_ms, 15, 20, 10));
            (backstop.is_helping(), backstop.holds_writers())
        });
        assert_eq!(states, [(true, false), (true, false), (true, false), (false, false)]);
    }

    #[test]
    fn buffers_that_fill_and_empty_by_turns_do_not_prolong_the_wait_of_the_head() {
        let mut backstop = Backstop::default();
        for now_ms in (0..=3000).step_by(100) {
            assert!(now_ms == 0 || backstop.is_helping(), "{now_ms}");
            let swing = if now_ms > 500 && now_ms % 200 == 0 { 3 } else { 0 };
            backstop.follow(facts(now_ms, 15, 20 + swing, 10));
        }
        assert!(!backstop.is_helping());
    }

    /// The cut in MiB of a full cache, after each of these times and available MiB.
    fn cuts<const N: usize>(most: usize, moments: [(u64, usize); N]) -> [usize; N] {
        let mut backstop = Backstop::default();
        moments.map(|(now_ms, available)| {
            backstop.follow(facts(now_ms, available, 20, 0));
            backstop.follow_cut(most << 20, backstop.cut.bytes) >> 20
        })
    }

    #[test]
    fn the_cut_grows_while_no_memory_returns_and_shrinks_with_room() {
        let moments = [(0, 7), (149, 7), (150, 7), (300, 7), (400, 12), (2000, 16), (2500, 18), (3000, 18), (4000, 18)];
        assert_eq!(cuts(50, moments), [0, 0, 4, 8, 8, 8, 8, 3, 0]);
    }

    #[test]
    fn the_cut_does_not_grow_while_no_key_is_evicted() {
        let mut backstop = Backstop::default();
        let cuts = [0, 200, 400, 600].map(|now_ms| {
            backstop.follow(facts(now_ms, 7, 20, 0));
            backstop.follow_cut(50 << 20, 0) >> 20
        });
        assert_eq!(cuts, [0, 4, 4, 4]);
    }

    #[test]
    fn short_shortages_cut_nothing() {
        assert_eq!(cuts(50, [(0, 7), (100, 7), (110, 9), (120, 7), (260, 7)]), [0; 5]);
    }

    #[test]
    fn the_cut_has_a_limit() {
        assert_eq!(cuts(10, [(0, 0), (200, 0), (400, 0), (600, 0)]), [0, 8, 10, 10]);
        assert_eq!(cuts(0, [(0, 0), (200, 0)]), [0, 0]);
    }
}
