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
//! replica electable while it misses nothing, and `map_moves` moves slots between sets.
//! This part never changes the shard map: `consensus` asks it what to propose.

mod candidates;
mod followers;
mod leases;
mod map_moves;
mod reserves;
mod status;

pub use status::{SyncProgress, SyncStatus};

pub(super) use leases::{copy_to_acknowledge, grant_lease, lease_until_ms};
pub(super) use reserves::can_confirm;
pub(super) use status::sync_status;

use super::{Machine, Now, consensus, ownership, storing};
use crate::base::hex::HexId;
use crate::base::leadership::{Files, HistoryPlace};
use crate::base::member::{CopyId, Member};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::{Shard, ShardMap, Version};
use candidates::Candidates;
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
            node.is_some_and(|node| node.shard == state.myself().shard && reserves::knows_reserves(node))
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

impl Machine {
    /// Notes whether each write is on the disk before it is acknowledged. CONFIG SET orders this before the setting changes.
    pub fn set_fsync_policy(&mut self, fsyncs_always: bool) {
        if must_store_fsync_policy(self, fsyncs_always) {
            storing::keep_copy(self);
        }
        if self.data.files().is_some() {
            self.state.sync.delays_fsync = !fsyncs_always;
        }
    }
}

/// Whether this replica is a member, and its primary does not answer or has lost its data. It may be the last copy.
fn may_be_last_member(state: &ClusterState) -> bool {
    let primary = state.myself().primary.map(|primary| state.node(primary));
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
pub(super) fn renew_copy(machine: &mut Machine) {
    if machine.state.map().is_on() {
        if !machine.storing.must_save() {
            storing::pledge(machine);
        }
        machine.outbox.has_news = true;
    }
    machine.state.sync.copy = CopyId::random(&mut machine.random);
}

/// Like `leave_set`, and a pledge even without a map. The data must stay as they are until it is stored.
pub(super) fn pledge_to_leave_set(machine: &mut Machine) {
    storing::pledge(machine);
    machine.outbox.has_news |= machine.state.map().is_on();
    machine.state.sync.copy = CopyId::random(&mut machine.random);
}

/// This node has started from `files`. It stays a member only if they have all its data.
pub(super) fn judge_copy(machine: &mut Machine, files: Files) {
    let stopped_at = machine.state.sync.stopped_at.take();
    let is_whole = match files {
        // After a reboot the files were judged by today's `appendfsync`, which may be stricter than that of the last run.
        Files::Complete => {
            let is_stricter = machine.state.sync.delays_fsync && machine.state.settings.fsyncs_always;
            stopped_at.is_some() || !is_stricter || machine.in_sync.has_rebooted(&machine.state) == Some(false)
        }
        Files::Snapshot(Some(saved)) => stopped_at.is_some_and(|stopped_at| saved.covers(&stopped_at)),
        _ => false,
    };
    if stopped_at.is_some()
        || machine.state.map().is_on() && (!is_whole || machine.in_sync.has_rebooted(&machine.state) != Some(false))
    {
        storing::keep_copy(machine);
    }
    machine.state.sync.boot_id = machine.in_sync.boot_id;
    note_fsync_policy(machine);
    if !is_whole {
        renew_copy(machine);
    }
}

/// Stores whether this node acknowledges writes that are not on its disk yet.
pub(super) fn note_fsync_policy(machine: &mut Machine) {
    machine.set_fsync_policy(machine.state.settings.fsyncs_always);
}

/// Whether nodes.conf must have this policy before it takes effect.
pub(super) fn must_store_fsync_policy(machine: &Machine, fsyncs_always: bool) -> bool {
    machine.state.sync.delays_fsync == fsyncs_always && machine.data.files().is_some() && machine.state.map().is_on()
}

/// The node ends. Notes where its data are, so that it stays a member if it starts from a snapshot of them.
/// On a primary, `data_end` is the replication offset without its last pings.
pub(super) fn note_stop(machine: &mut Machine, data_end: Option<u64>) {
    // It may be a member in a version that it has not heard of.
    if machine.state.is_in_sync().is_some() && machine.data.files().is_some() {
        machine.state.sync.stopped_at = machine
            .data
            .own_place(&machine.state)
            .map(|place| HistoryPlace { offset: data_end.unwrap_or(place.offset), ..place });
        machine.outbox.is_unsaved = true;
    }
}

/// Makes this primary change the map before it answers again.
fn require_fence(machine: &mut Machine) {
    machine.in_sync.fence = Some(machine.state.map().version.max(machine.consensus.proposed_version()));
}

/// Whether this primary answers requests under its set now.
fn is_serving(machine: &Machine, now: Now) -> bool {
    machine.in_sync.is_serving && now.ms < leases::lease_until_ms(machine, now.ms)
}

/// Whether nodes.conf says that this node has stopped normally, as one of several members of its set.
pub(super) fn has_stopped_beside_others(state: &ClusterState) -> bool {
    state.sync.stopped_at.is_some() && state.shard_set().is_some_and(|shard| shard.members.len() > 1)
}

/// Whether this node leads a set, or may enter one.
pub(super) fn may_have_followers(machine: &Machine) -> bool {
    let has_use = machine.state.myself().slots_count() > 0 || machine.in_sync.is_importing;
    let is_entitled = machine.state.own_set().is_some() || machine.state.shard_set().is_none() && has_use;
    machine.state.map().is_on()
        && machine.state.myself().is_primary()
        && is_entitled
        && !machine.failover.has_lost_data(&machine.state)
}

// ---- the wanted set -------------------------------------------------------------------------------------------------

/// This primary's shard as it must be in the next `version`, or `None` if it is right.
pub(super) fn wanted_set(machine: &Machine, now: Now, version: Version) -> Option<Shard> {
    if !may_have_followers(machine) || machine.in_sync.promises.until_ms() > now.ms {
        return None;
    }
    let followers = || machine.in_sync.followers.iter();
    let is_wanted = |follower: &&Follower| {
        let has_joined = follower.stage == Stage::CaughtUp && follower.lease_until_ms > now.ms;
        !follower.is_failing && (follower.may_be_elected() || has_joined)
    };
    let replicas = followers().filter(is_wanted).map(|follower| follower.member);
    let members: Vec<Member> = std::iter::once(machine.state.own_member()).chain(replicas).collect();
    let Some(shard) = machine.state.own_set() else {
        // A set without the replicas would keep them from being elected, so they get time to join the first one.
        let has_all = members.len() > machine.state.working_replicas(NodeIndex::MYSELF);
        let is_due = machine
            .in_sync
            .ready_since_ms
            .is_some_and(|since_ms| has_all || now.ms > since_ms + machine.state.timeout_ms());
        return consensus::shard_of_own(&machine.state, version)
            .filter(|_| is_due)
            .map(|shard| Shard { members, ..shard });
    };
    // After a crash, the members must copy this node anew. If it served before they are back, its next crash would leave no
    // member. It takes no writes so soon after its start anyway.
    let is_coming_back = |old: &Member| {
        let node = machine.state.find(&old.node).map(|index| machine.state.node(index));
        members.iter().all(|new| new.node != old.node)
            && node.is_some_and(|node| is_up(node) && !node.contact.lifecycle.is_leaving)
    };
    if machine.in_sync.awaits_members(&machine.state, now.ms) && shard.members.iter().any(is_coming_back) {
        return None;
    }
    let is_same = members.len() == shard.members.len() && members.iter().all(|one| shard.members.contains(one));
    // Only a later version ends a proposal.
    let is_in_doubt = followers().any(|follower| matches!(follower.stage, Stage::Proposed(_)));
    let mut wanted = shard.clone();
    wanted.slots.extend(map_moves::takeable_slots(machine, now));
    // A reserve lacks the keys of slots that come.
    let is_alone = members.len() == 1 && wanted.slots == shard.slots;
    let reserves = if is_alone { machine.in_sync.wanted_reserves(&machine.state, now.ms) } else { Vec::new() };
    if !is_same || reserves != shard.reserves || is_in_doubt || machine.in_sync.fence.is_some() {
        (wanted.members, wanted.reserves, wanted.version) = (members, reserves, version);
    }
    if shard.since_s == 0 && machine.in_sync.is_serving {
        wanted.since_s = now.unix.seconds() + 1;
    }
    (wanted != *shard).then_some(wanted)
}

/// Whether this primary has slots that are on their way without the map, so that it cannot enter them there.
fn has_unsettled_slots(machine: &Machine) -> bool {
    machine.state.has_importing()
        || machine.state.has_migrating()
        || machine.ownership.may_have_lost_slots(&machine.state)
}

/// A map has been learned. Logs what it means for this primary's set.
pub(super) fn note_new_set(machine: &mut Machine, now: Now, before: &ShardMap) {
    let Some(shard) = machine.state.own_set() else { return };
    let old = before.shard(&shard.id);
    if old.is_none_or(|old| old.primary() != shard.primary()) {
        machine.consensus.end_override();
    }
    if let Some(old) = old.filter(|old| old.reserves.contains(&shard.primary())) {
        machine.in_sync.promises.add(Some(old.primary().node), now.ms + leases::longest_promise_ms(&machine.state) + 1);
    }
    if old.is_none_or(|old| old.members != shard.members) {
        let ids: Vec<&str> = shard.members.iter().map(|member| member.node.as_str()).collect();
        tracing::info!("The in-sync set has version {}: {}", shard.version, ids.join(" "));
    }
}

/// Draws the conclusions of a step for this mode.
pub(super) fn tend_sync(machine: &mut Machine, now: Now) {
    let has_use = machine.state.map().version > 0 || machine.state.settings.wants_sync || machine.state.is_in_group();
    if !has_use || machine.data.files().is_none() {
        return;
    }
    let is_ready =
        may_have_followers(machine) && !has_unsettled_slots(machine) && !ownership::may_lack_keys(machine, now);
    machine.in_sync.ready_since_ms = is_ready.then(|| machine.in_sync.ready_since_ms.unwrap_or(now.ms));
    if machine.state.map().is_on() {
        leases::store_lease_length(machine, now);
    }
    follow_own_set(machine, now);
    // A voter confirms nothing once it has accepted the version with the reserve.
    leases::ask_for_confirmations(machine, now);
    consensus::tend_map(machine, now);
    // A single voter has chosen at once.
    follow_own_set(machine, now);
    leases::ask_for_leases(machine, now);
}

fn follow_own_set(machine: &mut Machine, now: Now) {
    let version = machine.state.own_set().map(|shard| shard.version);
    machine.in_sync.fence.take_if(|fence| version.is_none_or(|version| version > *fence));
    let has_lost_data = machine.failover.has_lost_data(&machine.state);
    let is_unconfirmed = machine.state.outlook.is_unconfirmed && machine.in_sync.fence.is_some();
    let outlook = &mut machine.state.outlook;
    if (outlook.has_lost_data, outlook.is_unconfirmed) != (has_lost_data, is_unconfirmed) {
        (outlook.has_lost_data, outlook.is_unconfirmed) = (has_lost_data, is_unconfirmed);
        (machine.outbox.is_unjudged, machine.outbox.is_unpublished, machine.outbox.has_news) = (true, true, true);
    }
    let may_lead = may_have_followers(machine);
    machine.in_sync.update_followers(&machine.state, may_lead, now);
}

/// Whether CLUSTER RESET may run. A last member may be reset, or no cluster could be taken apart.
///
/// # Errors
/// Other nodes would lose acknowledged writes.
pub(super) fn may_reset(machine: &Machine, is_hard: bool) -> Result<(), LeaveRefusal> {
    let has_members = machine.state.in_sync_replicas_count().is_some_and(|count| count > 0);
    match () {
        () if machine.in_sync.has_proposed_move() => Err(LeaveRefusal::TakesSlots),
        () if !is_hard && has_members && machine.failover.has_lost_data(&machine.state) => Err(LeaveRefusal::LostData),
        () => Ok(()),
    }
}
