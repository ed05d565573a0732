//! The thread that reads: it has the files cut into sections, has these sorted, and deals them out to the cores.
//!
//! Order is kept for every key, because one core owns it and has one queue. What concerns all keys (FLUSHALL) goes through
//! every queue: each core comes to it behind what was before it and ahead of what is after, which is all that the order of
//! a file says.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::commands::{self, CommandCutter};
use super::index::Index;
use super::parcel::Dealer;
use super::plan::{Afterwards, Plan, PlannedFile, Source};
use super::records::RecordCutter;
use super::section::{Section, Sorted};
use super::window::{self, CHUNK_BYTES, Window};
use crate::base::leadership::Files;
use crate::config::{Config, RdbVersionCheck};
use crate::engine::replay::Routes;
use crate::persistence::ancestry::Ancestry;
use crate::persistence::loading::interleaving::interleave;
use crate::replication::history::HistoryFacts;
use crate::runtime::features::aof::Folder;
use crate::runtime::features::aof::start::{Findings, Start};
use crate::runtime::features::data_dir::place::SnapshotPlace;
use crate::runtime::features::data_dir::snapshot_file::Provenance;
use crate::runtime::process::threads::Pool;

/// What the reader does as the settings say.
#[derive(Clone, Copy, Debug)]
pub struct ReaderSettings {
    /// `rdbchecksum`.
    pub checksum: bool,
    /// `rdb-version-check`.
    pub version_check: RdbVersionCheck,
    /// The libraries of a snapshot are left in `Shared`, and not given to core 0 with the keys.
    pub defers_libraries: bool,
}

/// Why loading ends early.
pub enum Failure {
    /// The node ends: nobody takes parcels any more.
    Ended,
    /// One line for the operator.
    Fatal(String),
}

impl From<String> for Failure {
    fn from(line: String) -> Failure {
        Failure::Fatal(line)
    }
}

/// The threads that sort sections.
type Sorters = Pool<Result<Sorted, String>>;

/// What the reader needs to open the folder of append-only files. It does that itself, so that no core waits for the disk.
pub struct BaseFor {
    pub config: Box<Config>,
    pub writers_count: usize,
    /// Of the primary's data.
    pub ancestry: Ancestry,
    pub snapshot: SnapshotPlace,
}

pub struct FileReader {
    pub plan: Plan,
    pub routes: Arc<Routes>,
    pub settings: ReaderSettings,
    pub dealer: Dealer,
    /// The folder of append-only files, and how many cores write to it: it is taken up when all is loaded. A snapshot
    /// becomes its base.
    pub folder: Option<(Folder, usize)>,
    /// Set for a primary's snapshot that becomes the base.
    pub base_for: Option<BaseFor>,
    /// Decides on append-only files. `None` for a snapshot.
    pub start: Option<Start>,
    /// Keys and commands so far: every so many of them are delayed.
    pub items_count: u64,
    /// What the cores were given after the last RDB part.
    pub commands_count: u64,
    /// The last incremental file of a core has keys of another core.
    pub has_foreign_keys: bool,
}

impl FileReader {
    /// Reads all files and waits until the cores are done with them.
    ///
    /// # Errors
    /// What is wrong with them.
    pub fn load(&mut self) -> Result<(), Failure> {
        self.dealer.begin();
        let begins_files = self.folder.is_some();
        let base_for = self.base_for.take();
        if let Some(BaseFor { config, writers_count, ancestry, snapshot }) = &base_for {
            let folder =
                Folder::open_to_replace(config, ancestry, snapshot).inspect_err(|line| tracing::warn!("{line}"));
            self.folder = folder.ok().zip(Some(*writers_count));
        }
        let begun = Instant::now();
        let files: Vec<_> = std::mem::take(&mut self.plan.files).into_iter().map(Arc::new).collect();
        match self.start.take() {
            Some(mut start) => {
                start.drop_orphans()?;
                self.append_only(&mut start, &files)?;
                tracing::info!("DB loaded from append only file: {:.3} seconds", begun.elapsed().as_secs_f64());
                self.take_up_folder(start)?;
            }
            None => {
                let snapshot = &files[0];
                let mut window = Window::open(snapshot, "RDB")?;
                if self.folder.is_none() {
                    window.read_once();
                }
                self.records(&mut self.pool("sorting"), &mut window)?;
                tracing::info!("DB loaded from disk: {:.3} seconds", begun.elapsed().as_secs_f64());
                if begins_files {
                    let name = &snapshot.name;
                    self.make_base(snapshot).map_err(|line| format!("Can't make {name} the AOF base: {line}"))?;
                    tracing::warn!("There was no manifest, so {name} is the base of new append-only files");
                } else if let Err(line) = self.settle_doubts(base_for.as_ref()).and_then(|()| self.make_base(snapshot))
                {
                    tracing::warn!("The master's data are not in the AOF until it has been rewritten: {line}");
                }
                let lacks_base = base_for.is_some() && self.dealer.shared.notes().folder.is_none();
                self.put_in_place(lacks_base);
            }
        }
        Ok(())
    }

