//! Holds the output of connections until the write log's condition for it is met (`engine::write_log`).
//!
//! Handlers write their replies as if nothing waited. At the end of a loop iteration, the output that it has made for a connection is held
//! as a whole, under a mark. Replies that show no data, such as that to INFO, wait only with other output of their connection.
//! Pushes have no LSNs, so those of a listener wait for all writes so far.
//!
//! Output that can never leave is not replaced by an error, which would say that its writes have not happened. Its
//! client is closed.

use super::CoreServer;
use super::connections::Connections;
use super::listeners::listens;
use super::waiting::Waiting;
use super::waits::{Until, Waits};
use crate::base::client_ref::ClientRef;
use crate::base::guards::Guard;
use crate::base::lsn::{FileLsn, ReplyCondition};
use crate::cluster::view::SyncRole;
use crate::config::AppendFsync;
use crate::engine::client::{Client, CloseReason};
use crate::engine::core::Core;
use crate::engine::spec::Flags;
use crate::engine::write_log::NewOutput;
use crate::replication::machine::CommitPoint;
use crate::runtime::features::replication::commit;
use crate::runtime::net::connection::Connection;
use crate::runtime::net::connection::held::Mark;

/// The verdict names output that has waited for so long.
const STALL_US: u64 = 1_000_000;
/// While the commit point stays, the waiting connections are still looked at so often.
const REVIEW_US: u64 = 50_000;

/// The connections of one core whose output waits.
#[derive(Default)]
pub struct Awaiting {
    indexes: Vec<u32>,
    /// The commit point by which they were last judged, and when, in monotonic microseconds.
    judged: (CommitPoint, u64),
    /// For each core whose file they wait for, the least that lets one of them go on.
    files: Vec<FileLsn>,
}

impl Awaiting {
    fn await_file(&mut self, lsn: FileLsn) {
        let is_alike = |other: &&mut FileLsn| (other.core, other.is_for_read) == (lsn.core, lsn.is_for_read);
        match self.files.iter_mut().find(is_alike) {
            Some(other) => other.number = other.number.min(lsn.number),
            None => self.files.push(lsn),
        }
    }
}

/// The parts of a core that holding and releasing output needs.
pub struct HeldOutput<'a> {
    core: &'a mut Core,
    connections: &'a mut Connections,
    waits: &'a mut Waits,
    awaiting: &'a mut Awaiting,
    /// The indexes of the clients that must be closed, each with the guard that closes it.
    uncommitted: Vec<(u32, Guard)>,
}

impl CoreServer {
    /// Holds the new output of this turn as far as it must wait, and releases what no longer must.
    #[inline(always)]
    pub(super) fn review_held_output(&mut self) {
        let CoreServer { core, connections, awaiting, .. } = &*self;
        let has_pushes = |index: &u32| core.clients.get(*index as usize).is_some_and(gets_pushes);
        if core.log.is_sync_primary()
            || !(awaiting.indexes.is_empty() && core.log.file_waiters().is_empty())
            || core.log.journal.has_file() && connections.dirty.iter().any(has_pushes)
        {
            self.with_held_output(|held| held.hold_and_release());
        }
    }

    /// Lets `act` hold or release output, and then closes the clients whose output can never leave.
    pub(super) fn with_held_output(&mut self, act: impl FnOnce(&mut HeldOutput<'_>)) {
        let CoreServer { core, connections, waits, awaiting, .. } = self;
        let mut held = HeldOutput { core, connections, waits, awaiting, uncommitted: Vec::new() };
        act(&mut held);
        for (index, guard) in held.uncommitted {
            let is_new = matches!(self.core.clients[index as usize].closing, None | Some(CloseReason::AfterReply));
            self.core.stats.uncommitted_disconnections += u64::from(is_new);
            self.core.note_guard(guard, usize::from(is_new));
            self.departures().close(index, CloseReason::Killed);
        }
    }

    /// Announces that the writers of the awaited files must wake this core. Returns false if something is safe already.
    #[inline]
    pub(super) fn await_files(&self) -> bool {
        let mut awaited = self.awaiting.files.iter().copied().chain(commit::awaited_file(self));
        self.core.log.file_waiters().is_empty() && awaited.all(|lsn| self.core.log.positions().await_safe(lsn))
    }
}

impl HeldOutput<'_> {
    #[inline(never)]
    fn hold_and_release(&mut self) {
        let point = self.core.log.positions().commit_point();
        if self.core.log.is_sync_primary() {
            for place in 0..self.connections.dirty.len() {
                self.hold_new_output(self.connections.dirty[place], point);
            }
        } else if self.core.view.config.appendfsync != AppendFsync::Always
            && !self.core.view.replication.role.is_replica()
        {
            self.make_pushes_await_files();
        }
        for place in 0..self.core.log.file_waiters().len() {
            self.hold_new_output(self.core.log.file_waiters()[place], point);
        }
        self.core.log.clear_file_waiters();
        if self.awaiting.indexes.is_empty() {
            return;
        }
        self.release_output(point);
        if !self.awaiting.indexes.is_empty() {
            self.core.log.positions().await_commit_point();
            self.release_output(self.core.log.positions().commit_point());
        }
        if self.awaiting.indexes.is_empty() {
            self.core.stalls.set_commit_overdue(false);
        }
    }

