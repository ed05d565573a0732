//! The table of all that holds memory for work. The pool (`allowances`), INFO and MEMORY DOCTOR follow from it.

use std::ops::{Index, IndexMut};

/// Something that can hold more than a few MiB beside the data. [`ROWS`] describes each, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    Clients,
    Queries,
    LongReads,
    TrackedKeys,
    Scripts,
    Backlog,
    SnapshotCopies,
    SnapshotBuffers,
    UndoLogs,
    Indexing,
    Loading,
    SyncBuffer,
    WriteLog,
    WriteQueues,
    Compression,
}

/// How a consumer gets its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// It takes what its clients ask for. `maxmemory-work` or a directive of its own limits that.
    OnDemand,
    /// It can do with less, and keeps to its allowance. That is at most the data limit divided by `divisor`. With little room
    /// it falls to `least_bytes`, with which the consumer gets on whatever the others hold.
    Background { divisor: u64, least_bytes: u64 },
}

/// What is known of one consumer.
pub struct Row {
    pub consumer: Consumer,
    /// Its name in INFO.
    pub name: &'static str,
    pub claim: Claim,
    /// Whether `used_memory` includes it. If not, the pool must add it to what the allocator counts.
    pub is_counted: bool,
    /// What it holds, for MEMORY DOCTOR.
    pub contents: &'static str,
}

const fn on_demand(consumer: Consumer, name: &'static str, contents: &'static str) -> Row {
    Row { consumer, name, claim: Claim::OnDemand, is_counted: true, contents }
}

const fn background(
    consumer: Consumer,
    name: &'static str,
    divisor: u64,
    least_mib: u64,
    contents: &'static str,
) -> Row {
    Row { claim: Claim::Background { divisor, least_bytes: least_mib << 20 }, ..on_demand(consumer, name, contents) }
}

const fn uncounted(row: Row) -> Row {
    Row { is_counted: false, ..row }
}

const COUNT: usize = 15;

/// All consumers.
pub const ROWS: [Row; COUNT] = [
    on_demand(Consumer::Clients, "clients", "requests, replies, transactions and subscriptions"),
    on_demand(Consumer::Queries, "queries", "the rows of queries and cursors"),
    on_demand(Consumer::LongReads, "long_reads", "the results of reads that run in slices"),
    on_demand(Consumer::TrackedKeys, "tracked_keys", "the keys that clients cache"),
    uncounted(on_demand(Consumer::Scripts, "scripts", "the objects and the garbage of Lua")),
    on_demand(Consumer::Backlog, "backlog", "the replication backlog, and what replicas have not received"),
    on_demand(Consumer::SnapshotCopies, "snapshot_copies", "old values that a snapshot has not saved"),
    uncounted(background(Consumer::SnapshotBuffers, "snapshot_buffers", 64, 1, "the unwritten part of a snapshot")),
    background(Consumer::UndoLogs, "undo_logs", 16, 1, "what scripts have written and may undo"),
    background(Consumer::Indexing, "indexing", 8, 4, "changes that search indexes have not applied"),
    uncounted(background(Consumer::Loading, "loading", 32, 1, "the parts of files that are being loaded")),
    uncounted(background(Consumer::SyncBuffer, "sync_buffer", 8, 4, "the writes during a full synchronisation")),
    background(Consumer::WriteLog, "write_log", 10, 4, "records on their way to files and replicas"),
    background(Consumer::WriteQueues, "queues", 40, 1, "messages between cores"),
    background(Consumer::Compression, "compression", 32, 1, "the samples from which compression learns"),
];

const _: () = {
    let mut index = 0;
    while index < ROWS.len() {
        assert!(ROWS[index].consumer as usize == index, "the rows are in the order of the variants");
        index += 1;
    }
};

/// One value for each consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByConsumer<T>(pub [T; COUNT]);

impl<T> ByConsumer<T> {
    /// Computes each value from its consumer's row.
    pub fn from_rows(mut value_of: impl FnMut(&Row) -> T) -> ByConsumer<T> {
        ByConsumer(std::array::from_fn(|index| value_of(&ROWS[index])))
    }
}

impl<T> Index<Consumer> for ByConsumer<T> {
    type Output = T;

    #[inline]
    fn index(&self, consumer: Consumer) -> &T {
        &self.0[consumer as usize]
    }
}

impl<T> IndexMut<Consumer> for ByConsumer<T> {
    #[inline]
    fn index_mut(&mut self, consumer: Consumer) -> &mut T {
        &mut self.0[consumer as usize]
    }
}
