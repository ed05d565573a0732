//! Writes the stored form of a series, which is version 8 of Redis's. `loader` reads it, and the other versions.
//!
//! ```text
//! head         key, retention, chunk size, encoding, newest time, newest value, samples, duplicate policy,
//!              0 | 1 and the source's key, the two limits of IGNORE, labels, (name, value) ..., rules, rule ..., chunks
//! rule         destination's key, bucket, alignment, aggregator, start of the open bucket (or -1), state
//! compressed   size, samples, bits, first value, first time, last time, last step, last value, leading, trailing, bytes
//! plain        first time, samples, size, bytes: (time, value) ...
//! ```
//!
//! Each part of the samples is one record, and becomes one chunk. Values in a chunk's header are their bits.

use super::aggregation::Area;
use super::gorilla;
use super::packing::plain_bytes;
use super::rules::NEW_SUMMARY;
use super::{Rule, Sample, TimeSeries};
use crate::config::time_series::Aggregator;
use crate::config::{DuplicatePolicy, SeriesEncoding};
use crate::keyspace::modules::{BlobPlace, Field};

pub const PLAIN: u64 = 1;
const COMPRESSED: u64 = 2;
/// In the order of their numbers, from 1.
pub const POLICIES: [DuplicatePolicy; 6] = {
    use DuplicatePolicy::{Block, First, Last, Max, Min, Sum};
    [Block, Last, First, Min, Max, Sum]
};
const NO_OPEN_BUCKET: u64 = u64::MAX;

pub const PLAIN_SAMPLE_BYTES: usize = 16;
/// The smallest chunk that Redis makes.
const CHUNK_BYTES_MIN: usize = 48;

/// The size in bytes, about.
pub fn bytes(series: &TimeSeries) -> usize {
    const HEAD_BYTES: usize = 128;
    let sample_bytes = if is_compressed(series) { 8 } else { PLAIN_SAMPLE_BYTES };
    HEAD_BYTES * (1 + series.rules().len()) + series.labels.0.len() + series.samples.count() * sample_bytes
}

pub fn fields(series: &TimeSeries) -> Vec<Field> {
    let mut fields = vec![Field::Blob(series.key.len())];
    put_description(series, &mut fields);
    fields.push(Field::Unsigned(series.samples.parts_count() as u64));
    fields
}

pub fn record(series: &TimeSeries, part: usize) -> Option<Vec<Field>> {
    (part < series.samples.parts_count()).then(|| {
        let (numbers, bytes) = chunk(series, part);
        numbers.into_iter().map(Field::Unsigned).chain([Field::Blob(bytes.len())]).collect()
    })
}

/// The place is an offset.
pub fn write_blob(series: &TimeSeries, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
    let head_blobs = || [&*series.key].into_iter().chain(description_blobs(series));
    let of_chunk;
    let blob = match head_blobs().nth(number) {
        Some(blob) => blob,
        None => {
            of_chunk = chunk(series, number - head_blobs().count()).1;
            &of_chunk
        }
    };
    let start = place.pop().unwrap_or(0);
    let done = blob.len().min(start.saturating_add(end.saturating_sub(out.len())));
    out.extend_from_slice(&blob[start..done]);
    place.extend((done < blob.len()).then_some(done));
    done == blob.len()
}

impl TimeSeries {
    /// Gives all that a digest covers to `mix`: not the key, and not where the chunks end, which depends on the way on which
    /// the samples have come.
    pub fn digest(&self, mix: &mut dyn FnMut(&[u8])) {
        let mut fields = Vec::new();
        put_description(self, &mut fields);
        for field in fields {
            mix(&match field {
                Field::Unsigned(number) => number.to_le_bytes(),
                Field::Double(number) => number.to_le_bytes(),
                Field::Blob(length) => (length as u64).to_le_bytes(),
            });
        }
        description_blobs(self).for_each(&mut *mix);
        self.for_each(0, i64::MAX, &mut |samples| mix(&plain_bytes(samples)));
    }
}

pub fn is_compressed(series: &TimeSeries) -> bool {
    series.settings.encoding == SeriesEncoding::Compressed
}

