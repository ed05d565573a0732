//! What the cores tell each other of the huge writes that have arrived in full.

/// The huge writes of one core, or of the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HugeWrites {
    /// What those that have begun may still allocate.
    pub claimed_bytes: u64,
    /// Since when the oldest of the others waits, in monotonic microseconds.
    pub waiting_since_us: Option<u64>,
}

impl HugeWrites {
    /// These and the others together.
    pub fn and(self, others: HugeWrites) -> HugeWrites {
        HugeWrites {
            claimed_bytes: self.claimed_bytes + others.claimed_bytes,
            waiting_since_us: self.waiting_since_us.into_iter().chain(others.waiting_since_us).min(),
        }
    }
}
