//! `slotcore check-aof [--fix] <manifest|file>`: are append-only files whole, and to where? No node need run, and with `--fix` none may.
//!
//! Says what redis-check-aof says. With `--fix` a file that does not end with a whole command or transaction is trimmed to where it
//! was whole last, each core's last file like the only one of a stock server: a truncated file that is not the last one keeps a
//! stock server from starting. The RDB part of a base is never trimmed. A manifest that was edited by hand gets a checksum that matches.
//! Before all that, `--fix` completes the files from their tails, and at the end it removes the manifest's stop line.
//! `rewind` has `--truncate-to-timestamp`.
//!
//! What the tool cuts off stays in a file beside it, unless it is one torn record.

mod rewind;
mod summary;

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::path::Path;

use self::summary::{FileSummary, cannot_open, check_snapshot, summarize};
use super::contents::{DataFile, End, Flaw, ScanWindow, inspect};
use super::dropped;
use super::file_set::FileSet;
use super::folder::{remove_stop_line, replace_manifest};
use super::marker::{Gap, Marker};
use super::repair::{self, TruncateError};
use super::tail::recovery::{IfFull, Tails};
use crate::base::folder::reason;
use crate::persistence::aof::format::{Manifest, begins_with_snapshot, manifest_name};
use crate::runtime::features::data_dir::lock::FilesLock;

pub use rewind::truncate_to_timestamp;

/// What the tool does if it cannot keep a copy of what it cuts off.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WithoutCopy {
    Stop,
    /// `--force`.
    GoOn,
}

/// Checks the files that `path` is or names, and with `fix` repairs them. `said` gets the lines for the operator.
///
/// # Errors
/// The last line: something is not valid and was not mended.
pub fn check(path: &Path, fix: Option<WithoutCopy>, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let (folder, found) = locate(path)?;
    let _lock = fix.map(|_| lock(path, folder, &found, said)).transpose()?;
    let file_name = &appendfilename_of(path);
    if !is_manifest(path) {
        said("Start checking Old-Style AOF".to_owned());
        if let Ok((manifest, _)) = &read_manifest(&folder.join(manifest_name(file_name)), false) {
            check_tails(FileSet { folder, file_name, manifest }, fix.is_some(), said)?;
        }
        return check_file(&DataFile::single(path.to_owned()), "AOF", fix, said);
    }
    said("Start checking Multi Part AOF".to_owned());
    let (manifest, is_sealed) = read_manifest(path, fix.is_some())?;
    let set = FileSet { folder, file_name, manifest: &manifest };
    // Each repair changes what the next step finds, so each step inspects the folder again.
    check_tails(set, fix.is_some(), said)?;
    check_files(set, fix, said)?;
    check_orphans(set, fix, said)?;
    check_spanning_records(set, fix, said)?;
    if !is_sealed {
        replace_manifest(set)
            .map_err(|error| format!("Failed to write the AOF manifest {}: {}", path.display(), reason(&error)))?;
        said(format!("Successfully mended the checksum of the AOF manifest {}", path.display()));
    }
    check_stop_line(set, fix.is_some(), said)?;
    said("All AOF files and manifest are valid".to_owned());
    Ok(())
}

/// Looks for the line at which Redis and Valkey refuse the manifest. With `fix` it is removed, so the files must be complete.
fn check_stop_line(set: FileSet<'_>, fix: bool, said: &mut dyn FnMut(String)) -> Result<(), String> {
    if set.manifest.has_stop_line && fix {
        remove_stop_line(set)?;
        said("Successfully removed the line at which Redis and Valkey refuse the manifest".to_owned());
    } else if set.manifest.has_stop_line {
        said(
            "Redis and Valkey refuse the manifest until the node stops normally, or you use the --fix option."
                .to_owned(),
        );
    }
    Ok(())
}

