//! The `JSON.` commands, and their rows.
//!
//! With a path that begins with `$`, a command replies with an array: one element for each value that the path selects,
//! and a null where that has the wrong type. With a legacy path it replies with one value or an error.
//!
//! `get` and `inspect` read. `set`, `scalars` and `arrays` write, all through `targets`.

mod arrays;
mod get;
mod inspect;
mod patches;
mod precision;
mod scalars;
mod set;
mod targets;

use crate::base::number::parse_i64;
use crate::commands::data::footprints;
use crate::engine::context::DataContext;
use crate::engine::error::CommandError;
use crate::engine::row::{CommandRow, Run};
use crate::engine::spec::{Access, Arity, CommandResult, Flags, Group, Keys};
use crate::keyspace::modules::json::path::{Budget, Exhausted, Path, PathError, is_legacy, with_root};
use crate::keyspace::modules::json::{Document, Json, Parsed, Strictness, parse};
use crate::keyspace::{Keyspace, WrongKind};
use crate::resp::{Args, Reply};

const NO_KEY: CommandError =
    CommandError::text_static("ERR could not perform this operation on a key that doesn't exist");
const OTHER_TYPE: CommandError = CommandError::text_static("Existing key has wrong Redis type");
const REPLY_TOO_LARGE: CommandError = CommandError::text_static("ERR the reply would exceed proto-max-bulk-len");
/// The most bytes of a path or a value that an error shows.
const SHOWN_BYTES_MAX: usize = 256;

impl From<Exhausted> for CommandError {
    fn from(_: Exhausted) -> CommandError {
        CommandError::text_static("ERR the path takes too much work for this document")
    }
}

/// The text of a path. It is read only when the key is known to exist.
#[derive(Clone, Copy)]
struct PathText<'a>(&'a [u8]);

impl<'a> PathText<'a> {
    /// The argument at an index, or else the root in the legacy syntax.
    fn at(args: &Args<'a>, index: usize) -> PathText<'a> {
        PathText(args.get(index).unwrap_or(b"."))
    }

    fn is_legacy(self) -> bool {
        is_legacy(self.0)
    }

    #[inline]
    fn parse(self) -> Result<Path<'a>, CommandError> {
        self.parse_as(Strictness::Client)
    }

    #[inline]
    fn parse_as(self, strictness: Strictness) -> Result<Path<'a>, CommandError> {
        Path::parse_as(self.0, strictness).map_err(|error| self.syntax_error(error))
    }

    #[cold]
    fn syntax_error(self, PathError { offset, expected }: PathError) -> CommandError {
        let whole = with_root(self.0);
        let position = offset + whole.len() - self.0.len();
        let (before, behind) = (&whole[position.saturating_sub(SHOWN_BYTES_MAX)..position], shown(&whole[position..]));
        let mark: &[u8] = if behind.is_empty() { b" <<<<----" } else { b" ---->>>> " };
        let start = format!("Error occurred on position {position}, \"");
        CommandError::quoting(
            &start,
            &[before, mark, behind].concat(),
            &format!("\", expected one of the following: {expected}."),
        )
    }

    /// `ERR Path '...' does not exist` and then `more`, with the path as it was given.
    fn missing_as_given(self, more: &str) -> CommandError {
        CommandError::quoting("ERR Path '", shown(self.0), &format!("' does not exist{more}"))
    }

    /// The same with `$` before a legacy path.
    fn missing(self, more: &str) -> CommandError {
        PathText(&with_root(self.0)).missing_as_given(more)
    }
}

fn shown(text: &[u8]) -> &[u8] {
    &text[..text.len().min(SHOWN_BYTES_MAX)]
}

fn wrong_arity(args: &Args<'_>) -> CommandError {
    CommandError::WrongArity(String::from_utf8_lossy(&args[0]).to_lowercase().into())
}

fn wrong_type(expected: &str, found: Json<'_>) -> CommandError {
    CommandError::formatted(format!(
        "WRONGTYPE wrong type of path value - expected {expected} but found {}",
        found.type_name()
    ))
}

fn integer(argument: &[u8]) -> Result<i64, CommandError> {
    parse_i64(argument).ok_or(CommandError::text_static("Couldn't parse as integer"))
}

fn strictness(cx: &DataContext<'_>) -> Strictness {
    if cx.has_strict_arguments() { Strictness::Client } else { Strictness::Stored }
}

/// Reads an argument as JSON. `code` stands before the error: Redis has none for most commands.
fn parse_value(cx: &DataContext<'_>, text: &[u8], code: &str) -> Result<Parsed, CommandError> {
    parse(text, strictness(cx)).map_err(|error| CommandError::formatted(format!("{code}{error}")))
}

