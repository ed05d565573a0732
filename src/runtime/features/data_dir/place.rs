//! The file `dbfilename`. Every snapshot that takes its place goes through [`SnapshotPlace`], which keeps two rules:
//!
//! - A snapshot whose data this node has not had is set aside, not overwritten.
//! - Append-only files that would be loaded in place of the new snapshot are set aside (`set_aside`).
//!
//! The calls wait for the disk, so cores leave them to other threads.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::last_user::SnapshotVersion;
use super::name_lock::NameLock;
use super::set_aside::StoredFiles;
use crate::base::folder;
use crate::config::Config;

/// Core 0's hold on `dbfilename`.
#[derive(Default)]
pub struct OwnSnapshot {
    /// `dir`, `dbfilename` and the port for which the lock was taken. `None` in simulations without a start from files.
    settings: Option<(String, String, u16)>,
    lock: Option<NameLock>,
    known: Arc<Mutex<Known>>,
    /// The snapshot under way is that of a shutdown, and has only what the node has loaded.
    is_unchanged: Arc<AtomicBool>,
}

/// What the threads of this process know about the file.
#[derive(Debug, Default)]
struct Known {
    expected: Expected,
    /// The snapshot that this process has last set aside. A later one replaces it, so that two nodes which share the name
    /// keep one copy each, and not one for each save.
    set_aside: Option<(PathBuf, SnapshotVersion)>,
}

/// The snapshot that may be overwritten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Expected {
    /// The operator has just named the file, and no other node uses it.
    #[default]
    Any,
    /// This process has loaded or written it, or has loaded append-only files that cover it.
    Only(Option<SnapshotVersion>),
}

impl Expected {
    fn allows(self, found: SnapshotVersion) -> bool {
        self == Expected::Any || self == Expected::Only(Some(found))
    }
}

/// What a new snapshot means for the append-only files.
#[derive(Clone, Debug)]
pub enum AppendOnlyFiles {
    /// They have all that it has.
    Current(StoredFiles),
    /// The node does not append to them.
    Outdated(StoredFiles),
    /// They are about to be replaced.
    Pending,
}

/// Where a finished snapshot goes, by the settings at its beginning.
#[derive(Clone, Debug)]
pub struct SnapshotPlace {
    path: PathBuf,
    known: Arc<Mutex<Known>>,
    is_unchanged: Arc<AtomicBool>,
    files: AppendOnlyFiles,
}

impl OwnSnapshot {
    /// The node may overwrite the `expected` snapshot, and no other.
    pub fn at_start(config: &Config, lock: Option<NameLock>, expected: Option<SnapshotVersion>) -> OwnSnapshot {
        let known = Known { expected: Expected::Only(expected), set_aside: None };
        OwnSnapshot {
            settings: Some(settings_of(config)),
            lock,
            known: Arc::new(Mutex::new(known)),
            is_unchanged: Arc::default(),
        }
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
            let expected = if is_used { Expected::Only(None) } else { Expected::Any };
            self.known = Arc::new(Mutex::new(Known { expected, set_aside: None }));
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

    pub fn place(&self, config: &Config, files: AppendOnlyFiles) -> SnapshotPlace {
        let path = Path::new(&config.dir).join(&config.dbfilename);
        SnapshotPlace { path, known: self.known.clone(), is_unchanged: self.is_unchanged.clone(), files }
    }
}

impl SnapshotPlace {
    /// Renames a finished snapshot to `dbfilename`. The caller must sync the folder.
    ///
    /// # Errors
    /// Those of the disk. The old snapshot is still there.
    pub fn replace_with(&self, finished: &Path) -> io::Result<()> {
        let version = SnapshotVersion::of(finished);
        let rename = || {
            let mut known = self.known();
            self.keep_if_foreign(&mut known)?;
            fs::rename(finished, &self.path)?;
            known.expected = Expected::Only(version);
            Ok(())
        };
        let is_covered = |files: &StoredFiles| self.is_unchanged.load(Ordering::Relaxed) && files.cover(&self.path);
        match &self.files {
            AppendOnlyFiles::Current(files) => rename().map(|()| files.note_covered(version)),
            AppendOnlyFiles::Outdated(files) if is_covered(files) => {
                rename().map(|()| files.lock_and_note_covered(version))
            }
            AppendOnlyFiles::Outdated(files) => files.set_aside_for(rename),
            AppendOnlyFiles::Pending => rename(),
        }
    }

    /// Removes `dbfilename`. The caller must sync the folder.
    ///
    /// # Errors
    /// Those of the disk, also if there is no such file.
    pub fn remove(&self) -> io::Result<()> {
        self.keep_if_foreign(&mut self.known())?;
        fs::remove_file(&self.path)
    }

    /// The present file, if this node has had its data.
    pub fn own_version(&self) -> Option<SnapshotVersion> {
        let known = self.known();
        SnapshotVersion::of(&self.path).filter(|found| known.expected.allows(*found))
    }

    /// The same place for a snapshot whose data have not reached the append-only files.
    pub fn beside_pending_files(self) -> SnapshotPlace {
        SnapshotPlace { files: AppendOnlyFiles::Pending, ..self }
    }

    /// Lets the next snapshot overwrite the present file, because this node is about to load it.
    pub fn adopt(&self) {
        self.known().expected = Expected::Only(SnapshotVersion::of(&self.path));
    }

    fn keep_if_foreign(&self, known: &mut Known) -> io::Result<()> {
        let Some(found) = SnapshotVersion::of(&self.path) else { return Ok(()) };
        if known.expected.allows(found) {
            return Ok(());
        }
        // A second name takes no room. A file system without hard links has no snapshot until the next one is in its place.
        let copy = folder::unused_path(&self.path, |number| format!(".set-aside-{number}"));
        fs::hard_link(&self.path, &copy).or_else(|_| fs::rename(&self.path, &copy))?;
        folder::sync(self.path.parent().unwrap_or(&self.path))?;
        tracing::warn!(
            "Set {} aside as {}, because this node has not loaded or written it",
            self.path.display(),
            copy.display()
        );
        if let Some((earlier, version)) = known.set_aside.replace((copy.clone(), found))
            && earlier != copy
            && SnapshotVersion::of(&earlier) == Some(version)
        {
            tracing::warn!("Removing {}, which this process had set aside before", earlier.display());
            _ = fs::remove_file(earlier);
        }
        Ok(())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn settings_of(config: &Config) -> (String, String, u16) {
    (config.dir.clone(), config.dbfilename.clone(), config.main_port())
}
