//! The LSNs that a connection has got, and the condition that they put on its next output.

use super::WriteLog;
use crate::base::client_ref::ClientRef;
use crate::base::lsn::{FileCondition, FileLsn, Lsn, ReplyCondition};
use crate::engine::spec::Flags;
use crate::engine::view::NodeView;

/// An LSN on its way to the core of its client.
#[derive(Clone, Copy, Debug)]
pub struct ClientLsn {
    pub client: ClientRef,
    /// What covers its writes, or in sync mode what it has read.
    pub(super) lsn: Option<Lsn>,
    /// It is for a write command on the primary of an in-sync set.
    pub(super) is_write: bool,
    /// What its output must wait for.
    pub(super) file: Option<FileLsn>,
}

impl ClientLsn {
    pub(super) fn new(client: ClientRef, lsn: Lsn) -> ClientLsn {
        ClientLsn { client, lsn: Some(lsn), is_write: false, file: None }
    }

    pub(super) fn for_file(client: ClientRef, lsn: FileLsn) -> ClientLsn {
        ClientLsn { client, lsn: None, is_write: false, file: Some(lsn) }
    }

    /// Whether one value can stand for this one and a `later` one.
    pub(super) fn can_join(&self, later: &ClientLsn) -> bool {
        self.client == later.client
            && self.lsn != Some(Lsn::UNKNOWN)
            && self.file.zip(later.file).is_none_or(|(one, other)| one.core == other.core)
    }

    pub(super) fn join(&mut self, later: ClientLsn) {
        self.lsn = self.lsn.into_iter().chain(later.lsn).reduce(Lsn::and);
        self.file = self.file.into_iter().chain(later.file).reduce(FileLsn::and);
        self.is_write |= later.is_write;
    }
}

/// What a connection has written.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClientWrites {
    /// The flags of all commands that it has sent since its writes were last lost. A write command gets no LSN if it has
    /// no effect, or while the journal is off.
    sent: Flags,
    /// [`Lsn::UNKNOWN`] from a loss until the next LSN.
    lsn: Lsn,
    /// An LSN has come for a reply that has not been checked against the commit point.
    is_unchecked: bool,
    /// The highest replication LSN under which output of the connection has left.
    released: u64,
    /// The replication LSN of its last write command under an in-sync set.
    last_write: u64,
    /// What its new output, and all later output, must wait for.
    files: FileCondition,
}

impl ClientWrites {
    /// Notes that the connection has sent a command with these flags.
    #[inline]
    pub fn note_command(&mut self, flags: Flags) {
        self.sent = self.sent.and(flags);
    }

    /// Notes that output has left which had this condition.
    #[inline]
    pub fn note_released(&mut self, condition: &ReplyCondition) {
        self.released = self.released.max(condition.commit);
    }

    /// Notes that the writes so far may be lost. No copy counts for the connection until it writes again.
    pub fn forget(&mut self) {
        if self.lsn() != Lsn::NONE {
            self.add(Lsn::UNKNOWN);
        }
    }

    /// The LSN that covers all requests of the connection that have run.
    #[inline]
    pub fn lsn(&self) -> Lsn {
        let unrecorded = Lsn { replication: Lsn::UNRECORDED, file: Lsn::UNRECORDED };
        match self.lsn {
            Lsn::UNKNOWN if self.sent.has(Flags::WRITE) => unrecorded,
            Lsn::NONE if !self.sent.has_any(Flags::REPLICATES) => Lsn::NONE,
            lsn => lsn.and(unrecorded),
        }
    }

    /// Takes what the files demand of the connection's new output.
    #[inline]
    pub fn take_file_condition(&mut self) -> ReplyCondition {
        ReplyCondition { commit: 0, files: std::mem::take(&mut self.files) }
    }

    /// Whether its new output must wait for a file.
    #[inline]
    pub fn awaits_file(&self) -> bool {
        !self.files.is_empty()
    }

    /// Whether it has a reply, or will get one, that has not been checked against the commit point.
    pub fn has_unchecked_reply(&self) -> bool {
        self.is_unchecked
    }

    /// Whether the connection has run a write command under an in-sync set, and no reply to that has left.
    pub fn has_unanswered_write(&self) -> bool {
        self.last_write > self.released
    }

    #[inline]
    fn add(&mut self, lsn: Lsn) {
        if lsn == Lsn::UNKNOWN {
            self.sent = Flags::MAY_REPLICATE;
        }
        self.lsn = if self.lsn == Lsn::UNKNOWN { lsn } else { self.lsn.and(lsn) };
    }
}

/// The output that a loop iteration has made for a connection.
#[derive(Clone, Copy)]
pub struct NewOutput {
    /// It may contain pushes, which have no LSN and so depend on all writes so far.
    pub has_pushes: bool,
    /// Further replies are due. Their LSNs may have come already.
    pub is_incomplete: bool,
}

impl WriteLog {
    /// Gives an LSN to a client of this core, whose writes these are.
    #[inline]
    pub(super) fn deliver(&mut self, new: ClientLsn, writes: &mut ClientWrites) {
        if let Some(lsn) = new.file {
            if writes.files.is_empty() {
                self.outbox.file_waiters.push(new.client.index);
            }
            writes.files.add(lsn);
        }
        if let Some(lsn) = new.lsn {
            writes.add(lsn);
            writes.is_unchecked = true;
            if new.is_write {
                writes.last_write = writes.last_write.max(lsn.replication);
            }
        }
    }

    /// Takes over a client from another core, whose loop iteration may not have ended since the client's last reply.
    pub fn adopt_client(&mut self, index: u32, writes: &ClientWrites) {
        if writes.awaits_file() {
            self.outbox.file_waiters.push(index);
        }
    }

    /// The condition of a read of all keys of the node. It does not wait for a slow disk.
    pub fn condition_of_all_keys(&self, view: &NodeView) -> FileCondition {
        let mut condition = FileCondition::for_reads(view.slot_cores(), self.positions.last_file_lsn());
        condition.first_awaited(|lsn| self.positions.is_safe(lsn));
        condition
    }

    /// Makes the new output of the client with this index wait for `condition` too.
    pub fn add_condition(&mut self, index: u32, writes: &mut ClientWrites, condition: FileCondition) {
        if !condition.is_empty() {
            writes.files.extend(condition);
            self.outbox.file_waiters.push(index);
        }
    }

    /// The indexes of the clients whose new output must wait for a file, until [`WriteLog::clear_file_waiters`].
    #[inline]
    pub fn file_waiters(&self) -> &[u32] {
        &self.outbox.file_waiters
    }

    /// Notes that the conditions of all file waiters have been taken.
    #[inline]
    pub fn clear_file_waiters(&mut self) {
        self.outbox.file_waiters.clear();
    }

    /// The replication LSN that must be committed before the new output of a connection leaves, or 0 (sync mode).
    pub fn commit_for(&self, writes: &mut ClientWrites, output: NewOutput) -> u64 {
        if !(writes.is_unchecked || output.has_pushes) {
            return 0;
        }
        writes.is_unchecked = output.is_incomplete;
        match writes.lsn().replication {
            own if output.has_pushes || own == u64::MAX => self.positions.last_replication_lsn(),
            own => own.max(Lsn::UNRECORDED),
        }
    }
}
