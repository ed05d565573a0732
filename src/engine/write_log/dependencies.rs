//! Which LSN a reply depends on. The core of the keys decides that, and gives the LSN to the client's core no later than the
//! reply.
//!
//! | The reply is to | With append-only files it depends on | In sync mode it also depends on |
//! |---|---|---|
//! | A command that has recorded something | Its own batch | Its own batch |
//! | A write without effect | All that this core has recorded. With `always`, the last change of its slot | The open batch |
//! | A read | The last change of its slot. Without `always` it gives up on a slow disk, and on a replica it does not wait | The last change of its slot |
//! | A command that shows no data | Nothing | Nothing |
//!
//! A command that may use keys of any slot, such as a script, SORT or a scan, depends on the last change of all. Any reply about
//! a slot that is open for a migration waits for the file like a write.

use slab::Slab;

use super::WriteLog;
use super::client_writes::ClientLsn;
use super::journal::JournalReader;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::lsn::{FileLsn, Lsn};
use crate::base::slot::{Slot, key_slot};
use crate::cluster::view::SyncRole;
use crate::config::AppendFsync;
use crate::engine::call::{Call, Caller};
use crate::engine::client::Client;
use crate::engine::origin::{Check, Origin};
use crate::engine::spec::{Flags, Keys, RunKind, Trait};
use crate::engine::view::NodeView;

/// The keys that a reply tells about. Without a slot, they may be in any slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyScope {
    None,
    Read(Option<Slot>),
    /// The command may write. Its reply counts as an acknowledgement even if it has changed nothing.
    Write(Option<Slot>),
    /// A script that may write. It counts as a write if it has recorded something, and otherwise as a read.
    Script,
}

/// What a reply depends on that is complete only after its handlers have returned. It is taken before the request runs.
#[derive(Clone, Copy, Debug)]
pub struct ReplyScope {
    /// `Journal::recorded_bytes` before the request.
    start_bytes: u64,
    pub keys: KeyScope,
}

impl ReplyScope {
    /// The scope of a reply that depends on all that this core has recorded.
    pub const ANY_WRITE: ReplyScope = ReplyScope { start_bytes: 0, keys: KeyScope::Write(None) };

    /// The scope of the reply to a request about these keys that is about to run.
    #[inline]
    pub fn new(log: &WriteLog, keys: KeyScope) -> ReplyScope {
        ReplyScope { start_bytes: log.journal.recorded_bytes(), keys }
    }

    /// Whether anything has been recorded since.
    pub fn has_recorded(&self, log: &WriteLog) -> bool {
        log.journal.recorded_bytes() != self.start_bytes
    }
}

/// The parts of a core that give LSNs to clients.
pub struct Dependencies<'a> {
    pub(in crate::engine) log: &'a mut WriteLog,
    pub(in crate::engine) view: &'a NodeView,
    pub(in crate::engine) clients: &'a mut Slab<Client>,
    /// That of the running command.
    pub(in crate::engine) origin: Origin,
}

// ---- after each call -------------------------------------------------------------------------------------------------

