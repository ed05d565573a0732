//! Scripts that take too long, or wait for other cores.
//!
//! Redis answers its clients from within the script then. Here the script stands still between two slices, in which its core serves
//! whoever comes: with BUSY, but for the few commands that are allowed then.
//!
//! A script that is parked for a `detour` is not *slow* before `busy-reply-threshold`. Until then clients wait for it, as they
//! would on one core, and it counts as half done.
//!
//! A parked script is *half done* if it has written, or its transaction has. The journal keeps these commands aside, so files
//! and replicas get all of them or none. Snapshots and failovers wait for it. Only its own writes keep it from being killed.
//!
//! Until the script ends, no key of any core expires or is evicted, and FLUSHALL waits. So does what a replica is sent by its primary.

use super::run::{Came, Failure, Script, now_us, reply_of};
use super::{Running, Scripting};
use crate::base::clock::UnixMillis;
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::guards::Guard;
use crate::base::slot::Slot;
use crate::cluster::view::{ClusterView, Serving};
use crate::engine::client::Caller;
use crate::engine::core::{Core, Effect};
use crate::engine::error::CommandError;
use crate::engine::execute::{self, Call, PartialResult};
use crate::engine::loans;
use crate::engine::table::table;
use crate::script::{Outcome, Supply, error_reply};

/// How long the script goes on before the core looks after its clients.
pub(super) const SLICE_US: u64 = 2_000;

const KILLED: &[u8] = b"Script killed by user with SCRIPT KILL...";
const GIVEN_UP: &[u8] = b"This core gets other data";

/// A script that stands still.
pub(super) struct Parked {
    script: Script,
    running: Running,
    caller: Caller,
    /// From which its relative expiries count.
    time_of_keys: UnixMillis,
    /// By which the keys expire that it sees.
    expiry_time: UnixMillis,
    /// The cluster as it was at the script's first write, if it has changed since.
    view: Option<ClusterView>,
    /// Under which number its client awaits the reply; the runtime says it.
    sequence: u32,
    /// The cores whose keys it has borrowed. Each slice needs them again.
    lenders: CoreSet,
    /// What it is to end with.
    killed: Option<&'static [u8]>,
    patience: Patience,
}

/// When a parked script becomes slow. Times are in microseconds, and `u64::MAX` is never.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Patience {
    /// So long after its first detour. That wait is no fault of the script, unlike a loop of detours.
    Left(u64),
    Until(u64),
    Over,
}

impl Parked {
    fn is_slow(&self) -> bool {
        self.patience == Patience::Over
    }

    fn awaits_answers(&self) -> bool {
        self.killed.is_none() && self.script.detour.as_ref().is_some_and(|detour| !detour.has_all_answers())
    }

    /// Returns when the slice ends that begins now.
    fn begin_slice(&mut self) -> u64 {
        let until_us = match self.patience {
            Patience::Left(left_us) => now_us().saturating_add(left_us),
            Patience::Until(until_us) => until_us,
            Patience::Over => return now_us() + SLICE_US,
        };
        self.patience = Patience::Until(until_us);
        until_us
    }

    /// The script has just stopped. Notes whether it has taken too long.
    fn end_slice(&mut self) {
        let is_late = matches!(self.patience, Patience::Until(until_us) if now_us() >= until_us);
        if self.is_slow() || self.script.detour.is_some() && !is_late {
            return;
        }
        self.patience = Patience::Over;
        let Running { name, is_function, .. } = &self.running;
        tracing::warn!(
            "Slow script detected: still in execution after {} milliseconds. You can try killing the script using the {} \
         command. Script name is: {}.",
            self.running.duration_ms(),
            if *is_function { "FUNCTION KILL" } else { "SCRIPT KILL" },
            String::from_utf8_lossy(name)
        );
    }

    fn busy(&self) -> Busy {
        Busy {
            is_function: self.running.is_function,
            is_half_done: (self.script.run.is_half_done() || !self.is_slow()) && self.killed != Some(GIVEN_UP),
            is_transaction: false,
            is_slow: self.is_slow(),
            client_id: self.caller.client.id,
            lenders: self.lenders,
        }
    }
}

/// What all cores know about a parked script.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Busy {
    is_function: bool,
    is_half_done: bool,
    is_transaction: bool,
    is_slow: bool,
    client_id: u64,
    lenders: CoreSet,
}

impl Busy {
    /// Whether the script may still be parked when something else begins at the barrier. A mere detour ends before.
    pub fn may_last(self) -> bool {
        self.is_slow || self.is_transaction
    }
}

