//! What a reply depends on with append-only files: a batch of writes (`stamps`) that must be *safe* first. That is, it must be
//! in the kernel, or with `appendfsync always` on the disk.
//!
//! ```text
//! the core of the keys     gives the client the batch of its write, or of the last write to the slot that it reads
//! the writer of the file   enters on the board which batches are safe (`runtime::features::aof::receipts`)
//! the client's core        holds the output until the board has that batch (`runtime::server::held_output`)
//! ```

use super::core::Core;
use super::execute::Call;
use super::journal::JournalReader;
use super::origin::Check;
use super::spanning_units::{self, LastUnit};
use super::spec::{Flags, Keys, Run};
use super::stamps::ClientStamp;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreSet;
use crate::base::slot::{Slot, key_slot};
use crate::base::stamp::FileBatch;
use crate::cluster::view::SyncRole;
use crate::config::AppendFsync;
use crate::persistence::aof::changed_slots::{ChangedSlots, KeyScope};

/// One core's batches for the files.
#[derive(Default)]
pub struct FileChanges {
    /// The number of the last batch that has changed each slot.
    changed: ChangedSlots,
    /// The batches up to this number are known to be safe.
    safe: u64,
    /// The number of the last batch that has ended, and `Journal::recorded_bytes` at its end.
    pub(super) last_ended: (u64, u64),
    /// The id of the last client that was made to wait until the open batch is safe. It needs no other batch of this core.
    pub(super) last_waiter: Option<u64>,
    /// How often a client was made to wait like that.
    pub waits_count: u64,
    /// On a replica's core 0: the last number of any core that an acknowledgement waits for.
    pub acknowledged: u64,
    pub(super) last_unit: LastUnit,
}

impl FileChanges {
    /// Whether a reply that shows keys of this core may have to wait for its file.
    #[inline]
    pub fn has_unsafe_changes(&self) -> bool {
        self.changed.position_of(None) > self.safe
    }
}

impl Core {
    /// The memory that this core has for its journal and its file, without what the log counts of that.
    pub fn recording_bytes(&self) -> u64 {
        let in_log_bytes = self.node.as_ref().map_or(0, |node| node.replication.log.journal_bytes());
        // Large values are not copied into the journal's buffers, but the writer keeps them allocated.
        self.journal.buffer_bytes().max(self.append_figures.journal_bytes).saturating_sub(in_log_bytes as u64)
            + (self.append_figures.memory_bytes - self.append_figures.journal_bytes)
            + self.stamps.files.changed.memory_bytes() as u64
    }

    /// Makes the reply to a call that has just run wait for the file, as far as it must.
    #[inline]
    pub(super) fn note_file_dependency(&mut self, call: &Call<'_>, has_recorded: bool) {
        let files = &self.stamps.files;
        let is_free = || !files.has_unsafe_changes() && !acts_as_write(call);
        if has_recorded || !(files.last_waiter == Some(call.caller.client.id) || is_free()) {
            self.note_call_for_file(call, has_recorded);
        }
    }

    #[inline(never)]
    fn note_call_for_file(&mut self, call: &Call<'_>, has_recorded: bool) {
        match () {
            // A call that blocks runs again, and a script waits as a whole.
            () if self.running.wait.is_some() || call.caller.origin.is_script() => {}
            () if call.caller.origin.applies(Check::FileWait) && !self.view.hides_data() => {
                self.depend_on_file(call.caller.client, keys_of(call), has_recorded)
            }
            // A command of the primary has no reply, but reads and the next acknowledgement may wait for it.
            () if has_recorded && self.view.reads_await_disk() => _ = self.note_file_change(only_slot(call)),
            () if has_recorded => _ = self.open_file_batch(),
            () => {}
        }
    }

