//! What moves of slots are tested with: a load that knows what every key must be, and a proxy that stops a move at a word.
//!
//! The load writes to keys of all kinds, follows MOVED as clients do, and remembers each acknowledged write. A write whose connection broke
//! may have happened or not; all others have happened exactly once, in order, which every reply and the last look are held to.

mod expected;
mod proxy;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use expected::{Expected, Runner};
pub use proxy::{Stop, WORDS, WordProxy};

use crate::support::random::Random;
use crate::support::{Client, Server, StopAtEnd, Value, holds_within};

/// Hash tags whose slots lie in a range, so many of them.
pub fn tags(first: u16, last: u16, count: usize) -> Vec<String> {
    let is_inside = |number: &u32| (first..=last).contains(&slot_of(&format!("t{number}")));
    (0..).filter(is_inside).map(|number| format!("{{t{number}}}")).take(count).collect()
}

pub fn slot_of(tag: &str) -> u16 {
    crc16::State::<crc16::XMODEM>::calculate(tag.as_bytes()) % 16384
}

/// Longest that a command may go unanswered or refused.
const PATIENCE: Duration = Duration::from_secs(60);

/// A client of a cluster.
struct ClusterClient {
    ports: Vec<u16>,
    at: usize,
    clients: HashMap<u16, Client>,
}

impl Runner for ClusterClient {
    fn run(&mut self, lines: &[String]) -> Option<Vec<Value>> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            assert!(Instant::now() < deadline, "{lines:?} is not served");
            let port = self.ports[self.at];
            let Ok(mut client) = self.connected(port) else {
                self.turn();
                continue;
            };
            let mut bytes = Vec::new();
            for line in lines {
                bytes.extend(crate::support::client::encode(&crate::support::client::split_line(line)));
            }
            let read = client.try_send(&bytes).and_then(|()| lines.iter().map(|_| client.try_read()).collect());
            let Ok(replies): Result<Vec<_>, _> = read else {
                self.turn();
                return None;
            };
            self.clients.insert(port, client);
            let refused = replies.iter().find(|reply| reply.is_error()).map(ToString::to_string);
            let is_aborted = lines.len() > 1 && replies.last().is_some_and(|last| last.value.is_nil());
            match refused {
                None if is_aborted => continue,
                None => return Some(replies.into_iter().map(|reply| reply.value).collect()),
                Some(error) => self.refused(&error, lines),
            }
        }
    }
}

impl ClusterClient {
    fn new(ports: &[u16]) -> ClusterClient {
        ClusterClient { ports: ports.to_vec(), at: 0, clients: HashMap::new() }
    }

    /// The connection to a node, to be put back while it is sound.
    fn connected(&mut self, port: u16) -> std::io::Result<Client> {
        match self.clients.remove(&port) {
            Some(client) => Ok(client),
            None => Client::connect(&format!("127.0.0.1:{port}")),
        }
    }

    fn refused(&mut self, error: &str, lines: &[String]) {
        let known =
            ["-MOVED", "-CLUSTERDOWN", "-LOADING", "-TRYAGAIN", "-READONLY", "-UNBLOCKED", "-EXECABORT", "-MASTERDOWN"];
        assert!(known.iter().any(|known| error.starts_with(known)), "{lines:?}: {error}");
        if let Some(port) = error.strip_prefix("-MOVED").and_then(|rest| rest.trim().rsplit(':').next()) {
            let port: u16 = port.parse().expect("MOVED names a port");
            self.at = self.ports.iter().position(|other| *other == port).unwrap_or_else(|| {
                self.ports.push(port);
                self.ports.len() - 1
            });
        } else {
            self.turn();
        }
    }

    /// Tries another node, and leaves the servers some time.
    fn turn(&mut self) {
        self.at = (self.at + 1) % self.ports.len();
        std::thread::sleep(Duration::from_millis(2));
    }
}

static LOADS: AtomicU32 = AtomicU32::new(0);

/// Writers that go on until they are stopped.
pub struct Load {
    stop: StopAtEnd<Arc<AtomicBool>>,
    writers: Vec<JoinHandle<Vec<Expected>>>,
    ports: Vec<u16>,
    writes_count: Arc<AtomicU32>,
}

impl Load {
    /// A writer for every few tags.
    pub fn begin(nodes: &[&Server], tags: &[String], seed: u64) -> Load {
        let ports: Vec<u16> = nodes.iter().map(|node| node.port).collect();
        // Each load has keys of its own.
        let number = LOADS.fetch_add(1, Ordering::Relaxed);
        let (stop, writes_count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU32::new(0)));
        let writers = tags.chunks(tags.len().div_ceil(3)).enumerate().map(|(place, tags)| {
            let mut keys: Vec<Expected> = tags.iter().map(|tag| Expected::new(format!("{tag}{number}:"))).collect();
            let (stop, writes_count, mut client) = (stop.clone(), writes_count.clone(), ClusterClient::new(&ports));
            let mut random = Random::new(seed ^ (place as u64) << 32);
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let at = random.below(keys.len() as u64) as usize;
                    keys[at].write(&mut client, &mut random);
                    writes_count.fetch_add(1, Ordering::Relaxed);
                }
                keys
            })
        });
        Load { stop: StopAtEnd(stop.clone()), writers: writers.collect(), ports, writes_count }
    }

    /// Waits until the writers have made so many more writes.
    pub fn wait_for_writes(&self, count: u32) {
        let wanted = self.writes_count.load(Ordering::Relaxed) + count;
        let are_made = holds_within(PATIENCE, || self.writes_count.load(Ordering::Relaxed) >= wanted);
        assert!(are_made, "the writers do not get on");
    }

    /// Whether all writers are well.
    pub fn goes_on(&self) -> bool {
        self.writers.iter().all(|writer| !writer.is_finished())
    }

    /// Stops, and looks at every key; how many writes there were.
    pub fn end(self) -> u64 {
        drop(self.stop);
        let mut client = ClusterClient::new(&self.ports);
        let mut writes = 0;
        for writer in self.writers {
            let keys = writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            for expected in &keys {
                expected.check(&mut client);
                writes += expected.writes;
            }
        }
        writes
    }
}
