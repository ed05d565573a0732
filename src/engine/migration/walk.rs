//! The walk through a slot that is on its way to another node.
//!
//! A slot is walked through while writes go on; the keys that change meanwhile are sent again, in rounds that get shorter, the
//! last of them between two requests. Each round goes through the databases, one after the other. From then on the slot is *through*: what is recorded of it follows.
//!
//! A large value goes in pieces. What changes of it from its first piece on is sent besides, until the slot is through:
//! elements and ranges that `keyspace::followed` has noted, or the [`KeptCommands`] of a stream or a module's value,
//! which goes from a copy. Each step sends more than has been added since the last one, so a writer cannot outrun the
//! walk. A value that is replaced, or changed in another way, begins anew in the next round. So does one whose
//! changes have no room.
//!
//! If much is left after [`FREE_ROUNDS`] rounds, the walk needs the slot's writes to be held, and goes on in pieces.
//! Writes pass that hold when the target stalls. So after [`ROUNDS_MAX`] rounds the rest goes at once, if it has room.
//! The walk fails if that has none, or if a value that nobody changes has none.

use std::collections::VecDeque;

use super::bundle;
use crate::base::account::{CopyCost, CopyCosts};
use crate::base::slot::Slot;
use crate::engine::write_log::journal::{KeptCommands, TapOutput};
use crate::keyspace::followed::{self, Changes};
use crate::keyspace::modules::ModuleValue;
use crate::keyspace::{Key, Keyspace, Object, SlotPlace, SnapshotEntry, Value, stored_bytes};
use crate::persistence::aof::format::{CopyRoom, NoRoom, Piece, ValueWriter};

