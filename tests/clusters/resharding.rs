//! `slotcore cluster reshard` moves slots key by key while clients write, and something goes wrong.
//!
//! An interrupted MIGRATE leaves a key on both sides, and that key comes back if it is deleted. So clients delete nothing
//! where a move is interrupted, and replicas take over only by order.

use crate::cluster::load::{Load, Random, check_strings};
use crate::cluster::script::{DURABLE, PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, finish_tool, slot_of, start_tool, tool};
use crate::linux::{Link, Process};
use crate::run::simulate;

/// So many of the source's first slots move.
const MOVED_COUNT: u16 = 20;

/// Names of keys in the slots that move.
fn names() -> Vec<String> {
    let tags = (0..).map(|number| format!("{{{number}}}")).filter(|tag| slot_of(tag) < MOVED_COUNT);
    tags.take(12).flat_map(|tag| (0..16).map(move |number| format!("{tag}{number}"))).collect()
}

fn start_reshard(cluster: &Cluster, source: &Node, target: &Node) -> Process {
    let slots = format!("--from {} --to {} --slots {MOVED_COUNT}", source.id(), target.id());
    start_tool(&format!("reshard {} {slots} --key-by-key --pipeline 3 --timeout 1000 --yes", cluster.node(2).address()))
}

fn wait_for_keys(target: &Node, count: u64) {
    let mut client = target.client();
    let has_them = (0..5000).inspect(|_| sleep_ms(1)).any(|_| client.ask("DBSIZE").integer() >= count as i64);
    assert!(has_them, "the keys do not come");
}

fn fix(cluster: &Cluster, options: &str) {
    let entry = cluster.node(2).address();
    assert!(tool(&format!("fix {entry} --cluster-yes {options}")).unwrap().contains("slots covered"));
    cluster.wait_until_settled();
    assert!(tool(&format!("check {entry}")).unwrap().contains("All 16384 slots covered"));
}

#[test]
fn fix_finishes_what_a_killed_node_has_left() {
    simulate(4, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, &format!("{DURABLE} {PATIENT}")));
        let ([source, target], victim) = (cluster.first(), cluster.node(seed as usize % 2));
        let load = Load::of_strings(&cluster, seed, &names(), false);
        let reshard = start_reshard(&cluster, &source, &target);
        load.hurry();
        wait_for_keys(&target, 30);
        // Without `--cluster-replace`, a key that is left on both sides must not change.
        let written = load.stop();
        victim.kill();
        let said = finish_tool(reshard).unwrap_err();
        assert!(said.contains("half moved"), "{said}");
        victim.restart();
        cluster.wait_until_settled();
        fix(&cluster, "");
        check_strings(&cluster, &written);
    });
}

#[test]
fn faults_in_the_middle_of_a_reshard_lose_and_double_nothing() {
    simulate(10, |seed| {
        let cluster = Cluster::joined(3, &[0, 1], &with_cores(seed, &format!("{DURABLE} {PATIENT}")));
        let ([source, target, third], mut random) = (cluster.first(), Random::new(seed));
        let load = Load::of_strings(&cluster, seed, &names(), false);
        let reshard = start_reshard(&cluster, &source, &target);
        wait_for_keys(&target, 1);
        load.hurry();
        wait_for_keys(&target, 5 + random.below(40));
        match seed as usize % 10 {
            index @ (0 | 1 | 3 | 4) => cluster.node(index).restart(),
            2 => drop(finish_tool(start_reshard(&cluster, &third, &target))),
            5 => cluster.node(3).take_over(),
            6 => cluster.node(4).take_over(),
            7 => {
                source.host.set_link_to(target.host, Link { is_down: true, ..Link::default() });
                sleep_ms(500 + random.below(1500));
                source.host.set_link_to(target.host, Link::default());
            }
            8 => {
                target.must("CONFIG SET maxmemory 1");
                sleep_ms(random.below(500));
                target.must("CONFIG SET maxmemory 0");
            }
            _ => {
                for _ in 0..3 {
                    cluster.nodes()[1..].iter().for_each(|node| source.host.reset_connections_with(node.host));
                    cluster.nodes()[2..].iter().for_each(|node| target.host.reset_connections_with(node.host));
                    sleep_ms(random.below(100));
                }
            }
        }
        let _ = finish_tool(reshard);
        cluster.wait_until_settled();
        load.hurry();
        fix(&cluster, "--cluster-replace");
        check_strings(&cluster, &load.stop());
    });
}

#[test]
fn slots_that_are_under_way_are_not_given_away_twice() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, ""));
        let [source, target, third] = cluster.first();
        let load = Load::of_strings(&cluster, seed, &names(), true);
        let first = start_reshard(&cluster, &source, &target);
        wait_for_keys(&target, 1);
        first.pause();
        for other in [&target, &third] {
            let said = finish_tool(start_reshard(&cluster, &source, other)).unwrap_err();
            let reasons = ["migrating", "importing", "another 'slotcore cluster'"];
            assert!(reasons.iter().any(|reason| said.contains(reason)), "{said}");
        }
        load.hurry();
        first.resume();
        finish_tool(first).unwrap();
        cluster.wait_until_settled();
        check_strings(&cluster, &load.stop());
    });
}

#[test]
fn a_source_that_has_joined_another_shard_does_not_end_a_move() {
    simulate(6, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, PATIENT));
        let [source, target, third, replica] = cluster.first();
        let slots = format!("--from {} --to {} --slots 1", source.id(), target.id());
        (0..200).for_each(|number| drop(source.must(&format!("SET {{06S}}key{number} value"))));
        let reshard = start_tool(&format!("reshard {} {slots} --key-by-key --pipeline 1 --yes", third.address()));
        wait_for_keys(&target, 1);
        reshard.pause();
        replica.take_over();
        source.wait_for_data_of(&replica);
        source.must(&format!("CLUSTER REPLICATE {}", third.id()));
        source.wait_for_data_of(&third);
        reshard.resume();
        assert!(finish_tool(reshard).unwrap_err().contains("half moved"));
        fix(&cluster, "");
        assert!((0..200).all(|number| target.ask(&format!("EXISTS {{06S}}key{number}")) == ":1"));
    });
}
