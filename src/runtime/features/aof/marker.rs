//! The file that says that the append-only files of a cluster node may lack writes: `appendonly.aof.incomplete`.
//!
//! The node creates it when it runs without appending, and when it starts from absent or incomplete files. It deletes it
//! once it appends again and its data are known to be those of its shard. Other servers do not read it.
//!
//! The file has one line: `blank` if the node has started without any files, `cut` if these were damaged or shortened, and
//! otherwise `stale`.

use std::fs;
use std::io;
use std::path::PathBuf;

use super::file_set::create_synced;
use crate::base::folder;
use crate::config::Config;
use crate::runtime::features::data_dir::names::marker_name;

const BLANK: &str = "blank\n";
const CUT: &str = "cut\n";
const STALE: &str = "stale\n";

/// What the files may lack, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    LastWrites,
    /// Any writes, also those before a mark of the replication offset.
    Damage,
    /// The node has created them in place of files that it did not find.
    Everything,
}

/// The marker of one node, whether or not its file exists. Changes wait for the disk, and are rare.
pub struct Marker {
    folder: PathBuf,
    name: String,
    gap: Option<Gap>,
}

impl Marker {
    /// Reads the marker. `None` without a cluster or a failover group, where no replica can take over at a restart.
    pub fn of(config: &Config) -> Option<Marker> {
        let folder = std::path::absolute(&config.appenddirname).ok().filter(|_| config.has_bus())?;
        Some(Marker::read(folder, &config.appendfilename))
    }

    /// Reads the marker of the files in `folder` whose names begin with `file_name`.
    pub fn read(folder: PathBuf, file_name: &str) -> Marker {
        let name = marker_name(file_name);
        let gap = match fs::read(folder.join(&name)) {
            Ok(text) if text == BLANK.as_bytes() => Some(Gap::Everything),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Ok(text) if text == STALE.as_bytes() => Some(Gap::LastWrites),
            Ok(_) | Err(_) => Some(Gap::Damage),
        };
        Marker { folder, name, gap }
    }

    /// `None` if the files are not marked.
    pub fn gap(&self) -> Option<Gap> {
        self.gap
    }

    /// Marks the files, unless they have a worse mark or their folder does not exist. A failure is logged.
    pub fn set(&mut self, gap: Gap) {
        if self.gap >= Some(gap) || !self.folder.is_dir() {
            return;
        }
        self.gap = Some(gap);
        let path = self.folder.join(&self.name);
        let text = match gap {
            Gap::LastWrites => STALE,
            Gap::Damage => CUT,
            Gap::Everything => BLANK,
        };
        if let Err(error) = create_synced(&path, text.as_bytes()).and_then(|_| folder::sync(&self.folder)) {
            tracing::warn!("Can't write {}: {}", path.display(), folder::reason(&error));
        }
    }

    /// Deletes the file, if there is one. A failure is logged.
    pub fn clear(&mut self) {
        if self.gap.take().is_none() {
            return;
        }
        let path = self.folder.join(&self.name);
        if let Err(error) = fs::remove_file(&path).and_then(|()| folder::sync(&self.folder)) {
            tracing::warn!("Can't delete {}: {}", path.display(), folder::reason(&error));
        }
    }
}
