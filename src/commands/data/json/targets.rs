//! How every write changes a document: it finds its targets, checks the limits, and only then edits them. So an error
//! changes nothing.
//!
//! Later and inner targets are edited first, which keeps the locations of the others valid. Redis would get another
//! result where targets overlap and for some paths, and refuses others. Such a write is recorded once for each target
//! with a plain path, or as the new value around all targets.

use std::ops::Range;

use super::{NO_KEY, OTHER_TYPE, PathText, budget, bytes_max, patches, strictness};
use crate::config::NotifyFlags;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::json::path::{Budget, Path};
use crate::keyspace::modules::json::{Document, Editor, Json, Location};
use crate::resp::{Args, Reply};

/// The work of edits, in the steps of a [`Budget`]. An edit may go through its value, and copies each level above it.
const EDITED_BYTES_PER_STEP: usize = 32;
const STEPS_PER_LEVEL: usize = 32;
/// The search has paid for so many levels.
const FREE_LEVELS: usize = 8;

/// The values that a write changes.
#[derive(Default)]
pub struct Targets {
    locations: Vec<u8>,
    /// In the order of their edits: the bytes of the location, and the number among all selected values.
    list: Vec<(Range<usize>, usize)>,
    /// How many values the path has selected, those of other types included.
    pub selected_count: usize,
    /// The request itself has the same effect on Redis.
    pub is_portable: bool,
}

/// What a write adds to each of its targets.
#[derive(Clone, Copy, Default)]
pub struct Growth {
    /// Text, about.
    pub bytes: usize,
    /// How many levels of arrays and objects the target has afterwards, as far as the write decides.
    pub depth: usize,
}

