//! Lines on their way to standard output or `logfile`. A thread writes them, so that no core waits for a disk or a pipe.

use std::io::Write;
use std::sync::mpsc::channel;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};

use crate::runtime::process::allocator::Uncounted;
use crate::runtime::process::threads;

/// While so many bytes wait, further lines are only counted.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// The queue and its destination.
pub struct LineQueue<W> {
    /// Never locked during a write.
    waiting: Mutex<Waiting>,
    destination: Mutex<W>,
    writer: OnceLock<Thread>,
    /// Makes the line that stands for so many dropped ones.
    describe_gap: fn(u64) -> String,
}

#[derive(Default)]
struct Waiting {
    lines: Uncounted,
    dropped_count: u64,
}

impl<W: Write + Send> LineQueue<W> {
    pub fn new(destination: W, describe_gap: fn(u64) -> String) -> Self {
        LineQueue { waiting: Mutex::default(), destination: destination.into(), writer: OnceLock::new(), describe_gap }
    }

    /// Starts the thread, and waits until it runs. Without it, each line is written at once.
    pub fn start_writer(&'static self) {
        let (running, has_started) = channel::<()>();
        let started = threads::spawn("log", || {
            drop(running);
            loop {
                thread::park();
                self.flush();
            }
        });
        if let Ok(handle) = started {
            _ = has_started.recv();
            _ = self.writer.set(handle.thread().clone());
        }
    }

    /// Adds a line, which must end with a newline.
    pub fn push(&self, line: &str) {
        let mut waiting = lock(&self.waiting);
        match waiting.lines.len() < QUEUED_BYTES_MAX {
            true => waiting.lines.change(|lines| lines.extend_from_slice(line.as_bytes())),
            false => waiting.dropped_count += 1,
        }
        drop(waiting);
        self.writer.get().map_or_else(|| self.flush(), Thread::unpark);
    }

    /// Returns when all earlier lines are written. A line that the destination refuses is lost.
    pub fn flush(&self) {
        let mut destination = lock(&self.destination);
        let Waiting { lines, dropped_count } = std::mem::take(&mut *lock(&self.waiting));
        // With one write each, lines do not mix with those of other processes in a pipe.
        lines.split_inclusive(|byte| *byte == b'\n').for_each(|line| _ = destination.write_all(line));
        if dropped_count > 0 {
            _ = destination.write_all((self.describe_gap)(dropped_count).as_bytes());
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_destination_blocks_nobody_and_is_told_what_it_has_missed() {
        let queue = Box::leak(Box::new(LineQueue::new(Vec::new(), |count| format!("{count} dropped\n"))));
        queue.start_writer();
        let line = "x".repeat(QUEUED_BYTES_MAX / 4 - 1) + "\n";
        let stall = lock(&queue.destination);
        (0..7).for_each(|_| queue.push(&line));
        drop(stall);
        queue.flush();
        queue.push("last\n");
        queue.flush();
        assert!(*lock(&queue.destination) == (line.repeat(4) + "3 dropped\nlast\n").into_bytes());
    }
}
