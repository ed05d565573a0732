//! Virtual time, the queue of events, and the threads that wait for them.
//!
//! There is no thread for the scheduler. A thread that must wait handles events until one of them lets a thread run,
//! and passes the baton to that thread.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::os::fd::RawFd;
use std::time::Duration;

use super::baton::Baton;
use super::kernel::{self, Dice, Kernel};

/// A run that takes longer waits for something that never comes.
const RUN_MAX_NS: u64 = 3600 * 1_000_000_000;
/// What a system call costs.
const CALL_NS: u64 = 500;
/// The longest time from the wake-up of a healthy thread until it runs.
const WAKE_DELAY_MAX: Duration = Duration::from_micros(30);

/// What a thread waits for.
#[derive(PartialEq, Eq)]
pub enum Wait {
    /// Only its deadline.
    Time,
    /// One of these descriptors gets one of its `poll` events.
    Descriptors(Vec<(RawFd, i16)>),
    /// A wake-up of the futex at this address.
    Futex(usize),
    /// The end of this thread.
    Thread(usize),
    /// The end of this process.
    Process(usize),
    /// A line of output from any process.
    Output,
}

#[derive(PartialEq, Eq)]
pub enum State {
    /// It runs, or an [`Event::Run`] for it is in the queue.
    Runnable,
    Waiting(Wait),
    Ended,
}

pub struct Thread {
    pub process: usize,
    pub name: String,
    pub state: State,
    pub baton: &'static Baton,
    /// The id that the C library has for it.
    pub native: libc::pthread_t,
    /// The virtual time that it has run.
    pub cpu_ns: u64,
    /// Tells the deadline of the present wait from earlier ones.
    waits_count: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    Run { thread: usize },
    Deadline { thread: usize, waits_count: u64 },
    Delivery { socket: usize },
}

pub struct Scheduler {
    pub threads: Vec<Thread>,
    /// What a reading of a clock costs. The longer it is, the less work fits into a slice of a core.
    pub reading_ns: u64,
    now_ns: u64,
    running: usize,
    /// By time, then in the order of their making.
    events: BinaryHeap<Reverse<(u64, u64, Event)>>,
    events_count: u64,
    /// The threads that wait for a futex, a thread, a process or output, the earliest first.
    sleepers: Vec<usize>,
    /// How often a thread loses its CPU at a system call that does not wait.
    preemption_chance: f64,
    /// Whether it also loses it at each reading of its CPU time.
    pub yields_at_cpu_clock: bool,
}

impl Scheduler {
    pub fn new(random: &mut Dice) -> Scheduler {
        Scheduler {
            threads: Vec::new(),
            reading_ns: random.pick(&[100, 1000, 5000]),
            now_ns: 0,
            running: 0,
            events: BinaryHeap::new(),
            events_count: 0,
            sleepers: Vec::new(),
            preemption_chance: random.pick(&[0.0, 0.01, 0.05]),
            yields_at_cpu_clock: false,
        }
    }

    pub fn now_ns(&self) -> u64 {
        self.now_ns
    }

    pub fn running(&self) -> &Thread {
        &self.threads[self.running]
    }

    pub fn running_mut(&mut self) -> &mut Thread {
        &mut self.threads[self.running]
    }

    /// Lets the running thread work for so long, and returns the time afterwards.
    pub fn spend(&mut self, duration_ns: u64) -> u64 {
        self.running_mut().cpu_ns += duration_ns;
        self.now_ns += duration_ns;
        self.now_ns
    }

    pub fn schedule(&mut self, time_ns: u64, event: Event) {
        self.events_count += 1;
        self.events.push(Reverse((time_ns, self.events_count, event)));
    }
}

impl Kernel {
    /// Adds a thread that is ready to run, and returns its id.
    pub fn add_thread(&mut self, process: usize, name: &str) -> usize {
        let thread = self.scheduler.threads.len();
        self.scheduler.threads.push(Thread {
            process,
            name: name.to_owned(),
            state: State::Runnable,
            baton: Box::leak(Box::default()),
            native: 0,
            cpu_ns: 0,
            waits_count: 0,
        });
        self.processes[process].threads.push(thread);
        self.make_runnable(thread);
        thread
    }

    /// Marks a thread as ended, and wakes who joins it.
    pub fn end_thread(&mut self, thread: usize) {
        self.scheduler.threads[thread].state = State::Ended;
        self.scheduler.sleepers.retain(|sleeper| *sleeper != thread);
        self.processes[self.scheduler.threads[thread].process].threads.retain(|other| *other != thread);
        self.wake_sleepers(&Wait::Thread(thread), usize::MAX);
    }

    /// Queues a thread. It runs after a short delay, or after a long one if it lags.
    pub fn make_runnable(&mut self, thread: usize) {
        let scheduler = &mut self.scheduler;
        scheduler.sleepers.retain(|sleeper| *sleeper != thread);
        let Thread { process, name, state, .. } = &mut scheduler.threads[thread];
        *state = State::Runnable;
        let longest = self.processes[*process].lags.get(name).copied().unwrap_or(WAKE_DELAY_MAX);
        scheduler.schedule(scheduler.now_ns + self.random.delay_ns(longest), Event::Run { thread });
    }

