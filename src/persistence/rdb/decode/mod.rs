//! Values out of their bytes.
//!
//! Called on the core that owns the key, with what the reader cut out of a file or a client sent with RESTORE. A value comes
//! out in the form that Redis gives it when it loads it: what is packed stays packed unless it has too many elements for the
//! configuration of today, what was stored element by element is packed if it is small.
//!
//! Strings and most collections are read here, `hashes` has those with expiries, `packed` the formats of old versions, and `stream` streams.
//! `elements` reads a value without building it.
//! `resumable` runs the same functions in steps, so a loop that can be long counts its elements at the cursor.

mod distinct;
mod elements;
mod hashes;
mod packed;
mod resumable;
mod stream;

use std::borrow::Cow;

use bytes::Bytes;

use super::cursor::{Cursor, Text};
use super::error::RdbError;
use super::grammar::{SCORE_INFINITY, SCORE_NAN, SCORE_NEGATIVE_INFINITY};
use super::types::*;
use crate::base::account::Account;
use crate::base::number::parse_f64;
use crate::config::Config;
use crate::keyspace::hash::{Hash, HashLimits};
use crate::keyspace::intset::IntSet;
use crate::keyspace::list::{End, Incoming, List, ListLimits};
use crate::keyspace::listpack::{Digits, Element, Listpack};
use crate::keyspace::packed_map::{MapBuilder, PackedMap};
use crate::keyspace::set::{Set, SetLimits};
use crate::keyspace::sorted_set::{AddRules, Added, Limits as SortedSetLimits, SortedSet};
use crate::keyspace::{Collection, LoadedValue};

use distinct::Distinct;
pub use elements::{PlainType, read_elements};
pub use resumable::{Step, ValueDecoder};

/// A hash or set with so many elements is worth a [`MapBuilder`].
const MANY_ELEMENTS: usize = 2048;

/// When collections leave their small forms, by the configuration.
#[derive(Clone, Copy, Debug)]
pub struct LoadLimits {
    pub hash: HashLimits,
    pub set: SetLimits,
    pub sorted_set: SortedSetLimits,
    pub list: ListLimits,
}

impl LoadLimits {
    pub fn of(config: &Config) -> LoadLimits {
        LoadLimits {
            hash: HashLimits { entries: config.hash_max_listpack_entries, value_bytes: config.hash_max_listpack_value },
            set: SetLimits {
                intset_entries: config.set_max_intset_entries,
                listpack_entries: config.set_max_listpack_entries,
                listpack_value_bytes: config.set_max_listpack_value,
            },
            sorted_set: SortedSetLimits {
                entries: config.zset_max_listpack_entries,
                value_bytes: config.zset_max_listpack_value,
            },
            list: ListLimits { size: config.list_max_listpack_size, compress_depth: config.list_compress_depth },
        }
    }
}

/// The value of type `kind` that `bytes` are, all of them. `None`: a collection without elements, which Redis passes over
/// when it loads a file and refuses when a client sends it.
///
/// # Errors
/// The bytes are no such value; the offset counts from their beginning.
#[inline]
pub fn decode_value<'a>(kind: u8, bytes: &'a [u8], limits: &LoadLimits) -> Result<Option<LoadedValue<'a>>, RdbError> {
    let _scope = Account::Data.enter();
    whole_value(kind, &mut Cursor::new(bytes), limits)
}

#[inline(always)]
fn whole_value<'a>(
    kind: u8,
    cursor: &mut Cursor<'a>,
    limits: &LoadLimits,
) -> Result<Option<LoadedValue<'a>>, RdbError> {
    let value = match kind {
        STRING if cursor.only_checks() => cursor.string_pieces(&mut |_| {}).map(|()| None)?,
        STRING => Some(string(cursor)?),
        _ => collection(kind, cursor, limits)?,
    };
    cursor.finish()?;
    Ok(value)
}

