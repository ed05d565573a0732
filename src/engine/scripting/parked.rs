//! Scripts that take too long.
//!
//! Redis answers its clients from within the script then. Here the script stands still between two slices, in which its core serves
//! whoever comes: with BUSY, but for the few commands that are allowed then. Only scripts that have not written are parked: others
//! could not be killed anyway, and what they have changed would show half done.
//!
//! Until the script ends, no key of any core expires or is evicted, and FLUSHALL waits. So does what a replica is sent by its primary.

use super::run::{Came, Failure, Script, now_us, reply_of};
use super::{Running, Scripting};
use crate::base::clock::UnixMillis;
use crate::base::core_id::CoreId;
use crate::base::slot::Slot;
use crate::engine::client::Caller;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::execute::{self, Call};
use crate::engine::table::table;
use crate::resp::{Reply, ReplyBuffer, RespVersion};
use crate::script::{Outcome, Supply};

/// How long the script goes on before the core looks after its clients.
const SLICE_US: u64 = 2_000;

const KILLED: &[u8] = b"Script killed by user with SCRIPT KILL...";
const GIVEN_UP: &[u8] = b"This core gets other data";

/// A script that stands still.
pub(super) struct Parked {
    script: Script,
    running: Running,
    caller: Caller,
    /// By which the keys expire that it sees.
    time_of_keys: UnixMillis,
    /// Under which number its client awaits the reply; the runtime says it.
    sequence: u32,
    /// What it is to end with.
    killed: Option<&'static [u8]>,
}

/// Leaves a script standing.
pub(super) fn park(core: &mut Core, caller: Caller, script: Script, running: Running) {
    let Running { name, is_function, begun_us, .. } = &running;
    tracing::warn!(
        "Slow script detected: still in execution after {} milliseconds. You can try killing the script using the {} \
         command. Script name is: {}.",
        now_us().saturating_sub(*begun_us) / 1000,
        if *is_function { "FUNCTION KILL" } else { "SCRIPT KILL" },
        String::from_utf8_lossy(name)
    );
    let time_of_keys = core.keyspace.now();
    core.scripting.parked = Some(Box::new(Parked { script, running, caller, time_of_keys, sequence: 0, killed: None }));
    core.set_time_of_keys(time_of_keys);
}

impl Scripting {
    /// The script that stands still, if any.
    pub fn slow_script(&self) -> Option<&Running> {
        self.parked.as_ref().map(|parked| &parked.running)
    }

    /// Makes the script that stands still end with an error in its next slice.
    pub fn kill_slow_script(&mut self) {
        if let Some(parked) = &mut self.parked {
            parked.killed = Some(KILLED);
            tracing::info!("Lua script killed by user with SCRIPT KILL.");
        }
    }
}

