//! The families of cluster mode: the cluster as this node sees it, the bus, and slots that move between nodes.

use super::{Family, computed, counter, gauge};
use crate::base::slot::SLOTS_COUNT;
use crate::cluster::figures::{ClusterFigures, NodeState, SlotCounts};
use crate::cluster::message::Kind;
use crate::cluster::migration::{End, Totals};
use crate::metrics::samples::Samples;
use crate::metrics::scrape::Scrape;

const DIRECTIONS: [(&str, End); 2] = [("out", End::Export), ("in", End::Import)];

pub(super) const FAMILIES: &[Family] = &[
    gauge("cluster_node_info", computed(node_info), "Always 1. The labels are the ids of this node and of its shard."),
    gauge(
        "cluster_ok",
        computed(|s, out| one(s, out, |cluster| f64::from(cluster.is_ok))),
        "Whether cluster_state is ok.",
    ),
    gauge("cluster_slots", computed(slots), "Slots of the cluster, by the state of the node that serves them."),
    gauge(
        "cluster_own_slots",
        computed(|s, out| one(s, out, |cluster| cluster.own_slots as f64)),
        "Slots that this node serves.",
    ),
    gauge("cluster_nodes", computed(nodes), "Known nodes, by role and state."),
    gauge("cluster_size", computed(|s, out| one(s, out, |cluster| cluster.size as f64)), "Primaries that serve slots."),
    gauge(
        "cluster_current_epoch",
        computed(|s, out| one(s, out, |cluster| cluster.current_epoch.0 as f64)),
        "The current epoch.",
    ),
    gauge(
        "cluster_config_epoch",
        computed(|s, out| one(s, out, |cluster| cluster.config_epoch.0 as f64)),
        "The config epoch of this shard.",
    ),
    counter("cluster_messages_total", computed(messages), "Packets of the cluster bus."),
    counter(
        "cluster_damaged_messages_total",
        computed(|s, out| one(s, out, |cluster| cluster.bus.damaged as f64)),
        "Packets that could not be decoded.",
    ),
    counter(
        "cluster_link_overflows_total",
        computed(|s, out| one(s, out, |cluster| cluster.bus.overrun as f64)),
        "Links closed because of cluster-link-sendbuf-limit.",
    ),
    gauge("cluster_open_slots", computed(open_slots), "Slots that move key by key: MIGRATING is out, IMPORTING is in."),
    gauge(
        "migration_slots",
        computed(|s, out| by_direction(s, out, |end| s.view.node.moving_slots[end as usize] as f64)),
        "Slots that CLUSTER MIGRATESLOTS is moving.",
    ),
    counter(
        "migration_moved_slots_total",
        computed(|s, out| by_direction(s, out, |end| s.view.node.migrations.moved_slots[end as usize] as f64)),
        "Slots that CLUSTER MIGRATESLOTS has moved.",
    ),
    counter("migrations_total", computed(ended_migrations), "Jobs of CLUSTER MIGRATESLOTS that have ended."),
    counter(
        "migration_sent_keys_total",
        computed(|s, out| one(s, out, |_| s.view.node.migrations.sent_keys as f64)),
        "Keys that CLUSTER MIGRATESLOTS has sent.",
    ),
    counter(
        "migration_sent_bytes_total",
        computed(|s, out| one(s, out, |_| s.view.node.migrations.sent_bytes as f64)),
        "Bytes that CLUSTER MIGRATESLOTS has sent.",
    ),
];

/// Adds a sample without labels, in cluster mode.
fn one(scrape: &Scrape<'_>, out: &mut Samples, value: impl Fn(&ClusterFigures) -> f64) {
    if let Some(cluster) = &scrape.view.node.cluster {
        out.add(&[], value(cluster));
    }
}

/// Adds a sample for each end of a move, in cluster mode.
fn by_direction(scrape: &Scrape<'_>, out: &mut Samples, value: impl Fn(End) -> f64) {
    if scrape.view.node.cluster.is_some() {
        DIRECTIONS.into_iter().for_each(|(direction, end)| out.add(&[("direction", direction)], value(end)));
    }
}

fn node_info(scrape: &Scrape<'_>, out: &mut Samples) {
    let Some(cluster) = &scrape.view.node.cluster else { return };
    out.add(&[("id", cluster.id.as_str()), ("shard", cluster.shard.as_str())], 1.0);
}

fn slots(scrape: &Scrape<'_>, out: &mut Samples) {
    let Some(cluster) = &scrape.view.node.cluster else { return };
    let (SlotCounts { ok, pfail, fail }, unassigned) = (cluster.slots, SLOTS_COUNT - cluster.slots.assigned());
    for (state, count) in [("ok", ok), ("pfail", pfail), ("fail", fail), ("unassigned", unassigned)] {
        out.add(&[("state", state)], count as f64);
    }
}

fn nodes(scrape: &Scrape<'_>, out: &mut Samples) {
    let Some(cluster) = &scrape.view.node.cluster else { return };
    for (role, counts) in [("primary", cluster.primaries), ("replica", cluster.replicas)] {
        for (name, state) in [("ok", NodeState::Ok), ("pfail", NodeState::Pfail), ("fail", NodeState::Fail)] {
            out.add(&[("role", role), ("state", name)], counts[state as usize] as f64);
        }
    }
}

fn messages(scrape: &Scrape<'_>, out: &mut Samples) {
    let Some(cluster) = &scrape.view.node.cluster else { return };
    for (direction, counts) in [("out", cluster.bus.sent), ("in", cluster.bus.received)] {
        for (kind, count) in Kind::ALL.into_iter().zip(counts) {
            out.add(&[("direction", direction), ("type", kind.name())], count as f64);
        }
    }
}

fn open_slots(scrape: &Scrape<'_>, out: &mut Samples) {
    let Some(cluster) = &scrape.view.node.cluster else { return };
    by_direction(scrape, out, |end| match end {
        End::Export => cluster.migrating_slots as f64,
        End::Import => cluster.importing_slots as f64,
    });
}

fn ended_migrations(scrape: &Scrape<'_>, out: &mut Samples) {
    if scrape.view.node.cluster.is_none() {
        return;
    }
    for (direction, end) in DIRECTIONS {
        for (outcome, count) in Totals::OUTCOMES.into_iter().zip(scrape.view.node.migrations.ended[end as usize]) {
            out.add(&[("direction", direction), ("result", outcome.name())], count as f64);
        }
    }
}
