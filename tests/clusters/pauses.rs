//! A pause holds until it ends, on replicas too. Its end, and that of a failover, leave the other one in force.

use std::io::ErrorKind;
use std::time::Duration;

use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, PORT, wait_until};
use crate::run::simulate;

const OPTIONS: &str = "--cluster-enabled no --repl-timeout 3 --repl-ping-replica-period 1";
const PAUSE: &str = "CLIENT PAUSE 1000000 WRITE";

/// Runs `test` on a primary and its replica, which both have the key `a`.
fn on_pairs(test: fn(&Node, &Node)) {
    simulate(3, move |seed| {
        let [primary, replica] = Cluster::unjoined(2, &with_cores(seed, OPTIONS)).first();
        replica.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
        assert_eq!(primary.client().ask_all(&["SET a before", "WAIT 1 0"])[1], ":1");
        test(&primary, &replica);
    });
}

/// A client whose write the node holds.
fn held_writer(node: &Node) -> Client {
    let mut writer = node.client();
    writer.send(&["SET a held"]).unwrap();
    wait_until("the write is held", || node.info("blocked_clients") == "1");
    writer
}

#[track_caller]
fn check_is_still_held(writer: &mut Client) {
    writer.set_timeout(Duration::from_secs(1)).unwrap();
    assert_eq!(writer.receive().map(|reply| reply.to_string()).map_err(|error| error.kind()), Err(ErrorKind::TimedOut));
}

#[test]
fn a_paused_replica_keeps_its_data_and_its_link_and_catches_up_when_the_time_is_over() {
    on_pairs(|primary, replica| {
        let digest = replica.must("DEBUG DIGEST");
        replica.must("CLIENT PAUSE 8000 WRITE");
        let replies = primary.client().ask_all(&["SET b 1", "FLUSHALL", "MSET a 1 b 2 c 3", "WAIT 1 6000"]);
        assert_eq!(replies[3], ":0");
        assert_eq!(replica.must("DEBUG DIGEST"), digest);
        assert_ne!(replica.info("slave_repl_offset"), primary.info("master_repl_offset"));
        wait_until("all has come", || replica.info("slave_read_repl_offset") == primary.info("master_repl_offset"));
        replica.wait_for_data_of(primary);
        assert_eq!(["sync_full", "sync_partial_ok"].map(|name| primary.info(name)), ["1", "0"]);
    });
}

#[test]
fn a_new_link_changes_nothing_on_a_paused_replica() {
    on_pairs(|primary, replica| {
        for (value, counter, count) in [("partial", "sync_partial_ok", "1"), ("full", "sync_full", "2")] {
            let before = replica.must("GET a");
            replica.must(PAUSE);
            primary.must(&format!("SET a {value}"));
            sleep_ms(100);
            if value == "full" {
                primary.must("DEBUG CHANGE-REPL-ID");
            }
            primary.must("CLIENT KILL TYPE replica");
            wait_until("the replica has come again", || primary.info(counter) == count);
            sleep_ms(5000);
            assert_eq!(replica.must("GET a"), before);
            replica.must("CLIENT UNPAUSE");
            replica.wait_for_data_of(primary);
            assert_eq!(primary.info(counter), count);
        }
    });
}

#[test]
fn a_pause_of_everything_breaks_no_link() {
    on_pairs(|primary, replica| {
        for node in [primary, replica] {
            node.must("CLIENT PAUSE 5000 ALL");
            sleep_ms(5000);
            assert_eq!(primary.client().ask_all(&["SET a after", "WAIT 1 0"])[1], ":1");
            assert_eq!(["sync_full", "sync_partial_ok"].map(|name| primary.info(name)), ["1", "0"]);
        }
    });
}

