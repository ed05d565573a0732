//! One part of a large list: a listpack of some elements, or a single large element as it came.
//!
//! Used by `quicklist` only, which decides what goes into which node.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::super::listpack::{At, Listpack, Needle};
use super::compressed::Compressed;
use super::fill::Fill;
use super::walk::walk_listpack;
use super::{End, Incoming, Item, Part};
use crate::base::account::DataBuffer;
use crate::base::sharing::{CopyOnWrite, Share};
use crate::keyspace::defragmentation::Mover;

/// An element of so many bytes that has a node of its own is kept as it came: coming and going, it is not copied.
pub(super) const PLAIN_MIN_BYTES: usize = 64 << 10;
/// The most bytes of a listpack that an element joins in the middle of a list (LSET, LINSERT): a larger one gets a node of its
/// own, so that changes beside it move no more than that.
const JOINED_MAX_BYTES: usize = 1 << 20;
/// From here on Redis keeps an element out of listpacks (packed_threshold), which shows in the encoding.
const HUGE_MIN_BYTES: usize = 1 << 30;
/// What Redis reckons that an element takes besides its text (SIZE_ESTIMATE_OVERHEAD).
const OVERHEAD_BYTES: usize = 8;
/// Header and end of a listpack, which one of two listpacks loses when they become one.
const FRAME_BYTES: usize = 7;

/// One or more elements. Only between two steps of a change it may be empty.
#[derive(Clone, Debug)]
pub(super) struct Node {
    body: Body,
    count: u32,
    /// Compression has saved too little, and the elements have not changed since.
    is_incompressible: bool,
}

#[derive(Clone, Debug)]
enum Body {
    Packed(CopyOnWrite<Listpack>),
    Compressed(CopyOnWrite<Box<Compressed>>),
    Plain(CopyOnWrite<Box<DataBuffer>>),
}

/// Nodes stand side by side in a deque that is moved when it grows.
const _: () = assert!(size_of::<Node>() <= 32);

impl Node {
    /// A node of one element.
    pub fn of(new: Incoming<'_>) -> Node {
        if new.bytes.len() < PLAIN_MIN_BYTES {
            return Node::packed(Listpack::single(new.bytes));
        }
        let bytes = DataBuffer::new(new.shared.unwrap_or_else(|| Bytes::copy_from_slice(new.bytes)));
        Node { body: Body::Plain(Box::new(bytes).into()), count: 1, is_incompressible: false }
    }

    /// A node of the elements of a listpack.
    pub fn packed(listpack: Listpack) -> Node {
        let count = count_of(listpack.len());
        Node { body: Body::Packed(listpack.into()), count, is_incompressible: false }
    }

    /// Elements.
    #[inline]
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Bytes as a listpack.
    #[inline]
    fn packed_bytes(&self) -> usize {
        match &self.body {
            Body::Packed(listpack) => listpack.total_bytes(),
            Body::Compressed(compressed) => compressed.packed_bytes(),
            Body::Plain(bytes) => bytes.len() + OVERHEAD_BYTES + FRAME_BYTES,
        }
    }

    /// Bytes allocated.
    pub fn memory_bytes(&self) -> usize {
        match &self.body {
            Body::Packed(listpack) => listpack.memory_bytes(),
            Body::Compressed(compressed) => size_of::<Compressed>() + compressed.as_bytes().len(),
            Body::Plain(bytes) => size_of::<Bytes>() + bytes.len(),
        }
    }

    fn is_plain(&self) -> bool {
        matches!(self.body, Body::Plain(_))
    }

    // ---- compression --------------------------------------------------------------------------------------------------

