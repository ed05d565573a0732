//! Work that has left its connection: it has crossed to this core, or has waited here.
//!
//! The gate has accepted the work by the state of the node at that moment. [`CoreServer::admit`] checks it again by the
//! same rules (`gate::late`). Then it runs, is refused, or waits.

use super::message::Departure;
use super::waits::Until;
use super::{CoreServer, needs};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::engine::access;
use crate::engine::call::{Call, Caller, OwnedCall};
use crate::engine::client::Endpoint;
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::gate::late;
use crate::engine::large_writes;
use crate::engine::placement;
use crate::engine::span;
use crate::engine::spec::CommandSpec;
use crate::engine::spec::{Flags, Group, Trait};
use crate::engine::transactions::Exec;
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::engine::{blocking, keys, loans, transactions};
use crate::keyspace::Key;
use crate::resp::{Args, ReplyBuffer};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::relocation;
use crate::runtime::features::replication::throttle;

/// What a client wants a core to do.
pub enum Work {
    Call {
        call: Box<OwnedCall>,
        sequence: u32,
        /// The client's address, if there are monitors and the client is on another core.
        peer: Option<Box<Endpoint>>,
    },
    Exec {
        exec: Box<Exec>,
        sequence: u32,
    },
    /// This core's share of a command of all cores. The core `to` gathers the shares under the number `gather`.
    /// Without that, nobody waits for the share.
    Share {
        call: Box<OwnedCall>,
        to: CoreId,
        gather: Option<u32>,
    },
}

/// What must happen before a core can run some work.
enum Lack {
    /// Other cores lend it their keys.
    Loan,
    /// These slots move to core 0. MIGRATE needs its keys for longer than a loan lasts.
    Slots(Vec<Slot>),
}

impl Work {
    pub fn call(call: &Call<'_>, sequence: u32) -> Work {
        Work::Call { call: Box::new(OwnedCall::new(call)), sequence, peer: None }
    }

    pub(super) fn caller(&self) -> &Caller {
        match self {
            Work::Call { call, .. } | Work::Share { call, .. } => &call.caller,
            Work::Exec { exec, .. } => &exec.caller,
        }
    }

    pub fn client(&self) -> ClientRef {
        self.caller().client
    }

    /// The row and the arguments of each command of the work.
    pub fn commands(&self) -> impl Iterator<Item = (&CommandSpec, Args<'_>)> {
        let (call, queue) = match self {
            Work::Call { call, .. } | Work::Share { call, .. } => (Some((call.command, &call.args)), &[][..]),
            Work::Exec { exec, .. } => (None, &exec.queue[..]),
        };
        let all = call.into_iter().chain(queue.iter().map(|queued| (queued.command, &queued.args)));
        all.map(|(command, args)| (command.spec(), args.as_args()))
    }

    /// Lets the work wait for a loan of all the keys that it may use.
    pub fn ask_for_all_keys(&mut self) {
        match self {
            Work::Call { call, .. } | Work::Share { call, .. } => call.caller.needs_all_keys = true,
            Work::Exec { exec, .. } => exec.caller.needs_all_keys = true,
        }
    }

    /// Where the reply goes. `None` for a share.
    pub fn target(&self) -> Option<ReplyTarget> {
        let (Work::Call { sequence, .. } | Work::Exec { sequence, .. }) = *self else { return None };
        Some(ReplyTarget { client: self.client(), sequence })
    }

    /// Whether this is a write of another node to a slot that is moving here.
    pub fn is_import(&self) -> bool {
        self.caller().origin.is_migration()
    }

    /// Whether the work uses keys of these slots, or depends on watches of such keys.
    pub fn concerns(&self, core: &Core, slots: &SlotSet) -> bool {
        let is_among = |slot: Option<Slot>| slot.is_some_and(|slot| slots.contains(slot));
        match self {
            // The gate has let later requests follow it, which would not wait for its loan.
            _ if self.caller().needs_all_keys && !core.view.are_slots_spread() => !slots.is_empty(),
            // Only core 0 is sure to keep slots, and to borrow for its work.
            _ if self.caller().needs_all_keys && core.view.id != CoreId::FIRST => true,
            Work::Call { call, .. } if call.caller.needs_all_keys => false,
            // The fast path lets keys of several slots pass while these are not spread.
            Work::Call { call, .. } if call.slot.is_none() => self.is_for_keys() && !slots.is_empty(),
            Work::Call { call, .. } => is_among(call.slot),
            Work::Exec { exec, .. } => {
                exec.queue.iter().any(|queued| is_among(queued.slot))
                    || core.key_users.watches.has_keys_in(exec.caller.client.id, slots)
            }
            Work::Share { .. } => true,
        }
    }

