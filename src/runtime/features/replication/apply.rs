//! How a core runs the commands of the primary.
//!
//! A command that fails ends the stream: the core runs nothing more of it, and core 0 halts the link
//! (`Following::halt`). Other cores may have applied later commands by then, but these are never acknowledged.

use super::{ReplicationDriver, ReplicationMessage, state_mut};
use crate::base::core_id::CoreId;
use crate::config::{AppendFsync, PropagationErrorBehavior};
use crate::engine::execute::{self, Call};
use crate::engine::monitor;
use crate::engine::primary_stream::Action;
use crate::engine::replay::Destination;
use crate::engine::spec::{Flags, Run};
use crate::persistence::aof::recorder::KeyScope;
use crate::replication::upstream::Halt;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::RequestBatch;
use crate::runtime::features::aof::writer;
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::{Driver, Host};
use crate::runtime::process;
use crate::runtime::process::allocator::{counted, counted_list};

/// The log says so often that the disk does not take what is applied.
const WITHOUT_DISK_EVERY_S: i64 = 10;

/// What one core must apply of a piece of the stream.
#[derive(Default)]
pub struct ApplyBatch {
    calls: RequestBatch,
    marks: Vec<Mark>,
    origin: Origin,
    /// Up to here the core has everything afterwards.
    place: u64,
    /// About how many bytes of the stream it stands for.
    bytes: u64,
}

/// The stream that a command belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The term of replication in which the stream began.
    pub term: u64,
    /// How many streams had failed before it.
    pub failures_count: u64,
}

/// Where a call stands in its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Alone,
    Within,
    Last,
}

impl ApplyBatch {
    /// Adds a call from a piece of `piece_bytes`. Returns false if the batch is full.
    pub(super) fn push(&mut self, call: &Call<'_>, mark: Mark, piece_bytes: u64) -> bool {
        self.calls.push(call, 0);
        self.marks.push(mark);
        self.bytes += if self.bytes == 0 { piece_bytes.max(1) } else { call.args.total_bytes() as u64 };
        self.calls.has_room()
    }

    /// A transaction has ended, which the batch may have part in.
    pub(super) fn end_transaction(&mut self) {
        if let Some(last @ Mark::Within) = self.marks.last_mut() {
            *last = Mark::Last;
        }
    }

    /// Returns what has been gathered, which is everything for its core up to `place`.
    pub(super) fn take(&mut self, origin: Origin, place: u64) -> Option<Box<ApplyBatch>> {
        (!self.marks.is_empty()).then(|| Box::new(ApplyBatch { origin, place, ..std::mem::take(self) }))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The memory of the batch in its box, as the allocator counts it.
    pub(super) fn counted_bytes(&self) -> i64 {
        counted(size_of::<ApplyBatch>()) + self.calls.counted_bytes() + counted_list(&self.marks)
    }
}

/// One core's state.
#[derive(Default)]
pub(super) struct Applier {
    /// Batches that wait for the end of a slow script, which would see its keys change.
    put_off: Vec<ApplyBatch>,
    /// The last stream of which a command has failed on this core.
    failed: Option<Origin>,
    /// When the log last said that the disk does not take what is applied.
    without_disk_s: i64,
}

/// Applies a batch, unless it must wait for a script.
pub(super) fn batch_or_put_off(host: &mut impl Host, batch: ApplyBatch) {
    match host.core().is_busy() {
        true => state_mut(host).applier.put_off.push(batch),
        false => apply_batch(host, &batch),
    }
}

/// Applies the batches that have waited for a script, whether it has ended or not.
pub fn run_deferred(host: &mut impl Host) {
    for batch in std::mem::take(&mut state_mut(host).applier.put_off) {
        apply_batch(host, &batch);
    }
}

fn apply_batch(host: &mut impl Host, batch: &ApplyBatch) {
    let mut scratch = ReplyBuffer::new();
    let mut is_open = false;
    for ((next, _), mark) in batch.calls.calls_from(0).zip(&batch.marks) {
        if state_mut(host).applier.failed.is_some_and(|failed| failed.failures_count == batch.origin.failures_count) {
            break;
        }
        if *mark == Mark::Within && !is_open {
            is_open = true;
            host.core_mut().journal.begin_transaction();
        }
        let outcome = call(host, &next, &mut scratch);
        if *mark == Mark::Last || is_open && outcome.is_err() {
            is_open = false;
            end_transaction(host);
        }
        if !is_open && host.core().blocked.has_ready() {
            host.serve_blocked_clients();
        }
        if let Err(halt) = outcome {
            state_mut(host).applier.failed = Some(batch.origin);
            ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::Failed { origin: batch.origin, halt });
        }
    }
    let applied = ReplicationMessage::Applied { place: batch.place, bytes: batch.bytes };
    ReplicationDriver::send(host, CoreId::FIRST, applied);
}

