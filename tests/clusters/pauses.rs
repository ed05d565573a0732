//! A pause holds until it ends, on replicas too. Its end, and that of a failover, leave the other one in force.

mod slow_cores;

use std::io::ErrorKind;
use std::time::Duration;

use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, PORT, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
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

/// Like [`on_pairs`], also with append-only files, which rule out loans. `test` gets the seed too.
fn on_pairs_with_and_without_files(seeds_count: u64, test: fn(u64, &Node, &Node)) {
    simulate(seeds_count, move |seed| {
        let files = ["", "--appendonly yes"][seed as usize / 3 % 2];
        let [primary, replica] = Cluster::unjoined(2, &with_cores(seed, &format!("{OPTIONS} {files}"))).first();
        replica.must(&format!("REPLICAOF {} {PORT}", primary.host.ip()));
        assert_eq!(primary.client().ask_all(&["SET a before", "WAIT 1 0"])[1], ":1");
        test(seed, &primary, &replica);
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
    on_pairs_with_and_without_files(6, |_, primary, replica| {
        replica.must(PAUSE);
        primary.must("MSET a 1 b 2 c 3");
        primary.must("SET a last");
        primary.must(&format!("FAILOVER TO {} {PORT} TIMEOUT 500 FORCE", replica.host.ip()));
        wait_until("the roles have changed", || primary.info("master_link_status") == "up");
        assert_eq!(replica.must("GET a"), "'last'");
        check_is_still_held(&mut held_writer(replica));
    });
}

/// Pauses the replica, and lets it receive `writes`.
fn hold_back(primary: &Node, replica: &Node, writes: &[&str]) {
    replica.must(PAUSE);
    assert!(primary.client().ask_all(writes).iter().all(|reply| !reply.is_error()));
    wait_until("all has come", || replica.info("slave_read_repl_offset") == primary.info("master_repl_offset"));
}

fn wait_until_unlinked(replica: &Node) {
    wait_until("the link is down", || replica.info("master_link_status") == "down");
}

#[test]
fn a_paused_replica_that_is_promoted_has_all_that_it_has_received() {
    const WRITES: &[&str] = &["INCR n", "FLUSHALL", "MSET a 1 b 2 c 3", "MULTI", "INCR a", "INCR b", "EXEC", "INCR c"];
    const PROMOTIONS: [&[&str]; 4] = [
        &["REPLICAOF NO ONE"],
        &["MULTI", "SLAVEOF NO ONE", "EXEC"],
        &["MULTI", "REPLICAOF NO ONE", "CLIENT KILL TYPE pubsub", "EXEC"],
        &["CLIENT UNPAUSE", "REPLICAOF NO ONE"],
    ];
    on_pairs_with_and_without_files(48, |seed, primary, replica| {
        let promotion = PROMOTIONS[seed as usize / 6 % 4];
        hold_back(primary, replica, WRITES);
        let digest = primary.must("DEBUG DIGEST");
        if seed % 48 >= 24 {
            primary.kill();
            wait_until_unlinked(replica);
        }
        assert_eq!(replica.must("GET a"), "'before'");
        replica.client().ask_all(promotion);
        assert_eq!(replica.info("role"), "master");
        assert_eq!(replica.must("DEBUG DIGEST"), digest, "{promotion:?}");
    });
}

#[test]
fn a_paused_replica_that_is_elected_has_all_that_it_has_received() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, ""));
        let [primary, _, _, replica] = cluster.first();
        assert_eq!(primary.client().ask_all(&["SET b 0", "WAIT 1 0"])[1], ":1");
        hold_back(&primary, &replica, &["INCR b"; 3]);
        primary.kill();
        wait_until("the replica is elected", || replica.info("role") == "master");
        wait_until("the replica serves", || !replica.ask("GET b").is_error());
        assert_eq!(replica.must("GET b"), "'3'");
    });
}

#[test]
fn what_a_lost_link_has_left_is_applied_once_when_the_pause_ends() {
    on_pairs(|primary, replica| {
        hold_back(primary, replica, &["INCR n", "MSET a 1 b 2 c 3"]);
        // The next attempt has asked for the old offset when the pause ends, and gets its answer afterwards.
        primary.process().pause();
        replica.must("CLIENT KILL TYPE master");
        wait_until_unlinked(replica);
        sleep_ms(100);
        assert_eq!(replica.must("MGET n a"), "[nil, 'before']");
        replica.must("CLIENT UNPAUSE");
        wait_until("the writes are applied", || replica.must("MGET n a") == "['1', '1']");
        primary.process().resume();
        assert_eq!(primary.client().ask_all(&["INCR n", "WAIT 1 0"])[1], ":1");
        assert_eq!(replica.must("GET n"), "'2'");
        assert_eq!(primary.info("sync_full"), "1");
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

#[test]
fn a_failover_that_waits_for_its_replica_holds_writes_and_no_reads() {
    on_pairs(|primary, replica| {
        replica.must(PAUSE);
        primary.must("SET a 1");
        primary.must("FAILOVER");
        wait_until("writes are held", || primary.info("paused_reason") == "failover_in_progress");
        assert_eq!(primary.ask("GET a"), "'1'");
        assert_silent(Guard::Handover, &primary.guards());
        let mut writer = held_writer(primary);
        primary.must("FAILOVER ABORT");
        assert_eq!(writer.receive().unwrap(), "+OK");
        assert_acted(Guard::Handover, &primary.guards());
    });
}
