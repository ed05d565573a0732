//! Libraries of functions follow a move of whole slots.

use std::time::Duration;

use super::{TAG, assert_has_all_keys, fill, migrate};
use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, tool, wait_until};
use crate::linux;
use crate::run::simulate;
use crate::slow_scripts::SPIN;

/// Loads a library with one function, which returns `result`.
fn load(node: &Node, library: &str, function: &str, result: u32) {
    let code = format!("#!lua name={library}\nredis.register_function('{function}', function() return {result} end)");
    node.must(&format!("FUNCTION LOAD REPLACE \"{code}\""));
}

fn call(node: &Node, function: &str) -> String {
    node.ask(&format!("FCALL {function} 1 {TAG}")).to_string()
}

fn wait_for_slot(target: &Node) {
    wait_until("the slot moves", || target.myself().is_some_and(|myself| myself.has_slot(0)));
}

#[test]
fn libraries_reach_the_target_with_its_files_and_its_replica() {
    simulate(8, |seed| {
        let has_replica = seed % 2 == 1;
        let options = [
            "--cores 1",
            "--cores 2 --active-cores all",
            "--cores 8 --active-cores all",
            if has_replica { "--cores 4 --replication-mode sync" } else { "--cores 4" },
        ];
        let options = format!("{} --appendonly yes --appendfsync no", options[seed as usize / 2 % 4]);
        let cluster = Cluster::create(3, usize::from(has_replica), &options);
        let (source, target) = (cluster.node(0), cluster.node(1));
        let replica = has_replica.then(|| cluster.replica_of(&target));
        fill(&source);
        (0..20).for_each(|number| load(&source, &format!("library{number}"), &format!("f{number}"), number));
        migrate(&source, &target);
        target.lose_power();
        wait_until("the replica takes over", || replica.as_ref().is_none_or(Node::is_primary));
        target.start();
        cluster.wait_until_settled();
        let owner = cluster.primary_of(0);
        assert_has_all_keys(&owner);
        (0..20).for_each(|number| assert_eq!(call(&owner, &format!("f{number}")), format!(":{number}")));
    });
}

#[test]
fn the_libraries_of_the_target_stay_and_a_conflict_fails_no_move() {
    simulate(2, |seed| {
        let cluster = Cluster::create(3, 0, ["--cores 1", "--cores 4 --active-cores all"][seed as usize % 2]);
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        for (library, function) in [("both", "a"), ("clashing", "taken"), ("new", "b")] {
            load(&source, library, function, 1);
        }
        load(&target, "both", "a", 2);
        load(&target, "own", "taken", 2);
        target.must("CONFIG RESETSTAT");
        target.must("CLUSTER MIGRATION IMPORT 0 0");
        wait_for_slot(&target);
        assert_has_all_keys(&target);
        assert_eq!(["a", "taken", "b"].map(|function| call(&target, function)), [":2", ":2", ":1"]);
        target.wait_for_log("a library of functions stays behind: ERR Function taken already exists");
        let loads = target.field("INFO commandstats", "cmdstat_function|load").unwrap();
        assert!(loads.starts_with("calls=2,"), "the code of a library that the target has is not sent: {loads}");
    });
}

#[test]
fn a_library_that_is_loaded_or_replaced_during_the_move_follows_too() {
    simulate(2, |_| {
        let cluster = Cluster::create(3, 0, "--cores 2 --active-cores all");
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        load(&source, "early", "a", 1);
        source.must("CONFIG SET rdb-key-save-delay 50000");
        source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id()));
        wait_until("the first library comes", || target.info("number_of_libraries") == "1");
        load(&source, "late", "b", 2);
        load(&source, "early", "a", 3);
        assert!(source.myself().unwrap().has_slot(0));
        wait_for_slot(&target);
        assert_eq!(["a", "b"].map(|function| call(&target, function)), [":3", ":2"]);
    });
}

#[test]
fn the_right_to_move_slots_is_enough_for_a_new_library() {
    simulate(1, |_| {
        let cluster = Cluster::create(3, 0, "");
        let (source, target) = (cluster.node(0), cluster.node(1));
        fill(&source);
        load(&source, "shop", "a", 1);
        target.must("ACL SETUSER mover on >word ~* +@all -function");
        source.must("CONFIG SET masteruser mover masterauth word");
        let slots = format!("--cluster-from {} --cluster-to {} --cluster-slots 1", source.id(), target.id());
        let reshard = format!("reshard {} {slots} --cluster-yes", source.address());
        tool(&reshard).unwrap();
        assert_has_all_keys(&target);
        assert_eq!(call(&target, "a"), ":1");
    });
}

#[test]
fn a_library_waits_for_a_slow_script_of_the_target_while_writes_go_on() {
    simulate(3, |seed| {
        let options = format!("{PATIENT} --active-cores all --busy-reply-threshold 5");
        let cluster = Cluster::joined(2, &[], &with_cores(seed, &options));
        let [source, target] = cluster.first();
        fill(&source);
        load(&source, "shop", "a", 1);
        let order = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id());
        linux::preempt_busy_threads();
        linux::set_reading_time(Duration::from_micros(5));
        let mut runner = target.client();
        runner.send(&[format!("EVAL \"{SPIN}\" 0 3600000")]).unwrap();
        wait_until("the script is slow", || target.refuses("PING", "BUSY"));
        source.must(&order);
        wait_until("the source has sent its keys", || {
            source.must("CLUSTER GETSLOTMIGRATIONS").to_string().contains("replicating")
        });
        sleep_ms(200);
        assert_eq!(source.ask(&format!("SET {TAG} 1")), "+OK");
        assert!(!source.process().output().contains("Pausing writes"));
        target.must("SCRIPT KILL");
        wait_for_slot(&target);
        assert_eq!(call(&target, "a"), ":1");
    });
}
