//! Whether all is well with the cluster, as this node sees it, and whether this node may have missed something: it has just started, was cut
//! off with a minority, or stood still.

use std::ops::RangeInclusive;

use super::group::StartingRole;
use super::node::{ClusterNode, NodeFlags, NodeIndex};
use super::queries::{is_up, may_take_over};
use super::state::ClusterState;
use super::view::GroupRole;
use crate::base::member::CopyId;
use crate::base::slot::SLOTS_COUNT;

/// A primary that comes back to its cluster serves nothing for so long, so that the others can tell it what it missed.
pub(super) const RETURN_DELAY_MS: u64 = 2_000;
/// A primary that was cut off or stood still serves again when its slots are confirmed. If that does not happen, it waits for the
/// node timeout within these bounds, as in Redis.
const REJOIN_DELAY_MS: RangeInclusive<u64> = 500..=5_000;

/// cluster_state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    Ok,
    #[default]
    Fail,
}

/// Why the cluster is down for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// Another process has this node's id.
    Duplicate,
    /// This primary has restarted, and a replica may have newer data.
    LostData,
    /// This primary has restarted without all its data, so it is no member of its in-sync set.
    NotInSync,
    /// This primary has restarted, and the voters have not confirmed its in-sync set yet.
    Unconfirmed,
    /// A majority still has this primary as failed, and one of its replicas stands for election.
    Deposed,
    Minority,
    UncoveredSlot,
}

impl Outage {
    /// For the log.
    pub fn explanation(self) -> &'static str {
        match self {
            Outage::Duplicate => "Another process has the id of this node",
            Outage::LostData => "This master has restarted, and a replica may have newer data",
            Outage::NotInSync => {
                "This master has restarted without all its data. Only a replica of the in-sync set may take over"
            }
            Outage::Unconfirmed => "This master has restarted, and a majority has not confirmed its in-sync set yet",
            Outage::Deposed => "A majority has this master as failed, and a replica is about to take over",
            Outage::Minority => "This node is in a minority partition: it has not heard a majority of the masters",
            Outage::UncoveredSlot => "At least one hash slot is not served by any available node",
        }
    }
}

/// A primary comes back to its cluster.
#[derive(Clone, Copy, Debug)]
enum Return {
    /// Nobody can reach it yet: it loads its data.
    Coming,
    At(u64),
}

/// What the last evaluation has found, and what this node remembers for the next. Moments are monotonic milliseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct Outlook {
    health: Health,
    /// `None` also while `health` is `Fail` only because this node waits after its start or after a partition.
    outage: Option<Outage>,
    /// The voters that this node knows, as of the last evaluation.
    size: usize,
    /// Whether this process has served slots before, in a cluster with others.
    returned: Option<Return>,
    /// The last evaluation that saw a minority, while this node had slots that another could have been elected for. `None` once
    /// they are confirmed.
    cut_off_ms: Option<u64>,
    /// Since when this node may have missed what the others agreed on, until a majority has answered a ping that was sent later.
    doubted_ms: Option<u64>,
    /// This primary has started from files that may lack writes, and serves nothing while a replica may take over.
    pub(super) has_lost_data: bool,
    /// This primary has an in-sync set, and has not changed the shard map since its start.
    pub(super) is_unconfirmed: bool,
    /// This primary of a group holds its writes for a successor, or is shutting down.
    pub(super) is_handing_over: bool,
    /// This primary holds writes, because it hears neither from a replica nor from a majority.
    pub(super) is_cut_off: bool,
    /// Another process has this node's id, so this one has left the bus.
    pub(super) is_duplicate: bool,
    /// This stand-in refuses writes, because it is about to leave the bus for the original.
    pub(super) is_giving_way: bool,
    /// What this node brings to a failover group that has not formed yet.
    pub(super) starting_role: StartingRole,
}

impl Outlook {
    /// Nobody is left who could know more than this node.
    pub(super) fn end_doubt(&mut self) {
        self.doubted_ms = None;
    }

    /// Others can reach this node, and it them.
    pub(super) fn note_return(&mut self, now_ms: u64) {
        if let Some(returned @ Return::Coming) = &mut self.returned {
            *returned = Return::At(now_ms);
        }
    }
}

/// When a node that may have missed something serves again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    /// As soon as a majority has answered.
    UntilAnswered,
    /// When its slots are confirmed, or it has been in touch with a majority for a while.
    UntilRejoined,
}

