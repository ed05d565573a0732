//! JSON.GET, JSON.MGET and JSON.RESP: values of a document as text, or as nested replies.

use super::inspect::{Selected, null_or};
use super::{PathText, REPLY_TOO_LARGE, bytes_max, check_reply_size, read, select, wrong_arity};
use crate::base::hash::HashSet;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::json::path::{Budget, Path};
use crate::keyspace::modules::json::{Json, Layout, Step};
use crate::resp::{Args, BOUNDED_REPLY_BYTES, REPLY_TOO_LONG, Reply, RespVersion};

/// How JSON.GET replies. Only RESP3 has a choice.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Text,
    /// Scalars are replies of their types, and arrays and objects are text.
    ExpandScalars,
    Expand,
}

struct Options<'a> {
    layout: Layout<'a>,
    format: Format,
    paths: Vec<PathText<'a>>,
}

impl<'a> Options<'a> {
    fn parse(args: &Args<'a>, version: RespVersion) -> Result<Options<'a>, CommandError> {
        let mut options = Options { layout: Layout::COMPACT, format: Format::Text, paths: Vec::new() };
        let mut words = args.iter().skip(2);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| wrong_arity(args));
            match word {
                [b'$' | b'.', ..] => options.paths.push(PathText(word)),
                _ if is_word(word, "INDENT") => options.layout.indent = value()?,
                _ if is_word(word, "NEWLINE") => options.layout.newline = value()?,
                _ if is_word(word, "SPACE") => options.layout.space = value()?,
                _ if is_word(word, "NOESCAPE") => {}
                _ if is_word(word, "FORMAT") && version == RespVersion::V2 => {
                    return Err(CommandError::text_static("ERR FORMAT argument is not supported on RESP2"));
                }
                _ if is_word(word, "FORMAT") => {
                    let formats =
                        [("STRING", Format::Text), ("EXPAND1", Format::ExpandScalars), ("EXPAND", Format::Expand)];
                    let name = value()?;
                    let format = formats.into_iter().find(|(known, _)| is_word(name, known));
                    options.format = format.ok_or(CommandError::text_static("ERR wrong reply format"))?.1;
                }
                _ => options.paths.push(PathText(word)),
            }
        }
        Ok(options)
    }
}

/// The limit of a reply about one document. All of it can always be read.
fn reply_bytes_max(bytes_max: usize, root: Json<'_>) -> usize {
    bytes_max.saturating_add(root.size_bytes())
}

/// Appends the one value of a legacy path, or else the array of all values.
fn write_values(layout: &Layout<'_>, values: &[Json<'_>], is_legacy: bool, level: usize, out: &mut Vec<u8>) {
    match values {
        [value] if is_legacy => layout.write(*value, level, out),
        _ => layout.write_array(values, level, out),
    }
}

/// The text for one path. `None` if it is a legacy path that selects nothing.
fn text_of(
    path: &Path<'_>,
    root: Json<'_>,
    layout: &Layout<'_>,
    budget: &mut Budget,
) -> Result<Option<Vec<u8>>, CommandError> {
    let selected;
    let values = if path.is_root() {
        &[root]
    } else {
        selected = select(budget, path, root)?;
        &selected[..]
    };
    if path.is_legacy && values.is_empty() {
        return Ok(None);
    }
    check_reply_size(values, layout.bytes_max)?;
    let size_bytes: usize = values.iter().map(|value| value.size_bytes() + 1).sum();
    let size_bytes = size_bytes.min(layout.bytes_max);
    // The text of a packed value is longer than its size.
    let mut text = Vec::with_capacity(size_bytes + (size_bytes / 2).min(4096) + 2);
    write_values(layout, values, path.is_legacy, 0, &mut text);
    if text.len() > layout.bytes_max { Err(REPLY_TOO_LARGE) } else { Ok(Some(text)) }
}

/// JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]].
pub fn get(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    match reply_with_values(cx, args) {
        Err(error) if cx.bounds_reply() && error == REPLY_TOO_LARGE => Err(CommandError::text_static(REPLY_TOO_LONG)),
        result => result,
    }
}

fn reply_with_values(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (options, limit) = (Options::parse(args, cx.reply.version())?, bytes_max(cx));
    let (work_budget, is_bounded) = (cx.work_budget(), cx.bounds_reply());
    let (root, reply) = read(cx, &args[1])?;
    let Some(root) = root else { return null_or(reply, None) };
    let bytes_max = if is_bounded { BOUNDED_REPLY_BYTES } else { reply_bytes_max(limit, root) };
    let layout = Layout { bytes_max, ..options.layout };
    let paths = if options.paths.is_empty() { &[PathText(b".")] } else { &options.paths[..] };
    if let Some(budget) = work_budget.filter(|_| paths.iter().any(|path| matches!(path.0, b"." | b"$"))) {
        budget.check(root.size_bytes())?;
    }
    match (paths, options.format) {
        ([path], Format::Text) => {
            let text = text_of(&path.parse()?, root, &layout, &mut { Budget::BASE })?;
            reply.bulk_owned(text.ok_or_else(|| path.missing(""))?);
        }
        (_, Format::Text) => reply.bulk_owned(text_of_several(paths, root, &layout)?),
        (_, format) => {
            let lists = select_for_each(paths, root, usize::MAX, layout.bytes_max)?;
            reply.array(lists.len());
            for (_, values) in lists {
                reply.array(values.len());
                values.into_iter().for_each(|value| reply_expanded(reply, value, format));
            }
        }
    }
    Ok(())
}

