//! The cluster's state machine: gossip, failure detection, epochs, elections and ownership of slots.
//!
//! The machine is pure. Time, packets and the state of replication go in as arguments, and `Action`s come out. So the
//! same code runs on core 0 and in the simulator, which has many nodes and a seed. On core 0, `membership` saves the
//! state and the runtime carries out the actions.
//!
//! ```text
//! packet        bus link -> message::decode -> received -> the sender's header (epochs, role, slots, offset)
//!               -> gossip -> settle
//! every 100 ms  tick -> meetings, links, pings, suspicions -> replica migration, abandoned slots -> settle
//! command       meet, forget, replicate, fail_over, ... (`orders`) -> settle
//! settle        continues elections, judges the cluster's health, checks which primary this node must follow
//!               -> actions, and whether nodes.conf must be saved first
//! ```
//!
//! Some changes must be on the disk before any other node hears of them: a vote, an epoch that this node gives itself,
//! and slots that it claims. The machine goes on while they are stored (`storing`). Only at the start, and in a
//! transaction, such a change is stored within its step, and `keep_copy` must be called before it. If the file cannot be
//! written, the copy is restored and the actions of the step are dropped.
//!
//! Times are monotonic milliseconds, so that no node seems to fail when the system clock jumps. Unix time is only shown
//! and gossiped.

mod abandoned;
mod claims;
mod data;
mod election;
mod failure;
mod faults;
mod gossip;
mod grants;
mod group_meetings;
mod group_status;
mod group_voters;
mod handover;
mod in_sync;
mod leases;
mod manual_failover;
mod map_changes;
mod map_moves;
mod map_roles;
mod meetings;
mod open_slots;
mod orders;
mod packets;
mod peers;
mod presence;
mod recovery;
mod replica_migration;
mod roles;
mod settle;
mod shards;
mod slots;
mod storing;
mod sync_status;
mod taken;

pub use claims::ClaimRefusal;
pub use data::{DataFacts, UpstreamFacts};
pub use faults::{BusFaults, PacketFilter};
pub use grants::Grant;
pub use group_status::GroupFailoverRefusal;
pub use handover::Heir;
pub use in_sync::ReplicaFacts;
pub use manual_failover::FailoverKind;
pub use map_changes::SyncObstacle;
pub use meetings::MeetRefusal;
pub use orders::{FailoverRefusal, ForgetRefusal, LeaveRefusal, ReplicateRefusal, SetSlot, SetSlotRefusal};
pub use peers::standstill_ms;
pub use storing::{Draft, Rehearsal};
pub use sync_status::{SyncProgress, SyncStatus};

#[cfg(test)]
mod data_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::message::{KINDS_COUNT, Kind};
use super::node::NodeIndex;
use super::slot_changes::SlotChanges;
use super::state::ClusterState;
use super::sync::StoredSync;
use crate::base::clock::UnixMillis;
use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use abandoned::Abandoned;
use data::OwnData;
use election::Election;
use group_meetings::GroupState;
use handover::Handover;
use in_sync::SyncState;
use manual_failover::ManualFailover;
use open_slots::Reported;
use presence::Presence;
use recovery::Recovery;
use storing::Storing;
use taken::TakenSlots;

/// The time of an event.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic milliseconds.
    pub ms: u64,
    pub unix: UnixMillis,
}

/// A connection of the cluster bus. Numbers are never reused while the process lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// The ban of a forgotten node.
#[derive(Clone, Copy, Debug)]
struct Ban {
    /// When the ban ends, in monotonic milliseconds.
    until_ms: u64,
    /// Only nodes on links up to this one are told of the ban. A node that has been restarted since then has a newer
    /// link. It may have been ordered to accept the banned node again, and would not remember that. `None`: the node
    /// that got the order tells the others.
    told_up_to: Option<LinkId>,
}

