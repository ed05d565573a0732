//! A cluster in one thread: state machines, a network, disks and clocks, all driven by one queue of events and one seed.
//!
//! What is real: the state machine, the packets (encoded and decoded), nodes.conf (written and read back after a restart). What is
//! modelled: connections (delay, loss, duplication, reordering, one-way and full partitions), processes (killed, stopped,
//! restarted), clocks, the disk of nodes.conf, and replication (`data`, or `in_sync::replication`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use bytes::Bytes;
use slotcore::base::clock::UnixMillis;
use slotcore::base::hex::HexId;
use slotcore::base::random::Random;
use slotcore::base::slot::{Slot, SlotSet};
use slotcore::cluster::machine::{
    Action, Draft, Ends, Event as ClusterEvent, FailoverKind, LinkId, Machine, Now, Ready, SetSlot,
};
use slotcore::cluster::membership::SAVE_INTERVAL_MS;
use slotcore::cluster::message::{self, Body, Message};
use slotcore::cluster::nodes_conf;
use slotcore::cluster::settings::ClusterSettings;
use slotcore::cluster::slot_changes::SlotChanges;
use slotcore::cluster::state::ClusterState;
use slotcore::config::Config;

use crate::checks::Checks;
use crate::data::Replica;

/// The machine is ticked ten times a second.
const TICK_MS: u64 = 100;
/// A connection attempt into a partition is given up after so long.
const CONNECT_LIMIT_MS: u64 = 10_000;
/// Where clocks begin: every node's monotonic clock elsewhere, as on real machines.
const EPOCH_UNIX_MS: i64 = 1_700_000_000_000;

/// One side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct End {
    node: usize,
    /// Of this start of the process.
    boot: u64,
    link: LinkId,
}

#[derive(Debug)]
enum Event {
    Tick {
        node: usize,
        boot: u64,
    },
    /// A connection that was asked for reaches the other side, or not.
    Connect {
        from: End,
        to: usize,
        gives_up_ms: u64,
    },
    Connected {
        from: End,
        to_ip: String,
    },
    Refused {
        from: End,
    },
    Packet {
        to: End,
        from: End,
        packet: Bytes,
    },
    Closed {
        at: End,
    },
    Held {
        node: usize,
        boot: u64,
    },
    FilesSynced {
        node: usize,
        boot: u64,
    },
    /// A write of nodes.conf ends.
    Stored {
        node: usize,
        boot: u64,
    },
    Order {
        node: usize,
        order: Order,
    },
}

/// What an operator does, or the world.
#[derive(Clone, Debug)]
pub enum Order {
    Meet {
        target: usize,
    },
    Replicate {
        primary: HexId,
    },
    FailOver(FailoverKind),
    Forget(HexId),
    /// The end of a migration of slots: some of that node's are this one's.
    Claim {
        from: HexId,
    },
    /// A source takes back what it may have lost.
    Reclaim,
}

struct Queued {
    at_ms: u64,
    sequence: u64,
    event: Event,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Queued) -> bool {
        (self.at_ms, self.sequence) == (other.at_ms, other.sequence)
    }
}
impl Eq for Queued {}
impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Queued) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Queued {
    fn cmp(&self, other: &Queued) -> std::cmp::Ordering {
        (self.at_ms, self.sequence).cmp(&(other.at_ms, other.sequence))
    }
}

/// A process, its machine and its disk.
pub struct Node {
    pub machine: Option<Machine>,
    pub settings: ClusterSettings,
    /// nodes.conf; `None` before the first save.
    pub disk: Option<String>,
    pub disk_fails: bool,
    /// How long an fsync takes. With 0, nodes.conf is stored within the step.
    pub fsync_ms: u64,
    /// The write under way. It has no text if an order has overtaken it.
    writing: Option<(Option<String>, Draft)>,
    written_ms: u64,
    boot: u64,
    peers: BTreeMap<LinkId, End>,
    /// The monotonic clock is this far ahead of the world's.
    mono_ahead_ms: u64,
    pub unix_ahead_ms: i64,
    pub stopped_until_ms: u64,
    pub holds_writes: bool,
    pub replica: Replica,
    /// It was ordered to take over, in this way.
    ordered: Option<FailoverKind>,
}

