//! One node on its own machine: a virtual clock for each core, and what a step adds to it.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::os::fd::RawFd;

use super::super::{Node, SimulatedCore, counted_in};
use super::{Machine, SAMPLE_NS};
use crate::base::random::Random;
use crate::base::simulated::Scheduler;
use crate::runtime::server::worker::Step;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It is due at its next timer.
    Asleep,
    /// It is due when its thread runs again.
    Waking,
    /// It is due when its last pass ends.
    Running,
    /// It is due when its turn ends, and its envelopes and replies leave.
    InTurn,
}

/// One core's virtual clock.
#[derive(Clone, Copy)]
struct Timeline {
    state: State,
    due_ns: u64,
    cpu_ns: u64,
    queued_ns: u64,
    /// The factor by which noise slows it down now.
    slowdown: f64,
    /// Its CPU time and its wait for a CPU until the last sample, and whether they have filled half of that sample.
    sampled_ns: u64,
    is_working: bool,
}

/// What changes with each sample.
#[derive(Default)]
struct Sample {
    /// The CPU time of all cores so far.
    cpu_ns: u64,
    idle_cpus: f64,
}

/// A node whose cores run side by side. All times are monotonic nanoseconds.
pub(super) struct Computer {
    pub node: Node,
    machine: Machine,
    timelines: Vec<Timeline>,
    /// Cores by time. An entry counts if its core is still due at that time.
    due: BinaryHeap<Reverse<(u64, usize)>>,
    /// When the last step began.
    now_ns: u64,
    /// Until when the cache line of the cores' common counter is taken.
    counter_busy_ns: u64,
    sample: Sample,
}

impl Computer {
    pub fn new(mut node: Node, machine: Machine) -> Computer {
        node.cores.iter_mut().for_each(|core| core.worker.server.begun_requests = None);
        let now_ns = node.environment.now_ns();
        let timeline = Timeline {
            state: State::Running,
            due_ns: now_ns,
            cpu_ns: 0,
            queued_ns: 0,
            slowdown: 1.0,
            sampled_ns: 0,
            is_working: false,
        };
        Computer {
            machine,
            timelines: vec![timeline; node.cores.len()],
            due: (0..node.cores.len()).map(|core| Reverse((now_ns, core))).collect(),
            now_ns,
            counter_busy_ns: 0,
            sample: Sample::default(),
            node,
        }
    }

    /// By core: its CPU time so far.
    pub fn cpu_ns(&self) -> Vec<u64> {
        self.timelines.iter().map(|timeline| timeline.cpu_ns).collect()
    }

    /// When [`Computer::step`] is due.
    pub fn due_ns(&self) -> u64 {
        self.due.peek().map_or(u64::MAX, |Reverse((at_ns, _))| *at_ns)
    }

    /// Lets the earliest core go on. Returns the socket and the time of each send.
    ///
    /// # Errors
    /// The core has stopped.
    pub fn step(&mut self) -> Result<Vec<(RawFd, u64)>, String> {
        match self.due.pop() {
            Some(Reverse((at_ns, core))) if self.timelines[core].due_ns == at_ns => {
                self.now_ns = at_ns;
                self.run_core(core)
            }
            _ => Ok(Vec::new()),
        }
    }

    fn schedule(&mut self, core: usize, state: State, due_ns: u64) {
        (self.timelines[core].state, self.timelines[core].due_ns) = (state, due_ns);
        self.due.push(Reverse((due_ns, core)));
    }

    /// Wakes a core that sleeps, because of what has happened at this time.
    pub fn wake(&mut self, core: usize, at_ns: u64) {
        let Timeline { state, due_ns, .. } = self.timelines[core];
        if state == State::Asleep {
            self.schedule(core, State::Waking, due_ns.min(at_ns + self.machine.costs.wake_ns as u64));
        }
    }

