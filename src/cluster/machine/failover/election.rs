//! Failover: a replica asks for votes, primaries vote, the winner takes its primary's place.
//!
//! ```text
//! primary FAIL (or a manual failover may start) -> when is it my turn? -> ask all primaries, under a new epoch that is on disk
//! a primary with slots votes once per epoch, on disk before it says so
//! votes of a majority -> config epoch := the election's, slots := the primary's, on disk -> everybody is told
//! ```
//!
//! Redis waits 500 to 1000 ms before it asks, so that the news of the failure is everywhere first, and all siblings know how far the
//! others are. Here the news travels ahead of the request on the same connections, and each sibling gives its last word on the failed
//! primary: how far its data are, and that it acknowledges nothing more (`holds_acknowledgements`). With the last word of all siblings,
//! whoever has most has all that was ever confirmed, and asks at once. While one is missing, because its node is another kind of server
//! or far away, the wait is Redis's. Requests are repeated under the same epoch while votes are missing; votes are counted by voter.
//!
//! A voter has one vote per epoch, for all shards. Where several primaries have failed together, their replicas ask one shard after the
//! other; whoever still finds that the votes of its epoch are gone asks under another.
//!
//! In a failover group the candidates are voters too. A candidate gives itself only the last vote that it needs. Until
//! then it can still vote for a better rival, so two candidates that need each other do not both fail.
//!
//! Other servers and earlier releases never find a primary failing whose address another node has taken. Its replicas stand
//! all the same, by the same rule and in the same order, and mark their requests as ordered so that they get votes.

use std::cmp::Ordering;

use super::Failover;
use crate::base::hex::HexId;
use crate::base::leadership::{Condition, Objection};
use crate::base::slot::SlotSet;
use crate::base::sorting::CompactSort;
use crate::cluster::machine::storing::Intention;
use crate::cluster::machine::{LinkId, Machine, Now, data, in_sync, ownership, peers, storing};
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::node::{ClusterNode, Epoch, NodeFlags, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;

/// An election lasts so many node timeouts, and as long at least; the next one begins after twice that.
const TIMEOUTS_PER_ELECTION: u64 = 2;
const ELECTION_MIN_MS: u64 = 2000;
/// What a replica waits for each sibling that has more data.
const RANK_DELAY_MS: u64 = 1000;
/// What it waits for each sibling that has as much, and the smaller id.
const TIE_DELAY_MS: u64 = 500;
/// The wait for a sibling that has not given its last word, and what is added to it at random at most.
const PATIENCE_MS: u64 = 500;
const PATIENCE_SPREAD_MS: u64 = 500;
/// What it waits for each other shard without a primary that comes first, and for how many at most.
const SHARD_DELAY_MS: u64 = 150;
const SHARDS_AHEAD_MAX: usize = 10;
/// Asked again after so long.
const ASK_AGAIN_MS: u64 = 250;
/// Asked under another epoch after so long, and up to as much again at random. Doubled each time: votes may be slow.
const RENEW_MS: u64 = 500;
/// What holds an election up is said again after so long, and at first only when it has lasted longer than is usual.
const SAY_AGAIN_MS: u64 = 10_000;
const USUAL_MS: u64 = 5000;

/// This node's own candidacy.
#[derive(Clone, Debug, Default)]
pub(super) struct Election {
    /// When it was decided to stand.
    scheduled_ms: u64,
    /// How long it waits for siblings that have not given their last word.
    patience_ms: u64,
    /// When all had given it.
    heard_all_ms: Option<u64>,
    /// When this node asks, or asked, for votes.
    begins_ms: Option<u64>,
    /// When it last did.
    asked_ms: Option<u64>,
    epoch: Epoch,
    /// When this node gives up on that epoch, and how often it has asked under a new one.
    renews_ms: u64,
    rounds: u32,
    rank: usize,
    votes: Vec<HexId>,
    /// This node has voted for itself. That counts only while nodes.conf has the vote.
    has_own_vote: bool,
    said: Option<(Obstacle, u64)>,
    /// Siblings have been given this node's last word.
    has_told: bool,
}

/// Why there is no failover yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Obstacle {
    Data(Objection),
    Sibling,
    OwnVote,
    Delay,
    Expired,
    Votes,
    Map,
}

