//! Reads FT.TAGVALS and FT.SPELLCHECK, which list terms of an index with the number of their documents.

use super::options::Options;
use super::{Output, Plan, Request};
use crate::search::catalog::WordList;
use crate::search::error::{Quoted, SearchResult, check_limit, refuse};
use crate::search::query::{FUZZY_CHARACTERS_MAX, Leaf, Node, Pattern, Query};
use crate::search::rows::{Collect, Grouping, Reducer, Reduction, Row, SortKey, Sorting, Stage};
use crate::search::schema::{Definition, FieldKind};
use crate::search::value::Value;
use crate::search::words::{Words, parse_unsigned, unknown_option};

/// Each word is compared with all terms.
const CHECKED_WORDS_MAX: usize = 256;
const DICTIONARIES_MAX: usize = 64;
const DISTANCE_MAX: usize = 4;

/// The indexes of the columns of a [`term_row`].
pub struct TermColumns {
    pub leaf: usize,
    pub term: usize,
    pub docs_count: usize,
}

/// The columns of a [`term_row`]. Rows reach the reply in the order of their leaves, and then of their terms.
pub const TERM_COLUMNS: TermColumns = TermColumns { leaf: 0, term: 1, docs_count: 2 };

/// What FT.SPELLCHECK needs beside the rows.
#[derive(Clone, Debug, Default)]
pub struct Spelling {
    /// By leaf: a word of the query, and the pattern for the words that are near it.
    pub words: Vec<(Vec<u8>, Pattern)>,
    /// Dictionaries whose words are suggested too, and those whose words are not checked.
    pub included: Vec<WordList>,
    pub excluded: Vec<WordList>,
}

/// Says that so many documents have a term of the leaf with this index. Without a leaf, it counts all documents, and comes last.
pub fn term_row(leaf: Option<usize>, term: &[u8], docs_count: usize) -> Row {
    let values = vec![leaf.map(|leaf| leaf as f64).into(), term.into(), Value::Number(docs_count as f64)];
    Row { values, ..Row::default() }
}

pub fn parse_tag_values(mut words: Words<'_>, definition: &Definition, options: Options<'_>) -> SearchResult<Request> {
    let Some(field) = definition.field_named(words.value("the field")?) else { refuse!("No such field") };
    if !matches!(definition.fields[field].kind, FieldKind::Tag { .. }) {
        refuse!("Not a tag field");
    }
    Ok(request(vec![Leaf::Tags { field, patterns: vec![Pattern::Prefix(Vec::new())] }], Output::TagValues, &options))
}

pub fn parse_spell_check<'a>(
    mut words: Words<'a>,
    definition: &Definition,
    mut options: Options<'a>,
) -> SearchResult<Request> {
    let text = words.value("the query")?;
    let mut spelling = Spelling::default();
    let mut distance = 1;
    while let Some(option) = words.next_option() {
        match &option[..] {
            b"DISTANCE" => distance = read_distance(&mut words)?,
            b"TERMS" => read_dictionary(&mut words, &options, &mut spelling)?,
            b"DIALECT" | b"PARAMS" | b"TIMEOUT" => _ = options.read(&option, &mut words)?,
            _ => return Err(unknown_option(&option, &["FULLSCOREINFO"])),
        }
    }
    let mut leaves = Vec::new();
    let query = options.parse_query(text, definition)?;
    for leaf in query.leaves {
        let Leaf::Text { fields, pattern } = leaf else { continue };
        let Some(word) = pattern.word() else { continue };
        let characters: Vec<char> = String::from_utf8_lossy(word).chars().collect();
        check_limit("characters in a word", characters.len(), FUZZY_CHARACTERS_MAX)?;
        let near = Pattern::Fuzzy(characters, distance);
        spelling.words.push((word.to_vec(), near.clone()));
        leaves.push(Leaf::Text { fields, pattern: near });
    }
    check_limit("words to check", leaves.len(), CHECKED_WORDS_MAX)?;
    let mut request = request(leaves, Output::Spelling(Box::new(spelling)), &options);
    request.plans[0].query.last_named_text = query.last_named_text;
    Ok(request)
}

fn read_distance(words: &mut Words<'_>) -> SearchResult<usize> {
    let Some(word) = words.next_word() else { refuse!("DISTANCE arg is given but no DISTANCE comes after") };
    match parse_unsigned(word) {
        Some(distance @ 1..=DISTANCE_MAX) => Ok(distance),
        _ => refuse!("bad distance given, distance must be a natural number between 1 to {DISTANCE_MAX}"),
    }
}

fn read_dictionary(words: &mut Words<'_>, options: &Options<'_>, spelling: &mut Spelling) -> SearchResult<()> {
    let Some((purpose, name)) = words.next_option().zip(words.next_word()) else {
        refuse!("TERM arg is given but no TERM params comes after")
    };
    let dictionaries = match &purpose[..] {
        b"INCLUDE" => &mut spelling.included,
        b"EXCLUDE" => &mut spelling.excluded,
        // Redis's text has this typo.
        _ => refuse!("bad format, exlude/include operation was not given"),
    };
    check_limit("dictionaries", dictionaries.len() + 1, DICTIONARIES_MAX)?;
    let Some(dictionary) = options.query.vocabulary.dictionary(name) else {
        refuse!("Dict does not exist: {}", Quoted(name))
    };
    dictionaries.push(dictionary);
    Ok(())
}

fn request(leaves: Vec<Leaf>, output: Output, options: &Options<'_>) -> Request {
    let TermColumns { leaf, term, docs_count } = TERM_COLUMNS;
    let reducers = vec![Reducer { reduction: Reduction::Sum, column: docs_count }];
    let stage = Stage { steps: Vec::new(), collect: Collect::Group(Grouping { columns: vec![leaf, term], reducers }) };
    let keys = [leaf, term].map(|column| SortKey { column, is_descending: false }).into();
    let plan = Plan { terms: Some(leaves), ..Plan::new(Query { root: Node::All, ..Query::default() }, stage) };
    Request::new(vec![plan], vec![Stage::sorting(Sorting { keys, ..Sorting::default() })], output, options)
}