/// How the network treats packets.
#[derive(Clone, Copy, Debug)]
pub struct Weather {
    pub delay_min_ms: u64,
    pub delay_max_ms: u64,
    /// In thousandths.
    pub lost: u64,
    pub doubled: u64,
    pub is_ordered: bool,
}

pub const FAIR: Weather = Weather { delay_min_ms: 0, delay_max_ms: 2, lost: 0, doubled: 0, is_ordered: true };

/// What the bus has carried.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub packets: u64,
    pub bytes: u64,
}

pub struct World {
    pub now_ms: u64,
    pub nodes: Vec<Node>,
    pub weather: Weather,
    /// Packets from the first to the second do not arrive.
    pub cut: BTreeSet<(usize, usize)>,
    pub random: Random,
    pub checks: Checks,
    pub traffic: Traffic,
    /// Slots whose keys primaries have dropped, since somebody looked.
    pub dropped: Vec<(usize, SlotSet)>,
    /// What primaries have written to their streams about open slots, since a test last took it.
    pub reported: Vec<(usize, SlotChanges)>,
    /// Data of a full synchronisation take so long to begin at most, and as long to come.
    pub sync_max_ms: u64,
    /// What replicas have confirmed must be with whoever takes over.
    pub checks_confirmed: bool,
    /// Whether each tick moves the data on. Otherwise the test does.
    pub replicates: bool,
    /// If set, it keeps a pong without gossip of each node, and two nodes exchange these in place of a ping and its answer.
    /// That opens the millions of links of a large cluster in a fraction of the time.
    pub plain_pongs: Option<BTreeMap<usize, Bytes>>,
    queue: BinaryHeap<Reverse<Queued>>,
    sequence: u64,
    /// When the last packet of a direction arrives, so that the next does not overtake it.
    arrivals: BTreeMap<(End, End), u64>,
}

impl World {
    pub fn new(seed: u64, count: usize, node_timeout_ms: u64) -> World {
        World::with_config(seed, count, &Config { cluster_node_timeout: node_timeout_ms, ..Config::default() })
    }

    pub fn with_config(seed: u64, count: usize, config: &Config) -> World {
        let mut random = Random::new(seed);
        let nodes = (0..count).map(|index| Node::new(index, config, &mut random)).collect();
        let mut world = World {
            now_ms: 0,
            nodes,
            weather: FAIR,
            cut: BTreeSet::new(),
            random,
            checks: Checks::default(),
            traffic: Traffic::default(),
            dropped: Vec::new(),
            reported: Vec::new(),
            sync_max_ms: 0,
            checks_confirmed: false,
            replicates: true,
            plain_pongs: None,
            queue: BinaryHeap::new(),
            sequence: 0,
            arrivals: BTreeMap::new(),
        };
        (0..count).for_each(|node| world.start(node));
        world
    }

    pub fn is_up(&self, node: usize) -> bool {
        self.nodes[node].machine.is_some()
    }

    /// Whether the process is up and does not stand still.
    pub fn is_running(&self, node: usize) -> bool {
        self.is_up(node) && self.nodes[node].stopped_until_ms <= self.now_ms
    }

    /// Whether packets arrive in both directions.
    pub fn are_connected(&self, one: usize, other: usize) -> bool {
        !self.cut.contains(&(one, other)) && !self.cut.contains(&(other, one))
    }

    pub fn machine(&self, node: usize) -> &Machine {
        self.nodes[node].machine.as_ref().expect("a node that is up")
    }

    pub fn state(&self, node: usize) -> &ClusterState {
        self.machine(node).state()
    }

    pub fn open_slots(&self, node: usize) -> Vec<(Slot, SetSlot)> {
        self.machine(node).ownership().open_slots()
    }

    pub fn id(&self, node: usize) -> HexId {
        self.state(node).myself().id
    }

