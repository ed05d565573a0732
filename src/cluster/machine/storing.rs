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
//!
//! Stepping down needs no disk. A node that restarts without having stored it is like one that was replaced while it was down.

use std::mem::discriminant;

use bytes::Bytes;
use tracing::subscriber::{NoSubscriber, with_default};

use super::{Action, LinkId, Machine, Now, consensus, failover, group, in_sync, ownership, peers, step};
use crate::base::hex::HexId;
use crate::base::member::Member;
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::message::{Body, Header};
use crate::cluster::node::{Epoch, NodeIndex};
use crate::cluster::nodes_conf;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::StoredSync;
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
    /// The state before this step's first change that must be on the disk before other nodes hear of it.
    copy: Option<Box<Copy>>,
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
}

impl Storing {
    /// Drops what waits. The protocol repeats it if it is still needed.
    pub(super) fn abandon(&mut self) {
        self.held.clear();
        self.intentions.clear();
        self.early.clear();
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
        self.copy.is_some()
    }
}

/// What is restored if nodes.conf cannot be written.
#[derive(Clone)]
struct Copy {
    state: ClusterState,
    ownership: ownership::Undo,
    failover: failover::Undo,
    consensus: consensus::Undo,
    in_sync: in_sync::Undo,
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
    /// The next text of nodes.conf. If the machine awaits the disk, the text must be synced.
    pub fn draft(&mut self, now: Now) -> (String, Draft) {
        self.outbox.is_unsaved = false;
        let intentions = self.storing.intentions.clone();
        let seed = if intentions.is_empty() { 0 } else { self.random.next_u64() };
        let rehearsed = rehearse(self, now, &intentions, seed);
        let state = rehearsed.as_ref().unwrap_or(&self.state);
        let draft = Draft { last_pledge: self.storing.last_pledge, intentions, seed, position: Position::of(state) };
        (nodes_conf::format(state), draft)
    }

    /// Carries out the intentions with an order, whose write would otherwise overtake their draft again and again.
    pub fn add_intentions_to_order(&mut self, now: Now) {
        let intentions = std::mem::take(&mut self.storing.intentions);
        if !intentions.is_empty() {
            intentions.into_iter().for_each(|intention| carry_out(self, now, intention));
            handle_early_requests(self, now);
        }
    }

    /// Within an order, these numbers follow from its seed.
    pub fn random(&mut self) -> &mut Random {
        &mut self.random
    }

    /// Carries out an order as a whole step. `saved`, `not_saved` or `noted` must follow.
    pub fn run_order<T>(&mut self, now: Now, seed: u64, order: impl FnOnce(&mut Machine, Now) -> T) -> T {
        let random = std::mem::replace(&mut self.random, Random::new(seed));
        self.begin_order();
        let outcome = order(self, now);
        step::settle(self, now);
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
            must_sync: must_sync(&clone) || self.storing.awaits_disk(),
            changes_position: position != Position::of(&self.state),
            position,
            open_slots: [&state.migrating_to, &state.importing_from]
                .map(|open| open.iter().map(|(slot, partner)| (*slot, state.node(*partner).id)).collect()),
            last_pledge: self.storing.last_pledge,
        }
    }

    /// What is ordered is done once it is on disk, or not at all.
    pub fn begin_order(&mut self) {
        keep_copy(self);
    }

    /// Notes that nodes.conf contains the state.
    pub fn saved(&mut self) {
        release_all_pledges(self);
        self.outbox.is_unsaved = false;
        self.storing.copy = None;
    }

    /// Notes that nodes.conf contains the state. It may not be on the disk yet.
    pub fn noted(&mut self) {
        self.outbox.is_unsaved = false;
        self.storing.copy = None;
    }

    /// Notes that nodes.conf does not contain the state. It will be written again.
    pub fn not_noted(&mut self) {
        self.outbox.is_unsaved = true;
    }

    /// Notes that nodes.conf could not be written. This undoes the changes that must be on the disk before other nodes
    /// hear of them. The other changes are saved later. Returns true if the step's actions were dropped.
    pub fn not_saved(&mut self) -> bool {
        let Some(copy) = self.storing.copy.take() else { return false };
        // Data that were lost stay lost.
        let StoredSync { copy: own_copy, stopped_at, delays_fsync, boot_id, lease_ms, .. } = self.state.sync;
        self.state = copy.state;
        self.ownership.restore(copy.ownership);
        (self.state.sync.copy, self.state.sync.stopped_at) = (own_copy, stopped_at);
        (self.state.sync.delays_fsync, self.state.sync.boot_id) = (delays_fsync, boot_id);
        self.state.sync.lease_ms = lease_ms;
        self.in_sync.restore(copy.in_sync);
        self.consensus.restore(copy.consensus);
        self.storing.abandon();
        // A CLUSTER FAILOVER that is answered with an error must not go on: the primary has not been asked.
        if self.state.myself().is_replica() {
            self.failover.restore(copy.failover);
        }
        peers::relink(&mut self.peers_scope());
        self.outbox.actions.retain(|action| matches!(action, Action::Connect { .. } | Action::Close(_)));
        (self.outbox.is_unjudged, self.outbox.is_unpublished) = (true, true);
        true
    }
}

