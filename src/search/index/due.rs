//! The deliveries that must go into the backlogs of the indexes, merged by the places of their writes.
//!
//! Documents with equal scores come in the order in which the indexes have got them. The parts of a pipeline or a transaction
//! arrive core by core, so a few small deliveries wait for each other: until more come, the writes pause, or all cores
//! have answered the cut of a query.

use std::collections::VecDeque;

use super::delivery::Delivery;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::immutable::Immutable;
use crate::base::timestamp::Timestamp;
use crate::search::catalog::Version;

/// The next news is chosen among so many of the oldest deliveries.
const MERGED_MAX: usize = 64;

/// A delivery, and how far it has been routed.
#[derive(Debug)]
pub struct Due {
    pub from: CoreId,
    pub delivery: Immutable<Delivery>,
    pub progress: Progress,
}

/// How far a delivery has been routed.
#[derive(Debug, Default)]
pub struct Progress {
    pub news_count: usize,
    /// Within the news of dropped slots: the last index that has been told.
    pub told: Option<Version>,
}

/// Deliveries in the order of their arrival.
#[derive(Debug, Default)]
pub struct DueQueue {
    all: VecDeque<Due>,
    /// The sum over the deliveries.
    fill: usize,
    /// None may wait until all are routed.
    is_hurried: bool,
}

impl Due {
    fn next_place(&self) -> Timestamp {
        self.delivery.news.get(self.progress.news_count).map(|(place, _)| *place).unwrap_or_default()
    }
}

impl DueQueue {
    pub fn push(&mut self, from: CoreId, delivery: Immutable<Delivery>) {
        self.fill += delivery.fill;
        self.all.push_back(Due { from, delivery, progress: Progress::default() });
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Lets the present deliveries wait no longer.
    pub fn hurry(&mut self) {
        self.is_hurried = !self.is_empty();
    }

    /// Whether there is a delivery that need not wait.
    pub fn is_ready(&self) -> bool {
        self.is_hurried || self.fill >= Delivery::FULL
    }

    /// How many changes the core of the oldest delivery had left.
    pub fn next_backlog(&self) -> usize {
        self.all.front().map_or(0, |due| due.delivery.backlog)
    }

    /// The index of the delivery with the earliest news, if one is ready. The deliveries of one core keep their order.
    pub fn choose(&self) -> Option<usize> {
        let mut seen = CoreSet::default();
        let is_first_of_core = |(_, due): &(usize, &Due)| {
            let is_first = !seen.contains(due.from);
            seen.insert(due.from);
            is_first
        };
        let firsts = self.all.iter().enumerate().take(MERGED_MAX).filter(is_first_of_core);
        self.is_ready().then(|| firsts.min_by_key(|(_, due)| due.next_place()))?.map(|(index, _)| index)
    }

    pub fn at(&mut self, index: usize) -> &mut Due {
        &mut self.all[index]
    }

    pub fn remove(&mut self, index: usize) -> Due {
        let due = self.all.remove(index).expect("the delivery was chosen");
        self.fill -= due.delivery.fill;
        self.is_hurried &= !self.is_empty();
        due
    }
}