/// Looks for writes that only the tails have. With `fix`, the files get them.
fn check_tails(set: FileSet<'_>, fix: bool, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let tails = Tails::read(set)?;
    if fix {
        return tails.complete_files(IfFull::Fail, said, &mut || {
            Marker::read(set.folder.to_owned(), set.file_name).set(Gap::LastWrites)
        });
    }
    if let bytes @ 1.. = tails.missing_bytes() {
        said(format!(
            "The last {bytes} bytes are only in AOF tails. Use the --fix option before another server reads the files."
        ));
    }
    Ok(())
}

/// Checks each file by itself.
fn check_files(set: FileSet<'_>, fix: Option<WithoutCopy>, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let files = inspect(set).files;
    let (base, increments) = files.split_at(usize::from(set.manifest.base.is_some()));
    if let [base] = base {
        let (window, _) = ScanWindow::open(&base.path).map_err(|error| cannot_open(&base.path, &error))?;
        let format = if begins_with_snapshot(&window.bytes) { "RDB" } else { "RESP" };
        said(format!("Start to check BASE AOF ({format} format)."));
        check_file(base, "BASE AOF", fix, said)?;
    }
    if !increments.is_empty() {
        said("Start to check INCR files.".to_owned());
    }
    increments.iter().try_for_each(|file| check_file(file, "INCR AOF", fix, said))
}

/// Looks for a torn end or damage. With `fix`, the file ends before it. `title` is what the output calls the file.
fn check_file(
    file: &DataFile,
    title: &str,
    fix: Option<WithoutCopy>,
    said: &mut dyn FnMut(String),
) -> Result<(), String> {
    let name = file.path.display();
    let FileSummary { size_bytes: size, usable_bytes, lines_count, flaw, .. } =
        summarize(&file.path, i64::MAX, |_| {
            said("RDB preamble is OK, proceeding with AOF tail...".to_owned());
            Ok(())
        })?;
    let (line, diff) = (lines_count + 1, size - usable_bytes);
    said(format!(
        "AOF analyzed: filename={name}, size={size}, ok_up_to={usable_bytes}, ok_up_to_line={line}, diff={diff}"
    ));
    if usable_bytes == size {
        said(format!("{title} {name} is valid"));
        return Ok(());
    }
    match flaw {
        Some(Flaw::TornTransaction) => said("Reached EOF before reading EXEC for MULTI".to_owned()),
        Some(Flaw::Damaged { offset, reason }) => said(format!("At offset {offset}: {reason}")),
        _ => {}
    }
    if !file.may_be_torn {
        let outcome = if fix.is_some() {
            format!("Failed to truncate AOF {name}")
        } else {
            format!("AOF {name} is not valid, and cannot be fixed")
        };
        return Err(format!("{outcome} because it is not the last file: what was written after it counts on it"));
    }
    let Some(without_copy) = fix else {
        return Err(format!("AOF {name} is not valid. Use the --fix option to try fixing it."));
    };
    let is_torn = flaw.is_some_and(|flaw| dropped::is_torn_record(&file.path, End { usable_bytes, flaw }));
    if !is_torn {
        keep_copies([(file.path.as_path(), usable_bytes)], without_copy, said)?;
    }
    // The unfinished command that a crash leaves was never acknowledged. The next start judges what a crash may have lost.
    if flaw.is_some_and(|flaw| file.seems_tampered_with(flaw)) {
        mark_as_incomplete(&file.path)?;
    }
    truncate(&file.path, usable_bytes)?;
    said(format!("Successfully truncated AOF {name} from {size} to {usable_bytes} bytes"));
    Ok(())
}