impl Failover {
    pub fn forget_election(&mut self) {
        self.election = Election::default();
    }

    /// The epoch of the election for which this node has enough votes.
    pub fn won_epoch(&self, state: &ClusterState) -> Option<Epoch> {
        let Election { votes, has_own_vote, epoch, .. } = &self.election;
        let has_own_vote = *has_own_vote && state.last_vote_epoch >= *epoch;
        (votes.len() + usize::from(has_own_vote) >= state.quorum()).then_some(*epoch)
    }

    /// Whether the primary of an in-sync set has restarted without its data. It answers, but only a replica can lead.
    fn is_out_of_set(&self, state: &ClusterState, primary: NodeIndex) -> bool {
        let node = state.node(primary);
        let has_lost_data =
            if node.is_myself() { self.has_lost_data(state) } else { node.contact.lifecycle.has_lost_data };
        has_lost_data && state.map().led_by(&node.id).is_some()
    }

    /// A primary has voted for this node.
    pub fn count_vote(&mut self, state: &ClusterState, sender: NodeIndex, header: &Header) {
        let node = state.node(sender);
        // Voted in the epoch of this election, by one of those who decide, for the first time.
        let counts = state.is_voter(node)
            && self.election.asked_ms.is_some()
            && header.current_epoch == self.election.epoch
            && !self.election.votes.contains(&node.id);
        if counts {
            self.election.votes.push(node.id);
        }
    }

    /// Whether the sender of this request for votes may take the place of its primary. The error says why not.
    fn may_replace(&self, state: &ClusterState, primary: NodeIndex, header: &Header) -> Result<(), String> {
        if !state.node(primary).has_failed() && !header.is_ordered && !self.is_out_of_set(state, primary) {
            return Err("its master is up".to_owned());
        }
        let is_claimed = |slots: &SlotSet| !slots.without(&state.unclaimed.slots()).is_empty();
        if header.slots.is_empty() && state.node(primary).slots().is_some_and(is_claimed) {
            return Err("it does not know its master's slots".to_owned());
        }
        // It may not have heard that another node has replaced its primary.
        if state.indexes().any(|index| is_up(state.node(index)) && ownership::has_replaced(state, index, primary)) {
            return Err("its master has been replaced".to_owned());
        }
        Ok(())
    }

    fn say(&mut self, state: &ClusterState, now: Now, obstacle: Obstacle) {
        let is_new = self
            .election
            .said
            .is_none_or(|(said, at_ms)| said != obstacle || now.ms.saturating_sub(at_ms) >= SAY_AGAIN_MS);
        let failed_ms = state.myself().primary.map(|primary| state.node(primary).contact.failed_ms);
        let is_usual = failed_ms.is_some_and(|at_ms| now.ms.saturating_sub(at_ms) < state.timeout_ms() + USUAL_MS);
        if !is_new {
            return;
        }
        if is_usual {
            // Looked at again when it has lasted longer.
            return;
        }
        self.election.said = Some((obstacle, now.ms));
        let line = match obstacle {
            Obstacle::Data(Objection::Unfit(Condition::Outdated)) => {
                "Disconnected from master for longer than allowed. Please check the 'cluster-replica-validity-factor' \
                 configuration option. A replica that has had no link because its disk failed is not elected either."
            }
            Obstacle::Data(objection) => &format!("This replica {objection}. Start the master again."),
            Obstacle::Sibling => "Another replica has data of the master that this one never had.",
            Obstacle::OwnVote => "This node has voted for another replica.",
            Obstacle::Delay => "Waiting the delay before I can start a new failover.",
            Obstacle::Expired => "Failover attempt expired.",
            Obstacle::Votes => "Waiting for votes, but majority still not reached.",
            Obstacle::Map => "Waiting for a majority to store this node as the master in the shard map.",
        };
        tracing::info!("Currently unable to failover: {line}");
        if matches!(obstacle, Obstacle::Votes | Obstacle::Expired) {
            let (needed, votes) = (state.quorum(), self.election.votes.len());
            tracing::info!("Needed quorum: {needed}. Number of votes received so far: {votes}");
        }
    }
}

