//! Finds out whether a file can be loaded, while its bytes come. A replica keeps its data until it knows.
//!
//! The survey checks the version, the records, the databases and the checksum, and decodes every value. To find a key
//! that occurs twice, it keeps 8 bytes for each key. Libraries need Lua, so it collects them for the caller.

use super::decode::{LoadLimits, decode_value};
use super::error::RdbError;
use super::reader::{ChecksumVerdict, Record, RecordReader};

/// What has been seen of one file.
pub struct Survey {
    reader: RecordReader,
    databases: u64,
    limits: LoadLimits,
    /// The bytes that are no whole record yet, and how many the next one has at least.
    window: Vec<u8>,
    wanted: u64,
    /// Each survey has its own seed, so two keys with the same hash do not fail the next attempt too.
    hasher: ahash::RandomState,
    key_hashes: Vec<u64>,
    libraries: Vec<Vec<u8>>,
}

impl Survey {
    /// Begins a file for a node with so many databases.
    pub fn new(reader: RecordReader, databases: u64, limits: LoadLimits) -> Survey {
        Survey {
            reader,
            databases,
            limits,
            window: Vec::new(),
            wanted: 0,
            hasher: ahash::RandomState::new(),
            key_hashes: Vec::new(),
            libraries: Vec::new(),
        }
    }

    /// Takes the next bytes of the file.
    ///
    /// # Errors
    /// The file cannot be loaded.
    pub fn take(&mut self, bytes: &[u8]) -> Result<(), RdbError> {
        if self.reader.is_finished() {
            return Ok(());
        }
        self.window.extend_from_slice(bytes);
        if (self.window.len() as u64) < self.wanted {
            return Ok(());
        }
        let offset = self.reader.offset();
        let mut batch = self.reader.batch(&self.window);
        while let Some(record) = batch.next_record()? {
            match record {
                Record::Key(key) if key.db >= self.databases => {
                    let reason = format!("a key of database {}, which this node does not have", key.db);
                    return Err(RdbError { offset: key.value_offset, reason: reason.into() });
                }
                Record::Key(key) => {
                    decode_value(key.kind, key.value, &self.limits).map_err(|error| error.shifted(key.value_offset))?;
                    self.key_hashes.push(self.hasher.hash_one((key.db, &*key.key)));
                }
                Record::Function(code) => self.libraries.push(code.into_owned()),
                Record::End(ChecksumVerdict::Differs { .. }) => {
                    return Err(RdbError { offset, reason: "RDB CRC error: the checksum is wrong".into() });
                }
                _ => {}
            }
        }
        let progress = batch.end();
        self.window.drain(..progress.consumed);
        self.wanted = progress.wanted;
        Ok(())
    }

    /// All bytes have come. Returns the code of the file's libraries.
    ///
    /// # Errors
    /// The file ends too early, or has a key twice.
    pub fn finish(mut self) -> Result<Vec<Vec<u8>>, RdbError> {
        if !self.reader.is_finished() {
            return Err(self.reader.cut_off());
        }
        self.key_hashes.sort_unstable();
        match self.key_hashes.array_windows().any(|[one, next]| one == next) {
            true => Err(RdbError { offset: self.reader.offset(), reason: "RDB has a duplicated key".into() }),
            false => Ok(self.libraries),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistence::rdb::ReaderOptions;

    fn verdict(file: &[u8], step: usize) -> Result<(), String> {
        let mut survey = Survey::new(
            RecordReader::new(ReaderOptions { checksum: true, total_bytes: None }),
            2,
            LoadLimits::of(&crate::config::Config::default()),
        );
        let taken = file.chunks(step).try_for_each(|chunk| survey.take(chunk));
        taken.and_then(|()| survey.finish()).map(drop).map_err(|error| error.reason.into_owned())
    }

    #[test]
    fn the_verdict_is_the_same_however_the_bytes_come() {
        const END: &[u8] = b"\xff\0\0\0\0\0\0\0\0";
        let hash = |expiry: i64| [b"VALKEY080\x16\x01k\x01\x01f\x01v", &expiry.to_le_bytes()[..], END].concat();
        for (file, obstacle) in [
            ([b"REDIS0010\xfe\x01\x00\x01k\x03abc", END].concat(), None),
            (hash(-1), None),
            ([b"REDIS0010\x00\x01k\x01a\xfe\x01\x00\x01k\x01b", END].concat(), None),
            ([b"REDIS0010\x00\x01k\x01a\x00\x01k\x01b", END].concat(), Some("duplicated key")),
            ([b"REDIS0010\x02\x01k\x02\x01a\x01a", END].concat(), Some("twice")),
            (hash(5), None),
            (hash(-2), Some("an invalid expiry")),
            ([b"REDIS0010\xfe\x02\x00\x01k\x03abc", END].concat(), Some("database 2")),
            ([b"VALKEY080\xf3\x01x\x01\x01\x02", END].concat(), Some("being imported")),
            ([b"REDIS0099", END].concat(), Some("version 99")),
            (b"REDIS0010\xff\x01\0\0\0\0\0\0\0".to_vec(), Some("CRC error")),
            (b"REDIS0010\x00\x01k\x03ab".to_vec(), Some("ends in the middle")),
        ] {
            for step in 1..=file.len() {
                match (verdict(&file, step), obstacle) {
                    (Ok(()), None) => {}
                    (Err(reason), Some(words)) if reason.contains(words) => {}
                    other => panic!("{} in steps of {step}: {other:?}", file.escape_ascii()),
                }
            }
        }
    }
}
