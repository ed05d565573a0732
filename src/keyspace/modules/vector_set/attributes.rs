//! Finds one member in the attributes of an element, which should be a JSON object.
//!
//! Attributes are not checked when they are set. As in Redis, only the text up to the wanted member must be sound, and
//! `\u` escapes are not decoded.

use std::borrow::Cow;

use crate::base::number::parse_f64;

/// What a filter computes with. Booleans are the numbers 0 and 1.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    Null,
    Number(f64),
    Text(Cow<'a, [u8]>),
    /// A JSON array, from behind its `[` on.
    Array(&'a [u8]),
    /// A list of the filter, by its index.
    List(usize),
}

/// The first member with this name. `None` if there is none, or it is or holds an object.
pub fn member<'a>(mut text: &'a [u8], name: &[u8]) -> Option<Value<'a>> {
    let text = &mut text;
    let mut opening = b'{';
    loop {
        expect(text, opening)?;
        expect(text, b'"')?;
        let own_name = quoted(text, b'"')?;
        expect(text, b':')?;
        if own_name == name {
            return value(text);
        }
        skip_value(text)?;
        opening = b',';
    }
}

/// The items of a [`Value::Array`], up to the first that is no [`Value`].
pub fn items(mut text: &[u8]) -> impl Iterator<Item = Value<'_>> {
    std::iter::from_fn(move || {
        let item = value(&mut text)?;
        if expect(&mut text, b',').is_none() {
            text = &[];
        }
        Some(item)
    })
}

/// Takes the text up to the closing quote, which it passes. A backslash keeps the next byte from closing it.
pub fn quoted<'a>(text: &mut &'a [u8], quote: u8) -> Option<&'a [u8]> {
    let mut length = 0;
    while *text.get(length)? != quote {
        length += if text[length] == b'\\' { 2 } else { 1 };
    }
    Some(&text.split_off(..=length)?[..length])
}

/// Takes the bytes at the beginning that fit.
pub fn take_while<'a>(text: &mut &'a [u8], fits: impl Fn(u8) -> bool) -> &'a [u8] {
    let (taken, rest) = text.split_at(text.iter().take_while(|byte| fits(**byte)).count());
    *text = rest;
    taken
}

/// Passes white space, and then this byte if it is there.
pub fn expect(text: &mut &[u8], byte: u8) -> Option<()> {
    *text = text.trim_ascii_start();
    *text = text.strip_prefix(&[byte])?;
    Some(())
}

fn value<'a>(text: &mut &'a [u8]) -> Option<Value<'a>> {
    *text = text.trim_ascii_start();
    let start = *text;
    skip_value(text)?;
    Some(match &start[..start.len() - text.len()] {
        [b'"', content @ .., _] => Value::Text(unescaped(content)),
        [b'[', content @ ..] if !has_object(content)? => Value::Array(content),
        b"true" => Value::Number(1.0),
        b"false" => Value::Number(0.0),
        b"null" => Value::Null,
        other => Value::Number(parse_f64(other)?),
    })
}

fn has_object(mut text: &[u8]) -> Option<bool> {
    loop {
        match text.split_off_first() {
            Some(b'"') => drop(quoted(&mut text, b'"')?),
            Some(b'{') => return Some(true),
            Some(_) => {}
            None => return Some(false),
        }
    }
}

fn skip_value(text: &mut &[u8]) -> Option<()> {
    *text = text.trim_ascii_start();
    if !b"\"[{".contains(text.first()?) {
        let word = [&b"true"[..], b"false", b"null"].into_iter().find_map(|word| text.strip_prefix(word));
        let Some(rest) = word else {
            let number = take_while(text, |byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
            return (!number.is_empty()).then_some(());
        };
        *text = rest;
        return Some(());
    }
    let mut depth = 0usize;
    loop {
        match text.split_off_first()? {
            b'"' => drop(quoted(text, b'"')?),
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(());
        }
    }
}

fn unescaped(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return text.into();
    }
    let mut bytes = text.iter().copied();
    let next = || match bytes.next()? {
        b'\\' => bytes.next().map(|escaped| match escaped {
            b'b' => 8,
            b'f' => 12,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            other => other,
        }),
        plain => Some(plain),
    };
    std::iter::from_fn(next).collect()
}
