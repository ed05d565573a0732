//! Slots that have come by order, or with an election, a short while ago.
//!
//! SETSLOT, or ADDSLOTS with BUMPEPOCH, gives a slot to a node by its own word, and everybody hears of that afterwards. The shard that had the
//! slot may claim all its slots with a newer epoch before it has heard: a replica takes over, or another slot has come to it. The keys
//! are here alone by then, and whoever loses a slot drops its keys. So this node keeps the slot, and takes an epoch beyond that claim.
//!
//! The same goes for a primary that was replaced and has not heard of it: it may take a newer epoch for another reason, as when slots of
//! others come to it, and claims all that it had with it.
//!
//! A later order has to win. So nodes tell each other which slots have come to them by order, and in which epoch: of two such nodes the one with
//! the later epoch has the slot. Redis does not say that. If it has once left the slot out of its claims, it knows, and claims it by order.
//!
//! So a slot that has come by order is given up only to a node that is known to have heard of that order, or has a
//! later one. There is one doubtful case: the slot is leaving again, and the claim comes from the shard that it goes
//! to. That may be an old claim that was delayed, or the end of the new move. This node then asks the claimant, unless
//! it is Redis, and believes only its answer. If the move ends without an answer, the claim was an old one.

use std::collections::BTreeMap;

use super::claims::RECLAIM_BEYOND;
use super::{Ownership, slots};
use crate::base::hash::HashMap;
use crate::base::hex::HexId;
use crate::base::leadership::HistoryMark;
use crate::base::slot::{Slot, SlotSet};
use crate::base::sorting::CompactSort;
use crate::base::sparse::Sparse;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::message::{Extensions, OrderedSlots};
use crate::cluster::node::{ClusterNode, Epoch, NodeIndex};
use crate::cluster::state::{ClusterState, SlotOrder};

/// A delayed packet arrives within this many node timeouts.
const TIMEOUTS_MAX: u64 = 2;
/// A claimant that has not answered is pinged again after this time.
const ASK_AGAIN_MS: u64 = 500;
/// Others are told of so many runs of slots at most: it keeps pings small.
const TOLD_MAX: usize = 256;

/// Where they came from, and when.
#[derive(Clone, Debug, Default)]
pub(super) struct TakenSlots {
    by_order: HashMap<Slot, Taken>,
    /// Assigned since the last tick, by ADDSLOTS or by SETSLOT without an import. They are to stay if BUMPEPOCH follows.
    assigned: SlotSet,
    /// The same from earlier ticks, with their times in milliseconds. They count for half a node timeout: by then a
    /// ping of the former owner has taken the slots back.
    assigned_before: Vec<(u64, SlotSet)>,
    /// Slots that SETSLOT has given to other nodes, whose claims have not arrived yet. Each has the latest epoch that
    /// was known then, and the time in milliseconds.
    unheard: HashMap<Slot, (Epoch, u64)>,
    /// Slots with a doubtful claim, whose claimant has not answered yet.
    doubts: BTreeMap<Slot, Doubt>,
    /// The primary in whose place this node was elected, until it says that it is a replica.
    replaced: Option<Replaced>,
    /// What other nodes say of theirs.
    of_others: HashMap<HexId, Vec<OrderedSlots>>,
}

#[derive(Clone, Debug)]
struct Taken {
    /// None if it was assigned, whoever had it.
    from_shard: Option<HexId>,
    /// When the slot came, or when another node last claimed it.
    at_ms: u64,
    epoch: Epoch,
    /// The last primary of that shard that has shown that it knows. Its claims count from this epoch on.
    informed: Option<(HexId, Epoch)>,
}

#[derive(Clone, Copy, Debug)]
struct Replaced {
    id: HexId,
    at_ms: u64,
    /// The epoch in which this node has taken over.
    epoch: Epoch,
    /// The replication history that the old primary had.
    history: Option<HistoryMark>,
}

impl Replaced {
    /// Whether `node` is that primary, and its claim with `epoch` may be made without knowing of the failover. It may also
    /// have become a replica and have taken over again, unheard. Then it has a later election's epoch and a new history.
    fn may_be_unaware(&self, node: &ClusterNode, epoch: Epoch) -> bool {
        // A third node's UPDATE does not tell the history.
        let has_old_history = node.contact.current_epoch >= epoch && history_of(node) == self.history;
        self.id == node.id && (epoch < self.epoch.of_election() || has_old_history)
    }
}

fn history_of(node: &ClusterNode) -> Option<HistoryMark> {
    node.contact.standing.place.map(|place| place.history)
}

