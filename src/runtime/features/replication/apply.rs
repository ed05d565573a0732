//! How a core runs the commands of the primary.
//!
//! A command that fails ends the stream: the core runs nothing more of it, and core 0 halts the link
//! (`Following::halt`). Other cores may have applied later commands by then, but these are never acknowledged.
//! A writable replica skips such a command, because a key of its own clients may be the cause.

use std::collections::VecDeque;
use std::mem::take;

use super::{ReplicationDriver, ReplicationMessage, state_mut};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::base::timestamp::Timestamp;
use crate::base::user_data;
use crate::config::PropagationErrorBehavior;
use crate::engine::call::{Call, Caller};
use crate::engine::client::Endpoint;
use crate::engine::core::Core;
use crate::engine::emptied_documents;
use crate::engine::execute;
use crate::engine::monitor;
use crate::engine::origin::Origin;
use crate::engine::primary_stream::Action;
use crate::engine::replay::Destination;
use crate::engine::spec::{Flags, RunKind};
use crate::engine::table::CommandId;
use crate::engine::write_log::journal::JournalReader;
use crate::keyspace::Key;
use crate::persistence::aof::format::{CommandReader, Step, UnitMark};
use crate::replication::log::Block;
use crate::replication::machine::Ticket;
use crate::replication::upstream::Halt;
use crate::resp::{Args, LOOKAHEAD_MAX, ReplyBuffer, Span};
use crate::runtime::features::{Driver, Host};
use crate::runtime::process;

/// The log says so often that the disk does not take what is applied.
const WITHOUT_DISK_EVERY_S: i64 = 10;
/// Room for more words than this is not kept after a batch.
const KEPT_SPANS_MAX: usize = 4096;

/// What one core must apply of a block of the stream. It counts as memory of core 0, which gets it back.
pub struct ApplyBatch {
    pub(super) block: Block,
    pub(super) commands: Box<[Routed]>,
    /// Sorted by their starts.
    pub(super) spanning: Box<[SpanningUnit]>,
    /// The link to the primary.
    pub(super) client: ClientRef,
    /// Its address, if there are monitors.
    pub(super) peer: Option<Box<Endpoint>>,
    pub(super) origin: StreamGeneration,
    pub(super) ticket: Ticket,
}

/// A command of a batch. Core 0 has checked its format, its name and its number of arguments.
#[derive(Clone, Copy)]
pub(super) struct Routed {
    /// Where it begins in the block.
    pub start: usize,
    pub command: CommandId,
    pub slot: Option<Slot>,
    pub db: u16,
    pub mark: Mark,
}

/// One core's part of a unit that stands in the append-only files of several cores.
#[derive(Clone, Copy)]
pub(super) struct SpanningUnit {
    /// Where its first command begins in the block.
    pub start: usize,
    pub mark: UnitMark,
}

/// The stream that a command belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamGeneration {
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

/// The words of a few commands of a batch, whose keys are prefetched together.
#[derive(Default)]
struct Words {
    reader: CommandReader,
    spans: Vec<Span>,
    /// The spans of command `n` are those from `bounds[n]` to `bounds[n + 1]`.
    bounds: [usize; LOOKAHEAD_MAX + 1],
}

impl Words {
    /// Finds the words of at most [`LOOKAHEAD_MAX`] commands, and returns each command with them.
    fn split<'a>(
        &'a mut self,
        block: &'a [u8],
        commands: &'a [Routed],
    ) -> impl Iterator<Item = (&'a Routed, Args<'a>)> + Clone {
        self.spans.clear();
        for (routed, end) in commands.iter().zip(&mut self.bounds[1..]) {
            let step = self.reader.next(&block[routed.start..]);
            assert!(matches!(step, Ok(Step::Command { .. })), "core 0 has read the same bytes");
            self.spans.extend_from_slice(self.reader.spans());
            self.reader.pass();
            *end = self.spans.len();
        }
        let spans = &self.spans;
        commands.iter().zip(self.bounds.windows(2)).map(move |(routed, bounds)| {
            (routed, Args::from_parts(&block[routed.start..], &spans[bounds[0]..bounds[1]], &[]))
        })
    }
}

/// One core's state.
#[derive(Default)]
pub(super) struct Applier {
    /// Batches that wait for the end of a slow script, which would see its keys change.
    put_off: Vec<ApplyBatch>,
    /// Core 0's own batches that wait for their place in the order, and how many have been applied before theirs.
    own: VecDeque<ApplyBatch>,
    early_count: usize,
    /// The last stream of which a command has failed on this core.
    failed: Option<StreamGeneration>,
    /// When the log last said that the disk does not take what is applied.
    without_disk_s: i64,
    /// Buffers that one batch leaves to the next.
    words: Words,
    scratch: ReplyBuffer,
}

