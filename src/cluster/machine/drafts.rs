//! Texts for nodes.conf, and what is carried out or undone when they are stored or fail (`storing`).
//!
//! A [`Draft`] is the state with all intentions carried out, on a clone. When the draft is stored, the machine carries
//! them out itself, if that still gives this node the same role, slots, epoch and map. Otherwise it makes a new draft.
//! So a crash in between is like one right after the change, before any packet has told of it.
//!
//! Stepping down needs no disk. A node that restarts without having stored it is like one that was replaced while it was down.

use tracing::subscriber::{NoSubscriber, with_default};

use super::peers::Peers;
use super::storing::Intention;
use super::{Action, Machine, Now, consensus, failover, group, in_sync, maps, ownership, packets, peers, step};
use crate::base::hex::HexId;
use crate::base::member::Member;
use crate::base::random::Random;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::journal::Content;
use crate::cluster::node::Epoch;
use crate::cluster::nodes_conf;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::StoredSync;
use crate::cluster::sync::map::ShardMap;

/// What is restored if nodes.conf cannot be written.
#[derive(Clone)]
pub(super) struct Copy {
    state: ClusterState,
    ownership: ownership::Undo,
    failover: failover::Undo,
    consensus: consensus::Undo,
    in_sync: in_sync::Undo,
}

/// What a text on its way to the disk covers.
pub struct Draft {
    pub(super) last_pledge: u64,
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
            primary: myself.primary().map(|primary| state.node(primary).id),
            config_epoch: myself.config_epoch(),
            slots: myself.slots().cloned(),
            map: state.map().clone(),
        }
    }
}

/// What an order would lead to.
pub struct Rehearsal {
    /// For nodes.conf.
    pub content: Content,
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
    pub fn draft(&mut self, now: Now) -> (Content, Draft) {
        self.outbox.is_unsaved = false;
        let intentions = self.storing.intentions().to_vec();
        let seed = if intentions.is_empty() { 0 } else { self.random.next_u64() };
        let rehearsed = rehearse(self, now, &intentions, seed);
        let state = rehearsed.as_ref().unwrap_or(&self.state);
        let draft = Draft { last_pledge: self.storing.last_pledge(), intentions, seed, position: Position::of(state) };
        (nodes_conf::content(state), draft)
    }

    /// Carries out the intentions with an order, whose write would otherwise overtake their draft again and again.
    pub fn add_intentions_to_order(&mut self, now: Now) {
        let intentions = self.storing.intentions().to_vec();
        self.storing.remove_intentions(&intentions);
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
            content: nodes_conf::content(state),
            must_sync: must_sync(&clone) || self.storing.awaits_disk(),
            changes_position: position != Position::of(&self.state),
            position,
            open_slots: [&state.migrating_to, &state.importing_from]
                .map(|open| open.iter().map(|(slot, partner)| (*slot, state.node(*partner).id)).collect()),
            last_pledge: self.storing.last_pledge(),
        }
    }

    /// What is ordered is done once it is on disk, or not at all.
    pub fn begin_order(&mut self) {
        keep_copy(self);
    }

    /// Notes that nodes.conf contains the state.
    pub fn saved(&mut self) {
        release_pledges(self, self.storing.last_pledge());
        self.noted();
    }

    /// Notes that nodes.conf contains the state. It may not be on the disk yet.
    pub fn noted(&mut self) {
        self.outbox.is_unsaved = false;
        take_copy(self);
    }

    /// Notes that nodes.conf does not contain the state. It will be written again.
    pub fn not_noted(&mut self) {
        self.outbox.is_unsaved = true;
    }

    /// Notes that nodes.conf could not be written. This undoes the changes that must be on the disk before other nodes
    /// hear of them. The other changes are saved later. Returns true if the step's actions were dropped.
    pub fn not_saved(&mut self) -> bool {
        let Some(copy) = take_copy(self) else { return false };
        // Data that were lost stay lost.
        let StoredSync { copy: own_copy, stopped_at, delays_fsync, boot_id, lease_ms, series, .. } = self.state.sync;
        self.state = copy.state;
        self.ownership.restore(copy.ownership);
        (self.state.sync.copy, self.state.sync.stopped_at) = (own_copy, stopped_at);
        (self.state.sync.delays_fsync, self.state.sync.boot_id) = (delays_fsync, boot_id);
        self.state.sync.lease_ms = lease_ms;
        self.state.sync.series = series;
        self.in_sync.restore(copy.in_sync);
        self.consensus.restore(copy.consensus);
        self.storing.abandon();
        // A CLUSTER FAILOVER that is answered with an error must not go on: the primary has not been asked.
        if self.state.myself().is_replica() {
            self.failover.restore(copy.failover);
        }
        self.apply(peers::relink);
        self.outbox.actions.retain(|action| matches!(action, Action::Connect { .. } | Action::Close(_)));
        (self.outbox.is_unjudged, self.outbox.is_unpublished) = (true, true);
        true
    }
}

// ---- drafts ---------------------------------------------------------------------------------------------------------

/// The draft is on the disk. This must be the first event of a step.
pub(super) fn draft_stored(machine: &mut Machine, now: Now, draft: &Draft) {
    let was_awaited = !(machine.storing.is_stored(draft.last_pledge) && draft.intentions.is_empty());
    machine.storing.waits.note_stored(now.ms, was_awaited);
    release_pledges(machine, draft.last_pledge);
    machine.storing.set_draft_failed(false);
    if machine.storing.must_save() {
        // A changed setting has this step write the present state.
        return;
    }
    let Some(state) = rehearse(machine, now, &draft.intentions, draft.seed) else { return };
    machine.outbox.is_unsaved = true;
    if Position::of(&state) != draft.position {
        return;
    }
    machine.storing.remove_intentions(&draft.intentions);
    carry_out_all(machine, now, &draft.intentions, draft.seed);
    handle_early_requests(machine, now);
}

