//! Where each batch ends in one core's append-only file. This turns the file's progress in bytes into LSNs.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use super::positions::SharedPositions;
use crate::base::checkpoints::Checkpoints;
use crate::base::core_id::{CoreId, CoreSet};

/// What the files must have come to, so that a start finds the data as they were at some moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FilePoint {
    /// The switch whose file must have come.
    pub switch: u64,
    /// The position in the journal, in bytes.
    pub position: u64,
}

impl FilePoint {
    /// Whether files that have come to `reached` have come to this point.
    #[inline]
    pub fn is_within(self, reached: FilePoint) -> bool {
        self.switch <= reached.switch && self.position <= reached.position
    }
}

/// Batches of one core that become safe together.
struct Pending {
    lsns: RangeInclusive<u64>,
    end: FilePoint,
    /// When the first one has ended, in monotonic milliseconds.
    since_ms: u64,
}

/// The batches of one core.
struct Source {
    core: CoreId,
    /// Where those end that may not be durable.
    checkpoints: Checkpoints,
    /// Those that are not safe, the oldest first.
    pending: VecDeque<Pending>,
    /// The LSN of the newest batch.
    last: u64,
    /// The LSN that was last published as safe.
    safe: u64,
}

/// The batches that go to one core's file.
#[derive(Default)]
pub(super) struct BatchEnds {
    /// The own core, and those that relay their records to it. Sorted by core.
    sources: Vec<Source>,
    /// The durable position for which the published LSNs are up to date.
    published_position: Option<u64>,
}

impl BatchEnds {
    /// Notes that the next batch of `core` has this file LSN, and ends at or before `end`.
    pub fn add(&mut self, core: CoreId, lsn: u64, end: FilePoint, now_ms: u64) {
        let index = self.sources.binary_search_by_key(&core, |source| source.core).unwrap_or_else(|index| {
            let source =
                Source { core, checkpoints: Checkpoints::default(), pending: VecDeque::new(), last: 0, safe: 0 };
            self.sources.insert(index, source);
            index
        });
        let Source { checkpoints, pending, last, .. } = &mut self.sources[index];
        self.published_position.take_if(|published| checkpoints.last_offset() <= *published);
        // The LSNs since its last batch belong to other cores, and need not wait for this one.
        if std::mem::replace(last, lsn) != lsn - 1 {
            checkpoints.push(lsn - 1, checkpoints.last_offset());
        }
        checkpoints.push(lsn, end.position);
        match pending.back_mut().filter(|last| last.end == end) {
            Some(last) => last.lsns = *last.lsns.start()..=lsn,
            None => pending.push_back(Pending { lsns: lsn..=lsn, end, since_ms: now_ms }),
        }
    }

    /// Publishes the batches whose ends are safe. Returns the cores that must be woken.
    #[inline]
    pub fn publish_safe(&mut self, positions: &dyn SharedPositions, is_safe: impl Fn(FilePoint) -> bool) -> CoreSet {
        let mut woken = CoreSet::default();
        for source in self.sources.iter_mut().filter(|source| !source.pending.is_empty()) {
            let ended = std::iter::from_fn(|| source.pending.pop_front_if(|batches| is_safe(batches.end))).last();
            let before_next = source.pending.front().map(|next| next.lsns.start() - 1);
            if let Some(safe) = before_next.or(ended.map(|last| *last.lsns.end())).filter(|safe| *safe > source.safe) {
                source.safe = safe;
                woken.extend(positions.publish_safe(source.core, safe));
            }
        }
        woken
    }

    /// Publishes the batches that end at or before `durable_position` as durable.
    #[inline]
    pub fn publish_durable(&mut self, positions: &dyn SharedPositions, durable_position: u64) {
        if self.published_position.replace(durable_position) != Some(durable_position) {
            self.publish_checkpoints(positions, durable_position);
        }
    }

    fn publish_checkpoints(&mut self, positions: &dyn SharedPositions, durable_position: u64) {
        for Source { core, checkpoints, .. } in &mut self.sources {
            positions.publish_durable(*core, checkpoints.number_at(durable_position));
            checkpoints.forget_before(durable_position);
        }
    }

    /// Whether a batch with at most this LSN is not safe.
    #[inline]
    pub fn has_pending_up_to(&self, lsn: u64) -> bool {
        self.sources.iter().filter_map(|source| source.pending.front()).any(|batches| *batches.lsns.start() <= lsn)
    }

    /// Since when the oldest batch waits that is not safe, in monotonic milliseconds. `None` if all are safe.
    pub fn waiting_since_ms(&self) -> Option<u64> {
        self.sources.iter().filter_map(|source| Some(source.pending.front()?.since_ms)).min()
    }
}
