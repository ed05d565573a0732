//! The tree beside a sorted list.

use super::*;
use crate::base::random::Random;

impl OrderTree {
    /// Asserts everything that must hold between calls.
    pub fn check(&self) {
        assert_eq!((check_node(&self.leaves, &self.root, None, None, true), self.leaves.check()), (self.len, self.len));
        assert_eq!(leaves_below(&self.root), self.leaves.count());
    }
}

fn leaves_below(node: &Subtree) -> usize {
    match node {
        Subtree::Leaf(_) => 1,
        Subtree::Inner(inner) => inner.children.iter().map(|child| leaves_below(&child.node)).sum(),
    }
}

fn check_node(
    leaves: &Leaves,
    node: &Subtree,
    low: Option<(f64, &[u8])>,
    high: Option<(f64, &[u8])>,
    is_root: bool,
) -> usize {
    let within = |entry: (f64, &[u8])| {
        assert!(low.is_none_or(|low| order(low, entry).is_le()) && high.is_none_or(|high| order(entry, high).is_lt()));
    };
    match node {
        Subtree::Leaf(id) => {
            let leaf = &leaves[*id];
            assert!(is_root || leaf.len() > 0);
            (0..leaf.len()).for_each(|index| within(leaf.get(index)));
            assert!((1..leaf.len()).all(|index| order(leaf.get(index - 1), leaf.get(index)).is_lt()));
            leaf.len()
        }
        Subtree::Inner(inner) => {
            assert!(!inner.children.is_empty() && inner.children.len() <= INNER_MAX);
            let mut total = 0;
            for (index, child) in inner.children.iter().enumerate() {
                let low = if index == 0 { low } else { Some(child.bound.as_entry()) };
                let high = inner.children.get(index + 1).map_or(high, |next| Some(next.bound.as_entry()));
                assert_eq!(check_node(leaves, &child.node, low, high, false), child.count);
                total += child.count;
            }
            total
        }
    }
}

/// Inserts a member unless it is there, and returns whether it is new.
fn insert(tree: &mut OrderTree, score: f64, member: &[u8]) -> bool {
    let member = tree.hashed(member);
    tree.find(member).is_none().then(|| tree.insert(score, member)).is_some()
}

fn remove(tree: &mut OrderTree, member: &[u8]) -> bool {
    let member = tree.hashed(member);
    tree.find(member).map(|found| tree.remove(found, member)).is_some()
}

fn all(tree: &OrderTree) -> Vec<(f64, Vec<u8>)> {
    tree.walk(0, usize::MAX, false).map(|(score, member)| (score, member.to_vec())).collect()
}

fn sort(model: &mut [(f64, Vec<u8>)]) {
    model.sort_by(|one, other| order((one.0, &one.1), (other.0, &other.1)));
}

/// Members that share long beginnings, with few scores: bounds are members then.
fn entry(random: &mut Random) -> (f64, Vec<u8>) {
    let score = random.below(5) as f64 - 2.0;
    let mut member = vec![b'p'; random.below(3) as usize * 70];
    member.extend_from_slice(random.below(100_000).to_string().as_bytes());
    (score, member)
}

#[test]
fn a_tree_does_what_a_sorted_list_does() {
    let mut random = Random::new(7);
    let (mut tree, mut model) = (OrderTree::default(), Vec::new());
    for step in 0..30_000 {
        // It grows, then shrinks, then grows again.
        let grows = [true, false, true][step / 10_000];
        if random.below(10) < if grows { 7 } else { 2 } || model.is_empty() {
            let (score, member) = entry(&mut random);
            if insert(&mut tree, score, &member) {
                model.insert(tree.count_before(score, &member), (score, member));
            }
        } else {
            let (_, member) = model.remove(random.below(model.len() as u64) as usize);
            assert!(remove(&mut tree, &member));
            assert!(!remove(&mut tree, &member));
        }
        if step % 1000 == 0 {
            tree.check();
            let mut sorted = model.clone();
            sort(&mut sorted);
            assert_eq!(sorted, model);
            assert_eq!(all(&tree), model);
        }
    }
    for (rank, (score, member)) in model.iter().enumerate() {
        assert_eq!(tree.walk(rank, 1, false).next(), Some((*score, &**member)));
        assert_eq!(tree.rank(member), Some((rank, *score)));
    }
    let backwards: Vec<_> = tree.walk(model.len() - 1, usize::MAX, true).map(|(_, m)| m.to_vec()).collect();
    assert_eq!(backwards, model.iter().rev().map(|(_, m)| m.clone()).collect::<Vec<_>>());
    assert_eq!(all(&tree.clone()), model);
}

#[test]
fn ranges_are_removed_across_leaves() {
    let mut random = Random::new(3);
    let mut tree = OrderTree::default();
    let mut model: Vec<(f64, Vec<u8>)> = Vec::new();
    (0..5000).for_each(|number| _ = insert(&mut tree, f64::from(number % 700), number.to_string().as_bytes()));
    model.extend(all(&tree));
    while !model.is_empty() {
        let rank = random.below(model.len() as u64) as usize;
        let count = random.below(900) as usize;
        let (copy, old_model) = (tree.share(), model.clone());
        tree.remove_range(rank, count);
        model.drain(rank..(rank + count).min(model.len()));
        copy.check();
        assert_eq!(all(&copy), old_model);
        tree.check();
        assert_eq!(all(&tree), model);
    }
    tree.remove_range(0, 5);
    assert_eq!((tree.len(), all(&tree)), (0, Vec::new()));
}

#[test]
fn adding_in_order_fills_leaves() {
    let (mut up, mut down) = (OrderTree::default(), OrderTree::default());
    for number in 0..1000 * LEAF_MAX {
        assert!(insert(&mut up, number as f64, &number.to_le_bytes()));
        assert!(insert(&mut down, -(number as f64), &number.to_le_bytes()));
    }
    assert_eq!((up.leaves.count(), down.leaves.count()), (1000, 1000));
    up.check();
    down.check();
    (0..1000 * LEAF_MAX - 100).for_each(|number| assert!(remove(&mut up, &number.to_le_bytes())));
    up.check();
    assert!(up.leaves.count() <= 4, "{}", up.leaves.count());
}

#[test]
fn walks_begin_anywhere_and_end_where_told() {
    let mut tree = OrderTree::default();
    assert_eq!(tree.walk(0, 5, false).count() + tree.walk(0, 5, true).count(), 0);
    (0..1000u16).for_each(|number| assert!(insert(&mut tree, f64::from(number), &number.to_le_bytes())));
    let scores = |rank, count, reverse| -> Vec<f64> { tree.walk(rank, count, reverse).map(|(s, _)| s).collect() };
    assert_eq!(scores(998, 5, false), [998.0, 999.0]);
    assert_eq!(scores(1, 5, true), [1.0, 0.0]);
    assert_eq!(scores(LEAF_MAX, 3, true), [0, 1, 2].map(|back| (LEAF_MAX - back) as f64));
    assert!(scores(1000, 5, false).is_empty() && scores(1000, 5, true).is_empty());
}
