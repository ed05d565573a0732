//! Numbers as C reads and writes them: `strtod` and `%.14g`, which Lua CJSON leaves them to.
//!
//! `encode` and `decode` call it; it knows neither Lua nor JSON.

use std::io::Write;

use crate::base::number::{hexadecimal_f64, split_sign};
use crate::script::tokens::count_while;

/// The powers of ten up to the most digits that a double always holds.
const POWERS_OF_TEN: [u64; 16] = {
    let mut powers = [1; _];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = 10 * powers[exponent - 1];
        exponent += 1;
    }
    powers
};

/// Appends a number as `%.{precision}g` does; `precision` is 1 to 14.
pub fn write(number: f64, precision: usize, out: &mut Vec<u8>) {
    let exact = number as i64;
    if exact as f64 == number
        && exact.unsigned_abs() < POWERS_OF_TEN[precision]
        && (exact != 0 || number.is_sign_positive())
    {
        out.extend_from_slice(itoa::Buffer::new().format(exact).as_bytes());
    } else if let Some((digits, decimals_count)) = short_decimal(number, precision) {
        let mut buffer = itoa::Buffer::new();
        let digits = buffer.format(digits).as_bytes();
        out.extend((number < 0.0).then_some(b'-'));
        place_point(digits, digits.len() as i32 - 1 - decimals_count, precision, out);
    } else if number.is_finite() {
        write_digits(number, precision, out);
    } else {
        out.extend(number.is_sign_negative().then_some(b'-'));
        out.extend_from_slice(if number.is_nan() { b"nan" } else { b"inf" });
    }
}

/// The digits and the number of decimals, if the number is the double nearest to a fraction with few decimals and at most
/// `precision` digits. Rounding it gives these digits again, because a double has more than 15.
fn short_decimal(number: f64, precision: usize) -> Option<(u64, i32)> {
    [10.0, 100.0, 1000.0].into_iter().zip(1..).find_map(|(scale, decimals_count)| {
        let digits = (number.abs() * scale + 0.5) as u64;
        let is_exact = digits as f64 / scale == number.abs() && !digits.is_multiple_of(10);
        (is_exact && digits < POWERS_OF_TEN[precision]).then_some((digits, decimals_count))
    })
}

/// Rust rounds to `precision` digits as C does; where the point goes and which zeros stay is `%g`'s.
fn write_digits(number: f64, precision: usize, out: &mut Vec<u8>) {
    let mut scientific = [0_u8; 32];
    let mut rest = &mut scientific[..];
    // One digit, the point, up to 13 more, `e` and an exponent: never more than the buffer holds.
    let _ = write!(rest, "{:.*e}", precision - 1, number.abs());
    let unused = rest.len();
    let scientific = &scientific[..scientific.len() - unused];
    let at = scientific.iter().position(|&byte| byte == b'e').unwrap_or(scientific.len());
    let exponent: i32 = std::str::from_utf8(&scientific[at + 1..]).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    let mut digits = [b'0'; 16];
    let mut len = 0;
    for &byte in scientific[..at].iter().filter(|byte| byte.is_ascii_digit()) {
        digits[len] = byte;
        len += 1;
    }
    while len > 1 && digits[len - 1] == b'0' {
        len -= 1;
    }
    if number.is_sign_negative() {
        out.push(b'-');
    }
    place_point(&digits[..len], exponent, precision, out);
}

/// Writes the digits of a number between 1 and 10 times ten to the `exponent`.
fn place_point(digits: &[u8], exponent: i32, precision: usize, out: &mut Vec<u8>) {
    let (first, others) = digits.split_at(1);
    if exponent < -4 || exponent >= precision as i32 {
        out.extend_from_slice(first);
        if !others.is_empty() {
            out.push(b'.');
            out.extend_from_slice(others);
        }
        let sign = if exponent < 0 { '-' } else { '+' };
        // Writing to a vector cannot fail.
        let _ = write!(out, "e{sign}{:02}", exponent.unsigned_abs());
    } else if exponent < 0 {
        out.extend_from_slice(b"0.");
        out.resize(out.len() + exponent.unsigned_abs() as usize - 1, b'0');
        out.extend_from_slice(digits);
    } else {
        let whole = exponent as usize + 1;
        if digits.len() <= whole {
            out.extend_from_slice(digits);
            out.resize(out.len() + whole - digits.len(), b'0');
        } else {
            out.extend_from_slice(&digits[..whole]);
            out.push(b'.');
            out.extend_from_slice(&digits[whole..]);
        }
    }
}

