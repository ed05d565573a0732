//! Corrects a rule's bucket for one late sample, without the bucket's other samples.
//!
//! That is the only way for a *trimmed* bucket, which begins before the retention. An open bucket has its summary, and a closed
//! one only its value in the destination. What these do not tell stays as it is.

use super::aggregation::{Area, Summary};
use super::rules::NEW_SUMMARY;
use super::{Direction, Rule, Sample, TimeSeries};
use crate::config::time_series::Aggregator::{
    self, Average, Count, CountAll, CountNan, First, Last, Max, Min, PopulationDeviation, PopulationVariance, Range,
    SampleDeviation, SampleVariance, Sum, TimeWeightedAverage,
};

/// A stored sample that was not newer than all others.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Late {
    pub time: i64,
    /// The value that it has replaced.
    pub old: Option<f64>,
    pub new: f64,
}

/// What a late sample means for the value of a closed, trimmed bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Amendment {
    aggregator: Aggregator,
    late: Late,
    /// The last number of the bucket, if the source still has it.
    last: Option<f64>,
}

impl Amendment {
    /// The new value of a bucket that has this one, or none so far. `None` if it stays.
    pub(super) fn applied_to(self, value: Option<f64>) -> Option<f64> {
        let Amendment { aggregator, late, last } = self;
        let alone = |value: f64| summary_of(Sample { time: late.time, value }).value(aggregator);
        let Some(value) = value else { return aggregator.accepts(late.new).then(|| alone(late.new)) };
        match aggregator {
            Sum | Count | CountNan | CountAll => {
                Some(value + (alone(late.new) - late.old.map_or(0.0, alone))).filter(|sum| !sum.is_nan())
            }
            Min => (late.new < value).then_some(late.new),
            Max => (late.new > value).then_some(late.new),
            Last => last,
            _ => None,
        }
    }
}

impl Rule {
    /// Takes a late sample into the open bucket in constant time, if its summary is enough for an exact result. Returns
    /// false if not. `newest` is the newest sample of the source.
    pub(super) fn revise(&mut self, Late { time, old, new }: Late, newest: Sample) -> bool {
        let Some((_, summary)) = self.open.as_mut().filter(|(start, _)| time >= *start) else { return false };
        if !(new.is_finite() && old.is_none_or(f64::is_finite)) {
            return false;
        }
        match (self.aggregator, old) {
            (First | TimeWeightedAverage, _) => return false,
            (Last, _) if newest.value.is_nan() => return false,
            (Last, _) => summary.last = newest.value,
            (aggregator, None) if aggregator.accepts(new) => summary.add(new),
            (Count | CountAll, Some(_)) => {}
            // A sum has lost the small values beside a large one, so it cannot give that back.
            (Sum | Average, Some(old)) if new.abs() >= old.abs() && (new - old).is_finite() => {
                summary.sum += new - old;
                summary.offsets_sum += new - old;
            }
            (Min, Some(old)) if new <= old || old > summary.min => summary.min = summary.min.min(new),
            (Max, Some(old)) if new >= old || old < summary.max => summary.max = summary.max.max(new),
            _ => return false,
        }
        true
    }

    /// Lets a trimmed bucket that is open again go on from the `value` that it had while closed. What that does not tell, such
    /// as the weight of an average, is that of the samples which are left.
    pub(super) fn resume(&mut self, newest_time: i64, value: f64) {
        let aggregator = self.aggregator;
        let start = self.grid.start_of(newest_time);
        let mut summary = self.open.map_or_else(|| summary_of(Sample { time: newest_time, value }), |(_, left)| left);
        summary.area.take_if(|_| aggregator != TimeWeightedAverage);
        match aggregator {
            Sum => summary.sum = value,
            Count | CountAll => summary = Summary { count: (value as u64).max(1), ..NEW_SUMMARY },
            CountNan => summary.nan_count = (value as u64).max(1),
            Min => summary.min = value,
            Max => summary.max = value,
            First => summary.first = value,
            Last => summary.last = value,
            Range => summary.max = summary.min + value,
            Average => {
                summary.sum = value * summary.count as f64;
                summary.offsets_sum = summary.sum;
            }
            TimeWeightedAverage => {
                if let Some(area) = &mut summary.area {
                    area.begin_time = start.max(0);
                    area.sum = value * (area.end.time - area.begin_time) as f64;
                }
            }
            PopulationDeviation | SampleDeviation | PopulationVariance | SampleVariance => {
                // One sample has no variance.
                if summary.count == 1 && value > 0.0 {
                    summary.add(summary.first);
                }
                let count = summary.count as f64;
                let deviations = match aggregator {
                    PopulationDeviation => value * value * count,
                    SampleDeviation => value * value * (count - 1.0),
                    PopulationVariance => value * count,
                    _ => value * (count - 1.0),
                };
                summary.squares_sum = deviations + summary.offsets_sum * summary.offsets_sum / count;
            }
        }
        self.open = Some((start, summary));
    }

