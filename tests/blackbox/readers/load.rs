//! Writers that go on whatever happens to the node, and know what they were answered.

use std::collections::HashMap;
use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::counts::{Count, Counts, Place};
use super::requests::{self, Here, Unit, Words};
use crate::support::aof::shown;
use crate::support::client::encode;
use crate::support::random::Random;
use crate::support::{Client, Reply, WRONG_DATA, holds_within};

const WRITERS: usize = 3;
/// Units that are sent in one piece.
const BATCH_MAX: u64 = 6;
const DATABASES: usize = 3;
/// No node is away for longer.
const PATIENCE: Duration = Duration::from_secs(60);
/// What a node says that cannot serve just now, or not these keys.
const ELSEWHERE: &[&str] = &[
    "-MOVED",
    "-CLUSTERDOWN",
    "-LOADING",
    "-TRYAGAIN",
    "-EXECABORT",
    "-UNBLOCKED",
    "-ASK",
    "-BUSY",
    "-READONLY",
    // To a script that stood still while its slot left, or while the node was a replica.
    "-ERR Script attempted to access a non local key",
    "-ERR Write commands are not allowed",
];
/// What no request of the load is answered.
const UNEXPECTED: &[&str] =
    &["-ERR unknown", "-ERR syntax", "-ERR wrong number", "-MISCONF", "-OOM", "-MASTERDOWN", "-CROSSSLOT"];

/// What the writers are to do.
#[derive(Clone)]
pub struct Plan {
    /// Where nodes are; keys may be at any of them.
    pub ports: Vec<u16>,
    /// Hash tags in a cluster; one that is empty otherwise.
    pub tags: Vec<String>,
    pub has_flushes: bool,
}

/// A request that was sent.
pub struct Sent {
    pub at: Instant,
    pub port: u16,
    pub database: usize,
    pub words: Words,
    pub reply: String,
}

/// What the writers know in the end.
#[derive(Default)]
pub struct Written {
    pub counts: Counts,
    pub sent: Vec<Sent>,
}

pub struct Load {
    stop: Arc<AtomicBool>,
    /// Nobody wants to know what was written.
    given_up: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Written>>,
}

impl Load {
    pub fn start(plan: &Plan, random: &mut Random) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let given_up = Arc::new(AtomicBool::new(false));
        let writers = (0..=WRITERS).map(|number| {
            let mut writer = Writer {
                plan: plan.clone(),
                number,
                random: Random::new(random.next()),
                homes: HashMap::new(),
                clients: HashMap::new(),
                known: Written::default(),
                counted_count: 0,
                is_given_up: given_up.clone(),
            };
            let stop = stop.clone();
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    if number == WRITERS { writer.wait() } else { writer.write() }
                }
                writer.end();
                writer.known
            })
        });
        Load { writers: writers.collect(), stop, given_up }
    }

    /// Ends it, with keys to compare.
    pub fn finish(mut self) -> Written {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Written::default();
        for writer in self.writers.drain(..) {
            let written = writer.join().expect("a writer");
            all.counts.extend(written.counts);
            all.sent.extend(written.sent);
        }
        all.sent.sort_by_key(|sent| sent.at);
        all
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.given_up.store(true, Ordering::Relaxed);
        self.stop.store(true, Ordering::Relaxed);
        for writer in self.writers.drain(..) {
            let _ = writer.join();
        }
    }
}

impl Written {
    /// The last requests that name the key, one a line.
    pub fn history(&self, place: &Place, ms: impl Fn(Instant) -> u128) -> String {
        let names = |sent: &&Sent| sent.words.contains(&place.1);
        let last: Vec<&Sent> = self.sent.iter().rev().filter(names).take(12).collect();
        let line = |sent: &&Sent| {
            let words: String = shown(&sent.words).chars().take(160).collect();
            format!("    {:6} ms  {} db {}: {words} -> {}\n", ms(sent.at), sent.port, sent.database, sent.reply)
        };
        last.iter().rev().map(line).collect()
    }
}

/// What a writer does with its connection behind a batch.
#[derive(Clone, Copy, PartialEq)]
enum End {
    Stays,
    /// It sends nothing more, and reads all replies.
    HalfCloses,
    /// It reads no reply.
    Closes,
}

struct Writer {
    plan: Plan,
    number: usize,
    random: Random,
    /// Which node serves a tag, as far as it is known.
    homes: HashMap<usize, u16>,
    clients: HashMap<u16, Client>,
    known: Written,
    /// How many increments were acknowledged.
    counted_count: usize,
    is_given_up: Arc<AtomicBool>,
}

impl Writer {
    fn write(&mut self) {
        let (tag, database) = self.place();
        let has_flushes = self.plan.has_flushes;
        let here = Here { tag: &self.plan.tags[tag], database, writer: self.number, has_flushes };
        let count = 1 + self.random.below(BATCH_MAX);
        let units: Vec<Unit> = (0..count).map(|_| requests::unit(&mut self.random, &here)).collect();
        let end = match self.random.below(100) {
            0 => End::Closes,
            1 => End::HalfCloses,
            _ => End::Stays,
        };
        self.send(tag, database, &units, end);
    }

