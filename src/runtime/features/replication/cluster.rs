//! What the cluster decides about this node's role, and the open slots in the replication stream (core 0).

use super::feed;
use crate::cluster::slot_changes::SlotChanges;
use crate::commands::cluster::set_slot_of;
use crate::commands::replication::upstream;
use crate::config::Primary;
use crate::replication::state::Hold;
use crate::resp::{Args, write_request};
use crate::runtime::features::{FirstHost, Host, bus};

/// Applies CLUSTER SETSLOT from the primary's stream.
pub(super) fn follow_set_slot(host: &mut impl Host, args: &Args<'_>) {
    if let Some((slot, form)) = set_slot_of(args) {
        bus::apply_slot_changes(host, &SlotChanges::one(slot, form));
    }
}

/// Writes the whole set of open slots to the stream, because a replica has begun to read it. The replica may have
/// another set: after a restart, either node has its set from nodes.conf.
pub fn tell_open_slots(host: &mut impl FirstHost) {
    let node = host.node();
    let Some(cluster) = node.cluster.as_deref() else { return };
    let open = cluster.machine().ownership().open_slots();
    let has_reader = node.replication.replicas.list.iter().any(|replica| replica.facts.slot_states);
    // A redis-server takes over only at exactly the offset that it was told, so the stream must not grow needlessly.
    let can_wait = open.is_empty() && node.replication.are_writes_held_for(Hold::Cluster);
    if has_reader && !can_wait {
        report_slots(host, &SlotChanges::whole_set(open));
    }
}

/// Writes changes of open slots to the stream, also while no replica is connected: one may continue from the backlog.
pub fn report_slots(host: &mut impl FirstHost, changes: &SlotChanges) {
    if host.node().replication.upstream.is_some() {
        return;
    }
    // CLUSTER SETSLOT would be an error on a redis-server replica.
    let mut bytes = Vec::new();
    write_request(&mut bytes, [b"REPLCONF", &b"capa"[..], changes.to_string().as_bytes()].into_iter());
    feed::append(host, bytes);
}

/// Makes this node a replica of the node at that address. With `is_heir`, that node has taken over from this one, with
/// everything that it had.
pub fn follow(host: &mut impl FirstHost, ip: String, port: u16, is_heir: bool) {
    let now = host.core().time.clock.monotonic();
    // With another address in the same shard, the data stay as old as they are.
    let down_since = match &host.node().replication.upstream {
        Some(old) if old.is(&ip, port) => return, // as nodes.conf had it at the start
        Some(old) if !old.is_linked() => old.down_since,
        Some(_) => Some(now),
        // The writes of a primary that was replaced may be old, and no other node may have them.
        None => is_heir.then_some(now),
    };
    tracing::info!("Following the master at {ip}:{port}");
    upstream::follow(&mut host.first_core(), &Primary { host: ip, port });
    host.node_mut().replication.upstream.iter_mut().for_each(|upstream| upstream.down_since = down_since);
    host.publish_effects();
}

/// Makes this node a primary, with the data that it has.
pub fn lead(host: &mut impl FirstHost) {
    if host.node().replication.upstream.is_some() {
        super::lead(host);
    }
}
