//! Hands the pieces of a packet to the parts that they concern: first its header, then what its kind is about.
//!
//! Only members are believed. A stranger may introduce itself with MEET, and is then asked for its id over a link of this
//! node. Its pings are answered, and all its other packets are ignored.

use super::consensus::Consensus;
use super::ownership::Ownership;
use super::peers::{Peers, PingKind};
use super::storing::Intention;
use super::{Action, LinkId, Machine, Now, consensus, cut_off, failover, group, in_sync, maps, ownership, peers};
use crate::base::member::Member;
use crate::cluster::message::{Body, Gossip, Header, Message};
use crate::cluster::node::NodeIndex;
use crate::cluster::standing::Standing;
use crate::cluster::sync::message::SyncMessage;

/// Handles a packet that has come over a link.
pub(super) fn handle_packet(machine: &mut Machine, now: Now, link: LinkId, message: Message) {
    let Some(message) = machine.apply(|scope| peers::screen_packet(scope, now, link, message)) else { return };
    if !machine.apply(|scope| peers::accept_packet(scope, now, link, &message)) {
        return;
    }
    let Message { header, body } = message;
    let sender = machine.state.find(&header.sender).filter(|sender| *sender != NodeIndex::MYSELF);
    if let Some(sender) = sender {
        handle_header(machine, now, link, sender, &header);
        machine.apply(|scope| peers::note_inbound(scope, link, sender));
        if machine.peers.link(link).is_some_and(|link| link.is_inbound)
            && let Some(reminder) = machine.in_sync.take_reminder(link, &header.sender)
        {
            machine.apply::<Peers, _>(|scope| scope.send(link, reminder));
        }
    }
    match (body, sender) {
        (Body::Ping(gossip), _) => handle_ping(machine, now, link, PingKind::Ping, &header, &gossip),
        (Body::Pong(gossip), _) => handle_ping(machine, now, link, PingKind::Pong, &header, &gossip),
        (Body::Meet(gossip), _) => handle_ping(machine, now, link, PingKind::Meet, &header, &gossip),
        (Body::Sync(message), None) if *message == SyncMessage::Receipt => {
            if let Some(voter) = machine.peers.dialled_node(link) {
                cut_off::note_receipt(&mut machine.state, now, voter);
            }
        }
        (_, None) | (Body::Module | Body::Auth(_) | Body::Unknown(_), _) => {}
        (Body::Fail(id), Some(sender)) => {
            if let Some(failing) = machine.state.find(&id) {
                machine.apply(|scope| peers::handle_fail(scope, now, sender, failing));
            }
        }
        (Body::Publish { channel, message }, _) => {
            machine.outbox.actions.push(Action::Publish { channel, message, is_sharded: false });
        }
        (Body::PublishShard { channel, message }, _) => {
            machine.outbox.actions.push(Action::Publish { channel, message, is_sharded: true });
        }
        (Body::VoteRequest, Some(sender)) => {
            machine.apply(|scope| failover::consider_vote(scope, now, link, sender, &header));
        }
        (Body::Vote, Some(sender)) => machine.failover.count_vote(&machine.state, sender, &header),
        (Body::Update { node, slots, .. }, Some(sender)) if node == machine.state.myself().id => {
            machine.ownership.handle_offer(&mut machine.state, now, sender, &slots);
        }
        (Body::Update { node, config_epoch, slots }, Some(sender)) => {
            machine.apply(|scope| ownership::handle_update(scope, now, node, config_epoch, &slots));
            peers::note_correction(&mut machine.state, sender, &slots);
        }
        (Body::ManualFailoverStart, Some(sender)) if machine.state.myself().primary() == Some(sender) => {
            machine.apply(|scope| failover::handle_takeover_request(scope, now, sender));
        }
        (Body::ManualFailoverStart, Some(sender)) => {
            machine.apply(|scope| failover::begin_handing_over(scope, now, sender));
        }
        (Body::Sync(message), Some(sender)) => handle_sync_message(machine, now, (link, sender), &header, *message),
    }
    if let Some(sender) = sender.and_then(|_| machine.state.find(&header.sender)) {
        machine.apply(|scope| consensus::tell_version(scope, now, link, sender));
        machine.in_sync.end_promise_to(&machine.state, sender);
    }
}

/// Takes over what every packet of a member says.
fn handle_header(machine: &mut Machine, now: Now, link: LinkId, sender: NodeIndex, header: &Header) {
    let standing = Standing::told(header);
    peers::note_header(&mut machine.state, &mut machine.outbox, now, sender, header);
    machine.data.note_history_of(&machine.state, sender, &standing);
    if header.is_paused {
        machine.apply(|scope| failover::note_paused_place(scope, now, link, sender, &standing));
    }
}

