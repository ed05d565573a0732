//! The rows of FT.AGGREGATE that wait for FT.CURSOR READ. Core 0 has them, so any connection can read a cursor.

use std::collections::{BTreeMap, VecDeque};

use crate::search::catalog::Version;
use crate::search::error::{SearchError, SearchResult};
use crate::search::plan::Output;
use crate::search::rows::{ROWS_BYTES_MAX, Row};

const CURSORS_MAX: usize = 1024;
/// No cursor is opened while the others take more bytes.
const BYTES_MAX: usize = 2 * ROWS_BYTES_MAX;
/// The rows that one call frees.
const FREED_ROWS_MAX: usize = 1024;

/// The rest of one result.
#[derive(Debug)]
pub struct Cursor {
    /// 1 to 2^53, so that any client can hold it.
    pub id: u64,
    pub index: Version,
    pub output: Output,
    pub total: u64,
    pub rows: VecDeque<Row>,
    /// What the rows took at first.
    pub memory_bytes: usize,
}

/// The cursors of a node that are not being read.
#[derive(Debug, Default)]
pub struct Cursors {
    /// By id, with the monotonic time in milliseconds at which they end.
    open: BTreeMap<u64, (Box<Cursor>, u64)>,
    /// The rows of cursors that have ended.
    garbage: Vec<VecDeque<Row>>,
}

impl Cursors {
    /// How many cursors there are: of all indexes, or of one.
    pub fn count(&self, index: Option<Version>) -> usize {
        self.open.values().filter(|(cursor, _)| index.is_none_or(|index| cursor.index == index)).count()
    }

    pub fn contains(&self, id: u64) -> bool {
        self.open.contains_key(&id)
    }

    /// # Errors
    /// There is no room for another cursor.
    pub fn check_room(&self) -> SearchResult<()> {
        match self.open.values().map(|(cursor, _)| cursor.memory_bytes).sum::<usize>() {
            _ if self.open.len() >= CURSORS_MAX => Err(SearchError::too_many("cursors", CURSORS_MAX)),
            bytes if bytes >= BYTES_MAX => Err(SearchError::too_many("bytes in cursors", BYTES_MAX)),
            _ => Ok(()),
        }
    }

    /// Keeps a cursor until it has been idle for too long.
    pub fn keep(&mut self, cursor: Box<Cursor>, now_ms: u64) {
        if let Output::Aggregate { cursor: Some(options), .. } = cursor.output {
            self.open.insert(cursor.id, (cursor, now_ms + options.idle_max_ms));
        }
    }

    /// Takes a cursor of this index out.
    pub fn take(&mut self, id: u64, index: Version, now_ms: u64) -> Option<Box<Cursor>> {
        self.open.get(&id).filter(|(cursor, end_ms)| cursor.index == index && now_ms <= *end_ms)?;
        self.open.remove(&id).map(|(cursor, _)| cursor)
    }

    /// Ends a cursor that was taken out.
    pub fn discard(&mut self, cursor: Cursor) {
        self.garbage.push(cursor.rows);
    }

    /// Ends the cursors that have been idle for too long, or whose index is gone.
    pub fn expire(&mut self, now_ms: u64, has_index: impl Fn(Version) -> bool) {
        let ended = self.open.extract_if(.., |_, (cursor, end_ms)| now_ms > *end_ms || !has_index(cursor.index));
        self.garbage.extend(ended.map(|(_, (cursor, _))| cursor.rows));
    }

    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Frees some rows of the cursors that have ended.
    pub fn free_some(&mut self) {
        self.garbage.pop_if(|rows| {
            rows.truncate(rows.len().saturating_sub(FREED_ROWS_MAX));
            rows.is_empty()
        });
    }
}
