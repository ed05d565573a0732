//! Chooses the way of a request while the slots are spread, and sends the parts of a split one (`engine::split`).

use super::{CoreServer, lending};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;
use crate::base::timestamp::PartOf;
use crate::engine::client::Caller;
use crate::engine::core::Core;
use crate::engine::execute::Call;
use crate::engine::gate::{Place, order};
use crate::engine::spec::{CommandSpec, Flags};
use crate::engine::split::{self, Join};
use crate::engine::{loans, memory_limit, transactions};
use crate::resp::Args;
use crate::runtime::cores::batch::{Origin, Position};
use crate::runtime::cores::order::Sequencer;
use crate::runtime::features::replication::throttle;
use crate::runtime::net::connection::Connection;
use crate::runtime::net::connection::lane::{Entry, Lane};

/// How an accepted request is sent to the cores that run it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Whole(Place),
    /// To this core, which borrows the keys that it lacks. Its place is `AllKeys` or `Transaction`.
    WithLoan(Place, CoreId),
    Split(Join),
}

/// What stands against pinning a request.
#[derive(Clone, Copy)]
pub struct Restraint {
    /// A slow replica limits writes, which must be able to wait then.
    pub is_throttled: bool,
    /// The request is a read, and is alone. No limit for writes or memory concerns it.
    pub is_lone_read: bool,
}

/// The cores that may borrow for a request with these slots.
fn owners_of(core: &Core, slots: &[Slot], is_transaction: bool, watch_cores: CoreSet) -> CoreSet {
    let watched = watch_cores.common(core.slot_cores()).iter().filter(|_| is_transaction && slots.is_empty());
    slots.iter().map(|slot| core.owners.owner(*slot)).chain(watched).collect()
}

/// Adds a request for `owner`, or a split one, to its connection's lane. Returns false if it cannot join it now.
#[inline]
pub fn enter_lane(
    core: &mut Core,
    order: &mut Sequencer,
    (client, connection): (ClientRef, &mut Connection),
    owner: Option<CoreId>,
    restraint: Restraint,
) -> bool {
    // On a full node, a write must see the memory that earlier requests free.
    let may_pin = || {
        !order.is_obstructed()
            && (restraint.is_lone_read || !(restraint.is_throttled || memory_limit::lacks_memory(core)))
    };
    let entry = connection.lane.enter(owner, order.batch(), connection.pending.has_running(), may_pin);
    if entry == Entry::Pin {
        order.pin(client.id);
    }
    entry != Entry::Wait
}

