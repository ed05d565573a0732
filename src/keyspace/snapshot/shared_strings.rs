//! The copies of strings that wait for a snapshot. A write finds the copy of its string by the address of the buffer.

use std::collections::BTreeMap;

use super::kept::Kept;
use crate::base::hash::HashMap;

/// A queue in which no operation depends on the number of copies.
#[derive(Default)]
pub(super) struct SharedStrings {
    /// By their numbers, from the oldest to the newest, each with the address under which it is listed.
    copies: BTreeMap<u64, (Kept, usize)>,
    numbers: HashMap<usize, u64>,
    next_number: u64,
}

impl SharedStrings {
    pub fn push(&mut self, kept: Kept) {
        self.next_number += 1;
        self.insert(self.next_number, kept);
    }

    /// Adds a copy under the number that [`SharedStrings::take`] has returned.
    pub fn insert(&mut self, number: u64, kept: Kept) {
        let address = kept.buffer_address().unwrap_or(0);
        self.numbers.insert(address, number);
        self.copies.insert(number, (kept, address));
    }

    /// Removes the copy whose buffer is at `address`, and returns it with its number.
    pub fn take(&mut self, address: usize) -> Option<(u64, Kept)> {
        let number = *self.numbers.get(&address)?;
        Some((number, self.remove(number)?))
    }

    pub fn pop_oldest(&mut self) -> Option<Kept> {
        self.remove(*self.copies.first_key_value()?.0)
    }

    /// The copy whose buffer is at `address`.
    pub fn get(&self, address: usize) -> Option<&Kept> {
        self.copies.get(self.numbers.get(&address)?).map(|(kept, _)| kept)
    }

    fn remove(&mut self, number: u64) -> Option<Kept> {
        let (kept, address) = self.copies.remove(&number)?;
        // After COPY, two keys have one buffer.
        if self.numbers.get(&address) == Some(&number) {
            self.numbers.remove(&address);
        }
        Some(kept)
    }
}
