//! Who serves which slot: claims of primaries, and what this node does when its own, or its primary's, go to another.
//!
//! A claim is right when its config epoch is higher than that of whoever has the slot here. Two primaries with one epoch are told
//! apart by their ids: the one with the smaller id takes a new epoch.

use super::taken::Claim;
use super::{Ownership, abandoned, roles, shards, taken};
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{LinkId, Now, bus};
use crate::cluster::message::{Body, Header};
use crate::cluster::node::{Epoch, NodeFlags, NodeIndex};
use crate::cluster::state::ClusterState;

impl Ownership {
    /// `successor` has taken slots of `before`, a primary of its shard. It also gets those that `before` did not claim,
    /// and does not claim them either. If nothing is left then, it is the other end of the open slots.
    fn pass_to_successor(&mut self, state: &mut ClusterState, before: NodeIndex, successor: NodeIndex) {
        if let Some(left) = state.node(before).slots().filter(|_| before != NodeIndex::MYSELF) {
            let unclaimed = state.unclaimed.slots().common(left);
            unclaimed.iter().for_each(|slot| self.give_to(state, slot, successor));
            state.unclaimed.leave_out(&unclaimed, Epoch(0));
        }
        if state.node(before).slots_count() == 0 {
            state.replace_partner(before, successor);
        }
    }

    /// Whatever was known of the slot's owner before, it is this one.
    pub(super) fn give_to(&mut self, state: &mut ClusterState, slot: Slot, owner: NodeIndex) {
        if owner != NodeIndex::MYSELF {
            self.forget_ordered(slot);
        }
        state.set_owner(slot, Some(owner));
        state.unclaimed.remove(slot);
        _ = state.uncertain.remove(slot);
    }

    /// Whether `claimant` gets a slot that `owner` has, by claiming it with this epoch. A slot that its owner does not claim goes to any other
    /// shard, but not back to who was replaced in the owner's.
    fn yields(
        &self,
        state: &ClusterState,
        now: Now,
        slot: Slot,
        owner: NodeIndex,
        claimant: NodeIndex,
        epoch: Epoch,
    ) -> bool {
        let is_latest = state.node(claimant).config_epoch() <= epoch;
        let granted_in = state.unclaimed.epoch(slot).filter(|_| is_latest && !state.is_one_shard(owner, claimant));
        let is_free = match granted_in {
            None => false,
            Some(granted_in) if owner == NodeIndex::MYSELF => {
                let may_take = state.uncertain.contains(slot) || self.is_granted_to(state, slot, claimant);
                may_take && granted_in < epoch
            }
            Some(_) => true,
        };
        is_free
            || state.node(owner).config_epoch() < epoch
            || owner == NodeIndex::MYSELF && loses_tie(state, now, claimant, epoch)
    }
}

/// Takes over the config epoch of a ping or pong, whose claims follow. No other packet counts: this node would tell others that the
/// sender claims its former slots with the new epoch. A replica has its primary's epoch. When it has become a primary, its own
/// counts, which may be older.
pub fn note_epoch(scope: &mut Scope<'_, Ownership>, now: Now, sender: NodeIndex, header: &Header) {
    shards::note_failover_of_primary(scope, now, sender, header);
    let node = scope.state.node(sender);
    let leads_now = node.is_replica() && header.flags.has(NodeFlags::PRIMARY);
    if header.config_epoch > node.config_epoch() || leads_now && header.config_epoch != node.config_epoch() {
        scope.state.nodes.note_config_epoch(sender, header.config_epoch);
        scope.outbox.changed();
    }
}

/// What the sender, or the primary that it copies, claims to serve.
pub fn note_claims(scope: &mut Scope<'_, Ownership>, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
    let Some(leader) = scope.state.leader_of(sender) else { return };
    if leader == sender {
        scope.own.note_claimed(scope.state, now, sender, header.config_epoch, &header.slots);
    }
    let is_known = match scope.state.node(leader).slots() {
        // Those that it had left out are its own again.
        Some(slots) => *slots == *header.slots && !scope.state.unclaimed.has_any_of(slots),
        None => header.slots.is_empty(),
    };
    if !is_known && leader == sender {
        take_claims(scope, now, sender, header.config_epoch, &header.slots);
        abandoned::offer_unclaimed(scope, link, sender);
    }
    // A replica that has missed the last epoch of its primary gets no votes, and a dead primary cannot tell it.
    let primary = scope.state.node(leader);
    let has_old_epoch = primary.is_unreachable() && header.config_epoch < primary.config_epoch();
    if !is_known || has_old_epoch {
        correct(scope, link, sender, header);
    }
    resolve_collision(scope, now, sender, header.config_epoch);
}

