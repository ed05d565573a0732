//! The part `in_sync`: which replicas a primary waits for, and which in-sync set it wants for its shard.
//!
//! ```text
//! a replica keeps up          the primary begins to wait for it                    Stage::Joining
//! it has all up to there      the primary proposes a set with it                   Stage::Proposed
//! the voters have chosen it   it may be elected                                    Stage::Member
//! it is silent or behind      the primary proposes a set without it, and waits for it until that is chosen
//! ```
//!
//! So a primary always waits for every replica that could be elected. `leases` lets it answer reads, `reserves` keeps the last
//! replica electable while it misses nothing, and `map_moves` moves slots between sets. `floors` finds older volumes.
//! This part never changes the shard map: `consensus` asks it what to propose.

mod candidates;
mod floors;
mod followers;
mod leases;
mod map_moves;
mod reserves;
mod status;

pub use status::{SyncObstacle, SyncProgress, SyncStatus};

pub(super) use floors::{check_floor, end_series, tick_floors};
pub(super) use leases::{confirm, copy_to_acknowledge, grant_lease, lease_until_ms};
pub(super) use map_moves::{may_grant, revoke_grant, take_move_outcomes};
pub(super) use status::{sync_obstacle, sync_status};

use super::Now;
use super::scope::{Reader, Scope};
use crate::base::hex::HexId;
use crate::base::leadership::{Files, HistoryPlace};
use crate::base::member::{CopyId, Member};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::{Shard, ShardMap, Version};
use candidates::Candidates;
use floors::Floors;
use followers::{Follower, Stage};
use leases::Promises;
use map_moves::Moves;
use reserves::{Reserve, Reserves};

/// What this node knows of the mode beside nodes.conf.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncState {
    followers: Vec<Follower>,
    promises: Promises,
    moves: Moves,
    /// This primary must not answer before its shard has a version above this one. Then no proposal and no grant of
    /// slots from before can be chosen any more.
    fence: Option<Version>,
    is_importing: bool,
    /// The kernel's id of this boot. It is stored once the files have been judged.
    boot_id: Option<u128>,
    /// All members have everything that this primary had when it began to lead the set.
    is_serving: bool,
    /// Where the replication stream ended at the last tick.
    last_end: u64,
    /// The same without the last pings.
    data_end: u64,
    reserves: Reserves,
    /// Since when this primary could have entered its first set, in monotonic milliseconds.
    ready_since_ms: Option<u64>,
    candidates: Candidates,
    floors: Floors,
}

/// What is restored with the map if nodes.conf cannot be written.
#[derive(Clone)]
pub(super) struct Undo {
    followers: Vec<Follower>,
    fence: Option<Version>,
}

impl SyncState {
    /// `proposed` is the latest version of the map that the last process may have proposed.
    pub(super) fn new(state: &ClusterState, proposed: Version) -> SyncState {
        SyncState { fence: state.own_set().map(|_| proposed), ..SyncState::default() }
    }

    /// Whether this primary has just restarted with its set, and does not serve yet. Its members can copy it meanwhile.
    pub(super) fn awaits_members(&self, state: &ClusterState, now_ms: u64) -> bool {
        state.own_set().is_some() && !self.is_serving && state.has_just_returned(now_ms)
    }

    pub(super) fn undo(&self) -> Undo {
        Undo { followers: self.followers.clone(), fence: self.fence }
    }

    /// A fence that the step has raised stays.
    pub(super) fn restore(&mut self, undo: Undo) {
        (self.followers, self.fence) = (undo.followers, undo.fence.max(self.fence));
    }

    /// The replicas that must have a write before this primary answers it.
    pub(super) fn awaited_members(&self) -> impl Iterator<Item = Member> {
        self.followers.iter().map(|follower| follower.member)
    }

    /// Whether a reserve may lack writes of a stream that ends at this offset. The primary must acknowledge none then.
    pub(super) fn is_reserve_behind(&self, state: &ClusterState, data_end: u64) -> bool {
        self.reserves.is_any_behind(state, data_end)
    }

    /// Notes where the replication stream ends without its last pings.
    pub(super) fn note_data_end(&mut self, data_end: u64) {
        self.data_end = data_end;
    }

