//! Requests and replies as they cross between cores: laid out in a few shared buffers, one batch per destination
//! and turn, so that a request costs a copy of its bytes and no allocation.

use std::ops::Range;

use bytes::Bytes;

use crate::base::assertions::test_assert;
use crate::base::client_ref::ClientRef;
use crate::base::slot::Slot;
use crate::base::timestamp::PartOf;
use crate::base::vectors::prefetch_beginning;
use crate::engine::call::{Call, Caller};
use crate::engine::keys::likely_key;
use crate::engine::table::CommandId;
use crate::keyspace::Key;
use crate::resp::{Args, ReplyBuffer, Span};
use crate::runtime::process::allocator::{counted, counted_list};

/// Where a reply belongs: a client and the place of the request among its requests.
#[derive(Clone, Copy, Debug)]
pub struct ReplyTarget {
    pub client: ClientRef,
    pub sequence: u32,
}

/// How a request has come into its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It has taken the gate's fast path.
    FastPath,
    Gate,
    Split(PartOf),
}

/// Where a request of a batch stands.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// The sequence number of its reply.
    pub sequence: u32,
    /// Its place in all that its core has sent in one turn (`order`). The parts of a split request have the same.
    pub place: u32,
    /// Which of these parts it is, from 0. Otherwise 0.
    pub step: u32,
    pub admission: Admission,
}

/// Requests that follow each other in one batch, and that are known to have the same caller. It is the place of the first one.
#[derive(Clone, Copy, Debug)]
pub struct Series(pub(super) u32);

struct RequestHead {
    command: CommandId,
    slot: Option<Slot>,
    position: Position,
    /// The place of its caller in `RequestBatch::callers`.
    caller: u32,
    spans_end: u32,
    large_end: u32,
}

/// Small arguments that one batch gathers before the next begins.
const DATA_BYTES_MAX: usize = 1 << 30;
/// A batch that is cleared keeps buffers of up to this size.
const KEPT_BYTES: usize = 64 * 1024;

/// Requests of one core's clients that another core runs.
#[derive(Default)]
pub struct RequestBatch {
    heads: Vec<RequestHead>,
    /// One for each series of requests with the same caller. Every cache line that crosses to another core costs time.
    callers: Vec<Caller>,
    spans: Vec<Span>,
    data: Vec<u8>,
    large: Vec<Bytes>,
}

impl RequestBatch {
    /// Appends a request: small arguments are copied, large ones shared. Returns about how many bytes it takes.
    #[inline(always)]
    pub fn push(&mut self, call: &Call<'_>, position: Position, series: Series) -> usize {
        let before = (self.data.len(), self.large.len());
        call.args.copy_at_once(&mut self.data, &mut self.spans, &mut self.large);
        self.push_head(call, position, series, before)
    }

    /// Like [`RequestBatch::push`] for a part of a split request, with only the command's name and these of its arguments.
    #[inline]
    pub fn push_part(&mut self, call: &Call<'_>, arguments: Range<usize>, position: Position) -> usize {
        let before = (self.data.len(), self.large.len());
        // A name is never among the large arguments, so these count from the same place.
        call.args.range(0..1).copy_at_once(&mut self.data, &mut self.spans, &mut self.large);
        call.args.range(arguments).copy_at_once(&mut self.data, &mut self.spans, &mut self.large);
        self.push_head(call, position, Series(position.place), before)
    }

    /// Completes a request whose arguments were appended to `data` and `large` when these had the given lengths.
    #[inline(always)]
    fn push_head(
        &mut self,
        call: &Call<'_>,
        position: Position,
        series: Series,
        (data_before, large_before): (usize, usize),
    ) -> usize {
        if self.heads.last().is_none_or(|last| last.position.place < series.0) {
            self.note_caller(&call.caller);
        }
        test_assert!(self.callers.last() == Some(&call.caller), "a series has one caller");
        self.heads.push(RequestHead {
            command: call.command,
            slot: call.slot,
            position,
            caller: self.callers.len() as u32 - 1,
            spans_end: self.spans.len() as u32,
            large_end: self.large.len() as u32,
        });
        let bytes = size_of::<(RequestHead, Caller)>() + self.data.len() - data_before;
        if self.large.len() == large_before {
            return bytes;
        }
        bytes + self.large[large_before..].iter().map(Bytes::len).sum::<usize>()
    }

