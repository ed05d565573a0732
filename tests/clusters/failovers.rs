//! Failovers that a node does not hear of, or that a crash follows.

use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Cluster, Node, wait_until};
use crate::linux::{self, Link};
use crate::run::simulate;

/// A write to slot 0, which the first primary has.
const WRITE: &str = "INCR {06S}";

fn set_links(node: &Node, others: &[Node], is_down: bool) {
    for other in others {
        node.host.set_link_to(other.host, Link { is_down, ..Link::default() });
        other.host.set_link_to(node.host, Link { is_down, ..Link::default() });
    }
}

/// Orders a manual failover, and returns when the replica is about to ask for votes.
fn begin_failover(replica: &Node) {
    let mut client = replica.client();
    client.send(&["CLUSTER FAILOVER"]).unwrap();
    linux::wait_for_line(Duration::from_secs(5), |line| line.text.contains("manual failover can start")).unwrap();
}

#[test]
fn a_primary_that_is_cut_off_during_a_manual_failover_takes_no_more_writes() {
    simulate(2, |seed| {
        let options = "--cluster-node-timeout 15000 --cluster-manual-failover-timeout 1000";
        let cluster = Cluster::create(3, 1, &format!("--cores 2 --active-cores all {options}"));
        let primary = cluster.node(0);
        let replica = cluster.replica_of(&primary);
        begin_failover(&replica);
        set_links(&primary, &cluster.nodes()[1..], true);
        primary.process().pause();
        sleep(Duration::from_secs(5 * seed));
        primary.process().resume();
        assert_eq!(primary.ask(WRITE), "-CLUSTERDOWN The cluster is down");
        assert_eq!(replica.ask(WRITE), ":1");
        set_links(&primary, &cluster.nodes()[1..], false);
        cluster.wait_until_settled();
        assert_eq!(replica.ask(WRITE), ":2");
    });
}

#[test]
fn a_primary_whose_replica_is_lost_during_a_manual_failover_goes_on_after_the_timeout() {
    simulate(2, |_| {
        let cluster = Cluster::create(3, 1, "--cluster-node-timeout 15000");
        let primary = cluster.node(0);
        let replica = cluster.replica_of(&primary);
        begin_failover(&replica);
        replica.lose_power();
        let began = linux::now();
        assert_eq!(primary.ask(WRITE), ":1");
        assert!((4900..5400).contains(&(linux::now() - began).as_millis()));
    });
}

#[test]
fn a_replica_that_has_won_unheard_does_not_take_the_slots_when_it_returns() {
    simulate(3, |_| {
        let cluster = Cluster::create(3, 1, "--appendonly yes");
        let primary = cluster.node(0);
        let replica = cluster.replica_of(&primary);
        begin_failover(&replica);
        linux::wait_for_line(Duration::from_secs(1), |line| line.text.contains("Enough votes")).unwrap();
        set_links(&replica, &cluster.nodes(), true);
        wait_until("the replica has saved its new role", || replica.is_primary());
        replica.lose_power();
        assert_eq!(primary.ask(WRITE), ":1");
        set_links(&replica, &cluster.nodes(), false);
        replica.start();
        cluster.wait_until_settled();
        assert_eq!(primary.ask(WRITE), ":2");
    });
}

#[test]
fn the_later_of_two_takeovers_wins_although_its_primary_has_not_seen_it_as_a_replica() {
    simulate(4, |seed| {
        let cluster = Cluster::create(3, 1, "--cluster-node-timeout 5000 --cluster-ping-interval 100");
        let first = cluster.node(0);
        let second = cluster.replica_of(&first);
        set_links(&first, std::slice::from_ref(&second), true);
        assert_eq!(second.ask("CLUSTER FAILOVER TAKEOVER"), "+OK");
        wait_until("the others tell the old primary", || !first.is_primary());
        assert_eq!(first.ask("CLUSTER FAILOVER TAKEOVER"), "+OK");
        // In the other seeds, only third nodes tell of it.
        if seed % 2 == 0 {
            first.host.reset_connections_with(second.host);
            set_links(&first, std::slice::from_ref(&second), false);
        }
        sleep(Duration::from_secs(2));
        assert!(first.is_primary() && !second.is_primary());
    });
}

#[test]
fn a_manual_failover_leaves_no_write_only_on_the_old_primarys_disk() {
    simulate(4, |_| {
        let cluster = Cluster::create(3, 1, "--cores 2 --active-cores all --appendonly yes --appendfsync no");
        let replica = cluster.replica_of(&cluster.node(0));
        sleep(Duration::from_secs(1));
        (0..20).for_each(|_| _ = cluster.node(0).ask(WRITE));
        begin_failover(&replica);
        wait_until("the replica takes over", || replica.is_primary());
        replica.lose_power();
        replica.start();
        cluster.wait_until_settled();
        assert_eq!(cluster.primary_of(0).ask(WRITE), ":21");
    });
}

#[test]
fn a_repeated_manual_failover_does_not_count_on_the_pause_of_the_first() {
    simulate(12, |_| {
        let cluster = Cluster::create(3, 1, "--cluster-node-timeout 2000 --cluster-manual-failover-timeout 2000");
        let primary = cluster.node(0);
        let replica = cluster.replica_of(&primary);
        let (mut administrator, mut writer) = (replica.client(), primary.client());
        administrator.ask("PING");
        begin_failover(&replica);
        replica.process().pause();
        administrator.send(&["CLUSTER FAILOVER"]).unwrap();
        sleep(Duration::from_secs(6));
        primary.client().ask_all(&["DEBUG CHANGE-REPL-ID", "CLIENT KILL TYPE replica"]);
        replica.process().resume();
        let mut acknowledged_count = 0;
        for _ in 0..600 {
            acknowledged_count += i64::from(!writer.ask(WRITE).is_error());
            sleep(Duration::from_millis(1));
        }
        cluster.wait_until_settled();
        assert_eq!(cluster.primary_of(0).ask(WRITE).integer(), acknowledged_count + 1);
    });
}

#[test]
fn a_move_returns_to_its_first_target_if_the_successor_dies_unheard() {
    simulate(1, |_| {
        let cluster = Cluster::unjoined(5, "");
        cluster.join_with(&[Some(0..=5460), Some(5461..=10922), Some(10923..=16383), None], &[3]);
        let [source, _, _, target, heir] = cluster.first();
        source.must("SET b value");
        target.must(&format!("CLUSTER SETSLOT 3300 IMPORTING {}", source.id()));
        source.must(&format!("CLUSTER SETSLOT 3300 MIGRATING {}", target.id()));
        source.must(&format!("MIGRATE {} 7000 b 0 1000", target.host.ip()));
        heir.wait_for_data_of(&target);
        let set_links = |is_down: bool| {
            for other in cluster.nodes().iter().filter(|other| **other != target) {
                other.host.set_link_to(target.host, Link { is_down, ..Link::default() });
            }
        };
        let asks = |node: &Node| source.ask("GET b").to_string() == format!("-ASK 3300 {}", node.address());
        set_links(true);
        heir.must("CLUSTER FAILOVER TAKEOVER");
        wait_until("the source redirects to the successor", || asks(&heir));
        heir.lose_power();
        set_links(false);
        wait_until("the source redirects to the first target", || asks(&target));
        target.client().check(&[("ASKING", "+OK"), ("GET b", "'value'")]);
    });
}