impl Targets {
    /// Finds the selected values that `accepts` returns true for.
    pub fn find<'d>(
        path: &Path<'_>,
        root: Json<'d>,
        budget: &mut Budget,
        mut accepts: impl FnMut(Json<'d>, Location<'_>) -> Result<bool, CommandError>,
    ) -> Result<Targets, CommandError> {
        let (mut targets, mut outcome) = (Targets { is_portable: path.is_portable(), ..Targets::default() }, Ok(()));
        let mut selected_bytes = 0_usize;
        budget.allow_for(root);
        path.locate(root, budget, &mut |value, location| {
            selected_bytes = selected_bytes.saturating_add(value.size_bytes());
            outcome = accepts(value, location).map(|is_target| targets.push(is_target.then_some(location)));
            outcome.is_ok()
        })?;
        outcome?;
        if targets.list.len() > 1 {
            let levels_count: usize =
                targets.iter().map(|(location, _)| location.depth().saturating_sub(FREE_LEVELS)).sum();
            budget.spend(selected_bytes / EDITED_BYTES_PER_STEP + levels_count * STEPS_PER_LEVEL)?;
            let Targets { locations, list, is_portable, .. } = &mut targets;
            let location = |target: &(Range<usize>, usize)| Location(&locations[target.0.clone()]);
            list.sort_by(|one, other| location(other).cmp(&location(one)));
            *is_portable &= !list.array_windows().any(|[inner, outer]| location(outer).contains(location(inner)));
        }
        Ok(targets)
    }

    /// Notes a selected value, with its location if it is a target.
    pub fn push(&mut self, location: Option<Location<'_>>) {
        if let Some(location) = location {
            self.list.push((self.locations.len()..self.locations.len() + location.0.len(), self.selected_count));
            self.locations.extend_from_slice(location.0);
        }
        self.selected_count += 1;
    }

    pub fn len(&self) -> usize {
        self.list.len()
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The locations in the order of their edits, each with its number among all selected values.
    pub fn iter(&self) -> impl Iterator<Item = (Location<'_>, usize)> {
        self.list.iter().map(|(range, number)| (Location(&self.locations[range.clone()]), *number))
    }

    /// Lets `change` edit each target, as [`Editor::edit_each`] does.
    pub fn edit(&self, document: &mut Editor<'_>, change: impl FnMut(&mut Editor<'_>, usize) -> bool) {
        match &self.list[..] {
            [(range, number)] => document.edit_each(&[(Location(&self.locations[range.clone()]), *number)], change),
            _ => document.edit_each(&Vec::from_iter(self.iter()), change),
        }
    }

    /// Leaves out the targets that are within another one, or that come twice.
    pub fn keep_outermost(&mut self) {
        let locations = &self.locations;
        self.list.reverse();
        self.list.dedup_by(|later, earlier| {
            Location(&locations[earlier.0.clone()]).contains(Location(&locations[later.0.clone()]))
        });
        self.list.reverse();
    }

    /// Checks the depth and the size that the document will have, and the memory for copies of a value. `kept_bytes` is
    /// the size of what stays of it.
    pub fn check(&self, cx: &mut DataContext<'_>, kept_bytes: usize, growth: Growth) -> CommandResult {
        let depth_max = strictness(cx).depth_max();
        if growth.depth > 0 && self.iter().any(|(location, _)| location.depth() + growth.depth > depth_max) {
            return Err(CommandError::formatted(format!(
                "ERR recursion limit exceeded: a document has at most {depth_max} levels"
            )));
        }
        let added_bytes = growth.bytes.saturating_mul(self.len());
        if added_bytes > 0 && kept_bytes.saturating_add(added_bytes) > bytes_max(cx) {
            return Err(CommandError::text_static("ERR the document would exceed proto-max-bulk-len"));
        }
        if self.len() > 1 && !cx.keyspace_with_room().1.has(added_bytes) {
            Err(CommandError::OutOfMemory)
        } else {
            Ok(())
        }
    }

    /// Records `words` once for each target, with its path in place of the third word. The write must be complete.
    pub fn journal_each(&self, cx: &mut DataContext<'_>, words: &[&[u8]]) {
        self.journal_each_by(cx, words[1], words.iter().map(|word| word.len()).sum(), |cx, _, path| {
            cx.journal_as(&[&words[..2], &[path], &words[3..]].concat());
        });
    }

    /// Lets `record` record about `record_bytes` for each target, with its location and its path. Records the value
    /// around all targets instead if that is shorter, or if a path needs escapes, which Redis gets wrong in writes. If that
    /// value is large and has a single target, records `patches` for it.
    pub fn journal_each_by(
        &self,
        cx: &mut DataContext<'_>,
        key: &[u8],
        record_bytes: usize,
        mut record: impl FnMut(&mut DataContext<'_>, Location<'_>, &[u8]),
    ) {
        const FRAMING_BYTES: usize = 32;
        /// So few bytes of records are never worth the text of their ancestor.
        const SHORT_BYTES_MAX: usize = 1024;
        if !cx.journals() {
            return;
        }
        let records_bytes = self.len().saturating_mul(record_bytes + FRAMING_BYTES) + self.locations.len();
        let locations = || self.iter().map(|(location, _)| location);
        let needs_escapes = locations().any(Location::needs_escapes);
        let may_be_long = self.len() > 1 && records_bytes > SHORT_BYTES_MAX;
        let ancestor = locations().next().filter(|_| needs_escapes || may_be_long).and_then(|first| {
            let ancestor = first.plain_ancestor(locations());
            let is_better = |value: &Json<'_>| needs_escapes || records_bytes > value.size_bytes();
            let commands = before_write(cx, key, |root| {
                let value = root.and_then(|root| ancestor.steps().try_fold(root, Json::child)).filter(is_better);
                let large = value.filter(|value| self.len() == 1 && value.size_bytes() > SHORT_BYTES_MAX);
                Ok(match large.and_then(|value| patches::for_change(value, first.steps().skip(ancestor.depth()))) {
                    Some(patches) => Some(("JSON.MERGE", patches)),
                    None => value.map(|value| ("JSON.SET", vec![value.to_text()])),
                })
            });
            Some((ancestor.to_path(), commands.ok()??))
        });
        match ancestor {
            Some((path, (name, texts))) => {
                texts.iter().for_each(|text| cx.journal_as(&[name.as_bytes(), key, &path, text]))
            }
            None => self.iter().for_each(|(location, _)| record(cx, location, &location.to_path())),
        }
    }
}

