//! Joins the views of a cluster's nodes into one picture. Pure: reports in, shards out.
//!
//! Views differ while the cluster changes. The members are those that most nodes list. A node that answers is believed
//! about itself, and the newest view about the others. Of two claims to a slot, the higher config epoch wins.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::model::{Move, Node, Shard, Snapshot, Status};
use super::moves::{self, ranges_of};
use super::poller::Report;
use super::text::is_host;
use super::watched::{Addresses, Watched};
use crate::admin::client::HostPort;
use crate::admin::topology::{KnownNode, View};
use crate::admin::trees::CollectTree;
use crate::base::hex::HexId;
use crate::base::slot::SlotSet;
use crate::base::sorting::CompactSort;

/// One node of the cluster.
struct Member<'a> {
    /// Its own line of CLUSTER NODES if it answers, and else `listed`.
    line: &'a KnownNode,
    /// Its line in the newest view.
    listed: &'a KnownNode,
    /// Where it is asked.
    address: Option<HostPort>,
    /// Its addresses that were tried first, in vain. They are still polled, so that they are known to be of no use.
    tried: Vec<HostPort>,
    /// `None` until its address is polled, and if another node answers there.
    watched: Option<&'a Watched>,
}

/// Returns the shards, unassigned slots and moves, and the addresses that must be polled to see them.
pub fn picture(entry: &HostPort, addresses: &Addresses) -> (Snapshot, Vec<HostPort>) {
    let members = members(entry, addresses);
    let answering = || members.values().filter_map(|member| member.watched?.current());
    let mut opinions: BTreeMap<HexId, Status> = BTreeMap::new();
    for line in answering()
        .filter(|report| !is_shut_out(report))
        .filter_map(|report| report.view.as_ref())
        .flat_map(View::settled)
    {
        if line.has_failed {
            opinions.insert(line.id, Status::Failed);
        } else if line.may_have_failed {
            opinions.entry(line.id).or_insert(Status::Suspected);
        }
    }
    let node = |member: &Member<'_>| {
        let node = member.node(primary_of(member, &members).and_then(|primary| primary.watched), addresses);
        Node { status: opinions.get(&member.line.id).copied().unwrap_or(node.status), ..node }
    };
    let (slots, unassigned) = assign_slots(&members);
    let heads = members.values().filter(|member| primary_of(member, &members).is_none());
    let shard = |head: &Member<'_>| Shard {
        primary: node(head),
        replicas: Vec::new(),
        slots: slots.get(&head.line.id).map(ranges_of).unwrap_or_default(),
        ..Shard::default()
    };
    let mut shards: BTreeMap<HexId, Shard> = heads.map(|head| (head.line.id, shard(head))).collect_tree();
    for member in members.values() {
        if let Some(shard) = primary_of(member, &members).and_then(|primary| shards.get_mut(&primary.line.id)) {
            shard.replicas.push(node(member));
        }
    }
    let name = |id: String| {
        let member = HexId::parse(id.as_bytes()).and_then(|id| members.get(&id));
        member.and_then(|member| member.address.as_ref()).map_or(id, HostPort::to_string)
    };
    let moves = moves::join(answering().map(|report| &report.moves)).into_iter();
    let snapshot = Snapshot {
        is_cluster: true,
        shards: shards.into_values().collect(),
        unassigned: ranges_of(&unassigned),
        moves: moves.map(|step| Move { from: name(step.from), to: name(step.to), ..step }).collect(),
        ..Snapshot::default()
    };
    (snapshot, members.values().flat_map(|member| member.address.iter().chain(&member.tried)).cloned().collect())
}

/// Whether a node suspects most others while its authentication on the bus fails. Its opinion of them then says nothing.
fn is_shut_out(report: &Report) -> bool {
    let lines = || report.view.iter().flat_map(View::settled);
    let suspected_count = lines().filter(|line| line.has_failed || line.may_have_failed).count();
    report.stats.fails_authentication() && 2 * suspected_count > lines().count()
}

fn members<'a>(entry: &HostPort, addresses: &'a Addresses) -> BTreeMap<HexId, Member<'a>> {
    let Some(view) = reference_view(entry, addresses) else { return BTreeMap::new() };
    let id_at = |address: &HostPort| Some(addresses.get(address)?.view()?.myself().id);
    // The user may reach the entry in a way that the cluster does not know, such as through a tunnel.
    let entry_id = id_at(entry);
    let entry_answers = addresses.get(entry).is_some_and(|watched| watched.current().is_some());
    let is_outside = view.nodes().iter().any(|node| node.client_address.as_ref() == Some(entry));
    let member = |listed: &'a KnownNode| {
        let (announced, tried) = choose_address(listed, is_outside, addresses);
        // A node may not know its own IP address, or name an old one.
        let known = || addresses.keys().find(|address| id_at(address) == Some(listed.id)).cloned();
        let address = match announced {
            _ if entry_id == Some(listed.id) && entry_answers => Some(entry.clone()),
            Some(announced) if !listed.is_myself => Some(announced),
            announced => announced.filter(|address| addresses.contains_key(address)).or_else(known),
        };
        let is_other = address.as_ref().and_then(id_at).is_some_and(|id| id != listed.id);
        let watched = address.as_ref().and_then(|address| addresses.get(address)).filter(|_| !is_other);
        let own = watched.and_then(|watched| watched.current()?.view.as_ref()).map(View::myself);
        (listed.id, Member { line: own.unwrap_or(listed), listed, address, tried, watched })
    };
    view.settled().map(member).collect_tree()
}

