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

use super::super::message::{Body, Header, Message};
use super::super::node::{ClusterNode, Epoch, NodeFlags, NodeIndex};
use super::handover::is_up;
use super::storing::Intention;
use super::{LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::base::leadership::{Condition, Objection};
use crate::base::slot::SlotSet;
use crate::base::sorting::CompactSort;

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

impl Machine {
    pub(super) fn forget_election(&mut self) {
        self.election = Election::default();
    }

    /// Goes on with this node's candidacy, if there is reason for one.
    pub(super) fn tend_election(&mut self, now: Now) {
        self.sync.is_elected = false;
        let myself = self.state.myself();
        let is_ordered = self.may_start_manual();
        let Some(primary) = myself.primary.filter(|_| myself.is_replica()) else { return };
        let no_failover = self.state.settings.no_failover && !is_ordered || self.is_leaving();
        self.give_last_word();
        let leader = self.state.node(primary);
        let down_since_ms = if leader.has_failed() { Some(leader.contact.failed_ms) } else { self.displaced_ms(now) };
        let down_since_ms = down_since_ms.or(self.is_out_of_set(primary).then_some(0));
        if down_since_ms.is_none() && !is_ordered || no_failover || !self.is_failover_followed(primary) {
            self.election.said = None;
            return;
        }
        // An order overrules every objection, but half loaded data cannot be served, and the in-sync set decides alone.
        if let Err(objection) = self.may_be_elected()
            && (!is_ordered || self.condition() == Condition::Loading || objection == Objection::NotInSync)
        {
            return self.say(now, Obstacle::Data(objection));
        }
        let lasts_ms = self.election_ms();
        // A sibling that could not win by then may never stand.
        let down_ms = down_since_ms.map_or(0, |since_ms| now.ms.saturating_sub(since_ms));
        if !is_ordered && down_ms < lasts_ms && self.must_leave_it_to_sibling() {
            return self.say(now, Obstacle::Sibling);
        }
        if self.siblings_backed_ms(now, NodeIndex::MYSELF) > 0 && self.state.is_in_group() {
            return self.say(now, Obstacle::OwnVote);
        }
        let age_ms = self.election.begins_ms.map(|begins_ms| now.ms.saturating_sub(begins_ms));
        if age_ms.is_none_or(|age_ms| age_ms > lasts_ms * 2) {
            self.schedule(now, is_ordered);
            if !is_ordered {
                return;
            }
        }
        if self.election.asked_ms.is_none() && !is_ordered {
            self.reconsider_turn(now);
        }
        let begins_ms = self.election.begins_ms.unwrap_or(now.ms);
        if now.ms < begins_ms {
            return self.say(now, Obstacle::Delay);
        }
        if now.ms - begins_ms > lasts_ms {
            return self.say(now, Obstacle::Expired);
        }
        // A node whose disk stalls or fails must not raise the epoch again and again.
        if self.has_unstored_pledge() && self.won_epoch().is_none() {
            return;
        }
        if self.election.asked_ms.is_none() {
            return self.ask_for_votes(now, is_ordered);
        }
        self.vote_for_myself();
        if self.won_epoch().is_some() {
            // The shard map has the last word. This node takes over when a version names it.
            self.sync.is_elected = self.state.shard_set().is_some() || self.is_map_awaited();
            return if self.sync.is_elected { self.say(now, Obstacle::Map) } else { self.win(now) };
        }
        let is_quiet = self.election.asked_ms.is_some_and(|asked_ms| now.ms - asked_ms >= ASK_AGAIN_MS);
        // A vote is for the epoch that the voter has: an election of an older one is over. Who was ordered has the primary's writes held back
        // meanwhile, and no rivals: it begins another at once, where slots that move elsewhere have changed the epoch.
        let is_over = self.state.current_epoch != self.election.epoch;
        if self.has_unstored_pledge() {
            // The request has not left yet.
            self.election.renews_ms = self.election.renews_ms.max(now.ms + RENEW_MS);
        }
        let is_late = now.ms >= self.election.renews_ms && self.has_kin_voters();
        if is_quiet && (is_over && is_ordered || is_late) {
            self.ask_for_votes(now, is_ordered);
        } else if is_quiet && !is_over {
            self.send_request(now, is_ordered);
        }
        self.say(now, Obstacle::Votes);
    }

    /// The epoch of the election for which this node has enough votes.
    pub(super) fn won_epoch(&self) -> Option<Epoch> {
        let Election { votes, has_own_vote, epoch, .. } = &self.election;
        let has_own_vote = *has_own_vote && self.state.last_vote_epoch >= *epoch;
        (votes.len() + usize::from(has_own_vote) >= self.state.quorum()).then_some(*epoch)
    }

    /// Casts this candidate's own vote, if it is a voter and lacks only that one.
    fn vote_for_myself(&mut self) {
        let epoch = self.election.epoch;
        let is_free = self.state.last_vote_epoch < epoch && self.state.current_epoch == epoch;
        if self.votes() && is_free && self.election.votes.len() + 1 == self.state.quorum() {
            self.pledge();
            (self.state.last_vote_epoch, self.election.has_own_vote) = (epoch, true);
        }
    }

    /// Whether this node's shard has slots, and is about to get an in-sync set.
    fn is_map_awaited(&self) -> bool {
        self.state.map().is_on() && self.leader_slots_count() > 0
    }

    /// Whether the primary of an in-sync set has restarted without its data. It answers, but only a replica can lead.
    fn is_out_of_set(&self, primary: NodeIndex) -> bool {
        let node = self.state.node(primary);
        let has_lost_data = if node.is_myself() { self.has_lost_data() } else { node.contact.lifecycle.has_lost_data };
        has_lost_data && self.state.map().led_by(&node.id).is_some()
    }

    /// Whether the nodes that a failover concerns would follow it. Redis and earlier releases see only slots change their
    /// owner. Their primary without slots would stay one, and their sources would go on sending keys to it.
    ///
    /// A primary that has been silent since this node's start may never speak again, so it gets the benefit of the doubt.
    fn is_failover_followed(&self, primary: NodeIndex) -> bool {
        let follows = |index: NodeIndex| self.state.node(index).contact.follows_empty_shards();
        let mut sources = self.state.importing_from.values();
        self.state.node(primary).slots_count() > 0
            || follows(primary) != Some(false) && sources.all(|source| follows(*source) == Some(true))
    }

    /// Since when this replica's primary counts as down without the flag FAIL: it has lost its address, and is silent.
    /// After the node timeout the others have one more round of pings, to find it failing or to tell its new address.
    fn displaced_ms(&self, now: Now) -> Option<u64> {
        let primary = self.state.node(self.state.myself().primary?);
        let since_ms = primary.contact.data_ms.max(primary.contact.pong_ms) + self.timeout_ms() * 3 / 2;
        (primary.flags.has(NodeFlags::NO_ADDRESS) && !primary.has_failed() && now.ms >= since_ms).then_some(since_ms)
    }

    /// How long a replica may win with the votes that it has asked for.
    fn election_ms(&self) -> u64 {
        (self.timeout_ms() * TIMEOUTS_PER_ELECTION).max(ELECTION_MIN_MS)
    }

    /// Tells siblings once how far this node is, now that its primary has failed and it acknowledges nothing more.
    fn give_last_word(&mut self) {
        let is_due = self.holds_acknowledgements();
        if !std::mem::replace(&mut self.election.has_told, is_due) && is_due {
            self.tell_siblings();
        }
    }

    fn tell_siblings(&mut self) {
        let primary = self.state.myself().primary;
        self.broadcast_pong(|machine, index| {
            let node = machine.state.node(index);
            node.is_replica() && node.primary == primary
        });
    }

    /// Whoever has not been in step with the failed primary gives way to a sibling that has, and that stands.
    fn must_leave_it_to_sibling(&self) -> bool {
        let has_data = |rival: NodeIndex| {
            let node = self.state.node(rival);
            let standing = &node.contact.standing;
            !node.is_unreachable() && standing.offset > 0 && !standing.stands_back
        };
        self.is_in_sync().is_none() && self.place_in_step().is_none() && self.rivals().into_iter().any(has_data)
    }

    /// Siblings that could take over as well.
    pub(super) fn rivals(&self) -> Vec<NodeIndex> {
        let Some(primary) = self.state.myself().primary else { return Vec::new() };
        let is_rival = |index: &NodeIndex| {
            let node = self.state.node(*index);
            *index != NodeIndex::MYSELF && !node.flags.has(NodeFlags::NO_FAILOVER)
        };
        self.state.replicas_of(primary).filter(is_rival).collect()
    }

    /// How many rivals have more data, and how many have as much and the smaller id.
    fn rank(&self) -> (usize, usize) {
        let (own, own_id) = (self.standing().copy(self.lifecycle()), self.state.myself().id);
        let (mut ahead, mut ties) = (0, 0);
        for rival in self.rivals() {
            let node = self.state.node(rival);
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
    fn shards_ahead(&self) -> usize {
        // Shards without slots come last.
        let order = |primary: NodeIndex| (self.state.node(primary).slots_count() == 0, self.state.node(primary).id);
        let Some(own) = self.state.myself().primary.map(order) else { return 0 };
        let is_ahead = |primary: &NodeIndex| {
            let node = self.state.node(*primary);
            node.is_unreachable() && node.is_primary() && order(*primary) < own
        };
        let candidates = self.state.nodes().iter().filter(|node| node.is_replica() && !node.is_unreachable());
        let mut ahead: Vec<NodeIndex> = candidates.filter_map(|node| node.primary).filter(is_ahead).collect();
        ahead.compact_sort();
        ahead.dedup();
        ahead.len().min(SHARDS_AHEAD_MAX)
    }

    /// Whether all who vote do so again for the same candidate. Other servers vote once for a shard, whatever the epoch.
    fn has_kin_voters(&self) -> bool {
        let mut voters = self.state.nodes().iter().filter(|node| self.state.is_voter(node));
        voters.all(|node| node.is_myself() || node.is_unreachable() || node.contact.is_kin)
    }

    /// Whether every sibling that answers has given its last word.
    fn has_all_last_words(&self) -> bool {
        let mut rivals = self.rivals().into_iter().map(|rival| self.state.node(rival));
        self.is_in_sync().is_some() || rivals.all(|node| node.is_unreachable() || node.contact.standing.is_last_word)
    }

    /// What this node waits from its decision to stand on, and its rank.
    fn turn(&mut self, now: Now) -> (u64, usize) {
        let (rank, ties) = self.rank();
        let heard_ms = self.has_all_last_words().then(|| self.election.heard_all_ms.unwrap_or(now.ms));
        self.election.heard_all_ms = heard_ms;
        let Election { scheduled_ms, patience_ms, .. } = self.election;
        let base_ms = heard_ms.map_or(patience_ms, |heard_ms| patience_ms.min(heard_ms - scheduled_ms));
        let siblings_ms = rank as u64 * RANK_DELAY_MS + ties as u64 * TIE_DELAY_MS;
        (base_ms + siblings_ms + self.shards_ahead() as u64 * SHARD_DELAY_MS, rank)
    }

    fn schedule(&mut self, now: Now, is_ordered: bool) {
        let is_first = self.election.begins_ms.is_none();
        self.election = Election {
            scheduled_ms: now.ms,
            patience_ms: PATIENCE_MS + self.random.below(PATIENCE_SPREAD_MS),
            said: self.election.said,
            has_told: self.election.has_told,
            ..Election::default()
        };
        let (delay_ms, rank) = if is_ordered { (0, 0) } else { self.turn(now) };
        (self.election.begins_ms, self.election.rank) = (Some(now.ms + delay_ms), rank);
        tracing::info!(
            "Start of election delayed for {delay_ms} milliseconds (rank #{rank}, offset {}).{}",
            self.standing().offset,
            if rank == 0 && !is_ordered { " This is the best ranked replica." } else { "" }
        );
        if !is_first {
            // What they were told before may have been lost.
            self.tell_siblings();
        }
    }

    /// Siblings have told how far they are, or do not answer any more.
    fn reconsider_turn(&mut self, now: Now) {
        let (delay_ms, rank) = self.turn(now);
        self.election.begins_ms = Some(self.election.scheduled_ms + delay_ms);
        if std::mem::replace(&mut self.election.rank, rank) != rank {
            tracing::info!("Replica rank updated to #{rank}, the delay is {delay_ms} milliseconds now.");
        }
    }

    fn ask_for_votes(&mut self, now: Now, is_ordered: bool) {
        self.pledge();
        self.state.current_epoch = self.state.current_epoch.of_election();
        self.election.epoch = self.state.current_epoch;
        (self.election.votes, self.election.has_own_vote) = (Vec::new(), false);
        let wait_ms = RENEW_MS << self.election.rounds.min(10);
        self.election.renews_ms = now.ms + wait_ms + self.random.below(wait_ms);
        self.election.rounds += 1;
        tracing::info!("Starting a failover election for epoch {}.", self.election.epoch);
        self.send_request(now, is_ordered);
    }

    fn send_request(&mut self, now: Now, is_ordered: bool) {
        self.election.asked_ms = Some(now.ms);
        let header = Header { is_ordered: is_ordered || self.displaced_ms(now).is_some(), ..self.header() };
        self.broadcast(&Message { header, body: Body::VoteRequest }, |_, _| true);
    }

    /// A primary has voted for this node.
    pub(super) fn count_vote(&mut self, sender: NodeIndex, header: &Header) {
        let node = self.state.node(sender);
        // Voted in the epoch of this election, by one of those who decide, for the first time.
        let counts = self.state.is_voter(node)
            && self.election.asked_ms.is_some()
            && header.current_epoch == self.election.epoch
            && !self.election.votes.contains(&node.id);
        if counts {
            self.election.votes.push(node.id);
        }
    }

    fn win(&mut self, now: Now) {
        if !self.must_save() && !self.intends(&Intention::Win) {
            tracing::info!("Enough votes for epoch {}. Saving the new role.", self.election.epoch);
        }
        if !self.may_carry_out(Intention::Win) {
            return;
        }
        tracing::info!("Failover election won: I'm the new master.");
        // A set that its primary was about to enter must not count on data that this node changes from now on.
        self.renew_copy();
        let epoch = self.election.epoch;
        let myself = self.state.myself_mut();
        if myself.config_epoch < epoch {
            myself.config_epoch = epoch;
            tracing::info!("configEpoch set to {epoch} after successful failover");
        }
        self.replace_primary(now);
    }

    /// This node becomes a primary and takes its primary's slots; everybody is told.
    pub(super) fn replace_primary(&mut self, now: Now) {
        let Some(primary) = self.state.myself().primary else { return };
        self.keep_copy();
        self.note_replaced(now, primary);
        let slots = self.state.node(primary).slots.clone();
        self.note_new_leader(now, NodeIndex::MYSELF);
        for slot in slots.iter().flat_map(|slots| slots.iter()) {
            self.inherit(slot);
            // The primary had it by then: that it was closed may not have come by the stream.
            self.state.importing_from.remove(&slot);
        }
        self.end_manual_failover();
        self.forget_election();
        self.has_news = true;
        self.changed();
    }

    // ---- votes of this node --------------------------------------------------------------------------------------------

    /// A replica asks this node for its vote.
    pub(super) fn consider_vote(&mut self, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
        if !self.votes() {
            return;
        }
        if let Err(reason) = self.may_vote(now, sender, header) {
            let node = self.state.node(sender);
            tracing::warn!("Failover auth denied to {} ({}): {reason}", node.id, node.log_name());
            // If its claims are out of date, its next request has the right ones.
            return self.correct(link, sender, header);
        }
        self.pledge();
        self.state.last_vote_epoch = self.state.current_epoch;
        self.back(now, sender, header.is_ordered);
        if self.election.asked_ms.is_some() && self.state.myself().is_replica() {
            self.forget_election();
        }
        let node = self.state.node(sender);
        let epoch = self.state.current_epoch;
        tracing::info!("Failover auth granted to {} ({}) for epoch {epoch}", node.id, node.log_name());
        self.send_to(sender, Body::Vote);
    }

    /// This node has voted for a replica: its siblings get no vote until it has taken over, or can do so no more. If two were elected one
    /// after the other, what the first had written would be lost.
    fn back(&mut self, now: Now, candidate: NodeIndex, is_ordered: bool) {
        let lasts_ms = if is_ordered { self.state.settings.manual_failover_ms } else { self.election_ms() };
        let backed_until_ms = &mut self.state.node_mut(candidate).contact.backed_until_ms;
        // Who was not ordered may ask again and again without success: its siblings have their turn all the same.
        if is_ordered || *backed_until_ms <= now.ms {
            *backed_until_ms = (now.ms + lasts_ms).max(*backed_until_ms);
        }
    }

    /// How long the siblings of a replica may still take over with this node's vote.
    fn siblings_backed_ms(&self, now: Now, candidate: NodeIndex) -> u64 {
        let primary = self.state.node(candidate).primary;
        let is_sibling = |node: &ClusterNode| node.is_replica() && node.primary == primary;
        let siblings = self.state.indexes().filter(|index| *index != candidate && is_sibling(self.state.node(*index)));
        let left_ms = siblings.map(|sibling| self.state.node(sibling).contact.backed_until_ms.saturating_sub(now.ms));
        left_ms.max().unwrap_or(0)
    }

    fn may_vote(&self, now: Now, sender: NodeIndex, header: &Header) -> Result<(), String> {
        let current = self.state.current_epoch;
        if header.current_epoch < current {
            return Err(format!("reqEpoch ({}) < curEpoch({current})", header.current_epoch));
        }
        if self.state.last_vote_epoch >= current {
            return Err(format!("already voted for epoch {current}"));
        }
        let node = self.state.node(sender);
        if node.is_primary() {
            return Err("it is a master node".to_owned());
        }
        let map = self.state.map();
        if (map.is_on() || map.is_group()) && node.contact.sync.is_none_or(|sync| sync.version < map.version) {
            return Err("it does not know the latest shard map".to_owned());
        }
        match node.primary {
            Some(primary) => self.may_replace(primary, header)?,
            // This node has joined after that primary had lost its address, so nobody has introduced the two.
            None if self.are_unserved(&header.slots) => {}
            None => return Err("I don't know its master".to_owned()),
        }
        if !header.is_ordered && self.is_better_candidate(now, node) {
            return Err("I stand for election myself, and rank higher".to_owned());
        }
        let left_ms = self.siblings_backed_ms(now, sender);
        if left_ms > 0 {
            return Err(format!("can't vote about this master before {left_ms} milliseconds"));
        }
        if self.governs_any(&header.slots) {
            return Ok(());
        }
        let newer = header.slots.iter().find_map(|slot| {
            let owner = self.state.node(self.state.owner(slot)?);
            let is_newer = owner.config_epoch > header.config_epoch && !self.state.unclaimed.contains(slot);
            is_newer.then_some((slot, owner.config_epoch))
        });
        match newer {
            Some((slot, epoch)) => Err(format!("slot {slot} epoch ({epoch}) > reqEpoch ({})", header.config_epoch)),
            None => Ok(()),
        }
    }

    /// Whether this voter asks for votes too, and has more data than its rival, or as much and the smaller id.
    fn is_better_candidate(&self, now: Now, rival: &ClusterNode) -> bool {
        let (own, other) =
            (self.standing().copy(self.lifecycle()), rival.contact.standing.copy(rival.contact.lifecycle));
        let is_asking = self.election.asked_ms.is_some_and(|asked_ms| now.ms < asked_ms + RENEW_MS);
        is_asking && own.compare(&other).then(rival.id.cmp(&self.state.myself().id)).is_gt()
    }

    /// Whether these are slots, and none of them has an owner.
    fn are_unserved(&self, slots: &SlotSet) -> bool {
        !slots.is_empty() && slots.iter().all(|slot| self.state.owner(slot).is_none())
    }

    /// Whether the sender of this request for votes may take the place of its primary. The error says why not.
    fn may_replace(&self, primary: NodeIndex, header: &Header) -> Result<(), String> {
        if !self.state.node(primary).has_failed() && !header.is_ordered && !self.is_out_of_set(primary) {
            return Err("its master is up".to_owned());
        }
        let is_claimed = |slots: &SlotSet| !slots.without(&self.state.unclaimed.slots()).is_empty();
        if header.slots.is_empty() && self.state.node(primary).slots().is_some_and(is_claimed) {
            return Err("it does not know its master's slots".to_owned());
        }
        // It may not have heard that another node has replaced its primary.
        if self.state.indexes().any(|index| is_up(self.state.node(index)) && self.has_replaced(index, primary)) {
            return Err("its master has been replaced".to_owned());
        }
        Ok(())
    }

    fn say(&mut self, now: Now, obstacle: Obstacle) {
        let is_new = self
            .election
            .said
            .is_none_or(|(said, at_ms)| said != obstacle || now.ms.saturating_sub(at_ms) >= SAY_AGAIN_MS);
        let failed_ms = self.state.myself().primary.map(|primary| self.state.node(primary).contact.failed_ms);
        let is_usual = failed_ms.is_some_and(|at_ms| now.ms.saturating_sub(at_ms) < self.timeout_ms() + USUAL_MS);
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
                 configuration option."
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
            let (needed, votes) = (self.state.quorum(), self.election.votes.len());
            tracing::info!("Needed quorum: {needed}. Number of votes received so far: {votes}");
        }
    }
}
