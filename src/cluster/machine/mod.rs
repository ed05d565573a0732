//! The cluster's state machine: gossip, failure detection, epochs, elections and ownership of slots.
//!
//! The machine is pure. Time, packets and the state of replication go in as [`Event`]s, and [`Action`]s come out. So the
//! same code runs on core 0 and in the simulator, which has many nodes and a seed. On core 0, `membership` saves the
//! state and the runtime carries out the actions.
//!
//! ```text
//! Event, or an order -> the rules of the parts -> settle -> Ready: whether to save nodes.conf first, and the actions
//! ```
//!
//! | Part | Owns |
//! |---|---|
//! | `data` | What this node has of its shard's data |
//! | `storing` | What waits for nodes.conf, and for how long (`waits`) |
//! | `group` | The listed members of a failover group, its founding, and the exchange of its users |
//! | `peers` | Links, meetings, gossip, bans, failure detection |
//! | `in_sync` | Followers, leases, and moves between in-sync sets |
//! | `ownership` | Claims, grants and open slots. It gives slots their owners, and members their roles |
//! | `failover` | Elections, manual failover, handover, recovery |
//! | `consensus` | The rounds in which the voters choose the shard map |
//! | `cut_off` | Whether this primary holds writes, because it may be about to be replaced |
//!
//! Each part has one state type, whose fields no other part sees, and imports only the parts above it. No part knows the
//! [`Machine`]. A rule gets the `scope` of its part: its own state, the shared [`ClusterState`], and a read-only view of the
//! other parts. It leaves its packets (`bus`) and its effects on other parts in the `outbox`, and `dispatch` carries them out.
//!
//! `event`, `packets`, `orders`, `step`, `maps` and `drafts` say which rules run in which order. The outside has `step`, the
//! orders, and the `views`. Tests check the `invariants` after each step.
//!
//! Some changes must be on the disk before any other node hears of them: a vote, an epoch that this node gives itself,
//! and slots that it claims. The machine goes on while they are stored (`drafts`). Only at the start, and in a
//! transaction, such a change is stored within its step, and `keep_copy` must be called before it. If the file cannot be
//! written, the copy is restored and the actions of the step are dropped.
//!
//! Times are monotonic milliseconds, so that no node seems to fail when the system clock jumps. Unix time is only shown
//! and gossiped.

mod bus;
mod consensus;
mod cut_off;
mod data;
mod dispatch;
mod drafts;
mod event;
mod failover;
mod group;
mod in_sync;
mod invariants;
mod maps;
mod orders;
mod outbox;
mod ownership;
mod packets;
mod peers;
mod scope;
mod step;
mod storing;
mod views;
mod waits;

pub use cut_off::Acknowledgement;
pub use data::{DataFacts, UpstreamFacts};
pub use drafts::{Draft, Rehearsal};
pub use event::{Event, Fact};
pub use failover::{FailoverKind, Heir};
pub use group::GroupFailoverRefusal;
pub use in_sync::{LeaveRefusal, ReplicaFacts, SyncObstacle, SyncProgress, SyncStatus};
pub use orders::{ForgetRefusal, LifeSign, ReplicateRefusal};
pub use ownership::{ClaimRefusal, Grant, SetSlot, SetSlotRefusal};
pub use peers::{BusFaults, Link, MeetRefusal, PacketFilter, harmless_standstill_ms, standstill_ms};
pub use step::Ready;
pub use views::{DataView, FailoverView, GroupView, InSyncView, OwnershipView, PeersView, StoringView};

#[cfg(test)]
mod data_tests;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use crate::base::clock::UnixMillis;
use crate::base::member::CopyId;
use crate::base::random::Random;
use crate::base::slot::SlotSet;
use crate::cluster::message::{KINDS_COUNT, Kind};
use crate::cluster::slot_changes::SlotChanges;
use crate::cluster::state::ClusterState;
use consensus::Consensus;
use cut_off::CutOff;
use data::OwnData;
use failover::Failover;
use group::GroupState;
use in_sync::SyncState;
use outbox::Outbox;
use ownership::Ownership;
use peers::Peers;
use storing::Storing;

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

/// The IP addresses of a connection's two ends, as text. Empty if not known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    pub peer_ip: String,
    pub own_ip: String,
}

/// What the runtime must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Open a connection to a node's bus. [`Event::LinkUp`] or [`Event::LinkDown`] reports the result.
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
    /// Sync the append-only files of all cores, and then report [`Event::FilesSynced`].
    SyncFiles,
    /// Delete the keys of these slots, which have moved to another node.
    DropKeys(Box<SlotSet>),
    /// The same for slots that another node has taken without a migration of whole slots. Any keys here may be the only copies.
    DropSeizedKeys(Box<SlotSet>),
    /// This node's keys have moved to the shard that it now joins. So that shard's data may replace them without a copy.
    HandOverKeys,
    /// Set the users with these names as the group has them now.
    ApplyUsers(Vec<Vec<u8>>),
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

/// Why CLUSTER FAILOVER is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverRefusal {
    Primary,
    PrimaryUnknown,
    PrimaryDown,
    /// The order could lose acknowledged writes of an in-sync set, and does not accept that.
    NotInSync,
    NeedsVoters,
    /// The node is a witness of a failover group, or its group has not formed.
    NoDataMember,
    /// The node loads its primary's data, and has only a part of them.
    Loading,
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
    random: Random,
    outbox: Outbox,
    peers: Peers,
    failover: Failover,
    ownership: Ownership,
    consensus: Consensus,
    cut_off: CutOff,
    in_sync: SyncState,
    data: OwnData,
    group: GroupState,
    storing: Storing,
    /// The state before this step's first change that must be on the disk before other nodes hear of it.
    copy: Option<Box<drafts::Copy>>,
}

impl Machine {
    /// Creates the machine with a state that is new or comes from nodes.conf.
    pub fn new(mut state: ClusterState, mut random: Random, now: Now) -> Machine {
        for node in state.nodes.iter_mut() {
            node.contact.begin(now.ms);
        }
        state.begin(now.ms);
        let peers = Peers::new(now, &mut random);
        if state.sync.copy == CopyId::NONE {
            state.sync.copy = CopyId::random(&mut random);
        }
        state.outlook.is_unconfirmed = state.own_set().is_some();
        let consensus = Consensus::new(&state);
        let in_sync = SyncState::new(&state, consensus.proposed_version());
        Machine {
            state,
            random,
            outbox: Outbox { is_unpublished: true, is_unjudged: true, ..Outbox::default() },
            peers,
            failover: Failover::default(),
            ownership: Ownership::default(),
            consensus,
            cut_off: CutOff::default(),
            in_sync,
            data: OwnData::default(),
            group: GroupState::default(),
            storing: Storing::default(),
            copy: None,
        }
    }

    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// Whether nodes.conf is out of date.
    pub fn is_unsaved(&self) -> bool {
        self.outbox.is_unsaved
    }

    /// Returns true once after a node was removed. That must be saved soon: after a restart of all nodes, none tells of it.
    pub fn take_removal(&mut self) -> bool {
        std::mem::take(&mut self.outbox.has_removed_node)
    }

    /// Whether actions wait for the next [`Ready`].
    pub fn has_actions(&self) -> bool {
        !self.outbox.actions.is_empty()
    }

    /// Whether the view by which the cores route requests is out of date.
    pub fn is_unpublished(&self) -> bool {
        self.outbox.is_unpublished
    }

    /// Whether that view has changed since the last call.
    pub fn take_unpublished(&mut self) -> bool {
        std::mem::take(&mut self.outbox.is_unpublished)
    }
}
