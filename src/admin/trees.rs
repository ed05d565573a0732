//! Builds B-trees with little machine code.
//!
//! `collect` sorts the items of a B-tree first, and the standard library compiles that sort anew for each use.

/// A replacement for `collect` where speed does not matter.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. Of two with the same key, the later value stays, as with `collect`.
    fn collect_tree<Tree: Default + Extend<Self::Item>>(self) -> Tree {
        let mut tree = Tree::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
