//! What waits for nodes.conf while the machine goes on.
//!
//! | Kind | Examples | Until it is on the disk |
//! |---|---|---|
//! | A *pledge* | A vote, the epoch of an election, a promise, a new member | It holds here. The packets that tell of it wait |
//! | An [`Intention`] | A won election, a chosen map, a new epoch | It has not happened |
//! | An order ([`Rehearsal`]) | `CLUSTER ADDSLOTS`, the claim of a migration | The same. Whoever has given it waits, and gives it again |
//!
//! A [`Draft`] is the state with all intentions carried out, on a clone. When the draft is stored, the machine carries
//! them out itself, if that still gives this node the same role, slots, epoch and map. Otherwise it makes a new draft.
//! So a crash in between is like one right after the change, before any packet has told of it.

use std::mem::discriminant;

use bytes::Bytes;
use tracing::subscriber::{NoSubscriber, with_default};

use super::{Action, LinkId, Machine, Now};
use crate::base::hex::HexId;
use crate::base::member::Member;
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::message::{Body, Header};
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::nodes_conf;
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
    pub has_failed: bool,
}

impl Storing {
    /// Drops what waits. The protocol repeats it if it is still needed.
    pub fn abandon(&mut self) {
        self.held.clear();
        self.intentions.clear();
        self.early.clear();
    }
}

/// What a text on its way to the disk covers.
pub struct Draft {
    last_pledge: u64,
    intentions: Vec<Intention>,
    /// For the intentions, so that they have the same result each time.
    seed: u64,
    position: Position,
}

/// What a node must never act on before it is stored.
#[derive(Clone, PartialEq)]
struct Position {
    member: Member,
    primary: Option<HexId>,
    config_epoch: Epoch,
    slots: Option<SlotSet>,
    map: ShardMap,
}

impl Position {
    fn of(state: &ClusterState) -> Position {
        let myself = state.myself();
        Position {
            member: Member { node: myself.id, copy: state.sync.copy },
            primary: myself.primary.map(|primary| state.node(primary).id),
            config_epoch: myself.config_epoch,
            slots: myself.slots().cloned(),
            map: state.map().clone(),
        }
    }
}

/// What an order would lead to.
pub struct Rehearsal {
    /// For nodes.conf.
    pub text: String,
    /// Whether the text must be on the disk, and not only in the file.
    pub must_sync: bool,
    /// Whether this node would have another role, epoch or map, or other slots.
    pub changes_position: bool,
    position: Position,
    open_slots: [Vec<(Slot, HexId)>; 2],
    last_pledge: u64,
}

impl Rehearsal {
    /// Whether the node may act on `other` once this text is stored.
    pub fn covers(&self, other: &Rehearsal) -> bool {
        self.position == other.position && self.open_slots == other.open_slots
    }

    /// What the text covers without the order.
    pub fn draft(&self) -> Draft {
        Draft { last_pledge: self.last_pledge, intentions: Vec::new(), seed: 0, position: self.position.clone() }
    }
}

impl Machine {
    // ---- for the owner of the file -----------------------------------------------------------------------------------

    /// Whether anything waits for a draft to be stored.
    #[inline]
    pub fn awaits_disk(&self) -> bool {
        self.has_unstored_pledge() || !self.storing.intentions.is_empty()
    }

    /// Whether a pledge is not on the disk yet.
    #[inline]
    pub fn has_unstored_pledge(&self) -> bool {
        self.storing.last_stored_pledge < self.storing.last_pledge
    }

    /// The next text of nodes.conf. If the machine awaits the disk, the text must be synced.
    pub fn draft(&mut self, now: Now) -> (String, Draft) {
        self.is_unsaved = false;
        let intentions = self.storing.intentions.clone();
        let seed = if intentions.is_empty() { 0 } else { self.random.next_u64() };
        let rehearsed = self.rehearse(now, &intentions, seed);
        let state = rehearsed.as_ref().unwrap_or(&self.state);
        let draft = Draft { last_pledge: self.storing.last_pledge, intentions, seed, position: Position::of(state) };
        (nodes_conf::format(state), draft)
    }

    /// The draft is on the disk. This must be the first event of a step.
    pub fn draft_stored(&mut self, now: Now, draft: &Draft) {
        self.release_pledges(draft.last_pledge);
        self.storing.has_failed = false;
        if self.must_save() {
            // A changed setting has this step write the present state.
            return;
        }
        let Some(state) = self.rehearse(now, &draft.intentions, draft.seed) else { return };
        self.is_unsaved = true;
        if Position::of(&state) != draft.position {
            return;
        }
        self.storing.intentions.retain(|intention| !draft.intentions.contains(intention));
        self.carry_out_all(now, &draft.intentions, draft.seed);
        self.handle_early_requests(now);
    }

    /// Carries out the intentions with an order, whose write would otherwise overtake their draft again and again.
    pub fn add_intentions_to_order(&mut self, now: Now) {
        let intentions = std::mem::take(&mut self.storing.intentions);
        if !intentions.is_empty() {
            intentions.into_iter().for_each(|intention| self.carry_out(now, intention));
            self.handle_early_requests(now);
        }
    }

