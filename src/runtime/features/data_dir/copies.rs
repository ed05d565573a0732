//! The one place for files that new data do not cover, and the one rule for how long they stay there.
//!
//! ```text
//! <dbfilename>.set-aside/<UTC time>-<reason>/<dbfilename>
//! <dbfilename>.set-aside/<UTC time>-<reason>/<appenddirname>/...
//! ```
//!
//! If `appenddirname` is a volume of its own, its files go to such a place within it.
//!
//! Each folder is a `dir` from which a node can start. It gets its content in one step, so an empty folder is no copy. Files with
//! other names, such as those that earlier releases have set aside, are never touched.
//!
//! All calls wait for the disk. Several threads and nodes may apply the rule at the same time, and come to the same result.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use nix::sys::statfs::fstatfs;

use super::snapshot_file::{SnapshotFile, SnapshotVersion};
use crate::base::clock::Clock;
use crate::base::folder::{self, reason as error_text};
use crate::config::Config;
use crate::persistence::copies::{self, Reason, SetAsideCopy};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// The copies of one node, by its settings at one moment.
#[derive(Clone, Debug)]
pub struct Copies {
    dir: PathBuf,
    /// `dbfilename` as it is configured, and as this node uses it.
    configured_name: String,
    snapshot_name: String,
    /// `appenddirname` and `appendfilename`.
    files_folder_name: String,
    files_name: String,
    /// `set-aside-data`.
    is_on: bool,
    has_changed: Arc<AtomicBool>,
}

impl Copies {
    /// `has_changed` is set whenever a copy is made or deleted.
    pub fn of(config: &Config, has_changed: Arc<AtomicBool>) -> Copies {
        Copies {
            dir: PathBuf::from(&config.dir),
            configured_name: config.shared_snapshot().unwrap_or(&config.dbfilename).to_owned(),
            snapshot_name: config.dbfilename.clone(),
            files_folder_name: config.appenddirname.clone(),
            files_name: config.appendfilename.clone(),
            is_on: config.set_aside_data,
            has_changed,
        }
    }

    /// Keeps a snapshot whose name another file is about to take. Returns the folder of the copy, if one is made.
    ///
    /// # Errors
    /// Those of the disk, for another process's file. For the node's own data, they are only logged.
    pub fn keep_snapshot(&self, path: &Path, reason: Reason) -> io::Result<Option<PathBuf>> {
        // With a second name for a moment, a crash never leaves the node without a snapshot.
        self.keep(path, &self.configured_name, reason, |to| fs::hard_link(path, to).or_else(|_| move_path(path, to)))
    }

    /// Like [`Copies::keep_snapshot`] for a snapshot that keeps its name in any case.
    ///
    /// # Errors
    /// As [`Copies::keep_snapshot`].
    pub fn duplicate_snapshot(&self, path: &Path, reason: Reason) -> io::Result<Option<PathBuf>> {
        let copy = |to: &Path| copy_file(path, to).inspect_err(|_| _ = fs::remove_file(to));
        self.keep(path, &self.configured_name, reason, |to| fs::hard_link(path, to).or_else(|_| copy(to)))
    }

    /// Like [`Copies::keep_snapshot`] for a folder of append-only files, or for the single file of Redis before 7. Unless this
    /// fails, `path` is gone afterwards.
    ///
    /// # Errors
    /// As [`Copies::keep_snapshot`].
    pub fn keep_files(&self, path: &Path, reason: Reason) -> io::Result<Option<PathBuf>> {
        let name = if path.is_dir() { &self.files_folder_name } else { &self.files_name };
        let copy = self.keep(path, name, reason, |to| move_path(path, to))?;
        if copy.is_none() && path.exists() {
            remove(path)?;
        }
        Ok(copy)
    }

    /// Deletes what the rule does not keep, and returns the rest from the oldest to the newest.
    pub fn review(&self) -> Vec<SetAsideCopy> {
        for copy in copies::surplus(&self.list()) {
            self.delete(Path::new(&copy.folder), "only the largest copy and the two newest stay");
        }
        for volume in self.volumes() {
            let mut all = self.list_in(&volume);
            while let Some(copy) = copies::first_to_give_way(&all).filter(|_| !self.has_room_in(&volume, 0)).cloned() {
                self.delete(Path::new(&copy.folder), "the free space must exceed twice the size of the node's files");
                all.retain(|other| *other != copy);
            }
        }
        self.list()
    }

    /// Whether the free space in `dir` exceeds twice the live files. Without any files, `data_bytes` stands in for their size.
    pub fn has_room(&self, data_bytes: u64) -> bool {
        self.has_room_in(&self.dir, data_bytes)
    }

