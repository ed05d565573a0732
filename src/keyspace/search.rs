//! Tells search of the changes of a keyspace, and shows it hashes and JSON documents. Only database 0 is indexed.

use super::attention::Attention;
use super::entry::{EntryBox, EntryRef};
use super::hash::{Hash, LiveHash};
use super::modules::json::path::{Budget, Path};
use super::modules::json::{self, Json, Step, Text};
use super::modules::{Field, ModuleKind};
use super::packing::Packing;
use super::scan::scan_table;
use super::table::{EntryPlace, SlotTable};
use super::{Digits, Key, Keyspace, Object, Value, ValueKind};
use crate::base::account::Account;
use crate::base::clock::UnixMillis;
use crate::base::sharing::Share;
use crate::base::slot::{Slot, SlotSet};
use crate::search::catalog::{PeerField, Pressure, read_peer_dictionaries, read_peer_record};
use crate::search::delta::{Delta, IndexTag};
use crate::search::document::{Composite, Document, Documents, Item, KeyType, SavedValue};
use crate::search::index::Moment;
use crate::search::scan::Holdings;

/// The keys that one step of a walk visits, about.
const WALKED_KEYS: usize = 16;
/// A larger document is not copied for a view, but shares its parts.
const COPIED_BYTES_MAX: usize = 64 << 10;
/// The elements by which the size of a document is judged, and the small blocks that one step frees of it.
const SIZE_SAMPLES: usize = 8;
const FREED_PER_STEP: usize = 256;

/// The delta of a keyspace, if the node has ever had an index.
#[inline]
pub fn delta(keyspace: &Keyspace) -> Option<&Delta> {
    keyspace.attention.delta.as_deref()
}

/// Like [`delta`], for a change that leaves its definitions as they are.
#[inline]
pub fn delta_mut(keyspace: &mut Keyspace) -> Option<&mut Delta> {
    keyspace.attention.delta.as_deref_mut()
}

/// Lets `work` use the delta of a keyspace together with its keys. Keys that it has borrowed are not among these.
pub fn with_delta<R>(keyspace: &mut Keyspace, work: impl FnOnce(&mut Delta, &dyn Documents) -> R) -> R {
    let mut delta = keyspace.attention.delta.take().unwrap_or_default();
    let result = work(&mut delta, &Keys(keyspace));
    keyspace.attention.set_delta(delta);
    result
}

/// The records in which Redis keeps the definitions of search.
#[derive(Clone, Copy)]
pub enum PeerRecord {
    Indexes,
    Dictionaries,
}

/// Turns the fields of such a record, with the contents of its blobs, into an encoded update of the catalog. `None` if a
/// node cannot read the record.
pub fn read_peer_definitions(
    record: PeerRecord,
    version: u16,
    fields: &[Field],
    mut blobs: impl Iterator<Item = Vec<u8>>,
) -> Option<Vec<u8>> {
    let with_content = |field: &Field| match *field {
        Field::Unsigned(number) => Some(PeerField::Number(number)),
        Field::Double(number) => Some(PeerField::Float(number)),
        Field::Blob(_) => blobs.next().map(PeerField::Bytes),
    };
    let fields: Vec<PeerField> = fields.iter().map(with_content).collect::<Option<_>>()?;
    match record {
        PeerRecord::Indexes => read_peer_record(version, &fields),
        PeerRecord::Dictionaries => read_peer_dictionaries(version, &fields),
    }
}

/// Whether each write must be followed by [`outrun_index`].
#[inline]
pub fn is_behind(keyspace: &Keyspace) -> bool {
    delta(keyspace).is_some_and(Delta::is_behind)
}

/// Whether the writers of an index must wait until it has caught up a little.
pub fn is_far_behind(keyspace: &Keyspace, index: IndexTag) -> bool {
    delta(keyspace).is_some_and(|delta| delta.pressure_of(index) == Pressure::FarBehind)
}

/// The index to whose work the request that has just run has added, although it is behind.
#[inline]
pub fn outrun_index(keyspace: &mut Keyspace) -> Option<IndexTag> {
    delta_mut(keyspace)?.take_outrun()
}

/// Notes that a key has just been evicted.
pub fn note_eviction(keyspace: &mut Keyspace, db: usize, key: &[u8]) {
    wanting(&mut keyspace.attention, db, key).into_iter().for_each(|delta| delta.note_eviction(key));
}

/// Notes that an entry in its table is about to change.
#[cold]
pub(super) fn before_change(keyspace: &mut Keyspace, db: usize, slot: Slot, place: EntryPlace) {
    let Keyspace { attention, databases, packing, .. } = keyspace;
    if let Some(table) = databases[db].table_mut(slot.index()).filter(|_| attention.delta.is_some()) {
        table.with_entry(place, |entry| before_removal(attention, packing, db, slot, entry));
    }
}

