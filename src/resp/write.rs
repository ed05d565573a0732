//! Requests as this node writes them: for files, for replicas, to its primary.

use super::reply::write_header;

/// Appends a request, its name first: `*<count>\r\n`, then `$<length>\r\n<bytes>\r\n` for each word.
pub fn write_request<'a>(into: &mut Vec<u8>, words: impl ExactSizeIterator<Item = &'a [u8]>) {
    write_head(into, words.len());
    words.for_each(|word| write_word(into, [word].into_iter()));
}

/// Appends what stands before the words of a request: how many there are.
pub fn write_head(into: &mut Vec<u8>, words_count: usize) {
    write_header(into, b'*', words_count as i64);
}

/// Appends one word of a request, in pieces.
pub fn write_word<'a>(into: &mut Vec<u8>, pieces: impl Iterator<Item = &'a [u8]> + Clone) {
    write_header(into, b'$', pieces.clone().map(<[u8]>::len).sum::<usize>() as i64);
    pieces.for_each(|piece| into.extend_from_slice(piece));
    into.extend_from_slice(b"\r\n");
}