    /// What was received from a primary becomes this node's snapshot, or goes. The data are loaded, so they stay even if
    /// that fails. With `lacks_base`, the append-only files still have the old data.
    fn put_in_place(&mut self, lacks_base: bool) {
        let Some(Afterwards { path, becomes }) = self.plan.afterwards.take() else { return };
        let becomes = becomes.map(|place| if lacks_base { place.beside_pending_files() } else { place });
        if let Some(Err(error)) = becomes.map(|place| place.replace_with(&path, Provenance::Received)) {
            let path = path.display();
            tracing::warn!("Failed trying to rename the temp DB {path} in MASTER <-> REPLICA synchronization: {error}");
        }
        let _ = fs::remove_file(path);
    }

    /// Whether it reads a snapshot, not append-only files.
    pub fn is_of_snapshot(&self) -> bool {
        matches!(self.plan.source, Source::Snapshot)
    }

    /// The files that the cores go on with are opened here, where waiting for the disk holds nobody up.
    fn take_up_folder(&mut self, start: Start) -> Result<(), Failure> {
        // A base may name an offset, but the incremental files have gone on from there.
        let of_base = std::mem::take(&mut self.dealer.shared.notes().history);
        let Some((mut folder, writers)) = self.folder.take() else { return Ok(()) };
        let (mut history, files) = start.finish(&mut folder, writers, self.has_foreign_keys)?;
        // The files were made from a snapshot, and the node has ended before it was compared with the other copies.
        if matches!(history.append_only, Some(Files::Absent { .. })) && of_base.id.is_some() && self.commands_count == 0
        {
            history = HistoryFacts { files_digest: history.files_digest, ..of_base };
        }
        let mut notes = self.dealer.shared.notes();
        notes.history = history;
        notes.folder = Some((folder, files));
        Ok(())
    }

    /// Sets the append-only files aside if the primary's data do not cover them. They have stayed until those were loaded.
    fn settle_doubts(&mut self, base_for: Option<&BaseFor>) -> Result<(), String> {
        let Some(((folder, _), base_for)) = self.folder.as_mut().zip(base_for) else { return Ok(()) };
        folder.settle_doubts(&base_for.config, base_for.snapshot.files())
    }

    /// Makes the snapshot the base of the append-only files, if the node has a folder for them. The base is a copy of an open
    /// file, and a second name of any other. The error is a line for the log.
    fn make_base(&mut self, snapshot: &PlannedFile) -> Result<(), String> {
        let Some((mut folder, writers)) = self.folder.take() else { return Ok(()) };
        let files = folder.begin_with_snapshot(snapshot.location.path(), || snapshot.location.open(), writers)?;
        self.dealer.shared.notes().folder = Some((folder, files));
        Ok(())
    }
}

// ---- files -----------------------------------------------------------------------------------------------------------

