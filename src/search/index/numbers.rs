//! The numbers of one field in one segment. A place is stored as the number that GEOADD makes of it.

use super::doc_set::{Doc, DocSet};

/// So many documents may follow the sorted ones. A search looks at each of these.
const UNSORTED_MAX: usize = 256;

/// Each document's numbers, and their order.
#[derive(Debug, Default)]
pub struct Numbers {
    /// By document: its first number, or NaN.
    first: Vec<f64>,
    /// The documents below `sorted_count` that have a number, by their first one.
    sorted: Vec<Doc>,
    sorted_count: usize,
    /// The other numbers of documents that have several.
    further: Vec<(Doc, f64)>,
}

impl Numbers {
    /// Notes a number of `doc`. Documents must come in ascending order.
    pub fn add(&mut self, number: f64, doc: Doc) {
        if usize::from(doc) < self.first.len() {
            return self.further.push((doc, number));
        }
        self.first.resize(doc.into(), f64::NAN);
        self.first.push(number);
        if self.first.len() - self.sorted_count >= UNSORTED_MAX {
            self.sort_newest();
        }
    }

    /// The first number of a document.
    #[inline]
    pub fn first(&self, doc: Doc) -> Option<f64> {
        self.first.get(usize::from(doc)).copied().filter(|number| !number.is_nan())
    }

    /// All numbers of a document.
    pub fn all(&self, doc: Doc) -> impl Iterator<Item = f64> {
        let further = &self.further[self.further.partition_point(|(own, _)| *own < doc)..];
        self.first(doc)
            .into_iter()
            .chain(further.iter().take_while(move |(own, _)| *own == doc).map(|(_, number)| *number))
    }

    /// Adds the documents to a set that have a number from `min` to `max` for which `accepts` is true.
    pub fn add_docs_to(&self, min: f64, max: f64, accepts: impl Fn(f64) -> bool, docs: &mut DocSet) {
        let number = |doc: &Doc| self.first[usize::from(*doc)];
        let from_min = &self.sorted[self.sorted.partition_point(|doc| number(doc) < min)..];
        let within = &from_min[..from_min.partition_point(|doc| number(doc) <= max)];
        docs.extend(within.iter().filter(|doc| accepts(number(doc))).copied());
        let unsorted = (self.sorted_count..self.first.len()).map(|doc| (doc as Doc, self.first[doc]));
        let others = unsorted.chain(self.further.iter().copied());
        docs.extend(others.filter(|(_, number)| (min..=max).contains(number) && accepts(*number)).map(|(doc, _)| doc));
    }

    /// How many numbers it has, about.
    pub fn count(&self) -> usize {
        self.sorted.len() + (self.first.len() - self.sorted_count) + self.further.len()
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.first.capacity() * 8 + self.sorted.capacity() * 2 + self.further.capacity() * 16
    }

    /// Gives back the room for more numbers.
    pub fn shrink(&mut self) {
        self.sort_newest();
        self.first.shrink_to_fit();
        self.sorted.shrink_to_fit();
        self.further.shrink_to_fit();
    }

    /// Merges from the end, so that each sorted document moves once.
    fn sort_newest(&mut self) {
        let number = |doc: &Doc| self.first[usize::from(*doc)];
        let mut newest: Vec<Doc> =
            (self.sorted_count..self.first.len()).map(|doc| doc as Doc).filter(|doc| !number(doc).is_nan()).collect();
        newest.sort_unstable_by(|one, other| number(one).total_cmp(&number(other)));
        let mut end = self.sorted.len();
        self.sorted.resize(end + newest.len(), 0);
        for (before_count, doc) in newest.iter().enumerate().rev() {
            let at = self.sorted[..end].partition_point(|other| number(other) <= number(doc));
            self.sorted.copy_within(at..end, at + before_count + 1);
            self.sorted[at + before_count] = *doc;
            end = at;
        }
        self.sorted_count = self.first.len();
    }
}
