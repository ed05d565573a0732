//! How one element is laid out in a listpack: see the module for the bytes.

use super::Element;

/// An element's encoding and data.
pub(super) struct Encoded<'a> {
    pub head: &'a [u8],
    pub data: &'a [u8],
}

impl Encoded<'_> {
    #[inline]
    pub fn size(&self) -> usize {
        self.head.len() + self.data.len()
    }

    /// Writes the element with its backward length. `out` has exactly the room for that.
    #[inline(always)]
    pub fn write(&self, out: &mut [u8]) {
        let (encoding, backlen) = out.split_at_mut(self.size());
        let (head, data) = encoding.split_at_mut(self.head.len());
        match (head, self.head) {
            ([to], [from]) => *to = *from,
            (to, from) => to.copy_from_slice(from),
        }
        if !data.is_empty() {
            data.copy_from_slice(self.data);
        }
        match backlen {
            [only] => *only = self.size() as u8,
            _ => encode_backlen(self.size(), backlen),
        }
    }
}

/// Room for the longest encoding without a string's data: an integer of 64 bits.
pub(super) const SCRATCH_BYTES: usize = 9;

#[inline]
pub(super) fn encoded<'a>(element: &Element<'a>, scratch: &'a mut [u8; SCRATCH_BYTES]) -> Encoded<'a> {
    let (length, data) = match *element {
        Element::Integer(integer) => (encode_integer(integer, scratch), &[][..]),
        Element::Bytes(bytes) => (encode_length(bytes.len(), scratch), bytes),
    };
    Encoded { head: &scratch[..length], data }
}

pub(super) fn encode_integer(integer: i64, out: &mut [u8; SCRATCH_BYTES]) -> usize {
    let little = integer.to_le_bytes();
    let (mark, bytes) = match integer {
        0..=127 => {
            out[0] = integer as u8;
            return 1;
        }
        -4096..=4095 => {
            let bits = (integer & 0x1fff) as u16;
            out[0] = 0b1100_0000 | (bits >> 8) as u8;
            out[1] = bits as u8;
            return 2;
        }
        -0x8000..=0x7fff => (0b1111_0001, 2),
        -0x80_0000..=0x7f_ffff => (0b1111_0010, 3),
        -0x8000_0000..=0x7fff_ffff => (0b1111_0011, 4),
        _ => (0b1111_0100, 8),
    };
    out[0] = mark;
    out[1..].copy_from_slice(&little);
    1 + bytes
}

#[inline]
pub(super) fn encode_length(length: usize, out: &mut [u8; SCRATCH_BYTES]) -> usize {
    if length < 64 {
        out[0] = 0b1000_0000 | length as u8;
        1
    } else if length < 4096 {
        out[0] = 0b1110_0000 | (length >> 8) as u8;
        out[1] = length as u8;
        2
    } else {
        let length = u32::try_from(length).expect("arguments are shorter than 4 GiB");
        out[0] = 0b1111_0000;
        out[1..5].copy_from_slice(&length.to_le_bytes());
        5
    }
}

/// The element that `bytes` begin with, of a listpack of ours.
#[inline(always)]
pub(super) fn decode(bytes: &[u8]) -> Element<'_> {
    let first = bytes[0];
    match first >> 4 {
        0..=7 => Element::Integer(i64::from(first)),
        8..=11 => {
            let length = usize::from(first & 0x3f);
            Element::Bytes(&bytes[1..1 + length])
        }
        12 | 13 => {
            let bits = i64::from(first & 0x1f) << 8 | i64::from(bytes[1]);
            Element::Integer((bits << 51) >> 51)
        }
        14 => {
            let length = usize::from(first & 0x0f) << 8 | usize::from(bytes[1]);
            Element::Bytes(&bytes[2..2 + length])
        }
        _ => match first & 0x0f {
            0 => {
                let length = u32::from_le_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize;
                Element::Bytes(&bytes[5..5 + length])
            }
            1 => Element::Integer(integer_of::<2>(bytes)),
            2 => Element::Integer(integer_of::<3>(bytes)),
            3 => Element::Integer(integer_of::<4>(bytes)),
            4 => Element::Integer(integer_of::<8>(bytes)),
            _ => unreachable!("listpacks are checked when they come in"),
        },
    }
}

/// The signed integer of `BYTES` bytes behind the first byte.
#[inline(always)]
fn integer_of<const BYTES: usize>(bytes: &[u8]) -> i64 {
    let mut little = [0; 8];
    little[..BYTES].copy_from_slice(&bytes[1..=BYTES]);
    let unused_bits = 64 - 8 * BYTES as u32;
    (i64::from_le_bytes(little) << unused_bits) >> unused_bits
}

/// The bytes of an element with its backward length, by its first byte. 0 if more bytes are needed to tell.
pub(super) static ENTRY_BYTES: [u8; 256] = {
    let mut table = [0; 256];
    let mut first = 0;
    while first < table.len() {
        table[first] = match first {
            0..0x80 => 2,
            0x80..0xc0 => (first as u8 & 0x3f) + 2,
            0xc0..0xe0 => 3,
            0xf1 => 4,
            0xf2 => 5,
            0xf3 => 6,
            0xf4 => 10,
            _ => 0,
        };
        first += 1;
    }
    table
};

/// Bytes of the encoding and data that `bytes` begin with; None when they are cut off or no element.
#[inline]
pub(super) fn checked_size(bytes: &[u8]) -> Option<usize> {
    size_of_element(bytes).filter(|size| size + backlen_size(*size) <= bytes.len())
}

/// The same by the element's first bytes alone.
#[inline]
pub(super) fn size_of_element(bytes: &[u8]) -> Option<usize> {
    let first = *bytes.first()?;
    Some(match first >> 4 {
        0..=7 => 1,
        8..=11 => 1 + usize::from(first & 0x3f),
        12 | 13 => 2,
        14 => 2 + (usize::from(first & 0x0f) << 8 | usize::from(*bytes.get(1)?)),
        _ => match first & 0x0f {
            0 => {
                let length = bytes.get(1..5)?.first_chunk::<4>()?;
                5 + u32::from_le_bytes(*length) as usize
            }
            1 => 3,
            2 => 4,
            3 => 5,
            4 => 9,
            _ => return None,
        },
    })
}

/// Bytes of the backward length of `size`.
#[inline]
pub(super) fn backlen_size(size: usize) -> usize {
    match size {
        0..=127 => 1,
        128..=16_383 => 2,
        16_384..=2_097_151 => 3,
        2_097_152..=268_435_455 => 4,
        _ => 5,
    }
}

/// Whether servers disagree on the backward length of `size`. Redis 7 and slotcore 0.1 begin it with one more byte, a
/// zero. Redis 8.8 and Valkey 9.1 do not.
pub(super) fn has_two_backlens(size: usize) -> bool {
    matches!(size, 16_383 | 2_097_151 | 268_435_455)
}

pub(super) fn encode_backlen(size: usize, out: &mut [u8]) {
    let last = out.len() - 1;
    for (index, byte) in out.iter_mut().enumerate() {
        let bits = (size >> (7 * (last - index))) as u8 & 0x7f;
        *byte = if index == 0 { bits } else { bits | 0x80 };
    }
}

/// The backward length that `bytes` end with, and how many bytes it takes.
#[inline]
pub(super) fn decode_backlen(bytes: &[u8]) -> Option<(usize, usize)> {
    let mut size = 0;
    for (index, byte) in bytes.iter().rev().take(5).enumerate() {
        size |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Some((size, index + 1));
        }
    }
    None
}