/// Goes on with this node's candidacy, if there is reason for one.
pub fn tend_election(machine: &mut Machine, now: Now) {
    machine.failover.is_elected = false;
    let myself = machine.state.myself();
    let is_ordered = machine.failover.may_start_manual();
    let Some(primary) = myself.primary.filter(|_| myself.is_replica()) else { return };
    let no_failover = machine.state.settings.no_failover && !is_ordered || machine.failover.is_leaving();
    give_last_word(machine);
    let leader = machine.state.node(primary);
    let down_since_ms =
        if leader.has_failed() { Some(leader.contact.failed_ms) } else { displaced_ms(&machine.state, now) };
    let down_since_ms = down_since_ms.or(machine.failover.is_out_of_set(&machine.state, primary).then_some(0));
    if down_since_ms.is_none() && !is_ordered || no_failover || !is_failover_followed(&machine.state, primary) {
        machine.failover.election.said = None;
        return;
    }
    // An order overrules every objection, but half loaded data cannot be served, and the in-sync set decides alone.
    if let Err(objection) = machine.data.may_be_elected(&machine.state)
        && (!is_ordered
            || machine.data.condition(&machine.state) == Condition::Loading
            || objection == Objection::NotInSync)
    {
        return machine.failover.say(&machine.state, now, Obstacle::Data(objection));
    }
    let lasts_ms = election_ms(&machine.state);
    // A sibling that could not win by then may never stand.
    let down_ms = down_since_ms.map_or(0, |since_ms| now.ms.saturating_sub(since_ms));
    if !is_ordered && down_ms < lasts_ms && must_leave_it_to_sibling(machine) {
        return machine.failover.say(&machine.state, now, Obstacle::Sibling);
    }
    if siblings_backed_ms(&machine.state, now, NodeIndex::MYSELF) > 0 && machine.state.is_in_group() {
        return machine.failover.say(&machine.state, now, Obstacle::OwnVote);
    }
    let age_ms = machine.failover.election.begins_ms.map(|begins_ms| now.ms.saturating_sub(begins_ms));
    if age_ms.is_none_or(|age_ms| age_ms > lasts_ms * 2) {
        schedule(machine, now, is_ordered);
        if !is_ordered {
            return;
        }
    }
    if machine.failover.election.asked_ms.is_none() && !is_ordered {
        reconsider_turn(machine, now);
    }
    let begins_ms = machine.failover.election.begins_ms.unwrap_or(now.ms);
    if now.ms < begins_ms {
        return machine.failover.say(&machine.state, now, Obstacle::Delay);
    }
    if now.ms - begins_ms > lasts_ms {
        return machine.failover.say(&machine.state, now, Obstacle::Expired);
    }
    // A node whose disk stalls or fails must not raise the epoch again and again.
    if machine.storing.has_unstored_pledge() && machine.failover.won_epoch(&machine.state).is_none() {
        return;
    }
    if machine.failover.election.asked_ms.is_none() {
        return ask_for_votes(machine, now, is_ordered);
    }
    vote_for_myself(machine);
    if machine.failover.won_epoch(&machine.state).is_some() {
        // The shard map has the last word. This node takes over when a version names it.
        machine.failover.is_elected = machine.state.shard_set().is_some() || is_map_awaited(&machine.state);
        return if machine.failover.is_elected {
            machine.failover.say(&machine.state, now, Obstacle::Map)
        } else {
            win(machine, now)
        };
    }
    let is_quiet = machine.failover.election.asked_ms.is_some_and(|asked_ms| now.ms - asked_ms >= ASK_AGAIN_MS);
    // A vote is for the epoch that the voter has: an election of an older one is over. Who was ordered has the primary's writes held back
    // meanwhile, and no rivals: it begins another at once, where slots that move elsewhere have changed the epoch.
    let is_over = machine.state.current_epoch != machine.failover.election.epoch;
    if machine.storing.has_unstored_pledge() {
        // The request has not left yet.
        machine.failover.election.renews_ms = machine.failover.election.renews_ms.max(now.ms + RENEW_MS);
    }
    let is_late = now.ms >= machine.failover.election.renews_ms && has_kin_voters(&machine.state);
    if is_quiet && (is_over && is_ordered || is_late) {
        ask_for_votes(machine, now, is_ordered);
    } else if is_quiet && !is_over {
        send_request(machine, now, is_ordered);
    }
    machine.failover.say(&machine.state, now, Obstacle::Votes);
}

