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

use super::handover::is_up;
use super::storing::Intention;
use super::{Action, FailoverRefusal, Machine, Now};
use crate::base::hex::HexId;
use crate::base::leadership::Condition;
use crate::base::member::CopyId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::group::StartingRole;
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::sync::map::{Shard, ShardMap};
use crate::cluster::view::GroupRole;

impl Machine {
    // ---- forming -----------------------------------------------------------------------------------------------------

    /// Brings up to date what this node brings to a new group.
    pub(super) fn note_starting_role(&mut self) {
        let Some(settings) = &self.state.settings.group else { return };
        let is_following = self.data.facts.upstream.is_some() && self.following.is_none();
        let role = match () {
            () if settings.is_witness => StartingRole::Witness,
            () if self.group.is_promoted => StartingRole::Promoted,
            () if is_following => StartingRole::Following,
            () if self.group.has_data => StartingRole::HasKeys,
            () => StartingRole::Empty,
        };
        if std::mem::replace(&mut self.state.outlook.starting_role, role) != role {
            self.is_unpublished = true;
            self.has_news |= !self.state.map().is_group();
        }
    }

    /// Whether REPLICAOF may still change this member's role: it has not agreed to a group yet.
    pub fn takes_replicaof(&self) -> bool {
        let has_agreed = self.state.map().is_group() || self.state.sync.acceptor.accepted.is_some();
        !has_agreed && self.state.settings.group.as_ref().is_some_and(|settings| !settings.is_witness)
    }

    /// REPLICAOF has run on a member that [takes it](Machine::takes_replicaof). After NO ONE, it founds the group.
    pub fn note_replicaof(&mut self, is_promoted: bool) {
        self.group.is_promoted = is_promoted;
    }

    /// This node has loaded function libraries at its start. They count as data, like keys.
    pub fn note_loaded_libraries(&mut self) {
        self.group.has_data = true;
    }

