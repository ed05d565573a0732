//! Three nodes that replicate over a simulated network. Links break at any byte, nodes crash, and roles change.
//!
//! What must hold:
//!
//! - Two nodes that name the same place of the same history have the same data.
//! - A replica acknowledges only what all its cores have applied, and WAIT counts only replicas that have got the write.
//! - FAILOVER hands over only to a replica that has got every write.
//! - After the last fault, all replicas get the data of their primary.

mod node;
mod wire;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};

use slotcore::base::clock::Clock;
use slotcore::base::hex::HexId;
use slotcore::base::random::Random;
use slotcore::config::Config;
use slotcore::replication::history::HistoryFacts;

use node::{Data, Files, Node};
use wire::Link;

const SEEDS_DEFAULT: u64 = 2000;
const NODES: usize = 3;
const TURNS: usize = 400;
/// After the last fault, the nodes agree within so many turns.
const HEALING_TURNS_MAX: usize = 2000;

/// How often things have happened. A simulation in which they never do would prove nothing.
#[derive(Clone, Copy, Default)]
struct Counts {
    partial_syncs: u64,
    full_syncs: u64,
    failovers: u64,
    confirmed_waits: u64,
}

/// What the nodes share.
struct Surroundings {
    random: Random,
    now_ms: u64,
    has_faults: bool,
    links: Vec<Link>,
    replica_of_link: Vec<usize>,
    /// New links, with the nodes that must accept them.
    unaccepted: Vec<(usize, usize)>,
    /// Which node has ever got which write.
    got: HashSet<(usize, u32)>,
    count: Counts,
}

impl Surroundings {
    fn clock(&self) -> Clock {
        Clock::at(self.now_ms as i64 * 1000, self.now_ms * 1000)
    }

    /// Whether a snapshot fails, or is damaged.
    fn has_fault(&mut self) -> bool {
        self.has_faults && self.random.below(10) == 0
    }

    fn connect(&mut self, replica: usize, primary: usize) -> usize {
        self.links.push(Link::open());
        self.replica_of_link.push(replica);
        self.unaccepted.push((primary, self.links.len() - 1));
        self.links.len() - 1
    }

    fn has_got(&mut self, node: usize, write: u32) {
        self.got.insert((node, write));
    }

    fn assert_has_got(&self, node: usize, write: u32) {
        assert!(self.got.contains(&(node, write)), "node {node} takes over without write {write}");
    }

    /// WAIT on this node has counted a replica for this write.
    fn is_confirmed(&mut self, node: usize, write: u32) {
        let is_copied = (0..NODES).any(|other| other != node && self.got.contains(&(other, write)));
        assert!(is_copied, "WAIT counts a replica, and none has got write {write}");
        self.count.confirmed_waits += 1;
    }
}

