//! Keys follow the ownership of their slot, and a move leaves them no less safe than they were.

use std::time::Duration;

use crate::cluster::script::{DURABLE, PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, PORT, Value, tool, wait_until};
use crate::guards::{Guard, assert_acted, assert_silent};
use crate::linux::{self, Disk, Link};
use crate::run::simulate;

/// The keys with this hash tag are in slot 0, which the first primary has.
const TAG: &str = "{06S}";
const KEYS_COUNT: i64 = 20;
const SAVE_POINTS: &str = "--save \"3600 1\"";

fn fill(node: &Node) {
    (0..KEYS_COUNT).for_each(|number| _ = node.must(&format!("SET {TAG}{number} old")));
}

fn keys_count(node: &Node) -> i64 {
    node.must("CLUSTER COUNTKEYSINSLOT 0").integer()
}

/// Moves slot 0 as a whole, and returns the state in which the source's job ends.
fn move_whole(source: &Node, target: &Node) -> String {
    source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {}", target.id()));
    let (mut client, deadline) = (source.client(), linux::now() + Duration::from_secs(30));
    loop {
        let state = client.ask("CLUSTER GETSLOTMIGRATIONS").items()[0].field("state").unwrap().text();
        if ["success", "failed"].contains(&state.as_str()) || linux::now() > deadline {
            return state;
        }
        sleep_ms(5);
    }
}

fn open_slot(source: &Node, target: &Node) {
    target.must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", source.id()));
    source.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", target.id()));
}

/// MIGRATE with these options, for the keys with these numbers.
fn migrate(source: &Node, target: &Node, options: &str, numbers: impl IntoIterator<Item = i64>) -> Value {
    let keys: Vec<String> = numbers.into_iter().map(|number| format!("{TAG}{number}")).collect();
    source.ask(&format!("MIGRATE {} {PORT} \"\" 0 2000 {options} KEYS {}", target.host.ip(), keys.join(" ")))
}

fn move_key_by_key(source: &Node, target: &Node) {
    open_slot(source, target);
    assert_eq!(migrate(source, target, "", 0..KEYS_COUNT), "+OK");
    [target, source].iter().for_each(|node| _ = node.must(&format!("CLUSTER SETSLOT 0 NODE {}", target.id())));
}

/// Even seeds move slot 0 as a whole, odd ones key by key.
fn move_either_way(seed: u64, source: &Node, target: &Node) {
    match seed % 2 {
        0 => assert_eq!(move_whole(source, target), "success"),
        _ => move_key_by_key(source, target),
    }
}

/// Ends the replication stream of `primary`. Its replicas still hear it on the bus.
fn cut_stream(primary: &Node) {
    primary.must("ACL SETUSER default -psync -sync");
    primary.must("CLIENT KILL TYPE replica");
}

fn assert_is_in_order(cluster: &Cluster) {
    cluster.wait_until_settled();
    tool(&format!("check {}", cluster.primary_of(0).address())).unwrap();
}

/// Three shards, of which the first has a replica with all keys. Returns the source, the target and that replica.
fn with_replica_of_source(options: &str) -> (Cluster, [Node; 3]) {
    let cluster = Cluster::joined(3, &[0], options);
    let [source, target, _, replica] = cluster.first();
    fill(&source);
    replica.wait_for_data_of(&source);
    (cluster, [source, target, replica])
}

#[test]
fn slots_that_have_come_key_by_key_move_back_as_a_whole() {
    simulate(6, |seed| {
        let [first, second] = Cluster::joined(2, &[], &with_cores(seed, PATIENT)).first();
        fill(&first);
        for _ in 0..3 {
            for (from, to, way) in [(&first, &second, "--cluster-key-by-key"), (&second, &first, "")] {
                let ends = format!("--cluster-from {} --cluster-to {}", from.id(), to.id());
                tool(&format!("reshard {} {ends} --cluster-slots 20 --cluster-yes {way}", first.address())).unwrap();
            }
        }
        assert_eq!(keys_count(&first), KEYS_COUNT);
    });
}

