//! Transactions: commands that are queued and then run one after the other with nothing in between.
//!
//! The gate queues requests in the client's [`Transaction`] on its connection's core. EXEC asks [`plan`] where they run:
//! - on one core, the owner of their keys, as one message ([`Exec`], run by [`run`]). Commands about the connection find a copy
//!   of the client there (`RunningCommand::guest`), whose settings go back with the reply; if its keys, or those that
//!   its client watches, are on several cores, the core that runs it borrows them (`loans`);
//! - or, where a command in it concerns every core of a node with several, one request after the other as if they had come
//!   outside of a transaction. All cores stand at the barrier meanwhile.
//!   Before that, every core can object ([`objection`]).

use super::access;
use super::accounts::log::RefusalContext;
use super::accounts::rights::Request;
use super::call::{Call, Caller};
use super::client::Client;
use super::core::{Core, Effect};
use super::error::CommandError;
use super::execute;
use super::loans;
use super::memory::Use;
use super::memory_limit;
use super::monitor;
use super::placement::{self, Placed, RunsOn};
use super::routing::{self, Standing};
use super::scripting::attempt;
use super::span;
use super::spec::footprint::Links;
use super::spec::{CommandSpec, Flags, Group, Keys, RunKind, Trait};
use super::table::{CommandId, table};
use super::transaction_queue::{Objection, Queued, Transaction};
use super::write_log::KeyScope;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;
use crate::resp::{Args, ArgsBuf, Reply, ReplyBuffer};

/// Where a transaction runs.
pub enum Plan {
    /// On the core that [`running_core`] names.
    OneCore,
    /// One request after the other, each where it belongs.
    Pieces,
}

/// Where the queued requests run now: the cluster may have changed since they were queued.
///
/// # Errors
/// What the gate says of one of them, or that their keys are of different slots.
pub fn plan(core: &Core, caller: &Caller, transaction: &mut Transaction) -> Result<Plan, CommandError> {
    let standing = Standing::of_transaction(caller, &transaction.queue);
    let mut common = None;
    for queued in transaction.queue.iter_mut().filter(|_| core.view.cluster.enabled) {
        let spec = queued.command.spec();
        let Placed { slot, is_slot_open, .. } = placement::place(core, spec, &queued.args.as_args(), standing)?;
        queued.slot = slot;
        transaction.is_slot_open |= is_slot_open;
        if let Some(slot) = slot.filter(|_| !matches!(spec.keys, Keys::SlotNumber(_))) {
            if common.is_some_and(|common| common != slot) {
                return Err(CommandError::CrossSlot);
            }
            common = Some(slot);
        }
    }
    Ok(if core.view.facts.cores_count > 1 && has_pieces(core, &transaction.queue) {
        Plan::Pieces
    } else {
        Plan::OneCore
    })
}

/// Whether a transaction must run at the barrier: in pieces, or because it may change the state of the node. No core may
/// see its writes without that change.
pub fn needs_barrier(core: &Core, queue: &[Queued]) -> bool {
    let may_publish = |queued: &Queued| queued.command.spec().run.is_for_first_core();
    has_pieces(core, queue) || core.view.are_slots_spread() && queue.iter().any(may_publish)
}

/// Whether the commands of a transaction must run on several cores.
fn has_pieces(core: &Core, queue: &[Queued]) -> bool {
    // A command that names a slot by its number may ask another core than that of the keys.
    core.view.cluster.enabled && may_have_several_owners(core, queue)
        || queue.iter().any(|queued| !queued.needs_all_keys && concerns_other_cores(core, queued.command.spec()))
}

fn may_have_several_owners(core: &Core, queue: &[Queued]) -> bool {
    let mut slots = slots(queue);
    slots.next().is_some_and(|first| slots.any(|slot| !core.view.owners.are_always_together(first, slot)))
}

