//! Threads that share the work of one thread beside the cores, which gets the results in the order of the jobs.
//!
//! Its calls block, so a core must not have a pool.

use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender, channel, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use crate::engine::memory::MemoryFigures;
use crate::runtime::process::{allocator, threads};

const STACK_BYTES: usize = 1 << 20;
/// For each thread: with more jobs than this, or more bytes in them, the pool is full.
const JOBS_MAX: usize = 2;
const BYTES_MAX: usize = 8 << 20;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs whose results are of the type `R`. As an iterator, it waits for each result. Dropping it waits for all jobs.
pub struct Pool<R> {
    name: &'static str,
    threads_max: usize,
    threads: Vec<JoinHandle<MemoryFigures>>,
    /// `None` ends the thread that takes it.
    jobs: Sender<Option<Job>>,
    queue: Arc<Mutex<Receiver<Option<Job>>>>,
    /// The results that have not been taken, each with the bytes of its job.
    results: VecDeque<(Receiver<R>, usize)>,
}

impl<R: Send + 'static> Pool<R> {
    /// Each job starts a thread, up to `threads_max`. With 0, or if the system allows none, `submit` runs the job itself.
    pub fn new(name: &'static str, threads_max: usize) -> Pool<R> {
        let (jobs, queue) = channel();
        let queue = Arc::new(Mutex::new(queue));
        Pool { name, threads_max, threads: Vec::new(), jobs, queue, results: VecDeque::new() }
    }

    /// Adds a job that holds `held_bytes` of memory. The pool takes it even if it is full.
    pub fn submit(&mut self, held_bytes: usize, work: impl FnOnce() -> R + Send + 'static) {
        if self.threads.len() < self.threads_max {
            self.add_thread();
        }
        let (sender, result) = sync_channel(1);
        self.results.push_back((result, held_bytes));
        let job = move || _ = sender.send(work());
        if self.threads.is_empty() { job() } else { _ = self.jobs.send(Some(Box::new(job))) }
    }

    /// The next result, if it is ready. Waits for it while the pool is full.
    pub fn next_due(&mut self) -> Option<R> {
        let held_bytes: usize = self.results.iter().map(|(_, bytes)| bytes).sum();
        if self.results.len() > JOBS_MAX * self.threads_max || held_bytes > BYTES_MAX * self.threads_max {
            return self.next();
        }
        let result = self.results.front()?.0.try_recv().ok()?;
        self.results.pop_front();
        Some(result)
    }

    fn add_thread(&mut self) {
        let queue = self.queue.clone();
        let started =
            threads::spawn_with_stack(&format!("{}-{}", self.name, self.threads.len()), STACK_BYTES, move || {
                let next_job = || queue.lock().unwrap_or_else(PoisonError::into_inner).recv().ok().flatten();
                std::iter::from_fn(next_job).for_each(|job| job());
                allocator::figures()
            });
        match started {
            Ok(thread) => self.threads.push(thread),
            Err(_) => self.threads_max = self.threads.len(),
        }
    }
}

impl<R> Iterator for Pool<R> {
    type Item = R;

    fn next(&mut self) -> Option<R> {
        Some(self.results.pop_front()?.0.recv().expect("every job has a result"))
    }
}

impl<R> Drop for Pool<R> {
    fn drop(&mut self) {
        self.threads.iter().for_each(|_| _ = self.jobs.send(None));
        self.threads.drain(..).filter_map(|thread| thread.join().ok()).for_each(allocator::take_over);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_run_side_by_side_and_their_results_keep_their_order() {
        let mut pool = Pool::new("test", 2);
        let (second_has_run, wait) = channel();
        pool.submit(0, move || wait.recv().map_or(0, |()| 1));
        assert_eq!(pool.next_due(), None);
        pool.submit(0, move || second_has_run.send(()).map_or(0, |()| 2));
        assert_eq!(pool.collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn a_result_is_due_without_threads_and_in_a_full_pool() {
        for (threads_max, held_bytes) in [(0, 0), (1, BYTES_MAX + 1)] {
            let mut pool = Pool::new("test", threads_max);
            pool.submit(held_bytes, || 7);
            assert_eq!([pool.next_due(), pool.next_due()], [Some(7), None]);
        }
    }
}
