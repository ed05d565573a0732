//! One load of the node's files: the thread that reads them, and core 0's view of it.
//!
//! At the start of the node, a damaged file ends the process with the file's name, the offset and the reason. Later,
//! the command that has asked for the load gets an error.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::parcel::{self, Inbox, Shared};
use super::part::KeyRules;
use super::plan::{Plan, Source};
use super::reader::{Failure, FileReader, ReaderSettings};
use crate::base::clock::UnixMillis;
use crate::cluster::view::SlotOwners;
use crate::config::Config;
use crate::engine::replay::Routes;
use crate::keyspace::Disposal;
use crate::persistence::loading::Progress;
use crate::runtime::features::aof::Folder;
use crate::runtime::features::aof::contents::LastRun;
use crate::runtime::features::aof::start::Start;
use crate::runtime::io::wake::Wakers;
use crate::runtime::process;
use crate::runtime::process::log;
use crate::runtime::process::threads;

/// Stack of the thread that reads.
const STACK_BYTES: usize = 1 << 20;

/// Loading that has been planned and not begun.
pub struct Prepared {
    inboxes: Vec<Inbox>,
    pub rules: KeyRules,
    pub(super) reader: FileReader,
}

impl Prepared {
    /// Lays the queues out.
    pub fn new(
        mut plan: Plan,
        folder: Option<(Folder, usize)>,
        config: &Config,
        owners: SlotOwners,
        wakers: Wakers,
        cores_count: usize,
        last_run: LastRun,
    ) -> Prepared {
        let shared = Arc::new(Shared::new(plan.total_bytes, config.key_load_delay));
        let (dealer, inboxes) = parcel::connect(cores_count, &shared, wakers);
        let routes =
            Routes { owners, in_cluster: config.cluster_enabled, databases: u64::from(config.databases_count()) };
        let settings = ReaderSettings {
            checksum: config.rdbchecksum,
            version_check: config.rdb_version_check,
            defers_libraries: false,
        };
        let start = plan.contents.take().map(|contents| Start::new(contents, config, last_run, folder.is_some()));
        // A replica leaves it to its primary to say what has expired. A snapshot that becomes the base keeps its expired
        // keys, so the files must get their deletion.
        let drops_expired = plan.source == Source::Snapshot && config.replicaof.is_none() && folder.is_none();
        let rules = KeyRules { drops_expired, replaces: false };
        let reader = FileReader {
            plan,
            routes: Arc::new(routes),
            settings,
            dealer,
            folder,
            base_for: None,
            start,
            items_count: 0,
            commands_count: 0,
            has_foreign_keys: false,
        };
        Prepared { inboxes, rules, reader }
    }

    /// What each core begins with, in their order.
    pub fn take_parts(&mut self) -> Vec<(Inbox, KeyRules)> {
        std::mem::take(&mut self.inboxes).into_iter().map(|inbox| (inbox, self.rules)).collect()
    }

    /// Starts the thread that reads. At the start of the node it ends the process when something is wrong.
    ///
    /// # Errors
    /// When the thread cannot be had.
    pub fn begin(self, at_start: bool) -> std::io::Result<()> {
        threads::spawn_with_stack("loading", STACK_BYTES, move || read(self.reader, at_start)).map(|_| ())
    }

    /// Core 0's view of the thread.
    pub fn reading(&self) -> Reading {
        let FileReader { plan, dealer, .. } = &self.reader;
        let is_from_memory = plan.files.iter().any(|file| file.location.path().is_none());
        Reading { shared: dealer.shared.clone(), source: plan.source, is_from_memory, told_s: 0, told_bytes: None }
    }
}

/// The thread.
fn read(mut reader: FileReader, at_start: bool) {
    match reader.load() {
        Ok(()) => {}
        Err(Failure::Ended) => return,
        Err(Failure::Fatal(line)) if at_start => {
            tracing::error!("{line}");
            if reader.is_of_snapshot() {
                tracing::error!("Fatal error loading the DB, check server logs. Exiting.");
            }
            log::complain(&line);
            process::exit(1);
        }
        Err(Failure::Fatal(line)) => {
            tracing::error!("{line}");
            reader.dealer.shared.fail(line);
        }
    }
    // When the node ends, nobody is left to be told.
    let _ = reader.dealer.end();
}

/// Core 0's view of the thread that reads.
pub struct Reading {
    pub shared: Arc<Shared>,
    pub source: Source,
    /// The snapshot is in memory only, so `dbfilename` still has the old data.
    pub is_from_memory: bool,
    /// When the supervisor was told last how far it is, in Unix seconds, and how many bytes that were.
    pub told_s: i64,
    pub told_bytes: Option<u64>,
}

impl Reading {
    /// How far it is.
    pub fn progress(&self, started: UnixMillis) -> Progress {
        Progress {
            started,
            total_bytes: self.shared.total_bytes,
            loaded_bytes: self.shared.handed_bytes.load(Ordering::Relaxed),
            written_with_bytes: self.shared.written_with_bytes.load(Ordering::Relaxed),
        }
    }
}

/// What core 0 tells a core to load.
pub struct LoadOrder {
    pub inbox: Inbox,
    pub rules: KeyRules,
    pub old_data: OldData,
}

/// What becomes of the keys and libraries that the node has when a load begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldData {
    /// The new ones are added to them.
    Merged,
    /// They are deleted first.
    Flushed(Disposal),
    /// They stay until all new ones are loaded beside them, and also if that fails.
    Swapped,
}
