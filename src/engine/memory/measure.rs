//! The one measure of *room*: what the kernel says the container or machine has left, less a margin.
//!
//! The kernel's account includes waste, sockets on cgroup v2, its own memory and other processes. Any core takes a *reading* of it
//! when that is due. The result and the node's own memory are its *capacity*. Until the next reading, the room follows from
//! what the node allocates. Freed memory counts only when a reading has seen it return, because it may stay as waste.

use super::ledger::{Figure, Sum};
use super::state::CoreMemory;
use crate::base::clock::monotonic_us;
use crate::base::simulated;
use crate::base::system_memory::Measurement;

/// The last bytes of the container, in which the `backstop` acts. The kernel needs them for the program, for files on their
/// way to the disk, and for what the node allocates between two readings.
pub(super) const MARGIN_BYTES: usize = 8 << 20;
/// Work that would otherwise fail may take this part of the margin.
pub(super) const LAST_RESORT_BYTES: usize = MARGIN_BYTES / 2;
/// Writes can make so many bytes resident in a millisecond. The next reading comes before they could have taken the room.
const GROWTH_BYTES_PER_MS: usize = 2 << 20;
/// The longest time between two readings. A simulated container can fill at once.
const REST_MS_MAX: u64 = 1000;
const SIMULATED_REST_MS_MAX: u64 = 20;
/// After a reading the node rests so many times as long as it took, but for at most so long.
const REST_FACTOR: u64 = 20;
const SLOW_REST_MS_MAX: u64 = 10;
/// Stands for the memory of a system whose size is unknown. Sums of such figures do not overflow.
const SYSTEM_BYTES_MAX: u64 = 1 << 56;

/// A sum of the ledger as a size. It can be negative for a moment.
#[inline]
pub(in crate::engine) fn size(bytes: i64) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

impl CoreMemory {
    /// The bytes that the node could allocate now, beside what it has and beside the margin.
    pub fn room_bytes(&self) -> usize {
        self.available_bytes().saturating_sub(MARGIN_BYTES)
    }

    /// The room with its margin.
    pub fn available_bytes(&self) -> usize {
        let (capacity_bytes, most_bytes) = match self.ledger.figure(Figure::CapacityBytes) {
            0 => (self.system_bytes.min(SYSTEM_BYTES_MAX), u64::MAX),
            bytes => (bytes, bytes.saturating_sub(self.ledger.figure(Figure::NodeBytes))),
        };
        capacity_bytes.saturating_sub(self.node_bytes() as u64).min(most_bytes) as usize
    }

    /// All that the node has allocated and filled, also what `used_memory` leaves out.
    pub(super) fn node_bytes(&self) -> usize {
        let unseen_bytes = self.ledger.sum(Sum::Uncounted) - self.ledger.sum(Sum::Unfilled);
        size(self.ledger.settle(self.allocated_bytes()) + unseen_bytes)
    }

    /// The bytes that were resident at the last reading although they were not allocated.
    pub(in crate::engine) fn waste_bytes(&self) -> usize {
        self.ledger.figure(Figure::WasteBytes) as usize
    }

    /// Whether the kernel would soon kill a node that allocated so many bytes. Before the answer is yes, this core returns its
    /// free pages and takes a new reading. So call it only to decide a refusal.
    pub fn cannot_afford(&self, bytes: usize) -> bool {
        let lacks_room = || bytes.saturating_add(MARGIN_BYTES - LAST_RESORT_BYTES) > self.available_bytes();
        if lacks_room() {
            self.measure_anew();
        }
        lacks_room()
    }

    /// Returns this core's free pages to the system, and takes a reading.
    #[cold]
    pub(in crate::engine) fn measure_anew(&self) {
        (self.allocator.return_pages)();
        self.take_reading(monotonic_us() / 1000);
    }

    /// Takes a reading if one is due at this monotonic millisecond. With `is_urgent` it is due after the shortest rest.
    pub fn measure_if_due(&self, now_ms: u64, is_urgent: bool) {
        if now_ms >= self.ledger.figure(if is_urgent { Figure::EarliestReadingMs } else { Figure::ReadingDueMs }) {
            self.take_reading(now_ms);
        }
    }

    fn take_reading(&self, now_ms: u64) {
        let (ledger, is_simulated) = (&self.ledger, simulated::must_repeat());
        let plan_next = |earliest_ms: u64, rest_ms: u64| {
            let rest_ms_max = if is_simulated { SIMULATED_REST_MS_MAX } else { REST_MS_MAX };
            ledger.set_figure(Figure::EarliestReadingMs, now_ms + earliest_ms);
            ledger.set_figure(Figure::ReadingDueMs, now_ms + rest_ms.clamp(earliest_ms, rest_ms_max));
        };
        // No other core begins one meanwhile.
        plan_next(1, 1);
        let (measured, spent_us) = match is_simulated {
            true => (self.simulated_measurement(), 0),
            false => {
                let begun_us = monotonic_us();
                (self.gauge.borrow_mut().measure(now_ms), monotonic_us().saturating_sub(begun_us))
            }
        };
        let Some(Measurement { available_bytes, usable_bytes, anonymous_bytes }) = measured else {
            return plan_next(SIMULATED_REST_MS_MAX, REST_MS_MAX);
        };
        let node_bytes = self.node_bytes() as u64;
        ledger.set_figure(Figure::SystemBytes, usable_bytes);
        ledger.set_figure(Figure::CapacityBytes, (available_bytes + node_bytes).max(1));
        ledger.set_figure(Figure::NodeBytes, node_bytes);
        ledger.set_figure(Figure::WasteBytes, anonymous_bytes.saturating_sub(node_bytes));
        let earliest_ms = (spent_us * REST_FACTOR / 1000).clamp(1, SLOW_REST_MS_MAX);
        plan_next(earliest_ms, (self.room_bytes() / GROWTH_BYTES_PER_MS) as u64);
    }

    /// Simulated nodes share one process, whose size tells nothing about them. `None` unless the simulation has set a waste.
    fn simulated_measurement(&self) -> Option<Measurement> {
        let anonymous_bytes = (self.node_bytes() + simulated::waste_bytes()?) as u64;
        let usable_bytes = self.system_bytes.min(SYSTEM_BYTES_MAX);
        Some(Measurement {
            available_bytes: usable_bytes.saturating_sub(anonymous_bytes),
            usable_bytes,
            anonymous_bytes,
        })
    }

    /// Whether any core has taken a reading.
    pub(super) fn is_measured(&self) -> bool {
        self.ledger.figure(Figure::SystemBytes) != 0
            && (!simulated::must_repeat() || simulated::waste_bytes().is_some())
    }
}
