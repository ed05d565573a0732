//! Whether packing frees enough memory that writes should wait for it. This counts work, so a slow CPU changes nothing.

/// The unit of work is the visit of a key. An attempt to pack counts one for so many bytes, and each freed byte makes up for
/// so many.
const ATTEMPTED_BYTES_PER_VISIT: u64 = 4;
const VISITS_PER_FREED_BYTE: u64 = 8;
/// Patience ends with so much work that nothing has made up for, which takes some 25 ms.
const VAIN_VISITS_MAX: u64 = if cfg!(test) { 10_000 } else { 500_000 };

#[derive(Clone, Copy, Default)]
pub(super) struct Patience {
    vain_visits_count: u64,
}

impl Patience {
    #[inline]
    pub fn lasts(self) -> bool {
        self.vain_visits_count < VAIN_VISITS_MAX
    }

    #[inline]
    pub fn count_visit(&mut self) {
        self.vain_visits_count += 1;
    }

    /// Counts an attempt to pack an entry of so many bytes. Old failures are forgotten, so that successes soon count again.
    pub fn count_attempt(&mut self, entry_bytes: u64, freed_bytes: usize) {
        self.vain_visits_count = (self.vain_visits_count + entry_bytes / ATTEMPTED_BYTES_PER_VISIT)
            .min(2 * VAIN_VISITS_MAX)
            .saturating_sub(freed_bytes as u64 * VISITS_PER_FREED_BYTE);
    }
}
