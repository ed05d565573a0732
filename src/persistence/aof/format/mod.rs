//! The append-only files as a folder has them: which there are, in which order they are read, and how they are called.
//!
//! A folder of Redis 7 or later: one base file (an RDB file, or commands), then incremental files with commands, listed in a
//! manifest. This node writes one incremental file for each core that owns slots; to others that is one sequence.

pub mod manifest;
pub mod offset_mark;
pub mod plausibility;
pub mod predecessors;
pub mod reader;
mod room;
pub mod spanning;
mod streams;
pub mod values;

pub use manifest::{FileEntry, Manifest, ManifestError};
pub use offset_mark::{LastMarks, OffsetMark, ReachMark};
pub use predecessors::FileEnd;
pub use reader::{AtomicRecords, CommandReader, Damage, Mark, Step};
pub use room::{CopyRoom, NoRoom};
pub use spanning::{PartsTally, UnitMark};
pub use values::{Piece, ValueWriter};

/// The RDB file of a node without keys, marked as the base of append-only files, with its checksum.
pub const EMPTY_BASE: &[u8] = b"REDIS0010\xfa\x08aof-base\xc0\x01\xff\xfd\xbd\xc2\x76\x36\x10\x52\x05";

/// Whether a file that begins with these bytes is an RDB file, or has one before its commands. `VCS` begins one that Valkey has
/// compressed, which the reader names in its error.
pub fn begins_with_snapshot(start: &[u8]) -> bool {
    start.starts_with(b"REDIS") || start.starts_with(b"VALKEY") || start.starts_with(b"VCS")
}

/// The manifest's name: `appendonly.aof.manifest`.
pub fn manifest_name(append_file_name: &str) -> String {
    format!("{append_file_name}.manifest")
}

/// The name of a base file that is an RDB file: `appendonly.aof.1.base.rdb`.
pub fn base_name(append_file_name: &str, sequence: u64) -> String {
    format!("{append_file_name}.{sequence}.base.rdb")
}

/// The name of an incremental file: `appendonly.aof.1.incr.aof`.
pub fn increment_name(append_file_name: &str, sequence: u64) -> String {
    format!("{append_file_name}.{sequence}.incr.aof")
}

/// What the name of a base file or an incremental one says: its number, and whether it is incremental. None for a single file of a stock
/// server before version 7, which has kept its name: `appendonly.aof`.
pub fn number_in_name<'n>(append_file_name: &str, name: &'n str) -> Option<(&'n str, bool)> {
    let (number, kind) = name.strip_prefix(append_file_name)?.strip_prefix('.')?.split_once('.')?;
    match kind.split('.').next() {
        Some("base") => Some((number, false)),
        Some("incr") => Some((number, true)),
        _ => None,
    }
}

/// A line between two commands that says when what follows was written, as `aof-timestamp-enabled` has it.
pub fn timestamp(unix_s: i64) -> String {
    format!("#TS:{unix_s}\r\n")
}

/// The Unix time in seconds that an annotation names, if it is a timestamp.
pub fn timestamp_in(annotation: &[u8]) -> Option<i64> {
    std::str::from_utf8(annotation).ok()?.strip_prefix("#TS:")?.trim_end().parse().ok()
}

/// Follows the timestamp that every open file gets when timestamps begin. Other servers pass over it.
pub const TIMESTAMPS_ON: &str = "#slotcore-timestamps on\r\n";
/// Follows the last timestamp: the next records may be of any later time. Other servers pass over it.
pub const TIMESTAMPS_OFF: &str = "#slotcore-timestamps off\r\n";

/// What the annotations that were read so far say about the times of a file's commands. Times are Unix seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// The last timestamp.
    pub last_s: Option<i64>,
    /// When timestamps were last switched on.
    pub switched_on_s: Option<i64>,
    /// The last timestamp applies to the next command.
    pub is_stamping: bool,
    /// There is a command without a timestamp, and no timestamp follows that would limit its time.
    pub has_undated: bool,
}

impl Coverage {
    /// Takes note of the next annotation of the file.
    pub fn annotation(&mut self, annotation: &[u8]) {
        if let Some(time_s) = timestamp_in(annotation) {
            (self.last_s, self.is_stamping, self.has_undated) = (Some(time_s), true, false);
        } else if annotation == TIMESTAMPS_ON.as_bytes() {
            self.switched_on_s = self.last_s;
        } else if annotation == TIMESTAMPS_OFF.as_bytes() {
            self.is_stamping = false;
        }
    }

    /// Takes note of the next command of the file.
    pub fn command(&mut self) {
        self.has_undated |= !self.is_stamping;
    }
}

/// An incremental file with nothing but a `FLUSHALL` at this time.
pub fn flush_at(unix_s: i64) -> String {
    timestamp(unix_s) + "*1\r\n$8\r\nFLUSHALL\r\n"
}

/// The annotation that says whether the node compresses its values from here on. Other servers pass over it.
pub fn compression_annotation(is_on: bool) -> &'static str {
    if is_on { "#slotcore-compression yes\r\n" } else { "#slotcore-compression no\r\n" }
}

/// What an annotation says of compression, if anything.
pub fn compression_in(annotation: &[u8]) -> Option<bool> {
    [true, false].into_iter().find(|is_on| compression_annotation(*is_on).as_bytes() == annotation)
}

/// An annotation about an import of slots begins so. Other servers pass over it.
const IMPORT_MARK: &str = "#slotcore-slot-import ";

/// The annotation with this fact about an import, which is one line of 1000 bytes at most.
pub fn import_annotation(fact: &str) -> String {
    format!("{IMPORT_MARK}{fact}\r\n")
}

/// The fact that an annotation has about an import, if any.
pub fn import_fact(annotation: &[u8]) -> Option<&str> {
    std::str::from_utf8(annotation).ok()?.strip_prefix(IMPORT_MARK)?.strip_suffix("\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistence::rdb::{ChecksumVerdict, ReaderOptions, Record, RecordReader};

    /// Whether it is read to its end.
    fn is_whole(bytes: &[u8]) -> bool {
        let mut reader = RecordReader::new(ReaderOptions { checksum: true, total_bytes: Some(bytes.len() as u64) });
        let mut batch = reader.batch(bytes);
        loop {
            match batch.next_record() {
                Ok(Some(Record::End(verdict))) => return verdict == ChecksumVerdict::Matches,
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => return false,
            }
        }
    }

    #[test]
    fn no_byte_of_the_empty_base_can_be_another() {
        assert!(is_whole(EMPTY_BASE));
        for at in 0..EMPTY_BASE.len() {
            for flip in 1..=255 {
                let mut damaged = EMPTY_BASE.to_vec();
                damaged[at] ^= flip;
                assert!(!is_whole(&damaged), "byte {at} ^ {flip}");
            }
        }
    }
}