/// The budget of a command, before its documents are known.
fn budget(cx: &DataContext<'_>) -> Budget {
    if cx.has_work_limits() { Budget::BASE } else { Budget::UNLIMITED }
}

/// Reads the document at a key. Returns the reply too, because the document borrows the context.
fn read<'c, 'r>(
    cx: &'c mut DataContext<'r>,
    key: &[u8],
) -> Result<(Option<Json<'c>>, &'c mut Reply<'r>), CommandError> {
    let (db, key) = (cx.db(), cx.key(key));
    let document = Keyspace::read_as::<Document>(cx.keyspace, db, key).map_err(|WrongKind| OTHER_TYPE)?;
    Ok((document.map(Document::view), &mut cx.reply))
}

/// Checks that a reply with these values is not much larger than `bytes_max`. A path can select a value many times.
fn check_reply_size<'v, 'd: 'v>(values: impl IntoIterator<Item = &'v Json<'d>>, bytes_max: usize) -> CommandResult {
    let add = |(count, bytes): (usize, usize), value: &Json<'_>| (count + 1, bytes.saturating_add(value.size_bytes()));
    let (count, bytes) = values.into_iter().fold((0, 0), add);
    if count > 1 && bytes > bytes_max { Err(REPLY_TOO_LARGE) } else { Ok(()) }
}

/// `proto-max-bulk-len`, which limits the text of a document and of a reply.
fn bytes_max(cx: &DataContext<'_>) -> usize {
    // Lengths within a document have 32 bits.
    u32::try_from(cx.string_bytes_max()).unwrap_or(u32::MAX) as usize
}

const READS: CommandRow = CommandRow {
    name: "",
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY.and(Flags::MODULE),
    traits: &[],
    keys: Keys::At(1, Access::READ),
    group: Group::Module,
    since: "1.0.0",
    summary: "",
    complexity: "O(N) in the values that the path visits",
    syntax: "key [path]",
    run: Run::Container,
};

/// A write that needs no more memory.
const CHANGES: CommandRow =
    CommandRow { flags: Flags::WRITE.and(Flags::MODULE), keys: Keys::At(1, Access::CHANGE_AND_RETURN), ..READS };

const ADDS: CommandRow = CommandRow { arity: Arity::AtLeast(4), flags: CHANGES.flags.and(Flags::DENYOOM), ..CHANGES };

const CALCULATES: CommandRow = CommandRow { arity: Arity::AtLeast(4), syntax: "key path value", ..CHANGES };

