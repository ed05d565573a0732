//! `slotcore check-aof [--fix] <manifest|file>`: are append-only files whole, and to where? No node need run, and with `--fix` none may.
//!
//! Says what redis-check-aof says. With `--fix` a file that does not end with a whole command or transaction is trimmed to where it
//! was whole last, each core's last file like the only one of a stock server: a truncated file that is not the last one keeps a
//! stock server from starting. The RDB part of a base is never trimmed. A manifest that was edited by hand gets a checksum that matches.
//! Before all that, `--fix` completes the files from their tails. `rewind` has `--truncate-to-timestamp`.

mod rewind;

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{ErrorKind, Read};
use std::path::Path;

use super::completeness::may_be_shortened;
use super::folder::replace_manifest;
use super::lock::FilesLock;
use super::marker::{Gap, Marker};
use super::successors;
use super::tail::recovery::{IfFull, Tails};
use super::torn_units::TornUnits;
use crate::base::folder::reason;
use crate::base::number::parse_i64;
use crate::config::{Config, RdbVersionCheck};
use crate::persistence::aof::format::{
    CommandReader, Coverage, FileEntry, Manifest, ManifestError, Step, Units, manifest_name, timestamp_in,
};
use crate::persistence::rdb::{ChecksumVerdict, LoadLimits, ReaderOptions, Record, RecordReader, decode_value};

pub use rewind::truncate_to_timestamp;

/// Bytes read at a time.
const CHUNK_BYTES: u64 = 1 << 20;

/// Checks the files that `path` is or names. `said` gets the lines for the operator.
///
/// # Errors
/// The last line: something is not valid and was not mended.
pub fn check(path: &Path, fix: bool, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let (folder, found) = locate(path)?;
    let _lock = fix.then(|| lock(path, folder, &found, said)).transpose()?;
    if !is_manifest(path) {
        said("Start checking Old-Style AOF".to_owned());
        let beside = folder.join(manifest_name(&appendfilename_of(path)));
        if let Some(manifest) = fs::read(&beside).ok().and_then(|text| Manifest::parse(&text).ok()) {
            check_tails(&beside, &manifest, fix, said)?;
        }
        return check_file(path, "AOF", fix, true, said);
    }
    said("Start checking Multi Part AOF".to_owned());
    let text = fs::read(path).map_err(|error| cannot_open(path, &error))?;
    let not_valid = |error: ManifestError| format!("AOF manifest {}, {error}", path.display());
    let (manifest, is_sealed) = match Manifest::parse(&text) {
        Err(_) if fix => (Manifest::parse_unsealed(&text).map_err(not_valid)?, false),
        read => (read.map_err(not_valid)?, true),
    };
    check_tails(path, &manifest, fix, said)?;
    let path_of = |entry: &FileEntry| folder.join(String::from_utf8_lossy(&entry.name).into_owned());
    if let Some(base) = &manifest.base {
        let path = path_of(base);
        let (window, _) = Window::open(&path).map_err(|error| cannot_open(&path, &error))?;
        said(format!("Start to check BASE AOF ({} format).", if window.has_snapshot() { "RDB" } else { "RESP" }));
        check_file(&path, "BASE AOF", fix, manifest.increments.is_empty(), said)?;
    }
    let is_empty = |at: usize| {
        let found = manifest.increments.get(at).and_then(|entry| fs::metadata(path_of(entry)).ok());
        found.is_some_and(|file| file.len() == 0)
    };
    if !manifest.increments.is_empty() {
        said("Start to check INCR files.".to_owned());
    }
    for (at, increment) in manifest.increments.iter().enumerate() {
        check_file(&path_of(increment), "INCR AOF", fix, manifest.may_be_cut(at, is_empty), said)?;
    }
    for orphan in successors::find(folder, &manifest)?.iter().filter(|file| file.is_orphaned) {
        let name = orphan.path.display();
        if !fix {
            return Err(format!(
                "AOF {name} builds on writes that an earlier file has lost. Use the --fix option to empty it."
            ));
        }
        truncate(&orphan.path, 0)?;
        said(format!("Successfully emptied AOF {name}, which built on writes that an earlier file has lost"));
    }
    check_units(&TornUnits::new(folder, &appendfilename_of(path), &manifest, &[]), fix, said)?;
    if !is_sealed {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        replace_manifest(folder, &name, &manifest)
            .map_err(|error| format!("Failed to write the AOF manifest {}: {}", path.display(), reason(&error)))?;
        said(format!("Successfully mended the checksum of the AOF manifest {}", path.display()));
    }
    said("All AOF files and manifest are valid".to_owned());
    Ok(())
}

