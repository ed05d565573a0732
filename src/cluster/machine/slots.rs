//! Who serves which slot: claims of primaries, and what this node does when its own, or its primary's, go to another.
//!
//! A claim is right when its config epoch is higher than that of whoever has the slot here. Two primaries with one epoch are told
//! apart by their ids: the one with the smaller id takes a new epoch.

use super::super::message::{Body, Header, Message};
use super::super::node::{Epoch, NodeIndex};
use super::storing::Intention;
use super::taken::Claim;
use super::{LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};

impl Machine {
    /// What the sender, or the primary that it copies, claims to serve.
    pub(super) fn note_claims(&mut self, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
        let Some(leader) = self.state.leader_of(sender) else { return };
        if leader == sender {
            self.note_claimed(now, sender, header.config_epoch, &header.slots);
        }
        let is_known = match self.state.node(leader).slots() {
            // Those that it had left out are its own again.
            Some(slots) => *slots == *header.slots && !self.state.unclaimed.has_any_of(slots),
            None => header.slots.is_empty(),
        };
        if !is_known && leader == sender {
            self.take_claims(now, sender, header.config_epoch, &header.slots);
            self.offer_unclaimed(link, sender);
        }
        // A replica that has missed the last epoch of its primary gets no votes, and a dead primary cannot tell it.
        let primary = self.state.node(leader);
        let has_old_epoch = primary.is_unreachable() && header.config_epoch < primary.config_epoch;
        if !is_known || has_old_epoch {
            self.correct(link, sender, header);
        }
        self.resolve_collision(now, sender, header.config_epoch);
    }

    /// Gives slots to whoever claims them with right. `owner` claims these, and no others.
    fn take_claims(&mut self, now: Now, owner: NodeIndex, epoch: Epoch, claimed: &SlotSet) {
        let Some(leader) = self.state.leader_of(NodeIndex::MYSELF) else {
            self.rebind(now, owner, epoch, claimed, None);
            return;
        };
        let taken = self.rebind(now, owner, epoch, claimed, Some(leader));
        if taken > 0 && self.lost_slots.iter().flat_map(|lost| lost.iter()).any(|slot| self.is_granted_to(slot, owner))
        {
            self.pass_claim_to_replicas(owner, epoch, claimed);
        }
        if taken > 0 && self.state.node(leader).slots_count() == 0 {
            self.follow_last_slot(now, owner);
        }
        self.leave_sub_replica(now);
    }

    /// Tells this node's replicas that the target of a migration has taken slots. They are about to delete the keys. One that
    /// does not hear the target would claim the empty slots after a failover, and the target would delete its keys too.
    fn pass_claim_to_replicas(&mut self, target: NodeIndex, config_epoch: Epoch, claimed: &SlotSet) {
        let body = Body::Update { node: self.state.node(target).id, config_epoch, slots: Box::new(claimed.clone()) };
        let message = Message { header: self.header(), body };
        self.broadcast(&message, |machine, index| machine.state.node(index).primary == Some(NodeIndex::MYSELF));
    }

    /// Whether this node may have keys of slots that are still on their way to it: as a replica it would lose them.
    pub(super) fn has_imported(&self) -> bool {
        !self.state.importing_from.is_empty()
    }

