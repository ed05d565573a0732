//! Where a core leaves its keys while it sleeps, so that a short query can read them without waking it.
//!
//! Waking a core costs more than its share of a small query. The core takes its keys back when it wakes, and yields its
//! CPU until a reader has returned them. So a reader keeps them only for a moment.

use std::sync::Arc;

use super::mailbox::Mailbox;
use crate::base::core_id::CoreId;
use crate::keyspace::Keyspace;

/// The keys of a sleeping core.
pub struct SleepingKeys {
    pub keyspace: Keyspace,
    /// The number of the last state update that the core has applied.
    pub state_version: u64,
}

/// One core's place, on cache lines of its own.
#[derive(Default)]
#[repr(align(128))]
struct Place(Mailbox<SleepingKeys>);

/// The places of all cores.
#[derive(Clone)]
pub struct Sleepers(Arc<[Place]>);

impl Sleepers {
    pub fn new(cores_count: usize) -> Sleepers {
        Sleepers((0..cores_count).map(|_| Place::default()).collect())
    }

    /// Leaves the keys of a core in its place. That core does so before it sleeps, and a reader when it is done.
    pub fn put(&self, core: CoreId, keys: Box<SleepingKeys>) {
        self.0[core.index()].0.put(keys);
    }

    /// Takes the keys of a core. `None` if that core is awake, or a reader has them.
    pub fn take(&self, core: CoreId) -> Option<Box<SleepingKeys>> {
        self.0[core.index()].0.take()
    }
}
