//! The file `<appendfilename>.user`: which node has last used the append-only files, and which snapshot they cover.
//!
//! ```text
//! <port> <snapshot> <dbfilename>      snapshot: <bytes>-<checksum in hexadecimal>, or - if there is none
//! ```
//!
//! The line only chooses among safe ways. Without it, as in the files of other servers, a node keeps more copies.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use super::snapshot_file::SnapshotVersion;
use crate::base::folder::reason;
use crate::config::Config;

/// A node, as that file names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastUser {
    pub port: u16,
    /// `dbfilename`.
    pub snapshot_name: String,
    /// A snapshot that has nothing which the files lack. Any other one must not be overwritten by a node that has loaded them.
    pub covered: Option<SnapshotVersion>,
}

impl LastUser {
    /// The node with these settings, whose files cover no snapshot.
    pub fn of(config: &Config) -> LastUser {
        LastUser { port: config.main_port(), snapshot_name: config.dbfilename.clone(), covered: None }
    }

    /// `None` if the file is missing or damaged.
    pub fn read(path: &Path) -> Option<LastUser> {
        let line = fs::read_to_string(path).ok()?;
        let (port, rest) = line.strip_suffix('\n')?.split_once(' ')?;
        let (covered, name) = rest.split_once(' ')?;
        Some(LastUser {
            port: port.parse().ok()?,
            snapshot_name: name.to_owned(),
            covered: SnapshotVersion::parse(covered),
        })
    }

    /// Replaces the line in place, which needs no room on a full disk. A failure is logged.
    pub fn write(&self, path: &Path) {
        if LastUser::read(path).as_ref() == Some(self) {
            return;
        }
        let covered = self.covered.map_or_else(|| "-".to_owned(), |version| version.to_string());
        let line = format!("{} {covered} {}\n", self.port, self.snapshot_name);
        let written = File::options().write(true).create(true).truncate(false).open(path).and_then(|mut file| {
            file.write_all(line.as_bytes())?;
            file.set_len(line.len() as u64)?;
            file.sync_all()
        });
        if let Err(error) = written {
            tracing::warn!("Can't write {}: {}", path.display(), reason(&error));
        }
    }
}
