//! The files of a backup folder. The manifest is a stored format: `tests/fixtures/backup-1` must always restore.
//!
//! A folder is a complete backup if and only if it has the manifest, which is written last. Until then it has the
//! marker, so that `restore` does not take the snapshots that are finished for the whole data set.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::Value;

use super::entries_of;
use super::json::{self, field};
use crate::admin::Failure;
use crate::admin::monitor::text::printable;
use crate::base::slot::{Slot, SlotSet};

pub const MANIFEST_FILE: &str = "manifest.json";
pub const MARKER_FILE: &str = "INCOMPLETE";
pub const SHARD_PREFIX: &str = "shard-";
/// Grows when an older release would restore a backup wrongly. New fields alone do not change it.
pub const FORMAT: u64 = 1;
/// What messages call the types of fields.
const NUMBER: &str = "a whole number";
const TEXT: &str = "a string";

#[derive(Serialize)]
pub struct Manifest {
    pub format: u64,
    /// When the backup began, in milliseconds since the unix epoch. It has every write that was acknowledged by then.
    pub time_ms: i64,
    pub shards: Vec<ShardFile>,
}

/// The snapshot of one shard.
#[derive(Serialize)]
pub struct ShardFile {
    /// A name in the same folder.
    pub file: String,
    /// The node that has sent it, as `host:port`.
    pub source: String,
    /// Ranges, each with its first and its last slot. Keys of other slots in the file are not part of the backup.
    pub slots: Vec<(u16, u16)>,
    /// The keys in these slots. Null if the file has a type that the writer could not read.
    pub keys: Option<u64>,
    pub bytes: u64,
    /// Of the whole file, in lower-case hexadecimal.
    pub sha256: String,
}

impl Manifest {
    /// Reads the manifest of `folder`. Returns `None` if it has none.
    ///
    /// # Errors
    /// The manifest is unreadable, damaged, or of a later format.
    pub fn read(folder: &Path) -> Result<Option<Manifest>, Failure> {
        let path = folder.join(MANIFEST_FILE);
        let manifest = json::read(&path)?.as_ref().map(Manifest::parse).transpose();
        manifest.map_err(|why| Failure::line(format!("{}: {why}", path.display())))
    }

    fn parse(value: &Value) -> Result<Manifest, String> {
        let format =
            field(value, "format", NUMBER).map_err(|why| format!("this is not the manifest of a backup: {why}"))?;
        if format != FORMAT {
            return Err(format!("the backup has format {format}, and this release reads format {FORMAT}"));
        }
        let shards: Vec<Value> = field(value, "shards", "a list")?;
        let shard =
            |(number, shard): (usize, &Value)| ShardFile::parse(shard).map_err(|why| format!("shard {number}: {why}"));
        let shards = (1..).zip(&shards).map(shard).collect::<Result<_, _>>()?;
        let manifest = Manifest { format, time_ms: field(value, "time_ms", NUMBER)?, shards };
        if let Some(shard) =
            manifest.shards.iter().find(|shard| Path::new(&shard.file).file_name() != Some(OsStr::new(&shard.file)))
        {
            return Err(format!("{:?} is not the name of a file in this folder", shard.file));
        }
        let mut covered = SlotSet::new();
        let is_disjoint = manifest.shards.iter().all(|shard| shard.slot_set().iter().all(|slot| covered.insert(slot)));
        match is_disjoint && covered == SlotSet::full() {
            true => Ok(manifest),
            false => Err("the shards do not have each slot exactly once".to_owned()),
        }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and texts are JSON") + "\n"
    }
}

impl ShardFile {
    fn parse(value: &Value) -> Result<ShardFile, String> {
        Ok(ShardFile {
            file: field(value, "file", TEXT)?,
            source: field(value, "source", TEXT)?,
            slots: field(value, "slots", "a list of ranges such as [0, 16383]")?,
            keys: field(value, "keys", NUMBER)?,
            bytes: field(value, "bytes", NUMBER)?,
            sha256: field(value, "sha256", TEXT)?,
        })
    }

    pub fn slot_set(&self) -> SlotSet {
        let numbers = self.slots.iter().flat_map(|(first, last)| *first..=*last);
        numbers.filter_map(|number| Slot::checked(number.into())).collect()
    }
}

/// Whether the file has a name that `backup` gives, such as `shard-1-of-3.rdb`.
pub fn is_shard_file(path: &Path) -> bool {
    let numbers = path.file_stem().and_then(|stem| stem.to_str()?.strip_prefix(SHARD_PREFIX)?.split_once("-of-"));
    numbers.is_some_and(|(index, count)| index.parse::<u32>().is_ok() && count.parse::<u32>().is_ok())
}

/// If redis-cli has written `folder`, returns the id of a primary that has none of these `files`.
///
/// # Errors
/// The list of nodes is unreadable or damaged.
pub fn missing_primary(folder: &Path, files: &[PathBuf]) -> Result<Option<String>, Failure> {
    let path = folder.join("nodes.json");
    let with_advice = |why: String| Failure::line(format!("{why}; to load the RDB files anyway, name these files"));
    let Some(nodes) = json::read(&path).map_err(|failure| with_advice(failure.text()))? else { return Ok(None) };
    let primaries = primary_ids(&nodes).map_err(|why| with_advice(format!("{} is damaged: {why}", path.display())))?;
    let names: Vec<_> = files.iter().filter_map(|file| file.file_name()).map(OsStr::to_string_lossy).collect();
    Ok(primaries.into_iter().find(|id| !names.iter().any(|name| name.contains(id.as_str()))))
}

/// The primaries in the `nodes.json` that `redis-cli --cluster backup` writes. Each id is part of the name of a file.
fn primary_ids(nodes: &Value) -> Result<Vec<String>, String> {
    let Value::Array(nodes) = nodes else { return Err("it is not a list of nodes".to_owned()) };
    let mut ids = Vec::new();
    for node in nodes.iter() {
        let id: String = field(node, "name", TEXT)?;
        if field::<Option<String>>(node, "replicate", TEXT)?.is_none() {
            ids.push(printable(id.as_bytes()));
        }
    }
    Ok(ids)
}

/// Returns the files in `folder` whose names end in `.rdb`, sorted.
///
/// # Errors
/// The folder cannot be read.
pub fn rdb_files(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let mut paths = entries_of(folder)?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "rdb"));
    Ok(paths)
}
