//! A replica with append-only files saves its replication offset before it ends (`aof::offset_file`).
//!
//! The files must have exactly the data of that offset. So the link to the primary is closed first. Then all cores apply
//! what has come, and write it to their files. If anything fails or takes too long, no offset is saved.

use super::{ShutdownDriver, ShutdownMessage, state_mut};
use crate::base::core_id::CoreId;
use crate::runtime::features::aof::manager;
use crate::runtime::features::aof::offset_file::{self, StreamOffset};
use crate::runtime::features::host::Pending;
use crate::runtime::features::replication::primary;
use crate::runtime::features::{Driver, FirstHost, Host};

/// The shutdown waits so long for the cores and the disk.
const WAIT_MAX_MS: u64 = 5000;

/// How far the saving is. `until_ms` is in monotonic milliseconds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LastOffset {
    Applying {
        until_ms: u64,
    },
    Writing {
        at: StreamOffset,
        cores_left: usize,
        until_ms: u64,
    },
    Written(StreamOffset),
    /// There is no offset to save.
    Unknown,
}

impl LastOffset {
    pub fn begin(host: &mut impl FirstHost) -> LastOffset {
        if offset_of_files(host).is_none() {
            return LastOffset::Unknown;
        }
        primary::disconnect(host);
        LastOffset::Applying { until_ms: host.now_ms() + WAIT_MAX_MS }
    }

    /// Takes the next step if it is due.
    pub fn advance(self, host: &mut impl FirstHost) -> LastOffset {
        let (LastOffset::Applying { until_ms } | LastOffset::Writing { until_ms, .. }) = self else { return self };
        let Some(at) = offset_of_files(host).filter(|_| host.now_ms() < until_ms) else { return LastOffset::Unknown };
        if matches!(self, LastOffset::Applying { .. }) && !primary::is_behind(host) {
            ShutdownDriver::send_to_all(host, || ShutdownMessage::WriteJournal(at.offset));
            return LastOffset::Writing { at, cores_left: host.core().facts.cores_count, until_ms };
        }
        self
    }

    /// A core has written what it had applied of the stream up to `offset`.
    pub fn written(self, offset: u64) -> LastOffset {
        match self {
            LastOffset::Writing { at, cores_left: 1, .. } if at.offset == offset => LastOffset::Written(at),
            LastOffset::Writing { at, cores_left, until_ms } if at.offset == offset => {
                LastOffset::Writing { at, cores_left: cores_left - 1, until_ms }
            }
            other => other,
        }
    }

    /// Whether the node must not end yet.
    pub fn is_pending(self) -> bool {
        matches!(self, LastOffset::Applying { .. } | LastOffset::Writing { .. })
    }

    /// Writes the offset file, if the data are still those that the cores have written.
    pub fn save(self, host: &mut impl FirstHost) {
        let LastOffset::Written(at) = self else { return };
        let is_current = offset_of_files(host) == Some(at) && !manager::are_pending(host);
        let Some(folder) = manager::open_folder(host).filter(|_| is_current) else { return };
        match offset_file::write(folder, at) {
            Ok(()) => tracing::info!("The append-only files end at replication offset {}:{}.", at.id, at.offset),
            Err(error) => {
                tracing::warn!("Can't save the replication offset, so the next start needs all data: {error}")
            }
        }
    }
}

/// Tells core 0 once this core's file has everything that the core has recorded.
#[cold]
pub(super) fn report_if_written(host: &mut impl Host, offset: u64) {
    let figures = host.core().append_figures;
    let is_written = host.core().journal.is_drained() && figures.buffer_bytes == 0 && !figures.is_failing;
    if is_written && !host.has_pending(Pending::Flush) {
        state_mut(host).offset_to_write = None;
        ShutdownDriver::send_in_order(host, CoreId::FIRST, ShutdownMessage::JournalWritten(offset));
    }
}

/// The offset of what this replica has received, if its append-only files record exactly that stream.
fn offset_of_files(host: &impl FirstHost) -> Option<StreamOffset> {
    let core = host.core();
    let has_files = core.records_in_files() && core.has_whole_data() && !core.awaits_base();
    let is_exact = has_files && core.disk.refusal.is_none() && core.config.replica_read_only;
    let replication = &host.node().replication;
    let upstream = replication.upstream.as_ref()?;
    let (id, offset) = (replication.history.id, replication.place_of_all());
    let is_in_history = upstream.resumes && !upstream.is_diverged && offset > 0;
    (is_exact && is_in_history).then_some(StreamOffset { id, offset, db: replication.stream_db })
}
