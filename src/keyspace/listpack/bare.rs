//! The *bare* form of a listpack: its elements without the header, the end and the backward lengths. Packed values have it.

use super::encoding::{ENTRY_BYTES, backlen_size, encode_backlen, size_of_element};
use super::{END, HEADER_BYTES, Listpack};

impl Listpack {
    /// At most so many bytes has the bare form. Walks a listpack of more than 65534 elements.
    #[inline]
    pub(in crate::keyspace) fn bare_bytes_max(&self) -> usize {
        self.end() - HEADER_BYTES - self.len()
    }

    /// Appends the bare form to `out`.
    pub(in crate::keyspace) fn write_bare(&self, out: &mut Vec<u8>) {
        let mut rest = &self.bytes[HEADER_BYTES..self.end()];
        out.reserve(rest.len());
        while !rest.is_empty() {
            let size = element_bytes(rest);
            out.extend_from_slice(&rest[..size]);
            rest = &rest[size + backlen_size(size)..];
        }
    }

    /// The listpack from which [`Listpack::write_bare`] has made these bytes.
    pub(in crate::keyspace) fn from_bare(bare: &[u8]) -> Listpack {
        let (mut at, mut count, mut total) = (0, 0, HEADER_BYTES + bare.len() + 1);
        while at < bare.len() {
            let size = element_bytes(&bare[at..]);
            (at, count, total) = (at + size, count + 1, total + backlen_size(size));
        }
        let mut bytes = Vec::with_capacity(total);
        bytes.extend_from_slice(&[0; HEADER_BYTES]);
        let mut rest = bare;
        while !rest.is_empty() {
            let element;
            (element, rest) = rest.split_at(element_bytes(rest));
            bytes.extend_from_slice(element);
            match backlen_size(element.len()) {
                1 => bytes.push(element.len() as u8),
                backlen_bytes => {
                    let start = bytes.len();
                    bytes.resize(start + backlen_bytes, 0);
                    encode_backlen(element.len(), &mut bytes[start..]);
                }
            }
        }
        bytes.push(END);
        let mut listpack = Listpack { bytes: bytes.into() };
        listpack.finish(count);
        listpack
    }
}

/// The bytes of the element that `bytes` begin with, without its backward length.
#[inline(always)]
fn element_bytes(bytes: &[u8]) -> usize {
    match ENTRY_BYTES[usize::from(bytes[0])] {
        0 => size_of_element(bytes).expect("listpacks are checked when they come in"),
        entry_bytes => usize::from(entry_bytes) - 1,
    }
}
