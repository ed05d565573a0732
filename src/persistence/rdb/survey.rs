//! Finds out whether a file can be loaded, while its bytes come. A replica keeps its data until it knows.
//!
//! The survey checks the version, the records, the databases and the checksum, and decodes every value. To find a key
//! that occurs twice, it keeps 8 bytes for each key. Libraries need Lua, so it collects them for the caller.
//!
//! Most of the work comes as [`SurveyPart`]s and [`KeyHashes`], which other threads can check. A large value is
//! checked as it comes, without being built (`Purpose::Check`).

use super::check::ValueCheck;
use super::decode::{LoadLimits, decode_value};
use super::error::RdbError;
use super::feed::Purpose;
use super::reader::{ChecksumVerdict, Portion, Record, RecordReader};
use crate::base::number::parse_i64;

/// The hashes of the keys are kept in so many groups.
const GROUPS_COUNT: usize = 64;

/// Records whose keys and values have not been checked.
pub struct SurveyPart {
    reader: RecordReader,
    bytes: Vec<u8>,
    rules: Rules,
}

/// The hashes of some keys.
#[derive(Clone, Default)]
pub struct KeyHashes(Vec<u64>);

#[derive(Clone)]
struct Rules {
    databases: u64,
    limits: LoadLimits,
    /// Each survey has its own seed, so two keys with the same hash do not fail the next attempt too.
    hasher: ahash::RandomState,
}

/// What has been seen of one file.
pub struct Survey {
    reader: RecordReader,
    rules: Rules,
    large_values: ValueCheck,
    /// The bytes that are no whole record yet, and how many the next one has at least.
    window: Vec<u8>,
    wanted: u64,
    groups: Vec<KeyHashes>,
    libraries: Vec<Vec<u8>>,
    writer_memory_bytes: Option<u64>,
}

impl Survey {
    /// Begins a file for a node with so many databases.
    pub fn new(reader: RecordReader, databases: u64, limits: LoadLimits) -> Survey {
        let rules = Rules { databases, limits, hasher: ahash::RandomState::new() };
        let groups = vec![KeyHashes::default(); GROUPS_COUNT];
        Survey {
            reader: reader.in_portions(),
            rules,
            large_values: ValueCheck::new(limits, Purpose::Check),
            window: Vec::new(),
            wanted: 0,
            groups,
            libraries: Vec::new(),
            writer_memory_bytes: None,
        }
    }

    /// The memory that the writer of the file has used, once its header has said so.
    pub fn writer_memory_bytes(&self) -> Option<u64> {
        self.writer_memory_bytes
    }

    /// Takes the next bytes of the file. The caller must check the part, and give the result to [`Survey::add_keys`].
    ///
    /// # Errors
    /// The file cannot be loaded.
    pub fn take(&mut self, bytes: &[u8]) -> Result<Option<SurveyPart>, RdbError> {
        if self.reader.is_finished() {
            return Ok(None);
        }
        self.window.extend_from_slice(bytes);
        if (self.window.len() as u64) < self.wanted {
            return Ok(None);
        }
        let reader = self.reader.fork();
        let mut batch = self.reader.batch(&self.window);
        while let Some(record) = batch.next_unless_flat()? {
            match record {
                Record::Key(key) if key.portion != Portion::Whole => self.large_values.take(&key)?,
                Record::Function(code) => self.libraries.push(code.into_owned()),
                Record::Aux { name, value } if *name == *b"used-mem" => {
                    self.writer_memory_bytes = parse_i64(&value).and_then(|bytes| u64::try_from(bytes).ok());
                }
                Record::End(ChecksumVerdict::Differs { .. }) => {
                    return Err(RdbError {
                        offset: reader.offset(),
                        reason: "RDB CRC error: the checksum is wrong".into(),
                    });
                }
                _ => {}
            }
        }
        let progress = batch.end();
        self.wanted = progress.wanted;
        Ok((progress.consumed > 0).then(|| {
            let rest = self.window[progress.consumed..].to_vec();
            SurveyPart { reader, bytes: std::mem::replace(&mut self.window, rest), rules: self.rules.clone() }
        }))
    }

    /// Takes the result of [`SurveyPart::check`].
    pub fn add_keys(&mut self, keys: &KeyHashes) {
        keys.0.iter().for_each(|hash| self.groups[*hash as usize % GROUPS_COUNT].0.push(*hash));
    }

    /// All bytes have come, and all parts are checked. Returns the code of the file's libraries, and the groups of keys
    /// that the caller must still check. Equal keys are in the same group.
    ///
    /// # Errors
    /// The file ends too early.
    pub fn finish(self) -> Result<(Vec<Vec<u8>>, Vec<KeyHashes>), RdbError> {
        if self.reader.is_finished() { Ok((self.libraries, self.groups)) } else { Err(self.reader.cut_off()) }
    }
}

impl SurveyPart {
    /// Its size in the file, about.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Decodes the values, and returns their keys.
    ///
    /// # Errors
    /// The file cannot be loaded.
    pub fn check(mut self) -> Result<KeyHashes, RdbError> {
        let mut hashes = Vec::new();
        let mut batch = self.reader.batch(&self.bytes);
        while let Some(record) = batch.next_record()? {
            let Record::Key(key) = record else { continue };
            if key.db >= self.rules.databases {
                let reason = format!("a key of database {}, which this node does not have", key.db);
                return Err(RdbError { offset: key.value_offset, reason: reason.into() });
            }
            if key.portion == Portion::Whole {
                let value = decode_value(key.kind, &key.value, &self.rules.limits);
                value.map_err(|error| error.shifted(key.value_offset))?;
            }
            hashes.extend(key.portion.is_last().then(|| self.rules.hasher.hash_one((key.db, &*key.key))));
        }
        Ok(KeyHashes(hashes))
    }
}

impl KeyHashes {
    /// Checks that the keys differ.
    ///
    /// # Errors
    /// A key occurs twice. Its offset is not known.
    pub fn check(mut self) -> Result<(), RdbError> {
        self.0.sort_unstable();
        match self.0.array_windows().any(|[one, next]| one == next) {
            true => Err(RdbError::new(0, "RDB has a duplicated key")),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistence::rdb::ReaderOptions;

    fn verdict(file: &[u8], step: usize) -> Result<(), RdbError> {
        let mut survey = Survey::new(
            RecordReader::new(ReaderOptions { checksum: true, total_bytes: None }),
            2,
            LoadLimits::of(&crate::config::Config::default()),
        );
        for chunk in file.chunks(step) {
            if let Some(part) = survey.take(chunk)? {
                survey.add_keys(&part.check()?);
            }
        }
        survey.finish()?.1.into_iter().try_for_each(KeyHashes::check)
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
                    (Err(error), Some(words)) if error.reason.contains(words) => {}
                    other => panic!("{} in steps of {step}: {other:?}", file.escape_ascii()),
                }
            }
        }
    }
}
