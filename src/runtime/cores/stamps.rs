//! The counters of stamps that the cores share (`engine::stamps`). A core writes to them once per batch and fsync.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::order::SharedSet;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::stamp::Stamp;
use crate::engine::stamps::StampBoard;
use crate::replication::machine::CommitPoint;

/// The node's counters.
pub struct NodeStamps {
    drawn: Drawn,
    has_files: AtomicBool,
    cores: Vec<CoreLine>,
    commit: CommitLine,
    /// The cores that sleep until the commit point changes.
    waiting: SharedSet,
}

/// The commit point, on cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct CommitLine {
    number: AtomicU64,
    lease_until_ms: AtomicU64,
    lacks_copies: AtomicBool,
}

/// How many numbers have been drawn, on cache lines of their own.
#[derive(Default)]
#[repr(align(128))]
struct Drawn {
    for_log: AtomicU64,
    for_file: AtomicU64,
}

/// One core's numbers for the files, on cache lines of their own.
#[derive(Default)]
#[repr(align(128))]
struct CoreLine {
    /// The last one that it has drawn.
    last: AtomicU64,
    /// All of its batches up to this one are fsynced.
    synced: AtomicU64,
}

impl NodeStamps {
    pub fn new(cores_count: usize) -> NodeStamps {
        let cores = (0..cores_count).map(|_| CoreLine::default()).collect();
        let (drawn, has_files, commit, waiting) = Default::default();
        NodeStamps { drawn, has_files, cores, commit, waiting }
    }
}

/// One core's handle.
pub struct CoreStamps {
    pub node: Arc<NodeStamps>,
    pub id: CoreId,
}

fn draw(count: &AtomicU64) -> u64 {
    Stamp::UNRECORDED + 1 + count.fetch_add(1, Ordering::Relaxed)
}

impl StampBoard for CoreStamps {
    fn draw_for_log(&self) -> u64 {
        draw(&self.node.drawn.for_log)
    }

    fn draw_for_file(&self) -> u64 {
        let (number, line) = (draw(&self.node.drawn.for_file), &self.node.cores[self.id.index()]);
        if line.synced.load(Ordering::Acquire) >= line.last.load(Ordering::Relaxed) {
            // The numbers in between belong to other cores.
            self.enter_synced(self.id, number - 1);
        }
        line.last.store(number, Ordering::Release);
        number
    }

    fn enter_synced(&self, core: CoreId, number: u64) {
        self.node.cores[core.index()].synced.fetch_max(number, Ordering::Release);
    }

    fn enter_has_files(&self, has_files: bool) {
        // All cores read this cache line, and this is called in every turn.
        if self.node.has_files.load(Ordering::Relaxed) != has_files {
            self.node.has_files.store(has_files, Ordering::Release);
        }
    }

    fn last_for_log(&self) -> u64 {
        Stamp::UNRECORDED + self.node.drawn.for_log.load(Ordering::Relaxed)
    }

    fn commit_point(&self) -> CommitPoint {
        // The number comes first, so that the other two are at least as new.
        let line = &self.node.commit;
        let number = line.number.load(Ordering::SeqCst);
        let lacks_copies = line.lacks_copies.load(Ordering::SeqCst);
        CommitPoint { number, lacks_copies, lease_until_ms: line.lease_until_ms.load(Ordering::SeqCst) }
    }

    fn enter_commit_point(&self, point: CommitPoint) -> CoreSet {
        let line = &self.node.commit;
        line.lacks_copies.store(point.lacks_copies, Ordering::SeqCst);
        line.lease_until_ms.store(point.lease_until_ms, Ordering::SeqCst);
        line.number.store(point.number, Ordering::SeqCst);
        self.node.waiting.take()
    }

    fn limit_lease(&self, until_ms: u64) {
        self.node.commit.lease_until_ms.fetch_min(until_ms, Ordering::SeqCst);
    }

    fn await_commit_point(&self) {
        self.node.waiting.update(self.id, true);
    }

    fn is_synced(&self, number: u64) -> bool {
        let has_synced = |line: &CoreLine| {
            let needed = number.min(line.last.load(Ordering::Acquire));
            line.synced.load(Ordering::Acquire) >= needed
        };
        self.node.has_files.load(Ordering::Acquire) && self.node.cores.iter().all(has_synced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_synced_without_the_later_batches_of_other_cores() {
        let node = Arc::new(NodeStamps::new(2));
        let [first, second] = [0, 1].map(|index| CoreStamps { node: node.clone(), id: CoreId::new(index) });
        assert!(!first.is_synced(Stamp::UNRECORDED));
        first.enter_has_files(true);
        let (mine, theirs) = (first.draw_for_file(), second.draw_for_file());
        assert_eq!([Stamp::UNRECORDED, mine].map(|number| second.is_synced(number)), [true, false]);
        first.enter_synced(first.id, mine);
        assert_eq!([mine, theirs].map(|number| second.is_synced(number)), [true, false]);
    }
}