/// Looks for writes that only the tails have. With `fix`, the files get them. `path` is that of the manifest.
fn check_tails(path: &Path, manifest: &Manifest, fix: bool, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let (folder, _) = locate(path)?;
    let file_name = appendfilename_of(path);
    let tails = Tails::read(folder, &file_name, manifest)?;
    if fix {
        return tails.complete_files(IfFull::Fail, said, &mut || {
            Marker::read(folder.to_owned(), &file_name).set(Gap::LastWrites)
        });
    }
    if let bytes @ 1.. = tails.missing_bytes() {
        said(format!(
            "The last {bytes} bytes are only in AOF tails. Use the --fix option before another server reads the files."
        ));
    }
    Ok(())
}

/// Looks for a transaction that only some of its files have. With `fix`, the files end before it.
fn check_units(units: &TornUnits, fix: bool, said: &mut dyn FnMut(String)) -> Result<(), String> {
    for (path, bytes) in units.cuts()? {
        let name = path.display();
        if !fix {
            return Err(format!(
                "AOF {name} has a part of a transaction at offset {bytes}, of which another file lacks its part. Use the \
                 --fix option to truncate it there."
            ));
        }
        truncate(path, bytes)?;
        said(format!("Successfully truncated AOF {name} to {bytes} bytes, before a transaction that lacks a part"));
    }
    Ok(())
}

/// Checks an RDB file, as redis-check-rdb does.
///
/// # Errors
/// The last line: the file cannot be read, or is damaged.
pub fn check_rdb(path: &Path, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let (mut window, size) = Window::open(path).map_err(|error| cannot_open(path, &error))?;
    check_snapshot(&mut window, size).map_err(|reason| format!("RDB file {} is not sane: {reason}", path.display()))?;
    said(format!("RDB file {} is OK: size={size}", path.display()));
    Ok(())
}

/// Returns the folder of a file, and what the system knows of the file.
fn locate(path: &Path) -> Result<(&Path, Metadata), String> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => Err(cannot_open(path, &ErrorKind::IsADirectory.into())),
        Ok(found) => Ok((folder, found)),
        Err(error) => Err(cannot_open(path, &error)),
    }
}

/// Fails if a node runs on these files: it would go on writing where they are cut.
fn lock(path: &Path, folder: &Path, found: &Metadata, said: &mut dyn FnMut(String)) -> Result<FilesLock, String> {
    let lock = FilesLock::take(folder, &appendfilename_of(path), Some(found))?;
    if let Some(warning) = lock.warning() {
        said(warning.to_owned());
    }
    Ok(lock)
}

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "manifest")
}

fn cannot_open(path: &Path, error: &std::io::Error) -> String {
    format!("Cannot open {}: {}", path.display(), reason(error))
}

/// Keeps a primary that starts from these files from leading if a replica has what they have lost.
fn mark_as_incomplete(path: &Path) -> Result<(), String> {
    let (folder, _) = locate(path)?;
    Marker::read(folder.to_owned(), &appendfilename_of(path)).set(Gap::Damage);
    Ok(())
}

/// Shortens a file durably.
fn truncate(path: &Path, bytes: u64) -> Result<(), String> {
    let file = OpenOptions::new().write(true).open(path).map_err(|error| cannot_open(path, &error))?;
    file.set_len(bytes)
        .and_then(|()| file.sync_all())
        .map_err(|error| format!("Failed to truncate AOF {}: {}", path.display(), reason(&error)))
}