    #[inline(never)]
    fn note_caller(&mut self, caller: &Caller) {
        if self.callers.last().is_none_or(|last| last.client.id != caller.client.id || last != caller) {
            self.callers.push(*caller);
        }
    }

    pub fn len(&self) -> usize {
        self.heads.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Begins to load the first requests into the CPU's cache.
    pub fn prefetch(&self) {
        prefetch_beginning(&self.heads);
        prefetch_beginning(&self.callers);
        prefetch_beginning(&self.spans);
        prefetch_beginning(&self.data);
    }

    /// Whether it has had requests, and still has memory for more.
    pub fn has_buffers(&self) -> bool {
        self.heads.capacity() > 0
    }

    /// Removes all requests.
    pub fn clear(&mut self) {
        clear(&mut self.heads);
        clear(&mut self.callers);
        clear(&mut self.spans);
        clear(&mut self.data);
        round_capacity(&mut self.data);
        clear(&mut self.large);
    }

    /// The memory of the requests, as the allocator counts it.
    pub fn counted_bytes(&self) -> i64 {
        let large_bytes: i64 = self.large.iter().map(|bytes| counted(bytes.len())).sum();
        large_bytes
            + counted_list(&self.heads)
            + counted_list(&self.callers)
            + counted_list(&self.spans)
            + counted_list(&self.data)
            + counted_list(&self.large)
    }

    /// Whether one more request may be appended: places in the data are numbered with 32 bits, and a request is bounded by
    /// client-query-buffer-limit.
    #[inline]
    pub fn has_room(&self) -> bool {
        self.data.len() < DATA_BYTES_MAX
    }

    /// Returns what reads the requests from this index on.
    ///
    /// # Panics
    /// There is no such request.
    #[inline]
    pub fn reader(&self, first: usize) -> Reader<'_> {
        let RequestHead { command, slot, caller, .. } = self.heads[first];
        let call = Call { command, caller: self.callers[caller as usize], slot, args: Args::from_parts(&[], &[], &[]) };
        Reader { batch: self, caller, call }
    }

    /// Whether the request at this index is the last part of its request in this batch.
    pub fn ends_request(&self, index: usize) -> bool {
        self.heads.get(index + 1).is_none_or(|next| next.position.place != self.heads[index].position.place)
    }

    /// The likely keys of the requests at these places.
    #[inline(always)]
    pub fn keys(&self, places: Range<usize>) -> impl Iterator<Item = Key<'_>> {
        let mut begin = self.heads.get(places.start.wrapping_sub(1)).map_or(0, |head| head.spans_end as usize);
        // Among large arguments, the key would take longer to find than a prefetch saves.
        let heads = if self.large.is_empty() { &self.heads[places] } else { &[] };
        heads.iter().filter_map(
            #[inline(always)]
            move |head| {
                let spans =
                    &self.spans[std::mem::replace(&mut begin, head.spans_end as usize)..head.spans_end as usize];
                let bytes = likely_key(&Args::from_parts(&self.data, spans, &[]))?;
                Some(head.slot.map_or_else(|| Key::new(bytes), |slot| Key { bytes, slot }))
            },
        )
    }

    /// The database of the request at this place.
    #[inline]
    pub fn db(&self, place: usize) -> usize {
        usize::from(self.callers[self.heads[place].caller as usize].db)
    }

    #[inline(always)]
    fn args(&self, place: usize) -> Args<'_> {
        let ends = |head: &RequestHead| (head.spans_end as usize, head.large_end as usize);
        let (spans_begin, large_begin) = self.heads.get(place.wrapping_sub(1)).map_or((0, 0), ends);
        let (spans_end, large_end) = ends(&self.heads[place]);
        let large = if self.large.is_empty() { &[] } else { &self.large[large_begin..large_end] };
        Args::from_parts(&self.data, &self.spans[spans_begin..spans_end], large)
    }
}

