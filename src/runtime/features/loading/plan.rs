//! What there is to load: which files, in which order. Looks at the folder and its manifest, not at the data.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::folder::reason;
use crate::config::Config;
use crate::persistence::aof::format::{FileEntry, Manifest, number_in_name};
use crate::runtime::features::aof::Folder;
use crate::runtime::features::aof::successors::{self, Successor};
use crate::runtime::features::aof::torn_units::TornUnits;

/// Which files hold the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// `dbfilename`.
    Snapshot,
    /// What the manifest names.
    AppendOnly,
}

/// Where the bytes of a file are.
#[derive(Clone, Debug)]
pub enum Location {
    Path(PathBuf),
    /// An anonymous file in memory (`repl-diskless-load`).
    Memory(Arc<File>),
}

impl Location {
    /// `None` for a file in memory.
    pub fn path(&self) -> Option<&Path> {
        if let Location::Path(path) = self { Some(path) } else { None }
    }

    /// Opens the file for reading from its first byte. A file in memory can have only one reader at a time.
    ///
    /// # Errors
    /// Those of the system.
    pub fn open(&self) -> io::Result<File> {
        match self {
            Location::Path(path) => File::open(path),
            Location::Memory(file) => file.try_clone().and_then(|mut file| file.rewind().map(|()| file)),
        }
    }
}

/// One file.
#[derive(Clone)]
pub struct PlannedFile {
    pub location: Location,
    /// As the log calls it.
    pub name: String,
    pub bytes: u64,
    /// The number of an incremental file.
    pub sequence: Option<u64>,
    /// The core that wrote it until the node ended, if one did.
    pub writer: Option<usize>,
    /// It may end in the middle of a command.
    pub may_be_cut: bool,
    /// Of an incremental file: the units that it may share with the others.
    pub torn_units: Option<Arc<TornUnits>>,
}

/// All files, in their order.
pub struct Plan {
    pub source: Source,
    pub files: Vec<PlannedFile>,
    pub total_bytes: u64,
    /// Those of them that build on bytes which were not durable.
    pub successors: Vec<Successor>,
    /// What becomes of the file when all is loaded.
    pub afterwards: Option<Afterwards>,
}

/// What becomes of a file that was received from a primary.
#[derive(Clone, Debug)]
pub struct Afterwards {
    pub path: PathBuf,
    /// Its new name; without one it is removed.
    pub becomes: Option<PathBuf>,
}

impl Plan {
    fn of_snapshot(location: Location, name: String, bytes: u64, afterwards: Option<Afterwards>) -> Plan {
        let file =
            PlannedFile { location, name, bytes, sequence: None, writer: None, may_be_cut: false, torn_units: None };
        Plan { source: Source::Snapshot, files: vec![file], total_bytes: bytes, successors: Vec::new(), afterwards }
    }

    /// A snapshot that was received from a primary. A file takes the place of `dbfilename`, unless nothing is kept on disk here and
    /// `rdb-del-sync-files` says so.
    pub fn received(location: Location, bytes: u64, config: &Config) -> Plan {
        let name = location.path().map_or_else(|| "in memory".to_owned(), |path| path.display().to_string());
        let keeps_nothing = config.rdb_del_sync_files && config.save.is_empty() && !config.appendonly;
        let becomes = (!keeps_nothing).then(|| PathBuf::from(&config.dir).join(&config.dbfilename));
        let afterwards = location.path().map(|path| Afterwards { path: path.to_owned(), becomes });
        Plan::of_snapshot(location, name, bytes, afterwards)
    }

