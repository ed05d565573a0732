//! What two nodes have, compared key by key.
//!
//! For each key of each database: its type, its expiry, DEBUG DIGEST-VALUE, what its groups have read, and what DUMP gives.
//! A payload is written differently by other encodings and other orders of a hash table: those that differ are restored into
//! a node of their own and compared as values.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::nodes::{Info, settle};
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, Value, holds_within};

const DATABASES: usize = 16;
const BATCH: usize = 200;
/// Keys that live shorter than this go before the comparison: they could expire in the middle of it.
const SHORT_LIVED_MS: i64 = 600_000;
const SHOWN_MAX: usize = 20;
/// A payload with more bytes is not shown.
const PAYLOAD_SHOWN_MAX: usize = 4000;

/// A key with its database.
pub type Place = (usize, Vec<u8>);

/// A request.
type Words = Vec<Vec<u8>>;

/// What a node has.
pub type Entries = BTreeMap<Place, Entry>;

pub struct Entry {
    /// Everything but the payload, as one line.
    facts: String,
    payload: Vec<u8>,
}

impl Entry {
    /// The facts, and a payload that is not too long to read.
    fn shown(&self) -> String {
        let payload = if self.payload.len() <= PAYLOAD_SHOWN_MAX { &*self.payload } else { b"(long)" };
        format!("{}\n    {}", self.facts, payload.escape_ascii())
    }
}

/// What of the data is the same on two nodes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Sameness {
    /// Everything, and the digest of the whole.
    All,
    /// The data of any requests: with scores that are not exact 7.0 and 7.2 give different digests, and how often a consumer
    /// has read its own pending entries again is told to no replica.
    Values,
}

/// Waits until the replicas are in step, then compares all keys.
pub fn assert_same(primary: &Server, replicas: &[&Server], sameness: Sameness) {
    expire_all(primary);
    for replica in replicas {
        settle(primary, replica);
    }
    let ours = entries(primary, sameness);
    for replica in replicas {
        let theirs = entries(replica, sameness);
        report(primary, replica, &ours, &theirs);
        compare_payloads(&ours, &theirs, sameness);
        if sameness == Sameness::All {
            let digest = |server: &Server| server.connect().must("DEBUG DIGEST").text();
            assert_eq!(digest(primary), digest(replica), "DEBUG DIGEST of {} keys that are the same", ours.len());
        }
    }
    assert!(!ours.is_empty(), "a comparison of nothing");
}

/// Takes away what lives short, and waits until the primary has found all whose time has come: it then sends no more
/// by itself but its pings.
pub fn expire_all(primary: &Server) {
    let mut client = primary.connect();
    for database in 0..databases_of(&mut client) {
        client.must(&format!("SELECT {database}"));
        let keys: Vec<Vec<u8>> = scan(&mut client).into_iter().collect();
        let left = ask(&mut client, &keys, |key| vec![b"PTTL".to_vec(), key.clone()]);
        for (key, left) in keys.iter().zip(left) {
            if (0..SHORT_LIVED_MS).contains(&left.integer()) {
                client.cmd(&[b"DEL", key.as_slice()]);
            }
        }
        let found = holds_within(Duration::from_secs(20), || {
            let alive = i64::try_from(scan(&mut client).len()).expect("a count");
            client.must("DBSIZE").integer() == alive
        });
        assert!(found, "keys of database {database} that have expired are still counted");
    }
}

/// A node of a cluster has one.
fn databases_of(client: &mut Client) -> usize {
    if client.info_number("cluster_enabled") == 1 { 1 } else { DATABASES }
}

fn scan(client: &mut Client) -> BTreeSet<Vec<u8>> {
    let mut keys = BTreeSet::new();
    let mut cursor = "0".to_owned();
    loop {
        let reply = client.must(&format!("SCAN {cursor} COUNT 1000"));
        keys.extend(reply.items()[1].items().iter().map(|key| key.bytes().to_vec()));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            return keys;
        }
    }
}

