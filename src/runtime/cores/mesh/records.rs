//! How the records of the journals reach core 0's merge without messages.
//!
//! A core *publishes* its records in a queue of their own, before it sends the envelopes of the turn and shows its
//! progress. So core 0 has all records up to a watermark, and all that a message counts on, if it collects them after it has
//! read that watermark and collected that message. The commands stay in the chunks of their journal.
//!
//! Under load core 0 polls, and nobody wakes it. Records count against the limit of their core's queue to core 0, which
//! bounds them while core 0 is stuck. If it runs and is too slow, it stops the writers of all cores much sooner.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::queue::{self, Receiver, Sender};
use super::{Mail, Mesh};
use crate::base::core_id::CoreId;
use crate::engine::write_log::journal::Record;
use crate::runtime::cores::order::SharedSet;
use crate::runtime::process::allocator::{counted, measure};

/// Records in one ring of a queue.
const RING_RECORDS: usize = 256;

#[derive(Default)]
#[repr(align(128))]
struct Shared {
    /// The cores that have published since core 0 last collected.
    publishers: SharedSet,
    /// A timer will make core 0 collect.
    is_polled: AtomicBool,
}

/// One core's part.
pub struct RecordQueues {
    shared: Arc<Shared>,
    to_first: Sender<Record>,
    /// By core. Empty except on core 0.
    from: Vec<Receiver<Record>>,
    /// How often this core has published.
    pub published_count: u64,
    /// Core 0's copy of `Shared::is_polled`.
    is_polling: bool,
    /// Core 0's timer runs.
    has_timer: bool,
    /// Core 0 has got records since it last started that timer.
    has_collected: bool,
}

impl RecordQueues {
    /// Returns the parts of so many cores, by core.
    pub(super) fn build(cores_count: usize) -> Vec<RecordQueues> {
        let shared = Arc::new(Shared::default());
        let (senders, mut from): (Vec<_>, Vec<_>) = (0..cores_count).map(|_| queue::new(RING_RECORDS)).unzip();
        let part = |to_first| RecordQueues {
            shared: shared.clone(),
            to_first,
            from: std::mem::take(&mut from),
            published_count: 0,
            is_polling: false,
            has_timer: false,
            has_collected: false,
        };
        senders.into_iter().map(part).collect()
    }

    /// Whether this is core 0, and records wait to be collected.
    #[inline]
    pub fn has_published(&self) -> bool {
        !(self.from.is_empty() || self.shared.publishers.is_empty())
    }

    /// Whether a timer will wake core 0 for the records.
    #[inline]
    pub fn is_polling(&self) -> bool {
        self.is_polling
    }

    /// Decides, before core 0 sleeps, whether it polls: it does while records keep coming, unless `is_urgent`. Returns true if
    /// the caller must start the timer, and call [`RecordQueues::on_timer`] when that ends.
    #[inline]
    pub fn plan_poll(&mut self, is_urgent: impl FnOnce() -> bool) -> bool {
        let has_had_records = self.has_timer | self.has_collected;
        if !(has_had_records | self.is_polling) {
            return false;
        }
        let polls = has_had_records && !is_urgent();
        if std::mem::replace(&mut self.is_polling, polls) != polls {
            self.shared.is_polled.store(polls, SeqCst);
        }
        self.has_collected &= self.has_timer;
        polls && !std::mem::replace(&mut self.has_timer, true)
    }

    pub fn on_timer(&mut self) {
        self.has_timer = false;
    }
}

impl<M: Mail> Mesh<M> {
    /// Publishes records of this core. [`Mesh::flush`] must follow.
    pub fn publish_records(&mut self, records: impl Iterator<Item = Record>) {
        let mut bytes = 0;
        for record in records {
            bytes += record.memory_bytes();
            // Core 0 frees the record, and the rings that a full queue adds.
            self.gained_bytes -= counted(record.allocated_bytes());
            self.gained_bytes -= measure(|| self.records.to_first.push(record)).1;
        }
        let link = &mut self.links[CoreId::FIRST.index()];
        link.queued_bytes += bytes;
        link.sent_bytes += bytes;
        self.records.published_count += 1;
        self.records.shared.publishers.set(self.me, true);
        if !self.records.shared.is_polled.load(SeqCst) {
            self.to_wake.insert(CoreId::FIRST);
        }
    }

    /// Gives `take` the records that have been published, those of each core in their order (core 0).
    pub fn collect_records(&mut self, mut take: impl FnMut(CoreId, Record)) {
        self.records.has_collected = true;
        for core in self.records.shared.publishers.take() {
            let mut bytes = 0;
            loop {
                let (record, grown_bytes) = measure(|| self.records.from[core.index()].pop_if(|_| true));
                self.gained_bytes -= grown_bytes;
                let Some(record) = record else { break };
                bytes += record.memory_bytes();
                self.gained_bytes += counted(record.allocated_bytes());
                take(core, record);
            }
            self.note_opened(core, bytes);
        }
    }
}
