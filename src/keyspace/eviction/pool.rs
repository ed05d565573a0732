//! The candidates for eviction, and how they are sampled.
//!
//! Each victim costs `maxmemory-samples` samples, as in Redis. A large keyspace takes those of several victims in one
//! batch, so that the CPU waits for the memory of all at once. A batch consists of short runs of neighbouring keys, one
//! from each of several equal parts of the database. One long run would not do: keys with one hash tag are neighbours,
//! and can all be hot.

use std::cmp::Reverse;

use super::{EvictionRule, Ranking, SampleMark};
use crate::base::random::Random;
use crate::base::slot::Slot;
use crate::keyspace::database::{Database, SlotSearch};
use crate::keyspace::table::{EntryPlace, SlotTable};

/// Candidates that are kept beyond the victims of a batch.
const SPARE_CANDIDATES: usize = 16;
/// The most keys, and the most runs, that are sampled at once.
const BATCH_KEYS_MAX: u64 = 160;
const RUNS_MAX: u64 = 16;
/// A batch yields at most one victim for so many keys. Its samples would be out of date otherwise.
const KEYS_PER_VICTIM: u64 = 256;

/// A key that was sampled. It is found again by its bucket and tag, so its name is not copied.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub score: u64,
    /// Decides between equal scores.
    lot: u16,
    tag: u16,
    db: u16,
    pub slot: Slot,
    pub place: EntryPlace,
}

impl Candidate {
    /// A candidate that has no score yet.
    pub fn new(db: usize, slot: usize, place: EntryPlace) -> Candidate {
        // Databases and slots are numbered with 16 bits.
        Candidate { score: 0, lot: 0, tag: 0, db: db as u16, slot: Slot::new(slot as u16), place }
    }

    pub fn db(&self) -> usize {
        self.db.into()
    }

    /// Only while the keys are as they were when `place` was found.
    pub fn table<'a>(&self, databases: &'a [Database]) -> &'a SlotTable {
        databases[self.db()].table(self.slot.index()).expect("the key was just found")
    }

    /// Gives a new candidate its score.
    pub fn rate(&mut self, databases: &[Database], ranking: &Ranking, random: &mut Random) {
        let table = self.table(databases);
        let entry = table.entry(self.place);
        self.score = ranking.score(entry).unwrap_or(0);
        self.tag = table.tag(self.place);
        self.lot = ranking.lot(entry, random);
    }

    /// The candidate at its present place. `None` if it was used, removed or hidden since.
    fn confirmed(self, databases: &[Database], ranking: &Ranking) -> Option<Candidate> {
        let table = databases[self.db()].shown_table(self.slot.index())?;
        let place = table.find_again(self.place, self.tag, |entry| ranking.score(entry) >= Some(self.score))?;
        Some(Candidate { place, ..self })
    }
}

/// The best of what was sampled.
#[derive(Default)]
pub(in crate::keyspace) struct EvictionPool {
    /// By which the scores were given.
    pub(super) rule: Option<EvictionRule>,
    /// While `credit` lasts, the best is the last.
    candidates: Vec<Candidate>,
    /// How many more candidates may be taken before the next batch.
    credit: usize,
    /// `None` until a `KeySample` is taken with this rule.
    pub(super) last_sample: Option<SampleMark>,
}

impl EvictionPool {
    /// Scores of different rules do not compare.
    pub(super) fn begin(&mut self, rule: EvictionRule) {
        if self.rule != Some(rule) {
            *self = EvictionPool { rule: Some(rule), ..EvictionPool::default() };
        }
    }

    /// Forgets all other candidates. The next victim is the best of these and of a new batch.
    pub(super) fn replace(&mut self, candidates: impl Iterator<Item = Candidate>) {
        self.candidates.clear();
        self.candidates.extend(candidates);
        self.credit = 0;
    }

    /// Takes the best candidate out. `None` if the rule allows no key.
    pub(super) fn take_best(
        &mut self,
        databases: &mut [Database],
        ranking: &Ranking,
        samples: u32,
        random: &mut Random,
    ) -> Option<Candidate> {
        loop {
            if self.credit == 0 {
                self.refill(databases, ranking, samples.max(1).into(), random);
            }
            let best = self.candidates.pop()?;
            self.credit -= 1;
            if let Some(best) = best.confirmed(databases, ranking) {
                return Some(best);
            }
        }
    }

    fn refill(&mut self, databases: &mut [Database], ranking: &Ranking, samples: u64, random: &mut Random) {
        let rule = ranking.rule;
        let keys_count: u64 = databases.iter().map(|database| rule.keys_count(database)).sum();
        let victims_count = (keys_count / KEYS_PER_VICTIM).min(BATCH_KEYS_MAX / samples).max(1);
        for db in 0..databases.len() {
            let mut left_count = (samples * victims_count).min(rule.keys_count(&databases[db]));
            while left_count > 0 {
                let count = left_count.min(BATCH_KEYS_MAX);
                left_count -= count;
                let first = self.candidates.len();
                self.candidates.reserve_exact(count as usize);
                sample_runs(&mut databases[db], rule, count, random, |slot, place| {
                    self.candidates.push(Candidate::new(db, slot, place));
                });
                let sampled = &mut self.candidates[first..];
                sampled.iter().for_each(|candidate| candidate.table(databases).prefetch(candidate.place));
                sampled.iter_mut().for_each(|candidate| candidate.rate(databases, ranking, random));
                self.keep_best(victims_count as usize + SPARE_CANDIDATES);
            }
        }
        self.candidates.sort_unstable_by_key(|candidate| (candidate.score, candidate.lot));
        self.credit = self.candidates.len().min(victims_count as usize);
    }

    fn keep_best(&mut self, count: usize) {
        if self.candidates.len() > count {
            self.candidates.select_nth_unstable_by_key(count, |candidate| Reverse((candidate.score, candidate.lot)));
            self.candidates.truncate(count);
        }
    }
}

/// Calls `found` with the slots and places of up to `count` keys that the rule allows, and at least one if there is any.
/// Each key has roughly the same chance. `count` is more than 0.
pub(in crate::keyspace) fn sample_runs(
    database: &mut Database,
    rule: EvictionRule,
    count: u64,
    random: &mut Random,
    mut found: impl FnMut(usize, EntryPlace),
) {
    let keys_count = rule.keys_count(database);
    let are_all_allowed = keys_count == database.len();
    // A run could lead through any number of keys that the rule does not allow.
    let runs_count = if are_all_allowed { count.min(RUNS_MAX) } else { count };
    let mut search = SlotSearch::new(rule.volatile_only);
    for run in 0..runs_count {
        let n = (run * keys_count + random.below(keys_count)) / runs_count;
        let Some(mut slot) = search.slot_of_nth(database, n) else { return };
        let mut next = database.table_mut(slot).and_then(|table| {
            if are_all_allowed { table.random_entry(random) } else { table.random_volatile_entry(random) }
        });
        let mut left_count = (count + run) / runs_count;
        while let Some(place) = next {
            found(slot, place);
            left_count -= 1;
            if left_count == 0 {
                break;
            }
            next = database.table(slot).and_then(|table| table.place_after(place)).or_else(|| {
                slot = database.next_occupied(slot + 1).or_else(|| database.next_occupied(0))?;
                database.table(slot)?.first_place()
            });
        }
    }
}
