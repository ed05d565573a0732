//! The file `dbfilename`. Every snapshot that takes its place goes through [`SnapshotPlace`], which keeps two rules:
//!
//! - The old snapshot is set aside unless the new one covers it. A node's own snapshot is covered while it has no `doubts`.
//! - Append-only files that a start would load in place of the new snapshot are removed or set aside (`stored_files`).
//!
//! The calls wait for the disk, so cores leave them to other threads.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::copies::Copies;
use super::doubts::Doubts;
use super::name_lock::NameLock;
use super::snapshot_file::{Provenance, SnapshotFile, SnapshotVersion, note_path};
use super::stored_files::StoredFiles;
use crate::config::Config;
use crate::persistence::ancestry::Ancestry;
use crate::persistence::copies::Reason;

/// Core 0's hold on `dbfilename`.
#[derive(Default)]
pub struct OwnSnapshot {
    /// `dir`, `dbfilename` and the port for which the lock was taken. `None` in simulations without a start from files.
    settings: Option<(String, String, u16)>,
    lock: Option<NameLock>,
    expected: Arc<Mutex<Expected>>,
    /// `CONFIG SET` has chosen the file, as for a backup. No start is known to load it.
    is_renamed: bool,
    pub doubts: Doubts,
    /// The snapshot under way is that of a shutdown, and has only what the node has loaded.
    is_unchanged: Arc<AtomicBool>,
}

/// The snapshot that is the node's own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Expected {
    /// The operator has just named the file, and no other node uses it.
    #[default]
    Any,
    /// This process has loaded or written it, or has loaded files that cover it.
    Only(Option<SnapshotVersion>),
}

impl Expected {
    fn allows(self, found: SnapshotVersion) -> bool {
        self == Expected::Any || self == Expected::Only(Some(found))
    }
}

/// What a new snapshot means for the append-only files.
#[derive(Clone, Copy, Debug)]
pub enum AppendOnlyFiles {
    /// They have all that it has.
    Current,
    /// The node does not append to them.
    Outdated,
    /// They are about to be replaced.
    Pending,
}

/// Where a finished snapshot goes, by the settings at its beginning.
#[derive(Clone, Debug)]
pub struct SnapshotPlace {
    path: PathBuf,
    expected: Arc<Mutex<Expected>>,
    is_renamed: bool,
    /// The node has save points or append-only files.
    is_persistent: bool,
    doubts: Doubts,
    is_unchanged: Arc<AtomicBool>,
    copies: Copies,
    files: StoredFiles,
    files_state: AppendOnlyFiles,
}

impl OwnSnapshot {
    /// The node may overwrite the `expected` snapshot, and no other.
    pub fn at_start(config: &Config, lock: Option<NameLock>, expected: Option<SnapshotVersion>) -> OwnSnapshot {
        let expected = Arc::new(Mutex::new(Expected::Only(expected)));
        OwnSnapshot { settings: Some(settings_of(config)), lock, expected, ..OwnSnapshot::default() }
    }

    /// Moves the lock after `CONFIG SET` has changed the folder, the name or the port.
    pub fn follow(&mut self, config: &Config) {
        let Some((dir, name, port)) = &self.settings else { return };
        let is_same_file = *dir == config.dir && *name == config.dbfilename;
        if is_same_file && *port == config.main_port() {
            return;
        }
        self.settings = Some(settings_of(config));
        self.lock = NameLock::take(config);
        if !is_same_file {
            let is_used = self.lock.as_ref().is_some_and(NameLock::has_other_user);
            self.expected = Arc::new(Mutex::new(if is_used { Expected::Only(None) } else { Expected::Any }));
            self.is_renamed = true;
        }
    }

    /// See [`NameLock::set_stopping`].
    pub fn set_stopping(&self, is_stopping: bool) {
        self.lock.iter().for_each(|lock| lock.set_stopping(is_stopping));
    }

    /// Says whether the snapshot under way is that of a shutdown without any change since the start. A node that was started
    /// without its configuration by mistake then leaves the append-only files in force.
    pub fn set_unchanged(&self, is_unchanged: bool) {
        self.is_unchanged.store(is_unchanged, Ordering::Relaxed);
    }

    /// Returns a question for a thread that may wait for the disk: is `dbfilename` the snapshot that this process has last
    /// loaded or saved?
    pub fn is_latest(&self, config: &Config) -> impl FnOnce() -> bool + Send + use<> {
        let (path, expected) = (Path::new(&config.dir).join(&config.dbfilename), self.expected.clone());
        let is_renamed = self.is_renamed;
        move || {
            let expected = *expected.lock().unwrap_or_else(PoisonError::into_inner);
            !is_renamed && SnapshotVersion::of(&path).is_some_and(|found| expected.allows(found))
        }
    }

