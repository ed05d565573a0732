//! The way of a shard map through the parts: who wants it, and who must act when it is chosen or forced.

use super::{Machine, Now, consensus, drafts, failover, group, in_sync, ownership};
use crate::base::leadership::Files;
use crate::cluster::sync::map::{Shard, ShardMap, VERSION_MAX, Version};

/// A map that no voter has chosen goes so many versions ahead, and up to as many more at random. So it beats what a
/// majority has chosen meanwhile, and two such maps hardly ever have the same version.
const FORCED_STRIDE: Version = 1 << 16;

/// Draws the conclusions of a step for `replication-mode sync` and for the voters of a group.
pub(super) fn tend(machine: &mut Machine, now: Now) {
    let has_use = machine.state.map().version > 0 || machine.state.settings.wants_sync || machine.state.is_in_group();
    if !has_use || machine.data.files().is_none() {
        return;
    }
    machine.apply(|scope| in_sync::tend_before_round(scope, now));
    if machine.consensus.may_begin_round(now, &machine.storing.waits) && !machine.storing.awaits_disk() {
        let wanted = wanted_map(machine, now);
        machine.apply(|scope| consensus::begin_round(scope, now, wanted));
    }
    machine.apply(|scope| in_sync::tend_after_round(scope, now));
}

fn wanted_map(machine: &Machine, now: Now) -> Option<ShardMap> {
    consensus::wanted_map(machine.read(), machine.read(), &machine.group, now)
}

/// A quorum has promised. Asks it to accept the map that binds this round, or else the one that this node wants.
pub(super) fn propose(machine: &mut Machine, now: Now) {
    let Some(map) = machine.consensus.binding_map().or_else(|| wanted_map(machine, now)) else {
        return machine.consensus.give_up_round();
    };
    machine.in_sync.note_proposal(&machine.state, &map);
    machine.apply(|scope| consensus::propose(scope, now, map));
}

/// Takes a chosen map, and tells all nodes.
pub(super) fn announce_map(machine: &mut Machine, now: Now, map: ShardMap) {
    learn_map(machine, now, map.clone());
    machine.apply(|scope| consensus::broadcast_map(scope, now, map));
}

/// Changes the map and makes it the latest one, without asking the voters. Writes may be lost by that.
pub(super) fn force_map(machine: &mut Machine, now: Now, change: impl FnOnce(&mut ShardMap)) {
    let stride = FORCED_STRIDE + machine.random.below(FORCED_STRIDE.into()) as Version;
    let mut map = machine.state.map().clone();
    map.version = map.version.saturating_add(stride).min(VERSION_MAX);
    change(&mut map);
    announce_map(machine, now, map);
}

/// Takes over a map with a higher version. It is on the disk before this node acts on it.
pub(super) fn learn_map(machine: &mut Machine, now: Now, map: ShardMap) {
    drafts::keep_copy(machine);
    let has_lost_data = machine.state.own_set().is_some() && machine.failover.has_lost_data(&machine.state);
    let led = machine.state.own_set().filter(|_| !has_lost_data).cloned();
    let before = machine.apply(|scope| consensus::replace_map(scope, map));
    if has_lost_data && !machine.state.map().is_on() {
        // No set keeps its replicas from copying it any more.
        let files = machine.data.files().unwrap_or(Files::Incomplete(None));
        machine.apply(|scope| failover::look_for_newer_data(scope, now, files));
    }
    // Only a map that no voter has chosen can go back. Its author has not known of this shard's last change.
    let is_older = |led: &Shard| machine.state.shard_set().is_some_and(|shard| shard.version < led.version);
    if let Some(led) = led.filter(is_older) {
        return force_map(machine, now, |map| map.put(led));
    }
    machine.apply(|scope| ownership::apply_map(scope, now, &before));
    if machine.state.map().group != before.group {
        if machine.apply(group::note_new_voters) {
            machine.apply(ownership::lead_group);
        }
        // The votes of the former voters no longer count.
        machine.failover.forget_election();
    }
    if machine.apply(|scope| in_sync::note_new_set(scope, now, &before)) {
        machine.consensus.end_override();
    }
    machine.outbox.changed();
}
