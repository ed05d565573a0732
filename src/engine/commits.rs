//! What a reply depends on in `replication-mode sync`: a batch of writes (`stamps`) that must be *committed* first.
//!
//! ```text
//! the core of the keys   gives the client the stamp of its write, or of the last write to the slot that it reads
//! core 0                 enters on the board which batches all members have (`replication::machine::commit`)
//! the client's core      holds the output until the board has that stamp, and a lease (`runtime::server::held_output`)
//! ```

use super::core::Core;
use super::execute::Call;
use super::origin::Check;
use super::spec::{Flags, Keys, Trait};
use super::stamps::ClientStamp;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::base::stamp::Stamp;
use crate::cluster::view::SyncRole;
use crate::persistence::aof::changed_slots::ChangedSlots;

/// One core's part.
#[derive(Default)]
pub struct Commits {
    /// This node is the primary of an in-sync set.
    pub is_on: bool,
    /// Counts how often it has become that.
    pub term: u64,
    /// The number of the last batch that has changed each slot.
    changed: ChangedSlots,
    /// Output of this core has waited for long.
    pub is_stalled: bool,
}

impl Core {
    /// Gives the caller the stamp that the reply to this call must wait for.
    pub(super) fn note_dependency(&mut self, call: &Call<'_>) {
        // A call that blocks has shown nothing yet, and runs again.
        if !call.caller.origin.applies(Check::ReplicaWait) || self.view.hides_data() || self.running.wait.is_some() {
            return;
        }
        let (spec, client) = (call.command.spec(), call.caller.client);
        // Functions are data too, and a script may show one without any call.
        let shows_functions = spec.runs_script() || spec.has(Trait::ShowsFunctions);
        let uses_other_keys = shows_functions
            || call.caller.origin.is_script()
            || spec.flags.has_any(Flags::SORTS.and(Flags::TOUCHES_ARBITRARY_KEYS));
        let slot = call.slot.filter(|_| !uses_other_keys);
        if spec.flags.has(Flags::WRITE) {
            // Also a write without effect tells something: it may have found a key that was evicted just now.
            self.note_write(client, slot);
            let log = self.commits.changed.position_of(None);
            self.give(ClientStamp { is_write: true, ..ClientStamp::new(client, Stamp { log, file: 0 }) });
        } else if spec.flags.has(Flags::READONLY) || shows_functions || matches!(spec.keys, Keys::SlotNumber(_)) {
            self.note_read(client, slot);
        }
    }

    /// Notes that a reply to this client shows keys of this slot, or of any.
    pub(super) fn note_read(&mut self, client: ClientRef, slot: Option<Slot>) {
        if self.commits.is_on {
            let log = slot.map_or_else(|| self.stamps.board.last_for_log(), |_| self.commits.changed.position_of(slot));
            self.give_stamp(client, Stamp { log: log.max(Stamp::UNRECORDED), file: 0 });
        }
    }

    /// Notes that a request of this client has changed keys of this slot, or of any.
    #[inline]
    pub fn note_write(&mut self, client: ClientRef, slot: Option<Slot>) {
        self.note_writer(client);
        self.note_change(slot);
    }

    /// Notes that keys of this slot, or of any, have changed, so that later reads of them wait.
    #[inline]
    pub fn note_change(&mut self, slot: Option<Slot>) {
        if self.commits.is_on {
            // `depend_on_all_keys` may have noted a later number than that of the open batch.
            let number = self.open_batch().max(self.commits.changed.position_of(None));
            self.commits.changed.note(slot, number);
        }
    }

    /// Notes that this core has got keys from another one.
    pub fn note_new_keys(&mut self) {
        if self.commits.is_on {
            self.depend_on_all_keys();
        }
    }

    /// Makes all later replies about this core's keys wait for everything that it has now. Returns that batch's number.
    pub fn depend_on_all_keys(&mut self) -> u64 {
        let number = self.open_batch();
        // Another core may have changed these keys under a later number.
        self.commits.changed.note(None, self.stamps.board.last_for_log());
        number
    }

    /// Begins or ends to note dependencies, as the view of the cluster says.
    pub fn follow_sync_role(&mut self) {
        let is_on = self.view.cluster.sync == SyncRole::Primary;
        if std::mem::replace(&mut self.commits.is_on, is_on) == is_on {
            return;
        }
        self.follow_call_notes();
        self.commits.term += u64::from(is_on);
        if is_on && self.id == CoreId::FIRST {
            // Core 0 is the first to apply a view. The lease of an earlier term must not count in this one.
            self.stamps.board.limit_lease(0);
        }
    }

    /// Sets whether each call needs [`Core::note_dependency`], or is a local write of a replica.
    pub fn follow_call_notes(&mut self) {
        self.stamps.notes_calls = self.commits.is_on || self.view.replication.role.is_replica();
    }
}
