//! The search indexes with their figures, and one page of the results of a query. Any node answers for all shards.

use serde::{Deserialize, Serialize};

use super::details::field;
use super::{Error, Nodes, accepted};
use crate::admin::indexes::described::word;
use crate::admin::monitor::text::{escaped, plain, printable, unescaped};
use crate::admin::reply::Reply;
use crate::base::sorting::CompactSort;

/// Each FT.INFO makes all shards work, so further indexes are only named.
const DESCRIBED_MAX: usize = 100;
const PAGE_ROWS: u64 = 20;
/// A node keeps all rows before a page in order to find it.
const OFFSET_MAX: u64 = 10_000;
const COLUMNS_MAX: usize = 24;
const CELL_CHARACTERS_MAX: usize = 200;
const TIMEOUT_MS: &[u8] = b"5000";
const MEBIBYTE: f64 = 1024.0 * 1024.0;

/// One index.
#[derive(Debug, Serialize)]
pub struct Index {
    /// As `text::escaped` writes it.
    name: String,
    /// `None` if the node was not asked, or has refused.
    facts: Option<Facts>,
    problem: Option<String>,
}

/// What FT.INFO says. A figure is `None` if the server does not have it.
#[derive(Debug, Serialize)]
struct Facts {
    /// `HASH` or `JSON`.
    key_type: String,
    prefixes: Vec<String>,
    documents: Option<f64>,
    memory_bytes: Option<f64>,
    /// From 0 to 1.
    indexed_share: Option<f64>,
    failures: Option<f64>,
    /// The key and the reason.
    last_failure: Option<[String; 2]>,
    fields: Vec<Field>,
}

#[derive(Debug, Serialize)]
struct Field {
    name: String,
    path: String,
    /// Such as `TEXT`.
    kind: String,
}

/// Returns the indexes that the user may query, in the order of their names.
///
/// # Errors
/// No node answers, or it refuses the list.
pub fn list(nodes: &mut Nodes) -> Result<Vec<Index>, Error> {
    let member = nodes.first_answering()?;
    let client = nodes.client(member)?;
    let listed = client.raw(&[b"FT._LIST"])?;
    if listed.bytes().starts_with(b"ERR unknown command") {
        return Err("This server has no search.".into());
    }
    let listed = accepted(listed)?;
    let mut names: Vec<&[u8]> = listed.items().iter().map(Reply::bytes).collect();
    names.compact_sort();
    let mut indexes: Vec<Index> = Vec::new();
    for name in names {
        let info = (indexes.len() < DESCRIBED_MAX).then(|| client.raw(&[b"FT.INFO", name])).transpose()?;
        let (facts, problem) = match info.map(accepted) {
            Some(Ok(info)) => (Some(facts_of(&info)), None),
            Some(Err(Error(problem))) => (None, Some(problem)),
            None => (None, None),
        };
        indexes.push(Index { name: escaped(name, usize::MAX), facts, problem });
    }
    Ok(indexes)
}

fn facts_of(info: &Reply) -> Facts {
    let number = |name| String::from_utf8(word(info.field(name)?)).ok()?.parse::<f64>().ok();
    let general = field(info, "index_definition");
    let errors = field(info, "Index Errors");
    let failures = number("hash_indexing_failures");
    let last_failure = ["last indexing error key", "last indexing error"].map(|name| text_of(errors, name));
    let described = |attribute| Field {
        name: text_of(attribute, "attribute"),
        path: text_of(attribute, "identifier"),
        kind: text_of(attribute, "type"),
    };
    Facts {
        key_type: text_of(general, "key_type"),
        prefixes: field(general, "prefixes").items().iter().map(|prefix| printable(prefix.bytes())).collect(),
        documents: number("num_docs"),
        memory_bytes: number("total_index_memory_sz_mb").map(|size| (size * MEBIBYTE).round()),
        indexed_share: number("percent_indexed").or_else(|| number("backfill_complete_percent")),
        failures,
        last_failure: Some(last_failure).filter(|[_, reason]| failures > Some(0.0) && !reason.is_empty()),
        fields: field(info, "attributes").items().iter().map(described).collect(),
    }
}

fn text_of(map: &Reply, name: &str) -> String {
    printable(field(map, name).bytes())
}

