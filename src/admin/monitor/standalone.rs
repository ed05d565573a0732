//! The picture of nodes without cluster mode, which know each other only as primary and replica. Pure: reports in,
//! shards out.

use std::collections::BTreeMap;

use super::model::{Shard, Snapshot};
use super::watched::{Addresses, Watched};
use crate::admin::client::HostPort;

/// Returns the shards, and the addresses that must be polled to see them.
pub fn picture(entry: &HostPort, addresses: &Addresses) -> (Snapshot, Vec<HostPort>) {
    let names = names(entry, addresses);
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
    let primary_of = |address: &HostPort| direct_primary(address).or_else(|| lister(address));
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
    let shown = || addresses.keys().filter(|address| names[address] == *address);
    let shard = |root: &HostPort| Shard {
        primary: node(root),
        replicas: shown().filter(|address| root_of(address) == Some(root)).map(node).collect(),
        ..Shard::default()
    };
    let shards = shown().filter(|address| root_of(address).is_none()).map(shard).collect();
    let answering = addresses.iter().filter(|(_, watched)| watched.current().is_some());
    let reports = addresses.values().filter_map(Watched::current);
    let linked = reports.flat_map(|report| report.info.primary().into_iter().chain(report.info.replicas()));
    (Snapshot { shards, ..Snapshot::default() }, answering.map(|(address, _)| address.clone()).chain(linked).collect())
}

/// Returns for each address the one under which its process is shown: `localhost:6379` and `127.0.0.1:6379` are one node.
fn names<'a>(entry: &HostPort, addresses: &'a Addresses) -> BTreeMap<&'a HostPort, &'a HostPort> {
    let mut by_process: BTreeMap<&str, &HostPort> = BTreeMap::new();
    let (first, others): (Vec<_>, Vec<_>) = addresses.iter().partition(|(address, _)| *address == entry);
    let name = |(address, watched): (&'a HostPort, &'a Watched)| {
        let process = watched.last.as_ref().map(|last| last.info.text("run_id")).filter(|id| !id.is_empty());
        (address, process.map_or(address, |process| *by_process.entry(process).or_insert(address)))
    };
    first.into_iter().chain(others).map(name).collect()
}
