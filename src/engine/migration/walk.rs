//! The walk through a slot that is on its way to another node.
//!
//! A slot is walked through while writes go on; the keys that change meanwhile are sent again, in rounds that get shorter, the
//! last of them between two requests. Each round goes through the databases, one after the other. From then on the slot is *through*: what is recorded of it follows.
//!
//! A large value goes in pieces. What changes of it from its first piece on is sent besides (`keyspace::followed`), until the slot is
//! through. A stream that changes before its last piece begins anew in the next round, and so does another value when something is done to
//! it that is not about single elements; after [`ROUNDS_MAX`] rounds it goes at once, which is a pause that its size decides.

use std::collections::VecDeque;

use super::bundle;
use crate::base::hash::HashMap;
use crate::base::slot::Slot;
use crate::engine::write_log::journal::{ModuleCommands, TapOutput};
use crate::keyspace::followed::{self, ListEnd};
use crate::keyspace::{Key, Keyspace, Object, SlotPlace, Value};
use crate::persistence::aof::format::{Piece, ValueWriter};

/// Entries that are visited in one go.
const STEP_ENTRIES: usize = 16;
/// A step that makes a bundle goes on until it has visited so many entries, or has written so many bytes.
const BUNDLE_ENTRIES: u64 = 128;
const BUNDLE_BYTES: usize = 16 << 10;
/// Keys that are sent again in the last round at most.
const LAST_ROUND_KEYS: usize = 16;
/// Rounds that are spent on keys that change.
const ROUNDS_MAX: u32 = 8;

/// What a round has to do in one database.
enum Task {
    /// All keys of the slot.
    Walk,
    SendAgain(Vec<Box<[u8]>>),
}

pub(super) struct SlotWalk {
    pub slot: Slot,
    /// The database that the walk is in, and what follows in this round.
    db: usize,
    later: VecDeque<(usize, Task)>,
    /// Where it goes on in that database; none once it has been through.
    place: Option<SlotPlace>,
    /// Large values of that database that have still to go, and the one that is going.
    large: VecDeque<Box<[u8]>>,
    going: Option<(Box<[u8]>, Piece)>,
    /// Those of any database that are followed and have gone.
    gone: HashMap<(usize, Box<[u8]>), Piece>,
    /// Keys of that database to be sent again, in this round.
    again: VecDeque<Box<[u8]>>,
    round: u32,
    /// Keys that the walk has come by and nobody has been told of.
    pub keys: u64,
    /// Whether the small values of the first round go in bundles.
    pub uses_bundles: bool,
}

/// What a walk works with for a step.
pub(super) struct Means<'a> {
    pub keyspace: &'a mut Keyspace,
    pub kept: &'a mut ModuleCommands,
    pub writer: &'a mut ValueWriter,
    pub out: &'a mut TapOutput,
}

impl SlotWalk {
    /// Begins with the databases in which the slot has keys now. Keys that come later are touched.
    pub fn new(slot: Slot, keyspace: &Keyspace) -> SlotWalk {
        let used = (0..keyspace.databases()).filter(|db| keyspace.slot_len(*db, slot) > 0);
        let later = used.map(|db| (db, Task::Walk)).collect();
        let (large, going, gone, again) = Default::default();
        SlotWalk { slot, db: 0, later, place: None, large, going, gone, again, round: 0, keys: 0, uses_bundles: false }
    }

    /// Goes on a little. False when the slot is through.
    pub fn step(&mut self, means: &mut Means<'_>) -> bool {
        if let Some((key, mut piece)) = self.going.take() {
            match self.go_on(&key, &mut piece, means) {
                true => self.going = Some((key, piece)),
                false if followed::contains(means.keyspace, self.db, &key) => {
                    _ = self.gone.insert((self.db, key), piece)
                }
                false => {}
            }
        } else if let Some(place) = self.place {
            self.place = if self.uses_bundles { self.write_bundle(place, means) } else { self.walk_on(place, means) };
        } else if let Some(key) = self.large.pop_front() {
            self.begin_large(key, means);
        } else if let Some(key) = self.again.pop_front() {
            // One that has changed once more comes in the next round.
            if !means.keyspace.is_touched(self.db, &key) {
                self.send_again(key, means);
            }
        } else if let Some((db, task)) = self.later.pop_front() {
            self.db = db;
            match task {
                Task::Walk => self.place = Some(SlotPlace::BEGIN),
                Task::SendAgain(keys) => self.again = keys.into(),
            }
        } else {
            return self.next_round(means);
        }
        true
    }

    fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        Key { bytes, slot: self.slot }
    }

    /// The next piece of a large value, and what has changed since the last. False when it was the last, or the value has to be sent
    /// anew.
    fn go_on(&self, key: &[u8], piece: &mut Piece, means: &mut Means<'_>) -> bool {
        let is_valid = match followed::contains(means.keyspace, self.db, key) {
            // Its expiry goes with the last piece.
            true => self.send_changes(self.db, key, piece, false, means),
            false => !means.keyspace.is_touched(self.db, key),
        };
        let entry = means.keyspace.entry_as_it_is(self.db, self.key(key)).filter(|_| is_valid);
        entry.is_some_and(|entry| means.writer.go_on(&entry, piece, means.out.in_database(self.db)))
    }

    fn write_bundle(&mut self, place: SlotPlace, means: &mut Means<'_>) -> Option<SlotPlace> {
        let start = means.out.in_database(self.db).len();
        let keys_before = self.keys;
        let mut next = Some(place);
        while let Some(place) = next
            && self.keys - keys_before < BUNDLE_ENTRIES
            && means.out.len_bytes() - start < BUNDLE_BYTES
        {
            next = self.walk_on(place, means);
        }
        if self.keys - keys_before > 1 && means.out.len_bytes() > start {
            bundle::wrap(self.slot, means.out.in_database(self.db), start);
        }
        next
    }

    fn walk_on(&mut self, place: SlotPlace, means: &mut Means<'_>) -> Option<SlotPlace> {
        let (large, keys) = (&mut self.large, &mut self.keys);
        let (writer, out) = (&mut *means.writer, means.out.in_database(self.db));
        means.keyspace.walk_slot(self.db, self.slot, place, STEP_ENTRIES, &mut |entry| {
            *keys += 1;
            match ValueWriter::is_large(entry.value) {
                true => large.push_back(entry.key.into()),
                false => writer.whole(entry, out),
            }
        })
    }

    fn begin_large(&mut self, key: Box<[u8]>, means: &mut Means<'_>) {
        let entry = means.keyspace.entry_as_it_is(self.db, self.key(&key));
        let is_followed = entry.is_some_and(|entry| followed::is_possible(entry.value));
        if is_followed {
            followed::begin(means.keyspace, self.db, &key);
        } else if means.keyspace.is_touched(self.db, &key) {
            // It is sent in a later round.
            return;
        }
        let mut piece = ValueWriter::begin(&key, means.out.in_database(self.db));
        let copy = means.keyspace.share_module_value(self.db, self.key(&key));
        if is_followed && copy.is_some() {
            means.kept.of(self.db).insert(key.clone(), Vec::new());
        }
        piece.set_copy(copy);
        self.going = Some((key, piece));
    }

    /// Sends what has changed of a value that is followed. If its last piece `is_sent`, that includes its expiry and the commands of
    /// a module. False when that does not do: it is not followed any more, and sent in a later round.
    fn send_changes(&self, db: usize, key: &[u8], piece: &mut Piece, is_sent: bool, means: &mut Means<'_>) -> bool {
        let changes = followed::take(means.keyspace, db, key);
        let commands = means.kept.of(db).get_mut(key);
        let entry = means.keyspace.entry_as_it_is(db, self.key(key));
        let entry =
            entry.filter(|entry| commands.is_some() || !matches!(entry.value, Value::Object(Object::Module(_))));
        let (Some(entry), Some(changes)) = (entry, changes) else {
            followed::end(means.keyspace, db, key);
            means.kept.of(db).remove(key);
            means.keyspace.note_touched(db, self.key(key));
            return false;
        };
        let out = means.out.in_database(db);
        if is_sent && let Some(commands) = commands {
            out.append(commands);
        }
        let has_changed = !changes.is_empty();
        means.writer.elements(&entry, &Vec::from_iter(changes.elements), out);
        changes.ends.iter().for_each(|end| send_end(key, end, piece, out));
        // Any change may have emptied the value on the other node for a moment, which removes its expiry.
        if is_sent && has_changed {
            ValueWriter::expiry(&entry, out);
        }
        true
    }

    /// What has been put to the end of a list that had gone.
    fn send_end_of_list(&self, db: usize, key: &[u8], piece: &mut Piece, means: &mut Means<'_>) {
        let Some(entry) = means.keyspace.entry_as_it_is(db, self.key(key)) else { return };
        let Value::Object(Object::List(list)) = entry.value else { return };
        while piece.sent() < list.len() {
            means.writer.go_on(&entry, piece, means.out.in_database(db));
        }
    }

    /// All has been sent once more: is what has changed since little enough to be sent at once? False when it was, and nothing is left.
    fn next_round(&mut self, means: &mut Means<'_>) -> bool {
        self.round += 1;
        for (name, mut piece) in std::mem::take(&mut self.gone) {
            if self.send_changes(name.0, &name.1, &mut piece, true, means) {
                self.send_end_of_list(name.0, &name.1, &mut piece, means);
                self.gone.insert(name, piece);
            }
        }
        let mut again = means.keyspace.take_touched();
        again.iter_mut().for_each(|(db, keys)| keys.retain(|key| !followed::contains(means.keyspace, *db, key)));
        let all = || again.iter().flat_map(|(db, keys)| keys.iter().map(|key| (*db, key)));
        let is_small = |db: usize, key: &[u8]| {
            let entry = means.keyspace.entry_as_it_is(db, self.key(key));
            entry.is_none_or(|entry| !ValueWriter::is_large(entry.value))
        };
        let is_last =
            self.round > ROUNDS_MAX || all().count() <= LAST_ROUND_KEYS && all().all(|(db, key)| is_small(db, key));
        if !is_last {
            self.later = again.into_iter().map(|(db, keys)| (db, Task::SendAgain(keys))).collect();
            return true;
        }
        // Nothing changes before this is done.
        for (db, key) in all() {
            let out = means.out.in_database(db);
            match means.keyspace.entry_as_it_is(db, self.key(key)) {
                None => ValueWriter::removal(key, out),
                Some(entry) if ValueWriter::is_large(entry.value) => {
                    let mut piece = ValueWriter::begin(key, out);
                    while means.writer.go_on(&entry, &mut piece, out) {}
                }
                Some(entry) => means.writer.whole(&entry, out),
            }
        }
        *means.kept = ModuleCommands::default();
        false
    }

    fn send_again(&mut self, key: Box<[u8]>, means: &mut Means<'_>) {
        match means.keyspace.entry_as_it_is(self.db, self.key(&key)) {
            None => ValueWriter::removal(&key, means.out.in_database(self.db)),
            Some(entry) if ValueWriter::is_large(entry.value) => self.large.push_back(key),
            Some(entry) => means.writer.whole(&entry, means.out.in_database(self.db)),
        }
    }
}

