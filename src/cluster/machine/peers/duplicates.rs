//! Tells a member that has restarted from a second process with its id, which has started from a copy of its volume.
//!
//! Each packet has a random mark of its process. While a link to one process of a member is open, the packets of another
//! process wait, and a new link asks at the member's address which one runs there:
//!
//! ```text
//! the known process answers                      the newcomer is told that it is a duplicate, and its packets are dropped
//! another one answers, or the old links close    the member has restarted, and the packets are read
//! the address takes no connection                the same, after three ticks and two round trips
//! it takes one, and is silent                    the same, when the member counts as failing: it may only stand still
//! ```
//!
//! A duplicate leaves the bus and serves nothing, until the other process has gone (`vacancies`) or it gets a new id. It also
//! gives up the original's key, so the members admit it only as they would a new node. The younger
//! of two processes believes one member, and the older one only a majority. So a member that reaches only the copy cannot stop
//! the original.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU16;

use super::stand_in::{self, OwnData, StandIn};
use super::vacancies::{self, Vacancies};
use super::{Peers, host_names, links};
use crate::base::hex::HexId;
use crate::cluster::clones::{FormerDuplicate, KnownClones};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{LinkId, Now};
use crate::cluster::message::{Body, Header, Message};
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::standing::ProcessMark;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;

/// Beside its round trips, a machine has so many ticks to accept a connection. Ticks do not pass while this node stands still.
const CONNECT_TICKS: u64 = 3;
/// So many packets of one member wait. More are lost, as on a broken link.
const WAITING_PACKETS_MAX: usize = 64;

/// This process, and the members that may have two.
#[derive(Clone)]
pub(super) struct Duplicates {
    own_mark: ProcessMark,
    started_ms: u64,
    probes: BTreeMap<HexId, Probe>,
    /// Packets whose wait is over.
    released: VecDeque<(LinkId, Message)>,
    /// The members that know a younger process as this node.
    refusers: BTreeSet<HexId>,
    pub vacancies: Vacancies,
    pub stand_in: Option<StandIn>,
    pub data: OwnData,
}

/// The question whether the known process of a member still runs.
#[derive(Clone)]
struct Probe {
    known: ProcessMark,
    /// The newcomer's clones. If the known process is one of them, the newcomer is the original.
    clones: KnownClones,
    link: LinkId,
    /// The tick by which that link must be up.
    last_tick: u64,
    waiting: Vec<(LinkId, Message)>,
}

impl Duplicates {
    pub fn new(now: Now, random: u64) -> Duplicates {
        Duplicates {
            own_mark: NonZeroU16::new(random as u16).unwrap_or(NonZeroU16::MIN),
            started_ms: now.ms,
            probes: BTreeMap::new(),
            released: VecDeque::new(),
            refusers: BTreeSet::new(),
            vacancies: Vacancies::default(),
            stand_in: None,
            data: OwnData::default(),
        }
    }

    pub fn own_mark(&self) -> ProcessMark {
        self.own_mark
    }

    fn uptime_ms(&self, now: Now) -> u64 {
        now.ms.saturating_sub(self.started_ms)
    }
}

impl Peers {
    /// The process that has spoken for a member on a link that is still open, and the time that it took to open that link.
    fn known_process(&self, node: &ClusterNode) -> Option<(ProcessMark, u64)> {
        let mut links = [node.contact.link, node.contact.inbound].into_iter().filter_map(|id| self.link(id?));
        links.find_map(|link| Some((link.process?, link.connect_ms)))
    }
}

