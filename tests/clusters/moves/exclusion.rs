//! No order of an operator makes a migration of whole slots lose a write.

use super::{KEYS_COUNT, TAG, assert_has_all_keys, fill};
use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::run::simulate;

const EXPORTING: &str = "-ERR Slot export in progress.";
const IMPORTING: &str = "-ERR Slot import in progress.";

fn job(node: &Node, field: &str) -> String {
    let jobs = node.must("CLUSTER GETSLOTMIGRATIONS");
    jobs.items().first().and_then(|job| job.field(field)).map(|value| value.text()).unwrap_or_default()
}

fn wait_for_state(node: &Node, state: &str) {
    wait_until(&format!("the job of {node} is in the state {state}"), || job(node, "state") == state);
}

/// Begins to move slot 0, and stops the job before it holds writes.
fn begin_stalled(source: &Node, target: &Node) {
    source.must("DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
    source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id()));
    wait_for_state(source, "waiting-to-pause");
}

/// Lets the job go on until the target has been granted the slot.
fn advance_to_grant(source: &Node, target: &Node) {
    target.must("DEBUG SLOTMIGRATION PREVENT-FAILOVER 1");
    source.must("DEBUG SLOTMIGRATION PREVENT-PAUSE 0");
    wait_for_state(target, "failover-granted");
}

fn finish(source: &Node, target: &Node) {
    source.must("DEBUG SLOTMIGRATION PREVENT-PAUSE 0");
    target.must("DEBUG SLOTMIGRATION PREVENT-FAILOVER 0");
    wait_for_state(source, "success");
}

/// A script with one call. It declares the key `b`, whose slot stays on the source.
fn script(arguments: &str) -> String {
    format!("EVAL \"return redis.call({arguments})\" 1 b")
}

#[test]
fn both_ends_refuse_orders_about_a_moving_slot_and_open_no_other() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, PATIENT));
        let [source, target, third] = cluster.first();
        let ids = [&source, &target, &third].map(Node::id);
        let mut orders: Vec<String> =
            ["SETSLOT 0 STABLE", "DELSLOTS 0", "DELSLOTSRANGE 0 5"].map(str::to_owned).to_vec();
        for id in &ids {
            let forms = ["0 MIGRATING", "0 IMPORTING", "0 NODE", "1 MIGRATING", "16000 IMPORTING"];
            orders.extend(forms.map(|form| format!("SETSLOT {form} {id}")));
        }
        let assert_refused = || {
            for order in &orders {
                assert_eq!(source.ask(&format!("CLUSTER {order}")), EXPORTING, "{order}");
                assert_eq!(target.ask(&format!("CLUSTER {order}")), IMPORTING, "{order}");
            }
        };
        begin_stalled(&source, &target);
        third.must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", ids[0]));
        assert_refused();
        assert_eq!(source.ask("CLUSTER FLUSHSLOTS"), EXPORTING);
        // Tools tell every primary of the end of a key-by-key move between two others.
        source.must(&format!("CLUSTER SETSLOT 16000 NODE {}", ids[2]));
        fill(&source);
        advance_to_grant(&source, &target);
        assert_refused();
        assert_eq!(source.ask(&format!("CLUSTER FORGET {}", ids[1])), EXPORTING);
        assert_eq!(
            [source.info("paused_reason"), source.info("paused_actions")],
            ["slot_migration_in_progress", "write"]
        );
        finish(&source, &target);
        assert_has_all_keys(&target);
        assert_eq!(source.info("paused_reason"), "none");
        target.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", ids[2]));
    });
}

#[test]
fn writes_wait_only_for_their_own_slot_and_only_while_it_changes_hands() {
    simulate(3, |seed| {
        let [source, target] = Cluster::joined(3, &[], &with_cores(seed, PATIENT)).first();
        let write = format!("SET {TAG}0 new");
        begin_stalled(&source, &target);
        source.must(&write);
        advance_to_grant(&source, &target);
        source.client().check(&[
            (&format!("GET {TAG}0"), "'new'"),
            ("INCR b", ":1"),
            (&script("'INCR', KEYS[1]"), ":2"),
        ]);
        assert_silent(Guard::Migration, &source.guards());

        let mut writer = source.client();
        writer.send(&[write]).unwrap();
        wait_until("the write is held", || source.info("blocked_clients") == "1");
        finish(&source, &target);
        assert!(writer.receive().unwrap().to_string().starts_with("-MOVED"));
        assert_acted(Guard::Migration, &source.guards());
    });
}

/// The node has one core. With more, such a script is undone, and waits before it runs again with all keys.
#[test]
fn a_script_is_refused_only_if_it_writes_an_undeclared_key_whose_slot_changes_hands() {
    simulate(1, |_| {
        let [source, target] = Cluster::joined(3, &[], PATIENT).first();
        let write = script(&format!("'SET', '{TAG}0', 'new'"));
        begin_stalled(&source, &target);
        source.must(&write);
        advance_to_grant(&source, &target);
        source.client().check(&[(&script(&format!("'GET', '{TAG}0'")), "'new'"), (&script("'INCR', 'f'"), ":1")]);
        assert_silent(Guard::MovingKey, &source.guards());
        assert!(source.refuses(&write, "TRYAGAIN"));
        assert_acted(Guard::MovingKey, &source.guards());
    });
}

