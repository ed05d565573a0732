//! Large values that are sent to another node in pieces while they change: which of their elements have changed since.
//!
//! The sender *follows* a key from its first piece on. Changed fields, members and ranges of a string are noted, and
//! are sent again in any order. The changes of a list are noted in order, because what was sent is its beginning.
//! Any other change *breaks* the value, which must be sent anew then. Of a stream or a module's value, only its expiry
//! and its replacement are noted here, and the journal keeps its commands.

use std::collections::BTreeMap;
use std::ops::Range;

use super::list::{End, Side};
use super::modules::ModuleValue;
use super::modules::time_series::TimeSeries;
use super::recorder::Recorder;
use super::{Key, Keyspace, Object, Value};
use crate::base::account::{Account, CopyCost};
use crate::base::hash::{HashMap, HashSet};
use crate::base::shared_number::SharedNumber;

/// About what one note takes beside the bytes of its elements.
const NOTE_BYTES: usize = 64;

/// The followed keys.
#[derive(Default)]
pub(super) struct Followed {
    by_database: BTreeMap<usize, HashMap<Box<[u8]>, Changes>>,
    /// About the memory of all their notes.
    noted_bytes: SharedNumber,
}

/// What must be sent again of one value.
#[derive(Default)]
pub struct Changes {
    pub elements: HashSet<Box<[u8]>>,
    /// Elements that were appended to a list are left out, because its sender comes to them anyway.
    pub of_list: Vec<ListChange>,
    /// The overwritten ranges of a string: the end of each, by its start. None touches another. Appended bytes may be
    /// missing.
    ranges: BTreeMap<usize, usize>,
    /// The expiry has changed.
    pub expiry: bool,
    pub(super) is_broken: bool,
    noted: NotedBytes,
}

/// What the notes of one value add to the sum of all values, until they are dropped.
#[derive(Default)]
struct NotedBytes {
    own: u64,
    sum: Option<SharedNumber>,
}

impl NotedBytes {
    fn add_note(&mut self, elements_bytes: usize) {
        let bytes = (NOTE_BYTES + elements_bytes) as u64;
        self.own += bytes;
        self.sum.iter().for_each(|sum| sum.set(sum.get() + bytes));
    }
}

impl Drop for NotedBytes {
    fn drop(&mut self) {
        self.sum.iter().for_each(|sum| sum.set(sum.get() - self.own));
    }
}

/// What has happened to a list. Indexes are those from before the change.
pub enum ListChange {
    /// These were put before the first, one after the other.
    Pushed(Vec<Box<[u8]>>),
    /// So many were taken from the beginning.
    Popped(usize),
    /// Elements were taken from the end, and so many have stayed.
    Cut(usize),
    /// The element at `index` was overwritten.
    Set { index: usize, element: Box<[u8]> },
    /// An element was put beside the first one that equals `pivot`, which is at `index`.
    Inserted { index: usize, pivot: Box<[u8]>, side: Side, element: Box<[u8]> },
    /// The equal elements at `indexes` were removed. No other equal one was nearer to that end.
    Removed { indexes: Vec<usize>, element: Box<[u8]>, nearest: End },
}

impl Changes {
    fn counted_in(sum: &SharedNumber) -> Changes {
        Changes { noted: NotedBytes { own: 0, sum: Some(sum.clone()) }, ..Changes::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.elements.is_empty() && self.of_list.is_empty() && self.ranges.is_empty() && !self.expiry
    }

    /// The overwritten ranges of a string, as far as they lie before `limit`.
    pub fn ranges_before(&self, limit: usize) -> impl Iterator<Item = Range<usize>> {
        self.ranges.range(..limit).map(move |(start, end)| *start..limit.min(*end))
    }

    pub(super) fn note_element(&mut self, name: Vec<u8>) {
        let name_bytes = name.len();
        if self.elements.insert(name.into()) {
            self.noted.add_note(name_bytes);
        }
    }

    pub(super) fn note_of_list(&mut self, change: ListChange) {
        self.noted.add_note(match &change {
            ListChange::Pushed(elements) => elements.iter().map(|element| element.len()).sum(),
            ListChange::Popped(_) | ListChange::Cut(_) => 0,
            ListChange::Set { element, .. } => element.len(),
            ListChange::Inserted { pivot, element, .. } => pivot.len() + element.len(),
            ListChange::Removed { indexes, element, .. } => size_of_val(&indexes[..]) + element.len(),
        });
        match (self.of_list.last_mut(), change) {
            (Some(ListChange::Pushed(earlier)), ListChange::Pushed(elements)) => earlier.extend(elements),
            (_, change) => self.of_list.push(change),
        }
    }

    pub(super) fn note_overwritten(&mut self, mut range: Range<usize>) {
        let _scope = Account::Work.enter();
        // Such a change may also shorten the string.
        self.is_broken |= range.end == usize::MAX;
        let ranges_count = self.ranges.len();
        while let Some((&start, &end)) = self.ranges.range(..=range.end).next_back()
            && end >= range.start
        {
            self.ranges.remove(&start);
            range = range.start.min(start)..range.end.max(end);
        }
        self.ranges.insert(range.start, range.end);
        if self.ranges.len() > ranges_count {
            self.noted.add_note(0);
        }
    }
}

impl Followed {
    pub fn of(&mut self, db: usize, key: &[u8]) -> Option<&mut Changes> {
        self.by_database.get_mut(&db)?.get_mut(key)
    }

