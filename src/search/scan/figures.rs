//! What FT.INFO shows of the documents of an index. Each shard counts its own, and the counts are added.

use crate::search::index::{Sizes, Status};
use crate::search::rows::Row;
use crate::search::value::Value;

/// The writes that left a document out of the index because of one field.
#[derive(Clone, Debug, Default)]
pub struct FieldFailures {
    pub count: f64,
    /// The time of the last one, as far as a float holds its sequence number.
    pub last_sequence: f64,
    pub last_reason: Vec<u8>,
    pub last_key: Vec<u8>,
}

/// The figures of an index.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    pub docs_count: f64,
    pub sizes: Sizes,
    /// The share of the slots that the slowest core has still to go through, 0 to 1.
    pub unindexed_share: f64,
    /// By field.
    pub failures: Vec<FieldFailures>,
}

impl Figures {
    /// The figures of one node, which has counted its documents.
    ///
    /// Six numbers, four values for each field's failures, and a list of all sizes.
    pub fn row_of(status: &Status, docs_count: usize) -> Row {
        let Sizes { terms_count, vectors_bytes, unlinked_count, .. } = status.sizes;
        let other_bytes = status.sizes.memory_bytes() - vectors_bytes;
        let counts = [docs_count, terms_count, other_bytes, vectors_bytes, unlinked_count].map(|count| count as f64);
        let numbers = counts.into_iter().chain([status.unindexed_share]);
        let sizes = Value::List({ status.sizes }.all_mut().map(|figure| Value::Number(*figure as f64)).into());
        let failures = status.failures.iter().flat_map(|failures| {
            [
                Value::Number(failures.count as f64),
                Value::Number(failures.last_sequence as f64),
                failures.last_reason.as_bytes().into(),
                failures.last_key[..].into(),
            ]
        });
        Row { values: numbers.map(Value::Number).chain(failures).chain([sizes]).collect(), ..Row::default() }
    }

    /// Adds what [`Figures::row_of`] has returned elsewhere.
    pub fn add_row(&mut self, row: &Row) {
        let number = |value: &Value| value.number().unwrap_or(0.0);
        let text = |value: &Value| value.text().unwrap_or_default().into_owned();
        let Some((numbers, failures)) = row.values.split_first_chunk::<6>() else { return };
        let [terms_count, columns_bytes, vectors_bytes, unlinked_count] =
            [1, 2, 3, 4].map(|at| number(&numbers[at]) as usize);
        let mut sizes = Sizes { terms_count, columns_bytes, vectors_bytes, unlinked_count, ..Sizes::default() };
        if let Some(Value::List(all)) = failures.last() {
            sizes.all_mut().into_iter().zip(all).for_each(|(figure, value)| *figure = number(value) as usize);
        }
        self.sizes.add(sizes);
        self.docs_count += number(&numbers[0]);
        self.unindexed_share = self.unindexed_share.max(number(&numbers[5]));
        let failures = failures.as_chunks().0;
        self.failures.resize(self.failures.len().max(failures.len()), FieldFailures::default());
        for (own, [count, sequence, reason, key]) in self.failures.iter_mut().zip(failures) {
            own.count += number(count);
            if number(sequence) > own.last_sequence {
                *own = FieldFailures {
                    count: own.count,
                    last_sequence: number(sequence),
                    last_reason: text(reason),
                    last_key: text(key),
                };
            }
        }
    }
}