#[test]
fn a_replica_that_has_missed_the_removal_of_a_slot_drops_its_keys_when_it_takes_over() {
    simulate(3, |seed| {
        let (cluster, [source, target, replica]) = with_replica_of_source(&with_cores(seed, ""));
        cut_stream(&source);
        move_either_way(seed, &source, &target);
        wait_until("the replica hears of the move", || {
            replica.view().unwrap().iter().any(|member| member.id == target.id() && member.has_slot(0))
        });
        assert_eq!(keys_count(&replica), KEYS_COUNT);
        source.kill();
        wait_until("the replica takes over", || replica.is_primary());
        wait_until("the keys go", || keys_count(&replica) == 0);
        source.restart();
        assert_is_in_order(&cluster);
        assert_eq!(keys_count(&target), KEYS_COUNT);
    });
}

#[test]
fn a_replica_that_has_restarted_since_a_move_asks_the_owner_when_it_takes_over() {
    simulate(2, |seed| {
        let (cluster, [source, target, replica]) = with_replica_of_source(DURABLE);
        cut_stream(&source);
        move_either_way(seed, &source, &target);
        sleep_ms(1500);
        replica.restart();
        replica.must("CLUSTER FAILOVER TAKEOVER");
        replica.wait_for_log("has receipts for 1 slot(s)");
        assert_is_in_order(&cluster);
        assert_eq!([&replica, &target].map(keys_count), [0, KEYS_COUNT]);
    });
}

#[test]
fn a_source_that_starts_from_an_older_snapshot_drops_the_keys_that_the_owner_has_got() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, SAVE_POINTS));
        let [source, target] = cluster.first();
        fill(&source);
        source.must("SAVE");
        move_either_way(seed, &source, &target);
        target.must(&format!("DEL {TAG}0"));
        source.restart();
        assert_is_in_order(&cluster);
        assert_eq!([&source, &target].map(keys_count), [0, KEYS_COUNT - 1]);
    });
}

#[test]
fn saved_keys_survive_a_loss_of_power_on_all_nodes_at_any_time_after_their_move() {
    simulate(4, |seed| {
        let cluster = Cluster::joined(3, &[], SAVE_POINTS);
        let [source, target] = cluster.first();
        fill(&source);
        source.must("SAVE");
        move_either_way(seed, &source, &target);
        sleep_ms(seed / 2 * 5000);
        cluster.nodes().iter().for_each(Node::lose_power);
        cluster.nodes().iter().for_each(Node::restart);
        sleep_ms(3000);
        tool(&format!("fix {} --cluster-yes", source.address())).unwrap();
        assert_is_in_order(&cluster);
        assert_eq!(keys_count(&cluster.primary_of(0)), KEYS_COUNT);
    });
}

#[test]
fn a_target_with_save_points_takes_a_slot_only_with_a_snapshot_however_long_that_takes() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], &format!("{SAVE_POINTS} --repl-timeout 3"));
        let [source, target] = cluster.first();
        fill(&source);
        target.must("CONFIG SET rdb-key-save-delay 300000");
        assert_eq!(move_whole(&source, &target), "success");
        target.lose_power();
        target.restart();
        assert_is_in_order(&cluster);
        assert_eq!(keys_count(&target), KEYS_COUNT);
    });
}

#[test]
fn a_key_that_migrate_has_moved_survives_a_loss_of_power_on_its_target() {
    simulate(2, |seed| {
        let policy = ["everysec", "no"][seed as usize];
        let cluster = Cluster::joined(3, &[], &format!("--cores 2 --appendonly yes --appendfsync {policy}"));
        let [source, target] = cluster.first();
        fill(&source);
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", 0..KEYS_COUNT), "+OK");
        target.lose_power();
        target.restart();
        assert_eq!(keys_count(&target), KEYS_COUNT);
    });
}