#[test]
fn no_migration_begins_while_either_end_has_an_open_slot() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], PATIENT);
        let [source, target, third] = cluster.first();
        let migrate = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id());
        source.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", third.id()));
        assert_eq!(source.ask(&migrate), "-ERR Slots are being manually migrated");
        source.must("CLUSTER SETSLOT 0 STABLE");
        target.must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", source.id()));
        source.must(&migrate);
        wait_for_state(&source, "failed");
        assert!(job(&source, "message").contains("Slots are being manually imported"));
    });
}

#[test]
fn the_target_lists_no_key_before_it_has_the_slot_and_both_ends_flag_their_connection() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, PATIENT));
        let [source, target] = cluster.first();
        fill(&source);
        begin_stalled(&source, &target);
        assert_has_all_keys(&target);
        for pattern in ["*".to_owned(), format!("{TAG}*")] {
            assert!(target.must(&format!("KEYS {pattern}")).items().is_empty());
            assert!(target.must(&format!("SCAN 0 MATCH {pattern}")).items()[1].items().is_empty());
        }
        let flagged =
            |node: &Node| ["E", "i"].map(|flag| node.must(&format!("CLIENT LIST FLAGS {flag}")).text().lines().count());
        assert_eq!([flagged(&source), flagged(&target)], [[1, 0], [0, 1]]);
    });
}

#[test]
fn a_flush_of_the_slot_on_the_source_reaches_the_target() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, PATIENT));
        let [source, target] = cluster.first();
        source.must(&format!("SET {TAG}flushed 1"));
        begin_stalled(&source, &target);
        assert!(target.refuses("CLUSTER FLUSHSLOT 0", "ERR"));
        source.must("CLUSTER FLUSHSLOT 0");
        fill(&source);
        finish(&source, &target);
        assert_has_all_keys(&target);
    });
}

#[test]
fn an_order_that_takes_the_target_away_ends_the_job_and_leaves_the_keys_on_the_source() {
    simulate(5, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, PATIENT));
        let ([source, _, third], target) = (cluster.first(), cluster.start_node_with(PATIENT));
        source.must(&format!("CLUSTER MEET {} {}", target.host.ip(), target.address().port()));
        cluster.wait_until_settled();
        // Bans are told in whole seconds. The source could not tell one from just after its MEET from an earlier one.
        sleep_ms(2000);
        begin_stalled(&source, &target);
        match seed % 5 {
            0 => target.must("CLUSTER RESET"),
            1 => target.must(&format!("CLUSTER REPLICATE {}", third.id())),
            2 => target.must(&format!("CLUSTER FORGET {}", source.id())),
            3 => source.must(&format!("CLUSTER FORGET {}", target.id())),
            _ => third.must(&format!("CLUSTER FORGET {}", target.id())),
        };
        fill(&source);
        wait_for_state(&source, "failed");
        assert_has_all_keys(&source);
        // As a new replica, it may be loading.
        wait_until("the target drops the keys", || target.ask("CLUSTER COUNTKEYSINSLOT 0") == ":0");
    });
}

#[test]
fn a_target_that_was_stalled_beyond_its_grant_does_not_take_the_slot() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], PATIENT);
        let [source, target] = cluster.first();
        fill(&source);
        begin_stalled(&source, &target);
        advance_to_grant(&source, &target);
        sleep_ms(1200);
        if seed % 2 == 0 {
            target.must("DEBUG SLOTMIGRATION PREVENT-FAILOVER 0");
        }
        source.must(&format!("SET {TAG}0 new"));
        [&source, &target].into_iter().for_each(|node| wait_for_state(node, "failed"));
        assert_has_all_keys(&source);
    });
}

#[test]
fn a_source_that_has_granted_a_slot_keeps_a_target_that_a_third_node_forgets() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], "--cluster-node-timeout 30000 --cluster-ping-interval 100");
        let [source, target, third] = cluster.first();
        fill(&source);
        begin_stalled(&source, &target);
        advance_to_grant(&source, &target);
        third.must(&format!("CLUSTER FORGET {}", target.id()));
        sleep_ms(500);
        finish(&source, &target);
        assert_has_all_keys(&target);
    });
}

#[test]
fn rdb_key_save_delay_slows_the_walk_of_a_migration() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], &format!("{PATIENT} --rdb-key-save-delay 1000000"));
        let [source, target] = cluster.first();
        fill(&source);
        source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id()));
        sleep_ms(1000);
        assert!(target.must("CLUSTER COUNTKEYSINSLOT 0").integer() < KEYS_COUNT as i64);
        source.must("CONFIG SET rdb-key-save-delay 0");
        wait_for_state(&source, "success");
        assert_has_all_keys(&target);
    });
}
