//! One node of the cluster as this node knows it: identity, addresses, role, epoch.
//!
//! Plain data inside `ClusterState`. The role, the config epoch and the slots are private, and only `table` changes them.

pub(super) mod table;

use std::fmt;

use super::announced::{Announced, ClientKind};
pub use super::contact::{Acquaintance, Contact, Meeting, SyncContact};
use super::core_ports::CorePorts;
use super::node_key::PublicKey;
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

    const ROLES: NodeFlags = NodeFlags::PRIMARY.and(NodeFlags::REPLICA);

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

    /// The role among these flags. Flags that name both roles name none.
    pub const fn role(self) -> NodeFlags {
        if self.has(NodeFlags::ROLES) { NodeFlags::NONE } else { NodeFlags(self.0 & NodeFlags::ROLES.0) }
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

    /// What this index becomes when the `last` node takes the place of the `removed` one.
    pub(super) fn after_removal(self, removed: NodeIndex, last: NodeIndex) -> Option<NodeIndex> {
        (self != removed).then_some(if self == last { removed } else { self })
    }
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
    /// The key by which another member of a cluster proves its id. `None` if it has shown none.
    pub key: Option<PublicKey>,
    /// Fields of nodes.conf (`name=value`) that this version does not know; kept for whoever does.
    pub unknown_fields: Vec<String>,
    flags: NodeFlags,
    primary: Option<NodeIndex>,
    /// When the ping was sent that is still without an answer; 0 for none.
    pub ping_sent: UnixMillis,
    /// When it last answered; 0 for never.
    pub pong_received: UnixMillis,
    config_epoch: Epoch,
    /// The link to its bus is up.
    pub is_connected: bool,
    slots: Option<Box<SlotSet>>,
    slots_count: usize,
    pub contact: Contact,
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
            key: None,
            unknown_fields: Vec::new(),
            flags: flags.without(NodeFlags::ROLES).and(flags.role()),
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

    pub fn flags(&self) -> NodeFlags {
        self.flags
    }

    /// Sets flags that name no role.
    pub(super) fn add_flags(&mut self, flags: NodeFlags) {
        self.remove_flags(flags);
        self.flags = self.flags.and(flags);
    }

    /// Clears flags that name no role.
    pub(super) fn remove_flags(&mut self, flags: NodeFlags) {
        assert!(!flags.has_any(NodeFlags::ROLES.and(NodeFlags::MYSELF)), "only the table of nodes changes roles");
        self.flags = self.flags.without(flags);
    }

    /// The primary of a replica, if it is known.
    pub fn primary(&self) -> Option<NodeIndex> {
        self.primary
    }

    /// The epoch of a primary's claims. A replica shows its primary's.
    pub fn config_epoch(&self) -> Epoch {
        self.config_epoch
    }

    /// A copy of the slots that it serves; `None` for none.
    pub(super) fn cloned_slots(&self) -> Option<Box<SlotSet>> {
        self.slots.clone()
    }

    pub fn slots_count(&self) -> usize {
        self.slots_count
    }

    /// The slots that it serves; `None` for none.
    pub fn slots(&self) -> Option<&SlotSet> {
        self.slots.as_deref()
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
