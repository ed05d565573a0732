//! What the clients, the administrator, the faults and the checks of one seed share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::thread::{self, sleep};
use std::time::Duration;

use super::history::{History, Incident, IncidentKind};
use super::plan::Plan;
use super::roles::Roles;
use super::topology::Notes;
use crate::cluster::{Cluster, Node};
use crate::linux::{self, Host, Link, Process};
use crate::random::Random;

/// Clients hurry from so long before an event until so long after it.
pub const BURST_MARGIN: Duration = Duration::from_millis(30);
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
    reply_arrives: Condvar,
}

#[derive(Default)]
pub struct State {
    /// The nodes that the latest event has concerned. The next one prefers them.
    pub focus: Vec<Node>,
    /// The nodes that a fault has ended, and will start again.
    pub down: BTreeSet<usize>,
    /// The nodes that `add-node` or `del-node` has failed on.
    pub half_members: Vec<Node>,
    /// The faults of links that last, by their beginnings, each with the pairs of hosts that it concerns.
    pub link_faults: BTreeMap<Duration, (Vec<(Host, Host)>, Link)>,
    /// The latest `slotcore cluster`.
    pub tool: Option<Process>,
    /// The administrator is moving slots or changing the members. That is done one step after the other.
    pub is_rearranging: bool,
    pub notes: Notes,
    /// The index of the node that has served the last request.
    last_replier: Option<usize>,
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
    pub fn new(cluster: Cluster, plan: Plan) -> Stage {
        let clients_host = Host::new("clients", Ipv4Addr::new(10, 0, 0, 2));
        let (history, roles, state, burst_begins, reply_arrives) = Default::default();
        let stage = Stage {
            plan,
            cluster,
            clients_host,
            began: linux::now(),
            history,
            roles,
            state,
            burst_begins,
            reply_arrives,
        };
        for node in stage.cluster.nodes() {
            node.host.set_disk(stage.plan.usual_disk());
            stage.cluster.nodes().iter().for_each(|other| node.host.set_link_to(other.host, stage.plan.usual_link()));
            stage.slow_down_core(&node);
        }
        stage
    }

    /// Runs each event of the plan in its own thread, and returns when all are over.
    pub fn play_events(&self) {
        thread::scope(|scope| {
            for event in &self.plan.events {
                thread::Builder::new().name(event.name.clone()).spawn_scoped(scope, || event.play(self)).unwrap();
            }
        });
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

    /// When the clients have started.
    pub fn began(&self) -> Duration {
        self.began
    }

    /// How long it is until `time` has passed since the start of the clients.
    pub fn time_until(&self, time: Duration) -> Duration {
        (self.began + time).saturating_sub(linux::now())
    }

    /// The nodes of the shard of `node`, by what they have logged.
    pub fn shard_of(&self, node: &Node) -> Vec<Node> {
        let (roles, now) = (self.roles(), linux::now());
        let primary_of = |node: &Node| roles.primary_of(node.index, now).unwrap_or(node.index);
        self.cluster.nodes().into_iter().filter(|other| primary_of(other) == primary_of(node)).collect()
    }

    /// The node with this index has just served a request.
    pub fn note_reply(&self, node: usize) {
        self.state().last_replier = Some(node);
        self.reply_arrives.notify_all();
    }

    /// Returns the next node that serves a request, at once after its reply. `None` if none does so within a burst.
    pub fn wait_for_reply(&self) -> Option<Node> {
        let (state, wait) = self.reply_arrives.wait_timeout(self.state(), BURST_MARGIN).unwrap();
        state.last_replier.filter(|_| !wait.timed_out()).map(|index| self.cluster.node(index))
    }

    /// Any node, but more often one in the focus, or of the shard that has served the last request.
    pub fn pick_node(&self, random: &mut Random) -> Node {
        let mut nodes = self.cluster.nodes();
        let (focus, replier) = {
            let state = self.state();
            (state.focus.clone(), state.last_replier)
        };
        let preferred = match random.below(10) {
            0..4 => focus,
            4..8 => replier.map(|index| self.shard_of(&self.cluster.node(index))).unwrap_or_default(),
            _ => Vec::new(),
        };
        if nodes.iter().any(|node| preferred.contains(node)) {
            nodes.retain(|node| preferred.contains(node));
        }
        nodes.swap_remove(random.index(nodes.len()))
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
