//! A node and its replica change their roles, and change them back.

use std::time::{Duration, Instant};

use super::stage::{LIMIT, Node, ask, field};
use crate::support::{Server, holds_within};

/// A failover that has not ended after this time was given up.
const FAILOVER_MAX: Duration = Duration::from_secs(6);

/// The first replica takes over, and hands back. Nothing that was acknowledged may be lost by that.
pub fn there_and_back(node: &Node, note: &dyn Fn(&str)) {
    let replica = &node.followers[0].server;
    note("the replica takes over");
    hand_over(&node.server, replica, node.in_cluster);
    note("the replica hands back");
    hand_over(replica, &node.server, node.in_cluster);
}

fn hand_over(from: &Server, to: &Server, in_cluster: bool) {
    let follows = |server| field(server, "master_link_status").is_some_and(|status| status == "up");
    let order = || match in_cluster {
        true => ask(to, "CLUSTER FAILOVER"),
        false => ask(from, &format!("FAILOVER TO 127.0.0.1 {} TIMEOUT 5000", to.port)),
    };
    let (mut begun, mut said) = (None, String::new());
    let is_done = holds_within(LIMIT, || {
        if begun.is_none_or(|begun: Instant| begun.elapsed() > FAILOVER_MAX) && follows(to) {
            said = order();
            begun = (said == "+OK").then(Instant::now);
        }
        follows(from) && field(to, "role").is_some_and(|role| role == "master")
    });
    assert!(is_done, "the node on port {} does not take over: {said}", to.port);
}