    /// The same for the file system of `volume`, and the files on it.
    fn has_room_in(&self, volume: &Path, data_bytes: u64) -> bool {
        let folders = self.volumes().into_iter().filter(|folder| device_of(folder) == device_of(volume));
        let files = folders.flat_map(|folder| paths_in(&folder));
        let (mut live_bytes, mut unfinished_bytes) = (0, 0);
        for path in files {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let bytes = || fs::metadata(&path).ok().filter(fs::Metadata::is_file).map_or(0, |file| file.len());
            if name.starts_with("temp-") {
                unfinished_bytes += bytes();
            } else if name == self.snapshot_name || name.starts_with(&self.files_name) && is_data(&path) {
                live_bytes += bytes();
            }
        }
        // A snapshot that is being written or received uses the room that is kept for it, and may be the larger one.
        let needed_bytes = 2 * if live_bytes == 0 { data_bytes } else { live_bytes }.max(unfinished_bytes);
        let disk = File::open(volume).ok().and_then(|dir| fstatfs(&dir).ok());
        let free_bytes = disk.map_or(u64::MAX, |disk| disk.blocks_available().saturating_mul(disk.block_size() as u64));
        free_bytes.saturating_add(unfinished_bytes) > needed_bytes
    }

    /// Deletes a copy that has waited for the targets of a move.
    pub fn release(&self, copy: &Path) {
        if self.remove(copy) {
            tracing::info!(
                "Deleted the set-aside copy {}: the moved keys are saved on their new nodes",
                copy.display()
            );
        }
    }

    /// Deletes a copy by the rule, and logs `why`.
    fn delete(&self, copy: &Path, why: &str) {
        let bytes = size_bytes(copy);
        if self.remove(copy) {
            tracing::warn!("Deleted the set-aside copy {} ({bytes} bytes): {why}", copy.display());
        }
    }

    /// Returns false if the copy cannot be removed, or somebody else has done it.
    fn remove(&self, copy: &Path) -> bool {
        let is_removed = remove(copy).is_ok();
        self.has_changed.fetch_or(is_removed, Ordering::Relaxed);
        is_removed
    }

    /// Has `put` give `path` the `name` in a new folder.
    fn keep(
        &self,
        path: &Path,
        name: &str,
        reason: Reason,
        put: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<Option<PathBuf>> {
        let shown = if path.is_dir() { "the append-only files".into() } else { path.to_string_lossy() };
        let why = reason.explanation();
        if !self.is_on {
            tracing::warn!("Not keeping {shown} because of 'set-aside-data no', although {why}");
            return Ok(None);
        }
        let earlier = self.list();
        let copy = match self.make(&self.volume_of(path), name, reason, earlier.last(), put) {
            Ok(copy) => copy,
            Err(error) if reason.is_own_data() => {
                tracing::warn!("Can't keep {shown}, although {why}: {}", error_text(&error));
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let line = format!("Set {shown} aside in {} ({} bytes), because {why}", copy.display(), size_bytes(&copy));
        // Such a copy is part of each key-by-key move, and lasts only moments as a rule.
        if reason == Reason::MovedKeys {
            tracing::info!("{line}")
        } else {
            tracing::warn!("{line}")
        }
        self.has_changed.store(true, Ordering::Relaxed);
        for old in earlier.iter().filter(|old| old.reason == reason).map(|old| Path::new(&old.folder)) {
            if are_identical(old, &copy) {
                self.delete(old, "the new copy is identical");
            } else if reason == Reason::OtherNode && self.is_later_snapshot(&copy, old) {
                self.delete(old, "the new copy is a later snapshot of the same node");
            }
        }
        self.review();
        Ok(Some(copy))
    }

    fn make(
        &self,
        volume: &Path,
        name: &str,
        reason: Reason,
        newest: Option<&SetAsideCopy>,
        put: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        // The names keep their order, also if the clock goes back.
        let time_ms = Clock::read().unix().0.max(newest.map_or(0, |newest| newest.time_ms + 1));
        let time = Offset::UTC.to_datetime(Timestamp::from_millisecond(time_ms).map_err(io::Error::other)?);
        let place = self.place_in(volume);
        let copy = place.join(format!("{}-{}", time.strftime(TIME_FORMAT), reason.name()));
        fs::create_dir_all(&place)?;
        fs::create_dir(&copy)?;
        folder::sync(volume)?;
        folder::sync(&place)?;
        put(&copy.join(name)).inspect_err(|_| _ = fs::remove_dir(&copy))?;
        folder::sync(&copy)?;
        Ok(copy)
    }

    fn is_later_snapshot(&self, new: &Path, old: &Path) -> bool {
        let ancestry = |copy: &Path| SnapshotFile::read(&copy.join(&self.configured_name))?.head.ancestry;
        ancestry(new).zip(ancestry(old)).is_some_and(|(new, old)| new.continues(&old))
    }

    /// `dir`, and the folder of the append-only files.
    fn volumes(&self) -> [PathBuf; 2] {
        [self.dir.clone(), self.dir.join(&self.files_folder_name)]
    }

    /// The one of the [`Copies::volumes`] to which `path` can be renamed.
    fn volume_of(&self, path: &Path) -> PathBuf {
        let [dir, files] = self.volumes();
        if path.starts_with(&files) && device_of(&files) != device_of(&dir) { files } else { dir }
    }

    fn place_in(&self, volume: &Path) -> PathBuf {
        volume.join(format!("{}.set-aside", self.configured_name))
    }

    fn list(&self) -> Vec<SetAsideCopy> {
        let mut all: Vec<_> = self.volumes().iter().flat_map(|volume| self.list_in(volume)).collect();
        all.sort_by_key(|copy| copy.time_ms);
        all
    }

    fn list_in(&self, volume: &Path) -> Vec<SetAsideCopy> {
        let describe = |path: PathBuf| {
            let (time, reason) = path.file_name()?.to_str()?.split_once('-')?;
            let time = Offset::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?).ok()?;
            let reason = Reason::parse(reason)?;
            let bytes = size_bytes(&path);
            let folder = path.into_os_string().into_string().ok().filter(|_| bytes > 0)?;
            Some(SetAsideCopy { folder, reason, time_ms: time.as_millisecond(), bytes })
        };
        paths_in(&self.place_in(volume)).filter_map(describe).collect()
    }
}

/// Removes a file, or a folder with all that is in it. Links are not followed.
///
/// # Errors
/// Those of the disk.
pub fn remove(path: &Path) -> io::Result<()> {
    if !path.symlink_metadata()?.is_dir() {
        return fs::remove_file(path);
    }
    paths_in(path).try_for_each(|path| remove(&path))?;
    fs::remove_dir(path)
}

/// The entries of a folder, in the order of their names. There are none if it cannot be read.
pub fn paths_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let mut paths: Vec<_> = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths.into_iter()
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    match path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        true => paths_in(path).flat_map(|path| files_below(&path)).collect(),
        false => vec![path.to_owned()],
    }
}

