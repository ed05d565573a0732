//! What concerns all cores of a node, while its clients go on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::moving::tags;
use super::nodes::{LIMIT, PATIENT, join, meet, node, replicate, wait_until_linked};
use crate::cluster_one_node::own_all_slots;
use crate::support::client::encode;
use crate::support::{Client, Kind, Server, StopAtEnd, holds_within};

/// Keeps a core busy. The time stands still for a script.
const BUSY: &str = "for _ = 1, ARGV[1] do end return 'done'";

/// A client of one core, whose port it has.
pub(super) fn connect(server: &Server, core: u16) -> Client {
    Client::connect(&format!("127.0.0.1:{}", server.port + 100 + core)).expect("the core listens")
}

/// A key that a core has as long as no slots move between cores.
pub(super) fn key_of(core: u16) -> String {
    tags(core * 64, core * 64 + 63, 1).swap_remove(0)
}

/// How many rounds of `BUSY` take a millisecond.
fn rounds_per_ms(client: &mut Client, core: u16) -> u128 {
    const ROUNDS: u128 = 2_000_000;
    let begun = Instant::now();
    client.send(&busy(core, ROUNDS));
    assert_eq!(client.read().to_string(), "'done'");
    ROUNDS / begun.elapsed().as_millis().max(1)
}

fn busy(core: u16, rounds: u128) -> Vec<u8> {
    encode(&["EVAL_RO", BUSY, "1", &key_of(core), &rounds.to_string()])
}

fn keep_busy(client: &mut Client, core: u16, rounds: u128) {
    client.send(&busy(core, rounds));
    // It has begun before anything else comes.
    std::thread::sleep(Duration::from_millis(100));
}

#[test]
fn writes_that_are_under_way_have_run_when_client_pause_is_answered() {
    let server = node(Kind::Slotcore, &["--cores", "3", "--core-ports", "yes"]);
    let [mut client, mut second, mut third] = [0, 1, 2].map(|core| connect(&server, core));
    own_all_slots(&mut client);
    let key = key_of(2);
    client.must(&format!("SET {key} old"));
    let per_ms = rounds_per_ms(&mut second, 1);
    // The second core takes the write in one turn with a request that takes long, sends it on after that, and hears of the pause then. The
    // third core has no time for the write at first.
    let [mut other, mut writer] = [(); 2].map(|()| connect(&server, 1));
    keep_busy(&mut second, 1, 300 * per_ms);
    keep_busy(&mut other, 1, 600 * per_ms);
    writer.send(&encode(&["SET", &key, "new"]));
    std::thread::sleep(Duration::from_millis(300));
    client.send(b"CLIENT PAUSE 60000 WRITE\r\n");
    std::thread::sleep(Duration::from_millis(100));
    keep_busy(&mut third, 2, 1500 * per_ms);
    assert_eq!(client.read().to_string(), "+OK");
    let found = client.must(&format!("GET {key}"));
    assert_eq!([second, other, third].map(|mut client| client.read().to_string()), ["'done'"; 3]);
    assert_eq!(client.must(&format!("GET {key}")), found);
}

#[test]
fn nothing_is_taken_for_a_client_whose_core_has_not_seen_it_go() {
    let server = node(Kind::Slotcore, &["--cores", "2", "--core-ports", "yes"]);
    let [mut client, mut busy] = [0, 1].map(|core| connect(&server, core));
    own_all_slots(&mut client);
    let (list, per_ms) = (key_of(0), rounds_per_ms(&mut busy, 1));
    let mut waiter = connect(&server, 1);
    waiter.send(&encode(&["BLPOP", &list, "0"]));
    assert!(holds_within(LIMIT, || client.info_number("blocked_clients") == 1));
    keep_busy(&mut busy, 1, 500 * per_ms);
    drop(waiter);
    std::thread::sleep(Duration::from_millis(50));
    client.must(&format!("RPUSH {list} job"));
    assert_eq!(client.must(&format!("LLEN {list}")).integer(), 1);
    assert_eq!(busy.read().to_string(), "'done'");
}

