//! The part `consensus`: changes of the shard map. Which one this node wants, and the rounds in which the voters choose one.
//!
//! A wish is never stored as a map. It is worked out anew from the latest version, so each change holds only if its
//! conditions hold in the version right before it.

use super::storing::Intention;
use super::{Action, LinkId, Machine, Now, failover, group, in_sync, ownership, peers, storing};
use crate::base::hex::HexId;
use crate::base::leadership::Files;
use crate::base::member::{CopyId, Member};
use crate::base::slot::SLOTS_COUNT;
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::state::ClusterState;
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

/// This node's part in the changes of the map. Its votes as an acceptor are in nodes.conf, and so in the `ClusterState`.
#[derive(Clone, Debug, Default)]
pub(super) struct Consensus {
    proposer: Proposer,
    /// Until when this node tries to lead at an operator's order, whatever is lost. In monotonic milliseconds.
    override_until_ms: u64,
    /// When this node last answered a request as a voter. In monotonic milliseconds.
    voted_ms: u64,
    /// A map has been learned in this step.
    is_map_new: bool,
}

/// What is restored with the map if nodes.conf cannot be written.
#[derive(Clone)]
pub(super) struct Undo {
    override_until_ms: u64,
}

impl Consensus {
    pub(super) fn new(state: &ClusterState) -> Consensus {
        // The last process may have proposed the next version.
        let proposer = Proposer { proposed: state.map().version + 1, ..Proposer::default() };
        Consensus { proposer, ..Consensus::default() }
    }

    pub(super) fn undo(&self) -> Undo {
        Undo { override_until_ms: self.override_until_ms }
    }

    /// No packet of the step has left, and its votes do not count.
    pub(super) fn restore(&mut self, undo: Undo) {
        self.override_until_ms = undo.override_until_ms;
        self.proposer.give_up_round();
    }

    /// The latest version that this node may have proposed.
    pub(super) fn proposed_version(&self) -> Version {
        self.proposer.proposed
    }

    pub(super) fn give_up_round(&mut self) {
        self.proposer.give_up_round();
    }

    /// An operator's order to lead has been carried out.
    pub(super) fn end_override(&mut self) {
        self.override_until_ms = 0;
    }
}

/// This node as a proposer.
#[derive(Clone, Debug, Default)]
struct Proposer {
    round: Option<Round>,
    /// When the round is given up or, without one, when the next may begin. In monotonic milliseconds.
    until_ms: u64,
    /// The rounds at the next version so far, and the highest ballot that was seen for it.
    rounds_count: u32,
    ballot: Ballot,
    /// The latest version that this node may have proposed. While the map is older, that proposal may still be chosen.
    proposed: Version,
}

impl Proposer {
    /// A new version is known, so all rounds for it are over.
    fn begin_next_version(&mut self) {
        *self = Proposer { proposed: self.proposed, ..Proposer::default() };
    }

