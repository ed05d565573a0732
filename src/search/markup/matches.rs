//! Finds the words of a query in a text.
//!
//! Most queries say how their matches begin. Then the text is searched for these bytes, and only the words there are
//! read and stemmed. Otherwise each word is read.

use std::ops::Range;

use memchr::memmem;

use super::{GAP_WORDS_MAX, WORD_BYTES, end_of_context};
use crate::base::hash::HashMap;
use crate::base::sorting::CompactSort;
use crate::search::query::Pattern;
use crate::search::text::{Language, StopWords, for_each_word, is_in_word, make_lowercase, read_word, sound_term};

/// One document is marked without a pause, so its cost is limited. Each word costs 1. The first of equal words costs
/// [`NEW_WORD_EFFORT`] more if it is read, and 1 for each word of the query.
const EFFORT_MAX: usize = 1 << 20;
const NEW_WORD_EFFORT: usize = 8;
/// Each beginning takes a pass over the text.
const BEGINNINGS_MAX: usize = 16;
/// The letters beyond ASCII whose lower case begins with ASCII: İ, and the sign for kelvin.
const ASCII_IN_LOWER_CASE: [&str; 2] = ["\u{130}", "\u{212a}"];

/// A word of a text that the query searches for.
#[derive(Debug, PartialEq, Eq)]
pub struct Match {
    pub bytes: Range<usize>,
    /// The words since the last match. More than [`GAP_WORDS_MAX`] count as one more than that.
    pub gap_words: usize,
    /// The index of its pattern.
    pub wanted: usize,
}

/// What is searched for in one field.
pub struct Wanted<'a> {
    pub patterns: Vec<&'a Pattern>,
    /// `None` if the field has no stems.
    pub language: Option<Language>,
    pub has_sounds: bool,
    pub stop_words: &'a StopWords,
}

/// Returns the index of the pattern that a word in lower case matches.
type Judge<'a> = &'a mut dyn FnMut(&[u8]) -> Option<usize>;

impl Wanted<'_> {
    /// `effort` is what the document's texts have cost so far. Words beyond [`EFFORT_MAX`] are not found.
    pub fn find_in(&self, text: &[u8], effort: &mut usize) -> Vec<Match> {
        let bytes_max = if self.patterns.is_empty() { 0 } else { EFFORT_MAX.saturating_sub(*effort) * WORD_BYTES };
        let text = if text.len() > bytes_max { &text[..end_of_context(text, 0..bytes_max)] } else { text };
        let effort_min = *effort + text.len() / WORD_BYTES;
        let mut known: HashMap<Box<[u8]>, Option<usize>> = HashMap::default();
        let mut judge = |word: &[u8]| {
            *effort += 1;
            known.get(word).copied().unwrap_or_else(|| {
                *effort += NEW_WORD_EFFORT + self.patterns.len();
                (*effort < EFFORT_MAX).then(|| *known.entry(word.into()).or_insert(self.pattern_of(word))).flatten()
            })
        };
        let matches = match self.candidates(text) {
            Some(starts) => among_candidates(text, &starts, &mut judge),
            None => among_all_words(text, &mut judge),
        };
        *effort = effort_min.max(*effort);
        matches
    }

    fn pattern_of(&self, word: &[u8]) -> Option<usize> {
        let stem = self.language.and_then(|language| language.stem(word));
        let sound = self.has_sounds.then(|| sound_term(word)).flatten();
        let is_related = |pattern: &Pattern| {
            let Pattern::Expanded(wanted) = pattern else { return false };
            self.language.is_some() && (wanted.stem == word || stem.as_ref() == Some(&wanted.stem))
                || sound.is_some() && sound == wanted.sound
                || wanted.synonyms.binary_search_by(|synonym| synonym[..].cmp(word)).is_ok()
        };
        let found = self.patterns.iter().position(|pattern| pattern.matches(word) || is_related(pattern));
        found.filter(|_| !self.stop_words.contain(word))
    }

    /// Each match of ASCII letters begins with one of these. `None` if that is not known.
    fn beginnings(&self) -> Option<Vec<&[u8]>> {
        let mut all: Vec<&[u8]> = Vec::new();
        for pattern in &self.patterns {
            match pattern {
                Pattern::Exact(text) | Pattern::Prefix(text) => all.push(text),
                Pattern::Expanded(word) if !(self.has_sounds && word.sound.is_some()) => {
                    let of_stem = self.language.map_or(Some(&word.text[..]), |it| it.beginning_of_forms(&word.stem))?;
                    let others = word.synonyms.iter().chain([&word.text]).filter(|text| !text.starts_with(of_stem));
                    all.extend(others.map(Vec::as_slice).chain([of_stem]));
                }
                _ => return None,
            }
        }
        all.iter_mut().for_each(|text| *text = &text[..text.iter().take_while(|byte| byte.is_ascii()).count()]);
        (all.len() <= BEGINNINGS_MAX && all.iter().all(|text| !text.is_empty())).then_some(all)
    }

    /// Where the words begin that may match, in their order. `None` if any word may.
    fn candidates(&self, text: &[u8]) -> Option<Vec<usize>> {
        let beginnings = self.beginnings()?;
        let has = |bytes: &str| memmem::find(text, bytes.as_bytes()).is_some();
        let is_ascii = text.is_ascii();
        if has("\\") || !is_ascii && ASCII_IN_LOWER_CASE.into_iter().any(has) {
            return None;
        }
        let lower = text.to_ascii_lowercase();
        let begins_word = |at: &usize| is_in_word(text[*at]) && (*at == 0 || !is_in_word(text[at - 1]));
        let mut starts = Vec::new();
        beginnings.iter().for_each(|bytes| starts.extend(memmem::find_iter(&lower, bytes).filter(begins_word)));
        if !is_ascii && self.language.is_some_and(|language| language != Language::ENGLISH) {
            // The stem may have lost an accent.
            starts.extend((0..text.len()).filter(|at| !text[*at].is_ascii()).filter(begins_word));
        }
        starts.compact_sort_by_key(|at| *at);
        starts.dedup();
        Some(starts)
    }
}

