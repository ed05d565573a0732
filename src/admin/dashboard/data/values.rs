//! One page of a value.

use serde::{Deserialize, Serialize};

use super::details::Details;
use super::keys::KeyFacts;
use super::modules::Step;
use super::{Error, Nodes, REPLY_BYTES_MAX, TOO_LONG, modules, streams};
use crate::admin::monitor::text::{escaped, plain, unescaped};
use crate::admin::reply::Reply;
use crate::keyspace::modules::ModuleKind;

/// The most that is shown of a string at once, and of one element.
pub(super) const STRING_BYTES: usize = 64 << 10;
pub(super) const ELEMENT_BYTES: usize = 8 << 10;
/// A page has so many elements, or as many of the mean size as fit into so many bytes.
pub(super) const ELEMENTS_MAX: u64 = 100;
pub(super) const PAGE_BYTES: u64 = 256 << 10;

/// Bytes of a value, as the page shows them and sends them back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Text {
    text: String,
    /// The bytes are not plain text. `text` has them as `text::escaped` writes them.
    is_escaped: bool,
    /// The whole length in bytes, if `text` has only a part. It cannot be edited then.
    cut_from: Option<u64>,
}

impl Text {
    pub(super) fn whole(bytes: &[u8]) -> Text {
        match plain(bytes) {
            Some(text) => Text { text: text.to_owned(), is_escaped: false, cut_from: None },
            None => Text { text: escaped(bytes, usize::MAX), is_escaped: true, cut_from: None },
        }
    }

    /// Stands for a value of so many bytes that has not been fetched.
    pub(super) fn omitted(length: u64) -> Text {
        Text { cut_from: Some(length), ..Text::whole(b"") }
    }

    pub(super) fn of(element: &Reply) -> Text {
        match element.bytes() {
            bytes if bytes.len() <= ELEMENT_BYTES => Text::whole(bytes),
            bytes => {
                Text { cut_from: Some(bytes.len() as u64), ..Text::whole(whole_characters(&bytes[..ELEMENT_BYTES])) }
            }
        }
    }

    /// The whole length in bytes, if the text has only a part.
    pub(super) fn cut_from(&self) -> Option<u64> {
        self.cut_from
    }

    /// The bytes for which the text stands.
    ///
    /// # Errors
    /// It has only a part of them.
    pub(super) fn bytes(&self) -> Result<Vec<u8>, Error> {
        match self {
            Text { cut_from: Some(_), .. } => Err("Only a part of this is shown, so it cannot be changed here.".into()),
            Text { is_escaped: true, text, .. } => Ok(unescaped(text)),
            Text { text, .. } => Ok(text.clone().into_bytes()),
        }
    }
}

/// Leaves out the beginning of a character of UTF-8 at the end, so that a cut does not make text look binary.
fn whole_characters(bytes: &[u8]) -> &[u8] {
    match std::str::from_utf8(bytes) {
        Err(error) if error.error_len().is_none() => &bytes[..error.valid_up_to()],
        _ => bytes,
    }
}

/// What the page asks for.
#[derive(Debug, Deserialize)]
pub struct Wanted {
    /// As [`KeyFacts::name`].
    key: String,
    /// From [`Value::next`]. Empty for the beginning.
    cursor: String,
    /// Leads to a part of a JSON document.
    #[serde(default)]
    path: Vec<Step>,
}

/// A key with a page of its value.
#[derive(Debug, Default, Serialize)]
pub struct Value {
    pub(super) key: KeyFacts,
    /// The bytes of a string, or the number of elements. `None` for a type that cannot be shown.
    pub(super) length: Option<u64>,
    /// The value is shown as one text, which is the only row of its page.
    pub(super) is_text: bool,
    pub(super) rows: Vec<Row>,
    /// The cursor of the next page, if there is one.
    pub(super) next: Option<String>,
    /// Of a time series, the oldest bucket first.
    pub(super) plot: Vec<super::series::Bucket>,
    pub(super) details: Vec<Details>,
    /// Why rows or details are missing.
    problem: Option<String>,
}

/// One element. A string has one row for each page.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    /// The field, the member, the index in a list, the id of an entry, or the offset in a string.
    pub name: Text,
    /// The value or the score. None for a set. Fields and values in turn for a stream. The first numbers and the
    /// attributes for a vector.
    pub values: Vec<Text>,
    /// Leads to this part of a JSON document.
    pub step: Option<Step>,
}

impl Row {
    pub fn new(name: Text, values: Vec<Text>) -> Row {
        Row { name, values, step: None }
    }
}

/// Rows, and the cursor of the next ones.
type Page = (Vec<Row>, Option<String>);

/// Where a page begins, and how many elements it has at most.
#[derive(Clone, Copy)]
struct Window<'a> {
    key: &'a [u8],
    cursor: &'a str,
    count: u64,
    length: u64,
}

