//! The counters that the cores share, as the engine sees them. The runtime implements them.

use super::forecast::LongScripts;
use super::huge_writes::HugeWrites;
use super::pressure::Transit;
use super::shares::ExcessTrend;
use super::uploads::Uploads;
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::keyspace::modules::ModuleKinds;
use crate::keyspace::{EvictionRule, KeySample};

/// What a snapshot has that some replicas cannot load.
#[derive(Clone, Copy, Debug)]
pub struct CutContents {
    /// It has keys outside database 0.
    pub uses_other_databases: bool,
    pub module_kinds: ModuleKinds,
}

/// What the cores of a node know of one another's memory. Each core has a handle of its own.
pub trait Ledger {
    /// Enters what this core has allocated, and returns what all cores together have, small recent changes of the others not
    /// included.
    fn settle(&self, own_bytes: i64) -> i64;

    /// As `settle`, and remembers the largest sum that there was at a call of this.
    fn note_peak(&self, own_bytes: i64);

    /// Raises the peak to a sum that a client is shown.
    fn raise_peak(&self, all_bytes: i64);

    /// As `settle`, for the bytes that count against `maxmemory`. The result is without what keyspaces retain.
    fn settle_counted(&self, own_bytes: i64) -> i64;

    /// Enters the removed data of this core, or of one whose keys it has borrowed: what must be retained, and the waste
    /// that can be freed at any time. Also calls `settle_counted`, in such an order that no core takes either for live data.
    fn enter_removed(&self, core: CoreId, retained_bytes: i64, waste_bytes: i64, own_bytes: i64);

    /// As `settle`, for the large requests and replies in transit.
    fn settle_transit(&self, own: Transit) -> Transit;

    /// The `Transit::unfilled_bytes` of all cores. They are allocated and not resident, so they would hide as much waste.
    fn unfilled_bytes(&self) -> usize;

    /// As `settle`, for the memory that replies which are being made have claimed (`replies`).
    fn settle_claimed(&self, own_bytes: i64) -> i64;

    /// Changes the sum of a consumer's reservations (`pool`).
    fn add_reserved(&self, consumer: Consumer, bytes: i64);

    fn reserved_bytes(&self, consumer: Consumer) -> i64;

    /// The sum of all reservations that the allocator's figures leave out.
    fn uncounted_bytes(&self) -> i64;

    /// As `settle`, for the bytes of large writes that are arriving (`work`).
    fn settle_incoming(&self, own_bytes: i64) -> i64;

    /// Enters how much eviction must free ahead for all of them.
    fn enter_expected(&self, bytes: i64);

    fn expected_bytes(&self) -> i64;

    /// Enters how far below `maxmemory` a full container makes the node evict (`limit_cut`, core 0).
    fn enter_limit_cut(&self, bytes: usize);

    fn limit_cut_bytes(&self) -> usize;

    fn enter_long_scripts(&self, scripts: LongScripts);

    /// The last entry of any core. While one is made, the result can be a mix of two.
    fn long_scripts(&self) -> LongScripts;

    /// Enters the large arguments that this core's clients are sending.
    fn enter_uploads(&self, own: Uploads);

    /// Those of all cores together.
    fn uploads(&self) -> Uploads;

    /// Enters the huge writes of this core's clients that have begun or wait.
    fn enter_huge_writes(&self, own: HugeWrites);

    /// Those of all cores together.
    fn huge_writes(&self) -> HugeWrites;

    /// Enters the limit of the container, or else the memory of the machine (core 0).
    fn enter_system_bytes(&self, bytes: u64);

    /// `None` before the first measurement.
    fn system_bytes(&self) -> Option<u64>;

    /// Enters how many bytes the node could have allocated in all, by the last measurement (`available`, core 0).
    fn enter_capacity(&self, bytes: usize);

    /// `None` before the first measurement.
    fn capacity_bytes(&self) -> Option<usize>;

    /// Enters how many bytes of the process are resident although they are not allocated.
    fn enter_resident_waste(&self, bytes: usize);

    fn resident_waste_bytes(&self) -> usize;

    /// Enters what the large transactions of this core's clients have queued (`queues`).
    fn enter_queued(&self, own_bytes: i64);

    /// The sum of that for all cores.
    fn queued_bytes(&self) -> i64;

    /// Enters since when work of this core waits for memory, in monotonic milliseconds, and the id of its only client, or 0.
    fn enter_work_wait(&self, wait: Option<(u64, u64)>);

    /// The earliest such time of all cores on which another client than this one waits.
    fn earliest_work_wait_ms(&self, client_id: u64) -> Option<u64>;

    /// Takes or returns the right to receive a pipeline whose client does not read. One core has it at a time. Returns
    /// true if that has succeeded.
    fn set_pipeline_turn(&self, is_taken: bool) -> bool;

