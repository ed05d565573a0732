//! The steps of the handshake on one link, up to its admission or refusal.

use bytes::Bytes;

use super::message::{AuthMessage, GroupHello, Hello, Proof};
use super::rules::{self, Basis, Peer};
use super::{Admission, Authenticator, Cause, Exchange, Reached, Refusal, Stage, Waiting, is_member};
use crate::base::member::CopyId;
use crate::cluster::group_key::{GroupKey, KeyId};
use crate::cluster::machine::{Action, Event, LinkId, Machine, Now};
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::state::ClusterState;

/// The processes at so many addresses are remembered: more than a cluster has nodes.
const REACHED_MAX: usize = 4096;

/// The other end of a link, as the log and `group-members` name it.
struct Remote {
    link: LinkId,
    is_dialled: bool,
    ip: String,
    /// The port that was dialled, or else the one that the peer has named. 0 if it has named none.
    bus_port: u16,
}

impl Remote {
    fn of(machine: &Machine, link: LinkId, named_port: u16) -> Remote {
        let known = machine.peers().link(link);
        let dialled_port = known.and_then(|link| link.dialled_port);
        let ip = known.map(|link| link.ends.peer_ip.clone()).unwrap_or_default();
        Remote { link, is_dialled: dialled_port.is_some(), ip, bus_port: dialled_port.unwrap_or(named_port) }
    }
}

impl Authenticator {
    /// Begins the handshake on a link that this node has dialled.
    pub(super) fn greet(&mut self, state: &ClusterState, link: LinkId) {
        let hello = self.send_hello(state, link);
        self.links.insert(link, Stage::Greeted(hello, Waiting::default()));
    }

    /// Handles a message of the handshake, or what claims to be one.
    pub(super) fn handle_handshake(&mut self, machine: &mut Machine, now: Now, link: LinkId, bytes: &Bytes) {
        let message = AuthMessage::parse(bytes);
        let named_port = match (&message, self.links.get(&link)) {
            (_, Some(Stage::Proving(exchange, _))) => exchange.peer.bus_port,
            (_, Some(Stage::Admitted(admission))) => admission.bus_port,
            (Some(AuthMessage::Hello(hello)), _) => hello.bus_port,
            _ => 0,
        };
        let remote = Remote::of(machine, link, named_port);
        let stage = self.links.insert(link, Stage::Ended);
        match (message, stage) {
            (_, Some(Stage::Ended)) => {}
            (Some(AuthMessage::Refusal { cause, is_provisional }), _) => {
                self.note_refusal(machine, now, &remote, (cause, is_provisional), true);
            }
            (Some(AuthMessage::Hello(peer)), None) if !remote.is_dialled => {
                self.handle_hello(machine, now, &remote, (peer, bytes), None);
            }
            (Some(AuthMessage::Hello(peer)), Some(Stage::Greeted(own_hello, waiting))) => {
                self.handle_hello(machine, now, &remote, (peer, bytes), Some((own_hello, waiting)));
            }
            (Some(AuthMessage::Proof(proof)), Some(Stage::Proving(exchange, waiting))) => {
                self.handle_proof(machine, now, &remote, (*exchange, waiting), &proof);
            }
            (Some(AuthMessage::Key { id, masked }), Some(Stage::Admitted(admission))) => {
                self.take_key(machine, &admission, id, masked);
                self.links.insert(link, Stage::Admitted(admission));
            }
            _ => self.refuse(machine, now, &remote, Cause::BadHandshake, false),
        }
    }

