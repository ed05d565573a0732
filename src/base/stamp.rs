//! How far replicas and files must have come to hold the writes of a connection (`engine::stamps`).

use super::core_id::{CoreId, CoreSet};

/// The numbers of a batch of writes. The log and the append-only files count batches separately, for the whole node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    pub log: u64,
    pub file: u64,
}

impl Stamp {
    /// The number of all writes that were made while nobody recorded them. Every snapshot or base since has them.
    pub const UNRECORDED: u64 = 1;

    /// Nothing was written, so every replica and file will do.
    pub const NONE: Stamp = Stamp { log: 0, file: 0 };
    /// No replica or file is known to have the writes.
    pub const UNKNOWN: Stamp = Stamp { log: u64::MAX, file: u64::MAX };

    /// The stamp that covers the writes of both.
    pub fn and(self, other: Stamp) -> Stamp {
        Stamp { log: self.log.max(other.log), file: self.file.max(other.file) }
    }
}

/// The batches of one core up to a number. Something waits until they are safe in the append-only file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBatch {
    pub core: CoreId,
    pub number: u64,
    /// Only reads wait, and these give up if the disk is slow.
    pub is_for_read: bool,
}

impl FileBatch {
    /// What covers both. They must be of one core.
    pub fn and(self, other: FileBatch) -> FileBatch {
        FileBatch { number: self.number.max(other.number), is_for_read: self.is_for_read && other.is_for_read, ..self }
    }
}

/// Like [`FileBatch`], for any number of cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileWait {
    cores: CoreSet,
    number: u64,
    has_write: bool,
}

impl FileWait {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.cores.is_empty()
    }

    #[inline]
    pub fn add(&mut self, batch: FileBatch) {
        self.extend(FileWait { cores: CoreSet::of(batch.core), number: batch.number, has_write: !batch.is_for_read });
    }

    #[inline]
    pub fn extend(&mut self, other: FileWait) {
        self.cores.extend(other.cores);
        self.number = self.number.max(other.number);
        self.has_write |= other.has_write;
    }

    /// A wait of reads for the batches of these cores up to `number`.
    pub fn for_reads(cores: CoreSet, number: u64) -> FileWait {
        FileWait { cores, number, has_write: false }
    }

    /// Returns a batch that is not safe, if there is one. Forgets the cores that it has found safe.
    #[inline]
    pub fn first_awaited(&mut self, is_safe: impl Fn(FileBatch) -> bool) -> Option<FileBatch> {
        for core in self.cores {
            let batch = FileBatch { core, number: self.number, is_for_read: !self.has_write };
            if !is_safe(batch) {
                return Some(batch);
            }
            self.cores.remove(core);
        }
        None
    }
}