#[inline]
fn string<'a>(cursor: &mut Cursor<'a>) -> Result<LoadedValue<'a>, RdbError> {
    Ok(match cursor.text()? {
        Text::Integer(integer) => LoadedValue::Integer(integer.into()),
        Text::Bytes(bytes) => LoadedValue::Bytes(bytes),
    })
}

fn collection(
    kind: u8,
    cursor: &mut Cursor<'_>,
    limits: &LoadLimits,
) -> Result<Option<LoadedValue<'static>>, RdbError> {
    fn loaded<T: Collection>(collection: Option<T>) -> Option<LoadedValue<'static>> {
        collection.map(|collection| LoadedValue::Object(collection.into_object()))
    }
    Ok(match kind {
        LIST => loaded(list(cursor, limits, list_element)?),
        SET => loaded(set(cursor, limits)?),
        SORTED_SET => loaded(sorted_set(cursor, score_of_text, limits)?),
        SORTED_SET_2 => loaded(sorted_set(cursor, |cursor| cursor.array().map(f64::from_le_bytes), limits)?),
        HASH | HASH_WITH_EXPIRIES | HASH_METADATA => loaded(hashes::hash(kind, cursor, limits)?),
        HASH_LISTPACK_EX => loaded(hashes::hash_of_triples(cursor, limits)?),
        HASH_NAMED_LISTPACK | HASH_NAMED => {
            let plain = super::templates::expand_named(kind, cursor)?;
            loaded(hashes::hash(HASH, &mut Cursor::new(&plain), limits)?)
        }
        HASH_ZIPMAP => loaded(hash_of_zipmap(cursor, limits)?),
        LIST_ZIPLIST => loaded(list_of_ziplist(cursor, limits)?),
        SET_INTSET => loaded(Some(set_of_intset(cursor, limits)?)),
        SORTED_SET_ZIPLIST => loaded(sorted_set_of(listpack_of_ziplist(cursor)?, cursor, limits)?),
        HASH_ZIPLIST => loaded(hash_of(listpack_of_ziplist(cursor)?, cursor, limits)?),
        LIST_QUICKLIST => loaded(list(cursor, limits, list_node_of_ziplist)?),
        LIST_QUICKLIST_2 => loaded(list(cursor, limits, list_node)?),
        HASH_LISTPACK => loaded(hash_of(listpack(cursor)?, cursor, limits)?),
        SORTED_SET_LISTPACK => loaded(sorted_set_of(listpack(cursor)?, cursor, limits)?),
        SET_LISTPACK => loaded(set_of_listpack(listpack(cursor)?, cursor, limits)?),
        STREAM | STREAM_2 | STREAM_3 | STREAM_4 | STREAM_5 => loaded(Some(stream::stream(kind, cursor)?)),
        ARRAY => loaded(Some(super::array::decode(cursor)?)),
        MODULE => Some(LoadedValue::Object(super::module::decode(cursor)?)),
        _ => return Err(cursor.error("the type of the value is not known")),
    })
}

// ---- stored element by element --------------------------------------------------------------------------------------

