//! How long the calls of one command have taken, for LATENCY HISTOGRAM and INFO latencystats, and the coarser buckets
//! in which metrics count durations.

use hdrhistogram::Histogram;

/// Durations are kept from 1 ns to 1 s with two significant digits.
const MAX_NS: u64 = 1_000_000_000;
const DIGITS: u8 = 2;
/// Most calls take less than 2 µs. They are counted in steps of this size, which is far cheaper than the histogram.
const STEP_NS: u64 = 4;
const STEPS_COUNT: usize = 512;

/// The upper bounds of [`Buckets`] in nanoseconds, from 1 µs to 10 s. A bound belongs to its bucket.
pub const BOUNDS_NS: [u64; 15] = [
    1_000,
    3_000,
    10_000,
    30_000,
    100_000,
    300_000,
    1_000_000,
    3_000_000,
    10_000_000,
    30_000_000,
    100_000_000,
    300_000_000,
    1_000_000_000,
    3_000_000_000,
    10_000_000_000,
];

/// The number of events in a few ranges of duration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Buckets {
    /// For each of [`BOUNDS_NS`], the events above the bound before it. The last count is of those above all bounds.
    pub counts: [u64; BOUNDS_NS.len() + 1],
    pub sum_ns: u64,
}

impl Buckets {
    /// Counts an event.
    pub fn record(&mut self, duration_ns: u64) {
        self.counts[bucket_of(duration_ns)] += 1;
        self.sum_ns += duration_ns;
    }

    /// Adds the events of another core.
    pub fn add(&mut self, other: &Buckets) {
        self.counts.iter_mut().zip(other.counts).for_each(|(ours, theirs)| *ours += theirs);
        self.sum_ns += other.sum_ns;
    }
}

fn bucket_of(duration_ns: u64) -> usize {
    BOUNDS_NS.partition_point(|bound_ns| *bound_ns < duration_ns)
}

/// The number of calls by their duration.
#[derive(Clone)]
pub struct Durations {
    short: [u64; STEPS_COUNT],
    long: Histogram<u64>,
    sum_ns: u64,
}

impl Durations {
    /// Without any call.
    #[cold]
    pub fn new() -> Box<Durations> {
        // It grows with the longest call, so that INFO has little to copy.
        let long = Histogram::new(DIGITS).expect("the precision is valid");
        Box::new(Durations { short: [0; STEPS_COUNT], long, sum_ns: 0 })
    }

    /// Counts a call. One of more than a second counts as a second.
    #[inline]
    pub fn record(&mut self, duration_ns: u64) {
        self.sum_ns = self.sum_ns.wrapping_add(duration_ns);
        match self.short.get_mut((duration_ns / STEP_NS) as usize) {
            Some(count) => *count += 1,
            None => self.record_long(duration_ns),
        }
    }

    #[inline(never)]
    fn record_long(&mut self, duration_ns: u64) {
        self.long.record(duration_ns.min(MAX_NS)).expect("the histogram grows");
    }

    /// For each of `percentiles` from 0 to 100, the duration in nanoseconds that so many calls have not exceeded.
    pub fn percentiles_ns<'a>(&'a self, percentiles: &'a [f64]) -> impl Iterator<Item = u64> + 'a {
        let short_count: u64 = self.short.iter().sum();
        percentiles.iter().map(move |percentile| {
            let rank = ((percentile / 100.0 * (short_count + self.long.len()) as f64).ceil() as u64).max(1);
            if rank > short_count {
                return self
                    .long
                    .value_at_quantile(((rank - short_count) as f64 - 0.5) / self.long.len().max(1) as f64);
            }
            let mut passed = 0;
            let earlier = self.short.iter().take_while(|count| {
                passed += **count;
                passed < rank
            });
            self.long.highest_equivalent((earlier.count() as u64 + 1) * STEP_NS - 1)
        })
    }

