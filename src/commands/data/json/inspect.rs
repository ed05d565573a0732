//! The commands that describe values of a document. With a legacy path, each has its own errors, which are Redis's.

use std::ops::Range;

use super::{NO_KEY, PathText, bytes_max, check_reply_size, integer, parse_value, read, wrong_arity, wrong_type};
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::json::path::{Budget, are_identical};
use crate::keyspace::modules::json::{Entries, Json};
use crate::resp::{Args, Reply, RespVersion};

/// The values that a path selects in a document.
pub struct Selected<'d> {
    pub values: Vec<Json<'d>>,
    is_legacy: bool,
}

impl<'d> Selected<'d> {
    pub fn of(text: PathText<'_>, root: Json<'d>) -> Result<Selected<'d>, CommandError> {
        let path = text.parse()?;
        let mut budget = Budget::BASE;
        budget.allow_for(root);
        Ok(Selected { values: path.values(root, &mut budget)?, is_legacy: path.is_legacy })
    }

    /// Replies for each value. `describe` does that, or returns false if the value has the wrong type. For a legacy path,
    /// `refusal` gives the error for such a value, or for none. Without an error, the reply is null.
    pub fn reply_each(
        self,
        reply: &mut Reply<'_>,
        mut describe: impl FnMut(&mut Reply<'_>, Json<'d>) -> Result<bool, CommandError>,
        refusal: impl Fn(Option<Json<'d>>) -> Option<CommandError>,
    ) -> CommandResult {
        let refuse = |reply: &mut Reply<'_>, value| null_or(reply, self.is_legacy.then(|| refusal(value)).flatten());
        match self.is_legacy {
            true if self.values.is_empty() => return refuse(reply, None),
            true => {}
            false => reply.array(self.values.len()),
        }
        self.values
            .iter()
            .try_for_each(|value| if describe(reply, *value)? { Ok(()) } else { refuse(reply, Some(*value)) })
    }

    /// Like [`Selected::reply_each`], with a number for each value.
    fn reply_numbers(
        self,
        reply: &mut Reply<'_>,
        number: impl Fn(Json<'d>) -> Option<usize>,
        refusal: impl Fn(Option<Json<'d>>) -> Option<CommandError>,
    ) -> CommandResult {
        self.reply_each(
            reply,
            |reply, value| Ok(number(value).map(|number| reply.integer(number as i64)).is_some()),
            refusal,
        )
    }
}

/// Replies with null, unless there is an error.
pub fn null_or(reply: &mut Reply<'_>, error: Option<CommandError>) -> CommandResult {
    error.map_or(Ok(()), Err)?;
    reply.null();
    Ok(())
}

/// The usual reply for a key that does not exist.
fn reply_no_key(reply: &mut Reply<'_>, text: PathText<'_>) -> CommandResult {
    null_or(reply, (!text.is_legacy()).then_some(NO_KEY))
}

/// JSON.TYPE key [path]. In RESP3, an array of one element encloses the reply.
pub fn type_of(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (root, reply) = read(cx, &args[1])?;
    if reply.version() == RespVersion::V3 {
        reply.array(1);
    }
    let Some(root) = root else { return null_or(reply, None) };
    let describe = |reply: &mut Reply<'_>, value: Json<'_>| {
        reply.bulk(value.type_name().as_bytes());
        Ok(true)
    };
    Selected::of(PathText::at(args, 2), root)?.reply_each(reply, describe, |_| None)
}

/// JSON.STRLEN key [path].
pub fn string_length(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, limit) = (PathText::at(args, 2), bytes_max(cx));
    let (root, reply) = read(cx, &args[1])?;
    let Some(root) = root else { return reply_no_key(reply, text) };
    let selected = Selected::of(text, root)?;
    // A length is counted each time, and a path can select a long string again and again.
    let strings: Vec<_> = selected.values.iter().copied().filter(|value| matches!(value, Json::String(_))).collect();
    check_reply_size(&strings, limit.saturating_add(root.size_bytes()))?;
    let length = |value| if let Json::String(text) = value { Some(text.unescaped_len()) } else { None };
    selected.reply_numbers(reply, length, |found| {
        Some(found.map_or_else(|| text.missing(""), |found| wrong_type("string", found)))
    })
}

/// JSON.ARRLEN key [path].
pub fn array_length(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, (root, reply)) = (PathText::at(args, 2), read(cx, &args[1])?);
    let Some(root) = root else { return reply_no_key(reply, text) };
    let length = |value| if let Json::Array(array) = value { Some(array.len()) } else { None };
    let refusal = |found: Option<_>| Some(text.missing_as_given(if found.is_some() { " or not an array" } else { "" }));
    Selected::of(text, root)?.reply_numbers(reply, length, refusal)
}

