//! Trains dictionaries for core 0, one at a time, each on a thread of its own.

use std::thread::JoinHandle;

use crate::base::clock::NanoClock;
use crate::base::simulated;
use crate::engine::memory::MemoryFigures;
use crate::keyspace::packing::{Encoder, Sample};
use crate::runtime::process::{allocator, pages, priority, threads};

/// A training that has ended.
pub struct Training {
    /// `None` if the dictionary in use stays.
    pub encoder: Option<Encoder>,
    pub time_ns: u64,
    pub is_of_survey: bool,
}

#[derive(Default)]
pub struct Trainer {
    thread: Option<JoinHandle<(Training, MemoryFigures)>>,
    /// The last regular sample, and the survey, that have come while the thread was at work.
    waiting: Vec<Sample>,
    /// The trainings that have got no thread.
    dropped: Vec<Training>,
    /// The parts of a survey that have come. Exists until its training has ended.
    survey: Option<Vec<Sample>>,
}

impl Trainer {
    /// Has a dictionary trained with this sample. Without a thread, the sample is dropped: its core sends another one
    /// later. A simulation has no threads.
    pub fn add(&mut self, sample: Sample) {
        let is_of_survey = sample.is_survey();
        if self.thread.is_some() {
            self.waiting.retain(|other| other.is_survey() != is_of_survey);
            return self.waiting.push(sample);
        }
        if !simulated::must_repeat() {
            self.thread = threads::spawn("train", move || (train(sample), allocator::figures()))
                .inspect_err(|error| tracing::warn!("Cannot start the training of a compression dictionary: {error}"))
                .ok();
        }
        if self.thread.is_none() {
            self.dropped.push(Training { encoder: None, time_ns: 0, is_of_survey });
        }
    }

    /// Returns false if one is under way.
    pub fn begin_survey(&mut self) -> bool {
        let is_new = self.survey.is_none();
        self.survey.get_or_insert_default();
        is_new
    }

    /// Takes one of so many parts of the survey.
    pub fn add_part(&mut self, part: Sample, parts_count: usize) {
        let parts = self.survey.get_or_insert_default();
        parts.push(part);
        if parts.len() == parts_count {
            let whole = Sample::of_parts(std::mem::take(parts));
            self.add(whole);
        }
    }

    /// Returns each training once, when it has ended or could not begin.
    pub fn take_result(&mut self) -> Option<Training> {
        let training = self.dropped.pop().or_else(|| self.join())?;
        if training.is_of_survey {
            self.survey = None;
        }
        Some(training)
    }

    fn join(&mut self) -> Option<Training> {
        let thread = self.thread.take_if(|thread| thread.is_finished())?;
        let (training, figures) = thread.join().expect("a panic ends the process");
        allocator::take_over(figures);
        for sample in std::mem::take(&mut self.waiting) {
            // A regular sample from before a new dictionary would be compared with the old one.
            if training.encoder.is_none() || sample.is_survey() {
                self.add(sample);
            }
        }
        Some(training)
    }
}

/// Frees the sample too, so that the thread's balance has that.
fn train(sample: Sample) -> Training {
    // Writes wait for a survey.
    if !sample.is_survey() {
        priority::lower();
    }
    let clock = NanoClock::new();
    let begun_ns = clock.now_ns();
    let encoder = sample.train().unwrap_or_else(|reason| {
        tracing::info!("The values give no new compression dictionary, so the old one stays: {reason}");
        None
    });
    // The thread ends, so nothing else would return the pages of its copies.
    pages::purge();
    Training { encoder, is_of_survey: sample.is_survey(), time_ns: clock.now_ns().saturating_sub(begun_ns) }
}
