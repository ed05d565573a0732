//! The files of vector graphs, in the folder `{dbfilename}.graphs`. A disk thread of core 0 makes the calls for all cores.
//!
//! The files are hints with checksums, so they are not synced. A node that keeps no data on disk writes none.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{SearchDriver, SearchMessage, state, state_mut};
use crate::base::core_id::CoreId;
use crate::base::hash::HashSet;
use crate::base::immutable::Immutable;
use crate::engine::core::Core;
use crate::keyspace::search::{indexes, with_indexes};
use crate::runtime::features::Driver;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::host::{FirstHost, Host};
use crate::search::catalog::Definitions;
use crate::search::index::{CorePlace, GraphName, GraphRequest};

/// How often a core looks for graphs to write.
const LOOK_EVERY_MS: u64 = 2000;
const EXTENSION: &str = "graph";

/// One core's state.
#[derive(Default)]
pub struct GraphFiles {
    last_look_ms: u64,
    /// Core 0 only: the files that are being read, and the cores that want them.
    reads: VecDeque<(CoreId, GraphName, Task<Vec<u8>>)>,
}

/// Lets the indexes of this core look for graphs to write and for parts that others have let go, when that is due.
pub fn tick(host: &mut impl Host) {
    let now_ms = host.now_ms();
    let (core, own) = host.split::<SearchDriver>();
    let keeps_data = core.config.appendonly || !core.config.save.is_empty();
    let is_due = now_ms.abs_diff(own.graph_files.last_look_ms) >= LOOK_EVERY_MS;
    if is_due && indexes(&core.keyspace).is_some() {
        own.graph_files.last_look_ms = now_ms;
        let place = place_of(core);
        with_indexes(&mut core.keyspace, |indexes, _| {
            indexes.set_core_place(place);
            indexes.review_portions();
            keeps_data.then(|| indexes.find_graphs_to_write());
        });
    }
}

/// Where a core stands among those with slots.
pub fn place_of(core: &Core) -> CorePlace {
    CorePlace { index: core.id.index(), count: core.owners.cores_count() }
}

/// Gives a request of the core `from` to the disk thread.
pub fn carry_out(host: &mut impl FirstHost, from: CoreId, request: GraphRequest) {
    let folder = folder(host.core());
    match request {
        GraphRequest::Read(name) => {
            let task = disk::run(host, Queue::Cleanup, move || fs::read(file(&folder, name)).unwrap_or_default());
            state_mut(host).graph_files.reads.push_back((from, name, task));
        }
        GraphRequest::Write { bytes, is_first, completes } => {
            disk::run(host, Queue::Cleanup, move || {
                let temporary = folder.join(format!("temp-{}", from.index()));
                let written = write(&temporary, &bytes, is_first)
                    .and_then(|()| completes.map_or(Ok(()), |name| fs::rename(&temporary, file(&folder, name))));
                // Without the file, the later pieces fail too, and the last complete graph stays.
                if let Err(error) = written {
                    if is_first || error.kind() != io::ErrorKind::NotFound {
                        let folder = folder.display();
                        tracing::warn!(
                            "Can't write a vector graph to '{folder}', a restart will build it again: {error}"
                        );
                    }
                    _ = fs::remove_file(temporary);
                }
            });
        }
    }
}

/// Sends the files that have been read to their cores. Returns true if there were any.
pub fn poll(host: &mut impl Host) -> bool {
    let mut has_sent = false;
    while let Some((core, name, task)) = state(host).graph_files.reads.front()
        && let Some(bytes) = task.poll()
    {
        let (core, name) = (*core, *name);
        state_mut(host).graph_files.reads.pop_front();
        SearchDriver::send(host, core, SearchMessage::Graph(name, bytes.into()));
        has_sent = true;
    }
    has_sent
}

/// Removes the files of indexes that are gone. Those for each spread of the slots that the load may choose stay.
pub fn remove_unused(host: &mut impl FirstHost, definitions: Immutable<Definitions>) {
    let core = host.core();
    let folder = folder(core);
    let doubled =
        std::iter::successors(Some(1), |count| Some(2 * count).filter(|count| *count < core.facts.cores_count));
    let spreads: Vec<usize> = doubled.chain([core.owners.cores_count(), core.facts.cores_count]).collect();
    disk::run(host, Queue::Cleanup, move || {
        let Ok(entries) = fs::read_dir(&folder) else { return };
        let names = spreads.iter().flat_map(|count| definitions.graph_names(*count));
        let used: HashSet<PathBuf> = names.map(|name| file(&folder, name)).collect();
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.extension().is_some_and(|extension| extension == EXTENSION) && !used.contains(&path) {
                _ = fs::remove_file(path);
            }
        }
        // This fails unless the folder is empty.
        _ = fs::remove_dir(folder);
    });
}

fn folder(core: &Core) -> PathBuf {
    Path::new(&core.config.dir).join(format!("{}.graphs", core.config.dbfilename))
}

fn file(folder: &Path, name: GraphName) -> PathBuf {
    folder.join(format!("{:016x}.{EXTENSION}", name.0))
}

fn write(path: &Path, bytes: &[u8], is_first: bool) -> io::Result<()> {
    if is_first {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        return fs::write(path, bytes);
    }
    OpenOptions::new().append(true).open(path)?.write_all(bytes)
}
