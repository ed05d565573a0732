//! The options that all commands with a query have.

use super::Scorer;
use crate::search::catalog::Vocabulary;
use crate::search::document::KeyType;
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::query::{self, Query, QueryOptions};
use crate::search::schema::Definition;
use crate::search::text::Language;
use crate::search::words::{Words, named};

const PARAMETERS_MAX: usize = 4096;

const SCORERS: [(&str, Scorer); 7] = [
    ("BM25STD", Scorer::Bm25),
    ("BM25STD.TANH", Scorer::Bm25Tanh),
    ("BM25", Scorer::LegacyBm25),
    ("TFIDF", Scorer::TfIdf),
    ("TFIDF.DOCNORM", Scorer::TfIdfByLength),
    ("DISMAX", Scorer::DisMax),
    ("DOCSCORE", Scorer::DocScore),
];

/// What the settings of the node that a client has asked say.
#[derive(Clone, Copy, Debug)]
pub struct Defaults {
    /// 1 to 4.
    pub dialect: usize,
}

/// The options so far.
#[derive(Default)]
pub struct Options<'a> {
    pub query: QueryOptions<'a>,
    pub scorer: Scorer,
    pub timeout_ms: Option<u64>,
    /// WITHCOUNT.
    pub counts_all: bool,
}

impl<'a> Options<'a> {
    pub fn new(defaults: Defaults, vocabulary: Vocabulary<'a>) -> Options<'a> {
        let query = QueryOptions { dialect: defaults.dialect, vocabulary, ..QueryOptions::default() };
        Options { query, ..Options::default() }
    }

    /// Reads the arguments of an option in upper case. Returns false if it is none of these.
    pub fn read(&mut self, option: &[u8], words: &mut Words<'a>) -> SearchResult<bool> {
        match option {
            b"VERBATIM" => self.query.is_verbatim = true,
            b"NOSTOPWORDS" => self.query.keeps_stop_words = true,
            b"INORDER" => self.query.proximity.is_ordered = true,
            b"SLOP" if words.take("-1") => self.query.proximity.slop = None,
            b"SLOP" => self.query.proximity.slop = Some(words.within("SLOP", 0, u32::MAX as usize)? as u32),
            b"LANGUAGE" => self.query.language = Some(Language::named(words.value("LANGUAGE")?)?),
            b"INFIELDS" => self.query.text_fields = Some(words.list("INFIELDS")?.0.iter().collect()),
            b"SCORER" => self.scorer = read_scorer(words.value("SCORER")?)?,
            b"TIMEOUT" => {
                self.timeout_ms = Some(words.unsigned("TIMEOUT")? as u64).filter(|timeout_ms| *timeout_ms > 0)
            }
            b"PARAMS" => self.read_parameters(words.list("PARAMS")?)?,
            b"DIALECT" => match words.unsigned("DIALECT") {
                Ok(dialect @ 1..=4) => self.query.dialect = dialect,
                _ => refuse!("DIALECT requires a non negative integer >=1 and <= 4"),
            },
            b"WITHCOUNT" | b"WITHOUTCOUNT" => self.counts_all = option == b"WITHCOUNT",
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads a query by these options.
    pub fn parse_query(&self, text: &[u8], definition: &Definition) -> SearchResult<Query> {
        let query = query::parse(text, definition, &self.query)?;
        let mut names = Vec::new();
        for name in query.vectors.iter().filter_map(|clause| clause.name.as_deref()) {
            if definition.field_named(name).is_some() {
                refuse!("Property `{}` already exists in schema", Quoted(name));
            }
            if names.contains(&name) {
                refuse!("Property `{}` specified more than once", Quoted(name));
            }
            names.push(name);
        }
        Ok(query)
    }

    /// Whether a value of a JSON document is an array of all that its path selects.
    pub fn selects_all(&self, definition: &Definition) -> bool {
        self.query.dialect >= 3 && definition.key_type == KeyType::Json
    }

    fn read_parameters(&mut self, mut list: Words<'a>) -> SearchResult<()> {
        if list.0.len() % 2 == 1 {
            refuse!("Parameters must be specified in PARAM VALUE pairs");
        }
        while let Some((name, value)) = list.next_word().zip(list.next_word()) {
            check_limit("parameters", self.query.parameters.len() + 1, PARAMETERS_MAX)?;
            if self.query.parameters.iter().any(|(known, _)| *known == name) {
                refuse!("Duplicate parameter `{}`", Quoted(name));
            }
            self.query.parameters.push((name, value));
        }
        Ok(())
    }
}

fn read_scorer(name: &[u8]) -> SearchResult<Scorer> {
    match named(name, &SCORERS) {
        Some(scorer) => Ok(scorer),
        None if name == b"HAMMING" || name == b"BM25STD.NORM" => {
            Err(SearchError::unsupported(format_args!("SCORER {}", Quoted(name))))
        }
        None => refuse!("No such scorer {}", Quoted(name)),
    }
}
