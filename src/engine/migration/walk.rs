//! The walk through a slot that is on its way to another node.
//!
//! A slot is walked through while writes go on; the keys that change meanwhile are sent again, in rounds that get shorter, the
//! last of them between two requests. Each round goes through the databases, one after the other. From then on the slot is *through*: what is recorded of it follows.
//!
//! A large value goes in pieces. What changes of it from its first piece on is sent besides, until the slot is through:
//! elements and ranges that `keyspace::followed` has noted, or the [`KeptCommands`] of a stream or a module's value,
//! which goes from a copy. Each step sends more than has been added since the last one, so a writer cannot outrun the
//! walk. A value that is replaced, or changed in another way, begins anew in the next round. After [`ROUNDS_MAX`]
//! rounds it goes at once, which is a pause that its size decides.

use std::collections::VecDeque;

use super::bundle;
use crate::base::account::CopyCost;
use crate::base::slot::Slot;
use crate::engine::write_log::journal::{KeptCommands, TapOutput};
use crate::keyspace::followed::{self, Changes};
use crate::keyspace::{Key, Keyspace, Object, SlotPlace, SnapshotEntry, Value};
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

/// How many parts of a value are looked at to judge its size.
const SAMPLES_COUNT: usize = 64;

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
    /// Keys of that database that have still to go in this round: large ones, or those that have changed.
    waiting: VecDeque<Box<[u8]>>,
    going: Option<Large>,
    /// The large values of any database that have gone and are followed. They take turns to send their changes.
    gone: VecDeque<Large>,
    round: u32,
    /// Keys that the walk has come by and nobody has been told of.
    pub keys: u64,
    /// Whether the small values of the first round go in bundles.
    pub uses_bundles: bool,
}

/// A value that goes in pieces.
struct Large {
    db: usize,
    key: Box<[u8]>,
    piece: Piece,
    /// Of the copy in `piece`.
    cost: CopyCost,
    /// Its last piece has been sent, and so has its expiry.
    is_sent: bool,
    /// What the last step has left of a list or a string.
    unsent: usize,
}

/// Where a large value stands after a step.
enum Progress {
    Behind,
    /// The target has it as it is now.
    Level,
    /// It must be sent anew.
    Broken,
}

/// What a walk works with for a step.
pub(super) struct Means<'a> {
    pub keyspace: &'a mut Keyspace,
    pub kept: &'a mut KeptCommands,
    pub writer: &'a mut ValueWriter,
    pub out: &'a mut TapOutput,
}

impl SlotWalk {
    /// Begins with the databases in which the slot has keys now. Keys that come later are touched.
    pub fn new(slot: Slot, keyspace: &Keyspace) -> SlotWalk {
        let used = (0..keyspace.databases()).filter(|db| keyspace.slot_len(*db, slot) > 0);
        let later = used.map(|db| (db, Task::Walk)).collect();
        let (waiting, going, gone) = Default::default();
        SlotWalk { slot, db: 0, later, place: None, waiting, going, gone, round: 0, keys: 0, uses_bundles: false }
    }

    /// Goes on a little. False when the slot is through.
    pub fn step(&mut self, means: &mut Means<'_>) -> bool {
        if let Some(large) = self.gone.pop_front() {
            self.go_on(large, means);
        }
        if let Some(large) = self.going.take() {
            self.go_on(large, means);
        } else if let Some(place) = self.place {
            self.place = if self.uses_bundles { self.write_bundle(place, means) } else { self.walk_on(place, means) };
        } else if let Some(key) = self.waiting.pop_front() {
            self.send(key, means);
        } else if let Some((db, task)) = self.later.pop_front() {
            self.db = db;
            match task {
                Task::Walk => self.place = Some(SlotPlace::BEGIN),
                Task::SendAgain(keys) => self.waiting = keys.into(),
            }
        } else {
            return self.next_round(means);
        }
        true
    }

    /// Ends the walk, whether the slot is through or not.
    pub fn end(self, keyspace: &mut Keyspace) {
        if let Some(mut large) = self.going {
            followed::dispose_copy(keyspace, large.piece.take_copy(), large.cost);
        }
        keyspace.note_touched_of(None);
    }

    fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        Key { bytes, slot: self.slot }
    }

    /// Sends some more of a large value, and puts it where it belongs then. One that has gone is never behind again.
    fn go_on(&mut self, mut large: Large, means: &mut Means<'_>) {
        let progress = large.cost.clone().while_freeing(|| large.advance(self.slot, means));
        self.put_away(large, progress, means);
    }

    /// About the memory that writes to the value on its way have taken: its old parts, and as much for their commands.
    pub fn held_bytes(&self) -> u64 {
        self.going.as_ref().map_or(0, |large| 2 * large.cost.bytes())
    }

    /// Frees that memory. The value begins anew in the next round.
    pub fn give_up_value(&mut self, means: &mut Means<'_>) {
        if let Some(large) = self.going.take() {
            self.put_away(large, Progress::Broken, means);
        }
    }

    fn put_away(&mut self, mut large: Large, progress: Progress, means: &mut Means<'_>) {
        if large.is_sent || matches!(progress, Progress::Broken) {
            followed::dispose_copy(means.keyspace, large.piece.take_copy(), large.cost.clone());
        }
        match progress {
            Progress::Behind => assert!(self.going.replace(large).is_none(), "one value goes at a time"),
            Progress::Level if followed::contains(means.keyspace, large.db, &large.key) => self.gone.push_back(large),
            Progress::Level => {}
            Progress::Broken => {
                followed::end(means.keyspace, large.db, &large.key);
                means.kept.end(large.db, &large.key);
                means.keyspace.note_touched(large.db, self.key(&large.key));
            }
        }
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
        let (large, keys) = (&mut self.waiting, &mut self.keys);
        let (writer, out) = (&mut *means.writer, means.out.in_database(self.db));
        means.keyspace.walk_slot(self.db, self.slot, place, STEP_ENTRIES, &mut |entry| {
            *keys += 1;
            match ValueWriter::is_large(entry.value) {
                true => large.push_back(entry.key.into()),
                false => writer.whole(entry, out),
            }
        })
    }

    /// Sends a key as it is now, or begins with it if it is large.
    fn send(&mut self, key: Box<[u8]>, means: &mut Means<'_>) {
        let entry = means.keyspace.entry_as_it_is(self.db, self.key(&key));
        let is_large = entry.is_some_and(|entry| ValueWriter::is_large(entry.value));
        let is_followed = is_large && entry.is_some_and(|entry| followed::is_possible(entry.value));
        // One that has changed once more comes in the next round.
        if !is_followed && means.keyspace.is_touched(self.db, &key) || followed::contains(means.keyspace, self.db, &key)
        {
            return;
        }
        let out = means.out.in_database(self.db);
        let mut piece = match entry {
            None => return ValueWriter::removal(&key, out),
            Some(entry) if !is_large => return means.writer.whole(&entry, out),
            Some(_) => ValueWriter::begin(&key, out),
        };
        let (copy, cost) = followed::copy(means.keyspace, self.db, self.key(&key));
        if is_followed {
            followed::begin(means.keyspace, self.db, &key);
            if let Some(copy) = &copy {
                means.kept.begin(self.db, &key, copy.memory_bytes(SAMPLES_COUNT), self.uses_bundles);
            }
        }
        piece.set_copy(copy);
        self.going = Some(Large { db: self.db, key, piece, cost, is_sent: false, unsent: usize::MAX });
    }

    /// All has been sent once more: is what has changed since little enough to be sent at once? False when it was, and nothing is left.
    fn next_round(&mut self, means: &mut Means<'_>) -> bool {
        self.round += 1;
        for large in std::mem::take(&mut self.gone) {
            self.go_on(large, means);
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
        *means.kept = KeptCommands::default();
        false
    }
}

impl Large {
    /// Sends what has changed since the last step, and the next piece.
    fn advance(&mut self, slot: Slot, means: &mut Means<'_>) -> Progress {
        let is_followed = followed::contains(means.keyspace, self.db, &self.key);
        let changes = match is_followed {
            true => followed::take(means.keyspace, self.db, &self.key),
            false => (!means.keyspace.is_touched(self.db, &self.key)).then(Changes::default),
        };
        let entry = means.keyspace.entry_as_it_is(self.db, Key { bytes: &self.key, slot });
        let (Some(entry), Some(changes)) = (entry, changes) else { return Progress::Broken };
        let backlog = means.kept.of(self.db, &self.key);
        let has_copy = matches!(entry.value, Value::Object(Object::Stream(_) | Object::Module(_)));
        if is_followed && has_copy && backlog.is_none() {
            return Progress::Broken;
        }
        let out = means.out.in_database(self.db);
        self.send_changes(&entry, changes, means.writer, out);
        if !self.is_sent {
            self.is_sent = !means.writer.go_on(&entry, &mut self.piece, out);
        }
        while self.piece.unsent(entry.value) >= self.unsent.max(1) {
            self.is_sent |= !means.writer.go_on(&entry, &mut self.piece, out);
        }
        self.unsent = self.piece.unsent(entry.value);
        let is_behind = !self.is_sent || backlog.is_some_and(|backlog| backlog.send(out));
        if is_behind { Progress::Behind } else { Progress::Level }
    }

    fn send_changes(
        &mut self,
        entry: &SnapshotEntry<'_>,
        changes: Changes,
        writer: &mut ValueWriter,
        out: &mut Vec<u8>,
    ) {
        if changes.is_empty() {
            return;
        }
        changes.ranges_before(self.piece.sent()).for_each(|range| ValueWriter::range(entry, range, out));
        changes.of_list.iter().for_each(|change| ValueWriter::list_change(entry.key, change, &mut self.piece, out));
        writer.elements(entry, &Vec::from_iter(changes.elements), out);
        // Any change may have emptied the value on the other node for a moment, which removes its expiry.
        if self.is_sent {
            ValueWriter::expiry(entry, out);
        }
    }
}

#[cfg(test)]
mod tests;
