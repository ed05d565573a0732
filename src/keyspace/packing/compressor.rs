//! Compresses the values of one core, and decides when a new dictionary is worth a try.
//!
//! The first values become an untrained dictionary at once, so that a load or a full cache never waits for training. After
//! that the compressor takes a sample whenever the values compress otherwise than they did, and at growing intervals. Better
//! counts too: the dictionary may have been trained on values that do not shrink.

use zstd::zstd_safe::CCtx;

use super::Effort;
use super::dictionary::{Dictionary, Encoder, Sample, new_context};
use super::form;
use crate::base::clock::NanoClock;
use crate::base::immutable::Immutable;

/// The size of the untrained dictionary.
const FIRST_SAMPLE_BYTES: usize = 32 << 10;
/// A smaller sample trains no better dictionary than that.
const SAMPLE_BYTES_MIN: usize = 96 << 10;
/// The ratio of compression is measured over so many bytes of input.
const WINDOW_BYTES: usize = if cfg!(test) { 256 << 10 } else { 2 << 20 };
/// The data have changed if the highest ratio is more than so many percent of the lowest one.
const CHANGED_PERCENT: usize = 120;
/// The regular samples are at first so many windows apart. The interval doubles up to the second number. They are rare,
/// because a training delays requests if it must share a CPU with a core.
const FIRST_INTERVAL_WINDOWS: u32 = if cfg!(test) { 8 } else { 64 };
const LAST_INTERVAL_WINDOWS: u32 = 1024;

/// A body with compressed content.
pub struct Compressed<'a> {
    pub body: &'a [u8],
    pub dictionary: &'a Immutable<Dictionary>,
}

pub struct Compressor {
    context: CCtx<'static>,
    /// `None` until the first sample has ended.
    encoder: Option<Encoder>,
    /// The sample that is being taken.
    sample: Option<Sample>,
    is_sample_complete: bool,
    /// The sample that has been handed over, until its training has ended.
    in_training: Option<SampleKind>,
    /// The address of the dictionary that the one in use has replaced, if that was far worse. Otherwise 0.
    replaced: usize,
    trend: Trend,
    clock: NanoClock,
    output: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleKind {
    /// It gives the first trained dictionary.
    First,
    Later,
}

/// How well the dictionary in use fits the values.
#[derive(Default)]
struct Trend {
    input_bytes: usize,
    output_bytes: usize,
    /// The least and the most output in thousandths of the input: of the windows since the last sample, and of the training.
    ratios: Option<(usize, usize)>,
    /// Windows since the last sample, and samples since the last new dictionary.
    windows_count: u32,
    samples_count: u32,
}

impl Trend {
    /// Counts a value. Returns true if it is time for a sample.
    fn observe(&mut self, input_bytes: usize, output_bytes: usize) -> bool {
        self.input_bytes += input_bytes;
        self.output_bytes += output_bytes;
        if self.input_bytes < WINDOW_BYTES {
            return false;
        }
        let ratio = std::mem::take(&mut self.output_bytes) * 1000 / std::mem::take(&mut self.input_bytes);
        let (least, most) = self.ratios.map_or((ratio, ratio), |(least, most)| (least.min(ratio), most.max(ratio)));
        self.ratios = Some((least, most));
        self.windows_count += 1;
        // Data that change all the time must not be trained on all the time.
        let factor = 2u32.saturating_pow(self.samples_count);
        self.windows_count
            >= match most * 100 > least * CHANGED_PERCENT {
                true => factor.min(FIRST_INTERVAL_WINDOWS),
                false => FIRST_INTERVAL_WINDOWS.saturating_mul(factor).min(LAST_INTERVAL_WINDOWS),
            }
    }
}

impl Default for Compressor {
    fn default() -> Compressor {
        Compressor {
            context: new_context(),
            encoder: None,
            sample: Some(Sample::default()),
            is_sample_complete: false,
            in_training: None,
            replaced: 0,
            trend: Trend::default(),
            clock: NanoClock::new(),
            output: Vec::new(),
        }
    }
}

impl Compressor {
    pub fn is_trained(&self) -> bool {
        self.encoder.as_ref().is_some_and(|encoder| encoder.dictionary.is_trained)
    }

