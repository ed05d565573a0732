//! Gives the replies to a *listener* their place among its pushes. That is a client which gets messages, invalidations or
//! MONITOR lines from other cores.
//!
//! Its replies go through its core's merge, like its pushes (`ordering`). So it sees both as one thread would have sent
//! them, and still pipelines its requests. A request that may change which pushes it gets first *catches up*: it takes a
//! place in the order, and begins when the merge has released all that comes before.

use std::collections::VecDeque;

use super::CoreServer;
use super::connections::Connections;
use super::message::{Departure, Message};
use super::routing::{awaits_script, enter_lane};
use super::waits::Until;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::hash::HashSet;
use crate::base::timestamp::Timestamp;
use crate::engine::client::Client;
use crate::engine::core::Core;
use crate::engine::gate::order;
use crate::engine::spec::Trait;
use crate::engine::table::table;
use crate::resp::Args;
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::features::replication::throttle;

/// What one core knows about listeners.
#[derive(Default)]
pub struct Listeners {
    /// The ids of the clients of all cores whose replies go through a merge.
    ids: HashSet<u64>,
    /// The places of this core's clients that catch up, in order. The watermark must stay below the first.
    places_ns: VecDeque<u64>,
}

impl Listeners {
    /// Whether a client of any core is a listener.
    #[inline]
    pub fn contains(&self, client: ClientRef) -> bool {
        !self.ids.is_empty() && self.ids.contains(&client.id)
    }

    pub fn ids(&self) -> &HashSet<u64> {
        &self.ids
    }

    /// Replaces all listeners.
    pub fn reset(&mut self, ids: HashSet<u64>) {
        self.ids = ids;
    }

    pub fn set(&mut self, client_id: u64, is_listener: bool) {
        _ = if is_listener { self.ids.insert(client_id) } else { self.ids.remove(&client_id) };
    }

    /// The lowest place at which a request of this core has still to run.
    #[inline]
    pub fn first_place_ns(&self) -> Option<u64> {
        self.places_ns.front().copied()
    }
}

/// Whether pushes for the clients of the core `to` go through its merge. While it is the only active one, core 0 makes its
/// own in order.
#[inline]
pub fn merges_pushes(core: &Core, to: CoreId) -> bool {
    core.view.active_cores > 1 || to != CoreId::FIRST
}

/// Whether a client gets pushes.
#[inline]
pub(super) fn listens(client: &Client) -> bool {
    client.is_listening() || client.tracking.is_some() || client.is_receiver || client.monitor
}

/// Gives a client of this core a place in the order. All cores handle the `news` there. Returns the wait
/// that ends when every core has sent all that it has produced or pinned before that place.
pub fn catch_up_with_pushes(mesh: &mut Mesh<Message>, client: ClientRef, news: Option<&dyn Fn() -> Message>) -> Until {
    // The merge waits for the number before that place.
    mesh.order.next_place();
    let place = news.map(|news| mesh.announce(news)).unwrap_or_else(|| mesh.order.next_place());
    news.inspect(|news| mesh.send_to_self(place, news()));
    mesh.send_to_self(place, Message::CatchUp(client));
    Until::MergeHasCaughtUp
}

/// Returns the wait of a request that must not begin while a script waits for other cores. A listener catches up again
/// afterwards, because the pushes of that script come before its request.
#[inline]
pub(super) fn wait_for_script(
    core: &Core,
    connections: &mut Connections,
    index: u32,
    args: &Args<'_>,
) -> Option<Until> {
    awaits_script(core, index, args).then(|| {
        connections.at(index).has_caught_up = false;
        Until::DetourEnds
    })
}

