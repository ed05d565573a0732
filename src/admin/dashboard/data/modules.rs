//! One page of a JSON document, a filter, a sketch, a vector set, suggestions or an array.

use serde::{Deserialize, Serialize};

use super::details::{Details, field};
use super::values::{ELEMENT_BYTES, ELEMENTS_MAX, PAGE_BYTES, Row, STRING_BYTES, Text, Value, number};
use super::{Error, Nodes, REPLY_BYTES_MAX, series};
use crate::admin::monitor::text::{escaped, unescaped};
use crate::admin::reply::Reply;
use crate::keyspace::modules::ModuleKind;
use crate::keyspace::modules::array::INDEX_MAX;

/// No command lists only some names of an object or some items of a top-k sketch, so a larger one would block its node.
const MEMBERS_MAX: u64 = 10_000;
/// So many numbers of a vector are shown.
const VECTOR_NUMBERS_MAX: usize = 6;
/// What a number of a vector takes in a reply, about.
const NUMBER_BYTES: u64 = 24;

/// One step from an array or an object to a value in it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Step {
    Index(u64),
    Name(String),
}

/// The JSONPath of the value that these steps lead to.
pub fn path_of(steps: &[Step]) -> Vec<u8> {
    let step = |step: &Step| match step {
        Step::Index(index) => format!("[{index}]"),
        Step::Name(name) => format!("[\"{}\"]", name.replace('\\', r"\\").replace('"', "\\\"")),
    };
    steps.iter().map(step).fold("$".to_owned(), |path, step| path + &step).into_bytes()
}

/// Fills in the length of `value`, and the page that begins at `cursor`. `steps` choose a part of a document.
///
/// # Errors
/// The node refuses, or the value is too large.
pub fn read(
    nodes: &mut Nodes,
    kind: ModuleKind,
    key: &[u8],
    steps: &[Step],
    cursor: &str,
    value: &mut Value,
) -> Result<(), Error> {
    let (command, length_field) = match kind {
        ModuleKind::Json => return document(nodes, key, steps, cursor.parse().unwrap_or(0), value),
        ModuleKind::Array => return array(nodes, key, cursor.parse().unwrap_or(0), value),
        ModuleKind::Bloom => ("BF.INFO", "Number of items inserted"),
        ModuleKind::Cuckoo => ("CF.INFO", "Number of items inserted"),
        ModuleKind::CountMin => ("CMS.INFO", "count"),
        ModuleKind::TopK => return top_items(nodes, key, cursor.parse().unwrap_or(0), value),
        ModuleKind::TDigest => ("TDIGEST.INFO", "Observations"),
        ModuleKind::VectorSet => return vectors(nodes, key, cursor, value),
        ModuleKind::TimeSeries => return series::read(nodes, key, cursor, value),
        ModuleKind::Suggestions => return suggestions(nodes, key, value),
    };
    let reply = nodes.ask(key, &[command.as_bytes(), key])?;
    for [name, number] in reply.items().as_chunks().0 {
        if name.status() == length_field.as_bytes() {
            value.length = number.count();
        }
        let word = Some(number.bytes()).filter(|word| !word.is_empty()).unwrap_or(b"none");
        let shown = number.count().map_or_else(|| word.to_vec(), |number| number.to_string().into_bytes());
        value.rows.push(Row::new(Text::whole(name.status()), vec![Text::whole(&shown)]));
    }
    Ok(())
}

/// Shows the items of a top-k sketch from the rank `first` on, with their counts.
fn top_items(nodes: &mut Nodes, key: &[u8], first: usize, value: &mut Value) -> Result<(), Error> {
    let info = nodes.ask(key, &[b"TOPK.INFO", key])?;
    value.details.extend(Details::properties(&info));
    if field(&info, "k").count() > Some(MEMBERS_MAX) {
        return Err("The sketch may have too many items to list. Ask for one in the console.".into());
    }
    let reply = nodes.ask(key, &[b"TOPK.LIST", key, b"WITHCOUNT"])?;
    let items = reply.items().as_chunks().0;
    let end = first.saturating_add(ELEMENTS_MAX as usize);
    let row = |[item, count]: &[Reply; 2]| Row::new(Text::of(item), vec![number(count.count().unwrap_or(0))]);
    value.rows.extend(items.iter().take(end).skip(first).map(row));
    value.length = Some(items.len() as u64);
    value.next = (end < items.len()).then(|| end.to_string());
    Ok(())
}

