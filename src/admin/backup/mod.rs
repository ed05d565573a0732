//! `slotcore cluster backup`, `restore` and `import`: copies of whole data sets, between servers and files.
//!
//! All three are one flow. RDB bytes come from a file or from a replication link. The splitter cuts them into keys with
//! their serialized values. The loader sends each key to its owner as a RESTORE, or a large one in pieces. `backup` writes
//! the bytes to a file instead, and splits them only to check them. Every stage holds a bounded number of bytes, plus the
//! largest value that has no pieces.
//!
//! | file | has |
//! |---|---|
//! | `layout` | the shards of a cluster or of a standalone server |
//! | `source`, `early_writes` | the replication link: a snapshot, and the writes that follow it or come beside it |
//! | `splitter` | RDB bytes into keys, libraries and search indexes |
//! | `streams` | replicated XADD and XTRIM as a client must send them |
//! | `pipeline`, `batch` | requests to the owners of slots, with redirects and retries |
//! | `loader` | keys into the target: conflicts, the preview, the verification |
//! | `sample` | a count with the first few names |
//! | `target` | the target's limits and time |
//! | `large`, `pieces` | large values, element by element: out of the snapshot, and into the target |
//! | `libraries` | libraries of functions into the target |
//! | `indexes`, `index_copies` | the search indexes of the source, and their copies in the target |
//! | `history` | whether the target has lost writes in a restart or a failover, or has evicted keys |
//! | `values` | whether two values are equal |
//! | `fields` | hashes whose fields expire |
//! | `series` | time series whose rules come from TS.INFO |
//! | `trial` | whether a node can load a server's snapshot |
//! | `manifest`, `json` | the files of a backup folder, and the reader of those in JSON |
//! | `origins`, `replay` | for `restore`: the files that a path stands for, and append-only files as a snapshot |
//! | `inputs`, `definitions` | for `restore`: the check of the files, and their libraries and indexes beside the target's |
//! | `save`, `restore`, `import` | the three subcommands |
//! | `follow`, `writes`, `expiries` | `import --follow`: its course and end, the source's writes, suspended expiries |
//! | `probe`, `key_positions` | for `--follow`: the state of the source, and the keys of its commands |
//! | `completeness` | for `--follow`: up to when the target has all writes |

mod batch;
mod completeness;
mod definitions;
mod early_writes;
mod expiries;
mod fields;
mod follow;
mod history;
mod import;
mod index_copies;
mod indexes;
mod inputs;
mod json;
mod key_positions;
mod large;
mod layout;
mod libraries;
mod loader;
mod manifest;
mod origins;
mod pieces;
mod pipeline;
mod probe;
mod replay;
mod restore;
mod sample;
mod save;
mod series;
mod source;
mod splitter;
mod streams;
mod target;
pub mod trial;
mod values;
mod writes;

use std::path::{Path, PathBuf};
use std::{fs, io};

use super::Failure;
use super::arguments::Settings;
use super::arguments::copy::Job;
use super::output::{Output, keys};
use crate::base::folder::reason;
use crate::base::sorting::CompactSort;

/// The most bytes that are read from a file or a link at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// Runs one of the three subcommands.
///
/// # Errors
/// Why the copy is not complete.
pub fn run(job: &Job, settings: &Settings, output: &mut Output) -> Result<(), Failure> {
    match job {
        Job::Backup { node, folder } => save::backup(node, folder, settings, output),
        Job::Restore { node, paths, options } => restore::restore(node, paths, options, settings, output),
        Job::Import { node, from, load, follow } => import::import(node, from, *load, *follow, settings, output),
    }
}

/// The entries of a folder, sorted.
fn entries_of(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = entries.map_err(|error| file_failure(folder, &error))?;
    paths.compact_sort();
    Ok(paths)
}

fn file_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::line(format!("{}: {}", path.display(), reason(error)))
}

/// Makes room for `bytes` more in a buffer that holds a whole value. Values can be larger than the memory that the
/// process may use, and a failed allocation would otherwise abort it without an explanation.
fn reserve(buffer: &mut Vec<u8>, bytes: usize) -> Result<(), Failure> {
    buffer.try_reserve(bytes).map_err(|_| {
        let size = megabytes(buffer.len().saturating_add(bytes) as u64);
        Failure::line(format!("a value needs a buffer of {size}, and this process is out of memory; give it more"))
    })
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}
