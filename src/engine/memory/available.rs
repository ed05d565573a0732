//! How much memory the container, or else the machine, has *room* for.
//!
//! Core 0 measures what is available from time to time, so the memory of other processes counts. That and the node's own
//! memory are its *capacity*. Between two measurements, the room follows from what the node allocates.

use super::brake::{AFTER_WAIT_MS, Braked, Gauge};
use super::forecast::LongScripts;
use super::limit_cut::Container;
use super::state::CoreMemory;
use crate::base::clock::Clock;
use crate::base::consumers::Consumer;
use crate::base::core_id::CoreId;
use crate::base::system_memory::Measurement;
use crate::engine::view::NodeView;

/// What a container needs beside the node's own pages: sockets, page tables, the program, and files on their way to the disk.
const KERNEL_BYTES: usize = 16 << 20;
/// The part of that which the kernel can take back, at the price of slow files.
const RECLAIMABLE_BYTES: usize = 7 << 20;
/// The page tables and the index of the page cache grow with the container, by this fraction of it.
const KERNEL_DIVISOR: usize = 256;
/// A node with ample room looks again after so long whether it needs its `brake`.
const BRAKE_REST_MS: u64 = 20;
/// What the kernel takes for the thread and the ring of each core, active or not. A measurement includes it.
const KERNEL_BYTES_PER_CORE: usize = 160 << 10;
/// A container is nearly full if less than this fraction of it is free.
const NEARLY_FULL_DIVISOR: usize = 8;
/// The resident size is measured at each tick if the node or its `maxmemory` is above this fraction of the container or machine.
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

    /// The same if no other process used the container or the machine.
    pub(super) fn unshared_room_bytes(&self, view: &NodeView) -> usize {
        self.unshared_room_beside(view, size(self.ledger.settle(self.allocated_bytes())))
    }

    /// All that the node has allocated, also what `used_memory` leaves out.
    pub(super) fn node_bytes(&self) -> usize {
        size(self.ledger.settle(self.allocated_bytes()) + self.ledger.uncounted_bytes())
    }

    /// The bytes that all work together could take now, with what it has. Data keep their room up to `maxmemory`, because small
    /// writes do not wait for work.
    #[inline]
    pub(in crate::engine) fn room_for_work_bytes(&self, view: &NodeView, data_bytes: usize) -> usize {
        self.room_beside(view, data_bytes.max(view.config.maxmemory.bytes as usize))
    }

    /// What the capacity leaves beside so many allocated bytes.
    #[inline]
    fn room_beside(&self, view: &NodeView, allocated_bytes: usize) -> usize {
        let taken_bytes = allocated_bytes.saturating_add(KERNEL_BYTES + size(self.ledger.uncounted_bytes()));
        let measured_bytes = self.ledger.capacity_bytes().map_or(usize::MAX, |bytes| bytes.saturating_sub(taken_bytes));
        // The waste is measured more often than the capacity.
        measured_bytes.min(self.unshared_room_beside(view, allocated_bytes))
    }

    /// The same if no other process used the container or the machine.
    #[inline]
    pub(super) fn unshared_room_beside(&self, view: &NodeView, allocated_bytes: usize) -> usize {
        let kernel_bytes = self.kernel_bytes(view);
        let unseen_bytes = size(self.ledger.uncounted_bytes()) + self.ledger.resident_waste_bytes();
        (self.system_bytes as usize).saturating_sub(allocated_bytes.saturating_add(kernel_bytes + unseen_bytes))
    }

    /// What the kernel needs of the container.
    #[inline]
    fn kernel_bytes(&self, view: &NodeView) -> usize {
        KERNEL_BYTES + KERNEL_BYTES_PER_CORE * view.facts.cores_count + self.system_bytes as usize / KERNEL_DIVISOR
    }

    /// What the node could allocate before the kernel kills it, if no other process used the container or the machine.
    pub(in crate::engine) fn last_room_bytes(&self, view: &NodeView) -> usize {
        self.unshared_room_beside(
            view,
            size(self.ledger.settle(self.allocated_bytes())).saturating_sub(RECLAIMABLE_BYTES),
        )
    }

    /// Whether the `brake` needs a measurement at this monotonic millisecond.
    #[inline]
    pub fn is_brake_due(&self, now_ms: u64) -> bool {
        self.brake.is_due(now_ms, self.work.forecast.has_incoming())
    }

    /// Whom the `brake` of this core holds.
    #[inline]
    pub fn braked(&self) -> Braked {
        self.brake.braked()
    }

    /// Whether the kernel is about to kill the node, and the `brake` cannot prevent that.
    pub fn is_container_exhausted(&self) -> bool {
        self.brake.is_hopeless()
    }

    /// What the container had left at the last measurement of the `brake`. `None` if it has ample room.
    #[inline]
    pub fn container_free_bytes(&self) -> Option<usize> {
        self.brake.free_bytes()
    }

    /// Whether the container has so little left that all free memory should go back to the system at once.
    #[inline]
    pub fn is_container_nearly_full(&self) -> bool {
        self.brake.braked() != Braked::Nobody
            || self.brake.free_bytes().is_some_and(|bytes| bytes < self.system_bytes as usize / NEARLY_FULL_DIVISOR)
    }

    /// Measures the resident size for the `brake`. `excess_bytes` is what eviction has still to free, and `None` if the node
    /// may not evict.
    /// `has_waiters` says that scripts or other large requests of this core wait for room.
    pub fn follow_brake(
        &mut self,
        view: &NodeView,
        clock: &Clock,
        excess_bytes: Option<usize>,
        has_waiters: bool,
        anonymous_bytes: impl FnOnce() -> Option<u64>,
    ) {
        let now_ms = clock.monotonic_us() / 1000;
        // Scripts that the brake holds cannot show their need again, so it must not be forgotten meanwhile.
        if has_waiters && self.brake.braked() != Braked::Nobody && self.has_long_scripts(clock) {
            let known = LongScripts::recent(&*self.ledger, clock);
            self.ledger.enter_long_scripts(LongScripts { end_ms: known.end_ms.max(now_ms + AFTER_WAIT_MS), ..known });
        }
        match self.measure_waste(view, anonymous_bytes) {
            None => self.brake.rest(now_ms + BRAKE_REST_MS),
            Some(resident_bytes) => {
                let kernel_bytes = self.kernel_bytes(view) - RECLAIMABLE_BYTES;
                self.brake.follow(Gauge {
                    now_ms,
                    resident_bytes,
                    free_bytes: (self.system_bytes as usize).saturating_sub(kernel_bytes + resident_bytes),
                    needed_bytes: self.forecast_bytes(clock) + self.ledger.uploads().next_bytes as usize,
                    has_long_scripts: self.has_long_scripts(clock),
                    has_waiters,
                    has_snapshot_copies: self.ledger.reserved_bytes(Consumer::SnapshotCopies) > 0,
                    returnable_bytes: self.returnable_bytes(view, resident_bytes) + excess_bytes.unwrap_or(0),
                });
            }
        }
        if view.id == CoreId::FIRST {
            let container = Container {
                size_bytes: self.system_bytes as usize,
                free_bytes: self.brake.free_bytes().unwrap_or(usize::MAX),
                is_stuck: self.brake.is_stuck(),
            };
            let maxmemory_bytes = excess_bytes.map_or(0, |_| view.config.maxmemory.bytes as usize);
            self.set_limit_cut(now_ms, container, maxmemory_bytes);
        }
    }

    /// The waste, and the buffers that empty without any further request.
    fn returnable_bytes(&self, view: &NodeView, resident_bytes: usize) -> usize {
        use Consumer::{Backlog, Scripts, SnapshotBuffers, SnapshotCopies, WriteLog, WriteQueues};
        let reserved_bytes = |consumer| size(self.ledger.reserved_bytes(consumer));
        let buffers = [WriteLog, WriteQueues, Scripts, SnapshotBuffers, SnapshotCopies];
        let unsent_bytes = reserved_bytes(Backlog).saturating_sub(view.config.repl_backlog_size as usize);
        let filled_bytes = self.node_bytes().saturating_sub(self.ledger.unfilled_bytes());
        let waste_bytes = if view.config.activedefrag { resident_bytes.saturating_sub(filled_bytes) } else { 0 };
        buffers.map(reserved_bytes).iter().sum::<usize>() + unsent_bytes + waste_bytes
    }

    /// Takes a measurement of the memory that is available, and of the process's resident size without files (core 0).
    pub fn note_available(&self, measured: Measurement, resident_bytes: u64) {
        self.ledger.enter_system_bytes(measured.usable_bytes);
        // Allocated pages that were never touched are still part of what is available.
        let own_bytes = self.node_bytes().min(resident_bytes as usize);
        self.ledger.enter_capacity(measured.available_bytes as usize + own_bytes);
    }

    /// Measures the resident memory that is not allocated, and returns the resident size. `None` if the machine or container
    /// has ample room.
    pub fn measure_waste(&self, view: &NodeView, anonymous_bytes: impl FnOnce() -> Option<u64>) -> Option<usize> {
        let allocated_bytes = self.node_bytes();
        let needed_bytes = view.config.maxmemory.bytes.max(allocated_bytes as u64);
        let matters = self.work.is_on() && needed_bytes > self.system_bytes / TIGHT_DIVISOR;
        let resident_bytes = matters.then(anonymous_bytes).flatten().map(|bytes| bytes as usize);
        let waste_bytes = resident_bytes.unwrap_or(0).saturating_sub(allocated_bytes);
        if waste_bytes != self.ledger.resident_waste_bytes() {
            self.ledger.enter_resident_waste(waste_bytes);
        }
        resident_bytes
    }
}
