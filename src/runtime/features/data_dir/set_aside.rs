//! Moves append-only files out of the way, so that no start loads them in place of a newer snapshot, and no rewrite deletes
//! files that the node has not loaded.
//!
//! The files move into a new folder beside them, where `check-aof` and a server can still read them:
//!
//! | Folder | Has | Stays |
//! |---|---|---|
//! | `<appendfilename>.set-aside-<number>` | Files that this process has not loaded, also those without a manifest | For good |
//! | `<appendfilename>.superseded` | Its own files, after `CONFIG SET appendonly no` | Until the next such files come |
//!
//! The folder is called `<appendfilename>.setting-aside` until it is complete. The manifest moves first, so from then on no
//! start loads the files. Whoever locks the files next finishes the job.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::last_user::{LastUser, SnapshotVersion};
use super::lock::FilesLock;
use super::names::{is_side_file, marker_name};
use crate::base::folder::{self, reason};
use crate::config::Config;
use crate::persistence::aof::format::{self, Manifest};

/// A snapshot waits so many pauses for its own node to close the files. The next one tries again.
const CLOSING_PAUSES_MAX: usize = 200;
const PAUSE: Duration = Duration::from_millis(10);

/// The append-only files in a node's `dir`, as its settings name them. There may be none.
#[derive(Clone, Debug)]
pub struct StoredFiles {
    dir: PathBuf,
    folder: PathBuf,
    /// `appendfilename`.
    file_name: String,
    node: LastUser,
    /// The node shares `dir`, and has come second.
    is_second: bool,
    /// This process has loaded or written the files.
    was_user: bool,
}

impl StoredFiles {
    /// `was_user` is true if this process has had the files open.
    pub fn of(config: &Config, was_user: bool) -> StoredFiles {
        let dir = PathBuf::from(&config.dir);
        StoredFiles {
            folder: dir.join(&config.appenddirname),
            dir,
            file_name: config.appendfilename.clone(),
            node: LastUser::of(config),
            is_second: config.shared_snapshot().is_some(),
            was_user,
        }
    }

    /// Whether a start with `appendonly yes` would load them.
    pub fn exist(&self) -> bool {
        self.manifest().exists() || self.single_file().is_file()
    }

    /// Whether they exist, and have all that this snapshot has. Any files have that if there is no snapshot.
    pub fn cover(&self, snapshot: &Path) -> bool {
        let Some(version) = SnapshotVersion::of(snapshot) else { return self.exist() };
        self.exist()
            && self.last_user().map_or_else(|| self.are_newer_than(snapshot), |last| last.covered == Some(version))
    }

    /// Whether some have changed after this snapshot. The files of other servers tell no more than that.
    fn are_newer_than(&self, snapshot: &Path) -> bool {
        let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
        // A node that does not load the files writes the marker.
        let is_newer = |name: &OsString| {
            *name != *marker_name(&self.file_name) && modified(&self.folder.join(name)) >= modified(snapshot)
        };
        let manifest = read_manifest(&self.manifest()).unwrap_or_default();
        self.names(&manifest).unwrap_or_default().iter().any(is_newer)
    }

    /// Notes that they are this node's, and which snapshot they cover. The node must hold the lock.
    pub fn note_use(&self, covered: Option<SnapshotVersion>) {
        LastUser { covered, ..self.node.clone() }.write(&self.user_file());
    }

    /// Notes that they cover a new snapshot, unless that has another name, as a backup does. The node must hold the lock.
    pub fn note_covered(&self, covered: Option<SnapshotVersion>) {
        if let Some(last) = self.last_user().filter(|last| last.snapshot_name == self.node.snapshot_name) {
            LastUser { covered, ..last }.write(&self.user_file());
        }
    }

    /// As [`StoredFiles::note_covered`], for a node that does not use the files. Those of another server get their first
    /// record, because their times no longer tell.
    pub fn lock_and_note_covered(&self, covered: Option<SnapshotVersion>) {
        let Some(_lock) = self.lock() else { return };
        match self.last_user() {
            None if !self.are_another_nodes() => self.note_use(covered),
            _ => self.note_covered(covered),
        }
    }

    /// Sets the files aside for a snapshot that `put_in_place` renames, unless they are another node's. A failure of that is
    /// only logged: a node that cannot change the folder must still save.
    ///
    /// # Errors
    /// Those of `put_in_place`.
    pub fn set_aside_for(&self, put_in_place: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if self.was_user {
            // Until the snapshot is on the disk, they are this node's latest data there.
            put_in_place()?;
            if self.exist() && !self.is_for_backup() {
                folder::sync(&self.dir)?;
                self.set_aside_if_unused();
            }
            return Ok(());
        }
        if self.exist() {
            self.set_aside_if_unused();
        }
        put_in_place()
    }

