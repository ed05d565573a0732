//! Walks through a slot whose large values change after each step.

use std::collections::BTreeMap;

use super::*;
use crate::base::clock::UnixMillis;
use crate::base::random::Random;
use crate::keyspace::hash::{Hash, HashLimits};
use crate::keyspace::list::{End, Incoming, List, Side};
use crate::keyspace::stream::{Group, NodeLimits, Stream, StreamId};
use crate::keyspace::{AccessPolicy, Disposal, Edit, KeyspaceOptions};

const KEY: &str = "{t}hash";
const FIELDS: u64 = 20_000;
const LIMITS: HashLimits = HashLimits { entries: 128, value_bytes: 64 };
/// A step is some elements, or some keys.
const STEP_BYTES_MAX: usize = 16 << 10;
const AMPLE: CopyRoom<'static> = CopyRoom(&|_| true);

fn keyspace() -> Keyspace {
    let access = AccessPolicy::Lru;
    Keyspace::new(KeyspaceOptions { databases: 3, hash_seeds: [1, 2, 3, 4], access })
}

fn key() -> Key<'static> {
    Key::new(KEY.as_bytes())
}

fn edit(keyspace: &mut Keyspace, edit: impl FnOnce(&mut Edit<'_, Hash>)) {
    let mut entry = keyspace.write(0, key());
    entry.edit_or_new(edit).expect("a hash");
    entry.commit(1);
}

fn set_field(keyspace: &mut Keyspace, field: &str, value: &str) {
    edit(keyspace, |hash| _ = hash.set(field.as_bytes(), value.as_bytes(), LIMITS));
}

fn remove_field(keyspace: &mut Keyspace, field: &str) {
    edit(keyspace, |hash| _ = hash.remove(field.as_bytes()));
}

/// The commands in the order in which they were written.
fn commands(bytes: &[u8]) -> impl Iterator<Item = Vec<&str>> {
    let mut lines = std::str::from_utf8(bytes).expect("ascii").split("\r\n").filter(|line| !line.is_empty());
    std::iter::from_fn(move || {
        let count: usize = lines.next()?[1..].parse().expect("a number of words");
        Some((0..count).map(|_| lines.nth(1).expect("a word")).collect())
    })
}

/// The hash that the commands make.
fn replayed(bytes: &[u8]) -> BTreeMap<String, String> {
    let mut hash = BTreeMap::new();
    for words in commands(bytes) {
        assert_eq!(words[1], KEY);
        match words[0] {
            "UNLINK" | "UnLinK" => hash.clear(),
            "PERSIST" => {}
            "HSET" => words[2..].chunks(2).for_each(|pair| _ = hash.insert(pair[0].to_owned(), pair[1].to_owned())),
            "HDEL" => words[2..].iter().for_each(|field| _ = hash.remove(*field)),
            name => panic!("{name}"),
        }
    }
    hash
}

fn is(keyspace: &Keyspace) -> BTreeMap<String, String> {
    let mut bytes = Vec::new();
    let (mut writer, entry) = (ValueWriter::default(), keyspace.entry_as_it_is(0, key()).expect("it is there"));
    let mut piece = ValueWriter::begin(KEY.as_bytes(), &mut bytes);
    while writer.go_on(&entry, &mut piece, AMPLE, &mut bytes) == Ok(true) {}
    replayed(&bytes)
}

/// Walks through the slot, and does something to the hash after each step.
fn walked(mut change: impl FnMut(&mut Keyspace)) -> (Vec<usize>, Vec<u8>, Keyspace) {
    let mut keyspace = keyspace();
    (0..FIELDS).for_each(|number| set_field(&mut keyspace, &format!("f{number}"), "old"));
    keyspace.note_touched_of(Some(key().slot));
    let (mut kept, mut writer, mut out, mut steps) =
        (KeptCommands::default(), ValueWriter::default(), TapOutput::default(), Vec::new());
    let mut walk = SlotWalk::new(key().slot, &keyspace);
    loop {
        let before = out.len_bytes();
        let mut means =
            Means { keyspace: &mut keyspace, kept: &mut kept, writer: &mut writer, out: &mut out, room: AMPLE };
        let goes_on = walk.step(&mut means).expect("there is room");
        steps.push(out.len_bytes() - before);
        if !goes_on {
            return (steps, out.take().0, keyspace);
        }
        change(&mut keyspace);
    }
}

#[test]
fn a_large_value_that_changes_all_the_time_goes_in_small_steps_and_once() {
    let mut random = Random::new(5);
    let mut changes = 0;
    let (steps, out, keyspace) = walked(|keyspace| {
        changes += 1;
        let (kept, gone) = (random.below(FIELDS * 2), random.below(FIELDS));
        set_field(keyspace, &format!("f{kept}"), &format!("new{changes}"));
        remove_field(keyspace, &format!("f{gone}"));
    });
    assert!(replayed(&out) == is(&keyspace));
    assert!(changes > 200 && steps.iter().all(|bytes| *bytes < STEP_BYTES_MAX), "{changes} {:?}", steps.iter().max());
    let mut whole = Vec::new();
    let mut piece = ValueWriter::begin(KEY.as_bytes(), &mut whole);
    let entry = keyspace.entry_as_it_is(0, key()).expect("it is there");
    while ValueWriter::default().go_on(&entry, &mut piece, AMPLE, &mut whole) == Ok(true) {}
    assert!(out.len() < whole.len() * 2, "{} bytes of {}", out.len(), whole.len());
}

#[test]
fn a_large_value_that_replaces_another_from_another_database_is_sent_anew() {
    let mut steps_count = 0;
    let (_, out, keyspace) = walked(|keyspace| {
        steps_count += 1;
        if steps_count == 5 {
            let mut entry = keyspace.write(2, key());
            let fill = |hash: &mut Edit<'_, Hash>| {
                (0..FIELDS).for_each(|number| _ = hash.set(format!("other{number}").as_bytes(), b"new", LIMITS));
            };
            entry.edit_or_new(fill).expect("a hash");
            entry.commit(1);
            let copy = keyspace.copy(2, key()).expect("it is there");
            keyspace.put(0, key(), copy);
        }
    });
    let mut by_database: [Vec<u8>; 3] = Default::default();
    let mut db = 0;
    for words in commands(&out) {
        match words[0] {
            "SELECT" => db = words[1].parse().expect("a number"),
            _ => crate::resp::write_request(&mut by_database[db], words.iter().map(|word| word.as_bytes())),
        }
    }
    assert_eq!((db, is(&keyspace).len() as u64), (0, FIELDS));
    assert!(by_database.map(|bytes| replayed(&bytes)) == [is(&keyspace), BTreeMap::new(), is(&keyspace)]);
}

