//! What waits for nodes.conf while the machine goes on.
//!
//! | Kind | Examples | Until it is on the disk |
//! |---|---|---|
//! | A *pledge* | A vote, a promise, a new member | It holds here. The packets that tell of it wait |
//! | An [`Intention`] | A won election, a chosen map, a new epoch | It has not happened |
//! | An order | `CLUSTER ADDSLOTS`, the claim of a migration | The same. Whoever has given it waits, and gives it again |
//!
//! `drafts` turns intentions and orders into texts for nodes.conf.

use std::mem::discriminant;

use bytes::Bytes;

use super::LinkId;
use super::outbox::Outbox;
use super::waits::DiskWaits;
use crate::base::hex::HexId;
use crate::cluster::message::{Body, Header};
use crate::cluster::node::{ClusterNode, Epoch, NodeIndex};
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::ShardMap;
use crate::cluster::sync::message::SyncMessage;

/// So many packets wait for the disk in each direction, beside one for each node. More are lost, as on a broken link.
const WAITING_PACKETS_MAX: usize = 256;

/// A change that happens only when nodes.conf has its result.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Intention {
    Win,
    /// `from` is `None` if this node has seen the map chosen, and must tell the others.
    LearnMap {
        map: ShardMap,
        from: Option<HexId>,
    },
    ReapplyMap,
    FollowPrimaryOfGroup,
    /// Another primary has this node's config epoch `old` too.
    LeaveEpoch {
        old: Epoch,
        new: Epoch,
    },
    ReclaimUncertain,
    /// A manual failover has timed out, and its replica may have won unheard.
    OutbidReplica,
    /// Another node claims slots with this epoch, and they must stay here.
    Outbid(Epoch),
    TakeAbandoned,
}

/// Everything that waits. Pledges are numbered from 1.
#[derive(Clone, Default)]
pub(super) struct Storing {
    /// Whether nodes.conf is written before the actions of this step are carried out.
    must_save: bool,
    last_pledge: u64,
    last_stored_pledge: u64,
    /// Each with the pledge that it waits for.
    held: Vec<(u64, LinkId, Bytes)>,
    new_members: Vec<(u64, HexId)>,
    /// One of each kind at most.
    intentions: Vec<Intention>,
    /// Requests of nodes that already have the map which is being stored.
    early: Vec<(LinkId, Header, SyncMessage)>,
    /// The sources of the slots whose claim is being stored.
    claimed_from: Vec<HexId>,
    /// The pings of their shards that have no answer yet, each with its sender.
    unanswered: Vec<(LinkId, HexId)>,
    /// Whether the last draft could not be stored.
    has_failed: bool,
    pub waits: DiskWaits,
}

impl Storing {
    /// Drops what waits. The protocol repeats it if it is still needed.
    pub(super) fn abandon(&mut self) {
        self.held.clear();
        self.intentions.clear();
        self.early.clear();
    }

    /// Drops the packets that wait for this pledge, and for no later one.
    pub(super) fn drop_packets_of(&mut self, pledge: u64) {
        self.held.retain(|(awaited, ..)| *awaited != pledge);
    }

    /// Whether anything waits for a draft to be stored.
    #[inline]
    pub(super) fn awaits_disk(&self) -> bool {
        self.has_unstored_pledge() || !self.intentions.is_empty()
    }

    /// Whether a pledge is not on the disk yet.
    #[inline]
    pub(super) fn has_unstored_pledge(&self) -> bool {
        self.last_stored_pledge < self.last_pledge
    }

    pub(super) fn is_unstored_member(&self, state: &ClusterState, index: NodeIndex) -> bool {
        self.new_members.iter().any(|(_, id)| *id == state.node(index).id)
    }

    /// Returns true if the change may happen now, because it is stored or this step is. Otherwise keeps it for a draft.
    pub(super) fn may_carry_out(&mut self, intention: Intention) -> bool {
        if self.must_save() {
            return true;
        }
        let intentions = &mut self.intentions;
        if let Intention::LearnMap { map: new, .. } = &intention {
            intentions.retain(|old| !matches!(old, Intention::LearnMap { map, .. } if map.version < new.version));
        }
        if intentions.iter().all(|old| discriminant(old) != discriminant(&intention)) {
            intentions.push(intention);
        }
        false
    }

    pub(super) fn intends(&self, intention: &Intention) -> bool {
        self.intentions.contains(intention)
    }

    pub(super) fn is_learning_map(&self) -> bool {
        self.intentions.iter().any(|intention| matches!(intention, Intention::LearnMap { .. }))
    }

    /// Notes after a step whether anything waits for a disk that works.
    pub(super) fn watch(&mut self, now_ms: u64) {
        self.waits.watch(now_ms, self.awaits_disk() && !self.has_failed);
    }

    /// The links whose answers wait for this node's disk.
    pub(super) fn waiting_links(&self) -> Vec<LinkId> {
        self.held.iter().map(|(_, link, _)| *link).chain(self.early.iter().map(|(link, ..)| *link)).collect()
    }

    /// Whether a packet's sender has the map that is being stored here.
    pub(super) fn is_early(&self, header: &Header) -> bool {
        let version = header.kin.map(|kin| kin.map_version);
        let is_meant = |one: &Intention| matches!(one, Intention::LearnMap { map, .. } if Some(map.version) == version);
        self.intentions.iter().any(is_meant)
    }

