//! Packets that nobody well would send: from members and strangers, over any connection, in any order. None may end the node. And what
//! a peer says of its core ports, or does not say.

use super::{Action, DataFacts, Ends, LinkId, Machine, Now, UpstreamFacts, drafts, failover, packets, peers, step};
use crate::base::clock::UnixMillis;
use crate::base::hex::HexId;
use crate::base::leadership::{HistoryMark, HistoryPlace};
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::core_ports::CorePorts;
use crate::cluster::message::{Body, Extensions, Gossip, GossipNode, Header, Message};
use crate::cluster::node::{ClusterNode, Epoch, NodeFlags};
use crate::cluster::settings::ClusterSettings;
use crate::cluster::standing::Kin;
use crate::cluster::state::{ClusterState, SlotOrder};
use crate::config::Config;

const IDS: usize = 8;
const SEEDS: u32 = 300;
const STEPS: usize = 300;

struct Rogue {
    random: Random,
    /// The first is the node's own.
    ids: Vec<HexId>,
}

impl Rogue {
    fn below(&mut self, end: usize) -> usize {
        self.random.below(end as u64) as usize
    }

    fn id(&mut self, machine: &Machine) -> HexId {
        // Those that the machine has made up for nodes in handshake, too.
        let known: Vec<HexId> = machine.state().nodes().iter().map(|node| node.id).collect();
        let (at, of_known) = (self.below(IDS), self.below(known.len()));
        if self.below(3) == 0 { known[of_known] } else { self.ids[at] }
    }

    fn slots(&mut self) -> Box<SlotSet> {
        let (first, count) = (self.below(16_000) as u16, self.below(300) as u16);
        Box::new((first..first + count).map(Slot::new).collect())
    }

    fn place(&mut self) -> Option<HistoryPlace> {
        let (history, offset) = (HistoryMark(self.random.below(3)), self.random.below(3));
        (self.below(3) > 0).then_some(HistoryPlace { history, offset })
    }

    fn gossip(&mut self, machine: &Machine) -> Gossip {
        let node = |rogue: &mut Rogue| GossipNode {
            id: rogue.id(machine),
            ping_sent_s: 0,
            pong_received_s: rogue.random.next_u32(),
            ip: format!("10.0.0.{}", rogue.below(4)),
            port: 7000,
            other_port: 0,
            bus_port: rogue.below(3) as u16,
            flags: NodeFlags(rogue.below(1024) as u16),
        };
        let nodes = (0..self.below(6)).map(|_| node(self)).collect();
        let forgotten = (0..self.below(2)).map(|_| (self.id(machine), self.random.next_u64())).collect();
        let shard = (self.below(2) == 0).then(|| self.id(machine));
        let core_ports = CorePorts::checked(self.below(65_536) as u16, self.below(4));
        let extensions = Extensions { are_known: true, forgotten, shard, core_ports, ..Extensions::default() };
        Gossip { nodes, extensions }
    }

    fn message(&mut self, machine: &Machine) -> Message {
        let header = Header {
            sender: self.id(machine),
            port: 7000,
            other_port: 0,
            bus_port: 17_000,
            ip: if self.below(2) == 0 { String::new() } else { format!("10.0.0.{}", self.below(4)) },
            flags: NodeFlags(self.below(1024) as u16),
            current_epoch: Epoch(self.random.below(20)),
            config_epoch: Epoch(self.random.below(20)),
            slots: self.slots(),
            primary: (self.below(2) == 0).then(|| self.id(machine)),
            offset: self.random.below(3),
            is_ok: true,
            is_paused: self.below(4) == 0,
            is_ordered: self.below(4) == 0,
            kin: (self.below(2) == 0).then(|| Kin {
                lifecycle: Default::default(),
                revision: crate::cluster::standing::REVISION,
                map_version: 0,
                wants_sync: false,
                process: None,
                place: self.place(),
                is_last_word: self.below(2) == 0,
                stands_back: self.below(4) == 0,
            }),
        };
        let body = match self.below(9) {
            0 | 1 => Body::Ping(self.gossip(machine)),
            2 | 3 => Body::Pong(self.gossip(machine)),
            4 => Body::Meet(self.gossip(machine)),
            5 => Body::Fail(self.id(machine)),
            6 => Body::VoteRequest,
            7 => {
                Body::Update { node: self.id(machine), config_epoch: Epoch(self.random.below(20)), slots: self.slots() }
            }
            _ => [Body::Vote, Body::ManualFailoverStart, Body::Module, Body::Unknown(77)][self.below(4)].clone(),
        };
        Message { header, body }
    }
}

