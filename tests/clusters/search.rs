//! Search in a cluster: each hit comes once while slots move and primaries fail, and all nodes get the same definitions.

mod cursors;
mod load;
mod moments;

use std::time::Duration;

use load::{CREATE, DOCS_COUNT, Load, TAGS, check_filled, fill, key_of, slot_of_tag};

use crate::cluster::load::Random;
use crate::cluster::script::{DURABLE, PATIENT, sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, PORT, Value, eventually, wait_until};
use crate::linux::{self, Link};
use crate::run::simulate;
use crate::sync_mode::wait_for;

/// A cluster with the index and its documents.
fn filled(followed: &[usize], options: &str) -> Cluster {
    let cluster = Cluster::joined(3, followed, options);
    cluster.node(0).must(CREATE);
    fill(&cluster);
    cluster
}

fn primaries(cluster: &Cluster) -> Vec<Node> {
    cluster.nodes().into_iter().filter(Node::is_primary).collect()
}

fn open_slot(slot: u16, source: &Node, target: &Node) {
    target.must(&format!("CLUSTER SETSLOT {slot} IMPORTING {}", source.id()));
    source.must(&format!("CLUSTER SETSLOT {slot} MIGRATING {}", target.id()));
}

/// Moves some keys of an open slot. Returns false if it has none.
fn move_keys(slot: u16, source: &Node, target: &Node, count: usize) -> bool {
    let keys: Vec<String> =
        source.must(&format!("CLUSTER GETKEYSINSLOT {slot} {count}")).items().iter().map(Value::text).collect();
    if !keys.is_empty() {
        source.must(&format!("MIGRATE {} {PORT} \"\" 0 5000 KEYS {}", target.host.ip(), keys.join(" ")));
    }
    !keys.is_empty()
}

/// Moves a slot with documents to another primary, as a whole or key by key.
fn move_slot(cluster: &Cluster, load: &Load, random: &mut Random, is_atomic: bool) {
    let slot = slot_of_tag(random.index(TAGS.len()));
    let source = cluster.primary_of(slot);
    let others: Vec<Node> = primaries(cluster).into_iter().filter(|node| *node != source).collect();
    let target = &others[random.index(others.len())];
    let id = target.id();
    linux::note(format_args!("slot {slot} moves from {source} to {target}"));
    load.hurry();
    if is_atomic {
        source.must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {id}"));
        let mut client = source.client();
        let count = format!("CLUSTER COUNTKEYSINSLOT {slot}");
        for _ in (0..200).take_while(|_| client.ask(&count) != ":0") {
            load.hurry();
            sleep_ms(2);
        }
    } else {
        open_slot(slot, &source, target);
        while move_keys(slot, &source, target, 4) {
            load.hurry();
        }
        [target, &source].into_iter().for_each(|node| _ = node.must(&format!("CLUSTER SETSLOT {slot} NODE {id}")));
    }
    wait_until("the slot has moved", || target.myself().is_some_and(|myself| myself.has_slot(slot)));
    cluster.wait_until_settled();
}

/// Replaces a primary: by order, or after it has failed.
fn fail_over(cluster: &Cluster, load: &Load, random: &mut Random, is_ordered: bool) {
    let primary = primaries(cluster).swap_remove(random.index(3));
    let replica = cluster.replica_of(&primary);
    load.hurry();
    if is_ordered {
        replica.must("CLUSTER FAILOVER");
        for _ in (0..200).take_while(|_| !replica.is_primary()) {
            load.hurry();
            sleep_ms(2);
        }
        wait_until("the replica takes over", || replica.is_primary());
    } else {
        load.without(&primary, || {
            sleep_ms(random.below(3));
            if random.chance(50) {
                primary.kill()
            } else {
                primary.lose_power()
            }
            wait_until("the replica takes over", || replica.is_primary());
            load.hurry();
            primary.restart();
            cluster.wait_until_settled();
        });
        // For two seconds after its start, a node gives no slot away.
        sleep_ms(2100);
    }
}