#[test]
fn no_key_moves_to_a_primary_whose_replica_could_be_elected_without_it() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[1], "");
        let [source, target, _, replica] = cluster.first();
        fill(&source);
        match seed {
            0 => cut_stream(&target),
            _ => target.host.set_link_to(replica.host, Link { is_down: true, ..Link::default() }),
        }
        assert_eq!(move_whole(&source, &target), "failed");
        wait_until("the target drops its copies", || target.ask("DBSIZE") == ":0" && keys_count(&target) == 0);
        open_slot(&source, &target);
        assert!(migrate(&source, &target, "", 0..KEYS_COUNT).to_string().contains("NOREPLICAS"));
        assert_eq!([&source, &target].map(keys_count), [KEYS_COUNT, 0]);
    });
}

#[test]
fn no_key_is_sent_to_a_target_whose_replica_has_stalled_since_its_last_acknowledgement() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[1], PATIENT);
        let [source, target, _, replica] = cluster.first();
        fill(&source);
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", [0]), "+OK");
        assert_silent(Guard::UnsafeMove, &target.guards());
        let replica_id = replica.id();
        replica.process().pause();
        sleep_ms(10);
        target.must("CONFIG RESETSTAT");
        let reply = migrate(&source, &target, "", [1]).to_string();
        assert!(reply.contains("NOREPLICAS") && reply.contains(&replica_id), "{reply}");
        assert_acted(Guard::UnsafeMove, &target.guards());
        assert!(!target.must("INFO commandstats").text().contains("restore"));
    });
}

#[test]
fn a_target_that_cannot_make_keys_safe_keeps_no_copy_of_them() {
    simulate(4, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, "--appendonly yes"));
        let [source, target] = cluster.first();
        fill(&source);
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", [0]), "+OK");
        target.must(["DEBUG DISK-FAULT FSYNC HOLD", "DEBUG DISK-FAULT WRITE 28 1000000"][seed as usize % 2]);
        assert!(migrate(&source, &target, "", 1..3).to_string().contains("IOERR The target could not write"));
        assert_eq!([&source, &target].map(keys_count), [KEYS_COUNT - 1, 1]);
        target.must(["DEBUG DISK-FAULT FSYNC NONE", "DEBUG DISK-FAULT WRITE NONE"][seed as usize % 2]);
        wait_until("the disk works", || target.ask("PING") == "+PONG");
        assert_eq!(migrate(&source, &target, "", [2]), "+OK");
        target.restart();
        assert_eq!(keys_count(&target), 2);
    });
}

#[test]
fn a_target_discards_keys_only_right_after_it_has_refused_them() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], "");
        let [source, target] = cluster.first();
        fill(&source);
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", [0]), "+OK");
        target.must("CONFIG SET min-replicas-to-write 1");
        let (mut client, discard) = (target.client(), format!("CLUSTER SYNCSLOTS DISCARD {} 0 {TAG}0", source.id()));
        assert!(client.ask(&discard).is_error());
        for (delay_ms, kept_count) in [(200, 1), (0, 0)] {
            assert!(client.ask("CLUSTER SYNCSLOTS SECURE 100").is_error());
            sleep_ms(delay_ms);
            assert_eq!(client.ask(&discard).is_error(), kept_count == 1);
            assert_eq!(keys_count(&target), kept_count);
        }
    });
}

#[test]
fn no_key_is_sent_to_a_target_that_is_loading() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], PATIENT);
        let [source, target] = cluster.first();
        fill(&source);
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", 1..KEYS_COUNT), "+OK");
        target.must("CONFIG SET key-load-delay 100000");
        let mut loader = target.client();
        loader.send(&["DEBUG RELOAD"]).unwrap();
        wait_until("the target loads", || target.info("loading") == "1");
        target.must("CONFIG RESETSTAT");
        assert!(migrate(&source, &target, "", [0]).to_string().contains("LOADING"));
        assert!(!target.must("INFO commandstats").text().contains("restore"));
    });
}

