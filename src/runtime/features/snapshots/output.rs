//! What the walk of a snapshot hands out, as bytes of the file.
//!
//! [`Recorder`] is the keyspace's sink. It encodes what it is handed at once, so that nothing is held but bytes. In the
//! file, the parts of an entry must follow each other. So while an entry is open, those that writes hand out wait behind it.

use crate::base::assertions::test_assert;
use crate::keyspace::{OldPages, SnapshotEntry, SnapshotSink, StoredAccess, Value};
use crate::persistence::rdb::{Encoder, Parts, StringParts, file};
use crate::persistence::snapshots::cut::{CutPlan, KeptAccess};
use crate::runtime::process::allocator::Uncounted;

/// The most encoded bytes that are sent off together, but for the rest of an entry or a part.
pub const CHUNK_BYTES: usize = 256 << 10;

/// Bytes of the file that belong together.
#[derive(Default)]
pub struct Piece {
    pub bytes: Uncounted,
    /// How many entries begin here.
    pub keys: u64,
    /// It ends within an entry.
    pub is_open: bool,
    /// The database that is selected at the end of `bytes`.
    db: Option<usize>,
}

/// Pieces that follow each other in the file. No piece is ever copied.
#[derive(Default)]
struct Pieces {
    full: Vec<Piece>,
    /// The memory of those.
    full_bytes: usize,
    last: Piece,
}

/// What has been encoded and not sent off.
#[derive(Default)]
pub struct Output {
    ready: Pieces,
    /// What waits for the end of the open entry.
    behind: Pieces,
    /// How many entries have been begun.
    keys: u64,
}

/// The keyspace's sink.
pub struct Recorder {
    pub output: Output,
    encoder: Encoder,
    access: KeptAccess,
    open: Option<OpenEntry>,
}

/// Where the open entry stands.
enum OpenEntry {
    Collection(Parts),
    String(StringParts),
}

impl Pieces {
    /// Ends the last piece. The next one is written to `buffer`.
    fn cut(&mut self, buffer: Uncounted) {
        let is_open = self.last.is_open;
        // Between entries the pieces of other cores may come, and select other databases.
        let next = Piece { bytes: buffer, keys: 0, is_open, db: self.last.db.filter(|_| is_open) };
        let last = std::mem::replace(&mut self.last, next);
        if !last.bytes.is_empty() {
            self.full_bytes += last.bytes.capacity();
            self.full.push(last);
        }
    }

    /// Appends to the last piece, or to a new one if that is full. Returns how many bytes that made.
    fn write(&mut self, write: impl FnOnce(&mut Piece)) -> usize {
        if self.last.bytes.len() >= CHUNK_BYTES {
            self.cut(new_buffer(CHUNK_BYTES));
        }
        let before = self.last.bytes.len();
        write(&mut self.last);
        self.last.bytes.len() - before
    }

    /// Appends other pieces. Both must end between entries.
    fn append(&mut self, other: Pieces) {
        if other.full.is_empty() && other.last.bytes.is_empty() {
            return;
        }
        self.cut(Uncounted::default());
        self.full.extend(other.full);
        self.full_bytes += other.full_bytes;
        self.last = other.last;
    }

    fn memory_bytes(&self) -> usize {
        self.full_bytes + self.last.bytes.capacity()
    }
}

impl Piece {
    /// An entry of this database begins.
    fn begin_entry(&mut self, db: usize) {
        self.keys += 1;
        if self.db.replace(db) != Some(db) {
            self.bytes.change(|bytes| file::select_database(db, bytes));
        }
    }
}

impl Output {
    /// How many entries have been begun.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Whether there is anything to send off.
    pub fn has_any(&self) -> bool {
        !self.ready.full.is_empty() || !self.ready.last.bytes.is_empty()
    }

    /// Whether there is enough for a chunk of this size.
    #[inline]
    pub fn has_enough(&self, chunk_bytes: usize) -> bool {
        !self.ready.full.is_empty() || self.ready.last.bytes.len() >= chunk_bytes
    }

