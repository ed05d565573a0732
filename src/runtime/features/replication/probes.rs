//! Asks a replica of Redis or Valkey which module types it can hold. Its handshake does not say.
//!
//! A thread connects to the replica's own port, as Sentinel does. That happens only once this node has such a value, and
//! the replica waits for the answer. Without an answer, it counts as having no modules.

use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use super::{replicas, state_mut};
use crate::base::client_ref::ClientRef;
use crate::keyspace::modules::ModuleKinds;
use crate::replication::modules::{self, Answer, PeerModules};
use crate::replication::replicas::{PeerLogin, Replica, SyncRequest};
use crate::runtime::cores::batch::ReplyTarget;
use crate::runtime::features::{FirstHost, retired};
use crate::runtime::net::dial::Dialer;
use crate::runtime::process::{allocator, threads};

const STACK_BYTES: usize = 256 << 10;
/// For the connection, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(2);
const REPLIES_BYTES_MAX: u64 = 256 << 10;

/// A question that is under way.
pub(super) struct Probe {
    client: ClientRef,
    /// The request that waits for the answer, if the client is no replica yet.
    request: Option<(ReplyTarget, SyncRequest)>,
    answer: Receiver<ModuleKinds>,
}

/// What the thread needs to know.
struct Question {
    host: String,
    port: u16,
    dialer: Dialer,
    user: Vec<u8>,
    password: Vec<u8>,
}

impl Question {
    /// Sends the password only to a replica that asks for one.
    fn ask(&self) -> Result<ModuleKinds, String> {
        let mut answer = self.exchange(None).map_err(|error| error.to_string())?;
        if answer == Answer::NeedsLogin && !self.password.is_empty() {
            answer = self.exchange(Some((&self.user, &self.password))).map_err(|error| error.to_string())?;
        }
        match answer {
            Answer::Has(kinds) => Ok(kinds),
            Answer::NeedsLogin => Err("masteruser and masterauth do not let this node log in there".to_owned()),
            Answer::Unusable(reason) => Err(reason.to_owned()),
        }
    }

    fn exchange(&self, login: Option<(&[u8], &[u8])>) -> io::Result<Answer> {
        let mut socket = self.dialer.connect(&self.host, self.port, TIMEOUT, |_| Ok(())).map_err(io::Error::other)?;
        socket.write_all(&modules::question(login))?;
        socket.flush()?;
        // Redis ends TLS without notice, so an error behind complete replies does not count.
        let mut replies = Vec::new();
        match socket.take(REPLIES_BYTES_MAX).read_to_end(&mut replies) {
            Err(error) if !replies.ends_with(b"+OK\r\n") => Err(error),
            _ => Ok(modules::answer(&replies)),
        }
    }
}

/// Begins to ask a replica. `request` is taken up again when the answer is there.
pub(super) fn begin(host: &mut impl FirstHost, replica: &Replica, request: Option<(ReplyTarget, SyncRequest)>) {
    let config = &host.core().view.config;
    let question = Question {
        host: replica.host.clone(),
        port: replica.facts.port,
        dialer: Dialer::new(host.core(), config.tls_replication),
        user: config.masteruser.clone(),
        // Any user with PSYNC can name a port, and must not learn the password of another user there.
        password: if replica.facts.login == PeerLogin::MasterUser { config.masterauth.clone() } else { Vec::new() },
    };
    let (name, (sender, answer)) = (replica.name(), channel());
    let thread = threads::spawn_with_stack("probe", STACK_BYTES, move || {
        match question.ask() {
            Ok(kinds) => _ = sender.send(kinds),
            Err(reason) => tracing::warn!("Unable to ask replica {name} for its modules: {reason}"),
        }
        // The figures must include that these are freed.
        drop((question, name, sender));
        allocator::figures()
    });
    retired::join_later(host, thread.ok());
    state_mut(host).transfers.probes.push(Probe { client: replica.client, request, answer });
}

/// Asks the replicas whose stream waits for that, and takes in the answers.
pub(super) fn tick(host: &mut impl FirstHost) {
    let replicas = host.node_mut().replication.replicas.list.iter_mut();
    let wanted = replicas.filter(|replica| replica.facts.modules == PeerModules::Wanted).map(|replica| {
        replica.facts.modules = PeerModules::Asked;
        replica.clone()
    });
    for replica in Vec::from_iter(wanted) {
        begin(host, &replica, None);
    }
    for probe in std::mem::take(&mut state_mut(host).transfers.probes) {
        let modules = PeerModules::Known(match probe.answer.try_recv() {
            Ok(kinds) => kinds,
            Err(TryRecvError::Disconnected) => ModuleKinds::NONE,
            Err(TryRecvError::Empty) => {
                state_mut(host).transfers.probes.push(probe);
                continue;
            }
        });
        if let Some(replica) = host.node_mut().replication.replicas.get_mut(probe.client.id) {
            replica.facts.modules = modules;
        }
        if let Some((target, request)) = probe.request {
            replicas::asks(host, target, &request, Some(modules));
        }
    }
}
