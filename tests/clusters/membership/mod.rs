//! Who may join a failover group. Only the user `copy` may replicate, so the tests themselves need no password.

mod lives;
mod newcomers;
mod ordinary;
mod strangers;
mod tickets;

use crate::cluster::script::{Volume, with_durability};
use crate::cluster::{Cluster, Node, wait_until};

const OWN_FILE: &str = "/data/own.conf";
const WITNESS: &str = "group-witness yes\n";

/// The configuration of a node that has this password, and asks replicas for it.
fn with_password(password: &str) -> String {
    format!(
        "user default on nopass ~* &* +@all -psync -sync\nuser copy on >{password} ~* &* +@all\n\
         masteruser copy\nmasterauth {password}\n"
    )
}

/// Starts a member with each configuration, and waits until the group serves.
fn start_group(seed: u64, configurations: [&str; 3]) -> Cluster {
    let group = Cluster::empty_group(3, &with_durability(seed, &format!("--include {OWN_FILE}")));
    let members = [(); 3].map(|()| group.add_host());
    for (member, configuration) in members.iter().zip(configurations) {
        start_with(member, configuration);
    }
    group.wait_for_group();
    group
}

/// Starts or restarts a node with this configuration.
fn start_with(node: &Node, configuration: &str) {
    if node.is_running() {
        node.shut_down();
    }
    node.write_file(OWN_FILE, format!("# The node's own settings.\n{configuration}"));
    node.restart();
}

/// Stops a node, and starts a new one with this configuration at its address.
fn start_without_volume(node: &Node, configuration: &str) {
    node.shut_down();
    node.restore_volume(Volume::new());
    start_with(node, configuration);
}

/// A new host that lists the group's members. The group does not count it.
fn add_outsider(group: &Cluster) -> Node {
    let node = group.add_host();
    node.dismiss();
    node
}

/// Waits until each member reaches all three voters, whether or not replicas can log in.
fn wait_for_voters(group: &Cluster) {
    let has_all = |node: &Node| {
        let text = node.try_ask("INFO group").map(|reply| reply.text()).unwrap_or_default();
        text.contains("group_voters:3\r") && text.contains("group_voters_up:3\r") && text.contains("group_state:ok")
    };
    wait_until("all three vote", || group.nodes().iter().all(has_all));
}
