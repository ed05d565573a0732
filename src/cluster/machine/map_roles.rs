//! What follows from a chosen shard map: who is a primary, who has which slots, and whom this node follows.
//!
//! For shards with an in-sync set, the map takes the place of claims and epochs. Those are still kept right, for
//! clients, tools and servers that do not know the map.

use super::storing::Intention;
use super::{Machine, Now};
use crate::base::leadership::Files;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::message::Header;
use crate::cluster::node::NodeIndex;
use crate::cluster::sync::consensus::Acceptor;
use crate::cluster::sync::map::{Shard, ShardMap};

impl Machine {
    /// Takes over a map with a higher version. It is on the disk before this node acts on it.
    pub(super) fn learn_map(&mut self, now: Now, map: ShardMap) {
        self.keep_copy();
        let led = self.state.own_set().filter(|_| !self.has_lost_data()).cloned();
        let has_lost_data = self.state.own_set().is_some() && self.has_lost_data();
        let before = std::mem::replace(&mut self.state.sync.map, map);
        if before.origin != self.state.map().origin {
            self.sync.proposer.proposed = 0;
        }
        if has_lost_data && !self.state.map().is_on() {
            // No set keeps its replicas from copying it any more.
            self.look_for_newer_data(now, self.data.files.unwrap_or(Files::Incomplete));
        }
        self.state.sync.acceptor = Acceptor::default();
        self.sync.proposer.begin_next_version();
        self.sync.is_map_new = true;
        if before.is_on() != self.state.map().is_on() {
            tracing::info!(
                "The cluster replicates {}.",
                if before.is_on() { "asynchronously" } else { "synchronously" }
            );
            self.has_news = true;
        }
        // Only a map that no voter has chosen can go back. Its author has not known of this shard's last change.
        let is_older = |led: &Shard| self.state.shard_set().is_some_and(|shard| shard.version < led.version);
        if let Some(led) = led.filter(is_older) {
            return self.force_shard(now, |_| led);
        }
        self.apply_map(now, &before);
        self.note_new_voters(&before);
        self.note_new_set(&before);
        self.changed();
    }

    /// Periodic work: applies the map again if it names a primary that this node has met only since.
    pub(super) fn reapply_map(&mut self, now: Now) {
        if self.state.map().is_on()
            && !self.state.is_in_group()
            && !self.knows_members_of(self.state.map())
            && self.may_carry_out(Intention::ReapplyMap)
        {
            tracing::warn!("Dropping the shard map, because this node knows none of its nodes any more.");
            return self.learn_map(now, ShardMap::default());
        }
        let differs = |shard: &Shard| {
            let primary = self.state.find(&shard.primary().node).map(|index| self.state.node(index));
            primary.is_some_and(|primary| primary.slots_count() != shard.slots.count())
        };
        if self.state.map().with_sets().any(differs) && self.may_carry_out(Intention::ReapplyMap) {
            self.apply_map(now, &self.state.map().clone());
            self.changed();
        }
    }

    /// Whether a map names any node of this node's cluster.
    pub(super) fn knows_members_of(&self, map: &ShardMap) -> bool {
        map.members().any(|member| self.state.find(&member.node).is_some())
    }

    fn apply_map(&mut self, now: Now, before: &ShardMap) {
        let map = self.state.map().clone();
        let had_slots = self.leader_slots_count() > 0;
        let mut last_owner = None;
        if let Some(shard) = map.shard(&self.state.myself().shard) {
            let is_new = before.shard(&shard.id).is_some_and(|old| old.primary().node != shard.primary().node);
            if is_new || !shard.slots.is_empty() {
                self.take_place_in(now, shard);
            }
        }
        for shard in map.with_sets().filter(|shard| !shard.slots.is_empty()) {
            last_owner = self.assign_slots_of(now, shard).or(last_owner);
        }
        if let Some(owner) = last_owner.filter(|_| had_slots && self.leader_slots_count() == 0) {
            self.follow_last_slot(now, owner);
        }
    }

    pub(super) fn leader_slots_count(&self) -> usize {
        self.state.leader_of(NodeIndex::MYSELF).map_or(0, |leader| self.state.node(leader).slots_count())
    }

    /// Makes this node the primary of its shard, or a replica of the primary that the map names.
    fn take_place_in(&mut self, now: Now, shard: &Shard) {
        match self.state.find(&shard.primary().node) {
            Some(NodeIndex::MYSELF) if self.state.myself().is_replica() => {
                tracing::info!("Failover election won: I'm the new master.");
                // The old primary may have restarted and taken a later epoch while this node waited for the map.
                let before = self.state.myself().primary.map(|primary| self.state.node(primary).config_epoch);
                let won = self.won_epoch().filter(|won| before.is_none_or(|before| *won > before));
                let epoch = won.unwrap_or(self.state.current_epoch.max(before.unwrap_or_default()).of_election());
                self.state.current_epoch = self.state.current_epoch.max(epoch);
                self.state.myself_mut().config_epoch = epoch;
                self.replace_primary(now);
                // Its primary may have been forgotten.
                self.set_as_primary(NodeIndex::MYSELF);
                self.has_news = true;
            }
            Some(primary) if self.state.leader_of(NodeIndex::MYSELF) != Some(primary) => {
                self.note_new_leader(now, primary);
                self.set_shard(primary, shard.id);
                shard.slots.iter().for_each(|slot| self.give_to(slot, primary));
                self.follow_new_primary(now, primary);
            }
            _ => {}
        }
    }

    /// Gives a shard's primary its slots. Returns that primary if some of them were those of this node's shard.
    fn assign_slots_of(&mut self, now: Now, shard: &Shard) -> Option<NodeIndex> {
        let (primary, leader) = (self.state.find(&shard.primary().node), self.state.leader_of(NodeIndex::MYSELF));
        if let Some(primary) = primary {
            self.note_new_leader(now, primary);
            self.set_shard(primary, shard.id);
        }
        let known = primary.and_then(|primary| self.state.node(primary).slots.clone()).unwrap_or_default();
        let new = shard.slots.without(&known);
        let is_of_leader = |slot: &Slot| leader.is_some() && self.state.owner(*slot) == leader;
        let lost: SlotSet = new.iter().filter(is_of_leader).collect();
        // Within this shard, the keys stay: the successor was forgotten or has not been met, so they may be the last ones.
        if leader == Some(NodeIndex::MYSELF) && !lost.is_empty() && shard.id != self.state.myself().shard {
            self.lost_slots.get_or_insert_default().extend(lost.iter());
        }
        match primary {
            Some(primary) => new.iter().for_each(|slot| self.give_to(slot, primary)),
            None => new.iter().for_each(|slot| self.state.set_owner(slot, None)),
        }
        if primary == Some(NodeIndex::MYSELF) && !new.is_empty() {
            self.claim_beyond(self.state.max_epoch());
        }
        primary.filter(|_| !lost.is_empty())
    }

    /// Whether the role and the claims in a packet must be ignored, because they belong to another version of the map.
    pub(super) fn is_of_other_map(&self, header: &Header) -> bool {
        let map = self.state.map();
        let is_concerned =
            || header.primary.is_none() && !header.slots.is_empty() || map.led_by(&header.sender).is_some();
        let version = self.state.find(&header.sender).and_then(|sender| self.state.node(sender).contact.sync);
        version.is_some_and(|sync| sync.version != map.version) && is_concerned()
    }

    /// Whether the map decides on one of these slots.
    pub fn governs_any(&self, slots: &SlotSet) -> bool {
        self.state.map().with_sets().any(|shard| shard.slots.overlaps(slots))
    }
}
