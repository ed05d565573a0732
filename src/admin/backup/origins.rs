//! Finds the files that a path given to `restore` stands for. Only reads.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::manifest::{MARKER_FILE, Manifest, ShardFile, is_shard_file, missing_primary, rdb_files};
use super::{entries_of, file_failure};
use crate::admin::Failure;
use crate::admin::monitor::text::escaped;
use crate::admin::output::Output;
use crate::persistence::aof::format::{self, begins_with_snapshot};
use crate::persistence::copies::Reason;

/// The folder with a node's copies is called `dbfilename` and this extension.
const COPIES_EXTENSION: &str = "set-aside";

/// Files with one data set, or with one shard of it.
pub enum Origin {
    /// An RDB file, and what the manifest of a backup says of it.
    Snapshot(PathBuf, Option<ShardFile>),
    AppendOnly(AppendOnlyFiles),
}

/// Files of commands, which only a node can read.
pub enum AppendOnlyFiles {
    /// The manifest, with its files beside it.
    Manifest(PathBuf),
    /// The one file of Redis before 7.
    Single(PathBuf),
}

impl AppendOnlyFiles {
    /// The file by which messages name them.
    pub fn path(&self) -> &Path {
        let (AppendOnlyFiles::Manifest(path) | AppendOnlyFiles::Single(path)) = self;
        path
    }
}

/// Returns what `path` stands for: a file, a backup, a copy that a node has set aside, a folder of append-only files, or a
/// folder of RDB files.
///
/// # Errors
/// The folder cannot be read, is incomplete, or does not say which data are meant.
pub fn find(path: &Path, output: &mut Output) -> Result<Vec<Origin>, Failure> {
    if !path.is_dir() {
        return Ok(vec![match () {
            () if is_manifest(path) => Origin::AppendOnly(AppendOnlyFiles::Manifest(path.to_owned())),
            () if is_single_file(path) => Origin::AppendOnly(AppendOnlyFiles::Single(path.to_owned())),
            () => Origin::Snapshot(path.to_owned(), None),
        }]);
    }
    if let Some(manifest) = Manifest::read(path)? {
        let snapshot = |shard: ShardFile| Origin::Snapshot(path.join(&shard.file), Some(shard));
        return Ok(manifest.shards.into_iter().map(snapshot).collect());
    }
    // The user may have written `.` or a link.
    let real_path = fs::canonicalize(path).map_err(|error| file_failure(path, &error))?;
    let entries = entries_of(path)?;
    if let Some(files) = append_only_files(path, &entries)? {
        return Ok(vec![Origin::AppendOnly(files)]);
    }
    let snapshots = rdb_files(path)?;
    if snapshots.is_empty() {
        refuse_folder_of_copies(path, &real_path, &entries)?;
    }
    let mut below = Vec::new();
    for folder in entries.iter().filter(|entry| entry.is_dir()) {
        match entries_of(folder) {
            Ok(files) => below.extend(files),
            Err(failure) if is_copy(&real_path) => return Err(failure),
            // Such as `lost+found`.
            Err(_) => {}
        }
    }
    // A node that was started in a copy may have set the copy's own files aside, and left others in their place.
    let inner: Vec<&PathBuf> = below.iter().filter(|entry| is_copy(entry)).collect();
    if is_copy(&real_path) && !inner.is_empty() {
        let why = format!("was used by a node, which has set files aside; name a file, or one of: {}", list(inner));
        return Err(refusal(path, &why));
    } else if !inner.is_empty() {
        output.warning(&format!("these copies that are set aside are not restored: {}", list(inner)));
    }
    if is_copy(&real_path) || snapshots.is_empty() {
        if let Some(files) = append_only_files(path, &below)? {
            return Ok(vec![Origin::AppendOnly(files)]);
        }
    } else if let Some(manifest) = below.iter().find(|file| is_manifest(file)) {
        // In a node's `dir`, only its configuration says whether they are newer than the snapshot.
        let manifest = shown(manifest);
        output.warning(&format!("only the RDB files are restored; for the append-only files, name {manifest}"));
    }
    if is_copy(&real_path) {
        return file_of_copy(path, &real_path, &entries).map(|origin| vec![origin]);
    }
    if let Some(file) = entries.iter().find(|file| snapshots.is_empty() && is_single_file(file)) {
        return Err(refusal(path, &format!("has no RDB files; for its append-only file, name {}", shown(file))));
    }
    check_snapshots(path, &snapshots)?;
    Ok(snapshots.into_iter().map(|file| Origin::Snapshot(file, None)).collect())
}

/// The append-only files among `files`, which are in `folder` or below it.
fn append_only_files(folder: &Path, files: &[PathBuf]) -> Result<Option<AppendOnlyFiles>, Failure> {
    let manifests: Vec<&PathBuf> = files.iter().filter(|file| is_manifest(file)).collect();
    let is_part = |file: &PathBuf| [&b".base.rdb"[..], b".incr.aof"].iter().any(|end| name_of(file).ends_with(end));
    match manifests[..] {
        [manifest] => Ok(Some(AppendOnlyFiles::Manifest(manifest.clone()))),
        [] if files.iter().any(is_part) => Err(refusal(
            folder,
            "has append-only files without their manifest; to load a base without the later writes, name its .base.rdb file",
        )),
        [] => Ok(None),
        _ => Err(refusal(folder, &format!("has several sets of append-only files; name one: {}", list(manifests)))),
    }
}

