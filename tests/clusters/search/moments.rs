//! Each shard answers for one moment. So a query sees all or nothing of a transaction, also while its slot moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use super::load::{TAGS, slot_of_tag};
use super::primaries;
use crate::cluster::load::{Random, Router};
use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Value};
use crate::linux;
use crate::run::simulate;

/// Of one slot.
const PAGES_COUNT: usize = 8;
const MOVES_COUNT: usize = 4;
const QUERIES_PER_MOVE: usize = 12;

/// By hash tag, its last acknowledged revision. The next one may have been written too.
type Revisions = [AtomicUsize; TAGS.len()];

/// Gives all pages of a slot this revision, and makes one of them the live one.
fn publish(router: &mut Router, tag: &str, revision: usize) {
    let script = "for at, key in ipairs(KEYS) do \
        redis.call('HSET', key, 'revision', ARGV[1], 'state', at == ARGV[1] % #KEYS + 1 and 'live' or 'old') end";
    let keys = Vec::from_iter((0..PAGES_COUNT).map(|page| format!("{{{tag}}}{page}"))).join(" ");
    router.ask(&format!("EVAL \"{script}\" {PAGES_COUNT} {keys} {revision}"));
}

/// Asks for the live pages, or for the others. Those of each slot must be of one revision. A cursor over several shards
/// keeps no moment.
fn check(client: &mut Client, is_live: bool, revisions: &Revisions) {
    let acknowledged = || revisions.each_ref().map(|revision| revision.load(Relaxed));
    let before = acknowledged();
    let reply = client.ask(match is_live {
        true => "FT.SEARCH pages @state:{live}",
        false => "FT.AGGREGATE pages @state:{old} LOAD 2 @__key @revision",
    });
    let after = acknowledged();
    let row = |key: &Value, fields: &Value| format!("{} {}", key.text(), fields.field("revision").unwrap().text());
    let mut rows = Vec::new();
    if is_live {
        assert_eq!(reply.items()[0].integer(), TAGS.len() as i64, "{reply}");
        rows.extend(reply.items()[1..].chunks(2).map(|hit| row(&hit[0], &hit[1])));
    } else {
        rows.extend(reply.items()[1..].iter().map(|fields| row(fields.field("__key").unwrap(), fields)));
    }
    rows.sort();
    for (at, tag) in TAGS.iter().enumerate() {
        let found = Vec::from_iter(rows.iter().filter(|row| row.starts_with(&format!("{{{tag}}}"))).cloned());
        let is_of = |revision: usize| {
            let pages = (0..PAGES_COUNT).filter(|page| (*page == revision % PAGES_COUNT) == is_live);
            found == Vec::from_iter(pages.map(|page| format!("{{{tag}}}{page} {revision}")))
        };
        let possible = before[at]..=after[at] + 1;
        assert!(possible.clone().any(is_of), "no revision in {possible:?} of {tag} has {found:?}");
    }
}

#[test]
fn a_query_sees_one_moment_of_each_slot_while_slots_move_between_nodes() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, ""));
        cluster.node(0).must("FT.CREATE pages SCHEMA state TAG");
        let mut router = Router::new(&cluster);
        TAGS.iter().for_each(|tag| publish(&mut router, tag, 0));
        let shared = Arc::new((Revisions::default(), AtomicBool::new(false)));
        let mut random = Random::new(seed);
        for _ in 0..MOVES_COUNT {
            // Time passes while a core works, so its scans take several slices.
            linux::set_reading_time(Duration::from_micros(2 + random.below(20)));
            let tag = random.index(TAGS.len());
            let own = shared.clone();
            let mut router = Router::new(&cluster);
            let writer = thread::spawn(move || {
                let (revisions, is_stopped) = &*own;
                while !is_stopped.swap(false, Relaxed) {
                    publish(&mut router, TAGS[tag], revisions[tag].load(Relaxed) + 1);
                    revisions[tag].fetch_add(1, Relaxed);
                    sleep_ms(1);
                }
            });
            let slot = slot_of_tag(tag);
            let source = cluster.primary_of(slot);
            let target = primaries(&cluster).into_iter().filter(|node| *node != source).nth(random.index(2)).unwrap();
            source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", target.id()));
            let has_moved = || target.myself().is_some_and(|myself| myself.has_slot(slot));
            for _ in (0..100 * QUERIES_PER_MOVE).take_while(|count| *count < QUERIES_PER_MOVE || !has_moved()) {
                check(&mut cluster.node(random.index(3)).client(), random.chance(50), &shared.0);
            }
            assert!(has_moved());
            shared.1.store(true, Relaxed);
            writer.join().unwrap();
            cluster.wait_until_settled();
        }
    });
}

#[test]
fn a_late_page_is_full_while_a_writer_replaces_the_matches() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, ""));
        cluster.node(0).must("FT.CREATE jobs SCHEMA number NUMERIC");
        let owner = cluster.primary_of(slot_of_tag(0));
        let key = |number: usize| format!("{{{}}}{number}", TAGS[0]);
        for number in 0..40 {
            owner.must(&format!("HSET {} number {number}", key(number)));
        }
        linux::set_reading_time(Duration::from_micros(10));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let (own, mut router) = (is_stopped.clone(), Router::new(&cluster));
        let writer = thread::spawn(move || {
            // The last row always has a new key.
            for number in (39..20_000).take_while(|_| !own.load(Relaxed)) {
                router.ask(&format!("RENAME {} {}", key(number), key(number + 1)));
            }
        });
        for node in cluster.nodes() {
            let reply = node.must("FT.SEARCH jobs * SORTBY number LIMIT 35 5");
            assert_eq!(reply.items().len(), 1 + 2 * 5, "{reply}");
        }
        is_stopped.store(true, Relaxed);
        writer.join().unwrap();
    });
}
