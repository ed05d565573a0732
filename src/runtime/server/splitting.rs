//! Sends the parts of a split request (`engine::split`).

use super::message::Message;
use crate::base::timestamp::PartOf;
use crate::engine::call::{Call, Caller};
use crate::engine::core::Core;
use crate::engine::split::{self, Join};
use crate::runtime::cores::batch::{Admission, Position};
use crate::runtime::cores::mesh::Mesh;
use crate::runtime::net::connection::Connection;

/// Sends each part of a request to the owner of its keys, which may be this core.
pub fn send_parts(core: &mut Core, mesh: &mut Mesh<Message>, connection: &mut Connection, call: &Call<'_>, join: Join) {
    let (pending, index) = (&mut connection.pending, call.caller.client.index);
    let (whole, place) = (pending.reserve_split(join, call.caller.wants_reply), mesh.order.next_place());
    let mut position = |step, part_of| Position {
        sequence: pending.reserve_part(whole),
        place,
        step,
        admission: Admission::Split(part_of),
    };
    // The memory was checked for the whole request.
    let caller = Caller { must_not_wait: true, ..call.caller };
    core.stats.requests_split += 1;
    if join != Join::Transaction {
        let part = Call { caller, slot: None, ..*call };
        let mut step = 0;
        split::for_each_part(core, call.command.spec(), &call.args, |owner, arguments| {
            mesh.forward_part(owner, &part, arguments, position(step, PartOf::Command));
            step += 1;
        });
        return;
    }
    core.stats.called(call.command, 0, false, false);
    let client = &mut core.clients[index as usize];
    let transaction = client.transaction.take().expect("the gate has found a transaction");
    for (queued, step) in transaction.queue.iter().zip(0..) {
        client.writes.note_command(queued.command.spec().flags);
        let part = Call { command: queued.command, caller, slot: queued.slot, args: queued.args.as_args() };
        let owner = queued.slot.map_or(core.view.id, |slot| core.view.owners.owner(slot));
        mesh.forward_part(owner, &part, 1..part.args.len(), position(step, PartOf::Transaction));
    }
    client.end_caching();
}
