//! A file as it is read: a window of its bytes that moves forward in sections.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;

use nix::fcntl::{FallocateFlags, fallocate};

use super::plan::{Location, PlannedFile};
use super::section::{Content, Section};
use crate::persistence::aof::format::begins_with_snapshot;

/// Bytes read at a time: what the places found in them take fits into a core's cache.
pub const CHUNK_BYTES: usize = 256 << 10;

pub struct Window {
    opened: File,
    pub file: Arc<PlannedFile>,
    pub bytes: Vec<u8>,
    /// Where in the file they begin.
    pub offset: u64,
    /// The file has no more.
    pub is_at_end: bool,
    /// What has been read is removed from the file.
    is_consuming: bool,
}

impl Window {
    /// Reads the first bytes of a file. `kind` is what the log calls such a file.
    ///
    /// # Errors
    /// A line for the operator.
    pub fn open(file: &Arc<PlannedFile>, kind: &str) -> Result<Window, String> {
        let refused = |error| format!("Fatal error: can't open the {kind} file {} for reading: {error}", file.name);
        let opened = file.location.open().map_err(refused)?;
        // Advice: it may be refused.
        let _ = nix::fcntl::posix_fadvise(&opened, 0, 0, nix::fcntl::PosixFadviseAdvice::POSIX_FADV_SEQUENTIAL);
        let mut window =
            Window { opened, file: file.clone(), bytes: Vec::new(), offset: 0, is_at_end: false, is_consuming: false };
        window.fill(0).map(|()| window)
    }

    /// Says that nobody reads the file again. One that is in memory then shrinks while the data grow.
    pub fn read_once(&mut self) {
        self.is_consuming = matches!(self.file.location, Location::Memory(_));
    }

    /// Whether an RDB file begins here.
    pub fn has_records(&self) -> bool {
        begins_with_snapshot(&self.bytes)
    }

    /// Reads on until the window has at least `wanted` bytes, one chunk at the least.
    ///
    /// # Errors
    /// A line for the operator.
    pub fn fill(&mut self, wanted: u64) -> Result<(), String> {
        let missing = wanted.saturating_sub(self.bytes.len() as u64).max(CHUNK_BYTES as u64);
        // What a length alone announces is not reserved: `read_to_end` grows with what comes.
        self.bytes.reserve(CHUNK_BYTES);
        let read = (&self.opened).take(missing).read_to_end(&mut self.bytes);
        self.is_at_end = (read.map_err(|error| unreadable(&self.file, &error))? as u64) < missing;
        Ok(())
    }

    /// Takes the first `length` bytes out. What is behind them is copied to `buffer`, where the window goes on.
    pub fn cut(&mut self, length: usize, content: Content, mut buffer: Vec<u8>) -> Section {
        buffer.clear();
        buffer.extend_from_slice(&self.bytes[length..]);
        let bytes = std::mem::replace(&mut self.bytes, buffer);
        let offset = self.offset;
        self.offset += length as u64;
        if self.is_consuming {
            let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
            // From the beginning, so that no page stays between two holes. A failure only costs memory.
            _ = fallocate(&self.opened, flags, 0, self.offset.cast_signed());
        }
        Section { file: self.file.clone(), offset, length, progress_bytes: length as u64, bytes, content }
    }
}

/// Reads the bytes of a section that has given them away.
///
/// # Errors
/// A line for the operator.
pub fn read_again(section: &mut Section) -> Result<(), String> {
    section.bytes.resize(section.length, 0);
    let read = section.file.location.open().and_then(|mut opened| {
        opened.seek(SeekFrom::Start(section.offset))?;
        opened.read_exact(&mut section.bytes)
    });
    read.map_err(|error| unreadable(&section.file, &error))
}

fn unreadable(file: &PlannedFile, error: &io::Error) -> String {
    format!("Unrecoverable error reading the file {}: {error}", file.name)
}
