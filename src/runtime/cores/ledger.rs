//! What the cores share about memory: the sum of what they have allocated, what each could evict and is asked to free.
//!
//! One per node, with a handle for each core ([`CoreLedger`]), through which `engine::memory` reads and writes it. A core
//! enters its own changes in steps, so that the sum's cache line is not fought over.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU16, AtomicU64, Ordering};

use crate::base::consumers::{ByConsumer, Consumer, ROWS};
use crate::base::core_id::CoreId;
use crate::engine::memory::LongScripts;
use crate::engine::memory::{CutContents, ExcessTrend, HugeWrites, Ledger, Transit, Uploads};
use crate::keyspace::modules::ModuleKinds;
use crate::keyspace::{EvictionRule, KeySample, SAMPLED_KEYS};

/// Changes smaller than this are not told to the others at once.
const STEP_BYTES: i64 = 1024;

/// The node's counters.
pub struct NodeLedger {
    allocated_bytes: AtomicI64,
    allocated_peak_bytes: AtomicI64,
    clients_bytes: AtomicI64,
    counted_bytes: AtomicI64,
    /// The moving, the slow and the unfilled bytes of [`Transit`].
    transit_bytes: [AtomicI64; 3],
    claimed_bytes: AtomicI64,
    queued_bytes: AtomicI64,
    pool: PoolSums,
    resident_waste_bytes: AtomicU64,
    /// `u64::MAX` before the first measurement.
    capacity_bytes: AtomicU64,
    /// 0 before the first measurement.
    system_bytes: AtomicU64,
    jobs: JobNumbers,
    is_pipeline_turn_taken: AtomicBool,
    cores: Vec<CoreLine>,
}

/// The sums of the pool. Only large work changes them, so they share no cache line with the allocated bytes.
#[derive(Default)]
#[repr(align(128))]
struct PoolSums {
    incoming_bytes: AtomicI64,
    expected_bytes: AtomicI64,
    limit_cut_bytes: AtomicU64,
    long_scripts_end_ms: AtomicU64,
    script_written_bytes: AtomicU64,
    uncounted_bytes: AtomicI64,
    reserved_bytes: ByConsumer<AtomicI64>,
}

/// The order of queries and long reads.
#[derive(Default)]
#[repr(align(128))]
struct JobNumbers {
    last: AtomicU64,
    oldest_query: AtomicU64,
    with_turn: AtomicU64,
    last_wait_ms: AtomicU64,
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
    work_wait: WorkWait,
    /// The largest of its clients that may be closed.
    largest_client_bytes: AtomicU64,
    /// Changes since its start.
    changes: AtomicU64,
    tracked_keys: AtomicU64,
    /// When its next sign of life is due, in monotonic milliseconds. 0 before the first one.
    life_due_ms: AtomicU64,
    has_keys: AtomicBool,
    has_expiring_fields: AtomicBool,
    uses_other_databases: AtomicBool,
    module_kinds: AtomicU16,
    cut: CutLine,
}

/// What one core had at the last snapshot point.
#[derive(Default)]
struct CutLine {
    uses_other_databases: AtomicBool,
    module_kinds: AtomicU16,
}

/// The work of one core that waits for memory.
#[derive(Default)]
struct WorkWait {
    /// In monotonic milliseconds. 0 if none waits.
    since_ms: AtomicU64,
    client_id: AtomicU64,
    /// The number of its oldest large read, or 0.
    oldest_read: AtomicU64,
    /// Its [`Uploads`].
    uploaded_bytes: AtomicU64,
    upload_buffer_bytes: AtomicU64,
    upload_rank: AtomicU64,
    upload_next_bytes: AtomicU64,
    /// Its [`HugeWrites`]. The time is 1 too high, so that 0 means none.
    huge_claimed_bytes: AtomicU64,
    huge_waiting_since_us: AtomicU64,
}

/// The memory of one core's removed keys.
#[derive(Default)]
struct Removed {
    /// What it can free at any time.
    waste_bytes: AtomicI64,
    /// What a snapshot or an index still has. It is taken off the node's counted bytes.
    retained_bytes: AtomicI64,
    /// What a slow reader of a snapshot costs.
    held_bytes: AtomicU64,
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
        NodeLedger {
            allocated_bytes: AtomicI64::new(0),
            allocated_peak_bytes: AtomicI64::new(0),
            clients_bytes: AtomicI64::new(0),
            counted_bytes: AtomicI64::new(0),
            transit_bytes: Default::default(),
            claimed_bytes: AtomicI64::new(0),
            queued_bytes: AtomicI64::new(0),
            pool: PoolSums::default(),
            resident_waste_bytes: AtomicU64::new(0),
            capacity_bytes: AtomicU64::new(u64::MAX),
            system_bytes: AtomicU64::new(0),
            jobs: JobNumbers::default(),
            is_pipeline_turn_taken: AtomicBool::new(false),
            cores: (0..cores_count).map(|_| CoreLine::default()).collect(),
        }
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
    transit: [Entered; 3],
    claimed: Entered,
    queued: Entered,
    incoming: Entered,
    clients: Entered,
    excess_trend: ExcessTrend,
}

