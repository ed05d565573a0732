//! Blocking commands: a handler that finds nothing leaves its client waiting until a key gets what it wants.
//!
//! A handler is written as if it did not block. Where it finds nothing, it ends with `DataContext::wait` and writes no
//! reply. [`run`] turns that `Wait` into a waiter on each core that owns one of the keys (`waiters`), and marks the
//! keys. A change of a marked key makes it *ready*. After the command, or the whole transaction, the runtime calls [`serve`],
//! which runs the same handler again for the clients that have waited longest. The reply leaves as `Effect::Answer`.

use super::access;
use super::call::{Call, Caller};
use super::core::{Core, Effect};
use super::error::CommandError;
use super::execute;
use super::loans;
use super::routing::{self, Standing};
use super::rules::{self, Asked};
use super::spec::Flags;
use super::waiters::{Blocked, Nothing, Span, Waiter, no_files};
use super::write_log::Copies;
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::hash::HashSet;
use crate::base::slot::{Slot, key_slot};
use crate::keyspace::{Key, KeyInDb};
use crate::resp::{ArgsBuf, Reply, ReplyBuffer};

/// How much later a request is run again if the core may not write when its `Wait::retry_ms` is over.
const RETRY_DELAY_MS: u64 = 50;

/// Where a copy of a waiter is: on this core, or with a lender.
#[derive(Clone, Copy)]
struct At {
    owner: CoreId,
    index: usize,
}

impl At {
    fn own(core: &Core, index: usize) -> At {
        At { owner: core.keys_owner(), index }
    }

    fn get(self, core: &Core) -> &Waiter {
        &loans::blocked_of(core, self.owner).expect("the owner's keys are here")[self.index]
    }

    fn table(self, core: &mut Core) -> &mut Blocked {
        loans::users_of(core, self.owner).blocked
    }

    fn remove(self, core: &mut Core) -> Waiter {
        let users = loans::users_of(core, self.owner);
        users.blocked.remove(users.keyspace, self.index)
    }
}

/// Runs a command that may block, or is answered late. Returns false if it waits now, without a reply.
pub fn run(core: &mut Core, call: &Call<'_>, sequence: u32, output: &mut ReplyBuffer) -> bool {
    core.running.may_read_long = true;
    execute::run(core, call, output);
    core.running.may_read_long = false;
    if let Some(read) = core.running.long_read.take() {
        core.running.long_reads.admit(
            read,
            core.memory.ledger().next_ticket(),
            call,
            sequence,
            core.time.nanos.now_ns(),
        );
        return false;
    }
    if core.key_users.key_moves.admit(call, sequence) {
        return false;
    }
    let Some(mut wait) = core.running.wait.take() else { return true };
    let args = wait.request.take().unwrap_or_else(|| ArgsBuf::from(&call.args));
    let after = |delay_ms: u64| (core.time.clock.monotonic_us() / 1000).saturating_add(delay_ms);
    let (deadline_ms, retry_at_ms) = (wait.timeout.0.map(after), wait.retry_ms.map(after));
    let (command, caller, slot) = (call.command, call.caller, call.slot);
    let span = caller.needs_all_keys.then(|| Span::of(command.spec(), &call.args)).flatten();
    let owners: CoreSet = match &span {
        Some(span) => span.awaited.iter().map(|slot| core.view.owners.owner(*slot)).collect(),
        None => CoreSet::of(wait.keys.first().map_or(core.view.id, |key| loans::holder(core, key))),
    };
    let tables = owners.iter().filter_map(|owner| loans::blocked_of(core, owner));
    let arrival = 1 + tables.map(|table| table.last_arrival()).max().unwrap_or(0);
    let copy = span.map(|span| Box::new((span.clone(), span.awaited)));
    let mut waiter =
        Some(Waiter { command, caller, slot, args, sequence, wait, deadline_ms, retry_at_ms, arrival, copy });
    for owner in owners {
        let users = loans::users_of(core, owner);
        let copy = waiter.as_ref().and_then(|whole| whole.copy_for(|slot| users.owners.owner(slot) == owner));
        let copy = copy.or_else(|| waiter.take()).expect("a waiter with one slot has one owner");
        users.blocked.add(users.keyspace, copy, users.owners);
    }
    false
}

