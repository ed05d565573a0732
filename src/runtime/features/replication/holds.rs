//! Writes that stop on all cores (`replication::machine::holds`), and what follows when they have.

use super::{ReplicationDriver, ReplicationMessage, log, state, step};
use crate::base::core_id::CoreId;
use crate::cluster::machine::Machine;
use crate::replication::machine::{HoldMessage, hand_over};
use crate::replication::state::Hold;
use crate::runtime::features::{Tell, bus, key_moves, shutdown};
use crate::runtime::server::CoreServer;

// ---- every core ------------------------------------------------------------------------------------------------------

pub(super) fn receive(requests: &mut CoreServer, message: HoldMessage) {
    let cores_count = requests.core.facts.cores_count;
    match message {
        HoldMessage::EndMoves { number, hold } => {
            state(requests).core_holds.end_moves(number, hold);
            tell_if_moves_have_ended(requests);
        }
        HoldMessage::MovesEnded(number) => step(requests, |machines, cx| machines.holds.moves_ended(cx, number)),
        HoldMessage::StopWrites(number) => {
            ReplicationDriver::tell_all(requests, || ReplicationMessage::Hold(HoldMessage::WritesStopped(number)));
        }
        HoldMessage::WritesStopped(number) => {
            if state(requests).core_holds.writes_stopped(number, cores_count) {
                log::feed(requests);
                tell_first(requests, HoldMessage::StandsStill(number));
            }
        }
        HoldMessage::StandsStill(number) => step(requests, |machines, cx| machines.holds.stands_still(cx, number)),
    }
}

/// Whether core 0 must be told that this core moves no keys any more.
#[inline]
pub(super) fn have_moves_ended(requests: &CoreServer) -> bool {
    requests.features.replication.core_holds.have_moves_ended(key_moves::moves_keys(requests), requests.core.is_busy())
}

#[inline]
pub(super) fn tell_if_moves_have_ended(requests: &mut CoreServer) {
    if have_moves_ended(requests) {
        for number in state(requests).core_holds.take_asked() {
            tell_first(requests, HoldMessage::MovesEnded(number));
        }
    }
}

fn tell_first(requests: &mut CoreServer, message: HoldMessage) {
    ReplicationDriver::tell(requests, CoreId::FIRST, ReplicationMessage::Hold(message));
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// Lets writes wait as soon as no keys move to other nodes.
pub fn begin(requests: &mut CoreServer, hold: Hold) {
    step(requests, |machines, cx| machines.holds.begin(cx, hold));
}

/// Lets writes wait for a replica that takes over in the cluster, for so long from now on at most.
pub fn begin_for_cluster(requests: &mut CoreServer, for_ms: u64) {
    step(requests, |machines, cx| machines.holds.begin_for_cluster(cx, for_ms));
}

/// Lets writes wait whether keys move or not, if the hold is still wanted.
pub fn stop_writes(requests: &mut CoreServer, hold: Hold) {
    let cluster = requests.core.node().cluster.as_deref();
    let does_replica_wait = cluster.is_some_and(|cluster| cluster.machine().is_asked_to_stand_still());
    match hold {
        _ if !state(requests).machines.holds.is_awaited(hold) => {}
        Hold::Leaving if !shutdown::moves_have_ended(requests) => {}
        Hold::Cluster if !does_replica_wait => release(requests, hold),
        _ => step(requests, |machines, cx| machines.holds.stop_writes(cx, hold)),
    }
}

/// Lets writes go on, unless another hold keeps them.
pub fn release(requests: &mut CoreServer, hold: Hold) {
    step(requests, |machines, cx| machines.holds.release(cx, hold));
}

/// Ends the hold for the cluster if its time is over.
pub fn release_if_late(requests: &mut CoreServer) {
    step(requests, |machines, cx| machines.holds.release_if_late(cx));
}

/// FAILOVER ABORT.
pub fn call_failover_off(requests: &mut CoreServer) {
    step(requests, |_, cx| hand_over::call_off(cx, "Failover manually aborted"));
}

/// Nothing is written any more, and the log has everything that was.
pub(super) fn writes_have_stopped(requests: &mut CoreServer, hold: Hold) {
    match hold {
        Hold::HandOver => step(requests, |_, cx| hand_over::writes_have_stopped(cx)),
        Hold::Cluster => _ = bus::step(requests, Machine::writes_are_held),
        Hold::Leaving => shutdown::writes_have_stopped(requests),
    }
}