    /// Takes what can be sent off, in order. What follows is written to `buffer`.
    pub fn take(&mut self, buffer: Uncounted) -> Vec<Piece> {
        self.ready.cut(buffer);
        self.ready.full_bytes = 0;
        std::mem::take(&mut self.ready.full)
    }

    /// Where the next complete entry goes.
    fn for_whole(&mut self) -> &mut Pieces {
        if self.ready.last.is_open { &mut self.behind } else { &mut self.ready }
    }

    /// The memory of what waits for the end of the open entry.
    pub fn behind_bytes(&self) -> usize {
        self.behind.memory_bytes()
    }

    /// The open entry is complete.
    fn close(&mut self) {
        self.ready.last.is_open = false;
        if self.ready.last.keys == 0 {
            // It has begun in an earlier piece. The chunks of all other cores wait for one that ends between entries.
            self.ready.cut(Uncounted::default());
        }
        self.ready.append(std::mem::take(&mut self.behind));
    }
}

impl Recorder {
    pub fn new(plan: &CutPlan) -> Recorder {
        let encoder = Encoder::new(plan.compress).with_dialect(plan.dialect);
        Recorder { output: Output::default(), encoder, access: plan.access, open: None }
    }

    fn access(&self, entry: &SnapshotEntry<'_>) -> StoredAccess {
        match self.access {
            KeptAccess::Nothing => StoredAccess::Unknown,
            KeptAccess::Idle => StoredAccess::Idle { seconds: entry.idle_seconds },
            KeptAccess::Frequency => StoredAccess::Frequency(entry.frequency),
        }
    }
}

impl SnapshotSink for Recorder {
    fn entry(&mut self, entry: &SnapshotEntry<'_>) -> usize {
        let access = self.access(entry);
        let output = &mut self.output;
        output.keys += 1;
        output.for_whole().write(|piece| {
            piece.begin_entry(entry.db);
            piece.bytes.change(|bytes| self.encoder.entry(entry.key, entry.value, entry.expiry, access, bytes));
        })
    }

    fn is_large(&self, value: Value<'_>) -> bool {
        Encoder::is_large(value) || StringParts::bytes_of(value).is_some()
    }

    fn begin(&mut self, entry: &SnapshotEntry<'_>) {
        let (access, SnapshotEntry { key, value, expiry, .. }) = (self.access(entry), *entry);
        let Recorder { output, encoder, open, .. } = self;
        output.keys += 1;
        output.ready.write(|piece| {
            piece.begin_entry(entry.db);
            piece.is_open = true;
            *open = Some(piece.bytes.change(|bytes| {
                match StringParts::begin(encoder, key, value, expiry, access, bytes) {
                    Some(parts) => OpenEntry::String(parts),
                    None => OpenEntry::Collection(encoder.begin_large(key, value, expiry, access, bytes)),
                }
            }));
        });
    }

    fn part(&mut self, value: Value<'_>, pages: &OldPages, budget: usize) -> (usize, bool) {
        let Recorder { output, encoder, open: Some(open), .. } = self else { unreachable!("it has begun an entry") };
        let (mut extra_bytes, mut has_more) = (0, false);
        let made_bytes = output.ready.write(|piece| {
            (extra_bytes, has_more) = piece.bytes.change(|bytes| match open {
                OpenEntry::String(parts) => parts.go_on(encoder, value, pages, budget, bytes),
                OpenEntry::Collection(parts) => {
                    let has_more = encoder.go_on(value, parts, budget, bytes);
                    (parts.extra_work_bytes(), has_more)
                }
            });
        });
        if !has_more {
            test_assert!(made_bytes > 0, "an empty piece is not sent, so it cannot close an entry");
            output.close();
            self.open = None;
        }
        (made_bytes + extra_bytes, has_more)
    }

    fn held_bytes(&self) -> usize {
        self.output.behind_bytes()
    }
}

