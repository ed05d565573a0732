//! Which shard a node is in, and what follows when a shard has a new primary or has lost its last slot.
//!
//! A shard is known by its id. A primary tells it, and its replicas are in the same shard. Only Redis 7.0 tells none, so
//! its shards are inferred from roles and claims.

use super::Ownership;
use super::{roles, slots};
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, Now};
use crate::cluster::message::Header;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// Two primaries that have served slots under one shard id for so many node timeouts are not in a failover.
const SHARED_TIMEOUTS_MAX: u64 = 2;

/// Puts a node and its replicas into a shard.
pub(super) fn set_shard(scope: &mut Scope<'_, Ownership>, index: NodeIndex, shard: HexId) {
    if scope.state.node(index).shard == shard {
        return;
    }
    // The replicas of a replica keep their shard until they follow another node: their data still belong to it.
    if scope.state.node(index).is_primary() {
        let replicas: Vec<_> = scope.state.replicas_of(index).collect();
        replicas.into_iter().for_each(|replica| scope.state.node_mut(replica).shard = shard);
    }
    scope.state.node_mut(index).shard = shard;
    scope.outbox.changed();
}

/// Notes the shard of a ping's sender, after its role and before its claims. `told` is the id in the ping, and
/// `former_primary` the node that the sender followed before this ping.
pub fn note_shard(
    scope: &mut Scope<'_, Ownership>,
    now: Now,
    sender: NodeIndex,
    former_primary: Option<NodeIndex>,
    header: &Header,
    told: Option<HexId>,
) {
    // Each node makes up its own id for a shard of Redis 7.0. The successor's id is then that of the whole shard.
    if let Some((former, told)) = former_primary.zip(told).filter(|_| scope.state.node(sender).is_primary()) {
        let node = scope.state.node(former);
        if !node.contact.takes_extensions && node.slots().is_some_and(|slots| slots.overlaps(&header.slots)) {
            set_shard(scope, former, told);
        }
    }
    let node = scope.state.node(sender);
    let shard = match node.primary() {
        // A new replica may not have heard its primary's id yet.
        Some(primary) => Some(scope.state.node(primary).shard),
        None if told.is_some() || node.contact.takes_extensions || node.is_replica() => told,
        None => infer_shard(scope, now, sender, former_primary, header),
    };
    if let Some(shard) = shard {
        set_shard(scope, sender, shard);
    }
}

/// The new shard of a primary that tells no id. If it claims exactly the slots of a primary that was away, it is
/// that one's successor. If it was a replica and claims nothing, it has been reset.
fn infer_shard(
    scope: &mut Scope<'_, Ownership>,
    now: Now,
    sender: NodeIndex,
    former_primary: Option<NodeIndex>,
    header: &Header,
) -> Option<HexId> {
    if scope.state.node(sender).slots_count() > 0 {
        return None;
    }
    let Some(slot) = header.slots.iter().next() else {
        return former_primary.map(|_| HexId::random(scope.random));
    };
    let owner = scope.state.node(scope.state.owner(slot)?);
    let was_away = owner.is_unreachable() || owner.is_myself() && scope.state.may_be_replaced(now.ms);
    // The slots may have moved instead, and a successor would replace the keys that this shard has imported.
    let has_other_keys = owner.shard == scope.state.myself().shard && slots::has_imported(scope.state);
    let has_taken_all = owner.slots() == Some(&*header.slots) && owner.config_epoch() < header.config_epoch;
    (was_away && has_taken_all && !has_other_keys).then_some(owner.shard)
}

/// A replica's ping has its primary's epoch and slots. If these show a failover that this node has not heard of, the
/// new primary gets the slots of its shard and those that the sender had. Claims of other slots count only from the
/// claimant itself.
pub(super) fn note_failover_of_primary(scope: &mut Scope<'_, Ownership>, now: Now, sender: NodeIndex, header: &Header) {
    let Some((id, primary)) = header.primary.and_then(|id| Some((id, scope.state.find(&id)?))) else { return };
    if header.config_epoch <= scope.state.node(primary).config_epoch() {
        return;
    }
    let was_in_shard = |owner: NodeIndex| {
        let is_replaced = owner == sender || scope.state.is_one_shard(owner, primary);
        is_replaced && scope.state.node(owner).config_epoch() < header.config_epoch
    };
    let slots: SlotSet =
        header.slots.iter().filter(|slot| scope.state.owner(*slot).is_some_and(was_in_shard)).collect();
    if slots.iter().any(|slot| scope.state.owner(slot) != Some(primary)) {
        slots::handle_update(scope, now, id, header.config_epoch, &slots);
    }
}