/// Makes calls of the requests of a batch.
pub struct Reader<'a> {
    batch: &'a RequestBatch,
    /// The last call, and the place of its caller. That is costly to copy, and the next call mostly has the same.
    call: Call<'a>,
    caller: u32,
}

impl<'a> Reader<'a> {
    /// The request at this index.
    #[inline(always)]
    pub fn get(&mut self, index: usize) -> (&Call<'a>, Position) {
        let RequestHead { command, slot, position, caller, .. } = self.batch.heads[index];
        if self.caller != caller {
            self.caller = caller;
            self.call.caller = self.batch.callers[caller as usize];
        }
        self.call.command = command;
        self.call.slot = slot;
        self.call.args = self.batch.args(index);
        (&self.call, position)
    }
}

/// Whose reply this is, and how many bytes it has.
pub struct ReplyHead {
    pub client_index: u32,
    pub sequence: u32,
    pub client_id: u64,
    pub length: usize,
}

/// Replies to requests of another core's clients, one after the other in one buffer.
#[derive(Default)]
pub struct ReplyBatch {
    heads: Vec<ReplyHead>,
    buffer: ReplyBuffer,
}

impl ReplyBatch {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Begins to load the first replies into the CPU's cache.
    pub fn prefetch(&self) {
        prefetch_beginning(&self.heads);
        prefetch_beginning(self.buffer.as_slice().unwrap_or_default());
    }

    /// Whether it has had replies, and still has memory for more.
    pub fn has_buffers(&self) -> bool {
        self.heads.capacity() > 0
    }

    /// Removes all replies.
    pub fn clear(&mut self) {
        clear(&mut self.heads);
        self.buffer.clear();
        self.buffer.append(round_capacity);
    }

    /// The memory of the replies, as the allocator counts it.
    pub fn counted_bytes(&self) -> i64 {
        counted_list(&self.heads) + self.buffer.allocations().map(counted).sum::<i64>()
    }

    /// Lets `write` append one reply. Returns about how many bytes it takes.
    #[inline]
    pub fn push(&mut self, target: ReplyTarget, write: impl FnOnce(&mut ReplyBuffer)) -> usize {
        let before = self.buffer.len_bytes();
        write(&mut self.buffer);
        let length = self.buffer.len_bytes() - before;
        self.heads.push(ReplyHead {
            client_index: target.client.index,
            sequence: target.sequence,
            client_id: target.client.id,
            length,
        });
        size_of::<ReplyHead>() + length
    }

    /// Hands each series of replies for one client to `deliver`, which must take all their bytes out of the buffer.
    #[inline]
    pub fn drain(&mut self, mut deliver: impl FnMut(&[ReplyHead], &mut ReplyBuffer)) {
        for heads in self.heads.chunk_by(|one, next| one.client_id == next.client_id) {
            deliver(heads, &mut self.buffer);
        }
        assert!(self.buffer.is_empty(), "replies are taken whole");
    }
}

/// Empties a list, and frees it if it has grown large.
fn clear<T>(list: &mut Vec<T>) {
    list.clear();
    if list.capacity() * size_of::<T>() > KEPT_BYTES {
        *list = Vec::new();
    }
}

/// Gives an empty buffer a power of two as its capacity, which it keeps when it grows. Each other size would take a page of the
/// allocator on each core.
fn round_capacity(buffer: &mut Vec<u8>) {
    if buffer.capacity().count_ones() > 1 {
        *buffer = Vec::with_capacity(buffer.capacity().next_power_of_two());
    }
}
