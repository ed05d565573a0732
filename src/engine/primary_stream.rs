//! A primary's stream: from bytes, however they are cut, to what is to be done for each command in them.
//!
//! A *unit* is a command, or all from MULTI to EXEC: it is applied whole or not at all, and the replica's place in the history only
//! counts whole units. [`Stream`] has what is received in its buffer, and gives the complete units out as a [`Group`] of
//! items. Afterwards their bytes leave the buffer unchanged, for this node's own replicas and for the other cores.
//!
//! Owned by core 0, whose runtime hands in what was received and runs the items. No I/O, no core's data.

use std::ops::{Deref, Range};

use bytes::BytesMut;

use super::arguments::is_word;
use super::flush;
use super::replay::{Destination, Routes};
use super::spec::Trait;
use super::table::{CommandId, table};
use crate::base::core_id::CoreId;
use crate::base::hex::HexId;
use crate::base::slot::Slot;
use crate::cluster::slot_changes::SlotChanges;
use crate::persistence::aof::format::{CommandReader, Step};
use crate::replication::chunks::ChunkBuffer;
use crate::replication::log::Piece;
use crate::resp::{Args, Span};

/// A group ends with the unit that brings it to so many items for core 0, whose keys are prefetched together.
const GROUP_OWN_ITEMS: usize = 16;
/// The same limit for all items, which should stay in the CPU's cache.
const GROUP_ITEMS: usize = 128;

/// What is to be done for a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// It changes the data: where it runs. Or it selects a database, which is done by then.
    Data(Destination),
    /// It is for this node as a whole, and runs on core 0: a message to subscribers.
    Node(CommandId),
    /// CLUSTER SETSLOT: which of the primary's slots are open, for when this node takes over.
    SlotState,
    /// The same in the form that other servers ignore: REPLCONF capa.
    SlotChanges(Box<SlotChanges>),
    /// REPLCONF capa that says whether the primary compresses its values.
    Compression(bool),
    /// REPLCONF GETACK: the primary wants to know how far the replica is.
    Acknowledge,
    /// CLUSTER FAILOVER FORCE REPLICAID: a primary of Valkey ends, and the replica with this id is to take over.
    TakeOver(Box<HexId>),
    /// It cannot be run, for this reason. The primary has run it all the same.
    Wrong(String),
}

impl Action {
    /// Whether it is FLUSHALL or FLUSHDB.
    pub fn is_flush(&self) -> bool {
        matches!(self, Action::Data(Destination::EveryCore(command)) if flush::drops_all_keys(command.spec()))
    }
}

/// A command of a group.
#[derive(Clone, Debug)]
pub struct Item {
    pub action: Action,
    pub db: u16,
    /// It belongs to a transaction, and is the last of it.
    pub in_transaction: bool,
    pub ends_transaction: bool,
    /// Where it begins in the buffer.
    pub start: usize,
    /// Where its words are in the stream's list of them.
    spans: Range<usize>,
}

/// Units that are complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// The buffer has no further complete unit.
    pub is_last: bool,
    /// It has FLUSHALL or FLUSHDB.
    pub has_flush: bool,
}

/// A place between two commands.
#[derive(Clone, Copy, Default)]
struct Position {
    /// In the buffer.
    at: usize,
    /// The database that is selected there.
    db: u16,
}

/// Where the replica stands in its primary's stream.
#[derive(Default)]
pub struct Stream<B = ChunkBuffer> {
    buffer: B,
    reader: CommandReader,
    /// The end of the groups that have been passed.
    passed: Position,
    /// The end of the complete units.
    whole: Position,
    /// The beginning of the next command.
    next: Position,
    /// Whether `next` is within a transaction.
    is_open: bool,
    /// The commands from `passed` to `next`, and the words of those that concern core 0.
    items: Vec<Item>,
    spans: Vec<Span>,
    /// How many of the items belong to complete units.
    whole_items: usize,
    /// The indexes of the first item that is a flush, and of the first that cannot be run.
    first_flush: Option<usize>,
    first_wrong: Option<usize>,
}

impl Stream {
    /// A stream that goes on with this database selected.
    pub fn new(db: u16) -> Stream {
        Stream::over(ChunkBuffer::default(), db)
    }

    /// How many more bytes fill the buffer's chunk.
    pub fn room_bytes(&self) -> usize {
        self.buffer.room_bytes()
    }

