//! The table of the functions in expressions.

use std::borrow::Cow;

use jiff::civil::DateTime;
use memchr::memmem;

use super::calendar;
use crate::base::geo::Position;
use crate::search::error::{Quoted, SearchError, SearchResult, check_limit, refuse};
use crate::search::text::lowercase;
use crate::search::value::{Value, parse_number};

/// The longest text that `format` makes.
const FORMATTED_BYTES_MAX: usize = 1 << 20;
/// The most pieces that `split` returns, as in Redis.
const PIECES_MAX: usize = 1024;

type Arguments<'a> = &'a [Cow<'a, Value>];

/// One function.
#[derive(Debug)]
pub struct Function {
    name: &'static str,
    body: Body,
}

#[derive(Debug)]
enum Body {
    /// Of one number. Any other argument gives NaN.
    Math(fn(f64) -> f64),
    /// Of a Unix time in seconds, in UTC. Any other argument gives null.
    Date(fn(DateTime) -> i64),
    /// Rounds a Unix time down to so many seconds.
    Round(f64),
    /// With the least and the most arguments.
    Other(usize, usize, fn(Arguments<'_>) -> SearchResult<Value>),
}

const FUNCTIONS: &[Function] = &[
    Function { name: "abs", body: Body::Math(f64::abs) },
    Function { name: "ceil", body: Body::Math(f64::ceil) },
    Function { name: "exp", body: Body::Math(f64::exp) },
    Function { name: "floor", body: Body::Math(f64::floor) },
    Function { name: "log", body: Body::Math(f64::ln) },
    Function { name: "log2", body: Body::Math(f64::log2) },
    Function { name: "sqrt", body: Body::Math(f64::sqrt) },
    Function { name: "minute", body: Body::Round(60.0) },
    Function { name: "hour", body: Body::Round(3600.0) },
    Function { name: "day", body: Body::Round(86_400.0) },
    Function { name: "month", body: Body::Date(calendar::start_of_month) },
    Function { name: "year", body: Body::Date(|time| time.year().into()) },
    Function { name: "monthofyear", body: Body::Date(|time| i64::from(time.month()) - 1) },
    Function { name: "dayofyear", body: Body::Date(|time| i64::from(time.day_of_year()) - 1) },
    Function { name: "dayofmonth", body: Body::Date(|time| time.day().into()) },
    Function { name: "dayofweek", body: Body::Date(|time| time.weekday().to_sunday_zero_offset().into()) },
    Function { name: "timefmt", body: Body::Other(1, 2, format_time) },
    Function {
        name: "parsetime",
        body: Body::Other(2, 2, |all| Ok(calendar::parse(text(all, 0)?, text(all, 1)?).into())),
    },
    Function {
        name: "lower",
        body: Body::Other(1, 1, |all| Ok(text(all, 0).map_or(Value::Null, |text| Value::Text(lowercase(text).into())))),
    },
    Function { name: "upper", body: Body::Other(1, 1, |all| Ok(text(all, 0).map_or(Value::Null, uppercase))) },
    Function { name: "strlen", body: Body::Other(1, 1, |all| Ok(Value::Number(text(all, 0)?.len() as f64))) },
    Function { name: "startswith", body: Body::Other(2, 2, |all| Ok(text(all, 0)?.starts_with(text(all, 1)?).into())) },
    Function { name: "contains", body: Body::Other(2, 2, count_occurrences) },
    Function { name: "substr", body: Body::Other(3, 3, substring) },
    Function { name: "format", body: Body::Other(1, usize::MAX, format) },
    Function { name: "split", body: Body::Other(1, 3, split) },
    Function { name: "to_str", body: Body::Other(1, 1, |all| Ok(Value::from(&*all[0].text().unwrap_or_default()))) },
    Function { name: "to_number", body: Body::Other(1, 1, to_number) },
    Function { name: "geodistance", body: Body::Other(2, 4, geo_distance) },
];

/// The function with this name in lower case.
pub fn find(name: &[u8]) -> Option<&'static Function> {
    FUNCTIONS.iter().find(|function| function.name.as_bytes() == name)
}

impl Function {
    /// Whether the function takes so many arguments.
    pub fn takes(&self, count: usize) -> bool {
        if let Body::Other(least, most, _) = self.body { (least..=most).contains(&count) } else { count == 1 }
    }

    /// # Errors
    /// An argument has the wrong type. The text names the function.
    pub fn call(&self, arguments: Arguments<'_>) -> SearchResult<Value> {
        let seconds = || arguments[0].number().filter(|seconds| *seconds >= 0.0 && seconds.is_finite());
        Ok(match self.body {
            Body::Math(formula) => Value::Number(arguments[0].number().map_or(f64::NAN, formula)),
            Body::Date(part) => seconds().and_then(calendar::date_time).map(|time| part(time) as f64).into(),
            Body::Round(unit) => seconds().map(|seconds| seconds - seconds % unit).into(),
            Body::Other(_, _, body) => {
                body(arguments).map_err(|error| SearchError(format!("{} in function '{}'", error.0, self.name)))?
            }
        })
    }
}

fn text<'a>(arguments: Arguments<'a>, at: usize) -> SearchResult<&'a [u8]> {
    match &*arguments[at] {
        Value::Text(text) => Ok(text),
        _ => refuse!("Invalid type for argument {at}: expected a string"),
    }
}