/// JSON.OBJLEN key [path].
pub fn object_length(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, (root, reply)) = (PathText::at(args, 2), read(cx, &args[1])?);
    let Some(root) = root else {
        return null_or(reply, (!text.is_legacy()).then(|| text.missing(" or not an object")));
    };
    let length = |value| if let Json::Object(object) = value { Some(object.len()) } else { None };
    Selected::of(text, root)?.reply_numbers(reply, length, |found| found.map(|found| wrong_type("object", found)))
}

/// JSON.OBJKEYS key [path].
pub fn object_keys(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, limit) = (PathText::at(args, 2), bytes_max(cx));
    let (root, reply) = read(cx, &args[1])?;
    let Some(root) = root else { return reply_no_key(reply, text) };
    let mut room_bytes = limit.saturating_add(root.size_bytes());
    let describe = |reply: &mut Reply<'_>, value: Json<'_>| {
        let Json::Object(object) = value else { return Ok(false) };
        reply.array(object.len());
        for (name, _) in object.members() {
            let name = name.unescaped();
            room_bytes = room_bytes.checked_sub(name.len() + 4).ok_or(super::REPLY_TOO_LARGE)?;
            reply.bulk(&name);
        }
        Ok(true)
    };
    Selected::of(text, root)?.reply_each(reply, describe, |found| found.map(|_| text.missing(" or not an object")))
}

/// The indexes that JSON.ARRINDEX searches. Both bounds are moved into the array. `stop` is left out, and 0 means the end.
fn searched_range(array: Entries<'_>, start: i64, stop: i64) -> Range<usize> {
    let len = array.len() as i64;
    let start = if start < 0 { start + len } else { start.min(len - 1) };
    let stop = if stop <= 0 { stop + len } else { stop.min(len) };
    start.max(0) as usize..stop.max(0) as usize
}

/// JSON.ARRINDEX key path value [start [stop]]. -1 stands for an array without the value.
pub fn array_index(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, wanted) = (PathText::at(args, 2), parse_value(cx, &args[3], "ERR ")?.document);
    let (start, stop) = (args.get(4).map_or(Ok(0), integer)?, args.get(5).map_or(Ok(0), integer)?);
    if args.len() > 6 {
        return Err(wrong_arity(args));
    }
    let (root, reply) = read(cx, &args[1])?;
    let (root, mut budget) = (root.ok_or_else(|| text.missing_as_given(""))?, Budget::BASE);
    budget.allow_for(root);
    let describe = |reply: &mut Reply<'_>, value: Json<'_>| {
        let Json::Array(array) = value else { return Ok(false) };
        let range = searched_range(array, start, stop);
        let mut found = -1;
        for (index, element) in range.clone().zip(array.elements(range.start)) {
            if are_identical(element, wanted.view(), &mut budget)? {
                found = index as i64;
                break;
            }
        }
        reply.integer(found);
        Ok(true)
    };
    let refusal = |found: Option<_>| Some(found.map_or_else(|| text.missing(""), |found| wrong_type("array", found)));
    Selected::of(text, root)?.reply_each(reply, describe, refusal)
}

/// JSON.DEBUG MEMORY key [path].
pub fn memory(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, (root, reply)) = (PathText::at(args, 3), read(cx, &args[2])?);
    let Some(root) = root else {
        if text.is_legacy() {
            reply.integer(0)
        } else {
            reply.array(0)
        }
        return Ok(());
    };
    Selected::of(text, root)?.reply_numbers(reply, |value| Some(value.memory_bytes()), |_| Some(text.missing("")))
}

/// JSON.DEBUG HELP.
pub fn help(cx: &mut DataContext<'_>, _: &Args<'_>) -> CommandResult {
    cx.reply.array(2);
    cx.reply.bulk(b"MEMORY <key> [path] - reports memory usage");
    cx.reply.bulk(b"HELP                - this message");
    Ok(())
}