    /// Keeps such a request until this node has that map too.
    pub(super) fn keep_early(&mut self, state: &ClusterState, link: LinkId, header: &Header, message: SyncMessage) {
        if has_room_beside(state, self.early.len()) {
            self.early.push((link, header.clone(), message));
        }
    }

    /// Whether the last draft could not be stored.
    pub(super) fn has_draft_failed(&self) -> bool {
        self.has_failed
    }

    /// Whether nodes.conf must be written before the actions of this step are carried out. The caller must then call
    /// `saved` or `not_saved`.
    pub(super) fn must_save(&self) -> bool {
        self.must_save
    }

    pub(super) fn set_must_save(&mut self, must_save: bool) {
        self.must_save = must_save;
    }

    pub(super) fn set_draft_failed(&mut self, has_failed: bool) {
        self.has_failed = has_failed;
    }

    pub(super) fn intentions(&self) -> &[Intention] {
        &self.intentions
    }

    /// Removes these intentions, which are about to be carried out.
    pub(super) fn remove_intentions(&mut self, done: &[Intention]) {
        self.intentions.retain(|intention| !done.contains(intention));
    }

    /// Returns the requests that have waited for a map.
    pub(super) fn take_early(&mut self) -> Vec<(LinkId, Header, SyncMessage)> {
        std::mem::take(&mut self.early)
    }

    // ---- claims ------------------------------------------------------------------------------------------------------

    /// Says from which nodes slots are being claimed. Their shards get no pong meanwhile: they would take it for proof
    /// that the slots stay, and accept writes that a restart of this node would lose. Returns the pings that have waited,
    /// each with its sender.
    pub(super) fn note_pending_claims(&mut self, sources: Vec<HexId>) -> Vec<(LinkId, HexId)> {
        self.claimed_from = sources;
        std::mem::take(&mut self.unanswered)
    }

    /// Whether a member may get its pong now. Otherwise keeps its ping.
    pub(super) fn may_answer(&mut self, state: &ClusterState, link: LinkId, sender: NodeIndex) -> bool {
        let mut sources = self.claimed_from.iter().filter_map(|id| state.find(id));
        let must_wait = sources.any(|source| source == sender || state.is_one_shard(source, sender));
        if must_wait && has_room_beside(state, self.unanswered.len()) {
            self.unanswered.push((link, state.node(sender).id));
        }
        !must_wait
    }

    // ---- pledges -----------------------------------------------------------------------------------------------------

    /// The number of the last pledge, or 0.
    pub(super) fn last_pledge(&self) -> u64 {
        self.last_pledge
    }

    pub(super) fn is_stored(&self, pledge: u64) -> bool {
        pledge <= self.last_stored_pledge
    }

    /// Has the state synced at once. Must be called before a pledge is made.
    pub(super) fn pledge(&mut self, outbox: &mut Outbox) {
        self.last_pledge += 1;
        outbox.is_unsaved = true;
    }

    /// Pledges to remember a member. It gets no ping until then, because that would show it that it is known here.
    pub(super) fn pledge_member(&mut self, outbox: &mut Outbox, id: HexId) {
        self.pledge(outbox);
        self.new_members.push((self.last_pledge, id));
    }

    /// Returns each new member once, when nodes.conf has it.
    pub(super) fn next_stored_member(&mut self) -> Option<HexId> {
        let is_stored = self.new_members.first().is_some_and(|(pledge, _)| *pledge <= self.last_stored_pledge);
        is_stored.then(|| self.new_members.remove(0).1)
    }

    /// Returns a packet with this body if it may leave now. Keeps it if it may tell of the pledge `last`, and that is not stored.
    pub(super) fn pass(
        &mut self,
        state: &ClusterState,
        link: LinkId,
        body: &Body,
        packet: Bytes,
        last: u64,
    ) -> Option<Bytes> {
        use SyncMessage::{Accept, Accepted, Prepare, Promise};
        let tells_pledge = match body {
            Body::Sync(message) => matches!(**message, Prepare(_) | Promise(_) | Accept(_) | Accepted(_)),
            // Its epoch is stored while the voters store their votes, unless this node must first show that its disk works.
            Body::VoteRequest => self.has_failed || !self.is_stored(last) && would_votes_block_sibling(state),
            _ => matches!(body, Body::Vote),
        };
        if !tells_pledge || self.is_stored(last) {
            return Some(packet);
        }
        if has_room_beside(state, self.held.len()) {
            self.held.push((last, link, packet));
        }
        None
    }

    /// The pledges up to `last` are stored. Returns the packets that have waited for them.
    pub(super) fn release(&mut self, last: u64) -> impl Iterator<Item = (LinkId, Bytes)> {
        self.last_stored_pledge = last;
        self.held.extract_if(.., move |(pledge, ..)| *pledge <= last).map(|(_, link, packet)| (link, packet))
    }
}

/// Whether votes that this replica cannot use would keep a sibling from being elected. Other servers neither
/// take a vote back nor stand by.
fn would_votes_block_sibling(state: &ClusterState) -> bool {
    let is_sibling = |node: &ClusterNode| node.is_replica() && node.primary() == state.myself().primary();
    let others = || state.nodes().iter().skip(1).filter(|node| !node.is_unreachable());
    others().any(is_sibling) && others().any(|node| !node.is_slotcore() && (state.is_voter(node) || is_sibling(node)))
}

fn has_room_beside(state: &ClusterState, packets_count: usize) -> bool {
    packets_count < WAITING_PACKETS_MAX + state.nodes().len()
}
