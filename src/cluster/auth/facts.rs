//! Gathers the facts that `rules` decides on.

use std::net::IpAddr;

use super::message::Hello;
use super::rules::{Own, Peer};
use super::{Authenticator, Reached, Stage};
use crate::base::hex::HexId;
use crate::base::member::CopyId;
use crate::cluster::machine::{LinkId, Machine};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::node_key::PublicKey;
use crate::cluster::state::ClusterState;

/// The other end of a link, as the log and `group-members` name it.
#[derive(Clone)]
pub(super) struct Remote {
    pub link: LinkId,
    pub is_dialled: bool,
    pub ip: String,
    /// The port that was dialled, or else the one that the peer has named. 0 if it has named none.
    pub bus_port: u16,
    /// It has a loopback address.
    pub is_local: bool,
    /// It has named the id of a member, and no other key than that member's.
    pub is_member: bool,
}

impl Remote {
    /// The other end of a link, before it has said who it is.
    pub fn of(machine: &Machine, link: LinkId) -> Remote {
        let known = machine.peers().link(link);
        let dialled_port = known.and_then(|link| link.dialled_port);
        let ip = known.map(|link| link.ends.peer_ip.clone()).unwrap_or_default();
        let is_local = ip.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
        let bus_port = dialled_port.unwrap_or(0);
        Remote { link, is_dialled: dialled_port.is_some(), ip, bus_port, is_local, is_member: false }
    }

    /// The other end of a link, which has named this id, this port and this key.
    pub fn named(machine: &Machine, link: LinkId, id: &HexId, bus_port: u16, key: Option<PublicKey>) -> Remote {
        let (remote, state) = (Remote::of(machine, link), machine.state());
        let has_other_key = stored_key(state, id).zip(key).is_some_and(|(stored, shown)| stored != shown);
        let bus_port = if remote.is_dialled { remote.bus_port } else { bus_port };
        Remote { bus_port, is_member: is_member(state, id) && !has_other_key, ..remote }
    }

    /// Whether this node has dialled it for a `CLUSTER MEET`: its own, or one that an admitted node has sent.
    pub fn is_being_met(&self, machine: &Machine) -> bool {
        let node = machine.peers().link(self.link).and_then(|link| link.node).filter(|_| self.is_dialled);
        node.is_some_and(|index| machine.state().node(index).is_in_handshake())
    }
}

impl Authenticator {
    pub(super) fn own_facts(&self, state: &ClusterState, remote: &Remote) -> Own {
        // A new node has nothing to lose, and the member that invites it may be unable to prove anything.
        let is_new =
            || state.myself().slots_count() == 0 && state.nodes().iter().skip(1).all(ClusterNode::is_in_handshake);
        Own {
            has_secret: !self.credentials.secrets.is_empty(),
            is_in_group: state.is_in_group(),
            has_joined: state.map().is_group(),
            is_witness: state.settings.group.as_ref().is_some_and(|group| group.is_witness),
            wants_password: self.credentials.wants_password() && !self.has_open_member(state) && !is_new(),
            is_protected: self.credentials.is_protected && !remote.is_local && !is_new(),
        }
    }

    /// The facts about a peer that has named this id, and has said no more.
    pub(super) fn member_facts(&self, state: &ClusterState, id: &HexId) -> Peer {
        let other = state.find(id).filter(|index| *index != NodeIndex::MYSELF).map(|index| state.node(index));
        let is_member = is_member(state, id);
        Peer {
            is_member,
            is_keyless: is_member && !state.is_in_group() && other.is_some_and(|node| node.key.is_none()),
            is_silent: other.is_some_and(|node| !self.is_linked(node) || node.is_unreachable()),
            is_unproven: self.unproven.contains(id),
            ..Peer::default()
        }
    }

    /// The facts about a peer that has sent this hello.
    pub(super) fn peer_facts(&self, machine: &Machine, remote: &Remote, hello: &Hello) -> Peer {
        let state = machine.state();
        let addresses = || self.reached.iter().filter(|reached| reached.process == hello.process);
        let is_met = |reached: &Reached| {
            let mut met = state.nodes().iter().filter(|node| node.is_in_handshake());
            met.any(|node| node.address.ip == reached.ip && node.address.bus_port == reached.bus_port)
        };
        Peer {
            is_member: remote.is_member,
            is_invited: !state.is_in_group() && (remote.is_being_met(machine) || addresses().any(is_met)),
            is_at_address: remote.is_dialled || addresses().next().is_some(),
            is_listed: addresses().any(|reached| machine.group().lists(&reached.ip, reached.bus_port)),
            has_secret: hello.has_secret,
            has_joined: hello.group.as_ref().is_some_and(|group| group.origin != CopyId::NONE),
            is_witness: hello.group.as_ref().is_some_and(|group| group.is_witness),
            ..self.member_facts(state, &hello.node)
        }
    }

    /// Whether a password would keep nobody out, because a member that answers asks for none.
    fn has_open_member(&self, state: &ClusterState) -> bool {
        let answers = |node: &ClusterNode| !node.is_in_handshake() && (!node.is_unreachable() || self.is_linked(node));
        self.unproven.iter().filter_map(|id| state.find(id)).any(|index| answers(state.node(index)))
    }

    /// Whether the link that this node has dialled to a member's address is admitted.
    fn is_linked(&self, node: &ClusterNode) -> bool {
        matches!(node.contact.link.and_then(|link| self.links.get(&link)), Some(Stage::Admitted(_)))
    }
}

/// Whether this is the id of a member. In a group these are the voters, so only the primary can make a node a member.
pub(super) fn is_member(state: &ClusterState, id: &HexId) -> bool {
    match state.map().is_group() {
        true => state.map().group.contains(id),
        false => state.find(id).is_some_and(|index| !state.node(index).is_in_handshake()),
    }
}

/// The key that nodes.conf has for another member of this cluster.
pub(super) fn stored_key(state: &ClusterState, id: &HexId) -> Option<PublicKey> {
    state.node(state.find(id)?).key
}
