//! The checks of JSON documents, their paths, and the stored values of modules.

use slotcore::config::Config;
use slotcore::keyspace::modules::ModuleValue;
use slotcore::keyspace::modules::json::path::{Budget, Path};
use slotcore::keyspace::modules::json::{Document, Json, Location, Strictness, parse};
use slotcore::keyspace::{LoadedValue, Object, Value};
use slotcore::persistence::rdb::{Encoder, LoadLimits, decode_value};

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
    assert_eq!(encoded(&decoded(&bytes).expect("a value of ours")), bytes);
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
                Some((parent, step)) if number > 0 => document.edit(parent, |parent| parent.remove(step)),
                _ => document.edit(Location(location), |target| target.merge(patch.view())),
            };
        }
        check_document(document);
    }
}

/// A stored value is refused, or can be used and stored again. The input is what follows its type byte.
pub fn module_value(input: &[u8]) {
    let Some(mut value) = decoded(input) else { return };
    check_stored_form(&value);
    let has_room = &mut |bytes| bytes < 1 << 16;
    for item in input.chunks(7).take(8) {
        match &mut value {
            ModuleValue::Json(document) => return check_document(document.clone()),
            ModuleValue::Bloom(filter) => assert!(filter.add(item, has_room).is_err() || filter.contains(item)),
            ModuleValue::Cuckoo(filter) => {
                if filter.add(item, has_room).is_ok() {
                    assert!(filter.count(item) > 0 && filter.remove(item));
                }
            }
            ModuleValue::CountMin(sketch) => assert_eq!(sketch.increment(item, 3), sketch.count(item)),
        }
    }
    check_stored_form(&value);
}
