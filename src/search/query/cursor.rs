//! A place in the text of a query, and the tokens there.

use crate::search::error::{Quoted, SearchError, SearchResult};
use crate::search::text::{is_in_word, read_word};

/// The text of a query, and how much of it has been read.
#[derive(Clone, Copy)]
pub struct Cursor<'a> {
    text: &'a [u8],
    pub at: usize,
}

impl<'a> Cursor<'a> {
    pub fn new(text: &'a [u8]) -> Cursor<'a> {
        Cursor { text, at: 0 }
    }

    /// What has not been read.
    pub fn rest(&self) -> &'a [u8] {
        &self.text[self.at..]
    }

    pub fn skip_blanks(&mut self) -> &'a [u8] {
        self.at = self.text.len() - self.rest().trim_ascii_start().len();
        self.rest()
    }

    /// Skips what only separates words: blanks, and punctuation that has no meaning here. Returns what follows.
    pub fn skip_separators(&mut self, has_parameters: bool) -> &'a [u8] {
        loop {
            let follows_word = self.at > 0 && is_in_word(self.text[self.at - 1]);
            let is_separator = match self.rest() {
                [] | [b'=', b'>', ..] | [b'\\', _, ..] => false,
                // As in a date or an id, which are indexed as several words.
                [b'-', next, ..] => follows_word && next.is_ascii_digit(),
                [b'@', rest @ ..] => !begins_word(rest),
                [b'$', rest @ ..] => !(has_parameters && begins_word(rest)),
                [b'\'', rest @ ..] => follows_word || !has_parameters || !rest.contains(&b'\''),
                [byte, ..] => !is_in_word(*byte) && !b"()|-~:{}[]\"*%".contains(byte),
            };
            if !is_separator {
                return self.rest();
            }
            self.at += 1;
        }
    }

    /// Reads this token if it is next, without a blank before it.
    pub fn take_here(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    /// Reads this token if only blanks stand before it.
    pub fn take(&mut self, token: &str) -> bool {
        self.skip_blanks();
        self.take_here(token)
    }

    /// Reads `=>` and the bracket behind it, if these are next.
    pub fn take_arrow(&mut self, bracket: &str) -> bool {
        let mut ahead = *self;
        let is_next = ahead.take("=>") && ahead.take(bracket);
        self.at = if is_next { ahead.at } else { self.at };
        is_next
    }

    pub fn expect(&mut self, token: &str) -> SearchResult<()> {
        if self.take(token) { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// Reads a word that must be next, and returns it without its escapes.
    pub fn word(&mut self) -> SearchResult<Vec<u8>> {
        let mut word = Vec::new();
        self.at += read_word(self.rest(), &mut word);
        if word.is_empty() { Err(self.syntax_error()) } else { Ok(word) }
    }

    /// Reads up to the first of these bytes that is not escaped, and returns the text before it with its escapes.
    pub fn until(&mut self, ends: &[u8]) -> &'a [u8] {
        let start = self.at;
        while let Some(byte) = self.rest().first().filter(|byte| !ends.contains(byte)) {
            self.at = self.text.len().min(self.at + if *byte == b'\\' { 2 } else { 1 });
        }
        &self.text[start..self.at]
    }

    /// Reads a text in quotes if one begins here, and returns it with its escapes.
    pub fn quoted(&mut self) -> SearchResult<Option<&'a [u8]>> {
        let Some(quote) = ["\"", "'"].into_iter().find(|quote| self.take_here(quote)) else { return Ok(None) };
        let text = self.until(quote.as_bytes());
        self.expect(quote).map(|()| Some(text))
    }

    /// Reads `w'pattern'` if it begins here, and returns the pattern.
    pub fn wildcard(&mut self) -> SearchResult<Option<&'a [u8]>> {
        if !(self.rest().starts_with(b"w'") && self.rest()[2..].contains(&b'\'')) {
            return Ok(None);
        }
        self.at += 1;
        self.quoted()
    }

    /// Reads the rest of a list in square brackets, and returns its words. A `(` belongs to the word behind it.
    pub fn bracketed(&mut self) -> SearchResult<Vec<&'a [u8]>> {
        const WORDS_MAX: usize = 32;
        let mut words = Vec::new();
        while !self.take("]") {
            let start = self.at;
            if self.take_here(",") {
                continue;
            }
            if self.take_here("(") {
                self.skip_blanks();
            }
            if self.until(b" \t\r\n,]").is_empty() || words.len() == WORDS_MAX {
                return Err(self.syntax_error());
            }
            words.push(&self.text[start..self.at]);
        }
        Ok(words)
    }

    /// The error for the token at this place.
    pub fn syntax_error(&self) -> SearchError {
        let rest = self.rest();
        let near = &rest[..rest.iter().skip(1).position(|byte| !is_in_word(*byte)).map_or(rest.len(), |at| at + 1)];
        SearchError(format!("Syntax error at offset {} near {}", self.at, Quoted(near)))
    }
}

/// Whether a word begins with the first byte of a text.
pub fn begins_word(text: &[u8]) -> bool {
    matches!(text, [b'\\', _, ..]) || text.first().is_some_and(|byte| is_in_word(*byte))
}

/// The text without its backslashes, each of which keeps the byte behind it.
pub fn unescape(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied();
    std::iter::from_fn(|| bytes.next().map(|byte| if byte == b'\\' { bytes.next().unwrap_or(byte) } else { byte }))
        .collect()
}

/// Like [`unescape`], for the value of a parameter. As in Redis, a backslash stays unless punctuation or a blank follows it.
pub fn unescape_punctuation(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied().peekable();
    let is_escapable = |byte: &u8| byte.is_ascii_punctuation() || byte.is_ascii_whitespace();
    std::iter::from_fn(|| {
        let byte = bytes.next()?;
        Some(bytes.next_if(|next| byte == b'\\' && is_escapable(next)).unwrap_or(byte))
    })
    .collect()
}
