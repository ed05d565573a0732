//! The journal of one core: what it has changed, as commands that bring about the same change when they are run again.
//!
//! The way of a change: a handler changes keys; when it is done `execute` records its request, or what the handler said in
//! place of it (`DataContext::journal_as`; EXPIRE becomes PEXPIREAT, SPOP becomes SREM: what depends on the time, on chance or on
//! who waits is written as what it came to). Keys that expire or are evicted are recorded as DEL or UNLINK, before the command
//! that met them. All that one request or one transaction has recorded is a *unit*, which is applied whole or not at
//! all: several commands stand between MULTI and EXEC. Keys that go in the background, or that a walk over all keys meets, are a
//! unit each. At the end of a turn the runtime takes the bytes: for the append-only file of this core, and for the
//! log that replicas read. Either reader may be there without the other; both get slices of the same bytes (`stream`).
//!
//! The bytes are requests as a client would send them (RESP arrays), with a SELECT where the database changes: the format of
//! Redis's append-only file and of its replication stream.
//!
//! A *position* counts the bytes that have ever been recorded for this core's file.
//!
//! While several cores record, the log and a standalone node's file get their units through core 0 ([`Route`]): as `records`
//! with timestamps, which its `merge` puts in order.
//!
//! While nobody reads the journal, nothing is recorded.
//!
//! Slot migrations are a third reader: see `taps`.

mod chunks;
mod heads;
mod kept_commands;
mod large_values;
mod lent_files;
mod merge;
mod ordering;
mod records;
mod savepoint;
mod stream;
mod taps;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;

pub use self::kept_commands::KeptCommands;
pub use self::lent_files::LentFiles;
pub use self::ordering::{Ordering, Route};
pub use self::records::Record;
pub use self::savepoint::Savepoint;
use self::stream::{Readers, Stream, pieces_with};
pub use self::taps::{SharedArgument, Tap, TapOutput};
use crate::engine::call::Caller;
use crate::persistence::aof::writer::Source;
use crate::replication::log::Block;
use crate::resp::{wire_bytes, write_request};

const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// Who reads a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalReader {
    /// The writer of this core's append-only file.
    File,
    /// Core 0, for the log of replicas.
    Log,
}

/// What one core has changed and nobody has taken yet.
#[derive(Default)]
pub struct Journal {
    for_file: bool,
    for_log: bool,
    /// Data are being loaded, which is no change.
    is_suspended: bool,
    stream: Stream,
    /// The position behind the last closed unit.
    position: u64,
    /// The database that readers have selected at the end of `stream`.
    db: Option<u16>,
    unit: OpenUnit,
    /// The bytes of a suspended script's unit, and the rest of it. No reader gets them before the script ends.
    aside: Option<(Vec<u8>, OpenUnit)>,
    /// A transaction runs: what its commands record is one unit.
    held: bool,
    pub(in crate::engine) taps: Vec<Tap>,
    /// Those of the cores whose keys this one has borrowed.
    pub(in crate::engine) borrowed_taps: Vec<Tap>,
    /// The bytes that this core itself has ever recorded, wherever they have gone.
    recorded_bytes: u64,
    pub ordering: Ordering,
}

/// The unit under way.
#[derive(Default)]
struct OpenUnit {
    /// The number of its commands, and the database of the first one.
    commands: usize,
    db: u16,
    /// Where that command begins in the unit. A SELECT may stand before it.
    first_command: usize,
    /// The bytes of the unit that only the log gets, in their order, and what the file gets in their place.
    stand_ins: Vec<(Range<usize>, Vec<u8>)>,
    /// The running call has recorded a unit with `large_values`, which is closed already.
    is_closed_early: bool,
}

impl OpenUnit {
    /// Notes that so many bytes have been put before it.
    fn shift(&mut self, bytes: usize) {
        for (place, _) in &mut self.stand_ins {
            *place = place.start + bytes..place.end + bytes;
        }
        self.first_command += bytes;
    }
}

impl Source for Journal {
    fn is_empty(&self) -> bool {
        self.is_empty()
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn skip_position(&mut self) {
        self.position += 1;
    }

    fn take_slices(&mut self) -> impl Iterator<Item = Bytes> {
        // An open unit stays. A transaction in pieces has one between the end of its script and the next barrier.
        let merged = &mut self.ordering.merge.output.stream;
        self.stream.seal();
        merged.seal();
        self.stream.for_file.drain(..).chain(merged.for_file.drain(..))
    }
}

impl Journal {
    /// Whether changes are to be recorded.
    #[inline]
    pub fn is_on(&self) -> bool {
        (self.for_file | self.for_log | self.has_taps()) & !self.is_suspended
    }