    /// Asks a snapshot to save the values first that the work waits for, and makes the work independent of its client,
    /// which may go meanwhile.
    pub fn prepare_to_wait(&mut self, core: &mut Core) {
        self.unsaved_keys(core).into_iter().for_each(|(db, key)| core.keyspace.hurry_snapshot(db, key));
        self.prepare_to_leave(core);
    }

    /// Makes the work independent of its client, if that is on this core.
    pub fn prepare_to_leave(&mut self, core: &mut Core) {
        match self {
            Work::Exec { exec, .. } => exec.copy_client(core),
            Work::Call { call, peer: peer @ None, .. } if !core.clients.monitors().is_empty() => {
                *peer = core.own_client(call.caller.client).map(|own| Box::new(own.peer.clone()));
            }
            Work::Call { .. } | Work::Share { .. } => {}
        }
    }

    /// Whether work that waits for `until` must still run although its client is leaving. If so, removes the parts of
    /// it that need the client.
    pub fn survives(&mut self, departure: Departure, until: Until) -> bool {
        // Redis serves nobody during MIGRATE or a script. So it would have run the work before it read a CLIENT KILL.
        let precedes_kill = matches!(
            until,
            Until::KeysAreUnlocked | Until::ScriptEnds | Until::DetourEnds | Until::RerunEnds | Until::SlotsHaveMoved
        );
        match (self, departure) {
            // Other cores have done their shares.
            (Work::Share { .. }, _) | (_, Departure::Reset) => true,
            // So have the other pieces of its transaction.
            (Work::Call { call, .. }, _) if call.caller.must_not_wait && call.caller.needs_all_keys => true,
            (_, Departure::Killed) if !precedes_kill => false,
            (Work::Call { call, .. }, _) if call.as_call().may_block() => false,
            (_, Departure::InputEnded) => true,
            (Work::Call { call, .. }, _) => call.command.spec().may_write(),
            (Work::Exec { exec, .. }, _) => {
                exec.client_has_left();
                // The watches end with the client, so nothing could abort the transaction.
                exec.watch_cores.is_empty()
            }
        }
    }

    /// Whether the work concerns only keys of this core. Other work involves all cores, which count on it to begin in
    /// the order in which it was sent.
    fn is_for_keys(&self) -> bool {
        match self {
            Work::Call { call, .. } => call.command.spec().run.is_for_owner(),
            Work::Exec { .. } => true,
            Work::Share { .. } => false,
        }
    }

    /// Whether the work must take effect at its place in the order if its client is pinned.
    pub fn keeps_place(&self) -> bool {
        self.is_for_keys() && !matches!(self, Work::Call { call, .. } if call.as_call().may_wait())
    }

    /// Whether this is a share of a command that begins or ends subscriptions.
    pub fn is_subscription(&self) -> bool {
        matches!(self, Work::Share { call, .. } if call.command.spec().is_subscription())
    }

    pub fn may_write(&self) -> bool {
        match self {
            Work::Call { call, .. } | Work::Share { call, .. } => call.command.spec().may_write(),
            Work::Exec { exec, .. } => exec.may_write(),
        }
    }

    /// The size of the requests that the work writes with. 0 if it must run at once.
    fn deferrable_write_bytes(&self) -> usize {
        let may_defer = !self.caller().must_not_wait && self.is_for_keys() && self.may_write();
        if may_defer { self.commands().map(|(_, args)| args.wire_bytes()).sum() } else { 0 }
    }

    /// The keys that the work changes and for which a snapshot lacks room, with their databases.
    fn unsaved_keys(&self, core: &Core) -> Vec<(usize, Key<'_>)> {
        let db = self.caller().db;
        match self {
            _ if !large_writes::may_wait(core, self.caller()) => Vec::new(),
            Work::Call { call, .. } => {
                large_writes::awaited_keys(core, [(db, call.command.spec(), call.args.as_args())])
            }
            Work::Exec { exec, .. } => large_writes::awaited_keys(
                core,
                exec.queue.iter().map(|one| (db, one.command.spec(), one.args.as_args())),
            ),
            Work::Share { .. } => Vec::new(),
        }
    }

