//! Changes of the shard map: which one this node wants, and the rounds in which the voters choose one.
//!
//! A wish is never stored as a map. It is worked out anew from the latest version, so each change holds only if its
//! conditions hold in the version right before it.

use super::in_sync::SyncState;
use super::storing::Intention;
use super::{LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::base::member::{CopyId, Member};
use crate::base::slot::SLOTS_COUNT;
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::sync::consensus::{Acceptor, Ballot, Proposal, Round};
use crate::cluster::sync::map::{Shard, ShardMap, VERSION_MAX, Version};
use crate::cluster::sync::message::SyncMessage;

/// The first round at a version may take so long, and each later one twice as long, up to the node timeout.
const ROUND_MIN_MS: u64 = 200;
/// A proposer that was outbid waits up to so long, and twice as long after each further round.
const BACKOFF_MS: u64 = 25;
/// A node that has another version is told this node's at most so often.
const TELL_AGAIN_MS: u64 = 200;
/// A map that no voter has chosen goes so many versions ahead, and up to as many more at random. So it beats what a
/// majority has chosen meanwhile, and two such maps hardly ever have the same version.
const FORCED_STRIDE: Version = 1 << 16;

/// This node as a proposer.
#[derive(Clone, Debug, Default)]
pub(super) struct Proposer {
    round: Option<Round>,
    /// When the round is given up or, without one, when the next may begin. In monotonic milliseconds.
    until_ms: u64,
    /// The rounds at the next version so far, and the highest ballot that was seen for it.
    rounds_count: u32,
    ballot: Ballot,
    /// The latest version that this node may have proposed. While the map is older, that proposal may still be chosen.
    pub proposed: Version,
}

impl Proposer {
    /// A new version is known, so all rounds for it are over.
    pub fn begin_next_version(&mut self) {
        *self = Proposer { proposed: self.proposed, ..Proposer::default() };
    }

    pub fn give_up_round(&mut self) {
        self.round = None;
    }
}

/// Why a cluster cannot use `replication-mode sync` yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncObstacle {
    /// This primary is another kind of server, or an earlier release.
    OtherServer(HexId),
    /// This primary does not have the setting.
    NotWanted(HexId),
    Silent(HexId),
    UncoveredSlots,
    /// Two primaries have slots under one shard id.
    SharedShard,
}

impl Machine {
    // ---- wishes ------------------------------------------------------------------------------------------------------

    /// The next version as this node wants it, or `None` if it wants no change.
    fn wanted_map(&self, now: Now) -> Option<ShardMap> {
        match self.state.is_in_group() {
            true if !self.state.map().is_group() => self.founding_map(),
            true => self.wanted_shards(now).or_else(|| self.wanted_voters(now)),
            false => self.wanted_shards(now),
        }
    }

    /// The next version with the change that this node wants for `replication-mode sync`.
    fn wanted_shards(&self, now: Now) -> Option<ShardMap> {
        let map = self.state.map();
        if !map.is_on() {
            return self.first_map();
        }
        if self.is_unwanted() {
            return map.next().map(|next| ShardMap { shards: Vec::new(), ..next });
        }
        let version = map.version + 1;
        let wanted = self.wanted_takeover(now, version).or_else(|| self.wanted_set(now, version));
        let is_needless = |shard: &Shard| {
            let Member { node, .. } = shard.primary();
            let is_left = node == self.state.myself().id && (self.state.own_set().is_none() || !self.sync.is_importing);
            shard.slots.is_empty() && is_left
        };
        if wanted.is_none() && !map.shards.iter().any(is_needless) {
            return None;
        }
        let mut next = map.next()?;
        match wanted {
            Some(shard) => next.put(shard),
            None => next.shards.retain(|shard| !is_needless(shard)),
        }
        next.shards.retain(|shard| !shard.slots.is_empty() || self.state.find(&shard.primary().node).is_some());
        Some(next)
    }

