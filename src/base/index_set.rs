//! A set of small numbers, such as the indexes of clients, with one bit for each.

#[derive(Default)]
pub struct IndexSet(Vec<u64>);

impl IndexSet {
    #[inline]
    pub fn insert(&mut self, index: u32) {
        let word = (index / u64::BITS) as usize;
        if word >= self.0.len() {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (index % u64::BITS);
    }

    /// Empties the set, and returns its numbers in ascending order.
    pub fn take(&mut self) -> Vec<u32> {
        let mut indexes = Vec::new();
        for (number, word) in (0..).zip(&mut self.0) {
            while *word != 0 {
                indexes.push(number * u64::BITS + word.trailing_zeros());
                *word &= *word - 1;
            }
        }
        indexes
    }
}