    pub fn place(
        &mut self,
        config: &Config,
        copies: Copies,
        files: StoredFiles,
        files_state: AppendOnlyFiles,
    ) -> SnapshotPlace {
        SnapshotPlace {
            path: Path::new(&config.dir).join(&config.dbfilename),
            expected: self.expected.clone(),
            is_renamed: self.is_renamed,
            is_persistent: config.is_persistent(),
            doubts: self.doubts.share(),
            is_unchanged: self.is_unchanged.clone(),
            copies,
            files,
            files_state,
        }
    }
}

impl SnapshotPlace {
    /// Renames a finished snapshot to `dbfilename`. The caller must sync the folder.
    ///
    /// # Errors
    /// Those of the disk. The old snapshot is still there.
    pub fn replace_with(&self, finished: &Path, provenance: Provenance) -> io::Result<()> {
        let new = SnapshotFile::read(finished).ok_or(io::ErrorKind::NotFound)?;
        let (version, ancestry) = (Some(new.version), new.head.ancestry.as_ref());
        let was_covered = self.is_unchanged.load(Ordering::Relaxed).then(|| self.files.cover(&self.path));
        self.pass_mode_to(finished);
        self.clear(ancestry, |expected| {
            fs::rename(finished, &self.path)?;
            *expected = Expected::Only(version);
            // Each backup under a name of its own would leave a note behind.
            if !self.is_renamed || note_path(&self.path).exists() {
                provenance.note(&self.path, new.version);
            }
            Ok(())
        })?;
        match (self.files_state, was_covered) {
            (AppendOnlyFiles::Current, _) => self.files.note_covered(version),
            (AppendOnlyFiles::Outdated, Some(true)) => self.files.lock_and_note_covered(version),
            (AppendOnlyFiles::Outdated, None) => self.files.give_way_to_snapshot(ancestry)?,
            (AppendOnlyFiles::Outdated, Some(false)) | (AppendOnlyFiles::Pending, _) => {}
        }
        Ok(())
    }

    /// Removes `dbfilename`. The caller must sync the folder.
    ///
    /// # Errors
    /// Those of the disk, also if there is no such file.
    pub fn remove(&self) -> io::Result<()> {
        self.clear(None, |_| fs::remove_file(&self.path))
    }

    /// Gives an unfinished snapshot the permissions of the one that it will replace.
    pub fn pass_mode_to(&self, unfinished: &Path) {
        _ = fs::metadata(&self.path).and_then(|old| fs::set_permissions(unfinished, old.permissions()));
    }

    /// The present file, if the data in memory cover it.
    pub fn own_version(&self) -> Option<SnapshotVersion> {
        let expected = self.expected();
        SnapshotVersion::of(&self.path).filter(|found| expected.allows(*found) && self.doubts.reason().is_none())
    }

    /// The append-only files beside the snapshot.
    pub fn files(&self) -> &StoredFiles {
        &self.files
    }

    /// The same place for a snapshot whose data have not reached the append-only files.
    pub fn beside_pending_files(self) -> SnapshotPlace {
        SnapshotPlace { files_state: AppendOnlyFiles::Pending, ..self }
    }

    /// Lets the next snapshot overwrite the present file, because this node is about to load it.
    pub fn adopt(&self) {
        *self.expected() = Expected::Only(SnapshotVersion::of(&self.path));
    }

    /// Sets the present file aside unless data of the `new` ancestry cover it, and then has `take_name` take its name away.
    fn clear(&self, new: Option<&Ancestry>, take_name: impl FnOnce(&mut Expected) -> io::Result<()>) -> io::Result<()> {
        let mut expected = self.expected();
        let reason = SnapshotFile::read(&self.path).and_then(|old| self.reason_to_keep(&old, *expected, new));
        let copy = reason.map(|reason| self.copies.keep_snapshot(&self.path, reason)).transpose()?.flatten();
        take_name(&mut expected)?;
        self.doubts.settle(reason.zip(copy).as_ref());
        Ok(())
    }

    fn reason_to_keep(&self, old: &SnapshotFile, expected: Expected, new: Option<&Ancestry>) -> Option<Reason> {
        let is_covered = new.is_some_and(|new| old.is_covered_by(new));
        if old.head.is_empty {
            return None;
        }
        if !expected.allows(old.version) {
            return (!is_covered).then_some(old.provenance.map_or(Reason::NotLoaded, |_| Reason::OtherNode));
        }
        // A node without persistence has such a file only because a synchronisation needs one.
        let is_unwanted = !self.is_persistent && old.provenance == Some(Provenance::Received);
        // Keys that leave with their slots are deleted within the history, so its later points prove nothing.
        self.doubts.reason().filter(|reason| !is_unwanted && !(is_covered && *reason == Reason::FullSync))
    }

    fn expected(&self) -> MutexGuard<'_, Expected> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn settings_of(config: &Config) -> (String, String, u16) {
    (config.dir.clone(), config.dbfilename.clone(), config.main_port())
}