    /// For a late sample of the closed, trimmed bucket at `start`.
    pub(super) fn amendment(&self, source: &TimeSeries, start: i64, late: Late) -> Amendment {
        let last = (self.aggregator == Last).then(|| last_number(source, self.grid.last_of(start))).flatten();
        Amendment { aggregator: self.aggregator, late, last }
    }

    /// Takes a late sample into the open, trimmed bucket at `start`. It uses only those fields of the summary that the
    /// stored form has for the aggregator.
    pub(super) fn amend_open(&mut self, source: &TimeSeries, start: i64, late: Late) {
        let Some((_, summary)) = &mut self.open else {
            // An area must reach up to the newest sample, so only an appended one begins it.
            if self.aggregator.accepts(late.new) && self.aggregator != TimeWeightedAverage {
                self.open.insert((start, NEW_SUMMARY)).1.add(late.new);
            }
            return;
        };
        match self.aggregator {
            First => {
                // The retention may have removed nothing yet. The oldest number is then the first of the summary.
                let next = source.neighbour(late.time, Direction::Forward).map(|next| next.value);
                let number = |value: Option<f64>| value.filter(|value| !value.is_nan()).or(next);
                if source.neighbour(late.time, Direction::Backward).is_none() && number(late.old) == Some(summary.first)
                {
                    summary.first = number(Some(late.new)).unwrap_or(summary.first);
                }
            }
            Last => summary.last = last_number(source, i64::MAX).unwrap_or(summary.last),
            Min | Max | Range => summary.add(late.new),
            CountAll if late.old.is_some() => {}
            TimeWeightedAverage => {
                summary.area = summary.area.map(|area| amended_area(area, source, late).unwrap_or(area));
            }
            aggregator => {
                summary.add(late.new);
                late.old.into_iter().for_each(|old| take_out(summary, old));
                if aggregator != Sum && !summary.has_samples_for(aggregator) {
                    self.open = None;
                }
            }
        }
    }
}

fn summary_of(sample: Sample) -> Summary {
    let mut summary = NEW_SUMMARY;
    summary.add(sample.value);
    summary.add_point(sample);
    summary
}

/// The last value up to `time` that is a number.
fn last_number(source: &TimeSeries, time: i64) -> Option<f64> {
    source.neighbour(time.saturating_add(1), Direction::Backward).map(|sample| sample.value)
}

/// Takes a value out of the counts and sums. An infinite sum stays.
fn take_out(summary: &mut Summary, value: f64) {
    let count = if value.is_nan() { &mut summary.nan_count } else { &mut summary.count };
    *count = count.saturating_sub(1);
    let parts =
        [(&mut summary.sum, value), (&mut summary.offsets_sum, value), (&mut summary.squares_sum, value * value)];
    parts.into_iter().filter(|(_, part)| part.is_finite()).for_each(|(sum, part)| *sum -= part);
}

/// Replaces the lines between the neighbours of a late sample. `None` if the area does not have these lines.
fn amended_area(area: Area, source: &TimeSeries, late: Late) -> Option<Area> {
    let before = source.neighbour(late.time, Direction::Backward).filter(|before| before.time >= area.begin_time);
    let after = source.neighbour(late.time, Direction::Forward);
    let through = |value: Option<f64>| {
        let mut summary = NEW_SUMMARY;
        let points = [before, value.map(|value| Sample { time: late.time, value }), after];
        points.into_iter().flatten().for_each(|point| summary.add_point(point));
        summary.area
    };
    let old = through(late.old).filter(|old| old.begin_time >= area.begin_time)?;
    let new = through(Some(late.new))?;
    let begin_time = if old.begin_time == area.begin_time { new.begin_time } else { area.begin_time };
    // Otherwise the line that it divides comes from a sample that the retention has removed.
    let is_known = old.begin_time == area.begin_time || old.begin_time == new.begin_time;
    let end = if after.is_some() { area.end } else { new.end };
    is_known.then_some(Area { begin_time, end, sum: area.sum + (new.sum - old.sum) })
}
