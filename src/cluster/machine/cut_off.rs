//! The part `cut_off`: a primary that may be about to be replaced holds writes, long before the node timeout.
//!
//! ```text
//! a replica that could be elected is overdue -> ping the voters -> a majority stays silent -> hold writes
//! that replica or the voters answer          -> the writes run
//! the node timeout ends                      -> the cluster is down, and the writes get its error
//! ```
//!
//! A voter that runs a slow script reads no ping. It sends a receipt when bytes have arrived, which counts as its answer here
//! and nowhere else.
//!
//! It sends nothing while all such replicas acknowledge. It only decides: the guard `cut_off` holds the writes on each core.

use std::collections::{BTreeMap, VecDeque};

use super::outbox::Effect;
use super::scope::Scope;
use super::{LinkId, Now};
use crate::base::hex::HexId;
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::state::{ClusterState, Health};
use crate::cluster::sync::message::SyncMessage;

/// An acknowledgement, or a voter's answer, counts for so long. Replicas acknowledge each second, or one tick later.
const FRESH_MS: u64 = 1_150;
/// The voters have so long to answer. With [`FRESH_MS`] and one tick, that is less than two seconds.
const PATIENCE_MS: u64 = 600;
/// A late tick counts as no longer than this, so one more must follow. The answers may be here, unread, if this process was paused.
const TICK_MAX_MS: u64 = 500;
/// After a slow command of this node, its replicas run the same command. In a group they are the voters too, and only a
/// script can stop for receipts. So after a gap of this length between two checks, no hold begins for so many times the gap.
const SLOW_COMMAND_MS: u64 = 800;
const SLOW_COMMAND_FACTOR: u64 = 3;
/// While writes wait, the links to silent voters are opened again so often. TCP doubles its pauses, so an old link would stay
/// silent after the cut for about as long as the cut has lasted.
const REDIAL_MS: u64 = 2_000;
/// Writes wait for at most so many node timeouts. If the cluster is still up then, the voters reach this node over their own
/// links, and only its pings fail.
const HOLD_TIMEOUTS_MAX: u64 = 3;

/// The last acknowledgement on the link of a replica.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement<'a> {
    /// The replica's id. Redis does not tell it.
    pub node: Option<HexId>,
    /// Where the replica says that it serves clients.
    pub host: &'a str,
    pub port: u16,
    pub offset: u64,
    /// When it has come, in monotonic milliseconds.
    pub at_ms: u64,
}

impl Acknowledgement<'_> {
    fn is_from(&self, node: &ClusterNode) -> bool {
        let address = &node.address;
        let has_address = || self.host == address.ip && [address.port, address.tls_port].contains(&self.port);
        self.node.map_or_else(has_address, |id| id == node.id)
    }
}

/// What a primary remembers from one check to the next. Moments are monotonic milliseconds.
#[derive(Clone, Default)]
pub(super) struct CutOff {
    replicas: BTreeMap<HexId, Progress>,
    /// The moments of the last checks, each with the end of the replication stream. Only the first is older than [`FRESH_MS`].
    stream_ends: VecDeque<(u64, u64)>,
    /// For how many milliseconds this process has waited for the voters. `None` if it does not wait.
    waited_ms: Option<u64>,
    /// Until when the others may be busy with a slow command of this node.
    busy_until_ms: u64,
    /// When the hold has begun, or the voters were last dialled in it.
    dialled_ms: u64,
}

/// How far a replica is. This outlasts its link.
#[derive(Clone, Copy)]
struct Progress {
    /// `None` before its first acknowledgement.
    offset: Option<u64>,
    /// When it last acknowledged, or else became a replica of this primary.
    heard_ms: u64,
}

impl CutOff {
    fn note_progress(&mut self, state: &ClusterState, now: Now, end: u64, acknowledgements: &[Acknowledgement<'_>]) {
        let progress_of = |node: &ClusterNode| {
            let last = acknowledgements.iter().filter(|one| one.is_from(node)).max_by_key(|one| one.at_ms);
            let told = last.map(|last| Progress { offset: Some(last.offset), heard_ms: last.at_ms });
            told.or(self.replicas.get(&node.id).copied()).unwrap_or(Progress { offset: None, heard_ms: now.ms })
        };
        self.replicas = replicas(state).map(|node| (node.id, progress_of(node))).collect();
        self.stream_ends.push_back((now.ms, end));
        while self.stream_ends.get(1).is_some_and(|(at_ms, _)| !is_fresh(*at_ms, now)) {
            self.stream_ends.pop_front();
        }
    }

    /// Whether a replica that could be elected is silent, or lacks old writes. One that no longer hears this node may go on
    /// acknowledging what it has.
    fn misses_successor(&self, state: &ClusterState, now: Now) -> bool {
        let due_offset = self.stream_ends.front().filter(|(at_ms, _)| !is_fresh(*at_ms, now)).map(|(_, end)| *end);
        replicas(state).any(|node| {
            let progress = self.replicas[&node.id];
            let is_overdue = !is_fresh(progress.heard_ms, now) || progress.offset < due_offset;
            is_overdue && could_be_elected(state, now, node, progress)
        })
    }
}

/// Periodic work: decides whether this node holds writes. `acknowledgements` has one entry for each link that gets the stream.
pub(super) fn check(scope: &mut Scope<'_, CutOff>, now: Now, acknowledgements: &[Acknowledgement<'_>]) {
    match scope.others.data.own_place(scope.state).filter(|_| may_lose_writes(scope.state)) {
        Some(place) => {
            let last_ms = scope.own.stream_ends.back().map_or(now.ms, |(at_ms, _)| *at_ms);
            let gap_ms = now.ms.saturating_sub(last_ms);
            if gap_ms >= SLOW_COMMAND_MS {
                scope.own.busy_until_ms = scope.own.busy_until_ms.max(now.ms + SLOW_COMMAND_FACTOR * gap_ms);
            }
            scope.own.note_progress(scope.state, now, place.offset, acknowledgements);
            let may_hold = scope.state.outlook.is_cut_off || now.ms >= scope.own.busy_until_ms;
            let waits = may_hold && scope.own.misses_successor(scope.state, now) && ask_voters(scope, now);
            let passed_ms = gap_ms.min(TICK_MAX_MS);
            scope.own.waited_ms = waits.then(|| scope.own.waited_ms.map_or(0, |waited_ms| waited_ms + passed_ms));
        }
        None => *scope.own = CutOff::default(),
    }
    let hold_ms = PATIENCE_MS..scope.state.timeout_ms().saturating_mul(HOLD_TIMEOUTS_MAX);
    let holds_writes = scope.own.waited_ms.is_some_and(|waited_ms| hold_ms.contains(&waited_ms));
    if std::mem::replace(&mut scope.state.outlook.is_cut_off, holds_writes) == holds_writes {
        return;
    }
    scope.outbox.is_unpublished = true;
    match holds_writes {
        true => tracing::warn!("This master hears neither from a replica nor from a majority. Writes wait."),
        false => tracing::info!("Writes no longer wait for a replica or a majority."),
    }
}

