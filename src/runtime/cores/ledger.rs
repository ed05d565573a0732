//! What the cores share about memory: the sum of what they have allocated, what each could evict and is asked to free.
//!
//! One per node, with a handle for each core ([`CoreLedger`]), through which `engine::memory` reads and writes it. A core
//! enters its own changes in steps, so that the sum's cache line is not fought over.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};

use crate::base::consumers::{ByConsumer, Consumer, ROWS};
use crate::base::core_id::CoreId;
use crate::base::shared_number::SharedNumber;
use crate::engine::memory::{ExcessTrend, Figure, Head, Ledger, Posted, Sum};
use crate::keyspace::{EvictionRule, KeySample, SAMPLED_KEYS};

/// Changes smaller than this are not told to the others at once.
const STEP_BYTES: i64 = 1024;

/// The node's counters.
#[derive(Default)]
pub struct NodeLedger {
    allocated_bytes: AtomicI64,
    allocated_peak_bytes: AtomicI64,
    counted_bytes: AtomicI64,
    reserved_bytes: SharedNumber,
    sums: Apart<[AtomicI64; Sum::COUNT]>,
    held_bytes: Apart<ByConsumer<AtomicI64>>,
    figures: Apart<[AtomicU64; Figure::COUNT]>,
    tickets: Apart<Tickets>,
    cores: Vec<CoreLine>,
}

/// Counters that change at other times than the allocated bytes, on cache lines of their own.
#[derive(Default)]
#[repr(align(128))]
struct Apart<T>(T);

/// The order of large work.
#[derive(Default)]
struct Tickets {
    last: AtomicU64,
    oldest_query: AtomicU64,
}

/// One core's counters, on cache lines of their own.
#[derive(Default)]
#[repr(align(128))]
struct CoreLine {
    /// Keys that it could evict.
    offered: AtomicU64,
    /// The `EvictionRule::code` that `offered` and `sample` are for, or 0.
    rule_code: AtomicU8,
    sample: SampleLines,
    /// Bytes that it is asked to free.
    asked_bytes: AtomicI64,
    removed: Removed,
    line: Apart<LinePart>,
    /// The largest of its clients that may be closed.
    largest_client_bytes: AtomicU64,
    facts: [AtomicU64; Posted::COUNT],
}

/// One core's part of the line.
#[derive(Default)]
struct LinePart {
    /// Its [`Head`]. The ticket is inverted, so that 0 means none.
    inverted_ticket: AtomicU64,
    client_id: AtomicU64,
    wanted_bytes: AtomicU64,
    backstop_bytes: AtomicU64,
    is_write: AtomicBool,
    /// In monotonic milliseconds. 0 if none of it waits.
    waits_since_ms: AtomicU64,
    waiter_id: AtomicU64,
}

/// The memory of one core's removed keys.
#[derive(Default)]
struct Removed {
    /// What it can free at any time.
    waste_bytes: AtomicI64,
    /// What a snapshot or an index still has. It is taken off the node's counted bytes.
    retained_bytes: AtomicI64,
}

/// One core's part of a sum, as it was last entered.
#[derive(Default)]
struct Entered(Cell<i64>);

impl Entered {
    /// Enters `own_bytes` if they have changed by `step_bytes` or more. Returns the sum with them in any case.
    #[inline]
    fn settle(&self, sum: &AtomicI64, own_bytes: i64, step_bytes: i64) -> i64 {
        let change = own_bytes - self.0.get();
        if change.abs() < step_bytes {
            return sum.load(Ordering::Relaxed) + change;
        }
        self.0.set(own_bytes);
        sum.fetch_add(change, Ordering::Relaxed) + change
    }
}

/// A [`KeySample`]. It changes rarely, so it shares no cache line with the counters.
#[derive(Default)]
#[repr(align(128))]
struct SampleLines {
    scores: [AtomicU64; SAMPLED_KEYS],
    key_bytes: AtomicU64,
    /// Whether the core would pack values before it evicts one of these keys.
    would_pack: AtomicBool,
}

impl NodeLedger {
    pub fn new(cores_count: usize) -> NodeLedger {
        NodeLedger { cores: (0..cores_count).map(|_| CoreLine::default()).collect(), ..NodeLedger::default() }
    }

    /// Most bytes that all cores together had allocated at a tick.
    pub fn allocated_peak_bytes(&self) -> u64 {
        self.allocated_peak_bytes.load(Ordering::Relaxed).max(0).unsigned_abs()
    }
}

