//! Removing entries with regard to the groups that refer to them: XDELEX, XACKDEL, and trimming with DELREF or ACKED.
//!
//! The journal gets the effects as XACK, XDEL and XTRIM, which Redis 7 and Valkey understand.

use std::collections::BTreeMap;

use super::{SHRINK, ids};
use crate::commands::data::arguments::at_least_one;
use crate::config::NotifyFlags;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::stream::{IdText, Stream, StreamId, Threshold, Trim};
use crate::resp::Args;

/// Replies for one id.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERENCED: i64 = 2;

/// The most ids of one recorded command.
const RECORDED_IDS_MAX: usize = 1024;

/// What the removal of an entry does about the groups that refer to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// KEEPREF: the entry stays pending where it is.
    Keep,
    /// DELREF: it is pending nowhere afterwards.
    Delete,
    /// ACKED: it is removed only if all groups have read and acknowledged it.
    Acknowledged,
}

impl Policy {
    pub(super) fn parse(word: &[u8]) -> Option<Policy> {
        let policies = [("KEEPREF", Policy::Keep), ("DELREF", Policy::Delete), ("ACKED", Policy::Acknowledged)];
        policies.into_iter().find(|(name, _)| is_word(word, name)).map(|(_, policy)| policy)
    }
}

/// What a command has removed from a stream and its groups.
#[derive(Default)]
pub(super) struct Removals {
    /// Names of groups, with the ids that are no longer pending there.
    acknowledged: Vec<(Vec<u8>, Vec<StreamId>)>,
    /// Entries that were cut off the front, and the length of the stream right after that.
    trimmed_count: u64,
    pub length_after_trim: Option<u64>,
    /// Entries that were deleted by id.
    deleted: Vec<StreamId>,
}

impl Removals {
    /// Trims a stream. An entry that ACKED removes after one that stays is deleted as by XDEL.
    pub(super) fn of_trim(stream: &mut Stream, trim: &Trim, policy: Policy) -> Removals {
        let mut removals = Removals::default();
        if policy == Policy::Keep {
            removals.trimmed_count = stream.log.trim(trim);
        } else {
            let (log, referrers) = (&stream.log, stream.groups.referrers());
            let end = if policy == Policy::Acknowledged { referrers.least_read() } else { StreamId::MAX };
            let mut ids = log.ids_to_trim(trim, end, |id| policy == Policy::Delete || !referrers.is_pending(id));
            let front = log.range(StreamId::MIN, end).zip(&ids).take_while(|(entry, id)| entry.id() == **id).count();
            if policy == Policy::Delete {
                removals.remove_references(stream, &ids);
            }
            if front > 0 {
                let to = Threshold::Length(stream.log.len() - front as u64);
                removals.trimmed_count = stream.log.trim(&Trim { to, whole_nodes: false, limit: 0 });
            }
            removals.deleted = ids.split_off(front);
        }
        removals.length_after_trim = (removals.trimmed_count > 0).then(|| stream.log.len());
        stream.log.delete(removals.deleted.iter().copied());
        removals
    }

    /// How many entries were removed.
    pub(super) fn entries_count(&self) -> u64 {
        self.trimmed_count + self.deleted.len() as u64
    }

    fn remove_references(&mut self, stream: &mut Stream, ids: &[StreamId]) {
        let referrers = stream.groups.referrers();
        let mut by_group: BTreeMap<&[u8], Vec<StreamId>> = BTreeMap::new();
        for id in ids {
            referrers.pending_in(*id).into_iter().for_each(|name| by_group.entry(name).or_default().push(*id));
        }
        let first = self.acknowledged.len();
        self.acknowledged.extend(by_group.into_iter().map(|(name, ids)| (name.to_vec(), ids)));
        for (name, ids) in &self.acknowledged[first..] {
            let group = stream.groups.get_mut(name).expect("a group that refers to an entry exists");
            ids.iter().for_each(|id| _ = group.acknowledge(*id));
        }
    }

    /// Deletes an entry if the policy allows it, and returns the reply for its id.
    fn delete(&mut self, stream: &mut Stream, id: StreamId, policy: Policy) -> i64 {
        match policy {
            Policy::Acknowledged => {
                let referrers = stream.groups.referrers();
                if id > referrers.least_read() || referrers.is_pending(id) {
                    return STILL_REFERENCED;
                }
            }
            Policy::Delete => self.remove_references(stream, &[id]),
            Policy::Keep => {}
        }
        if stream.log.delete([id].into_iter()) == 0 {
            return NOT_FOUND;
        }
        self.deleted.push(id);
        DELETED
    }

    /// Records all but the trimming, which XADD and XTRIM record in their own ways.
    pub(super) fn record(&self, cx: &mut DataContext<'_>, key: &[u8]) {
        if !cx.journals() {
            return;
        }
        for (group, ids) in &self.acknowledged {
            record_with_ids(cx, &[b"XACK", key, group], ids);
        }
        record_with_ids(cx, &[b"XDEL", key], &self.deleted);
    }
}

