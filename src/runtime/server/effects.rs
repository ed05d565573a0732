//! What handlers leave behind to be done beyond their core's data.

use super::CoreServer;
use super::limits::evict_client;
use super::message::{Departure, Message};
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::commands::acl::log::client_line;
use crate::engine::accounts::log::Refusal;
use crate::engine::audit::AuditEntry;
use crate::engine::blocking;
use crate::engine::client::CloseReason;
use crate::engine::command_log::LogEntry;
use crate::engine::core::{Core, Effect};
use crate::engine::relocation::Relocation;
use crate::engine::tracking;
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::engine::write_log::journal::Route;
use crate::persistence::aof::orders::Durability;
use crate::persistence::aof::waits::Waiter;
use crate::replication::state::Hold;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::features::aof::{manager, writer};
use crate::runtime::features::host::Host;
use crate::runtime::features::search;
use crate::runtime::features::{bus, busy_script, migration, relocation, replication, shutdown, snapshots};

impl CoreServer {
    /// Serves the blocked clients whose keys have changed, and carries out what handlers have asked for.
    #[inline]
    pub(super) fn carry_out_effects(&mut self) {
        if self.core.has_effects() {
            self.drain_effects();
        }
    }

    #[inline(never)]
    fn drain_effects(&mut self) {
        while self.core.has_effects() {
            if self.core.has_waiters_to_serve() {
                // A client that was killed earlier in the same transaction must not be served.
                let is_kill = |effect: &mut Effect| matches!(effect, Effect::Close { reason: CloseReason::Killed, .. });
                let kills: Vec<Effect> = self.core.effects.extract_if(.., is_kill).collect();
                kills.into_iter().for_each(|effect| self.carry_out(effect));
                blocking::serve(&mut self.core);
            }
            for effect in std::mem::take(&mut self.core.effects) {
                self.carry_out(effect);
            }
        }
    }