    /// Appends a copy of received bytes.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.buffer.extend(bytes);
    }

    /// See [`ChunkBuffer::lend_room`].
    pub fn lend_room(&mut self, wanted_bytes: usize) -> BytesMut {
        self.buffer.lend_room(wanted_bytes)
    }

    /// Appends the bytes that were received into the lent room.
    pub fn return_room(&mut self, room: BytesMut) {
        self.buffer.return_room(room);
    }

    /// Removes the bytes of the passed groups from the buffer, and gives them to `take`, unless there are none. The
    /// `start` of their items is an index into them. They are always a block if `needs_block` is true.
    pub fn take_passed(&mut self, needs_block: bool, take: impl FnOnce(Piece<'_>)) {
        let length = self.passed.at;
        if length == 0 {
            return;
        }
        self.buffer.take_front(length, needs_block, take);
        [&mut self.passed, &mut self.whole, &mut self.next].into_iter().for_each(|position| position.at -= length);
        self.items.iter_mut().for_each(|item| item.start -= length);
    }
}

impl<B: Deref<Target = [u8]> + Default> Stream<B> {
    /// A stream that begins with the bytes of `buffer`, and with this database selected.
    pub fn over(buffer: B, db: u16) -> Self {
        let start = Position { at: 0, db };
        Stream { buffer, passed: start, whole: start, next: start, ..Stream::default() }
    }

    /// The database that is selected behind the groups that have been passed.
    pub fn db(&self) -> u16 {
        self.passed.db
    }

    /// The bytes in the buffer that no passed group has.
    pub fn pending_bytes(&self) -> usize {
        self.buffer.len() - self.passed.at
    }

    /// Reads complete units until there are enough for a group. The last group must have been passed.
    ///
    /// # Errors
    /// What is no command, for the log; nothing can be read any more.
    pub fn read(&mut self, routes: &Routes) -> Result<Group, String> {
        let mut own_items = 0;
        let is_last = loop {
            if !self.is_open && (own_items >= GROUP_OWN_ITEMS || self.items.len() >= GROUP_ITEMS) {
                break false;
            }
            match self.reader.next(self.buffer.get(self.next.at..).unwrap_or_default()) {
                Ok(Step::Command { bytes }) => {
                    own_items += usize::from(self.add_command(bytes, routes));
                    self.reader.pass();
                }
                Ok(Step::Incomplete) => break true,
                Ok(Step::Annotation { .. }) => return Err("a line that is no command".to_owned()),
                Err(damage) => return Err(damage.reason.to_owned()),
            }
        };
        if u64::from(self.passed.db) >= routes.databases {
            self.check_first_database()?;
        }
        Ok(Group { is_last, has_flush: self.first_flush.is_some_and(|index| index < self.whole_items) })
    }

    /// The stream goes on in a database that this node lacks, as its snapshot has said. So a SELECT must precede the
    /// first write.
    #[cold]
    fn check_first_database(&self) -> Result<(), String> {
        let db = self.passed.db;
        let writes =
            |item: &Item| matches!(item.action, Action::Data(Destination::Core { .. } | Destination::EveryCore(_)));
        match self.items.iter().any(|item| item.db == db && writes(item)) {
            true => Err(format!("a write to database {db}, which this node does not have")),
            false => Ok(()),
        }
    }

    /// The items of the group that was just read, up to the first one that cannot be run. The commands before that one
    /// in its transaction are left out, so that the transaction is not applied in part.
    pub fn runnable_items(&self) -> impl Iterator<Item = &Item> + Clone {
        let whole = &self.items[..self.whole_items];
        let Some(wrong) = self.first_wrong.filter(|index| *index < whole.len()) else {
            return whole.iter().chain(None);
        };
        let is_open = |item: &&Item| item.in_transaction && !item.ends_transaction;
        let unit_begin = wrong - whole[..wrong].iter().rev().take_while(is_open).count();
        whole[..unit_begin].iter().chain(whole.get(wrong))
    }

    /// Whether a unit of the group that was just read has keys of several cores.
    pub fn spans_cores(&self, routes: &Routes) -> bool {
        let mut of_unit = None;
        routes.owners.cores_count() > 1
            && self.items[..self.whole_items].iter().any(|item| {
                let spans = match item.action {
                    Action::Data(Destination::Core { slot: None, .. } | Destination::EveryCore(_)) => {
                        !routes.in_cluster
                    }
                    Action::Data(Destination::Core { core, .. }) => {
                        item.in_transaction && *of_unit.get_or_insert(core) != core
                    }
                    _ => false,
                };
                of_unit.take_if(|_| item.ends_transaction);
                spans
            })
    }