    /// Enters that a query or a long read waits for memory at this monotonic millisecond.
    fn enter_job_wait(&self, now_ms: u64);

    /// The last such time of any core, or 0.
    fn last_job_wait_ms(&self) -> u64;

    /// Enters the number of the oldest query that works on this node, or 0 (core 0).
    fn set_oldest_query(&self, number: u64);

    fn oldest_query(&self) -> u64;

    /// A number for a new query or long read. It is above 0, and above those of all earlier ones.
    fn next_job_number(&self) -> u64;

    /// Enters the number of this core's oldest large read, or 0.
    fn set_oldest_read(&self, number: u64);

    /// Lets the oldest of that query and those reads go on while memory is short.
    fn give_turn_to_oldest_job(&self);

    /// The number of that job, or 0.
    fn job_with_turn(&self) -> u64;

    /// What waits to be freed on the other cores.
    fn waste_elsewhere(&self) -> i64;

    /// Enters what this core keeps until a snapshot has seen it, or its reader has got on.
    fn hold(&self, own_bytes: u64);

    /// What all cores keep for a snapshot.
    fn held_bytes(&self) -> u64;

    /// Enters how many keys a core could evict under its settings. `rule` is `None` if these let it evict nothing.
    fn offer(&self, core: CoreId, rule: Option<EvictionRule>, keys_count: u64);

    /// How many keys a core could evict. `None` if its last entry is for another rule.
    fn offered(&self, core: CoreId, rule: EvictionRule) -> Option<u64>;

    /// Enters whether a core can make room by compressing values, so that no core should evict a key yet.
    fn offer_packing(&self, core: CoreId, would_pack: bool);

    fn would_pack(&self, core: CoreId) -> bool;

    /// Enters a sample of the keys that a core could evict.
    fn offer_sample(&self, core: CoreId, sample: &KeySample);

    /// The last sample of a core. While that core enters a new one, the result can be a mix of both.
    fn sample(&self, core: CoreId) -> KeySample;

    /// What this core has seen of the node's excess. It is not shared.
    fn excess_trend(&mut self) -> &mut ExcessTrend;

    /// Asks a core to free so many bytes more; how many it is asked for now.
    fn ask(&self, core: CoreId, bytes: i64) -> i64;

    /// How many bytes a core is asked for and has not freed yet.
    fn asked(&self, core: CoreId) -> i64;

    /// A core has freed so much, or will not.
    fn answer(&self, core: CoreId, bytes: i64);

    /// Enters how many changes this core has seen since its start.
    fn offer_changes(&self, changes: u64);

    /// The changes of all cores, as of the last time that each entered its own.
    fn changes(&self) -> u64;

    /// Enters for how many keys a core remembers the clients that cache them.
    fn enter_tracked_keys(&self, core: CoreId, count: u64);

    /// The tracked keys of all cores.
    fn tracked_keys(&self) -> u64;

    /// Enters whether this core has hashes with expiring fields.
    fn offer_expiring_fields(&self, has_any: bool);

    /// Whether any core has such hashes, as of its last tick.
    fn has_expiring_fields(&self) -> bool;

    /// Enters when this core's next sign of life is due, in monotonic milliseconds.
    fn promise_life(&self, due_ms: u64);

    /// The earliest such time of all cores. `None` before the first one.
    fn earliest_promise_ms(&self) -> Option<u64>;

    /// Enters whether this core has keys.
    fn offer_keys(&self, has_any: bool);

    /// Whether any core has keys, as of the last time that each entered its own.
    fn has_keys(&self) -> bool;

    /// Enters whether this core has keys outside of database 0.
    fn offer_other_databases(&self, uses_any: bool);

    /// Whether any core has such keys, as of its last tick.
    fn uses_other_databases(&self) -> bool;

    /// Enters the module types of which this core has values.
    fn offer_module_kinds(&self, kinds: ModuleKinds);

    /// The module types of which any core has values, as of its last tick or cut.
    fn module_kinds(&self) -> ModuleKinds;

    /// Enters what this core has at the cut of a snapshot for replicas. Later ticks do not change that.
    fn offer_cut_contents(&self, contents: CutContents);

    /// What all cores together had at that cut.
    fn cut_contents(&self) -> CutContents;

    /// Enters what this core's clients take, and returns what those of all cores take.
    fn settle_clients(&self, own_bytes: i64) -> i64;

    /// Enters what the largest client of this core takes that may be closed.
    fn offer_client(&self, largest_bytes: u64);

    /// What the clients of all cores take, as of the last time that their cores looked.
    fn clients_bytes(&self) -> i64;

    /// The largest client of the other cores that may be closed, and its core.
    fn largest_client_elsewhere(&self) -> (u64, CoreId);
}
