//! The copy with the most data leads, as the offsets in files and the shard map show it.

use std::time::Duration;

use crate::cluster::group::GROUP_PORT;
use crate::cluster::script::{PATIENT, sleep_ms, with_cores};
use crate::cluster::{Client, Cluster, Node, wait_until};
use crate::linux::{Disk, Link};
use crate::run::simulate;

/// A key of the first of three shards.
const COUNTER: &str = "{b}count";

fn count_up(primary: &Node, count: usize) {
    (0..count).for_each(|_| _ = primary.must(&format!("INCR {COUNTER}")));
}

fn wait_for_count(node: &Node, count: &str) {
    wait_until(&format!("{node} serves"), || node.is_primary() && !node.ask(&format!("GET {COUNTER}")).is_error());
    assert_eq!(node.must(&format!("GET {COUNTER}")).text(), count);
}

fn cut(one: &Node, other: &Node, is_down: bool) {
    one.host.set_link_to(other.host, Link { is_down, ..Link::default() });
    other.host.set_link_to(one.host, Link { is_down, ..Link::default() });
}

/// Ends the link of a replica, and keeps it from coming back while the primary runs.
fn starve(replica: &Node) {
    replica.must("CONFIG SET masteruser nobody masterauth wrong");
    replica.must("CLIENT KILL TYPE master");
}

#[test]
fn a_rebooted_primary_gives_way_only_to_a_replica_beyond_its_files() {
    simulate(6, |seed| {
        let options = with_cores(seed, &format!("{PATIENT} --appendonly yes"));
        let [primary, _, _, replica] = Cluster::joined(3, &[0], &options).first();
        count_up(&primary, 5);
        replica.wait_for_data_of(&primary);
        starve(&replica);
        count_up(&primary, 20);
        if seed % 2 == 0 {
            primary.must("BGREWRITEAOF");
        }
        sleep_ms(3500);
        primary.lose_power();
        primary.restart();
        wait_for_count(&primary, "25");

        replica.must("CONFIG SET masteruser \"\" masterauth \"\"");
        replica.wait_for_data_of(&primary);
        count_up(&primary, 20);
        replica.wait_for_data_of(&primary);
        primary.lose_power();
        primary.restart();
        wait_until("a node serves", || {
            [&primary, &replica].iter().any(|node| node.ask(&format!("GET {COUNTER}")) == "'45'")
        });
    });
}

#[test]
fn a_crashed_replica_with_more_data_is_preferred_to_one_that_has_stayed_up() {
    simulate(6, |seed| {
        let [primary, _, _, stale, crashed] =
            Cluster::joined(3, &[0, 0], &with_cores(seed, "--appendonly yes")).first();
        count_up(&primary, 5);
        stale.wait_for_data_of(&primary);
        starve(&stale);
        count_up(&primary, 20);
        sleep_ms(2500);
        crashed.kill();
        primary.kill();
        crashed.restart();
        wait_for_count(&crashed, "25");
    });
}

#[test]
fn replicas_that_have_stopped_before_their_primary_wait_for_it() {
    simulate(3, |seed| {
        let group = Cluster::group(3, 0, &with_cores(seed, "--appendonly yes --cluster-node-timeout 5000"));
        let primary = group.wait_for_group();
        let replicas: Vec<Node> = group.nodes().into_iter().filter(|node| *node != primary).collect();
        count_up(&primary, 5);
        replicas.iter().for_each(|replica| replica.wait_for_data_of(&primary));
        replicas.iter().for_each(Node::shut_down);
        count_up(&primary, 20);
        primary.shut_down();
        replicas.iter().for_each(Node::restart);
        sleep_ms(20_000);
        primary.restart();
        assert_eq!(group.wait_for_group().must(&format!("GET {COUNTER}")).text(), "25");
    });
}

#[test]
fn a_replaced_primary_counts_the_writes_that_it_discards() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, "--appendonly yes"));
        let [primary, second, third, replica] = cluster.first();
        count_up(&primary, 5);
        replica.wait_for_data_of(&primary);
        [&second, &third, &replica].iter().for_each(|other| cut(&primary, other, true));
        count_up(&primary, 10);
        wait_for_count(&replica, "5");
        if seed == 1 {
            primary.restart();
        }
        [&second, &third, &replica].iter().for_each(|other| cut(&primary, other, false));
        primary.wait_for_log("This node has discarded at least");
        // An INCR has 28 bytes. A PING may stand among them.
        assert!(["280", "294"].contains(&&*primary.info("repl_discarded_write_bytes")));
        primary.wait_for_data_of(&replica);
        primary.take_over();
        replica.wait_for_data_of(&primary);
        assert_eq!(replica.info("repl_discarded_write_bytes"), "0");
    });
}

#[test]
fn keys_that_a_replaced_primary_has_expired_count_as_no_loss() {
    simulate(3, |seed| {
        let [primary, second, third, replica] = Cluster::joined(3, &[0], &with_cores(seed, "")).first();
        count_up(&primary, 5);
        primary.must("SET {b}brief 1 PX 300");
        primary.client().check(&[("SET {b}last 1", "+OK"), ("WAIT 1 0", ":1")]);
        [&second, &third, &replica].iter().for_each(|other| cut(&primary, other, true));
        wait_for_count(&replica, "5");
        assert_eq!(primary.info("expired_keys"), "1");
        [&second, &third, &replica].iter().for_each(|other| cut(&primary, other, false));
        wait_until("it has synchronised", || primary.field("INFO", "master_link_status").as_deref() == Some("up"));
        assert_eq!(primary.info("repl_discarded_write_bytes"), "0");
    });
}