    pub fn note_replaced(&mut self, db: usize, key: &[u8]) {
        self.of(db, key).into_iter().for_each(|changes| changes.is_broken = true);
    }
}

/// Whether this value can be followed.
pub fn is_possible(value: Value<'_>) -> bool {
    // A rule changes keys that its command does not name.
    !value.collection::<TimeSeries>().is_ok_and(|series| series.linked_keys().next().is_some())
}

/// About the most that one write allocates because this value has a [`copy`]. One item of a filter or one path of a
/// document can reach all parts.
pub fn copied_bytes_max(value: Value<'_>) -> usize {
    match value {
        Value::Object(Object::Module(ModuleValue::Array(_) | ModuleValue::TimeSeries(_))) => 0,
        Value::Object(Object::Module(value)) => value.memory_bytes().min(value.stored_bytes()),
        _ => 0,
    }
}

/// As [`Keyspace::share_value`], for the slot that is on its way. The parts that only the copy has do not count against
/// `maxmemory` until [`dispose_copy`] gets the cost.
pub fn copy(keyspace: &mut Keyspace, db: usize, key: Key<'_>) -> (Option<Object>, CopyCost) {
    let costs = keyspace.touched.as_ref().map(|touched| touched.copies.clone()).unwrap_or_default();
    costs.count(super::garbage::stored_bytes(keyspace, db, key) as u64, || keyspace.share_value(db, key))
}

/// Frees the copy from which a value was sent. It may be all that is left of a stream.
pub fn dispose_copy(keyspace: &mut Keyspace, copy: Option<Object>, cost: CopyCost) {
    cost.close();
    if let Some(mut stream @ Object::Stream(_)) = copy {
        keyspace.garbage.dispose_content(&mut stream);
    }
}

/// Follows a key until [`end`], or until the walk through its slot ends.
///
/// # Panics
/// An undo log is open.
pub fn begin(keyspace: &mut Keyspace, db: usize, key: &[u8]) {
    let recorder = keyspace.recorder.get_or_insert_with(|| Recorder::Followed(Box::default()));
    let Recorder::Followed(all) = recorder else { panic!("no walk goes on during an attempt") };
    all.by_database.entry(db).or_default().insert(key.into(), Changes::counted_in(&all.noted_bytes));
}

/// Stops following a key.
pub fn end(keyspace: &mut Keyspace, db: usize, key: &[u8]) {
    if let Some(Recorder::Followed(all)) = &mut keyspace.recorder {
        all.by_database.entry(db).or_default().remove(key);
    }
}

/// Whether a key is followed.
pub fn contains(keyspace: &Keyspace, db: usize, key: &[u8]) -> bool {
    let Some(Recorder::Followed(all)) = &keyspace.recorder else { return false };
    all.by_database.get(&db).is_some_and(|keys| keys.contains_key(key))
}

/// The changes of a key since the last call. `None` if it is not followed, or is broken.
pub fn take(keyspace: &mut Keyspace, db: usize, key: &[u8]) -> Option<Changes> {
    let Some(Recorder::Followed(all)) = &mut keyspace.recorder else { return None };
    let next = Changes::counted_in(&all.noted_bytes);
    all.of(db, key).filter(|changes| !changes.is_broken).map(|changes| std::mem::replace(changes, next))
}

/// About the memory of all changes that have not been taken.
pub fn noted_bytes(keyspace: &Keyspace) -> u64 {
    if let Some(Recorder::Followed(all)) = &keyspace.recorder { all.noted_bytes.get() } else { 0 }
}
