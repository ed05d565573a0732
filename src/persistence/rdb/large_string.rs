//! A large string of a snapshot into bytes, in parts. Writes may change it meanwhile (`OldPages`).

use super::blob::BlobWriter;
use super::encode::Encoder;
use crate::base::clock::UnixMillis;
use crate::keyspace::modules::BlobPlace;
use crate::keyspace::{OldPages, StoredAccess, StringValue, Value};

/// Compressing a shorter string at once takes about a millisecond.
const BYTES_MIN: usize = 256 << 10;

/// Where a string stands that is encoded in parts.
pub struct StringParts(BlobWriter);

impl StringParts {
    /// The bytes of a value, if it is a string that is worth being encoded in parts.
    #[inline]
    pub fn bytes_of(value: Value<'_>) -> Option<&[u8]> {
        match value {
            Value::String(StringValue::Shared(bytes)) if bytes.len() >= BYTES_MIN => Some(bytes),
            _ => None,
        }
    }

    /// As [`Encoder::begin`]. `None`, and nothing written, unless the value is such a string.
    pub fn begin(
        encoder: &mut Encoder,
        key: &[u8],
        value: Value<'_>,
        expiry: Option<UnixMillis>,
        access: StoredAccess,
        out: &mut Vec<u8>,
    ) -> Option<StringParts> {
        let length = StringParts::bytes_of(value)?.len();
        encoder.entry_head(key, value, expiry, access, out);
        Some(StringParts(BlobWriter::begin(length, encoder.compress, out)))
    }

    /// Writes or compresses about `budget` bytes more. Returns how many the compressor has got, and whether there are more.
    ///
    /// # Panics
    /// The value is no such string.
    pub fn go_on(
        &mut self,
        encoder: &mut Encoder,
        value: Value<'_>,
        pages: &OldPages,
        budget: usize,
        out: &mut Vec<u8>,
    ) -> (usize, bool) {
        let string = StringParts::bytes_of(value).expect("its length does not change");
        let source = |place: &mut BlobPlace, end: usize, out: &mut Vec<u8>| {
            let from = place.pop().unwrap_or(0);
            let to = string.len().min(from.saturating_add(end.saturating_sub(out.len()).max(1)));
            pages.read(string, from..to, out);
            place.push(to);
            to == string.len()
        };
        let (input_bytes, is_complete) = self.0.step(&source, &mut encoder.compressor, out.len() + budget, out);
        (input_bytes, !is_complete)
    }
}
