//! Projects how a node and its replica would run with a CPU for each of their cores, in one thread.
//!
//! Each core has its own virtual clock, and the core with the lowest one always runs next. A step advances that clock by
//! the time that the step has taken, plus the [`Costs`] that one thread cannot feel. Envelopes and replies become visible
//! at the end of their turn.
//!
//! This finds serial parts, small batches and uneven loads. It cannot find the limits of memory bandwidth, NUMA or network
//! cards. All cores share the caches of one real CPU, which makes many cores look slower than they are.

mod clients;
mod computer;
mod costs;
mod link;
mod shard;
mod wire;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::os::fd::RawFd;
use std::time::Duration;

use clients::Client;
pub use clients::Pipeline;
use computer::Computer;
pub use costs::Costs;
use link::Link;
pub use shard::Shard;
use wire::Wire;

use super::sockets;
use crate::base::hash::HashMap;
use crate::base::random::Random;
use crate::engine::relocation::Layout;

/// The idle CPUs and the noise are worked out anew after this time.
const SAMPLE_NS: u64 = 20_000_000;

/// The machine on which a node is projected. A replica has a second one.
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
    pub primary: NodeFigures,
    pub replica: Option<NodeFigures>,
}

/// What one node has done in that time.
#[derive(Clone, Debug, Default)]
pub struct NodeFigures {
    /// By core: the share of the time in which it has used a CPU.
    pub cpu_shares: Vec<f64>,
    /// Changes of keys. A replica that has fewer than its primary falls behind.
    pub changes_count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// The next pipeline of a client arrives, if this is still the time at which it is due.
    Client(usize),
    /// What the nodes have sent to each other arrives.
    Link,
    Sample,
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

/// A shard under load.
pub struct Projection {
    /// The primary is the first.
    computers: Vec<Computer>,
    link: Option<Link>,
    /// Whether `events` has `Event::Link`.
    is_link_due: bool,
    machine: Machine,
    load: Load,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    now_ns: u64,
    random: Random,
}

impl Projection {
    /// Connects `clients_count` clients to the primary. They send nothing before [`Projection::set_load`].
    ///
    /// # Errors
    /// A TLS handshake has failed.
    pub fn new(shard: Shard, machine: Machine, clients_count: usize) -> Result<Projection, String> {
        let Shard { mut nodes, link } = shard;
        let wires = Wire::open(&mut nodes[0], None, clients_count)?;
        let by_socket = wires.iter().enumerate().map(|(index, wire)| (wire.socket(), index)).collect();
        let now_ns = nodes[0].environment.now_ns();
        Ok(Projection {
            computers: nodes.into_iter().map(|node| Computer::new(node, machine)).collect(),
            link,
            is_link_due: false,
            machine,
            load: Load { clients: wires.into_iter().map(Client::new).collect(), by_socket, ..Load::default() },
            events: BinaryHeap::from([Reverse((now_ns, Event::Sample))]),
            now_ns,
            random: Random::from_entropy(),
        })
    }

    /// Lets the primary act as if its machine had so much memory.
    pub fn set_system_bytes(&mut self, bytes: u64) {
        self.computers[0].node.set_system_bytes(bytes);
    }

