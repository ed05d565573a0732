//! Whom this node gives its vote in an `election`.

use super::election::election_ms;
use crate::base::slot::SlotSet;
use crate::cluster::machine::ownership;
use crate::cluster::message::Header;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// What the other parts know of the voter itself.
#[derive(Clone, Copy)]
pub(super) struct Voter {
    pub has_lost_data: bool,
    /// It asks for votes too, and ranks higher than the sender of the request.
    pub is_better_candidate: bool,
}

/// Judges the request of `sender` for this node's vote.
///
/// # Errors
/// Why it is denied, for the log.
pub(super) fn may_vote(
    state: &ClusterState,
    voter: Voter,
    now_ms: u64,
    sender: NodeIndex,
    header: &Header,
) -> Result<(), String> {
    let current = state.current_epoch();
    if header.current_epoch < current {
        return Err(format!("reqEpoch ({}) < curEpoch({current})", header.current_epoch));
    }
    if !state.epochs.may_vote() {
        return Err(format!("already voted for epoch {current}"));
    }
    let node = state.node(sender);
    if node.is_primary() {
        return Err("it is a master node".to_owned());
    }
    let map = state.map();
    if (map.is_on() || map.is_group()) && node.contact.sync.is_none_or(|sync| sync.version < map.version) {
        return Err("it does not know the latest shard map".to_owned());
    }
    match node.primary() {
        Some(primary) => may_be_replaced(state, voter, primary, header)?,
        // This node has joined after that primary had lost its address, so nobody has introduced the two.
        None if are_unserved(state, &header.slots) => {}
        None => return Err("I don't know its master".to_owned()),
    }
    if !header.is_ordered && voter.is_better_candidate {
        return Err("I stand for election myself, and rank higher".to_owned());
    }
    let left_ms = siblings_backed_ms(state, now_ms, sender);
    if left_ms > 0 {
        return Err(format!("can't vote about this master before {left_ms} milliseconds"));
    }
    if state.governs_any(&header.slots) {
        return Ok(());
    }
    let newer = header.slots.iter().find_map(|slot| {
        let owner = state.node(state.owner(slot)?);
        let is_newer = owner.config_epoch() > header.config_epoch && !state.unclaimed.contains(slot);
        is_newer.then_some((slot, owner.config_epoch()))
    });
    match newer {
        Some((slot, epoch)) => Err(format!("slot {slot} epoch ({epoch}) > reqEpoch ({})", header.config_epoch)),
        None => Ok(()),
    }
}

/// Whether the sender of this request may take the place of its primary. The error says why not.
fn may_be_replaced(state: &ClusterState, voter: Voter, primary: NodeIndex, header: &Header) -> Result<(), String> {
    let node = state.node(primary);
    let has_lost_data = if node.is_myself() { voter.has_lost_data } else { node.contact.lifecycle.has_lost_data };
    let is_out_of_set = has_lost_data && state.map().led_by(&node.id).is_some();
    if !(node.has_failed() || header.is_ordered || is_out_of_set) {
        return Err("its master is up".to_owned());
    }
    let is_claimed = |slots: &SlotSet| !slots.without(&state.unclaimed.slots()).is_empty();
    if header.slots.is_empty() && node.slots().is_some_and(is_claimed) {
        return Err("it does not know its master's slots".to_owned());
    }
    // It may not have heard that another node has replaced its primary.
    if state.indexes().any(|index| is_up(state.node(index)) && ownership::has_replaced(state, index, primary)) {
        return Err("its master has been replaced".to_owned());
    }
    Ok(())
}

/// Whether these are slots, and none of them has an owner.
fn are_unserved(state: &ClusterState, slots: &SlotSet) -> bool {
    !slots.is_empty() && slots.iter().all(|slot| state.owner(slot).is_none())
}

/// Notes this node's vote. The candidate's siblings get none until it has taken over, or can do so no more. If two were elected
/// one after the other, the writes of the first would be lost.
pub(super) fn cast(state: &mut ClusterState, now_ms: u64, candidate: NodeIndex, is_ordered: bool) {
    state.epochs.vote();
    let lasts_ms = if is_ordered { state.settings.manual_failover_ms } else { election_ms(state) };
    let backed_until_ms = &mut state.node_mut(candidate).contact.backed_until_ms;
    // A candidate without an order may ask again and again in vain. Its siblings have their turn all the same.
    if is_ordered || *backed_until_ms <= now_ms {
        *backed_until_ms = (now_ms + lasts_ms).max(*backed_until_ms);
    }
}

/// A candidate that has this node's vote may take over for so many milliseconds more. With 0 it has withdrawn.
pub(super) fn prolong_backing(state: &mut ClusterState, now_ms: u64, candidate: NodeIndex, for_ms: u64) {
    let until_ms = &mut state.node_mut(candidate).contact.backed_until_ms;
    if *until_ms > now_ms {
        *until_ms = if for_ms == 0 { now_ms } else { (now_ms + for_ms).max(*until_ms) };
    }
}

/// How long the siblings of a replica may still take over with this node's vote. With an in-sync set the map lets only
/// one of them take over, so a candidate that cannot win holds nobody up.
pub(super) fn siblings_backed_ms(state: &ClusterState, now_ms: u64, candidate: NodeIndex) -> u64 {
    if state.map().shard(&state.node(candidate).shard).is_some() {
        return 0;
    }
    let primary = state.node(candidate).primary();
    let is_sibling = |node: &ClusterNode| node.is_replica() && node.primary() == primary;
    let siblings = state.indexes().filter(|index| *index != candidate && is_sibling(state.node(*index)));
    let left_ms = siblings.map(|sibling| state.node(sibling).contact.backed_until_ms.saturating_sub(now_ms));
    left_ms.max().unwrap_or(0)
}
