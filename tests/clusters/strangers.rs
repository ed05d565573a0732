//! Nodes that are no members of a cluster: copies of a member, forgotten members, other clusters, and nodes on other hosts.

use std::net::Ipv4Addr;

use crate::cluster::script::{DURABLE, sleep_ms};
use crate::cluster::{Client, Cluster, Node, WAIT_LIMIT, slot_of, tool, wait_until};
use crate::healing::{SetUp, assert_healed, meet, start_stranger};
use crate::linux::Disk;
use crate::run::simulate;

/// Whether a running member has a link to a node at this one's address.
fn is_admitted(cluster: &Cluster, node: &Node) -> bool {
    let address = format!(" {}@", node.address());
    let lists = |member: &Node| {
        let nodes = member.must("CLUSTER NODES").text();
        nodes.lines().any(|line| line.contains(&address) && !line.contains("fail"))
    };
    cluster.nodes().iter().filter(|member| member.is_running() && *member != node).any(lists)
}

/// Takes the key out of the nodes.conf of a node that does not run.
fn remove_key(node: &Node) {
    let text = node.host.run(|| std::fs::read_to_string("/data/nodes.conf").unwrap());
    assert!(text.contains(" node-key "), "{text}");
    node.write_file("/data/nodes.conf", text.replace(" node-key ", " unknown "));
}

#[test]
fn a_stranger_with_a_members_id_but_not_its_key_changes_nothing() {
    simulate(8, |seed| {
        let cluster = SetUp::Requirepass.cluster();
        let (member, original) = (cluster.node(0), cluster.node(2));
        let impostor = cluster.clone_of(&original);
        remove_key(&impostor);
        [SetUp::Requirepass, SetUp::NoPassword][seed as usize % 2].apply(&impostor, "other");
        if seed & 2 == 0 {
            original.kill();
        }
        let takes_address = seed & 6 == 4;
        if takes_address {
            impostor.swap_addresses(&original);
        }
        impostor.restart();
        sleep_ms(4000);
        assert!(!is_admitted(&cluster, &impostor));
        assert!(member.info("refused0").ends_with("member=0,refused_by=myself,cause=not-invited"));
        assert_eq!(member.info("readiness"), "ready");
        SetUp::Requirepass.apply(&original, "new");
        original.restart();
        assert_healed(&cluster);
    });
}

#[test]
fn a_member_that_has_lost_its_key_gets_in_as_a_new_node_does_and_has_a_key_again() {
    simulate(3, |seed| {
        let cluster = SetUp::Requirepass.cluster();
        let member = cluster.node(2);
        member.kill();
        remove_key(&member);
        if seed > 0 {
            member.change_address();
        }
        SetUp::Requirepass.apply(&member, if seed == 2 { "other" } else { "old" });
        member.restart();
        if seed == 2 {
            wait_until("it is refused", || member.info("refused0").ends_with("not-invited"));
            meet(&cluster.node(0), &member);
            meet(&cluster.node(1), &member);
        }
        assert_healed(&cluster);
        member.kill();
        member.change_address();
        SetUp::Requirepass.apply(&member, "new");
        member.restart();
        assert_healed(&cluster);
    });
}

#[test]
fn a_copy_that_was_seen_beside_its_original_needs_the_password() {
    simulate(4, |seed| {
        let cluster = SetUp::Masterauth.cluster();
        let original = cluster.node([0, 3][seed as usize % 2]);
        let copy = cluster.clone_of(&original);
        SetUp::Masterauth.apply(&copy, "staging");
        copy.restart();
        copy.wait_for_log("Another process runs as node");
        sleep_ms(500);
        original.kill();
        if seed >= 2 {
            copy.swap_addresses(&original);
        }
        // Nobody remembers the copy's process after this.
        for node in cluster.nodes().iter().filter(|node| node.is_running()).chain([&copy]) {
            sleep_ms(3000);
            assert!(!is_admitted(&cluster, &copy));
            node.restart();
        }
        sleep_ms(3000);
        assert!(!is_admitted(&cluster, &copy));
        SetUp::Masterauth.apply(&copy, "old");
        copy.restart();
        wait_until("it stands in", || copy.info("master_link_status") == "up" || copy.info("connected_slaves") == "1");
    });
}

#[test]
fn a_copy_with_its_own_secret_neither_replaces_its_original_nor_keeps_a_cold_start_unready() {
    simulate(2, |seed| {
        let cluster = SetUp::Requirepass.cluster();
        let copy = cluster.clone_of(&cluster.node(2));
        SetUp::Requirepass.apply(&copy, "staging");
        copy.add_options("--cluster-secret staging");
        for node in cluster.nodes() {
            node.kill();
            node.add_options(["", "--cluster-secret production"][seed as usize]);
        }
        copy.restart();
        let first = cluster.node(0);
        first.restart();
        sleep_ms(5000);
        assert!(!is_admitted(&cluster, &copy) && first.info("refused0").contains("member=0"));
        assert_eq!(first.info("readiness"), "ready");
        cluster.nodes()[1..].iter().for_each(Node::restart);
        assert_healed(&cluster);
    });
}

