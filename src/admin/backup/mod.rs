//! `slotcore cluster backup`, `restore` and `import`: copies of whole data sets, between servers and files.
//!
//! All three are one flow. RDB bytes come from a file or from a replication link. The splitter cuts them into keys with
//! their serialized values. The loader sends each key to its owner as a RESTORE. `backup` writes the bytes to a file
//! instead, and splits them only to check them. Every stage holds a bounded number of bytes, plus the largest value.
//!
//! | file | has |
//! |---|---|
//! | `layout` | the shards of a cluster or of a standalone server |
//! | `source` | the replication link: a snapshot, and the writes that follow it |
//! | `splitter` | RDB bytes into keys and libraries |
//! | `streams` | replicated XADD and XTRIM as a client must send them |
//! | `pipeline` | requests to the owners of slots, with redirects and retries |
//! | `loader` | keys into the target: conflicts, large values, the count |
//! | `libraries` | libraries of functions into the target |
//! | `history` | whether the target has lost writes in a restart or a failover |
//! | `values` | the two cases in which a value is decoded |
//! | `fields` | hashes whose fields expire |
//! | `manifest` | the files of a backup folder |
//! | `save`, `restore`, `import` | the three subcommands |
//! | `follow`, `writes`, `expiries` | `import --follow`: its lag and end, the source's writes, suspended expiries |

mod expiries;
mod fields;
mod follow;
mod history;
mod import;
mod layout;
mod libraries;
mod loader;
mod manifest;
mod pipeline;
mod restore;
mod save;
mod source;
mod splitter;
mod streams;
mod values;
mod writes;

use std::io;
use std::path::Path;

use super::Failure;
use super::arguments::Settings;
use super::arguments::copy::Job;
use super::output::Output;
use crate::base::folder::reason;

/// The most bytes that are read from a file or a link at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// Runs one of the three subcommands.
///
/// # Errors
/// Why the copy is not complete.
pub fn run(job: &Job, settings: &Settings, output: &mut Output) -> Result<(), Failure> {
    match job {
        Job::Backup { node, folder } => save::backup(node, folder, settings, output),
        Job::Restore { node, paths, load } => restore::restore(node, paths, *load, settings, output),
        Job::Import { node, from, load, follow } => import::import(node, from, *load, *follow, settings, output),
    }
}

fn file_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::line(format!("{}: {}", path.display(), reason(error)))
}

/// `1 key`, `2 keys`.
fn keys(count: u64) -> String {
    super::output::count(usize::try_from(count).unwrap_or(usize::MAX), "key")
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}