#[derive(Clone, Copy, Debug)]
struct Doubt {
    claimant: HexId,
    /// This link and all later ones were opened after the claim had arrived. A pong on one of them is not delayed.
    first_link: LinkId,
}

impl Taken {
    fn new(from_shard: Option<HexId>, now: Now, epoch: Epoch) -> Taken {
        Taken { from_shard, at_ms: now.ms, epoch, informed: None }
    }

    fn is_informed(&self, claimant: HexId, epoch: Epoch) -> bool {
        self.informed.is_some_and(|(id, from)| id == claimant && from <= epoch)
    }

    fn note_informed(&mut self, claimant: HexId, from: Epoch) {
        if !self.is_informed(claimant, from) {
            self.informed = Some((claimant, from));
        }
    }
}

/// Another node's claim of a slot of this node, with an epoch that would win.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// The slot goes to the claimant.
    Informed,
    /// The claimant has not heard that the slot is here. The slot stays.
    Outdated,
    /// Either is possible. The slot stays until the claimant has answered a ping.
    Doubtful,
}

impl TakenSlots {
    pub(super) fn clear(&mut self) {
        self.by_order.clear();
        self.assigned = SlotSet::new();
        self.assigned_before.clear();
        self.unheard.clear();
        self.doubts.clear();
        self.replaced = None;
    }
}

impl Ownership {
    /// A slot of another node has come by SETSLOT.
    pub(super) fn note_taken(&mut self, state: &ClusterState, now: Now, slot: Slot, source: Option<NodeIndex>) {
        let from_shard = source.map(|source| state.node(source).shard);
        let epoch = state.myself().config_epoch();
        self.taken.by_order.insert(slot, Taken::new(from_shard, now, epoch));
    }

    /// SETSLOT has named another node as the slot's owner or source, and that node's claim has not arrived.
    pub(super) fn note_unheard(&mut self, state: &ClusterState, now: Now, slot: Slot) {
        self.taken.unheard.insert(slot, (state.current_epoch(), now.ms));
    }

    /// An epoch that the claim of the slot's last owner does not exceed, if that claim has not arrived.
    pub(super) fn unheard_epoch(&self, slot: Slot) -> Option<Epoch> {
        self.taken.unheard.get(&slot).map(|(known, _)| Epoch(known.0.saturating_add(RECLAIM_BEYOND - 1)))
    }

    /// Slots were assigned to this node, or released.
    pub(super) fn note_picked(&mut self, state: &ClusterState, order: SlotOrder, picked: &SlotSet) {
        // A node that is alone takes its slots from nobody.
        let may_be_contested = order == SlotOrder::Assign && state.indexes().nth(1).is_some();
        for slot in picked.iter() {
            self.forget_ordered(slot);
            if may_be_contested {
                self.taken.assigned.insert(slot);
            }
        }
    }

    pub(super) fn forget_ordered(&mut self, slot: Slot) {
        self.taken.by_order.remove(&slot);
        self.taken.doubts.remove(&slot);
        _ = self.taken.assigned.remove(slot);
        self.taken.assigned_before.iter_mut().for_each(|(_, slots)| _ = slots.remove(slot));
    }

    /// What this node tells others: the latest first.
    pub fn ordered_slots(&self) -> Vec<OrderedSlots> {
        let mut slots: Vec<(Epoch, Slot)> =
            self.taken.by_order.iter().map(|(slot, taken)| (taken.epoch, *slot)).collect();
        slots.compact_sort_by_key(|(epoch, slot)| (std::cmp::Reverse(*epoch), *slot));
        let runs =
            slots.chunk_by(|(epoch, slot), (next_epoch, next)| epoch == next_epoch && slot.get() + 1 == next.get());
        let mut runs = runs.map(|run| OrderedSlots { epoch: run[0].0, first: run[0].1, last: run[run.len() - 1].1 });
        let mut told: Vec<OrderedSlots> = runs.by_ref().take(TOLD_MAX - 1).collect();
        // The last run spans all others. Two nodes would outbid each other for a slot that neither has named.
        told.extend(runs.reduce(|span, run| OrderedSlots {
            first: span.first.min(run.first),
            last: span.last.max(run.last),
            ..span
        }));
        told
    }

    /// What another node says of slots that have come to it by order.
    pub fn note_ordered(&mut self, state: &ClusterState, sender: NodeIndex, says: &Extensions) {
        let id = state.node(sender).id;
        if !says.ordered.is_empty() {
            self.taken.of_others.insert(id, says.ordered.clone());
        } else if !self.taken.of_others.is_empty() {
            self.taken.of_others.remove(&id);
        }
    }

