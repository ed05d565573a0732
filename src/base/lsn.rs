//! Log sequence numbers (LSNs), and the conditions on them that replies wait for. `engine::write_log` gives them out.

use super::core_id::{CoreId, CoreSet};

/// The log sequence number of a batch of writes. Replication and the append-only files count batches separately, because
/// either can be on without the other. Both counts are node-wide. A count of 0 means that the batch is not recorded there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lsn {
    pub replication: u64,
    pub file: u64,
}

impl Lsn {
    /// The number of all writes that were made while nobody recorded them. Every snapshot or base since has them.
    pub const UNRECORDED: u64 = 1;

    /// Nothing was written, so every replica and file will do.
    pub const NONE: Lsn = Lsn { replication: 0, file: 0 };
    /// No replica or file is known to have the writes.
    pub const UNKNOWN: Lsn = Lsn { replication: u64::MAX, file: u64::MAX };

    /// The LSN that covers the writes of both.
    pub fn and(self, other: Lsn) -> Lsn {
        Lsn { replication: self.replication.max(other.replication), file: self.file.max(other.file) }
    }
}

/// The batches of one core up to a file LSN. Something waits until they are safe in the append-only file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLsn {
    pub core: CoreId,
    pub number: u64,
    /// Only reads wait, and these give up if the disk is slow.
    pub is_for_read: bool,
}

impl FileLsn {
    /// What covers both. They must be of one core.
    pub fn and(self, other: FileLsn) -> FileLsn {
        FileLsn { number: self.number.max(other.number), is_for_read: self.is_for_read && other.is_for_read, ..self }
    }
}

/// Like [`FileLsn`], for any number of cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileCondition {
    cores: CoreSet,
    number: u64,
    has_write: bool,
}

impl FileCondition {
    /// The condition of reads that show the batches of these cores up to `number`.
    pub fn for_reads(cores: CoreSet, number: u64) -> FileCondition {
        FileCondition { cores, number, has_write: false }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.cores.is_empty()
    }

    #[inline]
    pub fn add(&mut self, lsn: FileLsn) {
        self.extend(FileCondition { cores: CoreSet::of(lsn.core), number: lsn.number, has_write: !lsn.is_for_read });
    }

    #[inline]
    pub fn extend(&mut self, other: FileCondition) {
        self.cores.extend(other.cores);
        self.number = self.number.max(other.number);
        self.has_write |= other.has_write;
    }

    /// Returns an LSN that is not safe, if there is one. Forgets the cores that it has found safe.
    #[inline]
    pub fn first_awaited(&mut self, is_safe: impl Fn(FileLsn) -> bool) -> Option<FileLsn> {
        for core in self.cores {
            let lsn = FileLsn { core, number: self.number, is_for_read: !self.has_write };
            if !is_safe(lsn) {
                return Some(lsn);
            }
            self.cores.remove(core);
        }
        None
    }
}

/// What some output of a connection waits for. The default waits for nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplyCondition {
    /// The replication LSN that the in-sync set must have committed, or 0.
    pub commit: u64,
    pub files: FileCondition,
}

impl ReplyCondition {
    /// The condition of output that must never leave.
    pub fn never() -> ReplyCondition {
        ReplyCondition { commit: u64::MAX, ..ReplyCondition::default() }
    }
}