fn live(seed: u64) {
    let mut random = Random::new(seed);
    let ids: Vec<HexId> = (0..IDS).map(|_| HexId::random(&mut random)).collect();
    let config = Config { port: 7000, cluster_node_timeout: 1000, ..Config::default() };
    let state = ClusterState::new(ids[0], ids[1], ClusterSettings::of(&config));
    let mut now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    // Not the same seed: the two would make up the same ids.
    let mut machine = Machine::new(state, Random::new(!seed), now);
    let mut rogue = Rogue { random, ids };
    let ends = || Ends { peer_ip: "10.0.0.9".to_owned(), own_ip: "10.0.0.1".to_owned() };
    let mut links: Vec<LinkId> = vec![machine.accepted(now, ends())];
    for _ in 0..STEPS {
        let link = links[rogue.below(links.len())];
        match rogue.below(12) {
            0 => links.push(machine.accepted(now, ends())),
            1 => machine.apply(|scope| peers::link_down(scope, now, link)),
            2 | 3 => {
                now.ms += rogue.random.below(400);
                step::tick(&mut machine, now);
            }
            4 => machine.apply(|scope| peers::link_up(scope, now, link, ends())),
            _ => {
                let message = rogue.message(&machine);
                packets::handle_packet(&mut machine, now, link, message);
            }
        }
        let upstream =
            UpstreamFacts { is_linked: rogue.below(2) == 0, has_synced: rogue.below(2) == 0, age_ms: Some(0) };
        let upstream = (rogue.below(2) == 0).then_some(upstream);
        machine.note_data(DataFacts { place: rogue.place(), upstream });
        step::settle(&mut machine, now);
        if machine.storing.awaits_disk() && rogue.below(3) == 0 {
            let (_, draft) = machine.draft(now);
            drafts::draft_stored(&mut machine, now, &draft);
        }
        // A disk that fails now and then.
        if machine.storing.must_save() && rogue.below(3) == 0 {
            _ = machine.not_saved()
        } else {
            machine.saved()
        }
        for action in machine.outbox.take_actions() {
            if let Action::Connect { link, .. } = action {
                links.push(link);
            }
        }
    }
}

#[test]
fn no_packets_end_the_node() {
    (0..crate::base::assertions::repetitions(SEEDS).into()).for_each(live);
}

#[test]
fn core_ports_stay_known_until_a_peer_says_otherwise() {
    let mut random = Random::new(1);
    let [own, shard, peer] = [(); 3].map(|()| HexId::random(&mut random));
    let mut state = ClusterState::new(own, shard, ClusterSettings::of(&Config::default()));
    let peer = state.add(ClusterNode::new(peer, shard, NodeFlags::PRIMARY)).unwrap();
    let now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    let mut machine = Machine::new(state, random, now);
    let ports = CorePorts::checked(7100, 2);
    let known = |machine: &Machine| machine.state().node(peer).core_ports.clone();
    let says_all = |core_ports| Extensions { are_known: true, shard: Some(shard), core_ports, ..Extensions::default() };
    machine.state.node_mut(peer).contact.is_kin = true;
    machine.apply(|scope| peers::handle_extensions(scope, peer, &says_all(ports.clone())));
    assert_eq!(known(&machine), ports);
    // It has started again and does not know yet who this node is.
    machine.apply(|scope| peers::handle_extensions(scope, peer, &Extensions::default()));
    assert_eq!(known(&machine), ports);
    machine.apply(|scope| peers::handle_extensions(scope, peer, &says_all(None)));
    assert_eq!(known(&machine), None);
    // Another kind of server has taken its place.
    machine.apply(|scope| peers::handle_extensions(scope, peer, &says_all(ports)));
    machine.state.node_mut(peer).contact.is_kin = false;
    machine.apply(|scope| peers::handle_extensions(scope, peer, &Extensions::default()));
    assert_eq!(known(&machine), None);
}

