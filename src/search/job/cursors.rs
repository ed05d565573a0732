//! The rows of FT.AGGREGATE that wait for FT.CURSOR READ. Core 0 has them, so any connection can read a cursor.
//!
//! A row has its key and the columns that steps have needed. What only the reply shows is loaded for one page at a time.
//! A `stream` has no rows at all.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use super::gather::ClusterCall;
use super::port::Port;
use super::stream::Position;
use crate::base::immutable::Immutable;
use crate::search::catalog::Version;
use crate::search::error::{SearchError, SearchResult};
use crate::search::index::View;
use crate::search::plan::{CursorOptions, Output, Plan};
use crate::search::rows::{ROWS_BYTES_MAX, Row};

pub(super) const CURSORS_MAX: usize = 1024;
/// No cursor is opened while the others take more bytes.
const BYTES_MAX: usize = 2 * ROWS_BYTES_MAX;
const BYTES_ALWAYS_ALLOWED: usize = 32 << 20;
/// The rows that one call frees.
const FREED_ROWS_MAX: usize = 1024;

/// The rest of one result. The job that reads it shares it with the [`Cursors`], so no row is lost if that job is interrupted.
#[derive(Debug)]
pub struct Cursor {
    /// 1 to 2^53, so that any client can hold it.
    pub(super) id: u64,
    index: Version,
    pub(super) output: Output,
    pub(super) total: Cell<u64>,
    /// That of a stream.
    pub(super) position: Cell<Option<Position>>,
    pub(super) unloaded: Option<Unloaded>,
    rows: RefCell<VecDeque<Row>>,
    /// The rows of a page, at least 1.
    pub page_count: Cell<usize>,
    /// A page was not full. As in Redis, a cursor stays open after a full one, even if no row is left.
    has_ended: Cell<bool>,
    idle_max_ms: u64,
    /// What the rows take now, and what the sum of all cursors has of this one.
    memory_bytes: Cell<usize>,
    counted_bytes: Cell<usize>,
}

/// How the shown columns of rows are loaded.
#[derive(Debug)]
pub(super) struct Unloaded {
    pub plan: Immutable<Plan>,
    /// `None` if other shards have documents too.
    pub view: Option<View>,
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
            total: 0.into(),
            position: None.into(),
            unloaded,
            rows: RefCell::default(),
            page_count: count.into(),
            has_ended: false.into(),
            idle_max_ms,
            memory_bytes: 0.into(),
            counted_bytes: 0.into(),
        }
    }

    /// Gives it its rows. `total` is their number before the last limit.
    pub(super) async fn fill(&self, port: &Port, mut rows: VecDeque<Row>, total: u64) {
        rows.shrink_to_fit();
        let mut bytes = 0;
        for row in &rows {
            bytes += bytes_of(row);
            port.pace().await;
        }
        *self.rows.borrow_mut() = rows;
        self.memory_bytes.set(bytes);
        self.total.set(total);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.get()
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

    /// Goes on behind a page with so many rows.
    pub(super) fn end_page(&self, count: usize, position: Option<Position>) {
        self.position.set(position);
        let mut rows = self.rows.borrow_mut();
        self.has_ended.set(count < self.page_count.get());
        let count = count.min(rows.len());
        let dropped_bytes: usize = rows.drain(..count).map(|row| bytes_of(&row)).sum();
        self.memory_bytes.set(self.memory_bytes.get().saturating_sub(dropped_bytes));
        if rows.len() < rows.capacity() / 2 {
            rows.shrink_to_fit();
        }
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

    /// `work_bytes_max` is the limit of all work memory. Cursors may take half of it.
    ///
    /// # Errors
    /// There is no room for another cursor.
    pub fn check_room(&self, work_bytes_max: usize) -> SearchResult<()> {
        let bytes_max = (work_bytes_max / 2).clamp(BYTES_ALWAYS_ALLOWED, BYTES_MAX);
        match () {
            () if self.open.len() >= CURSORS_MAX => Err(SearchError::too_many("cursors", CURSORS_MAX)),
            () if self.memory_bytes >= bytes_max => Err(SearchError::too_many("bytes in cursors", bytes_max)),
            () => Ok(()),
        }
    }

    /// Keeps a cursor that has just been read, until it has been idle for too long. One that has ended is closed.
    ///
    /// # Errors
    /// It is new, and others have taken its room since its query began.
    pub fn keep(&mut self, cursor: Rc<Cursor>, now_ms: u64, work_bytes_max: usize) -> SearchResult<()> {
        let id = cursor.id;
        let room = if self.contains(id) || cursor.has_ended() { Ok(()) } else { self.check_room(work_bytes_max) };
        let is_over = cursor.has_ended() || room.is_err();
        let (bytes, end_ms) = (cursor.memory_bytes.get(), now_ms + cursor.idle_max_ms);
        self.memory_bytes = self.memory_bytes + bytes - cursor.counted_bytes.replace(bytes);
        self.open.insert(id, (cursor, end_ms));
        if is_over {
            self.close(id);
        }
        room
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

    /// Ends the quarter of the streams that has the oldest views, because views keep too many replaced segments.
    /// Returns how many that are.
    pub fn close_oldest_streams(&mut self) -> usize {
        let idle = self.open.values().filter(|(cursor, _)| !is_being_read(cursor));
        let views = idle.filter_map(|(cursor, _)| Some((cursor.unloaded.as_ref()?.view.as_ref()?, cursor.id)));
        let streams = views.filter(|(view, _)| !view.contents.members.is_empty());
        let by_age: BTreeSet<(u64, u64)> = streams.map(|(view, id)| (view.moment.cut, id)).collect();
        let count = by_age.len().div_ceil(4);
        by_age.iter().take(count).for_each(|(_, id)| self.close(*id));
        count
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
        self.memory_bytes -= freed.map_or(0, |cursor| cursor.counted_bytes.get());
    }
}

/// What a row takes in a list without spare room. Eviction spares this, so it must not be too much.
fn bytes_of(row: &Row) -> usize {
    row.memory_bytes() - size_of::<Row>()
}

fn is_being_read(cursor: &Rc<Cursor>) -> bool {
    Rc::strong_count(cursor) > 1
}