    /// Handles the peer's hello. A dialler has sent its own before, and has packets that wait.
    fn handle_hello(
        &mut self,
        machine: &mut Machine,
        now: Now,
        remote: &Remote,
        (peer, peer_hello): (Hello, &[u8]),
        greeted: Option<(Bytes, Waiting)>,
    ) {
        let state = machine.state();
        if !state.is_own_group(peer.group.as_ref().map(|group| (&group.name[..], group.origin))) {
            return self.refuse(machine, now, remote, Cause::OtherGroup, false);
        }
        let (own_hello, waiting) = greeted.unwrap_or_else(|| (self.send_hello(state, remote.link), Waiting::default()));
        let Some(session) = self.process.session(&peer.process, &own_hello, peer_hello, remote.is_dialled) else {
            return self.refuse(machine, now, remote, Cause::BadHandshake, false);
        };
        if remote.is_dialled {
            self.note_reached(Reached { ip: remote.ip.clone(), bus_port: remote.bus_port, process: peer.process });
        }
        // The key cannot be guessed, so an acceptor may show it first. That saves a round trip.
        let key = state.group_key.as_ref().map(GroupKey::id);
        let shows_only_key = key.is_some() && key == key_of(&peer) && self.credentials.secrets.is_empty();
        let mut exchange = Exchange { peer, session, has_sent_proof: false };
        if remote.is_dialled || shows_only_key {
            self.send_proof(state, remote, &mut exchange);
        }
        self.links.insert(remote.link, Stage::Proving(Box::new(exchange), waiting));
    }

    fn handle_proof(
        &mut self,
        machine: &mut Machine,
        now: Now,
        remote: &Remote,
        (mut exchange, waiting): (Exchange, Waiting),
        proof: &Proof,
    ) {
        let state = machine.state();
        let Some(evidence) = self.credentials.examine(&exchange.session.incoming, state.group_key.as_ref(), proof)
        else {
            return self.refuse(machine, now, remote, Cause::BadHandshake, false);
        };
        let own = self.own_facts(state);
        let peer = self.peer_facts(machine, remote, &exchange.peer);
        let verdict = match exchange.peer.process == self.process.public {
            true => Ok(Basis::Myself),
            false => rules::judge(own, peer, &evidence, self.credentials.would_follow(&evidence)),
        };
        let basis = match verdict {
            Ok(basis) => basis,
            Err(cause) => {
                return self.refuse(machine, now, remote, cause, rules::is_provisional(own, peer, is_inviting(state)));
            }
        };
        if !exchange.has_sent_proof {
            self.send_proof(state, remote, &mut exchange);
        }
        let node = exchange.peer.node;
        let asks_nobody =
            self.credentials.wants_password() && !exchange.peer.wants_password && !exchange.peer.has_secret;
        match own.has_secret && evidence.secret.is_none() || asks_nobody {
            true => self.unproven.insert(node),
            false => self.unproven.remove(&node),
        };
        let (key, session) = (key_of(&exchange.peer), Some(exchange.session));
        let has_login = evidence.has_login || evidence.open_user.is_some() && !peer.is_witness;
        let admission =
            Admission { node, bus_port: remote.bus_port, basis, secret: evidence.secret, session, key, has_login };
        self.admit(remote, admission, waiting);
    }

    /// Ends a link on which a slotcore before 0.11 has spoken. It lacks rules on which failovers rely.
    pub(super) fn refuse_earlier_release(&mut self, machine: &mut Machine, now: Now, link: LinkId, header: &Header) {
        let remote = Remote::of(machine, link, header.bus_port);
        self.note_refusal(machine, now, &remote, (Cause::EarlierRelease, false), false);
    }

    /// Whether this node has dialled an address where it has just refused such a release. A ping would keep that node from
    /// finding this one failing, so the link begins with a hello, which has no sender.
    pub(super) fn leads_to_earlier_release(&self, machine: &Machine, link: LinkId) -> bool {
        !self.refusals.is_empty() && {
            let remote = Remote::of(machine, link, 0);
            remote.is_dialled && self.refusals.cause_at(&remote.ip, remote.bus_port) == Some(Cause::EarlierRelease)
        }
    }

