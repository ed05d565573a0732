//! Buckets of time, and what is summed up of their samples. Ranges, rules and GROUPBY all use this.

use super::Sample;
use crate::config::time_series::Aggregator;

/// Buckets of equal length, one of which begins at the alignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grid {
    /// At least 1.
    pub bucket_ms: i64,
    /// Not negative.
    pub alignment_ms: i64,
}

impl Grid {
    /// Where the bucket of a time begins. That is negative if the bucket reaches back before time 0.
    pub fn start_of(self, time: i64) -> i64 {
        time - (time - self.alignment_ms).rem_euclid(self.bucket_ms)
    }

    /// The last time of the bucket that begins at `start`.
    #[inline]
    pub fn last_of(self, start: i64) -> i64 {
        start.saturating_add(self.bucket_ms - 1)
    }
}

/// What the aggregators need to know of the samples of one bucket.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// Of the values that are numbers. The fields behind `nan_count` concern only those.
    pub count: u64,
    pub nan_count: u64,
    pub sum: f64,
    pub min: f64,
    pub max: f64,
    /// The values that were added first and last.
    pub first: f64,
    pub last: f64,
    /// What is subtracted from each value for the next two sums. `None` stands for the first value, which keeps the variance
    /// of large, similar values exact.
    pub origin: Option<f64>,
    pub offsets_sum: f64,
    pub squares_sum: f64,
    /// Only kept for the time-weighted average.
    pub area: Option<Area>,
}

/// The area below the straight lines between samples.
#[derive(Clone, Copy, Debug)]
pub struct Area {
    pub begin_time: i64,
    pub end: Sample,
    pub sum: f64,
}

impl Summary {
    pub const EMPTY: Summary = Summary {
        count: 0,
        nan_count: 0,
        sum: 0.0,
        min: f64::INFINITY,
        max: f64::NEG_INFINITY,
        first: 0.0,
        last: 0.0,
        origin: None,
        offsets_sum: 0.0,
        squares_sum: 0.0,
        area: None,
    };

    #[inline(always)]
    pub fn add(&mut self, value: f64) {
        if value.is_nan() {
            self.nan_count = self.nan_count.wrapping_add(1);
            return;
        }
        if self.count == 0 {
            self.first = value;
        }
        let offset = value - *self.origin.get_or_insert(value);
        self.count = self.count.wrapping_add(1);
        self.sum += value;
        self.min = if value < self.min { value } else { self.min };
        self.max = if value > self.max { value } else { self.max };
        self.last = value;
        self.offsets_sum += offset;
        self.squares_sum += offset * offset;
    }

    /// Adds the samples of a later time. Both summaries must have the same origin.
    pub fn append(&mut self, later: &Summary) {
        self.nan_count += later.nan_count;
        if later.count == 0 {
            return;
        }
        if self.count == 0 {
            self.first = later.first;
        }
        self.count += later.count;
        self.sum += later.sum;
        self.min = if later.min < self.min { later.min } else { self.min };
        self.max = if later.max > self.max { later.max } else { self.max };
        self.last = later.last;
        self.offsets_sum += later.offsets_sum;
        self.squares_sum += later.squares_sum;
        if let Some(added) = later.area {
            self.add_point(Sample { time: added.begin_time, value: later.first });
            self.area = self.area.map(|own| Area { end: added.end, sum: own.sum + added.sum, ..own });
        }
    }

    /// Whether one of its samples counts for the aggregator.
    pub fn has_samples_for(&self, aggregator: Aggregator) -> bool {
        self.count > 0 && aggregator.accepts(0.0) || self.nan_count > 0 && aggregator.accepts(f64::NAN)
    }

    /// Extends the area to a point, in either direction of time. A point without a number is passed over.
    pub fn add_point(&mut self, point: Sample) {
        if !point.value.is_nan() {
            let area = self.area.get_or_insert(Area { begin_time: point.time, end: point, sum: 0.0 });
            area.sum += area.end.value.midpoint(point.value) * point.time.abs_diff(area.end.time) as f64;
            area.end = point;
        }
    }

    /// Without any number, counts and the sum are 0, and the others NaN.
    pub fn value(&self, aggregator: Aggregator) -> f64 {
        let count = self.count as f64;
        match aggregator {
            Aggregator::Count => count,
            Aggregator::CountNan => self.nan_count as f64,
            Aggregator::CountAll => count + self.nan_count as f64,
            Aggregator::Sum => self.sum,
            Aggregator::TimeWeightedAverage => self.area.map_or(f64::NAN, Area::average),
            _ if self.count == 0 => f64::NAN,
            Aggregator::Min => self.min,
            Aggregator::Max => self.max,
            Aggregator::Range => self.max - self.min,
            Aggregator::First => self.first,
            Aggregator::Last => self.last,
            Aggregator::Average if self.sum.is_infinite() && self.offsets_sum.is_finite() => {
                self.origin.unwrap_or(0.0) + self.offsets_sum / count
            }
            Aggregator::Average => self.sum / count,
            Aggregator::PopulationDeviation => self.variance(count).sqrt(),
            Aggregator::SampleDeviation => self.variance(count - 1.0).sqrt(),
            Aggregator::PopulationVariance => self.variance(count),
            Aggregator::SampleVariance => self.variance(count - 1.0),
        }
    }

    fn variance(&self, divisor: f64) -> f64 {
        let deviations = self.squares_sum - self.offsets_sum * self.offsets_sum / self.count as f64;
        if self.count == 1 || deviations < 0.0 { 0.0 } else { deviations / divisor }
    }
}

impl Area {
    fn average(self) -> f64 {
        match self.end.time.abs_diff(self.begin_time) {
            0 => self.end.value,
            duration_ms => self.sum / duration_ms as f64,
        }
    }
}

/// The point at `time` on the straight line through two samples.
pub fn interpolate(one: Sample, other: Sample, time: i64) -> Sample {
    if time == other.time || one.time == other.time {
        return Sample { time, value: other.value };
    }
    let rise = (other.value - one.value) * time.saturating_sub(one.time) as f64;
    Sample { time, value: one.value + rise / (other.time - one.time) as f64 }
}