/// Whether the transaction's commands may use keys of several cores.
pub fn needs_all_keys(core: &Core, queue: &[Queued]) -> bool {
    let needs_first_core = |queued: &Queued| {
        let spec = queued.command.spec();
        spec.run.is_for_first_core() || matches!(spec.run, RunKind::OnEveryCore) && spec.is_about_keyspace()
    };
    // FUNCTION LOAD and the writes to keys must be recorded by the same core.
    let writes_on_first = |queued: &Queued| {
        queued.command.spec().run.is_for_first_core() && queued.flags.has(Flags::WRITE) && slots(queue).next().is_some()
    };
    core.view.facts.cores_count > 1
        && (queue.iter().any(|queued| queued.needs_all_keys || writes_on_first(queued))
            || has_roaming_script(core, queue)
            || !core.view.cluster.enabled
                && (may_have_several_owners(core, queue) || queue.iter().any(needs_first_core)))
}

/// Whether a script of a transaction may need all keys. Its code may have changed since it was queued, and the transaction
/// itself may load it.
fn has_roaming_script(core: &Core, queue: &[Queued]) -> bool {
    if !queue.iter().any(|queued| queued.command.spec().runs_script()) {
        return false;
    }
    // Pieces stop all cores anyway, and one core must record them. Changes of a client cannot be undone.
    if may_be_undone(core, queue) && (has_pieces(core, queue) || Exec::needs_client(queue)) {
        return true;
    }
    let has_any = |wanted| queue.iter().any(|queued| queued.command.spec().has(wanted));
    let loads_functions = has_any(Trait::LoadsFunctions);
    let loads_scripts = has_any(Trait::LoadsScript);
    queue.iter().filter(|queued| queued.command.spec().runs_script()).any(|queued| {
        let spec = queued.command.spec();
        let roams = core.scripting.does_script_roam(&core.view, spec, &queued.args.as_args());
        match spec.has(Trait::CallsFunction) {
            true => loads_functions || roams == Some(true),
            false => roams.unwrap_or(loads_scripts),
        }
    })
}

/// Whether a transaction has a script that may be undone if it does not get all keys.
pub fn may_be_undone(core: &Core, queue: &[Queued]) -> bool {
    queue.iter().any(|queued| core.scripting.may_be_undone(&core.view, queued.command.spec(), &queued.args.as_args()))
}

/// The slots that the commands of a transaction name.
fn slots(queue: &[Queued]) -> impl Iterator<Item = Slot> {
    queue.iter().filter(|queued| queued.command.spec().run.is_for_owner()).filter_map(|queued| queued.slot)
}

/// The core that runs a transaction as a whole: that of its keys, or core 0 if a command would run there alone. Any core
/// can run the others, so one is chosen on which the client watches keys.
pub fn running_core(core: &Core, queue: &[Queued], watch_cores: CoreSet) -> CoreId {
    let needs_first = |queued: &Queued| placement::place_without_keys(queued.command.spec().run) != RunsOn::Connection;
    let of_keys = slots(queue).next().map(|slot| core.view.owners.owner(slot));
    let needed = of_keys.or_else(|| queue.iter().any(needs_first).then_some(CoreId::FIRST));
    needed.or(watch_cores.iter().next()).unwrap_or(core.view.id)
}

/// Whether a command cannot run on the core that has a transaction's keys alone. Without cluster mode, core 0 can have them.
fn concerns_other_cores(core: &Core, spec: &CommandSpec) -> bool {
    match spec.run {
        RunKind::OnEveryCore | RunKind::OnFirstCoreAfterAll => core.view.cluster.enabled || !spec.is_about_keyspace(),
        RunKind::OnFirstCore => core.view.cluster.enabled,
        _ => false,
    }
}

/// Whether a transaction may need a loan, for its own keys or for those that its client watches on `watch_cores`.
pub fn needs_loan(core: &Core, queue: &[Queued], watch_cores: CoreSet) -> bool {
    let watched = watch_cores.common(core.view.slot_cores());
    // An attempt cannot undo the end of the watches.
    let needs_more = || watched != CoreSet::of(running_core(core, queue, watched)) || may_be_undone(core, queue);
    needs_all_keys(core, queue) || !watched.is_empty() && needs_more()
}

