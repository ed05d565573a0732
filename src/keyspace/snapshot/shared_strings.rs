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
    /// The number from which [`SharedStrings::pop_replaced`] goes on.
    cursor: u64,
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

    pub fn newest(&self) -> Option<&Kept> {
        self.copies.last_key_value().map(|(_, (kept, _))| kept)
    }

    /// Removes copies whose keys have got other buffers. It looks at the newest one, and at one more in turn.
    pub fn pop_replaced(&mut self) -> [Option<Kept>; 2] {
        let newest = self.copies.keys().next_back().copied();
        let in_turn = self.copies.range(self.cursor..).chain(&self.copies).next().map(|(number, _)| *number);
        self.cursor = in_turn.map_or(0, |number| number + 1);
        [newest, in_turn].map(|number| {
            let is_replaced = |number: &u64| self.copies.get(number).is_some_and(|(kept, _)| kept.has_own_buffer());
            self.remove(number.filter(is_replaced)?)
        })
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