    /// How many copies of a large command there are while it is recorded: the journal's, the log's and a tap's.
    pub fn copies_count(&self) -> usize {
        [self.is_on(), self.is_for(JournalReader::Log), self.has_taps()].map(usize::from).iter().sum()
    }

    /// Whether changes are recorded for anybody but a node that slots are on their way to.
    pub fn is_kept(&self) -> bool {
        (self.for_file | self.for_log) & !self.is_suspended
    }

    /// Whether changes are recorded for this reader.
    #[inline]
    pub fn is_for(&self, reader: JournalReader) -> bool {
        let wanted = match reader {
            JournalReader::File => self.for_file,
            JournalReader::Log => self.for_log,
        };
        wanted & !self.is_suspended
    }

    /// Whether changes are recorded for the file, now or when loading has ended.
    pub fn has_file(&self) -> bool {
        self.for_file
    }

    /// Whether changes are recorded for the log, now or when loading has ended.
    pub fn is_fed(&self) -> bool {
        self.for_log
    }

    /// Whether core 0 gets the changes, for the log or for a standalone node's file.
    #[inline]
    pub fn feeds_first_core(&self) -> bool {
        self.for_log || self.for_file && self.ordering.route == Route::AllMerged
    }

    /// Begins or ends recording for a reader, through `Core::set_journal`. What follows begins with a SELECT.
    pub(super) fn set(&mut self, reader: JournalReader, on: bool) {
        assert!(self.unit.commands == 0, "recording begins and ends between units");
        match reader {
            JournalReader::File => self.for_file = on,
            JournalReader::Log => {
                // What was recorded before is not for it.
                self.stream.seal();
                self.stream.for_log.clear();
                self.for_log = on;
            }
        }
        self.follow_readers();
    }

    /// Gives the units from now on to those readers that do not get them through the merge.
    fn follow_readers(&mut self) {
        let route = self.ordering.route;
        let file = self.for_file && route != Route::AllMerged;
        self.stream.set_readers(Readers { file, log: self.for_log && route == Route::Direct });
        self.restart();
    }

    /// Whether nothing is recorded for now, because this core is loading files.
    pub fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Nothing is recorded until the next call with `false`, through `Core::suspend_journal`.
    pub(in crate::engine) fn suspend(&mut self, suspended: bool) {
        assert!(self.unit.commands == 0, "recording begins and ends between units");
        self.is_suspended = suspended;
        self.restart();
    }

    /// What follows is for a reader that has not read what came before (a new file).
    pub fn restart(&mut self) {
        self.db = None;
        self.ordering.merge.output.db = None;
    }

    /// Counts the bytes that this core has recorded since the start of the node. Unlike the position, that includes those
    /// which go to another core's file, and excludes those of other cores.
    #[inline]
    pub fn recorded_bytes(&self) -> u64 {
        self.recorded_bytes
    }

    /// Bytes recorded for this core's file since the start of the node.
    #[inline]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Adds a command, its name first, to the unit under way.
    pub fn record<'a>(&mut self, db: u16, words: impl ExactSizeIterator<Item = &'a [u8]>) {
        if self.db != Some(db) {
            self.db = Some(db);
            self.stream.write_select(db);
        }
        if self.unit.commands == 0 {
            (self.unit.db, self.unit.first_command) = (db, self.stream.open_unit().len());
        }
        self.unit.commands += 1;
        match self.has_taps() {
            true => self.write_and_tap(db, words),
            false => self.stream.write_command(words),
        }
    }