    /// The member that must become the first primary.
    ///
    /// # Errors
    /// Why the group cannot form now, as a clause for the operator.
    pub(super) fn founder(&self) -> Result<HexId, String> {
        let mut members = Vec::new();
        for node in self.state.nodes().iter().filter(|node| !node.is_in_handshake()) {
            members.push(match &node.contact.group {
                _ if node.is_myself() => (node, self.state.outlook.starting_role),
                Some(told) if is_up(node) && told.origin == CopyId::NONE => (node, told.starting_role),
                Some(_) if is_up(node) => return Err("this node is about to join the group".to_owned()),
                _ => return Err(format!("the node at {} does not answer", node.log_name())),
            });
        }
        self.missing_member().map_or(Ok(()), Err)?;
        let size = self.state.settings.group.as_ref().map_or(0, |settings| settings.size);
        if members.len() < size {
            return Err(format!("only {} of {size} members are there", members.len()));
        }
        let with =
            |role| members.iter().filter(move |(_, own)| *own == role).map(|(node, _)| *node).collect::<Vec<_>>();
        let order = |node: &&ClusterNode| (node.flags.has(NodeFlags::NO_FAILOVER), node.id);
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
    pub(super) fn founding_map(&self) -> Option<ShardMap> {
        let myself = self.state.myself();
        self.founder().ok().filter(|founder| *founder == myself.id)?;
        let group = self.state.nodes().iter().filter(|node| !node.is_in_handshake()).map(|node| node.id).collect();
        let mut map = ShardMap { version: 1, origin: self.state.sync.copy, group, shards: Vec::new() };
        if self.state.settings.wants_sync {
            // So not even the first write is acknowledged without a set.
            map.put(self.whole_shard(&map));
        }
        Some(map)
    }

    /// A shard for `map` with all slots, and this node as the only member of its set.
    fn whole_shard(&self, map: &ShardMap) -> Shard {
        let (id, members) = (self.state.myself().shard, vec![self.own_member()]);
        Shard { id, version: map.version, since_s: 0, members, slots: Box::new(SlotSet::full()) }
    }

    /// A map has been learned. The founder takes its place, and votes of other voters no longer count.
    pub(super) fn note_new_voters(&mut self, before: &ShardMap) {
        let map = self.state.map();
        if map.group == before.group {
            return;
        }
        let ids: Vec<&str> = map.group.iter().map(HexId::as_str).collect();
        tracing::info!("The group has {} voters in version {}: {}", ids.len(), map.version, ids.join(" "));
        if map.version == 1 && map.group.first() == Some(&self.state.myself().id) {
            tracing::info!("The group has formed. I'm its first master.");
            self.lead_group();
        }
        self.group.is_promoted = false;
        self.forget_election();
    }

    /// Claims all slots with a new epoch, without an election.
    fn lead_group(&mut self) {
        self.take_epoch(self.state.max_epoch().of_election());
        self.set_as_primary(NodeIndex::MYSELF);
        Slot::all().for_each(|slot| self.give_to(slot, NodeIndex::MYSELF));
        // `follow_primary` ends only the links that this machine has asked for, not one of `replicaof`.
        if self.following.is_none() && self.data.facts.upstream.is_some() {
            self.actions.push(Action::Lead);
        }
        self.has_news = true;
    }

    // ---- a group that has formed -------------------------------------------------------------------------------------

    /// The member that is the primary, as far as this node knows.
    pub(super) fn primary_of_group(&self) -> Option<NodeIndex> {
        self.state.owner(Slot::new(0)).filter(|_| self.state.map().is_group())
    }

    /// The primary, if it answers and takes writes.
    pub(super) fn serving_member(&self) -> Option<NodeIndex> {
        self.primary_of_group().filter(|index| match self.state.node(*index) {
            node if node.is_myself() => self.state.group_role() == GroupRole::Serving,
            node => !node.is_unreachable() && node.contact.group.as_ref().is_some_and(|told| told.is_serving),
        })
    }

    /// Makes a member with data follow the primary, if it follows another node or none.
    pub(super) fn follow_primary_of_group(&mut self, now: Now) {
        let Some(primary) = self.primary_of_group() else { return };
        let is_witness = self.state.outlook.starting_role == StartingRole::Witness;
        if !is_witness
            && self.state.leader_of(NodeIndex::MYSELF) != Some(primary)
            && is_up(self.state.node(primary))
            && self.may_carry_out(Intention::FollowPrimaryOfGroup)
        {
            self.follow_new_primary(now, primary);
        }
    }

    /// The next version with one voter more or less, if this node is the primary and wants that.
    pub(super) fn wanted_voters(&self, now: Now) -> Option<ShardMap> {
        let (map, size) = (self.state.map(), self.state.settings.group.as_ref()?.size);
        if self.serving_member() != Some(NodeIndex::MYSELF) || self.state.may_be_replaced(now.ms) {
            return None;
        }
        let has_joined = |node: &&ClusterNode| {
            let is_witness =
                node.contact.group.as_ref().is_some_and(|told| told.starting_role == StartingRole::Witness);
            let has_place = is_witness || node.primary == Some(NodeIndex::MYSELF);
            let knows_map = node.contact.sync.is_some_and(|sync| sync.version == map.version);
            !self.state.is_voter(node) && (node.is_myself() || is_up(node) && has_place && knows_map)
        };
        let is_gone = |id: &&HexId| match self.state.find(id) {
            Some(index) => self.state.node(index).has_failed() && !self.is_needed_for_data(index),
            None => true,
        };
        // Another node has the address of one that was replaced. Any other may come back.
        let may_return = |id: &&HexId| self.state.find(id).is_some_and(|index| self.state.node(index).has_address());
        let newcomer = self.state.nodes().iter().find(has_joined);
        let gone = map.group.iter().filter(is_gone).min_by_key(may_return).filter(|_| map.group.len() > size);
        let mut next = (newcomer.is_some() || gone.is_some()).then(|| map.next())??;
        match newcomer {
            Some(node) => next.group.push(node.id),
            None => next.group.retain(|id| Some(id) != gone),
        }
        Some(next)
    }

    /// FAILOVER TAKEOVER ACCEPT-DATA-LOSS: this node leads with its data, and only the members that answer vote.
    pub(super) fn take_over_group(&mut self, now: Now) -> Result<(), FailoverRefusal> {
        if !self.state.map().is_group() || self.state.outlook.starting_role == StartingRole::Witness {
            return Err(FailoverRefusal::NoDataMember);
        }
        if self.state.group_role() == GroupRole::Serving {
            return Err(FailoverRefusal::Primary);
        }
        if self.condition() == Condition::Loading {
            return Err(FailoverRefusal::Loading);
        }
        tracing::warn!("Taking over the master (user request), with the members that answer as the only voters.");
        let voters = self.state.nodes().iter().filter(|node| node.is_myself() || is_up(node));
        let (group, shard) = (voters.map(|node| node.id).collect(), self.whole_shard(self.state.map()));
        self.end_manual_failover();
        self.lead_group();
        self.end_recovery();
        self.force_map(now, |map| {
            map.group = group;
            if map.is_on() {
                map.shards = vec![Shard { version: map.version, ..shard }];
            }
        });
        Ok(())
    }
}