/// Applies a batch, unless it must wait for a script.
pub(super) fn batch_or_put_off(host: &mut impl Host, batch: ApplyBatch) {
    match host.core().is_under_script() {
        true => state_mut(host).applier.put_off.push(batch),
        false => apply_batch(host, batch),
    }
}

/// Keeps a batch of core 0 until `ReplicationMessage::ApplyOwn` comes back to it.
pub(super) fn keep_own(host: &mut impl Host, batch: ApplyBatch) {
    state_mut(host).applier.own.push_back(batch);
}

/// Applies the oldest of these batches, unless that has been done early.
pub(super) fn run_next_own(host: &mut impl Host) {
    let applier = &mut state_mut(host).applier;
    if applier.early_count > 0 {
        applier.early_count -= 1;
    } else if let Some(batch) = applier.own.pop_front() {
        batch_or_put_off(host, batch);
    }
}

/// Applies all of these batches now, because something is about to happen that must follow them.
pub fn run_own(host: &mut impl Host) {
    while let Some(batch) = state_mut(host).applier.own.pop_front() {
        state_mut(host).applier.early_count += 1;
        batch_or_put_off(host, batch);
    }
}

/// Applies the batches that have waited for a script, whether it has ended or not.
pub fn run_deferred(host: &mut impl Host) {
    for batch in take(&mut state_mut(host).applier.put_off) {
        apply_batch(host, batch);
    }
}

fn apply_batch(host: &mut impl Host, batch: ApplyBatch) {
    let origin = batch.origin;
    let applier = &mut state_mut(host).applier;
    if applier.failed.is_none_or(|failed| failed.failures_count != origin.failures_count) {
        let (mut words, mut scratch) = (take(&mut applier.words), take(&mut applier.scratch));
        let outcome = run_commands(host, &batch, &mut words, &mut scratch);
        let applier = &mut state_mut(host).applier;
        if words.spans.capacity() <= KEPT_SPANS_MAX {
            applier.words = words;
        }
        scratch.clear();
        applier.scratch = scratch;
        if let Err(halt) = outcome {
            applier.failed = Some(origin);
            ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::Failed { origin, halt });
        }
    }
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::Applied(batch));
}

/// Runs the commands of a batch, up to the first one that fails.
fn run_commands(
    host: &mut impl Host,
    batch: &ApplyBatch,
    words: &mut Words,
    scratch: &mut ReplyBuffer,
) -> Result<(), Box<Halt>> {
    let mut is_open = false;
    for commands in batch.commands.chunks(LOOKAHEAD_MAX) {
        let split = words.split(&batch.block, commands);
        let keys = split.clone().filter_map(|(routed, args)| key_to_prefetch(&args, routed.slot));
        host.core().prefetch_keys(usize::from(commands[0].db), keys);
        for (&Routed { start, command, slot, db, mark }, args) in split {
            // The batches of one block have the same number, so the file gets their commands in the primary's order.
            let journal = &mut host.core_mut().log.journal;
            journal.ordering.enter(Timestamp { step: start as u32, ..journal.ordering.timestamp() }, None);
            if mark != Mark::Alone && !is_open {
                is_open = true;
                host.core_mut().log.journal.begin_transaction();
            }
            if is_open && !batch.spanning.is_empty() {
                mark_part(host.core_mut(), &batch.spanning, start, db);
            }
            let caller = Caller::of_node(Origin::Primary, batch.client, db);
            let outcome = call(host, &Call { command, caller, slot, args }, batch.peer.as_deref(), scratch);
            if mark == Mark::Last || is_open && outcome.is_err() {
                is_open = false;
                host.core_mut().log.journal.end_transaction();
            }
            if !is_open && host.core().key_users.blocked.has_ready() {
                host.serve_blocked_clients();
            }
            outcome?;
        }
    }
    Ok(())
}

/// Records the mark of a spanning unit, if the command at `start` is the first of this core's part.
#[cold]
pub(super) fn mark_part(core: &mut Core, spanning: &[SpanningUnit], start: usize, db: u16) {
    if let Ok(index) = spanning.binary_search_by_key(&start, |part| part.start)
        && core.log.journal.is_for(JournalReader::File)
    {
        core.log.journal.record_for_file(db, spanning[index].mark.to_string().as_bytes());
        // The commands may have no effect, but the other parts need this one.
        core.log.open_file_batch();
    }
}

