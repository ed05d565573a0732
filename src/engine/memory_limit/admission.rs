//! What a request reserves for its reply before it runs (`memory::line`).
//!
//! A read is tried out, so a short range of a large value reserves nothing. Any other request is judged by the values of its keys,
//! and a script also by those that have just run. A wrong guess costs only time.

use crate::engine::call::{Call, Caller};
use crate::engine::context::Context;
use crate::engine::core::Core;
use crate::engine::keys;
use crate::engine::memory::LARGE_REQUEST_BYTES;
use crate::engine::row::{DataHandler, Run, handler_of};
use crate::engine::spec::{CommandSpec, Flags, Group};
use crate::keyspace::{Key, NotesWanted, stored_bytes};
use crate::resp::{Allowance, Args, Reply, ReplyBuffer};

/// A reply and the lists that it is made from take about so many times the memory of a value.
const GROWTH_FACTOR: usize = 4;
/// A fast command with at most so many arguments returns few elements, or frees those that it returns.
const FEW_ARGUMENTS: usize = 7;

/// The bytes that a call may need. 0 if they are few.
pub fn bytes_of_call(core: &mut Core, call: &Call<'_>) -> usize {
    let spec = call.command.spec();
    let of_values = bytes_of_commands(core, call.caller.db, [(spec, call.args)]);
    let recent_bytes = core.memory.work.recent_bytes_of(call.caller.client.id);
    match *handler_of(call.command) {
        _ if recent_bytes >= LARGE_REQUEST_BYTES => of_values.max(recent_bytes),
        Run::OnKeys(handler) if !(spec.flags.has_any(Flags::REPLICATES) || core.key_users.is_borrowing()) => {
            // A reply can be far larger than its values, as that of SRANDMEMBER.
            let if_large = if of_values == 0 { usize::MAX } else { of_values };
            if has_large_reply(core, call, handler) { if_large } else { 0 }
        }
        _ => of_values,
    }
}

/// The bytes that these commands may need together. 0 if they are few.
pub fn bytes_of_commands<'a>(
    core: &Core,
    db: u16,
    commands: impl IntoIterator<Item = (&'a CommandSpec, Args<'a>)>,
) -> usize {
    let mut script_bytes = 0;
    let mut values_bytes = 0;
    for (spec, args) in
        commands.into_iter().filter(|(spec, args)| !spec.flags.has(Flags::FAST) || args.len() > FEW_ARGUMENTS)
    {
        if spec.runs_script() {
            script_bytes = core.memory.script_bytes(core.time.clock.monotonic_us() / 1000);
        }
        // A request with wrong keys fails by itself.
        let indexes = keys::indexes(spec, &args).into_iter().flatten();
        // XCLAIM returns entries although its row says that it only changes them.
        let may_claim = spec.group == Group::Stream && !spec.flags.has(Flags::DENYOOM);
        let read = indexes.filter(|index| may_claim || keys::access_at(spec, &args, *index).key_use().reads);
        for key in read.filter_map(|index| args.get(index)) {
            values_bytes += stored_bytes(&core.keyspace, db.into(), Key::new(key));
        }
    }
    let bytes = values_bytes.saturating_mul(GROWTH_FACTOR).max(script_bytes);
    if bytes > LARGE_REQUEST_BYTES { bytes } else { 0 }
}

/// Runs the handler of a read, and drops its reply. That counts nothing, announces nothing and removes no expired key.
fn has_large_reply(core: &mut Core, call: &Call<'_>, handler: DataHandler) -> bool {
    let keyspace = &mut core.keyspace;
    let stats = keyspace.stats;
    let wanted = keyspace.notes_wanted();
    let keeps_expired = keyspace.keeps_expired();
    let expiry_time = keyspace.expiry_time();
    keyspace.no_touch = true;
    keyspace.set_notes(NotesWanted { missed: false, ..wanted });
    keyspace.set_clock(keyspace.now(), true);
    let mut output = ReplyBuffer::new();
    output.allow(Allowance { memory_bytes: LARGE_REQUEST_BYTES / 2, ..Allowance::UNLIMITED });
    let caller = Caller { tracks: false, ..call.caller };
    core.running.may_read_long = true;
    // The real call has the same error.
    _ = handler(&mut Context::new(core, caller, call.slot, Reply::new(&mut output, caller.resp)).data(), &call.args);
    core.running.may_read_long = false;
    core.running.wait = None;
    // A long read waits between its slices, but a client that caches gets none.
    let is_too_long = core.running.long_read.take().is_some() && call.caller.tracks;
    let keyspace = &mut core.keyspace;
    keyspace.set_clock(keyspace.now(), keeps_expired);
    keyspace.expire_as_of(expiry_time);
    keyspace.set_notes(wanted);
    keyspace.stats = stats;
    is_too_long || output.is_cut_off()
}
