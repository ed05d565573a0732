//! Asks every node of a cluster for what [`layout`](super::layout) needs to know. Changes nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::decide::{is_lost, is_well};
use super::layout::Node;
use crate::admin::client::{Client, Credentials, HostPort, Trouble};
use crate::admin::members::Member;
use crate::admin::place::Place;
use crate::admin::reply::Reply;
use crate::admin::topology::{KnownNode, View};
use crate::base::hex::HexId;

/// The directive by which a node says that it is about to leave for good.
pub const LEAVING_DIRECTIVE: &str = "cluster-discovery-leaving";

/// A node's directives for discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    pub uses_discovery: bool,
    pub resizes: bool,
    pub is_leaving: bool,
    /// `cluster-discovery-replicas`, if the node uses discovery and tells.
    pub replicas: Option<usize>,
}

impl Profile {
    /// Asks a node. One that has renamed CONFIG is taken to use discovery with its defaults.
    ///
    /// # Errors
    /// The node does not answer, or refuses.
    pub fn ask(client: &mut Client) -> Result<Profile, Trouble> {
        let names = ["cluster-discovery", "cluster-discovery-resize", LEAVING_DIRECTIVE, "cluster-discovery-replicas"];
        let replies = match client.ask_all(&names.map(|name| ["CONFIG", "GET", name].map(str::to_owned).to_vec())) {
            Err(trouble) if trouble.is_unknown_command() => {
                return Ok(Profile { uses_discovery: true, resizes: false, is_leaving: false, replicas: None });
            }
            replies => replies?,
        };
        let value = |index: usize| replies.get(index).and_then(|pair| pair.items().get(1)).map(Reply::text);
        let is_on = |index: usize| value(index).is_some_and(|value| value == "yes");
        let uses_discovery = value(0).is_some_and(|value| !value.is_empty());
        let replicas = value(3).and_then(|value| value.parse().ok()).filter(|_| uses_discovery);
        Ok(Profile { uses_discovery, resizes: uses_discovery && is_on(1), is_leaving: is_on(2), replicas })
    }
}

/// The nodes of a cluster at one look.
pub struct Survey {
    /// All that have not failed. Of a node that does not answer, this has what the asking node knows.
    pub nodes: Vec<Node>,
    /// One line about the first node that keeps the cluster from being resized, such as one that is down.
    pub outage: Option<String>,
}

/// Connections to the nodes of a cluster, kept from one look to the next.
#[derive(Default)]
pub struct Peers {
    members: BTreeMap<HexId, Member>,
}

/// How the nodes are reached.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    /// Where discovery has found which node. Other nodes are asked at the addresses that they announce.
    pub found: &'a BTreeMap<SocketAddr, HexId>,
    pub credentials: &'a Credentials,
}

impl Peers {
    /// Asks all nodes of `view`.
    pub fn survey(&mut self, view: &View, access: Access<'_>) -> Survey {
        self.members.retain(|id, _| view.get(*id).is_some_and(is_well));
        let mut survey = Survey { nodes: Vec::new(), outage: None };
        let mut first_replicas = None;
        for known in view.settled() {
            let answer = if is_well(known) {
                self.with(known, access, describe)
            } else {
                Err(format!("the node {} at {}:{} is down", known.id, known.ip, known.port))
            };
            match answer {
                Ok((node, profile)) => {
                    let is_odd = profile.replicas.is_some_and(|own| *first_replicas.get_or_insert(own) != own);
                    if is_odd {
                        survey.outage.get_or_insert("the nodes differ in cluster-discovery-replicas".to_owned());
                    } else if profile.uses_discovery && !node.is_movable && node.slots_count == 0 {
                        survey.outage.get_or_insert(format!("the primary {} has keys but no slots", node.id));
                    }
                    survey.nodes.push(node);
                }
                Err(line) => {
                    survey.outage.get_or_insert(line);
                    let place = Place { zone: String::new(), host: known.ip.clone() };
                    survey.nodes.extend((!is_lost(known)).then(|| fixed_node(known, place)));
                }
            }
        }
        survey
    }

    /// Runs `work` on the connection to a node, which is opened if there is none.
    ///
    /// # Errors
    /// One line: the node does not answer, another one has its address, or `work` has failed.
    pub fn with<T>(
        &mut self,
        known: &KnownNode,
        access: Access<'_>,
        work: impl FnOnce(&mut Member) -> Result<T, Trouble>,
    ) -> Result<T, String> {
        let mut member = match self.members.remove(&known.id) {
            Some(member) => member,
            None => super::connect(&address_of(known, access), access.credentials)?,
        };
        let is_same = |member: &Member| member.id() == known.id;
        let moved = |member: &Member| format!("the node {} is no longer at {}", known.id, member.name());
        if member.client.renew()? {
            member.refresh()?;
        }
        if !is_same(&member) {
            return Err(moved(&member));
        }
        let result = work(&mut member)?;
        // `work` may have found that the node was reset.
        if !is_same(&member) {
            return Err(moved(&member));
        }
        self.members.insert(known.id, member);
        Ok(result)
    }

    /// Closes the connections to all nodes but those for which `is_needed` holds.
    pub fn keep(&mut self, is_needed: impl Fn(HexId) -> bool) {
        self.members.retain(|id, _| is_needed(*id));
    }
}

/// Returns where a node is asked.
pub fn address_of(known: &KnownNode, access: Access<'_>) -> HostPort {
    match access.found.iter().find(|(_, id)| **id == known.id) {
        Some((address, _)) => super::host_port(*address),
        None => HostPort { host: known.ip.clone(), port: known.port },
    }
}

/// Returns a node as its own answers describe it: the view of another node may be seconds behind.
fn describe(member: &mut Member) -> Result<(Node, Profile), Trouble> {
    member.refresh()?;
    let profile = Profile::ask(&mut member.client)?;
    let place = member.place()?;
    let mut node = Node { is_leaving: profile.is_leaving, ..fixed_node(member.myself(), place) };
    if node.primary.is_some() {
        node.is_movable = profile.uses_discovery;
        node.is_synchronised = is_linked(&mut member.client, profile.resizes)?;
    } else if node.slots_count == 0 {
        node.is_movable = profile.uses_discovery && member.keys_count()? == 0;
    }
    Ok((node, profile))
}

/// Whether a replica's link is up, and it is in the in-sync set if there is one. Only resizing depends on the answer, so
/// only then the user needs the right to ask.
fn is_linked(client: &mut Client, must_answer: bool) -> Result<bool, Trouble> {
    match client.info(&["replication"]) {
        Ok(info) => {
            let has_set = info.number("sync_set_version").is_some_and(|version| version > 0);
            Ok(info.text("master_link_status") == "up" && (!has_set || info.is_set("sync_member")))
        }
        Err(trouble) if trouble.reply().is_some() && !must_answer => Ok(false),
        Err(trouble) => Err(trouble),
    }
}

/// Returns a node whose role no plan changes.
fn fixed_node(known: &KnownNode, place: Place) -> Node {
    Node {
        id: known.id,
        place,
        primary: known.primary,
        slots_count: known.slots_count(),
        is_synchronised: false,
        is_leaving: false,
        is_movable: false,
    }
}
