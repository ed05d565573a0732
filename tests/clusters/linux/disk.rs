//! The file system of one host: what programs see, and what a loss of power leaves of it.
//!
//! Changes of one file reach the disk in order, and so do the changes of all names, as with a journal. Nothing orders a
//! file's content and its name: each needs its own fsync.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use nix::errno::Errno;

use super::kernel::{Dice, Result};

/// The inode of `/`.
pub const ROOT: usize = 0;

/// How a disk behaves. The default is a healthy disk.
#[derive(Clone, Debug)]
pub struct Disk {
    /// The longest time that a write blocks its thread.
    pub write_delay_max: Duration,
    /// The time that each read at an offset takes.
    pub read_delay: Duration,
    /// An fsync takes this time, and up to `sync_delay_max` more.
    pub sync_time: Duration,
    pub sync_delay_max: Duration,
    /// The probability that a write takes only some of its bytes.
    pub short_write_chance: f64,
    /// The probability that a write fails with EIO.
    pub write_error_chance: f64,
    /// The probability that the fsync of a file fails with EIO. As on Linux, programs still read the bytes that it was
    /// to sync, but these never reach the disk.
    pub sync_error_chance: f64,
    /// By how many bytes files may still grow before writes fail with ENOSPC.
    pub free_bytes: Option<u64>,
    /// Writes beyond this size of a file fail with EFBIG.
    pub file_bytes_max: Option<usize>,
    /// Writes and fsyncs block their threads until the host gets another disk.
    pub is_hung: bool,
    /// Whether two names can be exchanged. Otherwise, as on NFS, each write of nodes.conf is synced.
    pub can_exchange: bool,
}

impl Default for Disk {
    fn default() -> Disk {
        Disk {
            write_delay_max: Duration::ZERO,
            read_delay: Duration::ZERO,
            sync_time: Duration::ZERO,
            sync_delay_max: Duration::from_millis(1),
            short_write_chance: 0.0,
            write_error_chance: 0.0,
            sync_error_chance: 0.0,
            free_bytes: None,
            file_bytes_max: None,
            is_hung: false,
            can_exchange: false,
        }
    }
}

/// The names in a folder, with their inodes.
pub type Entries = BTreeMap<Vec<u8>, usize>;

/// Gives a name in a folder to an inode, or removes the name.
type Naming = (usize, Vec<u8>, Option<usize>);

enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Resize(usize),
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Change::Write { offset, bytes } => {
                content.resize(content.len().max(offset + bytes.len()), 0);
                content[*offset..][..bytes.len()].copy_from_slice(bytes);
            }
            Change::Resize(length) => content.resize(*length, 0),
        }
    }
}

#[derive(Default)]
pub struct File {
    pub content: Vec<u8>,
    /// The time of the last write, in Unix nanoseconds.
    pub modified_ns: i64,
    durable: Vec<u8>,
    /// With their serial numbers.
    unsynced: VecDeque<(u64, Change)>,
    /// A file of `memfd_create`, which the faults of the disk do not concern.
    pub is_in_memory: bool,
    /// The memory that it shares with a process that has mapped it.
    pub mapping: Option<&'static [u8]>,
}

impl File {
    /// Takes in what a process has stored to its mapping. A file is not mapped and written to at the same time.
    pub fn follow_mapping(&mut self) {
        self.mapping.iter().for_each(|mapping| self.content.copy_from_slice(mapping));
    }
}

pub enum Inode {
    File(File),
    Folder { entries: Entries, durable: Entries, parent: usize },
}

struct Lock {
    inode: usize,
    is_exclusive: bool,
}

pub struct FileSystem {
    pub disk: Disk,
    pub inodes: Vec<Inode>,
    /// The serial number of the last change.
    pub serial: u64,
    /// Changes of names that are not durable, with their serial numbers. Each reaches the disk whole or not at all.
    journal: VecDeque<(u64, Vec<Naming>)>,
    /// By the description that holds them.
    locks: BTreeMap<usize, Lock>,
    /// The bytes with a shared lock: the description that holds it, the inode, and the offset.
    pub byte_locks: BTreeSet<(usize, usize, i64)>,
}

