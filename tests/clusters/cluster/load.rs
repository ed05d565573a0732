//! Clients for scripted tests that write while the cluster changes, and know what their keys must be.

#[path = "../../blackbox/cluster/moving/expected.rs"]
mod expected;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};

pub use crate::random::Random;
use expected::{Expected, Runner};

use super::script::sleep_ms;
use super::{Client, Cluster, Node, Value, WAIT_LIMIT};
use crate::linux;

/// The errors after which a request has not run, and is repeated.
const REFUSALS: &[&str] = &["CLUSTERDOWN", "LOADING", "TRYAGAIN", "READONLY", "MASTERDOWN", "OOM"];
/// After [`Load::hurry`], so many writes follow each other at once. Others have a pause, so that waiting costs little.
const BURST_COUNT: u64 = 120;
const PAUSE_MS: u64 = 100;

/// A client that follows redirections.
pub struct Router {
    nodes: Vec<Node>,
    clients: BTreeMap<usize, Client>,
    /// The index of the node that is asked first.
    at: usize,
}

impl Router {
    pub fn new(cluster: &Cluster) -> Router {
        Router { nodes: cluster.nodes(), clients: BTreeMap::new(), at: 0 }
    }

    /// The reply to a command that may run twice.
    pub fn ask(&mut self, command: &str) -> Value {
        loop {
            if let Some(mut replies) = self.run(&[command.to_owned()]) {
                return replies.remove(0);
            }
        }
    }

    fn try_next_node(&mut self) {
        self.at = (self.at + 1) % self.nodes.len();
        sleep_ms(20);
    }
}

impl Runner for Router {
    fn run(&mut self, lines: &[String]) -> Option<Vec<Value>> {
        let (deadline, mut is_asking) = (linux::now() + WAIT_LIMIT, false);
        for attempt in 0.. {
            assert!(linux::now() < deadline, "{lines:?} is not served");
            let connect = || Client::connect(self.nodes[self.at].address(), WAIT_LIMIT).ok();
            let was_asked = std::mem::take(&mut is_asking);
            let Some(mut client) = self.clients.remove(&self.at).or_else(connect) else {
                self.try_next_node();
                continue;
            };
            if was_asked {
                client.try_ask("ASKING").ok()?;
            }
            client.send(lines).ok()?;
            let replies: Vec<Value> = lines.iter().map(|_| client.receive().ok()).collect::<Option<_>>()?;
            self.clients.insert(self.at, client);
            let Some(Value::Error(error)) = replies.iter().find(|reply| reply.is_error()) else { return Some(replies) };
            match error.split(' ').collect::<Vec<_>>()[..] {
                [code @ ("MOVED" | "ASK"), _, address] => {
                    (self.at, is_asking) = (Node::index_at(address.parse().unwrap()), code == "ASK");
                    sleep_ms(attempt / 4);
                }
                [code, ..] if REFUSALS.contains(&code) => self.try_next_node(),
                _ => panic!("{lines:?}: {error}"),
            }
        }
        unreachable!("the deadline comes first")
    }
}

/// How fast the writers of a load go.
#[derive(Default)]
struct Pace {
    is_stopped: AtomicBool,
    burst_count: AtomicU64,
}

impl Pace {
    /// Waits for the time of the next write. False at the end of the load.
    fn goes_on(&self) -> bool {
        if self.burst_count.try_update(Relaxed, Relaxed, |count| count.checked_sub(1)).is_err() {
            thread::park_timeout(std::time::Duration::from_millis(PAUSE_MS));
        }
        !self.is_stopped.load(Relaxed)
    }
}

/// Three writers at work. Each returns what its keys must be.
pub struct Load<Keys> {
    pace: Arc<Pace>,
    writers: Vec<JoinHandle<Keys>>,
}

impl<Keys: Send + 'static> Load<Keys> {
    fn start(cluster: &Cluster, seed: u64, keys: [Keys; 3], write: fn(&mut Keys, &mut Router, &mut Random)) -> Self {
        let (pace, mut random) = (Arc::<Pace>::default(), Random::new(seed));
        let writers = keys.map(|mut keys| {
            let (pace, mut router, mut random) = (pace.clone(), Router::new(cluster), Random::new(random.next()));
            thread::spawn(move || {
                while pace.goes_on() {
                    write(&mut keys, &mut router, &mut random);
                }
                keys
            })
        });
        let load = Load { pace, writers: writers.into() };
        load.hurry();
        sleep_ms(50);
        load
    }

    /// Begins a burst of writes, for a step that they are to race with.
    pub fn hurry(&self) {
        self.pace.burst_count.store(BURST_COUNT, Relaxed);
        self.writers.iter().for_each(|writer| writer.thread().unpark());
    }

    pub fn stop(self) -> Vec<Keys> {
        self.pace.is_stopped.store(true, Relaxed);
        self.hurry();
        self.writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    }
}

/// Keys of all types, with transactions, removals and expiries.
pub type MixedLoad = Load<Expected>;

impl MixedLoad {
    /// Each seed has its own keys.
    pub fn of_all_types(cluster: &Cluster, seed: u64, tags: [&str; 3]) -> MixedLoad {
        let keys = tags.map(|tag| Expected::new(format!("{tag}{seed}:")));
        Load::start(cluster, seed, keys, |keys, router, random| keys.write(router, random))
    }

    /// Stops, and checks that each acknowledged write has happened once, in its order.
    pub fn end(self, cluster: &Cluster) {
        let mut router = Router::new(cluster);
        for keys in self.stop() {
            assert!(keys.writes > 0);
            keys.check(&mut router);
        }
    }
}

/// Names and values of strings.
pub type Strings = Vec<(String, u64)>;

impl Load<Strings> {
    /// Creates every other key, and then sets and reads all of them. A key that is missing has the value 0.
    pub fn of_strings(cluster: &Cluster, seed: u64, names: &[String], deletes: bool) -> Self {
        let (mut router, mut keys) = (Router::new(cluster), <[Strings; 3]>::default());
        for (index, name) in names.iter().enumerate() {
            let value = index as u64 % 2;
            if value > 0 {
                assert_eq!(router.ask(&format!("SET {name} {value}")), "+OK");
            }
            keys[index % 3].push((name.clone(), value));
        }
        Load::start(cluster, seed, keys, if deletes { write_string::<25> } else { write_string::<0> })
    }
}

fn write_string<const DELETE_PERCENT: u64>(keys: &mut Strings, router: &mut Router, random: &mut Random) {
    let index = random.index(keys.len());
    let (name, value) = &mut keys[index];
    check_string(router, name, *value);
    *value = if random.chance(DELETE_PERCENT) { 0 } else { random.next() };
    let expiry = random.pick(&["", "PX 1000000"]);
    router.ask(&if *value == 0 { format!("DEL {name}") } else { format!("SET {name} {value} {expiry}") });
}

fn check_string(router: &mut Router, name: &str, value: u64) {
    let expected = if value == 0 { "nil".to_owned() } else { format!("'{value}'") };
    assert_eq!(router.ask(&format!("GET {name}")).to_string(), expected, "{name}");
}

/// The primaries have just these strings, each once.
pub fn check_strings(cluster: &Cluster, written: &[Strings]) {
    let (mut router, keys) = (Router::new(cluster), written.concat());
    keys.iter().for_each(|(name, value)| check_string(&mut router, name, *value));
    let sizes = cluster.nodes().into_iter().filter(Node::is_primary).map(|node| node.ask("DBSIZE").integer());
    assert_eq!(sizes.sum::<i64>(), keys.iter().filter(|(_, value)| *value > 0).count() as i64);
}