    /// The nodes that are up.
    pub fn up(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.nodes.len()).filter(|node| self.is_up(*node))
    }

    pub fn index_of(&self, id: &HexId) -> Option<usize> {
        self.up().find(|node| self.id(*node) == *id)
    }

    // ---- processes -------------------------------------------------------------------------------------------------

    /// Starts a process, with the nodes.conf that its disk has.
    pub fn start(&mut self, index: usize) {
        assert!(!self.is_up(index), "node {index} runs");
        let seed = self.random.next_u64();
        let mono_ahead_ms = self.random.below(1 << 40);
        let node = &mut self.nodes[index];
        node.boot += 1;
        node.mono_ahead_ms = mono_ahead_ms;
        node.stopped_until_ms = 0;
        (node.ordered, node.holds_writes) = (None, false);
        node.replica.start();
        let now = node.now(self.now_ms);
        let mut random = Random::new(seed);
        let state = match &node.disk {
            Some(text) => nodes_conf::parse(text.as_bytes(), &node.settings, now.unix, &mut random)
                .unwrap_or_else(|damage| panic!("nodes.conf of node {index}: {damage:?}\n{text}")),
            None => ClusterState::new(HexId::random(&mut random), HexId::random(&mut random), node.settings.clone()),
        };
        if state.myself().is_primary() || node.replica.data.place().is_none() {
            node.replica.data.begin_history(random.next_u64());
        }
        node.machine = Some(Machine::new(state, random, now));
        let boot = node.boot;
        self.checks.started(index, self.nodes[index].machine.as_ref().expect("just made").state());
        let delay_ms = self.random.below(TICK_MS);
        self.push(delay_ms, Event::Tick { node: index, boot });
        self.step(index, ClusterEvent::Idle);
    }

    /// kill -9: whoever is connected hears of it, unless the network is cut.
    pub fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.machine = None;
        if let Some((Some(text), _)) = node.writing.take()
            && self.random.below(2) == 0
        {
            node.disk = Some(text);
        }
        let peers: Vec<End> = std::mem::take(&mut node.peers).into_values().collect();
        for peer in peers {
            self.tell_closed(index, peer);
        }
    }

    /// The disk is gone, too: it comes back as a stranger.
    pub fn wipe(&mut self, index: usize) {
        self.nodes[index].disk = None;
        self.nodes[index].replica = Replica::default();
    }

    fn tell_closed(&mut self, from: usize, peer: End) {
        if !self.cut.contains(&(from, peer.node)) {
            let delay_ms = self.delay();
            self.push(delay_ms, Event::Closed { at: peer });
        }
    }

    // ---- time ------------------------------------------------------------------------------------------------------

    /// Lets the world go on for so long.
    pub fn run(&mut self, for_ms: u64) {
        let until_ms = self.now_ms + for_ms;
        while self.advance(until_ms).is_some() {}
    }

    /// Handles the next event, and returns the node that it was for. `None` if the time is `until_ms` before there is one.
    pub fn advance(&mut self, until_ms: u64) -> Option<usize> {
        if self.queue.peek().is_none_or(|Reverse(queued)| queued.at_ms > until_ms) {
            self.now_ms = until_ms;
            return None;
        }
        let Reverse(queued) = self.queue.pop()?;
        self.now_ms = self.now_ms.max(queued.at_ms);
        let (node, _) = World::whom(&queued.event);
        self.happen(queued.event);
        Some(node)
    }

    /// Lets the world go on until this holds; how long that took, or `None` when it took longer than allowed.
    pub fn run_until(&mut self, limit_ms: u64, holds: impl Fn(&World) -> bool) -> Option<u64> {
        const STEP_MS: u64 = 50;
        let begun_ms = self.now_ms;
        while !holds(self) {
            if self.now_ms - begun_ms >= limit_ms {
                return None;
            }
            self.run(STEP_MS);
        }
        Some(self.now_ms - begun_ms)
    }

    pub fn order(&mut self, node: usize, order: Order) {
        self.push(0, Event::Order { node, order });
    }

    fn push(&mut self, delay_ms: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(Reverse(Queued { at_ms: self.now_ms + delay_ms, sequence: self.sequence, event }));
    }

    fn delay(&mut self) -> u64 {
        let Weather { delay_min_ms, delay_max_ms, .. } = self.weather;
        delay_min_ms + self.random.below(delay_max_ms - delay_min_ms + 1)
    }

    // ---- events ----------------------------------------------------------------------------------------------------

    /// The node that an event happens to, with the start of the process that it is meant for.
    fn whom(event: &Event) -> (usize, Option<u64>) {
        match event {
            Event::Tick { node, boot }
            | Event::Held { node, boot }
            | Event::FilesSynced { node, boot }
            | Event::Stored { node, boot } => (*node, Some(*boot)),
            Event::Connect { to, .. } => (*to, None),
            Event::Connected { from, .. } | Event::Refused { from } => (from.node, Some(from.boot)),
            Event::Packet { to, .. } => (to.node, Some(to.boot)),
            Event::Closed { at } => (at.node, Some(at.boot)),
            Event::Order { node, .. } => (*node, None),
        }
    }

    fn happen(&mut self, event: Event) {
        let (index, boot) = World::whom(&event);
        let node = &self.nodes[index];
        if let Event::Packet { to, from, .. } = &event
            && (to.boot != node.boot || !node.peers.contains_key(&to.link))
        {
            // The kernel answers with a reset. The sender may have missed the end of the connection in a partition.
            if self.are_connected(index, from.node) {
                self.push(0, Event::Closed { at: *from });
            }
            return;
        }
        if boot.is_some_and(|boot| boot != node.boot || node.machine.is_none()) {
            return;
        }
        if node.stopped_until_ms > self.now_ms && !matches!(event, Event::Connect { .. }) {
            // It waits in a socket, or for a timer that is late.
            let delay_ms = node.stopped_until_ms - self.now_ms;
            return self.push(delay_ms, event);
        }
        match event {
            Event::Tick { node, boot } => {
                if self.replicates {
                    self.replicate(node);
                }
                self.step(node, ClusterEvent::Tick);
                self.push(TICK_MS, Event::Tick { node, boot });
            }
            Event::Connect { from, to, gives_up_ms } => self.connect(from, to, gives_up_ms),
            Event::Connected { from, to_ip } => {
                let ends = Ends { peer_ip: to_ip, own_ip: ip(from.node) };
                self.step(from.node, ClusterEvent::LinkUp { link: from.link, ends });
            }
            Event::Refused { from } => {
                self.nodes[from.node].peers.remove(&from.link);
                self.step(from.node, ClusterEvent::LinkDown(from.link));
            }
            Event::Packet { to, from, packet } => self.deliver(to, from.node, &packet),
            Event::Closed { at } => {
                if self.nodes[at.node].peers.remove(&at.link).is_some() {
                    self.step(at.node, ClusterEvent::LinkDown(at.link));
                }
            }
            Event::Held { node, .. } => self.step(node, ClusterEvent::WritesHeld),
            Event::FilesSynced { node, .. } => self.step(node, ClusterEvent::FilesSynced),
            Event::Stored { node, .. } => self.end_write(node),
            Event::Order { node, order } => self.carry_out(node, &order),
        }
    }

    fn connect(&mut self, from: End, to: usize, gives_up_ms: u64) {
        let asker = &self.nodes[from.node];
        if asker.boot != from.boot || asker.machine.is_none() {
            return;
        }
        if !self.are_connected(from.node, to) || self.nodes[to].stopped_until_ms > self.now_ms {
            // The kernel asks again and again. (A stopped process' kernel would accept: it is as if its queue were full.)
            return match self.now_ms < gives_up_ms {
                true => self.push(TICK_MS, Event::Connect { from, to, gives_up_ms }),
                false => self.push(0, Event::Refused { from }),
            };
        }
        if !self.is_up(to) {
            let delay_ms = self.delay();
            return self.push(delay_ms, Event::Refused { from });
        }
        let ends = Ends { peer_ip: ip(from.node), own_ip: ip(to) };
        let mut accepted = None;
        self.step_with(to, |machine, now| accepted = Some(machine.accepted(now, ends)));
        let Some(link) = accepted else { return };
        let there = End { node: to, boot: self.nodes[to].boot, link };
        self.nodes[to].peers.insert(link, from);
        self.nodes[from.node].peers.insert(from.link, there);
        self.push(0, Event::Connected { from, to_ip: ip(to) });
    }

    fn deliver(&mut self, to: End, from: usize, packet: &Bytes) {
        let message = message::decode(packet).unwrap_or_else(|damage| panic!("a packet of node {from}: {damage}"));
        self.step(to.node, ClusterEvent::Packet { link: to.link, message });
    }

    fn carry_out(&mut self, index: usize, order: &Order) {
        if !self.is_up(index) {
            return;
        }
        let order = order.clone();
        if let Order::FailOver(kind) = order {
            self.nodes[index].ordered = Some(kind);
            self.checks.had_force |= kind != FailoverKind::Ordered;
        }
        self.checks.had_takeover |=
            matches!(order, Order::FailOver(FailoverKind::Takeover) | Order::Claim { .. } | Order::Reclaim);
        self.step_with(index, |machine, now| {
            machine.begin_order();
            match order {
                Order::Meet { target } => drop(machine.meet(now, &ip(target), 7000, 17000)),
                Order::Replicate { primary } => drop(machine.replicate(now, &primary, false)),
                Order::FailOver(kind) => drop(machine.fail_over(now, kind)),
                Order::Forget(id) => drop(machine.forget(now, &id)),
                Order::Claim { from } => {
                    let state = machine.state();
                    let slots = state.find(&from).and_then(|from| state.node(from).slots()).cloned();
                    let slots: SlotSet = slots.iter().flat_map(|slots| slots.iter()).take(400).collect();
                    if !slots.is_empty() {
                        let _ = machine.claim_slots(now, &slots, &from);
                    }
                }
                Order::Reclaim => machine.reclaim_slots(),
            }
        });
    }

    /// One event of one node, as `Membership` has it: the machine, the file, then what follows.
    pub fn step(&mut self, index: usize, event: ClusterEvent<'_>) {
        self.step_with(index, |machine, now| machine.handle(now, event));
    }

    /// The same for an order, or for several events.
    pub fn step_with(&mut self, index: usize, event: impl FnOnce(&mut Machine, Now)) {
        let world_ms = self.now_ms;
        let node = &mut self.nodes[index];
        let (now, data) = (node.now(world_ms), node.replica.facts(world_ms));
        let Some(machine) = &mut node.machine else { return };
        let primary = machine.state().myself().primary().map(|primary| machine.state().node(primary).id);
        machine.note_data(data);
        let ((), Ready { must_save, mut actions, .. }) = machine.step_with(now, event);
        let is_due = world_ms - node.written_ms >= SAVE_INTERVAL_MS;
        if must_save || machine.is_unsaved() && is_due && !machine.storing().awaits_disk() {
            node.written_ms = world_ms;
            match node.disk_fails {
                true => _ = machine.not_saved(),
                false => {
                    node.writing.iter_mut().for_each(|(text, _)| *text = None);
                    node.disk = Some(nodes_conf::format(machine.state()));
                    machine.saved();
                }
            }
        }
        while machine.storing().awaits_disk() && node.fsync_ms == 0 && node.writing.is_none() {
            let (content, draft) = machine.draft(now);
            if node.disk_fails {
                machine.handle(now, ClusterEvent::DraftFailed);
                break;
            }
            node.disk = Some(content.text());
            let ready = machine.step(now, ClusterEvent::DraftStored(&draft));
            actions.extend(ready.actions);
            if ready.must_save {
                node.disk = Some(nodes_conf::format(machine.state()));
                machine.saved();
            }
        }
        machine.take_unpublished();
        actions.extend(machine.ready().actions);
        self.checks.stepped(index, machine.state());
        let leads = machine.state().myself().is_primary() && machine.state().myself().slots_count() > 0;
        if let Some(primary) = primary.filter(|_| leads && self.replicates) {
            self.check_heir(index, &primary);
        }
        for action in actions {
            self.act(index, action);
        }
        self.begin_write(index);
    }

    /// Begins to store a draft on a slow disk, if the machine waits for one. That takes two fsyncs: the file, and its folder.
    fn begin_write(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let now = node.now(self.now_ms);
        let Some(machine) = node.machine.as_mut().filter(|machine| machine.storing().awaits_disk()) else { return };
        if node.fsync_ms > 0 && node.writing.is_none() {
            let (content, draft) = machine.draft(now);
            node.writing = Some((Some(content.text()), draft));
            let Node { fsync_ms, boot, .. } = *node;
            self.push(2 * fsync_ms, Event::Stored { node: index, boot });
        }
    }

    fn end_write(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        match node.writing.take() {
            Some((Some(_), _)) if node.disk_fails => self.step(index, ClusterEvent::DraftFailed),
            Some((Some(text), draft)) => {
                node.disk = Some(text);
                self.step(index, ClusterEvent::DraftStored(&draft));
            }
            _ => self.step(index, ClusterEvent::Idle),
        }
    }

    fn act(&mut self, index: usize, action: Action) {
        let boot = self.nodes[index].boot;
        match action {
            Action::Connect { link, ip: to, port } => {
                assert_eq!(port, 17000, "the port of the bus");
                let from = End { node: index, boot, link };
                let delay_ms = self.delay();
                match node_at(&to).filter(|to| *to < self.nodes.len()) {
                    Some(to) => {
                        let gives_up_ms = self.now_ms + CONNECT_LIMIT_MS;
                        self.push(delay_ms, Event::Connect { from, to, gives_up_ms });
                    }
                    None => self.push(delay_ms, Event::Refused { from }),
                }
            }
            Action::Close(link) => {
                if let Some(peer) = self.nodes[index].peers.remove(&link) {
                    self.tell_closed(index, peer);
                }
            }
            Action::Send { link, packet } => self.send(index, link, packet),
            Action::Follow { ip, port, is_heir } => {
                assert!(port == 7000 || ip.is_empty(), "the port of clients is {port}");
                // A node that follows itself copies nothing, like one that does not know its primary's address.
                let (primary, world_ms) = (node_at(&ip).unwrap_or(index), self.now_ms);
                self.nodes[index].replica.follow(Some(primary), is_heir.then_some(world_ms));
            }
            Action::Lead => {
                let history = self.random.next_u64();
                self.nodes[index].replica.lead(history);
            }
            Action::HoldWrites { .. } => {
                self.nodes[index].holds_writes = true;
                let delay_ms = self.random.below(3);
                self.push(delay_ms, Event::Held { node: index, boot });
            }
            Action::SyncFiles => {
                let delay_ms = self.nodes[index].fsync_ms + self.random.below(20);
                self.push(delay_ms, Event::FilesSynced { node: index, boot });
            }
            Action::ReleaseWrites => self.nodes[index].holds_writes = false,
            Action::DropKeys(slots) | Action::DropSeizedKeys(slots) if self.state(index).myself().is_primary() => {
                self.dropped.push((index, *slots));
            }
            Action::ReportSlots(changes) => self.reported.push((index, changes)),
            Action::DropKeys(_) | Action::DropSeizedKeys(_) | Action::HandOverKeys => {}
            Action::ApplyUsers(_) | Action::Publish { .. } | Action::MapChanged => {}
        }
    }

    /// The [`plain_pongs`](Self::plain_pongs) of both nodes, if `packet` is a ping and both have sent anything.
    fn plain_pongs_for(&mut self, from: usize, to: usize, packet: &Bytes) -> Option<[Bytes; 2]> {
        let pongs = self.plain_pongs.as_mut()?;
        let own = pongs.entry(from).or_insert_with(|| {
            let Message { header, body } = message::decode(packet).expect("a packet of our own");
            let (Body::Ping(mut gossip) | Body::Pong(mut gossip)) = body else { panic!("{body:?} comes first") };
            gossip.nodes.clear();
            Message { header, body: Body::Pong(gossip) }.encode()
        });
        let (own, is_ping) = (own.clone(), packet.get(12..14) == Some(&[0, 0]));
        pongs.get(&to).filter(|_| is_ping).map(|answer| [own, answer.clone()])
    }

    fn send(&mut self, index: usize, link: LinkId, packet: Bytes) {
        let from = End { node: index, boot: self.nodes[index].boot, link };
        let Some(to) = self.nodes[index].peers.get(&link).copied() else { return };
        if let Some([own, answer]) = self.plain_pongs_for(index, to.node, &packet) {
            self.push(0, Event::Packet { to, from, packet: own });
            return self.push(0, Event::Packet { to: from, from: to, packet: answer });
        }
        self.traffic.packets += 1;
        self.traffic.bytes += packet.len() as u64;
        if packet.get(12..14) == Some(&[0, 6]) {
            let message = message::decode(&packet).expect("a packet of our own");
            assert_eq!(message.body, Body::Vote);
            let candidate = self.nodes[to.node].machine.as_ref().map(|machine| machine.state().myself().id);
            self.checks.voted(message.header.sender, message.header.current_epoch, candidate);
        }
        let weather = self.weather;
        let is_lost = self.cut.contains(&(index, to.node)) || self.random.below(1000) < weather.lost;
        if is_lost {
            return;
        }
        let copies = 1 + u64::from(self.random.below(1000) < weather.doubled);
        for _ in 0..copies {
            let mut at_ms = self.now_ms + self.delay();
            if weather.is_ordered {
                let last_ms = self.arrivals.entry((from, to)).or_default();
                at_ms = at_ms.max(*last_ms);
                *last_ms = at_ms;
            }
            let event = Event::Packet { to, from, packet: packet.clone() };
            self.push(at_ms - self.now_ms, event);
        }
    }

    /// A replica has taken its primary's place.
    fn check_heir(&mut self, heir: usize, primary: &HexId) {
        let ordered = self.nodes[heir].ordered.take();
        let Some(primary) = self.index_of(primary) else { return };
        let (data, before) = (&self.nodes[heir].replica.data, &self.nodes[primary].replica.data);
        if ordered.is_none() && !self.checks.had_force {
            assert!(data.is_related_to(before), "node {heir} takes over without any data of node {primary}");
        }
        if !self.checks_confirmed || ordered.is_some_and(|kind| kind != FailoverKind::Ordered) {
            return;
        }
        if let Some(written) = before.place().filter(|_| ordered.is_some()) {
            assert!(data.has(&written), "node {heir} takes over by order without what node {primary} has written");
        }
        for node in self.up().filter(|node| self.nodes[*node].replica.following == Some(primary)) {
            let Some(place) = &self.nodes[node].replica.acknowledged else { continue };
            assert!(data.has(place), "node {heir} takes over without what node {node} has confirmed: {place:?}");
        }
    }
}

