//! The values in rows and expressions.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::codec::{Reader, put_bytes, put_number};

/// The digits that a computed number has in a reply, as in Redis.
const SHOWN_DIGITS: usize = 12;

/// The most lists within each other.
pub const LIST_DEPTH_MAX: usize = 32;

/// One value of a row.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    /// The document does not have the field. A reply leaves it out.
    #[default]
    Missing,
    Null,
    Number(f64),
    Text(Box<[u8]>),
    List(Vec<Value>),
}

impl From<bool> for Value {
    fn from(holds: bool) -> Value {
        Value::Number(f64::from(holds))
    }
}

impl From<&[u8]> for Value {
    fn from(text: &[u8]) -> Value {
        Value::Text(text.into())
    }
}

impl From<Option<f64>> for Value {
    fn from(number: Option<f64>) -> Value {
        number.map_or(Value::Null, Value::Number)
    }
}

impl Value {
    /// Whether the value is missing or null.
    pub fn is_absent(&self) -> bool {
        matches!(self, Value::Missing | Value::Null)
    }

    /// Whether a filter with this result lets a row pass.
    pub fn is_true(&self) -> bool {
        match self {
            Value::Missing | Value::Null => false,
            Value::Number(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(items) => !items.is_empty(),
        }
    }

    /// The number, or the one that a text spells. As in Redis, the empty text is 0.
    pub fn number(&self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(*number),
            Value::Text(text) if text.is_empty() => Some(0.0),
            Value::Text(text) => parse_number(text),
            _ => None,
        }
    }

    /// A text, or a number as a reply shows it.
    pub fn text(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Value::Number(number) => Some(format_number(*number).into_bytes().into()),
            Value::Text(text) => Some(Cow::Borrowed(text)),
            _ => None,
        }
    }

    /// The order of sorting: numbers, texts, lists, and last absent values.
    pub fn order(&self, other: &Value) -> Ordering {
        let rank = |value: &Value| match value {
            Value::Number(_) => 0,
            Value::Text(_) => 1,
            Value::List(_) => 2,
            Value::Missing | Value::Null => 3,
        };
        match (self, other) {
            (Value::Number(one), Value::Number(other)) => {
                one.partial_cmp(other).unwrap_or_else(|| one.is_nan().cmp(&other.is_nan()))
            }
            (Value::Text(one), Value::Text(other)) => one.cmp(other),
            (Value::List(one), Value::List(other)) => {
                let differing = one.iter().zip(other).map(|(one, other)| one.order(other)).find(|order| order.is_ne());
                differing.unwrap_or(one.len().cmp(&other.len()))
            }
            _ => rank(self).cmp(&rank(other)),
        }
    }

    /// The bytes that the value takes, about.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Value>()
            + match self {
                Value::Text(text) => text.len(),
                Value::List(items) => items.iter().map(Value::memory_bytes).sum(),
                _ => 0,
            }
    }

    /// Appends the value. Equal values have equal bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Value::Missing => out.push(0),
            Value::Null => out.push(1),
            Value::Number(number) => {
                out.push(2);
                // The sum has no negative zero.
                out.extend_from_slice(&(number + 0.0).to_le_bytes());
            }
            Value::Text(text) => {
                out.push(3);
                put_bytes(text, out);
            }
            Value::List(items) => {
                out.push(4);
                put_number(items.len() as u64, out);
                items.iter().for_each(|item| item.encode(out));
            }
        }
    }

    /// Reads what [`Value::encode`] has written, with lists at most `depth` deep.
    pub fn decode(reader: &mut Reader<'_>, depth: usize) -> Option<Value> {
        Some(match reader.number()? {
            0 => Value::Missing,
            1 => Value::Null,
            2 => Value::Number(reader.float()?),
            3 => reader.bytes()?.into(),
            4 => {
                let depth = depth.checked_sub(1)?;
                Value::List((0..reader.count()?).map(|_| Value::decode(reader, depth)).collect::<Option<_>>()?)
            }
            _ => return None,
        })
    }
}

/// The number that a text spells, which may be infinite. `None` for any other text.
pub fn parse_number(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.trim_ascii_start().parse::<f64>().ok().filter(|number| !number.is_nan())
}

/// An integer with all its digits, and any other number as C's `%.12g` prints it.
pub fn format_number(number: f64) -> String {
    if let Some(text) = format_special(number) {
        return text;
    }
    let scientific = format!("{number:.*e}", SHOWN_DIGITS - 1);
    let (digits, exponent) = scientific.split_once('e').expect("this format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    let without_zeros = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    match exponent {
        -4..12 => without_zeros(&format!("{number:.*}", (SHOWN_DIGITS as i32 - 1 - exponent) as usize)),
        _ => format!("{}e{exponent:+03}", without_zeros(digits)),
    }
}

/// Like [`format_number`], with more digits where the number needs them to be read back.
pub fn format_exactly(number: f64) -> String {
    let short = format_number(number);
    if short.parse() == Ok(number) || number.is_nan() { short } else { ryu::Buffer::new().format(number).to_owned() }
}

/// The text of an integer, or of a number that is not finite.
fn format_special(number: f64) -> Option<String> {
    match number {
        _ if number.is_nan() => Some("nan".to_owned()),
        _ if number.is_infinite() => Some(if number > 0.0 { "inf" } else { "-inf" }.to_owned()),
        _ if number.fract() == 0.0 && number.abs() < i64::MAX as f64 => {
            Some(itoa::Buffer::new().format(number as i64).to_owned())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_shown_as_redis_shows_them() {
        for (number, text) in [
            (-0.0, "0"),
            (1e15, "1000000000000000"),
            (1e15 + 0.5, "1e+15"),
            (1e20, "1e+20"),
            (1.0 / 3.0, "0.333333333333"),
            (0.00001234, "1.234e-05"),
            (0.0001234, "0.0001234"),
            (99.99999999999999, "100"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(format_number(number), text);
        }
        assert_eq!(format_exactly(1735689600.123456), "1735689600.123456");
    }
}
