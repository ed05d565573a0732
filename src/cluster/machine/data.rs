//! The part `data`: what this node has of its shard's data. `base::leadership` judges these facts, and other nodes are told them.
//!
//! A replica keeps its data and its place in their history when it is given another primary. They count as that primary's once
//! the two have synchronised, fully or partially. Until then the replica tells the offset 0, which every kind of server
//! understands. Slotcore nodes are told the true place as well: it decides if a new primary dies before anybody has synchronised.

use super::outbox::Outbox;
use crate::base::leadership::{
    self, Candidate, Condition, DataCopy, Extent, Files, HistoryMark, HistoryPlace, Objection, Predecessor,
};
use crate::base::slot::SlotSet;
use crate::base::verdict::Reason;
use crate::cluster::node::{ClusterNode, NodeFlags, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::standing::{Lifecycle, Standing, StoredData};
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

/// What the other parts add to this node's [`Report`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances {
    pub is_leaving: bool,
    pub has_lost_data: bool,
    pub has_seen_all_primaries: bool,
}

/// What this node tells others of its data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    pub standing: Standing,
    pub lifecycle: Lifecycle,
}

impl Report {
    /// This node's data, as its siblings see them.
    pub fn copy(&self) -> DataCopy {
        self.standing.copy(self.lifecycle)
    }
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
    /// This node has started without a key of its shard or as a clone, or has failed to apply a command, and has not
    /// synchronised since. Its history says nothing about its data then.
    is_unfit: bool,
    /// The reason for `is_unfit` is a command that has failed.
    is_halted: bool,
    /// This node has synchronised with a primary since its start.
    has_synchronised: bool,
    /// This node refuses writes because it cannot write its files.
    is_disk_failing: bool,
    /// For that reason this replica has had no link while its primary's offset has grown, and it has not synchronised since.
    has_missed_writes: bool,
    /// The files that this node has started from. `None` until it has judged them, and so may announce a history.
    files: Option<Files>,
    /// They look whole, but another copy may still show that they are old (`failover::comparison`).
    is_uncompared: bool,
    /// Their range, if this node has written them as the primary, and has led with them ever since.
    written: Option<Extent>,
}

impl OwnData {
    // ---- events ------------------------------------------------------------------------------------------------------

    /// Takes the latest facts of replication. Returns true if all nodes must be told: they show a replica to clients once it has
    /// an offset.
    pub fn note_facts(&mut self, state: &ClusterState, mut facts: DataFacts) -> bool {
        let had_offset = self.offset(state) != 0;
        // What comes behind the last word is confirmed to nobody. If siblings heard of it, they would disagree on who has most.
        if let (Some(old), Some(new)) = (self.facts.place, &mut facts.place)
            && new.history == old.history
            && holds_acknowledgements(state)
        {
            *new = old;
        }
        let offset_of = |facts: &DataFacts| facts.place.map_or(0, |place| place.offset);
        let has_grown = offset_of(&facts) > offset_of(&self.facts);
        self.facts = facts;
        self.has_missed_writes &= facts.upstream.is_some_and(|upstream| !upstream.is_linked);
        if let DataFacts { place: Some(place), upstream: Some(upstream) } = facts {
            if upstream.has_synced {
                self.has_synchronised = true;
                self.note_shard_data();
            }
            if upstream.is_linked {
                self.primary_history = Some(place.history);
            }
        }
        // A primary's offset grows only after a replica has asked for its data. They are the shard's data then.
        if has_grown && facts.upstream.is_none() && state.myself().is_primary() {
            self.note_shard_data();
        }
        !had_offset && state.myself().is_replica() && self.offset(state) != 0
    }

    /// The data are those of the shard now.
    fn note_shard_data(&mut self) {
        (self.is_new_here, self.is_unfit, self.is_halted) = (false, false, false);
    }

    /// Notes whether this replica is without data for now, as while it loads its primary's. No order makes it take over then.
    pub fn note_lack_of_data(&mut self, is_lacking: bool) {
        self.is_lacking = is_lacking;
    }

