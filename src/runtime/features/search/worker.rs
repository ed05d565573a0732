//! Every core's time for the tasks of indexes: segments, merges, and the links of vectors.

use std::collections::VecDeque;

use super::{SearchDriver, SearchMessage};
use crate::base::clock::NanoClock;
use crate::base::core_id::CoreId;
use crate::engine::scheduler::TimeSlice;
use crate::runtime::features::{Driver, Host};
use crate::search::index::IndexTask;

/// A simulated clock stands still, so a slice also ends after so many steps.
const STEPS_MAX: usize = 1024;
/// A thread that keeps an offered CPU for so long is busy, and would do so again. The next offer then waits so many times as long.
const BUSY_THREAD_NS: u64 = 1_000_000;
const OFFER_PAUSE_FACTOR: u64 = 16;

/// The tasks of one core. Those of one kind take turns, so a long one does not hold up short ones.
#[derive(Default)]
pub struct Worker {
    urgent: VecDeque<Box<IndexTask>>,
    others: VecDeque<Box<IndexTask>>,
    /// By [`NanoClock`].
    next_offer_ns: u64,
}

impl Worker {
    pub fn add(&mut self, task: Box<IndexTask>) {
        self.line(task.is_urgent()).push_back(task);
    }

    /// Whether it has tasks that are urgent, or else others.
    #[inline]
    pub fn has_tasks(&self, are_urgent: bool) -> bool {
        !(if are_urgent { &self.urgent } else { &self.others }).is_empty()
    }

    /// Workers may keep all CPUs busy. A client or another core that wakes would then wait for a whole time slice of the kernel.
    fn offer_cpu(&mut self, nanos: &NanoClock) {
        let begun_ns = nanos.now_ns();
        if begun_ns >= self.next_offer_ns {
            std::thread::yield_now();
            let lost_ns = nanos.now_ns().saturating_sub(begun_ns);
            self.next_offer_ns = if lost_ns < BUSY_THREAD_NS {
                0
            } else {
                begun_ns + OFFER_PAUSE_FACTOR * lost_ns.min(10 * BUSY_THREAD_NS)
            };
        }
    }

    fn line(&mut self, is_urgent: bool) -> &mut VecDeque<Box<IndexTask>> {
        if is_urgent { &mut self.urgent } else { &mut self.others }
    }
}

/// Runs the next task that `is_urgent`, or the next other one, for the rest of a slice and at least for a step. Returns false if there is none.
pub fn run(host: &mut impl Host, is_urgent: bool, slice: TimeSlice) -> bool {
    let (core, own) = host.split::<SearchDriver>();
    let Some(mut task) = own.worker.line(is_urgent).pop_front() else { return false };
    for _ in 0..STEPS_MAX {
        if task.step() {
            SearchDriver::send(host, CoreId::FIRST, SearchMessage::IndexResult(task));
            return true;
        } else if !slice.lasts(&core.time.nanos) {
            break;
        }
    }
    own.worker.add(task);
    own.worker.offer_cpu(&core.time.nanos);
    true
}
