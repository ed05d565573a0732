//! A piece of a file that can be read by itself, and its sorting into one parcel for each core. Any thread can do that.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::parcel::{Chunk, ChunkSpan, CommandItem, KeyItem, Parcel};
use super::plan::PlannedFile;
use crate::base::core_id::CoreId;
use crate::base::slot::key_slot;
use crate::engine::replay::{Destination, Routes};
use crate::persistence::aof::format::{CommandReader, Step};
use crate::persistence::rdb::{KeyRecord, Record, RecordReader};
use crate::resp::{Args, Span};
use crate::search::catalog::Update;

/// Whole records, or whole commands and transactions.
pub struct Section {
    pub file: Arc<PlannedFile>,
    /// Where in the file it begins, and how many bytes it has.
    pub offset: u64,
    pub length: usize,
    /// What it adds to `loading_loaded_bytes`.
    pub progress_bytes: u64,
    /// Its bytes, and some of those that follow.
    pub bytes: Vec<u8>,
    pub content: Content,
}

/// What a section has, with what must be known of the file before it.
pub enum Content {
    Records(Box<Records>),
    /// Commands, which begin in this database.
    Commands {
        db: u16,
    },
}

/// Records of an RDB file.
pub struct Records {
    /// Stands at the first of them.
    pub reader: RecordReader,
    /// See [`Chunk::active_times`].
    pub active_times: BTreeMap<u64, String>,
    /// The libraries among them that core 0 must load.
    pub libraries: Vec<Vec<u8>>,
    /// The definitions of search indexes among them.
    pub indexes: Option<Update>,
}

/// A section that is ready for the cores.
pub struct Sorted {
    pub file: Arc<PlannedFile>,
    pub progress_bytes: u64,
    pub chunk: Chunk,
    /// By core.
    pub parcels: Vec<Parcel>,
    /// How many keys or commands it has.
    pub items_count: u64,
}

impl Section {
    /// Finds the core of each key or command. It decodes no value and runs no command.
    ///
    /// # Errors
    /// A line for the operator: the section has something that this node cannot load.
    pub fn sort(self, routes: &Routes, cores_count: usize) -> Result<Sorted, String> {
        let Section { file, offset, length, progress_bytes, bytes, content } = self;
        let chunk = Chunk { bytes, offset, file: file.name.clone(), active_times: BTreeMap::new() };
        let parcels = (0..cores_count).map(|_| Parcel::default()).collect();
        let mut sorted = Sorted { file, progress_bytes, chunk, parcels, items_count: 0 };
        match content {
            Content::Records(records) => sorted.add_records(*records, routes)?,
            Content::Commands { db } => sorted.add_commands(length, db, routes)?,
        }
        Ok(sorted)
    }
}

impl Sorted {
    /// Whether it is of the last incremental file of a core, and has something for another core.
    pub fn strays(&self) -> bool {
        let increment = self.file.data_file.as_ref().filter(|file| file.is_incremental());
        let Some(writer) = increment.and_then(|file| file.writer) else { return false };
        self.parcels.iter().enumerate().any(|(core, parcel)| core != writer && !parcel.is_empty())
    }

    fn add_records(&mut self, mut records: Records, routes: &Routes) -> Result<(), String> {
        self.chunk.active_times = records.active_times;
        self.parcels[CoreId::FIRST.index()].libraries = records.libraries;
        self.parcels[CoreId::FIRST.index()].indexes = records.indexes;
        let mut batch = records.reader.batch(&self.chunk.bytes);
        while let Some(record) = batch.next_record().map_err(|error| damage(&self.file, error.offset, &error.reason))? {
            if let Record::Key(key) = record {
                add_key(&key, &self.chunk.bytes, routes, &mut self.parcels)?;
                self.items_count += u64::from(key.portion.is_last());
            }
        }
        Ok(())
    }

