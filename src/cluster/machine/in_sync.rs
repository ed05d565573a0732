//! The in-sync set of this node's shard: which replicas a primary waits for, and which set it wants.
//!
//! ```text
//! a replica keeps up          the primary begins to wait for it                    Stage::Joining
//! it has all up to there      the primary proposes a set with it                   Stage::Proposed
//! the voters have chosen it   it may be elected                                    Stage::Member
//! it is silent or behind      the primary proposes a set without it, and waits for it until that is chosen
//! ```
//!
//! So a primary always waits for every replica that could be elected.

use super::leases::Promises;
use super::map_changes::Proposer;
use super::map_moves::Moves;
use super::{Action, Machine, Now};
use crate::base::hex::HexId;
use crate::base::leadership::{Files, HistoryPlace};
use crate::base::member::{CopyId, Member};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::sync::map::{Shard, ShardMap, Version};

/// A replica that has not joined although it keeps up is tried again after so many node timeouts.
const REJOIN_TIMEOUTS: u64 = 1;

/// What this node knows of the mode beside nodes.conf.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncState {
    pub proposer: Proposer,
    pub followers: Vec<Follower>,
    pub promises: Promises,
    pub moves: Moves,
    /// This primary must not answer before its shard has a version above this one. Then no proposal and no grant of
    /// slots from before can be chosen any more.
    pub fence: Option<Version>,
    /// This replica has the votes of an election.
    pub is_elected: bool,
    /// Until when this node tries to lead at an operator's order, whatever is lost. In monotonic milliseconds.
    pub override_until_ms: u64,
    pub is_importing: bool,
    /// The kernel's id of this boot. It is stored once the files have been judged.
    pub boot_id: Option<u128>,
    /// A map has been learned in this step.
    pub is_map_new: bool,
    /// All members have everything that this primary had when it began to lead the set.
    is_serving: bool,
    /// Where the replication stream ended at the last tick.
    last_end: u64,
    /// Since when this primary could have entered its first set, in monotonic milliseconds.
    ready_since_ms: Option<u64>,
    /// Replicas that were too slow, each with the monotonic time from which it may join again.
    barred: Vec<(HexId, u64)>,
}

/// What is restored with the map if nodes.conf cannot be written.
#[derive(Clone)]
pub(super) struct Undo {
    followers: Vec<Follower>,
    fence: Option<Version>,
    override_until_ms: u64,
}

impl SyncState {
    pub fn undo(&self) -> Undo {
        Undo { followers: self.followers.clone(), fence: self.fence, override_until_ms: self.override_until_ms }
    }

    /// No packet of the step has left, and its votes do not count.
    pub fn restore(&mut self, undo: Undo) {
        (self.followers, self.fence) = (undo.followers, undo.fence.max(self.fence));
        self.override_until_ms = undo.override_until_ms;
        self.proposer.give_up_round();
    }
}

/// A replica that this primary waits for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Follower {
    pub member: Member,
    pub stage: Stage,
    /// The end of its lease, when the last one was asked for, and when the last one that it has granted was.
    pub lease_until_ms: u64,
    pub asked_ms: u64,
    pub granted_ms: u64,
    /// The offset that it must acknowledge next, and since when the stream has that.
    target: (u64, u64),
    /// It is to leave the set.
    pub is_failing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Writes up to this offset may have been acknowledged without it.
    Joining(u64),
    CaughtUp,
    /// It is in a proposal for this version.
    Proposed(Version),
    Member,
}

impl Follower {
    fn new(member: Member, stage: Stage, now: Now) -> Follower {
        let target = (0, now.ms);
        Follower { member, stage, lease_until_ms: 0, asked_ms: 0, granted_ms: now.ms, target, is_failing: false }
    }

    pub fn may_be_elected(&self) -> bool {
        matches!(self.stage, Stage::Proposed(_) | Stage::Member)
    }
}

