//! Takes append-only files out of the way, so that no start loads them in place of a newer snapshot, and no rewrite deletes
//! data that the new files lack. Files that the new data cover are deleted, and the others go to `copies`.
//!
//! The files first gather in the folder `<appendfilename>.setting-aside` beside them. The manifest moves first, so from then on no
//! start loads the files. After a crash, whoever locks the files next finishes the job.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::copies::{self, Copies, paths_in};
use super::doubts::Doubts;
use super::files_record::{FilesRecord, FilesSize};
use super::last_user::LastUser;
use super::lock::FilesLock;
use super::names::{is_side_file, is_tail};
use super::snapshot_file::{SnapshotFile, SnapshotVersion, birth};
use crate::base::folder::{self, reason};
use crate::config::Config;
use crate::persistence::ancestry::Ancestry;
use crate::persistence::aof::format::{self, FileEntry, Manifest};
use crate::persistence::copies::Reason;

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
    record_path: PathBuf,
    copies: Copies,
    /// `None` unless this process has loaded or written the files.
    own: Option<Doubts>,
}

impl StoredFiles {
    /// `own` is set if this process has had the files open, and has its doubts about them.
    pub fn of(config: &Config, copies: Copies, own: Option<Doubts>) -> StoredFiles {
        let dir = PathBuf::from(&config.dir);
        StoredFiles {
            folder: dir.join(&config.appenddirname),
            dir,
            file_name: config.appendfilename.clone(),
            node: LastUser::of(config),
            is_second: config.shared_snapshot().is_some(),
            record_path: FilesRecord::path(config),
            copies,
            own,
        }
    }

    /// The files as a start finds them.
    pub fn unused(config: &Config) -> StoredFiles {
        StoredFiles::of(config, Copies::of(config, Default::default()), None)
    }

    /// Whether a start with `appendonly yes` would load them.
    pub fn exist(&self) -> bool {
        self.manifest().exists() || self.single_file().is_file()
    }

    /// Whether they exist, and are known to have all that this snapshot has. Any files have that if there is no snapshot.
    pub fn cover(&self, snapshot: &Path) -> bool {
        let is_noted = |file: &SnapshotFile| self.last_user().is_some_and(|last| last.covered == Some(file.version));
        self.exist() && SnapshotFile::read(snapshot).is_none_or(|file| file.head.is_empty || is_noted(&file))
    }

    /// Whether a slotcore node has made them, and has never had a key or a library in them.
    pub fn have_never_held_data(&self) -> bool {
        // A rewrite never makes this very base, not even of an empty keyspace.
        let is_first = |base: &FileEntry| {
            let path = self.path_of(base);
            fs::metadata(&path).is_ok_and(|file| file.len() == format::EMPTY_BASE.len() as u64)
                && fs::read(path).is_ok_and(|bytes| bytes == format::EMPTY_BASE)
        };
        read_manifest(&self.manifest()).and_then(|manifest| manifest.base).is_some_and(|base| is_first(&base))
            && self.are_empty(&self.folder, &self.manifest())
    }

    /// What their node has recorded about them. `None` if that is not about these files.
    pub fn record(&self) -> Option<FilesRecord> {
        FilesRecord::read(&self.record_path, self.size()?).filter(|record| self.birth() == Some(record.birth))
    }

    /// Stores a record for the present files. A failure is ignored.
    pub fn write_record(&self, record: FilesRecord) {
        FilesRecord { birth: self.birth().unwrap_or(0), ..record }.write(&self.record_path);
    }