pub const COMMANDS: &[CommandRow] = &[
    CommandRow {
        name: "json.set",
        keys: Keys::At(1, Access::CHANGE_AND_RETURN.with(&footprints::JSON_SET)),
        summary: "Sets a JSON document, or values in it.",
        syntax: "key path value [NX | XX] [FPHA <FP16 | BF16 | FP32 | FP64>]",
        run: Run::OnKeys(set::set),
        ..ADDS
    },
    CommandRow {
        name: "json.mset",
        keys: Keys::Range { first: 1, last: -1, step: 3, access: Access::CHANGE_AND_RETURN },
        since: "2.6.0",
        summary: "Sets several JSON documents, or values in them, all or none.",
        syntax: "key path value [key path value ...]",
        run: Run::OnKeys(set::set_several),
        ..ADDS
    },
    CommandRow {
        name: "json.merge",
        since: "2.6.0",
        summary: "Applies a merge patch to values of a JSON document.",
        syntax: "key path value",
        run: Run::OnKeys(set::merge),
        ..ADDS
    },
    CommandRow {
        name: "json.del",
        summary: "Removes values from a JSON document, or the whole key.",
        run: Run::OnKeys(set::delete),
        ..CHANGES
    },
    CommandRow { name: "json.forget", summary: "Another name for JSON.DEL.", run: Run::OnKeys(set::delete), ..CHANGES },
    CommandRow {
        name: "json.clear",
        since: "2.0.0",
        summary: "Empties arrays and objects of a JSON document, and sets its numbers to 0.",
        run: Run::OnKeys(set::clear),
        ..CHANGES
    },
    CommandRow {
        name: "json.get",
        summary: "Returns values of a JSON document as text.",
        syntax: "key [INDENT indent] [NEWLINE newline] [SPACE space] [path [path ...]]",
        run: Run::OnKeys(get::get),
        ..READS
    },
    CommandRow {
        name: "json.mget",
        arity: Arity::AtLeast(3),
        keys: Keys::Range { first: 1, last: -2, step: 1, access: Access::READ },
        summary: "Returns the values at one path in several JSON documents.",
        syntax: "key [key ...] path",
        run: Run::OnKeys(get::get_several),
        ..READS
    },
    CommandRow {
        name: "json.resp",
        summary: "Returns values of a JSON document as nested replies.",
        run: Run::OnKeys(get::resp),
        ..READS
    },
    CommandRow {
        name: "json.type",
        summary: "Returns the types of values in a JSON document.",
        run: Run::OnKeys(inspect::type_of),
        ..READS
    },
    CommandRow {
        name: "json.strlen",
        summary: "Returns the lengths of strings in a JSON document, in bytes.",
        run: Run::OnKeys(inspect::string_length),
        ..READS
    },
    CommandRow {
        name: "json.arrlen",
        summary: "Returns the lengths of arrays in a JSON document.",
        run: Run::OnKeys(inspect::array_length),
        ..READS
    },
    CommandRow {
        name: "json.objlen",
        summary: "Returns how many members objects in a JSON document have.",
        run: Run::OnKeys(inspect::object_length),
        ..READS
    },
    CommandRow {
        name: "json.objkeys",
        summary: "Returns the names of the members of objects in a JSON document.",
        run: Run::OnKeys(inspect::object_keys),
        ..READS
    },
    CommandRow {
        name: "json.arrindex",
        arity: Arity::AtLeast(4),
        summary: "Returns where a value first stands in arrays of a JSON document.",
        syntax: "key path value [start [stop]]",
        run: Run::OnKeys(inspect::array_index),
        ..READS
    },
    CommandRow {
        name: "json.toggle",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        summary: "Negates booleans in a JSON document.",
        syntax: "key path",
        run: Run::OnKeys(scalars::toggle),
        ..ADDS
    },
    CommandRow {
        name: "json.numincrby",
        summary: "Adds to numbers in a JSON document.",
        run: Run::OnKeys(|cx, args| scalars::calculate(cx, args, scalars::Operation::Add)),
        ..CALCULATES
    },
    CommandRow {
        name: "json.nummultby",
        summary: "Multiplies numbers in a JSON document.",
        run: Run::OnKeys(|cx, args| scalars::calculate(cx, args, scalars::Operation::Multiply)),
        ..CALCULATES
    },
    CommandRow {
        name: "json.numpowby",
        summary: "Raises numbers in a JSON document to a power.",
        run: Run::OnKeys(|cx, args| scalars::calculate(cx, args, scalars::Operation::Raise)),
        ..CALCULATES
    },
    CommandRow {
        name: "json.strappend",
        arity: Arity::AtLeast(3),
        summary: "Appends to strings in a JSON document.",
        syntax: "key [path] value",
        run: Run::OnKeys(scalars::append),
        ..ADDS
    },
    CommandRow {
        name: "json.arrappend",
        summary: "Appends values to arrays in a JSON document.",
        syntax: "key path value [value ...]",
        run: Run::OnKeys(arrays::append),
        ..ADDS
    },
    CommandRow {
        name: "json.arrinsert",
        arity: Arity::AtLeast(5),
        summary: "Inserts values into arrays in a JSON document.",
        syntax: "key path index value [value ...]",
        run: Run::OnKeys(arrays::insert),
        ..ADDS
    },
    CommandRow {
        name: "json.arrpop",
        summary: "Removes and returns one element of arrays in a JSON document.",
        syntax: "key [path [index]]",
        run: Run::OnKeys(arrays::pop),
        ..CHANGES
    },
    CommandRow {
        name: "json.arrtrim",
        arity: Arity::AtLeast(5),
        summary: "Keeps only a range of arrays in a JSON document.",
        syntax: "key path start stop",
        run: Run::OnKeys(arrays::trim),
        ..CHANGES
    },
    CommandRow {
        name: "json.debug",
        flags: Flags::MODULE,
        keys: Keys::None,
        summary: "Holds the commands that look into JSON documents.",
        complexity: "Depends on subcommand.",
        syntax: "",
        ..READS
    },
    CommandRow {
        name: "json.debug|memory",
        arity: Arity::AtLeast(3),
        keys: Keys::At(2, Access::READ),
        summary: "Returns the memory of values in a JSON document, in bytes.",
        run: Run::OnKeys(inspect::memory),
        ..READS
    },
    CommandRow {
        name: "json.debug|help",
        keys: Keys::None,
        summary: "Explains the subcommands of JSON.DEBUG.",
        complexity: "O(1)",
        syntax: "",
        run: Run::Anywhere(inspect::help),
        ..READS
    },
];
