//! Keeps the record of the files' ancestry up to date (`data_dir::files_record`), so that it is known after a crash (core 0).
//!
//! A node with replication writes it on each tick that has changed it. Any other node writes it only when it first writes in a
//! history, which voids the last one, and when it stops.

use std::collections::VecDeque;

use crate::runtime::features::FirstHost;
use crate::runtime::features::data_dir::files_record::{FilesRecord, FilesSize, Role};
use crate::runtime::features::data_dir::stored_files::StoredFiles;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::snapshots::{self, own_files};

/// The margin is what the files have grown in so many milliseconds, which a failover may lose anyway.
const MARGIN_MS: u64 = 2000;
/// It has so many bytes more, for writes that begin just before the crash.
const MARGIN_MIN_BYTES: u64 = 64 << 10;

/// Core 0's state.
#[derive(Default)]
pub(super) struct AncestryNotes {
    /// The sizes at the last ticks, with their times in monotonic milliseconds.
    sizes: VecDeque<(u64, FilesSize)>,
    written: Option<FilesRecord>,
    writing: Option<Task<()>>,
}

impl AncestryNotes {
    /// Periodic work, while the files with this base have all data.
    pub fn tick(&mut self, host: &mut impl FirstHost, base: u64) {
        let now_ms = host.now_ms();
        self.sizes.retain(|(at_ms, size)| size.base == base && now_ms - at_ms <= MARGIN_MS);
        // Other cores tell of their changes only at their ticks. So the ancestry is known to be newer than the size before this one.
        let size = self.sizes.back().map(|(_, size)| *size);
        let bytes = host.node().persistence.append_only.size_bytes();
        self.sizes.push_back((now_ms, FilesSize { base, bytes }));
        self.writing.take_if(|task| task.poll().is_some());
        let Some(size) = size.filter(|_| self.writing.is_none()) else { return };
        let replication = &host.node().replication;
        let replicates = replication.upstream.is_some() || replication.log.is_kept();
        let grown_bytes = bytes.saturating_sub(self.sizes[0].1.bytes);
        let record = record(host, size, if replicates { MARGIN_MIN_BYTES + grown_bytes } else { 0 });
        let is_current = |written: &FilesRecord| match replicates {
            true => written.size == size && written.role == record.role && written.ancestry.is_like(&record.ancestry),
            false => written.ancestry.last_written_history() == record.ancestry.last_written_history(),
        };
        if !self.written.as_ref().is_some_and(is_current) {
            let files = StoredFiles::unused(&host.core().view.config);
            self.written = Some(record.clone());
            self.writing = Some(disk::run(host, Queue::Data, move || files.write_record(record)));
        }
    }

    /// The node ends, and its files have all data. Waits for the disk.
    pub fn write_last(self, host: &mut impl FirstHost) {
        self.writing.iter().for_each(Task::wait);
        let files = StoredFiles::unused(&host.core().view.config);
        let Some(size) = files.size() else { return };
        // Only the last snapshot has counted all changes. Without one, files that have just grown may have a write that no tick has seen.
        let has_grown = self.sizes.len() < 2 || self.sizes.iter().rev().take(3).any(|(_, earlier)| *earlier != size);
        own_files::observe_end(host, has_grown && snapshots::last_offset(host).is_none());
        // Other cores may still write their last records.
        let margin_bytes = if host.core().view.writers_count() > 1 { MARGIN_MIN_BYTES } else { 0 };
        files.write_record(record(host, size, margin_bytes));
    }
}

fn record(host: &impl FirstHost, size: FilesSize, margin_bytes: u64) -> FilesRecord {
    let role = match host.node().replication.upstream {
        Some(_) => Role::Replica,
        None if own_files::has_replica(host) => Role::Primary,
        None => Role::LonePrimary,
    };
    let ancestry = own_files::ancestry(host).clone();
    FilesRecord { size, margin_bytes, role, ancestry, birth: 0, grown_bytes: 0 }
}
