//! Requests whose attempt was undone (`engine::scripting::attempt`). Core 0 runs them again, with all keys.
//!
//! ```text
//! the owner   sends the request to core 0, and holds the later requests of its client
//! core 0      runs or refuses it, and tells the owner
//! the owner   goes on with those requests
//! ```
//!
//! Such a request is never pinned, so all later requests of its connection that are under way are on its owner.

use super::CoreServer;
use super::message::Message;
use super::waits::Until;
use super::work::Work;
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;

/// The reruns that concern one core.
#[derive(Default)]
pub struct Reruns {
    /// The ids of the clients whose requests this core has sent to core 0.
    sent: Vec<u64>,
    /// On core 0: the clients whose requests it has got, each with the core that waits for their end.
    received: Vec<(ClientRef, CoreId)>,
}

impl Reruns {
    /// Whether this core waits for any rerun.
    #[inline]
    pub fn is_any_awaited(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether the requests of this client must wait for the rerun of an earlier one.
    #[inline]
    pub fn holds(&self, client: ClientRef) -> bool {
        self.sent.contains(&client.id)
    }
}

/// Lets core 0 run work again whose attempt this core has just undone.
#[cold]
pub(super) fn begin(server: &mut CoreServer, mut work: Work) {
    work.ask_for_all_keys();
    server.core.stats.requests_for_all_keys += 1;
    if server.core.view.id == CoreId::FIRST {
        work.prepare_to_wait(&mut server.core);
        return server.lending.push(work);
    }
    work.prepare_to_leave(&mut server.core);
    server.lending.reruns.sent.push(work.client().id);
    server.mesh.send(CoreId::FIRST, Message::Rerun(work));
}

/// Handles the work that the core `from` has undone (core 0).
pub(super) fn on_received(server: &mut CoreServer, from: CoreId, work: Work) {
    server.lending.reruns.received.push((work.client(), from));
    server.admit(work, false);
}

/// Tells the owners which of their reruns have run, were refused, or were dropped with their clients (core 0).
#[inline(always)]
pub(super) fn report_ended(server: &mut CoreServer) {
    if server.lending.reruns.received.is_empty() {
        return;
    }
    for (client, owner) in std::mem::take(&mut server.lending.reruns.received) {
        let is_held = server.waits.get(client.id).is_some_and(|wait| !wait.work.is_empty());
        match is_held || server.lending.has_work_of(client) {
            true => server.lending.reruns.received.push((client, owner)),
            false => server.mesh.send(owner, Message::RerunEnded(client)),
        }
    }
}

/// Lets the later requests of a client go on.
pub(super) fn on_ended(server: &mut CoreServer, client: ClientRef) {
    server.lending.reruns.sent.retain(|id| *id != client.id);
    if server.waits.get(client.id).is_some_and(|wait| wait.until == Until::RerunEnds) {
        server.waits.end(client.id);
    }
}
