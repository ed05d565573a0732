//! Arrays beside a sorted map. In tests a page has 8 elements or 64 bytes, so small arrays have many.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

type Model = BTreeMap<u64, Vec<u8>>;

#[derive(Clone, Debug)]
enum Change {
    /// The same value at so many consecutive indexes.
    Set(u64, u64, Vec<u8>),
    Remove(u64, u64),
    FitRing {
        cursor: u64,
        size: u64,
    },
}

fn index() -> impl Strategy<Value = u64> {
    prop_oneof![20 => 0..80_u64, 1 => INDEX_MAX - 3..=INDEX_MAX, 1 => 0..=INDEX_MAX]
}

fn change() -> impl Strategy<Value = Change> {
    let integer =
        (any::<i64>(), 0..64_u32).prop_map(|(bits, shift)| i64::wrapping_shr(bits, shift).to_string().into_bytes());
    let text = |length_max| prop::collection::vec(any::<u8>(), 0..length_max);
    let value = prop_oneof![4 => integer, 4 => text(8), 1 => text(100)];
    prop_oneof![
        8 => (index(), 1..20_u64, value).prop_map(|(first, count, value)| Change::Set(first, count, value)),
        3 => index().prop_map(|index| Change::Remove(index, index)),
        1 => (index(), index()).prop_map(|(one, other)| Change::Remove(one.min(other), one.max(other))),
        1 => (index(), 1..90_u64).prop_map(|(cursor, size)| Change::FitRing { cursor, size }),
    ]
}

fn listed(walk: Walk<'_>) -> Vec<(u64, Vec<u8>)> {
    walk.map(|(index, value)| (index, value.to_vec())).collect()
}

/// Rebuilds a ring element by element. Returns the new cursor.
fn fit_model(model: &mut Model, cursor: u64, size: u64) -> u64 {
    let length = model.last_key_value().map_or(0, |(index, _)| index + 1);
    if size >= length && (size == length || cursor == 0 || cursor >= length) {
        return cursor;
    }
    let before = |index: u64| index.checked_sub(1).unwrap_or(length - 1);
    let indexes = std::iter::successors(Some(before(cursor) % length), |index| Some(before(*index)));
    let kept: Vec<_> = indexes.take(size as usize).map_while(|index| model.remove(&index)).collect();
    *model = (0..).zip(kept.into_iter().rev()).collect();
    model.len() as u64
}

fn apply(change: Change, array: &mut Array, model: &mut Model) {
    match change {
        Change::Set(first, count, value) => {
            for index in (first..=INDEX_MAX).take(count as usize) {
                assert_eq!(array.set(index, Element::Bytes(&value)), model.insert(index, value.clone()).is_none());
            }
        }
        Change::Remove(first, last) => {
            assert_eq!(array.remove(first..=last), model.extract_if(first..=last, |_, _| true).count());
        }
        Change::FitRing { cursor, size } => {
            array.cursor = cursor;
            array.fit_ring(size);
            assert_eq!(array.cursor, fit_model(model, cursor, size));
        }
    }
}

proptest! {
    #[test]
    fn an_array_is_a_sorted_map_and_its_copies_stay(steps in prop::collection::vec((change(), index(), index()), 1..60)) {
        let (mut array, mut model) = (Box::<Array>::default(), Model::new());
        for (change, first, last) in steps {
            let (copy, before) = (ModuleType::share(&mut array), Vec::from_iter(model.clone()));
            apply(change, &mut array, &mut model);
            assert_eq!(listed(copy.walk(0, INDEX_MAX)), before);
            assert_eq!(listed(array.walk(0, INDEX_MAX)), Vec::from_iter(model.clone()));
            assert_eq!(array.count(), model.len());
            assert_eq!(array.length(), model.last_key_value().map_or(0, |(index, _)| index + 1));
            assert_eq!(array.pages_bytes, array.pages.iter().map(|page| page.memory_bytes()).sum::<usize>());
            assert_eq!(array.get(first).map(|value| value.to_vec()).as_ref(), model.get(&first));
            let range = model.range(first.min(last)..=first.max(last));
            let mut expected = Vec::from_iter(range.map(|(index, value)| (*index, value.clone())));
            if first > last {
                expected.reverse();
            }
            assert_eq!(listed(array.walk(first, last)), expected);
        }
        assert!((0..=array.free_effort()).any(|_| array.dismantle(&mut 1)));
    }
}

#[test]
fn elements_that_come_in_either_order_fill_their_pages_and_removals_merge_them() {
    let mut array = Array::default();
    (0..80).chain((1000..1080).rev()).for_each(|index| _ = array.set(index, Element::Integer(1)));
    assert!(array.pages().all(|page| page.count == 8 && !page.has_gaps));
    (0..1080).filter(|index| index % 8 != 0).for_each(|index| _ = array.remove(index..=index));
    assert!(array.count() == 20 && array.pages().len() <= 7);
}

#[test]
fn only_short_doubles_in_their_own_spelling_count_as_doubles() {
    for text in ["1.0", "-0.0", "0.125", "10000000000000000.0"] {
        assert_eq!(double_of_text(text.as_bytes()), text.parse().ok());
    }
    for text in ["1", "0.1", "1.50", ".5", "1e+20", "4503599627370497.0", "0.0009765625", "", "-"] {
        assert_eq!(double_of_text(text.as_bytes()), None, "{text}");
    }
    assert_eq!(text_of_double(0.1), b"0.09999999999999998");
}