impl Node {
    fn new(index: usize, config: &Config, random: &mut Random) -> Node {
        let config = Config { port: 7000, ..config.clone() };
        Node {
            machine: None,
            settings: ClusterSettings { announce_ip: ip(index), ..ClusterSettings::of(&config) },
            disk: None,
            disk_fails: false,
            fsync_ms: 0,
            writing: None,
            written_ms: 0,
            boot: 0,
            peers: BTreeMap::new(),
            mono_ahead_ms: 0,
            unix_ahead_ms: random.below(400) as i64 - 200,
            stopped_until_ms: 0,
            holds_writes: false,
            replica: Replica::default(),
            ordered: None,
        }
    }

    pub fn now(&self, world_ms: u64) -> Now {
        let unix = EPOCH_UNIX_MS + world_ms as i64 + self.unix_ahead_ms;
        Now { ms: world_ms + self.mono_ahead_ms, unix: UnixMillis(unix) }
    }
}

/// Where a node is.
pub fn ip(node: usize) -> String {
    format!("10.0.{}.{}", node / 250, node % 250 + 1)
}

fn node_at(ip: &str) -> Option<usize> {
    let mut parts = ip.split('.').skip(2).map(|part| part.parse::<usize>());
    match (parts.next(), parts.next()) {
        (Some(Ok(high)), Some(Ok(low))) if low > 0 => Some(high * 250 + low - 1),
        _ => None,
    }
}
