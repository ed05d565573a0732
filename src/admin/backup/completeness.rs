//! Up to when the target of `import --follow` has all writes of the source, and what to say if the source fails. No I/O.
//!
//! A replication stream has no times. So each reading of the source's offsets is noted with its time, and counts once the
//! target has the writes up to these offsets.

use std::collections::VecDeque;

use jiff::Timestamp;

use crate::base::clock::UnixMillis;

/// The most readings that wait for the target. Further ones are left out, which only makes the stated time earlier.
const READINGS_MAX: usize = 1024;

/// The tool cannot know what is left of the source, so no advice may be to empty the target.
pub const KEEP_ADVICE: &str = "keep the target, which may be the only copy; if the source still has its data, repeat the import into an empty target";

/// At `time`, no shard of the source was beyond its offset.
struct Reading {
    time: UnixMillis,
    offsets: Vec<u64>,
}

pub struct Completeness {
    /// By this machine's clock. It holds once all snapshots are loaded.
    until: UnixMillis,
    /// Oldest first.
    waiting: VecDeque<Reading>,
}

impl Completeness {
    /// For snapshots that are requested after `begun`.
    pub fn new(begun: UnixMillis) -> Completeness {
        Completeness { until: begun, waiting: VecDeque::new() }
    }

    /// Notes the offsets that the shards have reported, when they were asked after `time`.
    pub fn note(&mut self, time: UnixMillis, offsets: Vec<u64>) {
        if self.waiting.len() < READINGS_MAX {
            self.waiting.push_back(Reading { time, offsets });
        }
    }

    /// Notes that the target has acknowledged each shard's writes up to its offset in `applied`.
    pub fn confirm(&mut self, applied: &[u64]) {
        let is_reached = |reading: &mut Reading| reading.offsets.iter().zip(applied).all(|(read, own)| read <= own);
        while let Some(reading) = self.waiting.pop_front_if(is_reached) {
            self.until = reading.time;
        }
    }

    /// The sentence for the user. The time is rounded down to a second.
    pub fn statement(&self) -> String {
        let time = Timestamp::from_second(self.until.get() / 1000).unwrap_or_default();
        format!("the target is complete up to {time}, by this machine's clock; it may lack later writes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_counts_when_the_target_has_reached_it_for_all_shards() {
        let mut completeness = Completeness::new(UnixMillis(1000));
        completeness.note(UnixMillis(2999), vec![10, 20]);
        completeness.note(UnixMillis(3000), vec![15, 20]);
        for (applied, time) in [([99, 19], "00:00:01Z"), ([14, 20], "00:00:02Z"), ([15, 99], "00:00:03Z")] {
            completeness.confirm(&applied);
            assert!(completeness.statement().contains(time), "{}", completeness.statement());
        }
    }
}
