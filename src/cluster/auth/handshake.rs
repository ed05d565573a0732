//! The steps of the handshake on one link, up to its admission or refusal.

use bytes::Bytes;

use super::credentials::Evidence;
use super::facts::{Remote, is_member, stored_key};
use super::message::{AuthMessage, GroupHello, Hello, Proof};
use super::rules::{self, Basis, Peer};
use super::side::Side;
use super::{Admission, Authenticator, Cause, Exchange, Reached, Refusal, Stage, Waiting};
use crate::base::hex::HexId;
use crate::cluster::group_key::{GroupKey, KeyId};
use crate::cluster::machine::{Action, Event, Fact, LinkId, Machine, Now};
use crate::cluster::message::{Body, Message};
use crate::cluster::state::ClusterState;

/// The processes at so many addresses are remembered: more than a cluster has nodes.
const REACHED_MAX: usize = 4096;

impl Authenticator {
    /// Begins the handshake on a link that this node has dialled.
    pub(super) fn greet(&mut self, state: &ClusterState, link: LinkId) {
        let hello = self.send_hello(state, link, false);
        self.links.insert(link, Stage::Greeted(hello, Waiting::default()));
    }

    /// Handles a message of the handshake, or what claims to be one.
    pub(super) fn handle_handshake(&mut self, machine: &mut Machine, now: Now, link: LinkId, bytes: &Bytes) {
        let message = AuthMessage::parse(bytes);
        let named = |hello: &Hello| Remote::named(machine, link, &hello.node, hello.bus_port, hello.key);
        let remote = match (&message, self.links.get(&link)) {
            (_, Some(Stage::Proving(exchange, _))) => named(&exchange.peer),
            (_, Some(Stage::Admitted(admission))) => admission.remote.clone(),
            (Some(AuthMessage::Hello(hello)), _) => named(hello),
            _ => Remote::of(machine, link),
        };
        let stage = self.links.insert(link, Stage::Ended);
        match (message, stage) {
            (_, Some(Stage::Ended)) => {}
            (Some(AuthMessage::Refusal { cause, is_provisional }), _) => {
                // A member of a group refuses the hello of a cluster's node, and does not say who it is.
                if cause != Cause::OtherGroup || !self.leave_stranger(machine, now, &remote, None) {
                    self.note_refusal(machine, now, &remote, (cause, is_provisional), true);
                }
            }
            (Some(AuthMessage::Hello(peer)), None) if !remote.is_dialled => {
                self.handle_hello(machine, now, &remote, (peer, bytes), None);
            }
            (Some(AuthMessage::Hello(peer)), Some(Stage::Greeted(own_hello, waiting))) => {
                self.handle_hello(machine, now, &remote, (peer, bytes), Some((own_hello, waiting)));
            }
            (Some(AuthMessage::Proof(proof)), Some(Stage::Proving(exchange, waiting))) => {
                self.handle_proof(machine, now, remote, (*exchange, waiting), proof);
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
        if self.leave_stranger(machine, now, remote, Some(&peer.node)) {
            return;
        }
        let state = machine.state();
        if !state.is_own_group(peer.group.as_ref().map(|group| (&group.name[..], group.origin))) {
            return self.refuse(machine, now, remote, Cause::OtherGroup, false);
        }
        if peer.is_earlier_release {
            return self.note_refusal(machine, now, remote, (Cause::EarlierRelease, false), false);
        }
        let (own_hello, waiting) = greeted
            .unwrap_or_else(|| (self.send_hello(state, remote.link, is_member(state, &peer.node)), Waiting::default()));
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
            self.send_proof(state, remote, &mut exchange, remote.is_dialled);
        }
        self.links.insert(remote.link, Stage::Proving(Box::new(exchange), waiting));
    }

    fn handle_proof(
        &mut self,
        machine: &mut Machine,
        now: Now,
        remote: Remote,
        (mut exchange, waiting): (Exchange, Waiting),
        proof: Proof,
    ) {
        let state = machine.state();
        let Some(evidence) = self.examine(state, &exchange, &proof) else {
            return self.refuse(machine, now, &remote, Cause::BadHandshake, false);
        };
        let own = self.own_facts(state, &remote);
        let peer = self.peer_facts(machine, &remote, &exchange.peer);
        let verdict = match exchange.peer.process == self.process.public {
            true => Ok(Basis::Myself),
            false => rules::judge(own, peer, &evidence, self.credentials.would_follow(&evidence)),
        };
        let basis = match verdict {
            Ok(basis) => basis,
            Err(cause) => {
                return self.refuse(machine, now, &remote, cause, rules::is_provisional(own, peer, is_inviting(state)));
            }
        };
        if !exchange.has_sent_proof {
            // The dialler may have an outdated key of this node. It gets no password that it has not shown first.
            let shows_logins = !state.is_in_group() && evidence.has_login && !evidence.has_key;
            self.send_proof(state, &remote, &mut exchange, shows_logins);
        }
        let Exchange { peer: hello, session, .. } = exchange;
        let asks_nobody = !own.is_in_group && !hello.wants_password && !hello.has_secret;
        // A copy of a member may have opened any other link.
        if remote.is_dialled {
            match own.has_secret && evidence.secret.is_none() || asks_nobody {
                true => self.unproven.insert(hello.node),
                false => self.unproven.remove(&hello.node),
            };
        }
        if peer.is_invited {
            // The machine closes the link of a meeting that finds a member.
            machine.note(Fact::MemberKey(hello.node, hello.key));
        }
        let admission = Admission {
            node: hello.node,
            remote,
            basis,
            has_login: evidence.has_login || evidence.open_user.is_some() && !peer.is_witness,
            secret: evidence.secret,
            session: Some(session),
            group_key: key_of(&hello),
            node_key: hello.key,
            side: proof.side,
            is_side_accepted: false,
        };
        self.admit(admission, waiting);
    }

    /// Checks a peer's proof. `None` if it was not made for this link, or not with the key that the hello has named.
    fn examine(&self, state: &ClusterState, exchange: &Exchange, proof: &Proof) -> Option<Evidence> {
        let Exchange { peer, session, .. } = exchange;
        let mut evidence = self.credentials.examine(&session.incoming, state.group_key.as_ref(), proof)?;
        let stored = stored_key(state, &peer.node);
        if let Some(key) = &peer.key {
            self.process.is_node_tag(session, key, &proof.node_key?).then_some(())?;
            evidence.has_key |= stored == Some(*key);
        }
        evidence.has_key |=
            stored.zip(proof.former_key).is_some_and(|(key, tag)| self.process.is_node_tag(session, &key, &tag));
        Some(evidence)
    }

    /// Handles a packet that has come in place of the peer's hello. Redis and Valkey answer the hello with a PONG.
    pub(super) fn handle_plain_answer(&mut self, machine: &mut Machine, now: Now, link: LinkId, message: &Message) {
        let header = &message.header;
        let remote = Remote::named(machine, link, &header.sender, 0, None);
        let Some(Stage::Greeted(_, waiting)) = self.links.insert(link, Stage::Ended) else { return };
        if self.leave_stranger(machine, now, &remote, Some(&header.sender)) {
            return;
        }
        let state = machine.state();
        let peer = Peer { is_at_address: true, ..self.member_facts(state, &header.sender) };
        let verdict = match message.body {
            Body::Pong(_) if header.kin.is_none() && state.is_in_group() => Err(Cause::OtherGroup),
            Body::Pong(_) if header.kin.is_none() => rules::check_without_secret(self.own_facts(state, &remote), peer),
            _ => Err(Cause::BadHandshake),
        };
        let mut admission = Admission::without_handshake(header.sender, remote, Basis::Lasting);
        // The MEET has not left yet, so that server has learned nothing.
        match verdict.and(self.accept_side(machine, &mut admission, message).then_some(()).ok_or(Cause::OtherCluster)) {
            Ok(()) => {
                self.unproven.insert(header.sender);
                self.admit(admission, waiting);
            }
            Err(cause) => self.note_refusal(machine, now, &admission.remote, (cause, false), false),
        }
    }

    /// Judges a link that another node has opened, and whose first packet is no hello.
    pub(super) fn handle_first_packet(&mut self, machine: &mut Machine, now: Now, link: LinkId, message: &Message) {
        let (state, header) = (machine.state(), &message.header);
        let remote = Remote::named(machine, link, &header.sender, header.bus_port, None);
        let (own, peer) = (self.own_facts(state, &remote), self.member_facts(state, &header.sender));
        let cause = match &message.body {
            // The members of a group always begin with a hello, so this is a recording.
            Body::Ping(gossip) if gossip.extensions.group.is_some() => Cause::BadHandshake,
            _ if own.is_in_group => Cause::OtherGroup,
            _ if rules::admits_without_handshake(own, peer) => {
                let admission = Admission::without_handshake(header.sender, remote, Basis::NoHandshake);
                return self.admit(admission, Waiting::default());
            }
            _ => own.cause_for_stranger(),
        };
        let is_provisional = rules::is_provisional(own, peer, is_inviting(state)) || header.is_anonymous();
        self.refuse_sender(machine, now, &remote, message, (cause, is_provisional));
    }

    /// Ends a link that this node of a cluster has dialled to find a member, if the node `answerer` is none. That is no refusal:
    /// the member has left the address, and neither end wants anything of the other. Returns false for any other link.
    fn leave_stranger(&mut self, machine: &mut Machine, now: Now, remote: &Remote, answerer: Option<&HexId>) -> bool {
        let state = machine.state();
        let seeks_member = remote.is_dialled && !state.is_in_group() && !remote.is_being_met(machine);
        let is_stranger = seeks_member && !answerer.is_some_and(|id| is_member(state, id));
        if is_stranger {
            self.refusals.end(&remote.ip, remote.bus_port);
            machine.handle(now, Event::Stranger(remote.link));
        }
        is_stranger
    }

    fn note_reached(&mut self, reached: Reached) {
        self.reached.retain(|old| old.ip != reached.ip || old.bus_port != reached.bus_port);
        if self.reached.len() == REACHED_MAX {
            self.reached.remove(0);
        }
        self.reached.push(reached);
    }

    /// Sends this node's hello, and returns its bytes.
    fn send_hello(&mut self, state: &ClusterState, link: LinkId, knows_dialler: bool) -> Bytes {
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
            key: self.node_key.as_ref().map(|key| key.public),
            knows_dialler,
            is_earlier_release: false,
        };
        let bytes = AuthMessage::Hello(hello).encode();
        self.send_bytes(link, bytes.clone());
        bytes
    }

