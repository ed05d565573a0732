//! Puts the records of all cores into the order of their timestamps (core 0).
//!
//! The log and a standalone node's file then get what a single core would have written. The parts of a split request become
//! one command or one transaction again.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

use super::records::{Entry, Kind, Records};
use super::{EXEC, KEPT_BYTES_MAX, MULTI, write_select};
use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::base::timestamp::{PartOf, Timestamp};

/// The log takes the merged commands in slices of this size, while they are still in the CPU's cache.
const SLICE_BYTES: usize = 64 << 10;

/// Merged commands that one reader has not taken yet.
#[derive(Default)]
pub(super) struct Output {
    pub bytes: Vec<u8>,
    /// The database that the reader has selected after them.
    pub db: Option<u16>,
}

impl Output {
    pub fn clear(&mut self) {
        self.bytes.clear();
        if self.bytes.capacity() > KEPT_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }

    #[inline]
    fn write(&mut self, entry: &Entry, commands: &[u8]) {
        if let Some((first, last)) = entry.databases
            && self.db.replace(last) != Some(first)
        {
            write_select(&mut self.bytes, usize::from(first));
        }
        self.bytes.extend_from_slice(commands);
    }

    fn write_transaction<'r>(&mut self, entries: impl Iterator<Item = (&'r Entry, &'r [u8])>) {
        self.bytes.extend_from_slice(MULTI);
        entries.for_each(|(entry, commands)| self.write(entry, commands));
        self.bytes.extend_from_slice(EXEC);
    }

    #[inline]
    fn write_whole(&mut self, entry: &Entry, commands: &[u8]) {
        match entry.kind {
            Kind::Commands | Kind::Part { is_single: true, .. } => self.write(entry, commands),
            Kind::Transaction | Kind::Part { .. } => self.write_transaction([(entry, commands)].into_iter()),
        }
    }

    /// Writes the parts of one request as one unit.
    fn write_joined<'r>(&mut self, parts: impl Iterator<Item = (&'r Entry, &'r [u8])> + Clone) {
        let mut rest = parts.clone();
        let Some((first, commands)) = rest.next() else { return };
        if rest.next().is_none() {
            return self.write_whole(first, commands);
        }
        if !matches!(first.kind, Kind::Part { of: PartOf::Command, .. }) {
            return self.write_transaction(parts);
        }
        // A part may instead have recorded the removal of an expired key.
        let name = split_command(commands).map(|(_, name, _)| name);
        let split = |(entry, commands): (&Entry, &'r [u8])| {
            let is_single = entry.kind == Kind::Part { of: PartOf::Command, is_single: true };
            split_command(commands).filter(|(_, own, _)| is_single && Some(*own) == name)
        };
        let arguments_count: Option<i64> = parts.clone().map(|part| split(part).map(|(count, ..)| count)).sum();
        let Some((count, name)) = arguments_count.zip(name) else { return self.write_transaction(parts) };
        self.write(first, b"*");
        for piece in [itoa::Buffer::new().format(count + 1).as_bytes(), b"\r\n", name] {
            self.bytes.extend_from_slice(piece);
        }
        parts.filter_map(split).for_each(|(.., arguments)| self.bytes.extend_from_slice(arguments));
    }
}

/// Returns the number of a command's arguments without its name, the encoded name, and the encoded arguments.
fn split_command(command: &[u8]) -> Option<(i64, &[u8], &[u8])> {
    let mut ends = (1..=command.len()).filter(|end| command[end - 1] == b'\n');
    let (head_end, name_end) = (ends.next()?, ends.nth(1)?);
    let count = parse_i64(command[1..head_end].trim_ascii_end())?;
    Some((count - 1, &command[head_end..name_end], &command[name_end..]))
}

/// What one core has sent, and has not been released.
#[derive(Default)]
struct Queue {
    segments: VecDeque<Records>,
    /// The index of the next entry in the first segment.
    next: usize,
}

impl Queue {
    #[inline]
    fn first(&self) -> Option<(&Entry, &[u8])> {
        self.segments.front()?.get(self.next)
    }

    /// Passes the first entry. Returns the bytes of memory that this frees.
    #[inline]
    fn pass(&mut self) -> usize {
        self.next += 1;
        if self.first().is_some() {
            self.segments[0].prefetch(self.next);
            return 0;
        }
        self.next = 0;
        self.segments.pop_front().map_or(0, |segment| segment.memory_bytes())
    }
}

