//! The part `consensus`: changes of the shard map. Which one this node wants, and the rounds in which the voters choose one.
//!
//! A wish is never stored as a map. It is worked out anew from the latest version, so each change holds only if its
//! conditions hold in the version right before it.
//!
//! A round has no deadline while it waits for disks (`waits`). Its proposer says PROPOSING meanwhile, and its voters refuse
//! other proposers. Otherwise each would outbid the other before any answer is stored.

use super::group::GroupState;
use super::in_sync::{SyncState, shard_of_own, sync_obstacle};
use super::outbox::Effect;
use super::scope::{Reader, Scope};
use super::storing::Intention;
use super::waits::{DiskWaits, NOTICE_MS, round_trip_ms};
use super::{Action, LinkId, Now, group, in_sync, ownership};
use crate::base::hex::HexId;
use crate::base::member::{CopyId, Member};
use crate::base::slot::Slot;
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::consensus::{Acceptor, Ballot, Proposal, Round};
use crate::cluster::sync::map::{Shard, ShardMap, Version};
use crate::cluster::sync::message::SyncMessage;

/// The first round at a version may take so long, and each later one twice as long, up to the node timeout.
const ROUND_MIN_MS: u64 = 200;
/// Slow links give a round the time of so many round trips. It needs two.
const ROUND_TRIPS_COUNT: u64 = 3;
/// A proposer that was outbid waits up to so long, and twice as long after each further round.
const BACKOFF_MS: u64 = 25;
/// A node that has another version is told this node's at most so often.
const TELL_AGAIN_MS: u64 = 200;
/// This node's part in the changes of the map. Its votes as an acceptor are in nodes.conf, and so in the `ClusterState`.
#[derive(Clone, Debug, Default)]
pub(super) struct Consensus {
    proposer: Proposer,
    /// Until when this node tries to lead at an operator's order, whatever is lost. In monotonic milliseconds.
    override_until_ms: u64,
    /// When this node last answered a request as a voter. In monotonic milliseconds.
    voted_ms: u64,
    /// The proposer whose request it has last granted, and until when that one's round counts as under way.
    backed: Option<HexId>,
    backed_until_ms: u64,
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
        self.give_up_round();
    }

    /// The latest version that this node may have proposed.
    pub(super) fn proposed_version(&self) -> Version {
        self.proposer.proposed
    }

    pub(super) fn give_up_round(&mut self) {
        self.proposer.round = None;
    }

    /// Whether the last round, the pause after it, and the round of any other proposer are over.
    pub(super) fn may_begin_round(&self, now: Now, waits: &DiskWaits) -> bool {
        let is_under_way = self.proposer.round.is_some() && waits.is_waiting(now.ms);
        now.ms >= self.proposer.until_ms.max(self.backed_until_ms) && !is_under_way
    }

    /// A proposer says that its round waits for disks.
    pub(super) fn note_proposing(&mut self, state: &ClusterState, now: Now, proposer: HexId) {
        if self.backed == Some(proposer) {
            self.voted_ms = now.ms;
            self.backed_until_ms = now.ms + NOTICE_MS + round_trip_ms(state);
        }
    }

    /// The map that a voter of this round has accepted before. No other may be proposed then.
    pub(super) fn binding_map(&self) -> Option<ShardMap> {
        self.proposer.round.as_ref()?.binding_map().cloned()
    }

    /// At an operator's order, this node tries to lead until this monotonic time, whatever is lost.
    pub(super) fn begin_override(&mut self, until_ms: u64) {
        self.override_until_ms = until_ms;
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
}

// ---- wishes ---------------------------------------------------------------------------------------------------------

/// The next version as this node wants it, or `None` if it wants no change.
pub(super) fn wanted_map(
    reader: Reader<'_, Consensus>,
    sets: Reader<'_, SyncState>,
    group: &GroupState,
    now: Now,
) -> Option<ShardMap> {
    match reader.state.is_in_group() {
        true if !reader.state.map().is_group() => group.founding_map(reader.state),
        true => wanted_shards(reader, sets, now).or_else(|| group::wanted_voters(reader.state, now)),
        false => wanted_shards(reader, sets, now),
    }
}