/// The key that a command probably uses. `slot` is that of its keys, if it is known.
#[inline]
pub(super) fn key_to_prefetch<'a>(args: &Args<'a>, slot: Option<Slot>) -> Option<Key<'a>> {
    let bytes = args.get(1)?;
    Some(slot.map_or_else(|| Key::new(bytes), |slot| Key { bytes, slot }))
}

/// Runs a command of the primary, or this core's share of one. It sees expired keys, because the primary removes them.
/// Other cores than core 0 need `peer`, the primary's address, to show it to monitors.
///
/// # Errors
/// The command has failed. Nothing more of its stream must run.
pub(super) fn call(
    host: &mut impl Host,
    call: &Call<'_>,
    peer: Option<&Endpoint>,
    scratch: &mut ReplyBuffer,
) -> Result<(), Box<Halt>> {
    const { assert!(Origin::Primary.enters_with(&[])) };
    let outer = execute::begin_repeated(host.core_mut(), call.caller.origin);
    let is_for_all = matches!(call.command.spec().run, RunKind::OnEveryCore | RunKind::OnFirstCoreAfterAll);
    let failed = match is_for_all && !super::stream::has_loan(host) {
        true => {
            let share = host.run_share(call);
            let failed = share.part.err().map(|error| error.line().into_owned());
            if host.core().view.id == CoreId::FIRST {
                host.core_mut().stats.called(call.command, share.duration_ns, failed.is_some(), false);
            }
            failed
        }
        false => {
            let mark = scratch.mark();
            emptied_documents::make_way(host.core_mut(), call);
            match is_for_all {
                true => execute::run_alone(host.core_mut(), call, scratch),
                false => execute::run(host.core_mut(), call, scratch),
            }
            let line = scratch.slices(1).next().and_then(|reply| reply.strip_prefix(b"-")).map(<[u8]>::to_vec);
            scratch.truncate_to(mark);
            line
        }
    };
    execute::end_repeated(host.core_mut(), outer);
    let is_shown_here =
        || host.core().view.id == CoreId::FIRST || peer.is_some() && call.command.spec().run.is_for_owner();
    if !host.core().clients.monitors().is_empty() && is_shown_here() {
        monitor::feed(host.core_mut(), call, peer);
    }
    let Some(line) = failed else { return Ok(()) };
    let halt = note_failure(host, call.command.spec().name.as_bytes(), line.trim_ascii_end());
    let may_have_own_keys = !host.core().view.config.replica_read_only;
    // An option that this node lacks does not depend on the keys.
    if may_have_own_keys && !line.starts_with(b"ERR syntax") { Ok(()) } else { Err(halt) }
}

/// Logs and counts a command of the primary that this node cannot run. Ends the process if
/// `propagation-error-behavior` says so.
#[cold]
pub(super) fn note_failure(host: &mut impl Host, command: &[u8], error: &[u8]) -> Box<Halt> {
    host.core_mut().stats.unexpected_error_replies += 1;
    let halt = Halt::new(command, error);
    let (command, error) = (&halt.command, user_data::command_error(halt.error.as_bytes()));
    tracing::warn!(
        "== CRITICAL == This replica is sending an error to its master: '{error}' after processing the command \
         '{command}'"
    );
    let config = &host.core().view.config;
    if config.replica_read_only && config.propagation_error_behavior != PropagationErrorBehavior::Ignore {
        give_up(&format!(
            "This replica panicked sending an error to its master after processing the command '{command}'"
        ));
    }
    Box::new(halt)
}

/// Whether an item of the stream changes keys.
pub(super) fn is_write(action: &Action) -> bool {
    let Action::Data(Destination::Core { command, .. } | Destination::EveryCore(command)) = action else {
        return false;
    };
    command.spec().flags.has(Flags::WRITE)
}

/// The primary sends this while the node's disk takes no writes: `replica-ignore-disk-write-errors`.
#[cold]
pub(super) fn without_disk(host: &mut impl Host, action: &Action) {
    // A hung disk has lost nothing. The stream stops when the buffer of the file is full.
    if !is_write(action) || host.core().view.disk.is_hung {
        return;
    }
    if !host.core().view.config.replica_ignore_disk_write_errors {
        give_up("Replica was unable to write command to disk.");
    }
    let (now_s, said_s) = (host.core().time.clock.monotonic().seconds(), &mut state_mut(host).applier.without_disk_s);
    if now_s > *said_s + WITHOUT_DISK_EVERY_S {
        *said_s = now_s;
        tracing::warn!("Replica is applying a command it is unable to write to disk.");
    }
}

/// Ends the process, because the settings say that the replica must not go on.
fn give_up(line: &str) -> ! {
    tracing::error!("{line}");
    process::log::complain(line);
    process::abort()
}
