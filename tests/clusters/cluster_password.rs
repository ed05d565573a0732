//! Who may join a cluster with a password. Only the user `copy` may replicate, so the tests themselves need no password.

use crate::cluster::script::sleep_ms;
use crate::cluster::{Cluster, Node, tool, wait_until};
use crate::healing::meet;
use crate::run::simulate;

fn field(node: &Node, name: &str) -> String {
    node.field("CLUSTER INFO", name).unwrap_or_default()
}

/// Makes a node ask for the password `wanted`, and gives it `own` in the clear.
fn set_passwords(node: &Node, wanted: &str, own: &str) {
    node.wait_until_up();
    node.must(&format!("ACL SETUSER copy on resetpass >{wanted} ~* &* +@all"));
    node.must(&format!("CONFIG SET masteruser copy masterauth \"{own}\""));
    node.must("ACL SETUSER default -psync -sync");
}

/// Three primaries with the password `word`.
fn protected_cluster() -> Cluster {
    let cluster = Cluster::joined(3, &[], "");
    cluster.nodes().iter().for_each(|node| set_passwords(node, "word", "word"));
    wait_until_protected(&cluster);
    cluster
}

fn wait_until_protected(cluster: &Cluster) {
    sleep_ms(1000);
    cluster.wait_until_settled();
    wait_until("all ask for the password", || {
        cluster.nodes().iter().all(|node| field(node, "cluster_unproven_nodes") == "0")
    });
}

#[test]
fn a_stranger_with_another_password_with_its_digest_or_with_none_changes_nothing() {
    simulate(3, |seed| {
        let cluster = protected_cluster();
        let (member, stranger) = (cluster.node(0), cluster.start_node());
        stranger.wait_until_up();
        match seed % 3 {
            0 => set_passwords(&stranger, "test", "test"),
            1 => set_passwords(&stranger, "word", ""),
            _ => {}
        }
        stranger.must("CLUSTER SET-CONFIG-EPOCH 99");
        stranger.must("CLUSTER ADDSLOTSRANGE 0 16383");
        meet(&stranger, &member);
        sleep_ms(3000);
        assert_eq!([&member, &stranger].map(|node| field(node, "cluster_known_nodes")), ["3", "1"]);
        assert!(member.is_primary() && member.info("refused0").ends_with("not-invited"));
        assert!([member, stranger].iter().all(|node| node.process().output().contains("send a member CLUSTER MEET")));
    });
}

#[test]
fn a_cluster_stays_closed_without_a_user_that_may_replicate_and_beside_a_dead_open_member() {
    simulate(2, |seed| {
        let cluster = protected_cluster();
        let member = cluster.node(0);
        if seed % 2 == 0 {
            let open = cluster.start_node();
            open.wait_until_up();
            meet(&member, &open);
            wait_until("it has joined", || field(&member, "cluster_unproven_nodes") == "1");
            open.kill();
            sleep_ms(5000);
        }
        let mut client = member.client();
        if seed % 2 == 1 {
            client.check(&[("ACL SETUSER copy -psync", "+OK"), ("ACL SETUSER default >other", "+OK")]);
        }
        let stranger = cluster.start_node();
        stranger.wait_until_up();
        stranger.client().check(&[("CLUSTER SET-CONFIG-EPOCH 99", "+OK"), ("CLUSTER ADDSLOTSRANGE 0 16383", "+OK")]);
        meet(&stranger, &member);
        sleep_ms(3000);
        assert_eq!(field(&stranger, "cluster_known_nodes"), "1");
        assert!(client.ask("INFO replication").text().contains("role:master"));
    });
}

#[test]
fn a_node_joins_with_the_password_or_by_an_invitation() {
    simulate(6, |seed| {
        let cluster = protected_cluster();
        let (member, new) = (cluster.node(1), cluster.start_node());
        new.wait_until_up();
        match seed % 6 {
            0 => set_passwords(&new, "word", "word"),
            1 | 2 => set_passwords(&new, "other", ""),
            3 => set_passwords(&new, "other", "other"),
            _ => {}
        }
        match seed % 6 {
            0 => meet(&new, &member),
            2 | 4 => _ = tool(&format!("add-node {} {}", new.address(), member.address())).unwrap(),
            _ => meet(&member, &new),
        }
        cluster.wait_until_settled();
        let unproven = if seed % 6 < 4 { String::new() } else { new.address().to_string() };
        wait_until("a member without a password is named", || field(&member, "cluster_unproven_node") == unproven);
    });
}

#[test]
fn nodes_without_a_password_in_the_clear_become_a_cluster() {
    simulate(2, |_| {
        let cluster = Cluster::unjoined(3, "");
        cluster.nodes().iter().for_each(|node| set_passwords(node, "word", ""));
        let addresses: Vec<String> = cluster.nodes().iter().map(|node| node.address().to_string()).collect();
        tool(&format!("create {} --cluster-yes", addresses.join(" "))).unwrap();
        wait_until_protected(&cluster);
    });
}

#[test]
fn members_stay_in_through_a_first_password_other_passwords_and_none() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[], "");
        let is_serving = || cluster.nodes().iter().all(|node| field(node, "cluster_state") == "ok");
        for step in 0..3 {
            for (index, node) in cluster.nodes().iter().enumerate() {
                match step {
                    0 => set_passwords(node, "word", "word"),
                    1 => set_passwords(node, &format!("own{index}"), &format!("own{index}")),
                    _ => _ = node.must("ACL SETUSER default +@all"),
                }
                for _ in 0..[0, 1, 25][seed as usize % 3] {
                    assert!(is_serving());
                    sleep_ms(100);
                }
            }
            sleep_ms(3000);
            cluster.settled().unwrap();
        }
        for log in cluster.nodes().iter().map(|node| node.process().output()) {
            assert!(!log.contains("Refusing") && !log.contains("as failing"));
        }
    });
}