fn handle_ping(machine: &mut Machine, now: Now, link: LinkId, kind: PingKind, header: &Header, gossip: &Gossip) {
    if !group::is_of_own_group(&machine.state, gossip.extensions.group.as_ref()) {
        return match kind {
            PingKind::Pong => handle_stranger(machine, now, link),
            _ => machine.apply(|scope| peers::turn_away(scope, link, kind)),
        };
    }
    let mut sender = machine.state.find(&header.sender).filter(|sender| *sender != NodeIndex::MYSELF);
    if kind != PingKind::Pong {
        let ordered = if sender.is_none() { machine.ownership.ordered_slots() } else { Vec::new() };
        machine.apply(|scope| peers::handle_request(scope, now, (link, kind), header, gossip, &ordered));
    }
    // What was just told of a node may have closed the link to it.
    let Some(is_inbound) = machine.peers.link(link).map(|link| link.is_inbound) else { return };
    if !is_inbound {
        sender = identify(machine, now, link, header);
    }
    let Some(sender) = sender else { return };
    let is_answer = kind == PingKind::Pong && !is_inbound;
    let is_first_answer = is_answer && machine.state.node(sender).contact.answered_ms == 0;
    if is_answer {
        machine.apply(|scope| peers::note_pong(scope, now, sender));
    }
    let is_late =
        peers::is_late(&machine.state, now, sender, header) || ownership::is_of_other_map(&machine.state, header);
    if !is_late {
        machine.apply(|scope| ownership::note_epoch(scope, now, sender, header));
    }
    machine.apply(|scope| peers::note_sender(scope, (link, kind), sender, header, gossip));
    if !is_late {
        let former_primary = machine.state.node(sender).primary();
        machine.apply(|scope| ownership::note_role(scope, now, sender, header));
        machine.apply::<Ownership, _>(|scope| {
            ownership::note_shard(scope, now, sender, former_primary, header, gossip.extensions.shard);
            scope.own.note_ordered(scope.state, sender, &gossip.extensions);
            if is_answer {
                scope.own.note_answer(scope.state, sender, link, header.config_epoch, &header.slots);
            }
            ownership::note_claims(scope, now, link, sender, header);
        });
        if gossip.extensions.shard.is_some() {
            machine.apply(|scope| ownership::follow_successor(scope, now, sender));
        }
    }
    // Behind a correction of its claims: a node that comes back serves as soon as a majority has answered it.
    if kind != PingKind::Pong {
        machine.apply::<Peers, _>(|scope| scope.answer_ping(link, sender));
    }
    peers::note_confirmation(&mut machine.state, sender, header, &gossip.nodes, is_answer);
    machine.apply(|scope| peers::handle_member_gossip(scope, now, sender, gossip, is_first_answer));
    if gossip.extensions.group.is_some() {
        machine.apply(|scope| group::compare_users(scope, sender, is_answer));
    }
    if !gossip.extensions.forgotten.is_empty() {
        let targets = machine.ownership.awaited_claimants(&machine.state);
        machine.apply(|scope| peers::handle_bans(scope, now, &gossip.extensions, &targets));
    }
}

/// The other end of a link cannot be a member. A meeting with it ends, and a member that was expected there loses its address.
pub(super) fn handle_stranger(machine: &mut Machine, now: Now, link: LinkId) {
    if let Some(index) = machine.peers.dialled_node(link) {
        machine.group.note_stranger(&machine.state, now, index);
    }
    machine.apply(|scope| peers::turn_away(scope, link, PingKind::Pong));
}

/// The member at the other end of a link that this node has opened. `None` if another node has answered there.
fn identify(machine: &mut Machine, now: Now, link: LinkId, header: &Header) -> Option<NodeIndex> {
    let index = machine.peers.dialled_node(link)?;
    let is_new = machine.state.node(index).is_in_handshake();
    if is_new {
        machine.group.note_listed_member(&machine.state, index, header.sender);
    }
    machine.apply(|scope| peers::confirm_identity(scope, now, (link, index), header)).then_some(())?;
    if is_new {
        handle_header(machine, now, link, index, header);
    }
    Some(index)
}

