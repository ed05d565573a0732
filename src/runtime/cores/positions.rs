//! The positions of all cores' write logs (`engine::write_log`). A core stores to them once per batch, write and fsync.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::order::SharedSet;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::lsn::{FileLsn, Lsn};
use crate::engine::write_log::{Positions, SharedPositions};
use crate::replication::machine::CommitPoint;

/// The node's counters.
#[derive(Default)]
pub struct NodePositions {
    drawn: Drawn,
    has_files: AtomicBool,
    is_first_recording: AtomicBool,
    last_spanning: AtomicU64,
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

/// How many LSNs have been given out, on cache lines of their own.
#[derive(Default)]
#[repr(align(128))]
struct Drawn {
    replication: AtomicU64,
    file: AtomicU64,
}

/// One core's file LSNs, on cache lines of their own.
#[derive(Default)]
#[repr(align(128))]
struct CoreLine {
    /// The last one that it has drawn.
    last: AtomicU64,
    /// All of its batches up to this one are fsynced.
    durable: AtomicU64,
    /// All up to this one are safe.
    safe: AtomicU64,
    /// The cores that sleep until more are safe.
    waiting: SharedSet,
}

impl NodePositions {
    pub fn new(cores_count: usize) -> NodePositions {
        let cores = (0..cores_count).map(|_| CoreLine::default()).collect();
        NodePositions { cores, ..NodePositions::default() }
    }
}

/// One core's handle.
pub struct CorePositions {
    pub node: Arc<NodePositions>,
    pub id: CoreId,
}

fn draw(count: &AtomicU64) -> u64 {
    Lsn::UNRECORDED + 1 + count.fetch_add(1, Ordering::Relaxed)
}

impl Positions for CorePositions {
    fn last_file_lsn(&self) -> u64 {
        Lsn::UNRECORDED + self.node.drawn.file.load(Ordering::Relaxed)
    }

    fn last_replication_lsn(&self) -> u64 {
        Lsn::UNRECORDED + self.node.drawn.replication.load(Ordering::Relaxed)
    }

    fn last_safe(&self, core: CoreId) -> u64 {
        self.node.cores[core.index()].safe.load(Ordering::SeqCst)
    }

    fn is_safe(&self, FileLsn { core, number, is_for_read }: FileLsn) -> bool {
        let needed = number.min(self.node.cores[core.index()].last.load(Ordering::Acquire));
        self.last_safe(core) >= needed || is_for_read && !self.node.slow.get().is_empty()
    }

    fn is_durable(&self, number: u64) -> bool {
        let is_durable = |line: &CoreLine| {
            let needed = number.min(line.last.load(Ordering::Acquire));
            line.durable.load(Ordering::Acquire) >= needed
        };
        self.node.has_files.load(Ordering::Acquire) && self.node.cores.iter().all(is_durable)
    }

    fn commit_point(&self) -> CommitPoint {
        // The number comes first, so that the other two are at least as new.
        let line = &self.node.commit;
        let number = line.number.load(Ordering::SeqCst);
        let lacks_copies = line.lacks_copies.load(Ordering::SeqCst);
        CommitPoint { number, lacks_copies, lease_until_ms: line.lease_until_ms.load(Ordering::SeqCst) }
    }

    fn is_any_behind(&self) -> bool {
        !self.node.behind.get().is_empty()
    }

    fn is_first_recording(&self) -> bool {
        self.node.is_first_recording.load(Ordering::Acquire)
    }

    fn await_safe(&self, lsn: FileLsn) -> bool {
        self.node.cores[lsn.core.index()].waiting.update(self.id, true);
        !self.is_safe(lsn)
    }

    fn await_commit_point(&self) {
        self.node.waiting.update(self.id, true);
    }
}

impl SharedPositions for CorePositions {
    fn next_replication_lsn(&self) -> u64 {
        draw(&self.node.drawn.replication)
    }

    fn next_file_lsn(&self) -> u64 {
        let (number, line) = (draw(&self.node.drawn.file), &self.node.cores[self.id.index()]);
        for reached in [&line.durable, &line.safe] {
            if reached.load(Ordering::Acquire) >= line.last.load(Ordering::Relaxed) {
                // The numbers in between belong to other cores.
                reached.fetch_max(number - 1, Ordering::Release);
            }
        }
        line.last.store(number, Ordering::Release);
        number
    }

    fn publish_safe(&self, core: CoreId, number: u64) -> CoreSet {
        let line = &self.node.cores[core.index()];
        line.safe.fetch_max(number, Ordering::SeqCst);
        line.waiting.take()
    }

    fn publish_durable(&self, core: CoreId, number: u64) {
        self.node.cores[core.index()].durable.fetch_max(number, Ordering::Release);
    }

    fn publish_commit_point(&self, point: CommitPoint) -> CoreSet {
        let line = &self.node.commit;
        line.lacks_copies.store(point.lacks_copies, Ordering::SeqCst);
        line.lease_until_ms.store(point.lease_until_ms, Ordering::SeqCst);
        line.number.store(point.number, Ordering::SeqCst);
        self.node.waiting.take()
    }

    fn limit_lease(&self, until_ms: u64) {
        self.node.commit.lease_until_ms.fetch_min(until_ms, Ordering::SeqCst);
    }

    fn publish_slow(&self, is_slow: bool) -> CoreSet {
        if self.node.slow.get().contains(self.id) == is_slow {
            return CoreSet::default();
        }
        self.node.slow.set(self.id, is_slow);
        self.node.cores.iter().flat_map(|line| line.waiting.get()).collect()
    }

    fn publish_behind(&self, is_behind: bool) -> bool {
        let was_behind = self.node.behind.get().contains(self.id);
        if was_behind != is_behind {
            self.node.behind.set(self.id, is_behind);
        }
        was_behind && !is_behind
    }

    fn publish_has_files(&self, has_files: bool) {
        // All cores read this cache line, and this is called in every turn.
        if self.node.has_files.load(Ordering::Relaxed) != has_files {
            self.node.has_files.store(has_files, Ordering::Release);
        }
    }

    fn publish_first_recording(&self, is_recording: bool) {
        self.node.is_first_recording.store(is_recording, Ordering::Release);
    }

    fn publish_last_spanning(&self, number: u64) {
        // All cores read this cache line, and this is called after every loan.
        if self.last_spanning() != number {
            self.node.last_spanning.store(number, Ordering::Release);
        }
    }

    fn last_spanning(&self) -> u64 {
        self.node.last_spanning.load(Ordering::Acquire)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_lsn_is_durable_without_the_later_batches_of_other_cores() {
        let node = Arc::new(NodePositions::new(2));
        let [first, second] = [0, 1].map(|index| CorePositions { node: node.clone(), id: CoreId::new(index) });
        assert!(!first.is_durable(Lsn::UNRECORDED));
        first.publish_has_files(true);
        let (mine, theirs) = (first.next_file_lsn(), second.next_file_lsn());
        assert_eq!([Lsn::UNRECORDED, mine].map(|number| second.is_durable(number)), [true, false]);
        first.publish_durable(first.id, mine);
        assert_eq!([mine, theirs].map(|number| second.is_durable(number)), [true, false]);
    }
}