impl CoreLedger {
    pub fn new(node: Arc<NodeLedger>, id: CoreId) -> CoreLedger {
        CoreLedger {
            node,
            id,
            allocated: Entered::default(),
            counted: Entered::default(),
            transit: Default::default(),
            claimed: Entered::default(),
            queued: Entered::default(),
            incoming: Entered::default(),
            clients: Entered::default(),
            excess_trend: ExcessTrend::default(),
        }
    }

    fn line(&self, core: CoreId) -> &CoreLine {
        &self.node.cores[core.index()]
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

    fn settle_transit(&self, own: Transit) -> Transit {
        let settle = |at: usize, bytes: i64| self.transit[at].settle(&self.node.transit_bytes[at], bytes, STEP_BYTES);
        Transit {
            moving_bytes: settle(0, own.moving_bytes),
            slow_bytes: settle(1, own.slow_bytes),
            unfilled_bytes: settle(2, own.unfilled_bytes),
        }
    }

    fn unfilled_bytes(&self) -> usize {
        usize::try_from(self.node.transit_bytes[2].load(Ordering::Relaxed)).unwrap_or(0)
    }

    fn settle_claimed(&self, own_bytes: i64) -> i64 {
        self.claimed.settle(&self.node.claimed_bytes, own_bytes, 1)
    }

    fn add_reserved(&self, consumer: Consumer, bytes: i64) {
        self.node.pool.reserved_bytes[consumer].fetch_add(bytes, Ordering::Relaxed);
        if !ROWS[consumer as usize].is_counted {
            self.node.pool.uncounted_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn reserved_bytes(&self, consumer: Consumer) -> i64 {
        self.node.pool.reserved_bytes[consumer].load(Ordering::Relaxed)
    }

    #[inline]
    fn uncounted_bytes(&self) -> i64 {
        self.node.pool.uncounted_bytes.load(Ordering::Relaxed)
    }

    fn settle_incoming(&self, own_bytes: i64) -> i64 {
        self.incoming.settle(&self.node.pool.incoming_bytes, own_bytes, 1)
    }

    fn enter_expected(&self, bytes: i64) {
        if self.expected_bytes() != bytes {
            self.node.pool.expected_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    #[inline]
    fn expected_bytes(&self) -> i64 {
        self.node.pool.expected_bytes.load(Ordering::Relaxed)
    }

    fn enter_limit_cut(&self, bytes: usize) {
        self.node.pool.limit_cut_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    fn limit_cut_bytes(&self) -> usize {
        self.node.pool.limit_cut_bytes.load(Ordering::Relaxed) as usize
    }

    fn enter_long_scripts(&self, scripts: LongScripts) {
        self.node.pool.script_written_bytes.store(scripts.written_bytes as u64, Ordering::Relaxed);
        self.node.pool.long_scripts_end_ms.store(scripts.end_ms, Ordering::Relaxed);
    }

    fn long_scripts(&self) -> LongScripts {
        LongScripts {
            end_ms: self.node.pool.long_scripts_end_ms.load(Ordering::Relaxed),
            written_bytes: self.node.pool.script_written_bytes.load(Ordering::Relaxed) as usize,
        }
    }

    fn enter_uploads(&self, own: Uploads) {
        let line = &self.line(self.id).work_wait;
        line.uploaded_bytes.store(own.arrived_bytes, Ordering::Relaxed);
        line.upload_buffer_bytes.store(own.buffer_bytes, Ordering::Relaxed);
        line.upload_rank.store(own.highest_rank, Ordering::Relaxed);
        line.upload_next_bytes.store(own.next_bytes, Ordering::Relaxed);
    }

    fn uploads(&self) -> Uploads {
        let of_core = |line: &CoreLine| Uploads {
            arrived_bytes: line.work_wait.uploaded_bytes.load(Ordering::Relaxed),
            buffer_bytes: line.work_wait.upload_buffer_bytes.load(Ordering::Relaxed),
            highest_rank: line.work_wait.upload_rank.load(Ordering::Relaxed),
            next_bytes: line.work_wait.upload_next_bytes.load(Ordering::Relaxed),
        };
        self.node.cores.iter().map(of_core).fold(Uploads::default(), Uploads::and)
    }

    fn enter_huge_writes(&self, own: HugeWrites) {
        let line = &self.line(self.id).work_wait;
        // In this order, so that whoever sees that a write waits no longer also sees its claim.
        line.huge_claimed_bytes.store(own.claimed_bytes, Ordering::Relaxed);
        line.huge_waiting_since_us.store(own.waiting_since_us.map_or(0, |us| us + 1), Ordering::Release);
    }

    fn huge_writes(&self) -> HugeWrites {
        let of_core = |line: &CoreLine| HugeWrites {
            waiting_since_us: line.work_wait.huge_waiting_since_us.load(Ordering::Acquire).checked_sub(1),
            claimed_bytes: line.work_wait.huge_claimed_bytes.load(Ordering::Relaxed),
        };
        self.node.cores.iter().map(of_core).fold(HugeWrites::default(), HugeWrites::and)
    }

    fn enter_system_bytes(&self, bytes: u64) {
        self.node.system_bytes.store(bytes, Ordering::Relaxed);
    }

    fn system_bytes(&self) -> Option<u64> {
        Some(self.node.system_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    fn enter_capacity(&self, bytes: usize) {
        self.node.capacity_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    #[inline]
    fn capacity_bytes(&self) -> Option<usize> {
        let bytes = self.node.capacity_bytes.load(Ordering::Relaxed);
        (bytes != u64::MAX).then_some(bytes as usize)
    }

    fn enter_resident_waste(&self, bytes: usize) {
        self.node.resident_waste_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    fn resident_waste_bytes(&self) -> usize {
        self.node.resident_waste_bytes.load(Ordering::Relaxed) as usize
    }

    fn enter_queued(&self, own_bytes: i64) {
        self.queued.settle(&self.node.queued_bytes, own_bytes, STEP_BYTES);
    }

    fn queued_bytes(&self) -> i64 {
        self.node.queued_bytes.load(Ordering::Relaxed)
    }

    fn enter_work_wait(&self, wait: Option<(u64, u64)>) {
        let (since_ms, client_id) = wait.unwrap_or_default();
        let own = &self.line(self.id).work_wait;
        own.client_id.store(client_id, Ordering::Relaxed);
        own.since_ms.store(since_ms, Ordering::Relaxed);
    }

    fn earliest_work_wait_ms(&self, client_id: u64) -> Option<u64> {
        let of_others =
            self.node.cores.iter().filter(|line| line.work_wait.client_id.load(Ordering::Relaxed) != client_id);
        of_others.map(|line| line.work_wait.since_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0).min()
    }

    fn set_pipeline_turn(&self, is_taken: bool) -> bool {
        self.node.is_pipeline_turn_taken.swap(is_taken, Ordering::Relaxed) != is_taken
    }

    fn enter_job_wait(&self, now_ms: u64) {
        self.node.jobs.last_wait_ms.fetch_max(now_ms, Ordering::Relaxed);
    }

    fn last_job_wait_ms(&self) -> u64 {
        self.node.jobs.last_wait_ms.load(Ordering::Relaxed)
    }

    fn set_oldest_query(&self, number: u64) {
        if self.oldest_query() != number {
            self.node.jobs.oldest_query.store(number, Ordering::Relaxed);
        }
    }

    fn next_job_number(&self) -> u64 {
        self.node.jobs.last.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn set_oldest_read(&self, number: u64) {
        let entered = &self.line(self.id).work_wait.oldest_read;
        if entered.load(Ordering::Relaxed) != number {
            entered.store(number, Ordering::Relaxed);
        }
    }

    fn give_turn_to_oldest_job(&self) {
        let reads = self.node.cores.iter().map(|line| line.work_wait.oldest_read.load(Ordering::Relaxed));
        let number = reads.chain([self.oldest_query()]).filter(|number| *number != 0).min().unwrap_or(0);
        self.node.jobs.with_turn.store(number, Ordering::Relaxed);
    }

    fn job_with_turn(&self) -> u64 {
        self.node.jobs.with_turn.load(Ordering::Relaxed)
    }

    fn oldest_query(&self) -> u64 {
        self.node.jobs.oldest_query.load(Ordering::Relaxed)
    }

    fn waste_elsewhere(&self) -> i64 {
        let others = self.node.cores.iter().enumerate().filter(|(core, _)| *core != self.id.index());
        others.map(|(_, line)| line.removed.waste_bytes.load(Ordering::Acquire)).sum()
    }

    fn enter_tracked_keys(&self, core: CoreId, count: u64) {
        let entry = &self.line(core).tracked_keys;
        // This runs in every turn, and a store would take the line out of the other cores' caches.
        if entry.load(Ordering::Relaxed) != count {
            entry.store(count, Ordering::Relaxed);
        }
    }

    fn tracked_keys(&self) -> u64 {
        self.node.cores.iter().map(|line| line.tracked_keys.load(Ordering::Relaxed)).sum()
    }

    fn hold(&self, own_bytes: u64) {
        self.line(self.id).removed.held_bytes.store(own_bytes, Ordering::Relaxed);
    }

    fn held_bytes(&self) -> u64 {
        self.node.cores.iter().map(|line| line.removed.held_bytes.load(Ordering::Relaxed)).sum()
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

    fn offer_changes(&self, changes: u64) {
        self.line(self.id).changes.store(changes, Ordering::Relaxed);
    }

    fn changes(&self) -> u64 {
        self.node.cores.iter().map(|line| line.changes.load(Ordering::Relaxed)).sum()
    }

    fn offer_expiring_fields(&self, has_any: bool) {
        self.line(self.id).has_expiring_fields.store(has_any, Ordering::Relaxed);
    }

    fn has_expiring_fields(&self) -> bool {
        self.node.cores.iter().any(|line| line.has_expiring_fields.load(Ordering::Relaxed))
    }

    fn promise_life(&self, due_ms: u64) {
        self.line(self.id).life_due_ms.store(due_ms, Ordering::Relaxed);
    }

    fn earliest_promise_ms(&self) -> Option<u64> {
        self.node.cores.iter().map(|line| line.life_due_ms.load(Ordering::Relaxed)).filter(|due_ms| *due_ms > 0).min()
    }

    fn offer_keys(&self, has_any: bool) {
        self.line(self.id).has_keys.store(has_any, Ordering::Relaxed);
    }

    fn has_keys(&self) -> bool {
        self.node.cores.iter().any(|line| line.has_keys.load(Ordering::Relaxed))
    }

    fn offer_other_databases(&self, uses_any: bool) {
        self.line(self.id).uses_other_databases.store(uses_any, Ordering::Relaxed);
    }

    fn uses_other_databases(&self) -> bool {
        self.node.cores.iter().any(|line| line.uses_other_databases.load(Ordering::Relaxed))
    }

    fn offer_module_kinds(&self, kinds: ModuleKinds) {
        self.line(self.id).module_kinds.store(kinds.0, Ordering::Relaxed);
    }

    fn module_kinds(&self) -> ModuleKinds {
        ModuleKinds(self.node.cores.iter().fold(0, |bits, line| bits | line.module_kinds.load(Ordering::Relaxed)))
    }

    fn offer_cut_contents(&self, contents: CutContents) {
        self.line(self.id).cut.uses_other_databases.store(contents.uses_other_databases, Ordering::Relaxed);
        self.line(self.id).cut.module_kinds.store(contents.module_kinds.0, Ordering::Relaxed);
        // A replica that comes right after the cut is judged by these.
        self.offer_other_databases(contents.uses_other_databases);
        self.offer_module_kinds(contents.module_kinds);
    }

    fn cut_contents(&self) -> CutContents {
        let lines = || self.node.cores.iter();
        CutContents {
            uses_other_databases: lines().any(|line| line.cut.uses_other_databases.load(Ordering::Relaxed)),
            module_kinds: ModuleKinds(
                lines().fold(0, |bits, line| bits | line.cut.module_kinds.load(Ordering::Relaxed)),
            ),
        }
    }

    fn settle_clients(&self, own_bytes: i64) -> i64 {
        self.clients.settle(&self.node.clients_bytes, own_bytes, 1)
    }

    fn clients_bytes(&self) -> i64 {
        self.node.clients_bytes.load(Ordering::Relaxed)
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
    fn the_largest_client_is_another_core_s() {
        let cores = handles(3);
        assert_eq!(cores[0].settle_clients(1000), 1000);
        assert_eq!(cores[1].settle_clients(500), 1500);
        cores[0].offer_client(900);
        cores[1].offer_client(400);
        assert_eq!(cores[0].largest_client_elsewhere(), (400, CoreId::new(1)));
        assert_eq!(cores[2].largest_client_elsewhere(), (900, CoreId::FIRST));
        assert_eq!(cores[2].clients_bytes(), 1500);
        assert_eq!(cores[0].settle_clients(0), 500);
    }
}
