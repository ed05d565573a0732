//! Finds the incremental files that build on bytes which other files may have lost (`format::predecessors`).

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::base::folder::reason;
use crate::persistence::aof::format::{FileEnd, FileEntry, Manifest, predecessors};

/// More than the annotations for all cores of a node can take.
const HEAD_BYTES_MAX: u64 = 64 << 10;

/// A file that was written to during an unfinished switch.
#[derive(Clone, Debug)]
pub struct Successor {
    pub sequence: u64,
    pub path: PathBuf,
    pub predecessors: Vec<FileEnd>,
    /// A predecessor lacks bytes that this file builds on, so its commands must not be loaded.
    pub is_orphaned: bool,
}

/// Returns the successors among the files of `manifest`, which are in `folder`.
///
/// # Errors
/// A line for the operator: a file cannot be read.
pub fn find(folder: &Path, manifest: &Manifest) -> Result<Vec<Successor>, String> {
    let path_of = |entry: &FileEntry| folder.join(OsStr::from_bytes(&entry.name));
    let failed = |path: &Path, error| format!("Can't read the AOF file {}: {}", path.display(), reason(&error));
    let is_new = |entry: &&FileEntry| manifest.switching_from.is_some_and(|from| entry.sequence >= from);
    let mut successors = Vec::new();
    for entry in manifest.increments.iter().filter(is_new) {
        let path = path_of(entry);
        let predecessors = read_predecessors(&path).map_err(|error| failed(&path, error))?;
        let mut is_orphaned = false;
        for end in &predecessors {
            // A file that the manifest does not name any more is in the base.
            for path in manifest.increments.iter().filter(|entry| entry.sequence == end.sequence).map(path_of) {
                is_orphaned |= !reaches(&path, end.length_bytes).map_err(|error| failed(&path, error))?;
            }
        }
        successors.push(Successor { sequence: entry.sequence, path, predecessors, is_orphaned });
    }
    Ok(successors)
}

/// Whether the file has a line end before this offset. A loss of power can shorten a file, or leave zeros at its end.
fn reaches(path: &Path, length_bytes: u64) -> io::Result<bool> {
    let mut last = [0];
    File::open(path)?.read_at(&mut last, length_bytes.saturating_sub(1))?;
    Ok(last == *b"\n")
}

/// A file with nothing behind its annotations needs no predecessor.
fn read_predecessors(path: &Path) -> io::Result<Vec<FileEnd>> {
    let mut start = Vec::new();
    File::open(path)?.take(HEAD_BYTES_MAX).read_to_end(&mut start)?;
    let ends = predecessors::decode(&start);
    Ok(if predecessors::encode(&ends).len() < start.len() { ends } else { Vec::new() })
}