    /// Notes whether this node refuses writes because it cannot write its files. Returns true if all nodes must be told:
    /// a replica stands back for so long.
    pub fn note_disk(&mut self, state: &ClusterState, is_failing: bool) -> bool {
        std::mem::replace(&mut self.is_disk_failing, is_failing) != is_failing && state.myself().is_replica()
    }

    /// This replica has closed its link before a write that its disk would not take.
    pub fn note_refused_write(&mut self) {
        self.has_missed_writes = true;
    }

    pub fn note_files(&mut self, state: &ClusterState, files: Files) {
        self.files = Some(files);
        // Only what this node has sent as the primary can show that its files are old. A replica may just have been behind.
        self.written = files.extent().filter(|extent| Some(extent.history) == state.data.last_history);
    }

    /// An operator keeps this node's data, whatever other copies have.
    pub fn accept_files(&mut self) {
        self.written = None;
    }

    /// The comparison of the files with the other copies begins or ends.
    pub fn note_comparison(&mut self, is_open: bool) {
        self.is_uncompared = is_open;
    }

    /// This node has started with keys of these slots. If none of them belongs to its shard, it is not elected before it has
    /// synchronised. This holds for a primary too: it may have been replaced.
    pub fn note_start(&mut self, state: &ClusterState, with_keys: &SlotSet) {
        let shard_slots = state.leader_of(NodeIndex::MYSELF).and_then(|leader| state.node(leader).slots());
        let has_imported_keys = state.importing_from.keys().any(|slot| with_keys.contains(*slot));
        self.is_unfit = !shard_slots.is_some_and(|slots| slots.overlaps(with_keys)) && !has_imported_keys;
    }

    /// Another process has gone on under this node's id. This one is not elected before it has synchronised.
    pub fn note_stale_copy(&mut self) {
        self.is_unfit = true;
    }

    /// This replica could not apply a command of its primary. It is not elected before it has synchronised again.
    pub fn note_divergence(&mut self) {
        (self.is_unfit, self.is_halted, self.facts.place) = (true, true, None);
    }

    /// This node is given a primary. What it knew of the last one says nothing of this one.
    pub fn note_new_primary(&mut self, is_of_another_shard: bool) {
        self.is_new_here |= is_of_another_shard;
        self.primary_history = None;
        self.written = None;
        if let Some(upstream) = &mut self.facts.upstream {
            (upstream.is_linked, upstream.has_synced) = (false, false);
        }
    }

    /// Takes a packet of a node that may be this one's primary. Where there is a link, that knows better.
    pub fn note_history_of(&mut self, state: &ClusterState, sender: NodeIndex, told: &Standing) {
        let Some(place) = told.place.filter(|_| state.myself().primary() == Some(sender)) else { return };
        if !self.is_linked_to_primary() {
            // A successor's offsets go on from this node's. Those of a later history may not count all writes.
            let is_later = self.primary_history.replace(place.history).is_some_and(|known| known != place.history);
            let is_ahead = self.facts.place.is_none_or(|own| own.offset < place.offset);
            self.has_missed_writes |= self.is_disk_failing && (is_later || is_ahead);
        }
    }

    // ---- questions ---------------------------------------------------------------------------------------------------

    pub fn is_disk_failing(&self) -> bool {
        self.is_disk_failing
    }

    /// Whether this replica receives its primary's replication stream.
    pub fn is_linked_to_primary(&self) -> bool {
        self.facts.upstream.is_some_and(|upstream| upstream.is_linked)
    }

    /// Whether replication has a primary, from this machine or from `replicaof`.
    pub fn has_upstream(&self) -> bool {
        self.facts.upstream.is_some()
    }

    /// The files that this node has started from. `None` until it has judged them.
    pub fn files(&self) -> Option<Files> {
        self.files
    }

    /// The same files, while another copy may still show that they are old.
    pub fn uncompared_files(&self) -> Option<Files> {
        self.files.filter(|_| self.is_uncompared)
    }

    /// Whether a node has followed this primary beyond the files that it has started from. These are an older volume then.
    pub fn is_outrun_by(&self, node: &ClusterNode) -> bool {
        self.written.zip(node.contact.standing.place).is_some_and(|(extent, place)| extent.ends_before(&place))
    }