/// Returns a packet if it may be read now.
pub fn screen_packet(scope: &mut Scope<'_, Peers>, now: Now, link: LinkId, message: Message) -> Option<Message> {
    if scope.state.outlook.is_duplicate {
        if !vacancies::handle_answer(scope, link, &message.header, &message.body) {
            links::close(scope, link);
        }
        return None;
    }
    if host_names::handle_answer(scope, now, link, &message) || handle_own_message(scope, now, link, &message) {
        return None;
    }
    let Some(known_link) = scope.own.links.get_mut(&link) else { return Some(message) };
    let mark = mark_of(&message.header);
    // Another node may answer at a member's address, and must not pass for a process of that member.
    if known_link.node.is_none_or(|node| scope.state.node(node).id == message.header.sender) {
        known_link.process = mark;
    }
    let Some(sender) = scope.state.find(&message.header.sender) else { return Some(message) };
    let node = scope.state.node(sender);
    match scope.own.known_process(node).filter(|(known, _)| Some(*known) != mark && node.has_address()) {
        Some(known) => hold(scope, now, sender, known, (link, message)),
        None => {
            // The newcomer has answered at the member's address. Its earlier packets come first.
            let outdated = scope.own.duplicates.probes.get_mut(&node.id).filter(|probe| Some(probe.known) != mark);
            match outdated {
                Some(probe) => probe.waiting.push((link, message)),
                None => return Some(message),
            }
        }
    }
    None
}

/// Ends the probes whose known process is gone. Returns the next packet that has waited, and must be handled now.
pub fn next_released_packet(scope: &mut Scope<'_, Peers>, now: Now) -> Option<(LinkId, Message)> {
    let may_run = |id: &HexId, probe: &Probe| {
        let Some(node) = scope.state.find(id).map(|index| scope.state.node(index)) else { return false };
        let is_linked = scope.own.known_process(node).is_some_and(|(known, _)| known == probe.known);
        let is_failing =
            node.is_unreachable() && now.ms.saturating_sub(node.contact.data_ms) > scope.state.timeout_ms();
        let is_connected = scope.own.link(probe.link).is_some_and(|link| link.is_up);
        is_linked && node.has_address() && !is_failing && (is_connected || scope.own.ticks < probe.last_tick)
    };
    let probes = scope.own.duplicates.probes.iter();
    let gone: Vec<HexId> = probes.filter(|(id, probe)| !may_run(id, probe)).map(|(id, _)| *id).collect();
    gone.into_iter().for_each(|id| admit_newcomer(scope, id));
    scope.own.duplicates.released.pop_front()
}

/// Whether this node may connect to its primary. Under a shard map its acknowledgements count for the member with its id,
/// so the primary must first have accepted this process. In a group, the stored address may be that of another group's primary.
pub fn may_replicate(state: &ClusterState) -> bool {
    let has_answered = |primary| state.node(primary).contact.answered_ms > 0;
    let needs_answer = state.map().is_on() || state.is_in_group();
    !state.outlook.is_duplicate && (!needs_answer || state.myself().primary().is_none_or(has_answered))
}

/// This node has got an id that no other process has.
pub fn note_new_id(scope: &mut Scope<'_, Peers>, now: Now) {
    vacancies::forget_clones(scope);
    end(scope, now);
}

/// This process is no duplicate and no stand-in from now on.
pub(super) fn end(scope: &mut Scope<'_, Peers>, now: Now) {
    let own = &mut scope.own.duplicates;
    own.refusers.clear();
    (own.stand_in, scope.state.outlook.is_giving_way) = (None, false);
    if std::mem::take(&mut scope.state.outlook.is_duplicate) {
        // A duplicate has no ticks, which is no standstill. Beside a third process it counts as new.
        (own.started_ms, scope.own.ticked_ms) = (now.ms, now.ms);
    }
}

/// A member has answered a ping, so it takes this process for the node.
pub(super) fn note_acceptance(scope: &mut Scope<'_, Peers>, member: NodeIndex) {
    scope.own.duplicates.refusers.remove(&scope.state.node(member).id);
}

