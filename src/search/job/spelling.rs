//! Writes the replies to FT.TAGVALS and FT.SPELLCHECK from the rows of their terms.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::port::Port;
use crate::base::sorting::CompactSort;
use crate::resp::{Reply, RespVersion};
use crate::search::plan::{Spelling, TERM_COLUMNS};
use crate::search::query::Pattern;
use crate::search::rows::Row;
use crate::search::text::lowercase;

/// The most suggestions for one word. Those with the fewest documents are left out.
const SUGGESTIONS_MAX: usize = 1000;

/// Words, with the number of documents that have each.
type Suggestions = BTreeMap<Vec<u8>, u64>;

pub(super) async fn write_tag_values(port: &Port, reply: &mut Reply<'_>, mut rows: VecDeque<Row>) {
    take_docs_count(&mut rows);
    reply.set(rows.len());
    for row in rows {
        reply.bulk(&row.get(TERM_COLUMNS.term).text().unwrap_or_default());
        port.pace().await;
    }
}

/// A word is misspelled unless the index or an excluded dictionary has it. A score is the share of the documents that have
/// the suggestion.
pub(super) async fn write_spelling(port: &Port, reply: &mut Reply<'_>, spelling: &Spelling, mut rows: VecDeque<Row>) {
    let docs_count = take_docs_count(&mut rows).max(1.0);
    let is_v3 = reply.version() == RespVersion::V3;
    is_v3.then(|| reply.raw(b"%1\r\n+results\r\n"));
    let results = if is_v3 { reply.begin_map() } else { reply.begin_array() };
    let mut results_count = 0;
    for (leaf, (word, near)) in spelling.words.iter().enumerate() {
        let mut suggestions = Suggestions::new();
        while let Some(row) = rows.pop_front_if(|row| row.get(TERM_COLUMNS.leaf).number() == Some(leaf as f64)) {
            let term = row.get(TERM_COLUMNS.term).text().unwrap_or_default().into_owned();
            suggestions.insert(term, row.get(TERM_COLUMNS.docs_count).number().unwrap_or(0.0) as u64);
            port.pace().await;
        }
        if suggestions.contains_key(word) || is_excluded(port, spelling, word).await {
            continue;
        }
        add_included(port, spelling, near, &mut suggestions).await;
        write_word(reply, word, suggestions, docs_count);
        results_count += 1;
    }
    reply.finish(results, results_count);
}

/// Removes the last row, which counts all documents. There is none without documents.
fn take_docs_count(rows: &mut VecDeque<Row>) -> f64 {
    let last = rows.pop_back_if(|row| row.get(TERM_COLUMNS.leaf).is_absent());
    last.and_then(|row| row.get(TERM_COLUMNS.docs_count).number()).unwrap_or(0.0)
}

async fn is_excluded(port: &Port, spelling: &Spelling, word: &[u8]) -> bool {
    for listed in spelling.excluded.iter().flat_map(|dictionary| dictionary.iter()) {
        if lowercase(listed) == word {
            return true;
        }
        port.pace().await;
    }
    false
}

async fn add_included(port: &Port, spelling: &Spelling, near: &Pattern, suggestions: &mut Suggestions) {
    for listed in spelling.included.iter().flat_map(|dictionary| dictionary.iter()) {
        if near.matches(&lowercase(listed)) {
            suggestions.entry(listed.to_vec()).or_default();
        }
        port.pace().await;
    }
}

fn write_word(reply: &mut Reply<'_>, word: &[u8], suggestions: Suggestions, docs_count: f64) {
    let mut suggestions = Vec::from_iter(suggestions);
    suggestions.compact_sort_by_key(|(_, count)| Reverse(*count));
    suggestions.truncate(SUGGESTIONS_MAX);
    let is_v3 = reply.version() == RespVersion::V3;
    if !is_v3 {
        reply.raw(b"*3\r\n+TERM\r\n");
    }
    reply.bulk(word);
    reply.array(suggestions.len());
    for (term, count) in suggestions {
        let score = count as f64 / docs_count;
        if is_v3 {
            reply.map(1);
            reply.bulk(&term);
            reply.double(score);
        } else {
            reply.array(2);
            reply.double(score);
            reply.bulk(&term);
        }
    }
}
