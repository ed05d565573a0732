//! The state of replication that core 0 keeps, and the view of it that every core has.

use super::divergence::Lineage;
use super::failover::Failover;
use super::history::History;
use super::intake::Intake;
use super::log::Log;
use super::replicas::{Replicas, SyncCounts};
use super::upstream::Upstream;
use crate::base::clock::MonotonicMillis;
use crate::base::hex::HexId;
use crate::base::random::Random;

/// The node's part in replication; core 0's.
pub struct Replication {
    /// How what this node has is called.
    pub history: History,
    /// What replicas read. Its end is the place in the history up to which this node has everything.
    pub log: Log,
    /// What has come from the cores and is not in the log.
    pub intake: Intake,
    pub replicas: Replicas,
    /// FAILOVER, while it is under way.
    pub failover: Option<Failover>,
    /// Where PINGs and questions of ours begin at the end of the log, and where they end: replicas need not have them.
    own_begin: u64,
    own_end: u64,
    /// Counts the changes of the role.
    pub term: u64,
    /// Counts the orders to follow the present primary that have come while a promotion may have waited.
    pub repeated_orders_count: u64,
    /// What holds commands that write, and how far it is.
    holds: [Option<HoldStage>; Hold::COUNT],
    /// The hold for the cluster ends at this time at the latest, in monotonic milliseconds.
    pub(super) cluster_hold_until_ms: Option<u64>,
    /// The node ends: until when it waits for replicas to have everything.
    pub leaves_by: Option<MonotonicMillis>,
    /// The primary that this node copies; none while it is one itself.
    pub upstream: Option<Upstream>,
    /// The database that a reader of the log has selected at its end, while the log is a primary's stream.
    pub stream_db: u16,
    pub lineage: Lineage,
}

/// For what commands that write may have to wait; for several at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// FAILOVER.
    HandOver,
    /// A replica takes over in the cluster.
    Cluster,
    /// The node ends.
    Leaving,
}

impl Hold {
    pub const ALL: [Hold; Hold::COUNT] = [Hold::HandOver, Hold::Cluster, Hold::Leaving];
    const COUNT: usize = 3;
}

/// The stages of a [`Hold`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldStage {
    /// Keys that MIGRATE moves arrive, and no others leave. Commands that write run.
    EndsMoves,
    /// Commands that write wait.
    HoldsWrites,
}

/// What every core must know: a snapshot that core 0 publishes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationView {
    pub role: Role,
    /// This replica has had the data of its present primary, and has not dropped them since.
    pub has_synced: bool,
    /// What this core records goes to core 0 for the log.
    pub feeds: bool,
    /// This node is a primary, and some replica is connected.
    pub has_replicas: bool,
    /// Commands that write wait: the node hands over to a replica, or ends.
    pub holds_writes: bool,
    /// MIGRATE begins to move no more keys: commands that write are to wait soon.
    pub ends_moves: bool,
    /// FAILOVER is under way. If the node is a replica already, it may still become the primary again.
    pub is_failing_over: bool,
    /// See [`Upstream::has_large_buffer`].
    pub has_large_buffer: bool,
    /// Counts the changes of the role.
    pub term: u64,
    /// Like `term`, with the orders that have confirmed the present primary.
    pub orders_count: u64,
    /// Replicas that keep up, as `min-replicas-max-lag` has it.
    pub good_replicas: usize,
}

/// What the node is in replication.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Primary,
    Replica {
        /// The link to the primary stands, and what came over it is being applied.
        is_linked: bool,
    },
}

impl Role {
    #[inline]
    pub fn is_replica(self) -> bool {
        matches!(self, Role::Replica { .. })
    }
}

impl Replication {
    /// Of a node that copies nobody and that nobody copies.
    pub fn new(random: &mut Random, cores_count: usize) -> Replication {
        Replication {
            history: History::new(random),
            log: Log::default(),
            intake: Intake::new(cores_count),
            replicas: Replicas::default(),
            upstream: None,
            failover: None,
            own_begin: 0,
            own_end: 0,
            term: 0,
            repeated_orders_count: 0,
            holds: [None; Hold::COUNT],
            cluster_hold_until_ms: None,
            leaves_by: None,
            stream_db: 0,
            lineage: Lineage::default(),
        }
    }

    /// Whether what this node's cores record goes into the log.
    pub fn feeds_log(&self) -> bool {
        self.upstream.is_none() && self.log.is_kept()
    }

