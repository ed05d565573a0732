//! The name of a script: the SHA-1 of its code.

use std::hash::{Hash, Hasher};

use sha1::{Digest as _, Sha1};

/// A SHA-1 as 40 hexadecimal digits in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest([u8; Digest::CHARACTERS]);

impl Hash for Digest {
    /// The first 64 bits of a SHA-1 tell scripts apart well enough.
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u128(u128::from_ne_bytes(self.0.as_chunks().0[0]));
    }
}

impl Digest {
    /// The length of the text.
    pub const CHARACTERS: usize = 40;

    /// The digest of these bytes.
    pub fn of(bytes: &[u8]) -> Digest {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [0; Digest::CHARACTERS];
        for (pair, byte) in text.as_chunks_mut().0.iter_mut().zip(Sha1::digest(bytes)) {
            *pair = [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
        }
        Digest(text)
    }

    /// What a client has named, in any case. `None` if the length is wrong. Other characters than digits match no script.
    pub fn named(text: &[u8]) -> Option<Digest> {
        let mut text: [u8; Digest::CHARACTERS] = text.try_into().ok()?;
        text.make_ascii_lowercase();
        Some(Digest(text))
    }

    /// The text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_found_by_its_text_in_any_case() {
        assert_eq!(Digest::of(b"abc").as_bytes(), b"a9993e364706816aba3e25717850c26c9cd0d89d");
        assert_eq!(Digest::named(b"A9993E364706816ABA3E25717850C26C9CD0D89D"), Some(Digest::of(b"abc")));
        assert_eq!(Digest::named(b"a9993e"), None);
    }
}