type Reader = fn(&mut Nodes, Window<'_>) -> Result<Page, Error>;

/// The types that are no module's, each with its command for the length.
const TYPES: [(&str, &str, Reader); 6] = [
    ("string", "STRLEN", string),
    ("hash", "HLEN", hash),
    ("list", "LLEN", list),
    ("set", "SCARD", set),
    ("zset", "ZCARD", sorted_set),
    ("stream", "XLEN", stream),
];

/// Returns a key with one page of its value.
///
/// # Errors
/// Its node does not answer, or the user may not read it.
pub fn read(nodes: &mut Nodes, wanted: Wanted) -> Result<Value, Error> {
    let key = &unescaped(&wanted.key);
    let facts = KeyFacts::of(nodes, key)?;
    let (is_text, module_kind) = (facts.kind == "string", ModuleKind::named(facts.kind.as_bytes()));
    let mut value = Value { key: facts, is_text, ..Value::default() };
    if let Some(kind) = module_kind {
        value.problem = modules::read(nodes, kind, key, &wanted.path, &wanted.cursor, &mut value)
            .err()
            .map(|Error(problem)| problem);
        return Ok(value);
    }
    let Some((kind, length_command, reader)) = TYPES.iter().find(|(kind, ..)| *kind == value.key.kind) else {
        return Ok(value);
    };
    let length = nodes.ask(key, &[length_command.as_bytes(), key])?.count().unwrap_or(0);
    let element_bytes = value.key.memory_bytes.unwrap_or(0) / length.max(1);
    let count = (PAGE_BYTES / element_bytes.max(1)).clamp(1, ELEMENTS_MAX);
    value.length = Some(length);
    let window = Window { key, cursor: &wanted.cursor, count, length };
    let page = match element_bytes > REPLY_BYTES_MAX && !matches!(*kind, "string" | "hash") {
        true => Err("The elements are too large to show.".into()),
        false => reader(nodes, window),
    };
    match page {
        Ok(page) => (value.rows, value.next) = page,
        Err(Error(problem)) if problem == TOO_LONG && matches!(*kind, "list" | "zset") => {
            read_singly(nodes, *reader, window, &mut value)?;
        }
        Err(Error(problem)) => value.problem = Some(problem),
    }
    if *kind == "stream"
        && let Err(Error(problem)) = streams::read_groups(nodes, key, &mut value)
    {
        value.problem.get_or_insert(problem);
    }
    Ok(value)
}

/// Reads a page by index, element by element, up to one that is too large. The next page begins behind that one.
fn read_singly(nodes: &mut Nodes, reader: Reader, window: Window<'_>, value: &mut Value) -> Result<(), Error> {
    for index in window.first()..window.length.min(window.first() + window.count) {
        value.next = (index + 1 < window.length).then(|| (index + 1).to_string());
        match reader(nodes, Window { cursor: &index.to_string(), count: 1, ..window }) {
            Err(Error(problem)) if problem == TOO_LONG => {
                value.problem = Some(format!("The element at index {index} is too large to show."));
                break;
            }
            page => value.rows.extend(page?.0),
        }
    }
    Ok(())
}

impl Window<'_> {
    /// Sends a command with the key and these further arguments.
    fn ask(self, nodes: &mut Nodes, command: &str, arguments: &[&str]) -> Result<Reply, Error> {
        let words = [command.as_bytes(), self.key].into_iter().chain(arguments.iter().map(|word| word.as_bytes()));
        nodes.ask(self.key, &words.collect::<Vec<_>>())
    }

    /// The cursor as an index or an offset.
    fn first(self) -> u64 {
        self.cursor.parse::<u64>().unwrap_or(0).min(self.length)
    }

    /// Sends a command that takes the first and the last index. Returns the items, and the next cursor.
    fn range(self, nodes: &mut Nodes, command: &str, option: Option<&str>) -> Result<(Reply, Option<String>), Error> {
        let end = self.first() + self.count;
        let (first, last) = (self.first().to_string(), (end - 1).to_string());
        let arguments: Vec<&str> = [first.as_str(), &last].into_iter().chain(option).collect();
        Ok((self.ask(nodes, command, &arguments)?, (end < self.length).then(|| end.to_string())))
    }

    /// Sends HSCAN or SSCAN. Returns the items, and the next cursor.
    fn scan(
        self,
        nodes: &mut Nodes,
        command: &str,
        option: Option<&str>,
    ) -> Result<(Vec<Reply>, Option<String>), Error> {
        let (cursor, count) = (if self.cursor.is_empty() { "0" } else { self.cursor }, self.count.to_string());
        let arguments: Vec<&str> = [cursor, "COUNT", &count].into_iter().chain(option).collect();
        match self.ask(nodes, command, &arguments)?.items() {
            [next, Reply::Array(items)] => Ok((items.clone(), Some(next.text()).filter(|next| next != "0"))),
            _ => Err(Error(format!("The reply to {command} is not understood."))),
        }
    }
}