#[test]
fn forget_and_reset_revoke_a_key() {
    simulate(2, |seed| {
        let cluster = SetUp::Masterauth.cluster();
        let replica = cluster.node(3);
        let (id, copy) = (replica.id(), cluster.clone_of(&replica));
        if seed == 0 {
            replica.retire();
            cluster.nodes().iter().for_each(|node| _ = node.must(&format!("CLUSTER FORGET {id}")));
        } else {
            replica.must("CLUSTER RESET SOFT");
            sleep_ms(2000);
            replica.retire();
        }
        SetUp::Masterauth.apply(&copy, "other");
        copy.restart();
        sleep_ms(4000);
        assert!(!is_admitted(&cluster, &copy) && copy.info("refused0").ends_with("refused_by=peer,cause=not-invited"));
    });
}

#[test]
fn with_a_full_disk_a_node_shows_its_stored_key_and_no_other() {
    simulate(2, |seed| {
        let cluster = SetUp::OnlyDigests.cluster();
        let member = cluster.node(2);
        member.kill();
        if seed == 0 {
            remove_key(&member)
        } else {
            member.change_address()
        }
        member.host.set_disk(Disk { free_bytes: Some(0), ..Disk::default() });
        member.restart();
        member.wait_for_log("Can't update the cluster config file");
        sleep_ms(2000);
        assert!(is_admitted(&cluster, &member));
        member.kill();
        member.host.set_disk(Disk::default());
        member.restart();
        assert_healed(&cluster);
    });
}

#[test]
fn a_node_that_was_reset_is_back_after_one_meeting_and_has_a_new_key() {
    simulate(4, |seed| {
        let cluster = SetUp::OnlyDigests.cluster();
        let (member, node) = (cluster.node(0), cluster.add_host());
        SetUp::OnlyDigests.apply(&node, "old");
        node.restart();
        meet(&member, &node);
        cluster.wait_until_settled();
        node.must("CLUSTER RESET SOFT");
        sleep_ms([0, 3000][seed as usize % 2]);
        if seed < 2 {
            meet(&member, &node)
        } else {
            meet(&node, &member)
        }
        assert_healed(&cluster);
        sleep_ms(3000);
        let has_key = |text: String| text.contains(&format!("{}:", node.id()));
        assert!(has_key(cluster.node(1).host.run(|| std::fs::read_to_string("/data/nodes.conf").unwrap())));
    });
}

// ---- two clusters ---------------------------------------------------------------------------------------------------

fn assert_refused(one: &Node, other: &Node, cause: &str) {
    for (node, other) in [(one, other), (other, one)] {
        wait_until("the refusal is shown", || node.info("refused0").ends_with(cause));
        assert!(node.info("refused0").starts_with(&format!("ip={},", other.host.ip())));
        assert!(node.process().output().contains(&format!("node at {} with the bus port", other.host.ip())));
    }
}

#[test]
fn a_meeting_of_two_clusters_with_the_same_slots_is_refused() {
    simulate(12, |seed| {
        let set_up = [SetUp::NoPassword, SetUp::Masterauth][seed as usize % 2];
        let cluster = set_up.cluster();
        // A primary, a replica, or a member without slots.
        let member = match seed / 4 {
            0 => cluster.node(0),
            1 => cluster.node(4),
            _ => {
                cluster.node(5).must("CLUSTER REPLICATE NO ONE");
                cluster.node(5)
            }
        };
        let stranger = start_stranger(&cluster, None, set_up, "old");
        if seed & 2 == 0 {
            meet(&stranger, &member)
        } else {
            meet(&member, &stranger)
        }
        assert_refused(&member, &stranger, "other-cluster");
        sleep_ms(3000);
        assert_healed(&cluster);
        assert_eq!((stranger.ask("DBSIZE").to_string(), stranger.view().unwrap().len()), (":1".to_owned(), 1));
        if set_up == SetUp::NoPassword {
            let said = tool(&format!("check {}", member.address())).unwrap();
            assert!(said.contains(&format!("{}, bus port 17000: other-cluster", stranger.host.ip())), "{said}");
        }
    });
}

#[test]
fn one_key_on_any_member_keeps_two_clusters_apart_and_empty_ones_merge() {
    simulate(3, |seed| {
        let cluster = Cluster::joined(3, &[], "--cluster-node-timeout 15000");
        let (member, stranger) = (cluster.node(0), start_stranger(&cluster, None, SetUp::NoPassword, ""));
        if seed != 0 {
            stranger.must("DEL foreign");
        }
        if seed == 1 {
            cluster.primary_of(slot_of("a")).must("SET a 1");
        }
        sleep_ms(300);
        meet(&member, &stranger);
        match seed {
            2 => wait_until("they have merged", || stranger.view().unwrap().len() == 4 && !member.is_primary()),
            _ => assert_refused(&member, &stranger, "other-cluster"),
        }
    });
}

