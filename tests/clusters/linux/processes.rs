//! Processes: their start, their signals and their end.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::RawFd;
use std::time::Duration;

use super::baton::Baton;
use super::disk;
use super::hosts::Host;
use super::kernel::{self, Kernel};
use super::scheduler::{self, Wait};

/// A simulated process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process(pub(super) usize);

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Code(u8),
    /// It has called `abort` without a panic.
    Aborted,
    /// By `kill -9` or a loss of power.
    Killed,
}

#[derive(Default)]
pub struct ProcessState {
    pub host: usize,
    /// The threads that have not ended.
    pub threads: Vec<usize>,
    /// The description of each open descriptor.
    pub descriptors: BTreeMap<RawFd, usize>,
    /// The inode of the working directory.
    pub folder: usize,
    /// The longest delay of a wake-up, by the name of the thread.
    pub lags: BTreeMap<String, Duration>,
    /// While the process is paused: the threads that would run.
    pub held_threads: Option<Vec<usize>>,
    /// How often SIGTERM was sent, and how often the process has read it.
    pub signals_sent_count: u64,
    pub signals_read_count: u64,
    pub exit: Option<Exit>,
    /// How the names of the watched threads begin, and the files that they have used.
    pub file_uses: Option<(&'static str, BTreeSet<String>)>,
    output: Vec<u8>,
    /// The part of `output` that is in the log of the run.
    logged_bytes: usize,
}

/// A line that a process has written to its standard output or error.
#[derive(Clone)]
pub struct OutputLine {
    pub at: Duration,
    pub host: Host,
    pub text: String,
}

impl Process {
    /// Starts a process whose first thread runs `main`, which returns the exit code.
    pub(super) fn start(host: usize, name: &str, main: impl FnOnce() -> u8 + Send + 'static) -> Process {
        kernel::with(|kernel| {
            let process = kernel.processes.len();
            kernel.processes.push(ProcessState { host, folder: disk::ROOT, ..ProcessState::default() });
            let thread = kernel.add_thread(process, name);
            let baton = kernel.scheduler.threads[thread].baton;
            let builder = std::thread::Builder::new().name(name.to_owned()).stack_size(8 << 20);
            // Rust's library takes a global lock when a thread begins and ends. If this thread did that beside the
            // simulation, a simulated wake-up could miss it. So it begins while all others stand still, and never ends.
            let has_begun: &Baton = Box::leak(Box::default());
            let run = move || {
                has_begun.give();
                scheduler::arrive(baton);
                exit(Exit::Code(main()))
            };
            builder.spawn(run).expect("a real thread");
            has_begun.take();
            Process(process)
        })
    }

    /// Ends the process as `kill -9` does. Nothing is unwound, so a lock that it shares with others stays locked.
    pub fn kill(self) {
        kernel::with(|kernel| kernel.end_process(self.0, Exit::Killed));
    }

    /// From now on, notes every call that may wait for the disk in the threads whose names begin with `prefix`.
    pub fn watch_files(self, prefix: &'static str) {
        kernel::with(|kernel| kernel.processes[self.0].file_uses = Some((prefix, BTreeSet::new())));
    }

    /// The names of the files in those calls.
    pub fn used_files(self) -> Vec<String> {
        kernel::with(|kernel| kernel.processes[self.0].file_uses.iter().flat_map(|(_, names)| names.clone()).collect())
    }

    /// Sends SIGTERM. It ends a process that does not read its signals.
    pub fn terminate(self) {
        kernel::with(|kernel| {
            if kernel.reads_signals(self.0) {
                kernel.processes[self.0].signals_sent_count += 1;
                kernel.wake_pollers(self.0);
            } else {
                kernel.end_process(self.0, Exit::Killed);
            }
        });
    }

    /// Stops the process as SIGSTOP does. Its sockets still accept connections and bytes.
    pub fn pause(self) {
        kernel::with(|kernel| _ = kernel.processes[self.0].held_threads.get_or_insert_default());
    }

