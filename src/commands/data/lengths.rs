//! The number of elements in a collection: HLEN, LLEN, SCARD and ZCARD. None of them decompresses the value.

use crate::engine::context::DataContext;
use crate::engine::spec::CommandResult;
use crate::keyspace::hash::LiveHash;
use crate::keyspace::list::List;
use crate::keyspace::packing::packed_len;
use crate::keyspace::set::Set;
use crate::keyspace::sorted_set::SortedSet;
use crate::keyspace::{Key, Lookup, ValueKind, WrongKind};
use crate::resp::Args;

/// HLEN key: 0 for a missing key.
pub(super) fn hlen(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    reply_len(cx, args, ValueKind::Hash, |cx, key| Ok(cx.keyspace.read_hash(cx.db(), key)?.map(LiveHash::count)))
}

/// LLEN key: 0 for a missing key.
pub(super) fn llen(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    reply_len(cx, args, ValueKind::List, |cx, key| Ok(cx.keyspace.read_as(cx.db(), key)?.map(List::len)))
}

/// SCARD key: 0 for a missing key.
pub(super) fn scard(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    reply_len(cx, args, ValueKind::Set, |cx, key| Ok(cx.keyspace.read_as(cx.db(), key)?.map(Set::len)))
}

/// ZCARD key: 0 for a missing key.
pub(super) fn zcard(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    reply_len(cx, args, ValueKind::SortedSet, |cx, key| Ok(cx.keyspace.read_as(cx.db(), key)?.map(SortedSet::len)))
}

#[inline]
fn reply_len(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    kind: ValueKind,
    plain_len: impl FnOnce(&mut DataContext<'_>, Key<'_>) -> Result<Option<usize>, WrongKind>,
) -> CommandResult {
    let key = cx.key(&args[1]);
    let length = match packed_len(cx.keyspace, cx.db(), key, kind) {
        Some(length) => cx.keyspace.inspect(cx.db(), key, Lookup::Touching).map(|_| length.into()),
        None => plain_len(cx, key)?,
    };
    cx.reply.integer(length.unwrap_or(0) as i64);
    Ok(())
}