/// The document at a key that is about to change, for the search of the targets.
pub fn before_write<R>(
    cx: &mut DataContext<'_>,
    key: &[u8],
    look: impl FnOnce(Option<Json<'_>>) -> Result<R, CommandError>,
) -> Result<R, CommandError> {
    let (db, key) = (cx.db(), cx.key(key));
    let entry = cx.keyspace.write(db, key);
    look(entry.collection::<Document>().map_err(|_| OTHER_TYPE)?.map(Document::view))
}

/// Lets `change` edit the document that [`before_write`] has found, and publishes the event.
pub fn write(cx: &mut DataContext<'_>, key: &[u8], event: &'static str, change: impl FnOnce(&mut Editor<'_>)) {
    let (db, key) = (cx.db(), cx.key(key));
    let mut entry = cx.keyspace.write(db, key);
    change(&mut entry.edit_document().ok().flatten().expect("the command has found a document"));
    entry.commit(1);
    cx.notify(NotifyFlags::MODULE, event, key.bytes);
}

/// A write to the values of a document that exists.
pub struct Update<'a> {
    args: Args<'a>,
    pub targets: Targets,
    pub is_legacy: bool,
}

impl<'a> Update<'a> {
    /// Finds the targets, and checks that each can grow so much.
    pub fn plan(
        cx: &mut DataContext<'_>,
        args: &Args<'a>,
        text: PathText<'_>,
        growth: Growth,
        accepts: impl FnMut(Json<'_>, Location<'_>) -> Result<bool, CommandError>,
    ) -> Result<Update<'a>, CommandError> {
        let mut budget = budget(cx);
        let strictness = strictness(cx);
        let (targets, size_bytes, is_legacy) = before_write(cx, &args[1], |root| {
            let (root, path) = (root.ok_or(NO_KEY)?, text.parse_as(strictness)?);
            Ok((Targets::find(&path, root, &mut budget, accepts)?, root.size_bytes(), path.is_legacy))
        })?;
        targets.check(cx, size_bytes, growth)?;
        Ok(Update { args: *args, targets, is_legacy })
    }

    /// Lets `change` edit each target, as [`Editor::edit_each`] does, and records the write.
    pub fn apply_by_number(
        &self,
        cx: &mut DataContext<'_>,
        event: &'static str,
        change: impl FnMut(&mut Editor<'_>, usize) -> bool,
    ) {
        if self.targets.is_empty() {
            return;
        }
        write(cx, &self.args[1], event, |document| self.targets.edit(document, change));
        if !self.targets.is_portable {
            self.targets.journal_each(cx, &self.args.iter().collect::<Vec<_>>());
        }
    }

    /// Lets `change` edit each target. Returns a result for each selected value, which is `None` if it is no target.
    pub fn apply<T>(
        &self,
        cx: &mut DataContext<'_>,
        event: &'static str,
        mut change: impl FnMut(&mut Editor<'_>) -> T,
    ) -> Vec<Option<T>> {
        let mut results: Vec<Option<T>> = (0..self.targets.selected_count).map(|_| None).collect();
        self.apply_by_number(cx, event, |target, number| {
            results[number] = Some(change(target));
            true
        });
        results
    }

    /// Replies with all results, or for a legacy path with the last one. Without any, that gets the error `missing`.
    pub fn reply<T>(
        &self,
        reply: &mut Reply<'_>,
        results: Vec<Option<T>>,
        mut write: impl FnMut(&mut Reply<'_>, T),
        missing: impl FnOnce() -> CommandError,
    ) -> CommandResult {
        if self.is_legacy {
            write(reply, results.into_iter().flatten().next_back().ok_or_else(missing)?);
            return Ok(());
        }
        reply.array(results.len());
        for result in results {
            match result {
                Some(result) => write(reply, result),
                None => reply.null(),
            }
        }
        Ok(())
    }
}

pub fn reply_length(reply: &mut Reply<'_>, length: usize) {
    reply.integer(length as i64);
}

/// Gives out a value so many times. The last one is the value itself, so that a single use copies nothing.
pub fn copies<T: Clone + Default>(mut value: T, mut count: usize) -> impl FnMut() -> T {
    move || {
        count -= 1;
        if count == 0 { std::mem::take(&mut value) } else { value.clone() }
    }
}
