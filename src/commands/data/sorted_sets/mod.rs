//! The commands of sorted sets, by purpose: `add`, `scores` (of members, and how many there are), `ranges`,
//! `removal`, `combine` (unions, intersections, differences, whose inputs are `source`s), `pop`, `sample` (random
//! members, walking in steps).
//!
//! Here is what they share: replying members, storing a result, the limits of the compact form. `bounds` reads the
//! ends of ranges. `commands::data::geo` uses these too.

pub mod add;
mod bounds;
pub mod combine;
pub mod pop;
pub mod ranges;
pub mod removal;
pub mod sample;
pub mod scores;
mod source;

use super::elements::reply_element;
use crate::base::number::format_double;
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::keyspace::listpack::Element;
use crate::keyspace::sorted_set::{Limits, SortedSet};
use crate::resp::{Reply, RespVersion};

/// How large a sorted set's compact form may get now.
pub fn limits(cx: &DataContext<'_>) -> Limits {
    let config = &cx.config;
    Limits { entries: config.zset_max_listpack_entries, value_bytes: config.zset_max_listpack_value }
}

/// Writes `count` members, with their scores if asked for: in version 2 behind each member, in version 3 in a pair
/// with it.
fn reply_entries<'a>(
    reply: &mut Reply<'_>,
    entries: impl Iterator<Item = (Element<'a>, f64)>,
    count: usize,
    with_scores: bool,
) {
    let in_pairs = with_scores && reply.version() == RespVersion::V3;
    reply.array(if with_scores && !in_pairs { count.saturating_mul(2) } else { count });
    for (member, score) in entries {
        if in_pairs {
            reply.array(2);
        }
        reply_element(reply, member);
        if with_scores {
            reply.double(score);
        }
        // Draws that repeat may be more than anybody can take.
        if reply.is_cut_off() {
            return;
        }
    }
}

/// Puts a result in place of what is at a key, whatever that is, or removes the key when the result is empty. Replies
/// how many members there are. Setting counts as `changes` changes of the data, removing as one.
pub fn store(cx: &mut DataContext<'_>, destination: &[u8], result: SortedSet, event: &'static str, changes: u64) {
    let (key, db, count) = (cx.key(destination), cx.db(), result.len());
    let mut entry = cx.keyspace.write(db, key);
    if count > 0 {
        entry.set_collection(result);
        entry.set_expiry(None);
        // Setting it has counted as one.
        entry.commit(changes.saturating_sub(1));
        cx.notify(NotifyFlags::ZSET, event, destination);
    } else if entry.remove() {
        cx.notify(NotifyFlags::GENERIC, "del", destination);
    }
    cx.reply.integer(count as i64);
}

/// Like [`store`], for a request with an option that not every server knows. Replicas and files get DEL and ZADD.
pub fn store_and_journal_members(
    cx: &mut DataContext<'_>,
    destination: &[u8],
    result: SortedSet,
    event: &'static str,
    changes: u64,
) {
    const MEMBERS_PER_COMMAND: usize = 1024;
    let mut words = Vec::new();
    if cx.journals() {
        for (member, score) in result.walk(0..result.len(), false) {
            let mut text = Vec::new();
            format_double(score, &mut text);
            words.extend([text, member.to_vec()]);
        }
    }
    let changes_before = *cx.keyspace.dirty_mut();
    store(cx, destination, result, event, changes);
    if *cx.keyspace.dirty_mut() != changes_before {
        cx.journal_as_removal(destination, true);
    }
    for some in words.chunks(2 * MEMBERS_PER_COMMAND) {
        let command = [&b"ZADD"[..], destination].into_iter().chain(some.iter().map(Vec::as_slice));
        cx.journal_as(&command.collect::<Vec<_>>());
    }
}
