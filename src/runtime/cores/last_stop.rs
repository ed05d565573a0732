//! Work that must follow the stop of all cores. The cores stop in any order, so the last one does it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What the cores of one node share for that.
pub struct LastStop {
    running_count: AtomicUsize,
    work: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl LastStop {
    pub fn new(cores_count: usize) -> LastStop {
        LastStop { running_count: AtomicUsize::new(cores_count), work: OnceLock::new() }
    }

    /// Sets the work, once. The calling core must not have reported its stop yet.
    pub fn set_work(&self, work: impl Fn() + Send + Sync + 'static) {
        assert!(self.work.set(Box::new(work)).is_ok(), "a node stops once");
    }

    /// Reports that a core has stopped with all its writes on the disk. Unless all do, the work is not done.
    pub fn report_clean_stop(&self) {
        if self.running_count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.work.get().into_iter().for_each(|work| work());
        }
    }
}
