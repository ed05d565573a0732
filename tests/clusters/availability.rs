//! Random series of ordinary events in a shard with `replication-mode sync`, while clients use each of its nodes.
//!
//! Each event leaves a majority and a copy with all acknowledged writes. So writes must go on without an operator, within
//! a limit that depends on the event. No reply may show an older value than one before it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use slotcore::base::random::Random;

use crate::cluster::script::{DURABLE, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, Value, slot_of, wait_until};
use crate::linux::{self, Disk, Link};
use crate::run::simulate;

const TIMEOUT_MS: u64 = 3000;
/// How long writes may pause for a fault, and for a planned stop.
const FAULT_PAUSE_MS: u64 = 2 * TIMEOUT_MS;
const PLANNED_PAUSE_MS: u64 = 1000;
const EVENTS_COUNT: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Stop,
    Kill,
    Standstill,
    Isolation,
    /// Only the link between the primary and one replica is down.
    CutLink,
    /// The nodes of the shard stop one after the other, and start in another order.
    StopAll,
    /// The node is killed again soon after each start.
    CrashLoop,
    FullDisk,
}

/// The last two need append-only files.
const EVENTS: [Event; 8] = {
    use Event::*;
    [Stop, Kill, Standstill, Isolation, CutLink, StopAll, CrashLoop, FullDisk]
};

/// What the clients have seen of the counter `b`. Times are milliseconds.
#[derive(Default)]
struct Counter {
    highest: AtomicI64,
    last_write_ms: AtomicU64,
    longest_pause_ms: AtomicU64,
}

impl Counter {
    /// Sends a command to a node again and again, until the simulation ends.
    fn use_at(&self, node: &Node, command: &str) -> ! {
        loop {
            let seen_before = self.highest.load(Relaxed);
            // The replicas of a group serve reads, which may be old.
            let replies = node.try_ask_all(&["ROLE", command, "ROLE"]).unwrap_or_default();
            let is_primary = |role: &Value| !role.is_error() && role.items()[0].text() == "master";
            if let [before, reply, after] = &replies[..]
                && !reply.is_error()
                && (command == "INCR b" || is_primary(before) && is_primary(after))
            {
                let value = if command == "INCR b" { self.note_write(reply.integer()) } else { number_in(reply) };
                let least = seen_before + i64::from(command == "INCR b");
                assert!(value >= least, "{command} at {node} gives {value}, after a reply with {seen_before}");
                self.highest.fetch_max(value, Relaxed);
            }
            sleep_ms(70);
        }
    }

    fn note_write(&self, value: i64) -> i64 {
        let now_ms = now_ms();
        self.longest_pause_ms.fetch_max(now_ms.saturating_sub(self.last_write_ms.swap(now_ms, Relaxed)), Relaxed);
        value
    }

    /// Forgets the pauses up to now.
    fn begin(&self) {
        self.last_write_ms.store(now_ms(), Relaxed);
        self.longest_pause_ms.store(0, Relaxed);
    }

    fn longest_pause_ms(&self) -> u64 {
        self.longest_pause_ms.load(Relaxed).max(now_ms() - self.last_write_ms.load(Relaxed))
    }
}

fn number_in(reply: &Value) -> i64 {
    reply.text().parse().unwrap()
}

fn now_ms() -> u64 {
    u64::try_from(linux::now().as_millis()).unwrap()
}

fn set_links(node: &Node, others: &[Node], is_down: bool) {
    for other in others.iter().filter(|other| *other != node) {
        node.host.set_link_to(other.host, Link { is_down, ..Link::default() });
        other.host.set_link_to(node.host, Link { is_down, ..Link::default() });
    }
}

struct Life {
    cluster: Cluster,
    shard: Vec<Node>,
    counter: Arc<Counter>,
    random: Random,
}

impl Life {
    /// Waits until all nodes are ready and in the set. Returns the primary.
    fn wait_until_whole(&self) -> Node {
        let size = self.shard.len().to_string();
        let leads = |node: &&Node| node.info("takes_writes") == "1" && node.info("sync_set_size") == size;
        let mut primary = None;
        wait_until("the shard is whole", || {
            primary = self.shard.iter().find(leads);
            primary.is_some() && self.shard.iter().all(|node| node.info("readiness") == "ready")
        });
        primary.unwrap().clone()
    }

