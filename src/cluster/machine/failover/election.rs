//! Failover: a replica asks for votes, primaries vote, the winner takes its primary's place.
//!
//! ```text
//! primary FAIL (or a manual failover may start) -> when is it my turn? -> ask all primaries, under a new epoch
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
//! other; whoever still finds that the votes of its epoch are gone asks under another. It never does so while votes may be on
//! their way: the time in which it waits for disks does not count (`overtime`), and slow links get two round trips.
//!
//! In a failover group the candidates are voters too. A candidate gives itself only the last vote that it needs. Until
//! then it can still vote for a better rival, so two candidates that need each other do not both fail.
//!
//! Other servers never find a primary failing whose address another node has taken. Its replicas stand
//! all the same, by the same rule and in the same order, and mark their requests as ordered so that they get votes.

use std::cmp::Ordering;

use super::votes;
use crate::base::hex::HexId;
use crate::base::leadership::{Condition, DataCopy, Objection};
use crate::base::random::Random;
use crate::base::sorting::CompactSort;
use crate::cluster::machine::data::{holds_acknowledgements, rivals};
use crate::cluster::machine::waits::round_trip_ms;
use crate::cluster::node::{ClusterNode, Epoch, NodeFlags, NodeIndex};
use crate::cluster::state::ClusterState;

/// An election lasts so many node timeouts, and as long at least.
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
/// From a vote to the news of the new primary: three round trips with a shard map, and one to spare.
pub(super) const TAKEOVER_ROUND_TRIPS: u64 = 4;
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
    /// From when on all answers to its first request under that epoch may have come.
    answered_ms: u64,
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
    /// Until when its data count as recent, because they were when it began to wait for a sibling.
    recent_until_ms: u64,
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

/// What the other parts know of this replica, while it has a reason to stand.
#[derive(Clone, Copy)]
pub(super) struct Candidacy {
    pub verdict: Result<(), Objection>,
    pub condition: Condition,
    /// Its data, as its siblings see them.
    pub copy: DataCopy,
    /// It has the history of its present primary.
    pub is_in_step: bool,
    /// A manual failover may start.
    pub is_ordered: bool,
    /// A pledge or a shard map is not in nodes.conf yet.
    pub is_file_behind: bool,
    /// It waits for its own disk, or for that of a voter.
    pub awaits_disks: bool,
    /// A sibling has asked for votes, and waits for disks or links.
    pub is_sibling_taking_over: bool,
    /// For how long its primary has been down.
    pub down_ms: u64,
}

/// What follows from a step of the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Wait,
    /// Tell the siblings again how far this node is.
    TellSiblings,
    /// Take a new epoch, call [`Election::begin_round`], and ask for votes.
    BeginRound,
    /// Ask for votes under the same epoch.
    AskAgain,
    /// Store this node's vote, call [`Election::count_own_vote`], and take another step.
    VoteForMyself,
    /// The votes are there. This node takes over when a version of the shard map names it.
    AwaitMap,
    Win,
}

impl Election {
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn has_asked(&self) -> bool {
        self.asked_ms.is_some()
    }

    /// Whether this node has enough votes.
    pub fn is_won(&self, state: &ClusterState) -> bool {
        let has_own_vote = self.has_own_vote && state.last_vote_epoch() >= self.epoch;
        self.votes.len() + usize::from(has_own_vote) >= state.quorum()
    }

    /// Counts a vote if it is a voter's first one in the epoch of this election.
    pub fn count_vote(&mut self, state: &ClusterState, sender: NodeIndex, epoch: Epoch) {
        let node = state.node(sender);
        if state.is_voter(node) && self.has_asked() && epoch == self.epoch && !self.votes.contains(&node.id) {
            self.votes.push(node.id);
        }
    }

    /// Whether this node asks for votes, and has more data than a rival, or as much and the smaller id.
    pub fn is_better_than(&self, state: &ClusterState, own: DataCopy, rival: &ClusterNode, now_ms: u64) -> bool {
        let is_asking = self.asked_ms.is_some_and(|asked_ms| now_ms < asked_ms + RENEW_MS);
        is_asking && own.compare(&rival.data_copy()).then(rival.id.cmp(&state.myself().id)).is_gt()
    }

