//! Slots that move while nodes fail.

mod exclusion;
mod functions;
mod large_values;
mod ownership;

use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Cluster, Node, PORT, finish_tool, start_tool, tool, wait_until};
use crate::linux::{self, Link};
use crate::run::simulate;

/// The keys with this hash tag are in slot 0, which the first primary has.
const TAG: &str = "{06S}";
const KEYS_COUNT: usize = 40;

fn fill(node: &Node) {
    let writes: Vec<String> = (0..KEYS_COUNT).map(|number| format!("SETRANGE {TAG}{number} 2000 value")).collect();
    assert!(node.client().ask_all(&writes).iter().all(|reply| *reply == ":2005"));
}

/// Moves slot 0 as a whole, and returns as soon as the source has given it up.
fn migrate(source: &Node, target: &Node) {
    assert_eq!(source.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id())), "+OK");
    let mut client = source.client();
    while !client.ask(&format!("EXISTS {TAG}")).to_string().starts_with("-MOVED") {}
}

fn assert_has_all_keys(node: &Node) {
    assert_eq!(node.ask("CLUSTER COUNTKEYSINSLOT 0").integer(), KEYS_COUNT as i64, "on {node}");
}

#[test]
fn keys_travel_in_bundles_and_reach_the_files_and_the_replica() {
    const COUNT: usize = 500;
    simulate(2, |seed| {
        let has_replica = seed % 2 == 1;
        let cluster = Cluster::create(3, usize::from(has_replica), "--cores 8 --active-cores all --appendonly yes");
        let (source, target) = (cluster.node(0), cluster.node(1));
        let writes = (0..COUNT)
            .flat_map(|n| [format!("SET {TAG}s{n} {n} EX 9999"), format!("HSETEX {TAG}h{n} EX 9999 FIELDS 1 f {n}")]);
        assert!(
            !source
                .client()
                .ask_all(&writes.collect::<Vec<_>>())
                .iter()
                .any(|reply| reply.to_string().starts_with('-'))
        );
        let reads =
            (0..COUNT).flat_map(|n| [format!("PEXPIRETIME {TAG}s{n}"), format!("HPEXPIRETIME {TAG}h{n} FIELDS 1 f")]);
        let reads: Vec<String> = reads.collect();
        let expiries = |node: &Node| node.client().ask_all(&reads).iter().map(ToString::to_string).collect::<Vec<_>>();
        let before = expiries(&source);
        // The walk must not end before the target has accepted bundles.
        source.must("CONFIG SET rdb-key-save-delay 500");
        target.must("CONFIG RESETSTAT");
        source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id()));
        wait_until("the slot moves", || target.myself().is_some_and(|myself| myself.has_slot(0)));
        assert!(target.info("requests_forwarded").parse::<usize>().unwrap() < COUNT);
        cluster.wait_until_settled();
        let replica = has_replica.then(|| cluster.replica_of(&target));
        target.lose_power();
        wait_until("the replica takes over", || replica.as_ref().is_none_or(Node::is_primary));
        target.start();
        cluster.wait_until_settled();
        assert_eq!(expiries(&cluster.primary_of(0)), before);
    });
}

#[test]
fn a_slot_that_has_just_come_survives_a_loss_of_power() {
    simulate(4, |seed| {
        let policy = ["everysec", "no"][seed as usize % 2];
        let cluster = Cluster::create(3, 0, &format!("--cores 2 --appendonly yes --appendfsync {policy}"));
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        migrate(&source, &target);
        target.lose_power();
        target.start();
        cluster.wait_until_settled();
        assert_has_all_keys(&cluster.primary_of(0));
    });
}

#[test]
fn a_slot_that_has_just_come_survives_a_failover() {
    simulate(3, |_| {
        let cluster = Cluster::create(3, 1, "--cores 2 --active-cores all");
        let (source, target) = (cluster.node(0), cluster.node(1));
        let replica = cluster.replica_of(&target);
        fill(&source);
        let narrow = Link { delay_max: Duration::from_millis(5), window_bytes: 1024, ..Link::default() };
        target.host.set_link_to(replica.host, narrow);
        migrate(&source, &target);
        target.lose_power();
        wait_until("the replica takes over", || replica.is_primary());
        target.start();
        cluster.wait_until_settled();
        assert_has_all_keys(&cluster.primary_of(0));
    });
}

