//! A persistent hash trie: a table whose copies share their memory, also between cores.
//!
//! A clone takes constant time. A change copies the shared nodes on its path, so it never shows in another copy. The shape of
//! a trie depends only on the hashes in it. So copies that have got the same changes can share their nodes again ([`Adopt`]).

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};

use super::hash::SeededState;
use super::immutable::Immutable;

/// Each level uses so many bits of the hash, beginning with the highest.
const LEVEL_BITS: u32 = 3;
const CHILDREN_COUNT: usize = 1 << LEVEL_BITS;
/// A node with more items is a branch, unless they all have one hash.
const LEAF_ITEMS_MAX: usize = 24;
/// A *section* is a subtree at this depth.
const SECTION_DEPTH: u32 = 2;
pub const SECTIONS_COUNT: usize = CHILDREN_COUNT.pow(SECTION_DEPTH);

/// A value that can give up its own memory for that of an equal one.
pub trait Adopt: Clone {
    /// Takes over those parts of `other` that equal its own. Its content never changes. Returns whether both are equal.
    fn adopt(&mut self, other: &Self) -> bool;
}

/// Items by their hashes. As with `hashbrown::HashTable`, the caller hashes and compares them.
#[derive(Clone)]
pub struct Trie<T>(Node<T>);

#[derive(Clone)]
enum Node<T> {
    Empty,
    /// Sorted by hash.
    Leaf(Immutable<Vec<(u64, T)>>),
    Branch(Immutable<Branch<T>>),
}

#[derive(Clone)]
struct Branch<T> {
    items_count: usize,
    children: [Trie<T>; CHILDREN_COUNT],
}

impl<T> Default for Trie<T> {
    fn default() -> Self {
        Trie(Node::Empty)
    }
}

