//! The set-ups of `tests/clusters/healing.rs` that need real processes: certificates, and members that are Redis or Valkey.
//! Another port stands for a new address.

use super::nodes::{CLUSTER, LIMIT, join, lines, meet, node, state};
use crate::support::{Client, Kind, Server, check, holds_within};
use crate::tls::authority::Authority;

/// One key for each of three shards.
const KEYS: [&str; 3] = ["b", "c", "a"];

fn log_in(node: &Server, password: &str) -> Client {
    let mut client = node.connect();
    client.must(&format!("AUTH {password}"));
    client
}

fn wait_until_whole(nodes: &[Server], passwords: &[&str]) {
    let is_whole = |(node, password): (&Server, &&str)| {
        let client = &mut log_in(node, password);
        let seen = lines(client);
        let is_reached = |other: &Server| {
            let port = format!(":{}@", other.port);
            seen.iter().any(|line| line.address.contains(&port) && line.is_connected && !line.flags.contains("fail"))
        };
        state(client) == "ok" && seen.len() == nodes.len() && nodes.iter().all(is_reached)
    };
    let logs = || nodes.iter().map(Server::log).collect::<Vec<_>>().join("\n");
    assert!(holds_within(LIMIT, || nodes.iter().zip(passwords).all(is_whole)), "{}", logs());
}

/// Restarts each node on a new port with the password `new`, which `set_password` gives it.
fn roll_out(nodes: &mut [Server], set_password: impl Fn(&mut Server, &str)) {
    let (mut passwords, mut leases) = (["old"; 3], Vec::new());
    wait_until_whole(nodes, &passwords);
    nodes.iter().zip(KEYS).for_each(|(node, key)| _ = log_in(node, "old").must(&format!("SET {key} kept")));
    for index in 0..nodes.len() {
        set_password(&mut nodes[index], "new");
        leases.push(nodes[index].restart_elsewhere());
        passwords[index] = "new";
        wait_until_whole(nodes, &passwords);
    }
    for (node, key) in nodes.iter().zip(KEYS) {
        check(&mut log_in(node, "new"), &[(&format!("GET {key}"), "'kept'")]);
    }
}

#[test]
fn a_cluster_with_another_server_heals_after_new_addresses_and_a_new_password() {
    let newer = Kind::newer_peers("a_cluster_with_another_server_heals_after_new_addresses_and_a_new_password");
    for kind in [Kind::Redis].into_iter().chain(newer) {
        let mut nodes = [Kind::Slotcore, kind, Kind::Slotcore].map(|kind| node(kind, &["--appendonly", "yes"]));
        join(&nodes.each_ref());
        nodes.iter().for_each(|node| _ = node.connect().must("CONFIG SET requirepass old"));
        roll_out(&mut nodes, |node, password| node.add_args(&["--requirepass", password]));
    }
}

#[test]
fn a_cluster_that_has_joined_by_certificates_heals_after_new_addresses_and_a_new_password() {
    let digest = |password: &str| {
        format!("#{}", String::from_utf8_lossy(&slotcore::acl::PasswordDigest::of(password.as_bytes()).text()))
    };
    let authority = Authority::new();
    let file = authority.path("users.acl");
    let write_users =
        |password: &str| std::fs::write(&file, format!("user default on {} ~* &* +@all\n", digest(password)));
    write_users("old").expect("a file");
    let args = [CLUSTER, &["--appendonly", "yes", "--aclfile", &file]].concat();
    let mut nodes = [(); 3].map(|()| authority.node(Kind::Slotcore, &args).server);
    for (node, range) in nodes.iter().zip(["0 5460", "5461 10922", "10923 16383"]) {
        log_in(node, "old").must(&format!("CLUSTER ADDSLOTSRANGE {range}"));
    }
    for node in &nodes[1..] {
        log_in(node, "old").must(&format!("CLUSTER MEET 127.0.0.1 {}", nodes[0].port));
    }
    roll_out(&mut nodes, |_, password| write_users(password).expect("a file"));
}

#[test]
fn a_meeting_with_the_cluster_of_another_server_erases_neither() {
    let newer = Kind::newer_peers("a_meeting_with_the_cluster_of_another_server_erases_neither");
    for kind in [Kind::Redis].into_iter().chain(newer) {
        for (from, to) in [(0, 1), (1, 0)] {
            let nodes = [Kind::Slotcore, kind].map(|kind| node(kind, &[]));
            nodes.iter().for_each(|node| join(&[node]));
            nodes.iter().for_each(|node| _ = node.connect().must("SET key kept"));
            meet(&nodes[from], &[&nodes[to]]);
            assert!(holds_within(LIMIT, || nodes[0].log().contains("belong to different clusters")));
            assert!(holds_within(LIMIT, || nodes.iter().all(|node| lines(&mut node.connect()).len() == 1)));
            nodes.iter().for_each(|node| check(&mut node.connect(), &[("GET key", "'kept'")]));
        }
    }
}
