//! Finds the commit point of `replication-mode sync` (`replication::machine::commit`), and gives it to the write log.

use super::{ReplicationDriver, ReplicationMessage, publish_role, state, state_mut, step};
use crate::base::core_id::CoreId;
use crate::base::lsn::FileLsn;
use crate::cluster::machine::{Event as ClusterEvent, ReplicaFacts};
use crate::cluster::view::SyncRole;
use crate::persistence::state::WriteRefusal;
use crate::replication::machine::{CommitPoint, CommitStage, CommitTerm, common_offset};
use crate::replication::replicas::{Replica, ReplicaState};
use crate::replication::state::Hold;
use crate::runtime::features::{Driver, FirstHost, Host, bus};

// ---- every core ------------------------------------------------------------------------------------------------------

/// A term begins. Everything that this core has must reach all members before it is shown.
pub(super) fn begin_term(host: &mut impl Host, term: CommitTerm) {
    let number = host.core_mut().log.depend_on_all_keys();
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::TermBegun { term, number });
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Whether the commit point must be kept up to date. Always false on the other cores.
#[inline]
pub(super) fn is_active(host: &impl Host) -> bool {
    state(host).machines.commit.stage != CommitStage::Idle
}

/// The batch in this node's files that the commit point waits for. Always `None` on the other cores.
#[inline]
pub fn awaited_file(host: &impl Host) -> Option<FileLsn> {
    state(host).machines.commit.first_unwritten()
}

/// Reads which batches this node's files have.
#[inline]
pub(super) fn follow_files(host: &mut impl Host) {
    let (core, own) = host.split::<ReplicationDriver>();
    own.machines.commit.forget_written(|batch| core.log.positions().is_safe(batch));
}

/// Follows the node's role, and begins a term when all cores have that role. Returns true if it has.
#[inline]
pub(super) fn poll(host: &mut impl FirstHost) -> bool {
    (host.core().log.is_sync_primary() || is_active(host)) && follow_role(host)
}

fn follow_role(host: &mut impl FirstHost) -> bool {
    let core = host.core();
    let (role, term, last) = (
        core.view.cluster.sync,
        (core.log.sync_term(), core.view.replication.term),
        core.log.positions().last_replication_lsn(),
    );
    let is_settled = !host.is_publishing() && !core.view.disk.loading && !core.view.replication.role.is_replica();
    let cores_count = core.view.facts.cores_count;
    let commit = &mut state_mut(host).machines.commit;
    match (role, commit.stage) {
        (SyncRole::Primary, _) => commit.lead(term),
        // Each core first judges its output by the lease that it had.
        (SyncRole::Off, CommitStage::Serving) if is_settled => commit.stage = CommitStage::Draining(last),
        (SyncRole::Off, CommitStage::Serving | CommitStage::Draining(_)) => {}
        _ => commit.stage = CommitStage::Idle,
    }
    if commit.stage != CommitStage::Due || !is_settled {
        return false;
    }
    commit.stage = CommitStage::Beginning { missing_count: cores_count, first: 0 };
    step(host, |_, cx| cx.books.keep_log(cx.random));
    publish_role(host);
    ReplicationDriver::send_to_all(host, || ReplicationMessage::BeginTerm(term));
    true
}

