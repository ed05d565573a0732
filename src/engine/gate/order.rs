//! Which requests of one connection may be under way at the same time.
//!
//! Requests with keys run on the cores of their keys, in parallel, each at its place in the order. Every other request is a
//! *fence*: it begins when all earlier requests of its connection have run, and later ones begin when it has run. A
//! command opts out with `Flags::UNORDERED`.

use super::{find, queue_of_exec};
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::{split, transactions};

use crate::engine::placement::{self, RunsOn};
use crate::engine::span;
use crate::engine::spec::{CommandSpec, Flags, Group, RunKind, Trait};
use crate::resp::Args;

/// A command with one of these flags may outlast a loan.
const MAY_WAIT: Flags = Flags::BLOCKING.and(Flags::LATE).and(Flags::SLICED);

/// How a request is ordered with the other requests of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipelineOrder {
    /// It neither sees nor changes what other requests do.
    Unordered,
    /// It runs on the cores of its keys, whole or split.
    ByKeys,
    /// It may wait for a loan. It is a fence, except towards other such requests. Data commands that follow it run on the
    /// same core ([`joins_series`]), so that a pipeline needs one loan.
    AllKeys,
    Fence,
    /// A fence that also waits until earlier writes are acknowledged. Administrative commands may end the node or give
    /// its slots away, so they must not overtake a write that still waits for the disk.
    FenceAfterReplies,
}

impl PipelineOrder {
    /// The order of a request of `client`.
    #[inline]
    pub fn of(core: &Core, client: &Client, spec: &CommandSpec, args: &Args<'_>) -> PipelineOrder {
        if client.is_node() {
            // What another node sends has its order from there.
            return PipelineOrder::Unordered;
        }
        let order = PipelineOrder::without_monitors(core, client, spec, args);
        // Each core feeds the monitors what it runs, and they must see a connection's requests in order.
        if core.clients.monitors().is_empty() || order == PipelineOrder::FenceAfterReplies {
            order
        } else {
            PipelineOrder::Fence
        }
    }

    #[inline]
    fn without_monitors(core: &Core, client: &Client, spec: &CommandSpec, args: &Args<'_>) -> PipelineOrder {
        match spec.has(Trait::RunsTransaction) {
            true if !client.watch_cores.is_empty() => PipelineOrder::Fence,
            true => {
                let queue = queue_of_exec(client, spec);
                let mut orders =
                    queue.iter().map(|one| PipelineOrder::of_command(core, one.command.spec(), &one.args.as_args()));
                match orders.all(|order| matches!(order, PipelineOrder::ByKeys | PipelineOrder::AllKeys)) {
                    true if core.view.are_slots_spread() && transactions::needs_all_keys(core, queue) => {
                        let is_split = split::is_allowed(core) && split::can_split_transaction(core, client, queue);
                        if is_split { PipelineOrder::ByKeys } else { PipelineOrder::AllKeys }
                    }
                    true => PipelineOrder::ByKeys,
                    false => PipelineOrder::Fence,
                }
            }
            false => PipelineOrder::of_command(core, spec, args),
        }
    }

    #[inline]
    fn of_command(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> PipelineOrder {
        match () {
            () if spec.flags.has(Flags::UNORDERED) => PipelineOrder::Unordered,
            () if is_fence_after_replies(spec) => PipelineOrder::FenceAfterReplies,
            () if !spec.run.is_for_owner() => PipelineOrder::Fence,
            () if core.view.are_slots_spread() => PipelineOrder::with_spread_slots(core, spec, args),
            () => PipelineOrder::ByKeys,
        }
    }

    fn with_spread_slots(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> PipelineOrder {
        let has_code = spec.has(Trait::CarriesScript);
        match () {
            // The core that runs new or nearly evicted code gives it to the others. A later EVALSHA must find it there.
            () if has_code && !args.get(1).is_some_and(|code| core.scripting.cache().holds_safely(code)) => {
                PipelineOrder::Fence
            }
            // The gate ends watches when it refuses EXEC, which must not happen before they have begun.
            () if spec.has(Trait::Watches) => PipelineOrder::Fence,
            () if split::join_of(spec, args).is_some() && split::is_allowed(core) => PipelineOrder::ByKeys,
            () if span::slot_of_series(core, spec, args).is_some() => PipelineOrder::ByKeys,
            () if span::needs_all_keys(core, spec, args) => {
                if spec.flags.has_any(MAY_WAIT) {
                    PipelineOrder::Fence
                } else {
                    PipelineOrder::AllKeys
                }
            }
            () => PipelineOrder::ByKeys,
        }
    }

    /// Whether no later request may begin before this one has run.
    #[inline]
    pub fn is_fence(self) -> bool {
        matches!(self, PipelineOrder::Fence | PipelineOrder::FenceAfterReplies)
    }
}

#[inline]
fn is_fence_after_replies(spec: &CommandSpec) -> bool {
    spec.flags.has(Flags::ADMIN) && !spec.flags.has(Flags::UNORDERED)
}

/// Whether this request of `client` has the order [`PipelineOrder::FenceAfterReplies`].
#[inline]
pub fn follows_replies(client: &Client, args: &Args<'_>) -> bool {
    !client.is_node() && find(args).is_ok_and(|command| is_fence_after_replies(command.spec()))
}

/// Whether a request waits for a loan with the one before it, if that one has not run yet.
#[inline]
pub fn joins_series(client: &Client, spec: &CommandSpec) -> bool {
    client.is_in_series && matches!(spec.run, RunKind::OnKeys) && !spec.flags.has_any(MAY_WAIT)
}

/// Whether this request of `client` is a fence even without monitors.
pub fn is_fence(core: &Core, client: &Client, args: &Args<'_>) -> bool {
    find(args).is_ok_and(|command| PipelineOrder::without_monitors(core, client, command.spec(), args).is_fence())
}

/// Whether the core of `client` answers this request by itself, and without any keys.
pub fn is_answered_here(client: &Client, args: &Args<'_>) -> bool {
    find(args).ok().map(|command| command.spec()).is_none_or(|spec| match &client.transaction {
        Some(transaction) => !spec.has(Trait::RunsTransaction) || transaction.failed,
        None => placement::place_without_keys(spec.run) == RunsOn::Connection,
    })
}

/// Whether this request may change its client, and so the pushes that the client gets.
pub fn is_about_connection(args: &Args<'_>) -> bool {
    // PUBSUB only reads the subscriptions of all clients. Its core has those of its present place in the order.
    let changes_client = |spec: &CommandSpec| {
        transactions::is_about_connection(spec) && (spec.group != Group::PubSub || spec.is_subscription())
    };
    find(args).is_ok_and(|command| changes_client(command.spec()))
}

/// Whether this is a blocking command.
pub fn may_block(args: &Args<'_>) -> bool {
    find(args).is_ok_and(|command| command.spec().flags.has(Flags::BLOCKING))
}

/// If a request must not begin while earlier ones of its client are under way, returns its order.
#[inline]
pub fn conflict(core: &Core, client: &Client, args: &Args<'_>) -> Option<PipelineOrder> {
    // A request that the gate cannot read gets an error, and does nothing.
    let spec = find(args).ok()?.spec();
    let order = PipelineOrder::of(core, client, spec, args);
    let may_begin = match order {
        PipelineOrder::Unordered => true,
        PipelineOrder::ByKeys => !client.is_in_series || joins_series(client, spec),
        PipelineOrder::AllKeys => client.is_in_series,
        PipelineOrder::Fence | PipelineOrder::FenceAfterReplies => false,
    };
    (!may_begin).then_some(order)
}