/// Handles a message that only slotcore nodes send.
pub(super) fn handle_sync_message(
    machine: &mut Machine,
    now: Now,
    (link, sender): (LinkId, NodeIndex),
    header: &Header,
    message: SyncMessage,
) {
    let is_same_version = header.kin.is_some_and(|kin| kin.map_version == machine.state.map().version);
    match message {
        SyncMessage::Map(map) if consensus::is_later_map(&machine.state, &map) => {
            if machine.storing.may_carry_out(Intention::LearnMap { map: map.clone(), from: Some(header.sender) }) {
                maps::learn_map(machine, now, map);
            }
        }
        SyncMessage::Prepare(_) | SyncMessage::Accept(_) if machine.storing.is_early(header) => {
            machine.storing.keep_early(&machine.state, link, header, message)
        }
        SyncMessage::AskLease { .. }
            if machine.storing.is_early(header) && machine.state.myself().primary() != Some(sender) =>
        {
            machine.storing.keep_early(&machine.state, link, header, message);
        }
        // Its sender has brought a map from another cluster, and needs this one's although the version is lower.
        SyncMessage::Map(map) if map.version > machine.state.map().version && machine.state.map().version > 0 => {
            let body = Body::Sync(Box::new(SyncMessage::Map(machine.state.map().clone())));
            machine.apply::<Consensus, _>(|scope| scope.send(link, body));
        }
        SyncMessage::MyFloor(floor) => machine.in_sync.remember_floor(link, header.sender, floor),
        SyncMessage::YourFloor(floor) => machine.apply(|scope| in_sync::check_floor(scope, floor)),
        SyncMessage::AskLease { asked_ms, for_ms } => {
            machine.apply(|scope| in_sync::grant_lease(scope, now, (link, sender), asked_ms, for_ms));
        }
        SyncMessage::Storing => {
            machine.storing.waits.note_peer(now.ms);
            machine.in_sync.await_storing_member(&machine.state, now, header.sender, machine.storing.waits.last_ms());
        }
        SyncMessage::AskTime { asked_ms, for_ms } => {
            machine.apply(|scope| failover::handle_time_request(scope, now, (link, sender), asked_ms, for_ms));
        }
        SyncMessage::StandBy(write_ms) => {
            machine.apply(|scope| failover::handle_stand_by(scope, now, sender, write_ms))
        }
        SyncMessage::GrantTime { asked_ms, for_ms } => {
            machine.failover.take_granted_time(&machine.state, sender, asked_ms.saturating_add(for_ms));
        }
        SyncMessage::GrantLease { asked_ms, for_ms, copy } => {
            machine.in_sync.take_lease(Member { node: header.sender, copy }, asked_ms.min(now.ms), for_ms);
        }
        SyncMessage::TakeOver => machine.apply(|scope| failover::handle_takeover_order(scope, now, sender)),
        SyncMessage::Users(text) => machine.apply(|scope| group::merge_users(scope, header.sender, &text)),
        SyncMessage::AskUsers { inventory, is_candidate } => {
            machine.apply(|scope| group::answer_for_users(scope, (link, sender), &inventory, is_candidate));
        }
        SyncMessage::Map(_) | SyncMessage::Version | SyncMessage::Receipt => {}
        // `peers` has taken these before.
        SyncMessage::AskUptime { .. } | SyncMessage::Uptime { .. } | SyncMessage::Duplicate { .. } => {}
        SyncMessage::GiveWay { .. } | SyncMessage::AskVacancy(_) | SyncMessage::Vacancy(_) => {}
        SyncMessage::Clone(process) => machine.apply(|scope| peers::handle_clone(scope, process)),
        SyncMessage::Files(version) => machine.state.node_mut(sender).contact.last_process.files = version,
        _ if !is_same_version => {}
        SyncMessage::Proposing => {
            machine.storing.waits.note_round(now.ms);
            machine.consensus.note_proposing(&machine.state, now, header.sender);
        }
        SyncMessage::AskConfirmation(asked_ms) => machine.apply(|scope| in_sync::confirm(scope, link, asked_ms)),
        SyncMessage::Confirmation(asked_ms) => {
            machine.in_sync.count_confirmation(&machine.state, header.sender, asked_ms.min(now.ms));
        }
        SyncMessage::Prepare(_) | SyncMessage::Accept(_) => {
            machine.apply(|scope| consensus::answer_proposer(scope, now, (link, sender), message));
        }
        SyncMessage::Promise(_) | SyncMessage::Accepted(_) | SyncMessage::Outbid(_) => {
            machine.apply(|scope| consensus::count_answer(scope, now, header.sender, message));
        }
    }
}
