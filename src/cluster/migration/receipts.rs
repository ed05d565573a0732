//! What a primary has received from other shards, so that a source which returns with older data can delete its copies.
//!
//! Receipts are kept in memory only. So a node that answers with one still has the data that it got, or what clients
//! have made of them. After a restart of all nodes, as for a restore, there are none, and no key is deleted.
//!
//! ```text
//! CLUSTER SYNCSLOTS RELEASE term db key ...        the source deletes these keys, which MIGRATE has brought: +OK
//! CLUSTER SYNCSLOTS REVOKE slot ...                the source serves the released keys of these slots again: +OK
//! CLUSTER SYNCSLOTS RECEIPTS term shard slot ...   a new primary of that shard asks: a bulk string
//!
//! bulk string   2048 bytes: the bitmap of the slots that have come from the shard. Then the released keys of those slots
//! a key         2 bytes: database, 4 bytes: length, both big-endian. Then its name
//! ```
//!
//! A term is a random id for the time in which one process leads its shard without a break.

use std::collections::{BTreeMap, BTreeSet};

use super::ownership::SlotRoles;
use crate::base::hex::HexId;
use crate::base::slot::{SLOT_BITMAP_BYTES, Slot, SlotSet, key_slot};

/// The receipts of one primary.
#[derive(Debug, Default)]
pub struct Receipts {
    /// The slots that this node has got by a move and of which no key has left since, each with the shard that it came from.
    slots: BTreeMap<Slot, HexId>,
    /// The slots that are IMPORTING.
    open: BTreeMap<Slot, OpenSlot>,
}

#[derive(Debug, Default)]
struct OpenSlot {
    /// The source's shard. `None` until it has released a key.
    shard: Option<HexId>,
    /// The term that has asked last. A primary of another term has been replaced, and its successor keeps its keys.
    term: Option<HexId>,
    /// As the answer has them.
    keys: Vec<u8>,
}

impl Receipts {
    /// These slots have come as a whole from `shard`.
    pub fn note_slots(&mut self, slots: &SlotSet, shard: HexId) {
        self.slots.extend(slots.iter().map(|slot| (slot, shard)));
    }

    /// The primary of `shard` has released a key of a slot that is IMPORTING.
    pub fn note_key(&mut self, shard: HexId, term: HexId, db: u16, key: &[u8]) {
        let slot = key_slot(key);
        if self.accepts(slot, term) {
            let open = self.open.entry(slot).or_default();
            open.shard = Some(shard);
            write_key(&mut open.keys, usize::from(db), key);
        }
    }

    /// Whether the primary of `term` may speak for the source of `slot`: no other has asked for its receipts last.
    pub fn accepts(&self, slot: Slot, term: HexId) -> bool {
        self.open.get(&slot).and_then(|open| open.term).is_none_or(|asker| asker == term)
    }

    /// Drops the receipts for all keys of an IMPORTING slot, because its source may have newer values.
    pub fn revoke(&mut self, slot: Slot) {
        self.open.entry(slot).and_modify(|open| open.keys = Vec::new());
    }

    /// Drops the receipts for these keys of an IMPORTING slot.
    pub fn revoke_keys(&mut self, slot: Slot, db: u16, keys: &[Box<[u8]>]) {
        let Some(open) = self.open.get_mut(&slot) else { return };
        let revoked: BTreeSet<_> = keys.iter().map(|key| (usize::from(db), &**key)).collect();
        let before = std::mem::take(&mut open.keys);
        for (db, key) in released_keys(&before).filter(|released| !revoked.contains(released)) {
            write_key(&mut open.keys, db, key);
        }
    }

    /// MIGRATE has taken keys of a slot away. Its former source may have the only copy of any of them now.
    pub fn forget(&mut self, slot: Slot) {
        self.slots.remove(&slot);
        self.open.remove(&slot);
    }

    /// Follows the slots of this primary. A slot that has come key by key gets one receipt for all of its keys.
    pub fn review(&mut self, roles: &SlotRoles) {
        let closed = self.open.extract_if(.., |slot, _| !roles.importing.contains(*slot));
        self.slots.extend(closed.filter_map(|(slot, open)| Some((slot, open.shard?))));
        self.slots.retain(|slot, _| roles.own.contains(*slot) && !roles.migrating.contains(*slot));
    }

