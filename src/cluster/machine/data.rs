//! What this node has of its shard's data: the facts that `base::leadership` judges, and that other nodes are told.
//!
//! A replica keeps its data and its place in their history when it is given another primary. They count as that primary's once the two
//! have synchronised, fully or partially; until then the replica tells the offset 0, which every kind of server understands. Its like
//! are told the true place as well: when a new primary dies before anybody has synchronised with it, that decides.

use super::{Machine, failover, in_sync};
use crate::base::leadership::{
    Condition, DataCopy, Files, HistoryMark, HistoryPlace, Objection, Predecessor, Validity,
};
use crate::base::slot::SlotSet;
use crate::base::verdict::Reason;
use crate::cluster::node::NodeIndex;
use crate::cluster::queries::is_up;
use crate::cluster::standing::{Kin, Lifecycle, SYNC_REVISION, Standing};
use crate::cluster::state::ClusterState;

/// What this node's data are like, as replication has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataFacts {
    /// Up to where this node has written a history as a primary, or applied it as a replica. `None`: all data are to come anew.
    pub place: Option<HistoryPlace>,
    /// Of a replica: how it stands with its primary.
    pub upstream: Option<UpstreamFacts>,
}

/// The link to the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpstreamFacts {
    /// The stream of the primary that this node was last told to follow is being applied.
    pub is_linked: bool,
    /// That primary's data have come, whether or not there is still a link.
    pub has_synced: bool,
    /// So long ago a primary was last heard, in milliseconds. `None`: none ever was.
    pub age_ms: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct OwnData {
    facts: DataFacts,
    /// They are being replaced, or were lost on the way.
    is_lacking: bool,
    /// The history of this node's primary, as the link or the bus has told it last.
    primary_history: Option<HistoryMark>,
    /// This node comes from another shard, and has not synchronised yet. It may still know the primary's history.
    is_new_here: bool,
    /// This node has started without a key of its shard, or has failed to apply a command, and has not synchronised since.
    /// Its history says nothing about its data then.
    is_unfit: bool,
    /// The reason for `is_unfit` is a command that has failed.
    is_halted: bool,
    /// This node has synchronised with a primary since its start.
    has_synchronised: bool,
    /// This node refuses writes because it cannot write its files.
    is_disk_failing: bool,
    /// For that reason this replica has had no link while its primary was up, and it has not synchronised since.
    has_missed_writes: bool,
    /// The files that this node has started from. `None` until it has judged them, and so may announce a history.
    files: Option<Files>,
}

impl OwnData {
    /// The data are those of the shard now.
    fn note_shard_data(&mut self) {
        (self.is_new_here, self.is_unfit, self.is_halted) = (false, false, false);
    }

    /// Says whether this replica is without data for now, as while its primary's are loaded in place of its own: it does not take over
    /// then, whoever orders it.
    pub(super) fn note_lack_of_data(&mut self, is_lacking: bool) {
        self.is_lacking = is_lacking;
    }

    /// Notes whether this node refuses writes because it cannot write its files.
    pub(super) fn note_disk(&mut self, is_failing: bool) {
        self.is_disk_failing = is_failing;
    }

    pub(super) fn is_disk_failing(&self) -> bool {
        self.is_disk_failing
    }

    /// A packet of a node that may be this one's primary. Where there is a link, that knows better.
    pub(super) fn note_history_of(&mut self, state: &ClusterState, sender: NodeIndex, told: &Standing) {
        if let Some(place) = told.place
            && state.myself().primary == Some(sender)
            && !self.is_linked_to_primary()
        {
            self.primary_history = Some(place.history);
            self.has_missed_writes |= self.is_disk_failing;
        }
    }

    /// Whether this replica receives its primary's replication stream.
    pub(super) fn is_linked_to_primary(&self) -> bool {
        self.facts.upstream.is_some_and(|upstream| upstream.is_linked)
    }

