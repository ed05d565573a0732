//! REDUCE: one value for all rows of a group. A partial result is a value too, so it travels in a row.

use std::collections::BTreeMap;

use super::{Row, SortKey};
use crate::search::value::Value;

/// The most values of a state that one step handles.
const STEP_VALUES: usize = if cfg!(test) { 4 } else { 1024 };

/// What a reducer computes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reduction {
    Count,
    CountDistinct,
    Sum,
    Min,
    Max,
    Average,
    /// Of a sample.
    StandardDeviation,
    /// 0 to 1.
    Quantile(f64),
    /// The distinct values.
    List,
    /// The value of the first row, by this key and then by sequence.
    First(Option<SortKey>),
    /// At most so many values.
    Sample(usize),
}

/// A reduction of one column.
#[derive(Clone, Copy, Debug)]
pub struct Reducer {
    pub reduction: Reduction,
    /// Any for [`Reduction::Count`].
    pub column: usize,
}

/// What is known of the numbers so far.
#[derive(Clone, Copy, Debug)]
pub struct Moments {
    count: f64,
    sum: f64,
    /// The sum of the squared differences from the mean.
    spread: f64,
    min: f64,
    max: f64,
}

/// What a reducer has of the rows so far.
#[derive(Debug)]
pub enum State {
    Moments(Moments),
    /// By their encoded forms. The first ones may have gone into the result already, of which there is a count and a list.
    Distinct(BTreeMap<Vec<u8>, Value>, usize, Vec<Value>),
    Numbers(Vec<f64>),
    /// The value, its sort key, and the sequence number of its row.
    First(Option<(Value, Value, u64)>),
    /// By a hash of their rows' sequence numbers. The lowest ones stay.
    Sample(BTreeMap<u64, Value>),
}

impl Reduction {
    /// Whether the result consists of values of the rows, and is not computed from them.
    pub fn picks_values(self) -> bool {
        matches!(
            self,
            Reduction::Min
                | Reduction::Max
                | Reduction::List
                | Reduction::First(_)
                | Reduction::Sample(_)
                | Reduction::Quantile(_)
        )
    }
}

impl Moments {
    const NONE: Moments = Moments { count: 0.0, sum: 0.0, spread: 0.0, min: f64::INFINITY, max: f64::NEG_INFINITY };

    fn of(number: f64) -> Moments {
        Moments { count: 1.0, sum: number, spread: 0.0, min: number, max: number }
    }

    /// Chan's formula, which does not subtract large sums from each other.
    fn merge(&mut self, other: Moments) {
        if self.count > 0.0 && other.count > 0.0 {
            let difference = other.sum / other.count - self.sum / self.count;
            self.spread += difference * difference * self.count * other.count / (self.count + other.count);
        }
        self.spread += other.spread;
        self.count += other.count;
        self.sum += other.sum;
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
    }
}

impl State {
    pub fn new(reducer: &Reducer) -> State {
        match reducer.reduction {
            Reduction::CountDistinct | Reduction::List => State::Distinct(BTreeMap::new(), 0, Vec::new()),
            Reduction::Quantile(_) => State::Numbers(Vec::new()),
            Reduction::First(_) => State::First(None),
            Reduction::Sample(_) => State::Sample(BTreeMap::new()),
            _ => State::Moments(Moments::NONE),
        }
    }

    /// Adds a row. Returns by how many bytes the state has grown.
    pub fn add(&mut self, reducer: &Reducer, row: &Row) -> usize {
        let value = row.get(reducer.column);
        let items = match value {
            Value::List(items) if reducer.reduction != Reduction::CountDistinct => &items[..],
            _ => std::slice::from_ref(value),
        };
        match (&mut *self, reducer.reduction) {
            (State::Moments(moments), Reduction::Count) => moments.count += 1.0,
            (State::Moments(moments), _) => {
                items.iter().filter_map(Value::number).for_each(|number| moments.merge(Moments::of(number)))
            }
            (State::First(_), Reduction::First(key)) => {
                return self.offer_first(key, value, key.map_or(&Value::Null, |key| row.get(key.column)), row.sequence);
            }
            (State::Sample(_), Reduction::Sample(count)) if !value.is_absent() => {
                return self.offer_sample(
                    count,
                    row.sequence.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ xxhash_rust::xxh3::xxh3_64(&row.key),
                    value.clone(),
                );
            }
            _ => return items.iter().map(|item| self.add_item(item)).sum(),
        }
        0
    }

    /// Adds what [`State::into_partial`] has returned for other rows. Returns by how many bytes the state has grown.
    pub fn merge(&mut self, reducer: &Reducer, partial: Value) -> usize {
        let Value::List(items) = partial else { return 0 };
        match (&mut *self, reducer.reduction, &items[..]) {
            (
                State::Moments(moments),
                _,
                &[
                    Value::Number(count),
                    Value::Number(sum),
                    Value::Number(spread),
                    Value::Number(min),
                    Value::Number(max),
                ],
            ) => {
                moments.merge(Moments { count, sum, spread, min, max });
                0
            }
            (State::First(_), Reduction::First(key), [value, sort_key, sequence]) => {
                self.offer_first(key, value, sort_key, number_of(sequence))
            }
            (State::Sample(_), Reduction::Sample(count), _) => items
                .as_chunks()
                .0
                .iter()
                .map(|[hash, value]| self.offer_sample(count, number_of(hash), value.clone()))
                .sum(),
            _ => items.iter().map(|item| self.add_item(item)).sum(),
        }
    }

