//! The slots with a time series whose compaction rule leads to another slot, as all cores see them.
//!
//! A command on a series of any other slot needs no loan, and may be pinned (`net::connection::lane`). It cannot wait for a loan
//! then, so no such rule may begin between its gate and its place in the order:
//!
//! ```text
//! a sender   shows that its open batch counts on the table -> finds no linker, and the slot unlinked -> shows the batch's end
//! a linker   shows itself -> finds no such batch behind its place -> runs -> adds its slots -> withdraws
//! ```
//!
//! Each shows itself before it looks, so at least one sees the other. A sender that sees a linker takes a loan, and a linker that
//! sees a sender tries again at a later place. A slot stays in the table when its rules end.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use super::order::SharedSet;
use crate::base::core_id::CoreId;
use crate::base::slot::{SLOTS_COUNT, Slot};

struct Shared {
    is_linked: [AtomicBool; SLOTS_COUNT],
    /// The cores with work that may link slots.
    linkers: SharedSet,
    /// The cores whose open batches count on the table.
    senders: SharedSet,
    /// No request in a closed batch that counts on the table has a higher number.
    last_ns: AtomicU64,
}

/// One core's handle to the node's table.
pub struct LinkedSlots {
    shared: Arc<Shared>,
    me: CoreId,
    is_sender: bool,
    is_linker: bool,
}

impl LinkedSlots {
    /// Returns what makes the handles to a new table.
    pub(super) fn maker() -> impl Fn(CoreId) -> LinkedSlots {
        let shared = Arc::new(Shared {
            is_linked: [const { AtomicBool::new(false) }; SLOTS_COUNT],
            linkers: SharedSet::default(),
            senders: SharedSet::default(),
            last_ns: AtomicU64::new(0),
        });
        move |me| LinkedSlots { shared: shared.clone(), me, is_sender: false, is_linker: false }
    }

    /// Whether no rule leads from this slot to another, nor will before the open batch has had its places in the order.
    pub fn stays_unlinked(&mut self, slot: Slot) -> bool {
        let is_unlinked = || self.shared.linkers.is_empty() && !self.shared.is_linked[slot.index()].load(SeqCst);
        if !self.is_sender {
            // Otherwise senders would keep a linker waiting.
            if !is_unlinked() {
                return false;
            }
            self.is_sender = true;
            self.shared.senders.set(self.me, true);
        }
        is_unlinked()
    }

    /// This core has no open batch any more. `last_ns` returns the highest number that any core has drawn.
    #[inline]
    pub(super) fn end_batch(&mut self, last_ns: impl FnOnce() -> u64) {
        if std::mem::take(&mut self.is_sender) {
            self.shared.last_ns.fetch_max(last_ns(), SeqCst);
            self.shared.senders.set(self.me, false);
        }
    }

    /// Makes this core a linker. Returns whether work at the place `ns` may link slots.
    pub fn ask_to_link(&mut self, ns: u64) -> bool {
        if !std::mem::replace(&mut self.is_linker, true) {
            self.shared.linkers.set(self.me, true);
        }
        self.shared.senders.is_empty() && self.shared.last_ns.load(SeqCst) < ns
    }

    #[inline]
    pub(super) fn is_sender(&self) -> bool {
        self.is_sender
    }

    #[inline]
    pub fn is_linker(&self) -> bool {
        self.is_linker
    }

    /// Notes that a rule leads from or to this slot.
    pub fn add(&self, slot: Slot) {
        self.shared.is_linked[slot.index()].store(true, SeqCst);
    }

    /// Undoes [`LinkedSlots::ask_to_link`]. The slots that the work has linked must have been added.
    pub fn withdraw(&mut self) {
        self.is_linker = false;
        self.shared.linkers.set(self.me, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slot::key_slot;

    /// The simulation cannot show this, because its turns do not overlap.
    #[test]
    fn a_linker_runs_only_behind_the_batches_that_count_on_the_table() {
        let [mut sender, mut linker] = [0, 1].map(CoreId::new).map(LinkedSlots::maker());
        let [linked, other] = [b"a", b"b"].map(|key| key_slot(key));
        assert!(sender.stays_unlinked(linked));
        assert!(!linker.ask_to_link(10), "the open batch may get any number");
        sender.end_batch(|| 20);
        assert!(!linker.ask_to_link(15));
        assert!(!sender.stays_unlinked(other));
        assert!(linker.ask_to_link(21), "a sender that was refused holds nobody up");
        linker.add(linked);
        linker.withdraw();
        assert_eq!([linked, other].map(|slot| sender.stays_unlinked(slot)), [false, true]);
    }
}
