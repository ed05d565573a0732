//! This core's place in the order of all cores (`cores::order`), and what leaves the node in that order.
//!
//! Records for replicas and for a standalone node's file go to core 0. Messages of Pub/Sub go to the cores of their
//! subscribers. Each receiver merges what it gets by timestamp, and releases it up to the watermark.

use super::CoreServer;
use super::merging::{SECTION_BYTES, limit_writers};
use super::message::Message;
use crate::base::core_id::CoreId;
use crate::base::timestamp::{PartOf, Timestamp};
use crate::keyspace::search::delta_mut;
use crate::runtime::features::aof::relay;
use crate::runtime::features::replication;

impl CoreServer {
    /// Takes the place and the time of a stamp or a reading.
    #[inline]
    pub(super) fn enter_place(&mut self, ns: u64, is_pinned: bool) {
        self.backlog.place_ns = ns;
        self.enter_time(ns, is_pinned);
        self.enter(Timestamp::at(ns), None);
    }

    /// Takes a place in the order. Nothing gets a later place than a pinned request that waits here.
    #[inline]
    pub(super) fn enter(&mut self, timestamp: Timestamp, part_of: Option<PartOf>) {
        let limit_ns = self.backlog.limit_ns();
        let timestamp = if timestamp.ns > limit_ns { Timestamp::after(limit_ns) } else { timestamp };
        self.core.log.journal.ordering.enter(timestamp, part_of);
        if let Some(delta) = delta_mut(&mut self.core.keyspace) {
            delta.place = timestamp;
        }
    }

    /// Lets keys expire by the time of this number, if the slots are spread.
    #[inline]
    pub(super) fn enter_time(&mut self, ns: u64, is_pinned: bool) {
        if self.core.view.are_slots_spread() {
            self.core.set_order_time(self.mesh.order.time_at(ns), is_pinned);
        }
    }

    /// Handles what other cores have sent, and releases what has waited for the watermark. Afterwards this core has a place
    /// in the order behind all input that it has received, unless it waits at a loan. [`CoreServer::go_on_catching_up`]
    /// must follow then. Returns true if there was anything to do.
    #[inline]
    pub(super) fn catch_up(&mut self) -> bool {
        let takes_part = self.core.view.active_cores > 1
            || self.merging.has_waiting(&self.core, &self.mesh)
            || self.mesh.has_mail()
            || !self.core.clients.monitors().is_empty();
        takes_part && self.take_reading()
    }

    #[inline(never)]
    fn take_reading(&mut self) -> bool {
        self.merging.watermark = self.merging.has_waiting(&self.core, &self.mesh).then(|| self.mesh.order.watermark());
        self.collect_envelopes(true) | self.go_on_catching_up()
    }

    /// Like [`CoreServer::catch_up`], without a new reading.
    pub(super) fn go_on_catching_up(&mut self) -> bool {
        let worked = self.open_envelopes(true);
        let watermark = self.merging.watermark.take_if(|_| !self.mesh.loans.is_waiting());
        worked | watermark.is_some_and(|watermark| self.release(watermark))
    }

    /// Puts into the envelopes what otherwise goes there at the end of a turn.
    pub(super) fn collect_for_others(&mut self) {
        if !self.core.running.is_at_barrier() {
            self.send_collected_invalidations();
        }
        replication::feed::flush_journal(self);
        relay::follow_setting(self);
    }

    /// Sends all that this core has for others, in the middle of a turn.
    pub(super) fn send_all(&mut self) {
        self.collect_for_others();
        self.send_envelopes();
    }

    /// Sends a message that must follow what all cores have done up to this core's place in the order.
    pub(super) fn send_in_order(&mut self, to: CoreId, message: Message) {
        match self.core.view.are_slots_spread() {
            true => self.mesh.send_in_order(to, self.core.log.journal.ordering.timestamp(), message),
            false if to == self.core.view.id => self.handle_message(to, message),
            false => self.mesh.send(to, message),
        }
    }

    /// Sends the collected envelopes, and shows how far this core has come. The LSNs of writes go with them, so that no
    /// reply arrives before its LSN.
    #[inline]
    pub(crate) fn send_envelopes(&mut self) {
        let core = &self.core;
        if self.mesh.order.linked_slots().is_linker() || core.keyspace.has_new_links() || core.log.has_for_others() {
            self.hand_to_mesh();
        }
        let next_ns =
            if self.core.view.active_cores > 1 { self.show_progress() } else { self.listeners.first_place_ns() };
        self.mesh.order.show_turn(0);
        self.mesh.flush(next_ns);
    }

    /// Gives the mesh what the keyspace and the write log have for other cores.
    #[inline(never)]
    fn hand_to_mesh(&mut self) {
        if self.mesh.order.linked_slots().is_linker() || self.core.keyspace.has_new_links() {
            self.publish_links();
        }
        let to_wake = self.core.log.empty_outbox(|lsn| self.mesh.send_lsn(lsn));
        self.mesh.to_wake.extend(to_wake);
        if self.core.log.journal.has_records() {
            self.mesh.publish_records(self.core.log.journal.take_records());
        }
    }

    /// Shows all cores the slots that compaction rules have linked here, and whether more may follow.
    #[cold]
    fn publish_links(&mut self) {
        let (core, table) = (&mut self.core, self.mesh.order.linked_slots());
        core.keyspace.take_new_links().into_iter().for_each(|slot| table.add(slot));
        if !(self.lending.has_work()
            || core.key_users.is_borrowing()
            || core.scripting.parked.has_parked_script()
            || core.key_users.key_moves.is_active())
        {
            table.withdraw();
        }
    }

    /// Shows whether pinned requests are welcome. Returns the lowest number under which this core may produce something
    /// before its next reading.
    #[inline(never)]
    fn show_progress(&mut self) -> Option<u64> {
        let is_obstructed =
            self.precautions.has_lockers() || self.core.key_users.key_moves.is_active() || self.core.is_under_script();
        self.mesh.order.show_obstacles(is_obstructed, self.backlog.is_stalled());
        let next_ns = self.backlog.is_stalled().then(|| self.backlog.limit_ns().saturating_add(1));
        next_ns.into_iter().chain(self.listeners.first_place_ns()).min()
    }

    /// Releases the records, and then the messages, which count on all of them. Returns true if there were any.
    fn release(&mut self, watermark: u64) -> bool {
        let mut worked = false;
        if self.core.log.journal.ordering.first_unmerged().is_some_and(|first| first.ns <= watermark) {
            worked = true;
            let bytes_max = if self.merging.messages.is_empty() { SECTION_BYTES } else { usize::MAX };
            self.core.log.journal.merge_up_to(watermark, bytes_max);
            replication::feed::feed_log(self);
            while let Some((source, lsn)) = self.core.log.next_merged_batch(&self.core.view) {
                replication::waits::on_batch_logged(self, source, lsn);
            }
        }
        if self.core.view.id == CoreId::FIRST {
            limit_writers(&mut self.core.stalls, &self.core.log.journal, &self.core.view, &mut self.mesh, watermark);
        }
        while let Some((from, message)) = self.merging.messages.pop(watermark) {
            worked = true;
            self.handle_message(from, message);
            self.carry_out_effects();
        }
        self.mesh.order.await_watermark(false);
        self.merging.confirm_envelopes(&self.core, &mut self.mesh);
        worked
    }
}
