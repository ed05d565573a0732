//! The texts of one SORTABLE field in one segment, so that sorting and grouping need not read the keys.

use super::doc_set::{Doc, DocSet};
use crate::search::text::lowercase;

/// At most one text for each document.
#[derive(Debug, Default)]
pub struct SortTexts {
    bytes: Vec<u8>,
    /// Where the text of each document ends, up to the last one that has a text.
    ends: Vec<u32>,
    present: DocSet,
}

impl SortTexts {
    /// Notes the text of `doc`. Documents must come in ascending order.
    pub fn add(&mut self, doc: Doc, text: &[u8], is_lowercased: bool) {
        self.ends.resize(doc.into(), self.bytes.len() as u32);
        match is_lowercased {
            true => self.bytes.extend(lowercase(text)),
            false => self.bytes.extend_from_slice(text),
        }
        self.ends.push(self.bytes.len() as u32);
        self.present.extend([doc]);
    }

    pub fn get(&self, doc: Doc) -> Option<&[u8]> {
        let at = usize::from(doc);
        let start = || at.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        self.present.contains(doc).then(|| &self.bytes[start()..self.ends[at] as usize])
    }

    /// Allocated bytes, about.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.ends.capacity() * size_of::<u32>()
    }
}