/// Shows the elements of a vector set by name, from the escaped name `first` on. The longer the vectors, the fewer.
fn vectors(nodes: &mut Nodes, key: &[u8], first: &str, value: &mut Value) -> Result<(), Error> {
    let info = nodes.ask(key, &[b"VINFO", key])?;
    value.length = field(&info, "size").count();
    value.details.extend(Details::properties(&info));
    let dimensions = field(&info, "vector-dim").count().unwrap_or(0);
    let count = (PAGE_BYTES / NUMBER_BYTES / dimensions.max(1)).clamp(1, ELEMENTS_MAX) as usize;
    let start = if first.is_empty() { b"-".to_vec() } else { [b"[", &unescaped(first)[..]].concat() };
    let names = nodes.ask(key, &[b"VRANGE", key, &start, b"+", (count + 1).to_string().as_bytes()])?;
    value.next = names.items().get(count).map(|name| escaped(name.bytes(), usize::MAX));
    for name in names.items().iter().take(count) {
        let Reply::Array(numbers) = nodes.ask(key, &[b"VEMB", key, name.bytes()])? else { continue };
        // The node writes a number of 32 bits with the digits of a double.
        let short = |number: &Reply| number.text().parse::<f32>().unwrap_or(f32::NAN).to_string();
        let rest = (numbers.len() > VECTOR_NUMBERS_MAX).then(|| "…".to_owned());
        let vector = Vec::from_iter(numbers.iter().take(VECTOR_NUMBERS_MAX).map(short).chain(rest)).join(", ");
        let attributes = nodes.ask(key, &[b"VGETATTR", key, name.bytes()])?;
        value.rows.push(Row::new(Text::of(name), vec![Text::whole(vector.as_bytes()), Text::of(&attributes)]));
    }
    Ok(())
}

/// Shows the elements from the index `first` on, without the gaps. The larger they are, the fewer make a page.
fn array(nodes: &mut Nodes, key: &[u8], first: u64, value: &mut Value) -> Result<(), Error> {
    let length = *value.length.insert(nodes.ask(key, &[b"ARCOUNT", key])?.count().unwrap_or(0));
    let element_bytes = value.key.memory_bytes.unwrap_or(0) / length.max(1);
    if element_bytes > REPLY_BYTES_MAX {
        return Err("The elements are too large to show.".into());
    }
    let count = (PAGE_BYTES / element_bytes.max(1)).clamp(1, ELEMENTS_MAX);
    // One more element tells where the next page begins.
    let [first, last, limit] = [first, INDEX_MAX, count + 1].map(|number| number.to_string().into_bytes());
    let reply = nodes.ask(key, &[b"ARSCAN", key, &first, &last, b"LIMIT", &limit])?;
    for (pair, number) in reply.items().iter().zip(0..) {
        let [index, element] = pair.items() else { continue };
        let index = index.count().map_or_else(|| index.text(), |index| index.to_string());
        if number == count {
            value.next = Some(index);
        } else {
            value.rows.push(Row::new(Text::whole(index.as_bytes()), vec![Text::of(element)]));
        }
    }
    Ok(())
}

/// No command pages through suggestions, so only the best ones are shown.
fn suggestions(nodes: &mut Nodes, key: &[u8], value: &mut Value) -> Result<(), Error> {
    value.length = nodes.ask(key, &[b"FT.SUGLEN", key])?.count();
    let best = nodes.ask(key, &[b"FT.SUGGET", key, b"", b"WITHSCORES", b"MAX", ELEMENTS_MAX.to_string().as_bytes()])?;
    value
        .rows
        .extend(best.items().as_chunks().0.iter().map(|[text, score]| Row::new(Text::of(text), vec![Text::of(score)])));
    Ok(())
}