/// A text that may be left out.
fn text_or<'a>(arguments: Arguments<'a>, at: usize, default: &'a str) -> SearchResult<&'a [u8]> {
    if at < arguments.len() { text(arguments, at) } else { Ok(default.as_bytes()) }
}

fn integer(arguments: Arguments<'_>, at: usize) -> SearchResult<i64> {
    match *arguments[at] {
        Value::Number(number) => Ok(number as i64),
        _ => refuse!("Invalid type for argument {at}: expected a number"),
    }
}

fn uppercase(text: &[u8]) -> Value {
    Value::Text(
        str::from_utf8(text).map_or_else(|_| text.to_ascii_uppercase(), |text| text.to_uppercase().into_bytes()).into(),
    )
}

fn format_time(arguments: Arguments<'_>) -> SearchResult<Value> {
    let layout = text_or(arguments, 1, "%FT%TZ")?;
    let shown = arguments[0].number().and_then(|seconds| calendar::format(seconds, layout));
    Ok(shown.map_or(Value::Null, |text| text.as_bytes().into()))
}

/// Occurrences may overlap.
fn count_occurrences(arguments: Arguments<'_>) -> SearchResult<Value> {
    let mut rest = text(arguments, 0)?;
    let finder = memmem::Finder::new(text(arguments, 1)?);
    let mut count = 0.0;
    while let Some(at) = finder.find(rest) {
        count += 1.0;
        let Some(after) = rest.get(at + 1..) else { break };
        rest = after;
    }
    Ok(Value::Number(count))
}

/// A negative offset counts from the end, and gives nothing beyond the beginning. A negative length leaves out so many bytes at the end.
fn substring(arguments: Arguments<'_>) -> SearchResult<Value> {
    let whole = text(arguments, 0)?;
    let place = |number: i64, length: usize| {
        if number < 0 { length.saturating_sub(number.unsigned_abs() as usize) } else { length.min(number as usize) }
    };
    let offset = integer(arguments, 1)?;
    let rest = if offset < -(whole.len() as i64) { &[] } else { &whole[place(offset, whole.len())..] };
    Ok(rest[..place(integer(arguments, 2)?, rest.len())].into())
}

fn format(arguments: Arguments<'_>) -> SearchResult<Value> {
    let mut values = arguments[1..].iter();
    let mut layout = text(arguments, 0)?.iter();
    let mut out = Vec::new();
    while let Some(byte) = layout.next() {
        match (*byte == b'%').then(|| layout.next()) {
            None | Some(Some(b'%')) => out.push(*byte),
            Some(Some(b's')) => match values.next() {
                Some(value) => out.extend_from_slice(value.text().as_deref().unwrap_or(b"(null)")),
                None => refuse!("Not enough arguments"),
            },
            Some(_) => refuse!("Unknown format specifier passed"),
        }
        check_limit("bytes", out.len(), FORMATTED_BYTES_MAX)?;
    }
    Ok(Value::Text(out.into()))
}

/// The second argument has the separators, and the third the bytes that are stripped from each piece.
fn split(arguments: Arguments<'_>) -> SearchResult<Value> {
    let separators = text_or(arguments, 1, ",")?;
    let stripped = text_or(arguments, 2, " ")?;
    let strip = |piece: &[u8]| {
        let is_kept = |byte: &u8| !stripped.contains(byte);
        Some(Value::from(&piece[piece.iter().position(is_kept)?..=piece.iter().rposition(is_kept)?]))
    };
    Ok(Value::List(
        text(arguments, 0)?.split(|byte| separators.contains(byte)).filter_map(strip).take(PIECES_MAX).collect(),
    ))
}

fn to_number(arguments: Arguments<'_>) -> SearchResult<Value> {
    match arguments[0].number() {
        Some(number) => Ok(Value::Number(number)),
        None => refuse!("Cannot convert '{}'", Quoted(&arguments[0].text().unwrap_or_default())),
    }
}

/// In metres. Each of the two places is one text, or two numbers.
fn geo_distance(arguments: Arguments<'_>) -> SearchResult<Value> {
    let mut numbers = Vec::new();
    for argument in arguments {
        match &**argument {
            Value::Text(text) => numbers.extend(text.split(|byte| *byte == b',').take(5).map(parse_number)),
            other => numbers.push(other.number()),
        }
    }
    let places = match numbers[..] {
        [Some(a), Some(b), Some(c), Some(d)] => Position::new(a, b).zip(Position::new(c, d)),
        _ => None,
    };
    Ok(Value::Number(places.map_or(f64::NAN, |(one, other)| (one.distance_m(other) * 100.0).round() / 100.0)))
}
