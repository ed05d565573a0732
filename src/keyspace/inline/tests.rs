//! A collection in an entry equals one on the heap, and its size follows from its bytes.

use proptest::prelude::*;

use super::*;
use crate::base::clock::UnixMillis;
use crate::keyspace::entry::{EntryBox, size_class};
use crate::keyspace::garbage::entry_bytes;
use crate::keyspace::hash::HashLimits;
use crate::keyspace::list::{End, Incoming, ListLimits};
use crate::keyspace::listpack::Element;
use crate::keyspace::packing::Unpacker;
use crate::keyspace::set::SetLimits;
use crate::keyspace::sorted_set::{AddRules, Limits};
use crate::keyspace::{Value, WrongKind};

const ENTRIES_MAX: u64 = 30;
/// Only the longest elements exceed this.
const VALUE_BYTES_MAX: u64 = 250;
const ACCESS: u32 = 0xab_cdef;

/// Adds or removes an element.
fn change(object: &mut Object, element: &[u8], adds: bool, end: End) {
    let list_limits = ListLimits { size: ENTRIES_MAX as i32, compress_depth: 0 };
    let set_limits =
        SetLimits { intset_entries: ENTRIES_MAX, listpack_entries: ENTRIES_MAX, listpack_value_bytes: VALUE_BYTES_MAX };
    match (object, adds) {
        (Object::List(list), true) => {
            list.grow_for(1, element.len(), list_limits);
            list.push(end, Incoming::copied(element));
        }
        (Object::List(list), false) => {
            list.remove_end(end, list.len().min(1));
            list.shrunk(list_limits);
        }
        (Object::Set(set), true) => _ = set.add(Element::Bytes(element), set_limits),
        (Object::Set(set), false) => _ = set.remove(Element::Bytes(element)),
        (Object::Hash(hash), true) => {
            let value = if end == End::Front { element } else { b"1" };
            let limits = HashLimits { entries: ENTRIES_MAX, value_bytes: VALUE_BYTES_MAX };
            match value.len() % 16 {
                0 => hash.set_expiring(element, value, UnixMillis(9), limits),
                _ => hash.set(element, value, limits),
            };
        }
        (Object::Hash(hash), false) => _ = hash.remove(element),
        (Object::SortedSet(set), true) => {
            let limits = Limits { entries: ENTRIES_MAX, value_bytes: VALUE_BYTES_MAX };
            set.add(f64::from(end as u8) / 3.0, element, AddRules::default(), limits).unwrap();
        }
        (Object::SortedSet(set), false) => _ = set.remove(element),
        (Object::Stream(_) | Object::Module(_), _) => unreachable!("these are never inline"),
    }
}

fn entry_of(key: &[u8], object: Object, expiry: Option<i64>) -> EntryBox {
    object.place(|value| EntryBox::new(key, value, false, expiry, ACCESS))
}

fn shown(value: Value<'_>) -> (ValueKind, &'static str, Option<Vec<u8>>) {
    let object = value.collection::<Object>().unwrap();
    (object.kind(), object.encoding_name(), object.as_inline().map(|inline| inline.bytes.to_vec()))
}

fn list_of(element: &[u8]) -> EntryBox {
    let mut list = Object::List(List::default());
    change(&mut list, element, true, End::Back);
    entry_of(b"key", list, None)
}

proptest! {
    #[test]
    fn an_entry_has_the_bytes_of_its_model_and_the_size_of_a_new_one(
        kind in 0..4usize,
        key_len in prop_oneof![0..40usize, 250..260usize, Just(5000)],
        text_step in prop_oneof![Just(0usize), 1..12usize],
        steps in proptest::collection::vec((0..40u32, 0..100usize, any::<bool>()), 1..200),
    ) {
        let key = vec![b'k'; key_len];
        let mut model = match kind {
            0 => Object::List(List::default()),
            1 => Object::Set(Set::default()),
            2 => Object::Hash(Hash::default()),
            _ => Object::SortedSet(SortedSet::default()),
        };
        let mut entry = entry_of(&key, model.clone(), None);
        for (index, &(number, chance, is_front)) in steps.iter().enumerate() {
            let element = format!("{}{}", (-3i64).pow(number), "x".repeat(number as usize * text_step));
            // It grows first, and shrinks later.
            let adds = chance >= 100 * index / steps.len();
            let end = if is_front { End::Front } else { End::Back };
            let expiry = (chance % 4 == 0).then_some(7);
            entry.set_expiry(expiry);
            change(&mut model, element.as_bytes(), adds, end);
            entry.edit(|object| change(object, element.as_bytes(), adds, end)).unwrap();

            let own = entry.borrow();
            prop_assert_eq!((own.key(), own.expiry(), own.access()), (&key[..], expiry, ACCESS));
            prop_assert_eq!(Unpacker::default().with_value(own, shown), shown(Value::Object(&model)));
            prop_assert_eq!(own.is_spent(), model.is_spent());
            prop_assert_eq!(own.inline().is_some(), model.as_inline().is_some_and(InlineValue::fits_entry));
            if model.as_inline().is_some() {
                prop_assert_eq!(entry_bytes(own), entry_bytes(entry_of(&key, model.clone(), expiry).borrow()));
                prop_assert_eq!(entry_bytes(own), entry_bytes(own.duplicate(&key).borrow()));
            }
        }
    }
}

#[test]
fn readers_and_writers_use_the_bytes_of_the_entry() {
    let mut entry = list_of(b"old");
    let inline = entry.borrow().inline().unwrap();
    let address = inline.bytes.as_ptr();
    let address_of = |list: &List| list.as_inline().unwrap().bytes.as_ptr();
    assert_eq!(entry_bytes(entry.borrow()) as usize, size_class(8 + b"key".len() + inline.bytes.len()));
    assert_eq!(address_of(inline.view().value().collection().unwrap()), address);
    assert_eq!(
        entry.edit(|list: &mut List| (list.set(0, Incoming::copied(b"four")), address_of(list))),
        Ok((true, address))
    );
    assert_eq!(entry.borrow().inline().unwrap().bytes.as_ptr(), address);
    assert_eq!(entry.edit(|_: &mut Hash| ()), Err(WrongKind));
}

#[test]
fn a_clone_of_a_view_has_its_own_bytes() {
    let mut entry = list_of(b"old");
    let clone = entry.borrow().inline().unwrap().view().value().collection::<List>().unwrap().clone();
    entry.edit(|list: &mut List| list.set(0, Incoming::copied(b"new"))).unwrap();
    assert_eq!(clone.to_vecs(), [b"old"]);
}

#[test]
fn many_views_can_be_held_at_once() {
    let mut views = Views::default();
    for count in [100, 3, 100] {
        let texts: Vec<_> = (count..2 * count).map(|number: u32| number.to_string().into_bytes()).collect();
        let entries: Vec<_> = texts.iter().map(|text| list_of(text)).collect();
        let held: Vec<_> = entries.iter().map(|entry| views.add(entry.borrow().inline().unwrap())).collect();
        assert!(held.iter().flat_map(|value| value.collection::<List>().unwrap().to_vecs()).eq(texts));
        views.clear();
        assert!(views.is_empty());
    }
}
