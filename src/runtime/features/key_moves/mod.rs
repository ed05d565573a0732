//! The driver of MIGRATE and of large RESTOREs (`engine::key_moves`). Both are background jobs.
//!
//! Requests that wait for their keys are in the server.

mod links;

use super::{Feature, Host};
use crate::engine::attention;
use crate::engine::core::Core;
use crate::engine::key_locks::{Decoding, Restore};
use crate::engine::key_moves::{self, LinkEvent, Mover};
use crate::engine::scheduler::{TimeSlice, Urgency};
use crate::engine::write_log::KeyScope;
use crate::engine::write_log::ReplyScope;
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::io::backend::{Backend, Operation};
use crate::runtime::net::dial::Dialer;
use links::Links;

/// One core's state.
#[derive(Default)]
pub struct KeyMovesDriver {
    mover: Mover,
    links: Links,
    decoding: Decoding,
}

impl Feature for KeyMovesDriver {
    type Message = !;

    /// Closes connections that nobody has used for a while.
    fn tick(host: &mut impl Host) {
        let (now_ms, (core, own)) = (host.now_ms(), host.split::<Self>());
        own.links.pool.close_idle(now_ms, links::KEPT_MS);
        core.key_users.key_moves.sockets_count = own.links.pool.links.len();
    }

    fn needs_ticks(host: &impl Host) -> bool {
        !host.state::<Self>().links.pool.links.is_empty()
    }

    /// Nothing wakes the core when a name has been looked up.
    #[inline]
    fn needs_short_timer(host: &impl Host) -> bool {
        host.state::<Self>().mover.awaits_name()
    }

    fn time_out(host: &mut impl Host) {
        let (core, own) = host.split::<Self>();
        own.mover.time_out(core, &mut own.links);
    }

    #[inline(always)]
    fn poll(host: &mut impl Host) -> bool {
        let has_ended = (host.core().key_users.key_moves.has_fresh() || moves_keys(host)) && go_on_moving(host);
        if has_ended {
            host.carry_out_effects();
            host.resume_key_waiters();
        }
        // The connections of jobs that have ended are free for those that wait.
        has_ended && host.state::<Self>().mover.has_line()
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        host.core().key_users.key_moves.has_fresh() && may_begin(host.core())
            || !host.state::<Self>().links.pool.orders.is_empty()
    }

    #[inline]
    fn deadline_ms(host: &impl Host) -> Option<u64> {
        moves_keys(host).then(|| host.state::<Self>().mover.deadline_ms())?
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
        let orders = &mut host.state_mut::<Self>().links.pool.orders;
        if !orders.is_empty() {
            orders.drain(..).for_each(|order| order.give_to(backend));
        }
    }
}

/// Whether keys of this core are on their way to other nodes.
#[inline]
pub fn moves_keys(host: &impl Host) -> bool {
    !host.state::<KeyMovesDriver>().mover.is_empty()
}

fn link_event(host: &mut impl Host, link: u32, event: fn(&mut Links, u32) -> Option<LinkEvent>) {
    let (core, own) = host.split::<KeyMovesDriver>();
    if let Some(event) = event(&mut own.links, link) {
        own.mover.link_event(core, &mut own.links, link, event);
    }
}

/// Begins new jobs, and goes on with the others. Returns true if some have ended.
fn go_on_moving(host: &mut impl Host) -> bool {
    let (core, KeyMovesDriver { mover, links, .. }) = host.split();
    links.pool.dialer = Dialer::new(core, core.view.config.tls_cluster).with_any_source();
    if may_begin(core) {
        core.key_users.key_moves.take_fresh().into_iter().for_each(|number| mover.take_up(core, links, number));
    }
    if are_called_off(core) {
        mover.call_off(links);
    }
    mover.connect_waiting(core, links);
    mover.send(core, links);
    core.key_users.key_moves.sockets_count = links.pool.links.len();
    may_end(core) && answer_ended(host)
}

fn answer_ended(host: &mut impl Host) -> bool {
    let mut has_ended = false;
    while let Some((number, moved, outcome)) = host.state_mut::<KeyMovesDriver>().mover.next_ended() {
        let scope = ReplyScope::new(&host.core().log, KeyScope::None);
        let answer = key_moves::end(host.core_mut(), number, &moved, outcome);
        host.core_mut().log.note_change(None);
        host.finish_request(scope, ReplyTarget { client: answer.client, sequence: answer.sequence }, answer.reply);
        has_ended = true;
    }
    has_ended
}

#[inline(always)]
pub fn dump_urgency(host: &impl Host) -> Option<Urgency> {
    let own = host.state::<KeyMovesDriver>();
    (moves_keys(host) && own.mover.wants_to_dump(host.core(), &own.links) && !are_called_off(host.core()))
        .then_some(Urgency::Normal)
}

/// Dumps keys for MIGRATE. The poll of this turn sends them.
pub fn dump(host: &mut impl Host, slice: TimeSlice) {
    let (core, KeyMovesDriver { mover, links, .. }) = host.split();
    while mover.dump_step(core, links) && slice.lasts(&core.time.nanos) {}
    // Keys may have been found to have expired.
    attention::settle_background(core);
    core.log.journal.close_unit();
}

/// RESTORE makes values only while they may become keys.
#[inline(always)]
pub fn restore_urgency(host: &impl Host) -> Option<Urgency> {
    let core = host.core();
    (core.key_users.key_moves.has_restores() && (are_called_off(core) || !core.holds_late_writes()))
        .then_some(Urgency::Normal)
}

/// Goes on with the values that RESTORE is making, and answers the clients of those that are complete.
pub fn restore(host: &mut impl Host, slice: TimeSlice) {
    let mut made = Vec::new();
    let (core, own) = host.split::<KeyMovesDriver>();
    while Restore::go_on(&mut core.key_users.key_moves, &mut own.decoding).map(|restore| made.extend(restore)).is_some()
        && slice.lasts(&core.time.nanos)
    {}
    if made.is_empty() {
        return;
    }
    for restore in made {
        let sequence = restore.sequence;
        host.core_mut().stats.last_instant_ns = host.core().time.nanos.now_ns();
        let users = &mut host.core_mut().key_users;
        let call = restore.prepare(&mut users.key_moves, &mut users.blocked);
        host.run_call(&call.as_call(), sequence);
        Restore::done(&mut host.core_mut().key_users.key_moves);
    }
    host.carry_out_effects();
    host.resume_key_waiters();
}

/// Whether this node has another role by now, or other data.
fn are_called_off(core: &Core) -> bool {
    core.view.replication.role.is_replica() || core.view.disk.loading
}

fn may_begin(core: &Core) -> bool {
    are_called_off(core) || !core.view.replication.ends_moves
}

/// Whether keys that have moved may be removed here. If the node waits for that, a client's pause does not count.
fn may_end(core: &Core) -> bool {
    are_called_off(core)
        || !core.holds_late_writes()
        || core.view.replication.ends_moves && !core.is_handing_over() && !core.scripting.parked.is_busy()
}
