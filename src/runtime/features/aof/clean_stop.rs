//! The file that says that a cluster node has ended with all its writes on the disk: `appendonly.aof.synced`.
//!
//! With it, the append-only files are complete even after a restart of the machine. It has a line `<name> <bytes>` for each
//! incremental file, and counts only while these are right. The next start deletes it. Other servers do not read it.
//!
//! A member of an in-sync set then creates the empty file `<appenddirname>.stopped` beside the folder. If the next start finds
//! that without the note, the folder has been replaced.
//!
//! A tool that has cut the files on purpose ends the note with the line `rewound`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::folder::{Folder, create_synced};
use crate::base::folder;
use crate::persistence::aof::format::FileEntry;

const REWOUND: &str = "rewound\n";

/// Syncs the incremental files, and notes their sizes. What a core appends later makes the note void.
///
/// # Errors
/// A file cannot be synced or written. What is left of the note counts for nothing.
pub fn write(files: &Folder) -> io::Result<()> {
    write_in(files.path(), files.file_name(), &files.manifest().increments).map(drop)
}

/// Makes the next start expect the note, which must be on the disk.
///
/// # Errors
/// The file cannot be created.
pub fn expect(files: &Folder) -> io::Result<()> {
    File::create(marker_of(files)).map(drop)
}

fn marker_of(files: &Folder) -> PathBuf {
    let mut path = files.path().components().as_path().as_os_str().to_owned();
    path.push(".stopped");
    path.into()
}

/// Like [`write`], for a tool that has no [`Folder`]. `file_name` is `appendfilename`. Returns the note.
pub fn write_in(path: &Path, file_name: &str, increments: &[FileEntry]) -> io::Result<File> {
    let text = text_of(path, increments)?;
    for entry in increments {
        File::open(path.join(OsStr::from_bytes(&entry.name)))?.sync_all()?;
    }
    let file = create_synced(&path_of(path, file_name), text.as_bytes())?;
    folder::sync(path)?;
    Ok(file)
}

/// Adds to the note of [`write_in`] that the files were cut on purpose.
///
/// # Errors
/// The note cannot be written.
pub fn mark_rewound(note: &mut File) -> io::Result<()> {
    note.write_all(REWOUND.as_bytes())?;
    note.sync_all()
}

/// What the note has said about the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    Absent,
    /// It is absent, although the node has written it.
    Missing,
    Right,
    /// It is right, and an operator has cut the files to go back to them.
    Rewound,
    /// A file is smaller than noted, so somebody has cut it since.
    Shortened,
    /// More has been appended, or the note is damaged.
    Void,
}

/// Deletes the note, and judges it. The caller must sync the folder before anything is appended.
pub fn take(files: &Folder) -> Note {
    let path = path_of(files.path(), files.file_name());
    let was_written = fs::remove_file(marker_of(files)).is_ok();
    let Ok(noted) = fs::read_to_string(&path) else { return if was_written { Note::Missing } else { Note::Absent } };
    let is_removed = fs::remove_file(path).is_ok();
    match text_of(files.path(), &files.manifest().increments) {
        Ok(found) if found == noted && is_removed => Note::Right,
        Ok(found) if noted.strip_prefix(&found) == Some(REWOUND) && is_removed => Note::Rewound,
        Ok(found) if is_shortened(&noted, &found) => Note::Shortened,
        _ => Note::Void,
    }
}

/// Whether there is a note, and these incremental files in the folder `path` are as it says. The note stays.
pub fn is_right(path: &Path, file_name: &str, increments: &[FileEntry]) -> bool {
    let noted = fs::read_to_string(path_of(path, file_name));
    noted.is_ok_and(|noted| text_of(path, increments).is_ok_and(|found| found == noted.trim_end_matches(REWOUND)))
}

/// Whether a file has fewer bytes in the text `found` than in `noted`.
fn is_shortened(noted: &str, found: &str) -> bool {
    fn sizes(text: &str) -> impl Iterator<Item = (&str, u64)> {
        text.lines()
            .filter_map(|line| line.rsplit_once(' ').and_then(|(name, bytes)| Some((name, bytes.parse().ok()?))))
    }
    sizes(noted).any(|(name, noted_bytes)| sizes(found).any(|(other, bytes)| other == name && bytes < noted_bytes))
}

fn path_of(folder: &Path, file_name: &str) -> PathBuf {
    folder.join(format!("{file_name}.synced"))
}

fn text_of(folder: &Path, increments: &[FileEntry]) -> io::Result<String> {
    let line = |entry: &FileEntry| {
        let bytes = fs::metadata(folder.join(OsStr::from_bytes(&entry.name)))?.len();
        Ok(format!("{} {bytes}\n", entry.name.escape_ascii()))
    };
    increments.iter().map(line).collect()
}