    /// The map that turns the mode on. It only names the voters. The owner of the first slot proposes it.
    fn first_map(&self) -> Option<ShardMap> {
        let is_first = self.state.settings.wants_sync && self.state.owners[0] == NodeIndex::MYSELF.0;
        if !is_first || self.sync_obstacle().is_some() {
            return None;
        }
        let mut map = self.state.map().next()?;
        if map.origin == CopyId::NONE {
            map.origin = self.state.sync.copy;
        }
        for node in self.state.nodes() {
            let members = vec![Member { node: node.id, copy: CopyId::NONE }];
            let shard = |slots| Shard { id: node.shard, version: map.version, since_s: 0, members, slots };
            map.shards.extend(node.slots.clone().map(shard));
        }
        Some(map)
    }

    /// Why the mode cannot be turned on now.
    pub fn sync_obstacle(&self) -> Option<SyncObstacle> {
        let owners = || self.state.nodes().iter().filter(|node| node.slots_count() > 0);
        let of_node = |node: &ClusterNode| match node.contact.sync {
            _ if node.is_myself() => None,
            None if node.contact.has_mending_rules.is_some() => Some(SyncObstacle::OtherServer(node.id)),
            Some(sync) if !node.is_unreachable() => (!sync.is_wanted).then_some(SyncObstacle::NotWanted(node.id)),
            _ => Some(SyncObstacle::Silent(node.id)),
        };
        let is_foreign = |obstacle: &SyncObstacle| matches!(obstacle, SyncObstacle::OtherServer(_));
        let is_covered = owners().map(ClusterNode::slots_count).sum::<usize>() == SLOTS_COUNT;
        let is_shared = || owners().any(|one| owners().filter(|other| other.shard == one.shard).count() > 1);
        (owners().filter_map(of_node).find(is_foreign))
            .or_else(|| (!is_covered).then_some(SyncObstacle::UncoveredSlots))
            .or_else(|| owners().find_map(of_node))
            .or_else(|| is_shared().then_some(SyncObstacle::SharedShard))
    }

    /// Whether this node turns the mode off: it is the first voter or a group's primary, and every member of every set has `async`.
    /// Nodes that were forgotten do not count.
    fn is_unwanted(&self) -> bool {
        let (map, myself) = (self.state.map(), self.state.myself());
        let agrees = |member: &Member| {
            let has_async =
                |node: &ClusterNode| node.is_myself() || node.contact.sync.is_some_and(|own| !own.is_wanted);
            self.state.find(&member.node).is_none_or(|index| has_async(self.state.node(index)))
        };
        let mut proposers = map.shards.iter().filter(|shard| !shard.slots.is_empty()).map(|shard| shard.primary().node);
        !self.state.settings.wants_sync
            && proposers.find(|id| self.state.find(id).is_some()) == Some(myself.id)
            && map.members().all(agrees)
    }

    /// This node's shard with this node as its primary: if it has been elected, if an operator has ordered that, or if the
    /// map names a primary that this node has forgotten. A proposal can be chosen after its author was removed.
    fn wanted_takeover(&self, now: Now, version: Version) -> Option<Shard> {
        if self.sync.override_until_ms > now.ms {
            return self.shard_of_own(version);
        }
        let replaced = self.primary_id().filter(|_| self.sync.is_elected);
        let Some(shard) = self.state.shard_set() else { return replaced.and_then(|_| self.shard_of_own(version)) };
        let stands_back = self.is_leaving() || self.state.myself().is_replica() && self.state.settings.no_failover;
        let is_orphaned = !shard.slots.is_empty() && self.state.find(&shard.primary().node).is_none();
        let is_due = replaced == Some(shard.primary().node) || is_orphaned && !stands_back;
        (is_due && self.may_be_elected().is_ok()).then(|| {
            let own = self.own_member();
            let others = shard.members.iter().copied().filter(|member| *member != own);
            Shard { version, members: std::iter::once(own).chain(others).collect(), ..shard.clone() }
        })
    }

