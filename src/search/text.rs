//! Splits text into words, and finds their stems.

use std::borrow::Cow;

use frostem::Stemmer;

use super::error::{Quoted, SearchError, SearchResult};
use crate::base::hash::HashSet;

/// Only words with so many bytes have a stem.
const STEMMED_BYTES: std::ops::RangeInclusive<usize> = 4..=64;

const ENGLISH_STOP_WORDS: &str = "a an and are as at be but by for if in into is it no not of on or such that the their then \
                                  there these they this to was will with";

/// Whether a byte is part of a word without an escape.
#[inline]
pub fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Reads the word at the beginning of `text` into `word`, without its escapes. Returns the bytes that it takes in `text`.
pub fn read_word(text: &[u8], word: &mut Vec<u8>) -> usize {
    word.clear();
    let mut at = 0;
    loop {
        let length = text[at..].iter().take_while(|byte| is_in_word(**byte)).count();
        word.extend_from_slice(&text[at..at + length]);
        at += length;
        let [b'\\', escaped, ..] = text[at..] else { return at };
        word.push(escaped);
        at += 2;
    }
}

/// Calls `visit` with each word of a text, in lower case. `word` is a buffer.
pub fn for_each_word(mut text: &[u8], word: &mut Vec<u8>, visit: &mut dyn FnMut(&[u8])) {
    while let Some(start) = text.iter().position(|byte| is_in_word(*byte) || *byte == b'\\') {
        let length = read_word(&text[start..], word);
        if length > 0 {
            make_lowercase(word);
            visit(word);
        }
        text = &text[start + length.max(1)..];
    }
}

/// Converts to lower case: all letters of valid UTF-8, and otherwise those of ASCII.
pub fn make_lowercase(text: &mut Vec<u8>) {
    if text.is_ascii() {
        return text.make_ascii_lowercase();
    }
    match str::from_utf8(text) {
        // Letter by letter, so that the beginning of a word has the same form as in the whole word.
        Ok(valid) => *text = valid.chars().flat_map(char::to_lowercase).collect::<String>().into_bytes(),
        Err(_) => text.make_ascii_lowercase(),
    }
}

/// A copy in lower case, as [`make_lowercase`] makes it.
pub fn lowercase(text: &[u8]) -> Vec<u8> {
    let mut copy = text.to_vec();
    make_lowercase(&mut copy);
    copy
}

/// The language by whose rules stems are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Language(frostem::Algorithm);

impl Language {
    pub const ENGLISH: Language = Language(frostem::Algorithm::English);

    /// # Errors
    /// There is no stemmer for this language.
    pub fn named(name: &[u8]) -> SearchResult<Language> {
        match String::from_utf8_lossy(name).to_lowercase().as_str() {
            "chinese" => Err(SearchError::unsupported("LANGUAGE chinese")),
            lower => frostem::Algorithm::from_name(lower)
                .map(Language)
                .map_err(|_| SearchError(format!("No such language `{}`", Quoted(name)))),
        }
    }

    pub fn name(self) -> &'static str {
        self.0.name()
    }

    /// The stem of a word in lower case. `None` if the word is its own stem.
    pub fn stem(self, word: &[u8]) -> Option<Vec<u8>> {
        let text = str::from_utf8(word).ok().filter(|_| STEMMED_BYTES.contains(&word.len()))?;
        let stem: Cow<'_, str> = Stemmer::new(self.0).stem(text);
        (stem != text && !stem.is_empty()).then(|| stem.into_owned().into_bytes())
    }
}

/// The words that are neither indexed nor searched for.
#[derive(Clone, Debug)]
pub struct StopWords {
    words: HashSet<Box<[u8]>>,
    longest_bytes: usize,
}

impl Default for StopWords {
    /// The usual English ones.
    fn default() -> StopWords {
        StopWords::new(ENGLISH_STOP_WORDS.split(' ').map(str::as_bytes))
    }
}

impl StopWords {
    pub fn new<'a>(words: impl Iterator<Item = &'a [u8]>) -> StopWords {
        let words: HashSet<Box<[u8]>> = words.map(|word| lowercase(word).into()).collect();
        StopWords { longest_bytes: words.iter().map(|word| word.len()).max().unwrap_or(0), words }
    }

    /// `word` must be in lower case.
    #[inline]
    pub fn contain(&self, word: &[u8]) -> bool {
        word.len() <= self.longest_bytes && self.words.contains(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_separates_words_unless_it_is_escaped() {
        let mut words = Vec::new();
        let text = "A-b c\\-D, ÄÖ\nx_y don't 1.5\\";
        for_each_word(text.as_bytes(), &mut Vec::new(), &mut |word| {
            words.push(String::from_utf8(word.to_vec()).unwrap())
        });
        assert_eq!(words, ["a", "b", "c-d", "äö", "x_y", "don", "t", "1", "5"]);
    }
}