/// Runs a command of the primary, or this core's share of one. It sees expired keys, because the primary removes them.
///
/// # Errors
/// The command has failed. Nothing more of its stream must run.
pub(super) fn call(host: &mut impl Host, call: &Call<'_>, scratch: &mut ReplyBuffer) -> Result<(), Box<Halt>> {
    let scope = holds_reads_for_disk(host).then(|| host.scope_of(call));
    host.core_mut().keyspace.expires_nothing = true;
    let failed = match call.command.spec().run {
        Run::OnEveryCore { .. } | Run::OnFirstCoreAfterAll { .. } => {
            let share = host.run_share(call);
            let failed = share.part.err().map(|error| error.line().into_owned());
            if host.core().id == CoreId::FIRST {
                host.core_mut().stats.called(call.command, share.duration_ns, failed.is_some(), false);
            }
            failed
        }
        _ => {
            let mark = scratch.mark();
            execute::run(host.core_mut(), call, scratch);
            let line = scratch.slices(1).next().and_then(|reply| reply.strip_prefix(b"-")).map(<[u8]>::to_vec);
            scratch.truncate_to(mark);
            line
        }
    };
    host.core_mut().keyspace.expires_nothing = host.core().disk.loading;
    if let Some(scope) = scope {
        writer::end_request(host, scope);
    }
    if !host.core().monitors.is_empty() && host.core().id == CoreId::FIRST {
        monitor::feed(host.core_mut(), call, None);
    }
    failed.map_or(Ok(()), |line| Err(note_failure(host, call.command.spec().name.as_bytes(), line.trim_ascii_end())))
}

/// Ends a transaction of the primary on this core.
pub(super) fn end_transaction(host: &mut impl Host) {
    let scope = holds_reads_for_disk(host).then(|| ReplyScope::new(host.core(), KeyScope::Write(None)));
    host.core_mut().journal.end_transaction();
    if let Some(scope) = scope {
        writer::end_request(host, scope);
    }
}

/// Whether reads must wait until the primary's changes are on this node's disk. Not if the replica is to go on while
/// its disk fails: they would wait for ever.
#[inline]
fn holds_reads_for_disk(host: &impl Host) -> bool {
    let config = &host.core().config;
    config.appendfsync == AppendFsync::Always && !config.replica_ignore_disk_write_errors
}

/// Logs and counts a command of the primary that this node cannot run. Ends the process if
/// `propagation-error-behavior` says so.
#[cold]
pub(super) fn note_failure(host: &mut impl Host, command: &[u8], error: &[u8]) -> Box<Halt> {
    host.core_mut().stats.unexpected_error_replies += 1;
    let halt = Halt::new(command, error);
    let Halt { command, error } = &halt;
    tracing::warn!(
        "== CRITICAL == This replica is sending an error to its master: '{error}' after processing the command \
         '{command}'"
    );
    let config = &host.core().config;
    if config.replica_read_only && config.propagation_error_behavior != PropagationErrorBehavior::Ignore {
        give_up(&format!(
            "This replica panicked sending an error to its master after processing the command '{command}'"
        ));
    }
    Box::new(halt)
}

/// The primary sends this while the node's disk takes no writes: `replica-ignore-disk-write-errors`.
#[cold]
pub(super) fn without_disk(host: &mut impl Host, action: &Action) {
    let Action::Data(Destination::Core { command, .. } | Destination::EveryCore(command)) = action else { return };
    if !command.spec().flags.has(Flags::WRITE) {
        return;
    }
    if !host.core().config.replica_ignore_disk_write_errors {
        give_up("Replica was unable to write command to disk.");
    }
    let (now_s, said_s) = (host.core().clock.unix().seconds(), &mut state_mut(host).applier.without_disk_s);
    if now_s > *said_s + WITHOUT_DISK_EVERY_S {
        *said_s = now_s;
        tracing::warn!("Replica is applying a command it is unable to write to disk.");
    }
}

/// Ends the process, because the settings say that the replica must not go on.
fn give_up(line: &str) -> ! {
    tracing::error!("{line}");
    process::abort()
}
