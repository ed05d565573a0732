//! How much memory the container, or else the machine, has *room* for.
//!
//! Core 0 measures what is available from time to time, so the memory of other processes counts. That and the node's own
//! memory are its *capacity*. Between two measurements, the room follows from what the node allocates.

use super::state::CoreMemory;
use crate::base::system_memory::Measurement;
use crate::engine::view::NodeView;

/// What a container needs beside the node's own pages: sockets, page tables, the program, and files on their way to the disk.
const KERNEL_BYTES: usize = 16 << 20;
/// What the kernel takes for the thread and the ring of each core, active or not. A measurement includes it.
const KERNEL_BYTES_PER_CORE: usize = 160 << 10;
/// The resident size is measured at each tick if `maxmemory` is above this fraction of the container or machine.
const TIGHT_DIVISOR: u64 = 4;

/// A sum of the ledger as a size. It can be negative for a moment.
#[inline]
pub(in crate::engine) fn size(bytes: i64) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

impl CoreMemory {
    /// The bytes that the node could allocate now, beside what it has.
    pub fn room_bytes(&self, view: &NodeView) -> usize {
        self.room_beside(view, size(self.ledger.settle(self.allocated_bytes())))
    }

    /// The bytes that all work together could take now, with what it has. Data keep their room up to `maxmemory`, because small
    /// writes never wait.
    #[inline]
    pub(in crate::engine) fn room_for_work_bytes(&self, view: &NodeView, data_bytes: usize) -> usize {
        self.room_beside(view, data_bytes.max(view.config.maxmemory.bytes as usize))
    }

    /// What the capacity leaves beside so many allocated bytes.
    #[inline]
    fn room_beside(&self, view: &NodeView, allocated_bytes: usize) -> usize {
        match self.ledger.capacity_bytes() {
            Some(bytes) => bytes.saturating_sub(KERNEL_BYTES + allocated_bytes),
            None => self.unshared_room_beside(view, allocated_bytes),
        }
    }

    /// The same if no other process used the container or the machine.
    #[inline]
    pub(super) fn unshared_room_beside(&self, view: &NodeView, allocated_bytes: usize) -> usize {
        let kernel_bytes = KERNEL_BYTES + KERNEL_BYTES_PER_CORE * view.facts.cores_count;
        let taken_bytes = kernel_bytes + allocated_bytes + self.ledger.resident_waste_bytes();
        (self.system_bytes as usize).saturating_sub(taken_bytes)
    }

    /// Whether waste has used up the room of the container or machine. Defragmentation will return it, but needs some time.
    pub fn is_full_of_waste(&self, view: &NodeView) -> bool {
        view.config.activedefrag
            && self.ledger.resident_waste_bytes() >= KERNEL_BYTES
            && self.unshared_room_beside(view, size(self.ledger.settle(self.allocated_bytes()))) == 0
    }

    /// Takes a measurement of the memory that is available, and of the process's resident size without files (core 0).
    pub fn note_available(&self, measured: Measurement, resident_bytes: u64) {
        self.ledger.enter_system_bytes(measured.usable_bytes);
        // Allocated pages that were never touched are still part of what is available.
        let own_bytes = size(self.ledger.settle(self.allocated_bytes())).min(resident_bytes as usize);
        self.ledger.enter_capacity(measured.available_bytes as usize + own_bytes);
    }

    /// Measures the resident memory that is not allocated, unless the machine or container has ample room.
    pub fn measure_waste(&self, view: &NodeView, anonymous_bytes: impl FnOnce() -> Option<u64>) {
        let matters = self.work.is_on() && view.config.maxmemory.bytes > self.system_bytes / TIGHT_DIVISOR;
        let allocated_bytes = size(self.ledger.settle(self.allocated_bytes()));
        let resident_bytes = matters.then(anonymous_bytes).flatten().unwrap_or(0) as usize;
        self.ledger.enter_resident_waste(resident_bytes.saturating_sub(allocated_bytes));
    }
}
