//! Numbers of documents: their text, their order, and their rounding to fewer bits.

use std::cmp::Ordering;

use super::{Document, Json};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    /// From -2^63 to 2^64 - 1.
    Integer(i128),
    /// Finite.
    Float(f64),
}

impl Number {
    pub(super) fn of_integer_text(text: &[u8]) -> Number {
        let digits = text.strip_prefix(b"-").unwrap_or(text);
        let magnitude = i128::from(digits.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')));
        Number::Integer(if digits.len() < text.len() { -magnitude } else { magnitude })
    }

    pub fn to_f64(self) -> f64 {
        match self {
            Number::Integer(integer) => integer as f64,
            Number::Float(float) => float,
        }
    }

    /// The integer, if the number is one that has 64 bits with a sign.
    pub fn to_i64(self) -> Option<i64> {
        if let Number::Integer(integer) = self { integer.try_into().ok() } else { None }
    }

    /// Compares the values, whether they are integers or not.
    pub fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(one), Number::Integer(other)) => Some(one.cmp(&other)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    /// Lets `read` see the number as a value.
    pub fn with_view<R>(self, read: impl FnOnce(Json<'_>) -> R) -> R {
        match self {
            Number::Integer(integer) => read(Json::Integer(itoa::Buffer::new().format(integer).as_bytes())),
            Number::Float(float) => read(Json::Float(ryu::Buffer::new().format_finite(float).as_bytes())),
        }
    }
}

impl From<Number> for Document {
    fn from(number: Number) -> Document {
        number.with_view(|view| Document::from(view))
    }
}

/// Reads a number in the syntax of JSON. The result is infinite for a text that is out of range.
pub(super) fn parse_float(text: &[u8]) -> f64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::INFINITY)
}

/// A format of floating-point numbers, for `JSON.SET ... FPHA`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    Half,
    BrainFloat,
    Single,
    Double,
}

impl Precision {
    /// Rounds a number to this format, and returns the number with the fewest digits that rounds to the same. `None` if
    /// it is too large.
    pub fn round(self, number: f64) -> Option<f64> {
        let rounded = Some(self.nearest(number)).filter(|rounded| rounded.is_finite())?;
        match self {
            Precision::Double => Some(rounded),
            Precision::Single => Some(parse_float(ryu::Buffer::new().format_finite(rounded as f32).as_bytes())),
            Precision::Half | Precision::BrainFloat => {
                let mut candidates = (0..9).map(|decimals| parse_float(format!("{rounded:.decimals$e}").as_bytes()));
                candidates.find(|candidate| self.nearest(*candidate) == rounded)
            }
        }
    }

    /// The nearest number of this format, with ties to even. Infinite if it is too large.
    fn nearest(self, number: f64) -> f64 {
        let (fraction_bits, exponent_max) = match self {
            Precision::Half => (10, 15),
            Precision::BrainFloat => (7, 127),
            Precision::Single => return f64::from(number as f32),
            Precision::Double => return number,
        };
        let exponent = ((number.to_bits() >> 52 & 0x7ff) as i32 - 1023).max(1 - exponent_max);
        let spacing = 2f64.powi(exponent - fraction_bits);
        let rounded = (number / spacing).round_ties_even() * spacing;
        if rounded.abs() < 2f64.powi(exponent_max + 1) { rounded } else { f64::INFINITY }
    }
}
