//! How long the calls of one command have taken, for LATENCY HISTOGRAM and INFO latencystats, and the coarser buckets
//! in which metrics count durations.

use hdrhistogram::Histogram;

/// Durations are kept from 1 ns to 1 s with two significant digits: so many bits behind the highest one.
const MAX_NS: u64 = 1_000_000_000;
const DIGITS: u8 = 2;
const PRECISION_BITS: u32 = 7;
/// Most calls take less than 2 µs. They are counted in equal steps, which are the cheapest to find.
const STEP_NS: u64 = 4;
const SHORT_BITS: u32 = 11;
const SHORT_STEPS_COUNT: usize = (1 << SHORT_BITS) / STEP_NS as usize;
/// The counters are allocated in pages, because the calls of one command use few of them.
const PAGE_STEPS: usize = 64;
const PAGES_COUNT: usize = step_of(MAX_NS) / PAGE_STEPS + 1;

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

/// The number of the counter for a duration of at most [`MAX_NS`].
#[inline]
const fn step_of(duration_ns: u64) -> usize {
    if duration_ns < 1 << SHORT_BITS {
        return (duration_ns / STEP_NS) as usize;
    }
    let power = duration_ns.ilog2();
    let fraction = (duration_ns >> (power - PRECISION_BITS)) as usize - (1 << PRECISION_BITS);
    SHORT_STEPS_COUNT + (((power - SHORT_BITS) as usize) << PRECISION_BITS) + fraction
}

/// The shortest duration of a counter.
fn first_ns(step: usize) -> u64 {
    let Some(long) = step.checked_sub(SHORT_STEPS_COUNT) else { return step as u64 * STEP_NS };
    let (powers, fraction) = (long >> PRECISION_BITS, long % (1 << PRECISION_BITS));
    (((1 << PRECISION_BITS) + fraction) as u64) << (SHORT_BITS - PRECISION_BITS) << powers
}

/// The duration that is shown for the calls of a counter: the longest that has the same significant digits.
fn shown_ns(step: usize) -> u64 {
    let last_ns = first_ns(step + 1) - 1;
    last_ns | ((1 << last_ns.ilog2().saturating_sub(PRECISION_BITS)) - 1)
}

type Page = [u64; PAGE_STEPS];

/// The number of calls by their duration.
#[derive(Clone)]
pub struct Durations {
    pages: [Option<Box<Page>>; PAGES_COUNT],
    sum_ns: u64,
}

impl Durations {
    /// Without any call.
    #[cold]
    pub fn new() -> Box<Durations> {
        Box::new(Durations { pages: [const { None }; PAGES_COUNT], sum_ns: 0 })
    }

    /// Counts a call. One of more than a second counts as a second.
    #[inline]
    pub fn record(&mut self, duration_ns: u64) {
        self.sum_ns = self.sum_ns.wrapping_add(duration_ns);
        let step = (duration_ns / STEP_NS) as usize;
        match self.pages[..SHORT_STEPS_COUNT / PAGE_STEPS].get_mut(step / PAGE_STEPS) {
            Some(Some(page)) => page[step % PAGE_STEPS] += 1,
            _ => self.record_rare(duration_ns),
        }
    }

    /// Counts a long call, or the first one of a page.
    #[inline(never)]
    fn record_rare(&mut self, duration_ns: u64) {
        let step = step_of(duration_ns.min(MAX_NS));
        self.page_mut(step / PAGE_STEPS)[step % PAGE_STEPS] += 1;
    }

    fn page_mut(&mut self, number: usize) -> &mut Page {
        self.pages[number].get_or_insert_with(|| Box::new([0; PAGE_STEPS]))
    }

    /// The pages that exist, each with the number of its first counter.
    fn pages(&self) -> impl Iterator<Item = (usize, &Page)> {
        self.pages.iter().enumerate().filter_map(|(number, page)| Some((number * PAGE_STEPS, &**page.as_ref()?)))
    }

    /// The counters that are not 0, each with its number.
    fn counters(&self) -> impl Iterator<Item = (usize, u64)> {
        self.pages().flat_map(|(first, page)| (first..).zip(page.iter().copied())).filter(|(_, count)| *count > 0)
    }

    /// For each of `percentiles` from 0 to 100, the duration in nanoseconds that so many calls have not exceeded.
    pub fn percentiles_ns<'a>(&'a self, percentiles: &'a [f64]) -> impl Iterator<Item = u64> + 'a {
        let sums = self.pages.each_ref().map(|page| page.as_ref().map_or(0, |page| page.iter().sum::<u64>()));
        let calls_count: u64 = sums.iter().sum();
        percentiles.iter().map(move |percentile| {
            let rank = ((percentile / 100.0 * calls_count as f64).ceil() as u64).min(calls_count).max(1);
            let step = find_rank(&sums, rank).and_then(|(number, rank)| {
                Some(number * PAGE_STEPS + find_rank(self.pages[number].as_deref()?, rank)?.0)
            });
            step.map_or(0, shown_ns)
        })
    }

    /// Adds the calls of another core.
    pub fn add(&mut self, other: &Durations) {
        for (first, page) in other.pages() {
            self.page_mut(first / PAGE_STEPS).iter_mut().zip(page).for_each(|(ours, theirs)| *ours += theirs);
        }
        self.sum_ns = self.sum_ns.wrapping_add(other.sum_ns);
    }

    /// All calls, by their duration in nanoseconds.
    pub fn histogram(&self) -> Histogram<u64> {
        let mut all = Histogram::new(DIGITS).expect("the precision is valid");
        self.counters().for_each(|(step, count)| all.record_n(shown_ns(step), count).expect("the histogram grows"));
        all
    }

    /// All calls in buckets, whose bounds are exact to 1 %. A call of more than a second counts as a second.
    pub fn buckets(&self) -> Buckets {
        let mut buckets = Buckets { sum_ns: self.sum_ns, ..Buckets::default() };
        self.counters().for_each(|(step, count)| buckets.counts[bucket_of(first_ns(step))] += count);
        buckets
    }
}

/// The index of the count that contains the event with this rank, and the event's rank there. Ranks begin at 1.
fn find_rank(counts: &[u64], mut rank: u64) -> Option<(usize, u64)> {
    for (index, count) in counts.iter().enumerate() {
        if rank <= *count {
            return Some((index, rank));
        }
        rank -= count;
    }
    None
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
    fn the_counters_cover_all_durations_to_two_digits() {
        for step in 0..step_of(MAX_NS) {
            let (first_ns, last_ns) = (first_ns(step), first_ns(step + 1) - 1);
            assert_eq!([step_of(first_ns), step_of(last_ns)], [step; 2]);
            assert!((last_ns..=first_ns + first_ns / 100 + STEP_NS).contains(&shown_ns(step)), "{step}");
        }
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