/// What the link of a replica shows.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaFacts {
    pub node: HexId,
    /// Its data, and the offset up to which it has the stream as safely as its `appendfsync` asks.
    pub safe: Option<(CopyId, u64)>,
    pub needs_snapshot: bool,
}

impl Machine {
    pub fn own_member(&self) -> Member {
        Member { node: self.state.myself().id, copy: self.state.sync.copy }
    }

    /// Whether this node is in the set of its shard. `None` if the shard has none.
    pub fn is_in_sync(&self) -> Option<bool> {
        self.state.shard_set().map(|shard| shard.members.contains(&self.own_member()))
    }

    /// Whether this replica is a member, and its primary does not answer or has lost its data. It may be the last copy.
    pub(super) fn may_be_last_member(&self) -> bool {
        let primary = self.state.myself().primary.map(|primary| self.state.node(primary));
        let is_sound =
            |node: &ClusterNode| node.is_connected && !node.is_unreachable() && !node.contact.lifecycle.has_lost_data;
        self.state.myself().is_replica()
            && self.is_in_sync() == Some(true)
            && self.leader_slots_count() > 0
            && !primary.is_some_and(is_sound)
    }

    /// Whether this replica's set would keep fewer replicas than `cluster-migration-barrier` without it.
    pub(super) fn is_needed_in_set(&self) -> bool {
        let is_small = |shard: &Shard| shard.members.len() < self.state.settings.migration_barrier + 2;
        self.may_be_last_member() || self.is_in_sync() == Some(true) && self.state.shard_set().is_some_and(is_small)
    }

    /// The replicas that must have a write before this primary answers it.
    pub fn awaited_members(&self) -> impl Iterator<Item = Member> {
        self.sync.followers.iter().map(|follower| follower.member)
    }

    /// How many replicas this primary's set has. `None` without a set.
    pub fn in_sync_replicas_count(&self) -> Option<usize> {
        self.state.own_set().map(|shard| shard.members.len() - 1)
    }

    /// This node's data may lack something that it has acknowledged, so it is no member of any set from now on.
    pub(super) fn renew_copy(&mut self) {
        if self.state.map().is_on() {
            if !self.must_save() {
                self.pledge();
            }
            self.has_news = true;
        }
        self.state.sync.copy = CopyId::random(&mut self.random);
    }

    /// Like [`Machine::leave_set`], and a pledge even without a map. The data must stay as they are until it is stored.
    pub fn pledge_to_leave_set(&mut self) {
        self.pledge();
        self.has_news |= self.state.map().is_on();
        self.state.sync.copy = CopyId::random(&mut self.random);
    }

    /// Notes the kernel's id of this boot.
    pub fn note_boot(&mut self, boot_id: Option<u128>) {
        self.sync.boot_id = boot_id;
    }

    /// Before the files are judged: whether this node has last run in another boot, or on another machine. `None` if
    /// that is not known.
    pub fn has_rebooted(&self) -> Option<bool> {
        self.state.sync.boot_id.zip(self.sync.boot_id).map(|(last, own)| last != own)
    }

    /// This node has started from `files`. It stays a member only if they have all its data.
    pub(super) fn judge_copy(&mut self, files: Files) {
        let stopped_at = self.state.sync.stopped_at.take();
        let is_whole = match files {
            // The files were judged by today's `appendfsync`, which may be stricter than that of the last run.
            Files::Complete => {
                stopped_at.is_some() || !(self.state.sync.delays_fsync && self.state.settings.fsyncs_always)
            }
            Files::Snapshot(Some(saved)) => stopped_at.is_some_and(|stopped_at| saved.covers(&stopped_at)),
            _ => false,
        };
        if stopped_at.is_some() || self.state.map().is_on() && (!is_whole || self.has_rebooted() != Some(false)) {
            self.keep_copy();
        }
        self.state.sync.boot_id = self.sync.boot_id;
        self.note_fsync_policy();
        if !is_whole {
            self.renew_copy();
        }
    }

