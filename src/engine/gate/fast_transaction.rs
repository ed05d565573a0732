//! The fast path through the gate for MULTI, for the data commands that follow it, and for their EXEC.
//!
//! It holds under the same conditions as `fast_path`, and it also only accepts. A transaction may change between this
//! path and [`check`](super::check) at any request, because both keep it in the same [`Transaction`].

use super::fast_path::{Checks, is_served, served_slot};
use super::{Verdict, enqueue, judge};
use crate::base::assertions::test_assert;
use crate::base::slot::Slot;
use crate::engine::core::Core;
use crate::engine::memory::HUGE_BYTES;
use crate::engine::memory_limit;
use crate::engine::span;
use crate::engine::spec::{Flags, Trait};
use crate::engine::table::CommandId;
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
pub struct FastTransaction {
    index: u32,
    checks: Checks,
}

impl FastTransaction {
    /// The fast path for the client at `index`, if it and the node are ordinary. Without `may_write`, only reads pass.
    #[inline]
    pub fn of(core: &Core, index: u32, may_write: bool) -> Option<FastTransaction> {
        let mut checks = Checks::of(core, &core.clients[index as usize], may_write)?;
        checks.left_out = checks.left_out.and(Flags::NO_MULTI).and(Flags::ADMIN);
        Some(FastTransaction { index, checks })
    }

    /// Returns `None` if the gate must judge the request. `known` is an argument of this request whose slot has been
    /// computed already.
    #[inline]
    pub fn admit(&self, core: &mut Core, args: &Args<'_>, known: Option<Key<'_>>) -> Option<Step> {
        let client = &core.clients[self.index as usize];
        let command = self.checks.command(core, args, client.db_of_next_command())?;
        let spec = command.spec();
        let step = match &client.transaction {
            None => spec.has(Trait::BeginsTransaction).then_some(Step::Begin(command))?,
            Some(transaction) if transaction.failed => return None,
            Some(_) if self.checks.takes_data_command(spec) => return self.queue(core, command, args, known),
            Some(transaction) if spec.has(Trait::RunsTransaction) && client.watch_cores.is_empty() => {
                let slot = self.slot_of_keys(core, transaction)?;
                (!memory_limit::lacks_memory(core)).then_some(Step::Run(command, slot))?
            }
            Some(_) => return None,
        };
        test_assert!(self.gate_agrees(core, args), "the fast path took {command:?}");
        Some(step)
    }

    /// Queues a data command whose keys have one slot, unless a limit is near.
    #[inline]
    fn queue(&self, core: &mut Core, command: CommandId, args: &Args<'_>, known: Option<Key<'_>>) -> Option<Step> {
        let spec = command.spec();
        let slot = served_slot(core, spec, args, known)?;
        let client = &core.clients[self.index as usize];
        let queued_bytes = client.transaction.as_ref()?.requests_bytes + args.total_bytes();
        if queued_bytes as u64 > core.view.config.client_query_buffer_limit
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
    fn slot_of_keys(&self, core: &Core, transaction: &Transaction) -> Option<Slot> {
        let slot = transaction.queue.first()?.slot?;
        let may_differ = !core.view.cluster.enabled && !core.view.are_slots_spread();
        let may_run = |queued: &Queued| {
            self.checks.takes_data_command(queued.command.spec())
                && !queued.needs_all_keys
                && queued.slot.is_some_and(|own| own == slot || may_differ)
        };
        let is_plain = transaction.objection.is_none() && transaction.stored_bytes < HUGE_BYTES;
        (is_served(core, slot) && is_plain && transaction.queue.iter().all(may_run)).then_some(slot)
    }

    /// Whether the whole gate accepts the request too. With `maxmemory`, other cores can change its answer at any time.
    fn gate_agrees(&self, core: &mut Core, args: &Args<'_>) -> bool {
        core.view.config.maxmemory.bytes != 0
            || matches!(judge(core, self.index, args), Verdict::Run { is_slot_open: false, .. })
    }
}
