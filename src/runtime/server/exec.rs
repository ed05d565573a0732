//! EXEC on its way to the cores that run it (see `engine::transactions`).
//!
//! Most transactions run as a whole on one core. One with commands for several cores runs at the barrier, in *pieces*:
//! the client's core sends each command on its own way. Commands for one core's keys follow each other at once. Any
//! other piece waits until all cores are done with those before it. One core runs all writes, and records them as one unit.

use super::at_barrier::Amid;
use super::message::Message;
use super::way::{self, Runner};
use super::work::Work;
use super::{CoreServer, reruns, routing};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::commands::replication::upstream;
use crate::engine::call::{Call, Caller};
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::placement::{self, RunsOn};
use crate::engine::spec::RunKind;
use crate::engine::transaction_queue::{Objection, Queued, Transaction};
use crate::engine::transactions::{self, Exec, Plan, Ran};
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::engine::{flush, loans, memory_limit, split};
use crate::resp::{Reply, ReplyBuffer};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::replication;

/// A transaction that has begun to run on this core.
pub struct RunningExec {
    /// Its queue has the commands that have not run.
    pub exec: Box<Exec>,
    pub target: ReplyTarget,
    /// The replies so far.
    pub reply: Box<ReplyBuffer>,
    scope: ReplyScope,
    /// The cores whose keys it may need again.
    pub lenders: CoreSet,
}

/// The pieces of a transaction that have not been sent yet.
pub struct Pieces {
    exec: Box<Exec>,
    queue: std::vec::IntoIter<Queued>,
    /// The sequence number of the next piece.
    sequence: u32,
    /// The core that records the writes, and the head of the reply. That leaves last, so that nothing is acknowledged before.
    unit: Option<(CoreId, ReplyTarget, Box<ReplyBuffer>)>,
    /// The unit has keys of several cores, and their files must get their parts before it ends.
    must_divide: bool,
}

impl Pieces {
    /// The client, which must stay until the last piece has been sent.
    pub fn client(&self) -> ClientRef {
        self.exec.caller.client
    }

    /// Whether any command of the transaction may write.
    pub fn may_write(&self) -> bool {
        self.unit.is_some()
    }
}

impl CoreServer {
    /// Begins a transaction that the gate has accepted, on its client's core. The client's watches end with it.
    /// `runner` runs it, unless it runs in pieces.
    #[inline(never)]
    pub(super) fn begin_exec(&mut self, call: &Call<'_>, sequence: u32, runner: Runner) {
        let (target, core) = (ReplyTarget { client: call.caller.client, sequence }, &mut self.core);
        let client = &core.clients[target.client.index as usize];
        let can_be_split = core.view.facts.cores_count > 1
            && client.transaction.as_ref().is_some_and(|own| split::can_split_transaction(core, client, &own.queue));
        let client = &mut core.clients[target.client.index as usize];
        let mut transaction = client.transaction.take().expect("the gate has found a transaction");
        let watch_cores = std::mem::take(&mut client.watch_cores);
        client.watched_keys.clear();
        transaction.queue.iter().for_each(|one| client.writes.note_command(one.command.spec().flags));
        let lacks_memory = memory_limit::lacks_memory(core);
        let plan = plan(core, &call.caller, &mut transaction, lacks_memory);
        // At the barrier, each core has looked at its own watches.
        let watched = if matches!(plan, Ok(Plan::Pieces)) { CoreSet::default() } else { watch_cores };
        let needs_all_keys = transactions::needs_loan(core, &transaction.queue, watched);
        core.stats.requests_for_all_keys += u64::from(needs_all_keys && !can_be_split);
        let caller = Caller { is_slot_open: transaction.is_slot_open, lacks_memory, needs_all_keys, ..call.caller };
        let mut exec = Box::new(Exec {
            uses_client: Exec::needs_client(&transaction.queue),
            may_be_undone: transactions::may_be_undone(core, &transaction.queue),
            watch_cores: watched,
            ..Exec::new(call.command, caller, &call.args, transaction.queue)
        });
        if matches!(plan, Ok(Plan::OneCore)) && transaction.objection.is_none() {
            return self.send_exec(runner, exec, sequence);
        }
        let mut reply = Box::new(ReplyBuffer::new());
        match plan {
            Err(error) => execute::refuse(core, Some(call.command), &error, &mut reply),
            Ok(_) if transaction.objection.is_some() => transactions::write_aborted(core, &exec, &mut reply),
            Ok(_) => {
                self.departures().unwatch(target.client.id, watch_cores);
                let pending = &mut self.connections.at(target.client.index).pending;
                let sequence = pending.reserve_elements(exec.queue.len(), call.caller.wants_reply);
                Reply::new(&mut reply, call.caller.resp).array(exec.queue.len());
                let unit = match recording_core(&self.core, &exec) {
                    Some(core) => {
                        self.begin_unit(core);
                        Some((core, target, reply))
                    }
                    None => {
                        self.replies().answer(target, reply);
                        None
                    }
                };
                let queue = std::mem::take(&mut exec.queue).into_iter();
                let must_divide = unit.is_some() && spans_files(&self.core, &exec);
                exec.begun_ns = Some(self.core.stats.last_instant_ns);
                return self.send_pieces(Pieces { exec, queue, sequence, unit, must_divide });
            }
        }
        self.departures().unwatch(target.client.id, watch_cores);
        self.core.clients[target.client.index as usize].end_caching();
        self.replies().answer(target, reply);
    }