    fn wait(&mut self) {
        let (tag, database) = self.place();
        let here = Here { tag: &self.plan.tags[tag], database, writer: self.number, has_flushes: false };
        let request = requests::wait(&mut self.random, &here);
        self.send(tag, database, &[Unit { requests: vec![request], counts: None }], End::Stays);
    }

    /// Counts once more behind each tag, until that is acknowledged.
    fn end(&mut self) {
        for tag in 0..self.plan.tags.len() {
            let here = Here { tag: &self.plan.tags[tag], database: 0, writer: self.number, has_flushes: false };
            let unit = requests::count(&mut self.random, &here);
            let is_counted = holds_within(PATIENCE, || {
                let before = self.counted_count;
                self.send(tag, 0, std::slice::from_ref(&unit), End::Stays);
                self.counted_count > before || self.is_given_up.load(Ordering::Relaxed)
            });
            assert!(is_counted, "nobody takes writes: {:?}", self.known.sent.last().map(|sent| &sent.reply));
        }
    }

    /// A random tag and database; a cluster has one database.
    fn place(&mut self) -> (usize, usize) {
        let databases = if self.is_in_cluster() { 1 } else { DATABASES };
        (self.random.index(self.plan.tags.len()), self.random.index(databases))
    }

    fn is_in_cluster(&self) -> bool {
        !self.plan.tags[0].is_empty()
    }

    /// Sends it all in one piece, and reads the replies. What is refused is not sent again.
    fn send(&mut self, tag: usize, database: usize, units: &[Unit], end: End) {
        let select = (!self.is_in_cluster()).then(|| requests::words(&format!("SELECT {database}")));
        let port = *self.homes.entry(tag).or_insert(self.plan.ports[0]);
        let Some(mut client) = self.client(port) else { return };
        let requests = || select.iter().chain(units.iter().flat_map(|unit| &unit.requests));
        let bytes: Vec<u8> = requests().map(|request| encode(request)).collect::<Vec<_>>().concat();
        let at = Instant::now();
        let mut is_sound = client.try_send(&bytes).is_ok();
        match end {
            End::Stays => {}
            End::HalfCloses => _ = client.writer().shutdown(Shutdown::Write),
            End::Closes => is_sound = false,
        }
        if select.is_some() && is_sound {
            // If it is refused, the requests behind it may go to another database.
            is_sound = client.try_read().is_ok_and(|reply| !reply.is_error());
        }
        let mut moved = None;
        for unit in units {
            let place = unit.counts.as_ref().map(|key| (database, key.clone()));
            let mut last = Err(io::ErrorKind::UnexpectedEof.into());
            for request in &unit.requests {
                last = if is_sound { client.try_read() } else { Err(io::ErrorKind::UnexpectedEof.into()) };
                is_sound &= last.is_ok();
                let reply = last.as_ref().map_or_else(|error| format!("({error})"), Reply::to_string);
                assert!(!UNEXPECTED.iter().any(|start| reply.starts_with(start)), "{}: {reply}", shown(request));
                moved = moved.or_else(|| reply.strip_prefix("-MOVED")?.rsplit(':').next()?.trim().parse().ok());
                let reply = reply.chars().take(80).collect();
                self.known.sent.push(Sent { at, port, database, words: request.clone(), reply });
            }
            if let Some(place) = place {
                self.counted(place, last.ok());
            }
        }
        match moved {
            Some(port) => _ = self.homes.insert(tag, port),
            None if !is_sound => return self.pause(),
            None => {}
        }
        if end == End::Stays {
            self.clients.insert(port, client);
        }
    }

    fn counted(&mut self, place: Place, reply: Option<Reply>) {
        let count: &mut Count = self.known.counts.entry(place.clone()).or_default();
        let Some(reply) = reply else { return count.unanswered() };
        let text = reply.to_string();
        if ELSEWHERE.iter().any(|start| text.starts_with(start)) {
            return;
        }
        // A transaction answers with two numbers.
        let number = text.trim_end_matches(']').rsplit(':').next().and_then(|number| number.parse().ok());
        let number: i64 = number.unwrap_or_else(|| panic!("{} is counted up: {text}", place.1.escape_ascii()));
        let outcome = count.answered(number);
        self.counted_count += 1;
        if self.plan.has_flushes {
            return;
        }
        if let Err(why) = outcome {
            panic!("{WRONG_DATA} {} {} after a write: {why}", place.0, place.1.escape_ascii());
        }
    }

    fn pause(&mut self) {
        std::thread::sleep(Duration::from_millis(2));
    }

    /// The connection to a node, to be put back while it is sound; none when the node is away for now.
    fn client(&mut self, port: u16) -> Option<Client> {
        if let Some(client) = self.clients.remove(&port) {
            return Some(client);
        }
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            if let Ok(client) = Client::connect(&format!("127.0.0.1:{port}")) {
                return Some(client);
            }
            if self.is_given_up.load(Ordering::Relaxed) {
                return None;
            }
            self.pause();
        }
        panic!("nobody answers at port {port}");
    }
}