/// One core's handle.
pub struct CoreLedger {
    node: Arc<NodeLedger>,
    id: CoreId,
    /// What this core has entered in the sums.
    allocated: Entered,
    counted: Entered,
    sums: [Entered; Sum::COUNT],
    /// Its part of the line, as it was last entered.
    entered_line: Cell<(Head, Option<(u64, u64)>)>,
    excess_trend: ExcessTrend,
}

impl CoreLedger {
    pub fn new(node: Arc<NodeLedger>, id: CoreId) -> CoreLedger {
        CoreLedger {
            node,
            id,
            allocated: Entered::default(),
            counted: Entered::default(),
            sums: Default::default(),
            entered_line: Cell::default(),
            excess_trend: ExcessTrend::default(),
        }
    }

    fn line(&self, core: CoreId) -> &CoreLine {
        &self.node.cores[core.index()]
    }
}

/// For numbers that are entered often and change rarely. A store would take the line out of the other cores' caches.
#[inline]
fn store_changed(entry: &AtomicU64, value: u64) {
    if entry.load(Ordering::Relaxed) != value {
        entry.store(value, Ordering::Relaxed);
    }
}

impl Ledger for CoreLedger {
    #[inline]
    fn settle(&self, own_bytes: i64) -> i64 {
        self.allocated.settle(&self.node.allocated_bytes, own_bytes, STEP_BYTES)
    }

    fn note_peak(&self, own_bytes: i64) {
        let allocated_bytes = self.settle(own_bytes);
        self.raise_peak(allocated_bytes);
    }

    fn raise_peak(&self, all_bytes: i64) {
        self.node.allocated_peak_bytes.fetch_max(all_bytes, Ordering::Relaxed);
    }

    #[inline]
    fn settle_counted(&self, own_bytes: i64) -> i64 {
        self.counted.settle(&self.node.counted_bytes, own_bytes, STEP_BYTES)
    }

    fn enter_removed(&self, core: CoreId, retained_bytes: i64, waste_bytes: i64, own_bytes: i64) {
        let removed = &self.line(core).removed;
        let retained_change = retained_bytes - removed.retained_bytes.load(Ordering::Relaxed);
        if retained_change == 0 {
            self.settle_counted(own_bytes);
        } else {
            removed.retained_bytes.store(retained_bytes, Ordering::Relaxed);
            // A snapshot passes what it has retained on to the waste.
            removed.waste_bytes.fetch_max(waste_bytes, Ordering::Release);
            let own_change = own_bytes - self.counted.0.replace(own_bytes);
            self.node.counted_bytes.fetch_add(own_change - retained_change, Ordering::Relaxed);
        }
        removed.waste_bytes.store(waste_bytes, Ordering::Release);
    }

    fn settle_sum(&self, sum: Sum, own: i64) -> i64 {
        let step = if matches!(sum, Sum::Clients | Sum::Waiters) { 1 } else { STEP_BYTES };
        self.sums[sum as usize].settle(&self.node.sums.0[sum as usize], own, step)
    }

    fn sum(&self, sum: Sum) -> i64 {
        self.node.sums.0[sum as usize].load(Ordering::Relaxed)
    }

    fn figure(&self, figure: Figure) -> u64 {
        self.node.figures.0[figure as usize].load(Ordering::Relaxed)
    }

    fn set_figure(&self, figure: Figure, value: u64) {
        store_changed(&self.node.figures.0[figure as usize], value);
    }

