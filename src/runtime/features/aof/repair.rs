//! Changes the files so that they have only the usable data that `contents` has found. A stock server can then read them
//! too. The caller must hold the lock.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use super::contents::{Contents, DataFile, End, Flaw};
use super::dropped;
use super::file_set::FileSet;
use crate::base::folder::reason;

/// Why a file was not truncated.
pub enum TruncateError {
    Open(io::Error),
    Write(io::Error),
}

/// Ends each incremental file where a start has found its usable data to end.
///
/// # Errors
/// One line for the operator.
pub fn repair(set: FileSet<'_>, contents: &Contents) -> Result<(), String> {
    let ends = contents.ends.iter().filter(|(file, _)| file.is_incremental());
    let (missing_parts, others): (Vec<_>, Vec<_>) = ends.partition(|(_, end)| end.flaw == Flaw::MissingPart);
    missing_parts.iter().chain(&others).try_for_each(|(file, end)| keep_rest(file, *end))?;
    // If this is interrupted, a later file must not outlast the part of an atomic record that it builds on.
    for (DataFile { path, .. }, end) in missing_parts.iter().rev().chain(&others).map(|(file, end)| (&**file, end)) {
        let failed = |error| format!("Error truncating the AOF file {}: {}", path.display(), reason(&error));
        if fs::metadata(path).map_err(failed)?.len() > end.usable_bytes {
            tracing::warn!("Truncating the AOF {} at offset {}", path.display(), end.usable_bytes);
            truncate(path, end.usable_bytes).map_err(|error| failed(error.into()))?;
        }
    }
    append_settlements(contents).map_err(|error| {
        format!("Can't append to the append-only file in {}: {}", set.folder.display(), reason(&error))
    })
}

/// Shortens a file durably.
///
/// # Errors
/// Those of the disk.
pub fn truncate(path: &Path, kept_bytes: u64) -> Result<(), TruncateError> {
    let file = OpenOptions::new().write(true).open(path).map_err(TruncateError::Open)?;
    file.set_len(kept_bytes).and_then(|()| file.sync_all()).map_err(TruncateError::Write)
}

/// Keeps a copy of what a start is about to cut off a file, unless that is only a torn record.
///
/// # Errors
/// One line for the operator: there is no copy of what follows damage, or of a torn end that may hide commands.
/// After a mere crash, a node starts even with a full disk.
pub fn keep_rest(file: &DataFile, end: End) -> Result<(), String> {
    if file.bytes <= end.usable_bytes || dropped::is_torn_record(&file.path, end) {
        return Ok(());
    }
    match dropped::keep_copy(&file.path, end.usable_bytes) {
        Ok((_, line)) => tracing::warn!("{line}"),
        Err(line) if matches!(end.flaw, Flaw::MissingPart | Flaw::Orphaned) => tracing::warn!("{line}"),
        Err(line) => return Err(format!("{line}. Make room, or use slotcore check-aof --fix --force to drop them")),
    }
    Ok(())
}

/// Appends the marks that let atomic records stay without a part, to the last file that has any commands.
fn append_settlements(contents: &Contents) -> io::Result<()> {
    if contents.settlements.is_empty() {
        return Ok(());
    }
    let is_used = |file: &&Arc<DataFile>| file.is_incremental() && file.path.metadata().is_ok_and(|now| now.len() > 0);
    let Some(last) = contents.files.iter().rfind(is_used) else { return Ok(()) };
    tracing::warn!(
        "A transaction lacks a part since a crash. It stays, because another program has gone on with the files."
    );
    let mut file = OpenOptions::new().append(true).open(&last.path)?;
    file.write_all(contents.settlements.iter().map(ToString::to_string).collect::<String>().as_bytes())?;
    file.sync_all()
}

impl From<TruncateError> for io::Error {
    fn from((TruncateError::Open(error) | TruncateError::Write(error)): TruncateError) -> io::Error {
        error
    }
}
