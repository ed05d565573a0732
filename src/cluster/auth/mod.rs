//! Authentication of the links of the bus, in a cluster and in a failover group.
//!
//! The [`Authenticator`] stands between the sockets and the machine. The machine gets no packet of a link before its other end
//! is admitted, and its own packets wait until then. Nothing is encrypted, and packets are not signed: that needs `tls-cluster`.
//!
//! ```text
//! dialler                       acceptor
//! hello                   ->
//!                         <-    hello
//! proof                   ->                        the dialler proves first, so a stranger gets nothing by connecting
//!                         <-    proof, or refusal   with the group's key, the proof follows the hello at once
//! packets, or refusal     ->
//! ```
//!
//! This node begins each link that it dials with a hello, also if it asks for no proof. Each message travels in a PING without a
//! sender. A server that does not know the handshake answers the hello with a PONG, which names it. A refused link is closed with the next tick, and the machine dials again.
//!
//! | File | Contains |
//! |---|---|
//! | `message` | The messages, and their parser |
//! | `session` | The cryptography |
//! | `credentials` | What this node proves, and what a proof shows |
//! | `rules`, `facts` | Who is admitted |
//! | `side` | Which two clusters must not meet |
//! | `handshake` | The steps on one link |
//! | `key_exchange` | How the members of a group get its key |
//! | `tickets` | How a member replicates by that key |
//! | `refusals` | Causes, the log, and INFO |

mod credentials;
mod facts;
mod handshake;
mod key_exchange;
pub mod message;
mod refusals;
mod rules;
mod session;
mod side;
#[cfg(test)]
mod tests;
mod tickets;

pub use credentials::{BusCredentials, ReplicaUsers};
pub use refusals::{Cause, Refusal};

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::group_key::KeyId;
use super::machine::{Action, Event, Fact, LinkId, Machine, Now};
use super::message::{Body, Header, Message};
use super::node_key::{NodeKey, PublicKey};
use super::standing::REVISION_MIN;
use super::state::ClusterState;
use crate::base::hex::HexId;
use facts::{Remote, is_member};
use message::{AuthMessage, Hello};
use refusals::Refusals;
use rules::Basis;
use session::{ProcessKey, Session};
use side::Side;

/// A link is closed if more than this waits for the end of its handshake.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// A handshake may take the node timeout, and at least so long.
const HANDSHAKE_MIN_MS: u64 = 1000;

/// The state of authentication on all links of one node.
pub struct Authenticator {
    process: ProcessKey,
    /// The key of this node of a cluster, once nodes.conf has it on the disk. Members would otherwise store a key that a restart loses.
    node_key: Option<NodeKey>,
    /// Its key before CLUSTER RESET. The members that still list this node learn the new key by it.
    former_key: Option<NodeKey>,
    credentials: BusCredentials,
    /// A link without an entry has carried no packet yet.
    links: BTreeMap<LinkId, Stage>,
    /// The process that has last answered at each dialled address, the oldest first.
    reached: Vec<Reached>,
    /// The nodes that have answered at their address, and lack this node's secret or ask nobody for a proof.
    unproven: BTreeSet<HexId>,
    /// This node had joined its group at the end of the last step.
    has_joined: bool,
    refusals: Refusals,
    /// The packets that this step must send before those of the machine.
    outbox: Vec<Action>,
}

/// How far the handshake of a link has come.
enum Stage {
    /// This node has dialled, and has sent this hello.
    Greeted(Bytes, Waiting),
    /// Both hellos are known, and the peer's proof is missing.
    Proving(Box<Exchange>, Waiting),
    Admitted(Box<Admission>),
    /// Nothing more is read or sent. The next tick closes the link.
    Ended,
}

struct Exchange {
    peer: Hello,
    session: Session,
    has_sent_proof: bool,
}

