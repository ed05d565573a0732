//! More whole nodes than one machine could run.

use std::thread::sleep;
use std::time::Duration;

use crate::cluster::{Cluster, Node, eventually, slot_of, tool};
use crate::linux;
use crate::run::simulate;

const SHARDS_COUNT: usize = 50;
const KEYS_COUNT: usize = 500;
const LIMIT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "some minutes; with SLOTCORE_SIM_SEED, its log has figures"]
fn a_hundred_nodes_fail_over_and_reshard() {
    simulate(1, |_| {
        linux::set_reading_time(Duration::from_nanos(20));
        let cluster = Cluster::create(SHARDS_COUNT, 1, "--cluster-node-timeout 15000");
        let nodes = cluster.nodes();
        for_each_key(&cluster, |key, owner| assert_eq!(owner.ask(&format!("SET {key} {key}")), "+OK"));

        let (quiet, sent_bytes) =
            (Duration::from_secs(30), || nodes.iter().map(|node| node.host.sent_bytes()).sum::<u64>());
        sleep(quiet);
        let before_bytes = sent_bytes();
        sleep(quiet);
        let rate = (sent_bytes() - before_bytes) / nodes.len() as u64 / quiet.as_secs();
        linux::note(format_args!("Figure: an idle node sends {rate} bytes a second"));

        let primary = cluster.primary_of(0);
        let replica = cluster.replica_of(&primary);
        primary.lose_power();
        linux::note(format_args!(
            "Figure: all agree {:.2?} after a primary has lost power",
            time_until_owner(&nodes, &replica)
        ));
        primary.start();
        eventually(LIMIT, || cluster.settled());

        let target = cluster.primary_of(10_000);
        let slots = format!("--cluster-from {} --cluster-to {} --cluster-slots 200", replica.id(), target.id());
        tool(&format!("reshard {} {slots} --cluster-yes", target.address())).unwrap();
        eventually(LIMIT, || cluster.settled());
        assert!(cluster.primary_of(0) == target);
        for_each_key(&cluster, |key, owner| assert_eq!(owner.ask(&format!("GET {key}")).text(), key));
    });
}

fn for_each_key(cluster: &Cluster, work: impl Fn(&str, &Node)) {
    let roles = cluster.roles();
    for key in (0..KEYS_COUNT).map(|number| format!("key:{number}")) {
        work(&key, &roles.iter().find(|(_, myself)| myself.has_slot(slot_of(&key))).expect("an owner").0);
    }
}

/// How long it takes until every node that runs redirects requests for slot 0 to `owner`.
fn time_until_owner(nodes: &[Node], owner: &Node) -> Duration {
    let (began, redirection) = (linux::now(), format!("-MOVED 0 {}", owner.address()));
    for node in nodes.iter().filter(|node| node.is_running() && *node != owner) {
        let mut client = node.client();
        // The empty key is in slot 0.
        while client.ask("GET \"\"") != redirection.as_str() {
            assert!(linux::now() - began < LIMIT, "{node} does not learn of {owner}");
            sleep(Duration::from_millis(10));
        }
    }
    linux::now() - began
}