/// A connection of the cluster bus, as the machine knows it.
#[derive(Clone, Debug)]
pub struct Link {
    /// The node at the other end, if it is known.
    pub node: Option<NodeIndex>,
    /// The id that the other end gave when it was not a member.
    stranger: Option<HexId>,
    /// Whether a packet has arrived.
    is_heard: bool,
    /// How many PINGs and MEETs have arrived, at most 255. A node sends the second one after an answer from the node that
    /// it expects. Other packets prove nothing: they also go to the former owner of this node's address.
    pings_count: u8,
    /// Whether the other end has opened the connection.
    pub is_inbound: bool,
    /// Whether it is possible to write to the connection.
    pub is_up: bool,
    pub created_ms: u64,
    pub created: UnixMillis,
    /// The addresses of both ends. For an outgoing connection, they are known when it is up.
    pub ends: Ends,
}

/// The IP addresses of a connection's two ends, as text. Empty if not known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    pub peer_ip: String,
    pub own_ip: String,
}

/// What the runtime must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Open a connection to a node's bus. `link_up` or `link_down` reports the result.
    Connect {
        link: LinkId,
        ip: String,
        port: u16,
    },
    /// Close a link and forget it. Nothing more must be reported about it.
    Close(LinkId),
    /// Send a packet after those that were sent before.
    Send {
        link: LinkId,
        packet: Bytes,
    },
    /// Become a replica of this primary. Its data replace what this node has written itself.
    Follow {
        ip: String,
        port: u16,
        /// Whether the primary has taken over from this node by order, with everything that this node had written.
        is_heir: bool,
    },
    /// Become a primary with the present data. The replication history continues from them.
    Lead,
    /// Make clients' writes wait until `ReleaseWrites`, or until this time has passed and the failover is over.
    HoldWrites {
        for_ms: u64,
    },
    ReleaseWrites,
    /// Sync the append-only files of all cores, and then call `files_are_synced`.
    SyncFiles,
    /// Delete the keys of these slots, which belong to another node now.
    DropKeys(Box<SlotSet>),
    /// The shard map has a new version, which may decide on slots that are moving.
    MapChanged,
    /// Write these changes of open slots to the replication stream.
    ReportSlots(SlotChanges),
    /// Send a message to the subscribers on this node. A client of another node has published it.
    Publish {
        channel: Bytes,
        message: Bytes,
        is_sharded: bool,
    },
}

/// The bytes of packets: of all, and of those among them that belong to Pub/Sub and to modules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BusBytes {
    pub all: u64,
    pub pubsub: u64,
    pub module: u64,
}

impl BusBytes {
    /// Counts a packet of `length` bytes.
    pub fn count(&mut self, kind: Option<Kind>, length: usize) {
        self.all += length as u64;
        match kind {
            Some(Kind::Publish | Kind::PublishShard) => self.pubsub += length as u64,
            Some(Kind::Module) => self.module += length as u64,
            _ => {}
        }
    }
}

/// The counters that CLUSTER INFO shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BusStats {
    /// Packets by kind.
    pub sent: [u64; KINDS_COUNT],
    pub received: [u64; KINDS_COUNT],
    pub sent_bytes: BusBytes,
    pub received_bytes: BusBytes,
    /// Packets that could not be decoded.
    pub damaged: u64,
    /// Links that were closed because too much output waited in them (`cluster-link-sendbuf-limit`).
    pub overrun: u64,
}

