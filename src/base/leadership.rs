//! The one rule for "may this copy of a shard's data lead?".
//!
//! Elections, a primary that restarts, and the advice of the tools all ask [`may_lead`], and choose among several copies with
//! [`DataCopy::compare`]. The rule judges data and disks. Whether a node is reachable, is shutting down or is configured never
//! to fail over is for the caller to check. `CLUSTER FAILOVER FORCE` and `TAKEOVER` overrule it.

use std::cmp::Ordering;
use std::fmt;

use super::hex::HexId;

/// A replication id in eight bytes: the cluster bus has no room for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryMark(pub u64);

impl HistoryMark {
    /// The mark of a replication id: the same on every node.
    pub fn of(id: &HexId) -> HistoryMark {
        const MIX: u64 = 0x9E37_79B9_7F4A_7C15;
        let (parts, _) = id.as_bytes().as_chunks::<8>();
        HistoryMark(
            parts
                .iter()
                .fold(0, |mark: u64, part| (mark.rotate_left(23) ^ u64::from_be_bytes(*part)).wrapping_mul(MIX)),
        )
    }
}

/// A replication offset, with the history that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryPlace {
    pub history: HistoryMark,
    /// Bytes of the history before this place.
    pub offset: u64,
}

impl HistoryPlace {
    /// Whether data at this place include the data at `other`, as far as the two places tell.
    pub fn covers(&self, other: &HistoryPlace) -> bool {
        self.history == other.history && self.offset >= other.offset
    }
}

/// The state of a replica's data, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// The replica has nothing of this shard.
    Missing,
    /// The replica is loading data, and has only a part of them.
    Loading,
    /// The replica has stopped at a command that it could not apply.
    Halted,
    /// The data come from the node's own files or its own time as a primary. It has not synchronised since.
    Unsynchronised,
    /// The replica has lost its link long before its primary went down.
    Outdated,
    /// The replica has followed a primary until recently.
    Current,
}

impl Condition {
    const ALL: [Condition; 6] =
        [Self::Missing, Self::Loading, Self::Halted, Self::Unsynchronised, Self::Outdated, Self::Current];

    /// The value of `replica_condition` in INFO.
    pub fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Loading => "loading",
            Self::Halted => "halted",
            Self::Unsynchronised => "unsynchronised",
            Self::Outdated => "outdated",
            Self::Current => "current",
        }
    }

    /// The condition with this [`Condition::name`].
    pub fn parse(name: &str) -> Option<Condition> {
        Self::ALL.into_iter().find(|condition| condition.name() == name)
    }
}

/// The settings that say for how long a replica without a link stays [`Condition::Current`].
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// `cluster-replica-validity-factor`. 0 means for ever.
    pub factor: u64,
    pub node_timeout_ms: u64,
    pub replica_ping_ms: u64,
}

impl Validity {
    /// Whether a link that was lost `age_ms` ago makes the replica's data outdated.
    pub fn is_exceeded_by(&self, age_ms: u64) -> bool {
        // So long the primary was down before it was found to be.
        let age_ms = if age_ms > self.node_timeout_ms { age_ms - self.node_timeout_ms } else { age_ms };
        let limit_ms = self.replica_ping_ms.saturating_add(self.node_timeout_ms.saturating_mul(self.factor));
        self.factor > 0 && age_ms > limit_ms
    }
}

/// What a replica has of its shard's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataCopy {
    pub condition: Condition,
    /// `None` if the place is not known, as after a stream that could not be read.
    pub place: Option<HistoryPlace>,
    /// The replica's offset in the latest history of its primary that it knows of. 0 if its data are of another history.
    pub primary_offset: u64,
}

/// A copy that is to lead, and the health of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub copy: DataCopy,
    /// Whether the shard map says that it has every acknowledged write. `None` without an in-sync set.
    pub has_all_writes: Option<bool>,
    pub is_disk_failing: bool,
}

impl Candidate {
    /// A copy of which only the data are known.
    pub fn of(copy: DataCopy) -> Candidate {
        Candidate { copy, has_all_writes: None, is_disk_failing: false }
    }
}

