//! Finds which batches of writes an fsync has covered, and enters them on the board (`engine::stamps`).

use std::ops::RangeInclusive;

use crate::base::checkpoints::Checkpoints;
use crate::base::core_id::CoreId;
use crate::engine::stamps::StampBoard;

/// Where the batches end in the journal of the core that writes a file.
#[derive(Default)]
pub(super) struct FileReceipts {
    /// For each core whose records go to this file: the own one, and those that relay. Sorted by core.
    sources: Vec<(CoreId, Checkpoints)>,
    /// The durable position for which the board is up to date.
    entered_position: Option<u64>,
}

impl FileReceipts {
    /// Notes that the batches of `source` with these numbers end at or before `position`.
    pub fn add(&mut self, source: CoreId, numbers: RangeInclusive<u64>, position: u64) {
        let index = self.sources.binary_search_by_key(&source, |(core, _)| *core).unwrap_or_else(|index| {
            self.sources.insert(index, (source, Checkpoints::default()));
            index
        });
        let checkpoints = &mut self.sources[index].1;
        self.entered_position.take_if(|entered| checkpoints.last_offset() <= *entered);
        // The numbers since its last batch belong to other cores, and need not wait for this one.
        checkpoints.push(numbers.start() - 1, checkpoints.last_offset());
        checkpoints.push(*numbers.end(), position);
    }

    /// Enters the batches that end at or before `durable_position`.
    pub fn enter(&mut self, board: &dyn StampBoard, durable_position: u64) {
        if self.entered_position.replace(durable_position) == Some(durable_position) {
            return;
        }
        for (source, checkpoints) in &mut self.sources {
            board.enter_synced(*source, checkpoints.number_at(durable_position));
            checkpoints.forget_before(durable_position);
        }
    }
}
