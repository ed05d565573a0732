//! The key patterns of a selector, compiled. Most keys are told from most patterns by one comparison of eight bytes.

use crate::acl::{KeyPattern, KeyUse};
use crate::base::glob;

/// Patterns for keys.
pub struct KeyPatterns {
    /// For each pattern: how a key must begin. Apart from the rest, so that they share few cache lines.
    heads: Vec<Head>,
    patterns: Vec<Compiled>,
}

/// Up to eight literal bytes at the beginning of a pattern.
#[derive(Clone, Copy)]
struct Head {
    bytes: u64,
    mask: u64,
}

struct Compiled {
    glob: Vec<u8>,
    allows: KeyUse,
    /// The pattern is literal bytes, at least one, and then `*`.
    is_prefix: bool,
}

impl KeyPatterns {
    pub fn compile(patterns: &[KeyPattern]) -> KeyPatterns {
        let (mut heads, mut compiled) = (Vec::new(), Vec::new());
        for KeyPattern { glob, allows } in patterns {
            let length = glob.iter().position(|byte| b"*?[\\".contains(byte)).unwrap_or(glob.len());
            let (literal, rest) = glob.split_at(length);
            heads.push(Head { bytes: first_word(literal), mask: first_word(&[0xff; 8][..length.min(8)]) });
            compiled.push(Compiled { glob: glob.clone(), allows: *allows, is_prefix: length > 0 && rest == b"*" });
        }
        KeyPatterns { heads, patterns: compiled }
    }

    /// Whether one pattern matches the key and allows all of this use.
    #[inline]
    pub fn allow(&self, key: &[u8], wanted: KeyUse) -> bool {
        let word = first_word(key);
        let mut candidates = self.heads.iter().zip(&self.patterns).filter(|(head, _)| word & head.mask == head.bytes);
        candidates.any(|(_, pattern)| pattern.allows.covers(wanted) && pattern.matches(key))
    }

    /// Whether one pattern allows this use of every key that begins with `prefix`.
    pub fn allow_prefix(&self, prefix: &[u8], wanted: KeyUse) -> bool {
        // A star in a class, or behind a backslash, stands for itself.
        let ends_with_star = |glob: &[u8]| glob.ends_with(b"*") && !glob.ends_with(b"\\*") && !glob.contains(&b'[');
        let covers = |pattern: &Compiled| {
            pattern.allows.covers(wanted) && ends_with_star(&pattern.glob) && pattern.matches(prefix)
        };
        self.allow_every_key(wanted) || self.patterns.iter().any(covers)
    }

    /// Whether the pattern `*` allows this use.
    pub fn allow_every_key(&self, wanted: KeyUse) -> bool {
        self.patterns.iter().any(|pattern| pattern.glob == b"*" && pattern.allows.covers(wanted))
    }
}

impl Compiled {
    #[inline]
    fn matches(&self, key: &[u8]) -> bool {
        match self.glob.split_last() {
            Some((_, prefix)) if self.is_prefix => key.starts_with(prefix),
            _ => glob::matches(&self.glob, key, false),
        }
    }
}

/// The first eight bytes, filled up with zeros.
#[inline]
fn first_word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(eight) => u64::from_le_bytes(*eight),
        None => bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    proptest! {
        #[test]
        fn a_compiled_pattern_matches_what_its_glob_matches(
            common in vec(select(&b"ab\0"[..]), 0..11),
            glob_end in vec(select(&b"ab**?[]\\"[..]), 0..3),
            key_end in vec(select(&b"ab*\0"[..]), 0..3),
            cut in 0..14usize,
        ) {
            let (glob, mut key) = ([&common[..], &glob_end].concat(), [common, key_end].concat());
            key.truncate(cut);
            let compiled = KeyPatterns::compile(&[KeyPattern { glob: glob.clone(), allows: KeyUse::READ }]);
            prop_assert_eq!(compiled.allow(&key, KeyUse::READ), glob::matches(&glob, &key, false));
            prop_assert!(!compiled.allow(&key, KeyUse::ALL));
        }
    }
}