/// One request for each key, sent in batches.
fn ask<Key>(client: &mut Client, keys: &[Key], request: impl Fn(&Key) -> Vec<Vec<u8>>) -> Vec<Value> {
    let mut replies = Vec::new();
    for batch in keys.chunks(BATCH) {
        client.send(&batch.iter().map(|key| encode(&request(key))).collect::<Vec<_>>().concat());
        replies.extend(batch.iter().map(|_| client.read().value));
    }
    replies
}

/// All keys of a node.
pub fn entries(server: &Server, sameness: Sameness) -> Entries {
    let mut client = server.connect();
    // A replica in a cluster reads for those who say so; elsewhere it is refused, which does not matter.
    client.line("READONLY");
    let mut all = BTreeMap::new();
    for database in 0..databases_of(&mut client) {
        client.must(&format!("SELECT {database}"));
        let keys: Vec<Vec<u8>> = scan(&mut client).into_iter().collect();
        let words = |word: &'static [u8]| move |key: &Vec<u8>| vec![word.to_vec(), key.clone()];
        let kinds = ask(&mut client, &keys, words(b"TYPE"));
        let expiries = ask(&mut client, &keys, words(b"PEXPIRETIME"));
        let payloads = ask(&mut client, &keys, words(b"DUMP"));
        let questions: Vec<Vec<Words>> =
            keys.iter().zip(&kinds).map(|(key, kind)| questions(key, &kind.text())).collect();
        let mut answers = ask(&mut client, &questions.concat(), Clone::clone).into_iter();
        let answers = questions.iter().map(|questions| answers.by_ref().take(questions.len()).collect::<Vec<Value>>());
        let answers: Vec<Vec<Value>> = answers.collect();
        for ((((key, kind), expiry), payload), answers) in
            keys.into_iter().zip(kinds).zip(expiries).zip(payloads).zip(answers)
        {
            let contents = told(&mut client, &key, &kind.text(), &answers, sameness);
            let facts = format!("{} expires {} {contents}", kind.text(), expiry.integer());
            let payload = if payload.is_nil() { Vec::new() } else { payload.bytes().to_vec() };
            all.insert((database, key), Entry { facts, payload });
        }
    }
    all
}

/// The value as text that is the same for the same value on every node.
fn contents(client: &mut Client, key: &[u8], kind: &str, sameness: Sameness) -> String {
    let answers = ask(client, &questions(key, kind), Clone::clone);
    told(client, key, kind, &answers, sameness)
}