/// The `appendfilename` of a node that has a file of this name: `NAME`, `NAME.manifest` or `NAME.7.incr.aof`.
fn appendfilename_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    if let Some(name) = name.strip_suffix(".manifest") {
        return name.to_owned();
    }
    let mut parts = name.rsplitn(4, '.');
    match [(); 4].map(|()| parts.next()) {
        [Some("aof" | "rdb"), Some("incr" | "base"), Some(number), Some(first)] if number.parse::<u64>().is_ok() => {
            first.to_owned()
        }
        _ => name,
    }
}

/// `title` is what the output calls the file.
fn check_file(
    path: &Path,
    title: &str,
    fix: bool,
    may_be_cut: bool,
    said: &mut dyn FnMut(String),
) -> Result<(), String> {
    let name = path.display();
    let failed = |error| cannot_open(path, &error);
    let (mut window, size) = Window::open(path).map_err(failed)?;
    if window.has_snapshot() {
        check_snapshot(&mut window, size)
            .map_err(|reason| format!("RDB part of AOF file {name} is not sane: {reason}"))?;
        said("RDB preamble is OK, proceeding with AOF tail...".to_owned());
    }
    let Commands { whole_bytes, lines_count, end, .. } = check_commands(&mut window, i64::MAX).map_err(failed)?;
    let (line, diff) = (lines_count + 1, size - whole_bytes);
    said(format!(
        "AOF analyzed: filename={name}, size={size}, ok_up_to={whole_bytes}, ok_up_to_line={line}, diff={diff}"
    ));
    if whole_bytes == size {
        said(format!("{title} {name} is valid"));
        return Ok(());
    }
    let is_damaged = matches!(end, End::Damage(_));
    match end {
        End::InTransaction => said("Reached EOF before reading EXEC for MULTI".to_owned()),
        End::Damage(line) => said(line),
        End::OfFile | End::LaterTimestamp => {}
    }
    if !may_be_cut {
        let outcome = if fix {
            format!("Failed to truncate AOF {name}")
        } else {
            format!("AOF {name} is not valid, and cannot be fixed")
        };
        return Err(format!("{outcome} because it is not the last file: what was written after it counts on it"));
    }
    if !fix {
        return Err(format!("AOF {name} is not valid. Use the --fix option to try fixing it."));
    }
    // The unfinished command that a crash leaves was never acknowledged. The next start judges what a crash may have lost.
    if is_damaged || std::fs::metadata(path).is_ok_and(|file| may_be_shortened(&file)) {
        mark_as_incomplete(path)?;
    }
    truncate(path, whole_bytes)?;
    said(format!("Successfully truncated AOF {name} from {size} to {whole_bytes} bytes"));
    Ok(())
}

/// A file, its bytes from some place on.
struct Window {
    file: File,
    bytes: Vec<u8>,
    offset: u64,
    is_at_end: bool,
}

impl Window {
    /// Reads the first chunk of a file. Also returns the size of the file.
    fn open(path: &Path) -> std::io::Result<(Window, u64)> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        let mut window = Window { file, bytes: Vec::new(), offset: 0, is_at_end: false };
        window.fill()?;
        Ok((window, size))
    }

    fn has_snapshot(&self) -> bool {
        self.bytes.starts_with(b"REDIS") || self.bytes.starts_with(b"VALKEY")
    }

    fn fill(&mut self) -> std::io::Result<()> {
        let read = (&self.file).take(CHUNK_BYTES).read_to_end(&mut self.bytes)?;
        self.is_at_end = (read as u64) < CHUNK_BYTES;
        Ok(())
    }

    fn pass(&mut self, count: usize) {
        self.bytes.drain(..count);
        self.offset += count as u64;
    }
}

