//! Reads the arguments of FT.CREATE and FT.ALTER.

use super::{Definition, Field, FieldKind, Filter, VectorField};
use crate::search::document::KeyType;
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::expression;
use crate::search::text::{Language, StopWords};
use crate::search::vectors::{DIMENSIONS_MAX, ElementType, GraphOptions, Metric, VectorFormat};
use crate::search::words::{Words, bad_arguments, named, unknown_option};

const FIELDS_MAX: usize = 1024;
const PREFIXES_MAX: usize = 1024;
const STOP_WORDS_MAX: usize = 1024;
/// The most for `M`, and for `EF_CONSTRUCTION`.
const LINKS_MAX: usize = 512;
const CANDIDATES_MAX: usize = 4096;

const HINTS: [&str; 6] = ["NOFREQS", "NOFIELDS", "NOOFFSETS", "NOHL", "MAXTEXTFIELDS", "ASYNC"];
const UNSUPPORTED: &[&str] = &["TEMPORARY", "SKIPINITIALSCAN", "INDEXALL"];
/// As in Redis, all of these languages have the same rules.
const MATCHERS: [&[u8]; 4] = [b"dm:en", b"dm:fr", b"dm:pt", b"dm:es"];

impl Definition {
    /// Reads the arguments of FT.CREATE behind the name of the index.
    ///
    /// # Errors
    /// Redis's text, or the name of what is not supported.
    pub fn parse(mut words: Words<'_>) -> SearchResult<Definition> {
        let mut definition = Definition {
            key_type: KeyType::Hash,
            prefixes: Vec::new(),
            filter: None,
            language: Language::ENGLISH,
            language_path: None,
            score: 1.0,
            score_path: None,
            payload_path: None,
            stop_words: StopWords::default(),
            listed_stop_words: None,
            hints: Vec::new(),
            fields: Vec::new(),
        };
        while !words.take("SCHEMA") {
            let Some(option) = words.next_option() else { refuse!("No schema found") };
            definition.read_option(&option, &mut words)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Box::default());
        }
        definition.add_fields(words).map(|()| definition)
    }

    /// Reads the fields behind `SCHEMA`, or behind `SCHEMA ADD`.
    ///
    /// # Errors
    /// As [`Definition::parse`]. Some of the fields may have been added.
    pub fn add_fields(&mut self, mut words: Words<'_>) -> SearchResult<()> {
        if words.is_empty() {
            refuse!("Fields arguments are missing");
        }
        while let Some(path) = words.next_word() {
            let field = read_field(path, self.key_type, &mut words)?;
            if self.field_named(&field.name).is_some() {
                refuse!("Duplicate field in schema - {}", Quoted(&field.name));
            }
            check_limit("fields", self.fields.len() + 1, FIELDS_MAX)?;
            self.fields.push(field);
        }
        Ok(())
    }

    fn read_option(&mut self, option: &[u8], words: &mut Words<'_>) -> SearchResult<()> {
        match option {
            b"ON" => {
                let name = words.value("ON")?;
                let Some(key_type) = named(name, &KeyType::NAMED) else {
                    refuse!("Invalid rule type: {}", Quoted(name))
                };
                self.key_type = key_type;
            }
            b"PREFIX" => self.prefixes = read_list(words, "PREFIX", PREFIXES_MAX)?,
            b"FILTER" => self.filter = Some(read_filter(words.value("FILTER")?)?),
            b"LANGUAGE" => match Language::named(words.value("LANGUAGE")?) {
                Ok(language) => self.language = language,
                Err(error) if error.is_unsupported() => return Err(error),
                Err(_) => refuse!("Invalid language"),
            },
            b"LANGUAGE_FIELD" => self.language_path = Some(words.value("LANGUAGE_FIELD")?.into()),
            b"SCORE" => {
                self.score = Some(words.magnitude("SCORE")?)
                    .filter(|score| *score <= 1.0)
                    .ok_or(SearchError("Invalid score".to_owned()))?
            }
            b"SCORE_FIELD" => self.score_path = Some(words.value("SCORE_FIELD")?.into()),
            b"PAYLOAD_FIELD" => self.payload_path = Some(words.value("PAYLOAD_FIELD")?.into()),
            b"STOPWORDS" => {
                let listed = read_list(words, "STOPWORDS", STOP_WORDS_MAX)?;
                self.stop_words = StopWords::new(listed.iter().map(|word| &**word));
                self.listed_stop_words = Some(listed);
            }
            _ => match HINTS.iter().find(|hint| hint.as_bytes() == option) {
                Some(hint) => self.hints.extend(Some(*hint).filter(|hint| !self.hints.contains(hint))),
                None => return Err(unknown_option(option, UNSUPPORTED)),
            },
        }
        Ok(())
    }
}

