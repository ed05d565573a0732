//! Cutting an RDB file into records.
//!
//! The caller has the file's bytes in a window that moves forward: it gives the window to [`RecordReader::batch`], takes
//! records from the batch until there are no more whole ones, ends it, drops as many bytes off the front of the window as that
//! says, and adds more at the end. Records borrow from the window. What is in the window twice is not scanned twice.
//!
//! Values are passed over, not looked into: whoever owns the key does that ([`super::decode_value`]). A large one can come
//! in portions, so that the window stays small.

use std::borrow::Cow;

use super::checksum::Checksum;
use super::cursor::{Cursor, Stop, length, string_end, whole_string_end};
use super::decode::PlainType;
use super::error::RdbError;
use super::grammar::{Part, Scan, is_one_string, opcode_parts, value_parts};
use super::module::{self, TypeId};
use super::series;
use super::stream_state;
use super::templates::Templates;
use super::types::*;
use super::unsupported;
use crate::base::clock::UnixMillis;
use crate::config::RdbVersionCheck;
use crate::keyspace::StoredAccess;

/// The reason of the error for a snapshot that Valkey has written during a slot import.
pub const IMPORT_REASON: &str = "slots were being imported when the file was written: their keys are not whole";

/// A value of this size comes in portions, unless it is whole in the window.
const PORTIONED_BYTES_MIN: u64 = if cfg!(test) { 64 } else { 512 << 10 };
/// Each portion has a copy of the key, so the value of a longer key stays whole.
const PORTIONED_KEY_BYTES_MAX: usize = 64 << 10;

const CUT_OFF: &str = "the file ends in the middle of a record";

/// How a file is read.
#[derive(Clone, Copy, Debug)]
pub struct ReaderOptions {
    /// `rdbchecksum`.
    pub checksum: bool,
    /// Bytes of the file, where that is known: then a length that cannot be right is found out at once.
    pub total_bytes: Option<u64>,
}

/// One thing that a file says.
#[derive(Clone, PartialEq, Debug)]
pub enum Record<'w> {
    /// The first record: the file's format.
    Start(Format),
    /// A fact about the file, such as `redis-ver`, `ctime`, `repl-id`.
    Aux {
        name: Cow<'w, [u8]>,
        value: Cow<'w, [u8]>,
    },
    /// The database of the keys that follow.
    SelectDb(u64),
    /// How many keys the database has, and how many of them expire.
    ResizeDb {
        keys: u64,
        volatile: u64,
    },
    /// How many keys the slot has, and how many of them expire.
    SlotInfo {
        slot: u64,
        keys: u64,
        volatile: u64,
    },
    /// The source of a library of functions.
    Function(Cow<'w, [u8]>),
    Key(KeyRecord<'w>),
    /// The last record.
    End(ChecksumVerdict),
}

/// A key with its value.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyRecord<'w> {
    /// The database that the last [`Record::SelectDb`] named; 0 before the first.
    pub db: u64,
    pub key: Cow<'w, [u8]>,
    pub expiry: Option<UnixMillis>,
    pub access: StoredAccess,
    /// The type of the value, for [`super::decode_value`].
    pub kind: u8,
    /// The value's bytes. They are those of the window, except for a hash with a template.
    pub value: Cow<'w, [u8]>,
    /// Where in the file the whole value begins, for errors ([`RdbError::shifted`]).
    pub value_offset: u64,
    pub portion: Portion,
}

/// How much of its value a record has. No other record stands between the portions of one value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Portion {
    /// Always, unless the reader is [`RecordReader::in_portions`].
    Whole,
    First,
    Middle,
    Last,
}

impl Portion {
    /// Whether the value is complete with it.
    pub fn is_last(self) -> bool {
        matches!(self, Portion::Whole | Portion::Last)
    }
}

/// What came of comparing checksums.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChecksumVerdict {
    /// The file has none, or nobody wants to know.
    Unchecked,
    Matches,
    Differs {
        stored: u64,
        computed: u64,
    },
}

/// What a batch has done with the window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Bytes at the front of the window that are not needed any more.
    pub consumed: usize,
    /// The least bytes that the window must have, after those are gone, for the next record to be whole.
    pub wanted: u64,
}

