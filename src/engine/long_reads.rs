//! Reads of one large value that run in slices, between other requests.
//!
//! Most reads end within a first try in their handler. For the others it takes a copy that shares the value's parts (`base::sharing`), so the read sees the value as it was at its
//! place in the order. It holds no key or slot: writes, slot moves and loans go on. Only its own client waits.
//! The command's row has the flag `SLICED`, and its handler ends with `DataContext::read_in_slices`.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::rc::Rc;

use super::call::{Call, Caller};
use super::error::CommandError;
use super::memory::{CoreMemory, LARGE_WORK_BYTES};
use super::scheduler::TimeSlice;
use super::spec::CommandResult;
use super::stats::CoreStats;
use super::table::CommandId;
use crate::base::clock::{NanoClock, monotonic_us};
use crate::base::steps;
use crate::keyspace::{Collection, Object};
use crate::resp::{Args, ArgsBuf, Reply, ReplyBuffer};

/// How long a handler tries a read, before it pays for a copy and begins again.
const TRY_US: u64 = 2000;
/// So many small blocks of a copy are freed in one step.
const FREE_EFFORT_PER_STEP: usize = 2000;
const TIMED_OUT: CommandError = CommandError::text_static("ERR Timeout limit was reached");

/// The computation of a whole reply.
type Computation = Pin<Box<dyn Future<Output = Result<ReplyBuffer, CommandError>>>>;

/// A read that a handler has left.
pub struct LongRead {
    computation: Computation,
    /// The copy that the computation reads. It may be the last one, and too large to be freed at once.
    value: Rc<Object>,
    /// After so many milliseconds it fails. 0: never.
    timeout_ms: u64,
}

/// A read whose client waits.
struct Running {
    read: LongRead,
    /// Its ticket in the line for memory.
    number: u64,
    command: CommandId,
    caller: Caller,
    sequence: u32,
    begun_ns: u64,
    /// What its slices have allocated.
    memory_bytes: usize,
}

/// A read whose client must get its answer.
pub(super) struct EndedRead {
    pub command: CommandId,
    pub caller: Caller,
    pub sequence: u32,
    pub result: Result<ReplyBuffer, CommandError>,
}

/// The reads of one core. They take turns.
pub struct LongReads {
    running: VecDeque<Running>,
    /// The copies of reads that have ended.
    garbage: Vec<Object>,
}

impl LongRead {
    /// `value` must be a `T`. The result has the version and the limits of `reply`.
    pub(super) fn new<T: Collection + 'static>(
        value: Object,
        args: &Args<'_>,
        reply: &Reply<'_>,
        timeout_ms: u64,
        read: impl AsyncFnOnce(&T, &Args<'_>, &mut Reply<'_>) -> CommandResult + 'static,
    ) -> LongRead {
        let (value, args) = (Rc::new(value), ArgsBuf::from(args));
        let own = value.clone();
        let resp = reply.version();
        let mut buffer = reply.new_buffer();
        let computation = Box::pin(async move {
            let value = T::of(&own).expect("the copy has the type of the value");
            read(value, &args.as_args(), &mut Reply::new(&mut buffer, resp)).await?;
            Ok(buffer)
        });
        LongRead { computation, value, timeout_ms }
    }
}

/// Runs a read, unless it takes too long for a handler, or so much memory that it may have to wait its turn.
pub(super) fn try_at_once(memory: &CoreMemory, read: impl Future<Output = CommandResult>) -> Option<CommandResult> {
    let (mut read, end_us) = (pin!(read), monotonic_us() + TRY_US);
    let end_bytes = memory.work_bytes().saturating_add_unsigned(memory.work.step_bytes(LARGE_WORK_BYTES));
    loop {
        let result = steps::resume(read.as_mut());
        if result.is_some() || monotonic_us() >= end_us || memory.work_bytes() >= end_bytes {
            return result;
        }
    }
}

impl Running {
    fn is_overdue(&self, now_ns: u64) -> bool {
        (1..=now_ns.saturating_sub(self.begun_ns) / 1_000_000).contains(&self.read.timeout_ms)
    }
}

impl LongReads {
    pub(super) fn new() -> LongReads {
        LongReads { running: VecDeque::default(), garbage: Vec::default() }
    }

