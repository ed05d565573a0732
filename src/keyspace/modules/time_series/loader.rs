//! Reads the stored forms of a series. `stored` has the layout of version 8, and the constants here say how others differ.
//!
//! | Versions | Written by | Known from | Rules |
//! |---|---|---|---|
//! | 0, 1 | The module 1.0 and 1.2 | Their files | Unknown |
//! | 2 to 8 | The module 1.4 to 1.12 | Files of 2, 7 and 8, and what the module 1.12 loads | Read |
//! | 9 | Redis 8.6 to 8.10 | A file of Redis 8.6 | Unknown |
//!
//! A series with unknown rules is refused. An import gets them from the running server: [`read_without_rules`].

use std::ops::RangeInclusive;

use super::aggregation::{Area, Grid, Summary};
use super::gorilla::Decoder;
use super::packing::plain_samples;
use super::rules::NEW_SUMMARY;
use super::samples::CHUNK_SAMPLES;
use super::stored::{PLAIN, PLAIN_SAMPLE_BYTES, POLICIES, is_compressed};
use super::{Labels, Limits, Rule, Sample, Settings, TimeSeries};
use crate::config::SeriesEncoding;
use crate::config::time_series::Aggregator;
use crate::keyspace::modules::{Damage, Field, FieldSource, RecordLoader};
use crate::keyspace::{Collection, Object};

pub const VERSIONS: RangeInclusive<u16> = 0..=9;
/// The versions whose rules can be read.
pub const WITH_KNOWN_RULES: RangeInclusive<u16> = 2..=8;

/// The first versions with these fields of the head. Before chunks, each sample is a time and a value, the chunk size counts
/// samples, and the head lacks the newest sample, the count and the source.
const ENCODING_SINCE: u16 = 1;
const CHUNKS_SINCE: u16 = 2;
const POLICY_SINCE: u16 = 3;
const IGNORE_SINCE: u16 = 8;
/// The first versions with these fields of a rule.
const FIRST_FLAG_SINCE: u16 = 3;
const OVERFLOW_FLAG_SINCE: u16 = 4;
const ALIGNMENT_SINCE: u16 = 6;
/// The versions with a needless field: a string behind the extremes, and a number behind a sum, a count or the last value.
const WITH_EXTREMES_FLAG: RangeInclusive<u16> = 2..=5;
const WITH_VALUE_FLAG: RangeInclusive<u16> = 3..=6;

/// The numbers before the bytes of a chunk.
const COMPRESSED_NUMBERS: usize = 10;
const PLAIN_NUMBERS: usize = 3;
/// A chunk is loaded at once. Those of Redis are not much larger than 1 MiB.
const CHUNK_BYTES_MAX: usize = 4 << 20;
/// Loading a sample takes as long as copying so many bytes.
const SAMPLE_EFFORT_BYTES: usize = 64;

const UNSOUND: Damage = "the numbers of a time series do not fit together";
const TOO_MANY: Damage = "a time series has too many or too long labels, or too many rules";
const BAD_SAMPLES: Damage = "the samples of a time series are damaged, or not in the order of their times";

/// Builds a series record by record. A record is a chunk, or one sample in the versions without chunks.
#[derive(Debug, Default)]
pub struct SeriesLoader {
    version: u16,
    /// `None` before the head.
    series: Option<TimeSeries>,
    records_left: u64,
    /// The newest samples, which are not in the series yet. There is one from the first sample on.
    pending: Vec<Sample>,
}

/// Whether a stored series has rules, in a version whose rules cannot be read. False if its head is damaged.
pub fn has_unknown_rules(version: u16, source: &mut dyn FieldSource) -> bool {
    !WITH_KNOWN_RULES.contains(&version) && read_head(version, source).is_ok_and(|(_, rules_count)| rules_count > 0)
}

/// Reads a series with the stored `fields`, and passes over its rules. `source_at` gives the fields from an index on.
///
/// # Errors
/// The fields before or behind the rules are not those of a sound series, or its version has no chunks.
pub fn read_without_rules<S: FieldSource>(
    version: u16,
    fields: &[Field],
    source_at: impl Fn(usize) -> S,
) -> Result<Object, Damage> {
    let (series, _) = read_head(version, &mut source_at(0))?;
    if version < CHUNKS_SINCE {
        return Err("its destinations do not name their source; load it with the module 1.4 or later first");
    }
    // No chunk ends with an integer. So the first one that is met from the end, chunk by chunk, is their count.
    let mut ends = (0..fields.len()).rev().step_by(chunk_numbers(&series) + 1);
    let source = &mut source_at(ends.find(|at| matches!(fields[*at], Field::Unsigned(_))).ok_or(UNSOUND)?);
    let mut loader =
        SeriesLoader { series: Some(series), records_left: source.unsigned()?, ..SeriesLoader::new(version) };
    loader.go_on(source, usize::MAX)?.ok_or(UNSOUND)
}