/// The list that the commands make.
fn replayed_list(bytes: &[u8]) -> VecDeque<String> {
    let mut list = VecDeque::new();
    for words in commands(bytes) {
        let count = || words[2].parse::<usize>().expect("a number");
        match words[0] {
            "UNLINK" | "UnLinK" => list.clear(),
            "PERSIST" => {}
            "RPUSH" => list.extend(words[2..].iter().map(|word| word.to_string())),
            "LPUSH" => words[2..].iter().for_each(|word| list.push_front(word.to_string())),
            "LPOP" => _ = list.drain(..count()),
            "RPOP" => list.truncate(list.len() - count()),
            "LSET" => list[count()] = words[3].to_owned(),
            "LINSERT" => {
                let pivot = list.iter().position(|element| element == words[3]).expect("the pivot has been sent");
                list.insert(pivot + usize::from(words[2] == "AFTER"), words[4].to_owned());
            }
            "LREM" => {
                let count: isize = words[2].parse().expect("a number");
                for _ in 0..count.abs() {
                    let is_equal = |element: &String| element == words[3];
                    let at = if count > 0 { list.iter().position(is_equal) } else { list.iter().rposition(is_equal) };
                    list.remove(at.expect("the element has been sent"));
                }
            }
            name => panic!("{name}"),
        }
    }
    list
}

