//! The words or tags that one term of a query stands for.

use memchr::memmem;

/// A term of a query. Its text is in lower case, unless it is for tags that keep theirs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    Exact(Vec<u8>),
    Expanded(Box<Word>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// With `*` for any characters, `?` for one, and `\` before one that is meant literally.
    Wildcard(Vec<u8>),
    /// At most so many characters are inserted, removed or replaced.
    Fuzzy(Vec<char>, usize),
}

/// A word that also finds related ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    pub text: Vec<u8>,
    /// In fields with stems, it finds all words with this stem.
    pub stem: Vec<u8>,
    /// In fields with PHONETIC, it finds all words with this `sound_term`.
    pub sound: Option<Vec<u8>>,
    pub synonyms: Vec<Vec<u8>>,
}

impl Pattern {
    /// The word as it was written, unless this is a pattern that [needs a scan](Pattern::needs_scan).
    pub fn word(&self) -> Option<&[u8]> {
        match self {
            Pattern::Exact(text) => Some(text),
            Pattern::Expanded(word) => Some(&word.text),
            _ => None,
        }
    }

    /// Whether it must be compared with every term of a dictionary.
    pub fn needs_scan(&self) -> bool {
        self.word().is_none()
    }

    /// Whether a term matches. Related words are not considered.
    #[inline]
    pub fn matches(&self, term: &[u8]) -> bool {
        match self {
            Pattern::Exact(_) | Pattern::Expanded(_) => self.word() == Some(term),
            Pattern::Prefix(prefix) => term.starts_with(prefix),
            Pattern::Suffix(suffix) => term.last() == suffix.last() && term.ends_with(suffix),
            Pattern::Infix(infix) => memmem::find(term, infix).is_some(),
            Pattern::Wildcard(pattern) => matches_wildcard(pattern, term),
            Pattern::Fuzzy(word, edits_max) => is_within_edits(word, term, *edits_max),
        }
    }
}

/// A mismatch only ever returns to the last star, so the time is at most the product of the lengths.
fn matches_wildcard(mut pattern: &[u8], mut term: &[u8]) -> bool {
    let character_bytes = |text: &[u8]| 1 + text[1..].iter().take_while(|byte| **byte & 0xc0 == 0x80).count();
    let mut last_star = None;
    loop {
        (pattern, term) = match (pattern, term) {
            ([b'*', rest @ ..], _) => *last_star.insert((rest, term)),
            ([], []) => return true,
            ([b'?', rest @ ..], [_, ..]) => (rest, &term[character_bytes(term)..]),
            ([b'\\', wanted, rest @ ..], [byte, others @ ..]) if wanted == byte => (rest, others),
            ([wanted, rest @ ..], [byte, others @ ..]) if wanted == byte && *wanted != b'\\' => (rest, others),
            _ => match last_star {
                Some((rest, skipped @ [_, ..])) => *last_star.insert((rest, &skipped[character_bytes(skipped)..])),
                _ => return false,
            },
        };
    }
}

/// The most characters of a fuzzy word.
pub const FUZZY_CHARACTERS_MAX: usize = 100;

/// Whether the Levenshtein distance is at most `edits_max`.
fn is_within_edits(word: &[char], term: &[u8], edits_max: usize) -> bool {
    if term.len() + edits_max < word.len() || term.len() > 4 * (word.len() + edits_max) {
        return false;
    }
    let Ok(term) = str::from_utf8(term) else { return false };
    if term.chars().count().abs_diff(word.len()) > edits_max {
        return false;
    }
    // For each beginning of the word: its distance from the part of the term that has been read.
    let mut distances: [u8; FUZZY_CHARACTERS_MAX + 1] = std::array::from_fn(|length| length as u8);
    let distances = &mut distances[..=word.len()];
    for character in term.chars() {
        let mut diagonal = distances[0];
        distances[0] += 1;
        for (at, wanted) in word.iter().enumerate() {
            let replaced = diagonal + u8::from(*wanted != character);
            diagonal = distances[at + 1];
            distances[at + 1] = replaced.min(diagonal + 1).min(distances[at] + 1);
        }
        if distances.iter().all(|distance| usize::from(*distance) > edits_max) {
            return false;
        }
    }
    usize::from(distances[word.len()]) <= edits_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_and_edits_count_characters() {
        let wildcard = |pattern: &str, term: &str| Pattern::Wildcard(pattern.into()).matches(term.as_bytes());
        assert!(wildcard("h?l*o*", "hällo") && wildcard("*ab", "aab") && wildcard("a\\*", "a*") && wildcard("*", ""));
        assert!(!wildcard("h??llo", "hällo") && !wildcard("a\\*", "ab") && !wildcard("*a", "ab"));
        let fuzzy =
            |word: &str, edits, term: &str| Pattern::Fuzzy(word.chars().collect(), edits).matches(term.as_bytes());
        assert!(fuzzy("hello", 1, "hällo") && fuzzy("hello", 1, "hell") && fuzzy("hlelo", 2, "hello"));
        assert!(!fuzzy("hlelo", 1, "hello") && !fuzzy("hello", 1, "hel"));
    }
}
