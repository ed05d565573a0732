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

impl Journal {
    /// Begins a transaction that [`Journal::roll_back`] can take back, and stores what that needs in `savepoint`.
    ///
    /// # Panics
    /// A unit is open.
    pub(in crate::engine) fn set_savepoint(&mut self, savepoint: &mut Savepoint) {
        assert!(!self.has_open_unit(), "a savepoint is between two units");
        self.begin_transaction();
        savepoint.db = self.db;
        savepoint.taps.clear();
        savepoint.taps.extend(self.all_taps().map(|tap| tap.output.mark()));
    }

    /// Drops all that was recorded since the savepoint. The taps must be the same as then.
    pub(in crate::engine) fn roll_back(&mut self, savepoint: &Savepoint) {
        self.stream.drop_open_unit();
        self.unit = OpenUnit::default();
        self.db = savepoint.db;
        self.all_taps().zip(&savepoint.taps).for_each(|(tap, mark)| tap.output.truncate_to(*mark));
    }
}
