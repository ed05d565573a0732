//! How the members of a failover group come to the same users (`cluster::group_users`).
//!
//! A member sends its own changes to all others at once, and all that it knows to a member whose ping has another digest.
//! That needs no primary and no replication link, which a changed password may have broken.

use super::{GroupState, voters};
use crate::base::hex::HexId;
use crate::cluster::group::StartingRole;
use crate::cluster::group_users::{Changes, DEFAULT_USER, UserEvent, UsersSummary, format_changes, parse_changes};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, Now};
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;

/// Takes note of what has happened to this member's users at this Unix time.
pub fn record_users(scope: &mut Scope<'_, GroupState>, event: UserEvent, now_ms: u64) {
    let is_start = matches!(event, UserEvent::Started(_) | UserEvent::StartedOpen(_));
    let changes = scope.state.group_users.record(event, now_ms);
    if is_start {
        scope.own.start_edits.clone_from(&changes);
    }
    scope.outbox.is_unsaved = true;
    // A node that still loads has no links, and has made its own changes already.
    if scope.others.data.files().is_some() {
        announce(scope, changes);
    }
}

/// Takes over the changes that another member has sent. The first ones from each member are those that this one has missed.
pub fn merge_users(scope: &mut Scope<'_, GroupState>, now: Now, sender: HexId, text: &str) {
    let Some(changes) = parse_changes(text).filter(|_| takes_users_from(scope.state, sender)) else { return };
    let changes = scope.state.group_users.merge(changes);
    if scope.own.caught_up_with.insert(sender) {
        let now_ms = u64::try_from(now.unix.get()).unwrap_or(0);
        let edits = scope.state.group_users.redate_start(&scope.own.start_edits, &changes, now_ms);
        announce(scope, edits);
    }
    apply(scope, changes);
}

/// The message for a member whose ping or pong has shown that it knows other changes than this node.
pub fn users_for(state: &ClusterState, member: NodeIndex) -> Option<Body> {
    let own = &state.group_users;
    let differs = summary_of(state.node(member))?.changes_digest != own.summary().changes_digest;
    differs.then(|| Body::Sync(Box::new(SyncMessage::Users(format_changes(own.all())))))
}

/// Only voters count: a member with stale users may have admitted any other node. A newcomer sends its changes again later.
fn takes_users_from(state: &ClusterState, sender: HexId) -> bool {
    state.map().group.contains(&sender)
}

/// Periodic work: brings in what this member's files have although no edit was noticed. The first primary goes first,
/// so its users win where the files of a new group differ.
pub fn tick_users(scope: &mut Scope<'_, GroupState>) {
    let last_start = other_members(scope.state).filter_map(summary_of).map(|told| told.started_ms).max();
    scope.state.group_users.note_version(last_start.unwrap_or(0));
    let users = &scope.state.group_users;
    let own = users.summary();
    let has_same_changes =
        |node: &&ClusterNode| summary_of(node).is_some_and(|told| told.changes_digest == own.changes_digest);
    scope.own.caught_up_with.retain(|id| scope.state.find(id).is_some());
    scope.own.caught_up_with.extend(other_members(scope.state).filter(has_same_changes).map(|node| node.id));
    let primary = voters::serving_member(scope.state);
    let differs = |told: UsersSummary| told.changes_digest != own.changes_digest;
    let may_lack_changes = other_members(scope.state).filter(|node| is_up(node)).filter_map(summary_of).any(differs);
    let is_primary = primary == Some(NodeIndex::MYSELF);
    let is_witness = scope.state.outlook.starting_role == StartingRole::Witness;
    if is_witness || may_lack_changes || !is_primary && !users.was_in_files(DEFAULT_USER) {
        return;
    }
    let mut changes = if primary.is_some() { users.first_versions() } else { Vec::new() };
    // Without the edit of a password, replicas may be unable to follow, and then no member may serve.
    let may_decide = is_primary || primary.is_none() && scope.state.myself().slots_count() > 0;
    if let Some(started_ms) = first_start_with_same_files(scope.state).filter(|_| may_decide) {
        changes.extend(users.edits_in_all_files(started_ms));
    }
    let changes = scope.state.group_users.merge(changes);
    announce(scope, changes);
}

/// The version at which the longest-running member with data has started, if all of them answer and have the same users in their files.
fn first_start_with_same_files(state: &ClusterState) -> Option<u64> {
    let own = state.group_users.summary();
    let has_data = |node: &&ClusterNode| {
        node.contact.group.as_ref().is_none_or(|told| told.starting_role != StartingRole::Witness)
    };
    other_members(state).filter(has_data).try_fold(own.started_ms, |first_ms, node| {
        let told = summary_of(node).filter(|told| is_up(node) && told.files_digest == own.files_digest)?;
        Some(first_ms.min(told.started_ms))
    })
}

fn other_members(state: &ClusterState) -> impl Iterator<Item = &ClusterNode> {
    state.nodes().iter().skip(1).filter(|node| !node.is_in_handshake())
}

fn summary_of(node: &ClusterNode) -> Option<UsersSummary> {
    node.contact.group.as_ref().map(|told| told.users)
}

fn announce(scope: &mut Scope<'_, GroupState>, changes: Changes) {
    if !changes.is_empty() {
        let text = format_changes(changes.iter().map(|(name, change)| (&name[..], change)));
        scope.broadcast(Body::Sync(Box::new(SyncMessage::Users(text))), &|node| summary_of(node).is_some());
    }
    apply(scope, changes);
}

fn apply(scope: &mut Scope<'_, GroupState>, changes: Changes) {
    if !changes.is_empty() {
        let mut names: Vec<Vec<u8>> = changes.into_iter().map(|(name, _)| name).collect();
        names.dedup();
        scope.outbox.is_unsaved = true;
        scope.outbox.actions.push(Action::ApplyUsers(names));
    }
}
