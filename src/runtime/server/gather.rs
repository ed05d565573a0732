//! Commands that concern all cores. Each working core does its share, and one core gathers the shares and merges them.

use super::listeners::merges_pushes;
use super::message::{Departure, Message, Progress};
use super::replies::scope_of_call;
use super::state_updates::take_state_updates;
use super::work::Work;
use super::{CoreServer, subscriptions, tick};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::commands::{self, debug};
use crate::engine::call::{Call, OwnedCall, PartialResult};
use crate::engine::client::{Endpoint, WaitState};
use crate::engine::core::{Core, Effect};
use crate::engine::disk_waits::FileResult;
use crate::engine::error::CommandError;
use crate::engine::execute;
use crate::engine::relocation::Relocation;
use crate::engine::row::{Run, handler_of};
use crate::engine::spec::{CommandSpec, Flags, Group, Part, Trait};
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::engine::{flush, monitor};
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::{loading, relocation, replication, shutdown};
use crate::runtime::process::allocator;

/// A command whose shares this core gathers.
pub struct Gather {
    pub call: Box<OwnedCall>,
    target: ReplyTarget,
    /// The client's address if there are monitors. The client may go before this core does its share.
    peer: Option<Endpoint>,
    /// By core.
    shares: Vec<Option<PartialResult>>,
    missing_count: usize,
}

/// Whether even the resting cores have a part in a command. A flush replaces the append-only file of each core.
pub(super) fn concerns_resting_cores(core: &Core, spec: &CommandSpec) -> bool {
    spec.flags.has(Flags::ALL_CORES)
        || flush::drops_all_keys(spec) && flush::is_flush_shared(core) && core.view.config.appendonly
}

impl CoreServer {
    /// Begins a command of all cores on its client's core.
    pub(super) fn begin_gather(&mut self, call: &Call<'_>, sequence: u32) {
        let (spec, target) = (call.command.spec(), ReplyTarget { client: call.caller.client, sequence });
        let is_order = spec.has(Trait::Debugs) && debug::is_order(&call.args);
        let reads_keys = spec.is_about_keyspace() && spec.flags.has(Flags::READONLY);
        if let Some(preview) = subscriptions::send_preview(&self.core, &mut self.mesh, call) {
            self.core.clients.subscriptions.expect(preview);
        }
        let cores_count = match () {
            () if reads_keys => self.core.view.owners.cores_count(),
            () if concerns_resting_cores(&self.core, spec) => self.core.view.facts.cores_count,
            () => self.mesh.working_count(),
        };
        let skipped = CoreSet::first(self.core.view.facts.cores_count).without(CoreSet::first(cores_count));
        if skipped.contains(CoreId::STANDBY) && (spec.flags.has(Flags::ANNOUNCED) || spec.is_subscription()) {
            self.mesh.send(CoreId::STANDBY, Message::Missed(Box::new(OwnedCall::new(call)), self.core.time.clock));
        }
        let is_alone = is_order || call.is_for_own_core() || cores_count == 1 && self.core.view.id == CoreId::FIRST;
        // A share that concerns keys, scripts or pushes must have the same place in the order on all cores.
        let is_about_scripts = spec.group == Group::Scripting && !spec.flags.has(Flags::ALLOW_BUSY);
        let is_about_pushes = spec.group == Group::PubSub || self.listeners.contains(target.client);
        let is_ordered = (reads_keys || is_about_scripts || is_about_pushes)
            && merges_pushes(&self.core, self.core.view.id)
            && !self.core.running.is_at_barrier();
        let has_own_now = is_alone || !is_ordered && self.core.view.id.index() < cores_count;
        let own = has_own_now.then(|| (scope_of_call(&self.core, call), self.run_share_for(call, skipped)));
        let has_own_later = !has_own_now && self.core.view.id.index() < cores_count;
        if !(has_own_later || self.core.clients.monitors().is_empty()) {
            monitor::feed(&mut self.core, call, None);
        }
        if is_alone && let Some((scope, own)) = own {
            let mut reply = Box::new(ReplyBuffer::new());
            execute::merge(&mut self.core, call, vec![own], &mut reply);
            if !(is_order && self.hand_to_feature(target)) {
                self.replies().finish(scope, target, reply);
            }
            return;
        }
        if spec.is_subscription() && !spec.has(Trait::Subscribes) {
            // Other cores may still send messages, which must come before the confirmation.
            self.replies().report(target, Progress::Delayed);
        }
        self.ask_for_shares(call, target, cores_count, own);
    }

