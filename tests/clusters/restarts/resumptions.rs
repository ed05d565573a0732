//! After a shutdown with append-only files, nodes resynchronise partially, but only if that gives them the same data.

use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::run::simulate;

const FILES: &str = "--appendonly yes --appendfsync no";

/// A primary and its replica with some data. Odd seeds are without cluster mode.
fn pair(seed: u64) -> [Node; 2] {
    let options = with_cores(seed, &format!("{PATIENT} {FILES}"));
    let [primary, replica] = if seed.is_multiple_of(2) {
        Cluster::joined(1, &[0], &options).first()
    } else {
        let nodes = Cluster::unjoined(1, &format!("{options} --cluster-enabled no"));
        [nodes.node(0), nodes.start_node_with(&format!("--replicaof {} {PORT}", nodes.node(0).host.ip()))]
    };
    write_and_compare(&primary, &replica);
    [primary, replica]
}

fn writes() -> Vec<String> {
    (0..20).map(|number| format!("INCR n{number}")).collect()
}

/// Returns how many full synchronisations the primary has served.
fn write_and_compare(primary: &Node, replica: &Node) -> String {
    let mut client = primary.client();
    wait_until("the primary takes writes", || !client.ask("INCR brief").is_error());
    client.ask_all(&writes());
    wait_until("the replica follows", || client.ask("WAIT 1 100") == ":1");
    replica.wait_for_data_of(primary);
    primary.info("sync_full")
}

fn stop(node: &Node, command: &str) {
    assert!(node.try_ask(command).is_err());
    node.wait_until_stopped();
}

#[test]
fn a_replica_goes_on_with_its_restarted_primary() {
    simulate(6, |seed| {
        let [primary, replica] = pair(seed);
        primary.client().ask_all(&["HSET h a 1 b 2", "HPEXPIRE h 500 FIELDS 1 a", "PEXPIRE brief 500"]);
        stop(&primary, "SHUTDOWN");
        sleep_ms(1000);
        primary.restart();
        assert_eq!(write_and_compare(&primary, &replica), "0");

        stop(&primary, "SHUTDOWN");
        stop(&replica, "SHUTDOWN");
        primary.restart();
        stop(&primary, "SHUTDOWN");
        [&replica, &primary].into_iter().for_each(Node::restart);
        assert_eq!(write_and_compare(&primary, &replica), "0");
    });
}

#[test]
fn a_restarted_primary_goes_on_with_the_replica_that_has_taken_over() {
    simulate(4, |seed| {
        let [old, new] = pair(seed);
        stop(&old, "SHUTDOWN");
        new.must(["CLUSTER FAILOVER TAKEOVER", "REPLICAOF NO ONE"][seed as usize % 2]);
        new.client().ask_all(&writes());
        old.restart();
        if seed % 2 == 1 {
            old.must(&format!("REPLICAOF {} {PORT}", new.host.ip()));
        }
        assert_eq!(write_and_compare(&new, &old), "0");
    });
}

#[test]
fn writes_during_the_shutdown_never_make_the_copies_differ() {
    simulate(6, |seed| {
        let [primary, replica] = pair(seed);
        for (count, command) in [(1, "SHUTDOWN NOW"), (3, "SHUTDOWN NOW"), (50, "SHUTDOWN NOW"), (50, "SHUTDOWN")] {
            let (mut writer, mut administrator) = (primary.client(), primary.client());
            administrator.send(&[command]).unwrap();
            _ = writes().iter().cycle().take(count).try_for_each(|write| writer.try_ask(write).map(drop));
            primary.wait_until_stopped();
            primary.restart();
            write_and_compare(&primary, &replica);
        }
    });
}

#[test]
fn a_replica_loses_the_keys_that_the_files_of_its_primary_lack() {
    simulate(2, |seed| {
        let [primary, replica] = pair(seed);
        let muted = "EVAL \"redis.set_repl(redis.REPL_NONE) return redis.call('INCR', KEYS[1])\" 1 muted";
        primary.must(["DEBUG POPULATE 10", muted][seed as usize % 2]);
        replica.restart();
        assert_eq!(write_and_compare(&primary, &replica), "2");
        stop(&primary, "SHUTDOWN");
        primary.restart();
        assert_eq!(write_and_compare(&primary, &replica), "1");
    });
}

#[test]
fn a_primary_evicts_nothing_while_it_loads() {
    simulate(2, |seed| {
        let options = format!("{FILES} --cluster-enabled no --key-load-delay 50000 --maxmemory-policy allkeys-random");
        let primary = Cluster::unjoined(1, &with_cores(seed, &options)).node(0);
        primary.client().ask_all(&writes());
        stop(&primary, "SHUTDOWN");
        primary.start();
        sleep_ms(600);
        primary.client().check(&[
            ("CONFIG SET maxmemory 1", "+OK"),
            ("SELECT 0", "+OK"),
            ("CONFIG SET maxmemory 0", "+OK"),
        ]);
        assert_eq!(primary.info("loading"), "1");
        wait_until("it has loaded", || primary.info("loading") == "0");
        assert_eq!(primary.ask("DBSIZE"), ":20");
    });
}

#[test]
fn a_replica_that_a_client_has_written_to_does_not_resume() {
    simulate(1, |_| {
        let [primary, replica] = pair(1);
        replica.client().ask_all(&[
            "CONFIG SET replica-read-only no",
            "SET local 1",
            "CONFIG SET replica-read-only yes",
        ]);
        stop(&replica, "SHUTDOWN");
        replica.restart();
        assert_eq!(write_and_compare(&primary, &replica), "2");
    });
}