    /// Sends this node's proof. With `shows_logins`, it has the passwords that the peer can use.
    fn send_proof(&mut self, state: &ClusterState, remote: &Remote, exchange: &mut Exchange, shows_logins: bool) {
        let Exchange { peer, session, .. } = exchange;
        let mut proof = self.credentials.prove(&session.outgoing, state.group_key.as_ref(), peer.group.as_ref());
        // Beside the group's key, passwords earn a ticket.
        let gives_tickets = proof.group_key.is_some() && peer.group.as_ref().is_some_and(|group| !group.is_witness);
        if shows_logins && (peer.wants_password || gives_tickets) {
            let wants_certificate = peer.group.as_ref().map_or(peer.wants_certificate, |group| group.wants_certificate);
            proof = self.credentials.with_logins(proof, &session.outgoing, wants_certificate);
        }
        if !state.is_in_group() {
            proof.node_key = self.node_key.as_ref().and_then(|key| session.node_tag(key));
            // After a reset this node stays the member at its address, and is a new node on the links that it dials.
            let former_key = self.former_key.as_ref().filter(|_| !remote.is_dialled);
            proof.former_key = former_key.and_then(|key| session.node_tag(key));
            let is_mutual = is_member(state, &peer.node) && (peer.knows_dialler || !remote.is_dialled);
            proof.side = Some(if is_mutual { Side::default() } else { self.own_side(state) });
        }
        self.send(remote.link, &AuthMessage::Proof(proof));
        exchange.has_sent_proof = true;
    }

