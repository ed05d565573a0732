//! Distinguished names of certificates (RFC 5280, sections 4.1.2.4 and 7.1): their attributes, and when two are equal.
//!
//! ```text
//! name: { set of { identifier, string }, ... }
//! ```
//!
//! As in OpenSSL, two names are equal if they differ only in string types, in the case of ASCII letters, or in white
//! space at the ends or repeated. Tools differ in these when they renew a CA or copy its name.

use super::der::{self, Element, OID, Reader, SEQUENCE, SET};
use crate::base::sorting::CompactSort;

const COMMON_NAME: &[u8] = b"\x55\x04\x03";
const UTF8_STRING: u8 = 0x0c;

/// The contents of a name's sequence.
#[derive(Clone, Copy)]
pub struct Name<'a>(pub &'a [u8]);

impl Name<'_> {
    /// The contents in the one encoding that all equal names share. A damaged name stays as it is.
    pub fn canonical(self) -> Vec<u8> {
        self.try_canonical().unwrap_or_else(|| self.0.to_vec())
    }

    fn try_canonical(self) -> Option<Vec<u8>> {
        let (mut parts, mut canonical) = (Reader(self.0), Vec::new());
        while !parts.is_empty() {
            let (mut part, mut attributes) = (Reader(parts.take(SET)?), Vec::new());
            while !part.is_empty() {
                attributes.push(canonical_attribute(part.sequence()?)?);
            }
            attributes.compact_sort();
            canonical.extend(der::wrap(SET, &[&attributes.concat()]));
        }
        Some(canonical)
    }

    /// The first CN, exactly as it is written. `None` also if it is not text.
    pub fn common_name(self) -> Option<String> {
        let mut parts = Reader(self.0);
        loop {
            let mut part = Reader(parts.take(SET)?);
            while !part.is_empty() {
                let mut attribute = part.sequence()?;
                if attribute.take(OID)? == COMMON_NAME {
                    return text(attribute.any()?);
                }
            }
        }
    }
}

impl PartialEq for Name<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.canonical() == other.canonical()
    }
}

fn canonical_attribute(mut attribute: Reader<'_>) -> Option<Vec<u8>> {
    let (oid, value) = (attribute.element(OID)?, attribute.any()?);
    let value = text(value).map_or_else(|| value.whole.to_vec(), |text| canonical_string(&text));
    attribute.is_empty().then(|| der::wrap(SEQUENCE, &[oid.whole, &value]))
}

fn canonical_string(text: &str) -> Vec<u8> {
    let words: Vec<&str> =
        text.split([' ', '\t', '\n', '\x0b', '\x0c', '\r']).filter(|word| !word.is_empty()).collect();
    der::wrap(UTF8_STRING, &[words.join(" ").to_ascii_lowercase().as_bytes()])
}

fn text(string: Element<'_>) -> Option<String> {
    match string.tag {
        // UTF8String, PrintableString, IA5String, VisibleString.
        UTF8_STRING | 0x13 | 0x16 | 0x1a => String::from_utf8(string.contents.to_vec()).ok(),
        // TeletexString, which is Latin-1 in practice.
        0x14 => Some(string.contents.iter().copied().map(char::from).collect()),
        // UniversalString.
        0x1c => match string.contents.as_chunks() {
            (units, []) => units.iter().map(|unit| char::from_u32(u32::from_be_bytes(*unit))).collect(),
            _ => None,
        },
        // BMPString.
        0x1e => match string.contents.as_chunks() {
            (pairs, []) => char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect(),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORGANIZATION: &[u8] = b"\x55\x04\x0a";

    fn attribute(oid: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
        der::wrap(SEQUENCE, &[&der::wrap(OID, &[oid]), &der::wrap(tag, &[value])])
    }

    fn with_common_name(tag: u8, value: &[u8]) -> Vec<u8> {
        der::wrap(SET, &[&attribute(COMMON_NAME, tag, value)])
    }

    #[test]
    fn string_type_case_and_white_space_make_no_difference() {
        let name = with_common_name(UTF8_STRING, "é ca".as_bytes());
        let table: [(u8, &[u8], bool); 8] = [
            (UTF8_STRING, " é \t CA ".as_bytes(), true),
            (0x14, b"\xe9 ca", true),
            (0x1e, b"\0\xe9\0 \0C\0a", true),
            (0x1c, b"\0\0\0\xe9\0\0\0 \0\0\0c\0\0\0a", true),
            (UTF8_STRING, "É ca".as_bytes(), false),
            (UTF8_STRING, "éca".as_bytes(), false),
            (UTF8_STRING, "é ca\0".as_bytes(), false),
            (der::OCTET_STRING, "é ca".as_bytes(), false),
        ];
        for (tag, value, is_equal) in table {
            assert_eq!(Name(&with_common_name(tag, value)) == Name(&name), is_equal, "{}", value.escape_ascii());
        }
    }

    #[test]
    fn order_counts_between_sets_and_not_within_one() {
        let (one, other) = (attribute(COMMON_NAME, 0x13, b"a"), attribute(ORGANIZATION, 0x13, b"a"));
        assert!(Name(&der::wrap(SET, &[&one, &other])) == Name(&der::wrap(SET, &[&other, &one])));
        let sets = |first: &[u8], second: &[u8]| [der::wrap(SET, &[first]), der::wrap(SET, &[second])].concat();
        assert!(Name(&sets(&one, &other)) != Name(&sets(&other, &one)));
    }
}
