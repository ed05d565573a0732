//! Who votes in a failover group, and which member is its first primary.
//!
//! The voters stand in the shard map, so they change as the map does: the old voters choose the next version. Each
//! version adds or removes one voter. So the majorities of two versions overlap, and an epoch has one winner.
//!
//! ```text
//! all listed nodes answer, and none has a group   the founder proposes the first version, which all must accept
//! a node follows the primary, or is a witness     the primary proposes it as a voter
//! a voter has failed, and there are too many      the primary proposes a version without it
//! ```

use super::{GroupState, meetings};
use crate::base::hex::HexId;
use crate::base::leadership::Condition;
use crate::base::member::CopyId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::group::StartingRole;
use crate::cluster::machine::outbox::Effect;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{FailoverRefusal, Now};
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::{Shard, ShardMap};
use crate::cluster::view::GroupRole;

impl GroupState {
    /// REPLICAOF has run on a member that takes it (`takes_replicaof`). After NO ONE, it founds the group.
    pub fn note_replicaof(&mut self, is_promoted: bool) {
        self.is_promoted = is_promoted;
    }

    /// This node has loaded function libraries at its start. They count as data, like keys.
    pub fn note_loaded_libraries(&mut self) {
        self.has_data = true;
    }

    /// The member that must become the first primary.
    ///
    /// # Errors
    /// Why the group cannot form now, as a clause for the operator.
    pub(super) fn founder(&self, state: &ClusterState) -> Result<HexId, String> {
        let mut members = Vec::new();
        for node in state.nodes().iter().filter(|node| !node.is_in_handshake()) {
            members.push(match &node.contact.group {
                _ if node.is_myself() => (node, state.outlook.starting_role),
                Some(told) if is_up(node) && told.origin == CopyId::NONE => (node, told.starting_role),
                Some(_) if is_up(node) => return Err("this node is about to join the group".to_owned()),
                _ => return Err(format!("the node at {} does not answer", node.log_name())),
            });
        }
        self.missing_member(state).map_or(Ok(()), Err)?;
        let size = state.settings.group.as_ref().map_or(0, |settings| settings.size);
        if members.len() < size {
            return Err(format!("only {} of {size} members are there", members.len()));
        }
        let with =
            |role| members.iter().filter(move |(_, own)| *own == role).map(|(node, _)| *node).collect::<Vec<_>>();
        let order = |node: &&ClusterNode| (node.flags().has(NodeFlags::NO_FAILOVER), node.id);
        let founder = match (&with(StartingRole::Promoted)[..], &with(StartingRole::HasKeys)[..]) {
            ([promoted], _) => Ok(*promoted),
            ([_, _, ..], _) => Err("several members were promoted. Send all but one REPLICAOF"),
            _ if !with(StartingRole::Following).is_empty() => {
                Err("a member follows a primary by replicaof. Send REPLICAOF NO ONE to the one that must lead")
            }
            (_, [with_keys]) => Ok(*with_keys),
            (_, [_, _, ..]) => Err("several members have keys. Send REPLICAOF NO ONE to the one whose keys must stay"),
            _ => with(StartingRole::Empty).into_iter().min_by_key(order).ok_or("all members are witnesses"),
        };
        founder.map(|node| node.id).map_err(str::to_owned)
    }

    /// The first version of the map, if this node is the founder. The founder is its first voter.
    pub fn founding_map(&self, state: &ClusterState) -> Option<ShardMap> {
        let myself = state.myself();
        self.founder(state).ok().filter(|founder| *founder == myself.id)?;
        let group = state.nodes().iter().filter(|node| !node.is_in_handshake()).map(|node| node.id).collect();
        let mut map = ShardMap { version: 1, origin: state.sync.copy, group, shards: Vec::new() };
        if state.settings.wants_sync {
            // So not even the first write is acknowledged without a set.
            map.put(whole_shard(state, &map));
        }
        Some(map)
    }
}

// ---- forming --------------------------------------------------------------------------------------------------------

/// Brings up to date what this node brings to a new group.
pub fn note_starting_role(scope: &mut Scope<'_, GroupState>) {
    let Some(settings) = &scope.state.settings.group else { return };
    let is_following = scope.others.data.has_upstream() && !scope.others.is_following;
    let role = match () {
        () if settings.is_witness => StartingRole::Witness,
        () if scope.own.is_promoted => StartingRole::Promoted,
        () if is_following => StartingRole::Following,
        () if scope.own.has_data => StartingRole::HasKeys,
        () => StartingRole::Empty,
    };
    if std::mem::replace(&mut scope.state.outlook.starting_role, role) != role {
        scope.outbox.is_unpublished = true;
        scope.outbox.has_news |= !scope.state.map().is_group();
    }
}

/// Whether REPLICAOF may still change this member's role: it has not agreed to a group yet.
pub fn takes_replicaof(state: &ClusterState) -> bool {
    let has_agreed = state.map().is_group() || state.sync.acceptor.accepted.is_some();
    !has_agreed && state.settings.group.as_ref().is_some_and(|settings| !settings.is_witness)
}