    /// Whether the order that gave the slot to another node came after the one that gave it to this node, in that epoch.
    fn was_ordered_later(&self, state: &ClusterState, slot: Slot, other: HexId, epoch: Epoch) -> bool {
        let is_later = |ordered: &OrderedSlots| {
            let is_among = (ordered.first..=ordered.last).contains(&slot);
            is_among && (ordered.epoch, other) > (epoch, state.myself().id)
        };
        self.taken.of_others.get(&other).is_some_and(|ordered| ordered.iter().any(is_later))
    }

    /// A primary claims these slots, and no others.
    pub(super) fn note_claimed(
        &mut self,
        state: &ClusterState,
        now: Now,
        claimant: NodeIndex,
        epoch: Epoch,
        claimed: &SlotSet,
    ) {
        let node = state.node(claimant);
        if let Some(own) = node.slots() {
            self.taken.unheard.retain(|slot, _| !own.contains(*slot) || !claimed.contains(*slot));
        }
        for (slot, taken) in &mut self.taken.by_order {
            if claimed.contains(*slot) {
                taken.at_ms = now.ms;
            } else if taken.from_shard == Some(node.shard) {
                // An earlier claim with the same epoch may still arrive on its other connection.
                taken.note_informed(node.id, epoch.next());
            }
        }
    }

    /// A pong with these claims has arrived on a link that this node has opened. It may end doubts.
    pub fn note_answer(
        &mut self,
        state: &ClusterState,
        sender: NodeIndex,
        link: LinkId,
        epoch: Epoch,
        claimed: &SlotSet,
    ) {
        let id = state.node(sender).id;
        for (slot, _) in self.taken.doubts.extract_if(.., |_, doubt| doubt.claimant == id && doubt.first_link <= link) {
            if let Some(taken) = self.taken.by_order.get_mut(&slot).filter(|_| claimed.contains(slot)) {
                taken.note_informed(id, epoch);
            }
        }
    }

    /// This node takes over from its primary.
    pub(super) fn note_replaced(&mut self, state: &ClusterState, now: Now, primary: NodeIndex) {
        let (node, epoch) = (state.node(primary), state.myself().config_epoch());
        self.taken.replaced = Some(Replaced { id: node.id, at_ms: now.ms, epoch, history: history_of(node) });
    }

    /// A node is a replica by now, and knows that.
    pub(super) fn note_replica(&mut self, state: &ClusterState, index: NodeIndex) {
        let id = state.node(index).id;
        self.taken.replaced.take_if(|replaced| replaced.id == id);
    }

    /// Periodic work.
    pub fn forget_taken(&mut self, state: &ClusterState, now: Now) {
        let since_ms = now.ms.saturating_sub(state.timeout_ms() * TIMEOUTS_MAX);
        // A primary that is down or cut off has not heard of an order, however long ago that was.
        let others = state.nodes().iter().skip(1).filter(|node| node.slots_count() > 0);
        let unknown_since_ms = others.map(|node| node.contact.answered_ms).fold(since_ms, u64::min);
        let TakenSlots { by_order, doubts, .. } = &mut self.taken;
        by_order.retain(|slot, taken| taken.at_ms >= unknown_since_ms || doubts.contains_key(slot));
        self.taken.unheard.retain(|slot, (_, at_ms)| *at_ms >= since_ms || state.unclaimed.contains(*slot));
        self.taken.unheard.shrink_if_sparse();
        let assigned_since_ms = now.ms.saturating_sub(state.timeout_ms() / 2);
        self.taken.assigned_before.retain(|(at_ms, _)| *at_ms >= assigned_since_ms);
        if !self.taken.assigned.is_empty() {
            self.taken.assigned_before.push((now.ms, std::mem::take(&mut self.taken.assigned)));
        }
        self.taken.replaced.take_if(|replaced| replaced.at_ms < since_ms);
    }

