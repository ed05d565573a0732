//! A node that leaves its cluster redirects its clients to the end, and copies no data on its way out.

use std::time::{Duration, Instant};

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, PORT, eventually, slot_of, tool, wait_until};
use crate::run::simulate;

/// One key in each quarter of the slots.
const KEYS: [&str; 4] = ["b", "c", "d", "a"];
const NOT_SERVED: &str = "-CLUSTERDOWN Hash slot not served";

fn has_left(node: &Node) -> bool {
    node.view().is_some_and(|view| view.len() == 1)
}

fn moved(key: &str, owner: &Node) -> String {
    format!("-MOVED {} {}", slot_of(key), owner.address())
}

/// The full synchronisations that the nodes have served.
fn full_syncs_count(nodes: &[Node]) -> u64 {
    nodes.iter().map(|node| node.info("sync_full").parse::<u64>().unwrap()).sum()
}

/// Four shards that resize by themselves, each with one synchronised replica. Returns each primary with its replica.
fn four_shards(seed: u64) -> (Cluster, [[Node; 2]; 4]) {
    let hosts: Vec<String> = (1..=8).map(|number| format!("10.0.1.{number}:{PORT}")).collect();
    let options = format!("--cluster-discovery hosts:{} --cluster-discovery-resize yes", hosts.join(","));
    let cluster = Cluster::unjoined(8, &with_cores(seed, &options));
    eventually(Duration::from_secs(60), || {
        cluster.settled()?;
        let replicas_count = cluster.nodes().iter().filter(|node| !node.is_primary()).count();
        (replicas_count == 4).then_some(()).ok_or_else(|| format!("there are {replicas_count} replicas"))
    });
    let shards = KEYS.map(|key| {
        let primary = cluster.primary_of(slot_of(key));
        let replica = cluster.replica_of(&primary);
        primary.must(&format!("SET {key} 1"));
        replica.wait_for_data_of(&primary);
        [primary, replica]
    });
    (cluster, shards)
}

/// Lets two nodes leave, as `slotcore leave` does, while a client of each writes. Returns the number of full
/// synchronisations that this took.
fn shrink(cluster: &Cluster, leaving: [&Node; 2]) -> u64 {
    let nodes = cluster.nodes();
    let before = full_syncs_count(&nodes);
    let mut clients = leaving.map(Node::client);
    for node in leaving {
        node.must("CONFIG SET cluster-discovery-leaving yes");
    }
    let begun = Instant::now();
    while !leaving.into_iter().all(has_left) {
        assert!(begun.elapsed() < Duration::from_secs(120), "the nodes do not leave");
        for client in &mut clients {
            for reply in client.ask_all(&KEYS.map(|key| format!("SET {key} 1"))) {
                assert!(reply == "+OK" || reply.to_string().starts_with("-MOVED "), "{reply}");
            }
        }
        sleep_ms(200);
    }
    leaving.into_iter().for_each(Node::dismiss);
    cluster.wait_until_settled();
    for key in KEYS {
        let owner = cluster.primary_of(slot_of(key));
        assert_eq!(owner.ask(&format!("GET {key}")), "'1'");
        for client in &mut clients {
            let reply = client.ask(&format!("GET {key}")).to_string();
            assert!(reply.starts_with(&format!("-MOVED {} ", slot_of(key))), "{reply}");
        }
    }
    full_syncs_count(&nodes) - before
}

#[test]
fn a_shard_leaves_without_a_full_synchronisation() {
    simulate(1, |seed| {
        let (cluster, [[primary, replica], ..]) = four_shards(seed);
        assert_eq!(shrink(&cluster, [&primary, &replica]), 0);
    });
}

#[test]
fn only_the_node_that_fills_a_vacancy_synchronises() {
    simulate(2, |seed| {
        let (cluster, [first, second, ..]) = four_shards(seed);
        // Two primaries or two replicas leave. One of their shards goes, and its other node moves to the other shard.
        let role = usize::from(seed % 2 == 1);
        assert_eq!(shrink(&cluster, [&first[role], &second[role]]), 1);
    });
}

#[test]
fn a_deleted_node_redirects_until_it_is_used_again() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[0, 0, 0], &with_cores(seed, ""));
        let [primary, other, _, one, two, three] = cluster.first();
        primary.must("SET b 1");
        for node in [&one, &two, &three] {
            node.wait_for_data_of(&primary);
            let mut reader = node.client();
            reader.check(&[("READONLY", "+OK"), ("GET b", "'1'")]);
            let mut waiter = node.client();
            waiter.send(&["READONLY", "XREAD BLOCK 0 STREAMS {b}stream $"]).unwrap();
            assert_eq!(waiter.receive().unwrap(), "+OK");
            wait_until("the client waits", || node.info("blocked_clients") == "1");
            tool(&format!("del-node {} {}", primary.address(), node.id())).unwrap();
            assert!(has_left(node));
            assert_eq!(waiter.receive().unwrap().to_string(), moved("b", &primary));
            reader.check(&[
                ("GET b", &moved("b", &primary)),
                ("SET c 1", &moved("c", &other)),
                ("SPUBLISH b 1", &moved("b", &primary)),
                ("DBSIZE", ":0"),
            ]);
        }
        sleep_ms(5000);
        one.client().check(&[
            ("GET b", &moved("b", &primary)),
            ("CLUSTER RESET REDIRECT", "+OK"),
            ("GET b", &moved("b", &primary)),
            ("CLUSTER RESET FIRM REDIRECT", "-ERR syntax error"),
            ("CLUSTER RESET", "+OK"),
            ("GET b", NOT_SERVED),
        ]);
        two.client().check(&[("CLUSTER ADDSLOTS 0", "+OK"), ("GET b", NOT_SERVED)]);
        three.must(&format!("CLUSTER MEET {} {PORT}", one.host.ip()));
        wait_until("a node that has met another redirects no more", || three.ask("GET b") == NOT_SERVED);
    });
}
