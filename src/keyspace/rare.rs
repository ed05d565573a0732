//! Counts the values that most nodes have none of, and that some work must know about: hashes with expiring fields, and
//! values of each module type.

use super::ValueKind;
use super::entry::EntryRef;
use super::modules::time_series::IndexChange;
use super::modules::{ModuleKind, ModuleKinds};

const CLASSES_COUNT: usize = 1 + ModuleKind::ALL.len();

/// A class of rare values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Class(usize);

impl Class {
    pub const EXPIRING_HASH: Class = Class(0);
    pub const TIME_SERIES: Class = Class::of_module(ModuleKind::TimeSeries);

    const fn of_module(kind: ModuleKind) -> Class {
        Class(1 + kind as usize)
    }

    /// The class of an entry's value, if that is rare.
    #[inline]
    pub fn of(entry: EntryRef<'_>) -> Option<Class> {
        match entry.value_kind() {
            ValueKind::Module(kind) => Some(Class::of_module(kind)),
            _ => entry.field_expiry().map(|_| Class::EXPIRING_HASH),
        }
    }
}

/// What a table knows of its rare values.
#[derive(Default)]
pub(super) struct RareValues {
    pub counts: TableCounts,
    /// The time series that have come or gone since the database has last updated its label index.
    pub index_changes: Vec<IndexChange>,
}

impl RareValues {
    /// Notes that the value of an entry goes, if it is rare.
    #[inline]
    pub fn remove(&mut self, entry: EntryRef<'_>) {
        let Some(class) = Class::of(entry) else { return };
        self.counts.remove(class);
        if class == Class::TIME_SERIES {
            self.index_changes.push(IndexChange::Removed(entry.key().into()));
        }
    }
}

/// The rare values of one table, by class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TableCounts([u32; CLASSES_COUNT]);

impl TableCounts {
    pub fn of(&self, class: Class) -> u64 {
        self.0[class.0].into()
    }

    pub fn add(&mut self, class: Class) {
        self.0[class.0] += 1;
    }

    pub fn remove(&mut self, class: Class) {
        self.0[class.0] -= 1;
    }
}

/// The rare values of one database.
#[derive(Default)]
pub(super) struct DatabaseCounts {
    by_class: [u64; CLASSES_COUNT],
    total: u64,
}

impl DatabaseCounts {
    #[inline]
    pub fn of(&self, class: Class) -> u64 {
        self.by_class[class.0]
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.total == 0
    }

    pub fn module_kinds(&self) -> ModuleKinds {
        ModuleKinds::ALL.iter().filter(|kind| self.of(Class::of_module(*kind)) > 0).collect()
    }

    /// Follows a change of one table.
    pub fn update(&mut self, before: TableCounts, now: TableCounts) {
        for (index, count) in self.by_class.iter_mut().enumerate() {
            *count = *count - before.of(Class(index)) + now.of(Class(index));
        }
        self.total = self.by_class.iter().sum();
    }
}