#[test]
fn clusters_with_keys_in_different_slots_merge() {
    simulate(1, |_| {
        let cluster = Cluster::unjoined(2, "--cluster-require-full-coverage no");
        for (node, (range, key)) in cluster.nodes().iter().zip([("0 8191", "b"), ("8192 16383", "a")]) {
            node.must(&format!("CLUSTER ADDSLOTSRANGE {range}"));
            wait_until("it serves", || node.ask(&format!("SET {key} 1")) == "+OK");
        }
        meet(&cluster.node(0), &cluster.node(1));
        cluster.wait_until_settled();
    });
}

#[test]
fn a_new_node_that_meets_two_clusters_at_once_joins_only_one() {
    simulate(12, |seed| {
        let cluster = SetUp::NoPassword.cluster();
        let stranger = start_stranger(&cluster, None, SetUp::NoPassword, "");
        let (member, new) = (cluster.node([0, 3][seed as usize % 2]), cluster.start_node_with(""));
        match seed / 2 % 2 {
            0 => [&member, &stranger].into_iter().for_each(|other| meet(&new, other)),
            _ => [&stranger, &member].into_iter().for_each(|other| meet(other, &new)),
        }
        sleep_ms(8000);
        assert_eq!(stranger.ask("DBSIZE"), ":1");
        assert_eq!(cluster.node(0).ask("GET b").text(), "kept");
        let ids = |node: &Node| Vec::from_iter(node.view().unwrap().into_iter().map(|member| member.id));
        assert!(!ids(&member).contains(&stranger.id()) && !ids(&stranger).contains(&member.id()));
    });
}

#[test]
fn a_node_that_was_only_reset_does_not_lead_its_former_cluster_into_another() {
    simulate(4, |seed| {
        let set_up = [SetUp::NoPassword, SetUp::Masterauth][seed as usize % 2];
        let cluster = set_up.cluster();
        let (node, stranger) = (cluster.node(3), start_stranger(&cluster, None, set_up, "old"));
        cluster.isolate(&node, seed >= 2);
        node.must("CLUSTER RESET SOFT");
        sleep_ms(3000);
        meet(&node, &stranger);
        sleep_ms(3000);
        cluster.isolate(&node, false);
        node.wait_for_log("belong to different clusters");
        sleep_ms(5000);
        assert_eq!([cluster.node(0).ask("GET b").text(), stranger.ask("GET foreign").text()], ["kept", "1"]);
        assert_eq!(cluster.node(0).view().unwrap().len(), 6);
    });
}

#[test]
fn a_forgotten_primary_can_be_met_again_and_follows_its_successor() {
    simulate(1, |_| {
        let cluster = Cluster::joined(1, &[0], DURABLE);
        let [old, successor] = cluster.first();
        old.client().check(&[("SET a 1", "+OK"), ("WAIT 1 0", ":1")]);
        let id = old.id();
        old.kill();
        successor.must("CLUSTER FAILOVER TAKEOVER");
        successor.must(&format!("CLUSTER FORGET {id}"));
        old.restart();
        meet(&successor, &old);
        cluster.wait_until_settled();
        assert!(!old.is_primary());
    });
}

// ---- protected mode -------------------------------------------------------------------------------------------------

/// Sends a command from the node's own host.
fn ask_locally(node: &Node, command: String) -> String {
    let address = (Ipv4Addr::LOCALHOST, node.address().port()).into();
    let connect = move || Client::connect(address, WAIT_LIMIT).unwrap();
    node.host.run(move || connect().ask(&command).to_string())
}

#[test]
fn protected_mode_keeps_strangers_off_the_bus_and_members_and_invited_nodes_in() {
    simulate(2, |seed| {
        let cluster = Cluster::joined(3, &[], "");
        let [protected, moved] = cluster.first();
        protected.must("CONFIG SET protected-mode yes");
        let new = cluster.start_node_with("");
        meet(&new, &protected);
        wait_until("it is refused", || new.info("refused0").ends_with("refused_by=peer,cause=protected-mode"));
        sleep_ms(2000);
        assert_eq!(new.view().unwrap().len(), 1);
        moved.kill();
        moved.change_address();
        moved.restart();
        match seed {
            0 => _ = ask_locally(&protected, format!("CLUSTER MEET {} {}", new.host.ip(), new.address().port())),
            _ => meet(&new, &moved),
        }
        let is_whole = |nodes: String| nodes.matches(" connected").count() == 4 && !nodes.contains("fail");
        wait_until("it has all members", || is_whole(ask_locally(&protected, "CLUSTER NODES".to_owned())));
        assert_eq!(ask_locally(&protected, "CONFIG SET protected-mode no".to_owned()), "+OK");
        cluster.wait_until_settled();
    });
}

#[test]
fn a_node_with_the_secret_joins_a_node_in_protected_mode() {
    simulate(1, |_| {
        let cluster = Cluster::joined(1, &[], "--cluster-secret word");
        cluster.node(0).must("CONFIG SET protected-mode yes");
        let new = cluster.start_node_with("");
        meet(&new, &cluster.node(0));
        wait_until("it has joined", || new.field("CLUSTER INFO", "cluster_state").as_deref() == Some("ok"));
    });
}