    /// Handles a packet that has come in place of the peer's hello. Redis and Valkey answer the hello with a PONG.
    pub(super) fn handle_plain_answer(&mut self, machine: &mut Machine, now: Now, link: LinkId, message: &Message) {
        let (state, header) = (machine.state(), &message.header);
        let remote = Remote::of(machine, link, 0);
        let Some(Stage::Greeted(_, waiting)) = self.links.insert(link, Stage::Ended) else { return };
        let peer = Peer { is_member: is_member(state, &header.sender), is_at_address: true, ..Peer::default() };
        let verdict = match message.body {
            Body::Pong(_) if header.kin.is_none() && state.is_in_group() => Err(Cause::OtherGroup),
            Body::Pong(_) if header.kin.is_none() => rules::check_without_secret(self.own_facts(state), peer),
            _ => Err(Cause::BadHandshake),
        };
        match verdict {
            Ok(()) => {
                self.unproven.insert(header.sender);
                self.admit(&remote, Admission::without_handshake(header, Basis::Lasting), waiting);
            }
            Err(cause) => self.note_refusal(machine, now, &remote, (cause, false), false),
        }
    }

    /// Judges a link that another node has opened, and whose first packet is no hello.
    pub(super) fn handle_first_packet(&mut self, machine: &mut Machine, now: Now, link: LinkId, message: &Message) {
        let (state, header) = (machine.state(), &message.header);
        let remote = Remote::of(machine, link, header.bus_port);
        let own = self.own_facts(state);
        let cause = match &message.body {
            // The members of a group always begin with a hello, so this is a recording.
            Body::Ping(gossip) if gossip.extensions.group.is_some() => Cause::BadHandshake,
            _ if own.is_in_group => Cause::OtherGroup,
            _ if rules::admits_without_handshake(own, self.unproven.contains(&header.sender)) => {
                let admission = Admission::without_handshake(header, Basis::NoHandshake);
                return self.admit(&remote, admission, Waiting::default());
            }
            _ if own.has_secret => Cause::NoSecret,
            _ => Cause::NotInvited,
        };
        let peer = Peer { is_member: is_member(state, &header.sender), ..Peer::default() };
        let is_provisional = rules::is_provisional(own, peer, is_inviting(state)) || header.is_anonymous();
        match header.kin {
            Some(_) => self.refuse(machine, now, &remote, cause, is_provisional),
            None => self.note_refusal(machine, now, &remote, (cause, is_provisional), false),
        }
    }

    fn peer_facts(&self, machine: &Machine, remote: &Remote, hello: &Hello) -> Peer {
        let addresses = || self.reached.iter().filter(|reached| reached.process == hello.process);
        let is_met = |reached: &Reached| {
            let mut met = machine.state().nodes().iter().filter(|node| node.is_in_handshake());
            met.any(|node| node.address.ip == reached.ip && node.address.bus_port == reached.bus_port)
        };
        Peer {
            is_invited: !machine.state().is_in_group() && (remote.is_dialled || addresses().any(is_met)),
            is_member: is_member(machine.state(), &hello.node),
            is_at_address: remote.is_dialled || addresses().next().is_some(),
            is_listed: addresses().any(|reached| machine.group().lists(&reached.ip, reached.bus_port)),
            has_secret: hello.has_secret,
            has_joined: hello.group.as_ref().is_some_and(|group| group.origin != CopyId::NONE),
            is_witness: hello.group.as_ref().is_some_and(|group| group.is_witness),
        }
    }

    fn note_reached(&mut self, reached: Reached) {
        self.reached.retain(|old| old.ip != reached.ip || old.bus_port != reached.bus_port);
        if self.reached.len() == REACHED_MAX {
            self.reached.remove(0);
        }
        self.reached.push(reached);
    }