    /// The snapshot in `dbfilename`.
    ///
    /// # Errors
    /// When it is there and cannot be looked at.
    pub fn snapshot(config: &Config) -> Result<Option<Plan>, String> {
        let name = config.dbfilename.clone();
        let bytes = match fs::metadata(&name) {
            Ok(found) if found.is_file() => found.len(),
            Ok(_) => return Err(format!("Fatal error: can't open the RDB file {name} for reading: it is no file")),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("Fatal error: can't open the RDB file {name} for reading: {error}")),
        };
        Ok(Some(Plan::of_snapshot(Location::Path(PathBuf::from(&name)), name, bytes, None)))
    }

    /// Logs that a start with `appendonly yes` does not read `dbfilename`, if that file exists. `append_only` is what it
    /// reads instead. Without that, the snapshot may be the only copy of the data.
    pub fn report_ignored_snapshot(config: &Config, append_only: Option<&Plan>) {
        let name = &config.dbfilename;
        match (Path::new(name).is_file(), append_only) {
            (false, _) => {}
            (true, Some(_)) => {
                tracing::info!("{name} is not loaded: with 'appendonly yes' the append-only files count")
            }
            (true, None) => tracing::warn!(
                "{name} is ignored because of 'appendonly yes', and there are no append-only files: the node starts \
                 empty. To keep its data, copy {name} away now, since the next snapshot replaces it. Then start from it \
                 with 'appendonly no', and run CONFIG SET appendonly yes"
            ),
        }
    }

    /// The append-only files that the manifest names. None when there are none, or nothing is in them.
    ///
    /// # Errors
    /// One line for the operator: a file that should be there is not, or the manifest is damaged.
    pub fn append_only(folder: &Folder) -> Result<Option<Plan>, String> {
        let manifest = folder.manifest();
        check(manifest, folder.file_name())?;
        let successors = successors::find(folder.path(), manifest)?;
        let orphans: Vec<&Path> = successors.iter().filter(|file| file.is_orphaned).map(|file| &*file.path).collect();
        let torn_units = Arc::new(TornUnits::new(folder.path(), folder.file_name(), manifest, &orphans));
        // A single file is written to by one core, as a stock server has it.
        let written_from = manifest.increments.len().saturating_sub(manifest.writers.unwrap_or(1));
        let has_increments = !manifest.increments.is_empty();
        let base = manifest.base.iter().map(|entry| (entry, None, (!has_increments).then_some(0)));
        let increments = manifest.increments.iter().enumerate();
        let increments = increments.map(|(at, entry)| (entry, Some(entry.sequence), at.checked_sub(written_from)));
        let files = base.chain(increments).map(|(entry, sequence, writer)| {
            let (path, name) = (folder.path_of(entry), shown(&entry.name));
            let found = fs::metadata(&path)
                .map_err(|error| format!("Unable to obtain the AOF file {name} length. stat: {}", reason(&error)))?;
            let location = Location::Path(path);
            let (may_be_cut, torn_units) = (!has_increments, sequence.map(|_| torn_units.clone()));
            Ok(PlannedFile { location, name, bytes: found.len(), sequence, writer, may_be_cut, torn_units })
        });
        let mut files = files.collect::<Result<Vec<PlannedFile>, String>>()?;
        let is_empty: Vec<bool> =
            files.iter().filter(|file| file.sequence.is_some()).map(|file| file.bytes == 0).collect();
        for (at, file) in files.iter_mut().filter(|file| file.sequence.is_some()).enumerate() {
            file.may_be_cut = manifest.may_be_cut(at, |at| is_empty[at]);
        }
        let total_bytes = files.iter().map(|file| file.bytes).sum();
        Ok((total_bytes > 0).then_some(Plan {
            source: Source::AppendOnly,
            files,
            total_bytes,
            successors,
            afterwards: None,
        }))
    }
}

fn shown(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// What no node writes: a number that is not the one in the file's name, a file that is no longer needed but younger than one
/// that is, more writers than files. A manifest has no checksum, and what it leaves out would be missing in silence.
fn check(manifest: &Manifest, file_name: &str) -> Result<(), String> {
    let wrong = |entry: &FileEntry, reason: &str| {
        Err(format!("The AOF manifest file is damaged, at '{}': {reason}", shown(&entry.name)))
    };
    let oldest = manifest.increments.first().map_or(u64::MAX, |entry| entry.sequence);
    let is_increment = |entry: &&FileEntry| matches!(number_in_name(file_name, &shown(&entry.name)), Some((_, true)));
    for entry in manifest.increments.iter().chain(&manifest.history).chain(&manifest.base) {
        let name = shown(&entry.name);
        if number_in_name(file_name, &name).is_some_and(|(number, _)| number != entry.sequence.to_string()) {
            return wrong(entry, "its name and its number differ");
        }
    }
    let (old_increments, old_bases): (Vec<&FileEntry>, Vec<&FileEntry>) =
        manifest.history.iter().partition(is_increment);
    if let Some(entry) = old_increments.iter().find(|entry| entry.sequence > oldest) {
        return wrong(entry, "it is history, and older files are not");
    }
    // A rewrite with `appendonly no` leaves a base that stands alone, and the one before it as history.
    if let (true, true, Some(entry)) = (manifest.increments.is_empty(), old_bases.is_empty(), old_increments.first()) {
        return wrong(entry, "it is history, and nothing came after it");
    }
    match manifest.increments.last() {
        Some(entry) if manifest.writers.is_some_and(|count| count > manifest.increments.len()) => {
            wrong(entry, "there are fewer files than writers")
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(file_name: &str, lines: &str) -> Result<(), String> {
        check(&Manifest::parse(lines.replace('@', file_name).as_bytes()).unwrap(), file_name)
    }

    #[test]
    fn a_single_file_of_an_old_version_may_have_any_name() {
        for name in ["appendonly.aof", "x.base.aof", "x.7.base.aof", "x.incr.aof", "x.7.incr.rdb", "base", ".incr."] {
            for lines in [
                "file @ seq 1 type b\n",
                "file @ seq 1 type b\nfile @.1.incr.aof seq 1 type i\n",
                "file @.2.base.rdb seq 2 type b\nfile @ seq 1 type h\nfile @.1.incr.aof seq 1 type h\n",
                "file @.3.base.rdb seq 3 type b\nfile @.2.base.rdb seq 2 type h\nfile @.1.incr.aof seq 1 type i\n",
            ] {
                assert_eq!(checked(name, lines), Ok(()), "{name}: {lines}");
            }
        }
    }

    #[test]
    fn what_no_node_writes_is_refused() {
        for (lines, reason) in [
            ("file @.2.base.rdb seq 1 type b\n", "its name and its number differ"),
            ("file @.2.incr.aof seq 1 type i\n", "its name and its number differ"),
            ("file @.2.incr.aof seq 2 type h\nfile @.1.incr.aof seq 1 type i\n", "older files are not"),
            ("file @.1.base.rdb seq 1 type b\nfile @.1.incr.aof seq 1 type h\n", "nothing came after it"),
        ] {
            assert!(checked("appendonly.aof", lines).unwrap_err().ends_with(reason), "{lines}");
        }
    }
}
