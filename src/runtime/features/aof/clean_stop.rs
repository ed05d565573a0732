//! The file that says that a cluster node has ended with all its writes on the disk: `appendonly.aof.synced`.
//!
//! With it, the append-only files are complete even after a restart of the machine. It has a line `<name> <bytes>` for each
//! incremental file, and counts only while these are right. The next start deletes it. Other servers do not read it.
//!
//! A member of an in-sync set then creates the empty file `<appenddirname>.stopped` beside the folder. If the next start finds
//! that without the note, the folder has been replaced.
//!
//! A tool that has cut the files on purpose ends the note with the line `rewound`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use super::file_set::{FileSet, create_synced};
use crate::base::folder;
use crate::persistence::aof::format::FileEntry;
use crate::runtime::features::data_dir::names::NOTE_EXTENSION;

const REWOUND: &str = "rewound\n";

/// Syncs the incremental files, and notes their sizes. What a core appends later makes the note void. Returns the note.
///
/// # Errors
/// A file cannot be synced or written. What is left of the note counts for nothing.
pub fn write(set: FileSet<'_>) -> io::Result<File> {
    let text = text_of(set)?;
    for entry in &set.manifest.increments {
        File::open(set.path_of(entry))?.sync_all()?;
    }
    let file = create_synced(&set.path_with(NOTE_EXTENSION), text.as_bytes())?;
    folder::sync(set.folder)?;
    Ok(file)
}

/// Makes the next start expect the note, which must be on the disk.
///
/// # Errors
/// The file cannot be created.
pub fn expect(set: FileSet<'_>) -> io::Result<()> {
    File::create(stopped_path(set)).map(drop)
}

/// Adds to the note of [`write()`] that the files were cut on purpose.
///
/// # Errors
/// The note cannot be written.
pub fn mark_rewound(note: &mut File) -> io::Result<()> {
    note.write_all(REWOUND.as_bytes())?;
    note.sync_all()
}

/// What the note has said about the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Note {
    #[default]
    Absent,
    /// It is absent, although the node has written it. Only [`remove`] finds that out.
    Missing,
    Right,
    /// It is right, and an operator has cut the files to go back to them.
    Rewound,
    /// A file is smaller than noted, so somebody has cut it since.
    Shortened,
    /// More has been appended, or the note is damaged.
    Void,
}

/// Compares the note with the files. The note stays.
pub fn read(set: FileSet<'_>) -> Note {
    let Ok(noted) = fs::read_to_string(set.path_with(NOTE_EXTENSION)) else { return Note::Absent };
    match text_of(set) {
        Ok(found) if found == noted => Note::Right,
        Ok(found) if noted.strip_prefix(&found) == Some(REWOUND) => Note::Rewound,
        Ok(found) if is_shortened(&noted, &found) => Note::Shortened,
        _ => Note::Void,
    }
}

/// Deletes the note that [`read`] has found, and returns what a start may conclude from it. A note that cannot be deleted
/// vouches for nothing. The caller must sync the folder before anything is appended.
pub fn remove(set: FileSet<'_>, note: Note) -> Note {
    let was_written = fs::remove_file(stopped_path(set)).is_ok();
    if note == Note::Absent {
        return if was_written { Note::Missing } else { Note::Absent };
    }
    let is_removed = fs::remove_file(set.path_with(NOTE_EXTENSION)).is_ok();
    if is_removed || note == Note::Shortened { note } else { Note::Void }
}

/// Whether a file has fewer bytes in the text `found` than in `noted`.
fn is_shortened(noted: &str, found: &str) -> bool {
    fn sizes(text: &str) -> impl Iterator<Item = (&str, u64)> {
        text.lines()
            .filter_map(|line| line.rsplit_once(' ').and_then(|(name, bytes)| Some((name, bytes.parse().ok()?))))
    }
    sizes(noted).any(|(name, noted_bytes)| sizes(found).any(|(other, bytes)| other == name && bytes < noted_bytes))
}

fn stopped_path(set: FileSet<'_>) -> PathBuf {
    let mut path = set.folder.components().as_path().as_os_str().to_owned();
    path.push(".stopped");
    path.into()
}

fn text_of(set: FileSet<'_>) -> io::Result<String> {
    let line = |entry: &FileEntry| {
        let bytes = fs::metadata(set.path_of(entry))?.len();
        Ok(format!("{} {bytes}\n", entry.name.escape_ascii()))
    };
    set.manifest.increments.iter().map(line).collect()
}
