//! GROUPBY: one row for all rows with the same values in some columns.

use std::collections::{BTreeMap, VecDeque};

use super::Row;
use super::reducers::{Reducer, State};
use crate::search::codec::Reader;
use crate::search::error::{SearchResult, check_limit};
use crate::search::value::Value;

/// The most groups that one row counts for.
const GROUPS_PER_ROW_MAX: usize = 65_536;

/// The row of a group has the values of `columns`, and then one for each reducer.
#[derive(Clone, Debug)]
pub struct Grouping {
    pub columns: Vec<usize>,
    pub reducers: Vec<Reducer>,
}

impl Grouping {
    /// The values of a group's columns, from their encoded form, with room for the results of the reducers.
    fn begin_row(&self, encoded: &[u8]) -> Vec<Value> {
        let mut reader = Reader(encoded);
        let mut values = Vec::with_capacity(self.columns.len() + self.reducers.len());
        values.extend(
            self.columns.iter().map(|_| Value::decode(&mut reader, usize::MAX).expect("this node has encoded it")),
        );
        values
    }
}

#[derive(Debug)]
struct Group {
    /// The lowest of its rows.
    sequence: u64,
    states: Box<[State]>,
}

/// Groups by their encoded values. A tree grows without a pause, and has the same order everywhere.
#[derive(Debug, Default)]
pub struct Groups {
    groups: BTreeMap<Box<[u8]>, Group>,
    name: Vec<u8>,
    pub memory_bytes: usize,
}

impl Groups {
    /// Adds a row to its group. A row with lists counts for each combination of their items.
    pub fn add(&mut self, grouping: &Grouping, row: &Row) -> SearchResult<()> {
        let choices = |column: &usize| match row.get(*column) {
            Value::List(items) if !items.is_empty() => &items[..],
            Value::List(_) | Value::Missing => &[Value::Null],
            value => std::slice::from_ref(value),
        };
        let count = grouping.columns.iter().map(|column| choices(column).len()).fold(1, usize::saturating_mul);
        check_limit("groups for one row", count, GROUPS_PER_ROW_MAX)?;
        for combination in 0..count {
            let values = grouping.columns.iter().map(choices).scan(combination, |rest, items| {
                let item = &items[*rest % items.len()];
                *rest /= items.len();
                Some(item)
            });
            self.change(grouping, values, row.sequence, &mut |index, state| state.add(&grouping.reducers[index], row));
        }
        Ok(())
    }

    /// Adds a partial row.
    pub fn merge(&mut self, grouping: &Grouping, mut row: Row) {
        row.values.resize(grouping.columns.len() + grouping.reducers.len(), Value::Missing);
        let (values, partials) = row.values.split_at_mut(grouping.columns.len());
        self.change(grouping, values.iter(), row.sequence, &mut |index, state| {
            state.merge(&grouping.reducers[index], std::mem::take(&mut partials[index]))
        });
    }

    /// Moves the row of the last group to the front of `rows`. A large group takes several calls, and gives several partial
    /// rows. Returns false if there is no group.
    pub fn drain_some(&mut self, grouping: &Grouping, is_final: bool, rows: &mut VecDeque<Row>) -> bool {
        let Some(mut last) = self.groups.last_entry() else { return false };
        if is_final && last.get().states.iter().any(State::is_large) {
            last.get_mut()
                .states
                .iter_mut()
                .zip(&grouping.reducers)
                .for_each(|(state, reducer)| state.finish_some(reducer));
            return true;
        }
        let mut values = grouping.begin_row(last.key());
        let Group { sequence, states } = last.get_mut();
        if states.iter().any(State::is_large) {
            values.extend(states.iter_mut().map(State::take_partial));
            rows.push_front(Row { sequence: *sequence, values, ..Row::default() });
            return true;
        }
        let Group { sequence, states } = last.remove();
        let results = states.into_iter().zip(&grouping.reducers);
        values.extend(
            results.map(|(state, reducer)| if is_final { state.finish(reducer) } else { state.into_partial() }),
        );
        rows.push_front(Row { sequence, values, ..Row::default() });
        true
    }

    /// Lets `update` change each state of the group with these values. It returns by how many bytes the state has grown.
    fn change<'a>(
        &mut self,
        grouping: &Grouping,
        values: impl Iterator<Item = &'a Value>,
        sequence: u64,
        update: &mut dyn FnMut(usize, &mut State) -> usize,
    ) {
        self.name.clear();
        values.for_each(|value| value.encode(&mut self.name));
        let group = match self.groups.get_mut(&self.name[..]) {
            Some(group) => group,
            None => {
                let states: Box<[State]> = grouping.reducers.iter().map(State::new).collect();
                self.memory_bytes += 2 * (self.name.len() + size_of::<Group>()) + size_of_val(&states[..]);
                self.groups.entry(self.name[..].into()).or_insert(Group { sequence, states })
            }
        };
        group.sequence = group.sequence.min(sequence);
        self.memory_bytes +=
            group.states.iter_mut().enumerate().map(|(index, state)| update(index, state)).sum::<usize>();
    }
}
