//! A node's append-only files in their folder: locked while the node runs, their manifest replaced whole. Other nodes may have
//! files of other names there.
//!
//! Called when the node starts and when files change, by a thread that is no core. What it does is rare and waits for
//! the disk; bytes of commands never pass through here.

mod durable_ends;
mod spares;

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use self::spares::SpareFiles;
use super::contents::Contents;
use super::file_set::{FileSet, create_synced};
use super::marker::{Gap, Marker};
use super::repair::repair;
use super::tail::recovery::{IfFull, Tails};
use crate::base::core_id::CoreId;
use crate::base::folder::{self, reason};
use crate::config::Config;
use crate::persistence::ancestry::Ancestry;
use crate::persistence::aof::files::FolderJob;
use crate::persistence::aof::format::{self, FileEntry, Manifest};
use crate::persistence::aof::orders::AppendFile;
use crate::runtime::features::data_dir::lock::FilesLock;
use crate::runtime::features::data_dir::owner;
use crate::runtime::features::data_dir::place::SnapshotPlace;
use crate::runtime::features::data_dir::stored_files::StoredFiles;
use crate::runtime::process::threads::Pool;

/// Larger than any manifest that is one.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;
/// At a start, a file of this size is worth a thread that makes it durable.
const OWN_THREAD_BYTES_MIN: u64 = 1 << 20;

/// The folder with its files.
///
/// No number is given to two files while the folder is open, and a file is deleted only when the manifest on the disk does not name it.
pub struct Folder {
    path: PathBuf,
    /// `appendfilename`.
    file_name: String,
    lock: FilesLock,
    manifest: Manifest,
    /// Numbers of the last base and of the last incremental file, whatever became of them.
    last_base: u64,
    last_increment: u64,
    /// The number of the file that each core writes to.
    written_to: Vec<u64>,
    spares: SpareFiles,
    /// Files that cores write to while there is no base for them.
    unnamed: Vec<FileEntry>,
    /// Made for nothing: they go when no manifest can name them.
    needless: Vec<FileEntry>,
    /// What is left of files that were deleted: to free a large file takes long, and is done when nobody waits for the folder.
    remains: Vec<PathBuf>,
    remains_count: u64,
    /// The last manifest has been put in its place, perhaps not for good: the disk may have it, or the one before.
    is_uncertain: bool,
    /// `aof-disable-auto-gc`: files that are no longer needed stay.
    keeps_history: bool,
    /// Every manifest with incremental files gets the stop line. A tail may exist as soon as one has had it.
    allows_tails: bool,
}

impl Folder {
    /// Makes the folder if there is none, locks the node's files in it, reads the manifest, and completes the files from
    /// their tails. A single file of a version before 7 becomes the base, also when an earlier start was interrupted at that.
    ///
    /// # Errors
    /// One line for the operator.
    pub fn open(config: &Config) -> Result<Folder, String> {
        let folder = Folder::lock(Path::new(""), config)?;
        StoredFiles::unused(config).set_strays_aside()?;
        folder.recover(config)
    }

    /// Opens the folder for new files that get data of this ancestry. Takes the files away that it has, unless they are the
    /// node's own.
    ///
    /// # Errors
    /// One line for the operator.
    pub fn open_to_replace(config: &Config, new: &Ancestry, snapshot: &SnapshotPlace) -> Result<Folder, String> {
        let mut folder = Folder::lock(Path::new(""), config)?;
        snapshot.files().make_room(new, snapshot.own_version())?;
        folder.manifest = folder.read_manifest()?.unwrap_or_default();
        folder.recover(config)
    }

    /// Sets the node's own `files` aside if the new ones will not cover them. No core must have one of them.
    ///
    /// # Errors
    /// One line for the operator.
    pub fn settle_doubts(&mut self, config: &Config, files: &StoredFiles) -> Result<(), String> {
        if files.settle_doubts()? {
            self.manifest = Manifest::default();
            // The marker has gone with the files.
            Marker::of(config).iter_mut().for_each(|marker| marker.set(Gap::LastWrites));
        }
        Ok(())
    }

