//! Moves append-only files out of the way, so that no start loads them in place of a newer snapshot, and no rewrite deletes
//! files that the node has not loaded.
//!
//! The files move into a new folder beside them, where `check-aof` and a server can still read them:
//!
//! | Folder | Has | Stays |
//! |---|---|---|
//! | `<appendfilename>.set-aside-<number>` | Files that this process has not loaded | For good |
//! | `<appendfilename>.superseded` | Its own files, after `CONFIG SET appendonly no` | Until the next such files come |
//!
//! The folder is called `<appendfilename>.setting-aside` until it is complete. The manifest moves first, so from then on no
//! start loads the files. Whoever locks the files next finishes the job.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::lock::{FilesLock, LastUser};
use super::{clean_stop, marker, offset_file, tail};
use crate::base::folder::{self, reason};
use crate::config::Config;
use crate::persistence::aof::format::{self, Manifest};

/// A snapshot waits so many pauses for its own node to close the files. The next one tries again.
const CLOSING_PAUSES_MAX: usize = 200;
const PAUSE: Duration = Duration::from_millis(10);

/// The append-only files in a node's `dir`, as its settings name them. There may be none.
#[derive(Clone, Debug)]
pub struct OutdatedFiles {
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

impl OutdatedFiles {
    /// `was_user` is true if this process has had the files open.
    pub fn of(config: &Config, was_user: bool) -> OutdatedFiles {
        let dir = PathBuf::from(&config.dir);
        OutdatedFiles {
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

    /// Sets the files aside for a snapshot that `put_in_place` renames, unless they are another node's. A failure of that is
    /// only logged: a node that cannot change the folder must still save.
    ///
    /// # Errors
    /// Those of `put_in_place`.
    pub fn set_aside_for(&self, put_in_place: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if self.was_user {
            // Until the snapshot is on the disk, they are this node's latest data there.
            put_in_place()?;
            if self.exist() {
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

    /// Makes room for new files. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub(super) fn set_aside_unless_own(&self) -> Result<(), String> {
        let are_own = self.was_user && !self.are_another_nodes();
        if are_own || !self.exist() {
            return Ok(());
        }
        self.set_aside(false).map_err(|error| self.failure(&error))
    }

    /// Finishes what a crash has interrupted. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub(super) fn finish_interrupted(&self) -> Result<(), String> {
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
        let may_be_closing =
            || self.was_user && LastUser::read(&self.folder, &self.file_name).as_ref() == Some(&self.node);
        for _ in 0..CLOSING_PAUSES_MAX {
            match take() {
                None if may_be_closing() => std::thread::sleep(PAUSE),
                lock => return lock,
            }
        }
        None
    }

    /// Whether they belong to a node that shares the folder, and is stopped now. Files of other servers and of earlier
    /// releases do not say whose they are. They count as those of the node with the configured `dbfilename`.
    fn are_another_nodes(&self) -> bool {
        LastUser::read(&self.folder, &self.file_name).map_or(self.is_second, |last| last.is_other_than(&self.node))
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
        let manifest = match fs::read(unfinished.join(format::manifest_name(&self.file_name))) {
            Err(error) if error.kind() == ErrorKind::NotFound => return fs::remove_dir(&unfinished),
            text => Manifest::parse_unsealed(&text?).unwrap_or_default(),
        };
        sync()?;
        // With a new manifest, another server has made files of the same names since the crash.
        if !self.manifest().exists() {
            let names = fs::read_dir(&self.folder)?.map(|entry| Ok(entry?.file_name()));
            for name in names.collect::<io::Result<Vec<_>>>()?.iter().filter(|name| self.belongs(name, &manifest)) {
                fs::rename(self.folder.join(name), unfinished.join(name))?;
            }
            sync()?;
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

    /// Whether a file of the folder is one of those that this manifest names, or says something about them.
    fn belongs(&self, name: &OsStr, manifest: &Manifest) -> bool {
        let mut entries =
            manifest.base.iter().chain(&manifest.increments).chain(&manifest.history).chain(&manifest.canary);
        let text = name.to_str().unwrap_or_default();
        let is_data = text.ends_with(".aof") || text.ends_with(".rdb");
        let has_extension = |extension| *text == format!("{}.{extension}", self.file_name);
        entries.any(|entry| entry.name == name.as_bytes())
            || is_data
                && format::number_in_name(&self.file_name, text)
                    .is_some_and(|(number, _)| number.parse::<u64>().is_ok())
            || tail::is_tail(name, &self.file_name)
            || [clean_stop::EXTENSION, offset_file::EXTENSION].into_iter().any(has_extension)
            || text == marker::name_of(&self.file_name)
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

fn log_move(target: &Path) {
    tracing::warn!("Set the old append-only files aside as {}, because this node has other data now", target.display());
}
