//! Hash tables whose order clients or peers can see, if only by the order in which their sockets close.
//! In a simulation their order is the same in every run.

use std::hash::BuildHasher;

use super::simulated;

/// A hash map with [`SeededState`].
pub type HashMap<K, V> = hashbrown::HashMap<K, V, SeededState>;
/// A hash set with [`SeededState`].
pub type HashSet<T> = hashbrown::HashSet<T, SeededState>;

/// Hashes with a secret of the process, or with fixed keys if it was created in a simulation.
#[derive(Clone, Debug)]
pub struct SeededState(ahash::RandomState);

impl Default for SeededState {
    fn default() -> SeededState {
        SeededState(match simulated::must_repeat() {
            true => ahash::RandomState::with_seeds(1, 2, 3, 4),
            // The seed only tells this hash from others. The secret behind it is random.
            false => ahash::RandomState::with_seed(0),
        })
    }
}

impl BuildHasher for SeededState {
    type Hasher = ahash::AHasher;

    #[inline]
    fn build_hasher(&self) -> ahash::AHasher {
        self.0.build_hasher()
    }
}
