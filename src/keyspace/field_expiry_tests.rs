//! Hashes whose fields expire, against a model.

use std::collections::BTreeMap;

use super::hash::{Hash, HashLimits, LiveHash};
use super::*;
use crate::base::slot::SlotSet;
use crate::keyspace::Edit;

const LIMITS: HashLimits = HashLimits { entries: 8, value_bytes: 64 };
const START_MS: i64 = 1_800_000_000_000;

type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<UnixMillis>)>;

fn scanned(hash: &Hash, count: usize) -> Model {
    let (mut found, mut cursor) = (Model::new(), 0);
    loop {
        cursor = hash.scan_with_expiries(cursor, count, &mut |field, value, expiry| {
            assert!(found.insert(field.to_vec(), (value.to_vec(), expiry)).is_none(), "each field once");
        });
        if cursor == 0 {
            return found;
        }
    }
}

#[test]
fn a_hash_with_expiries_behaves_as_a_map() {
    // With the lowest seeds, a hash has so few fields that it stays small or tiny.
    for seed in 0..20 {
        let (mut hash, mut model, mut random) = (Hash::default(), Model::new(), Random::new(seed));
        for step in 0..600_u64 {
            let field = random.below(2 + seed * seed / 2).to_string().into_bytes();
            let (value, time) = (step.to_string().into_bytes(), UnixMillis(1 + random.below(40) as i64));
            let old = model.get(&field).map(|(_, expiry)| *expiry);
            match random.below(8) {
                0 => assert_eq!(hash.set(&field, &value, LIMITS), model.insert(field, (value, None)).is_none()),
                1 => {
                    assert_eq!(hash.update(&field, &value, LIMITS), old.is_none());
                    model.insert(field, (value, old.flatten()));
                }
                2 => assert_eq!(hash.remove(&field), model.remove(&field).is_some()),
                3 => {
                    let expiry = (step % 2 == 0).then_some(time);
                    hash.set_expiry(&field, expiry);
                    model.entry(field).and_modify(|entry| entry.1 = expiry);
                }
                4 => {
                    let earliest = hash.earliest_expiry().filter(|earliest| *earliest < time);
                    let popped = Edit::unrecorded(&mut hash).pop_expired(time);
                    assert_eq!(popped.and_then(|field| model.remove(&*field)?.1), earliest);
                }
                _ => {
                    assert_eq!(hash.set_expiring(&field, &value, time, LIMITS), old.is_none());
                    model.insert(field, (value, Some(time)));
                }
            }
            assert_eq!(hash.earliest_expiry(), model.values().filter_map(|(_, expiry)| *expiry).min(), "seed {seed}");
            if step % 20 == 0 {
                assert_eq!(scanned(&hash, 1 + step as usize % 7), model, "seed {seed}");
                let live = LiveHash::new(&hash, time);
                let count = model.values().filter(|(_, expiry)| expiry.is_none_or(|expiry| expiry >= time)).count();
                assert_eq!((live.count(), live.iter().count()), (count, count), "seed {seed}");
                let drawn = live.random(&mut random).map(|(field, _)| field.to_vec());
                assert_eq!(drawn.is_some_and(|field| live.get(&field).is_some()), count > 0, "seed {seed}");
            }
        }
    }
}

fn keyspace() -> Keyspace {
    let options = KeyspaceOptions { databases: 2, hash_seeds: [1, 2, 3, 4], access: AccessPolicy::Lru };
    let mut keyspace = Keyspace::new(options);
    keyspace.set_clock(UnixMillis(START_MS), false);
    keyspace
}

/// Makes a hash of `count` fields that expire in a second.
fn fill(keyspace: &mut Keyspace, key: &[u8], count: u64) {
    let mut entry = keyspace.write(0, Key::new(key));
    entry.edit_or_new(|_: &mut Edit<'_, Hash>| ()).expect("a hash");
    for field in 0..count {
        entry.edit_hash(|hash| hash.set_expiring(&field.to_le_bytes(), b"v", UnixMillis(START_MS + 1000), LIMITS));
    }
    entry.commit(count);
}

/// Runs a round of the expiry cycle after that second, and returns how many slices it took.
fn expire_all(keyspace: &mut Keyspace) -> usize {
    keyspace.set_clock(UnixMillis(START_MS + 1001), false);
    let mut round = keyspace.begin_expire_round();
    (1..).find(|_| !keyspace.expire_some(&mut round, 100, &mut |_, _, _| {})).expect("an end")
}

#[test]
fn the_cycle_removes_a_large_hash_in_slices_but_not_while_it_is_dumped() {
    let mut keyspace = keyspace();
    fill(&mut keyspace, b"large", 5000);
    keyspace.is_dumping = true;
    expire_all(&mut keyspace);
    assert_eq!(keyspace.read_hash(0, Key::new(b"large")).unwrap().map(LiveHash::count), Some(0));
    assert_eq!(keyspace.stats.expired_fields, 0);
    keyspace.is_dumping = false;
    assert!(expire_all(&mut keyspace) >= 5000 / 256);
    assert_eq!((keyspace.len(0), keyspace.all_expiring_hashes(), keyspace.stats.expired_fields), (0, 0, 5000));
}

#[test]
fn the_count_and_the_cycle_follow_a_hash_wherever_it_goes() {
    let (mut here, mut there) = (keyspace(), keyspace());
    (0..400).for_each(|number| fill(&mut here, format!("{{a}}{number}").as_bytes(), 2));
    here.write(0, Key::new(b"{a}0")).set_string(b"replaced");
    here.remove(0, Key::new(b"{a}1"), Disposal::Now);
    let taken = here.take(0, Key::new(b"{a}2")).expect("it is there");
    here.put(1, Key::new(b"b"), taken);
    assert_eq!((here.expiring_hashes(0), here.expiring_hashes(1)), (397, 1));

    let slots: SlotSet = [key_slot(b"a")].into_iter().collect();
    there.hide_slots(&slots);
    there.put_slots(here.take_slots(&slots));
    expire_all(&mut there);
    assert_eq!((here.all_expiring_hashes(), there.all_expiring_hashes()), (1, 397));
    there.hide_slots(&SlotSet::new());
    expire_all(&mut there);
    // Buckets that merge in one round can hide keys from it.
    (0..8).for_each(|_| _ = expire_all(&mut there));
    assert_eq!((there.len(0), there.all_expiring_hashes()), (1, 0));
    here.flush(None, Disposal::Now);
    assert_eq!(here.all_expiring_hashes(), 0);
}
