//! Compaction rules: a source series sums its samples up by bucket, and a destination series gets one sample a bucket.
//!
//! The bucket of the source's newest sample is *open*. It is written when a later one opens. Nothing here touches the
//! destination: a change of the source returns [`Update`]s, which its command applies.
//!
//! A late sample or a removal has its buckets computed anew (`summaries`), but never one that begins before the retention
//! (`late`).
//!
//! Source and destination name each other by their keys. A rule is in force only while both do, so removing or replacing
//! either key ends it without a visit to the other.

use super::aggregation::{Grid, Summary, interpolate};
use super::late::{Amendment, Late};
use super::summaries::Summaries;
use super::{Direction, Sample, TimeSeries};
use crate::config::time_series::Aggregator;

/// What ties a series to others.
#[derive(Clone, Debug, Default)]
pub(super) struct Links {
    pub source: Option<Box<[u8]>>,
    pub rules: Vec<Rule>,
    pub summaries: Summaries,
}

/// A source that has changed, as its rules see it.
struct Source<'a> {
    series: &'a TimeSeries,
    summaries: &'a mut Summaries,
    /// Samples before this time are gone.
    floor: i64,
}

/// One rule, as its source has it.
#[derive(Clone, Debug)]
pub struct Rule {
    pub destination: Box<[u8]>,
    pub aggregator: Aggregator,
    pub grid: Grid,
    /// The start of the open bucket, and its summary. `None` if no sample of it has counted.
    pub(super) open: Option<(i64, Summary)>,
}

/// What a change of a source means for one destination.
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    pub destination: Box<[u8]>,
    pub change: Change,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Change {
    /// Adds the sample, or replaces the one at its time.
    Put(Sample),
    /// Removes the samples between these times, both included.
    Remove(i64, i64),
    /// Corrects the sample at this time.
    Amend(i64, Amendment),
    /// Removes the sample at this time, whose trimmed bucket is open again. Its value must go to
    /// [`TimeSeries::resume_rule`] of the source first.
    Reopen(i64),
}

/// Redis's stored form has plain sums of squares, and a rule must go on from it to the bit.
pub(super) const NEW_SUMMARY: Summary = Summary { origin: Some(0.0), ..Summary::EMPTY };

impl Links {
    /// Tells each rule of the newest sample.
    #[inline]
    pub fn append(&mut self, sample: Sample, updates: &mut Vec<Update>) {
        self.rules.iter_mut().for_each(|rule| rule.append(sample, updates));
        self.summaries.note_newest(sample.time);
    }

    /// Allocated bytes, without the keys.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Links>() + self.rules.capacity() * size_of::<Rule>() + self.summaries.memory_bytes()
    }
}

impl Rule {
    pub fn new(destination: &[u8], aggregator: Aggregator, grid: Grid) -> Rule {
        Rule { destination: destination.into(), aggregator, grid, open: None }
    }

    /// The sample that the open bucket would give now.
    pub fn latest(&self) -> Option<Sample> {
        self.open.as_ref().map(|(start, summary)| self.result(*start, summary))
    }

    /// Takes in the newest sample of the source.
    fn append(&mut self, sample: Sample, updates: &mut Vec<Update>) {
        let before = self.open.as_ref().and_then(|(_, summary)| summary.area).map(|area| area.end);
        let grid = self.grid;
        if let Some((start, mut summary)) = self.open.take_if(|(start, _)| sample.time > grid.last_of(*start)) {
            self.close_area(start, &mut summary, sample);
            updates.push(self.update(Change::Put(self.result(start, &summary))));
        }
        if self.aggregator.accepts(sample.value) {
            let mut open = self.open.take();
            self.add(&mut open, before, sample);
            self.open = open;
        }
    }

    /// Takes in a late sample, which the source has stored.
    fn take_late(&mut self, source: &mut Source<'_>, late: Late, updates: &mut Vec<Update>) {
        let newest = source.series.newest().expect("the source has the late sample");
        if self.revise(late, newest) {
            return;
        }
        let start = self.grid.start_of(late.time);
        if self.is_trimmed(late.time, source.floor) {
            if newest.time <= self.grid.last_of(start) {
                return self.amend_open(source.series, start, late);
            }
            updates.push(self.update(Change::Amend(start.max(0), self.amendment(source.series, start, late))));
        }
        self.recompute(source, late.time, late.time, updates);
    }

    /// Whether the bucket of a time begins before `floor`, so that the source may lack some of its samples.
    pub fn is_trimmed(&self, time: i64, floor: i64) -> bool {
        self.grid.start_of(time).max(0) < floor
    }

