//! Writes the keys, libraries and search indexes of snapshots to the target, and verifies its count at the end.
//!
//! A key is first sent without REPLACE. If the target has it already, it is replaced where the user allows that.
//! Otherwise it must have the same contents and expiry, as it has after an interrupted run.

mod large_values;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::history::History;
use super::index_copies::IndexCopies;
use super::indexes::Indexes;
use super::large::{LARGE_BYTES_MIN, LargeValue};
use super::libraries::Libraries;
use super::pipeline::{Pipeline, Purpose, Refusal};
use super::splitter::Item;
use super::target::{Limits, PAYLOAD_BYTES_MAX, TargetClock};
use super::values::Decoder;
use super::{expiries, fields, keys, reserve};
use crate::admin::Failure;
use crate::admin::arguments::copy::LoadOptions;
use crate::admin::monitor::text::printable;
use crate::admin::output::{Output, duration};
use crate::admin::reply::Reply;
use crate::base::number::parse_i64;
use crate::base::slot::{SLOTS_COUNT, Slot, SlotSet, key_slot};
use crate::persistence::rdb::{Format, KeyRecord, PlainType, Portion, form_name, payload};

/// A run is taken to end before expiries that are further ahead. This bounds the table of expiries.
const EXPIRY_HORIZON_S: i64 = 86_400;
/// How far the clocks of the target's nodes may be apart.
const CLOCK_MARGIN_S: i64 = 2;
/// A count that is too low is taken again, since a slot may just have been between two nodes.
const COUNT_ATTEMPTS: usize = 5;
const COUNT_INTERVAL: Duration = Duration::from_millis(200);
/// Between two looks at the target's primaries during a copy. A primary that comes and goes within it is not seen.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// What a payload has besides its value: the type, the version and the checksum.
const FRAME_BYTES: usize = 11;
const OOM_ADVICE: &str = "; raise maxmemory there or add shards, and repeat the command";

/// What became of the keys of the snapshots.
#[derive(Default)]
pub struct Tally {
    /// Sent to the target. This includes the next two.
    pub sent: u64,
    pub equal: u64,
    pub replaced: u64,
    pub expired: u64,
    /// In a database that `--cluster-db` leaves out.
    pub other_db: u64,
    /// In a slot that their shard did not serve. Clients of the source could not see them.
    pub stray: u64,
}

/// The keys of all primaries of the target.
#[derive(Clone, Default)]
pub struct KeyCount {
    pub total: u64,
    /// At least the keys that may go by themselves: those with an expiry, and hashes whose fields expire.
    pub with_expiry: u64,
    pub has_expiring_fields: bool,
    /// The databases that have keys.
    pub databases: BTreeSet<u64>,
}

/// The sent keys of one slot. Two files may have the same keys, so only the larger number is certain to be there.
#[derive(Clone, Copy, Default)]
struct SlotKeys {
    in_this_file: u64,
    most_in_a_file: u64,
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
    /// For each slot.
    slot_keys: Vec<SlotKeys>,
    /// Whether expiries are suspended, as `import --follow` needs it.
    suspends_expiries: bool,
    before: KeyCount,
    begun: Instant,
    clock: TargetClock,
    /// For each second, how many of the sent keys expire in it.
    expiring: BTreeMap<i64, u64>,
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
    pub fn new(
        mut pipeline: Pipeline,
        options: LoadOptions,
        indexes: Indexes,
        suspends_expiries: bool,
    ) -> Result<Loader, Failure> {
        Ok(Loader {
            limits: Limits::read(&mut pipeline)?,
            clock: TargetClock::read(&mut pipeline)?,
            before: count_keys(&mut pipeline)?,
            history: History::begin(&mut pipeline)?,
            pipeline,
            options,
            shared: Shared {
                libraries: Libraries::new(options.replace),
                indexes,
                index_copies: IndexCopies::new(options.replace),
            },
            slot_keys: vec![SlotKeys::default(); SLOTS_COUNT],
            tally: Tally::default(),
            suspends_expiries,
            begun: Instant::now(),
            expiring: BTreeMap::new(),
            large_values: BTreeMap::new(),
            has_unsettled_keys: false,
            decoder: Decoder::new(),
        })
    }