    /// `None` if the manifest or one of its files is missing.
    pub fn size(&self) -> Option<FilesSize> {
        let manifest = read_manifest(&self.manifest())?;
        let bytes = |entry: &FileEntry| Some(fs::metadata(self.path_of(entry)).ok()?.len());
        let bytes = manifest.base.iter().chain(&manifest.increments).map(bytes).sum::<Option<u64>>()?;
        Some(FilesSize { base: manifest.base.map_or(0, |base| base.sequence), bytes })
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

    /// Takes the files away for a snapshot of this ancestry, which has just got its name, unless they are another node's or in
    /// use. A failure of that is only logged: a node that cannot change the folder must still save.
    ///
    /// # Errors
    /// The name of the snapshot cannot be made durable.
    pub fn give_way_to_snapshot(&self, new: Option<&Ancestry>) -> io::Result<()> {
        if !self.exist() || self.is_for_backup() {
            return Ok(());
        }
        // Until the snapshot is on the disk, they are the latest data there.
        folder::sync(&self.dir)?;
        // The single file of an old server may have no folder beside it.
        let lock = self.folder.is_dir().then(|| self.lock());
        if matches!(lock, Some(None)) || self.are_another_nodes() || self.own.is_none() && self.have_writer() {
            return Ok(());
        }
        if let Err(line) = self.finish_interrupted().and_then(|()| self.take_away(self.reason_to_keep(new))) {
            tracing::warn!(
                "{line}. Move them away, or a start with 'appendonly yes' loads them in place of the snapshot"
            );
        }
        Ok(())
    }

    /// Makes room for new files that get data of this ancestry, and so will cover this snapshot. The node's own files stay until
    /// the new ones are complete. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub fn make_room(&self, new: &Ancestry, covered: Option<SnapshotVersion>) -> Result<(), String> {
        if !self.are_own() {
            self.take_away(self.reason_to_keep(Some(new)))?;
            self.set_strays_aside()?;
        }
        if !self.exist() {
            self.note_use(covered);
            self.own.iter().for_each(|doubts| doubts.settle(None));
        }
        Ok(())
    }

