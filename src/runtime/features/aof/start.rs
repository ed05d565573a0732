//! What a start does with the flaws that `contents` finds in the append-only files.
//!
//! The cores get only whole atomic records, so no command of a torn transaction ever runs. The start loads each file up
//! to its flaw, and then goes on or ends the process:
//!
//! | Flaw | The node starts if | The rest of the file |
//! |---|---|---|
//! | The file ends within a command or a transaction | `aof-load-truncated` is on, and the file may have been in use at the crash | is cut off |
//! | The file builds on writes that an earlier file has lost | `aof-load-truncated` is on | is cut off, which empties the file |
//! | Another file lacks its part of a transaction | `aof-load-truncated` is on | is cut off |
//! | Damage | the rest is within `aof-load-corrupt-tail-max-size`, and the file may have been in use at the crash | is cut off |
//!
//! What is cut off stays in a file beside it (`dropped`), unless it is one torn record.
//!
//! The node does not start if a later file builds on a torn or damaged end. A transaction with a missing part stays if
//! another program has gone on with the files since the crash.
//!
//! The incremental files are repaired only after all files have been loaded. `DEBUG LOADAOF` repairs nothing, so there
//! every flaw is an error.

use std::io;
use std::sync::Arc;

use super::contents::{Completeness, Contents, DataFile, End, Flaw, LastRun, Scanner, SpanningRecords, inspect};
use super::marker::Marker;
use super::{Folder, clean_stop, digest, offset_file, repair};
use crate::config::{AppendFsync, Config};
use crate::persistence::aof::format::{Coverage, LastMarks, compression_in, import_fact, plausibility};
use crate::persistence::aof::orders::AppendFile;
use crate::replication::history::HistoryFacts;

/// The decisions of one load of append-only files. The thread that reads owns it.
pub struct Start {
    contents: Contents,
    pub rules: ScanRules,
    /// False for `DEBUG LOADAOF`.
    may_repair: bool,
    /// `aof-load-truncated`.
    takes_truncated: bool,
    /// `aof-timestamp-enabled`.
    writes_timestamps: bool,
    syncs_each_write: bool,
    last_run: LastRun,
    marker: Option<Marker>,
}

/// What each thread needs that scans a file for the load.
#[derive(Clone)]
pub struct ScanRules {
    spanning: Arc<SpanningRecords>,
    /// `aof-load-corrupt-tail-max-size`.
    corrupt_bytes_max: u64,
}

/// What the scan of a file has found beside its commands.
#[derive(Default)]
pub struct Findings {
    /// `None` if the file has no flaw.
    pub end: Option<End>,
    /// What the file says of imports of slots.
    pub imports: Vec<String>,
    /// What the file has last said of `value-compression`.
    pub compression: Option<bool>,
    coverage: Coverage,
    marks: LastMarks,
}

/// Inspects the folder before its files are loaded.
///
/// # Errors
/// A line for the operator: the manifest is damaged, or a file that it names is missing.
pub fn inspect_folder(folder: &Folder) -> Result<Contents, String> {
    let set = folder.files();
    plausibility::check(set.manifest, set.file_name)?;
    let mut contents = inspect(set);
    contents.unreadable.take().map_or(Ok(contents), Err)
}

impl Start {
    /// Begins with what [`inspect_folder`] has found.
    pub fn new(contents: Contents, config: &Config, last_run: LastRun, may_repair: bool) -> Start {
        let spanning = Arc::new(contents.spanning_records(|file| !file.is_orphaned));
        Start {
            contents,
            rules: ScanRules { spanning, corrupt_bytes_max: config.aof_load_corrupt_tail_max_size },
            may_repair,
            takes_truncated: config.aof_load_truncated,
            writes_timestamps: config.aof_timestamp_enabled,
            syncs_each_write: config.appendfsync == AppendFsync::Always && !config.no_appendfsync_on_rewrite,
            last_run,
            marker: Marker::of(config),
        }
    }

    /// Decides on the orphaned files, before any file is loaded. The loader must leave them out.
    ///
    /// # Errors
    /// A line for the operator: the node must not start.
    pub fn drop_orphans(&mut self) -> Result<(), String> {
        for file in self.contents.files.clone().iter().filter(|file| file.is_orphaned) {
            tracing::warn!("The AOF file {} builds on writes that an earlier file has lost", file.name);
            self.accept(file, End { usable_bytes: 0, flaw: Flaw::Orphaned })?;
        }
        Ok(())
    }

    /// Decides on a file after the cores have run its usable commands.
    ///
    /// # Errors
    /// A line for the operator: the node must not start.
    pub fn end_file(&mut self, file: &Arc<DataFile>, findings: &Findings) -> Result<(), String> {
        self.contents.marks.append(findings.marks);
        if let Some(writer) = file.writer {
            // Records without timestamps would seem as old as the last timestamp of this file.
            let would_misdate = findings.coverage.is_stamping && !self.writes_timestamps;
            // After a relocation, the file of core 0 may stand in another core's place. Its annotations would hide later ones.
            let would_hide = writer > 0 && (findings.marks.extent().is_some() || findings.compression.is_some());
            self.contents.needs_new_files |= would_misdate || would_hide;
        }
        findings.end.map_or(Ok(()), |end| self.accept(file, end))
    }

