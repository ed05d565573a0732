//! The counters that the cores share, as the engine sees them. The runtime implements them.

use super::line::Head;
use super::shares::ExcessTrend;
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::base::shared_number::SharedNumber;
use crate::keyspace::{EvictionRule, KeySample};

/// A number of which each core enters its own part. All parts are 0 at first.
#[derive(Clone, Copy, Debug)]
pub enum Posted {
    /// The sum of what the cores keep until a snapshot has seen it, or its reader has got on.
    SnapshotHeldBytes,
    /// The sum of the changes since the start.
    Changes,
    /// The sum of the keys for which the cores remember the clients that cache them.
    TrackedKeys,
    /// When the next sign of life of any core is due, in monotonic milliseconds. A part of 0 means none.
    LifeDueMs,
    /// 1 if any core has keys, hashes with expiring fields, or keys outside of database 0.
    HasKeys,
    HasExpiringFields,
    UsesOtherDatabases,
    /// The bits of the module types of which any core has values.
    ModuleKinds,
    /// The last two at the cut of a snapshot for replicas. Later ticks do not change them.
    CutUsesOtherDatabases,
    CutModuleKinds,
}

impl Posted {
    pub const COUNT: usize = Posted::CutModuleKinds as usize + 1;

    /// The node's number from the parts of its cores.
    pub fn combine(self, parts: impl Iterator<Item = u64>) -> u64 {
        match self {
            Posted::SnapshotHeldBytes | Posted::Changes | Posted::TrackedKeys => parts.sum(),
            Posted::LifeDueMs => parts.filter(|due_ms| *due_ms > 0).min().unwrap_or(0),
            _ => parts.fold(0, |bits, part| bits | part),
        }
    }
}

/// A sum to which each core adds its part.
#[derive(Clone, Copy, Debug)]
pub enum Sum {
    /// The three parts of `line::Transit`.
    Moving,
    Slow,
    Unfilled,
    /// What large transactions have queued (`memory_limit::queues`).
    Queued,
    /// What the clients take, as of the last time that their cores looked.
    Clients,
    /// The requests that wait in the line.
    Waiters,
    /// What the consumers hold that the allocator's figures leave out. Only [`Ledger::add_held`] changes it.
    Uncounted,
}

impl Sum {
    pub const COUNT: usize = Sum::Uncounted as usize + 1;
}

/// A number that any core may set. It is 0 at first. Times are monotonic milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Figure {
    /// By the last reading (`measure`): the limit of the container or else the memory of the machine, the bytes that the node could
    /// have allocated in all, those that it had, and those that were resident although they were not allocated.
    SystemBytes,
    CapacityBytes,
    NodeBytes,
    WasteBytes,
    /// When the next reading is due, and when it may come if memory is lacking.
    ReadingDueMs,
    EarliestReadingMs,
    /// How far below `maxmemory` a cache evicts (`backstop`).
    CutBytes,
    /// The effort of defragmentation in percent, which is 0 unless its rounds are under way.
    DefragPercent,
    /// What a large script has taken, and until when the next ones reserve as much (`line`).
    ScriptBytes,
    ScriptEndMs,
}

impl Figure {
    pub const COUNT: usize = Figure::ScriptEndMs as usize + 1;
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

    /// As `settle`, for another sum.
    fn settle_sum(&self, sum: Sum, own: i64) -> i64;

    /// A sum as the cores have entered it.
    fn sum(&self, sum: Sum) -> i64;

    fn figure(&self, figure: Figure) -> u64;

    fn set_figure(&self, figure: Figure, value: u64);

    /// Changes what a consumer holds on all cores (`pool`).
    fn add_held(&self, consumer: Consumer, bytes: i64);

    fn held_by(&self, consumer: Consumer) -> i64;

    /// The bytes of all reservations.
    fn reserved(&self) -> &SharedNumber;

    /// A ticket for the line. It is above 0, and above all earlier ones.
    fn next_ticket(&self) -> u64;

    /// Enters the head of this core's part of the line. `wait` says since when some of that part waits, in monotonic
    /// milliseconds, and has the id of its only client, or 0.
    fn enter_line(&self, head: Head, wait: Option<(u64, u64)>);

    /// The oldest head of all cores. While a core enters its own, the result can be a mix of two.
    fn head(&self) -> Head;

    /// The earliest wait of all cores on which another client than this one waits.
    fn earliest_wait_ms(&self, client_id: u64) -> Option<u64>;

    /// Enters the ticket of the oldest query that works on this node, or 0 (core 0).
    fn set_oldest_query(&self, ticket: u64);

    fn oldest_query(&self) -> u64;

    /// What waits to be freed on the other cores.
    fn waste_elsewhere(&self) -> i64;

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

    /// Enters this core's part of a fact.
    fn post(&self, fact: Posted, value: u64);

    /// The same for a core whose keys this one may have borrowed.
    fn post_for(&self, core: CoreId, fact: Posted, value: u64);

    /// A fact of the whole node, as of the last time that each core has entered its part.
    fn posted(&self, fact: Posted) -> u64;

    /// Enters what the largest client of this core takes that may be closed.
    fn offer_client(&self, largest_bytes: u64);

    /// The largest client of the other cores that may be closed, and its core.
    fn largest_client_elsewhere(&self) -> (u64, CoreId);
}
