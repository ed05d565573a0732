//! The append-only files at work: `folder` has the files and their manifest, once per node, and holds their `lock`; `writer`
//! brings what a core has recorded into its own incremental files, and keeps it in a `backlog` until it is safe.

mod backlog;
pub mod folder;
pub mod lock;
mod owner;
pub mod writer;

use std::path::PathBuf;

use crate::base::core_id::CoreId;
use crate::persistence::append_only::DiskFault;

pub use folder::{AppendFile, Folder, Loaded};
pub use writer::Writer;

/// Why a core has gone on to another file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchKind {
    /// What came before will be in the base of a rewrite.
    Cut,
    /// What came before was removed.
    Flush,
    /// Slots have come from another core, in the relocation of this number: what follows must stand behind that core's file.
    HandOver(u64),
}

/// Work on the folder, done by a thread of its own.
#[derive(Clone)]
pub enum FolderJob {
    /// Files for these cores, behind all others. Without `is_named` no manifest names them before there is a base.
    Add { cores: Vec<CoreId>, is_named: bool },
    /// This snapshot becomes the base: incremental files before the number `first` are not needed. These cores get files, too.
    Rebase { written: PathBuf, first: u64, cores: Vec<CoreId> },
    /// These bytes become the base, with new files for these cores, which are all: nothing else is needed.
    Replace { base: Vec<u8>, cores: Vec<CoreId> },
    /// `aof-disable-auto-gc` is this now: files that are no longer needed stay, or go.
    KeepHistory(bool),
    /// Files that no manifest names are of no use.
    ClearAway,
}

/// What a core's writer is told to do at the end of a turn.
pub enum Order {
    /// Go on with this file: what is recorded from this position of the journal on belongs there.
    Open { file: Box<AppendFile>, position: u64 },
    /// What is recorded from this position of the journal on belongs to a file that comes later.
    Begin { position: u64 },
    /// The next of the files that bytes wait for. `replaces`: nothing that was recorded before it is needed any more.
    File { file: Box<AppendFile>, replaces: bool },
    /// The next of the files that bytes wait for is not to be: they go on in the one before it.
    GoBack,
    /// These bytes are the last of the file; what follows this position of the journal belongs to the next, which comes later.
    Switch { last: Vec<u8>, position: u64 },
    /// Somebody waits for the journal to be safe up to this position: `everysec` does not wait for the second.
    SyncUntil(u64),
    /// A base of so many bytes has taken the place of all files before the one written to.
    Rebased { base_bytes: u64 },
    /// Nothing more is recorded.
    End,
    /// The disk has a fault, for tests.
    Fault(DiskFault),
}

/// What a core tells core 0 of its files.
pub enum FileReport {
    /// It has gone on to another file, which is to be made. It counts these switches.
    Switched { kind: SwitchKind, number: u64 },
    /// All that it had recorded before the switch of this number is on the disk.
    IsSafe { number: u64 },
    /// Its file cannot be written, for this reason, or can be again.
    Failure(Option<String>),
    /// Its file may have lost bytes that were written with `appendfsync no`.
    HasDoubts,
    /// It records nothing any more, and has done what it could.
    Closed,
}
