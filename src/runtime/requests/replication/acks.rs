//! Who waits for what replicas have: WAIT and WAITAOF.
//!
//! The client's core asks all cores to send core 0 what they have recorded, and behind it a mark. When core 0 has all marks, the
//! end of the log covers whatever the client has written; replicas that say they have that much are counted, and each
//! change of the count goes to the client's core, where the request waits (`engine::blocking`).

use hashbrown::HashMap;

use super::LogMark;
use crate::base::core_id::CoreId;
use crate::engine::blocking;
use crate::replication::replicas::{ReplicaQuestion, ReplicaWait};
use crate::runtime::requests::Requests;
use crate::runtime::requests::message::Message;

/// Marks that have come, by the client that waits and the number of its wait: core 0's.
#[derive(Default)]
pub(super) struct Marks(HashMap<(u64, u64), usize>);

impl Marks {
    /// One more has come. True when it is the last, of so many cores.
    fn came(&mut self, client_id: u64, wait: u64, cores_count: usize) -> bool {
        let count = self.0.entry((client_id, wait)).or_insert(0);
        *count += 1;
        let is_last = *count == cores_count;
        if is_last {
            self.0.remove(&(client_id, wait));
        }
        is_last
    }
}

/// So many replicas have what a client of this core has written, as of its wait of this number.
pub(super) struct Count {
    client_id: u64,
    wait: u64,
    count: usize,
}

impl Requests {
    /// A client of this core waits for replicas.
    pub(in crate::runtime::requests) fn ask_replicas(&mut self, question: ReplicaQuestion) {
        // What comes for an earlier wait of the same client is not for this one.
        let Some((wait, deadline_ms)) = self.core.blocked.wait_of(question.client.id) else { return };
        let mark = LogMark { question, wait, deadline_ms };
        if question.of_nothing {
            return self.send_mark(mark);
        }
        let others: Vec<CoreId> = self.mesh.others().collect();
        others.into_iter().for_each(|core| self.mesh.send(core, Message::MarkLog(mark)));
        self.mark_log(mark);
    }

    /// Sends what this core has recorded, and the mark behind it.
    pub(in crate::runtime::requests) fn mark_log(&mut self, mark: LogMark) {
        self.feed_log();
        self.send_mark(mark);
    }

    fn send_mark(&mut self, mark: LogMark) {
        match self.core.id {
            CoreId::FIRST => self.marked(mark),
            _ => self.mesh.send(CoreId::FIRST, Message::LogMarked(mark)),
        }
    }

    /// A core's mark has come (core 0).
    pub(in crate::runtime::requests) fn marked(&mut self, mark: LogMark) {
        let LogMark { question, wait: number, deadline_ms } = mark;
        let ReplicaQuestion { client, having, wanted, of_nothing } = question;
        let mut place = 0;
        if !of_nothing {
            if !self.replicating.marks.came(client.id, number, self.core.facts.cores_count) {
                return;
            }
            place = self.core.node().replication.place_of_data();
            self.replicating.asks_acks = true;
        }
        let replicas = &mut self.core.node().replication.replicas;
        replicas.wait(ReplicaWait { client, number, deadline_ms, having, wanted, place, told: None });
        self.tell_counts();
    }

    /// Tells those who wait how many replicas have what they have written (core 0).
    pub(super) fn tell_counts(&mut self) {
        let now_ms = self.core.clock.monotonic_us() / 1000;
        for ReplicaWait { client, number: wait, told, .. } in self.core.node().replication.replicas.news(now_ms) {
            let (client_id, count) = (client.id, told.unwrap_or(0));
            if client.core == self.core.id {
                // Between requests: the connection of the client may be in use now.
                self.replicating.own_counts.push(Count { client_id, wait, count });
            } else {
                self.mesh.send(client.core, Message::ReplicasHave { client_id, wait, count });
            }
        }
    }

    /// Tells clients of this core what has come for them.
    pub(in crate::runtime::requests) fn settle_counts(&mut self) {
        for Count { client_id, wait, count } in std::mem::take(&mut self.replicating.own_counts) {
            blocking::replicas_have(&mut self.core, client_id, wait, count);
        }
        self.carry_out_effects();
    }

    pub(in crate::runtime::requests) fn has_own_counts(&self) -> bool {
        !self.replicating.own_counts.is_empty()
    }

    /// Asks replicas what they have, once a turn while somebody waits; as soon as that may be said (core 0).
    pub(super) fn ask_for_acks(&mut self) {
        if !self.replicating.asks_acks {
            return;
        }
        let is_leaving = self.replicating.leaving.is_some();
        let replication = &self.core.node().replication;
        let is_wanted = is_leaving || replication.failover.is_some() || replication.replicas.is_awaited();
        self.replicating.asks_acks = is_wanted && !self.say_to_replicas(&[b"REPLCONF", b"GETACK", b"*"]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_of_an_earlier_wait_do_not_count_for_the_next() {
        let mut marks = Marks::default();
        assert!(!marks.came(9, 1, 2), "and then its time is over");
        assert!(!marks.came(9, 2, 2));
        assert!(marks.came(9, 1, 2));
        assert!(marks.came(9, 2, 2));
        assert!(marks.0.is_empty());
    }
}