    pub fn machine(&self) -> Machine {
        self.machine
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

    /// Which cores of the primary work now.
    pub fn layout(&self) -> Layout {
        Layout::present(&self.computers[0].node.cores[0].worker.server.core.view)
    }

    /// Lets virtual time pass.
    ///
    /// # Errors
    /// A client has got an error reply, a core has stopped, or the replica has lost its link.
    pub fn run(&mut self, duration: Duration) -> Result<Figures, String> {
        let before: Vec<_> = self.computers.iter().map(|one| (one.cpu_ns(), one.node.changes_count())).collect();
        self.run_until(self.now_ns + duration.as_nanos() as u64)?;
        if self.link.as_ref().is_some_and(Link::is_closed) {
            return Err("the replica has lost its link".to_owned());
        }
        let mut latencies_ns = std::mem::take(&mut self.load.latencies_ns);
        latencies_ns.sort_unstable();
        let share = |(now_ns, before_ns): (u64, u64)| (now_ns - before_ns) as f64 / duration.as_nanos() as f64;
        let mut nodes = self.computers.iter().zip(before).map(|(computer, (cpu_ns, changes_count))| NodeFigures {
            cpu_shares: computer.cpu_ns().into_iter().zip(cpu_ns).map(share).collect(),
            changes_count: computer.node.changes_count() - changes_count,
        });
        Ok(Figures {
            requests_per_s: std::mem::take(&mut self.load.replies_count) as f64 / duration.as_secs_f64(),
            latencies_ns,
            primary: nodes.next().expect("a shard has a primary"),
            replica: nodes.next(),
        })
    }

    fn run_until(&mut self, end_ns: u64) -> Result<(), String> {
        loop {
            let Reverse((event_ns, event)) = *self.events.peek().expect("a sample is always due");
            let computer = self.computers.iter_mut().min_by_key(|one| one.due_ns()).expect("a shard has a primary");
            self.now_ns = computer.due_ns().min(event_ns).min(end_ns);
            if self.now_ns == end_ns {
                return Ok(());
            }
            if self.now_ns == computer.due_ns() {
                let sends = computer.step()?;
                self.schedule_link(sends.last().map_or(self.now_ns, |(_, at_ns)| *at_ns));
                sends.into_iter().try_for_each(|(socket, at_ns)| self.deliver(socket, at_ns))?;
                continue;
            }
            self.events.pop();
            match event {
                Event::Client(client) => self.send_pipeline(client)?,
                Event::Link => self.carry_link()?,
                Event::Sample => self.take_sample(),
            }
        }
    }

    /// Lets the bytes that wait in the link arrive half a round trip after `sent_ns`.
    fn schedule_link(&mut self, sent_ns: u64) {
        if !self.is_link_due && self.link.as_ref().is_some_and(Link::can_carry) {
            self.is_link_due = true;
            self.events.push(Reverse((sent_ns + self.machine.costs.client_ns as u64 / 2, Event::Link)));
        }
    }

    fn carry_link(&mut self) -> Result<(), String> {
        self.is_link_due = false;
        // The receiver has input now, and the sender has room.
        self.computers.iter_mut().for_each(|computer| computer.wake(0, self.now_ns));
        self.link.iter_mut().try_for_each(Link::carry)
    }

    /// Gives a client what the node has sent at this time.
    fn deliver(&mut self, socket: RawFd, at_ns: u64) -> Result<(), String> {
        let load = &mut self.load;
        let Some(&index) = load.by_socket.get(&socket) else { return Ok(()) };
        let client = &mut load.clients[index];
        if client.receive()?
            && let Some((sent_ns, replies_count)) = client.sent.take()
        {
            load.replies_count += replies_count;
            load.latencies_ns.push(at_ns - sent_ns);
            client.due_ns = at_ns + load.pause_ns + self.machine.costs.client_ns as u64;
            self.events.push(Reverse((client.due_ns, Event::Client(index))));
        }
        Ok(())
    }

    fn send_pipeline(&mut self, index: usize) -> Result<(), String> {
        let load = &mut self.load;
        let client = &mut load.clients[index];
        if index < load.senders_count && client.sent.is_none() && client.due_ns == self.now_ns {
            let pipeline = &load.pipelines[load.sent_count % load.pipelines.len()];
            load.sent_count += 1;
            client.await_replies(self.now_ns, pipeline.replies_count);
            client.wire.send(&pipeline.bytes)?;
            let core = sockets::with(client.wire.socket(), |socket| socket.core);
            self.computers[0].wake(core, self.now_ns);
        }
        Ok(())
    }

    fn take_sample(&mut self) {
        self.computers.iter_mut().for_each(|computer| computer.take_sample(&mut self.random));
        self.events.push(Reverse((self.now_ns + SAMPLE_NS, Event::Sample)));
    }
}