fn record_with_ids(cx: &mut DataContext<'_>, head: &[&[u8]], ids: &[StreamId]) {
    for some in ids.chunks(RECORDED_IDS_MAX) {
        let texts: Vec<Vec<u8>> = some.iter().map(|id| id.format(&mut IdText::new()).to_vec()).collect();
        let words: Vec<&[u8]> = head.iter().copied().chain(texts.iter().map(Vec::as_slice)).collect();
        cx.journal_as(&words);
    }
}

/// XDELEX key [KEEPREF | DELREF | ACKED] IDS count id [id ...]: for each id 1 (deleted), -1 (not found) or 2 (kept).
fn xdelex(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    delete(cx, args, None)
}

/// XACKDEL key group [KEEPREF | DELREF | ACKED] IDS count id [id ...]: acknowledges each entry, and then deletes it like
/// XDELEX. The reply is -1 for an entry that is not pending in the group.
fn xackdel(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    delete(cx, args, Some(&args[2]))
}

fn delete(cx: &mut DataContext<'_>, args: &Args<'_>, group: Option<&[u8]>) -> CommandResult {
    let (db, key) = (cx.db(), cx.key(&args[1]));
    let mut entry = cx.keyspace.write(db, key);
    let stream = entry.collection_mut::<Stream>()?;
    let (policy, words) = parse_options(args, if group.is_some() { 3 } else { 2 })?;
    let Some(stream) = stream.filter(|stream| group.is_none_or(|name| stream.groups.get(name).is_some())) else {
        cx.reply.array(words.len());
        words.iter().for_each(|_| cx.reply.integer(NOT_FOUND));
        return Ok(());
    };
    let ids = words.iter().map(|word| ids::strict(word, 0)).collect::<Result<Vec<_>, _>>()?;
    let (mut removals, mut acknowledged) = (Removals::default(), Vec::new());
    cx.reply.array(ids.len());
    for id in ids {
        let reply = match group.and_then(|name| stream.groups.get_mut(name)).map(|group| group.acknowledge(id)) {
            None => removals.delete(stream, id, policy),
            Some(false) => NOT_FOUND,
            Some(true) => {
                acknowledged.push(id);
                // An entry that was gone before counts as deleted.
                removals.delete(stream, id, policy).max(DELETED)
            }
        };
        cx.reply.integer(reply);
    }
    removals.acknowledged.extend(group.map(|name| (name.to_vec(), acknowledged)));
    let references_count = removals.acknowledged.iter().map(|(_, ids)| ids.len() as u64).sum::<u64>();
    if removals.deleted.is_empty() {
        entry.commit_aside(references_count);
    } else {
        entry.commit(removals.entries_count().max(references_count));
        cx.notify(NotifyFlags::STREAM, "xdel", &args[1]);
    }
    removals.record(cx, &args[1]);
    Ok(())
}

/// Reads the policy and the ids, which may come in any order from the argument `at` on.
fn parse_options<'a>(args: &Args<'a>, mut at: usize) -> Result<(Policy, Vec<&'a [u8]>), CommandError> {
    let (mut policy, mut words) = (None, None);
    while let Some(option) = args.get(at) {
        match (Policy::parse(option), args.get(at + 1)) {
            (Some(given), _) if policy.is_none() => policy = Some(given),
            (None, Some(count)) if is_word(option, "IDS") => {
                let count = at_least_one(count, "ERR Number of IDs must be a positive integer")?;
                if count > args.len() - at - 2 {
                    return Err(CommandError::text_static(
                        "ERR The `numids` parameter must match the number of arguments",
                    ));
                }
                words = Some(args.iter().skip(at + 2).take(count).collect());
                at += 1 + count;
            }
            _ => return Err(CommandError::Syntax),
        }
        at += 1;
    }
    Ok((policy.unwrap_or(Policy::Keep), words.ok_or(CommandError::Syntax)?))
}

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "xdelex",
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, SHRINK),
        group: Group::Stream,
        since: "8.2.0",
        summary: "Removes entries from a stream, with regard to the groups that refer to them.",
        complexity: "O(1) for each entry, with DELREF O(N) in the number of groups in which it is pending",
        syntax: "key [KEEPREF | DELREF | ACKED] IDS <numids id [id ...]>",
        run: Run::OnKeys(xdelex),
    },
    CommandRow {
        name: "xackdel",
        arity: Arity::AtLeast(6),
        flags: Flags::WRITE.and(Flags::FAST),
        traits: &[],
        keys: Keys::At(1, Access::CHANGE_AND_REMOVE_SOME),
        group: Group::Stream,
        since: "8.2.0",
        summary: "Acknowledges entries for a group, and removes them from the stream.",
        complexity: "O(1) for each entry, with DELREF O(N) in the number of groups in which it is pending",
        syntax: "key group [KEEPREF | DELREF | ACKED] IDS <numids id [id ...]>",
        run: Run::OnKeys(xackdel),
    },
];
