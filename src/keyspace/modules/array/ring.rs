//! An array as a ring: what ARRING and ARLASTITEMS take for the order in which its elements were written.
//!
//! The array does not store the size of its ring. The newest element is the one before the cursor, and the older ones lie
//! below it and then, after index 0, below the array's length.

use super::{Array, INDEX_MAX};

impl Array {
    /// The index of the newest element. It can be empty, and behind the length. The array must have elements.
    pub fn newest(&self) -> u64 {
        self.cursor.checked_sub(1).unwrap_or_else(|| self.length() - 1)
    }

    /// Prepares the array for writes to a ring of `size` elements, which is at least 1.
    ///
    /// A ring that shrinks, or that grows after it has wrapped, keeps its newest elements up to the first gap, and gives them
    /// the indexes from 0 on, the oldest first. The values stay in their pages.
    pub fn fit_ring(&mut self, size: u64) {
        let length = self.length();
        let has_wrapped = (1..length).contains(&self.cursor);
        if size == length || size > length && !has_wrapped {
            return;
        }
        let newest = self.newest() % length;
        let newer_count = self.run_down_from(newest, size);
        let older_max = if newer_count > newest { size.min(length) - newer_count } else { 0 };
        let older_count = self.run_down_from(length - 1, older_max);
        if newer_count <= newest {
            self.remove(0..=newest - newer_count);
        }
        if newest < INDEX_MAX {
            self.remove(newest + 1..=length - 1 - older_count);
        }
        self.save(0..=INDEX_MAX);
        self.move_to_front(newest + 1);
        self.cursor = 0;
        for number in 0..self.pages.len() {
            let first = self.cursor;
            self.edit(number, &mut |page| page.renumber(first));
            self.cursor += self.pages[number].len() as u64;
        }
    }

    /// How many elements have consecutive indexes from `index` downwards, up to `count_max`.
    fn run_down_from(&self, index: u64, count_max: u64) -> u64 {
        let run = self.walk(index, 0).zip(0..count_max).take_while(|((own, _), distance)| index - own == *distance);
        run.count() as u64
    }

    /// Moves the pages with the indexes from `index` on before the others. The indexes are out of order afterwards.
    fn move_to_front(&mut self, index: u64) {
        let (number, position) = self.place_before(index);
        if position > 0 && position < self.pages[number].len() {
            self.split(number, position);
        }
        self.pages.rotate_left(number + usize::from(position > 0));
    }
}