    /// Compresses the node if that saves memory. A very large element stays as it is, because it would stall the core.
    pub fn compress(&mut self) {
        if self.is_incompressible || self.count == 0 {
            return;
        }
        let compressed = match &self.body {
            Body::Compressed(_) => return,
            _ if self.packed_bytes() > JOINED_MAX_BYTES => None,
            // Files get a compressed node as it is.
            Body::Packed(listpack) if listpack.unportable_single().is_some() => None,
            Body::Packed(listpack) => Compressed::of(listpack),
            Body::Plain(bytes) => Compressed::of(&Listpack::single(bytes)),
        };
        match compressed {
            Some(compressed) => self.body = Body::Compressed(Box::new(compressed).into()),
            None => self.is_incompressible = true,
        }
    }

    /// Undoes [`Node::compress`].
    #[inline]
    pub fn expand(&mut self) {
        if let Body::Compressed(compressed) = &self.body {
            std::hint::cold_path();
            self.body = Body::Packed(compressed.expand().into());
        }
    }

    /// Whether [`Node::compress`] has nothing left to do.
    #[cfg(test)]
    pub fn is_compacted(&self) -> bool {
        self.is_incompressible || matches!(self.body, Body::Compressed(_))
    }

    // ---- limits -------------------------------------------------------------------------------------------------------

    /// Whether an element of so many bytes may join.
    #[inline]
    pub fn admits(&self, fill: Fill, bytes: usize) -> bool {
        let together = self.packed_bytes().saturating_add(bytes).saturating_add(OVERHEAD_BYTES);
        !self.is_plain() && !fill.is_exceeded(together, self.len() + 1)
    }

    /// Whether an element of so many bytes may join where Redis would let it join whatever the limit is.
    pub fn can_join(&self, bytes: usize) -> bool {
        let together = self.packed_bytes().saturating_add(bytes);
        !self.is_plain() && together <= JOINED_MAX_BYTES
    }

    /// Whether two nodes side by side may become one.
    pub fn may_merge(&self, other: &Node, fill: Fill) -> bool {
        let together = (self.packed_bytes() - FRAME_BYTES).saturating_add(other.packed_bytes());
        !self.is_plain() && !other.is_plain() && !fill.is_exceeded(together, self.len() + other.len())
    }

    /// The elements as one listpack, if it is within the limit; the node is empty then.
    pub fn take_listpack(&mut self, fill: Fill) -> Option<Listpack> {
        if !fill.holds(self.packed_bytes(), self.len()) {
            return None;
        }
        let listpack = match &mut self.body {
            Body::Packed(listpack) => std::mem::take(&mut **listpack),
            Body::Compressed(compressed) => compressed.expand(),
            Body::Plain(bytes) if bytes.len() >= HUGE_MIN_BYTES => return None,
            Body::Plain(bytes) => Listpack::single(bytes),
        };
        self.count = 0;
        Some(listpack)
    }

    // ---- reading ------------------------------------------------------------------------------------------------------

