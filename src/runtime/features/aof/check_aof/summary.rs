//! Reads one file for the tool, without loading it: its RDB part, if it has one, and then its commands.

use std::io;
use std::path::Path;

use crate::base::folder::reason;
use crate::base::number::parse_i64;
use crate::config::{Config, RdbVersionCheck};
use crate::persistence::aof::format::{Coverage, begins_with_snapshot, timestamp_in};
use crate::persistence::rdb::{ChecksumVerdict, LoadLimits, Purpose, ReaderOptions, Record, RecordReader, ValueCheck};
use crate::runtime::features::aof::contents::{Flaw, Item, ScanWindow, Scanner};

/// What a file has, up to its first flaw or to a given time.
#[derive(Default)]
pub struct FileSummary {
    pub size_bytes: u64,
    /// When the RDB part was taken, in Unix seconds, if there is one that says so.
    pub snapshot_s: Option<i64>,
    /// From the start of the file to the end of the last whole atomic record that was read.
    pub usable_bytes: u64,
    pub flaw: Option<Flaw>,
    /// Reading has stopped at a timestamp after the given time.
    pub has_later_timestamp: bool,
    /// The lines of the commands and annotations that were read. A value counts as one line.
    pub lines_count: usize,
    /// A command precedes the first timestamp.
    pub begins_without_timestamp: bool,
    pub has_timestamp: bool,
    pub has_command: bool,
    /// Of what was read, so without the timestamp at which reading has stopped.
    pub coverage: Coverage,
}

/// Reads a file, at most up to the first timestamp after the Unix time `until_s`. `on_snapshot` is called behind a sane
/// RDB part, with its time.
///
/// # Errors
/// A line for the operator, also from `on_snapshot`: the file cannot be read, or its RDB part is damaged.
pub fn summarize(
    path: &Path,
    until_s: i64,
    on_snapshot: impl FnOnce(Option<i64>) -> Result<(), String>,
) -> Result<FileSummary, String> {
    let failed = |error| cannot_open(path, &error);
    let (mut window, size_bytes) = ScanWindow::open(path).map_err(failed)?;
    let mut found = FileSummary { size_bytes, ..FileSummary::default() };
    if begins_with_snapshot(&window.bytes) {
        found.snapshot_s = check_snapshot(&mut window, size_bytes)
            .map_err(|reason| format!("RDB part of AOF file {} is not sane: {reason}", path.display()))?;
        on_snapshot(found.snapshot_s)?;
    }
    let mut scanner = Scanner::new(window.offset, None);
    loop {
        found.usable_bytes = scanner.usable_bytes();
        match scanner.next(&window.bytes, window.offset)? {
            Some(Item::Command(args)) => {
                found.lines_count += 1 + 2 * args.len();
                found.has_command = true;
                found.coverage.command();
                found.begins_without_timestamp |= !found.has_timestamp;
            }
            Some(Item::Annotation(annotation)) => {
                let time_s = timestamp_in(annotation);
                found.has_timestamp |= time_s.is_some();
                if time_s.is_some_and(|time_s| time_s > until_s) {
                    return Ok(FileSummary { has_later_timestamp: true, ..found });
                }
                found.coverage.annotation(annotation);
                found.lines_count += 1;
            }
            None => {
                if !window.feed(&scanner).map_err(failed)? {
                    return Ok(FileSummary { flaw: scanner.end(size_bytes).map(|end| end.flaw), ..found });
                }
            }
        }
    }
}

/// Returns when the snapshot was taken, in Unix seconds, if it says so. Also tries later versions, which a node loads
/// with `rdb-version-check relaxed`.
///
/// # Errors
/// Why the snapshot cannot be read.
pub fn check_snapshot(window: &mut ScanWindow, size_bytes: u64) -> Result<Option<i64>, String> {
    let mut created_s = None;
    let mut reader = RecordReader::new(ReaderOptions { checksum: true, total_bytes: Some(size_bytes) })
        .with_version_check(RdbVersionCheck::Relaxed)
        .in_portions();
    let mut values = ValueCheck::new(LoadLimits::of(&Config::default()), Purpose::Check);
    loop {
        let mut batch = reader.batch(&window.bytes);
        while let Some(record) = batch.next_record().map_err(|error| error.to_string())? {
            match record {
                Record::Key(key) => values.take(&key).map_err(|error| error.to_string())?,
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
        if !window.fill().map_err(|error| reason(&error))? {
            return Err(reader.cut_off().to_string());
        }
    }
}

pub fn cannot_open(path: &Path, error: &io::Error) -> String {
    format!("Cannot open {}: {}", path.display(), reason(error))
}
