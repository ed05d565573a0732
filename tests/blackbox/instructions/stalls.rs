//! Operations that once stalled a core, or were far slower than in Redis. Each has a limit for its longest turn.
//!
//! The limits are about twice what a test build takes, and less than what the work would take at once.

use std::time::Duration;

use super::{Counted, LIMIT, all};
use crate::support::{Client, holds_within};

/// The instructions of a turn that does one slice of long work.
const SLICE: u64 = 1_800_000;
/// The instructions of a turn with the tick of an idle node. A tick can fall into any turn, so each limit must have room for it.
const TICK: u64 = 45_000;
/// Between two questions about background work. Each question adds turns, and slows that work.
const POLL_PAUSE: Duration = Duration::from_millis(300);

impl Counted {
    /// Asserts that no turn takes more than `limit` instructions while `work` runs.
    #[track_caller]
    fn check(&mut self, what: &str, limit: u64, work: impl FnOnce(&mut Client)) {
        assert!(limit >= 2 * TICK, "{what}: a tick in the same turn could exceed the limit");
        let turns = self.turns(work);
        let longest = turns[0];
        println!("{what}: {longest} instructions in the longest of {} turns, {limit} are allowed", turns.len());
        assert!(longest <= limit, "{what}: {longest} instructions in one turn, more than {limit}");
    }

    #[track_caller]
    fn check_line(&mut self, limit: u64, line: &str) {
        self.check(line, limit, |client| _ = client.must(line));
    }
}

/// A request with `count` times `each` behind `head`. A `#` in `each` is the number.
fn long(head: &str, each: &str, count: usize) -> String {
    (0..count).fold(head.to_owned(), |line, number| line + " " + &each.replace('#', &number.to_string()))
}

fn until_zero(client: &mut Client, section: &str, field: &str) {
    let is_zero = || {
        std::thread::sleep(POLL_PAUSE);
        client.must(&format!("INFO {section}")).text().contains(&format!("\n{field}:0\r"))
    };
    // Slices end by the clock, so a busy machine needs over a thousand turns, and callgrind writes a file for each.
    assert!(holds_within(5 * LIMIT, is_zero), "{field} is not 0");
}

#[test]
fn the_tick_of_an_idle_node_is_short() {
    let Some(mut node) = Counted::start("instructions::stalls, ticks", &[]) else { return };
    let mut ticks = Vec::new();
    let has_ticked_enough = || {
        std::thread::sleep(POLL_PAUSE);
        ticks.extend(node.take_counts(&["CoreServer>::tick"]));
        ticks.len() >= 5
    };
    assert!(holds_within(LIMIT, has_ticked_enough));
    println!("a turn with a tick: {ticks:?} instructions, {TICK} are allowed");
    // The first tick also sets things up.
    ticks.sort_unstable();
    ticks.pop();
    assert!(ticks.iter().all(|count| *count <= TICK), "{ticks:?} instructions, more than {TICK}");
}

#[test]
fn bgsave_takes_large_values_in_slices_whatever_happens_to_them() {
    let Some(mut node) = Counted::start("instructions::stalls, snapshots", &["--rdbcompression", "no"]) else { return };
    // Three, so that a request finds one that the snapshot has not begun with.
    let setup = [&long("SADD a", "member#", 20_000), "COPY a b", "COPY a c", "EVAL return 0"];
    all(&mut node.client, setup.map(String::from));
    let script = "EVAL \"redis.call('SADD', KEYS[1], 'new')\" 1 c";
    for (what, lines) in [
        ("a write, a transaction and a script", &["SADD a new", "MULTI", "SADD b new", "EXEC", script][..]),
        ("a removal, an expiry and a flush", &["DEL a", "PEXPIREAT b 1", "FLUSHALL ASYNC"]),
    ] {
        node.check(&format!("BGSAVE, then {what}"), SLICE, |client| {
            all(client, ["BGSAVE"].iter().chain(lines).map(|line| line.to_string()));
            until_zero(client, "persistence", "rdb_bgsave_in_progress");
        });
    }
}

