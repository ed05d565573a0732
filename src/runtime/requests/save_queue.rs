//! Snapshots that were asked for and have not begun (core 0).
//!
//! They begin in the order in which they were asked for: each when no other is under way, no slots are changing their core, no request runs at the barrier, and, on a
//! replica, every core has applied what has come from the primary. Nothing more is received from it until then.

use super::Requests;
use super::message::Message;
use super::snapshots::Waiting;
use crate::persistence::saving::SaveFor;

/// How long replicas, rewrites and DEBUG RELOAD wait for a slow script.
const PATIENCE_MS: u64 = 5000;

/// What a snapshot is for, and who waits for its end.
pub(super) type AskedSave = (SaveFor, Option<Waiting>);

impl Requests {
    /// Begins a snapshot as soon as it can begin. `commands::persistence` has it in its books already.
    pub(super) fn begin_save(&mut self, purpose: SaveFor, waiting: Option<Waiting>) {
        if self.ending.is_some() && !matches!(purpose, SaveFor::Shutdown(_)) {
            // The last one comes first.
            return self.decline_save(purpose, waiting);
        }
        self.asked_saves.push_back((purpose, waiting));
        self.begin_asked_save();
    }

    /// Begins the next snapshot if nothing is in its way.
    pub(super) fn begin_asked_save(&mut self) {
        if !self.is_save_next() || self.is_relocating() || self.core.pause.is_at_barrier {
            return;
        }
        self.save_waits_since_ms =
            self.is_held_up_by_script().then(|| self.save_waits_since_ms.unwrap_or(self.now_ms()));
        if self.waits_for_script() {
            return self.resume_if_caught_up();
        }
        if self.must_catch_up() {
            if self.ending.is_some() || self.core.busy_error_of_any().is_some() {
                // What a core has put off may wait for a script without end.
                self.send_to_others(|| Message::DoPutOff);
            }
            return;
        }
        if let Some((purpose, waiting)) = self.asked_saves.pop_front() {
            self.begin_save_now(purpose, waiting);
            self.go_on_receiving();
        }
    }

    /// A replica applies nothing on a core with a slow script.
    fn is_held_up_by_script(&self) -> bool {
        let is_busy = || self.core.replication.role.is_replica() && self.core.busy_error_of_any().is_some();
        self.ending.is_none() && !self.has_caught_up() && is_busy()
    }

    /// A snapshot waits until that core has caught up, and the stream goes on meanwhile. If others wait for the snapshot, this has a limit.
    /// Then the script sees what the primary has changed.
    fn waits_for_script(&self) -> bool {
        let may_wait = matches!(self.asked_saves.front(), Some((SaveFor::Background | SaveFor::Foreground, _)));
        let since_ms = self.save_waits_since_ms.filter(|_| self.is_held_up_by_script());
        since_ms.is_some_and(|since_ms| may_wait || self.now_ms() - since_ms < PATIENCE_MS)
    }

    /// Whether nothing is received from the primary until the next snapshot has begun.
    pub(super) fn holds_stream_for_save(&self) -> bool {
        self.is_save_next() && !self.waits_for_script()
    }

    /// Whether a snapshot is to begin that waits for no other.
    #[inline]
    pub(super) fn is_save_next(&self) -> bool {
        !self.asked_saves.is_empty() && self.save.is_none()
    }

    /// Whether one can begin at once.
    pub(super) fn is_asked_save_due(&self) -> bool {
        self.is_save_next() && self.has_caught_up() && !self.is_relocating()
    }

    /// Whether SAVE is not answered yet.
    pub(super) fn has_save_in_foreground(&self) -> bool {
        let is_asked = self.asked_saves.iter().any(|(purpose, _)| *purpose == SaveFor::Foreground);
        is_asked || self.is_saving_for(SaveFor::Foreground)
    }

    /// Takes those back that are for such a purpose.
    pub(super) fn take_saves_back(&mut self, is_meant: impl Fn(SaveFor) -> bool) {
        let asked = std::mem::take(&mut self.asked_saves).into_iter();
        let (back, kept): (Vec<AskedSave>, _) = asked.partition(|(purpose, _)| is_meant(*purpose));
        self.asked_saves = kept.into();
        if back.is_empty() {
            return;
        }
        back.into_iter().for_each(|(purpose, waiting)| self.decline_save(purpose, waiting));
        if !self.is_save_next() {
            self.go_on_receiving();
        }
    }

    pub(super) fn decline_save(&mut self, purpose: SaveFor, waiting: Option<Waiting>) {
        let now_s = self.core.clock.unix().seconds();
        self.core.node().persistence.saving.end(purpose, None, now_s);
        if let Some((target, reply)) = waiting {
            self.answer_saved(false, target, reply);
        }
    }
}