/// Data were loaded: everybody who waits is looked at as if all keys had changed.
pub fn look_again(core: &mut Core) {
    core.key_users.blocked.make_all_ready();
}

/// Serves the clients that wait for keys that have changed, the earliest first, until none can be served. A key whose
/// waiters need keys that are not here is left for a loan. Nobody is served while data are loaded: they may be from the past.
pub fn serve(core: &mut Core) {
    if core.view.replication.is_failing_over && core.view.replication.role.is_replica() && !core.view.disk.loading {
        // The new primary has written, so it has taken over. Nothing must be popped here.
        dismiss_waiters(core);
    }
    // Keys may have expired while the command that made them ready took its time.
    core.read_clock();
    while let Some(place) = core.key_users.blocked.pop_ready() {
        let owner = loans::holder(core, &place.1);
        if loans::has_ties(core) && !loans::here(core).includes(partners(core, &[key_slot(&place.1)])) {
            loans::users_of(core, owner).blocked.leave_unserved(place);
            continue;
        }
        let line = loans::users_of(core, owner).blocked.take_line(&place);
        if !core.view.disk.loading {
            let mut exhausted = HashSet::default();
            line.into_iter().for_each(|index| offer_key(core, At { owner, index }, &place, &mut exhausted));
        }
    }
}

/// Serves a waiter of the ready key at `place`, if that has what it waits for. `exhausted` are the values of
/// `Wait::group` for which the key has been found to have nothing more.
fn offer_key(core: &mut Core, copy: At, place: &KeyInDb, exhausted: &mut HashSet<Box<[u8]>>) {
    let Some(home) = home_of(core, copy) else { return };
    let is_exhausted = home.get(core).wait.group.as_ref().is_some_and(|group| exhausted.contains(group));
    // Only while slots move can the same key send one waiter away, and not the one before it.
    if is_exhausted
        && home.get(core).slot.is_none_or(|slot| !core.view.cluster.enabled || core.view.cluster.is_settled_here(slot))
    {
        return;
    }
    let kind = core.keyspace.kind_of(place.0, Key::new(&place.1));
    let waiter = home.get(core);
    if let Some(redirection) = redirection(core, waiter, kind.is_none()) {
        refuse(core, home, &redirection);
    } else if kind == Some(waiter.wait.kind) || waiter.wait.or_removed {
        match serve_one(core, home) {
            Turn::Over => {}
            Turn::FoundNothing => exhausted.extend(home.get(core).wait.group.clone()),
            Turn::Locked => copy.table(core).put_off(place.clone()),
        }
    }
}

/// What has become of a waiter whose key was ready.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    /// Its wait has ended, or its client is about to be closed.
    Over,
    FoundNothing,
    /// MIGRATE or RESTORE has locked one of its keys.
    Locked,
}

/// The home of the waiter that has this copy. `None` if the wait has ended.
fn home_of(core: &Core, copy: At) -> Option<At> {
    let waiter = loans::blocked_of(core, copy.owner)?.get(copy.index)?;
    let Some((span, _)) = waiter.copy.as_deref() else { return Some(copy) };
    let owner = core.view.owners.owner(span.home);
    Some(At { owner, index: loans::blocked_of(core, owner)?.find(waiter.caller.client.id, waiter.sequence)? })
}