impl CoreServer {
    /// Returns the way of a request that the gate has sent to `place`. `None` if the client's earlier requests must run first.
    pub(super) fn choose_way(
        &mut self,
        client: ClientRef,
        spec: &CommandSpec,
        args: &Args<'_>,
        place: Place,
        is_slot_open: bool,
    ) -> Option<Way> {
        let is_throttled = throttle::is_on(self);
        let (core, connection) = (&mut self.core, self.connections.at(client.index));
        let (own, has_running) = (&core.clients[client.index as usize], connection.pending.has_running());
        let queue = own.transaction.as_ref().map_or(&[][..], |transaction| &transaction.queue);
        let slots = |core: &Core| match place {
            Place::Transaction => transactions::slots_of(core, queue),
            _ => loans::slots_of(core, spec, args),
        };
        let series_core = match connection.lane {
            Lane::One { core, .. } if has_running && own.is_in_series => Some(core),
            _ => None,
        };
        let (owner, join) = match place {
            _ if series_core.is_some() && order::joins_series(own, spec) => (None, None),
            // What another node sends has its order from there.
            _ if place == Place::Connection || own.is_node() => return Some(Way::Whole(place)),
            Place::Core(owner) => (Some(owner), None),
            Place::AllKeys => (None, split::join_of(spec, args)),
            Place::Transaction if transactions::needs_loan(core, queue, own.watch_cores) => {
                (None, split::can_split_transaction(core, own, queue).then_some(Join::Transaction))
            }
            Place::Transaction => {
                (Some(transactions::running_core(core, queue, own.watch_cores.common(core.slot_cores()))), None)
            }
            Place::Connection | Place::Every => {
                return (!has_running).then(|| {
                    connection.lane = Lane::default();
                    Way::Whole(place)
                });
            }
        };
        let tied = &self.mesh.tied_slots;
        let is_tied = !tied.is_empty()
            && (spec.may_write() || place == Place::Transaction)
            && slots(core).is_some_and(|slots| slots.iter().any(|slot| tied.contains(*slot)));
        let join = join
            .filter(|_| !is_tied && series_core.is_none() && split::is_allowed(core) && self.mesh.can_forward_to_all());
        if let Some(owner) = owner.filter(|_| is_slot_open || is_tied) {
            // It must be free to wait: for keys that MIGRATE locks, or for a loan that lets it serve blocked clients.
            let may_go = !has_running || matches!(connection.lane, Lane::One { core, .. } if core == owner);
            return may_go.then(|| {
                connection.lane = Lane::One { core: owner, batch: None };
                Way::Whole(place)
            });
        }
        let is_lone_read = !has_running && place == Place::AllKeys && !spec.may_write();
        let restraint = Restraint { is_throttled, is_lone_read };
        if (owner.is_some() || join.is_some())
            && enter_lane(core, &mut self.mesh.order, (client, connection), owner, restraint)
        {
            return Some(join.map_or(Way::Whole(place), Way::Split));
        }
        if owner.is_some() || has_running && series_core.is_none() {
            return None;
        }
        // It runs alone, or behind other requests that wait for a loan on the same core.
        let own = &core.clients[client.index as usize];
        let slots = match &own.transaction {
            Some(transaction) => transactions::slots_of(core, &transaction.queue),
            None if spec.flags.has(Flags::LATE) => None,
            None => loans::slots_of(core, spec, args),
        };
        let owners = slots.map(|slots| owners_of(core, &slots, place == Place::Transaction, own.watch_cores));
        let borrower = series_core.unwrap_or_else(|| lending::borrower(core.id, owners));
        (owners.is_some() || borrower == CoreId::FIRST).then(|| {
            connection.lane = Lane::One { core: borrower, batch: None };
            Way::WithLoan(if place == Place::Transaction { place } else { Place::AllKeys }, borrower)
        })
    }

    /// Sends each part of a request to the owner of its keys, which may be this core.
    pub(super) fn begin_split(&mut self, call: &Call<'_>, join: Join) {
        let (core, mesh, index) = (&mut self.core, &mut self.mesh, call.caller.client.index);
        let pending = &mut self.connections.at(index).pending;
        let (whole, place) = (pending.reserve_split(join, call.caller.wants_reply), mesh.order.next_place());
        let mut position = |step, part_of| Position {
            sequence: pending.reserve_part(whole),
            place,
            step,
            origin: Origin::Split(part_of),
        };
        // The memory was checked for the whole request.
        let caller = Caller { must_not_wait: true, ..call.caller };
        core.stats.requests_split += 1;
        if join != Join::Transaction {
            let (mut first, mut step) = (1, 0);
            while first < call.args.len() {
                let (owner, arguments) = split::next_part(core, call.command.spec(), &call.args, first);
                first = arguments.end;
                let part = Call { caller, slot: None, ..*call };
                mesh.forward_part(owner, &part, arguments, position(step, PartOf::Command));
                step += 1;
            }
            return;
        }
        core.stats.called(call.command, 0, false, false);
        let client = &mut core.clients[index as usize];
        let transaction = client.transaction.take().expect("the gate has found a transaction");
        for (queued, step) in transaction.queue.iter().zip(0..) {
            client.writes.note_command(queued.command.spec().flags);
            let part = Call { command: queued.command, caller, slot: queued.slot, args: queued.args.as_args() };
            let owner = queued.slot.map_or(core.id, |slot| core.owners.owner(slot));
            mesh.forward_part(owner, &part, 1..part.args.len(), position(step, PartOf::Transaction));
        }
        client.end_caching();
    }
}