    /// Stores whether this node acknowledges writes that are not on its disk yet.
    pub(super) fn note_fsync_policy(&mut self) {
        self.set_fsync_policy(self.state.settings.fsyncs_always);
    }

    /// Whether nodes.conf must have this policy before it takes effect.
    pub fn must_store_fsync_policy(&self, fsyncs_always: bool) -> bool {
        self.state.sync.delays_fsync == fsyncs_always && self.data.files.is_some() && self.state.map().is_on()
    }

    /// Notes whether each write is on the disk before it is acknowledged. CONFIG SET orders this before the setting changes.
    pub fn set_fsync_policy(&mut self, fsyncs_always: bool) {
        if self.must_store_fsync_policy(fsyncs_always) {
            self.keep_copy();
        }
        if self.data.files.is_some() {
            self.state.sync.delays_fsync = !fsyncs_always;
        }
    }

    /// The node ends. Notes where its data are, so that it stays a member if it starts from a snapshot of them.
    /// On a primary, `data_end` is the replication offset without its last pings.
    pub fn note_stop(&mut self, data_end: Option<u64>) {
        if self.is_in_sync() == Some(true) && self.data.files.is_some() {
            self.state.sync.stopped_at =
                self.own_place().map(|place| HistoryPlace { offset: data_end.unwrap_or(place.offset), ..place });
            self.is_unsaved = true;
        }
    }

    /// Makes this primary change the map before it answers again.
    pub(super) fn require_fence(&mut self) {
        self.sync.fence = Some(self.state.map().version.max(self.sync.proposer.proposed));
    }

    /// Whether this primary has a set and cannot know yet which slots and members it has.
    pub fn is_unconfirmed(&self) -> bool {
        self.state.own_set().is_some() && self.sync.fence.is_some()
    }

    /// All members have everything that this primary had when it began to lead the set.
    pub fn note_serving(&mut self) {
        self.sync.is_serving = self.state.own_set().is_some();
    }

    /// Whether this primary answers requests under its set now.
    pub(super) fn is_serving(&self, now: Now) -> bool {
        self.sync.is_serving && now.ms < self.lease_until_ms(now.ms)
    }

    // ---- followers ---------------------------------------------------------------------------------------------------

    /// Periodic work of a primary: judges its replicas by their links. The replication stream ends at `end`.
    pub fn note_replicas(&mut self, now: Now, end: u64, links: &[ReplicaFacts]) {
        let last_end = std::mem::replace(&mut self.sync.last_end, end);
        if !self.may_have_followers() {
            return;
        }
        self.sync.barred.retain(|(_, until_ms)| now.ms < *until_ms);
        for link in links {
            let Some((copy, offset)) = link.safe else { continue };
            let is_known = self.awaited_members().any(|member| member.node == link.node);
            let is_barred = self.sync.barred.iter().any(|(node, _)| *node == link.node);
            if !is_known && !is_barred && offset >= last_end && self.is_available(&link.node) {
                let member = Member { node: link.node, copy };
                self.sync.followers.push(Follower::new(member, Stage::Joining(end), now));
            }
        }
        let (patience_ms, timeout_ms) = (self.patience_ms(), self.timeout_ms());
        let own_shard = self.state.myself().shard;
        for follower in &mut self.sync.followers {
            // A replica whose machine has restarted may have left an old link behind.
            let link = links.iter().rfind(|link| link.node == follower.member.node);
            let safe = link.and_then(|link| link.safe);
            let offset = safe.filter(|(copy, _)| *copy == follower.member.copy).map(|(_, offset)| offset);
            if offset >= Some(follower.target.0) {
                follower.target = (end, now.ms);
            }
            if matches!(follower.stage, Stage::Joining(needed) if offset >= Some(needed)) {
                follower.stage = Stage::CaughtUp;
            }
            let has_other_data = safe.is_some() && offset.is_none() || link.is_some_and(|link| link.needs_snapshot);
            let is_late = now.ms.saturating_sub(follower.target.1.min(follower.granted_ms)) > patience_ms;
            if is_late && !follower.is_failing && safe.is_some() {
                self.sync.barred.push((follower.member.node, now.ms + timeout_ms * REJOIN_TIMEOUTS));
            }
            let node = self.state.find(&follower.member.node).map(|index| self.state.node(index));
            let is_leaving = |node: &ClusterNode| node.contact.lifecycle.is_leaving || node.shard != own_shard;
            let has_left = link.is_none() && node.is_some_and(is_leaving);
            follower.is_failing |= has_other_data || is_late || has_left;
        }
    }

