//! `slotcore cluster backup`: one snapshot of each shard, all at the same time, and then the manifest.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Instant;

use sha2::{Digest, Sha256};

use super::layout::{Layout, Shard};
use super::manifest::{FORMAT, MANIFEST_FILE, MARKER_FILE, Manifest, SHARD_PREFIX, ShardFile, rdb_files};
use super::source::{Link, request_snapshot};
use super::splitter::{Item, Splitter};
use super::{file_failure, keys, megabytes};
use crate::admin::arguments::Settings;
use crate::admin::client::{Credentials, HostPort};
use crate::admin::output::{Output, count, duration, hex_text, table};
use crate::admin::topology::show_ranges;
use crate::admin::{Failure, threads};
use crate::base::clock::Clock;
use crate::base::folder;
use crate::base::slot::key_slot;
use crate::base::sorting::CompactSort;
use crate::persistence::rdb::Checksum;
use crate::persistence::rdb::unsupported::INDEXES_ADVICE;

/// The files have all data, so other users may not read them.
const FILE_MODE: u32 = 0o640;
const EVENTS_MAX: usize = 64;

/// What the thread of a shard reports.
enum Event {
    Received { bytes: u64 },
    Warning(String),
    Done(usize, Result<ShardFile, Failure>),
}

/// Writes a backup of the cluster or server behind `entry` into `folder`.
///
/// # Errors
/// The folder has a backup already or cannot be written, a shard is unreachable, or slots move.
pub fn backup(entry: &HostPort, folder: &Path, settings: &Settings, output: &mut Output) -> Result<(), Failure> {
    let (begun, time_ms) = (Instant::now(), Clock::read().unix().get());
    let layout = Layout::read_at_rest(entry, &settings.credentials)?;
    let _lock = prepare(folder)?;
    output.begin(&format!("Taking snapshots of {}", count(layout.shards.len(), "shard")));
    let shards = save_shards(&layout, folder, &settings.credentials, output)?;
    layout.confirm(entry, &settings.credentials)?;
    let manifest = Manifest { format: FORMAT, time_ms, shards };
    let path = folder.join(MANIFEST_FILE);
    commit(&manifest, &path, folder).map_err(|error| file_failure(&path, &error))?;

    let row = |file: &ShardFile| {
        let keys = file.keys.map_or("-".to_owned(), |keys| keys.to_string());
        vec![
            file.file.clone(),
            file.source.clone(),
            keys,
            file.bytes.to_string(),
            show_ranges(file.slot_set().ranges()),
        ]
    };
    output.line(&table(
        &["File", "From", "Keys", "Bytes", "Slots"],
        &manifest.shards.iter().map(row).collect::<Vec<_>>(),
    ));
    let total = manifest.shards.iter().map(|file| file.keys).sum::<Option<u64>>().map_or("all keys".to_owned(), keys);
    output.line(&format!("[OK] Saved {total} to {} in {}.", folder.display(), duration(begun.elapsed().as_secs_f64())));
    Ok(())
}

/// Creates the folder and its marker, and removes the snapshots of an interrupted backup. Returns the marker, whose
/// lock keeps other backups out.
fn prepare(folder: &Path) -> Result<File, Failure> {
    let (name, marker_path) = (folder.display(), folder.join(MARKER_FILE));
    let refuse_earlier = |is_interrupted: bool| {
        let files = rdb_files(folder)?;
        let is_leftover = |path: &PathBuf| {
            is_interrupted && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(SHARD_PREFIX))
        };
        match folder.join(MANIFEST_FILE).exists() || !files.iter().all(is_leftover) {
            true => Err(Failure::line(format!("{name} has a backup or RDB files already; name a new folder"))),
            false => Ok(files),
        }
    };
    fs::create_dir_all(folder).map_err(|error| file_failure(folder, &error))?;
    refuse_earlier(marker_path.exists())?;
    let marker = create(&marker_path).map_err(|error| file_failure(&marker_path, &error))?;
    // A file system without locks is no reason to have no backup.
    if let Err(TryLockError::WouldBlock) = marker.try_lock() {
        return Err(Failure::line(format!("another backup is writing to {name}")));
    }
    // Another backup may have finished before we got the lock.
    for path in refuse_earlier(true)? {
        fs::remove_file(&path).map_err(|error| file_failure(&path, &error))?;
    }
    folder::sync(folder).map_err(|error| file_failure(folder, &error))?;
    Ok(marker)
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(FILE_MODE).open(path)
}

fn temporary(path: &Path) -> PathBuf {
    path.with_added_extension("partial")
}

/// Writes the manifest once the names of the snapshots are on the disk, and removes the marker.
fn commit(manifest: &Manifest, path: &Path, folder: &Path) -> io::Result<()> {
    folder::sync(folder)?;
    let mut file = create(&temporary(path))?;
    file.write_all(manifest.to_json().as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary(path), path)?;
    folder::sync(folder)?;
    fs::remove_file(folder.join(MARKER_FILE))?;
    // The folder itself may be new. A parent that we may not read was not created by us.
    folder::sync(&folder.join(".."))
        .or_else(|error| if error.kind() == io::ErrorKind::PermissionDenied { Ok(()) } else { Err(error) })
}

