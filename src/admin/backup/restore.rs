//! `slotcore cluster restore`: reads all files once to check them, and a second time to load them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek};
use std::path::PathBuf;

use sha2::{Digest, Sha256};

use super::indexes::Indexes;
use super::loader::Loader;
use super::manifest::ShardFile;
use super::origins::{self, Origin};
use super::pipeline::Pipeline;
use super::splitter::{Item, Splitter};
use super::{CHUNK_BYTES, file_failure, keys, megabytes, replay};
use crate::admin::Failure;
use crate::admin::arguments::Settings;
use crate::admin::arguments::copy::LoadOptions;
use crate::admin::client::HostPort;
use crate::admin::output::{Output, count, hex_text};
use crate::base::slot::{SlotSet, key_slot};
use crate::persistence::rdb::unsupported::INDEXES_ADVICE;

/// One RDB file to load.
struct Input {
    path: PathBuf,
    /// If `path` stands for append-only files: the snapshot of their data.
    replayed: Option<File>,
    bytes: u64,
    /// Keys of other slots are skipped.
    slots: SlotSet,
    /// What the manifest says, for a file of a backup.
    listed: Option<ShardFile>,
}

/// What the check has found in the files.
#[derive(Default)]
struct Contents {
    databases: BTreeSet<u64>,
    /// The different updates with search indexes.
    updates: BTreeSet<Vec<u8>>,
    /// A file that has the search indexes of Redis or Valkey.
    with_peer_indexes: Option<PathBuf>,
}

impl Contents {
    /// The latest version of each index. The shards of a backup may have had different ones.
    fn indexes(&self, options: LoadOptions) -> Result<Indexes, Failure> {
        if let Some(path) = self.with_peer_indexes.as_ref().filter(|_| !options.skips_indexes) {
            let path = path.display();
            return Err(Failure::line(format!(
                "{path}: {INDEXES_ADVICE}; --cluster-no-indexes restores only the keys"
            )));
        }
        let mut indexes = Indexes::new(options, true);
        self.updates.iter().try_for_each(|update| indexes.merge(update)).map(|()| indexes)
    }
}

/// Loads what `paths` stand for ([`origins::find`]) into the cluster or server behind `entry`.
///
/// # Errors
/// A file is missing or damaged, in which case nothing was written, or those of the loader.
pub fn restore(
    entry: &HostPort,
    paths: &[PathBuf],
    options: LoadOptions,
    settings: &Settings,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut found = Vec::new();
    for path in paths {
        found.extend(origins::find(path, output)?);
    }
    let inputs = found.into_iter().map(|origin| Input::of(origin, output)).collect::<Result<Vec<_>, _>>()?;
    let pipeline = Pipeline::open(entry, &settings.credentials, settings.wait)?;
    let total_bytes = inputs.iter().map(|input| input.bytes).sum::<u64>().max(1);

    output.begin(&format!("Checking {}, {}", count(inputs.len(), "file"), megabytes(total_bytes)));
    let mut contents = Contents::default();
    let mut done_bytes = 0;
    for input in &inputs {
        input.check(&mut contents, |bytes| {
            done_bytes += bytes;
            output.bar(done_bytes as f64 / total_bytes as f64, &format!("{} checked", megabytes(done_bytes)));
        })?;
    }
    let mut loader = Loader::new(pipeline, options, contents.indexes(options)?, false)?;
    loader.check_databases(contents.databases.iter().copied())?;

    output.begin(&format!("Restoring into {entry}"));
    load(&inputs, total_bytes, &mut loader, output)?;
    if let Some(node) = loader.history.doubted() {
        // A second pass compares every key that the target has, and adds the others.
        output.warning(&format!("{node} has restarted or was replaced, and may have lost keys; going over all again"));
        loader = Loader::new(loader.pipeline, options, contents.indexes(options)?, false)?;
        load(&inputs, total_bytes, &mut loader, output)?;
    }
    let found = loader.verify_count()?;
    output.line(&format!("[OK] The count is verified: the target has {}.", keys(found)));
    Ok(())
}

/// Sends all items of the files to the target, and reports what became of them.
fn load(inputs: &[Input], total_bytes: u64, loader: &mut Loader, output: &mut Output) -> Result<(), Failure> {
    loader.copy_indexes()?;
    let mut done_bytes = 0;
    for input in inputs {
        let mut splitter = input.splitter().for_loader();
        input
            .read(|chunk| {
                splitter.take(chunk, |item| loader.load(&item, &input.slots))?;
                done_bytes += chunk.len() as u64;
                output.bar(done_bytes as f64 / total_bytes as f64, &loader.progress());
                loader.poll()?;
                loader.watch()
            })
            .inspect_err(|_| loader.remove_partial_values())?;
        splitter.finish()?;
        loader.end_file()?;
    }
    loader.report(output)?;
    loader.update_history()
}

impl Input {
    fn of(origin: Origin, output: &mut Output) -> Result<Input, Failure> {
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

    fn splitter(&self) -> Splitter {
        Splitter::new(self.path.display().to_string(), Some(self.bytes))
    }

    fn read(&self, mut take: impl FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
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
    fn check(&self, contents: &mut Contents, mut progress: impl FnMut(u64)) -> Result<(), Failure> {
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
                        contents.databases.insert(record.db);
                    }
                    Item::Indexes(update) => _ = contents.updates.insert(update.to_vec()),
                    Item::PeerIndexes(_) => contents.with_peer_indexes = Some(self.path.clone()),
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
