//! Stored time series whose compaction rules a node cannot read. It refuses them, and an import passes over their rules.

use super::cursor::Cursor;
use super::error::RdbError;
use super::module::{TypeId, field_end, read_fields};
use super::types::MODULE;
use crate::keyspace::Object;
use crate::keyspace::modules::{ModuleKind, time_series};

/// Whether the value of the type `kind` is such a series.
#[inline]
pub fn has_unknown_rules(kind: u8, value: &[u8]) -> bool {
    let mut cursor = Cursor::new(value);
    kind == MODULE
        && cursor.length().map(TypeId).is_ok_and(|id| {
            id.kind() == Some(ModuleKind::TimeSeries) && time_series::has_unknown_rules(id.version(), &mut cursor)
        })
}

/// Whether the value of the type `kind` would be such a series if it had rules.
pub fn loads_only_without_rules(kind: u8, value: &[u8]) -> bool {
    kind == MODULE
        && Cursor::new(value).length().map(TypeId).is_ok_and(|id| {
            id.kind() == Some(ModuleKind::TimeSeries) && !time_series::WITH_KNOWN_RULES.contains(&id.version())
        })
}

/// Reads such a series without its rules.
///
/// # Errors
/// It is damaged, or of a version before the module 1.4.
pub fn read_without_rules(value: &[u8]) -> Result<Object, RdbError> {
    let mut cursor = Cursor::new(value);
    let version = TypeId(cursor.length()?).version();
    let bytes = cursor.rest();
    let (fields, _) = read_fields(&mut cursor)?;
    let source_at = |index: usize| {
        let start = (0..index).try_fold(0, |at, _| Some(field_end(bytes, at).ok()?.0 as usize));
        Cursor::new(&bytes[start.expect("these fields have been read")..])
    };
    time_series::read_without_rules(version, &fields, source_at).map_err(|reason| RdbError::new(0, reason))
}

/// Whether one of the strings in a stored series is this key.
pub fn names_key(value: &[u8], key: &[u8]) -> bool {
    let mut cursor = Cursor::new(value);
    cursor
        .length()
        .and_then(|_| read_fields(&mut cursor))
        .is_ok_and(|(_, blobs)| blobs.into_iter().any(|blob| blob.len() == key.len() && blob.into_vec() == key))
}
