//! Walks over the elements of one listpack, from either end.

use std::ops::{ControlFlow, Range};

use super::super::listpack::Listpack;
use super::{End, Item};

/// Visits the elements at `offsets`, which all exist, beginning at the end `from`.
#[inline]
pub(super) fn walk_listpack(
    listpack: &Listpack,
    offsets: Range<usize>,
    from: End,
    visit: &mut impl FnMut(Item<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let count = offsets.len();
    let visit = |element| visit(Item::Packed(element));
    match from {
        End::Front => {
            let Some(first) = listpack.seek(offsets.start as i64) else { return ControlFlow::Continue(()) };
            listpack.iter_from(first).take(count).try_for_each(visit)
        }
        End::Back => {
            let Some(first) = listpack.first() else { return ControlFlow::Continue(()) };
            let mut elements = listpack.iter_between(first, listpack.seek(offsets.end as i64));
            std::iter::from_fn(|| elements.next_back()).take(count).try_for_each(visit)
        }
    }
}
