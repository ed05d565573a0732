//! What the cluster must know about this node's data, and what it decides about its role (core 0).

use super::log;
use crate::cluster::machine::{DataFacts, UpstreamFacts};
use crate::cluster::standing::{HistoryMark, HistoryPlace};
use crate::commands::cluster::{set_slot_of, set_slot_words};
use crate::commands::replication::upstream;
use crate::config::Primary;
use crate::engine::core::Core;
use crate::resp::Args;
use crate::runtime::requests::Requests;
use crate::runtime::requests::features::bus;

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

/// The primary's stream says that one of its slots was opened or closed.
pub(super) fn follow_set_slot(requests: &mut Requests, args: &Args<'_>) {
    if let Some((slot, form)) = set_slot_of(args) {
        bus::step(requests, |machine, _| machine.follow_set_slot(slot, form));
    }
}

/// Tells all replicas which slots are open. One of them has just begun to read the log, or a slot's other node has changed.
pub fn tell_open_slots(requests: &mut Requests) {
    let node = requests.core.node();
    let Some(cluster) = node.cluster.as_deref() else { return };
    let open = cluster.machine().open_slots();
    if open.is_empty() || !node.replication.replicas.know_slot_states() {
        return;
    }
    let mut bytes = Vec::new();
    open.into_iter().for_each(|(slot, form)| set_slot_words(slot, form, &mut bytes));
    log::feed_beside(requests, bytes);
}

/// Makes this node a replica of the node at that address. With `is_heir`, that node has taken over from this one, with
/// everything that it had.
pub fn follow(requests: &mut Requests, ip: String, port: u16, is_heir: bool) {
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
pub fn lead(requests: &mut Requests) {
    if requests.core.node().replication.upstream.is_some() {
        super::lead(requests);
    }
}
