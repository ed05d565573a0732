//! Reads a range of one series, in steps: filters its samples, and sums them up by bucket.
//!
//! The result is *rows* of bytes: a time, and one value for each aggregator, each as 8 bytes with the lowest first.

use super::aggregation::{Grid, Summary, interpolate};
use super::{Direction, Refusal, Sample, TimeSeries};
use crate::config::time_series::Aggregator;

/// The most empty buckets that EMPTY may add to the range of one series.
const EMPTY_BUCKETS_MAX: u64 = 1_000_000;

/// The options of TS.RANGE.
#[derive(Clone, Debug)]
pub struct RangeQuery {
    /// Both are included, and not negative.
    pub from: i64,
    pub to: i64,
    pub direction: Direction,
    /// Whether the open bucket of a rule counts as a sample of its destination.
    pub wants_latest: bool,
    /// FILTER_BY_TS, in ascending order.
    pub times: Option<Vec<i64>>,
    /// FILTER_BY_VALUE: the lowest and the highest.
    pub values: Option<(f64, f64)>,
    pub rows_max: u64,
    pub aggregation: Option<Aggregation>,
}

/// The options that belong to AGGREGATION.
#[derive(Clone, Debug)]
pub struct Aggregation {
    /// At least one.
    pub aggregators: Vec<Aggregator>,
    pub grid: Grid,
    /// What is added to the start of a bucket for the time of its row.
    pub time_offset_ms: i64,
    pub reports_empty: bool,
}

impl RangeQuery {
    pub fn aggregators(&self) -> &[Aggregator] {
        self.aggregation.as_ref().map_or(&[], |aggregation| &aggregation.aggregators)
    }

    /// The size of one row.
    pub fn row_bytes(&self) -> usize {
        8 * (1 + self.aggregators().len().max(1))
    }

    /// Whether empty buckets get rows, so that there may be more rows than samples.
    pub fn fills_gaps(&self) -> bool {
        self.aggregation.as_ref().is_some_and(|own| own.reports_empty)
    }

    fn passes(&self, sample: Sample) -> bool {
        self.values.is_none_or(|(min, max)| (min..=max).contains(&sample.value))
            && self.times.as_ref().is_none_or(|times| times.binary_search(&sample.time).is_ok())
    }
}

/// How far a range has been read. It remembers times and no places, so the series may change between two steps.
pub struct RangeReader {
    /// The first and the last time that are left. `None` at the end.
    window: Option<(i64, i64)>,
    /// The open bucket of the rule that writes the series.
    latest: Option<Sample>,
    run: Vec<Sample>,
    buckets: Buckets,
}

/// The state of an aggregation. "Before" and "behind" are meant in the order of reading.
struct Buckets {
    rows_left: u64,
    /// The start and the summary of the bucket that takes samples.
    current: Option<(i64, Summary)>,
    /// The last sample with a number before the next one.
    previous: Option<Sample>,
    /// The nearest sample behind the range.
    beyond: Option<Sample>,
    /// The first bucket that has no row yet. `None` before the oldest sample, and behind the end of time.
    next_start: Option<i64>,
    /// What `last` shows for a bucket without a number: the last value at an earlier time.
    carried: f64,
    empty_count: u64,
}

impl RangeReader {
    /// `latest` is [`TimeSeries::latest`], if the query wants it.
    pub fn new(query: &RangeQuery, series: &TimeSeries, latest: Option<Sample>) -> RangeReader {
        let mut buckets = Buckets {
            rows_left: query.rows_max,
            current: None,
            previous: None,
            beyond: None,
            next_start: None,
            carried: f64::NAN,
            empty_count: 0,
        };
        let looks_around = |own: &&Aggregation| own.reports_empty || own.is_weighted();
        if let Some(aggregation) = query.aggregation.as_ref().filter(looks_around).filter(|_| query.from <= query.to) {
            let older = series.neighbour_where(query.from, Direction::Backward, &|sample| query.passes(sample));
            let newer = series.neighbour_where(query.to, Direction::Forward, &|sample| query.passes(sample));
            let newer = newer.or(latest.filter(|own| own.time > query.to && query.passes(*own)));
            (buckets.previous, buckets.beyond) = query.in_order(older, newer);
            buckets.carried = buckets.previous.map_or(f64::NAN, |previous| previous.value);
            let (begin, _) = query.in_order(query.from, query.to);
            buckets.next_start = buckets.previous.map(|_| aggregation.grid.start_of(begin));
        }
        let (from, to) = match query.times.as_deref() {
            Some([first, .., last]) => (query.from.max(*first), query.to.min(*last)),
            Some([only]) => (query.from.max(*only), query.to.min(*only)),
            _ => (query.from, query.to),
        };
        RangeReader { window: Some((from, to)), latest, run: Vec::new(), buckets }
    }

