//! Brings keys that are about to be deleted into the node's snapshot (core 0). `replacement` and `seizure` decide whether that is needed.
//!
//! ```text
//! Counting    each core says whether it has such keys, and how many changes it has made
//! Counted     the caller decides
//! Measuring   a thread looks whether the snapshot has the keys already, and whether the disk has room
//! Saving      a snapshot with those changes is written
//! ```
//!
//! What cannot be saved is logged, and nothing waits for it.

use super::{SnapshotsDriver, own_files, register_and_ask, state, state_mut};
use crate::base::slot::SlotSet;
use crate::persistence::snapshots::cut::{Count, SnapshotMessage};
use crate::persistence::snapshots::saving::SaveFor;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::{Driver, FirstHost, Host};

/// One attempt.
pub(super) struct Rescue {
    /// The sum of what the cores have said so far.
    count: Count,
    stage: Stage,
    /// Why the keys are in danger, as a sentence for the log.
    danger: &'static str,
}

enum Stage {
    Counting {
        cores_left: usize,
    },
    Counted,
    Measuring(Task<Finding>),
    Due,
    /// The number of the last snapshot before this one.
    Saving {
        last_number: u64,
    },
    Over,
}

enum Finding {
    Saved,
    Room,
    NoRoom,
}

impl Rescue {
    /// Asks all cores for their keys of `slots`, or for any keys.
    pub fn begin(host: &mut impl FirstHost, slots: Option<&SlotSet>, danger: &'static str) -> Rescue {
        state_mut(host).rescues_count += 1;
        let number = state_mut(host).rescues_count;
        let question = || SnapshotMessage::Count { number, slots: slots.cloned().map(Box::new) };
        SnapshotsDriver::send_to_others(host, question);
        let stage = match host.core().view.facts.cores_count - 1 {
            0 => Stage::Counted,
            cores_left => Stage::Counting { cores_left },
        };
        Rescue { count: count(host, number, slots), stage, danger }
    }

    /// Takes a core's answer, unless that is for another attempt.
    pub fn add(&mut self, count: Count) {
        let Stage::Counting { cores_left } = &mut self.stage else { return };
        if count.number == self.count.number {
            self.count.changes += count.changes;
            self.count.has_keys |= count.has_keys;
            *cores_left -= 1;
            if *cores_left == 0 {
                self.stage = Stage::Counted;
            }
        }
    }

    /// Returns what all cores have, once. The attempt is over then, unless the caller goes on with [`Rescue::save`].
    pub fn take_count(&mut self) -> Option<Count> {
        matches!(self.stage, Stage::Counted).then(|| self.stage = Stage::Over).map(|()| self.count)
    }

    /// Saves the keys, if the node has files and keeps copies, and its snapshot lacks any change.
    pub fn save(&mut self, host: &mut impl FirstHost) {
        let core = host.core_mut();
        if !(core.view.config.is_persistent() && core.view.config.set_aside_data && core.has_whole_data()) {
            return;
        }
        let own_bytes = core.memory.allocated_bytes();
        let data_bytes = u64::try_from(core.memory.ledger().settle(own_bytes)).unwrap_or(0);
        let copies = own_files::copies(host);
        let persistence = &host.node().persistence;
        // What append-only files have brought back is no change.
        let has_changed = persistence.saving.unsaved(self.count.changes) > 0
            || persistence.append_only.has_used(&host.core().view.config);
        let is_latest = state(host).own_files.snapshot.is_latest(&host.core().view.config);
        let measure = move || match () {
            () if !has_changed && is_latest() => Finding::Saved,
            () if copies.has_room(data_bytes) => Finding::Room,
            () => Finding::NoRoom,
        };
        self.stage = Stage::Measuring(disk::run(host, Queue::Data, measure));
    }

    /// Whether it only waits for the end of another snapshot.
    pub fn is_due(&self) -> bool {
        matches!(self.stage, Stage::Due)
    }

    /// Takes the next steps. Returns true if the attempt is over.
    pub fn advance(&mut self, host: &mut impl FirstHost) -> bool {
        let saving = &host.node().persistence.saving;
        self.stage = match &self.stage {
            Stage::Over => return true,
            Stage::Counting { .. } | Stage::Counted => return false,
            Stage::Measuring(task) => match task.poll() {
                None => return false,
                Some(Finding::Saved) => Stage::Over,
                Some(Finding::Room) => Stage::Due,
                Some(Finding::NoRoom) => {
                    self.give_up("the free space does not exceed twice the size of the node's files")
                }
            },
            Stage::Due if saving.is_under_way() => return false,
            Stage::Due => {
                let last_number = saving.last_number();
                tracing::warn!("{}. Saving them first...", self.danger);
                register_and_ask(host, SaveFor::Foreground);
                Stage::Saving { last_number }
            }
            Stage::Saving { last_number } => match saving.outcome_after(*last_number) {
                None if saving.is_under_way() => return false,
                Some(true) => Stage::Over,
                _ => self.give_up("the snapshot has failed"),
            },
        };
        self.advance(host)
    }

    fn give_up(&self, why: &str) -> Stage {
        tracing::warn!("{}. They cannot be kept, because {why}", self.danger);
        Stage::Over
    }
}

/// What this core has (any core).
pub(super) fn count(host: &impl Host, number: u64, slots: Option<&SlotSet>) -> Count {
    let keyspace = &host.core().keyspace;
    let has_keys = slots.map_or_else(|| keyspace.total_len() > 0, |slots| !keyspace.used_slots(slots).is_empty());
    Count { number, changes: keyspace.stats.dirty, has_keys }
}
