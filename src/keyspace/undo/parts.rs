//! Copies of the elements of a large collection that one command may change.

use std::ops::Range;

use crate::keyspace::Object;
use crate::keyspace::hash::HashLimits;
use crate::keyspace::list::{End, Incoming, List, ListLimits};
use crate::keyspace::listpack::Element;
use crate::keyspace::set::SetLimits;
use crate::keyspace::sorted_set::{AddRules, Limits, SortedSet};
use crate::keyspace::stream::LogEnds;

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

impl Part {
    /// Copies the fields or members with these names. `None` for other types, and for a hash whose fields expire.
    pub fn of_names<'a>(object: &Object, names: impl Iterator<Item = &'a [u8]>) -> Option<Part> {
        Some(match object {
            Object::Hash(hash) if !hash.has_expiries() => {
                Part::Fields(names.map(|name| (name.to_vec(), hash.get(name).map(|value| value.to_vec()))).collect())
            }
            Object::Set(set) => {
                Part::Members(names.map(|name| (name.to_vec(), set.contains(Element::Bytes(name)))).collect())
            }
            Object::SortedSet(set) => Part::Scores(names.map(|name| (name.to_vec(), set.score(name))).collect()),
            _ => return None,
        })
    }

    /// Copies the members with these ranks.
    pub fn of_ranks(set: &SortedSet, ranks: Range<usize>) -> Part {
        Part::Scores(set.walk(ranks, false).map(|(member, score)| (member.to_vec(), Some(score))).collect())
    }

    /// Copies up to `count` elements at one end. The command may also add elements there.
    pub fn of_list_end(list: &List, end: End, count: usize, limits: ListLimits) -> Part {
        let count = count.min(list.len());
        let kept_count = list.len() - count;
        let mut elements = Vec::with_capacity(count);
        let start = if end == End::Front { 0 } else { kept_count };
        list.for_each(start, count, end, |item| elements.push(item.to_vec()));
        Part::ListEnd { end, elements, kept_count, limits }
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