    /// Where this node's data are, if they are its shard's.
    pub(super) fn own_place(&self, state: &ClusterState) -> Option<HistoryPlace> {
        let (data, is_replica) = (&self, state.myself().is_replica());
        // With another role the history gets another name, which comes with the next facts.
        let place = data.facts.place.filter(|_| data.facts.upstream.is_some() == is_replica)?;
        (!is_replica || !self.has_nothing_of_shard()).then_some(place)
    }

    /// Of a replica: whether all that it has is another shard's, or nothing.
    fn has_nothing_of_shard(&self) -> bool {
        let (data, own) = (&self, self.facts.place.map(|place| place.history));
        data.is_unfit || data.is_new_here && (own.is_none() || own != data.primary_history)
    }

    /// Of a replica: its place, if that is one in the history of its present primary.
    pub(super) fn place_in_step(&self, state: &ClusterState) -> Option<HistoryPlace> {
        self.own_place(state).filter(|place| self.primary_history == Some(place.history))
    }

    /// Whether this node has started without a key of its shard, and has not synchronised since.
    pub(super) fn has_started_empty(&self) -> bool {
        self.is_unfit
    }

    /// Whether this replica's data allow it to replace a primary that has failed.
    ///
    /// # Errors
    /// The reason why they do not.
    pub(super) fn may_be_elected(&self, state: &ClusterState) -> Result<(), Objection> {
        match state.is_in_sync() {
            Some(true) if self.is_lacking => return Err(Objection::Unfit(Condition::Loading)),
            Some(false) => return Err(Objection::NotInSync),
            _ if self.is_disk_failing => return Err(Objection::FailingDisk),
            Some(true) => return Ok(()),
            None => {}
        }
        let copy = DataCopy {
            condition: self.condition(state),
            place: self.own_place(state),
            primary_offset: self.place_in_step(state).map_or(0, |place| place.offset),
        };
        let is_latest = copy.condition == Condition::Unsynchronised && has_latest_files_of_group(state, copy.place);
        copy.may_replace(Predecessor::Down { accepts_old_data: is_latest || state.settings.validity_factor == 0 })
    }

    /// The state of this replica's data.
    pub(super) fn condition(&self, state: &ClusterState) -> Condition {
        match self.facts.upstream.and_then(|upstream| upstream.age_ms) {
            _ if self.is_lacking => Condition::Loading,
            _ if self.is_halted => Condition::Halted,
            _ if self.has_nothing_of_shard() => Condition::Missing,
            None => Condition::Unsynchronised,
            Some(age_ms) if self.has_missed_writes || is_too_old(state, age_ms) => Condition::Outdated,
            Some(_) => Condition::Current,
        }
    }

    /// The files that this node has started from. `None` until it has judged them.
    pub(super) fn files(&self) -> Option<Files> {
        self.files
    }

    pub(super) fn note_files(&mut self, files: Files) {
        self.files = Some(files);
    }

    /// Whether replication has a primary, from this machine or from `replicaof`.
    pub(super) fn has_upstream(&self) -> bool {
        self.facts.upstream.is_some()
    }
}

impl Machine {
    /// Says what the data are like. True when a manual failover waits for them and they are there: `tick` at once.
    pub fn note_data(&mut self, mut facts: DataFacts) -> bool {
        let before = standing(self).offset;
        // What still comes behind the last word is confirmed to nobody, and siblings do not hear of it: they would disagree on who has most.
        if let (Some(old), Some(new)) = (self.data.facts.place, &mut facts.place)
            && new.history == old.history
            && holds_acknowledgements(&self.state)
        {
            *new = old;
        }
        let offset_of = |facts: &DataFacts| facts.place.map_or(0, |place| place.offset);
        let has_grown = offset_of(&facts) > offset_of(&self.data.facts);
        self.data.facts = facts;
        self.data.has_missed_writes &= facts.upstream.is_some_and(|upstream| !upstream.is_linked);
        if let DataFacts { place: Some(place), upstream: Some(upstream) } = facts {
            if upstream.has_synced {
                self.data.has_synchronised = true;
                self.data.note_shard_data();
            }
            if upstream.is_linked {
                self.data.primary_history = Some(place.history);
            }
        }
        // A primary's offset grows only after a replica has asked for its data. They are the shard's data then.
        if has_grown && facts.upstream.is_none() && self.state.myself().is_primary() {
            self.data.note_shard_data();
        }
        note_last_history(self);
        // Others show a replica to clients, and reckon with it, from now on.
        self.outbox.has_news |= before == 0 && self.state.myself().is_replica() && standing(self).offset != 0;
        failover::is_paused_place_reached(self)
    }
}