    /// Whether the work must wait for a suspended script. Other work gets BUSY then, or does not disturb the script.
    fn follows_script(&self, core: &Core, has_waited: bool) -> bool {
        // The steps of a migration count on its writes having run.
        let is_held =
            core.scripting.parked.holds_requests() && !(self.is_import() && matches!(self, Work::Call { .. }));
        let Work::Share { call, .. } = self else {
            return has_waited || is_held || core.scripting.parked.is_busy_with(core.view.id, self.client().id);
        };
        // A share that changes something cannot be refused, because other cores have done theirs.
        let spec = call.command.spec();
        let changes_script = spec.flags.has(Flags::WRITE) || spec.group == Group::Scripting;
        // DEBUG would see only the first writes of the script.
        let sees_half = spec.has(Trait::Debugs) && core.scripting.parked.is_any_script_half_done();
        let gets_busy = is_held && self.judge(core).is_err();
        (changes_script || sees_half || gets_busy) && !spec.flags.has(Flags::ALLOW_BUSY)
    }

    /// Whether a pause holds work that has waited. A pause begins when all work between the cores has run, but does not
    /// wait for such work. No pause holds an import: two nodes that move slots to each other would wait for each other.
    fn is_paused(&self, core: &Core) -> bool {
        if self.is_import() {
            return false;
        }
        let writes = self
            .commands()
            .any(|(spec, args)| spec.may_write() && !(spec.runs_script() && core.scripting.only_reads(spec, &args)));
        let reads = |spec: &CommandSpec| spec.flags.has(Flags::READONLY) || spec.runs_script();
        // With an in-sync set, a read must not show old values of slots that their target already serves.
        let may_be_stale = core.log.is_sync_primary() && self.commands().any(|(spec, _)| reads(spec));
        core.stalls.pauses_late(writes, core.time.clock.unix())
            || (writes || may_be_stale) && core.view.migration.held.is_some()
    }

    /// Whether MIGRATE or RESTORE has locked keys that the work needs.
    pub fn is_locked(&self, core: &Core) -> bool {
        match self {
            Work::Call { call, .. } => core.key_users.active_key_moves().any(|moves| moves.holds(&call.as_call())),
            Work::Exec { exec, .. } => {
                core.key_users.active_key_moves().any(|moves| moves.holds_transaction(&exec.queue))
            }
            Work::Share { .. } => false,
        }
    }

    /// What else the work must wait for, if the gate's rules accept it. With `is_behind`, pinned requests wait for keys.
    fn obstacle(&self, core: &Core, has_waited: bool, is_behind: bool) -> Option<Until> {
        if matches!(self, Work::Share { .. }) {
            return None;
        }
        let is_locked = self.is_locked(core) || is_behind && self.is_for_keys();
        match () {
            () if has_waited && self.is_paused(core) => Some(Until::PauseEnds),
            // Another core does not tell this one when it unlocks keys.
            () if is_locked && core.key_users.is_borrowing() => Some(Until::NextTick),
            () if is_locked => Some(Until::KeysAreUnlocked),
            () => (!self.unsaved_keys(core).is_empty()).then_some(Until::ValuesAreSaved),
        }
    }

    /// The cores whose keys the work uses, watches, or needs for the blocked clients that it may serve. `None` if it may use
    /// any key, or more than keys.
    pub fn owners(&self, core: &Core) -> Option<CoreSet> {
        let (slots, mut owners) = match self {
            Work::Call { call, .. } => {
                (placement::slots_of(core, call.command.spec(), &call.args.as_args())?, CoreSet::default())
            }
            // Its script may have become known since, and have a proof. It runs as an attempt all the same without all keys.
            Work::Exec { exec, .. } if exec.may_be_undone => return None,
            Work::Exec { exec, .. } => (transactions::slots_of(core, &exec.queue)?, exec.watch_cores),
            Work::Share { .. } => return None,
        };
        slots.iter().for_each(|slot| owners.insert(core.view.owners.owner(*slot)));
        if self.caller().needs_all_keys {
            self.commands().for_each(|(spec, args)| owners.extend(span::linked_owners(core, spec, &args)));
        }
        if self.may_write() && loans::has_ties(core) {
            owners.extend(blocking::partners(core, &slots));
        }
        Some(owners.common(core.view.slot_cores()))
    }

    /// Whether the work may begin a compaction rule between two slots (`cores::linked_slots`).
    fn may_link(&self, core: &Core) -> bool {
        let may_link = |(spec, args)| match self.caller().needs_all_keys || core.key_users.is_borrowing() {
            true => span::may_link(core, spec, &args),
            false => span::restores_series(core, spec, &args),
        };
        core.view.are_slots_spread() && !matches!(self, Work::Share { .. }) && self.commands().any(may_link)
    }

