//! Core 0: the core that has the node's state (`node`).
//!
//! Code that needs this state takes a [`FirstCore`], which only [`Core::first`] can make. The handlers of rows that say
//! `OnFirstCore` get one in their context, and drivers get one from their `FirstHost`.

use std::ops::{Deref, DerefMut};
use std::panic::Location;
use std::task::Poll;

use super::{Core, Effect, StateUpdate};
use crate::base::assertions::test_assert;
use crate::base::core_id::CoreId;
use crate::base::random::Random;
use crate::cluster::core_ports::CorePorts;
use crate::cluster::machine::{Machine, Now};
use crate::cluster::membership::{Durability, Step};
use crate::config::Config;
use crate::engine::error::{CommandError, not_saved};
use crate::engine::memory::Posted;
use crate::engine::node::Node;

impl Core {
    /// This core with the node's state, or `None` if it is not core 0.
    #[inline]
    pub fn first(&mut self) -> Option<FirstCore<'_>> {
        self.node.is_some().then_some(FirstCore(self))
    }

    /// Like [`Core::first`], for work that is only ever sent to core 0. On another core it reports a bug, and the caller
    /// must drop the work.
    #[inline]
    #[track_caller]
    pub fn require_first(&mut self) -> Option<FirstCore<'_>> {
        if self.node.is_none() {
            report_wrong_core(self.view.id, Location::caller());
        }
        self.first()
    }

    /// Whether append-only files are on but do not contain the data yet. Until they do, nothing that is recorded is
    /// safe (core 0 only).
    pub fn awaits_base(&self) -> bool {
        let has_base = self.node.as_ref().is_some_and(|node| node.persistence.append_only.has_base());
        self.view.records_in_files() && !self.view.disk.loading && !has_base
    }

    /// Tells the other cores whether this one has keys. It does so with each tick, after a load, and when the role changes.
    pub fn offer_keys(&self) {
        self.memory.ledger().post(Posted::HasKeys, self.keyspace.has_keys().into());
    }

    /// Whether this core has keys, or another one had some at its last [`Core::offer_keys`].
    pub fn has_keys_on_any_core(&self) -> bool {
        self.keyspace.has_keys() || self.memory.ledger().posted(Posted::HasKeys) != 0
    }

    /// See `Saving::is_finishing` (core 0).
    pub fn is_snapshot_finishing(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.persistence.saving.is_finishing())
    }

    /// Whether what is in memory is a whole data set, and not half of what is being loaded, or what is left where that has failed (core 0). Only
    /// then may a file be written from it.
    pub fn has_whole_data(&self) -> bool {
        let is_partial = self.node.as_ref().is_some_and(|node| node.persistence.saving.has_partial_data());
        !self.view.disk.loading && !self.view.disk.replaces_files && !is_partial
    }
}

/// Logs that work for core 0 has reached another core. A test build stops, so that no test passes with such a bug.
#[cold]
fn report_wrong_core(core: CoreId, place: &Location<'_>) {
    let line = format!("Internal error: core {} has refused work that is for core 0 ({place})", core.index());
    tracing::error!("{line}");
    test_assert!(false, "{line}");
}

const CHECKED: &str = "`Core::first` has seen the node's state";

/// Core 0: a core that is known to have the node's state. `Core::node` is set when a core is made, and is never taken.
pub struct FirstCore<'a>(&'a mut Core);

impl FirstCore<'_> {
    #[inline]
    pub fn node(&self) -> &Node {
        self.0.node.as_deref().expect(CHECKED)
    }

    #[inline]
    pub fn node_mut(&mut self) -> &mut Node {
        self.split().0
    }

    /// The node's state, with the core's settings and random numbers, which its machines need at the same time.
    #[inline]
    pub fn split(&mut self) -> (&mut Node, &Config, &mut Random) {
        (self.0.node.as_deref_mut().expect(CHECKED), &self.0.view.config, &mut self.0.random)
    }

    /// Makes the runtime carry out what the cluster's state machine has decided, and publish its view.
    pub fn take_step(&mut self, step: Step) {
        if let Some(view) = step.view {
            self.effects.push(Effect::Publish(StateUpdate::Cluster(Box::new(view))));
        }
        if !step.actions.is_empty() {
            self.effects.push(Effect::Cluster(step.actions));
        }
    }

    /// Tells the cluster which ports the cores have and which slots each core owns now.
    pub fn tell_cluster_of_core_ports(&mut self) {
        let ports = CorePorts::of(&self.view.config, self.view.facts.cores_count, &self.view.owners);
        if let Some(cluster) = self.node_mut().cluster.as_deref_mut() {
            cluster.note_core_ports(ports);
        }
    }
}

impl Deref for FirstCore<'_> {
    type Target = Core;

    #[inline]
    fn deref(&self) -> &Core {
        self.0
    }
}

impl DerefMut for FirstCore<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Core {
        self.0
    }
}

impl FirstCore<'_> {
    /// Has the cluster or the group store an order and carry it out. All cores have the new view before the reply leaves.
    ///
    /// # Errors
    /// `AwaitsDisk`; nodes.conf cannot be written; the node has none.
    pub fn order<T>(
        &mut self,
        durability: Durability,
        order: impl Fn(&mut Machine, Now) -> T,
    ) -> Result<T, CommandError> {
        let clock = self.time.clock;
        let node = self.node_mut();
        let requester = node.disk_waits.attempt.as_ref().map(|attempt| attempt.requester);
        let membership = node.membership().ok_or(CommandError::ClusterDisabled)?;
        let Poll::Ready(stored) = membership.order(&clock, requester, durability, order) else {
            node.disk_waits.put_off()?;
            unreachable!("only an order with a requester is pending");
        };
        let (outcome, step) = stored.map_err(|error| not_saved(&error))?;
        self.take_step(step);
        Ok(outcome)
    }
}
