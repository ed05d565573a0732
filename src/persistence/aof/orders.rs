//! What core 0 and the recorder of a core tell each other.

use std::fs::File;

use bytes::Bytes;

use crate::base::core_id::CoreId;

/// Who wants to know when everything is durable that has been recorded so far (WAITAOF).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker {
    pub core: CoreId,
    pub ticket: u32,
}

/// An incremental file that a core writes to. A simulation has another `F`.
#[derive(Debug)]
pub struct AppendFile<F = File> {
    pub file: F,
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

/// What a core's recorder is told to do at the end of a turn.
pub enum Order<F = File> {
    /// Go on with this file: what is recorded from this position of the journal on belongs there.
    Open { file: Box<AppendFile<F>>, position: u64 },
    /// What is recorded from this position of the journal on belongs to a file that comes later.
    Begin { position: u64 },
    /// The next of the files that bytes wait for. `replaces`: nothing that was recorded before it is needed any more.
    File { file: Box<AppendFile<F>>, replaces: bool },
    /// The next of the files that bytes wait for is not to be: they go on in the one before it.
    GoBack,
    /// These bytes are the last of the file; what follows this position of the journal belongs to the next, which comes later.
    Switch { last: Vec<Bytes>, position: u64 },
    /// Somebody waits for the journal to be safe up to this position: `everysec` does not wait for the second.
    SyncUntil(u64),
    /// A base of so many bytes has taken the place of all files before the one written to.
    Rebased { base_bytes: u64 },
    /// Nothing more is recorded.
    End,
}

/// What the recorder of a core is sent.
pub enum RecorderMessage {
    /// The node starts. The receiver records its changes in this file.
    Open(Box<AppendFile>),
    /// It counts only if the recorder began at the cut with this number.
    Order {
        begun_at: u64,
        order: Order,
    },
    /// The receiver sends `Durable` when everything that it has recorded so far is on the disk.
    AwaitDurable {
        asker: Asker,
        /// It begins an fsync for that at once, whatever `appendfsync` says.
        is_urgent: bool,
    },
    /// The receiver sends `Durable` when everything that it has recorded so far is as safe as a reply needs it.
    AwaitSafe(Asker),
    Durable {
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
    /// All that it had recorded before the switch of this number is on the disk.
    IsSafe { number: u64 },
    /// Its file cannot be written, for this reason, or can be again.
    Failure(Option<String>),
    /// Its buffer has reached its limit, or is below it again.
    IsFull(bool),
    /// The size of its file, now and at the last rewrite.
    Size { size_bytes: u64, base_bytes: u64 },
    /// Its file may have lost bytes that were written with `appendfsync no`.
    HasDoubts,
    /// It records nothing any more, and has done what it could.
    Closed,
}
