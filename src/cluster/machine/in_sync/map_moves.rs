//! Slots that move between shards with in-sync sets. One change of the shard map decides, in place of a claim.
//!
//! ```text
//! target   notes the map's version -> asks for the grant
//! source   holds reads and writes of the slots, and grants them
//! target   proposes the move, if the source's shard has not changed since that version
//! source   learns the map: the slots are gone. Or it gives its shard a new version, and then serves them again
//! ```

use super::SyncState;
use crate::base::hex::HexId;
use crate::base::slot::{Slot, SlotSet};
use crate::cluster::machine::Now;
use crate::cluster::machine::scope::{Reader, Scope};
use crate::cluster::state::ClusterState;
use crate::cluster::sync::map::Version;

/// The moves of this node. Each has the name of its job.
#[derive(Clone, Debug, Default)]
pub(super) struct Moves {
    /// The version of the map at which this node has asked for each grant.
    asked: Vec<(HexId, Version)>,
    granted: Vec<GrantedMove>,
    /// The grants of this node for which it has begun a fence.
    revoked: Vec<HexId>,
}

/// Slots that a source has granted to this node.
#[derive(Clone, Debug)]
struct GrantedMove {
    job: HexId,
    source: HexId,
    slots: Box<SlotSet>,
    asked_at: Version,
}

impl SyncState {
    /// Says whether slots are on their way to this node. A primary without slots needs a set for that.
    pub fn note_importing(&mut self, is_importing: bool) {
        self.is_importing = is_importing;
        if !is_importing {
            self.moves.asked.clear();
        }
    }

    /// This node is about to ask for the grant of a job.
    pub fn note_grant_request(&mut self, state: &ClusterState, job: HexId) {
        self.moves.asked.push((job, state.map().version));
    }

    /// The source has granted the slots. [`take_move_outcomes`] tells when it is known whether they have come.
    pub fn propose_move(&mut self, job: HexId, source: HexId, slots: Box<SlotSet>) {
        let asked = self.moves.asked.iter().find(|(name, _)| *name == job);
        let asked_at = asked.map_or(0, |(_, version)| *version);
        self.moves.granted.push(GrantedMove { job, source, slots, asked_at });
    }

    pub(super) fn has_proposed_move(&self) -> bool {
        !self.moves.granted.is_empty()
    }

    /// This node has no grants any more.
    pub fn forget_revoked_grants(&mut self) {
        self.moves.revoked.clear();
    }
}

/// Why this node cannot grant slots to `target` under the map. `Ok(false)`: the target must first learn the map.
///
/// # Errors
/// The reason, for the job's message.
pub fn may_grant(reader: Reader<'_, SyncState>, now: Now, target: &HexId) -> Result<bool, &'static str> {
    if !reader.state.map().is_on() {
        return Ok(true);
    }
    let Some(index) = reader.state.find(target) else { return Err("The target was forgotten") };
    let contact = &reader.state.node(index).contact;
    match contact.sync {
        None if contact.has_spoken => Err("The target does not know replication-mode sync"),
        _ if reader.state.own_set().is_none() => Err("The source has no in-sync set yet. Please try again"),
        sync => {
            Ok(super::is_serving(reader, now) && sync.is_some_and(|sync| sync.version >= reader.state.map().version))
        }
    }
}

/// Returns the jobs whose outcome is known now, each with whether its slots are this node's.
pub fn take_move_outcomes(scope: &mut Scope<'_, SyncState>) -> Vec<(HexId, bool)> {
    let mut outcomes = Vec::new();
    for granted in std::mem::take(&mut scope.own.moves.granted) {
        let has_come = scope.state.myself().slots().is_some_and(|own| granted.slots.without(own).is_empty());
        if scope.state.myself().is_replica() {
            // Its successor decides what becomes of the keys.
        } else if has_come || !is_grant_valid(scope.state, &granted) {
            outcomes.push((granted.job, has_come));
        } else {
            scope.own.moves.granted.push(granted);
        }
    }
    outcomes
}

/// Takes back the grant of a job. Returns true once its target can no longer take the slots.
pub fn revoke_grant(scope: &mut Scope<'_, SyncState>, job: HexId) -> bool {
    if !scope.own.moves.revoked.contains(&job) {
        scope.own.moves.revoked.push(job);
        super::require_fence(scope);
    }
    scope.own.fence.is_none()
}

/// Whether the source still has the slots, and has neither taken its grant back nor been replaced.
fn is_grant_valid(state: &ClusterState, granted: &GrantedMove) -> bool {
    let source = state.map().led_by(&granted.source);
    source.is_some_and(|source| source.version <= granted.asked_at && granted.slots.without(&source.slots).is_empty())
}

/// The slots that this primary may add to its shard in the next version.
pub(super) fn takeable_slots(reader: Reader<'_, SyncState>, now: Now) -> impl Iterator<Item = Slot> {
    let is_serving = super::is_serving(reader, now);
    let valid =
        reader.own.moves.granted.iter().filter(move |granted| is_serving && is_grant_valid(reader.state, granted));
    valid.flat_map(|granted| granted.slots.iter())
}