    /// Whether this node has won, and only waits for disks, or for the two round trips of the shard map.
    pub fn is_taking_over(&self, state: &ClusterState, now_ms: u64, awaits_disks: bool) -> bool {
        let awaits_links = |asked_ms| now_ms < asked_ms + TAKEOVER_ROUND_TRIPS * round_trip_ms(state);
        self.is_won(state)
            && self.age_ms(state, now_ms).is_some()
            && (awaits_disks || self.asked_ms.is_some_and(awaits_links))
    }

    /// Returns true once when the primary has failed. The siblings must then be told how far this node is.
    pub fn must_give_last_word(&mut self, state: &ClusterState) -> bool {
        let is_due = holds_acknowledgements(state);
        !std::mem::replace(&mut self.has_told, is_due) && is_due
    }

    /// For how many milliseconds this replica's primary has been down. `None` if the replica has no reason to stand.
    pub fn vacancy_ms(&mut self, state: &ClusterState, now_ms: u64, is_ordered: bool, is_leaving: bool) -> Option<u64> {
        let primary = state.myself().primary()?;
        let node = state.node(primary);
        // The primary of an in-sync set that has restarted without its data answers, but only a replica can lead.
        let is_out_of_set = node.contact.lifecycle.has_lost_data && state.map().led_by(&node.id).is_some();
        let since_ms = if node.has_failed() { Some(node.contact.failed_ms) } else { displaced_ms(state, now_ms) };
        let since_ms = since_ms.or(is_out_of_set.then_some(0)).or(is_ordered.then_some(now_ms));
        let stands_back = state.settings.no_failover && !is_ordered || is_leaving;
        let since_ms = since_ms.filter(|_| !stands_back && is_failover_followed(state, primary));
        self.said.take_if(|_| since_ms.is_none());
        since_ms.map(|since_ms| now_ms.saturating_sub(since_ms))
    }

    /// Takes the next step of this node's candidacy.
    pub fn advance(&mut self, state: &ClusterState, candidacy: Candidacy, random: &mut Random, now_ms: u64) -> Next {
        let was_recent = now_ms < self.recent_until_ms;
        if candidacy.is_sibling_taking_over && !candidacy.is_ordered && !self.has_asked() {
            // If that sibling fails, the others take their turns anew.
            self.begins_ms = None;
            if candidacy.verdict.is_ok() || was_recent {
                // Enough for an election in which that sibling still has the votes, the pause, and another one.
                self.recent_until_ms = now_ms + 3 * election_ms(state);
            }
            return Next::Wait;
        }
        // Data that were recent enough for the request do not grow too old while the votes are stored.
        let has_aged = candidacy.verdict == Err(Objection::Unfit(Condition::Outdated));
        let is_under_way = self.has_asked() && self.age_ms(state, now_ms).is_some();
        let candidacy = if has_aged && (is_under_way || was_recent) {
            Candidacy { verdict: Ok(()), ..candidacy }
        } else {
            candidacy
        };
        let (next, obstacle) = match obstacle_to_standing(state, candidacy, now_ms) {
            Some(obstacle) => (Next::Wait, Some(obstacle)),
            None => self.stand(state, candidacy, random, now_ms),
        };
        obstacle.into_iter().for_each(|obstacle| self.say(state, now_ms, obstacle));
        next
    }

    /// For how many milliseconds it has been this node's turn. `None` before that, and when the election has expired.
    fn age_ms(&self, state: &ClusterState, now_ms: u64) -> Option<u64> {
        now_ms.checked_sub(self.begins_ms?).filter(|age_ms| *age_ms <= election_ms(state))
    }

