//! Picks the documents that can be among the first of an order, by what the index knows, so that only these get a row.

use std::collections::BinaryHeap;

use super::nearest::ordered;
use crate::search::index::{Doc, DocSet, Segment};
use crate::search::plan::{Plan, Source};
use crate::search::rows::Collect;

/// A document of a segment that gets a row.
#[derive(Clone, Copy, Debug)]
pub struct Hit {
    pub doc: Doc,
    pub score: f64,
}

/// Where a document stands: the lower, the earlier.
type Rank = (i64, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Key {
    None,
    Score,
    Number { field: usize },
}

/// The ranks of the best documents so far.
#[derive(Debug)]
pub struct Shortlist {
    key: Key,
    is_descending: bool,
    is_newest_first: bool,
    count: usize,
    best: BinaryHeap<Rank>,
}

impl Shortlist {
    /// `None` if the plan must see every matching document.
    pub fn of(plan: &Plan) -> Option<Shortlist> {
        let Collect::Sort(sorting) = &plan.stage.collect else { return None };
        let count = sorting.kept_count.filter(|_| plan.stage.steps.is_empty())?;
        let source = |column| plan.early.iter().find(|(other, _)| *other == column).map(|(_, source)| source);
        let key = match sorting.keys[..] {
            _ if count == 0 => Key::None,
            [] => Key::None,
            [key] if matches!(source(key.column)?, Source::Score) => Key::Score,
            [key] if let Source::Number(field) = source(key.column)? => Key::Number { field: *field },
            _ => return None,
        };
        let is_descending = sorting.keys.first().is_some_and(|key| key.is_descending);
        Some(Shortlist { key, is_descending, is_newest_first: sorting.is_newest_first, count, best: BinaryHeap::new() })
    }

    /// Returns those of `docs` that are among the best so far. `scores` are theirs, or none.
    pub fn pick(&mut self, segment: &Segment, docs: &DocSet, scores: &[f64]) -> Vec<Hit> {
        let numbers = if let Key::Number { field } = self.key { segment.numbers(field) } else { None };
        let is_sorted = self.count == 0 || self.key == Key::None && !self.is_newest_first;
        let worst = self.best.peek().copied().filter(|_| self.best.len() == self.count).unwrap_or((i64::MAX, u64::MAX));
        let mut ranked: Vec<(Rank, Hit)> = Vec::new();
        docs.iter().take(if is_sorted { self.count } else { usize::MAX }).enumerate().for_each(|(at, doc)| {
            let score = scores.get(at).copied().unwrap_or(0.0);
            let number =
                if self.key == Key::Score { Some(score) } else { numbers.and_then(|numbers| numbers.first(doc)) };
            let key = number.map_or(i64::MAX, |number| ordered(if self.is_descending { -number } else { number }));
            if key <= worst.0 {
                let sequence = segment.facts(doc).sequence;
                let rank = (key, if self.is_newest_first { !sequence } else { sequence });
                ranked.extend((rank <= worst).then_some((rank, Hit { doc, score })));
            }
        });
        if ranked.len() > self.count {
            ranked.select_nth_unstable_by_key(self.count, |(rank, _)| *rank);
            ranked.truncate(self.count);
        }
        for (rank, _) in &ranked {
            self.best.push(*rank);
            if self.best.len() > self.count {
                self.best.pop();
            }
        }
        let worst = self.best.peek().copied();
        ranked.into_iter().filter(|(rank, _)| Some(*rank) <= worst).map(|(_, hit)| hit).collect()
    }
}
