//! Writers that change documents, and readers that compare each reply of any node with a plain scan of what was written.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::cluster::load::{Random, Router};
use crate::cluster::{Client, Cluster, Node, Value, slot_of};
use crate::linux;

pub const CREATE: &str = "FT.CREATE docs PREFIX 1 doc: SCHEMA color TAG kind TAG number NUMERIC revision NUMERIC \
    title TEXT vector VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
pub const DOCS_COUNT: usize = 60;
/// The hash tags of the documents. Each shard of three has two of them.
pub const TAGS: [&str; 6] = ["b", "c", "a", "f", "g", "d"];

const WRITERS_COUNT: usize = 2;
const READERS_COUNT: usize = 3;
/// After [`Load::hurry`], each client sends so many requests at once. Others have a pause, so that waiting costs little.
const BURST_COUNT: usize = 6;
const PAUSE: Duration = Duration::from_millis(400);

/// What the clients know together.
struct Ledger {
    /// For each document, from its last acknowledged revision to the last one that was sent.
    revisions: Vec<RangeInclusive<usize>>,
    /// The nodes that have failed, with their ids, and when they were back.
    outages: Vec<(Node, String, Option<Duration>)>,
    bursts_count: usize,
    checked_count: usize,
    is_stopped: bool,
}

#[derive(Clone)]
struct Shared(Arc<Mutex<Ledger>>);

/// Clients at work.
pub struct Load {
    shared: Shared,
    clients: Vec<JoinHandle<()>>,
}

/// A query, and how its reply is checked.
#[derive(Clone, Copy)]
enum Query {
    /// The documents of one color, with their content.
    Color(usize),
    /// The keys from this number on, by a word that needs scores.
    Keys(usize),
    Counts,
    /// So many lasting documents nearest to a number.
    Nearest(usize, usize),
}

pub fn key_of(number: usize) -> String {
    format!("doc:{{{}}}{number}", TAGS[number % TAGS.len()])
}

pub fn slot_of_tag(tag: usize) -> u16 {
    slot_of(TAGS[tag])
}

fn color_of(number: usize) -> usize {
    number / 7 % 2
}

/// The other documents are deleted by each second write.
fn is_lasting(number: usize) -> bool {
    !number.is_multiple_of(5)
}

fn exists(number: usize, revision: usize) -> bool {
    is_lasting(number) || revision.is_multiple_of(2)
}

/// Two bytes that need no quotes.
fn vector_of(number: usize) -> String {
    format!("{}a", char::from(b'0' + number as u8))
}

fn write_of(number: usize, revision: usize) -> String {
    let key = key_of(number);
    if !exists(number, revision) {
        return format!("DEL {key}");
    }
    let kind = if is_lasting(number) { "lasting" } else { "passing" };
    format!(
        "HSET {key} color c{} kind {kind} number {number} revision {revision} title \"hello w{revision}\" vector {}",
        color_of(number),
        vector_of(number)
    )
}

/// Writes the first revision of all documents.
pub fn fill(cluster: &Cluster) {
    let mut router = Router::new(cluster);
    let mut numbers: Vec<usize> = (0..DOCS_COUNT).collect();
    numbers.sort_by_key(|number| slot_of(&key_of(*number)));
    numbers.into_iter().for_each(|number| assert_eq!(router.ask(&write_of(number, 0)), ":6"));
}