    /// This node's shard with a new set, whose only member is this node. `None` if its slots are another set's.
    pub(super) fn shard_of_own(&self, version: Version) -> Option<Shard> {
        let slots = match self.state.shard_set() {
            Some(shard) => shard.slots.clone(),
            None => {
                let leader = self.state.node(self.state.leader_of(NodeIndex::MYSELF)?);
                let slots = leader.slots.clone().unwrap_or_default();
                (!slots.overlaps(&self.state.map().governed_slots())).then_some(slots)?
            }
        };
        Some(Shard { id: self.state.myself().shard, version, since_s: 0, members: vec![self.own_member()], slots })
    }

    /// Lets this node lead its shard with the data that it has. With `asks_voters` a majority must store that.
    pub(super) fn override_set(&mut self, now: Now, asks_voters: bool) {
        tracing::warn!("Taking over with this node's data, whatever acknowledged writes they lack (user request).");
        if asks_voters {
            self.sync.override_until_ms = now.ms + self.state.settings.manual_failover_ms;
        } else if let Some(shard) = self.shard_of_own(0) {
            self.force_shard(now, |version| Shard { version, ..shard });
        }
    }

    /// Makes a map with this shard the latest one, without asking the voters. Writes may be lost by that.
    pub(super) fn force_shard(&mut self, now: Now, shard: impl FnOnce(Version) -> Shard) {
        self.force_map(now, |map| map.put(shard(map.version)));
    }

    /// Changes the map and makes it the latest one, without asking the voters.
    pub(super) fn force_map(&mut self, now: Now, change: impl FnOnce(&mut ShardMap)) {
        let stride = FORCED_STRIDE + self.random.below(FORCED_STRIDE.into()) as Version;
        let mut map = self.state.map().clone();
        map.version = map.version.saturating_add(stride).min(VERSION_MAX);
        change(&mut map);
        self.announce_map(now, map);
    }

    // ---- rounds ------------------------------------------------------------------------------------------------------

    /// Begins a round if this node wants a change.
    pub(super) fn tend_map(&mut self, now: Now) {
        if now.ms < self.sync.proposer.until_ms || self.awaits_disk() {
            return;
        }
        self.sync.proposer.give_up_round();
        let Some(wanted) = self.wanted_map(now) else { return };
        // No earlier version names the voters of the first. Two proposers may see other ones, so all must agree.
        let is_first = self.state.map().voters().next().is_none();
        let voters: Vec<HexId> = if is_first { &wanted } else { self.state.map() }.voters().collect();
        let quorum = if is_first { voters.len() } else { voters.len() / 2 + 1 };
        let (timeout_ms, proposer) = (self.timeout_ms(), &mut self.sync.proposer);
        proposer.ballot = proposer.ballot.max(self.state.sync.acceptor.promised).saturating_add(1);
        proposer.until_ms = now.ms + (ROUND_MIN_MS << proposer.rounds_count.min(8)).min(timeout_ms.max(ROUND_MIN_MS));
        proposer.rounds_count += 1;
        let ballot = proposer.ballot;
        proposer.round = Some(Round::new(ballot, voters, quorum));
        self.ask_voters(now, SyncMessage::Prepare(ballot));
    }

    /// Sends a request to the voters of the round. This node answers it last, if it is one of them.
    fn ask_voters(&mut self, now: Now, request: SyncMessage) {
        let voters = self.sync.proposer.round.iter().flat_map(|round| &round.voters);
        let voters: Vec<NodeIndex> = voters.filter_map(|id| self.state.find(id)).collect();
        for voter in &voters {
            let contact = &self.state.node(*voter).contact;
            if let (Some(link), Some(_)) = (contact.link, contact.sync) {
                self.tell_version(now, link, *voter);
                self.send(link, Body::Sync(Box::new(request.clone())));
            }
        }
        if voters.contains(&NodeIndex::MYSELF)
            && let Some(answer) = self.vote_on_map(now, NodeIndex::MYSELF, request)
        {
            self.count_answer(now, self.state.myself().id, answer);
        }
    }