/// Returns the first of a node's addresses that is not known to be of no use, and those before it. If all are of no
/// use, returns the one at which the node has answered before, or else the first, and the others.
fn choose_address(node: &KnownNode, is_outside: bool, addresses: &Addresses) -> (Option<HostPort>, Vec<HostPort>) {
    let mut all = node.addresses(is_outside);
    all.retain(|address| is_host(&address.host));
    let id_at = |address: &HostPort| Some(addresses.get(address)?.view()?.myself().id);
    let is_useless = |address: &HostPort| {
        let has_failed = addresses.get(address).is_some_and(|watched| watched.problem.is_some());
        has_failed || id_at(address).is_some_and(|id| id != node.id)
    };
    if let Some(at) = all.iter().position(|address| !is_useless(address)) {
        all.truncate(at + 1);
        return (all.pop(), all);
    }
    let at = all.iter().position(|address| id_at(address) == Some(node.id)).unwrap_or(0);
    ((at < all.len()).then(|| all.remove(at)), all)
}

/// Returns the newest of the views that list the same nodes as most others. So a node that has left the cluster, or
/// has joined another one, does not change the picture. Old views count only if no node answers.
fn reference_view<'a>(entry: &HostPort, addresses: &'a Addresses) -> Option<&'a View> {
    let mut groups: BTreeMap<(bool, Vec<HexId>), Vec<_>> = BTreeMap::new();
    for (address, watched) in addresses {
        let Some(view) = watched.view() else { continue };
        let mut ids: Vec<HexId> = view.settled().map(|node| node.id).collect();
        ids.compact_sort();
        groups.entry((watched.current().is_some(), ids)).or_default().push((address, watched));
    }
    let (_, group) = groups.into_iter().max_by_key(|((answers, ids), group)| {
        (*answers, group.len(), ids.len(), group.iter().any(|(address, _)| *address == entry))
    })?;
    let (_, newest) = group.into_iter().max_by_key(|(_, watched)| watched.last.as_ref().map(|report| report.second))?;
    newest.view()
}

/// Returns the primary at the end of the chain that a replica follows. `None` for a primary, and for a replica whose
/// primary is not known, which then stands alone.
fn primary_of<'m, 'a>(member: &Member<'a>, members: &'m BTreeMap<HexId, Member<'a>>) -> Option<&'m Member<'a>> {
    let next = |member: &Member<'a>| members.get(&member.line.primary.filter(|_| member.line.is_replica)?);
    std::iter::successors(next(member), |member| next(member))
        .take(members.len())
        .find(|member| !member.line.is_replica)
}

/// Returns the slots of each primary, and those of none.
fn assign_slots(members: &BTreeMap<HexId, Member<'_>>) -> (BTreeMap<HexId, SlotSet>, SlotSet) {
    let mut primaries: Vec<&Member<'_>> = members.values().filter(|member| !member.line.is_replica).collect();
    primaries.compact_sort_by_key(|member| Reverse(member.line.config_epoch));
    let own_claims = primaries.iter().map(|member| member.line);
    // During a move or a failover, the old owner may have reported after the change, and the new one before it.
    let listed_claims = primaries.iter().map(|member| member.listed);
    let (mut slots, mut free) = (BTreeMap::<HexId, SlotSet>::new(), SlotSet::full());
    for line in own_claims.chain(listed_claims) {
        slots.entry(line.id).or_default().extend(line.served().filter(|slot| free.remove(*slot)));
    }
    (slots, free)
}

impl Member<'_> {
    fn node(&self, primary: Option<&Watched>, addresses: &Addresses) -> Node {
        let (id, is_replica) = (self.line.id.to_string(), self.line.is_replica);
        let Some(address) = &self.address else {
            let problem = Some("The cluster knows no address of this node".to_owned());
            return Node { id, is_replica, status: Status::Unreachable, problem, ..Node::default() };
        };
        let mut node = self.watched.unwrap_or(&Watched::default()).node(id, address, primary);
        if self.watched.is_none() && addresses.contains_key(address) {
            (node.status, node.problem) = (Status::Unreachable, Some(format!("{address} now leads to another node")));
        }
        Node { is_replica, ip: self.listed.ip.clone(), ..node }
    }
}
