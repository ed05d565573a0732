//! Tiny collections: hashes, sets and sorted sets that stay one run of bytes although an element is too long for a listpack.
//!
//! Redis gives such a collection its large encoding, for good. Here it is *outgrown*: clients, `DUMP` and files see that
//! encoding, but the table with its some hundred bytes is built only when the collection is no longer tiny.

/// A search of so many elements takes about as long as a look-up in a table.
const ELEMENTS_MAX: usize = 16;
/// A change may move all of these bytes. Beside more, a table adds little.
const BYTES_MAX: usize = 4096;

/// Whether a collection of `count` members or fields, with so many bytes in all, is tiny.
#[inline]
pub fn is_tiny(count: usize, bytes: usize) -> bool {
    count <= ELEMENTS_MAX && bytes <= BYTES_MAX
}