    /// A voter with this node's version of the map has answered the question of `asked_ms`.
    pub(super) fn count_confirmation(&mut self, state: &ClusterState, voter: HexId, asked_ms: u64) {
        self.reserves.count_answer(state, voter, asked_ms);
    }

    /// The reserves that this primary's set may have once it is alone in it.
    fn wanted_reserves(&self, state: &ClusterState, now_ms: u64) -> Vec<Member> {
        let is_leaving = |follower: &&Follower| follower.stage == Stage::Member && !follower.has_other_data;
        let leaving = self.followers.iter().filter(is_leaving).map(Follower::as_reserve);
        let is_wanted = |Reserve { member, offset, lease_ms }: &Reserve| {
            let node = state.find(&member.node).map(|index| state.node(index));
            node.is_some_and(|node| node.shard == state.myself().shard && node.is_slotcore())
                && *lease_ms > 0
                && (state.settings.needs_replica || *offset >= self.data_end)
        };
        let are_possible = self.is_serving && self.reserves.are_possible(state, now_ms);
        let all = leaving.chain(self.reserves.all(state).flatten()).filter(|_| are_possible);
        all.filter(is_wanted).map(|reserve| reserve.member).collect()
    }

    /// Notes the kernel's id of this boot.
    pub(super) fn note_boot(&mut self, boot_id: Option<u128>) {
        self.boot_id = boot_id;
    }

    /// Before the files are judged: whether this node has last run in another boot, or on another machine. `None` if
    /// that is not known.
    pub(super) fn has_rebooted(&self, state: &ClusterState) -> Option<bool> {
        state.sync.boot_id.zip(self.boot_id).map(|(last, own)| last != own)
    }

    /// All members have everything that this primary had when it began to lead the set.
    pub(super) fn note_serving(&mut self, state: &ClusterState) {
        self.is_serving = state.own_set().is_some();
    }

    /// This process has stood still, so its followers get their time anew.
    pub(super) fn excuse_followers(&mut self, now: Now) {
        for follower in &mut self.followers {
            (follower.target.1, follower.granted_ms) = (now.ms, now.ms);
        }
    }

    /// This node is about to propose a map, which may be chosen at any time from now on.
    pub(super) fn note_proposal(&mut self, state: &ClusterState, map: &ShardMap) {
        let members = map.led_by(&state.myself().id).map_or(&[][..], |shard| &shard.members);
        for follower in self.followers.iter_mut().filter(|follower| follower.stage == Stage::CaughtUp) {
            if members.contains(&follower.member) {
                follower.stage = Stage::Proposed(map.version);
            }
        }
    }

    /// Whether slots are on their way to this node.
    pub(super) fn expects_slots(&self) -> bool {
        self.is_importing
    }

    /// Whether this node may give up its data to follow another shard, or none.
    ///
    /// # Errors
    /// Acknowledged writes could be lost by that.
    pub(super) fn may_leave_shard(&self, state: &ClusterState) -> Result<(), LeaveRefusal> {
        match () {
            () if may_be_last_member(state) => Err(LeaveRefusal::LastMember),
            () if self.has_proposed_move() => Err(LeaveRefusal::TakesSlots),
            () => Ok(()),
        }
    }
}

/// Why a node may not leave its shard in `replication-mode sync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveRefusal {
    /// It may have the last copy of its in-sync set's data.
    LastMember,
    /// It has proposed to take slots, and that may still be chosen.
    TakesSlots,
    /// It is the primary of a set and has lost its data. With the same id and no map, the members would copy it.
    LostData,
}

/// What the link of a replica shows.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaFacts {
    pub node: HexId,
    /// Its data, and the offset up to which it has the stream as safely as its `appendfsync` asks.
    pub safe: Option<(CopyId, u64)>,
    pub needs_snapshot: bool,
}

/// Whether this replica is a member, and its primary does not answer or has lost its data. It may be the last copy.
fn may_be_last_member(state: &ClusterState) -> bool {
    let primary = state.myself().primary().map(|primary| state.node(primary));
    let is_sound =
        |node: &ClusterNode| node.is_connected && !node.is_unreachable() && !node.contact.lifecycle.has_lost_data;
    state.myself().is_replica()
        && state.has_all_writes() == Some(true)
        && state.leader_slots_count() > 0
        && !primary.is_some_and(is_sound)
}

