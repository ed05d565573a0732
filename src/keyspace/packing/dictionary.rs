//! Dictionaries of zstd: how they are made from samples, and how long they live.
//!
//! A dictionary never changes, and all cores may read it. Each compressed value holds a handle of its [`Origin`], and
//! so of its dictionary. A value can therefore go to another core, into a snapshot or into an undo log as it is.

use hashbrown::HashMap;
use zstd::zstd_safe::{self, CCtx, CDict, CParameter, DDict, FrameFormat};

use super::PackStats;
use crate::base::immutable::Immutable;

/// `.cargo/config.toml` leaves higher levels out of the build.
const LEVEL: i32 = 3;
/// A sample takes only the beginning of a long value. Its rest compresses well enough by itself.
const SAMPLED_BYTES_MAX: usize = 4096;
/// A trained dictionary has this fraction of its sample's size.
const SAMPLE_BYTES_PER_DICTIONARY_BYTE: usize = 16;
/// One in so many values of a sample is kept out of the training, to compare the new dictionary with the old one.
const TEST_STRIDE: usize = 8;
/// A new dictionary replaces a trained one only if its output is at most so many percent of that one's.
const BETTER_PERCENT: usize = 92;
/// With at most so many percent, the values that have the old one are compressed once more.
const FAR_BETTER_PERCENT: usize = 75;
/// A survey (`refit`) has values of many kinds, so its dictionary is larger. It is the last means, so a small gain counts.
const SURVEY_BYTES_PER_DICTIONARY_BYTE: usize = 8;
const SURVEY_BETTER_PERCENT: usize = 98;

/// What decompression needs.
pub struct Dictionary {
    pub(super) tables: DDict<'static>,
    /// False for the first dictionary of a core, which is only a row of values.
    pub(super) is_trained: bool,
}

/// A dictionary with what compression needs. A clone shares both.
#[derive(Clone)]
pub struct Encoder {
    pub(super) dictionary: Immutable<Dictionary>,
    tables: Immutable<CDict<'static>>,
    /// Its output for values like those that it was trained on, in thousandths of the input.
    pub(super) expected_ratio: Option<usize>,
    /// Whether the dictionary that it replaces does far worse on these values.
    pub(super) is_far_better: bool,
    /// Whether it was trained on values of all dictionaries.
    pub(super) is_of_survey: bool,
}

impl Encoder {
    fn new(bytes: &[u8], is_trained: bool) -> Option<Encoder> {
        let dictionary = Immutable::new(Dictionary { tables: DDict::try_create(bytes)?, is_trained });
        Some(Encoder {
            dictionary,
            tables: Immutable::new(CDict::try_create(bytes, LEVEL)?),
            expected_ratio: None,
            is_far_better: false,
            is_of_survey: false,
        })
    }

    /// Appends the compressed `content` to `out`. `context` comes from [`new_context`].
    pub(super) fn compress(&self, context: &mut CCtx<'static>, content: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + zstd_safe::compress_bound(content.len()), 0);
        let written = context.compress_with_cdict(&mut out[start..], content, &self.tables);
        out.truncate(start + written.expect("with room for its worst case, zstd fails only for lack of memory"));
    }
}

/// A context whose frames have nothing that an entry knows anyway.
pub(super) fn new_context() -> CCtx<'static> {
    use CParameter::{ContentSizeFlag, DictIdFlag, Format};
    let mut context = CCtx::create();
    for parameter in [Format(FrameFormat::Magicless), DictIdFlag(false), ContentSizeFlag(true)] {
        context.set_parameter(parameter).expect("zstd has these parameters");
    }
    context
}

/// The size of the content of such a frame, from its header (RFC 8878, section 3.1.1.1).
///
/// ```text
/// descriptor (1), window (1, unless the frame is a single segment), size (1, or 2 for the size less 256)
/// ```
pub(super) fn content_bytes(frame: &[u8]) -> usize {
    const SINGLE_SEGMENT: u8 = 0x20;
    const WIDE_SIZE: u8 = 0x40;
    const BOTH: u8 = SINGLE_SEGMENT | WIDE_SIZE;
    match *frame {
        [SINGLE_SEGMENT, size, ..] => size.into(),
        [BOTH, low, high, ..] | [WIDE_SIZE, _, low, high, ..] => usize::from(u16::from_le_bytes([low, high])) + 256,
        _ => unreachable!("a frame has a size below 64 KiB, no checksum and no dictionary id"),
    }
}

/// The contents of some values, from which a dictionary can be made.
#[derive(Default)]
pub struct Sample {
    bytes: Vec<u8>,
    lengths: Vec<usize>,
    /// The dictionary that a new one must beat.
    pub(super) rival: Option<Encoder>,
    is_survey: bool,
}

impl Sample {
    pub(super) fn for_survey(rival: Option<Encoder>) -> Sample {
        Sample { rival, is_survey: true, ..Sample::default() }
    }

    pub fn is_survey(&self) -> bool {
        self.is_survey
    }

    /// Joins the parts that the cores have drawn.
    pub fn of_parts(parts: Vec<Sample>) -> Sample {
        let mut whole = Sample::for_survey(None);
        whole.bytes.reserve_exact(parts.iter().map(Sample::bytes_count).sum());
        for part in parts {
            whole.bytes.extend(part.bytes);
            whole.lengths.extend(part.lengths);
            whole.rival = whole.rival.or(part.rival);
        }
        whole
    }