    /// Judges and repairs the folder after all files have been loaded. With `has_foreign_keys`, the last file of a core has
    /// keys of another core, as after a stock server has gone on with it. Returns what the files say of the replication
    /// history, and the files that `writers` cores go on with.
    ///
    /// # Errors
    /// A line for the operator.
    pub fn finish(
        mut self,
        folder: &mut Folder,
        writers: usize,
        has_foreign_keys: bool,
    ) -> Result<(HistoryFacts, Vec<AppendFile>), String> {
        let at_end = offset_file::read(folder);
        let exact_marks = at_end.id.zip(at_end.place).map(|(id, offset)| LastMarks::exactly(id, offset));
        let files_digest = digest::of(folder).ok();
        self.contents.needs_new_files |= has_foreign_keys;
        self.contents.settlements = self.rules.spanning.settlements();
        self.contents.note = clean_stop::remove(folder.files(), self.contents.note);
        let marked_gap = self.marker.as_ref().and_then(Marker::gap);
        let Completeness { files, marks, found_gap } =
            self.contents.judge(self.last_run, self.syncs_each_write, marked_gap, exact_marks);
        // The evidence is gone once the node has repaired the files or written to them.
        if let Some((marker, gap)) = self.marker.as_mut().zip(found_gap) {
            marker.set(gap);
        }
        let history = HistoryFacts { append_only: Some(files), at_least: marks.at_least(), files_digest, ..at_end };
        Ok((history, folder.begin(writers, &self.contents)?))
    }

    /// Lets the node start without the rest of this file, or refuses that.
    fn accept(&mut self, file: &Arc<DataFile>, end: End) -> Result<(), String> {
        let name = &file.name;
        let usable_bytes = end.usable_bytes;
        let lost_bytes = file.bytes.saturating_sub(usable_bytes);
        match end.flaw {
            Flaw::TornCommand | Flaw::TornTransaction | Flaw::Orphaned | Flaw::MissingPart if !self.takes_truncated => {
                return Err(format!(
                    "Unexpected end of file reading the append only file {name}. You can: 1) Make a backup of your AOF file, \
                     then use slotcore check-aof --fix <filename.manifest>. 2) Alternatively you can set the \
                     'aof-load-truncated' configuration option to yes and restart the server."
                ));
            }
            Flaw::TornCommand | Flaw::TornTransaction | Flaw::Orphaned => {
                tracing::warn!("!!! Warning: short read while loading the AOF file {name}!!!");
                if !file.may_be_torn || !self.may_repair {
                    return Err(format!(
                        "Fatal error: the truncated file is not the last file: {name} has whole commands up to offset {usable_bytes}"
                    ));
                }
                self.give_up_rest(file, end)?;
                tracing::warn!("AOF {name} loaded anyway because aof-load-truncated is enabled");
            }
            Flaw::MissingPart if !self.may_repair => {
                return Err(format!(
                    "Fatal error: another file lacks its part of a transaction in the AOF file {name}"
                ));
            }
            Flaw::MissingPart => tracing::warn!(
                "AOF {name} loaded without its last {lost_bytes} bytes: another file lacks its part of a transaction"
            ),
            Flaw::Damaged { .. } if !self.may_repair => {
                return Err(format!("Bad file format reading the append only file {name}, offset {usable_bytes}"));
            }
            // `ScanRules::check_damage` has refused any other damage.
            Flaw::Damaged { .. } => {
                self.give_up_rest(file, end)?;
                tracing::warn!(
                    "AOF {name} loaded without its last {lost_bytes} bytes, as aof-load-corrupt-tail-max-size allows"
                );
            }
        }
        self.contents.ends.push((file.clone(), end));
        Ok(())
    }

    /// Announces that a file is truncated, unless another one needs its rest. A base is truncated at once, because only a
    /// base without incremental files may be torn.
    fn give_up_rest(&self, file: &DataFile, end: End) -> Result<(), String> {
        let name = &file.name;
        let usable_bytes = end.usable_bytes;
        if self.contents.builds_on_more(file, usable_bytes) {
            return Err(format!(
                "The append only file {name} is damaged at offset {usable_bytes}, and a later file builds on it: make a backup of \
                 your AOF files, then use slotcore check-aof --fix <filename.manifest>"
            ));
        }
        tracing::warn!("!!! Truncating the AOF {name} at offset {usable_bytes} !!!");
        if !file.is_incremental() {
            repair::keep_rest(file, end)?;
            repair::truncate(&file.path, usable_bytes)
                .map_err(|error| format!("Error truncating the AOF file {name}: {}", io::Error::from(error)))?;
        }
        Ok(())
    }
}

impl ScanRules {
    /// The scanner for a file whose commands begin at `offset`.
    pub fn scanner(&self, file: &DataFile, offset: u64) -> Scanner<'_> {
        Scanner::new(offset, file.is_incremental().then_some(&*self.spanning))
    }

    /// Refuses damage that may not be dropped, as soon as a scanner has stopped at it.
    ///
    /// # Errors
    /// A line for the operator: the node must not start.
    pub fn check_damage(&self, file: &DataFile, end: End) -> Result<(), String> {
        let Flaw::Damaged { offset, reason } = end.flaw else { return Ok(()) };
        if file.may_be_torn && file.bytes.saturating_sub(end.usable_bytes) <= self.corrupt_bytes_max {
            return Ok(());
        }
        let name = &file.name;
        tracing::error!(
            "Bad file format reading the append only file {name}: make a backup of your AOF file, then use \
             slotcore check-aof --fix <filename.manifest>"
        );
        Err(format!("Bad file format reading the append only file {name}, offset {offset}: {reason}"))
    }
}

impl Findings {
    /// Takes the next annotation of the file.
    pub fn note(&mut self, annotation: &[u8]) {
        self.marks.read(annotation);
        self.compression = compression_in(annotation).or(self.compression);
        self.coverage.annotation(annotation);
        self.imports.extend(import_fact(annotation).map(str::to_owned));
    }
}
