//! What the cluster's machine must know about this node's data before each step (core 0).

use crate::base::hex::HexId;
use crate::base::leadership::{Files, HistoryMark, HistoryPlace};
use crate::cluster::machine::{Acknowledgement, DataFacts, Event, Fact, UpstreamFacts};
use crate::cluster::membership::Step;
use crate::config::Config;
use crate::engine::core::FirstCore;
use crate::replication::history::HistoryFacts;
use crate::replication::replicas::Replica;

/// Tells the cluster's machine this node's replication offset. Returns true if a manual failover has waited for it.
pub fn report(core: &mut FirstCore<'_>) -> bool {
    let now = core.time.clock.monotonic();
    // The node lacks its data from when the primary's are loaded until they are there. Data that only wait for the end
    // of a pause are there: a promotion swaps them in. A large buffer of the stream counts as part of the load.
    let lacks_data =
        core.view.disk.replaces_files && !core.view.disk.is_swap_held || core.node().replication.has_large_buffer();
    let is_disk_failing = core.view.disk.refusal.is_some();
    let node = core.node_mut();
    let Some(cluster) = &mut node.cluster else { return false };
    let replication = &node.replication;
    let at = |offset| HistoryPlace { history: HistoryMark::of(&replication.history.id), offset };
    let data = match &replication.upstream {
        None => DataFacts { place: Some(at(replication.place_of_all())), upstream: None },
        Some(upstream) => {
            let heard = if upstream.is_linked() { Some(upstream.last_io) } else { upstream.down_since };
            // An order may not have been carried out yet. The link is still the old one then.
            let is_ordered = cluster.machine().ownership().follows(&upstream.host, upstream.port);
            // An election counts what a lost link has left, because this node applies that before it leads. A manual
            // failover waits until the stream is applied.
            let offset = upstream.applied + if upstream.is_linked() { 0 } else { upstream.aside_bytes };
            DataFacts {
                // Data that are being replaced, or have diverged, are at no place.
                place: upstream.resumes.then(|| replication.crash_place().map_or(at(offset), place_of)),
                upstream: Some(UpstreamFacts {
                    is_linked: upstream.is_linked() && is_ordered,
                    has_synced: upstream.has_synced && is_ordered,
                    age_ms: heard.map(|heard| now.since(heard).max(0).unsigned_abs()),
                }),
            }
        }
    };
    cluster.note_data(data, lacks_data, is_disk_failing)
}

/// Tells the machine of a cluster's node whether it has keys. Those of the other cores count as of their last tick.
pub fn report_keys(core: &mut FirstCore<'_>) {
    if core.view.config.cluster_enabled {
        let has_keys = core.has_keys_on_any_core();
        core.node_mut().cluster.iter_mut().for_each(|cluster| cluster.note(Fact::HasKeys(has_keys)));
    }
}

/// Tells the cluster's machine what the replicas have acknowledged. The caller must carry out the step.
pub fn report_acknowledgements(core: &mut FirstCore<'_>) -> Option<Step> {
    report(core);
    let clock = core.time.clock;
    let node = core.node_mut();
    let all: Vec<Acknowledgement<'_>> = node.replication.replicas.list.iter().filter_map(acknowledgement).collect();
    Some(node.cluster.as_mut()?.step(&clock, Event::Acknowledgements(&all)))
}

fn acknowledgement(replica: &Replica) -> Option<Acknowledgement<'_>> {
    Some(Acknowledgement {
        node: replica.facts.node_id,
        host: &replica.host,
        port: replica.facts.port,
        offset: replica.acked.filter(|_| replica.is_counted())?,
        at_ms: replica.heard.0.try_into().ok()?,
    })
}

/// Describes the files from which the node has started. `loaded` is what they say, or `None` if there were none.
pub fn files_at_start(loaded: Option<HistoryFacts>, config: &Config) -> Files {
    match loaded {
        None => Files::Absent { are_expected: config.appendonly || !config.save.is_empty() },
        Some(HistoryFacts { append_only: Some(files), .. }) => files,
        Some(facts) => Files::Snapshot(facts.id.zip(facts.place).map(place_of)),
    }
}

fn place_of((id, offset): (HexId, u64)) -> HistoryPlace {
    HistoryPlace { history: HistoryMark::of(&id), offset }
}
