//! Puts the records of all cores into the order of their timestamps (core 0).
//!
//! The log and a standalone node's file then get what a single core would have written. The parts of a split request become
//! one command or one transaction again.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};

use bytes::Bytes;

use super::records::{Entry, Kind, Record};
use super::stream::{Readers, Stream};
use super::{EXEC, MULTI};
use crate::base::core_id::CoreId;
use crate::base::lsn::Lsn;
use crate::base::number::parse_i64;
use crate::base::timestamp::{PartOf, Timestamp};
use crate::base::vectors;

/// An empty list keeps room for so many records.
const KEPT_COUNT: usize = 256;

/// The merged commands.
#[derive(Default)]
pub(super) struct Output {
    pub stream: Stream,
    /// The database that the readers have selected at its end.
    pub db: Option<u16>,
    /// The bytes that the file has ever got.
    pub file_bytes: u64,
}

impl Output {
    #[inline]
    fn set_readers(&mut self, readers: Readers) {
        if self.stream.readers() != readers {
            self.stream.set_readers(readers);
            self.db = None;
        }
    }

    #[inline]
    fn close_unit(&mut self) {
        let length = self.stream.open_unit().len();
        self.file_bytes += if self.stream.readers().file { length as u64 } else { 0 };
        self.stream.close(length);
    }

    /// Adds a unit that is no part of a split request.
    #[inline]
    fn add(&mut self, entry: &Entry, commands: &[u8]) {
        if entry.databases.is_none() {
            self.set_readers(Readers { log: true, ..self.stream.readers() });
            self.stream.write(commands);
            self.stream.close_with(commands.len(), Vec::new());
        } else if entry.readers != Readers::default() {
            self.set_readers(entry.readers);
            self.write_whole(entry, commands);
            self.close_unit();
        }
    }

    /// Adds the parts of one request as one unit.
    fn add_parts<'r>(&mut self, parts: impl Iterator<Item = (&'r Entry, &'r [u8])> + Clone) {
        let Some((first, _)) = parts.clone().next() else { return };
        // The cores do not begin and end to record for a reader at the same moment.
        let passes = match parts.clone().all(|(entry, _)| entry.readers == first.readers) {
            true => &[first.readers][..],
            false => &[Readers { file: false, log: true }, Readers { file: true, log: false }],
        };
        for pass in passes {
            let is_read = |entry: &Entry| entry.readers.file && pass.file || entry.readers.log && pass.log;
            self.set_readers(*pass);
            self.write_joined(parts.clone().filter(|(entry, _)| is_read(entry)));
            self.close_unit();
        }
    }

    #[inline]
    fn write(&mut self, entry: &Entry, commands: &[u8]) {
        if let Some((first, last)) = entry.databases
            && self.db.replace(last) != Some(first)
        {
            self.stream.write_select(first);
        }
        self.stream.write(commands);
    }

    fn write_transaction<'r>(&mut self, entries: impl Iterator<Item = (&'r Entry, &'r [u8])>) {
        self.stream.write(MULTI);
        entries.for_each(|(entry, commands)| self.write(entry, commands));
        self.stream.write(EXEC);
    }

    #[inline]
    fn write_whole(&mut self, entry: &Entry, commands: &[u8]) {
        match entry.kind {
            Kind::Commands | Kind::Part { is_single: true, .. } => self.write(entry, commands),
            Kind::Transaction | Kind::Part { .. } => self.write_transaction([(entry, commands)].into_iter()),
        }
    }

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
            self.stream.write(piece);
        }
        parts.filter_map(split).for_each(|(.., arguments)| self.stream.write(arguments));
    }
}

/// Returns the number of a command's arguments without its name, the encoded name, and the encoded arguments.
fn split_command(command: &[u8]) -> Option<(i64, &[u8], &[u8])> {
    let mut ends = (1..=command.len()).filter(|end| command[end - 1] == b'\n');
    let (head_end, name_end) = (ends.next()?, ends.nth(1)?);
    let count = parse_i64(command[1..head_end].trim_ascii_end())?;
    Some((count - 1, &command[head_end..name_end], &command[name_end..]))
}

/// What one core has published, and has not been released.
#[derive(Default)]
struct Queue {
    /// The first one has the bytes of the next unit.
    slices: VecDeque<Bytes>,
    /// The other records.
    records: VecDeque<Record>,
}

impl Queue {
    /// The timestamp of the next record. Also starts to load its commands and its successor: the merge reads the
    /// memory of more cores than the CPU can follow by itself.
    #[inline]
    fn head(&self) -> Option<Timestamp> {
        if let Some(next) = self.records.get(1) {
            vectors::prefetch_beginning(std::slice::from_ref(next));
        }
        match self.records.front()? {
            Record::Unit(unit) => {
                vectors::prefetch_beginning(&self.slices[0][unit.range.clone()]);
                Some(unit.entry.timestamp)
            }
            Record::BatchEnd(timestamp, _) => Some(*timestamp),
            Record::Slice(_) => unreachable!("slices have their own list"),
        }
    }
}

/// The first timestamp of a queue and its core, as one number, which the heap compares without a branch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head(u128);

impl Head {
    #[inline]
    fn new(timestamp: Timestamp, core: CoreId) -> Head {
        Head((u128::from(timestamp.ns) << 64) | (u128::from(timestamp.step) << 32) | core.index() as u128)
    }

    #[inline]
    fn timestamp(self) -> Timestamp {
        Timestamp { ns: (self.0 >> 64) as u64, step: (self.0 >> 32) as u32 }
    }