/// The slots of the keys that a transaction uses. `None` if it may use any key, or needs core 0.
pub fn slots_of(core: &Core, queue: &[Queued]) -> Option<Vec<Slot>> {
    // `span::linked_owners` cannot see the rules of a time series that the transaction itself restores.
    let mut from_restore = queue.iter().skip_while(|one| one.command.spec().footprint().links != Links::Restored);
    if from_restore.any(|one| span::uses_links(core, one.command.spec(), &one.args.as_args())) {
        return None;
    }
    let mut slots = Vec::new();
    queue.iter().try_for_each(|one| placement::add_slots(core, one.command.spec(), &one.args.as_args(), &mut slots))?;
    (!has_roaming_script(core, queue)).then_some(slots)
}

/// What this core has against a transaction that is about to run at the barrier.
pub fn objection(core: &Core, caller: &Caller, queue: &[Queued]) -> Option<Objection> {
    if core.key_users.key_moves.obstructs(queue) {
        return Some(Objection::KeysLocked);
    }
    // Only the owner of an open slot knows which keys have left.
    let is_open = |slot| matches!(routing::serve(core, slot, Standing::of_transaction(caller, queue)), Ok(true));
    if slot_of(queue).is_some_and(|slot| core.view.owners.owner(slot) == core.view.id && is_open(slot))
        && let Err(redirection) = routing::judge_transaction(core, caller, queue)
    {
        return Some(Objection::Refused(redirection));
    }
    let are_intact = core.key_users.watches.are_intact(&core.keyspace, caller.client.id)?;
    (!are_intact).then_some(Objection::WatchedKeyChanged)
}

/// The slot of the keys. A command that names a slot by its number may ask about any slot.
fn slot_of(queue: &[Queued]) -> Option<Slot> {
    queue.iter().find_map(|queued| queued.slot.filter(|_| !matches!(queued.command.spec().keys, Keys::SlotNumber(_))))
}

/// EXEC of a transaction that needs memory while there is none left.
pub fn out_of_memory() -> CommandError {
    discarded(&CommandError::OutOfMemory)
}

/// A transaction on its way to the core that runs it.
pub struct Exec {
    pub caller: Caller,
    /// EXEC itself.
    pub command: CommandId,
    /// Its name in the client's letter case, for monitors.
    pub spelling: [u8; 4],
    /// What is still to be run.
    pub queue: Vec<Queued>,
    /// A copy of the client, if commands about the connection are queued, or monitors want to know where they come from. The
    /// transaction runs on another core then, or has waited, so that its client may have gone.
    pub guest: Option<Box<Client>>,
    /// Commands about the connection are queued.
    pub uses_client: bool,
    /// The cores on which the client may watch keys. The core that runs the transaction has their keys.
    pub watch_cores: CoreSet,
    /// It runs as an attempt if its core lacks keys. It is not pinned then.
    pub may_be_undone: bool,
    /// The commands that have run so far have changed data.
    pub has_written: bool,
    /// When the first one has begun, by the `NanoClock` of the core that runs the transaction.
    pub begun_ns: Option<u64>,
}

impl Exec {
    /// The transaction of data commands that EXEC with these arguments runs. Its client watches nothing.
    #[inline]
    pub fn new(command: CommandId, caller: Caller, args: &Args<'_>, queue: Vec<Queued>) -> Exec {
        Exec {
            caller,
            command,
            spelling: args[0].try_into().unwrap_or(*b"exec"),
            queue,
            guest: None,
            uses_client: false,
            watch_cores: CoreSet::default(),
            may_be_undone: false,
            has_written: false,
            begun_ns: None,
        }
    }

    /// The keys that its reply tells about if it runs.
    #[inline]
    pub fn keys(&self) -> KeyScope {
        if self.caller.is_slot_open || self.may_write() { KeyScope::Write(None) } else { KeyScope::Read(None) }
    }

    /// Whether a queued command is about the connection.
    pub fn needs_client(queue: &[Queued]) -> bool {
        queue.iter().any(|queued| is_about_connection(queued.command.spec()))
    }

    /// Takes a copy of the client along, if that is on this core.
    pub fn copy_client(&mut self, core: &mut Core) {
        if let Some(client) = core.own_client(self.caller.client) {
            self.guest = Some(Box::new(client.clone()));
        }
    }

