//! The file that a snapshot becomes: a thread of its own writes it, so that no core waits for the disk.
//!
//! Core 0 starts the writer, which creates the temporary file, and hands over bytes in the order of the file. The writer keeps the
//! checksum, has the disk take what was written in steps (`rdb-save-incremental-fsync`), and in the end puts the file in the place
//! of the old one, which stays as it is until then. It reports by a channel and wakes core 0.
//!
//! Core 0 can give a file up until the writer puts it in its place ([`Fate`]). Whatever is put there afterwards is so for good: nothing of what
//! was given up takes its place.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;
use std::sync::{Arc, OnceLock};

use super::direct::DirectWriter;
use super::target::{Destination, Job, SnapshotTarget, Written};
use crate::base::folder;
use crate::persistence::rdb::{Checksum, file};
use crate::runtime::features::data_dir::place::SnapshotPlace;
use crate::runtime::features::data_dir::snapshot_file::Provenance;
use crate::runtime::features::disk::reason;
use crate::runtime::features::retired::Reporter;
use crate::runtime::io::wake::Waker;

/// With `rdb-save-incremental-fsync` the disk is this far behind at most.
const SYNC_STEP_BYTES: usize = 4 << 20;

/// How and where a file is written.
#[derive(Clone, Debug)]
pub struct FileSettings {
    /// `dir` and `dbfilename`.
    pub folder: PathBuf,
    pub name: String,
    /// How the name of the temporary file ends: no other node that uses the folder has the same. In containers, nodes have the same process id.
    pub temporary_end: String,
    /// `rdbchecksum`.
    pub checksum: bool,
    /// `rdb-save-incremental-fsync`.
    pub incremental_fsync: bool,
    /// The file is written past the page cache, if its file system allows that.
    pub is_direct: bool,
    /// The writer begins only when this is set: an earlier file of that name is in its place then.
    pub after: Option<Arc<OnceLock<()>>>,
    /// Set for `dbfilename`. The name of a base is always new.
    pub place: Option<SnapshotPlace>,
}

/// Files begun by this process.
static BEGUN: AtomicU64 = AtomicU64::new(0);

impl FileSettings {
    /// A name that no other file of this process has: a writer that was given up may not be through with its own.
    fn temporary(&self) -> PathBuf {
        let number = BEGUN.fetch_add(1, Ordering::Relaxed) + 1;
        self.folder.join(format!("temp-{}-{number}.{}", std::process::id(), self.temporary_end))
    }
}

/// What becomes of a file: whoever says it first, the writer or core 0, has the last word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It goes to its place now.
    Kept,
    /// Nobody wants it.
    GivenUp,
}

/// Starts the writer. If the target is dropped before the end, it takes the temporary file with it.
///
/// # Errors
/// A line for the log.
pub fn begin(settings: FileSettings, waker: Waker) -> Result<SnapshotTarget, String> {
    let path = settings.temporary();
    let fate = Arc::<OnceLock<Fate>>::default();
    let destination = Destination::File { temporary: path.clone(), fate: fate.clone() };
    let started = SnapshotTarget::begin(destination, waker, move |jobs, reporter| {
        if let Some(earlier) = &settings.after {
            earlier.wait();
        }
        match Writer::create(settings, path, fate) {
            Ok(writer) => writer.run(jobs, &reporter),
            // Like a failed write, it is reported when the cut is complete and the first bytes have come.
            Err(line) if jobs.recv().is_ok() => reporter.tell(Written::End(Err(line))),
            Err(_) => {}
        }
    });
    started.map_err(|error| format!("Can't start the thread that writes a snapshot: {}", reason(&error)))
}

/// Puts a small snapshot, given without its footer, in the place of the old file, and waits for the disk. Returns the
/// old file, which takes long to close if it is large.
///
/// # Errors
/// A line for the log.
pub fn replace_now(settings: FileSettings, bytes: &[u8]) -> Result<Option<File>, String> {
    let old = File::open(settings.folder.join(&settings.name)).ok();
    let path = settings.temporary();
    let mut writer = Writer::create(settings, path, Arc::default())?;
    let outcome = writer.append(bytes).and_then(|()| writer.put_in_place());
    outcome.inspect_err(|_| _ = fs::remove_file(&writer.path))?;
    Ok(old)
}