/// The last slot of this shard has gone to `owner`: by its claim, by SETSLOT, or by the primary's stream.
pub(super) fn follow_last_slot(scope: &mut Scope<'_, Ownership>, now: Now, owner: NodeIndex) {
    // A successor has the keys that this shard has imported. Another shard would replace them.
    let may_leave = scope.state.settings.allow_replica_migration && !slots::has_imported(scope.state);
    if scope.state.is_one_shard(NodeIndex::MYSELF, owner) {
        follow_new_primary(scope, now, owner);
    } else if may_leave {
        if are_keys_elsewhere(scope) {
            scope.outbox.actions.push(Action::HandOverKeys);
        }
        follow_new_primary(scope, now, owner);
    } else if scope.state.myself().is_primary() {
        let node = scope.state.node(owner);
        tracing::info!(
            "My last slot was migrated to node {} ({}). I am now an empty primary.",
            node.id,
            node.log_name()
        );
    }
}

/// Whether another node answers for this one's keys, now that its shard has no slots: their new owner, or its running primary.
fn are_keys_elsewhere(scope: &Scope<'_, Ownership>) -> bool {
    match scope.state.myself().primary().map(|primary| scope.state.node(primary)) {
        Some(primary) => primary.contact.is_kin && !primary.is_unreachable(),
        None => scope.own.lost_slots.as_ref().is_none_or(|lost| super::seized_among(scope, lost).is_empty()),
    }
}

/// A primary has told its shard and its claims. It takes the place of the primaries without slots that it has
/// replaced: as this node's primary, and as the other end of open slots.
pub fn follow_successor(scope: &mut Scope<'_, Ownership>, now: Now, successor: NodeIndex) {
    let partners = scope.state.migrating_to.values().chain(scope.state.importing_from.values());
    // A failed partner without slots may have the later epoch. The primary that still runs has the shard's keys.
    let is_outlived = |partner: NodeIndex| {
        let (node, is_sibling) = (scope.state.node(partner), scope.state.is_one_shard(partner, successor));
        let survivor = scope.state.node(successor);
        node.has_failed() && node.slots_count() == 0 && is_sibling && survivor.is_primary() && is_up(survivor)
    };
    let is_replaced = |partner: &NodeIndex| has_replaced(scope.state, successor, *partner) || is_outlived(*partner);
    if let Some(replaced) = partners.copied().find(is_replaced) {
        scope.state.replace_partner(replaced, successor);
        scope.outbox.changed();
    }
    let leader = scope.state.leader_of(NodeIndex::MYSELF).filter(|_| scope.state.shard_set().is_none());
    if leader.is_some_and(|leader| has_replaced(scope.state, successor, leader)) {
        follow_new_primary(scope, now, successor);
    }
}

/// Whether `other` is a primary without slots whose place `successor` has taken.
pub fn has_replaced(state: &ClusterState, successor: NodeIndex, other: NodeIndex) -> bool {
    let (new, old) = (state.node(successor), state.node(other));
    let is_ahead = old.slots_count() == 0 && (new.slots_count() > 0 || new.config_epoch() > old.config_epoch());
    // A replica of Redis 7.2 keeps its shard id in a soft reset. So the id alone must not cost a working primary its
    // replicas or its imported keys.
    let is_certain = new.contact.leads_since_ms > old.contact.leads_since_ms
        || old.has_failed()
        || old.is_myself() && !slots::has_imported(state);
    new.shard == old.shard && new.is_primary() && old.is_primary() && is_ahead && is_certain
}

pub fn follow_new_primary(scope: &mut Scope<'_, Ownership>, now: Now, primary: NodeIndex) {
    let node = scope.state.node(primary);
    tracing::info!(
        "Configuration change detected. Reconfiguring myself as a replica of {} ({})",
        node.id,
        node.log_name()
    );
    roles::become_replica_of(scope, now, primary);
}

/// Periodic work: a primary that keeps slots beside another primary of its shard begins a new shard. That happens if
/// a replica takes over before it has heard of a slot that has just come.
pub fn leave_shared_shard(scope: &mut Scope<'_, Ownership>, now: Now) {
    let myself = scope.state.myself();
    let is_rival = |node: &ClusterNode| {
        let keeps_id = node.config_epoch() > myself.config_epoch() || !node.contact.is_kin;
        node.shard == myself.shard && node.slots_count() > 0 && is_up(node) && keeps_id
    };
    let is_settled = !scope.others.may_have_lost_slots(scope.state)
        && !scope.others.may_lack_keys(scope.state, now)
        && scope.state.own_set().is_none();
    if myself.slots_count() == 0 || !is_settled || !scope.state.nodes().iter().skip(1).any(is_rival) {
        scope.own.shares_shard_since_ms = None;
        return;
    }
    let since_ms = *scope.own.shares_shard_since_ms.get_or_insert(now.ms);
    if now.ms - since_ms > scope.state.timeout_ms() * SHARED_TIMEOUTS_MAX {
        let shard = HexId::random(scope.random);
        tracing::info!("Another primary serves slots under this node's shard id. The new id is {shard}");
        set_shard(scope, NodeIndex::MYSELF, shard);
        scope.outbox.has_news = true;
    }
}
