//! The rows of FT.AGGREGATE that wait for FT.CURSOR READ. Core 0 has them, so any connection can read a cursor.
//!
//! A row has its key and the columns that steps have needed. What only the reply shows is loaded for one page at a time.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::gather::ClusterCall;
use super::port::Port;
use crate::search::catalog::Version;
use crate::search::error::{SearchError, SearchResult};
use crate::search::plan::{CursorOptions, Output, Plan};
use crate::search::rows::{ROWS_BYTES_MAX, Row};

pub(super) const CURSORS_MAX: usize = 1024;
/// No cursor is opened while the others take more bytes.
const BYTES_MAX: usize = 2 * ROWS_BYTES_MAX;
/// The rows that one call frees.
const FREED_ROWS_MAX: usize = 1024;

/// The rest of one result. The job that reads it shares it with the [`Cursors`], so no row is lost if that job is interrupted.
#[derive(Debug)]
pub struct Cursor {
    /// 1 to 2^53, so that any client can hold it.
    pub(super) id: u64,
    index: Version,
    pub(super) output: Output,
    pub(super) total: u64,
    pub(super) unloaded: Option<Unloaded>,
    rows: RefCell<VecDeque<Row>>,
    /// The rows of a page, at least 1.
    pub page_count: Cell<usize>,
    idle_max_ms: u64,
    /// What the rows took at first.
    memory_bytes: usize,
}

/// How the shown columns of rows are loaded.
#[derive(Debug)]
pub(super) struct Unloaded {
    pub plan: Plan,
    /// In a cluster: the command that has opened the cursor.
    pub call: Option<ClusterCall>,
}

/// The cursors of a node.
#[derive(Debug, Default)]
pub struct Cursors {
    /// By id, with the monotonic time in milliseconds at which they end.
    open: BTreeMap<u64, (Rc<Cursor>, u64)>,
    /// Those that have ended.
    garbage: Vec<Rc<Cursor>>,
    /// Of both kinds.
    memory_bytes: usize,
}

impl Cursor {
    /// A cursor without rows.
    pub(super) fn new(
        id: u64,
        index: Version,
        output: Output,
        options: CursorOptions,
        unloaded: Option<Unloaded>,
    ) -> Cursor {
        let CursorOptions { count, idle_max_ms } = options;
        Cursor {
            id,
            index,
            output,
            total: 0,
            unloaded,
            rows: RefCell::default(),
            page_count: count.into(),
            idle_max_ms,
            memory_bytes: 0,
        }
    }

    /// Gives it its rows. `total` is their number before the last limit.
    pub(super) async fn fill(&mut self, port: &Port, rows: VecDeque<Row>, total: u64) {
        for row in &rows {
            self.memory_bytes += row.memory_bytes();
            port.pace().await;
        }
        self.rows = rows.into();
        self.total = total;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.borrow().is_empty()
    }

    /// Copies the rows of the next page.
    pub(super) async fn peek_page(&self, port: &Port) -> VecDeque<Row> {
        let mut page = VecDeque::new();
        for at in 0..self.page_count.get() {
            let Some(row) = self.rows.borrow().get(at).cloned() else { break };
            page.push_back(row);
            port.pace().await;
        }
        page
    }

    /// Removes the rows of the next page, and returns them.
    pub(super) fn take_page(&self) -> VecDeque<Row> {
        let mut rows = self.rows.borrow_mut();
        let count = rows.len().min(self.page_count.get());
        rows.drain(..count).collect()
    }
}

impl Cursors {
    /// How many cursors there are: of all indexes, or of one.
    pub fn count(&self, index: Option<Version>) -> usize {
        self.open.values().filter(|(cursor, _)| index.is_none_or(|index| cursor.index == index)).count()
    }

    /// The bytes of their rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn contains(&self, id: u64) -> bool {
        self.open.contains_key(&id)
    }

    /// # Errors
    /// There is no room for another cursor.
    pub fn check_room(&self) -> SearchResult<()> {
        match self.memory_bytes {
            _ if self.open.len() >= CURSORS_MAX => Err(SearchError::too_many("cursors", CURSORS_MAX)),
            BYTES_MAX.. => Err(SearchError::too_many("bytes in cursors", BYTES_MAX)),
            _ => Ok(()),
        }
    }

    /// Keeps a cursor that has just been read, until it has been idle for too long. One without rows ends.
    pub fn keep(&mut self, cursor: Rc<Cursor>, now_ms: u64) {
        let id = cursor.id;
        let is_empty = cursor.is_empty();
        let end_ms = now_ms + cursor.idle_max_ms;
        self.memory_bytes += cursor.memory_bytes;
        self.memory_bytes -= self.open.insert(id, (cursor, end_ms)).map_or(0, |(old, _)| old.memory_bytes);
        if is_empty {
            self.close(id);
        }
    }

    /// The cursor of this index with this id, unless a job is reading it.
    pub fn get(&self, id: u64, index: Version, now_ms: u64) -> Option<Rc<Cursor>> {
        let (cursor, end_ms) = self.open.get(&id)?;
        (cursor.index == index && now_ms <= *end_ms && !is_being_read(cursor)).then(|| cursor.clone())
    }

    /// Ends the cursor with this id, which no job may be reading.
    pub fn close(&mut self, id: u64) {
        self.garbage.extend(self.open.remove(&id).map(|(cursor, _)| cursor));
    }

    /// Ends the cursors that have been idle for too long, or whose index is gone.
    pub fn expire(&mut self, now_ms: u64, has_index: impl Fn(Version) -> bool) {
        let is_over =
            |cursor: &Rc<Cursor>, end_ms: u64| (now_ms > end_ms || !has_index(cursor.index)) && !is_being_read(cursor);
        let ended = self.open.extract_if(.., |_, (cursor, end_ms)| is_over(cursor, *end_ms));
        self.garbage.extend(ended.map(|(_, (cursor, _))| cursor));
    }

    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Frees some rows of the cursors that have ended.
    pub fn free_some(&mut self) {
        let freed = self.garbage.pop_if(|cursor| {
            let mut rows = cursor.rows.borrow_mut();
            let count = rows.len().saturating_sub(FREED_ROWS_MAX);
            rows.truncate(count);
            rows.is_empty()
        });
        self.memory_bytes -= freed.map_or(0, |cursor| cursor.memory_bytes);
    }
}

fn is_being_read(cursor: &Rc<Cursor>) -> bool {
    Rc::strong_count(cursor) > 1
}
