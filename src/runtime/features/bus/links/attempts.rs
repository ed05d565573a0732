//! Links that this node opens, from the wish for one to the first valid message over it.
//!
//! This file chooses the address, and logs why a link has not come about. The state machine tries again ten times a
//! second, so each cause is logged once a minute for each node.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};

use crate::base::clock::monotonic_us;
use crate::base::hash::HashMap;
use crate::base::repeats::Repeats;
use crate::cluster::machine::LinkId;
use crate::runtime::net::names::Names;

/// A link that is closed sooner than this without an answer was no longer wanted, and has not failed.
const SILENCE_MS: u64 = 500;

/// What the caller must do next for a link.
pub enum Next {
    Connect(SocketAddr),
    /// Its host name is being looked up. [`Attempts::tick`] returns the link again.
    Wait,
    /// It has failed, which is logged.
    GiveUp,
}

/// The links that have not been answered yet.
#[derive(Default)]
pub struct Attempts {
    attempts: HashMap<LinkId, Attempt>,
    pub names: Names,
    repeats: Repeats,
}

struct Attempt {
    host: String,
    port: u16,
    /// In monotonic milliseconds.
    begun_ms: u64,
    /// `None` while the name is being looked up.
    ip: Option<IpAddr>,
}

impl Attempts {
    /// Notes that a link to this IP address or host name is wanted.
    pub fn begin(&mut self, id: LinkId, host: &str, port: u16) {
        self.attempts.insert(id, Attempt { host: host.to_owned(), port, begun_ms: now_ms(), ip: None });
    }

    /// Chooses the address of a link that has none yet.
    pub fn next(&mut self, id: LinkId) -> Next {
        let Some(attempt) = self.attempts.get_mut(&id) else { return Next::GiveUp };
        match self.names.address(&attempt.host, attempt.port, now_ms()) {
            Ok(Some(address)) => {
                attempt.ip = Some(address.ip());
                Next::Connect(address)
            }
            Ok(None) => Next::Wait,
            Err(reason) => {
                self.failed(id, reason);
                Next::GiveUp
            }
        }
    }

    /// The IP address or host name that a link is for.
    pub fn host(&self, id: LinkId) -> &str {
        self.attempts.get(&id).map_or("", |attempt| &attempt.host)
    }

    /// Returns the links that wait for a name, the oldest first.
    pub fn tick(&mut self) -> impl Iterator<Item = LinkId> + use<> {
        self.names.tick(now_ms());
        let waiting = self.attempts.iter().filter(|(_, attempt)| attempt.ip.is_none());
        waiting.map(|(id, _)| *id).collect::<BTreeSet<_>>().into_iter()
    }

    /// A valid message has come over a link.
    #[inline]
    pub fn answered(&mut self, id: LinkId) {
        if !self.attempts.is_empty() {
            self.attempts.remove(&id);
        }
    }

    /// A link has broken. Logs the cause if this node has opened the link, and has had no answer.
    pub fn failed(&mut self, id: LinkId, cause: impl Display) {
        let Some(Attempt { host, port, ip, .. }) = self.attempts.remove(&id) else { return };
        let resolved = ip.filter(|_| host.parse::<IpAddr>().is_err()).map(|ip| format!(" ({ip})")).unwrap_or_default();
        self.repeats.warn(now_ms(), &format!("Unable to connect to Cluster Node [{host}]:{port}{resolved} -> {cause}"));
        self.names.note_failure(&host, port);
    }

    /// This node closes a link.
    pub fn closed(&mut self, id: LinkId) {
        match self.attempts.get(&id).filter(|attempt| now_ms() >= attempt.begun_ms + SILENCE_MS) {
            Some(Attempt { ip: None, .. }) => self.failed(id, "the look-up of its name has timed out"),
            Some(_) => self.failed(id, "it has not answered in time"),
            None => _ = self.attempts.remove(&id),
        }
    }
}

fn now_ms() -> u64 {
    monotonic_us() / 1000
}
