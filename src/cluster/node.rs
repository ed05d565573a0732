//! One node of the cluster as this node knows it: identity, addresses, role, epoch.
//!
//! Plain data inside `ClusterState`, which alone decides what may change.

use std::fmt;

use super::announced::{Announced, ClientKind};
use super::core_ports::CorePorts;
use super::group::GroupContact;
use super::machine::{LinkId, Now};
use super::message::Header;
use super::standing::{Lifecycle, MENDING_REVISION, RESERVES_REVISION, SYNC_REVISION, Standing};
use super::sync::map::Version;
use crate::base::clock::UnixMillis;
use crate::base::hex::HexId;
use crate::base::leadership::DataCopy;
use crate::base::slot::SlotSet;

/// A logical time of the cluster (cluster specification, "Cluster current epoch" and "Configuration epoch").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// How far beyond the latest epoch an election goes.
const ELECTION_STRIDE: u64 = 1024;

impl Epoch {
    /// The next epoch; stops at the end of the range, which no cluster reaches.
    pub const fn next(self) -> Epoch {
        Epoch(self.0.saturating_add(1))
    }

    /// The epoch that an election is about. A primary that takes slots gives itself the next epoch and asks nobody, perhaps while it
    /// is cut off and being replaced. Whoever is elected in its place is beyond all such epochs, whether it has heard of them or not.
    pub const fn of_election(self) -> Epoch {
        Epoch(self.0.saturating_add(ELECTION_STRIDE))
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, out)
    }
}

/// What is said of a node in CLUSTER NODES, nodes.conf and on the bus; the values are the bus's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFlags(pub u16);

impl NodeFlags {
    pub const NONE: NodeFlags = NodeFlags(0);
    pub const PRIMARY: NodeFlags = NodeFlags(1);
    pub const REPLICA: NodeFlags = NodeFlags(2);
    /// Not reached for the node timeout, from here.
    pub const PFAIL: NodeFlags = NodeFlags(4);
    /// A majority says so.
    pub const FAIL: NodeFlags = NodeFlags(8);
    pub const MYSELF: NodeFlags = NodeFlags(16);
    pub const HANDSHAKE: NodeFlags = NodeFlags(32);
    pub const NO_ADDRESS: NodeFlags = NodeFlags(64);
    /// It is to be sent a MEET, not a ping, first.
    pub const MEET: NodeFlags = NodeFlags(128);
    /// A primary that has had replicas, or took over from one that had: others may migrate to it.
    pub const MIGRATE_TO: NodeFlags = NodeFlags(256);
    pub const NO_FAILOVER: NodeFlags = NodeFlags(512);
    /// Valkey 8 and later set this in their packets, to say that they read PUBLISH with a short header. Redis does not.
    pub const VALKEY: NodeFlags = NodeFlags(2048);

    /// Names in the order in which they are written.
    const NAMES: [(NodeFlags, &'static str); 8] = [
        (NodeFlags::MYSELF, "myself"),
        (NodeFlags::PRIMARY, "master"),
        (NodeFlags::REPLICA, "slave"),
        (NodeFlags::PFAIL, "fail?"),
        (NodeFlags::FAIL, "fail"),
        (NodeFlags::HANDSHAKE, "handshake"),
        (NodeFlags::NO_ADDRESS, "noaddr"),
        (NodeFlags::NO_FAILOVER, "nofailover"),
    ];

    /// Whether all of `other` are set.
    pub const fn has(self, other: NodeFlags) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether one of `other` is set.
    pub const fn has_any(self, other: NodeFlags) -> bool {
        self.0 & other.0 != 0
    }

    pub const fn and(self, other: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 | other.0)
    }

    pub const fn without(self, other: NodeFlags) -> NodeFlags {
        NodeFlags(self.0 & !other.0)
    }

    /// The flags that a comma-separated list names; `None` for an unknown name.
    pub fn parse(list: &[u8]) -> Option<NodeFlags> {
        let mut flags = NodeFlags::NONE;
        for word in list.split(|byte| *byte == b',') {
            if word.eq_ignore_ascii_case(b"noflags") {
                continue;
            }
            let known = NodeFlags::NAMES.iter().find(|(_, name)| name.as_bytes().eq_ignore_ascii_case(word));
            flags = flags.and(known?.0);
        }
        Some(flags)
    }
}

