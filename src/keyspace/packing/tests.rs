//! Packed values equal their plain ones, and the walk, the reads and the dictionaries keep to their rules.

use proptest::prelude::*;

use super::*;
use crate::base::random::Random;
use crate::base::slot::SlotSet;
use crate::keyspace::hash::{Hash, HashLimits};
use crate::keyspace::list::{End, Incoming, List};
use crate::keyspace::listpack::Element;
use crate::keyspace::model_tests::{START_MS, check, keyspace, text};
use crate::keyspace::modules::json::{self, Document, Strictness};
use crate::keyspace::modules::{ModuleKind, ModuleKinds};
use crate::keyspace::set::{Set, SetLimits};
use crate::keyspace::sorted_set::{Limits, SortedSet};
use crate::keyspace::{
    Collection, Disposal, Edit, EvictionOrder, EvictionRule, Key, Keyspace, LoadedValue, Object, StoredAccess,
};

const SAMPLE_BYTES: usize = 128 << 10;
const HASH_LIMITS: HashLimits = HashLimits { entries: 128, value_bytes: 64 };
/// Each queue has room for about 20 records.
const SHORT: Budget = Budget { new_bytes: 9000, hot_bytes: 9000, room_bytes: 0, spare_bytes: 1 << 30 };
const ROOMY: Budget = Budget { room_bytes: 1 << 30, ..SHORT };

fn packing_keyspace(mode: PackMode) -> Keyspace {
    let mut keyspace = keyspace(2);
    keyspace.packing.configure(PackSettings { mode, sample_bytes: SAMPLE_BYTES });
    keyspace.packing.set_budget(Budget { new_bytes: 1 << 30, ..ROOMY });
    keyspace
}

fn wait_seconds(keyspace: &mut Keyspace, seconds: i64) {
    keyspace.set_clock(keyspace.now().plus(seconds * 1000), false);
}

fn pass(keyspace: &mut Keyspace) {
    while keyspace.packer().step(50).is_none() {}
}

/// Lets all values become cold, and packs them.
fn pack_cold(keyspace: &mut Keyspace) {
    wait_seconds(keyspace, 100);
    (0..3).for_each(|_| pass(keyspace));
    assert!(!keyspace.packing.has_work());
}

/// Sweeps until a rest begins. A core may use a MiB.
fn sweep(keyspace: &mut Keyspace) {
    while keyspace.packer().sweep(false, 1 << 20) {}
}

fn compress_from_now(keyspace: &mut Keyspace) {
    keyspace.packing.configure(PackSettings { mode: PackMode::Compress, ..keyspace.packing.settings });
}

fn is_packed(keyspace: &Keyspace, name: &str) -> bool {
    keyspace.live_entry(0, Key::new(name.as_bytes())).unwrap().is_packed()
}

fn set(keyspace: &mut Keyspace, name: &str, value: &[u8]) {
    keyspace.write(0, Key::new(name.as_bytes())).set_string(value);
}

fn record(number: usize) -> Vec<u8> {
    let fields = (0..12).map(|field| format!("\"attribute_number_{field}\":\"{}\"", number * (field + 7) % 1009));
    format!("{{{}}}", fields.collect::<Vec<_>>().join(",")).into_bytes()
}

fn log_line(number: usize) -> Vec<u8> {
    format!(
        "GET /catalog/items/{number} HTTP/1.1 Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/128.0; Accept: \
             text/html,application/xhtml+xml; Referer: https://shop.example/search?page={}",
        number % 97
    )
    .into_bytes()
}

fn noise(number: usize) -> Vec<u8> {
    let mut random = Random::new(number as u64);
    (0..400).map(|_| random.next_u32() as u8).collect()
}

fn fill(keyspace: &mut Keyspace, numbers: std::ops::Range<usize>, value_of: fn(usize) -> Vec<u8>) {
    numbers.for_each(|number| set(keyspace, &number.to_string(), &value_of(number)));
}