    /// Sets the node's own files aside if it has doubts about them. Returns true if it has. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub fn settle_doubts(&self) -> Result<bool, String> {
        let reason = self.own.as_ref().and_then(Doubts::reason);
        reason.map_or(Ok(false), |reason| self.take_away(Some(reason)).map(|()| true))
    }

    /// Deletes the files. The caller must hold the lock.
    ///
    /// # Errors
    /// A line for the log.
    pub fn delete(&self) -> Result<(), String> {
        self.take_away(None)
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
            true => fs::create_dir(self.unfinished_folder()).and_then(|()| self.finish(Some(Reason::NotLoaded))),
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
            true => self.finish(Some(Reason::NotLoaded)).map_err(|error| self.failure(&error)),
            false => Ok(()),
        }
    }

    /// `None` if data of the `new` ancestry cover the files.
    fn reason_to_keep(&self, new: Option<&Ancestry>) -> Option<Reason> {
        if self.are_own() {
            return self.own.as_ref().and_then(Doubts::reason);
        }
        // A tail may have writes that the sizes of the files do not show.
        let has_tails =
            paths_in(&self.folder).any(|path| is_tail(path.file_name().unwrap_or_default(), &self.file_name));
        let is_covered = !has_tails && new.zip(self.record()).is_some_and(|(new, old)| new.covers(&old.ancestry));
        (!is_covered).then_some(Reason::NotLoaded)
    }

    fn birth(&self) -> Option<u128> {
        Some(birth(&self.path_of(read_manifest(&self.manifest())?.increments.first()?)))
    }

    fn path_of(&self, entry: &FileEntry) -> PathBuf {
        self.folder.join(OsStr::from_bytes(&entry.name))
    }

    fn are_own(&self) -> bool {
        self.own.is_some() && !self.are_another_nodes()
    }

    /// Whether the files of this manifest, which are in `folder`, have no key, library or command.
    fn are_empty(&self, folder: &Path, manifest: &Path) -> bool {
        let Some(manifest) = read_manifest(manifest) else { return false };
        let path = |entry: &FileEntry| folder.join(OsStr::from_bytes(&entry.name));
        let has_only_annotations = |entry: &FileEntry| {
            let starts = File::open(path(entry)).map(|file| BufReader::new(file).split(b'\n'));
            starts.is_ok_and(|mut lines| lines.all(|line| line.is_ok_and(|line| line.starts_with(b"#"))))
        };
        let is_empty_base = |base: &FileEntry| match base.name.ends_with(b".rdb") {
            true => SnapshotFile::read(&path(base)).is_some_and(|file| file.head.is_empty),
            false => fs::metadata(path(base)).is_ok_and(|file| file.len() == 0),
        };
        manifest.base.iter().all(is_empty_base)
            && manifest.increments.iter().all(has_only_annotations)
            && !paths_in(folder).any(|path| is_tail(path.file_name().unwrap_or_default(), &self.file_name))
    }

    /// `None` if a node uses the files.
    fn lock(&self) -> Option<FilesLock> {
        let model = fs::metadata(self.manifest()).ok();
        let take = || FilesLock::take(&self.folder, &self.file_name, model.as_ref()).ok();
        let may_be_closing = || self.own.is_some() && self.last_user().is_some_and(|last| last.port == self.node.port);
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
        self.own.is_some() && self.last_user().is_some_and(|last| last.snapshot_name != self.node.snapshot_name)
    }

    /// Whether a process has one of the files open for writing, as far as `/proc` shows. Redis and Valkey take no lock.
    fn have_writer(&self) -> bool {
        let is_ours = |file: PathBuf| {
            let is_increment = |name| format::number_in_name(&self.file_name, name).is_some();
            file == self.single_file()
                || file.file_name().and_then(OsStr::to_str).is_some_and(is_increment)
                    && fs::canonicalize(&self.folder).is_ok_and(|folder| file.parent() == Some(&folder))
        };
        let is_for_writing = |link: &Path| link.symlink_metadata().is_ok_and(|link| link.mode() & libc::S_IWUSR != 0);
        let mut descriptors = paths_in(Path::new("/proc")).flat_map(|process| paths_in(&process.join("fd")));
        descriptors.any(|link| fs::read_link(&link).is_ok_and(is_ours) && is_for_writing(&link))
    }

    /// Sets the files aside for this reason. Without one, deletes them.
    fn take_away(&self, reason: Option<Reason>) -> Result<(), String> {
        let take = || {
            // A start would take this file of Redis before 7 as soon as the manifest has gone.
            let single = self.single_file();
            if single.is_file() {
                self.copies.keep_files(&single, Reason::NotLoaded)?;
                folder::sync(&self.dir)?;
            }
            if !self.manifest().exists() {
                return Ok(());
            }
            let unfinished = self.unfinished_folder();
            fs::create_dir(&unfinished)?;
            // The permissions of the folder may be all that protects its files.
            _ = fs::metadata(&self.folder).and_then(|found| fs::set_permissions(&unfinished, found.permissions()));
            fs::rename(self.manifest(), unfinished.join(format::manifest_name(&self.file_name)))?;
            self.finish(reason)
        };
        take().map_err(|error| self.failure(&error))?;
        self.own.iter().for_each(|doubts| doubts.settle(None));
        Ok(())
    }

    /// Moves the other files after their manifest. Then keeps them for this reason, or deletes them.
    fn finish(&self, reason: Option<Reason>) -> io::Result<()> {
        let unfinished = self.unfinished_folder();
        let sync = || folder::sync(&unfinished).and_then(|()| folder::sync(&self.folder));
        sync()?;
        let manifest_path = unfinished.join(format::manifest_name(&self.file_name));
        // With a manifest outside, the job had not begun, or another server has made new files since the crash.
        if !self.manifest().exists() {
            let manifest = read_manifest(&manifest_path).unwrap_or_default();
            _ = fs::remove_file(&self.record_path);
            for name in self.names(&manifest)? {
                fs::rename(self.folder.join(&name), unfinished.join(&name))?;
            }
            sync()?;
        }
        let is_empty = paths_in(&unfinished).next().is_none() || self.are_empty(&unfinished, &manifest_path);
        match reason.filter(|_| !is_empty) {
            Some(reason) => _ = self.copies.keep_files(&unfinished, reason)?,
            None => copies::remove(&unfinished)?,
        }
        folder::sync(&self.folder)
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