/// The next version with the change that this node wants for `replication-mode sync`.
fn wanted_shards(reader: Reader<'_, Consensus>, sets: Reader<'_, SyncState>, now: Now) -> Option<ShardMap> {
    let map = reader.state.map();
    if !map.is_on() {
        return first_map(reader.state);
    }
    if is_unwanted(reader.state) {
        return map.next().map(|next| ShardMap { shards: Vec::new(), ..next });
    }
    let version = map.version + 1;
    let wanted = wanted_takeover(reader, now, version).or_else(|| in_sync::wanted_set(sets, now, version));
    let is_needless = |shard: &Shard| {
        let Member { node, .. } = shard.primary();
        let is_left =
            node == reader.state.myself().id && (reader.state.own_set().is_none() || !sets.own.expects_slots());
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
    next.shards.retain(|shard| !shard.slots.is_empty() || reader.state.find(&shard.primary().node).is_some());
    Some(next)
}

/// The map that turns the mode on. It only names the voters. The owner of the first slot proposes it.
fn first_map(state: &ClusterState) -> Option<ShardMap> {
    let is_first = state.settings.wants_sync && state.owner(Slot::new(0)) == Some(NodeIndex::MYSELF);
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
        map.shards.extend(node.cloned_slots().map(shard));
    }
    Some(map)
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
fn wanted_takeover(reader: Reader<'_, Consensus>, now: Now, version: Version) -> Option<Shard> {
    if reader.own.override_until_ms > now.ms {
        return shard_of_own(reader.state, version);
    }
    let replaced = reader.state.primary_id().filter(|_| reader.others.is_elected);
    let Some(shard) = reader.state.shard_set() else {
        return replaced.and_then(|_| shard_of_own(reader.state, version));
    };
    let stands_back =
        reader.others.is_leaving || reader.state.myself().is_replica() && reader.state.settings.no_failover;
    let is_orphaned = !shard.slots.is_empty() && reader.state.find(&shard.primary().node).is_none();
    let is_due = replaced == Some(shard.primary().node) || is_orphaned && !stands_back;
    (is_due && reader.others.data.may_be_elected(reader.state).is_ok()).then(|| {
        let own = reader.state.own_member();
        let others = shard.members.iter().copied().filter(|member| *member != own);
        Shard { version, members: std::iter::once(own).chain(others).collect(), reserves: Vec::new(), ..shard.clone() }
    })
}

// ---- rounds ---------------------------------------------------------------------------------------------------------

/// Begins a round if this node has a `wanted` map, or must finish the round of a silent proposer.
pub(super) fn begin_round(scope: &mut Scope<'_, Consensus>, now: Now, wanted: Option<ShardMap>) {
    scope.own.give_up_round();
    let Some(wanted) = wanted.or_else(|| abandoned_map(scope.reader(), now)) else { return };
    // No earlier version names the voters of the first. Two proposers may see other ones, so all must agree.
    let is_first = scope.state.map().voters().next().is_none();
    let voters: Vec<HexId> = if is_first { &wanted } else { scope.state.map() }.voters().collect();
    let quorum = if is_first { voters.len() } else { voters.len() / 2 + 1 };
    let (timeout_ms, proposer) = (scope.state.timeout_ms(), &mut scope.own.proposer);
    proposer.ballot = proposer.ballot.max(scope.state.sync.acceptor.promised).saturating_add(1);
    let lasts_ms = (ROUND_MIN_MS << proposer.rounds_count.min(8)).min(timeout_ms.max(ROUND_MIN_MS));
    proposer.until_ms = now.ms + lasts_ms.max(ROUND_TRIPS_COUNT * round_trip_ms(scope.state));
    proposer.rounds_count += 1;
    let ballot = proposer.ballot;
    proposer.round = Some(Round::new(ballot, voters, quorum));
    ask_voters(scope, now, SyncMessage::Prepare(ballot));
}

/// Periodic work: moves the deadlines by the time that was spent waiting for disks, and tells the other nodes of a round.
pub(super) fn excuse(scope: &mut Scope<'_, Consensus>, now: Now, excused_ms: u64) {
    if excused_ms == 0 {
        return;
    }
    let Consensus { proposer, override_until_ms, .. } = &mut *scope.own;
    for until_ms in [&mut proposer.until_ms, override_until_ms] {
        if *until_ms > now.ms.saturating_sub(excused_ms) {
            *until_ms += excused_ms;
        }
    }
    if proposer.round.is_none() {
        return;
    }
    proposer.until_ms = proposer.until_ms.max(now.ms + ROUND_MIN_MS + round_trip_ms(scope.state));
    scope.own.note_proposing(scope.state, now, scope.state.myself().id);
    scope.broadcast(Body::Sync(Box::new(SyncMessage::Proposing)), &|node| node.contact.sync.is_some());
}

/// The map that this voter has accepted, if it adds a replica to a set and its proposer has gone silent. It may be chosen
/// already. If nobody finished the round, that member would never learn that it can take over.
fn abandoned_map(reader: Reader<'_, Consensus>, now: Now) -> Option<ShardMap> {
    let (own, accepted) = (reader.state.map(), &reader.state.sync.acceptor.accepted.as_ref()?.map);
    let is_silent = now.ms >= reader.own.voted_ms + (reader.state.timeout_ms() / 2).max(2 * ROUND_MIN_MS);
    let mut replicas = accepted.shards.iter().flat_map(|shard| &shard.members[1..]);
    let mut has_new_member = || replicas.any(|new| own.members().all(|old| old != new));
    (own.is_on() && is_silent && has_new_member()).then(|| accepted.clone())
}

/// Sends a request to the voters of the round. This node answers it last, if it is one of them, so that the request does
/// not wait until its own vote is stored.
fn ask_voters(scope: &mut Scope<'_, Consensus>, now: Now, request: SyncMessage) {
    let voters = scope.own.proposer.round.iter().flat_map(|round| &round.voters);
    let voters: Vec<NodeIndex> = voters.filter_map(|id| scope.state.find(id)).collect();
    for voter in &voters {
        let contact = &scope.state.node(*voter).contact;
        if let (Some(link), Some(_)) = (contact.link, contact.sync) {
            tell_version(scope, now, link, *voter);
            scope.send(link, Body::Sync(Box::new(request.clone())));
        }
    }
    if voters.contains(&NodeIndex::MYSELF)
        && let Some(answer) = vote_on_map(scope, now, NodeIndex::MYSELF, request)
    {
        count_answer(scope, now, scope.state.myself().id, answer);
    }
}

/// Answers the request of a proposer that has the same version as this node.
pub(super) fn answer_proposer(
    scope: &mut Scope<'_, Consensus>,
    now: Now,
    (link, sender): (LinkId, NodeIndex),
    request: SyncMessage,
) {
    if let Some(answer) = vote_on_map(scope, now, sender, request) {
        scope.send(link, Body::Sync(Box::new(answer)));
    }
}

/// This voter's answer to a request, if it gives one.
fn vote_on_map(
    scope: &mut Scope<'_, Consensus>,
    now: Now,
    proposer: NodeIndex,
    request: SyncMessage,
) -> Option<SyncMessage> {
    scope.own.voted_ms = now.ms;
    let id = scope.state.node(proposer).id;
    let is_storing_answer = scope.storing.has_unstored_pledge() && scope.storing.waits.is_storing(now.ms);
    let is_taken = scope.own.backed.is_some_and(|backed| backed != id)
        && (now.ms < scope.own.backed_until_ms || is_storing_answer);
    let acceptor = &scope.state.sync.acceptor;
    match request {
        SyncMessage::Prepare(_) if may_be_replaced_without_map(scope.state, now, proposer) => None,
        SyncMessage::Prepare(ballot) if is_taken => Some(SyncMessage::Outbid(ballot.max(acceptor.promised))),
        SyncMessage::Prepare(ballot) if acceptor.may_promise(ballot) => {
            scope.pledge();
            scope.own.backed = Some(id);
            scope.state.sync.acceptor.promised = ballot;
            Some(SyncMessage::Promise(scope.state.sync.acceptor.clone()))
        }
        SyncMessage::Accept(proposal) if !is_next_map(scope.state, &proposal.map) => None,
        SyncMessage::Accept(proposal) if acceptor.may_accept(proposal.ballot) => {
            let ballot = proposal.ballot;
            scope.pledge();
            scope.own.backed = Some(id);
            scope.state.sync.acceptor = Acceptor { promised: ballot, accepted: Some(proposal) };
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

/// Counts the answer of a voter.
pub(super) fn count_answer(scope: &mut Scope<'_, Consensus>, now: Now, voter: HexId, answer: SyncMessage) {
    let proposer = &mut scope.own.proposer;
    let Some(round) = &mut proposer.round else { return };
    match answer {
        SyncMessage::Promise(promise) => {
            let has_quorum = round.count_promise(voter, promise);
            if has_quorum {
                scope.outbox.effects.push(Effect::QuorumPromised(now));
            }
        }
        SyncMessage::Accepted(ballot) => {
            if let Some(map) = round.count_acceptance(voter, ballot)
                && scope.storing.may_carry_out(Intention::LearnMap { map: map.clone(), from: None })
            {
                scope.outbox.effects.push(Effect::MapChosen(now, map));
            }
        }
        SyncMessage::Outbid(ballot) if ballot >= round.ballot => {
            proposer.ballot = proposer.ballot.max(ballot);
            let state = &*scope.state;
            let may_answer =
                |id: &HexId| state.find(id).is_some_and(|at| at == NodeIndex::MYSELF || is_up(state.node(at)));
            if round.count_refusal(voter, may_answer) {
                let pause_ms =
                    (BACKOFF_MS << proposer.rounds_count.min(6)).max(2 * ROUND_TRIPS_COUNT * round_trip_ms(state));
                proposer.until_ms = now.ms + scope.random.below(pause_ms);
                scope.own.give_up_round();
            }
        }
        _ => {}
    }
}

/// A quorum has promised. Asks it to accept a map.
pub(super) fn propose(scope: &mut Scope<'_, Consensus>, now: Now, map: ShardMap) {
    let Proposer { round: Some(round), proposed, .. } = &mut scope.own.proposer else { return };
    *proposed = map.version;
    round.propose(map.clone());
    let ballot = round.ballot;
    ask_voters(scope, now, SyncMessage::Accept(Proposal { ballot, map }));
}

/// Tells all slotcore nodes of a map that this node has just taken.
pub(super) fn broadcast_map(scope: &mut Scope<'_, Consensus>, now: Now, map: ShardMap) {
    let version = map.version;
    scope.broadcast(Body::Sync(Box::new(SyncMessage::Map(map))), &|node| node.contact.sync.is_some());
    let connected = scope.state.nodes.iter_mut().filter(|node| node.is_connected);
    connected.filter_map(|node| node.contact.sync.as_mut()).for_each(|sync| sync.told = (version, now.ms));
}

// ---- chosen maps ----------------------------------------------------------------------------------------------------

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
pub(super) fn tell_version(scope: &mut Scope<'_, Consensus>, now: Now, link: LinkId, index: NodeIndex) {
    let version = scope.state.map().version;
    let Some(sync) = scope.state.node_mut(index).contact.sync.as_mut().filter(|sync| sync.version != version) else {
        return;
    };
    if sync.told.0 == version && now.ms < sync.told.1 + TELL_AGAIN_MS && sync.told.1 != 0 {
        return;
    }
    sync.told = (version, now.ms);
    let is_behind = sync.version < version;
    let message = if is_behind { SyncMessage::Map(scope.state.map().clone()) } else { SyncMessage::Version };
    scope.send(link, Body::Sync(Box::new(message)));
}

/// Puts a later map into the state, and returns the one before.
pub(super) fn replace_map(scope: &mut Scope<'_, Consensus>, map: ShardMap) -> ShardMap {
    scope.note_stored_change();
    let before = std::mem::replace(&mut scope.state.sync.map, map);
    if before.origin != scope.state.map().origin {
        scope.own.proposer.proposed = 0;
    }
    scope.state.sync.acceptor = Acceptor::default();
    scope.own.proposer.begin_next_version();
    scope.own.backed = None;
    scope.own.backed_until_ms = 0;
    scope.own.is_map_new = true;
    if before.is_on() != scope.state.map().is_on() {
        tracing::info!("The cluster replicates {}.", if before.is_on() { "asynchronously" } else { "synchronously" });
        scope.outbox.has_news = true;
    }
    before
}

/// Tells the runtime of a new map, after the roles that follow from it.
pub(super) fn report_new_map(scope: &mut Scope<'_, Consensus>) {
    if std::mem::take(&mut scope.own.is_map_new) {
        scope.outbox.actions.push(Action::MapChanged);
    }
}