/// The text of a path, and the values that it selects.
type Selection<'a, 'd> = (&'a [u8], Vec<Json<'d>>);

/// The first `count` values of each path. All paths share one budget.
fn select_for_each<'a, 'd>(
    paths: &[PathText<'a>],
    root: Json<'d>,
    count: usize,
    bytes_max: usize,
) -> Result<Vec<Selection<'a, 'd>>, CommandError> {
    let mut budget = Budget::BASE;
    budget.allow_for(root);
    let select = |path: &PathText<'a>| Ok((path.0, path.parse()?.up_to(count, root, &mut budget)?));
    let lists = paths.iter().map(select).collect::<Result<Vec<_>, CommandError>>()?;
    check_reply_size(&lists.iter().flat_map(|(_, values)| values).copied().collect::<Vec<_>>(), bytes_max)?;
    Ok(lists)
}

/// An object with a member for each path. Its values are arrays, unless all paths have the legacy syntax.
fn text_of_several(paths: &[PathText<'_>], root: Json<'_>, layout: &Layout<'_>) -> Result<Vec<u8>, CommandError> {
    let mut seen = HashSet::default();
    let paths: Vec<_> = paths.iter().copied().filter(|path| seen.insert(path.0)).collect();
    let is_legacy = paths.iter().all(|path| path.is_legacy());
    let members = select_for_each(&paths, root, if is_legacy { 1 } else { usize::MAX }, layout.bytes_max)?;
    if let Some((path, _)) = members.iter().find(|(_, values)| is_legacy && values.is_empty()) {
        return Err(PathText(path).missing_as_given(""));
    }
    let mut text = Vec::new();
    layout.write_object(&members, &mut text, |values, out| write_values(layout, values, is_legacy, 1, out));
    if text.len() > layout.bytes_max { Err(REPLY_TOO_LARGE) } else { Ok(text) }
}

/// JSON.MGET key [key ...] path. A key without a document or without the value gives a null.
pub fn get_several(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (keys_count, limit, mut budget) = (args.len() - 2, bytes_max(cx), Budget::BASE);
    let path = PathText::at(args, args.len() - 1).parse()?;
    cx.reply.array(keys_count);
    for key in args.iter().skip(1).take(keys_count) {
        let root = read(cx, key).ok().and_then(|(root, _)| root);
        let layout = |root| Layout { bytes_max: reply_bytes_max(limit, root), ..Layout::COMPACT };
        let text = root.map(|root| text_of(&path, root, &layout(root), &mut budget));
        match text.transpose()?.flatten() {
            Some(text) => cx.reply.bulk_owned(text),
            None => cx.reply.null(),
        }
        if cx.reply.is_cut_off() {
            break;
        }
    }
    Ok(())
}

/// Replies with a number, a string or null. Any other value counts as null.
pub fn reply_scalar(reply: &mut Reply<'_>, value: Json<'_>) {
    match (value, value.number()) {
        (_, Some(number)) if let Some(integer) = number.to_i64() => reply.integer(integer),
        (_, Some(number)) => reply.double(number.to_f64()),
        (Json::String(text), _) => reply.bulk(&text.unescaped()),
        _ => reply.null(),
    }
}

fn reply_children(reply: &mut Reply<'_>, value: Json<'_>, mut reply_child: impl FnMut(&mut Reply<'_>, Json<'_>)) {
    for (step, child) in value.children() {
        if let Step::Name(name) = step {
            reply.bulk(&name.unescaped());
        }
        reply_child(reply, child);
    }
}

fn reply_expanded(reply: &mut Reply<'_>, value: Json<'_>, format: Format) {
    match value {
        Json::Array(_) | Json::Object(_) if format == Format::ExpandScalars => {
            return reply.bulk_owned(value.to_text());
        }
        Json::Array(entries) => reply.array(entries.len()),
        Json::Object(entries) => reply.map(entries.len()),
        Json::Bool(value) => reply.boolean(value),
        scalar => reply_scalar(reply, scalar),
    }
    reply_children(reply, value, |reply, child| reply_expanded(reply, child, format));
}

fn reply_nested(reply: &mut Reply<'_>, value: Json<'_>) {
    match value {
        Json::Array(entries) => {
            reply.array(1 + entries.len());
            reply.simple("[");
        }
        Json::Object(entries) => {
            reply.array(1 + 2 * entries.len());
            reply.simple("{");
        }
        Json::Bool(value) => reply.simple(if value { "true" } else { "false" }),
        scalar => reply_scalar(reply, scalar),
    }
    reply_children(reply, value, reply_nested);
}

/// JSON.RESP key [path].
pub fn resp(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (text, limit) = (PathText::at(args, 2), bytes_max(cx));
    let (root, reply) = read(cx, &args[1])?;
    let Some(root) = root else { return null_or(reply, None) };
    let selected = Selected::of(text, root)?;
    check_reply_size(&selected.values, reply_bytes_max(limit, root))?;
    let describe = |reply: &mut Reply<'_>, value: Json<'_>| {
        reply_nested(reply, value);
        Ok(true)
    };
    selected.reply_each(reply, describe, |_| Some(text.missing("")))
}
