//! Hashes that are stored field by field, and the packed hash of Redis whose fields expire.
//!
//! ```text
//!  4                count, (field, value) ...
//! 22  of Valkey     count, (field, value, expiry: 8 bytes, -1 for none) ...
//! 24  of Redis      earliest expiry: 8 bytes, count, (length: expiry - earliest + 1, 0 for none; field, value) ...
//! 25  of Redis      earliest expiry: 8 bytes, listpack of (field, value, expiry, 0 for none) ...
//! ```
//!
//! Fields that have expired are loaded too. The expiry cycle removes them, and tells the replicas.

use std::borrow::Cow;

use super::{LoadLimits, MANY_ELEMENTS, are_distinct, large_map, listpack};
use crate::base::clock::UnixMillis;
use crate::keyspace::hash::{Hash, HashLimits};
use crate::persistence::rdb::cursor::Cursor;
use crate::persistence::rdb::error::RdbError;
use crate::persistence::rdb::types::{HASH_METADATA, HASH_WITH_EXPIRIES, NO_FIELD_EXPIRY};

const FIELD_TWICE: &str = "a field stands twice in a hash";
const BAD_EXPIRY: &str = "a field of a hash has an invalid expiry";

/// Where the expiry of each field stands.
#[derive(Clone, Copy, Debug)]
enum Layout {
    NoExpiries,
    TimeBehind,
    OffsetInFront { earliest: i64 },
}

struct Field<'a> {
    name: Cow<'a, [u8]>,
    value: Cow<'a, [u8]>,
    expiry: Option<UnixMillis>,
}

impl Layout {
    /// Reads what stands before the count of a value of this type.
    pub fn read(kind: u8, cursor: &mut Cursor<'_>) -> Result<Layout, RdbError> {
        Ok(match kind {
            HASH_WITH_EXPIRIES => Layout::TimeBehind,
            HASH_METADATA => Layout::OffsetInFront { earliest: cursor.millis()? },
            _ => Layout::NoExpiries,
        })
    }

    #[inline]
    pub fn field<'a>(self, cursor: &mut Cursor<'a>) -> Result<Field<'a>, RdbError> {
        let mut expiry = None;
        if let Layout::OffsetInFront { earliest } = self
            && let Some(offset) = cursor.length()?.checked_sub(1)
        {
            expiry = Some(earliest.checked_add_unsigned(offset).ok_or_else(|| cursor.error(BAD_EXPIRY))?);
        }
        let (name, value) = (cursor.string()?, cursor.string()?);
        if let Layout::TimeBehind = self {
            expiry = Some(cursor.millis()?).filter(|expiry| *expiry != NO_FIELD_EXPIRY);
        }
        if expiry.is_some_and(i64::is_negative) {
            return Err(cursor.error(BAD_EXPIRY));
        }
        Ok(Field { name, value, expiry: expiry.map(UnixMillis) })
    }
}

impl Field<'_> {
    /// Returns whether the field is new.
    #[inline]
    pub fn add_to(&self, hash: &mut Hash, limits: HashLimits) -> bool {
        match self.expiry {
            Some(expiry) => hash.set_expiring(&self.name, &self.value, expiry, limits),
            None => hash.set(&self.name, &self.value, limits),
        }
    }
}

pub(super) fn hash(kind: u8, cursor: &mut Cursor<'_>, limits: &LoadLimits) -> Result<Option<Hash>, RdbError> {
    let whole = cursor.clone();
    let layout = Layout::read(kind, cursor)?;
    let count = cursor.count(2)?;
    if cursor.only_checks() {
        let is_sound = are_distinct(cursor, count, |cursor| Ok(layout.field(cursor)?.name))?;
        return is_sound.then_some(None).ok_or_else(|| whole.error(FIELD_TWICE));
    }
    let is_large = count as u64 > limits.hash.entries;
    let hash = if is_large && count >= MANY_ELEMENTS && matches!(layout, Layout::NoExpiries) {
        let map = large_map(cursor, count, &|cursor, builder| Ok(builder.add(&cursor.string()?, &cursor.string()?)))?;
        Hash::from_map(map.ok_or_else(|| whole.error(FIELD_TWICE))?)
    } else if is_large || cursor.can_pause() {
        // Few values may be large, and must not all be in memory twice.
        let mut hash = if is_large { Hash::large() } else { Hash::default() };
        for _ in 0..count {
            if !layout.field(cursor)?.add_to(&mut hash, limits.hash) {
                return Err(whole.error(FIELD_TWICE));
            }
            cursor.count_element();
        }
        hash
    } else {
        let fields = (0..count).map(|_| layout.field(cursor)).collect::<Result<Vec<_>, _>>()?;
        of_fields(&fields, limits.hash).ok_or_else(|| whole.error(FIELD_TWICE))?
    };
    Ok((count > 0).then_some(hash))
}

pub(super) fn hash_of_triples(cursor: &mut Cursor<'_>, limits: &LoadLimits) -> Result<Option<Hash>, RdbError> {
    let whole = cursor.clone();
    cursor.millis()?;
    let listpack = listpack(cursor)?;
    let (mut elements, mut fields) = (listpack.iter(), Vec::new());
    while let Some(name) = elements.next() {
        let (Some(value), Some(expiry @ 0..)) = (elements.next(), elements.next().and_then(|time| time.integer()))
        else {
            return Err(whole.error(BAD_EXPIRY));
        };
        let expiry = (expiry != 0).then_some(UnixMillis(expiry));
        fields.push(Field { name: name.to_vec().into(), value: value.to_vec().into(), expiry });
    }
    let hash = of_fields(&fields, limits.hash).ok_or_else(|| whole.error(FIELD_TWICE))?;
    Ok((!fields.is_empty()).then_some(hash))
}

/// `None` if a field occurs twice.
fn of_fields(fields: &[Field<'_>], limits: HashLimits) -> Option<Hash> {
    Hash::from_records(fields.iter().map(|field| (&*field.name, &*field.value, field.expiry)).collect(), limits)
}
