//! A primary whose files look whole compares them with the other copies, because its volume may be an older one.
//!
//! A restarted primary waits in any case: for news from the cluster, or for the members of its in-sync set. The comparison uses
//! that time. A replica gets no full synchronisation before it has told its offset.
//!
//! ```text
//! without a set   a replica is beyond the range of the files  ->  `recovery` asks it to take over
//! with a set      an electable copy has a higher offset       ->  the primary yields, and the members hold an election
//! ```
//!
//! Any electable copy may lead, and their offsets never fall, also from one history to the next. So the highest one has
//! every acknowledged write, unless all volumes are old. A primary that yields stays a member.
//!
//! A member that does not answer in time leaves the set, and the primary serves without it. If it returns as a *late copy*,
//! with writes beyond the range of the files, both have writes that the other lacks. It keeps its data until an operator chooses.

use super::recovery::Recovery;
use super::{Failover, steps};
use crate::base::hex::HexId;
use crate::base::leadership::{Files, HistoryPlace};
use crate::cluster::machine::Now;
use crate::cluster::machine::data::OwnData;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::may_take_over;
use crate::cluster::state::{ClusterState, Health};

/// A copy that may be ahead only by PINGs or unacknowledged writes gets so many node timeouts to take over, and at least so long.
const YIELD_TIMEOUTS: u64 = 2;
const YIELD_MIN_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Comparison {
    pub is_yielding: bool,
    /// When this primary has first yielded, in monotonic milliseconds.
    yielded_ms: Option<u64>,
    /// The late copy that the log has named.
    reported: Option<HexId>,
}

/// Draws the conclusions of a step. `is_serving` tells whether this node answers under its set. Returns true when the
/// comparison is over.
pub fn compare_copies(scope: &mut Scope<'_, Failover>, now: Now, files: Files, is_serving: bool) -> bool {
    let state = &*scope.state;
    if state.own_set().is_some() {
        // An election that waits for disks may take longer.
        let is_in_overtime = scope.own.has_granted_time(now.ms);
        let comparison = &mut scope.own.comparison;
        let waited_ms =
            comparison.yielded_ms.filter(|_| !is_in_overtime).map_or(0, |since_ms| now.ms.saturating_sub(since_ms));
        let rival = rival(state, files, scope.others.data, waited_ms);
        if let Some(rival) = rival.filter(|_| !comparison.is_yielding) {
            comparison.yielded_ms.get_or_insert(now.ms);
            tracing::warn!(
                "Replica {rival} is further than the files of this master, which waits for it to take over."
            );
        }
        comparison.is_yielding = rival.is_some();
        return is_serving && rival.is_none();
    }
    scope.own.comparison = Comparison::default();
    if state.myself().is_replica() {
        // It may be elected with nothing but its files.
        return state.shard_set().is_none() || scope.others.data.is_linked_to_primary();
    }
    if scope.own.is_recovering() || !state.leads_data() || state.health() == Health::Ok {
        return true;
    }
    if Recovery::begin(state, now.ms, files, true).is_some_and(|recovery| recovery.successor(state).is_some()) {
        steps::look_for_newer_data(scope, now, files);
        return true;
    }
    state.replicas_of(NodeIndex::MYSELF).all(|index| has_answered(state.node(index)))
}

/// The copy to which the primary of a set must yield, after it has done so for `waited_ms`.
fn rival(state: &ClusterState, files: Files, data: &OwnData, waited_ms: u64) -> Option<HexId> {
    let shard = state.own_set().filter(|shard| shard.primary() == state.own_member())?;
    let own_offset = files.place().map_or(0, |place| place.offset);
    let present = data.own_place(state);
    let is_patient = waited_ms < (YIELD_TIMEOUTS * state.timeout_ms()).max(YIELD_MIN_MS);
    let is_rival = |node: &&ClusterNode| {
        let standing = node.contact.standing;
        let is_copied = |place: &HistoryPlace| present.is_some_and(|present| present.history == place.history);
        let Some(place) = standing.place.filter(|place| !is_copied(place) && !standing.stands_back) else {
            return false;
        };
        let knows_more = node.contact.sync.is_some_and(|sync| sync.version > state.map().version);
        let is_electable = knows_more || shard.electable().any(|member| member.node == node.id);
        is_electable && (data.is_outrun_by(node) || place.offset > own_offset && is_patient && may_take_over(node))
    };
    state.replicas_of(NodeIndex::MYSELF).map(|index| state.node(index)).find(is_rival).map(|node| node.id)
}

/// Whether this primary must not replace the data of a node yet, because it has not compared them with its files.
pub fn may_have_more(reader: Reader<'_, Failover>, id: &HexId) -> bool {
    let Some(node) = reader.state.find(id).map(|index| reader.state.node(index)) else { return false };
    match reader.others.data.uncompared_files() {
        Some(_) => !has_answered(node) || node.primary() != Some(NodeIndex::MYSELF),
        // The first answer of a late replica may still show that the files were old (`in_sync::floors`).
        None => reader.state.own_set().is_some() && (!has_answered(node) || reader.others.data.is_outrun_by(node)),
    }
}

/// A replica that has returned with writes which this primary's files lacked, after the comparison was over.
pub fn late_copy(reader: Reader<'_, Failover>) -> Option<HexId> {
    let (state, data) = (reader.state, reader.others.data);
    state.own_set().filter(|_| data.uncompared_files().is_none())?;
    let mut replicas = state.replicas_of(NodeIndex::MYSELF).map(|index| state.node(index));
    replicas.find(|node| data.is_outrun_by(node)).map(|node| node.id)
}

/// Periodic work: tells the operator once of each late copy.
pub fn report_late_copy(scope: &mut Scope<'_, Failover>) {
    let late = late_copy(scope.reader());
    if std::mem::replace(&mut scope.own.comparison.reported, late) != late
        && let Some(id) = late
    {
        tracing::warn!(
            "This master has started on an older volume, and has served without replica {id}. That replica has writes \
             which this master lacks, so it is not synchronised. Send FAILOVER FORCE ACCEPT-DATA-LOSS to the node whose \
             data you want to keep."
        );
    }
}

/// Whether a node has answered a ping of this process.
fn has_answered(node: &ClusterNode) -> bool {
    node.contact.answered_ms > 0
}
