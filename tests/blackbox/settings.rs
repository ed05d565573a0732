//! What follows from a setting holds when CONFIG SET is answered: on every core, whatever the periodic work is late with.

use std::fs;
use std::time::Duration;

use crate::cluster_one_node::own_all_slots;
use crate::support::ports::free_port;
use crate::support::{Client, Kind, Server, check, holds_within, on_both_with};

/// With a tick once in a second nothing that waits for one passes.
const ARGS: &[&str] = &["--cluster-enabled", "yes", "--hz", "1", "--save", "3600 1000000"];

/// What is set, a request for keys of every core (`KEY`), and its reply.
const ROWS: &[(&str, &str, &str)] = &[
    // A snapshot has failed.
    ("stop-writes-on-bgsave-error no", "SET KEY 1", "+OK"),
    ("stop-writes-on-bgsave-error yes", "SET KEY 1", "-MISCONF..."),
    ("save ''", "SET KEY 1", "+OK"),
    ("maxmemory 1", "SET KEY 1", "-OOM..."),
    ("maxmemory 0", "SET KEY 1", "+OK"),
    ("maxmemory-policy allkeys-lfu", "OBJECT FREQ KEY", ":?"),
    ("maxmemory-policy noeviction", "OBJECT FREQ KEY", "-ERR An LFU..."),
    ("min-replicas-to-write 1", "SET KEY 1", "-NOREPLICAS..."),
    ("min-replicas-max-lag 0", "SET KEY 1", "+OK"),
    ("proto-max-bulk-len 1048576", "SETRANGE KEY 1048576 x", "-ERR string exceeds..."),
    ("hash-max-listpack-entries 0", "HSET KEY:h f v", ":1"),
    ("zset-max-listpack-entries 0", "OBJECT ENCODING KEY:h", "'hashtable'"),
    ("slowlog-log-slower-than 0", "SLOWLOG GET 1", "[[..."),
    ("slowlog-max-len 0", "SLOWLOG LEN", ":0"),
    ("cluster-announce-port 7777", "CLUSTER SLOTS", "[[:0, :16383, ['127.0.0.1', :7777..."),
];

fn fail_to_save(server: &Server, client: &mut Client) {
    let file = server.dir.join("dump.rdb");
    fs::create_dir(&file).expect("a folder in the file's place");
    client.must("BGSAVE");
    let has_failed = || client.info("rdb_last_bgsave_status").as_deref() == Some("err");
    assert!(holds_within(Duration::from_secs(20), has_failed), "the snapshot does not fail");
}

#[test]
fn what_follows_from_a_setting_holds_when_it_is_set() {
    on_both_with(ARGS, |server| {
        let mut client = server.connect();
        client.must("CONFIG SET cluster-announce-ip 127.0.0.1");
        own_all_slots(&mut client);
        fail_to_save(server, &mut client);
        for (setting, request, reply) in ROWS {
            client.must(&format!("CONFIG SET {setting}"));
            for number in 0..8 {
                check(&mut client, &[(&request.replace("KEY", &format!("{{{number}}}")), reply)]);
            }
        }
    });
}

#[test]
fn a_new_port_is_told_to_clients_of_the_cluster_at_once() {
    for core_ports in ["no", "yes"] {
        if core_ports == "yes" && !Kind::Slotcore.is_slotcore() {
            continue;
        }
        let more = ["--core-ports", core_ports];
        let server = Server::slotcore(&[ARGS, if core_ports == "yes" { &more } else { &[] }].concat());
        let mut client = server.connect();
        own_all_slots(&mut client);
        let port = free_port();
        client.must(&format!("CONFIG SET port {port}"));
        let told = if core_ports == "yes" { port + 100 } else { port };
        assert!(client.must("CLUSTER SLOTS").to_string().contains(&format!(":{told},")), "core-ports {core_ports}");
        // The bus stays where it was. Redis 7.0 announces it beside the new port.
        if Kind::Slotcore.is_slotcore() {
            let place = format!(":{port}@{} ", server.port + 10_000);
            assert!(client.must("CLUSTER NODES").text().contains(&place), "core-ports {core_ports}");
        }
    }
}

#[test]
fn a_limit_below_what_is_in_use_is_warned_of_once() {
    let server = Server::slotcore(&[]);
    let mut client = server.connect();
    client.must("CONFIG SET maxmemory 1");
    client.must("CONFIG SET maxmemory 0");
    let log = server.log();
    assert_eq!(log.lines().filter(|line| line.contains("# maxmemory")).count(), 1, "{log}");
}

#[test]
fn the_oom_score_follows_the_setting_and_the_role() {
    let own: i32 = fs::read_to_string("/proc/self/oom_score_adj").expect("the score").trim().parse().expect("a number");
    let server = Server::slotcore(&["--oom-score-adj", "yes", "--oom-score-adj-values", "10 20 30"]);
    let path = format!("/proc/{}/oom_score_adj", server.pid());
    let has_score = |score: i32| fs::read_to_string(&path).is_ok_and(|text| text.trim() == score.min(1000).to_string());
    assert!(holds_within(Duration::from_secs(20), || has_score(own + 10)));
    let mut client = server.connect();
    client.must(&format!("REPLICAOF 127.0.0.1 {}", free_port()));
    assert!(holds_within(Duration::from_secs(20), || has_score(own + 20)));
    client.must("CONFIG SET oom-score-adj absolute oom-score-adj-values '0 2000 0'");
    assert!(has_score(1000));
    client.must("CONFIG SET oom-score-adj no");
    assert!(has_score(own));
}

#[test]
fn the_log_names_a_changed_setting_that_has_no_effect() {
    let server = Server::slotcore(&[]);
    server.connect().must("CONFIG SET dynamic-hz no");
    assert!(holds_within(Duration::from_secs(20), || server
        .log()
        .contains("'dynamic-hz' is accepted and has no effect")));
}