/// What the page asks for.
#[derive(Debug, Deserialize)]
pub struct Question {
    /// As [`Index::name`].
    index: String,
    /// In dialect 2.
    query: String,
    /// How many results come before the page.
    offset: u64,
}

/// One page of results.
#[derive(Debug, Serialize)]
pub struct Results {
    total: u64,
    offset: u64,
    /// The offsets of the pages before and behind this one.
    previous: Option<u64>,
    next: Option<u64>,
    /// The names of the fields that are shown, and of the others. Vectors are never fetched.
    columns: Vec<String>,
    left_out: Vec<String>,
    rows: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    key: String,
    /// For each column. `None` if the document lacks the field.
    cells: Vec<Option<String>>,
}

/// Runs a query with FT.SEARCH.
///
/// # Errors
/// The node's own, such as that for a wrong query.
pub fn query(nodes: &mut Nodes, Question { index, query, offset }: Question) -> Result<Results, Error> {
    if offset >= OFFSET_MAX {
        return Err(Error(format!("Only the first {OFFSET_MAX} results can be shown. Narrow the query.")));
    }
    let index = unescaped(&index);
    let member = nodes.first_answering()?;
    let client = nodes.client(member)?;
    let info = accepted(client.raw(&[b"FT.INFO", &index])?)?;
    let mut columns: Vec<&[u8]> = Vec::new();
    let mut left_out = Vec::new();
    for attribute in field(&info, "attributes").items() {
        let name = field(attribute, "attribute").bytes();
        if text_of(attribute, "type") == "VECTOR" || columns.len() == COLUMNS_MAX {
            left_out.push(printable(name));
        } else {
            columns.push(name);
        }
    }
    // Dialect 3 has the syntax of 2, and returns all values of a JSON field.
    let is_json = info.field("index_definition").is_some_and(|general| text_of(general, "key_type") == "JSON");
    let [first, count, columns_count] = [offset, PAGE_ROWS, columns.len() as u64].map(|number| number.to_string());
    let mut words: Vec<&[u8]> = vec![b"FT.SEARCH", &index, query.as_bytes(), b"RETURN", columns_count.as_bytes()];
    words.extend(&columns);
    let dialect: &[u8] = if is_json { b"3" } else { b"2" };
    words.extend([b"LIMIT", first.as_bytes(), count.as_bytes(), b"TIMEOUT", TIMEOUT_MS, b"DIALECT", dialect]);
    let reply = accepted(client.raw(&words)?)?;
    let (total, hits) = reply.items().split_first().ok_or("The reply to FT.SEARCH is not understood.")?;
    let total = total.count().unwrap_or(0);
    let row = |hit: &[Reply]| {
        let pairs = hit.get(1).map_or(&[][..], Reply::items).as_chunks().0;
        let value = |name: &&[u8]| {
            pairs.iter().find(|[own, _]| own.bytes() == *name).map(|[_, value]| {
                cell(&is_json.then(|| json_values(value.bytes())).flatten().unwrap_or_else(|| value.bytes().to_vec()))
            })
        };
        Row { key: printable(hit[0].bytes()), cells: columns.iter().map(value).collect() }
    };
    Ok(Results {
        total,
        offset,
        previous: (offset > 0).then(|| offset.saturating_sub(PAGE_ROWS)),
        next: Some(offset + PAGE_ROWS).filter(|next| *next < total),
        // Without any field, the reply has only the keys.
        rows: hits.chunks(if columns.is_empty() { 1 } else { 2 }).map(row).collect(),
        columns: columns.iter().map(|name| printable(name)).collect(),
        left_out,
    })
}

/// The values of a JSON field, of which dialect 3 returns an array. A single one stands alone, and a string without quotes.
fn json_values(array: &[u8]) -> Option<Vec<u8>> {
    Some(match &serde_json::from_slice::<Vec<serde_json::Value>>(array).ok()?[..] {
        [serde_json::Value::String(text)] => text.clone().into_bytes(),
        [_] => array.get(1..array.len() - 1)?.to_vec(),
        _ => array.to_vec(),
    })
}

/// The beginning of a value, which is escaped unless it is plain text.
fn cell(value: &[u8]) -> String {
    let Some(text) = plain(value) else { return escaped(value, CELL_CHARACTERS_MAX) };
    text.char_indices()
        .nth(CELL_CHARACTERS_MAX)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
