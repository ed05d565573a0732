//! Who has how many clients: counted by all cores together, so that new ones go to where there are fewest.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::ledger::NodeLedger;
use super::stamps::NodeStamps;
use crate::base::core_id::CoreId;

/// Counters that cores share: who has how many clients, and the next client's number. And what they share about memory.
pub struct Census {
    pub ledger: Arc<NodeLedger>,
    pub stamps: Arc<NodeStamps>,
    connected: Vec<AtomicU32>,
    next_client_id: AtomicU64,
    links_count: AtomicU32,
    first_tick_ms: AtomicU64,
}

impl Census {
    pub fn new(cores_count: usize) -> Arc<Census> {
        Arc::new(Census {
            connected: (0..cores_count).map(|_| AtomicU32::new(0)).collect(),
            ledger: Arc::new(NodeLedger::new(cores_count)),
            stamps: Arc::new(NodeStamps::new(cores_count)),
            next_client_id: AtomicU64::new(1),
            links_count: AtomicU32::new(0),
            first_tick_ms: AtomicU64::new(0),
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

    /// When core 0 has had its last tick, in monotonic milliseconds.
    pub fn first_tick_ms(&self) -> u64 {
        self.first_tick_ms.load(Ordering::Relaxed)
    }

    pub fn note_first_tick(&self, now_ms: u64) {
        self.first_tick_ms.store(now_ms, Ordering::Relaxed);
    }

    /// The core with the fewest clients, apart from core 0. The node must have several cores.
    pub fn emptiest_after_first(&self) -> CoreId {
        let emptiest = (1..self.connected.len()).min_by_key(|index| self.connected[*index].load(Ordering::Relaxed));
        CoreId::new(emptiest.expect("the node has several cores"))
    }

    pub fn cores_count(&self) -> usize {
        self.connected.len()
    }

    /// Counts a client in on this core, or on the active core that has the fewest. Returns the core.
    pub fn place(&self, core: Option<CoreId>, active_cores: usize) -> CoreId {
        let counts = self.connected.iter().take(active_cores).map(|count| count.load(Ordering::Relaxed));
        let fewest = || counts.enumerate().min_by_key(|(_, count)| *count).map_or(0, |(index, _)| index);
        let index = core.map_or_else(fewest, CoreId::index);
        self.connected[index].fetch_add(1, Ordering::Relaxed);
        CoreId::new(index)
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