    /// Drops the copy if the client itself is on this core.
    pub fn drop_needless_copy(&mut self, core: &mut Core) {
        if core.own_client(self.caller.client).is_some() {
            self.guest = None;
        }
    }

    /// The slot of the first key. In cluster mode, all keys have it.
    pub fn slot(&self) -> Option<Slot> {
        slot_of(&self.queue)
    }

    /// Ends the client's watches. Returns true if the keys are unchanged.
    fn end_watches(&self, core: &mut Core) -> bool {
        let (client, here) = (self.caller.client, self.watch_cores.common(loans::here(core)));
        // A transaction that is refused may not have had its loan.
        let cores = self.watch_cores.without(here);
        core.effects.extend((!cores.is_empty()).then_some(Effect::Unwatch { client, cores }));
        here.iter().filter(|owner| !end_watches(core, *owner, client.id)).count() == 0
    }

    /// Whether a command that is left writes, or may.
    pub fn may_write(&self) -> bool {
        self.queue.iter().any(|queued| queued.command.spec().may_write())
    }

    /// The client has gone: commands about its connection do not run any more. SELECT still does, for the commands behind it.
    pub fn client_has_left(&mut self) {
        self.queue.retain(|queued| {
            let spec = queued.command.spec();
            spec.has(Trait::SelectsDatabase) || !is_about_connection(spec)
        });
    }
}

/// Whether a command reads or changes its client.
pub fn is_about_connection(spec: &CommandSpec) -> bool {
    matches!(spec.run, RunKind::OnConnection | RunKind::ContainerOr)
        || spec.group == Group::Connection
        || spec.is_subscription()
        || spec.has(Trait::Monitors)
}

/// Ends a client's watches of the keys of `owner`, which is this core or a lender. Returns true if they are unchanged.
pub fn end_watches(core: &mut Core, owner: CoreId, client_id: u64) -> bool {
    let loans::Users { keyspace, watches, .. } = loans::users_of(core, owner);
    let are_intact = watches.are_intact(keyspace, client_id);
    watches.end(keyspace, client_id);
    are_intact.unwrap_or(true)
}

/// Writes the reply to EXEC when a watched key has changed.
pub fn write_aborted(core: &mut Core, exec: &Exec, output: &mut ReplyBuffer) {
    Reply::new(output, exec.caller.resp).null_array();
    core.dependencies().note_read(exec.caller.client, None);
    report_end(core, exec);
}

/// Counts EXEC itself with the time of its transaction, and shows it to the monitors after the commands of that.
#[inline]
pub fn report_end(core: &mut Core, exec: &Exec) {
    let spent_ns = exec.begun_ns.map_or(0, |begun_ns| core.stats.last_instant_ns.saturating_sub(begun_ns));
    core.stats.called_around(exec.command, spent_ns, core.view.config.latency_tracking);
    note_time(core, exec.caller.client, spent_ns);
    if !core.clients.monitors().is_empty() {
        let args: ArgsBuf = [&exec.spelling[..]].into_iter().collect();
        // A SELECT of the transaction has changed the copy of the client.
        let caller = Caller { db: exec.guest.as_ref().map_or(exec.caller.db, |guest| guest.db), ..exec.caller };
        let call = Call { command: exec.command, caller, slot: None, args: args.as_args() };
        monitor::feed(core, &call, exec.guest.as_ref().map(|guest| &guest.peer));
    }
}

/// Adds the time of this core's parts of a split transaction to that of EXEC. They have begun at `begun_ns`, and have just ended.
pub fn report_parts(core: &mut Core, client: ClientRef, begun_ns: u64) {
    let spent_ns = core.stats.last_instant_ns.saturating_sub(begun_ns);
    if let Some(exec) = table().find_by_own_name(b"exec") {
        core.stats.add_part(exec, spent_ns, core.view.config.latency_tracking);
    }
    note_time(core, client, spent_ns);
}

/// Tells the log of stalls and the latency monitor how long a transaction has held this core.
#[inline]
fn note_time(core: &mut Core, client: ClientRef, spent_ns: u64) {
    core.observed.stall_watch.note_transaction(client, spent_ns);
    if spent_ns >= core.observed.thresholds().slow_threshold_ns {
        core.note_latency("command", spent_ns);
    }
}