// ---- drafts ---------------------------------------------------------------------------------------------------------

/// The draft is on the disk. This must be the first event of a step.
pub(super) fn draft_stored(machine: &mut Machine, now: Now, draft: &Draft) {
    release_pledges(machine, draft.last_pledge);
    machine.storing.has_failed = false;
    if machine.storing.must_save() {
        // A changed setting has this step write the present state.
        return;
    }
    let Some(state) = rehearse(machine, now, &draft.intentions, draft.seed) else { return };
    machine.outbox.is_unsaved = true;
    if Position::of(&state) != draft.position {
        return;
    }
    machine.storing.intentions.retain(|intention| !draft.intentions.contains(intention));
    carry_out_all(machine, now, &draft.intentions, draft.seed);
    handle_early_requests(machine, now);
}

fn handle_early_requests(machine: &mut Machine, now: Now) {
    for (link, header, message) in std::mem::take(&mut machine.storing.early) {
        if let Some(sender) = machine.state.find(&header.sender) {
            consensus::handle_sync_message(machine, now, (link, sender), &header, message);
        }
    }
}

/// The draft is on the disk, but the present state is about to replace it. Its intentions need a new one.
pub(super) fn draft_overtaken(machine: &mut Machine, draft: &Draft) {
    release_pledges(machine, draft.last_pledge);
}

/// A draft could not be stored. Pledges still hold, and nobody hears of them until a later draft is stored.
pub(super) fn draft_failed(machine: &mut Machine) {
    machine.storing.has_failed = true;
    machine.outbox.is_unsaved = true;
    machine.storing.abandon();
    machine.consensus.give_up_round();
}

/// While the disk fails, carries out at once the intentions that only make this node follow another one. Otherwise it would
/// never send its clients to its successor.
pub(super) fn step_down_without_disk(machine: &mut Machine, now: Now) {
    if !(machine.storing.has_failed || machine.data.is_disk_failing()) || machine.storing.must_save() {
        return;
    }
    let is_news = |one: &Intention| matches!(one, Intention::LearnMap { .. } | Intention::FollowPrimaryOfGroup);
    let news: Vec<Intention> = machine.storing.intentions.iter().filter(|one| is_news(one)).cloned().collect();
    let Some(after) = rehearse(machine, now, &news, now.ms) else { return };
    let (old, new) = (Position::of(&machine.state), Position::of(&after));
    // As a member of an in-sync set, it grants leases under its map.
    let only_follows = new.primary.is_some() && (new.primary != old.primary || after.is_in_sync() != Some(true));
    if only_follows && new.member == old.member {
        machine.storing.intentions.retain(|one| !is_news(one));
        carry_out_all(machine, now, &news, now.ms);
        handle_early_requests(machine, now);
    }
}