#[test]
fn a_list_that_changes_all_the_time_goes_in_small_steps_and_once() {
    const LIST: &str = "{t}list";
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut keyspace = keyspace();
        let key = Key::new(LIST.as_bytes());
        let mut model: VecDeque<String> = (0..30_000).map(|number| format!("e{}", number % 3000)).collect();
        let change = |keyspace: &mut Keyspace, change: &mut dyn FnMut(&mut Edit<'_, List>)| {
            let mut entry = keyspace.write(0, key);
            entry.edit_or_new(change).expect("a list");
            entry.commit(1);
        };
        let push = |list: &mut Edit<'_, List>, end, element: &str| {
            list.grow_for(1, element.len(), Default::default());
            list.push(end, Incoming::copied(element.as_bytes()));
        };
        change(&mut keyspace, &mut |list| model.iter().for_each(|element| push(list, End::Back, element)));
        keyspace.note_touched_of(Some(key.slot));
        let (mut kept, mut writer, mut out) = (KeptCommands::default(), ValueWriter::default(), TapOutput::default());
        let (mut walk, mut steps) = (SlotWalk::new(key.slot, &keyspace), Vec::new());
        // Mostly taken from, or mostly put to, at either end.
        let shares = [random.below(10), random.below(10), random.below(10), random.below(10)];
        loop {
            let before = out.len_bytes();
            let mut means =
                Means { keyspace: &mut keyspace, kept: &mut kept, writer: &mut writer, out: &mut out, room: AMPLE };
            let goes_on = walk.step(&mut means).expect("there is room");
            steps.push(out.len_bytes() - before);
            if !goes_on {
                break;
            }
            let (count, new) = (1 + random.below(200) as usize, format!("new{}", steps.len()));
            if random.below(10) < shares[0] {
                change(&mut keyspace, &mut |list| push(list, End::Front, &new));
                model.push_front(new.clone());
            }
            if random.below(10) < shares[1] {
                change(&mut keyspace, &mut |list| push(list, End::Back, &new));
                model.push_back(new.clone());
            }
            let count = count.min(model.len().saturating_sub(1));
            if random.below(10) < shares[2] && count > 0 {
                change(&mut keyspace, &mut |list| list.remove_end(End::Front, count));
                model.drain(..count);
            }
            let count = count.min(model.len().saturating_sub(1));
            if random.below(10) < shares[3] && count > 0 {
                change(&mut keyspace, &mut |list| list.remove_end(End::Back, count));
                model.truncate(model.len() - count);
            }
            let index = random.below(model.len() as u64) as usize;
            let old = model[index].as_bytes();
            let (end, side) = [(End::Front, Side::Before), (End::Back, Side::After)][random.below(2) as usize];
            let incoming = || Incoming::copied(new.as_bytes());
            change(&mut keyspace, &mut |list| match random.below(3) {
                0 => _ = list.set(index as i64, incoming()),
                1 => _ = list.insert(old, side, incoming()),
                _ => _ = list.remove_matching(old, end, 1 + random.below(12) as usize),
            });
            change(&mut keyspace, &mut |list| {
                model = list.to_vecs().into_iter().map(|bytes| String::from_utf8(bytes).expect("ascii")).collect();
            });
        }
        let out = out.take().0;
        assert!(replayed_list(&out) == model, "seed {seed}");
        assert_eq!(commands(&out).filter(|words| words[0] == "UnLinK").count(), 1, "seed {seed}");
        let most = steps.iter().max().expect("a step");
        assert!(*most <= 2 * STEP_BYTES_MAX, "seed {seed}: {most}");
    }
}

/// Walks through the slot, and calls `change` after each step. Returns the bytes of the longest step, and all commands.
fn walk_through(keyspace: &mut Keyspace, mut change: impl FnMut(&mut Keyspace)) -> (usize, Vec<u8>) {
    keyspace.note_touched_of(Some(key().slot));
    let (mut kept, mut writer, mut out) = (KeptCommands::default(), ValueWriter::default(), TapOutput::default());
    let (mut walk, mut most_bytes) = (SlotWalk::new(key().slot, keyspace), 0);
    for _ in 0..10_000 {
        let before = out.len_bytes();
        let goes_on = walk
            .step(&mut Means { keyspace, kept: &mut kept, writer: &mut writer, out: &mut out, room: AMPLE })
            .expect("there is room");
        most_bytes = most_bytes.max(out.len_bytes() - before);
        if !goes_on {
            return (most_bytes, out.take().0);
        }
        change(keyspace);
    }
    panic!("the walk does not end");
}

