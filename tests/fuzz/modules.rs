//! The checks of JSON documents, their paths, the stored values of modules, the patterns of arrays, and vectors.

use slotcore::base::murmur::murmur64a;
use slotcore::base::steps;
use slotcore::commands::data::arrays::{Pace, Regex};
use slotcore::config::{Config, DuplicatePolicy};
use slotcore::keyspace::modules::ModuleValue;
use slotcore::keyspace::modules::json::path::{Budget, Path};
use slotcore::keyspace::modules::json::{Document, Editor, Json, Location, Strictness, parse};
use slotcore::keyspace::modules::t_digest::TDigest;
use slotcore::keyspace::modules::time_series::{Sample, TimeSeries};
use slotcore::keyspace::modules::vector_set::{Filter, Search, VectorSet};
use slotcore::keyspace::{LoadedValue, Object, Value};
use slotcore::persistence::rdb::{Encoder, LoadLimits, decode_value, series};
use slotcore::search::vectors::{ElementType, GraphOptions, GraphWriter, Metric, Vector, VectorFormat, VectorIndex};

/// The type byte of a module's value in RDB.
const MODULE_VALUE: u8 = 7;

fn encoded(value: &ModuleValue) -> Vec<u8> {
    let mut bytes = Vec::new();
    Encoder::new(false).value(Value::Object(&Object::Module(value.clone())), &mut bytes);
    bytes.split_off(1)
}

fn decoded(bytes: &[u8]) -> Option<ModuleValue> {
    match decode_value(MODULE_VALUE, bytes, &LoadLimits::of(&Config::default())) {
        Ok(Some(LoadedValue::Object(Object::Module(value)))) => Some(value),
        _ => None,
    }
}

/// A value is stored, loaded and stored as the same bytes again.
fn check_stored_form(value: &ModuleValue) {
    let bytes = encoded(value);
    match (value, decoded(&bytes).expect("a value of ours")) {
        // Loading may end its chunks elsewhere.
        (ModuleValue::TimeSeries(series), ModuleValue::TimeSeries(loaded)) => {
            assert_eq!(content_of(&loaded), content_of(series))
        }
        (_, loaded) => assert_eq!(encoded(&loaded), bytes),
    }
}

fn content_of(series: &TimeSeries) -> Vec<u8> {
    let mut content = Vec::new();
    series.digest(&mut |bytes| content.extend_from_slice(bytes));
    content
}

/// A document knows the length of its text, and its text is read as the same document.
fn check_document(document: Document) {
    let text = document.view().to_text();
    assert_eq!(document.view().text_bytes(), text.len());
    assert_eq!(parse(&text, Strictness::Stored).expect("a text of ours").document.view().to_text(), text);
    check_stored_form(&ModuleValue::Json(document));
}

/// Repeats the parts between two bytes FF 300 times, so that a short input can be a large document.
fn with_repetitions(input: &[u8]) -> Vec<u8> {
    const BYTES_MAX: usize = 100_000;
    let parts = input.split(|byte| *byte == 0xff).zip([1, 300].into_iter().cycle());
    parts.flat_map(|(part, count)| std::iter::repeat_n(part, count)).flatten().copied().take(BYTES_MAX).collect()
}

/// Text is refused or kept. What a client may send, a file may have too.
pub fn json_document(input: &[u8]) {
    let text = with_repetitions(input);
    let stored = parse(&text, Strictness::Stored);
    if let Ok(parsed) = parse(&text, Strictness::Client) {
        assert!(parsed.depth <= Strictness::Client.depth_max());
        assert_eq!(
            stored.as_ref().expect("a client's text").document.view().to_text(),
            parsed.document.view().to_text()
        );
    }
    if let Ok(parsed) = stored {
        check_document(parsed.document);
    }
}