/// A list of elements or nodes, each of which `append` reads.
fn list(
    cursor: &mut Cursor<'_>,
    limits: &LoadLimits,
    append: fn(&mut Cursor<'_>, &mut List) -> Result<(), RdbError>,
) -> Result<Option<List>, RdbError> {
    let mut list = List::large(limits.list);
    for _ in 0..cursor.count(1)? {
        if cursor.only_checks() {
            list = List::large(limits.list);
        }
        append(cursor, &mut list)?;
        cursor.count_element();
    }
    list.built(limits.list);
    Ok((!list.is_empty()).then_some(list))
}

fn list_element(cursor: &mut Cursor<'_>, list: &mut List) -> Result<(), RdbError> {
    list.push(End::Back, Incoming::copied(&cursor.string()?));
    Ok(())
}

const MEMBER_TWICE: &str = "a member stands twice in a set";

/// Reads so many elements with `read`, which returns their names. Returns false if a name occurs twice.
fn are_distinct<'a>(
    cursor: &mut Cursor<'a>,
    count: usize,
    mut read: impl FnMut(&mut Cursor<'a>) -> Result<Cow<'a, [u8]>, RdbError>,
) -> Result<bool, RdbError> {
    let mut names = Distinct::new();
    for _ in 0..count {
        names.add(read(cursor)?);
        cursor.count_element();
    }
    Ok(!names.has_duplicate())
}

/// Reads so many entries with `add`, which returns what [`MapBuilder::add`] does. `None` if a key occurs twice.
fn large_map<'a>(
    cursor: &mut Cursor<'a>,
    count: usize,
    add: &impl Fn(&mut Cursor<'a>, &mut MapBuilder) -> Result<bool, RdbError>,
) -> Result<Option<PackedMap>, RdbError> {
    /// The count of a value in portions may be damaged. Its table is made only after one in so many entries has come.
    const TRUST_FACTOR: usize = 32;
    let first_count = if cursor.is_streaming() && count >= MANY_ELEMENTS { count / TRUST_FACTOR } else { 0 };
    let first = if first_count > 0 { large_map(cursor, first_count, add)? } else { Some(PackedMap::new()) };
    let Some(first) = first else { return Ok(None) };
    let mut builder = MapBuilder::new(count);
    for (key, value) in first.iter() {
        builder.add(key, value);
        cursor.count_element();
    }
    drop(first);
    for _ in first_count..count {
        if !add(cursor, &mut builder)? {
            return Ok(None);
        }
        cursor.count_element();
    }
    while builder.fill_next() {
        cursor.pause();
    }
    Ok(builder.finish())
}

fn set(cursor: &mut Cursor<'_>, limits: &LoadLimits) -> Result<Option<Set>, RdbError> {
    let whole = cursor.clone();
    let twice = || whole.error(MEMBER_TWICE);
    let count = cursor.count(1)?;
    if cursor.only_checks() {
        return are_distinct(cursor, count, Cursor::string)?.then_some(None).ok_or_else(twice);
    }
    let set = if count >= MANY_ELEMENTS && count as u64 > limits.set.intset_entries.max(limits.set.listpack_entries) {
        let map = large_map(cursor, count, &|cursor, builder| Ok(builder.add(&cursor.string()?, &[])))?;
        Set::from_map(map.ok_or_else(twice)?)
    } else if count as u64 > limits.set.intset_entries || cursor.can_pause() {
        // Few members may be large, and must not all be in memory twice.
        let mut set = if count as u64 > limits.set.intset_entries { Set::large_for(count) } else { Set::default() };
        for _ in 0..count {
            if !set.add(Element::Bytes(&cursor.string()?), limits.set) {
                return Err(twice());
            }
            cursor.count_element();
        }
        set
    } else {
        let members = (0..count).map(|_| cursor.string()).collect::<Result<Vec<_>, _>>()?;
        Set::from_members(members.iter().map(|member| &**member), limits.set).ok_or_else(twice)?
    };
    Ok((count > 0).then_some(set))
}

fn sorted_set<'a>(
    cursor: &mut Cursor<'a>,
    score: impl Fn(&mut Cursor<'_>) -> Result<f64, RdbError>,
    limits: &LoadLimits,
) -> Result<Option<SortedSet>, RdbError> {
    let whole = cursor.clone();
    let twice = || whole.error(MEMBER_TWICE);
    let count = cursor.count(2)?;
    let entry = |cursor: &mut Cursor<'a>| {
        let member = cursor.string()?;
        let start = cursor.clone();
        let score = score(cursor)?;
        if score.is_nan() { Err(start.error("a score is not a number")) } else { Ok((score, member)) }
    };
    if cursor.only_checks() {
        return are_distinct(cursor, count, |cursor| Ok(entry(cursor)?.1))?.then_some(None).ok_or_else(twice);
    }
    // Sorting all entries at once is faster, but needs a copy of them.
    if cursor.can_pause() && count > 0 {
        let mut set = SortedSet::default();
        set.expect(count, 0, limits.sorted_set);
        for _ in 0..count {
            let (score, member) = entry(cursor)?;
            if !matches!(set.add(score, &member, AddRules::default(), limits.sorted_set), Ok(Added::New(_))) {
                return Err(twice());
            }
            cursor.count_element();
        }
        return Ok(Some(set));
    }
    let mut entries = Vec::with_capacity(count);
    for _ in 0..count {
        entries.push(entry(cursor)?);
    }
    let set = SortedSet::from_stored(entries, limits.sorted_set).ok_or_else(twice)?;
    Ok((count > 0).then_some(set))
}