/// The range of offsets within which a node's files end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    pub history: HistoryMark,
    /// The files have all writes up to this offset.
    pub least: u64,
    /// The node has come at least so far, so the files may have any write up to here.
    pub reached: u64,
    /// The node had not passed this offset when the files ended. `None` if they do not tell.
    pub limit: Option<u64>,
}

impl Extent {
    /// Files that end at `place`, and do not tell whether their node has gone on.
    pub fn at(HistoryPlace { history, offset }: HistoryPlace) -> Extent {
        Extent { history, least: offset, reached: offset, limit: None }
    }

    /// Whether a copy at `place` has followed the stream beyond the whole range.
    pub fn ends_before(&self, place: &HistoryPlace) -> bool {
        self.history == place.history && self.limit.is_some_and(|limit| place.offset > limit)
    }
}

/// The files from which a node has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// There were none. `are_expected`: the node keeps files, so it has lost them or had not written them yet.
    Absent { are_expected: bool },
    /// A snapshot, with its place if it names one.
    Snapshot(Option<HistoryPlace>),
    /// Append-only files that may lack their last writes, with their extent if they name one.
    Incomplete(Option<Extent>),
    /// Append-only files with every write that the node has acknowledged, unless the whole volume is an older one.
    Complete(Option<Extent>),
    /// Append-only files that an operator has cut, to go back to them. No other copy counts as newer.
    Rewound,
}

impl Files {
    /// Where the files end, if they tell.
    pub fn extent(self) -> Option<Extent> {
        match self {
            Files::Absent { .. } | Files::Rewound => None,
            Files::Snapshot(place) => place.map(Extent::at),
            Files::Incomplete(extent) | Files::Complete(extent) => extent,
        }
    }

    /// The last place that the files are known to have.
    pub fn place(self) -> Option<HistoryPlace> {
        self.extent().map(|extent| HistoryPlace { history: extent.history, offset: extent.least })
    }
}

/// The primary that a copy would replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predecessor {
    /// It does not answer, so its data are unknown. `accepts_old_data`: the operator prefers old data to an outage.
    /// `has_majority_restarted`: a majority of its group has gone down with it, and is back with the copy and its siblings.
    Down { accepts_old_data: bool, has_majority_restarted: bool },
    /// It has just started. `has_keys`: the files had keys of its slots. `last_history`: the history that it was writing
    /// when it went down, if it has noted that.
    Restarted { files: Files, has_keys: bool, last_history: Option<HistoryMark> },
}

/// Why a copy must not lead. `Display` continues a sentence whose subject is the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objection {
    /// The copy's condition is too bad.
    Unfit(Condition),
    /// Nothing shows that the copy has more than the restarted primary.
    NotNewer,
    /// The shard has an in-sync set, and the copy is no member of it.
    NotInSync,
    /// The node could not take a write.
    FailingDisk,
}

/// Judges whether a copy may take the place of `predecessor`, whose own data are then discarded. `siblings` are the other
/// copies whose nodes answer.
///
/// # Errors
/// The reason why that could lose more than the last writes, which asynchronous replication can always lose.
pub fn may_lead(
    Candidate { copy, has_all_writes, is_disk_failing }: Candidate,
    predecessor: Predecessor,
    siblings: impl IntoIterator<Item = DataCopy>,
) -> Result<(), Objection> {
    match has_all_writes {
        Some(true) if copy.condition == Condition::Loading => return Err(Objection::Unfit(Condition::Loading)),
        Some(false) => return Err(Objection::NotInSync),
        _ if is_disk_failing => return Err(Objection::FailingDisk),
        Some(true) => return Ok(()),
        None => copy.needs(Condition::Unsynchronised)?,
    }
    match predecessor {
        Predecessor::Down { accepts_old_data, .. } if accepts_old_data || copy.condition == Condition::Current => {
            Ok(())
        }
        Predecessor::Down { .. } if copy.condition == Condition::Outdated => Err(Objection::Unfit(copy.condition)),
        Predecessor::Down { has_majority_restarted, .. } => {
            let mut has_most = has_majority_restarted && copy.place.is_some_and(|own| own.offset > 0);
            // Current siblings could lead. This copy is as good if none of them has anything that it lacks.
            let mut covers_current: Option<bool> = None;
            for (condition, place) in siblings.into_iter().filter_map(|other| Some((other.condition, other.place?))) {
                let is_covered = copy.place.is_some_and(|own| own.covers(&place));
                if condition == Condition::Current {
                    *covers_current.get_or_insert(true) &= is_covered;
                }
                has_most &= is_covered;
            }
            if has_most || covers_current == Some(true) { Ok(()) } else { Err(Objection::Unfit(copy.condition)) }
        }
        Predecessor::Restarted { files, has_keys, last_history } => copy.has_more_than(files, has_keys, last_history),
    }
}

