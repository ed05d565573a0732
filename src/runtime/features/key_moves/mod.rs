//! The driver of MIGRATE and of large RESTOREs (`engine::key_moves`). It gives them their share of the core's time.
//!
//! Requests that wait for their keys are in `requests::held`.

mod links;

use std::convert::Infallible;

use super::Feature;
use super::pace::Pace;
use crate::engine::core::Core;
use crate::engine::key_moves::{self, LinkEvent, Mover, Restore};
use crate::persistence::aof::recorder::KeyScope;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::net::peer_socket::RingOrder;
use crate::runtime::server::CoreServer;
use crate::runtime::server::door::Work;
use links::Links;

/// Keys are dumped or made for so long before others have their turn.
const SLICE_NS: u64 = 200_000;

/// One core's state.
#[derive(Default)]
pub struct KeyMovesDriver {
    mover: Mover<Links>,
    links: Links,
    pace: Option<Pace>,
}

impl Feature for KeyMovesDriver {
    type Message = Infallible;

    /// Closes connections that nobody has used for a while.
    fn tick(requests: &mut CoreServer) {
        let (now_ms, links) = (requests.now_ms(), &mut requests.features.key_moves.links);
        links.close_unused(now_ms);
        requests.core.key_moves.sockets_count = links.len();
    }

    fn time_out(requests: &mut CoreServer) {
        let own = &mut requests.features.key_moves;
        own.mover.time_out(&requests.core, &mut own.links);
    }

    #[inline]
    fn attend(requests: &mut CoreServer) -> bool {
        let has_restored = makes_values(&requests.core) && restore_slice(requests);
        let has_ended = (requests.core.key_moves.has_fresh() || moves_keys(requests)) && go_on_moving(requests);
        if has_ended || has_restored {
            requests.carry_out_effects();
            requests.run_held(false);
        }
        // The connections of jobs that have ended are free for those that wait.
        has_restored || has_ended && requests.features.key_moves.mover.has_line()
    }

    #[inline]
    fn has_work(requests: &CoreServer) -> bool {
        let own = &requests.features.key_moves;
        requests.core.key_moves.has_fresh() && may_begin(&requests.core)
            || Self::naps(requests) && own.pace.is_none_or(|pace| pace.has_time())
            || !own.links.orders.is_empty()
    }

    #[inline]
    fn naps(requests: &CoreServer) -> bool {
        let own = &requests.features.key_moves;
        makes_values(&requests.core) || own.mover.wants_to_dump(&requests.core, &own.links)
    }

    #[inline]
    fn deadline_ms(requests: &CoreServer) -> Option<u64> {
        requests.features.key_moves.mover.deadline_ms()
    }
}

/// Whether keys of this core are on their way to other nodes.
#[inline]
pub fn moves_keys(requests: &CoreServer) -> bool {
    !requests.features.key_moves.mover.is_empty()
}

/// Returns what the ring must do for the connections to targets.
pub fn take_ring_orders(requests: &mut CoreServer) -> Vec<RingOrder> {
    std::mem::take(&mut requests.features.key_moves.links.orders)
}

/// The ring says that a connection can be read from.
pub fn readable(requests: &mut CoreServer, link: u32) {
    link_event(requests, link, Links::readable);
}

/// The ring says that a connection can be written to, has been established, or has failed.
pub fn writable(requests: &mut CoreServer, link: u32) {
    link_event(requests, link, Links::writable);
}

fn link_event(requests: &mut CoreServer, link: u32, event: fn(&mut Links, u32) -> Option<LinkEvent>) {
    let own = &mut requests.features.key_moves;
    if let Some(event) = event(&mut own.links, link) {
        own.mover.link_event(&requests.core, &mut own.links, link, event);
    }
}

/// Begins new jobs, and goes on with the others. Returns true if some have ended.
fn go_on_moving(requests: &mut CoreServer) -> bool {
    let (core, KeyMovesDriver { mover, links, pace }) = (&mut requests.core, &mut requests.features.key_moves);
    links.bell.get_or_insert_with(|| requests.mesh.bell_pull());
    links.tls = core.config.tls_cluster.then(|| core.credentials().clone());
    if may_begin(core) {
        core.key_moves.take_fresh().into_iter().for_each(|number| mover.take_up(core, links, number));
    }
    if are_called_off(core) {
        mover.call_off(links);
    }
    mover.connect_waiting(core, links);
    if mover.wants_to_dump(core, links) {
        for_a_slice(core, pace, |core| mover.dump_step(core, links));
        // Keys may have been found to have expired.
        core.settle();
        core.journal.close_unit();
    }
    mover.send(core, links);
    core.key_moves.sockets_count = links.len();
    may_end(core) && answer_ended(requests)
}

fn answer_ended(requests: &mut CoreServer) -> bool {
    let mut has_ended = false;
    while let Some((number, moved, outcome)) = requests.features.key_moves.mover.next_ended() {
        let scope = requests.scope(KeyScope::None);
        let answer = key_moves::end(&mut requests.core, number, &moved, outcome);
        requests.finish(scope, ReplyTarget { client: answer.client, sequence: answer.sequence }, answer.reply, None);
        has_ended = true;
    }
    has_ended
}

/// Goes on with the values that RESTORE is making. Returns true if one is complete, and its client has been answered.
fn restore_slice(requests: &mut CoreServer) -> bool {
    let mut made = Vec::new();
    let pace = &mut requests.features.key_moves.pace;
    for_a_slice(&mut requests.core, pace, |core| Restore::go_on(core).map(|restore| made.extend(restore)).is_some());
    let has_made = !made.is_empty();
    for restore in made {
        let sequence = restore.sequence;
        requests.core.stats.last_instant_ns = requests.core.nanos.now_ns();
        let call = restore.prepare(&mut requests.core);
        requests.enter_without_waiting(Work::call(&call.as_call(), sequence));
        Restore::done(&mut requests.core);
    }
    has_made
}

/// Repeats `step` until it returns false, or a slice is over. Does nothing if the share of the time is used up.
fn for_a_slice(core: &mut Core, pace: &mut Option<Pace>, mut step: impl FnMut(&mut Core) -> bool) {
    let (begun_ns, requests_count) = (core.nanos.now_ns(), core.stats.commands_processed);
    let share = Pace::share(false, core.facts.cores_count);
    let pace = pace.get_or_insert_with(|| Pace::new(share, begun_ns, requests_count));
    pace.earn(begun_ns, requests_count);
    let mut spent_ns = 0;
    while pace.has_time() && spent_ns < SLICE_NS && step(core) {
        spent_ns = core.nanos.now_ns().saturating_sub(begun_ns);
    }
    pace.spend(spent_ns);
}

/// Whether RESTORE is making values that may become keys now.
#[inline]
fn makes_values(core: &Core) -> bool {
    core.key_moves.has_restores() && (are_called_off(core) || !core.holds_late_writes())
}

/// Whether this node has another role by now, or other data.
fn are_called_off(core: &Core) -> bool {
    core.replication.role.is_replica() || core.disk.loading
}

fn may_begin(core: &Core) -> bool {
    are_called_off(core) || !core.replication.ends_moves
}

/// Whether keys that have moved may be removed here. If the node waits for that, a client's pause does not count.
fn may_end(core: &Core) -> bool {
    are_called_off(core)
        || !core.holds_late_writes()
        || core.replication.ends_moves && !core.is_handing_over() && !core.is_busy()
}