    /// Computes the buckets anew that a change of the source between `from` and `to` concerns. Buckets that lie wholly
    /// between those of the two times must have no samples. Trimmed buckets keep their values.
    fn recompute(&mut self, source: &mut Source<'_>, from: i64, to: i64, updates: &mut Vec<Update>) {
        let newest = source.series.newest().map(|newest| newest.time);
        let mut times = vec![from, to];
        if self.is_weighted() {
            let neighbours = [(from, Direction::Backward), (to, Direction::Forward)];
            times
                .extend(neighbours.iter().filter_map(|(time, side)| Some(source.series.neighbour(*time, *side)?.time)));
        }
        let open_start = newest.map(|time| self.grid.start_of(time));
        let [first, last] = [from, to].map(|time| self.grid.start_of(time));
        self.open.take_if(|(start, _)| Some(*start) != open_start);
        let is_reopened = open_start < Some(last);
        if is_reopened {
            // The newest samples are gone, so an earlier bucket is open again.
            times.extend(newest);
        }
        if first != last {
            updates.push(self.update(Change::Remove(self.grid.last_of(first) + 1, last - 1)));
        }
        times.retain(|time| !self.is_trimmed(*time, source.floor));
        let mut done = Vec::new();
        for start in times.into_iter().map(|time| self.grid.start_of(time)).collect::<Vec<_>>() {
            if !done.contains(&start) {
                done.push(start);
                let change = self.recompute_bucket(source, start, Some(start) == open_start);
                let removal = is_reopened.then(|| Change::Remove(start.max(0), start.max(0)));
                updates.extend(change.or(removal).map(|change| self.update(change)));
            }
        }
        if let Some(time) = newest.filter(|time| is_reopened && self.is_trimmed(*time, source.floor)) {
            let start = self.grid.start_of(time);
            self.recompute_bucket(source, start, true);
            updates.push(self.update(Change::Reopen(start.max(0))));
        }
    }

    /// Returns what a closed bucket changes in the destination.
    fn recompute_bucket(&mut self, source: &mut Source<'_>, start: i64, is_open: bool) -> Option<Change> {
        let last = self.grid.last_of(start);
        let bucket =
            self.bucket_of(source.series, start, source.summaries.of_bucket(&source.series.samples, self.grid, start));
        if is_open {
            self.open = bucket;
            return None;
        }
        let Some((_, mut summary)) = bucket else { return Some(Change::Remove(start.max(0), start.max(0))) };
        if let Some(after) = self.is_weighted().then(|| source.series.neighbour(last, Direction::Forward)).flatten() {
            self.close_area(start, &mut summary, after);
        }
        Some(Change::Put(self.result(start, &summary)))
    }

    /// The bucket at `start` whose own samples have the summary `inner`. `None` if none of them counts.
    fn bucket_of(&self, source: &TimeSeries, start: i64, mut inner: Summary) -> Option<(i64, Summary)> {
        inner.area.take_if(|_| !self.is_weighted());
        let mut summary = NEW_SUMMARY;
        if let Some(area) = inner.area
            && let Some(before) = source.neighbour(start, Direction::Backward)
        {
            summary.add_point(interpolate(before, Sample { time: area.begin_time, value: inner.first }, start.max(0)));
        }
        summary.append(&inner);
        summary.has_samples_for(self.aggregator).then_some((start, summary))
    }

    /// Adds a sample to a bucket, which it begins if there is none. `before` is the last sample before that bucket.
    fn add(&self, bucket: &mut Option<(i64, Summary)>, before: Option<Sample>, sample: Sample) {
        let (_, summary) = bucket.get_or_insert_with(|| {
            let start = self.grid.start_of(sample.time);
            let mut summary = NEW_SUMMARY;
            before.into_iter().for_each(|before| summary.add_point(interpolate(before, sample, start.max(0))));
            (start, summary)
        });
        summary.add(sample.value);
        if self.is_weighted() {
            summary.add_point(sample);
        }
    }

    /// Extends the area of a bucket to its end, on the line to the sample `after` it.
    fn close_area(&self, start: i64, summary: &mut Summary, after: Sample) {
        if let Some(area) = summary.area {
            summary.add_point(interpolate(area.end, after, start.saturating_add(self.grid.bucket_ms)));
        }
    }

    fn is_weighted(&self) -> bool {
        self.aggregator == Aggregator::TimeWeightedAverage
    }