#[test]
fn a_slot_moves_once_a_silent_replica_of_its_target_is_declared_failed() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 1, "");
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        cluster.replica_of(&target).process().pause();
        assert_eq!(source.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id())), "+OK");
        wait_until("the slot moves", || target.myself().is_some_and(|myself| myself.has_slot(0)));
        assert_has_all_keys(&target);
        assert!(target.process().output().contains("0 replica(s) have all keys"));
    });
}

#[test]
fn with_appendfsync_always_a_key_by_key_move_survives_a_loss_of_power() {
    simulate(4, |_| {
        let cluster = Cluster::create(3, 0, "--appendonly yes --appendfsync always");
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        let slots = format!("--cluster-from {} --cluster-to {} --cluster-slots 3", source.id(), target.id());
        tool(&format!("reshard {} {slots} --cluster-key-by-key --cluster-yes", source.address())).unwrap();
        cluster.nodes().iter().for_each(Node::lose_power);
        cluster.nodes().iter().for_each(Node::start);
        cluster.wait_until_settled();
        assert_eq!(target.myself().unwrap().slots[0], 0..=2);
        assert_has_all_keys(&target);
    });
}

/// The key of the open slot is on both nodes, so `fix` needs commands that a cluster refuses while it is down.
#[test]
fn fix_serves_all_slots_before_it_finishes_moves() {
    simulate(2, |_| {
        let cluster = Cluster::create(3, 0, "");
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        assert_eq!(target.ask(&format!("CLUSTER SETSLOT 0 IMPORTING {}", source.id())), "+OK");
        assert_eq!(source.ask(&format!("CLUSTER SETSLOT 0 MIGRATING {}", target.id())), "+OK");
        assert_eq!(source.ask(&format!("MIGRATE {} {PORT} {TAG}0 0 1000 COPY", target.host.ip())), "+OK");
        cluster.nodes().iter().rev().for_each(|node| assert_eq!(node.ask("CLUSTER DELSLOTS 16383"), "+OK"));
        tool(&format!("fix {} --cluster-yes", source.address())).unwrap();
        cluster.wait_until_settled();
        assert_has_all_keys(&cluster.primary_of(0));
    });
}

#[test]
fn a_primary_that_has_started_without_its_data_gives_no_slot_away() {
    simulate(3, |_| {
        let cluster = Cluster::create(3, 1, "--rdb-del-sync-files yes");
        let (source, target) = (cluster.node(0), cluster.node(1));
        let replica = cluster.replica_of(&source);
        fill(&source);
        wait_until("the replica has the keys", || replica.ask("DBSIZE").integer() == KEYS_COUNT as i64);
        source.kill();
        source.start();
        while source.try_ask("PING").is_err() {}
        source.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id()));
        assert!(source.ask(&format!("CLUSTER SETSLOT 1 MIGRATING {}", target.id())).is_error());
        wait_until("the replica takes over", || replica.is_primary());
        cluster.wait_until_settled();
        assert_has_all_keys(&cluster.primary_of(0));
    });
}

#[test]
fn the_advice_of_fix_for_a_half_moved_slot_lets_no_stray_key_win() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 0, "");
        let (source, target) = (cluster.node(0), cluster.node(1));
        // The stray key is in the later slot.
        let (half_moved, own) = ("{06S}key", "{4ks}key");
        for (slot, key) in [(0, half_moved), (65, own)] {
            assert_eq!(source.ask(&format!("SET {key} live")), "+OK");
            let import = format!("CLUSTER SETSLOT {slot} IMPORTING {}", source.id());
            target.client().ask_all(&[&import, "ASKING", &format!("SET {key} stale")]);
        }
        assert_eq!(source.ask(&format!("CLUSTER SETSLOT 0 MIGRATING {}", target.id())), "+OK");
        let fix = format!("fix {} --cluster-yes", source.address());
        assert!(tool(&fix).unwrap_err().contains("--cluster-replace"));
        tool(&format!("{fix} --cluster-replace")).unwrap();
        assert_eq!(target.ask(&format!("GET {half_moved}")), "'live'");
        assert_eq!(source.ask(&format!("GET {own}")), "'live'");
    });
}

