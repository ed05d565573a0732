//! One core's state of the memory limits. Only the modules of this folder change its accounts.

use std::cell::{Cell, RefCell};

use super::backstop::Backstop;
use super::clients::TurnReplies;
use super::ledger::{Ledger, Posted};
use super::pool::Holding;
use super::shares::{ExcessTrend, tolerance_bytes};
use super::work::WorkBudget;
use crate::base::account;
use crate::base::block_size::Counter;
use crate::base::clock::Clock;
use crate::base::consumers::ByConsumer;
use crate::base::core_id::CoreId;
use crate::base::system_memory::AvailableMemory;
use crate::config::Config;
use crate::keyspace::{Keyspace, retained_bytes};

/// The allocator's counters for one thread or for the whole process.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryFigures {
    /// Bytes that this core has allocated, minus those that it has freed. May be negative, because a core can free what
    /// another core has allocated.
    pub allocated_bytes: i64,
    /// The part of them that is data (`base::account`).
    pub data_bytes: i64,
}

/// What the engine uses of the allocator. Each function is about the thread that calls it.
#[derive(Clone, Copy)]
pub struct Allocator {
    pub figures: fn() -> MemoryFigures,
    /// Adds to those figures.
    pub counter: Counter,
    /// Returns the free pages of work to the system.
    pub return_pages: fn(),
}

/// How much memory one core has, by the allocator and by what that cannot see.
pub struct CoreMemory {
    pub work: WorkBudget,
    pub transfers: Transfers,
    /// The memory of the machine or of its container at this core's last tick, in bytes.
    pub system_bytes: u64,
    /// What all cores know about the node's memory.
    pub(super) ledger: Box<dyn Ledger>,
    pub(super) gauge: RefCell<AvailableMemory>,
    pub(super) backstop: Backstop,
    pub(super) own_holdings: ByConsumer<Holding>,
    pub(super) allocator: Allocator,
    startup_bytes: i64,
    /// Work memory that was set aside when `maxmemory` last changed (core 0 only).
    aside_bytes: i64,
    /// Its part of the counted bytes when it last compared the node's memory with `maxmemory`.
    judged_bytes: Cell<i64>,
    /// When it may next wake the cores that can make room by packing, in monotonic microseconds.
    wake_packers_at_us: u64,
    /// When it has last found the node above `maxmemory` with nothing to evict, in monotonic microseconds.
    full_at_us: Option<u64>,
    /// The allocations that `Room` has refused in this turn.
    pub(super) refused_count: Cell<usize>,
    /// What this turn has charged against `maxmemory-clients`.
    pub(super) replies: Option<Box<TurnReplies>>,
}

impl CoreMemory {
    /// Nothing is counted beside the allocator's figures yet.
    pub fn new(allocator: Allocator, gauge: AvailableMemory, system_bytes: u64, ledger: Box<dyn Ledger>) -> CoreMemory {
        CoreMemory {
            work: WorkBudget::default(),
            transfers: Transfers::default(),
            system_bytes,
            ledger,
            gauge: RefCell::new(gauge),
            backstop: Backstop::default(),
            own_holdings: ByConsumer::default(),
            allocator,
            startup_bytes: 0,
            aside_bytes: 0,
            judged_bytes: Cell::new(0),
            wake_packers_at_us: 0,
            full_at_us: None,
            refused_count: Cell::new(0),
            replies: None,
        }
    }

    /// The last guard before the kernel kills the node.
    #[inline]
    pub fn backstop(&self) -> &Backstop {
        &self.backstop
    }

    /// Comes once, before the first client.
    pub fn end_startup(&mut self) {
        self.startup_bytes = self.work_bytes() as i64;
    }

    /// The work memory that this core had allocated by then.
    pub fn startup_bytes(&self) -> i64 {
        self.startup_bytes
    }

    /// What counts against `maxmemory` beside the data.
    #[inline]
    pub fn fixed_bytes(&self) -> i64 {
        self.startup_bytes + self.aside_bytes
    }

    /// With this, Lua counts the memory that scripts take.
    pub fn counter(&self) -> Counter {
        self.allocator.counter
    }

    /// How many allocations `Room` has refused since the last call.
    #[inline]
    pub fn take_refused_count(&self) -> usize {
        self.refused_count.take()
    }

    /// The replies of this turn are charged to their clients from now on.
    pub fn forget_replies(&mut self) {
        self.replies = None;
    }

    /// Bytes that this core has allocated, as the memory limits count them.
    #[inline]
    pub fn allocated_bytes(&self) -> i64 {
        (self.allocator.figures)().allocated_bytes
    }

    /// The part of them that is work. Only the difference of two results has a meaning.
    #[inline]
    pub fn work_bytes(&self) -> isize {
        let figures = (self.allocator.figures)();
        (figures.allocated_bytes - figures.data_bytes) as isize
    }
}

/// The memory that has changed its core, which the allocator does not see.
#[derive(Default)]
pub struct Transfers {
    message_bytes: i64,
    slot_bytes: i64,
    has_shared_keys: bool,
}