// ---- claims ---------------------------------------------------------------------------------------------------------

/// Says from which nodes slots are being claimed. Their shards get no pong meanwhile: they would take it for proof
/// that the slots stay, and accept writes that a restart of this node would lose.
pub(super) fn note_pending_claims(machine: &mut Machine, sources: Vec<HexId>) {
    machine.storing.claimed_from = sources;
    for (link, id) in std::mem::take(&mut machine.storing.unanswered) {
        if let Some(sender) = machine.state.find(&id).filter(|_| machine.peers.link(link).is_some()) {
            answer_ping(machine, link, sender);
        }
    }
}

/// Sends a member its pong, as soon as that denies no claim.
pub(super) fn answer_ping(machine: &mut Machine, link: LinkId, sender: NodeIndex) {
    let mut sources = machine.storing.claimed_from.iter().filter_map(|id| machine.state.find(id));
    if !sources.any(|source| source == sender || machine.state.is_one_shard(source, sender)) {
        let gossip = peers::gossip_for(machine, sender);
        peers::send(machine, link, Body::Pong(gossip));
    } else if has_room_beside(&machine.state, machine.storing.unanswered.len()) {
        machine.storing.unanswered.push((link, machine.state.node(sender).id));
    }
}

// ---- pledges --------------------------------------------------------------------------------------------------------

/// Has the state synced at once. Must be called before a pledge is made.
pub(super) fn pledge(machine: &mut Machine) {
    machine.storing.last_pledge += 1;
    machine.outbox.is_unsaved = true;
}

/// Pledges to remember a member. It gets no ping until then, because that would show it that it is known here.
pub(super) fn pledge_member(machine: &mut Machine, id: HexId) {
    pledge(machine);
    machine.storing.new_members.push((machine.storing.last_pledge, id));
}

pub(super) fn ping_stored_members(machine: &mut Machine, now: Now) {
    while machine.storing.new_members.first().is_some_and(|(pledge, _)| *pledge <= machine.storing.last_stored_pledge) {
        let (_, id) = machine.storing.new_members.remove(0);
        machine.state.find(&id).into_iter().for_each(|index| peers::ping(machine, now, index));
    }
}

/// Sends a packet with this body, as soon as the pledges are stored that it may tell of.
pub(super) fn send_packet(machine: &mut Machine, link: LinkId, body: &Body, packet: Bytes) {
    use SyncMessage::{Accept, Accepted, Prepare, Promise};
    let tells_pledge = match body {
        Body::Sync(message) => matches!(**message, Prepare(_) | Promise(_) | Accept(_) | Accepted(_)),
        _ => matches!(body, Body::Vote | Body::VoteRequest),
    };
    if matches!(body, Body::Pong(_)) && would_deny_win(machine, link) {
        return;
    }
    if !(tells_pledge && machine.storing.has_unstored_pledge()) {
        machine.outbox.actions.push(Action::Send { link, packet });
    } else if has_room_beside(&machine.state, machine.storing.held.len()) {
        machine.storing.held.push((machine.storing.last_pledge, link, packet));
    }
}

/// Whether this link leads to this node's primary while the disk may have a won election. After a manual failover's time,
/// the primary would take a replica's pong for proof that it has not won, and accept writes that a restart of it would lose.
fn would_deny_win(machine: &Machine, link: LinkId) -> bool {
    let is_to_primary = |primary| machine.peers.link(link).is_some_and(|link| link.node == Some(primary));
    machine.storing.intends(&Intention::Win) && machine.state.myself().primary.is_some_and(is_to_primary)
}

fn release_all_pledges(machine: &mut Machine) {
    release_pledges(machine, machine.storing.last_pledge);
}