/// A buffer with room for a chunk: one that grows would end with twice as much.
pub fn new_buffer(chunk_bytes: usize) -> Uncounted {
    Vec::with_capacity(chunk_bytes + chunk_bytes / 4).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slot::key_slot;
    use crate::config::Config;
    use crate::keyspace::listpack::Element;
    use crate::keyspace::set::{Set, SetLimits};
    use crate::keyspace::{Object, StringValue};

    const SMALL: Value<'static> = Value::String(StringValue::Integer(7));

    fn entry<'a>(db: usize, key: &'a [u8], value: Value<'a>) -> SnapshotEntry<'a> {
        SnapshotEntry { db, slot: key_slot(key), key, value, expiry: None, idle_seconds: 0, frequency: 0 }
    }

    /// Larger than a chunk.
    fn large_set() -> Object {
        let mut set = Set::large();
        let limits = SetLimits { intset_entries: 0, listpack_entries: 0, listpack_value_bytes: 0 };
        (0..20_000).for_each(|number| _ = set.add(Element::Bytes(format!("member {number:09}").as_bytes()), limits));
        Object::Set(set)
    }

    /// The bytes of these entries. A database is selected before those that name one.
    fn encoded(entries: &[(Option<usize>, &[u8], Value<'_>)]) -> Vec<u8> {
        let (mut bytes, mut encoder, unknown) = (Vec::new(), Encoder::new(true), StoredAccess::Unknown);
        for (db, key, value) in entries {
            db.inspect(|db| file::select_database(*db, &mut bytes));
            match encoder.begin(key, *value, None, unknown, &mut bytes) {
                Some(mut parts) => assert!(!encoder.go_on(*value, &mut parts, usize::MAX, &mut bytes)),
                None => encoder.entry(key, *value, None, unknown, &mut bytes),
            }
        }
        bytes
    }

    #[test]
    fn other_cores_get_their_turn_between_two_large_entries() {
        let object = large_set();
        let large = Value::Object(&object);
        let mut recorder = Recorder::new(&CutPlan::of(&Config::default()));
        for key in [b"a", b"b"] {
            recorder.begin(&entry(0, key, large));
            while recorder.part(large, OldPages::NONE, 10_000).1 {}
        }
        let pieces = recorder.output.take(Uncounted::default());
        assert_eq!(pieces.iter().map(|piece| piece.is_open).collect::<Vec<_>>(), [true, false, true, false]);
    }

    #[test]
    fn the_parts_of_an_entry_stay_together_whatever_is_handed_out_meanwhile() {
        let object = large_set();
        let large = Value::Object(&object);
        let mut recorder = Recorder::new(&CutPlan::of(&Config::default()));
        let take = |recorder: &mut Recorder| recorder.output.take(Uncounted::default());
        recorder.entry(&entry(0, b"first", SMALL));
        recorder.begin(&entry(0, b"in turn", large));
        assert!(recorder.part(large, OldPages::NONE, 100).1);
        let mut pieces = take(&mut recorder);
        recorder.entry(&entry(3, b"meanwhile", SMALL));
        assert!(take(&mut recorder).is_empty() && recorder.held_bytes() > 0);
        assert!(!recorder.part(large, OldPages::NONE, usize::MAX).1);
        recorder.entry(&entry(2, b"last", SMALL));
        pieces.extend(take(&mut recorder));

        let shapes: Vec<_> = pieces.iter().map(|piece| (piece.keys, piece.is_open)).collect();
        assert_eq!(shapes, [(2, true), (0, false), (2, false)]);
        let expected = encoded(&[
            (Some(0), b"first", SMALL),
            (None, b"in turn", large),
            (Some(3), b"meanwhile", SMALL),
            (Some(2), b"last", SMALL),
        ]);
        assert!(pieces.iter().flat_map(|piece| piece.bytes.iter()).eq(&expected));
        assert_eq!((recorder.held_bytes(), recorder.output.keys()), (0, 4));
    }
}