/// Five rounds of four moves and one failover. Without sync mode, every other move is key by key, and no primary fails.
fn move_and_fail_over(seed: u64, is_sync: bool) {
    let cluster = filled(&[0, 1, 2], &with_cores(seed, if is_sync { "--replication-mode sync" } else { "" }));
    let wait_for_copies = || {
        cluster.wait_until_settled();
        primaries(&cluster).iter().filter(|_| is_sync).for_each(|primary| wait_for(primary, "sync_set_size", "2"));
    };
    wait_for_copies();
    // Time passes while a core works, so its scans take several slices.
    linux::set_reading_time(Duration::from_micros(2 + seed % 2 * 18));
    let load = Load::start(&cluster, seed);
    let mut random = Random::new(seed);
    for round in 0..5 {
        (0..4).for_each(|step| move_slot(&cluster, &load, &mut random, is_sync || step % 2 == 0));
        fail_over(&cluster, &load, &mut random, !is_sync || round % 2 == 1);
        wait_for_copies();
    }
    let checked_count = load.stop();
    linux::note(format_args!("{checked_count} replies were compared"));
    assert!(checked_count >= 300, "{checked_count}");
}

#[test]
fn in_sync_mode_no_hit_is_missing_or_doubled_through_20_moves_and_5_failovers() {
    simulate(2, |seed| move_and_fail_over(seed, true));
}

/// Sync mode refuses such moves.
#[test]
fn no_hit_is_missing_or_doubled_while_slots_move_key_by_key() {
    simulate(2, |seed| move_and_fail_over(seed, false));
}

#[test]
fn queries_that_are_under_way_outlast_a_failover_by_order() {
    simulate(3, |seed| {
        let cluster = filled(&[0, 0], &with_cores(seed, PATIENT));
        let [primary, second, slow, successor, replica] = cluster.first();
        cluster.nodes().iter().for_each(check_filled);
        slow.process().pause();
        // The words are counted first, so the documents are asked for after the failover.
        let clients = [&primary, &second, &successor, &replica].map(|node| {
            let mut client = node.client();
            client.send(&["FT.SEARCH docs hello NOCONTENT LIMIT 0 100"]).unwrap();
            client
        });
        successor.take_over();
        sleep_ms(1000);
        slow.process().resume();
        for mut client in clients {
            let reply = client.receive().unwrap();
            assert_eq!(reply.items()[0].integer(), DOCS_COUNT as i64);
            assert_eq!(reply.items().len(), 1 + DOCS_COUNT);
        }
    });
}

#[test]
fn a_slot_that_is_left_open_does_not_stop_queries() {
    simulate(2, |seed| {
        let cluster = filled(&[], &with_cores(seed, ""));
        let [source, target, third] = cluster.first();
        // Only one side knows of each of these two moves.
        target.must(&format!("CLUSTER SETSLOT {} MIGRATING {}", slot_of_tag(1), third.id()));
        source.must(&format!("CLUSTER SETSLOT {} IMPORTING {}", slot_of_tag(2), third.id()));
        open_slot(slot_of_tag(0), &source, &target);
        move_keys(slot_of_tag(0), &source, &target, 4);
        // One key is on both sides.
        let key = source.must(&format!("CLUSTER GETKEYSINSLOT {} 1", slot_of_tag(0))).items()[0].text();
        source.must(&format!("MIGRATE {} {PORT} {key} 0 5000 COPY", target.host.ip()));
        cluster.nodes().iter().for_each(check_filled);
    });
}

/// Adds a primary without slots.
fn add_primary(cluster: &Cluster) -> Node {
    let new = cluster.start_node_with("");
    cluster.node(0).must(&format!("CLUSTER MEET {} {PORT}", new.host.ip()));
    cluster.wait_until_settled();
    new
}