impl FileSystem {
    /// A file system with one durable folder in its root.
    pub fn with_folder(name: &[u8]) -> FileSystem {
        let mut files = FileSystem {
            disk: Disk::default(),
            inodes: Vec::new(),
            serial: 0,
            journal: VecDeque::new(),
            locks: BTreeMap::new(),
            byte_locks: BTreeSet::new(),
        };
        files.inodes.push(empty_folder(ROOT));
        files.create_folder(ROOT, name).expect("a new name");
        files.sync_all();
        files
    }

    pub fn entries(&self, folder: usize) -> Result<&Entries> {
        match &self.inodes[folder] {
            Inode::Folder { entries, .. } => Ok(entries),
            Inode::File(_) => Err(Errno::ENOTDIR),
        }
    }

    pub fn file(&mut self, inode: usize) -> Result<&mut File> {
        match &mut self.inodes[inode] {
            Inode::File(file) => Ok(file),
            Inode::Folder { .. } => Err(Errno::EISDIR),
        }
    }

    /// The inode of one name in a folder. The name may be empty, `.` or `..`.
    pub fn child(&self, folder: usize, name: &[u8]) -> Result<usize> {
        match (&self.inodes[folder], name) {
            (Inode::File(_), _) => Err(Errno::ENOTDIR),
            (_, b"" | b".") => Ok(folder),
            (Inode::Folder { parent, .. }, b"..") => Ok(*parent),
            (Inode::Folder { entries, .. }, _) => entries.get(name).copied().ok_or(Errno::ENOENT),
        }
    }

    /// The absolute path of a folder, without a slash at its end. That of the root is empty.
    pub fn path_of(&self, folder: usize) -> Result<Vec<u8>> {
        if folder == ROOT {
            return Ok(Vec::new());
        }
        let parent = self.child(folder, b"..")?;
        let (name, _) = self.entries(parent)?.iter().find(|(_, inode)| **inode == folder).ok_or(Errno::ENOENT)?;
        Ok([&self.path_of(parent)?[..], b"/", name].concat())
    }

    pub fn create_file(&mut self, folder: usize, name: &[u8]) -> Result<usize> {
        self.inodes.push(Inode::File(File::default()));
        self.link(folder, name, self.inodes.len() - 1)
    }

    pub fn create_file_in_memory(&mut self) -> usize {
        self.inodes.push(Inode::File(File { is_in_memory: true, ..File::default() }));
        self.inodes.len() - 1
    }

    pub fn create_folder(&mut self, folder: usize, name: &[u8]) -> Result<usize> {
        self.inodes.push(empty_folder(folder));
        self.link(folder, name, self.inodes.len() - 1)
    }

    /// Gives `inode` a new name, and returns it.
    pub fn link(&mut self, folder: usize, name: &[u8], inode: usize) -> Result<usize> {
        if self.child(folder, name) != Err(Errno::ENOENT) {
            return Err(self.entries(folder).err().unwrap_or(Errno::EEXIST));
        }
        self.change_names(vec![(folder, name.to_vec(), Some(inode))]);
        Ok(inode)
    }

    /// Removes the name of a file, or with `is_folder` that of an empty folder.
    pub fn remove(&mut self, folder: usize, name: &[u8], is_folder: bool) -> Result<()> {
        let inode = self.child(folder, name)?;
        match is_folder {
            true if !self.entries(inode)?.is_empty() => return Err(Errno::ENOTEMPTY),
            true => {}
            false => _ = self.file(inode)?,
        }
        self.change_names(vec![(folder, name.to_vec(), None)]);
        self.free_if_unnamed(inode);
        Ok(())
    }