    pub(super) fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Push { to, bytes } => self.pushes().push(to, bytes),
            Effect::Deliver { to, delivery } => self.pushes().deliver(&to, &delivery),
            Effect::MonitorLine { to, line } => self.pushes().monitor_line(to, line),
            Effect::InvalidateAll => self.pushes().invalidate_all(),
            Effect::Redirect { client_id, redirect } => {
                self.core.clients.caching.redirects.set(client_id, redirect.as_deref().copied());
                self.mesh.announce(|| Message::Redirect { client_id, redirect: redirect.clone() });
            }
            Effect::Overran(client) if client.core == self.core.view.id => self.close_for_output(client),
            Effect::Overran(client) => self.mesh.send(client.core, Message::Overran(client)),
            Effect::Evict(client) => evict_client(self, client),
            Effect::Dismiss(client) => self.departures().dismiss(client),
            Effect::Gone(client) => self.departures().on_departure(client, Departure::InputEnded),
            Effect::Answer { to, sequence, reply, has_run } => {
                let scope = match has_run {
                    true => ReplyScope::ANY_WRITE,
                    false => ReplyScope::new(&self.core.log, KeyScope::None),
                };
                self.replies().finish(scope, ReplyTarget { client: to, sequence }, reply);
            }
            Effect::Unwatch { client, cores } => self.departures().unwatch(client.id, cores),
            Effect::EndWait { owner, client_id, sequence } => {
                self.mesh.send(owner, Message::EndWait { client_id, sequence });
            }
            Effect::Untrack { client, prefixes } => {
                tracking::untrack(&mut self.core, client, &prefixes);
                self.mesh.announce(|| Message::Untrack { client, prefixes: prefixes.clone() });
            }
            Effect::Left(client) => self.departures().announce(client, Departure::Reset),
            Effect::MonitorLeft(client) => self.departures().monitor_left(client),
            Effect::ScriptUse(used) => _ = self.mesh.announce(|| Message::ScriptUse(used.clone())),
            Effect::Script(message) => busy_script::tell(self, &message),
            Effect::Close { index, reason } => self.departures().close(index, reason),
            Effect::Log { client, entry } => log_command(&mut self.core, &mut self.mesh, client, entry),
            Effect::Refused { client, refusal } => log_refusal(&mut self.core, &mut self.mesh, client, refusal, None),
            Effect::Audit(entry) => log_audit(&mut self.core, &mut self.mesh, entry),
            Effect::PauseChanged => self.has_pause_changed = true,
            Effect::Shutdown(options) => shutdown::begin(self, options, None),
            Effect::CallShutdownOff => {
                tracing::info!("Shutdown manually aborted.");
                shutdown::cancel(self);
            }
            Effect::Save(purpose) => snapshots::ask(self, purpose, None),
            Effect::CancelSave => snapshots::cancel_background(self),
            Effect::FlushSnapshot { client, is_partial: false } => snapshots::flush::replace_file(self, client),
            Effect::FlushSnapshot { is_partial: true, .. } => snapshots::flush::schedule(self),
            Effect::Reload(_) => unreachable!("taken up where its reply is held back"),
            Effect::FreeMemory(core) => self.mesh.send(core, Message::FreeMemory),
            Effect::Flushed { db } => replication::feed::core_flushed(self, db, CoreSet::default()),
            Effect::UnitPart { owner, bytes } => self.mesh.send(owner, Message::UnitPart(bytes)),
            Effect::Rewrite => manager::begin_rewrite(self),
            Effect::Sync { client, request } => {
                // The client's later requests wait for the answer to PSYNC.
                let sequence = self.connections.at(client.index).pending.reserve(true);
                self.waiting().begin(client, Until::RepliesHaveArrived);
                replication::arrivals::asks(self, ReplyTarget { client, sequence }, request);
            }
            Effect::ReplicaAcked { client, has_snapshot } => replication::replicas::acked(self, client, has_snapshot),
            Effect::AskReplicas(lsn) => replication::waits::ask(self, lsn),
            Effect::HandOver => replication::holds::begin(self, Hold::HandOver),
            Effect::CallFailoverOff => replication::holds::cancel_failover(self),
            Effect::ForReplicas(bytes) => match &mut self.at_barrier.after_unit {
                Some(later) => later.extend(bytes),
                None if self.core.scripting.parked.has_half_done_script() => {
                    self.busy_script.for_replicas.extend(bytes)
                }
                None => replication::feed::append(self, bytes),
            },
            Effect::AwaitDurable(client) => {
                writer::await_all_cores(self, Waiter::Client(client.id), Durability::Durable)
            }
            Effect::DiskFault(fault) => writer::add_fault(self, fault),
            Effect::IndexesChanged => self.on_first(|host| search::follow_catalog(host)),
            Effect::PurgeMemory => crate::runtime::process::pages::purge(),
            Effect::Follow(order) => replication::primary::follow(self, order),
            Effect::Cluster(actions) => bus::act(self, actions),
            Effect::Migration(order) => migration::carry_out(self, order),
            Effect::Relocate { slot, home } => {
                relocation::order(self, Relocation { homes: vec![(slot, home)], ..Relocation::default() }, None);
            }
            Effect::Broadcast { channel, message, is_sharded }
                if self.core.log.journal.ordering.route() == Route::Direct =>
            {
                bus::broadcast(self, channel, message, is_sharded);
            }
            Effect::Broadcast { channel, message, is_sharded } => {
                self.send_in_order(CoreId::FIRST, Message::Broadcast { channel, message, is_sharded });
            }
            Effect::Publish(update) => self.publish(vec![update], None),
        }
    }
}

/// Takes a refusal to the core of its client, which describes the client, and from there to core 0, which keeps it.
pub fn log_refusal(
    core: &mut Core,
    mesh: &mut Mesh<Message>,
    client: ClientRef,
    refusal: Box<Refusal>,
    line: Option<Vec<u8>>,
) {
    let line = line.or_else(|| (client.core == core.view.id).then(|| client_line(core, client)));
    let (now, length_max) = (core.time.clock.unix(), core.view.config.acllog_max_len as usize);
    match (line, &mut core.node) {
        (Some(line), Some(node)) => node.refusals.add(*refusal, line, now, length_max),
        (client_line, _) => {
            let next = if client_line.is_some() { CoreId::FIRST } else { client.core };
            mesh.send(next, Message::Refused { client, refusal, client_line });
        }
    }
}

/// Takes an entry to the core of its client, which names the client, and from there to core 0, which logs it.
pub fn log_audit(core: &mut Core, mesh: &mut Mesh<Message>, mut entry: Box<AuditEntry>) {
    if entry.identity.is_none() {
        if entry.client.core != core.view.id {
            return mesh.send(entry.client.core, Message::Audit(entry));
        }
        entry.identity = Some(core.clients.identity_of(entry.client));
    }
    match &mut core.node {
        Some(node) => node.audit.add(entry, core.time.clock.monotonic()),
        None => mesh.send(CoreId::FIRST, Message::Audit(entry)),
    }
}

/// Takes an entry of a command log to the core of its client, which completes and keeps it.
pub fn log_command(core: &mut Core, mesh: &mut Mesh<Message>, client: ClientRef, entry: Box<LogEntry>) {
    if client.core != core.view.id {
        return mesh.send(client.core, Message::Log { client, entry });
    }
    core.log_command(client, *entry);
}
