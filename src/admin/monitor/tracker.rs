//! Turns the outcomes of polls into a [`Snapshot`] and a history. Pure: it has no thread, socket or clock.

use std::collections::{BTreeMap, VecDeque};

use super::model::{Load, Move, Node, Point, Service, Severity, Snapshot, Stats};
use super::poller::Outcome;
use super::takeovers::Takeovers;
use super::watched::{Addresses, Watched};
use super::{HISTORY_S, cluster, findings, standalone};
use crate::admin::client::HostPort;
use crate::base::sorting::CompactSort;

/// A cluster has at most about 1000 nodes. The limit is for a node that lists nonsense.
const ADDRESSES_MAX: usize = 2048;

/// The state of a monitor.
#[derive(Debug, Default)]
pub struct Tracker {
    entry: HostPort,
    tls_options: String,
    addresses: Addresses,
    snapshot: Snapshot,
    /// The second in which `snapshot` was made.
    second: u64,
    takeovers: Takeovers,
    total_history: VecDeque<Point>,
    /// By [`Node::id`].
    node_histories: BTreeMap<String, VecDeque<Point>>,
}

impl Tracker {
    /// `tls_options` are added to the commands in findings.
    pub fn new(entry: HostPort, tls_options: String) -> Tracker {
        let mut addresses = Addresses::new();
        addresses.insert(entry.clone(), Watched::default());
        Tracker { entry, tls_options, addresses, ..Tracker::default() }
    }

    /// Records the outcome of a poll. It shows after the next [`Tracker::refresh`].
    pub fn record(&mut self, address: &HostPort, outcome: Outcome) {
        if let Some(watched) = self.addresses.get_mut(address) {
            watched.record(outcome);
        }
    }

    /// Returns the addresses that must be polled.
    pub fn addresses(&self) -> impl Iterator<Item = &HostPort> {
        self.addresses.keys()
    }

    /// Returns the picture of the last [`Tracker::refresh`].
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the second of the last [`Tracker::refresh`].
    pub fn second(&self) -> u64 {
        self.second
    }

    /// Returns the load of a node, or without one the total, the oldest second first.
    pub fn history(&self, node_id: Option<&str>) -> impl DoubleEndedIterator<Item = &Point> {
        node_id.map_or(Some(&self.total_history), |id| self.node_histories.get(id)).into_iter().flatten()
    }

    /// Makes a new snapshot. `second` counts from the start of the monitor, and never decreases.
    pub fn refresh(&mut self, second: u64) {
        if second > self.second {
            self.add_to_history();
        }
        let is_cluster = self.addresses.values().any(|watched| watched.view().is_some());
        let (mut snapshot, wanted) = match is_cluster {
            true => cluster::picture(&self.entry, &self.addresses),
            false => standalone::picture(&self.entry, &self.addresses, !self.tls_options.is_empty()),
        };
        snapshot.entry = self.entry.to_string();
        snapshot.shards.iter_mut().for_each(|shard| shard.service = Service::of(&shard.primary));
        sort(&mut snapshot);
        add_totals(&mut snapshot);
        for step in &mut snapshot.moves {
            let is_same = |earlier: &&Move| {
                **earlier == Move { idle_s: earlier.idle_s, keys_total: earlier.keys_total, ..step.clone() }
            };
            let earlier = self.snapshot.moves.iter().find(is_same);
            step.idle_s = earlier.map_or(0, |earlier| earlier.idle_s + (second - self.second));
        }
        snapshot.findings = findings::find(&snapshot, &self.tls_options);
        let notes = self.takeovers.follow(&snapshot, second, &self.tls_options);
        // A takeover explains the warnings, so it is the first note.
        let warnings_count = snapshot.findings.partition_point(|finding| finding.severity != Severity::Note);
        snapshot.findings.splice(warnings_count..warnings_count, notes);
        (self.snapshot, self.second) = (snapshot, second);
        self.keep_polling(wanted);
    }

    /// Polls `wanted`, and for [`HISTORY_S`] more what was wanted before. So a replica that its primary no longer lists
    /// stays in sight, and a cluster is found again if the entry comes back first and has forgotten it.
    fn keep_polling(&mut self, wanted: Vec<HostPort>) {
        for address in wanted.into_iter().chain([self.entry.clone()]) {
            if self.addresses.len() < ADDRESSES_MAX || self.addresses.contains_key(&address) {
                self.addresses.entry(address).or_default().wanted_second = self.second;
            }
        }
        self.addresses.retain(|_, watched| watched.wanted_second + HISTORY_S > self.second);
    }

    /// Appends the last snapshot of the second that has ended.
    fn add_to_history(&mut self) {
        let second = self.second;
        let append = |history: &mut VecDeque<Point>, load: Load| {
            history.retain(|point| point.second + HISTORY_S > second);
            history.push_back(Point { second, load });
        };
        append(&mut self.total_history, self.snapshot.load);
        let mut earlier = std::mem::take(&mut self.node_histories);
        for node in self.snapshot.nodes() {
            let mut history = earlier.remove(&node.id).unwrap_or_default();
            append(&mut history, node.stats.as_ref().map(|stats| stats.load).unwrap_or_default());
            self.node_histories.insert(node.id.clone(), history);
        }
    }
}

fn sort(snapshot: &mut Snapshot) {
    let place = |node: &Node| (node.host.clone(), node.port, node.id.clone());
    snapshot.shards.compact_sort_by_cached_key(|shard| {
        (shard.slots.first().map_or(u16::MAX, |range| range.first), place(&shard.primary))
    });
    snapshot.shards.iter_mut().for_each(|shard| shard.replicas.compact_sort_by_cached_key(place));
}

fn add_totals(snapshot: &mut Snapshot) {
    let primaries = snapshot.nodes().filter(|node| !node.is_replica);
    let primaries: Vec<&Stats> = primaries.filter_map(|node| node.stats.as_ref()).collect();
    let values = |value: fn(&Load) -> Option<f64>| primaries.iter().filter_map(move |stats| value(&stats.load));
    let sum = |value| values(value).reduce(|sum, value| sum + value);
    let mean = |weighted, weight| sum(weighted).zip(sum(weight)).map(|(weighted, weight)| weighted / weight);
    let load = Load {
        sync_wait_us: values(|load| load.sync_wait_us).reduce(f64::max),
        requests_per_s: sum(|load| load.requests_per_s),
        command_us: mean(|load| Some(load.command_us? * load.requests_per_s?), |load| load.requests_per_s),
        ping_us: values(|load| load.ping_us).reduce(f64::max),
        memory_bytes: sum(|load| load.memory_bytes),
        lookups_per_s: sum(|load| load.lookups_per_s),
        hit_ratio: mean(|load| Some(load.hit_ratio? * load.lookups_per_s?), |load| load.lookups_per_s),
        evictions_per_s: sum(|load| load.evictions_per_s),
        errors_per_s: snapshot
            .nodes()
            .filter_map(|node| node.stats.as_ref()?.load.errors_per_s)
            .reduce(|sum, rate| sum + rate),
        network_bytes_per_s: sum(|load| load.network_bytes_per_s),
    };
    let keys = primaries.iter().map(|stats| stats.keys).fold(0, u64::saturating_add);
    let clients = snapshot.nodes().filter_map(|node| Some(node.stats.as_ref()?.clients)).fold(0, u64::saturating_add);
    (snapshot.load, snapshot.keys, snapshot.clients) = (load, keys, clients);
}