    /// Whether this node has started without a key of its shard, and has not synchronised since.
    pub fn has_started_empty(&self) -> bool {
        self.is_unfit
    }

    /// Where this node's data are, if they are its shard's.
    pub fn own_place(&self, state: &ClusterState) -> Option<HistoryPlace> {
        let is_replica = state.myself().is_replica();
        // With another role the history gets another name, which comes with the next facts.
        let place = self.facts.place.filter(|_| self.has_upstream() == is_replica)?;
        (!is_replica || !self.has_nothing_of_shard()).then_some(place)
    }

    /// Of a replica: whether all that it has is another shard's, or nothing.
    fn has_nothing_of_shard(&self) -> bool {
        let own = self.facts.place.map(|place| place.history);
        self.is_unfit || self.is_new_here && (own.is_none() || own != self.primary_history)
    }

    /// Of a replica: its place, if that is one in the history of its present primary.
    pub fn place_in_step(&self, state: &ClusterState) -> Option<HistoryPlace> {
        self.own_place(state).filter(|place| self.primary_history == Some(place.history))
    }

    /// The offset that every kind of server is told.
    fn offset(&self, state: &ClusterState) -> u64 {
        let place = if state.myself().is_replica() { self.place_in_step(state) } else { self.facts.place };
        place.map_or(0, |place| place.offset)
    }

    /// The state of this replica's data.
    pub fn condition(&self, state: &ClusterState) -> Condition {
        let validity = state.settings.validity();
        match self.facts.upstream.and_then(|upstream| upstream.age_ms) {
            _ if self.is_lacking => Condition::Loading,
            _ if self.is_halted => Condition::Halted,
            _ if self.has_nothing_of_shard() => Condition::Missing,
            None => Condition::Unsynchronised,
            Some(age_ms) if self.has_missed_writes || validity.is_exceeded_by(age_ms) => Condition::Outdated,
            Some(_) => Condition::Current,
        }
    }

    /// Whether this replica may replace a primary that has failed.
    ///
    /// # Errors
    /// The reason why it may not.
    pub fn may_be_elected(&self, state: &ClusterState) -> Result<(), Objection> {
        let copy = DataCopy {
            condition: self.condition(state),
            place: self.own_place(state),
            primary_offset: self.offset(state),
        };
        let candidate =
            Candidate { copy, has_all_writes: state.has_all_writes(), is_disk_failing: self.is_disk_failing };
        let is_unsynchronised = copy.condition == Condition::Unsynchronised;
        let has_majority_restarted = is_unsynchronised && has_majority_restarted(state);
        let predecessor =
            Predecessor::Down { accepts_old_data: state.settings.validity_factor == 0, has_majority_restarted };
        leadership::may_lead(candidate, predecessor, siblings(state).map(ClusterNode::data_copy))
    }

    /// Why this replica would not stand for election if its primary failed now. The caller must add a failing disk.
    pub fn reason_against_election(&self, state: &ClusterState, is_leaving: bool) -> Option<Reason> {
        let of_set = state.is_in_sync().map(|_| Reason::NotInSync);
        let objection = self.may_be_elected(state).err().filter(|objection| *objection != Objection::FailingDisk);
        let of_data = objection.and_then(|_| Reason::of_condition(self.condition(state)).or(of_set));
        let of_settings = state.settings.no_failover.then_some(Reason::NoFailover);
        is_leaving.then_some(Reason::ShuttingDown).or(of_data).or(of_settings)
    }

    /// What this node says of its data.
    pub fn report(&self, state: &ClusterState, circumstances: Circumstances) -> Report {
        let Circumstances { is_leaving, has_lost_data, has_seen_all_primaries } = circumstances;
        // What a primary has added to its stream before it gave way must not make its files look newer.
        let stored = self.uncompared_files().and_then(Files::place).filter(|_| state.myself().is_replica());
        let standing = Standing {
            offset: self.offset(state),
            // The replicas of a restarted primary must go on telling how far they are in its earlier history.
            place: self.own_place(state).filter(|_| !has_lost_data).map(|place| stored.unwrap_or(place)),
            is_last_word: holds_acknowledgements(state),
            stands_back: state.myself().is_replica() && (is_leaving || self.may_be_elected(state).is_err()),
        };
        let (has_synchronised, is_loading) = (self.has_synchronised, self.is_lacking);
        let lifecycle = Lifecycle { is_leaving, has_lost_data, has_seen_all_primaries, has_synchronised, is_loading };
        Report { standing, lifecycle }
    }