impl Core {
    /// Whether a script of any core has been running for too long: nearly everything is refused. Expiry, eviction and the ends of MIGRATE and
    /// RESTORE and what a primary sends wait, so that the script finds the same keys as when it began.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.has_parked_script() || !self.scripting.busy_elsewhere.is_empty()
    }

    /// Whether such a script runs on this core.
    #[inline]
    pub fn has_parked_script(&self) -> bool {
        self.scripting.parked.is_some()
    }

    /// Whether writes wait until this node, or some of its slots, are handed over.
    pub fn is_handing_over(&self) -> bool {
        self.pause.holds_all_writes() || self.migration.held.is_some()
    }

    /// Whether there is such a script, and it may go on: it might write, and is not to while the node or some of its slots are being handed
    /// over. That may take seconds, a pause that a client asks for any time: that one does not hold it.
    pub fn has_script_to_go_on_with(&self) -> bool {
        // In a transaction, what stands behind it may write.
        let only_reads = |parked: &Parked| parked.script.run.only_reads() && !parked.caller.must_not_wait;
        let may_go_on = |parked: &Parked| parked.killed.is_some() || only_reads(parked);
        self.scripting.parked.as_ref().is_some_and(|parked| may_go_on(parked) || !self.is_handing_over())
    }

    /// The script that has just been parked is to be answered under this number.
    pub fn answer_parked_as(&mut self, sequence: u32) {
        if let Some(parked) = &mut self.scripting.parked {
            parked.sequence = sequence;
        }
    }

    /// Whether the script that stands still cannot go on before this core has all keys.
    pub fn does_parked_script_lack_keys(&self) -> bool {
        let needs_keys = |parked: &Parked| parked.caller.needs_all_keys && parked.killed != Some(GIVEN_UP);
        self.scripting.parked.as_deref().is_some_and(needs_keys) && !self.has_all_keys()
    }

    /// Whether a script of this client has been running for too long.
    pub fn is_busy_with(&self, client_id: u64) -> bool {
        self.scripting.parked.as_ref().is_some_and(|parked| parked.caller.client.id == client_id)
    }

    /// The script that stands still must not write any more.
    pub fn forbid_parked_writes(&mut self) {
        if let Some(parked) = &mut self.scripting.parked {
            parked.script.run.forbid_writes();
        }
    }

    /// What the script has read will not hold any more: it is to end.
    pub fn give_parked_script_up(&mut self) {
        if let Some(parked) = &mut self.scripting.parked {
            parked.killed = Some(GIVEN_UP);
        }
    }

    /// What is refused while a script runs.
    #[cold]
    pub fn busy_error(&self) -> CommandError {
        match &self.scripting.parked {
            Some(parked) if parked.running.is_function => BUSY_WITH_FUNCTION,
            Some(_) => BUSY_WITH_SCRIPT,
            None => self.scripting.busy_elsewhere.first().map_or(BUSY_WITH_SCRIPT, |(_, error)| error.clone()),
        }
    }

    /// Another core has a script that takes too long, and refuses requests with this; or it has none any more.
    pub fn note_busy(&mut self, core: CoreId, error: Option<CommandError>) {
        self.scripting.busy_elsewhere.retain(|(busy, _)| *busy != core);
        self.scripting.busy_elsewhere.extend(error.map(|error| (core, error)));
        self.set_time_of_keys(self.keyspace.now());
    }

    /// Goes on with the script that is parked, for a while. Its reply, if it is done, is an effect. The time of keys
    /// stays the script's, for the rest of its transaction: the caller sets it back.
    pub fn go_on_with_script(&mut self) {
        let Some(mut parked) = self.scripting.parked.take() else { return };
        let supply = parked.killed.map_or(Supply::GoOn, |text| Supply::Kill(text.to_vec()));
        let until_us = parked.killed.is_none().then(|| now_us() + SLICE_US);
        self.set_time_of_keys(parked.time_of_keys);
        let came = parked.script.go_on(self, supply, until_us);
        match came {
            Came::ThisFar => self.scripting.parked = Some(parked),
            Came::ToAnEnd(outcome) => {
                let Parked { script, running, caller, sequence, killed, .. } = *parked;
                let Script { machine, run } = script;
                if let Some(seen) = run.seen_reach(self) {
                    super::run::share_reach(self, &running.name, running.is_function, seen);
                }
                self.scripting.put_back(machine);
                self.scripting.unload_gone();
                let failed = !matches!(outcome, Outcome::Reply { failed: false, .. });
                count(self, caller, run.slot(), &running, failed);
                let outcome = match killed == Some(GIVEN_UP) {
                    true => Err(Failure { error: CommandError::STATE_CHANGED, is_counted: false }),
                    false => reply_of(self, &caller, outcome),
                };
                let reply = outcome.unwrap_or_else(|Failure { error, is_counted }| {
                    let line = error.line();
                    if !is_counted {
                        self.stats.error(&line);
                    }
                    let mut reply = ReplyBuffer::new();
                    Reply::new(&mut reply, RespVersion::V2).error(&line);
                    reply
                });
                self.effects.push(Effect::Answer {
                    to: caller.client,
                    sequence,
                    reply: Box::new(reply),
                    has_run: true,
                });
            }
        }
    }
}

/// Counts a script that has stood still, for INFO, SLOWLOG and LATENCY.
fn count(core: &mut Core, caller: Caller, slot: Option<Slot>, running: &Running, failed: bool) {
    let Running { words, begun_us, .. } = running;
    let args = words.as_args();
    if let Some(command) = args.get(0).and_then(|name| table().find(name)) {
        let duration_us = now_us().saturating_sub(*begun_us);
        execute::count_late(core, &Call { command, caller, slot, args }, duration_us * 1000, failed);
    }
}

pub const BUSY_WITH_SCRIPT: CommandError =
    CommandError::text_static("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.");
const BUSY_WITH_FUNCTION: CommandError = CommandError::text_static(
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
);