impl<T: Clone> Trie<T> {
    pub fn len(&self) -> usize {
        match &self.0 {
            Node::Empty => 0,
            Node::Leaf(items) => items.len(),
            Node::Branch(branch) => branch.items_count,
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        matches!(self.0, Node::Empty)
    }

    pub fn find(&self, hash: u64, is_wanted: impl Fn(&T) -> bool) -> Option<&T> {
        let mut trie = self;
        let mut depth = 0;
        while let Node::Branch(branch) = &trie.0 {
            trie = &branch.children[child_index(hash, depth)];
            depth += 1;
        }
        let Node::Leaf(items) = &trie.0 else { return None };
        Some(&items[position_in(items, hash, is_wanted).ok()?].1)
    }

    fn find_mut(&mut self, hash: u64, depth: u32, is_wanted: impl Fn(&T) -> bool) -> Option<&mut T> {
        match &mut self.0 {
            Node::Empty => None,
            Node::Leaf(items) => position_in(items, hash, is_wanted).ok().map(|at| &mut items.make_mut()[at].1),
            Node::Branch(branch) => {
                branch.make_mut().children[child_index(hash, depth)].find_mut(hash, depth + 1, is_wanted)
            }
        }
    }

    /// Visits all items, in the order of their hashes.
    pub fn for_each<'a>(&'a self, mut visit: impl FnMut(&'a T)) {
        self.for_each_leaf(&mut |items| items.iter().for_each(|(_, item)| visit(item)));
    }

    pub fn to_vec(&self) -> Vec<T> {
        let mut all = Vec::with_capacity(self.len());
        self.for_each(|item| all.push(item.clone()));
        all
    }

    /// Adds, changes or removes an item: `change` gets the old one, if any, and returns what takes its place.
    pub fn update(&mut self, hash: u64, is_wanted: impl Fn(&T) -> bool, change: impl FnOnce(Option<T>) -> Option<T>) {
        self.edit_leaf(hash, 0, |items| {
            let found = position_in(items, hash, is_wanted);
            let (Ok(at) | Err(at)) = found;
            match change(found.ok().map(|at| items.remove(at).1)) {
                Some(item) => {
                    items.reserve_exact(1);
                    items.insert(at, (hash, item));
                }
                None => items.shrink_to_fit(),
            }
        });
    }

    fn for_each_leaf<'a>(&'a self, visit: &mut impl FnMut(&'a [(u64, T)])) {
        match &self.0 {
            Node::Empty => {}
            Node::Leaf(items) => visit(items),
            Node::Branch(branch) => branch.children.iter().for_each(|child| child.for_each_leaf(visit)),
        }
    }

    fn edit_leaf(&mut self, hash: u64, depth: u32, edit: impl FnOnce(&mut Vec<(u64, T)>)) {
        let mut items = Vec::new();
        match &mut self.0 {
            Node::Empty => edit(&mut items),
            Node::Leaf(leaf) => {
                let leaf = leaf.make_mut();
                edit(leaf);
                if (1..=LEAF_ITEMS_MAX).contains(&leaf.len()) {
                    return;
                }
                items = std::mem::take(leaf);
            }
            Node::Branch(branch) => {
                let Branch { items_count, children } = branch.make_mut();
                let child = &mut children[child_index(hash, depth)];
                *items_count -= child.len();
                child.edit_leaf(hash, depth + 1, edit);
                *items_count += child.len();
                if *items_count > LEAF_ITEMS_MAX {
                    return;
                }
                items.reserve_exact(*items_count);
                self.for_each_leaf(&mut |leaf| items.extend_from_slice(leaf));
            }
        }
        *self = Trie::of_sorted(items, depth);
    }

    fn of_sorted(mut items: Vec<(u64, T)>, depth: u32) -> Trie<T> {
        let items_count = items.len();
        if items_count == 0 {
            return Trie::default();
        }
        if items_count <= LEAF_ITEMS_MAX || depth * LEVEL_BITS >= u64::BITS {
            items.shrink_to_fit();
            return Trie(Node::Leaf(Immutable::new(items)));
        }
        let children = std::array::from_fn(|index| {
            let count = items.partition_point(|(hash, _)| child_index(*hash, depth) == index);
            Trie::of_sorted(items.drain(..count).collect(), depth + 1)
        });
        Trie(Node::Branch(Immutable::new(Branch { items_count, children })))
    }
}

impl<T: Adopt> Trie<T> {
    /// Like `adopt`, but only for the items of one section ([`section_of`]). Does nothing if either trie is small.
    pub fn adopt_section(&mut self, other: &Self, section: usize) {
        let hash = (section as u64) << (u64::BITS - SECTION_DEPTH * LEVEL_BITS);
        let mut pair = (self, other);
        for depth in 0..SECTION_DEPTH {
            let (Trie(Node::Branch(own)), Trie(Node::Branch(other))) = pair else { return };
            let index = child_index(hash, depth);
            pair = (&mut own.make_mut().children[index], &other.children[index]);
        }
        pair.0.adopt(pair.1);
    }
}

/// The section of a trie that a hash belongs to. It is below [`SECTIONS_COUNT`].
pub fn section_of(hash: u64) -> usize {
    (hash >> (u64::BITS - SECTION_DEPTH * LEVEL_BITS)) as usize
}

/// It visits only the nodes that the two do not share yet.
impl<T: Adopt> Adopt for Trie<T> {
    fn adopt(&mut self, other: &Self) -> bool {
        let mut is_equal = true;
        match (&mut self.0, &other.0) {
            (Node::Empty, Node::Empty) => {}
            (Node::Leaf(own), Node::Leaf(other)) if own.is_same(other) => return true,
            (Node::Branch(own), Node::Branch(other)) if own.is_same(other) => return true,
            (Node::Leaf(own), Node::Leaf(other)) => {
                is_equal = own.len() == other.len();
                let mut others = other.iter().peekable();
                for (hash, item) in own.make_mut() {
                    while others.next_if(|other| other.0 < *hash).is_some() {}
                    is_equal &= others.next_if(|other| other.0 == *hash).is_some_and(|other| item.adopt(&other.1));
                }
            }
            (Node::Branch(own), Node::Branch(other)) => is_equal = own.make_mut().children.adopt(&other.children),
            _ => return false,
        }
        if is_equal {
            self.clone_from(other);
        }
        is_equal
    }
}

impl<T: Adopt, const N: usize> Adopt for [T; N] {
    fn adopt(&mut self, other: &Self) -> bool {
        self.iter_mut().zip(other).fold(true, |is_equal, (own, other)| own.adopt(other) & is_equal)
    }
}

/// A map in a [`Trie`]. It never rehashes.
#[derive(Clone)]
pub struct TrieMap<K, V> {
    pairs: Trie<(K, V)>,
    hasher: SeededState,
}

impl<K, V> Default for TrieMap<K, V> {
    fn default() -> Self {
        TrieMap { pairs: Trie::default(), hasher: SeededState::default() }
    }
}

impl<K: Clone + Eq + Hash, V: Clone> TrieMap<K, V> {
    pub fn count(&self) -> usize {
        self.pairs.len()
    }

