//! A set of the documents of one segment.

use crate::base::vectors::Vectors;

/// The number of a document in its segment.
pub type Doc = u16;

/// One bit for each document. A segment is small enough for plain words, which the CPU combines fastest.
#[derive(Clone, Debug, Default)]
pub struct DocSet {
    /// Words beyond the end are 0.
    words: Vec<u64>,
}

impl DocSet {
    /// The documents below `count`.
    pub fn below(count: usize) -> DocSet {
        let mut words = vec![u64::MAX; count / 64];
        words.push((1 << (count % 64)) - 1);
        DocSet { words }
    }

    /// Makes room for the documents below `count`, so that they are inserted quickly.
    pub fn with_room(&mut self, count: usize) -> &mut DocSet {
        self.words.resize(self.words.len().max(count.div_ceil(64)), 0);
        self
    }

    #[inline]
    pub fn contains(&self, doc: Doc) -> bool {
        self.words.get(usize::from(doc / 64)).is_some_and(|word| word >> (doc % 64) & 1 == 1)
    }

    #[inline]
    pub fn insert(&mut self, doc: Doc) {
        let at = usize::from(doc / 64);
        if at >= self.words.len() {
            self.grow(at + 1);
        }
        self.words[at] |= 1 << (doc % 64);
    }

    #[cold]
    fn grow(&mut self, words_count: usize) {
        self.words.resize(words_count, 0);
    }

    pub fn remove(&mut self, doc: Doc) {
        if let Some(word) = self.words.get_mut(usize::from(doc / 64)) {
            *word &= !(1 << (doc % 64));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    pub fn count(&self) -> usize {
        Vectors::widest().run(
            #[inline(always)]
            || {
                let mut count = 0;
                for word in &self.words {
                    count += word.count_ones() as usize;
                }
                count
            },
        )
    }

    /// What [`DocSet::rank`] needs. It is valid until the set changes.
    pub fn ranks(&self) -> Vec<u16> {
        let mut ranks = vec![0; self.words.len()];
        Vectors::widest().run(
            #[inline(always)]
            || {
                let mut count = 0;
                for (rank, word) in ranks.iter_mut().zip(&self.words) {
                    *rank = count;
                    count += word.count_ones() as u16;
                }
            },
        );
        ranks
    }

    /// How many documents come before this one, which must be in the set.
    #[inline]
    pub fn rank(&self, ranks: &[u16], doc: Doc) -> usize {
        let at = usize::from(doc / 64);
        usize::from(ranks[at]) + (self.words[at] & ((1 << (doc % 64)) - 1)).count_ones() as usize
    }

    /// Keeps the documents that `other` has too.
    pub fn intersect(&mut self, other: &DocSet) {
        self.words.truncate(other.words.len());
        self.words.iter_mut().zip(&other.words).for_each(|(word, other)| *word &= other);
    }

    /// Adds the documents of `other`.
    pub fn unite(&mut self, other: &DocSet) {
        self.words.resize(self.words.len().max(other.words.len()), 0);
        self.words.iter_mut().zip(&other.words).for_each(|(word, other)| *word |= other);
    }

    /// Removes the documents of `other`.
    pub fn subtract(&mut self, other: &DocSet) {
        self.words.iter_mut().zip(&other.words).for_each(|(word, other)| *word &= !other);
    }

    /// Takes out the first `count` documents, or all.
    pub fn take_first(&mut self, count: usize) -> DocSet {
        let first_left = (count < 64 * self.words.len() && count < self.count()).then(|| self.iter().nth(count));
        let Some(Some(first_left)) = first_left else { return std::mem::take(self) };
        let mut taken = DocSet::below(first_left.into());
        taken.intersect(self);
        self.subtract(&taken);
        taken
    }

    /// Keeps the documents for which `is_kept` is true. It is asked in ascending order.
    pub fn retain(&mut self, mut is_kept: impl FnMut(Doc) -> bool) {
        for (at, word) in self.words.iter_mut().enumerate() {
            for bit in bits(*word).filter(|bit| !is_kept(at as Doc * 64 + bit)) {
                *word &= !(1 << bit);
            }
        }
    }

    /// The documents in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Doc> {
        self.iter_from(0)
    }

    /// The documents from `first` on, in ascending order.
    pub fn iter_from(&self, first: Doc) -> impl Iterator<Item = Doc> {
        let mut at = usize::from(first / 64);
        let mut word = self.words.get(at).map_or(0, |word| word >> (first % 64) << (first % 64));
        std::iter::from_fn(move || {
            if word == 0 {
                at += 1 + self.words.get(at + 1..)?.iter().position(|word| *word != 0)?;
                word = self.words[at];
            }
            let bit = word.trailing_zeros() as Doc;
            word &= word - 1;
            Some(at as Doc * 64 + bit)
        })
    }
}

impl Extend<Doc> for DocSet {
    fn extend<I: IntoIterator<Item = Doc>>(&mut self, docs: I) {
        docs.into_iter().for_each(|doc| self.insert(doc));
    }
}

#[inline]
fn bits(mut word: u64) -> impl Iterator<Item = Doc> {
    std::iter::from_fn(move || {
        let bit = (word != 0).then(|| word.trailing_zeros() as Doc)?;
        word &= word - 1;
        Some(bit)
    })
}
