//! Reads a value element by element, without building it. A copy to another server sends the elements as they come.

use std::ops::ControlFlow;

use super::{LoadLimits, collection, list_element, list_node, list_node_of_ziplist, score_of_text};
use crate::base::number::format_double;
use crate::config::Config;
use crate::keyspace::list::{End, List};
use crate::keyspace::{Digits, LoadedValue, Object};
use crate::persistence::rdb::cursor::Cursor;
use crate::persistence::rdb::error::RdbError;
use crate::persistence::rdb::types::*;

/// Takes the words of one element: a piece of a string, an element of a list, a member of a set, a score and its member, or
/// a field and its value.
pub type ElementSink<'s> = dyn FnMut(&[&[u8]]) + 's;

/// The types whose values are nothing but their elements. Streams, hashes with expiries and the types of modules have more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainType {
    String,
    List,
    Set,
    SortedSet,
    Hash,
}

impl PlainType {
    /// The type that has the RDB type `kind` among its forms.
    pub fn of(kind: u8) -> Option<PlainType> {
        Some(match kind {
            STRING => PlainType::String,
            LIST | LIST_ZIPLIST | LIST_QUICKLIST | LIST_QUICKLIST_2 => PlainType::List,
            SET | SET_INTSET | SET_LISTPACK => PlainType::Set,
            SORTED_SET | SORTED_SET_2 | SORTED_SET_ZIPLIST | SORTED_SET_LISTPACK => PlainType::SortedSet,
            HASH | HASH_ZIPMAP | HASH_ZIPLIST | HASH_LISTPACK | HASH_NAMED | HASH_NAMED_LISTPACK => PlainType::Hash,
            _ => return None,
        })
    }
}

/// Gives `each` the elements of the stored value `bytes`, whose RDB type `kind` is that of a [`PlainType`].
///
/// # Errors
/// The bytes are no such value. An element that is there twice may pass.
pub fn read_elements(kind: u8, bytes: &[u8], each: &mut ElementSink<'_>) -> Result<(), RdbError> {
    read(kind, &mut Cursor::new(bytes), each)
}

/// As [`read_elements`], for the bytes of a cursor.
pub(super) fn read(kind: u8, cursor: &mut Cursor<'_>, each: &mut ElementSink<'_>) -> Result<(), RdbError> {
    let limits = LoadLimits::of(&Config::default());
    match kind {
        STRING => cursor.string_pieces(&mut |piece| each(&[piece]))?,
        LIST | LIST_QUICKLIST | LIST_QUICKLIST_2 | SET | SORTED_SET | SORTED_SET_2 | HASH => {
            for _ in 0..cursor.count(1)? {
                read_entry(kind, cursor, &limits, each)?;
                cursor.count_element();
            }
        }
        // A packed collection is one string.
        _ => {
            if let Some(LoadedValue::Object(object)) = collection(kind, cursor, &limits)? {
                walk(&object, each);
            }
        }
    }
    cursor.finish()
}

/// Reads one element of a collection, or one node of a list.
fn read_entry(
    kind: u8,
    cursor: &mut Cursor<'_>,
    limits: &LoadLimits,
    each: &mut ElementSink<'_>,
) -> Result<(), RdbError> {
    match kind {
        SET => each(&[&cursor.string()?]),
        HASH => each(&[&cursor.string()?, &cursor.string()?]),
        SORTED_SET | SORTED_SET_2 => {
            let member = cursor.string()?;
            let score = if kind == SORTED_SET { score_of_text(cursor)? } else { f64::from_le_bytes(cursor.array()?) };
            give_scored(score, &member, each);
        }
        _ => {
            let mut node = List::large(limits.list);
            match kind {
                LIST => list_element(cursor, &mut node)?,
                LIST_QUICKLIST => list_node_of_ziplist(cursor, &mut node)?,
                _ => list_node(cursor, &mut node)?,
            }
            node.built(limits.list);
            walk_list(&node, each);
        }
    }
    Ok(())
}

fn give_scored(score: f64, member: &[u8], each: &mut ElementSink<'_>) {
    let mut text = Vec::new();
    format_double(score, &mut text);
    each(&[&text, member]);
}

fn walk(object: &Object, each: &mut ElementSink<'_>) {
    let mut first = Digits::new();
    let mut second = Digits::new();
    match object {
        Object::List(list) => walk_list(list, each),
        Object::Set(set) => set.iter().for_each(|member| each(&[member.as_bytes(&mut first)])),
        Object::SortedSet(set) => {
            set.iter().for_each(|(member, score)| give_scored(score, member.as_bytes(&mut first), each));
        }
        Object::Hash(hash) => {
            hash.iter().for_each(|(field, value)| each(&[field.as_bytes(&mut first), value.as_bytes(&mut second)]));
        }
        Object::Stream(_) | Object::Module(_) => unreachable!("only plain types are read by element"),
    }
}

fn walk_list(list: &List, each: &mut ElementSink<'_>) {
    let mut digits = Digits::new();
    if !list.is_empty() {
        list.walk(0, list.len(), End::Front, |item| {
            each(&[item.as_bytes(&mut digits)]);
            ControlFlow::Continue(())
        });
    }
}