    /// The words of an item of that group. A write for another core has none: that core finds them itself.
    #[inline]
    pub fn args(&self, item: &Item) -> Args<'_> {
        Args::from_parts(&self.buffer[item.start..], &self.spans[item.spans.clone()], &[])
    }

    /// The group's items are done.
    pub fn pass(&mut self) {
        let count = std::mem::take(&mut self.whole_items);
        if count == 0 {
            // A long transaction may be arriving, whose items should not be visited each time.
            self.passed = self.whole;
            return;
        }
        let spans_count = self.items[count - 1].spans.end;
        self.items.drain(..count);
        self.spans.drain(..spans_count);
        for item in &mut self.items {
            item.spans = item.spans.start - spans_count..item.spans.end - spans_count;
        }
        self.first_flush = self.items.iter().position(|item| item.action.is_flush());
        self.first_wrong = self.items.iter().position(|item| matches!(item.action, Action::Wrong(_)));
        self.passed = self.whole;
    }

    /// Forgets what was read behind the passed groups, and keeps those bytes. The next [`Stream::read`] reads them again,
    /// by the routes that it is given.
    pub fn rewind(&mut self) {
        let (buffer, passed) = (std::mem::take(&mut self.buffer), self.passed);
        *self = Stream { buffer, passed, whole: passed, next: passed, ..Stream::default() };
    }

    /// Adds the command that the reader has found. Returns false if it is for another core.
    #[inline]
    fn add_command(&mut self, bytes: usize, routes: &Routes) -> bool {
        let mut is_own = true;
        match routes.destination_of_write(&self.reader.args(&self.buffer[self.next.at..])) {
            Some(destination) => {
                is_own = matches!(destination, Destination::Core { core: CoreId::FIRST, .. });
                self.add_item(Action::Data(destination), is_own);
            }
            None => self.add_other_command(routes),
        }
        self.next.at += bytes;
        if !self.is_open {
            (self.whole, self.whole_items) = (self.next, self.items.len());
        }
        is_own
    }

    /// Adds a command that is no valid write to keys.
    fn add_other_command(&mut self, routes: &Routes) {
        let args = self.reader.args(&self.buffer[self.next.at..]);
        let name = args.get(0).unwrap_or_default();
        if !self.is_open && is_word(name, "MULTI") {
            self.is_open = true;
        } else if self.is_open && is_word(name, "EXEC") {
            self.is_open = false;
            if let Some(last) = self.items.last_mut().filter(|item| item.in_transaction) {
                last.ends_transaction = true;
            }
        } else if let Some(action) = action(&args, routes) {
            let mut db = self.next.db;
            match action {
                Action::Data(Destination::Select(selected)) => db = selected,
                Action::Wrong(_) => _ = self.first_wrong.get_or_insert(self.items.len()),
                _ if action.is_flush() => _ = self.first_flush.get_or_insert(self.items.len()),
                _ => {}
            }
            self.add_item(action, true);
            self.next.db = db;
        }
    }

    #[inline(always)]
    fn add_item(&mut self, action: Action, keeps_words: bool) {
        let spans_begin = self.spans.len();
        if keeps_words {
            self.spans.extend_from_slice(self.reader.spans());
        }
        self.items.push(Item {
            action,
            db: self.next.db,
            in_transaction: self.is_open,
            ends_transaction: false,
            start: self.next.at,
            spans: spans_begin..self.spans.len(),
        });
    }
}

/// What a command asks for; nothing for one that changes nothing.
fn action(args: &Args<'_>, routes: &Routes) -> Option<Action> {
    let name = args.get(0).unwrap_or_default();
    if is_word(name, "REPLCONF") {
        if let Some(text) = args.get(2).filter(|text| SlotChanges::has_prefix(text)) {
            return Some(match SlotChanges::parse(text) {
                Some(changes) => Action::SlotChanges(Box::new(changes)),
                None => Action::Wrong("the list of open slots is damaged".to_owned()),
            });
        }
        if let Some(is_on) = args.get(2).and_then(super::compression::setting::in_capability) {
            return Some(Action::Compression(is_on));
        }
        return args.get(1).is_some_and(|word| is_word(word, "GETACK")).then_some(Action::Acknowledge);
    }
    match routes.destination(args) {
        Ok(Destination::Nowhere) => action_without_data(args),
        Ok(destination) => Some(Action::Data(destination)),
        // The reason for a file says that the process ends.
        Err(_) if is_word(name, "SELECT") => Some(Action::Wrong("DB index is out of range".to_owned())),
        Err(reason) => Some(Action::Wrong(reason)),
    }
}