/// Returns the error that sends a waiter after its keys, if they have moved to another node since it began to wait.
/// `is_key_gone` tells of the key that has just changed.
fn redirection(core: &Core, waiter: &Waiter, is_key_gone: bool) -> Option<CommandError> {
    if !core.view.cluster.enabled {
        // The new primary's first writes may arrive before the end of FAILOVER is published.
        return slot_or_role_redirection(core, waiter);
    }
    // XREADGROUP needs all its keys. The other commands can wait while any of their keys is here.
    let needs_all_keys = waiter.wait.or_removed;
    let slot = waiter.slot.filter(|_| is_key_gone || needs_all_keys)?;
    if core.view.cluster.is_settled_here(slot) {
        return None;
    }
    let args = waiter.args.as_args();
    let error = routing::judge_call(core, &waiter.caller, Some(slot), waiter.command.spec(), &args).err()?;
    (needs_all_keys || matches!(error, CommandError::Ask { .. } | CommandError::Moved { .. })).then_some(error)
}

/// Runs a waiter's request again.
fn serve_one(core: &mut Core, home: At) -> Turn {
    let args = std::mem::take(home.table(core).args_mut(home.index));
    let waiter = home.get(core);
    let call = Call { command: waiter.command, caller: waiter.caller, slot: waiter.slot, args: args.as_args() };
    let is_locked = core.key_users.active_key_moves().any(|moves| moves.holds(&call));
    // What is taken for a client that has gone would be lost.
    let turn = if is_locked {
        Turn::Locked
    } else if (core.view.facts.has_gone)(call.caller.descriptor) {
        core.effects.push(Effect::Gone(call.caller.client));
        Turn::Over
    } else if run_again(core, home, &call) {
        return Turn::Over;
    } else {
        Turn::FoundNothing
    };
    *home.table(core).args_mut(home.index) = args;
    turn
}

/// Returns true if the wait has ended.
fn run_again(core: &mut Core, home: At, call: &Call<'_>) -> bool {
    let mut reply = Box::new(ReplyBuffer::new());
    if let Err(error) = access::admit_again(core, call) {
        execute::refuse(core, Some(call.command), &error, &mut reply);
        answer(core, home, reply, false);
        return true;
    }
    core.begin_requests();
    let effects_before = core.effects.len();
    execute::run(core, call, &mut reply);
    if let Some(wait) = core.running.wait.take() {
        let now_ms = core.time.clock.monotonic_us() / 1000;
        home.table(core).set_retry(home.index, wait.retry_ms.map(|retry_ms| now_ms.saturating_add(retry_ms)));
        return false;
    }
    answer(core, home, reply, true);
    // The reply comes before what the command tells its own client, as it does for one that did not wait.
    core.effects[effects_before..].rotate_right(1);
    true
}

/// Ends a wait with a reply. `has_run` is false for a timeout or a refusal.
fn answer(core: &mut Core, home: At, reply: Box<ReplyBuffer>, has_run: bool) {
    let (to, sequence) = end(core, home);
    core.effects.push(Effect::Answer { to, sequence, reply, has_run });
}

/// Removes a waiter with its copies. Returns its client and its sequence number.
fn end(core: &mut Core, home: At) -> (ClientRef, u32) {
    let Waiter { caller: Caller { client, .. }, sequence, copy, .. } = home.remove(core);
    let others =
        copy.map_or_else(CoreSet::default, |copy| copy.0.owners(&core.view.owners)).without(CoreSet::of(home.owner));
    for owner in others {
        match loans::here(core).contains(owner) {
            true => remove_copy(core, owner, client.id, sequence),
            false => core.effects.push(Effect::EndWait { owner, client_id: client.id, sequence }),
        }
    }
    (client, sequence)
}

/// Removes the copy that `owner` has of a wait which has ended.
pub fn remove_copy(core: &mut Core, owner: CoreId, client_id: u64, sequence: u32) {
    if let Some(index) = loans::users_of(core, owner).blocked.find(client_id, sequence) {
        At { owner, index }.remove(core);
    }
}