/// All that a client can see of a value, with its elements in their order.
fn shown(value: Value<'_>) -> String {
    let Value::Object(object) = value else { return format!("{:?}", text(value)) };
    let content = match object {
        Object::List(list) => format!("{:?}", list.listpack().unwrap().as_bytes()),
        Object::SortedSet(set) => format!("{:?}", set.iter().collect::<Vec<_>>()),
        Object::Set(set) => format!("{:?}", set.iter().collect::<Vec<_>>()),
        Object::Hash(hash) => format!("{:?} {}", hash.iter().collect::<Vec<_>>(), hash.scan(0, 1, &mut |_, _| {})),
        _ => format!("{:?}", Document::of(object).unwrap().view().to_text()),
    };
    format!("{} {content}", object.encoding_name())
}

/// A value of each type with these elements.
fn values_of(elements: &[Vec<u8>]) -> Vec<LoadedValue<'static>> {
    let set_limits = SetLimits { intset_entries: 512, listpack_entries: 128, listpack_value_bytes: 64 };
    let (mut list, mut hash, mut set) = (List::default(), Hash::default(), Set::default());
    for (element, next) in elements.iter().zip(elements.iter().rev()) {
        list.push(End::Back, Incoming::copied(element));
        hash.set(element, next, HASH_LIMITS);
        set.add(Element::Bytes(element), set_limits);
    }
    let members =
        elements.iter().enumerate().map(|(at, element)| (at as f64 / 4.0, [element, &[at as u8][..]].concat()));
    // Only a tiny sorted set is packed if it has a member beyond the limit.
    let value_bytes = if elements.len() <= 8 && elements.concat().len() < 4000 { 64 } else { 9000 };
    let sorted_set = SortedSet::from_entries(members.collect(), Limits { entries: 128, value_bytes });
    let lengths: Vec<usize> = elements.iter().map(Vec::len).collect();
    let document = json::parse(format!("{{\"a\":{lengths:?}}}").as_bytes(), Strictness::Client).unwrap().document;
    let objects =
        [list.into_object(), hash.into_object(), set.into_object(), sorted_set.into_object(), document.into_object()];
    objects
        .into_iter()
        .map(LoadedValue::Object)
        .chain([LoadedValue::Bytes([&elements.concat(), &b"x"[..]].concat().into())])
        .collect()
}