impl fmt::Display for NodeFlags {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = NodeFlags::NAMES.iter().filter(|(flag, _)| self.has(*flag)).map(|(_, name)| *name);
        out.write_str(names.next().unwrap_or("noflags"))?;
        names.try_for_each(|name| write!(out, ",{name}"))
    }
}

/// Where a node is reached. An unknown address is empty, an unknown port 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeAddress {
    pub ip: String,
    pub port: u16,
    pub tls_port: u16,
    pub bus_port: u16,
}

impl NodeAddress {
    /// The port for connections with TLS, or without. 0 if the node has none.
    pub fn port_with(&self, is_tls: bool) -> u16 {
        if is_tls { self.tls_port } else { self.port }
    }

    /// The port to which a replica connects. `None` while the address is unknown. 0 if the node has only a port of the other
    /// kind: the replica is one all the same, and its link stays down.
    pub fn port_for_replica(&self, is_tls: bool) -> Option<u16> {
        (!self.ip.is_empty() && self.port_for_client(is_tls) != 0).then(|| self.port_with(is_tls))
    }

    /// The port that a client uses within the cluster's network: that of its kind, or else the other one.
    pub fn port_for_client(&self, is_tls: bool) -> u16 {
        Some(self.port_with(is_tls)).filter(|port| *port != 0).unwrap_or(self.port_with(!is_tls))
    }
}

/// A node's place in `ClusterState`'s list; this node is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeIndex(pub u16);

impl NodeIndex {
    pub const MYSELF: NodeIndex = NodeIndex(0);
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNode {
    pub id: HexId,
    /// The same for a primary and its replicas.
    pub shard: HexId,
    pub address: NodeAddress,
    /// Where its cores are reached, if each has a port of its own. Not kept in nodes.conf.
    pub core_ports: Option<CorePorts>,
    /// cluster-announce-hostname of that node; empty when it has none.
    pub hostname: String,
    /// cluster-announce-human-nodename of that node; empty when it has none.
    pub human_name: String,
    /// Its zone, and its addresses for clients.
    pub announced: Announced,
    /// Fields of nodes.conf (`name=value`) that this version does not know; kept for whoever does.
    pub unknown_fields: Vec<String>,
    pub flags: NodeFlags,
    /// The primary of a replica.
    pub primary: Option<NodeIndex>,
    /// When the ping was sent that is still without an answer; 0 for none.
    pub ping_sent: UnixMillis,
    /// When it last answered; 0 for never.
    pub pong_received: UnixMillis,
    /// Of a primary; a replica shows its primary's.
    pub config_epoch: Epoch,
    /// The link to its bus is up.
    pub is_connected: bool,
    /// The slots that it serves; `None` for none. `ClusterState` keeps them in step with its table of owners.
    pub(super) slots: Option<Box<SlotSet>>,
    pub(super) slots_count: usize,
    pub contact: Contact,
}

/// Whether another member knows this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acquaintance {
    /// It has shown that it does, or it comes from nodes.conf.
    #[default]
    Mutual,
    /// This node knows it from gossip, and it has not shown that yet.
    Heard,
    /// This node has met it, and it has not shown that yet.
    Met(Meeting),
}

/// A meeting that may be one-sided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meeting {
    /// When it began or was last repeated, in monotonic milliseconds.
    pub since_ms: u64,
    pub repeats_count: u8,
    /// The other node's current epoch, as long as it has not changed and that node has named no other node.
    pub lone_epoch: Option<Epoch>,
    /// No link to the other node has broken since, so it has not been reset or told to forget this one.
    pub is_unbroken: bool,
}