    /// Takes so many milliseconds off the age of the election. Returns how many it has left, if this node has asked for votes.
    pub fn excuse(&mut self, state: &ClusterState, now_ms: u64, excused_ms: u64) -> Option<u64> {
        let age_ms = self.age_ms(state, now_ms)?;
        let excused_ms = excused_ms.min(age_ms);
        let moments = [&mut self.scheduled_ms, &mut self.renews_ms].into_iter();
        moments.chain(&mut self.begins_ms).chain(&mut self.heard_all_ms).for_each(|at_ms| *at_ms += excused_ms);
        self.has_asked().then_some(election_ms(state) - age_ms + excused_ms)
    }

    /// Waits for this node's turn, and then for the votes.
    fn stand(
        &mut self,
        state: &ClusterState,
        candidacy: Candidacy,
        random: &mut Random,
        now_ms: u64,
    ) -> (Next, Option<Obstacle>) {
        if candidacy.is_ordered && self.is_won(state) {
            // These votes count for as long as the manual failover lasts.
            return self.collect_votes(state, candidacy, now_ms);
        }
        let (lasts_ms, is_first) = (election_ms(state), self.begins_ms.is_none());
        // The pause between two elections is the siblings' turn. With an in-sync set, a candidate holds no sibling up.
        let period_ms = if state.is_in_sync().is_some() { lasts_ms } else { lasts_ms * 2 };
        if self.begins_ms.is_none_or(|begins_ms| now_ms.saturating_sub(begins_ms) > period_ms) {
            self.schedule(state, candidacy, random, now_ms);
            if !candidacy.is_ordered {
                // What the siblings were told before may have been lost.
                return (if is_first { Next::Wait } else { Next::TellSiblings }, None);
            }
        }
        if !self.has_asked() && !candidacy.is_ordered {
            self.reconsider_turn(state, candidacy.copy, now_ms);
        }
        match now_ms.checked_sub(self.begins_ms.unwrap_or(now_ms)) {
            None => (Next::Wait, Some(Obstacle::Delay)),
            Some(age_ms) if age_ms > lasts_ms => (Next::Wait, Some(Obstacle::Expired)),
            Some(_) => match self.collect_votes(state, candidacy, now_ms) {
                // A node whose disk stalls or fails must not raise the epoch again and again. And a map may name a winner.
                (Next::BeginRound, _) if candidacy.is_file_behind => (Next::Wait, None),
                step => step,
            },
        }
    }

    fn collect_votes(&mut self, state: &ClusterState, candidacy: Candidacy, now_ms: u64) -> (Next, Option<Obstacle>) {
        let Some(asked_ms) = self.asked_ms else { return (Next::BeginRound, None) };
        // A vote is for the epoch that the voter has, so an election of an older one is over.
        let is_over = state.current_epoch() != self.epoch;
        if state.votes() && !is_over && state.epochs.may_vote() && self.votes.len() + 1 == state.quorum() {
            return (Next::VoteForMyself, None);
        }
        if self.is_won(state) {
            let awaits_map = state.shard_set().is_some() || state.map().is_on() && state.leader_slots_count() > 0;
            return if awaits_map { (Next::AwaitMap, Some(Obstacle::Map)) } else { (Next::Win, None) };
        }
        let is_late = now_ms >= self.renews_ms && has_kin_voters(state);
        let may_get_votes = candidacy.awaits_disks || now_ms < self.answered_ms;
        let next = match () {
            () if now_ms - asked_ms < ASK_AGAIN_MS => Next::Wait,
            // After an order the primary holds its writes, and there are no rivals. Slots that move may have changed the epoch.
            () if (is_over && candidacy.is_ordered || is_late) && !may_get_votes => Next::BeginRound,
            () if is_over => Next::Wait,
            () => {
                self.asked_ms = Some(now_ms);
                Next::AskAgain
            }
        };
        (next, Some(Obstacle::Votes))
    }