    fn add_commands(&mut self, length: usize, mut db: u16, routes: &Routes) -> Result<(), String> {
        let bytes = &self.chunk.bytes[..length];
        route_commands(&self.file, self.chunk.offset, bytes, routes, |destination, place, spans| {
            self.items_count += 1;
            let (command, slot, parcels) = match destination {
                Destination::Select(selected) => return db = selected,
                Destination::Nowhere => return,
                Destination::Core { command, core, slot } => (command, slot, &mut self.parcels[core.index()..][..1]),
                Destination::EveryCore(command) => (command, None, &mut self.parcels[..]),
            };
            for parcel in parcels {
                parcel.spans.extend_from_slice(spans);
                parcel.commands.push(CommandItem { command, db, slot, place, spans_end: parcel.spans.len() });
            }
        })
    }
}

#[inline]
fn add_key(record: &KeyRecord<'_>, chunk: &[u8], routes: &Routes, parcels: &mut [Parcel]) -> Result<(), String> {
    let db = routes.database(record.db)?;
    let slot = key_slot(&record.key);
    let parcel = &mut parcels[routes.owners.owner(slot).index()];
    let mut store = |bytes: &Cow<'_, [u8]>| match bytes {
        Cow::Borrowed(bytes) => (place(bytes, chunk), false),
        Cow::Owned(bytes) => {
            let start = parcel.unpacked.len();
            parcel.unpacked.extend_from_slice(bytes);
            (ChunkSpan { start, length: bytes.len() }, true)
        }
    };
    let ((key, is_unpacked), (value, is_expanded)) = (store(&record.key), store(&record.value));
    let KeyRecord { kind, portion, expiry, access, .. } = *record;
    parcel.keys.push(KeyItem { key, is_unpacked, kind, db, slot, value, is_expanded, portion, expiry, access });
    Ok(())
}

/// Where a part of the chunk lies in it.
fn place(part: &[u8], chunk: &[u8]) -> ChunkSpan {
    match part.len() {
        0 => ChunkSpan { start: 0, length: 0 },
        length => ChunkSpan { start: part.as_ptr().addr() - chunk.as_ptr().addr(), length },
    }
}

/// The line for the operator about damage in an RDB file.
pub fn damage(file: &PlannedFile, offset: u64, reason: &str) -> String {
    format!("Internal error in RDB reading offset {offset} of {}: {reason}", file.name)
}

/// Calls `each` with the destination, the place and the words of the whole commands that `bytes` are. They stand at
/// `offset` of the file.
///
/// # Errors
/// As [`destination`].
pub fn route_commands(
    file: &PlannedFile,
    offset: u64,
    bytes: &[u8],
    routes: &Routes,
    mut each: impl FnMut(Destination, ChunkSpan, &[Span]),
) -> Result<(), String> {
    let mut reader = CommandReader::default();
    let mut start = 0;
    while start < bytes.len() {
        start += match reader.next(&bytes[start..]) {
            Ok(Step::Command { bytes: length }) => {
                let found = destination(file, offset + start as u64, &reader.args(&bytes[start..]), routes)?;
                each(found, ChunkSpan { start, length }, reader.spans());
                reader.pass();
                length
            }
            Ok(Step::Annotation { bytes: length }) => length,
            Ok(Step::Incomplete) | Err(_) => {
                return Err(format!("The append only file {} has changed while it was loaded", file.name));
            }
        };
    }
    Ok(())
}

/// Where the command at `offset` of the file runs.
///
/// # Errors
/// A line for the operator: the command cannot run.
#[inline]
pub fn destination(file: &PlannedFile, offset: u64, args: &Args<'_>, routes: &Routes) -> Result<Destination, String> {
    routes.destination_of_write(args).map_or_else(|| routes.destination(args), Ok).map_err(|line| {
        if line.starts_with("Unknown command") {
            format!("{line} reading the append only file {}, offset {offset}", file.name)
        } else if line.ends_with("xiting") || line.ends_with("xiting.") {
            line
        } else {
            format!("Error reading the append only file {}, offset {offset}: {line}", file.name)
        }
    })
}