/// What this node has of another besides what is kept in nodes.conf: links, and when it was last heard. Moments are monotonic
/// milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// When it became known.
    pub created_ms: u64,
    /// The connection that this node has opened to it, and the one that it has opened to this node.
    pub link: Option<LinkId>,
    pub inbound: Option<LinkId>,
    /// When the ping was sent that is still without an answer.
    pub ping_sent_ms: Option<u64>,
    /// When the last ping was sent, whether or not one was awaited already.
    pub pinged_ms: u64,
    /// Of the last ping that it has answered: when that was sent.
    pub answered_ms: u64,
    /// When it last answered, as far as this node knows.
    pub pong_ms: u64,
    /// When anything last came from it.
    pub data_ms: u64,
    /// When gossip last said that it has answered all pings of another node.
    pub vouched_ms: u64,
    /// When it was first heard to be a primary, after it was a replica.
    pub leads_since_ms: Option<u64>,
    /// When it was found failing.
    pub failed_ms: u64,
    /// Of a replica that this node has voted for: until when it may take over. Its siblings get no vote before.
    pub backed_until_ms: u64,
    /// How far its data are, as clients are shown it; 0 when it never said.
    pub offset: u64,
    /// The latest epoch that it knows of, as it said last.
    pub current_epoch: Epoch,
    /// What it says of them.
    pub standing: Standing,
    /// Since when it, a primary with slots, has had no replica that works.
    pub orphaned_ms: Option<u64>,
    /// Primaries that say that it does not answer, each with the moment of its last word.
    pub reports: Vec<(HexId, u64)>,
    /// The number of the last ping whose gossip named it.
    pub gossiped_in: u64,
    /// When it was let in by order: what others were told before, to forget it, does not count.
    pub let_in_ms: Option<u64>,
    pub acquaintance: Acquaintance,
    /// What its last packet said of its start and its end.
    pub lifecycle: Lifecycle,
    /// Its last ping or pong said that this node has the flag FAIL there.
    pub sees_me_failed: bool,
    /// It is a slotcore node.
    pub is_kin: bool,
    /// Whether it is a slotcore node with at least [`MENDING_REVISION`]. `None` before its first packet since the start.
    pub has_mending_rules: Option<bool>,
    /// What it has said about `replication-mode sync`. `None` if it does not know that mode, or has not spoken yet.
    pub sync: Option<SyncContact>,
    /// What it has said as a member of this node's failover group. `None` before its first ping or pong.
    pub group: Option<GroupContact>,
    /// It is Valkey 8 or later.
    pub is_valkey: bool,
    /// It understands extensions of pings.
    pub takes_extensions: bool,
}

/// What another node has said about `replication-mode sync`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncContact {
    /// The version of its shard map.
    pub version: Version,
    /// It has the setting.
    pub is_wanted: bool,
    /// Its release knows the reserves of a set.
    pub knows_reserves: bool,
    /// The version that this node last told it of, and when, in monotonic milliseconds.
    pub told: (Version, u64),
}

impl Contact {
    /// From now on it is given the time to answer that others are.
    pub fn begin(&mut self, now_ms: u64) {
        (self.created_ms, self.pong_ms, self.data_ms) = (now_ms, now_ms, now_ms);
    }

    /// Whether its pings use Valkey's numbers for extensions. Redis 8 gives the same numbers another meaning.
    pub(super) fn has_valkey_extensions(&self) -> bool {
        self.is_kin || self.is_valkey
    }

    /// Whether it follows a failover in a shard without slots, as the old primary or as the source of a move.
    /// `None` while that is not known.
    pub(super) fn follows_empty_shards(&self) -> Option<bool> {
        self.has_mending_rules.map(|has_rules| has_rules || self.is_valkey)
    }

    /// Notes which kind of server a packet comes from.
    pub(super) fn note_server(&mut self, header: &Header) {
        (self.is_kin, self.is_valkey) = (header.kin.is_some(), header.flags.has(NodeFlags::VALKEY));
        self.has_mending_rules = Some(header.kin.is_some_and(|kin| kin.revision >= MENDING_REVISION));
        let told = self.sync.unwrap_or_default().told;
        let kin = header.kin.filter(|kin| kin.revision >= SYNC_REVISION);
        self.sync = kin.map(|kin| SyncContact {
            version: kin.map_version,
            is_wanted: kin.wants_sync,
            knows_reserves: kin.revision >= RESERVES_REVISION,
            told,
        });
        self.takes_extensions |= self.has_valkey_extensions();
    }

    /// This process stood still and has not looked: what the node owes it, it owes from now on.
    pub(super) fn hear_anew(&mut self, now_ms: u64) {
        self.ping_sent_ms = self.ping_sent_ms.map(|_| now_ms);
        (self.pong_ms, self.data_ms) = (now_ms, now_ms);
    }
}

impl ClusterNode {
    /// The data of a replica, as far as its packets tell.
    pub fn data_copy(&self) -> DataCopy {
        self.contact.standing.copy(self.contact.lifecycle)
    }