/// Whether this replica's set would keep fewer replicas than `cluster-migration-barrier` without it.
pub(super) fn is_needed_in_set(state: &ClusterState) -> bool {
    let is_small = |shard: &Shard| shard.members.len() < state.settings.migration_barrier + 2;
    may_be_last_member(state) || state.is_in_sync() == Some(true) && state.shard_set().is_some_and(is_small)
}

/// This node's data may lack something that it has acknowledged, so it is no member of any set from now on.
pub(super) fn renew_copy<Part>(scope: &mut Scope<'_, Part>) {
    if scope.state.map().is_on() {
        if !scope.storing.must_save() {
            scope.pledge();
        }
        scope.outbox.has_news = true;
    }
    scope.state.sync.copy = CopyId::random(scope.random);
}

/// Like `renew_copy`, and a pledge even without a map. The data must stay as they are until it is stored.
pub(super) fn pledge_to_leave_set(scope: &mut Scope<'_, SyncState>) {
    scope.pledge();
    scope.outbox.has_news |= scope.state.map().is_on();
    scope.state.sync.copy = CopyId::random(scope.random);
}

/// What the files that this node has started from mean for its place in the in-sync set.
pub(super) struct Judgement {
    /// They have all its data, so it stays a member.
    pub is_whole: bool,
    /// nodes.conf must be written before the node goes on.
    pub must_save: bool,
}

/// Judges the files that this node has started from. [`note_start`] must follow.
pub(super) fn judge_copy(reader: Reader<'_, SyncState>, files: Files) -> Judgement {
    let stopped_at = reader.state.sync.stopped_at;
    let is_whole = match files {
        // After a reboot the files were judged by today's `appendfsync`, which may be stricter than that of the last run.
        Files::Complete(_) => {
            let is_stricter = reader.state.sync.delays_fsync && reader.state.settings.fsyncs_always;
            stopped_at.is_some() || !is_stricter || reader.own.has_rebooted(reader.state) == Some(false)
        }
        Files::Rewound => reader.state.myself().is_primary(),
        Files::Snapshot(Some(saved)) => stopped_at.is_some_and(|stopped_at| saved.covers(&stopped_at)),
        _ => false,
    };
    let is_in_doubt = !is_whole || reader.own.has_rebooted(reader.state) != Some(false);
    let is_outdated = stopped_at.is_some() || floors::ends_series(reader.state, files);
    Judgement { is_whole, must_save: is_outdated || reader.state.map().is_on() && is_in_doubt }
}

/// This node has started. It stays a member only if its files have all its data.
pub(super) fn note_start(scope: &mut Scope<'_, SyncState>, now: Now, files: Files, is_whole: bool) {
    scope.own.floors = Floors::begin(scope.state, now, files);
    (scope.state.sync.stopped_at, scope.state.sync.boot_id) = (None, scope.own.boot_id);
    if !is_whole {
        renew_copy(scope);
    }
    scope.own.assume_promise(scope.state, now);
}

/// Whether nodes.conf must have this policy before it takes effect.
pub(super) fn must_store_fsync_policy(reader: Reader<'_, SyncState>, fsyncs_always: bool) -> bool {
    reader.state.sync.delays_fsync == fsyncs_always
        && reader.others.data.files().is_some()
        && reader.state.map().is_on()
}

/// The node ends. Notes where its data are, so that it stays a member if it starts from a snapshot of them.
/// On a primary, `data_end` is the replication offset without its last pings.
pub(super) fn note_stop(scope: &mut Scope<'_, SyncState>, data_end: Option<u64>) {
    if scope.others.data.files().is_some() {
        floors::store_floors(scope);
    }
    // It may be a member in a version that it has not heard of.
    if scope.state.is_in_sync().is_some() && scope.others.data.files().is_some() {
        scope.state.sync.stopped_at = scope
            .others
            .data
            .own_place(scope.state)
            .map(|place| HistoryPlace { offset: data_end.unwrap_or(place.offset), ..place });
        scope.outbox.is_unsaved = true;
    }
}

