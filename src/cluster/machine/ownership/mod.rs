//! The part `ownership`: who serves which slot, and who follows whom.
//!
//! Claims (`slots`), the shard map (`map_roles`) and operators (`orders`) change that. The setters, such as `give_to`
//! and `set_as_primary`, are private to this part. Other parts report what has happened, or ask for a whole change such
//! as `replace_primary`. `peers` only adds a member with its first role, and removes one with its slots.

mod abandoned;
mod claims;
mod grants;
mod map_roles;
mod open_slots;
mod orders;
mod replica_migration;
mod roles;
mod shards;
mod slots;
mod taken;

pub use claims::ClaimRefusal;
pub use grants::Grant;
pub use orders::{SetSlot, SetSlotRefusal};

pub(super) use abandoned::take_abandoned;
pub(super) use claims::{claim_slots, may_claim, reclaim_slots};
pub(super) use grants::{knows_own_epoch, note_grants, settle_uncertain};
pub(super) use map_roles::{apply_map, is_of_other_map, knows_members_of, reapply_map};
pub(super) use open_slots::{apply_slot_changes, find_partners, open_slots, report_open_slots};
pub(super) use orders::{
    flush_slots, leave_primary, leave_shard_for_reset, may_order_slots, order_epoch, order_slots, set_slot,
};
pub(super) use replica_migration::consider_migration;
pub(super) use roles::{become_replica_of, lead_group, leave_sub_replica, note_role, replace_primary};
pub(super) use shards::{follow_new_primary, follow_successor, has_replaced, leave_shared_shard, note_shard};
pub(super) use slots::{correct, handle_update, note_claims, note_epoch, take_epoch};
pub(super) use taken::{claim_beyond, resolve_doubts};

use std::collections::BTreeMap;

use super::Action;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::scope::Scope;
use crate::cluster::node::NodeIndex;
use abandoned::Abandoned;
use open_slots::Reported;
use taken::TakenSlots;

/// What this node knows of slots and roles beside nodes.conf.
#[derive(Clone, Default)]
pub(super) struct Ownership {
    /// The primary that the runtime was told to follow. `None` on a primary.
    following: Option<Following>,
    /// Whether this node has handed over to its present primary.
    has_handed_over: bool,
    /// Slots that this node has granted to others, which may take them at any time.
    grants: Vec<Grant>,
    /// Since when this node does not know whether some of its slots are still its own.
    uncertain_since_ms: Option<u64>,
    /// Slots that have come to this node recently, by CLUSTER SETSLOT or in an election.
    taken: TakenSlots,
    abandoned: Abandoned,
    /// Since when another primary serves slots under this primary's shard id.
    shares_shard_since_ms: Option<u64>,
    /// Slots that this node has lost in this step, and may still have keys of.
    lost_slots: Option<Box<SlotSet>>,
    /// Slots of this replica's primary that move key by key to or from nodes which this node does not know yet.
    unknown_partners: BTreeMap<Slot, SetSlot>,
    /// The open slots as this primary's replicas know them.
    reported: Reported,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Following {
    id: HexId,
    ip: String,
    port: u16,
}

/// What is restored if nodes.conf cannot be written.
#[derive(Clone)]
pub(super) struct Undo {
    following: Option<Following>,
    reported: Reported,
}

impl Ownership {
    pub(super) fn undo(&self) -> Undo {
        Undo { following: self.following.clone(), reported: self.reported.clone() }
    }

    pub(super) fn restore(&mut self, undo: Undo) {
        self.following = undo.following;
        self.reported = undo.reported;
    }

    /// Whether the runtime was told to follow a primary.
    pub(super) fn is_following(&self) -> bool {
        self.following.is_some()
    }

    /// Whether this is the address of the primary that the runtime was last told to follow.
    pub(super) fn follows(&self, host: &str, port: u16) -> bool {
        self.following
            .as_ref()
            .is_some_and(|following| following.port == port && following.ip.eq_ignore_ascii_case(host))
    }
}

/// Keys of slots that now are another's. Where this node has become a replica, all its data are replaced anyway.
pub(super) fn drop_lost_slots(scope: &mut Scope<'_, Ownership>) {
    let Some(slots) = scope.own.lost_slots.take() else { return };
    let is_lost = |slot: &Slot| scope.state.owner(*slot) != Some(NodeIndex::MYSELF) && !scope.state.is_importing(*slot);
    let slots: SlotSet = slots.iter().filter(is_lost).collect();
    if !scope.state.myself().is_primary() {
        return;
    }
    let seized = seized_among(scope, &slots);
    let moved = slots.without(&seized);
    scope.outbox.actions.extend((!moved.is_empty()).then(|| Action::DropKeys(Box::new(moved))));
    scope.outbox.actions.extend((!seized.is_empty()).then(|| Action::DropSeizedKeys(Box::new(seized))));
}

/// Those of this primary's `lost` slots that have gone without their keys.
fn seized_among(scope: &Scope<'_, Ownership>, lost: &SlotSet) -> SlotSet {
    // The shard map gives a slot to another shard only with its keys.
    let unmapped = lost.without(&scope.state.map().governed_slots());
    unmapped.iter().filter(|slot| !scope.own.is_granted(*slot)).collect()
}

/// Copies whom this node should, or nobody.
pub(super) fn follow_primary(scope: &mut Scope<'_, Ownership>) {
    let myself = scope.state.myself();
    let wanted = match myself.primary().map(|primary| scope.state.node(primary)) {
        Some(primary) => {
            // Without an address the last one is kept. If there is none, the node is a replica all the same.
            let port = primary.address.port_for_replica(scope.state.settings.tls_replication);
            let Some(port) = port.or(scope.own.following.is_none().then_some(0)) else { return };
            Some(Following { id: primary.id, ip: primary.address.ip.clone(), port })
        }
        None if myself.is_replica() => return,
        None => None,
    };
    if wanted == scope.own.following {
        return;
    }
    scope.outbox.actions.push(match &wanted {
        Some(Following { ip, port, .. }) => {
            Action::Follow { ip: ip.clone(), port: *port, is_heir: scope.own.has_handed_over }
        }
        None => Action::Lead,
    });
    scope.own.following = wanted;
}

/// Makes this node a primary without an election.
#[cfg(test)]
pub(super) fn promote_for_test(scope: &mut Scope<'_, Ownership>) {
    roles::set_as_primary(scope, NodeIndex::MYSELF);
}
