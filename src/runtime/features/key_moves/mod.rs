//! The driver of MIGRATE and of large RESTOREs (`engine::key_moves`). It gives them their share of the core's time.
//!
//! Requests that wait for their keys are in the server.

mod links;

use std::convert::Infallible;

use super::pace::Pace;
use super::replies::ReplyScope;
use super::{Feature, Host};
use crate::engine::core::Core;
use crate::engine::key_moves::{self, LinkEvent, Mover, Restore};
use crate::persistence::aof::changed_slots::KeyScope;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::io::backend::{Backend, Operation};
use crate::runtime::net::dial::Dialer;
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
    fn tick(host: &mut impl Host) {
        let (now_ms, (core, own)) = (host.now_ms(), host.split::<Self>());
        own.links.close_unused(now_ms);
        core.key_moves.sockets_count = own.links.len();
    }

    fn time_out(host: &mut impl Host) {
        let (core, own) = host.split::<Self>();
        own.mover.time_out(core, &mut own.links);
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        let has_restored = makes_values(host.core()) && restore_slice(host);
        let has_ended = (host.core().key_moves.has_fresh() || moves_keys(host)) && go_on_moving(host);
        if has_ended || has_restored {
            host.carry_out_effects();
            host.resume_key_waiters();
        }
        // The connections of jobs that have ended are free for those that wait.
        has_restored || has_ended && state(host).mover.has_line()
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        let own = state(host);
        host.core().key_moves.has_fresh() && may_begin(host.core())
            || Self::needs_short_timer(host) && own.pace.is_none_or(|pace| pace.has_time())
            || !own.links.orders.is_empty()
    }

    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        let own = state(host);
        makes_values(host.core()) || own.mover.wants_to_dump(host.core(), &own.links)
    }

    #[inline]
    fn deadline_ms(host: &impl Host) -> Option<u64> {
        state(host).mover.deadline_ms()
    }

    fn on_completion(host: &mut impl Host, _: &mut dyn Backend, operation: Operation, result: i32) {
        match operation {
            Operation::MoveRead(link) if result != -libc::ECANCELED => link_event(host, link, Links::readable),
            Operation::MoveWrite(link) if result != -libc::ECANCELED => link_event(host, link, Links::writable),
            _ => {}
        }
    }

    #[inline]
    fn submit(host: &mut impl Host, backend: &mut dyn Backend) {
        let orders = &mut state_mut(host).links.orders;
        if !orders.is_empty() {
            orders.drain(..).for_each(|order| order.give_to(backend));
        }
    }
}

#[inline]
fn state(host: &impl Host) -> &KeyMovesDriver {
    host.state()
}

#[inline]
fn state_mut(host: &mut impl Host) -> &mut KeyMovesDriver {
    host.split().1
}

/// Whether keys of this core are on their way to other nodes.
#[inline]
pub fn moves_keys(host: &impl Host) -> bool {
    !state(host).mover.is_empty()
}

fn link_event(host: &mut impl Host, link: u32, event: fn(&mut Links, u32) -> Option<LinkEvent>) {
    let (core, own) = host.split::<KeyMovesDriver>();
    if let Some(event) = event(&mut own.links, link) {
        own.mover.link_event(core, &mut own.links, link, event);
    }
}

/// Begins new jobs, and goes on with the others. Returns true if some have ended.
fn go_on_moving(host: &mut impl Host) -> bool {
    if state(host).links.waker.is_none() {
        state_mut(host).links.waker = Some(host.waker());
    }
    let (core, KeyMovesDriver { mover, links, pace }) = host.split();
    links.dialer = Dialer::new(core, core.config.tls_cluster).with_any_source();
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
    may_end(core) && answer_ended(host)
}

fn answer_ended(host: &mut impl Host) -> bool {
    let mut has_ended = false;
    while let Some((number, moved, outcome)) = state_mut(host).mover.next_ended() {
        let scope = ReplyScope::new(host.core(), KeyScope::None);
        let answer = key_moves::end(host.core_mut(), number, &moved, outcome);
        host.core_mut().note_change(None);
        host.finish_request(scope, ReplyTarget { client: answer.client, sequence: answer.sequence }, answer.reply);
        has_ended = true;
    }
    has_ended
}

/// Goes on with the values that RESTORE is making. Returns true if one is complete, and its client has been answered.
fn restore_slice(host: &mut impl Host) -> bool {
    let mut made = Vec::new();
    let (core, KeyMovesDriver { pace, .. }) = host.split();
    for_a_slice(core, pace, |core| Restore::go_on(core).map(|restore| made.extend(restore)).is_some());
    let has_made = !made.is_empty();
    for restore in made {
        let sequence = restore.sequence;
        host.core_mut().stats.last_instant_ns = host.core().nanos.now_ns();
        let call = restore.prepare(host.core_mut());
        host.run_call(&call.as_call(), sequence);
        Restore::done(host.core_mut());
    }
    has_made
}

/// Repeats `step` until it returns false, or a slice is over. Does nothing if the share of the time is used up.
fn for_a_slice(core: &mut Core, pace: &mut Option<Pace>, mut step: impl FnMut(&mut Core) -> bool) {
    let (begun_ns, requests_count) = (core.nanos.now_ns(), core.stats.commands_processed);
    let pace = pace.get_or_insert_with(|| Pace::begin(core));
    pace.earn(begun_ns, requests_count);
    let slice_ns = pace.slice_ns(SLICE_NS, core.stats.turn_ns());
    let mut spent_ns = 0;
    while pace.has_time() && spent_ns < slice_ns && step(core) {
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