struct Admission {
    /// Packets with another sender do not count.
    node: HexId,
    remote: Remote,
    basis: Basis,
    /// The value of `cluster-secret` that both ends have proved.
    secret: Option<Vec<u8>>,
    /// `None` without a handshake.
    session: Option<Session>,
    /// The group's key that the peer has, or was sent.
    group_key: Option<KeyId>,
    /// The key that a peer in a cluster has proved. Other servers have none.
    node_key: Option<PublicKey>,
    /// What a peer that was no member has said or shown of its cluster.
    side: Option<Side>,
    /// This node has let a packet of that cluster in.
    is_side_accepted: bool,
    /// The peer could have logged in as a replica when the link began.
    has_login: bool,
}

/// The machine's packets for a link whose other end is not admitted yet.
#[derive(Default)]
struct Waiting {
    packets: Vec<Bytes>,
    size_bytes: usize,
}

/// A process that has answered at an address. It proves on its own links that it is the same one.
struct Reached {
    ip: String,
    bus_port: u16,
    process: PublicKey,
}

/// What INFO shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthStatus {
    /// How many members lack `cluster-secret`, or ask nobody for the cluster's password.
    pub unproven_count: usize,
    /// The address of one of them.
    pub first_unproven: Option<String>,
    /// The refusals of the last minute, one for each address. Those between members come first.
    pub refusals: Vec<Refusal>,
}

impl Authenticator {
    /// `seed` must be secret and random. [`Authenticator::set_credentials`] must follow before the first link.
    pub fn new(seed: &[u8; 32]) -> Authenticator {
        Authenticator {
            process: ProcessKey::new(seed),
            node_key: None,
            former_key: None,
            credentials: BusCredentials::default(),
            links: BTreeMap::new(),
            reached: Vec::new(),
            unproven: BTreeSet::new(),
            has_joined: false,
            refusals: Refusals::default(),
            outbox: Vec::new(),
        }
    }

    pub fn credentials(&self) -> &BusCredentials {
        &self.credentials
    }

    /// Takes over changed settings, users or certificates. If `cluster-secret` has changed, this ends the links on which
    /// none of its present values was proved. A cluster's first password ends all links, and so does its removal.
    pub fn set_credentials(&mut self, machine: &Machine, credentials: BusCredentials) {
        let before = std::mem::replace(&mut self.credentials, credentials);
        self.end_links_of_newcomers(machine.state());
        let has_keys = machine.state().nodes().iter().any(|node| node.key.is_some());
        if self.credentials.proves_nothing() && !before.proves_nothing() && !has_keys {
            tracing::warn!(
                "This node asks other nodes for a password, but has neither a plain-text password nor a certificate to show them. \
                 It can join a cluster only if a member invites it, and redis-cli --cluster create would wait for ever. Set \
                 masteruser and masterauth, or use slotcore cluster"
            );
        }
        let secrets = &self.credentials.secrets;
        if before.secrets == *secrets && before.wants_password() == self.credentials.wants_password() {
            return;
        }
        for (id, _) in machine.peers().links().filter(|(_, link)| link.is_up) {
            let stage = self.links.entry(id).or_insert(Stage::Ended);
            if !matches!(stage, Stage::Admitted(admitted) if secrets.iter().any(|one| admitted.secret.as_ref() == Some(one)))
            {
                *stage = Stage::Ended;
            }
        }
        if secrets.is_empty() {
            self.unproven.clear();
        }
    }

    /// Makes the nodes that are no voters of this node's group prove themselves again. This node has admitted them by users
    /// that it no longer has: those of its files before it joined, or those from before its restart.
    fn end_links_of_newcomers(&mut self, state: &ClusterState) {
        for stage in self.links.values_mut().filter(|_| state.map().is_group()) {
            if matches!(stage, Stage::Admitted(admission) if !is_member(state, &admission.node)) {
                *stage = Stage::Ended;
            }
        }
    }