    fn add_held(&self, consumer: Consumer, bytes: i64) {
        self.node.held_bytes.0[consumer].fetch_add(bytes, Ordering::Relaxed);
        if !ROWS[consumer as usize].is_counted {
            self.node.sums.0[Sum::Uncounted as usize].fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn held_by(&self, consumer: Consumer) -> i64 {
        self.node.held_bytes.0[consumer].load(Ordering::Relaxed)
    }

    fn reserved(&self) -> &SharedNumber {
        &self.node.reserved_bytes
    }

    fn next_ticket(&self) -> u64 {
        self.node.tickets.0.last.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn enter_line(&self, head: Head, wait: Option<(u64, u64)>) {
        if self.entered_line.replace((head, wait)) == (head, wait) {
            return;
        }
        let own = &self.line(self.id).line.0;
        let (since_ms, waiter_id) = wait.unwrap_or_default();
        own.waiter_id.store(waiter_id, Ordering::Relaxed);
        own.waits_since_ms.store(since_ms, Ordering::Relaxed);
        own.client_id.store(head.client_id, Ordering::Relaxed);
        own.wanted_bytes.store(head.wanted_bytes as u64, Ordering::Relaxed);
        own.backstop_bytes.store(head.backstop_bytes as u64, Ordering::Relaxed);
        own.is_write.store(head.is_write, Ordering::Relaxed);
        // Of two cores that enter a ticket and then look for the head, at least one sees the other's.
        own.inverted_ticket.store(!head.ticket, Ordering::SeqCst);
    }

    fn head(&self) -> Head {
        let parts =
            self.node.cores.iter().map(|core| (!core.line.0.inverted_ticket.load(Ordering::SeqCst), &core.line.0));
        let oldest = parts.min_by_key(|(ticket, _)| *ticket).filter(|(ticket, _)| *ticket != Head::NONE.ticket);
        oldest.map_or(Head::NONE, |(ticket, part)| Head {
            ticket,
            client_id: part.client_id.load(Ordering::Relaxed),
            wanted_bytes: part.wanted_bytes.load(Ordering::Relaxed) as usize,
            backstop_bytes: part.backstop_bytes.load(Ordering::Relaxed) as usize,
            is_write: part.is_write.load(Ordering::Relaxed),
        })
    }

    fn earliest_wait_ms(&self, client_id: u64) -> Option<u64> {
        let parts = self.node.cores.iter().map(|core| &core.line.0);
        let of_others = parts.filter(|part| part.waiter_id.load(Ordering::Relaxed) != client_id);
        of_others.map(|part| part.waits_since_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0).min()
    }

    fn set_oldest_query(&self, ticket: u64) {
        store_changed(&self.node.tickets.0.oldest_query, ticket);
    }

    fn oldest_query(&self) -> u64 {
        self.node.tickets.0.oldest_query.load(Ordering::Relaxed)
    }

    fn waste_elsewhere(&self) -> i64 {
        let others = self.node.cores.iter().enumerate().filter(|(core, _)| *core != self.id.index());
        others.map(|(_, line)| line.removed.waste_bytes.load(Ordering::Acquire)).sum()
    }

    fn post(&self, fact: Posted, value: u64) {
        self.post_for(self.id, fact, value);
    }

    fn post_for(&self, core: CoreId, fact: Posted, value: u64) {
        store_changed(&self.line(core).facts[fact as usize], value);
    }

    fn posted(&self, fact: Posted) -> u64 {
        fact.combine(self.node.cores.iter().map(|line| line.facts[fact as usize].load(Ordering::Relaxed)))
    }

    fn offer(&self, core: CoreId, rule: Option<EvictionRule>, keys_count: u64) {
        let line = self.line(core);
        line.offered.store(keys_count, Ordering::Relaxed);
        // A core that sees the rule also sees the count and the sample for it.
        line.rule_code.store(rule.map_or(0, EvictionRule::code), Ordering::Release);
    }

    fn offered(&self, core: CoreId, rule: EvictionRule) -> Option<u64> {
        let line = self.line(core);
        (line.rule_code.load(Ordering::Acquire) == rule.code()).then(|| line.offered.load(Ordering::Relaxed))
    }

    fn offer_packing(&self, core: CoreId, would_pack: bool) {
        self.line(core).sample.would_pack.store(would_pack, Ordering::Relaxed);
    }

    fn would_pack(&self, core: CoreId) -> bool {
        self.line(core).sample.would_pack.load(Ordering::Relaxed)
    }

    fn offer_sample(&self, core: CoreId, sample: &KeySample) {
        let lines = &self.line(core).sample;
        lines.scores.iter().zip(sample.scores).for_each(|(entry, score)| entry.store(score, Ordering::Relaxed));
        lines.key_bytes.store(sample.key_bytes, Ordering::Relaxed);
    }

    fn sample(&self, core: CoreId) -> KeySample {
        let lines = &self.line(core).sample;
        let scores = lines.scores.each_ref().map(|entry| entry.load(Ordering::Relaxed));
        KeySample { scores, key_bytes: lines.key_bytes.load(Ordering::Relaxed) }
    }

    fn excess_trend(&mut self) -> &mut ExcessTrend {
        &mut self.excess_trend
    }

    fn ask(&self, core: CoreId, bytes: i64) -> i64 {
        self.line(core).asked_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    #[inline]
    fn asked(&self, core: CoreId) -> i64 {
        self.line(core).asked_bytes.load(Ordering::Relaxed)
    }

    fn answer(&self, core: CoreId, bytes: i64) {
        if bytes != 0 {
            self.line(core).asked_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn offer_client(&self, largest_bytes: u64) {
        self.line(self.id).largest_client_bytes.store(largest_bytes, Ordering::Relaxed);
    }

    fn largest_client_elsewhere(&self) -> (u64, CoreId) {
        let others = self.node.cores.iter().enumerate().filter(|(core, _)| *core != self.id.index());
        let largest = others.map(|(core, line)| (line.largest_client_bytes.load(Ordering::Relaxed), core));
        largest.max().map_or((0, self.id), |(bytes, core)| (bytes, CoreId::new(core)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MaxmemoryPolicy;

    fn handles(count: usize) -> Vec<CoreLedger> {
        let node = Arc::new(NodeLedger::new(count));
        (0..count).map(|core| CoreLedger::new(node.clone(), CoreId::new(core))).collect()
    }

    #[test]
    fn the_sum_has_every_core_s_steps_and_one_s_own_bytes() {
        let cores = handles(2);
        assert_eq!(cores[0].settle(10_000), 10_000);
        assert_eq!(cores[1].settle(5_000), 15_000);
        assert_eq!(cores[1].settle(5_100), 15_100);
        assert_eq!(cores[0].settle(10_000), 15_000);
        assert_eq!(cores[1].settle(-20_000), -10_000);
        assert_eq!(cores[0].settle(0), -20_000);
        cores[0].note_peak(50_000);
        cores[0].note_peak(0);
        assert_eq!(cores[1].node.allocated_peak_bytes(), 30_000);
    }

    #[test]
    fn retained_bytes_do_not_count_whichever_core_frees_them() {
        let cores = handles(3);
        cores[0].enter_removed(CoreId::FIRST, 40_000, 0, 100_000);
        assert_eq!(cores[2].settle_counted(0), 60_000);
        cores[1].enter_removed(CoreId::FIRST, 0, 0, -40_000);
        assert_eq!(cores[2].settle_counted(0), 60_000);
    }

    #[test]
    fn waste_is_what_the_other_cores_have() {
        let cores = handles(3);
        cores[0].enter_removed(CoreId::new(0), 0, 100, 0);
        cores[1].enter_removed(CoreId::new(1), 0, 30, 0);
        cores[1].enter_removed(CoreId::new(1), 0, 20, 0);
        assert_eq!([0, 1, 2].map(|core: usize| cores[core].waste_elsewhere()), [20, 100, 120]);
    }

    #[test]
    fn an_offer_counts_only_for_its_rule() {
        use MaxmemoryPolicy::{AllkeysLfu, AllkeysLru, VolatileLru};
        let cores = handles(2);
        let rules = [AllkeysLru, VolatileLru, AllkeysLfu].map(|policy| EvictionRule::of(policy).unwrap());
        let offered = || rules.map(|rule| cores[0].offered(CoreId::new(1), rule));
        assert_eq!(offered(), [None; 3]);
        cores[1].offer(CoreId::new(1), Some(rules[0]), 7);
        assert_eq!(offered(), [Some(7), None, None]);
    }

    #[test]
    fn what_a_core_is_asked_for_adds_up_until_it_answers() {
        let cores = handles(2);
        assert_eq!(cores[0].ask(CoreId::new(1), 100), 100);
        assert_eq!(cores[1].ask(CoreId::new(1), 50), 150);
        cores[1].answer(CoreId::new(1), 120);
        assert_eq!((cores[0].asked(CoreId::new(1)), cores[0].asked(CoreId::FIRST)), (30, 0));
    }

    #[test]
    fn the_head_is_the_oldest_of_all_cores_and_a_client_does_not_wait_for_itself() {
        let cores = handles(3);
        assert_eq!(cores[0].head(), Head::NONE);
        let [old, new] = [7, 8].map(|client_id| Head { ticket: cores[0].next_ticket(), client_id, ..Head::NONE });
        cores[1].enter_line(new, Some((200, 8)));
        cores[2].enter_line(old, Some((100, 7)));
        assert_eq!((cores[0].head(), cores[0].earliest_wait_ms(7)), (old, Some(200)));
        cores[2].enter_line(Head::NONE, None);
        assert_eq!((cores[0].head(), cores[0].earliest_wait_ms(8)), (new, None));
    }

    #[test]
    fn the_largest_client_is_another_core_s() {
        let cores = handles(3);
        assert_eq!(cores[0].settle_sum(Sum::Clients, 1000), 1000);
        assert_eq!(cores[1].settle_sum(Sum::Clients, 500), 1500);
        cores[0].offer_client(900);
        cores[1].offer_client(400);
        assert_eq!(cores[0].largest_client_elsewhere(), (400, CoreId::new(1)));
        assert_eq!(cores[2].largest_client_elsewhere(), (900, CoreId::FIRST));
        assert_eq!(cores[2].sum(Sum::Clients), 1500);
        assert_eq!(cores[0].settle_sum(Sum::Clients, 0), 500);
    }
}
