//! The commands that a client has queued since MULTI. `transactions` plans and runs them.

use super::error::CommandError;
use super::fieldsets::Fieldsets;
use super::spec::{Flags, Trait};
use super::table::CommandId;
use crate::base::number::parse_i64;
use crate::base::slot::Slot;
use crate::resp::{Args, ArgsBuf};

/// A new queue has room for so many requests.
const FIRST_CAPACITY: usize = 4;
/// A core keeps the buffers of so many requests, if each has at most so many bytes.
const SPARE_REQUESTS_MAX: usize = 16;
const SPARE_REQUEST_BYTES_MAX: usize = 1024;
/// A request with more arguments gets a buffer of its own.
const SPARE_ARGUMENTS_MAX: usize = 32;

/// A request that was queued.
#[derive(Clone)]
pub struct Queued {
    pub command: CommandId,
    /// The command's, but for a script that says something of itself (`Scripting::flags_of`).
    pub flags: Flags,
    pub slot: Option<Slot>,
    /// It may use keys of any slot.
    pub needs_all_keys: bool,
    pub args: ArgsBuf,
}

impl Queued {
    /// Drops the arguments of a request that has run. Small buffers stay for the next transaction.
    #[inline]
    pub fn release_arguments(&mut self) {
        self.args.clear(SPARE_REQUEST_BYTES_MAX);
    }

    /// The database that this selects, if it is a SELECT of one of so many.
    #[inline]
    pub fn selected_db(&self, databases_count: u32) -> Option<u16> {
        if !self.command.spec().has(Trait::SelectsDatabase) {
            return None;
        }
        let db = parse_i64(&self.args.as_args()[1]).and_then(|db| u16::try_from(db).ok());
        db.filter(|db| u32::from(*db) < databases_count)
    }
}

/// What a client has queued since MULTI.
#[derive(Clone, Default)]
pub struct Transaction {
    pub queue: Vec<Queued>,
    /// The size of all queued requests. `client-query-buffer-limit` bounds it.
    pub requests_bytes: usize,
    /// The size of those that may add data.
    pub stored_bytes: usize,
    /// The size of the largest one. As outside of a transaction, `maxmemory-work` does not limit that.
    pub largest_bytes: usize,
    /// A request was refused: EXEC will be, too.
    pub failed: bool,
    /// It has failed for `maxmemory-work`, and its queue has been freed.
    pub is_over_budget: bool,
    /// Whether it may run depends on which keys are here (set by `plan`).
    pub is_slot_open: bool,
    /// The database of the next command, if SELECT has been queued.
    pub selected_db: Option<u16>,
    /// The fieldsets for the next command, if HIMPORT has been queued.
    pub fieldsets: Option<Fieldsets>,
    /// The strongest objection of any core, at the barrier.
    pub objection: Option<Objection>,
}

impl Transaction {
    /// What replaces a transaction for which `maxmemory-work` has no room.
    #[cold]
    pub fn over_budget() -> Box<Transaction> {
        Box::new(Transaction { failed: true, is_over_budget: true, ..Transaction::default() })
    }

    /// Queues a request, on a node with this many databases.
    #[inline]
    pub fn add(&mut self, queued: Queued, spare: &mut SpareQueues, databases_count: u32) {
        if let Some(db) = queued.selected_db(databases_count) {
            self.selected_db = Some(db);
        }
        let bytes = queued.args.as_args().total_bytes();
        self.requests_bytes += bytes;
        self.stored_bytes += if queued.flags.has(Flags::DENYOOM) { bytes } else { 0 };
        self.largest_bytes = self.largest_bytes.max(bytes);
        if self.queue.capacity() == 0 {
            self.queue = spare.queue.take().unwrap_or_else(|| Vec::with_capacity(FIRST_CAPACITY));
        }
        self.queue.push(queued);
    }

    /// Bytes that the queue takes.
    pub fn memory_bytes(&self) -> usize {
        self.requests_bytes + self.queue.capacity() * size_of::<Queued>()
    }

    /// Whether EXEC is refused while the node lacks memory: when any of its commands would be.
    pub fn needs_memory(&self) -> bool {
        self.queue.iter().any(|queued| queued.flags.has(Flags::DENYOOM))
    }
}

impl Transaction {
    /// Keeps an objection, unless there is a stronger one.
    pub fn object(&mut self, objection: Objection) {
        match (&self.objection, &objection) {
            (Some(Objection::KeysLocked), _) | (Some(_), Objection::WatchedKeyChanged) => {}
            _ => self.objection = Some(objection),
        }
    }
}

/// The memory of transactions that have run on a core, so that the next ones need not allocate.
#[derive(Default)]
pub struct SpareQueues {
    queue: Option<Vec<Queued>>,
    requests: Vec<ArgsBuf>,
}

impl SpareQueues {
    /// Copies a request, into a buffer that is kept if there is one.
    #[inline]
    pub fn copy(&mut self, args: &Args<'_>) -> ArgsBuf {
        // Such a copy includes the bytes between the arguments.
        let is_short = args.len() <= SPARE_ARGUMENTS_MAX && args.shared_buffers().is_empty();
        let Some(mut copy) = self.requests.pop_if(|_| is_short) else { return ArgsBuf::from(args) };
        copy.push_all(args);
        copy
    }

    /// Takes what is worth keeping of a queue that has run.
    #[inline]
    pub fn keep(&mut self, mut queue: Vec<Queued>) {
        while self.requests.len() < SPARE_REQUESTS_MAX
            && let Some(Queued { mut args, .. }) = queue.pop()
        {
            args.clear(SPARE_REQUEST_BYTES_MAX);
            self.requests.push(args);
        }
        // The capacity of a queue counts for its client's memory, so it must not depend on earlier transactions.
        if queue.is_empty() && queue.capacity() == FIRST_CAPACITY {
            self.queue = Some(queue);
        }
    }
}

/// Why a core does not let a transaction run at the barrier. Later variants are stronger.
#[derive(Clone)]
pub enum Objection {
    /// EXEC replies nil.
    WatchedKeyChanged,
    /// EXEC replies with this error.
    Refused(CommandError),
    /// MIGRATE or RESTORE has locked keys that the transaction writes. It must try again later.
    KeysLocked,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_that_is_used_again_has_only_the_new_request() {
        let mut spare = SpareQueues::default();
        let long = "x".repeat(2 * SPARE_REQUEST_BYTES_MAX);
        for words in [&["hset", "key", "field", "value"][..], &["get", ""], &["set", "key", &long], &["incr", "key"]] {
            let request: ArgsBuf = words.iter().collect();
            let mut copy = spare.copy(&request.as_args());
            assert!(copy.as_args().iter().eq(words.iter().map(|word| word.as_bytes())));
            copy.clear(SPARE_REQUEST_BYTES_MAX);
            spare.requests.push(copy);
        }
    }
}
