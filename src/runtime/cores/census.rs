//! Who has how many clients: counted by all cores together, so that new ones go to where there are fewest.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::last_stop::LastStop;
use super::ledger::NodeLedger;
use super::positions::NodePositions;
use crate::base::core_id::CoreId;
use crate::base::guards::Guard;
use crate::base::immutable::Immutable;
use crate::commands::server::info::Share;

/// Counters that cores share: who has how many clients, and the next client's number. And what they share about memory.
pub struct Census {
    pub ledger: Arc<NodeLedger>,
    pub positions: Arc<NodePositions>,
    pub last_stop: LastStop,
    connected: Vec<AtomicU32>,
    /// By core: its last figures while it rested. A lock is held only to copy or replace a pointer.
    figures: Vec<Mutex<Option<Immutable<Share>>>>,
    next_client_id: AtomicU64,
    links_count: AtomicU32,
    first_tick_ms: AtomicU64,
    /// By guard: when the log may name it again, in monotonic milliseconds.
    guard_log_ms: [AtomicU64; Guard::COUNT],
}

impl Census {
    pub fn new(cores_count: usize) -> Arc<Census> {
        Arc::new(Census {
            connected: (0..cores_count).map(|_| AtomicU32::new(0)).collect(),
            figures: (0..cores_count).map(|_| Mutex::default()).collect(),
            ledger: Arc::new(NodeLedger::new(cores_count)),
            positions: Arc::new(NodePositions::new(cores_count)),
            last_stop: LastStop::new(cores_count),
            next_client_id: AtomicU64::new(1),
            links_count: AtomicU32::new(0),
            first_tick_ms: AtomicU64::new(0),
            guard_log_ms: [const { AtomicU64::new(0) }; Guard::COUNT],
        })
    }

    /// Clients of the whole node.
    pub fn clients_count(&self) -> u32 {
        self.connected.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }

    /// Links of the cluster bus, as core 0 has last counted them.
    pub fn links_count(&self) -> u32 {
        self.links_count.load(Ordering::Relaxed)
    }

    pub fn set_links_count(&self, count: u32) {
        self.links_count.store(count, Ordering::Relaxed);
    }

    /// Whether this core may name a guard in the log now. If so, no core may until `next_ms`.
    pub fn may_log_guard(&self, guard: Guard, now_ms: u64, next_ms: u64) -> bool {
        let claim = |due_ms: u64| (due_ms <= now_ms).then_some(next_ms);
        self.guard_log_ms[guard as usize].try_update(Ordering::Relaxed, Ordering::Relaxed, claim).is_ok()
    }

    /// When core 0 has had its last tick, in monotonic milliseconds.
    pub fn first_tick_ms(&self) -> u64 {
        self.first_tick_ms.load(Ordering::Relaxed)
    }

    pub fn note_first_tick(&self, now_ms: u64) {
        self.first_tick_ms.store(now_ms, Ordering::Relaxed);
    }

    /// The core with the fewest clients among those with these indexes, or core 0 if there are none.
    pub fn emptiest(&self, cores: Range<usize>) -> CoreId {
        cores.min_by_key(|index| self.connected[*index].load(Ordering::Relaxed)).map_or(CoreId::FIRST, CoreId::new)
    }

    /// Replaces the figures of a resting core. `make` gets the last ones.
    #[cold]
    pub fn show_figures(&self, core: CoreId, make: impl FnOnce(Option<&Share>) -> Share) {
        let last = self.figures_of(core.index()).clone();
        let next = Immutable::new(make(last.as_deref()));
        *self.figures_of(core.index()) = Some(next);
    }

    /// The figures of all cores but the first `working_count`.
    pub fn resting_figures(&self, working_count: usize) -> Vec<Immutable<Share>> {
        let cores = working_count..self.figures.len();
        let mut figures = Vec::with_capacity(cores.len());
        figures.extend(cores.map_while(|index| self.figures_of(index).clone()));
        figures
    }

    fn figures_of(&self, index: usize) -> MutexGuard<'_, Option<Immutable<Share>>> {
        self.figures[index].lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn cores_count(&self) -> usize {
        self.connected.len()
    }

    /// Counts a client in on a core to which it is about to be sent.
    pub fn place(&self, core: CoreId) {
        self.connected[core.index()].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a client in on a core that has it already; returns its number.
    pub fn enter(&self, core: CoreId) -> u64 {
        self.connected[core.index()].fetch_add(1, Ordering::Relaxed);
        self.next_id()
    }

    pub fn has_clients(&self, core: CoreId) -> bool {
        self.connected[core.index()].load(Ordering::Relaxed) > 0
    }

    /// Counts a client for another core.
    pub fn move_client(&self, from: CoreId, to: CoreId) {
        self.connected[to.index()].fetch_add(1, Ordering::Relaxed);
        self.leave(from);
    }

    pub fn leave(&self, core: CoreId) {
        self.connected[core.index()].fetch_sub(1, Ordering::Relaxed);
    }

    pub fn next_id(&self) -> u64 {
        self.next_client_id.fetch_add(1, Ordering::Relaxed)
    }
}
