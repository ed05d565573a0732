//! Keeps a way back when another node has taken slots without their keys (core 0).
//!
//! This primary serves the slots no more, but deletes their keys only when a snapshot with them (`rescue`) is set aside. Slots
//! that are taken meanwhile wait for the next one.

use std::path::Path;

use super::rescue::Rescue;
use super::{own_files, state_mut};
use crate::base::slot::SlotSet;
use crate::cluster::migration::ownership::SlotRoles;
use crate::persistence::copies::Reason;
use crate::runtime::features::data_dir::snapshot_file::SnapshotFile;
use crate::runtime::features::disk::{self, Queue, Task};
use crate::runtime::features::{FirstHost, bus};

/// Slots whose keys wait for their deletion.
pub(super) struct Seizure {
    slots: SlotSet,
    later_slots: SlotSet,
    pub rescue: Rescue,
    has_keys: bool,
    /// Sets the snapshot aside.
    keeping: Option<Task<()>>,
}

/// Another node has taken these slots, and no migration has given it their keys.
pub fn begin(host: &mut impl FirstHost, slots: SlotSet) {
    if !host.core().view.config.is_persistent() {
        return bus::drop_slots_on_all_cores(host, &slots);
    }
    if let Some(seizure) = &mut state_mut(host).seizure {
        return seizure.later_slots.extend(slots.iter());
    }
    let rescue = Rescue::begin(host, Some(&slots), "Another node has taken slots of which this one has keys");
    let seizure = Seizure { slots, later_slots: SlotSet::new(), rescue, has_keys: false, keeping: None };
    state_mut(host).seizure = Some(Box::new(seizure));
    advance(host);
}

/// Takes the next steps.
pub(super) fn advance(host: &mut impl FirstHost) {
    let Some(mut seizure) = state_mut(host).seizure.take() else { return };
    if seizure.rescue.take_count().is_some_and(|count| count.has_keys) {
        seizure.has_keys = true;
        seizure.rescue.save(host);
    }
    let is_over = seizure.rescue.advance(host)
        && (!seizure.has_keys || seizure.keeping.get_or_insert_with(|| keep_snapshot(host)).poll().is_some());
    if !is_over {
        state_mut(host).seizure = Some(seizure);
        return;
    }
    end(host, &seizure);
    if !seizure.later_slots.is_empty() {
        begin(host, seizure.later_slots);
    }
}

fn keep_snapshot(host: &mut impl FirstHost) -> Task<()> {
    let config = &host.core().view.config;
    let (path, copies) = (Path::new(&config.dir).join(&config.dbfilename), own_files::copies(host));
    disk::run(host, Queue::Data, move || {
        if SnapshotFile::read(&path).is_some_and(|file| !file.head.is_empty) {
            _ = copies.duplicate_snapshot(&path, Reason::LostSlots);
        }
    })
}

fn end(host: &mut impl FirstHost, seizure: &Seizure) {
    // Until the next snapshot, the copy and `dbfilename` are one file.
    if seizure.has_keys {
        host.node_mut().persistence.saving.schedule();
    }
    // A replica gets its primary's data, and a slot may have begun to return.
    let state =
        host.node().cluster.as_deref().map(|cluster| cluster.state()).filter(|state| state.myself().is_primary());
    let Some(roles) = state.map(|state| SlotRoles::of(state, &host.node().migrations.hidden_slots())) else { return };
    let slots = seizure.slots.common(&roles.foreign);
    if !slots.is_empty() {
        bus::drop_slots_on_all_cores(host, &slots);
    }
}