    /// What the node consists of.
    pub fn part(&self) -> Part<'_> {
        match &self.body {
            Body::Packed(listpack) => Part::Packed(listpack),
            Body::Compressed(compressed) => Part::Compressed(compressed),
            Body::Plain(bytes) => Part::Plain(bytes),
        }
    }

    /// The element at an end of the list's first or last node.
    #[inline]
    pub fn end(&self, end: End) -> Option<Item<'_>> {
        match &self.body {
            Body::Packed(listpack) => end_of_listpack(listpack, end),
            Body::Compressed(_) => unreachable!("the ends of a list are not compressed"),
            Body::Plain(bytes) => Some(Item::Plain(bytes)),
        }
    }

    /// Visits the elements at `offsets`, at least one, beginning at the end `from`.
    #[inline]
    pub fn walk(
        &self,
        offsets: Range<usize>,
        from: End,
        visit: &mut impl FnMut(Item<'_>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let expanded;
        let listpack = match &self.body {
            Body::Packed(listpack) => &**listpack,
            Body::Compressed(compressed) => {
                expanded = compressed.expand();
                &expanded
            }
            Body::Plain(bytes) => return visit(Item::Plain(bytes)),
        };
        walk_listpack(listpack, offsets, from, visit)
    }

    /// The offset of the first element that is the needle.
    pub fn find(&self, needle: Needle<'_>) -> Option<usize> {
        let position = |listpack: &Listpack| listpack.iter().position(|element| needle.is(element));
        match &self.body {
            Body::Packed(listpack) => position(listpack),
            Body::Compressed(compressed) => position(&compressed.expand()),
            Body::Plain(bytes) => needle.is(super::Element::Bytes(bytes)).then_some(0),
        }
    }

    // ---- changing -----------------------------------------------------------------------------------------------------

    /// Adds an element that the node admits, or that can join.
    #[inline]
    pub fn push(&mut self, end: End, bytes: &[u8]) {
        let listpack = self.listpack_mut();
        match end {
            End::Front => listpack.push_front(bytes),
            End::Back => listpack.push_back(bytes),
        };
        self.count += 1;
    }

    /// Inserts an element that the node admits in front of the one at `offset`; at the end when there is none.
    pub fn insert(&mut self, offset: usize, bytes: &[u8]) {
        let listpack = self.listpack_mut();
        match listpack.seek(offset as i64) {
            Some(at) => listpack.insert_before(at, bytes),
            None => listpack.push_back(bytes),
        };
        self.count += 1;
    }

    /// Puts an element in place of the one at `offset`, whatever the limit is; gives it back when that cannot be done here.
    pub fn replace<'a>(&mut self, offset: usize, new: Incoming<'a>) -> Option<Incoming<'a>> {
        if self.count == 1 {
            *self = Node::of(new);
            return None;
        }
        if !self.can_join(new.bytes.len()) {
            return Some(new);
        }
        let listpack = self.listpack_mut();
        if let Some(at) = listpack.seek(offset as i64) {
            listpack.replace(at, new.bytes);
            listpack.trim();
        }
        None
    }

    /// Removes up to `count` elements from `offset` on.
    pub fn remove_range(&mut self, offset: usize, count: usize) {
        let removed = count.min(self.len().saturating_sub(offset));
        if removed < self.len() {
            let listpack = self.listpack_mut();
            if let Some(at) = listpack.seek(offset as i64) {
                listpack.remove_range(at, removed);
                listpack.trim();
            }
        }
        self.count -= count_of(removed);
    }

    /// Removes elements at an end, fewer than there are.
    #[inline]
    pub fn remove_end(&mut self, end: End, count: usize) {
        let listpack = self.listpack_mut();
        let first = match end {
            End::Front => listpack.first(),
            End::Back if count == 1 => listpack.last(),
            End::Back => i64::try_from(count).ok().and_then(|count| listpack.seek(-count)),
        };
        if let Some(at) = first {
            listpack.remove_range(at, count);
            listpack.trim();
            self.count -= count_of(count);
        }
    }

    /// Removes up to `max` elements that are the needle, those nearest to an end; returns how many it removed.
    pub fn remove_matching(&mut self, needle: Needle<'_>, nearest: End, max: usize) -> usize {
        let was_compressed = matches!(self.body, Body::Compressed(_));
        // Only a node that has a match is copied or expanded for good.
        if max == 0 || !matches!(self.body, Body::Packed(CopyOnWrite::Own(_))) && self.find(needle).is_none() {
            return 0;
        }
        if self.is_plain() {
            self.count = 0;
            return 1;
        }
        let was_incompressible = self.is_incompressible;
        let listpack = self.listpack_mut();
        let removed = remove_from_listpack(listpack, needle, nearest, max);
        if removed > 0 {
            listpack.trim();
        }
        self.count -= count_of(removed);
        self.is_incompressible = was_incompressible && removed == 0;
        // At once, so that a removal from all nodes does not expand the whole list.
        if was_compressed {
            self.compress();
        }
        removed
    }

    /// Cuts off the elements from `offset` on, which is neither the first nor behind the last.
    pub fn split_off(&mut self, offset: usize) -> Node {
        let listpack = self.listpack_mut();
        let at: At = listpack.seek(offset as i64).expect("a node is split between two elements");
        let mut tail = listpack.split_off(at);
        tail.shrink_to_fit();
        listpack.trim();
        let tail = Node::packed(tail);
        self.count -= tail.count;
        tail
    }

    /// Appends the elements of a node with which it may merge.
    pub fn append(&mut self, mut other: Node) {
        let count = self.count + other.count;
        other.expand();
        if let Part::Packed(more) = other.part() {
            let listpack = self.listpack_mut();
            listpack.append(more);
            listpack.shrink_to_fit();
            self.count = count;
        }
    }

    /// Gives back what growing has left over, of a node to which nothing more will be pushed.
    pub fn close(&mut self) {
        if let Body::Packed(listpack) = &mut self.body {
            listpack.shrink_to_fit();
        }
    }

    #[inline]
    fn listpack_mut(&mut self) -> &mut Listpack {
        self.expand();
        self.is_incompressible = false;
        match &mut self.body {
            Body::Packed(listpack) => listpack,
            _ => unreachable!("a plain element is alone: whoever asks has checked"),
        }
    }

    /// Moves the allocations that `mover` picks.
    pub(in crate::keyspace) fn move_blocks(&mut self, mover: &mut Mover<'_>) {
        match &mut self.body {
            Body::Packed(listpack) => listpack.unshared().map_or((), |listpack| listpack.move_blocks(mover)),
            Body::Compressed(compressed) => {
                let Some(compressed) = compressed.unshared() else { return };
                mover.boxed(compressed);
                compressed.move_blocks(mover);
            }
            Body::Plain(bytes) => {
                let Some(bytes) = bytes.unshared() else { return };
                mover.boxed(bytes);
                mover.shared(bytes);
            }
        }
    }
}

