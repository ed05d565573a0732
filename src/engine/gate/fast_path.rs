//! The fast path through the gate: for data commands of an ordinary client, while nothing unusual goes on in the node.
//!
//! Most of what the gate checks concerns the client and the node, and a data command can change neither. So a
//! [`FastPath`] checks that once for a run of requests. It only accepts. A request that it is not sure about goes to
//! [`check`](super::check), which has all reasons and error texts. Test builds assert that `check` agrees.

use super::Verdict;
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::engine::accounts::AccountRef;
use crate::engine::accounts::rights::Request;
use crate::engine::call::Call;
use crate::engine::client::{Client, ReplyMode};
use crate::engine::core::Core;
use crate::engine::keys;
use crate::engine::placement::{RunsOn, common_slot};
use crate::engine::rules;
use crate::engine::span::{self, Span};
use crate::engine::spec::{CommandSpec, Flags, Keys, RunKind};
use crate::engine::split;
use crate::engine::table::{CommandId, CommandTable, table};
use crate::keyspace::Key;
use crate::resp::Args;

/// Commands with one of these flags may be refused, or may wait, although the client and the node are ordinary.
const SPECIAL: Flags = Flags::PROTECTED.and(Flags::BLOCKING).and(Flags::LATE).and(Flags::SLICED);

/// Lets the data commands of one client through. It is valid until anything else runs on this core, effects included.
pub struct FastPath<'a> {
    /// The last request that was accepted. The next one replaces all but its caller, which is costly to copy.
    call: Call<'a>,
    checks: Checks,
}

/// What all fast paths check of a request. It is valid until anything else runs on this core, effects included.
pub(super) struct Checks {
    /// Data commands with one of these flags are left to the gate.
    pub left_out: Flags,
    /// `None` if the user may do everything.
    account: Option<AccountRef>,
    commands: &'static CommandTable,
}

impl Checks {
    /// `None` unless the client and the node are ordinary. Without `may_write`, writes are left out.
    #[inline(always)]
    pub fn of(core: &Core, client: &Client, may_write: bool) -> Option<Checks> {
        Some(Checks {
            left_out: left_out(core, client, may_write)?,
            account: (!core.view.accounts.trusts(client.user)).then(|| core.view.accounts.get(client.user).clone()),
            commands: table(),
        })
    }

    /// The command of a request in the database `db`, if it has the right number of arguments and the user may send it.
    #[inline(always)]
    pub fn command(&self, core: &Core, args: &Args<'_>, db: u16) -> Option<CommandId> {
        let command = self.commands.find(args.get(0)?).filter(|command| command.spec().arity.accepts(args.len()))?;
        if let Some(account) = &self.account {
            account.rights.check(&Request::new(command, *args, db, &core.view.config)).ok()?;
        }
        Some(command)
    }

    /// Whether this is a data command that is not left to the gate.
    #[inline(always)]
    pub fn takes_data_command(&self, spec: &CommandSpec) -> bool {
        matches!(spec.run, RunKind::OnKeys) && !spec.flags.has_any(self.left_out)
    }
}

/// The slot of a request whose only key is `known`. That is an argument whose slot has been computed already.
#[inline(always)]
pub(super) fn known_slot(spec: &CommandSpec, args: &Args<'_>, known: Option<Key<'_>>) -> Option<Slot> {
    let at = match spec.keys {
        Keys::At(at, _) => at,
        Keys::Counted { count_at, .. } if keys::keys_count(args, count_at) == Some(1) => count_at + 1,
        _ => return None,
    };
    let key = known?;
    std::ptr::eq(key.bytes, args.get(at)?).then_some(key.slot)
}

/// The slot of all keys of a request, if they have one, and this node serves all of its keys.
#[inline(always)]
pub(super) fn served_slot(core: &Core, spec: &CommandSpec, args: &Args<'_>, known: Option<Key<'_>>) -> Option<Slot> {
    let span = known_slot(spec, args, known).map_or_else(|| span::of_arguments(spec, args), Span::Slot);
    let Span::Slot(slot) = span else { return None };
    is_served(core, slot).then_some(slot)
}

/// Whether this node serves all keys of a slot.
#[inline(always)]
pub(super) fn is_served(core: &Core, slot: Slot) -> bool {
    !core.view.cluster.enabled || core.view.cluster.is_settled_here(slot)
}