#[test]
fn a_core_that_alone_was_busy_goes_on_serving() {
    const TRIES: usize = 5;
    let servers = [&["--cores", "2", "--core-ports", "yes"][..], &[]].map(|args| node(Kind::Slotcore, args));
    join(&servers.each_ref());
    let [mut busy, mut writer] = [1, 1].map(|core| connect(&servers[0], core));
    let per_ms = rounds_per_ms(&mut busy, 1);
    // On a machine that is busy with other things the whole node may have stood still.
    let is_served = (0..TRIES).any(|_| {
        keep_busy(&mut busy, 1, 2000 * per_ms);
        writer.send(&encode(&["SET", &key_of(1), "v"]));
        [busy.read(), writer.read()].map(|reply| reply.to_string()) == ["'done'", "+OK"]
    });
    assert!(is_served);
}

#[test]
fn a_node_that_is_written_to_keeps_nothing_when_it_is_reset() {
    const ROUNDS: usize = 20;
    const WRITERS: usize = 6;
    let server = node(Kind::Slotcore, &["--cores", "3"]);
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let running = StopAtEnd(&has_ended);
        for writer in 0..WRITERS {
            let (mut client, has_ended) = (server.connect(), &has_ended);
            scope.spawn(move || {
                let lines: Vec<String> = (0..50).map(|number| format!("SET key:{writer}:{number} v")).collect();
                while !has_ended.load(Ordering::Relaxed) {
                    client.pipeline(&lines);
                }
            });
        }
        let mut client = server.connect();
        let kept = (0..ROUNDS).find_map(|round| {
            if client.must("CLUSTER INFO").text().contains("cluster_slots_assigned:0") {
                own_all_slots(&mut client);
            }
            let order = ["CLUSTER RESET", "CLUSTER FLUSHSLOTS"][round % 2];
            let replies = client.pipeline(&["FLUSHALL", order]);
            let is_done = replies[1].to_string() == "+OK";
            let keys_count = client.must("DBSIZE").integer();
            (is_done && keys_count > 0).then(|| format!("{order} left {keys_count} keys"))
        });
        drop(running);
        assert_eq!(kept, None);
    });
}

#[test]
fn a_replica_that_loads_does_not_say_that_a_key_is_missing() {
    const ROUNDS: usize = 20;
    const READERS: usize = 6;
    const KEYS: usize = 200;
    let [primary, replica] = ["1", "3"].map(|cores| node(Kind::Slotcore, &["--cores", cores]));
    join(&[&primary]);
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    let mut client = primary.connect();
    (0..KEYS).for_each(|number| _ = client.must(&format!("SET key:{number} v")));
    client.must("WAIT 1 0");
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let running = StopAtEnd(&has_ended);
        let readers: Vec<_> = (0..READERS)
            .map(|_| {
                let (mut client, has_ended) = (replica.connect(), &has_ended);
                client.must("READONLY");
                let lines: Vec<String> = (0..KEYS).map(|number| format!("GET key:{number}")).collect();
                scope.spawn(move || {
                    let mut missing = 0;
                    while !has_ended.load(Ordering::Relaxed) {
                        missing += client.pipeline(&lines).iter().filter(|reply| reply.value.is_nil()).count();
                    }
                    missing
                })
            })
            .collect();
        let synchronised = |client: &mut Client| client.info_number("sync_full");
        for _ in 0..ROUNDS {
            let before = synchronised(&mut client);
            client.must("DEBUG CHANGE-REPL-ID");
            client.must("CLIENT KILL TYPE replica");
            assert!(holds_within(LIMIT, || synchronised(&mut client) > before));
            wait_until_linked(&replica);
        }
        drop(running);
        assert_eq!(readers.into_iter().map(|reader| reader.join().expect("a reader")).sum::<usize>(), 0);
    });
}

/// A client of the first of two cores that did not come by that core's port.
fn client_of_first(server: &Server, busy: &mut Client, per_ms: u128) -> Client {
    let mut clients: Vec<Client> = (0..16).map(|_| server.connect()).collect();
    keep_busy(busy, 1, 500 * per_ms);
    clients.iter_mut().for_each(|client| client.send(b"PING\r\n"));
    std::thread::sleep(Duration::from_millis(200));
    let at = clients.iter_mut().position(|client| client.read_what_is_there().is_some());
    assert_eq!(busy.read().to_string(), "'done'");
    clients.swap_remove(at.expect("the first core has clients"))
}

