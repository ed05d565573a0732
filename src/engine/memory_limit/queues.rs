//! What huge writes and transactions need of memory, and which ones are refused. Small ones never are.
//!
//! With a budget, the queue of a transaction must fit into it, and all queues together into the limit for work that cannot fail.
//! A queue is freed only when it is complete, so the one that finds no room fails.
//!
//! A huge write first waits in the line for the room for its copies. It is then refused if the container lacks that room.

use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::engine::call::Call;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::keys;
use crate::engine::memory::{HUGE_BYTES, LARGE_WORK_BYTES, Sum, Use, WorkBudget, size};
use crate::engine::rules::Asked;
use crate::engine::spec::{CommandSpec, Flags, Group, Trait};
use crate::engine::table::table;
use crate::keyspace::{Key, stored_bytes};
use crate::resp::{Args, LARGE_BYTES_MIN};

/// A request without large arguments needs more than so many to be huge.
const MANY_ARGUMENTS_COUNT: usize = HUGE_BYTES / LARGE_BYTES_MIN;
/// A guess of what a script will write is at most this fraction of the container.
const GUESS_DIVISOR: usize = 8;

/// A client's part in the sum of all queues. One request may have any size, and must not take all room from the others.
pub fn queued_bytes(work: &WorkBudget, client: &Client) -> usize {
    let large = client.transaction.as_ref().filter(|own| own.memory_bytes() >= LARGE_WORK_BYTES);
    large.map_or(0, |own| own.memory_bytes() - own.largest_bytes.saturating_sub(work.limit_bytes(Use::All) / 2))
}

/// Whether a client has a transaction that may not queue this request.
#[inline]
pub fn is_queue_full(core: &Core, client: &Client, args: &Args<'_>) -> bool {
    let work = &core.memory.work;
    // The source of a migration has run its transaction already.
    let is_limited = || work.is_on() && client.migration.is_none();
    let Some(own) = client.transaction.as_ref().filter(|_| is_limited()) else { return false };
    if own.failed || own.memory_bytes() + args.total_bytes() < LARGE_WORK_BYTES {
        return own.is_over_budget;
    }
    let own_bytes = own.memory_bytes() - own.largest_bytes;
    let all_bytes = || own_bytes + size(core.memory.ledger().sum(Sum::Queued) - client.charge.queued_bytes);
    work.has_own_budget() && (own_bytes > work.limit_bytes(Use::All) || all_bytes() > work.limit_bytes(Use::Unfailing))
        || own_bytes > HUGE_BYTES && core.memory.cannot_afford(0)
}

/// Whether a request has at least [`HUGE_BYTES`].
#[inline]
pub fn is_huge(args: &Args<'_>) -> bool {
    may_be_huge(args) && args.total_bytes() >= HUGE_BYTES
}

/// Whether a request outside of a transaction may have [`copies_bytes`].
#[inline]
pub fn may_be_huge(args: &Args<'_>) -> bool {
    args.len() > MANY_ARGUMENTS_COUNT || !args.shared_buffers().is_empty()
}

/// How often the size of a large write is needed again for files and other nodes. A snapshot encodes the values that it replaces.
pub fn recorded_copies_count(core: &Core) -> usize {
    core.log.journal.copies_count() + usize::from(core.keyspace.is_in_snapshot())
}

/// What a huge write allocates when it runs.
#[derive(Clone, Copy)]
struct Copies {
    /// For files, other nodes and another core.
    buffers_bytes: usize,
    /// For its keys, which may take over the memory of the values that they replace.
    kept_bytes: usize,
    /// What it may need beside these. No write is refused for a guess.
    guessed_bytes: usize,
}

