//! `slotcore cluster restore`: reads all files once to check them, and a second time to load them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::indexes::Indexes;
use super::loader::Loader;
use super::manifest::{MARKER_FILE, Manifest, ShardFile, is_shard_file, missing_primary, rdb_files};
use super::pipeline::Pipeline;
use super::splitter::{Item, Splitter};
use super::{CHUNK_BYTES, file_failure, keys, megabytes};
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

/// Loads backup folders, folders of RDB files, and RDB files into the cluster or server behind `entry`.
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
    let mut inputs = Vec::new();
    for path in paths {
        inputs.extend(inputs_at(path)?);
    }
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

/// Returns the RDB files that `path` stands for.
fn inputs_at(path: &Path) -> Result<Vec<Input>, Failure> {
    if !path.is_dir() {
        return Ok(vec![Input::new(path.to_owned(), None)?]);
    }
    if let Some(manifest) = Manifest::read(path)? {
        return manifest.shards.into_iter().map(|shard| Input::new(path.join(&shard.file), Some(shard))).collect();
    }
    let refuse = |why: &str| Err(Failure::line(format!("{} {why}", path.display())));
    let files = rdb_files(path)?;
    if path.join(MARKER_FILE).exists() || files.iter().any(|file| is_shard_file(file)) {
        return refuse("has an incomplete backup, without a manifest; to load its files anyway, name these files");
    }
    if let Some(id) = missing_primary(path, &files)? {
        return refuse(&format!("has no file of the primary {id} in nodes.json; to load the others, name these files"));
    }
    if files.is_empty() {
        return refuse("has neither a backup nor files that end in .rdb");
    }
    if files.iter().any(|file| file.to_string_lossy().ends_with(".base.rdb")) {
        return refuse(
            "has append-only files, whose RDB part lacks the latest writes; start a node on it, and import that",
        );
    }
    files.into_iter().map(|file| Input::new(file, None)).collect()
}

impl Input {
    fn new(path: PathBuf, listed: Option<ShardFile>) -> Result<Input, Failure> {
        let metadata = fs::metadata(&path).map_err(|error| file_failure(&path, &error))?;
        if !metadata.is_file() {
            return Err(Failure::line(format!("{} is not a regular file, and cannot be read twice", path.display())));
        }
        let slots = listed.as_ref().map_or_else(SlotSet::full, ShardFile::slot_set);
        Ok(Input { path, bytes: metadata.len(), slots, listed })
    }

    fn splitter(&self) -> Splitter {
        Splitter::new(self.path.display().to_string(), Some(self.bytes))
    }

    fn read(&self, mut take: impl FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
        let failure = |error| file_failure(&self.path, &error);
        let mut reader = BufReader::with_capacity(CHUNK_BYTES, File::open(&self.path).map_err(failure)?);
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