    /// Adds a value, unless the sample has `bytes_max` already.
    pub(super) fn add(&mut self, content: &[u8], bytes_max: usize) {
        let part = &content[..content.len().min(SAMPLED_BYTES_MAX)];
        if self.bytes.len() < bytes_max {
            if self.bytes.capacity() - self.bytes.len() < part.len() {
                // Doubling could take twice the limit.
                let capacity = (2 * self.bytes.len()).min(bytes_max) + SAMPLED_BYTES_MAX;
                self.bytes.reserve_exact(capacity - self.bytes.len());
            }
            self.bytes.extend_from_slice(part);
            self.lengths.push(part.len());
        }
    }

    pub(super) fn bytes_count(&self) -> usize {
        self.bytes.len()
    }

    fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.lengths.iter().scan(&self.bytes[..], |rest, length| rest.split_off(..*length))
    }

    /// A dictionary that is just the sample. It is ready in a fraction of a millisecond.
    pub(super) fn untrained(&self) -> Encoder {
        // zstd would take bytes that begin with its magic number for a trained dictionary.
        Encoder::new(&[&[0; 8], &self.bytes[..]].concat(), false).expect("any bytes are a dictionary")
    }

    /// Trains a dictionary. That takes some 100 ms for each MiB, so a core must not call it. `None` if the dictionary in
    /// use is about as good.
    ///
    /// # Errors
    /// zstd's reason, mostly that the sample has too few values.
    pub fn train(&self) -> Result<Option<Encoder>, &'static str> {
        let is_for_test = |index: usize| index.is_multiple_of(TEST_STRIDE);
        let mut training = Sample::default();
        for (_, value) in self.values().enumerate().filter(|(index, _)| !is_for_test(*index)) {
            training.add(value, self.bytes.len());
        }
        let (divisor, better_percent) = match self.is_survey {
            true => (SURVEY_BYTES_PER_DICTIONARY_BYTE, SURVEY_BETTER_PERCENT),
            false => (SAMPLE_BYTES_PER_DICTIONARY_BYTE, BETTER_PERCENT),
        };
        let mut bytes = Vec::with_capacity(self.bytes.len() / divisor);
        zstd_safe::train_from_buffer(&mut bytes, &training.bytes, &training.lengths)
            .map_err(zstd_safe::get_error_name)?;
        let mut trained = Encoder::new(&bytes, true).ok_or("zstd cannot load its own dictionary")?;
        let (mut context, test_values) = (new_context(), || self.values().step_by(TEST_STRIDE));
        let mut output_bytes = |encoder: &Encoder| {
            bytes.clear();
            test_values().for_each(|value| encoder.compress(&mut context, value, &mut bytes));
            bytes.len()
        };
        let new_bytes = output_bytes(&trained);
        let old_bytes = self.rival.as_ref().filter(|rival| rival.dictionary.is_trained).map(output_bytes);
        let is_within = |percent: usize| old_bytes.is_none_or(|old_bytes| new_bytes * 100 <= old_bytes * percent);
        trained.expected_ratio = (new_bytes * 1000).checked_div(test_values().map(<[u8]>::len).sum());
        trained.is_far_better = is_within(FAR_BETTER_PERCENT);
        trained.is_of_survey = self.is_survey;
        Ok(is_within(better_percent).then_some(trained))
    }
}

/// What many compressed values have in common. The number of its handles is the number of these values. So the node knows
/// what compression saves, although values are freed in many places and by any core.
pub struct Origin {
    pub(super) dictionary: Immutable<Dictionary>,
    /// How much more memory each of the values would take without compression.
    pub(super) saved_bytes: usize,
}

/// The origins that one core has made.
#[derive(Default)]
pub(super) struct Origins {
    /// Those of the dictionary in use, by their saved bytes. These are differences of block sizes, so there are few.
    current: Option<Box<HashMap<usize, Immutable<Origin>>>>,
    retired: Vec<Immutable<Origin>>,
}

impl Origins {
    /// A handle for one more value. `dictionary` must be the same in all calls until [`Origins::retire`].
    pub fn get(&mut self, dictionary: &Immutable<Dictionary>, saved_bytes: usize) -> Immutable<Origin> {
        let new = || Immutable::new(Origin { dictionary: dictionary.clone(), saved_bytes });
        self.current.get_or_insert_default().entry(saved_bytes).or_insert_with(new).clone()
    }

    /// Notes that the dictionary in use is replaced.
    pub fn retire(&mut self) {
        self.retired.extend(self.current.take().into_iter().flat_map(|current| current.into_values()));
        self.free_unused();
    }

    pub fn free_unused(&mut self) {
        self.retired.retain(Immutable::is_shared);
    }

    /// Adds the values and the dictionaries to `stats`.
    pub fn count(&self, stats: &mut PackStats) {
        for origin in self.current.iter().flat_map(|current| current.values()).chain(&self.retired) {
            let values_count = origin.handles_count() as u64 - 1;
            stats.compressed_count += values_count;
            stats.saved_bytes += values_count * origin.saved_bytes as u64;
            let address = std::ptr::from_ref::<Dictionary>(&origin.dictionary).addr();
            if values_count > 0 && stats.dictionaries.last().is_none_or(|(last, _)| *last != address) {
                stats.dictionaries.push((address, origin.dictionary.tables.sizeof() as u64));
            }
        }
    }
}
