//! What there is to load: which files, in which order. Looks at the folder and its manifest, not at the data.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::config::Config;
use crate::runtime::features::aof::contents::{Contents, DataFile};
use crate::runtime::features::aof::{Folder, start};
use crate::runtime::features::data_dir::place::SnapshotPlace;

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
    /// A file whose name may pass to another one meanwhile.
    Open(Arc<File>),
    /// An anonymous file in memory (`repl-diskless-load`).
    Memory(Arc<File>),
}

impl Location {
    /// `None` for an open file.
    pub fn path(&self) -> Option<&Path> {
        if let Location::Path(path) = self { Some(path) } else { None }
    }

    /// Opens the file for reading from its first byte. An open file can have only one reader at a time.
    ///
    /// # Errors
    /// Those of the system.
    pub fn open(&self) -> io::Result<File> {
        match self {
            Location::Path(path) => File::open(path),
            Location::Open(file) | Location::Memory(file) => {
                file.try_clone().and_then(|mut file| file.rewind().map(|()| file))
            }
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
    /// `None` for a snapshot.
    pub data_file: Option<Arc<DataFile>>,
}

impl PlannedFile {
    /// What the inspection of the folder has found about a file of commands.
    pub fn inspected(&self) -> &Arc<DataFile> {
        self.data_file.as_ref().expect("only append-only files have commands")
    }
}

/// All files, in their order.
pub struct Plan {
    pub source: Source,
    pub files: Vec<PlannedFile>,
    pub total_bytes: u64,
    /// What the folder of append-only files holds, until the reader takes it.
    pub contents: Option<Contents>,
    /// What becomes of the file when all is loaded.
    pub afterwards: Option<Afterwards>,
}

/// What becomes of a file that was received from a primary.
#[derive(Clone, Debug)]
pub struct Afterwards {
    pub path: PathBuf,
    /// Without this it is removed.
    pub becomes: Option<SnapshotPlace>,
}

impl Plan {
    fn of_snapshot(location: Location, name: String, bytes: u64, afterwards: Option<Afterwards>) -> Plan {
        let file = PlannedFile { location, name, bytes, data_file: None };
        Plan { source: Source::Snapshot, files: vec![file], total_bytes: bytes, contents: None, afterwards }
    }

    /// A snapshot that was received from a primary. A file takes the place of `dbfilename`, unless nothing is kept on disk here and
    /// `rdb-del-sync-files` says so.
    pub fn received(location: Location, bytes: u64, config: &Config, place: SnapshotPlace) -> Plan {
        let name = location.path().map_or_else(|| "in memory".to_owned(), |path| path.display().to_string());
        let keeps_nothing = config.rdb_del_sync_files && !config.is_persistent();
        let becomes = (!keeps_nothing).then_some(place);
        let afterwards = location.path().map(|path| Afterwards { path: path.to_owned(), becomes });
        Plan::of_snapshot(location, name, bytes, afterwards)
    }

    /// The snapshot of this name in `dir`.
    ///
    /// # Errors
    /// When it is there and cannot be looked at.
    pub fn snapshot(name: &str) -> Result<Option<Plan>, String> {
        let name = name.to_owned();
        let bytes = match fs::metadata(&name) {
            Ok(found) if found.is_file() => found.len(),
            Ok(_) => return Err(format!("Fatal error: can't open the RDB file {name} for reading: it is no file")),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("Fatal error: can't open the RDB file {name} for reading: {error}")),
        };
        Ok(Some(Plan::of_snapshot(Location::Path(PathBuf::from(&name)), name, bytes, None)))
    }

    /// Opens the snapshot now, so that the base gets the same bytes as the cores.
    ///
    /// # Errors
    /// One line for the operator.
    pub fn opened(mut self) -> Result<Plan, String> {
        for PlannedFile { location, name, bytes, .. } in &mut self.files {
            let failed = |error| format!("Fatal error: can't open the RDB file {name} for reading: {error}");
            let file = location.open().map_err(failed)?;
            *bytes = file.metadata().map_err(failed)?.len();
            *location = Location::Open(Arc::new(file));
        }
        Ok(self)
    }

    /// The append-only files that may have usable data. `None` if the manifest names no files, or all are empty.
    ///
    /// # Errors
    /// One line for the operator: a file that should be there is not, or the manifest is damaged.
    pub fn append_only(folder: &Folder) -> Result<Option<Plan>, String> {
        let contents = start::inspect_folder(folder)?;
        let files = contents.files.iter().filter(|file| file.bytes > 0 && !file.is_orphaned).map(|file| PlannedFile {
            location: Location::Path(file.path.clone()),
            name: file.name.clone(),
            bytes: file.bytes,
            data_file: Some(file.clone()),
        });
        let files = files.collect();
        let total_bytes = contents.files.iter().map(|file| file.bytes).sum();
        let plan = Plan { source: Source::AppendOnly, files, total_bytes, contents: Some(contents), afterwards: None };
        Ok((total_bytes > 0).then_some(plan))
    }
}