/// Looks for files that build on lost writes. With `fix`, they are emptied.
fn check_orphans(set: FileSet<'_>, fix: Option<WithoutCopy>, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let contents = inspect(set);
    contents.unreadable.map_or(Ok(()), Err)?;
    for orphan in contents.files.iter().filter(|file| file.is_orphaned) {
        let name = orphan.path.display();
        let Some(without_copy) = fix else {
            return Err(format!(
                "AOF {name} builds on writes that an earlier file has lost. Use the --fix option to empty it."
            ));
        };
        keep_copies([(orphan.path.as_path(), 0)], without_copy, said)?;
        truncate(&orphan.path, 0)?;
        said(format!("Successfully emptied AOF {name}, which built on writes that an earlier file has lost"));
    }
    Ok(())
}

/// Looks for a transaction that only some of its files have. With `fix`, the files end before it.
fn check_spanning_records(
    set: FileSet<'_>,
    fix: Option<WithoutCopy>,
    said: &mut dyn FnMut(String),
) -> Result<(), String> {
    let records = inspect(set).spanning_records(|_| true);
    let ends = records.find_ends()?;
    if let Some(without_copy) = fix {
        keep_copies(ends.iter().map(|(file, end)| (file.path.as_path(), end.usable_bytes)), without_copy, said)?;
    }
    for (file, End { usable_bytes: bytes, .. }) in ends {
        let name = file.path.display();
        if fix.is_none() {
            return Err(format!(
                "AOF {name} has a part of a transaction at offset {bytes}, of which another file lacks its part. Use the \
                 --fix option to truncate it there."
            ));
        }
        truncate(&file.path, bytes)?;
        said(format!("Successfully truncated AOF {name} to {bytes} bytes, before a transaction that lacks a part"));
    }
    Ok(())
}

/// Checks an RDB file, as redis-check-rdb does.
///
/// # Errors
/// The last line: the file cannot be read, or is damaged.
pub fn check_rdb(path: &Path, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let (mut window, size) = ScanWindow::open(path).map_err(|error| cannot_open(path, &error))?;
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

/// Also returns whether the manifest matches its seal. With `mends_seal`, a mismatch is no error.
fn read_manifest(path: &Path, mends_seal: bool) -> Result<(Manifest, bool), String> {
    let text = fs::read(path).map_err(|error| cannot_open(path, &error))?;
    let read = match Manifest::parse(&text) {
        Err(_) if mends_seal => Manifest::parse_unsealed(&text).map(|manifest| (manifest, false)),
        read => read.map(|manifest| (manifest, true)),
    };
    read.map_err(|error| format!("AOF manifest {}, {error}", path.display()))
}

/// Keeps a primary that starts from these files from leading if a replica has what they have lost.
fn mark_as_incomplete(path: &Path) -> Result<(), String> {
    let (folder, _) = locate(path)?;
    Marker::read(folder.to_owned(), &appendfilename_of(path)).set(Gap::Damage);
    Ok(())
}

/// Keeps a copy of what follows these offsets in these files. If the tool must stop, it leaves none of the copies.
fn keep_copies<'a>(
    cuts: impl IntoIterator<Item = (&'a Path, u64)>,
    without_copy: WithoutCopy,
    said: &mut dyn FnMut(String),
) -> Result<(), String> {
    let mut copies = Vec::new();
    for (path, kept_bytes) in cuts {
        match dropped::keep_copy(path, kept_bytes) {
            Ok(copy) => copies.push(copy),
            Err(line) if without_copy == WithoutCopy::GoOn => said(format!("{line}. They are lost, as --force allows")),
            Err(line) => {
                copies.iter().for_each(|(copy, _)| _ = fs::remove_file(copy));
                return Err(format!("{line}. Make room, or add --force to cut them off without a copy."));
            }
        }
    }
    copies.into_iter().for_each(|(_, line)| said(line));
    Ok(())
}

fn truncate(path: &Path, kept_bytes: u64) -> Result<(), String> {
    repair::truncate(path, kept_bytes).map_err(|error| match error {
        TruncateError::Open(error) => cannot_open(path, &error),
        TruncateError::Write(error) => format!("Failed to truncate AOF {}: {}", path.display(), reason(&error)),
    })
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
