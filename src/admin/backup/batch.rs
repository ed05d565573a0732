//! Requests that are sent together, and how many of them. No I/O.

use std::time::Duration;

use super::reserve;
use crate::admin::Failure;
use crate::admin::names::Names;
use crate::base::slot::{Slot, SlotSet};
use crate::resp::write_request;

/// The size of a batch for a node that answers at once. Each further `ROUND_TRIP_UNIT` of its round trip adds as much.
const UNIT_BYTES: usize = 128 << 10;
const UNIT_REQUESTS: usize = 1024;
const ROUND_TRIP_UNIT: Duration = Duration::from_micros(500);
/// The most units of one batch, and of one batch for each connection. These bound the memory.
const UNITS_MAX: usize = 32;
const ALL_UNITS_MAX: usize = 256;
/// The most bytes that RESP adds to a word, or to a request.
const HEADER_BYTES_MAX: usize = 24;

/// What a request is, which decides how it may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It may run twice, and in any order with others.
    Repeatable,
    /// It must run once, and in order with other writes of its key. `None` stands for several keys.
    Write { key_hash: Option<u64> },
    /// It may run twice, but in order with the other pieces of its slot. The sender checks the result.
    Piece,
    /// As `Repeatable`, and its reply is stored under this index.
    Query(usize),
}

impl Purpose {
    /// Whether two requests of one slot must keep their order.
    pub fn is_ordered_with(self, other: Purpose) -> bool {
        match (self, other) {
            (Purpose::Write { key_hash: Some(one) }, Purpose::Write { key_hash: Some(other) }) => one == other,
            (Purpose::Write { .. }, Purpose::Write { .. }) | (Purpose::Piece, Purpose::Piece) => true,
            _ => false,
        }
    }
}

/// Where a request goes, and what it is.
#[derive(Clone, Copy)]
pub struct Label {
    pub db: u64,
    pub slot: Slot,
    pub purpose: Purpose,
}

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub bytes: &'a [u8],
    pub label: Label,
}

/// How large a batch gets before it is sent. A connection carries one batch for each round trip, so a fixed size would
/// limit the rate of writes to a target that is far away or busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSize {
    units: usize,
}

impl BatchSize {
    pub const LEAST: BatchSize = BatchSize { units: 1 };

    pub fn new(round_trip: Duration, connections_count: usize) -> BatchSize {
        let wanted = 1 + round_trip.div_duration_f64(ROUND_TRIP_UNIT).min(UNITS_MAX as f64) as usize;
        BatchSize { units: wanted.min(ALL_UNITS_MAX / connections_count.max(1)).clamp(1, UNITS_MAX) }
    }
}

#[derive(Default)]
pub struct Batch {
    bytes: Vec<u8>,
    /// For each request: where its bytes end, and its label.
    entries: Vec<(usize, Label)>,
    slots: SlotSet,
}

impl Batch {
    /// Adds a request with these words. `names` has the commands that the target has renamed.
    ///
    /// # Errors
    /// It does not fit into memory.
    pub fn write(&mut self, label: Label, words: &[&[u8]], names: &Names) -> Result<(), Failure> {
        let bytes: usize = words.iter().map(|word| word.len() + HEADER_BYTES_MAX).sum();
        reserve(&mut self.bytes, bytes + HEADER_BYTES_MAX)?;
        write_request(&mut self.bytes, names.apply(words.iter().copied()));
        self.end_request(label);
        Ok(())
    }

    /// Adds a request of another batch.
    pub fn push(&mut self, request: Request<'_>) {
        self.bytes.extend_from_slice(request.bytes);
        self.end_request(request.label);
    }

    fn end_request(&mut self, label: Label) {
        self.entries.push((self.bytes.len(), label));
        self.slots.insert(label.slot);
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The number of requests.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn is_full(&self, size: BatchSize) -> bool {
        self.bytes.len() >= size.units * UNIT_BYTES || self.entries.len() >= size.units * UNIT_REQUESTS
    }

    pub fn requests(&self) -> impl Iterator<Item = Request<'_>> {
        self.entries.iter().scan(0, |start, &(end, label)| {
            Some(Request { bytes: &self.bytes[std::mem::replace(start, end)..end], label })
        })
    }

    /// Whether a request of this batch must run before `later`. Only in a cluster are all keys of a request in its slot.
    pub fn must_precede(&self, later: Label, is_cluster: bool) -> bool {
        let precedes = |earlier: &Label| {
            earlier.db == later.db
                && (earlier.slot == later.slot || !is_cluster)
                && earlier.purpose.is_ordered_with(later.purpose)
        };
        matches!(later.purpose, Purpose::Write { .. })
            && (self.slots.contains(later.slot) || !is_cluster)
            && self.entries.iter().any(|(_, earlier)| precedes(earlier))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_grow_with_the_round_trip_within_a_bound_for_all_connections() {
        let units = |micros, connections_count| BatchSize::new(Duration::from_micros(micros), connections_count).units;
        assert_eq!([units(100, 3), units(5200, 3), units(u64::MAX, 3)], [1, 11, 32]);
        assert_eq!([units(90_000, 64), units(90_000, 1000)], [4, 1]);
    }

    #[test]
    fn a_write_of_several_keys_is_ordered_with_all_slots_of_a_standalone_server() {
        let write = |db, slot, key_hash| Label { db, slot: Slot::new(slot), purpose: Purpose::Write { key_hash } };
        let mut batch = Batch::default();
        batch.push(Request { bytes: b"", label: write(0, 1, Some(7)) });
        for (later, expected) in [
            (write(0, 1, Some(7)), [true, true]),
            (write(0, 1, Some(8)), [false, false]),
            (write(1, 1, Some(7)), [false, false]),
            (write(0, 1, None), [true, true]),
            (write(0, 2, None), [false, true]),
        ] {
            assert_eq!([true, false].map(|is_cluster| batch.must_precede(later, is_cluster)), expected);
        }
    }
}
