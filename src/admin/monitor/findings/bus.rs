//! The findings about authentication on the bus. One wrong node shows on all others, so each kind is one finding.

use std::collections::BTreeSet;

use super::Findings;
use crate::admin::monitor::model::{BusAuthentication, BusRefusal, Node, Severity};
use crate::admin::output::count;

impl<'a> Findings<'a> {
    pub(super) fn check_bus(&mut self) {
        let words = if self.snapshot.is_cluster { "info cluster cluster_info" } else { "info group" };
        if let Some((node, refused)) = self.node_with_most(|bus| bus.refused_count) {
            let (title, advice) = describe_refusals(node, refused);
            self.add(Severity::Warning, title, &advice, self.cli(node, words));
        }
        if let Some((node, unproven)) = self.node_with_most(|bus| bus.unproven_count) {
            let first = node.stats.as_ref().map_or("", |stats| &stats.bus.first_unproven);
            let title = match (first, unproven) {
                ("", _) => format!("{} admits {} to the bus without a proof", node.address(), count(unproven, "node")),
                (_, 1) => format!("{first} lacks the password or the cluster-secret of the others"),
                _ => {
                    format!("{first} and {} lack the password or the cluster-secret", count(unproven - 1, "other node"))
                }
            };
            let advice = "Others can join through such a node. Give it the password and any cluster-secret. Redis and Valkey \
                          never ask for those on the bus: replace them with this release.";
            self.add(Severity::Warning, title, advice, self.cli(node, words));
        }
    }

    /// Returns the node that reports the highest number, with that number. `None` if all report 0.
    fn node_with_most(&self, number: fn(&BusAuthentication) -> u64) -> Option<(&'a Node, usize)> {
        let numbers = self.snapshot.nodes().filter_map(|node| Some((node, number(&node.stats.as_ref()?.bus) as usize)));
        numbers.filter(|(_, number)| *number > 0).max_by_key(|(_, number)| *number)
    }
}

/// Returns the title and the advice for a node whose links with `refused_count` addresses fail.
fn describe_refusals(node: &Node, refused_count: usize) -> (String, String) {
    let address = node.address();
    let refusals = node.stats.as_ref().map_or(&[][..], |stats| &stats.failures.bus_refusals[..]);
    if let ([only], 1) = (refusals, refused_count) {
        return (format!("{address} {}", describe(only)), remedy(&only.cause).to_owned());
    }
    let addresses = if refused_count == 1 { "1 address".to_owned() } else { format!("{refused_count} addresses") };
    let mut advice = vec!["These links carry no messages.".to_owned()];
    advice.extend(refusals.iter().map(|refusal| format!("It {}.", describe(refusal))));
    if refusals.len() < refused_count {
        advice.push("The lines that begin with 'refused' give all addresses.".to_owned());
    }
    let remedies: BTreeSet<&str> = refusals.iter().map(|refusal| remedy(&refusal.cause)).collect();
    advice.extend(remedies.into_iter().map(str::to_owned));
    (format!("Authentication on the bus fails between {address} and {addresses}"), advice.join(" "))
}

fn describe(BusRefusal { ip, bus_port, is_by_peer, cause, .. }: &BusRefusal) -> String {
    let verb = if *is_by_peer { "is refused by" } else { "refuses" };
    format!("{verb} {ip}, bus port {bus_port}: {cause}")
}

/// Returns why a node that answers the monitor does not reach the other nodes, if authentication is the cause.
pub(super) fn refusal_of(node: &Node) -> Option<String> {
    let stats = node.stats.as_ref().filter(|stats| stats.fails_authentication())?;
    let cause = stats.failures.bus_refusals.first().map_or("", |refusal| &refusal.cause);
    Some(format!("It answers here, but its authentication on the bus fails. {}", remedy(cause)))
}

fn remedy(cause: &str) -> &'static str {
    match cause {
        "no-secret" | "other-secret" => "Give all nodes the same cluster-secret.",
        "no-password" => "Give the new member the group's password as masterauth, or none if the group has none.",
        "unlisted-witness" => "Add the witness to group-members on all members, or give it the password.",
        "not-invited" => {
            "If that node belongs to another cluster, do nothing. Otherwise give it the cluster's password, or send the \
             members CLUSTER MEET with its address. Redis and Valkey need the CLUSTER MEET."
        }
        "protected-mode" => {
            "If that node is not meant to join, do nothing. Otherwise give all nodes a password, or send the node in \
             protected mode CLUSTER MEET with its address."
        }
        "other-cluster" => {
            "A CLUSTER MEET has named a node of another cluster with the same slots. Nothing has changed. Check the address."
        }
        "other-group" => "Correct group-name or group-members.",
        "earlier-release" => "Upgrade all nodes to 0.15 first, or stop all of them and then upgrade.",
        "bad-handshake" => "Find out what else uses the bus port.",
        _ => "The logs of both nodes explain the cause.",
    }
}