/// Checks that a node answers each kind of query with just what [`fill`] has written.
pub fn check_filled(node: &Node) {
    for query in [Query::Color(0), Query::Color(1), Query::Keys(0), Query::Counts, Query::Nearest(20, 30)] {
        let reply = node.must(&query.command());
        query.check(&reply, &vec![0..=0; DOCS_COUNT]).unwrap_or_else(|why| panic!("on {node}, {why}: {reply}"));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap()
    }

    /// Calls `act` at the pace of the load, until that ends.
    fn repeat(&self, mut act: impl FnMut()) {
        while !self.lock().is_stopped {
            let bursts_count = self.lock().bursts_count;
            act();
            thread::park_timeout(PAUSE);
            if self.lock().bursts_count > bursts_count {
                (1..BURST_COUNT).for_each(|_| act());
            }
        }
    }

    fn write(&self, router: &mut Router, number: usize) {
        let revision = self.lock().revisions[number].end() + 1;
        self.lock().revisions[number] = revision - 1..=revision;
        router.ask(&write_of(number, revision));
        self.lock().revisions[number] = revision..=revision;
    }

    fn read(&self, node: &Node, query: Query) {
        let begun = linux::now();
        let before = self.lock().revisions.clone();
        let command = query.command();
        let reply = Client::connect(node.address(), Duration::from_secs(20)).and_then(|mut it| it.try_ask(&command));
        let mut ledger = self.lock();
        let mut outages = ledger.outages.iter().filter(|(_, _, end)| end.is_none_or(|end| end >= begun));
        match reply {
            Err(error) => assert!(outages.any(|(failed, ..)| failed == node), "{command} on {node}: {error}"),
            Ok(Value::Error(text)) => {
                let names = |id: &str| text.starts_with("CLUSTERDOWN") && text.contains(id);
                assert!(outages.any(|(failed, id, _)| failed == node || names(id)), "{command} on {node}: {text}");
            }
            Ok(reply) => {
                let possible: Vec<_> =
                    before.iter().zip(&ledger.revisions).map(|(before, now)| *before.start()..=*now.end()).collect();
                query.check(&reply, &possible).unwrap_or_else(|why| panic!("{command} on {node}: {why}: {reply}"));
                ledger.checked_count += 1;
            }
        }
    }
}

impl Load {
    /// The cluster has the index, and what [`fill`] writes.
    pub fn start(cluster: &Cluster, seed: u64) -> Load {
        let shared = Shared(Arc::new(Mutex::new(Ledger {
            revisions: vec![0..=0; DOCS_COUNT],
            outages: Vec::new(),
            bursts_count: 0,
            checked_count: 0,
            is_stopped: false,
        })));
        let mut seeds = Random::new(seed);
        let start_client = |index: usize| {
            let shared = shared.clone();
            let nodes = cluster.nodes();
            let mut router = Router::new(cluster);
            let mut random = Random::new(seeds.next());
            thread::spawn(move || {
                shared.repeat(|| match index < WRITERS_COUNT {
                    true => shared.write(&mut router, random.index(DOCS_COUNT / WRITERS_COUNT) * WRITERS_COUNT + index),
                    false => shared.read(&nodes[random.index(nodes.len())], Query::any(&mut random)),
                })
            })
        };
        let clients = (0..WRITERS_COUNT + READERS_COUNT).map(start_client).collect();
        Load { shared, clients }
    }

    /// Begins a burst of requests, for a step that they are to race with.
    pub fn hurry(&self) {
        self.shared.lock().bursts_count += 1;
        self.clients.iter().for_each(|client| client.thread().unpark());
    }

    /// While `outage` runs, the node may fail queries, and other nodes may refuse them in its name.
    pub fn without(&self, node: &Node, outage: impl FnOnce()) {
        let id = node.id();
        self.shared.lock().outages.push((node.clone(), id, None));
        outage();
        self.shared.lock().outages.last_mut().unwrap().2 = Some(linux::now());
    }

    /// Returns how many replies were compared.
    pub fn stop(self) -> usize {
        self.shared.lock().is_stopped = true;
        self.clients.iter().for_each(|client| client.thread().unpark());
        self.clients.into_iter().for_each(|client| client.join().unwrap());
        self.shared.lock().checked_count
    }
}

impl Query {
    fn any(random: &mut Random) -> Query {
        match random.below(4) {
            0 => Query::Color(random.index(2)),
            1 => Query::Keys(random.index(DOCS_COUNT / 2)),
            2 => Query::Counts,
            _ => Query::Nearest(1 + random.index(40), random.index(DOCS_COUNT)),
        }
    }

    fn command(self) -> String {
        match self {
            Query::Color(color) => format!("FT.SEARCH docs @color:{{c{color}}} LIMIT 0 100"),
            Query::Keys(first) => format!("FT.SEARCH docs \"hello @number:[{first} inf]\" NOCONTENT LIMIT 0 100"),
            Query::Counts => "FT.AGGREGATE docs * GROUPBY 2 @kind @color REDUCE COUNT 0 AS count".to_owned(),
            Query::Nearest(count, number) => format!(
                "FT.SEARCH docs \"@kind:{{lasting}}=>[KNN {count} @vector $near]\" PARAMS 2 near {} LIMIT 0 100 DIALECT 2",
                vector_of(number)
            ),
        }
    }