struct World {
    around: Surroundings,
    config: Config,
    nodes: Vec<Node>,
    /// The last snapshot of each node.
    saved: Vec<Files>,
    last_write: u32,
    /// The data that some node has had at each place of each history.
    histories: HashMap<(HexId, u64), Data>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let config = Config {
            repl_diskless_sync: random.below(3) > 0,
            repl_diskless_sync_delay: random.below(2) as u32,
            repl_backlog_size: [16 << 10, 1 << 20][random.below(2) as usize],
            repl_backlog_ttl: [2, 3600][random.below(2) as usize],
            repl_ping_replica_period: 1,
            repl_timeout: 4,
            ..Config::default()
        };
        let (links, replica_of_link, unaccepted, got, count) = Default::default();
        let mut around =
            Surroundings { random, now_ms: 1, has_faults: true, links, replica_of_link, unaccepted, got, count };
        let start =
            |number| Node::start(number, config.clone(), Files::default(), (number > 0).then_some(0), &mut around);
        let nodes = (0..NODES).map(start).collect();
        World { around, config, nodes, saved: vec![Files::default(); NODES], last_write: 0, histories: HashMap::new() }
    }

    fn turn(&mut self) {
        self.around.now_ms += self.around.random.below(100);
        for (node, link) in std::mem::take(&mut self.around.unaccepted) {
            self.nodes[node].accept(link);
        }
        for (number, node) in self.nodes.iter_mut().enumerate() {
            if self.around.random.below(5) > 0 {
                node.turn(&mut self.around);
            }
            if let Some((id, place)) = node.claim() {
                let data = self.histories.entry((id, place)).or_insert_with(|| node.data.clone());
                assert_eq!(node.data, *data, "node {number} has other data than history {id} at {place}");
            }
        }
    }

    fn do_anything(&mut self) {
        let around = &mut self.around;
        let number = around.random.below(NODES as u64) as usize;
        let other = (number + 1 + around.random.below(NODES as u64 - 1) as usize) % NODES;
        let is_failing_over = self.nodes[number].books.failover.is_some();
        match around.random.below(300) {
            0..=5 => {
                // One of the last links breaks. Either its nodes are told, or they must find out.
                let (place, is_silent) = (around.random.below(3) as usize, around.random.below(3) == 0);
                if let Some(link) = around.links.iter_mut().rev().nth(place) {
                    *if is_silent { &mut link.is_cut } else { &mut link.is_open_at_primary } = is_silent;
                }
            }
            6..=11 => self.saved[number] = self.nodes[number].save().unwrap_or_else(|| self.saved[number].clone()),
            12..=13 => self.restart(number),
            14 if !is_failing_over => self.nodes[number].follow(around, Some(other)),
            15 => self.promote(number),
            16..=19 => self.nodes[number].fail_over(around),
            20 => self.nodes[number].call_failover_off(around),
            _ => self.write(number),
        }
    }

    fn write(&mut self, number: usize) {
        let around = &mut self.around;
        self.last_write += 1;
        // Some writes are large, so that the log forgets its beginning.
        let padding = if around.random.below(20) == 0 { 9000 } else { around.random.below(20) as usize };
        if self.nodes[number].write(self.last_write, padding) {
            around.has_got(number, self.last_write);
            if around.random.below(5) == 0 {
                self.nodes[number].wait(around, self.last_write);
            }
        }
    }

    /// Makes a node the primary. Some of the others go on with the old one.
    fn promote(&mut self, number: usize) {
        for (other, node) in self.nodes.iter_mut().enumerate().filter(|(_, node)| node.books.failover.is_none()) {
            if other == number || self.around.random.below(4) > 0 {
                node.follow(&mut self.around, (other != number).then_some(number));
            }
        }
    }

    /// A node crashes, and starts from its last snapshot. Or that is the base of append-only files, which have what came
    /// after it. Their place in the history is not known after a crash.
    fn restart(&mut self, number: usize) {
        let (node, mut files) = (&mut self.nodes[number], self.saved[number].clone());
        if self.around.random.below(2) == 0 {
            files = Files { data: node.data.clone(), history: HistoryFacts::default() };
        }
        let primary = node.books.upstream.as_ref().map(|upstream| usize::from(upstream.port));
        node.crash(&mut self.around);
        *node = Node::start(number, self.config.clone(), files, primary, &mut self.around);
    }

    fn heal(&mut self) {
        self.around.has_faults = false;
        self.nodes.iter_mut().for_each(|node| node.call_failover_off(&mut self.around));
        for (number, node) in self.nodes.iter_mut().enumerate() {
            if number == 0 || node.books.upstream.as_ref().is_none_or(|upstream| upstream.port != 0) {
                node.follow(&mut self.around, (number > 0).then_some(0));
            }
        }
        let agree = (0..HEALING_TURNS_MAX).any(|turn| {
            if turn < 20 {
                self.write(0);
            }
            self.turn();
            let claim = self.nodes[0].claim();
            turn >= 20 && claim.is_some() && self.nodes.iter().all(|node| node.claim() == claim)
        });
        assert!(agree, "the replicas never get the data of their primary");
    }
}

#[test]
fn nodes_at_the_same_place_of_a_history_have_the_same_data() {
    let totals: [AtomicU64; 5] = Default::default();
    crate::for_each_seed(SEEDS_DEFAULT, "replication", |seed| {
        let mut world = World::new(seed);
        for _ in 0..TURNS {
            world.do_anything();
            world.turn();
        }
        world.heal();
        let Counts { partial_syncs, full_syncs, failovers, confirmed_waits } = world.around.count;
        for (total, count) in totals.iter().zip([1, partial_syncs, full_syncs, failovers, confirmed_waits]) {
            total.fetch_add(count, Ordering::Relaxed);
        }
    });
    let [seeds, counts @ ..] = totals.map(AtomicU64::into_inner);
    println!("{seeds} seeds: {counts:?} partial and full synchronisations, failovers, confirmed waits");
    assert!(seeds < 100 || counts.iter().all(|count| *count > seeds / 10), "too little has happened");
}