    fn handle_early_requests(&mut self, now: Now) {
        for (link, header, message) in std::mem::take(&mut self.storing.early) {
            if let Some(sender) = self.state.find(&header.sender) {
                self.handle_sync_message(now, (link, sender), &header, message);
            }
        }
    }

    /// The draft is on the disk, but the present state is about to replace it. Its intentions need a new one.
    pub fn draft_overtaken(&mut self, draft: &Draft) {
        self.release_pledges(draft.last_pledge);
    }

    /// A draft could not be stored. Pledges still hold, and nobody hears of them until a later draft is stored.
    pub fn draft_failed(&mut self) {
        self.storing.has_failed = true;
        self.is_unsaved = true;
        self.storing.abandon();
        self.sync.proposer.give_up_round();
    }

    // ---- orders ------------------------------------------------------------------------------------------------------

    /// Within an order, these numbers follow from its seed.
    pub fn random(&mut self) -> &mut Random {
        &mut self.random
    }

    /// Carries out an order as a whole step. `saved`, `not_saved` or `noted` must follow.
    pub fn run_order<T>(&mut self, now: Now, seed: u64, order: impl FnOnce(&mut Machine, Now) -> T) -> T {
        let random = std::mem::replace(&mut self.random, Random::new(seed));
        self.begin_order();
        let outcome = order(self, now);
        self.settle(now);
        self.random = random;
        outcome
    }

    /// What [`Machine::run_order`] would lead to.
    pub fn rehearse_order<T>(&self, now: Now, seed: u64, order: impl FnOnce(&mut Machine, Now) -> T) -> Rehearsal {
        let mut clone = self.clone();
        with_default(NoSubscriber::new(), || clone.run_order(now, seed, order));
        let state = &clone.state;
        let position = Position::of(state);
        Rehearsal {
            text: nodes_conf::format(state),
            must_sync: clone.must_sync() || self.awaits_disk(),
            changes_position: position != Position::of(&self.state),
            position,
            open_slots: [&state.migrating_to, &state.importing_from]
                .map(|open| open.iter().map(|(slot, partner)| (*slot, state.node(*partner).id)).collect()),
            last_pledge: self.storing.last_pledge,
        }
    }

    /// Says from which nodes slots are being claimed. Their shards get no pong meanwhile: they would take it for proof
    /// that the slots stay, and accept writes that a restart of this node would lose.
    pub fn note_pending_claims(&mut self, sources: Vec<HexId>) {
        self.storing.claimed_from = sources;
        for (link, id) in std::mem::take(&mut self.storing.unanswered) {
            if let Some(sender) = self.state.find(&id).filter(|_| self.links.contains_key(&link)) {
                self.answer_ping(link, sender);
            }
        }
    }

    /// Sends a member its pong, as soon as that denies no claim.
    pub(super) fn answer_ping(&mut self, link: LinkId, sender: NodeIndex) {
        let mut sources = self.storing.claimed_from.iter().filter_map(|id| self.state.find(id));
        if !sources.any(|source| source == sender || self.is_one_shard(source, sender)) {
            let gossip = self.gossip_for(sender);
            self.send(link, Body::Pong(gossip));
        } else if self.has_room_beside(self.storing.unanswered.len()) {
            self.storing.unanswered.push((link, self.state.node(sender).id));
        }
    }

    // ---- pledges -----------------------------------------------------------------------------------------------------

    /// Has the state synced at once. Must be called before a pledge is made.
    pub fn pledge(&mut self) {
        self.storing.last_pledge += 1;
        self.is_unsaved = true;
    }

    /// Pledges to remember a member. It gets no ping until then, because that would show it that it is known here.
    pub(super) fn pledge_member(&mut self, id: HexId) {
        self.pledge();
        self.storing.new_members.push((self.storing.last_pledge, id));
    }

    pub(super) fn is_unstored_member(&self, index: NodeIndex) -> bool {
        self.storing.new_members.iter().any(|(_, id)| *id == self.state.node(index).id)
    }

    pub(super) fn ping_stored_members(&mut self, now: Now) {
        while self.storing.new_members.first().is_some_and(|(pledge, _)| *pledge <= self.storing.last_stored_pledge) {
            let (_, id) = self.storing.new_members.remove(0);
            self.state.find(&id).into_iter().for_each(|index| self.ping(now, index));
        }
    }

    /// Sends a packet with this body, as soon as the pledges are stored that it may tell of.
    pub(super) fn send_packet(&mut self, link: LinkId, body: &Body, packet: Bytes) {
        use SyncMessage::{Accept, Accepted, Prepare, Promise};
        let tells_pledge = match body {
            Body::Sync(message) => matches!(**message, Prepare(_) | Promise(_) | Accept(_) | Accepted(_)),
            _ => matches!(body, Body::Vote | Body::VoteRequest),
        };
        if matches!(body, Body::Pong(_)) && self.would_deny_win(link) {
            return;
        }
        if !(tells_pledge && self.has_unstored_pledge()) {
            self.actions.push(Action::Send { link, packet });
        } else if self.has_room_beside(self.storing.held.len()) {
            self.storing.held.push((self.storing.last_pledge, link, packet));
        }
    }

