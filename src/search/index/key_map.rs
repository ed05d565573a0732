//! Finds the document of a key in a part.

use hashbrown::HashTable;

use super::segment::DocId;

/// The map is so many tables, so that the growth of one is a short step.
const TABLES_COUNT: usize = 128;

/// The keys are in the segments. An entry has 32 bits of its key's hash, so that a table grows without a look at them.
#[derive(Debug, Default)]
pub struct KeyMap {
    tables: Vec<HashTable<(u32, DocId)>>,
    tables_bytes: usize,
}

impl KeyMap {
    /// The document for whose key `is_key` is true. `hash` is that of this key.
    pub fn find(&self, hash: u64, is_key: impl Fn(DocId) -> bool) -> Option<DocId> {
        let (table, short) = split(hash);
        self.tables.get(table)?.find(spread(short), |entry| entry.0 == short && is_key(entry.1)).map(|entry| entry.1)
    }

    pub fn insert(&mut self, hash: u64, doc: DocId) {
        let (table, short) = split(hash);
        self.tables.resize_with(TABLES_COUNT, HashTable::new);
        let table = &mut self.tables[table];
        self.tables_bytes -= table.allocation_size();
        table.insert_unique(spread(short), (short, doc), |entry| spread(entry.0));
        self.tables_bytes += table.allocation_size();
    }

    pub fn remove(&mut self, hash: u64, doc: DocId) {
        let (table, short) = split(hash);
        let table = &mut self.tables[table];
        if let Ok(entry) = table.find_entry(spread(short), |entry| entry.1 == doc) {
            entry.remove();
        }
        if table.len() < table.capacity() / 8 {
            self.tables_bytes -= table.allocation_size();
            table.shrink_to(2 * table.len(), |entry| spread(entry.0));
            self.tables_bytes += table.allocation_size();
        }
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.tables_bytes + size_of_val(&self.tables[..])
    }
}

fn split(hash: u64) -> (usize, u32) {
    ((hash >> 32) as usize % TABLES_COUNT, hash as u32)
}

/// A table uses both the lowest and the highest bits.
fn spread(short: u32) -> u64 {
    u64::from(short) << 32 | u64::from(short)
}