impl RecordLoader for SeriesLoader {
    fn go_on(&mut self, source: &mut dyn FieldSource, mut budget_bytes: usize) -> Result<Option<Object>, Damage> {
        let mut series = self.series.take().map_or_else(|| self.begin(source), Ok)?;
        while self.records_left > 0 {
            if budget_bytes == 0 {
                self.series = Some(series);
                return Ok(None);
            }
            self.records_left -= 1;
            budget_bytes = budget_bytes.saturating_sub(self.read_record(&mut series, source)?);
        }
        source.end()?;
        if let Some((newest, others)) = self.pending.split_last() {
            if !others.is_empty() {
                series.samples.push_chunk(others);
            }
            series.push(*newest);
        }
        Ok(Some(series.into_object()))
    }
}

impl SeriesLoader {
    /// For one of the [`VERSIONS`].
    pub fn new(version: u16) -> SeriesLoader {
        SeriesLoader { version, ..SeriesLoader::default() }
    }

    /// Reads all that stands before the records.
    fn begin(&mut self, source: &mut dyn FieldSource) -> Result<TimeSeries, Damage> {
        let (mut series, rules_count) = read_head(self.version, source)?;
        if rules_count > 0 && !WITH_KNOWN_RULES.contains(&self.version) {
            return Err("the rules of a time series cannot be read in this version");
        }
        for _ in 0..rules_count {
            series.add_rule(read_rule(self.version, source)?);
        }
        self.records_left = source.unsigned()?;
        Ok(series)
    }

    /// Returns the effort, as a number of bytes.
    fn read_record(&mut self, series: &mut TimeSeries, source: &mut dyn FieldSource) -> Result<usize, Damage> {
        if self.version < CHUNKS_SINCE {
            self.append(series, Sample { time: read_time(source)?, value: source.double()? })?;
            return Ok(SAMPLE_EFFORT_BYTES);
        }
        let mut numbers = [0; COMPRESSED_NUMBERS];
        for number in &mut numbers[..chunk_numbers(series)] {
            *number = source.unsigned()?;
        }
        let bytes = Some(source.blob()?).filter(|bytes| bytes.len() <= CHUNK_BYTES_MAX).ok_or(UNSOUND)?;
        let samples: &mut dyn Iterator<Item = Sample> = if is_compressed(series) {
            let first = Sample { time: numbers[4] as i64, value: f64::from_bits(numbers[3]) };
            &mut [first].into_iter().chain(Decoder::new(first, &bytes))
        } else {
            &mut plain_samples(&bytes)
        };
        let count = numbers[1];
        for _ in 0..count {
            self.append(series, samples.next().ok_or(BAD_SAMPLES)?)?;
        }
        // A header also has the last sample. That shows a version whose bits are coded in another way.
        let is_last = |own: &Sample| (own.time as u64, own.value.to_bits()) == (numbers[5], numbers[7]);
        if self.version > *WITH_KNOWN_RULES.end()
            && is_compressed(series)
            && count > 0
            && !self.pending.last().is_some_and(is_last)
        {
            return Err(BAD_SAMPLES);
        }
        Ok(bytes.len() + (count as usize + 1) * SAMPLE_EFFORT_BYTES)
    }

    #[inline]
    fn append(&mut self, series: &mut TimeSeries, sample: Sample) -> Result<(), Damage> {
        if sample.time <= self.pending.last().map_or(-1, |newest| newest.time) {
            return Err(BAD_SAMPLES);
        }
        if self.pending.len() == CHUNK_SAMPLES {
            series.samples.push_chunk(&self.pending);
            self.pending.clear();
        }
        self.pending.push(sample);
        Ok(())
    }
}

fn chunk_numbers(series: &TimeSeries) -> usize {
    if is_compressed(series) { COMPRESSED_NUMBERS } else { PLAIN_NUMBERS }
}

/// Reads up to the rules. Returns an empty series, and their number.
fn read_head(version: u16, source: &mut dyn FieldSource) -> Result<(TimeSeries, usize), Damage> {
    source.blob()?;
    let retention_ms = read_time(source)?;
    let unit_bytes = if version < CHUNKS_SINCE { PLAIN_SAMPLE_BYTES as u64 } else { 1 };
    let chunk_bytes = u32::try_from(source.unsigned()?.saturating_mul(unit_bytes)).map_err(|_| UNSOUND)?;
    let is_plain = version < ENCODING_SINCE || source.unsigned()? & PLAIN != 0;
    let encoding = if is_plain { SeriesEncoding::Plain } else { SeriesEncoding::Compressed };
    if version >= CHUNKS_SINCE {
        // The newest sample and the count follow from the chunks.
        source.unsigned()?;
        source.double()?;
        source.unsigned()?;
    }
    let duplicate_policy = match if version >= POLICY_SINCE { source.unsigned()? } else { 0 } {
        0 => None,
        number => Some(*POLICIES.get(number as usize - 1).ok_or(UNSOUND)?),
    };
    let has_source = version >= CHUNKS_SINCE && source.unsigned()? != 0;
    let source_key = if has_source { Some(source.blob()?.into_owned()) } else { None };
    let mut settings =
        Settings { retention_ms, chunk_bytes, encoding, duplicate_policy, ignored_ms: 0, ignored_difference: 0.0 };
    if version >= IGNORE_SINCE {
        settings.ignored_ms = read_time(source)?;
        settings.ignored_difference = source.double()?;
    }
    let mut series = TimeSeries::new(settings, read_labels(source)?);
    source_key.iter().for_each(|key| series.set_source(key));
    Ok((series, read_count(source, Limits::STORED.rules_count)?))
}

