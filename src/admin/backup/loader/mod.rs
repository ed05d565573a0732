//! Writes the keys, libraries and search indexes of snapshots to the target, and verifies the result.
//!
//! A key is first sent without REPLACE, so that the target decides atomically whether it is new.
//!
//! | file | has |
//! |---|---|
//! | `existing` | keys that the target has already, and the preview |
//! | `large_values` | values that go in pieces |
//! | `count`, `written` | the verification of an import, and of a restore |
//! | `tally`, `refusals` | what the user is told |

mod count;
mod existing;
mod large_values;
mod refusals;
mod tally;
mod written;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::definitions::Wanted;
use super::history::History;
use super::index_copies::IndexCopies;
use super::indexes::Indexes;
use super::large::{LARGE_BYTES_MIN, LargeValue};
use super::libraries::Libraries;
use super::pieces::Words;
use super::pipeline::{Pipeline, Purpose, Refusal};
use super::splitter::Item;
use super::target::{Limits, PAYLOAD_BYTES_MAX, TargetClock};
use super::values::Decoder;
use super::{expiries, fields, keys, reserve};
use crate::admin::Failure;
use crate::admin::arguments::copy::{Existing, LoadOptions};
use crate::admin::monitor::text::printable;
use crate::admin::output::{Output, duration};
use crate::admin::reply::Reply;
use crate::base::slot::{Slot, SlotSet, key_slot};
use crate::persistence::rdb::{Format, KeyRecord, PlainType, Portion, payload};
use count::ExpectedCount;
pub use count::count_keys;
pub use existing::CONFLICT_ADVICE;
use existing::Stored;
use refusals::{OOM_ADVICE, describe, describe_key, refused};
pub use refusals::{conflict, show_command};
use tally::Tally;
pub use tally::label_of_differing;
use written::WrittenKeys;

/// How far the clocks of the target's nodes may be apart.
const CLOCK_MARGIN_S: i64 = 2;
/// Between two looks at the target's primaries during a copy. A primary that comes and goes within it is not seen.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// What a payload has besides its value: the type, the version and the checksum.
const FRAME_BYTES: usize = 11;

/// What the loader works for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Import,
    /// `import --follow`, for which expiries are suspended.
    Follow,
    /// Clients may work in the target meanwhile.
    Restore,
    /// Counts what `Restore` would do with each key, and writes nothing.
    Preview,
}

impl Mode {
    fn is_import(self) -> bool {
        matches!(self, Mode::Import | Mode::Follow)
    }
}

/// What is no key, and goes to all primaries.
pub struct Shared {
    pub libraries: Libraries,
    pub indexes: Indexes,
    index_copies: IndexCopies,
}

pub struct Loader {
    pub pipeline: Pipeline,
    pub options: LoadOptions,
    pub tally: Tally,
    pub shared: Shared,
    pub history: History,
    mode: Mode,
    expected: ExpectedCount,
    written: WrittenKeys,
    /// The key, expiry and payload of each key that a preview has yet to compare.
    previewed: Words,
    begun: Instant,
    clock: TargetClock,
    limits: Limits,
    /// The values whose last portion has not come. Each shard of the source has at most one, and its own slots.
    large_values: BTreeMap<Slot, LargeValue>,
    /// Whether keys were queued since the last `settle`. Their refusals must be handled in their database.
    has_unsettled_keys: bool,
    pub decoder: Decoder,
}

impl Loader {
    /// Reads the target's limits, time and number of keys.
    ///
    /// # Errors
    /// A primary is gone or refuses.
    pub fn new(mut pipeline: Pipeline, options: LoadOptions, indexes: Indexes, mode: Mode) -> Result<Loader, Failure> {
        let replaces = options.existing == Existing::Replace;
        Ok(Loader {
            limits: Limits::read(&mut pipeline)?,
            clock: TargetClock::read(&mut pipeline)?,
            expected: ExpectedCount::begin(&mut pipeline)?,
            history: History::begin(&mut pipeline)?,
            pipeline,
            options,
            shared: Shared { libraries: Libraries::new(replaces), indexes, index_copies: IndexCopies::new(replaces) },
            tally: Tally::default(),
            mode,
            written: WrittenKeys::default(),
            previewed: Words::default(),
            begun: Instant::now(),
            large_values: BTreeMap::new(),
            has_unsettled_keys: false,
            decoder: Decoder::new(),
        })
    }