impl Share for Node {
    fn share(&mut self) -> Self {
        let body = match &mut self.body {
            Body::Packed(listpack) => Body::Packed(listpack.share()),
            Body::Compressed(compressed) => Body::Compressed(compressed.share()),
            Body::Plain(bytes) => Body::Plain(bytes.share()),
        };
        Node { body, ..*self }
    }
}

/// The first or the last element.
#[inline]
pub(super) fn end_of_listpack(listpack: &Listpack, end: End) -> Option<Item<'_>> {
    let at = if end == End::Front { listpack.first() } else { listpack.last() };
    at.map(|at| Item::Packed(listpack.get(at)))
}

/// Removes up to `max` elements that are the needle, those nearest to an end; returns how many it removed.
pub(super) fn remove_from_listpack(listpack: &mut Listpack, needle: Needle<'_>, nearest: End, max: usize) -> usize {
    let skip = match nearest {
        End::Front => 0,
        End::Back if max == usize::MAX => 0,
        End::Back => listpack.iter().filter(|element| needle.is(*element)).count().saturating_sub(max),
    };
    listpack.remove_matching(needle, skip, max)
}

/// Elements of one node; a listpack of 4 GiB could not hold more.
fn count_of(len: usize) -> u32 {
    u32::try_from(len).expect("a node has fewer than 2^32 elements")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_node_is_copied_only_if_it_has_an_element_to_remove() {
        let mut listpack = Listpack::new();
        listpack.push_back(b"a");
        listpack.push_back(b"b");
        let mut node = Node::packed(listpack);
        let old = node.share();
        assert_eq!(node.remove_matching(Needle::new(b"c"), End::Front, 1), 0);
        assert!(matches!(node.body, Body::Packed(CopyOnWrite::Shared(_))));
        assert_eq!(node.remove_matching(Needle::new(b"a"), End::Front, 1), 1);
        assert_eq!([&node, &old].map(|node| node.find(Needle::new(b"b"))), [Some(0), Some(1)]);
    }
}
