//! A core's part of a snapshot: its cut, the walk through its keyspace, and the chunks that go to core 0.
//!
//! The driver begins the cut, runs the walk as a background job, and sends the chunks. The encoded bytes are in
//! the [`Recorder`], which the keyspace owns until the walk ends.

use std::mem::take;

use super::output::{CHUNK_BYTES, Output, Piece, Recorder, new_buffer};
use crate::base::consumers::Consumer;
use crate::engine::core::Core;
use crate::engine::memory::SnapshotRoom;
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::persistence::snapshots::cut::{AtCut, Chunk, Cut};
use crate::runtime::process::allocator::Uncounted;

/// Encoded bytes of one core that wait to be written. The walk stops there; what writes hand out cannot.
pub const WINDOW_BYTES: usize = 2 << 20;
/// A core has this much, however small the allowance of all cores is.
const WINDOW_BYTES_MIN: usize = 256 << 10;
/// A window has room for at least so many chunks.
const CHUNKS_MIN: usize = 4;
/// Encoded bytes between two looks at the clock.
const STEP_BYTES: usize = 8 << 10;

/// Where one core stands in a snapshot.
#[derive(Default)]
pub struct CoreWalk {
    number: u64,
    is_under_way: bool,
    /// Somebody waits for the end.
    is_hurried: bool,
    /// Sent off and not yet written.
    unwritten_bytes: usize,
    window_bytes: usize,
    chunk_bytes: usize,
    /// Buffers that have come back.
    spare: Vec<Uncounted>,
    /// With `rdb-key-save-delay`: when the walk began.
    begun_us: u64,
    /// The delay leaves nothing to do before the next tick.
    is_delayed: bool,
    /// What is left is to clear it away, without any delay.
    is_abandoned: bool,
}