/// Keeps the history that this primary writes in nodes.conf. After a crash, that shows which files of its replicas are
/// newer than its own snapshot.
pub(super) fn note_last_history(machine: &mut Machine) {
    if machine.data.files.is_none() || machine.failover.has_lost_data(&machine.state) {
        return;
    }
    let history =
        machine.data.own_place(&machine.state).filter(|_| machine.state.leads_data()).map(|place| place.history);
    if history != machine.state.last_history {
        let history = history.filter(|_| machine.state.replicas_of(NodeIndex::MYSELF).next().is_some());
        machine.outbox.is_unsaved |= std::mem::replace(&mut machine.state.last_history, history) != history;
    }
}

/// This node has started, and has keys of these slots. If none of them belongs to its shard,
/// it is not elected before it has synchronised. This holds for a primary too: it may have been replaced.
pub(super) fn note_start(machine: &mut Machine, with_keys: &SlotSet) {
    machine.group.note_loaded_keys(!with_keys.is_empty());
    let shard_slots = machine.state.leader_of(NodeIndex::MYSELF).and_then(|leader| machine.state.node(leader).slots());
    let has_imported_keys = machine.state.importing_from.keys().any(|slot| with_keys.contains(*slot));
    machine.data.is_unfit = !shard_slots.is_some_and(|slots| slots.overlaps(with_keys)) && !has_imported_keys;
}

/// This replica could not apply a command of its primary. It is not elected before it has synchronised again.
pub(super) fn note_diverged_data(machine: &mut Machine) {
    (machine.data.is_unfit, machine.data.is_halted, machine.data.facts.place) = (true, true, None);
    in_sync::renew_copy(machine);
}

/// This node's data, or its files, are about to lack what it has acknowledged. So it leaves its in-sync set.
pub(super) fn leave_set(machine: &mut Machine) {
    in_sync::renew_copy(machine);
}

/// Whether a replica's acknowledgements are held back. Once it has told its siblings its last word on a primary that has failed, what
/// that one still writes must not be confirmed: another sibling may take over without it.
pub(super) fn holds_acknowledgements(state: &ClusterState) -> bool {
    let myself = state.myself();
    let primary = myself.primary.filter(|_| myself.is_replica());
    let has_failed = primary.is_some_and(|primary| state.node(primary).has_failed());
    // With an in-sync set, every sibling that can take over has all that is confirmed.
    has_failed && !failover::rivals(state).is_empty() && state.shard_set().is_none()
}

/// This node is given a primary: what it knew of the one before says nothing of this one.
pub(super) fn note_new_primary(machine: &mut Machine, primary: NodeIndex) {
    let is_of_another_shard = !machine.state.is_one_shard(NodeIndex::MYSELF, primary);
    machine.data.is_new_here |= is_of_another_shard;
    if is_of_another_shard {
        in_sync::renew_copy(machine);
    }
    machine.data.primary_history = None;
    if let Some(upstream) = &mut machine.data.facts.upstream {
        (upstream.is_linked, upstream.has_synced) = (false, false);
    }
}

/// What this node says of its data.
pub(super) fn standing(machine: &Machine) -> Standing {
    let place = match machine.state.myself().is_replica() {
        true => machine.data.place_in_step(&machine.state),
        false => machine.data.facts.place,
    };
    Standing {
        offset: place.map_or(0, |place| place.offset),
        // The replicas of a restarted primary must go on telling how far they are in its earlier history.
        place: machine.data.own_place(&machine.state).filter(|_| !machine.failover.has_lost_data(&machine.state)),
        is_last_word: holds_acknowledgements(&machine.state),
        stands_back: machine.state.myself().is_replica()
            && (machine.data.may_be_elected(&machine.state).is_err() || machine.failover.is_leaving()),
    }
}

