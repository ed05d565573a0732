//! Gives a rule the scope of its part, and carries out what follows from it: its effects, and its packets.

use super::consensus::Consensus;
use super::cut_off::CutOff;
use super::failover::Failover;
use super::group::GroupState;
use super::in_sync::SyncState;
use super::outbox::{Effect, Packet};
use super::ownership::Ownership;
use super::peers::Peers;
use super::scope::{Others, Reader, Scope};
use super::{Machine, failover, in_sync, maps, ownership, peers};
use crate::cluster::sync::map::ShardMap;

/// The state of one part.
pub(super) trait Part: Sized {
    fn of(machine: &Machine) -> &Self;
    fn scope(machine: &mut Machine) -> Scope<'_, Self>;
}

/// The read-only view of all parts. It borrows only `data`, so that one part can be changed beside it.
macro_rules! others {
    ($machine:ident) => {
        Others {
            data: &$machine.data,
            has_seen_all_primaries: $machine.peers.has_seen_all_primaries(),
            is_checking_suspicions: $machine.peers.is_checking_suspicions(),
            next_link: $machine.peers.next_link_id(),
            has_grants: $machine.ownership.has_grants(),
            is_following: $machine.ownership.is_following(),
            is_leaving: $machine.failover.is_leaving(),
            is_recovering: $machine.failover.is_recovering(),
            is_in_manual_failover: $machine.failover.is_in_manual_failover(),
            paused_for: $machine.failover.paused_for(),
            heir: $machine.failover.announced_heir(),
            won_epoch: $machine.failover.won_epoch(&$machine.state),
            is_elected: $machine.failover.is_elected(),
            proposed_version: $machine.consensus.proposed_version(),
        }
    };
}

macro_rules! parts {
    ($($field:ident: $part:ty),*) => {$(
        impl Part for $part {
            fn of(machine: &Machine) -> &Self {
                &machine.$field
            }

            #[inline(never)]
            fn scope(machine: &mut Machine) -> Scope<'_, Self> {
                Scope {
                    others: others!(machine),
                    own: &mut machine.$field,
                    state: &mut machine.state,
                    random: &mut machine.random,
                    storing: &mut machine.storing,
                    outbox: &mut machine.outbox,
                }
            }
        }
    )*};
}

parts!(
    group: GroupState,
    peers: Peers,
    in_sync: SyncState,
    ownership: Ownership,
    failover: Failover,
    consensus: Consensus,
    cut_off: CutOff
);

impl Machine {
    /// Runs a rule of one part, and carries out what follows from it.
    pub(super) fn apply<P: Part, T>(&mut self, rule: impl FnOnce(&mut Scope<'_, P>) -> T) -> T {
        let outcome = rule(&mut P::scope(self));
        if !(self.outbox.effects.is_empty() && self.outbox.packets.is_empty()) {
            empty_outbox(self);
        }
        outcome
    }

    /// What a query of one part gets.
    pub(super) fn read<P: Part>(&self) -> Reader<'_, P> {
        Reader { own: P::of(self), state: &self.state, others: Others::of(self) }
    }
}

impl Others<'_> {
    /// The view that each part has of the others.
    pub(super) fn of(machine: &Machine) -> Others<'_> {
        others!(machine)
    }
}

/// The packets leave after the first rule that an effect runs, or else after all effects. So they report the data as they are
/// with the new role.
fn empty_outbox(machine: &mut Machine) {
    for effect in std::mem::take(&mut machine.outbox.effects) {
        carry_out(machine, effect);
    }
    let has_gossip = machine.outbox.packets.iter().any(|packet| matches!(packet, Packet::Gossip { .. }));
    let ordered = if has_gossip { machine.ownership.ordered_slots() } else { Vec::new() };
    peers::send_packets(&mut Peers::scope(machine), &ordered);
}

fn carry_out(machine: &mut Machine, effect: Effect) {
    match effect {
        Effect::StoodStill { now, is_long } => {
            machine.in_sync.excuse_followers(now);
            if is_long {
                machine.failover.forget_election();
            }
        }
        Effect::Reconnect(now, id) => {
            if let Some(index) = machine.state.find(&id) {
                machine.apply(|scope| peers::reconnect(scope, now, index));
            }
        }
        Effect::Redial(now, id) => {
            if let Some(index) = machine.state.find(&id) {
                machine.apply(|scope| peers::redial(scope, now, index));
            }
        }
        Effect::NewPrimary { now, is_of_another_shard, is_successor } => {
            machine.data.note_new_primary(is_of_another_shard);
            machine.apply(|scope| failover::note_new_primary(scope, now, is_successor));
        }
        Effect::StaleCopy => {
            machine.data.note_stale_copy();
            machine.apply(in_sync::renew_copy::<SyncState>);
        }
        Effect::Promoted => machine.apply(failover::end_attempts),
        Effect::ReplacePrimary(now) => machine.apply(|scope| ownership::replace_primary(scope, now)),
        Effect::Follow(now, id) => {
            if let Some(index) = machine.state.find(&id) {
                machine.apply(|scope| ownership::follow_new_primary(scope, now, index));
            }
        }
        Effect::QuorumPromised(now) => maps::propose(machine, now),
        Effect::MapChosen(now, map) => maps::announce_map(machine, now, map),
        Effect::DropMap(now) => maps::learn_map(machine, now, ShardMap::default()),
    }
}