    /// This node is about to ask for votes under its current epoch, which is new.
    pub fn begin_round(&mut self, state: &ClusterState, random: &mut Random, now_ms: u64) {
        let epoch = state.current_epoch();
        self.answered_ms = now_ms + 2 * round_trip_ms(state);
        let wait_ms = RENEW_MS << self.rounds.min(10);
        (self.epoch, self.votes, self.has_own_vote) = (epoch, Vec::new(), false);
        (self.asked_ms, self.renews_ms) = (Some(now_ms), now_ms + wait_ms + random.below(wait_ms));
        self.rounds += 1;
        tracing::info!("Starting a failover election for epoch {epoch}.");
    }

    pub fn count_own_vote(&mut self) {
        self.has_own_vote = true;
    }

    fn schedule(&mut self, state: &ClusterState, candidacy: Candidacy, random: &mut Random, now_ms: u64) {
        let patience_ms = PATIENCE_MS + random.below(PATIENCE_SPREAD_MS);
        *self = Election {
            scheduled_ms: now_ms,
            patience_ms,
            said: self.said,
            has_told: self.has_told,
            recent_until_ms: self.recent_until_ms,
            ..Election::default()
        };
        let (delay_ms, rank) = if candidacy.is_ordered { (0, 0) } else { self.turn(state, candidacy.copy, now_ms) };
        (self.begins_ms, self.rank) = (Some(now_ms + delay_ms), rank);
        tracing::info!(
            "Start of election delayed for {delay_ms} milliseconds (rank #{rank}, offset {}).{}",
            candidacy.copy.primary_offset,
            if rank == 0 && !candidacy.is_ordered { " This is the best ranked replica." } else { "" }
        );
    }

    /// Siblings have told how far they are, or do not answer any more.
    fn reconsider_turn(&mut self, state: &ClusterState, own: DataCopy, now_ms: u64) {
        let (delay_ms, rank) = self.turn(state, own, now_ms);
        self.begins_ms = Some(self.scheduled_ms + delay_ms);
        if std::mem::replace(&mut self.rank, rank) != rank {
            tracing::info!("Replica rank updated to #{rank}, the delay is {delay_ms} milliseconds now.");
        }
    }

    /// How many milliseconds this node waits from its decision to stand on, and its rank.
    fn turn(&mut self, state: &ClusterState, own: DataCopy, now_ms: u64) -> (u64, usize) {
        let (rank, ties) = rank(state, own);
        self.heard_all_ms = has_all_last_words(state).then(|| self.heard_all_ms.unwrap_or(now_ms));
        let heard_after_ms = self.heard_all_ms.map_or(u64::MAX, |heard_ms| heard_ms - self.scheduled_ms);
        let siblings_ms = rank as u64 * RANK_DELAY_MS + ties as u64 * TIE_DELAY_MS;
        (self.patience_ms.min(heard_after_ms) + siblings_ms + shards_ahead(state) as u64 * SHARD_DELAY_MS, rank)
    }

    /// Logs what holds the election up, if that lasts longer than is usual.
    fn say(&mut self, state: &ClusterState, now_ms: u64, obstacle: Obstacle) {
        let is_new =
            self.said.is_none_or(|(said, at_ms)| said != obstacle || now_ms.saturating_sub(at_ms) >= SAY_AGAIN_MS);
        let failed_ms = state.myself().primary().map(|primary| state.node(primary).contact.failed_ms);
        let is_usual = failed_ms.is_some_and(|at_ms| now_ms.saturating_sub(at_ms) < state.timeout_ms() + USUAL_MS);
        if !is_new {
            return;
        }
        if is_usual {
            // Looked at again when it has lasted longer.
            return;
        }
        self.said = Some((obstacle, now_ms));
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
            let (needed, votes) = (state.quorum(), self.votes.len());
            tracing::info!("Needed quorum: {needed}. Number of votes received so far: {votes}");
        }
    }
}