/// A file that is being read.
pub struct RecordReader {
    options: ReaderOptions,
    leniency: Leniency,
    portions: Option<Portioning>,
    /// The key whose first portion has been read, without a value.
    open: Option<Box<KeyRecord<'static>>>,
    format: Option<Format>,
    /// Where in the file the window begins.
    offset: u64,
    /// How far the window has been scanned.
    at: usize,
    scan: Scan,
    templates: Templates,
    item: Option<Item>,
    db: u64,
    expiry: Option<UnixMillis>,
    access: StoredAccess,
    checksum: Checksum,
    finished: bool,
}

/// Which values come in portions.
#[derive(Clone, Copy)]
struct Portioning {
    bytes_min: u64,
    only_plain: bool,
}

/// What a reader accepts although a node does not by default.
#[derive(Clone, Copy)]
struct Leniency {
    version_check: RdbVersionCheck,
    passes_peer_indexes: bool,
    passes_unknown_rules: bool,
}

/// What is being passed over.
#[derive(Clone, Copy, Debug)]
struct Item {
    /// An opcode, or the type of a value.
    code: u8,
    /// Where in the window that which follows the code begins.
    body: usize,
    /// Where the value of a key begins, once that is known.
    value: Option<usize>,
}

impl RecordReader {
    pub fn new(options: ReaderOptions) -> RecordReader {
        RecordReader {
            options,
            leniency: Leniency {
                version_check: RdbVersionCheck::Strict,
                passes_peer_indexes: false,
                passes_unknown_rules: false,
            },
            portions: None,
            open: None,
            format: None,
            offset: 0,
            at: 0,
            scan: Scan::default(),
            templates: Templates::default(),
            item: None,
            db: 0,
            expiry: None,
            access: StoredAccess::Unknown,
            checksum: Checksum::new(),
            finished: false,
        }
    }

    /// With a relaxed `check`, the reader also tries files of later versions. Otherwise it refuses them.
    #[must_use]
    pub fn with_version_check(self, check: RdbVersionCheck) -> RecordReader {
        RecordReader { leniency: Leniency { version_check: check, ..self.leniency }, ..self }
    }

    /// Such a reader returns [`unsupported::PEER_INDEXES_FACT`], where others refuse the file.
    #[must_use]
    pub fn passing_peer_indexes(self) -> RecordReader {
        RecordReader { leniency: Leniency { passes_peer_indexes: true, ..self.leniency }, ..self }
    }

    /// Such a reader returns the time series of [`series::has_unknown_rules`], where others refuse the file.
    #[must_use]
    pub fn passing_unknown_rules(self) -> RecordReader {
        RecordReader { leniency: Leniency { passes_unknown_rules: true, ..self.leniency }, ..self }
    }

    /// Such a reader returns a large value in [`Portion`]s, as far as the window has it. A [`super::ValueDecoder`] takes them.
    #[must_use]
    pub fn in_portions(self) -> RecordReader {
        RecordReader { portions: Some(Portioning { bytes_min: PORTIONED_BYTES_MIN, only_plain: false }), ..self }
    }

    /// The same only for values of a [`PlainType`] with at least so many stored bytes.
    #[must_use]
    pub fn plain_types_in_portions(self, bytes_min: u64) -> RecordReader {
        RecordReader { portions: Some(Portioning { bytes_min, only_plain: true }), ..self }
    }

    /// A second reader that finds the same records in the next window, for another thread. It checks no checksum.
    #[must_use]
    pub fn fork(&self) -> RecordReader {
        let options = ReaderOptions { checksum: false, ..self.options };
        RecordReader {
            options,
            open: self.open.clone(),
            scan: self.scan.clone(),
            templates: self.templates.clone(),
            checksum: self.checksum.clone(),
            ..*self
        }
    }

    /// Whether the last record has been read. What follows in the file is not RDB (an AOF may go on with commands).
    pub fn is_finished(&self) -> bool {
        self.finished
    }

    /// Where in the file the window begins.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The error for a file that ends where more is wanted.
    pub fn cut_off(&self) -> RdbError {
        RdbError { offset: self.offset, reason: CUT_OFF.into() }
    }

    /// The records in `window`, whose first byte is the one behind what was consumed so far. [`Batch::end`] must follow.
    pub fn batch<'r, 'w>(&'r mut self, window: &'w [u8]) -> Batch<'r, 'w> {
        Batch { reader: self, window, start: 0, summed: 0, wanted: 0 }
    }