    /// If DEBUG has asked for a reload, a relocation or a restart, gives that order to its feature, which replies.
    fn hand_to_feature(&mut self, target: ReplyTarget) -> bool {
        let is_order =
            |effect: &mut Effect| matches!(effect, Effect::Reload(_) | Effect::Relocate { .. } | Effect::Shutdown(_));
        let Some(order) = self.core.effects.extract_if(.., is_order).next() else { return false };
        self.core.clients[target.client.index as usize].wait = WaitState::Blocked;
        self.replies().report(target, Progress::Delayed);
        match order {
            Effect::Reload(order) => loading::request_reload(self, target, order),
            Effect::Relocate { slot, home } => {
                self.replies().report_in_order(target, Progress::Begun);
                relocation::request(self, Relocation { homes: vec![(slot, home)], ..Relocation::default() }, target);
            }
            Effect::Shutdown(options) => shutdown::request_restart(self, target, options),
            _ => unreachable!("only orders were extracted"),
        }
        true
    }

    /// Runs a command of core 0. If it concerns all cores, they do their shares first. `result` is that of the file
    /// job which it has waited for.
    pub(super) fn run_on_first(&mut self, call: &Call<'_>, target: ReplyTarget, result: Option<FileResult>) {
        if commands::replication::upstream::is_promotion(&self.core, call.command.spec(), &call.args) {
            replication::stream::apply_before_leading(self);
        }
        let scope = scope_of_call(&self.core, call);
        match *handler_of(call.command) {
            Run::OnFirstCoreAfterAll { prepare, .. } if self.core.view.facts.cores_count > 1 => {
                self.core.require_first().iter_mut().for_each(|core| prepare(core, &call.args));
                let updates = take_state_updates(&mut self.core);
                self.publish(updates, None);
                let own = self.run_share(call);
                self.ask_for_shares(call, target, self.core.view.facts.cores_count, Some((scope, own)));
            }
            Run::OnFirstCoreAfterAll { .. } => {
                let own = self.run_share(call);
                self.attempt(call, (scope, target), result, |core, reply| execute::merge(core, call, vec![own], reply));
            }
            _ => self.attempt(call, (scope, target), result, |core, reply| execute::run(core, call, reply)),
        }
    }

    /// Asks the first `count` cores for their shares. `own` is that of this core if it has been done, with the scope
    /// that was taken before.
    fn ask_for_shares(
        &mut self,
        call: &Call<'_>,
        target: ReplyTarget,
        count: usize,
        own: Option<(ReplyScope, PartialResult)>,
    ) {
        let (to, has_own) = (self.core.view.id, own.is_some());
        let cores = CoreSet::first(count);
        // The reply to a subscription has only the own share, which is found by its position.
        let awaited = match call.command.spec().is_subscription() {
            true => self.core.view.slot_cores().iter().chain([to]).collect(),
            false => cores,
        };
        let empty = || PartialResult { part: Ok(Part::done()), duration_ns: 0, counted_bytes: 0 };
        let shares = cores.iter().map(|core| (!awaited.contains(core)).then(empty)).collect();
        let missing_count = awaited.iter().count();
        let call = Box::new(OwnedCall::new(call));
        let is_monitored = !self.core.clients.monitors().is_empty();
        let peer = self.core.own_client(target.client).filter(|_| is_monitored).map(|own| own.peer.clone());
        let gather = Gather { call: call.clone(), target, peer, shares, missing_count };
        let gather = self.gathers.insert(gather) as u32;
        let work = |core| Work::Share { call: call.clone(), to, gather: awaited.contains(core).then_some(gather) };
        let asked = cores.iter().filter(|core| !(has_own && *core == to));
        self.mesh.multicast(asked.map(|core| (core, Message::Work(work(core)))));
        if let Some((scope, own)) = own {
            self.finish_share(scope, (target.client, to), gather, own);
        }
    }