    fn admit(&mut self, admission: Admission, waiting: Waiting) {
        let Remote { link, is_dialled, ref ip, bus_port, .. } = admission.remote;
        // A dialler may still refuse this node, so only the dialler knows that both ends agree.
        if is_dialled {
            self.refusals.end(ip, bus_port);
        }
        self.outbox.extend(waiting.packets.into_iter().map(|packet| Action::Send { link, packet }));
        self.links.insert(link, Stage::Admitted(Box::new(admission)));
    }

    /// Refuses the sender of a packet, and tells it why if it is a slotcore node.
    pub(super) fn refuse_sender(
        &mut self,
        machine: &mut Machine,
        now: Now,
        remote: &Remote,
        message: &Message,
        (cause, is_provisional): (Cause, bool),
    ) {
        match message.header.kin {
            Some(_) => self.refuse(machine, now, remote, cause, is_provisional),
            None => self.note_refusal(machine, now, remote, (cause, is_provisional), false),
        }
    }

    /// Refuses a peer that knows the handshake, and tells it why.
    fn refuse(&mut self, machine: &mut Machine, now: Now, remote: &Remote, cause: Cause, is_provisional: bool) {
        self.send(remote.link, &AuthMessage::Refusal { cause, is_provisional });
        self.note_refusal(machine, now, remote, (cause, is_provisional), false);
    }

    /// Ends a link that one end has refused.
    pub(super) fn note_refusal(
        &mut self,
        machine: &mut Machine,
        now: Now,
        remote: &Remote,
        (cause, is_provisional): (Cause, bool),
        is_by_peer: bool,
    ) {
        self.links.insert(remote.link, Stage::Ended);
        // A copy of a member may have opened any other link.
        let (ip, bus_port, is_member) = (&remote.ip, remote.bus_port, remote.is_member && remote.is_dialled);
        let refusal = Refusal { ip: ip.clone(), bus_port, cause, is_by_peer, is_member };
        let is_reported = self.refusals.note(now.ms, refusal, is_provisional);
        match cause {
            Cause::OtherGroup | Cause::OtherCluster => machine.handle(now, Event::Stranger(remote.link)),
            _ if is_reported => machine.handle(now, Event::LinkRefused(remote.link, cause.explanation())),
            _ => {}
        }
    }
}

impl Admission {
    fn without_handshake(node: HexId, remote: Remote, basis: Basis) -> Admission {
        let (secret, session, group_key, node_key, side) = Default::default();
        Admission {
            node,
            remote,
            basis,
            secret,
            session,
            group_key,
            node_key,
            side,
            is_side_accepted: false,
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
