//! Keeps a way back from a full synchronisation whose data do not cover those in memory (core 0).
//!
//! The header of the primary's snapshot tells that. If memory has writes that no file has, the node saves them while the rest
//! arrives (`rescue`). Whatever then replaces the files sets them aside. The node never refuses the synchronisation.

use super::rescue::Rescue;
use super::{SnapshotsDriver, cancel, current, delivery_of, own_files, state, state_mut};
use crate::persistence::ancestry::Ancestry;
use crate::persistence::copies::Reason;
use crate::persistence::snapshots::cut::Count;
use crate::persistence::snapshots::machine::Outcome;
use crate::runtime::features::{FirstHost, Host};

/// The last synchronisation whose header has come.
pub(super) struct Replacement {
    /// Of the primary's data.
    ancestry: Ancestry,
    pub rescue: Rescue,
    holder: Holder,
}

/// Which files have the data that are not covered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holder {
    /// There are no such data.
    Nothing,
    AppendOnlyFiles,
    /// The snapshot, and any append-only files that are no longer written to.
    AllFiles,
}

/// A primary has begun to send data of this ancestry.
pub fn begin(host: &mut impl FirstHost, ancestry: Ancestry) {
    let rescue = Rescue::begin(host, None, "The master's data may lack writes that this node has not saved");
    state_mut(host).replacement = Some(Box::new(Replacement { ancestry, rescue, holder: Holder::Nothing }));
    advance(host);
}

/// The keys in memory have moved to another shard. That holds until this node gets another replication id.
pub fn on_handed_over(host: &mut impl FirstHost) {
    state_mut(host).handed_over = Some(host.node().replication.history.id);
}

/// Takes the next steps. Returns true if the primary's data may be loaded.
pub fn advance(host: &mut impl FirstHost) -> bool {
    let Some(mut own) = state_mut(host).replacement.take() else { return true };
    if let Some(count) = own.rescue.take_count() {
        own.holder = find_holder(host, &own.ancestry, count);
        if own.holder == Holder::AllFiles {
            own.rescue.save(host);
        }
    }
    let is_over = own.rescue.advance(host);
    let is_due = own.rescue.is_due();
    state_mut(host).replacement = Some(own);
    // The load would end it anyway, and a slow replica could hold it up for long.
    if is_due && current(host).and_then(delivery_of).is_some() {
        cancel(host, Outcome::GivenUp);
    }
    is_over
}

/// The load of the primary's data begins. From now on, the files that they do not cover must not be overwritten.
pub fn doubt_files(host: &mut impl FirstHost) {
    let has_used_files = host.node().persistence.append_only.has_used(&host.core().view.config);
    let SnapshotsDriver { replacement, own_files, .. } = state_mut(host);
    let holder = replacement.as_ref().map_or(Holder::Nothing, |own| own.holder);
    if holder == Holder::AllFiles {
        own_files.snapshot.doubts.raise(Reason::FullSync);
    }
    if holder != Holder::Nothing && has_used_files {
        own_files.files_doubts.raise(Reason::FullSync);
    }
}

/// The ancestry of the data that are about to be loaded.
pub fn ancestry(host: &impl Host) -> &Ancestry {
    state(host).replacement.as_ref().map_or_else(|| own_files::ancestry(host), |own| &own.ancestry)
}

/// The primary's data are loaded, or with `has_failed` the node has no data.
pub fn on_loaded(host: &mut impl FirstHost, has_failed: bool) {
    match state_mut(host).replacement.take().filter(|_| !has_failed) {
        Some(own) => own_files::take_ancestry(host, own.ancestry),
        None => own_files::forget_ancestry(host),
    }
}

fn find_holder(host: &mut impl FirstHost, new: &Ancestry, count: Count) -> Holder {
    own_files::observe(host, count.changes);
    let core = host.core();
    let is_empty = !count.has_keys && core.scripting.libraries().count() == 0;
    let has_moved = state(host).handed_over == Some(host.node().replication.history.id);
    if is_empty || has_moved || new.covers(own_files::ancestry(host)) {
        return Holder::Nothing;
    }
    let is_failing = host.node().persistence.append_only.failure().is_some();
    if core.view.records_in_files() && !core.awaits_base() && !is_failing {
        Holder::AppendOnlyFiles
    } else {
        Holder::AllFiles
    }
}