    #[cold]
    #[inline(never)]
    fn write_and_tap<'a>(&mut self, db: u16, words: impl Iterator<Item = &'a [u8]>) {
        let words: Vec<&[u8]> = words.collect();
        self.stream.write_command(words.iter().copied());
        taps::feed(self.all_taps(), db, &words, &[]);
    }

    /// Adds a command without keys that only some servers know. A replica passes over its error, but Redis does not start
    /// with it in a file. So the file gets these annotations in its place. `db` is for a command that needs one.
    pub fn record_for_log(&mut self, db: Option<u16>, words: &[&[u8]], annotations: String) {
        self.record(db.or(self.db).unwrap_or(0), words.iter().copied());
        let end = self.stream.open_unit().len();
        let begin = end - wire_bytes(words.len(), words.iter().map(|word| word.len()));
        self.unit.stand_ins.push((begin..end, annotations.into_bytes()));
    }

    /// Adds commands of one database that only the file gets. The log gets a SELECT in their place.
    pub fn record_for_file(&mut self, db: u16, commands: &[u8]) {
        let begin = self.stream.open_unit().len();
        self.stream.write_select(db);
        self.db = Some(db);
        if self.unit.commands == 0 {
            (self.unit.db, self.unit.first_command) = (db, begin);
        }
        self.unit.commands += 1;
        let end = self.stream.open_unit().len();
        self.unit.stand_ins.push((end..end, commands.to_vec()));
    }

    /// Gives the file an annotation, behind all closed units.
    pub fn annotate(&mut self, line: String) {
        let is_merged = self.ordering.route == Route::AllMerged;
        let stream = if is_merged { &mut self.ordering.merge.output.stream } else { &mut self.stream };
        self.position += line.len() as u64;
        stream.seal();
        stream.for_file.push(line.into());
    }

    /// Adds what a call has changed. A muted one goes to the taps alone: it moves with its slot all the same.
    #[inline]
    pub(in crate::engine) fn record_of_call<'a>(
        &mut self,
        caller: &Caller,
        words: impl ExactSizeIterator<Item = &'a [u8]>,
    ) {
        match caller.is_muted {
            true => self.tap_words(caller.db, words),
            false => self.record(caller.db, words),
        }
    }

    /// Adds the removal of a key that nobody asked for: it has expired, or was evicted.
    pub fn record_removal(&mut self, db: u16, key: &[u8], in_background: bool) {
        self.record(db, [removal(in_background), key].into_iter());
    }

    /// Adds the removal of a key that loading has left out. It is the only change that loading makes: who reads on from before has
    /// the key.
    pub fn record_left_out(&mut self, db: u16, key: &[u8], in_background: bool) {
        if self.for_file | self.for_log {
            self.record_removal(db, key, in_background);
            self.close_unit();
        }
    }

    /// As [`Journal::begin_transaction`], within one perhaps: whether it is, so that whoever began it ends it.
    pub(in crate::engine) fn hold(&mut self) -> bool {
        std::mem::replace(&mut self.held, true)
    }

    /// Makes one unit of all that is recorded until [`Journal::end_transaction`].
    pub fn begin_transaction(&mut self) {
        self.held = true;
    }

    pub fn end_transaction(&mut self) {
        self.held = false;
        self.close_unit();
    }

    /// Takes the unit under way out of the journal, so that readers can take the units before it. Taps get each command
    /// at once, so it is not hidden from them.
    #[cold]
    pub(in crate::engine) fn put_unit_aside(&mut self) {
        if self.unit.commands > 0 {
            let (bytes, aside) =
                self.aside.get_or_insert((Vec::new(), OpenUnit { db: self.unit.db, ..OpenUnit::default() }));
            write_select(bytes, usize::from(self.unit.db));
            self.unit.shift(bytes.len());
            aside.stand_ins.append(&mut self.unit.stand_ins);
            bytes.extend_from_slice(self.stream.open_unit());
            self.stream.drop_open_unit();
            aside.commands += std::mem::take(&mut self.unit.commands);
            self.restart();
        }
    }

    /// Makes what was put aside the beginning of the unit under way.
    #[cold]
    pub(in crate::engine) fn bring_unit_back(&mut self) {
        let Some((mut bytes, mut aside)) = self.aside.take().filter(|_| self.is_kept()) else { return };
        if self.unit.commands > 0 {
            write_select(&mut bytes, usize::from(self.unit.db));
        }
        self.prepend_to_unit(&bytes);
        aside.commands += self.unit.commands;
        aside.stand_ins.append(&mut self.unit.stand_ins);
        self.unit = aside;
        self.restart();
    }

    /// Makes a unit of what was put aside, although its script has not ended.
    #[cold]
    pub fn record_unit_aside(&mut self) {
        self.bring_unit_back();
        self.close_unit();
    }

    fn prepend_to_unit(&mut self, bytes: &[u8]) {
        self.unit.shift(bytes.len());
        self.stream.prepend(bytes);
    }

    /// Ends the unit under way, if there is one and no transaction goes on.
    #[inline]
    pub fn close_unit(&mut self) {
        if self.unit.commands > 0 && !self.held {
            self.close();
        }
    }

    /// Ends the unit under way although a transaction may go on, the rest of which is a unit of its own: what follows goes to another file.
    pub fn break_unit(&mut self) {
        if self.unit.commands > 0 {
            self.close();
        }
    }

    fn close(&mut self) {
        let route = self.ordering.route;
        let is_lent = self.ordering.lent_files.is_some();
        // The merge, and the files of a loan, make their own transactions.
        let is_transaction = self.unit.commands > 1 && route != Route::AllMerged && !is_lent;
        if is_transaction {
            // SELECT stands behind MULTI, as in Redis.
            self.prepend_to_unit(MULTI);
            self.stream.write(EXEC);
        }
        let length = self.stream.open_unit().len();
        if route != Route::Direct {
            self.add_for_merge(self.unit.first_command..length - if is_transaction { EXEC.len() } else { 0 });
        }
        let file_bytes = if is_lent || !self.unit.stand_ins.is_empty() {
            self.close_with_stand_in()
        } else {
            self.stream.close(length);
            length
        };
        self.position += if route == Route::AllMerged { 0 } else { file_bytes as u64 };
        self.recorded_bytes += length as u64;
        self.unit.commands = 0;
    }

    /// Closes a unit for which this core's file gets other bytes than the log. Returns how many.
    #[cold]
    fn close_with_stand_in(&mut self) -> usize {
        let stand_ins = std::mem::take(&mut self.unit.stand_ins);
        let mut for_file = pieces_with(self.stream.open_unit(), &stand_ins).collect::<Vec<_>>().concat();
        if let Some(files) = &mut self.ordering.lent_files {
            let commands = &for_file[self.unit.first_command..];
            for_file = files.distribute(commands, i64::from(self.unit.db), &mut self.ordering.units_count);
            self.db = None;
        }
        let file_bytes = for_file.len();
        self.stream.close_with(self.stream.open_unit().len(), for_file);
        file_bytes
    }

    /// Whether a unit has commands, and has not ended.
    #[inline]
    pub fn has_open_unit(&self) -> bool {
        self.unit.commands > 0
    }

    /// Like [`Journal::has_open_unit`], also if the unit has been put aside.
    pub fn has_unfinished_unit(&self) -> bool {
        self.has_open_unit() || self.aside.is_some()
    }

    /// Whether the file has nothing to take.
    #[inline]
    pub fn is_empty(&self) -> bool {
        !(self.stream.has_for_file() || self.ordering.merge.output.stream.has_for_file())
    }

    /// Gives `read` the units that the log has not had yet (core 0). A unit may span several blocks.
    pub fn feed(&mut self, mut read: impl FnMut(Block)) {
        for stream in [&mut self.stream, &mut self.ordering.merge.output.stream] {
            if stream.has_for_log() {
                stream.seal();
                stream.for_log.drain(..).for_each(&mut read);
            }
        }
    }

    /// The journal's memory, with the chunks of which the file's writer and the log have slices.
    pub fn buffer_bytes(&self) -> u64 {
        let taps: usize = self.taps.iter().map(|tap| tap.output.memory_bytes() + tap.kept.memory_bytes()).sum();
        let aside = self.aside.as_ref().map_or(0, |(bytes, ..)| bytes.capacity());
        (self.stream.memory_bytes() + taps + aside + self.ordering.merge.memory_bytes()) as u64
    }

    /// Frees the memory that the present rate of writes does not need. Call this `hz` times a second.
    pub fn trim(&mut self, hz: usize) {
        let is_on = self.is_on();
        for stream in [&mut self.stream, &mut self.ordering.merge.output.stream] {
            stream.seal();
            // The file keeps its slices for a second, and then until its fsync has ended.
            stream.trim(2 * hz, is_on);
        }
        self.ordering.merge.shrink();
    }

    /// Frees the chunks of large units that no reader has any more, without waiting for [`Journal::trim`].
    pub fn free_large_chunks(&mut self) {
        self.stream.reclaim();
        self.ordering.merge.output.stream.reclaim();
    }

    /// Also frees the chunks that later writes would fill. Each core may keep as many as its largest script has needed.
    pub fn free_spare_chunks(&mut self) {
        self.stream.free_spares();
        self.ordering.merge.output.stream.free_spares();
    }

    /// Whether there is something for the log.
    #[inline]
    pub fn has_unfed(&self) -> bool {
        self.stream.has_for_log()
    }

    /// Forgets what the file has to take.
    #[inline]
    pub fn discard(&mut self) {
        if !self.is_empty() {
            self.take_slices().for_each(drop);
        }
    }
}

#[cold]
fn write_select(into: &mut Vec<u8>, db: usize) {
    write_request(into, [&b"SELECT"[..], itoa::Buffer::new().format(db).as_bytes()].into_iter());
}

/// The command that removes a key, at once or with its value freed later.
pub(in crate::engine) fn removal(in_background: bool) -> &'static [u8] {
    if in_background { b"UNLINK" } else { b"DEL" }
}
