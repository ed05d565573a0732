//! What this node has of its shard's data: the facts that `base::leadership` judges, and that other nodes are told.
//!
//! A replica keeps its data and its place in their history when it is given another primary. They count as that primary's once the two
//! have synchronised, fully or partially; until then the replica tells the offset 0, which every kind of server understands. Its like
//! are told the true place as well: when a new primary dies before anybody has synchronised with it, that decides.

use super::Machine;
use crate::base::leadership::{
    Condition, DataCopy, Files, HistoryMark, HistoryPlace, Objection, Predecessor, Validity,
};
use crate::base::slot::SlotSet;
use crate::base::verdict::Reason;
use crate::cluster::node::NodeIndex;
use crate::cluster::standing::{Kin, Lifecycle, SYNC_REVISION, Standing};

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
    pub(super) facts: DataFacts,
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
    /// The files that this node has started from. `None` until it has judged them, and so may announce a history.
    pub(super) files: Option<Files>,
}

impl OwnData {
    /// The data are those of the shard now.
    fn note_shard_data(&mut self) {
        (self.is_new_here, self.is_unfit, self.is_halted) = (false, false, false);
    }
}

impl Machine {
    /// Says what the data are like. True when a manual failover waits for them and they are there: `tick` at once.
    pub fn note_data(&mut self, mut facts: DataFacts) -> bool {
        let before = self.standing().offset;
        // What still comes behind the last word is confirmed to nobody, and siblings do not hear of it: they would disagree on who has most.
        if let (Some(old), Some(new)) = (self.data.facts.place, &mut facts.place)
            && new.history == old.history
            && self.holds_acknowledgements()
        {
            *new = old;
        }
        let offset_of = |facts: &DataFacts| facts.place.map_or(0, |place| place.offset);
        let has_grown = offset_of(&facts) > offset_of(&self.data.facts);
        self.data.facts = facts;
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
        self.note_last_history();
        // Others show a replica to clients, and reckon with it, from now on.
        self.has_news |= before == 0 && self.state.myself().is_replica() && self.standing().offset != 0;
        self.is_paused_place_reached()
    }

    /// Keeps the history that this primary writes in nodes.conf. After a crash, that shows which files of its replicas are
    /// newer than its own snapshot.
    pub(super) fn note_last_history(&mut self) {
        if self.data.files.is_none() || self.has_lost_data() {
            return;
        }
        let history = self.own_place().filter(|_| self.state.leads_data()).map(|place| place.history);
        if history != self.state.last_history {
            let history = history.filter(|_| self.state.replicas_of(NodeIndex::MYSELF).next().is_some());
            self.is_unsaved |= std::mem::replace(&mut self.state.last_history, history) != history;
        }
    }

    /// This node has started, and has keys of these slots. If none of them belongs to its shard,
    /// it is not elected before it has synchronised. This holds for a primary too: it may have been replaced.
    pub fn note_start(&mut self, with_keys: &SlotSet) {
        self.group.has_data = !with_keys.is_empty();
        let shard_slots = self.state.leader_of(NodeIndex::MYSELF).and_then(|leader| self.state.node(leader).slots());
        let has_imported_keys = self.state.importing_from.keys().any(|slot| with_keys.contains(*slot));
        self.data.is_unfit = !shard_slots.is_some_and(|slots| slots.overlaps(with_keys)) && !has_imported_keys;
    }

    /// This replica could not apply a command of its primary. It is not elected before it has synchronised again.
    pub fn note_diverged_data(&mut self) {
        (self.data.is_unfit, self.data.is_halted, self.data.facts.place) = (true, true, None);
        self.renew_copy();
    }

    /// Says whether this replica is without data for now, as while its primary's are loaded in place of its own: it does not take over
    /// then, whoever orders it.
    pub fn note_lack_of_data(&mut self, is_lacking: bool) {
        self.data.is_lacking = is_lacking;
    }

    /// This node's data, or its files, are about to lack what it has acknowledged. So it leaves its in-sync set.
    pub fn leave_set(&mut self) {
        self.renew_copy();
    }

    /// Whether this is the address of the primary that the runtime was last told to follow.
    pub fn follows(&self, host: &str, port: u16) -> bool {
        self.following
            .as_ref()
            .is_some_and(|following| following.port == port && following.ip.eq_ignore_ascii_case(host))
    }

    /// Whether a replica's acknowledgements are held back. Once it has told its siblings its last word on a primary that has failed, what
    /// that one still writes must not be confirmed: another sibling may take over without it.
    pub fn holds_acknowledgements(&self) -> bool {
        let myself = self.state.myself();
        let primary = myself.primary.filter(|_| myself.is_replica());
        let has_failed = primary.is_some_and(|primary| self.state.node(primary).has_failed());
        // With an in-sync set, every sibling that can take over has all that is confirmed.
        has_failed && !self.rivals().is_empty() && self.state.shard_set().is_none()
    }

    /// This node is given a primary: what it knew of the one before says nothing of this one.
    pub(super) fn note_new_primary(&mut self, primary: NodeIndex) {
        let is_of_another_shard = !self.is_one_shard(NodeIndex::MYSELF, primary);
        self.data.is_new_here |= is_of_another_shard;
        if is_of_another_shard {
            self.renew_copy();
        }
        self.data.primary_history = None;
        if let Some(upstream) = &mut self.data.facts.upstream {
            (upstream.is_linked, upstream.has_synced) = (false, false);
        }
    }