fn handle_early_requests(machine: &mut Machine, now: Now) {
    for (link, header, message) in machine.storing.take_early() {
        if let Some(sender) = machine.state.find(&header.sender) {
            packets::handle_sync_message(machine, now, (link, sender), &header, message);
        }
    }
}

/// A draft could not be stored. Pledges still hold, and nobody hears of them until a later draft is stored.
pub(super) fn draft_failed(machine: &mut Machine) {
    machine.storing.set_draft_failed(true);
    machine.outbox.is_unsaved = true;
    machine.storing.abandon();
    machine.consensus.give_up_round();
}

/// While the disk fails, carries out at once the intentions that only make this node follow another one. Otherwise it would
/// never send its clients to its successor.
pub(super) fn step_down_without_disk(machine: &mut Machine, now: Now) {
    if !(machine.storing.has_draft_failed() || machine.data.is_disk_failing()) || machine.storing.must_save() {
        return;
    }
    let is_news = |one: &Intention| matches!(one, Intention::LearnMap { .. } | Intention::FollowPrimaryOfGroup);
    let news: Vec<Intention> = machine.storing.intentions().iter().filter(|one| is_news(one)).cloned().collect();
    let Some(after) = rehearse(machine, now, &news, now.ms) else { return };
    let (old, new) = (Position::of(&machine.state), Position::of(&after));
    // As a member of an in-sync set, it grants leases under its map.
    let only_follows = new.primary.is_some() && (new.primary != old.primary || after.is_in_sync() != Some(true));
    if only_follows && new.member == old.member {
        machine.storing.remove_intentions(&news);
        carry_out_all(machine, now, &news, now.ms);
        handle_early_requests(machine, now);
    }
}

/// The pledges up to `last` are stored, so the packets that tell of them leave.
pub(super) fn release_pledges(machine: &mut Machine, last: u64) {
    let open = machine.storing.release(last).filter(|(link, _)| machine.peers.link(*link).is_some());
    machine.outbox.actions.extend(open.map(|(link, packet)| Action::Send { link, packet }));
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
    take_copy(machine);
    machine.random = random;
}

/// Makes the change, if its reasons still hold.
fn carry_out(machine: &mut Machine, now: Now, intention: Intention) {
    match intention {
        Intention::Win => {
            machine.apply(|scope| failover::tend_manual_failover(scope, now));
            machine.apply(|scope| failover::tend_election(scope, now));
        }
        Intention::LearnMap { map, from: None } if consensus::is_next_map(&machine.state, &map) => {
            maps::announce_map(machine, now, map)
        }
        Intention::LearnMap { map, from: Some(sender) } if consensus::is_later_map(&machine.state, &map) => {
            maps::learn_map(machine, now, map);
            // What it has claimed meanwhile was ignored, as being of another version.
            if let Some(sender) = machine.state.find(&sender) {
                machine.apply::<Peers, _>(|scope| scope.ping(now, sender));
            }
        }
        Intention::LearnMap { .. } => {}
        Intention::ReapplyMap => machine.apply(|scope| ownership::reapply_map(scope, now)),
        Intention::FollowPrimaryOfGroup => machine.apply(|scope| group::follow_primary_of_group(scope, now)),
        Intention::LeaveEpoch { old, new } => {
            let myself = machine.state.myself();
            if myself.is_primary() && myself.config_epoch() == old && !machine.state.may_be_replaced(now.ms) {
                machine.apply::<ownership::Ownership, _>(|scope| ownership::take_epoch(scope, new));
            }
        }
        Intention::ReclaimUncertain => machine.apply(|scope| ownership::settle_uncertain(scope, now)),
        Intention::OutbidReplica => machine.apply(|scope| failover::tend_manual_failover(scope, now)),
        Intention::Outbid(epoch) => {
            if machine.state.myself().is_primary() && !machine.state.may_be_replaced(now.ms) {
                machine.apply(|scope| ownership::claim_beyond(scope, epoch));
            }
        }
        Intention::TakeAbandoned => machine.apply(|scope| ownership::take_abandoned(scope, now)),
    }
}

/// Whether an order must be on the disk at once, because it has changed an epoch or a vote on the shard map.
pub(super) fn must_sync(machine: &Machine) -> bool {
    let epochs = |state: &ClusterState| (state.current_epoch(), state.myself().config_epoch());
    let differs = |copy: &Copy| epochs(&copy.state) != epochs(&machine.state) || copy.state.sync != machine.state.sync;
    machine.copy.as_deref().is_none_or(differs)
}

/// Must be called before a change that must be on the disk before other nodes hear of it.
pub(super) fn keep_copy(machine: &mut Machine) {
    if machine.copy.is_none() {
        machine.copy = Some(Box::new(Copy {
            state: machine.state.clone(),
            ownership: machine.ownership.undo(),
            failover: machine.failover.undo(),
            consensus: machine.consensus.undo(),
            in_sync: machine.in_sync.undo(),
        }));
    }
    machine.storing.set_must_save(true);
    machine.outbox.is_unsaved = true;
}

fn take_copy(machine: &mut Machine) -> Option<Box<Copy>> {
    machine.storing.set_must_save(false);
    machine.copy.take()
}