#[test]
fn a_string_that_changes_and_grows_all_the_time_goes_in_small_steps() {
    for seed in 0..20 {
        let (mut random, mut keyspace) = (Random::new(seed), keyspace());
        let mut length = keyspace.write(0, key()).overwrite(100_000, &[b'a'; 500_000]);
        // With half of the seeds, the string grows by more than a piece in each step.
        let (most_bytes, out) = walk_through(&mut keyspace, |keyspace| {
            let text = vec![b"bc\0"[random.below(3) as usize]; 1 + random.below(20_000) as usize];
            keyspace.write(0, key()).overwrite(random.below(length as u64 + 50_000) as usize, &text);
            keyspace.write(0, key()).overwrite(random.below(length as u64) as usize, b"d");
            length = keyspace.write(0, key()).append(&text.repeat(seed as usize % 2 * 3));
        });
        let mut replayed = Vec::new();
        for words in commands(&out).filter(|words| words[0] != "PERSIST").skip(1) {
            let offset: usize = words[2].parse().expect("the offset of SETRANGE");
            replayed.resize(replayed.len().max(offset + words[3].len()), 0);
            replayed[offset..][..words[3].len()].copy_from_slice(words[3].as_bytes());
        }
        let entry = keyspace.entry_as_it_is(0, key()).expect("it is there");
        assert!(replayed == entry.value.string().expect("a string").to_vec(), "seed {seed}");
        assert!(most_bytes < 10 * STEP_BYTES_MAX, "seed {seed}: {most_bytes}");
    }
}

#[test]
fn a_value_with_few_large_elements_goes_in_small_steps() {
    let (mut keyspace, value) = (keyspace(), "x".repeat(20_000));
    (0..200).for_each(|number| set_field(&mut keyspace, &format!("f{number}"), &value));
    let (most_bytes, out) = walk_through(&mut keyspace, |_| {});
    assert!(replayed(&out).len() == 200 && most_bytes < 30 * value.len(), "{most_bytes}");
}

#[test]
fn a_stream_goes_in_small_steps_as_it_was_at_the_beginning() {
    const ENTRIES: u64 = 5000;
    let mut keyspace = keyspace();
    let mut entry = keyspace.write(0, key());
    let stream = entry.collection_or_new::<Stream>().expect("a stream");
    let mut group = Group::default();
    let (consumer, _) = group.consumer_or_new(b"c", 0);
    for id in (1..=ENTRIES).map(|ms| StreamId::new(ms, 0)) {
        stream.log.append(id, [&b"field"[..], b"value"].into_iter(), NodeLimits { bytes: 0, entries: 10 });
        group.deliver(id, consumer, id.ms.cast_signed());
    }
    stream.groups.create(b"g", group);
    entry.commit(1);
    let mut steps_count = 0;
    let (most_bytes, out) = walk_through(&mut keyspace, |keyspace| {
        steps_count += 1;
        if steps_count == 5 {
            let mut entry = keyspace.write(0, key());
            let stream = entry.collection_mut::<Stream>().expect("a stream").expect("it is there");
            stream.log.delete((1..ENTRIES).map(|ms| StreamId::new(ms, 0)));
            entry.commit(1);
        }
    });
    let text = String::from_utf8_lossy(&out);
    assert_eq!(["XCLAIM", "value"].map(|word| text.matches(word).count() as u64), [ENTRIES; 2]);
    assert!(most_bytes < 2 * STEP_BYTES_MAX, "{most_bytes}");
}

#[test]
fn a_value_that_was_emptied_and_filled_again_has_no_expiry() {
    let mut keyspace = keyspace();
    (0..FIELDS).for_each(|number| set_field(&mut keyspace, &format!("f{number}"), "old"));
    let mut entry = keyspace.write(0, key());
    assert!(entry.set_expiry(Some(UnixMillis(1 << 40))));
    entry.commit(1);
    keyspace.note_touched_of(Some(key().slot));
    let (mut kept, mut writer, mut out) = (KeptCommands::default(), ValueWriter::default(), TapOutput::default());
    let mut walk = SlotWalk::new(key().slot, &keyspace);
    let mut has_gone = false;
    loop {
        let mut means =
            Means { keyspace: &mut keyspace, kept: &mut kept, writer: &mut writer, out: &mut out, room: AMPLE };
        if !walk.step(&mut means).expect("there is room") {
            break;
        }
        if !has_gone && !walk.gone.is_empty() {
            has_gone = true;
            assert_eq!(commands(out.in_database(0)).last().expect("a command")[0], "PEXPIREAT");
            keyspace.remove(0, key(), Disposal::Now);
            (0..FIELDS).for_each(|number| {
                set_field(&mut keyspace, &format!("f{number}"), "new");
            });
        }
    }
    let names: Vec<&str> = commands(out.in_database(0)).map(|words| words[0]).collect();
    let last_of = |wanted: &[&str]| names.iter().rposition(|name| wanted.contains(name));
    assert!(has_gone && last_of(&["PEXPIREAT"]) < last_of(&["UNLINK", "UnLinK"]));
}