impl FileReader {
    /// A thread for each core that loads, if there is enough to read. This thread alone keeps up with one core.
    fn pool<R: Send + 'static>(&self, name: &'static str) -> Pool<R> {
        let cores_count = self.routes.owners.cores_count();
        let is_needed = cores_count > 1 && self.plan.total_bytes > CHUNK_BYTES as u64;
        Pool::new(name, if is_needed { cores_count } else { 0 })
    }

    fn append_only(&mut self, start: &mut Start, files: &[Arc<PlannedFile>]) -> Result<(), Failure> {
        let increments = files.iter().filter(|file| file.inspected().is_incremental());
        let increments_bytes = increments.map(|file| file.bytes).sum();
        let sorters = &mut self.pool("sorting");
        let mut indexes = self.pool("indexing");
        for file in files {
            let file = Index::pays(file, increments_bytes, &self.routes).then(|| file.clone());
            let routes = self.routes.clone();
            let shared = self.dealer.shared.clone();
            let rules = start.rules.clone();
            indexes.submit(0, move || file.map_or(Ok(None), |file| Index::of(file, &routes, &shared, &rules)));
        }
        let mut indexed = Vec::new();
        for (file, index) in files.iter().zip(&mut indexes) {
            match index? {
                Some(index) => indexed.push(index),
                None => {
                    self.together(start, sorters, std::mem::take(&mut indexed))?;
                    self.alone(start, sorters, file)?;
                }
            }
        }
        self.together(start, sorters, indexed)
    }

    /// Loads append-only files that follow each other, at the same time.
    fn together(&mut self, start: &mut Start, sorters: &mut Sorters, indexed: Vec<Index>) -> Result<(), Failure> {
        let begun = Instant::now();
        let (tracks, files): (_, Vec<_>) =
            indexed.into_iter().map(|index| (index.track, (index.file, index.findings))).unzip();
        files.iter().for_each(|(_, findings)| self.dealer.shared.note_compression(findings.compression));
        for section in interleave(tracks) {
            let bytes = self.dealer.buffer();
            self.deal(sorters, Section { bytes, ..section })?;
        }
        self.settle(sorters)?;
        files.into_iter().try_for_each(|(file, findings)| self.conclude(start, &file, findings, begun))
    }

    /// Loads an append-only file in one pass.
    fn alone(&mut self, start: &mut Start, sorters: &mut Sorters, file: &Arc<PlannedFile>) -> Result<(), Failure> {
        let begun = Instant::now();
        let mut window = Window::open(file, commands::FILE_KIND)?;
        if window.has_records() {
            let is_whole = file.name.ends_with(".rdb");
            if is_whole {
                tracing::info!("Reading RDB base file on AOF loading...");
            } else {
                tracing::info!("Reading RDB preamble from AOF file...");
            }
            self.records(sorters, &mut window)?;
            if !is_whole {
                tracing::info!("Reading the remaining AOF tail...");
            }
        }
        let routes = self.routes.clone();
        let mut cutter = CommandCutter::new(window, &routes, &start.rules);
        while let Some(section) = cutter.next_section(self.dealer.buffer(), |_, _| Ok(()))? {
            self.dealer.shared.note_compression(cutter.findings().compression);
            self.deal(sorters, section)?;
        }
        self.settle(sorters)?;
        let findings = cutter.finish()?;
        self.conclude(start, file, findings, begun)
    }

    /// Loads the records of an RDB file, which begins where the window does.
    fn records(&mut self, sorters: &mut Sorters, window: &mut Window) -> Result<(), Failure> {
        let shared = self.dealer.shared.clone();
        let mut cutter = RecordCutter::new(window, self.settings, &shared);
        while let Some(section) = cutter.next_section(self.dealer.buffer())? {
            self.deal(sorters, section)?;
        }
        self.settle(sorters)?;
        self.commands_count = 0;
        let [loaded, expired, empty] =
            [&shared.keys.loaded, &shared.keys.expired, &shared.keys.empty].map(|count| count.load(Ordering::Relaxed));
        let skipped = if empty > 0 { format!(", empty keys skipped: {empty}") } else { String::new() };
        tracing::info!("Done loading RDB, keys loaded: {loaded}, keys expired: {expired}{skipped}.");
        Ok(())
    }

    /// The cores have run all commands of an append-only file.
    fn conclude(
        &self,
        start: &mut Start,
        file: &PlannedFile,
        findings: Findings,
        begun: Instant,
    ) -> Result<(), Failure> {
        start.end_file(file.inspected(), &findings)?;
        self.dealer.shared.notes().imports.extend(findings.imports);
        let kind = if file.inspected().is_incremental() { "incr" } else { "base" };
        tracing::info!("DB loaded from {kind} file {}: {:.3} seconds", file.name, begun.elapsed().as_secs_f64());
        Ok(())
    }
}

// ---- sections --------------------------------------------------------------------------------------------------------

impl FileReader {
    /// Has a section sorted. The cores get the sections in the order of these calls.
    fn deal(&mut self, sorters: &mut Sorters, mut section: Section) -> Result<(), Failure> {
        let routes = self.routes.clone();
        let cores_count = self.dealer.cores_count();
        sorters.submit(section.length, move || {
            if section.bytes.is_empty() {
                window::read_again(&mut section)?;
            }
            section.sort(&routes, cores_count)
        });
        std::iter::from_fn(|| sorters.next_due()).try_for_each(|sorted| self.hand_out(sorted?))
    }

    /// Waits until the cores are done with all sections.
    fn settle(&mut self, sorters: &mut Sorters) -> Result<(), Failure> {
        sorters.try_for_each(|sorted| self.hand_out(sorted?))?;
        self.dealer.settle()?;
        self.look_for_failure()
    }

    fn hand_out(&mut self, sorted: Sorted) -> Result<(), Failure> {
        self.delay(sorted.items_count);
        self.commands_count += sorted.items_count;
        self.has_foreign_keys |= sorted.strays();
        self.dealer.hand_out(sorted.chunk, sorted.parcels)?;
        self.dealer.shared.handed_bytes.fetch_add(sorted.progress_bytes, Ordering::Relaxed);
        self.look_for_failure()
    }

    /// A core may have met damage that cannot be seen from here.
    fn look_for_failure(&self) -> Result<(), Failure> {
        self.dealer.shared.failure.get().cloned().map_or(Ok(()), |line| Err(Failure::Fatal(line)))
    }

    /// `key-load-delay`: so many microseconds for each item, or one microsecond for every so many items.
    fn delay(&mut self, items_count: u64) {
        for _ in 0..items_count {
            self.items_count += 1;
            match self.dealer.shared.key_delay_us.load(Ordering::Relaxed) {
                0 => return,
                delay @ 1.. => std::thread::sleep(Duration::from_micros(delay.unsigned_abs().into())),
                every => {
                    if self.items_count.is_multiple_of(every.unsigned_abs().into()) {
                        std::thread::sleep(Duration::from_micros(1));
                    }
                }
            }
        }
    }
}
