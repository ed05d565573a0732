//! The RDB files of a restore: reads them, checks them, and notes what they have.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek};
use std::path::PathBuf;

use sha2::{Digest, Sha256};

use super::definitions::Wanted;
use super::indexes::Indexes;
use super::manifest::ShardFile;
use super::origins::Origin;
use super::splitter::{Item, Splitter};
use super::{CHUNK_BYTES, file_failure, replay};
use crate::admin::Failure;
use crate::admin::arguments::copy::RestoreOptions;
use crate::admin::output::{Output, hex_text};
use crate::base::slot::{SlotSet, key_slot};
use crate::persistence::rdb::unsupported::INDEXES_ADVICE;

/// One RDB file to load.
pub struct Input {
    path: PathBuf,
    /// If `path` stands for append-only files: the snapshot of their data.
    replayed: Option<File>,
    pub bytes: u64,
    /// Keys of other slots are skipped.
    pub slots: SlotSet,
    /// What the manifest says, for a file of a backup.
    listed: Option<ShardFile>,
}

/// What the check has found in the files.
#[derive(Default)]
pub struct Contents {
    /// Those of the chosen keys.
    pub databases: BTreeSet<u64>,
    /// How many keys the patterns choose in the copied databases, and how many they leave out.
    pub chosen_count: u64,
    pub unchosen_count: u64,
    /// The code of the different libraries, in the order of the files.
    libraries: Vec<Vec<u8>>,
    /// The different updates with search indexes.
    updates: BTreeSet<Vec<u8>>,
    /// A file that has the search indexes of Redis or Valkey.
    with_peer_indexes: Option<PathBuf>,
}

impl Contents {
    /// The libraries, and the latest version of each index. The shards of a backup may have had different ones.
    ///
    /// # Errors
    /// Indexes that are to be restored cannot be read.
    pub fn definitions(&self, options: &RestoreOptions, output: &mut Output) -> Result<Wanted, Failure> {
        if let Some(path) = self.with_peer_indexes.as_ref().filter(|_| !options.load.skips_indexes) {
            let path = path.display();
            if !options.is_for_keys_only() {
                return Err(Failure::line(format!(
                    "{path}: {INDEXES_ADVICE}; --cluster-no-indexes restores only the keys"
                )));
            }
            output.warning(&format!("{path} has search indexes of Redis or Valkey, which the target may lack"));
        }
        let mut indexes = Indexes::new(options.load, true);
        self.updates.iter().try_for_each(|update| indexes.merge(update))?;
        Ok(Wanted { libraries: self.libraries.clone(), indexes: indexes.take_news().unwrap_or_default() })
    }
}

impl Input {
    /// # Errors
    /// The file cannot be read twice, or append-only files cannot be replayed.
    pub fn of(origin: Origin, output: &mut Output) -> Result<Input, Failure> {
        let (path, replayed, listed) = match origin {
            Origin::Snapshot(path, listed) => (path, None, listed),
            Origin::AppendOnly(files) => (files.path().to_owned(), Some(replay::to_snapshot(&files, output)?), None),
        };
        let metadata = replayed.as_ref().map_or_else(|| fs::metadata(&path), File::metadata);
        let metadata = metadata.map_err(|error| file_failure(&path, &error))?;
        if !metadata.is_file() {
            return Err(Failure::line(format!("{} is not a regular file, and cannot be read twice", path.display())));
        }
        let slots = listed.as_ref().map_or_else(SlotSet::full, ShardFile::slot_set);
        Ok(Input { path, replayed, bytes: metadata.len(), slots, listed })
    }

    fn open(&self) -> io::Result<File> {
        let Some(mut file) = self.replayed.as_ref() else { return File::open(&self.path) };
        file.rewind()?;
        file.try_clone()
    }

    pub fn splitter(&self) -> Splitter {
        Splitter::new(self.path.display().to_string(), Some(self.bytes))
    }

    /// Hands all bytes of the file to `take`, a chunk at a time.
    ///
    /// # Errors
    /// The file cannot be read, or those of `take`.
    pub fn read(&self, mut take: impl FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
        let failure = |error| file_failure(&self.path, &error);
        let mut reader = BufReader::with_capacity(CHUNK_BYTES, self.open().map_err(failure)?);
        loop {
            let chunk = reader.fill_buf().map_err(failure)?;
            if chunk.is_empty() {
                return Ok(());
            }
            take(chunk)?;
            let length = chunk.len();
            reader.consume(length);
        }
    }

    /// Checks the file's structure and checksum, and compares it with the manifest. Adds what it has to `contents`.
    ///
    /// # Errors
    /// It is damaged, or has something that is not supported.
    pub fn check(
        &self,
        options: &RestoreOptions,
        contents: &mut Contents,
        mut progress: impl FnMut(u64),
    ) -> Result<(), Failure> {
        let differs =
            |what| Failure::line(format!("{} is damaged: its {what} is not the manifest's", self.path.display()));
        if self.listed.as_ref().is_some_and(|listed| listed.bytes != self.bytes) {
            return Err(differs("size"));
        }
        let (mut splitter, mut hash, mut own_keys) = (self.splitter().in_portions(), Sha256::new(), 0);
        self.read(|chunk| {
            if self.listed.is_some() {
                hash.update(chunk);
            }
            progress(chunk.len() as u64);
            splitter.take(chunk, |item| {
                match item {
                    Item::Key(record, _) if record.portion.is_last() && self.slots.contains(key_slot(&record.key)) => {
                        own_keys += 1;
                        if !options.chooses(&record.key) {
                            contents.unchosen_count += 1;
                        } else if options.load.target_db(record.db).is_some() {
                            contents.chosen_count += 1;
                            contents.databases.insert(record.db);
                        }
                    }
                    Item::Indexes(update) => _ = contents.updates.insert(update.to_vec()),
                    Item::PeerIndexes(_) => contents.with_peer_indexes = Some(self.path.clone()),
                    Item::Library(code) if contents.libraries.iter().all(|known| known != code) => {
                        contents.libraries.push(code.to_vec());
                    }
                    Item::Key(..) | Item::Library(_) => {}
                }
                Ok(())
            })
        })?;
        splitter.finish()?;
        match &self.listed {
            Some(listed) if listed.sha256 != hex_text(&hash.finalize()) => Err(differs("SHA-256")),
            Some(listed) if listed.keys.is_some_and(|keys| keys != own_keys) => Err(differs("number of keys")),
            _ => Ok(()),
        }
    }
}