impl Dependencies<'_> {
    /// Appends what a call has just recorded in the journal, and makes its reply wait for the file as far as it must. A call
    /// that `blocks` has shown nothing yet, and runs again.
    #[inline(always)]
    pub(in crate::engine) fn end_call(&mut self, call: &Call<'_>, blocks: bool) {
        let has_recorded = self.log.journal.take_has_recorded();
        if has_recorded {
            self.note_writer(call.caller.client);
            self.log.journal.close_unit();
        }
        let log = &*self.log;
        let is_covered = || log.batch.last_waiter == Some(call.caller.client.id);
        let is_free = || log.changed.last_of(None) <= log.known_safe && !acts_as_write(call);
        if log.journal.has_file() && (has_recorded || !(is_covered() || is_free())) && !blocks {
            self.note_call_for_file(call, has_recorded);
        }
    }

    #[inline(never)]
    fn note_call_for_file(&mut self, call: &Call<'_>, has_recorded: bool) {
        let origin = call.caller.origin;
        match () {
            // A script waits as a whole.
            () if origin.is_script() => {}
            () if origin.applies(Check::FileWait) && !self.view.hides_data() => {
                self.depend_on_file(call.caller.client, keys_of(call), has_recorded);
            }
            // A command of the primary has no reply, but reads and the next acknowledgement may wait for it.
            () if has_recorded && self.view.reads_await_disk() => _ = self.log.note_file_change(only_slot(call)),
            () if has_recorded => _ = self.log.open_file_batch(),
            () => {}
        }
    }

    /// Makes the reply to a call that has just run wait for the in-sync set, as far as it must (sync mode).
    pub(in crate::engine) fn note_call_for_set(&mut self, call: &Call<'_>) {
        let (spec, client) = (call.command.spec(), call.caller.client);
        if !call.caller.origin.applies(Check::ReplicaWait) || self.view.hides_data() {
            return;
        }
        // Functions are data too, and a script may show one without any call.
        let shows_functions = spec.runs_script() || spec.has(Trait::ShowsFunctions);
        let uses_other_keys = shows_functions
            || call.caller.origin.is_script()
            || spec.flags.has_any(Flags::SORTS.and(Flags::TOUCHES_ARBITRARY_KEYS));
        let slot = call.slot.filter(|_| !uses_other_keys);
        if spec.flags.has(Flags::WRITE) {
            // Also a write without effect tells something: it may have found a key that was evicted just now.
            self.note_write(client, slot);
            let lsn = Lsn { replication: self.log.sync.changed.last_of(None), file: 0 };
            self.give(ClientLsn { is_write: true, ..ClientLsn::new(client, lsn) });
        } else if spec.flags.has(Flags::READONLY) || shows_functions || matches!(spec.keys, Keys::SlotNumber(_)) {
            self.note_read(client, slot);
        }
    }

    /// Notes that a client has run a write command on this replica. The write is in no stream, so no copy counts for it.
    pub(in crate::engine) fn note_local_write(&mut self, client: ClientRef) {
        self.log.has_local_writes = true;
        self.give(ClientLsn::new(client, Lsn::UNKNOWN));
    }

    /// Notes that a script has run a write command. Like one that the client sends itself, that ends a loss of its writes
    /// even if nothing was recorded.
    pub(in crate::engine) fn note_writing_script(&mut self, caller: &Caller) {
        let counts = caller.origin.applies(Check::ReplicaWait) && !self.view.replication.role.is_replica();
        if caller.lsn == Lsn::UNKNOWN && counts {
            self.give(ClientLsn::new(caller.client, Lsn::NONE));
        }
    }
}

// ---- replies that are not made by one call ---------------------------------------------------------------------------

