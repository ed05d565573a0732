//! Time series: samples in the order of their times, with labels, a retention and compaction rules.
//!
//! | Files | Subject |
//! |---|---|
//! | `samples`, `packing` | The samples in memory |
//! | `stored`, `loader`, `gorilla` | Redis's stored forms |
//! | `range`, `aggregation` | Reading and summing up |
//! | `rules`, `late`, `summaries` | Compaction rules, and how late samples correct their buckets |
//! | `labels`, `index`, `candidates` | Finding series by their labels |
//! | `query`, `selection`, `merge`, `replies` | A query of many series: its words, its run on one core, and its reply |

mod aggregation;
mod candidates;
mod gorilla;
mod index;
mod labels;
mod late;
mod loader;
mod merge;
mod packing;
mod query;
mod range;
mod replies;
mod rules;
mod samples;
mod selection;
mod stored;
mod summaries;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::ops::RangeInclusive;

pub use aggregation::Grid;
pub(in crate::keyspace) use index::{DiscardedIndex, IndexChange, LabelIndex};
pub use labels::Labels;
pub use loader::{WITH_KNOWN_RULES, has_unknown_rules, read_without_rules};
pub use merge::write_merged;
pub use query::{
    Query, QueryKind, accepted_value, find_word, parse_aggregation, parse_bounds, parse_range, wrong_arity,
};
pub use range::RangeQuery;
pub use replies::{begin_entries, begin_entry, write_labels, write_newest, write_range};
pub use rules::{Change, Rule, Update};
pub use samples::{Direction, PartInfo, Sample};
pub use selection::Selection;

use super::{BlobPlace, Field, ModuleType, RecordLoader, TypeInfo};
use crate::base::sharing::Share;
use crate::config::time_series::RULES_MAX;
use crate::config::{DuplicatePolicy, SeriesEncoding};
use crate::keyspace::defragmentation::Mover;
use crate::keyspace::entry::size_class;
use crate::keyspace::trail::{Ending, Inverse, Trailed, inverse};
use late::Late;
use rules::Links;
use samples::Samples;

/// Why a request is refused: a whole error line, with Redis's text.
pub type Refusal = Cow<'static, str>;

const TOO_OLD: &str = "ERR TSDB: Timestamp is older than retention";
const BLOCKED: &str = "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode";
const NAN_CONFLICT: &str = "ERR TSDB: Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK \
    mode, or either current or new value is NaN and DUPLICATE_POLICY is MAX/MIN/SUM";

/// The most that one series may have.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub labels_count: usize,
    /// Of a label's name, and of its value.
    pub label_bytes: usize,
    pub rules_count: usize,
}

impl Limits {
    pub const OF_CLIENTS: Limits =
        Limits { labels_count: 1024, label_bytes: u16::MAX as usize, rules_count: RULES_MAX };
    /// For files, payloads and the commands of a primary. Redis has no limits, but some steps here grow with the square of
    /// these counts.
    pub const STORED: Limits = Limits { labels_count: 8192, label_bytes: 512 << 20, rules_count: 8192 };
}

/// The options of a series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    /// Samples that are older than the newest by more than this are gone. 0 keeps all.
    pub retention_ms: i64,
    /// Shown and stored for Redis. Chunks here have their own size.
    pub chunk_bytes: u32,
    /// Whether the chunks are compressed, in memory and in the stored form. It never changes.
    pub encoding: SeriesEncoding,
    /// `None` in a series of Redis 7, which follows `ts-duplicate-policy`.
    pub duplicate_policy: Option<DuplicatePolicy>,
    /// With the policy LAST, a new sample within both distances of the newest is ignored.
    pub ignored_ms: i64,
    pub ignored_difference: f64,
}

/// One series.
#[derive(Clone, Debug)]
pub struct TimeSeries {
    /// Its key, which Redis's stored form has too. The table that takes the series in sets it.
    key: Box<[u8]>,
    labels: Labels,
    settings: Settings,
    /// The first part may begin with samples that the retention has ended. No reader sees those.
    samples: Samples,
    links: Option<Box<Links>>,
}

/// What has become of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    Stored,
    /// It is too close to the newest sample, which has this time.
    Ignored(i64),
}

impl TimeSeries {
    pub fn new(settings: Settings, labels: Labels) -> TimeSeries {
        let samples = Samples::new(settings.encoding == SeriesEncoding::Plain);
        TimeSeries { key: Box::default(), labels, settings, samples, links: None }
    }

    pub fn labels(&self) -> &Labels {
        &self.labels
    }

    pub fn settings(&self) -> Settings {
        self.settings
    }

    /// Samples that the old retention has ended do not come back.
    pub fn set_settings(&mut self, settings: Settings) {
        self.samples.remove(0, self.floor() - 1);
        self.forget_summaries();
        self.settings = settings;
        self.samples.remove_chunks_before(self.floor());
    }

    #[inline]
    pub fn newest(&self) -> Option<Sample> {
        self.samples.newest()
    }

    /// The earliest time that the retention keeps.
    #[inline]
    pub fn floor(&self) -> i64 {
        match self.newest() {
            Some(newest) if self.settings.retention_ms > 0 => (newest.time - self.settings.retention_ms).max(0),
            _ => 0,
        }
    }