/// The memory of the value at a path, in bytes. `None` if there is no such value.
fn memory_bytes(nodes: &mut Nodes, key: &[u8], path: &[u8]) -> Result<Option<u64>, Error> {
    Ok(nodes.ask(key, &[b"JSON.DEBUG", b"MEMORY", key, path])?.items().first().and_then(Reply::count))
}

/// The indented text of the value at `path`, if it exists and is small enough to be shown whole.
///
/// # Errors
/// The node refuses.
pub fn small_document(nodes: &mut Nodes, key: &[u8], path: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    if memory_bytes(nodes, key, path)?.is_none_or(|bytes| bytes > STRING_BYTES as u64) {
        return Ok(None);
    }
    let matches =
        nodes.ask(key, &[b"JSON.GET", key, b"INDENT", b"  ", b"NEWLINE", b"\n", b"SPACE", b" ", path])?.text();
    // The reply is an array of the one match. No string in it has a line feed of its own.
    let inner = matches.strip_prefix("[\n  ").and_then(|rest| rest.strip_suffix("\n]"));
    Ok(inner.map(|text| text.replace("\n  ", "\n").into_bytes()))
}

/// A small value is one text. Of a large one, the members or elements from the index `first` on are shown.
fn document(nodes: &mut Nodes, key: &[u8], steps: &[Step], first: u64, value: &mut Value) -> Result<(), Error> {
    let path = &path_of(steps);
    if let Some(text) = small_document(nodes, key, path)? {
        (value.is_text, value.length) = (true, Some(text.len() as u64));
        value.rows.push(Row::new(Text::whole(b"0"), vec![Text::whole(&text)]));
        return Ok(());
    }
    let mut length_by = |command: &[u8]| {
        nodes.ask(key, &[command, key, path]).map(|reply| reply.items().first().and_then(Reply::count))
    };
    let (members_count, elements_count) = (length_by(b"JSON.OBJLEN")?, length_by(b"JSON.ARRLEN")?);
    let length = *value.length.insert(members_count.or(elements_count).unwrap_or(0));
    let indexes = first..length.min(first.saturating_add(ELEMENTS_MAX));
    let page: Vec<Step> = match (members_count, elements_count) {
        (Some(count), _) if count > MEMBERS_MAX => {
            return Err("The object has too many members to list. Ask for one in the console.".into());
        }
        (Some(_), _) => {
            let matches = nodes.ask(key, &[b"JSON.OBJKEYS", key, path])?;
            let names = matches.items().first().map_or(&[][..], Reply::items);
            let page = indexes.clone().filter_map(|index| names.get(usize::try_from(index).ok()?));
            page.map(|name| Step::Name(name.text())).collect()
        }
        (_, Some(_)) => indexes.clone().map(Step::Index).collect(),
        _ if memory_bytes(nodes, key, path)?.is_none() => return Err("The document has no such part.".into()),
        _ => return Err("The string is too long to show.".into()),
    };
    for step in page {
        let path = path_of(&[steps, std::slice::from_ref(&step)].concat());
        let text = match memory_bytes(nodes, key, &path)? {
            None => continue,
            Some(bytes) if bytes > ELEMENT_BYTES as u64 => Text::omitted(bytes),
            Some(_) => match nodes.ask(key, &[b"JSON.GET", key, &path])?.bytes() {
                [b'[', text @ .., b']'] => Text::whole(text),
                _ => continue,
            },
        };
        let name = match &step {
            Step::Index(index) => index.to_string(),
            Step::Name(name) => name.clone(),
        };
        value.rows.push(Row { name: Text::of(&Reply::Bulk(name.into())), values: vec![text], step: Some(step) });
    }
    value.next = (indexes.end < length).then(|| indexes.end.to_string());
    Ok(())
}