/// Appends the head without the key and the number of chunks.
fn put_description(series: &TimeSeries, out: &mut Vec<Field>) {
    use Field::{Blob, Double, Unsigned};
    let settings = series.settings;
    let newest = series.newest().unwrap_or_default();
    let policy = POLICIES.iter().position(|policy| Some(*policy) == settings.duplicate_policy);
    out.extend([
        Unsigned(settings.retention_ms as u64),
        Unsigned(settings.chunk_bytes.into()),
        Unsigned(if is_compressed(series) { COMPRESSED } else { PLAIN }),
        Unsigned(newest.time as u64),
        Double(newest.value),
        Unsigned(series.count_and_oldest().0 as u64),
        Unsigned(policy.map_or(0, |index| index as u64 + 1)),
        Unsigned(series.source().is_some().into()),
    ]);
    out.extend(series.source().map(|source| Blob(source.len())));
    out.extend([Unsigned(settings.ignored_ms as u64), Double(settings.ignored_difference)]);
    out.push(Unsigned(series.labels.iter().count() as u64));
    out.extend(series.labels.iter().flat_map(|(name, value)| [Blob(name.len()), Blob(value.len())]));
    out.push(Unsigned(series.rules().len() as u64));
    series.rules().iter().for_each(|rule| put_rule(rule, out));
}

fn description_blobs(series: &TimeSeries) -> impl Iterator<Item = &[u8]> {
    let labels = series.labels.iter().flat_map(|(name, value)| [name, value]);
    series.source().into_iter().chain(labels).chain(series.rules().iter().map(|rule| &*rule.destination))
}

fn put_rule(rule: &Rule, out: &mut Vec<Field>) {
    use Field::{Double, Unsigned};
    let time = |time: i64| Unsigned(time.max(0) as u64);
    let (start, summary) = rule.open.unwrap_or((0, NEW_SUMMARY));
    out.extend([Field::Blob(rule.destination.len()), time(rule.grid.bucket_ms), time(rule.grid.alignment_ms)]);
    out.push(Unsigned(rule.aggregator as u64 + 1));
    out.push(if rule.open.is_some() { time(start) } else { Unsigned(NO_OPEN_BUCKET) });
    let extremes = if rule.open.is_some() { [summary.max, summary.min] } else { [f64::MIN, f64::MAX] };
    match rule.aggregator {
        Aggregator::Min | Aggregator::Max | Aggregator::Range => out.extend(extremes.map(Double)),
        Aggregator::Sum | Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll => {
            out.push(Double(summary.value(rule.aggregator)))
        }
        // The last field says that the sum has overflowed, and that the first one is the mean.
        Aggregator::Average => out.extend([Double(summary.sum), Double(summary.count as f64), Unsigned(0)]),
        Aggregator::First => out.extend([Double(summary.first), Unsigned(rule.open.is_none().into())]),
        Aggregator::Last => out.push(Double(summary.last)),
        Aggregator::TimeWeightedAverage => {
            let area = summary.area.unwrap_or(Area { begin_time: 0, end: Sample::default(), sum: 0.0 });
            let end = rule.open.map_or(0, |_| start.saturating_add(rule.grid.bucket_ms));
            out.extend([Double(area.sum), time(area.end.time), Double(area.end.value), time(start), time(end)]);
            out.extend([time(area.begin_time), time(area.end.time)]);
            // Whether no sample lies before the bucket, the number of samples, and whether they come in reverse.
            let is_first = rule.open.is_none() || area.begin_time > start;
            out.extend([is_first.into(), summary.count, 0].map(Unsigned));
        }
        _ => out.extend([Double(summary.offsets_sum), Double(summary.squares_sum), Unsigned(summary.count)]),
    }
}

/// The numbers and the bytes of the chunk for one part.
fn chunk(series: &TimeSeries, part: usize) -> (Vec<u64>, Vec<u8>) {
    let mut all = Vec::new();
    series.samples.read_part(part, &mut all);
    let samples = &all[all.partition_point(|sample| sample.time < series.floor())..];
    let first = samples.first().copied().unwrap_or_default();
    let count = samples.len() as u64;
    if !is_compressed(series) {
        let mut bytes = plain_bytes(samples);
        bytes.resize(bytes.len().max(CHUNK_BYTES_MIN), 0);
        return (vec![first.time as u64, count, bytes.len() as u64], bytes);
    }
    let gorilla::Encoded { words, bits_count, state } = gorilla::encode(samples);
    let mut bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    bytes.resize(bytes.len().max(CHUNK_BYTES_MIN), 0);
    let mut numbers = vec![bytes.len() as u64, count, bits_count as u64, first.value.to_bits(), first.time as u64];
    numbers.extend([state.previous.time as u64, state.step as u64, state.previous.value.to_bits()]);
    numbers.extend([state.leading, state.trailing].map(u64::from));
    (numbers, bytes)
}