/// The first line is a path, and the rest a document. The path ends within its budget, each location names its value,
/// and the document is sound after edits there.
pub fn json_path(input: &[u8]) {
    const CHECKED_MAX: usize = 20;
    let mut lines = input.splitn(2, |byte| *byte == b'\n');
    let Ok(path) = Path::parse(lines.next().unwrap_or_default()) else { return };
    let Ok(parsed) = parse(&with_repetitions(lines.next().unwrap_or_default()), Strictness::Client) else { return };
    let (mut document, mut locations, mut budget) = (parsed.document, Vec::new(), Budget::BASE);
    let root = document.view();
    let outcome = path.locate(root, &mut budget, &mut |value, location| {
        let (text, mut budget) = (location.to_path(), Budget::UNLIMITED);
        let found = Path::parse(&text).expect("a plain path").values(root, &mut budget).expect("no limit");
        assert_eq!(Vec::from_iter(found.into_iter().map(Json::to_text)), [value.to_text()]);
        locations.push(location.0.to_vec());
        locations.len() < CHECKED_MAX
    });
    if outcome.is_ok() {
        let patch = document.shared_copy();
        for (number, location) in locations.iter().enumerate() {
            match Location(location).split_last() {
                Some((parent, step)) if number > 0 => {
                    Editor::unrecorded(&mut document).edit(parent, |parent| parent.remove(step))
                }
                _ => Editor::unrecorded(&mut document).edit(Location(location), |target| target.merge(patch.view())),
            };
        }
        check_document(document);
    }
}

/// A stored value is refused, or can be used and stored again. The input is what follows its type byte.
pub fn module_value(input: &[u8]) {
    if series::has_unknown_rules(MODULE_VALUE, input)
        && let Ok(Object::Module(value)) = series::read_without_rules(input)
    {
        assert!(decoded(input).is_none());
        check_stored_form(&value);
    }
    let Some(mut value) = decoded(input) else { return };
    check_stored_form(&value);
    let has_room = &mut |bytes| bytes < 1 << 16;
    for item in input.chunks(7).take(8) {
        match &mut value {
            ModuleValue::Json(document) => return check_document(document.clone()),
            ModuleValue::Array(_) => unreachable!("an array has another type byte"),
            ModuleValue::Bloom(filter) => assert!(filter.add(item, has_room).is_err() || filter.contains(item)),
            ModuleValue::Cuckoo(filter) => {
                if filter.add(item, has_room).is_ok() {
                    assert!(filter.count(item) > 0 && filter.remove(item));
                }
            }
            ModuleValue::CountMin(sketch) => assert_eq!(sketch.increment(item, 3), sketch.count(item)),
            ModuleValue::TimeSeries(series) => change_series(series, item),
            ModuleValue::TopK(sketch) => {
                assert!(sketch.add(item, 100).is_none() || sketch.contains(item));
                let mut listed_count = 0;
                steps::complete(sketch.list(&mut |_, _| listed_count += 1));
                assert_eq!(listed_count, sketch.leaders_count());
            }
            ModuleValue::TDigest(digest) => change_t_digest(digest, item),
            ModuleValue::VectorSet(set) => change_vector_set(set, item),
            ModuleValue::Suggestions(all) => {
                all.add(item, 1.0, true, None);
                assert!(all.contains(item) && !all.best(item, false, 1).is_empty());
                all.remove(item);
                if all.count() == 0 {
                    return;
                }
            }
        }
    }
    check_stored_form(&value);
}

/// Adds a sample near the newest, and removes some before it.
fn change_series(series: &mut TimeSeries, item: &[u8]) {
    let distance = i64::from(item[0].cast_signed()) << (item[item.len() - 1] % 16);
    let time = series.newest().unwrap_or_default().time.saturating_add(distance).max(0);
    let added = series.add(Sample { time, value: 1.5 }, DuplicatePolicy::First, &mut Vec::new());
    assert_eq!(added.is_ok(), time >= series.floor());
    let count = series.count_and_oldest().0;
    let removed_count = series.remove((time - 100).max(0), time - 1, &mut Vec::new());
    assert_eq!(series.count_and_oldest().0, count - removed_count);
}

/// All estimates are within their ranges. Then the bytes are added as numbers, and the digest is added to itself.
fn change_t_digest(digest: &mut TDigest, bytes: &[u8]) {
    let values = Vec::from_iter(bytes.iter().map(|byte| f64::from(byte.cast_signed()).powi(131)));
    if let Some((distribution, (min, max))) = digest.distribution().zip(digest.range()) {
        for fraction in bytes.iter().map(|byte| f64::from(*byte) / 256.0) {
            let value = distribution.quantile(fraction);
            assert!((min..=max).contains(&value) && (0.0..=1.0).contains(&distribution.fraction_below(value)));
            assert!(distribution.rank(value) >= 0 && distribution.reverse_rank(value) >= 0);
            assert!(!distribution.trimmed_mean(fraction, 1.0).is_nan());
        }
    }
    let before = digest.clone();
    assert!(digest.add(&values).is_ok() || *digest == before);
    let _ = digest.add_digest(&before);
}