pub(super) fn number(number: u64) -> Text {
    Text::whole(number.to_string().as_bytes())
}

fn pairs(items: &[Reply]) -> Vec<Row> {
    items.as_chunks().0.iter().map(|[name, value]| Row::new(Text::of(name), vec![Text::of(value)])).collect()
}

fn string(nodes: &mut Nodes, window: Window<'_>) -> Result<Page, Error> {
    // One byte more shows whether the string goes on: it may have grown since its length was read.
    let (reply, _) = Window { count: STRING_BYTES as u64 + 1, ..window }.range(nodes, "GETRANGE", None)?;
    let goes_on = reply.bytes().len() > STRING_BYTES;
    let bytes = if goes_on { whole_characters(&reply.bytes()[..STRING_BYTES]) } else { reply.bytes() };
    let text = Text { cut_from: (goes_on || window.first() > 0).then_some(window.length), ..Text::whole(bytes) };
    let next = goes_on.then(|| (window.first() + bytes.len() as u64).to_string());
    Ok((vec![Row::new(number(window.first()), vec![text])], next))
}

/// A hash often has one huge field among small ones, so each value is measured before it is fetched.
fn hash(nodes: &mut Nodes, window: Window<'_>) -> Result<Page, Error> {
    let (fields, next) = match (Window { count: ELEMENTS_MAX, ..window }).scan(nodes, "HSCAN", Some("NOVALUES")) {
        // Before Redis 7.4 and Valkey 8.
        Err(Error(text)) if text.starts_with("ERR syntax") => {
            return window.scan(nodes, "HSCAN", None).map(|(items, next)| (pairs(&items), next));
        }
        page => page?,
    };
    let (key, mut rows) = (window.key, Vec::new());
    for field in &fields {
        let length = nodes.ask(key, &[b"HSTRLEN", key, field.bytes()])?.count().unwrap_or(0);
        let value = match length <= STRING_BYTES as u64 {
            true => Some(nodes.ask(key, &[b"HGET", key, field.bytes()])?)
                .filter(|value| *value != Reply::Nil)
                .as_ref()
                .map(Text::of),
            false => Some(Text::omitted(length)),
        };
        rows.extend(value.map(|value| Row::new(Text::of(field), vec![value])));
    }
    Ok((rows, next))
}

fn list(nodes: &mut Nodes, window: Window<'_>) -> Result<Page, Error> {
    let (reply, next) = window.range(nodes, "LRANGE", None)?;
    let row = |(element, index)| Row::new(number(index), vec![Text::of(element)]);
    Ok((reply.items().iter().zip(window.first()..).map(row).collect(), next))
}

fn set(nodes: &mut Nodes, window: Window<'_>) -> Result<Page, Error> {
    let (members, next) = window.scan(nodes, "SSCAN", None)?;
    Ok((members.iter().map(|member| Row::new(Text::of(member), Vec::new())).collect(), next))
}

fn sorted_set(nodes: &mut Nodes, window: Window<'_>) -> Result<Page, Error> {
    window.range(nodes, "ZRANGE", Some("WITHSCORES")).map(|(reply, next)| (pairs(reply.items()), next))
}

fn stream(nodes: &mut Nodes, window: Window<'_>) -> Result<Page, Error> {
    // The first entry of the next page is its cursor.
    let start = if window.cursor.is_empty() { "-" } else { window.cursor };
    let reply = window.ask(nodes, "XRANGE", &[start, "+", "COUNT", &(window.count + 1).to_string()])?;
    let row = |entry: &Reply| match entry.items() {
        [id, fields] => Some(Row::new(Text::of(id), fields.items().iter().map(Text::of).collect())),
        _ => None,
    };
    let mut rows: Vec<Row> = reply.items().iter().filter_map(row).collect();
    let next = (rows.len() as u64 > window.count).then(|| rows.pop()).flatten().map(|row| row.name.text);
    Ok((rows, next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_comes_back_as_the_bytes_that_it_shows() {
        for bytes in [&br#"{"a":"\"\\x41"}"#[..], b"two\nlines", b"\r\n\xff\\x41\\", b""] {
            assert_eq!(Text::whole(bytes).bytes().unwrap(), bytes);
        }
        assert_eq!(Text::whole(b"a\\b\n").text, "a\\b\n");
    }

    #[test]
    fn a_long_element_is_cut_between_characters_and_cannot_be_sent_back() {
        let text = Text::of(&Reply::Bulk("键".repeat(ELEMENT_BYTES).into_bytes()));
        assert_eq!((text.is_escaped, text.text.len()), (false, ELEMENT_BYTES / 3 * 3));
        assert!(text.bytes().is_err());
    }
}
