//! Takes back the unit of a script that is undone (`engine::scripting::attempt`).

use super::taps::TapMark;
use super::{Journal, OpenUnit};

/// The state of a journal between two units.
#[derive(Default)]
pub struct Savepoint {
    db: Option<u16>,
    /// The ends of the taps' output, which gets each command at once.
    taps: Vec<TapMark>,
}

impl Savepoint {
    /// Begins a transaction of the journal that [`Savepoint::roll_back`] can take back.
    ///
    /// # Panics
    /// A unit is open.
    pub(in crate::engine) fn set(&mut self, journal: &mut Journal) {
        assert!(!journal.has_open_unit(), "a savepoint is between two units");
        journal.begin_transaction();
        self.db = journal.db;
        self.taps.clear();
        self.taps.extend(journal.all_taps().map(|tap| tap.output.mark()));
    }

    /// Drops all that was recorded since. The taps must be the same as then.
    pub(in crate::engine) fn roll_back(&self, journal: &mut Journal) {
        journal.stream.drop_open_unit();
        (journal.unit, journal.db) = (OpenUnit::default(), self.db);
        journal.all_taps().zip(&self.taps).for_each(|(tap, mark)| tap.output.truncate_to(*mark));
    }
}