    #[inline]
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.pairs.find(self.hasher.hash_one(key), |(own, _)| own.borrow() == key).map(|(_, value)| value)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.pairs.find_mut(self.hasher.hash_one(key), 0, |(own, _)| own == key).map(|(_, value)| value)
    }

    /// In no particular order.
    pub fn values(&self) -> Vec<&V> {
        let mut values = Vec::with_capacity(self.count());
        self.pairs.for_each(|(_, value)| values.push(value));
        values
    }

    /// Adds a pair. It replaces the key and the value of one with an equal key.
    pub fn insert(&mut self, key: K, value: V) {
        self.pairs.update(self.hasher.hash_one(&key), |(own, _)| *own == key, |_| Some((key.clone(), value)));
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let value = self.get(key)?.clone();
        self.pairs.update(self.hasher.hash_one(key), |(own, _)| own == key, |_| None);
        Some(value)
    }
}

/// The index of an item in a leaf, or else where it belongs.
#[inline]
fn position_in<T>(items: &[(u64, T)], hash: u64, is_wanted: impl Fn(&T) -> bool) -> Result<usize, usize> {
    let first = items.partition_point(|(own, _)| *own < hash);
    (first..items.len()).take_while(|at| items[*at].0 == hash).find(|at| is_wanted(&items[*at].1)).ok_or(first)
}

fn child_index(hash: u64, depth: u32) -> usize {
    (hash << (depth * LEVEL_BITS) >> (u64::BITS - LEVEL_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::random::Random;

    impl Adopt for u64 {
        fn adopt(&mut self, other: &u64) -> bool {
            self == other
        }
    }

    #[test]
    fn a_change_of_a_map_does_not_show_in_its_copy() {
        let mut map = TrieMap::default();
        (0..1000).for_each(|key| map.insert(key, key));
        let copy = map.clone();
        *map.get_mut(&1).unwrap() = 0;
        map.insert(2, 0);
        assert_eq!([3, 3, 1000].map(|key| map.remove(&key)), [Some(3), None, None]);
        assert_eq!([1, 2, 3].map(|key| map.get(&key).copied()), [Some(0), Some(0), None]);
        assert_eq!((map.count(), copy.values().len()), (999, 1000));
        assert!((0..1000).all(|key| copy.get(&key) == Some(&key)));
    }

    #[test]
    fn copies_keep_their_own_content_through_changes_and_adoptions() {
        // Some numbers of items lie around the size of a leaf, and some hashes collide.
        for (items_count, hashes_count) in [(3, 3), (48, 48), (400, 400), (100, 2)] {
            let hash_of = |item: u64| (item % hashes_count).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut random = Random::new(items_count);
            let mut copies: [(Trie<u64>, BTreeSet<u64>); 2] = Default::default();
            for _ in 0..3000 {
                copies.swap(0, (random.next_u64() % 2) as usize);
                let [(trie, model), other] = &mut copies;
                let item = random.next_u64() % items_count;
                assert_eq!(trie.find(hash_of(item), |own| *own == item), model.get(&item));
                trie.update(hash_of(item), |own| *own == item, |old| old.xor(Some(item)));
                assert!(model.insert(item) || model.remove(&item));
                let is_equal = trie.adopt(&other.0);
                assert!(is_equal == (*model == other.1) || !is_equal && hashes_count < items_count);
                assert_eq!((trie.len(), &BTreeSet::from_iter(trie.to_vec())), (model.len(), &*model));
                if random.next_u64().is_multiple_of(4) {
                    *other = (trie.clone(), model.clone());
                }
            }
        }
    }
}
