//! The slots that blocked clients may have tied (`engine::blocking`), as all cores see them.
//!
//! A write to such a slot may have to wait for a loan, so no core pins it (`net::connection::lane`). The core of a blocking
//! command announces its slots before the command begins, and withdraws them some time after it has ended.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU8, AtomicU32};

use crate::base::slot::{SLOTS_COUNT, Slot};

struct Counts {
    all: AtomicU32,
    /// How many cores have announced each slot.
    by_slot: [AtomicU8; SLOTS_COUNT],
}

/// A handle to the node's table. Each core announces a slot at most once at a time.
#[derive(Clone)]
pub struct TiedSlots(Arc<Counts>);

impl Default for TiedSlots {
    fn default() -> TiedSlots {
        TiedSlots(Arc::new(Counts { all: AtomicU32::new(0), by_slot: [const { AtomicU8::new(0) }; SLOTS_COUNT] }))
    }
}

impl TiedSlots {
    /// Whether no slot is announced.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.all.load(SeqCst) == 0
    }

    /// Whether any core has announced this slot.
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.0.by_slot[slot.index()].load(SeqCst) > 0
    }

    /// Adds a slot that this core has not announced.
    pub fn announce(&self, slot: Slot) {
        self.0.by_slot[slot.index()].fetch_add(1, SeqCst);
        self.0.all.fetch_add(1, SeqCst);
    }

    /// Undoes [`TiedSlots::announce`].
    pub fn withdraw(&self, slot: Slot) {
        self.0.all.fetch_sub(1, SeqCst);
        self.0.by_slot[slot.index()].fetch_sub(1, SeqCst);
    }
}
