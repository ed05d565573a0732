//! Whether the append-only files have every write that their node has acknowledged. In a cluster, a primary whose files
//! may lack some looks for a replica that has them (`base::leadership`).
//!
//! A write is in the kernel before its reply leaves. So the files are complete unless the machine has restarted without
//! a `clean_stop`, something other than the node has shortened or replaced them, or they have a `marker`.

use std::fs::Metadata;
use std::time::{Duration, SystemTime};

use nix::time::{ClockId, clock_gettime};

use super::{Contents, DataFile, Flaw};
use crate::base::leadership::Files;
use crate::persistence::aof::format::LastMarks;
use crate::runtime::features::aof::clean_stop::Note;
use crate::runtime::features::aof::marker::Gap;

/// When a process is killed within a `write`, Linux stops at a multiple of this size.
const PAGE_BYTES: u64 = 4096;

/// What nodes.conf tells of the node's last run.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastRun {
    /// The machine has restarted since. With `None` the times of the files decide, which a wrong clock or another machine
    /// misleads.
    pub has_rebooted: Option<bool>,
    /// The node has stopped normally as one of several members of an in-sync set. Files without a `clean_stop` are then not
    /// those that it has left, and another member has the data.
    pub has_stopped_beside_others: bool,
}

/// What a node tells about its files when the copies of its shard are compared.
pub struct Completeness {
    pub files: Files,
    /// The marks of the replication offset that hold.
    pub marks: LastMarks,
    /// What the files may lack, by the evidence of this start alone.
    pub found_gap: Option<Gap>,
}

impl Contents {
    /// Judges the files after they have been loaded. With `syncs_each_write`, each write was on the disk before its reply
    /// left. `marked_gap` is what the marker says, and `exact_marks` what the offset file says.
    pub fn judge(
        &self,
        last_run: LastRun,
        syncs_each_write: bool,
        marked_gap: Option<Gap>,
        exact_marks: Option<LastMarks>,
    ) -> Completeness {
        let is_damaged = self.ends.iter().any(|(_, end)| matches!(end.flaw, Flaw::Damaged { .. }));
        let whole = self.marks.completed();
        if self.note == Note::Rewound && !is_damaged {
            return Completeness { files: Files::Rewound, marks: whole.without_limit(), found_gap: None };
        }
        let has_rebooted =
            last_run.has_rebooted.unwrap_or_else(|| self.files.iter().all(|file| file.is_from_earlier_boot));
        let is_replaced = self.note == Note::Missing && last_run.has_stopped_beside_others;
        let is_shortened = self.note == Note::Shortened
            || self
                .ends
                .iter()
                .any(|(file, end)| file.is_incremental() && !file.crash_explains(end.flaw, has_rebooted));
        let found_gap = if is_damaged || is_replaced || is_shortened {
            Some(Gap::Damage)
        } else {
            (has_rebooted && !syncs_each_write && self.note != Note::Right).then_some(Gap::LastWrites)
        };
        // A node writes no marks while it shuts down.
        let whole = exact_marks.unwrap_or(if self.note == Note::Right { whole.without_limit() } else { whole });
        let (files, marks) = match marked_gap.max(found_gap) {
            None => (Files::Complete(whole.extent()), whole),
            Some(Gap::LastWrites) => (Files::Incomplete(self.marks.extent()), self.marks),
            Some(Gap::Damage) => (Files::Incomplete(None), LastMarks::default()),
            Some(Gap::Everything) => (Files::Absent { are_expected: true }, LastMarks::default()),
        };
        Completeness { files, marks, found_gap }
    }
}

impl DataFile {
    /// Whether something other than a crash may have caused the flaw, so that any acknowledged write may be lost. This is
    /// for a tool, which knows nothing of the node's last run.
    pub fn seems_tampered_with(&self, flaw: Flaw) -> bool {
        !self.crash_explains(flaw, self.is_from_earlier_boot)
    }

    /// Whether a kill, or with `has_rebooted` a loss of power, can have left the file with this flaw.
    fn crash_explains(&self, flaw: Flaw, has_rebooted: bool) -> bool {
        match flaw {
            Flaw::Damaged { .. } => false,
            Flaw::MissingPart => true,
            Flaw::TornCommand | Flaw::TornTransaction | Flaw::Orphaned => {
                has_rebooted || self.bytes.is_multiple_of(PAGE_BYTES)
            }
        }
    }
}

/// Whether the file has not been written since the machine started.
pub(super) fn is_from_earlier_boot(file: &Metadata) -> bool {
    file.modified().ok().zip(boot_time()).is_some_and(|(modified, boot)| modified < boot)
}

fn boot_time() -> Option<SystemTime> {
    SystemTime::now().checked_sub(Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).ok()?))
}
