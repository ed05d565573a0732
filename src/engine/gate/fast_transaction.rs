//! The fast path through the gate for MULTI, for the data commands that follow it, and for their EXEC.
//!
//! It holds under the same conditions as `fast_path`, and it also only accepts. A transaction may change between this
//! path and [`check`](super::check) at any request, because both keep it in the same [`Transaction`].

use super::{Verdict, enqueue, fast_path, judge};
use crate::base::assertions::test_assert;
use crate::base::slot::Slot;
use crate::engine::accounts::rights::Request;
use crate::engine::core::Core;
use crate::engine::memory_limit;
use crate::engine::span::{self, Span};
use crate::engine::spec::{CommandSpec, Flags, Keys, RunKind, Trait};
use crate::engine::table::{CommandId, table};
use crate::engine::transaction_queue::{Queued, Transaction};
use crate::keyspace::Key;
use crate::resp::Args;

/// What a request is that has been accepted.
pub enum Step {
    /// MULTI, which must run now.
    Begin(CommandId),
    /// A data command, which is in the queue now.
    Queued,
    /// EXEC of data commands whose keys are all on the core of this slot. The client watches nothing.
    Run(CommandId, Slot),
}

/// Lets the transactions of one client through. It is valid until anything else runs on this core, effects included.
#[derive(Clone, Copy)]
pub struct FastTransaction {
    index: u32,
    /// Commands with one of these flags are left to the gate.
    left_out: Flags,
}

impl FastTransaction {
    /// The fast path for the client at `index`, if it and the node are ordinary. Without `may_write`, only reads pass.
    #[inline]
    pub fn of(core: &Core, index: u32, may_write: bool) -> Option<FastTransaction> {
        let left_out = fast_path::left_out(core, &core.clients[index as usize], may_write)?;
        Some(FastTransaction { index, left_out: left_out.and(Flags::NO_MULTI).and(Flags::ADMIN) })
    }

    /// Returns `None` if the gate must judge the request. `known` is an argument of this request whose slot has been
    /// computed already.
    #[inline]
    pub fn admit(self, core: &mut Core, args: &Args<'_>, known: Option<Key<'_>>) -> Option<Step> {
        let command = table().find(args.get(0)?)?;
        let spec = command.spec();
        if !spec.arity.accepts(args.len()) || !has_rights(core, self.index, command, args) {
            return None;
        }
        let client = &core.clients[self.index as usize];
        let step = match &client.transaction {
            None => spec.has(Trait::BeginsTransaction).then_some(Step::Begin(command))?,
            Some(transaction) if transaction.failed => return None,
            Some(_) if self.is_data_command(spec) => return self.queue(core, command, args, known),
            Some(transaction) if spec.has(Trait::RunsTransaction) && client.watch_cores.is_empty() => {
                let slot = self.slot_of_keys(core, transaction)?;
                (!memory_limit::lacks_memory(core)).then_some(Step::Run(command, slot))?
            }
            Some(_) => return None,
        };
        test_assert!(self.gate_agrees(core, args), "the fast path took {command:?}");
        Some(step)
    }

    #[inline]
    fn is_data_command(self, spec: &CommandSpec) -> bool {
        matches!(spec.run, RunKind::OnKeys) && !spec.flags.has_any(self.left_out)
    }

    /// Queues a data command whose keys have one slot, unless a limit is near.
    #[inline]
    fn queue(self, core: &mut Core, command: CommandId, args: &Args<'_>, known: Option<Key<'_>>) -> Option<Step> {
        let spec = command.spec();
        let span = match (spec.keys, known) {
            (Keys::At(at, _), Some(key)) if std::ptr::eq(key.bytes, args.get(at)?) => Span::Slot(key.slot),
            _ => span::of_arguments(spec, args),
        };
        let Span::Slot(slot) = span else { return None };
        let client = &core.clients[self.index as usize];
        let queued_bytes = client.transaction.as_ref()?.requests_bytes + args.total_bytes();
        if !is_served(core, slot)
            || queued_bytes as u64 > core.view.config.client_query_buffer_limit
            || memory_limit::is_queue_full(core, client, args)
            || memory_limit::lacks_memory(core)
        {
            return None;
        }
        test_assert!(self.gate_agrees(core, args), "the fast path took {command:?}");
        test_assert!(!span::restores_series(core, spec, args), "RESTORE is left to the gate");
        enqueue(core, self.index, command, args, Some(slot), false);
        Some(Step::Queued)
    }

    /// The slot of the first key, if a transaction has only data commands that may run now, and on one core.
    #[inline]
    fn slot_of_keys(self, core: &Core, transaction: &Transaction) -> Option<Slot> {
        let slot = transaction.queue.first()?.slot?;
        let may_differ = !core.view.cluster.enabled && !core.view.are_slots_spread();
        let may_run = |queued: &Queued| {
            self.is_data_command(queued.command.spec())
                && !queued.needs_all_keys
                && queued.slot.is_some_and(|own| own == slot || may_differ)
        };
        let is_plain = transaction.objection.is_none() && transaction.stored_bytes < memory_limit::HUGE_WRITE_BYTES;
        (is_served(core, slot) && is_plain && transaction.queue.iter().all(may_run)).then_some(slot)
    }

    /// Whether the whole gate accepts the request too. With `maxmemory`, other cores can change its answer at any time.
    fn gate_agrees(self, core: &mut Core, args: &Args<'_>) -> bool {
        core.view.config.maxmemory.bytes != 0
            || matches!(judge(core, self.index, args), Verdict::Run { is_slot_open: false, .. })
    }
}

/// Whether the user of the client at `index` may send this request.
#[inline]
pub(super) fn has_rights(core: &Core, index: u32, command: CommandId, args: &Args<'_>) -> bool {
    let client = &core.clients[index as usize];
    core.view.accounts.trusts(client.user) || {
        let request = Request::new(command, *args, client.db_of_next_command(), &core.view.config);
        core.view.accounts.get(client.user).rights.check(&request).is_ok()
    }
}

/// Whether this node serves all keys of a slot.
#[inline]
pub(super) fn is_served(core: &Core, slot: Slot) -> bool {
    !core.view.cluster.enabled || core.view.cluster.is_settled_here(slot)
}