    /// Makes the next output to this node's primary wait until the files have what the cores have applied, unless the disk is
    /// slow. A member of an in-sync set acknowledges its files by itself.
    pub fn acknowledge_after_files(&mut self, primary: ClientRef) {
        if self.journal.is_for(JournalReader::File) && self.view.cluster.sync == SyncRole::Off {
            self.stamps.files.acknowledged = self.stamps.board.last_for_file();
            self.depend_on_files_of(primary, self.view.slot_cores(), true);
        }
    }

    /// Makes the next output of a client wait until the file has what a reply about these keys tells.
    #[inline]
    pub fn depend_on_file(&mut self, client: ClientRef, keys: KeyScope, has_recorded: bool) {
        if !self.journal.is_for(JournalReader::File) {
            return;
        }
        let is_always = self.view.config.appendfsync == AppendFsync::Always;
        let number = match keys {
            KeyScope::None if !has_recorded => return,
            KeyScope::Script if !has_recorded => return self.depend_on_file(client, KeyScope::Read(None), false),
            // A replica's primary has the data that it shows.
            KeyScope::Read(_) if self.view.replication.role.is_replica() && !self.view.reads_await_disk() => return,
            // A read records only the removal of expired keys, which a start would repeat.
            KeyScope::Read(slot) => self.stamps.files.changed.position_of(slot),
            KeyScope::None | KeyScope::Script => self.note_file_change(None),
            KeyScope::Write(slot) if has_recorded => self.note_file_change(slot),
            KeyScope::Write(slot @ Some(_)) if is_always => self.stamps.files.changed.position_of(slot),
            KeyScope::Write(_) => self.batch_of_all_records(),
        };
        if number > self.stamps.files.safe && self.stamps.files.last_waiter != Some(client.id) {
            let is_for_read = !is_always && matches!(keys, KeyScope::Read(_));
            if !is_for_read && number == self.stamps.open_for_file() {
                self.stamps.files.last_waiter = Some(client.id);
                self.stamps.files.waits_count += 1;
            }
            self.give(ClientStamp::for_file(client, FileBatch { core: self.id, number, is_for_read }));
            spanning_units::add_waits(self, client, is_for_read);
        }
    }

    /// Makes the next output of a client wait for all batches that these cores have opened so far. With `is_for_read` it
    /// does not wait for a slow disk.
    pub fn depend_on_files_of(&mut self, client: ClientRef, cores: CoreSet, is_for_read: bool) {
        for core in cores {
            let number = self.stamps.board.last_for_file();
            self.give(ClientStamp::for_file(client, FileBatch { core, number, is_for_read }));
        }
    }

    /// Notes that keys of this slot, or of any, have changed, so that later reads of them wait. Returns the number of the
    /// batch, or 0 without a file.
    #[inline]
    pub fn note_file_change(&mut self, slot: Option<Slot>) -> u64 {
        let number = self.open_file_batch();
        if number != 0 {
            self.stamps.files.changed.note(slot, number);
        }
        number
    }

    /// The number of a batch that ends behind all that this core has recorded. Keys that expire or are evicted open none.
    fn batch_of_all_records(&mut self) -> u64 {
        let (number, recorded_bytes) = self.stamps.files.last_ended;
        let is_covered = self.stamps.open_for_file() == 0 && recorded_bytes == self.journal.recorded_bytes();
        if is_covered { number } else { self.open_file_batch() }
    }

    /// Reads from the board how many of this core's batches are safe, so that replies need not wait for those.
    #[inline]
    pub fn follow_safe_batches(&mut self) {
        if self.stamps.files.safe < self.stamps.files.last_ended.0 && !spanning_units::follow(self) {
            self.stamps.files.safe = self.stamps.board.last_safe(self.id);
        }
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
#[inline]
pub fn keys_of(call: &Call<'_>) -> KeyScope {
    let spec = call.command.spec();
    match () {
        () if call.caller.is_slot_open => KeyScope::Write(None),
        () if spec.runs_script() && spec.may_write() => KeyScope::Script,
        () if acts_as_write(call) => KeyScope::Write(only_slot(call)),
        () if spec.flags.has(Flags::READONLY) && !matches!(spec.run, Run::Anywhere(_)) => {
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
