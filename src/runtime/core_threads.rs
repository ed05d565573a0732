//! The threads of the cores. Each is on its CPU and has its backend before the node opens a port or a file.
//!
//! So whatever a core lacks ends the start while nobody is connected yet. All cores use the same kind of backend: with
//! `io-backend auto` that is io_uring if every core gets a ring, and epoll otherwise.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::io::backend::Backend;
use super::io::epoll::Epoll;
use super::io::preflight;
use super::io::ring::Ring;
use super::io::wake::{Waker, Wakers};
use super::process::placement;
use crate::base::core_id::CoreId;
use crate::config::IoBackend;

/// Stack of a core's thread, the kernel's usual size.
const STACK_BYTES: usize = 8 << 20;
/// How long a core waits for the memory of its ring. The kernel still counts the rings of a killed process for a while.
const RING_WAIT_MAX: Duration = Duration::from_secs(1);
const RING_RETRY_AFTER: Duration = Duration::from_millis(20);

/// The backend of one core.
pub enum CoreBackend {
    Ring(Box<Ring>),
    Epoll(Box<Epoll>),
}

/// What a core does once all cores are ready. An error is one line for the operator.
pub type Work = Box<dyn FnOnce(CoreBackend) -> Result<(), String> + Send>;

/// Why the cores are not ready. Each text is one line for the operator, with the remedy.
enum StartError {
    NoRing(String),
    Other(String),
}

/// The threads of all cores, ready and without work.
pub struct CoreThreads {
    /// The kind of backend that the cores have. Never `Auto`.
    pub backend: IoBackend,
    /// Why `io-backend auto` has not chosen io_uring, and how to allow it.
    pub fallback_reason: Option<String>,
    threads: Vec<CoreThread>,
    /// The outcome of each core's work.
    outcomes: Receiver<Result<(), String>>,
}

struct CoreThread {
    work: Sender<Work>,
    handle: JoinHandle<()>,
}

impl CoreThreads {
    /// Starts a thread for each core of `wakers`. They are pinned to `cpus` in turn, unless that is empty. Must be
    /// called before any other thread is started, because it may fork.
    ///
    /// # Errors
    /// One line: what the first core that cannot work lacks, and the remedy.
    pub fn start(choice: IoBackend, wakers: &Wakers, cpus: &[usize]) -> Result<CoreThreads, String> {
        let start_with = |backend| CoreThreads::start_with(backend, wakers, cpus);
        let with_ring = || preflight::check().map_err(StartError::NoRing).and_then(|()| start_with(IoBackend::IoUring));
        let started = match choice {
            IoBackend::IoUring => with_ring(),
            IoBackend::Epoll => start_with(IoBackend::Epoll),
            IoBackend::Auto => match with_ring() {
                Err(StartError::NoRing(reason)) => {
                    start_with(IoBackend::Epoll).map(|threads| CoreThreads { fallback_reason: Some(reason), ..threads })
                }
                started => started,
            },
        };
        started.map_err(|(StartError::NoRing(line) | StartError::Other(line))| line)
    }

    fn start_with(backend: IoBackend, wakers: &Wakers, cpus: &[usize]) -> Result<CoreThreads, StartError> {
        let cores_count = wakers.cores_count();
        let ((report_ready, readiness), (report_outcome, outcomes)) = (channel(), channel());
        let mut threads = Vec::with_capacity(cores_count);
        for index in 0..cores_count {
            let cpu = (!cpus.is_empty()).then(|| cpus[index % cpus.len()]);
            let (work, next_work) = channel::<Work>();
            let (report_ready, report_outcome) = (report_ready.clone(), report_outcome.clone());
            let waker = wakers.waker(CoreId::new(index));
            let builder = std::thread::Builder::new().name(format!("core-{index}")).stack_size(STACK_BYTES);
            // If the start fails elsewhere, nobody takes the reports and no work comes.
            let handle = builder.spawn(move || match prepare(index, cpu, backend, waker, cores_count) {
                Err(error) => _ = report_ready.send(Err(error)),
                Ok(backend) => {
                    _ = report_ready.send(Ok(()));
                    if let Ok(work) = next_work.recv() {
                        _ = report_outcome.send(work(backend));
                    }
                }
            });
            let handle = handle.map_err(|error| StartError::Other(format!("Can't start a thread: {error}")))?;
            threads.push(CoreThread { work, handle });
        }
        if let Err(error) = readiness.iter().take(cores_count).collect::<Result<(), _>>() {
            // The threads and their rings must be gone before another attempt, which counts against the same limits.
            for CoreThread { work, handle } in threads {
                drop(work);
                _ = handle.join();
            }
            return Err(error);
        }
        Ok(CoreThreads { backend, fallback_reason: None, threads, outcomes })
    }

    /// Gives the cores their work, in their order, and returns when all have done it.
    ///
    /// # Errors
    /// Returns at once if one core fails. The node cannot go on without it, and ends with the process.
    pub fn run(self, work: Vec<Work>) -> Result<(), String> {
        for (thread, work) in self.threads.iter().zip(work) {
            thread.work.send(work).map_err(|_| "A core has ended before it began.".to_owned())?;
        }
        self.outcomes.iter().take(self.threads.len()).collect::<Result<(), _>>()?;
        for thread in self.threads {
            thread.handle.join().map_err(|_| "A core has panicked.".to_owned())?;
        }
        Ok(())
    }
}

/// Pins the calling thread and sets up its backend.
fn prepare(
    index: usize,
    cpu: Option<usize>,
    backend: IoBackend,
    waker: Waker,
    cores_count: usize,
) -> Result<CoreBackend, StartError> {
    if let Some(cpu) = cpu
        && let Err(error) = placement::pin_to(cpu)
    {
        let line = format!("Core {index} could not be pinned to CPU {cpu}: {}. Change server-cpulist.", error.desc());
        return Err(StartError::Other(line));
    }
    if backend == IoBackend::Epoll {
        let epoll = Epoll::new(waker).map_err(|error| StartError::Other(format!("epoll could not be set up: {error}")));
        return epoll.map(Box::new).map(CoreBackend::Epoll);
    }
    let ring =
        open_ring_with_retries(index).map_err(|error| StartError::NoRing(preflight::explain(&error, cores_count)));
    ring.map(Box::new).map(CoreBackend::Ring)
}

fn open_ring_with_retries(index: usize) -> io::Result<Ring> {
    let deadline = Instant::now() + RING_WAIT_MAX;
    loop {
        match open_ring(index) {
            Err(error) if error.raw_os_error() == Some(libc::ENOMEM) && Instant::now() < deadline => {
                std::thread::sleep(RING_RETRY_AFTER);
            }
            outcome => return outcome,
        }
    }
}

/// Makes a ring and enters it once, because a seccomp profile may allow only the first of these.
fn open_ring(index: usize) -> io::Result<Ring> {
    let mut ring = Ring::new(index)?;
    ring.submit(0)?;
    Ok(ring)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_that_fails_ends_the_work_of_all() {
        let threads = CoreThreads::start(IoBackend::Epoll, &Wakers::new(2).unwrap(), &[]).unwrap();
        let (_never, waits) = channel::<()>();
        let work: Vec<Work> = vec![
            Box::new(move |_| waits.recv().map_err(|_| "nobody is left".to_owned())),
            Box::new(|_| Err("core 1 has failed".to_owned())),
        ];
        assert_eq!(threads.run(work), Err("core 1 has failed".to_owned()));
    }
}
