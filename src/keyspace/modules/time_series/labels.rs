//! The labels of a series, in one allocation. Each name and each value is its length in two bytes, and its bytes.
//! A length of 0 says that the real one follows in four bytes.

use super::Limits;

/// Names with values, in the order in which they were given. As in Redis, a name may come twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels(pub(super) Box<[u8]>);

impl Labels {
    /// Takes names and values in turn. A last name without a value is left out. `None` if a limit is exceeded.
    pub fn new(words: &[&[u8]], limits: Limits) -> Option<Labels> {
        let words = words.as_chunks::<2>().0.as_flattened();
        if words.len() > 2 * limits.labels_count || words.iter().any(|word| word.len() > limits.label_bytes) {
            return None;
        }
        let mut bytes = Vec::with_capacity(words.iter().map(|word| size_of::<u16>() + word.len()).sum());
        for word in words {
            let short_length = u16::try_from(word.len()).unwrap_or(0);
            bytes.extend_from_slice(&short_length.to_le_bytes());
            if short_length == 0 {
                bytes.extend_from_slice(&u32::try_from(word.len()).ok()?.to_le_bytes());
            }
            bytes.extend_from_slice(word);
        }
        Some(Labels(bytes.into()))
    }

    pub fn iter(&self) -> Pairs<'_> {
        Pairs(&self.0)
    }
}

/// Reads names with their values from the bytes of [`Labels`]. It ends where the bytes are damaged.
#[derive(Clone, Copy)]
pub struct Pairs<'a>(pub(super) &'a [u8]);

impl<'a> Pairs<'a> {
    /// The first value of a name.
    pub fn value_of(mut self, name: &[u8]) -> Option<&'a [u8]> {
        self.find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    fn word(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        let length = match u16::from_le_bytes(*length) {
            0 => u32::from_le_bytes(*self.0.split_off(..size_of::<u32>())?.first_chunk()?),
            length => length.into(),
        };
        self.0.split_off(..length as usize)
    }
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        Some((self.word()?, self.word()?))
    }
}
