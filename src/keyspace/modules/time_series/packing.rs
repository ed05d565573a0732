//! Compresses samples in memory. Packed bytes never leave the process, so they are trusted.
//!
//! Samples are packed in blocks of 128, first their times and then their values. Each becomes a column of integers:
//! a value with few decimals is multiplied by a power of ten, and any other is taken as its bits.
//!
//! ```text
//! block    column of times, decimals (or RAW), column of values
//! column   first number, smallest step, shift, low plane, high plane
//! plane    width in bits, 32 bits of each (step - smallest step) >> shift, packed to that width
//! ```
//!
//! So regular times and constant values take no bits.

use bitpacking::{BitPacker, BitPacker1x};

use super::Sample;

const BLOCK_SAMPLES: usize = 128;
/// So many numbers of a plane are packed at once.
const GROUP: usize = BitPacker1x::BLOCK_LEN;
/// The factor for each number of decimals. All are exact.
const SCALES: [f64; 13] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12];
/// In place of the number of decimals: the column has the bits of the values.
const RAW: u8 = u8::MAX;

/// Packs samples. [`unpack`] needs their count, and the time of the first.
pub fn pack(samples: &[Sample]) -> Box<[u8]> {
    let mut out = Vec::with_capacity(samples.len() * 4);
    let mut numbers = [0; BLOCK_SAMPLES];
    for block in samples.chunks(BLOCK_SAMPLES) {
        let numbers = &mut numbers[..block.len()];
        numbers.iter_mut().zip(block).for_each(|(number, sample)| *number = sample.time - samples[0].time);
        pack_column(numbers, &mut out);
        let decimals = SCALES.iter().position(|scale| scale_values(block, *scale, numbers));
        if decimals.is_none() {
            numbers.iter_mut().zip(block).for_each(|(number, sample)| *number = sample.value.to_bits() as i64);
        }
        out.push(decimals.map_or(RAW, |decimals| decimals as u8));
        pack_column(numbers, &mut out);
    }
    // A buffer that shrinks in place would keep its block.
    out.as_slice().into()
}

/// The samples as they are: each a time and a value, with the lowest byte first. So are the plain chunks of the stored form.
pub fn plain_bytes(samples: &[Sample]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size_of_val(samples));
    for sample in samples {
        bytes.extend_from_slice(&sample.time.to_le_bytes());
        bytes.extend_from_slice(&sample.value.to_le_bytes());
    }
    bytes
}

/// Reads what [`plain_bytes`] has written. Any bytes are safe here.
pub fn plain_samples(bytes: &[u8]) -> impl Iterator<Item = Sample> {
    let pairs = bytes.as_chunks().0.as_chunks().0.iter();
    pairs.map(|[time, value]| Sample { time: i64::from_le_bytes(*time), value: f64::from_le_bytes(*value) })
}

/// Appends the `count` samples that [`pack`] has packed.
pub fn unpack(mut bytes: &[u8], count: usize, first_time: i64, out: &mut Vec<Sample>) {
    let mut times = [0; BLOCK_SAMPLES];
    let mut values = [0; BLOCK_SAMPLES];
    out.reserve(count);
    for done in (0..count).step_by(BLOCK_SAMPLES) {
        let length = BLOCK_SAMPLES.min(count - done);
        unpack_column(&mut bytes, &mut times[..length]);
        let scale = SCALES.get(usize::from(take_byte(&mut bytes)));
        unpack_column(&mut bytes, &mut values[..length]);
        let pairs = times[..length].iter().map(|time| first_time.wrapping_add(*time)).zip(&values[..length]);
        match scale {
            Some(scale) => out.extend(pairs.map(|(time, value)| Sample { time, value: *value as f64 / scale })),
            None => out.extend(pairs.map(|(time, bits)| Sample { time, value: f64::from_bits(*bits as u64) })),
        }
    }
}

/// Multiplies the values by `scale`. Returns false unless the integers give each value back to the bit.
fn scale_values(block: &[Sample], scale: f64, numbers: &mut [i64]) -> bool {
    block.iter().zip(numbers).all(|(sample, number)| {
        *number = (sample.value * scale + 0.5f64.copysign(sample.value)) as i64;
        (*number as f64 / scale).to_bits() == sample.value.to_bits()
    })
}

fn pack_column(numbers: &[i64], out: &mut Vec<u8>) {
    let steps = || numbers.iter().zip(&numbers[1..]).map(|(before, number)| number.wrapping_sub(*before));
    let step_min = steps().min().unwrap_or(0);
    let excesses = || steps().map(|step| step.wrapping_sub(step_min) as u64);
    let shift = excesses().fold(0, |bits, excess| bits | excess).trailing_zeros() % u64::BITS;
    let [mut low, mut high] = [[0; BLOCK_SAMPLES]; 2];
    for ((low, high), excess) in low.iter_mut().zip(&mut high).zip(excesses()) {
        *low = (excess >> shift) as u32;
        *high = (excess >> shift >> u32::BITS) as u32;
    }
    put_number(numbers[0], out);
    put_number(step_min, out);
    out.push(shift as u8);
    let packer = BitPacker1x::new();
    for plane in [&low, &high] {
        let width = (u32::BITS - plane.iter().fold(0, |bits, own| bits | own).leading_zeros()) as u8;
        out.push(width);
        for group in plane.chunks(GROUP).take(numbers.len().div_ceil(GROUP)).filter(|_| width > 0) {
            let start = out.len();
            out.resize(start + BitPacker1x::compressed_block_size(width), 0);
            packer.compress(group, &mut out[start..], width);
        }
    }
}

fn unpack_column(bytes: &mut &[u8], numbers: &mut [i64]) {
    let mut next = take_number(bytes);
    let step_min = take_number(bytes);
    let shift = u32::from(take_byte(bytes));
    let packer = BitPacker1x::new();
    let mut planes = [[0; BLOCK_SAMPLES]; 2];
    for plane in &mut planes {
        let width = take_byte(bytes);
        for group in plane.chunks_mut(GROUP).take(numbers.len().div_ceil(GROUP)).filter(|_| width > 0) {
            *bytes = &bytes[packer.decompress(bytes, group, width)..];
        }
    }
    for ((number, low), high) in numbers.iter_mut().zip(&planes[0]).zip(&planes[1]) {
        *number = next;
        let excess = (u64::from(*high) << u32::BITS | u64::from(*low)).wrapping_shl(shift);
        next = next.wrapping_add(step_min.wrapping_add(excess as i64));
    }
}

/// Appends a number with seven bits a byte. Its sign is the lowest bit, so small negative numbers are short too.
fn put_number(number: i64, out: &mut Vec<u8>) {
    let mut bits = (number << 1 ^ number >> 63) as u64;
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

fn take_number(bytes: &mut &[u8]) -> i64 {
    let mut bits = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = take_byte(bytes);
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}

fn take_byte(bytes: &mut &[u8]) -> u8 {
    *bytes.split_off_first().expect("packed samples are complete")
}