    /// The answer for a new primary of `shard`. `open` are the slots that it names and that are IMPORTING here.
    pub fn answer(&mut self, shard: HexId, term: HexId, open: &SlotSet) -> Vec<u8> {
        let slots: SlotSet = self.slots.iter().filter(|(_, from)| **from == shard).map(|(slot, _)| *slot).collect();
        let mut answer = slots.to_bytes().to_vec();
        for slot in open.iter() {
            let open = self.open.entry(slot).or_default();
            if open.shard.is_none_or(|source| source == shard) {
                open.term = Some(term);
                answer.extend_from_slice(&open.keys);
            }
        }
        answer
    }
}

/// Appends a released key as an answer has it.
fn write_key(into: &mut Vec<u8>, db: usize, key: &[u8]) {
    if let (Ok(db), Ok(length)) = (u16::try_from(db), u32::try_from(key.len())) {
        into.extend(db.to_be_bytes().iter().chain(&length.to_be_bytes()).chain(key));
    }
}

/// Splits an answer into the slots that have come to the other node, and its released keys. `None` if it is too short.
pub fn split_answer(answer: &[u8]) -> Option<(SlotSet, &[u8])> {
    let (bitmap, keys) = answer.split_first_chunk::<SLOT_BITMAP_BYTES>()?;
    Some((SlotSet::from_bytes(bitmap), keys))
}

/// The databases and names of the released keys of an answer. It ends early at a key that is cut off.
pub fn released_keys(mut bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let (db, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        bytes = rest;
        Some((usize::from(u16::from_be_bytes(*db)), key))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(digit: u8) -> HexId {
        HexId::parse(&[digit; 40]).unwrap()
    }

    fn slot() -> SlotSet {
        [key_slot(b"t")].into_iter().collect()
    }

    /// Whether the slot has come, and its released keys.
    fn ask(receipts: &mut Receipts, shard: u8, term: u8) -> (bool, Vec<String>) {
        let answer = receipts.answer(id(shard), id(term), &slot());
        let (slots, keys) = split_answer(&answer).unwrap();
        (slots == slot(), released_keys(keys).map(|(db, key)| format!("{db} {}", key.escape_ascii())).collect())
    }

    #[test]
    fn a_replaced_source_gets_no_receipts_for_keys_that_its_successor_keeps() {
        let mut receipts = Receipts::default();
        receipts.note_key(id(b'a'), id(b'1'), 3, b"{t}early");
        assert_eq!(ask(&mut receipts, b'a', b'2').1, ["3 {t}early"]);
        receipts.note_key(id(b'a'), id(b'1'), 0, b"{t}late");
        receipts.note_key(id(b'a'), id(b'2'), 0, b"{t}next");
        assert_eq!(ask(&mut receipts, b'a', b'3').1, ["3 {t}early", "0 {t}next"]);
        assert!(ask(&mut receipts, b'b', b'4').1.is_empty(), "another shard");
    }

    #[test]
    fn a_slot_has_a_receipt_from_the_end_of_its_move_until_it_leaves() {
        let (mut receipts, mut roles) = (Receipts::default(), SlotRoles::default());
        receipts.note_key(id(b'a'), id(b'1'), 0, b"{t}");
        roles.own = slot();
        receipts.review(&roles);
        assert_eq!(b"ab".map(|shard| ask(&mut receipts, shard, b'2').0), [true, false]);
        receipts.review(&SlotRoles::default());
        assert_eq!(ask(&mut receipts, b'a', b'2'), (false, Vec::new()));
    }

    #[test]
    fn receipts_are_revoked_by_key_or_by_slot() {
        let mut receipts = Receipts::default();
        for (db, key) in [(0, b"{t}1"), (1, b"{t}1"), (0, b"{t}2")] {
            receipts.note_key(id(b'a'), id(b'1'), db, key);
        }
        receipts.revoke_keys(key_slot(b"t"), 0, &[Box::from(&b"{t}1"[..])]);
        assert_eq!(ask(&mut receipts, b'a', b'1').1, ["1 {t}1", "0 {t}2"]);
        receipts.revoke(key_slot(b"t"));
        assert!(ask(&mut receipts, b'a', b'1').1.is_empty());
    }

    #[test]
    fn a_damaged_answer_names_no_key() {
        assert!(split_answer(&[0; SLOT_BITMAP_BYTES - 1]).is_none());
        assert_eq!(released_keys(b"\0\0\0\0\0\x05four").count(), 0);
    }
}