/// The same for the header of a packet.
pub(super) fn own_kin(machine: &Machine, standing: &Standing) -> Kin {
    let Standing { place, is_last_word, stands_back, .. } = *standing;
    let (map_version, wants_sync) = (machine.state.map().version, machine.state.settings.wants_sync);
    let (lifecycle, revision) = (lifecycle(machine), SYNC_REVISION);
    Kin { place, is_last_word, stands_back, lifecycle, revision, map_version, wants_sync }
}

pub(super) fn lifecycle(machine: &Machine) -> Lifecycle {
    Lifecycle {
        is_leaving: machine.failover.is_leaving(),
        has_lost_data: machine.failover.has_lost_data(&machine.state),
        has_seen_all_primaries: machine.peers.has_seen_all_primaries(),
        has_synchronised: machine.data.has_synchronised,
        is_loading: machine.data.is_lacking,
    }
}

/// Why this replica would not stand for election if its primary failed now. The caller must add a failing disk.
pub(super) fn reason_against_election(machine: &Machine) -> Option<Reason> {
    let of_set = machine.state.is_in_sync().map(|_| Reason::NotInSync);
    let of_data = machine
        .data
        .may_be_elected(&machine.state)
        .err()
        .filter(|objection| *objection != Objection::FailingDisk)
        .and_then(|_| Reason::of_condition(machine.data.condition(&machine.state)).or(of_set));
    let of_settings = machine.state.settings.no_failover.then_some(Reason::NoFailover);
    machine.failover.is_leaving().then_some(Reason::ShuttingDown).or(of_data).or(of_settings)
}

/// Whether a link that was lost `age_ms` ago exceeds `cluster-replica-validity-factor`.
fn is_too_old(state: &ClusterState, age_ms: u64) -> bool {
    let settings = &state.settings;
    let validity = Validity {
        factor: settings.validity_factor,
        node_timeout_ms: settings.node_timeout_ms,
        replica_ping_ms: settings.replica_ping_ms,
    };
    validity.is_exceeded_by(age_ms)
}

/// Whether the replicas of a group have restarted without their primary, and this one, at `place`, has the latest files.
///
/// The replicas with files that are up must be a majority. One of them has then run as long as the primary has taken writes.
///
/// Files without an offset only count if all replicas have last written theirs together. A much later time proves nothing,
/// because a rewrite, a repair or a copy gives old data a new time.
fn has_latest_files_of_group(state: &ClusterState, place: Option<HistoryPlace>) -> bool {
    const SAME_WRITE_MS: i64 = 1000;
    let (myself, Some(own_time)) = (state.myself(), state.outlook.files_written) else { return false };
    // A primary that is loading its files accepts connections.
    let is_away = |index| state.node(index).has_failed() && !state.node(index).is_connected;
    let Some(primary) = myself.primary.filter(|primary| state.is_in_group() && is_away(*primary)) else { return false };
    let siblings = state.replicas_of(primary).map(|index| state.node(index));
    let mut copies_count = usize::from(state.is_voter(myself));
    for sibling in siblings.filter(|node| !node.is_myself() && is_up(node) && state.is_voter(node)) {
        if sibling.contact.lifecycle.has_synchronised {
            return false;
        }
        let Some(time) = sibling.contact.group.as_ref().and_then(|told| told.files_written) else { continue };
        // A node whose files name no offset begins a history of its own.
        let places =
            place.zip(sibling.contact.standing.place).filter(|(own, other)| own.offset > 0 && other.offset > 0);
        let has_as_much = match places {
            Some((own, other)) => own.history == other.history && own.offset >= other.offset,
            None => (0..=SAME_WRITE_MS).contains(&(own_time.get() - time.get())),
        };
        if !has_as_much {
            return false;
        }
        copies_count += 1;
    }
    copies_count >= state.quorum()
}
