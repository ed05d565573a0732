//! Keeps the [`Ancestry`] of the data in memory (core 0).
//!
//! Writes cost nothing here: the tracker looks at the node on each tick, and before each use. So it dates a write up to a tick
//! late, which only makes the write harder to cover. Data descend from themselves until others are loaded.

use std::collections::VecDeque;

use super::{Ancestry, Ending, Point};
use crate::base::hex::HexId;

/// A failover may lose the writes of so many milliseconds without a copy, if a replica has acknowledged within that time.
const UNSETTLED_MS: u64 = 2000;

/// What the tracker sees of the node at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// In monotonic milliseconds.
    pub now_ms: u64,
    /// The changes of all cores since the start.
    pub changes: u64,
    /// The replication id and offset.
    pub point: Point,
    /// That offset without the PINGs at its end.
    pub data_offset: u64,
    /// Where the history before this one has ended.
    pub fork: Option<Point>,
    /// False for a primary without a replication backlog, whose offset stands still.
    pub has_offsets: bool,
    pub is_replica: bool,
    /// The node is a replica, and its primary's stream is being applied.
    pub is_linked: bool,
    /// When a replica of this node has last acknowledged, in monotonic milliseconds.
    pub acknowledged_ms: Option<u64>,
}

/// The history in which the node is.
#[derive(Clone, Copy)]
struct Present {
    id: HexId,
    has_offsets: bool,
    is_replica: bool,
}

/// The ancestry of the data in memory.
pub struct Tracker {
    ancestry: Ancestry,
    /// `None` until the first observation. Its history is the newest ancestor.
    present: Option<Present>,
    changes: u64,
    acknowledged_ms: Option<u64>,
    /// The writes after the settled one, with their times.
    unsettled: VecDeque<(u64, Point)>,
}

impl Default for Tracker {
    fn default() -> Tracker {
        Tracker::new(Ancestry::unknown(Point { id: HexId::ZEROS, offset: 0 }), 0)
    }
}

impl Tracker {
    /// Of data that have just been loaded, when the cores have counted so many `changes`.
    pub fn new(ancestry: Ancestry, changes: u64) -> Tracker {
        let newest = ancestry.ancestors.last().filter(|newest| newest.ending == Ending::Followed);
        let present = newest.map(|newest| Present { id: newest.end.id, has_offsets: true, is_replica: true });
        let mut tracker = Tracker { ancestry, present, changes, acknowledged_ms: None, unsettled: VecDeque::new() };
        present.into_iter().for_each(|_| tracker.end_history(Ending::Plain));
        tracker
    }

    /// As of the last observation.
    pub fn ancestry(&self) -> &Ancestry {
        &self.ancestry
    }

    /// The changes of all cores that the ancestry has.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Whether a replica has acknowledged in the two seconds before this monotonic time, or the node was a linked replica.
    pub fn has_replica(&self, now_ms: u64) -> bool {
        self.acknowledged_ms.is_some_and(|at_ms| at_ms > now_ms.saturating_sub(UNSETTLED_MS))
    }

    /// Takes the state of the node. No data must be loading.
    pub fn observe(&mut self, seen: &Observation) {
        self.acknowledged_ms =
            if seen.is_linked { Some(seen.now_ms) } else { self.acknowledged_ms.max(seen.acknowledged_ms) };
        let has_offsets = match self.present {
            Some(present) if present.id == seen.point.id => present.has_offsets,
            before => {
                before.into_iter().for_each(|before| self.leave(before, seen));
                self.ancestry.enter(Point { offset: 0, ..seen.point });
                seen.has_offsets
            }
        };
        self.present = Some(Present { id: seen.point.id, has_offsets, is_replica: seen.is_replica });
        let at = |offset| Point { offset: if has_offsets { offset } else { seen.changes }, ..seen.point };
        self.ancestry.pass(at(seen.point.offset));
        self.note_changes(seen, at(seen.data_offset));
        // Replicas have had their time to get these writes. One that still lacks them was not linked.
        self.settle_until(self.acknowledged_ms.unwrap_or(0).saturating_sub(UNSETTLED_MS));
        // The primary has accepted the data as its own.
        if seen.is_linked && self.ancestry.ending_of(self.ancestry.last_write.id) == Some(Ending::Origin) {
            (self.ancestry.last_write, self.ancestry.settled_write) = (seen.point, seen.point);
        }
    }

    /// Like [`Tracker::observe`] for the point of a snapshot, which a tick may have passed already. Returns the snapshot's ancestry.
    pub fn observe_snapshot(&mut self, seen: &Observation) -> Ancestry {
        self.observe(seen);
        let has_offsets = self.present.is_some_and(|present| present.has_offsets);
        let end = Point { offset: if has_offsets { seen.point.offset } else { seen.changes }, ..seen.point };
        // The end of a crashed node's files is unknown, so not even its own later snapshots would cover them.
        if !seen.is_replica && self.ancestry.last_write.offset == Point::OPEN {
            self.ancestry.last_write = end;
        }
        let mut ancestry = self.ancestry.clone();
        ancestry.enter(end);
        for write in [&mut ancestry.last_write, &mut ancestry.settled_write] {
            write.offset = if write.id == end.id { write.offset.min(end.offset) } else { write.offset };
        }
        if seen.is_replica { ancestry.of_replica() } else { ancestry }
    }

    fn leave(&mut self, before: Present, seen: &Observation) {
        seen.fork.filter(|fork| fork.id == before.id && before.has_offsets).inspect(|fork| self.ancestry.pass(*fork));
        self.end_history(if before.is_replica { Ending::Failover } else { Ending::Plain });
        // A replica has no writes of its own, so any that were not seen are of the old history.
        if let Some(end) = self.ancestry.ancestors.last().map(|newest| newest.end)
            && before.is_replica
            && seen.is_replica
            && !seen.is_linked
        {
            self.note_changes(seen, end);
        }
    }

    fn end_history(&mut self, ending: Ending) {
        self.ancestry.ancestors.last_mut().into_iter().for_each(|newest| newest.ending = ending);
    }

    /// If there are new changes, takes `point` for the last write.
    fn note_changes(&mut self, seen: &Observation, point: Point) {
        if seen.changes <= self.changes {
            return;
        }
        self.changes = seen.changes;
        self.ancestry.last_write = point;
        self.unsettled.push_back((seen.now_ms, point));
        let unsettled_ms = if self.has_replica(seen.now_ms) { UNSETTLED_MS } else { 0 };
        self.settle_until(seen.now_ms.saturating_sub(unsettled_ms));
    }

    /// A failover must not lose the writes up to this time, in monotonic milliseconds.
    fn settle_until(&mut self, until_ms: u64) {
        while let Some((_, write)) = self.unsettled.pop_front_if(|(at_ms, _)| *at_ms <= until_ms) {
            self.ancestry.settled_write = write;
        }
    }
}
