//! The search indexes of a keyspace, and its hashes and JSON documents as these see them. Only database 0 is indexed.

use super::hash::{Hash, LiveHash};
use super::modules::Field;
use super::modules::json::path::{Budget, Path};
use super::modules::json::{self, Json, Step, Text};
use super::scan::scan_table;
use super::table::KeyHash;
use super::{Digits, Keyspace};
use crate::base::clock::UnixMillis;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::search::catalog::{PeerField, read_peer_dictionaries, read_peer_record};
use crate::search::document::{Composite, Document, Documents, Item, KeyType};
use crate::search::index::Indexes;

/// The keys that one step of a walk visits, about.
const WALKED_KEYS: usize = 16;

/// The indexes of a keyspace, if it has ever had one.
pub fn indexes(keyspace: &Keyspace) -> Option<&Indexes> {
    keyspace.attention.indexes.as_deref()
}

/// Lets `work` use the indexes of a keyspace together with its keys. Keys that it has borrowed are not among these.
pub fn with_indexes<R>(keyspace: &mut Keyspace, work: impl FnOnce(&mut Indexes, &dyn Documents) -> R) -> R {
    let mut indexes = keyspace.attention.indexes.take().unwrap_or_default();
    let result = work(&mut indexes, &Keys(keyspace));
    keyspace.attention.set_indexes(indexes);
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

/// Whether each write must be followed by [`slows_writer`].
#[inline]
pub fn is_behind(keyspace: &Keyspace) -> bool {
    indexes(keyspace).is_some_and(Indexes::is_behind)
}

/// Whether the request that has just run has added to the work of indexes that are behind.
#[inline]
pub fn slows_writer(keyspace: &mut Keyspace) -> bool {
    keyspace.attention.indexes.as_mut().is_some_and(|indexes| indexes.take_is_outrun())
}

/// Takes a key that has just been evicted out of the indexes.
pub fn remove_evicted(keyspace: &mut Keyspace, db: usize, key: &[u8]) {
    if db == 0 && indexes(keyspace).is_some_and(|indexes| !indexes.is_empty()) {
        with_indexes(keyspace, |indexes, documents| indexes.evict(key, key_slot(key), documents));
    }
}

/// Tells the indexes that a slot has lost or got its keys as a whole.
pub(super) fn note_replaced_slot(keyspace: &mut Keyspace, db: usize, slot: Slot) {
    if let Some(indexes) = keyspace.attention.indexes.as_mut().filter(|_| db == 0) {
        indexes.remove_slot(slot);
        if keyspace.databases[0].table(slot.index()).is_some_and(|table| !table.is_empty()) {
            indexes.add_slots(&SlotSet::from_iter([slot]));
        }
    }
}

/// Whether a text is a JSON path.
pub fn is_json_path(text: &[u8]) -> bool {
    Path::parse(text).is_ok()
}

struct Keys<'a>(&'a Keyspace);

impl Documents for Keys<'_> {
    fn read(&self, key: &[u8], slot: Slot, key_type: KeyType, visit: &mut dyn FnMut(&dyn Document)) {
        let Keyspace { databases, hasher, packing, .. } = self.0;
        let entry =
            databases[0].table(slot.index()).and_then(|table| Some(table.entry(table.find(hasher.hash(key), key)?)));
        let Some(entry) = entry else { return };
        let expiry = entry.expiry().map(UnixMillis);
        if expiry.is_some_and(|expiry| expiry < self.now()) {
            return;
        }
        packing.unpacker.with_value(entry, |value| match key_type {
            KeyType::Hash if let Ok(hash) = value.collection::<Hash>() => {
                let fields = LiveHash::new(hash, self.now());
                // A hash whose last field has expired does not exist any more.
                if !hash.has_expiries() || fields.count() > 0 {
                    visit(&HashDocument { hash, fields, expiry, now: self.now() });
                }
            }
            KeyType::Json if let Ok(document) = value.collection::<json::Document>() => {
                visit(&JsonDocument { root: document.view(), expiry })
            }
            _ => {}
        });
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
        let of_fields = match self.hash.earliest_expiry() {
            Some(earliest) if earliest < self.now => {
                self.hash.expiries().map(|(_, expiry)| expiry).filter(|expiry| *expiry >= self.now).min()
            }
            earliest => earliest,
        };
        self.expiry.into_iter().chain(of_fields).min()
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
