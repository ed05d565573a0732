//! What INFO says about `replication-mode sync`: whether the promise holds for this node's shard, and if not, why.

use std::fmt;

use super::SyncState;
use crate::base::hex::HexId;
use crate::base::slot::SLOTS_COUNT;
use crate::cluster::machine::scope::Reader;
use crate::cluster::node::ClusterNode;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::Version;

/// The state of the mode, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncStatus {
    pub state: SyncProgress,
    /// The version of the shard's set, and its nodes with the primary first. Empty without a set.
    pub version: Version,
    pub members: Vec<HexId>,
    pub is_member: bool,
    /// From when on no acknowledged write of the shard is lost, in Unix seconds. 0 if that does not hold.
    pub since_s: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncProgress {
    #[default]
    Off,
    /// The shard still replicates asynchronously.
    Pending(SyncDelay),
    On,
    /// The primary is down or lacks its data, and no other member of the set answers.
    NoMember,
    /// The shard has no slots, so it needs no set.
    Idle,
}

/// Why a shard has no in-sync set yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncDelay {
    Cluster(SyncObstacle),
    OpenSlots,
    Starting,
}

/// Why a cluster cannot use `replication-mode sync` yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncObstacle {
    /// This primary is another kind of server.
    OtherServer(HexId),
    /// This primary does not have the setting.
    NotWanted(HexId),
    Silent(HexId),
    UncoveredSlots,
    /// Two primaries have slots under one shard id.
    SharedShard,
}

impl SyncProgress {
    /// The word for it in INFO.
    pub fn name(self) -> &'static str {
        match self {
            SyncProgress::Off => "off",
            SyncProgress::Pending(_) => "pending",
            SyncProgress::On => "on",
            SyncProgress::NoMember => "no-member",
            SyncProgress::Idle => "idle",
        }
    }

    /// A clause that says why the promise does not hold, or why the shard is down.
    pub fn reason(self) -> Option<String> {
        Some(match self {
            SyncProgress::Off | SyncProgress::On | SyncProgress::Idle => return None,
            SyncProgress::Pending(SyncDelay::Cluster(obstacle)) => obstacle.to_string(),
            SyncProgress::Pending(SyncDelay::OpenSlots) => "slots of this shard are moving or open".to_owned(),
            SyncProgress::Pending(SyncDelay::Starting) => "the voters have not stored the in-sync set yet".to_owned(),
            SyncProgress::NoMember => "no member of the in-sync set is up with its data".to_owned(),
        })
    }
}

impl fmt::Display for SyncObstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SyncObstacle::OtherServer(id) => write!(out, "the primary {id} is another server"),
            SyncObstacle::NotWanted(id) => write!(out, "the primary {id} has replication-mode async"),
            SyncObstacle::Silent(id) => write!(out, "the primary {id} does not answer"),
            SyncObstacle::UncoveredSlots => write!(out, "some slots have no owner"),
            SyncObstacle::SharedShard => write!(out, "two primaries have the same shard id"),
        }
    }
}

pub fn sync_status(reader: Reader<'_, SyncState>) -> SyncStatus {
    let Some(shard) = reader.state.shard_set() else {
        return SyncStatus { state: progress_without_set(reader), ..SyncStatus::default() };
    };
    let is_member = reader.state.is_in_sync() == Some(true);
    let may_lead = |id: &HexId| {
        let node = reader.state.find(id).map(|index| reader.state.node(index));
        node.is_some_and(|node| {
            let lacks_data = node.contact.lifecycle.has_lost_data || node.contact.standing.stands_back;
            !node.is_myself() && node.shard == shard.id && !node.is_unreachable() && !lacks_data
        })
    };
    let members: Vec<HexId> = shard.members.iter().map(|member| member.node).collect();
    let state = match () {
        () if reader.state.has_all_writes() != Some(true)
            && !shard.electable().any(|member| may_lead(&member.node)) =>
        {
            SyncProgress::NoMember
        }
        () if shard.since_s == 0 => SyncProgress::Pending(SyncDelay::Starting),
        () => SyncProgress::On,
    };
    SyncStatus { state, version: shard.version, members, is_member, since_s: shard.since_s }
}

fn progress_without_set(reader: Reader<'_, SyncState>) -> SyncProgress {
    match reader.state.map().is_on() {
        false if !reader.state.settings.wants_sync => SyncProgress::Off,
        false => SyncProgress::Pending(sync_obstacle(reader.state).map_or(SyncDelay::Starting, SyncDelay::Cluster)),
        true if reader.state.leader_slots_count() == 0 => SyncProgress::Idle,
        true if super::has_unsettled_slots(reader) => SyncProgress::Pending(SyncDelay::OpenSlots),
        true => SyncProgress::Pending(SyncDelay::Starting),
    }
}

/// Why the mode cannot be turned on now.
pub fn sync_obstacle(state: &ClusterState) -> Option<SyncObstacle> {
    let owners = || state.nodes().iter().filter(|node| node.slots_count() > 0);
    let of_node = |node: &ClusterNode| match node.contact.sync {
        _ if node.is_myself() => None,
        None if node.contact.has_spoken => Some(SyncObstacle::OtherServer(node.id)),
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