fn have_keys(servers: &[&Server], count: i64) -> bool {
    servers.iter().all(|server| server.connect().line("DBSIZE").to_string() == format!(":{count}"))
}

/// A primary is replaced while FLUSHALL waits for one of its cores: its replica has not heard of the flush.
#[test]
fn a_flush_that_waits_for_a_core_leaves_no_trace_when_the_node_is_replaced() {
    const KEYS: i64 = 200;
    let [primary, replica] =
        [&["--cores", "2", "--core-ports", "yes"][..], &[]].map(|args| node(Kind::Slotcore, &[PATIENT, args].concat()));
    join(&[&primary]);
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    let mut busy = connect(&primary, 1);
    let per_ms = rounds_per_ms(&mut busy, 1);
    let mut client = client_of_first(&primary, &mut busy, per_ms);
    (0..KEYS).for_each(|number| _ = primary.connect().must(&format!("SET key:{number} v")));
    assert!(holds_within(LIMIT, || have_keys(&[&replica], KEYS)));
    keep_busy(&mut busy, 1, 2000 * per_ms);
    client.send(b"FLUSHALL\r\n");
    std::thread::sleep(Duration::from_millis(200));
    replica.connect().must("CLUSTER FAILOVER TAKEOVER");
    assert_eq!(busy.read().to_string(), "'done'");
    client.read();
    assert!(holds_within(LIMIT, || primary.connect().info("role").is_some_and(|role| role == "slave")));
    wait_until_linked(&primary);
    assert!(holds_within(LIMIT, || have_keys(&[&primary, &replica], KEYS)), "{}", primary.log());
}

/// A replica takes over while its primary's FLUSHALL waits for one of its cores.
#[test]
fn a_flush_is_not_repeated_by_a_replica_that_takes_over() {
    const KEYS: i64 = 100;
    let [primary, replica] =
        [&[][..], &["--cores", "2", "--core-ports", "yes"]].map(|args| node(Kind::Slotcore, &[PATIENT, args].concat()));
    join(&[&primary]);
    meet(&primary, &[&replica]);
    replicate(&[&primary, &replica], &replica, &primary);
    let last = Server::slotcore(&[]);
    last.connect().must(&format!("REPLICAOF 127.0.0.1 {}", replica.port));
    wait_until_linked(&last);
    let mut client = primary.connect();
    client.must(&format!("SET {} old", key_of(1)));
    assert!(holds_within(LIMIT, || have_keys(&[&replica, &last], 1)));
    let [mut first, mut busy] = [0, 1].map(|core| connect(&replica, core));
    busy.must("READONLY");
    let per_ms = rounds_per_ms(&mut busy, 1);
    keep_busy(&mut busy, 1, 2000 * per_ms);
    client.must("FLUSHALL");
    (0..KEYS).for_each(|number| _ = client.must(&format!("SET key:{number} v")));
    std::thread::sleep(Duration::from_millis(300));
    first.must("CLUSTER FAILOVER TAKEOVER");
    assert_eq!(busy.read().to_string(), "'done'");
    assert!(holds_within(LIMIT, || have_keys(&[&primary, &replica, &last], KEYS)), "{}", replica.log());
}

#[test]
fn a_node_is_not_replaced_while_core_0_runs_a_script_that_has_written() {
    const WRITES_AND_WAITS: &str = "redis.call('SET', KEYS[1], 'v') \
        local till = redis.call('TIME')[1] + 6 repeat until tonumber(redis.call('TIME')[1]) >= till";
    let servers = [(); 4].map(|()| node(Kind::Slotcore, &["--cluster-node-timeout", "3000"]));
    let [primary, second, third, replica] = &servers;
    join(&[primary, second, third]);
    meet(primary, &[replica]);
    replicate(&servers.each_ref(), replica, primary);
    let mut client = primary.connect();
    assert!(!client.cmd(&["EVAL", WRITES_AND_WAITS, "1", &key_of(0)]).is_error());
    assert_eq!(client.must("WAIT 1 0").integer(), 1);
    assert_eq!(replica.connect().info("role").as_deref(), Some("slave"));
}