    /// Answers a request of a proposer that has the same version as this node.
    fn vote_on_map(&mut self, now: Now, proposer: NodeIndex, request: SyncMessage) -> Option<SyncMessage> {
        let acceptor = &self.state.sync.acceptor;
        match request {
            SyncMessage::Prepare(_) if self.may_be_replaced_without_map(now, proposer) => None,
            SyncMessage::Prepare(ballot) if acceptor.may_promise(ballot) => {
                self.pledge();
                self.state.sync.acceptor.promised = ballot;
                Some(SyncMessage::Promise(self.state.sync.acceptor.clone()))
            }
            SyncMessage::Accept(proposal) if !self.is_next_map(&proposal.map) => None,
            SyncMessage::Accept(proposal) if acceptor.may_accept(proposal.ballot) => {
                let ballot = proposal.ballot;
                self.pledge();
                self.state.sync.acceptor = Acceptor { promised: ballot, accepted: Some(proposal) };
                Some(SyncMessage::Accepted(ballot))
            }
            _ => Some(SyncMessage::Outbid(acceptor.promised)),
        }
    }

    pub(super) fn is_next_map(&self, map: &ShardMap) -> bool {
        let own = self.state.map();
        map.version == own.version + 1 && (own.version == 0 || own.origin == map.origin)
    }

    /// Whether a primary without a set may have been replaced in an election that no map tells of. It must not enter a set.
    fn may_be_replaced_without_map(&self, now: Now, index: NodeIndex) -> bool {
        let node = self.state.node(index);
        let is_backed = |replica: NodeIndex| self.state.node(replica).contact.backed_until_ms > now.ms;
        node.is_primary()
            && self.state.map().led_by(&node.id).is_none()
            && self.state.map().shard(&node.shard).is_none()
            && (self.state.replicas_of(index).any(is_backed)
                || self.state.indexes().any(|other| self.has_replaced(other, index)))
    }

    fn count_answer(&mut self, now: Now, voter: HexId, answer: SyncMessage) {
        let proposer = &mut self.sync.proposer;
        let Some(round) = &mut proposer.round else { return };
        match answer {
            SyncMessage::Promise(promise) => {
                let has_quorum = round.count_promise(voter, promise);
                if has_quorum {
                    self.propose(now);
                }
            }
            SyncMessage::Accepted(ballot) => {
                if let Some(map) = round.count_acceptance(voter, ballot)
                    && self.may_carry_out(Intention::LearnMap { map: map.clone(), from: None })
                {
                    self.announce_map(now, map);
                }
            }
            SyncMessage::Outbid(ballot) if ballot >= round.ballot => {
                (proposer.round, proposer.ballot) = (None, ballot);
                proposer.until_ms = now.ms + self.random.below(BACKOFF_MS << proposer.rounds_count.min(6));
            }
            _ => {}
        }
    }

    /// A quorum has promised. Asks it to accept a map.
    fn propose(&mut self, now: Now) {
        let binding = self.sync.proposer.round.as_ref().and_then(|round| round.binding_map().cloned());
        let Some(map) = binding.or_else(|| self.wanted_map(now)) else { return self.sync.proposer.give_up_round() };
        self.note_proposal(&map);
        let SyncState { proposer: Proposer { round: Some(round), proposed, .. }, .. } = &mut self.sync else { return };
        *proposed = map.version;
        round.propose(map.clone());
        let ballot = round.ballot;
        self.ask_voters(now, SyncMessage::Accept(Proposal { ballot, map }));
    }