impl Dependencies<'_> {
    /// Gives a client the LSNs for the reply to a request that has ended. `lenders` are the cores whose keys it could use.
    pub fn end_request(&mut self, client: ClientRef, scope: ReplyScope, lenders: impl Iterator<Item = CoreId>) {
        let has_recorded = scope.has_recorded(self.log);
        // Its atomic record may have ended later than its handlers, in another batch.
        match scope.keys {
            _ if !has_recorded => {}
            KeyScope::Write(slot) => self.note_write(client, slot),
            KeyScope::Script => self.note_write(client, None),
            KeyScope::None | KeyScope::Read(_) => self.note_writer(client),
        }
        self.depend_on_file(client, scope.keys, has_recorded);
        if let Some(files) = &self.log.journal.ordering.lent_files {
            let written = files.written();
            self.depend_on_files_of(client, written, false);
            // The reply may also show earlier changes of the other lenders.
            let others = lenders.filter(|lender| !written.contains(*lender)).collect();
            self.depend_on_files_of(client, others, !self.view.reads_await_disk());
        }
    }

    /// Notes that a request of this client has recorded something for replicas or files, so that it gets the batch's LSN.
    #[inline(always)]
    pub fn note_writer(&mut self, client: ClientRef) {
        if self.log.batch.last_writer != Some(client.id) {
            self.give_batch_to(client);
        }
    }

    #[inline(never)]
    fn give_batch_to(&mut self, client: ClientRef) {
        self.log.batch.last_writer = Some(client.id);
        let view = self.view;
        if self.origin.applies(Check::ReplicaWait) && !view.hides_data() && !view.replication.role.is_replica() {
            let lsn = self.log.append(view);
            self.give(ClientLsn::new(client, lsn));
        }
    }

    /// Notes that a request of this client has changed keys of this slot, or of any.
    #[inline]
    pub fn note_write(&mut self, client: ClientRef, slot: Option<Slot>) {
        self.note_writer(client);
        self.log.note_change(slot);
    }

    /// Makes a reply that shows keys of this slot, or of any, wait for the in-sync set.
    pub fn note_read(&mut self, client: ClientRef, slot: Option<Slot>) {
        let log = &*self.log;
        if log.sync.is_on {
            let last =
                if slot.is_some() { log.sync.changed.last_of(slot) } else { log.positions.last_replication_lsn() };
            self.give(ClientLsn::new(client, Lsn { replication: last.max(Lsn::UNRECORDED), file: 0 }));
        }
    }

    /// Makes a reply that shows keys of all cores wait for the in-sync set and for the files.
    pub fn note_read_of_all_cores(&mut self, client: ClientRef) {
        self.note_read(client, None);
        self.depend_on_file(client, KeyScope::Read(None), false);
        if self.log.journal.is_for(JournalReader::File) && self.do_reads_wait() {
            let others = self.view.slot_cores().without(CoreSet::of(self.log.core));
            self.depend_on_files_of(client, others, !self.view.reads_await_disk());
        }
    }

    /// Makes the next output of a client wait until the file has what a reply about these keys tells.
    #[inline]
    pub fn depend_on_file(&mut self, client: ClientRef, keys: KeyScope, has_recorded: bool) {
        if !self.log.journal.is_for(JournalReader::File) {
            return;
        }
        let is_always = self.view.config.appendfsync == AppendFsync::Always;
        let keys = if keys == KeyScope::Script && !has_recorded { KeyScope::Read(None) } else { keys };
        let number = match keys {
            KeyScope::None if !has_recorded => return,
            KeyScope::Read(_) if !self.do_reads_wait() => return,
            // A read records only the removal of expired keys, which a start would repeat.
            KeyScope::Read(slot) => self.log.changed.last_of(slot),
            KeyScope::None | KeyScope::Script => self.log.note_file_change(None),
            KeyScope::Write(slot) if has_recorded => self.log.note_file_change(slot),
            KeyScope::Write(slot @ Some(_)) if is_always => self.log.changed.last_of(slot),
            KeyScope::Write(_) => self.lsn_of_all_records(),
        };
        let log = &mut *self.log;
        if number <= log.known_safe || log.batch.last_waiter == Some(client.id) {
            return;
        }
        let is_for_read = !is_always && matches!(keys, KeyScope::Read(_));
        if !is_for_read && number == log.batch.lsn.file {
            log.batch.last_waiter = Some(client.id);
            log.file.demand.waits_count += 1;
        }
        self.give(ClientLsn::for_file(client, FileLsn { core: self.log.core, number, is_for_read }));
        // The other files may still lack a part of a spanning record.
        if self.log.follow_spanning(self.view) {
            let number = self.log.last_spanning.lsn;
            for core in self.log.last_spanning.awaited {
                self.give(ClientLsn::for_file(client, FileLsn { core, number, is_for_read }));
            }
        }
    }

    /// Makes the next output to this node's primary wait until the files have what the cores have applied, unless the disk is
    /// slow. A member of an in-sync set acknowledges its files by itself.
    pub fn acknowledge_after_files(&mut self, primary: ClientRef) {
        if self.log.journal.is_for(JournalReader::File) && self.view.cluster.sync == SyncRole::Off {
            self.log.file.demand.acknowledged = self.log.positions.last_file_lsn();
            self.depend_on_files_of(primary, self.view.slot_cores(), true);
        }
    }

    /// Gives a client of this core an LSN, unless it has gone.
    #[inline]
    pub fn receive(&mut self, new: ClientLsn) {
        if let Some(own) = self.clients.get_mut(new.client.index as usize).filter(|own| own.id == new.client.id) {
            self.log.deliver(new, &mut own.writes);
        }
    }

    #[inline]
    fn give(&mut self, new: ClientLsn) {
        if new.client.core == self.log.core {
            return self.receive(new);
        }
        match self.log.outbox.lsns.last_mut() {
            Some(last) if last.can_join(&new) => last.join(new),
            _ => self.log.outbox.lsns.push(new),
        }
    }

    /// Makes the next output of a client wait for all batches that these cores have opened so far. With `is_for_read` it
    /// does not wait for a slow disk.
    fn depend_on_files_of(&mut self, client: ClientRef, cores: CoreSet, is_for_read: bool) {
        for core in cores {
            let number = self.log.positions.last_file_lsn();
            self.give(ClientLsn::for_file(client, FileLsn { core, number, is_for_read }));
        }
    }

    /// Whether reads wait for the file. A replica's primary has the data that it shows.
    #[inline]
    fn do_reads_wait(&self) -> bool {
        !self.view.replication.role.is_replica() || self.view.reads_await_disk()
    }

    /// The file LSN of a batch that ends behind all that this core has recorded. Keys that expire or are evicted open none.
    fn lsn_of_all_records(&mut self) -> u64 {
        let log = &mut *self.log;
        let (number, recorded_bytes) = log.last_ended;
        let is_covered = log.batch.lsn.file == 0 && recorded_bytes == log.journal.recorded_bytes();
        if is_covered { number } else { log.open_file_batch() }
    }
}

