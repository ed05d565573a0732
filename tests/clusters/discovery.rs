//! Nodes with `cluster-discovery` form a cluster and keep it in order by themselves.

use std::time::Duration;

use crate::cluster::script::{DURABLE, with_cores};
use crate::cluster::{Cluster, Node, PORT, eventually, slot_of, wait_until};
use crate::run::simulate;

/// Waits until the nodes know just each other, and three primaries with slots have one replica each.
fn wait_until_in_order(cluster: &Cluster) {
    eventually(Duration::from_secs(60), || {
        cluster.settled()?;
        if let Some(node) = cluster
            .nodes()
            .iter()
            .find(|node| node.info("sync_state") == "pending" || node.info("may_be_promoted_reason") == "not-in-sync")
        {
            return Err(format!("{node} is in no in-sync set"));
        }
        let view = cluster.nodes()[0].view().unwrap();
        let is_followed = |id| view.iter().any(|member| member.primary_id.as_ref() == Some(id));
        let shards_count = view.iter().filter(|member| member.slots_count() > 0 && is_followed(&member.id)).count();
        (shards_count == 3 && view.len() == 6).then_some(()).ok_or_else(|| format!("the shards are uneven: {view:?}"))
    });
}

#[test]
fn nodes_form_a_cluster_take_a_newcomer_in_and_forget_who_is_gone() {
    simulate(5, |seed| {
        let mode = if seed < 3 { "async" } else { "sync" };
        let hosts: Vec<String> = (1..=6).map(|number| format!("10.0.1.{number}:{PORT}")).collect();
        let options = format!(
            "--replication-mode {mode} --cluster-node-timeout 3000 --cluster-discovery hosts:{}",
            hosts.join(",")
        );
        let cluster = Cluster::unjoined(6, &with_cores(seed, &options));
        wait_until_in_order(&cluster);
        // The six do not look for it: it comes by itself.
        cluster.start_node_with(&format!("{options},10.0.1.7:{PORT}"));
        let knows_all = |node: &Node| node.view().is_some_and(|view| view.len() == 7);
        wait_until("all know the newcomer", || cluster.nodes().iter().all(knows_all));
        // Its replica takes over, and the newcomer follows that one.
        cluster.primary_of(0).retire();
        wait_until_in_order(&cluster);
        // Another node has the address before anyone has missed the lost one.
        cluster.primary_of(16383).replace();
        wait_until_in_order(&cluster);
    });
}

/// As containers that are started in another order.
#[test]
fn an_outdated_replica_at_its_primarys_address_waits_for_the_primary() {
    simulate(2, |_| {
        let hosts: Vec<String> = (1..=6).map(|number| format!("10.0.1.{number}:{PORT}")).collect();
        let cluster = Cluster::unjoined(6, &format!("{DURABLE} --cluster-discovery hosts:{}", hosts.join(",")));
        wait_until_in_order(&cluster);
        let primary = cluster.primary_of(slot_of("n"));
        let replica = cluster.replica_of(&primary);
        primary.client().check(&[("INCR n", ":1"), ("WAIT 1 0", ":1")]);
        replica.shut_down();
        primary.must("INCR n");
        primary.shut_down();
        let (first, second) = (primary.host.ip(), replica.host.ip());
        primary.host.set_ip(second);
        replica.host.set_ip(first);
        replica.restart();
        replica.wait_for_log("This replica has not synchronised since its start");
        primary.restart();
        wait_until_in_order(&cluster);
        assert_eq!(primary.ask("GET n"), "'2'");
    });
}

#[test]
fn a_node_is_replaced_by_one_that_has_only_the_new_password() {
    simulate(2, |seed| {
        let hosts: Vec<String> = (1..=6).map(|number| format!("10.0.1.{number}:{PORT}")).collect();
        let options = format!("--requirepass old --masterauth old --cluster-discovery hosts:{}", hosts.join(","));
        let cluster = Cluster::unjoined(0, &options);
        let nodes = [(); 6].map(|()| cluster.start_node());
        let is_linked = |node: &&Node, login: &str| {
            let replies = node.try_ask_all(&[login, "INFO replication"]);
            replies.is_ok_and(|replies| replies[1].to_string().contains("master_link_status:up"))
        };
        wait_until("three follow", || nodes.iter().filter(|node| is_linked(node, "AUTH old")).count() == 3);
        for node in &nodes {
            node.client().check(&[("AUTH old", "+OK"), ("ACL SETUSER default >new", "+OK")]);
        }
        nodes.iter().for_each(|node| node.client().check(&[("AUTH old", "+OK"), ("CONFIG SET masterauth new", "+OK")]));
        let replaced = nodes.iter().filter(|node| is_linked(node, "AUTH old")).nth(seed as usize % 3).unwrap();
        replaced.kill();
        replaced.restore_volume(Vec::new());
        replaced.add_options("--requirepass new --masterauth new");
        replaced.start();
        eventually(Duration::from_secs(60), || {
            is_linked(&replaced, "AUTH new").then_some(()).ok_or("no link".to_owned())
        });
    });
}
