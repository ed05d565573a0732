//! The elements that Redis keeps as doubles.
//!
//! A node keeps them as text. It still has to know them, because Redis's files have them in binary, and because AROP adds
//! the double, which can differ from the decimal number in its 17th digit.

use crate::base::number::{format_double, parse_f64};

/// Redis uses these bits of a double for its type.
const TAG_BITS: u64 = 0b11;
/// No double has a longer text without an exponent.
const TEXT_BYTES_MAX: usize = 32;

/// The element that Redis shows for a double in a file. A whole number ends with `.0`.
pub fn text_of_double(double: f64) -> Vec<u8> {
    let mut text = Vec::new();
    format_double(f64::from_bits(double.to_bits() & !TAG_BITS), &mut text);
    if text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-')) {
        text.extend_from_slice(b".0");
    }
    text
}

/// The double that Redis keeps in place of this element, if it does: one without an exponent that gives the same text back.
pub fn double_of_text(text: &[u8]) -> Option<f64> {
    let is_decimal = text.len() <= TEXT_BYTES_MAX && text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.'));
    let double = is_decimal.then(|| parse_f64(text))??;
    (double.to_bits() & TAG_BITS == 0 && text_of_double(double) == text).then_some(double)
}