/// A node that comes back claims what it had: it hears who has it now where it asked, and before the answer that it counts.
#[test]
fn old_claims_are_corrected_before_their_sender_is_answered() {
    let mut random = Random::new(1);
    let [own, returned, successor] = [(); 3].map(|()| HexId::random(&mut random));
    let slot = Slot::new(7);
    let mut state = ClusterState::new(own, own, ClusterSettings::of(&Config::default()));
    state.add(ClusterNode::new(returned, returned, NodeFlags::PRIMARY)).expect("there is room");
    let node = ClusterNode::new(successor, returned, NodeFlags::PRIMARY);
    let successor = state.add(node).expect("there is room");
    state.nodes.note_config_epoch(successor, Epoch(5));
    state.set_owner(slot, Some(successor));
    let now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    let mut machine = Machine::new(state, random, now);
    let link = machine.accepted(now, Ends { peer_ip: "10.0.0.9".to_owned(), own_ip: "10.0.0.1".to_owned() });
    let mut rogue = Rogue { random: Random::new(2), ids: vec![returned; IDS] };
    let mut message = rogue.message(&machine);
    let header = &mut message.header;
    (header.sender, header.config_epoch, header.primary) = (returned, Epoch(1), None);
    *header.slots = [slot].into_iter().collect();
    message.body = Body::Ping(Gossip::default());
    packets::handle_packet(&mut machine, now, link, message);
    let sent = machine.outbox.take_actions().into_iter().filter_map(|action| match action {
        // The kind of a packet: 7 is an update, 1 a pong.
        Action::Send { link: to, packet } => Some((to, packet[13])),
        _ => None,
    });
    assert_eq!(sent.collect::<Vec<_>>(), [(link, 7), (link, 1)]);
}

/// Otherwise this node would tell others that the sender claims with its new epoch what it had before.
#[test]
fn an_epoch_counts_with_the_claims_that_go_with_it_only() {
    let mut random = Random::new(1);
    let [own, other] = [(); 2].map(|()| HexId::random(&mut random));
    let mut state = ClusterState::new(own, own, ClusterSettings::of(&Config::default()));
    let node = state.add(ClusterNode::new(other, other, NodeFlags::PRIMARY)).expect("there is room");
    let now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    let mut machine = Machine::new(state, random, now);
    let link = machine.accepted(now, Ends { peer_ip: "10.0.0.9".to_owned(), own_ip: "10.0.0.1".to_owned() });
    let mut rogue = Rogue { random: Random::new(2), ids: vec![other; IDS] };
    let mut header = rogue.message(&machine).header;
    (header.sender, header.config_epoch, header.primary, header.flags) = (other, Epoch(5), None, NodeFlags::PRIMARY);
    *header.slots = [Slot::new(7)].into_iter().collect();
    for (body, known) in [(Body::Fail(own), (Epoch(0), None)), (Body::Ping(Gossip::default()), (Epoch(5), Some(node)))]
    {
        packets::handle_packet(&mut machine, now, link, Message { header: header.clone(), body });
        assert_eq!((machine.state.node(node).config_epoch(), machine.state.owner(Slot::new(7))), known);
    }
}

/// A primary that does not say any more that it has a slot leaves it to whoever claims it, until it says so again.
#[test]
fn what_a_primary_leaves_out_is_free_until_it_claims_it_again() {
    let mut random = Random::new(1);
    let [own, leader, other, taker] = [(); 4].map(|()| HexId::random(&mut random));
    let mut state = ClusterState::new(own, own, ClusterSettings::of(&Config::default()));
    let _ = state.add(ClusterNode::new(leader, leader, NodeFlags::PRIMARY)).expect("there is room");
    let index = state.add(ClusterNode::new(other, other, NodeFlags::PRIMARY)).expect("there is room");
    let taker_index = state.add(ClusterNode::new(taker, taker, NodeFlags::PRIMARY)).expect("there is room");
    let now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    let mut machine = Machine::new(state, random, now);
    let link = machine.accepted(now, Ends { peer_ip: "10.0.0.9".to_owned(), own_ip: "10.0.0.1".to_owned() });
    let mut rogue = Rogue { random: Random::new(2), ids: vec![other; IDS] };
    let mut says = |machine: &mut Machine, sender, primary: Option<HexId>, epoch, slots: &[u16]| {
        let mut header = rogue.message(machine).header;
        (header.sender, header.config_epoch, header.primary) = (sender, Epoch(epoch), primary);
        header.current_epoch = Epoch(8);
        header.flags = if primary.is_some() { NodeFlags::REPLICA } else { NodeFlags::PRIMARY };
        *header.slots = slots.iter().map(|slot| Slot::new(*slot)).collect();
        packets::handle_packet(machine, now, link, Message { header, body: Body::Ping(Gossip::default()) });
    };
    let owner = |machine: &Machine| machine.state.owner(Slot::new(7));
    // As a replica it has its primary's epoch, later its own again.
    says(&mut machine, other, Some(leader), 8, &[]);
    says(&mut machine, other, None, 5, &[7, 9]);
    says(&mut machine, other, None, 5, &[9]);
    says(&mut machine, other, None, 5, &[7, 9]);
    says(&mut machine, taker, None, 2, &[7]);
    assert_eq!(owner(&machine), Some(index));
    says(&mut machine, other, None, 5, &[9]);
    says(&mut machine, taker, None, 2, &[7]);
    assert_eq!(owner(&machine), Some(taker_index));
}