/// Casts this candidate's own vote, if it is a voter and lacks only that one.
fn vote_for_myself(machine: &mut Machine) {
    let epoch = machine.failover.election.epoch;
    let is_free = machine.state.last_vote_epoch < epoch && machine.state.current_epoch == epoch;
    if machine.state.votes() && is_free && machine.failover.election.votes.len() + 1 == machine.state.quorum() {
        storing::pledge(machine);
        (machine.state.last_vote_epoch, machine.failover.election.has_own_vote) = (epoch, true);
    }
}

/// Whether this node's shard has slots, and is about to get an in-sync set.
fn is_map_awaited(state: &ClusterState) -> bool {
    state.map().is_on() && state.leader_slots_count() > 0
}

/// Whether the nodes that a failover concerns would follow it. Redis and earlier releases see only slots change their
/// owner. Their primary without slots would stay one, and their sources would go on sending keys to it.
///
/// A primary that has been silent since this node's start may never speak again, so it gets the benefit of the doubt.
fn is_failover_followed(state: &ClusterState, primary: NodeIndex) -> bool {
    let follows = |index: NodeIndex| state.node(index).contact.follows_empty_shards();
    let mut sources = state.importing_from.values();
    state.node(primary).slots_count() > 0
        || follows(primary) != Some(false) && sources.all(|source| follows(*source) == Some(true))
}

/// Since when this replica's primary counts as down without the flag FAIL: it has lost its address, and is silent.
/// After the node timeout the others have one more round of pings, to find it failing or to tell its new address.
fn displaced_ms(state: &ClusterState, now: Now) -> Option<u64> {
    let primary = state.node(state.myself().primary?);
    let since_ms = primary.contact.data_ms.max(primary.contact.pong_ms) + state.timeout_ms() * 3 / 2;
    (primary.flags.has(NodeFlags::NO_ADDRESS) && !primary.has_failed() && now.ms >= since_ms).then_some(since_ms)
}

/// How long a replica may win with the votes that it has asked for.
fn election_ms(state: &ClusterState) -> u64 {
    (state.timeout_ms() * TIMEOUTS_PER_ELECTION).max(ELECTION_MIN_MS)
}

/// Tells siblings once how far this node is, now that its primary has failed and it acknowledges nothing more.
fn give_last_word(machine: &mut Machine) {
    let is_due = data::holds_acknowledgements(&machine.state);
    if !std::mem::replace(&mut machine.failover.election.has_told, is_due) && is_due {
        tell_siblings(machine);
    }
}

fn tell_siblings(machine: &mut Machine) {
    let primary = machine.state.myself().primary;
    peers::broadcast_pong(machine, |machine, index| {
        let node = machine.state.node(index);
        node.is_replica() && node.primary == primary
    });
}

/// Whoever has not been in step with the failed primary gives way to a sibling that has, and that stands.
fn must_leave_it_to_sibling(machine: &Machine) -> bool {
    let has_data = |rival: NodeIndex| {
        let node = machine.state.node(rival);
        let standing = &node.contact.standing;
        !node.is_unreachable() && standing.offset > 0 && !standing.stands_back
    };
    machine.state.is_in_sync().is_none()
        && machine.data.place_in_step(&machine.state).is_none()
        && rivals(&machine.state).into_iter().any(has_data)
}