    /// Whether this is a command on a time series that has got a rule to another slot while the command has waited.
    fn has_new_links(&self, core: &Core) -> bool {
        let Work::Call { call, .. } = self else { return false };
        let (spec, args) = (call.command.spec(), call.args.as_args());
        !call.caller.needs_all_keys
            && span::reaches_linked_keys(spec, &args)
            && call.slot.is_some_and(|slot| !span::are_links_within(core, spec, &args, slot))
    }

    /// What this core lacks to run the work.
    fn lack(&self, core: &Core) -> Option<Lack> {
        let are_here = |owners: CoreSet| loans::here(core).includes(owners);
        if !self.caller().needs_all_keys {
            let may_serve =
                loans::has_ties(core) && self.is_for_keys() && self.may_write() && !self.caller().must_not_wait;
            return (may_serve && !self.owners(core).is_none_or(are_here)).then_some(Lack::Loan);
        }
        if !core.view.are_slots_spread() {
            return None;
        }
        if let Work::Call { call, .. } = self
            && call.command.spec().flags.has(Flags::LATE)
        {
            // A request with wrong keys fails by itself.
            let slots: Vec<Slot> = keys::named(call.command.spec(), &call.args.as_args()).map(key_slot).collect();
            return slots
                .iter()
                .any(|slot| core.view.owners.owner(*slot) != core.view.id)
                .then_some(Lack::Slots(slots));
        }
        (!are_here(self.owners(core).unwrap_or(core.view.slot_cores()))).then_some(Lack::Loan)
    }

    /// Applies the gate's rules again. Returns whether the slot is moving between nodes.
    pub fn judge(&self, core: &Core) -> Result<bool, CommandError> {
        match self {
            Work::Call { call, .. } => late::judge_call(core, &call.as_call()),
            Work::Exec { exec, .. } => late::judge_transaction(core, exec, false),
            Work::Share { call, .. } => late::judge_share(core, &call.as_call()).map(|()| false),
        }
    }
}

/// Whether a call may have to wait for keys: those of other cores, those that MIGRATE or RESTORE has locked, or
/// those that a snapshot has to save first.
#[inline]
fn awaits_keys(core: &Core, call: &Call<'_>) -> bool {
    call.caller.needs_all_keys && core.view.are_slots_spread()
        || core.view.are_slots_spread() && span::restores_series(core, call.command.spec(), &call.args)
        || loans::has_ties(core) && call.command.spec().may_write()
        || core.key_users.key_moves.is_active() && core.key_users.key_moves.holds(call)
        || large_writes::may_wait(core, &call.caller)
            && !large_writes::awaited_keys(core, [(call.caller.db, call.command.spec(), call.args)]).is_empty()
}

impl CoreServer {
    /// Whether `admit` may let this call wait although the gate has accepted it.
    #[inline]
    pub(super) fn may_hold(&self, call: &Call<'_>) -> bool {
        let spec = call.command.spec();
        awaits_keys(&self.core, call)
            || self.lending.has_work_of(call.caller.client) && spec.run.is_for_owner()
            || self.lending.reruns.holds(call.caller.client) && spec.run.is_for_owner()
            || self.core.memory.work.screens_requests() && spec.run.is_for_owner()
            || spec.runs_script() && self.core.memory.work.screens_scripts()
            || self.backlog.is_stalled() && spec.run.is_for_owner()
            || throttle::defers_write(self, call.caller.client.id, || call.args.wire_bytes())
                && spec.run.is_for_owner()
                && spec.may_write()
    }