#[test]
fn fix_waits_until_a_slow_replica_has_closed_the_slot() {
    simulate(2, |_| {
        let cluster = Cluster::create(3, 1, "--cluster-node-timeout 5000");
        let (owner, importer) = (cluster.node(0), cluster.node(1));
        let replica = cluster.replica_of(&importer);
        assert_eq!(importer.ask(&format!("CLUSTER SETSLOT 0 IMPORTING {}", owner.id())), "+OK");
        wait_until("the replica knows of the open slot", || replica.myself().unwrap().open_slots == [0]);
        importer.host.set_link_to(replica.host, Link { delay_max: Duration::from_secs(1), ..Link::default() });
        tool(&format!("fix {} --cluster-yes", owner.address())).unwrap();
    });
}

#[test]
fn a_backup_fails_if_a_snapshot_has_half_of_an_imported_slot() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 0, "--cluster-node-timeout 15000 --repl-diskless-sync-delay 2");
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        let narrow = Link { delay_max: Duration::from_millis(100), window_bytes: 128, ..Link::default() };
        source.host.set_link_to(target.host, narrow);
        let backup = start_tool(&format!("backup {} /data/backup", source.address()));
        wait_until("the backup waits", || target.ask("INFO replication").text().contains("wait_bgsave"));
        assert_eq!(source.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id())), "+OK");
        let output = finish_tool(backup).unwrap_err();
        assert!(output.contains("slots were being imported") && !output.contains("is saved"), "{output}");
    });
}

/// A node that starts with old keys of another one's slot imports that slot.
#[test]
fn a_node_that_imports_a_slot_learns_of_its_new_owner() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 0, "");
        let (source, target, importer) = (cluster.node(0), cluster.node(1), cluster.node(2));
        assert_eq!(importer.ask(&format!("CLUSTER SETSLOT 0 IMPORTING {}", source.id())), "+OK");
        fill(&source);
        migrate(&source, &target);
        cluster.wait_until_settled();
        assert_eq!(importer.myself().unwrap().open_slots, [0]);
        tool(&format!("fix {} --cluster-yes", source.address())).unwrap();
        assert_has_all_keys(&target);
    });
}

#[test]
fn a_primary_that_has_started_without_its_data_takes_no_slot_and_calls_none_empty() {
    simulate(2, |_| {
        let cluster = Cluster::create(3, 1, "--rdb-del-sync-files yes --cluster-node-timeout 15000");
        let (source, target) = (cluster.node(0), cluster.node(1));
        let replica = cluster.replica_of(&target);
        fill(&source);
        target.kill();
        target.start();
        linux::wait_for_line(Duration::from_secs(3), |line| line.text.contains("Asking replica")).unwrap();
        replica.process().pause();
        sleep(Duration::from_secs(3));
        assert_eq!(target.ask("CLUSTER GETKEYSINSLOT 5461 10"), "-CLUSTERDOWN The cluster is down");
        assert_eq!(source.ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id())), "+OK");
        wait_until("the move fails", || source.ask("CLUSTER GETSLOTMIGRATIONS").to_string().contains("'failed'"));
        replica.process().resume();
        cluster.wait_until_settled();
        assert_has_all_keys(&source);
    });
}

#[test]
fn a_replica_that_does_not_hear_the_target_does_not_claim_a_slot_that_has_left() {
    simulate(2, |_| {
        let cluster = Cluster::create(3, 1, "--cluster-node-timeout 15000");
        let (source, target) = (cluster.node(0), cluster.node(1));
        let replica = cluster.replica_of(&source);
        fill(&source);
        target.host.set_link_to(replica.host, Link { is_down: true, ..Link::default() });
        migrate(&source, &target);
        sleep(Duration::from_millis(5));
        assert_eq!(replica.ask("CLUSTER FAILOVER TAKEOVER"), "+OK");
        target.host.set_link_to(replica.host, Link::default());
        cluster.wait_until_settled();
        assert_has_all_keys(&cluster.primary_of(0));
    });
}
