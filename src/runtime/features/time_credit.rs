//! A share of a core's time for background work that is in no hurry. Time that passes earns credit, and slices spend it.

/// The length of a slice while no request waits.
const SLICE_NS: i64 = 50_000;

pub struct TimeCredit {
    credit_ns: i64,
    credited_at_ns: u64,
}

impl TimeCredit {
    pub fn new(now_ns: u64) -> TimeCredit {
        TimeCredit { credit_ns: 0, credited_at_ns: now_ns }
    }

    /// Whether there is credit for a slice that no request waits for.
    #[inline]
    pub fn has_slice(&self) -> bool {
        self.credit_ns >= SLICE_NS
    }

    /// Adds `percent` of the time since the last call, up to `credit_max_us`. Returns how long a slice may take now, or
    /// `None` if there is too little credit. `is_asked` is true if requests wait.
    pub fn slice_ns(&mut self, now_ns: u64, percent: u32, credit_max_us: u32, is_asked: bool) -> Option<u64> {
        let passed_ns = now_ns.saturating_sub(std::mem::replace(&mut self.credited_at_ns, now_ns));
        let credit_max_ns = (i64::from(credit_max_us) * 1000).max(2 * SLICE_NS);
        self.credit_ns = credit_max_ns.min(self.credit_ns + (passed_ns * u64::from(percent) / 100).cast_signed());
        // Requests wait for a slice only if the core has had no idle moment for it.
        let (needed_ns, slice_ns) = if is_asked { (2 * SLICE_NS, self.credit_ns) } else { (SLICE_NS, SLICE_NS) };
        (self.credit_ns >= needed_ns).then_some(slice_ns.unsigned_abs())
    }

    pub fn spend(&mut self, time_ns: u64) {
        self.credit_ns -= time_ns.cast_signed();
    }
}