/// The same for an entry that has just left its table.
#[cold]
pub(super) fn before_removal(
    attention: &mut Attention,
    packing: &Packing,
    db: usize,
    slot: Slot,
    entry: &mut EntryBox,
) {
    if is_document(entry.borrow())
        && let Some(delta) = wanting(attention, db, entry.borrow().key())
        && delta.before_change(entry.borrow().key(), slot)
    {
        let _scope = Account::Work.enter();
        let value = Saved::of(entry, packing);
        delta.save(entry.borrow().key(), slot, Box::new(value));
    }
}

/// Notes that a key has changed in any way.
#[cold]
pub(super) fn after_change(keyspace: &mut Keyspace, db: usize, key: Key<'_>) {
    if db == 0
        && delta(keyspace).is_some_and(|delta| delta.lacks_change(key.bytes))
        && Keys(keyspace).entry(key.bytes, key.slot).is_some_and(is_document)
    {
        delta_mut(keyspace).into_iter().for_each(|delta| delta.after_change(key.bytes, key.slot));
    }
}

/// Notes that a key is about to get an earlier value back, which may be a document.
pub(super) fn note_undo(keyspace: &mut Keyspace, db: usize, key: Key<'_>) {
    wanting(&mut keyspace.attention, db, key.bytes)
        .into_iter()
        .for_each(|delta| delta.after_change(key.bytes, key.slot));
}

/// Notes that a slot has lost this table.
pub(super) fn note_dropped_slot(keyspace: &mut Keyspace, db: usize, slot: Slot, table: &SlotTable) {
    if let Some(delta) = delta_mut(keyspace).filter(|_| db == 0 && !table.is_empty()) {
        delta.drop_slots(&SlotSet::from_iter([slot]));
    }
}

/// Notes that database 0 is about to lose its keys, and perhaps to get those of another one.
pub(super) fn before_replacement(keyspace: &mut Keyspace, other_db: Option<usize>) {
    let Keyspace { attention, databases, .. } = keyspace;
    let Some(delta) = attention.delta.as_mut().filter(|delta| !delta.is_unused()) else { return };
    let used_slots = |db: usize| -> SlotSet {
        Slot::all().filter(|slot| databases[db].table(slot.index()).is_some_and(|table| !table.is_empty())).collect()
    };
    delta.drop_slots(&used_slots(0));
    other_db.into_iter().for_each(|db| delta.add_slots(&used_slots(db)));
}

fn wanting<'a>(attention: &'a mut Attention, db: usize, key: &[u8]) -> Option<&'a mut Delta> {
    attention.delta.as_deref_mut().filter(|delta| db == 0 && delta.wants(key))
}

fn is_document(entry: EntryRef<'_>) -> bool {
    matches!(entry.value_kind(), ValueKind::Hash | ValueKind::Module(ModuleKind::Json))
}

/// Whether a text is a JSON path.
pub fn is_json_path(text: &[u8]) -> bool {
    Path::parse(text).is_ok()
}

/// The keys of a core, and those that it has borrowed.
pub struct HeldKeys<'a> {
    pub keyspace: &'a Keyspace,
    /// Whether the keys of a slot are among them.
    pub has_slot: &'a dyn Fn(Slot) -> bool,
}

impl Holdings for HeldKeys<'_> {
    fn has(&self, slot: Slot) -> bool {
        (self.has_slot)(slot)
    }

    fn read_at(&self, moment: &Moment, key: &[u8], slot: Slot, visit: &mut dyn FnMut(&dyn Document, bool)) -> bool {
        let holder = self.keyspace.holder(slot);
        delta(holder).is_some_and(|delta| delta.read_at(moment, (key, slot), &Keys(holder), visit))
    }
}

/// A document as it was before a change.
#[derive(Debug)]
struct Saved {
    object: Object,
    expiry: Option<UnixMillis>,
    bytes: usize,
    is_shared: bool,
}

impl Saved {
    fn of(entry: &mut EntryBox, packing: &Packing) -> Saved {
        let shared =
            entry.object_mut().filter(|object| object.memory_bytes(SIZE_SAMPLES) > COPIED_BYTES_MAX).map(Share::share);
        let is_shared = shared.is_some();
        let object = shared.unwrap_or_else(|| {
            packing.unpacker.with_value(entry.borrow(), |value| match value {
                Value::Object(object) => object.clone(),
                Value::String(_) => unreachable!("a string is no document"),
            })
        });
        Saved {
            bytes: object.memory_bytes(SIZE_SAMPLES),
            object,
            expiry: entry.borrow().expiry().map(UnixMillis),
            is_shared,
        }
    }
}

impl SavedValue for Saved {
    fn read(&self, key_type: KeyType, time: UnixMillis, visit: &mut dyn FnMut(&dyn Document)) {
        read_value(Value::Object(&self.object), self.expiry, key_type, time, visit);
    }

    fn memory_bytes(&self) -> usize {
        self.bytes
    }

    fn is_shared(&self) -> bool {
        self.is_shared
    }

    fn free_some(&mut self) -> bool {
        !self.object.dismantle(&mut { FREED_PER_STEP })
    }
}