    /// Deletes the `files` of a folder that has just been opened.
    ///
    /// # Errors
    /// One line for the operator.
    pub fn delete_files(&mut self, files: &StoredFiles) -> Result<(), String> {
        files.delete()?;
        (self.manifest, self.last_base, self.last_increment) = Default::default();
        Ok(())
    }

    fn recover(mut self, config: &Config) -> Result<Folder, String> {
        Tails::read(self.files())?.complete_files(
            IfFull::MakeRoom,
            &mut |line| tracing::warn!("{line}"),
            &mut || Marker::of(config).iter_mut().for_each(|marker| marker.set(Gap::LastWrites)),
        )?;
        self.adopt_single_file()?;
        (self.last_base, self.last_increment) = self.manifest.last_numbers();
        self.delete_unfinished_files();
        Ok(self)
    }

    /// Checks that the folder can be opened once `dir` is the working directory. Makes it if there is none.
    ///
    /// # Errors
    /// One line for the operator.
    pub fn probe(config: &Config) -> Result<(), String> {
        Folder::lock(Path::new(&config.dir), config).map(drop)
    }

    /// Makes the folder in `parent` if there is none, locks the node's files, and reads the manifest.
    fn lock(parent: &Path, config: &Config) -> Result<Folder, String> {
        let name = &config.appenddirname;
        let in_folder = |error: io::Error| format!("Can't open or create append-only dir {name}: {}", reason(&error));
        let path = std::path::absolute(parent.join(name)).map_err(in_folder)?;
        match DirBuilder::new().mode(0o755).create(&path) {
            Ok(()) => folder::sync(path.parent().unwrap_or(&path)).map_err(in_folder)?,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                if !fs::metadata(&path).map_err(in_folder)?.is_dir() {
                    return Err(in_folder(io::ErrorKind::NotADirectory.into()));
                }
            }
            Err(error) => return Err(in_folder(error)),
        }
        let lock = FilesLock::take(&path, &config.appendfilename, None)?;
        if let Some(warning) = lock.warning() {
            tracing::warn!("{warning}");
        }
        StoredFiles::unused(config).finish_interrupted()?;
        let mut folder = Folder {
            path,
            file_name: config.appendfilename.clone(),
            lock,
            manifest: Manifest::default(),
            last_base: 0,
            last_increment: 0,
            written_to: Vec::new(),
            spares: SpareFiles::default(),
            unnamed: Vec::new(),
            needless: Vec::new(),
            remains: Vec::new(),
            remains_count: 0,
            is_uncertain: false,
            keeps_history: config.aof_disable_auto_gc,
            allows_tails: config.uses_tails(),
        };
        folder.manifest = folder.read_manifest()?.unwrap_or_default();
        Ok(folder)
    }

    /// Whether files that are no longer needed stay.
    pub fn keeps_history(&self) -> bool {
        self.keeps_history
    }

    pub fn files(&self) -> FileSet<'_> {
        FileSet { folder: &self.path, file_name: &self.file_name, manifest: &self.manifest }
    }

    fn path_of(&self, entry: &FileEntry) -> PathBuf {
        self.files().path_of(entry)
    }

    fn manifest_path(&self) -> PathBuf {
        self.path.join(self.manifest_name())
    }

    fn manifest_name(&self) -> String {
        format::manifest_name(&self.file_name)
    }

    fn read_manifest(&self) -> Result<Option<Manifest>, String> {
        let path = self.manifest_path();
        let failed = |error: io::Error| {
            format!("Fatal error: can't open the AOF manifest file {}: {}", path.display(), reason(&error))
        };
        match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error)),
            Ok(metadata) if metadata.len() > MANIFEST_BYTES_MAX => {
                return Err(format!("The AOF manifest file {} is too large to be one", path.display()));
            }
            Ok(_) => {}
        }
        let text = fs::read(&path).map_err(failed)?;
        let manifest = Manifest::parse(&text).map_err(|error| format!("AOF manifest {}, {error}", path.display()))?;
        Ok(Some(manifest))
    }

    /// A file of Redis before 7 stands beside the folder: it becomes the base, as Redis does it. Where the manifest names it already
    /// and the folder does not have it, an earlier start has got so far.
    fn adopt_single_file(&mut self) -> Result<(), String> {
        let file_name = self.file_name.clone();
        let single = Path::new(&file_name);
        let failed = |error: io::Error| {
            format!("Error trying to move the old AOF file {file_name} into dir: {}", reason(&error))
        };
        let within = self.path.join(single);
        let names_nothing = self.manifest.base.is_none() && self.manifest.increments.is_empty();
        let names_it = self.manifest.increments.is_empty()
            && self.manifest.base.as_ref().is_some_and(|base| base.name == self.file_name.as_bytes());
        if !(names_nothing || names_it && !within.try_exists().map_err(failed)?)
            || !single.try_exists().map_err(failed)?
        {
            return Ok(());
        }
        if names_nothing {
            let base = FileEntry { name: file_name.clone().into_bytes(), sequence: 1 };
            let manifest = Manifest { base: Some(base), ..self.manifest.clone() };
            // The manifest first, so that a crash in between leaves a file to be moved and not one that is forgotten.
            self.commit(manifest).map_err(failed)?;
        }
        fs::rename(single, within).map_err(failed)?;
        folder::sync_open(self.lock.folder()).and_then(|()| folder::sync(Path::new("."))).map_err(failed)?;
        tracing::info!("Successfully migrated an old-style AOF configuration ({file_name}) into the AOF dir.");
        Ok(())
    }

    /// The name of a file that no manifest names yet, or any more. `what` and `number` tell those of a process apart.
    pub fn temporary_name(&self, what: &str, number: u64) -> String {
        format!("temp-{what}-{}-{number}.{}.rdb", std::process::id(), self.file_name)
    }

    /// Bases and the manifest that a process was writing when it died, and what remained of files that it deleted.
    fn delete_unfinished_files(&self) {
        let _ = fs::remove_file(temporary_manifest(&self.path, &self.manifest_name()));
        let Ok(files) = fs::read_dir(&self.path) else { return };
        let names = files.filter_map(|file| Some(file.ok()?.file_name()));
        for name in names.filter(|name| self.is_unfinished(name)) {
            let _ = fs::remove_file(self.path.join(name));
        }
    }

    /// Whether [`Folder::temporary_name`] gave this name to an earlier process on the same files. Versions that locked the whole folder
    /// left `appendfilename` out.
    fn is_unfinished(&self, name: &OsStr) -> bool {
        let name = name.to_str().and_then(|name| name.strip_prefix("temp-")?.strip_suffix(".rdb"));
        name.is_some_and(|name| name.split_once('.').is_none_or(|(_, file_name)| file_name == self.file_name))
    }

    /// The files that `writers` cores write to, in the order of the cores: those of the last time, or new ones. Repairs the
    /// files first, as `loaded` says. On return the manifest and the files are on the disk.
    ///
    /// # Errors
    /// One line for the operator.
    pub fn begin(&mut self, writers: usize, loaded: &Contents) -> Result<Vec<AppendFile>, String> {
        self.sync_loaded().map_err(|error| {
            format!("Can't sync the append-only files in {}: {}", self.path.display(), reason(&error))
        })?;
        self.delete_history();
        remove(self.take_remains());
        repair(self.files(), loaded)?;
        // The files are consistent and durable now. Without `writers`, the cores get new files and a new manifest.
        if self.manifest.switching_from.take().is_some() {
            self.manifest.writers = Some(0);
        }
        let continued = self.manifest.continuable(writers).filter(|_| !loaded.needs_new_files).map(<[_]>::to_vec);
        let files = match continued {
            Some(entries) => self.go_on_in(&entries),
            None => self.begin_anew(writers),
        };
        // New files replace the empty ones of the last time.
        remove(self.take_remains());
        let mut files =
            files.map_err(|error| format!("Can't open the append-only file in {}: {error}", self.path.display()))?;
        let others = self.manifest.increments.len() - writers;
        let before = self.manifest.base.iter().chain(&self.manifest.increments[..others]);
        let before_bytes = before.map(|entry| fs::metadata(self.path_of(entry)).map_or(0, |file| file.len())).sum();
        if let Some(first) = files.first_mut() {
            first.before_bytes = before_bytes;
        }
        Ok(files)
    }

    /// Makes a snapshot the base, in place of all files. Returns new files for `writers` cores, in their order. The snapshot
    /// stays where it is. The base is a second name of `path`, or else a copy of the bytes that `open` gives.
    ///
    /// # Errors
    /// A line for the log. The manifest is as it was, or names the new base.
    pub fn begin_with_snapshot(
        &mut self,
        path: Option<&Path>,
        open: impl FnOnce() -> io::Result<File>,
        writers: usize,
    ) -> Result<Vec<AppendFile>, String> {
        let cores: Vec<CoreId> = (0..writers).map(CoreId::new).collect();
        let written = self.path.join(self.temporary_name("sync", 0));
        let done = self.attempt(|folder| {
            // A snapshot in memory, or on another file system, must be copied.
            if path.is_none_or(|path| fs::hard_link(path, &written).is_err()) {
                io::copy(&mut open()?, &mut File::create(&written)?)?;
            }
            File::open(&written)?.sync_all()?;
            let base = folder.place_base(&written)?;
            folder.add(&cores, Some(base), folder.last_increment + 1)
        });
        remove(self.take_remains().into_iter().chain([written]).collect());
        let mut files = done.map_err(|error| format!("append-only dir {}: {}", self.path.display(), reason(&error)))?;
        if let Some(first) = files.first_mut() {
            first.before_bytes = self.base_bytes();
        }
        Ok(files)
    }

    /// Makes the loaded files and their names durable. The last process may have been killed before its fsyncs, and
    /// clients are about to read these data and to build on them.
    fn sync_loaded(&self) -> io::Result<()> {
        let writers = self.manifest.writers.unwrap_or(1);
        let paths = || self.manifest.increments.iter().map(|entry| self.path_of(entry));
        let long = paths().filter(|path| fs::metadata(path).is_ok_and(|file| file.len() >= OWN_THREAD_BYTES_MIN));
        let mut ends = Pool::new("file-end", long.take(writers).count());
        paths().for_each(|path| ends.submit(0, move || durable_ends::make_durable(&path, writers)));
        ends.collect::<io::Result<()>>()?;
        folder::sync_open(self.lock.folder())?;
        match folder::sync(self.path.parent().unwrap_or(&self.path)) {
            // A node that may not read `dir` has not created the folder in it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            result => result,
        }
    }

    /// The files that are there already. A manifest that another server has written becomes our own.
    fn go_on_in(&mut self, entries: &[FileEntry]) -> io::Result<Vec<AppendFile>> {
        if self.manifest.writers != Some(entries.len())
            || self.manifest.canary != self.manifest.due_canary(&self.file_name)
        {
            self.commit(Manifest { writers: Some(entries.len()), ..self.manifest.clone() })?;
        }
        if self.allows_tails {
            // A node must start on a full disk. A job tries again, and logs a failure.
            _ = self.add_stop_line();
        }
        self.written_to = entries.iter().map(|entry| entry.sequence).collect();
        entries.iter().map(|entry| self.open_increment(entry)).collect()
    }

    /// New incremental files, and a base without keys where there is nothing at all.
    fn begin_anew(&mut self, writers: usize) -> io::Result<Vec<AppendFile>> {
        let is_new = self.manifest.base.is_none() && self.manifest.increments.is_empty();
        let cores: Vec<CoreId> = (0..writers).map(CoreId::new).collect();
        self.attempt(|folder| {
            let base = if is_new { Some(folder.write_base(format::EMPTY_BASE)?) } else { None };
            folder.add(&cores, base, 0)
        })
    }

    /// Does a piece of work that takes time, for a thread that is no core.
    ///
    /// # Errors
    /// A line for the log; the folder is as it was before.
    pub fn work(&mut self, job: &FolderJob) -> Result<Vec<AppendFile>, String> {
        self.spares.close_unused();
        let done = self.attempt(|folder| match job {
            FolderJob::Prepare { cores, .. } => folder.add_spare_files(cores).map(|()| Vec::new()),
            FolderJob::Settle => folder.settle().map(|()| Vec::new()),
            FolderJob::Add { cores, is_named: true } => folder.add(cores, None, 0),
            FolderJob::Add { cores, is_named: false } => {
                let (entries, files) = folder.make_increments(cores)?;
                folder.written_to = folder.now_written_to(cores, &entries);
                folder.unnamed.extend(entries);
                Ok(files)
            }
            FolderJob::Rebase { written, first, cores } => {
                let base = folder.place_base(written)?;
                folder.add(cores, Some(base), *first)
            }
            FolderJob::Replace { base, cores } => {
                let base = folder.write_base(base)?;
                folder.add(cores, Some(base), folder.last_increment + 1)
            }
            FolderJob::AddFlush { time_s, cores } => folder.add_flush(*time_s, cores),
            FolderJob::KeepHistory(keeps) => {
                folder.keeps_history = *keeps;
                folder.delete_history();
                Ok(Vec::new())
            }
            FolderJob::AddStopLine => folder.add_stop_line().map(|()| Vec::new()),
            FolderJob::ClearAway => {
                remove_stop_line(folder.files()).unwrap_or_else(|line| tracing::warn!("{line}"));
                (folder.allows_tails, folder.manifest.has_stop_line) = (false, false);
                folder.needless.append(&mut folder.unnamed);
                Ok(Vec::new())
            }
        });
        done.map_err(|error| format!("append-only dir {}: {}", self.path.display(), reason(&error)))
    }

    /// Lets the cores make tails, which Redis and Valkey would not read.
    fn add_stop_line(&mut self) -> io::Result<()> {
        self.allows_tails = true;
        if self.manifest.has_stop_line { Ok(()) } else { self.commit(self.manifest.clone()) }
    }

    /// Does something that makes files. What was made for nothing is deleted, as soon as the disk has a manifest that does not name it.
    fn attempt<T>(&mut self, work: impl FnOnce(&mut Folder) -> io::Result<T>) -> io::Result<T> {
        let (last_base, last_increment) = (self.last_base, self.last_increment);
        let done = work(self);
        if done.is_err() {
            let bases = (last_base + 1..=self.last_base).map(|sequence| self.base_entry(sequence));
            let increments = last_increment + 1..=self.last_increment;
            let increments = increments.map(|sequence| self.increment_entry(sequence));
            let made: Vec<FileEntry> = bases.chain(increments).collect();
            self.needless.extend(made);
        }
        if !self.is_uncertain {
            for entry in std::mem::take(&mut self.needless) {
                let _ = self.delete(&entry);
            }
        }
        done
    }

    /// New files for these cores, in the manifest. With `base`, which has all that the files before number `first` have, those are history.
    fn add(&mut self, cores: &[CoreId], base: Option<FileEntry>, first: u64) -> io::Result<Vec<AppendFile>> {
        let (entries, files) = self.make_increments(cores)?;
        let mut manifest = self.manifest.clone();
        manifest.increments.extend(self.unnamed.iter().filter(|entry| entry.sequence >= first).cloned());
        manifest.increments.extend(entries.iter().cloned());
        if let Some(base) = base {
            let (needed, done) = manifest.increments.into_iter().partition(|entry| entry.sequence >= first);
            manifest.increments = needed;
            manifest.history.extend(manifest.base.replace(base).into_iter().chain(done));
        }
        let written_to = self.now_written_to(cores, &entries);
        // Inactive cores leave empty files behind. These are no history, which is older than all files in use.
        let is_spent = |entry: &mut FileEntry| {
            !written_to.contains(&entry.sequence)
                && !self.written_to.contains(&entry.sequence)
                && fs::metadata(self.path_of(entry)).is_ok_and(|file| file.len() == 0)
        };
        let spent: Vec<FileEntry> = manifest.increments.extract_if(.., is_spent).collect();
        // All from the oldest on that is written to: each of them may end in the middle of a command when the node dies.
        let oldest = written_to.iter().min().copied().unwrap_or(0);
        let from_oldest = manifest.increments.iter().filter(|entry| entry.sequence >= oldest).count();
        manifest.writers = Some(from_oldest);
        manifest.switching_from.take_if(|from| *from <= first);
        self.commit(manifest)?;
        (self.written_to, self.spares) = (written_to, SpareFiles::default());
        self.needless.extend(spent);
        let unnamed = std::mem::take(&mut self.unnamed);
        self.needless.extend(unnamed.into_iter().filter(|entry| entry.sequence < first));
        self.delete_history();
        Ok(files)
    }

    /// A file with a flush, and behind it new files for these cores, in the manifest.
    fn add_flush(&mut self, time_s: i64, cores: &[CoreId]) -> io::Result<Vec<AppendFile>> {
        self.last_increment += 1;
        let entry = self.increment_entry(self.last_increment);
        create_synced(&self.path_of(&entry), format::flush_at(time_s).as_bytes())?;
        self.unnamed.push(entry);
        self.add(cores, None, 0).inspect_err(|_| _ = self.unnamed.pop())
    }

    /// The number of the file that each core writes to, once these have new ones.
    fn now_written_to(&self, cores: &[CoreId], entries: &[FileEntry]) -> Vec<u64> {
        let mut written_to = self.written_to.clone();
        let count = cores.iter().map(|core| core.index() + 1).max().unwrap_or(0);
        written_to.resize(count.max(written_to.len()), 0);
        self.spares.taken.iter().for_each(|(core, sequence)| written_to[core.index()] = *sequence);
        cores.iter().zip(entries).for_each(|(core, entry)| written_to[core.index()] = entry.sequence);
        written_to
    }

    /// The number that the next file of any core has at least. No core has had a file with this number or a higher one.
    pub fn next_increment(&self) -> u64 {
        self.spares.first_behind_taken().unwrap_or(self.last_increment + 1)
    }

    /// Whether there are files that no manifest names.
    pub fn has_unnamed(&self) -> bool {
        !self.unnamed.is_empty()
    }

    /// The size of the base.
    pub fn base_bytes(&self) -> u64 {
        let base = self.manifest.base.as_ref().and_then(|base| fs::metadata(self.path_of(base)).ok());
        base.map_or(0, |file| file.len())
    }

    fn base_entry(&self, sequence: u64) -> FileEntry {
        FileEntry { name: format::base_name(&self.file_name, sequence).into_bytes(), sequence }
    }

    fn increment_entry(&self, sequence: u64) -> FileEntry {
        FileEntry { name: format::increment_name(&self.file_name, sequence).into_bytes(), sequence }
    }

    /// Makes a base of these bytes.
    fn write_base(&mut self, bytes: &[u8]) -> io::Result<FileEntry> {
        self.last_base += 1;
        let base = self.base_entry(self.last_base);
        create_synced(&self.path_of(&base), bytes)?;
        tracing::info!("Creating AOF base file {}", String::from_utf8_lossy(&base.name));
        Ok(base)
    }

    /// Gives a snapshot that was written under another name its place as a base.
    fn place_base(&mut self, written: &Path) -> io::Result<FileEntry> {
        self.last_base += 1;
        let base = self.base_entry(self.last_base);
        fs::rename(written, self.path_of(&base))?;
        folder::sync_open(self.lock.folder())?;
        Ok(base)
    }

    /// Makes an empty incremental file for each core. No manifest names them.
    fn make_increments(&mut self, cores: &[CoreId]) -> io::Result<(Vec<FileEntry>, Vec<AppendFile>)> {
        let (mut entries, mut files) = (Vec::new(), Vec::new());
        for _ in cores {
            self.last_increment += 1;
            let entry = self.increment_entry(self.last_increment);
            let file = create_synced(&self.path_of(&entry), &[])?;
            tracing::info!("Creating AOF incr file {}", String::from_utf8_lossy(&entry.name));
            entries.push(entry);
            files.push(self.append_file(file, self.last_increment, 0));
        }
        Ok((entries, files))
    }

    fn open_increment(&self, entry: &FileEntry) -> io::Result<AppendFile> {
        let file = OpenOptions::new().write(true).open(self.path_of(entry))?;
        let length_bytes = file.metadata()?.len();
        Ok(self.append_file(file, entry.sequence, length_bytes))
    }

    fn append_file(&self, file: File, sequence: u64, length_bytes: u64) -> AppendFile {
        AppendFile { file, prefix: self.path.join(&self.file_name), sequence, length_bytes, before_bytes: 0 }
    }

    /// Makes `manifest` the folder's: after a crash it has this one or the one before.
    fn commit(&mut self, mut manifest: Manifest) -> io::Result<()> {
        manifest.canary = manifest.due_canary(&self.file_name);
        manifest.has_stop_line = (manifest.has_stop_line || self.allows_tails) && !manifest.increments.is_empty();
        if let Some(canary) = manifest.canary.as_ref().filter(|_| self.manifest.canary.is_none()) {
            // The file is only for tools that copy all that a manifest names.
            _ = File::create(self.path_of(canary));
        }
        let temporary = write_manifest(&self.path, &self.manifest_name(), &manifest)?;
        fs::rename(temporary, self.manifest_path())?;
        self.is_uncertain = true;
        folder::sync_open(self.lock.folder())?;
        self.is_uncertain = false;
        if let Some(canary) = self.manifest.canary.as_ref().filter(|_| manifest.canary.is_none()) {
            _ = fs::remove_file(self.path_of(canary));
        }
        self.manifest = manifest;
        Ok(())
    }

    /// Takes a file's name away. What remains is called as what `delete_unfinished_files` looks for.
    fn delete(&mut self, entry: &FileEntry) -> io::Result<()> {
        self.remains_count += 1;
        let remains = self.path.join(self.temporary_name("deleted", self.remains_count));
        match fs::rename(self.path_of(entry), &remains) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(()) => {
                self.remains.push(remains);
                Ok(())
            }
        }
    }

    /// What is left of files that were deleted since the last call, for [`remove`].
    pub fn take_remains(&mut self) -> Vec<PathBuf> {
        std::mem::take(&mut self.remains)
    }

    /// Deletes files that are no longer needed, unless they are to stay. What cannot be deleted stays for the next time.
    fn delete_history(&mut self) {
        if self.keeps_history || self.manifest.history.is_empty() {
            return;
        }
        let history = self.manifest.history.clone();
        if history.iter().all(|entry| self.delete(entry).is_ok()) {
            let manifest = Manifest { history: Vec::new(), ..self.manifest.clone() };
            if let Err(error) = self.commit(manifest) {
                tracing::warn!("Can't write the AOF manifest: {}", reason(&error));
            }
        }
    }
}