impl Transfers {
    /// Sets the memory that other cores have allocated and sent here, minus the reverse.
    pub fn set_messages(&mut self, bytes: i64) {
        self.message_bytes = bytes;
    }

    /// Adds about the memory of slots that have come from another core. It is negative for slots that have left.
    pub fn add_slots(&mut self, bytes: i64) {
        self.slot_bytes += bytes;
    }

    /// This core lends or borrows keys.
    pub fn note_loan(&mut self) {
        self.has_shared_keys = true;
    }

    /// What this core has gained in all.
    pub fn bytes(&self) -> i64 {
        self.message_bytes + self.slot_bytes
    }

    /// Whether this core has ever lent or borrowed keys.
    pub fn has_shared_keys(&self) -> bool {
        self.has_shared_keys
    }
}

/// The most work memory that a new limit sets aside.
pub const RESERVED_BYTES_MAX: i64 = 1 << 20;

/// A core whose data have grown by this much in one step may have copied a value that a snapshot retains.
const LARGE_STEP_BYTES: i64 = 64 << 10;

/// The least time between two messages that wake the other cores. More would fill the queue to a core that is busy.
const WAKE_INTERVAL_US: u64 = 2000;

/// What counts against `maxmemory`.
impl CoreMemory {
    /// The counters that all cores share.
    #[inline]
    pub fn ledger(&self) -> &dyn Ledger {
        &*self.ledger
    }

    /// Follows changed settings.
    pub(in crate::engine) fn configure(&mut self, config: &Config) {
        self.full_at_us = None;
        self.work.configure(config, self.system_bytes);
    }

    /// This core's part of what counts, with what its keyspace retains.
    #[inline]
    pub(super) fn own_bytes(&self) -> i64 {
        account::data_bytes() + self.fixed_bytes()
    }

    /// The bytes of the whole node that count. After a large step, `publish` first tells the other cores what is retained.
    #[inline]
    pub(in crate::engine) fn counted_bytes(&self, publish: impl FnOnce()) -> i64 {
        let own_bytes = self.own_bytes();
        if own_bytes - self.judged_bytes.replace(own_bytes) >= LARGE_STEP_BYTES {
            publish();
        }
        self.ledger.settle_counted(own_bytes)
    }

    /// Tells all cores of this one's memory. `all` are its `own` keyspace and those that it has borrowed, with their owners.
    #[inline]
    pub(in crate::engine) fn publish<'k>(&self, own: &Keyspace, all: impl Iterator<Item = (CoreId, &'k Keyspace)>) {
        let own_bytes = self.own_bytes();
        for (owner, keyspace) in all {
            let waste_bytes = keyspace.garbage_bytes().cast_signed();
            self.ledger.enter_removed(owner, retained_bytes(keyspace).cast_signed(), waste_bytes, own_bytes);
        }
        self.ledger.settle(self.allocated_bytes());
        self.ledger.post(Posted::SnapshotHeldBytes, own.held_for_snapshot_bytes());
    }

    /// Sets so many more bytes of work aside, up to 1 MiB in all. Without `maxmemory`, nothing is set aside.
    pub(in crate::engine) fn set_aside(&mut self, config: &Config, work_bytes: i64) {
        let bytes_max = if config.maxmemory.bytes == 0 { 0 } else { RESERVED_BYTES_MAX };
        self.aside_bytes = (work_bytes + self.aside_bytes).clamp(0, bytes_max);
    }

    /// Takes note of the node's excess, and returns true if it grows faster than the cores free memory.
    pub(in crate::engine) fn is_lagging(&mut self, config: &Config, excess_bytes: i64) -> bool {
        self.ledger.excess_trend().observe(excess_bytes) > tolerance_bytes(config.maxmemory.bytes)
    }

    /// The node is below its limit again.
    #[inline]
    pub(in crate::engine) fn forget_excess(&mut self) {
        *self.ledger.excess_trend() = ExcessTrend::default();
    }

    /// Notes that the node is above `maxmemory`, and that nothing can be evicted.
    pub(in crate::engine) fn note_full(&mut self, clock: &Clock) {
        self.full_at_us = Some(clock.monotonic_us());
    }

    /// Whether this core has lately found no room. The present state would not do: a refused value is freed at once, so a node
    /// that refuses each large value is below its limit between them.
    pub fn was_full(&self, clock: &Clock) -> bool {
        const LATELY_US: u64 = 2_000_000;
        self.full_at_us.is_some_and(|at_us| clock.monotonic_us().saturating_sub(at_us) < LATELY_US)
    }

    /// Whether this core may wake the cores that can make room by packing. The time is monotonic.
    pub(in crate::engine) fn may_wake_packers(&self, now_us: u64) -> bool {
        now_us >= self.wake_packers_at_us
    }

    /// Notes that it has woken one.
    pub(in crate::engine) fn note_packer_woken(&mut self, now_us: u64) {
        self.wake_packers_at_us = now_us + WAKE_INTERVAL_US;
    }
}
