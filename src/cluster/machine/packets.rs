//! A packet has come: what its header says of the sender, then what its kind is about.
//!
//! Only members are believed. Whoever is no member may introduce itself (MEET) and is asked who it is over a connection of our own;
//! all else of strangers is answered, if it is a ping, and forgotten.

use std::net::IpAddr;

use super::super::message::{Body, Gossip, Header, Message};
use super::super::node::{Acquaintance, NodeFlags, NodeIndex};
use super::super::standing::Standing;
use super::{Action, LinkId, Machine, Now};

/// The three kinds of pings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Ping,
    Pong,
    Meet,
}

impl Machine {
    /// A packet has come over a connection.
    pub fn received(&mut self, now: Now, link: LinkId, message: Message) {
        if let Some(kind) = message.body.kind() {
            self.stats.received[kind as usize] += 1;
        }
        if !self.links.contains_key(&link) || self.drop_packet(link, &message.body) {
            return;
        }
        let Message { header, body } = message;
        let sender = self.state.find(&header.sender).filter(|sender| *sender != NodeIndex::MYSELF);
        self.links.entry(link).and_modify(|link| {
            link.is_heard = true;
            link.pings_count = link.pings_count.saturating_add(u8::from(matches!(body, Body::Ping(_) | Body::Meet(_))));
        });
        if let Some(sender) = sender {
            self.hear_header(now, link, sender, &header);
            self.note_inbound(link, sender);
        } else if let Some(link) = self.links.get_mut(&link) {
            link.stranger = Some(header.sender);
        }
        match (body, sender) {
            (Body::Ping(gossip), _) => self.hear_ping(now, link, Contact::Ping, &header, &gossip),
            (Body::Pong(gossip), _) => self.hear_ping(now, link, Contact::Pong, &header, &gossip),
            (Body::Meet(gossip), _) => self.hear_ping(now, link, Contact::Meet, &header, &gossip),
            (_, None) => {}
            (Body::Fail(id), Some(sender)) => {
                if let Some(failing) = self.state.find(&id) {
                    self.hear_failure(now, sender, failing);
                }
            }
            (Body::Publish { channel, message }, _) => {
                self.actions.push(Action::Publish { channel, message, is_sharded: false });
            }
            (Body::PublishShard { channel, message }, _) => {
                self.actions.push(Action::Publish { channel, message, is_sharded: true });
            }
            (Body::VoteRequest, Some(sender)) => self.consider_vote(now, link, sender, &header),
            (Body::Vote, Some(sender)) => self.count_vote(sender, &header),
            (Body::Update { node, slots, .. }, Some(sender)) if node == self.state.myself().id => {
                self.handle_offer(now, sender, &slots);
            }
            (Body::Update { node, config_epoch, slots }, Some(_)) => self.hear_update(now, node, config_epoch, &slots),
            (Body::ManualFailoverStart, Some(sender)) if self.state.myself().primary == Some(sender) => {
                self.handle_takeover_request(now, sender);
            }
            (Body::ManualFailoverStart, Some(sender)) => self.begin_handing_over(now, sender),
            (Body::Sync(message), Some(sender)) => self.handle_sync_message(now, (link, sender), &header, *message),
            (Body::Module | Body::Unknown(_), _) => {}
        }
        if let Some(sender) = sender.and_then(|_| self.state.find(&header.sender)) {
            self.tell_version(now, link, sender);
            self.end_promise_to(sender);
        }
    }

    /// Notes that a member is at the other end of a link, if that member has opened it.
    pub(super) fn note_inbound(&mut self, id: LinkId, sender: NodeIndex) {
        let Some(link) = self.links.get_mut(&id).filter(|link| link.is_inbound) else { return };
        // During a handshake, a node sends only the link's first ping. But other servers send the second one seconds
        // later, and may be told to forget this node before.
        if link.pings_count > 1 || self.state.node(sender).contact.has_mending_rules != Some(true) {
            self.state.node_mut(sender).contact.acquaintance = Acquaintance::Mutual;
        }
        let before = link.node.replace(sender);
        if before == Some(sender) {
            return;
        }
        if let Some(before) = before
            && self.state.node(before).contact.inbound == Some(id)
        {
            self.state.node_mut(before).contact.inbound = None;
        }
        // A node opens one connection: with a new one the old one is of no use.
        let old = self.state.node_mut(sender).contact.inbound.replace(id);
        if let Some(old) = old.filter(|old| *old != id) {
            self.links.remove(&old);
            self.actions.push(Action::Close(old));
        }
    }

