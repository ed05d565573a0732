//! Slots that their owner has given up, and that the target of the move has not been told to take.
//!
//! If the last SETSLOT of a move reaches only the source, each of the two nodes redirects to the other. So the target
//! takes the slot by itself:
//!
//! ```text
//! source   has the slot as the target's, which does not claim it -> UPDATE about the target, to the target
//! target   pings all primaries -> still nobody claims the slot -> takes it, as after SETSLOT NODE
//! ```
//!
//! Other servers send no such UPDATE. Then it is enough that this node imports the slot and the source has stopped
//! claiming it. But the slot may be on its way to a third node, so this node first waits until that move must have ended.

use std::collections::BTreeMap;

use super::{Ownership, orders};
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::message::Body;
use crate::cluster::migration::CLAIM_WITHIN_MS;
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// A source whose grant has an unknown outcome claims the slots again within so many node timeouts after
/// `CLAIM_WITHIN_MS`: one to find the target failed, one for a failover, and one to ask the others.
const GRANT_TIMEOUTS_MAX: u64 = 3;

/// The slots that this node may have to take.
#[derive(Clone, Debug, Default)]
pub(super) struct Abandoned {
    /// When each one is due, in monotonic milliseconds.
    due_ms: BTreeMap<Slot, u64>,
    /// The slots that the other primaries are being asked about, and since when.
    asked: Option<(SlotSet, u64)>,
}

impl Abandoned {
    fn schedule(&mut self, slot: Slot, at_ms: u64) {
        self.due_ms.entry(slot).and_modify(|due_ms| *due_ms = at_ms.min(*due_ms)).or_insert(at_ms);
    }

    /// Another node claims these slots, so earlier offers no longer count.
    pub(super) fn forget(&mut self, claimed: &SlotSet) {
        self.due_ms.retain(|slot, _| !claimed.contains(*slot));
    }
}

impl Ownership {
    /// Another node says that these slots are this node's. Only the shard that owns them here can give them away.
    pub fn handle_offer(&mut self, state: &mut ClusterState, now: Now, sender: NodeIndex, slots: &SlotSet) {
        if !state.myself().is_primary() {
            return;
        }
        for slot in slots.iter() {
            let source = state.importing_from.get(&slot).copied();
            let owner = state.owner(slot);
            let is_entitled =
                |giver: NodeIndex| giver == sender || giver != NodeIndex::MYSELF && state.is_one_shard(giver, sender);
            if !owner.or(source).is_some_and(is_entitled) || source.is_none() && self.unheard_epoch(slot).is_some() {
                continue;
            }
            // The successor of a failed source speaks for it.
            let speaks_for = |owner: NodeIndex| {
                source.is_some() && state.node(owner).has_failed() && state.node(sender).is_primary()
            };
            if owner.is_some_and(|owner| owner == sender || speaks_for(owner)) {
                state.unclaimed.leave_out_one(slot, Epoch(0));
            }
            // The offer may be older than the owner's claim. It must not count when the owner next grants the slot.
            if owner.is_some() && !state.unclaimed.contains(slot) {
                continue;
            }
            // After a restart, neither node may know which of them has given the slot to the other. Then the one with
            // the smaller id goes first.
            let is_first = source.is_some() || state.myself().id < state.node(sender).id;
            self.abandoned.schedule(slot, now.ms + if is_first { 0 } else { state.timeout_ms() });
        }
    }

    /// Schedules the imported slots that their source has given up, and drops the slots that are claimed again.
    fn schedule_imports(&mut self, state: &ClusterState, now: Now) {
        let is_unclaimed = |slot: Slot| match state.owner(slot) {
            Some(owner) => owner != NodeIndex::MYSELF && state.unclaimed.contains(slot),
            None => true,
        };
        self.abandoned.due_ms.retain(|slot, _| is_unclaimed(*slot));
        let grant_ms = CLAIM_WITHIN_MS + state.settings.node_timeout_ms * GRANT_TIMEOUTS_MAX;
        for (slot, source) in state.importing_from.iter().filter(|(slot, _)| is_unclaimed(**slot)) {
            let source = state.node(*source);
            let is_given_up = match state.owner(*slot) {
                Some(owner) => state.node(owner).shard == source.shard,
                // A source that has given its last slot away has become a replica, or has been replaced by this
                // node. One that has taken over after the move has never claimed the slot.
                None => {
                    source.primary() == Some(NodeIndex::MYSELF)
                        || source.is_myself()
                        || source.is_primary() && is_up(source)
                }
            };
            if is_given_up {
                self.abandoned.schedule(*slot, now.ms + grant_ms);
            }
        }
    }
}

/// Tells a slotcore primary which slots this node has as that primary's, although it does not claim them.
pub(super) fn offer_unclaimed(scope: &mut Scope<'_, Ownership>, link: LinkId, owner: NodeIndex) {
    let node = scope.state.node(owner);
    let Some(own) = node.slots().filter(|_| node.contact.is_kin) else { return };
    let is_offered = |slot: &Slot| own.contains(*slot) && !scope.state.is_importing(*slot);
    let slots: SlotSet = scope.state.unclaimed.slots().iter().filter(is_offered).collect();
    if !slots.is_empty() {
        scope.send(link, Body::Update { node: node.id, config_epoch: node.config_epoch(), slots: Box::new(slots) });
    }
}

/// Periodic work: takes the slots that are due, once the other primaries have shown that they do not claim them.
pub fn take_abandoned(scope: &mut Scope<'_, Ownership>, now: Now) {
    if !scope.state.myself().is_primary() {
        scope.own.abandoned = Abandoned::default();
        return;
    }
    scope.own.schedule_imports(scope.state, now);
    if scope.own.abandoned.due_ms.is_empty()
        || scope.others.may_lack_keys(scope.state, now)
        || scope.others.is_in_manual_failover
    {
        scope.own.abandoned.asked = None;
        return;
    }
    let (slots, since_ms) = scope.own.abandoned.asked.take().unwrap_or_else(|| {
        let due = scope.own.abandoned.due_ms.iter().filter(|(_, due_ms)| **due_ms <= now.ms);
        (due.map(|(slot, _)| *slot).collect(), now.ms)
    });
    if slots.is_empty() {
        return;
    }
    if !scope.have_others_answered(now, since_ms) || !scope.storing.may_carry_out(Intention::TakeAbandoned) {
        scope.own.abandoned.asked = Some((slots, since_ms));
        return;
    }
    for slot in slots.iter() {
        // An owner that does not answer may claim the slot again. Later rounds ask it until it has failed.
        let is_confirmed = |owner: NodeIndex| {
            scope.state.node(owner).contact.answered_ms >= since_ms || scope.state.node(owner).has_failed()
        };
        if scope.state.owner(slot).is_none_or(is_confirmed) && scope.own.abandoned.due_ms.remove(&slot).is_some() {
            take_abandoned_slot(scope, now, slot);
        }
    }
}

fn take_abandoned_slot(scope: &mut Scope<'_, Ownership>, now: Now, slot: Slot) {
    tracing::info!("Slot {slot} has been given to this node, and nobody else claims it: taking it");
    let source = scope.state.importing_from.remove(&slot).or(scope.state.owner(slot));
    orders::take_slot(scope, now, slot, source);
    scope.own.reported.assign(slot, scope.state.myself().id);
    scope.outbox.changed();
}
