//! What becomes of the history when the node starts, or changes its role.

use super::divergence::OwnWrites;
use super::history::{History, HistoryFacts};
use super::state::Replication;
use super::upstream::Upstream;
use crate::base::clock::MonotonicMillis;
use crate::base::hex::HexId;
use crate::base::random::Random;
use crate::config::Primary;

impl Replication {
    /// Makes this node a replica of another one.
    pub fn follow(&mut self, primary: &Primary, now: MonotonicMillis) {
        let old = self.upstream.as_ref();
        if old.is_none() {
            tracing::info!(
                "Before turning into a replica, using my own master parameters to synthesize a cached master: I may be \
                 able to synchronize with the new master with just a partial transfer."
            );
            let id = self.history.known_id(self.lineage.last_write_end);
            let (id, end) = self.crash_place().unwrap_or((id, self.lineage.last_write_end.min(self.place_of_data())));
            self.lineage.own_writes = Some(OwnWrites { id, end, fork: self.history.fork() });
        }
        // If only some cores have flushed, this node does not have what its log says.
        let is_diverged = old.is_some_and(|old| old.is_diverged) || self.intake.has_flushes();
        let resumes = old.is_none_or(|old| old.resumes) && !is_diverged;
        let halt = old.and_then(|old| old.halt.clone());
        self.intake.forget_flushes();
        self.term += 1;
        self.upstream =
            Some(Upstream { resumes, is_diverged, halt, applied: self.log.end(), ..Upstream::new(primary, now) });
    }

    /// Makes this node a primary, with the data that it has. What follows is a history of its own. The old one is
    /// remembered, so that the other replicas of its primary can go on with this node.
    pub fn lead(&mut self, now: MonotonicMillis, random: &mut Random) {
        let is_diverged = self.upstream.take().is_some_and(|upstream| upstream.is_diverged);
        self.term += 1;
        (self.lineage.own_writes, self.lineage.last_write_end) = (None, self.log.end());
        // They have `repl-backlog-ttl` to come.
        self.replicas.none_since = Some(now);
        match is_diverged {
            false => self.history.shift(self.log.end(), random),
            true => self.history.replace(random),
        }
        let (id, (old, end)) = (self.history.id, self.history.second());
        tracing::warn!(
            "Setting secondary replication ID to {old}, valid up to offset: {end}. New replication ID is {id}"
        );
    }

    /// The id and the place from which this node and others can go on together.
    pub fn resumable_place(&self) -> (HexId, u64) {
        let place = self.place_of_all();
        (self.history.known_id(place), place)
    }

    /// The offset that the files of a crashed node have reached, with its history, while no later offset is known.
    pub fn crash_place(&self) -> Option<(HexId, u64)> {
        self.lineage.files_reach.filter(|_| self.place_of_all() == 0)
    }

    /// The end of the log. A crashed node goes on from the offset of its files, so that the offsets of a shard never fall.
    pub fn highest_offset(&self) -> u64 {
        self.log.end().max(self.lineage.files_reach.map_or(0, |(_, offset)| offset))
    }

    /// The node has loaded its files at the start, and they say this about their history.
    pub fn take_history_up(&mut self, facts: HistoryFacts, now: MonotonicMillis) {
        let (Some(id), Some(place)) = (facts.id, facts.place) else {
            self.lineage.files_reach = facts.at_least;
            return self.log.drop_kept();
        };
        self.stream_db = facts.db.unwrap_or(0);
        self.lineage.last_write_end = place;
        if let Some(upstream) = &mut self.upstream {
            upstream.applied = place;
            self.log.restart_at(place);
            self.history = History::with_id(id);
        } else {
            // Replicas that have all of it can go on with what this node has recorded since it started.
            self.log.keep();
            self.log.put_behind(place);
            self.history.remember(id, place, facts.append_only.is_some());
            self.replicas.none_since = Some(now);
        }
    }
}
