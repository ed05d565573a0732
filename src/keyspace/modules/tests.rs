//! What every type must do, and the filters. In tests a page has 64 bytes, so small filters have many.

use super::*;
use crate::keyspace::model_tests::keyspace;
use crate::keyspace::{Key, LoadedValue, MoveCounts, StoredAccess, Value};

/// The fields, and the blobs as they come in pieces of about `piece_bytes`.
fn stored(value: &ModuleValue, piece_bytes: usize) -> (Vec<Field>, Vec<Vec<u8>>) {
    let fields = value.fields();
    let lengths = fields.iter().filter_map(|field| if let Field::Blob(length) = field { Some(*length) } else { None });
    let blob = |(number, length)| {
        let (mut place, mut blob) = (BlobPlace::new(), Vec::new());
        while !value.write_blob(number, &mut place, blob.len() + piece_bytes, &mut blob) {}
        assert_eq!(blob.len(), length);
        blob
    };
    let blobs = lengths.enumerate().map(blob).collect();
    (fields, blobs)
}

/// Stores, loads, defragments and frees a value, each in small parts.
pub(super) fn check_life_cycle(object: Object) {
    let Object::Module(value) = &object else { panic!("a module's value") };
    let expected = stored(value, 1 << 30);
    assert_eq!(stored(value, 10), expected);

    let in_pieces = |bytes: &Vec<u8>| {
        let mut blob = super::Blob::default();
        blob.push(bytes);
        blob
    };
    let mut blobs: Vec<_> = expected.1.iter().map(in_pieces).collect();
    let mut loader = value.kind().loader(&expected.0).unwrap();
    let loaded = std::iter::repeat_with(|| loader.go_on(&mut blobs, 10).unwrap()).flatten().next();
    let Some(Object::Module(mut loaded)) = loaded else { panic!("a module's value") };
    assert_eq!(stored(&loaded, 100), expected);
    assert!((0..=loaded.free_effort()).any(|_| loaded.dismantle(&mut 2)));

    let (mut keyspace, key, mut counts) = (keyspace(1), Key::new(b"key"), MoveCounts::default());
    keyspace.load(0, key, LoadedValue::Object(object), None, StoredAccess::default());
    while keyspace.defragment(5, &mut |_| true, &mut counts) {}
    let Some(Value::Object(Object::Module(moved))) = keyspace.read(0, key) else { panic!("a module's value") };
    assert!(counts.hits > 1 && stored(moved, 100) == expected);
}

fn items(range: std::ops::Range<u32>) -> impl Iterator<Item = [u8; 4]> {
    range.map(u32::to_le_bytes)
}

#[test]
fn a_bloom_filter_grows_and_keeps_its_items_and_its_error_rate() {
    let shape = bloom::Shape { error_rate: 0.01, capacity: 100, expansion: Some(2) };
    let mut filter = Box::new(BloomFilter::new(shape, &mut |_| true).unwrap());
    let empty = ModuleType::share(&mut filter);
    items(0..3000).for_each(|item| _ = filter.add(&item, &mut |_| true).unwrap());
    assert!(filter.layers().len() == 5 && items(0..3000).all(|item| filter.contains(&item) && !empty.contains(&item)));
    assert!(items(3000..23_000).filter(|item| filter.contains(item)).count() < 300);
    check_life_cycle(filter.into_object());
}

#[test]
fn a_cuckoo_filter_keeps_its_other_items_when_it_shrinks() {
    let shape = cuckoo::Shape { capacity: 256, bucket_size: 2, iterations_max: 20, expansion: 1 };
    let mut filter = CuckooFilter::new(shape, &mut |_| true).unwrap();
    items(0..1000).for_each(|item| filter.add(&item, &mut |_| true).unwrap());
    let tables_count = filter.tables_count();
    assert!(items(300..1000).all(|item| filter.remove(&item)));
    assert!(filter.tables_count() < tables_count && items(0..300).all(|item| filter.contains(&item)));
    check_life_cycle(filter.into_object());
}

#[test]
fn a_filter_without_room_for_an_item_stays_as_it_was() {
    let shape = bloom::Shape { error_rate: 0.01, capacity: 10, expansion: Some(2) };
    let bloom = BloomFilter::new(shape, &mut |_| true).unwrap();
    let shape = cuckoo::Shape { capacity: 16, bucket_size: 2, iterations_max: 20, expansion: 1 };
    let cuckoo = CuckooFilter::new(shape, &mut |_| true).unwrap();
    for mut value in [ModuleValue::Bloom(bloom.into()), ModuleValue::Cuckoo(cuckoo.into())] {
        let is_refused = |item: [u8; 4]| {
            let before = stored(&value, 100);
            let outcome = match &mut value {
                ModuleValue::Bloom(filter) => filter.add(&item, &mut |_| false).map(drop),
                ModuleValue::Cuckoo(filter) => filter.add(&item, &mut |_| false),
                _ => unreachable!("only these two"),
            };
            assert!(outcome.is_ok() || outcome == Err(FilterError::NoMemory) && stored(&value, 100) == before);
            outcome.is_err()
        };
        assert!(items(0..100).any(is_refused));
    }
}

#[test]
fn a_sketch_never_counts_too_little_and_a_sum_that_overflows_changes_nothing() {
    let mut sketch = CountMinSketch::new(50, 3, &mut |_| true).unwrap();
    items(0..200).zip(1..).for_each(|(item, amount)| _ = sketch.increment(&item, amount));
    let mut sum = CountMinSketch::new(50, 3, &mut |_| true).unwrap();
    assert!(sum.set_to_sum(&[(&sketch, 3), (&sketch, -1)]) && !sum.set_to_sum(&[(&sketch, 1 << 30)]));
    for (item, amount) in items(0..200).zip(1..) {
        assert!(sketch.count(&item) >= amount && sum.count(&item) == 2 * sketch.count(&item));
    }
    check_life_cycle(sum.into_object());
}