    /// Makes the new output of listeners wait as a read of all keys would. Pushes do not wait for an fsync.
    fn make_pushes_await_files(&mut self) {
        let (core, mut unwritten) = (&mut *self.core, None);
        for &index in &self.connections.dirty {
            let listener =
                core.clients.get_mut(index as usize).filter(|client| gets_pushes(client) && !client.is_node());
            if let Some(client) = listener
                && self.connections.get(index).is_some_and(|own| !own.output.is_empty())
            {
                let condition = *unwritten.get_or_insert_with(|| core.log.condition_of_all_keys(&core.view));
                core.log.add_condition(index, &mut client.writes, condition);
            }
        }
    }

    fn hold_new_output(&mut self, index: u32, point: CommitPoint) {
        let (log, now_us) = (&self.core.log, self.core.time.clock.monotonic_us());
        let (Some(client), Some(connection)) =
            (self.core.clients.get_mut(index as usize), self.connections.get_mut(index))
        else {
            return;
        };
        let mut condition = client.writes.take_file_condition();
        if log.is_sync_primary() && !(client.is_node() || connection.output.is_empty()) {
            let output = NewOutput { has_pushes: gets_pushes(client), is_incomplete: !connection.pending.is_empty() };
            condition.commit = log.commit_for(&mut client.writes, output);
            if condition.commit > 0 && point.lacks_copies && client.writes.has_unanswered_write() {
                return self.close_uncommitted(index, Guard::UnknownOutcome);
            }
        }
        let file = condition.files.first_awaited(|lsn| log.positions().is_safe(lsn));
        let awaits_commit =
            condition.commit > 0 && (condition.commit > point.committed(now_us) || connection.has_held_output());
        if file.is_some() || awaits_commit {
            connection.hold_output(Mark { condition, since_us: now_us, received_bytes: client.traffic.received_bytes });
        } else {
            client.writes.note_released(&condition);
        }
        let Some(held) = connection.held.as_mut().filter(|held| held.is_waiting()) else {
            return self.waiting().end_for_release(index);
        };
        if !std::mem::replace(&mut held.is_listed, true) {
            self.awaiting.indexes.push(index);
            file.into_iter().for_each(|lsn| self.awaiting.await_file(lsn));
        }
        // The stream of a primary has its own limit for a slow disk.
        if held.is_full() && !client.is_upstream {
            let client = ClientRef { core: self.core.view.id, index, id: client.id };
            self.waiting().begin(client, Until::OutputIsReleased);
        }
    }

    fn release_output(&mut self, point: CommitPoint) {
        let now_us = self.core.time.clock.monotonic_us();
        let has_file_advanced = self.awaiting.files.iter().any(|lsn| self.core.log.positions().is_safe(*lsn));
        if !has_file_advanced && self.awaiting.judged.0 == point && now_us < self.awaiting.judged.1 + REVIEW_US {
            return;
        }
        self.awaiting.judged = (point, now_us);
        self.awaiting.files.clear();
        self.core.stalls.set_commit_overdue(false);
        let mut indexes = std::mem::take(&mut self.awaiting.indexes);
        indexes.retain(|index| self.release_output_of(*index, point));
        self.awaiting.indexes = indexes;
    }

    /// Returns whether output of the connection still waits.
    fn release_output_of(&mut self, index: u32, point: CommitPoint) -> bool {
        let now_us = self.core.time.clock.monotonic_us();
        let committed = point.committed(now_us);
        let connection = self.connections.get_mut(index).filter(|connection| !connection.is_shut);
        let Some(held) = connection.and_then(|connection| connection.held.as_mut()) else { return false };
        let client = &mut self.core.clients[index as usize];
        let waited_us = held.oldest().map_or(0, |mark| now_us.saturating_sub(mark.since_us));
        if held.awaits_commit() && waited_us > STALL_US {
            let counted_until_us = held.counted_until_us.replace(now_us);
            let delay_us = counted_until_us.map_or(waited_us, |until_us| now_us.saturating_sub(until_us));
            self.core.stats.guards.add(Guard::InSyncSet, counted_until_us.is_none().into(), delay_us, now_us);
        } else {
            held.counted_until_us = None;
        }
        let is_cut_off = !self.core.view.cluster.ok && waited_us / 1000 > self.core.view.config.cluster_node_timeout;
        if held.awaits_commit() && (is_cut_off || point.lacks_copies && client.writes.has_unanswered_write()) {
            self.close_uncommitted(index, Guard::UnknownOutcome);
            return false;
        }
        let mut has_released = false;
        while let Some(mark) = held.oldest().filter(|mark| mark.condition.commit <= committed) {
            if let Some(lsn) = mark.condition.files.first_awaited(|lsn| self.core.log.positions().is_safe(lsn)) {
                self.awaiting.await_file(lsn);
                break;
            }
            if mark.condition.commit > 0 {
                self.core.stats.commit_waits.record(now_us.saturating_sub(mark.since_us) * 1000);
                client.writes.note_released(&mark.condition);
            }
            let guard = if mark.condition.commit > 0 { Guard::InSyncSet } else { Guard::Disk };
            let waiter = ClientRef { core: self.core.view.id, index, id: client.id };
            self.core.observed.stall_watch.note_guard(guard, waiter, now_us.saturating_sub(mark.since_us));
            held.release_oldest();
            has_released = true;
        }
        held.is_listed = held.is_waiting();
        held.counted_until_us.take_if(|_| !held.is_listed);
        let (is_listed, is_full) = (held.is_listed, held.is_full());
        if held.awaits_commit() && !has_released && waited_us > STALL_US {
            self.core.stalls.set_commit_overdue(true);
        }
        if has_released {
            self.connections.mark_dirty(index);
            if !is_full {
                self.waiting().end_for_release(index);
            }
        }
        is_listed
    }