impl Copies {
    /// `None` if the request stores little.
    fn of(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Copies> {
        if spec.runs_script() {
            return Copies::of_script(core, spec, args);
        }
        // The journal shares the large arguments, and so do strings and lists.
        let recorded_bytes: usize = args.iter().map(<[u8]>::len).filter(|bytes| *bytes < LARGE_BYTES_MIN).sum();
        let keeps_arguments = matches!(spec.group, Group::String | Group::List);
        let kept_bytes = if keeps_arguments { recorded_bytes } else { args.total_bytes() };
        let may_leave_core = core.view.are_slots_spread() || core.view.id != CoreId::FIRST;
        let is_copied_to_core = may_leave_core && args.shared_buffers().is_empty();
        let buffers_bytes = recorded_bytes * (recorded_copies_count(core) + usize::from(is_copied_to_core));
        let is_huge = spec.flags.has(Flags::DENYOOM) && kept_bytes >= HUGE_BYTES;
        is_huge.then_some(Copies { buffers_bytes, kept_bytes, guessed_bytes: 0 })
    }

    /// A script with many keys may store its arguments, or one of them in each key.
    fn of_script(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Option<Copies> {
        const KEYS_COUNT_INDEX: usize = 2;
        let keys_count = args.get(KEYS_COUNT_INDEX).and_then(parse_i64).map_or(0, size).min(args.len());
        let values = || args.iter().skip(KEYS_COUNT_INDEX + 1 + keys_count).map(<[u8]>::len);
        let has_value_for_each = values().count() >= keys_count;
        let stored_bytes = if has_value_for_each { values().sum() } else { keys_count * values().max().unwrap_or(0) };
        let guessed_bytes =
            (stored_bytes * (1 + recorded_copies_count(core))).min(core.memory.system_bytes as usize / GUESS_DIVISOR);
        let is_huge = !spec.flags.has(Flags::READONLY) && stored_bytes >= HUGE_BYTES;
        is_huge.then_some(Copies { buffers_bytes: 0, kept_bytes: 0, guessed_bytes })
    }

    /// Those of a client's request. A transaction frees its arguments as it stores them, so only files and other nodes copy them.
    /// But the pages of its queue return later than those copies are made.
    fn of_request(core: &Core, client: &Client, spec: &CommandSpec, args: &Args<'_>) -> Option<Copies> {
        match &client.transaction {
            _ if !core.memory.work.is_on() || client.is_node() => None,
            None => Copies::of(core, spec, args),
            Some(own) => (spec.has(Trait::RunsTransaction) && own.stored_bytes >= HUGE_BYTES).then(|| Copies {
                buffers_bytes: own.stored_bytes * recorded_copies_count(core),
                kept_bytes: 0,
                guessed_bytes: own.stored_bytes / 4 * 3,
            }),
        }
    }

    /// Whether the container cannot hold them.
    #[cold]
    fn are_too_large(self, core: &Core, db: u16, asked: Asked<'_>) -> bool {
        let reused_bytes = if self.kept_bytes > 0 { reusable_bytes(core, db, asked) } else { 0 };
        let bytes = self.buffers_bytes + self.kept_bytes.saturating_sub(reused_bytes);
        bytes > 0 && core.memory.cannot_afford(bytes)
    }
}

/// Whether a client's request may be a huge write, or the EXEC of a huge transaction.
#[inline]
fn may_copy_much(client: &Client, args: &Args<'_>) -> bool {
    client.transaction.as_ref().map_or_else(|| may_be_huge(args), |own| own.stored_bytes >= HUGE_BYTES)
}

/// What a client's request must reserve before it runs. `None` unless it is a huge write, or the EXEC of a huge transaction.
#[inline]
pub fn copies_bytes(core: &Core, client: &Client, args: &Args<'_>) -> Option<usize> {
    if !may_copy_much(client, args) {
        return None;
    }
    std::hint::cold_path();
    let spec = table().find(args.get(0)?)?.spec();
    let copies = Copies::of_request(core, client, spec, args).filter(|_| !spec.flags.has(Flags::BLOCKING))?;
    Some(copies.buffers_bytes + copies.kept_bytes + copies.guessed_bytes)
}

/// Whether the container has no room for the copies of a huge write or transaction. The kernel would kill the node.
#[inline]
pub(in crate::engine) fn is_write_too_large(core: &Core, client: &Client, asked: Asked<'_>) -> bool {
    may_copy_much(client, asked.args)
        && Copies::of_request(core, client, asked.spec, asked.args)
            .is_some_and(|copies| copies.are_too_large(core, client.db, asked))
}

/// Like [`is_write_too_large`], on a core with all keys, for the call of another core's client. Only this core can tell whether
/// the values replace others.
pub(in crate::engine) fn is_forwarded_write_too_large(core: &Core, call: &Call<'_>) -> bool {
    let asked = Asked { spec: call.command.spec(), args: &call.args, queue: &[] };
    is_huge(&call.args)
        && call.caller.client.core != core.view.id
        && !core.view.are_slots_spread()
        && core.memory.work.may_refuse(&call.caller)
        && Copies::of(core, asked.spec, asked.args).is_some_and(|it| it.are_too_large(core, call.caller.db, asked))
}

/// About how much memory the values of a write can take over from those that they replace, and from evicted ones.
fn reusable_bytes(core: &Core, db: u16, asked: Asked<'_>) -> usize {
    if core.view.are_slots_spread() {
        // Other cores have allocated most of that.
        return 0;
    }
    if core.view.id != CoreId::FIRST {
        // This core cannot see the keys, so core 0 decides.
        return usize::MAX;
    }
    let keys = keys::named(asked.spec, asked.args);
    let replaced_bytes: usize = keys.map(|key| stored_bytes(&core.keyspace, db.into(), Key::new(key))).sum();
    // A free block is of use only to a value of its size.
    replaced_bytes + core.memory.waste_bytes() / 2
}
