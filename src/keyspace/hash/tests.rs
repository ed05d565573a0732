//! The forms of a hash, and how one is built.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const LIMITS: HashLimits = HashLimits { entries: 3, value_bytes: 5 };

fn pairs(hash: &Hash) -> Vec<(Vec<u8>, Vec<u8>)> {
    hash.iter().map(|(field, value)| (field.to_vec(), value.to_vec())).collect()
}

#[test]
fn a_small_hash_keeps_the_order_in_which_fields_came() {
    let mut hash = Hash::default();
    for (field, value) in [("b", "1"), ("a", "2"), ("b", "3"), ("10", "x")] {
        hash.set(field.as_bytes(), value.as_bytes(), LIMITS);
    }
    let expected = [("b", "3"), ("a", "2"), ("10", "x")].map(|(f, v)| (f.as_bytes().to_vec(), v.as_bytes().to_vec()));
    assert_eq!((hash.encoding_name(), pairs(&hash)), ("listpack", expected.to_vec()));
    assert!(hash.set(b"c", b"", LIMITS));
    assert_eq!((hash.encoding_name(), hash.len()), ("hashtable", 4));
}

#[test]
fn room_is_made_before_too_much_is_set() {
    let encoding_after = |parts: &[&'static str]| {
        let mut hash = Hash::default();
        hash.make_room(parts.iter().map(|part| part.as_bytes()), LIMITS);
        hash.encoding_name()
    };
    assert_eq!(encoding_after(&["a", "1", "b", "2", "c", "12345"]), "listpack");
    assert_eq!(encoding_after(&["a", "1", "a", "1", "a", "1", "a", "1"]), "hashtable");
    assert_eq!(encoding_after(&["a", "123456"]), "hashtable");
    assert_eq!(encoding_after(&["abcdef", ""]), "hashtable");
}

#[test]
fn a_tiny_hash_with_a_long_value_is_small_and_known_as_a_table() {
    let limits = HashLimits { entries: 512, value_bytes: 64 };
    for (short_count, long_bytes, is_small) in [(0, 65, true), (15, 3000, true), (16, 65, false), (1, 5000, false)] {
        let mut fields = vec![(b"token".to_vec(), vec![b'v'; long_bytes])];
        fields.extend((0..short_count).map(|number| (vec![number], vec![number])));
        let pairs = fields.iter().map(|(field, value)| (&field[..], &value[..]));
        let mut grown = Hash::default();
        assert!(pairs.clone().all(|(field, value)| grown.set(field, value, limits)));
        for mut hash in [grown, Hash::from_pairs(pairs, limits).unwrap()] {
            assert!(!hash.set(b"token", &vec![b'w'; long_bytes], limits));
            assert_eq!((hash.is_large(), hash.listpack()), (!is_small, None), "{short_count} and {long_bytes}");
            for expiry in [Some(UnixMillis(5)), None] {
                hash.set_expiry(b"token", expiry);
                assert_eq!((hash.is_large(), hash.encoding_name()), (!is_small, "hashtable"));
            }
            assert!(hash.remove(b"token"));
            assert_eq!(hash.encoding_name(), "hashtable");
            assert!((100..117).all(|number| hash.set(&[number], b"", limits)) && hash.is_large());
        }
    }
}

fn any_text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        (-5i64..5).prop_map(|number| number.to_string().into_bytes()),
        "[a-c]{0,2}".prop_map(String::into_bytes),
        "[0-9]{4,7}".prop_map(String::into_bytes),
    ]
}

/// The encoding, the length, and the fields with their expiries. Only a small hash has an order.
fn contents(hash: &Hash) -> String {
    let mut all: Vec<_> = pairs(hash).into_iter().map(|pair| (hash.expiry(&pair.0), pair)).collect();
    if hash.encoding_name() == "hashtable" {
        all.sort();
    }
    format!("{} {} {all:?}", hash.encoding_name(), hash.len())
}