/// Does to what has been sent of a list what was done to the list.
fn send_end(key: &[u8], end: &ListEnd, piece: &mut Piece, out: &mut Vec<u8>) {
    let sent = piece.sent();
    match end {
        // It is among what has still to be sent.
        ListEnd::Pushed(_) if sent == 0 => {}
        ListEnd::Pushed(elements) => {
            ValueWriter::before_list(key, elements, out);
            piece.set_sent(sent + elements.len());
        }
        ListEnd::Popped(count) => {
            let count = sent.min(*count);
            ValueWriter::from_list(key, count, true, out);
            piece.set_sent(sent - count);
        }
        ListEnd::Cut(length) => {
            ValueWriter::from_list(key, sent.saturating_sub(*length), false, out);
            piece.set_sent(sent.min(*length));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::clock::UnixMillis;
    use crate::base::random::Random;
    use crate::keyspace::hash::{Hash, HashLimits};
    use crate::keyspace::list::{End, Incoming, List};
    use crate::keyspace::{AccessPolicy, Disposal, Edit, KeyspaceOptions};

    const KEY: &str = "{t}hash";
    const FIELDS: u64 = 20_000;
    const LIMITS: HashLimits = HashLimits { entries: 128, value_bytes: 64 };
    /// A step is some elements, or some keys.
    const STEP_BYTES_MAX: usize = 16 << 10;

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
        while writer.go_on(&entry, &mut piece, &mut bytes) {}
        replayed(&bytes)
    }

    /// Walks through the slot, and does something to the hash after each step.
    fn walked(mut change: impl FnMut(&mut Keyspace)) -> (Vec<usize>, Vec<u8>, Keyspace) {
        let mut keyspace = keyspace();
        (0..FIELDS).for_each(|number| set_field(&mut keyspace, &format!("f{number}"), "old"));
        keyspace.note_touched_of(Some(key().slot));
        let (mut kept, mut writer, mut out, mut steps) =
            (ModuleCommands::default(), ValueWriter::default(), TapOutput::default(), Vec::new());
        let mut walk = SlotWalk::new(key().slot, &keyspace);
        loop {
            let before = out.len_bytes();
            let mut means = Means { keyspace: &mut keyspace, kept: &mut kept, writer: &mut writer, out: &mut out };
            let goes_on = walk.step(&mut means);
            steps.push(out.len_bytes() - before);
            if !goes_on {
                return (steps, out.take(), keyspace);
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
        assert!(
            changes > 200 && steps.iter().all(|bytes| *bytes < STEP_BYTES_MAX),
            "{changes} {:?}",
            steps.iter().max()
        );
        let mut whole = Vec::new();
        let mut piece = ValueWriter::begin(KEY.as_bytes(), &mut whole);
        let entry = keyspace.entry_as_it_is(0, key()).expect("it is there");
        while ValueWriter::default().go_on(&entry, &mut piece, &mut whole) {}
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
                name => panic!("{name}"),
            }
        }
        list
    }

    #[test]
    fn a_list_whose_ends_change_all_the_time_goes_in_small_steps() {
        const LIST: &str = "{t}list";
        for seed in 0..20 {
            let mut random = Random::new(seed);
            let mut keyspace = keyspace();
            let key = Key::new(LIST.as_bytes());
            let mut model: VecDeque<String> = (0..30_000).map(|number| format!("e{number}")).collect();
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
            let (mut kept, mut writer, mut out) =
                (ModuleCommands::default(), ValueWriter::default(), TapOutput::default());
            let (mut walk, mut steps) = (SlotWalk::new(key.slot, &keyspace), Vec::new());
            // Mostly taken from, or mostly put to, at either end.
            let shares = [random.below(10), random.below(10), random.below(10), random.below(10)];
            loop {
                let before = out.len_bytes();
                let mut means = Means { keyspace: &mut keyspace, kept: &mut kept, writer: &mut writer, out: &mut out };
                let goes_on = walk.step(&mut means);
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
            }
            assert!(replayed_list(&out.take()) == model, "seed {seed}");
            let most = steps.iter().max().expect("a step");
            assert!(*most <= 2 * STEP_BYTES_MAX, "seed {seed}: {most}");
        }
    }

    #[test]
    fn a_value_that_was_emptied_and_filled_again_has_no_expiry() {
        let mut keyspace = keyspace();
        (0..FIELDS).for_each(|number| set_field(&mut keyspace, &format!("f{number}"), "old"));
        let mut entry = keyspace.write(0, key());
        assert!(entry.set_expiry(Some(UnixMillis(1 << 40))));
        entry.commit(1);
        keyspace.note_touched_of(Some(key().slot));
        let (mut kept, mut writer, mut out) = (ModuleCommands::default(), ValueWriter::default(), TapOutput::default());
        let mut walk = SlotWalk::new(key().slot, &keyspace);
        let mut has_gone = false;
        loop {
            let mut means = Means { keyspace: &mut keyspace, kept: &mut kept, writer: &mut writer, out: &mut out };
            if !walk.step(&mut means) {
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
}