/// Publishes the commit point. The append-only file has had this turn, and no output of it has left.
pub(super) fn advance(host: &mut impl FirstHost) {
    let now_ms = host.now_ms();
    let (mut core, own) = host.split_first::<ReplicationDriver>();
    let (machines, is_on) = (&mut own.machines, core.log.is_sync_primary());
    let is_draining = matches!(machines.commit.stage, CommitStage::Draining(_));
    let is_current = machines.commit.is_in_term((core.log.sync_term(), core.view.replication.term));
    let lacked_copies = core.log.positions().commit_point().lacks_copies;
    let node = core.node_mut();
    let Some(machine) = node.cluster.as_deref().map(|cluster| cluster.machine()) else { return };
    if !(is_draining || is_on && is_current) {
        return;
    }
    let was_serving = machines.commit.stage == CommitStage::Serving;
    let (needed, has_lag) = (node.config.min_replicas_to_write as usize, node.config.min_replicas_max_lag > 0);
    let is_too_small = has_lag && machine.state().in_sync_replicas_count().is_some_and(|count| count < needed);
    // Writes that a reserve lacks are refused or wait, until it is none any more.
    let is_reserve_behind = machine.in_sync().is_reserve_behind(node.replication.place_of_data());
    let lacks_copies = is_too_small || is_reserve_behind && lacked_copies;
    let offset = common_offset(&node.replication.replicas, machine.in_sync().awaited_members());
    let offset = offset.filter(|_| !is_reserve_behind || lacks_copies);
    let Some(number) = machines.commit.advance(offset.map_or(0, |offset| machines.waits.number_at(offset))) else {
        return;
    };
    let point = CommitPoint { number, lease_until_ms: machine.in_sync().lease_until_ms(now_ms), lacks_copies };
    let waiting = host.core_mut().log.on_committed(point);
    waiting.iter().for_each(|core| ReplicationDriver::send(host, core, ReplicationMessage::Committed));
    if !was_serving && !is_draining {
        state_mut(host).is_term_new = true;
    }
}

/// Tells the cluster what the last commit point has brought about.
#[inline]
pub(super) fn after_poll(host: &mut impl Host) {
    if has_news(host) {
        host.on_first(|host| tell_cluster(host));
    }
}

#[inline]
pub(super) fn has_news(host: &impl Host) -> bool {
    is_active(host) && (state(host).is_term_new || state(host).machines.commit.delays_handover && may_hand_over(host))
}

/// Replies that wait for a failing append-only file would never let the replica take over.
fn may_hand_over(host: &impl Host) -> bool {
    let disk = &host.core().view.disk;
    is_all_committed(host) || disk.is_hung || matches!(disk.refusal, Some(WriteRefusal::AppendOnly(_)))
}

fn is_all_committed(host: &impl Host) -> bool {
    let positions = host.core().log.positions();
    positions.commit_point().number >= positions.last_replication_lsn()
}

fn tell_cluster(host: &mut impl FirstHost) {
    if std::mem::take(&mut state_mut(host).is_term_new) {
        bus::step(host, ClusterEvent::Serving);
    }
    if may_hand_over(host) && std::mem::take(&mut state_mut(host).machines.commit.delays_handover) {
        let is_held = host.node().replication.are_writes_held_for(Hold::Cluster);
        if is_held && !state(host).machines.holds.is_awaited(Hold::Cluster) {
            bus::step(host, ClusterEvent::WritesHeld);
        }
    }
}

/// Writes have stopped for a replica that takes over. It is told when no reply waits any more, so that no client is closed.
pub(super) fn hand_over_when_committed(host: &mut impl FirstHost) {
    match host.core().log.is_sync_primary() {
        true => state_mut(host).machines.commit.delays_handover = true,
        false => _ = bus::step(host, ClusterEvent::WritesHeld),
    }
}

/// Tells the cluster's machine what the links of the replicas show. Its next step draws the conclusions.
pub fn report_replicas(host: &mut impl FirstHost) {
    let node = host.node();
    if !node.cluster.as_deref().is_some_and(|cluster| cluster.state().map().is_on()) {
        return;
    }
    let facts = |replica: &Replica| {
        let needs_snapshot = !matches!(replica.state, ReplicaState::Online);
        Some(ReplicaFacts { node: replica.facts.node_id?, safe: replica.safe, needs_snapshot })
    };
    let links: Vec<ReplicaFacts> = node.replication.replicas.list.iter().filter_map(facts).collect();
    let (end, data_end) = (node.replication.place_of_all(), node.replication.place_of_data());
    bus::step(host, ClusterEvent::Replicas { end, data_end, links: &links });
}