/// Whether a member of a group knows of a later primary than `myself`, which may never have met that one.
fn knows_successor(member: &ClusterNode, myself: &ClusterNode) -> bool {
    let primary = member.contact.group.as_ref().and_then(|group| group.primary);
    myself.slots_count() > 0 && primary.is_some_and(|(id, epoch)| id != myself.id && epoch > myself.config_epoch())
}

/// Whether a node is a replica of this one that could win an election.
fn is_possible_successor(node: &ClusterNode) -> bool {
    let is_own_replica = node.is_replica() && node.primary() == Some(NodeIndex::MYSELF);
    is_own_replica && !node.is_down_for_all() && !node.flags().has(NodeFlags::NO_FAILOVER)
}

impl ClusterState {
    /// Whether this node is set up as a member of a failover group.
    pub fn is_in_group(&self) -> bool {
        self.settings.group.is_some()
    }

    /// Whether a node that names this group and this origin belongs to this node's group. With `None`: whether both are
    /// nodes of clusters.
    pub(super) fn is_own_group(&self, told: Option<(&[u8], CopyId)>) -> bool {
        let (Some(own), Some((name, origin))) = (&self.settings.group, told) else {
            return !self.is_in_group() && told.is_none();
        };
        let origins = [self.map().origin, origin];
        own.name.as_bytes() == name && (origins[0] == origins[1] || origins.contains(&CopyId::NONE))
    }

    /// Whether a node is one of those whose majority decides: a member of the group, or else a primary with slots.
    pub fn is_voter(&self, node: &ClusterNode) -> bool {
        if self.is_in_group() {
            self.map().group.contains(&node.id)
        } else {
            node.is_primary() && node.slots_count() > 0
        }
    }

    /// Votes that make a majority of the voters.
    pub fn quorum(&self) -> usize {
        (if self.is_in_group() { self.map().group.len() } else { self.outlook.size }) / 2 + 1
    }

    /// What this node may do for clients as a member of a failover group.
    pub fn group_role(&self) -> GroupRole {
        let is_confirmed = self.health() == Health::Ok && !self.outlook.has_lost_data;
        match (self.map().is_group(), self.outlook.starting_role) {
            _ if !self.is_in_group() => GroupRole::Outside,
            _ if self.outlook.is_duplicate => GroupRole::Fenced,
            (true, _) if self.myself().is_replica() => GroupRole::Replica,
            (true, _) if self.myself().slots_count() > 0 && is_confirmed => GroupRole::Serving,
            (_, StartingRole::Following) => GroupRole::Replica,
            _ => GroupRole::Fenced,
        }
    }

    pub fn health(&self) -> Health {
        self.outlook.health
    }

    /// What the last evaluation has found wrong.
    pub fn outage(&self) -> Option<Outage> {
        self.outlook.outage
    }

    pub fn size(&self) -> usize {
        self.outlook.size
    }

    /// Judges the cluster at `now_ms` (monotonic milliseconds). True when `health` has changed.
    pub fn evaluate(&mut self, now_ms: u64) -> bool {
        let careful = self.myself().is_primary() && self.outlook.health == Health::Fail;
        self.outlook.outage = self.judge(now_ms);
        let health = if self.outlook.outage.is_some() { Health::Fail } else { Health::Ok };
        if health == self.outlook.health {
            return false;
        }
        // A primary with replicas in its set answers only under their leases, so it need not wait for news of a successor.
        let needs_leases = self.in_sync_replicas_count().is_some_and(|count| count > 0);
        if careful && (self.has_just_returned(now_ms) || self.is_rejoining(now_ms) && !needs_leases) {
            return false;
        }
        self.outlook.health = health;
        true
    }

    /// Whether this node may not have heard yet what came about before it started.
    pub fn has_just_returned(&self, now_ms: u64) -> bool {
        match self.outlook.returned {
            None => false,
            Some(Return::Coming) => true,
            Some(Return::At(at_ms)) => now_ms.saturating_sub(at_ms) < RETURN_DELAY_MS,
        }
    }