    fn may_have_followers(&self) -> bool {
        let has_use = self.state.myself().slots_count() > 0 || self.sync.is_importing;
        let is_entitled = self.state.own_set().is_some() || self.state.shard_set().is_none() && has_use;
        self.state.map().is_on() && self.state.myself().is_primary() && is_entitled && !self.has_lost_data()
    }

    /// Whether a node is known, and answers.
    fn is_available(&self, id: &HexId) -> bool {
        self.state.find(id).is_some_and(|index| !self.state.node(index).is_unreachable())
    }

    /// Brings the followers into line with the map: each member is one, and a failing replica that is none goes.
    fn update_followers(&mut self, now: Now) {
        if !self.may_have_followers() {
            // A primary that has lost its data stays in its term if the loss is accepted.
            self.sync.is_serving &= self.state.own_set().is_some();
            return self.sync.followers.clear();
        }
        let version = self.state.map().version;
        let members = self.state.own_set().map_or(Vec::new(), |shard| shard.members[1..].to_vec());
        let mut followers = std::mem::take(&mut self.sync.followers);
        followers.retain_mut(|follower| {
            follower.is_failing |= !self.is_available(&follower.member.node);
            follower.stage = match follower.stage {
                _ if members.contains(&follower.member) => Stage::Member,
                Stage::Member => return false,
                Stage::Proposed(proposed) if proposed <= version => Stage::CaughtUp,
                stage => stage,
            };
            follower.may_be_elected() || !follower.is_failing
        });
        for member in members {
            if followers.iter().all(|follower| follower.member != member) {
                let is_failing = !self.is_available(&member.node);
                followers.push(Follower { is_failing, ..Follower::new(member, Stage::Member, now) });
            }
        }
        self.sync.followers = followers;
    }

    /// This process has stood still, so its followers get their time anew.
    pub(super) fn excuse_followers(&mut self, now: Now) {
        for follower in &mut self.sync.followers {
            (follower.target.1, follower.granted_ms) = (now.ms, now.ms);
        }
    }

    // ---- the wanted set ----------------------------------------------------------------------------------------------

    /// This primary's shard as it must be in the next `version`, or `None` if it is right.
    pub(super) fn wanted_set(&self, now: Now, version: Version) -> Option<Shard> {
        if !self.may_have_followers() || self.sync.promises.until_ms() > now.ms {
            return None;
        }
        let followers = || self.sync.followers.iter();
        let is_wanted = |follower: &&Follower| {
            let has_joined = follower.stage == Stage::CaughtUp && follower.lease_until_ms > now.ms;
            !follower.is_failing && (follower.may_be_elected() || has_joined)
        };
        let replicas = followers().filter(is_wanted).map(|follower| follower.member);
        let members: Vec<Member> = std::iter::once(self.own_member()).chain(replicas).collect();
        let Some(shard) = self.state.own_set() else {
            // A set without the replicas would keep them from being elected, so they get time to join the first one.
            let has_all = members.len() > self.state.working_replicas(NodeIndex::MYSELF);
            let is_due =
                self.sync.ready_since_ms.is_some_and(|since_ms| has_all || now.ms > since_ms + self.timeout_ms());
            return self.shard_of_own(version).filter(|_| is_due).map(|shard| Shard { members, ..shard });
        };
        let is_same = members.len() == shard.members.len() && members.iter().all(|one| shard.members.contains(one));
        // Only a later version ends a proposal.
        let is_in_doubt = followers().any(|follower| matches!(follower.stage, Stage::Proposed(_)));
        let mut wanted = shard.clone();
        if !is_same || is_in_doubt || self.sync.fence.is_some() {
            (wanted.members, wanted.version) = (members, version);
        }
        if shard.since_s == 0 && self.sync.is_serving {
            wanted.since_s = now.unix.seconds() + 1;
        }
        wanted.slots.extend(self.takeable_slots(now));
        (wanted != *shard).then_some(wanted)
    }