    /// Appends the rows for one part of the series. Returns true at the end, and must not be called after that.
    ///
    /// # Errors
    /// There are too many empty buckets.
    pub fn step(&mut self, query: &RangeQuery, series: &TimeSeries, rows: &mut Vec<u8>) -> Result<bool, Refusal> {
        self.read_run(query.direction, series);
        let is_end = self.run.is_empty();
        if query.times.is_some() || query.values.is_some() {
            self.run.retain(|sample| query.passes(*sample));
        }
        match &query.aggregation {
            Some(aggregation) if is_end => self.buckets.finish(query, aggregation, rows)?,
            Some(aggregation) => {
                if let Some(keeps_nan) = aggregation.only_kind() {
                    self.run.retain(|sample| sample.value.is_nan() == keeps_nan);
                }
                self.buckets.add(query, aggregation, &self.run, rows)?;
            }
            None => {
                self.run.truncate(usize::try_from(self.buckets.rows_left).unwrap_or(usize::MAX));
                self.buckets.rows_left -= self.run.len() as u64;
                self.run.iter().for_each(|sample| put_row(*sample, rows));
            }
        }
        Ok(is_end || self.buckets.rows_left == 0)
    }

    /// Reads the next samples, and narrows the window.
    fn read_run(&mut self, direction: Direction, series: &TimeSeries) {
        self.run.clear();
        let Some((from, to)) = self.window else { return };
        let latest = self.latest.filter(|latest| (from..=to).contains(&latest.time));
        if latest.is_none() || direction == Direction::Forward {
            series.samples.read(from.max(series.floor()), to, direction, &mut self.run);
        }
        if self.run.is_empty() {
            self.run.extend(latest);
        }
        self.window = self.run.last().and_then(|last| match direction {
            Direction::Forward => Some((last.time.checked_add(1)?, to)),
            Direction::Backward => Some((from, last.time - 1)),
        });
    }
}

/// Appends a row with one value.
#[inline]
pub fn put_row(sample: Sample, rows: &mut Vec<u8>) {
    rows.extend_from_slice([sample.time.to_le_bytes(), sample.value.to_le_bytes()].as_flattened());
}

impl RangeQuery {
    /// Two things that belong to an earlier and a later time, in the order of reading.
    fn in_order<T>(&self, earlier: T, later: T) -> (T, T) {
        if self.direction == Direction::Forward { (earlier, later) } else { (later, earlier) }
    }

    /// Where a bucket begins and ends within the range, in the order of reading.
    fn edges(&self, grid: Grid, start: i64) -> (i64, i64) {
        self.in_order(start.max(self.from), start.saturating_add(grid.bucket_ms).min(self.to))
    }

    /// The start of the bucket that is read behind the one at `start`.
    fn next_start(&self, grid: Grid, start: i64) -> Option<i64> {
        start.checked_add(self.in_order(grid.bucket_ms, -grid.bucket_ms).0)
    }
}

impl Aggregation {
    fn is_weighted(&self) -> bool {
        self.aggregators.contains(&Aggregator::TimeWeightedAverage)
    }

    /// `Some(true)` if only NaN samples make a row, `Some(false)` if only numbers do, and `None` if both do.
    fn only_kind(&self) -> Option<bool> {
        let accepts = |value| self.aggregators.iter().any(|aggregator| aggregator.accepts(value));
        // A weighted bucket ends at the next number, so a NaN must not close it.
        let keeps_all = self.reports_empty && !self.is_weighted() || accepts(0.0) && accepts(f64::NAN);
        (!keeps_all).then(|| accepts(f64::NAN))
    }
}

