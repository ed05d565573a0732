//! `slotcore check-aof --truncate-to-timestamp`: takes a node's append-only files back to the end of a given second.
//!
//! Each core has stamped its own file, so every file is cut at its first later timestamp. All files are read, and
//! what they lose is copied, before the first one is changed. They are cut from the last to the first, and an interrupted run can be repeated.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::summary::{FileSummary, summarize};
use super::{
    WithoutCopy, appendfilename_of, check_spanning_records, check_stop_line, check_tails, is_manifest, keep_copies,
    locate, lock, read_manifest, truncate,
};
use crate::base::folder::{self, reason};
use crate::runtime::features::aof::clean_stop;
use crate::runtime::features::aof::contents::Flaw;
use crate::runtime::features::aof::file_set::FileSet;
use crate::runtime::features::data_dir::names::{OFFSET_EXTENSION, marker_name};
use crate::runtime::features::data_dir::owner;

/// Removes what was written after the Unix second `time_s` from the files that `path` is or names. `said` gets the lines
/// for the operator.
///
/// # Errors
/// The last line: a node uses the files, they are damaged, their timestamps do not cover that time, or there is no room for
/// the copies. Nothing has changed then, unless the disk has failed.
pub fn truncate_to_timestamp(
    path: &Path,
    time_s: i64,
    without_copy: WithoutCopy,
    said: &mut dyn FnMut(String),
) -> Result<(), String> {
    let (folder, found) = locate(path)?;
    let _lock = lock(path, folder, &found, said)?;
    let file_name = &appendfilename_of(path);
    let manifest = is_manifest(path).then(|| read_manifest(path, false)).transpose()?;
    let set = manifest.as_ref().map(|(manifest, _)| FileSet { folder, file_name, manifest });
    let paths = match set {
        Some(set) => {
            check_tails(set, true, said)?;
            set.entries().map(|entry| set.path_of(entry)).collect()
        }
        None => vec![path.to_owned()],
    };
    let files = paths.into_iter().map(|path| summarize_until(path, time_s)).collect::<Result<Vec<_>, _>>()?;
    let own_set = set.filter(|set| set.manifest.writers.is_some());
    check_reach(&files, time_s, own_set.is_none())?;
    check_coverage(&files, time_s, own_set.is_none())?;
    let longer = files.iter().filter(|(_, file)| file.usable_bytes < file.size_bytes);
    keep_copies(longer.clone().map(|(path, file)| (path.as_path(), file.usable_bytes)), without_copy, said)?;
    for (path, file) in longer.rev() {
        let (name, size_bytes, kept_bytes) = (path.display(), file.size_bytes, file.usable_bytes);
        truncate(path, kept_bytes)?;
        said(format!(
            "Successfully truncated AOF {name} to timestamp {time_s}, from {size_bytes} to {kept_bytes} bytes"
        ));
    }
    if !files.iter().any(|(_, file)| file.has_later_timestamp) {
        said(format!("Nothing has a timestamp after {time_s}, so no command was removed"));
    }
    if let Some(set) = own_set {
        // The parts of a transaction can have different timestamps.
        check_spanning_records(set, Some(without_copy), said)?;
        declare_complete(set, &found).map_err(|error| {
            format!("Failed to mark the files in {} as complete: {}", folder.display(), reason(&error))
        })?;
    }
    set.map_or(Ok(()), |set| check_stop_line(set, true, said))?;
    said("All AOF files and manifest are valid".to_owned());
    Ok(())
}

/// Reads one file up to the wanted time.
fn summarize_until(path: PathBuf, time_s: i64) -> Result<(PathBuf, FileSummary), String> {
    let name = path.display();
    let found = summarize(&path, time_s, |snapshot_s| match snapshot_s {
        Some(snapshot_s) if snapshot_s > time_s => Err(format!(
            "AOF {name} has nothing before timestamp {time_s}: it is a snapshot of timestamp {snapshot_s}, aborting..."
        )),
        _ => Ok(()),
    })?;
    if let Some(Flaw::Damaged { offset, reason }) = found.flaw {
        return Err(format!("AOF {name} is not valid. At offset {offset}: {reason}. Use the --fix option first."));
    }
    Ok((path, found))
}

/// Checks that the timestamps tell which data the node had at that time. With `is_one_sequence`, one writer has
/// written the files one after the other.
fn check_reach(files: &[(PathBuf, FileSummary)], time_s: i64, is_one_sequence: bool) -> Result<(), String> {
    let all = || files.iter().map(|(_, file)| file);
    if all().any(|file| file.has_command) && !all().any(|file| file.has_timestamp) {
        return Err("The AOF has no timestamps: it was written without aof-timestamp-enabled, aborting...".to_owned());
    }
    let Some(first_truncated) = all().position(|file| file.has_later_timestamp) else { return Ok(()) };
    let name = files[first_truncated].0.display();
    // A mistyped time must not remove everything.
    if !all().any(|file| file.snapshot_s.is_some() || file.has_command) {
        return Err(format!("AOF {name} has nothing before timestamp {time_s}, aborting..."));
    }
    if is_one_sequence && all().skip(first_truncated + 1).any(|file| file.begins_without_timestamp) {
        return Err(format!(
            "Failed to truncate AOF {name} to timestamp {time_s} because it is not the last file, and a later one has \
             commands without a timestamp"
        ));
    }
    Ok(())
}

/// Checks that every command that would stay is known to be of that time or older.
fn check_coverage(files: &[(PathBuf, FileSummary)], time_s: i64, is_one_sequence: bool) -> Result<(), String> {
    for (at, (path, file)) in files.iter().enumerate().filter(|(_, (_, file))| file.coverage.has_undated) {
        let shows_it_closed = |(_, later): &(PathBuf, FileSummary)| match is_one_sequence {
            true => later.coverage.last_s.is_some(),
            // Had the file been open when timestamps were switched on, it would have got one too.
            false => later.coverage.switched_on_s > file.coverage.last_s,
        };
        if file.has_later_timestamp || !files[at + 1..].iter().any(shows_it_closed) {
            return Err(format!(
                "AOF {} has commands without a timestamp, which may be later than timestamp {time_s}, aborting...",
                path.display()
            ));
        }
    }
    Ok(())
}

/// Tells the next start that these files have the wanted data. A cluster node that doubts its files would let a replica
/// take over, which still has the mistake. And a replication offset would no longer stand for the data.
fn declare_complete(set: FileSet<'_>, model: &Metadata) -> io::Result<()> {
    for path in [set.path_with(OFFSET_EXTENSION), set.folder.join(marker_name(set.file_name))] {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    let mut note = clean_stop::write(set)?;
    clean_stop::mark_rewound(&mut note)?;
    owner::hand_over(&note, model);
    folder::sync(set.folder)
}
