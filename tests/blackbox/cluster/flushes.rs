//! FLUSHALL is one moment for all cores of a cluster node: for its clients, its snapshots and its replicas.

use super::nodes::{LIMIT, PATIENT, join, meet, node, replicate};
use super::together::{connect, key_of};
use crate::cluster_one_node::own_all_slots;
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, holds_within};

const TWO_CORES: &[&str] = &["--cores", "2", "--core-ports", "yes", "--busy-reply-threshold", "5"];
const ENDLESS: &str = "while true do end";

fn is_busy(reply: &str) -> bool {
    reply.starts_with("-BUSY")
}

/// Gives each of two cores a key.
fn fill(client: &mut Client) {
    (0..2).for_each(|core| _ = client.must(&format!("SET {} v", key_of(core))));
}

#[test]
fn a_snapshot_has_all_keys_or_none() {
    const ROUNDS: usize = 40;
    let server = node(Kind::Slotcore, TWO_CORES);
    let mut clients = [(); 2].map(|()| server.connect());
    let (mut runner, mut saver) = (connect(&server, 1), connect(&server, 0));
    own_all_slots(&mut clients[0]);
    for round in 0..ROUNDS {
        let flusher = &mut clients[round % 2];
        fill(flusher);
        saver.must("SAVE");
        // Some scripts end before they count as slow.
        let loops = (round * 25_000).to_string();
        runner.send(&encode(&["EVAL", "for _ = 1, ARGV[1] do end", "1", &key_of(1), &loops]));
        flusher.send(b"FLUSHALL\r\n");
        let said = [saver.line("SAVE"), flusher.read()].map(|reply| reply.to_string());
        assert!(said.iter().all(|said| said == "+OK" || is_busy(said)), "{said:?}");
        assert!(runner.read().is_nil());
        assert!(holds_within(LIMIT, || flusher.line("DEBUG RELOAD NOSAVE").to_string() == "+OK"));
        let saved_count = flusher.must("DBSIZE").integer();
        assert!(saved_count == 0 || saved_count == 2, "round {round}: one key is saved");
    }
}

#[test]
fn a_flush_that_waits_for_one_core_does_not_stop_the_others() {
    const WRITES: i64 = 100;
    let server = node(Kind::Slotcore, TWO_CORES);
    let mut flushers = [(); 2].map(|()| server.connect());
    let (mut runner, mut writer) = (connect(&server, 1), connect(&server, 0));
    own_all_slots(&mut writer);
    let idle_ticks = server.cpu_ticks();
    // The script is never suspended, so its core does nothing else any more.
    writer.must("CONFIG SET busy-reply-threshold 0");
    runner.send(&encode(&["EVAL", &format!("redis.call('SET', KEYS[1], 1) {ENDLESS}"), "1", &key_of(1)]));
    assert!(holds_within(LIMIT, || server.cpu_ticks() > idle_ticks + 10), "the script does not run");
    flushers.iter_mut().for_each(|flusher| flusher.send(b"FLUSHALL\r\n"));
    for count in 1..=WRITES {
        assert_eq!(writer.must(&format!("INCR {}", key_of(0))).integer(), count);
    }
    assert!(flushers.iter_mut().all(|flusher| flusher.read_what_is_there().is_none()));
}

#[test]
fn a_state_update_does_not_split_a_transaction_or_its_flush() {
    let server = node(Kind::Slotcore, TWO_CORES);
    let mut clients = [(); 2].map(|()| server.connect());
    own_all_slots(&mut clients[0]);
    for client in &mut clients {
        fill(client);
        let write = format!("SET {} new", key_of(1));
        let replies = client.pipeline(&["MULTI", "CONFIG SET min-replicas-to-write 1", "FLUSHALL", &write, "EXEC"]);
        assert_eq!(replies[4].to_string(), "[+OK, +OK, +OK]");
        assert_eq!(client.must("KEYS *").to_string(), format!("['{}']", key_of(1)));
        client.must("CONFIG SET min-replicas-to-write 0");
    }
}

/// A primary, and its replica with two cores. Each of them has a key.
fn shard(args: &[&str]) -> [Server; 2] {
    let args = [TWO_CORES, args].concat();
    let [primary, replica] = [&[][..], &args].map(|args| node(Kind::Slotcore, &[PATIENT, args].concat()));
    join(&[&primary]);
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    let mut client = primary.connect();
    fill(&mut client);
    client.must("WAIT 1 0");
    [primary, replica]
}

fn reader(replica: &Server, core: u16) -> Client {
    let mut client = connect(replica, core);
    client.must("READONLY");
    client
}

/// A script that reads the key of a core after so many rounds of a loop.
fn slow_read(core: u16, loops: &str) -> Vec<u8> {
    encode(&["EVAL_RO", "for _ = 1, ARGV[1] do end return redis.call('GET', KEYS[1])", "1", &key_of(core), loops])
}

#[test]
fn who_has_seen_the_flush_on_one_core_of_a_replica_finds_no_key_on_another() {
    let [primary, replica] = shard(&["--busy-reply-threshold", "60000"]);
    let [mut first, mut second, mut runner] = [0, 1, 1].map(|core| reader(&replica, core));
    let idle_ticks = replica.cpu_ticks();
    // Behind a wait, the script runs at the end of a turn. The next turn begins with the core's own clients.
    let wait = encode(&["XREAD", "BLOCK", "1", "STREAMS", &format!("{}stream", key_of(1)), "$"]);
    runner.send(&[wait, slow_read(1, "60000000")].concat());
    assert!(holds_within(LIMIT, || replica.cpu_ticks() > idle_ticks + 3), "the script does not run");
    primary.connect().must("FLUSHALL");
    assert!(holds_within(LIMIT, || first.must(&format!("GET {}", key_of(0))).is_nil()));
    assert!(second.must(&format!("GET {}", key_of(1))).is_nil());
}

#[test]
fn slow_scripts_in_a_row_do_not_keep_the_flush_from_a_replica() {
    let [primary, replica] = shard(&[]);
    let mut client = primary.connect();
    for core in [0, 1] {
        let (mut runner, script) = (reader(&replica, core), slow_read(core, "5000000"));
        runner.send(&script.repeat(4));
        assert_eq!(runner.read().to_string(), "'v'");
        client.must("FLUSHALL");
        let is_flushed = holds_within(LIMIT, || {
            runner.send(&script);
            runner.read().is_nil()
        });
        assert!(is_flushed, "core {core}");
        (0..3).for_each(|_| _ = runner.read());
        fill(&mut client);
        client.must("WAIT 1 0");
    }
}

#[test]
fn what_is_sent_behind_a_flush_comes_in_its_order() {
    let server = node(Kind::Slotcore, TWO_CORES);
    let mut client = server.connect();
    own_all_slots(&mut client);
    let value: String = (0..150_000).map(|number| format!("{number},")).collect();
    for _ in 0..10 {
        client.send(&[encode(&["FLUSHALL"]), encode(&["SET", "large", &value])].concat());
        assert_eq!([client.read(), client.read()].map(|reply| reply.to_string()), ["+OK"; 2]);
        assert!(client.must("GET large").text() == value, "the value has changed");
    }
    client.send(b"*1\r\n$8\r\nFLUSHALL\r\n*1\r\n!\r\n");
    assert_eq!(client.read().to_string(), "+OK");
    assert_eq!(client.read().to_string(), "-ERR Protocol error: expected '$', got '!'");
    assert_eq!(server.connect().must("DBSIZE").integer(), 0);
}
