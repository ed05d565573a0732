//! The picture of nodes without cluster mode, which know each other as primary and replica, or as members of a
//! failover group. Pure: reports in, shards out.

use std::collections::BTreeMap;

use super::model::{Group, GroupMember, Shard, Snapshot};
use super::watched::{Addresses, Watched};
use crate::admin::client::HostPort;
use crate::admin::trees::CollectTree;

/// Returns the shards, and the addresses that must be polled to see them.
pub fn picture(entry: &HostPort, addresses: &Addresses, uses_tls: bool) -> (Snapshot, Vec<HostPort>) {
    let group = group_of(addresses, uses_tls);
    let members = || group.iter().flat_map(|group| &group.members);
    // The entry of a group may lead to whichever member is the primary, so it names none.
    let preferred: Vec<HostPort> =
        if group.is_some() { members().map(GroupMember::address).collect() } else { vec![entry.clone()] };
    let names = names(&preferred, addresses);
    let member_at = |address: &HostPort| members().find(|member| names.get(&member.address()) == Some(&address));
    let elected = members().find(|member| member.is_primary).and_then(|primary| names.get(&primary.address()).copied());
    let direct_primary = |address: &HostPort| {
        let primary = addresses.get(address)?.last.as_ref()?.info.primary()?;
        names.get(&primary).copied()
    };
    // A replica that has never answered is known only from the list of its primary.
    let lister = |address: &HostPort| {
        let lists = |watched: &Watched| watched.current().is_some_and(|last| last.info.replicas().contains(address));
        let is_silent = addresses.get(address)?.last.is_none();
        addresses.iter().find(|(_, watched)| is_silent && lists(watched)).map(|(primary, _)| names[primary])
    };
    // The group's word counts before that of a member which is down, or has not heard of a failover.
    let primary_of = |address: &HostPort| match elected.filter(|_| member_at(address).is_some()) {
        Some(elected) => Some(elected).filter(|elected| *elected != address),
        None => direct_primary(address).or_else(|| lister(address)),
    };
    // Replicas can have replicas. Those that follow each other in a circle stand alone.
    let root_of = |address: &HostPort| {
        let chain = std::iter::successors(primary_of(address), |address| primary_of(address));
        chain.take(addresses.len()).find(|address| primary_of(address).is_none())
    };
    let node = |address: &HostPort| {
        let primary = primary_of(address).and_then(|primary| addresses.get(primary));
        let mut node = addresses[address].node(address.to_string(), address, primary);
        node.is_replica |= primary.is_some();
        node
    };
    // A member that has left its group, or has moved, is no longer shown once it is silent.
    let has_data = |address: &HostPort| match member_at(address) {
        Some(member) => !member.is_witness,
        None => elected.is_none() || addresses[address].current().is_some(),
    };
    let shown = || addresses.keys().filter(|address| names[address] == *address && has_data(address));
    let shard = |root: &HostPort| Shard {
        primary: node(root),
        replicas: shown().filter(|address| root_of(address) == Some(root)).map(node).collect(),
        ..Shard::default()
    };
    let shards = shown().filter(|address| root_of(address).is_none()).map(shard).collect();
    let answering = addresses.iter().filter(|(_, watched)| watched.current().is_some());
    let reports = addresses.values().filter_map(Watched::current);
    let linked = reports.flat_map(|report| report.info.primary().into_iter().chain(report.info.replicas()));
    let wanted = answering.map(|(address, _)| address.clone()).chain(linked).chain(members().map(GroupMember::address));
    let wanted = wanted.collect();
    (Snapshot { shards, group, ..Snapshot::default() }, wanted)
}

/// Returns the failover group as the best informed member that answers sees it.
fn group_of(addresses: &Addresses, uses_tls: bool) -> Option<Group> {
    let groups = addresses.values().filter_map(|watched| watched.current()?.info.group(uses_tls));
    groups.max_by_key(|group| (group.epoch, group.outage.is_empty(), group.voters_up))
}

/// Returns for each address the one under which its process is shown: `localhost:6379` and `127.0.0.1:6379` are one node.
fn names<'a>(preferred: &[HostPort], addresses: &'a Addresses) -> BTreeMap<&'a HostPort, &'a HostPort> {
    let mut by_process: BTreeMap<&str, &HostPort> = BTreeMap::new();
    let (first, others): (Vec<_>, Vec<_>) = addresses.iter().partition(|(address, _)| preferred.contains(address));
    let name = |(address, watched): (&'a HostPort, &'a Watched)| {
        let process = watched.last.as_ref().map(|last| last.info.text("run_id")).filter(|id| !id.is_empty());
        (address, process.map_or(address, |process| *by_process.entry(process).or_insert(address)))
    };
    first.into_iter().chain(others).map(name).collect_tree()
}
