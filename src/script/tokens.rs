//! Splits the source of a script into tokens, for a look at it before it runs. Code that does not compile gives some
//! tokens too.

use memchr::memmem;

/// A token of Lua 5.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token<'s> {
    /// A name or a keyword.
    Word(&'s [u8]),
    Number(&'s [u8]),
    /// What stands between the quotes. Escapes are not resolved.
    Text(&'s [u8]),
    Symbol(&'s [u8]),
}

/// The tokens of `source`, without comments.
pub fn tokens(mut source: &[u8]) -> impl Iterator<Item = Token<'_>> {
    std::iter::from_fn(move || {
        loop {
            let (token, length) = match source {
                [] => return None,
                [b'\t'..=b'\r' | b' ', ..] => (None, 1),
                [b'-', b'-', rest @ ..] => {
                    let line = || count_while(rest, |byte| !matches!(byte, b'\n' | b'\r'));
                    (None, 2 + long_text(rest).map_or_else(line, |(_, length)| length))
                }
                _ => {
                    let (token, length) = first_token(source);
                    (Some(token), length)
                }
            };
            source = source.get(length..).unwrap_or_default();
            if token.is_some() {
                return token;
            }
        }
    })
}

/// The token at the start of `source`, which is not empty, and its length.
fn first_token(source: &[u8]) -> (Token<'_>, usize) {
    let word_length = count_while(source, is_of_word);
    let symbol = |length: usize| (Token::Symbol(&source[..length]), length);
    match source {
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            let mut length = count_while(source, |byte| byte.is_ascii_digit() || byte == b'.');
            if let [b'e' | b'E', b'+' | b'-', ..] = source[length..] {
                length += 2;
            }
            length += count_while(&source[length..], is_of_word);
            (Token::Number(&source[..length]), length)
        }
        _ if word_length > 0 => (Token::Word(&source[..word_length]), word_length),
        [quote @ (b'"' | b'\''), rest @ ..] => {
            let mut end = 0;
            while let Some(byte) = rest.get(end).filter(|byte| *byte != quote) {
                end += if *byte == b'\\' { 2 } else { 1 };
            }
            (Token::Text(rest.get(..end).unwrap_or(rest)), end + 2)
        }
        [b'.', b'.', b'.', ..] => symbol(3),
        [b'.', b'.', ..] | [b'=' | b'~' | b'<' | b'>', b'=', ..] => symbol(2),
        _ => long_text(source).map_or_else(|| symbol(1), |(text, length)| (Token::Text(text), length)),
    }
}

/// The content of `[[...]]` or `[==[...]==]` at the start of `source`, and the length with the brackets.
fn long_text(source: &[u8]) -> Option<(&[u8], usize)> {
    let rest = source.strip_prefix(b"[")?;
    let (level, rest) = rest.split_at(count_while(rest, |byte| byte == b'='));
    let rest = rest.strip_prefix(b"[")?;
    let end = memmem::find(rest, &[b"]", level, b"]"].concat()).unwrap_or(rest.len());
    Some((&rest[..end], end + 2 * (level.len() + 2)))
}

fn is_of_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// How many bytes at the start `holds` is true for.
pub(super) fn count_while(bytes: &[u8], holds: impl Fn(u8) -> bool) -> usize {
    bytes.iter().take_while(|byte| holds(**byte)).count()
}