fn elements() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let integer = || (any::<i64>(), 0..64u32).prop_map(|(integer, shift)| (integer >> shift).to_string().into_bytes());
    let bytes = |lengths: std::ops::Range<usize>| prop::collection::vec(any::<u8>(), lengths);
    prop_oneof![
        prop::collection::vec(integer(), 1..100),
        prop::collection::vec(prop_oneof![integer(), bytes(0..64)], 1..40),
        prop::collection::vec(prop_oneof![8 => bytes(0..300), 1 => bytes(4090..4100)], 1..12),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::base::assertions::repetitions(60), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_value_of_any_form_comes_back_as_it_was(elements in elements(), key_bytes in 0usize..300, expires: bool) {
        let (mut keyspace, name) = (packing_keyspace(PackMode::CompressAll), "k".repeat(key_bytes));
        let key = Key::new(name.as_bytes());
        for value in values_of(&elements) {
            keyspace.remove(0, key, Disposal::Now);
            keyspace.packing.configure(PackSettings::default());
            keyspace.load(0, key, value, None, StoredAccess::Idle { seconds: 7 });
            keyspace.packing.configure(PackSettings { mode: PackMode::CompressAll, ..PackSettings::default() });
            let before = (shown(keyspace.glance(0, key).unwrap()), keyspace.kind_of(0, key), keyspace.module_kinds());
            keyspace.packer().pack_key(0, key);
            prop_assert!(is_packed(&keyspace, &name));
            prop_assert_eq!(keyspace.peek_info(0, key).unwrap().idle_seconds, 7);
            keyspace.write(0, key).set_expiry(expires.then_some(UnixMillis(START_MS + 1000)));
            let copy = keyspace.copy(0, key).unwrap();
            keyspace.put(0, key, copy);
            prop_assert!(is_packed(&keyspace, &name));
            let after = (shown(keyspace.read(0, key).unwrap()), keyspace.kind_of(0, key), keyspace.module_kinds());
            prop_assert_eq!(&after, &before);
            let is_hash = keyspace.write(0, key).edit(|_: &mut Edit<'_, Hash>| ()).is_ok();
            prop_assert_eq!(is_packed(&keyspace, &name), !is_hash);
            keyspace.packing.configure(PackSettings::default());
            (0..4).for_each(|_| _ = keyspace.read(0, key));
            keyspace.packing.configure(PackSettings { mode: PackMode::CompressAll, ..PackSettings::default() });
            prop_assert!(!is_packed(&keyspace, &name));
            prop_assert_eq!(shown(keyspace.read(0, key).unwrap()), before.0);
            prop_assert_eq!(keyspace.packing.stats().compressed_count, 0);
            check(&keyspace);
        }
    }
}

#[test]
fn the_saved_bytes_are_exact_wherever_values_go() {
    let (mut keyspace, mut other) = (packing_keyspace(PackMode::Compress), packing_keyspace(PackMode::Off));
    fill(&mut keyspace, 0..500, record);
    let memory_of = |keyspace: &Keyspace, numbers: std::ops::Range<usize>| -> u64 {
        numbers
            .map(|number| entry_bytes(keyspace.live_entry(0, Key::new(number.to_string().as_bytes())).unwrap()))
            .sum()
    };
    let plain_bytes = memory_of(&keyspace, 100..500);
    pack_cold(&mut keyspace);
    other.put_slots(keyspace.take_slots(&SlotSet::full()));
    keyspace.packing.forget_dictionary();
    (0..100).for_each(|number| assert!(other.remove(0, Key::new(number.to_string().as_bytes()), Disposal::Now)));
    let (stats, compressed_bytes) = (keyspace.packing.stats(), memory_of(&other, 100..500));
    assert_eq!((stats.compressed_count, stats.saved_bytes), (400, plain_bytes - compressed_bytes));
    assert!(compressed_bytes < plain_bytes / 2 && stats.dictionaries.len() == 1);
    assert_eq!(other.read(0, Key::new(b"499")).map(text), Some(record(499)));
    other.flush(None, Disposal::Now);
    let stats = keyspace.packing.stats();
    assert_eq!((stats.compressed_count, stats.saved_bytes, stats.dictionaries_bytes()), (0, 0, 0));
}

#[test]
fn a_value_becomes_plain_when_it_is_read_often_and_there_is_room() {
    let mut keyspace = packing_keyspace(PackMode::Compress);
    fill(&mut keyspace, 0..200, record);
    pack_cold(&mut keyspace);
    let read = |keyspace: &mut Keyspace| assert_eq!(keyspace.read(0, Key::new(b"7")).map(text), Some(record(7)));
    for _ in 0..20 {
        read(&mut keyspace);
        wait_seconds(&mut keyspace, 1);
    }
    assert!(is_packed(&keyspace, "7"));
    keyspace.packing.set_budget(Budget { spare_bytes: 0, ..SHORT });
    (0..20).for_each(|_| read(&mut keyspace));
    assert!(is_packed(&keyspace, "7"));
    keyspace.packing.set_budget(SHORT);
    read(&mut keyspace);
    assert!(!is_packed(&keyspace, "7"));
    wait_seconds(&mut keyspace, 30);
    pass(&mut keyspace);
    assert!(!is_packed(&keyspace, "7"), "it has been hot");
    wait_seconds(&mut keyspace, 30);
    pass(&mut keyspace);
    assert!(is_packed(&keyspace, "7"));
}

#[test]
fn many_packed_values_can_be_held_at_once() {
    let mut keyspace = packing_keyspace(PackMode::Compress);
    fill(&mut keyspace, 0..200, record);
    pack_cold(&mut keyspace);
    for _ in 0..2 {
        let held: Vec<_> = (0..200).map(|number| keyspace.glance(0, Key::new(number.to_string().as_bytes()))).collect();
        assert!(held.into_iter().flatten().map(text).eq((0..200).map(record)));
        let before = keyspace.packing.stats().decompressions.count;
        (0..50).for_each(|_| assert_eq!(keyspace.glance(0, Key::new(b"99")).map(text), Some(record(99))));
        assert_eq!(keyspace.packing.stats().decompressions.count, before);
        keyspace.write(0, Key::new(b"0"));
        assert!(!keyspace.packing.has_copies());
    }
}

#[test]
fn a_value_that_does_not_shrink_is_tried_once_until_it_changes() {
    let (mut keyspace, mut random) = (packing_keyspace(PackMode::Compress), Random::new(1));
    fill(&mut keyspace, 0..200, record);
    pack_cold(&mut keyspace);
    let noise: Vec<u8> = (0..500).map(|_| random.next_u32() as u8).collect();
    set(&mut keyspace, "noise", &noise);
    let before = keyspace.packing.compressions_count();
    pack_cold(&mut keyspace);
    sweep(&mut keyspace);
    assert!(!is_packed(&keyspace, "noise"));
    assert_eq!(keyspace.packing.compressions_count(), before + 1);
    set(&mut keyspace, "noise", &record(1));
    sweep(&mut keyspace);
    assert!(is_packed(&keyspace, "noise"));
}

#[test]
fn a_sweep_finds_few_values_among_many_and_then_rests() {
    let mut keyspace = packing_keyspace(PackMode::Off);
    fill(&mut keyspace, 0..4000, |_| b"short".to_vec());
    fill(&mut keyspace, 0..3, record);
    compress_from_now(&mut keyspace);
    assert!(keyspace.packing.wants_sweep(true));
    sweep(&mut keyspace);
    assert_eq!(keyspace.packing.stats().compressed_count, 3);
    assert!((0..1000).all(|_| !keyspace.packing.wants_sweep(true)), "no value can have become plain");
    keyspace.packing.note_news();
    assert!((400..500).contains(&(0..1000).take_while(|_| !keyspace.packing.wants_sweep(true)).count()));
    sweep(&mut keyspace);
    keyspace.packing.note_news();
    assert!(!keyspace.packing.wants_sweep(true) && keyspace.packing.shorten_rest(64 << 10));
}

#[test]
fn only_a_sweep_that_frees_memory_is_worth_waiting_for() {
    let promises_count = |value_of| {
        let mut keyspace = packing_keyspace(PackMode::Off);
        fill(&mut keyspace, 0..1000, value_of);
        compress_from_now(&mut keyspace);
        // No training is awaited.
        keyspace.packing.settings.sample_bytes = 1 << 30;
        let mut count = 0;
        while keyspace.packing.promises_room(true) && keyspace.packer().sweep(true, 1 << 20) {
            count += 1;
        }
        (count, keyspace.packing.is_sweeping())
    };
    assert!(matches!(promises_count(record), (1000.., false)));
    assert!(matches!(promises_count(noise), (..200, true)));
    let mut keyspace = short_keyspace();
    fill(&mut keyspace, 200..1000, noise);
    assert!(keyspace.packing.promises_room(false));
    (0..200).for_each(|_| keyspace.packer().pack_oldest(false));
    assert!(!keyspace.packing.promises_room(false) && keyspace.packing.is_list_due(false));
}

/// A keyspace that is short of memory, has compressed 200 values and has no walk to do. About 20 values may be plain.
fn short_keyspace() -> Keyspace {
    let mut keyspace = packing_keyspace(PackMode::Compress);
    keyspace.packing.settings.sample_bytes = 1 << 30;
    fill(&mut keyspace, 0..200, record);
    pack_cold(&mut keyspace);
    sweep(&mut keyspace);
    keyspace.packing.forget_sweeps();
    keyspace.packing.set_budget(SHORT);
    keyspace
}

fn pack_recent(keyspace: &mut Keyspace) {
    while keyspace.packing.is_over_budget() {
        keyspace.packer().pack_oldest(true);
    }
}

#[test]
fn written_values_are_compressed_without_a_walk_and_a_hot_one_stays_plain() {
    let mut keyspace = short_keyspace();
    let before = keyspace.packing.compressions_count();
    for number in 200..1200 {
        set(&mut keyspace, "7", &record(number));
        fill(&mut keyspace, number..number + 1, record);
        pack_recent(&mut keyspace);
        assert!(!is_packed(&keyspace, "7"));
    }
    let plain: Vec<_> = (200..1200).filter(|number| !is_packed(&keyspace, &number.to_string())).collect();
    assert!((15..25).contains(&plain.len()) && plain[0] == 1200 - plain.len(), "{plain:?}");
    assert_eq!(keyspace.packing.compressions_count() - before, 1000 - plain.len() as u64);
    assert!([true, false].into_iter().all(|can_evict| keyspace.packing.promises_room(can_evict)));
    sweep(&mut keyspace);
    assert_eq!(keyspace.packing.stats().compressed_count, 1200);
}

#[test]
fn hot_values_stay_plain_beyond_the_budget_while_the_node_has_room() {
    let mut keyspace = short_keyspace();
    keyspace.packing.set_budget(ROOMY);
    fill(&mut keyspace, 0..200, record);
    pack_recent(&mut keyspace);
    assert_eq!(keyspace.packing.stats().compressed_count, 0);
}

#[test]
fn a_sweep_finds_a_value_however_it_has_become_plain() {
    fn key(name: &str) -> Key<'_> {
        Key::new(name.as_bytes())
    }
    fn add_field(keyspace: &mut Keyspace, name: &str, number: usize) {
        let mut entry = keyspace.write(0, key(name));
        entry
            .edit_or_new(|hash: &mut Edit<'_, Hash>| hash.set(number.to_string().as_bytes(), &[b'v'; 60], HASH_LIMITS))
            .unwrap();
        entry.commit(1);
    }
    let ways: [fn(&mut Keyspace); 9] = [
        |keyspace| set(keyspace, "k", &record(1)),
        |keyspace| _ = keyspace.write(0, key("7")).append(b"more"),
        |keyspace| {
            let argument = bytes::Bytes::from(record(1).repeat(9));
            keyspace.write(0, key("k")).set_shared(argument.clone());
        },
        |keyspace| {
            keyspace.packing.configure(PackSettings { mode: PackMode::Off, ..keyspace.packing.settings });
            sweep(keyspace);
            keyspace.packing.forget_sweeps();
            keyspace.write(0, key("7")).append(b"more");
        },
        |keyspace| (0..9).for_each(|number| add_field(keyspace, "k", number)),
        |keyspace| _ = keyspace.write(0, key("hash")).edit(|_: &mut Edit<'_, Hash>| ()),
        |keyspace| (0..9).for_each(|_| _ = keyspace.read(0, key("7"))),
        |keyspace| {
            set(keyspace, "k", &record(1));
            let taken = keyspace.take(0, key("k")).unwrap();
            keyspace.put(1, key("other"), taken);
        },
        |keyspace| {
            set(keyspace, "k", &record(1));
            keyspace.swap_databases(0, 1);
        },
    ];
    for (number, way) in ways.into_iter().enumerate() {
        let mut keyspace = short_keyspace();
        (0..9).for_each(|number| add_field(&mut keyspace, "hash", number));
        sweep(&mut keyspace);
        way(&mut keyspace);
        let plain_count =
            |keyspace: &Keyspace| keyspace.len(0) + keyspace.len(1) - keyspace.packing.stats().compressed_count;
        assert_eq!(plain_count(&keyspace), 1, "way {number}");
        assert!(keyspace.packing.promises_room(false), "way {number}");
        sweep(&mut keyspace);
        assert_eq!(plain_count(&keyspace), 0, "way {number}");
    }
}

#[test]
fn with_compression_turned_off_only_a_sweep_compresses_and_only_what_has_been() {
    let mut keyspace = packing_keyspace(PackMode::Compress);
    fill(&mut keyspace, 0..200, record);
    pack_cold(&mut keyspace);
    keyspace.packing.configure(PackSettings { mode: PackMode::Off, ..PackSettings::default() });
    fill(&mut keyspace, 199..201, record);
    pass(&mut keyspace);
    assert!(!is_packed(&keyspace, "199"));
    sweep(&mut keyspace);
    assert_eq!(["199", "200"].map(|name| is_packed(&keyspace, name)), [true, false]);
}

#[test]
fn with_compression_turned_off_the_dictionary_stays_until_the_plain_values_have_room() {
    for has_room in [false, true] {
        let mut keyspace = short_keyspace();
        keyspace.packing.configure(PackSettings::default());
        keyspace.packing.set_budget(ROOMY);
        fill(&mut keyspace, 0..200, record);
        keyspace.packing.set_budget(if has_room { ROOMY } else { SHORT });
        keyspace.packing.free_unused();
        assert!(keyspace.packing.may_make_room(), "other cores may still compress");
        sweep(&mut keyspace);
        assert_eq!(keyspace.packing.stats().compressed_count, if has_room { 0 } else { 200 });
    }
}

#[test]
fn other_data_get_another_dictionary_and_old_values_keep_theirs() {
    let mut keyspace = packing_keyspace(PackMode::Compress);
    let train = |keyspace: &mut Keyspace, numbers, value_of| {
        fill(keyspace, numbers, value_of);
        pack_cold(keyspace);
        let encoder = keyspace.packing.take_sample(false).map(|sample| sample.train().unwrap());
        encoder.iter().flatten().for_each(|encoder| keyspace.packing.adopt(encoder.clone()));
        pack_cold(keyspace);
        encoder.map(|encoder| encoder.is_some())
    };
    assert_eq!(train(&mut keyspace, 0..600, record), Some(true));
    assert_eq!(train(&mut keyspace, 600..2000, record), None, "the dictionary still fits");
    assert_eq!(train(&mut keyspace, 2000..6000, log_line), Some(true));
    assert!(keyspace.packing.take_sample(true).is_none(), "the old values were tried again, and are no new data");
    fill(&mut keyspace, 6000..6001, log_line);
    pack_cold(&mut keyspace);
    let new_bytes = entry_bytes(keyspace.live_entry(0, Key::new(b"6000")).unwrap()) as usize;
    assert!(new_bytes < log_line(6000).len() / 2, "{new_bytes}");
    assert_eq!(keyspace.read(0, Key::new(b"1999")).map(text), Some(record(1999)));
    assert_eq!(train(&mut keyspace, 6001..20_000, log_line), Some(false), "a regular sample finds nothing better");
}

#[test]
fn a_dictionary_of_values_that_do_not_shrink_is_replaced_and_its_values_shrink_again() {
    let memory_of_record = |first_value_of: fn(usize) -> Vec<u8>| {
        let mut keyspace = packing_keyspace(PackMode::Compress);
        for (numbers, value_of) in [(0..600, first_value_of), (600..2000, record)] {
            fill(&mut keyspace, numbers, value_of);
            pack_cold(&mut keyspace);
            let encoder = keyspace.packing.take_sample(false).and_then(|sample| sample.train().unwrap());
            encoder.into_iter().for_each(|encoder| keyspace.packing.adopt(encoder));
        }
        pack_cold(&mut keyspace);
        entry_bytes(keyspace.live_entry(0, Key::new(b"700")).unwrap())
    };
    assert!(memory_of_record(noise) <= memory_of_record(record) + 16);
}

#[test]
fn a_cache_waits_only_for_its_first_training() {
    let mut keyspace = packing_keyspace(PackMode::Compress);
    for (numbers, is_first) in [(0..600, true), (600..20_000, false)] {
        fill(&mut keyspace, numbers, record);
        pack_cold(&mut keyspace);
        sweep(&mut keyspace);
        assert_eq!(keyspace.packing.promises_room(true), is_first);
        assert!(keyspace.packing.take_sample(false).is_some());
        assert_eq!(keyspace.packing.promises_room(true), is_first);
        assert!(keyspace.packing.promises_room(false));
        keyspace.packing.keep_dictionary();
        assert!(!keyspace.packing.promises_room(false));
    }
}

#[test]
fn a_first_value_that_looks_like_a_dictionary_is_only_bytes() {
    let mut keyspace = packing_keyspace(PackMode::Compress);
    let value = [&[0x37, 0xa4, 0x30, 0xec][..], &[0xff; 200]].concat();
    set(&mut keyspace, "magic", &value);
    pack_cold(&mut keyspace);
    assert!(is_packed(&keyspace, "magic"));
    assert_eq!(keyspace.read(0, Key::new(b"magic")).map(text), Some(value));
}

#[test]
fn loaded_values_are_compressed_at_once_and_documents_stay_counted() {
    let mut keyspace = keyspace(1);
    keyspace.packing.configure(PackSettings { mode: PackMode::Compress, sample_bytes: 0 });
    for number in 0..300 {
        let document = json::parse(&record(number), Strictness::Client).unwrap().document;
        let value = LoadedValue::Object(document.into_object());
        keyspace.load(0, Key::new(number.to_string().as_bytes()), value, None, StoredAccess::Unknown);
    }
    assert!(is_packed(&keyspace, "299") && keyspace.module_kinds().contains(ModuleKind::Json));
    (0..300).for_each(|number| set(&mut keyspace, &number.to_string(), b"x"));
    assert_eq!(keyspace.module_kinds(), ModuleKinds::NONE);
}

#[test]
fn the_estimate_promises_nothing_for_random_bytes() {
    let mut random = Random::new(2);
    let value_of = |number| match number % 2 {
        0 => record(number),
        _ => (0..400).map(|_| random.next_u32() as u8).collect(),
    };
    let sample: Vec<_> = (0..600).map(value_of).map(|bytes| (10, LoadedValue::Bytes(bytes.into()))).collect();
    for (number, Footprint { plain_bytes, compressed_bytes }) in estimate(&sample).into_iter().enumerate() {
        assert!(
            if number % 2 == 0 { compressed_bytes <= plain_bytes / 2 } else { compressed_bytes == plain_bytes },
            "{number}"
        );
    }
}

#[test]
fn a_row_of_writes_leaves_no_more_values_plain_than_the_budget_and_the_free_memory_allow() {
    for budget in [SHORT, Budget { hot_bytes: 1 << 30, spare_bytes: 5000, ..SHORT }] {
        let mut keyspace = short_keyspace();
        keyspace.packing.set_budget(budget);
        fill(&mut keyspace, 0..200, record);
        assert!((170..190).contains(&keyspace.packing.stats().compressed_count), "{budget:?}");
    }
}

/// Writes 300 new keys into a full cache, and evicts one for each. `before` runs before each write, with the key. Returns how
/// many values were compressed.
fn turn_over(volatile_only: bool, before: fn(&mut Keyspace, Key<'_>)) -> u64 {
    let (mut keyspace, rule) =
        (short_keyspace(), EvictionRule { volatile_only, order: EvictionOrder::LeastRecentlyUsed });
    let before_count = keyspace.packing.compressions_count();
    for number in 200..500 {
        // No value is read often enough to be hot.
        wait_seconds(&mut keyspace, 1);
        before(&mut keyspace, Key::new(number.to_string().as_bytes()));
        fill(&mut keyspace, number..number + 1, record);
        pack_recent(&mut keyspace);
        assert_eq!(keyspace.evict(rule, 5, 0, Disposal::Now).is_err(), volatile_only);
        keyspace.packing.pass_time(1, 200);
    }
    keyspace.packing.compressions_count() - before_count
}

#[test]
fn a_full_cache_compresses_no_value_that_was_fetched_after_one_miss_and_never_read() {
    fn hit(keyspace: &mut Keyspace, _: Key<'_>) {
        assert!(keyspace.read(0, Key::new(b"7")).is_some());
    }
    fn miss(keyspace: &mut Keyspace, key: Key<'_>) {
        assert!(keyspace.read(0, key).is_none());
    }
    fn hit_and_miss(keyspace: &mut Keyspace, key: Key<'_>) {
        hit(keyspace, key);
        miss(keyspace, key);
    }
    assert!(turn_over(false, hit_and_miss) <= 1);
    assert!(turn_over(false, hit) > 250, "the client may have no other copy");
    assert!(turn_over(false, miss) > 250, "nobody reads the old values");
    assert!(
        turn_over(false, |keyspace, key| {
            hit_and_miss(keyspace, key);
            miss(keyspace, key);
        }) > 250
    );
    assert!(turn_over(true, hit_and_miss) > 250, "no key has an expiry");
}
