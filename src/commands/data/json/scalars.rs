//! The commands that change numbers, booleans and strings of a document.

use super::get::reply_scalar;
use super::targets::{Growth, Update, reply_length};
use super::{PathText, parse_value, shown};
use crate::base::hash::HashMap;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::json::{Document, Json, Number};
use crate::resp::{Args, Reply, RespVersion};

#[derive(Clone, Copy)]
pub enum Operation {
    Add,
    Multiply,
    Raise,
}

impl Operation {
    fn event(self) -> &'static str {
        match self {
            Operation::Add => "json.numincrby",
            Operation::Multiply => "json.nummultby",
            Operation::Raise => "json.numpowby",
        }
    }

    /// The result, which is an integer if both numbers are and it has 64 bits. Also whether Redis gets the same: it lets
    /// integers wrap around. So from a primary or a file, which `is_replayed` says, no power of integers is an error.
    fn apply(self, left: Number, right: Number, is_replayed: bool) -> Result<(Number, bool), CommandError> {
        let integers = left.to_i64().zip(right.to_i64());
        let exact = integers.and_then(|(left, right)| match self {
            Operation::Add => left.checked_add(right),
            Operation::Multiply => left.checked_mul(right),
            Operation::Raise => left.checked_pow(right.try_into().ok()?),
        });
        let float = match (self, exact) {
            (_, Some(integer)) => return Ok((Number::Integer(integer.into()), true)),
            (Operation::Add, None) => left.to_f64() + right.to_f64(),
            (Operation::Multiply, None) => left.to_f64() * right.to_f64(),
            (Operation::Raise, None) => left.to_f64().powf(right.to_f64()),
        };
        match integers {
            _ if float.is_finite() => Ok((Number::Float(float), integers.is_none())),
            Some((base, power)) if is_replayed => Ok((Number::Integer(base.wrapping_pow(power as u32).into()), true)),
            _ => Err(CommandError::text_static("ERR result is not a number")),
        }
    }
}

/// JSON.NUMINCRBY key path value, and its like. In RESP2 the reply is the text of the results.
pub fn calculate(cx: &mut DataContext<'_>, args: &Args<'_>, operation: Operation) -> CommandResult {
    let (text, is_replayed) = (PathText::at(args, 2), !cx.has_strict_arguments());
    // As in Redis, a wrong operand is an error only if there is a number to change.
    let operand = parse_value(cx, &args[3], "ERR ")
        .and_then(|parsed| parsed.document.view().number().ok_or(CommandError::text_static("bad input number")));
    let (mut results, mut is_like_redis) = (Vec::<Option<Number>>::new(), true);
    // A number that is selected several times changes as often.
    let mut latest: HashMap<Vec<u8>, Number> = HashMap::default();
    let mut update = Update::plan(cx, args, text, Growth::default(), |value, location| {
        let Some(number) = value.number() else {
            results.push(None);
            return Ok(false);
        };
        let (result, is_same) =
            operation.apply(latest.get(location.0).copied().unwrap_or(number), operand.clone()?, is_replayed)?;
        is_like_redis &= is_same;
        latest.insert(location.0.to_vec(), result);
        results.push(Some(result));
        Ok(true)
    })?;
    let is_portable = std::mem::replace(&mut update.targets.is_portable, true) && is_like_redis;
    update.apply_by_number(cx, operation.event(), |target, number| {
        results[number].into_iter().for_each(|result| target.set(result.into()));
        true
    });
    if !is_portable {
        const NUMBER_BYTES: usize = 24;
        update.targets.journal_each_by(cx, &args[1], args[1].len() + NUMBER_BYTES, |cx, location, path| {
            cx.journal_as(&[b"JSON.SET", &args[1], path, &latest[location.0].with_view(|view| view.to_text())]);
        });
    }
    if cx.reply.version() == RespVersion::V3 {
        update.is_legacy = false;
    } else if !update.is_legacy {
        let texts = results
            .iter()
            .map(|result| result.map_or_else(|| b"null".to_vec(), |result| result.with_view(|view| view.to_text())));
        cx.reply.bulk(&[b"[", &texts.collect::<Vec<_>>().join(&b',')[..], b"]"].concat());
        return Ok(());
    }
    let write = |reply: &mut Reply<'_>, result: Number| {
        result.with_view(|view| if update.is_legacy { reply.bulk(&view.to_text()) } else { reply_scalar(reply, view) });
    };
    update.reply(&mut cx.reply, results, write, || text.missing(" or does not contains a number"))
}

/// JSON.TOGGLE key path.
pub fn toggle(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let text = PathText::at(args, 2);
    let update = Update::plan(cx, args, text, Growth::default(), |value, _| Ok(matches!(value, Json::Bool(_))))?;
    let results = update.apply(cx, "json.toggle", |target| {
        let toggled = matches!(target.view(), Json::Bool(false));
        target.set(Document::from(Json::Bool(toggled)));
        toggled
    });
    let write = |reply: &mut Reply<'_>, value: bool| match update.is_legacy {
        true => reply.bulk(if value { b"true" } else { b"false" }),
        false => reply.integer(value.into()),
    };
    update.reply(&mut cx.reply, results, write, || text.missing(" or not a bool"))
}

/// JSON.STRAPPEND key [path] value. Returns the new lengths in bytes.
pub fn append(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, value) = if args.len() == 3 { (PathText(b"."), &args[2]) } else { (PathText::at(args, 2), &args[3]) };
    let parsed = parse_value(cx, value, "ERR ");
    // As in Redis, a wrong value is an error only if there is a string to append to.
    let more = parsed.as_ref().map_err(Clone::clone).and_then(|parsed| match parsed.document.view() {
        Json::String(more) => Ok(more),
        _ => Err(CommandError::quoting(
            "WRONGTYPE wrong type of path value - expected string but found ",
            shown(value),
            "",
        )),
    });
    let update = Update::plan(cx, args, text, Growth { bytes: value.len(), depth: 0 }, |value, _| match value {
        Json::String(_) => more.clone().map(|_| true),
        _ => Ok(false),
    })?;
    let results = update.apply(cx, "json.strappend", |target| {
        more.iter().for_each(|more| target.append(*more));
        if let Json::String(text) = target.view() { text.unescaped_len() } else { 0 }
    });
    update.reply(&mut cx.reply, results, reply_length, || text.missing(" or not a string"))
}