/// For how long a parked script goes on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stretch {
    Slice,
    ToItsEnd,
}

/// Leaves a script standing that was to be slow at `until_us`.
pub(super) fn park(core: &mut Core, caller: Caller, script: Script, running: Running, until_us: Option<u64>) {
    let (time_of_keys, expiry_time) = (core.keyspace.now(), core.keyspace.expiry_time());
    let lenders = loans::lenders_for_script(core);
    let patience = Patience::Left(until_us.map_or(u64::MAX, |until_us| until_us.saturating_sub(now_us())));
    let mut parked = Parked {
        script,
        running,
        caller,
        time_of_keys,
        expiry_time,
        view: None,
        sequence: 0,
        lenders,
        killed: None,
        patience,
    };
    parked.end_slice();
    core.scripting.parked = Some(Box::new(parked));
    core.set_time_of_keys(time_of_keys);
}

impl Scripting {
    /// What the other cores must know about this core's parked script or suspended transaction.
    pub fn own_busy(&self) -> Option<Busy> {
        let of_script = self.parked.as_deref().map(Parked::busy);
        let is_slow = of_script.is_some_and(|busy| busy.is_slow);
        self.transaction.map(|busy| Busy { is_slow: busy.is_slow || is_slow, ..busy }).or(of_script)
    }

    fn all_busy(&self) -> impl Iterator<Item = Busy> {
        self.own_busy().into_iter().chain(self.busy_elsewhere.iter().map(|(_, busy)| *busy))
    }

    /// Whether a script of any core has been running for too long, so that requests get BUSY.
    #[cold]
    pub fn is_any_slow(&self) -> bool {
        self.all_busy().any(|busy| busy.is_slow)
    }

    #[inline]
    fn is_busy(&self) -> bool {
        self.parked.is_some() || !self.busy_elsewhere.is_empty() || self.transaction.is_some()
    }

    /// Whether requests must wait, because scripts are parked and none of them is slow.
    #[inline]
    pub fn holds_requests(&self) -> bool {
        self.is_busy() && !self.is_any_slow()
    }

    /// Whether this core's script is in a call that needs other cores.
    pub fn is_on_detour(&self) -> bool {
        self.parked.as_ref().is_some_and(|parked| parked.script.detour.is_some())
    }

    /// Takes a core's answer to the question with this number, if a script still waits for it.
    pub fn add_answer(&mut self, from: CoreId, number: u64, share: PartialResult) {
        if let Some(detour) = self.parked.as_mut().and_then(|parked| parked.script.detour.as_mut())
            && detour.question.number == number
        {
            detour.shares[from.index()] = Some(share);
        }
    }

    /// The question of this core's script goes to the first `count` cores.
    pub fn expect_answers(&mut self, count: usize) {
        if let Some(detour) = self.parked.as_mut().and_then(|parked| parked.script.detour.as_mut()) {
            detour.shares.resize_with(count, || None);
        }
    }

    /// This core's script that has been running for too long, if any.
    pub fn slow_script(&self) -> Option<&Running> {
        self.parked.as_ref().filter(|parked| parked.is_slow()).map(|parked| &parked.running)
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
    /// Whether a script of any core is parked: nearly everything waits or is refused. Expiry, eviction and the ends of MIGRATE and
    /// RESTORE and what a primary sends wait, so that the script finds the same keys as when it began.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.scripting.is_busy()
    }

    /// Whether a script is parked on any core. Unlike [`Core::is_busy`], this core's suspended transaction does not count.
    pub fn is_any_script_parked(&self) -> bool {
        self.has_parked_script() || !self.scripting.busy_elsewhere.is_empty()
    }

    /// Keeps the node busy for a transaction in pieces, whose script is parked. It may go on with the keys of any core.
    pub fn suspend_transaction(&mut self, client_id: u64, is_half_done: bool) {
        let (is_function, lenders) = (self.scripting.all_busy().any(|busy| busy.is_function), self.view.slot_cores());
        self.scripting.transaction = Some(Busy {
            is_function,
            is_half_done,
            is_transaction: true,
            is_slow: self.scripting.is_any_slow(),
            client_id,
            lenders,
        });
    }

