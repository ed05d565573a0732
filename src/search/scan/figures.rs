//! What FT.INFO shows of the documents of an index. Each core counts its own, and the counts are added.

use crate::base::slot::SLOTS_COUNT;
use crate::search::index::{Index, Indexes};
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
    /// A term counts once for each segment that has it.
    pub terms_count: f64,
    pub segments_bytes: f64,
    pub vectors_bytes: f64,
    /// The vectors that wait to enter their graphs.
    pub unlinked_count: f64,
    /// The share of the slots that the slowest core has still to go through, 0 to 1.
    pub unindexed_share: f64,
    /// By field.
    pub failures: Vec<FieldFailures>,
}

impl Figures {
    /// Those of one core, which has counted its documents.
    pub fn of(indexes: &Indexes, index: &Index, docs_count: usize) -> Figures {
        let mut figures = Figures { docs_count: docs_count as f64, ..Figures::default() };
        for (_, part) in index.parts() {
            let (segments_bytes, vectors_bytes) = part.memory_bytes();
            figures.segments_bytes += segments_bytes as f64;
            figures.vectors_bytes += vectors_bytes as f64;
            figures.terms_count += part.segments().map(|(_, segment)| segment.terms_count()).sum::<usize>() as f64;
            let vectors = (0..index.definition.fields.len()).filter_map(|field| part.vectors(field));
            figures.unlinked_count += vectors.map(|vectors| vectors.unlinked_count()).sum::<usize>() as f64;
        }
        if index.is_building {
            figures.unindexed_share = indexes.unwalked_slots_count() as f64 / SLOTS_COUNT as f64;
        }
        figures.failures.extend(index.failures.iter().map(|failures| FieldFailures {
            count: failures.count as f64,
            last_sequence: failures.last_sequence as f64,
            last_reason: failures.last_reason.clone().into_bytes(),
            last_key: failures.last_key.to_vec(),
        }));
        figures
    }

    pub fn to_row(&self) -> Row {
        let numbers = [
            self.docs_count,
            self.terms_count,
            self.segments_bytes,
            self.vectors_bytes,
            self.unlinked_count,
            self.unindexed_share,
        ];
        let failures = self.failures.iter().flat_map(|failures| {
            [
                Value::Number(failures.count),
                Value::Number(failures.last_sequence),
                failures.last_reason[..].into(),
                failures.last_key[..].into(),
            ]
        });
        Row { values: numbers.into_iter().map(Value::Number).chain(failures).collect(), ..Row::default() }
    }

    /// Adds what [`Figures::to_row`] has returned elsewhere.
    pub fn add_row(&mut self, row: &Row) {
        let number = |value: &Value| value.number().unwrap_or(0.0);
        let text = |value: &Value| value.text().unwrap_or_default().into_owned();
        let Some((numbers, failures)) = row.values.split_first_chunk::<6>() else { return };
        let sums = [
            &mut self.docs_count,
            &mut self.terms_count,
            &mut self.segments_bytes,
            &mut self.vectors_bytes,
            &mut self.unlinked_count,
        ];
        sums.into_iter().zip(numbers).for_each(|(sum, value)| *sum += number(value));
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