/// Entries that are visited in one go.
const STEP_ENTRIES: usize = 16;
/// A step that makes a bundle goes on until it has visited so many entries, or has written so many bytes.
const BUNDLE_ENTRIES: u64 = 128;
const BUNDLE_BYTES: usize = 16 << 10;
/// Keys that are sent again in the last round at most.
const LAST_ROUND_KEYS: usize = 16;
/// The most memory of those keys. After [`FREE_ROUNDS`] rounds, their number does not matter.
const LAST_ROUND_BYTES: usize = 2 << 20;
/// About what a command has beside its key and its value.
const COMMAND_BYTES: usize = 64;
/// Rounds that are spent on keys that change before writes are held.
const FREE_ROUNDS: u32 = 8;
/// All rounds.
const ROUNDS_MAX: u32 = 16;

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
#[derive(Clone, Copy)]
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
    pub room: CopyRoom<'a>,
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
    ///
    /// # Errors
    /// The slot cannot be sent with the memory that there is. Only [`SlotWalk::end`] may follow.
    pub fn step(&mut self, means: &mut Means<'_>) -> Result<bool, NoRoom> {
        if let Some(large) = self.gone.pop_front() {
            self.go_on(large, means)?;
        }
        if let Some(large) = self.going.take() {
            self.go_on(large, means)?;
        } else if let Some(place) = self.place {
            self.place = if self.uses_bundles { self.write_bundle(place, means) } else { self.walk_on(place, means) };
        } else if let Some(key) = self.waiting.pop_front() {
            self.send(key, means)?;
        } else if let Some((db, task)) = self.later.pop_front() {
            self.db = db;
            match task {
                Task::Walk => self.place = Some(SlotPlace::BEGIN),
                Task::SendAgain(keys) => self.waiting = keys.into(),
            }
        } else {
            return self.next_round(means);
        }
        Ok(true)
    }

    /// Whether the next step must wait until writes to the slot are held.
    pub fn needs_hold(&self) -> bool {
        self.round > FREE_ROUNDS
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
    fn go_on(&mut self, mut large: Large, means: &mut Means<'_>) -> Result<(), NoRoom> {
        let progress = large.cost.clone().while_freeing(|| large.advance(self.slot, means));
        // Without what writes have added, it may fit in a later round.
        let has_changed = progress.is_err() && means.keyspace.is_touched(large.db, &large.key);
        self.put_away(large, progress.unwrap_or(Progress::Broken), means);
        if has_changed { Ok(()) } else { progress.map(|_| ()) }
    }

    /// Frees what writes to large values have made the walk keep, if that takes more than half of the room: their old
    /// parts, their commands and the notes of their changes. Those values begin anew in the next round.
    pub fn fit_into_room(&mut self, means: &mut Means<'_>) {
        let copy_bytes = self.going.as_ref().map_or(0, |large| large.cost.bytes());
        let held_bytes = (copy_bytes + followed::noted_bytes(means.keyspace)) as usize + means.kept.memory_bytes();
        if means.room.check(held_bytes).is_ok() {
            return;
        }
        let has_changed = |large: &mut Large| means.keyspace.is_touched(large.db, &large.key);
        let mut changed = Vec::from_iter(self.going.take_if(has_changed));
        for mut large in std::mem::take(&mut self.gone) {
            if has_changed(&mut large) { changed.push(large) } else { self.gone.push_back(large) }
        }
        changed.into_iter().for_each(|large| self.put_away(large, Progress::Broken, means));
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
        let (waiting, keys) = (&mut self.waiting, &mut self.keys);
        let (writer, out) = (&mut *means.writer, means.out.in_database(self.db));
        means.keyspace.walk_slot(self.db, self.slot, place, STEP_ENTRIES, &mut |entry| {
            *keys += 1;
            // One that has no room beside the others of this step may have it in a step of its own.
            if ValueWriter::is_large(entry.value) || writer.whole(entry, means.room, out).is_err() {
                waiting.push_back(entry.key.into());
            }
        })
    }

    /// Sends a key as it is now, or begins with it if it is large.
    fn send(&mut self, key: Box<[u8]>, means: &mut Means<'_>) -> Result<(), NoRoom> {
        if followed::contains(means.keyspace, self.db, &key) {
            return Ok(());
        }
        let entry = means.keyspace.entry_as_it_is(self.db, self.key(&key));
        let large = entry.map(|entry| entry.value).filter(|value| ValueWriter::is_large(*value));
        let may_copy = large.is_some_and(|value| means.room.check(followed::copied_bytes_max(value)).is_ok());
        let is_followed = may_copy && large.is_some_and(followed::is_possible);
        // One that has changed once more comes in the next round.
        if !is_followed && means.keyspace.is_touched(self.db, &key) {
            return Ok(());
        }
        let out = means.out.in_database(self.db);
        let mut piece = match (entry, large) {
            (None, _) => {
                ValueWriter::removal(&key, out);
                return Ok(());
            }
            (Some(entry), None) => return means.writer.whole(&entry, means.room, out),
            // A filter can go without a copy while it does not change. The payload of any other would not fit either.
            (_, Some(value)) if !may_copy && !is_filter(value) => return Err(NoRoom),
            _ => ValueWriter::begin(&key, out),
        };
        let (copy, cost) = match may_copy {
            true => followed::copy(means.keyspace, self.db, self.key(&key)),
            false => CopyCosts::default().count(0, || None),
        };
        if is_followed {
            followed::begin(means.keyspace, self.db, &key);
            if let Some(copy) = &copy {
                means.kept.begin(self.db, &key, copy.memory_bytes(SAMPLES_COUNT), self.uses_bundles);
            }
        }
        piece.set_copy(copy);
        self.going = Some(Large { db: self.db, key, piece, cost, is_sent: false, unsent: usize::MAX });
        Ok(())
    }

    /// All has been sent once more: is what has changed since little enough to be sent at once? False when it was, and nothing is left.
    fn next_round(&mut self, means: &mut Means<'_>) -> Result<bool, NoRoom> {
        self.round += 1;
        for large in std::mem::take(&mut self.gone) {
            self.go_on(large, means)?;
        }
        let mut again = means.keyspace.take_touched();
        again.iter_mut().for_each(|(db, keys)| keys.retain(|key| !followed::contains(means.keyspace, *db, key)));
        let all = || again.iter().flat_map(|(db, keys)| keys.iter().map(|key| (*db, self.key(key))));
        if !self.is_last_round(all(), means.keyspace) {
            self.later = again.into_iter().map(|(db, keys)| (db, Task::SendAgain(keys))).collect();
            return Ok(true);
        }
        // Nothing changes before this is done.
        let start = means.out.len_bytes();
        for (db, key) in all() {
            let out = means.out.in_database(db);
            means.room.check(out.len() - start)?;
            match means.keyspace.entry_as_it_is(db, key) {
                None => ValueWriter::removal(key.bytes, out),
                Some(entry) if ValueWriter::is_large(entry.value) => {
                    let mut piece = ValueWriter::begin(key.bytes, out);
                    while means.writer.go_on(&entry, &mut piece, means.room, out)? {
                        means.room.check(out.len() - start)?;
                    }
                }
                Some(entry) => means.writer.whole(&entry, means.room, out)?,
            }
        }
        *means.kept = KeptCommands::default();
        Ok(false)
    }

    /// Whether the keys that have changed, each with its database, go at once.
    fn is_last_round<'k>(&self, keys: impl Iterator<Item = (usize, Key<'k>)>, keyspace: &Keyspace) -> bool {
        let mut bytes = 0;
        let is_little = |(index, (db, key)): (usize, (usize, Key<'_>))| {
            let is_large = || keyspace.entry_as_it_is(db, key).is_some_and(|entry| ValueWriter::is_large(entry.value));
            bytes += COMMAND_BYTES + stored_bytes(keyspace, db, key).max(key.bytes.len());
            bytes <= LAST_ROUND_BYTES && (self.round > FREE_ROUNDS || index < LAST_ROUND_KEYS && !is_large())
        };
        self.round > ROUNDS_MAX || keys.enumerate().all(is_little)
    }
}