    /// Wakes at most `count_max` of the threads that wait for `wait`, and returns how many.
    pub fn wake_sleepers(&mut self, wait: &Wait, count_max: usize) -> usize {
        let Scheduler { threads, sleepers, .. } = &self.scheduler;
        let is_meant = |thread: &usize| matches!(&threads[*thread].state, State::Waiting(own) if own == wait);
        let woken: Vec<usize> = sleepers.iter().copied().filter(is_meant).take(count_max).collect();
        woken.iter().for_each(|thread| self.make_runnable(*thread));
        woken.len()
    }

    /// Wakes the threads of `process` whose descriptors have become ready.
    pub fn wake_pollers(&mut self, process: usize) {
        for place in 0..self.processes[process].threads.len() {
            let thread = self.processes[process].threads[place];
            if let State::Waiting(Wait::Descriptors(wanted)) = &self.scheduler.threads[thread].state
                && wanted.iter().any(|(descriptor, events)| self.poll(process, *descriptor, *events) != 0)
            {
                self.make_runnable(thread);
            }
        }
    }

    /// Handles events until a thread may run, and returns its baton.
    fn next_turn(&mut self) -> &'static Baton {
        loop {
            let Reverse((time_ns, _, event)) = self.scheduler.events.pop().expect("all threads wait for each other");
            self.scheduler.now_ns = self.scheduler.now_ns.max(time_ns);
            assert!(self.scheduler.now_ns < RUN_MAX_NS, "the run has not ended within an hour of virtual time");
            match event {
                Event::Delivery { socket } => self.deliver(socket),
                Event::Deadline { thread, waits_count } => {
                    let waiter = &self.scheduler.threads[thread];
                    if waiter.waits_count == waits_count && matches!(waiter.state, State::Waiting(_)) {
                        self.make_runnable(thread);
                    }
                }
                Event::Run { thread } => {
                    let Thread { process, state, baton, .. } = &self.scheduler.threads[thread];
                    match &mut self.processes[*process].held_threads {
                        _ if *state == State::Ended => {}
                        Some(held) => held.push(thread),
                        None => {
                            self.scheduler.running = thread;
                            return baton;
                        }
                    }
                }
            }
        }
    }
}

/// Begins a system call: time passes, and other threads may run first.
pub fn enter() {
    let is_preempted = kernel::with(|kernel| {
        kernel.scheduler.spend(CALL_NS);
        kernel.random.happens(kernel.scheduler.preemption_chance)
    });
    if is_preempted {
        sleep(0);
    }
}

/// The time after `duration_ns` from now.
pub fn deadline_in(duration_ns: u64) -> u64 {
    kernel::with(|kernel| kernel.scheduler.now_ns.saturating_add(duration_ns))
}

/// Whether there is a deadline, and it has passed.
pub fn has_passed(deadline_ns: Option<u64>) -> bool {
    deadline_ns.is_some_and(|deadline_ns| deadline_ns <= deadline_in(0))
}

/// Lets other threads run for at least `duration_ns`.
pub fn sleep(duration_ns: u64) {
    wait(Some(deadline_in(duration_ns)), || Wait::Time);
}

/// Lets other threads run until `wait` or the deadline has come. The caller must look which of them it was.
pub fn wait(deadline_ns: Option<u64>, wait: impl FnOnce() -> Wait) {
    kernel::with(|Kernel { scheduler, .. }| {
        let (thread, wait) = (scheduler.running, wait());
        if !matches!(wait, Wait::Time | Wait::Descriptors(_)) {
            scheduler.sleepers.push(thread);
        }
        let waiter = scheduler.running_mut();
        waiter.state = State::Waiting(wait);
        waiter.waits_count += 1;
        let event = Event::Deadline { thread, waits_count: waiter.waits_count };
        deadline_ns.into_iter().zip([event]).for_each(|(time_ns, event)| scheduler.schedule(time_ns, event));
    });
    switch();
}

/// Lets the next thread run, and returns when it is the caller's turn again. For a thread that has ended, that is never.
pub fn switch() {
    let (own, next) = kernel::with(|kernel| (kernel.scheduler.running().baton, kernel.next_turn()));
    if !std::ptr::eq(own, next) {
        next.give();
        own.take();
    }
}

/// Lets the next thread run. The caller is no thread of the simulation.
pub fn pass_on() {
    kernel::with(Kernel::next_turn).give();
}

/// Ends the running thread. Its real thread goes on outside of the simulation.
pub fn leave() {
    kernel::set_simulated(false);
    kernel::with(|kernel| kernel.end_thread(kernel.scheduler.running));
    pass_on();
}

/// Waits for the first turn of a new thread, and makes the calling real thread that thread.
pub fn arrive(baton: &Baton) {
    baton.take();
    // The allocator prepares a thread at its first allocation, with system calls that a run must not depend on.
    drop(std::hint::black_box(Box::new(0)));
    kernel::set_simulated(true);
}