    /// The number of samples, and the oldest of them.
    pub fn count_and_oldest(&self) -> (usize, Option<Sample>) {
        let mut first = Vec::new();
        self.samples.read_part(0, &mut first);
        let ended_count = first.partition_point(|sample| sample.time < self.floor());
        (self.samples.count() - ended_count, first.get(ended_count).copied())
    }

    /// Whether reading all samples may take too long for one turn.
    pub fn is_long(&self) -> bool {
        const SHORT_SAMPLES_MAX: usize = 4096;
        self.samples.count() > SHORT_SAMPLES_MAX
    }

    /// Describes the chunks and the tail. There is at least one.
    pub fn parts(&self) -> impl ExactSizeIterator<Item = PartInfo> {
        (0..self.samples.parts_count()).map(|part| self.samples.part_info(part))
    }

    /// Adds a sample. `policy` decides if its time is taken. What the rules make of it is added to `updates`.
    ///
    /// # Errors
    /// The sample is older than the retention, or the policy refuses it. Nothing has changed.
    #[inline]
    pub fn add(
        &mut self,
        sample: Sample,
        policy: DuplicatePolicy,
        updates: &mut Vec<Update>,
    ) -> Result<Added, Refusal> {
        match self.newest() {
            Some(newest) if policy == DuplicatePolicy::Last && self.ignores(sample, newest) => {
                return Ok(Added::Ignored(newest.time));
            }
            Some(newest) if sample.time <= newest.time => {
                let (old, value) = self.insert(sample, policy)?;
                self.revise_rules(Late { time: sample.time, old, new: value }, updates);
            }
            _ => {
                self.push(sample);
                if let Some(links) = &mut self.links {
                    links.append(sample, updates);
                }
            }
        }
        Ok(Added::Stored)
    }

    /// Removes the samples from `from` to `to`, both included, and returns their number. What the rules make of it is added
    /// to `updates`.
    pub fn remove(&mut self, from: i64, to: i64, updates: &mut Vec<Update>) -> usize {
        let Some(newest) = self.newest() else { return 0 };
        let (from, to) = (from.max(self.floor()), to.min(newest.time));
        let mut found = Vec::new();
        self.samples.read(from, to, Direction::Forward, &mut found);
        if found.is_empty() {
            return 0;
        }
        // Without its newest samples, the retention would reach further back.
        let floor = self.floor();
        self.samples.remove(0, floor - 1);
        let count = self.samples.remove(from, to);
        self.forget_summaries();
        self.recompute_rules(from, to, floor, updates);
        count
    }

    /// Applies what a rule has computed for this series. Returns whether the series has changed.
    pub fn apply(&mut self, change: Change) -> bool {
        match change {
            Change::Put(sample) if self.newest().is_none_or(|newest| sample.time > newest.time) => {
                self.push(sample);
                true
            }
            Change::Put(sample) => self.insert(sample, DuplicatePolicy::Last).is_ok(),
            Change::Amend(time, amendment) => {
                let value = amendment.applied_to(self.value_at(time));
                value.is_some_and(|value| self.apply(Change::Put(Sample { time, value })))
            }
            Change::Remove(from, to) => self.remove(from, to, &mut Vec::new()) > 0,
            Change::Reopen(time) => self.apply(Change::Remove(time, time)),
        }
    }

    /// The value of the sample at exactly this time.
    pub fn value_at(&self, time: i64) -> Option<f64> {
        let mut found = Vec::new();
        self.samples.read(time.max(self.floor()), time, Direction::Forward, &mut found);
        found.first().map(|sample| sample.value)
    }

    /// Allocated bytes, with the series's share of the label index.
    pub fn memory_bytes(&self) -> usize {
        size_class(size_of::<TimeSeries>())
            + size_class(self.key.len())
            + size_class(self.labels.0.len())
            + index::member_bytes(&self.key, &self.labels)
            + self.samples.memory_bytes()
            + self.links.as_deref().map_or(0, Links::memory_bytes)
            + self.linked_keys().map(|key| size_class(key.len())).sum::<usize>()
    }

    /// Whether it is [`Trailed`]. A series without chunks is not.
    pub(in crate::keyspace) fn has_trails(&self) -> bool {
        self.samples.has_trail()
    }

    /// Tells a series its key.
    pub(in crate::keyspace) fn set_key(&mut self, key: &[u8]) {
        if *self.key != *key {
            self.key = key.into();
        }
    }

    /// Only for [`Entry::set_labels`](crate::keyspace::Entry::set_labels), which keeps the index up to date.
    pub(in crate::keyspace) fn set_labels(&mut self, labels: Labels) {
        self.labels = labels;
    }

    /// Visits the samples from `from` to `to` in runs, the oldest first.
    fn for_each(&self, from: i64, to: i64, visit: &mut dyn FnMut(&[Sample])) {
        self.samples.for_each(from.max(self.floor()), to, visit);
    }

    /// The nearest sample with a number on one side of a time.
    fn neighbour(&self, time: i64, side: Direction) -> Option<Sample> {
        self.neighbour_where(time, side, &|sample| !sample.value.is_nan())
    }

