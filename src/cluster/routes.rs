//! Where clients are sent: a node's address as they are told it, and the view by which every core routes.

use super::announced::ClientKind;
use super::core_ports::CorePorts;
use super::node::{ClusterNode, NodeIndex};
use super::state::{ClusterState, Health};
use super::view::{Address, ClusterView, GroupRole, SyncRole, ViewNode};
use crate::base::hash::HashMap;
use crate::base::slot::{Slot, SlotSet};
use crate::config::EndpointType;

impl ClusterState {
    /// What clients are told as a node's address: its IP, its host name, or nothing (the one they came by).
    pub fn preferred_endpoint<'n>(&self, node: &'n ClusterNode, client: ClientKind) -> &'n str {
        match self.settings.endpoint_type {
            EndpointType::Ip => node.client_ip(client),
            EndpointType::Hostname if node.hostname.is_empty() => "?",
            EndpointType::Hostname => &node.hostname,
            EndpointType::UnknownEndpoint => "",
        }
    }

    /// The port of a node that a client is told for a slot of that node or of its primary: that of the slot's core, if
    /// the client can use it. A port that the node announces for clients stands for all its cores.
    pub fn port_for(&self, node: &ClusterNode, slot: Slot, is_tls: bool) -> u16 {
        let address = &node.address;
        let is_usable = is_tls == CorePorts::use_tls(self.settings.tls_cluster, address.port, address.tls_port)
            && node.announced.port_with(is_tls).is_none();
        let core_ports = node.core_ports.as_ref().filter(|_| is_usable);
        core_ports.map_or(node.client_port(is_tls), |ports| ports.port(slot))
    }

    /// The view for the time after this node has left: it serves nothing, and redirects to the present owners of the
    /// slots. `None` if it knows of no such owner.
    pub(super) fn view_after_leaving(&self) -> Option<Box<ClusterView>> {
        if self.nodes.iter().skip(1).all(|node| node.slots_count() == 0) {
            return self.former_view.clone();
        }
        let mut outside = self.clone();
        outside.release_own_slots();
        if outside.myself().is_replica() {
            outside.nodes.make_replica(NodeIndex::MYSELF, None);
        }
        outside.migrating_to.clear();
        outside.importing_from.clear();
        let mut view = Box::new(outside.view());
        // This node hears no more of the cluster's health. The owner of the slot tells the client.
        (view.ok, view.has_lost_data, view.is_replica) = (true, false, false);
        view.sync = SyncRole::Other;
        Some(view)
    }

    /// The snapshot by which every core routes.
    pub fn view(&self) -> ClusterView {
        if let Some(view) = &self.former_view {
            return ClusterView::clone(view);
        }
        let sync = match self.own_set() {
            Some(_) => SyncRole::Primary,
            None if self.map().is_on() => SyncRole::Other,
            None => SyncRole::Off,
        };
        // The writes that have waited get their error, or are redirected, with the view that says so.
        let is_cut_off = self.outlook.is_cut_off && self.health() == Health::Ok && self.myself().is_primary();
        if self.is_in_group() {
            let (mut view, group) = (ClusterView::disabled(), self.group_role());
            (view.ok, view.sync, view.group) = (group != GroupRole::Fenced, sync, group);
            view.is_cut_off = is_cut_off;
            view.is_duplicate = self.outlook.is_duplicate;
            return view;
        }
        let address = |node: &ClusterNode, ports: [u16; 2]| {
            let port = |client: ClientKind| ports[usize::from(client.is_tls)];
            Address(ClientKind::ALL.map(|client| format!("{}:{}", self.preferred_endpoint(node, client), port(client))))
        };
        let own_ports = [false, true].map(|is_tls| self.myself().client_port(is_tls));
        let mut view = ClusterView::unassigned(address(self.myself(), own_ports));
        view.ok = self.health() == Health::Ok;
        view.is_cut_off = is_cut_off;
        (view.has_lost_data, view.sync) = (self.outlook.has_lost_data, sync);
        view.is_duplicate = self.outlook.is_duplicate;
        let mut known: HashMap<(NodeIndex, [u16; 2]), ViewNode> = HashMap::default();
        let primary = self.myself().primary();
        // A node is as many entries as it has ports.
        let mut number = |view: &mut ClusterView, index: NodeIndex, slot: Slot| {
            if index == NodeIndex::MYSELF {
                return ViewNode::MYSELF;
            }
            let node = self.node(index);
            let ports = [false, true].map(|is_tls| self.port_for(node, slot, is_tls));
            *known.entry((index, ports)).or_insert_with(|| {
                let entry = view.add_node(if node.has_address() { address(node, ports) } else { Address::UNKNOWN });
                if Some(index) == primary {
                    view.add_primary(entry);
                }
                entry
            })
        };
        // All slots at once, by a table: this is done for each slot that moves.
        let first = |index: NodeIndex| self.node(index).slots().and_then(|slots| slots.iter().next());
        let names: Vec<Option<ViewNode>> =
            self.indexes().map(|index| first(index).map(|slot| number(&mut view, index, slot))).collect();
        view.assign_all(self.nodes.owners(), &names);
        for index in self.indexes().filter(|index| self.node(*index).core_ports.is_some()) {
            for slot in self.node(index).slots().into_iter().flat_map(SlotSet::iter) {
                let core = number(&mut view, index, slot);
                view.assign(slot, core);
            }
        }
        self.uncertain.iter().for_each(|slot| view.release(slot));
        view.is_replica = !self.myself().is_primary();
        for (slot, to) in &self.migrating_to {
            let to = number(&mut view, *to, *slot);
            view.open_to(*slot, to);
        }
        self.importing_from.keys().for_each(|slot| view.open_from_elsewhere(*slot));
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hex::HexId;
    use crate::base::random::Random;
    use crate::cluster::node::NodeFlags;
    use crate::cluster::settings::ClusterSettings;
    use crate::cluster::view::{Open, Serving};
    use crate::config::Config;

    fn state() -> ClusterState {
        let mut random = Random::new(1);
        let settings = ClusterSettings::of(&Config { port: 7000, ..Config::default() });
        ClusterState::new(HexId::random(&mut random), HexId::random(&mut random), settings)
    }

    #[test]
    fn clients_are_sent_to_the_preferred_endpoint() {
        let mut state = state();
        let mut peer = ClusterNode::new(HexId::ZEROS, HexId::ZEROS, NodeFlags::PRIMARY);
        peer.address.ip = "10.0.0.9".into();
        peer.address.port = 7001;
        state.add(peer);
        state.set_owner(Slot::new(3), Some(NodeIndex(1)));
        let mut settings = state.settings.clone();
        for (endpoint_type, hostname, expected) in [
            (EndpointType::Ip, "", "10.0.0.9:7001"),
            (EndpointType::Hostname, "", "?:7001"),
            (EndpointType::Hostname, "nine", "nine:7001"),
            (EndpointType::UnknownEndpoint, "nine", ":7001"),
        ] {
            settings.endpoint_type = endpoint_type;
            state.follow(&settings);
            state.node_mut(NodeIndex(1)).hostname = hostname.into();
            let expected = Serving::Elsewhere { address: &expected.into(), is_primary: false };
            assert_eq!(state.view().serving(Slot::new(3)), expected);
        }
    }

    #[test]
    fn clients_are_sent_to_the_core_that_has_the_slot() {
        let mut state = state();
        let mut peer = ClusterNode::new(HexId::ZEROS, HexId::ZEROS, NodeFlags::PRIMARY);
        (peer.address.ip, peer.address.port) = ("10.0.0.9".into(), 7001);
        let mut ports = CorePorts::checked(7101, 2).unwrap();
        assert!(ports.note_moved(Slot::new(65), 0));
        peer.core_ports = Some(ports);
        state.add(peer);
        for (slot, owner) in [(3, 1), (64, 1), (65, 1), (66, 0)] {
            state.set_owner(Slot::new(slot), Some(NodeIndex(owner)));
        }
        state.migrating_to.insert(Slot::new(66), NodeIndex(1));
        let myself = state.myself_mut();
        myself.core_ports = CorePorts::checked(7200, 2);
        // A client with TLS cannot use these core ports.
        let at = |port| Address([port, 7001, port, 7001].map(|port| format!("10.0.0.9:{port}")));
        fn elsewhere(address: &Address, is_primary: bool) -> Serving<'_> {
            Serving::Elsewhere { address, is_primary }
        }
        let view = state.view();
        assert_eq!(view.serving(Slot::new(3)), elsewhere(&at(7101), false));
        assert_eq!(view.serving(Slot::new(64)), elsewhere(&at(7102), false));
        assert_eq!(view.serving(Slot::new(65)), elsewhere(&at(7101), false));
        assert_eq!(view.serving(Slot::new(66)), Serving::Here);
        assert_eq!(view.open(Slot::new(66)), Some(Open::MigratingTo(&at(7102))));
        state.release_own_slots();
        state.nodes.make_replica(NodeIndex::MYSELF, Some(NodeIndex(1)));
        let view = state.view();
        assert_eq!(view.serving(Slot::new(3)), elsewhere(&at(7101), true));
        assert_eq!(view.serving(Slot::new(64)), elsewhere(&at(7102), true));
    }

    #[test]
    fn each_kind_of_client_is_sent_to_its_announced_address() {
        let mut state = state();
        let mut peer = ClusterNode::new(HexId::ZEROS, HexId::ZEROS, NodeFlags::PRIMARY);
        (peer.address.ip, peer.address.port, peer.address.tls_port) = ("10.0.0.9".into(), 7001, 7002);
        peer.core_ports = CorePorts::checked(7101, 2);
        peer.announced.ipv4 = "192.0.2.9".into();
        state.add(peer);
        state.set_owner(Slot::new(3), Some(NodeIndex(1)));
        let check = |state: &ClusterState, expected: [&str; 4]| {
            let address = &Address(expected.map(str::to_owned));
            assert_eq!(state.view().serving(Slot::new(3)), Serving::Elsewhere { address, is_primary: false });
        };
        check(&state, ["192.0.2.9:7101", "192.0.2.9:7002", "10.0.0.9:7101", "10.0.0.9:7002"]);
        let announced = &mut state.node_mut(NodeIndex(1)).announced;
        (announced.ipv6, announced.port, announced.tls_port) = ("::9".into(), 1, 2);
        check(&state, ["192.0.2.9:1", "192.0.2.9:2", "::9:1", "::9:2"]);
    }

    #[test]
    fn no_client_is_sent_to_a_node_without_an_address() {
        let mut state = state();
        state.add(ClusterNode::new(HexId::ZEROS, HexId::ZEROS, NodeFlags::PRIMARY.and(NodeFlags::NO_ADDRESS)));
        state.set_owner(Slot::new(1), Some(NodeIndex(1)));
        let view = state.view();
        let Serving::Elsewhere { address, .. } = view.serving(Slot::new(1)) else { panic!("the slot has an owner") };
        assert_eq!(ClientKind::ALL.map(|client| address.for_client(client)), [None, None, None, None]);
    }

    #[test]
    fn a_replica_knows_what_its_primary_serves() {
        let mut state = state();
        let mut random = Random::new(2);
        for port in [7001, 7002] {
            let mut node = ClusterNode::new(HexId::random(&mut random), HexId::ZEROS, NodeFlags::PRIMARY);
            (node.address.ip, node.address.port) = ("10.0.0.9".into(), port);
            state.add(node);
        }
        state.set_owner(Slot::new(1), Some(NodeIndex(1)));
        state.set_owner(Slot::new(2), Some(NodeIndex(2)));
        state.release_own_slots();
        state.nodes.make_replica(NodeIndex::MYSELF, Some(NodeIndex(2)));
        let view = state.view();
        assert_eq!(
            view.serving(Slot::new(1)),
            Serving::Elsewhere { address: &"10.0.0.9:7001".into(), is_primary: false }
        );
        assert_eq!(
            view.serving(Slot::new(2)),
            Serving::Elsewhere { address: &"10.0.0.9:7002".into(), is_primary: true }
        );
    }

    #[test]
    fn slots_on_their_way_are_open_in_the_view() {
        let mut state = state();
        let mut node = ClusterNode::new(HexId::ZEROS, HexId::ZEROS, NodeFlags::PRIMARY);
        (node.address.ip, node.address.port) = ("10.0.0.9".into(), 7001);
        state.add(node);
        state.set_owner(Slot::new(1), Some(NodeIndex::MYSELF));
        state.set_owner(Slot::new(2), Some(NodeIndex(1)));
        state.migrating_to.insert(Slot::new(1), NodeIndex(1));
        state.importing_from.insert(Slot::new(2), NodeIndex(1));
        let view = state.view();
        assert_eq!(view.open(Slot::new(1)), Some(Open::MigratingTo(&"10.0.0.9:7001".into())));
        assert_eq!(view.open(Slot::new(2)), Some(Open::Importing));
        assert_eq!(view.open(Slot::new(3)), None);
    }
}