    /// This node no longer leads an in-sync set. Closes the clients that may get a reply or a push which is not true.
    pub(super) fn on_set_left(&mut self) {
        let positions = self.core.log.positions();
        let point = positions.commit_point();
        if self.core.view.cluster.sync == SyncRole::Off && point.committed(self.core.time.clock.monotonic_us()) > 0 {
            return;
        }
        // After a handover, all that has run is committed, and later requests wait at the gate.
        let is_handover = self.core.stalls.has(Guard::Handover) && point.number >= positions.last_replication_lsn();
        let is_doubtful = |client: &Client, connection: &Connection| {
            let is_administering = client.last_command.is_some_and(|spec| spec.flags.has(Flags::ADMIN));
            let has_data_requests = connection.pending.len() > usize::from(is_administering);
            let has_new_output = client.writes.has_unchecked_reply() && !connection.output.is_empty();
            connection.awaits_commit() || !is_handover && (has_data_requests || has_new_output || gets_pushes(client))
        };
        let clients = self.core.clients.iter().filter(|(_, client)| !client.is_node());
        let doubtful = clients
            .filter(|(index, client)| self.connections.get(*index as u32).is_some_and(|own| is_doubtful(client, own)));
        for index in doubtful.map(|(index, _)| index as u32).collect::<Vec<_>>() {
            self.close_uncommitted(index, Guard::UnknownOutcome);
        }
    }

    /// While the disk stalls, closes the clients that wait for it in vain: those that have gone, and on a hung disk those whose
    /// output is held.
    pub(super) fn close_stalled_clients(&mut self) {
        if self.core.stalls.disk_behind_us(&self.core.time.clock) < STALL_US && !self.core.view.disk.is_hung {
            return;
        }
        let (core, now_us) = (&*self.core, self.core.time.clock.monotonic_us());
        let has_gone =
            |index: u32| (core.view.facts.has_gone)(core.clients[index as usize].caller(core.view.id).descriptor);
        let at_gate = self.waits.line(Until::WritesHaveRoom).filter(|wait| wait.client.core == core.view.id);
        let mut stalled: Vec<u32> = at_gate.map(|wait| wait.client.index).filter(|index| has_gone(*index)).collect();
        for &index in &self.awaiting.indexes {
            // The commit point of an in-sync set waits for the disk too.
            if let Some(mark) = self.connections.get_mut(index).and_then(|own| own.held.as_mut()?.oldest())
                && now_us.saturating_sub(mark.since_us) >= STALL_US
                && !core.clients[index as usize].is_node()
                && (core.view.disk.is_hung || has_gone(index))
            {
                stalled.push(index);
            }
        }
        stalled.sort_unstable();
        stalled.dedup();
        stalled.into_iter().for_each(|index| self.close_uncommitted(index, Guard::StalledDisk));
    }

    /// Closes a client without any more output.
    fn close_uncommitted(&mut self, index: u32, guard: Guard) {
        let now_us = self.core.time.clock.monotonic_us();
        let Some(connection) = self.connections.get_mut(index).filter(|connection| !connection.is_shut) else { return };
        // Nothing leaves behind this, even if more replies come before the socket is shut down.
        connection.hold_output(Mark { condition: ReplyCondition::never(), since_us: now_us, received_bytes: 0 });
        self.uncommitted.push((index, guard));
    }

    #[inline]
    fn waiting(&mut self) -> Waiting<'_> {
        Waiting { core: self.core, connections: self.connections, waits: self.waits }
    }
}

/// Whether output that is no reply may be on its way to a client.
#[inline]
fn gets_pushes(client: &Client) -> bool {
    listens(client) || client.was_listening
}