proptest! {
    #[test]
    fn a_hash_that_is_built_at_once_equals_one_that_is_built_field_by_field(
        fields in proptest::collection::vec((any_text(), any_text(), proptest::option::of(0i64..4)), 0..20),
        entries in 0u64..24,
        value_bytes in 5u64..9,
    ) {
        let limits = HashLimits { entries, value_bytes };
        let records: Vec<Record<'_>> =
            fields.iter().map(|(field, value, expiry)| (&field[..], &value[..], expiry.map(UnixMillis))).collect();
        let (mut expected, mut unique) = (Hash::default(), Vec::new());
        for &(field, value, expiry) in &records {
            if !expected.contains(field) {
                match expiry {
                    Some(expiry) => expected.set_expiring(field, value, expiry, limits),
                    None => expected.set(field, value, limits),
                };
                unique.push((field, value, expiry));
            }
        }
        let has_duplicates = unique.len() < records.len();
        prop_assert_eq!(Hash::from_records(records, limits).is_none(), has_duplicates);
        let built = Hash::from_records(unique, limits).unwrap();
        prop_assert_eq!(contents(&built), contents(&expected));
    }

    #[test]
    fn fields_that_are_set_at_once_end_as_after_single_sets(
        calls in proptest::collection::vec((proptest::collection::vec((any_text(), any_text()), 0..8), 0i64..4), 0..6),
        entries in 0u64..24,
        value_bytes in prop_oneof![Just(9), Just(1000)],
    ) {
        let limits = HashLimits { entries, value_bytes };
        let (mut singly, mut at_once) = (Hash::default(), Hash::default());
        for (pairs, time) in &calls {
            let pairs = Vec::from_iter(pairs.iter().map(|(field, value)| [&field[..], &value[..]]));
            for [field, value] in &pairs {
                if *time == 0 {
                    at_once.set(field, value, limits);
                    singly.set(field, value, limits);
                } else {
                    singly.set_expiring(field, value, UnixMillis(*time), limits);
                }
            }
            if *time > 0 {
                at_once.set_all_expiring(&pairs, UnixMillis(*time), limits);
            }
            prop_assert_eq!(contents(&at_once), contents(&singly));
        }
    }

    #[test]
    fn fields_that_are_edited_at_once_end_as_after_single_edits(
        fields in proptest::collection::vec((any_text(), any_text(), proptest::option::of(1i64..4)), 0..20),
        edits in proptest::collection::vec((any_text(), 0i64..6), 0..12),
        entries in 0u64..24,
    ) {
        let (limits, mut singly) = (HashLimits { entries, value_bytes: 9 }, Hash::default());
        for (field, value, expiry) in &fields {
            singly.set(field, value, limits);
            singly.set_expiry(field, expiry.map(UnixMillis));
        }
        {
            let live = LiveHash::new(&singly, UnixMillis(2));
            let mut find = live.finder();
            for (field, _) in &edits {
                let expected = live.get(field).map(|value| (value.to_vec(), live.expiry(field)));
                prop_assert_eq!(find(field).map(|(value, expiry)| (value.to_vec(), expiry)), expected);
            }
        }
        let edit_of = |kind: i64| match kind {
            0 => FieldEdit::Keep,
            4 => FieldEdit::Expire(None),
            5 => FieldEdit::Remove,
            time => FieldEdit::Expire(Some(UnixMillis(time))),
        };
        let (mut at_once, mut seen, mut kinds) = (singly.clone(), Vec::new(), edits.iter().map(|(_, kind)| *kind));
        at_once.edit_fields(&Vec::from_iter(edits.iter().map(|(field, _)| &field[..])), &mut |found| {
            seen.push(found.map(|(value, expiry)| (value.to_vec(), expiry)));
            edit_of(kinds.next().unwrap())
        });
        for ((field, kind), seen) in edits.iter().zip(seen) {
            prop_assert_eq!(seen, singly.get(field).map(|value| (value.to_vec(), singly.expiry(field))));
            match edit_of(*kind) {
                FieldEdit::Keep => {}
                FieldEdit::Expire(expiry) => singly.set_expiry(field, expiry),
                FieldEdit::Remove => _ = singly.remove(field),
            }
        }
        prop_assert_eq!(contents(&at_once), contents(&singly));
    }

    #[test]
    fn does_what_a_map_does_in_either_form(
        steps in proptest::collection::vec((0u8..3, any_text(), any_text()), 0..60),
    ) {
        let (mut hash, mut model) = (Hash::default(), BTreeMap::new());
        for (kind, field, value) in steps {
            if kind > 0 {
                let new = model.insert(field.clone(), value.clone()).is_none();
                prop_assert_eq!(hash.set(&field, &value, LIMITS), new);
            } else {
                prop_assert_eq!(hash.remove(&field), model.remove(&field).is_some());
            }
            prop_assert_eq!(hash.get(&field).map(|value| value.to_vec()), model.get(&field).cloned());
            prop_assert_eq!(hash.contains(&field), model.contains_key(&field));
            prop_assert_eq!((hash.len(), hash.is_empty()), (model.len(), model.is_empty()));
            prop_assert_eq!(pairs(&hash).into_iter().collect::<BTreeMap<_, _>>(), model.clone());
            let drawn = hash.random(&mut Random::new(model.len() as u64));
            let is_there = drawn.map(|(field, value)| model.get(&field.to_vec()) == Some(&value.to_vec()));
            prop_assert_eq!(is_there, (!model.is_empty()).then_some(true));
        }
    }
}
