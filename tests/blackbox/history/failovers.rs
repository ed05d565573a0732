//! When two nodes may serve the same keys.
//!
//! As in Redis, a primary that hands over holds only writes. It serves reads until it hears that its replica has taken
//! over, and these may miss what was written there. So its reads during a failover count as of the failover's beginning.
//! The source of a slot does the same until it hears that the target has the slot.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::checker::{Step, Transaction};
use super::stage::Stage;
use crate::cluster::nodes::LIMIT;
use crate::support::holds_within;

/// The failovers of one round.
pub struct Failovers<'s> {
    stage: &'s Stage,
    origin: Instant,
    /// For each node, when it was being replaced, in nanoseconds since `origin`. The last time has no end as long as
    /// `Stage::is_replaced` says so.
    times: [Vec<Range<u64>>; 2],
}

impl<'s> Failovers<'s> {
    /// The last failover of the round before may not be over.
    pub fn new(stage: &'s Stage, origin: Instant) -> Failovers<'s> {
        let is_open = |node: usize| stage.is_replaced[node].load(Ordering::Relaxed);
        let times = [0, 1].map(|node| is_open(node).then_some(0..u64::MAX).into_iter().collect());
        Failovers { stage, origin, times }
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("a round is short")
    }

    /// Tells one of the two nodes to take over. Returns false if it refuses.
    pub fn order(&mut self, node: usize) -> bool {
        let (began_ns, primary) = (self.now_ns(), 1 - node);
        let is_accepted = !self.stage.nodes[node].connect().line("CLUSTER FAILOVER").is_error();
        if is_accepted && !self.stage.is_replaced[primary].swap(true, Ordering::Relaxed) {
            self.times[primary].push(began_ns..u64::MAX);
        }
        is_accepted
    }

    /// Notes the time in which `move_slot` moves a slot away from this node, and returns its result.
    pub fn during_move(&mut self, source: usize, move_slot: impl FnOnce() -> bool) -> bool {
        let began_ns = self.now_ns();
        let has_moved = move_slot();
        if has_moved {
            // All cores know the new owner at the second reply.
            let mut client = self.stage.nodes[source].connect();
            let knows = || (0..2).all(|_| !client.line("INFO replication").is_error());
            assert!(holds_within(LIMIT, knows), "scripts keep the node busy");
            let ended_ns = self.now_ns();
            self.times[source].push(began_ns..ended_ns);
        }
        has_moved
    }

    /// Notes the end of failovers that have ended.
    pub fn look(&mut self) {
        let stage = self.stage;
        for node in (0..2).filter(|node| stage.is_replaced[*node].load(Ordering::Relaxed)) {
            let mut client = stage.nodes[node].connect();
            // Core 0 knows it at the first reply, and all cores at the second.
            if (0..2).all(|_| client.line("INFO replication").to_string().contains("role:slave")) {
                let now_ns = self.now_ns();
                self.times[node].last_mut().expect("a failover is under way").end = now_ns;
                stage.is_replaced[node].store(false, Ordering::Relaxed);
            }
        }
    }

    /// Lets transactions that only read, on a node that was being replaced, begin with that failover.
    pub fn excuse_reads(&self, history: &mut [Transaction]) {
        let only_reads = |one: &&mut Transaction| one.steps.iter().all(|step| matches!(step, Step::Read { .. }));
        for read in history.iter_mut().filter(only_reads) {
            if let Some(failover) = self.times[read.node].iter().find(|time| time.contains(&read.began_ns)) {
                read.began_ns = failover.start;
            }
        }
    }
}