/// Siblings that could take over as well.
pub fn rivals(state: &ClusterState) -> Vec<NodeIndex> {
    let Some(primary) = state.myself().primary else { return Vec::new() };
    let is_rival = |index: &NodeIndex| {
        let node = state.node(*index);
        *index != NodeIndex::MYSELF && !node.flags.has(NodeFlags::NO_FAILOVER)
    };
    state.replicas_of(primary).filter(is_rival).collect()
}

/// How many rivals have more data, and how many have as much and the smaller id.
fn rank(machine: &Machine) -> (usize, usize) {
    let (own, own_id) = (data::standing(machine).copy(data::lifecycle(machine)), machine.state.myself().id);
    let (mut ahead, mut ties) = (0, 0);
    for rival in rivals(&machine.state) {
        let node = machine.state.node(rival);
        if node.contact.standing.stands_back {
            continue;
        }
        match node.contact.standing.copy(node.contact.lifecycle).compare(&own) {
            Ordering::Greater => ahead += 1,
            Ordering::Equal => ties += usize::from(node.id < own_id && !node.is_unreachable()),
            Ordering::Less => {}
        }
    }
    (ahead, ties)
}

/// How many other shards that have lost their primary ask for votes before this one. As each is served, the next has its turn.
fn shards_ahead(state: &ClusterState) -> usize {
    // Shards without slots come last.
    let order = |primary: NodeIndex| (state.node(primary).slots_count() == 0, state.node(primary).id);
    let Some(own) = state.myself().primary.map(order) else { return 0 };
    let is_ahead = |primary: &NodeIndex| {
        let node = state.node(*primary);
        node.is_unreachable() && node.is_primary() && order(*primary) < own
    };
    let candidates = state.nodes().iter().filter(|node| node.is_replica() && !node.is_unreachable());
    let mut ahead: Vec<NodeIndex> = candidates.filter_map(|node| node.primary).filter(is_ahead).collect();
    ahead.compact_sort();
    ahead.dedup();
    ahead.len().min(SHARDS_AHEAD_MAX)
}

/// Whether all who vote do so again for the same candidate. Other servers vote once for a shard, whatever the epoch.
fn has_kin_voters(state: &ClusterState) -> bool {
    let mut voters = state.nodes().iter().filter(|node| state.is_voter(node));
    voters.all(|node| node.is_myself() || node.is_unreachable() || node.contact.is_kin)
}

/// Whether every sibling that answers has given its last word.
fn has_all_last_words(state: &ClusterState) -> bool {
    let mut rivals = rivals(state).into_iter().map(|rival| state.node(rival));
    state.is_in_sync().is_some() || rivals.all(|node| node.is_unreachable() || node.contact.standing.is_last_word)
}

/// What this node waits from its decision to stand on, and its rank.
fn turn(machine: &mut Machine, now: Now) -> (u64, usize) {
    let (rank, ties) = rank(machine);
    let heard_ms = has_all_last_words(&machine.state).then(|| machine.failover.election.heard_all_ms.unwrap_or(now.ms));
    machine.failover.election.heard_all_ms = heard_ms;
    let Election { scheduled_ms, patience_ms, .. } = machine.failover.election;
    let base_ms = heard_ms.map_or(patience_ms, |heard_ms| patience_ms.min(heard_ms - scheduled_ms));
    let siblings_ms = rank as u64 * RANK_DELAY_MS + ties as u64 * TIE_DELAY_MS;
    (base_ms + siblings_ms + shards_ahead(&machine.state) as u64 * SHARD_DELAY_MS, rank)
}

fn schedule(machine: &mut Machine, now: Now, is_ordered: bool) {
    let is_first = machine.failover.election.begins_ms.is_none();
    machine.failover.election = Election {
        scheduled_ms: now.ms,
        patience_ms: PATIENCE_MS + machine.random.below(PATIENCE_SPREAD_MS),
        said: machine.failover.election.said,
        has_told: machine.failover.election.has_told,
        ..Election::default()
    };
    let (delay_ms, rank) = if is_ordered { (0, 0) } else { turn(machine, now) };
    (machine.failover.election.begins_ms, machine.failover.election.rank) = (Some(now.ms + delay_ms), rank);
    tracing::info!(
        "Start of election delayed for {delay_ms} milliseconds (rank #{rank}, offset {}).{}",
        data::standing(machine).offset,
        if rank == 0 && !is_ordered { " This is the best ranked replica." } else { "" }
    );
    if !is_first {
        // What they were told before may have been lost.
        tell_siblings(machine);
    }
}

