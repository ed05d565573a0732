//! What follows from a chosen shard map: who is a primary, who has which slots, and whom this node follows.
//!
//! For shards with an in-sync set, the map takes the place of claims and epochs. Those are still kept right, for
//! clients, tools and servers that do not know the map.

use super::Ownership;
use super::{roles, shards, taken};
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::Now;
use crate::cluster::machine::outbox::Effect;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::storing::Intention;
use crate::cluster::message::Header;
use crate::cluster::node::NodeIndex;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::{Shard, ShardMap};

/// Periodic work: applies the map again if it names a primary that this node has met only since.
pub fn reapply_map(scope: &mut Scope<'_, Ownership>, now: Now) {
    if scope.state.map().is_on()
        && !scope.state.is_in_group()
        && !knows_members_of(scope.state, scope.state.map())
        && scope.storing.may_carry_out(Intention::ReapplyMap)
    {
        tracing::warn!("Dropping the shard map, because this node knows none of its nodes any more.");
        return scope.outbox.effects.push(Effect::DropMap(now));
    }
    let differs = |shard: &Shard| {
        let primary = scope.state.find(&shard.primary().node).map(|index| scope.state.node(index));
        primary.is_some_and(|primary| primary.slots_count() != shard.slots.count())
    };
    if scope.state.map().with_sets().any(differs) && scope.storing.may_carry_out(Intention::ReapplyMap) {
        apply_map(scope, now, &scope.state.map().clone());
        scope.outbox.changed();
    }
}

/// Whether a map names any node of this node's cluster.
pub fn knows_members_of(state: &ClusterState, map: &ShardMap) -> bool {
    map.members().any(|member| state.find(&member.node).is_some())
}

pub fn apply_map(scope: &mut Scope<'_, Ownership>, now: Now, before: &ShardMap) {
    let map = scope.state.map().clone();
    let had_slots = scope.state.leader_slots_count() > 0;
    let mut last_owner = None;
    if let Some(shard) = map.shard(&scope.state.myself().shard) {
        let is_new = before.shard(&shard.id).is_some_and(|old| old.primary().node != shard.primary().node);
        if is_new || !shard.slots.is_empty() {
            take_place_in(scope, now, shard);
        }
    }
    for shard in map.with_sets().filter(|shard| !shard.slots.is_empty()) {
        last_owner = assign_slots_of(scope, now, shard).or(last_owner);
    }
    if let Some(owner) = last_owner.filter(|_| had_slots && scope.state.leader_slots_count() == 0) {
        shards::follow_last_slot(scope, now, owner);
    }
}

/// Makes this node the primary of its shard, or a replica of the primary that the map names.
fn take_place_in(scope: &mut Scope<'_, Ownership>, now: Now, shard: &Shard) {
    match scope.state.find(&shard.primary().node) {
        Some(NodeIndex::MYSELF) if scope.state.myself().is_replica() => {
            tracing::info!("Failover election won: I'm the new master.");
            // The old primary may have restarted and taken a later epoch while this node waited for the map.
            let before = scope.state.myself().primary().map(|primary| scope.state.node(primary).config_epoch());
            let won = scope.others.won_epoch.filter(|won| before.is_none_or(|before| *won > before));
            let epoch = won.unwrap_or(scope.state.current_epoch().max(before.unwrap_or_default()).of_election());
            scope.state.take_epoch(epoch);
            roles::replace_primary(scope, now);
            // Its primary may have been forgotten.
            roles::set_as_primary(scope, NodeIndex::MYSELF);
            scope.outbox.has_news = true;
        }
        Some(primary) if scope.state.leader_of(NodeIndex::MYSELF) != Some(primary) => {
            roles::note_new_leader(scope, now, primary);
            shards::set_shard(scope, primary, shard.id);
            shard.slots.iter().for_each(|slot| scope.own.give_to(scope.state, slot, primary));
            shards::follow_new_primary(scope, now, primary);
        }
        _ => {}
    }
}

/// Gives a shard's primary its slots. Returns that primary if some of them were those of this node's shard.
fn assign_slots_of(scope: &mut Scope<'_, Ownership>, now: Now, shard: &Shard) -> Option<NodeIndex> {
    let (primary, leader) = (scope.state.find(&shard.primary().node), scope.state.leader_of(NodeIndex::MYSELF));
    if let Some(primary) = primary {
        roles::note_new_leader(scope, now, primary);
        shards::set_shard(scope, primary, shard.id);
    }
    let known = primary.and_then(|primary| scope.state.node(primary).cloned_slots()).unwrap_or_default();
    let new = shard.slots.without(&known);
    let is_of_leader = |slot: &Slot| leader.is_some() && scope.state.owner(*slot) == leader;
    let lost: SlotSet = new.iter().filter(is_of_leader).collect();
    // Within this shard, the keys stay: the successor was forgotten or has not been met, so they may be the last ones.
    if leader == Some(NodeIndex::MYSELF) && !lost.is_empty() && shard.id != scope.state.myself().shard {
        scope.own.lost_slots.get_or_insert_default().extend(lost.iter());
    }
    match primary {
        Some(primary) => new.iter().for_each(|slot| scope.own.give_to(scope.state, slot, primary)),
        None => new.iter().for_each(|slot| scope.state.set_owner(slot, None)),
    }
    if primary == Some(NodeIndex::MYSELF) && !new.is_empty() {
        taken::claim_beyond(scope, scope.state.max_epoch());
    }
    primary.filter(|_| !lost.is_empty())
}

/// Whether the role and the claims in a packet must be ignored, because they belong to another version of the map.
pub fn is_of_other_map(state: &ClusterState, header: &Header) -> bool {
    let map = state.map();
    let is_concerned = || header.primary.is_none() && !header.slots.is_empty() || map.led_by(&header.sender).is_some();
    let version = state.find(&header.sender).and_then(|sender| state.node(sender).contact.sync);
    version.is_some_and(|sync| sync.version != map.version) && is_concerned()
}
