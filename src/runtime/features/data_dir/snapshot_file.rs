//! A snapshot on the disk: which one it is, what its header says, and whether a node has left it there.
//!
//! A backup looks like the snapshot that it once was. So each node notes its latest snapshot in `<dbfilename>.provenance`:
//!
//! ```text
//! <bytes>-<checksum in hexadecimal> <birth> saved|received
//! ```
//!
//! Any other file of that name was put there by somebody, and only the same bytes cover it. That includes a copy that comes with
//! its note, because it has another [`birth`]. The note is not synced: without it, a node keeps one copy more.

use std::fmt;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use crate::persistence::ancestry::Ancestry;
use crate::persistence::rdb::Head;

/// Tells one snapshot from another of the same name. A copy of a snapshot has the same version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotVersion {
    bytes: u64,
    /// The last eight bytes of the file. With `rdbchecksum no`, its time stands in for them.
    checksum: u64,
}

impl SnapshotVersion {
    /// `None` if there is no such file.
    pub fn of(path: &Path) -> Option<SnapshotVersion> {
        let found = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
        let mut footer = [0; 8];
        _ = File::open(path).and_then(|file| file.read_exact_at(&mut footer, found.len().saturating_sub(8)));
        let checksum = match u64::from_le_bytes(footer) {
            0 => found.mtime().wrapping_mul(1_000_000_000).wrapping_add(found.mtime_nsec()).cast_unsigned(),
            checksum => checksum,
        };
        Some(SnapshotVersion { bytes: found.len(), checksum })
    }

    /// Reads what `Display` writes.
    pub fn parse(text: &str) -> Option<SnapshotVersion> {
        let (bytes, checksum) = text.split_once('-')?;
        Some(SnapshotVersion { bytes: bytes.parse().ok()?, checksum: u64::from_str_radix(checksum, 16).ok()? })
    }
}

impl fmt::Display for SnapshotVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{:016x}", self.bytes, self.checksum)
    }
}

/// How a node has come by its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provenance {
    Saved,
    /// From its primary.
    Received,
}

impl Provenance {
    fn name(self) -> &'static str {
        if self == Provenance::Saved { "saved" } else { "received" }
    }

    /// Notes that a node has put this snapshot at `path`. A failure is ignored.
    pub fn note(self, path: &Path, version: SnapshotVersion) {
        _ = fs::write(note_path(path), self.line(path, version));
    }

    fn line(self, path: &Path, version: SnapshotVersion) -> String {
        format!("{version} {} {}\n", birth(path), self.name())
    }
}

/// What is known of a file without loading it.
#[derive(Debug)]
pub struct SnapshotFile {
    pub path: PathBuf,
    pub version: SnapshotVersion,
    pub head: Head,
    /// `None` unless the file is the latest that a node has put there.
    pub provenance: Option<Provenance>,
}

impl SnapshotFile {
    /// `None` if there is no such file.
    pub fn read(path: &Path) -> Option<SnapshotFile> {
        let version = SnapshotVersion::of(path)?;
        let head = read_head(path).unwrap_or_default();
        let note = fs::read_to_string(note_path(path)).unwrap_or_default();
        let is_noted = |provenance: &Provenance| note == provenance.line(path, version);
        let provenance = [Provenance::Saved, Provenance::Received].into_iter().find(is_noted);
        Some(SnapshotFile { path: path.to_owned(), version, head, provenance })
    }

    /// Whether the other file may be overwritten, or left unloaded, for this one.
    pub fn covers(&self, old: &SnapshotFile) -> bool {
        self.version == old.version || self.head.ancestry.as_ref().is_some_and(|ancestry| old.is_covered_by(ancestry))
    }

    /// Whether it covers the other file, and is no [branch](Ancestry::continues) that another node has begun.
    pub fn continues(&self, old: &SnapshotFile) -> bool {
        let ancestries = self.head.ancestry.as_ref().zip(old.head.ancestry.as_ref());
        self.version == old.version
            || old.provenance.is_some() && ancestries.is_some_and(|(new, old)| new.continues(old))
    }

    /// Whether data of this ancestry descend from the file.
    pub fn is_covered_by(&self, new: &Ancestry) -> bool {
        self.provenance.is_some() && self.head.ancestry.as_ref().is_some_and(|own| new.covers(own))
    }

    /// Gives the file another name, and replaces any file of that name.
    ///
    /// # Errors
    /// Those of the disk. Nothing has changed.
    pub fn rename(&self, to: &Path) -> std::io::Result<()> {
        fs::rename(&self.path, to)?;
        _ = fs::rename(note_path(&self.path), note_path(to));
        Ok(())
    }

    /// # Errors
    /// Those of the disk.
    pub fn remove(&self) -> std::io::Result<()> {
        fs::remove_file(&self.path)?;
        _ = fs::remove_file(note_path(&self.path));
        Ok(())
    }
}

/// Reads little more than the header, because the page cache may have no room.
fn read_head(path: &Path) -> std::io::Result<Head> {
    const STEP_BYTES: u64 = 16 << 10;
    let (file, mut bytes) = (File::open(path)?, Vec::new());
    _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
    loop {
        let is_at_end = (&file).take(STEP_BYTES).read_to_end(&mut bytes)? == 0;
        let head = Head::read(&bytes);
        if head.is_complete || is_at_end {
            return Ok(head);
        }
    }
}

/// A number that a file keeps when it is renamed, and that its copies do not get: its time of creation, or else its inode.
/// It is never compared by size.
pub fn birth(path: &Path) -> u128 {
    let Ok(file) = fs::metadata(path) else { return 0 };
    let created = file.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    created.filter(|created| !created.is_zero()).map_or(file.ino().into(), |created| created.as_nanos())
}

/// The file that says whether a node has put this snapshot there.
pub fn note_path(snapshot: &Path) -> PathBuf {
    snapshot.with_added_extension("provenance")
}
