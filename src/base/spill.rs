//! A scratch file for bytes that must wait and would take too much memory. Its calls block, so only threads make them.
//!
//! The file has no name, so nothing is left of it after a crash. It is never synced. Each piece is read once, and its blocks
//! are freed then.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::{self, FsType};

/// The disk keeps this much free beside the reserve, for nodes.conf, logs and the like.
const MARGIN_BYTES: u64 = 64 << 20;
/// Files there take memory. The second is ramfs.
const MEMORY_FILE_SYSTEMS: [FsType; 2] = [statfs::TMPFS_MAGIC, FsType(0x8584_58f6_u32 as _)];

/// Where a piece is in the file.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    offset: u64,
    length: usize,
}

/// The file. It is made for the first piece.
pub struct SpillFile {
    folder: PathBuf,
    file: Option<File>,
    end: u64,
    /// The bytes that have been stored and not taken.
    stored_bytes: u64,
}

impl SpillFile {
    pub fn in_folder(folder: PathBuf) -> SpillFile {
        SpillFile { folder, file: None, end: 0, stored_bytes: 0 }
    }

    /// Appends a piece, if the disk then still has `reserve_bytes` free. The file takes at most half of the rest, because
    /// its bytes may go to the append-only files later.
    ///
    /// # Errors
    /// The disk has no room or fails, is memory itself, or allows no file without a name. Earlier pieces can still be taken.
    pub fn store(&mut self, bytes: &[u8], reserve_bytes: u64) -> io::Result<Extent> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(
                OpenOptions::new()
                    .read(true)
                    .write(true)
                    .mode(0o600)
                    .custom_flags(libc::O_TMPFILE)
                    .open(&self.folder)?,
            ),
        };
        let disk = statfs::fstatfs(&*file)?;
        if MEMORY_FILE_SYSTEMS.contains(&disk.filesystem_type()) {
            return Err(io::Error::new(ErrorKind::Unsupported, "the folder is in memory"));
        }
        let free_bytes = disk.blocks_available().saturating_mul(disk.block_size() as u64);
        if free_bytes < reserve_bytes.saturating_add(MARGIN_BYTES + self.stored_bytes + 2 * bytes.len() as u64) {
            return Err(io::Error::new(ErrorKind::StorageFull, "the disk's free space is kept for data files"));
        }
        let extent = Extent { offset: self.end, length: bytes.len() };
        file.write_all_at(bytes, extent.offset)?;
        // Only whole blocks can be freed.
        self.end = (self.end + bytes.len() as u64).next_multiple_of(4096);
        self.stored_bytes += bytes.len() as u64;
        Ok(extent)
    }

    /// Reads a piece, and frees its blocks.
    ///
    /// # Errors
    /// The disk fails, so the piece is lost.
    pub fn take(&mut self, extent: Extent) -> io::Result<Vec<u8>> {
        let file = self.file.as_ref().ok_or(ErrorKind::NotFound)?;
        let mut bytes = vec![0; extent.length];
        file.read_exact_at(&mut bytes, extent.offset)?;
        self.stored_bytes -= extent.length as u64;
        let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        // Where that is not possible, the blocks are freed with the file.
        _ = fallocate(file, hole, extent.offset.cast_signed(), extent.length.next_multiple_of(4096) as i64);
        Ok(bytes)
    }
}
