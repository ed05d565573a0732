//! Cuts RDB bytes into keys, libraries and search indexes, as the bytes arrive. Values are not decoded. No I/O.
//!
//! Later RDB versions are tried too, and fail at the first type or record that is unknown.

use super::large::LARGE_BYTES_MIN;
use super::{CHUNK_BYTES, keys, reserve};
use crate::admin::Failure;
use crate::base::number::parse_u64;
use crate::config::RdbVersionCheck;
use crate::persistence::rdb::file::{INDEXES_FACT, SLOT_IMPORT_FACT};
use crate::persistence::rdb::unsupported::PEER_INDEXES_FACT;
use crate::persistence::rdb::{ChecksumVerdict, Format, IMPORT_REASON, KeyRecord, ReaderOptions, Record, RecordReader};

/// The most room that is made for a string before its bytes have arrived, since its length may be damaged.
const ANNOUNCED_BYTES_MAX: u64 = 512 << 20;

/// What a snapshot holds for the target.
pub enum Item<'a> {
    Key(&'a KeyRecord<'a>, Format),
    /// The code of a library of functions.
    Library(&'a [u8]),
    /// The search indexes of slotcore, as an update of `search::catalog`.
    Indexes(&'a [u8]),
    /// The search indexes of Redis or Valkey, as [`PEER_INDEXES_FACT`] has them.
    PeerIndexes(&'a [u8]),
}

pub struct Splitter {
    /// The file or node, for errors.
    name: String,
    reader: RecordReader,
    format: Format,
    /// The bytes that are not a whole record yet.
    window: Vec<u8>,
    /// The least size of the window at which the next record can be whole.
    wanted_bytes: u64,
    /// The number of keys that the snapshot's headers state.
    announced_keys: u64,
    seen_keys: u64,
    stream_db: u64,
    has_import: bool,
}

impl Splitter {
    /// `total_bytes` is the size of the snapshot, if that is known.
    pub fn new(name: String, total_bytes: Option<u64>) -> Splitter {
        let splitter = Splitter::like_node(name, total_bytes);
        Splitter { reader: splitter.reader.passing_peer_indexes(), ..splitter }
    }

    /// Also gives the time series whose rules cannot be read.
    pub fn passing_unknown_rules(self) -> Splitter {
        Splitter { reader: self.reader.passing_unknown_rules(), ..self }
    }

    /// Gives a large value in portions, and never holds all of it.
    pub fn in_portions(self) -> Splitter {
        Splitter { reader: self.reader.in_portions(), ..self }
    }

    /// Gives a value in portions if the loader sends it in pieces.
    pub fn for_loader(self) -> Splitter {
        Splitter { reader: self.reader.plain_types_in_portions(LARGE_BYTES_MIN as u64), ..self }
    }

    /// Refuses the records that a node with `rdb-version-check relaxed` refuses.
    pub fn like_node(name: String, total_bytes: Option<u64>) -> Splitter {
        Splitter {
            name,
            reader: RecordReader::new(ReaderOptions { checksum: true, total_bytes })
                .with_version_check(RdbVersionCheck::Relaxed),
            format: Format::Redis(0),
            window: Vec::new(),
            wanted_bytes: 0,
            announced_keys: 0,
            seen_keys: 0,
            stream_db: 0,
            has_import: false,
        }
    }

    /// Takes the next bytes, and calls `each` for the items that they complete.
    ///
    /// # Errors
    /// The snapshot is damaged or has something that is not supported, a value does not fit into memory, or those of `each`.
    pub fn take(&mut self, bytes: &[u8], mut each: impl FnMut(Item<'_>) -> Result<(), Failure>) -> Result<(), Failure> {
        let failure = |reason: &str| Failure::line(format!("{}: {reason}", self.name));
        if bytes.len() > self.window.capacity() - self.window.len() {
            // Growing in steps would need up to three times the size of a long string.
            let announced = self.wanted_bytes.saturating_sub(self.window.len() as u64).min(ANNOUNCED_BYTES_MAX);
            let room = announced as usize + bytes.len().max(CHUNK_BYTES);
            reserve(&mut self.window, room).map_err(|error| failure(&error.text()))?;
        }
        self.window.extend_from_slice(bytes);
        if (self.window.len() as u64) < self.wanted_bytes {
            return Ok(());
        }
        let mut batch = self.reader.batch(&self.window);
        while let Some(record) = batch.next_record().map_err(|error| {
            self.has_import = error.reason == IMPORT_REASON;
            failure(&error.to_string())
        })? {
            match record {
                Record::Start(format) => self.format = format,
                Record::ResizeDb { keys, .. } => self.announced_keys = self.announced_keys.saturating_add(keys),
                Record::Key(key) => {
                    self.seen_keys += u64::from(key.portion.is_last());
                    each(Item::Key(&key, self.format))?;
                }
                Record::Function(code) => each(Item::Library(&code))?,
                Record::Aux { name, value } if *name == *PEER_INDEXES_FACT.as_bytes() => {
                    each(Item::PeerIndexes(&value))?
                }
                Record::Aux { name, value } if *name == *INDEXES_FACT.as_bytes() => each(Item::Indexes(&value))?,
                Record::Aux { name, .. } if *name == *SLOT_IMPORT_FACT.as_bytes() => {
                    self.has_import = true;
                    return Err(failure("slots were being imported when it was written, so their keys are incomplete"));
                }
                Record::Aux { name, value } if *name == *b"repl-stream-db" => {
                    self.stream_db = parse_u64(&value).unwrap_or(0)
                }
                Record::End(ChecksumVerdict::Differs { .. }) => return Err(failure("the RDB checksum is wrong")),
                _ => {}
            }
        }
        let progress = batch.end();
        self.window.drain(..progress.consumed);
        self.wanted_bytes = progress.wanted;
        if progress.consumed > 4 * CHUNK_BYTES {
            self.window.shrink_to(2 * CHUNK_BYTES);
        }
        if self.reader.is_finished() && !self.window.is_empty() {
            return Err(failure("more data follows the snapshot; is it an append-only file?"));
        }
        Ok(())
    }

    /// The database that the replication stream has selected where the snapshot ends.
    pub fn stream_db(&self) -> u64 {
        self.stream_db
    }

    /// Checks that the bytes were a whole snapshot.
    ///
    /// # Errors
    /// The snapshot ends too early.
    pub fn finish(&self) -> Result<(), Failure> {
        match self.reader.is_finished() {
            true => Ok(()),
            false => Err(Failure::line(format!("{}: {}", self.name, self.reader.cut_off()))),
        }
    }

    /// Whether [`Splitter::take`] has failed because slots were moving to the snapshot's node.
    pub fn has_import(&self) -> bool {
        self.has_import
    }

    /// Checks that the snapshot had all the keys that its server has counted at the start.
    ///
    /// # Errors
    /// It had fewer.
    pub fn verify_count(&self) -> Result<(), Failure> {
        if self.seen_keys >= self.announced_keys {
            return Ok(());
        }
        let (name, announced, seen) = (&self.name, keys(self.announced_keys), self.seen_keys);
        Err(Failure::line(format!("{name}: the snapshot announces {announced}, but has {seen}")))
    }
}