    /// Whether it has too many values for [`State::into_partial`] and [`State::finish`].
    pub fn is_large(&self) -> bool {
        match self {
            State::Distinct(values, ..) => values.len() > STEP_VALUES,
            _ => false,
        }
    }

    /// Takes some values out of a large state as a partial result. Any other state gives an empty one.
    pub fn take_partial(&mut self) -> Value {
        let State::Distinct(values, ..) = self else { return Value::Missing };
        Value::List(std::iter::from_fn(|| values.pop_first()).take(STEP_VALUES).map(|(_, value)| value).collect())
    }

    /// Does a part of the work of [`State::finish`]. Nothing may be added afterwards.
    pub fn finish_some(&mut self, reducer: &Reducer) {
        let State::Distinct(values, count, list) = self else { return };
        for (_, value) in std::iter::from_fn(|| values.pop_first()).take(STEP_VALUES) {
            *count += 1;
            list.extend((reducer.reduction == Reduction::List).then_some(value));
        }
    }

    pub fn into_partial(self) -> Value {
        Value::List(match self {
            State::Moments(Moments { count, sum, spread, min, max }) => {
                [count, sum, spread, min, max].map(Value::Number).into()
            }
            State::Distinct(values, ..) => values.into_values().collect(),
            State::Numbers(numbers) => numbers.into_iter().map(Value::Number).collect(),
            State::First(first) => {
                first.map_or(Vec::new(), |(value, key, sequence)| vec![value, key, bytes_of(sequence)])
            }
            State::Sample(values) => values.into_iter().flat_map(|(hash, value)| [bytes_of(hash), value]).collect(),
        })
    }

    /// The result for all rows. A reduction of no numbers is 0.
    pub fn finish(self, reducer: &Reducer) -> Value {
        Value::Number(match (self, reducer.reduction) {
            (State::Moments(moments), _) if moments.count == 0.0 => 0.0,
            (State::Moments(moments), Reduction::Count) => moments.count,
            (State::Moments(moments), Reduction::Sum) => moments.sum,
            (State::Moments(moments), Reduction::Min) => moments.min,
            (State::Moments(moments), Reduction::Max) => moments.max,
            (State::Moments(moments), Reduction::Average) => moments.sum / moments.count,
            (State::Moments(moments), _) => (moments.spread / (moments.count - 1.0).max(1.0)).sqrt(),
            (State::Distinct(values, count, _), Reduction::CountDistinct) => (count + values.len()) as f64,
            (State::Distinct(values, _, mut list), _) => {
                list.extend(values.into_values());
                return Value::List(list);
            }
            (State::Numbers(mut numbers), Reduction::Quantile(share)) if !numbers.is_empty() => {
                let rank = ((share * numbers.len() as f64).ceil() as usize).clamp(1, numbers.len());
                *numbers.select_nth_unstable_by(rank - 1, f64::total_cmp).1
            }
            (State::Numbers(_), _) => 0.0,
            (State::First(first), _) => {
                return first.map(|(value, ..)| value).filter(|value| !value.is_absent()).unwrap_or(Value::Null);
            }
            (State::Sample(values), _) => return Value::List(values.into_values().collect()),
        })
    }

    fn add_item(&mut self, item: &Value) -> usize {
        match self {
            State::Numbers(numbers) => {
                item.number().map(|number| numbers.push(number)).map_or(0, |()| size_of::<Value>())
            }
            State::Distinct(values, ..) if !item.is_absent() => {
                let mut name = Vec::new();
                item.encode(&mut name);
                let count_before = values.len();
                values.entry(name).or_insert_with(|| item.clone());
                (values.len() - count_before) * 3 * item.memory_bytes()
            }
            _ => 0,
        }
    }

    fn offer_first(&mut self, key: Option<SortKey>, value: &Value, sort_key: &Value, sequence: u64) -> usize {
        let State::First(first) = self else { return 0 };
        let is_earlier = first.as_ref().is_none_or(|(_, own_key, own_sequence)| {
            let is_reversed = key.is_some_and(|key| key.is_descending) && !sort_key.is_absent() && !own_key.is_absent();
            let order = if is_reversed { own_key.order(sort_key) } else { sort_key.order(own_key) };
            order.then(sequence.cmp(own_sequence)).is_lt()
        });
        let old = if is_earlier { first.replace((value.clone(), sort_key.clone(), sequence)) } else { return 0 };
        value.memory_bytes().saturating_sub(old.map_or(0, |(old, ..)| old.memory_bytes()))
    }

    fn offer_sample(&mut self, count: usize, hash: u64, value: Value) -> usize {
        let State::Sample(values) = self else { return 0 };
        let bytes = value.memory_bytes();
        values.insert(hash, value);
        let dropped = (values.len() > count).then(|| values.pop_last()).flatten();
        bytes.saturating_sub(dropped.map_or(0, |(_, value)| value.memory_bytes()))
    }
}

/// A number of a value has only 53 bits.
fn bytes_of(number: u64) -> Value {
    number.to_le_bytes()[..].into()
}

fn number_of(bytes: &Value) -> u64 {
    bytes.text().and_then(|bytes| (*bytes).try_into().ok()).map_or(0, u64::from_le_bytes)
}