/// Gives slots to whoever claims them with right. `owner` claims these, and no others.
fn take_claims(scope: &mut Scope<'_, Ownership>, now: Now, owner: NodeIndex, epoch: Epoch, claimed: &SlotSet) {
    let Some(leader) = scope.state.leader_of(NodeIndex::MYSELF) else {
        rebind(scope, now, owner, epoch, claimed, None);
        return;
    };
    let taken = rebind(scope, now, owner, epoch, claimed, Some(leader));
    if taken > 0
        && scope
            .own
            .lost_slots
            .iter()
            .flat_map(|lost| lost.iter())
            .any(|slot| scope.own.is_granted_to(scope.state, slot, owner))
    {
        pass_claim_to_replicas(scope, owner, epoch, claimed);
    }
    if taken > 0 && scope.state.node(leader).slots_count() == 0 {
        shards::follow_last_slot(scope, now, owner);
    }
    roles::leave_sub_replica(scope, now);
}

/// Tells this node's replicas that the target of a migration has taken slots. They are about to delete the keys. One that
/// does not hear the target would claim the empty slots after a failover, and the target would delete its keys too.
fn pass_claim_to_replicas(scope: &mut Scope<'_, Ownership>, target: NodeIndex, config_epoch: Epoch, claimed: &SlotSet) {
    let body = Body::Update { node: scope.state.node(target).id, config_epoch, slots: Box::new(claimed.clone()) };
    scope.broadcast(body, &|node| node.primary() == Some(NodeIndex::MYSELF));
}

/// Whether this node may have keys of slots that are still on their way to it: as a replica it would lose them.
pub(super) fn has_imported(state: &ClusterState) -> bool {
    !state.importing_from.is_empty()
}

