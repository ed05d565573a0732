//! Which documents of a cluster node a query looks at, and what the node reports of that.
//!
//! Each node says which slots it has searched, so the coordinator sees gaps and overlaps. Keys that MIGRATE moves one by one
//! need more: their source names those that it has counted, and their target is then asked for the others.

use crate::base::hash::HashSet;
use crate::base::slot::{SLOT_BITMAP_BYTES, Slot, SlotSet};
use crate::search::codec::{Reader, put_bytes, put_list, put_number};
use crate::search::index::{DocSet, Segment, SlotView};

/// Keys, in no order.
pub type Keys = HashSet<Box<[u8]>>;

/// What a coordinator asks for.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    pub slots: SlotSet,
    /// If set, the slots are leaving another node, and only the keys are wanted that have left it.
    pub moved: Option<MovedKeys>,
}

/// What a node knows of the keys that are leaving it.
#[derive(Clone, Debug, Default)]
pub struct MovedKeys {
    /// The matching keys of leaving slots, which the node has counted.
    pub counted: Keys,
    /// Keys of any slots that matched, and had left when the node came to read them.
    pub missed: Keys,
}

/// What a node has searched.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    pub searched: SlotSet,
    pub leaving: SlotSet,
    pub keys: MovedKeys,
}

/// The scope of a query on one node, and what the node has seen of it.
#[derive(Debug)]
pub struct NodeScope {
    scope: Scope,
    pub coverage: Coverage,
    /// Some documents may be outside of the scope, or must be named.
    is_selective: bool,
}

impl NodeScope {
    /// A slot counts if the node has served it both when the query arrived and when it began. So its keys were queued
    /// before the query, and have not been dropped. `indexed` has the slots of all documents.
    pub fn new(scope: Scope, [at_arrival, at_start]: &[SlotView; 2], indexed: &SlotSet) -> NodeScope {
        let coverage = match scope.moved {
            Some(_) => Coverage { searched: at_start.served.with(&at_start.arriving), ..Coverage::default() },
            None => {
                let searched = scope.slots.common(&at_arrival.served).common(&at_start.served);
                Coverage { leaving: searched.common(&at_start.leaving), searched, keys: MovedKeys::default() }
            }
        };
        let is_selective = scope.moved.is_some()
            || indexed.overlaps(&coverage.leaving)
            || !indexed.without(&coverage.searched).is_empty();
        NodeScope { scope, coverage, is_selective }
    }

    /// Keeps the matching documents that are in the scope, and notes those that may be about to leave.
    pub fn narrow(&mut self, segment: &Segment, docs: &mut DocSet) {
        if self.is_selective {
            docs.retain(|doc| self.admit(segment.key(doc), segment.slot(doc)));
        }
    }

    /// Like [`NodeScope::narrow`], for one key. Returns whether it is in the scope.
    pub fn admit(&mut self, key: &[u8], slot: Slot) -> bool {
        if self.coverage.leaving.contains(slot) {
            self.coverage.keys.counted.insert(key.into());
        }
        self.includes(key, slot)
    }

    /// Notes that a key is gone which may have matched. It may be on another node if its slot is not simply here any more.
    pub fn note_gone(&mut self, key: &[u8], slot: Slot, now: &SlotView) {
        let is_here = now.served.contains(slot) || self.scope.moved.is_some() && now.arriving.contains(slot);
        let may_have_left = !is_here || now.leaving.contains(slot) || self.coverage.leaving.contains(slot);
        if may_have_left && self.includes(key, slot) {
            self.coverage.keys.missed.insert(key.into());
        }
    }

    fn includes(&self, key: &[u8], slot: Slot) -> bool {
        let has_moved = |moved: &MovedKeys| {
            moved.missed.contains(key) || self.scope.slots.contains(slot) && !moved.counted.contains(key)
        };
        self.coverage.searched.contains(slot) && self.scope.moved.as_ref().is_none_or(has_moved)
    }
}

impl Scope {
    /// Appends the scope for another node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_slots(&self.slots, out);
        put_number(self.moved.is_some().into(), out);
        self.moved.iter().for_each(|keys| keys.encode(out));
    }

    pub fn decode(reader: &mut Reader<'_>) -> Option<Scope> {
        let slots = read_slots(reader)?;
        Some(Scope { slots, moved: if reader.number()? == 1 { Some(MovedKeys::decode(reader)?) } else { None } })
    }
}

impl Coverage {
    /// Adds what another core of the same node has searched.
    pub fn add(&mut self, other: Coverage) {
        self.searched = self.searched.with(&other.searched);
        self.leaving = self.leaving.with(&other.leaving);
        self.keys.counted.extend(other.keys.counted);
        self.keys.missed.extend(other.keys.missed);
    }

    /// What the other nodes must be asked for, if keys may have left this one.
    pub fn into_follow_up(self) -> Option<Scope> {
        (!self.leaving.is_empty() || !self.keys.missed.is_empty())
            .then_some(Scope { slots: self.leaving, moved: Some(self.keys) })
    }

    /// Appends the coverage for the coordinator.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_slots(&self.searched, out);
        put_slots(&self.leaving, out);
        self.keys.encode(out);
    }

    pub fn decode(reader: &mut Reader<'_>) -> Option<Coverage> {
        Some(Coverage { searched: read_slots(reader)?, leaving: read_slots(reader)?, keys: MovedKeys::decode(reader)? })
    }
}

impl MovedKeys {
    fn encode(&self, out: &mut Vec<u8>) {
        [&self.counted, &self.missed].into_iter().for_each(|keys| put_list(keys.iter().map(|key| &**key), out));
    }

    fn decode(reader: &mut Reader<'_>) -> Option<MovedKeys> {
        let mut keys = || Some(reader.list()?.into_iter().map(Box::from).collect());
        Some(MovedKeys { counted: keys()?, missed: keys()? })
    }
}

/// No slots and all slots are usual, and need no bitmap.
fn put_slots(slots: &SlotSet, out: &mut Vec<u8>) {
    match slots {
        _ if slots.is_empty() => put_bytes(&[], out),
        _ if *slots == SlotSet::full() => put_bytes(&[1], out),
        _ => put_bytes(&slots.to_bytes(), out),
    }
}

fn read_slots(reader: &mut Reader<'_>) -> Option<SlotSet> {
    match reader.bytes()? {
        [] => Some(SlotSet::new()),
        [1] => Some(SlotSet::full()),
        bitmap => <&[u8; SLOT_BITMAP_BYTES]>::try_from(bitmap).ok().map(SlotSet::from_bytes),
    }
}