    /// Begins to keep the log, unless it is kept already.
    pub fn keep_log(&mut self, random: &mut Random) {
        if !self.log.is_kept() && self.upstream.is_none() {
            // Nobody has read what came before, so it needs no name.
            self.history.replace(random);
            self.log.restart_at(self.highest_offset());
            let (id, second) = (self.history.id, HexId::ZEROS);
            tracing::info!("Replication backlog created, my new replication IDs are '{id}' and '{second}'");
        }
        self.log.keep();
    }

    /// Appends a command of ours, which changes nothing (core 0). A replica has nothing to say: its log is a copy of its primary's.
    pub fn say(&mut self, core: usize, bytes: &[u8]) {
        if !self.feeds_log() {
            return;
        }
        let before = self.log.end();
        self.intake.put(&mut self.log, core, bytes);
        if self.log.end() > before {
            if self.own_end != before {
                self.own_begin = before;
            }
            self.own_end = self.log.end();
        }
    }

    /// The place behind everything that has come so far, in the log or not.
    pub fn place_of_all(&self) -> u64 {
        self.log.end() + self.intake.held_bytes()
    }

    /// Like `place_of_all`, without this node's PINGs and questions at the end. A replica that is there has all data.
    pub fn place_of_data(&self) -> u64 {
        let held = self.intake.held_bytes();
        if held == 0 && self.log.end() == self.own_end { self.own_begin } else { self.log.end() + held }
    }

    /// What every core must know.
    pub fn view(&self, good_replicas: usize) -> ReplicationView {
        ReplicationView {
            role: self.role(),
            has_synced: self.upstream.as_ref().is_some_and(|upstream| upstream.has_synced && upstream.resumes),
            feeds: self.feeds_log(),
            has_replicas: self.upstream.is_none() && self.replicas.has_any(),
            holds_writes: self.are_writes_held(),
            ends_moves: self.holds.iter().any(Option::is_some),
            is_failing_over: self.failover.is_some(),
            has_large_buffer: self.has_large_buffer(),
            term: self.term,
            orders_count: self.term + self.repeated_orders_count,
            good_replicas,
        }
    }

    /// See [`Upstream::has_large_buffer`].
    pub fn has_large_buffer(&self) -> bool {
        self.upstream.as_ref().is_some_and(|upstream| upstream.has_large_buffer)
    }

    /// Whether commands that write wait, for whatever.
    pub fn are_writes_held(&self) -> bool {
        self.holds.contains(&Some(HoldStage::HoldsWrites))
    }

    /// Whether commands that write wait for this.
    pub fn are_writes_held_for(&self, hold: Hold) -> bool {
        self.hold(hold) == Some(HoldStage::HoldsWrites)
    }

    /// The longest time for which writes are still held, in milliseconds. Holds without a time limit do not count.
    pub fn hold_left_ms(&self, now: MonotonicMillis) -> i64 {
        let end = |hold: Hold| {
            let at = |until_ms: u64| MonotonicMillis(i64::try_from(until_ms).unwrap_or(i64::MAX));
            match hold {
                Hold::HandOver => self.failover.as_ref()?.deadline_ms.map(at),
                Hold::Cluster => self.cluster_hold_until_ms.map(at),
                Hold::Leaving => self.leaves_by,
            }
        };
        let ends = Hold::ALL.into_iter().filter(|hold| self.are_writes_held_for(*hold)).filter_map(end);
        ends.map(|end| end.since(now)).fold(0, i64::max)
    }

    /// How far this hold is, if there is one.
    pub fn hold(&self, hold: Hold) -> Option<HoldStage> {
        self.holds[hold as usize]
    }

    pub fn set_hold(&mut self, hold: Hold, stage: Option<HoldStage>) {
        self.holds[hold as usize] = stage;
    }

    /// Sets the counters of INFO to zero (CONFIG RESETSTAT).
    pub fn reset_stats(&mut self) {
        let replicas = &mut self.replicas;
        replicas.syncs = SyncCounts::default();
        replicas.write_limit.limited_ms = 0;
    }

    /// What this node is.
    pub fn role(&self) -> Role {
        match &self.upstream {
            None => Role::Primary,
            Some(upstream) => Role::Replica { is_linked: upstream.is_linked() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_adds_nothing_to_its_copy_of_the_stream() {
        let mut replication = Replication::new(&mut Random::new(1), 1);
        replication.log.keep();
        replication.say(0, b"ping");
        assert_eq!(replication.log.end(), 4);
        let primary = crate::config::Primary { host: "other".to_owned(), port: 1 };
        replication.upstream = Some(Upstream::new(&primary, MonotonicMillis(0)));
        replication.say(0, b"ping");
        assert_eq!(replication.log.end(), 4);
    }
}