impl Buckets {
    fn add(
        &mut self,
        query: &RangeQuery,
        aggregation: &Aggregation,
        mut samples: &[Sample],
        rows: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let grid = aggregation.grid;
        let is_weighted = aggregation.is_weighted();
        while let Some(first) = samples.first().copied().filter(|_| self.rows_left > 0) {
            let (start, mut summary) = match self.current {
                Some(current @ (start, _)) if (start..=grid.last_of(start)).contains(&first.time) => current,
                _ => {
                    let start = grid.start_of(first.time);
                    self.close(query, aggregation, Some(first), rows);
                    self.fill(query, aggregation, start, false, first, rows)?;
                    let mut summary = Summary::EMPTY;
                    if let Some(previous) = self.previous.filter(|_| is_weighted) {
                        summary.add_point(interpolate(previous, first, query.edges(grid, start).0));
                    }
                    (start, summary)
                }
            };
            let times = start..=grid.last_of(start);
            let mut count = 0;
            for sample in samples.iter().take_while(|sample| times.contains(&sample.time)) {
                summary.add(sample.value);
                count += 1;
            }
            let (own, rest) = samples.split_at(count);
            if is_weighted {
                own.iter().for_each(|sample| summary.add_point(*sample));
                self.previous = summary.area.map(|area| area.end).or(self.previous);
            }
            self.current = Some((start, summary));
            samples = rest;
        }
        Ok(())
    }

    /// Writes the last bucket, and the empty ones behind it if the series goes on behind the range.
    fn finish(&mut self, query: &RangeQuery, aggregation: &Aggregation, rows: &mut Vec<u8>) -> Result<(), Refusal> {
        self.close(query, aggregation, self.beyond, rows);
        let Some(beyond) = self.beyond else { return Ok(()) };
        let (_, end) = query.in_order(query.from, query.to);
        self.fill(query, aggregation, aggregation.grid.start_of(end), true, beyond, rows)
    }

    /// Writes the current bucket. `next` is the first sample behind it.
    fn close(&mut self, query: &RangeQuery, aggregation: &Aggregation, next: Option<Sample>, rows: &mut Vec<u8>) {
        let Some((start, mut summary)) = self.current.take() else { return };
        if let Some((area, next)) = summary.area.zip(next) {
            summary.add_point(interpolate(area.end, next, query.edges(aggregation.grid, start).1));
        }
        (summary.first, summary.last) = query.in_order(summary.first, summary.last);
        if summary.count > 0 {
            self.carried = summary.last;
        } else if query.direction == Direction::Backward {
            self.carried = next.map_or(f64::NAN, |older| older.value);
        }
        self.write(aggregation, start, &summary, rows);
        self.next_start = query.next_start(aggregation.grid, start);
    }

    /// Writes the empty buckets before the one at `end`, and with `includes_end` that too. `next` is the sample behind them.
    fn fill(
        &mut self,
        query: &RangeQuery,
        aggregation: &Aggregation,
        end: i64,
        includes_end: bool,
        next: Sample,
        rows: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let Some(mut start) = self.next_start.filter(|_| aggregation.reports_empty) else { return Ok(()) };
        let grid = aggregation.grid;
        let (earlier, later) = query.in_order(start, end);
        if earlier > later {
            return Ok(());
        }
        let count = (later.abs_diff(earlier) / grid.bucket_ms as u64 + u64::from(includes_end)).min(self.rows_left);
        self.empty_count = self.empty_count.saturating_add(count);
        if self.empty_count > EMPTY_BUCKETS_MAX {
            return Err(format!("ERR TSDB: too many empty buckets: the limit is {EMPTY_BUCKETS_MAX}").into());
        }
        if query.direction == Direction::Backward {
            self.carried = next.value;
        }
        let previous = self.previous.filter(|_| aggregation.is_weighted());
        for _ in 0..count {
            let mut summary = Summary::EMPTY;
            if let Some(previous) = previous {
                let edges: [i64; 2] = query.edges(grid, start).into();
                edges.into_iter().for_each(|time| summary.add_point(interpolate(previous, next, time)));
            }
            self.write(aggregation, start, &summary, rows);
            start = query.next_start(grid, start).unwrap_or(end);
        }
        Ok(())
    }

    fn write(&mut self, aggregation: &Aggregation, start: i64, summary: &Summary, rows: &mut Vec<u8>) {
        let Some(rows_left) = self.rows_left.checked_sub(1) else { return };
        self.rows_left = rows_left;
        rows.extend_from_slice(&start.max(0).saturating_add(aggregation.time_offset_ms).to_le_bytes());
        for aggregator in &aggregation.aggregators {
            let value = if *aggregator == Aggregator::Last { self.carried } else { summary.value(*aggregator) };
            rows.extend_from_slice(&value.to_le_bytes());
        }
    }
}
