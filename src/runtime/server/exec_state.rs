//! Whether a transaction has begun, as all cores see it that have keys which its client watches.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use crate::base::core_id::CoreId;
use crate::engine::watch::ExecState;

const WAITING: u8 = 0;
const BEGUN: u8 = 1;
const ABORTED: u8 = 2;

/// The state of one transaction. Copies are of the same state.
#[derive(Clone)]
pub struct SharedState {
    stage: Arc<AtomicU8>,
    runs_on: CoreId,
}

impl SharedState {
    /// The state of a transaction that runs on this core.
    pub fn new(runs_on: CoreId) -> SharedState {
        SharedState { stage: Arc::new(AtomicU8::new(WAITING)), runs_on }
    }

    fn leave_waiting(&self, next: u8) -> bool {
        self.stage.compare_exchange(WAITING, next, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }
}

impl ExecState for SharedState {
    fn begin(&self) -> bool {
        self.leave_waiting(BEGUN)
    }

    fn abort(&self) {
        self.leave_waiting(ABORTED);
    }

    fn runs_on(&self) -> CoreId {
        self.runs_on
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_begins_or_is_aborted() {
        let state = SharedState::new(CoreId::FIRST);
        let elsewhere = state.clone();
        assert!(state.begin());
        elsewhere.abort();
        assert!(!state.begin());
        let state = SharedState::new(CoreId::FIRST);
        state.clone().abort();
        assert!(!state.begin());
    }
}
