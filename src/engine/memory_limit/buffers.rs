//! Which part of a core's memory is buffers: requests, replies and pushes, in connections and between cores.
//!
//! The runtime counts them at the end of each turn. Until the next count, all that the core allocates for input, reads and
//! pushes is taken for buffers. So no core ever takes a new buffer for data, and the next count corrects the rest.

use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub, SubAssign};

/// So many bytes of ordinary buffers count against `maxmemory` like keys. A quiet node then stays within that limit.
const COUNTED_BYTES: i64 = 64 << 10;

/// Memory of buffers. Like its allocated bytes, a core's part is negative if it has freed more than it has allocated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Buffers {
    /// What clients can keep for long. It evicts keys when it exceeds the node's allowance.
    pub ordinary_bytes: i64,
    /// What is about to be freed, or may have been caused by an eviction. It never evicts keys, and has its own limits.
    pub exempt_bytes: i64,
}

impl Buffers {
    pub fn ordinary(ordinary_bytes: i64) -> Buffers {
        Buffers { ordinary_bytes, exempt_bytes: 0 }
    }

    pub fn exempt(exempt_bytes: i64) -> Buffers {
        Buffers { ordinary_bytes: 0, exempt_bytes }
    }

    pub fn bytes(self) -> i64 {
        self.ordinary_bytes + self.exempt_bytes
    }

    /// The part of a node's buffers that does not count against `maxmemory`.
    #[inline]
    pub fn spared_bytes(self, allowance_bytes: i64) -> i64 {
        (self.ordinary_bytes - COUNTED_BYTES).min(allowance_bytes).max(0) + self.exempt_bytes.max(0)
    }
}

impl Add for Buffers {
    type Output = Buffers;

    fn add(self, other: Buffers) -> Buffers {
        Buffers {
            ordinary_bytes: self.ordinary_bytes + other.ordinary_bytes,
            exempt_bytes: self.exempt_bytes + other.exempt_bytes,
        }
    }
}

impl Sub for Buffers {
    type Output = Buffers;

    fn sub(self, other: Buffers) -> Buffers {
        Buffers {
            ordinary_bytes: self.ordinary_bytes - other.ordinary_bytes,
            exempt_bytes: self.exempt_bytes - other.exempt_bytes,
        }
    }
}

impl AddAssign for Buffers {
    fn add_assign(&mut self, other: Buffers) {
        *self = *self + other;
    }
}

impl SubAssign for Buffers {
    fn sub_assign(&mut self, other: Buffers) {
        *self = *self - other;
    }
}

impl Sum for Buffers {
    fn sum<I: Iterator<Item = Buffers>>(parts: I) -> Buffers {
        parts.fold(Buffers::default(), Add::add)
    }
}

/// Follows one core's buffers from one count to the next.
#[derive(Debug)]
pub struct BufferGauge {
    buffers: Buffers,
    /// While the core fills buffers: its allocated bytes when that began.
    start_bytes: Option<i64>,
    has_changed: bool,
}

impl BufferGauge {
    pub fn new(counted: Buffers) -> BufferGauge {
        BufferGauge { buffers: counted, start_bytes: None, has_changed: true }
    }

    pub fn is_filling(&self) -> bool {
        self.start_bytes.is_some()
    }

    /// What the core allocates beyond `allocated_bytes` is buffers, until [`BufferGauge::stop`].
    #[inline]
    pub fn start(&mut self, allocated_bytes: i64) {
        self.start_bytes.get_or_insert(allocated_bytes);
    }

    /// What the core has freed since the start may have been data, and is not taken off.
    #[inline]
    pub fn stop(&mut self, allocated_bytes: i64) {
        if let Some(start_bytes) = self.start_bytes.take().filter(|bytes| *bytes < allocated_bytes) {
            self.buffers.exempt_bytes += allocated_bytes - start_bytes;
            self.has_changed = true;
        }
    }

    /// Stops, and returns the core's buffers if they may have changed since the last call.
    #[inline]
    pub fn take_change(&mut self, allocated_bytes: i64) -> Option<Buffers> {
        self.stop(allocated_bytes);
        std::mem::take(&mut self.has_changed).then_some(self.buffers)
    }
}
