//! Every core's part in the migrations that take slots away: its walks, and what it has for the targets.
//!
//! A walk writes commands to the job's tap in the journal. What changes in slots that are through follows them there.

use std::collections::VecDeque;

use super::MigrationMessage;
use super::walk::{Means, SlotWalk};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::base::tally::Tally;
use crate::engine::core::Core;
use crate::persistence::aof::format::ValueWriter;

/// A walk stops while so many bytes of its core are not sent. What is recorded does not stop.
pub const WINDOW_BYTES: usize = 2 << 20;

/// One core's part in one job.
struct Export {
    job: HexId,
    /// Slots whose walk has not begun.
    slots: VecDeque<Slot>,
    walk: Option<SlotWalk>,
    writer: ValueWriter,
    /// Keys in the bytes for the target, since core 0 was last told.
    keys: u64,
    unsent_bytes: usize,
    /// Core 0 knows that all walks have ended.
    has_told: bool,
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
        let slots = slots.iter().filter(|slot| core.owners.owner(*slot) == core.id).collect();
        core.set_tap(job, true);
        let writer = ValueWriter::default();
        self.exports.push(Export { job, slots, walk: None, writer, keys: 0, unsent_bytes: 0, has_told: false });
    }

    /// Nothing more is wanted of this job.
    pub fn stop(&mut self, core: &mut Core, job: HexId) {
        let Some(at) = self.exports.iter().position(|export| export.job == job) else { return };
        if self.exports.remove(at).walk.is_some() {
            core.keyspace.note_touched_of(None);
        }
        core.set_tap(job, false);
        self.marks.forget(job);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.exports.is_empty()
    }

    /// Whether a walk can go on.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.exports.iter().find(|export| export.walks()).is_some_and(|export| export.unsent_bytes < WINDOW_BYTES)
    }

    /// Walks a little. Returns false if no walk can go on. The jobs walk one after the other, because the keyspace notes
    /// the changes of one slot at a time.
    pub fn step(&mut self, core: &mut Core) -> bool {
        let Some(export) = self.exports.iter_mut().find(|export| export.walks()) else { return false };
        let untaken_bytes = core.journal.tap_of(&export.job).map_or(0, |tap| tap.output.len_bytes());
        let has_room = export.unsent_bytes + untaken_bytes < WINDOW_BYTES;
        if has_room {
            export.step(core);
        }
        has_room
    }

    /// Returns what core 0 must be sent: the bytes for the targets, and the ends of walks. `B` is a buffer.
    pub fn take_news<B: From<Vec<u8>>>(&mut self, core: &mut Core) -> Vec<MigrationMessage<B>> {
        let mut news = Vec::new();
        for export in &mut self.exports {
            let job = export.job;
            let Some(tap) = core.journal.tap_of(&job) else { continue };
            if tap.output.len_bytes() > 0 {
                let mut bytes = tap.output.take();
                // They may wait for long.
                bytes.shrink_to_fit();
                export.unsent_bytes += bytes.len();
                news.push(MigrationMessage::Chunk { job, bytes: bytes.into(), keys: std::mem::take(&mut export.keys) });
            }
            if !export.walks() && !std::mem::replace(&mut export.has_told, true) {
                news.push(MigrationMessage::WalkEnds(job));
            }
        }
        news
    }

    /// So many of this core's bytes have been sent.
    pub fn sent(&mut self, job: HexId, bytes: usize) {
        if let Some(export) = self.exports.iter_mut().find(|export| export.job == job) {
            export.unsent_bytes = export.unsent_bytes.saturating_sub(bytes);
        }
    }

    /// A core sends no more writes for the slots of a job. When none does, this core has everything that there will be.
    /// Returns what core 0 must be sent then.
    pub fn marked<B: From<Vec<u8>>>(&mut self, core: &mut Core, job: HexId) -> Vec<MigrationMessage<B>> {
        if !self.marks.is_last(job, core.facts.cores_count) || self.exports.iter().all(|export| export.job != job) {
            return Vec::new();
        }
        let mut news = self.take_news(core);
        if let Some(tap) = core.journal.tap_of(&job) {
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

    fn step(&mut self, core: &mut Core) {
        let Some(tap) = core.journal.tap_of(&self.job) else {
            self.slots.clear();
            self.walk = None;
            return;
        };
        if self.walk.is_none() {
            self.walk = self.slots.pop_front().map(|slot| SlotWalk::new(slot, &core.keyspace));
            core.keyspace.note_touched_of(self.walk.as_ref().map(|walk| walk.slot));
        }
        let Some(walk) = &mut self.walk else { return };
        let (writer, followed, out) = (&mut self.writer, &mut tap.followed, &mut tap.output);
        let goes_on = walk.step(&mut Means { keyspace: &mut core.keyspace, followed, writer, out });
        self.keys += std::mem::take(&mut walk.keys);
        if !goes_on {
            tap.slots.insert(walk.slot);
            self.walk = None;
            core.keyspace.note_touched_of(None);
        }
    }
}