/// What a command that changes no data is about here.
fn action_without_data(args: &Args<'_>) -> Option<Action> {
    let command = table().find_recorded(args.get(0)?, args.get(1))?;
    match command.spec() {
        spec if spec.is_publish() => Some(Action::Node(command)),
        spec if spec.has(Trait::SetsSlotState) => Some(Action::SlotState),
        spec if spec.has(Trait::TakesOver) && is_word(args.get(2)?, "FORCE") && is_word(args.get(3)?, "REPLICAID") => {
            Some(Action::TakeOver(Box::new(HexId::parse(args.get(4)?)?)))
        }
        _ => None,
    }
}

/// A slot that all keys of an item have, for its call.
impl Item {
    pub fn slot(&self) -> Option<Slot> {
        match self.action {
            Action::Data(Destination::Core { slot, .. }) => slot,
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Random;
    use crate::cluster::view::SlotOwners;
    use crate::replication::chunks::CHUNK_BYTES;
    use crate::resp::{ArgsBuf, write_request};

    fn routes() -> Routes {
        Routes { owners: SlotOwners::all_first(), in_cluster: false, databases: 16 }
    }

    fn bytes_of(lines: &[&str]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in lines {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            write_request(&mut bytes, words.into_iter());
        }
        bytes
    }

    /// Hands `bytes` in by chunks; returns the items as text and how many bytes were complete.
    fn read(bytes: &[u8], mut cut: impl FnMut(usize) -> usize) -> (Vec<String>, usize, Stream) {
        let (mut stream, routes) = (Stream::new(0), routes());
        let (mut said, mut whole, mut at) = (Vec::new(), Vec::new(), 0);
        while at < bytes.len() {
            let end = at + cut(bytes.len() - at);
            stream.receive(&bytes[at..end]);
            loop {
                let group = stream.read(&routes).unwrap();
                let is_seen = |item: &&Item| !matches!(item.action, Action::Data(Destination::Select(_)));
                for item in stream.runnable_items().filter(is_seen) {
                    let words: Vec<_> = stream.args(item).iter().map(String::from_utf8_lossy).collect();
                    let mark = match (item.in_transaction, item.ends_transaction) {
                        (false, _) => "",
                        (true, false) => "+",
                        (true, true) => "=",
                    };
                    said.push(format!("{mark}{}:{}", item.db, words.join(" ")));
                }
                stream.pass();
                if group.is_last {
                    break;
                }
            }
            stream.take_passed(end.is_multiple_of(2), |piece| whole.extend_from_slice(&piece));
            at = end;
        }
        assert_eq!(whole, bytes[..whole.len()]);
        (said, whole.len(), stream)
    }

    const LINES: [&str; 14] = [
        "PING",
        "SELECT 3",
        "SET a 1",
        "MULTI",
        "SET b 2",
        "SELECT 4",
        "DEL c",
        "EXEC",
        "SET d 1",
        "REPLCONF GETACK *",
        "PUBLISH channel message",
        "MULTI",
        "INCR x",
        "EXEC",
    ];

    const ITEMS: [&str; 7] = [
        "3:SET a 1",
        "+3:SET b 2",
        "=4:DEL c",
        "4:SET d 1",
        "4:REPLCONF GETACK *",
        "4:PUBLISH channel message",
        "=4:INCR x",
    ];

    #[test]
    fn commands_are_the_same_however_the_bytes_are_cut() {
        let bytes = bytes_of(&LINES.repeat(300));
        let all: Vec<&str> = ITEMS.repeat(300);
        let mut random = Random::new(2);
        for most in [1, 2, 7, 60, 400, 60_000, 1_000_000] {
            let (said, whole, stream) = read(&bytes, |left| left.min(1 + random.below(most) as usize));
            // The first round begins in database 0, but selects before it changes anything.
            assert_eq!(said, all, "chunks of up to {most}");
            assert_eq!((whole, stream.db(), stream.pending_bytes()), (bytes.len(), 4, 0));
        }
    }

    #[test]
    fn the_place_counts_whole_units_only() {
        let bytes = bytes_of(&["SELECT 1", "SET a 1", "MULTI", "SELECT 2", "SET b 1"]);
        let (said, whole, stream) = read(&bytes, |left| left.min(10));
        assert_eq!((said, whole), (vec!["1:SET a 1".to_owned()], bytes_of(&["SELECT 1", "SET a 1"]).len()));
        assert_eq!((stream.db(), stream.pending_bytes()), (1, bytes.len() - whole));
    }

    fn stream_with(bytes: &[u8]) -> Stream {
        let mut stream = Stream::new(0);
        stream.receive(bytes);
        stream
    }

    #[test]
    fn a_half_received_transaction_goes_to_the_new_owners() {
        let (before, bytes) = (bytes_of(&["SET z 1"]), bytes_of(&["MULTI", "SET a 1", "SET b 1", "SET c 1", "EXEC"]));
        let old = Routes { in_cluster: true, ..routes() };
        let new = Routes { owners: SlotOwners::striped(4), ..old };
        let expected = ["a", "b", "c"].map(|key| {
            let args: ArgsBuf = ["SET", key, "1"].into_iter().collect();
            Action::Data(new.destination(&args.as_args()).unwrap())
        });
        for cut in 1..bytes.len() {
            let mut stream = stream_with(&[&before, &bytes[..cut]].concat());
            stream.read(&old).unwrap();
            stream.pass();
            stream.take_passed(false, |piece| assert_eq!(*piece, before));
            stream.rewind();
            stream.receive(&bytes[cut..]);
            stream.read(&new).unwrap();
            assert!(stream.runnable_items().map(|item| &item.action).eq(&expected), "cut at {cut}");
        }
    }

    #[test]
    fn the_buffer_shrinks_after_a_large_command() {
        let large = format!("SET a {}", "v".repeat(5 * CHUNK_BYTES));
        let bytes = bytes_of(&[&large, "SET b 1"]);
        let (said, whole, stream) = read(&bytes, |left| left.min(16 << 10));
        assert_eq!((said.len(), whole, stream.room_bytes()), (2, bytes.len(), CHUNK_BYTES));
    }

    #[test]
    fn a_flush_counts_for_the_group_that_completes_its_transaction() {
        let mut stream = stream_with(&bytes_of(&["SET a 1", "MULTI", "SET b 1", "FLUSHALL"]));
        assert!(!stream.read(&routes()).unwrap().has_flush);
        stream.pass();
        stream.receive(&bytes_of(&["EXEC"]));
        assert!(stream.read(&routes()).unwrap().has_flush);
        stream.pass();
        assert!(!stream.read(&routes()).unwrap().has_flush);
    }

    #[test]
    fn a_large_transaction_is_one_group() {
        let mut stream = stream_with(&bytes_of(&[&["MULTI"][..], &["SET a 1"; 1000], &["EXEC"]].concat()));
        stream.read(&routes()).unwrap();
        assert_eq!(stream.runnable_items().count(), 1000);
    }

    #[test]
    fn nothing_runs_of_a_transaction_with_a_command_that_cannot_be_run() {
        let lines = ["MULTI", "SET a 1", "EXEC", "MULTI", "SET b 1", "NOSUCH c", "SET d 1", "EXEC", "SET e 1"];
        let mut stream = stream_with(&bytes_of(&lines));
        stream.read(&routes()).unwrap();
        let keys: Vec<Vec<u8>> = stream.runnable_items().map(|item| stream.args(item)[1].to_vec()).collect();
        assert_eq!(keys, [b"a", b"c"]);
    }

    #[test]
    fn what_cannot_be_run_is_said_and_what_is_no_command_ends_it() {
        for line in ["NOSUCH a", "SET a", "SELECT 99"] {
            let mut stream = stream_with(&bytes_of(&[line]));
            stream.read(&routes()).unwrap();
            assert!(stream.runnable_items().any(|item| matches!(item.action, Action::Wrong(_))), "{line}");
        }
        for damaged in [&b"#TS:1\r\n"[..], b"PING\r\n", b"*1\r\n$-1\r\n", b"*1\r\n:1\r\n", b"*1\r\n$1\r\nabc"] {
            assert!(stream_with(damaged).read(&routes()).is_err(), "{}", damaged.escape_ascii());
        }
    }

    #[test]
    fn a_stream_that_goes_on_in_a_missing_database_must_select_another_first() {
        for (lines, is_readable) in [(["PING", "SET a 1"], false), (["SELECT 1", "SET a 1"], true)] {
            let mut stream = Stream::new(16);
            stream.receive(&bytes_of(&lines));
            assert_eq!(stream.read(&routes()).is_ok(), is_readable, "{lines:?}");
        }
    }
}