/// Adds an element with this name, searches for it, and removes another one.
fn change_vector_set(set: &mut VectorSet, name: &[u8]) {
    let count = set.input_dimensions().unwrap_or(set.shape().dimensions);
    let numbers = name.iter().cycle().take(count).map(|byte| f32::from(byte.cast_signed())).collect();
    let vector = set.shape().encode(&set.project(numbers));
    let (row, _) = set.put(name, &vector, 8);
    assert_eq!(set.find(name), Some(row));
    assert!(!steps::complete(set.nearest(&vector, &Search { count: 1, width: Some(1), filter: None })).is_empty());
    if set.rows_count() > 1 {
        set.remove(0);
    }
}

/// A regular expression of ARGREP is refused, or can search any text. An alternative that never matches changes nothing.
/// The input is the expression, a line end, and the text.
pub fn array_pattern(input: &[u8]) {
    let (pattern, text) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    let matches = |pattern: &[u8]| {
        let regex = Regex::compile(pattern, false, 1, &mut { Regex::COMPILED_BYTES_MAX }).ok()?;
        Some(steps::complete(regex.matcher().matches(text, &mut Pace::default())))
    };
    if let Some((plain, extended)) = matches(pattern).zip(matches(&[b".^.|", pattern].concat())) {
        assert_eq!(plain, extended);
    }
}

/// An expression of VSIM is refused, or means the same in parentheses. The input is it, a line end, and attributes.
pub fn vector_filter(input: &[u8]) {
    let (text, attributes) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    let Ok(filter) = Filter::parse(text) else { return };
    let negated = [b"!(", text, b")"].concat();
    let is_negation_true = Filter::parse(&negated).expect("an expression in parentheses").matches(attributes);
    assert!(!(filter.matches(attributes) && is_negation_true));
}

/// An index links all its vectors, whatever graph it is given. Each three bytes of the input are an offset and a mask that
/// change a stored graph. Its checksum is made to fit.
pub fn vector_graph(input: &[u8]) {
    const FORMAT: VectorFormat = VectorFormat { element: ElementType::Uint8, dimensions: 2, metric: Metric::L2 };
    const COUNT: u8 = 24;
    let filled = |count: u8| {
        let mut index = VectorIndex::new(FORMAT, Some(GraphOptions { links_count: 3, candidates_count: 8 }));
        for label in 0..count {
            index.insert(&[label % 5, label % 4], label.into());
        }
        index
    };
    let finish = |index: &mut VectorIndex| {
        while index.has_work() {
            index.work();
        }
    };
    // The first frame has only a vector that is in no graph. The changed records follow as a second frame.
    let mut bytes = Vec::new();
    GraphWriter::new().step(&filled(1), &mut bytes);
    let seed = u64::from_le_bytes(bytes[4..12].try_into().expect("a checksum"));
    let mut index = filled(COUNT);
    finish(&mut index);
    index.remove(0);
    // One step takes the vector out of the graph. The next one would give its row to another.
    index.work();
    let mut whole = Vec::new();
    assert!(GraphWriter::new().step(&index, &mut whole));
    let mut records = whole.split_off(bytes.len());
    for [low, high, mask] in input.as_chunks().0 {
        let offset = usize::from(u16::from_le_bytes([*low, *high])) % records.len();
        records[offset] ^= mask;
    }
    bytes.extend((records.len() as u32).to_le_bytes().into_iter().chain(murmur64a(&records, seed).to_le_bytes()));
    bytes.extend(records);
    let mut index = filled(COUNT);
    index.adopt(bytes);
    finish(&mut index);
    assert_eq!(index.linked_count(), usize::from(COUNT));
    assert!(!input.is_empty() || index.graph_changes() < 4);
    (0..COUNT / 2).for_each(|row| index.remove(row.into()));
    finish(&mut index);
    assert!(
        index.search(Vector::new(FORMAT, &[1, 1]), 4, usize::MAX, &|_| true).is_some_and(|found| !found.is_empty())
    );
}