    /// Does or refuses the share that the core `to` has asked for, and sends it there if it is awaited.
    pub(super) fn run_asked_share(
        &mut self,
        call: &Call<'_>,
        refusal: Option<CommandError>,
        to: CoreId,
        gather: Option<u32>,
    ) {
        let (scope, is_refused) = (scope_of_call(&self.core, call), refusal.is_some());
        let refused = |error| PartialResult { part: Err(error), duration_ns: 0, counted_bytes: 0 };
        let share = refusal.map_or_else(|| self.run_share(call), refused);
        if to == self.core.view.id && !(is_refused || self.core.clients.monitors().is_empty()) {
            let peer = gather.and_then(|gather| self.gathers[gather as usize].peer.as_ref());
            monitor::feed(&mut self.core, call, peer);
        }
        match gather {
            None => {}
            Some(gather) if is_refused => self.send_share(to, gather, share),
            // The confirmation has its place among the messages.
            Some(gather) if call.command.spec().is_subscription() && merges_pushes(&self.core, to) => {
                self.replies().send_merged(to, Message::Share { gather, share });
            }
            Some(gather) => self.finish_share(scope, (call.caller.client, to), gather, share),
        }
    }

    /// Does this core's share of a command.
    pub(super) fn run_share(&mut self, call: &Call<'_>) -> PartialResult {
        self.run_share_for(call, CoreSet::default())
    }

    /// The same on the core that gathers. It stands in for the `skipped` cores.
    fn run_share_for(&mut self, call: &Call<'_>, skipped: CoreSet) -> PartialResult {
        let spec = call.command.spec();
        self.core.memory.transfers.set_messages(self.mesh.gained_bytes());
        if commands::shows_client_buffers(&self.core, spec, &call.args) {
            for (index, client) in self.core.clients.iter_mut() {
                tick::report(client, self.connections.at(index as u32));
            }
        }
        let (mut share, grown_bytes) = allocator::measure(|| execute::run_part(&mut self.core, call));
        // Other commands also allocate and free what stays on this core.
        if !spec.may_write() && !matches!(spec.group, Group::PubSub | Group::Scripting) {
            share.counted_bytes = grown_bytes.max(0);
        }
        if spec.is_subscription() {
            self.offers.after_change(&self.core, &mut self.mesh);
        }
        // The files and the replicas must learn of a flush before anything else is recorded.
        let flushed = self.core.effects.extract_if(.., |effect| matches!(effect, Effect::Flushed { .. })).next();
        if let Some(Effect::Flushed { db }) = flushed {
            replication::feed::core_flushed(self, db, skipped);
        }
        share
    }

    /// Sends this core's share. The client's output waits until the append-only file has what the share has changed.
    pub(super) fn finish_share(
        &mut self,
        scope: ReplyScope,
        (client, to): (ClientRef, CoreId),
        gather: u32,
        share: PartialResult,
    ) {
        let has_recorded = scope.has_recorded(&self.core.log);
        self.core.dependencies().depend_on_file(client, scope.keys, has_recorded);
        match self.replies().is_merged(client, to) {
            true => self.replies().send_merged(to, Message::Share { gather, share }),
            false => self.send_share(to, gather, share),
        }
    }

    /// Sends this core's share to the core that gathers them, which may be this one.
    fn send_share(&mut self, to: CoreId, gather: u32, share: PartialResult) {
        match to == self.core.view.id {
            true => self.on_share(to, gather, share),
            false => self.mesh.send(to, Message::Share { gather, share }),
        }
    }

    /// Takes the share of a core. After the last one, merges them and replies.
    pub(super) fn on_share(&mut self, from: CoreId, gather: u32, share: PartialResult) {
        let waiting = &mut self.gathers[gather as usize];
        waiting.shares[from.index()] = Some(share);
        waiting.missing_count -= 1;
        if waiting.missing_count > 0 {
            return;
        }
        let Gather { call, target, shares, .. } = self.gathers.remove(gather as usize);
        let (call, shares) = (call.as_call(), Vec::from_iter(shares.into_iter().flatten()));
        // The cores of the shares have told the client which files to wait for.
        let scope = ReplyScope::new(&self.core.log, KeyScope::None);
        if call.command.spec().run.is_for_first_core() {
            self.attempt(&call, (scope, target), None, |core, reply| execute::merge(core, &call, shares, reply));
        } else if self.core.own_client(target.client).is_some() {
            let mut reply = Box::new(ReplyBuffer::new());
            execute::merge(&mut self.core, &call, shares, &mut reply);
            // The shares of a listener have come through the merge.
            self.replies().answer_at_once(target, reply);
        } else if matches!(call.command.spec().group, Group::PubSub | Group::Connection) {
            // A share may have subscribed the client, or made it track keys, after its core had forgotten it.
            self.departures().announce(target.client, Departure::Gone);
        } else {
            execute::drop_shares(&mut self.core, &call, &shares);
        }
        self.carry_out_effects();
    }
}
