//! Searches and sums over 32 bytes at once, without a branch that depends on them.

/// The bytes of a [`Window`].
pub const WINDOW_BYTES: usize = 32;

/// A copy of some bytes, small enough for the CPU's vector registers.
#[derive(Clone, Copy)]
pub struct Window([u8; WINDOW_BYTES]);

impl Window {
    /// The first bytes of `bytes`, filled up with zeros if there are too few.
    #[inline(always)]
    pub fn of(bytes: &[u8]) -> Window {
        Window(bytes.first_chunk().copied().unwrap_or_else(|| padded(bytes)))
    }

    /// A bit for each of the first `count` bytes that is `wanted`. The lowest bit is for the first byte.
    #[inline(always)]
    pub fn positions(self, wanted: u8, count: usize) -> u32 {
        native::positions(self.0, wanted) & ((1u64 << count.min(WINDOW_BYTES)) - 1) as u32
    }

    /// The sum of the first `count` bytes.
    #[inline(always)]
    pub fn sum(self, count: usize) -> usize {
        static MASKS: [[u8; WINDOW_BYTES]; 2] = [[u8::MAX; WINDOW_BYTES], [0; WINDOW_BYTES]];
        let Window(mask) = Window::of(&MASKS.as_flattened()[WINDOW_BYTES - count.min(WINDOW_BYTES)..]);
        native::masked_sum(self.0, mask)
    }
}

#[cold]
fn padded(bytes: &[u8]) -> [u8; WINDOW_BYTES] {
    let mut window = [0; WINDOW_BYTES];
    window[..bytes.len()].copy_from_slice(bytes);
    window
}

#[cfg(target_arch = "x86_64")]
mod native {
    use std::arch::x86_64::{
        __m128i, _mm_add_epi64, _mm_and_si128, _mm_cmpeq_epi8, _mm_cvtsi128_si32, _mm_extract_epi16, _mm_movemask_epi8,
        _mm_sad_epu8, _mm_set1_epi8, _mm_setzero_si128,
    };

    use super::WINDOW_BYTES;

    #[inline(always)]
    fn halves(bytes: [u8; WINDOW_BYTES]) -> [__m128i; 2] {
        // SAFETY: the sizes are equal, and any bits are a vector.
        unsafe { std::mem::transmute(bytes) }
    }

    #[inline(always)]
    pub fn positions(bytes: [u8; WINDOW_BYTES], wanted: u8) -> u32 {
        let [low, high] = halves(bytes);
        // SAFETY: SSE2 is part of x86-64.
        unsafe {
            let wanted = _mm_set1_epi8(wanted.cast_signed());
            let low = _mm_movemask_epi8(_mm_cmpeq_epi8(low, wanted));
            (low | _mm_movemask_epi8(_mm_cmpeq_epi8(high, wanted)) << 16).cast_unsigned()
        }
    }

    #[inline(always)]
    pub fn masked_sum(bytes: [u8; WINDOW_BYTES], mask: [u8; WINDOW_BYTES]) -> usize {
        let [[low, high], [low_mask, high_mask]] = [halves(bytes), halves(mask)];
        // SAFETY: SSE2 is part of x86-64.
        unsafe {
            let low = _mm_sad_epu8(_mm_and_si128(low, low_mask), _mm_setzero_si128());
            let sums = _mm_add_epi64(low, _mm_sad_epu8(_mm_and_si128(high, high_mask), _mm_setzero_si128()));
            (_mm_cvtsi128_si32(sums) + _mm_extract_epi16::<4>(sums)) as usize
        }
    }
}

/// The compiler makes NEON instructions of these loops.
#[cfg(not(target_arch = "x86_64"))]
mod native {
    use super::WINDOW_BYTES;

    #[inline(always)]
    pub fn positions(bytes: [u8; WINDOW_BYTES], wanted: u8) -> u32 {
        bytes.iter().enumerate().fold(0, |bits, (at, byte)| bits | u32::from(*byte == wanted) << at)
    }

    #[inline(always)]
    pub fn masked_sum(bytes: [u8; WINDOW_BYTES], mask: [u8; WINDOW_BYTES]) -> usize {
        bytes.iter().zip(mask).map(|(byte, mask)| u16::from(byte & mask)).sum::<u16>().into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_window_finds_and_sums_what_a_loop_does(
            bytes in proptest::collection::vec(prop_oneof![Just(0u8), Just(255), any::<u8>()], 0..40),
            count in 0usize..40,
            wanted in prop_oneof![Just(0u8), Just(255)],
        ) {
            let (window, count) = (Window::of(&bytes), count.min(bytes.len()));
            let counted = bytes.iter().take(count.min(WINDOW_BYTES));
            prop_assert_eq!(window.sum(count), counted.clone().map(|byte| usize::from(*byte)).sum::<usize>());
            let positions = counted.enumerate().filter(|(_, byte)| **byte == wanted).map(|(at, _)| 1u32 << at);
            prop_assert_eq!(window.positions(wanted, count), positions.sum::<u32>());
        }
    }
}
