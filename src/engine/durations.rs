//! How long the calls of one command have taken: for LATENCY HISTOGRAM and INFO latencystats.

use hdrhistogram::Histogram;

/// Durations are kept from 1 ns to 1 s with two significant digits.
const MAX_NS: u64 = 1_000_000_000;
const DIGITS: u8 = 2;
/// Most calls take less than 2 µs. They are counted in steps of this size, which is far cheaper than the histogram.
const STEP_NS: u64 = 4;
const STEPS_COUNT: usize = 512;

/// The number of calls by their duration.
#[derive(Clone)]
pub struct Durations {
    short: [u64; STEPS_COUNT],
    long: Histogram<u64>,
}

impl Durations {
    /// Without any call.
    #[cold]
    pub fn new() -> Box<Durations> {
        let long = Histogram::new_with_bounds(1, MAX_NS, DIGITS).expect("constant bounds are valid");
        Box::new(Durations { short: [0; STEPS_COUNT], long })
    }

    /// Counts a call. One of more than a second counts as a second.
    #[inline]
    pub fn record(&mut self, duration_ns: u64) {
        match self.short.get_mut((duration_ns / STEP_NS) as usize) {
            Some(count) => *count += 1,
            None => self.long.saturating_record(duration_ns),
        }
    }

    /// Adds the calls of another core.
    pub fn add(&mut self, other: &Durations) {
        self.short.iter_mut().zip(other.short).for_each(|(ours, theirs)| *ours += theirs);
        self.long.add(&other.long).expect("both have the same bounds");
    }

    /// All calls, by their duration in nanoseconds.
    pub fn histogram(&self) -> Histogram<u64> {
        let mut all = self.long.clone();
        for (step, count) in (1..).zip(self.short).filter(|(_, count)| *count > 0) {
            all.saturating_record_n(step * STEP_NS - 1, count);
        }
        all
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
    fn counts_go_past_32_bits() {
        let mut durations = Durations::new();
        [100, 1500, 5000].into_iter().for_each(|duration_ns| durations.record(duration_ns));
        (0..33).for_each(|_| durations.add(&durations.clone()));
        let all = durations.histogram();
        assert_eq!([all.len(), all.count_between(0, MAX_NS)], [3 << 33; 2]);
    }
}