    /// Lets a paused process go on.
    pub fn resume(self) {
        kernel::with(|kernel| {
            let held = kernel.processes[self.0].held_threads.take().unwrap_or_default();
            if kernel.processes[self.0].exit.is_none() {
                held.into_iter().for_each(|thread| kernel.make_runnable(thread));
            }
        });
    }

    /// Delays each wake-up of the threads with this name by up to `lag_max`. Zero makes them healthy again.
    pub fn set_lag(self, thread_name: &str, lag_max: Duration) {
        kernel::with(|kernel| {
            let lags = &mut kernel.processes[self.0].lags;
            _ = if lag_max.is_zero() { lags.remove(thread_name) } else { lags.insert(thread_name.to_owned(), lag_max) };
        });
    }

    /// How the process has ended, if it has.
    pub fn exit(self) -> Option<Exit> {
        kernel::with(|kernel| kernel.processes[self.0].exit)
    }

    /// Waits for the end of the process, at most for `limit`.
    pub fn wait(self, limit: Duration) -> Option<Exit> {
        if self.exit().is_none() {
            let limit_ns = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX);
            scheduler::wait(Some(scheduler::deadline_in(limit_ns)), || Wait::Process(self.0));
        }
        self.exit()
    }

    /// What the process has written to its standard output and its standard error.
    pub fn output(self) -> String {
        kernel::with(|kernel| String::from_utf8_lossy(&kernel.processes[self.0].output).into_owned())
    }
}

impl Kernel {
    /// The id of the process that runs.
    pub fn process_id(&self) -> usize {
        self.scheduler.running().process
    }

    /// The process that runs.
    pub fn process(&mut self) -> &mut ProcessState {
        &mut self.processes[self.scheduler.running().process]
    }

    /// Ends the threads of a process and closes its descriptors. Does nothing if it has ended already.
    pub fn end_process(&mut self, process: usize, exit: Exit) {
        if self.processes[process].exit.is_some() {
            return;
        }
        self.processes[process].exit = Some(exit);
        while let Some(&thread) = self.processes[process].threads.last() {
            self.end_thread(thread);
        }
        while let Some((&descriptor, _)) = self.processes[process].descriptors.first_key_value() {
            self.close(process, descriptor).expect("an open descriptor");
        }
        self.wake_sleepers(&Wait::Process(process), usize::MAX);
    }

    /// Takes bytes for the standard output or error of the running process, and logs the lines that they complete.
    pub fn write_output(&mut self, bytes: &[u8]) {
        let process = self.process();
        process.output.extend_from_slice(bytes);
        let unlogged = &process.output[process.logged_bytes..];
        let Some(end) = unlogged.iter().rposition(|byte| *byte == b'\n') else { return };
        let text = String::from_utf8_lossy(&unlogged[..end]).into_owned();
        process.logged_bytes += end + 1;
        let (host, at) = (Host(process.host), Duration::from_nanos(self.scheduler.now_ns()));
        for line in text.lines().map(without_log_header) {
            self.log(line);
            self.output_lines.push(OutputLine { at, host, text: line.to_owned() });
        }
        self.wake_sleepers(&Wait::Output, usize::MAX);
    }
}

/// Cuts `7:M 01 Jan 2030 00:00:00.000` off a line of a node's log. The log of the run has its own time and host.
fn without_log_header(line: &str) -> &str {
    let has_header = line.split_once(':').is_some_and(|(process_id, _)| process_id.parse::<u32>().is_ok());
    line.splitn(6, ' ').nth(5).filter(|_| has_header).unwrap_or(line)
}

/// Ends the running process. Its real threads sleep from now on.
pub fn exit(exit: Exit) -> ! {
    kernel::with(|kernel| kernel.end_process(kernel.process_id(), exit));
    scheduler::switch();
    unreachable!("a thread that has ended gets no turn")
}
