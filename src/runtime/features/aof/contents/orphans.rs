//! Finds the incremental files that build on bytes which other files have lost (`format::predecessors`).

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::DataFile;
use crate::persistence::aof::format::{FileEnd, predecessors};

/// More than the annotations for all cores of a node can take.
const HEAD_BYTES_MAX: u64 = 64 << 10;

/// Notes the predecessors of the files that were written during an unfinished switch, and whether the files are orphaned.
/// These files have numbers from `switching_from` on.
///
/// # Errors
/// A line for the operator: a file cannot be read.
pub(super) fn find(increments: &mut [DataFile], switching_from: u64) -> Result<(), String> {
    for at in increments.partition_point(|file| file.sequence < Some(switching_from))..increments.len() {
        let ends = read_predecessors(&increments[at].path).map_err(|error| increments[at].unreadable(&error))?;
        for end in &ends {
            // A file that the manifest does not name any more is in the base.
            let Some(earlier) = increments.iter().find(|file| file.sequence == Some(end.sequence)) else { continue };
            let is_whole = reaches(&earlier.path, end.length_bytes).map_err(|error| earlier.unreadable(&error))?;
            increments[at].is_orphaned |= !is_whole;
        }
        increments[at].predecessors = ends;
    }
    Ok(())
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
