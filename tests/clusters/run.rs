//! Runs each simulation in a child process: this program, started again for the current test.
//!
//! A killed node leaves its threads and its memory behind, and a panic ends the whole process. So every seed needs its own.

use std::collections::BTreeSet;
use std::io::Read;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use slotcore::base::assertions::fixed_seeds;

use crate::{linux, program};

/// Only a child has it: the seed, the CPU and the input, with blanks between them.
const CHILD_VARIABLE: &str = "SLOTCORE_SIM_CHILD";
/// The child prints it after the lines of the test harness.
const LOG_BEGINS: &str = "\nThe simulation begins.\n";
/// A child that needs more CPU time has a thread in an endless loop.
const CPU_MAX_S: u64 = 600;
/// How much of the log a failed test prints, unless one seed was asked for.
const SHOWN_LINES_COUNT: usize = 60;

/// The CPU of each child that runs.
static BUSY_CPUS: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// The tests that have made their simulation.
static TESTS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The simulation of the current test.
pub struct Simulation {
    /// The full name of the test.
    pub test: String,
}

/// The result of one run.
pub struct Outcome {
    pub is_passed: bool,
    /// Lines with time, host, thread and event, and then the message of the panic if there was one.
    pub log: String,
}

impl Simulation {
    /// `simulation` gets the seed and the input of [`Simulation::run`]. It runs as the first simulated process.
    ///
    /// A child enters the test again, runs the simulation here and does not return. So a test makes one, before all else.
    pub fn new(simulation: impl FnOnce(u64, &str) + Send + 'static) -> Simulation {
        let Ok(orders) = std::env::var(CHILD_VARIABLE) else {
            let test = std::thread::current().name().expect("the thread of a test").to_owned();
            assert!(TESTS.lock().unwrap().insert(test.clone()), "a second simulation of one test would never run");
            return Simulation { test };
        };
        let [seed, cpu, input] = orders.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{orders}") };
        let (seed, input) = (seed.parse().unwrap(), input.to_owned());
        prepare_child(cpu.parse().unwrap());
        linux::boot(seed, move || simulation(seed, &input))
    }

    /// Runs one seed. Several threads may call this at once.
    pub fn run(&self, seed: u64, input: &str) -> Outcome {
        let cpu = take_cpu();
        // Some hash tables take their keys from addresses, which then show in the count of memory. Children inherit this.
        // SAFETY: the call only sets a flag of this thread. If it is refused, two runs may differ in that count.
        unsafe { libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong) };
        let (mut reader, writer) = std::io::pipe().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", &self.test, "--include-ignored", "--nocapture", "--test-threads=1"])
            .env(CHILD_VARIABLE, format!("{seed} {cpu} {input}"))
            // To purge, the allocator would read the virtual clock, at moments that the seed does not decide.
            .env("MIMALLOC_PURGE_DELAY", "-1")
            .env("TZ", "UTC0")
            // A stack would push the events out of the end of the log, and take longer than the run.
            .env("RUST_BACKTRACE", std::env::var("SLOTCORE_SIM_BACKTRACE").unwrap_or("0".to_owned()))
            .stdin(Stdio::null())
            .stdout(writer.try_clone().unwrap())
            .stderr(writer)
            .spawn()
            .unwrap();
        let mut output = Vec::new();
        reader.read_to_end(&mut output).unwrap();
        let status = child.wait().unwrap();
        release_cpu(cpu);
        let output = String::from_utf8_lossy(&output);
        let (_, log) = output.split_once(LOG_BEGINS).unwrap_or_else(|| panic!("no simulation has begun: {output}"));
        let is_explained = status.success() || log.contains("panicked at");
        let log = if is_explained { log.to_owned() } else { format!("{log}The simulation has ended with {status}.\n") };
        Outcome { is_passed: status.success(), log }
    }
}

/// The seeds that `SLOTCORE_SIM_FIRST` and `SLOTCORE_SIM_SEEDS` name, or else the [`fixed_seeds`] below `fixed_count`.
pub fn seeds(fixed_count: u64) -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let first = number("SLOTCORE_SIM_FIRST").unwrap_or(0);
    let seeds = number("SLOTCORE_SIM_SEEDS").map_or_else(|| fixed_seeds(fixed_count), |count| 0..count);
    first + seeds.start..first + seeds.end
}

/// Runs the [`seeds`] below `seeds_count`, or the one of `SLOTCORE_SIM_SEED`, whose log it also prints.
///
/// # Panics
/// A seed fails. The message has the end of its log, and the command that replays it.
pub fn simulate(seeds_count: u64, simulation: impl FnOnce(u64) + Send + 'static) {
    let simulation = Simulation::new(|seed, _| simulation(seed));
    let chosen: Option<u64> = std::env::var("SLOTCORE_SIM_SEED").ok().map(|seed| seed.parse().expect("a seed"));
    for seed in chosen.map_or_else(|| seeds(seeds_count), |seed| seed..seed + 1) {
        let Outcome { is_passed, log } = simulation.run(seed, "");
        if chosen.is_some() {
            print!("{log}");
        }
        let lines: Vec<&str> = log.lines().collect();
        let (end, test) = (lines[lines.len().saturating_sub(SHOWN_LINES_COUNT)..].join("\n"), &simulation.test);
        assert!(is_passed, "{end}\nReplay: SLOTCORE_SIM_SEED={seed} cargo test --test clusters -- --exact {test}");
    }
}

/// All threads of a child share one CPU, without preemption: that makes a switch between them several times quicker.
fn prepare_child(cpu: usize) {
    let mut cpus = CpuSet::new();
    cpus.set(cpu).and_then(|()| sched_setaffinity(Pid::from_raw(0), &cpus)).unwrap();
    // SAFETY: the call only reads the parameters. If it is refused, the run is slower.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &libc::sched_param { sched_priority: 0 }) };
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL).unwrap();
    setrlimit(Resource::RLIMIT_CORE, 0, 0).unwrap();
    setrlimit(Resource::RLIMIT_CPU, CPU_MAX_S, CPU_MAX_S).unwrap();
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    program::prepare();
    print!("{LOG_BEGINS}");
}

/// Returns the CPU with the fewest children. Among equals the process id decides, so that two test programs differ.
fn take_cpu() -> usize {
    let allowed = sched_getaffinity(Pid::from_raw(0)).unwrap();
    let mut cpus: Vec<usize> = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true)).collect();
    let first = std::process::id() as usize % cpus.len();
    cpus.rotate_left(first);
    let mut busy = BUSY_CPUS.lock().unwrap();
    let cpu = cpus.into_iter().min_by_key(|cpu| busy.iter().filter(|taken| *taken == cpu).count()).unwrap();
    busy.push(cpu);
    cpu
}

fn release_cpu(cpu: usize) {
    let mut busy = BUSY_CPUS.lock().unwrap();
    let place = busy.iter().position(|taken| *taken == cpu).unwrap();
    busy.swap_remove(place);
}