    /// Judges another node's claim, with this epoch, of a slot of this node.
    pub(super) fn judge_claim(&self, state: &ClusterState, slot: Slot, claimant: NodeIndex, epoch: Epoch) -> Claim {
        let node = state.node(claimant);
        if self.taken.replaced.is_some_and(|replaced| replaced.may_be_unaware(node, epoch)) {
            let is_target =
                self.is_granted_to(state, slot, claimant) || state.migrating_to.get(&slot) == Some(&claimant);
            return if is_target { Claim::Informed } else { Claim::Outdated };
        }
        let Some(taken) = self.taken.by_order.get(&slot) else { return Claim::Informed };
        if taken.is_informed(node.id, epoch) || self.was_ordered_later(state, slot, node.id, taken.epoch) {
            return Claim::Informed;
        }
        let is_target = self.is_leaving_for_shard_of(state, slot, claimant);
        let may_have_owned = match taken.from_shard {
            Some(shard) if shard == node.shard => true,
            Some(_) if is_target => false,
            // The slot may have had other owners before. But Redis would not say that it has a later order, and the
            // target of a grant may have passed the slot on without an order.
            _ => {
                node.contact.is_kin
                    && !state.is_one_shard(NodeIndex::MYSELF, claimant)
                    && (is_target || !self.is_granted(slot))
            }
        };
        match is_target {
            _ if !may_have_owned => Claim::Informed,
            false => Claim::Outdated,
            true if node.contact.is_kin => Claim::Doubtful,
            // Redis does not defend a slot that it has just got. A new epoch of this node would take it back meanwhile.
            true => Claim::Informed,
        }
    }

    /// Whether a slot of this node is moving to the shard of `node`, key by key or as a whole.
    fn is_leaving_for_shard_of(&self, state: &ClusterState, slot: Slot, node: NodeIndex) -> bool {
        let grants = self.grants.iter().filter(|grant| grant.slots.contains(slot));
        let granted_to = grants.filter_map(|grant| state.find(&grant.target));
        granted_to.chain(state.migrating_to.get(&slot).copied()).any(|target| state.is_one_shard(target, node))
    }
}

/// BUMPEPOCH: slots that were assigned before are to stay.
pub(super) fn note_assigned(scope: &mut Scope<'_, Ownership>, now: Now) {
    let epoch = scope.state.myself().config_epoch();
    let before = std::mem::take(&mut scope.own.taken.assigned_before);
    let latest = std::mem::take(&mut scope.own.taken.assigned);
    let assigned = before.iter().flat_map(|(_, slots)| slots.iter()).chain(latest.iter());
    let is_to_stay = |slot: &Slot| !scope.own.is_granted(*slot) && !scope.state.migrating_to.contains_key(slot);
    let slots: Vec<Slot> = assigned.filter(is_to_stay).collect();
    // Others must hear of the order from this node: an UPDATE of a third one does not mention it.
    scope.outbox.has_news |= !slots.is_empty();
    for slot in slots {
        scope.own.taken.by_order.insert(slot, Taken::new(None, now, epoch));
    }
}

/// The claims of these slots are doubtful. Asks the claimant over a new link, unless it has been asked already.
pub(super) fn ask_claimant(scope: &mut Scope<'_, Ownership>, now: Now, index: NodeIndex, slots: &[Slot]) {
    let claimant = scope.state.node(index).id;
    let is_asked = |slot: &Slot| scope.own.taken.doubts.get(slot).is_some_and(|doubt| doubt.claimant == claimant);
    if slots.iter().all(is_asked) {
        return;
    }
    // A link that is still being opened carries no earlier answer.
    let node = scope.state.node(index);
    let first_link = node.contact.link.filter(|_| !node.is_connected).unwrap_or(scope.others.next_link);
    scope.ping_anew(now, index);
    scope.own.taken.doubts.extend(slots.iter().map(|slot| (*slot, Doubt { claimant, first_link })));
}

/// Periodic work: repeats the questions to claimants, and outbids the claims of slots that are no longer leaving.
pub fn resolve_doubts(scope: &mut Scope<'_, Ownership>, now: Now) {
    for (slot, doubt) in scope.own.taken.doubts.clone() {
        let Some(claimant) = scope.state.find(&doubt.claimant) else {
            scope.own.taken.doubts.remove(&slot);
            continue;
        };
        if scope.own.is_leaving_for_shard_of(scope.state, slot, claimant) {
            scope.ask_since(now, claimant, now.ms.saturating_sub(ASK_AGAIN_MS));
        } else if !scope.state.may_be_replaced(now.ms) {
            scope.own.taken.doubts.remove(&slot);
            let epoch = scope.state.node(claimant).config_epoch();
            if epoch >= scope.state.myself().config_epoch() {
                outbid(scope, epoch);
            }
        }
    }
}

/// As `claim_beyond`, once the new epoch is stored.
pub(super) fn outbid(scope: &mut Scope<'_, Ownership>, epoch: Epoch) {
    if scope.storing.may_carry_out(Intention::Outbid(epoch)) {
        claim_beyond(scope, epoch);
    }
}

/// Has everybody know that this node's claims are newer than those of `epoch`.
pub fn claim_beyond(scope: &mut Scope<'_, Ownership>, epoch: Epoch) {
    slots::take_epoch(scope, scope.state.current_epoch().max(epoch).next());
    scope.outbox.has_news = true;
}
