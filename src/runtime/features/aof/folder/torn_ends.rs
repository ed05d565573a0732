//! What a start does in the folder about units that lack a part (`aof::torn_units`).

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};

use super::{Folder, Loaded};
use crate::base::folder::reason;

/// Copies the ends that are about to be cut off to `appendonly.aof.dropped`, in place of those of an earlier start. Another server
/// may have appended to the files without leaving a sign of that. A failure is logged.
pub(super) fn keep_copy(folder: &Folder, loaded: &Loaded) {
    if loaded.torn_bytes.is_empty() {
        return;
    }
    let path = folder.path.join(format!("{}.dropped", folder.file_name));
    let copied = File::create(&path).and_then(|mut copy| {
        for entry in &folder.manifest.increments {
            if let Some((_, kept_bytes)) = loaded.torn_bytes.iter().find(|(sequence, _)| *sequence == entry.sequence) {
                let mut file = File::open(folder.path_of(entry))?;
                file.seek(SeekFrom::Start(*kept_bytes))?;
                io::copy(&mut file, &mut copy)?;
            }
        }
        copy.sync_all()
    });
    if let Err(error) = copied {
        tracing::warn!("Can't write {}: {}", path.display(), reason(&error));
    }
}

/// Appends the marks that let such units stay to the last file that has any commands.
///
/// # Errors
/// Those of the disk.
pub(super) fn settle(folder: &Folder, loaded: &Loaded) -> io::Result<()> {
    let mut paths = folder.manifest.increments.iter().rev().map(|entry| folder.path_of(entry));
    let is_used = |path: &std::path::PathBuf| path.metadata().is_ok_and(|file| file.len() > 0);
    let Some(path) = (!loaded.settlements.is_empty()).then(|| paths.find(is_used)).flatten() else { return Ok(()) };
    tracing::warn!(
        "A transaction lacks a part since a crash. It stays, because another program has gone on with the files."
    );
    let mut file = OpenOptions::new().append(true).open(path)?;
    file.write_all(loaded.settlements.iter().map(ToString::to_string).collect::<String>().as_bytes())?;
    file.sync_all()
}