fn read_time(source: &mut dyn FieldSource) -> Result<i64, Damage> {
    i64::try_from(source.unsigned()?).map_err(|_| UNSOUND)
}

fn read_count(source: &mut dyn FieldSource, count_max: usize) -> Result<usize, Damage> {
    usize::try_from(source.unsigned()?).ok().filter(|count| *count <= count_max).ok_or(TOO_MANY)
}

fn read_labels(source: &mut dyn FieldSource) -> Result<Labels, Damage> {
    let count = read_count(source, Limits::STORED.labels_count)?;
    let words = (0..2 * count).map(|_| Ok(source.blob()?.into_owned())).collect::<Result<Vec<_>, Damage>>()?;
    Labels::new(&words.iter().map(Vec::as_slice).collect::<Vec<_>>(), Limits::STORED).ok_or(TOO_MANY)
}

fn read_rule(version: u16, source: &mut dyn FieldSource) -> Result<Rule, Damage> {
    let destination = source.blob()?.into_owned();
    let bucket_ms = Some(read_time(source)?).filter(|ms| *ms > 0).ok_or(UNSOUND)?;
    let grid = Grid { bucket_ms, alignment_ms: if version >= ALIGNMENT_SINCE { read_time(source)? } else { 0 } };
    let (aggregator, _) = *Aggregator::ALL.get(source.unsigned()?.wrapping_sub(1) as usize).ok_or(UNSOUND)?;
    let start = i64::try_from(source.unsigned()?).ok();
    let summary = read_summary(version, source, aggregator)?;
    Ok(Rule { open: start.map(|start| grid.start_of(start)).zip(summary), ..Rule::new(&destination, aggregator, grid) })
}

/// Reads the state of a rule's open bucket. `None` if the state shows that the bucket has no samples.
fn read_summary(version: u16, source: &mut dyn FieldSource, aggregator: Aggregator) -> Result<Option<Summary>, Damage> {
    let mut summary = Summary { count: 1, ..NEW_SUMMARY };
    let number = source.double()?;
    if WITH_VALUE_FLAG.contains(&version)
        && matches!(aggregator, Aggregator::Sum | Aggregator::Count | Aggregator::Last)
    {
        source.unsigned()?;
    }
    match aggregator {
        Aggregator::Min | Aggregator::Max | Aggregator::Range => {
            summary.max = number;
            summary.min = source.double()?;
            if WITH_EXTREMES_FLAG.contains(&version) {
                source.blob()?;
            }
            summary.count = ([summary.max, summary.min] != [f64::MIN, f64::MAX]).into();
        }
        Aggregator::Sum => summary.sum = number,
        Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll if number < 1.0 => return Ok(None),
        Aggregator::CountNan => return Ok(Some(Summary { nan_count: number as u64, ..NEW_SUMMARY })),
        Aggregator::Count | Aggregator::CountAll => summary.count = number as u64,
        Aggregator::Average => {
            let count = source.double()?;
            summary.count = count as u64;
            let is_mean = version >= OVERFLOW_FLAG_SINCE && source.unsigned()? != 0;
            summary.sum = if is_mean { number * count } else { number };
            summary.offsets_sum = summary.sum;
        }
        Aggregator::First => {
            summary.first = number;
            summary.count = (version < FIRST_FLAG_SINCE || source.unsigned()? == 0).into();
        }
        Aggregator::Last => summary.last = number,
        Aggregator::TimeWeightedAverage => {
            let end = Sample { time: read_time(source)?, value: source.double()? };
            let mut numbers = [0; 7];
            for number in &mut numbers {
                *number = source.unsigned()?;
            }
            let [_, _, begin_time, _, _, count, _] = numbers;
            summary.area = Some(Area { begin_time: i64::try_from(begin_time).map_err(|_| UNSOUND)?, end, sum: number });
            summary.count = count;
        }
        _ => {
            summary.offsets_sum = number;
            summary.squares_sum = source.double()?;
            summary.count = source.unsigned()?;
        }
    }
    Ok((summary.count > 0).then_some(summary))
}