fn size_bytes(folder: &Path) -> u64 {
    files_below(folder).iter().filter_map(|path| path.symlink_metadata().ok()).map(|file| file.len()).sum()
}

fn is_data(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "rdb" || extension == "aof")
}

fn device_of(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.dev())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to).and_then(|_| File::open(to)?.sync_all())
}

/// Renames a file, or a folder of files. On another file system, it is copied and then removed.
fn move_path(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
        renamed => return renamed,
    }
    let copied = match from.is_dir() {
        true => fs::create_dir(to)
            .and_then(|()| {
                paths_in(from).try_for_each(|file| copy_file(&file, &to.join(file.file_name().unwrap_or_default())))
            })
            .and_then(|()| folder::sync(to)),
        false => copy_file(from, to),
    };
    copied.and_then(|()| folder::sync(to.parent().unwrap_or(to))).inspect_err(|_| _ = remove(to))?;
    remove(from)
}

/// Whether two copies have the same files with the same bytes.
fn are_identical(one: &Path, other: &Path) -> bool {
    let (ones, others) = (files_below(one), files_below(other));
    let pairs = || ones.iter().zip(&others);
    let length = |path: &Path| fs::metadata(path).map(|file| file.len()).ok();
    // A checksum spares reading a large snapshot.
    let is_same_snapshot = |left: &Path, right: &Path| {
        left.extension().is_some_and(|it| it == "rdb") && SnapshotVersion::of(left) == SnapshotVersion::of(right)
    };
    ones.len() == others.len()
        && pairs().all(|(left, right)| left.file_name() == right.file_name() && length(left) == length(right))
        && pairs().all(|(left, right)| is_same_snapshot(left, right) || have_same_bytes(left, right).unwrap_or(false))
}

fn have_same_bytes(left: &Path, right: &Path) -> io::Result<bool> {
    let (mut left, mut right) = (BufReader::new(File::open(left)?), BufReader::new(File::open(right)?));
    loop {
        let (ours, theirs) = (left.fill_buf()?, right.fill_buf()?);
        let count = ours.len().min(theirs.len());
        if count == 0 || ours[..count] != theirs[..count] {
            return Ok(ours.is_empty() && theirs.is_empty());
        }
        left.consume(count);
        right.consume(count);
    }
}
