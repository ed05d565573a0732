//! State updates: values that core 0 publishes to all cores, in one order (see `mesh`).

use super::CoreServer;
use super::message::{Message, Progress};
use super::waits::Until;
use crate::base::core_id::CoreId;
use crate::cluster::view::GroupRole;
use crate::engine::blocking;
use crate::engine::core::{Core, Effect, StateUpdate};
use crate::persistence::aof::changed_slots::KeyScope;
use crate::resp::ReplyBuffer;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::replies::ReplyScope;
use crate::runtime::features::{replication, shutdown};
use crate::runtime::process::{allocator, log};

/// State updates that core 0 has sent, until every core has applied them.
pub struct Publishing {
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
        if !updates.is_empty() && self.core.facts.cores_count > 1 {
            if self.listeners.contains(target.client) {
                // The pushes that the request has caused follow its reply.
                self.replies().report_in_order(target, Progress::HasRun);
            }
            return self.publish(updates, Some((scope, target, reply)));
        }
        updates.into_iter().for_each(|update| self.apply_state_update(update));
        self.replies().finish(scope, target, reply);
    }

    /// Sends updates to every core. The reply leaves when all cores have them.
    pub fn publish(&mut self, updates: Vec<StateUpdate>, answer: Option<(ReplyScope, ReplyTarget, Box<ReplyBuffer>)>) {
        assert!(self.core.id == CoreId::FIRST || updates.is_empty(), "only core 0 gives state updates their order");
        let others: Vec<CoreId> = self.mesh.others().collect();
        let missing = updates.len() * others.len();
        let ticket = (missing > 0).then(|| self.publishing.insert(Publishing { answer, missing }) as u32);
        for update in updates {
            for (core, ticket) in others.iter().zip(std::iter::repeat(ticket)) {
                let ticket = ticket.expect("there are others");
                let (update, counted_bytes) = allocator::measure(|| update.clone());
                self.mesh.send(*core, Message::Publish { ticket, update, counted_bytes });
            }
            self.apply_state_update(update);
        }
    }

    /// Like `publish`, with a reply that has recorded nothing. It is sent also if there are no other cores.
    pub fn publish_and_answer(&mut self, updates: Vec<StateUpdate>, to: ReplyTarget, reply: Box<ReplyBuffer>) {
        if self.mesh.others().next().is_some() {
            return self.publish(updates, Some((ReplyScope::new(&self.core, KeyScope::None), to, reply)));
        }
        self.publish(updates, None);
        self.replies().answer(to, reply);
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
            self.core.journal.break_unit();
        }
        if matches!(update, StateUpdate::Replication(_) | StateUpdate::Cluster(_) | StateUpdate::Disk(_)) {
            // The other cores get what the primary has sent so far before the update, too.
            replication::apply::run_own(self);
        }
        if let StateUpdate::Replication(view) = &update {
            if self.core.id == CoreId::FIRST {
                log::set_role(view.role.is_replica());
            }
            if view.role.is_replica() != self.core.replication.role.is_replica() {
                if view.role.is_replica() {
                    if !self.core.cluster.enabled && self.core.id != CoreId::FIRST {
                        // After FAILOVER FORCE, the new primary still reads the log. It must not get half of a script.
                        self.complete_script();
                    }
                    self.busy_script.forbid_writes(&mut self.core);
                }
                self.run_deferred();
            }
            // What this core has recorded in its old role belongs in the log, which may end for this core now.
            replication::feed::flush_journal(self);
        }
        let was_failing_over = self.core.replication.is_failing_over;
        let led_set = self.core.commits.is_on;
        let group_role = self.core.cluster.group;
        self.core.apply(update);
        if led_set && !self.core.commits.is_on {
            self.with_held_output(|held| held.on_set_left());
        }
        if group_role != GroupRole::Replica && ![group_role, GroupRole::Serving].contains(&self.core.cluster.group) {
            self.departures().close_clients_of_primary();
        }
        if was_failing_over && self.core.replication.role.is_replica() {
            blocking::on_demotion(&mut self.core);
        }
        // The gate may redirect or refuse these writes now.
        self.waits.end_all(|until| until == Until::WritesHaveRoom);
        self.mesh.advance_state_version();
    }

    /// Another core has applied a state update.
    pub fn published(&mut self, ticket: u32) {
        let waiting = &mut self.publishing[ticket as usize];
        waiting.missing -= 1;
        if waiting.missing == 0
            && let Some((scope, target, reply)) = self.publishing.remove(ticket as usize).answer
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