#[test]
fn a_failed_node_with_the_first_keys_of_its_first_slot_is_named() {
    simulate(1, |_| {
        let cluster = filled(&[], "");
        let source = cluster.node(0);
        let new = add_primary(&cluster);
        let id = new.id();
        open_slot(slot_of_tag(0), &source, &new);
        move_keys(slot_of_tag(0), &source, &new, 4);
        check_filled(&source);
        new.kill();
        sleep_ms(3000);
        let reply = source.ask("FT.SEARCH docs * LIMIT 0 0");
        assert!(reply.to_string().starts_with("-CLUSTERDOWN") && reply.to_string().contains(&id), "{reply}");
    });
}

#[test]
fn a_new_primary_has_the_definitions_before_its_first_slot() {
    simulate(2, |seed| {
        let cluster = filled(&[], &with_cores(seed, ""));
        let new = add_primary(&cluster);
        sleep_ms(200);
        isolate(&cluster, &new, true);
        assert_eq!(new.ask("FT._LIST"), "['docs']");
        isolate(&cluster, &new, false);
        cluster.wait_until_settled();
        let slot = slot_of_tag(0);
        cluster.node(0).must(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", new.id()));
        wait_until("the slot moves", || new.myself().is_some_and(|myself| myself.has_slot(slot)));
        cluster.nodes().iter().for_each(check_filled);
    });
}

fn isolate(cluster: &Cluster, node: &Node, is_down: bool) {
    for other in cluster.nodes().iter().filter(|other| *other != node) {
        node.host.set_link_to(other.host, Link { is_down, ..Link::default() });
        other.host.set_link_to(node.host, Link { is_down, ..Link::default() });
    }
}

/// The names of a node's indexes, each with its fields.
fn definitions(node: &Node) -> Vec<String> {
    let describe = |name: &Value| {
        let info = node.must(&format!("FT.INFO {}", name.text()));
        let fields = info.field("attributes").unwrap().items();
        format!("{} {}", name.text(), fields[0].items()[1].text())
    };
    node.must("FT._LIST").items().iter().map(describe).collect()
}

fn check_same_definitions(cluster: &Cluster) -> Vec<String> {
    eventually(Duration::from_secs(5), || {
        let mut all: Vec<Vec<String>> = cluster.nodes().iter().map(definitions).collect();
        all.dedup();
        if all.len() == 1 { Ok(all.remove(0)) } else { Err(format!("the nodes have {all:?}")) }
    })
}

#[test]
fn definitions_that_nodes_change_at_once_become_the_same() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[0], &with_cores(seed, ""));
        let mut random = Random::new(seed);
        let mut clients: Vec<_> = primaries(&cluster).iter().map(Node::client).collect();
        for round in 0..8 {
            for (index, client) in clients.iter_mut().enumerate() {
                let name = random.pick(&["one", "two"]);
                let create = format!("FT.CREATE {name} SCHEMA field{round}{index} TAG");
                client.send(&[if random.chance(60) { create } else { format!("FT.DROPINDEX {name}") }]).unwrap();
            }
            for client in &mut clients {
                let reply = client.receive().unwrap().to_string();
                let known = ["+OK", "-Index already exists", "-Unknown Index name"];
                assert!(known.iter().any(|start| reply.starts_with(start)), "{reply}");
            }
            check_same_definitions(&cluster);
        }
    });
}

#[test]
fn every_node_knows_a_field_as_soon_as_it_was_added() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[1], &with_cores(seed, ""));
        cluster.node(0).must("FT.CREATE i SCHEMA old TAG");
        for (number, node) in cluster.nodes().iter().enumerate() {
            assert_eq!(node.ask("FT.SEARCH i *"), "[:0]");
            cluster.node(0).must(&format!("FT.ALTER i SCHEMA ADD new{number} TAG"));
            assert_eq!(node.ask(&format!("FT.SEARCH i @new{number}:{{a}} DIALECT 2")), "[:0]");
            assert!(node.ask("FT.SEARCH i @none:{a} DIALECT 2").to_string().starts_with("-Unknown field"));
        }
    });
}