/// Ends the waits whose time is over, and runs those requests again whose `Wait::retry_ms` is over.
pub fn time_out(core: &mut Core) {
    let now_ms = core.time.clock.monotonic_us() / 1000;
    while let Some(index) = core.key_users.blocked.overdue(now_ms) {
        nothing_came(core, index);
    }
    // Such a request may write.
    let is_paused = core.is_handing_over() || core.stalls.is_paused(Clock::read().unix());
    let must_wait = is_paused || core.scripting.parked.is_busy() || core.view.disk.loading;
    while let Some(index) = core.key_users.blocked.due_retry(now_ms) {
        core.key_users.blocked.set_retry(index, must_wait.then_some(now_ms + RETRY_DELAY_MS));
        let waiter = &core.key_users.blocked[index];
        if let Some(key) = waiter.wait.keys.first().filter(|_| !must_wait) {
            let place = (usize::from(waiter.caller.db), Box::from(key.as_slice()));
            core.key_users.blocked.make_ready(place);
            serve(core);
        }
    }
}

fn nothing_came(core: &mut Core, index: usize) {
    count_copies(core, index);
    let waiter = &core.key_users.blocked[index];
    let mut reply = Box::new(ReplyBuffer::new());
    let nothing = match waiter.wait.nothing {
        Nothing::Null | Nothing::NullArray => Nothing::NullArray,
        counts => counts,
    };
    nothing.write(&mut Reply::new(&mut reply, waiter.caller.resp));
    let (command, client) = (waiter.command, waiter.caller.client);
    if !waiter.wait.keys.is_empty() {
        core.dependencies().note_read(client, None);
    }
    core.stats.called(command, 0, false, false);
    answer(core, At::own(core, index), reply, false);
}

/// All that the cores had recorded when a client began WAITAOF is on this node's disk. Without `has_files` it never will be.
pub fn is_safe(core: &mut Core, client_id: u64, has_files: bool) {
    let Some(index) = core.key_users.blocked.index_of(client_id) else { return };
    let Some(wait) = core.key_users.blocked.copies_mut(index) else { return };
    if !wait.lacks_file() {
        return;
    }
    if !has_files {
        return refuse(core, At::own(core, index), &no_files());
    }
    wait.copies.is_synced_here = true;
    if count_copies(core, index) {
        nothing_came(core, index);
    }
}

/// Ends the waits of WAIT and WAITAOF for which there are enough copies now.
pub fn recount_copies(core: &mut Core) {
    for index in core.key_users.blocked.waiting_for_copies() {
        if count_copies(core, index) {
            nothing_came(core, index);
        }
    }
}

/// Updates the counts of a waiter of WAIT or WAITAOF. Returns true if they suffice.
fn count_copies(core: &mut Core, index: usize) -> bool {
    let Some(wait) = core.key_users.blocked.copies_mut(index) else { return false };
    let copies = core.log.copies_of(wait.lsn, &core.view);
    let stays_synced = wait.copies.is_synced_here && core.view.records_in_files();
    wait.copies = Copies { is_synced_here: copies.is_synced_here || stays_synced, ..copies };

    wait.is_over()
}

/// CLIENT UNBLOCK: ends the wait of a client as if its time were over, or with an error. False when it does not wait here.
pub fn unblock(core: &mut Core, client_id: u64, with_error: bool) -> bool {
    let index = core.key_users.blocked.index_of(client_id);
    let Some(index) = index.filter(|index| core.key_users.blocked[*index].is_home()) else { return false };
    if with_error {
        let error = CommandError::text_static("UNBLOCKED client unblocked via CLIENT UNBLOCK");
        refuse(core, At::own(core, index), &error);
    } else {
        nothing_came(core, index);
    }
    true
}

/// Ends the waits for keys that another node serves now. Their clients get the redirection and keep their connections.
pub fn redirect(core: &mut Core) {
    // During FAILOVER, the other node may still be a replica. It would send the clients back.
    if core.view.cluster.is_closed || !core.view.cluster.enabled && core.view.replication.holds_writes {
        return;
    }
    let redirected: Vec<(At, CommandError)> =
        homes(core).filter_map(|home| Some((home, slot_or_role_redirection(core, home.get(core))?))).collect();
    redirected.into_iter().for_each(|(home, error)| refuse(core, home, &error));
}