    /// The nearest sample that passes, on one side of a time. Within its part, one with a number is preferred to NaN. It gives
    /// up after a few parts, because it cannot pause.
    fn neighbour_where(&self, mut time: i64, side: Direction, passes: &dyn Fn(Sample) -> bool) -> Option<Sample> {
        const SEARCHED_PARTS_MAX: usize = 64;
        let mut run = Vec::new();
        for _ in 0..SEARCHED_PARTS_MAX {
            let (from, to) = match side {
                Direction::Forward => (time.checked_add(1)?, i64::MAX),
                Direction::Backward => (0, time.checked_sub(1)?),
            };
            self.samples.read(from.max(self.floor()), to, side, &mut run);
            time = run.last()?.time;
            let passed = || run.iter().copied().filter(|sample| passes(*sample));
            if let Some(found) = passed().find(|sample| !sample.value.is_nan()).or_else(|| passed().next()) {
                return Some(found);
            }
        }
        None
    }

    #[inline]
    fn ignores(&self, sample: Sample, newest: Sample) -> bool {
        (0..=self.settings.ignored_ms).contains(&(sample.time - newest.time))
            && (sample.value - newest.value).abs() <= self.settings.ignored_difference
            && self.source().is_none()
    }

    #[inline]
    fn push(&mut self, sample: Sample) {
        self.samples.push(sample);
        if self.settings.retention_ms > 0 {
            self.samples.remove_chunks_before(self.floor());
        }
    }

    /// Returns the value that the sample's time had, and the one that it has now.
    fn insert(&mut self, sample: Sample, policy: DuplicatePolicy) -> Result<(Option<f64>, f64), &'static str> {
        if sample.time < self.floor() {
            return Err(TOO_OLD);
        }
        let new = sample.value;
        let resolve = |old: f64| match policy {
            DuplicatePolicy::Block => Err(BLOCKED),
            DuplicatePolicy::First => Ok(old),
            DuplicatePolicy::Last => Ok(new),
            _ if old.is_nan() != new.is_nan() => Err(NAN_CONFLICT),
            DuplicatePolicy::Min => Ok(if new < old { new } else { old }),
            DuplicatePolicy::Max => Ok(if new > old { new } else { old }),
            DuplicatePolicy::Sum => Ok(old + new),
        };
        let mut values = (None, new);
        self.samples.insert(sample, |old| resolve(old).inspect(|kept| values = (Some(old), *kept)))?;
        if let Some(links) = &mut self.links {
            links.summaries.note_change(sample.time);
        }
        // The sample may have split a chunk, or sealed the tail.
        self.samples.remove_chunks_before(self.floor());
        Ok(values)
    }
}

impl Trailed for TimeSeries {
    fn open_trails(&mut self) -> Option<Inverse> {
        let restore_tail = self.samples.open_trail()?;
        let old = (self.labels.clone(), self.settings, self.links.clone());
        Some(inverse(move |series: &mut TimeSeries| {
            restore_tail(&mut series.samples);
            (series.labels, series.settings, series.links) = old;
        }))
    }

    fn close_trails(&mut self, ending: Ending) {
        self.samples.close_trail(ending);
    }
}

impl ModuleType for Box<TimeSeries> {
    const INFO: TypeInfo = TypeInfo {
        name: "TSDB-TYPE",
        version: 8,
        module: "timeseries",
        prefix: "ts.",
        own_command: "ts.add",
        category: "@timeseries",
    };
    const VERSIONS: RangeInclusive<u16> = loader::VERSIONS;

    fn memory_bytes(&self) -> usize {
        TimeSeries::memory_bytes(self)
    }

    fn free_effort(&self) -> usize {
        self.samples.parts_count()
    }

    fn dismantle(&mut self, budget: &mut usize) -> bool {
        self.samples.dismantle(budget)
    }

    fn move_part(&mut self, part: usize, mover: &mut Mover<'_>) -> bool {
        let series = mover.with_first(part, self);
        if part == 0 {
            mover.bytes(&mut series.key);
            mover.bytes(&mut series.labels.0);
        }
        series.samples.move_part(part, mover)
    }

    fn share(&mut self) -> Self {
        let samples = self.samples.share();
        let TimeSeries { key, labels, settings, links, .. } = &**self;
        let (key, labels, links) = (key.clone(), labels.clone(), links.clone());
        Box::new(TimeSeries { key, labels, settings: *settings, samples, links })
    }

    fn stored_bytes(&self) -> usize {
        stored::bytes(self)
    }

    fn fields(&self) -> Vec<Field> {
        stored::fields(self)
    }

    fn record(&self, number: usize) -> Option<Vec<Field>> {
        stored::record(self, number)
    }

    fn write_blob(&self, number: usize, place: &mut BlobPlace, end: usize, out: &mut Vec<u8>) -> bool {
        stored::write_blob(self, number, place, end, out)
    }

    fn record_loader(version: u16) -> Option<Box<dyn RecordLoader>> {
        Some(Box::new(loader::SeriesLoader::new(version)))
    }
}