    /// Runs the work, refuses it, or lets it wait. `has_waited` is true if it has waited on this core before.
    pub(super) fn admit(&mut self, mut work: Work, has_waited: bool) {
        if work.has_new_links(&self.core) {
            work.ask_for_all_keys();
        }
        if self.lending.reruns.holds(work.client()) && work.is_for_keys() {
            return self.replies().hold(work, Until::RerunEnds);
        }
        let is_queued = self.lending.has_work_of(work.client()) && work.target().is_some();
        // The next loan has a later place. At the barrier, no request is on its way.
        let is_early = work.may_link(&self.core)
            && !self.mesh.order.linked_slots().ask_to_link(self.backlog.place_ns)
            && !self.core.running.is_at_barrier();
        let (caller, lack) =
            (*work.caller(), if is_queued || is_early { Some(Lack::Loan) } else { work.lack(&self.core) });
        if let Some(wait) = self.waits.get(caller.client.id) {
            // All cores wait for work at the barrier.
            let may_slow_down = work.is_for_keys() && !self.core.running.is_at_barrier() && lack.is_none();
            // A disk that stalls stops no reads.
            let may_slow_down = may_slow_down && (wait.until != Until::WritesHaveRoom || work.may_write());
            if !wait.work.is_empty() || wait.until.is_backpressure() && !wait.is_over() && may_slow_down {
                let until = wait.until;
                return self.replies().hold(work, until);
            }
        }
        if let Some(lack) = lack {
            return self.await_keys(work, lack);
        }
        if self.core.scripting.parked.is_busy()
            && work.follows_script(&self.core, has_waited && !self.core.key_users.is_borrowing())
        {
            return self.replies().hold(work, Until::ScriptEnds);
        }
        // As at the gate, not even a refusal ends the wait for CLIENT PAUSE.
        let is_by_client = has_waited && self.core.stalls.is_paused_by_client(self.core.time.clock.unix());
        if is_by_client && work.target().is_some() && work.is_paused(&self.core) {
            return self.replies().hold(work, Until::PauseEnds);
        }
        let verdict = work.judge(&self.core);
        if matches!(verdict, Err(CommandError::Loading))
            && self.core.view.disk.is_load_awaited(self.core.time.clock.monotonic_us())
            && work.is_for_keys()
            && !caller.must_not_wait
        {
            return self.replies().hold(work, Until::PauseEnds);
        }
        let is_behind = self.backlog.is_stalled() && !self.core.is_under_script() && !self.core.running.is_at_barrier();
        if let Some(until) = verdict.as_ref().ok().and_then(|_| work.obstacle(&self.core, has_waited, is_behind)) {
            return self.replies().hold(work, until);
        }
        let may_defer =
            !has_waited && verdict.is_ok() && !self.core.running.is_at_barrier() && !self.core.key_users.is_borrowing();
        if may_defer && throttle::defers_write(self, caller.client.id, || work.deferrable_write_bytes()) {
            return self.replies().hold(work, Until::WritesAreAllowed);
        }
        match needs::is_screened(self, &work) {
            true => needs::run_or_hold(self, work, verdict),
            false => self.run_judged(work, verdict),
        }
    }

    /// Lets work wait until this core has the keys that it lacks.
    fn await_keys(&mut self, mut work: Work, lack: Lack) {
        match lack {
            Lack::Loan => {
                work.prepare_to_wait(&mut self.core);
                return self.lending.push(work);
            }
            Lack::Slots(slots) => relocation::gathering::gather_slots(self, &slots),
        }
        self.replies().hold(work, Until::SlotsHaveMoved);
    }

    /// Runs or refuses work, and does the step after it. `verdict` is that of `Work::judge`.
    pub(super) fn run_judged(&mut self, work: Work, verdict: Result<bool, CommandError>) {
        self.mesh.take_filled();
        let (caller, may_write) = (*work.caller(), work.may_write());
        self.run_work(work, verdict);
        self.after_request(&caller, may_write);
    }

    /// Runs or refuses work that must not wait. The caller carries out the effects.
    pub(super) fn run_at_once(&mut self, work: Work) {
        let verdict = work.judge(&self.core);
        self.run_work(work, verdict);
    }

    /// `verdict` is that of `Work::judge`.
    fn run_work(&mut self, work: Work, verdict: Result<bool, CommandError>) {
        match work {
            Work::Call { mut call, sequence, peer } => {
                // The gate has accepted a split request as a whole. The cores learn of a changed user at different times.
                let may_run = |is_open| match self.core.log.journal.ordering.is_in_part() {
                    true => Ok(is_open),
                    false => access::admit_again(&mut self.core, &call.as_call()).map(|()| is_open),
                };
                match verdict.and_then(may_run) {
                    Ok(is_slot_open) => {
                        call.caller.is_slot_open = is_slot_open;
                        self.run_call(&call.as_call(), sequence, peer.as_deref());
                    }
                    Err(error) => self.refuse_call(&call.as_call(), sequence, &error),
                }
            }
            Work::Exec { exec, sequence } => self.run_exec(exec, sequence, verdict),
            Work::Share { call, to, gather } => self.run_asked_share(&call.as_call(), verdict.err(), to, gather),
        }
    }

    #[cold]
    fn refuse_call(&mut self, call: &Call<'_>, sequence: u32, error: &CommandError) {
        // A redirection may lead to keys that have just left, so it waits like any reply about an open slot.
        let is_slot_open = call.caller.is_slot_open || matches!(error, CommandError::Moved { .. });
        let scope = ReplyScope::new(&self.core.log, if is_slot_open { KeyScope::Write(None) } else { KeyScope::None });
        let mut reply = Box::new(ReplyBuffer::new());
        execute::refuse_late(&mut self.core, call, error, &mut reply);
        self.replies().finish(scope, ReplyTarget { client: call.caller.client, sequence }, reply);
    }
}