/// Keeps a packet of a newcomer, and begins a probe unless one is under way.
fn hold(
    scope: &mut Scope<'_, Peers>,
    now: Now,
    member: NodeIndex,
    (known, connect_ms): (ProcessMark, u64),
    packet: (LinkId, Message),
) {
    let id = scope.state.node(member).id;
    match scope.own.duplicates.probes.get_mut(&id) {
        Some(probe) if probe.waiting.len() < WAITING_PACKETS_MAX => probe.waiting.push(packet),
        Some(_) => {}
        None => {
            let link = links::connect_aside(scope, now, member);
            let last_tick = scope.own.ticks + CONNECT_TICKS + 2 * connect_ms * links::TICKS_PER_SECOND / 1000;
            let clones = match &packet.1.body {
                Body::Ping(gossip) | Body::Pong(gossip) if scope.state.node(member).is_slotcore() => {
                    gossip.extensions.clones.clone()
                }
                _ => KnownClones::default(),
            };
            let probe = Probe { known, clones, link, last_tick, waiting: vec![packet] };
            scope.own.duplicates.probes.insert(id, probe);
            // A process that takes no new connection may still answer on these. A machine that has rebooted resets them.
            links_of(scope, member, known).into_iter().for_each(|old| ask(scope, old, link));
        }
    }
}

/// The link of a probe is open, or that of a duplicate's inquiry.
pub(super) fn link_up(scope: &mut Scope<'_, Peers>, link: LinkId) {
    if scope.state.outlook.is_duplicate { vacancies::ask(scope, link) } else { ask(scope, link, link) }
}

/// Sends the question of a probe. The answer repeats the number of the probe's link, which proves that it is no older.
fn ask(scope: &mut Scope<'_, Peers>, link: LinkId, probe: LinkId) {
    let question = match scope.own.duplicates.probes.values().find(|one| one.link == probe && !one.clones.is_empty()) {
        Some(Probe { clones, .. }) => SyncMessage::GiveWay { probe: probe.0, clones: clones.clone() },
        None => SyncMessage::AskUptime { probe: probe.0 },
    };
    scope.send(link, Body::Sync(Box::new(question)));
}

/// Answers the question of a probe.
pub(super) fn tell_uptime(scope: &mut Scope<'_, Peers>, now: Now, link: LinkId, probe: u64) {
    let uptime_ms = scope.own.duplicates.uptime_ms(now);
    scope.send(link, Body::Sync(Box::new(SyncMessage::Uptime { probe, uptime_ms })));
}

/// Handles the messages of this file, which say nothing else about their sender. Returns false for all others.
fn handle_own_message(
    scope: &mut Scope<'_, Peers>,
    now: Now,
    link: LinkId,
    Message { header, body }: &Message,
) -> bool {
    let Body::Sync(message) = body else { return false };
    match **message {
        SyncMessage::AskUptime { probe } => tell_uptime(scope, now, link, probe),
        SyncMessage::GiveWay { probe, ref clones } => {
            let is_clone = scope.state.clones.former_duplicate.is_some_and(|former| clones.contains(former.mark));
            match is_clone && scope.state.find(&header.sender).is_some() {
                true => stand_in::handle_give_way(scope, now, link, probe),
                false => tell_uptime(scope, now, link, probe),
            }
        }
        SyncMessage::AskVacancy(node) => vacancies::answer(scope, now, link, header, node),
        SyncMessage::Uptime { probe, uptime_ms } => handle_answer(scope, LinkId(probe), header, uptime_ms),
        SyncMessage::Duplicate { uptime_ms, ref address } => handle_refusal(scope, now, header, uptime_ms, address),
        _ => return false,
    }
    true
}

