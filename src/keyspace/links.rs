//! Notes the slots that compaction rules of time series link with other slots. The runtime shows them to all cores.

use super::modules::ModuleValue;
use super::{Keyspace, LoadedValue, Object};
use crate::base::slot::{Slot, key_slot};

impl Keyspace {
    /// Notes that a series of this slot has got the key `other` as its source or as a destination.
    pub fn note_link(&mut self, slot: Slot, other: &[u8]) {
        if key_slot(other) != slot {
            self.new_links.extend([slot, key_slot(other)]);
        }
    }

    /// Notes the links of a value that is about to be stored in this slot.
    #[inline]
    pub(super) fn note_links_of(&mut self, slot: Slot, value: &LoadedValue<'_>) {
        if let LoadedValue::Object(Object::Module(ModuleValue::TimeSeries(series))) = value {
            series.linked_keys().for_each(|other| self.note_link(slot, other));
        }
    }

    #[inline]
    pub fn has_new_links(&self) -> bool {
        !self.new_links.is_empty()
    }

    /// The slots that have been noted since the last call, also in borrowed keyspaces that were returned.
    pub fn take_new_links(&mut self) -> Vec<Slot> {
        std::mem::take(&mut self.new_links)
    }
}