/// The state machine of one node.
#[derive(Clone)]
pub struct Machine {
    state: ClusterState,
    /// In order, like all that is walked here: the same events must give the same actions.
    links: BTreeMap<LinkId, Link>,
    last_link: u64,
    /// Forgotten nodes that must not come back yet (CLUSTER FORGET).
    banned: BTreeMap<HexId, Ban>,
    election: Election,
    manual: Option<ManualFailover>,
    handover: Handover,
    recovery: Option<Recovery>,
    presence: Presence,
    data: OwnData,
    sync: SyncState,
    group: GroupState,
    random: Random,
    ticks: u64,
    ticked_ms: u64,
    /// Counts pings, so that no ping names the same node twice.
    pings: u64,
    /// Random, so that the nodes of a cluster ping different nodes first.
    ping_phase: u64,
    stats: BusStats,
    faults: BusFaults,
    /// The primary that the runtime was told to follow. `None` on a primary.
    following: Option<Following>,
    /// Whether this node has handed over to its present primary.
    has_handed_over: bool,
    /// Whether this node makes writes wait.
    holds_writes: bool,
    has_removed_node: bool,
    /// Whether this node has ever asked a primary to hold its writes, and when it last did so again.
    has_asked_for_pause: bool,
    asked_again_ms: Option<u64>,
    /// Slots that this node has granted to others, which may take them at any time.
    grants: Vec<Grant>,
    /// Since when this node does not know whether some of its slots are still its own.
    uncertain_since_ms: Option<u64>,
    /// Slots that have come to this node recently, by CLUSTER SETSLOT or in an election.
    taken: TakenSlots,
    abandoned: Abandoned,
    /// Since when another primary serves slots under this primary's shard id.
    shares_shard_since_ms: Option<u64>,
    /// Slots that this node has lost in this step, and may still have keys of.
    lost_slots: Option<Box<SlotSet>>,
    /// Slots of this replica's primary that move key by key to or from nodes which this node does not know yet.
    unknown_partners: BTreeMap<Slot, SetSlot>,
    /// The open slots as this primary's replicas know them.
    reported: Reported,
    /// This node has another role or has got slots. It must tell all nodes at the end of the step.
    has_news: bool,
    /// The state before this step's first change that must be on the disk before other nodes hear of it.
    copy: Option<Box<Copy>>,
    storing: Storing,
    /// Whether nodes.conf is out of date.
    is_unsaved: bool,
    /// Whether the view by which the cores route requests is out of date.
    is_unpublished: bool,
    /// Whether the health of the cluster must be judged again.
    is_unjudged: bool,
    actions: Vec<Action>,
}

/// What is restored if nodes.conf cannot be written.
#[derive(Clone)]
struct Copy {
    state: ClusterState,
    following: Option<Following>,
    reported: Reported,
    manual: Option<ManualFailover>,
    sync: in_sync::Undo,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Following {
    id: HexId,
    ip: String,
    port: u16,
}

impl Machine {
    /// Creates the machine with a state that is new or comes from nodes.conf.
    pub fn new(mut state: ClusterState, mut random: Random, now: Now) -> Machine {
        for node in &mut state.nodes {
            node.contact.begin(now.ms);
        }
        state.begin(now.ms);
        let first_ping = random.next_u64() >> 32;
        if state.sync.copy == CopyId::NONE {
            state.sync.copy = CopyId::random(&mut random);
        }
        let mut sync = SyncState::default();
        // The last process may have proposed the next version.
        sync.proposer.proposed = state.map().version + 1;
        state.outlook.is_unconfirmed = state.own_set().is_some();
        sync.fence = state.own_set().map(|_| sync.proposer.proposed);
        Machine {
            state,
            sync,
            links: BTreeMap::new(),
            last_link: 0,
            banned: BTreeMap::new(),
            election: Election::default(),
            manual: None,
            handover: Handover::default(),
            recovery: None,
            presence: Presence::default(),
            data: OwnData::default(),
            group: GroupState::default(),
            random,
            ticks: 0,
            ticked_ms: now.ms,
            pings: first_ping,
            ping_phase: first_ping,
            stats: BusStats::default(),
            faults: BusFaults::default(),
            following: None,
            has_handed_over: false,
            holds_writes: false,
            has_removed_node: false,
            has_asked_for_pause: false,
            asked_again_ms: None,
            grants: Vec::new(),
            uncertain_since_ms: None,
            taken: TakenSlots::default(),
            abandoned: Abandoned::default(),
            shares_shard_since_ms: None,
            lost_slots: None,
            unknown_partners: BTreeMap::new(),
            reported: Reported::default(),
            has_news: false,
            copy: None,
            storing: Storing::default(),
            is_unsaved: false,
            is_unpublished: true,
            is_unjudged: true,
            actions: Vec::new(),
        }
    }

    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    pub fn stats(&self) -> &BusStats {
        &self.stats
    }

    /// All connections, in no particular order.
    pub fn links(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.links.iter().map(|(id, link)| (*id, link))
    }

