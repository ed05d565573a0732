//! The file that says that a cluster node has ended with all its writes on the disk: `appendonly.aof.synced`.
//!
//! With it, the append-only files are complete even after a restart of the machine. It has a line `<name> <bytes>` for each
//! incremental file, and counts only while these are right. The next start deletes it. Other servers do not read it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use super::Folder;
use crate::base::folder;

/// Syncs the incremental files, and notes their sizes. What a core appends later makes the note void.
///
/// # Errors
/// A file cannot be synced or written. What is left of the note counts for nothing.
pub fn write(files: &Folder) -> io::Result<()> {
    let text = text_of(files)?;
    for entry in &files.manifest().increments {
        File::open(files.path_of(entry))?.sync_all()?;
    }
    let mut file = File::create(path_of(files))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    folder::sync(files.path())
}

/// Deletes the note, and returns whether it was right. The caller must sync the folder before anything is appended.
pub fn take(files: &Folder) -> bool {
    let path = path_of(files);
    let Ok(noted) = fs::read(&path) else { return false };
    fs::remove_file(path).is_ok() && text_of(files).is_ok_and(|text| text.as_bytes() == noted)
}

fn path_of(files: &Folder) -> PathBuf {
    files.path().join(format!("{}.synced", files.file_name()))
}

fn text_of(files: &Folder) -> io::Result<String> {
    let increments = files.manifest().increments.iter();
    increments
        .map(|entry| Ok(format!("{} {}\n", entry.name.escape_ascii(), fs::metadata(files.path_of(entry))?.len())))
        .collect()
}
