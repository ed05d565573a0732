//! The files of vector graphs, in the folder `{dbfilename}.graphs`. A disk thread of core 0 makes the calls.
//!
//! The files are hints with checksums, so they are not synced. A node that keeps no data on disk writes none.

use std::collections::VecDeque;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{state, state_mut};

use crate::base::hash::HashSet;
use crate::base::immutable::Immutable;
use crate::engine::core::Core;
use crate::engine::search::views::with_indexes;

use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::host::FirstHost;
use crate::search::catalog::Definitions;
use crate::search::index::{GraphName, GraphRequest};

/// How often the node looks for graphs to write.
const LOOK_EVERY_MS: u64 = 2000;
const EXTENSION: &str = "graph";

/// The node's state.
#[derive(Default)]
pub struct GraphFiles {
    last_look_ms: u64,
    /// The files that are being read.
    reads: VecDeque<(GraphName, Task<Vec<u8>>)>,
}

/// Lets the indexes look for graphs to write, when that is due.
pub fn tick(host: &mut impl FirstHost) {
    let (now_ms, config) = (host.now_ms(), &host.core().view.config);
    let keeps_data = config.appendonly || !config.save.is_empty();
    if keeps_data && now_ms.abs_diff(state(host).graph_files.last_look_ms) >= LOOK_EVERY_MS {
        state_mut(host).graph_files.last_look_ms = now_ms;
        host.node_mut().search.indexes.find_graphs_to_write();
    }
}

/// Gives what the indexes want done to the disk thread.
pub fn carry_out_requests(host: &mut impl FirstHost) {
    host.node_mut().search.indexes.take_graph_requests().into_iter().for_each(|request| carry_out(host, request));
}

fn carry_out(host: &mut impl FirstHost, request: GraphRequest) {
    let folder = folder(host.core());
    match request {
        GraphRequest::Read(name) => {
            let definitions = host.node().search.catalog.definitions().clone();
            let spreads = earlier_spreads(host.core());
            let task = disk::run(host, Queue::Cleanup, move || {
                let parts =
                    definitions.graph_names(&spreads).filter(|(whole, _)| *whole == name).flat_map(|(_, parts)| parts);
                // The parts have no links to each other. So the largest is taken, and the other vectors are linked into it.
                let largest = || {
                    parts.map(|part| file(&folder, part)).max_by_key(|path| fs::metadata(path).map_or(0, |it| it.len()))
                };
                fs::read(file(&folder, name)).ok().or_else(|| fs::read(largest()?).ok()).unwrap_or_default()
            });
            state_mut(host).graph_files.reads.push_back((name, task));
        }
        GraphRequest::Write { bytes, is_first, completes } => {
            disk::run(host, Queue::Cleanup, move || {
                let temporary = folder.join("temp-0");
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

/// Gives the indexes the files that have been read. Returns true if there were any.
pub fn poll(host: &mut impl FirstHost) -> bool {
    let mut has_read = false;
    while let Some((name, bytes)) =
        state(host).graph_files.reads.front().and_then(|(name, task)| Some((*name, task.poll()?)))
    {
        state_mut(host).graph_files.reads.pop_front();
        with_indexes(&mut host.first_core(), |indexes| indexes.adopt_graph(name, bytes));
        has_read = true;
    }
    has_read
}

/// Removes the files of indexes that are gone. The parts that an earlier release has written stay until the whole is there.
pub fn remove_unused(host: &mut impl FirstHost, definitions: Immutable<Definitions>) {
    let core = host.core();
    let folder = folder(core);
    let spreads = earlier_spreads(core);
    disk::run(host, Queue::Cleanup, move || {
        let Ok(entries) = fs::read_dir(&folder) else { return };
        let names = definitions.graph_names(&spreads).flat_map(|(whole, parts)| {
            (!file(&folder, whole).exists()).then_some(parts).into_iter().flatten().chain([whole])
        });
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

/// Over how many cores an earlier release may have spread the slots.
fn earlier_spreads(core: &Core) -> Vec<usize> {
    let doubled =
        std::iter::successors(Some(2), |count| Some(2 * count).filter(|count| *count < core.view.facts.cores_count));
    doubled.chain([core.view.owners.cores_count(), core.view.facts.cores_count]).collect()
}

fn folder(core: &Core) -> PathBuf {
    Path::new(&core.view.config.dir).join(format!("{}.graphs", core.view.config.dbfilename))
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