#[test]
fn a_move_fails_if_the_disk_of_its_target_is_full_or_stalls() {
    simulate(4, |seed| {
        let files = ["--appendonly yes", SAVE_POINTS][seed as usize % 2];
        let cluster = Cluster::joined(3, &[], &format!("{PATIENT} {files} --repl-timeout 3"));
        let [source, target] = cluster.first();
        fill(&source);
        match seed {
            0 | 1 => target.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() }),
            2 => _ = target.must("DEBUG DISK-FAULT FSYNC HOLD"),
            _ => _ = target.must("CONFIG SET rdb-key-save-delay 60000000"),
        }
        assert_eq!(move_whole(&source, &target), "failed");
        let message = target.must("CLUSTER GETSLOTMIGRATIONS").items()[0].field("message").unwrap().text();
        assert_eq!(message, "The target could not write the keys to its disk");
        assert_eq!(keys_count(&source), KEYS_COUNT);
    });
}

#[test]
fn a_replica_whose_address_another_node_has_taken_holds_up_no_move() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[1], PATIENT);
        let [source, target, _, replica] = cluster.first();
        fill(&source);
        replica.replace();
        wait_until("the address is lost", || target.must("CLUSTER NODES").text().contains("noaddr"));
        move_either_way(seed, &source, &target);
        assert_eq!(keys_count(&target), KEYS_COUNT);
    });
}

#[test]
fn no_slot_moves_to_a_primary_that_lacks_its_minimum_of_replicas() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], "");
        let [source, target] = cluster.first();
        fill(&source);
        target.must("CONFIG SET min-replicas-to-write 1");
        assert_eq!(move_whole(&source, &target), "failed");
        assert_eq!(keys_count(&source), KEYS_COUNT);
    });
}

/// Moves the keys 0 to 2, and changes the first and deletes the second on the target. The target also gets a copy of key 3,
/// which is then changed on the source.
fn move_some_keys(source: &Node, target: &Node, lose_later_changes: impl FnOnce()) {
    open_slot(source, target);
    assert_eq!(migrate(source, target, "COPY", [3]), "+OK");
    source.must(&format!("SET {TAG}3 new"));
    lose_later_changes();
    assert_eq!(migrate(source, target, "", 0..3), "+OK");
    let (write, deletion) = (format!("SET {TAG}0 new"), format!("DEL {TAG}1"));
    target.client().check(&[("ASKING", "+OK"), (&write, "+OK"), ("ASKING", "+OK"), (&deletion, ":1")]);
}

/// From its first answer on, the source redirects for the keys that have moved, and serves the others.
fn assert_hides_nothing(source: &Node) {
    let read = |number| source.ask(&format!("GET {TAG}{number}")).to_string();
    for number in 0..3 {
        let mut reply = read(number);
        while reply.starts_with("-MOVED") || reply.starts_with("-CLUSTERDOWN") {
            sleep_ms(2);
            reply = read(number);
        }
        assert!(reply.starts_with("-ASK"), "{number}: {reply}");
    }
    assert_eq!([3, 4].map(read), ["'new'", "'old'"]);
}

#[test]
fn a_replica_that_takes_over_in_a_key_by_key_move_hides_no_write_on_the_target() {
    simulate(3, |seed| {
        let (_cluster, [source, target, replica]) = with_replica_of_source(&with_cores(seed, PATIENT));
        move_some_keys(&source, &target, || {
            replica.wait_for_data_of(&source);
            cut_stream(&source);
        });
        source.kill();
        replica.host.set_link_to(target.host, Link { delay_max: Duration::from_millis(200), ..Link::default() });
        replica.must("CLUSTER FAILOVER TAKEOVER");
        assert_hides_nothing(&replica);
    });
}

#[test]
fn a_source_that_restarts_in_a_key_by_key_move_hides_no_write_on_the_target() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, ""));
        let [source, target] = cluster.first();
        fill(&source);
        move_some_keys(&source, &target, || _ = source.must("SAVE"));
        source.restart();
        assert_hides_nothing(&source);
    });
}

fn wait_for_revocation(source: &Node, target: &Node) {
    let question = format!("CLUSTER SYNCSLOTS RECEIPTS {} {} 0", source.id(), source.must("CLUSTER MYSHARDID").text());
    wait_until("the target drops its receipts", || !target.must(&question).text().contains(TAG));
}

