//! What the cluster must know about this node's data, and what it decides about its role (core 0).

use super::log;
use crate::cluster::machine::{DataFacts, UpstreamFacts};
use crate::cluster::slot_changes::SlotChanges;
use crate::cluster::standing::{HistoryMark, HistoryPlace};
use crate::commands::cluster::{set_slot_of, set_slot_words};
use crate::commands::replication::upstream;
use crate::config::Primary;
use crate::engine::core::Core;
use crate::replication::state::Hold;
use crate::resp::{Args, write_request};
use crate::runtime::features::bus;
use crate::runtime::server::CoreServer;

/// Tells the cluster's machine how far this node's data are. Returns true if a manual failover has waited for them.
pub fn tell_of_data(core: &mut Core) -> bool {
    let Some(node) = &mut core.node else { return false };
    let Some(cluster) = &mut node.cluster else { return false };
    let books = &node.replication;
    let at = |offset| HistoryPlace { history: HistoryMark::of(&books.history.id), offset };
    let data = match &books.upstream {
        None => DataFacts { place: Some(at(books.place_of_all())), upstream: None },
        Some(upstream) => {
            let heard = if upstream.is_linked() { Some(upstream.last_io) } else { upstream.down_since };
            // An order may not have been carried out yet. The link is still the old one then.
            let is_ordered = cluster.machine().follows(&upstream.host, upstream.port);
            DataFacts {
                // While all data must come anew, this node has none to offer.
                place: upstream.resumes.then(|| at(upstream.applied)),
                upstream: Some(UpstreamFacts {
                    is_linked: upstream.is_linked() && is_ordered,
                    has_synced: upstream.has_synced && is_ordered,
                    age_ms: heard.map(|heard| core.clock.unix().since(heard).max(0).unsigned_abs()),
                }),
            }
        }
    };
    // The node lacks its data from when the primary's are loaded until they are there.
    cluster.note_data(data, core.disk.replaces_files)
}

/// Applies CLUSTER SETSLOT from the primary's stream.
pub(super) fn follow_set_slot(requests: &mut CoreServer, args: &Args<'_>) {
    if let Some((slot, form)) = set_slot_of(args) {
        apply_slot_changes(requests, &SlotChanges::one(slot, form));
    }
}

/// Applies what the primary's stream or snapshot says of its open slots.
pub fn apply_slot_changes(requests: &mut CoreServer, changes: &SlotChanges) {
    bus::step(requests, |machine, _| machine.apply_slot_changes(changes));
}

/// Writes the whole set of open slots to the stream, because a replica has begun to read it. The replica may have
/// another set: after a restart, either node has its set from nodes.conf.
pub fn tell_open_slots(requests: &mut CoreServer) {
    let node = requests.core.node();
    let Some(cluster) = node.cluster.as_deref() else { return };
    let open = cluster.machine().open_slots();
    let has_reader = node.replication.replicas.list.iter().any(|replica| replica.facts.slot_states);
    // A redis-server takes over only at exactly the offset that it was told, so the stream must not grow needlessly.
    let can_wait = open.is_empty() && node.replication.are_writes_held_for(Hold::Cluster);
    if has_reader && !can_wait {
        report_slots(requests, &SlotChanges::whole_set(open));
    }
}

/// Writes changes of open slots to the stream, also while no replica is connected: one may continue from the backlog.
pub fn report_slots(requests: &mut CoreServer, changes: &SlotChanges) {
    let replication = &requests.core.node().replication;
    if replication.upstream.is_some() {
        return;
    }
    // Earlier releases of slotcore understand only CLUSTER SETSLOT, which is an error on a redis-server replica.
    let uses_set_slot = replication.replicas.know_slot_states();
    let mut bytes = Vec::new();
    if changes.is_whole_set || !uses_set_slot {
        write_request(&mut bytes, [b"REPLCONF", &b"capa"[..], changes.to_string().as_bytes()].into_iter());
    }
    if uses_set_slot {
        changes.slots.iter().for_each(|(slot, form)| set_slot_words(*slot, *form, &mut bytes));
    }
    log::feed_beside(requests, bytes);
}

/// Makes this node a replica of the node at that address. With `is_heir`, that node has taken over from this one, with
/// everything that it had.
pub fn follow(requests: &mut CoreServer, ip: String, port: u16, is_heir: bool) {
    let now = requests.core.clock.unix();
    // With another address in the same shard, the data stay as old as they are.
    let down_since = match &requests.core.node().replication.upstream {
        Some(old) if old.is(&ip, port) => return, // as nodes.conf had it at the start
        Some(old) if !old.is_linked() => old.down_since,
        Some(_) => Some(now),
        // The writes of a primary that was replaced may be old, and no other node may have them.
        None => is_heir.then_some(now),
    };
    tracing::info!("Following the master at {ip}:{port}");
    upstream::follow(&mut requests.core, &Primary { host: ip, port });
    requests.core.node().replication.upstream.iter_mut().for_each(|upstream| upstream.down_since = down_since);
    requests.publish_effects();
}

/// Makes this node a primary, with the data that it has.
pub fn lead(requests: &mut CoreServer) {
    if requests.core.node().replication.upstream.is_some() {
        super::lead(requests);
    }
}