    /// What every packet of a member says.
    fn hear_header(&mut self, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
        self.state.current_epoch = self.state.current_epoch.max(header.current_epoch);
        let standing = Standing::told(header);
        let node = self.state.node_mut(sender);
        node.contact.data_ms = now.ms;
        node.contact.current_epoch = node.contact.current_epoch.max(header.current_epoch);
        node.contact.note_server(header);
        node.contact.lifecycle = header.kin.unwrap_or_default().lifecycle;
        let had_data = node.contact.offset != 0;
        (node.contact.standing, node.contact.offset) = (standing, standing.shown_offset());
        // A replica is shown to clients once it has data.
        let shows = had_data != (node.contact.offset != 0);
        self.is_unpublished |= shows;
        self.note_history_of(sender, &standing);
        if header.is_paused {
            self.note_paused_place(now, link, sender, &standing);
        }
    }

    fn hear_ping(&mut self, now: Now, link: LinkId, kind: Contact, header: &Header, gossip: &Gossip) {
        if !self.is_of_own_group(gossip.extensions.group.as_ref()) {
            return self.turn_away(now, link, kind != Contact::Pong);
        }
        let mut sender = self.state.find(&header.sender);
        if kind != Contact::Pong {
            self.learn_own_address(link, kind);
            if sender.is_none() && self.state.is_in_group() {
                // A new member meets only those that it has asked. It may have the old address of another group's member.
                if self.state.map().is_group() {
                    self.handle_meet(now, link, header);
                }
            } else if sender.is_none() && kind == Contact::Meet {
                self.handle_meet(now, link, header);
                self.hear_gossip(now, None, &gossip.nodes);
            } else if sender.is_none() {
                self.handle_stranger_ping(now, link, header);
            }
            if sender.is_none_or(|sender| sender == NodeIndex::MYSELF) {
                let gossip = self.gossip_for_stranger(header);
                self.send(link, Body::Pong(gossip));
            }
        }
        // What was just told of a node may have closed the connection to it.
        let Some(is_inbound) = self.links.get(&link).map(|link| link.is_inbound) else { return };
        let mut is_first_answer = false;
        if !is_inbound {
            match self.identify(now, link, header) {
                Some(known) => sender = Some(known),
                None => return,
            }
            if kind == Contact::Pong
                && let Some(index) = sender
            {
                is_first_answer = self.state.node(index).contact.answered_ms == 0;
                self.note_pong(now, index);
            }
        }
        let Some(sender) = sender.filter(|sender| *sender != NodeIndex::MYSELF) else { return };
        let is_late = self.is_late(now, sender, header) || self.is_of_other_map(header);
        if !is_late {
            self.note_failover_of_primary(now, sender, header);
            self.note_config_epoch(sender, header);
        }
        self.note_flags(sender, header);
        self.note_company(sender, header, gossip);
        if kind == Contact::Ping {
            self.update_address(link, sender, header);
        }
        if !is_late {
            let (former_primary, shard) = (self.state.node(sender).primary, gossip.extensions.shard);
            self.note_role(now, sender, header);
            self.note_shard(now, sender, former_primary, header, shard);
            self.note_ordered(sender, &gossip.extensions);
            if kind == Contact::Pong && !is_inbound {
                self.note_answer(sender, link, header.config_epoch, &header.slots);
            }
            self.note_claims(now, link, sender, header);
            if shard.is_some() {
                self.follow_successor(now, sender);
            }
        }
        // Behind a correction of its claims: a node that comes back serves as soon as a majority has answered it.
        if kind != Contact::Pong {
            self.answer_ping(link, sender);
        }
        self.note_own_flags(sender, &gossip.nodes);
        self.hear_gossip(now, Some(sender), &gossip.nodes);
        self.hear_extensions(sender, &gossip.extensions);
        // The first ping had no extensions, and did not show the sender that it is a member here.
        if is_first_answer {
            self.ping(now, sender);
        }
        self.hear_bans(now, &gossip.extensions);
    }

    /// What a node said earlier may come later, by its other connection: that it is a replica, when it has taken over since. It had the epoch
    /// of its election by then, and named the slots as its primary's that are its own now.
    fn is_late(&self, now: Now, sender: NodeIndex, header: &Header) -> bool {
        let node = self.state.node(sender);
        let has_just_won = || {
            let is_new = node.contact.leads_since_ms.is_some_and(|since_ms| now.ms < since_ms + self.timeout_ms());
            let has_slots = || node.slots().is_some_and(|slots| slots.overlaps(&header.slots));
            is_new && node.is_primary() && header.config_epoch < node.config_epoch && has_slots()
        };
        header.current_epoch < node.contact.current_epoch || header.primary.is_some() && has_just_won()
    }