    /// Sends this node's hello, and returns its bytes.
    fn send_hello(&mut self, state: &ClusterState, link: LinkId) -> Bytes {
        let has_joined = state.map().is_group();
        let group = state.settings.group.as_ref().map(|settings| GroupHello {
            name: settings.name.clone().into_bytes(),
            origin: state.map().origin,
            key: state.group_key.as_ref().map(GroupKey::id),
            is_witness: settings.is_witness,
            wants_certificate: self.credentials.wants_certificate(!has_joined),
            users: if has_joined { Vec::new() } else { self.credentials.own_users() },
        });
        let hello = Hello {
            node: state.myself().id,
            bus_port: state.myself().address.bus_port,
            process: self.process.public,
            nonce: self.process.draw(),
            has_secret: !self.credentials.secrets.is_empty(),
            group,
            wants_password: self.credentials.wants_password(),
            wants_certificate: self.credentials.wants_certificate(false),
        };
        let bytes = AuthMessage::Hello(hello).encode();
        self.send_bytes(link, bytes.clone());
        bytes
    }

    fn send_proof(&mut self, state: &ClusterState, remote: &Remote, exchange: &mut Exchange) {
        let Exchange { peer, session, .. } = exchange;
        let mut proof = self.credentials.prove(&session.outgoing, state.group_key.as_ref(), peer.group.as_ref());
        // A node of a cluster admits whom it dials, so only a dialler shows its passwords. Beside the key, they earn a ticket.
        let gives_tickets = proof.key.is_some() && peer.group.as_ref().is_some_and(|group| !group.is_witness);
        if remote.is_dialled && (peer.wants_password || gives_tickets) {
            let wants_certificate = peer.group.as_ref().map_or(peer.wants_certificate, |group| group.wants_certificate);
            proof = self.credentials.with_logins(proof, &session.outgoing, wants_certificate);
        }
        self.send(remote.link, &AuthMessage::Proof(proof));
        exchange.has_sent_proof = true;
    }

    fn admit(&mut self, remote: &Remote, admission: Admission, waiting: Waiting) {
        let link = remote.link;
        // A dialler may still refuse this node. The dialler has the last word, so only it knows that both ends agree.
        if remote.is_dialled {
            self.refusals.end(&remote.ip, remote.bus_port);
        }
        self.outbox.extend(waiting.packets.into_iter().map(|packet| Action::Send { link, packet }));
        self.links.insert(link, Stage::Admitted(Box::new(admission)));
    }

    /// Refuses a peer that knows the handshake, and tells it why.
    fn refuse(&mut self, machine: &mut Machine, now: Now, remote: &Remote, cause: Cause, is_provisional: bool) {
        self.send(remote.link, &AuthMessage::Refusal { cause, is_provisional });
        self.note_refusal(machine, now, remote, (cause, is_provisional), false);
    }

    /// Ends a link that one end has refused.
    fn note_refusal(
        &mut self,
        machine: &mut Machine,
        now: Now,
        remote: &Remote,
        (cause, is_provisional): (Cause, bool),
        is_by_peer: bool,
    ) {
        self.links.insert(remote.link, Stage::Ended);
        let refusal = Refusal { ip: remote.ip.clone(), bus_port: remote.bus_port, cause, is_by_peer };
        let is_reported = self.refusals.note(now.ms, refusal, is_provisional);
        match cause {
            Cause::OtherGroup => machine.handle(now, Event::OtherGroup(remote.link)),
            _ if is_reported => machine.handle(now, Event::LinkRefused(remote.link, cause.explanation())),
            _ => {}
        }
    }
}

impl Admission {
    fn without_handshake(header: &Header, basis: Basis) -> Admission {
        Admission {
            node: header.sender,
            bus_port: header.bus_port,
            basis,
            secret: None,
            session: None,
            key: None,
            has_login: false,
        }
    }
}

fn is_inviting(state: &ClusterState) -> bool {
    state.nodes().iter().any(|node| node.is_in_handshake())
}

fn key_of(hello: &Hello) -> Option<KeyId> {
    hello.group.as_ref()?.key
}
