//! Scripts that take too long.
//!
//! Redis answers its clients from within the script then. Here the script stands still between two slices, in which its core serves
//! whoever comes: with BUSY, but for the few commands that are allowed then.
//!
//! A parked script is *half done* if it has written, or its transaction has. The journal keeps these commands aside, so files
//! and replicas get all of them or none. Snapshots and failovers wait for it. Only its own writes keep it from being killed.
//!
//! Until the script ends, no key of any core expires or is evicted, and FLUSHALL waits. So does what a replica is sent by its primary.

use super::run::{Came, Failure, Script, now_us, reply_of};
use super::{Running, Scripting};
use crate::base::clock::UnixMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;
use crate::cluster::view::{ClusterView, Serving};
use crate::engine::client::Caller;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::execute::{self, Call};
use crate::engine::loans;
use crate::engine::table::table;
use crate::resp::{Reply, ReplyBuffer, RespVersion};
use crate::script::{Outcome, Supply};

/// How long the script goes on before the core looks after its clients.
pub(super) const SLICE_US: u64 = 2_000;

const KILLED: &[u8] = b"Script killed by user with SCRIPT KILL...";
const GIVEN_UP: &[u8] = b"This core gets other data";

/// A script that stands still.
pub(super) struct Parked {
    script: Script,
    running: Running,
    caller: Caller,
    /// By which the keys expire that it sees.
    time_of_keys: UnixMillis,
    /// The cluster as it was at the script's first write, if it has changed since.
    view: Option<ClusterView>,
    /// Under which number its client awaits the reply; the runtime says it.
    sequence: u32,
    /// The cores whose keys it had borrowed when it began. Each slice needs them again.
    lenders: CoreSet,
    /// What it is to end with.
    killed: Option<&'static [u8]>,
}

/// What all cores know about a parked script.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Busy {
    is_function: bool,
    is_half_done: bool,
    is_transaction: bool,
    client_id: u64,
    lenders: CoreSet,
}

/// For how long a parked script goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stretch {
    Slice,
    ToItsEnd,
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
    let lenders = loans::lenders_for_script(core);
    let parked = Parked { script, running, caller, time_of_keys, view: None, sequence: 0, lenders, killed: None };
    core.scripting.parked = Some(Box::new(parked));
    core.set_time_of_keys(time_of_keys);
}

impl Scripting {
    /// The script that stands still, if any.
    pub fn slow_script(&self) -> Option<&Running> {
        self.parked.as_ref().map(|parked| &parked.running)
    }

    /// Whether the script that stands still has written, so that it must not be killed.
    pub fn has_slow_script_written(&self) -> bool {
        self.parked.as_ref().is_some_and(|parked| parked.script.run.has_written() && parked.killed.is_none())
    }

    /// Makes the script that stands still end with an error in its next slice.
    pub fn kill_slow_script(&mut self) {
        if let Some(parked) = &mut self.parked {
            parked.killed.get_or_insert(KILLED);
            tracing::info!("Lua script killed by user with SCRIPT KILL.");
        }
    }
}

