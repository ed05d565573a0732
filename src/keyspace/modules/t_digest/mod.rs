//! Quantiles of a stream of numbers: a merging t-digest (Dunning and Ertl, 2019) with the scale and the stored form of
//! Redis's.
//!
//! It is a sorted list of centroids, each the mean of some neighbouring observations. They are small at both ends, where
//! estimates are to be exact.
//!
//! Redis buffers observations and merges them at the next read, so reads change later results. Here each write merges at
//! once. The value then follows from the writes alone, and its stored form is all of it.

mod estimates;
mod stored;
#[cfg(test)]
mod tests;

use std::f64::consts::TAU;

use super::logarithm::ln;
use crate::base::sorting::CompactSort;
pub use estimates::Distribution;

/// The largest compression of a new digest. Each command looks at all centroids, which are fewer than this.
pub const COMPRESSION_MAX: u32 = 10_000;
/// Weights are stored as doubles, which have all integers up to this one.
const OBSERVATIONS_MAX: u64 = 1 << f64::MANTISSA_DIGITS;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Centroid {
    mean: f64,
    /// The number of its observations, at least 1.
    weight: u64,
}

impl Centroid {
    /// Takes in a centroid whose mean is not lower.
    fn absorb(&mut self, next: Centroid) {
        self.weight += next.weight;
        let mean = self.mean + (next.mean - self.mean) * next.weight as f64 / self.weight as f64;
        self.mean = match mean.is_finite() {
            true if mean > next.mean => next.mean,
            true => mean,
            false => between(self.mean, next.mean, next.weight as f64 / self.weight as f64),
        };
    }
}

/// The number at `fraction` (0 to 1) of the way from `low` to `high`. Their difference may be too large for a double.
fn between(low: f64, high: f64, fraction: f64) -> f64 {
    (low * (1.0 - fraction) + high * fraction).clamp(low, high)
}

/// A digest would have more than 2^53 observations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overflow;

#[derive(Clone, Debug, PartialEq)]
pub struct TDigest {
    compression: u32,
    /// In the order of their means.
    centroids: Vec<Centroid>,
    /// The sum of all weights.
    observations_count: u64,
    /// The lowest and the highest observation. `f64::MAX` and `f64::MIN` without any.
    min: f64,
    max: f64,
    merges_count: u64,
}

impl TDigest {
    /// Returns an empty digest. `compression` is at least 1. A higher one takes more memory, and gives better estimates.
    pub fn new(compression: u32) -> TDigest {
        TDigest {
            compression,
            centroids: Vec::new(),
            observations_count: 0,
            min: f64::MAX,
            max: f64::MIN,
            merges_count: 0,
        }
    }

    pub fn compression(&self) -> u32 {
        self.compression
    }

    /// The most centroids and new observations that are merged in one pass. Redis allocates room for so many.
    pub fn capacity(&self) -> usize {
        6 * self.compression as usize + 10
    }

    pub fn centroids_count(&self) -> usize {
        self.centroids.len()
    }

    pub fn observations_count(&self) -> u64 {
        self.observations_count
    }

    /// How many passes have merged centroids.
    pub fn merges_count(&self) -> u64 {
        self.merges_count
    }

    /// The bytes of the digest and its centroids.
    pub fn size_bytes(&self) -> usize {
        size_of::<TDigest>() + self.centroids.len() * size_of::<Centroid>()
    }

    /// The lowest and the highest observation, if there is any.
    pub fn range(&self) -> Option<(f64, f64)> {
        (self.observations_count > 0).then_some((self.min, self.max))
    }

    /// Adds observations, which must be finite.
    ///
    /// # Errors
    /// They are too many. Nothing has changed then.
    pub fn add(&mut self, values: &[f64]) -> Result<(), Overflow> {
        self.check_room(values.len() as u64)?;
        self.take_in(&mut Vec::from_iter(values.iter().map(|value| Centroid { mean: *value, weight: 1 })));
        values.iter().for_each(|value| self.widen(*value));
        Ok(())
    }

    /// Adds the observations of another digest.
    ///
    /// # Errors
    /// They are too many. Nothing has changed then.
    pub fn add_digest(&mut self, other: &TDigest) -> Result<(), Overflow> {
        self.check_room(other.observations_count)?;
        self.take_in(&mut other.centroids.clone());
        if let Some((min, max)) = other.range() {
            self.widen(min);
            self.widen(max);
        }
        Ok(())
    }

    fn check_room(&self, added_count: u64) -> Result<(), Overflow> {
        if added_count <= OBSERVATIONS_MAX - self.observations_count { Ok(()) } else { Err(Overflow) }
    }

    /// Lets the range include a value. `f64::min` would leave the sign of a zero to the machine.
    fn widen(&mut self, value: f64) {
        if value < self.min {
            self.min = value;
        }
        if value > self.max {
            self.max = value;
        }
    }

    /// Merges centroids in any order, in the batches in which Redis would.
    fn take_in(&mut self, mut added: &mut [Centroid]) {
        while !added.is_empty() {
            let room = self.capacity().saturating_sub(self.centroids.len() + 1);
            let (batch, rest) = added.split_at_mut(room.clamp(1, added.len()));
            batch.compact_sort_by(|one, other| one.mean.total_cmp(&other.mean));
            self.merge_sorted(batch);
            added = rest;
        }
    }

    /// Passes over the own and the added centroids in the order of their means, and joins neighbours. A centroid at the
    /// quantile q may have the weight `q (1 - q) / scale`.
    fn merge_sorted(&mut self, mut added: &[Centroid]) {
        self.observations_count += added.iter().map(|centroid| centroid.weight).sum::<u64>();
        let total = self.observations_count as f64;
        let scale = f64::from(self.compression) / (TAU * total * ln(total));
        let may_join = |before: u64, weight: u64| {
            let is_within = |quantile: f64| weight as f64 * scale <= quantile * (1.0 - quantile);
            is_within(before as f64 / total) && is_within((before + weight) as f64 / total)
        };
        let mut own = &self.centroids[..];
        let mut merged: Vec<Centroid> = Vec::with_capacity(own.len() + added.len());
        // The weight before the last of the merged centroids.
        let mut before = 0;
        loop {
            let is_own_next = added.first().is_none_or(|new| own.first().is_some_and(|old| old.mean <= new.mean));
            let Some(&next) = (if is_own_next { own.split_off_first() } else { added.split_off_first() }) else {
                break;
            };
            match merged.last_mut() {
                Some(last) if may_join(before, last.weight + next.weight) => last.absorb(next),
                last => {
                    before += last.map_or(0, |last| last.weight);
                    merged.push(next);
                }
            }
        }
        merged.shrink_to(merged.len() + 1);
        self.centroids = merged;
        self.merges_count = self.merges_count.saturating_add(1);
    }
}