/// Siblings have told how far they are, or do not answer any more.
fn reconsider_turn(machine: &mut Machine, now: Now) {
    let (delay_ms, rank) = turn(machine, now);
    machine.failover.election.begins_ms = Some(machine.failover.election.scheduled_ms + delay_ms);
    if std::mem::replace(&mut machine.failover.election.rank, rank) != rank {
        tracing::info!("Replica rank updated to #{rank}, the delay is {delay_ms} milliseconds now.");
    }
}

fn ask_for_votes(machine: &mut Machine, now: Now, is_ordered: bool) {
    storing::pledge(machine);
    machine.state.current_epoch = machine.state.current_epoch.of_election();
    machine.failover.election.epoch = machine.state.current_epoch;
    (machine.failover.election.votes, machine.failover.election.has_own_vote) = (Vec::new(), false);
    let wait_ms = RENEW_MS << machine.failover.election.rounds.min(10);
    machine.failover.election.renews_ms = now.ms + wait_ms + machine.random.below(wait_ms);
    machine.failover.election.rounds += 1;
    tracing::info!("Starting a failover election for epoch {}.", machine.failover.election.epoch);
    send_request(machine, now, is_ordered);
}

fn send_request(machine: &mut Machine, now: Now, is_ordered: bool) {
    machine.failover.election.asked_ms = Some(now.ms);
    let header =
        Header { is_ordered: is_ordered || displaced_ms(&machine.state, now).is_some(), ..peers::header(machine) };
    peers::broadcast(machine, &Message { header, body: Body::VoteRequest }, |_, _| true);
}

fn win(machine: &mut Machine, now: Now) {
    if !machine.storing.must_save() && !machine.storing.intends(&Intention::Win) {
        tracing::info!("Enough votes for epoch {}. Saving the new role.", machine.failover.election.epoch);
    }
    if !machine.storing.may_carry_out(Intention::Win) {
        return;
    }
    tracing::info!("Failover election won: I'm the new master.");
    // A set that its primary was about to enter must not count on data that this node changes from now on.
    in_sync::renew_copy(machine);
    let epoch = machine.failover.election.epoch;
    let myself = machine.state.myself_mut();
    if myself.config_epoch < epoch {
        myself.config_epoch = epoch;
        tracing::info!("configEpoch set to {epoch} after successful failover");
    }
    ownership::replace_primary(machine, now);
}

// ---- votes of this node ---------------------------------------------------------------------------------------------

/// A replica asks this node for its vote.
pub fn consider_vote(machine: &mut Machine, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
    if !machine.state.votes() {
        return;
    }
    if let Err(reason) = may_vote(machine, now, sender, header) {
        let node = machine.state.node(sender);
        tracing::warn!("Failover auth denied to {} ({}): {reason}", node.id, node.log_name());
        // If its claims are out of date, its next request has the right ones.
        return ownership::correct(machine, link, sender, header);
    }
    storing::pledge(machine);
    machine.state.last_vote_epoch = machine.state.current_epoch;
    back(&mut machine.state, now, sender, header.is_ordered);
    if machine.failover.election.asked_ms.is_some() && machine.state.myself().is_replica() {
        machine.failover.forget_election();
    }
    let node = machine.state.node(sender);
    let epoch = machine.state.current_epoch;
    tracing::info!("Failover auth granted to {} ({}) for epoch {epoch}", node.id, node.log_name());
    peers::send_to(machine, sender, Body::Vote);
}

