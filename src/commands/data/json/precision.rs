//! `JSON.SET ... FPHA`: the numbers of each array that has nothing else are rounded to a format of floating-point numbers.

use crate::engine::arguments::is_word;
use crate::engine::error::CommandError;
use crate::keyspace::modules::json::{Number, ParseError, Precision};

/// A format, and the error for a number that is too large for it.
pub type Format = (Precision, &'static str);

pub fn named(name: &[u8]) -> Result<Format, CommandError> {
    const FORMATS: [(&str, Format); 4] = [
        ("FP16", (Precision::Half, "value out of range for F16")),
        ("BF16", (Precision::BrainFloat, "value out of range for BF16")),
        ("FP32", (Precision::Single, "value out of range for F32")),
        ("FP64", (Precision::Double, "value out of range for F64")),
    ];
    let known = FORMATS.into_iter().find(|(known, _)| is_word(name, known));
    known.map(|(_, format)| format).ok_or(CommandError::text_static("ERR invalid FPHA type"))
}

/// Returns a text of JSON with its arrays of numbers rounded.
pub fn convert(text: &[u8], (precision, too_large): Format) -> Result<Vec<u8>, CommandError> {
    let (mut out, mut at, mut is_in_string) = (Vec::with_capacity(text.len()), 0, false);
    while let Some(&byte) = text.get(at) {
        let length = if byte == b'\\' { 2 } else { 1 };
        out.extend(text.iter().skip(at).take(length));
        at += length;
        is_in_string ^= byte == b'"';
        let Some(numbers) = (byte == b'[' && !is_in_string).then(|| numbers_before_bracket(&text[at..])).flatten()
        else {
            continue;
        };
        at += numbers.len();
        for (index, number) in numbers.split(|byte| *byte == b',').enumerate() {
            let number = str::from_utf8(number.trim_ascii()).ok().and_then(|number| number.parse().ok());
            let rounded = number.and_then(|number| precision.round(number));
            let rounded = rounded
                .ok_or_else(|| CommandError::formatted(ParseError::after(&text[..=at], too_large).to_string()))?;
            out.extend((index > 0).then_some(b','));
            Number::Float(rounded).with_view(|view| view.write(&mut out));
        }
    }
    Ok(out)
}

/// The text up to the closing bracket, if it has at least one number and no other value.
fn numbers_before_bracket(text: &[u8]) -> Option<&[u8]> {
    let end = text.iter().position(|byte| !byte.is_ascii_digit() && !b"+-.eE, \t\r\n".contains(byte))?;
    (text[end] == b']' && !text[..end].trim_ascii().is_empty()).then(|| &text[..end])
}
