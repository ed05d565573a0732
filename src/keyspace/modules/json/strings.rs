//! Strings in the one escaped form that Redis prints: only the quote, the backslash and control characters are escaped.
//! So two strings are equal if their bytes are, and printing one is a copy.

use std::borrow::Cow;

/// The control characters that have a short escape, and its letter.
const SHORT_ESCAPES: [(u8, u8); 5] = [(8, b'b'), (12, b'f'), (b'\n', b'n'), (b'\r', b'r'), (b'\t', b't')];

/// A string or the name of a member: escaped, without its quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Text<'a>(pub(in crate::keyspace) &'a [u8]);

impl<'a> Text<'a> {
    pub fn unescaped(self) -> Cow<'a, [u8]> {
        let mut rest = self.0;
        let mut bytes = Vec::new();
        while let Some(at) = memchr::memchr(b'\\', rest) {
            let digit = |index: usize| char::from(rest[at + index]).to_digit(16).unwrap_or(0) as u8;
            let (byte, length) = match rest[at + 1] {
                b'u' => (digit(4) << 4 | digit(5), 6),
                letter => (control_character(letter).unwrap_or(letter), 2),
            };
            bytes.extend_from_slice(&rest[..at]);
            bytes.push(byte);
            rest = &rest[at + length..];
        }
        if bytes.is_empty() {
            return Cow::Borrowed(self.0);
        }
        bytes.extend_from_slice(rest);
        Cow::Owned(bytes)
    }

    /// The length of the unescaped string in bytes.
    pub fn unescaped_len(self) -> usize {
        let (mut rest, mut length) = (self.0, self.0.len());
        while let Some(at) = memchr::memchr(b'\\', rest) {
            let escape_bytes = if rest[at + 1] == b'u' { 6 } else { 2 };
            length -= escape_bytes - 1;
            rest = &rest[at + escape_bytes..];
        }
        length
    }
}

/// The control character that a backslash and this letter stand for.
pub(super) fn control_character(letter: u8) -> Option<u8> {
    SHORT_ESCAPES.iter().find(|(_, own)| *own == letter).map(|(byte, _)| *byte)
}

/// Appends the escaped form of unescaped bytes.
pub(super) fn push_escaped(bytes: &[u8], out: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b' '.. => out.push(byte),
            _ => match SHORT_ESCAPES.iter().find(|(own, _)| *own == byte) {
                Some((_, letter)) => out.extend_from_slice(&[b'\\', *letter]),
                None => out.extend_from_slice(&[
                    b'\\',
                    b'u',
                    b'0',
                    b'0',
                    b'0' + (byte >> 4),
                    DIGITS[usize::from(byte & 15)],
                ]),
            },
        }
    }
}

/// Why the text behind `\u` is no character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EscapeError {
    CutOff,
    NoDigit,
    /// No `\u` follows a leading surrogate.
    NoSecondEscape,
    LoneSurrogate,
}

/// Reads the four digits at `at`, and the escape that follows if they are a leading surrogate. Moves `at` behind what
/// it has read, also if that is wrong.
pub(super) fn read_unicode_escape(text: &[u8], at: &mut usize) -> Result<char, EscapeError> {
    let first = read_code_unit(text, at)?;
    if !(0xd800..0xdc00).contains(&first) {
        return char::from_u32(first.into()).ok_or(EscapeError::LoneSurrogate);
    }
    for expected in *b"\\u" {
        let byte = *text.get(*at).ok_or(EscapeError::CutOff)?;
        *at += 1;
        if byte != expected {
            return Err(EscapeError::NoSecondEscape);
        }
    }
    let pair = char::decode_utf16([first, read_code_unit(text, at)?]).next();
    pair.and_then(Result::ok).ok_or(EscapeError::LoneSurrogate)
}

fn read_code_unit(text: &[u8], at: &mut usize) -> Result<u16, EscapeError> {
    let Some(digits) = text.get(*at..*at + 4) else {
        *at = text.len();
        return Err(EscapeError::CutOff);
    };
    digits.iter().try_fold(0, |unit, digit| {
        *at += 1;
        Ok(unit << 4 | char::from(*digit).to_digit(16).ok_or(EscapeError::NoDigit)? as u16)
    })
}
