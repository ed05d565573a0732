//! How far replicas and files must have come to hold the writes of a connection (`engine::stamps`).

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