/// Refuses a transaction that has waited on the core that runs it.
pub fn refuse_late(core: &mut Core, exec: &Exec, error: &CommandError, output: &mut ReplyBuffer) {
    exec.end_watches(core);
    execute::refuse(core, Some(exec.command), error, output);
}

/// Whether a transaction has come to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ran {
    ToItsEnd,
    /// A script of it takes too long and stands still, and the transaction with it. [`go_on`] runs the rest of the queue.
    UpToScript,
    /// Its attempt has failed. Nothing has changed, and the output is of no use.
    Undone,
}

/// Runs all requests of a transaction, unless a key that its client watches was touched.
pub fn run(core: &mut Core, exec: &mut Exec, output: &mut ReplyBuffer) -> Ran {
    if exec.caller.is_slot_open
        && let Err(error) = routing::judge_transaction(core, &exec.caller, &exec.queue)
    {
        refuse_late(core, exec, &error, output);
        return Ran::ToItsEnd;
    }
    if !exec.watch_cores.is_empty() && !exec.end_watches(core) {
        write_aborted(core, exec, output);
        return Ran::ToItsEnd;
    }
    exec.caller.is_slot_open = false;
    Reply::new(output, exec.caller.resp).array(exec.queue.len());
    if exec.may_be_undone && attempt::lacks_keys(core, exec.caller.origin) {
        attempt::begin(core, exec.caller.tracks);
    }
    run_queue(core, exec, output, true)
}

/// Runs what is left of a transaction. Its changes are one unit of the journal.
pub fn go_on(core: &mut Core, exec: &mut Exec, output: &mut ReplyBuffer) -> Ran {
    run_queue(core, exec, output, false)
}

/// A read whose reply exceeds `maxmemory-work` aborts the transaction while that `has_only_read`. After the last write it
/// fails alone, and only beyond the hard limit. Between two writes it gets its memory, because the second one may remove
/// what it has read.
fn run_queue(core: &mut Core, exec: &mut Exec, output: &mut ReplyBuffer, mut has_only_read: bool) -> Ran {
    let last_write = exec.queue.iter().rposition(|queued| queued.command.spec().may_write());
    let mut is_aborted = false;
    core.running.guest = exec.guest.take();
    core.log.journal.begin_transaction();
    let dirty_before = core.keyspace.stats.dirty;
    exec.begun_ns.get_or_insert(core.stats.last_instant_ns);
    let mut queue = std::mem::take(&mut exec.queue);
    let stands_at = queue.iter_mut().enumerate().position(|(place, queued)| {
        core.scripting.follows_writes = exec.has_written || core.keyspace.stats.dirty != dirty_before;
        has_only_read &= queued.command.spec().flags.has(Flags::READONLY);
        let is_overrun = last_write < Some(place) && output.len_bytes() > core.memory.work.limit_bytes(Use::Unfailing);
        core.memory.work.begin_part(has_only_read || is_overrun);
        run_queued(core, exec, queued, output);
        is_aborted = core.memory.work.end_part() && has_only_read;
        if !exec.may_be_undone {
            // The values of later commands can use the memory.
            queued.release_arguments();
        }
        if memory_limit::reply_bytes_max(core, &exec.caller).is_some_and(|max_bytes| output.len_bytes() > max_bytes) {
            // The transaction runs to its end, but its client is closed.
            output.clear();
            core.effects.extend(exec.caller.wants_reply.then_some(Effect::Overran(exec.caller.client)));
        }
        is_aborted || core.scripting.parked.has_parked_script() || core.scripting.attempt.has_failed()
    });
    exec.queue = queue;
    core.scripting.follows_writes = false;
    if core.scripting.attempt.is_on() {
        attempt::end(core);
    }
    exec.has_written |= core.keyspace.stats.dirty != dirty_before;
    core.log.journal.end_transaction();
    exec.guest = core.running.guest.take();
    if core.scripting.attempt.take_undone() {
        exec.begun_ns = None;
        return Ran::Undone;
    }
    if is_aborted {
        output.clear();
        let error = discarded(&core.memory.work.refusal());
        execute::refuse(core, None, &error, output);
    }
    let Some(place) = stands_at.filter(|_| !is_aborted) else {
        report_end(core, exec);
        core.running.spare_queues.keep(std::mem::take(&mut exec.queue));
        return Ran::ToItsEnd;
    };
    exec.queue.drain(..=place);
    Ran::UpToScript
}