/// A score as old versions wrote it.
fn score_of_text(cursor: &mut Cursor<'_>) -> Result<f64, RdbError> {
    let start = cursor.clone();
    Ok(match cursor.byte()? {
        SCORE_NAN => f64::NAN,
        SCORE_INFINITY => f64::INFINITY,
        SCORE_NEGATIVE_INFINITY => f64::NEG_INFINITY,
        length => {
            let text = cursor.take(length.into())?;
            parse_f64(&text).ok_or_else(|| start.error("a score is not a number"))?
        }
    })
}

// ---- stored packed --------------------------------------------------------------------------------------------------

/// A listpack, checked, with its numbers as numbers.
fn listpack(cursor: &mut Cursor<'_>) -> Result<Listpack, RdbError> {
    let start = cursor.clone();
    let listpack = Listpack::from_bytes(cursor.string()?.into_owned());
    listpack.map(Listpack::into_canonical).map_err(|_| start.error("a listpack is damaged"))
}

fn listpack_of_ziplist(cursor: &mut Cursor<'_>) -> Result<Listpack, RdbError> {
    let start = cursor.clone();
    packed::of_ziplist(&cursor.string()?).ok_or_else(|| start.error("a ziplist is damaged"))
}

fn set_of_intset(cursor: &mut Cursor<'_>, limits: &LoadLimits) -> Result<Set, RdbError> {
    let start = cursor.clone();
    let integers = IntSet::from_bytes(cursor.string()?.into_owned()).ok().filter(|integers| !integers.is_empty());
    let integers = integers.ok_or_else(|| start.error("an intset is damaged"))?;
    if integers.len() as u64 <= limits.set.intset_entries {
        return Ok(Set::from_intset(integers));
    }
    Ok(large_set(integers.iter().map(Element::Integer), limits))
}

fn set_of_listpack(listpack: Listpack, cursor: &Cursor<'_>, limits: &LoadLimits) -> Result<Option<Set>, RdbError> {
    listpack.check_unique(1).map_err(|_| cursor.error(MEMBER_TWICE))?;
    if listpack.is_empty() {
        return Ok(None);
    }
    if listpack.len() as u64 <= limits.set.listpack_entries {
        return Ok(Some(Set::from_listpack(listpack)));
    }
    Ok(Some(large_set(listpack.iter(), limits)))
}

fn large_set<'a>(members: impl Iterator<Item = Element<'a>>, limits: &LoadLimits) -> Set {
    let mut set = Set::large();
    members.for_each(|member| _ = set.add(member, limits.set));
    set
}

fn hash_of(listpack: Listpack, cursor: &Cursor<'_>, limits: &LoadLimits) -> Result<Option<Hash>, RdbError> {
    const NOT_PAIRS: &str = "a packed hash has a field twice, or one without a value";
    listpack.check_unique(2).map_err(|_| cursor.error(NOT_PAIRS))?;
    if listpack.is_empty() {
        return Ok(None);
    }
    let small = listpack.len() as u64 / 2 <= limits.hash.entries;
    let hash = Hash::from_listpack(listpack).ok_or_else(|| cursor.error(NOT_PAIRS))?;
    if small {
        return Ok(Some(hash));
    }
    let mut large = Hash::large();
    let (mut one, mut other) = (Digits::new(), Digits::new());
    for (field, value) in hash.iter() {
        large.set(field.as_bytes(&mut one), value.as_bytes(&mut other), limits.hash);
    }
    Ok(Some(large))
}