impl DataCopy {
    fn needs(&self, least: Condition) -> Result<(), Objection> {
        if self.condition >= least { Ok(()) } else { Err(Objection::Unfit(self.condition)) }
    }

    /// Compares this copy with the files of a restarted primary. The arguments are those of [`Predecessor::Restarted`].
    fn has_more_than(&self, files: Files, has_keys: bool, last_history: Option<HistoryMark>) -> Result<(), Objection> {
        let newer_if = |is_newer: bool| if is_newer { Ok(()) } else { Err(Objection::NotNewer) };
        let is_last = |place: HistoryPlace| Some(place.history) == last_history;
        let has_missed_last = last_history.is_some() && !self.place.is_some_and(is_last);
        match (files, self.place) {
            (Files::Complete(Some(saved)), Some(own)) => newer_if(is_last(own) && saved.ends_before(&own)),
            (Files::Complete(_) | Files::Rewound, _) => Err(Objection::NotNewer),
            // Within one history, the offsets are proof.
            (Files::Snapshot(Some(saved)), Some(own)) if own.history == saved.history => newer_if(!saved.covers(&own)),
            (Files::Incomplete(Some(saved)), Some(own)) if saved.ends_before(&own) => Ok(()),
            // Within the range, the replica must have followed the primary to the last offset that the files know of.
            (Files::Incomplete(Some(saved)), Some(own)) if own.history == saved.history => {
                newer_if(own.offset > saved.least && own.offset >= saved.reached).and(self.needs(Condition::Current))
            }
            // The files are from before the primary's last history. The replica has that history, if only from a file.
            (Files::Snapshot(saved), Some(own)) if is_last(own) => {
                newer_if(saved.is_none_or(|saved| own.offset > saved.offset))
            }
            (Files::Incomplete(Some(_)), Some(own)) if is_last(own) => Ok(()),
            // The two histories may have parted, and then each has writes that the other lacks.
            (Files::Snapshot(_) | Files::Incomplete(Some(_)), _) if has_missed_last => Err(Objection::NotNewer),
            (Files::Incomplete(None), _) if has_missed_last && has_keys => Err(Objection::NotNewer),
            // The primary had just begun to lead, and has noted no history. Offsets go on counting at a promotion.
            (Files::Snapshot(Some(saved)), _) => {
                self.needs(Condition::Current).and(newer_if(self.primary_offset > saved.offset))
            }
            (Files::Absent { are_expected: true }, _) if !has_keys => Ok(()),
            // The primary may be empty by right. A replica's old data would bring deleted keys back.
            (Files::Absent { .. }, _) if !has_keys => self.needs(Condition::Outdated),
            _ if !has_keys => self.needs(Condition::Outdated).and(newer_if(self.primary_offset > 0)),
            // The files name no place. Only a replica that has followed the primary to its end is known to be as new.
            _ => self.needs(Condition::Current).and(newer_if(self.primary_offset > 0)),
        }
    }