    /// `possible` has the revisions that each document has had while the query ran.
    fn check(self, reply: &Value, possible: &[RangeInclusive<usize>]) -> Result<(), String> {
        let may_exist = |number: &usize| possible[*number].clone().any(|revision| exists(*number, revision));
        let must_exist = |number: &usize| possible[*number].clone().all(|revision| exists(*number, revision));
        let check_hits = |hits: BTreeSet<usize>, matches: &dyn Fn(usize) -> bool| {
            let is_wrong = |number: &usize| match hits.contains(number) {
                true => !(matches(*number) && may_exist(number)),
                false => matches(*number) && must_exist(number),
            };
            let wrong: Vec<usize> = (0..DOCS_COUNT).filter(is_wrong).collect();
            ensure(wrong.is_empty(), format_args!("the documents {wrong:?} are missing or must not be there"))
        };
        match self {
            Query::Color(color) => check_hits(hits_of(reply, 2, possible)?, &|number| color_of(number) == color),
            Query::Keys(first) => check_hits(hits_of(reply, 1, possible)?, &|number| number >= first),
            Query::Nearest(count, near) => {
                let distances = |numbers: &mut dyn Iterator<Item = usize>| {
                    let mut distances: Vec<usize> = numbers.map(|number| number.abs_diff(near)).collect();
                    distances.sort_unstable();
                    distances
                };
                let found = distances(&mut hits_of(reply, 2, possible)?.into_iter());
                let all = distances(&mut (0..DOCS_COUNT).filter(|number| is_lasting(*number)));
                ensure(found == all[..count], format_args!("the distances are {found:?}, not {:?}", &all[..count]))
            }
            Query::Counts => {
                let group_of = |row: &Value| (text_of(row, "kind") == "lasting", text_of(row, "color"));
                let counts: BTreeMap<_, usize> = reply.items()[1..]
                    .iter()
                    .map(|row| (group_of(row), text_of(row, "count").parse().unwrap()))
                    .collect();
                ensure(counts.len() == reply.items().len() - 1, "a group is doubled")?;
                [(false, 0), (false, 1), (true, 0), (true, 1)].into_iter().try_for_each(|group| {
                    let members = (0..DOCS_COUNT).filter(|number| (is_lasting(*number), color_of(*number)) == group);
                    let range = members.clone().filter(must_exist).count()..=members.filter(may_exist).count();
                    let count = counts.get(&(group.0, format!("c{}", group.1))).unwrap_or(&0);
                    ensure(range.contains(count), format_args!("the group {group:?} has {count}, not {range:?}"))
                })
            }
        }
    }
}

/// The numbers of the documents in a reply to FT.SEARCH. Checks their contents, if each hit has two items.
fn hits_of(reply: &Value, hit_items: usize, possible: &[RangeInclusive<usize>]) -> Result<BTreeSet<usize>, String> {
    let mut numbers = BTreeSet::new();
    for hit in reply.items()[1..].chunks(hit_items) {
        let number: usize = hit[0].text().split_once('}').unwrap().1.parse().unwrap();
        ensure(numbers.insert(number), format_args!("{} is doubled", hit[0]))?;
        if let Some(content) = hit.get(1) {
            let revision = text_of(content, "revision").parse().unwrap();
            let is_right = possible[number].contains(&revision) && text_of(content, "number") == number.to_string();
            ensure(is_right, format_args!("{} must have a revision in {:?}", hit[0], possible[number]))?;
        }
    }
    ensure(reply.items()[0].integer() == numbers.len() as i64, "the total is wrong").map(|()| numbers)
}

fn text_of(row: &Value, name: &str) -> String {
    row.field(name).unwrap_or_else(|| panic!("{row} has no {name}")).text()
}

fn ensure(holds: bool, why: impl ToString) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| why.to_string())
}
