//! What can be said of a key without decompressing its value.

use super::entry::{EntryRef, Stored};
use super::{ValueKind, WrongKind};
use crate::base::clock::UnixMillis;

/// The result of [`super::Keyspace::inspect`].
#[derive(Clone, Copy)]
pub struct KeyFacts<'a> {
    pub kind: ValueKind,
    pub expiry: Option<UnixMillis>,
    /// As in [`super::KeyInfo`].
    pub idle_seconds: u64,
    pub frequency: u8,
    pub(super) entry: EntryRef<'a>,
}

impl KeyFacts<'_> {
    /// What OBJECT ENCODING answers.
    pub fn encoding_name(self) -> &'static str {
        let key_bytes = self.entry.key().len();
        let is_raw = self.entry.is_raw();
        match self.entry.stored() {
            Stored::Plain(value) => value.encoding_name(key_bytes, is_raw),
            Stored::Inline(inline) => inline.view().value().encoding_name(key_bytes, is_raw),
            Stored::Packed(packed) => packed.encoding_name(key_bytes, is_raw),
        }
    }

    /// The length of a string in bytes.
    ///
    /// # Errors
    /// [`WrongKind`]: the value has another type.
    #[inline]
    pub fn string_len(self) -> Result<usize, WrongKind> {
        match self.entry.stored() {
            Stored::Plain(value) => Ok(value.string()?.len()),
            Stored::Packed(packed) if self.kind == ValueKind::String => Ok(packed.plain_bytes()),
            Stored::Inline(_) | Stored::Packed(_) => Err(WrongKind),
        }
    }
}
