//! Keys that a scan needs, and that other cores have. They go there in batches, and come back with their values.

use std::collections::{BTreeMap, VecDeque};

use super::Failure;
use super::reading::{Holdings, Reader, Reading, Verdict};
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::search::index::Moment;
use crate::search::rows::Row;

/// The most keys of a batch.
pub const BATCH_KEYS_MAX: usize = if cfg!(test) { 8 } else { 1024 };
/// A core returns a batch when it has loaded so many bytes. The other keys come again.
const LOADED_BYTES_MAX: usize = if cfg!(test) { 512 } else { 128 << 10 };

/// A row with its key, and a number that means something to the scan.
#[derive(Debug)]
pub struct Wanted {
    pub tag: usize,
    pub slot: Slot,
    pub row: Row,
}

/// A batch on its way to a core, or back.
#[derive(Debug)]
pub struct Fetch {
    moment: Moment,
    reading: Reading,
    is_strict: bool,
    open: VecDeque<Wanted>,
    done: Vec<(Wanted, Verdict)>,
    /// Why the scan must end.
    pub failure: Option<Failure>,
    /// The bytes of the loaded rows, about.
    pub memory_bytes: usize,
}

/// Batches, each with the core that has its keys.
pub type Batches = Vec<(CoreId, Fetch)>;

/// What a step of a fetch has brought.
#[derive(Debug, PartialEq, Eq)]
pub enum Fetched {
    Loaded,
    /// The caller must delete this key.
    Doomed(Box<[u8]>),
    /// The fetch must go back to its scan.
    Ended,
}

/// The keys that one scan waits for. They all need the same reading.
#[derive(Debug, Default)]
pub struct Fetching {
    unsent: Vec<Wanted>,
    /// They are to be sent now.
    due: Option<Reading>,
    away_count: usize,
    done: Vec<(Wanted, Verdict)>,
    failure: Option<Failure>,
}

impl Fetch {
    /// Whether it deletes keys.
    pub fn deletes(&self) -> bool {
        matches!(self.reading, Reading::Delete)
    }

    /// Handles one key. It ends early at a key whose slot has moved on.
    pub fn step(&mut self, keys: &dyn Holdings) -> Fetched {
        let goes_on = self.failure.is_none() && self.memory_bytes < LOADED_BYTES_MAX;
        let Some(mut wanted) = self.open.pop_front_if(|next| goes_on && keys.has(next.slot)) else {
            return Fetched::Ended;
        };
        let reader = Reader { moment: &self.moment, keys, is_strict: self.is_strict };
        let key = std::mem::take(&mut wanted.row.key);
        let (verdict, fetched) = match &self.reading {
            Reading::Load(plan, columns) => {
                (reader.load(plan, *columns, (&key, wanted.slot), &mut wanted.row), Fetched::Loaded)
            }
            Reading::Delete if reader.is_indexed(&key, wanted.slot) => {
                (Ok(Verdict::Gone), Fetched::Doomed(key.clone()))
            }
            Reading::Delete => (Ok(Verdict::Gone), Fetched::Loaded),
        };
        self.memory_bytes += wanted.row.values.iter().map(|value| value.memory_bytes()).sum::<usize>();
        wanted.row.key = key;
        self.failure = verdict.clone().err();
        self.done.push((wanted, verdict.unwrap_or(Verdict::Gone)));
        fetched
    }
}

impl Fetching {
    pub fn add(&mut self, wanted: Wanted) {
        self.unsent.push(wanted);
    }

    /// Whether the scan must call [`Fetching::next`] before it goes on: it has added so many keys, or some have come back.
    pub fn is_due(&self, batch_count: usize) -> bool {
        self.unsent.len() >= batch_count || !self.done.is_empty()
    }

    /// The next key that has come back. If there is none, the others are sent, and the scan waits for them.
    pub fn next(&mut self, reading: impl FnOnce() -> Reading) -> Option<(Wanted, Verdict)> {
        self.due = (self.done.is_empty() && !self.unsent.is_empty()).then(reading);
        self.done.pop()
    }

    /// The batches that must be sent now, with their cores.
    pub fn take_due(&mut self, reader: Reader<'_>, owner_of: &dyn Fn(Slot) -> CoreId) -> Option<Batches> {
        let reading = self.due.take()?;
        self.away_count = self.unsent.len();
        let mut batches: BTreeMap<CoreId, VecDeque<Wanted>> = BTreeMap::new();
        self.unsent.drain(..).for_each(|wanted| batches.entry(owner_of(wanted.slot)).or_default().push_back(wanted));
        let fetch = |open| Fetch {
            moment: reader.moment.clone(),
            reading: reading.clone(),
            is_strict: reader.is_strict,
            open,
            done: Vec::new(),
            failure: None,
            memory_bytes: 0,
        };
        Some(batches.into_iter().map(|(core, open)| (core, fetch(open))).collect())
    }

    /// Takes a batch back.
    pub fn supply(&mut self, fetch: Fetch) {
        self.away_count -= fetch.open.len() + fetch.done.len();
        self.unsent.extend(fetch.open);
        self.done.extend(fetch.done.into_iter().rev());
        self.failure = self.failure.take().or(fetch.failure);
    }

    /// Whether some batch has not come back.
    pub fn waits(&self) -> bool {
        self.away_count > 0
    }

    /// # Errors
    /// Some batch has failed.
    pub fn check(&mut self) -> Result<(), Failure> {
        self.failure.take().map_or(Ok(()), Err)
    }
}