/// Returns when the snapshot was taken, in Unix seconds, if it says so. Also tries later versions, which a node loads
/// with `rdb-version-check relaxed`.
fn check_snapshot(window: &mut Window, size: u64) -> Result<Option<i64>, String> {
    let mut created_s = None;
    let mut reader = RecordReader::new(ReaderOptions { checksum: true, total_bytes: Some(size) })
        .with_version_check(RdbVersionCheck::Relaxed);
    let limits = LoadLimits::of(&Config::default());
    loop {
        let mut batch = reader.batch(&window.bytes);
        while let Some(record) = batch.next_record().map_err(|error| error.to_string())? {
            match record {
                Record::Key(key) => {
                    let value = decode_value(key.kind, &key.value, &limits);
                    value.map_err(|error| error.shifted(key.value_offset).to_string())?;
                }
                Record::Aux { name, value } if *name == *b"ctime" => created_s = parse_i64(&value),
                Record::End(ChecksumVerdict::Differs { .. }) => return Err("RDB CRC error".to_owned()),
                _ => {}
            }
        }
        let progress = batch.end();
        window.pass(progress.consumed);
        if reader.is_finished() {
            return Ok(created_s);
        }
        if window.is_at_end {
            return Err(reader.cut_off().to_string());
        }
        window.fill().map_err(|error| reason(&error))?;
    }
}

/// What was found in the commands of a file.
#[derive(Default)]
struct Commands {
    /// From the start of the file to the end of the last whole command or transaction that was read.
    whole_bytes: u64,
    /// The lines of the commands and annotations that were read. A value counts as one line.
    lines_count: usize,
    end: End,
    /// A command precedes the first timestamp.
    begins_without_timestamp: bool,
    has_timestamp: bool,
    has_command: bool,
    /// Of what was read, so without the timestamp at which reading has stopped.
    coverage: Coverage,
}

/// Where reading has stopped.
#[derive(Default, PartialEq, Eq)]
enum End {
    /// At the end of the file, which may be within a command.
    #[default]
    OfFile,
    /// At the end of the file, between `MULTI` and `EXEC`.
    InTransaction,
    LaterTimestamp,
    /// With a line for the operator.
    Damage(String),
}

/// Reads commands, at most up to the first timestamp after the Unix time `until_s`.
fn check_commands(window: &mut Window, until_s: i64) -> std::io::Result<Commands> {
    let (mut reader, mut at) = (CommandReader::default(), 0);
    let mut units = Units { whole_bytes: window.offset, is_open: false };
    let mut found = Commands::default();
    let end = loop {
        let data = window.bytes.get(at..).unwrap_or_default();
        match reader.next(data) {
            Ok(Step::Command { bytes }) => {
                let name = reader.args(data).get(0).unwrap_or_default().to_vec();
                found.lines_count += 1 + 2 * reader.spans().len();
                reader.pass();
                at += bytes;
                units.command(&name, window.offset + at as u64);
                found.has_command = true;
                found.coverage.command();
                found.begins_without_timestamp |= !found.has_timestamp;
            }
            Ok(Step::Annotation { bytes }) => {
                let time_s = timestamp_in(&data[..bytes]);
                found.has_timestamp |= time_s.is_some();
                if time_s.is_some_and(|time_s| time_s > until_s) {
                    break End::LaterTimestamp;
                }
                found.coverage.annotation(&data[..bytes]);
                at += bytes;
                found.lines_count += 1;
                units.annotation(window.offset + at as u64);
            }
            Ok(Step::Incomplete) if window.is_at_end => {
                break if units.is_open { End::InTransaction } else { End::OfFile };
            }
            Ok(Step::Incomplete) => {
                window.pass(at);
                at = 0;
                window.fill()?;
            }
            Err(damage) => {
                let offset = window.offset + (at + damage.at) as u64;
                break End::Damage(format!("At offset {offset}: {}", damage.reason));
            }
        }
    };
    Ok(Commands { whole_bytes: units.whole_bytes, end, ..found })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_belong_to_the_node_with_their_first_name() {
        for (name, first) in [
            ("appendonlydir/appendonly.aof.manifest", "appendonly.aof"),
            ("appendonly.aof.12.incr.aof", "appendonly.aof"),
            ("x/my.1.base.rdb", "my"),
            ("appendonly.aof", "appendonly.aof"),
            ("a.b.incr.aof", "a.b.incr.aof"),
        ] {
            assert_eq!(appendfilename_of(Path::new(name)), first);
        }
    }
}