fn read_value(
    value: Value<'_>,
    expiry: Option<UnixMillis>,
    key_type: KeyType,
    now: UnixMillis,
    visit: &mut dyn FnMut(&dyn Document),
) {
    match key_type {
        KeyType::Hash if let Ok(hash) = value.collection::<Hash>() => {
            let fields = LiveHash::new(hash, now);
            // A hash whose last field has expired does not exist any more.
            if !hash.has_expiries() || fields.count() > 0 {
                visit(&HashDocument { hash, fields, expiry, now });
            }
        }
        KeyType::Json if let Ok(document) = value.collection::<json::Document>() => {
            visit(&JsonDocument { root: document.view(), expiry })
        }
        _ => {}
    }
}

struct Keys<'a>(&'a Keyspace);

impl<'a> Keys<'a> {
    fn entry(&self, key: &[u8], slot: Slot) -> Option<EntryRef<'a>> {
        self.0.own_entry(0, Key { bytes: key, slot })
    }
}

impl Documents for Keys<'_> {
    fn read(&self, key: &[u8], slot: Slot, key_type: KeyType, time: UnixMillis, visit: &mut dyn FnMut(&dyn Document)) {
        let Some(entry) = self.entry(key, slot).filter(|entry| is_document(*entry)) else { return };
        let expiry = entry.expiry().map(UnixMillis);
        self.0.packing.unpacker.with_value(entry, |value| read_value(value, expiry, key_type, time, visit));
    }

    fn walk(&self, slot: Slot, place: u64, visit: &mut dyn FnMut(&[u8])) -> Option<u64> {
        let table = self.0.databases[0].table(slot.index()).filter(|table| !table.is_empty())?;
        scan_table(table, place, WALKED_KEYS, &self.0.hasher, &mut |entry| visit(entry.key()))
    }

    fn now(&self) -> UnixMillis {
        self.0.expiry_time
    }
}

struct HashDocument<'a> {
    hash: &'a Hash,
    fields: LiveHash<'a>,
    expiry: Option<UnixMillis>,
    now: UnixMillis,
}

impl Document for HashDocument<'_> {
    fn expiry(&self) -> Option<UnixMillis> {
        self.expiry
    }

    fn field_expiry(&self) -> Option<UnixMillis> {
        match self.hash.earliest_expiry() {
            Some(earliest) if earliest < self.now => {
                self.hash.expiries().map(|(_, expiry)| expiry).filter(|expiry| *expiry >= self.now).min()
            }
            earliest => earliest,
        }
    }

    fn select(&self, path: &[u8], visit: &mut dyn FnMut(Item<'_>)) {
        if let Some(value) = self.fields.get(path) {
            visit(Item::Text(value.as_bytes(&mut Digits::new())));
        }
    }

    fn for_each_field(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        for (name, value) in self.fields.iter() {
            visit(name.as_bytes(&mut Digits::new()), value.as_bytes(&mut Digits::new()));
        }
    }

    fn write_json(&self, _: &[u8], _: &mut Vec<u8>) {}
}

struct JsonDocument<'a> {
    root: Json<'a>,
    expiry: Option<UnixMillis>,
}

impl<'a> JsonDocument<'a> {
    /// A path that is invalid, or takes more work than a command may, selects nothing.
    fn for_each_selected(&self, path: &[u8], visit: &mut dyn FnMut(Json<'a>)) {
        let is_plain =
            |name: &[u8]| !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
        match (path, self.root) {
            ([], _) => {}
            (b"$", root) => visit(root),
            ([b'$', b'.', name @ ..], root @ Json::Object(_)) if is_plain(name) => {
                root.child(Step::Name(Text(name))).into_iter().for_each(visit)
            }
            (_, root) => {
                let mut budget = Budget::BASE;
                budget.allow_for(root);
                Path::parse(path)
                    .ok()
                    .and_then(|path| path.values(root, &mut budget).ok())
                    .into_iter()
                    .flatten()
                    .for_each(visit);
            }
        }
    }
}

impl Document for JsonDocument<'_> {
    fn expiry(&self) -> Option<UnixMillis> {
        self.expiry
    }

    fn select(&self, path: &[u8], visit: &mut dyn FnMut(Item<'_>)) {
        self.for_each_selected(path, &mut |value| visit_item(value, visit));
    }

    fn for_each_field(&self, _: &mut dyn FnMut(&[u8], &[u8])) {}

    fn write_json(&self, path: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        self.for_each_selected(path, &mut |value| {
            out.extend((out.len() > start).then_some(b','));
            value.write(out);
        });
    }
}

impl Composite for Json<'_> {
    fn for_each(&self, visit: &mut dyn FnMut(Item<'_>)) {
        self.children().for_each(|(_, child)| visit_item(child, visit));
    }

    fn to_json(&self) -> Vec<u8> {
        self.to_text()
    }
}

fn visit_item(value: Json<'_>, visit: &mut dyn FnMut(Item<'_>)) {
    match value {
        Json::Null => visit(Item::Null),
        Json::Bool(flag) => visit(Item::Bool(flag)),
        Json::Integer(text) | Json::Float(text) => visit(Item::Number(text)),
        Json::String(text) => visit(Item::Text(&text.unescaped())),
        Json::Array(_) => visit(Item::Array(&value)),
        Json::Object(_) => visit(Item::Object(&value)),
    }
}
