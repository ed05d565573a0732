//! A disk with a page cache. Its operations end late, write less than was asked, or fail, as Linux's do.

use std::ops::Range;

use slotcore::base::random::Random;
use slotcore::persistence::aof::recorder::Operation;

const EIO: i32 = 5;
const ENOSPC: i32 = 28;

/// How a disk behaves. The chances are in percent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    pub short_writes: u64,
    pub failed_writes: u64,
    pub failed_syncs: u64,
    pub delay_ms_max: u64,
}

#[derive(Default)]
struct File {
    cached: Vec<u8>,
    stored: Vec<u8>,
    /// What the next fsync stores, in the order of writing.
    dirty: Vec<Range<usize>>,
}

struct Write {
    file: usize,
    bytes: Vec<u8>,
    offset: usize,
    ends_ms: u64,
}

struct Sync {
    file: usize,
    /// It covers so many of the dirty ranges: those that were there when it began.
    ranges_count: usize,
    ends_ms: u64,
}

/// An operation that has ended, with its result.
pub enum Ended {
    Write(i32),
    Sync(i32),
}

/// Files are numbered from 0.
#[derive(Default)]
pub struct Disk {
    pub faults: Faults,
    files: Vec<File>,
    write: Option<Write>,
    sync: Option<Sync>,
}

fn copy(bytes: &[u8], into: &mut Vec<u8>, offset: usize) {
    into.resize(into.len().max(offset + bytes.len()), 0);
    into[offset..offset + bytes.len()].copy_from_slice(bytes);
}

impl Disk {
    /// Makes an empty file, and returns its number.
    pub fn create(&mut self) -> usize {
        self.files.push(File::default());
        self.files.len() - 1
    }

    /// Begins an operation. A direct write ends at once, and its result is returned.
    pub fn begin(&mut self, operation: Operation<'_, usize>, now_ms: u64, random: &mut Random) -> Option<i32> {
        // Most operations are quick.
        let delay_ms_max = if random.below(10) == 0 { self.faults.delay_ms_max } else { 3 };
        let ends_ms = now_ms + random.below(delay_ms_max + 1);
        let was_free = match operation {
            Operation::Write { file, bytes, offset, is_direct } => {
                let write = Write { file: *file, bytes: bytes.to_vec(), offset: offset as usize, ends_ms };
                if is_direct {
                    assert!(self.write.is_none() && self.sync.is_none(), "a direct write would wait for the disk");
                    return Some(self.end_write(&write, random));
                }
                self.write.replace(write).is_none()
            }
            Operation::Sync { file } => {
                let ranges_count = self.files[*file].dirty.len();
                self.sync.replace(Sync { file: *file, ranges_count, ends_ms }).is_none()
            }
        };
        assert!(was_free, "two operations of one kind are under way");
        None
    }

    /// Ends an operation whose time has come.
    pub fn next_ended(&mut self, now_ms: u64, random: &mut Random) -> Option<Ended> {
        if let Some(write) = self.write.take_if(|write| write.ends_ms <= now_ms) {
            return Some(Ended::Write(self.end_write(&write, random)));
        }
        let sync = self.sync.take_if(|sync| sync.ends_ms <= now_ms)?;
        let File { cached, stored, dirty } = &mut self.files[sync.file];
        // After a failure the pages count as clean, although the disk does not have them.
        let covered = dirty.drain(..sync.ranges_count);
        if random.below(100) < self.faults.failed_syncs {
            return Some(Ended::Sync(-EIO));
        }
        covered.for_each(|range| copy(&cached[range.clone()], stored, range.start));
        Some(Ended::Sync(0))
    }

    fn end_write(&mut self, write: &Write, random: &mut Random) -> i32 {
        if random.below(100) < self.faults.failed_writes {
            return -ENOSPC;
        }
        let is_short = random.below(100) < self.faults.short_writes;
        let count = if is_short { 1 + random.below(write.bytes.len() as u64) as usize } else { write.bytes.len() };
        let file = &mut self.files[write.file];
        copy(&write.bytes[..count], &mut file.cached, write.offset);
        file.dirty.push(write.offset..write.offset + count);
        count as i32
    }

    /// What a file would have if the process were killed now.
    pub fn after_kill(&self, file: usize) -> &[u8] {
        &self.files[file].cached
    }

    /// What a file would have if the power failed now: what is stored, and of the rest everything up to some byte.
    pub fn after_crash(&self, file: usize, random: &mut Random) -> Vec<u8> {
        let File { cached, stored, dirty } = &self.files[file];
        let mut left = random.below(dirty.iter().map(|range| range.len() as u64).sum::<u64>() + 1) as usize;
        let mut bytes = stored.clone();
        for range in dirty {
            let count = left.min(range.len());
            if count > 0 {
                copy(&cached[range.start..range.start + count], &mut bytes, range.start);
            }
            left -= count;
        }
        bytes
    }
}
