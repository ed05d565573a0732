//! Rows, and the stages that they pass.
//!
//! A stage computes and filters each row, and gives it to a `sorter` or to `groups`. Each shard runs the first stage of a
//! command over its own documents. The results are *partial* rows, which the same kind of collector merges. All methods do
//! the work of one row, so the caller can pause anywhere.

mod groups;
mod reducers;
mod sorter;

use std::collections::VecDeque;

pub use groups::Grouping;
use groups::Groups;
pub use reducers::{Reducer, Reduction};
use sorter::Sorter;
pub use sorter::{SortKey, Sorting};

use super::codec::{Reader, put_bytes, put_number};
use super::error::{SearchResult, check_limit};
use super::expression::Expression;
use super::value::{LIST_DEPTH_MAX, Value};

/// The most bytes that the rows of one stage may take on one core.
pub const ROWS_BYTES_MAX: usize = 512 << 20;

/// A document or a group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Row {
    /// Orders rows that are otherwise equal.
    pub sequence: u64,
    /// Empty for a group.
    pub key: Box<[u8]>,
    /// That of the document as it was indexed. It does not leave its node.
    pub fingerprint: u64,
    /// By column. Those beyond the end are missing.
    pub values: Vec<Value>,
}

/// What a stage does with each row.
#[derive(Clone, Debug)]
pub enum Step {
    /// Computes the column with this index.
    Apply(usize, Expression),
    Filter(Expression),
}

/// How a stage ends.
#[derive(Clone, Debug)]
pub enum Collect {
    Sort(Sorting),
    Group(Grouping),
}

/// Steps for each row, and what collects the rows then.
#[derive(Clone, Debug)]
pub struct Stage {
    pub steps: Vec<Step>,
    pub collect: Collect,
}

/// The rows that a stage has collected. Each method must get the same [`Collect`].
#[derive(Debug, Default)]
pub struct Collector {
    sorter: Sorter,
    groups: Groups,
}

impl Row {
    pub fn get(&self, column: usize) -> &Value {
        self.values.get(column).unwrap_or(&Value::Missing)
    }

    pub fn set(&mut self, column: usize, value: Value) {
        if column >= self.values.len() {
            self.values.resize(column + 1, Value::Missing);
        }
        self.values[column] = value;
    }

    /// The bytes that the row takes, about.
    pub fn memory_bytes(&self) -> usize {
        // The lists that hold rows double as they grow.
        let spare_bytes = size_of::<Row>() + (self.values.capacity() - self.values.len()) * size_of::<Value>();
        size_of::<Row>() + spare_bytes + self.key.len() + self.values.iter().map(Value::memory_bytes).sum::<usize>()
    }

    /// Appends the row for another node.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_number(self.sequence, out);
        put_bytes(&self.key, out);
        put_number(self.values.len() as u64, out);
        self.values.iter().for_each(|value| value.encode(out));
    }

    /// Reads what [`Row::encode`] has written.
    pub fn decode(reader: &mut Reader<'_>) -> Option<Row> {
        let sequence = reader.number()?;
        let key = reader.bytes()?.into();
        let values = (0..reader.count()?).map(|_| Value::decode(reader, LIST_DEPTH_MAX)).collect::<Option<_>>()?;
        Some(Row { sequence, key, fingerprint: 0, values })
    }
}

impl Step {
    pub fn is_filter(&self) -> bool {
        matches!(self, Step::Filter(_))
    }
}

impl Stage {
    /// A stage that only sorts.
    pub fn sorting(sorting: Sorting) -> Stage {
        Stage { steps: Vec::new(), collect: Collect::Sort(sorting) }
    }

    /// Runs the steps for a row, and gives it to the collector, which may take its content. Returns false if a filter has
    /// dropped it.
    ///
    /// # Errors
    /// An expression has failed, or the rows take too much memory.
    pub fn feed(&self, row: &mut Row, collector: &mut Collector) -> SearchResult<bool> {
        if !run_steps(&self.steps, row)? {
            return Ok(false);
        }
        match &self.collect {
            Collect::Sort(sorting) => collector.sorter.offer(sorting, row),
            Collect::Group(grouping) => collector.groups.add(grouping, row)?,
        }
        check_bytes(collector.memory_bytes()).map(|()| true)
    }
}

impl Collector {
    /// Takes a partial row of another collector.
    ///
    /// # Errors
    /// The rows take too much memory.
    pub fn merge(&mut self, collect: &Collect, mut row: Row) -> SearchResult<()> {
        match collect {
            Collect::Sort(sorting) => self.sorter.offer(sorting, &mut row),
            Collect::Group(grouping) => self.groups.merge(grouping, row),
        }
        check_bytes(self.memory_bytes())
    }

    /// Moves the last row to the front of `rows`, as a partial one unless it `is_final`. A large group takes several calls.
    /// Returns false if no row is left.
    pub fn drain_one(&mut self, collect: &Collect, is_final: bool, rows: &mut VecDeque<Row>) -> bool {
        match collect {
            Collect::Sort(sorting) => self.sorter.pop_last(sorting).map(|row| rows.push_front(row)).is_some(),
            Collect::Group(grouping) => self.groups.drain_some(grouping, is_final, rows),
        }
    }

    /// Whether a sorting without keys would drop a row with this sequence number.
    pub fn is_past(&self, sorting: &Sorting, sequence: u64) -> bool {
        self.sorter.is_past(sorting, sequence)
    }

    /// The bytes of its rows, about.
    pub fn memory_bytes(&self) -> usize {
        self.sorter.memory_bytes + self.groups.memory_bytes
    }
}

/// Runs steps for a row. Returns false if a filter drops it.
///
/// # Errors
/// An expression has failed, or its values take too much memory.
#[inline]
pub fn run_steps(steps: &[Step], row: &mut Row) -> SearchResult<bool> {
    let mut computed_bytes = 0;
    for step in steps {
        match step {
            Step::Apply(column, expression) => {
                let value = expression.evaluate(&row.values)?.into_owned();
                computed_bytes += value.memory_bytes();
                check_bytes(computed_bytes)?;
                row.set(*column, value);
            }
            Step::Filter(expression) if !expression.evaluate(&row.values)?.is_true() => return Ok(false),
            Step::Filter(_) => {}
        }
    }
    Ok(true)
}

/// Refuses results that take more than [`ROWS_BYTES_MAX`].
pub fn check_bytes(bytes: usize) -> SearchResult<()> {
    check_limit("bytes in the results", bytes, ROWS_BYTES_MAX)
}
