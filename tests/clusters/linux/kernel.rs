//! The state of the simulated kernel, and the way into it.

use std::cell::Cell;
use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::Duration;

use nix::errno::Errno;
use slotcore::base::random::Random;
use slotcore::runtime::process::allocator;

use super::descriptors::Description;
use super::hosts::{Host, HostState};
use super::network::Socket;
use super::processes::{OutputLine, ProcessState};
use super::scheduler::{self, Scheduler};

/// The result of a system call.
pub type Result<T> = std::result::Result<T, Errno>;

/// Everything in the simulation. Each list only grows, and an id is an index into it.
pub struct Kernel {
    pub random: Dice,
    pub scheduler: Scheduler,
    pub hosts: Vec<HostState>,
    pub processes: Vec<ProcessState>,
    /// `None` once the last descriptor is closed.
    pub descriptions: Vec<Option<Description>>,
    pub sockets: Vec<Socket>,
    pub output_lines: Vec<OutputLine>,
}

/// Nobody waits for this lock, because one thread runs at a time.
static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);

thread_local! {
    /// Whether the system calls of this thread are simulated now.
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `main` as the first process, on the host "test" at 10.0.0.1. A real process can do this once.
///
/// The real process ends with 0 when `main` returns. It aborts if any thread panics.
pub fn boot(seed: u64, main: impl FnOnce() + Send + 'static) -> ! {
    let mut random = Dice(Random::new(seed));
    let scheduler = Scheduler::new(&mut random);
    let (hosts, processes, descriptions, sockets, output_lines) = Default::default();
    *KERNEL.lock().unwrap() = Some(Kernel { random, scheduler, hosts, processes, descriptions, sockets, output_lines });
    Host::new("test", Ipv4Addr::new(10, 0, 0, 1)).spawn("test", || {
        main();
        // SAFETY: ends the process; the log has no buffer.
        outside(|| unsafe { libc::_exit(0) })
    });
    scheduler::pass_on();
    loop {
        std::thread::park();
    }
}

/// Whether a call of the C library must go to the simulated kernel. The report of a panic uses the real one.
pub fn is_simulated() -> bool {
    IS_SIMULATED.get() && !std::thread::panicking()
}

/// Sets whether the system calls of this thread are simulated.
pub fn set_simulated(is_simulated: bool) {
    IS_SIMULATED.set(is_simulated);
}

/// Runs `work` with the real C library. What it allocates or frees does not count as memory of a node.
pub fn outside<T>(work: impl FnOnce() -> T) -> T {
    let was_simulated = IS_SIMULATED.replace(false);
    let (result, allocated_bytes) = allocator::measure(work);
    allocator::count(-allocated_bytes);
    IS_SIMULATED.set(was_simulated);
    result
}

/// Lends the kernel to `work`. No time passes, and no other thread runs meanwhile.
pub fn with<T>(work: impl FnOnce(&mut Kernel) -> T) -> T {
    outside(|| work(KERNEL.try_lock().expect("one thread runs").as_mut().expect("a simulation runs")))
}

impl Kernel {
    /// Writes a line to the log of the run, which is the real standard output.
    pub fn log(&self, text: &str) {
        let (now_us, thread) = (self.scheduler.now_ns() / 1000, self.scheduler.running());
        let host = &self.hosts[self.processes[thread.process].host].name;
        let line = format!("{:3}.{:06} {host} {} {text}\n", now_us / 1_000_000, now_us % 1_000_000, thread.name);
        // The thread that logs may hold the lock of `std::io::stdout`.
        let mut output = std::mem::ManuallyDrop::new(standard_output());
        output.write_all(line.as_bytes()).expect("the log has a reader");
    }
}

fn standard_output() -> std::fs::File {
    // SAFETY: the descriptor is open, and the caller never closes it.
    unsafe { std::os::fd::FromRawFd::from_raw_fd(libc::STDOUT_FILENO) }
}

/// The kernel's random decisions.
pub struct Dice(pub Random);

impl Dice {
    /// A number from 0 to `last`, both included.
    pub fn up_to(&mut self, last: usize) -> usize {
        (self.0.next_u64() % (last as u64 + 1)) as usize
    }

    /// True with the probability `chance`, from 0 to 1.
    pub fn happens(&mut self, chance: f64) -> bool {
        chance > 0.0 && f64::from(self.0.next_u32()) < chance * 2f64.powi(32)
    }

    /// Nanoseconds from 0 to `longest`.
    pub fn delay_ns(&mut self, longest: Duration) -> u64 {
        self.up_to(longest.as_nanos() as usize) as u64
    }

    /// One of `choices`.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.up_to(choices.len() - 1)]
    }
}