    /// `renameat2`, with its flags.
    pub fn rename(&mut self, from: (usize, &[u8]), to: (usize, &[u8]), flags: u32) -> Result<()> {
        let (moved, replaced) = (self.child(from.0, from.1)?, self.child(to.0, to.1).ok());
        let left_behind = match (flags, replaced) {
            (libc::RENAME_EXCHANGE, _) if !self.disk.can_exchange => return Err(Errno::EINVAL),
            (libc::RENAME_EXCHANGE, None) => return Err(Errno::ENOENT),
            (libc::RENAME_EXCHANGE, _) => replaced,
            (libc::RENAME_NOREPLACE, Some(_)) => return Err(Errno::EEXIST),
            (_, Some(replaced)) if replaced == moved => return Ok(()),
            (_, Some(replaced)) => match (self.entries(moved), self.entries(replaced)) {
                (Ok(_), Ok(entries)) if !entries.is_empty() => return Err(Errno::ENOTEMPTY),
                (Ok(_), Err(_)) => return Err(Errno::ENOTDIR),
                (Err(_), Ok(_)) => return Err(Errno::EISDIR),
                _ => None,
            },
            (_, None) => None,
        };
        // A loss of power does not undo this, so `..` may be wrong afterwards.
        if let Inode::Folder { parent, .. } = &mut self.inodes[moved] {
            *parent = to.0;
        }
        self.change_names(vec![(from.0, from.1.to_vec(), left_behind), (to.0, to.1.to_vec(), Some(moved))]);
        replaced.into_iter().for_each(|inode| self.free_if_unnamed(inode));
        Ok(())
    }

    /// Writes some of the bytes, as the disk's faults allow, and returns how many.
    pub fn write(&mut self, inode: usize, offset: usize, mut bytes: &[u8], random: &mut Dice) -> Result<usize> {
        let File { content, is_in_memory, .. } = self.file(inode)?;
        let length = content.len();
        if bytes.is_empty() {
            return Ok(0);
        }
        if !*is_in_memory {
            if random.happens(self.disk.write_error_chance) {
                return Err(Errno::EIO);
            }
            if self.disk.file_bytes_max.is_some_and(|bytes_max| offset + bytes.len() > bytes_max) {
                return Err(Errno::EFBIG);
            }
            if random.happens(self.disk.short_write_chance) {
                bytes = &bytes[..=random.up_to(bytes.len() - 1)];
            }
            if let Some(free_bytes) = &mut self.disk.free_bytes {
                bytes = &bytes[..bytes.len().min((length + *free_bytes as usize).saturating_sub(offset))];
                if bytes.is_empty() {
                    return Err(Errno::ENOSPC);
                }
                *free_bytes -= (offset + bytes.len()).saturating_sub(length) as u64;
            }
        }
        self.change_file(inode, Change::Write { offset, bytes: bytes.to_vec() })?;
        Ok(bytes.len())
    }

    pub fn resize(&mut self, inode: usize, length: usize) -> Result<()> {
        let freed_bytes = self.file(inode)?.content.len().saturating_sub(length);
        self.disk.free_bytes.iter_mut().for_each(|free_bytes| *free_bytes += freed_bytes as u64);
        self.change_file(inode, Change::Resize(length))
    }

    /// Ends an fsync that began when `serial` was the last change.
    pub fn sync(&mut self, inode: usize, serial: u64, random: &mut Dice) -> Result<()> {
        let Inode::File(file) = &mut self.inodes[inode] else {
            let concerns = |namings: &[Naming]| namings.iter().any(|(folder, ..)| *folder == inode);
            let last = self.journal.iter().rposition(|(own, namings)| *own <= serial && concerns(namings));
            self.commit_names(last.map_or(0, |place| place + 1));
            return Ok(());
        };
        let count = file.unsynced.partition_point(|(own, _)| *own <= serial);
        let fails = count > 0 && !file.is_in_memory && random.happens(self.disk.sync_error_chance);
        for (_, change) in file.unsynced.drain(..count) {
            if !fails || matches!(change, Change::Resize(_)) {
                change.apply(&mut file.durable);
            }
        }
        if fails { Err(Errno::EIO) } else { Ok(()) }
    }

    pub fn sync_all(&mut self) {
        self.commit_names(self.journal.len());
        for inode in &mut self.inodes {
            if let Inode::File(file) = inode {
                file.unsynced.drain(..).for_each(|(_, change)| change.apply(&mut file.durable));
            }
        }
    }