    fn result(&self, start: i64, summary: &Summary) -> Sample {
        Sample { time: start.max(0), value: summary.value(self.aggregator) }
    }

    fn update(&self, change: Change) -> Update {
        Update { destination: self.destination.clone(), change }
    }
}

impl TimeSeries {
    /// The key of the series that is compacted into this one. That series may be gone.
    pub fn source(&self) -> Option<&[u8]> {
        self.links.as_ref()?.source.as_deref()
    }

    /// The rules of which this series is the source. Their destinations may be gone.
    pub fn rules(&self) -> &[Rule] {
        self.links.as_ref().map_or(&[], |links| &links.rules)
    }

    pub fn rule_for(&self, destination: &[u8]) -> Option<&Rule> {
        self.rules().iter().find(|rule| *rule.destination == *destination)
    }

    /// The keys of the source and of the destinations.
    pub fn linked_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.source().into_iter().chain(self.rules().iter().map(|rule| &*rule.destination))
    }

    pub fn set_source(&mut self, source: &[u8]) {
        self.links.get_or_insert_default().source = Some(source.into());
    }

    pub fn add_rule(&mut self, rule: Rule) {
        let rules = &mut self.links.get_or_insert_default().rules;
        rules.reserve_exact(1);
        rules.push(rule);
    }

    /// Adds a rule that another server has run so far. Its open bucket gets the samples that the series has. Returns false if the
    /// retention may have removed others.
    pub fn continue_rule(&mut self, mut rule: Rule) -> bool {
        let newest_time = self.newest().unwrap_or_default().time;
        let start = rule.grid.start_of(newest_time);
        let before = rule.is_weighted().then(|| self.neighbour(start, Direction::Backward)).flatten();
        let mut open = None;
        self.for_each(start, newest_time, &mut |samples| {
            let accepted = samples.iter().filter(|sample| rule.aggregator.accepts(sample.value));
            accepted.for_each(|sample| rule.add(&mut open, before, *sample));
        });
        rule.open = open;
        let is_whole = !rule.is_trimmed(newest_time, self.floor());
        self.add_rule(rule);
        is_whole
    }

    /// Gives the rule for `destination` the value that its bucket had before a [`Change::Reopen`].
    pub fn resume_rule(&mut self, destination: &[u8], value: f64) {
        let time = self.newest().unwrap_or_default().time;
        let mut rules = self.links.iter_mut().flat_map(|links| &mut links.rules);
        if let Some(rule) = rules.find(|rule| *rule.destination == *destination && !value.is_nan()) {
            rule.resume(time, value);
        }
    }

    /// Forgets the source or the destination with this key.
    pub fn unlink(&mut self, key: &[u8]) {
        if let Some(links) = &mut self.links {
            links.source.take_if(|source| **source == *key);
            links.rules.retain(|rule| *rule.destination != *key);
        }
        self.links.take_if(|links| links.source.is_none() && links.rules.is_empty());
    }

    /// Forgets the source and all rules.
    pub fn unlink_all(&mut self) {
        self.links = None;
    }

    /// Notes that the source or a destination has a new key.
    pub fn follow_rename(&mut self, from: &[u8], to: &[u8]) {
        if let Some(links) = &mut self.links {
            let keys = links.source.iter_mut().chain(links.rules.iter_mut().map(|rule| &mut rule.destination));
            keys.filter(|key| ***key == *from).for_each(|key| *key = to.into());
        }
    }

    /// Tells each rule of a late sample.
    pub(super) fn revise_rules(&mut self, late: Late, updates: &mut Vec<Update>) {
        self.for_each_rule(self.floor(), &mut |rule, source| rule.take_late(source, late, updates));
    }

    /// Lets each rule compute its buckets between two times anew. Samples before `floor` are gone.
    pub(super) fn recompute_rules(&mut self, from: i64, to: i64, floor: i64, updates: &mut Vec<Update>) {
        self.for_each_rule(floor, &mut |rule, source| rule.recompute(source, from, to, updates));
    }

    pub(super) fn forget_summaries(&mut self) {
        self.links.iter_mut().for_each(|links| links.summaries = Summaries::default());
    }

    fn for_each_rule(&mut self, floor: i64, visit: &mut dyn FnMut(&mut Rule, &mut Source<'_>)) {
        let Some(mut links) = self.links.take() else { return };
        let mut source = Source { series: self, summaries: &mut links.summaries, floor };
        links.rules.iter_mut().for_each(|rule| visit(rule, &mut source));
        self.links = Some(links);
    }
}