    /// This node is about to propose a map, which may be chosen at any time from now on.
    pub(super) fn note_proposal(&mut self, map: &ShardMap) {
        let members = map.led_by(&self.state.myself().id).map_or(&[][..], |shard| &shard.members);
        for follower in self.sync.followers.iter_mut().filter(|follower| follower.stage == Stage::CaughtUp) {
            if members.contains(&follower.member) {
                follower.stage = Stage::Proposed(map.version);
            }
        }
    }

    /// Whether this primary has slots that are on their way without the map, so that it cannot enter them there.
    pub(super) fn has_unsettled_slots(&self) -> bool {
        self.state.has_importing() || self.state.has_migrating() || self.may_have_lost_slots()
    }

    /// A map has been learned. Logs what it means for this primary's set.
    pub(super) fn note_new_set(&mut self, before: &ShardMap) {
        let Some(shard) = self.state.own_set() else { return };
        let old = before.shard(&shard.id);
        if old.is_none_or(|old| old.primary() != shard.primary()) {
            self.sync.override_until_ms = 0;
        }
        if old.is_none_or(|old| old.members != shard.members) {
            let ids: Vec<&str> = shard.members.iter().map(|member| member.node.as_str()).collect();
            tracing::info!("The in-sync set has version {}: {}", shard.version, ids.join(" "));
        }
    }

    /// Draws the conclusions of a step for this mode.
    pub(super) fn tend_sync(&mut self, now: Now) {
        let has_use = self.state.map().version > 0 || self.state.settings.wants_sync || self.state.is_in_group();
        if !has_use || self.data.files.is_none() {
            return;
        }
        let is_ready = self.may_have_followers() && !self.has_unsettled_slots() && !self.may_lack_keys(now);
        self.sync.ready_since_ms = is_ready.then(|| self.sync.ready_since_ms.unwrap_or(now.ms));
        self.follow_own_set(now);
        self.tend_map(now);
        // A single voter has chosen at once.
        self.follow_own_set(now);
        self.ask_for_leases(now);
    }

    fn follow_own_set(&mut self, now: Now) {
        let version = self.state.own_set().map(|shard| shard.version);
        self.sync.fence.take_if(|fence| version.is_none_or(|version| version > *fence));
        let has_lost_data = self.has_lost_data();
        let is_unconfirmed = self.state.outlook.is_unconfirmed && self.sync.fence.is_some();
        let outlook = &mut self.state.outlook;
        if (outlook.has_lost_data, outlook.is_unconfirmed) != (has_lost_data, is_unconfirmed) {
            (outlook.has_lost_data, outlook.is_unconfirmed) = (has_lost_data, is_unconfirmed);
            (self.is_unjudged, self.is_unpublished, self.has_news) = (true, true, true);
        }
        self.update_followers(now);
    }

    /// Tells the runtime of a new map, after the roles that follow from it.
    pub(super) fn report_new_map(&mut self) {
        if std::mem::take(&mut self.sync.is_map_new) {
            self.actions.push(Action::MapChanged);
        }
    }
}