impl Large {
    /// Sends what has changed since the last step, and the next piece.
    fn advance(&mut self, slot: Slot, means: &mut Means<'_>) -> Result<Progress, NoRoom> {
        let is_followed = followed::contains(means.keyspace, self.db, &self.key);
        let changes = match is_followed {
            true => followed::take(means.keyspace, self.db, &self.key),
            false => (!means.keyspace.is_touched(self.db, &self.key)).then(Changes::default),
        };
        let entry = means.keyspace.entry_as_it_is(self.db, Key { bytes: &self.key, slot });
        let (Some(entry), Some(changes)) = (entry, changes) else { return Ok(Progress::Broken) };
        let backlog = means.kept.of(self.db, &self.key);
        let has_copy = matches!(entry.value, Value::Object(Object::Stream(_) | Object::Module(_)));
        if is_followed && has_copy && backlog.is_none() {
            return Ok(Progress::Broken);
        }
        let out = means.out.in_database(self.db);
        self.send_changes(&entry, changes, means.writer, means.room, out)?;
        if !self.is_sent {
            self.is_sent = !means.writer.go_on(&entry, &mut self.piece, means.room, out)?;
        }
        while self.piece.unsent(entry.value) >= self.unsent.max(1) {
            means.room.check(out.len())?;
            self.is_sent |= !means.writer.go_on(&entry, &mut self.piece, means.room, out)?;
        }
        self.unsent = self.piece.unsent(entry.value);
        let is_behind = !self.is_sent || backlog.is_some_and(|backlog| backlog.send(out));
        Ok(if is_behind { Progress::Behind } else { Progress::Level })
    }

    fn send_changes(
        &mut self,
        entry: &SnapshotEntry<'_>,
        changes: Changes,
        writer: &mut ValueWriter,
        room: CopyRoom<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), NoRoom> {
        if changes.is_empty() {
            return Ok(());
        }
        changes.ranges_before(self.piece.sent()).try_for_each(|range| ValueWriter::range(entry, range, room, out))?;
        changes.of_list.iter().for_each(|change| ValueWriter::list_change(entry.key, change, &mut self.piece, out));
        writer.elements(entry, &Vec::from_iter(changes.elements), room, out)?;
        // Any change may have emptied the value on the other node for a moment, which removes its expiry.
        if self.is_sent {
            ValueWriter::expiry(entry, out);
        }
        Ok(())
    }
}

fn is_filter(value: Value<'_>) -> bool {
    matches!(value, Value::Object(Object::Module(ModuleValue::Bloom(_) | ModuleValue::Cuckoo(_))))
}

#[cfg(test)]
mod tests;
