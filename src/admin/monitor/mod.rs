//! A live model of a cluster, or of a standalone node with its replicas, for `slotcore dashboard` and `slotcore top`.
//!
//! It asks as a client does and only reads, so it also shows Redis and Valkey. A thread for each address (`poller`)
//! sends reports to the [`Monitor`], whose `tracker` joins them into a [`model::Snapshot`]. Nothing is shared between
//! the threads.
//!
//! | File | Contains |
//! |---|---|
//! | `model` | The values that are shown |
//! | `poller`, `info`, `moves`, `verdict` | What a node is asked each second, and how its replies are read |
//! | `setup` | The users, functions and directives of a node, which should be alike on all |
//! | `tracker`, `watched`, `takeovers` | The state: last reports, totals, history |
//! | `cluster`, `standalone` | How reports become shards |
//! | `findings` | What is wrong, and which command mends it |
//! | `once` | The findings of one moment, for `slotcore cluster check` and `add-node` |
//! | `inspect`, `sample`, `hottest`, `first_keys` | What a node is asked on request |

mod cluster;
mod findings;
mod first_keys;
pub mod hottest;
mod info;
pub mod inspect;
pub mod model;
mod moves;
pub mod once;
mod poller;
pub mod sample;
mod setup;
mod standalone;
mod takeovers;
#[cfg(test)]
mod tests;
pub mod text;
mod tracker;
pub mod verdict;
mod watched;

pub use info::Info;

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use super::Failure;
use super::client::{Client, Credentials, HostPort, Trouble};
use super::target::Target;
use model::{Point, Snapshot};
use poller::{Outcome, Poller, Problem, Source};
use tracker::Tracker;

/// How far the history goes back.
pub const HISTORY_S: u64 = 300;
/// How often [`Monitor::update`] should be called at least.
pub const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// Watches the nodes until it is dropped.
#[derive(Debug)]
pub struct Monitor {
    credentials: Credentials,
    started: Instant,
    tracker: Tracker,
    pollers: BTreeMap<HostPort, Poller>,
    sender: Sender<(HostPort, Outcome)>,
    outcomes: Receiver<(HostPort, Outcome)>,
}

impl Monitor {
    /// Asks the target once, and begins to poll it and every node that it leads to.
    ///
    /// # Errors
    /// The target does not answer, or refuses. Later failures only show in the snapshot.
    pub fn start(target: Target) -> Result<Monitor, Failure> {
        let started = Instant::now();
        let outcome = Source::new(target.address.clone(), target.credentials.clone(), started).poll();
        if let Err(Problem { text, verdict: None }) = outcome {
            return Err(Failure::line(text));
        }
        Ok(Monitor::begin(target, started, Some(outcome)))
    }

    /// Like [`Monitor::start`], for a target that may answer only later.
    pub fn start_waiting(target: Target) -> Monitor {
        Monitor::begin(target, Instant::now(), None)
    }

    fn begin(
        Target { address, credentials, tls_options }: Target,
        started: Instant,
        first: Option<Outcome>,
    ) -> Monitor {
        let mut tracker = Tracker::new(address.clone(), tls_options);
        first.into_iter().for_each(|outcome| tracker.record(&address, outcome));
        let (sender, outcomes) = mpsc::channel();
        let mut monitor = Monitor { credentials, started, tracker, pollers: BTreeMap::new(), sender, outcomes };
        monitor.refresh();
        monitor
    }

    /// Takes in the reports that have arrived. Returns whether the snapshot is a new one. Never blocks.
    pub fn update(&mut self) -> bool {
        let mut is_due = self.started.elapsed().as_secs() > self.tracker.second();
        for (address, outcome) in self.outcomes.try_iter() {
            self.tracker.record(&address, outcome);
            is_due = true;
        }
        if is_due {
            self.refresh();
        }
        is_due
    }

    fn refresh(&mut self) {
        self.tracker.refresh(self.started.elapsed().as_secs());
        let mut running = std::mem::take(&mut self.pollers);
        for address in self.tracker.addresses().cloned().collect::<Vec<_>>() {
            let source = || Source::new(address.clone(), self.credentials.clone(), self.started);
            match running.remove(&address).map_or_else(|| Poller::start(source(), self.sender.clone()), Ok) {
                Ok(poller) => drop(self.pollers.insert(address, poller)),
                Err(error) => self.tracker.record(&address, Err(format!("No thread to ask {address}: {error}").into())),
            }
        }
    }

    /// Returns the picture of the last [`Monitor::update`].
    pub fn snapshot(&self) -> &Snapshot {
        self.tracker.snapshot()
    }

    /// Returns the load of the node with this id, or without one the total: one point for each of the last
    /// [`HISTORY_S`] seconds, the oldest first.
    pub fn history(&self, node_id: Option<&str>) -> impl DoubleEndedIterator<Item = &Point> {
        self.tracker.history(node_id)
    }

    /// Returns what the monitor logs in to nodes with.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns what another thread needs to connect to a node of the snapshot. `None` if it has no such node.
    pub fn access(&self, node_id: &str) -> Option<Access> {
        let node = self.snapshot().node(node_id).filter(|node| !node.host.is_empty())?;
        let address = HostPort { host: node.host.clone(), port: node.port };
        Some(Access { address, credentials: self.credentials.clone() })
    }
}

/// The way to one node, for [`inspect`], [`sample`] and [`hottest`].
#[derive(Clone, Debug)]
pub struct Access {
    pub address: HostPort,
    pub credentials: Credentials,
}

impl Access {
    /// Connects, and runs `question` on the connection. Blocks.
    ///
    /// # Errors
    /// A sentence that is safe to show: the node does not answer, or refuses.
    pub fn ask<T>(&self, question: impl FnOnce(&mut Client) -> Result<T, Trouble>) -> Result<T, String> {
        let answer = Client::connect(&self.address, &self.credentials).and_then(|mut client| question(&mut client));
        answer.map_err(|trouble| text::printable(trouble.to_string().as_bytes()))
    }
}
