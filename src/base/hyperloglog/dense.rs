//! Registers of six bits each, packed from the lowest bit of the first byte on.
//!
//! ```text
//! byte 0    byte 1    byte 2       (highest bit left)
//! 11000000  22221111  33333322     digits: the register that the bit belongs to
//! ```

use super::{REGISTERS, Registers};
#[cfg(target_arch = "x86_64")]
use super::{Vectors, dense_avx2};

const REGISTER_BITS: usize = 6;
const REGISTER_MAX: u8 = (1 << REGISTER_BITS) - 1;
/// Eight registers take six bytes.
const GROUP_BYTES: usize = 6;
/// Three steps spread a group over the eight bytes of a word. Each halves the runs of bits, and moves the upper halves up.
/// A step has the mask of the lower halves, their width, and the gap that it opens.
const STEPS: [(u64, u32, u32); 3] = [(0xff_ffff, 24, 8), (0x0fff_0000_0fff, 12, 4), (0x003f_003f_003f_003f, 6, 2)];

pub(super) const DENSE_REGISTERS_BYTES: usize = REGISTERS * REGISTER_BITS / 8;

/// Raises `registers` to the packed values.
pub(super) fn merge_into(registers: &mut Registers, packed: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    if dense_avx2::try_merge_into(Vectors::widest(), registers, packed) {
        return;
    }
    merge_by_words(registers, packed);
}

fn merge_by_words(registers: &mut Registers, packed: &[u8]) {
    let mut values = [0; REGISTERS];
    for (eight, &[a, b, c, d, e, f]) in values.as_chunks_mut().0.iter_mut().zip(packed.as_chunks::<GROUP_BYTES>().0) {
        let group = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
        *eight =
            STEPS.iter().fold(group, |word, (low, bits, gap)| word & low | (word & low << bits) << gap).to_le_bytes();
    }
    registers.iter_mut().zip(&values).for_each(|(old, new)| *old = (*old).max(*new));
}

/// Overwrites all packed values. Those of `registers` must fit six bits.
pub(super) fn set_all(packed: &mut [u8], registers: &Registers) {
    #[cfg(target_arch = "x86_64")]
    if dense_avx2::try_set_all(Vectors::widest(), packed, registers) {
        return;
    }
    set_by_words(packed, registers);
}

fn set_by_words(packed: &mut [u8], registers: &Registers) {
    for (group, eight) in packed.as_chunks_mut::<GROUP_BYTES>().0.iter_mut().zip(registers.as_chunks().0) {
        let join = |word: u64, (low, bits, gap): &(u64, u32, u32)| word & low | word >> gap & low << bits;
        group.copy_from_slice(&STEPS.iter().rfold(u64::from_le_bytes(*eight), join).to_le_bytes()[..GROUP_BYTES]);
    }
}

/// All values in their order.
pub(super) fn values(packed: &[u8]) -> Registers {
    let mut registers = [0; REGISTERS];
    merge_into(&mut registers, packed);
    registers
}

/// The bytes that a register lies in, as one number, and how far from its right end. The last one has no second byte
/// and needs none.
fn locate(packed: &[u8], index: usize) -> (usize, usize, u16) {
    let bit = index * REGISTER_BITS;
    let at = bit / 8;
    let pair = u16::from_le_bytes([packed[at], packed.get(at + 1).copied().unwrap_or(0)]);
    (at, bit % 8, pair)
}

pub(super) fn get(packed: &[u8], index: usize) -> u8 {
    let (_, shift, pair) = locate(packed, index);
    (pair >> shift) as u8 & REGISTER_MAX
}

pub(super) fn set(packed: &mut [u8], index: usize, value: u8) {
    let (at, shift, pair) = locate(packed, index);
    let pair = pair & !(u16::from(REGISTER_MAX) << shift) | u16::from(value & REGISTER_MAX) << shift;
    let [low, high] = pair.to_le_bytes();
    packed[at] = low;
    if let Some(byte) = packed.get_mut(at + 1) {
        *byte = high;
    }
}

/// Raises a register to `value`; whether it was lower.
pub(super) fn raise(packed: &mut [u8], index: usize, value: u8) -> bool {
    let is_lower = get(packed, index) < value;
    if is_lower {
        set(packed, index, value);
    }
    is_lower
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;

    #[test]
    fn registers_do_not_touch_each_other() {
        let mut random = Random::new(1);
        let mut packed = vec![0; DENSE_REGISTERS_BYTES];
        let mut expected = vec![0; REGISTERS];
        for _ in 0..3 {
            for (index, value) in expected.iter_mut().enumerate() {
                *value = random.next_u32() as u8 & REGISTER_MAX;
                set(&mut packed, index, *value);
            }
            assert_eq!(values(&packed)[..], expected[..]);
            let mut again = vec![0xff; DENSE_REGISTERS_BYTES];
            set_all(&mut again, &values(&packed));
            assert_eq!(again, packed);
            assert!((0..REGISTERS).all(|index| get(&packed, index) == expected[index]));
        }
    }

    #[test]
    fn vectors_and_words_merge_and_pack_alike() {
        let mut random = Random::new(2);
        let packed: Vec<u8> = (0..DENSE_REGISTERS_BYTES).map(|_| random.next_u32() as u8).collect();
        let old: Registers = std::array::from_fn(|_| random.next_u32() as u8 & REGISTER_MAX);
        let expected: Registers = std::array::from_fn(|index| old[index].max(get(&packed, index)));
        for merge in [merge_into, merge_by_words] {
            let mut merged = old;
            merge(&mut merged, &packed);
            assert!(merged == expected);
        }
        for pack in [set_all, set_by_words] {
            let mut again = packed.clone();
            pack(&mut again, &expected);
            assert!((0..REGISTERS).all(|index| get(&again, index) == expected[index]));
        }
    }

    #[test]
    fn a_register_only_rises() {
        let mut packed = vec![0; DENSE_REGISTERS_BYTES];
        for index in [0, 1, 2, 3, REGISTERS - 1] {
            assert!(raise(&mut packed, index, 9));
            assert!(!raise(&mut packed, index, 9));
            assert!(!raise(&mut packed, index, 3));
            assert!(raise(&mut packed, index, 51));
            assert_eq!(get(&packed, index), 51);
        }
    }
}
