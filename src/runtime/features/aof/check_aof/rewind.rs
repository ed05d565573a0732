//! `slotcore check-aof --truncate-to-timestamp`: takes a node's append-only files back to the end of a given second.
//!
//! Each core has stamped its own file, so every file is cut at its first later timestamp. All files are read before the
//! first one is changed. They are cut from the last to the first, and an interrupted run can be repeated.

use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::{
    Commands, End, Window, appendfilename_of, cannot_open, check_commands, check_snapshot, is_manifest, locate, lock,
    truncate,
};
use crate::base::folder::{self, reason};
use crate::persistence::aof::format::Manifest;
use crate::runtime::features::aof::torn_units::TornUnits;
use crate::runtime::features::aof::{clean_stop, marker, offset_file, owner};

/// One file, read up to the wanted time.
struct Surveyed {
    path: PathBuf,
    size_bytes: u64,
    /// When its RDB part was taken, in Unix seconds, if it has one that says so.
    snapshot_s: Option<i64>,
    commands: Commands,
}

/// Removes what was written after the Unix second `time_s` from the files that `path` is or names. `said` gets the lines
/// for the operator.
///
/// # Errors
/// The last line: a node uses the files, they are damaged, or their timestamps do not cover that time. Nothing has
/// changed then, unless the disk has failed.
pub fn truncate_to_timestamp(path: &Path, time_s: i64, said: &mut dyn FnMut(String)) -> Result<(), String> {
    let (folder, found) = locate(path)?;
    let _lock = lock(path, folder, &found, said)?;
    let manifest = is_manifest(path).then(|| read_manifest(path)).transpose()?;
    manifest.iter().try_for_each(|manifest| super::check_tails(path, manifest, true, said))?;
    let paths = manifest.as_ref().map_or_else(
        || vec![path.to_owned()],
        |manifest| {
            let entries = manifest.base.iter().chain(&manifest.increments);
            entries.map(|entry| folder.join(OsStr::from_bytes(&entry.name))).collect()
        },
    );
    let files = paths.into_iter().map(|path| survey(path, time_s)).collect::<Result<Vec<_>, _>>()?;
    let own_manifest = manifest.filter(|manifest| manifest.writers.is_some());
    check_reach(&files, time_s, own_manifest.is_none())?;
    check_coverage(&files, time_s, own_manifest.is_none())?;
    for file in files.iter().rev().filter(|file| file.commands.whole_bytes < file.size_bytes) {
        let (name, size_bytes, kept_bytes) = (file.path.display(), file.size_bytes, file.commands.whole_bytes);
        truncate(&file.path, kept_bytes)?;
        said(format!(
            "Successfully truncated AOF {name} to timestamp {time_s}, from {size_bytes} to {kept_bytes} bytes"
        ));
    }
    if !files.iter().any(|file| file.commands.end == End::LaterTimestamp) {
        said(format!("Nothing has a timestamp after {time_s}, so no command was removed"));
    }
    if let Some(manifest) = own_manifest {
        // The parts of a transaction can have different timestamps.
        super::check_units(&TornUnits::new(folder, &appendfilename_of(path), &manifest, &[]), true, said)?;
        declare_complete(folder, &appendfilename_of(path), &manifest, &found).map_err(|error| {
            format!("Failed to mark the files in {} as complete: {}", folder.display(), reason(&error))
        })?;
    }
    said("All AOF files and manifest are valid".to_owned());
    Ok(())
}

fn read_manifest(path: &Path) -> Result<Manifest, String> {
    let text = fs::read(path).map_err(|error| cannot_open(path, &error))?;
    Manifest::parse(&text).map_err(|error| format!("AOF manifest {}, {error}", path.display()))
}

fn survey(path: PathBuf, time_s: i64) -> Result<Surveyed, String> {
    let name = path.display();
    let (mut window, size_bytes) = Window::open(&path).map_err(|error| cannot_open(&path, &error))?;
    let snapshot = window.has_snapshot().then(|| check_snapshot(&mut window, size_bytes)).transpose();
    let snapshot_s = snapshot.map_err(|reason| format!("RDB part of AOF file {name} is not sane: {reason}"))?.flatten();
    if let Some(snapshot_s) = snapshot_s.filter(|snapshot_s| *snapshot_s > time_s) {
        return Err(format!(
            "AOF {name} has nothing before timestamp {time_s}: it is a snapshot of timestamp {snapshot_s}, aborting..."
        ));
    }
    let commands = check_commands(&mut window, time_s).map_err(|error| cannot_open(&path, &error))?;
    if let End::Damage(line) = &commands.end {
        return Err(format!("AOF {name} is not valid. {line}. Use the --fix option first."));
    }
    Ok(Surveyed { path, size_bytes, snapshot_s, commands })
}

/// Checks that the timestamps tell which data the node had at that time. With `is_one_sequence`, one writer has
/// written the files one after the other.
fn check_reach(files: &[Surveyed], time_s: i64, is_one_sequence: bool) -> Result<(), String> {
    let all = || files.iter().map(|file| &file.commands);
    if all().any(|commands| commands.has_command) && !all().any(|commands| commands.has_timestamp) {
        return Err("The AOF has no timestamps: it was written without aof-timestamp-enabled, aborting...".to_owned());
    }
    let Some(first_cut) = all().position(|commands| commands.end == End::LaterTimestamp) else { return Ok(()) };
    let name = files[first_cut].path.display();
    // A mistyped time must not remove everything.
    if !files.iter().any(|file| file.snapshot_s.is_some() || file.commands.has_command) {
        return Err(format!("AOF {name} has nothing before timestamp {time_s}, aborting..."));
    }
    if is_one_sequence && all().skip(first_cut + 1).any(|commands| commands.begins_without_timestamp) {
        return Err(format!(
            "Failed to truncate AOF {name} to timestamp {time_s} because it is not the last file, and a later one has \
             commands without a timestamp"
        ));
    }
    Ok(())
}

/// Checks that every command that would stay is known to be of that time or older.
fn check_coverage(files: &[Surveyed], time_s: i64, is_one_sequence: bool) -> Result<(), String> {
    for (at, file) in files.iter().enumerate().filter(|(_, file)| file.commands.coverage.has_undated) {
        let shows_it_closed = |later: &Surveyed| match is_one_sequence {
            true => later.commands.coverage.last_s.is_some(),
            // Had the file been open when timestamps were switched on, it would have got one too.
            false => later.commands.coverage.switched_on_s > file.commands.coverage.last_s,
        };
        if file.commands.end == End::LaterTimestamp || !files[at + 1..].iter().any(shows_it_closed) {
            return Err(format!(
                "AOF {} has commands without a timestamp, which may be later than timestamp {time_s}, aborting...",
                file.path.display()
            ));
        }
    }
    Ok(())
}

/// Tells the next start that these files have the wanted data. A cluster node that doubts its files would let a replica
/// take over, which still has the mistake. And a replication offset would no longer stand for the data.
fn declare_complete(folder: &Path, file_name: &str, manifest: &Manifest, model: &Metadata) -> io::Result<()> {
    for name in [offset_file::name_of(file_name), marker::name_of(file_name)] {
        match fs::remove_file(folder.join(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    let mut note = clean_stop::write_in(folder, file_name, &manifest.increments)?;
    clean_stop::mark_rewound(&mut note)?;
    owner::hand_over(&note, model);
    folder::sync(folder)
}
