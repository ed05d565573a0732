//! Lets the other cores parse the primary's stream, so that core 0 only hands its bytes on.
//!
//! While the stream comes faster than core 0 takes it, core 0 cuts it into blocks at any byte, and gives each block to another
//! core. That core guesses where the first command begins, and sorts the writes from there on by their owners: an [`Index`].
//! Core 0 then parses only what lies before and behind. If its own parser ends where the index begins, the guess was right.
//!
//! ```text
//! block   | rest of a command | SET a   SET b   MULTI .. EXEC   SET c | PUBLISH ..  beginning of a command |
//!           core 0              the index                               core 0
//! ```
//!
//! An index is only a hint: core 0 parses a block itself if it has none, or a wrong one. The bytes on the wire are those of
//! Redis, so this works with every primary.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::BytesMut;

use super::lists::{List, Lists};
use crate::base::core_id::CoreId;
use crate::engine::arguments::is_word;
use crate::engine::primary_stream::{Action, Item, Stream};
use crate::engine::replay::{Destination, Routes};
use crate::persistence::aof::format::{CommandReader, Step};
use crate::replication::chunks::ChunkBuffer;
use crate::replication::log::Block;
use crate::runtime::process::allocator::{counted, counted_list};

/// With fewer cores that have slots, parsing is not what limits a replica.
pub(super) const CORES_MIN: usize = 4;
const BLOCK_BYTES: usize = 128 << 10;
/// A shorter block gets no index.
pub(super) const INDEXED_BYTES_MIN: usize = 32 << 10;
/// With so many queued blocks, core 0 stops receiving until half of them have left. To parse them itself would take the time
/// in which it could hand on what the other cores have finished.
const BLOCKS_MAX: usize = 32;
/// Core 0 waits so long for an index. The core that has the job may be running a slow command.
const PATIENCE_MS: u64 = 20;
/// After an index that has saved little, so many blocks get none.
const SKIPPED_BLOCKS_COUNT: usize = 32;
/// So many places are tried for the first command, and so many commands are searched for the end of a transaction.
const GUESSES_MAX: usize = 8;
const SEARCHED_COMMANDS_MAX: usize = 64;

/// A block on its way to the core that indexes it, and back. It counts as memory of core 0.
pub struct Job {
    number: u64,
    block: Block,
    /// The database that is probably selected.
    db: u16,
    index: Option<Index>,
}

/// A run of whole units in a block, each of which writes keys of one core.
pub(super) struct Index {
    pub range: Range<usize>,
    pub db: u16,
    /// The commands have their places from the beginning of the range.
    pub lists: Vec<List>,
}

impl Job {
    /// Makes the index, if the block has such a run near its beginning.
    pub(super) fn run(&mut self, routes: &Routes) {
        self.index = guess_beginning(&self.block).map(|begin| index(&self.block, begin, self.db, routes));
    }

    /// The memory of the index, which goes to core 0.
    pub(super) fn counted_bytes(&self) -> i64 {
        let of_list = |(_, commands): &List| counted(size_of_val(&commands[..]));
        self.index.as_ref().map_or(0, |index| counted_list(&index.lists) + index.lists.iter().map(of_list).sum::<i64>())
    }
}

/// A place that looks like the beginning of a unit. It may be within a value, or within a long transaction.
fn guess_beginning(block: &[u8]) -> Option<usize> {
    memchr::memmem::find_iter(block, b"\r\n*").take(GUESSES_MAX).find_map(|line_end| {
        let (begin, mut reader) = (line_end + 2, CommandReader::default());
        let mut at = begin;
        for _ in 0..SEARCHED_COMMANDS_MAX {
            let Step::Command { bytes } = reader.next(&block[at..]).ok()? else { break };
            match reader.args(&block[at..]).get(0)? {
                name if is_word(name, "EXEC") => return Some(at + bytes),
                name if is_word(name, "MULTI") => break,
                _ => at += bytes,
            }
            reader.pass();
        }
        Some(begin)
    })
}

fn index(block: &[u8], begin: usize, db: u16, routes: &Routes) -> Index {
    let (mut stream, mut lists) = (Stream::over(&block[begin..], db), Lists::default());
    let owner = |item: &Item| match item.action {
        Action::Data(Destination::Core { command, core, .. }) => Some((core, command)),
        _ => None,
    };
    while let Ok(group) = stream.read(routes)
        && stream.runnable_items().all(|item| owner(item).is_some())
        && !stream.spans_cores(routes)
    {
        for item in stream.runnable_items() {
            owner(item).into_iter().for_each(|(core, command)| lists.push(core, command, item));
            if item.ends_transaction {
                lists.end_transaction();
            }
        }
        stream.pass();
        if group.is_last {
            break;
        }
    }
    Index { range: begin..block.len() - stream.pending_bytes(), db, lists: lists.take() }
}