    pub fn link(&self, id: LinkId) -> Option<&Link> {
        self.links.get(&id)
    }

    /// Whether the other end is a member, as far as its packets have told.
    pub fn knows(&self, link: &Link) -> bool {
        link.node.is_some() || link.stranger.is_some_and(|id| self.state.find(&id).is_some())
    }

    /// Returns what has been decided since the last call, in order.
    pub fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Whether nodes.conf is out of date.
    pub fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    /// Whether nodes.conf must be written before the actions of this step are carried out. The caller must then call
    /// `saved` or `not_saved`.
    pub fn must_save(&self) -> bool {
        self.copy.is_some()
    }

    /// Returns true once after a node was removed. That must be saved soon: after a restart of all nodes, none tells of it.
    pub fn take_removal(&mut self) -> bool {
        std::mem::take(&mut self.has_removed_node)
    }

    /// Whether `take_actions` would return any.
    pub fn has_actions(&self) -> bool {
        !self.actions.is_empty()
    }

    /// Notes that nodes.conf contains the state.
    pub fn saved(&mut self) {
        self.release_all_pledges();
        self.is_unsaved = false;
        self.copy = None;
    }

    /// Whether an order must be on the disk at once, because it has changed an epoch or a vote on the shard map.
    pub fn must_sync(&self) -> bool {
        let epochs = |state: &ClusterState| (state.current_epoch(), state.myself().config_epoch);
        let differs = |copy: &Copy| epochs(&copy.state) != epochs(&self.state) || copy.state.sync != self.state.sync;
        self.copy.as_deref().is_none_or(differs)
    }

    /// Notes that nodes.conf contains the state. It may not be on the disk yet.
    pub fn noted(&mut self) {
        self.is_unsaved = false;
        self.copy = None;
    }

    /// Notes that nodes.conf does not contain the state. It will be written again.
    pub fn not_noted(&mut self) {
        self.is_unsaved = true;
    }

    /// Notes that nodes.conf could not be written. This undoes the changes that must be on the disk before other nodes
    /// hear of them. The other changes are saved later. Returns true if the step's actions were dropped.
    pub fn not_saved(&mut self) -> bool {
        let Some(copy) = self.copy.take() else { return false };
        // Data that were lost stay lost.
        let StoredSync { copy: own_copy, stopped_at, delays_fsync, boot_id, .. } = self.state.sync;
        (self.state, self.following, self.reported) = (copy.state, copy.following, copy.reported);
        (self.state.sync.copy, self.state.sync.stopped_at) = (own_copy, stopped_at);
        (self.state.sync.delays_fsync, self.state.sync.boot_id) = (delays_fsync, boot_id);
        self.sync.restore(copy.sync);
        self.storing.abandon();
        // A CLUSTER FAILOVER that is answered with an error must not go on: the primary has not been asked.
        if self.state.myself().is_replica() {
            self.manual = copy.manual;
        }
        self.relink();
        self.actions.retain(|action| matches!(action, Action::Connect { .. } | Action::Close(_)));
        (self.is_unjudged, self.is_unpublished) = (true, true);
        true
    }

    /// Whether the view by which the cores route requests is out of date.
    pub fn is_unpublished(&self) -> bool {
        self.is_unpublished
    }

    /// Whether that view has changed since the last call.
    pub fn take_unpublished(&mut self) -> bool {
        std::mem::take(&mut self.is_unpublished)
    }

    /// Must be called before a change that must be on the disk before other nodes hear of it.
    fn keep_copy(&mut self) {
        if self.copy.is_none() {
            let (state, following, reported) = (self.state.clone(), self.following.clone(), self.reported.clone());
            let (manual, sync) = (self.manual.clone(), self.sync.undo());
            self.copy = Some(Box::new(Copy { state, following, reported, manual, sync }));
        }
        self.is_unsaved = true;
    }

    /// Notes that something has changed which is saved and published.
    fn changed(&mut self) {
        (self.is_unsaved, self.is_unpublished, self.is_unjudged) = (true, true, true);
    }
}