    /// The target's time in milliseconds since the unix epoch, as of the last `poll`.
    pub fn now_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    /// Checks that the target has room for these databases of the source, before anything is written.
    ///
    /// # Errors
    /// It lacks one.
    pub fn check_databases(&mut self, databases: impl Iterator<Item = u64>) -> Result<(), Failure> {
        let options = self.options;
        databases.filter_map(|db| options.target_db(db)).try_for_each(|db| self.select(db))
    }

    /// Sends later requests to this database of the target. They may overtake earlier writes to other databases.
    ///
    /// # Errors
    /// Those of `settle`, or the target has no such database.
    pub fn select(&mut self, db: u64) -> Result<(), Failure> {
        if db == self.pipeline.db() {
            return Ok(());
        }
        if self.has_unsettled_keys {
            self.settle()?;
        }
        self.pipeline.select(db)
    }

    /// Queues an item of the snapshot of a shard with these `slots`. Call `poll` after each chunk of a snapshot.
    ///
    /// # Errors
    /// Those of `settle`.
    pub fn load(&mut self, item: &Item<'_>, slots: &SlotSet) -> Result<(), Failure> {
        match item {
            Item::Key(record, format) if matches!(record.portion, Portion::Whole | Portion::First) => {
                self.load_key(record, *format, slots)
            }
            Item::Key(record, _) if slots.contains(key_slot(&record.key)) => self.load_portion(record),
            Item::Key(..) => Ok(()),
            Item::Library(code) => self.shared.libraries.load(code, &mut self.pipeline),
            Item::Indexes(update) => self.shared.indexes.merge(update).and_then(|()| self.copy_indexes()),
            Item::PeerIndexes(strings) => self.shared.indexes.note_record(strings),
        }
    }

    /// Gives the target the changes of the source's search indexes, after all earlier requests.
    ///
    /// # Errors
    /// Those of `settle`, or the target has another index of that name.
    pub fn copy_indexes(&mut self) -> Result<(), Failure> {
        let Some(wanted) = self.shared.indexes.take_news() else { return Ok(()) };
        self.select(0)?;
        self.shared.index_copies.follow(&wanted, &mut self.pipeline)
    }

    /// Gives the target the libraries and search indexes of a restore.
    ///
    /// # Errors
    /// The target refuses one, or has got another of that name since it was compared.
    pub fn load_definitions(&mut self, wanted: &Wanted) -> Result<(), Failure> {
        self.select(0)?;
        self.shared.index_copies.follow(&wanted.indexes, &mut self.pipeline)?;
        wanted.libraries.iter().try_for_each(|code| self.shared.libraries.load(code, &mut self.pipeline))
    }

    /// Handles the error replies that have arrived.
    ///
    /// # Errors
    /// Those of `settle`.
    pub fn poll(&mut self) -> Result<(), Failure> {
        self.clock.update();
        loop {
            let refusals = self.pipeline.take_refusals();
            if refusals.is_empty() {
                return Ok(());
            }
            self.handle_refusals(&refusals)?;
            self.pipeline.drain()?;
        }
    }

    /// Waits until the target has everything that was queued.
    ///
    /// # Errors
    /// The target has a key with other contents, refuses a request, or is gone.
    pub fn settle(&mut self) -> Result<(), Failure> {
        if self.mode == Mode::Preview {
            self.compare_previewed()?;
        }
        self.pipeline.drain()?;
        self.has_unsettled_keys = false;
        self.poll()
    }