/// A block on core 0.
struct Queued {
    block: Block,
    /// Until when its index is awaited, in monotonic milliseconds.
    awaited_until_ms: Option<u64>,
    index: Option<Index>,
}

/// The bytes that core 0 has received, and has not parsed or handed on.
#[derive(Default)]
pub(super) struct Queue {
    blocks: VecDeque<Queued>,
    /// The number of the first block.
    first_number: u64,
    /// What follows the blocks, and whether more of it is likely to come at once.
    rest: ChunkBuffer,
    expects_more: bool,
    skipped_count: usize,
}

impl Queue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.rest.is_empty()
    }

    pub fn len_bytes(&self) -> usize {
        self.blocks.iter().map(|queued| queued.block.len()).sum::<usize>() + self.rest.len()
    }

    /// Whether core 0 must stop receiving.
    pub fn is_full(&self) -> bool {
        self.blocks.len() >= BLOCKS_MAX
    }

    /// Whether core 0 may receive again.
    pub fn has_room(&self) -> bool {
        self.blocks.len() <= BLOCKS_MAX / 2
    }

    /// Whether [`Queue::pop`] will have something, in this turn or the next, without any further event.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.blocks.front().map_or(!self.rest.is_empty(), |first| first.awaited_until_ms.is_none())
    }

    /// Takes the beginning of `chunk`, and removes that from it. If that fills a block, does as [`Queue::cut_block`].
    pub fn push(&mut self, chunk: &mut &[u8], db: u16, cores_count: usize, now_ms: u64) -> Option<(CoreId, Job)> {
        let room_bytes = Some(self.rest.room_bytes()).filter(|bytes| *bytes > 0).unwrap_or(BLOCK_BYTES);
        let missing_bytes = room_bytes.min(BLOCK_BYTES.saturating_sub(self.rest.len()));
        let (now, later) = chunk.split_at(chunk.len().min(missing_bytes));
        self.rest.extend(now);
        *chunk = later;
        (now.len() == missing_bytes).then(|| self.cut_block(db, cores_count, now_ms))?
    }

    /// See [`ChunkBuffer::lend_room`].
    pub fn lend_room(&mut self, wanted_bytes: usize) -> BytesMut {
        self.rest.lend_room(wanted_bytes)
    }

    /// Appends the bytes that were received into the lent room.
    pub fn return_room(&mut self, room: BytesMut) {
        self.rest.return_room(room);
    }

    /// Whether enough bytes for an index follow the blocks.
    pub fn can_cut_block(&self) -> bool {
        self.rest.len() >= INDEXED_BYTES_MIN
    }

    /// Makes a block of the next bytes. If it is worth an index, returns its job, and which of the first `cores_count` cores
    /// should do it.
    pub fn cut_block(&mut self, db: u16, cores_count: usize, now_ms: u64) -> Option<(CoreId, Job)> {
        let takes_all = self.rest.len() < BLOCK_BYTES + INDEXED_BYTES_MIN;
        let block = self.rest.split_block(if takes_all { self.rest.len() } else { BLOCK_BYTES });
        let number = self.first_number + self.blocks.len() as u64;
        self.skipped_count = self.skipped_count.saturating_sub(1);
        let is_awaited = self.skipped_count == 0 && cores_count > 1 && block.len() >= INDEXED_BYTES_MIN;
        self.blocks.push_back(Queued {
            block: block.clone(),
            awaited_until_ms: is_awaited.then_some(now_ms + PATIENCE_MS),
            index: None,
        });
        is_awaited
            .then(|| (CoreId::new(1 + number as usize % (cores_count - 1)), Job { number, block, db, index: None }))
    }

    /// Says whether more bytes are likely to come at once. An incomplete block waits for them.
    pub fn expect_more(&mut self, is_expected: bool) {
        self.expects_more = is_expected;
    }

    /// Takes a job back. Its block may have left.
    pub fn finish(&mut self, Job { number, index, .. }: Job) {
        let place = number.checked_sub(self.first_number).and_then(|place| usize::try_from(place).ok());
        if let Some(queued) =
            place.and_then(|place| self.blocks.get_mut(place)).filter(|queued| queued.awaited_until_ms.is_some())
        {
            if index.as_ref().is_none_or(|index| index.range.len() < queued.block.len() / 2) {
                self.skipped_count = SKIPPED_BLOCKS_COUNT;
            }
            (queued.awaited_until_ms, queued.index) = (None, index);
        }
    }

    /// Stops waiting for the indexes that are overdue.
    pub fn give_up_overdue(&mut self, now_ms: u64) {
        self.blocks.iter_mut().for_each(|queued| _ = queued.awaited_until_ms.take_if(|until_ms| *until_ms <= now_ms));
    }

    /// Drops all bytes, and their memory.
    pub fn clear(&mut self) {
        *self = Queue { first_number: self.first_number + self.blocks.len() as u64, ..Queue::default() };
    }

    /// Drops all indexes, because slots have other owners now.
    pub fn forget_indexes(&mut self) {
        self.blocks.iter_mut().for_each(|queued| (queued.awaited_until_ms, queued.index) = (None, None));
    }

    /// Removes the next bytes. With `may_wait`, not while their index or more bytes are expected.
    pub fn pop(&mut self, may_wait: bool) -> Option<(Block, Option<Index>)> {
        let Some(first) = self.blocks.front() else {
            let is_due = !(self.rest.is_empty() || may_wait && self.expects_more);
            return is_due.then(|| (self.rest.split_block(self.rest.len()), None));
        };
        if may_wait && first.awaited_until_ms.is_some() {
            return None;
        }
        self.first_number += 1;
        self.blocks.pop_front().map(|Queued { block, index, .. }| (block, index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::slot::key_slot;
    use crate::cluster::view::SlotOwners;
    use crate::commands::ROWS;
    use crate::resp::write_request;

    fn encoded(lines: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in lines.split(';') {
            write_request(&mut bytes, line.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter());
        }
        bytes
    }

    fn routes() -> Routes {
        ROWS.build_table_once();
        Routes { owners: SlotOwners::striped(4), in_cluster: false, databases: 16 }
    }

    #[test]
    fn the_guess_is_a_boundary_of_units_wherever_the_stream_is_cut() {
        let units = ["SET a 1", "MULTI;INCR b;INCR b;EXEC", "SET c *", "DEL d"].map(encoded);
        let stream = units.concat().repeat(3);
        let ends = units.iter().cycle().scan(0, |end, unit| Some(std::mem::replace(end, *end + unit.len())));
        let boundaries: Vec<usize> = ends.take(13).collect();
        for cut in 0..stream.len() / 3 {
            assert!(boundaries.contains(&(cut + guess_beginning(&stream[cut..]).unwrap())), "{cut}");
        }
    }

    #[test]
    fn an_index_has_whole_writes_by_their_owners() {
        let (routes, whole) = (routes(), encoded("SET a 1;MULTI;INCR b;INCR b;EXEC;PING"));
        let found = index(&[&whole[..], &encoded("MULTI;INCR a")].concat(), 0, 3, &routes);
        assert_eq!(found.range, 0..whole.len());
        let [a, b] = [b"a", b"b"].map(|key| routes.owners.owner(key_slot(key)));
        let counts: Vec<_> = found.lists.iter().map(|(core, commands)| (*core, commands.len())).collect();
        assert_eq!(counts, if a == b { vec![(a, 3)] } else { vec![(a, 1), (b, 2)] });
    }

    #[test]
    fn an_index_ends_before_what_core_0_must_see() {
        for other in ["SELECT 1", "PUBLISH a b", "FLUSHALL", "REPLCONF GETACK *", "MSET a 1 b 2 c 3 d 4", "NOSUCH a"] {
            let writes = encoded("SET a 1").repeat(1000);
            let found = index(&[&writes[..], &encoded(other), &writes].concat(), 0, 0, &routes());
            assert!((1..=writes.len()).contains(&found.range.end), "{other}");
        }
    }

    #[test]
    fn the_queue_gives_all_bytes_in_order_and_waits_briefly_for_indexes() {
        let bytes: Vec<u8> = (0..(BLOCKS_MAX + 2) * BLOCK_BYTES + 7).map(|at| (at % 251) as u8).collect();
        let (mut queue, mut rest, mut jobs) = (Queue::default(), &bytes[..], Vec::new());
        while !rest.is_empty() {
            jobs.extend(queue.push(&mut rest, 0, 4, 0));
        }
        let mut popped = Vec::new();
        let mut pop = |queue: &mut Queue, may_wait| {
            std::iter::from_fn(|| queue.pop(may_wait)).inspect(|(block, _)| popped.extend_from_slice(block)).count()
        };
        assert_eq!((pop(&mut queue, true), queue.is_full()), (0, true));
        jobs.drain(..3).for_each(|(_, job)| queue.finish(job));
        assert_eq!((pop(&mut queue, true), queue.is_full(), queue.has_room()), (3, false, false));
        queue.give_up_overdue(PATIENCE_MS - 1);
        assert_eq!(pop(&mut queue, true), 0);
        queue.give_up_overdue(PATIENCE_MS);
        assert_eq!(pop(&mut queue, true), BLOCKS_MAX);
        assert!(queue.is_empty() && popped == bytes);
    }
}