    fn give_up_round(&mut self) {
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

// ---- wishes ---------------------------------------------------------------------------------------------------------

/// The next version as this node wants it, or `None` if it wants no change.
fn wanted_map(machine: &Machine, now: Now) -> Option<ShardMap> {
    match machine.state.is_in_group() {
        true if !machine.state.map().is_group() => machine.group.founding_map(&machine.state),
        true => wanted_shards(machine, now).or_else(|| group::wanted_voters(&machine.state, now)),
        false => wanted_shards(machine, now),
    }
}

/// The next version with the change that this node wants for `replication-mode sync`.
fn wanted_shards(machine: &Machine, now: Now) -> Option<ShardMap> {
    let map = machine.state.map();
    if !map.is_on() {
        return first_map(&machine.state);
    }
    if is_unwanted(&machine.state) {
        return map.next().map(|next| ShardMap { shards: Vec::new(), ..next });
    }
    let version = map.version + 1;
    let wanted = wanted_takeover(machine, now, version).or_else(|| in_sync::wanted_set(machine, now, version));
    let is_needless = |shard: &Shard| {
        let Member { node, .. } = shard.primary();
        let is_left = node == machine.state.myself().id
            && (machine.state.own_set().is_none() || !machine.in_sync.expects_slots());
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
    next.shards.retain(|shard| !shard.slots.is_empty() || machine.state.find(&shard.primary().node).is_some());
    Some(next)
}

/// The map that turns the mode on. It only names the voters. The owner of the first slot proposes it.
fn first_map(state: &ClusterState) -> Option<ShardMap> {
    let is_first = state.settings.wants_sync && state.owners[0] == NodeIndex::MYSELF.0;
    if !is_first || sync_obstacle(state).is_some() {
        return None;
    }
    let mut map = state.map().next()?;
    if map.origin == CopyId::NONE {
        map.origin = state.sync.copy;
    }
    for node in state.nodes() {
        let members = vec![Member { node: node.id, copy: CopyId::NONE }];
        let shard =
            |slots| Shard { id: node.shard, version: map.version, since_s: 0, members, reserves: Vec::new(), slots };
        map.shards.extend(node.slots.clone().map(shard));
    }
    Some(map)
}

/// Why the mode cannot be turned on now.
pub(super) fn sync_obstacle(state: &ClusterState) -> Option<SyncObstacle> {
    let owners = || state.nodes().iter().filter(|node| node.slots_count() > 0);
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
fn is_unwanted(state: &ClusterState) -> bool {
    let (map, myself) = (state.map(), state.myself());
    let agrees = |member: &Member| {
        let has_async = |node: &ClusterNode| node.is_myself() || node.contact.sync.is_some_and(|own| !own.is_wanted);
        state.find(&member.node).is_none_or(|index| has_async(state.node(index)))
    };
    let mut proposers = map.shards.iter().filter(|shard| !shard.slots.is_empty()).map(|shard| shard.primary().node);
    !state.settings.wants_sync
        && proposers.find(|id| state.find(id).is_some()) == Some(myself.id)
        && map.members().all(agrees)
}

/// This node's shard with this node as its primary: if it has been elected, if an operator has ordered that, or if the
/// map names a primary that this node has forgotten. A proposal can be chosen after its author was removed.
fn wanted_takeover(machine: &Machine, now: Now, version: Version) -> Option<Shard> {
    if machine.consensus.override_until_ms > now.ms {
        return shard_of_own(&machine.state, version);
    }
    let replaced = machine.state.primary_id().filter(|_| machine.failover.is_elected());
    let Some(shard) = machine.state.shard_set() else {
        return replaced.and_then(|_| shard_of_own(&machine.state, version));
    };
    let stands_back =
        machine.failover.is_leaving() || machine.state.myself().is_replica() && machine.state.settings.no_failover;
    let is_orphaned = !shard.slots.is_empty() && machine.state.find(&shard.primary().node).is_none();
    let is_due = replaced == Some(shard.primary().node) || is_orphaned && !stands_back;
    (is_due && machine.data.may_be_elected(&machine.state).is_ok()).then(|| {
        let own = machine.state.own_member();
        let others = shard.members.iter().copied().filter(|member| *member != own);
        Shard { version, members: std::iter::once(own).chain(others).collect(), reserves: Vec::new(), ..shard.clone() }
    })
}

/// This node's shard with a new set, whose only member is this node. `None` if its slots are another set's.
pub(super) fn shard_of_own(state: &ClusterState, version: Version) -> Option<Shard> {
    let slots = match state.shard_set() {
        Some(shard) => shard.slots.clone(),
        None => {
            let leader = state.node(state.leader_of(NodeIndex::MYSELF)?);
            let slots = leader.slots.clone().unwrap_or_default();
            (!slots.overlaps(&state.map().governed_slots())).then_some(slots)?
        }
    };
    Some(Shard {
        id: state.myself().shard,
        version,
        since_s: 0,
        members: vec![state.own_member()],
        reserves: Vec::new(),
        slots,
    })
}

/// Lets this node lead its shard with the data that it has. With `asks_voters` a majority must store that.
pub(super) fn override_set(machine: &mut Machine, now: Now, asks_voters: bool) {
    tracing::warn!("Taking over with this node's data, whatever acknowledged writes they lack (user request).");
    if asks_voters {
        machine.consensus.override_until_ms = now.ms + machine.state.settings.manual_failover_ms;
    } else if let Some(shard) = shard_of_own(&machine.state, 0) {
        force_shard(machine, now, |version| Shard { version, ..shard });
    }
}

/// Makes a map with this shard the latest one, without asking the voters. Writes may be lost by that.
fn force_shard(machine: &mut Machine, now: Now, shard: impl FnOnce(Version) -> Shard) {
    force_map(machine, now, |map| map.put(shard(map.version)));
}

/// Changes the map and makes it the latest one, without asking the voters.
pub(super) fn force_map(machine: &mut Machine, now: Now, change: impl FnOnce(&mut ShardMap)) {
    let stride = FORCED_STRIDE + machine.random.below(FORCED_STRIDE.into()) as Version;
    let mut map = machine.state.map().clone();
    map.version = map.version.saturating_add(stride).min(VERSION_MAX);
    change(&mut map);
    announce_map(machine, now, map);
}

// ---- rounds ---------------------------------------------------------------------------------------------------------

/// Begins a round if this node wants a change.
pub(super) fn tend_map(machine: &mut Machine, now: Now) {
    if now.ms < machine.consensus.proposer.until_ms || machine.storing.awaits_disk() {
        return;
    }
    machine.consensus.proposer.give_up_round();
    let Some(wanted) = wanted_map(machine, now).or_else(|| abandoned_map(machine, now)) else { return };
    // No earlier version names the voters of the first. Two proposers may see other ones, so all must agree.
    let is_first = machine.state.map().voters().next().is_none();
    let voters: Vec<HexId> = if is_first { &wanted } else { machine.state.map() }.voters().collect();
    let quorum = if is_first { voters.len() } else { voters.len() / 2 + 1 };
    let (timeout_ms, proposer) = (machine.state.timeout_ms(), &mut machine.consensus.proposer);
    proposer.ballot = proposer.ballot.max(machine.state.sync.acceptor.promised).saturating_add(1);
    proposer.until_ms = now.ms + (ROUND_MIN_MS << proposer.rounds_count.min(8)).min(timeout_ms.max(ROUND_MIN_MS));
    proposer.rounds_count += 1;
    let ballot = proposer.ballot;
    proposer.round = Some(Round::new(ballot, voters, quorum));
    ask_voters(machine, now, SyncMessage::Prepare(ballot));
}

/// The map that this voter has accepted, if it adds a replica to a set and its proposer has gone silent. It may be chosen
/// already. If nobody finished the round, that member would never learn that it can take over.
fn abandoned_map(machine: &Machine, now: Now) -> Option<ShardMap> {
    let (own, accepted) = (machine.state.map(), &machine.state.sync.acceptor.accepted.as_ref()?.map);
    let is_silent = now.ms >= machine.consensus.voted_ms + (machine.state.timeout_ms() / 2).max(2 * ROUND_MIN_MS);
    let mut replicas = accepted.shards.iter().flat_map(|shard| &shard.members[1..]);
    let mut has_new_member = || replicas.any(|new| own.members().all(|old| old != new));
    (own.is_on() && is_silent && has_new_member()).then(|| accepted.clone())
}

/// Sends a request to the voters of the round. This node answers it last, if it is one of them.
fn ask_voters(machine: &mut Machine, now: Now, request: SyncMessage) {
    let voters = machine.consensus.proposer.round.iter().flat_map(|round| &round.voters);
    let voters: Vec<NodeIndex> = voters.filter_map(|id| machine.state.find(id)).collect();
    for voter in &voters {
        let contact = &machine.state.node(*voter).contact;
        if let (Some(link), Some(_)) = (contact.link, contact.sync) {
            tell_version(machine, now, link, *voter);
            peers::send(machine, link, Body::Sync(Box::new(request.clone())));
        }
    }
    if voters.contains(&NodeIndex::MYSELF)
        && let Some(answer) = vote_on_map(machine, now, NodeIndex::MYSELF, request)
    {
        count_answer(machine, now, machine.state.myself().id, answer);
    }
}

/// Answers a request of a proposer that has the same version as this node.
fn vote_on_map(machine: &mut Machine, now: Now, proposer: NodeIndex, request: SyncMessage) -> Option<SyncMessage> {
    machine.consensus.voted_ms = now.ms;
    let acceptor = &machine.state.sync.acceptor;
    match request {
        SyncMessage::Prepare(_) if may_be_replaced_without_map(&machine.state, now, proposer) => None,
        SyncMessage::Prepare(ballot) if acceptor.may_promise(ballot) => {
            storing::pledge(machine);
            machine.state.sync.acceptor.promised = ballot;
            Some(SyncMessage::Promise(machine.state.sync.acceptor.clone()))
        }
        SyncMessage::Accept(proposal) if !is_next_map(&machine.state, &proposal.map) => None,
        SyncMessage::Accept(proposal) if acceptor.may_accept(proposal.ballot) => {
            let ballot = proposal.ballot;
            storing::pledge(machine);
            machine.state.sync.acceptor = Acceptor { promised: ballot, accepted: Some(proposal) };
            Some(SyncMessage::Accepted(ballot))
        }
        _ => Some(SyncMessage::Outbid(acceptor.promised)),
    }
}

pub(super) fn is_next_map(state: &ClusterState, map: &ShardMap) -> bool {
    let own = state.map();
    map.version == own.version + 1 && (own.version == 0 || own.origin == map.origin)
}

/// Whether a primary without a set may have been replaced in an election that no map tells of. It must not enter a set.
fn may_be_replaced_without_map(state: &ClusterState, now: Now, index: NodeIndex) -> bool {
    let node = state.node(index);
    let is_backed = |replica: NodeIndex| state.node(replica).contact.backed_until_ms > now.ms;
    node.is_primary()
        && state.map().led_by(&node.id).is_none()
        && state.map().shard(&node.shard).is_none()
        && (state.replicas_of(index).any(is_backed)
            || state.indexes().any(|other| ownership::has_replaced(state, other, index)))
}

fn count_answer(machine: &mut Machine, now: Now, voter: HexId, answer: SyncMessage) {
    let proposer = &mut machine.consensus.proposer;
    let Some(round) = &mut proposer.round else { return };
    match answer {
        SyncMessage::Promise(promise) => {
            let has_quorum = round.count_promise(voter, promise);
            if has_quorum {
                propose(machine, now);
            }
        }
        SyncMessage::Accepted(ballot) => {
            if let Some(map) = round.count_acceptance(voter, ballot)
                && machine.storing.may_carry_out(Intention::LearnMap { map: map.clone(), from: None })
            {
                announce_map(machine, now, map);
            }
        }
        SyncMessage::Outbid(ballot) if ballot >= round.ballot => {
            (proposer.round, proposer.ballot) = (None, ballot);
            proposer.until_ms = now.ms + machine.random.below(BACKOFF_MS << proposer.rounds_count.min(6));
        }
        _ => {}
    }
}

/// A quorum has promised. Asks it to accept a map.
fn propose(machine: &mut Machine, now: Now) {
    let binding = machine.consensus.proposer.round.as_ref().and_then(|round| round.binding_map().cloned());
    let Some(map) = binding.or_else(|| wanted_map(machine, now)) else {
        return machine.consensus.proposer.give_up_round();
    };
    machine.in_sync.note_proposal(&machine.state, &map);
    let Proposer { round: Some(round), proposed, .. } = &mut machine.consensus.proposer else { return };
    *proposed = map.version;
    round.propose(map.clone());
    let ballot = round.ballot;
    ask_voters(machine, now, SyncMessage::Accept(Proposal { ballot, map }));
}

/// Takes a chosen map, and tells all nodes.
pub(super) fn announce_map(machine: &mut Machine, now: Now, map: ShardMap) {
    let (version, body) = (map.version, Body::Sync(Box::new(SyncMessage::Map(map.clone()))));
    learn_map(machine, now, map);
    let message = Message { header: peers::header(machine), body };
    peers::broadcast(machine, &message, |machine, index| machine.state.node(index).contact.sync.is_some());
    let connected = machine.state.nodes.iter_mut().filter(|node| node.is_connected);
    connected.filter_map(|node| node.contact.sync.as_mut()).for_each(|sync| sync.told = (version, now.ms));
}

// ---- packets and chosen maps ----------------------------------------------------------------------------------------

/// Handles a message of another member.
pub(super) fn handle_sync_message(
    machine: &mut Machine,
    now: Now,
    (link, sender): (LinkId, NodeIndex),
    header: &Header,
    message: SyncMessage,
) {
    let is_same_version = header.kin.is_some_and(|kin| kin.map_version == machine.state.map().version);
    match message {
        SyncMessage::Map(map) if is_later_map(&machine.state, &map) => {
            if machine.storing.may_carry_out(Intention::LearnMap { map: map.clone(), from: Some(header.sender) }) {
                learn_map(machine, now, map);
            }
        }
        SyncMessage::Prepare(_) | SyncMessage::Accept(_) if machine.storing.is_early(header) => {
            machine.storing.keep_early(&machine.state, link, header, message)
        }
        SyncMessage::AskLease { .. }
            if machine.storing.is_early(header) && machine.state.myself().primary != Some(sender) =>
        {
            machine.storing.keep_early(&machine.state, link, header, message);
        }
        // Its sender has brought a map from another cluster, and needs this one's although the version is lower.
        SyncMessage::Map(map) if map.version > machine.state.map().version && machine.state.map().version > 0 => {
            peers::send(machine, link, Body::Sync(Box::new(SyncMessage::Map(machine.state.map().clone()))));
        }
        SyncMessage::AskLease { asked_ms, for_ms } => {
            in_sync::grant_lease(machine, now, (link, sender), asked_ms, for_ms)
        }
        SyncMessage::GrantLease { asked_ms, for_ms, copy } => {
            machine.in_sync.take_lease(Member { node: header.sender, copy }, asked_ms.min(now.ms), for_ms);
        }
        SyncMessage::TakeOver => failover::handle_takeover_order(machine, now, sender),
        SyncMessage::DeletedUsers(text) => group::merge_deletions(&mut machine.state, &mut machine.outbox, &text),
        SyncMessage::Map(_) | SyncMessage::Version => {}
        _ if !is_same_version => {}
        SyncMessage::AskConfirmation(asked_ms) => {
            if in_sync::can_confirm(&machine.state) {
                peers::send(machine, link, Body::Sync(Box::new(SyncMessage::Confirmation(asked_ms))));
            }
        }
        SyncMessage::Confirmation(asked_ms) => {
            machine.in_sync.count_confirmation(&machine.state, header.sender, asked_ms.min(now.ms));
        }
        SyncMessage::Prepare(_) | SyncMessage::Accept(_) => {
            if let Some(answer) = vote_on_map(machine, now, sender, message) {
                peers::send(machine, link, Body::Sync(Box::new(answer)));
            }
        }
        SyncMessage::Promise(_) | SyncMessage::Accepted(_) | SyncMessage::Outbid(_) => {
            count_answer(machine, now, header.sender, message);
        }
    }
}

/// Whether a chosen map replaces this node's. One of another origin does only if it alone names known nodes.
pub(super) fn is_later_map(state: &ClusterState, map: &ShardMap) -> bool {
    let own = state.map();
    match (own.origin == map.origin, map.is_on()) {
        _ if map.is_group() != state.is_in_group() => false,
        (true, _) => map.version > own.version,
        _ if map.is_group() => !own.is_group(),
        (false, true) => ownership::knows_members_of(state, map) && !ownership::knows_members_of(state, own),
        (false, false) => !ownership::knows_members_of(state, own) && map.version > own.version,
    }
}

/// Sends the map to a node that has an older one, or shows a node with a newer one that this node needs it.
pub(super) fn tell_version(machine: &mut Machine, now: Now, link: LinkId, index: NodeIndex) {
    let version = machine.state.map().version;
    let Some(sync) = machine.state.node_mut(index).contact.sync.as_mut().filter(|sync| sync.version != version) else {
        return;
    };
    if sync.told.0 == version && now.ms < sync.told.1 + TELL_AGAIN_MS && sync.told.1 != 0 {
        return;
    }
    sync.told = (version, now.ms);
    let is_behind = sync.version < version;
    let message = if is_behind { SyncMessage::Map(machine.state.map().clone()) } else { SyncMessage::Version };
    peers::send(machine, link, Body::Sync(Box::new(message)));
}

/// Takes over a map with a higher version. It is on the disk before this node acts on it.
pub(super) fn learn_map(machine: &mut Machine, now: Now, map: ShardMap) {
    storing::keep_copy(machine);
    let led = machine.state.own_set().filter(|_| !machine.failover.has_lost_data(&machine.state)).cloned();
    let has_lost_data = machine.state.own_set().is_some() && machine.failover.has_lost_data(&machine.state);
    let before = std::mem::replace(&mut machine.state.sync.map, map);
    if before.origin != machine.state.map().origin {
        machine.consensus.proposer.proposed = 0;
    }
    if has_lost_data && !machine.state.map().is_on() {
        // No set keeps its replicas from copying it any more.
        failover::look_for_newer_data(machine, now, machine.data.files().unwrap_or(Files::Incomplete(None)));
    }
    machine.state.sync.acceptor = Acceptor::default();
    machine.consensus.proposer.begin_next_version();
    machine.consensus.is_map_new = true;
    if before.is_on() != machine.state.map().is_on() {
        tracing::info!("The cluster replicates {}.", if before.is_on() { "asynchronously" } else { "synchronously" });
        machine.outbox.has_news = true;
    }
    // Only a map that no voter has chosen can go back. Its author has not known of this shard's last change.
    let is_older = |led: &Shard| machine.state.shard_set().is_some_and(|shard| shard.version < led.version);
    if let Some(led) = led.filter(is_older) {
        return force_shard(machine, now, |_| led);
    }
    ownership::apply_map(machine, now, &before);
    group::note_new_voters(machine, &before);
    in_sync::note_new_set(machine, now, &before);
    machine.outbox.changed();
}

/// Tells the runtime of a new map, after the roles that follow from it.
pub(super) fn report_new_map(machine: &mut Machine) {
    if std::mem::take(&mut machine.consensus.is_map_new) {
        machine.outbox.actions.push(Action::MapChanged);
    }
}