fn run_queued(core: &mut Core, exec: &Exec, queued: &Queued, output: &mut ReplyBuffer) {
    let mut call =
        Call { command: queued.command, caller: exec.caller, slot: queued.slot, args: queued.args.as_args() };
    let caller = &mut call.caller;
    caller.must_not_wait = true;
    // Otherwise the client may have gone on to its next requests, such as SELECT.
    if exec.uses_client
        && let Some(client) = core.own_client(exec.caller.client)
    {
        (caller.user, caller.db, caller.resp, caller.no_touch) = (client.user, client.db, client.resp, client.no_touch);
        caller.tracks |= client.tracks();
    }
    if core.scripting.attempt.is_on() && !attempt::allows(core, call.command, &call.args) {
        return;
    }
    if let Err(error) = admit_queued(core, &call) {
        return execute::refuse(core, Some(call.command), &error, output);
    }
    let expected = monitor::Expected::new(core, &call);
    if expected.is_some() {
        monitor::feed_script(core, &call, None);
    }
    match call.command.spec().run {
        RunKind::OnEveryCore | RunKind::OnFirstCoreAfterAll => execute::run_alone(core, &call, output),
        _ => {
            core.scripting.may_park = true;
            execute::run(core, &call, output);
            core.scripting.may_park = false;
            core.scripting.attempt.end_command(&core.memory, &core.keyspace);
        }
    }
    if let Some(expected) = expected {
        expected.feed(core, &call, None);
    }
}

/// Checks the rights for a queued command when its turn has come. The user may have changed since it was queued.
///
/// # Errors
/// The reply to that command. The rest of the transaction still runs.
#[inline]
pub fn admit_queued(core: &mut Core, call: &Call<'_>) -> Result<(), CommandError> {
    if core.view.accounts.trusts(call.caller.user) {
        return Ok(());
    }
    let request = Request::new(call.command, call.args, call.caller.db, &core.view.config);
    access::admit(core, &call.caller, &request, RefusalContext::Transaction).map_err(|denial| denial.error_at_exec())
}

/// Answers what is left of a transaction with this error.
pub fn refuse_rest(core: &mut Core, exec: &mut Exec, error: &CommandError, output: &mut ReplyBuffer) {
    exec.queue.drain(..).for_each(|queued| execute::refuse(core, Some(queued.command), error, output));
}

/// The gate refuses EXEC itself: its transaction is over, if there is one, and so are the watches. Returns what EXEC answers.
pub(super) fn refuse_exec(core: &mut Core, index: u32, error: &CommandError) -> CommandError {
    let client = &mut core.clients[index as usize];
    let transaction = client.transaction.take();
    let cores = std::mem::take(&mut client.watch_cores);
    let caller = client.caller(core.view.id);
    client.asking = false;
    client.watched_keys.clear();
    if !cores.is_empty() {
        core.effects.push(Effect::Unwatch { client: caller.client, cores });
    }
    // What the cluster has against it is said first, if this is an EXEC at all.
    let transaction =
        transaction.filter(|_| core.view.cluster.enabled && !matches!(error, CommandError::WrongArity(_)));
    let elsewhere = transaction.and_then(|mut transaction| plan(core, &caller, &mut transaction).err());
    elsewhere
        .unwrap_or_else(|| if matches!(error, CommandError::Redirect(_)) { error.clone() } else { discarded(error) })
}

/// What EXEC answers when it is refused with this.
pub fn discarded(error: &CommandError) -> CommandError {
    let line = error.line();
    let why = line.strip_prefix(b"ERR ").unwrap_or(&line);
    CommandError::Text([b"EXECABORT Transaction discarded because of: ", why].concat().into())
}