    /// Keeps none, some or all of the unsynced changes of the names and of each file. The first lost write may be torn.
    pub fn lose_power(&mut self, random: &mut Dice) {
        let kept_count = |count: usize, random: &mut Dice| {
            let some = random.up_to(count);
            random.pick(&[0, some, some, count])
        };
        self.commit_names(kept_count(self.journal.len(), random));
        self.journal.clear();
        for inode in &mut self.inodes {
            match inode {
                Inode::Folder { entries, durable, .. } => entries.clone_from(durable),
                Inode::File(File { content, durable, unsynced, mapping, .. }) => {
                    let count = kept_count(unsynced.len(), random);
                    unsynced.drain(..count).for_each(|(_, change)| change.apply(durable));
                    if let Some((_, Change::Write { offset, mut bytes })) = unsynced.drain(..).next()
                        && random.happens(0.5)
                    {
                        bytes.truncate(random.up_to(bytes.len()));
                        Change::Write { offset, bytes }.apply(durable);
                    }
                    // The pages of a mapping reach the disk in any order.
                    for (stored, page) in durable
                        .as_chunks_mut::<4096>()
                        .0
                        .iter_mut()
                        .zip(mapping.take().unwrap_or_default().chunks(4096))
                    {
                        if stored != page && random.happens(0.7) {
                            stored.copy_from_slice(page);
                        }
                    }
                    content.clone_from(durable);
                }
            }
        }
    }

    /// Takes a `flock` of an inode for a description, without waiting.
    pub fn lock(&mut self, inode: usize, description: usize, is_exclusive: bool) -> Result<()> {
        self.unlock(description);
        if self.locks.values().any(|lock| lock.inode == inode && (lock.is_exclusive || is_exclusive)) {
            return Err(Errno::EWOULDBLOCK);
        }
        self.locks.insert(description, Lock { inode, is_exclusive });
        Ok(())
    }

    /// Releases the `flock` of a description, if it has one.
    pub fn unlock(&mut self, description: usize) {
        self.locks.remove(&description);
    }

    /// How many names an inode has.
    /// One of the names of an inode.
    pub fn name_of(&self, inode: usize) -> Option<&[u8]> {
        let folders = (0..self.inodes.len()).filter_map(|folder| self.entries(folder).ok());
        folders.flatten().find(|(_, named)| **named == inode).map(|(name, _)| &name[..])
    }

    pub fn names_count(&self, inode: usize) -> usize {
        let folders = (0..self.inodes.len()).filter_map(|folder| self.entries(folder).ok());
        folders.flat_map(Entries::values).filter(|named| **named == inode).count()
    }

    fn free_if_unnamed(&mut self, inode: usize) {
        if let (0, Inode::File(file), Some(free_bytes)) =
            (self.names_count(inode), &self.inodes[inode], &mut self.disk.free_bytes)
        {
            *free_bytes += file.content.len() as u64;
        }
    }

    fn change_file(&mut self, inode: usize, change: Change) -> Result<()> {
        self.serial += 1;
        let (serial, file) = (self.serial, self.file(inode)?);
        change.apply(&mut file.content);
        file.unsynced.push_back((serial, change));
        Ok(())
    }

    fn change_names(&mut self, namings: Vec<Naming>) {
        for (folder, name, inode) in &namings {
            if let Inode::Folder { entries, .. } = &mut self.inodes[*folder] {
                set_name(entries, name.clone(), *inode);
            }
        }
        self.serial += 1;
        self.journal.push_back((self.serial, namings));
    }

    /// Makes the oldest `count` changes of names durable.
    fn commit_names(&mut self, count: usize) {
        for (folder, name, inode) in self.journal.drain(..count).flat_map(|(_, namings)| namings) {
            if let Inode::Folder { durable, .. } = &mut self.inodes[folder] {
                set_name(durable, name, inode);
            }
        }
    }
}

fn empty_folder(parent: usize) -> Inode {
    Inode::Folder { entries: Entries::new(), durable: Entries::new(), parent }
}

fn set_name(entries: &mut Entries, name: Vec<u8>, inode: Option<usize>) {
    match inode {
        Some(inode) => entries.insert(name, inode),
        None => entries.remove(&name),
    };
}
