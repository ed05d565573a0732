//! One page of a JSON document or a filter.

use super::values::{ELEMENT_BYTES, ELEMENTS_MAX, Row, STRING_BYTES, Text, Value};
use super::{Error, Nodes};
use crate::admin::reply::Reply;
use crate::keyspace::modules::ModuleKind;

/// No command lists only some names of an object, so a larger one would block its node.
const MEMBERS_MAX: u64 = 10_000;

/// Fills in the length of `value`, and the page that begins at `cursor`.
///
/// # Errors
/// The node refuses, or the value is too large.
pub fn read(nodes: &mut Nodes, kind: ModuleKind, key: &[u8], cursor: &str, value: &mut Value) -> Result<(), Error> {
    let (command, length_field) = match kind {
        ModuleKind::Json => return document(nodes, key, cursor.parse().unwrap_or(0), value),
        ModuleKind::Bloom => ("BF.INFO", "Number of items inserted"),
        ModuleKind::Cuckoo => ("CF.INFO", "Number of items inserted"),
        ModuleKind::CountMin => ("CMS.INFO", "count"),
    };
    let reply = nodes.ask(key, &[command.as_bytes(), key])?;
    for [name, number] in reply.items().as_chunks().0 {
        if name.status() == length_field.as_bytes() {
            value.length = number.count();
        }
        let shown = number.count().map_or_else(|| "none".to_owned(), |number| number.to_string());
        value.rows.push(Row { name: Text::whole(name.status()), values: vec![Text::whole(shown.as_bytes())] });
    }
    Ok(())
}

/// The memory of the value at a path, in bytes. `None` if there is no such value.
fn memory_bytes(nodes: &mut Nodes, key: &[u8], path: &[u8]) -> Result<Option<u64>, Error> {
    Ok(nodes.ask(key, &[b"JSON.DEBUG", b"MEMORY", key, path])?.items().first().and_then(Reply::count))
}

/// The indented text of a document, if it is small enough to be shown whole.
///
/// # Errors
/// The node refuses.
pub fn small_document(nodes: &mut Nodes, key: &[u8]) -> Result<Option<Reply>, Error> {
    if memory_bytes(nodes, key, b"$")?.is_none_or(|bytes| bytes > STRING_BYTES as u64) {
        return Ok(None);
    }
    nodes.ask(key, &[b"JSON.GET", key, b"INDENT", b"  ", b"NEWLINE", b"\n", b"SPACE", b" "]).map(Some)
}

/// A small document is one text. Of a large one, the members or elements from the index `first` on are shown.
fn document(nodes: &mut Nodes, key: &[u8], first: u64, value: &mut Value) -> Result<(), Error> {
    if let Some(text) = small_document(nodes, key)? {
        (value.is_text, value.length) = (true, Some(text.bytes().len() as u64));
        value.rows.push(Row { name: Text::whole(b"0"), values: vec![Text::whole(text.bytes())] });
        return Ok(());
    }
    let mut length_by = |command: &[u8]| {
        nodes.ask(key, &[command, key, b"$"]).map(|reply| reply.items().first().and_then(Reply::count))
    };
    let (members_count, elements_count) = (length_by(b"JSON.OBJLEN")?, length_by(b"JSON.ARRLEN")?);
    let length = members_count.or(elements_count).unwrap_or(1);
    let indexes = first..length.min(first.saturating_add(ELEMENTS_MAX));
    value.length = Some(length);
    let names_and_paths: Vec<(Vec<u8>, Vec<u8>)> = match (members_count, elements_count) {
        (Some(count), _) if count > MEMBERS_MAX => {
            return Err("The object has too many members to list. Ask for one in the console.".into());
        }
        (Some(_), _) => {
            let names = nodes.ask(key, &[b"JSON.OBJKEYS", key])?;
            let page = indexes.clone().filter_map(|index| names.items().get(usize::try_from(index).ok()?));
            page.map(|name| (name.bytes().to_vec(), path_of_member(name.bytes()))).collect()
        }
        (_, Some(_)) => indexes.clone().map(|index| (index.to_string().into(), format!("$[{index}]").into())).collect(),
        _ => vec![(b"$".to_vec(), b"$".to_vec())],
    };
    for (name, path) in names_and_paths {
        let text = match memory_bytes(nodes, key, &path)? {
            None => continue,
            Some(bytes) if bytes > ELEMENT_BYTES as u64 => Text::omitted(bytes),
            Some(_) => match nodes.ask(key, &[b"JSON.GET", key, &path])?.bytes() {
                [b'[', text @ .., b']'] => Text::whole(text),
                _ => continue,
            },
        };
        value.rows.push(Row { name: Text::of(&Reply::Bulk(name)), values: vec![text] });
    }
    value.next = (indexes.end < length).then(|| indexes.end.to_string());
    Ok(())
}

fn path_of_member(name: &[u8]) -> Vec<u8> {
    let escaped = name.iter().flat_map(|byte| matches!(byte, b'"' | b'\\').then_some(b'\\').into_iter().chain([*byte]));
    b"$[\"".iter().copied().chain(escaped).chain(*b"\"]").collect()
}