fn read_list(words: &mut Words<'_>, option: &str, count_max: usize) -> SearchResult<Vec<Box<[u8]>>> {
    let Words(list) = words.list(option)?;
    if list.len() > count_max {
        return Err(SearchError::too_many(&format!("arguments for {option}"), count_max));
    }
    Ok(list.iter().map(Box::from).collect())
}

fn read_filter(text: &[u8]) -> SearchResult<Filter> {
    let mut columns: Vec<Box<[u8]>> = Vec::new();
    let expression = expression::parse(text, &mut |name| {
        columns.push(name.into());
        Ok(columns.len() - 1)
    })?;
    Ok(Filter { text: text.into(), expression, columns })
}

fn read_field(path: &[u8], key_type: KeyType, words: &mut Words<'_>) -> SearchResult<Field> {
    let name = if words.take("AS") { words.value("AS")? } else { path };
    let kind = match words.next_option().as_deref() {
        Some(b"TEXT") => FieldKind::Text { weight: 1.0, has_stems: true, has_sounds: false },
        Some(b"TAG") => {
            FieldKind::Tag { separator: (key_type == KeyType::Hash).then_some(b','), is_case_sensitive: false }
        }
        Some(b"NUMERIC") => FieldKind::Numeric,
        Some(b"GEO") => FieldKind::Geo,
        Some(b"VECTOR") => FieldKind::Vector(read_vector(words)?),
        Some(b"GEOSHAPE") => return Err(SearchError::unsupported("GEOSHAPE")),
        Some(_) => refuse!("Invalid field type for field `{}`", Quoted(name)),
        None => refuse!("Field `{}` does not have a type", Quoted(name)),
    };
    let mut field = Field {
        path: path.into(),
        name: name.into(),
        kind,
        is_sortable: false,
        is_unnormalized: false,
        is_indexed: true,
        indexes_missing: false,
        indexes_empty: false,
        has_suffix_trie: false,
    };
    while !begins_field(*words) && read_field_option(&mut field, words)? {}
    // As in Redis, only the texts and tags of hashes are normalized.
    let has_case = matches!(field.kind, FieldKind::Text { .. } | FieldKind::Tag { is_case_sensitive: false, .. });
    field.is_unnormalized |= field.is_sortable && !(has_case && key_type == KeyType::Hash);
    Ok(field)
}

/// Whether the next word names a field although it may look like an option, as in `weight NUMERIC`.
fn begins_field(mut words: Words<'_>) -> bool {
    (words.take("WEIGHT") || words.take("SEPARATOR") || words.take("PHONETIC"))
        && ["AS", "TEXT", "TAG", "NUMERIC", "GEO", "VECTOR"].iter().any(|next| words.take(next))
}

