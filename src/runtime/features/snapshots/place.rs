//! The file `dbfilename`. Every snapshot that takes its place goes through [`SnapshotPlace`], which keeps two rules:
//!
//! - A snapshot that another process has put there is set aside, not overwritten.
//! - Append-only files that would be loaded in place of the new snapshot are set aside (`aof::set_aside`).
//!
//! The calls wait for the disk, so cores leave them to other threads.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::name_lock::NameLock;
use crate::base::folder;
use crate::config::Config;
use crate::runtime::features::aof::set_aside::OutdatedFiles;

/// Core 0's hold on `dbfilename`.
#[derive(Default)]
pub struct OwnSnapshot {
    /// `dir`, `dbfilename` and the port for which the lock was taken. `None` in simulations without a start from files.
    settings: Option<(String, String, u16)>,
    lock: Option<NameLock>,
    known: Arc<Mutex<Known>>,
}

/// What the threads of this process know about the file.
#[derive(Debug, Default)]
struct Known {
    expected: Expected,
    /// Where this process has set a snapshot aside. A later one replaces it, so that two nodes which cannot see each
    /// other's locks keep one copy each, and not one for each save.
    set_aside: Option<PathBuf>,
}

/// The snapshot that may be overwritten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Expected {
    /// The operator has just named the file, and no other node uses it.
    #[default]
    Any,
    None,
    /// This process has found it at its start, loaded it, or written it.
    Only(Version),
}

/// Tells one snapshot from another that has had the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Version {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
}

/// Where a finished snapshot goes, by the settings at its beginning.
#[derive(Clone, Debug)]
pub struct SnapshotPlace {
    path: PathBuf,
    known: Arc<Mutex<Known>>,
    outdated: Option<OutdatedFiles>,
}

impl OwnSnapshot {
    /// Takes the present file for this node's own. Call it before the file is loaded.
    pub fn at_start(config: &Config, lock: Option<NameLock>) -> OwnSnapshot {
        let own = OwnSnapshot { settings: Some(settings_of(config)), lock, known: Arc::default() };
        own.place(config, None).adopt();
        own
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
            let expected = if is_used { Expected::None } else { Expected::Any };
            self.known = Arc::new(Mutex::new(Known { expected, set_aside: None }));
        }
    }

    /// See [`NameLock::set_stopping`].
    pub fn set_stopping(&self, is_stopping: bool) {
        self.lock.iter().for_each(|lock| lock.set_stopping(is_stopping));
    }

    /// `outdated` are the append-only files that lack what the snapshot has.
    pub fn place(&self, config: &Config, outdated: Option<OutdatedFiles>) -> SnapshotPlace {
        SnapshotPlace { path: Path::new(&config.dir).join(&config.dbfilename), known: self.known.clone(), outdated }
    }
}

impl SnapshotPlace {
    /// Renames a finished snapshot to `dbfilename`. The caller must sync the folder.
    ///
    /// # Errors
    /// Those of the disk. The old snapshot is still there.
    pub fn replace_with(&self, finished: &Path) -> io::Result<()> {
        let version = Version::of(&fs::metadata(finished)?);
        let rename = || {
            let mut known = self.known();
            self.keep_if_foreign(&mut known)?;
            fs::rename(finished, &self.path)?;
            known.expected = Expected::Only(version);
            Ok(())
        };
        match &self.outdated {
            Some(files) => files.set_aside_for(rename),
            None => rename(),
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

    /// Lets the next snapshot overwrite the present file, because this node is about to load it.
    pub fn adopt(&self) {
        self.known().expected = self.found().map_or(Expected::None, Expected::Only);
    }

    /// Sets the present file aside, if there is one, and leaves it in its place too. `reason` ends the line for the log.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn keep(&self, reason: &str) -> io::Result<()> {
        match self.found() {
            Some(_) => self.keep_as(&self.unused_path(), reason),
            None => Ok(()),
        }
    }

    fn keep_if_foreign(&self, known: &mut Known) -> io::Result<()> {
        if known.expected == Expected::Any || self.found().is_none_or(|found| known.expected == Expected::Only(found)) {
            return Ok(());
        }
        // The earlier copy goes only when the new one is there.
        let copy = self.unused_path();
        self.keep_as(&copy, "another process has put it there")?;
        known.set_aside.replace(copy.clone()).filter(|earlier| *earlier != copy).into_iter().for_each(|earlier| {
            tracing::warn!("Removing {}, which this node had set aside before", earlier.display());
            _ = fs::remove_file(earlier);
        });
        Ok(())
    }

    /// A second name takes no room. A file system without hard links has no snapshot until the next one is in its place.
    fn keep_as(&self, copy: &Path, reason: &str) -> io::Result<()> {
        fs::hard_link(&self.path, copy).or_else(|_| fs::rename(&self.path, copy))?;
        folder::sync(self.path.parent().unwrap_or(&self.path))?;
        tracing::warn!("Set {} aside as {}: {reason}", self.path.display(), copy.display());
        Ok(())
    }

    fn unused_path(&self) -> PathBuf {
        folder::unused_path(&self.path, |number| format!(".set-aside-{number}"))
    }

    /// A symbolic link does not count, because a rename leaves the file behind it as it is.
    fn found(&self) -> Option<Version> {
        fs::symlink_metadata(&self.path).ok().filter(Metadata::is_file).as_ref().map(Version::of)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Version {
    fn of(file: &Metadata) -> Version {
        Version { inode: file.ino(), bytes: file.len(), modified: (file.mtime(), file.mtime_nsec()) }
    }
}

fn settings_of(config: &Config) -> (String, String, u16) {
    (config.dir.clone(), config.dbfilename.clone(), config.main_port())
}