fn release_pledges(machine: &mut Machine, last: u64) {
    machine.storing.last_stored_pledge = last;
    for (_, link, packet) in machine.storing.held.extract_if(.., |(pledge, ..)| *pledge <= last) {
        machine.outbox.actions.extend(machine.peers.link(link).map(|_| Action::Send { link, packet }));
    }
}

fn has_room_beside(state: &ClusterState, packets_count: usize) -> bool {
    packets_count < WAITING_PACKETS_MAX + state.nodes().len()
}

// ---- intentions and copies ------------------------------------------------------------------------------------------

/// The state that these intentions would lead to. `None` if there are none.
fn rehearse(machine: &Machine, now: Now, intentions: &[Intention], seed: u64) -> Option<ClusterState> {
    let mut clone = (!intentions.is_empty()).then(|| machine.clone())?;
    with_default(NoSubscriber::new(), || carry_out_all(&mut clone, now, intentions, seed));
    Some(clone.state)
}

fn carry_out_all(machine: &mut Machine, now: Now, intentions: &[Intention], seed: u64) {
    let random = std::mem::replace(&mut machine.random, Random::new(seed));
    keep_copy(machine);
    intentions.iter().for_each(|intention| carry_out(machine, now, intention.clone()));
    machine.storing.copy = None;
    machine.random = random;
}

/// Makes the change, if its reasons still hold.
fn carry_out(machine: &mut Machine, now: Now, intention: Intention) {
    match intention {
        Intention::Win => {
            failover::tend_manual_failover(machine, now);
            failover::tend_election(machine, now);
        }
        Intention::LearnMap { map, from: None } if consensus::is_next_map(&machine.state, &map) => {
            consensus::announce_map(machine, now, map)
        }
        Intention::LearnMap { map, from: Some(sender) } if consensus::is_later_map(&machine.state, &map) => {
            consensus::learn_map(machine, now, map);
            // What it has claimed meanwhile was ignored, as being of another version.
            machine.state.find(&sender).into_iter().for_each(|sender| peers::ping(machine, now, sender));
        }
        Intention::LearnMap { .. } => {}
        Intention::ReapplyMap => ownership::reapply_map(machine, now),
        Intention::FollowPrimaryOfGroup => group::follow_primary_of_group(machine, now),
        Intention::LeaveEpoch { old, new } => {
            let myself = machine.state.myself();
            if myself.is_primary() && myself.config_epoch == old && !machine.state.may_be_replaced(now.ms) {
                ownership::take_epoch(machine, new);
            }
        }
        Intention::ReclaimUncertain => ownership::settle_uncertain(machine, now),
        Intention::OutbidReplica => failover::tend_manual_failover(machine, now),
        Intention::Outbid(epoch) => {
            if machine.state.myself().is_primary() && !machine.state.may_be_replaced(now.ms) {
                ownership::claim_beyond(machine, epoch);
            }
        }
        Intention::TakeAbandoned => ownership::take_abandoned(machine, now),
    }
}

/// Whether an order must be on the disk at once, because it has changed an epoch or a vote on the shard map.
pub(super) fn must_sync(machine: &Machine) -> bool {
    let epochs = |state: &ClusterState| (state.current_epoch(), state.myself().config_epoch);
    let differs = |copy: &Copy| epochs(&copy.state) != epochs(&machine.state) || copy.state.sync != machine.state.sync;
    machine.storing.copy.as_deref().is_none_or(differs)
}

/// Must be called before a change that must be on the disk before other nodes hear of it.
pub(super) fn keep_copy(machine: &mut Machine) {
    if machine.storing.copy.is_none() {
        machine.storing.copy = Some(Box::new(Copy {
            state: machine.state.clone(),
            ownership: machine.ownership.undo(),
            failover: machine.failover.undo(),
            consensus: machine.consensus.undo(),
            in_sync: machine.in_sync.undo(),
        }));
    }
    machine.outbox.is_unsaved = true;
}
