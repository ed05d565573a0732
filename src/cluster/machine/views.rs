//! What the outside may ask the machine, by part. A view changes nothing.
//!
//! Each method calls the query of the same name, whose comment says what the answer means.

use super::failover::Heir;
use super::in_sync::{LeaveRefusal, SyncObstacle, SyncStatus};
use super::ownership::SetSlot;
use super::peers::Link;
use super::{BusStats, LinkId, Machine, Now, data, drafts, failover, group, in_sync, ownership, peers};
use crate::base::hex::HexId;
use crate::base::leadership::Condition;
use crate::base::member::{CopyId, Member};
use crate::base::slot::{Slot, SlotSet};
use crate::base::verdict::Reason;
use crate::cluster::group::{GroupStatus, Route};

impl Machine {
    pub fn peers(&self) -> PeersView<'_> {
        PeersView(self)
    }

    pub fn failover(&self) -> FailoverView<'_> {
        FailoverView(self)
    }

    pub fn ownership(&self) -> OwnershipView<'_> {
        OwnershipView(self)
    }

    pub fn in_sync(&self) -> InSyncView<'_> {
        InSyncView(self)
    }

    pub fn data(&self) -> DataView<'_> {
        DataView(self)
    }

    pub fn group(&self) -> GroupView<'_> {
        GroupView(self)
    }

    pub fn storing(&self) -> StoringView<'_> {
        StoringView(self)
    }
}

/// The links, and how the other nodes see this one.
#[derive(Clone, Copy)]
pub struct PeersView<'m>(&'m Machine);

impl<'m> PeersView<'m> {
    pub fn stats(self) -> &'m BusStats {
        self.0.peers.stats()
    }

    pub fn links(self) -> impl Iterator<Item = (LinkId, &'m Link)> + use<'m> {
        self.0.peers.links()
    }

    pub fn link(self, id: LinkId) -> Option<&'m Link> {
        self.0.peers.link(id)
    }

    pub fn knows(self, link: &Link) -> bool {
        peers::knows(&self.0.state, link)
    }

    pub fn is_known_to_cluster(self) -> bool {
        self.0.peers.is_known_to_cluster(&self.0.state)
    }

    pub fn is_rejoining(self, now_ms: u64) -> bool {
        peers::is_rejoining(self.0.read(), now_ms)
    }

    pub fn may_replicate(self) -> bool {
        peers::may_replicate(&self.0.state)
    }

    pub fn has_clone(self) -> bool {
        self.0.peers.has_clone()
    }

    pub fn is_cold_start(self) -> bool {
        self.0.peers.is_cold_start(&self.0.state)
    }
}

/// Failovers under way, and who could take over.
#[derive(Clone, Copy)]
pub struct FailoverView<'m>(&'m Machine);

impl FailoverView<'_> {
    pub fn is_handing_over(self) -> bool {
        self.0.failover.is_in_manual_failover()
    }

    pub fn is_leaving(self) -> bool {
        self.0.failover.is_leaving()
    }

    pub fn is_asked_to_stand_still(self) -> bool {
        self.0.failover.is_asked_to_stand_still()
    }

    pub fn is_successor_delayed(self, now_ms: u64) -> bool {
        self.0.failover.is_successor_delayed(now_ms)
    }

    pub fn heir(self, id: Option<HexId>) -> Option<Heir> {
        failover::heir(&self.0.state, id)
    }

    pub fn is_successor_known(self) -> bool {
        self.0.failover.is_successor_known(&self.0.state)
    }

    pub fn reason_against_replicas(self) -> Option<&'static str> {
        let as_duplicate = self.0.state.outlook.is_duplicate.then_some("another process has my node id");
        as_duplicate.or_else(|| failover::reason_against_replicas(self.0.read(), self.0.group.is_promoted()))
    }

    pub fn may_have_more(self, id: &HexId) -> bool {
        failover::may_have_more(self.0.read(), id)
    }

    pub fn has_data_of_shard(self) -> bool {
        failover::has_data_of_shard(self.0.read())
    }
}

/// Slots that move, and the primary that this node follows.
#[derive(Clone, Copy)]
pub struct OwnershipView<'m>(&'m Machine);

