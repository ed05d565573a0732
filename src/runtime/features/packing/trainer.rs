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
}

impl Trainer {
    /// Has a dictionary trained with this sample. Without a thread, the sample is dropped: its core sends another one
    /// later. A simulation has no threads.
    pub fn add(&mut self, sample: Box<Sample>) {
        if self.thread.is_some() {
            self.waiting = Some(sample);
        } else if !simulated::must_repeat() {
            self.thread = threads::spawn("train", move || (train(sample), allocator::figures())).ok();
        }
    }

    /// Returns each training once, when it has ended.
    pub fn take_result(&mut self) -> Option<Training> {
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
    let encoder = sample.train();
    // The thread ends, so nothing else would return the pages of its copies.
    pages::purge();
    Training { encoder, time_ns: clock.now_ns().saturating_sub(begun_ns) }
}
