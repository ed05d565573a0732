//! What a t-digest tells about its observations.
//!
//! Half of a centroid's weight lies on each side of its mean, and is spread evenly up to the next mean. A centroid with one
//! observation is that observation, so it is not spread.

use super::{Centroid, TDigest, between};

/// A digest with at least one observation, prepared for several questions.
#[derive(Debug)]
pub struct Distribution<'a> {
    digest: &'a TDigest,
    /// For each centroid and for the end, the weight before it.
    starts: Vec<u64>,
}

/// One end of the stretch between two means: a value, and the number of observations below it.
#[derive(Clone, Copy)]
struct Point {
    value: f64,
    rank: f64,
}

impl TDigest {
    /// `None` for a digest without observations.
    pub fn distribution(&self) -> Option<Distribution<'_>> {
        let mut starts = Vec::with_capacity(self.centroids.len() + 1);
        starts.push(0);
        self.centroids.iter().for_each(|centroid| starts.push(starts[starts.len() - 1] + centroid.weight));
        (self.observations_count > 0).then_some(Distribution { digest: self, starts })
    }
}

impl Distribution<'_> {
    /// The value below which this fraction (0 to 1) of the observations lies.
    pub fn quantile(&self, fraction: f64) -> f64 {
        self.value_at(fraction * self.total())
    }

    /// The fraction of the observations below a value. Equal ones count half.
    pub fn fraction_below(&self, value: f64) -> f64 {
        self.weight_below(value) / self.total()
    }

    /// The number of observations below a value, where equal ones count half. -1 below the lowest one.
    pub fn rank(&self, value: f64) -> i64 {
        if value < self.digest.min { -1 } else { (self.weight_below(value) - 0.5).ceil() as i64 }
    }

    /// The number of observations above a value, where equal ones count half. -1 above the highest one.
    pub fn reverse_rank(&self, value: f64) -> i64 {
        if value > self.digest.max { -1 } else { (self.total() - self.weight_below(value).round()) as i64 }
    }

    /// The observation with so many below it. Infinity if there are too few.
    pub fn by_rank(&self, rank: u64) -> f64 {
        if rank < self.digest.observations_count { self.value_at(rank as f64) } else { f64::INFINITY }
    }

    /// The observation with so many above it. Negative infinity if there are too few.
    pub fn by_reverse_rank(&self, rank: u64) -> f64 {
        (self.digest.observations_count - 1).checked_sub(rank).map_or(f64::NEG_INFINITY, |rank| self.by_rank(rank))
    }

    /// The mean of the observations between two quantiles, with `0 <= low < high <= 1`.
    pub fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        let (first, end) = ((self.total() * low).floor() as u64, (self.total() * high).ceil() as u64);
        // Close quantiles can be rounded to the same rank.
        let first = first.min(end - 1);
        let count = (end - first) as f64;
        let sum = |divisor: f64| -> f64 {
            let share = |(centroid, start): (&Centroid, &u64)| {
                let weight = (start + centroid.weight).min(end).saturating_sub(first.max(*start));
                centroid.mean * (weight as f64 / divisor)
            };
            self.digest.centroids.iter().zip(&self.starts).map(share).sum()
        };
        // To divide last is more exact, but the sum may be too large for a double.
        Some(sum(1.0) / count).filter(|mean| mean.is_finite()).unwrap_or_else(|| sum(count))
    }

    fn total(&self) -> f64 {
        self.digest.observations_count as f64
    }

    /// The stretch that ends at the centroid with this number, or behind the last one at the highest observation.
    fn stretch_before(&self, number: usize) -> (Point, Point) {
        let (centroids, border) = (&self.digest.centroids, self.starts[number] as f64);
        let spread = |centroid: &Centroid| if centroid.weight == 1 { 0.0 } else { centroid.weight as f64 / 2.0 };
        let low = match number.checked_sub(1).map(|number| &centroids[number]) {
            Some(centroid) => Point { value: centroid.mean, rank: border - spread(centroid) },
            None => Point { value: self.digest.min, rank: border },
        };
        let high = match centroids.get(number) {
            Some(centroid) => Point { value: centroid.mean, rank: border + spread(centroid) },
            None => Point { value: self.digest.max, rank: border },
        };
        (low, high)
    }

    /// The value with the weight `rank` below it.
    fn value_at(&self, rank: f64) -> f64 {
        if rank < 1.0 {
            return self.digest.min;
        }
        if rank >= self.total() - 1.0 {
            return self.digest.max;
        }
        let number = self.starts.partition_point(|start| *start as f64 <= rank) - 1;
        let Centroid { mean, weight } = self.digest.centroids[number];
        if weight == 1 {
            return mean;
        }
        let is_in_upper_half = rank >= self.starts[number] as f64 + weight as f64 / 2.0;
        let (low, high) = self.stretch_before(number + usize::from(is_in_upper_half));
        let (behind, ahead) = (rank - low.rank, high.rank - rank);
        let value = (low.value * ahead + high.value * behind) / (ahead + behind);
        match value.is_finite() {
            true => value.clamp(low.value, high.value),
            false => between(low.value, high.value, behind / (ahead + behind)),
        }
    }

    /// The weight below a value, with half of the weight at it.
    fn weight_below(&self, value: f64) -> f64 {
        if value < self.digest.min {
            return 0.0;
        }
        if value > self.digest.max {
            return self.total();
        }
        let first = self.digest.centroids.partition_point(|centroid| centroid.mean < value);
        let end = self.digest.centroids.partition_point(|centroid| centroid.mean <= value);
        if first < end {
            return (self.starts[first] + self.starts[end]) as f64 / 2.0;
        }
        let (low, high) = self.stretch_before(first);
        // Halves keep the differences finite.
        let unit = if (high.value - low.value).is_finite() { 1.0 } else { 0.5 };
        let fraction = (value * unit - low.value * unit) / (high.value * unit - low.value * unit);
        low.rank + (high.rank - low.rank) * fraction
    }
}
