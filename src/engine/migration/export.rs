//! Every core's part in the migrations that take slots away: its walks, and what it has for the targets.
//!
//! A walk writes commands to the job's tap in the journal. What changes in slots that are through follows them there.
//! It asks core 0 to hold the writes to a slot that it cannot get through otherwise.

use std::collections::VecDeque;

use super::MigrationMessage;
use super::walk::{Means, SlotWalk};
use crate::base::consumers::Consumer;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::base::tally::Tally;
use crate::engine::core::Core;
use crate::engine::memory::SnapshotRoom;
use crate::engine::view::NodeView;
use crate::engine::write_log::journal::Tap;
use crate::persistence::aof::format::{CopyRoom, NoRoom, ValueWriter};

/// The least and the most that [`window_bytes`] returns.
const WINDOW_BYTES_MIN: usize = 256 << 10;
const WINDOW_BYTES_MAX: usize = 2 << 20;
/// While a walk can go on, it collects so many bytes for a chunk. Each chunk may cost a turn of core 0 on both nodes.
const CHUNK_BYTES: usize = 96 << 10;

/// A walk stops while so many of its bytes are not sent. Those of clients' writes do not count: enough of them would
/// keep the window shut for ever.
pub fn window_bytes(view: &NodeView) -> usize {
    let node_bytes = usize::try_from(view.allowances().bytes_of(Consumer::SnapshotBuffers)).unwrap_or(usize::MAX);
    (node_bytes / view.owners.cores_count()).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
}

/// One core's part in one job.
struct Export {
    job: HexId,
    /// Slots whose walk has not begun.
    slots: VecDeque<Slot>,
    walk: Option<SlotWalk>,
    writer: ValueWriter,
    uses_bundles: bool,
    /// Keys in the bytes for the target, since core 0 was last told.
    keys: u64,
    /// What the walk has written and is not sent yet.
    unsent_bytes: usize,
    window_bytes: usize,
    /// Its part of each chunk that is not sent, and of the output that is no chunk yet.
    walked_in_chunks: VecDeque<usize>,
    walked_in_output: usize,
    /// Core 0 knows that all walks have ended.
    has_told: bool,
    /// They have ended for lack of room.
    has_failed: bool,
    /// The slot whose writes core 0 has been asked to hold.
    held_slot: Option<Slot>,
    /// By when the keys so far are due under `rdb-key-save-delay`, in monotonic microseconds.
    due_us: u64,
    /// The walk is ahead of that time, and waits for a tick.
    is_delayed: bool,
}

/// One core's part in all jobs.
#[derive(Default)]
pub struct Exports {
    exports: Vec<Export>,
    /// The cores that send no more writes for the slots of a job.
    marks: Tally<HexId>,
}

impl Exports {
    /// Begins to walk through those of the slots that this core owns.
    pub fn begin(&mut self, core: &mut Core, job: HexId, slots: &SlotSet) {
        let slots = slots.iter().filter(|slot| core.view.owners.owner(*slot) == core.view.id).collect();
        core.set_tap(job, true);
        self.exports.push(Export {
            job,
            slots,
            walk: None,
            writer: ValueWriter::default(),
            uses_bundles: false,
            keys: 0,
            unsent_bytes: 0,
            window_bytes: window_bytes(&core.view),
            walked_in_chunks: VecDeque::new(),
            walked_in_output: 0,
            has_told: false,
            has_failed: false,
            held_slot: None,
            due_us: core.time.clock.monotonic_us(),
            is_delayed: false,
        });
    }

    /// Nothing more is wanted of this job.
    pub fn stop(&mut self, core: &mut Core, job: HexId) {
        let Some(at) = self.exports.iter().position(|export| export.job == job) else { return };
        self.exports.remove(at).end_walk(core);
        core.set_tap(job, false);
        self.marks.forget(job);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.exports.is_empty()
    }

    /// Whether a walk can go on.
    #[inline]
    pub fn has_work(&self, view: &NodeView) -> bool {
        self.exports.iter().find(|export| export.walks()).is_some_and(|export| export.may_step(view))
    }

    /// Lets the walks go on that `rdb-key-save-delay` has held back long enough.
    pub fn tick(&mut self, core: &Core) {
        self.exports.iter_mut().for_each(|export| export.note_walked(core, 0));
    }

    /// Walks a little. Returns false if no walk can go on. The jobs walk one after the other, because the keyspace notes
    /// the changes of one slot at a time.
    pub fn step(&mut self, core: &mut Core) -> bool {
        let Some(export) = self.exports.iter_mut().find(|export| export.walks()) else { return false };
        let may_step = export.may_step(&core.view);
        if may_step {
            export.step(core);
        }
        may_step
    }