/// Returns false if no option of this field follows.
fn read_field_option(field: &mut Field, words: &mut Words<'_>) -> SearchResult<bool> {
    let has_terms = matches!(field.kind, FieldKind::Text { .. } | FieldKind::Tag { .. });
    match &mut field.kind {
        FieldKind::Text { weight, .. } if words.take("WEIGHT") => *weight = words.magnitude("weight")?,
        FieldKind::Text { has_stems, .. } if words.take("NOSTEM") => *has_stems = false,
        FieldKind::Text { has_sounds, .. } if words.take("PHONETIC") => match words.next_word() {
            Some(matcher) if MATCHERS.contains(&matcher) => *has_sounds = true,
            Some(_) => refuse!(
                "Matcher Format: <2 chars algorithm>:<2 chars language>. Support algorithms: double metaphone (dm). \
                 Supported languages: English (en), French (fr), Portuguese (pt) and Spanish (es)"
            ),
            None => refuse!("PHONETIC requires an argument"),
        },
        FieldKind::Tag { is_case_sensitive, .. } if words.take("CASESENSITIVE") => *is_case_sensitive = true,
        FieldKind::Tag { separator, .. } if words.take("SEPARATOR") => match words.value("SEPARATOR")? {
            [byte] => *separator = Some(*byte),
            other => refuse!("Tag separator must be a single character. Got `{}`", Quoted(other)),
        },
        _ if has_terms && words.take("INDEXEMPTY") => field.indexes_empty = true,
        _ if has_terms && words.take("WITHSUFFIXTRIE") => field.has_suffix_trie = true,
        _ if words.take("INDEXMISSING") => field.indexes_missing = true,
        _ if words.take("SORTABLE") => field.is_sortable = true,
        _ if field.is_sortable && words.take("UNF") => field.is_unnormalized = true,
        _ if words.take("NOINDEX") => field.is_indexed = false,
        _ => return Ok(false),
    }
    Ok(true)
}

fn read_vector(words: &mut Words<'_>) -> SearchResult<VectorField> {
    let (algorithm, mut graph) = match words.next_option().as_deref() {
        Some(b"FLAT") => ("FLAT", None),
        Some(b"HNSW") => ("HNSW", Some(GraphOptions { links_count: 16, candidates_count: 200 })),
        Some(b"SVS-VAMANA") => return Err(SearchError::unsupported("SVS-VAMANA")),
        _ => return Err(bad_arguments("vector similarity algorithm", "Unknown argument")),
    };
    let mut options = words.list("vector similarity number of parameters")?;
    let mut element = None;
    let mut dimensions = None;
    let mut metric = None;
    let mut search_width = 10;
    let mut epsilon = 0.01;
    while let Some(option) = options.next_option() {
        let name = format!("vector similarity {algorithm} index {}", Quoted(&option));
        match (&option[..], &mut graph) {
            (b"TYPE", _) => element = Some(options.choice(&name, &ElementType::NAMED)?),
            (b"DIM", _) => dimensions = Some(options.within(&name, 1, DIMENSIONS_MAX)?),
            (b"DISTANCE_METRIC", _) => metric = Some(options.choice(&name, &Metric::NAMED)?),
            // These size Redis's allocations.
            (b"INITIAL_CAP" | b"BLOCK_SIZE", _) => _ = options.unsigned(&name)?,
            (b"M", Some(graph)) => graph.links_count = options.within(&name, 2, LINKS_MAX)?,
            (b"EF_CONSTRUCTION", Some(graph)) => graph.candidates_count = options.within(&name, 1, CANDIDATES_MAX)?,
            (b"EF_RUNTIME", Some(_)) => search_width = options.within(&name, 1, u32::MAX as usize)?,
            (b"EPSILON", Some(_)) => epsilon = options.magnitude(&name)?,
            _ => refuse!("Bad arguments for algorithm {algorithm}: {}", Quoted(&option)),
        }
    }
    let missing = |name| {
        SearchError(format!(
            "Missing mandatory parameter: cannot create {algorithm} index without specifying {name} argument"
        ))
    };
    let format = VectorFormat {
        element: element.ok_or_else(|| missing("TYPE"))?,
        dimensions: dimensions.ok_or_else(|| missing("DIM"))?,
        metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
    };
    Ok(VectorField { format, graph, search_width, epsilon })
}