/// Whether the reply must wait like that to a write. Any reply about an open slot must: it may redirect the client to a
/// key that has just left. If this node came back from a crash with that key, it would hide what the other node has
/// acknowledged.
#[inline]
fn acts_as_write(call: &Call<'_>) -> bool {
    let spec = call.command.spec();
    spec.flags.has(Flags::WRITE) || spec.runs_script() && spec.may_write() || call.caller.is_slot_open
}

/// The keys that the reply to a call tells about.
#[inline(always)]
pub fn keys_of(call: &Call<'_>) -> KeyScope {
    let spec = call.command.spec();
    match () {
        () if call.caller.is_slot_open => KeyScope::Write(None),
        () if spec.runs_script() && spec.may_write() => KeyScope::Script,
        () if acts_as_write(call) => KeyScope::Write(only_slot(call)),
        () if spec.flags.has(Flags::READONLY) && !matches!(spec.run, RunKind::Anywhere) => {
            KeyScope::Read(only_slot(call))
        }
        // CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT.
        () if matches!(spec.keys, Keys::SlotNumber(_)) => KeyScope::Read(call.slot),
        () => KeyScope::None,
    }
}

/// The slot of all keys that a call can use, if it is known. Scripts, SORT and scans can use keys that are not their
/// arguments.
#[inline]
fn only_slot(call: &Call<'_>) -> Option<Slot> {
    let spec = call.command.spec();
    match spec.keys {
        _ if spec.runs_script() || spec.flags.has_any(Flags::SORTS.and(Flags::TOUCHES_ARBITRARY_KEYS)) => None,
        // With one core and without cluster mode, the gate computes no slot.
        Keys::At(at, _) => call.slot.or_else(|| call.args.get(at).map(key_slot)),
        _ => call.slot,
    }
}
