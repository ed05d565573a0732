//! What replicas must have: their shard's data when they are elected, and the writes that `WAIT` has confirmed.

use super::super::history::{Incident, IncidentKind, MissingOnReplica};
use super::super::plan::Persistence;
use super::super::roles::Roles;
use super::super::stage::Stage;

/// A replica without its shard's data is not elected, unless an administrator forces that.
pub fn check_elections(stage: &Stage, roles: &Roles) {
    let history = stage.history();
    for takeover in roles.takeovers.iter().filter(|takeover| !takeover.is_forced) {
        let earlier = || history.incidents.iter().filter(|incident| incident.ended < takeover.at);
        let is_reassigned = |incident: &&Incident| incident.kind == IncidentKind::Reassigned(takeover.to);
        // A second reassignment may have led back to the shard whose data it has.
        let is_first_reassignment = |one: &Incident| earlier().filter(is_reassigned).all(|any| any.began == one.began);
        let takes_data = |incident: &&Incident| match incident.kind {
            IncidentKind::Restart(node, _) => node == takeover.to && stage.plan.persistence() == Persistence::None,
            _ => is_reassigned(incident) && is_first_reassignment(incident),
        };
        if let Some(incident) = earlier().rfind(takes_data) {
            // What a primary writes is its shard's data, too.
            let has_led = roles.has_taken_over(takeover.to, incident.began, takeover.at)
                || roles.primary_of(takeover.to, incident.began).is_none();
            let has_data = has_led || roles.has_caught_up(takeover.to, incident.began, takeover.at);
            assert!(has_data, "a replica without data was elected: {takeover:?} after {incident:?}");
        }
    }
}

/// After `WAIT`, a client that reads from the replica sees the write, unless its data or its primary have changed since.
pub fn check_confirmed_writes(stage: &Stage, roles: &Roles) {
    let history = stage.history();
    for MissingOnReplica { write, replica, at } in &history.missing_on_replicas {
        let primary = write.node.expect("a client has written it");
        let is_disturbance = |incident: &Incident| match incident.kind {
            IncidentKind::Restart(node, _) => [primary, *replica].contains(&node),
            IncidentKind::Migration | IncidentKind::KeyMove { .. } => true,
            _ => false,
        };
        let replicas = roles.replicas_of(primary, write.began);
        let is_promised = replicas == roles.replicas_of(primary, *at)
            && write.replicas_count >= replicas.len()
            && !roles.has_synchronised(*replica, write.began, *at)
            && !history
                .incidents
                .iter()
                .any(|incident| incident.overlaps(write.began, *at) && is_disturbance(incident));
        assert!(!is_promised, "a replica lacks a confirmed write: node-{replica} at {at:?}, after {write}");
    }
}
