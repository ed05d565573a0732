//! Copies of the elements of a large collection that one command may change.

use std::ops::{ControlFlow, Range};

use crate::keyspace::Object;
use crate::keyspace::hash::HashLimits;
use crate::keyspace::list::{End, Incoming, List, ListLimits};
use crate::keyspace::listpack::Element;
use crate::keyspace::set::SetLimits;
use crate::keyspace::sorted_set::{AddRules, Limits, SortedSet};
use crate::keyspace::stream::LogEnds;

/// About what the copy of an element takes beside its bytes.
const ELEMENT_BYTES: usize = 48;

/// The old state of some elements. It can be restored whether or not the command has changed them.
pub enum Part {
    /// The command changes only the expiry of the key.
    NoElements,
    /// Fields of a hash with their values. `None` for a field that did not exist.
    Fields(Vec<(Vec<u8>, Option<Vec<u8>>)>),
    /// Members of a set, and whether they existed.
    Members(Vec<(Vec<u8>, bool)>),
    /// Members of a sorted set with their scores. `None` for a member that did not exist.
    Scores(Vec<(Vec<u8>, Option<f64>)>),
    /// The elements at one end of a list, outermost first. The other `kept_count` elements stay as they are.
    ListEnd {
        end: End,
        elements: Vec<Vec<u8>>,
        kept_count: usize,
        limits: ListLimits,
    },
    StreamEnds(Box<LogEnds>),
}

/// How many bytes may still be copied.
pub struct Room(pub usize);

impl Room {
    /// Takes `bytes` off the room. `None` if it has fewer.
    pub fn take(&mut self, bytes: usize) -> Option<()> {
        self.0.checked_sub(bytes).map(|left_bytes| self.0 = left_bytes)
    }

    fn copy(&mut self, element: Element<'_>) -> Option<Vec<u8>> {
        let bytes = if let Element::Bytes(bytes) = element { bytes.len() } else { 0 };
        self.take(ELEMENT_BYTES + bytes).map(|()| element.to_vec())
    }
}

/// Each constructor takes its copies off `room`, and returns `None` before it makes one that does not fit.
impl Part {
    /// Copies the fields or members with these names. `None` for other types, and for a hash whose fields expire.
    pub fn of_names<'a>(object: &Object, names: impl Iterator<Item = &'a [u8]>, room: &mut Room) -> Option<Part> {
        match object {
            Object::Hash(hash) if !hash.has_expiries() => {
                let field = |name| {
                    let value = match hash.get(name) {
                        Some(value) => Some(room.copy(value)?),
                        None => None,
                    };
                    Some((room.copy(Element::Bytes(name))?, value))
                };
                names.map(field).collect::<Option<_>>().map(Part::Fields)
            }
            Object::Set(set) => {
                let member = |name| Some((room.copy(name)?, set.contains(name)));
                names.map(Element::Bytes).map(member).collect::<Option<_>>().map(Part::Members)
            }
            Object::SortedSet(set) => {
                let member = |name| Some((room.copy(Element::Bytes(name))?, set.score(name)));
                names.map(member).collect::<Option<_>>().map(Part::Scores)
            }
            _ => None,
        }
    }

    /// Copies the members with these ranks.
    pub fn of_ranks(set: &SortedSet, ranks: Range<usize>, room: &mut Room) -> Option<Part> {
        let members = set.walk(ranks, false).map(|(member, score)| Some((room.copy(member)?, Some(score))));
        members.collect::<Option<_>>().map(Part::Scores)
    }

    /// Copies up to `count` elements at one end. The command may also add elements there.
    pub fn of_list_end(list: &List, end: End, count: usize, limits: ListLimits, room: &mut Room) -> Option<Part> {
        let count = count.min(list.len());
        let kept_count = list.len() - count;
        let mut elements = Vec::new();
        let start = if end == End::Front { 0 } else { kept_count };
        list.walk(start, count, end, |item| {
            let Some(element) = room.copy(item.element()) else { return ControlFlow::Break(()) };
            elements.push(element);
            ControlFlow::Continue(())
        });
        (elements.len() == count).then_some(Part::ListEnd { end, elements, kept_count, limits })
    }

    /// Gives the elements their old state. The collection must have had its large form, which needs no limits.
    pub(super) fn restore(self, object: &mut Object) {
        match (self, object) {
            (Part::NoElements, _) => {}
            (Part::Fields(fields), Object::Hash(hash)) => {
                for (name, value) in fields {
                    match value {
                        Some(value) => hash.set(&name, &value, HashLimits { entries: 0, value_bytes: 0 }),
                        None => hash.remove(&name),
                    };
                }
            }
            (Part::Members(members), Object::Set(set)) => {
                let limits = SetLimits { intset_entries: 0, listpack_entries: 0, listpack_value_bytes: 0 };
                for (name, has_existed) in members {
                    match has_existed {
                        true => set.add(Element::Bytes(&name), limits),
                        false => set.remove(Element::Bytes(&name)),
                    };
                }
            }
            (Part::Scores(members), Object::SortedSet(set)) => {
                for (name, score) in members {
                    // An update would take 0 and -0 for the same score.
                    set.remove(&name);
                    if let Some(score) = score {
                        let added = set.add(score, &name, AddRules::default(), Limits { entries: 0, value_bytes: 0 });
                        assert!(added.is_ok(), "a stored score is a number");
                    }
                }
            }
            (Part::ListEnd { end, elements, kept_count, limits }, Object::List(list)) => {
                // The command may have left it small.
                list.grow_for(usize::MAX, usize::MAX, limits);
                list.remove_end(end, list.len() - kept_count);
                elements.iter().rev().for_each(|element| list.push(end, Incoming::copied(element)));
            }
            (Part::StreamEnds(ends), Object::Stream(stream)) => stream.log.restore_ends(*ends),
            _ => unreachable!("a collection keeps its type until its key is removed"),
        }
    }
}