fn sorted_set_of(listpack: Listpack, cursor: &Cursor<'_>, limits: &LoadLimits) -> Result<Option<SortedSet>, RdbError> {
    listpack
        .check_unique(2)
        .map_err(|_| cursor.error("a packed sorted set has a member twice, or one without a score"))?;
    if listpack.is_empty() {
        return Ok(None);
    }
    let count = listpack.len() / 2;
    let (mut elements, mut digits) = (listpack.iter(), [Digits::new(), Digits::new()]);
    let [earlier, later] = &mut digits;
    let mut before: Option<(f64, Element<'_>)> = None;
    let mut is_ordered = true;
    while let (Some(member), Some(score)) = (elements.next(), elements.next()) {
        let score = score_of(score).ok_or_else(|| cursor.error("a score is not a number"))?;
        is_ordered &= before.is_none_or(|(lower, smaller)| {
            SortedSet::order((lower, smaller.as_bytes(earlier)), (score, member.as_bytes(later))).is_lt()
        });
        before = Some((score, member));
    }
    if is_ordered && count as u64 <= limits.sorted_set.entries {
        return Ok(Some(SortedSet::from_listpack(listpack)));
    }
    let mut entries = Vec::with_capacity(count);
    let mut elements = listpack.iter();
    while let (Some(member), Some(score)) = (elements.next(), elements.next()) {
        entries.push((score_of(score).unwrap_or_default(), member.to_vec()));
    }
    // The length of members matters only where they are added one by one.
    let limits = SortedSetLimits { value_bytes: u64::MAX, ..limits.sorted_set };
    Ok(SortedSet::from_stored(entries, limits))
}

fn score_of(element: Element<'_>) -> Option<f64> {
    match element {
        Element::Integer(integer) => Some(integer as f64),
        Element::Bytes(text) => parse_f64(text),
    }
}

fn hash_of_zipmap(cursor: &mut Cursor<'_>, limits: &LoadLimits) -> Result<Option<Hash>, RdbError> {
    let start = cursor.clone();
    let bytes = cursor.string()?;
    let pairs = packed::pairs_of_zipmap(&bytes).ok_or_else(|| start.error("a zipmap is damaged"))?;
    if pairs.is_empty() {
        return Ok(None);
    }
    let hash = Hash::from_pairs(pairs.iter().copied(), limits.hash);
    hash.ok_or_else(|| start.error("a field stands twice in a zipmap")).map(Some)
}

/// A list that was one ziplist. It is large at first, however short it is: so Redis has it.
fn list_of_ziplist(cursor: &mut Cursor<'_>, limits: &LoadLimits) -> Result<Option<List>, RdbError> {
    let listpack = listpack_of_ziplist(cursor)?;
    let mut list = List::large(limits.list);
    for element in listpack.iter() {
        list.push(End::Back, Incoming::copied(element.as_bytes(&mut Digits::new())));
    }
    Ok((!listpack.is_empty()).then_some(list))
}

fn list_node_of_ziplist(cursor: &mut Cursor<'_>, list: &mut List) -> Result<(), RdbError> {
    list.append_part(listpack_of_ziplist(cursor)?);
    Ok(())
}

/// Appends a node that says whether it is a listpack or one plain element.
fn list_node(cursor: &mut Cursor<'_>, list: &mut List) -> Result<(), RdbError> {
    let start = cursor.clone();
    match cursor.length()? {
        NODE_PACKED => list.append_part(listpack(cursor)?),
        NODE_PLAIN => {
            let element = cursor.string()?;
            if element.is_empty() {
                return Err(start.error("a node of a list has no bytes"));
            }
            let bytes = Bytes::from(element.into_owned());
            list.append_apart(Incoming { bytes: &bytes, shared: Some(bytes.clone()) });
        }
        _ => return Err(start.error("a node of a list is neither packed nor plain")),
    }
    Ok(())
}