/// The records that wait for the watermark, and those that have been released.
#[derive(Default)]
pub(super) struct Merge {
    /// By core, as far as cores have sent any.
    queues: Vec<Queue>,
    /// The first timestamp of each queue that is not empty.
    heads: BinaryHeap<Reverse<(Timestamp, CoreId)>>,
    queued_bytes: usize,
    /// The entries that have the number of one split request, and their indexes in the order of their steps.
    request: (Records, Vec<usize>),
    pub for_log: Output,
    pub for_file: Output,
}

impl Merge {
    #[inline]
    pub fn has_waiting(&self) -> bool {
        !self.heads.is_empty()
    }

    /// The memory of the records that wait.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.queued_bytes + self.for_log.bytes.capacity() + self.for_file.bytes.capacity()
    }

    /// Takes the next records of a core, at least one.
    pub fn push(&mut self, from: CoreId, records: Records) {
        if self.queues.len() <= from.index() {
            self.queues.resize_with(from.index() + 1, Queue::default);
        }
        self.queued_bytes += records.memory_bytes();
        let segments = &mut self.queues[from.index()].segments;
        let head = records.get(0).filter(|_| segments.is_empty());
        self.heads.extend(head.map(|(entry, _)| Reverse((entry.timestamp, from))));
        segments.push_back(records);
    }

    /// The timestamp and the core of the next record.
    #[inline]
    pub fn first(&self) -> Option<(Timestamp, CoreId)> {
        self.heads.peek().map(|head| head.0)
    }

    /// Moves the records up to `watermark` to the outputs, or a slice of them. Without `has_file`, those for the file are
    /// dropped.
    pub fn release(&mut self, watermark: u64, has_file: bool) {
        while let Some((timestamp, core)) = self.first().filter(|(timestamp, _)| timestamp.ns <= watermark)
            && self.for_log.bytes.len() < SLICE_BYTES
        {
            let (entry, commands) = self.queues[core.index()].first().expect("the core has a record");
            if matches!(entry.kind, Kind::Part { .. }) {
                self.release_request(timestamp.ns, has_file);
                continue;
            }
            if entry.is_for_log {
                self.for_log.write_whole(entry, commands);
            }
            if entry.is_for_file && has_file {
                self.for_file.write_whole(entry, commands);
            }
            self.pass();
        }
    }

    /// Passes the next record.
    #[inline]
    fn pass(&mut self) {
        let Some(mut head) = self.heads.peek_mut() else { return };
        let queue = &mut self.queues[head.0.1.index()];
        self.queued_bytes -= queue.pass();
        match queue.first() {
            Some((entry, _)) => head.0.0 = entry.timestamp,
            None => _ = PeekMut::pop(head),
        }
    }

    /// Releases the parts of the split request with this number, and what the cores have recorded between them.
    fn release_request(&mut self, ns: u64, has_file: bool) {
        let (mut records, mut indexes) = std::mem::take(&mut self.request);
        while let Some((_, core)) = self.first().filter(|(timestamp, _)| timestamp.ns <= ns) {
            let (entry, commands) = self.queues[core.index()].first().expect("the core has a record");
            records.push(*entry, commands);
            self.pass();
        }
        indexes.extend((0..).take_while(|index| records.get(*index).is_some()));
        indexes.sort_by_key(|index| records.get(*index).map(|(entry, _)| entry.timestamp));
        let is_part = |(entry, _): &(&Entry, &[u8])| matches!(entry.kind, Kind::Part { .. });
        for (output, is_file) in [(&mut self.for_log, false), (&mut self.for_file, true)] {
            let is_read = |entry: &Entry| if is_file { entry.is_for_file && has_file } else { entry.is_for_log };
            let all = indexes.iter().filter_map(|index| records.get(*index)).filter(|(entry, _)| is_read(entry));
            let others = all.clone().filter(|one| !is_part(one));
            let is_earlier = |(entry, _): &(&Entry, &[u8])| entry.timestamp.ns < ns;
            others.clone().filter(is_earlier).for_each(|(entry, commands)| output.write_whole(entry, commands));
            output.write_joined(all.filter(is_part));
            others.filter(|one| !is_earlier(one)).for_each(|(entry, commands)| output.write_whole(entry, commands));
        }
        records.clear();
        indexes.clear();
        self.request = (records, indexes);
    }
}