    /// Reads the id with which the value of `item` begins, and prepares the scan of the strings behind it.
    #[cold]
    fn begin_values_of_template(&mut self, window: &[u8], item: &mut Item) -> Result<(), Stop> {
        let (id, end) = length(window, self.at)?;
        // An unknown template is reported when the value is expanded.
        self.scan.start_strings(self.templates.fields_count(id).unwrap_or(0) as u64);
        item.value = Some(std::mem::replace(&mut self.at, end));
        Ok(())
    }
}

/// Why a record is not read.
enum Halt {
    Stop(Stop),
    Error(RdbError),
}

impl From<Stop> for Halt {
    fn from(stop: Stop) -> Halt {
        Halt::Stop(stop)
    }
}

/// The records of one window.
#[must_use = "the reader goes on only after `end`"]
pub struct Batch<'r, 'w> {
    reader: &'r mut RecordReader,
    window: &'w [u8],
    /// Where the record begins that is being read.
    start: usize,
    /// Up to where the window is in the checksum.
    summed: usize,
    wanted: u64,
}

impl<'w> Batch<'_, 'w> {
    /// The next record that is whole in the window.
    ///
    /// # Errors
    /// The file is damaged, or needs what is not there: the reader is of no use any more.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<Record<'w>>, RdbError> {
        while !self.reader.finished {
            match self.step().or_else(|halt| self.first_portion(halt)) {
                Ok(found) => {
                    self.start = self.reader.at;
                    if found.is_some() {
                        return Ok(found);
                    }
                }
                Err(Halt::Stop(Stop::More(wanted))) => {
                    if wanted > self.bytes_max() {
                        return Err(self.error(self.start, CUT_OFF));
                    }
                    self.wanted = wanted;
                    return Ok(None);
                }
                Err(Halt::Stop(Stop::Damage(reason))) => return Err(self.error(self.reader.at, reason)),
                Err(Halt::Error(error)) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Like [`Batch::next_record`], but much faster, because it leaves out most *flat* keys: those whose value is stored as
    /// one string. A [`RecordReader::fork`] can read them.
    ///
    /// # Errors
    /// The same, except for damage within a key that is left out.
    #[inline]
    pub fn next_unless_flat(&mut self) -> Result<Option<Record<'w>>, RdbError> {
        if let RecordReader { format: Some(format), item: None, finished: false, .. } = *self.reader {
            while let Some((_, end)) = self.flat_key(self.after_attributes(self.start), format) {
                self.start = end;
            }
            if std::mem::replace(&mut self.reader.at, self.start) != self.start {
                self.reader.expiry = None;
                self.reader.access = StoredAccess::Unknown;
            }
        }
        self.next_record()
    }

    /// Ends the batch: what may be dropped, and what is needed.
    pub fn end(mut self) -> Progress {
        if !self.reader.finished {
            self.sum(self.start);
        }
        let Batch { reader, start, wanted, .. } = self;
        reader.offset += start as u64;
        reader.at -= start;
        if let Some(item) = &mut reader.item {
            item.body -= start;
            item.value = item.value.map(|value| value - start);
        }
        Progress { consumed: start, wanted: wanted.saturating_sub(start as u64) }
    }
}

