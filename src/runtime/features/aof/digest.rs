//! A number that names the content of the append-only files. With it, a clone tells whether its original has newer data.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

use super::Folder;
use crate::base::core_id::CoreId;
use crate::base::lsn::Lsn;
use crate::engine::core::Core;
use crate::persistence::rdb::Checksum;

/// So much of the end of each file counts. A base ends with the checksum of all of it.
const TAIL_BYTES: u64 = 4096;

/// The digest of the files' names, sizes and ends. Files only grow until a rewrite gives them new names, so each write changes it.
///
/// # Errors
/// A file cannot be read.
pub fn of(folder: &Folder) -> io::Result<u64> {
    let mut bytes = Vec::new();
    for entry in folder.files().entries() {
        let mut file = File::open(folder.files().path_of(entry))?;
        let size_bytes = file.metadata()?.len();
        bytes.extend(entry.name.iter().chain(&size_bytes.to_le_bytes()));
        file.seek(SeekFrom::Start(size_bytes.saturating_sub(TAIL_BYTES)))?;
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    }
    Ok(Checksum::of(&bytes))
}

/// The digest of this node's files, after all cores have stopped writing. `None` unless the files have all writes.
pub fn at_end(core: &Core, folder: &Folder) -> Option<u64> {
    let last_batch = core.log.positions().last_file_lsn();
    let has_written_it = |index| core.log.positions().last_safe(CoreId::new(index)) >= last_batch;
    let is_written = last_batch == Lsn::UNRECORDED || (0..core.view.facts.cores_count).any(has_written_it);
    let are_complete =
        is_written && core.view.records_in_files() && !core.awaits_base() && core.view.disk.refusal.is_none();
    are_complete.then(|| of(folder).ok())?
}