    fn is_rejoining(&self, now_ms: u64) -> bool {
        let delay_ms = self.settings.node_timeout_ms.clamp(*REJOIN_DELAY_MS.start(), *REJOIN_DELAY_MS.end());
        self.outlook.cut_off_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < delay_ms)
    }

    /// The nodes that this primary must ask to confirm its slots. None while it lacks a majority, because their answers would
    /// be too early.
    pub(super) fn awaited_confirmers(&self, now_ms: u64) -> Vec<NodeIndex> {
        let has_majority = || self.outlook.doubted_ms.is_none() && !self.is_in_minority();
        if !(self.myself().is_primary() && self.is_rejoining(now_ms) && has_majority()) {
            return Vec::new();
        }
        let counts = |node: &ClusterNode| self.is_telling_voter(node) || is_possible_successor(node);
        let is_awaited = |index: &NodeIndex| counts(self.node(*index)) && !self.has_confirmed(self.node(*index));
        self.indexes().skip(1).filter(is_awaited).collect()
    }

    /// Whether no election for this primary's slots has been won or is under way.
    ///
    /// Each majority that could elect a replica has a voter in common with the majority that has confirmed. The replicas must
    /// confirm too. A voter may have missed the news of a win, or may have lost its memory of the vote in a restart. And a
    /// replica that suspects this node may be about to stand, on reports that the voters have not withdrawn yet.
    fn are_slots_confirmed(&self) -> bool {
        let confirms = |node: &&ClusterNode| match node.is_myself() {
            true => self.is_voter(node),
            false => self.is_telling_voter(node) && self.has_confirmed(node),
        };
        self.nodes.iter().filter(confirms).count() >= self.quorum()
            && self.nodes.iter().filter(|node| is_possible_successor(node)).all(|node| self.has_confirmed(node))
    }

    /// Whether a node is a voter that would tell this one of its failure, and of a vote for its replica.
    fn is_telling_voter(&self, node: &ClusterNode) -> bool {
        self.is_voter(node) && node.contact.shows_votes
    }

    fn has_confirmed(&self, node: &ClusterNode) -> bool {
        let is_recent = node.contact.confirmed_ms.is_some_and(|at_ms| Some(at_ms) >= self.outlook.cut_off_ms);
        is_recent && !node.is_unreachable() && !knows_successor(node, self.myself())
    }

    /// Whether another node may have been elected in this one's place without this one having heard of it: a majority was out of reach
    /// until just now, or still is, or has not been heard since this node started or stood still.
    pub(super) fn may_be_replaced(&self, now_ms: u64) -> bool {
        let may_have_missed = self.has_just_returned(now_ms) || self.is_rejoining(now_ms);
        self.myself().is_primary() && (self.outlook.doubted_ms.is_some() || may_have_missed)
    }

    /// This process has started, with what nodes.conf has.
    pub(super) fn begin(&mut self, now_ms: u64) {
        if self.leads_data() && self.nodes.len() > 1 {
            self.outlook.returned = Some(Return::Coming);
        }
        // Whoever has never answered this node was no member together with it.
        let has_met = |node: &ClusterNode| !node.is_myself() && node.slots_count() > 0 && node.pong_received.0 != 0;
        if self.leads_data() && (self.is_in_group() || self.nodes.iter().any(has_met)) {
            self.outlook.doubted_ms = Some(now_ms);
        }
    }

    /// This node may have missed what the others agreed on, so nothing is well for now. True when `health` has changed.
    pub(super) fn doubt(&mut self, now_ms: u64, doubt: Doubt) -> bool {
        if !self.has_peers() {
            return false;
        }
        let (outlook, at_ms) = (&mut self.outlook, Some(now_ms));
        outlook.doubted_ms = at_ms;
        if doubt == Doubt::UntilRejoined {
            outlook.cut_off_ms = at_ms;
        }
        std::mem::replace(&mut outlook.health, Health::Fail) == Health::Ok
    }

    /// Whether there are several voters: then they decide together.
    fn has_peers(&self) -> bool {
        self.map().group.len() > 1 || self.nodes.iter().filter(|node| self.is_voter(node)).nth(1).is_some()
    }

    /// Whether a majority and an electable replica have this primary as failed. The flag FAIL outlasts a restart or a pause, and the writes
    /// that this node took during the election would be lost. With an in-sync set, the leases prevent that.
    fn is_about_to_be_replaced(&self) -> bool {
        let stands = |node: &ClusterNode| {
            node.contact.sees_me_failed && may_take_over(node) && !node.contact.standing.stands_back
        };
        let would_vote = |node: &&ClusterNode| node.contact.sees_me_failed && self.is_voter(node) && is_up(node);
        self.nodes.iter().filter(would_vote).count() >= self.quorum()
            && self.own_set().is_none()
            && self.replicas_of(NodeIndex::MYSELF).any(|index| stands(self.node(index)))
    }

    /// The gravest reason for which the cluster is down; counts the primaries and notes a minority.
    fn judge(&mut self, now_ms: u64) -> Option<Outage> {
        let mut outage = None;
        let covered: usize = self.nodes.iter().filter(|node| !node.has_failed()).map(ClusterNode::slots_count).sum();
        if self.settings.require_full_coverage && covered < SLOTS_COUNT {
            outage = Some(Outage::UncoveredSlot);
        }
        let (mut size, mut reachable, mut awaited) = (0, 0, 0);
        for node in self.nodes.iter().filter(|node| self.is_voter(node)) {
            size += 1;
            let is_heard =
                node.is_myself() || self.outlook.doubted_ms.is_none_or(|at_ms| node.contact.answered_ms >= at_ms);
            let may_confirm = !node.is_unreachable() && !knows_successor(node, self.myself());
            reachable += usize::from(may_confirm && is_heard);
            awaited += usize::from(may_confirm && !is_heard);
        }
        self.outlook.size = size;
        if reachable < self.quorum() {
            outage = Some(if size == 0 { Outage::UncoveredSlot } else { Outage::Minority });
            // The answers of a group's members name their primary, so a wait for them needs no further delay.
            let is_cut_off = !self.is_in_group() || reachable + awaited < self.quorum();
            if is_cut_off && self.leads_data() && !self.has_just_returned(now_ms) {
                self.outlook.cut_off_ms = Some(now_ms);
            }
        } else {
            self.outlook.doubted_ms = None;
            if self.is_rejoining(now_ms) && self.are_slots_confirmed() {
                self.outlook.cut_off_ms = None;
            }
            outage = self.is_about_to_be_replaced().then_some(Outage::Deposed).or(outage);
        }
        match (self.outlook.has_lost_data, self.own_set().is_some()) {
            _ if self.outlook.is_duplicate || self.outlook.is_giving_way => Some(Outage::Duplicate),
            (true, true) => Some(Outage::NotInSync),
            (true, false) => Some(Outage::LostData),
            (false, has_set) => outage.or((has_set && self.outlook.is_unconfirmed).then_some(Outage::Unconfirmed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::UnixMillis;
    use crate::base::hex::HexId;
    use crate::base::random::Random;
    use crate::base::slot::{Slot, SlotSet};
    use crate::cluster::settings::ClusterSettings;
    use crate::cluster::state::SlotOrder;
    use crate::cluster::view::Serving;
    use crate::config::Config;

    fn state() -> ClusterState {
        let mut random = Random::new(1);
        let settings = ClusterSettings::of(&Config { port: 7000, ..Config::default() });
        ClusterState::new(HexId::random(&mut random), HexId::random(&mut random), settings)
    }

    fn slots(first: u16, last: u16) -> SlotSet {
        (first..=last).map(Slot::new).collect()
    }

    fn assign(state: &mut ClusterState, first: u16, last: u16) {
        state.order(SlotOrder::Assign, &slots(first, last));
    }

    #[test]
    fn a_new_node_is_well_once_all_slots_are_served() {
        for started_ms in [0, 60_000] {
            let mut state = state();
            state.begin(started_ms);
            assert!(!state.evaluate(started_ms));
            assign(&mut state, 0, 16383);
            assert!(state.evaluate(started_ms + 1) && state.health() == Health::Ok && state.size() == 1);
        }
    }

    /// Another may have been elected while it was away.
    #[test]
    fn a_primary_that_comes_back_to_others_waits_for_two_seconds() {
        let mut state = state();
        assign(&mut state, 0, 16383);
        let id = HexId::parse(&[b'a'; 40]).unwrap();
        state.add(ClusterNode::new(id, id, NodeFlags::PRIMARY)).unwrap();
        state.begin(1_000);
        assert!(!state.evaluate(1_000) && !state.evaluate(9_000), "it is still loading");
        state.outlook.note_return(10_000);
        assert!(!state.evaluate(11_999) && state.may_be_replaced(11_999) && state.quorum() == 1);
        assert!(state.evaluate(12_000) && state.health() == Health::Ok && !state.may_be_replaced(12_000));
    }

    #[test]
    fn a_primary_that_a_majority_has_as_failed_serves_only_while_no_replica_stands() {
        let mut state = state();
        assign(&mut state, 0, 99);
        state.settings.require_full_coverage = false;
        let [first, second, replica] = b"abc".map(|letter| {
            let id = HexId::parse(&[letter; 40]).unwrap();
            let index = state.add(ClusterNode::new(id, id, NodeFlags::PRIMARY)).unwrap();
            state.node_mut(index).is_connected = true;
            index
        });
        state.set_owner(Slot::new(100), Some(first));
        state.set_owner(Slot::new(101), Some(second));
        state.nodes.make_replica(replica, Some(NodeIndex::MYSELF));
        state.node_mut(first).contact.sees_me_failed = true;
        state.node_mut(second).contact.sees_me_failed = true;
        state.evaluate(0);
        assert_eq!(state.outage(), None, "the replica has missed the failure, and does not stand");
        state.node_mut(replica).contact.sees_me_failed = true;
        for (is_majority, stands_back, outage) in
            [(false, false, None), (true, true, None), (true, false, Some(Outage::Deposed))]
        {
            state.node_mut(second).contact.sees_me_failed = is_majority;
            state.node_mut(replica).contact.standing.stands_back = stands_back;
            state.evaluate(0);
            assert_eq!(state.outage(), outage);
        }
    }

    #[test]
    fn a_primary_that_starts_again_waits_until_a_majority_has_answered() {
        let mut state = state();
        assign(&mut state, 0, 99);
        state.settings.require_full_coverage = false;
        for (id, slot) in [([b'a'; 40], 100), ([b'b'; 40], 101)] {
            let id = HexId::parse(&id).unwrap();
            let index = state.add(ClusterNode::new(id, id, NodeFlags::PRIMARY)).unwrap();
            state.set_owner(Slot::new(slot), Some(index));
            state.node_mut(index).pong_received = UnixMillis(1);
        }
        state.begin(1_000);
        state.outlook.note_return(1_000);
        assert!(!state.evaluate(1_000) && state.may_be_replaced(1_000));
        for now_ms in [3_000, 60_000] {
            assert!(!state.evaluate(now_ms) && state.may_be_replaced(now_ms));
        }
        // The answer to a ping of before does not count.
        state.node_mut(NodeIndex(1)).contact.answered_ms = 999;
        assert!(!state.evaluate(60_100) && state.may_be_replaced(60_100));
        state.node_mut(NodeIndex(1)).contact.answered_ms = 1_000;
        assert!(!state.evaluate(60_200) && state.may_be_replaced(60_200));
        assert!(state.evaluate(65_100) && state.health() == Health::Ok && !state.may_be_replaced(65_100));
    }

    #[test]
    fn only_a_voter_that_shows_its_votes_and_only_a_later_ping_shorten_the_wait_after_a_standstill() {
        for (shows_votes, pinged_ms, serves) in [(true, 1_000, true), (true, 999, false), (false, 1_000, false)] {
            let mut state = state();
            assign(&mut state, 0, 16382);
            let id = HexId::parse(&[b'a'; 40]).unwrap();
            let voter = state.add(ClusterNode::new(id, id, NodeFlags::PRIMARY)).unwrap();
            state.set_owner(Slot::new(16383), Some(voter));
            assert!(state.evaluate(0) && state.doubt(1_000, Doubt::UntilRejoined));
            let contact = &mut state.node_mut(voter).contact;
            contact.is_kin = true;
            (contact.shows_votes, contact.answered_ms, contact.confirmed_ms) = (shows_votes, 1_000, Some(pinged_ms));
            assert_eq!(state.evaluate(1_100), serves);
            assert_eq!(state.may_be_replaced(1_100), !serves);
            state.evaluate(6_000);
            assert_eq!(state.health(), Health::Ok);
        }
    }

    #[test]
    fn a_hole_is_a_failure_only_under_full_coverage() {
        let mut state = state();
        state.evaluate(0);
        assign(&mut state, 0, 16383);
        state.evaluate(2_000);
        state.order(SlotOrder::Release, &slots(9, 9));
        assert!(state.evaluate(2_001) && state.health() == Health::Fail);
        let lenient = ClusterSettings { require_full_coverage: false, ..state.settings.clone() };
        assert!(state.follow(&lenient) && !state.follow(&lenient));
        assert!(state.evaluate(2_002) && state.health() == Health::Ok);
        assert_eq!(state.view().serving(Slot::new(9)), Serving::Nobody);
    }
}