    /// Orders two copies of one shard: the greater one has more. Offsets of different histories are not compared.
    pub fn compare(&self, other: &DataCopy) -> Ordering {
        match (self.place, other.place) {
            (Some(own), Some(theirs)) if own.history == theirs.history => own.offset.cmp(&theirs.offset),
            _ if self.primary_offset > 0 || other.primary_offset > 0 => self.primary_offset.cmp(&other.primary_offset),
            _ => self.condition.cmp(&other.condition),
        }
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Unfit(Condition::Missing) => "has no data of its shard",
            Self::Unfit(Condition::Loading) => "has not finished loading its data",
            Self::Unfit(Condition::Halted) => "has halted at a command that it could not apply",
            Self::Unfit(Condition::Unsynchronised) => "has not synchronised since its start",
            Self::Unfit(Condition::Outdated) => "lost its link long before its primary went down",
            Self::FailingDisk => "cannot write its files",
            Self::NotInSync => "is no member of the in-sync set",
            Self::Unfit(Condition::Current) | Self::NotNewer => "has no newer data than its primary",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::{Current, Outdated, Unsynchronised};
    use super::*;
    use crate::base::random::Random;

    fn place(history: u64, offset: u64) -> HistoryPlace {
        HistoryPlace { history: HistoryMark(history), offset }
    }

    /// A copy at `offset` of history 2, which is its primary's latest if `is_in_step`.
    fn copy(condition: Condition, offset: u64, is_in_step: bool) -> DataCopy {
        DataCopy { condition, place: Some(place(2, offset)), primary_offset: if is_in_step { offset } else { 0 } }
    }

    fn down(accepts_old_data: bool, has_majority_restarted: bool) -> Predecessor {
        Predecessor::Down { accepts_old_data, has_majority_restarted }
    }

    #[test]
    fn a_restarted_replica_leads_if_its_siblings_prove_that_it_has_enough() {
        let restarted = |offset| copy(Unsynchronised, offset, false);
        let foreign = |condition| DataCopy { condition, place: Some(place(1, 5)), primary_offset: 0 };
        let witness = DataCopy { condition: Condition::Missing, place: None, primary_offset: 0 };
        // Whether the majority has restarted, the siblings of a copy at offset 100, and whether that may lead.
        for (has_majority_restarted, siblings, expected) in [
            (false, vec![], false),
            (false, vec![restarted(90)], false),
            (false, vec![copy(Current, 100, true)], true),
            (false, vec![copy(Current, 101, true)], false),
            (false, vec![copy(Current, 90, true), copy(Current, 101, true)], false),
            (false, vec![copy(Outdated, 90, true)], false),
            (false, vec![foreign(Current)], false),
            (true, vec![restarted(100), witness], true),
            (true, vec![restarted(90), restarted(101)], false),
            (true, vec![restarted(90), foreign(Unsynchronised)], false),
        ] {
            let verdict =
                may_lead(Candidate::of(restarted(100)), down(false, has_majority_restarted), siblings.clone());
            assert_eq!(verdict.is_ok(), expected, "{has_majority_restarted}, {siblings:?}");
        }
    }

    /// A sibling that stands looks current. So two outdated replicas would vouch for each other.
    #[test]
    fn no_sibling_helps_an_outdated_replica() {
        let verdict = may_lead(Candidate::of(copy(Outdated, 100, true)), down(false, true), [copy(Current, 100, true)]);
        assert_eq!(verdict, Err(Objection::Unfit(Outdated)));
    }

    #[test]
    fn the_shard_map_and_the_disk_come_before_the_offset() {
        use Objection::{FailingDisk, NotInSync, Unfit};
        for (condition, has_all_writes, is_disk_failing, expected) in [
            (Unsynchronised, Some(true), false, Ok(())),
            (Condition::Missing, Some(true), false, Ok(())),
            (Condition::Loading, Some(true), false, Err(Unfit(Condition::Loading))),
            (Current, Some(false), false, Err(NotInSync)),
            (Current, Some(true), true, Err(FailingDisk)),
            (Current, None, true, Err(FailingDisk)),
        ] {
            let candidate = Candidate { copy: copy(condition, 100, true), has_all_writes, is_disk_failing };
            assert_eq!(may_lead(candidate, down(false, false), []), expected, "{candidate:?}");
        }
    }

    #[test]
    fn each_predecessor_needs_its_least_condition() {
        let with_keys = |files| Predecessor::Restarted { files, has_keys: true, last_history: None };
        let empty = |files| Predecessor::Restarted { files, has_keys: false, last_history: None };
        let after =
            |last, files| Predecessor::Restarted { files, has_keys: true, last_history: Some(HistoryMark(last)) };
        let snapshot = |history, offset| Files::Snapshot(Some(place(history, offset)));
        let range =
            |history, least, reached, limit| Some(Extent { history: HistoryMark(history), least, reached, limit });
        let marked = |history, offset| Files::Incomplete(range(history, offset, offset, Some(offset)));
        // The least condition of a copy at offset 100 that is in step, and of one that is not.
        for (predecessor, expected) in [
            (down(false, false), [Some(Current); 2]),
            (down(true, false), [Some(Unsynchronised); 2]),
            (with_keys(Files::Complete(None)), [None; 2]),
            (empty(Files::Complete(None)), [None; 2]),
            (after(2, Files::Complete(range(2, 50, 50, Some(99)))), [Some(Unsynchronised); 2]),
            (after(2, Files::Complete(range(2, 50, 50, Some(100)))), [None; 2]),
            (after(2, Files::Complete(range(2, 50, 50, None))), [None; 2]),
            (after(3, Files::Complete(range(2, 50, 50, Some(99)))), [None; 2]),
            (after(2, Files::Incomplete(range(2, 50, 100, Some(200)))), [Some(Current); 2]),
            (after(2, Files::Incomplete(range(2, 50, 101, Some(200)))), [None; 2]),
            (after(3, snapshot(3, 99)), [None; 2]),
            (after(3, Files::Snapshot(None)), [None; 2]),
            (after(3, Files::Incomplete(None)), [None; 2]),
            (with_keys(snapshot(2, 99)), [Some(Unsynchronised); 2]),
            (with_keys(snapshot(2, 100)), [None; 2]),
            (empty(snapshot(2, 100)), [None; 2]),
            (with_keys(snapshot(1, 99)), [Some(Current), None]),
            (with_keys(snapshot(1, 100)), [None; 2]),
            (after(2, snapshot(1, 99)), [Some(Unsynchronised); 2]),
            (after(2, snapshot(1, 100)), [None; 2]),
            (after(2, snapshot(2, 100)), [None; 2]),
            (after(2, Files::Snapshot(None)), [Some(Unsynchronised); 2]),
            (after(3, snapshot(1, 99)), [None; 2]),
            (with_keys(Files::Snapshot(None)), [Some(Current), None]),
            (with_keys(Files::Incomplete(None)), [Some(Current), None]),
            (with_keys(marked(2, 99)), [Some(Unsynchronised); 2]),
            (with_keys(marked(2, 100)), [None; 2]),
            (after(2, marked(1, 5000)), [Some(Unsynchronised); 2]),
            (after(3, marked(3, 0)), [None; 2]),
            (after(3, marked(1, 99)), [None; 2]),
            (empty(snapshot(1, 99)), [Some(Current), None]),
            (empty(snapshot(1, 100)), [None; 2]),
            (empty(Files::Snapshot(None)), [Some(Outdated), None]),
            (empty(Files::Incomplete(None)), [Some(Outdated), None]),
            (with_keys(Files::Absent { are_expected: true }), [Some(Current), None]),
            (empty(Files::Absent { are_expected: false }), [Some(Outdated); 2]),
            (empty(Files::Absent { are_expected: true }), [Some(Unsynchronised); 2]),
        ] {
            let least = |is_in_step| {
                Condition::ALL
                    .into_iter()
                    .find(|&it| may_lead(Candidate::of(copy(it, 100, is_in_step)), predecessor, []).is_ok())
            };
            assert_eq!([true, false].map(least), expected, "{predecessor:?}");
        }
    }

    #[test]
    fn offsets_of_different_histories_are_not_compared() {
        let in_step = copy(Current, 10, true);
        let earlier = |offset| DataCopy { condition: Current, place: Some(place(1, offset)), primary_offset: 0 };
        assert_eq!(in_step.compare(&earlier(1000)), Ordering::Greater);
        assert_eq!(earlier(1000).compare(&in_step), Ordering::Less);
        assert_eq!(earlier(1000).compare(&earlier(999)), Ordering::Greater);
        assert_eq!(earlier(1).compare(&copy(Unsynchronised, 1000, false)), Ordering::Greater);
        // Redis and Valkey tell an offset alone.
        let other_server = DataCopy { condition: Current, place: None, primary_offset: 11 };
        assert_eq!(in_step.compare(&other_server), Ordering::Less);
    }

    #[test]
    fn marks_tell_ids_apart() {
        let mut random = Random::new(1);
        let marks: std::collections::HashSet<u64> =
            (0..10_000).map(|_| HistoryMark::of(&HexId::random(&mut random)).0).collect();
        assert_eq!(marks.len(), 10_000);
    }
}