/// Two that are elected under one epoch would beat each other in turns.
#[test]
fn an_epoch_has_one_vote_whoever_asks() {
    let mut random = Random::new(1);
    let own = HexId::random(&mut random);
    let mut state = ClusterState::new(own, own, ClusterSettings::of(&Config::default()));
    state.order(SlotOrder::Assign, &[Slot::new(1)].into_iter().collect());
    let shards = [7, 8].map(|slot| {
        let [primary, replica] = [(); 2].map(|()| HexId::random(&mut random));
        let failed = NodeFlags::PRIMARY.and(NodeFlags::FAIL);
        let primary = state.add(ClusterNode::new(primary, primary, failed)).expect("there is room");
        state.set_owner(Slot::new(slot), Some(primary));
        let replica = state.add(ClusterNode::new(replica, replica, NodeFlags::REPLICA)).expect("there is room");
        state.nodes.make_replica(replica, Some(primary));
        (slot, replica)
    });
    let now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    let mut machine = Machine::new(state, Random::new(1), now);
    machine.state.epochs.observe(Epoch(5));
    let mut rogue = Rogue { random, ids: vec![own; IDS] };
    let votes = shards.map(|(slot, replica)| {
        let mut header = rogue.message(&machine).header;
        (header.current_epoch, header.config_epoch, header.is_ordered) = (Epoch(5), Epoch(0), false);
        *header.slots = [Slot::new(slot)].into_iter().collect();
        machine.apply(|scope| failover::consider_vote(scope, now, LinkId(0), replica, &header));
        machine.state.node(replica).contact.backed_until_ms > now.ms
    });
    assert_eq!(votes, [true, false]);
}

/// Redis 8 uses the number of the client's IPv4 address for a secret.
#[test]
fn client_addresses_are_exchanged_only_with_slotcore_and_valkey() {
    let mut random = Random::new(1);
    let [own, shard, peer] = [(); 3].map(|()| HexId::random(&mut random));
    let config = Config { cluster_announce_client_ipv4: "192.0.2.1".into(), ..Config::default() };
    let mut state = ClusterState::new(own, shard, ClusterSettings::of(&config));
    let peer = state.add(ClusterNode::new(peer, shard, NodeFlags::PRIMARY)).unwrap();
    let now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    let mut machine = Machine::new(state, random, now);
    let mut told = Extensions { are_known: true, shard: Some(shard), ..Extensions::default() };
    told.announced.port = 30_001;
    for (is_kin, is_valkey) in [(true, false), (false, false), (false, true)] {
        let contact = &mut machine.state.node_mut(peer).contact;
        (contact.is_kin, contact.is_valkey) = (is_kin, is_valkey);
        machine.apply(|scope| peers::handle_extensions(scope, peer, &told));
        assert_eq!(
            machine.apply(|scope| peers::gossip_for(scope, peer, &[])).extensions.announced.ipv4.is_empty(),
            !is_kin && !is_valkey
        );
        // The peer has started again, and sends no extensions yet.
        machine.apply(|scope| peers::handle_extensions(scope, peer, &Extensions::default()));
        assert_eq!(machine.state.node(peer).announced.port == 30_001, is_kin || is_valkey);
    }
}

/// Otherwise each step of a round would wait for two disks in turn.
#[test]
fn a_request_does_not_wait_for_the_pledge_that_follows_it() {
    let mut random = Random::new(1);
    let own = HexId::random(&mut random);
    let now = Now { ms: 1_000, unix: UnixMillis(1_700_000_000_000) };
    let mut machine = Machine::new(ClusterState::new(own, own, ClusterSettings::of(&Config::default())), random, now);
    let link = machine.accepted(now, Ends::default());
    machine.apply::<peers::Peers, _>(|scope| {
        scope.send(link, Body::VoteRequest);
        scope.pledge();
        scope.send(link, Body::Vote);
    });
    assert_eq!(machine.outbox.take_actions().len(), 1);
    machine.saved();
    assert_eq!(machine.outbox.take_actions().len(), 1);
}