    fn send_exec(&mut self, runner: Runner, mut exec: Box<Exec>, sequence: u32) {
        let index = exec.caller.client.index as usize;
        if let Runner::Batch(runs_on) = runner {
            // Monitors are shown where a command came from.
            if exec.uses_client || !self.core.clients.monitors().is_empty() {
                exec.copy_client(&mut self.core);
            }
            self.core.stats.requests_forwarded += u64::from(runs_on != self.core.view.id);
            self.mesh.send(runs_on, Message::Work(Work::Exec { exec, sequence }));
        } else {
            self.admit(Work::Exec { exec, sequence }, false);
        }
        self.core.clients[index].end_caching();
    }

    /// Runs or refuses a transaction on this core. `verdict` is whether its slot is open, or why it must not run.
    pub(super) fn run_exec(&mut self, mut exec: Box<Exec>, sequence: u32, verdict: Result<bool, CommandError>) {
        let (target, mut reply) = (ReplyTarget { client: exec.caller.client, sequence }, self.replies().new_reply());
        exec.caller.is_slot_open = *verdict.as_ref().unwrap_or(&exec.caller.is_slot_open);
        let keys = if verdict.is_ok() || exec.caller.is_slot_open { exec.keys() } else { KeyScope::None };
        let promotes = |one: &Queued| upstream::is_promotion(&self.core, one.command.spec(), &one.args.as_args());
        if verdict.is_ok() && self.core.view.replication.role.is_replica() && exec.queue.iter().any(promotes) {
            replication::stream::apply_before_leading(self);
        }
        let scope = ReplyScope::new(&self.core.log, keys);
        exec.drop_needless_copy(&mut self.core);
        let ran = match verdict {
            Ok(_) => transactions::run(&mut self.core, &mut exec, &mut reply),
            Err(error) => {
                transactions::refuse_late(&mut self.core, &exec, &error, &mut reply);
                Ran::ToItsEnd
            }
        };
        if ran == Ran::Undone {
            return reruns::begin(self, Work::Exec { exec, sequence });
        }
        self.after_exec_step(
            RunningExec { exec, target, reply, scope, lenders: loans::lenders_for_script(&self.core) },
            ran,
        );
    }

    /// Replies to a transaction that has ended, or keeps it while a script of it is suspended.
    pub(super) fn after_exec_step(&mut self, mut running: RunningExec, ran: Ran) {
        let target = running.target;
        if ran == Ran::UpToScript {
            running.exec.copy_client(&mut self.core);
            self.busy_script.transaction = Some(running);
            return self.on_script_suspended(target);
        }
        if let Some(guest) = running.exec.guest.take().filter(|_| target.client.core != self.core.view.id) {
            self.mesh.send(target.client.core, Message::ClientChanged(guest));
        }
        self.finish_for_node(running.scope, target, running.reply);
    }

    /// Makes one unit of what `core` records until [`CoreServer::end_unit`].
    pub(super) fn begin_unit(&mut self, core: CoreId) {
        self.at_barrier.after_unit = Some(Vec::new());
        if core != self.core.view.id {
            return self.mesh.send(core, Message::BeginUnit);
        }
        // The unit reaches the log later than what stands before it, so it must select its database itself.
        replication::feed::flush_journal(self);
        self.core.log.journal.begin_transaction();
    }

    /// Ends that unit. The reply leaves when the append-only file has it.
    pub(super) fn end_unit(&mut self, core: CoreId, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let for_replicas = self.at_barrier.after_unit.take().unwrap_or_default();
        if core != self.core.view.id {
            return self.mesh.send(core, Message::EndUnit { target, reply, for_replicas });
        }
        self.core.log.journal.end_transaction();
        if core == CoreId::FIRST {
            self.core.log.publish_spanning();
        }
        if !for_replicas.is_empty() {
            replication::feed::append(self, for_replicas);
            self.core.dependencies().note_write(target.client, None);
        }
        self.replies().finish(ReplyScope::ANY_WRITE, target, reply);
    }

