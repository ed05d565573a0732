//! The definition of an index: which keys it has, and which of their fields. `parser` reads it from FT.CREATE.

mod parser;

use super::document::KeyType;
use super::expression::Expression;
use super::text::{Language, StopWords};
use super::vectors::{GraphOptions, VectorFormat};

/// What FT.CREATE and FT.ALTER have said of an index.
#[derive(Clone, Debug)]
pub struct Definition {
    pub key_type: KeyType,
    /// At least one. The empty prefix is that of all keys.
    pub prefixes: Vec<Box<[u8]>>,
    pub filter: Option<Filter>,
    /// The language of a document that names none in `language_path`.
    pub language: Language,
    pub language_path: Option<Box<[u8]>>,
    /// The score of a document that has none in `score_path`: 0 to 1.
    pub score: f64,
    pub score_path: Option<Box<[u8]>>,
    pub payload_path: Option<Box<[u8]>>,
    pub stop_words: StopWords,
    /// As they were given, unless they are the default ones.
    pub listed_stop_words: Option<Vec<Box<[u8]>>>,
    /// Options with which Redis saves memory and gives up features. Here they change nothing but FT.INFO.
    pub hints: Vec<&'static str>,
    pub fields: Vec<Field>,
}

/// The condition that a key must meet to be in an index.
#[derive(Clone, Debug)]
pub struct Filter {
    pub text: Box<[u8]>,
    pub expression: Expression,
    /// The name of each column of the expression: `__key`, a field of the index, or a field of the hash.
    pub columns: Vec<Box<[u8]>>,
}

/// One field of an index.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name of a hash's field, or a JSON path.
    pub path: Box<[u8]>,
    /// What queries call it.
    pub name: Box<[u8]>,
    pub kind: FieldKind,
    /// Every field can be sorted by. With this, texts and tags are sorted and grouped in lower case.
    pub is_sortable: bool,
    /// UNF: they keep their case all the same.
    pub is_unnormalized: bool,
    /// Without this, the field is only for sorting and loading.
    pub is_indexed: bool,
    pub indexes_missing: bool,
    pub indexes_empty: bool,
    /// WITHSUFFIXTRIE, which only FT.INFO shows. Suffixes are found without it.
    pub has_suffix_trie: bool,
}

/// The type of a field, with its options.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FieldKind {
    Text {
        weight: f64,
        has_stems: bool,
        /// PHONETIC: words are also found by their sound.
        has_sounds: bool,
    },
    /// Without a separator, each string is one tag.
    Tag {
        separator: Option<u8>,
        is_case_sensitive: bool,
    },
    Numeric,
    Geo,
    Vector(VectorField),
}

/// The options of a vector field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct VectorField {
    pub format: VectorFormat,
    /// `None` for FLAT.
    pub graph: Option<GraphOptions>,
    /// `EF_RUNTIME`: how many candidates a search of the graph keeps, unless the query says it.
    pub search_width: usize,
    /// By how much of its radius a search for a range looks beyond it.
    pub epsilon: f64,
}

impl Definition {
    /// The index of the field that queries call by this name.
    pub fn field_named(&self, name: &[u8]) -> Option<usize> {
        self.fields.iter().position(|field| *field.name == *name)
    }

    /// Whether the index keeps a copy of the field with this index to sort and group by. A hash has one text for a field.
    pub fn has_sort_texts(&self, field: usize) -> bool {
        let Field { kind, is_sortable, .. } = self.fields[field];
        is_sortable && self.key_type == KeyType::Hash && matches!(kind, FieldKind::Tag { .. } | FieldKind::Text { .. })
    }

    /// The JSON paths that the definition has. None for an index of hashes.
    pub fn json_paths(&self) -> impl Iterator<Item = &[u8]> {
        let paths = self.fields.iter().map(|field| &*field.path);
        paths
            .chain(self.language_path.as_deref())
            .chain(self.score_path.as_deref())
            .chain(self.payload_path.as_deref())
            .filter(|_| self.key_type == KeyType::Json)
    }
}

impl Field {
    /// Whether the field is sorted and grouped in lower case.
    pub fn is_normalized(&self) -> bool {
        self.is_sortable && !self.is_unnormalized
    }
}

impl FieldKind {
    /// The name that FT.CREATE takes.
    pub fn name(self) -> &'static str {
        match self {
            FieldKind::Text { .. } => "TEXT",
            FieldKind::Tag { .. } => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Vector(_) => "VECTOR",
        }
    }
}