/// Why this replica must not ask for votes, whatever the time.
fn obstacle_to_standing(state: &ClusterState, candidacy: Candidacy, now_ms: u64) -> Option<Obstacle> {
    let Candidacy { verdict, condition, copy, is_in_step, is_ordered, down_ms, .. } = candidacy;
    // An order overrules every objection, but half loaded data cannot be served, and the shard map decides alone.
    let stands =
        |objection: &Objection| !is_ordered || condition == Condition::Loading || *objection == Objection::NotInSync;
    if let Some(objection) = verdict.err().filter(stands) {
        return Some(Obstacle::Data(objection));
    }
    // A replica that has not been in step with the primary gives way to a sibling with other data, for the time of an election.
    let has_data = |node: &ClusterNode| {
        let standing = node.contact.standing;
        let is_covered = copy.place.zip(standing.place).is_some_and(|(own, theirs)| own.covers(&theirs));
        !node.is_unreachable() && standing.offset > 0 && !standing.stands_back && !is_covered
    };
    let may_give_way = !is_ordered && !is_in_step && down_ms < election_ms(state) && state.is_in_sync().is_none();
    if may_give_way && rivals(state).any(has_data) {
        return Some(Obstacle::Sibling);
    }
    (state.is_in_group() && votes::siblings_backed_ms(state, now_ms, NodeIndex::MYSELF) > 0)
        .then_some(Obstacle::OwnVote)
}

/// How many rivals have more data, and how many have as much and the smaller id. Among those, a member whose users differ
/// comes last: it may have a mistaken password.
fn rank(state: &ClusterState, own: DataCopy) -> (usize, usize) {
    let place = |node: &ClusterNode| (state.group_users.differing_count(&node.id) > 0, node.id);
    let (mut ahead, mut ties) = (0, 0);
    for node in rivals(state).filter(|node| !node.contact.standing.stands_back) {
        match node.data_copy().compare(&own) {
            Ordering::Greater => ahead += 1,
            Ordering::Equal => ties += usize::from(place(node) < place(state.myself()) && !node.is_unreachable()),
            Ordering::Less => {}
        }
    }
    (ahead, ties)
}

/// Whether every sibling that answers has given its last word.
fn has_all_last_words(state: &ClusterState) -> bool {
    state.is_in_sync().is_some()
        || rivals(state).all(|node| node.is_unreachable() || node.contact.standing.is_last_word)
}

/// Whether the nodes that a failover concerns would follow it. Redis sees only slots change their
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
pub(super) fn displaced_ms(state: &ClusterState, now_ms: u64) -> Option<u64> {
    let primary = state.node(state.myself().primary()?);
    let since_ms = primary.contact.data_ms.max(primary.contact.pong_ms) + state.timeout_ms() * 3 / 2;
    (primary.flags().has(NodeFlags::NO_ADDRESS) && !primary.has_failed() && now_ms >= since_ms).then_some(since_ms)
}

/// How long a replica may win with the votes that it has asked for.
pub(super) fn election_ms(state: &ClusterState) -> u64 {
    (state.timeout_ms() * TIMEOUTS_PER_ELECTION).max(ELECTION_MIN_MS)
}

/// How many other shards that have lost their primary ask for votes before this one. As each is served, the next has its turn.
fn shards_ahead(state: &ClusterState) -> usize {
    // Shards without slots come last.
    let order = |primary: NodeIndex| (state.node(primary).slots_count() == 0, state.node(primary).id);
    let Some(own) = state.myself().primary().map(order) else { return 0 };
    let is_ahead = |primary: &NodeIndex| {
        let node = state.node(*primary);
        node.is_unreachable() && node.is_primary() && order(*primary) < own
    };
    let candidates = state.nodes().iter().filter(|node| node.is_replica() && !node.is_unreachable());
    let mut ahead: Vec<NodeIndex> = candidates.filter_map(|node| node.primary()).filter(is_ahead).collect();
    ahead.compact_sort();
    ahead.dedup();
    ahead.len().min(SHARDS_AHEAD_MAX)
}

/// Whether all who vote do so again for the same candidate. Other servers vote once for a shard, whatever the epoch.
fn has_kin_voters(state: &ClusterState) -> bool {
    let mut voters = state.nodes().iter().filter(|node| state.is_voter(node));
    voters.all(|node| node.is_myself() || node.is_unreachable() || node.contact.is_kin)
}