    #[inline]
    fn core(self) -> CoreId {
        CoreId::new(self.0 as u32 as usize)
    }
}

/// The records that wait for the watermark, and those that have been released.
#[derive(Default)]
pub(super) struct Merge {
    /// By core, as far as cores have published any.
    queues: Vec<Queue>,
    /// One for each queue that is not empty.
    heads: BinaryHeap<Reverse<Head>>,
    queued_bytes: usize,
    /// The parts of the split request that is being released, and what the cores have recorded between them.
    request: Vec<(Entry, Bytes)>,
    pub output: Output,
    /// The batches of writes that have been released whole, with their cores.
    pub ended_batches: VecDeque<(CoreId, Lsn)>,
}

impl Merge {
    #[inline]
    pub fn has_waiting(&self) -> bool {
        !self.heads.is_empty()
    }

    /// The memory of the records that wait, with their commands.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The memory that core 0 has allocated.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let of_queue = |queue: &Queue| {
            queue.records.capacity() * size_of::<Record>() + queue.slices.capacity() * size_of::<Bytes>()
        };
        self.queues.iter().map(of_queue).sum::<usize>() + self.output.stream.memory_bytes()
    }

    /// Frees the room of lists that have been long.
    pub fn shrink(&mut self) {
        for queue in &mut self.queues {
            queue.records.shrink_to(KEPT_COUNT.max(2 * queue.records.len()));
            queue.slices.shrink_to(KEPT_COUNT.max(2 * queue.slices.len()));
        }
        self.request.shrink_to(KEPT_COUNT);
        self.ended_batches.shrink_to(KEPT_COUNT);
    }

    /// Takes the next record of a core.
    #[inline]
    pub fn push(&mut self, from: CoreId, record: Record) {
        if self.queues.len() <= from.index() {
            self.queues.resize_with(from.index() + 1, Queue::default);
        }
        self.queued_bytes += record.memory_bytes();
        let queue = &mut self.queues[from.index()];
        if let Record::Slice(slice) = record {
            return queue.slices.push_back(slice);
        }
        queue.records.push_back(record);
        if queue.records.len() == 1 {
            self.heads.extend(queue.head().map(|timestamp| Reverse(Head::new(timestamp, from))));
        }
    }

    /// The timestamp of the next record.
    #[inline]
    pub fn first(&self) -> Option<Timestamp> {
        self.heads.peek().map(|head| head.0.timestamp())
    }

    /// Moves the records up to `watermark` to the output. After `bytes_max` of them it stops at the next higher number.
    /// Without `has_file`, the file gets none.
    pub fn release(&mut self, watermark: u64, bytes_max: usize, has_file: bool) {
        let mut last_ns = 0;
        let mut released_bytes = 0;
        while let Some(timestamp) = self.first().filter(|timestamp| timestamp.ns <= watermark)
            && (released_bytes < bytes_max || timestamp.ns <= last_ns)
        {
            if self.request.first().is_some_and(|(part, _)| part.timestamp.ns < timestamp.ns) {
                self.end_request();
            }
            last_ns = last_ns.max(timestamp.ns);
            released_bytes += self.release_next(has_file);
        }
        self.end_request();
    }

    /// Returns the bytes of the record's commands.
    #[inline]
    fn release_next(&mut self, has_file: bool) -> usize {
        let Some(mut head) = self.heads.peek_mut() else { return 0 };
        let core = head.0.core();
        let queue = &mut self.queues[core.index()];
        self.queued_bytes -= size_of::<Record>();
        let mut bytes = 0;
        match queue.records.pop_front() {
            Some(Record::Unit(mut unit)) => {
                bytes = unit.range.len();
                unit.entry.readers.file &= has_file;
                match self.request.is_empty() && !matches!(unit.entry.kind, Kind::Part { .. }) {
                    true => self.output.add(&unit.entry, &queue.slices[0][unit.range]),
                    false => self.request.push((unit.entry, queue.slices[0].slice(unit.range))),
                }
                self.queued_bytes -= queue.slices.pop_front_if(|_| unit.ends_slice).map_or(0, |slice| slice.len());
            }
            Some(Record::BatchEnd(_, lsn)) => self.ended_batches.push_back((core, lsn)),
            Some(Record::Slice(_)) | None => unreachable!("the core has a record with a timestamp"),
        }
        match queue.head() {
            Some(timestamp) => head.0 = Head::new(timestamp, core),
            None => _ = PeekMut::pop(head),
        }
        bytes
    }

    /// Writes the split request that has been collected, if any.
    fn end_request(&mut self) {
        let Some(ns) = self.request.first().map(|(part, _)| part.timestamp.ns) else { return };
        self.request.sort_by_key(|(entry, _)| entry.timestamp);
        let all = self.request.iter().map(|(entry, commands)| (entry, &commands[..]));
        // A message has no database. It follows the writes of its transaction, as on one core.
        let is_part =
            |(entry, _): &(&Entry, &[u8])| matches!(entry.kind, Kind::Part { .. }) && entry.databases.is_some();
        let is_earlier = |(entry, _): &(&Entry, &[u8])| entry.timestamp.ns < ns;
        let others = all.clone().filter(|one| !is_part(one));
        others.clone().filter(is_earlier).for_each(|(entry, commands)| self.output.add(entry, commands));
        self.output.add_parts(all.filter(is_part));
        others.filter(|one| !is_earlier(one)).for_each(|(entry, commands)| self.output.add(entry, commands));
        self.request.clear();
    }
}