    /// A node of which nothing is known but its id.
    pub fn new(id: HexId, shard: HexId, flags: NodeFlags) -> ClusterNode {
        ClusterNode {
            id,
            shard,
            address: NodeAddress::default(),
            core_ports: None,
            hostname: String::new(),
            human_name: String::new(),
            announced: Announced::default(),
            unknown_fields: Vec::new(),
            flags,
            primary: None,
            ping_sent: UnixMillis(0),
            pong_received: UnixMillis(0),
            config_epoch: Epoch(0),
            is_connected: false,
            slots: None,
            slots_count: 0,
            contact: Contact::default(),
        }
    }

    /// The IP address that a client is given. Empty if it is unknown.
    pub fn client_ip(&self, client: ClientKind) -> &str {
        self.announced.ip_for(client).unwrap_or(&self.address.ip)
    }

    /// The port that a client is given: that of its own kind, or the other one if the node has only that.
    pub fn client_port(&self, is_tls: bool) -> u16 {
        let port = |is_tls| self.announced.port_with(is_tls).unwrap_or(self.address.port_with(is_tls));
        Some(port(is_tls)).filter(|port| *port != 0).unwrap_or_else(|| port(!is_tls))
    }

    /// False if another node has answered at this node's address, and its new one is not known.
    pub fn has_address(&self) -> bool {
        !self.flags.has(NodeFlags::NO_ADDRESS)
    }

    /// What the log shows beside the id: the node's `cluster-announce-human-nodename`, or else its address.
    pub fn log_name(&self) -> String {
        let (ip, port) = (&self.address.ip, self.address.port_for_client(false));
        match () {
            () if !self.human_name.is_empty() => self.human_name.clone(),
            () if ip.contains(':') => format!("[{ip}]:{port}"),
            () => format!("{ip}:{port}"),
        }
    }

    pub fn slots_count(&self) -> usize {
        self.slots_count
    }

    /// The slots that it serves; `None` for none.
    pub fn slots(&self) -> Option<&SlotSet> {
        self.slots.as_deref()
    }

    /// A ping has been sent, or something that would have been one; the time of an earlier one without an answer stays.
    pub(super) fn note_ping(&mut self, now: Now) {
        self.contact.pinged_ms = now.ms;
        if self.contact.ping_sent_ms.is_none() {
            self.contact.ping_sent_ms = Some(now.ms);
            self.ping_sent = now.unix;
        }
    }

    /// A link to this node is up, or has failed. In a handshake, every link begins with MEET. For a member only one does,
    /// because a stranger may have its address later.
    pub(super) fn end_greeting(&mut self) {
        if !self.is_in_handshake() {
            self.flags = self.flags.without(NodeFlags::MEET);
        }
    }

    pub fn is_myself(&self) -> bool {
        self.flags.has(NodeFlags::MYSELF)
    }

    /// It is not known yet who it is.
    pub fn is_in_handshake(&self) -> bool {
        self.flags.has(NodeFlags::HANDSHAKE)
    }

    /// It does not answer this node, or a majority.
    pub fn is_unreachable(&self) -> bool {
        self.flags.has_any(NodeFlags::FAIL.and(NodeFlags::PFAIL))
    }

    /// How many primaries have said within `validity_ms` that it does not answer.
    pub fn reports_count(&self, now_ms: u64, validity_ms: u64) -> usize {
        self.contact.reports.iter().filter(|(_, at_ms)| now_ms.saturating_sub(*at_ms) <= validity_ms).count()
    }

    pub fn is_primary(&self) -> bool {
        self.flags.has(NodeFlags::PRIMARY)
    }

    pub fn is_replica(&self) -> bool {
        self.flags.has(NodeFlags::REPLICA)
    }

    pub fn has_failed(&self) -> bool {
        self.flags.has(NodeFlags::FAIL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_back_as_written() {
        for bits in 0..1024u16 {
            let written = NodeFlags(bits).to_string();
            let known = NodeFlags(bits & 0b10_0111_1111);
            assert_eq!(NodeFlags::parse(written.as_bytes()), Some(known), "{written}");
        }
        assert_eq!(NodeFlags::NONE.to_string(), "noflags");
        assert_eq!(NodeFlags::PRIMARY.and(NodeFlags::MYSELF).to_string(), "myself,master");
        assert_eq!(NodeFlags::parse(b"master,boss"), None);
        assert_eq!(NodeFlags::parse(b""), None);
    }
}
