//! JSON.GET, JSON.MGET and JSON.RESP: values of a document as text, or as nested replies.

use super::inspect::{Selected, null_or};
use super::{PathText, REPLY_TOO_LARGE, bytes_max, check_reply_size, read, wrong_arity};
use crate::base::hash::HashSet;
use crate::engine::arguments::is_word;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::spec::CommandResult;
use crate::keyspace::modules::json::path::{Budget, Path};
use crate::keyspace::modules::json::{Json, Layout, Step};
use crate::resp::{Args, Reply, RespVersion};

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

/// How much a reply about one document may have. Its text is built apart, so that must stop by itself.
#[derive(Clone, Copy)]
struct Bounds {
    /// More is an error.
    bytes_max: usize,
    /// More cuts the reply off.
    room_bytes: usize,
}

impl Bounds {
    fn of(bytes_max: usize, root: Json<'_>, reply: &Reply<'_>) -> Bounds {
        Bounds { bytes_max: reply_bytes_max(bytes_max, root), room_bytes: reply.room_bytes() }
    }

    /// So many values have no room, because each takes a byte and a comma. Later ones need not be selected.
    fn values_count_max(self) -> usize {
        self.room_bytes / 2 + 1
    }

    /// A layout that stops once the text is too long.
    fn limit(self, layout: Layout<'_>) -> Layout<'_> {
        Layout { bytes_max: self.bytes_max.min(self.room_bytes), ..layout }
    }

    /// Replies with a text of such a layout, unless it is too long.
    fn reply_text(self, reply: &mut Reply<'_>, text: Vec<u8>) -> CommandResult {
        if text.len() > self.bytes_max {
            return Err(REPLY_TOO_LARGE);
        }
        reply_if_room(reply, text);
        Ok(())
    }
}

/// Replies with a text, or cuts the reply off. A text without room may be incomplete.
fn reply_if_room(reply: &mut Reply<'_>, text: Vec<u8>) {
    if reply.expect(text.len()) {
        reply.bulk_owned(text);
    }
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
    layout: Layout<'_>,
    bounds: Bounds,
    budget: &mut Budget,
) -> Result<Option<Vec<u8>>, CommandError> {
    let selected;
    let values = if path.is_root() {
        &[root]
    } else {
        budget.allow_for(root);
        selected = path.up_to(if path.is_legacy { 1 } else { bounds.values_count_max() }, root, budget)?;
        &selected[..]
    };
    if path.is_legacy && values.is_empty() {
        return Ok(None);
    }
    check_reply_size(values, bounds.bytes_max)?;
    let layout = bounds.limit(layout);
    let size_bytes: usize = values.iter().map(|value| value.size_bytes() + 1).sum();
    let size_bytes = size_bytes.min(layout.bytes_max);
    // The text of a packed value is longer than its size.
    let mut text = Vec::with_capacity(size_bytes + (size_bytes / 2).min(4096) + 2);
    write_values(&layout, values, path.is_legacy, 0, &mut text);
    Ok(Some(text))
}

/// JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]].
pub fn get(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (options, limit) = (Options::parse(args, cx.reply.version())?, bytes_max(cx));
    let work_budget = cx.work_budget();
    let (root, reply) = read(cx, &args[1])?;
    let Some(root) = root else { return null_or(reply, None) };
    let bounds = Bounds::of(limit, root, reply);
    let paths = if options.paths.is_empty() { &[PathText(b".")] } else { &options.paths[..] };
    if let Some(budget) = work_budget.filter(|_| paths.iter().any(|path| matches!(path.0, b"." | b"$"))) {
        budget.check(root.size_bytes())?;
    }
    match (paths, options.format) {
        ([path], Format::Text) => {
            let text = text_of(&path.parse()?, root, options.layout, bounds, &mut { Budget::BASE })?;
            bounds.reply_text(reply, text.ok_or_else(|| path.missing(""))?)
        }
        (_, Format::Text) => bounds.reply_text(reply, text_of_several(paths, root, options.layout, bounds)?),
        (_, format) => {
            let lists = select_for_each(paths, root, usize::MAX, bounds)?;
            if reply.expect(2 * lists.iter().map(|(_, values)| values.len()).sum::<usize>()) {
                reply.array(lists.len());
                for (_, values) in lists {
                    reply.array(values.len());
                    values.into_iter().for_each(|value| reply_expanded(reply, value, format));
                }
            }
            Ok(())
        }
    }
}

/// The text of a path, and the values that it selects.
type Selection<'a, 'd> = (&'a [u8], Vec<Json<'d>>);

/// The first `count` values of each path, or fewer once the reply has no room for them. All paths share one budget.
fn select_for_each<'a, 'd>(
    paths: &[PathText<'a>],
    root: Json<'d>,
    count: usize,
    bounds: Bounds,
) -> Result<Vec<Selection<'a, 'd>>, CommandError> {
    let mut budget = Budget::BASE;
    budget.allow_for(root);
    let mut left_count = bounds.values_count_max();
    let select = |path: &PathText<'a>| {
        let values = path.parse()?.up_to(count.min(left_count).max(1), root, &mut budget)?;
        left_count = left_count.saturating_sub(values.len());
        Ok((path.0, values))
    };
    let lists = paths.iter().map(select).collect::<Result<Vec<_>, CommandError>>()?;
    check_reply_size(lists.iter().flat_map(|(_, values)| values), bounds.bytes_max)?;
    Ok(lists)
}

/// An object with a member for each path. Its values are arrays, unless all paths have the legacy syntax.
fn text_of_several(
    paths: &[PathText<'_>],
    root: Json<'_>,
    layout: Layout<'_>,
    bounds: Bounds,
) -> Result<Vec<u8>, CommandError> {
    let mut seen = HashSet::default();
    let paths: Vec<_> = paths.iter().copied().filter(|path| seen.insert(path.0)).collect();
    let is_legacy = paths.iter().all(|path| path.is_legacy());
    let members = select_for_each(&paths, root, if is_legacy { 1 } else { usize::MAX }, bounds)?;
    if let Some((path, _)) = members.iter().find(|(_, values)| is_legacy && values.is_empty()) {
        return Err(PathText(path).missing_as_given(""));
    }
    let layout = bounds.limit(layout);
    let mut text = Vec::new();
    layout.write_object(&members, &mut text, |values, out| write_values(&layout, values, is_legacy, 1, out));
    Ok(text)
}

/// JSON.MGET key [key ...] path. A key without a document or without the value gives a null.
pub fn get_several(cx: &mut DataContext<'_>, args: &Args<'_>) -> CommandResult {
    let (keys_count, limit, mut budget) = (args.len() - 2, bytes_max(cx), Budget::BASE);
    let path = PathText::at(args, args.len() - 1).parse()?;
    cx.reply.array(keys_count);
    for key in args.iter().skip(1).take(keys_count) {
        match read(cx, key) {
            Ok((Some(root), reply)) => {
                let bounds = Bounds::of(limit, root, reply);
                match text_of(&path, root, Layout::COMPACT, bounds, &mut budget)? {
                    Some(text) => bounds.reply_text(reply, text)?,
                    None => reply.null(),
                }
            }
            _ => cx.reply.null(),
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
        _ if reply.is_cut_off() => return,
        Json::Array(_) | Json::Object(_) if format == Format::ExpandScalars => {
            let mut text = Vec::new();
            Layout { bytes_max: reply.room_bytes(), ..Layout::COMPACT }.write(value, 0, &mut text);
            return reply_if_room(reply, text);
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