    /// Takes a chosen map, and tells all nodes.
    pub(super) fn announce_map(&mut self, now: Now, map: ShardMap) {
        let (version, body) = (map.version, Body::Sync(Box::new(SyncMessage::Map(map.clone()))));
        self.learn_map(now, map);
        let message = Message { header: self.header(), body };
        self.broadcast(&message, |machine, index| machine.state.node(index).contact.sync.is_some());
        let connected = self.state.nodes.iter_mut().filter(|node| node.is_connected);
        connected.filter_map(|node| node.contact.sync.as_mut()).for_each(|sync| sync.told = (version, now.ms));
    }

    // ---- packets -----------------------------------------------------------------------------------------------------

    /// Handles a message of another member.
    pub(super) fn handle_sync_message(
        &mut self,
        now: Now,
        (link, sender): (LinkId, NodeIndex),
        header: &Header,
        message: SyncMessage,
    ) {
        let is_same_version = header.kin.is_some_and(|kin| kin.map_version == self.state.map().version);
        match message {
            SyncMessage::Map(map) if self.is_later_map(&map) => {
                if self.may_carry_out(Intention::LearnMap { map: map.clone(), from: Some(header.sender) }) {
                    self.learn_map(now, map);
                }
            }
            SyncMessage::Prepare(_) | SyncMessage::Accept(_) if self.is_early(header) => {
                self.keep_early(link, header, message)
            }
            SyncMessage::AskLease { .. } if self.is_early(header) && self.state.myself().primary != Some(sender) => {
                self.keep_early(link, header, message);
            }
            // Its sender has brought a map from another cluster, and needs this one's although the version is lower.
            SyncMessage::Map(map) if map.version > self.state.map().version && self.state.map().version > 0 => {
                self.send(link, Body::Sync(Box::new(SyncMessage::Map(self.state.map().clone()))));
            }
            SyncMessage::AskLease { asked_ms, for_ms } => self.grant_lease(now, (link, sender), asked_ms, for_ms),
            SyncMessage::GrantLease { asked_ms, for_ms, copy } => {
                self.take_lease(Member { node: header.sender, copy }, asked_ms.min(now.ms), for_ms);
            }
            SyncMessage::TakeOver if self.state.is_in_group() => _ = self.take_over_by_order(now),
            SyncMessage::Map(_) | SyncMessage::Version | SyncMessage::TakeOver => {}
            _ if !is_same_version => {}
            SyncMessage::Prepare(_) | SyncMessage::Accept(_) => {
                if let Some(answer) = self.vote_on_map(now, sender, message) {
                    self.send(link, Body::Sync(Box::new(answer)));
                }
            }
            SyncMessage::Promise(_) | SyncMessage::Accepted(_) | SyncMessage::Outbid(_) => {
                self.count_answer(now, header.sender, message);
            }
        }
    }

    /// Whether a chosen map replaces this node's. One of another origin does only if it alone names known nodes.
    pub(super) fn is_later_map(&self, map: &ShardMap) -> bool {
        let own = self.state.map();
        match (own.origin == map.origin, map.is_on()) {
            _ if map.is_group() != self.state.is_in_group() => false,
            (true, _) => map.version > own.version,
            _ if map.is_group() => !own.is_group(),
            (false, true) => self.knows_members_of(map) && !self.knows_members_of(own),
            (false, false) => !self.knows_members_of(own) && map.version > own.version,
        }
    }

    /// Sends the map to a node that has an older one, or shows a node with a newer one that this node needs it.
    pub(super) fn tell_version(&mut self, now: Now, link: LinkId, index: NodeIndex) {
        let version = self.state.map().version;
        let Some(sync) = self.state.node_mut(index).contact.sync.as_mut().filter(|sync| sync.version != version) else {
            return;
        };
        if sync.told.0 == version && now.ms < sync.told.1 + TELL_AGAIN_MS && sync.told.1 != 0 {
            return;
        }
        sync.told = (version, now.ms);
        let is_behind = sync.version < version;
        let message = if is_behind { SyncMessage::Map(self.state.map().clone()) } else { SyncMessage::Version };
        self.send(link, Body::Sync(Box::new(message)));
    }
}