    /// Only together with the claims that go with it. Otherwise this node would tell others that slots which the sender had before are
    /// claimed with its new epoch. A replica has its primary's epoch: where it has become a primary, its own counts, which may be older.
    fn note_config_epoch(&mut self, sender: NodeIndex, header: &Header) {
        let node = self.state.node_mut(sender);
        let leads_now = node.is_replica() && header.flags.has(NodeFlags::PRIMARY);
        if header.config_epoch > node.config_epoch || leads_now && header.config_epoch != node.config_epoch {
            node.config_epoch = header.config_epoch;
            self.changed();
        }
    }

    /// Learns this node's address from the links that others open to it: from a MEET, or else from where most members
    /// reach it. So a node that restarts at another address corrects the one in its nodes.conf.
    fn learn_own_address(&mut self, link: LinkId, kind: Contact) {
        let (own_ip, known_ip) = (&self.links[&link].ends.own_ip, &self.state.myself().address.ip);
        if own_ip == known_ip || own_ip.is_empty() || !self.state.settings.announce_ip.is_empty() {
            return;
        }
        let members_at = |ip: &String| {
            self.links.values().filter(|link| link.is_inbound && link.node.is_some() && link.ends.own_ip == *ip).count()
        };
        // Other hosts cannot reach a loopback address, however many members on this host use it.
        let is_loopback = |ip: &String| ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let is_as_good = !is_loopback(own_ip) || is_loopback(known_ip);
        if kind == Contact::Meet || known_ip.is_empty() || is_as_good && members_at(own_ip) > members_at(known_ip) {
            tracing::info!("IP address for this node updated to {own_ip}");
            self.state.myself_mut().address.ip = own_ip.clone();
            self.changed();
        }
    }

    /// Who is at the other end of a connection that this node has opened. `None`: it is not who it was taken for, and the connection
    /// is gone.
    fn identify(&mut self, now: Now, link: LinkId, header: &Header) -> Option<NodeIndex> {
        let index = self.links[&link].node?;
        let known = self.state.find(&header.sender);
        if self.state.node(index).is_in_handshake() {
            self.note_listed_member(index, header.sender);
            if let Some(known) = known {
                // It is a member already, or this node itself.
                if known != NodeIndex::MYSELF {
                    self.update_address(link, known, header);
                }
                self.remove_node(index);
                return None;
            }
            self.complete_handshake(now, index, header);
            if self.state.is_in_group() {
                // Only its bus port was known. It meets this node by itself, when it is pinged.
                let address = self.address_of(header, &self.links[&link].ends.peer_ip);
                let node = self.state.node_mut(index);
                (node.address, node.contact.acquaintance) = (address, Acquaintance::Mutual);
            }
            self.hear_header(now, link, index, header);
            return Some(index);
        }
        if known == Some(index) {
            return Some(index);
        }
        // If all nodes have changed their addresses, this may be the only way to find a member again.
        let is_reached = |link: LinkId| self.links[&link].is_heard;
        if let Some(known) = known.filter(|known| *known != NodeIndex::MYSELF)
            && !self.state.node(known).contact.link.is_some_and(is_reached)
        {
            self.update_address(link, known, header);
        }
        self.lose_address(link, index);
        None
    }

    /// Another node has answered at a node's address. Where the one that was meant is, others may know.
    pub(super) fn lose_address(&mut self, link: LinkId, index: NodeIndex) {
        let node = self.state.node_mut(index);
        tracing::info!("PONG contains mismatching sender ID. About node {}, having flags {}", node.id, node.flags);
        node.flags = node.flags.and(NodeFlags::NO_ADDRESS);
        node.address = Default::default();
        self.close(link);
        self.changed();
    }

    /// Whether a replica may take over is its own to say, at any time.
    fn note_flags(&mut self, sender: NodeIndex, header: &Header) {
        let node = self.state.node_mut(sender);
        let said = NodeFlags(header.flags.0 & NodeFlags::NO_FAILOVER.0);
        let flags = node.flags.without(NodeFlags::NO_FAILOVER).and(said);
        if flags != node.flags {
            node.flags = flags;
            self.changed();
        }
    }

    /// A node that has moved says so over a connection that it has opened itself.
    fn update_address(&mut self, link: LinkId, sender: NodeIndex, header: &Header) {
        if self.state.node(sender).contact.link == Some(link) {
            return;
        }
        let address = self.address_of(header, &self.links[&link].ends.peer_ip);
        let node = self.state.node(sender);
        if node.address == address || address.ip.is_empty() {
            return;
        }
        if let Some(link) = node.contact.link {
            self.close(link);
        }
        let node = self.state.node_mut(sender);
        tracing::info!(
            "Address updated for node {} ({}), now {}:{}",
            node.id,
            node.log_name(),
            address.ip,
            address.port_for_client(false)
        );
        node.address = address;
        node.flags = node.flags.without(NodeFlags::NO_ADDRESS);
        self.changed();
    }
}
