//! Splits text into words, and finds their stems and sounds.

use std::borrow::Cow;
use std::ops::Range;

use frostem::Stemmer;

use super::error::{SearchError, SearchResult};
use super::metaphone;
use crate::base::hash::HashSet;

/// Longer words have no stem.
const STEMMED_BYTES_MAX: usize = 64;

/// Only words with so many bytes have a sound.
const SOUNDED_BYTES: std::ops::RangeInclusive<usize> = 3..=64;

/// The first bytes of the terms that an index derives from words. A word begins with one only through an escape.
const STEM_MARK: u8 = 1;
const SOUND_MARK: u8 = 2;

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

/// Calls `visit` with each word of a text, in lower case, and with its bytes in the text. `word` is a buffer.
#[inline]
pub fn for_each_word(text: &[u8], word: &mut Vec<u8>, visit: &mut dyn FnMut(&[u8], Range<usize>)) {
    let mut at = 0;
    while let Some(skipped) = text[at..].iter().position(|byte| is_in_word(*byte) || *byte == b'\\') {
        let start = at + skipped;
        let length = read_word(&text[start..], word);
        if length > 0 {
            make_lowercase(word);
            visit(word, start..start + length);
        }
        at = start + length.max(1);
    }
}

/// The term under which an index with LANGUAGE_FIELD has the words with this stem.
pub fn stem_term(stem: &[u8]) -> Vec<u8> {
    [&[STEM_MARK], stem].concat()
}

/// The term under which a field with PHONETIC has the words that sound like this one, by Double Metaphone. `None` for a
/// word that is too short, too long, or without Latin consonants.
pub fn sound_term(word: &[u8]) -> Option<Vec<u8>> {
    let text = str::from_utf8(word).ok().filter(|_| SOUNDED_BYTES.contains(&word.len()))?;
    let plain = |letter| match letter {
        'ç' | 'ß' => Some('s'),
        'ñ' => Some('n'),
        'à'..='æ' | 'è'..='ï' | 'ò'..='ö' | 'ø'..='ü' => Some('a'),
        _ => Some(letter).filter(char::is_ascii_alphabetic),
    };
    let letters: String = text.chars().filter_map(plain).collect();
    let code = metaphone::code_of(&letters);
    (!code.is_empty()).then(|| [&[SOUND_MARK], &code[..]].concat())
}

/// Whether a term of a text field is a stem or a sound, and no word.
#[inline]
pub fn is_derived(term: &[u8]) -> bool {
    matches!(term, [STEM_MARK | SOUND_MARK, ..])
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
                .map_err(|_| SearchError("No such language".to_owned())),
        }
    }

    pub fn name(self) -> &'static str {
        self.0.name()
    }

    /// The stem of a word in lower case. `None` if the word is its own stem.
    pub fn stem(self, word: &[u8]) -> Option<Vec<u8>> {
        let text = str::from_utf8(word).ok().filter(|_| word.len() <= STEMMED_BYTES_MAX)?;
        let stem: Cow<'_, str> = Stemmer::new(self.0).stem(text);
        (stem != text && !stem.is_empty()).then(|| stem.into_owned().into_bytes())
    }

    /// How each word with this stem begins, if it begins with ASCII and has no escape. `None` if that is not known.
    pub fn beginning_of_forms(self, stem: &[u8]) -> Option<&[u8]> {
        use frostem::Algorithm::{Danish, English, French, German, Italian, Norwegian, Portuguese, Spanish, Swedish};
        match self.0 {
            // A new ending differs in two letters at most, as in "dying" and "die".
            English => stem.get(..stem.len().saturating_sub(2).max(1)),
            // These remove no prefix, but some change letters within the word.
            Danish | French | German | Italian | Norwegian | Portuguese | Spanish | Swedish => stem.get(..1),
            _ => None,
        }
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
    fn words_that_sound_alike_have_one_term() {
        let term = |word: &str| sound_term(word.as_bytes());
        assert!(term("john").is_some() && term("john") == term("jon") && term("morfix") == term("morphix"));
        assert!(term("françois") == term("fransois") && term("john") != term("mary"));
        assert_eq!([term("jo"), term("2024"), term("東京都")], [None, None, None]);
        let letters = "acghijlsz ";
        for number in (0..100_000usize).step_by(7) {
            let word: String = (0..5).filter_map(|at| letters.chars().nth(number / 10usize.pow(at) % 10)).collect();
            assert!(term(&word).is_none_or(|term| is_derived(&term)));
        }
    }

    #[test]
    fn a_word_has_the_beginning_that_its_stem_tells() {
        let letters = || ('a'..='z').map(String::from);
        let middles = ["", "e", "u", "y", "ä", "é", "k", "at", "ossi"];
        let endings =
            " s y ies ied ying ing ingly eed bility bilities ational izer ency ably ogist aux ement ungen ción";
        for name in "english danish french german italian norwegian portuguese spanish swedish".split(' ') {
            let language = Language::named(name.as_bytes()).unwrap();
            for start in letters().flat_map(|letter| middles.map(|middle| format!("{letter}{middle}"))) {
                for word in endings.split(' ').map(|ending| format!("{start}{ending}")) {
                    let Some(stem) = language.stem(word.as_bytes()) else { continue };
                    assert!(word.as_bytes().starts_with(language.beginning_of_forms(&stem).unwrap()), "{name}: {word}");
                }
            }
        }
    }

    #[test]
    fn punctuation_separates_words_unless_it_is_escaped() {
        let mut words = Vec::new();
        let text = "A-b c\\-D, ÄÖ\nx_y don't 1.5\\";
        for_each_word(text.as_bytes(), &mut Vec::new(), &mut |word, _| {
            words.push(String::from_utf8(word.to_vec()).unwrap())
        });
        assert_eq!(words, ["a", "b", "c-d", "äö", "x_y", "don", "t", "1", "5"]);
    }
}
