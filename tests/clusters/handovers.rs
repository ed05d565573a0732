//! The nodes of one shard shut down, restart and change places.

use std::time::Duration;

use crate::cluster::script::{PATIENT, with_cores};
use crate::cluster::{Cluster, Node, wait_until};
use crate::linux;
use crate::run::simulate;

/// These are on different cores.
const KEYS: [&str; 2] = ["{06S}n", "b"];
const CONFIRMED_WRITE: &[(&str, &str)] = &[("SET b 1", "+OK"), ("WAIT 1 0", ":1")];

/// `test` gets a primary with all slots, and its first replica.
fn on_shard(replicas_count: usize, options: &'static str, test: fn(&Cluster, &Node, &Node)) {
    simulate(3, move |seed| {
        let options = with_cores(seed, &format!("{PATIENT} --shutdown-on-sigterm failover {options}"));
        let cluster = Cluster::joined(1, &vec![0; replicas_count], &options);
        test(&cluster, &cluster.node(0), &cluster.node(1));
    });
}

fn wait_until_ready(node: &Node) {
    wait_until("the node is ready", || node.field("INFO everything", "readiness").as_deref() == Some("ready"));
}

/// Counts on `old` while it gets SIGTERM, until it redirects, and then once on `new`. Returns the counts.
fn count_through_handover(old: &Node, new: &Node) -> [i64; 2] {
    let mut client = old.client();
    let mut counts = KEYS.map(|key| client.ask(&format!("INCR {key}")).integer());
    old.process().terminate();
    for step in 0.. {
        let reply = client.ask(&format!("INCR {}", KEYS[step % 2])).to_string();
        if reply.starts_with("-MOVED") && reply.ends_with(&new.address().to_string()) {
            break;
        }
        counts[step % 2] += 1;
        assert_eq!(reply, format!(":{}", counts[step % 2]));
        assert!(step < 1000, "the primary does not hand over");
        std::thread::sleep(Duration::from_micros(50 * step as u64));
    }
    let next = KEYS.map(|key| new.ask(&format!("INCR {key}")).integer());
    assert_eq!(next, counts.map(|count| count + 1));
    old.wait_until_stopped();
    next
}

#[test]
fn a_primary_with_snapshots_hands_over_and_returns() {
    on_shard(1, "--save \"3600 1\"", |_, old, new| {
        let (counts, mut client) = (count_through_handover(old, new), new.client());
        client.ask_all(&KEYS.map(|key| format!("INCR {key}")));
        old.restart();
        wait_until_ready(old);
        assert_eq!(client.ask("WAIT 1 0"), ":1");
        assert_eq!(new.info("sync_full"), "0");
        for (key, count) in KEYS.iter().zip(counts) {
            old.client().check(&[("READONLY", "+OK"), (&format!("GET {key}"), &format!("'{}'", count + 1))]);
        }
    });
}

#[test]
fn a_replica_that_does_not_answer_is_passed_over() {
    on_shard(2, "", |cluster, old, paused| {
        paused.process().pause();
        count_through_handover(old, &cluster.node(2));
    });
}

#[test]
fn nodes_that_all_shut_down_do_not_wait_for_each_other() {
    on_shard(1, "--shutdown-timeout 600 --appendonly yes", |cluster, primary, _| {
        primary.must("SET b 1");
        let (nodes, began) = (cluster.nodes(), linux::now());
        nodes.iter().for_each(|node| node.process().terminate());
        nodes.iter().for_each(Node::wait_until_stopped);
        assert!(linux::now() - began < Duration::from_secs(10));
        nodes.iter().for_each(Node::start);
        cluster.wait_until_settled();
        assert_eq!(cluster.primary_of(0).ask("GET b"), "'1'");
        assert!(!nodes.iter().all(Node::is_primary));
    });
}

