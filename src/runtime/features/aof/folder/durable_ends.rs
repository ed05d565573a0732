//! Makes the end of an append-only file durable when a node starts.
//!
//! After a failed fsync, Linux keeps the pages in its cache but marks them as clean. If the node ends before it has written
//! them again, the next one reads them, and its fsyncs succeed without writing them. A later loss of power would then
//! leave a hole before acknowledged writes.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

const CHUNK_BYTES: u64 = 1 << 20;
/// So much is written again of all files that were in use, in equal parts, but of each file at least `FILE_BYTES_MIN`.
const NODE_BYTES: u64 = 256 << 20;
const FILE_BYTES_MIN: u64 = 16 << 20;

/// Writes the end of one of `files_count` files again, unchanged, and syncs it. A file that is read-only, exceeds the
/// limit of the file size, or that a full copy-on-write file system cannot overwrite, is only synced.
///
/// # Errors
/// The disk fails.
pub(super) fn make_durable(path: &Path, files_count: usize) -> io::Result<()> {
    const HARMLESS: [ErrorKind; 4] =
        [ErrorKind::FileTooLarge, ErrorKind::PermissionDenied, ErrorKind::StorageFull, ErrorKind::QuotaExceeded];
    // Opened first, so that its fsync reports every failure of the writes below.
    let file = File::open(path)?;
    let modified = file.metadata()?.modified()?;
    let result = overwrite(path, (NODE_BYTES / files_count.max(1) as u64).max(FILE_BYTES_MIN));
    // The offset file of a replica is valid only with this time. If it cannot be set, the cost is a full synchronisation.
    _ = file.set_modified(modified);
    match result {
        Err(error) if !HARMLESS.contains(&error.kind()) => Err(error),
        _ => file.sync_all(),
    }
}

fn overwrite(path: &Path, tail_bytes: u64) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let (end, mut chunk) = (file.metadata()?.len(), Vec::new());
    for offset in (end.saturating_sub(tail_bytes)..end).step_by(CHUNK_BYTES as usize) {
        chunk.resize(CHUNK_BYTES.min(end - offset) as usize, 0);
        file.read_exact_at(&mut chunk, offset)?;
        file.write_all_at(&chunk, offset)?;
    }
    Ok(())
}
