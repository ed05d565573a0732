//! State updates: values that core 0 publishes to all cores, in one order (see `mesh`).
//!
//! Resting cores (`resting`) get users and libraries when they begin to work. They get most settings late: with core 0's next
//! tick, or before it gives them anything to do.

use slab::Slab;

use super::CoreServer;
use super::message::{Message, Progress};
use super::waits::Until;
use crate::base::core_id::{CoreId, CoreSet};
use crate::cluster::view::GroupRole;
use crate::config::{AppendFsync, Config};
use crate::engine::blocking;
use crate::engine::core::{Core, Effect, StateUpdate};
use crate::engine::updates;
use crate::engine::write_log::ReplyScope;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::{self, replication, shutdown};
use crate::runtime::process::{allocator, log};

/// What core 0 has published, and other cores lack.
pub struct Publishing {
    open: Slab<Unconfirmed>,
    /// The [`urgent_settings`] that the resting cores have, and whether they lack others.
    urgent_settings: (bool, AppendFsync, u64, bool),
    owes_settings: bool,
}

impl Publishing {
    pub fn new(config: &Config) -> Publishing {
        Publishing { open: Slab::new(), urgent_settings: urgent_settings(config), owes_settings: false }
    }

    /// Whether no confirmation is missing.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether the resting cores need an update at once.
    fn is_for_all(&self, update: &StateUpdate) -> bool {
        match update {
            StateUpdate::Users(..) | StateUpdate::Libraries(_) => false,
            StateUpdate::Config(config) => urgent_settings(config) != self.urgent_settings,
            _ => true,
        }
    }
}

/// The settings that a core acts on even while it rests: it has a file, memory, and histograms of latency.
fn urgent_settings(config: &Config) -> (bool, AppendFsync, u64, bool) {
    (config.appendonly, config.appendfsync, config.maxmemory.bytes, config.latency_tracking)
}

fn message_of(update: &StateUpdate, ticket: Option<u32>) -> Message {
    let (update, counted_bytes) = allocator::measure(|| update.clone());
    Message::Publish { ticket, update, counted_bytes }
}

/// State updates that core 0 has sent, until every core has applied them.
struct Unconfirmed {
    /// The reply that waits until then. `None` if no client waits.
    answer: Option<(ReplyScope, ReplyTarget, Box<ReplyBuffer>)>,
    missing: usize,
}

impl CoreServer {
    /// Like `Replies::finish`, for a request that may have changed the node. Its reply first waits for the snapshot
    /// or shutdown that it has asked for, or until every core has the new state.
    pub(super) fn finish_for_node(&mut self, scope: ReplyScope, target: ReplyTarget, reply: Box<ReplyBuffer>) {
        let updates = take_state_updates(&mut self.core);
        let Some((target, reply)) = shutdown::hold_reply(self, target, reply) else {
            self.replies().report(target, Progress::Delayed);
            return self.publish(updates, None);
        };
        if updates.is_empty() {
            return self.replies().finish(scope, target, reply);
        }
        if self.listeners.contains(target.client) && self.core.view.facts.cores_count > 1 {
            // The pushes that the request has caused follow its reply.
            self.replies().report_in_order(target, Progress::HasRun);
        }
        self.publish(updates, Some((scope, target, reply)));
    }

    /// Sends updates to the cores that need them. The reply leaves when these have them.
    pub fn publish(&mut self, updates: Vec<StateUpdate>, answer: Option<(ReplyScope, ReplyTarget, Box<ReplyBuffer>)>) {
        assert!(
            self.core.view.id == CoreId::FIRST || updates.is_empty(),
            "only core 0 gives state updates their order"
        );
        let ticket = self.publishing.open.insert(Unconfirmed { answer, missing: 1 });
        for update in updates {
            let is_for_all = self.publishing.is_for_all(&update);
            if let StateUpdate::Config(config) = &update {
                self.publishing.urgent_settings = urgent_settings(config);
                self.publishing.owes_settings = !is_for_all;
            } else if is_for_all {
                self.share_settings();
            }
            let awaited_count = if is_for_all { self.core.view.facts.cores_count } else { self.mesh.working_count() };
            self.publishing.open[ticket].missing += awaited_count - 1;
            for core in self.mesh.others().take_while(|core| core.index() < awaited_count || *core == CoreId::STANDBY) {
                self.mesh.send(core, message_of(&update, (core.index() < awaited_count).then_some(ticket as u32)));
            }
            self.apply_state_update(update);
        }
        self.published(ticket as u32);
    }

