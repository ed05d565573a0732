//! Tells core 0 the numbers of the batches of writes, and all cores how many of them each replica has
//! (`replication::machine::waits`).

use super::{ReplicationDriver, ReplicationMessage, commit, state};
use crate::base::core_id::CoreId;
use crate::base::stamp::{FileBatch, Stamp};
use crate::engine::blocking;
use crate::engine::journal::Route;
use crate::replication::machine::Receipt;
use crate::runtime::features::{Driver, FirstHost, Host};

// ---- every core ------------------------------------------------------------------------------------------------------

/// Ends this core's batch of writes. If the log takes its records directly, it must have them.
pub(super) fn end_batch(host: &mut impl Host) {
    let core = host.core_mut();
    let stamp = core.end_batch();
    let route = core.journal.ordering.route();
    if stamp.file != 0 && route != Route::AllMerged {
        core.stamps.for_file.push((core.id, stamp.file));
    }
    if route == Route::Direct {
        on_batch_logged(host, CoreId::FIRST, stamp);
    } else if stamp.log != 0 || stamp.file != 0 && route == Route::AllMerged {
        core.journal.record_batch_end(stamp);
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

/// The merge has released the whole batch of `source` with this stamp.
pub fn on_batch_merged(host: &mut impl Host, source: CoreId, stamp: Stamp) {
    if stamp.file != 0 && !host.core().view.config.cluster_enabled {
        host.core_mut().stamps.for_file.push((source, stamp.file));
    }
    on_batch_logged(host, source, stamp);
}

fn on_batch_logged(host: &mut impl Host, source: CoreId, Stamp { log, file }: Stamp) {
    if log == 0 {
        return;
    }
    let must_be_committed = host.core().commits.is_on || commit::is_active(host);
    let machines = &mut host.split::<ReplicationDriver>().1.machines;
    machines.waits.batch_arrived(log);
    if file != 0 && must_be_committed {
        machines.commit.add_unwritten(log, FileBatch { core: source, number: file, is_for_read: false });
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