    /// Keeps in nodes.conf what the next start must know of the data. `has_lost_data` is true while a restarted primary looks
    /// for newer data.
    pub fn store(&self, state: &mut ClusterState, outbox: &mut Outbox, has_lost_data: bool) {
        let stored = self.to_store(state, has_lost_data);
        outbox.is_unsaved |= std::mem::replace(&mut state.data, stored) != stored;
    }

    fn to_store(&self, state: &ClusterState, has_lost_data: bool) -> StoredData {
        let StoredData { mut last_history, is_outlived } = state.data;
        if self.files.is_none() || has_lost_data || self.is_uncompared && state.myself().is_primary() {
            return state.data;
        }
        let history = self.own_place(state).filter(|_| state.leads_data()).map(|place| place.history);
        if history != last_history {
            last_history = history.filter(|_| state.replicas_of(NodeIndex::MYSELF).next().is_some());
        }
        StoredData {
            last_history,
            is_outlived: is_outlived && state.myself().is_replica() && !self.is_linked_to_primary(),
        }
    }
}

/// Whether a replica's acknowledgements are held back. Once it has told its siblings its last word on a primary that has failed, what
/// that one still writes must not be confirmed: another sibling may take over without it.
pub(super) fn holds_acknowledgements(state: &ClusterState) -> bool {
    let myself = state.myself();
    let primary = myself.primary().filter(|_| myself.is_replica());
    let has_failed = primary.is_some_and(|primary| state.node(primary).has_failed());
    // With an in-sync set, every sibling that can take over has all that is confirmed.
    has_failed && rivals(state).next().is_some() && state.shard_set().is_none()
}

/// Whether a replica may have newer data than this primary: it looks for one after a restart, or is no member of its own set.
pub(super) fn has_lost_data(state: &ClusterState, is_recovering: bool) -> bool {
    is_recovering || state.own_set().is_some_and(|shard| shard.primary() != state.own_member())
}

/// The other replicas of this node's primary.
fn all_siblings(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    let replicas = state.myself().primary().into_iter().flat_map(|primary| state.replicas_of(primary));
    replicas.map(|index| state.node(index)).filter(|node| !node.is_myself())
}

/// Those that answer.
fn siblings(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    all_siblings(state).filter(|node| is_up(node))
}

/// Siblings that could take over as well.
pub(super) fn rivals(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    all_siblings(state).filter(|node| !node.flags().has(NodeFlags::NO_FAILOVER))
}

/// Whether this member of a group stops while its primary goes on, so that its files may lack any number of writes.
pub(super) fn is_outlived(state: &ClusterState) -> bool {
    let primary = state.myself().primary().map(|primary| state.node(primary));
    let serves = |node: &ClusterNode| is_up(node) && !node.contact.lifecycle.is_leaving;
    state.is_in_group() && (state.data.is_outlived || primary.is_some_and(serves))
}

/// Whether a majority of a group has gone down together with its primary, and has restarted from files that name their offsets.
/// One of these members has then run for as long as the primary could take writes.
fn has_majority_restarted(state: &ClusterState) -> bool {
    // A primary that is loading its files accepts connections.
    let is_away = |index| state.node(index).has_failed() && !state.node(index).is_connected;
    if !(state.is_in_group() && state.myself().primary().is_some_and(is_away)) || state.data.is_outlived {
        return false;
    }
    let voters = || siblings(state).filter(|node| state.is_voter(node));
    let copies_count = voters().filter(|node| node.contact.standing.place.is_some()).count();
    voters().all(|node| !node.contact.lifecycle.has_synchronised)
        && usize::from(state.is_voter(state.myself())) + copies_count >= state.quorum()
}
