//! The commands that change arrays of a document.

use std::ops::Range;

use super::targets::{Growth, Update, copies, reply_length};
use super::{PathText, integer, parse_value};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::json::{Editor, Json, Step};
use crate::resp::{Args, Reply};

const NO_ARRAY: &str = " or not an array";

fn length_of(value: Json<'_>) -> Option<usize> {
    if let Json::Array(array) = value { Some(array.len()) } else { None }
}

/// An index as a position. A negative one counts from the end, and can be before the beginning.
fn from_start(index: i64, length: usize) -> i64 {
    if index < 0 { index + length as i64 } else { index }
}

/// Inserts the arguments from `first` on into each array: before `index`, or else at its end.
fn insert_at(
    cx: &mut DataContext<'_>,
    args: &Args<'_>,
    (first, index): (usize, Option<i64>),
    event: &'static str,
    missing: impl FnOnce() -> CommandError,
) -> CommandResult {
    let (mut values, mut growth) = (Vec::new(), Growth::default());
    for text in args.iter().skip(first) {
        let value = parse_value(cx, text, "")?;
        growth = Growth {
            bytes: growth.bytes + value.document.view().text_bytes() + 1,
            depth: growth.depth.max(value.depth + 1),
        };
        values.push(value.document);
    }
    let position = |length| index.map_or(length as i64, |index| from_start(index, length));
    let update = Update::plan(cx, args, PathText::at(args, 2), growth, |value, _| match length_of(value) {
        Some(length) if !(0..=length as i64).contains(&position(length)) => {
            Err(CommandError::text_static("ERR index out of bounds"))
        }
        length => Ok(length.is_some()),
    })?;
    let (count, mut next_values) = (values.len(), copies(values, update.targets.len()));
    let results = update.apply(cx, event, |array| {
        let length = length_of(array.view()).unwrap_or(0);
        array.splice(position(length) as usize..position(length) as usize, next_values());
        length + count
    });
    update.reply(&mut cx.reply, results, reply_length, missing)
}

/// JSON.ARRAPPEND key path value [value ...].
pub fn append(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    insert_at(cx, args, (3, None), "json.arrappend", || PathText::at(args, 2).missing_as_given(NO_ARRAY))
}

/// JSON.ARRINSERT key path index value [value ...].
pub fn insert(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    insert_at(cx, args, (4, Some(integer(&args[3])?)), "json.arrinsert", || PathText::at(args, 2).missing(NO_ARRAY))
}

/// JSON.ARRPOP key [path [index]]. An index beyond either end means the element at that end.
pub fn pop(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let text = PathText::at(args, 2);
    // Redis takes an index that is no number for the last element, and passes it on to its replicas.
    let index = args
        .get(3)
        .map_or(Ok(-1), integer)
        .or_else(|error| if cx.has_strict_arguments() { Err(error) } else { Ok(-1) })?;
    // Empty arrays do not change, but have a result.
    let mut results = Vec::new();
    let update = Update::plan(cx, args, text, Growth::default(), |value, _| {
        results.push(length_of(value).map(|_| None));
        Ok(length_of(value).is_some_and(|length| length > 0))
    })?;
    let take_element = |array: &mut Editor<'_>| {
        let last = length_of(array.view())?.checked_sub(1)?;
        let step = Step::Index(from_start(index, last + 1).clamp(0, last as i64) as usize);
        let element = array.view().child(step)?.to_text();
        array.remove(step);
        Some(element)
    };
    update.apply_by_number(cx, "json.arrpop", |array, number| {
        results[number] = Some(take_element(array));
        true
    });
    let write = |reply: &mut Reply<'_>, element: Option<Vec<u8>>| match element {
        Some(element) => reply.bulk_owned(element),
        None => reply.null(),
    };
    update.reply(&mut cx.reply, results, write, || text.missing(NO_ARRAY))
}

/// The elements that JSON.ARRTRIM keeps. As in Redis, a `stop` before the beginning means the first element.
fn kept_range(start: i64, stop: i64, length: usize) -> Range<usize> {
    let start = from_start(start, length).max(0) as usize;
    let end = (from_start(stop, length).max(0) as usize).saturating_add(1).min(length);
    if start < end { start..end } else { 0..0 }
}

/// JSON.ARRTRIM key path start stop.
pub fn trim(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, start, stop) = (PathText::at(args, 2), integer(&args[3])?, integer(&args[4])?);
    let update = Update::plan(cx, args, text, Growth::default(), |value, _| Ok(length_of(value).is_some()))?;
    let results = update.apply(cx, "json.arrtrim", |array: &mut Editor<'_>| {
        let length = length_of(array.view()).unwrap_or(0);
        let kept = kept_range(start, stop, length);
        for removed in [kept.end..length, 0..kept.start].into_iter().filter(|range| !range.is_empty()) {
            array.splice(removed, Vec::new());
        }
        kept.len()
    });
    update.reply(&mut cx.reply, results, reply_length, || text.missing(NO_ARRAY))
}
