//! How the members of a failover group tell each other their users (`cluster::group_users`).
//!
//! A member sends its own news to all others at once, and all that it knows to a member whose ping has another digest.
//! That needs no primary and no replication link, which a changed password may have broken.

use super::{GroupState, voters};
use crate::acl::DEFAULT_USER;
use crate::base::hex::HexId;
use crate::cluster::group_users::{ChangedNames, SharedUsers, UserEvent};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, Now};
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;

/// Takes note of what has happened to this member's users at this Unix time.
pub fn record_users(scope: &mut Scope<'_, GroupState>, event: UserEvent, now_ms: u64) {
    let me = scope.state.myself().id;
    let news = scope.state.group_users.record(event, me, now_ms);
    scope.outbox.is_unsaved = true;
    announce(scope, news);
}

/// Takes over what another member has sent. Only voters count: a member with stale users may have admitted any other node.
/// A newcomer sends its news again later.
pub fn merge_users(scope: &mut Scope<'_, GroupState>, sender: HexId, news: Option<SharedUsers>) {
    let voters = &scope.state.map().group;
    let Some(news) = news.filter(|_| voters.contains(&sender)).map(|news| news.with_files_of(voters)) else { return };
    let names = scope.state.group_users.merge(news);
    apply(scope, names);
}

/// The message for a member whose ping or pong has shown that it knows other things than this node.
pub fn users_for(state: &ClusterState, member: NodeIndex) -> Option<Body> {
    let (told, users) = (state.node(member).contact.group.as_ref()?.users_digest, &state.group_users);
    let message = match told {
        Some(digest) if digest == users.digest() => return None,
        Some(_) => SyncMessage::Users(users.shared().text()),
        None => SyncMessage::UserHistory(users.history_text()),
    };
    Some(Body::Sync(Box::new(message)))
}

/// Periodic work: follows the voters, and lets the primary forget the commands that no member needs.
pub fn tick_users(scope: &mut Scope<'_, GroupState>, now: Now) {
    let (me, voters) = (scope.state.myself().id, scope.state.map().group.clone());
    let names = scope.state.group_users.follow_voters(me, &voters);
    apply(scope, names);
    // After a start from an old copy of nodes.conf, the others know later files of this member.
    announce(scope, scope.state.group_users.own_files(me, u64::try_from(now.unix.get()).unwrap_or(0), false));
    let (state, digest) = (&*scope.state, scope.state.group_users.digest());
    let knows_same = |node: &ClusterNode| is_up(node) && digest_of(node) == Some(digest);
    let is_known = |voter: &HexId| match state.group_users.has_data(voter) {
        Some(true) => *voter == me || state.find(voter).is_some_and(|index| knows_same(state.node(index))),
        has_data => has_data.is_some(),
    };
    let is_primary = voters::serving_member(state) == Some(NodeIndex::MYSELF);
    if is_primary && scope.own.reviewed_users != digest && voters.iter().all(is_known) {
        scope.own.reviewed_users = digest;
        announce(scope, scope.state.group_users.needless_commands());
    }
}

fn digest_of(node: &ClusterNode) -> Option<u64> {
    node.contact.group.as_ref()?.users_digest
}

fn announce(scope: &mut Scope<'_, GroupState>, news: SharedUsers) {
    if news == SharedUsers::default() {
        return;
    }
    // A node that still loads has no links.
    if scope.others.data.files().is_some() {
        scope.broadcast(Body::Sync(Box::new(SyncMessage::Users(news.text()))), &|node| digest_of(node).is_some());
    }
    let names = scope.state.group_users.merge(news);
    apply(scope, names);
}

fn apply(scope: &mut Scope<'_, GroupState>, names: ChangedNames) {
    let Some(mut names) = names else { return };
    // The default user may be that of another member.
    names.insert(DEFAULT_USER.to_vec());
    scope.outbox.is_unsaved = true;
    scope.outbox.actions.push(Action::ApplyUsers(names.into_iter().collect()));
}