/// The homes of all waiters on this core and its lenders.
fn homes(core: &Core) -> impl Iterator<Item = At> {
    loans::here(core).iter().flat_map(move |owner| {
        let waiters = loans::blocked_of(core, owner).into_iter().flat_map(Blocked::iter);
        waiters.filter(|(_, waiter)| waiter.is_home()).map(move |(index, _)| At { owner, index })
    })
}

/// Returns the error that sends a waiter to the node that serves it now: the slot's owner, or this node's primary.
fn slot_or_role_redirection(core: &Core, waiter: &Waiter) -> Option<CommandError> {
    let (key, spec, args) = (waiter.wait.keys.first()?, waiter.command.spec(), &waiter.args.as_args());
    match core.view.cluster.enabled {
        // All keys have the same slot.
        true => routing::judge_waiter(core, key_slot(key), Standing::of_call(&waiter.caller, spec, args)).err(),
        false => rules::redirection(core, Asked { spec, args, queue: &[] }, waiter.caller.routing),
    }
}

/// Ends a wait with an error.
fn refuse(core: &mut Core, home: At, error: &CommandError) {
    let mut reply = Box::new(ReplyBuffer::new());
    let command = home.get(core).command;
    core.stats.called(command, 0, true, false);
    execute::refuse(core, None, error, &mut reply);
    answer(core, home, reply, false);
}

/// The node has become a replica. Ends the waits that a replica cannot serve and that [`redirect`] will not end. Their
/// clients get UNBLOCKED and are closed, so that they look for the primary.
///
/// During FAILOVER they go on waiting, because the node may become the primary again. Call this again when it has ended.
pub fn on_demotion(core: &mut Core) {
    if !core.view.replication.is_failing_over {
        dismiss_waiters(core);
    }
}

fn dismiss_waiters(core: &mut Core) {
    let can_stay = |waiter: &Waiter| match core.view.cluster.enabled {
        _ if waiter.wait.keys.is_empty() => false,
        true => !waiter.command.spec().flags.has(Flags::WRITE),
        false => waiter.caller.routing.follows_redirects(),
    };
    for home in homes(core).filter(|home| !can_stay(home.get(core))).collect::<Vec<At>>() {
        // Before the reply, so that no later request of the client runs.
        core.effects.push(Effect::Dismiss(home.get(core).caller.client));
        refuse(core, home, &CommandError::STATE_CHANGED);
    }
}

/// Ends the wait of a client that is leaving, without a reply. Returns true if its home was here.
pub fn forget(core: &mut Core, client_id: u64) -> bool {
    let mut was_home = false;
    for owner in loans::here(core) {
        let Some(index) = loans::users_of(core, owner).blocked.index_of(client_id) else { continue };
        if (At { owner, index }).get(core).is_home() {
            end(core, At { owner, index });
            was_home = true;
        }
    }
    was_home
}

/// The cores whose keys are needed to serve the waiters of these slots, and the waiters that those serve in turn.
/// Only the ties of this core and of its lenders are known, so the answer may grow once the result has been borrowed.
pub fn partners(core: &Core, slots: &[Slot]) -> CoreSet {
    let (mut cores, mut seen, mut targets) = (CoreSet::default(), HashSet::default(), Vec::new());
    let mut named = slots.iter().copied();
    while let Some(slot) = named.next().or_else(|| targets.pop()) {
        let Some((tied_cores, tied_targets)) =
            loans::blocked_of(core, core.view.owners.owner(slot)).and_then(|own| own.tie_of(slot))
        else {
            continue;
        };
        cores.extend(tied_cores);
        if cores == core.view.slot_cores() {
            break;
        }
        targets.extend(tied_targets.filter(|target| seen.insert(*target)));
    }
    cores
}
