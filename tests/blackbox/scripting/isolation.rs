//! Slow scripts beside requests that concern several cores: nobody sees half of anything.

use std::io::{BufRead, BufReader};
use std::time::Duration;

use super::busy::{BUSY, ENDLESS, LIMIT};
use crate::cluster_one_node::own_all_slots;
use crate::support::client::{encode, split_line};
use crate::support::{Client, Server, holds_within, server};

/// Keys of different cores, where there are several.
const KEYS: [&str; 4] = ["b", "foo", "bar", "k"];

/// A node with all slots, in which each of the keys is 5.
fn node(threshold_ms: &str) -> Server {
    let server = Server::slotcore(&["--cluster-enabled", "yes", "--busy-reply-threshold", threshold_ms]);
    let mut client = server.connect();
    own_all_slots(&mut client);
    KEYS.iter().for_each(|key| _ = client.must(&format!("SET {key} 5")));
    server
}

fn is_busy(client: &mut Client, key: &str) -> bool {
    holds_within(LIMIT, || client.line(&format!("GET {key}")).to_string() == BUSY)
}

#[test]
fn a_command_of_all_cores_is_refused_as_a_whole() {
    let server = node("10");
    // On each of the cores there is one.
    let mut clients: Vec<Client> = (0..server::cores()).map(|_| server.connect()).collect();
    for key in KEYS {
        let mut runner = server.connect();
        runner.send(&encode(&["EVAL", ENDLESS, "1", key]));
        for client in &mut clients {
            assert!(is_busy(client, key));
            for line in ["FLUSHALL", "SUBSCRIBE channel", "CLUSTER FLUSHSLOTS"] {
                assert_eq!(client.line(line).to_string(), BUSY, "{line}");
            }
            // A subscriber would be told what it may say.
            assert!(!client.line("GET other").to_string().contains("allowed in this context"));
        }
        assert_eq!(clients[0].line("SCRIPT KILL").to_string(), "+OK");
        assert!(runner.read().is_error());
        assert!(holds_within(LIMIT, || clients[0].line("DBSIZE").to_string() == ":4"), "{key}");
    }
}

#[test]
fn a_flush_that_meets_a_slow_script_is_done_everywhere_or_refused() {
    let server = node("300");
    let (mut runner, mut writer, mut client) = (server.connect(), server.connect(), server.connect());
    runner.send(&encode(&["EVAL", ENDLESS, "1", "foo"]));
    // Nobody knows yet that the script is slow.
    writer.send(b"FLUSHALL\r\n");
    assert!(is_busy(&mut client, "foo"));
    let said = writer.read().to_string();
    assert_eq!(client.line("SCRIPT KILL").to_string(), "+OK");
    assert!(runner.read().is_error());
    let left = if said == "+OK" { ":0" } else { ":4" };
    assert!(said == "+OK" || said == BUSY, "{said}");
    assert!(holds_within(LIMIT, || client.line("DBSIZE").to_string() == left), "{said}");
}

/// The transaction asks a core that is busy for its watches. Meanwhile a script begins where it is to run.
#[test]
fn a_transaction_does_not_run_in_the_middle_of_a_script() {
    // After a write a script runs to its end, and time stands still for it.
    const WRITES: &str = "redis.call('SET', KEYS[1], 1) for i = 1, 20000000 do end return 1";
    const ADDS: &str = "local before = redis.call('GET', KEYS[1]) local now = function() local time = redis.call('TIME') \
        return time[1] * 1000 + time[2] / 1000 end local till = now() + ARGV[1] repeat until now() > till \
        redis.call('SET', KEYS[1], before + 1) return before";
    let server = node("10");
    // Each core has some of them.
    let mut clients: Vec<Client> = (0..2 * server::cores()).map(|_| server.connect()).collect();
    let [mut busy, mut adding, mut looking] = [(); 3].map(|()| server.connect());
    clients.iter_mut().chain([&mut busy, &mut adding]).for_each(|client| client.set_read_timeout(6 * LIMIT));
    for (client, (watched, key)) in clients.iter_mut().zip([("foo", "b"), ("b", "foo")].into_iter().cycle()) {
        client.must(&format!("SET {key} 5"));
        client.must(&format!("WATCH {watched}"));
        client.must("MULTI");
        client.must(&format!("INCRBY {key} 100"));
        busy.send(&encode(&["EVAL", WRITES, "1", &format!("{{{watched}}}other")]));
        client.send(b"EXEC\r\n");
        adding.send(&encode(&["EVAL", ADDS, "1", key, "200"]));
        let replies = [client, &mut busy, &mut adding].map(|client| client.read().to_string());
        let has_added = replies[2].starts_with('\'');
        let expected = 5 + 100 * i64::from(replies[0].starts_with('[')) + i64::from(has_added);
        assert_eq!(looking.line(&format!("GET {key}")).to_string(), format!("'{expected}'"), "{replies:?}");
    }
}

/// In Redis, the next request of a client runs when its script has ended.
#[test]
fn what_a_client_sends_behind_its_slow_script_is_not_refused() {
    let server = node("10");
    for key in KEYS {
        let mut client = server.connect();
        client.set_read_timeout(Duration::from_secs(120));
        let slow = encode(&["EVAL", "for _ = 1, 10000000 do end return 'slow'", "1", key]);
        let transaction = ["MULTI", &format!("INCR {key}"), "EXEC"].map(|line| encode(&split_line(line)));
        client.send(&[slow, encode(&["INCR", key]), transaction.concat()].concat());
        let replies = [(); 5].map(|()| client.read().to_string());
        assert_eq!(replies, ["'slow'", ":6", "+OK", "+QUEUED", "[:7]"], "{key}");
    }
}

#[test]
fn a_replica_may_ask_for_the_data_while_a_script_takes_long() {
    let server = Server::slotcore(&["--busy-reply-threshold", "10", "--repl-diskless-sync-delay", "0"]);
    // On each of the cores there is one.
    let mut replicas: Vec<Client> = (0..server::cores()).map(|_| server.connect()).collect();
    let mut runner = server.connect();
    runner.send(&encode(&["EVAL", ENDLESS, "0"]));
    for replica in &mut replicas {
        assert!(is_busy(replica, "k"));
        replica.must("REPLCONF capa eof");
        replica.send(b"PSYNC ? -1\r\n");
        let mut lines = BufReader::new(replica.writer()).lines().map(|line| line.expect("a line"));
        let said = lines.find(|line| !line.is_empty());
        assert!(said.as_ref().is_some_and(|said| said.starts_with("+FULLRESYNC")), "{said:?}");
    }
}
