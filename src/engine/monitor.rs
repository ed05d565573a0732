//! MONITOR: a line for each command, to every client that asked for it, on whatever core it is.

use bytes::Bytes;

use super::call::{Call, Caller};
use super::client::Endpoint;
use super::core::{Core, Effect};
use super::fieldsets;
use super::redact::redacted;
use super::spec::Flags;
use crate::base::words::quote_into;
use crate::resp::Args;

/// What stands in place of an address for commands that a script has called.
pub(super) const SCRIPT_SOURCE: &str = "lua";

/// A call that monitors wait for. They do not see it if it is refused where it was to run, such as for lack of memory.
pub struct Expected {
    /// How often its command had been refused before.
    rejected_count: u64,
}

impl Expected {
    /// Must come before the call runs. `None` without monitors.
    #[inline(always)]
    pub fn new(core: &mut Core, call: &Call<'_>) -> Option<Expected> {
        (!core.clients.monitors().is_empty()).then(|| Expected { rejected_count: core.stats.of(call.command).rejected })
    }

    /// Does what [`feed`] does, unless the call has been refused.
    #[cold]
    pub fn feed(self, core: &mut Core, call: &Call<'_>, peer: Option<&Endpoint>) {
        if core.stats.of(call.command).rejected == self.rejected_count {
            feed(core, call, peer);
        }
    }
}

/// Feeds a request to all monitors after it has run, so that SELECT shows the database that it has chosen. `peer` is
/// the address of the client, if that is on another core.
pub fn feed(core: &mut Core, call: &Call<'_>, peer: Option<&Endpoint>) {
    let spec = call.command.spec();
    if !spec.flags.has_any(Flags::SKIP_MONITOR.and(Flags::ADMIN)) {
        let shown = redacted(spec, &call.args);
        send_line(core, &call.caller, &shown.as_ref().map_or(fieldsets::as_sent(call), |args| args.as_args()), peer);
    }
}

/// Feeds a request that runs a script, before it runs: its line precedes those of the commands that the script calls.
/// Does nothing for other requests.
pub fn feed_script(core: &mut Core, call: &Call<'_>, peer: Option<&Endpoint>) {
    if call.command.spec().runs_script() {
        send_line(core, &call.caller, &call.args, peer);
    }
}

fn send_line(core: &mut Core, caller: &Caller, shown: &Args<'_>, peer: Option<&Endpoint>) {
    let line = Bytes::from(line_of(core, caller, shown, peer));
    let lines = core.clients.monitors().iter().map(|to| Effect::MonitorLine { to: *to, line: line.clone() });
    core.effects.extend(lines);
}

fn line_of(core: &mut Core, caller: &Caller, shown: &Args<'_>, peer: Option<&Endpoint>) -> Vec<u8> {
    let now_us = core.time.clock.unix_us();
    let (db, peer) = match core.own_client(caller.client) {
        Some(client) => (client.db, source(&client.peer)),
        None => (caller.db, peer.map(source).unwrap_or_default()),
    };
    let mut line = format!("+{}.{:06} [{db} {peer}]", now_us / 1_000_000, now_us % 1_000_000).into_bytes();
    for argument in shown.iter() {
        line.push(b' ');
        quote_into(argument, &mut line);
    }
    line.extend_from_slice(b"\r\n");
    line
}

/// Where a request came from, as the line shows it.
fn source(peer: &Endpoint) -> String {
    match peer {
        Endpoint::Unix(path) if path == SCRIPT_SOURCE => path.clone(),
        Endpoint::Unix(path) => format!("unix:{path}"),
        Endpoint::Tcp(_) => peer.to_string(),
    }
}
