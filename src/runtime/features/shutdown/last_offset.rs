//! A node with append-only files saves its replication offset before it ends (`aof::offset_file`).
//!
//! The files must have exactly the data of that offset. A *round* proves that: core 0 notes the offset and the state of the
//! files, and each core answers when its file and the log have all that it has recorded. If neither the offset nor a file has
//! changed by then, both have the same writes. A later write makes the offset file void.
//!
//! A replica first closes its link, and applies what has come. If writes go on, or anything fails or takes too long, no
//! offset is saved.

use super::{ShutdownDriver, ShutdownMessage, state_mut};
use crate::base::core_id::CoreId;
use crate::runtime::features::aof::manager;
use crate::runtime::features::aof::offset_file::{self, FilesEnd, StreamOffset};
use crate::runtime::features::host::Pending;
use crate::runtime::features::replication::{feed, primary};
use crate::runtime::features::{Driver, FirstHost, Host};

/// The shutdown waits so long for the cores and the disk.
const WAIT_MAX_MS: u64 = 5000;
/// The last writes spoil one round, and a PING may spoil another.
const ROUNDS_MAX: u32 = 4;

/// How far the saving is.
#[derive(Clone, Copy)]
pub(super) enum LastOffset {
    /// `until_ms` is in monotonic milliseconds.
    Proving {
        until_ms: u64,
        rounds_left: u32,
        round: Option<Round>,
    },
    Proven(FilesEnd),
    /// There is no offset to save.
    Unknown,
}

/// A round under way.
#[derive(Clone, Copy)]
pub(super) struct Round {
    number: u64,
    end: FilesEnd,
    cores_left: usize,
}

impl LastOffset {
    pub fn begin(host: &mut impl FirstHost) -> LastOffset {
        if offset_of_files(host).is_none() {
            return LastOffset::Unknown;
        }
        if host.node().replication.upstream.is_some() {
            primary::disconnect(host);
        }
        LastOffset::Proving { until_ms: host.now_ms() + WAIT_MAX_MS, rounds_left: ROUNDS_MAX, round: None }
    }

    /// Takes the next step if it is due.
    pub fn advance(self, host: &mut impl FirstHost) -> LastOffset {
        let LastOffset::Proving { until_ms, rounds_left, round } = self else { return self };
        let Some(at) = offset_of_files(host).filter(|_| host.now_ms() < until_ms) else { return LastOffset::Unknown };
        let awaits_cores = round.is_some_and(|round| round.cores_left > 0 && round.end.at == at);
        if awaits_cores || primary::is_behind(host) || !manager::lets_node_end(host) {
            return self;
        }
        let folder = manager::open_folder(host).filter(|_| !manager::are_pending(host));
        match folder.and_then(|folder| FilesEnd::of(folder, at).ok()) {
            Some(end) if round.is_some_and(|round| round.end == end) => LastOffset::Proven(end),
            Some(end) if rounds_left > 0 => {
                LastOffset::Proving { until_ms, rounds_left: rounds_left - 1, round: Some(begin_round(host, end)) }
            }
            _ => LastOffset::Unknown,
        }
    }

    /// A core has answered in the round with this number. `is_whole` is false if it has changed data without a record.
    pub fn written(&mut self, number: u64, is_whole: bool) {
        match self {
            _ if !is_whole => *self = LastOffset::Unknown,
            LastOffset::Proving { round: Some(round), .. } if round.number == number => round.cores_left -= 1,
            _ => {}
        }
    }

    /// Whether the node must not end yet.
    pub fn is_pending(self) -> bool {
        matches!(self, LastOffset::Proving { .. })
    }

    /// Writes the offset file, if there is an offset.
    pub fn save(self, host: &mut impl FirstHost) {
        let (LastOffset::Proven(end), Some(folder)) = (self, manager::open_folder(host)) else { return };
        let StreamOffset { id, offset, .. } = end.at;
        match offset_file::write(folder, end) {
            Ok(()) => tracing::info!("The append-only files end at replication offset {id}:{offset}."),
            Err(error) => {
                tracing::warn!("Can't save the replication offset, so the next start needs all data: {error}")
            }
        }
    }
}

fn begin_round(host: &mut impl FirstHost, end: FilesEnd) -> Round {
    // A primary does not know which database its stream has selected. So whatever follows the offset selects one.
    host.core_mut().log.journal.restart();
    state_mut(host).rounds_count += 1;
    let number = state_mut(host).rounds_count;
    ShutdownDriver::send_to_all(host, || ShutdownMessage::WriteJournal(number));
    Round { number, end, cores_left: host.core().view.facts.cores_count }
}

/// Answers core 0 once this core's file has everything that the core has recorded.
#[cold]
pub(super) fn report_if_written(host: &mut impl Host, round: u64) {
    let core = host.core();
    let figures = *core.log.file().stats();
    let is_written = core.log.journal.is_drained() && figures.buffer_bytes == 0 && !figures.is_failing;
    // A replica may have got such changes with a snapshot, and the files may lack them.
    let is_whole =
        !(core.view.debug.has_changed_data || core.scripting.has_muted_calls() || core.log.has_local_writes());
    if is_written && !host.has_pending(Pending::Flush) {
        state_mut(host).round_to_answer = None;
        feed::flush_journal(host);
        ShutdownDriver::send_in_order(host, CoreId::FIRST, ShutdownMessage::JournalWritten { round, is_whole });
    }
}

/// The offset of this node's data, if its append-only files record exactly the stream that leads there.
fn offset_of_files(host: &impl FirstHost) -> Option<StreamOffset> {
    let (core, replication) = (host.core(), &host.node().replication);
    let has_files = core.view.records_in_files() && core.has_whole_data() && !core.awaits_base();
    let (id, offset) = replication.resumable_place();
    let is_in_history = match &replication.upstream {
        Some(upstream) => core.view.config.replica_read_only && upstream.resumes && !upstream.is_diverged && offset > 0,
        None => replication.feeds_log() && !replication.intake.has_flushes() && !core.scripting.parked.is_busy(),
    };
    let is_exact = has_files && core.view.disk.refusal.is_none() && is_in_history;
    is_exact.then_some(StreamOffset { id, offset, db: replication.stream_db })
}
