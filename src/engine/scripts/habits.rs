//! Which scripts skip their `attempt`, because it usually fails. A habit only saves time: either way gives the same result.
//!
//! A new script is attempted. If most of its attempts fail, all cores send it to core 0 at once, where one loan serves a whole
//! pipeline. If most of these calls keep to their slot, it is attempted again.

use super::Scripting;
use crate::script::Digest;

/// A script gets all keys when its failed attempts on one core outnumber the others by this much.
const FAILURES_MAX: u8 = 32;
/// It is attempted again when its needless loans outnumber the needed ones by this much.
const NEEDLESS_LOANS_MAX: u8 = 8;

/// What one core knows about the recent calls of a script.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Habit {
    /// The gate gives the script all keys.
    pub needs_all_keys: bool,
    failures_count: u8,
    needless_loans_count: u8,
}

/// How a call of a script has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum Ending {
    Committed,
    Undone,
    /// It was undone after it had taken much time or memory, which wastes more than a loan costs.
    Costly,
    /// It had all keys, and an attempt would have failed.
    NeededLoan,
    NeedlessLoan,
}

impl Habit {
    /// Counts a call. Returns the value that all cores should give `needs_all_keys` now, if the calls speak for one.
    fn count(&mut self, ending: Ending) -> Option<bool> {
        match ending {
            Ending::Committed => self.failures_count = self.failures_count.saturating_sub(1),
            Ending::Undone => self.failures_count += 1,
            Ending::Costly => self.failures_count = FAILURES_MAX,
            Ending::NeededLoan => self.needless_loans_count = self.needless_loans_count.saturating_sub(1),
            Ending::NeedlessLoan => self.needless_loans_count += 1,
        }
        let needs_all_keys = self.failures_count == FAILURES_MAX;
        // This does not depend on the old value, so cores that disagree about it come to agree.
        (needs_all_keys || self.needless_loans_count == NEEDLESS_LOANS_MAX).then(|| {
            *self = Habit { needs_all_keys, ..Habit::default() };
            needs_all_keys
        })
    }
}

impl Scripting {
    /// Takes over the habit that any core has found, if this core still has the script.
    pub fn set_habit(&mut self, digest: Digest, needs_all_keys: bool) {
        if let Some(profile) = self.cache.profile_mut(digest) {
            profile.habit = Habit { needs_all_keys, ..Habit::default() };
        }
    }

    /// Counts how a call of a script has ended. Returns whether it needs all keys from now on, if its habit changes.
    pub(in crate::engine) fn count_ending(&mut self, digest: Digest, ending: Ending) -> Option<bool> {
        self.cache.profile_mut(digest)?.habit.count(ending)
    }
}

#[cfg(test)]
mod tests {
    use super::Ending::{Committed, Costly, NeededLoan, NeedlessLoan, Undone};
    use super::*;

    /// The first change of a new habit in 1,000 calls that repeat these endings: its call, counted from 1, and its value.
    fn first_change(endings: &[Ending]) -> Option<(usize, bool)> {
        let mut habit = Habit::default();
        (1..=1000).zip(endings.iter().cycle()).find_map(|(number, ending)| Some((number, habit.count(*ending)?)))
    }

    #[test]
    fn a_habit_changes_only_if_most_calls_speak_against_it() {
        assert_eq!(first_change(&[Undone, NeededLoan]), Some((63, true)));
        assert_eq!(first_change(&[Undone, NeededLoan, Committed]), None);
        assert_eq!(first_change(&[Committed, Costly]), Some((2, true)));
        assert_eq!(first_change(&[NeedlessLoan]), Some((8, false)));
        assert_eq!(first_change(&[NeedlessLoan, NeededLoan]), None);
    }
}