/// The number at the start of `text` and how many bytes it takes, as `strtod` reads it; nothing where none stands.
pub fn read(text: &[u8]) -> Option<(f64, usize)> {
    let (negative, rest) = split_sign(text);
    let (number, len) = if let Some(short) = read_short_decimal(rest) {
        short
    } else if starts_with_word(rest, b"inf") {
        (f64::INFINITY, if starts_with_word(rest, b"infinity") { 8 } else { 3 })
    } else if starts_with_word(rest, b"nan") {
        (f64::NAN, 3 + nan_payload(&rest[3..]))
    } else if let Some(hexadecimal) = read_hexadecimal(rest) {
        hexadecimal
    } else {
        read_decimal(rest)?
    };
    Some((if negative { -number } else { number }, text.len() - rest.len() + len))
}

pub fn starts_with_word(text: &[u8], word: &[u8]) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// The length of `(chars)`, which may follow a NaN.
fn nan_payload(text: &[u8]) -> usize {
    if text.first() != Some(&b'(') {
        return 0;
    }
    let len = 1 + count_while(&text[1..], |byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if text.get(len) == Some(&b')') { len + 1 } else { 0 }
}

/// Up to 15 digits, perhaps with a point, and no letter behind them. They and their power of ten are exact as doubles, so
/// the division rounds but once.
#[inline]
fn read_short_decimal(text: &[u8]) -> Option<(f64, usize)> {
    let (mut digits, mut len, mut point) = (0_i64, 0, None);
    for &byte in text {
        match byte {
            b'0'..=b'9' if len < POWERS_OF_TEN.len() - 1 => digits = digits * 10 + i64::from(byte - b'0'),
            b'.' if point.is_none() && len > 0 => point = Some(len),
            _ if byte.is_ascii_alphanumeric() => return None,
            _ => break,
        }
        len += 1;
    }
    let number = point.map_or(digits as f64, |at| digits as f64 / POWERS_OF_TEN[len - at - 1] as f64);
    (len > 0).then_some((number, len))
}

/// Digits, perhaps with a point and an exponent; of an exponent without digits nothing is taken.
fn read_decimal(text: &[u8]) -> Option<(f64, usize)> {
    let whole = count_while(text, |byte| byte.is_ascii_digit());
    let mut len = whole;
    let mut digits = whole;
    if text.get(len) == Some(&b'.') {
        let fraction = count_while(&text[len + 1..], |byte| byte.is_ascii_digit());
        digits += fraction;
        len += 1 + fraction;
    }
    if digits == 0 {
        return None;
    }
    len += exponent(&text[len..], b'e').map_or(0, |(_, len)| len);
    // Up to 18 digits and nothing else are an integer that rounds but once.
    if len == whole && whole <= 18 {
        let integer = text[..len].iter().fold(0_u64, |integer, digit| integer * 10 + u64::from(digit - b'0'));
        return Some((integer as f64, len));
    }
    let number = std::str::from_utf8(&text[..len]).ok()?.parse().ok()?;
    Some((number, len))
}

/// What an exponent counts as at most: more than any number of digits makes up for, and far from overflow.
const EXPONENT_MAX: i64 = 1 << 50;

/// The exponent that `mark` begins and its length.
fn exponent(text: &[u8], mark: u8) -> Option<(i64, usize)> {
    let (_, signed) = text.split_first().filter(|(first, _)| first.to_ascii_lowercase() == mark)?;
    let (negative, rest) = split_sign(signed);
    let digits = &rest[..count_while(rest, |byte| byte.is_ascii_digit())];
    let value = digits.iter().fold(0_i64, |value, digit| (value * 10 + i64::from(digit - b'0')).min(EXPONENT_MAX));
    (!digits.is_empty()).then_some((if negative { -value } else { value }, text.len() - rest.len() + digits.len()))
}

/// `0x`, digits with perhaps a point, perhaps `p` and a binary exponent. Nothing when no digit follows: then the zero
/// alone is the number.
fn read_hexadecimal(text: &[u8]) -> Option<(f64, usize)> {
    if !starts_with_word(text, b"0x") {
        return None;
    }
    // The first 60 bits, whether anything but zeros came behind them, and where the point is to go.
    let (mut bits, mut more, mut scale) = (0_u64, false, 0_i64);
    let (mut len, mut digits, mut point) = (2, 0, false);
    while let Some(&byte) = text.get(len) {
        if byte == b'.' && !point {
            point = true;
        } else if let Some(digit) = char::from(byte).to_digit(16) {
            digits += 1;
            if bits >> 56 == 0 {
                bits = bits << 4 | u64::from(digit);
                scale -= if point { 4 } else { 0 };
            } else {
                more |= digit != 0;
                scale += if point { 0 } else { 4 };
            }
        } else {
            break;
        }
        len += 1;
    }
    if digits == 0 {
        return None;
    }
    if let Some((power, taken)) = exponent(&text[len..], b'p') {
        scale += power;
        len += taken;
    }
    Some((hexadecimal_f64(bits.into(), scale, more), len))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(number: f64, precision: usize) -> String {
        let mut out = Vec::new();
        write(number, precision, &mut out);
        String::from_utf8(out).expect("ASCII")
    }

    #[test]
    fn numbers_are_written_as_printf_does() {
        for (number, precision, expected) in [
            (0.0, 14, "0"),
            (-0.0, 14, "-0"),
            (1.0, 14, "1"),
            (-120.0, 14, "-120"),
            (0.1, 14, "0.1"),
            (1.0 / 3.0, 14, "0.33333333333333"),
            (99_999_999_999_999.0, 14, "99999999999999"),
            (1e14, 14, "1e+14"),
            (123_456_789_012_345.0, 14, "1.2345678901234e+14"),
            (0.0001, 14, "0.0001"),
            (0.00001, 14, "1e-05"),
            (5e-324, 14, "4.9406564584125e-324"),
            (f64::MAX, 14, "1.7976931348623e+308"),
            (99.95, 3, "100"),
            (999.5, 3, "1e+03"),
            (0.5, 1, "0.5"),
            (25.0, 1, "2e+01"),
            (123.456, 4, "123.5"),
            (f64::INFINITY, 14, "inf"),
            (f64::NEG_INFINITY, 14, "-inf"),
        ] {
            assert_eq!(written(number, precision), expected, "{number} {precision}");
        }
    }

    #[test]
    fn short_decimals_get_the_digits_that_rounding_gives() {
        for thousandths in
            (-3000..3000).chain((0..13).flat_map(|power| [1, 7].map(|last| 10_i64.pow(power) * 99 + last)))
        {
            for precision in [1, 3, 14].into_iter().filter(|_| thousandths != 0) {
                let (number, mut rounded) = (thousandths as f64 / 1000.0, Vec::new());
                write_digits(number, precision, &mut rounded);
                assert_eq!(written(number, precision).as_bytes(), rounded, "{number} {precision}");
            }
        }
    }

    #[test]
    fn numbers_are_read_as_strtod_does() {
        for (text, number, len) in [
            ("0", 0.0, 1),
            ("-12x", -12.0, 3),
            ("+5", 5.0, 2),
            ("1.", 1.0, 2),
            (".5", 0.5, 2),
            ("1.5e3,", 1500.0, 5),
            ("1e", 1.0, 1),
            ("1e+", 1.0, 1),
            ("007", 7.0, 3),
            ("1e999", f64::INFINITY, 5),
            ("9007199254740993", 9_007_199_254_740_992.0, 16),
            ("99999999999999999999", 1e20, 20),
            ("0x", 0.0, 1),
            ("0x10", 16.0, 4),
            ("-0X.8p1", -1.0, 7),
            ("0x1p", 1.0, 3),
            ("0x1p-1074", 5e-324, 9),
            ("0x1p-1075", 0.0, 9),
            ("0x1.8p-1075", 5e-324, 11),
            ("0x1p99999999999999999999", f64::INFINITY, 24),
            ("0x1p-99999999999999999999", 0.0, 25),
            ("0x20000000000001", 9_007_199_254_740_992.0, 16),
            ("0x20000000000001000000000000000000001p-92", 9_007_199_254_740_994.0 / 256.0, 41),
            ("inf]", f64::INFINITY, 3),
            ("-Infinity", f64::NEG_INFINITY, 9),
            ("infinit", f64::INFINITY, 3),
        ] {
            assert_eq!(read(text.as_bytes()), Some((number, len)), "{text}");
        }
        for (text, len) in [("nan", 3), ("-NaN(1_a)", 9), ("nan(-)", 3), ("nan(1", 3)] {
            let (number, taken) = read(text.as_bytes()).expect(text);
            assert_eq!(
                (number.is_nan(), number.is_sign_negative(), taken),
                (true, text.starts_with('-'), len),
                "{text}"
            );
        }
        for text in ["", "-", "+", ".", "e5", "in", "x", "-.e1"] {
            assert_eq!(read(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn short_decimals_are_read_as_long_ones_are() {
        for digits in ["1", "305", "000000000000007", "123456789012345", "999999999999999", "9007199254740993"] {
            for text in (0..=digits.len()).map(|at| format!("{}.{},", &digits[..at], &digits[at..])) {
                assert_eq!(read(text.as_bytes()), read_decimal(text.as_bytes()), "{text}");
            }
        }
    }

    #[test]
    fn hexadecimal_numbers_round_once() {
        for bits in [1_u64, 3, 0x1234_5678_9abc_def0, u64::MAX, (1 << 54) + 2, (1 << 54) + 6, (1 << 60) - 1] {
            let text = format!("{bits:#x}");
            assert_eq!(read(text.as_bytes()), Some((bits as f64, text.len())), "{text}");
        }
    }
}