    /// Whether the values with this dictionary may shrink with the one in use. That is true of an untrained one, and of the
    /// last one if it has got values that it does not fit. After a survey, it is true of any other one.
    pub fn supersedes(&self, dictionary: &Dictionary) -> bool {
        self.is_trained() && (!dictionary.is_trained || std::ptr::from_ref(dictionary).addr() == self.replaced)
            || self.encoder.as_ref().is_some_and(|encoder| encoder.is_of_survey) && !self.uses(dictionary)
    }

    pub fn uses(&self, dictionary: &Dictionary) -> bool {
        self.encoder.as_ref().is_some_and(|encoder| std::ptr::eq(&*encoder.dictionary, dictionary))
    }

    pub fn encoder(&self) -> Option<Encoder> {
        self.encoder.clone()
    }

    /// The sample that is in training, or is complete and about to be.
    pub fn awaited_sample(&self) -> Option<SampleKind> {
        self.in_training.or(self.is_sample_complete.then(|| self.sample_kind()))
    }

    fn sample_kind(&self) -> SampleKind {
        if !self.is_trained() && self.trend.samples_count == 0 { SampleKind::First } else { SampleKind::Later }
    }

    /// Notes that a training has ended without a new dictionary.
    pub fn keep_dictionary(&mut self) {
        self.in_training = None;
    }

    /// The bytes of the sample that is being taken.
    pub fn sample_bytes(&self) -> usize {
        self.sample.as_ref().map_or(0, Sample::bytes_count)
    }

    /// Whether the first sample has not ended yet.
    pub fn is_waiting(&self) -> bool {
        self.encoder.is_none()
    }

    /// Adds a body to the sample, if one is being taken. A complete one has `sample_bytes`.
    pub fn offer(&mut self, body: &[u8], sample_bytes: usize) {
        let Some(sample) = &mut self.sample else { return };
        let sample_bytes = sample_bytes.max(SAMPLE_BYTES_MIN);
        sample.add(form::content_of(body), sample_bytes);
        self.is_sample_complete = sample.bytes_count() >= sample_bytes;
        if sample.bytes_count() >= FIRST_SAMPLE_BYTES {
            self.end_first_sample();
        }
    }

    /// Makes the untrained dictionary from the values so far, unless there is a dictionary.
    pub fn end_first_sample(&mut self) {
        if self.encoder.is_none() {
            self.encoder = self.sample.as_ref().map(Sample::untrained);
        }
    }

    /// `None` while there is no dictionary. Only a value that `is_new` can be the reason for a sample.
    pub fn compress(&mut self, body: &[u8], is_new: bool, effort: &mut Effort) -> Option<Compressed<'_>> {
        let (encoder, begun_ns) = (self.encoder.as_ref()?, self.clock.now_ns());
        let (header, content) = form::split_body(body);
        self.output.clear();
        self.output.extend_from_slice(header);
        encoder.compress(&mut self.context, content, &mut self.output);
        *effort = effort.plus(Effort::once(self.clock.now_ns().saturating_sub(begun_ns)));
        if is_new && self.trend.observe(body.len(), self.output.len()) {
            self.sample.get_or_insert_default();
        }
        Some(Compressed { body: &self.output, dictionary: &encoder.dictionary })
    }

    /// See `Packing::take_sample`.
    pub fn take_sample(&mut self, is_quiet: bool) -> Option<Sample> {
        let is_ready =
            |sample: &mut Sample| self.is_sample_complete || is_quiet && sample.bytes_count() >= SAMPLE_BYTES_MIN;
        let mut sample = self.sample.take_if(is_ready)?;
        sample.rival = self.encoder.clone();
        self.in_training = self.in_training.or(Some(self.sample_kind()));
        self.is_sample_complete = false;
        self.trend = Trend { samples_count: self.trend.samples_count + 1, ..Trend::default() };
        Some(sample)
    }

    pub fn adopt(&mut self, encoder: Encoder) {
        self.trend = Trend { ratios: encoder.expected_ratio.map(|ratio| (ratio, ratio)), ..Trend::default() };
        let is_far_better = encoder.is_far_better;
        let old = self.encoder.replace(encoder).filter(|_| is_far_better);
        self.replaced = old.map_or(0, |old| std::ptr::from_ref::<Dictionary>(&old.dictionary).addr());
        self.sample = None;
        (self.is_sample_complete, self.in_training) = (false, None);
    }
}