/// Makes this primary change the map before it answers again.
fn require_fence(scope: &mut Scope<'_, SyncState>) {
    scope.own.fence = Some(scope.state.map().version.max(scope.others.proposed_version));
}

/// Whether this primary answers requests under its set now.
pub(super) fn is_serving(reader: Reader<'_, SyncState>, now: Now) -> bool {
    reader.own.is_serving && now.ms < leases::lease_until_ms(reader, now.ms)
}

/// Whether nodes.conf says that this node has stopped normally, as one of several members of its set.
pub(super) fn has_stopped_beside_others(state: &ClusterState) -> bool {
    state.sync.stopped_at.is_some() && state.shard_set().is_some_and(|shard| shard.members.len() > 1)
}

/// Whether this node leads a set, or may enter one.
pub(super) fn may_have_followers(reader: Reader<'_, SyncState>) -> bool {
    let has_use = reader.state.myself().slots_count() > 0 || reader.own.is_importing;
    let is_entitled = reader.state.own_set().is_some() || reader.state.shard_set().is_none() && has_use;
    reader.state.map().is_on()
        && reader.state.myself().is_primary()
        && is_entitled
        && !reader.others.has_lost_data(reader.state)
}

// ---- the wanted set -------------------------------------------------------------------------------------------------

/// This primary's shard as it must be in the next `version`, or `None` if it is right.
pub(super) fn wanted_set(reader: Reader<'_, SyncState>, now: Now, version: Version) -> Option<Shard> {
    if !may_have_followers(reader) || reader.own.promises.until_ms() > now.ms {
        return None;
    }
    let followers = || reader.own.followers.iter();
    let is_wanted = |follower: &&Follower| {
        let has_joined = follower.stage == Stage::CaughtUp && follower.lease_until_ms > now.ms;
        !follower.is_failing && (follower.may_be_elected() || has_joined)
    };
    let replicas = followers().filter(is_wanted).map(|follower| follower.member);
    let members: Vec<Member> = std::iter::once(reader.state.own_member()).chain(replicas).collect();
    let Some(shard) = reader.state.own_set() else {
        // A set without the replicas would keep them from being elected, so they get time to join the first one.
        let has_all = members.len() > reader.state.working_replicas(NodeIndex::MYSELF);
        let is_due =
            reader.own.ready_since_ms.is_some_and(|since_ms| has_all || now.ms > since_ms + reader.state.timeout_ms());
        return shard_of_own(reader.state, version).filter(|_| is_due).map(|shard| Shard { members, ..shard });
    };
    // After a crash, the members must copy this node anew. If it served before they are back, its next crash would leave no
    // member. It takes no writes so soon after its start anyway.
    let is_coming_back = |old: &Member| {
        let node = reader.state.find(&old.node).map(|index| reader.state.node(index));
        members.iter().all(|new| new.node != old.node)
            && node.is_some_and(|node| is_up(node) && !node.contact.lifecycle.is_leaving)
    };
    if reader.own.awaits_members(reader.state, now.ms) && shard.members.iter().any(is_coming_back) {
        return None;
    }
    let is_same = members.len() == shard.members.len() && members.iter().all(|one| shard.members.contains(one));
    // Only a later version ends a proposal.
    let is_in_doubt = followers().any(|follower| matches!(follower.stage, Stage::Proposed(_)));
    let mut wanted = shard.clone();
    wanted.slots.extend(map_moves::takeable_slots(reader, now));
    // A reserve lacks the keys of slots that come.
    let is_alone = members.len() == 1 && wanted.slots == shard.slots;
    let reserves = if is_alone { reader.own.wanted_reserves(reader.state, now.ms) } else { Vec::new() };
    if !is_same || reserves != shard.reserves || is_in_doubt || reader.own.fence.is_some() {
        (wanted.members, wanted.reserves, wanted.version) = (members, reserves, version);
    }
    if shard.since_s == 0 && reader.own.is_serving {
        wanted.since_s = now.unix.seconds() + 1;
    }
    (wanted != *shard).then_some(wanted)
}

