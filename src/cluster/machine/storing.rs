//! What waits for nodes.conf while the machine goes on.
//!
//! | Kind | Examples | Until it is on the disk |
//! |---|---|---|
//! | A *pledge* | A vote, the epoch of an election, a promise, a new member | It holds here. The packets that tell of it wait |
//! | An [`Intention`] | A won election, a chosen map, a new epoch | It has not happened |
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
use crate::base::slot::SlotSet;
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
#[derive(PartialEq)]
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

    /// Carries out the intentions with an order, whose write would otherwise overtake their draft again and again. Returns
    /// true if there were any. The order must then be synced.
    pub fn add_intentions_to_order(&mut self, now: Now) -> bool {
        let intentions = std::mem::take(&mut self.storing.intentions);
        if intentions.is_empty() {
            return false;
        }
        intentions.into_iter().for_each(|intention| self.carry_out(now, intention));
        self.handle_early_requests(now);
        true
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
        self.is_unsaved = true;
        self.storing.abandon();
        self.sync.proposer.give_up_round();
    }

    /// Ends an order without the disk, if it has left this node's role, slots, epoch and map alone. Returns true then.
    pub fn end_order_unsaved(&mut self) -> bool {
        self.copy.take_if(|copy| Position::of(&copy.state) == Position::of(&self.state)).is_some()
    }

    // ---- pledges -----------------------------------------------------------------------------------------------------

    /// Must be called before a pledge is made.
    pub(super) fn pledge(&mut self) {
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
        }
    }
}