    /// Handles a packet that has come over a link. The machine gets it only from an admitted peer.
    pub fn receive(&mut self, machine: &mut Machine, now: Now, link: LinkId, message: Message) {
        if machine.peers().link(link).is_none() {
            return;
        }
        let header = &message.header;
        if is_of_earlier_release(&message) {
            let remote = Remote::named(machine, link, &header.sender, header.bus_port, None);
            return self.note_refusal(machine, now, &remote, (Cause::EarlierRelease, false), false);
        }
        if let Body::Auth(bytes) = &message.body {
            return self.handle_handshake(machine, now, link, bytes);
        }
        match self.links.get(&link) {
            None => self.handle_first_packet(machine, now, link, &message),
            Some(Stage::Greeted(..)) => return self.handle_plain_answer(machine, now, link, &message),
            Some(Stage::Admitted(_)) => {}
            Some(Stage::Proving(..) | Stage::Ended) => _ = self.links.insert(link, Stage::Ended),
        }
        let Some(Stage::Admitted(mut admission)) = self.links.insert(link, Stage::Ended) else { return };
        if !self.counts(machine.state(), &admission, &message) {
            return;
        }
        if !self.accept_side(machine, &mut admission, &message) {
            return self.refuse_sender(machine, now, &admission.remote, &message, (Cause::OtherCluster, false));
        }
        machine.handle(now, Event::Packet { link, message });
        store_key(machine, &admission);
        self.links.insert(link, Stage::Admitted(admission));
    }

    /// Returns the actions of a step with the handshake's own packets, and without those that must wait.
    pub fn filter(&mut self, machine: &mut Machine, actions: Vec<Action>) -> Vec<Action> {
        if let Some(key) = self.missing_key(machine.state()) {
            // The key that a duplicate gives up is the original's.
            self.former_key =
                self.node_key.take().or(self.former_key.take()).filter(|_| !machine.state().outlook.is_duplicate);
            machine.note(Fact::NodeKey(key));
        }
        let has_joined = machine.state().map().is_group();
        if std::mem::replace(&mut self.has_joined, has_joined) != has_joined {
            self.end_links_of_newcomers(machine.state());
        }
        for action in actions {
            let Action::Send { link, packet } = action else {
                self.outbox.push(action);
                continue;
            };
            if !self.links.contains_key(&link) {
                self.greet(machine.state(), link);
            }
            match self.links.get_mut(&link) {
                None | Some(Stage::Admitted(_)) => self.outbox.push(Action::Send { link, packet }),
                Some(Stage::Greeted(_, waiting) | Stage::Proving(_, waiting))
                    if waiting.size_bytes < WAITING_BYTES_MAX =>
                {
                    waiting.size_bytes += packet.len();
                    waiting.packets.push(packet);
                }
                Some(stage) => *stage = Stage::Ended,
            }
        }
        std::mem::take(&mut self.outbox)
    }

    /// Whether a packet may leave over a link at once.
    pub fn may_send(&self, link: LinkId) -> bool {
        matches!(self.links.get(&link), Some(Stage::Admitted(_)))
    }

    /// A new key, if this is a node of a cluster that has none: at its first start, after a reset, and as a duplicate.
    pub fn missing_key(&mut self, state: &ClusterState) -> Option<NodeKey> {
        (state.node_key.is_none() && !state.is_in_group()).then(|| NodeKey::new(self.process.draw()))
    }

    /// nodes.conf has this state on the disk. If its key is new, all links begin again, so that the members learn it.
    pub fn note_stored(&mut self, state: &ClusterState) {
        if self.node_key != state.node_key {
            self.node_key.clone_from(&state.node_key);
            self.links.values_mut().for_each(|stage| *stage = Stage::Ended);
        }
    }