    /// Sends the resting cores the settings if they lack some. They are woken, because they may have no tick to read them at.
    pub(super) fn share_settings(&mut self) {
        if std::mem::take(&mut self.publishing.owes_settings) {
            let update = StateUpdate::Config(self.core.view.config.clone());
            let resting = CoreSet::first(self.core.view.facts.cores_count).without(self.mesh.informed_cores());
            self.mesh.multicast(resting.iter().map(|core| (core, message_of(&update, None))));
            self.mesh.to_wake.extend(resting);
        }
    }

    /// Publishes what work outside of a request has left as effects, and then carries out the other effects.
    pub fn publish_effects(&mut self) {
        let updates = take_state_updates(&mut self.core);
        self.publish(updates, None);
        self.carry_out_effects();
    }

    /// Applies a state update that core 0 has published.
    pub fn apply_state_update(&mut self, update: StateUpdate) {
        if matches!(update, StateUpdate::Replication(_) | StateUpdate::Migration(_)) {
            // A transaction in pieces may have asked for a failover, which counts on the writes so far being in the log.
            self.core.log.journal.break_unit();
        }
        if matches!(update, StateUpdate::Replication(_) | StateUpdate::Cluster(_) | StateUpdate::Disk(_)) {
            // The other cores get what the primary has sent so far before the update, too.
            replication::apply::run_own(self);
        }
        if let StateUpdate::Replication(view) = &update {
            if self.core.view.id == CoreId::FIRST {
                log::set_role(view.role.is_replica());
            }
            if view.role.is_replica() != self.core.view.replication.role.is_replica() {
                if view.role.is_replica() {
                    if !self.core.view.cluster.enabled && self.core.view.id != CoreId::FIRST {
                        // After FAILOVER FORCE, the new primary still reads the log. It must not get half of a script.
                        self.complete_script();
                    }
                    self.busy_script.forbid_writes(&mut self.core);
                }
                self.run_deferred();
            }
            // What this core has recorded in its old role belongs in the log, which may end for this core now.
            replication::feed::flush_journal(self);
            self.core.offer_keys();
        }
        let was_failing_over = self.core.view.replication.is_failing_over;
        let led_set = self.core.log.is_sync_primary();
        let group_role = self.core.view.cluster.group;
        let old_view = self.core.view.cluster.shared_part();
        updates::apply(&mut self.core, update);
        features::wake_all(self);
        self.mesh.drop_from(CoreId::FIRST, old_view);
        if led_set && !self.core.log.is_sync_primary() {
            self.with_held_output(|held| held.on_set_left());
        }
        if group_role != GroupRole::Replica && ![group_role, GroupRole::Serving].contains(&self.core.view.cluster.group)
        {
            self.departures().close_clients_of_primary();
        }
        if was_failing_over && self.core.view.replication.role.is_replica() {
            blocking::on_demotion(&mut self.core);
        }
        // The gate may redirect or refuse these writes now.
        self.waits.end_all(|until| until == Until::WritesHaveRoom);
        self.mesh.set_state_version(self.mesh.state_version() + 1);
    }

    /// A core has applied a state update.
    pub fn published(&mut self, ticket: u32) {
        let waiting = &mut self.publishing.open[ticket as usize];
        waiting.missing -= 1;
        if waiting.missing == 0
            && let Some((scope, target, reply)) = self.publishing.open.remove(ticket as usize).answer
        {
            self.replies().finish(scope, target, reply);
        }
    }
}

/// Removes the state updates from the effects of a core, and returns them.
pub fn take_state_updates(core: &mut Core) -> Vec<StateUpdate> {
    let mut updates = Vec::new();
    let effects = std::mem::take(&mut core.effects);
    for effect in effects {
        match effect {
            Effect::Publish(update) => updates.push(update),
            other => core.effects.push(other),
        }
    }
    updates
}