impl CoreServer {
    /// Finds out whether a client of this core is a listener from this request on. Returns what the request must wait for
    /// then.
    #[inline]
    pub(super) fn prepare_listener(&mut self, client: ClientRef, args: &Args<'_>) -> Option<Until> {
        // A client that has come from another core is still known as a listener, but its replies are not merged.
        let is_known = self.listeners.contains(client);
        // More cores may become active while a command blocks.
        let may_merge =
            |core| merges_pushes(core, client.core) || core.view.facts.cores_count > 1 && order::may_block(args);
        let is_wanted = listens(&self.core.clients[client.index as usize]) && may_merge(&self.core);
        if !(is_wanted || is_known) {
            return None;
        }
        let connection = self.connections.at(client.index);
        if is_wanted != is_known || is_wanted != connection.pending.is_merged() {
            if !connection.pending.is_empty() {
                return Some(Until::RepliesHaveArrived);
            }
            connection.pending.set_merged(is_wanted);
            self.core.clients[client.index as usize].has_footprint = true;
            self.mesh.announce(|| Message::Listener { client_id: client.id, is_listener: is_wanted });
            self.listeners.set(client.id, is_wanted);
        }
        let is_throttled = throttle::is_on(self);
        let (core, connection) = (&mut self.core, self.connections.at(client.index));
        if !is_wanted || connection.has_caught_up || core.running.is_at_barrier() {
            return None;
        }
        let own = &core.clients[client.index as usize];
        if order::is_fence(core, own, args) && (!order::is_answered_here(own, args) || order::is_about_connection(args))
        {
            let has = |wanted| table().find_request(args).is_some_and(|command| command.spec().has(wanted));
            if own.is_receiver && has(Trait::ClosesConnection) {
                // An invalidation that found its receiver gone would be reported behind later pushes.
                return Some(catch_up_with_pushes(&mut self.mesh, client, Some(&|| Message::ReceiverQuits(client.id))));
            }
            // All cores must end the subscriptions at the same place, or PUBLISH would count a message that is dropped.
            let reset: &dyn Fn() -> Message = &|| Message::Departure(client, Departure::Reset);
            let is_reset = args.len() == 1 && has(Trait::ResetsConnection);
            return Some(catch_up_with_pushes(&mut self.mesh, client, is_reset.then_some(reset)));
        }
        // Its reply takes the next place of the batch, so the earlier requests must not leave theirs.
        let must_pin = connection.pending.has_running() && order::is_answered_here(own, args);
        let mut pin = || {
            core.view.are_slots_spread()
                && enter_lane(core, &mut self.mesh.order, (client, connection), None, is_throttled)
        };
        (must_pin && !pin()).then_some(Until::RequestsHaveRun)
    }

    /// Lets a listener whose input has ended get its pushes so far. Returns false if it has them, or is no listener.
    pub(super) fn await_last_pushes(&mut self, client: ClientRef) -> bool {
        let is_behind = listens(&self.core.clients[client.index as usize])
            && merges_pushes(&self.core, client.core)
            && !self.connections.at(client.index).has_caught_up;
        if is_behind {
            let until = catch_up_with_pushes(&mut self.mesh, client, None);
            self.waiting().begin(client, until);
        }
        is_behind
    }

    /// This core has come to the place `ns` of one of its clients that catches up.
    pub(super) fn on_catch_up(&mut self, client: ClientRef, ns: u64) {
        self.listeners.places_ns.push_back(ns);
        self.merging.messages.push(client.core, Timestamp::at(ns - 1), 0, Message::CaughtUp(client));
    }

    /// The merge has come to that place. A request about the connection runs there, and any other at this core's place.
    pub(super) fn on_caught_up(&mut self, client: ClientRef) {
        let ns = self.listeners.places_ns.pop_front().expect("each client that catches up has a place");
        if self.waits.get(client.id).is_none_or(|wait| wait.until != Until::MergeHasCaughtUp) {
            return;
        }
        let (own, connection) = (&self.core.clients[client.index as usize], self.connections.at(client.index));
        connection.has_caught_up = true;
        if !connection.input.parsed.front().is_some_and(|next| order::is_answered_here(own, &next.as_args())) {
            return self.waits.end(client.id);
        }
        self.enter(Timestamp::at(ns), None);
        self.run_first_parsed(client);
        self.enter_place(self.backlog.place_ns, false);
    }
}
