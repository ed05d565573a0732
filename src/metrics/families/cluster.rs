//! The families of cluster mode: the cluster as this node sees it, the bus, and slots that move between nodes.

use super::Source::{Cluster, ClusterBy, Migrations};
use super::{Family, counter, gauge};
use crate::base::slot::SLOTS_COUNT;
use crate::cluster::figures::{ClusterFigures, NodeState, SlotCounts};
use crate::cluster::message::Kind;
use crate::cluster::migration::{End, Totals};
use crate::metrics::samples::Samples;
use crate::metrics::snapshot::NodeSnapshot;

const DIRECTIONS: [(&str, End); 2] = [("out", End::Export), ("in", End::Import)];

pub(super) const FAMILIES: &[Family] = &[
    gauge("cluster_node_info", ClusterBy(node_info), "Always 1. The labels are the ids of this node and of its shard."),
    gauge("cluster_ok", Cluster(|cluster| f64::from(cluster.is_ok)), "Whether cluster_state is ok."),
    gauge("cluster_slots", ClusterBy(slots), "Slots of the cluster, by the state of the node that serves them."),
    gauge("cluster_own_slots", Cluster(|cluster| cluster.own_slots as f64), "Slots that this node serves."),
    gauge("cluster_nodes", ClusterBy(nodes), "Known nodes, by role and state."),
    gauge("cluster_size", Cluster(|cluster| cluster.size as f64), "Primaries that serve slots."),
    gauge("cluster_current_epoch", Cluster(|cluster| cluster.current_epoch.0 as f64), "The current epoch."),
    gauge("cluster_config_epoch", Cluster(|cluster| cluster.config_epoch.0 as f64), "The config epoch of this shard."),
    counter("cluster_messages_total", ClusterBy(messages), "Packets of the cluster bus."),
    counter(
        "cluster_damaged_messages_total",
        Cluster(|cluster| cluster.bus.damaged as f64),
        "Packets that could not be decoded.",
    ),
    counter(
        "cluster_link_overflows_total",
        Cluster(|cluster| cluster.bus.overrun as f64),
        "Links closed because of cluster-link-sendbuf-limit.",
    ),
    gauge(
        "cluster_open_slots",
        ClusterBy(open_slots),
        "Slots that move key by key: MIGRATING is out, IMPORTING is in.",
    ),
    gauge(
        "migration_slots",
        Migrations(|node, out| by_direction(out, node.moving_slots.map(|count| count as f64))),
        "Slots that CLUSTER MIGRATESLOTS is moving.",
    ),
    counter(
        "migration_moved_slots_total",
        Migrations(|node, out| by_direction(out, node.migrations.moved_slots.map(|count| count as f64))),
        "Slots that CLUSTER MIGRATESLOTS has moved.",
    ),
    counter("migrations_total", Migrations(ended_migrations), "Jobs of CLUSTER MIGRATESLOTS that have ended."),
    counter(
        "migration_sent_keys_total",
        Migrations(|node, out| out.add(&[], node.migrations.sent_keys as f64)),
        "Keys that CLUSTER MIGRATESLOTS has sent.",
    ),
    counter(
        "migration_sent_bytes_total",
        Migrations(|node, out| out.add(&[], node.migrations.sent_bytes as f64)),
        "Bytes that CLUSTER MIGRATESLOTS has sent.",
    ),
];

/// Adds a sample for each end of a move. `values` are by [`End`].
fn by_direction(out: &mut Samples, values: [f64; 2]) {
    DIRECTIONS.into_iter().for_each(|(direction, end)| out.add(&[("direction", direction)], values[end as usize]));
}

fn node_info(cluster: &ClusterFigures, out: &mut Samples) {
    out.add(&[("id", cluster.id.as_str()), ("shard", cluster.shard.as_str())], 1.0);
}

fn slots(cluster: &ClusterFigures, out: &mut Samples) {
    let (SlotCounts { ok, pfail, fail }, unassigned) = (cluster.slots, SLOTS_COUNT - cluster.slots.assigned());
    for (state, count) in [("ok", ok), ("pfail", pfail), ("fail", fail), ("unassigned", unassigned)] {
        out.add(&[("state", state)], count as f64);
    }
}

fn nodes(cluster: &ClusterFigures, out: &mut Samples) {
    for (role, counts) in [("primary", cluster.primaries), ("replica", cluster.replicas)] {
        for (name, state) in [("ok", NodeState::Ok), ("pfail", NodeState::Pfail), ("fail", NodeState::Fail)] {
            out.add(&[("role", role), ("state", name)], counts[state as usize] as f64);
        }
    }
}

fn messages(cluster: &ClusterFigures, out: &mut Samples) {
    for (direction, counts) in [("out", cluster.bus.sent), ("in", cluster.bus.received)] {
        for (kind, count) in Kind::ALL.into_iter().zip(counts) {
            out.add(&[("direction", direction), ("type", kind.name())], count as f64);
        }
    }
}

fn open_slots(cluster: &ClusterFigures, out: &mut Samples) {
    by_direction(out, [cluster.migrating_slots as f64, cluster.importing_slots as f64]);
}

fn ended_migrations(node: &NodeSnapshot, out: &mut Samples) {
    for (direction, end) in DIRECTIONS {
        for (outcome, count) in Totals::OUTCOMES.into_iter().zip(node.migrations.ended[end as usize]) {
            out.add(&[("direction", direction), ("result", outcome.name())], count as f64);
        }
    }
}