/// This node has voted for a replica: its siblings get no vote until it has taken over, or can do so no more. If two were elected one
/// after the other, what the first had written would be lost.
fn back(state: &mut ClusterState, now: Now, candidate: NodeIndex, is_ordered: bool) {
    let lasts_ms = if is_ordered { state.settings.manual_failover_ms } else { election_ms(state) };
    let backed_until_ms = &mut state.node_mut(candidate).contact.backed_until_ms;
    // Who was not ordered may ask again and again without success: its siblings have their turn all the same.
    if is_ordered || *backed_until_ms <= now.ms {
        *backed_until_ms = (now.ms + lasts_ms).max(*backed_until_ms);
    }
}

/// How long the siblings of a replica may still take over with this node's vote. With an in-sync set the map lets only
/// one of them take over, so a candidate that cannot win holds nobody up.
fn siblings_backed_ms(state: &ClusterState, now: Now, candidate: NodeIndex) -> u64 {
    if state.map().shard(&state.node(candidate).shard).is_some() {
        return 0;
    }
    let primary = state.node(candidate).primary;
    let is_sibling = |node: &ClusterNode| node.is_replica() && node.primary == primary;
    let siblings = state.indexes().filter(|index| *index != candidate && is_sibling(state.node(*index)));
    let left_ms = siblings.map(|sibling| state.node(sibling).contact.backed_until_ms.saturating_sub(now.ms));
    left_ms.max().unwrap_or(0)
}

fn may_vote(machine: &Machine, now: Now, sender: NodeIndex, header: &Header) -> Result<(), String> {
    let current = machine.state.current_epoch;
    if header.current_epoch < current {
        return Err(format!("reqEpoch ({}) < curEpoch({current})", header.current_epoch));
    }
    if machine.state.last_vote_epoch >= current {
        return Err(format!("already voted for epoch {current}"));
    }
    let node = machine.state.node(sender);
    if node.is_primary() {
        return Err("it is a master node".to_owned());
    }
    let map = machine.state.map();
    if (map.is_on() || map.is_group()) && node.contact.sync.is_none_or(|sync| sync.version < map.version) {
        return Err("it does not know the latest shard map".to_owned());
    }
    match node.primary {
        Some(primary) => machine.failover.may_replace(&machine.state, primary, header)?,
        // This node has joined after that primary had lost its address, so nobody has introduced the two.
        None if are_unserved(&machine.state, &header.slots) => {}
        None => return Err("I don't know its master".to_owned()),
    }
    if !header.is_ordered && is_better_candidate(machine, now, node) {
        return Err("I stand for election myself, and rank higher".to_owned());
    }
    let left_ms = siblings_backed_ms(&machine.state, now, sender);
    if left_ms > 0 {
        return Err(format!("can't vote about this master before {left_ms} milliseconds"));
    }
    if machine.state.governs_any(&header.slots) {
        return Ok(());
    }
    let newer = header.slots.iter().find_map(|slot| {
        let owner = machine.state.node(machine.state.owner(slot)?);
        let is_newer = owner.config_epoch > header.config_epoch && !machine.state.unclaimed.contains(slot);
        is_newer.then_some((slot, owner.config_epoch))
    });
    match newer {
        Some((slot, epoch)) => Err(format!("slot {slot} epoch ({epoch}) > reqEpoch ({})", header.config_epoch)),
        None => Ok(()),
    }
}

/// Whether this voter asks for votes too, and has more data than its rival, or as much and the smaller id.
fn is_better_candidate(machine: &Machine, now: Now, rival: &ClusterNode) -> bool {
    let (own, other) =
        (data::standing(machine).copy(data::lifecycle(machine)), rival.contact.standing.copy(rival.contact.lifecycle));
    let is_asking = machine.failover.election.asked_ms.is_some_and(|asked_ms| now.ms < asked_ms + RENEW_MS);
    is_asking && own.compare(&other).then(rival.id.cmp(&machine.state.myself().id)).is_gt()
}

/// Whether these are slots, and none of them has an owner.
fn are_unserved(state: &ClusterState, slots: &SlotSet) -> bool {
    !slots.is_empty() && slots.iter().all(|slot| state.owner(slot).is_none())
}
