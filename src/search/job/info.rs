//! Writes the reply to FT.INFO. Libraries read the definition of an index from it, partly by position.

use crate::resp::{Reply, RespVersion};
use crate::search::document::KeyType;
use crate::search::scan::{FieldFailures, Figures};
use crate::search::schema::{Definition, Field, FieldKind};
use crate::search::text::Language;

/// What core 0 knows of an index.
#[derive(Debug)]
pub struct Described {
    pub name: Box<[u8]>,
    pub definition: Definition,
    /// The open cursors of the node, and those of this index.
    pub cursors_count: usize,
    pub own_cursors_count: usize,
}

/// Writes a map and counts its pairs.
struct Pairs<'r, 'b> {
    reply: &'r mut Reply<'b>,
    count: usize,
}

impl<'b> Pairs<'_, 'b> {
    fn write(reply: &mut Reply<'b>, fill: impl FnOnce(&mut Pairs<'_, 'b>)) {
        let map = reply.begin_map();
        let mut pairs = Pairs { reply, count: 0 };
        fill(&mut pairs);
        let count = pairs.count;
        reply.finish(map, count);
    }

    /// Writes a name. The caller writes its value.
    fn key(&mut self, name: &str) -> &mut Reply<'b> {
        self.count += 1;
        self.reply.simple(name);
        self.reply
    }
}

pub(super) fn write_info(reply: &mut Reply<'_>, described: &Described, figures: &Figures) {
    const MEBIBYTE: f64 = 1024.0 * 1024.0;
    let Described { name, definition, cursors_count, own_cursors_count } = described;
    let no_failures = FieldFailures::default();
    let failures_count: f64 = figures.failures.iter().map(|failures| failures.count).sum();
    let last_failure = figures.failures.iter().max_by(|one, other| one.last_sequence.total_cmp(&other.last_sequence));
    Pairs::write(reply, |info| {
        info.key("index_name").bulk(name);
        write_list(info.key("index_options"), definition.hints.iter().map(|hint| hint.as_bytes()));
        write_definition(info.key("index_definition"), definition);
        info.key("attributes").array(definition.fields.len());
        definition.fields.iter().for_each(|field| write_field(info.reply, field));
        info.key("num_docs").integer(figures.docs_count as i64);
        info.key("max_doc_id").integer(figures.docs_count as i64);
        info.key("num_terms").integer(figures.terms_count as i64);
        info.key("inverted_sz_mb").double(figures.segments_bytes / MEBIBYTE);
        info.key("vector_index_sz_mb").double(figures.vectors_bytes / MEBIBYTE);
        info.key("total_index_memory_sz_mb").double((figures.segments_bytes + figures.vectors_bytes) / MEBIBYTE);
        info.key("vectors_awaiting_graph").integer(figures.unlinked_count as i64);
        info.key("hash_indexing_failures").integer(failures_count as i64);
        info.key("indexing").integer((figures.unindexed_share > 0.0).into());
        info.key("percent_indexed").double(1.0 - figures.unindexed_share);
        Pairs::write(info.key("cursor_stats"), |cursors| {
            cursors.key("global_total").integer(*cursors_count as i64);
            cursors.key("index_total").integer(*own_cursors_count as i64);
        });
        if let Some(words) = &definition.listed_stop_words {
            write_list(info.key("stopwords_list"), words.iter().map(|word| &**word));
        }
        write_failures(info.key("Index Errors"), failures_count, last_failure.unwrap_or(&no_failures));
        info.key("field statistics").array(definition.fields.len());
        for (index, field) in definition.fields.iter().enumerate() {
            let failures = figures.failures.get(index).unwrap_or(&no_failures);
            Pairs::write(info.reply, |statistics| {
                statistics.key("identifier").bulk(&field.path);
                statistics.key("attribute").bulk(&field.name);
                write_failures(statistics.key("Index Errors"), failures.count, failures);
            });
        }
    });
}

fn write_list<'a>(reply: &mut Reply<'_>, items: impl ExactSizeIterator<Item = &'a [u8]>) {
    reply.array(items.len());
    items.for_each(|item| reply.bulk(item));
}

fn write_definition(reply: &mut Reply<'_>, definition: &Definition) {
    Pairs::write(reply, |pairs| {
        pairs.key("key_type").simple(KeyType::NAMED[definition.key_type as usize].0);
        write_list(pairs.key("prefixes"), definition.prefixes.iter().map(|prefix| &**prefix));
        definition.filter.iter().for_each(|filter| pairs.key("filter").bulk(&filter.text));
        if definition.language != Language::ENGLISH {
            pairs.key("default_language").simple(definition.language.name());
        }
        pairs.key("default_score").double(definition.score);
        definition.score_path.iter().for_each(|path| pairs.key("score_field").bulk(path));
        definition.payload_path.iter().for_each(|path| pairs.key("payload_field").bulk(path));
    });
}

/// In RESP2 the flags simply follow the pairs.
fn write_field(reply: &mut Reply<'_>, field: &Field) {
    let is_v3 = reply.version() == RespVersion::V3;
    let whole = if is_v3 { reply.begin_map() } else { reply.begin_array() };
    let mut pairs = Pairs { reply, count: 0 };
    pairs.key("identifier").bulk(&field.path);
    pairs.key("attribute").bulk(&field.name);
    pairs.key("type").simple(field.kind.name());
    match field.kind {
        FieldKind::Text { weight, .. } => pairs.key("WEIGHT").double(weight),
        FieldKind::Tag { separator, .. } => pairs.key("SEPARATOR").bulk(separator.as_slice()),
        FieldKind::Vector(vector) => {
            pairs.key("algorithm").simple(if vector.graph.is_some() { "HNSW" } else { "FLAT" });
            pairs.key("data_type").simple(vector.format.element.name());
            pairs.key("dim").integer(vector.format.dimensions as i64);
            pairs.key("distance_metric").simple(vector.format.metric.name());
            if let Some(graph) = vector.graph {
                pairs.key("M").integer(graph.links_count as i64);
                pairs.key("ef_construction").integer(graph.candidates_count as i64);
                pairs.key("ef_runtime").integer(vector.search_width as i64);
            }
        }
        FieldKind::Numeric | FieldKind::Geo => {}
    }
    let flags = [
        ("CASESENSITIVE", matches!(field.kind, FieldKind::Tag { is_case_sensitive: true, .. })),
        ("SORTABLE", field.is_sortable),
        ("UNF", field.is_unnormalized),
        ("NOSTEM", matches!(field.kind, FieldKind::Text { has_stems: false, .. })),
        ("NOINDEX", !field.is_indexed),
        ("WITHSUFFIXTRIE", field.has_suffix_trie),
        ("INDEXEMPTY", field.indexes_empty),
        ("INDEXMISSING", field.indexes_missing),
    ];
    let flags: Vec<&str> = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name).collect();
    is_v3.then(|| pairs.key("flags").array(flags.len()));
    let length = if is_v3 { pairs.count } else { 2 * pairs.count + flags.len() };
    flags.into_iter().for_each(|flag| reply.simple(flag));
    reply.finish(whole, length);
}

fn write_failures(reply: &mut Reply<'_>, count: f64, last: &FieldFailures) {
    Pairs::write(reply, |pairs| {
        pairs.key("indexing failures").integer(count as i64);
        pairs.key("last indexing error").bulk(if last.count > 0.0 { &last.last_reason } else { b"N/A" });
        pairs.key("last indexing error key").bulk(if last.count > 0.0 { &last.last_key } else { b"N/A" });
    });
}
