//! Networks that part the nodes: who goes on serving, who stops, and what they agree on afterwards.

use crate::cluster::script::{sleep_ms, with_cores};
use crate::cluster::{Cluster, Node, finish_tool, start_tool, tool, wait_until};
use crate::linux::Link;
use crate::run::simulate;

/// `test` gets 3+3 nodes, and the primary and the replica of the key `b`, which are the nodes 0 and 3.
fn on_six_nodes(test: fn(&Cluster, &Node, &Node)) {
    simulate(3, move |seed| {
        let cluster = Cluster::joined(3, &[0, 1, 2], &with_cores(seed, ""));
        let [primary, _, _, replica] = cluster.first();
        test(&cluster, &primary, &replica);
        replica.wait_for_data_of(&primary);
    });
}

/// `is_down` gets the indexes of the sender and the receiver.
fn set_links(cluster: &Cluster, is_down: fn(usize, usize) -> bool) {
    for from in cluster.nodes() {
        for to in cluster.nodes() {
            from.host.set_link_to(to.host, Link { is_down: is_down(from.index, to.index), ..Link::default() });
        }
    }
}

fn heal(cluster: &Cluster) {
    set_links(cluster, |_, _| false);
    cluster.wait_until_settled();
}

#[test]
fn the_log_says_why_the_cluster_is_down_and_where_the_failing_node_is() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], "");
        let [first, second, third] = cluster.first();
        let named = format!("node {} ({}) as failing", third.id(), third.address());
        third.kill();
        first.wait_for_log("Cluster is currently down: At least one hash slot is not served");
        wait_until("the failure is logged", || {
            [&first, &second].iter().any(|node| node.process().output().contains(&named))
        });
        second.kill();
        first.wait_for_log("Cluster is currently down: This node is in a minority partition");
    });
}

#[test]
fn pings_grow_with_the_share_of_nodes_that_they_tell_of() {
    simulate(1, |_| {
        let cluster = Cluster::joined(8, &[], "");
        let node = cluster.node(0);
        let bytes_per_packet = |percent: u32| {
            node.must(&format!("CONFIG SET cluster-message-gossip-perc {percent}"));
            node.must("CONFIG RESETSTAT");
            sleep_ms(1000);
            let sent = |name| node.field("CLUSTER INFO", name).unwrap().parse::<u64>().unwrap();
            sent("cluster_stats_bytes_sent") / sent("cluster_stats_messages_sent")
        };
        // Three nodes, then up to six, with 104 bytes each.
        assert!(bytes_per_packet(10) + 200 < bytes_per_packet(100));
    });
}

#[test]
fn resetstat_resets_the_counters_of_the_bus() {
    simulate(1, |_| {
        let cluster = Cluster::joined(3, &[], "");
        let replies = cluster.node(0).client().ask_all(&["MULTI", "CONFIG RESETSTAT", "CLUSTER INFO", "EXEC"]);
        let info = replies[3].items()[1].text();
        let counters: Vec<&str> = info.lines().filter(|line| line.starts_with("cluster_stats_")).collect();
        assert!(counters.len() >= 4 && counters.iter().all(|line| line.ends_with(":0")), "{info}");
    });
}

#[test]
fn a_primary_on_its_own_is_replaced_by_its_replica() {
    on_six_nodes(|cluster, primary, replica| {
        primary.client().check(&[("SET {b}kept before", "+OK"), ("WAIT 1 0", ":1")]);
        set_links(cluster, |from, to| (from == 0) != (to == 0));
        wait_until("the primary stops", || primary.refuses("SET b lost", "CLUSTERDOWN"));
        wait_until("the replica serves", || replica.ask("SET b after") == "+OK");
        assert!(primary.is_primary() && primary.refuses("SET b lost", "CLUSTERDOWN"));
        set_links(cluster, |_, _| false);
        wait_until("the old primary redirects", || {
            let reply = primary.ask("SET b lost");
            assert!(reply.is_error(), "it serves what it no longer has");
            reply.to_string().starts_with("-MOVED")
        });
        cluster.wait_until_settled();
        assert!(cluster.replica_of(replica) == *primary);
        assert_eq!(replica.ask("MGET b {b}kept"), "['after', 'before']");
    });
}

#[test]
fn a_shard_on_its_own_serves_nothing_and_loses_nothing() {
    on_six_nodes(|cluster, primary, replica| {
        set_links(cluster, |from, to| [0, 3].contains(&from) != [0, 3].contains(&to));
        wait_until("the primary stops", || primary.refuses("SET b written", "CLUSTERDOWN"));
        for node in [1, 2, 4, 5].map(|index| cluster.node(index)) {
            wait_until("the others stop", || node.field("CLUSTER INFO", "cluster_state").unwrap() == "fail");
        }
        assert!(primary.refuses("GET b", "CLUSTERDOWN"));
        assert!(!replica.is_primary(), "two nodes of six are no majority");
        // The majority holds the primary for failed, so the replica may still take over.
        heal(cluster);
        cluster.primary_of(0).client().check(&[("GET b", "'written'"), ("SET b again", "+OK")]);
    });
}

#[test]
fn replicas_on_their_own_change_nothing() {
    on_six_nodes(|cluster, primary, replica| {
        let (before, id) = (primary.view().unwrap(), replica.id());
        set_links(cluster, |from, to| (from < 3) != (to < 3));
        let is_missed = || primary.view().unwrap().iter().any(|member| member.id == id && member.has_flag("fail"));
        wait_until("the replica is missed", is_missed);
        assert_eq!(primary.ask("SET b served"), "+OK");
        sleep_ms(3000);
        assert!(!cluster.nodes()[3..].iter().any(Node::is_primary));
        heal(cluster);
        assert!(primary.view().unwrap().iter().zip(&before).all(|(now, before)| now.has_role_of(before)));
    });
}

#[test]
fn no_copy_from_a_primary_that_was_replaced_counts_as_complete() {
    on_six_nodes(|cluster, primary, replica| {
        let target = Node::new(9, "--dir /data --bind 0.0.0.0 --protected-mode no --cores 1");
        target.start();
        target.wait_until_up();
        let import = start_tool(&format!("import {} --cluster-from {} --follow", target.address(), primary.address()));
        wait_until("the import is in step", || import.output().contains("The lag is zero"));
        set_links(cluster, |from, to| (from == 0) != (to == 0));
        wait_until("the replica serves", || replica.ask("SET b after") == "+OK");
        import.terminate();
        let output = finish_tool(import).unwrap_err();
        assert!(output.contains("the import has no link to it"), "{output}");
        let output = tool(&format!("backup {} /data/backup", primary.address())).unwrap_err();
        assert!(output.contains("have two owners"), "{output}");
        heal(cluster);
    });
}
