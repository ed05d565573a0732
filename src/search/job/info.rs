//! Writes the reply to FT.INFO. Libraries read the definition of an index from it, partly by position.
//! So it has all fields of Redis in their order, and its own ones behind them.

use super::cursors::CURSORS_MAX;
use crate::base::immutable::Immutable;
use crate::base::shared_number::SharedNumber;
use crate::resp::{Reply, RespVersion};
use crate::search::document::KeyType;
use crate::search::index::Sizes;
use crate::search::scan::{FieldFailures, Figures};
use crate::search::schema::{Definition, Field, FieldKind};
use crate::search::text::Language;

/// The figures of the process that collects Redis's garbage. A node never starts one.
const GC_STATS: [&str; 7] = [
    "bytes_collected",
    "total_ms_run",
    "total_cycles",
    "average_cycle_time_ms",
    "last_run_time_ms",
    "gc_numeric_trees_missed",
    "gc_blocks_denied",
];

/// What core 0 knows of an index.
#[derive(Debug)]
pub struct Described {
    pub name: Box<[u8]>,
    pub definition: Immutable<Definition>,
    pub uses: Uses,
    /// The open cursors of the node, and those of this index.
    pub cursors_count: usize,
    pub own_cursors_count: usize,
}

/// The queries of an index that a node has coordinated, by their dialects. Any core counts in them.
#[derive(Clone, Debug, Default)]
pub struct Uses([SharedNumber; 4]);

impl Uses {
    /// `dialect` is 1 to 4.
    pub fn of_dialect(&self, dialect: usize) -> &SharedNumber {
        &self.0[dialect - 1]
    }

    fn counts(&self) -> [u64; 4] {
        self.0.each_ref().map(SharedNumber::get)
    }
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
    let Described { name, definition, uses, cursors_count, own_cursors_count } = described;
    let no_failures = FieldFailures::default();
    let failures_count: f64 = figures.failures.iter().map(|failures| failures.count).sum();
    let last_failure = figures.failures.iter().max_by(|one, other| one.last_sequence.total_cmp(&other.last_sequence));
    Pairs::write(reply, |info| {
        info.key("index_name").bulk(name);
        write_list(info.key("index_options"), definition.hints.iter().map(|hint| hint.as_bytes()));
        write_definition(info.key("index_definition"), definition);
        info.key("attributes").array(definition.fields.len());
        definition.fields.iter().for_each(|field| write_field(info.reply, field));
        write_sizes(info, figures.docs_count, &figures.sizes);
        info.key("hash_indexing_failures").integer(failures_count as i64);
        info.key("total_indexing_time").double(0.0);
        info.key("indexing").integer((figures.unindexed_share > 0.0).into());
        info.key("percent_indexed").double(1.0 - figures.unindexed_share);
        info.key("number_of_uses").integer(uses.counts().iter().sum::<u64>().cast_signed());
        info.key("cleaning").integer(0);
        let figure = |name: &str| if name.starts_with("average") { f64::NAN } else { 0.0 };
        Pairs::write(info.key("gc_stats"), |stats| {
            GC_STATS.iter().for_each(|name| stats.key(name).double(figure(name)))
        });
        Pairs::write(info.key("cursor_stats"), |cursors| {
            cursors.key("global_idle").integer(*cursors_count as i64);
            cursors.key("global_total").integer(*cursors_count as i64);
            cursors.key("index_capacity").integer(CURSORS_MAX as i64);
            cursors.key("index_total").integer(*own_cursors_count as i64);
        });
        if let Some(words) = &definition.listed_stop_words {
            write_list(info.key("stopwords_list"), words.iter().map(|word| &**word));
        }
        Pairs::write(info.key("dialect_stats"), |dialects| {
            (1..)
                .zip(uses.counts())
                .for_each(|(dialect, count)| dialects.key(&format!("dialect_{dialect}")).integer((count > 0).into()));
        });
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
        info.key("vectors_awaiting_graph").integer(figures.sizes.unlinked_count as i64);
    });
}

/// Positions are in the postings, and tags and texts have no other overhead. A term's postings in a segment are a block.
fn write_sizes(info: &mut Pairs<'_, '_>, docs_count: f64, sizes: &Sizes) {
    const POSITION_BYTES: usize = 2;
    let mebibytes = |bytes: usize| bytes as f64 / (1024.0 * 1024.0);
    let ratio = |count: usize, whole: f64| if whole > 0.0 { count as f64 / whole } else { f64::NAN };
    let Sizes { terms_count, records_count, positions_count, columns_bytes, .. } = *sizes;
    info.key("num_docs").integer(docs_count as i64);
    info.key("max_doc_id").integer(docs_count as i64);
    info.key("num_terms").integer(terms_count as i64);
    info.key("num_records").integer(records_count as i64);
    info.key("inverted_sz_mb").double(mebibytes(columns_bytes));
    info.key("vector_index_sz_mb").double(mebibytes(sizes.vectors_bytes));
    info.key("total_inverted_index_blocks").integer(terms_count as i64);
    let others = [
        ("offset_vectors_sz_mb", mebibytes(positions_count.saturating_mul(POSITION_BYTES))),
        ("doc_table_size_mb", mebibytes(sizes.docs_bytes)),
        ("sortable_values_size_mb", mebibytes(sizes.sort_texts_bytes)),
        ("key_table_size_mb", mebibytes(sizes.keys_bytes)),
        ("tag_overhead_sz_mb", 0.0),
        ("text_overhead_sz_mb", 0.0),
        ("total_index_memory_sz_mb", mebibytes(sizes.memory_bytes())),
        ("geoshapes_sz_mb", 0.0),
        ("records_per_doc_avg", ratio(records_count, docs_count)),
        ("bytes_per_record_avg", ratio(columns_bytes, records_count as f64)),
        ("offsets_per_term_avg", ratio(positions_count, records_count as f64)),
        ("offset_bits_per_record_avg", if positions_count > 0 { 8.0 * POSITION_BYTES as f64 } else { f64::NAN }),
    ];
    others.into_iter().for_each(|(name, figure)| info.key(name).double(figure));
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
        definition.language_path.iter().for_each(|path| pairs.key("language_field").bulk(path));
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
