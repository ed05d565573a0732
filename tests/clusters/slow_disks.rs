//! No core waits for a disk, and what must be stored first still is.

use std::time::Duration;

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, PORT, wait_until};
use crate::linux::{self, Disk};
use crate::run::simulate;

/// The node's next fsync does not end within the test.
fn stall_disk(node: &Node) {
    node.host.set_disk(Disk { sync_delay_max: Duration::from_secs(100_000_000), ..Disk::default() });
}

/// For five node timeouts, the node answers at once, and nobody suspects it.
fn assert_responsive(node: &Node, command: &str, observer: &Node) {
    let id = node.id();
    for _ in 0..50 {
        let began = linux::now();
        node.must(command);
        assert!(linux::now() - began < Duration::from_millis(50));
        let nodes = observer.must("CLUSTER NODES").text();
        assert!(nodes.lines().any(|line| line.starts_with(&id) && !line.contains("fail")), "{nodes}");
        sleep_ms(100);
    }
}

#[test]
fn no_core_makes_a_file_call_in_a_rewrite_a_snapshot_a_full_synchronisation_or_a_failover() {
    simulate(4, |seed| {
        let mode = ["async", "sync"][seed as usize % 2];
        let is_diskless = ["yes", "no"][seed as usize / 2 % 2];
        let options = format!("--appendonly yes --replication-mode {mode} --repl-diskless-sync {is_diskless}");
        let cluster = Cluster::create(3, 1, &with_cores(seed, &options));
        let primary = cluster.node(0);
        let replica = cluster.replica_of(&primary);
        cluster.nodes().iter().for_each(|node| node.process().watch_files("core-"));

        for command in ["BGREWRITEAOF", "BGSAVE", "SAVE"] {
            primary.must("INCR b");
            primary.must(command);
            let is_over = |field: &str| primary.info(field) == "0";
            wait_until("it has ended", || is_over("aof_rewrite_in_progress") && is_over("rdb_bgsave_in_progress"));
        }
        let syncs_count = primary.info("sync_full");
        primary.must("DEBUG CHANGE-REPL-ID");
        primary.must("CLIENT KILL TYPE replica");
        wait_until("a full synchronisation begins", || primary.info("sync_full") != syncs_count);
        cluster.wait_until_settled();
        let wait_for_set =
            |node: &Node| wait_until("the set is whole", || mode == "async" || node.info("sync_set_size") == "2");
        wait_for_set(&primary);
        replica.take_over();
        cluster.wait_until_settled();
        wait_for_set(&replica);
        replica.kill();
        wait_until("the first primary serves again", || primary.ask("INCR b") == ":4");

        let used: Vec<String> = cluster.nodes().iter().flat_map(|node| node.process().used_files()).collect();
        assert!(used.is_empty(), "{used:?}");
    });
}

#[test]
fn a_primary_whose_disk_stalls_serves_on_when_a_node_joins() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, ""));
        let [primary, other] = cluster.first();
        stall_disk(&primary);
        cluster.start_node_with("").must(&format!("CLUSTER MEET {} {PORT}", other.host.ip()));
        assert_responsive(&primary, "INCR b", &other);
        assert_eq!(primary.field("CLUSTER INFO", "cluster_known_nodes").unwrap(), "5");
    });
}

#[test]
fn a_vote_waits_for_the_disk_while_the_voter_serves() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[1], &with_cores(seed, "--cluster-require-full-coverage no"));
        let [voter, failed, other, replica] = cluster.first();
        stall_disk(&voter);
        failed.kill();
        voter.wait_for_log("Failover auth granted");
        assert_responsive(&voter, "INCR b", &other);
        assert!(!replica.is_primary());
    });
}

#[test]
fn a_promise_waits_for_the_disk_while_the_voters_serve() {
    simulate(2, |seed| {
        let cluster = Cluster::create(3, 1, &with_cores(seed, "--replication-mode sync"));
        let [voter, second_voter, proposer] = cluster.first();
        let replica = cluster.replica_of(&proposer);
        stall_disk(&voter);
        stall_disk(&second_voter);
        replica.kill();
        assert_responsive(&voter, "INCR b", &proposer);
        assert_eq!(proposer.info("sync_set_size"), "2");
    });
}

