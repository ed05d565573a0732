//! The choice of vector instructions at run time.
//!
//! The program is built for the oldest CPUs of its architecture, whose vectors have 128 bits: SSE2 or NEON. A loop in
//! [`Vectors::run`] is compiled a second time for AVX2.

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
