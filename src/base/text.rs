//! Reads text as people and their tools save it: configuration, ACL, password and PEM files, manifests, nodes.conf,
//! variables and options.
//!
//! Editors and shells add byte order marks, write UTF-16, end lines with CR or CRLF, and leave white space at the end.
//! These functions give the clean form, so that no reader takes such bytes for a part of a name or a password. Bytes
//! that are not UTF-8 pass unchanged, as they do in Redis.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

const DAMAGED_UTF16: &str = "the encoding is UTF-16, but the text is damaged or mixed with another. Save it as UTF-8";
const HAS_NUL: &str = "it has NUL bytes, so it is damaged or in an encoding such as UTF-16 or UTF-32. Save it as UTF-8";

/// Reads a whole file as it is.
///
/// # Errors
/// The file cannot be read, or has more than `bytes_max` bytes.
pub fn read_bytes(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("the file is too large: longer than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// Like [`to_utf8`], for text of which every line counts. A NUL byte would hide the rest of its line.
///
/// # Errors
/// Those of [`to_utf8`], or the text has a NUL byte.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, [u8]>, &'static str> {
    to_utf8(bytes).and_then(|text| if text.contains(&0) { Err(HAS_NUL) } else { Ok(text) })
}

/// The number of the line for which [`decode`] refuses these bytes, from 1. It is 0 if no single line is at fault.
pub fn undecodable_line(bytes: &[u8]) -> u64 {
    let Ok(text) = to_utf8(bytes) else { return 0 };
    (1..).zip(lines(&text)).find(|(_, line)| line.contains(&0)).map_or(0, |(number, _)| number)
}

/// Like [`decode`], but also ends lines with LF and removes invisible characters from both ends of each. The lines keep
/// their numbers.
///
/// # Errors
/// Those of [`decode`].
pub fn normalize(bytes: &[u8]) -> Result<Vec<u8>, &'static str> {
    Ok(lines(&decode(bytes)?).map(trim).collect::<Vec<_>>().join(&b'\n'))
}

/// Converts text with the byte order mark of UTF-16 to UTF-8. Other bytes stay as they are. [`lines`] removes the mark.
///
/// # Errors
/// The UTF-16 is damaged.
pub fn to_utf8(bytes: &[u8]) -> Result<Cow<'_, [u8]>, &'static str> {
    let unit_of = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return Ok(Cow::Borrowed(bytes)),
    };
    // Lines that a shell has appended in UTF-8 would decode as other characters, and be lost in a comment or a value. In
    // UTF-16, a line end has a NUL byte.
    let last = bytes.rsplit(|byte| *byte == 0).next().and_then(|rest| rest.utf8_chunks().last());
    let tail = last.filter(|chunk| chunk.invalid().is_empty()).map_or("", |chunk| chunk.valid());
    if tail == "\r\n" || tail.len() > 3 && tail.contains(['\n', '\r']) {
        return Err(DAMAGED_UTF16);
    }
    let (pairs, rest) = bytes.as_chunks::<2>();
    match char::decode_utf16(pairs.iter().copied().map(unit_of)).collect::<Result<String, _>>() {
        Ok(text) if rest.is_empty() => Ok(Cow::Owned(text.into_bytes())),
        _ => Err(DAMAGED_UTF16),
    }
}

/// The lines of a text, which end with LF, CRLF or CR. After the last line end comes an empty line.
///
/// Byte order marks are removed from the start of every line, because files are also joined with `cat`.
pub fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let (line, after) = text.split_at(memchr::memchr2(b'\n', b'\r', text).unwrap_or(text.len()));
        rest = after.strip_prefix(b"\r\n").or(after.get(1..));
        Some(without_mark(line))
    })
}

/// Removes invisible characters from both ends.
pub fn trim(text: &[u8]) -> &[u8] {
    let start = text.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    trim_end(&text[start.len() - start.trim_start_matches(is_invisible).len()..])
}

/// Removes byte order marks from the start of a value, and invisible characters from its end.
pub fn trim_value(value: &[u8]) -> &[u8] {
    trim_end(without_mark(value))
}

/// Removes byte order marks from the start of a value, and line ends from its end. Blanks stay.
pub fn trim_line_ends(value: &[u8]) -> &[u8] {
    let value = without_mark(value);
    let ends_count = value.iter().rev().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    &value[..value.len() - ends_count]
}

/// Whether a character is white space of Unicode, has no width, or is the end-of-file mark of DOS.
pub fn is_invisible(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{feff}' | '\u{200b}' | '\u{1a}')
}