#[test]
fn a_handover_that_waits_can_be_aborted_and_writes_go_on() {
    on_shard(1, "--shutdown-timeout 600", |_, primary, replica| {
        replica.process().pause();
        primary.process().terminate();
        primary.wait_for_log("Received SIGTERM");
        primary.process().terminate();
        primary.client().check(&[("SET b 0", "+OK"), ("SHUTDOWN ABORT", "+OK")]);
        replica.process().resume();
        primary.client().check(CONFIRMED_WRITE);
        wait_until_ready(primary);
        assert!(primary.is_primary());
    });
}

#[test]
fn a_second_signal_does_not_get_around_a_safe_shutdown() {
    on_shard(1, "--shutdown-on-sigterm \"failover safe now\"", |_, primary, replica| {
        replica.process().pause();
        primary.process().terminate();
        primary.wait_for_log("SIGTERM");
        primary.process().terminate();
        primary.wait_for_log("No failover before the shutdown");
        wait_until("writes go on", || primary.ask("SET b 1") == "+OK");
    });
}

#[test]
fn a_primary_that_restarts_empty_lets_its_replica_take_over() {
    on_shard(1, "", |cluster, old, new| {
        old.client().check(CONFIRMED_WRITE);
        old.restart();
        wait_until_ready(old);
        cluster.wait_until_settled();
        assert_eq!(new.ask("GET b"), "'1'");
        assert_eq!(old.ask("DBSIZE"), ":1");
    });
}

#[test]
fn a_replica_with_an_old_file_does_not_bring_deleted_keys_back() {
    on_shard(1, "--shutdown-on-sigterm default", |cluster, primary, replica| {
        primary.client().check(CONFIRMED_WRITE);
        replica.must("SAVE");
        primary.client().check(&[("DEL b", ":1"), ("WAIT 1 0", ":1")]);
        cluster.nodes().iter().for_each(Node::kill);
        replica.restart();
        primary.restart();
        wait_until_ready(primary);
        cluster.wait_until_settled();
        assert!(primary.is_primary());
        assert_eq!(replica.ask("DBSIZE"), ":0");
    });
}

#[test]
fn a_restarted_replica_goes_on_with_its_primarys_stream() {
    on_shard(1, "", |cluster, primary, replica| {
        primary.client().check(CONFIRMED_WRITE);
        replica.shut_down();
        replica.restart();
        cluster.wait_until_settled();
        assert!(!replica.is_primary());
        assert_eq!(replica.ask("DBSIZE"), ":1");
    });
}

/// As when a container is made anew at the address of one that was removed. Redis's replica empties itself then.
#[test]
fn a_replica_keeps_its_data_while_another_node_has_its_primarys_address() {
    on_shard(1, "", |_, primary, replica| {
        primary.client().check(CONFIRMED_WRITE);
        let gone = primary.id();
        primary.replace();
        replica.wait_for_log(&format!("Not synchronizing: at the master's address is {}, not {gone}", primary.id()));
        assert_eq!([primary.ask("DBSIZE"), replica.ask("DBSIZE")], [":0", ":1"]);
        assert_eq!(replica.info("master_link_status"), "down");
    });
}

/// A replica takes over at exactly the offset that it was told, and the old primary goes on from there.
#[test]
fn the_offset_of_a_primary_that_hands_over_stands_still_while_clients_wait_for_replicas() {
    on_shard(1, "--cluster-node-timeout 2000", |cluster, old, new| {
        let mut client = old.client();
        // Requests for votes are not heard for now.
        client.check(&[("SET b 1", "+OK"), ("DEBUG DROP-CLUSTER-PACKET-FILTER 5", "+OK")]);
        new.must("CLUSTER FAILOVER");
        new.wait_for_log("manual failover can start");
        let before = old.info("master_repl_offset");
        assert!(!client.ask("WAIT 2 50").is_error());
        assert_eq!(old.info("master_repl_offset"), before);
        old.must("DEBUG DROP-CLUSTER-PACKET-FILTER -1");
        wait_until("they change places", || new.is_primary() && !old.is_primary());
        cluster.wait_until_settled();
        assert_eq!(new.info("sync_full"), "0");
    });
}
