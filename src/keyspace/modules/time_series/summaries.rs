//! Sums up a bucket of a source, and remembers the parts of a long one. So only the first late sample of a bucket reads all
//! of it, and each further one about two chunks.
//!
//! A span of time with many samples is the sum of its quarters. That tree depends only on the samples, not on the chunks or on
//! what is remembered. So a replica, or a node after a restart, gets the same result to the bit.

use super::aggregation::{Grid, Summary};
use super::rules::NEW_SUMMARY;
use super::samples::{CHUNK_SAMPLES, Samples};

/// A span with more samples is divided.
const LEAF_SAMPLES_MAX: usize = 2 * CHUNK_SAMPLES;
/// With more buckets than this, all are forgotten.
const BUCKETS_MAX: usize = 1024;

/// What a source remembers. Rules with the same buckets share it. It must be dropped when samples are removed.
#[derive(Debug, Default)]
pub(super) struct Summaries {
    buckets: Vec<Span>,
    spans_count: usize,
    /// A sample after this time frees all. It closes the longest bucket that was open at a late sample.
    kept_until: i64,
}

#[derive(Debug)]
struct Span {
    /// Both are included, and not negative.
    from: i64,
    to: i64,
    /// `None` after a change, and while appended samples can fall into the span.
    summary: Option<Summary>,
    quarters: Option<Box<[Span; 4]>>,
}

/// The samples that are being summed up.
struct Walk<'a> {
    samples: &'a Samples,
    newest_time: i64,
    spans_count: &'a mut usize,
}

/// A copy remembers nothing. So copying is cheap, and an undone script leaves nothing outdated.
impl Clone for Summaries {
    fn clone(&self) -> Summaries {
        Summaries::default()
    }
}

impl Summaries {
    /// The summary of the bucket at `start`, with the area between its samples. It must hold none that the retention has ended.
    pub fn of_bucket(&mut self, samples: &Samples, grid: Grid, start: i64) -> Summary {
        if self.buckets.len() > BUCKETS_MAX {
            *self = Summaries::default();
        }
        let mut bucket = Span::new(start.max(0), grid.last_of(start));
        if let Some(index) = self.buckets.iter().rposition(|own| own.from == bucket.from && own.to == bucket.to) {
            bucket = self.buckets.swap_remove(index);
        }
        let newest_time = samples.newest().unwrap_or_default().time;
        let summary = Walk { samples, newest_time, spans_count: &mut self.spans_count }.sum_up(&mut bucket);
        if bucket.quarters.is_some() {
            self.buckets.push(bucket);
            self.kept_until = self.kept_until.max(grid.last_of(grid.start_of(newest_time)));
        }
        summary
    }

    /// Notes that the sample at a time is late, or has another value.
    pub fn note_change(&mut self, time: i64) {
        self.buckets.iter_mut().for_each(|bucket| bucket.note_change(time));
    }

    /// Notes the time of an appended sample.
    #[inline]
    pub fn note_newest(&mut self, time: i64) {
        if !self.buckets.is_empty() && time > self.kept_until {
            *self = Summaries::default();
        }
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        (self.buckets.capacity() + self.spans_count) * size_of::<Span>()
    }
}

impl Span {
    fn new(from: i64, to: i64) -> Span {
        Span { from, to, summary: None, quarters: None }
    }

    fn note_change(&mut self, time: i64) {
        if (self.from..=self.to).contains(&time) {
            self.summary = None;
            self.quarters.iter_mut().flat_map(|all| all.iter_mut()).for_each(|quarter| quarter.note_change(time));
        }
    }

    fn quarter(&self, number: usize) -> Span {
        let length_ms = (self.to - self.from) / 4;
        let from = self.from + number as i64 * length_ms;
        Span::new(from, if number == 3 { self.to } else { from + length_ms - 1 })
    }
}

impl Walk<'_> {
    /// The recursion is less than 32 levels deep, because times have 63 bits.
    fn sum_up(&mut self, span: &mut Span) -> Summary {
        if let Some(summary) = span.summary {
            return summary;
        }
        if span.quarters.is_none() && self.samples.has_more_than(LEAF_SAMPLES_MAX, span.from, span.to) {
            span.quarters = Some(Box::new(std::array::from_fn(|number| span.quarter(number))));
            *self.spans_count += 4;
        }
        let mut summary = NEW_SUMMARY;
        match &mut span.quarters {
            Some(quarters) => quarters.iter_mut().for_each(|quarter| summary.append(&self.sum_up(quarter))),
            None => self.samples.for_each(span.from, span.to, &mut |run| {
                for sample in run {
                    summary.add(sample.value);
                    summary.add_point(*sample);
                }
            }),
        }
        span.summary = (span.to <= self.newest_time).then_some(summary);
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::super::Sample;
    use super::*;

    /// The times of the spans whose samples must be read again.
    fn outdated_ms(span: &Span) -> i64 {
        match &span.quarters {
            _ if span.summary.is_some() => 0,
            Some(quarters) => quarters.iter().map(outdated_ms).sum(),
            None => span.to - span.from + 1,
        }
    }

    #[test]
    fn a_late_sample_outdates_one_leaf_and_the_next_bucket_frees_all() {
        let mut samples = Samples::new(true);
        (0..=20_000).for_each(|time| samples.push(Sample { time, value: 1.0 }));
        let mut summaries = Summaries::default();
        assert_eq!(summaries.of_bucket(&samples, Grid { bucket_ms: 20_000, alignment_ms: 0 }, 0).sum, 20_000.0);
        summaries.note_change(12_345);
        summaries.note_newest(39_999);
        assert!((1..=LEAF_SAMPLES_MAX as i64).contains(&outdated_ms(&summaries.buckets[0])));
        summaries.note_newest(40_000);
        assert_eq!(summaries.memory_bytes(), 0);
    }
}