/// Runs a thread for each shard. Returns their files in the order of the shards, or the first error.
fn save_shards(
    layout: &Layout,
    folder: &Path,
    credentials: &Credentials,
    output: &mut Output,
) -> Result<Vec<ShardFile>, Failure> {
    let (sender, events) = sync_channel(EVENTS_MAX);
    for (index, shard) in layout.shards.iter().cloned().enumerate() {
        let path = folder.join(format!("{SHARD_PREFIX}{}-of-{}.rdb", index + 1, layout.shards.len()));
        let (sender, credentials) = (sender.clone(), credentials.clone());
        let work = move || drop(sender.send(Event::Done(index, save_shard(&shard, &path, &credentials, &sender))));
        threads::spawn("backup", work).map_err(|error| Failure::line(format!("cannot start a thread: {error}")))?;
    }
    drop(sender);
    let (mut files, mut received_bytes) = (Vec::new(), 0);
    for event in events {
        match event {
            Event::Received { bytes } => received_bytes += bytes,
            Event::Warning(line) => output.warning(&line),
            Event::Done(index, file) => files.push((index, file?)),
        }
        output.progress(&format!("{}, {} finished", megabytes(received_bytes), files.len()));
    }
    if files.len() < layout.shards.len() {
        return Err(Failure::line("the thread of a shard has ended without a result"));
    }
    files.compact_sort_by_key(|(index, _)| *index);
    Ok(files.into_iter().map(|(_, file)| file).collect())
}

/// Saves one shard. If a replica fails in the middle of its snapshot, the primary is asked.
fn save_shard(
    shard: &Shard,
    path: &Path,
    credentials: &Credentials,
    events: &SyncSender<Event>,
) -> Result<ShardFile, Failure> {
    let link = request_snapshot(shard, credentials)?;
    let is_replica = link.node != shard.primary;
    match download(link, shard, path, events) {
        Err(failure) if is_replica => {
            let _ = events.send(Event::Warning(format!("{}; asking the primary instead", failure.text())));
            download(Link::full_sync(&shard.primary, credentials, false)?, shard, path, events)
        }
        result => result,
    }
}

fn download(mut link: Link, shard: &Shard, path: &Path, events: &SyncSender<Event>) -> Result<ShardFile, Failure> {
    let (partial, source) = (temporary(path), link.node.to_string());
    let disk_failure = |error: io::Error| file_failure(&partial, &error);
    let mut file = create(&partial).map_err(disk_failure)?;
    let mut splitter = Splitter::new(source.clone(), None).in_portions();
    let (mut hash, mut crc, mut bytes) = (Sha256::new(), Checksum::new(), 0);
    let (mut own_keys, mut stray_keys, mut unreadable) = (0, 0, None);
    let mut has_peer_indexes = false;
    let warn = |line| drop(events.send(Event::Warning(line)));
    link.read_snapshot(|chunk| {
        file.write_all(chunk).map_err(disk_failure)?;
        hash.update(chunk);
        crc.update(chunk);
        bytes += chunk.len() as u64;
        let _ = events.send(Event::Received { bytes: chunk.len() as u64 });
        if unreadable.is_none() {
            let count_key = |item: Item<'_>| {
                has_peer_indexes |= matches!(item, Item::PeerIndexes(_));
                if let Item::Key(record, _) = item
                    && record.portion.is_last()
                {
                    *(if shard.slots.contains(key_slot(&record.key)) { &mut own_keys } else { &mut stray_keys }) += 1;
                }
                Ok(())
            };
            unreadable = splitter.take(chunk, count_key).err();
        }
        Ok(())
    })?;
    let keys_count = match unreadable {
        None => splitter.finish().and_then(|()| splitter.verify_count()).map(|()| Some(own_keys))?,
        // The CRC of bytes that end in their own CRC is 0. So the file is intact, and its own server can load it.
        Some(failure) if crc.value() == 0 && !splitter.has_import() => {
            warn(format!("{}; the snapshot is saved, but this release cannot restore it", failure.text()));
            None
        }
        Some(failure) => return Err(failure),
    };
    if has_peer_indexes {
        warn(format!("the snapshot of {source} is saved, but a restore needs --cluster-no-indexes: {INDEXES_ADVICE}"));
    }
    if stray_keys > 0 {
        warn(format!("{source} has {} in slots of other shards, which a restore will skip", keys(stray_keys)));
    }
    file.sync_all().and_then(|()| fs::rename(&partial, path)).map_err(disk_failure)?;
    Ok(ShardFile {
        file: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        source,
        slots: shard.slots.ranges().map(|(first, last)| (first.get(), last.get())).collect(),
        keys: keys_count,
        bytes,
        sha256: hex_text(&hash.finalize()),
    })
}
