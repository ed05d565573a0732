//! Replica migration: a primary that has lost its last replica gets one of a shard that has several.
//!
//! Every replica decides for itself; the one with the smallest id, of the primaries with the most replicas, goes.

use super::Ownership;
use super::roles;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Now, in_sync};
use crate::cluster::node::{NodeFlags, NodeIndex};
use crate::cluster::state::{ClusterState, Health};

/// So long a primary must have been without a replica, so that those of a failed shard have time to find their new primary.
const ORPHANED_MIN_MS: u64 = 5000;

/// Whether this node, a replica, is to go to a primary that has none.
pub fn consider_migration(scope: &mut Scope<'_, Ownership>, now: Now) {
    let myself = scope.state.myself();
    let Some(own) = myself.primary().filter(|_| myself.is_replica()) else { return };
    if !scope.state.settings.allow_replica_migration || in_sync::is_needed_in_set(scope.state) {
        return;
    }
    let mut most = 0;
    let mut target = None;
    for index in scope.state.indexes() {
        let node = scope.state.node(index);
        let is_working_primary = node.is_primary() && !node.is_in_handshake() && !node.has_failed();
        let replicas = if is_working_primary { scope.state.working_replicas(index) } else { 0 };
        most = most.max(replicas);
        let is_orphaned = is_working_primary
            && replicas == 0
            && node.slots_count() > 0
            && !node.contact.lifecycle.has_lost_data
            && node.flags().has(NodeFlags::MIGRATE_TO)
            && index != NodeIndex::MYSELF;
        let orphaned_ms = &mut scope.state.node_mut(index).contact.orphaned_ms;
        match is_orphaned {
            true => _ = orphaned_ms.get_or_insert(now.ms),
            false => *orphaned_ms = None,
        }
        if is_orphaned && target.is_none() {
            target = Some(index);
        }
    }
    let Some(target) = target else { return };
    let working = scope.state.working_replicas(own);
    let spares_one = working > scope.state.settings.migration_barrier && most >= 2 && working == most;
    let since_ms = scope.state.node(target).contact.orphaned_ms.unwrap_or(now.ms);
    let is_due = now.ms.saturating_sub(since_ms) > ORPHANED_MIN_MS;
    if scope.state.health() != Health::Ok || !spares_one || !is_due || !has_smallest_id(scope.state, most) {
        return;
    }
    tracing::info!("Migrating to orphaned master {}", scope.state.node(target).id);
    roles::become_replica_of(scope, now, target);
}

/// Among the replicas of the primaries with this many.
fn has_smallest_id(state: &ClusterState, most: usize) -> bool {
    let own = state.myself().id;
    let richest = state.indexes().filter(|index| {
        let node = state.node(*index);
        node.is_primary() && !node.has_failed() && state.working_replicas(*index) == most
    });
    richest.flat_map(|primary| state.replicas_of(primary)).all(|replica| {
        let node = state.node(replica);
        replica == NodeIndex::MYSELF || node.is_unreachable() || node.id > own
    })
}