/// Seed 0 opens the slot again on the source alone. With seed 1 the target is out of reach at first, and with seed 2 until
/// the source has died.
#[test]
fn a_value_written_after_a_move_was_called_off_survives_a_restart() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[], &format!("{DURABLE} {PATIENT}"));
        let [source, target] = cluster.first();
        fill(&source);
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", [0]), "+OK");
        source.host.set_link_to(target.host, Link { is_down: seed > 0, ..Link::default() });
        let reopen = format!("CLUSTER SETSLOT 0 MIGRATING {}", target.id());
        let replies = source.client().ask_all(&["CLUSTER SETSLOT 0 STABLE", &format!("SET {TAG}0 newer"), &reopen]);
        assert!(replies.iter().all(|reply| *reply == "+OK"));
        if seed == 2 {
            let import = format!("CLUSTER SETSLOT 0 IMPORTING {}", source.id());
            source.kill();
            target.must(&import);
        }
        sleep_ms(500);
        source.host.set_link_to(target.host, Link::default());
        if seed < 2 {
            wait_for_revocation(&source, &target);
        }
        source.restart();
        source.wait_for_log("has receipts for");
        assert_eq!(keys_count(&source), KEYS_COUNT);
    });
}

#[test]
fn a_value_written_on_a_source_that_has_got_no_receipts_survives_its_next_restart() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], "");
        let [source, target] = cluster.first();
        fill(&source);
        source.must("SAVE");
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", [0]), "+OK");
        source.host.set_link_to(target.host, Link { is_down: true, ..Link::default() });
        source.restart();
        source.wait_for_log("has not said which keys it has got");
        source.host.set_link_to(target.host, Link::default());
        wait_until("the source serves its copy", || source.ask(&format!("SET {TAG}0 newer")) == "+OK");
        source.must("SAVE");
        wait_for_revocation(&source, &target);
        source.restart();
        source.wait_for_log("has receipts for");
        assert_eq!(keys_count(&source), KEYS_COUNT);
    });
}

#[test]
fn a_key_that_has_been_moved_back_stays_when_its_source_restarts() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], DURABLE);
        let [source, target] = cluster.first();
        fill(&source);
        open_slot(&source, &target);
        assert_eq!(migrate(&source, &target, "", [0]), "+OK");
        source.must("CLUSTER SETSLOT 0 STABLE");
        assert_eq!(migrate(&target, &source, "", [0]), "+OK");
        source.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", target.id()));
        source.restart();
        source.wait_for_log("has receipts for");
        assert_eq!(keys_count(&source), KEYS_COUNT);
    });
}

#[test]
fn keys_on_their_way_back_stay_on_a_node_that_restarts_without_knowing_of_that_move() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], DURABLE);
        let [first_owner, owner] = cluster.first();
        fill(&first_owner);
        assert_eq!(move_whole(&first_owner, &owner), "success");
        first_owner.must(&format!("CLUSTER SETSLOT 0 IMPORTING {}", owner.id()));
        if seed == 0 {
            owner.must(&format!("CLUSTER SETSLOT 0 MIGRATING {}", first_owner.id()));
        }
        assert_eq!(migrate(&owner, &first_owner, "", [0]), "+OK");
        first_owner.must("CLUSTER SETSLOT 0 STABLE");
        first_owner.restart();
        first_owner.wait_for_log("has receipts for");
        assert_eq!([&first_owner, &owner].map(keys_count), [1, KEYS_COUNT - 1]);
    });
}

#[test]
fn a_slot_moves_although_clients_write_faster_than_its_target_reads() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], PATIENT);
        let [source, target] = cluster.first();
        source.must("CONFIG SET client-output-buffer-limit \"replica 1mb 0 0\"");
        let narrow = Link { delay_max: Duration::from_millis(20), window_bytes: 64 << 10, ..Link::default() };
        source.host.set_link_to(target.host, narrow);
        let mut client = source.client();
        let writer = std::thread::spawn(move || {
            let write = format!("SET {TAG}hot {}", "x".repeat(100_000));
            (0..2000).map(|_| client.ask(&write)).find(|reply| *reply != "+OK")
        });
        assert_eq!(move_whole(&source, &target), "success");
        assert!(writer.join().unwrap().is_some_and(|reply| reply.to_string().starts_with("-MOVED")));
    });
}
