//! Reads the JSON files of a backup folder, which people also open in editors.
//!
//! miniserde does not say why it refuses a text. This module finds the place and the cause for the message.

use std::io::ErrorKind;
use std::path::Path;

use miniserde::Deserialize;
use miniserde::json::{self, Value};

use super::file_failure;
use crate::admin::Failure;
use crate::admin::json_api::at;
use crate::base::text;

/// More than the manifest of 16384 shards.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads a file in any encoding that [`text::normalize`] knows. Returns `None` if it does not exist.
///
/// # Errors
/// The file is unreadable, or is not JSON. The message has the path, the line and the cause.
pub fn read(path: &Path) -> Result<Option<Value>, Failure> {
    match text::read_bytes(path, FILE_BYTES_MAX) {
        Ok(bytes) => parse(&bytes).map(Some).map_err(|why| Failure::line(format!("{}: {why}", path.display()))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_failure(path, &error)),
    }
}

/// The field `name` of an object. A missing field counts as null. `expected` describes `T` for the message.
///
/// # Errors
/// The field is missing, or is no `T`.
pub fn field<T: Deserialize>(object: &Value, name: &str, expected: &str) -> Result<T, String> {
    let value = at(object, name);
    json::from_str(&json::to_string(value.unwrap_or(&Value::Null))).map_err(|_| match value {
        Some(_) => format!("\"{name}\" must be {expected}"),
        None => format!("\"{name}\" is missing"),
    })
}

fn parse(bytes: &[u8]) -> Result<Value, String> {
    let bytes = text::normalize(bytes)?;
    let at_line = |offset: usize, cause: &str| {
        let number = memchr::memchr_iter(b'\n', &bytes[..offset]).count() + 1;
        format!("line {number}: {cause}")
    };
    let text = str::from_utf8(&bytes).map_err(|error| at_line(error.valid_up_to(), "the encoding is not UTF-8"))?;
    if text.trim().is_empty() {
        return Err("the file is empty".to_owned());
    }
    json::from_str(text).map_err(|_| {
        let (offset, cause) = first_fault(text.trim_end());
        // A manifest is written as one line, so the message also quotes the place.
        let found: String = text[offset..].lines().next().unwrap_or_default().chars().take(20).collect();
        let place = if found.is_empty() { String::new() } else { format!(", at '{}'", found.escape_debug()) };
        at_line(offset, &text::with_lookalike(&format!("{cause}{place}"), found.as_bytes()))
    })
}

/// What may come next in a JSON text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Value,
    Name,
    Colon,
    CommaOrClose,
    End,
}

/// The offset and the cause of the first fault in a text that is not JSON.
fn first_fault(text: &str) -> (usize, &'static str) {
    let mut closers = Vec::new();
    let mut expected = Expected::Value;
    let mut previous = "";
    let mut rest = text;
    loop {
        rest = rest.trim_start_matches([' ', '\t', '\n']);
        let offset = text.len() - rest.len();
        let token = first_token(rest);
        let is_close = closers.last() == Some(&token);
        let after_value = |depth: usize| if depth == 0 { Expected::End } else { Expected::CommaOrClose };
        let is_scalar = || json::from_str::<Value>(token).is_ok();
        expected = match (expected, token) {
            (Expected::End, _) => return (offset, "text follows the end of the JSON"),
            (_, "") => return (offset, "the file ends too early, so it is damaged"),
            _ if is_close && previous == "," => return (offset, "JSON allows no comma before a closing bracket"),
            _ if is_close && (expected == Expected::CommaOrClose || matches!(previous, "{" | "[")) => {
                closers.pop();
                after_value(closers.len())
            }
            _ if token.starts_with(['/', '#']) => return (offset, "JSON allows no comments"),
            (Expected::Value, "{") => {
                closers.push("}");
                Expected::Name
            }
            (Expected::Value, "[") => {
                closers.push("]");
                Expected::Value
            }
            (Expected::Value, _) if is_scalar() => after_value(closers.len()),
            (Expected::Name, _) if token.starts_with('"') && is_scalar() => Expected::Colon,
            (Expected::Colon, ":") => Expected::Value,
            (Expected::CommaOrClose, ",") if closers.last() == Some(&"}") => Expected::Name,
            (Expected::CommaOrClose, ",") => Expected::Value,
            (Expected::Value | Expected::Name, _) if token.starts_with('"') => {
                return (offset, "a string is damaged: it has no end, or a wrong escape");
            }
            (Expected::Value, _) => return (offset, "a JSON value is expected"),
            (Expected::Name, _) => return (offset, "a name in double quotes is expected"),
            (Expected::Colon, _) => return (offset, "a colon is expected"),
            (Expected::CommaOrClose, _) => return (offset, "a comma or a closing bracket is expected"),
        };
        previous = token;
        rest = &rest[token.len()..];
    }
}

/// The punctuation mark, string or bare word at the start of `text`. It is empty only if `text` is.
fn first_token(text: &str) -> &str {
    let length = match text.strip_prefix('"') {
        Some(inner) => {
            let mut is_escaped = false;
            let end = inner.bytes().position(|byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            });
            end.map_or(text.len(), |end| end + 2)
        }
        None => text.find(['{', '}', '[', ']', ':', ',', ' ', '\t', '\n']).map_or(text.len(), |end| end.max(1)),
    };
    &text[..length]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_saved_form_is_read() {
        for form in text::tests::saved_forms("{\n  \"a\": [1, \"ü\"]\n}\n") {
            assert_eq!(json::to_string(&parse(&form).unwrap()), "{\"a\":[1,\"ü\"]}");
        }
    }

    #[test]
    fn a_refusal_names_the_line_and_the_cause() {
        let table: [(&[u8], &str); 12] = [
            (b" \r\n", "the file is empty"),
            (b"{\"a\": [[], {}],\r\n}", "line 2: JSON allows no comma before a closing bracket, at '}'"),
            (b"{\n// note\n}", "line 2: JSON allows no comments, at '// note'"),
            (b"{\"a\\\"\": NaN}", "line 1: a JSON value is expected, at 'NaN}'"),
            (b"{\"a\":}", "line 1: a JSON value is expected, at '}'"),
            (b"[1\n2]", "line 2: a comma or a closing bracket is expected, at '2]'"),
            (b"{\"a\" 1}", "line 1: a colon is expected, at '1}'"),
            (b"{\"a\": 1,\n", "line 1: the file ends too early, so it is damaged"),
            (b"[\"ab", "line 1: a string is damaged"),
            (b"{}\n{}", "line 2: text follows the end of the JSON"),
            (b"[\n\"\xe4\"]", "line 2: the encoding is not UTF-8"),
            ("{“a”: 1}".as_bytes(), "line 1: a name in double quotes is expected, at '“a”: 1}'. The line has the typo"),
        ];
        for (bytes, start) in table {
            let message = parse(bytes).unwrap_err();
            assert!(message.starts_with(start), "{message}");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_the_reader_panic(text in "[{}\\[\\]:, \n\"\\\\1aü]{0,20}") {
            _ = parse(text.as_bytes());
        }
    }
}
