//! Requests as this node writes them: for files, for replicas, to its primary.

use super::reply::write_header;
use super::request::LARGE_BYTES_MIN;

/// Appends a request, its name first: `*<count>\r\n`, then `$<length>\r\n<bytes>\r\n` for each word.
pub fn write_request<'a>(into: &mut Vec<u8>, words: impl ExactSizeIterator<Item = &'a [u8]>) {
    write_head(into, words.len());
    words.for_each(|word| write_word(into, [word].into_iter()));
}

/// Appends what stands before the words of a request: how many there are.
pub fn write_head(into: &mut Vec<u8>, words_count: usize) {
    write_header(into, b'*', words_count as i64);
}

/// Appends what stands before a word of this length in bytes.
pub fn write_length(into: &mut Vec<u8>, length: usize) {
    write_header(into, b'$', length as i64);
}

/// Appends one word of a request, in pieces.
pub fn write_word<'a>(into: &mut Vec<u8>, pieces: impl Iterator<Item = &'a [u8]> + Clone) {
    /// Room for the end of the word and of its request. Without it, they would double the buffer of a large word.
    const END_BYTES: usize = 128;
    let length = pieces.clone().map(<[u8]>::len).sum();
    write_length(into, length);
    into.reserve(length + END_BYTES * usize::from(length >= LARGE_BYTES_MIN));
    pieces.for_each(|piece| into.extend_from_slice(piece));
    into.extend_from_slice(b"\r\n");
}