/// The `reason` for refusing `line`, followed by what [`lookalike`] finds in it.
pub fn with_lookalike(reason: &str, line: &[u8]) -> String {
    lookalike(line).map_or_else(|| reason.to_owned(), |found| format!("{reason}. {found}"))
}

/// Names the first character of a line that cannot be seen or passes for one of ASCII, and what to do about it. Word
/// processors, web pages and terminals put such characters into copied text.
pub fn lookalike(line: &[u8]) -> Option<String> {
    let describe = |character: char| {
        let (kind, remedy) = match character {
            '\t' | '\n' | '\r' | ' ' => return None,
            '\0' => ("NUL byte", "The file is damaged, or in an encoding such as UTF-16. Save it as UTF-8"),
            '\u{2018}'..='\u{201f}' => ("typographic quote", "Replace it with a plain one"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("typographic dash", "Replace it with a hyphen"),
            '\u{ad}' | '\u{200c}'..='\u{200f}' | '\u{2060}' => ("invisible character", "Remove it"),
            _ if is_invisible(character) => ("invisible character", "Replace it with a blank"),
            _ if character.is_control() => ("control character", "Remove it"),
            _ => return None,
        };
        Some(format!("The line has the {kind} U+{:04X}. {remedy}", u32::from(character)))
    };
    String::from_utf8_lossy(line).chars().find_map(describe)
}

fn trim_end(text: &[u8]) -> &[u8] {
    let last = text.utf8_chunks().last().filter(|chunk| chunk.invalid().is_empty());
    let end = last.map_or("", |chunk| chunk.valid());
    &text[..text.len() - (end.len() - end.trim_end_matches(is_invisible).len())]
}

fn without_mark(mut text: &[u8]) -> &[u8] {
    while let Some(rest) = text.strip_prefix(BYTE_ORDER_MARK) {
        text = rest;
    }
    text
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A text with LF line ends in every form that must be read like the text itself.
    pub fn saved_forms(text: &str) -> Vec<Vec<u8>> {
        let mut forms = Vec::new();
        for line_end in ["\n", "\r\n", "\r", " \t\n", "\u{a0}\r\n"] {
            let text = text.replace('\n', line_end);
            let marked = format!("\u{feff}{text}");
            forms.push(marked.encode_utf16().flat_map(u16::to_le_bytes).collect());
            forms.push(marked.encode_utf16().flat_map(u16::to_be_bytes).collect());
            forms.extend([marked.into_bytes(), text.into_bytes()]);
        }
        forms
    }

    #[test]
    fn every_saved_form_has_the_same_lines() {
        for text in ["a\n", "# für 上海\n\nrequirepass x\n", "пароль", "# 以上"] {
            for form in saved_forms(text) {
                let decoded = decode(&form).unwrap();
                assert!(lines(&decoded).map(trim).eq(text.split('\n').map(str::as_bytes)), "{}", form.escape_ascii());
            }
        }
    }

    #[test]
    fn text_that_cannot_be_decoded_is_refused_with_its_encoding() {
        let table: [(&[u8], &str); 10] = [
            (b"\xff\xfe#\0\nrequirepass secret\n", DAMAGED_UTF16),
            (b"\xff\xfe#\0\nrequirepass caff\xc3\xa8\n", DAMAGED_UTF16),
            (b"\xff\xfep\0w\0\r\n", DAMAGED_UTF16),
            (b"\xff\xfea\0b", DAMAGED_UTF16),
            (b"\xff\xfe\x00\xd8a\0", DAMAGED_UTF16),
            (b"\xff\xfe\0\0a\0\0\0", HAS_NUL),
            (b"a\0b\0", HAS_NUL),
            (b"maxmemory 1gb\nh\0z\0", HAS_NUL),
            (b"key\nm\0o\0r\0e\0", HAS_NUL),
            (b"\0\0\0\0", HAS_NUL),
        ];
        for (bytes, reason) in table {
            assert_eq!(decode(bytes), Err(reason), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn bytes_that_are_not_utf8_stay() {
        assert_eq!(*decode(b"p\xe4ss\xa0").unwrap(), *b"p\xe4ss\xa0");
        assert_eq!(trim(b" \xa0p\xe4 \xa0 \n"), b"\xa0p\xe4 \xa0");
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_reader_panic(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            _ = decode(&bytes);
            for line in lines(&bytes) {
                prop_assert_eq!(trim(trim(line)), trim(trim_value(trim_line_ends(line))));
            }
        }
    }
}
