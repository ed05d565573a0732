//! Whether the append-only files from which a node starts have every write that it has acknowledged. In a cluster, a
//! primary whose files may lack some looks for a replica that has them (`base::leadership`).
//!
//! A write is in the kernel before its reply leaves. So the files are complete
//! unless the machine has restarted without a `clean_stop`, something other than the node has shortened or replaced them, or they
//! have a `marker`.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use nix::time::{ClockId, clock_gettime};

use super::clean_stop::Note;
use super::marker::{Gap, Marker};
use super::{Folder, Loaded, clean_stop};
use crate::base::leadership::Files;
use crate::config::{AppendFsync, Config};
use crate::persistence::aof::format::LastMarks;

/// When a process is killed within a `write`, Linux stops at a multiple of this size.
const PAGE_BYTES: u64 = 4096;

/// What nodes.conf tells of the node's last run.
#[derive(Clone, Copy, Debug, Default)]
pub struct LastRun {
    /// The machine has restarted since. `None` if that is not known.
    pub has_rebooted: Option<bool>,
    /// It has stopped normally as one of several members of an in-sync set. Files without a `clean_stop` are then not those
    /// that it has left, and another member has the data.
    pub has_stopped_beside_others: bool,
}

/// What is known of the files before the loading changes them.
pub struct Inspection {
    /// The sequence number and the bytes of each incremental file.
    increments: Vec<(u64, u64)>,
    /// No file has been written since the machine started.
    is_from_earlier_boot: bool,
    /// Each write was on the disk before its reply left, or before the node ended.
    is_synced: bool,
    expects_note: bool,
    marker: Option<Marker>,
}

impl Inspection {
    /// Reads the sizes and times of the files. Each has its sequence number if it is an incremental one.
    /// Where `has_rebooted` is not known, the times of the files decide, which a wrong clock or another machine misleads.
    pub fn new<'a>(
        files: impl Iterator<Item = (&'a Path, Option<u64>)>,
        config: &Config,
        last_run: LastRun,
    ) -> Inspection {
        let files: Vec<_> = files.filter_map(|(path, sequence)| Some((fs::metadata(path).ok()?, sequence))).collect();
        let modified = files.iter().filter_map(|(file, _)| file.modified().ok()).max();
        let is_older = || modified.zip(boot_time()).is_some_and(|(modified, boot)| modified < boot);
        Inspection {
            increments: files.iter().filter_map(|(file, sequence)| Some(((*sequence)?, file.len()))).collect(),
            is_from_earlier_boot: last_run.has_rebooted.unwrap_or_else(is_older),
            is_synced: config.appendfsync == AppendFsync::Always && !config.no_appendfsync_on_rewrite,
            expects_note: last_run.has_stopped_beside_others,
            marker: Marker::of(config),
        }
    }

    /// Judges the files after they have been loaded. If they may lack writes, marks them, because the evidence is gone
    /// once the node has cut their ends off or written to them. Also returns the marks that hold.
    pub fn judge(mut self, folder: &Folder, loaded: &Loaded) -> (Files, LastMarks) {
        let note = clean_stop::take(folder);
        if note == Note::Rewound && !loaded.had_corrupt_tail {
            return (Files::Rewound, loaded.marks.completed().without_limit());
        }
        let is_changed =
            note == Note::Shortened || note == Note::Missing && self.expects_note || loaded.had_corrupt_tail;
        let found = match self.is_from_earlier_boot {
            _ if is_changed => Some(Gap::Damage),
            true => (!self.is_synced && note != Note::Right).then_some(Gap::LastWrites),
            false => self.seem_shortened(loaded).then_some(Gap::Damage),
        };
        self.marker.iter_mut().zip(found).for_each(|(marker, gap)| marker.set(gap));
        let whole = loaded.marks.completed();
        // A node writes no marks while it shuts down.
        let whole = loaded.exact_marks.unwrap_or(if note == Note::Right { whole.without_limit() } else { whole });
        match self.marker.as_ref().and_then(Marker::gap).max(found) {
            None => (Files::Complete(whole.extent()), whole),
            Some(Gap::LastWrites) => (Files::Incomplete(loaded.marks.extent()), loaded.marks),
            Some(Gap::Damage) => (Files::Incomplete(None), LastMarks::default()),
            Some(Gap::Everything) => (Files::Absent { are_expected: true }, LastMarks::default()),
        }
    }

    /// Whether a file ends within a command, at a length that no kill leaves.
    fn seem_shortened(&self, loaded: &Loaded) -> bool {
        self.increments.iter().any(|(sequence, bytes)| {
            loaded.valid_bytes.iter().any(|(cut, _)| cut == sequence) && !bytes.is_multiple_of(PAGE_BYTES)
        })
    }
}

/// Whether something other than a kill or a loss of power may have cut this file within a command.
pub(super) fn may_be_shortened(file: &fs::Metadata) -> bool {
    let is_from_earlier_boot = file.modified().ok().zip(boot_time()).is_some_and(|(modified, boot)| modified < boot);
    !is_from_earlier_boot && !file.len().is_multiple_of(PAGE_BYTES)
}

fn boot_time() -> Option<SystemTime> {
    SystemTime::now().checked_sub(Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).ok()?))
}
