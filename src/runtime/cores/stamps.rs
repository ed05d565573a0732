//! The counters of stamps that the cores share (`engine::stamps`). A core writes to them once per batch, write and fsync.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::order::SharedSet;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::stamp::{FileBatch, Stamp};
use crate::engine::stamps::StampBoard;
use crate::replication::machine::CommitPoint;

/// The node's counters.
#[derive(Default)]
pub struct NodeStamps {
    drawn: Drawn,
    has_files: AtomicBool,
    is_first_recording: AtomicBool,
    last_unit: AtomicU64,
    /// The cores whose files are slow.
    slow: SharedSet,
    /// The cores whose files are behind.
    behind: SharedSet,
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
    /// All up to this one are safe.
    safe: AtomicU64,
    /// The cores that sleep until more are safe.
    waiting: SharedSet,
}

impl NodeStamps {
    pub fn new(cores_count: usize) -> NodeStamps {
        let cores = (0..cores_count).map(|_| CoreLine::default()).collect();
        NodeStamps { cores, ..NodeStamps::default() }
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
        for reached in [&line.synced, &line.safe] {
            if reached.load(Ordering::Acquire) >= line.last.load(Ordering::Relaxed) {
                // The numbers in between belong to other cores.
                reached.fetch_max(number - 1, Ordering::Release);
            }
        }
        line.last.store(number, Ordering::Release);
        number
    }

    fn last_for_file(&self) -> u64 {
        Stamp::UNRECORDED + self.node.drawn.for_file.load(Ordering::Relaxed)
    }

    fn enter_safe(&self, core: CoreId, number: u64) -> CoreSet {
        let line = &self.node.cores[core.index()];
        line.safe.fetch_max(number, Ordering::SeqCst);
        line.waiting.take()
    }

    fn last_safe(&self, core: CoreId) -> u64 {
        self.node.cores[core.index()].safe.load(Ordering::SeqCst)
    }

    fn enter_slow(&self, is_slow: bool) -> CoreSet {
        if self.node.slow.get().contains(self.id) == is_slow {
            return CoreSet::default();
        }
        self.node.slow.set(self.id, is_slow);
        self.node.cores.iter().flat_map(|line| line.waiting.get()).collect()
    }

    fn enter_behind(&self, is_behind: bool) -> bool {
        let was_behind = self.node.behind.get().contains(self.id);
        if was_behind != is_behind {
            self.node.behind.set(self.id, is_behind);
        }
        was_behind && !is_behind
    }

    fn is_any_behind(&self) -> bool {
        !self.node.behind.get().is_empty()
    }

    fn is_safe(&self, FileBatch { core, number, is_for_read }: FileBatch) -> bool {
        let needed = number.min(self.node.cores[core.index()].last.load(Ordering::Acquire));
        self.last_safe(core) >= needed || is_for_read && !self.node.slow.get().is_empty()
    }

    fn await_safe(&self, batch: FileBatch) -> bool {
        self.node.cores[batch.core.index()].waiting.update(self.id, true);
        !self.is_safe(batch)
    }

    fn enter_last_unit(&self, number: u64) {
        // All cores read this cache line, and this is called after every loan.
        if self.last_unit() != number {
            self.node.last_unit.store(number, Ordering::Release);
        }
    }

    fn last_unit(&self) -> u64 {
        self.node.last_unit.load(Ordering::Acquire)
    }

    fn enter_first_recording(&self, is_recording: bool) {
        self.node.is_first_recording.store(is_recording, Ordering::Release);
    }

    fn is_first_recording(&self) -> bool {
        self.node.is_first_recording.load(Ordering::Acquire)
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