impl<'a> FastPath<'a> {
    /// The fast path for the client at `index`, if it and the node are ordinary. Without `may_write`, only reads pass.
    #[inline(always)]
    pub fn of(core: &Core, index: u32, may_write: bool) -> Option<FastPath<'a>> {
        let client = &core.clients[index as usize];
        if client.transaction.is_some() {
            return None;
        }
        let checks = Checks::of(core, client, may_write)?;
        let (command, args) = (checks.commands.rows().next()?.0, Args::from_parts(&[], &[], &[]));
        Some(FastPath { call: Call { command, caller: client.caller(core.view.id), slot: None, args }, checks })
    }

    /// Returns the call and the core that runs it, or `None` if the gate must judge the request. `known` is an argument
    /// of this request whose slot has been computed already. `stays_unlinked` says whether no compaction rule leaves a slot.
    #[inline(always)]
    pub fn admit(
        &mut self,
        core: &mut Core,
        args: Args<'a>,
        known: Option<Key<'_>>,
        stays_unlinked: impl FnOnce(Slot) -> bool,
    ) -> Option<(&Call<'a>, CoreId)> {
        self.call.args = args;
        let args = &self.call.args;
        let command = self.checks.command(core, args, self.call.caller.db)?;
        let spec = command.spec();
        if !self.checks.takes_data_command(spec) {
            return None;
        }
        let slot = match known_slot(spec, args, known) {
            Some(slot) => Some(slot),
            _ if core.view.cluster.enabled => common_slot(core, spec, args).ok()?,
            _ if core.view.facts.cores_count == 1 => None,
            _ => only_slot(core, spec, args, stays_unlinked),
        };
        let owner = match core.view.cluster.enabled {
            true => core.view.owners.owner(slot.filter(|slot| core.view.cluster.is_settled_here(*slot))?),
            false if core.view.are_slots_spread() => core.view.owners.owner(slot?),
            false => CoreId::FIRST,
        };
        (self.call.command, self.call.slot) = (command, slot);
        Some((&self.call, owner))
    }
}

/// If the client and the node are ordinary, returns the flags of the data commands that are still left to the gate.
#[inline(always)]
fn left_out(core: &Core, client: &Client, may_write: bool) -> Option<Flags> {
    let is_client_ordinary = client.authenticated
        && client.tracking.is_none()
        && !client.is_receiver
        && client.migration.is_none()
        && client.reply_mode == ReplyMode::On
        && !client.asking
        && !(client.routing.follows_redirects() && core.view.replication.role.is_replica())
        && !client.is_in_series
        && !client.is_listening();
    let is_node_ordinary = rules::accept_data_commands(core)
        && !core.stalls.has_pause_or_migration(&core.view, &core.time.clock)
        && !core.memory.work.screens_requests()
        && core.clients.monitors().is_empty()
        && !core.key_users.key_moves.is_active();
    if !is_client_ordinary || !is_node_ordinary {
        return None;
    }
    let may_write = may_write && !rules::is_read_only(core) && !core.keyspace.is_in_snapshot();
    Some(if may_write { SPECIAL } else { SPECIAL.and(Flags::WRITE) })
}

/// The slot of all keys of a request without cluster mode. Counts a request that has none and cannot be split,
/// unless the gate will.
#[inline(never)]
fn only_slot(
    core: &mut Core,
    spec: &CommandSpec,
    args: &Args<'_>,
    stays_unlinked: impl FnOnce(Slot) -> bool,
) -> Option<Slot> {
    let slot = match span::of_arguments(spec, args) {
        Span::Slot(slot) => Some(slot),
        Span::NoKeys | Span::AllKeys => span::slot_of_series(core, spec, args).filter(|slot| stays_unlinked(*slot)),
    };
    let is_counted = slot.is_none() && !core.view.are_slots_spread() && split::join_of(spec, args).is_none();
    core.stats.requests_for_all_keys += u64::from(is_counted);
    slot
}

/// Whether the whole gate comes to the same result as a pass has.
pub fn gate_agrees(core: &mut Core, call: &Call<'_>, owner: CoreId) -> bool {
    let verdict = super::check(core, call.caller.client.index, &call.args);
    let Verdict::Run { command, place, slot, is_slot_open: false } = verdict else { return false };
    let place = match (place, call.slot) {
        (RunsOn::AllKeys, _) if !core.view.are_slots_spread() => RunsOn::Core(CoreId::FIRST),
        (RunsOn::AllKeys, Some(slot)) if span::slot_of_series(core, command.spec(), &call.args) == call.slot => {
            RunsOn::Core(core.view.owners.owner(slot))
        }
        _ => place,
    };
    // With one core and without cluster mode, the gate computes no slot.
    command == call.command && place == RunsOn::Core(owner) && (slot == call.slot || !core.view.cluster.enabled)
}