#[test]
fn a_winner_stays_a_replica_until_its_new_role_is_on_the_disk() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, ""));
        let [failed, other, _, replica] = cluster.first();
        failed.kill();
        linux::wait_for_line(Duration::from_secs(10), |line| line.text.contains("Failover auth granted")).unwrap();
        stall_disk(&replica);
        replica.wait_for_log("Enough votes");
        assert_responsive(&replica, "PING", &other);
        assert!(!replica.is_primary());
    });
}

#[test]
fn a_primary_outbids_a_manual_failover_that_may_be_on_its_replicas_disk() {
    simulate(4, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, ""));
        let [primary, _, _, replica] = cluster.first();
        replica.client().send(&["CLUSTER FAILOVER"]).unwrap();
        linux::wait_for_line(Duration::from_secs(10), |line| line.text.contains("Failover auth granted")).unwrap();
        stall_disk(&replica);
        replica.wait_for_log("Enough votes");
        let epoch = |node: &Node, name| node.field("CLUSTER INFO", name).unwrap().parse::<u64>().unwrap();
        let won_epoch = epoch(&replica, "cluster_current_epoch");
        primary.wait_for_log("Manual failover timed out");
        primary.must("INCR b");
        assert!(epoch(&primary, "cluster_my_epoch") > won_epoch);
    });
}

#[test]
fn a_stream_of_orders_does_not_keep_a_dead_replica_in_the_set() {
    simulate(1, |seed| {
        let cluster = Cluster::create(3, 1, &with_cores(seed, "--replication-mode sync"));
        let primary = cluster.node(0);
        primary.host.set_disk(Disk { sync_delay_max: Duration::from_millis(40), ..Disk::default() });
        cluster.replica_of(&primary).kill();
        let (mut client, began) = (primary.client(), linux::now());
        while !client.ask_all(&["CLUSTER SETSLOT 100 STABLE", "INFO replication"])[1].text().contains("sync_set_size:1")
        {
            assert!(linux::now() - began < Duration::from_secs(4));
            sleep_ms(1);
        }
    });
}

/// Begins to move the key `b` to a node with this disk. Returns the source and the target when the slot is granted.
fn pending_claim(seed: u64, sync_delay_max: Duration) -> [Node; 2] {
    let cluster = Cluster::create(3, 0, &with_cores(seed, "--cluster-require-full-coverage no"));
    let [source, target] = cluster.first();
    source.must("SET b old");
    sleep_ms(3000);
    target.host.set_disk(Disk { sync_delay_max, ..Disk::default() });
    source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {}", target.id()));
    wait_until("the target claims", || {
        target.ask("CLUSTER GETSLOTMIGRATIONS").to_string().contains("failover-granted")
    });
    [source, target]
}

#[test]
fn a_claim_that_is_never_stored_lets_the_source_go_on_and_no_flush_pass() {
    simulate(3, |seed| {
        let [source, target] = pending_claim(seed, Duration::from_secs(100_000_000));
        let mut flusher = target.client();
        flusher.set_timeout(Duration::from_millis(500)).unwrap();
        assert!(flusher.try_ask("FLUSHALL").is_err());
        let mut writer = source.client();
        writer.set_timeout(Duration::from_secs(10)).unwrap();
        assert_eq!(writer.ask("SET b new GET").to_string(), "'old'");
    });
}

#[test]
fn a_shutdown_stores_no_claim_that_was_not_carried_out() {
    simulate(3, |seed| {
        let [source, target] = pending_claim(seed, Duration::from_secs(10));
        target.host.set_disk(Disk::default());
        assert!(target.try_ask("SHUTDOWN NOSAVE").is_err());
        target.wait_until_stopped();
        target.restart();
        sleep_ms(5000);
        assert_eq!(source.ask("GET b").to_string(), "'old'");
    });
}