/// The new owners of slots; returns how many `leader` has lost. A slot that this node imports stays open, whoever
/// owns it: only an administrator closes it.
fn rebind(
    scope: &mut Scope<'_, Ownership>,
    now: Now,
    owner: NodeIndex,
    epoch: Epoch,
    claimed: &SlotSet,
    leader: Option<NodeIndex>,
) -> usize {
    let mut taken = 0;
    let (mut has_changed, mut is_refused, mut doubted, mut replaced) = (false, false, Vec::new(), None);
    let own = scope.state.node(owner).cloned_slots().unwrap_or_default();
    // What it said before it took its epoch may come late, by its other connection.
    // It may be late, or repeated (`claim_before_grant`).
    let is_latest = scope.state.node(owner).config_epoch() <= epoch;
    if is_latest && !scope.state.unclaimed.is_empty() {
        scope.own.abandoned.forget(claimed);
        claimed.common(&own).iter().for_each(|slot| scope.state.unclaimed.remove(slot));
    }
    let governed = scope.state.map().governed_slots();
    // A server that does not know the map yields only to a higher epoch.
    let is_rival = scope.state.own_set().is_some_and(|shard| shard.slots.overlaps(claimed));
    if is_rival && scope.state.node(owner).contact.sync.is_none() && epoch >= scope.state.myself().config_epoch() {
        taken::outbid(scope, epoch);
    }
    for slot in claimed.without(&own).without(&governed).iter() {
        let before = scope.state.owner(slot);
        if before.is_some_and(|before| !scope.own.yields(scope.state, now, slot, before, owner, epoch)) {
            continue;
        }
        if before == Some(NodeIndex::MYSELF) {
            match scope.own.judge_claim(scope.state, slot, owner, epoch) {
                Claim::Informed => _ = scope.own.lost_slots.get_or_insert_default().insert(slot),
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
        replaced = before.filter(|before| scope.state.is_one_shard(*before, owner)).or(replaced);
        // A move goes on after a failover within this shard.
        if !scope.state.is_one_shard(NodeIndex::MYSELF, owner) || scope.state.migrating_to.get(&slot) == Some(&owner) {
            scope.state.migrating_to.remove(&slot);
        }
        scope.own.give_to(scope.state, slot, owner);
        has_changed = true;
    }
    // They stay its own here until another claims them: clients are better redirected than refused.
    if let Some(slots) = scope.state.node(owner).slots().filter(|_| is_latest) {
        let left_out = slots.without(claimed).without(&governed);
        scope.state.unclaimed.leave_out(&left_out, Epoch(0));
    }
    if let Some(before) = replaced {
        scope.own.pass_to_successor(scope.state, before, owner);
    }
    if has_changed {
        scope.outbox.changed();
    }
    // Who may have been replaced says nothing that could beat its successor. The claim is heard again.
    if is_refused && !scope.state.may_be_replaced(now.ms) {
        let node = scope.state.node(owner);
        tracing::info!(
            "Node {} ({}) claims slots that have just come here from its shard: they stay",
            node.id,
            node.log_name()
        );
        taken::outbid(scope, epoch);
    }
    taken::ask_claimant(scope, now, owner, &doubted);
    taken
}

/// Two replicas of one primary can take over with the same epoch. The one with the smaller id would win by taking a new
/// epoch. But if it has been away, the other one has the writes since then, so it gives way instead.
fn loses_tie(state: &ClusterState, now: Now, claimant: NodeIndex, epoch: Epoch) -> bool {
    let myself = state.myself();
    let is_tie = epoch == myself.config_epoch() && state.is_one_shard(NodeIndex::MYSELF, claimant);
    is_tie && myself.id < state.node(claimant).id && state.may_be_replaced(now.ms)
}

/// Tells a node whose claims are out of date who has the slots now: each of the new owners, once. It goes back the way that the claim
/// has come: a connection to a node that was away for a while may take seconds to come about.
pub fn correct<Part>(scope: &mut Scope<'_, Part>, link: LinkId, sender: NodeIndex, header: &Header) {
    let mut told: Vec<NodeIndex> = Vec::new();
    let own = scope.state.node(sender).cloned_slots().unwrap_or_default();
    // Without those that others may be about to take.
    let own_claims = bus::claimed_slots(scope.state);
    let is_claimed = |slot: Slot, owner: NodeIndex| match owner {
        NodeIndex::MYSELF => own_claims.contains(slot),
        _ => !scope.state.unclaimed.contains(slot),
    };
    for slot in header.slots.without(&own).iter() {
        let Some(owner) = scope.state.owner(slot) else { continue };
        let is_older = scope.state.node(owner).config_epoch() > header.config_epoch;
        if is_older && is_claimed(slot, owner) && !told.contains(&owner) {
            told.push(owner);
        }
    }
    for owner in told {
        let node = scope.state.node(owner);
        let (id, config_epoch) = (node.id, node.config_epoch());
        let slots = match owner {
            NodeIndex::MYSELF => own_claims.clone(),
            _ => Box::new(node.cloned_slots().unwrap_or_default().without(&scope.state.unclaimed.slots())),
        };
        tracing::debug!("Node {} has old slots configuration, sending an UPDATE about {id}", header.sender);
        scope.send(link, Body::Update { node: id, config_epoch, slots });
    }
}

/// Somebody thinks that this node does not know a primary's slots.
pub fn handle_update(scope: &mut Scope<'_, Ownership>, now: Now, id: HexId, epoch: Epoch, slots: &SlotSet) {
    let Some(index) = scope.state.find(&id).filter(|index| *index != NodeIndex::MYSELF) else { return };
    let node = scope.state.node(index);
    if node.config_epoch() >= epoch || scope.state.governs_any(slots) {
        return;
    }
    roles::note_new_leader(scope, now, index);
    scope.state.nodes.note_config_epoch(index, epoch);
    scope.outbox.changed();
    take_claims(scope, now, index, epoch, slots);
}

/// Two primaries with one epoch: the one with the smaller id takes a new one, unless it may have been replaced: it waits until it has
/// heard.
fn resolve_collision(scope: &mut Scope<'_, Ownership>, now: Now, sender: NodeIndex, epoch: Epoch) {
    let (myself, other) = (scope.state.myself(), scope.state.node(sender));
    let collides = myself.is_primary() && other.is_primary() && epoch == myself.config_epoch();
    // The members of a group claim slots only with the epoch of an election.
    let is_harmless = scope.state.is_in_group() && myself.slots_count() == 0;
    if !collides || is_harmless || other.id <= myself.id || scope.state.may_be_replaced(now.ms) {
        return;
    }
    tracing::debug!("configEpoch collision with node {} ({})", other.id, other.log_name());
    let new = scope.state.current_epoch().next();
    if scope.storing.may_carry_out(Intention::LeaveEpoch { old: epoch, new }) {
        take_epoch(scope, new);
    }
}

/// A new epoch for this node, later than all that it knows of, without asking anybody.
pub fn take_epoch<Part>(scope: &mut Scope<'_, Part>, epoch: Epoch) {
    scope.note_stored_change();
    scope.state.take_epoch(epoch);
    tracing::info!("New configEpoch set to {epoch}");
    scope.outbox.changed();
}

#[cfg(test)]
pub(super) mod tests;