impl<'w> Batch<'_, 'w> {
    fn error(&self, at: usize, reason: impl Into<Cow<'static, str>>) -> RdbError {
        RdbError { offset: self.reader.offset.saturating_add(at as u64), reason: reason.into() }
    }

    /// How many bytes the window will ever have, from its first on.
    fn bytes_max(&self) -> u64 {
        self.reader.options.total_bytes.map_or(u64::MAX, |total| total.saturating_sub(self.reader.offset))
    }

    /// Takes the window up to `end` into the checksum.
    fn sum(&mut self, end: usize) {
        if self.reader.options.checksum {
            self.reader.checksum.update(&self.window[self.summed..end]);
            self.summed = end;
        }
    }

    /// Reads one item: a record, or what concerns the key that follows.
    #[inline]
    fn step(&mut self) -> Result<Option<Record<'w>>, Halt> {
        let Some(format) = self.reader.format else { return self.magic() };
        let mut item = match self.reader.item {
            Some(item) if self.reader.open.is_some() => return self.next_portion(item).map(Some),
            Some(item) => item,
            None => match self.flat_key(self.start, format) {
                Some((value, end)) => {
                    self.reader.at = end;
                    let item = Item { code: self.window[self.start], body: self.start + 1, value: Some(value) };
                    return self.key(item, value).map(|key| Some(Record::Key(key)));
                }
                None => self.begin(format)?,
            },
        };
        let bytes_max = self.bytes_max();
        let reader = &mut *self.reader;
        reader.scan.run(self.window, &mut reader.at, bytes_max)?;
        if let Some(parts) = value_parts(item.code) {
            let value = match item.value {
                Some(value) => value,
                None => {
                    if item.code == HASH_TEMPLATE {
                        reader.begin_values_of_template(self.window, &mut item)?;
                    } else {
                        item.value = Some(reader.at);
                        reader.scan.start(parts);
                    }
                    reader.item = Some(item);
                    reader.scan.run(self.window, &mut reader.at, bytes_max)?;
                    item.value.unwrap_or(item.body)
                }
            };
            self.check_rules(item, value)?;
            self.pass_fact(item)?;
            return self.key(item, value).map(|key| Some(Record::Key(key)));
        }
        self.after_opcode(item, format)
    }

    /// Refuses a time series, whose value begins at `value`, if its rules cannot be read.
    #[inline]
    fn check_rules(&self, item: Item, value: usize) -> Result<(), Halt> {
        let is_refused = series::has_unknown_rules(item.code, &self.window[value..self.reader.at])
            && !self.reader.leniency.passes_unknown_rules;
        if is_refused { Err(self.unsupported_value(item.code, item.body - 1)) } else { Ok(()) }
    }

    /// Passes what belongs to a value although it stands behind it.
    #[inline]
    fn pass_fact(&mut self, item: Item) -> Result<(), Stop> {
        if item.code == STREAM_2 {
            self.reader.at = stream_state::end_with_fact(self.window, self.reader.at)?;
        }
        Ok(())
    }

    /// Returns what the window has of a large value whose end is missing. Otherwise returns `halt`.
    #[cold]
    fn first_portion(&mut self, halt: Halt) -> Result<Option<Record<'w>>, Halt> {
        let (Halt::Stop(Stop::More(wanted)), Some(item @ Item { value: Some(value), .. })) = (&halt, self.reader.item)
        else {
            return Err(halt);
        };
        let is_large = |Portioning { bytes_min, only_plain }| {
            (value as u64 + bytes_min..=self.bytes_max()).contains(wanted)
                && (!only_plain || PlainType::of(item.code).is_some())
        };
        let is_due = self.reader.portions.is_some_and(is_large)
            && self.reader.open.is_none()
            && value - item.body <= PORTIONED_KEY_BYTES_MAX
            && !matches!(item.code, HASH_TEMPLATE | HASH_TEMPLATE_LISTPACK);
        if !is_due {
            return Err(halt);
        }
        self.scan_portion(item)?;
        self.check_rules(item, value)?;
        let first = KeyRecord { portion: Portion::First, ..self.key(item, value)? };
        let key = first.key.to_vec().into();
        self.reader.open = Some(Box::new(KeyRecord { key, value: Cow::default(), ..first }));
        self.reader.item = Some(Item { body: self.reader.at, value: Some(self.reader.at), ..item });
        Ok(Some(Record::Key(first)))
    }

    #[cold]
    fn next_portion(&mut self, item: Item) -> Result<Record<'w>, Halt> {
        let wanted = self.scan_portion(item)?;
        let reader = &mut *self.reader;
        if let Some(wanted) = wanted.filter(|_| reader.at == self.start) {
            return Err(Stop::More(wanted).into());
        }
        let open = if wanted.is_some() { reader.open.clone() } else { reader.open.take() };
        reader.item = wanted.map(|_| Item { body: reader.at, value: Some(reader.at), ..item });
        let portion = if wanted.is_some() { Portion::Middle } else { Portion::Last };
        let value = Cow::Borrowed(&self.window[self.start..reader.at]);
        Ok(Record::Key(KeyRecord { value, portion, ..*open.expect("a first portion has been read") }))
    }

    /// Passes what the window has of a value. Returns the size that it needs to go on, or `None` at the end of the value.
    fn scan_portion(&mut self, item: Item) -> Result<Option<u64>, Halt> {
        let bytes_max = self.bytes_max();
        let scanned = self.reader.scan.run_into_strings(self.window, &mut self.reader.at, bytes_max);
        match scanned.and_then(|()| self.pass_fact(item)) {
            Ok(()) => Ok(None),
            Err(Stop::More(wanted)) => Ok(Some(wanted)),
            Err(damage) => Err(damage.into()),
        }
    }

    /// Where the value of the key at `at` begins and ends, if the key is flat and whole in the window.
    #[inline(always)]
    fn flat_key(&self, at: usize, format: Format) -> Option<(usize, usize)> {
        self.window.get(at).filter(|code| is_one_string(**code) && format.has_type(**code))?;
        let end_of =
            |at| usize::try_from(string_end(self.window, at).ok()?).ok().filter(|end| *end <= self.window.len());
        let value = end_of(at + 1)?;
        Some((value, end_of(value)?))
    }

    /// Passes the expiry and the access of a key, if they stand at `at`. The result may lie behind the window.
    #[inline(always)]
    fn after_attributes(&self, at: usize) -> usize {
        let at = if self.window.get(at) == Some(&OP_EXPIRY_MS) { at + 1 + size_of::<i64>() } else { at };
        match self.window.get(at) {
            Some(&OP_FREQ) => at + 2,
            Some(&OP_IDLE) => length(self.window, at + 1).map_or(at, |(_, end)| end),
            _ => at,
        }
    }

    fn magic(&mut self) -> Result<Option<Record<'w>>, Halt> {
        let magic = self.window.first_chunk::<MAGIC_BYTES>().ok_or(Stop::More(MAGIC_BYTES as u64))?;
        let format = Format::of_magic(magic, self.reader.leniency.version_check)
            .map_err(|reason| Halt::Error(self.error(0, reason)))?;
        self.reader.format = Some(format);
        self.reader.at = MAGIC_BYTES;
        Ok(Some(Record::Start(format)))
    }

    /// Reads the code of the next item.
    #[inline]
    fn begin(&mut self, format: Format) -> Result<Item, Halt> {
        let at = self.reader.at;
        let code = *self.window.get(at).ok_or(Stop::More(at as u64 + 1))?;
        let parts = match (value_parts(code), opcode_parts(code)) {
            _ if code == MODULE && self.module_type(at)?.kind().is_none() => {
                return Err(self.unsupported_value(code, at));
            }
            (Some(_), _) if format.has_type(code) => KEY,
            _ if code < OPCODES_MIN => return Err(self.unsupported_value(code, at)),
            _ if code == OP_SLOT_IMPORT && matches!(format, Format::Redis(13..)) => {
                let what = "a key has metadata of a module: modules are not supported";
                return Err(Halt::Error(self.error(at, unsupported::refusal_of_opcode(what))));
            }
            (None, Some(parts)) if code != OP_TEMPLATE || format.has_type(HASH_TEMPLATE) => parts,
            _ => return Err(Halt::Error(self.error(at, why_not(code)))),
        };
        self.reader.at = at + 1;
        self.reader.scan.start(parts);
        let item = Item { code, body: at + 1, value: None };
        self.reader.item = Some(item);
        Ok(item)
    }

    /// The type of the module's value at `at`.
    #[cold]
    fn module_type(&self, at: usize) -> Result<TypeId, Stop> {
        Ok(TypeId(length(self.window, whole_string_end(self.window, at + 1)?)?.0))
    }

    /// The error for a value of the type `kind` at `at`, once its key is in the window.
    fn unsupported_value(&self, kind: u8, at: usize) -> Halt {
        let key_end = match whole_string_end(self.window, at + 1) {
            Ok(end) => end,
            Err(stop) => return stop.into(),
        };
        let key = Cursor::new(&self.window[at + 1..]).string().unwrap_or_default();
        const NEWER_TYPES: &str = "such as a compressed bitmap, a set with expiring members or a path hash";
        let what = unsupported::describe(kind, &self.window[key_end..]);
        let what = what.unwrap_or_else(|| format!("a value of the unknown type {kind}, {NEWER_TYPES}"));
        Halt::Error(self.error(at, unsupported::refusal(&key, &what)))
    }

    #[inline]
    fn key(&mut self, item: Item, value: usize) -> Result<KeyRecord<'w>, Halt> {
        let key = Cursor::new(&self.window[item.body..value]).string();
        let key = key.map_err(|error| Halt::Error(error.shifted(self.reader.offset + item.body as u64)))?;
        let reader = &mut *self.reader;
        reader.item = None;
        let (bytes, value_offset) = (&self.window[value..reader.at], reader.offset + value as u64);
        let (kind, value) = match item.code {
            HASH_TEMPLATE_LISTPACK | HASH_TEMPLATE => {
                let plain = reader.templates.expand(item.code, bytes);
                (HASH, Cow::Owned(plain.map_err(|error| Halt::Error(error.shifted(value_offset)))?))
            }
            kind => (kind, Cow::Borrowed(bytes)),
        };
        Ok(KeyRecord {
            db: reader.db,
            key,
            expiry: reader.expiry.take(),
            access: std::mem::take(&mut reader.access),
            kind,
            value,
            value_offset,
            portion: Portion::Whole,
        })
    }

    /// Acts on an opcode whose parts are all there.
    fn after_opcode(&mut self, item: Item, format: Format) -> Result<Option<Record<'w>>, Halt> {
        let end = if item.code == OP_EOF { self.after_eof(format)? } else { self.reader.at };
        let base = self.reader.offset + item.body as u64;
        let mut cursor = Cursor::new(&self.window[item.body..end]);
        let record = self.meaning(item.code, &mut cursor, format).map_err(|error| Halt::Error(error.shifted(base)))?;
        self.reader.at = end;
        self.reader.item = None;
        Ok(record)
    }

    fn meaning(&mut self, opcode: u8, cursor: &mut Cursor<'w>, format: Format) -> Result<Option<Record<'w>>, RdbError> {
        let reader = &mut *self.reader;
        match opcode {
            OP_EXPIRY_MS => reader.expiry = Some(UnixMillis(cursor.millis()?)),
            OP_EXPIRY_S => {
                let seconds = i64::from(i32::from_le_bytes(cursor.array()?));
                reader.expiry = Some(UnixMillis(seconds * 1000));
            }
            OP_IDLE => reader.access = StoredAccess::Idle { seconds: cursor.length()? },
            OP_FREQ => reader.access = StoredAccess::Frequency(cursor.byte()?),
            OP_SELECT_DB => {
                reader.db = cursor.length()?;
                return Ok(Some(Record::SelectDb(reader.db)));
            }
            OP_RESIZE_DB => {
                return Ok(Some(Record::ResizeDb { keys: cursor.length()?, volatile: cursor.length()? }));
            }
            OP_AUX => return Ok(Some(Record::Aux { name: cursor.string()?, value: cursor.string()? })),
            OP_FUNCTION => return cursor.string().map(|code| Some(Record::Function(code))),
            OP_SLOT_INFO => {
                let (slot, keys, volatile) = (cursor.length()?, cursor.length()?, cursor.length()?);
                return Ok(Some(Record::SlotInfo { slot, keys, volatile }));
            }
            OP_MODULE_AUX => {
                let fact = module::read_record(cursor, reader.leniency.passes_peer_indexes)?;
                return Ok(fact.map(|(name, value)| Record::Aux { name: name.as_bytes().into(), value: value.into() }));
            }
            OP_TEMPLATE => reader.templates.define(cursor)?,
            OP_SLOT_IMPORT => return Err(RdbError::new(0, IMPORT_REASON)),
            OP_EOF => return self.verdict(cursor, format).map(|verdict| Some(Record::End(verdict))),
            _ => {}
        }
        Ok(None)
    }

    /// Where the file ends: the checksum must be there, if it has one.
    fn after_eof(&self, format: Format) -> Result<usize, Stop> {
        let at = self.reader.at;
        let end = if format.version() >= CHECKSUM_SINCE { at + CHECKSUM_BYTES } else { at };
        if end <= self.window.len() { Ok(end) } else { Err(Stop::More(end as u64)) }
    }

    fn verdict(&mut self, cursor: &mut Cursor<'w>, format: Format) -> Result<ChecksumVerdict, RdbError> {
        self.sum(self.reader.at);
        self.reader.finished = true;
        if format.version() < CHECKSUM_SINCE {
            return Ok(ChecksumVerdict::Unchecked);
        }
        let stored = u64::from_le_bytes(cursor.array()?);
        let computed = self.reader.checksum.value();
        Ok(match stored {
            0 => ChecksumVerdict::Unchecked,
            _ if !self.reader.options.checksum => ChecksumVerdict::Unchecked,
            _ if stored == computed => ChecksumVerdict::Matches,
            _ => ChecksumVerdict::Differs { stored, computed },
        })
    }
}

