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

use std::any::Any;

use super::Running;
use super::detour::Detour;
use crate::base::clock::{UnixMillis, monotonic_us};
use crate::base::core_id::{CoreId, CoreSet};
use crate::base::slot::Slot;
use crate::cluster::view::{ClusterView, Serving};
use crate::engine::call::{Caller, PartialResult};
use crate::engine::error::CommandError;
use crate::keyspace::Keyspace;

/// How long the script goes on before the core looks after its clients.
pub(in crate::engine) const SLICE_US: u64 = 2_000;

const KILLED: &[u8] = b"Script killed by user with SCRIPT KILL...";
const GIVEN_UP: &[u8] = b"This core gets other data";

/// What a core must know of a script that stands still. The rest of it belongs to `scripting`, which takes it back by its type.
pub(in crate::engine) trait Suspended: Any {
    /// Whether the script or its transaction has written.
    fn is_half_done(&self) -> bool;
    /// Whether the script itself has.
    fn has_written(&self) -> bool;
    /// Whether it cannot write.
    fn only_reads(&self) -> bool;
    fn forbid_writes(&mut self);
    /// The call in which it waits for other cores.
    fn detour(&self) -> Option<&Detour>;
    fn detour_mut(&mut self) -> Option<&mut Detour>;
}

/// A script that stands still.
pub(in crate::engine) struct Parked {
    pub script: Box<dyn Suspended>,
    pub running: Running,
    pub caller: Caller,
    /// From which its relative expiries count.
    pub time_of_keys: UnixMillis,
    /// By which the keys expire that it sees.
    pub expiry_time: UnixMillis,
    /// The cluster as it was at the script's first write, if it has changed since.
    pub view: Option<ClusterView>,
    /// Under which number its client awaits the reply; the runtime says it.
    pub sequence: u32,
    /// The cores whose keys it has borrowed. Each slice needs them again.
    lenders: CoreSet,
    /// What it is to end with.
    pub killed: Option<&'static [u8]>,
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
    /// For a script that has just used `keyspace` and the keys of `lenders`, and was to be slow at `until_us`.
    pub fn new(
        script: Box<dyn Suspended>,
        running: Running,
        caller: Caller,
        keyspace: &Keyspace,
        lenders: CoreSet,
        until_us: Option<u64>,
    ) -> Parked {
        let patience = Patience::Left(until_us.map_or(u64::MAX, |until_us| until_us.saturating_sub(monotonic_us())));
        Parked {
            script,
            running,
            caller,
            time_of_keys: keyspace.now(),
            expiry_time: keyspace.expiry_time(),
            view: None,
            sequence: 0,
            lenders,
            killed: None,
            patience,
        }
    }

    /// Whether it must end because this core gets other data.
    pub fn is_given_up(&self) -> bool {
        self.killed == Some(GIVEN_UP)
    }

    fn is_slow(&self) -> bool {
        self.patience == Patience::Over
    }

    fn awaits_answers(&self) -> bool {
        self.killed.is_none() && self.script.detour().is_some_and(|detour| !detour.has_all_answers())
    }

    /// Returns when the slice ends that begins now.
    pub fn begin_slice(&mut self) -> u64 {
        let until_us = match self.patience {
            Patience::Left(left_us) => monotonic_us().saturating_add(left_us),
            Patience::Until(until_us) => until_us,
            Patience::Over => return monotonic_us() + SLICE_US,
        };
        self.patience = Patience::Until(until_us);
        until_us
    }