impl OwnershipView<'_> {
    pub fn follows(self, host: &str, port: u16) -> bool {
        self.0.ownership.follows(host, port)
    }

    pub fn open_slots(self) -> Vec<(Slot, SetSlot)> {
        ownership::open_slots(&self.0.state)
    }

    pub fn may_order_slots(self, slots: &SlotSet) -> bool {
        ownership::may_order_slots(&self.0.state, slots)
    }

    pub fn may_lack_keys(self, now: Now) -> bool {
        super::scope::Others::of(self.0).may_lack_keys(&self.0.state, now)
    }

    pub fn knows_own_epoch(self, id: &HexId) -> bool {
        ownership::knows_own_epoch(&self.0.state, id)
    }
}

/// `replication-mode sync`.
#[derive(Clone, Copy)]
pub struct InSyncView<'m>(&'m Machine);

impl<'m> InSyncView<'m> {
    pub fn sync_status(self) -> SyncStatus {
        in_sync::sync_status(self.0.read())
    }

    pub fn awaits_members(self, now_ms: u64) -> bool {
        self.0.in_sync.awaits_members(&self.0.state, now_ms)
    }

    pub fn has_stopped_beside_others(self) -> bool {
        in_sync::has_stopped_beside_others(&self.0.state)
    }

    pub fn sync_obstacle(self) -> Option<SyncObstacle> {
        in_sync::sync_obstacle(&self.0.state)
    }

    pub fn awaited_members(self) -> impl Iterator<Item = Member> + use<'m> {
        self.0.in_sync.awaited_members()
    }

    pub fn is_reserve_behind(self, data_end: u64) -> bool {
        self.0.in_sync.is_reserve_behind(&self.0.state, data_end)
    }

    pub fn lease_until_ms(self, now_ms: u64) -> u64 {
        in_sync::lease_until_ms(self.0.read(), now_ms)
    }

    pub fn copy_to_acknowledge(self) -> Option<CopyId> {
        in_sync::copy_to_acknowledge(self.0.read())
    }

    pub fn has_rebooted(self) -> Option<bool> {
        self.0.in_sync.has_rebooted(&self.0.state)
    }

    pub fn must_store_fsync_policy(self, fsyncs_always: bool) -> bool {
        in_sync::must_store_fsync_policy(self.0.read(), fsyncs_always)
    }

    pub fn may_leave_shard(self) -> Result<(), LeaveRefusal> {
        self.0.in_sync.may_leave_shard(&self.0.state)
    }

    pub fn may_reset(self, is_hard: bool) -> Result<(), LeaveRefusal> {
        in_sync::may_reset(self.0.read(), is_hard)
    }
}

/// What this node has of its shard's data.
#[derive(Clone, Copy)]
pub struct DataView<'m>(&'m Machine);

impl DataView<'_> {
    pub fn condition(self) -> Condition {
        self.0.data.condition(&self.0.state)
    }

    pub fn holds_acknowledgements(self) -> bool {
        data::holds_acknowledgements(&self.0.state)
    }

    pub fn has_started_empty(self) -> bool {
        self.0.data.has_started_empty()
    }

    pub fn reason_against_election(self) -> Option<Reason> {
        self.0.data.reason_against_election(&self.0.state, self.0.failover.is_leaving())
    }
}

/// The failover group.
#[derive(Clone, Copy)]
pub struct GroupView<'m>(&'m Machine);

impl GroupView<'_> {
    pub fn group_status(self) -> Option<GroupStatus> {
        group::group_status(self.0.read(), &|node| self.0.peers.ip_of(node))
    }

    pub fn group_route(self) -> Route {
        group::group_route(self.0.read(), &|node| self.0.peers.ip_of(node))
    }

    pub fn lists(self, ip: &str, bus_port: u16) -> bool {
        self.0.group.lists(ip, bus_port)
    }

    pub fn takes_replicaof(self) -> bool {
        group::takes_replicaof(&self.0.state)
    }
}

/// What waits for nodes.conf.
#[derive(Clone, Copy)]
pub struct StoringView<'m>(&'m Machine);

impl StoringView<'_> {
    pub fn must_save(self) -> bool {
        self.0.storing.must_save()
    }

    pub fn must_sync(self) -> bool {
        drafts::must_sync(self.0)
    }

    pub fn awaits_disk(self) -> bool {
        self.0.storing.awaits_disk()
    }

    pub fn has_unstored_pledge(self) -> bool {
        self.0.storing.has_unstored_pledge()
    }
}