#[test]
fn definitions_become_the_same_after_a_partition_and_restarts() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[1], &with_cores(seed, &format!("{DURABLE} {PATIENT}")));
        let [first, second, third] = cluster.first();
        for name in ["kept", "dropped", "lost"] {
            first.must(&format!("FT.CREATE {name} SCHEMA old TAG"));
        }
        assert_eq!(check_same_definitions(&cluster), ["dropped old", "kept old", "lost old"]);
        isolate(&cluster, &third, true);
        first.must("FT.DROPINDEX dropped");
        third.must("FT.DROPINDEX lost");
        second.must("FT.CREATE both SCHEMA earlier TAG");
        third.must("FT.CREATE both SCHEMA later TAG");
        third.must("FT.CREATE apart SCHEMA new TAG");
        third.restart();
        first.restart();
        isolate(&cluster, &third, false);
        cluster.wait_until_settled();
        let expected = ["apart new", "both later", "kept old"];
        // No command makes the nodes exchange their definitions, and a replica lists just its own.
        wait_until("the replica has them", || cluster.node(3).ask("FT._LIST") == "['apart', 'both', 'kept']");
        assert_eq!(check_same_definitions(&cluster), expected);
        cluster.nodes().iter().for_each(Node::kill);
        cluster.nodes().iter().for_each(Node::restart);
        cluster.wait_until_settled();
        assert_eq!(check_same_definitions(&cluster), expected);
    });
}

#[test]
fn dropindex_dd_deletes_the_documents_of_all_shards_and_of_open_slots() {
    simulate(3, |seed| {
        let cluster = filled(&[0], &with_cores(seed, ""));
        let [source, target, _, replica] = cluster.first();
        source.must("HSET {f}other color c0");
        open_slot(slot_of_tag(0), &source, &target);
        move_keys(slot_of_tag(0), &source, &target, 4);
        let key = source.must(&format!("CLUSTER GETKEYSINSLOT {} 1", slot_of_tag(0))).items()[0].text();
        source.must(&format!("MIGRATE {} {PORT} {key} 0 5000 COPY", target.host.ip()));
        assert_eq!(cluster.node(seed as usize % 3).ask("FT.DROPINDEX docs DD"), "+OK");
        let sizes: Vec<i64> = primaries(&cluster).iter().map(|node| node.ask("DBSIZE").integer()).collect();
        assert_eq!(sizes, [1, 0, 0]);
        replica.wait_for_data_of(&source);
        assert!(check_same_definitions(&cluster).is_empty());
    });
}

#[test]
fn the_next_primary_of_a_group_has_the_index_and_all_documents() {
    simulate(2, |seed| {
        let group = Cluster::group(3, 0, &with_cores(seed, "--replication-mode sync"));
        let primary = group.wait_for_group();
        primary.must(CREATE);
        fill(&group);
        primary.kill();
        wait_until("another member leads", || group.nodes().iter().any(|node| node.info("role") == "master"));
        primary.restart();
        let next = group.wait_for_group();
        assert!(next != primary);
        group.nodes().iter().for_each(check_filled);
        next.must(&format!("DEL {}", key_of(1)));
        assert_eq!(next.ask("FT.SEARCH docs * LIMIT 0 0").items()[0].integer(), DOCS_COUNT as i64 - 1);
    });
}

#[test]
fn flushes_of_all_shards_drop_exactly_the_earlier_indexes_whatever_the_clocks_say() {
    simulate(6, |seed| {
        let cluster = Cluster::joined(3, &[], &with_cores(seed, PATIENT));
        cluster.node(1).host.shift_clock([0, 60_000][seed as usize % 2]);
        let mut clients: Vec<_> = cluster.nodes().iter().map(Node::client).collect();
        let mut random = Random::new(seed);
        for round in 0..40 {
            assert_eq!(clients[random.index(3)].ask(CREATE), "+OK", "round {round}");
            clients.rotate_left(random.index(3));
            for place in 0..3 {
                if random.chance(20) {
                    sleep_ms(random.below(120));
                    assert_ne!(clients[random.index(3)].ask("FT._LIST"), "[]", "round {round}");
                }
                assert_eq!(clients[place].ask("FLUSHALL"), "+OK");
            }
        }
    });
}
