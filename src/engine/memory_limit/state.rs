//! One core's state of the memory limits. Only the modules of this folder change its accounts.

use std::cell::Cell;

use super::by_core::Transfers;
use super::clients::TurnReplies;
use super::work::WorkBudget;
use crate::base::block_size::Counter;

/// The allocator's counters for one thread or for the whole process.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryFigures {
    /// Bytes that this core has allocated, minus those that it has freed. May be negative, because a core can free what
    /// another core has allocated.
    pub allocated_bytes: i64,
    /// The part of them that is data (`base::account`).
    pub data_bytes: i64,
}

/// How much memory one core has, by the allocator and by what that cannot see.
pub struct CoreMemory {
    pub work: WorkBudget,
    pub transfers: Transfers,
    /// The memory of the machine or of its container when the node started, in bytes.
    pub system_bytes: u64,
    /// Reads the allocator's counters of this thread, and adds to them.
    figures: fn() -> MemoryFigures,
    counter: Counter,
    startup_bytes: i64,
    /// Work memory that was set aside when `maxmemory` last changed (core 0 only).
    pub(super) reserved_bytes: i64,
    /// Its part of the counted bytes when it last compared the node's memory with `maxmemory`.
    pub(super) judged_bytes: Cell<i64>,
    /// When it may next wake the cores that can make room by packing, in monotonic microseconds.
    pub(super) wake_packers_at_us: u64,
    /// When it has last found the node above `maxmemory` with nothing to evict, in monotonic microseconds.
    pub(super) full_at_us: Option<u64>,
    /// The allocations that `Room` has refused in this turn.
    pub(super) refused_count: Cell<usize>,
    /// What this turn has charged against `maxmemory-clients`.
    pub(super) replies: Option<Box<TurnReplies>>,
}

impl CoreMemory {
    /// Nothing is counted beside the allocator's figures yet.
    pub fn new(figures: fn() -> MemoryFigures, counter: Counter, system_bytes: u64) -> CoreMemory {
        CoreMemory {
            work: WorkBudget::default(),
            transfers: Transfers::default(),
            system_bytes,
            figures,
            counter,
            startup_bytes: 0,
            reserved_bytes: 0,
            judged_bytes: Cell::new(0),
            wake_packers_at_us: 0,
            full_at_us: None,
            refused_count: Cell::new(0),
            replies: None,
        }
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
        self.startup_bytes + self.reserved_bytes
    }

    /// With this, Lua counts the memory that scripts take.
    pub fn counter(&self) -> Counter {
        self.counter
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
        (self.figures)().allocated_bytes
    }

    /// The part of them that is work. Only the difference of two results has a meaning.
    #[inline]
    pub fn work_bytes(&self) -> isize {
        let figures = (self.figures)();
        (figures.allocated_bytes - figures.data_bytes) as isize
    }
}
