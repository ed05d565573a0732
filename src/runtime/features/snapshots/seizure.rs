//! Keeps a way back when another node has taken slots without their keys (core 0).
//!
//! This primary serves the slots no more, but deletes their keys only when a snapshot has them (`rescue`). The next snapshot
//! follows at once, and sets that one aside.

use super::rescue::Rescue;
use super::{own_files, state_mut};
use crate::base::slot::SlotSet;
use crate::cluster::migration::ownership::SlotRoles;
use crate::persistence::copies::Reason;
use crate::runtime::features::{FirstHost, bus};

/// Slots whose keys wait for their deletion.
pub(super) struct Seizure {
    slots: Box<SlotSet>,
    pub rescue: Rescue,
    has_keys: bool,
}

/// Another node has taken these slots, and no migration has given it their keys.
pub fn begin(host: &mut impl FirstHost, slots: Box<SlotSet>) {
    if !host.core().view.config.is_persistent() {
        return bus::drop_slots_on_all_cores(host, &slots);
    }
    let rescue = Rescue::begin(host, Some(&slots), "Another node has taken slots of which this one has keys");
    state_mut(host).seizures.push(Seizure { slots, rescue, has_keys: false });
    advance(host);
}

/// Takes the next steps.
pub(super) fn advance(host: &mut impl FirstHost) {
    for mut seizure in std::mem::take(&mut state_mut(host).seizures) {
        if seizure.rescue.take_count().is_some_and(|count| count.has_keys) {
            seizure.has_keys = true;
            seizure.rescue.save(host);
        }
        match seizure.rescue.advance(host) {
            true => end(host, &seizure),
            false => state_mut(host).seizures.push(seizure),
        }
    }
}

fn end(host: &mut impl FirstHost, seizure: &Seizure) {
    // A replica gets its primary's data, and a slot may have begun to return.
    let state =
        host.node().cluster.as_deref().map(|cluster| cluster.state()).filter(|state| state.myself().is_primary());
    let Some(roles) = state.map(|state| SlotRoles::of(state, &host.node().migrations.hidden_slots())) else { return };
    let slots = seizure.slots.common(&roles.foreign);
    if slots.is_empty() {
        return;
    }
    bus::drop_slots_on_all_cores(host, &slots);
    if seizure.has_keys {
        own_files::doubt_snapshot(host, Reason::LostSlots);
        host.node_mut().persistence.saving.schedule();
    }
}