/// The text has no escapes.
fn among_candidates(text: &[u8], starts: &[usize], judge: Judge<'_>) -> Vec<Match> {
    let mut matches: Vec<Match> = Vec::new();
    let mut word = Vec::new();
    for &start in starts {
        let bytes = start..start + read_word(&text[start..], &mut word);
        make_lowercase(&mut word);
        let Some(wanted) = judge(&word) else { continue };
        let gap = &text[matches.last().map_or(0, |last| last.bytes.end)..start];
        let others = gap.split(|byte| !is_in_word(*byte)).filter(|other| !other.is_empty());
        matches.push(Match { bytes, gap_words: others.take(GAP_WORDS_MAX + 1).count(), wanted });
    }
    matches
}

fn among_all_words(text: &[u8], judge: Judge<'_>) -> Vec<Match> {
    let mut matches = Vec::new();
    let mut gap_words = 0;
    for_each_word(text, &mut Vec::new(), &mut |word, bytes| match judge(word) {
        Some(wanted) => matches.push(Match { bytes, gap_words: std::mem::take(&mut gap_words), wanted }),
        None => gap_words = gap_words.min(GAP_WORDS_MAX) + 1,
    });
    matches
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::search::query::Word;
    use crate::search::text::lowercase;

    const TEXT: &str = "Dying men die, TRIED and try; skies sky. Possibility possible underwater Water-waters aaa aa \
        Äpfel apfel HÄUSER Haus École école ecole árboles arbol yeux Ёлки елка naïve NAÏVELY x_1 42";

    fn with_wanted(word: &[u8], language: Language, check: impl Fn(&Wanted<'_>)) {
        let stem = language.stem(word).unwrap_or_else(|| word.to_vec());
        let word = Word { text: word.to_vec(), stem, sound: None, synonyms: vec![b"men".to_vec()] };
        let patterns = [Pattern::Expanded(Box::new(word)), Pattern::Prefix(b"aa".to_vec())];
        let stop_words = &StopWords::default();
        check(&Wanted { patterns: patterns.iter().collect(), language: Some(language), has_sounds: false, stop_words });
    }

    #[test]
    fn the_search_for_beginnings_finds_what_reading_each_word_finds() {
        for name in ["english", "german", "french", "spanish", "russian", "dutch"] {
            for text in [TEXT, "wa\\ter x\\-water water", "s\u{212a}y sky \u{130}n i\u{307}n"].map(str::as_bytes) {
                for_each_word(text, &mut Vec::new(), &mut |word, _| {
                    with_wanted(word, Language::named(name.as_bytes()).unwrap(), |wanted| {
                        let all = among_all_words(text, &mut |word| wanted.pattern_of(word));
                        assert_eq!(wanted.find_in(text, &mut 0), all, "{name}: {}", word.escape_ascii());
                    });
                });
            }
        }
    }

    #[test]
    fn only_words_with_the_beginning_of_a_match_are_read() {
        with_wanted(b"watering", Language::ENGLISH, |wanted| {
            let starts = wanted.candidates(TEXT.as_bytes()).unwrap();
            assert_eq!(Vec::from_iter(starts.iter().map(|at| &TEXT[*at..at + 3])), ["men", "Wat", "wat", "aaa", "aa "]);
        });
    }

    #[test]
    fn only_the_listed_letters_become_ascii_in_lower_case() {
        let letters = ('\u{80}'..=char::MAX).filter(|letter| letter.is_uppercase()).map(String::from);
        let found = letters.filter(|letter| lowercase(letter.as_bytes()).iter().any(u8::is_ascii));
        assert_eq!(Vec::from_iter(found), ASCII_IN_LOWER_CASE);
    }
}
