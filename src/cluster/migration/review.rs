//! What a change in the cluster means for the jobs: their slots may have another owner, or this node another role.

use super::{End, Event, Job, Jobs, Owner, State};
use crate::base::hex::HexId;
use crate::cluster::state::ClusterState;

impl Jobs {
    /// Returns the events that follow from the state of the cluster, each with the name of its job.
    pub fn review(&self, state: &ClusterState) -> Vec<(HexId, Event)> {
        let is_replica = state.myself().is_replica();
        let has_come = |job: &Job| state.own_set().is_some_and(|shard| shard.slots.overlaps(&job.slots));
        let event = |job: &Job| match (job.is_only_known(), is_replica) {
            (true, true) => None,
            // Its predecessor may have proposed the move. The shard map says whether the slots have come.
            (true, false)
                if state.outlook.is_unconfirmed || state.outlook.has_lost_data && state.own_set().is_some() =>
            {
                None
            }
            (true, false) if has_come(job) => Some(Event::Claimed(Ok(()))),
            (true, false) => Some(Event::Promoted),
            // A source that has given all its slots away may be its target's replica by now.
            (false, true) if job.end == End::Export && owner(state, job) == Owner::Target => {
                Some(Event::Owned(Owner::Target))
            }
            (false, true) => Some(Event::Demoted),
            // It would never be granted the slots, and writes would be held in vain.
            (false, false)
                if job.end == End::Export && job.state != State::FailoverGranted && !is_target_known(state, job) =>
            {
                Some(Event::Broken("The target was forgotten".to_owned()))
            }
            (false, false) => Some(Event::Owned(owner(state, job))),
        };
        self.iter().filter(|job| !job.state.is_over()).filter_map(|job| Some((job.name, event(job)?))).collect()
    }
}

fn is_target_known(state: &ClusterState, job: &Job) -> bool {
    job.target.is_some_and(|target| state.find(&target).is_some())
}

/// Who owns the slots of a job.
fn owner(state: &ClusterState, job: &Job) -> Owner {
    let owner_of = |slot| match state.owner(slot).map(|owner| state.node(owner).id) {
        None => Owner::Other,
        id if id == job.source => Owner::Source,
        id if id == job.target => Owner::Target,
        _ => Owner::Other,
    };
    // The source may believe the target's claim of some slots only after it has asked again. It must hold all writes until then.
    let is_granted = job.end == End::Export && job.state == State::FailoverGranted;
    let join = |one, other| match (one, other) {
        _ if one == other => one,
        (Owner::Source, Owner::Target) | (Owner::Target, Owner::Source) if is_granted => Owner::Source,
        _ => Owner::Other,
    };
    job.slots.iter().map(owner_of).reduce(join).unwrap_or(Owner::Other)
}