    /// Adds the calls of another core.
    pub fn add(&mut self, other: &Durations) {
        self.short.iter_mut().zip(other.short).for_each(|(ours, theirs)| *ours += theirs);
        self.long.add(&other.long).expect("the histogram grows");
        self.sum_ns = self.sum_ns.wrapping_add(other.sum_ns);
    }

    /// All calls, by their duration in nanoseconds.
    pub fn histogram(&self) -> Histogram<u64> {
        let mut all = self.long.clone();
        for (step, count) in (1..).zip(self.short).filter(|(_, count)| *count > 0) {
            all.record_n(step * STEP_NS - 1, count).expect("the histogram grows");
        }
        all
    }

    /// All calls in buckets, whose bounds are exact to 1 %. A call of more than a second counts as a second.
    pub fn buckets(&self) -> Buckets {
        let mut buckets = Buckets { sum_ns: self.sum_ns, ..Buckets::default() };
        for (step, count) in (0..).zip(&self.short).filter(|(_, count)| **count > 0) {
            buckets.counts[bucket_of(step * STEP_NS)] += count;
        }
        let (mut from_ns, mut left) = (0, self.long.len());
        for (count, bound_ns) in buckets.counts.iter_mut().zip(BOUNDS_NS) {
            if left == 0 {
                break;
            }
            let within = if bound_ns < MAX_NS { self.long.count_between(from_ns, bound_ns) } else { left };
            *count += within;
            (from_ns, left) = (self.long.next_non_equivalent(bound_ns), left - within);
        }
        buckets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_calls_of_all_cores_are_in_one_histogram() {
        let (mut ours, mut theirs) = (Durations::new(), Durations::new());
        [0, 101, 2047].into_iter().for_each(|duration_ns| ours.record(duration_ns));
        [101, 2048, 5 * MAX_NS].into_iter().for_each(|duration_ns| theirs.record(duration_ns));
        ours.add(&theirs);
        let all = ours.histogram();
        assert_eq!((all.len(), all.min(), all.value_at_quantile(0.5)), (6, 3, 103));
        assert_eq!([all.count_between(1024, 2047), all.count_between(2048, 2100)], [1, 1]);
        assert!(all.max() >= MAX_NS);
    }

    #[test]
    fn percentiles_are_those_of_the_histogram() {
        let (mut durations, percentiles) = (Durations::new(), [0.0, 1.0, 25.0, 50.0, 99.0, 99.9, 100.0]);
        for number in 0..400_u64 {
            durations.record(number * number * (1 + number / 100 * 900) % (2 * MAX_NS));
            let expected =
                percentiles.map(|percentile| durations.histogram().value_at_percentile(f64::max(percentile, 1e-9)));
            assert_eq!(Vec::from_iter(durations.percentiles_ns(&percentiles)), expected, "{number}");
        }
    }

    #[test]
    fn each_call_is_in_the_bucket_of_its_duration() {
        let (mut durations, mut expected) = (Durations::new(), Buckets::default());
        let bounds_ns = BOUNDS_NS.into_iter().filter(|bound_ns| *bound_ns < MAX_NS);
        for duration_ns in bounds_ns.flat_map(|ns| [ns / 2, ns, ns + ns / 50]).chain([0, 2047, 2048, MAX_NS]) {
            durations.record(duration_ns);
            expected.record(duration_ns);
        }
        assert_eq!(durations.buckets(), expected);
        expected.record(11 * MAX_NS);
        assert_eq!((expected.counts[0], expected.counts[BOUNDS_NS.len()]), (3, 1));
    }

    #[test]
    fn counts_go_past_32_bits() {
        let mut durations = Durations::new();
        [100, 1500, 5000].into_iter().for_each(|duration_ns| durations.record(duration_ns));
        (0..33).for_each(|_| durations.add(&durations.clone()));
        let all = durations.histogram();
        assert_eq!([all.len(), all.count_between(0, MAX_NS)], [3 << 33; 2]);
    }
}
