//! Projects how a node would run with a CPU for each of its cores, in one thread.
//!
//! Each core has its own virtual clock, and the core with the lowest one always runs next. A step advances that clock by
//! the time that the step has taken, plus the [`Costs`] that one thread cannot feel. Envelopes and replies become visible
//! at the end of their turn.
//!
//! This finds serial parts, small batches and uneven loads. It cannot find the limits of memory bandwidth, NUMA or network
//! cards. All cores share the caches of one real CPU, which makes many cores look slower than they are.

mod clients;
mod costs;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::os::fd::RawFd;
use std::time::Duration;

use clients::Client;
pub use clients::Pipeline;
pub use costs::Costs;

use super::{ClientId, Node, SimulatedCore, counted_in, sockets};
use crate::base::hash::HashMap;
use crate::base::random::Random;
use crate::base::simulated::Scheduler;
use crate::engine::relocation::Layout;
use crate::runtime::server::worker::Step;

/// The idle CPUs and the noise are worked out anew after this time.
const SAMPLE_NS: u64 = 20_000_000;

/// The machine on which a node is projected.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    pub costs: Costs,
    /// Whether a step takes as long as it takes here. Otherwise it takes `Options::clock_reading_ns` for each reading of a
    /// clock, which is about one for each command, and the run can be repeated exactly.
    pub is_measured: bool,
    /// The CPUs that the node can get. If more cores have work, they all slow down, as under a quota or beside rivals.
    pub cpus: f64,
    /// Each core is slower by a random share below this one, which changes 50 times a second.
    pub noise: f64,
}

/// What has happened in one call of [`Projection::run`].
#[derive(Clone, Debug, Default)]
pub struct Figures {
    pub requests_per_s: f64,
    /// The time from the sending of a pipeline to its last reply, for each pipeline, in ascending order.
    pub latencies_ns: Vec<u64>,
    /// By core: the share of the time in which it has used a CPU.
    pub cpu_shares: Vec<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// A core goes on, if this is still the time at which it is due.
    Core(usize),
    /// The next pipeline of a client arrives, if this is still the time at which it is due.
    Client(usize),
    Sample,
}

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

/// The clients and their requests.
#[derive(Default)]
struct Load {
    clients: Vec<Client>,
    by_socket: HashMap<RawFd, usize>,
    pipelines: Vec<Pipeline>,
    sent_count: usize,
    /// Only the first so many clients send, each after this pause.
    senders_count: usize,
    pause_ns: u64,
    /// Since the last figures.
    replies_count: usize,
    latencies_ns: Vec<u64>,
}

/// A node under load.
pub struct Projection {
    node: Node,
    pub machine: Machine,
    load: Load,
    timelines: Vec<Timeline>,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    now_ns: u64,
    /// Until when the cache line of the cores' common counter is taken.
    counter_busy_ns: u64,
    sample: Sample,
    random: Random,
}

impl Projection {
    /// Connects `clients_count` clients to a node. They send nothing before [`Projection::set_load`]. Whatever the node
    /// sends to its earlier clients is read and dropped, so one of them can stand for a replica.
    pub fn new(mut node: Node, machine: Machine, clients_count: usize) -> Projection {
        node.clients.iter().for_each(|client| sockets::with(client.socket, |socket| socket.has_grown = true));
        let ids: Vec<ClientId> = (0..clients_count).map(|_| node.arrive(None)).collect();
        node.settle();
        node.cores.iter_mut().for_each(|core| core.worker.server.begun_requests = None);
        let by_socket = ids.iter().enumerate().map(|(index, id)| (id.socket, index)).collect();
        let load = Load { clients: ids.into_iter().map(Client::new).collect(), by_socket, ..Load::default() };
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
        let events = (0..node.cores.len()).map(Event::Core).chain([Event::Sample]);
        Projection {
            machine,
            load,
            timelines: vec![timeline; node.cores.len()],
            events: events.map(|event| Reverse((now_ns, event))).collect(),
            now_ns,
            counter_busy_ns: 0,
            sample: Sample::default(),
            random: Random::from_entropy(),
            node,
        }
    }

    /// Lets the first `senders_count` clients send these pipelines in a circle, each `pause` after its last reply.
    ///
    /// # Panics
    /// There is no pipeline, or there are fewer clients.
    pub fn set_load(&mut self, pipelines: &[Pipeline], senders_count: usize, pause: Duration) {
        assert!(!pipelines.is_empty() && senders_count <= self.load.clients.len());
        let load = &mut self.load;
        (load.pipelines, load.senders_count, load.pause_ns) =
            (pipelines.to_vec(), senders_count, pause.as_nanos() as u64);
        for client in 0..senders_count {
            let at_ns = self.now_ns + self.random.below(1 + load.pause_ns + self.machine.costs.client_ns as u64);
            load.clients[client].due_ns = at_ns;
            self.events.push(Reverse((at_ns, Event::Client(client))));
        }
    }

    /// Which cores work now.
    pub fn layout(&self) -> Layout {
        self.node.cores[0].worker.server.core.layout()
    }