fn handle_answer(scope: &mut Scope<'_, Peers>, link: LinkId, header: &Header, uptime_ms: u64) {
    let probes = &mut scope.own.duplicates.probes;
    let Some((&id, probe)) = probes.iter().find(|(_, probe)| probe.link == link) else { return };
    if header.sender != id || mark_of(header) != Some(probe.known) {
        return admit_newcomer(scope, id);
    }
    let mut waiting = probes.remove(&id).map(|probe| probe.waiting).unwrap_or_default();
    // Only the process that has caused the question is known to have run before the answer.
    let first = waiting.first().and_then(|(_, message)| mark_of(&message.header));
    let refused = waiting.extract_if(.., |(_, message)| mark_of(&message.header) == first);
    let newcomers: BTreeSet<LinkId> = refused.map(|(link, _)| link).collect();
    scope.own.duplicates.released.extend(waiting);
    links::close(scope, link);
    if let Some(member) = scope.state.find(&id) {
        newcomers.into_iter().for_each(|link| refuse(scope, link, member, uptime_ms));
        vacancies::report_clone(scope, member, first);
    }
}

fn admit_newcomer(scope: &mut Scope<'_, Peers>, id: HexId) {
    let Some(probe) = scope.own.duplicates.probes.remove(&id) else { return };
    let old = scope.state.find(&id).map(|member| links_of(scope, member, probe.known)).unwrap_or_default();
    old.into_iter().chain([probe.link]).for_each(|link| links::close(scope, link));
    scope.own.duplicates.released.extend(probe.waiting);
}

/// Tells the process at the other end of a link that `member` is another one, which has run for `uptime_ms`.
fn refuse(scope: &mut Scope<'_, Peers>, link: LinkId, member: NodeIndex, uptime_ms: u64) {
    let Some(ip) = scope.own.link(link).map(|link| &link.ends.peer_ip) else { return };
    let node = scope.state.node(member);
    let address = format!("{}:{}", node.address.ip, node.address.port_for_client(false));
    tracing::warn!("Ignoring a process at {ip} that has the id of node {}, which runs at {address}", node.id);
    scope.send(link, Body::Sync(Box::new(SyncMessage::Duplicate { uptime_ms, address })));
}

fn handle_refusal(scope: &mut Scope<'_, Peers>, now: Now, header: &Header, uptime_ms: u64, address: &str) {
    if scope.state.find(&header.sender).is_none() {
        return;
    }
    let own = &mut scope.own.duplicates;
    own.refusers.insert(header.sender);
    let voters = || scope.state.nodes().iter().skip(1).filter(|node| scope.state.is_voter(node));
    let is_outvoted = 2 * voters().filter(|node| own.refusers.contains(&node.id)).count() > voters().count();
    if own.uptime_ms(now) < uptime_ms || is_outvoted {
        leave(scope, &format!("at {}", address.escape_debug()));
    }
}

/// Makes this process a duplicate. `place` says where the other one runs, for the log.
pub(super) fn leave(scope: &mut Scope<'_, Peers>, place: &str) {
    tracing::error!(
        "Another process runs as node {} {place}, so one has a copy of the other's folder. This one serves nothing until \
         the other has gone. To add it as a new node, stop it and start it with an empty folder.",
        scope.state.myself().id,
    );
    vacancies::forget_clones(scope);
    let own = &mut scope.own.duplicates;
    own.stand_in = None;
    scope.state.clones.former_duplicate = Some(FormerDuplicate { mark: own.own_mark, has_served: false });
    scope.state.node_key = None;
    (scope.state.outlook.is_duplicate, scope.state.outlook.is_giving_way) = (true, false);
    scope.own.duplicates.probes.clear();
    links::close_all_links(scope);
    for index in scope.state.indexes().skip(1) {
        if !scope.state.node(index).is_unreachable() {
            scope.state.node_mut(index).add_flags(NodeFlags::PFAIL);
        }
    }
    scope.outbox.changed();
}

/// The links on which this process of a member has spoken.
fn links_of(scope: &Scope<'_, Peers>, member: NodeIndex, process: ProcessMark) -> Vec<LinkId> {
    let contact = &scope.state.node(member).contact;
    let is_its = |id: &LinkId| scope.own.link(*id).is_some_and(|link| link.process == Some(process));
    contact.link.into_iter().chain(contact.inbound).filter(is_its).collect()
}

fn mark_of(header: &Header) -> Option<ProcessMark> {
    header.kin?.process
}