/// Removes the old `dbfilename`, if there is one, and waits for the disk.
///
/// # Errors
/// A line for the log.
pub fn remove_now(settings: &FileSettings) -> Result<(), String> {
    let removed = match settings.place.as_ref().map_or(Ok(()), SnapshotPlace::remove) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| folder::sync(&settings.folder)),
    };
    removed.map_err(|error| format!("Failed to remove {}: {}", settings.name, reason(&error)))
}

struct Writer {
    file: File,
    direct: Option<DirectWriter>,
    path: PathBuf,
    settings: FileSettings,
    fate: Arc<OnceLock<Fate>>,
    checksum: Checksum,
    unsynced_bytes: usize,
}

impl Writer {
    /// Creates the temporary file. The error is a line for the log.
    fn create(settings: FileSettings, path: PathBuf, fate: Arc<OnceLock<Fate>>) -> Result<Writer, String> {
        let created = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let file = created.map_err(|error| {
            format!(
                "Failed opening the temp RDB file {} (in server root dir {}) for saving: {}",
                file_name(&path),
                settings.folder.display(),
                reason(&error)
            )
        })?;
        settings.place.iter().for_each(|place| place.pass_mode_to(&path));
        let direct = settings.is_direct.then(|| DirectWriter::begin(&file)).flatten();
        Ok(Writer { file, direct, path, settings, fate, checksum: Checksum::new(), unsynced_bytes: 0 })
    }

    /// Works until the file is in its place, something fails, or nobody wants it any more.
    fn run(mut self, jobs: &Receiver<Job>, reporter: &Reporter<Written>) {
        let outcome = loop {
            match jobs.recv().ok().filter(|_| self.fate.get().is_none()) {
                Some(Job::Write(core, bytes)) => {
                    if let Err(line) = self.append(&bytes) {
                        break Err(line);
                    }
                    reporter.tell(Written::Bytes(core, bytes));
                }
                Some(Job::Finish) => break self.put_in_place(),
                Some(Job::Preface(..)) => unreachable!("only a stream has a preface"),
                None => {
                    let _ = fs::remove_file(&self.path);
                    return;
                }
            }
        };
        match outcome {
            Ok(()) => reporter.tell(Written::File(self.file)),
            Err(_) => _ = fs::remove_file(&self.path),
        }
        reporter.tell(Written::End(outcome));
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), String> {
        let failed = |error| format!("Write error saving DB on disk({}): {}", self.settings.name, reason(&error));
        match &mut self.direct {
            Some(direct) => direct.write_all(&mut self.file, bytes).map_err(failed)?,
            None => self.file.write_all(bytes).map_err(failed)?,
        }
        if self.settings.checksum {
            self.checksum.update(bytes);
        }
        self.unsynced_bytes += bytes.len();
        if self.settings.incremental_fsync && self.unsynced_bytes >= SYNC_STEP_BYTES {
            self.unsynced_bytes = 0;
            self.file.sync_data().map_err(failed)?;
        }
        Ok(())
    }