/// Why an item of this code is not read.
fn why_not(code: u8) -> String {
    match code {
        OP_FUNCTION_PRE_GA => "functions in the format of before Redis 7.0: it is not supported".to_owned(),
        _ => unsupported::refusal_of_opcode(&format!("{code} is no type of value and no opcode that is known")),
    }
}

/// What stands between a type and its value.
const KEY: &[Part] = &[Part::String];
const CHECKSUM_BYTES: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    /// All records, the window growing by `step` bytes at a time, each shown as text. The forks of a reader that leaves
    /// flat keys out must find the same.
    fn records(file: &[u8], step: usize) -> Result<Vec<String>, RdbError> {
        let options = ReaderOptions { checksum: true, total_bytes: Some(file.len() as u64) };
        let mut reader = RecordReader::new(options);
        let mut cutter = RecordReader::new(options);
        let (mut start, mut end, mut shown) = (0, 0, Vec::new());
        while !reader.is_finished() {
            let mut fork = cutter.fork();
            let mut forked = fork.batch(&file[start..end]);
            let mut batch = reader.batch(&file[start..end]);
            while let Some(record) = batch.next_record()? {
                shown.push(format!("{record:?}"));
                assert!(matches!(record, Record::End(_)) || forked.next_record().unwrap() == Some(record));
            }
            let progress = batch.end();
            let mut cut = cutter.batch(&file[start..end]);
            while cut.next_unless_flat().unwrap().is_some() {}
            assert_eq!(cut.end(), progress);
            start += progress.consumed;
            if !reader.is_finished() {
                assert!(start as u64 + progress.wanted > end as u64, "what is wanted is more");
                assert!(end < file.len(), "the reader knows where the file ends");
            }
            end = (end + step).min(file.len());
        }
        Ok(shown)
    }

    fn file(version: &str, items: &[&[u8]]) -> Vec<u8> {
        let mut file = [version.as_bytes(), &items.concat(), b"\xff"].concat();
        let sum = Checksum::of(&file);
        file.extend_from_slice(&sum.to_le_bytes());
        file
    }

    const ITEMS: &[&[u8]] = &[
        b"\xfa\x09redis-ver\x055.0.1",
        b"\xf5\x03lib",
        b"\xfe\x02",
        b"\xfb\x02\x01",
        b"\xf4\x07\x02\x01",
        b"\xfc\x01\x00\x00\x00\x00\x00\x00\x00\xf8\x40\x64\x00\x01k\x03abc",
        b"\xfd\x02\x00\x00\x00\xf9\x05\x02\xc0\x07\x02\x01a\x01b",
    ];

    #[test]
    fn records_come_out_however_the_file_is_cut() {
        let file = file("REDIS0012", ITEMS);
        let whole = records(&file, file.len()).unwrap();
        assert_eq!(whole.len(), 9, "{whole:#?}");
        assert_eq!(whole[0], "Start(Redis(12))");
        assert_eq!(whole[4], "ResizeDb { keys: 2, volatile: 1 }");
        assert_eq!(whole[8], "End(Matches)");
        let key = "Key(KeyRecord { db: 2, key: [107], expiry: Some(UnixMillis(1)), access: Idle { seconds: 100 }, kind: 0, \
                   value: [3, 97, 98, 99], value_offset: 55, portion: Whole })";
        assert_eq!(whole[6], key);
        assert!(whole[7].contains("key: [55], expiry: Some(UnixMillis(2000)), access: Frequency(5), kind: 2"));
        for step in 1..file.len() {
            assert_eq!(records(&file, step).unwrap(), whole);
        }
        for cut in 0..file.len() {
            let error = records(&file[..cut], 5).unwrap_err();
            assert!(error.offset <= cut as u64, "{error}");
        }
    }

    #[test]
    fn the_fact_after_a_stream_is_part_of_its_value_however_the_file_is_cut() {
        const STREAM: &[u8] = b"\x13\x01s\0\0\0\0\0\0\0\0\0\0";
        let file =
            file("REDIS0010", &[STREAM, b"\xfa\x15slotcore-stream-state\x01\0", STREAM, b"\xfa\x01a\x01b", STREAM]);
        let whole = records(&file, file.len()).unwrap();
        assert_eq!(
            whole.iter().map(|record| &record[..3]).collect::<Vec<_>>(),
            ["Sta", "Key", "Key", "Aux", "Key", "End"]
        );
        for step in 1..20 {
            assert_eq!(records(&file, step).unwrap(), whole);
        }
    }

    #[test]
    fn a_checksum_is_compared_unless_there_is_none() {
        let good = file("REDIS0009", ITEMS);
        let last = |file: &[u8]| records(file, 11).unwrap().pop().unwrap();
        assert_eq!(last(&good), "End(Matches)");
        let mut bad = good.clone();
        bad[12] ^= 1;
        assert!(last(&bad).starts_with("End(Differs"));
        let end = bad.len() - 8;
        bad[end..].fill(0);
        assert_eq!(last(&bad), "End(Unchecked)");
        assert_eq!(last(b"REDIS0004\xff"), "End(Unchecked)");
    }

    #[test]
    fn a_hash_with_a_template_is_read_however_the_bytes_come() {
        let file = |hash: &[u8]| [&b"REDIS0015\xf2\x07\x02\x01f\x01g"[..], hash, b"\xff\0\0\0\0\0\0\0\0"].concat();
        for step in 1..30 {
            let found = records(&file(b"\x20\x01k\x07\x01x\x01y"), step).unwrap();
            assert!(found[1].contains("kind: 4, value: [2, 1, 102, 1, 120, 1, 103, 1, 121]"), "{found:?}");
            assert!(records(&file(b"\x20\x01k\x08"), step).unwrap_err().reason.contains("has not defined"));
        }
    }

    #[test]
    fn what_is_not_read_is_named() {
        let error = |file: &[u8]| records(file, 4096).unwrap_err().to_string();
        assert_eq!(error(b"REDIX0011"), "offset 0: no RDB file: it does not begin with REDIS or VALKEY and a version");
        assert_eq!(
            error(b"REDIS0018"),
            "offset 0: RDB version 18 is not supported (1 to 17 and Valkey's 80 and 81 are)"
        );
        assert_eq!(error(b"VALKEY082"), "offset 0: Valkey's RDB version 82 is not supported (80 and 81 are)");
        assert_eq!(
            error(b"REDIS0000"),
            "offset 0: RDB version 0 is not supported (1 to 17 and Valkey's 80 and 81 are)"
        );
        assert!(error(b"REDIS0012\x16\x01k").contains("the key 'k' is a value of the unknown type 22"));
        assert!(error(b"REDIS0012\xf0").contains("240 is no type of value and no opcode that is known"));
        assert!(error(b"VCS\x01\x01\x00\x01\x04\x22\x4d\x18").contains("with LZ4"));
        assert!(error(b"VALKEY081\x1c\x01k").contains("the key 'k' is a value of the unknown type 28"));
        assert!(error(b"REDIS0014\x07\x01k\x81\xbd\xe7\x2d\xa2\xbb\x1e\xb4\x01").contains("vectorset in version 1"));
        assert!(error(b"REDIS0014\xf3").contains("metadata of a module"));
        let module = b"REDIS0009\x07\x03key\x81\x00\x10\x83\x10\x51\x87\x20\x92\x0a";
        assert!(error(module).starts_with("offset 9: the key 'key' is a value of the module type ABCDEFGHI, which"));
        let aux = b"REDIS0009\xf7\x81\x00\x10\x83\x10\x51\x87\x20\x92\x02\x02\x02\x01\x00";
        assert_eq!(error(aux), "offset 10: data of the module ABCDEFGHI: modules are not supported");
        for file in [&module[..], aux] {
            // However little of it is there at a time, and a file that ends there is cut off.
            assert_eq!(records(file, 1).unwrap_err(), records(file, 4096).unwrap_err());
            assert_eq!(records(&file[..14], 1).unwrap_err(), records(&file[..14], 4096).unwrap_err());
        }
        assert!(error(b"VALKEY080\xf3\x01x\x01\x01\x02\xff00000000").contains("slots were being imported"));
        assert!(error(b"REDIS0009\x00\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff").contains("announces more bytes"));
        assert_eq!(error(b"REDIS0009\x00\x01k\x40\xff"), "offset 12: more is announced than there is");
    }
}