    /// Sends the next pieces of a transaction. All cores are done with the earlier ones.
    pub(super) fn send_pieces(&mut self, mut pieces: Pieces) {
        let Caller { client, asking, lacks_memory, wants_reply, .. } = pieces.exec.caller;
        let max_bytes = memory_limit::reply_bytes_max(&self.core, &pieces.exec.caller);
        while let Some(queued) = pieces.queue.next() {
            let connection = self.connections.at(client.index);
            let follows_merge = routing::follows_merge(&self.core, connection);
            if max_bytes.is_some_and(|max_bytes| connection.unsent_bytes() > max_bytes) {
                // The transaction runs to its end, but its client is closed.
                connection.output.clear();
                self.close_for_output(client);
            }
            let own = &self.core.clients[client.index as usize];
            let now = Caller { lsn: own.writes.lsn(), ..own.caller(self.core.view.id) };
            let (place, sequence) = (place_of(&self.core, &pieces.exec, &queued), pieces.sequence);
            let needs_all_keys = place == RunsOn::AllKeys;
            let caller = Caller { must_not_wait: true, needs_all_keys, asking, lacks_memory, wants_reply, ..now };
            let call = Call { command: queued.command, caller, slot: queued.slot, args: queued.args.as_args() };

            pieces.sequence = sequence.wrapping_add(1);
            match transactions::admit_queued(&mut self.core, &call) {
                Ok(()) => self.send_on(
                    way::without_lane(self.core.view.id, routing::need_at(place), follows_merge),
                    &call,
                    sequence,
                ),
                Err(error) => {
                    let mut reply = Box::new(ReplyBuffer::new());
                    execute::refuse(&mut self.core, Some(call.command), &error, &mut reply);
                    self.replies().answer(ReplyTarget { client, sequence }, reply);
                }
            }
            self.after_request(&caller, false);
            let follows_at_once = |next: &Queued| {
                let are_for_owner = [next, &queued].iter().all(|piece| piece.command.spec().run.is_for_owner());
                // With an output limit, each reply is counted before the next piece runs.
                let may_be_suspended = queued.command.spec().runs_script();
                max_bytes.is_none()
                    && are_for_owner
                    && !may_be_suspended
                    && place_of(&self.core, &pieces.exec, next) == place
            };
            // Monitors see EXEC after the last piece, and the unit ends there.
            let may_end = self.core.clients.monitors().is_empty() && pieces.unit.is_none();
            let is_done = pieces.queue.as_slice().first().map_or(may_end, follows_at_once);
            if place != RunsOn::Connection && !is_done {
                self.at_barrier.amid = Some(Amid::Pieces(pieces));
                return;
            }
        }
        if std::mem::take(&mut pieces.must_divide) {
            self.mesh.send(CoreId::FIRST, Message::DivideUnit);
            self.at_barrier.amid = Some(Amid::Pieces(pieces));
            return;
        }
        if let Some((core, target, reply)) = pieces.unit {
            self.end_unit(core, target, reply);
        }
        transactions::report_end(&mut self.core, &pieces.exec);
        self.core.clients[client.index as usize].end_caching();
        self.carry_out_effects();
        self.remove_if_finished(client.index);
    }
}

/// Closes the unit of a transaction in pieces, and sends the other cores their parts (core 0).
pub(super) fn divide_unit(server: &mut CoreServer) {
    server.core.log.journal.end_transaction();
    loans::send_late_parts(&mut server.core);
    server.carry_out_effects();
}

/// Whether a transaction may write keys that belong in the files of several cores.
fn spans_files(core: &Core, exec: &Exec) -> bool {
    exec.caller.needs_all_keys && core.view.are_slots_spread() && core.log.has_file_per_core(&core.view)
}

/// Decides where a transaction runs. Afterwards, an objection that is left means that a watched key has changed.
///
/// # Errors
/// The reply to EXEC if the transaction is refused.
fn plan(core: &Core, caller: &Caller, transaction: &mut Transaction, lacks_memory: bool) -> Result<Plan, CommandError> {
    let plan = transactions::plan(core, caller, transaction)?;
    if lacks_memory && transaction.needs_memory() {
        return Err(transactions::out_of_memory());
    }
    match &transaction.objection {
        Some(Objection::Refused(error)) => Err(error.clone()),
        _ => Ok(plan),
    }
}

/// The core that runs the writes of a transaction in pieces.
fn recording_core(core: &Core, exec: &Exec) -> Option<CoreId> {
    let writes = || exec.queue.iter().filter(|queued| queued.command.spec().may_write());
    // A script without keys only seems to write, unless it has all keys.
    writes().filter(|queued| queued.slot.is_some()).chain(writes()).find_map(|queued| {
        match place_of(core, exec, queued) {
            RunsOn::Core(core) => Some(core),
            RunsOn::AllKeys => Some(CoreId::FIRST),
            _ => None,
        }
    })
}

fn place_of(core: &Core, exec: &Exec, piece: &Queued) -> RunsOn {
    let run = piece.command.spec().run;
    // A flush by each core would replace its file before that has got its part of the earlier writes.
    let is_flush = matches!(run, RunKind::OnEveryCore) && flush::drops_all_keys(piece.command.spec());
    match piece.slot.filter(|_| run.is_for_owner()) {
        _ if is_flush && spans_files(core, exec) => RunsOn::AllKeys,
        _ if exec.caller.needs_all_keys && (piece.needs_all_keys || run.is_for_owner()) => RunsOn::AllKeys,
        Some(slot) => RunsOn::Core(core.view.owners.owner(slot)),
        None => placement::place_without_keys(run),
    }
}