/// Tells each primary whose link has new input that this busy voter hears it. The packets stay unread, so a pong would be
/// wrong: it says that all earlier packets were handled. For the same reason the receipt tells nothing of this node.
pub(super) fn send_receipts(scope: &mut Scope<'_, CutOff>, has_new_input: &dyn Fn(LinkId) -> bool) {
    if !scope.state.votes() {
        return;
    }
    let may_ask = |node: &&ClusterNode| node.contact.is_kin && node.is_primary() && node.slots_count() > 0;
    let links = scope.state.nodes().iter().skip(1).filter(may_ask).filter_map(|node| node.contact.inbound);
    for link in links.filter(|link| has_new_input(*link)).collect::<Vec<_>>() {
        scope.send_anonymously(link, Body::Sync(Box::new(SyncMessage::Receipt)));
    }
}

/// A receipt has come over the link that this node has opened to `voter`.
pub(super) fn note_receipt(state: &mut ClusterState, now: Now, voter: NodeIndex) {
    state.node_mut(voter).contact.replied_ms = Some(now.ms);
}

/// Whether this node acknowledges writes that a successor may lack. With an in-sync set, it acknowledges none.
fn may_lose_writes(state: &ClusterState) -> bool {
    let serves = state.myself().is_primary() && state.myself().slots_count() > 0 && state.health() == Health::Ok;
    state.settings.holds_writes_when_cut_off && serves && state.own_set().is_none()
}

fn is_fresh(at_ms: u64, now: Now) -> bool {
    now.ms.saturating_sub(at_ms) <= FRESH_MS
}

fn replicas(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    state.replicas_of(NodeIndex::MYSELF).map(|index| state.node(index))
}

/// Whether a replica would stand for election, as far as this node knows.
fn could_be_elected(state: &ClusterState, now: Now, node: &ClusterNode, progress: Progress) -> bool {
    let contact = &node.contact;
    // A replica does not announce that it has synchronised, so an acknowledgement outdates its last packet.
    let has_acknowledged_since = |at_ms: u64| progress.offset.is_some() && progress.heard_ms > at_ms;
    let stands_back =
        contact.lifecycle.is_leaving || contact.standing.stands_back && !has_acknowledged_since(contact.data_ms);
    // The flag stays until the replica answers on the bus, which may be later than its first acknowledgement.
    let has_failed = node.is_down_for_all() && !has_acknowledged_since(contact.failed_ms);
    // The link of another server may be there, with an address that this node does not recognise.
    let is_recognised = contact.is_kin || progress.offset.is_some();
    let is_outdated = state.settings.validity().is_exceeded_by(now.ms.saturating_sub(progress.heard_ms));
    !(node.flags().has(NodeFlags::NO_FAILOVER) || stands_back || has_failed || is_recognised && is_outdated)
}

/// Pings the voters that have not answered lately, if they are enough to elect a replica. Returns whether they are.
fn ask_voters(scope: &mut Scope<'_, CutOff>, now: Now) -> bool {
    let state = &*scope.state;
    // Only an answer shows that a voter hears this node.
    let has_answered = |node: &ClusterNode| node.contact.replied_ms.is_some_and(|at_ms| is_fresh(at_ms, now));
    let is_silent_voter = |index: &NodeIndex| state.is_voter(state.node(*index)) && !has_answered(state.node(*index));
    let silent: Vec<NodeIndex> = state.indexes().skip(1).filter(is_silent_voter).collect();
    if silent.len() < state.quorum() {
        return false;
    }
    let is_holding = state.outlook.is_cut_off;
    let redials = is_holding && now.ms >= scope.own.dialled_ms + REDIAL_MS;
    if redials || !is_holding {
        scope.own.dialled_ms = now.ms;
    }
    for index in silent {
        let contact = &scope.state.node(index).contact;
        // After a receipt, the ping still waits for its pong. Only another ping brings another receipt.
        let is_asked = contact.ping_sent_ms.is_some() && contact.replied_ms < Some(contact.pinged_ms);
        if redials {
            scope.outbox.effects.push(Effect::Redial(now, scope.state.node(index).id));
        } else if !is_asked {
            scope.ping(now, index);
        }
    }
    true
}
