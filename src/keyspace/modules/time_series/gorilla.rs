//! The compressed chunks of Redis's stored form. They follow the paper "Gorilla" (Pelkonen and others, 2015), with other
//! widths. The first sample is in the chunk's header. Each further one is bits, the lowest first:
//!
//! ```text
//! time    how the step has changed: up to six ones and a zero, which choose a width, and a signed number of that width
//! value   0: the same
//!         1 0, bits: they differ within the last window
//!         1 1, leading zeros (5), width - 1 (6), bits: they differ within a new window
//! ```

use super::Sample;

const STEP_WIDTHS: [u32; 7] = [0, 5, 8, 11, 15, 32, 64];
const LEADING_BITS: u32 = 5;
const WIDTH_BITS: u32 = 6;

/// What the coding of a sample depends on. A chunk's header has it as it is behind the last sample.
#[derive(Clone, Copy, Debug)]
pub struct State {
    pub previous: Sample,
    pub step: i64,
    /// The zero bits before and behind the window.
    pub leading: u32,
    pub trailing: u32,
}

impl State {
    fn at(first: Sample) -> State {
        State { previous: first, step: 0, leading: 32, trailing: 32 }
    }

    fn width(&self) -> u32 {
        u64::BITS - self.leading - self.trailing
    }
}

/// The bits of a chunk.
pub struct Encoded {
    pub words: Vec<u64>,
    pub bits_count: usize,
    pub state: State,
}

/// Encodes all samples but the first.
pub fn encode(samples: &[Sample]) -> Encoded {
    let state = State::at(samples.first().copied().unwrap_or_default());
    let mut encoded = Encoded { words: Vec::with_capacity(samples.len()), bits_count: 0, state };
    for sample in samples.iter().skip(1) {
        encoded.put_time(sample.time);
        encoded.put_value(sample.value);
        encoded.state.previous = *sample;
    }
    encoded
}

impl Encoded {
    fn put_time(&mut self, time: i64) {
        let step = time - self.state.previous.time;
        let change = step - std::mem::replace(&mut self.state.step, step);
        let fits = |width: &u32| sign_extended(change as u64, *width) == change;
        let ones = STEP_WIDTHS.iter().position(fits).expect("the last width takes every number");
        self.put((1 << ones) - 1, (ones + 1).min(STEP_WIDTHS.len() - 1) as u32);
        self.put(change as u64, STEP_WIDTHS[ones]);
    }

    fn put_value(&mut self, value: f64) {
        let difference = value.to_bits() ^ self.state.previous.value.to_bits();
        self.put((difference != 0).into(), 1);
        if difference == 0 {
            return;
        }
        let leading = difference.leading_zeros().min((1 << LEADING_BITS) - 1);
        let trailing = difference.trailing_zeros();
        let width = u64::BITS - leading - trailing;
        let is_new = leading < self.state.leading
            || trailing < self.state.trailing
            || width + LEADING_BITS + WIDTH_BITS < self.state.width();
        self.put(is_new.into(), 1);
        if is_new {
            self.state = State { leading, trailing, ..self.state };
            self.put(leading.into(), LEADING_BITS);
            self.put((width - 1).into(), WIDTH_BITS);
        }
        self.put(difference >> self.state.trailing, self.state.width());
    }

    fn put(&mut self, number: u64, width: u32) {
        let offset = self.bits_count % 64;
        let index = self.bits_count / 64;
        let bits = u128::from(number & mask(width)) << offset;
        self.words.resize(index + 2, 0);
        self.words[index] |= bits as u64;
        self.words[index + 1] |= (bits >> 64) as u64;
        self.bits_count += width as usize;
    }
}

/// Reads the samples behind the first. It ends where the bytes end or are damaged. Times may be any number.
pub struct Decoder<'a> {
    bytes: &'a [u8],
    /// Bits that have been taken from `bytes`, and their number.
    buffer: u128,
    buffered: u32,
    state: State,
}

impl Decoder<'_> {
    pub fn new(first: Sample, bytes: &[u8]) -> Decoder<'_> {
        Decoder { bytes, buffer: 0, buffered: 0, state: State::at(first) }
    }

    fn take(&mut self, width: u32) -> Option<u64> {
        if self.buffered < width {
            let (word, rest) = self.bytes.split_first_chunk()?;
            self.bytes = rest;
            self.buffer |= u128::from(u64::from_le_bytes(*word)) << self.buffered;
            self.buffered += u64::BITS;
        }
        let number = self.buffer as u64 & mask(width);
        self.buffer >>= width;
        self.buffered -= width;
        Some(number)
    }
}

impl Iterator for Decoder<'_> {
    type Item = Sample;

    fn next(&mut self) -> Option<Sample> {
        let mut ones = 0;
        while ones + 1 < STEP_WIDTHS.len() && self.take(1)? == 1 {
            ones += 1;
        }
        let change = sign_extended(self.take(STEP_WIDTHS[ones])?, STEP_WIDTHS[ones]);
        self.state.step = self.state.step.wrapping_add(change);
        let mut bits = self.state.previous.value.to_bits();
        if self.take(1)? == 1 {
            if self.take(1)? == 1 {
                let leading = self.take(LEADING_BITS)? as u32;
                let trailing = u64::BITS.checked_sub(leading + self.take(WIDTH_BITS)? as u32 + 1)?;
                self.state = State { leading, trailing, ..self.state };
            }
            bits ^= self.take(self.state.width())? << self.state.trailing;
        }
        let time = self.state.previous.time.wrapping_add(self.state.step);
        self.state.previous = Sample { time, value: f64::from_bits(bits) };
        Some(self.state.previous)
    }
}

fn mask(width: u32) -> u64 {
    u64::MAX.unbounded_shr(u64::BITS - width)
}

/// The lowest `width` bits as a signed number.
fn sign_extended(bits: u64, width: u32) -> i64 {
    (bits.unbounded_shl(u64::BITS - width) as i64).unbounded_shr(u64::BITS - width)
}