    /// A packet of a node that may be this one's primary. Where there is a link, that knows better.
    pub(super) fn note_history_of(&mut self, sender: NodeIndex, told: &Standing) {
        if let Some(place) = told.place
            && self.state.myself().primary == Some(sender)
            && !self.is_linked_to_primary()
        {
            self.data.primary_history = Some(place.history);
        }
    }

    /// Whether this replica receives its primary's replication stream.
    pub(super) fn is_linked_to_primary(&self) -> bool {
        self.data.facts.upstream.is_some_and(|upstream| upstream.is_linked)
    }

    /// Where this node's data are, if they are its shard's.
    pub(super) fn own_place(&self) -> Option<HistoryPlace> {
        let (data, is_replica) = (&self.data, self.state.myself().is_replica());
        // With another role the history gets another name, which comes with the next facts.
        let place = data.facts.place.filter(|_| data.facts.upstream.is_some() == is_replica)?;
        (!is_replica || !self.has_nothing_of_shard()).then_some(place)
    }

    /// Of a replica: whether all that it has is another shard's, or nothing.
    fn has_nothing_of_shard(&self) -> bool {
        let (data, own) = (&self.data, self.data.facts.place.map(|place| place.history));
        data.is_unfit || data.is_new_here && (own.is_none() || own != data.primary_history)
    }

    /// Of a replica: its place, if that is one in the history of its present primary.
    pub(super) fn place_in_step(&self) -> Option<HistoryPlace> {
        self.own_place().filter(|place| self.data.primary_history == Some(place.history))
    }

    /// What this node says of its data.
    pub(super) fn standing(&self) -> Standing {
        let place = match self.state.myself().is_replica() {
            true => self.place_in_step(),
            false => self.data.facts.place,
        };
        Standing {
            offset: place.map_or(0, |place| place.offset),
            // The replicas of a restarted primary must go on telling how far they are in its earlier history.
            place: self.own_place().filter(|_| !self.has_lost_data()),
            is_last_word: self.holds_acknowledgements(),
            stands_back: self.state.myself().is_replica() && (self.may_be_elected().is_err() || self.is_leaving()),
        }
    }

    /// The same for the header of a packet.
    pub(super) fn own_kin(&self, standing: &Standing) -> Kin {
        let Standing { place, is_last_word, stands_back, .. } = *standing;
        let (map_version, wants_sync) = (self.state.map().version, self.state.settings.wants_sync);
        let (lifecycle, revision) = (self.lifecycle(), SYNC_REVISION);
        Kin { place, is_last_word, stands_back, lifecycle, revision, map_version, wants_sync }
    }

    pub(super) fn lifecycle(&self) -> Lifecycle {
        Lifecycle {
            is_leaving: self.is_leaving(),
            has_lost_data: self.has_lost_data(),
            has_seen_all_primaries: self.has_seen_all_primaries(),
            has_synchronised: self.data.has_synchronised,
            is_loading: self.data.is_lacking,
        }
    }

    /// Whether this node has started without a key of its shard, and has not synchronised since.
    pub fn has_started_empty(&self) -> bool {
        self.data.is_unfit
    }

    /// Whether this replica's data allow it to replace a primary that has failed.
    ///
    /// # Errors
    /// The reason why they do not.
    pub(super) fn may_be_elected(&self) -> Result<(), Objection> {
        match self.is_in_sync() {
            Some(true) if self.data.is_lacking => return Err(Objection::Unfit(Condition::Loading)),
            Some(true) => return Ok(()),
            Some(false) => return Err(Objection::NotInSync),
            None => {}
        }
        let copy = DataCopy {
            condition: self.condition(),
            place: self.own_place(),
            primary_offset: self.place_in_step().map_or(0, |place| place.offset),
        };
        copy.may_replace(Predecessor::Down { accepts_old_data: self.state.settings.validity_factor == 0 })
    }

    /// Why this replica would not stand for election if its primary failed now.
    pub fn reason_against_election(&self) -> Option<Reason> {
        let of_set = self.is_in_sync().map(|_| Reason::NotInSync);
        let of_data = self.may_be_elected().err().and_then(|_| Reason::of_condition(self.condition()).or(of_set));
        let of_settings = self.state.settings.no_failover.then_some(Reason::NoFailover);
        self.is_leaving().then_some(Reason::ShuttingDown).or(of_data).or(of_settings)
    }

    /// The state of this replica's data.
    pub fn condition(&self) -> Condition {
        match self.data.facts.upstream.and_then(|upstream| upstream.age_ms) {
            _ if self.data.is_lacking => Condition::Loading,
            _ if self.data.is_halted => Condition::Halted,
            _ if self.has_nothing_of_shard() => Condition::Missing,
            None => Condition::Unsynchronised,
            Some(age_ms) if self.is_too_old(age_ms) => Condition::Outdated,
            Some(_) => Condition::Current,
        }
    }

    /// Whether a link that was lost `age_ms` ago exceeds `cluster-replica-validity-factor`.
    fn is_too_old(&self, age_ms: u64) -> bool {
        let settings = &self.state.settings;
        let validity = Validity {
            factor: settings.validity_factor,
            node_timeout_ms: settings.node_timeout_ms,
            replica_ping_ms: settings.replica_ping_ms,
        };
        validity.is_exceeded_by(age_ms)
    }
}
