//! The one rule for "may this copy of a shard's data lead?".
//!
//! Elections, a primary that restarts, and the advice of the tools all ask [`DataCopy::may_replace`], and choose among
//! several copies with [`DataCopy::compare`]. The rule judges data. Whether a node is reachable, is shutting down or is
//! configured never to fail over is for the caller to check. `CLUSTER FAILOVER FORCE` and `TAKEOVER` overrule it.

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

/// The files from which a primary has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// There were none. `are_expected`: the node keeps files, so it has lost them or had not written them yet.
    Absent { are_expected: bool },
    /// A snapshot, with its place if it names one.
    Snapshot(Option<HistoryPlace>),
    /// Append-only files that may lack their last writes.
    Incomplete,
    /// Append-only files with every write that the node has acknowledged.
    Complete,
}

/// The primary that a copy would replace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Predecessor {
    /// It does not answer, so its data are unknown. `accepts_old_data`: the operator prefers old data to an outage.
    Down { accepts_old_data: bool },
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

impl DataCopy {
    /// Judges whether this copy may take the place of `predecessor`, whose own data are then discarded.
    ///
    /// # Errors
    /// The reason why that could lose more than the last writes, which asynchronous replication can always lose.
    pub fn may_replace(&self, predecessor: Predecessor) -> Result<(), Objection> {
        let needs = |least| if self.condition >= least { Ok(()) } else { Err(Objection::Unfit(self.condition)) };
        let newer_if = |is_newer: bool| if is_newer { Ok(()) } else { Err(Objection::NotNewer) };
        needs(Condition::Unsynchronised)?;
        let (files, has_keys, last_history) = match predecessor {
            Predecessor::Down { accepts_old_data: true } => return Ok(()),
            Predecessor::Down { accepts_old_data: false } => return needs(Condition::Current),
            Predecessor::Restarted { files, has_keys, last_history } => (files, has_keys, last_history),
        };
        match (files, self.place) {
            (Files::Complete, _) => Err(Objection::NotNewer),
            // Within one history, the offsets are proof.
            (Files::Snapshot(Some(saved)), Some(own)) if own.history == saved.history => newer_if(!saved.covers(&own)),
            // The snapshot is from before the primary's last history. The replica has that history, if only from a file.
            (Files::Snapshot(saved), Some(own)) if Some(own.history) == last_history => {
                newer_if(saved.is_none_or(|saved| own.offset > saved.offset))
            }
            // Offsets go on counting when a node starts from a snapshot or is promoted. So a replica that has followed
            // the primary beyond the snapshot's offset has what was written after the snapshot.
            (Files::Snapshot(Some(saved)), _) => {
                needs(Condition::Outdated).and(newer_if(self.primary_offset > saved.offset))
            }
            (Files::Absent { are_expected: true }, _) if !has_keys => Ok(()),
            // The primary may be empty by right. A replica's old data would bring deleted keys back.
            (Files::Absent { .. }, _) if !has_keys => needs(Condition::Outdated),
            _ if !has_keys => needs(Condition::Outdated).and(newer_if(self.primary_offset > 0)),
            // The files name no place. Only a replica that has followed the primary to its end is known to be as new.
            _ => needs(Condition::Current).and(newer_if(self.primary_offset > 0)),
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

    #[test]
    fn each_predecessor_needs_its_least_condition() {
        let with_keys = |files| Predecessor::Restarted { files, has_keys: true, last_history: None };
        let empty = |files| Predecessor::Restarted { files, has_keys: false, last_history: None };
        let after =
            |last, files| Predecessor::Restarted { files, has_keys: true, last_history: Some(HistoryMark(last)) };
        let snapshot = |history, offset| Files::Snapshot(Some(place(history, offset)));
        // The least condition of a copy at offset 100 that is in step, and of one that is not.
        for (predecessor, expected) in [
            (Predecessor::Down { accepts_old_data: false }, [Some(Current); 2]),
            (Predecessor::Down { accepts_old_data: true }, [Some(Unsynchronised); 2]),
            (with_keys(Files::Complete), [None; 2]),
            (empty(Files::Complete), [None; 2]),
            (with_keys(snapshot(2, 99)), [Some(Unsynchronised); 2]),
            (with_keys(snapshot(2, 100)), [None; 2]),
            (empty(snapshot(2, 100)), [None; 2]),
            (with_keys(snapshot(1, 99)), [Some(Outdated), None]),
            (with_keys(snapshot(1, 100)), [None; 2]),
            (after(2, snapshot(1, 99)), [Some(Unsynchronised); 2]),
            (after(2, snapshot(1, 100)), [None; 2]),
            (after(2, snapshot(2, 100)), [None; 2]),
            (after(2, Files::Snapshot(None)), [Some(Unsynchronised); 2]),
            (after(3, snapshot(1, 99)), [Some(Outdated), None]),
            (with_keys(Files::Snapshot(None)), [Some(Current), None]),
            (with_keys(Files::Incomplete), [Some(Current), None]),
            (empty(snapshot(1, 99)), [Some(Outdated), None]),
            (empty(snapshot(1, 100)), [None; 2]),
            (empty(Files::Snapshot(None)), [Some(Outdated), None]),
            (empty(Files::Incomplete), [Some(Outdated), None]),
            (with_keys(Files::Absent { are_expected: true }), [Some(Current), None]),
            (empty(Files::Absent { are_expected: false }), [Some(Outdated); 2]),
            (empty(Files::Absent { are_expected: true }), [Some(Unsynchronised); 2]),
        ] {
            let least = |is_in_step| {
                Condition::ALL.into_iter().find(|&it| copy(it, 100, is_in_step).may_replace(predecessor).is_ok())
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