    /// `1000 keys, 500 a second`.
    pub fn progress(&self) -> String {
        format!(
            "{}, {:.0} a second",
            keys(self.tally.sent),
            self.tally.sent as f64 / self.begun.elapsed().as_secs_f64()
        )
    }

    /// Settles, and prints what became of the keys.
    ///
    /// # Errors
    /// Those of `settle`.
    pub fn report(&mut self, output: &mut Output) -> Result<(), Failure> {
        self.settle()?;
        let seconds = self.begun.elapsed().as_secs_f64();
        let copied = if self.mode.is_import() { self.tally.sent } else { self.tally.written(self.options.existing) };
        let count = self.shared.libraries.count();
        let libraries = format!("{count} {}", if count == 1 { "library" } else { "libraries" });
        let rate = self.tally.sent as f64 / seconds;
        output.line(&format!(
            "Copied {} and {libraries} in {}, {rate:.0} keys a second.",
            keys(copied),
            duration(seconds)
        ));
        if let Some(summary) = self.shared.index_copies.summary() {
            output.line(&format!("Copied {summary}."));
        }
        self.tally.print(self.mode, self.options.existing, output);
        Ok(())
    }

    /// Updates the history if that is due. Call it often during a copy.
    ///
    /// # Errors
    /// Those of `settle`.
    pub fn watch(&mut self) -> Result<(), Failure> {
        if self.history.age() >= WATCH_INTERVAL { self.update_history() } else { Ok(()) }
    }

    /// Settles, and updates the history.
    ///
    /// # Errors
    /// Those of `settle`.
    pub fn update_history(&mut self) -> Result<(), Failure> {
        self.settle()?;
        self.history.update(&mut self.pipeline)
    }

    /// Settles, and checks that the target has lost nothing since the start: in a restart, a failover or an eviction.
    ///
    /// # Errors
    /// Those of `settle`, or writes may be lost.
    pub fn check_history(&mut self) -> Result<(), Failure> {
        self.update_history()?;
        if let Some(node) = self.history.doubted() {
            // Without `--follow`, a repetition adds what is missing.
            let advice = match self.mode == Mode::Follow {
                true => "if the source still has its data, repeat the import into an empty target",
                false => "repeat the command",
            };
            return Err(Failure::line(format!(
                "the target's primary {node} has restarted or was replaced, and may have lost writes; {advice}"
            )));
        }
        match self.history.evicted() {
            Some((node, count)) => {
                Err(Failure::line(format!("{node} has evicted {} during the copy{OOM_ADVICE}", keys(count))))
            }
            None => Ok(()),
        }
    }

    fn load_key(&mut self, record: &KeyRecord<'_>, format: Format, slots: &SlotSet) -> Result<(), Failure> {
        let slot = key_slot(&record.key);
        let Some(db) = self.options.target_db(record.db) else {
            self.tally.other_db += 1;
            return Ok(());
        };
        if !slots.contains(slot) {
            self.tally.stray += 1;
            return Ok(());
        }
        let fits = |payload_bytes: usize| payload_bytes + record.key.len() <= self.limits.payload_bytes_max;
        let is_large = record.portion == Portion::First
            || record.value.len() >= LARGE_BYTES_MIN
            || !fits(record.value.len() + FRAME_BYTES);
        let plain_type = PlainType::of(record.kind).filter(|_| is_large);
        let mut payload = Vec::new();
        if plain_type.is_none() {
            reserve(&mut payload, record.value.len() + FRAME_BYTES)?;
            payload::seal(record.kind, &record.value, format, &mut payload);
        }
        let mut expiry_ms = record.expiry.map(|expiry| expiry.get());
        let mut end_ms = None;
        if self.mode == Mode::Follow {
            expiry_ms = expiry_ms.map(expiries::suspended);
            fields::suspend_in_payload(&mut payload, &self.decoder).map_err(|why| {
                Failure::line(format!("the key '{}' cannot be copied: {why}", printable(&record.key)))
            })?;
        } else {
            end_ms = expiry_ms.into_iter().chain(fields::end_ms(&payload, &self.decoder)).min();
        }
        if let Some(end_ms) = end_ms {
            if end_ms <= self.clock.now_ms() {
                self.tally.expired.add_key(db, &record.key);
                return Ok(());
            }
            self.expected.note_expiry(end_ms, self.clock.now_ms());
        }
        let expiry_ms = expiry_ms.unwrap_or(0);
        let is_too_large = !fits(payload.len());
        self.select(db)?;
        self.note_written(&record.key, end_ms.unwrap_or(0))?;
        self.tally.sent += 1;
        if let Some(plain_type) = plain_type {
            return self.begin_large_value(record, plain_type, expiry_ms);
        }
        self.has_unsettled_keys = true;
        let mut digits = itoa::Buffer::new();
        let stored = Stored { key: &record.key, expiry: digits.format(expiry_ms).as_bytes(), payload: &payload };
        match self.mode {
            _ if is_too_large => self.handle_oversized(stored, record),
            Mode::Preview => self.preview(stored),
            _ => self.restore(stored, false),
        }
    }