/// Removes files that nobody needs, which takes as long as the file system needs to free them.
pub fn remove(paths: Vec<PathBuf>) {
    for path in paths {
        let _ = fs::remove_file(path);
    }
}

/// Writes the manifest of `set`, with the owner and permissions of the one before; after a crash there is either of them.
pub fn replace_manifest(set: FileSet<'_>) -> io::Result<()> {
    let name = format::manifest_name(set.file_name);
    let path = set.folder.join(&name);
    let before = fs::metadata(&path)?;
    let temporary = write_manifest(set.folder, &name, set.manifest)?;
    owner::hand_over(&File::open(&temporary)?, &before);
    fs::rename(temporary, path)?;
    folder::sync(set.folder)
}

/// Lets Redis and Valkey start from the files of `set` again. No tail may hold a write, or get one. Leaves a manifest
/// alone that is not the one of `set`: an operator may have put a backup in its place.
///
/// # Errors
/// One line for the operator.
pub fn remove_stop_line(set: FileSet<'_>) -> Result<(), String> {
    let path = set.folder.join(format::manifest_name(set.file_name));
    let is_in_place = || fs::read(&path).is_ok_and(|text| Manifest::parse(&text).as_ref() == Ok(set.manifest));
    if !(set.manifest.has_stop_line && is_in_place()) {
        return Ok(());
    }
    let manifest = &Manifest { has_stop_line: false, ..set.manifest.clone() };
    replace_manifest(FileSet { manifest, ..set }).map_err(|error| {
        format!(
            "Can't write the AOF manifest {}: {}. Redis and Valkey still refuse it.",
            path.display(),
            reason(&error)
        )
    })
}

/// Writes what is to become the manifest of this name.
fn write_manifest(folder: &Path, name: &str, manifest: &Manifest) -> io::Result<PathBuf> {
    let temporary = temporary_manifest(folder, name);
    create_synced(&temporary, &manifest.to_bytes())?;
    Ok(temporary)
}

fn temporary_manifest(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("temp-{name}"))
}

#[cfg(test)]
mod tests;
