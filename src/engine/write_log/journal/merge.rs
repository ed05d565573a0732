//! Puts the records of all cores into the order of their timestamps (core 0).
//!
//! The log and a standalone node's file then get what a single core would have written. The parts of a split request become
//! one command or one transaction again.

use std::collections::VecDeque;

use bytes::Bytes;

use super::chunks::CHUNK_BYTES;
use super::heads::Heads;
use super::records::{Entry, Kind, Record, Run};
use super::stream::{Readers, Stream};
use super::{EXEC, MULTI};
use crate::base::core_id::CoreId;
use crate::base::lsn::Lsn;
use crate::base::number::parse_i64;
use crate::base::timestamp::{PartOf, Timestamp};
use crate::base::vectors;
use crate::replication::log::Block;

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

    /// Adds a unit that is no part of a split request. Most need nothing around their commands.
    #[inline(always)]
    fn add(&mut self, entry: &Entry, commands: &[u8]) {
        let is_plain = entry.kind == Kind::Commands
            && entry.readers == self.stream.readers()
            && entry.databases.is_some_and(|(first, last)| first == last && self.db == Some(first));
        if !is_plain {
            return self.add_any(*entry, commands);
        }
        self.stream.write(commands);
        self.close_unit();
    }

    #[inline(never)]
    fn add_any(&mut self, entry: Entry, commands: &[u8]) {
        if entry.databases.is_none() {
            self.set_readers(Readers { log: true, ..self.stream.readers() });
            self.stream.write(commands);
            self.stream.close_with(commands.len(), Vec::new());
        } else if entry.readers != Readers::default() {
            self.set_readers(entry.readers);
            self.write_whole(&entry, commands);
            self.close_unit();
        }
    }

    /// Adds a unit that has a chunk of its own. The readers get that chunk, and no copy.
    #[cold]
    fn add_large(&mut self, entry: &Entry, commands: &Bytes) {
        if entry.databases.is_none() || entry.readers == Readers::default() {
            return self.add(entry, commands);
        }
        self.set_readers(entry.readers);
        let is_transaction = matches!(entry.kind, Kind::Transaction);
        self.stream.write(if is_transaction { MULTI } else { &[] });
        self.write(entry, &[]);
        self.close_unit();
        self.stream.share(commands, Block::from);
        self.file_bytes += if entry.readers.file { commands.len() as u64 } else { 0 };
        self.stream.write(if is_transaction { EXEC } else { &[] });
        self.close_unit();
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
    records: VecDeque<Record>,
    /// How many units of the first one have been released.
    released_count: usize,
}

impl Queue {
    /// The timestamp with which the first record begins. Also starts to load the next one.
    fn first(&self) -> Option<Timestamp> {
        if let Some(Record::Run(next)) = self.records.iter().take(3).skip(1).find(|next| matches!(next, Record::Run(_)))
        {
            vectors::prefetch(next.units.as_ptr().cast());
        }
        match self.records.front()? {
            Record::Run(run) => look_at(run, 0),
            Record::BatchEnd(timestamp, _) => Some(*timestamp),
        }
    }
}

/// The timestamp of the unit at this index. Also starts to load its commands and its successor: the merge reads the memory of
/// more cores than the CPU can follow by itself.
#[inline(always)]
fn look_at(run: &Run, index: usize) -> Option<Timestamp> {
    let unit = run.units.get(index)?;
    vectors::prefetch(std::ptr::from_ref(unit).wrapping_add(2).cast());
    vectors::prefetch_beginning(&run.bytes[unit.range.clone()]);
    Some(unit.entry.timestamp)
}

/// The records that wait for the watermark, and those that have been released.
#[derive(Default)]
pub(super) struct Merge {
    /// By core, as far as cores have published any.
    queues: Vec<Queue>,
    heads: Heads,
    /// The sums of `Record::memory_bytes` and of `Record::allocated_bytes`.
    queued_bytes: usize,
    allocated_bytes: usize,
    /// The parts of the split request that is being released, and what the cores have recorded between them.
    request: Vec<(Entry, Bytes)>,
    pub output: Output,
    /// The batches of writes that have been released whole, with their cores.
    pub ended_batches: VecDeque<(CoreId, Lsn)>,
}

impl Merge {
    #[inline]
    pub fn has_waiting(&self) -> bool {
        self.queued_bytes > 0
    }

    /// The memory of the records that wait, with their commands.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The memory that core 0 has allocated.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        let places_count: usize = self.queues.iter().map(|queue| queue.records.capacity()).sum();
        places_count * size_of::<Record>() + self.allocated_bytes + self.output.stream.memory_bytes()
    }

    /// Frees the room of lists that have been long.
    pub fn shrink(&mut self) {
        for queue in &mut self.queues {
            queue.records.shrink_to(KEPT_COUNT.max(2 * queue.records.len()));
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
        self.allocated_bytes += record.allocated_bytes();
        let queue = &mut self.queues[from.index()];
        queue.records.push_back(record);
        if queue.records.len() == 1 {
            self.heads.set(from, queue.first());
        }
    }

    /// The timestamp of the next record.
    #[inline]
    pub fn first(&self) -> Option<Timestamp> {
        self.heads.first().map(|(timestamp, _)| timestamp)
    }

    /// Moves the records up to `watermark` to the output. After `bytes_max` of them it stops at the next higher number.
    /// Without `has_file`, the file gets none.
    pub fn release(&mut self, watermark: u64, bytes_max: usize, has_file: bool) {
        let mut last_ns = 0;
        let mut released_bytes = 0;
        while let Some((Timestamp { ns, .. }, core)) = self.heads.first()
            && ns <= watermark
            && (released_bytes < bytes_max || ns <= last_ns)
        {
            if self.request.first().is_some_and(|(part, _)| part.timestamp.ns < ns) {
                self.end_request();
            }
            last_ns = last_ns.max(ns);
            released_bytes += self.release_next(core, has_file);
        }
        self.end_request();
    }

    /// Releases the next unit of a core, or the end of its batch. Returns the bytes of the commands.
    #[inline(always)]
    fn release_next(&mut self, core: CoreId, has_file: bool) -> usize {
        let queue = &mut self.queues[core.index()];
        let Some(Record::Run(run)) = queue.records.front() else {
            self.end_record(core);
            return 0;
        };
        let unit = &run.units[queue.released_count];
        let readers = Readers { file: unit.entry.readers.file && has_file, ..unit.entry.readers };
        let (entry, commands) = (Entry { readers, ..unit.entry }, &run.bytes[unit.range.clone()]);
        let bytes = commands.len();
        match self.request.is_empty() && !matches!(entry.kind, Kind::Part { .. }) {
            true if bytes > 2 * CHUNK_BYTES => self.output.add_large(&entry, &run.bytes.slice_ref(commands)),
            true => self.output.add(&entry, commands),
            false => self.request.push((entry, run.bytes.slice_ref(commands))),
        }
        queue.released_count += 1;
        match look_at(run, queue.released_count) {
            None => self.end_record(core),
            next => self.heads.set(core, next),
        }
        bytes
    }

    /// Removes the first record of a core, which has no more units.
    #[inline(never)]
    fn end_record(&mut self, core: CoreId) {
        let queue = &mut self.queues[core.index()];
        let record = queue.records.pop_front().expect("a core with a head has a record");
        queue.released_count = 0;
        self.queued_bytes -= record.memory_bytes();
        self.allocated_bytes -= record.allocated_bytes();
        if let Record::BatchEnd(_, lsn) = record {
            self.ended_batches.push_back((core, lsn));
        }
        self.heads.set(core, queue.first());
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