/// This node's shard with a new set, whose only member is this node. `None` if its slots are another set's.
pub(super) fn shard_of_own(state: &ClusterState, version: Version) -> Option<Shard> {
    let slots = match state.shard_set() {
        Some(shard) => shard.slots.clone(),
        None => {
            let leader = state.node(state.leader_of(NodeIndex::MYSELF)?);
            let slots = leader.cloned_slots().unwrap_or_default();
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

/// Whether this primary has slots that are on their way without the map, so that it cannot enter them there.
fn has_unsettled_slots(reader: Reader<'_, SyncState>) -> bool {
    reader.state.has_importing() || reader.state.has_migrating() || reader.others.may_have_lost_slots(reader.state)
}

/// A map has been learned. Returns true if this node has become the primary of a set with it.
pub(super) fn note_new_set(scope: &mut Scope<'_, SyncState>, now: Now, before: &ShardMap) -> bool {
    let Some(shard) = scope.state.own_set() else { return false };
    let old = before.shard(&shard.id);
    if let Some(old) = old.filter(|old| old.reserves.contains(&shard.primary())) {
        scope.own.promises.add(Some(old.primary().node), now.ms + leases::longest_promise_ms(scope.state) + 1);
    }
    if old.is_none_or(|old| old.members != shard.members) {
        let ids: Vec<&str> = shard.members.iter().map(|member| member.node.as_str()).collect();
        tracing::info!("The in-sync set has version {}: {}", shard.version, ids.join(" "));
    }
    old.is_none_or(|old| old.primary() != shard.primary())
}

/// Draws the conclusions of a step for this mode, before a round for the shard map may begin.
pub(super) fn tend_before_round(scope: &mut Scope<'_, SyncState>, now: Now) {
    let is_ready = may_have_followers(scope.reader())
        && !has_unsettled_slots(scope.reader())
        && !scope.others.may_lack_keys(scope.state, now);
    scope.own.ready_since_ms = is_ready.then(|| scope.own.ready_since_ms.unwrap_or(now.ms));
    if scope.state.map().is_on() {
        leases::store_lease_length(scope, now);
    }
    follow_own_set(scope, now);
    // A voter confirms nothing once it has accepted the version with the reserve.
    leases::ask_for_confirmations(scope, now);
}

/// The same, after a round may have begun.
pub(super) fn tend_after_round(scope: &mut Scope<'_, SyncState>, now: Now) {
    // A single voter has chosen at once.
    follow_own_set(scope, now);
    leases::ask_for_leases(scope, now);
}

fn follow_own_set(scope: &mut Scope<'_, SyncState>, now: Now) {
    let version = scope.state.own_set().map(|shard| shard.version);
    scope.own.fence.take_if(|fence| version.is_none_or(|version| version > *fence));
    let has_lost_data = scope.others.has_lost_data(scope.state);
    if has_lost_data && scope.own.followers.iter().any(|follower| matches!(follower.stage, Stage::Proposed(_))) {
        // It forgets these followers now, and may lead again.
        require_fence(scope);
    }
    let is_unconfirmed = scope.state.outlook.is_unconfirmed && scope.own.fence.is_some();
    let outlook = &mut scope.state.outlook;
    if (outlook.has_lost_data, outlook.is_unconfirmed) != (has_lost_data, is_unconfirmed) {
        (outlook.has_lost_data, outlook.is_unconfirmed) = (has_lost_data, is_unconfirmed);
        (scope.outbox.is_unjudged, scope.outbox.is_unpublished, scope.outbox.has_news) = (true, true, true);
    }
    let may_lead = may_have_followers(scope.reader());
    scope.own.update_followers(scope.state, may_lead, now);
}

/// Whether CLUSTER RESET may run. A last member may be reset, or no cluster could be taken apart.
///
/// # Errors
/// Other nodes would lose acknowledged writes.
pub(super) fn may_reset(reader: Reader<'_, SyncState>, is_hard: bool) -> Result<(), LeaveRefusal> {
    let has_members = reader.state.in_sync_replicas_count().is_some_and(|count| count > 0);
    match () {
        () if reader.own.has_proposed_move() => Err(LeaveRefusal::TakesSlots),
        () if !is_hard && has_members && reader.others.has_lost_data(reader.state) => Err(LeaveRefusal::LostData),
        () => Ok(()),
    }
}
