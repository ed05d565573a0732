//! The threads of the cores: each on its CPU and with its ring before the node opens a port or a file.
//!
//! Whatever one core lacks ends the start, while nobody is connected yet. [`CoreThreads::run`] then gives each core its work.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::io::backend::Backend;
use super::io::preflight;
use super::io::ring::Ring;
use super::process::placement;

/// Stack of a core's thread, the kernel's usual size.
const STACK_BYTES: usize = 8 << 20;
/// How long a core waits for the memory of its ring: the kernel counts the rings of a process that was killed for some time after its end.
const RING_PATIENCE: Duration = Duration::from_secs(1);
const RING_PAUSE: Duration = Duration::from_millis(20);

/// What a core does once all of them stand ready, with its ring. An error is one line for the operator.
pub type Work = Box<dyn FnOnce(Ring) -> Result<(), String> + Send>;

/// All cores' threads, ready and without work.
pub struct CoreThreads {
    members: Vec<Member>,
    /// A line from each: at the beginning whether it is ready, at the end how it went.
    reports: Receiver<Result<(), String>>,
}

struct Member {
    work: Sender<Work>,
    thread: JoinHandle<()>,
}

impl CoreThreads {
    /// Starts the threads. `cpus` are those to pin them to, by turns; none for no pinning.
    ///
    /// # Errors
    /// One line: what the first core that cannot work lacks, and how to mend it.
    pub fn start(cores_count: usize, cpus: &[usize]) -> Result<CoreThreads, String> {
        let (report, reports) = channel();
        let mut members = Vec::with_capacity(cores_count);
        for index in 0..cores_count {
            let cpu = (!cpus.is_empty()).then(|| cpus[index % cpus.len()]);
            let (work, orders) = channel();
            let report = report.clone();
            let thread = std::thread::Builder::new().name(format!("core-{index}")).stack_size(STACK_BYTES);
            let thread = thread.spawn(move || {
                let ring = prepare(index, cpu, cores_count);
                let is_ready = ring.as_ref().map(|_| ()).map_err(String::clone);
                // Nobody listens, or no work comes, when the start has failed elsewhere.
                let _ = report.send(is_ready);
                if let (Ok(ring), Ok(work)) = (ring, orders.recv()) {
                    let work: Work = work;
                    let _ = report.send(work(ring));
                }
            });
            members.push(Member { work, thread: thread.map_err(|error| format!("Can't start a thread: {error}"))? });
        }
        let threads = CoreThreads { members, reports };
        threads.all_report()?;
        Ok(threads)
    }

    /// Gives the cores their work, in their order, and returns when all have done it.
    ///
    /// # Errors
    /// At once when one core fails: the node cannot go on without it, and ends with the process.
    pub fn run(self, work: Vec<Work>) -> Result<(), String> {
        for (member, work) in self.members.iter().zip(work) {
            member.work.send(work).map_err(|_| "A core has ended before it began.".to_owned())?;
        }
        self.all_report()?;
        for member in self.members {
            member.thread.join().map_err(|_| "A core has panicked.".to_owned())?;
        }
        Ok(())
    }

    fn all_report(&self) -> Result<(), String> {
        self.reports.iter().take(self.members.len()).collect()
    }
}

/// Pins the calling thread and sets its ring up.
fn prepare(index: usize, cpu: Option<usize>, cores_count: usize) -> Result<Ring, String> {
    if let Some(cpu) = cpu {
        placement::pin_to(cpu).map_err(|error| {
            format!("Core {index} could not be pinned to CPU {cpu}: {}. Change server-cpulist.", error.desc())
        })?;
    }
    patient_ring().map_err(|error| preflight::explain(&error, cores_count))
}

fn patient_ring() -> io::Result<Ring> {
    let deadline = Instant::now() + RING_PATIENCE;
    loop {
        match usable_ring() {
            Err(error) if error.raw_os_error() == Some(libc::ENOMEM) && Instant::now() < deadline => {
                std::thread::sleep(RING_PAUSE);
            }
            outcome => return outcome,
        }
    }
}

/// A profile may let rings be made and forbid to enter them.
fn usable_ring() -> io::Result<Ring> {
    let mut ring = Ring::new()?;
    ring.submit(0)?;
    Ok(ring)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_that_fails_ends_the_work_of_all() {
        let threads = CoreThreads::start(2, &[]).unwrap();
        let (_never, waits) = channel::<()>();
        let work: Vec<Work> = vec![
            Box::new(move |_| waits.recv().map_err(|_| "nobody is left".to_owned())),
            Box::new(|_| Err("core 1 has failed".to_owned())),
        ];
        assert_eq!(threads.run(work), Err("core 1 has failed".to_owned()));
    }
}