    /// Lets a core do the next half of a pass, or fall asleep.
    fn run_core(&mut self, index: usize) -> Result<Vec<(RawFd, u64)>, String> {
        let (Timeline { state, cpu_ns, queued_ns, .. }, costs) = (self.timelines[index], self.machine.costs);
        let SimulatedCore { worker, balance, .. } = &mut self.node.cores[index];
        if state != State::InTurn && !worker.backend.is_ready(self.now_ns) {
            let due_ns = worker.backend.next_timer_ns().unwrap_or(u64::MAX).max(self.now_ns + 1);
            self.schedule(index, State::Asleep, due_ns);
            return Ok(Vec::new());
        }
        let scheduler = Scheduler { cpu_ns, queued_ns, idle_cpus: Some(self.sample.idle_cpus) };
        let (traffic, mut step) = (worker.server.mesh.traffic, Ok(None));
        let own_ns = counted_in(balance, || {
            self.node.environment.run_at(self.now_ns, scheduler, self.machine.is_measured, || {
                step = if state == State::InTurn { worker.end_step().map(Some) } else { worker.begin_step() };
            })
        });
        let has_ended = match step {
            Ok(None) => false,
            Ok(Some(Step::Running)) => true,
            Ok(Some(Step::Stopped(_))) | Err(_) => return Err(format!("core {index} has stopped")),
        };
        let mut cost_ns = own_ns as f64 + costs.of_envelopes(traffic, worker.server.mesh.traffic);
        if state != State::InTurn {
            cost_ns +=
                costs.of_receives(&worker.backend.work) + if state == State::Running { 0.0 } else { costs.wake_ns };
        }
        let sends = std::mem::take(&mut worker.backend.work.sends);
        if worker.server.core.view.active_cores > 1 {
            // A reading or a stamp. Only one core at a time can have the counter.
            self.counter_busy_ns = self.counter_busy_ns.max(self.now_ns) + costs.line_ns as u64;
            cost_ns += (self.counter_busy_ns - self.now_ns) as f64;
        }

        let slowdown =
            self.timelines[index].slowdown * ((1.0 + self.rivals(index, cost_ns)) / self.machine.cpus).max(1.0);
        let now_ns = self.now_ns;
        let after = |cost_ns: f64| now_ns + (cost_ns * slowdown).ceil() as u64;
        for other in (0..self.timelines.len()).filter(|other| *other != index) {
            if self.timelines[other].state == State::Asleep && self.node.cores[other].worker.backend.wake_flag.is_set()
            {
                cost_ns += costs.wake_ns;
                self.wake(other, after(cost_ns));
            }
        }
        cost_ns += if has_ended { costs.system_call_ns } else { 0.0 };
        let mut sent = Vec::new();
        for (socket, bytes) in sends {
            cost_ns += costs.of_send(bytes);
            sent.push((socket, after(cost_ns)));
        }
        let timeline = &mut self.timelines[index];
        timeline.cpu_ns += cost_ns as u64;
        timeline.queued_ns += (cost_ns * (slowdown - 1.0)) as u64;
        self.schedule(index, if has_ended { State::Running } else { State::InTurn }, after(cost_ns));
        Ok(sent)
    }

    /// How many other cores run on average during a step of this core that begins now.
    fn rivals(&self, core: usize, step_ns: f64) -> f64 {
        let others = self.timelines.iter().enumerate().filter(|(other, _)| *other != core);
        let running = others.filter(|(_, timeline)| matches!(timeline.state, State::Running | State::InTurn));
        // One that has worked for most of the last sample goes on. Another one rests when its step ends.
        let share = |timeline: &Timeline| {
            let overlap = timeline.due_ns.saturating_sub(self.now_ns) as f64 / step_ns.max(1.0);
            if timeline.is_working { 1.0 } else { overlap.min(1.0) }
        };
        running.map(|(_, timeline)| share(timeline)).sum()
    }

    /// Works out the idle CPUs and the noise anew.
    pub fn take_sample(&mut self, random: &mut Random) {
        let cpu_ns: u64 = self.timelines.iter().map(|timeline| timeline.cpu_ns).sum();
        let used_cpus = (cpu_ns - self.sample.cpu_ns) as f64 / SAMPLE_NS as f64;
        self.sample = Sample { cpu_ns, idle_cpus: (self.machine.cpus - used_cpus).max(0.0) };
        for timeline in &mut self.timelines {
            timeline.slowdown = 1.0 + self.machine.noise * random.unit();
            let busy_ns = timeline.cpu_ns + timeline.queued_ns;
            timeline.is_working = 2 * (busy_ns - std::mem::replace(&mut timeline.sampled_ns, busy_ns)) >= SAMPLE_NS;
        }
    }
}
