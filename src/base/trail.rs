//! Undo records that a part of a value keeps for itself while a script changes it (`keyspace::trail`).

/// What becomes of the recorded changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Commit,
    RollBack,
}

type Record<T> = Box<dyn FnOnce(&mut T, Ending) + Send + Sync>;

/// The records that take the changes of a `T` back. A closed trail, which is the default and any clone, records nothing.
#[expect(clippy::box_collection, reason = "a closed trail takes one word in every value")]
pub struct Trail<T>(Option<Box<Vec<Record<T>>>>);

impl<T> Trail<T> {
    /// Returns false if it was open already.
    pub fn open(&mut self) -> bool {
        !self.is_open() && self.0.replace(Box::default()).is_none()
    }

    #[inline]
    pub fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Adds what takes one change back.
    #[inline]
    pub fn add(&mut self, undo: impl FnOnce(&mut T) + Send + Sync + 'static) {
        self.on_close(|owner, ending| _ = (ending == Ending::RollBack).then(|| undo(owner)));
    }

    /// Adds what must run at either ending, such as the closing of an inner trail.
    #[inline]
    pub fn on_close(&mut self, record: impl FnOnce(&mut T, Ending) + Send + Sync + 'static) {
        if let Some(records) = &mut self.0 {
            std::hint::cold_path();
            records.push(Box::new(record));
        }
    }

    /// Runs the records, the last one first. The trail must have been taken out of its owner.
    pub fn close(self, owner: &mut T, ending: Ending) {
        self.0.into_iter().flat_map(|records| *records).rev().for_each(|record| record(owner, ending));
    }
}

impl<T> Default for Trail<T> {
    fn default() -> Self {
        Trail(None)
    }
}

impl<T> Clone for Trail<T> {
    fn clone(&self) -> Self {
        Trail(None)
    }
}

impl<T> std::fmt::Debug for Trail<T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Trail")
    }
}
