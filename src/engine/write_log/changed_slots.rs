//! The last change of each slot. A read waits for that change, and not for those of other slots.

use crate::base::slot::{SLOTS_COUNT, Slot};

/// The LSNs of one core's changes. 0 stands for no change.
#[derive(Default)]
pub(super) struct ChangedSlots {
    /// Empty until the first change of a single slot.
    by_slot: Vec<u64>,
    /// The last change that may concern any slot, such as that of a script.
    of_any: u64,
    last: u64,
}

impl ChangedSlots {
    /// Notes a change. Without `slot`, it may concern any slot. LSNs must not decrease.
    #[inline]
    pub fn note(&mut self, slot: Option<Slot>, lsn: u64) {
        self.last = lsn;
        let Some(slot) = slot else { return self.of_any = lsn };
        if self.by_slot.is_empty() {
            self.by_slot = vec![0; SLOTS_COUNT];
        }
        self.by_slot[usize::from(slot.get())] = lsn;
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.by_slot[..])
    }

    /// The LSN of the last change that may concern `slot`. Without `slot`, that of the last change of all.
    #[inline]
    pub fn last_of(&self, slot: Option<Slot>) -> u64 {
        let of_slot = |slot: Slot| self.by_slot.get(usize::from(slot.get())).copied().unwrap_or(0);
        slot.map_or(self.last, |slot| of_slot(slot).max(self.of_any))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_depends_on_its_own_changes_and_on_those_of_any_slot() {
        let (mut changed, [a, b]) = (ChangedSlots::default(), [0, 16383].map(|slot| Some(Slot::new(slot))));
        assert_eq!([a, b, None].map(|slot| changed.last_of(slot)), [0, 0, 0]);
        changed.note(a, 10);
        assert_eq!([a, b, None].map(|slot| changed.last_of(slot)), [10, 0, 10]);
        changed.note(None, 20);
        changed.note(b, 30);
        assert_eq!([a, b, None].map(|slot| changed.last_of(slot)), [20, 30, 30]);
    }
}