    fn put_in_place(&mut self) -> Result<(), String> {
        let mut footer = Vec::new();
        file::footer(self.settings.checksum.then(|| self.checksum.clone()), &mut footer);
        let rest = self.direct.take().map_or(Ok(()), |direct| direct.finish(&mut self.file));
        let written = rest.and_then(|()| self.file.write_all(&footer)).and_then(|()| self.file.sync_all());
        written.map_err(|error| format!("Write error saving DB on disk(fsync): {}", reason(&error)))?;
        if *self.fate.get_or_init(|| Fate::Kept) == Fate::GivenUp {
            return Err("A snapshot was given up".to_owned());
        }
        let renamed = match &self.settings.place {
            Some(place) => place.replace_with(&self.path, Provenance::Saved),
            None => fs::rename(&self.path, self.settings.folder.join(&self.settings.name)),
        };
        renamed.map_err(|error| {
            format!(
                "Error moving temp DB file {} on the final destination {} (in server root dir {}): {}",
                file_name(&self.path),
                self.settings.name,
                self.settings.folder.display(),
                reason(&error)
            )
        })?;
        folder::sync(&self.settings.folder)
            .map_err(|error| format!("Failed to fsync directory while saving DB: {}", reason(&error)))
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::core_id::CoreId;
    use std::sync::mpsc::channel;

    fn fresh_folder(name: &str) -> PathBuf {
        let folder = std::env::temp_dir().join(format!("slotcore-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        folder
    }

    fn settings(folder: &Path) -> FileSettings {
        let name = "dump.rdb".to_owned();
        let temporary_end = name.clone();
        FileSettings {
            folder: folder.to_owned(),
            name,
            temporary_end,
            checksum: true,
            incremental_fsync: true,
            is_direct: false,
            after: None,
            place: None,
        }
    }

    /// What the writer reports until its end.
    fn reports(file: &SnapshotTarget) -> (usize, Result<(), String>) {
        let mut bytes = 0;
        loop {
            match file.thread.reports.recv().unwrap() {
                Written::Bytes(_, more) => bytes += more.len(),
                Written::File(_) => {}
                Written::Gone(_) => panic!("a file has no replicas"),
                Written::End(outcome) => return (bytes, outcome),
            }
        }
    }

    fn waker() -> Waker {
        crate::runtime::io::wake::Wakers::new(1).unwrap().waker(crate::base::core_id::CoreId::FIRST)
    }

    #[test]
    fn bytes_come_in_order_behind_them_the_footer_and_the_old_file_goes_last() {
        let folder = fresh_folder("file");
        fs::write(folder.join("dump.rdb"), b"old").unwrap();
        let file = begin(settings(&folder), waker()).unwrap();
        file.write(CoreId::FIRST, b"one".to_vec());
        file.write(CoreId::new(1), vec![b'x'; SYNC_STEP_BYTES]);
        assert_eq!(fs::read(folder.join("dump.rdb")).unwrap(), b"old");
        file.finish();
        assert_eq!(reports(&file), (3 + SYNC_STEP_BYTES, Ok(())));
        let content = fs::read(folder.join("dump.rdb")).unwrap();
        let (body, sum) = content.split_at(content.len() - 8);
        assert_eq!((&body[..4], body.last()), (&b"onex"[..], Some(&0xff)));
        assert_eq!(Checksum::of(body).to_le_bytes(), *sum);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn a_full_disk_is_reported_once_and_nothing_is_put_in_place() {
        let folder = fresh_folder("full");
        let (report, reports) = Reporter::new(waker());
        let (jobs, jobs_taken) = channel();
        jobs.send(Job::Write(CoreId::FIRST, vec![0u8; 100].into())).unwrap();
        jobs.send(Job::Finish).unwrap();
        let full = fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        let path = folder.join("temp.rdb");
        fs::write(&path, b"").unwrap();
        let settings = settings(&folder);
        let fate = Arc::default();
        let writer =
            Writer { file: full, direct: None, path, settings, fate, checksum: Checksum::new(), unsynced_bytes: 0 };
        writer.run(&jobs_taken, &report);
        drop(report);
        let all: Vec<Written> = reports.iter().collect();
        let [Written::End(Err(line))] = &all[..] else { panic!("{all:?}") };
        assert_eq!(line, "Write error saving DB on disk(dump.rdb): No space left on device");
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn a_file_that_was_given_up_never_takes_the_place_of_another() {
        let folder = fresh_folder("given-up");
        fs::write(folder.join("dump.rdb"), b"newer").unwrap();
        // The writer is told to finish before it hears that nobody wants the file: it may be at the disk just now.
        for chunks in 0..40 {
            let file = begin(settings(&folder), waker()).unwrap();
            (0..chunks).for_each(|_| file.write(CoreId::FIRST, vec![b'x'; 1000]));
            file.finish();
            match file.give_up() {
                Ok(retired) => {
                    retired.join().unwrap();
                    assert_eq!(fs::read(folder.join("dump.rdb")).unwrap(), b"newer");
                }
                Err(file) => {
                    while !matches!(file.thread.reports.recv().unwrap(), Written::End(Ok(()))) {}
                    fs::write(folder.join("dump.rdb"), b"newer").unwrap();
                }
            }
        }
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn a_file_that_nobody_wants_any_more_goes() {
        let folder = fresh_folder("unwanted");
        let file = begin(settings(&folder), waker()).unwrap();
        file.write(CoreId::FIRST, b"one".to_vec());
        let SnapshotTarget { jobs, thread, .. } = file;
        drop(jobs);
        while thread.reports.recv().is_ok() {}
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
        fs::remove_dir_all(folder).unwrap();
    }
}
