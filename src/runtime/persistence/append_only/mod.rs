//! The folder of append-only files: `folder` has the files and their manifest, once per node, and holds their `lock`.

pub mod folder;
pub mod lock;
mod owner;

use std::path::PathBuf;

use crate::base::core_id::CoreId;

pub use folder::{Folder, Loaded};

/// Work on the folder, done by a thread of its own.
#[derive(Clone)]
pub enum FolderJob {
    /// Files for these cores, behind all others. Without `is_named` no manifest names them before there is a base.
    Add { cores: Vec<CoreId>, is_named: bool },
    /// This snapshot becomes the base: incremental files before the number `first` are not needed. These cores get files, too.
    Rebase { written: PathBuf, first: u64, cores: Vec<CoreId> },
    /// These bytes become the base, with new files for these cores, which are all: nothing else is needed.
    Replace { base: Vec<u8>, cores: Vec<CoreId> },
    /// `aof-disable-auto-gc` is this now: files that are no longer needed stay, or go.
    KeepHistory(bool),
    /// Files that no manifest names are of no use.
    ClearAway,
}