    fn shuffled(&mut self) -> Vec<Node> {
        let mut nodes = self.shard.clone();
        nodes.sort_by_cached_key(|_| self.random.next_u64());
        nodes
    }

    /// Lets an event strike and end. Pauses count from its beginning, or from when the needed nodes run again.
    fn run(&mut self, event: Event, primary: &Node) {
        let replica = self.shuffled().into_iter().find(|node| node != primary).unwrap();
        let node = if self.random.below(3) == 0 { &replica } else { primary };
        // Half of the faults last so long that the shard must serve without the node.
        let duration_ms = [self.random.below(FAULT_PAUSE_MS), FAULT_PAUSE_MS + 500][self.random.below(2) as usize];
        linux::note(format_args!("{event:?} strikes {node} for {duration_ms} ms"));
        let last = |begin: &dyn Fn(), end: &dyn Fn()| {
            begin();
            sleep_ms(duration_ms);
            end();
        };
        let (all, replica) = (self.cluster.nodes(), std::slice::from_ref(&replica));
        match event {
            Event::Stop => last(&|| node.shut_down(), &|| node.start()),
            Event::Kill => last(&|| node.kill(), &|| node.start()),
            Event::Standstill => last(&|| node.process().pause(), &|| node.process().resume()),
            Event::Isolation => last(&|| set_links(node, &all, true), &|| set_links(node, &all, false)),
            Event::CutLink => last(&|| set_links(primary, replica, true), &|| set_links(primary, replica, false)),
            Event::FullDisk => {
                let full = || primary.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
                last(&full, &|| primary.host.set_disk(Disk::default()));
            }
            Event::StopAll => {
                self.shuffled().iter().for_each(Node::shut_down);
                for node in self.shuffled() {
                    sleep_ms(self.random.below(TIMEOUT_MS));
                    node.start();
                }
                self.counter.begin();
            }
            Event::CrashLoop => {
                for _ in 0..3 {
                    node.restart();
                    sleep_ms(self.random.below(TIMEOUT_MS));
                }
                self.counter.begin();
            }
        }
    }
}

#[test]
fn writes_go_on_after_ordinary_events() {
    simulate(18, |seed| {
        let files = ["--save \"3600 1\"", "--appendonly yes", DURABLE][seed as usize / 2 % 3];
        let options = with_cores(seed, &format!("--replication-mode sync --cluster-node-timeout {TIMEOUT_MS} {files}"));
        let (cluster, shard) = if seed % 2 == 0 {
            let group = Cluster::group(3, 0, &options);
            let members = group.nodes();
            (group, members)
        } else {
            let cluster = Cluster::create(3, 1, &format!("{options} --shutdown-on-sigterm failover"));
            let primary = cluster.primary_of(slot_of("b"));
            let replica = cluster.replica_of(&primary);
            (cluster, vec![primary, replica])
        };
        let mut life = Life { cluster, shard, counter: Arc::default(), random: Random::new(seed) };
        life.wait_until_whole().must("SET b 0");
        for (node, command) in life.shard.iter().flat_map(|node| [(node, "INCR b"), (node, "GET b")]) {
            let (node, counter) = (node.clone(), life.counter.clone());
            std::thread::spawn(move || counter.use_at(&node, command));
        }
        let events = &EVENTS[..EVENTS.len() - if files.contains("appendonly") { 0 } else { 2 }];
        let mut primary = life.wait_until_whole();
        for _ in 0..EVENTS_COUNT {
            let event = events[life.random.below(events.len() as u64) as usize];
            life.counter.begin();
            life.run(event, &primary);
            life.wait_until_whole();
            sleep_ms(500);
            primary = life.wait_until_whole();
            let pause_ms = life.counter.longest_pause_ms();
            let limit_ms = if event == Event::Stop { PLANNED_PAUSE_MS } else { FAULT_PAUSE_MS };
            assert!(pause_ms <= limit_ms, "{event:?} has paused writes for {pause_ms} ms");
        }
    });
}
