//! Finds an element that occurs twice, with 8 bytes for each.

/// The hashes are kept in so many lists, so that a growing one is copied quickly.
const LISTS_COUNT: usize = 256;

/// The hashes of some elements. Each instance has its own seed, so two elements with one hash do not fail the next attempt too.
pub(super) struct Distinct {
    hasher: ahash::RandomState,
    lists: Vec<Vec<u64>>,
}

impl Distinct {
    pub fn new() -> Distinct {
        Distinct { hasher: ahash::RandomState::new(), lists: vec![Vec::new(); LISTS_COUNT] }
    }

    pub fn add(&mut self, element: impl std::hash::Hash) {
        let hash = self.hasher.hash_one(element);
        self.lists[hash as usize % LISTS_COUNT].push(hash);
    }

    pub fn has_duplicate(self) -> bool {
        self.lists.into_iter().any(|mut list| {
            list.sort_unstable();
            list.array_windows().any(|[one, next]| one == next)
        })
    }
}
