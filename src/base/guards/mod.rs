//! Guards: everything by which the node delays, refuses, closes or discards where Redis would serve.
//!
//! A guard acts on a real shortage and on its cause, never blocks the remedy, ends by itself, and is silent in ordinary life.
//! Its condition stays with the code that sees the shortage. If it holds writers, that code reports it to `engine::stalls`.
//! A new one needs a row in `table` and in the manual, one line that counts it, and two tests that `tests/structure` looks
//! for: it acts on its disaster (`assert_acted`), and is silent under the nearest ordinary load (`assert_silent`).
//!
//! | It | Is counted by |
//! |---|---|
//! | Refuses with an error of its own | A row of [`ERRORS`] |
//! | Refuses otherwise, closes or discards | `Core::note_guard` |
//! | Makes a client wait | The guard of its `Until`, in `runtime::server::guards`, once the wait holds a request |
//! | Holds work that asks again and again | [`GuardCounts::note_poll`] |
//!
//! States in which the whole node serves nothing are no guards, but reasons of its `verdict`.

mod counts;
mod table;

use std::fmt;

pub use counts::{Delays, GuardCount, GuardCounts};
pub use table::{ERRORS, Guard, Row};

/// What a guard does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Delays,
    Refuses,
    Closes,
    Discards,
}

impl Effect {
    pub const fn name(self) -> &'static str {
        match self {
            Effect::Delays => "delays",
            Effect::Refuses => "refuses",
            Effect::Closes => "closes",
            Effect::Discards => "discards",
        }
    }
}

/// A load that calls for some guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Pipelines that write as fast as the node takes them.
    BulkWrites,
    /// The same into a search index.
    Import,
    /// Values, requests or replies of many megabytes.
    LargeValues,
    Backup,
    NewReplica,
    Failover,
    Migration,
}

impl Load {
    pub const fn name(self) -> &'static str {
        match self {
            Load::BulkWrites => "bulk_writes",
            Load::Import => "import",
            Load::LargeValues => "large_values",
            Load::Backup => "backup",
            Load::NewReplica => "new_replica",
            Load::Failover => "failover",
            Load::Migration => "migration",
        }
    }
}

impl Guard {
    pub const COUNT: usize = Guard::ALL.len();

    pub const fn row(self) -> &'static Row {
        &table::ROWS[self as usize]
    }

    /// The guard with this name in INFO.
    pub fn named(name: &str) -> Option<Guard> {
        Guard::ALL.iter().copied().find(|guard| guard.row().name == name)
    }
}

const _: () = assert!(Guard::COUNT <= u64::BITS as usize);

/// A set of guards. It prints as their names with commas between them, or as `none`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GuardSet(u64);

impl GuardSet {
    pub const NONE: GuardSet = GuardSet(0);

    pub const fn with(self, guard: Guard) -> GuardSet {
        GuardSet(self.0 | 1 << guard as u32)
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    #[inline]
    pub fn has_any(self, others: GuardSet) -> bool {
        self.0 & others.0 != 0
    }

    #[inline]
    pub fn has(self, guard: Guard) -> bool {
        self.has_any(GuardSet::NONE.with(guard))
    }

    #[inline]
    pub fn set(&mut self, guard: Guard, is_in: bool) {
        self.0 = self.0 & !(1 << guard as u32) | u64::from(is_in) << guard as u32;
    }

    /// The guards that are in both sets.
    #[inline]
    pub fn common(self, others: GuardSet) -> GuardSet {
        GuardSet(self.0 & others.0)
    }

    pub fn extend(&mut self, others: GuardSet) {
        self.0 |= others.0;
    }

    /// In the order of the table.
    pub fn iter(mut self) -> impl Iterator<Item = Guard> {
        std::iter::from_fn(move || {
            let guard = *Guard::ALL.get(self.0.trailing_zeros() as usize)?;
            self.0 &= self.0 - 1;
            Some(guard)
        })
    }
}

impl fmt::Display for GuardSet {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = self.iter().map(|guard| guard.row().name);
        out.write_str(names.next().unwrap_or("none"))?;
        names.try_for_each(|name| write!(out, ",{name}"))
    }
}