#[test]
fn tracked_keys_waiting_clients_and_databases_stall_no_core() {
    const COUNT: usize = 4_000;
    const TRACKED_COUNT: usize = 16_000;
    const CLIENTS_COUNT: usize = 300;
    let Some(mut node) = Counted::start("instructions::stalls, clients", &["--databases", "200"]) else { return };
    let mut other = node.server.connect();
    other.set_read_timeout(LIMIT);

    all(&mut other, ["CLIENT TRACKING ON".to_owned(), long("EXISTS", "{tag}#", 2 * TRACKED_COUNT)]);
    node.check("half of the tracked keys go", 3 * SLICE, |client| {
        client.must(&format!("CONFIG SET tracking-table-max-keys {TRACKED_COUNT}"));
        assert!(holds_within(LIMIT, || client.info_number("tracking_total_keys") <= TRACKED_COUNT as i64));
    });
    node.check_line(SLICE / 2, "FLUSHALL ASYNC");

    node.check("a key in each of 50 databases", SLICE, |client| {
        all(client, (150..200).flat_map(|db| [format!("SELECT {db}"), "SET key value".to_owned()]));
        all(client, ["SELECT 0", "FLUSHALL ASYNC"].map(String::from));
    });

    other.send(&crate::support::client::encode(
        &long("BLPOP", "queue#", COUNT).split(' ').chain(["0"]).collect::<Vec<_>>(),
    ));
    assert!(holds_within(LIMIT, || node.client.info_number("blocked_clients") == 1));
    node.client.must(&long("RPUSH list", "#_and_a_longer_text", COUNT));
    node.client.must("CONFIG SET rdbcompression no");
    let payload = node.client.must("DUMP list").bytes().to_vec();
    node.check("RESTORE in slices beside waited keys", SLICE, |client| {
        assert!(!client.cmd(&[&b"RESTORE"[..], b"copy", b"0", &payload]).value.is_error());
    });
    node.check("EXEC that fills 500 waited keys", 7 * SLICE, |client| {
        let pushes = (0..500).map(|number| format!("RPUSH queue{number} job"));
        all(client, ["MULTI".to_owned()].into_iter().chain(pushes).chain(["EXEC".to_owned()]));
    });

    let _idle: Vec<Client> = (0..CLIENTS_COUNT).map(|_| node.server.connect()).collect();
    assert!(holds_within(LIMIT, || node.client.info_number("connected_clients") == CLIENTS_COUNT as i64 + 2));
    // The tick looks at each client. It must not fall into the same turns.
    for (line, limit) in [("CLIENT UNBLOCK 1", 20_000), ("INFO clients", 200_000)] {
        let turns = node.turns(|client| (0..20).for_each(|_| _ = client.must(line)));
        println!("{line}: {} instructions, {limit} are allowed", turns[10]);
        assert!(turns[10] <= limit, "{line}: {} instructions, more than {limit}", turns[10]);
    }
}

#[test]
fn a_round_of_visits_takes_many_clients_in_parts() {
    const CLIENTS_COUNT: usize = 800;
    let Some(mut node) = Counted::start("instructions::stalls, visits", &[]) else { return };
    // `timeout` spares subscribers.
    let mut spared: Vec<Client> = (0..CLIENTS_COUNT).map(|_| node.server.connect()).collect();
    for client in &mut spared {
        client.set_read_timeout(LIMIT);
        client.send(b"SUBSCRIBE channel\r\n");
    }
    spared.iter_mut().for_each(|client| _ = client.read());
    let mut idle = node.server.connect();
    idle.set_read_timeout(LIMIT);
    all(&mut node.client, ["CONFIG SET timeout 1", "SUBSCRIBE channel"].map(String::from));
    let turns = node.turns(|_| assert!(idle.is_closed()));
    // A part that comes late makes up for the time, so a busy machine has some long turns.
    let in_long_turns: u64 = turns.iter().filter(|count| **count > SLICE / 4).sum();
    assert!(2 * in_long_turns < turns.iter().sum::<u64>(), "most instructions are in long turns: {turns:?}");
}

#[test]
fn searches_sorts_and_libraries_take_what_their_size_needs() {
    let Some(mut node) = Counted::start("instructions::stalls, searches", &[]) else { return };
    let library = |number: usize| {
        format!("FUNCTION LOAD \"#!lua name=l{number}\\nredis.register_function('f{number}', function() end)\"")
    };
    all(&mut node.client, (0..100).map(library));
    node.check("FUNCTION LOAD beside 100 libraries", SLICE / 2, |client| _ = client.must(&library(100)));

    let texts = long("RPUSH texts", &format!("{}#", "x".repeat(1000)), 300);
    all(
        &mut node.client,
        [long("RPUSH list", "element#", 10_000), texts, "SETRANGE zeros 999999 \"\\x00\"".to_owned()],
    );
    node.check_line(SLICE / 20, "LREM list 1 element0");
    node.check_line(SLICE / 10, "LREM list -1 element9999");
    node.check_line(2 * SLICE, "LPOS list none");
    node.check_line(SLICE / 2, "BITPOS zeros 1");
    node.check_line(2 * SLICE, "SORT texts ALPHA LIMIT 0 1");
}
