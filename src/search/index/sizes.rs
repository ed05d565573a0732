//! How much segments and parts have, for FT.INFO, INFO and eviction.

/// Counts and allocated bytes, about. Removed documents count until their segment is freed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sizes {
    /// A term counts once for each segment that has it.
    pub terms_count: usize,
    /// The pairs of a document and a term or number.
    pub records_count: usize,
    /// The occurrences of words.
    pub positions_count: usize,
    /// The vectors that wait to enter their graphs.
    pub unlinked_count: usize,
    /// Of terms and numbers, with their documents.
    pub columns_bytes: usize,
    pub vectors_bytes: usize,
    /// Of what is known of documents beside their fields.
    pub docs_bytes: usize,
    pub keys_bytes: usize,
    pub sort_texts_bytes: usize,
}

impl Sizes {
    /// The sum of all bytes.
    pub fn memory_bytes(&self) -> usize {
        let parts = [self.columns_bytes, self.vectors_bytes, self.docs_bytes, self.keys_bytes, self.sort_texts_bytes];
        parts.into_iter().fold(0, usize::saturating_add)
    }

    /// All figures, in the order in which nodes send them.
    pub fn all_mut(&mut self) -> [&mut usize; 9] {
        [
            &mut self.terms_count,
            &mut self.records_count,
            &mut self.positions_count,
            &mut self.unlinked_count,
            &mut self.columns_bytes,
            &mut self.vectors_bytes,
            &mut self.docs_bytes,
            &mut self.keys_bytes,
            &mut self.sort_texts_bytes,
        ]
    }

    pub fn add(&mut self, mut other: Sizes) {
        self.all_mut().into_iter().zip(other.all_mut()).for_each(|(sum, figure)| *sum = sum.saturating_add(*figure));
    }
}