    /// Whether this link leads to this node's primary while the disk may have a won election. After a manual failover's time,
    /// the primary would take a replica's pong for proof that it has not won, and accept writes that a restart of it would lose.
    fn would_deny_win(&self, link: LinkId) -> bool {
        let is_to_primary = |primary| self.links.get(&link).is_some_and(|link| link.node == Some(primary));
        self.intends(&Intention::Win) && self.state.myself().primary.is_some_and(is_to_primary)
    }

    pub(super) fn release_all_pledges(&mut self) {
        self.release_pledges(self.storing.last_pledge);
    }

    fn release_pledges(&mut self, last: u64) {
        self.storing.last_stored_pledge = last;
        for (_, link, packet) in self.storing.held.extract_if(.., |(pledge, ..)| *pledge <= last) {
            self.actions.extend(self.links.contains_key(&link).then_some(Action::Send { link, packet }));
        }
    }

    fn has_room_beside(&self, packets_count: usize) -> bool {
        packets_count < WAITING_PACKETS_MAX + self.state.nodes().len()
    }

    // ---- intentions --------------------------------------------------------------------------------------------------

    /// Returns true if the change may happen now, because it is stored or this step is. Otherwise keeps it for a draft.
    pub(super) fn may_carry_out(&mut self, intention: Intention) -> bool {
        if self.must_save() {
            return true;
        }
        let intentions = &mut self.storing.intentions;
        if let Intention::LearnMap { map: new, .. } = &intention {
            intentions.retain(|old| !matches!(old, Intention::LearnMap { map, .. } if map.version < new.version));
        }
        if intentions.iter().all(|old| discriminant(old) != discriminant(&intention)) {
            intentions.push(intention);
        }
        false
    }

    pub(super) fn intends(&self, intention: &Intention) -> bool {
        self.storing.intentions.contains(intention)
    }

    /// Whether a packet's sender has the map that is being stored here.
    pub(super) fn is_early(&self, header: &Header) -> bool {
        let version = header.kin.map(|kin| kin.map_version);
        let is_meant = |one: &Intention| matches!(one, Intention::LearnMap { map, .. } if Some(map.version) == version);
        self.storing.intentions.iter().any(is_meant)
    }

    /// Keeps such a request until this node has that map too.
    pub(super) fn keep_early(&mut self, link: LinkId, header: &Header, message: SyncMessage) {
        if self.has_room_beside(self.storing.early.len()) {
            self.storing.early.push((link, header.clone(), message));
        }
    }

    /// The state that these intentions would lead to. `None` if there are none.
    fn rehearse(&self, now: Now, intentions: &[Intention], seed: u64) -> Option<ClusterState> {
        let mut clone = (!intentions.is_empty()).then(|| self.clone())?;
        with_default(NoSubscriber::new(), || clone.carry_out_all(now, intentions, seed));
        Some(clone.state)
    }

    fn carry_out_all(&mut self, now: Now, intentions: &[Intention], seed: u64) {
        let random = std::mem::replace(&mut self.random, Random::new(seed));
        self.keep_copy();
        intentions.iter().for_each(|intention| self.carry_out(now, intention.clone()));
        self.copy = None;
        self.random = random;
    }

    /// Makes the change, if its reasons still hold.
    fn carry_out(&mut self, now: Now, intention: Intention) {
        match intention {
            Intention::Win => {
                self.tend_manual_failover(now);
                self.tend_election(now);
            }
            Intention::LearnMap { map, from: None } if self.is_next_map(&map) => self.announce_map(now, map),
            Intention::LearnMap { map, from: Some(sender) } if self.is_later_map(&map) => {
                self.learn_map(now, map);
                // What it has claimed meanwhile was ignored, as being of another version.
                self.state.find(&sender).into_iter().for_each(|sender| self.ping(now, sender));
            }
            Intention::LearnMap { .. } => {}
            Intention::ReapplyMap => self.reapply_map(now),
            Intention::FollowPrimaryOfGroup => self.follow_primary_of_group(now),
            Intention::LeaveEpoch { old, new } => {
                let myself = self.state.myself();
                if myself.is_primary() && myself.config_epoch == old && !self.state.may_be_replaced(now.ms) {
                    self.take_epoch(new);
                }
            }
            Intention::ReclaimUncertain => self.settle_uncertain(now),
            Intention::OutbidReplica => self.tend_manual_failover(now),
            Intention::Outbid(epoch) => {
                if self.state.myself().is_primary() && !self.state.may_be_replaced(now.ms) {
                    self.claim_beyond(epoch);
                }
            }
            Intention::TakeAbandoned => self.take_abandoned(now),
        }
    }
}