    /// How many keys the target had at the start.
    pub fn keys_before(&self) -> u64 {
        self.before.total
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

    /// Settles at the end of a file. If the next one has the same key, it then finds that in the target.
    ///
    /// # Errors
    /// Those of `settle`.
    pub fn end_file(&mut self) -> Result<(), Failure> {
        self.slot_keys.iter_mut().for_each(|slot| slot.in_this_file = 0);
        self.settle()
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
        let Tally { sent, equal, replaced, expired, other_db, stray } = self.tally;
        let count = self.shared.libraries.count();
        let libraries = format!("{count} {}", if count == 1 { "library" } else { "libraries" });
        let rate = sent as f64 / seconds;
        output.line(&format!(
            "Copied {} and {libraries} in {}, {rate:.0} keys a second.",
            keys(sent),
            duration(seconds)
        ));
        if let Some(summary) = self.shared.index_copies.summary() {
            output.line(&format!("Copied {summary}."));
        }
        for (number, what) in [
            (equal, "Already there with the same contents"),
            (replaced, "Replaced"),
            (expired, "Skipped as expired"),
            (other_db, "Skipped in other databases"),
            (stray, "Skipped in slots that their shard did not serve"),
        ] {
            if number > 0 {
                output.line(&format!("{what}: {}.", keys(number)));
            }
        }
        Ok(())
    }

    /// Returns how many keys the target has. Keys that had an expiry at the start, and sent keys that have expired, may
    /// be gone. All others must be there.
    ///
    /// # Errors
    /// Those of `settle`, or keys are or may be missing.
    pub fn verify_count(&mut self) -> Result<u64, Failure> {
        let mut attempts = 1..COUNT_ATTEMPTS;
        loop {
            let found = count_keys(&mut self.pipeline)?;
            self.poll()?;
            let may_be_gone: u64 =
                self.expiring.range(..=self.clock.now_ms() / 1000 + CLOCK_MARGIN_S).map(|(_, keys)| keys).sum();
            let created = self.tally.sent - self.tally.equal - self.tally.replaced;
            let kept = self.before.total.saturating_sub(self.before.with_expiry);
            let distinct: u64 = self.slot_keys.iter().map(|slot| slot.most_in_a_file).sum();
            let least = kept.saturating_add(created).max(distinct).saturating_sub(may_be_gone);
            if found.total >= least {
                return self.check_history().map(|()| found.total);
            }
            if attempts.next().is_none() {
                return Err(Failure::line(format!(
                    "the target has {}, but should have at least {least}: it has evicted keys, lost them in a \
                     failover, or a client has deleted them; repeat the command",
                    keys(found.total)
                )));
            }
            std::thread::sleep(COUNT_INTERVAL);
        }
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
            let advice = match self.suspends_expiries {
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
        if self.suspends_expiries {
            expiry_ms = expiry_ms.map(expiries::suspended);
            fields::suspend_in_payload(&mut payload, &self.decoder).map_err(|why| {
                Failure::line(format!("the key '{}' cannot be copied: {why}", printable(&record.key)))
            })?;
        } else if let Some(end_ms) = expiry_ms.into_iter().chain(fields::end_ms(&payload, &self.decoder)).min() {
            if end_ms <= self.clock.now_ms() {
                self.tally.expired += 1;
                return Ok(());
            }
            if end_ms / 1000 - self.clock.now_ms() / 1000 < EXPIRY_HORIZON_S {
                *self.expiring.entry(end_ms / 1000).or_default() += 1;
            }
        }
        let expiry_ms = expiry_ms.unwrap_or(0);
        let is_too_large = !fits(payload.len());
        self.select(db)?;
        self.tally.sent += 1;
        let counts = &mut self.slot_keys[slot.index()];
        counts.in_this_file += 1;
        counts.most_in_a_file = counts.most_in_a_file.max(counts.in_this_file);
        if let Some(plain_type) = plain_type {
            return self.begin_large_value(record, plain_type, expiry_ms);
        }
        self.has_unsettled_keys = true;
        let mut digits = itoa::Buffer::new();
        let expiry = digits.format(expiry_ms).as_bytes();
        if !is_too_large {
            return self.restore(&record.key, expiry, &payload, false);
        }
        if self.exists(&record.key)? && !self.options.replace && payload.len() <= PAYLOAD_BYTES_MAX {
            return self.compare(&[(&record.key, expiry, &payload)]);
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

    fn handle_refusals(&mut self, refusals: &[Refusal]) -> Result<(), Failure> {
        let mut existing = Vec::new();
        for refusal in refusals {
            match (refusal.purpose, refusal.words.as_slice()) {
                (Purpose::Repeatable, [_, key, expiry, payload, _]) if refusal.error.starts_with("BUSYKEY") => {
                    existing.push((key.as_slice(), expiry.as_slice(), payload.as_slice()));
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
        if !self.options.replace {
            return self.compare(&existing);
        }
        self.tally.replaced += existing.len() as u64;
        existing.into_iter().try_for_each(|(key, expiry, payload)| self.restore(key, expiry, payload, true))
    }

    fn restore(&mut self, key: &[u8], expiry: &[u8], payload: &[u8], replaces: bool) -> Result<(), Failure> {
        let words: [&[u8]; 6] = [b"RESTORE", key, expiry, payload, b"ABSTTL", b"REPLACE"];
        self.pipeline.push(key_slot(key), Purpose::Repeatable, if replaces { &words } else { &words[..5] })
    }

    /// Checks that the target has these keys with this expiry and payload.
    fn compare(&mut self, existing: &[(&[u8], &[u8], &[u8])]) -> Result<(), Failure> {
        let dumps = self.pipeline.query("DUMP", existing.iter().map(|(key, ..)| *key))?;
        let times = self.pipeline.query("PEXPIRETIME", existing.iter().map(|(key, ..)| *key))?;
        for ((&(key, expiry, payload), dump), time) in existing.iter().zip(dumps).zip(times) {
            let wanted_ms = parse_i64(expiry).unwrap_or(0);
            let found_ms = match (&dump, time) {
                (Reply::Bulk(_), Reply::Integer(at_ms @ -1..)) => at_ms.max(0),
                // The key has expired or was deleted meanwhile.
                _ => {
                    self.restore(key, expiry, payload, false)?;
                    continue;
                }
            };
            let has_expiring_fields = payload::is_hash_with_expiries(payload);
            let is_equal = match has_expiring_fields || payload::is_hash_with_expiries(dump.bytes()) {
                true => fields::are_equal(
                    [payload, dump.bytes()],
                    self.clock.now_ms() + CLOCK_MARGIN_S * 1000,
                    &self.decoder,
                ),
                false => self.decoder.are_equal(payload, dump.bytes()),
            };
            if expiries::resumed(found_ms) != expiries::resumed(wanted_ms) || !is_equal {
                return Err(conflict("key", key));
            }
            if has_expiring_fields {
                // Only one side may have its fields suspended.
                self.restore(key, expiry, payload, true)?;
            } else if found_ms != wanted_ms {
                self.pipeline.push(key_slot(key), Purpose::Repeatable, &[b"PEXPIREAT", key, expiry])?;
            }
            self.tally.equal += 1;
        }
        Ok(())
    }
}

/// Counts the keys of all primaries, after all earlier requests.
///
/// # Errors
/// A primary is gone or refuses.
pub fn count_keys(pipeline: &mut Pipeline) -> Result<KeyCount, Failure> {
    let mut count = KeyCount::default();
    for (_, info) in pipeline.read_infos()? {
        let hashes = info.hashes_with_expiries();
        count.with_expiry = count.with_expiry.saturating_add(info.keys_with_expiry()).saturating_add(hashes);
        count.has_expiring_fields |= hashes > 0;
        for (db, keys) in info.databases() {
            count.total = count.total.saturating_add(keys);
            count.databases.insert(db);
        }
    }
    Ok(count)
}

/// The error for a key, a library or an index that the target has with other contents.
pub fn conflict(noun: &str, name: &[u8]) -> Failure {
    let name = printable(name);
    Failure::line(format!("the target has the {noun} '{name}' with other contents; --cluster-replace overwrites it"))
}

/// A key with the name and the number of its RDB type, for errors.
fn describe_key(key: &[u8], kind: u8) -> String {
    format!("the key '{}' ({}, RDB type {kind})", printable(key), form_name(kind))
}

/// The error for a request that the target has refused.
pub fn describe(refusal: &Refusal) -> Failure {
    let request = match (refusal.purpose, refusal.words.as_slice()) {
        (Purpose::Repeatable, [name, key, _, payload, ..]) if name == b"RESTORE" => {
            describe_key(key, payload.first().copied().unwrap_or_default())
        }
        (_, words) => format!("'{}'", show_command(words)),
    };
    refused(refusal, &request)
}

/// The same, where the request is described already.
fn refused(Refusal { node, error, .. }: &Refusal, request: &str) -> Failure {
    let advice = if error.starts_with("OOM") { OOM_ADVICE } else { "" };
    Failure::line(format!("{node} refuses {request}: {error}{advice}"))
}

/// The name and the first argument of a command, which is usually its key.
pub fn show_command(words: &[impl AsRef<[u8]>]) -> String {
    words.iter().take(2).map(|word| printable(word.as_ref())).collect::<Vec<_>>().join(" ")
}
