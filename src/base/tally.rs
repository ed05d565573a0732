//! Counts the cores that have answered.

use std::hash::Hash;

use crate::base::hash::HashMap;

/// For each question: how many cores have answered it so far.
pub struct Tally<K>(HashMap<K, usize>);

impl<K> Default for Tally<K> {
    fn default() -> Tally<K> {
        Tally(HashMap::default())
    }
}

impl<K: Copy + Eq + Hash> Tally<K> {
    /// Counts one answer. Returns true if it is the last of `cores_count`, and forgets the question then.
    pub fn is_last(&mut self, question: K, cores_count: usize) -> bool {
        let count = self.0.entry(question).or_insert(0);
        *count += 1;
        let is_last = *count == cores_count;
        if is_last {
            self.forget(question);
        }
        is_last
    }

    /// Forgets the answers to a question.
    pub fn forget(&mut self, question: K) {
        self.0.remove(&question);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_to_one_question_do_not_count_for_another() {
        let mut tally = Tally::default();
        assert_eq!([1, 2, 1, 2].map(|question| tally.is_last(question, 2)), [false, false, true, true]);
        assert!(tally.0.is_empty());
    }
}
