//! Decides what a folder of append-only files holds: where the usable data of each file end, and why.
//!
//! The start of a node (`start`) and `check-aof` both call [`inspect`]. Before that, the start and `check-aof --fix` complete
//! the files from their tails (`tail::recovery`). Nothing here changes a file. `repair` does.
//!
//! `inspect` reads no commands, because a start must read them only once. Whoever reads them passes them through a
//! [`Scanner`], which finds the flaws among them. `completeness` then judges the folder as a whole, for the comparison
//! with the other copies of the shard.

mod completeness;
mod orphans;
mod scanner;
mod spanning;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use super::clean_stop::{self, Note};
use super::file_set::FileSet;
use crate::base::folder::reason;
use crate::persistence::aof::format::{FileEnd, FileEntry, LastMarks, UnitMark};

pub use completeness::{Completeness, LastRun};
pub use scanner::{Item, ScanWindow, Scanner};
pub use spanning::SpanningRecords;

/// Why the usable data of a file end before the file does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The file ends within a command.
    TornCommand,
    /// The file ends between `MULTI` and `EXEC`. The usable data end before the `MULTI`.
    TornTransaction,
    /// Another file lacks its part of an atomic record of several cores. The usable data end before this file's part of
    /// that record, or before the first record that builds on it.
    MissingPart,
    /// The file builds on bytes that an earlier file has lost. None of its data are usable.
    Orphaned,
    /// The bytes at this offset of the file are no command.
    Damaged { offset: u64, reason: &'static str },
}

/// Where the usable data of a file with a flaw end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// From the start of the file to the end of the last usable atomic record.
    pub usable_bytes: u64,
    pub flaw: Flaw,
}

/// The base or an incremental file, as it was when it was inspected.
#[derive(Debug, Default)]
pub struct DataFile {
    pub path: PathBuf,
    /// The name in the manifest, for the log.
    pub name: String,
    /// The number of an incremental file.
    pub sequence: Option<u64>,
    pub bytes: u64,
    /// The core that wrote the file until the node ended, if one did.
    pub writer: Option<usize>,
    /// A crash can have torn the file. Otherwise later files build on all of it, and it must not be truncated.
    pub may_be_torn: bool,
    /// See [`Flaw::Orphaned`].
    pub is_orphaned: bool,
    /// The ends of the files that this one builds on, if these were not durable when it was written.
    predecessors: Vec<FileEnd>,
    /// The file has not been written since the machine started.
    is_from_earlier_boot: bool,
    /// Why the system cannot tell the size of the file.
    stat_error: Option<String>,
}

/// What a folder holds.
#[derive(Default)]
pub struct Contents {
    /// In the order in which they are loaded.
    pub files: Vec<Arc<DataFile>>,
    /// A line for the operator, if a file could not be examined. The other facts may be wrong then.
    pub unreadable: Option<String>,
    /// What the note of a clean stop says about the files.
    pub note: Note,
    /// Another program has gone on with the files since the crash, and its writes build on all that they have.
    were_continued: bool,

    // A start adds the rest while it loads the commands.
    /// The files that have a flaw, in the order in which the flaws were found.
    pub ends: Vec<(Arc<DataFile>, End)>,
    /// The marks that must be appended, because atomic records that lack a part stay.
    pub settlements: Vec<UnitMark>,
    /// The last marks of the replication offset.
    pub marks: LastMarks,
    /// The cores must not append to the files that they wrote last.
    pub needs_new_files: bool,
}

/// Finds out what the files of `set` hold, as far as that is possible without reading their commands.
pub fn inspect(set: FileSet<'_>) -> Contents {
    let manifest = set.manifest;
    let examine = |entry: &FileEntry| DataFile {
        name: String::from_utf8_lossy(&entry.name).into_owned(),
        ..DataFile::single(set.path_of(entry))
    };
    let base = manifest.base.as_ref().map(|entry| match manifest.increments.is_empty() {
        // A base that stands alone is like the single file of an old server.
        true => examine(entry),
        false => DataFile { writer: None, may_be_torn: false, ..examine(entry) },
    });
    let mut increments: Vec<DataFile> = manifest.increments.iter().map(examine).collect();
    let is_empty: Vec<bool> = increments.iter().map(|file| file.bytes == 0 && file.stat_error.is_none()).collect();
    // A manifest without a seal is that of a stock server, which has one writer.
    let written_from = increments.len().saturating_sub(manifest.writers.unwrap_or(1));
    for (at, (file, entry)) in increments.iter_mut().zip(&manifest.increments).enumerate() {
        file.sequence = Some(entry.sequence);
        file.writer = at.checked_sub(written_from);
        file.may_be_torn = manifest.may_be_torn(at, |at| is_empty[at]);
    }
    let read_error = manifest.switching_from.and_then(|from| orphans::find(&mut increments, from).err());
    let files: Vec<Arc<DataFile>> = base.into_iter().chain(increments).map(Arc::new).collect();
    let stat_error = files.iter().find_map(|file| {
        Some(format!("Unable to obtain the AOF file {} length. stat: {}", file.name, file.stat_error.as_ref()?))
    });
    let note = clean_stop::read(set);
    // Redis 8 writes the manifest anew, and earlier releases leave a note when they stop.
    let were_continued = manifest.writers.is_none() || matches!(note, Note::Right | Note::Rewound);
    Contents { files, unreadable: read_error.or(stat_error), note, were_continued, ..Contents::default() }
}

impl Contents {
    /// Whether a file whose data are usable builds on more than the first `kept_bytes` of `file`.
    pub fn builds_on_more(&self, file: &DataFile, kept_bytes: u64) -> bool {
        let mut needed = self.files.iter().filter(|later| !later.is_orphaned).flat_map(|later| &later.predecessors);
        needed.any(|end| Some(end.sequence) == file.sequence && end.length_bytes > kept_bytes)
    }
}

impl DataFile {
    /// Examines a file that has all data of its node, like the one of Redis before 7.
    pub fn single(path: PathBuf) -> DataFile {
        let found = fs::metadata(&path);
        DataFile {
            path,
            bytes: found.as_ref().map_or(0, fs::Metadata::len),
            writer: Some(0),
            may_be_torn: true,
            is_from_earlier_boot: found.as_ref().is_ok_and(completeness::is_from_earlier_boot),
            stat_error: found.err().map(|error| reason(&error)),
            ..DataFile::default()
        }
    }

    pub fn is_incremental(&self) -> bool {
        self.sequence.is_some()
    }

    fn unreadable(&self, error: &std::io::Error) -> String {
        format!("Can't read the AOF file {}: {}", self.path.display(), reason(error))
    }
}