    /// The new owners of slots; returns how many `leader` has lost. A slot that this node imports stays open, whoever
    /// owns it: only an administrator closes it.
    fn rebind(
        &mut self,
        now: Now,
        owner: NodeIndex,
        epoch: Epoch,
        claimed: &SlotSet,
        leader: Option<NodeIndex>,
    ) -> usize {
        let mut taken = 0;
        let (mut has_changed, mut is_refused, mut doubted, mut replaced) = (false, false, Vec::new(), None);
        let own = self.state.node(owner).slots.clone().unwrap_or_default();
        // What it said before it took its epoch may come late, by its other connection.
        // It may be late, or repeated (`ask_for_granted`).
        let is_latest = self.state.node(owner).config_epoch <= epoch;
        if is_latest && !self.state.unclaimed.is_empty() {
            self.abandoned.forget(claimed);
            claimed.common(&own).iter().for_each(|slot| self.state.unclaimed.remove(slot));
        }
        let governed = self.state.map().governed_slots();
        // A server that does not know the map yields only to a higher epoch.
        let is_rival = self.state.own_set().is_some_and(|shard| shard.slots.overlaps(claimed));
        if is_rival && self.state.node(owner).contact.sync.is_none() && epoch >= self.state.myself().config_epoch {
            self.outbid(epoch);
        }
        for slot in claimed.without(&own).without(&governed).iter() {
            let before = self.state.owner(slot);
            if before.is_some_and(|before| !self.yields(now, slot, before, owner, epoch)) {
                continue;
            }
            if before == Some(NodeIndex::MYSELF) {
                match self.judge_claim(slot, owner, epoch) {
                    Claim::Informed => _ = self.lost_slots.get_or_insert_default().insert(slot),
                    Claim::Outdated => {
                        is_refused = true;
                        continue;
                    }
                    Claim::Doubtful => {
                        doubted.push(slot);
                        continue;
                    }
                }
            }
            taken += usize::from(before.is_some() && before == leader);
            replaced = before.filter(|before| self.is_one_shard(*before, owner)).or(replaced);
            // A move goes on after a failover within this shard.
            if !self.is_one_shard(NodeIndex::MYSELF, owner) || self.state.migrating_to.get(&slot) == Some(&owner) {
                self.state.migrating_to.remove(&slot);
            }
            self.give_to(slot, owner);
            has_changed = true;
        }
        // They stay its own here until another claims them: clients are better redirected than refused.
        if let Some(slots) = self.state.node(owner).slots().filter(|_| is_latest) {
            let left_out = slots.without(claimed).without(&governed);
            self.state.unclaimed.leave_out(&left_out, Epoch(0));
        }
        if let Some(before) = replaced {
            self.pass_to_successor(before, owner);
        }
        if has_changed {
            self.changed();
        }
        // Who may have been replaced says nothing that could beat its successor. The claim is heard again.
        if is_refused && !self.state.may_be_replaced(now.ms) {
            let node = self.state.node(owner);
            tracing::info!(
                "Node {} ({}) claims slots that have just come here from its shard: they stay",
                node.id,
                node.log_name()
            );
            self.outbid(epoch);
        }
        self.ask_claimant(now, owner, &doubted);
        taken
    }

    /// `successor` has taken slots of `before`, a primary of its shard. It also gets those that `before` did not claim,
    /// and does not claim them either. If nothing is left then, it is the other end of the open slots.
    fn pass_to_successor(&mut self, before: NodeIndex, successor: NodeIndex) {
        if let Some(left) = self.state.node(before).slots().filter(|_| before != NodeIndex::MYSELF) {
            let unclaimed = self.state.unclaimed.slots().common(left);
            unclaimed.iter().for_each(|slot| self.give_to(slot, successor));
            self.state.unclaimed.leave_out(&unclaimed, Epoch(0));
        }
        if self.state.node(before).slots_count() == 0 {
            self.state.replace_partner(before, successor);
        }
    }

    /// Whatever was known of the slot's owner before, it is this one.
    pub(super) fn give_to(&mut self, slot: Slot, owner: NodeIndex) {
        if owner != NodeIndex::MYSELF {
            self.forget_ordered(slot);
        }
        self.state.set_owner(slot, Some(owner));
        self.state.unclaimed.remove(slot);
        _ = self.state.uncertain.remove(slot);
    }

    /// Whether `claimant` gets a slot that `owner` has, by claiming it with this epoch. A slot that its owner does not claim goes to any other
    /// shard, but not back to who was replaced in the owner's.
    fn yields(&self, now: Now, slot: Slot, owner: NodeIndex, claimant: NodeIndex, epoch: Epoch) -> bool {
        let is_latest = self.state.node(claimant).config_epoch <= epoch;
        let granted_in = self.state.unclaimed.epoch(slot).filter(|_| is_latest && !self.is_one_shard(owner, claimant));
        let is_free = match granted_in {
            None => false,
            Some(granted_in) if owner == NodeIndex::MYSELF => {
                let may_take = self.state.uncertain.contains(slot) || self.is_granted_to(slot, claimant);
                may_take && granted_in < epoch
            }
            Some(_) => true,
        };
        is_free
            || self.state.node(owner).config_epoch < epoch
            || owner == NodeIndex::MYSELF && self.loses_tie(now, claimant, epoch)
    }

