//! Writes that stop on all cores (`replication::machine::holds`), and what follows when they have.

use super::{ReplicationDriver, ReplicationMessage, commit, feed, state, state_mut, step};
use crate::base::core_id::CoreId;
use crate::replication::machine::{HoldMessage, hand_over};
use crate::replication::state::Hold;
use crate::runtime::features::events::{NodeEvent, emit_on_first};
use crate::runtime::features::host::Pending;
use crate::runtime::features::{Driver, FirstHost, Host, group, key_moves};

// ---- every core ------------------------------------------------------------------------------------------------------

pub(super) fn receive(host: &mut impl Host, message: HoldMessage) {
    let cores_count = host.core().view.facts.cores_count;
    match message {
        HoldMessage::EndMoves { number, hold } => {
            state_mut(host).core_holds.end_moves(number, hold);
            group::begin_dismissal(host);
            tell_if_moves_have_ended(host);
        }
        HoldMessage::MovesEnded(number) => {
            host.on_first(|host| step(host, |machines, cx| machines.holds.moves_ended(cx, number)))
        }
        HoldMessage::StopWrites(number) => {
            ReplicationDriver::send_behind_requests(host, || {
                ReplicationMessage::Hold(HoldMessage::WritesStopped(number))
            });
        }
        HoldMessage::WritesStopped(number) => {
            if state_mut(host).core_holds.writes_stopped(number, cores_count) {
                state_mut(host).core_holds.still_after_script.push(number);
                tell_if_still(host);
            }
        }
        HoldMessage::StandsStill(number) => {
            host.on_first(|host| step(host, |machines, cx| machines.holds.stands_still(cx, number)))
        }
    }
}

/// Whether core 0 must be told that this core moves no keys any more, and has closed the clients of `group-port`.
#[inline(never)]
pub(super) fn have_moves_ended(host: &impl Host) -> bool {
    state(host).core_holds.have_moves_ended(key_moves::moves_keys(host), host.core().scripting.parked.is_busy())
        && !group::is_dismissing(host)
}

pub(super) fn tell_if_moves_have_ended(host: &mut impl Host) {
    if have_moves_ended(host) {
        for number in state_mut(host).core_holds.take_asked() {
            tell_first(host, HoldMessage::MovesEnded(number));
        }
    }
}

/// Whether core 0 must be told that this core writes no more. A half-done script still writes, and so do the blocked
/// clients that wait for its end, and the rest of a transaction at the barrier.
#[inline(never)]
pub(super) fn is_still(host: &impl Host) -> bool {
    !state(host).core_holds.still_after_script.is_empty()
        && !host.core().scripting.parked.is_any_script_half_done()
        && !host.core().running.is_at_barrier()
        && !host.has_pending(Pending::Backlog)
}

pub(super) fn tell_if_still(host: &mut impl Host) {
    if is_still(host) {
        for number in std::mem::take(&mut state_mut(host).core_holds.still_after_script) {
            feed::flush_journal(host);
            tell_first(host, HoldMessage::StandsStill(number));
        }
    }
}

/// Core 0 gets the message when the log and its file have what this core has recorded.
fn tell_first(host: &mut impl Host, message: HoldMessage) {
    ReplicationDriver::send_in_order(host, CoreId::FIRST, ReplicationMessage::Hold(message));
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Lets writes wait as soon as no keys move to other nodes.
pub fn begin(host: &mut impl Host, hold: Hold) {
    let Some(host) = &mut host.require_first() else { return };
    step(host, |machines, cx| machines.holds.begin(cx, hold));
}

/// Lets writes wait for a replica that takes over in the cluster, for so long from now on at most.
pub fn begin_for_cluster(host: &mut impl FirstHost, for_ms: u64) {
    step(host, |machines, cx| machines.holds.begin_for_cluster(cx, for_ms));
}

/// Lets writes wait whether keys move or not, if the hold is still wanted.
pub fn stop_writes(host: &mut impl FirstHost, hold: Hold) {
    let does_replica_wait = is_failing_over(host);
    // What other cores have acknowledged may still be on its way to the log, so a replica's offset says nothing yet.
    let has_replicas = host.node().replication.replicas.has_any();
    match hold {
        _ if !state_mut(host).machines.holds.is_awaited(hold) => {}
        Hold::Leaving if !has_replicas => emit_on_first(host, NodeEvent::NoReplicasToAwait),
        Hold::Cluster if !does_replica_wait => release(host, hold),
        _ => step(host, |machines, cx| machines.holds.stop_writes(cx, hold)),
    }
}

/// Lets writes go on, unless another hold keeps them.
pub fn release(host: &mut impl FirstHost, hold: Hold) {
    step(host, |machines, cx| machines.holds.release(cx, hold));
}

/// Ends the hold for the cluster if its time is over, and the cluster's machine no longer needs it.
pub fn release_if_late(host: &mut impl FirstHost) {
    if !is_failing_over(host) {
        step(host, |machines, cx| machines.holds.release_if_late(cx));
    }
}

fn is_failing_over(host: &impl FirstHost) -> bool {
    host.node().cluster.as_deref().is_some_and(|cluster| cluster.machine().failover().is_asked_to_stand_still())
}

/// FAILOVER ABORT.
pub fn cancel_failover(host: &mut impl Host) {
    let Some(host) = &mut host.require_first() else { return };
    step(host, |_, cx| hand_over::call_off(cx, "Failover manually aborted"));
}

/// Nothing is written any more, and the log has everything that was.
pub(super) fn writes_have_stopped(host: &mut impl FirstHost, hold: Hold) {
    match hold {
        Hold::HandOver => step(host, |_, cx| hand_over::writes_have_stopped(cx)),
        Hold::Cluster => commit::hand_over_when_committed(host),
        Hold::Leaving => emit_on_first(host, NodeEvent::WritesStopped),
    }
}