/// A shard for `map` with all slots, and this node as the only member of its set.
fn whole_shard(state: &ClusterState, map: &ShardMap) -> Shard {
    let (id, members) = (state.myself().shard, vec![state.own_member()]);
    Shard { id, version: map.version, since_s: 0, members, reserves: Vec::new(), slots: Box::new(SlotSet::full()) }
}

/// A map with other voters has been learned. Returns true if this node has founded the group with it, and must lead.
pub fn note_new_voters(scope: &mut Scope<'_, GroupState>) -> bool {
    let map = scope.state.map();
    let ids: Vec<&str> = map.group.iter().map(HexId::as_str).collect();
    tracing::info!("The group has {} voters in version {}: {}", ids.len(), map.version, ids.join(" "));
    scope.own.is_promoted = false;
    let is_founder = map.version == 1 && map.group.first() == Some(&scope.state.myself().id);
    if is_founder {
        tracing::info!("The group has formed. I'm its first master.");
    }
    is_founder
}

// ---- a group that has formed ----------------------------------------------------------------------------------------

/// The member that is the primary, as far as this node knows.
pub(super) fn primary_of_group(state: &ClusterState) -> Option<NodeIndex> {
    state.owner(Slot::new(0)).filter(|_| state.map().is_group())
}

/// The primary, if it answers and takes writes.
pub(super) fn serving_member(state: &ClusterState) -> Option<NodeIndex> {
    primary_of_group(state).filter(|index| match state.node(*index) {
        node if node.is_myself() => state.group_role() == GroupRole::Serving,
        node => !node.is_unreachable() && node.contact.group.as_ref().is_some_and(|told| told.is_serving),
    })
}

/// Makes a member with data follow the primary, if it follows another node or none.
pub fn follow_primary_of_group(scope: &mut Scope<'_, GroupState>, now: Now) {
    let Some(primary) = primary_of_group(scope.state) else { return };
    let is_witness = scope.state.outlook.starting_role == StartingRole::Witness;
    if !is_witness
        && scope.state.leader_of(NodeIndex::MYSELF) != Some(primary)
        && is_up(scope.state.node(primary))
        && scope.storing.may_carry_out(Intention::FollowPrimaryOfGroup)
    {
        scope.outbox.effects.push(Effect::Follow(now, scope.state.node(primary).id));
    }
}

/// The next version with one voter more or less, if this node is the primary and wants that.
pub fn wanted_voters(state: &ClusterState, now: Now) -> Option<ShardMap> {
    let (map, size) = (state.map(), state.settings.group.as_ref()?.size);
    if serving_member(state) != Some(NodeIndex::MYSELF) || state.may_be_replaced(now.ms) {
        return None;
    }
    let has_joined = |node: &&ClusterNode| {
        let is_witness = node.contact.group.as_ref().is_some_and(|told| told.starting_role == StartingRole::Witness);
        let has_place = is_witness || node.primary() == Some(NodeIndex::MYSELF);
        let knows_map = node.contact.sync.is_some_and(|sync| sync.version == map.version);
        !state.is_voter(node) && (node.is_myself() || is_up(node) && has_place && knows_map)
    };
    // The members that have joined since a voter fell silent do not know it, so it may never be declared failed. It still takes
    // a majority to agree to its removal.
    let is_gone = |id: &&HexId| match state.find(id) {
        Some(index) => state.node(index).is_unreachable() && !meetings::is_needed_for_data(state, index),
        None => true,
    };
    // Another node has the address of one that was replaced. Any other may come back.
    let may_return = |id: &&HexId| state.find(id).is_some_and(|index| state.node(index).has_address());
    let newcomer = state.nodes().iter().find(has_joined);
    let gone = map.group.iter().filter(is_gone).min_by_key(may_return).filter(|_| map.group.len() > size);
    let mut next = (newcomer.is_some() || gone.is_some()).then(|| map.next())??;
    match newcomer {
        Some(node) => next.group.push(node.id),
        None => next.group.retain(|id| Some(id) != gone),
    }
    Some(next)
}

/// Checks FAILOVER TAKEOVER ACCEPT-DATA-LOSS, after which this node leads with its data. Returns the members that answer,
/// which are the only voters then, and the shard.
///
/// # Errors
/// This node leads already, or has no data to lead with.
pub fn plan_takeover(reader: Reader<'_, GroupState>) -> Result<(Vec<HexId>, Shard), FailoverRefusal> {
    if !reader.state.map().is_group() || reader.state.outlook.starting_role == StartingRole::Witness {
        return Err(FailoverRefusal::NoDataMember);
    }
    if reader.state.group_role() == GroupRole::Serving {
        return Err(FailoverRefusal::Primary);
    }
    if reader.others.data.condition(reader.state) == Condition::Loading {
        return Err(FailoverRefusal::Loading);
    }
    let voters = reader.state.nodes().iter().filter(|node| node.is_myself() || is_up(node));
    Ok((voters.map(|node| node.id).collect(), whole_shard(reader.state, reader.state.map())))
}
