//! What core 0 and the write log of a core tell each other.

use std::fs::File;
use std::path::PathBuf;

use bytes::Bytes;

use super::books::FileSize;
use super::format::FileEnd;
use crate::base::core_id::CoreId;

/// How far records have come on their way to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// As far as `appendfsync` demands before a reply.
    Safe,
    /// An fsync has covered them.
    Durable,
    /// The same, and that fsync begins at once, whatever `appendfsync` says.
    DurableNow,
}

/// Who wants to know when everything that has been recorded so far has some [`Durability`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker {
    pub core: CoreId,
    pub ticket: u32,
}

/// An incremental file that a core writes to. A simulation has another `F`.
#[derive(Debug, Default)]
pub struct AppendFile<F = File> {
    pub file: F,
    /// Its folder and `appendfilename`.
    pub prefix: PathBuf,
    /// Its number in the manifest.
    pub sequence: u64,
    /// What is in it already; bytes are appended behind.
    pub length_bytes: u64,
    /// On core 0: the size of the files that come before those that are written to.
    pub before_bytes: u64,
}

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

/// A place in a core's records that another file builds on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// The core's switch of this number.
    Switch(u64),
    /// The core has given slots away in the relocation of this number.
    SlotsLeft(u64),
}

/// How a core's next file relates to the files before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Succession {
    /// Everything that it builds on is durable.
    Follows,
    /// A new base has everything that was recorded before it.
    Replaces,
    /// Its predecessors are written, but not durable. With `awaits_givers`, some of them belong to other cores, so the file
    /// gets no fsync before [`FileOrder::GiversAreDurable`].
    Overlaps { predecessors: Vec<FileEnd>, awaits_givers: bool },
}

/// What a core's write log is told to do at the end of a turn.
pub enum FileOrder<F = File> {
    /// Go on with this file: what is recorded from this position of the journal on belongs there.
    Open { file: Box<AppendFile<F>>, position: u64 },
    /// What is recorded from this position of the journal on belongs to a file that comes later.
    Begin { position: u64 },
    /// The next of the files that bytes wait for.
    File { file: Box<AppendFile<F>>, succession: Succession },
    /// The files of other cores that this core's file builds on are durable.
    GiversAreDurable,
    /// The next of the files that bytes wait for is not to be: they go on in the one before it.
    GoBack,
    /// These bytes end at this position of the journal, and are the last before the boundary. After a switch, what follows
    /// belongs to the next file, which comes later.
    Boundary { boundary: Boundary, last: Vec<Bytes>, position: u64 },
    /// Somebody waits for the journal to be safe up to this position: `everysec` does not wait for the second.
    SyncUntil(u64),
    /// A base of so many bytes has taken the place of all files with numbers below `first`.
    Rebased { base_bytes: u64, first: u64 },
    /// Nothing more is recorded.
    End,
}

/// What the write log of a core is sent.
pub enum FileMessage {
    /// The node starts. The receiver records its changes in this file.
    Open(Box<AppendFile>),
    /// It counts only if the receiver began to record at the snapshot point with this number.
    Order {
        begun_at: u64,
        order: FileOrder,
    },
    /// The receiver answers when everything that it has recorded so far has this durability.
    Ask(Asker, Durability),
    Answer {
        ticket: u32,
        has_files: bool,
    },
}

/// What a core tells core 0 of its files.
#[derive(Debug)]
pub enum FileReport {
    /// It records in the file that it was given with the loaded data.
    Opened,
    /// It has gone on to another file, which is to be made. It counts these switches.
    Switched { kind: SwitchKind, number: u64 },
    /// Its records before the boundary are in the kernel, and end there. Not sent if they are durable already.
    IsWritten(Boundary, FileEnd),
    /// Its records before the boundary are on the disk.
    IsDurable(Boundary),
    /// Its file cannot be written, for this reason, or can be again.
    Failure(Option<String>),
    /// Its buffer has reached its limit, or is below it again.
    IsFull(bool),
    /// Its disk has made no progress for too long, or makes progress again.
    IsHung(bool),
    /// The size of its file, now and at the last rewrite.
    Size(FileSize),
    /// Its file may have lost bytes that it cannot write again.
    HasDoubts,
    /// It records nothing any more, and has done what it could.
    Closed,
}