/// What is asked to know a value.
fn questions(key: &[u8], kind: &str) -> Vec<Words> {
    let question = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect();
    let digest = question(&[b"DEBUG", b"DIGEST-VALUE", key]);
    match kind {
        "zset" => vec![question(&[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"])],
        "stream" => vec![digest, question(&[b"XINFO", b"STREAM", key]), question(&[b"XINFO", b"GROUPS", key])],
        // And what a failing test shows of it.
        "string" => vec![digest, question(&[b"GETRANGE", key, b"0", b"40"])],
        _ => vec![digest],
    }
}

/// The value as text, from the answers to its questions.
fn told(client: &mut Client, key: &[u8], kind: &str, answers: &[Value], sameness: Sameness) -> String {
    if kind == "zset" {
        return scored(&answers[0]);
    }
    let digest = answers[0].items()[0].text();
    match answers {
        [_, stream, groups] => {
            let fields = ["length", "last-generated-id", "max-deleted-entry-id", "entries-added"];
            let fields: String = fields.iter().map(|name| format!(" {name} {:?}", stream.field(name))).collect();
            let groups: Vec<String> =
                groups.items().iter().map(|group| group_of(client, key, group, sameness)).collect();
            format!("{digest}{fields} {}", groups.join(" "))
        }
        [_, shown] => format!("{digest} {shown}"),
        _ => digest,
    }
}

/// Members and scores. 7.0 and 7.2 write the same score differently, in digests too, and keep the sign of a zero or not.
fn scored(reply: &Value) -> String {
    let score =
        |text: &Value| text.text().parse::<f64>().map_or_else(|_| text.text(), |score| (score + 0.0).to_string());
    let mut pairs: Vec<String> =
        reply.items().chunks(2).map(|pair| format!("{} {}", pair[0], score(&pair[1]))).collect();
    // Where only the sign tells two zeros apart, it tells their order.
    pairs.sort();
    pairs.join(" ")
}

/// A group: where it is, and which consumer has which entry for how many times. Consumers without entries are not told of.
fn group_of(client: &mut Client, key: &[u8], group: &Value, sameness: Sameness) -> String {
    let name = group.field("name").expect("a group has a name").bytes().to_vec();
    let place = group.field("last-delivered-id").expect("a group has a place").text();
    let pending = client.cmd(&[b"XPENDING", key, &name, b"-", b"+", b"100000"]).value;
    let pending: Vec<String> = pending
        .items()
        .iter()
        .map(|entry| {
            let times = if sameness == Sameness::All { entry.items()[3].to_string() } else { String::new() };
            format!("{}:{}:{times}", entry.items()[0], entry.items()[1])
        })
        .collect();
    format!("({} at {place}: {})", name.escape_ascii(), pending.join(" "))
}

/// The keys that differ, but for their payloads, each with what both nodes have of it.
pub fn differing(ours: &Entries, theirs: &Entries) -> Vec<(Place, String)> {
    let places: BTreeSet<&Place> = ours.keys().chain(theirs.keys()).collect();
    let shown = |entry: Option<&Entry>| entry.map_or_else(|| "nothing".to_owned(), Entry::shown);
    places
        .into_iter()
        .filter(|place| ours.get(*place).map(|entry| &entry.facts) != theirs.get(*place).map(|entry| &entry.facts))
        .map(|place| {
            let name = format!("{} {}", place.0, place.1.escape_ascii());
            let text =
                format!("{name}\n  primary: {}\n  replica: {}", shown(ours.get(place)), shown(theirs.get(place)));
            (place.clone(), text)
        })
        .collect()
}

fn report(primary: &Server, replica: &Server, ours: &Entries, theirs: &Entries) {
    let differing = differing(ours, theirs);
    assert!(
        differing.is_empty(),
        "{:?} -> {:?}: {} of {} and {} keys differ\n{}\nprimary:\n{}\nreplica:\n{}",
        primary.kind,
        replica.kind,
        differing.len(),
        ours.len(),
        theirs.len(),
        differing.iter().take(SHOWN_MAX).map(|(_, text)| text.as_str()).collect::<Vec<_>>().join("\n"),
        Info::of(primary).replication(),
        Info::of(replica).replication()
    );
}

/// Payloads that are not the same bytes make the same value.
pub fn compare_payloads(ours: &Entries, theirs: &Entries, sameness: Sameness) {
    let apart: Vec<(&Place, &Entry, &Entry)> = ours
        .iter()
        .filter_map(|(place, our)| Some((place, our, theirs.get(place)?)))
        .filter(|(_, our, their)| our.payload != their.payload)
        .collect();
    if apart.is_empty() {
        return;
    }
    // A payload ends with its version, in two bytes, and a checksum. Redis 7.0 reads up to version 10.
    let is_later = |entry: &Entry| entry.payload.iter().nth_back(9) > Some(&10);
    let has_later = apart.iter().any(|(_, our, their)| is_later(our) || is_later(their));
    let scratch = super::nodes::node(if has_later { Kind::Valkey } else { Kind::Redis }, &[]);
    let mut client = scratch.connect();
    for (place, our, their) in apart {
        let mut made = |name: &[u8], payload: &[u8]| {
            let reply = client.cmd(&[b"RESTORE", name, b"0", payload, b"REPLACE"]);
            assert!(!reply.is_error(), "the payload of {} {}: {reply}", place.0, place.1.escape_ascii());
            let kind = client.cmd(&[b"TYPE", name]).text();
            contents(&mut client, name, &kind, sameness)
        };
        let (our, their) = (made(b"ours", &our.payload), made(b"theirs", &their.payload));
        assert_eq!(our, their, "the payloads of {} {}", place.0, place.1.escape_ascii());
    }
}