    /// Two replicas of one primary can take over with the same epoch. The one with the smaller id would win by taking a new
    /// epoch. But if it has been away, the other one has the writes since then, so it gives way instead.
    fn loses_tie(&self, now: Now, claimant: NodeIndex, epoch: Epoch) -> bool {
        let myself = self.state.myself();
        let is_tie = epoch == myself.config_epoch && self.is_one_shard(NodeIndex::MYSELF, claimant);
        is_tie && myself.id < self.state.node(claimant).id && self.state.may_be_replaced(now.ms)
    }

    /// Tells a node whose claims are out of date who has the slots now: each of the new owners, once. It goes back the way that the claim
    /// has come: a connection to a node that was away for a while may take seconds to come about.
    pub(super) fn correct(&mut self, link: LinkId, sender: NodeIndex, header: &Header) {
        let mut told: Vec<NodeIndex> = Vec::new();
        let own = self.state.node(sender).slots.clone().unwrap_or_default();
        // Without those that others may be about to take.
        let own_claims = self.claimed_slots();
        let is_claimed = |slot: Slot, owner: NodeIndex| match owner {
            NodeIndex::MYSELF => own_claims.contains(slot),
            _ => !self.state.unclaimed.contains(slot),
        };
        for slot in header.slots.without(&own).iter() {
            let Some(owner) = self.state.owner(slot) else { continue };
            let is_older = self.state.node(owner).config_epoch > header.config_epoch;
            if is_older && is_claimed(slot, owner) && !told.contains(&owner) {
                told.push(owner);
            }
        }
        for owner in told {
            let node = self.state.node(owner);
            let (id, config_epoch) = (node.id, node.config_epoch);
            let slots = match owner {
                NodeIndex::MYSELF => own_claims.clone(),
                _ => Box::new(node.slots.clone().unwrap_or_default().without(&self.state.unclaimed.slots())),
            };
            tracing::debug!("Node {} has old slots configuration, sending an UPDATE about {id}", header.sender);
            self.send(link, Body::Update { node: id, config_epoch, slots });
        }
    }

    /// Somebody thinks that this node does not know a primary's slots.
    pub(super) fn hear_update(&mut self, now: Now, id: HexId, epoch: Epoch, slots: &SlotSet) {
        let Some(index) = self.state.find(&id).filter(|index| *index != NodeIndex::MYSELF) else { return };
        let node = self.state.node(index);
        if node.config_epoch >= epoch || self.governs_any(slots) {
            return;
        }
        self.note_new_leader(now, index);
        self.state.node_mut(index).config_epoch = epoch;
        self.changed();
        self.take_claims(now, index, epoch, slots);
    }

    /// Two primaries with one epoch: the one with the smaller id takes a new one, unless it may have been replaced: it waits until it has
    /// heard.
    fn resolve_collision(&mut self, now: Now, sender: NodeIndex, epoch: Epoch) {
        let (myself, other) = (self.state.myself(), self.state.node(sender));
        let collides = myself.is_primary() && other.is_primary() && epoch == myself.config_epoch;
        // The members of a group claim slots only with the epoch of an election.
        let is_harmless = self.state.is_in_group() && myself.slots_count() == 0;
        if !collides || is_harmless || other.id <= myself.id || self.state.may_be_replaced(now.ms) {
            return;
        }
        tracing::debug!("configEpoch collision with node {} ({})", other.id, other.log_name());
        let new = self.state.current_epoch.next();
        if self.may_carry_out(Intention::LeaveEpoch { old: epoch, new }) {
            self.take_epoch(new);
        }
    }

    /// A new epoch for this node, later than all that it knows of, without asking anybody.
    pub(super) fn take_epoch(&mut self, epoch: Epoch) {
        self.keep_copy();
        self.state.current_epoch = self.state.current_epoch.max(epoch);
        self.state.myself_mut().config_epoch = epoch;
        tracing::info!("New configEpoch set to {epoch}");
        self.changed();
    }
}

#[cfg(test)]
pub(super) mod tests;
