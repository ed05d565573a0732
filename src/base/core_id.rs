//! The number of a core within its node.

/// A core of this node: 0 is the first, which also owns what there is once per node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct CoreId(u8);

impl CoreId {
    /// The core that owns configuration, cluster state and the bus.
    pub const FIRST: CoreId = CoreId(0);
    /// The core that accepts clients while core 0 is busy, if the node has several.
    pub const STANDBY: CoreId = CoreId(1);
    /// Most cores of one node; a core's number fits a byte in the slot map.
    pub const COUNT_MAX: usize = 128;

    /// # Panics
    /// When `index` is not below `COUNT_MAX`: the caller counts cores, not clients.
    pub fn new(index: usize) -> CoreId {
        assert!(index < CoreId::COUNT_MAX);
        CoreId(index as u8)
    }

    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// A set of cores. Iterating over it gives them in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreSet(u128);

const _: () = assert!(CoreId::COUNT_MAX == u128::BITS as usize);

impl CoreSet {
    /// The set of only this core.
    #[inline]
    pub const fn of(core: CoreId) -> CoreSet {
        CoreSet(1 << core.index())
    }

    /// The set of the first cores. `count` is from 1 to [`CoreId::COUNT_MAX`].
    #[inline]
    pub const fn first(count: usize) -> CoreSet {
        CoreSet(u128::MAX >> (CoreId::COUNT_MAX - count))
    }

    /// Whether all cores of `other` are in this set.
    #[inline]
    pub const fn includes(self, other: CoreSet) -> bool {
        other.without(self).is_empty()
    }

    /// The cores of this set that are not in `other`.
    #[inline]
    pub const fn without(self, other: CoreSet) -> CoreSet {
        CoreSet(self.0 & !other.0)
    }

    /// How many cores of this set come before `core`. `None` if that is not in the set.
    #[inline]
    pub fn rank_of(self, core: CoreId) -> Option<usize> {
        self.contains(core).then(|| (self.0 & (CoreSet::of(core).0 - 1)).count_ones() as usize)
    }

    /// The cores that are in both sets.
    #[inline]
    pub const fn common(self, other: CoreSet) -> CoreSet {
        CoreSet(self.0 & other.0)
    }

    /// The set with core `n` for each bit `n` that is set.
    pub const fn from_bits(bits: u128) -> CoreSet {
        CoreSet(bits)
    }

    #[inline]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub const fn contains(self, core: CoreId) -> bool {
        self.0 >> core.0 & 1 == 1
    }

    #[inline]
    pub const fn insert(&mut self, core: CoreId) {
        self.0 |= 1 << core.0;
    }

    pub const fn remove(&mut self, core: CoreId) {
        self.0 &= !(1 << core.0);
    }

    /// Adds all cores of another set.
    pub const fn extend(&mut self, other: CoreSet) {
        self.0 |= other.0;
    }

    pub fn iter(self) -> CoreSetIter {
        CoreSetIter(self.0)
    }
}

impl FromIterator<CoreId> for CoreSet {
    fn from_iter<I: IntoIterator<Item = CoreId>>(cores: I) -> CoreSet {
        CoreSet(cores.into_iter().fold(0, |bits, core| bits | 1 << core.0))
    }
}

impl IntoIterator for CoreSet {
    type Item = CoreId;
    type IntoIter = CoreSetIter;

    fn into_iter(self) -> CoreSetIter {
        self.iter()
    }
}

/// The cores of a [`CoreSet`].
pub struct CoreSetIter(u128);

impl Iterator for CoreSetIter {
    type Item = CoreId;

    #[inline]
    fn next(&mut self) -> Option<CoreId> {
        let core = (self.0 != 0).then(|| CoreId(self.0.trailing_zeros() as u8))?;
        self.0 &= self.0 - 1;
        Some(core)
    }
}