#[test]
fn what_is_not_about_elements_has_it_sent_anew_and_at_once_in_the_end() {
    let (steps, out, keyspace) = walked(|keyspace| {
        set_field(keyspace, "f1", "other");
        edit(keyspace, |hash| **hash = Hash::clone(hash));
    });
    assert!(replayed(&out) == is(&keyspace));
    assert!(*steps.last().expect("a step") > 10 * STEP_BYTES_MAX);

    // It goes when the first piece is on its way.
    let mut steps_count = 0;
    let (_, out, keyspace) = walked(|keyspace| {
        steps_count += 1;
        if steps_count == 5 {
            keyspace.remove(0, key(), Disposal::Now);
        }
    });
    assert!(replayed(&out).is_empty() && keyspace.entry_as_it_is(0, key()).is_none());
}

/// Walks through the slot with room for 1 MiB. Returns all commands, and whether the walk has needed a hold. `change`
/// gets that too, after each step.
fn walk_without_room(
    keyspace: &mut Keyspace,
    mut change: impl FnMut(&mut Keyspace, bool),
) -> Result<(Vec<u8>, bool), NoRoom> {
    keyspace.note_touched_of(Some(key().slot));
    let (mut kept, mut writer, mut out) = (KeptCommands::default(), ValueWriter::default(), TapOutput::default());
    let (mut walk, mut sent, mut was_held) = (SlotWalk::new(key().slot, keyspace), Vec::new(), false);
    loop {
        let room = CopyRoom(&|bytes| bytes <= 1 << 20);
        let mut means = Means { keyspace, kept: &mut kept, writer: &mut writer, out: &mut out, room };
        walk.fit_into_room(&mut means);
        assert!(followed::noted_bytes(means.keyspace) <= 1 << 20);
        let goes_on = walk.step(&mut means)?;
        sent.extend(out.take().0);
        if !goes_on {
            return Ok((sent, was_held));
        }
        was_held |= walk.needs_hold();
        change(keyspace, walk.needs_hold());
    }
}

/// Gives 300 fields values of 10 KB.
fn fill_with(keyspace: &mut Keyspace, letter: &str) {
    (0..300).for_each(|number| set_field(keyspace, &format!("f{number}"), &letter.repeat(10_000)));
}

#[test]
fn a_value_that_begins_anew_all_the_time_goes_while_writes_are_held_or_not_at_all() {
    for is_hold_kept in [true, false] {
        let mut keyspace = keyspace();
        fill_with(&mut keyspace, "a");
        let outcome = walk_without_room(&mut keyspace, |keyspace, is_held| {
            if !(is_held && is_hold_kept) {
                edit(keyspace, |hash| **hash = Hash::clone(hash));
            }
        });
        let outcome = outcome.map(|(sent, was_held)| was_held && replayed(&sent) == is(&keyspace));
        assert_eq!(outcome, if is_hold_kept { Ok(true) } else { Err(NoRoom) });
    }
}

#[test]
fn a_value_whose_changes_or_notes_have_no_room_begins_anew() {
    let add_and_remove = |keyspace: &mut Keyspace| {
        for field in (0..300).map(|number| format!("{number:10000}").replace(' ', "n")) {
            set_field(keyspace, &field, "new");
            remove_field(keyspace, &field);
        }
    };
    let changes: [fn(&mut Keyspace); 2] = [|keyspace| fill_with(keyspace, "b"), add_and_remove];
    for change in changes {
        let (mut keyspace, mut steps_count) = (keyspace(), 0);
        fill_with(&mut keyspace, "a");
        let outcome = walk_without_room(&mut keyspace, |keyspace, _| {
            steps_count += 1;
            if steps_count == 5 {
                change(keyspace);
            }
        });
        let (sent, was_held) = outcome.expect("the pieces have room");
        assert!(replayed(&sent) == is(&keyspace) && !was_held);
        assert_eq!(commands(&sent).filter(|words| words[0] == "UnLinK").count(), 2);
    }
}