impl CoreWalk {
    /// The cut of this core: what is in the keyspace now is what the snapshot has.
    pub fn begin(&mut self, core: &mut Core, cut: Cut) -> AtCut {
        assert!(!self.is_under_way, "one snapshot at a time");
        let begun_us = core.time.clock.monotonic_us();
        let is_hurried = cut.plan.is_hurried;
        let node_bytes = core.view.allowances().bytes_of(Consumer::SnapshotBuffers) as usize;
        let window_bytes = (node_bytes / core.view.owners.cores_count()).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES);
        *self = CoreWalk {
            number: cut.number,
            is_under_way: true,
            window_bytes,
            chunk_bytes: CHUNK_BYTES.min(window_bytes / CHUNKS_MIN),
            is_hurried,
            begun_us,
            ..CoreWalk::default()
        };
        // A walk ends its last chunk, and a piece waits behind an open entry.
        SnapshotRoom::begin(&mut core.memory, (window_bytes + 2 * CHUNK_BYTES) * core.view.owners.cores_count());
        core.keyspace.begin_snapshot(Box::new(Recorder::new(&cut.plan)));
        AtCut::of(&core.keyspace)
    }

    pub fn is_under_way(&self) -> bool {
        self.is_under_way
    }

    /// `None` if a slice would not get on.
    #[inline]
    pub fn urgency(&self, core: &Core) -> Option<Urgency> {
        match () {
            () if !self.is_under_way => None,
            () if self.unwritten_bytes >= self.window_bytes => None,
            () if core.keyspace.is_snapshot_awaited() => Some(Urgency::Urgent),
            () if self.is_delayed => None,
            // Writes that cannot wait have made these copies.
            () if core.keyspace.has_snapshot_copies() && SnapshotRoom::shortage(&core.memory, &core.view).is_some() => {
                Some(Urgency::Urgent)
            }
            () => Some(if self.is_hurried { Urgency::Urgent } else { Urgency::High }),
        }
    }

    /// The memory of the encoded keys that are not written yet, and of the buffers for the next ones.
    pub fn memory_bytes(&self, core: &mut Core) -> usize {
        let behind_bytes = output(core).map_or(0, |output| output.behind_bytes());
        self.unwritten_bytes + self.spare.len() * self.chunk_bytes + behind_bytes
    }

    /// From now on somebody waits for the end.
    pub fn hurry(&mut self) {
        self.is_hurried = true;
    }

    /// The snapshot is given up: what is left to do is to clear it away, which takes slices too.
    pub fn abandon(&mut self, core: &mut Core, number: u64) {
        if self.number == number {
            self.unwritten_bytes = 0;
        }
        if self.is_under_way && self.number == number {
            core.keyspace.abandon_snapshot();
            (self.is_delayed, self.is_abandoned) = (false, true);
            self.is_hurried = true;
            self.spare = Vec::new();
        }
    }

    /// What was sent off in this buffer is on its way to the disk.
    pub fn written(&mut self, number: u64, mut buffer: Uncounted) {
        if self.number == number {
            self.unwritten_bytes = self.unwritten_bytes.saturating_sub(buffer.len());
            let is_usual = (self.chunk_bytes..=2 * self.chunk_bytes).contains(&buffer.capacity());
            if self.is_under_way && is_usual && self.spare.len() < self.window_bytes / self.chunk_bytes {
                buffer.change(Vec::clear);
                self.spare.push(buffer);
            }
        }
    }

    /// A tick: keys that `rdb-key-save-delay` has held back may come now, and what has come is shown.
    pub fn tick(&mut self, core: &mut Core) -> Vec<Chunk<Uncounted>> {
        self.is_delayed = false;
        output(core).filter(|output| output.has_any()).map_or_else(Vec::new, |output| self.take_chunks(output, false))
    }

    /// Walks on. Returns what there is to send off.
    pub fn work(&mut self, core: &mut Core, slice: TimeSlice) -> Vec<Chunk<Uncounted>> {
        if let Some(mut rest) = self.walk(core, slice) {
            self.is_under_way = false;
            return self.take_chunks(&mut rest, true);
        }
        self.take_full_chunks(core)
    }

    /// What writes and evictions hand out does not wait for the walk, which may stand still until its reader has got on:
    /// whoever bounds what waits for that reader has to see it.
    pub fn take_full_chunks(&mut self, core: &mut Core) -> Vec<Chunk<Uncounted>> {
        let full = output(core).filter(|output| output.has_enough(self.chunk_bytes));
        full.map_or_else(Vec::new, |output| self.take_chunks(output, false))
    }

    /// Walks for one slice. If the walk ends, returns the output that has not been sent off.
    fn walk(&mut self, core: &mut Core, slice: TimeSlice) -> Option<Output> {
        loop {
            let is_hurried = self.is_abandoned || core.keyspace.is_snapshot_awaited();
            let delay_us = if is_hurried { 0 } else { i64::from(core.view.config.rdb_key_save_delay) };
            self.is_delayed = delay_us != 0 && self.keys_due(core, delay_us) == 0;
            if self.is_delayed {
                return None;
            }
            let sink = core.keyspace.snapshot_slice(if delay_us != 0 { 1 } else { STEP_BYTES });
            if !core.keyspace.is_in_snapshot() {
                return Some(
                    sink.map_or_else(Output::default, |mut sink| take(&mut sink.downcast::<Recorder>().output)),
                );
            }
            let has_enough = output(core).is_some_and(|output| output.has_enough(self.chunk_bytes));
            if has_enough || !slice.lasts(&core.time.nanos) {
                return None;
            }
        }
    }

    /// How many more keys a delay of so many microseconds for each allows; of a negative one, so many keys for each
    /// microsecond.
    fn keys_due(&self, core: &mut Core, delay_us: i64) -> u64 {
        let elapsed_us = core.time.clock.monotonic_us().saturating_sub(self.begun_us);
        let factor = delay_us.unsigned_abs();
        let due = if delay_us > 0 { elapsed_us / factor } else { elapsed_us.saturating_mul(factor) };
        due.saturating_sub(output(core).map_or(0, |output| output.keys()))
    }

    fn take_chunks(&mut self, output: &mut Output, is_end: bool) -> Vec<Chunk<Uncounted>> {
        let buffer = if is_end {
            Uncounted::default()
        } else {
            self.spare.pop().unwrap_or_else(|| new_buffer(self.chunk_bytes))
        };
        let mut pieces = output.take(buffer);
        if is_end {
            assert!(pieces.last().is_none_or(|piece| !piece.is_open), "the last entry is complete");
            self.spare = Vec::new();
            pieces.resize_with(pieces.len().max(1), Piece::default);
        }
        self.unwritten_bytes += pieces.iter().map(|piece| piece.bytes.len()).sum::<usize>();
        let (number, count) = (self.number, pieces.len());
        let chunk = |(place, Piece { bytes, keys, is_open, .. })| Chunk {
            number,
            bytes,
            keys,
            is_open,
            is_last: is_end && place == count,
        };
        (1..).zip(pieces).map(chunk).collect()
    }
}

/// The bytes that the snapshot under way has encoded and not sent off. `None` without a snapshot, or if it was given up.
fn output(core: &mut Core) -> Option<&mut Output> {
    core.keyspace.snapshot_sink().map(|sink| &mut sink.downcast::<Recorder>().output)
}
