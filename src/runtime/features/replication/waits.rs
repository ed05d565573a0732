//! Tells core 0 the LSNs of the batches of writes, and all cores the replicated position of each replica
//! (`replication::machine::waits`).

use super::{ReplicationDriver, ReplicationMessage, commit, state};
use crate::base::core_id::CoreId;
use crate::base::lsn::{FileLsn, Lsn};
use crate::engine::blocking;
use crate::replication::machine::Receipt;
use crate::runtime::features::{Driver, FirstHost, Host};

// ---- every core ------------------------------------------------------------------------------------------------------

/// Ends this core's batch of writes. If the log takes its records directly, it must have them.
pub(super) fn end_batch(host: &mut impl Host) {
    if let Some(lsn) = host.core_mut().log.end_batch() {
        on_batch_logged(host, CoreId::FIRST, lsn);
    }
}

/// A client of this core waits until replicas have the writes up to `lsn`.
pub fn ask(host: &mut impl Host, lsn: Lsn) {
    ReplicationDriver::send(host, CoreId::FIRST, ReplicationMessage::BatchAwaited(lsn.replication));
}

pub(super) fn on_receipts(host: &mut impl Host, receipts: Vec<Receipt>) {
    host.core_mut().log.on_replicated(receipts);
    blocking::recount_copies(host.core_mut());
}

// ---- core 0 ----------------------------------------------------------------------------------------------------------

/// The backlog has the whole batch of `source` with this LSN.
pub fn on_batch_logged(host: &mut impl Host, source: CoreId, Lsn { replication, file }: Lsn) {
    if replication == 0 {
        return;
    }
    let must_be_committed = host.core().log.is_sync_primary() || commit::is_active(host);
    let machines = &mut host.split::<ReplicationDriver>().1.machines;
    machines.waits.batch_arrived(replication);
    if file != 0 && must_be_committed {
        machines.commit.add_unwritten(replication, FileLsn { core: source, number: file, is_for_read: false });
    }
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
        ReplicationDriver::send_to_working(host, || ReplicationMessage::Receipts(receipts.clone()));
        host.carry_out_effects();
    }
}

#[inline]
pub(super) fn end_turn(host: &mut impl FirstHost) {
    let (mut core, own) = host.split_first::<ReplicationDriver>();
    own.machines.waits.end_turn(&mut core.node_mut().replication);
}