    /// Handles a key that no request can carry. That does no harm if the target has it, and it need not be replaced.
    fn handle_oversized(&mut self, stored: Stored<'_>, record: &KeyRecord<'_>) -> Result<(), Failure> {
        if self.options.existing != Existing::Replace && self.exists(stored.key)? {
            self.has_unsettled_keys = true;
            return match stored.payload.len() <= PAYLOAD_BYTES_MAX {
                true => self.handle_existing(&[stored]),
                false => self.leave_different(stored.key),
            };
        }
        Err(Failure::line(format!(
            "{} is too large for one request, with {} bytes, and cannot be sent in pieces; raise proto-max-bulk-len and \
             client-query-buffer-limit in the target",
            describe_key(&record.key, record.kind),
            record.value.len()
        )))
    }

    /// Whether the target has this key, after all earlier requests.
    fn exists(&mut self, key: &[u8]) -> Result<bool, Failure> {
        self.settle()?;
        Ok(self.pipeline.query("EXISTS", [key].into_iter())? == [Reply::Integer(1)])
    }

    /// Whether a key with this expiry, or 0 for none, may have expired in the target.
    fn has_expired(&self, expiry_ms: i64) -> bool {
        (1..=self.clock.now_ms() + CLOCK_MARGIN_S * 1000).contains(&expiry_ms)
    }

    fn handle_refusals(&mut self, refusals: &[Refusal]) -> Result<(), Failure> {
        let mut existing = Vec::new();
        for refusal in refusals {
            match (refusal.purpose, refusal.words.as_slice()) {
                (Purpose::Repeatable, [_, key, expiry, payload, _]) if refusal.error.starts_with("BUSYKEY") => {
                    existing.push(Stored { key, expiry, payload });
                }
                // The entry has arrived. It is trimmed already, or the target remembers an older use of its id.
                (_, [name, ..])
                    if name.eq_ignore_ascii_case(b"XIDMPRECORD")
                        && ["ERR No such message", "ERR IID already"]
                            .iter()
                            .any(|text| refusal.error.starts_with(text)) => {}
                (_, words) => {
                    let is_refused =
                        |value: &&LargeValue| value.partial().is_some_and(|own| words.get(1) == Some(&own.key));
                    let large = self.large_values.values().find(is_refused);
                    return Err(large.map_or_else(|| describe(refusal), |value| refused(refusal, &value.name)));
                }
            }
        }
        self.handle_existing(&existing)
    }

    fn restore(&mut self, Stored { key, expiry, payload }: Stored<'_>, replaces: bool) -> Result<(), Failure> {
        let words: [&[u8]; 6] = [b"RESTORE", key, expiry, payload, b"ABSTTL", b"REPLACE"];
        self.pipeline.push(key_slot(key), Purpose::Repeatable, if replaces { &words } else { &words[..5] })
    }
}