/// The one file of a copy that has no folder of append-only files. A node that was started there may have added others.
fn file_of_copy(folder: &Path, real_path: &Path, entries: &[PathBuf]) -> Result<Origin, Failure> {
    let snapshot_name = real_path.parent().filter(|parent| has_extension(parent, COPIES_EXTENSION));
    let snapshot_name = snapshot_name.and_then(Path::file_stem);
    let is_snapshot = |file: &Path| file.file_name() == snapshot_name || has_extension(file, "rdb");
    let files = || entries.iter().filter(|file| file.is_file() && !is_unfinished(file));
    // Commands may follow an RDB part, so a file of another name counts as append-only. It wins, as at a start.
    let mut found: Vec<&PathBuf> = files().filter(|file| !is_snapshot(file) && begins_with_data(file)).collect();
    if found.is_empty() {
        found = files().filter(|file| is_snapshot(file)).collect();
    }
    match found[..] {
        [file] if is_snapshot(file) => Ok(Origin::Snapshot(file.clone(), None)),
        [file] => Ok(Origin::AppendOnly(AppendOnlyFiles::Single(file.clone()))),
        [] => Err(refusal(folder, "has neither a snapshot nor append-only files that can be read")),
        _ => Err(refusal(folder, &format!("has several files with data; name one: {}", list(found)))),
    }
}

/// Each copy is another state of the same keys, so they must not be loaded together.
fn refuse_folder_of_copies(folder: &Path, real_path: &Path, entries: &[PathBuf]) -> Result<(), Failure> {
    let copies: Vec<&PathBuf> = entries.iter().filter(|entry| is_copy(entry)).collect();
    if !copies.is_empty() {
        let why = format!("has a folder for each copy that a node has set aside; name one: {}", list(copies));
        return Err(refusal(folder, &why));
    }
    match has_extension(real_path, COPIES_EXTENSION) {
        true => Err(refusal(folder, "is for the copies that a node sets aside, and has none")),
        false => Ok(()),
    }
}

/// Refuses a folder of RDB files that is known to lack some.
fn check_snapshots(folder: &Path, files: &[PathBuf]) -> Result<(), Failure> {
    let refuse = |why: &str| Err(refusal(folder, why));
    if folder.join(MARKER_FILE).exists() || files.iter().any(|file| is_shard_file(file)) {
        return refuse("has an incomplete backup, without a manifest; to load its files anyway, name these files");
    }
    if let Some(id) = missing_primary(folder, files)? {
        return refuse(&format!("has no file of the primary {id} in nodes.json; to load the others, name these files"));
    }
    if files.is_empty() {
        return refuse("has neither a backup nor files that end in .rdb, and no append-only files");
    }
    Ok(())
}

/// Whether the folder has a name such as `20270109T211005.123Z-full-sync`.
fn is_copy(folder: &Path) -> bool {
    let reason = folder.file_name().and_then(OsStr::to_str).and_then(|name| name.split_once("Z-"));
    reason.is_some_and(|(_, reason)| Reason::parse(reason).is_some()) && folder.is_dir()
}

/// Other programs write files with this extension too. With the usual name, a damaged one counts, so that the node says what is wrong.
fn is_manifest(file: &Path) -> bool {
    let lists_files = || fs::read(file).is_ok_and(|text| format::Manifest::parse_unsealed(&text).is_ok());
    has_extension(file, "manifest")
        && !is_unfinished(file)
        && file.is_file()
        && (name_of(file).ends_with(b".aof.manifest") || lists_files())
}

/// Whether it has the name of the one append-only file of Redis before 7, and not that of a part.
fn is_single_file(file: &Path) -> bool {
    let is_part = [&b".base.aof"[..], b".incr.aof"].iter().any(|end| name_of(file).ends_with(end));
    has_extension(file, "aof") && !is_part && !is_unfinished(file)
}

fn is_unfinished(file: &Path) -> bool {
    name_of(file).starts_with(b"temp-")
}

/// Whether the file begins as an RDB file, or with a command or a timestamp.
fn begins_with_data(file: &Path) -> bool {
    let mut start = [0; 6];
    File::open(file).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && (begins_with_snapshot(&start) || start.starts_with(b"*") || start.starts_with(b"#TS:"))
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

fn name_of(path: &Path) -> &[u8] {
    path.file_name().unwrap_or_default().as_bytes()
}

/// The user has not typed this path, so it may have any character.
pub fn shown(path: &Path) -> String {
    escaped(path.as_os_str().as_bytes(), usize::MAX)
}

fn list(paths: Vec<&PathBuf>) -> String {
    paths.into_iter().map(|path| shown(path)).collect::<Vec<_>>().join(", ")
}

fn refusal(path: &Path, why: &str) -> Failure {
    Failure::line(format!("{} {why}", path.display()))
}
