//! A primary that has restarted lets a replica take over if that replica has newer data (`base::leadership`).
//!
//! ```text
//! primary  serves neither clients nor replicas, and announces no history; its replicas answer its pings
//! primary  MFSTART, with each tick -> the replica with the most data, if it has more than the primary's files
//! replica  begins a forced failover, because the primary takes no write that could be lost
//! ```
//!
//! The wait is limited. Only slotcore replicas tell enough about their data, and understand MFSTART from their primary.

use super::Failover;
use super::handover::may_take_over;
use crate::base::hex::HexId;
use crate::base::leadership::{Files, Predecessor};
use crate::cluster::health::RETURN_DELAY_MS;
use crate::cluster::machine::{Machine, Now, data, in_sync, peers};
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::state::ClusterState;
use crate::cluster::view::GroupRole;

/// How long a primary waits for a replica that loads a snapshot which it has sent before its restart.
const LOADING_WAIT_MS: u64 = 60_000;

/// The wait of a primary whose files may lack writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recovery {
    own_data: Predecessor,
    begun_ms: u64,
    /// Since when this node could serve, because it reaches a majority. Only from then on does waiting cost anything.
    waits_since_ms: u64,
    /// The replica that is asked, and since when. It stays the same, so that no two replicas are elected.
    asked: Option<(HexId, u64)>,
}

impl Failover {
    /// Whether this primary waits for a replica that may have newer data. No replica may copy it meanwhile.
    pub fn has_lost_data(&self, state: &ClusterState) -> bool {
        self.recovery.is_some() || state.own_set().is_some_and(|shard| shard.primary() != state.own_member())
    }
}

/// This node has started from `files`, and `note_start` has told its keys. If it is a primary and the files may
/// lack writes, it first finds out whether a replica has them.
pub fn begin_recovery(machine: &mut Machine, now: Now, files: Files) {
    machine.data.note_files(files);
    in_sync::judge_copy(machine, files);
    machine.in_sync.assume_promise(&machine.state, now);
    if files != Files::Complete && machine.state.own_set().is_none() {
        look_for_newer_data(machine, now, files);
    }
}

/// Serves nothing until it is known whether a replica has more than the `files` that this node has started from.
pub fn look_for_newer_data(machine: &mut Machine, now: Now, files: Files) {
    if machine.state.leads_data() && own_replicas(&machine.state).next().is_some() {
        let has_keys = !machine.data.has_started_empty();
        let own_data = Predecessor::Restarted { files, has_keys, last_history: machine.state.last_history };
        machine.failover.recovery = Some(Recovery { own_data, begun_ms: now.ms, waits_since_ms: now.ms, asked: None });
        (machine.state.outlook.has_lost_data, machine.outbox.is_unpublished) = (true, true);
    }
}

/// Why no replica may copy this node's data, as a clause of the node.
pub fn reason_against_replicas(machine: &Machine) -> Option<&'static str> {
    let has_data = machine.state.myself().slots_count() > 0 || machine.group.is_promoted();
    let is_outsider = machine.state.group_role() == GroupRole::Fenced && !has_data;
    let lost = machine.failover.has_lost_data(&machine.state).then_some("a replica may have the data that I lost");
    lost.or(is_outsider.then_some("I do not have the data of my group"))
}

/// Whether this node serves its data as a primary, or follows the node that does.
pub fn has_data_of_shard(machine: &Machine) -> bool {
    if machine.state.myself().is_replica() {
        machine.data.is_linked_to_primary()
    } else {
        !machine.failover.has_lost_data(&machine.state)
    }
}

pub fn tick_recovery(machine: &mut Machine, now: Now) {
    // The state may have been restored to an earlier one, because nodes.conf could not be written.
    machine.state.outlook.has_lost_data = machine.failover.has_lost_data(&machine.state);
    let Some(recovery) = machine.failover.recovery else { return };
    if !machine.state.leads_data() {
        return end_recovery(machine);
    }
    let Some((replica, asked_ms)) = recovery.asked else { return choose_successor(machine, now, recovery) };
    let attempt_ms = machine.state.settings.manual_failover_ms;
    if now.ms < asked_ms + attempt_ms {
        machine
            .state
            .find(&replica)
            .into_iter()
            .for_each(|index| peers::send_to(machine, index, Body::ManualFailoverStart));
    } else if now.ms < asked_ms + 2 * attempt_ms {
        // The election that the last request has begun must be over before this node takes writes.
    } else if machine.state.reaches_majority() && successor(&machine.state, recovery).is_none_or(|best| best == replica)
    {
        tracing::warn!("No replica has taken over. This master serves its slots with the data that it has loaded.");
        end_recovery(machine);
    } else {
        machine.failover.recovery = Some(Recovery { asked: None, ..recovery });
    }
}

/// Asks the best replica to take over, goes on waiting for answers, or ends the recovery.
fn choose_successor(machine: &mut Machine, now: Now, recovery: Recovery) {
    if !machine.state.reaches_majority() {
        // The cluster is down in any case. A replica keeps its data until it can be elected.
        machine.failover.recovery = Some(Recovery { waits_since_ms: now.ms, ..recovery });
        return;
    }
    let silent = || own_replicas(&machine.state).filter(|node| node.contact.answered_ms < recovery.begun_ms);
    if silent().next().is_some() && now.ms < recovery.waits_since_ms + RETURN_DELAY_MS {
        return;
    }
    let is_loading = |node: &ClusterNode| may_take_over(node) && node.contact.lifecycle.is_loading;
    match successor(&machine.state, recovery) {
        Some(replica) => {
            tracing::warn!("This master has started without its latest data. Asking replica {replica} to take over.");
            machine.failover.recovery = Some(Recovery { asked: Some((replica, now.ms)), ..recovery });
            tick_recovery(machine, now);
        }
        None if now.ms < recovery.waits_since_ms + machine.state.timeout_ms()
            && silent().any(|node| may_run(machine, now, node)) => {}
        None if now.ms < recovery.waits_since_ms + LOADING_WAIT_MS && own_replicas(&machine.state).any(is_loading) => {}
        None => end_recovery(machine),
    }
}

/// The replica with the most data among those that can take over and have more than this node.
fn successor(state: &ClusterState, recovery: Recovery) -> Option<HexId> {
    let slotcore_replicas = own_replicas(state).filter(|node| node.contact.is_kin && may_take_over(node));
    slotcore_replicas
        .map(|node| (node.id, node.contact.standing.copy(node.contact.lifecycle)))
        .filter(|(_, copy)| copy.may_replace(recovery.own_data).is_ok())
        .max_by(|(_, one), (_, other)| one.compare(other))
        .map(|(id, _)| id)
}

/// Whether a silent node may be paused, loading or cut off. A node that does not run refuses connections, so each
/// tick opens a new link to it.
fn may_run(machine: &Machine, now: Now, node: &ClusterNode) -> bool {
    node.contact
        .link
        .and_then(|link| machine.peers.link(link))
        .is_some_and(|link| link.is_up || link.created_ms < now.ms)
}

fn own_replicas(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    state.replicas_of(NodeIndex::MYSELF).map(|index| state.node(index))
}

pub fn end_recovery(machine: &mut Machine) {
    if machine.failover.recovery.take().is_some() {
        (machine.outbox.is_unjudged, machine.outbox.is_unpublished) = (true, true);
    }
    machine.state.outlook.has_lost_data = machine.failover.has_lost_data(&machine.state);
    data::note_last_history(machine);
}