    /// Whether a slice has anything to do.
    #[inline(always)]
    pub fn has_work(&self, memory: &CoreMemory, nanos: &NanoClock) -> bool {
        self.has_reads() && self.has_next(memory, nanos) || !self.garbage.is_empty()
    }

    #[inline(never)]
    fn has_next(&self, memory: &CoreMemory, nanos: &NanoClock) -> bool {
        self.next(memory, nanos.now_ns()).is_some()
    }

    /// Whether any read runs, or waits for memory.
    #[inline]
    pub fn has_reads(&self) -> bool {
        !self.running.is_empty()
    }

    /// About what the running reads have allocated.
    pub fn memory_bytes(&self) -> usize {
        self.running.iter().map(|running| running.memory_bytes).sum()
    }

    /// The place of the first read that is overdue, or need not wait for memory.
    #[inline(never)]
    fn next(&self, memory: &CoreMemory, now_ns: u64) -> Option<usize> {
        self.running
            .iter()
            .position(|running| running.is_overdue(now_ns) || memory.may_job_grow(running.number, running.memory_bytes))
    }

    /// The number of the oldest read that must wait for its turn while memory is short, or 0.
    #[inline]
    pub(super) fn oldest_large_number(&self) -> u64 {
        let large = self.running.iter().filter(|running| running.memory_bytes >= LARGE_WORK_BYTES);
        large.map(|running| running.number).min().unwrap_or(0)
    }

    /// Takes the read that the handler of this call has left.
    pub(super) fn admit(&mut self, read: LongRead, number: u64, call: &Call<'_>, sequence: u32, begun_ns: u64) {
        self.running.push_back(Running {
            read,
            number,
            command: call.command,
            caller: call.caller,
            sequence,
            begun_ns,
            memory_bytes: 0,
        });
    }

    /// Ends the read of a client that has gone.
    pub(super) fn forget(&mut self, client_id: u64) {
        let position = self.running.iter().position(|running| running.caller.client.id == client_id);
        if let Some(running) = position.and_then(|position| self.running.remove(position)) {
            self.discard(running.read);
        }
    }

    fn discard(&mut self, read: LongRead) {
        drop(read.computation);
        self.garbage.extend(Rc::into_inner(read.value));
    }

    /// Runs the next read for one slice. Returns it if it has ended.
    pub(super) fn run_slice(
        &mut self,
        nanos: &NanoClock,
        memory: &CoreMemory,
        stats: &mut CoreStats,
    ) -> Option<EndedRead> {
        let slice_begun_ns = nanos.now_ns();
        let slice = TimeSlice::of_requests(slice_begun_ns, stats.turn_ns());
        // No read ends while a copy waits, so copies cannot pile up.
        while !self.garbage.is_empty() {
            self.garbage.pop_if(|value| value.dismantle(&mut { FREE_EFFORT_PER_STEP }));
            if !slice.lasts(nanos) {
                return None;
            }
        }
        let place = self.next(memory, slice_begun_ns);
        let mut running = self.running.remove(place?)?;
        let before_bytes = memory.work_bytes();
        let end_bytes = before_bytes.saturating_add_unsigned(memory.work.step_bytes(running.memory_bytes));
        let (result, now_ns) = loop {
            if running.is_overdue(slice_begun_ns) {
                break (None, slice_begun_ns);
            }
            let (result, now_ns) = (steps::resume(running.read.computation.as_mut()), nanos.now_ns());
            let has_grown = memory.work_bytes() >= end_bytes;
            if result.is_some() || has_grown || now_ns >= slice.end_ns() {
                break (result, now_ns);
            }
        };
        running.memory_bytes = running.memory_bytes.saturating_add_signed(memory.work_bytes() - before_bytes);
        stats.add_time(running.command, now_ns.saturating_sub(slice_begun_ns));
        let is_overdue = running.is_overdue(now_ns);
        let failure = || memory.work.check_job(running.memory_bytes).err().or(is_overdue.then_some(TIMED_OUT));
        let Some(result) = result.or_else(|| failure().map(Err)) else {
            self.running.push_back(running);
            return None;
        };
        self.discard(running.read);
        Some(EndedRead { command: running.command, caller: running.caller, sequence: running.sequence, result })
    }
}