    /// Makes room for new files that get the node's present data, and so will cover this snapshot. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub fn make_room(&self, covered: Option<SnapshotVersion>) -> Result<(), String> {
        if !self.was_user || self.are_another_nodes() {
            self.set_aside(false).map_err(|error| self.failure(&error))?;
            self.set_strays_aside()?;
        }
        // Older files of its own stay until the new ones are complete, and keep what is known of them.
        if !self.exist() {
            self.note_use(covered);
        }
        Ok(())
    }

    /// Sets files with data aside that have lost their manifest, because new ones would get their names. An interrupted start
    /// leaves only files that are empty or a copy of the snapshot. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub fn set_strays_aside(&self) -> Result<(), String> {
        if self.manifest().exists() {
            return Ok(());
        }
        let snapshot = || SnapshotVersion::of(&self.dir.join(&self.node.snapshot_name));
        let has_data = |name: &OsString| {
            let path = self.folder.join(name);
            let bytes = fs::metadata(&path).map_or(0, |file| file.len());
            match name.to_str().and_then(|name| format::number_in_name(&self.file_name, name)) {
                Some((_, true)) => bytes > 0,
                Some((_, false)) => bytes > format::EMPTY_BASE.len() as u64 && SnapshotVersion::of(&path) != snapshot(),
                None => false,
            }
        };
        let moved = self.names(&Manifest::default()).and_then(|names| match names.iter().any(has_data) {
            true => fs::create_dir(self.unfinished_folder()).and_then(|()| self.finish(false)),
            false => Ok(()),
        });
        moved.map_err(|error| self.failure(&error))
    }

    /// Finishes what a crash has interrupted. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub fn finish_interrupted(&self) -> Result<(), String> {
        match self.unfinished_folder().is_dir() {
            true => self.finish(false).map_err(|error| self.failure(&error)),
            false => Ok(()),
        }
    }

    fn set_aside_if_unused(&self) {
        // The single file of an old server may have no folder beside it.
        let lock = self.folder.is_dir().then(|| self.lock());
        if matches!(lock, Some(None)) || self.are_another_nodes() || !self.was_user && self.have_writer() {
            return;
        }
        if let Err(line) =
            self.finish_interrupted().and_then(|()| self.set_aside(self.was_user).map_err(|error| self.failure(&error)))
        {
            tracing::warn!(
                "{line}. Move them away, or a start with 'appendonly yes' loads them in place of the snapshot"
            );
        }
    }

    /// `None` if a node uses the files.
    fn lock(&self) -> Option<FilesLock> {
        let model = fs::metadata(self.manifest()).ok();
        let take = || FilesLock::take(&self.folder, &self.file_name, model.as_ref()).ok();
        let may_be_closing = || self.was_user && self.last_user().is_some_and(|last| last.port == self.node.port);
        for _ in 0..CLOSING_PAUSES_MAX {
            match take() {
                None if may_be_closing() => std::thread::sleep(PAUSE),
                lock => return lock,
            }
        }
        None
    }

    /// Whether they belong to a node that shares the folder, and is stopped now. A node that has only got another port, or
    /// only another `dbfilename`, is the same node. Files that do not say whose they are count as the first node's.
    fn are_another_nodes(&self) -> bool {
        let is_other = |last: LastUser| last.port != self.node.port && last.snapshot_name != self.node.snapshot_name;
        self.last_user().map_or(self.is_second, is_other)
    }

    /// Whether the snapshot has got another name since the node has used them. That is a backup, which no start loads.
    fn is_for_backup(&self) -> bool {
        self.was_user && self.last_user().is_some_and(|last| last.snapshot_name != self.node.snapshot_name)
    }

    /// Whether a process has one of the files open for writing, as far as `/proc` shows. Redis and Valkey take no lock.
    fn have_writer(&self) -> bool {
        let paths_in = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_ours = |file: PathBuf| {
            let is_increment = |name| format::number_in_name(&self.file_name, name).is_some();
            file == self.single_file()
                || file.file_name().and_then(OsStr::to_str).is_some_and(is_increment)
                    && fs::canonicalize(&self.folder).is_ok_and(|folder| file.parent() == Some(&folder))
        };
        let is_for_writing = |link: &Path| link.symlink_metadata().is_ok_and(|link| link.mode() & libc::S_IWUSR != 0);
        let mut descriptors = paths_in("/proc".into()).flat_map(|process| paths_in(process.join("fd")));
        descriptors.any(|link| fs::read_link(&link).is_ok_and(is_ours) && is_for_writing(&link))
    }

    fn set_aside(&self, are_superseded: bool) -> io::Result<()> {
        // A start would take this file of Redis before 7 as soon as the manifest has gone.
        let single = self.single_file();
        if single.is_file() {
            let target = folder::unused_path(&single, |number| format!(".set-aside-{number}"));
            fs::rename(&single, &target)?;
            folder::sync(&self.dir)?;
            log_move(&target);
        }
        if !self.manifest().exists() {
            return Ok(());
        }
        let unfinished = self.unfinished_folder();
        fs::create_dir(&unfinished)?;
        fs::rename(self.manifest(), unfinished.join(format::manifest_name(&self.file_name)))?;
        self.finish(are_superseded)
    }

    /// Moves the other files after their manifest, and gives the folder its final name.
    fn finish(&self, are_superseded: bool) -> io::Result<()> {
        let unfinished = self.unfinished_folder();
        let sync = || folder::sync(&unfinished).and_then(|()| folder::sync(&self.folder));
        sync()?;
        // With a manifest outside, the job had not begun, or another server has made new files since the crash.
        if !self.manifest().exists() {
            let manifest = read_manifest(&unfinished.join(format::manifest_name(&self.file_name))).unwrap_or_default();
            for name in self.names(&manifest)? {
                fs::rename(self.folder.join(&name), unfinished.join(&name))?;
            }
            sync()?;
        }
        if fs::read_dir(&unfinished)?.next().is_none() {
            return fs::remove_dir(&unfinished);
        }
        let target = match are_superseded {
            true => self.path_with("superseded"),
            false => folder::unused_path(&self.folder.join(&self.file_name), |number| format!(".set-aside-{number}")),
        };
        if are_superseded && target.exists() {
            fs::read_dir(&target)?.try_for_each(|file| fs::remove_file(file?.path()))?;
            fs::remove_dir(&target)?;
        }
        fs::rename(&unfinished, &target)?;
        folder::sync(&self.folder)?;
        log_move(&target);
        Ok(())
    }

    /// The names of the files in the folder that [belong](StoredFiles::belongs) to this manifest.
    fn names(&self, manifest: &Manifest) -> io::Result<Vec<OsString>> {
        let names = fs::read_dir(&self.folder)?.map(|entry| Ok(entry?.file_name()));
        names.filter(|name| name.as_ref().map_or(true, |name: &OsString| self.belongs(name, manifest))).collect()
    }

    /// Whether a file of the folder is one of those that this manifest names, or says something about them.
    fn belongs(&self, name: &OsStr, manifest: &Manifest) -> bool {
        let mut entries =
            manifest.base.iter().chain(&manifest.increments).chain(&manifest.history).chain(&manifest.canary);
        let text = name.to_str().unwrap_or_default();
        let is_data = text.ends_with(".aof") || text.ends_with(".rdb");
        entries.any(|entry| entry.name == name.as_bytes())
            || is_data
                && format::number_in_name(&self.file_name, text)
                    .is_some_and(|(number, _)| number.parse::<u64>().is_ok())
            || is_side_file(name, &self.file_name)
    }

    fn last_user(&self) -> Option<LastUser> {
        LastUser::read(&self.user_file())
    }

    fn user_file(&self) -> PathBuf {
        self.path_with("user")
    }

    fn manifest(&self) -> PathBuf {
        self.folder.join(format::manifest_name(&self.file_name))
    }

    fn single_file(&self) -> PathBuf {
        self.dir.join(&self.file_name)
    }

    fn unfinished_folder(&self) -> PathBuf {
        self.path_with("setting-aside")
    }

    fn path_with(&self, extension: &str) -> PathBuf {
        self.folder.join(format!("{}.{extension}", self.file_name))
    }

    fn failure(&self, error: &io::Error) -> String {
        format!("Can't set the old append-only files in {} aside: {}", self.folder.display(), reason(error))
    }
}

fn read_manifest(path: &Path) -> Option<Manifest> {
    Manifest::parse_unsealed(&fs::read(path).ok()?).ok()
}

fn log_move(target: &Path) {
    tracing::warn!("Set the old append-only files aside as {}, because this node does not use them", target.display());
}
