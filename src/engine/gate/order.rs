//! Which requests of one connection may be under way at the same time.
//!
//! Requests with keys run on the cores of their keys, in parallel, and in order on each core. Every other request is a
//! *fence*: it begins when all earlier requests of its connection have run, and later ones begin when it has run. A
//! command opts out with `Flags::UNORDERED`.

use super::{find, queue_of_exec};
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::flush;
use crate::engine::spec::{CommandSpec, Flags};
use crate::resp::Args;

/// How a request is ordered with the other requests of its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// It neither sees nor changes what other requests do.
    Unordered,
    /// It runs on the core of its keys, after earlier requests for that core.
    ByKeys,
    /// A script without declared keys. It is a fence, except towards other such scripts: core 0 runs them all in order.
    KeylessScript,
    Fence,
    /// A fence that also waits until earlier writes are acknowledged. Administrative commands may end the node or give
    /// its slots away, so they must not overtake a write that still waits for the disk.
    FenceAfterReplies,
}

impl Order {
    /// The order of a request of `client`.
    #[inline]
    pub fn of(core: &Core, client: &Client, spec: &CommandSpec, args: &Args<'_>) -> Order {
        if client.is_node() {
            // What another node sends has its order from there.
            return Order::Unordered;
        }
        let order = match spec.name {
            "exec" if !client.watch_cores.is_empty() => Order::Fence,
            "exec" => {
                let mut queue = queue_of_exec(client, spec).iter();
                let has_only_keys =
                    queue.all(|one| Order::of_command(core, one.command.spec(), &one.args.as_args()) == Order::ByKeys);
                if has_only_keys { Order::ByKeys } else { Order::Fence }
            }
            _ => Order::of_command(core, spec, args),
        };
        // Each core feeds the monitors what it runs, and they must see a connection's requests in order.
        if core.monitors.is_empty() || order == Order::FenceAfterReplies { order } else { Order::Fence }
    }

    #[inline]
    fn of_command(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Order {
        match () {
            () if spec.flags.has(Flags::UNORDERED) => Order::Unordered,
            () if spec.flags.has(Flags::ADMIN) => Order::FenceAfterReplies,
            () if !spec.run.is_for_owner() => Order::Fence,
            () if spec.runs_script() && flush::have_several_cores_keys(core) => Order::of_script(core, spec, args),
            () => Order::ByKeys,
        }
    }

    fn of_script(core: &Core, spec: &CommandSpec, args: &Args<'_>) -> Order {
        let has_code = matches!(spec.name, "eval" | "eval_ro");
        match () {
            // The core that runs new code gives it to the others. A later EVALSHA must find it there.
            () if has_code && args.get(1).and_then(|code| core.scripting.digest_of(code)).is_none() => Order::Fence,
            () if args.get(2) == Some(b"0") => Order::KeylessScript,
            () => Order::ByKeys,
        }
    }

    /// Whether no later request may begin before this one has run.
    #[inline]
    pub fn is_fence(self) -> bool {
        matches!(self, Order::Fence | Order::FenceAfterReplies)
    }
}

/// If a request must not begin while earlier ones of its client are under way, returns its order.
#[inline]
pub fn conflict(core: &Core, client: &Client, args: &Args<'_>) -> Option<Order> {
    // A request that the gate cannot read gets an error, and does nothing.
    let order = Order::of(core, client, find(args).ok()?.spec(), args);
    let may_begin = match order {
        Order::Unordered => true,
        Order::ByKeys => !client.runs_keyless_scripts,
        Order::KeylessScript => client.runs_keyless_scripts,
        Order::Fence | Order::FenceAfterReplies => false,
    };
    (!may_begin).then_some(order)
}
