//! What the clients, the administrator, the faults and the checks of one seed share.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::thread::sleep;
use std::time::Duration;

use super::history::{Answer, Exchange, History, Incident, IncidentKind};
use super::plan::{Event, Plan};
use super::random::Random;
use super::roles::Roles;
use crate::cluster::{Cluster, Node};
use crate::linux::{self, Host, Process};

/// Lines of a node's log after which a short and delicate phase begins. Some events wait for one.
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
const CUE_LIMIT: Duration = Duration::from_secs(3);

/// Clients hurry from so long before an event until so long after it.
const BURST_MARGIN: Duration = Duration::from_millis(30);
/// The delay of each wake-up of a slow core.
const SLOW_CORE_LAG: Duration = Duration::from_millis(2);

pub struct Stage {
    pub plan: Plan,
    pub cluster: Cluster,
    /// Where the clients run. Its links can be faulty, unlike those of the administrator and the checks.
    pub clients_host: Host,
    began: Duration,
    history: Mutex<History>,
    roles: Mutex<Roles>,
    state: Mutex<State>,
    burst_begins: Condvar,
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
    /// Clients hurry until this time.
    burst_end: Duration,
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
        let (history, roles, state, burst_begins) = Default::default();
        let stage = Stage { plan, cluster, clients_host, began: linux::now(), history, roles, state, burst_begins };
        for node in stage.cluster.nodes() {
            node.host.set_disk(stage.plan.usual_disk());
            stage.cluster.nodes().iter().for_each(|other| node.host.set_link_to(other.host, stage.plan.usual_link()));
            stage.slow_down_core(&node);
        }
        stage
    }

    /// In seeds with a slow core: makes one core of the node's present process slow.
    pub fn slow_down_core(&self, node: &Node) {
        if self.plan.has("slow-core") {
            let core = self.plan.stream(&format!("slow core of {node}")).below(self.plan.cores_count());
            node.process().set_lag(&format!("core-{core}"), SLOW_CORE_LAG);
        }
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    /// What the nodes have logged of their roles so far.
    pub fn roles(&self) -> Roles {
        let mut roles = self.roles.lock().unwrap();
        roles.update();
        roles.clone()
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Waits for the time of `event`, and runs it.
    pub fn play(&self, event: &Event) {
        let mut random = self.plan.stream(&event.name);
        sleep((self.began + event.at).saturating_sub(linux::now() + BURST_MARGIN));
        self.hurry();
        sleep(BURST_MARGIN);
        if random.chance(35) {
            self.wait_for_cue(&mut random);
        }
        self.hurry();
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

    /// Any node, but more often one that the event before has concerned, or that has served the last request.
    pub fn pick_node(&self, random: &mut Random) -> Node {
        let mut nodes = self.cluster.nodes();
        let is_served = |exchange: &&Exchange| matches!(exchange.answer, Answer::Replies(_));
        let busy = self.history().exchanges.iter().rfind(is_served).and_then(|exchange| exchange.node);
        let mut state = self.state();
        if random.chance(55) && nodes.iter().any(|node| state.focus.contains(node)) {
            nodes.retain(|node| state.focus.contains(node));
        } else if random.chance(60) && nodes.iter().any(|node| Some(node.index) == busy) {
            nodes.retain(|node| Some(node.index) == busy);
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

    /// Lets the clients send their requests in quick succession for a moment.
    pub fn hurry(&self) {
        self.state().burst_end = linux::now() + BURST_MARGIN;
        self.burst_begins.notify_all();
    }

    /// A client's pause: `quick` during a burst, and otherwise `slow` or until the next burst.
    pub fn rest(&self, quick: Duration, slow: Duration) {
        sleep(quick);
        let state = self.state();
        if state.burst_end < linux::now() {
            drop(self.burst_begins.wait_timeout(state, slow));
        }
    }

    pub fn enter(&self, phase: Phase) {
        linux::note(format_args!("the phase {phase:?} begins"));
        self.state().phase = phase;
    }

    pub fn phase(&self) -> Phase {
        self.state().phase
    }
}