    /// Whether a transaction of any core is suspended.
    pub fn is_transaction_suspended(&self) -> bool {
        self.scripting.all_busy().any(|busy| busy.is_transaction)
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

    /// Whether such a script may use keys of this core: it runs here, has borrowed them, or holds all requests.
    #[inline]
    pub fn is_under_script(&self) -> bool {
        let holds_keys = |busy: Busy| busy.lenders.contains(self.id) || !busy.is_slow;
        self.has_parked_script() || self.is_busy() && self.scripting.all_busy().any(holds_keys)
    }

    /// Hands the parked script to a caller that resumes it by itself. The core is no longer busy.
    pub(super) fn take_parked_script(&mut self) -> Option<Script> {
        let parked = self.scripting.parked.take()?;
        self.set_time_of_keys(parked.time_of_keys);
        self.keyspace.expire_as_of(parked.expiry_time);
        Some(parked.script)
    }

    /// Whether the parked script of this core or its transaction has changed keys, and the journal lacks that.
    pub fn has_half_done_script(&self) -> bool {
        self.scripting.parked.as_ref().is_some_and(|parked| parked.busy().is_half_done)
    }

    /// The same for the script of any core.
    #[inline]
    pub fn is_any_script_half_done(&self) -> bool {
        self.is_busy() && self.scripting.all_busy().any(|busy| busy.is_half_done)
    }

    /// Whether writes wait until this node, or some of its slots, are handed over.
    pub fn is_handing_over(&self) -> bool {
        self.stalls.has(Guard::Handover) || self.view.migration.held.is_some()
    }

    /// Whether there is such a script, and it may go on: it might write, and is not to while the node or some of its slots are being handed
    /// over. That may take seconds, a pause that a client asks for any time: that one does not hold it.
    pub fn has_script_to_go_on_with(&self) -> bool {
        let Some(parked) = self.scripting.parked.as_deref() else { return false };
        // In a transaction, what stands behind it may write.
        let only_reads = parked.script.run.only_reads() && !parked.caller.must_not_wait;
        // The handover waits for a half-done script, and for a suspended transaction that may write.
        let is_awaited = parked.busy().is_half_done
            || self.scripting.all_busy().any(|busy| busy.is_half_done && busy.is_transaction);
        !parked.awaits_answers() && (parked.killed.is_some() || only_reads || is_awaited || !self.is_handing_over())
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
        parked.map_or_else(CoreSet::default, |parked| parked.lenders).without(loans::here(self))
    }

    /// Whether a script of this client has been running for too long, and may use keys of this core.
    pub fn is_busy_with(&self, client_id: u64) -> bool {
        let uses_keys = |busy: Busy| busy.client_id == client_id && busy.lenders.contains(self.id);
        self.scripting.parked.as_ref().is_some_and(|parked| parked.caller.client.id == client_id)
            || self.scripting.all_busy().any(uses_keys)
    }

    /// Whether a script of another client than this one has been running for too long, on any core.
    pub fn is_busy_for(&self, client_id: u64) -> bool {
        self.scripting.all_busy().any(|busy| busy.client_id != client_id)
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
            self.log.journal.record_unit_aside();
            loans::send_late_parts(self);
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
            matches!(self.view.cluster.serving(*slot), Serving::Elsewhere { .. })
                && self.view.cluster.open(*slot).is_none()
        };
        Slot::all().filter(is_lost).for_each(|slot| view.release(slot));
    }

    /// What is refused while a script runs.
    #[cold]
    pub fn busy_error(&self) -> CommandError {
        if self.scripting.all_busy().next().is_some_and(|busy| busy.is_function) {
            BUSY_WITH_FUNCTION
        } else {
            BUSY_WITH_SCRIPT
        }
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
        let until_us = (parked.killed.is_none() && stretch == Stretch::Slice).then(|| parked.begin_slice());
        self.set_time_of_keys(parked.time_of_keys);
        self.keyspace.expire_as_of(parked.expiry_time);
        let was_held = self.log.journal.hold();
        let present_view = parked.view.take().map(|view| self.view.replace_cluster(view));
        let came = parked.script.go_on(self, supply, until_us);
        parked.view = present_view.map(|view| self.view.replace_cluster(view));
        if matches!(came, Came::ToAnEnd(_)) {
            self.log.journal.bring_unit_back();
        }
        if !was_held {
            self.log.journal.end_transaction();
        }
        match came {
            Came::ThisFar => {
                parked.end_slice();
                self.scripting.parked = Some(parked);
            }
            Came::ToAnEnd(outcome) => {
                let Parked { script, running, caller, sequence, killed, .. } = *parked;
                let Script { machine, run, .. } = script;
                // A script that has changed nothing can be sent again when the new data are there.
                let can_retry =
                    !run.is_half_done() && (self.view.disk.loading || self.view.replication.role.is_replica());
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
                    error_reply(&line)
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
