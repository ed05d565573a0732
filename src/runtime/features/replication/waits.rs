//! Tells core 0 the numbers of the batches of writes, and all cores how many of them each replica has
//! (`replication::machine::waits`).

use super::{ReplicationDriver, ReplicationMessage, state};
use crate::base::core_id::CoreId;
use crate::base::stamp::Stamp;
use crate::engine::blocking;
use crate::replication::machine::Receipt;
use crate::runtime::features::aof::writer;
use crate::runtime::features::{Driver, FirstHost, Host};

// ---- every core ------------------------------------------------------------------------------------------------------

/// Ends this core's batch of writes. The log must have been sent its records.
pub(super) fn end_batch(host: &mut impl Host) {
    if let Some(number) = host.core_mut().stamps.end_batch() {
        let is_unwritten = host.core().commits.is_on && writer::hold_batch(host, number);
        ReplicationDriver::send_in_order(host, CoreId::FIRST, ReplicationMessage::BatchFed { number, is_unwritten });
    }
}

/// A client of this core waits until replicas have the writes up to `stamp`.
pub fn ask(host: &mut impl Host, stamp: Stamp) {
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::BatchAwaited(stamp.log));
}

pub(super) fn on_receipts(host: &mut impl Host, receipts: Vec<Receipt>) {
    host.core_mut().stamps.receipts = receipts;
    blocking::recount_copies(host.core_mut());
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

pub(super) fn on_awaited(host: &mut impl FirstHost, number: u64) {
    host.node_mut().replication.replicas.await_batch(number);
}

/// Tells all cores what the replicas have, if that has changed in this turn.
#[inline]
pub(super) fn after_poll(host: &mut impl Host) {
    if state(host).machines.waits.are_receipts_stale {
        host.on_first(|host| send_receipts(host));
    }
}

fn send_receipts(host: &mut impl FirstHost) {
    let (core, own) = host.split_first::<ReplicationDriver>();
    if let Some(receipts) = own.machines.waits.new_receipts(&core.node().replication) {
        ReplicationDriver::send_to_all(host, || ReplicationMessage::Receipts(receipts.clone()));
        host.carry_out_effects();
    }
}

#[inline]
pub(super) fn end_turn(host: &mut impl FirstHost) {
    let (mut core, own) = host.split_first::<ReplicationDriver>();
    own.machines.waits.end_turn(&mut core.node_mut().replication);
}
