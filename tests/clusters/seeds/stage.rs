//! What the clients, the administrator, the faults and the checks of one seed share.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard};
use std::thread::sleep;
use std::time::Duration;

use super::history::{History, Incident, IncidentKind};
use super::plan::{Event, Plan};
use super::random::Random;
use crate::cluster::{Cluster, Node};
use crate::linux::{self, Host, Process};

/// Lines of a node's log after which a short and delicate phase begins. Some faults wait for one.
const CUES: &[&str] = &[
    "Starting a failover election",
    "Failover election won",
    "Failover auth granted",
    "Manual failover requested",
    "Reconfiguring myself",
    "Full resync",
    "Loading DB in memory",
    "Finished with success",
    "rewriting started",
    "saving started",
    "Ready to accept",
    "igration",
];
const CUE_LIMIT: Duration = Duration::from_secs(2);

/// Clients hurry from so long before an event until so long after it.
const BURST_MARGIN: Duration = Duration::from_millis(40);

pub struct Stage {
    pub plan: Plan,
    pub cluster: Cluster,
    /// Where the clients run. Its links can be faulty, unlike those of the administrator and the checks.
    pub clients_host: Host,
    began: Duration,
    history: Mutex<History>,
    state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    /// The nodes that the latest event has concerned. The next one prefers them.
    pub focus: Vec<Node>,
    /// The nodes that a fault has ended, and will start again.
    pub down: BTreeSet<usize>,
    /// The nodes that `add-node` or `del-node` has failed on.
    pub half_members: Vec<Node>,
    /// The latest `slotcore cluster`.
    pub tool: Option<Process>,
    /// The administrator is moving slots or changing the members. That is done one step after the other.
    pub is_rearranging: bool,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Events,
    /// All faults are over, and the clients send nothing new.
    Recovery,
    Recovered,
}

impl Stage {
    pub fn new(plan: Plan) -> Stage {
        let cluster = Cluster::create(3, 1, &plan.options());
        let clients_host = Host::new("clients", Ipv4Addr::new(10, 0, 0, 2));
        Stage { plan, cluster, clients_host, began: linux::now(), history: Mutex::default(), state: Mutex::default() }
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Waits for the time of `event`, and runs it.
    pub fn play(&self, event: &Event) {
        let mut random = self.plan.stream(&event.name);
        sleep((self.began + event.at).saturating_sub(linux::now()));
        if event.is_fault && random.chance(35) {
            self.wait_for_cue(&mut random);
        }
        linux::note("begins");
        let began = linux::now();
        (event.action.run)(self, &mut random);
        if event.is_fault {
            self.record(began, IncidentKind::Fault);
        }
        linux::note("ends");
    }

    /// Waits until some node logs one of a few cues, and turns the focus to it.
    fn wait_for_cue(&self, random: &mut Random) {
        let cues: Vec<&str> = CUES.iter().copied().filter(|_| random.chance(40)).collect();
        let (deadline, mut read_count) = (linux::now() + CUE_LIMIT, linux::output_lines(0).len());
        while linux::now() < deadline {
            sleep(Duration::from_micros(500 + random.below(2000)));
            let lines = linux::output_lines(read_count);
            read_count += lines.len();
            if let Some(line) = lines.iter().find(|line| cues.iter().any(|cue| line.text.contains(cue))) {
                self.state().focus = self.cluster.nodes().into_iter().filter(|node| node.host == line.host).collect();
                return;
            }
        }
    }

    /// Any node, but more often one that the event before has concerned.
    pub fn pick_node(&self, random: &mut Random) -> Node {
        let mut nodes = self.cluster.nodes();
        let mut state = self.state();
        if random.chance(60) && nodes.iter().any(|node| state.focus.contains(node)) {
            nodes.retain(|node| state.focus.contains(node));
        }
        let node = nodes.swap_remove(random.index(nodes.len()));
        if !state.focus.contains(&node) {
            state.focus = vec![node.clone()];
        }
        node
    }

    /// Adds an incident to the history, which has lasted from `began` until now.
    pub fn record(&self, began: Duration, kind: IncidentKind) {
        self.history().incidents.push(Incident { began, ended: linux::now(), kind });
    }

    /// How long a client may sleep without missing the burst around an event. Zero during a burst.
    pub fn time_to_burst(&self) -> Duration {
        let elapsed = linux::now() - self.began;
        let next = self.plan.events.iter().find(|event| event.at + BURST_MARGIN > elapsed);
        next.map_or(Duration::MAX, |event| event.at.saturating_sub(elapsed + BURST_MARGIN))
    }

    pub fn enter(&self, phase: Phase) {
        linux::note(format_args!("the phase {phase:?} begins"));
        self.state().phase = phase;
    }

    pub fn phase(&self) -> Phase {
        self.state().phase
    }
}