/// A shard in sync mode whose only replica has stopped, and has left the set.
fn without_replica(seed: u64, options: &str) -> [Node; 2] {
    let options = with_cores(seed, &format!("--appendonly yes --replication-mode sync {options}"));
    let [primary, _, _, replica] = Cluster::joined(3, &[0], &options).first();
    wait_until("the replica is a member", || {
        primary.info("sync_set_size") == "2" && primary.info("sync_state") == "on"
    });
    count_up(&primary, 5);
    sleep_ms(300);
    replica.shut_down();
    wait_until("the replica has left", || primary.info("sync_set_size") == "1");
    sleep_ms(5000);
    assert_eq!(primary.must(&format!("GET {COUNTER}")).text(), "5");
    [primary, replica]
}

#[test]
fn a_replica_outside_of_the_set_leads_if_it_has_missed_no_write() {
    simulate(4, |seed| {
        let [primary, replica] = without_replica(seed, ["", "--min-replicas-to-write 1"][seed as usize % 2]);
        assert!(seed % 2 == 0 || primary.refuses(&format!("INCR {COUNTER}"), "NOREPLICAS"));
        primary.kill();
        replica.restart();
        wait_for_count(&replica, "5");
    });
}

#[test]
fn one_acknowledged_write_ends_that() {
    simulate(4, |seed| {
        let [primary, replica] = without_replica(seed, ["", "--min-replicas-to-write 1"][seed as usize % 2]);
        primary.must("CONFIG SET min-replicas-to-write 0");
        wait_until("a write is taken", || !primary.ask(&format!("SET {COUNTER} 6")).is_error());
        primary.kill();
        replica.restart();
        sleep_ms(15_000);
        assert!(!replica.is_primary());
        primary.restart();
        wait_for_count(&primary, "6");
    });
}

#[test]
fn a_replica_that_returns_takes_over_from_a_primary_whose_disk_is_full() {
    simulate(3, |seed| {
        let [primary, _, _, replica] = Cluster::joined(3, &[0], &with_cores(seed, "--appendonly yes")).first();
        replica.kill();
        count_up(&primary, 5);
        primary.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        wait_until("writes are refused", || primary.refuses("SET {b}other 1", "MISCONF"));
        replica.restart();
        wait_for_count(&replica, "5");
    });
}

#[test]
fn a_primary_serves_at_once_after_a_command_that_was_shorter_than_the_node_timeout() {
    simulate(3, |seed| {
        let [primary] = Cluster::joined(3, &[0], &with_cores(seed, "--cluster-node-timeout 5000")).first();
        let replies = primary.client().ask_all(&["DEBUG SLEEP 4.2", &format!("INCR {COUNTER}")]);
        assert_eq!(replies[1], ":1");
        count_up(&primary, 3);
    });
}

// ---- the users of a group --------------------------------------------------------------------------------------------

const USERS: &str = "--appendonly yes --user old on >word +@all";

fn through(member: &Node) -> Client {
    member.client_at(GROUP_PORT, Duration::from_secs(10)).unwrap()
}

fn logs_in(member: &Node, user: &str) -> bool {
    !member.ask(&format!("AUTH {user} word")).is_error()
}

#[test]
fn changed_users_outlast_a_restart_of_all_members_and_reach_a_new_one() {
    simulate(3, |seed| {
        let group = Cluster::group(3, 0, &with_cores(seed, USERS));
        through(&group.node(0)).check(&[("ACL DELUSER old", ":1"), ("ACL SETUSER new on >word +@all", "+OK")]);
        wait_until("all have the change", || group.nodes().iter().all(|member| logs_in(member, "new")));
        sleep_ms(100);
        group.nodes().iter().for_each(Node::kill);
        for member in group.nodes() {
            member.restart();
            assert_eq!([logs_in(&member, "old"), logs_in(&member, "new")], [false, true]);
        }
        let primary = group.wait_for_group();
        let fresh = group.nodes().into_iter().find(|member| *member != primary).unwrap();
        fresh.kill();
        fresh.host.run(|| std::fs::remove_file("/data/appendonlydir/appendonly.aof.manifest").unwrap());
        fresh.host.run(|| std::fs::remove_file("/data/nodes.conf").unwrap());
        fresh.restart();
        wait_until("the new member has the change", || logs_in(&fresh, "new") && !logs_in(&fresh, "old"));
    });
}

#[test]
fn a_member_that_has_missed_a_deletion_learns_of_it_without_a_primary() {
    simulate(3, |seed| {
        let group = Cluster::group(3, 1, &with_cores(seed, USERS));
        let (primary, witness) = (group.wait_for_group(), group.node(2));
        let absent = group.node(usize::from(primary == group.node(0)));
        absent.kill();
        through(&primary).check(&[("ACL DELUSER old", ":1")]);
        wait_until("the witness knows", || !logs_in(&witness, "old"));
        primary.kill();
        absent.restart();
        wait_until("the member knows", || !logs_in(&absent, "old"));
    });
}

#[test]
fn a_new_requirepass_holds_for_a_default_user_of_the_group() {
    simulate(2, |seed| {
        let group = Cluster::group(3, 0, &with_cores(seed, USERS));
        let primary = group.wait_for_group();
        through(&primary).check(&[("ACL SETUSER default -lolwut", "+OK")]);
        let mut operator = primary.client();
        operator.check(&[("CONFIG SET requirepass word", "+OK"), ("ACL SETUSER old -get", "+OK")]);
        for member in group.nodes() {
            wait_until("it wants the password", || member.refuses("GET a", "NOAUTH"));
            assert!(logs_in(&member, "default"));
        }
    });
}
