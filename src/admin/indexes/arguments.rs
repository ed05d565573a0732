//! Writes a definition as the arguments of FT.CREATE, in an order that Redis takes too.

use crate::base::sorting::CompactSort;
use crate::search::document::KeyType;
use crate::search::schema::{Definition, Field, FieldKind, VectorField};

/// The arguments so far.
#[derive(Default)]
struct Arguments(Vec<Vec<u8>>);

/// The arguments behind the name of the index.
pub fn of(definition: &Definition) -> Vec<Vec<u8>> {
    // Every member is named, so that the compiler reports a new one.
    let Definition {
        key_type,
        prefixes,
        filter,
        language,
        language_path,
        score,
        score_path,
        payload_path,
        stop_words: _,
        listed_stop_words,
        hints,
        fields,
    } = definition;
    let mut out = Arguments::default();
    out.option("ON", KeyType::NAMED[*key_type as usize].0);
    out.list("PREFIX", prefixes);
    filter.iter().for_each(|filter| out.option("FILTER", &filter.text));
    out.option("LANGUAGE", language.name());
    language_path.iter().for_each(|path| out.option("LANGUAGE_FIELD", path));
    out.option("SCORE", score.to_string());
    score_path.iter().for_each(|path| out.option("SCORE_FIELD", path));
    payload_path.iter().for_each(|path| out.option("PAYLOAD_FIELD", path));
    hints.iter().for_each(|hint| out.word(hint));
    listed_stop_words.iter().for_each(|words| out.list("STOPWORDS", words));
    out.word("SCHEMA");
    fields.iter().for_each(|field| out.field(field));
    out.0
}

/// Whether two definitions are equal in all that FT.INFO shows on every server.
pub fn look_alike(one: &Definition, other: &Definition) -> bool {
    let shown = |definition: &Definition| {
        let mut definition = definition.clone();
        definition.hints.clear();
        if let Some(words) = &mut definition.listed_stop_words {
            words.iter_mut().for_each(|word| word.make_ascii_lowercase());
            words.compact_sort();
            words.dedup();
        }
        for field in &mut definition.fields {
            match &mut field.kind {
                FieldKind::Vector(vector) => *vector = VectorField { search_width: 0, epsilon: 0.0, ..*vector },
                FieldKind::Text { has_sounds, .. } => *has_sounds = false,
                _ => {}
            }
        }
        of(&definition)
    };
    shown(one) == shown(other)
}

impl Arguments {
    fn word(&mut self, word: impl AsRef<[u8]>) {
        self.0.push(word.as_ref().to_vec());
    }

    fn flag(&mut self, name: &str, is_set: bool) {
        self.0.extend(is_set.then(|| name.into()));
    }

    fn option(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.word(name);
        self.word(value);
    }

    fn list(&mut self, name: &str, items: &[impl AsRef<[u8]>]) {
        self.option(name, items.len().to_string());
        items.iter().for_each(|item| self.word(item));
    }

    fn field(&mut self, field: &Field) {
        let Field {
            path,
            name,
            kind,
            is_sortable,
            is_unnormalized,
            is_indexed,
            indexes_missing,
            indexes_empty,
            has_suffix_trie,
        } = field;
        self.word(path);
        self.option("AS", name);
        self.word(kind.name());
        match *kind {
            FieldKind::Text { weight, has_stems, has_sounds } => {
                self.option("WEIGHT", weight.to_string());
                self.flag("NOSTEM", !has_stems);
                has_sounds.then(|| self.option("PHONETIC", "dm:en"));
            }
            FieldKind::Tag { separator, is_case_sensitive } => {
                separator.iter().for_each(|byte| self.option("SEPARATOR", [*byte]));
                self.flag("CASESENSITIVE", is_case_sensitive);
            }
            FieldKind::Vector(vector) => self.vector(vector),
            FieldKind::Numeric | FieldKind::Geo => {}
        }
        self.flag("WITHSUFFIXTRIE", *has_suffix_trie);
        self.flag("INDEXEMPTY", *indexes_empty);
        self.flag("INDEXMISSING", *indexes_missing);
        self.flag("SORTABLE", *is_sortable);
        self.flag("UNF", *is_unnormalized);
        self.flag("NOINDEX", !is_indexed);
    }

    fn vector(&mut self, VectorField { format, graph, search_width, epsilon }: VectorField) {
        let mut options = Arguments::default();
        options.option("TYPE", format.element.name());
        options.option("DIM", format.dimensions.to_string());
        options.option("DISTANCE_METRIC", format.metric.name());
        if let Some(graph) = graph {
            options.option("M", graph.links_count.to_string());
            options.option("EF_CONSTRUCTION", graph.candidates_count.to_string());
            options.option("EF_RUNTIME", search_width.to_string());
            options.option("EPSILON", epsilon.to_string());
        }
        self.list(if graph.is_some() { "HNSW" } else { "FLAT" }, &options.0);
    }
}