impl Core {
    /// Whether a script of any core has been running for too long: nearly everything is refused. Expiry, eviction and the ends of MIGRATE and
    /// RESTORE and what a primary sends wait, so that the script finds the same keys as when it began.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.has_parked_script() || !self.scripting.busy_elsewhere.is_empty() || self.scripting.transaction.is_some()
    }

    /// Whether a script is parked on any core. Unlike [`Core::is_busy`], this core's suspended transaction does not count.
    pub fn is_any_script_parked(&self) -> bool {
        self.has_parked_script() || !self.scripting.busy_elsewhere.is_empty()
    }

    /// Keeps the node busy for a transaction in pieces, whose script is parked. It may go on with the keys of any core.
    pub fn suspend_transaction(&mut self, client_id: u64, is_half_done: bool) {
        let (is_function, lenders) = (self.all_busy().any(|busy| busy.is_function), self.slot_cores());
        self.scripting.transaction = Some(Busy { is_function, is_half_done, is_transaction: true, client_id, lenders });
    }

    /// Whether a transaction of any core is suspended.
    pub fn is_transaction_suspended(&self) -> bool {
        self.all_busy().any(|busy| busy.is_transaction)
    }

    /// Undoes [`Core::suspend_transaction`].
    pub fn resume_transaction(&mut self) {
        self.scripting.transaction = None;
        self.set_time_of_keys(self.keyspace.now());
    }

    /// Whether such a script runs on this core.
    #[inline]
    pub fn has_parked_script(&self) -> bool {
        self.scripting.parked.is_some()
    }

    /// Whether such a script may use keys of this core: it runs here, or has borrowed them.
    #[inline]
    pub fn is_under_script(&self) -> bool {
        self.has_parked_script() || self.is_busy() && self.all_busy().any(|busy| busy.lenders.contains(self.id))
    }

    /// Hands the parked script to a caller that resumes it by itself. The core is no longer busy.
    pub(super) fn take_parked_script(&mut self) -> Option<Script> {
        let parked = self.scripting.parked.take()?;
        self.set_time_of_keys(parked.time_of_keys);
        Some(parked.script)
    }

    /// What the other cores must know about this core's parked script or suspended transaction.
    pub fn own_busy(&self) -> Option<Busy> {
        self.scripting.transaction.or_else(|| self.busy_of_script())
    }

    fn busy_of_script(&self) -> Option<Busy> {
        let parked = self.scripting.parked.as_ref()?;
        let is_half_done = parked.script.run.is_half_done() && parked.killed != Some(GIVEN_UP);
        Some(Busy {
            is_function: parked.running.is_function,
            is_half_done,
            is_transaction: false,
            client_id: parked.caller.client.id,
            lenders: parked.lenders,
        })
    }

    /// Whether the parked script of this core or its transaction has changed keys, and the journal lacks that.
    pub fn has_half_done_script(&self) -> bool {
        self.busy_of_script().is_some_and(|busy| busy.is_half_done)
    }

    /// The same for the script of any core.
    #[inline]
    pub fn is_any_script_half_done(&self) -> bool {
        self.is_busy() && self.all_busy().any(|busy| busy.is_half_done)
    }

    fn all_busy(&self) -> impl Iterator<Item = Busy> {
        self.own_busy().into_iter().chain(self.scripting.busy_elsewhere.iter().map(|(_, busy)| *busy))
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
        // The handover waits for a script that has written, and for a suspended transaction that may.
        let is_awaited = || self.all_busy().any(|busy| busy.is_transaction && busy.is_half_done);
        let may_go_on =
            |parked: &Parked| parked.killed.is_some() || only_reads(parked) || parked.script.run.is_half_done();
        self.scripting
            .parked
            .as_ref()
            .is_some_and(|parked| may_go_on(parked) || !self.is_handing_over() || is_awaited())
    }

    /// The script that has just been parked is to be answered under this number.
    pub fn answer_parked_as(&mut self, sequence: u32) {
        if let Some(parked) = &mut self.scripting.parked {
            parked.sequence = sequence;
        }
    }

    /// The cores whose keys the parked script needs for its next slice, and which this core does not have now.
    pub fn lenders_of_parked_script(&self) -> CoreSet {
        let parked = self.scripting.parked.as_deref().filter(|parked| parked.killed != Some(GIVEN_UP));
        parked.map_or_else(CoreSet::default, |parked| parked.lenders.without(loans::here(self)))
    }

    /// Whether a script of this client has been running for too long, and may use keys of this core.
    pub fn is_busy_with(&self, client_id: u64) -> bool {
        let uses_keys = |busy: Busy| busy.client_id == client_id && busy.lenders.contains(self.id);
        self.scripting.parked.as_ref().is_some_and(|parked| parked.caller.client.id == client_id)
            || self.all_busy().any(uses_keys)
    }

    /// Whether a script of another client than this one has been running for too long, on any core.
    pub fn is_busy_for(&self, client_id: u64) -> bool {
        self.all_busy().any(|busy| busy.client_id != client_id)
    }

    /// The script that stands still must not write any more. If it has written, it fails: its writes will not last.
    pub fn forbid_parked_writes(&mut self) {
        if self.has_half_done_script() {
            self.give_parked_script_up();
        }
        if let Some(parked) = &mut self.scripting.parked {
            parked.script.run.forbid_writes();
        }
    }

    /// What the script has read will not hold any more: it is to end. Its writes so far are recorded now, so that the
    /// replication offset stands for the data.
    pub fn give_parked_script_up(&mut self) {
        if let Some(parked) = &mut self.scripting.parked {
            parked.killed = Some(GIVEN_UP);
            self.journal.bring_unit_back();
            self.journal.close_unit();
        }
    }

    /// The view of the cluster has replaced `old`. A half-done script keeps its view, so that a failure elsewhere does not
    /// end it halfway. It loses only the slots that another node has now.
    pub fn keep_view_for_script(&mut self, old: ClusterView) {
        let Some(parked) = self.scripting.parked.as_mut().filter(|parked| parked.script.run.is_half_done()) else {
            return;
        };
        let view = parked.view.get_or_insert(old);
        let is_lost = |slot: &Slot| {
            matches!(self.cluster.serving(*slot), Serving::Elsewhere { .. }) && self.cluster.open(*slot).is_none()
        };
        Slot::all().filter(is_lost).for_each(|slot| view.release(slot));
    }

    /// What is refused while a script runs.
    #[cold]
    pub fn busy_error(&self) -> CommandError {
        if self.all_busy().next().is_some_and(|busy| busy.is_function) { BUSY_WITH_FUNCTION } else { BUSY_WITH_SCRIPT }
    }

    /// Notes the state of another core's parked script, or its end.
    pub fn note_busy(&mut self, core: CoreId, busy: Option<Busy>) {
        self.scripting.busy_elsewhere.retain(|(other, _)| *other != core);
        self.scripting.busy_elsewhere.extend(busy.map(|busy| (core, busy)));
        self.set_time_of_keys(self.keyspace.now());
    }

    /// Goes on with the script that is parked. Its reply, if it is done, is an effect. The time of keys
    /// stays the script's, for the rest of its transaction: the caller sets it back.
    pub fn go_on_with_script(&mut self, stretch: Stretch) {
        let Some(mut parked) = self.scripting.parked.take() else { return };
        let supply = parked.killed.map_or(Supply::GoOn, |text| Supply::Kill(text.to_vec()));
        let until_us = (parked.killed.is_none() && stretch == Stretch::Slice).then(|| now_us() + SLICE_US);
        self.set_time_of_keys(parked.time_of_keys);
        let was_held = self.journal.hold();
        let present_view = parked.view.take().map(|view| std::mem::replace(&mut self.cluster, view));
        let came = parked.script.go_on(self, supply, until_us);
        parked.view = present_view.map(|view| std::mem::replace(&mut self.cluster, view));
        if matches!(came, Came::ToAnEnd(_)) {
            self.journal.bring_unit_back();
        }
        if !was_held {
            self.journal.end_transaction();
        }
        match came {
            Came::ThisFar => self.scripting.parked = Some(parked),
            Came::ToAnEnd(outcome) => {
                let Parked { script, running, caller, sequence, killed, .. } = *parked;
                let Script { machine, run } = script;
                // A script that has changed nothing can be sent again when the new data are there.
                let can_retry = !run.is_half_done() && (self.disk.loading || self.replication.role.is_replica());
                self.scripting.put_back(machine);
                let failed = !matches!(outcome, Outcome::Reply { failed: false, .. });
                count(self, caller, run.slot(), &running, failed);
                let outcome = match killed == Some(GIVEN_UP) {
                    true if can_retry => Err(Failure { error: CommandError::Loading, is_counted: false }),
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
