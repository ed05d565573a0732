//! The state of FAILOVER: a primary hands over to one of its replicas.
//!
//! Writes wait. When a replica has everything, this node becomes its replica, and tells it in PSYNC to take over. With
//! TIMEOUT, the wait for a replica has an end: the node stays a primary, or hands over all the same with FORCE.

use crate::config::Primary;

/// A failover under way; core 0's.
#[derive(Clone, Debug)]
pub struct Failover {
    /// The replica that is to take over; none for the first that has everything.
    pub target: Option<Primary>,
    /// At the end of the time the target takes over whatever it has.
    pub force: bool,
    /// Monotonic milliseconds.
    pub deadline_ms: Option<u64>,
    pub stage: Stage,
}

/// How far it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Writes are about to stop on all cores.
    Stopping,
    /// A replica has still to catch up with all that there is up to this place of the log.
    Waiting { place: u64 },
    /// The replica is being told.
    HandingOver,
}

impl Stage {
    /// The word of INFO's `master_failover_state`.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Stopping | Stage::Waiting { .. } => "waiting-for-sync",
            Stage::HandingOver => "failover-in-progress",
        }
    }
}
