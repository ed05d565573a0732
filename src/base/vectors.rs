//! The choice of vector instructions at run time, and hints for the CPU's cache.
//!
//! The program is built for the oldest CPUs of its architecture, whose vectors have 128 bits: SSE2 or NEON. A loop in
//! [`Vectors::run`] is compiled a second time for AVX2.

const LINE_BYTES: usize = 64;
const BEGINNING_BYTES_MAX: usize = 8 * LINE_BYTES;

/// The vector instructions that code may use. Only a CPU that has them can make a value that allows them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vectors {
    has_avx2: bool,
}

impl Vectors {
    /// Those that every CPU has.
    pub const BASELINE: Vectors = Vectors { has_avx2: false };

    /// The widest ones of this CPU.
    #[inline]
    pub fn widest() -> Vectors {
        #[cfg(target_arch = "x86_64")]
        return Vectors { has_avx2: is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt") };
        #[cfg(not(target_arch = "x86_64"))]
        Vectors::BASELINE
    }

    /// Whether AVX2 and POPCNT may be used.
    #[inline]
    pub fn has_avx2(self) -> bool {
        self.has_avx2
    }

    /// Runs `work` with these instructions. It and all that it calls must be `#[inline(always)]`, or they keep the baseline.
    #[inline(always)]
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        #[cfg(target_arch = "x86_64")]
        if self.has_avx2 {
            #[target_feature(enable = "avx2,popcnt")]
            fn with_avx2<T>(work: impl FnOnce() -> T) -> T {
                work()
            }
            // SAFETY: `widest` has found both features.
            return unsafe { with_avx2(work) };
        }
        work()
    }
}

/// A hint that the cache line at `pointer` will be needed; the address need not be valid.
#[inline]
pub fn prefetch(pointer: *const u8) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: SSE is part of x86-64, and a prefetch never faults.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(pointer.cast());
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: a prefetch never faults, and changes nothing.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{0}]", in(reg) pointer, options(nostack, readonly, preserves_flags));
    }
    #[cfg(any(miri, not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
    let _ = pointer;
}

/// A hint that the beginning of these items will be needed. The CPU follows a longer run by itself.
#[inline]
pub fn prefetch_beginning<T>(items: &[T]) {
    for offset in (0..size_of_val(items).min(BEGINNING_BYTES_MAX)).step_by(LINE_BYTES) {
        prefetch(items.as_ptr().cast::<u8>().wrapping_add(offset));
    }
}

/// A hint that these bytes are read next, after [`prefetch_beginning`]. It loads up to 8 KiB into the second-level cache,
/// which can wait for more lines at once than the first.
#[inline]
pub fn prefetch_rest(bytes: &[u8]) {
    for offset in (BEGINNING_BYTES_MAX..bytes.len().min(8 << 10)).step_by(LINE_BYTES) {
        let pointer = bytes.as_ptr().wrapping_add(offset);
        #[cfg(all(target_arch = "x86_64", not(miri)))]
        // SAFETY: SSE is part of x86-64, and a prefetch never faults.
        unsafe {
            std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T1 }>(pointer.cast());
        }
        #[cfg(any(miri, not(target_arch = "x86_64")))]
        prefetch(pointer);
    }
}