    /// Lets virtual time pass.
    ///
    /// # Errors
    /// A client has got an error reply, or a core has stopped.
    pub fn run(&mut self, duration: Duration) -> Result<Figures, String> {
        let (end_ns, before) = (self.now_ns + duration.as_nanos() as u64, self.timelines.clone());
        while let Some(&Reverse((at_ns, event))) = self.events.peek().filter(|next| next.0.0 < end_ns) {
            self.events.pop();
            self.now_ns = at_ns;
            match event {
                Event::Core(core) if self.timelines[core].due_ns == at_ns => self.run_core(core)?,
                Event::Core(_) => {}
                Event::Client(client) => self.send_pipeline(client),
                Event::Sample => self.take_sample(),
            }
        }
        self.now_ns = end_ns;
        let mut latencies_ns = std::mem::take(&mut self.load.latencies_ns);
        latencies_ns.sort_unstable();
        let share =
            |(now, before): (&Timeline, Timeline)| (now.cpu_ns - before.cpu_ns) as f64 / duration.as_nanos() as f64;
        Ok(Figures {
            requests_per_s: std::mem::take(&mut self.load.replies_count) as f64 / duration.as_secs_f64(),
            latencies_ns,
            cpu_shares: self.timelines.iter().zip(before).map(share).collect(),
        })
    }

    fn schedule(&mut self, core: usize, state: State, due_ns: u64) {
        (self.timelines[core].state, self.timelines[core].due_ns) = (state, due_ns);
        self.events.push(Reverse((due_ns, Event::Core(core))));
    }

    /// Wakes a core that sleeps, because of what has happened at this time.
    fn wake(&mut self, core: usize, at_ns: u64) {
        let Timeline { state, due_ns, .. } = self.timelines[core];
        if state == State::Asleep {
            self.schedule(core, State::Waking, due_ns.min(at_ns + self.machine.costs.wake_ns as u64));
        }
    }

    /// Lets a core do the next half of a pass, or fall asleep.
    fn run_core(&mut self, index: usize) -> Result<(), String> {
        let (Timeline { state, cpu_ns, queued_ns, .. }, costs) = (self.timelines[index], self.machine.costs);
        let SimulatedCore { worker, allocated_bytes, .. } = &mut self.node.cores[index];
        if state != State::InTurn && !worker.backend.is_ready(self.now_ns) {
            let due_ns = worker.backend.next_timer_ns().unwrap_or(u64::MAX).max(self.now_ns + 1);
            self.schedule(index, State::Asleep, due_ns);
            return Ok(());
        }
        let scheduler = Scheduler { cpu_ns, queued_ns, idle_cpus: Some(self.sample.idle_cpus) };
        let (traffic, mut step) = (worker.server.mesh.traffic, Ok(None));
        let own_ns = counted_in(allocated_bytes, || {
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
        if worker.server.core.active_cores > 1 {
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
        for (socket, bytes) in sends {
            cost_ns += costs.of_send(bytes);
            self.deliver(socket, after(cost_ns))?;
        }
        let timeline = &mut self.timelines[index];
        timeline.cpu_ns += cost_ns as u64;
        timeline.queued_ns += (cost_ns * (slowdown - 1.0)) as u64;
        self.schedule(index, if has_ended { State::Running } else { State::InTurn }, after(cost_ns));
        Ok(())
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

    /// Gives a client what the node has sent at this time.
    fn deliver(&mut self, socket: RawFd, at_ns: u64) -> Result<(), String> {
        let (output, load) = (sockets::with(socket, |socket| std::mem::take(&mut socket.output)), &mut self.load);
        let Some(&index) = load.by_socket.get(&socket) else { return Ok(()) };
        let client = &mut load.clients[index];
        if client.receive(&output)?
            && let Some((sent_ns, replies_count)) = client.sent.take()
        {
            load.replies_count += replies_count;
            load.latencies_ns.push(at_ns - sent_ns);
            client.due_ns = at_ns + load.pause_ns + self.machine.costs.client_ns as u64;
            self.events.push(Reverse((client.due_ns, Event::Client(index))));
        }
        Ok(())
    }

    fn send_pipeline(&mut self, index: usize) {
        let load = &mut self.load;
        let client = &mut load.clients[index];
        if index < load.senders_count && client.sent.is_none() && client.due_ns == self.now_ns {
            let pipeline = &load.pipelines[load.sent_count % load.pipelines.len()];
            load.sent_count += 1;
            client.await_replies(self.now_ns, pipeline.replies_count);
            self.node.send_bytes(client.id, &pipeline.bytes);
            let core = sockets::with(client.id.socket, |socket| socket.core);
            self.wake(core, self.now_ns);
        }
    }

    fn take_sample(&mut self) {
        let cpu_ns: u64 = self.timelines.iter().map(|timeline| timeline.cpu_ns).sum();
        let used_cpus = (cpu_ns - self.sample.cpu_ns) as f64 / SAMPLE_NS as f64;
        self.sample = Sample { cpu_ns, idle_cpus: (self.machine.cpus - used_cpus).max(0.0) };
        for timeline in &mut self.timelines {
            timeline.slowdown = 1.0 + self.machine.noise * self.random.unit();
            let busy_ns = timeline.cpu_ns + timeline.queued_ns;
            timeline.is_working = 2 * (busy_ns - std::mem::replace(&mut timeline.sampled_ns, busy_ns)) >= SAMPLE_NS;
        }
        self.events.push(Reverse((self.now_ns + SAMPLE_NS, Event::Sample)));
    }
}
