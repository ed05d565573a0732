//! Finds which batches of writes are safe, and which an fsync has covered, and enters them on the board (`engine::stamps`).

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use crate::base::checkpoints::Checkpoints;
use crate::base::core_id::{CoreId, CoreSet};
use crate::engine::stamps::StampBoard;
use crate::persistence::aof::recorder::Place;

/// Batches of one core that become safe together.
struct Pending {
    numbers: RangeInclusive<u64>,
    place: Place,
    /// When the first one has ended, in monotonic milliseconds.
    since_ms: u64,
}

/// The batches of one core.
struct Source {
    core: CoreId,
    /// Where they end in the journal.
    checkpoints: Checkpoints,
    /// Those that are not safe, the oldest first.
    pending: VecDeque<Pending>,
    /// The board has the batches up to this number as safe.
    safe: u64,
}

/// The batches that go to one core's file.
#[derive(Default)]
pub(super) struct FileReceipts {
    /// The own core, and those that relay. Sorted by core.
    sources: Vec<Source>,
    /// The durable position for which the board is up to date.
    entered_position: Option<u64>,
}

impl FileReceipts {
    /// Notes that the next batch of `core` has this number, and ends at or before `place`.
    pub fn add(&mut self, core: CoreId, number: u64, place: Place, now_ms: u64) {
        let index = self.sources.binary_search_by_key(&core, |source| source.core).unwrap_or_else(|index| {
            let source = Source { core, checkpoints: Checkpoints::default(), pending: VecDeque::new(), safe: 0 };
            self.sources.insert(index, source);
            index
        });
        let Source { checkpoints, pending, .. } = &mut self.sources[index];
        self.entered_position.take_if(|entered| checkpoints.last_offset() <= *entered);
        // The numbers since its last batch belong to other cores, and need not wait for this one.
        checkpoints.push(number - 1, checkpoints.last_offset());
        checkpoints.push(number, place.position);
        match pending.back_mut().filter(|last| last.place == place) {
            Some(last) => last.numbers = *last.numbers.start()..=number,
            None => pending.push_back(Pending { numbers: number..=number, place, since_ms: now_ms }),
        }
    }

    /// Enters the batches whose places are safe. Returns the cores that must be woken.
    pub fn enter_safe(&mut self, board: &dyn StampBoard, is_safe: impl Fn(Place) -> bool) -> CoreSet {
        let mut woken = CoreSet::default();
        for source in &mut self.sources {
            let ended = std::iter::from_fn(|| source.pending.pop_front_if(|batches| is_safe(batches.place))).last();
            let before_next = source.pending.front().map(|next| next.numbers.start() - 1);
            if let Some(safe) = before_next.or(ended.map(|last| *last.numbers.end())).filter(|safe| *safe > source.safe)
            {
                source.safe = safe;
                woken.extend(board.enter_safe(source.core, safe));
            }
        }
        woken
    }

    /// Whether a batch with at most this number is not safe.
    pub fn has_pending_up_to(&self, number: u64) -> bool {
        self.sources
            .iter()
            .filter_map(|source| source.pending.front())
            .any(|batches| *batches.numbers.start() <= number)
    }

    /// Since when the oldest batch waits that is not safe, in monotonic milliseconds. `None` if all are safe.
    pub fn waiting_since_ms(&self) -> Option<u64> {
        self.sources.iter().filter_map(|source| Some(source.pending.front()?.since_ms)).min()
    }

    /// Enters the batches that end at or before `durable_position`.
    pub fn enter_synced(&mut self, board: &dyn StampBoard, durable_position: u64) {
        if self.entered_position.replace(durable_position) == Some(durable_position) {
            return;
        }
        for Source { core, checkpoints, .. } in &mut self.sources {
            board.enter_synced(*core, checkpoints.number_at(durable_position));
            checkpoints.forget_before(durable_position);
        }
    }
}