    /// Periodic work: closes the links that have ended, no longer hold or take too long, and hands the group's key on.
    pub fn tick(&mut self, machine: &mut Machine, now: Now) {
        self.refusals.tick(now.ms);
        let limit_ms = machine.state().timeout_ms().max(HANDSHAKE_MIN_MS);
        let has_ended = |(id, stage): &(&LinkId, &Stage)| match stage {
            Stage::Admitted(admission) => !self.holds(machine.state(), admission),
            // Nothing is sent while this end waits, so TCP would not notice that the peer has gone.
            Stage::Greeted(..) | Stage::Proving(..) => {
                machine.peers().link(**id).is_some_and(|link| now.ms.saturating_sub(link.created_ms) > limit_ms)
            }
            Stage::Ended => true,
        };
        let ended: Vec<LinkId> = self.links.iter().filter(has_ended).map(|(id, _)| *id).collect();
        ended.into_iter().for_each(|link| machine.handle(now, Event::LinkUnwanted(link)));
        self.links.retain(|id, _| machine.peers().link(*id).is_some());
        let is_linked =
            |id: &HexId| self.links.values().any(|stage| matches!(stage, Stage::Admitted(one) if one.node == *id));
        self.unproven.retain(|id| is_member(machine.state(), id) || is_linked(id));
        self.share_key(machine);
        self.note_trusted(machine, now);
    }

    pub fn status(&self, state: &ClusterState) -> AuthStatus {
        let members = || self.unproven.iter().filter(|id| self.asks_for_proof(state) && is_member(state, id));
        let first = members().find_map(|id| state.find(id)).map(|index| &state.node(index).address);
        AuthStatus {
            unproven_count: members().count(),
            first_unproven: first.map(|address| format!("{}:{}", address.ip, address.port.max(address.tls_port))),
            refusals: self.refusals.reported(),
        }
    }

    /// Whether this node is a member of a group, or has a password or a secret.
    pub fn asks_for_proof(&self, state: &ClusterState) -> bool {
        state.is_in_group() || !self.credentials.secrets.is_empty() || self.credentials.wants_password()
    }

    /// Whether the reason for an admission still holds.
    fn holds(&self, state: &ClusterState, admission: &Admission) -> bool {
        match &admission.basis {
            Basis::Lasting | Basis::Myself => true,
            Basis::Open(user) => self.credentials.is_open(user),
            Basis::NoHandshake => {
                let remote = &admission.remote;
                rules::admits_without_handshake(self.own_facts(state, remote), self.member_facts(state, &admission.node))
                    // Only its answer to this node's hello shows the release of a node that sends none itself.
                    && self.refusals.cause_at(&remote.ip, remote.bus_port) != Some(Cause::EarlierRelease)
            }
        }
    }

    /// Whether a packet of an admitted link may reach the machine.
    fn counts(&self, state: &ClusterState, admission: &Admission, Message { header, body }: &Message) -> bool {
        let is_allowed = admission.basis != Basis::Myself || matches!(body, Body::Ping(_) | Body::Pong(_));
        (header.sender == admission.node || header.is_anonymous()) && is_allowed && self.holds(state, admission)
    }

    fn send(&mut self, link: LinkId, message: &AuthMessage) {
        self.send_bytes(link, message.encode());
    }

    fn send_bytes(&mut self, link: LinkId, bytes: Bytes) {
        let packet = Message { header: Header::anonymous(), body: Body::Auth(bytes) }.encode();
        self.outbox.push(Action::Send { link, packet });
    }
}

/// Whether a packet shows that a slotcore before 0.15 has sent it. So does a hello that ends early.
fn is_of_earlier_release(Message { header, body }: &Message) -> bool {
    let group = match body {
        Body::Ping(gossip) | Body::Pong(gossip) | Body::Meet(gossip) => gossip.extensions.group.as_ref(),
        _ => None,
    };
    header.kin.is_some_and(|kin| kin.revision < REVISION_MIN)
        || group.is_some_and(|group| group.whole_users_digest.is_none())
}

/// Stores the key of a link's other end, if the machine takes that process for the member. So a duplicate cannot replace the key.
fn store_key(machine: &mut Machine, admission: &Admission) {
    let state = machine.state();
    let Some(node) = state.find(&admission.node).map(|index| state.node(index)) else { return };
    if node.key != admission.node_key
        && [node.contact.link, node.contact.inbound].contains(&Some(admission.remote.link))
    {
        machine.note(Fact::MemberKey(admission.node, admission.node_key));
    }
}