#[test]
fn a_paused_replica_that_is_forced_to_take_over_has_all_writes() {
    on_pairs(|primary, replica| {
        replica.must(PAUSE);
        primary.must("SET a last");
        primary.must(&format!("FAILOVER TO {} {PORT} TIMEOUT 500 FORCE", replica.host.ip()));
        wait_until("the roles have changed", || primary.info("master_link_status") == "up");
        assert_eq!(replica.must("GET a"), "'last'");
        check_is_still_held(&mut held_writer(replica));
    });
}

#[test]
fn the_end_of_a_failover_leaves_a_client_pause_in_force() {
    on_pairs(|primary, _| {
        primary.must(PAUSE);
        let mut writer = held_writer(primary);
        primary.must("FAILOVER");
        wait_until("the roles have changed", || primary.info("master_link_status") == "up");
        check_is_still_held(&mut writer);
        assert!(primary.refuses("SET a new", "READONLY"));
        primary.must("CLIENT UNPAUSE");
        assert!(writer.receive().unwrap().to_string().starts_with("-READONLY"));
    });
}

#[test]
fn the_end_of_a_cluster_failover_leaves_a_client_pause_in_force() {
    simulate(3, |seed| {
        let [primary, replica] = Cluster::joined(1, &[0], &with_cores(seed, PATIENT)).first();
        primary.must(PAUSE);
        let mut writer = held_writer(&primary);
        replica.must("CLUSTER FAILOVER");
        wait_until("the roles have changed", || primary.info("master_link_status") == "up");
        check_is_still_held(&mut writer);
        primary.must("CLIENT UNPAUSE");
        assert!(writer.receive().unwrap().to_string().starts_with("-MOVED"));
    });
}

#[test]
fn a_cluster_failover_to_a_paused_replica_ends_by_itself() {
    simulate(3, |seed| {
        let [primary, replica] = Cluster::joined(1, &[0], &with_cores(seed, PATIENT)).first();
        replica.must(PAUSE);
        primary.must("SET a 1");
        replica.must("CLUSTER FAILOVER");
        wait_until("writes are held", || primary.info("paused_reason") == "failover_in_progress");
        assert_ne!(primary.info("paused_timeout_milliseconds"), "0");
        wait_until("writes go on", || primary.info("paused_reason") == "none");
        primary.must("SET a 2");
    });
}

#[test]
fn blocked_clients_are_dismissed_only_when_a_failover_has_succeeded() {
    on_pairs(|primary, replica| {
        let mut waiter = primary.client();
        waiter.send(&["BLPOP list 0", "BLPOP list 0"]).unwrap();
        let hand_over = || {
            wait_until("the client waits", || primary.info("blocked_clients") == "1");
            replica.process().pause();
            primary.must("SET a unconfirmed");
            primary.must(&format!("FAILOVER TO {} {PORT} TIMEOUT 100 FORCE", replica.host.ip()));
            wait_until("the primary hands over", || primary.info("role") == "slave");
            assert_eq!(primary.info("blocked_clients"), "1");
        };
        hand_over();
        primary.must("FAILOVER ABORT");
        replica.process().resume();
        assert_eq!(primary.client().ask_all(&["RPUSH list x", "WAIT 1 0"])[1], ":1");
        assert_eq!(waiter.receive().unwrap(), "['list', 'x']");
        hand_over();
        replica.process().resume();
        assert!(waiter.receive().unwrap().to_string().starts_with("-UNBLOCKED"));
    });
}

#[test]
fn client_unpause_leaves_the_hold_of_a_failover_in_force() {
    on_pairs(|primary, replica| {
        replica.must(PAUSE);
        primary.must("SET a 1");
        primary.must("FAILOVER");
        wait_until("writes are held", || primary.info("paused_reason") == "failover_in_progress");
        primary.must(PAUSE);
        let mut writer = held_writer(primary);
        primary.must("CLIENT UNPAUSE");
        check_is_still_held(&mut writer);
        primary.must("FAILOVER ABORT");
        assert_eq!(writer.receive().unwrap(), "+OK");
    });
}