    /// The script has just stopped. Notes whether it has taken too long.
    fn end_slice(&mut self) {
        let is_late = matches!(self.patience, Patience::Until(until_us) if monotonic_us() >= until_us);
        if self.is_slow() || self.script.detour().is_some() && !is_late {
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
            is_half_done: (self.script.is_half_done() || !self.is_slow()) && self.killed != Some(GIVEN_UP),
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

/// What one core knows about the parked scripts of all cores.
pub struct ParkedScripts {
    /// The script that has been running for too long, or waits for other cores.
    own: Option<Box<Parked>>,
    /// The other cores that have one.
    busy_elsewhere: Vec<(CoreId, Busy)>,
    /// A transaction of this core in pieces waits for a parked script of any core, or for the barrier after it.
    transaction: Option<Busy>,
}

impl ParkedScripts {
    pub(super) fn new() -> ParkedScripts {
        ParkedScripts { own: None, busy_elsewhere: Vec::new(), transaction: None }
    }

    /// What the other cores must know about this core's parked script or suspended transaction.
    pub fn own_busy(&self) -> Option<Busy> {
        let of_script = self.own.as_deref().map(Parked::busy);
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

    /// Whether requests must wait, because scripts are parked and none of them is slow.
    #[inline]
    pub fn holds_requests(&self) -> bool {
        self.is_busy() && !self.is_any_slow()
    }

    /// Whether this core's script is in a call that needs other cores.
    pub fn is_on_detour(&self) -> bool {
        self.own.as_ref().is_some_and(|parked| parked.script.detour().is_some())
    }

    /// Takes a core's answer to the question with this number, if a script still waits for it.
    pub fn add_answer(&mut self, from: CoreId, number: u64, share: PartialResult) {
        if let Some(detour) = self.own.as_mut().and_then(|parked| parked.script.detour_mut())
            && detour.question.number == number
        {
            detour.shares[from.index()] = Some(share);
        }
    }

    /// The question of this core's script goes to the first `count` cores.
    pub fn expect_answers(&mut self, count: usize) {
        if let Some(detour) = self.own.as_mut().and_then(|parked| parked.script.detour_mut()) {
            detour.shares.resize_with(count, || None);
        }
    }

    /// This core's script that has been running for too long, if any.
    pub fn slow_script(&self) -> Option<&Running> {
        self.own.as_ref().filter(|parked| parked.is_slow()).map(|parked| &parked.running)
    }

    /// Whether the script that stands still has written, so that it must not be killed.
    pub fn has_slow_script_written(&self) -> bool {
        self.own.as_ref().is_some_and(|parked| parked.script.has_written() && parked.killed.is_none())
    }

    /// Makes the script that stands still end with an error in its next slice.
    pub fn kill_slow_script(&mut self) {
        if let Some(parked) = &mut self.own {
            parked.killed.get_or_insert(KILLED);
            tracing::info!("Lua script killed by user with SCRIPT KILL.");
        }
    }

    /// Keeps a script that has just stopped.
    pub(in crate::engine) fn park(&mut self, mut parked: Box<Parked>) {
        parked.end_slice();
        self.own = Some(parked);
    }

    /// Takes the parked script out. This core's script no longer counts as busy.
    pub(in crate::engine) fn take_parked(&mut self) -> Option<Box<Parked>> {
        self.own.take()
    }

    /// The cores whose keys the parked script needs for its next slice.
    pub(in crate::engine) fn lenders_of_parked(&self) -> CoreSet {
        self.own
            .as_deref()
            .filter(|parked| !parked.is_given_up())
            .map_or_else(CoreSet::default, |parked| parked.lenders)
    }

    /// Makes the parked script end in its next slice. Returns false if there is none.
    pub(in crate::engine) fn give_parked_up(&mut self) -> bool {
        self.own.as_mut().map(|parked| parked.killed = Some(GIVEN_UP)).is_some()
    }

    /// Lets the later writes of the parked script fail.
    pub(in crate::engine) fn forbid_writes(&mut self) {
        if let Some(parked) = &mut self.own {
            parked.script.forbid_writes();
        }
    }

    /// Undoes [`ParkedScripts::suspend_transaction`].
    pub(in crate::engine) fn end_suspension(&mut self) {
        self.transaction = None;
    }

    /// Notes the state of another core's parked script, or its end.
    pub(in crate::engine) fn set_busy(&mut self, core: CoreId, busy: Option<Busy>) {
        self.busy_elsewhere.retain(|(other, _)| *other != core);
        self.busy_elsewhere.extend(busy.map(|busy| (core, busy)));
    }

    /// Whether a script of any core is parked: nearly everything waits or is refused. Expiry, eviction and the ends of MIGRATE and
    /// RESTORE and what a primary sends wait, so that the script finds the same keys as when it began.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.own.is_some() || !self.busy_elsewhere.is_empty() || self.transaction.is_some()
    }

    /// Whether a script is parked on any core. Unlike [`ParkedScripts::is_busy`], this core's suspended transaction does not count.
    pub fn is_any_script_parked(&self) -> bool {
        self.has_parked_script() || !self.busy_elsewhere.is_empty()
    }

    /// Keeps the node busy for a transaction in pieces, whose script is parked. It may go on with the keys of `lenders`.
    pub fn suspend_transaction(&mut self, client_id: u64, is_half_done: bool, lenders: CoreSet) {
        let is_function = self.all_busy().any(|busy| busy.is_function);
        self.transaction = Some(Busy {
            is_function,
            is_half_done,
            is_transaction: true,
            is_slow: self.is_any_slow(),
            client_id,
            lenders,
        });
    }

    /// Whether a transaction of any core is suspended.
    pub fn is_transaction_suspended(&self) -> bool {
        self.all_busy().any(|busy| busy.is_transaction)
    }

    /// Whether such a script runs on this core.
    #[inline]
    pub fn has_parked_script(&self) -> bool {
        self.own.is_some()
    }

    /// Whether such a script may use keys of `core`, which is this one: it runs here, has borrowed them, or holds all requests.
    #[inline]
    pub(in crate::engine) fn may_use_keys_of(&self, core: CoreId) -> bool {
        let holds_keys = |busy: Busy| busy.lenders.contains(core) || !busy.is_slow;
        self.has_parked_script() || self.is_busy() && self.all_busy().any(holds_keys)
    }

    /// Whether the parked script of this core or its transaction has changed keys, and the journal lacks that.
    pub fn has_half_done_script(&self) -> bool {
        self.own.as_ref().is_some_and(|parked| parked.busy().is_half_done)
    }

    /// The same for the script of any core.
    #[inline]
    pub fn is_any_script_half_done(&self) -> bool {
        self.is_busy() && self.all_busy().any(|busy| busy.is_half_done)
    }

    /// Whether there is such a script, and it may go on: it might write, and is not to while the node or some of its slots are being handed
    /// over. That may take seconds, a pause that a client asks for any time: that one does not hold it.
    pub(in crate::engine) fn may_go_on(&self, is_handing_over: bool) -> bool {
        let Some(parked) = self.own.as_deref() else { return false };
        // In a transaction, what stands behind it may write.
        let only_reads = parked.script.only_reads() && !parked.caller.must_not_wait;
        // The handover waits for a half-done script, and for a suspended transaction that may write.
        let is_awaited =
            parked.busy().is_half_done || self.all_busy().any(|busy| busy.is_half_done && busy.is_transaction);
        !parked.awaits_answers() && (parked.killed.is_some() || only_reads || is_awaited || !is_handing_over)
    }

    /// The script that has just been parked is to be answered under this number.
    pub fn answer_parked_as(&mut self, sequence: u32) {
        if let Some(parked) = &mut self.own {
            parked.sequence = sequence;
        }
    }

    /// Whether a script of this client has been running for too long, and may use keys of `core`, which is this one.
    pub fn is_busy_with(&self, core: CoreId, client_id: u64) -> bool {
        let uses_keys = |busy: Busy| busy.client_id == client_id && busy.lenders.contains(core);
        self.own.as_ref().is_some_and(|parked| parked.caller.client.id == client_id) || self.all_busy().any(uses_keys)
    }

    /// Whether a script of another client than this one has been running for too long, on any core.
    pub fn is_busy_for(&self, client_id: u64) -> bool {
        self.all_busy().any(|busy| busy.client_id != client_id)
    }

    /// The view `new` has replaced `old`. A half-done script keeps its view, so that a failure elsewhere does not
    /// end it halfway. It loses only the slots that another node has now.
    pub(in crate::engine) fn keep_view_for_script(&mut self, old: ClusterView, new: &ClusterView) {
        let Some(parked) = self.own.as_mut().filter(|parked| parked.script.is_half_done()) else {
            return;
        };
        let view = parked.view.get_or_insert(old);
        let is_lost =
            |slot: &Slot| matches!(new.serving(*slot), Serving::Elsewhere { .. }) && new.open(*slot).is_none();
        Slot::all().filter(is_lost).for_each(|slot| view.release(slot));
    }

    /// What is refused while a script runs.
    #[cold]
    pub fn busy_error(&self) -> CommandError {
        if self.all_busy().next().is_some_and(|busy| busy.is_function) { BUSY_WITH_FUNCTION } else { BUSY_WITH_SCRIPT }
    }
}

pub const BUSY_WITH_SCRIPT: CommandError =
    CommandError::text_static("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.");

const BUSY_WITH_FUNCTION: CommandError = CommandError::text_static(
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
);