    /// Returns what core 0 must be sent: the bytes for the targets, the slots to hold, and the ends of walks. `B` is a
    /// buffer.
    pub fn take_news<B: From<Vec<u8>>, C>(&mut self, core: &mut Core) -> Vec<MigrationMessage<B, C>> {
        let mut news = Vec::new();
        for export in &mut self.exports {
            let job = export.job;
            // This cannot wait for a step, because the target may stand still.
            export.with_walk(core, SlotWalk::fit_into_room);
            let Some(tap) = core.log.journal.tap_of(&job) else { continue };
            let bytes_min = if export.walks() && export.may_step(&core.view) { CHUNK_BYTES } else { 1 };
            if tap.output.len_bytes() >= bytes_min || tap.output.has_shared_arguments() {
                let (mut bytes, shared) = tap.output.take();
                // They may wait for long.
                bytes.shrink_to_fit();
                export.walked_in_chunks.push_back(std::mem::take(&mut export.walked_in_output));
                let keys = std::mem::take(&mut export.keys);
                news.push(MigrationMessage::Chunk { job, bytes: bytes.into(), shared, keys });
            }
            let slot = export.slot_to_hold();
            if std::mem::replace(&mut export.held_slot, slot) != slot {
                news.push(MigrationMessage::Hold { job, slot });
            }
            if !export.walks() && !std::mem::replace(&mut export.has_told, true) {
                news.push(if export.has_failed {
                    MigrationMessage::NoRoom(job)
                } else {
                    MigrationMessage::WalkEnds(job)
                });
            }
        }
        news
    }

    /// The target of this job accepts bundles.
    pub fn use_bundles(&mut self, job: HexId) {
        self.exports.iter_mut().filter(|export| export.job == job).for_each(|export| export.uses_bundles = true);
    }

    /// This core's oldest chunk has been sent.
    pub fn sent(&mut self, job: HexId) {
        if let Some(export) = self.exports.iter_mut().find(|export| export.job == job) {
            export.unsent_bytes -= export.walked_in_chunks.pop_front().unwrap_or(0);
        }
    }

    /// A core sends no more writes for the slots of a job. When none does, this core has everything that there will be.
    /// Returns what core 0 must be sent then.
    pub fn marked<B: From<Vec<u8>>, C>(&mut self, core: &mut Core, job: HexId) -> Vec<MigrationMessage<B, C>> {
        if !self.marks.is_last(job, core.view.facts.cores_count) || self.exports.iter().all(|export| export.job != job)
        {
            return Vec::new();
        }
        let mut news = self.take_news(core);
        if let Some(tap) = core.log.journal.tap_of(&job) {
            // What expires from now on expires at the target as well.
            tap.slots.clear();
        }
        news.push(MigrationMessage::Quiet(job));
        news
    }
}

impl Export {
    fn walks(&self) -> bool {
        self.walk.is_some() || !self.slots.is_empty()
    }

    fn may_step(&self, view: &NodeView) -> bool {
        let is_held = |slot| view.migration.held.as_ref().is_some_and(|held| held.contains(slot));
        self.unsent_bytes < self.window_bytes && !self.is_delayed && self.slot_to_hold().is_none_or(is_held)
    }

    fn slot_to_hold(&self) -> Option<Slot> {
        self.walk.as_ref().filter(|walk| walk.needs_hold()).map(|walk| walk.slot)
    }

    /// Calls `work` if a walk is under way.
    fn with_walk<T>(&mut self, core: &mut Core, work: impl FnOnce(&mut SlotWalk, &mut Means<'_>) -> T) -> Option<T> {
        let walk = self.walk.as_mut()?;
        let Tap { kept, output: out, .. } = core.log.journal.tap_of(&self.job)?;
        let room = CopyRoom(&|bytes| !SnapshotRoom::is_exceeded_by(&core.memory, &core.view, bytes));
        Some(work(walk, &mut Means { keyspace: &mut core.keyspace, kept, writer: &mut self.writer, out, room }))
    }

    fn end_walk(&mut self, core: &mut Core) {
        if let Some(walk) = self.walk.take() {
            walk.end(&mut core.keyspace);
        }
    }

    /// Counts keys for the target. `rdb-key-save-delay` slows the walk as it slows a snapshot, for tests.
    fn note_walked(&mut self, core: &Core, keys: u64) {
        let delay_us = u64::try_from(core.view.config.rdb_key_save_delay).unwrap_or(0);
        self.keys += keys;
        self.due_us = self.due_us.saturating_add(keys.saturating_mul(delay_us));
        self.is_delayed = delay_us > 0 && self.due_us > core.time.clock.monotonic_us();
    }

    fn step(&mut self, core: &mut Core) {
        if self.walk.is_none() {
            self.walk = self.slots.pop_front().map(|slot| SlotWalk::new(slot, &core.keyspace));
            core.keyspace.note_touched_of(self.walk.as_ref().map(|walk| walk.slot));
        }
        let uses_bundles = self.uses_bundles;
        let walked = self.with_walk(core, |walk, means| {
            walk.uses_bundles = uses_bundles;
            let before_bytes = means.out.len_bytes();
            let outcome = walk.step(means);
            (outcome, means.out.len_bytes().saturating_sub(before_bytes))
        });
        let (Some((outcome, walked_bytes)), Some(walk), Some(tap)) =
            (walked, &mut self.walk, core.log.journal.tap_of(&self.job))
        else {
            self.slots.clear();
            return self.end_walk(core);
        };
        self.unsent_bytes += walked_bytes;
        self.walked_in_output += walked_bytes;
        let keys = std::mem::take(&mut walk.keys);
        match outcome {
            Ok(true) => {}
            Ok(false) => {
                tap.slots.insert(walk.slot);
                self.end_walk(core);
            }
            Err(NoRoom) => {
                drop(tap.output.take());
                self.has_failed = true;
                self.slots.clear();
                self.end_walk(core);
            }
        }
        self.note_walked(core, keys);
    }
}
