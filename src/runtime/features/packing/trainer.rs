//! Trains dictionaries for core 0, one at a time, each on a thread of its own.

use std::thread::JoinHandle;

use crate::base::clock::NanoClock;
use crate::base::simulated;
use crate::engine::core::MemoryFigures;
use crate::keyspace::packing::{Encoder, Sample};
use crate::runtime::process::{allocator, pages, priority, threads};

/// A training that has ended.
pub struct Training {
    /// `None` if the dictionary in use stays.
    pub encoder: Option<Encoder>,
    pub time_ns: u64,
}

#[derive(Default)]
pub struct Trainer {
    thread: Option<JoinHandle<(Training, MemoryFigures)>>,
    /// The last sample that has come while the thread was at work.
    waiting: Option<Box<Sample>>,
    /// A sample has got no thread.
    has_dropped: bool,
}

impl Trainer {
    /// Has a dictionary trained with this sample. Without a thread, the sample is dropped: its core sends another one
    /// later. A simulation has no threads.
    pub fn add(&mut self, sample: Box<Sample>) {
        if self.thread.is_some() {
            self.waiting = Some(sample);
            return;
        }
        if !simulated::must_repeat() {
            self.thread = threads::spawn("train", move || (train(sample), allocator::figures()))
                .inspect_err(|error| tracing::warn!("Cannot start the training of a compression dictionary: {error}"))
                .ok();
        }
        self.has_dropped = self.thread.is_none();
    }

    /// Returns each training once, when it has ended or could not begin.
    pub fn take_result(&mut self) -> Option<Training> {
        if std::mem::take(&mut self.has_dropped) {
            return Some(Training { encoder: None, time_ns: 0 });
        }
        let thread = self.thread.take_if(|thread| thread.is_finished())?;
        let (training, figures) = thread.join().expect("a panic ends the process");
        allocator::take_over(figures);
        // A sample from before a new dictionary would be compared with the old one.
        if let Some(sample) = self.waiting.take().filter(|_| training.encoder.is_none()) {
            self.add(sample);
        }
        Some(training)
    }
}

/// Frees the sample too, so that the thread's balance has that.
#[expect(clippy::boxed_local, reason = "the box must be freed before the balance is read")]
fn train(sample: Box<Sample>) -> Training {
    priority::lower();
    let clock = NanoClock::new();
    let begun_ns = clock.now_ns();
    let encoder = sample.train().unwrap_or_else(|reason| {
        tracing::info!("The values give no new compression dictionary, so the old one stays: {reason}");
        None
    });
    // The thread ends, so nothing else would return the pages of its copies.
    pages::purge();
    Training { encoder, time_ns: clock.now_ns().saturating_sub(begun_ns) }
}
