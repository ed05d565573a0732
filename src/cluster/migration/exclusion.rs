//! Which orders of an operator must wait until a migration of whole slots is over.
//!
//! A job relies on two things. Every write to its slots runs on the source, which passes it on. And only the job changes who
//! owns them: the source holds writes until it knows the outcome, and the target drops its keys if the job fails.
//!
//! | Order | What it would do to a job | Refused |
//! |---|---|---|
//! | SETSLOT MIGRATING, IMPORTING | Send writes to a node that the job knows nothing of | On both ends, for any slot |
//! | SETSLOT NODE, STABLE; ADDSLOTS, DELSLOTS, FLUSHSLOTS | End the source's hold, or make the target serve half of the keys | On both ends, for the job's slots |
//! | FORGET of the target | Make the source take back slots that the target serves already | On a source that has granted them (`machine::ownership::grants`) |
//!
//! No job begins on a node that has an open slot, so a node moves slots in one way at a time, as in Valkey. RESET and
//! REPLICATE need no rule: they are refused where there are keys to lose, and otherwise end the job (`review`).

use super::{Job, Jobs};
use crate::base::slot::SlotSet;

impl Jobs {
    /// A job that must end before an order changes these slots. An import counts until it has dropped its keys.
    pub fn moving_any_of(&self, slots: &SlotSet) -> Option<&Job> {
        self.iter().find(|job| !job.state.is_over() && job.slots.overlaps(slots))
    }

    /// A job that must end before any slot of this node is opened for a key-by-key move.
    pub fn excluding_key_moves(&self) -> Option<&Job> {
        self.under_way().find(|job| !job.is_only_known())
    }
}
