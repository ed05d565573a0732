//! A large string, list, set, sorted set or hash whose stored bytes are arriving. Its elements go on to the target as they
//! come, or into a fingerprint if the target has the key already.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;

use super::pieces::{Partial, Words};
use super::pipeline::Pipeline;
use super::reserve;
use super::values::Fingerprint;
use crate::admin::Failure;
use crate::persistence::rdb::{KeyRecord, PlainType, RdbError, Step, ValueDecoder};

/// A value of a plain type with so many stored bytes goes in pieces. A smaller one is faster as one RESTORE.
pub const LARGE_BYTES_MIN: usize = 8 << 20;
/// One element is in memory so many times on its way from the decoder to the connection.
const ELEMENT_COPIES_COUNT: usize = 4;

/// Where the elements go.
pub enum Sink {
    Target(Partial),
    Comparison(Box<Fingerprint>),
}

pub struct LargeValue {
    /// The key and its type, for errors.
    pub name: String,
    pub db: u64,
    /// The expiry that the key gets in the target. 0 for none.
    pub expiry_ms: i64,
    pub sink: Sink,
    /// How many stored bytes have come.
    pub stored_bytes: usize,
    words_per_element: usize,
    decoder: ValueDecoder,
    /// What the decoder has found in its last step.
    found: Rc<RefCell<Words>>,
    /// About how many stored bytes the decoder has got of the element that it reads.
    element_bytes: usize,
}

impl LargeValue {
    /// Begins the value of the RDB type `kind`, for the target's database `db`.
    ///
    /// # Errors
    /// The process is out of memory.
    pub fn new(name: String, kind: u8, db: u64, expiry_ms: i64, sink: Sink) -> Result<LargeValue, Failure> {
        let found = Rc::<RefCell<Words>>::default();
        let shared = Rc::clone(&found);
        let decoder = ValueDecoder::of_elements(kind, move |words| shared.borrow_mut().extend(words));
        let decoder = decoder.map_err(|error| unreadable(&name, &error))?;
        let is_in_pairs = matches!(PlainType::of(kind), Some(PlainType::SortedSet | PlainType::Hash));
        Ok(LargeValue {
            name,
            db,
            expiry_ms,
            sink,
            words_per_element: 1 + usize::from(is_in_pairs),
            decoder,
            found,
            stored_bytes: 0,
            element_bytes: 0,
        })
    }

    /// Takes the next portion of the stored bytes.
    ///
    /// # Errors
    /// The value is damaged, one element does not fit into memory, or those of [`Pipeline::push`].
    pub fn take(&mut self, record: &KeyRecord<'_>, pipeline: &mut Pipeline) -> Result<(), Failure> {
        self.stored_bytes += record.value.len();
        self.element_bytes += record.value.len();
        if self.element_bytes >= LARGE_BYTES_MIN {
            // A failed allocation would abort the process, so the memory is asked for beforehand.
            reserve(std::hint::black_box(&mut Vec::new()), self.element_bytes.saturating_mul(ELEMENT_COPIES_COUNT))?;
        }
        self.decoder.feed(Bytes::copy_from_slice(&record.value), record.portion.is_last());
        loop {
            let step = self.decoder.step().map_err(|error| unreadable(&self.name, &error))?;
            self.pass_on(pipeline)?;
            if !matches!(step, Step::Paused) {
                return Ok(());
            }
        }
    }

    fn pass_on(&mut self, pipeline: &mut Pipeline) -> Result<(), Failure> {
        let mut found = self.found.borrow_mut();
        for element in found.iter().collect::<Vec<_>>().chunks(self.words_per_element) {
            self.element_bytes = 0;
            match &mut self.sink {
                Sink::Target(partial) => partial.add(element, pipeline)?,
                Sink::Comparison(print) => print.add(element),
            }
        }
        found.clear();
        Ok(())
    }

    /// The value that is being built in the target, if any.
    pub fn partial(&self) -> Option<&Partial> {
        match &self.sink {
            Sink::Target(partial) => Some(partial),
            Sink::Comparison(_) => None,
        }
    }
}

fn unreadable(name: &str, error: &RdbError) -> Failure {
    Failure::line(format!("{name} cannot be read: {}", error.reason))
}
