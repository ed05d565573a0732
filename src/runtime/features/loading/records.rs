//! Cuts an RDB file into sections. It checks the checksum, and takes note of all records but the keys.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use super::parcel::Shared;
use super::plan::PlannedFile;
use super::reader::ReaderSettings;
use super::section::{Content, Records, Section, damage};
use super::window::Window;
use crate::base::hex::HexId;
use crate::cluster::slot_changes::SlotChanges;
use crate::persistence::rdb::file::{COMPRESSION_FACT, FORK_FACT, INDEXES_FACT, OPEN_SLOTS_FACT, SLOT_IMPORT_FACT};
use crate::persistence::rdb::{ChecksumVerdict, RdbError, ReaderOptions, Record, RecordReader, active_times};
use crate::replication::divergence::Fork;
use crate::search::catalog::Update;

/// Where the cutting of a file stands.
pub struct RecordCutter<'a> {
    window: &'a mut Window,
    reader: RecordReader,
    notes: Notes<'a>,
}

/// Takes note of records.
struct Notes<'a> {
    shared: &'a Shared,
    defers_libraries: bool,
    /// The fact of `rdb::active_times` for the next key, which is a stream.
    active_times: Option<String>,
}

impl<'a> RecordCutter<'a> {
    /// The RDB file begins where the window does. In the end, the window stands behind it.
    pub fn new(window: &'a mut Window, settings: ReaderSettings, shared: &'a Shared) -> RecordCutter<'a> {
        let options = ReaderOptions { checksum: settings.checksum, total_bytes: Some(window.file.bytes) };
        let reader = RecordReader::new(options).with_version_check(settings.version_check).in_portions();
        let notes = Notes { shared, defers_libraries: settings.defers_libraries, active_times: None };
        RecordCutter { window, reader, notes }
    }

    /// The next section, or `None` at the end. The window goes on in `buffer`.
    ///
    /// # Errors
    /// A line for the operator.
    pub fn next_section(&mut self, buffer: Vec<u8>) -> Result<Option<Section>, String> {
        let file = self.window.file.clone();
        let damaged = |error: RdbError| damage(&file, error.offset, &error.reason);
        while !self.reader.is_finished() {
            let mut records = Records {
                reader: self.reader.fork(),
                active_times: BTreeMap::new(),
                libraries: Vec::new(),
                indexes: None,
            };
            let mut batch = self.reader.batch(&self.window.bytes);
            while let Some(record) = batch.next_unless_flat().map_err(damaged)? {
                self.notes.record(record, &mut records, &file)?;
            }
            let progress = batch.end();
            // A cut copies the rest of the window, which grows for as long as a large value is not whole.
            if progress.consumed > 0 {
                return Ok(Some(self.window.cut(progress.consumed, Content::Records(Box::new(records)), buffer)));
            }
            if self.window.is_at_end {
                return Err(damaged(self.reader.cut_off()));
            }
            self.window.fill(progress.wanted)?;
        }
        Ok(None)
    }
}

impl Notes<'_> {
    #[inline]
    fn record(&mut self, record: Record<'_>, records: &mut Records, file: &PlannedFile) -> Result<(), String> {
        match record {
            Record::Key(key) => {
                records.active_times.extend(self.active_times.take().map(|fact| (key.value_offset, fact)))
            }
            Record::Aux { name, value } if *name == *INDEXES_FACT.as_bytes() => {
                let update = Update::decode(&value).map_err(|error| damage(file, 0, &error.0))?;
                match self.defers_libraries {
                    true => self.shared.notes().indexes.get_or_insert_default().append(update),
                    false => records.indexes.get_or_insert_default().append(update),
                }
            }
            Record::Aux { name, value } => self.fact(&name, &value),
            Record::Function(source) if self.defers_libraries => {
                self.shared.notes().libraries.push(source.into_owned())
            }
            Record::Function(source) => records.libraries.push(source.into_owned()),
            Record::End(ChecksumVerdict::Differs { stored, computed }) => {
                let reason = format!("RDB CRC error: the checksum should be {computed:x} and is {stored:x}");
                return Err(damage(file, file.bytes.saturating_sub(8), &reason));
            }
            Record::Start(_)
            | Record::SelectDb(_)
            | Record::ResizeDb { .. }
            | Record::SlotInfo { .. }
            | Record::End(_) => {}
        }
        Ok(())
    }

    /// A fact about the file, for the log.
    fn fact(&mut self, name: &[u8], value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        let number = || text.parse::<i64>().unwrap_or(0);
        match name {
            b"redis-ver" | b"valkey-ver" => tracing::info!("Loading RDB produced by version {text}"),
            b"ctime" => {
                let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64);
                tracing::info!("RDB age {} seconds", now_s.saturating_sub(number()).max(0));
            }
            b"used-mem" => {
                let bytes = u64::try_from(number()).unwrap_or(0);
                self.shared.written_with_bytes.store(bytes, Ordering::Relaxed);
                tracing::info!("RDB memory usage when created {:.2} Mb", bytes as f64 / (1024.0 * 1024.0));
            }
            b"repl-id" => self.shared.notes().history.id = HexId::parse(value),
            b"repl-offset" => self.shared.notes().history.place = u64::try_from(number()).ok(),
            b"repl-stream-db" => self.shared.notes().history.db = u16::try_from(number()).ok(),
            name if name == FORK_FACT.as_bytes() => self.shared.notes().history.fork = Fork::parse(&text),
            name if name == COMPRESSION_FACT.as_bytes() => self.shared.note_compression(Some(value == b"yes")),
            name if name == SLOT_IMPORT_FACT.as_bytes() => self.shared.notes().imports.push(text.into_owned()),
            name if name == OPEN_SLOTS_FACT.as_bytes() => match SlotChanges::parse(value) {
                Some(open) => _ = self.shared.notes().open_slots.get_or_insert(open),
                None => tracing::warn!("RDB AUX field '{OPEN_SLOTS_FACT}' is damaged, and is ignored"),
            },
            name if name == active_times::FACT.as_bytes() => self.active_times = Some(text.into_owned()),
            b"aof-preamble" if number() != 0 => tracing::info!("RDB has an AOF tail"),
            b"aof-base" if number() != 0 => tracing::info!("RDB is base AOF"),
            _ if name.first() == Some(&b'%') => {
                tracing::info!("RDB '{}': {text}", String::from_utf8_lossy(name));
            }
            _ => tracing::trace!("RDB AUX field '{}' says nothing here", String::from_utf8_lossy(name)),
        }
    }
}
