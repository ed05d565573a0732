//! How the members of a failover group tell each other their users (`cluster::group_users`).
//!
//! A member sends its own news to all others at once. One that has missed something sees another digest in a ping or a pong. It
//! sends its inventory, and gets what differs. That needs no primary and no replication link, which a changed password may have
//! broken.
//!
//! A member of release 0.15 neither asks nor answers. It exchanges all that it knows whenever its own digest differs.

use super::{GroupState, voters};
use crate::acl::DEFAULT_USER;
use crate::base::hex::HexId;
use crate::cluster::group::GroupContact;
use crate::cluster::group_users::{ChangedNames, SharedUsers, UserEvent, UserInventory};
use crate::cluster::machine::scope::Scope;
use crate::cluster::machine::{Action, LinkId, Now};
use crate::cluster::message::Body;
use crate::cluster::node::{ClusterNode, NodeIndex};
use crate::cluster::queries::is_up;
use crate::cluster::state::ClusterState;
use crate::cluster::sync::message::SyncMessage;

/// Takes note of what has happened to this member's users at this Unix time.
pub fn record_users(scope: &mut Scope<'_, GroupState>, mut event: UserEvent, now_ms: u64) {
    if let UserEvent::Loaded(users, _) = &mut event
        && all_know_same(scope.state)
    {
        // The primary would forget these commands at once.
        users.retain(|(name, line)| !scope.state.group_users.is_in_all_files(name, line.as_deref()));
    }
    let me = scope.state.myself().id;
    let news = scope.state.group_users.record(event, me, now_ms);
    scope.outbox.is_unsaved = true;
    announce(scope, news);
}

/// Takes over what another member has sent. Only voters count: a member with stale users may have admitted any other node.
/// A newcomer is asked later.
pub fn merge_users(scope: &mut Scope<'_, GroupState>, sender: HexId, text: &str) {
    let voters = &scope.state.map().group;
    let news = voters.contains(&sender).then(|| scope.state.group_users.shared().parse_news(text)).flatten();
    let Some(news) = news.map(|news| news.with_files_of(voters)) else { return };
    let names = scope.state.group_users.merge(news);
    apply(scope, names);
}

/// Asks a voter whose ping or pong has shown that it knows other things than this node. `is_answer` is true for the pong to
/// a ping of this node. Such pongs queue behind the users on their link, so a slow link gets no pile of questions.
pub fn compare_users(scope: &mut Scope<'_, GroupState>, sender: NodeIndex, is_answer: bool) {
    let node = scope.state.node(sender);
    let Some(told) = node.contact.group.as_ref().and_then(|told| told.users_digest) else { return };
    if is_answer {
        scope.own.asked_for_users.remove(&node.id);
    }
    let awaits_pong = !is_answer && (node.ping_sent.get() != 0 || !node.is_connected);
    let differs = told != scope.state.group_users.digest() && scope.state.map().group.contains(&node.id);
    if differs && !awaits_pong && scope.own.asked_for_users.insert(node.id) {
        scope.send_to(sender, question(scope.state, false));
    }
}

/// A candidate asks all members before it asks for their votes, because it must know the deleted users before it takes clients.
pub fn ask_voters_for_users<Part>(scope: &mut Scope<'_, Part>) {
    if scope.state.is_in_group() {
        scope.broadcast(question(scope.state, true), &answers_questions);
    }
}

/// Sends a member what its inventory lacks. A candidate gets that on the link that the vote will take.
pub fn answer_for_users(
    scope: &mut Scope<'_, GroupState>,
    (link, sender): (LinkId, NodeIndex),
    inventory: &UserInventory,
    is_candidate: bool,
) {
    let contact = &scope.state.node(sender).contact;
    let link = contact.link.filter(|_| is_candidate).unwrap_or(link);
    if let Some(text) = contact.group.as_ref().and_then(|_| scope.state.group_users.shared().answer(inventory)) {
        scope.send(link, users_body(text));
    }
}

/// The message for a member of release 0.15 whose ping or pong has shown that it knows other things than this node.
pub fn users_for(state: &ClusterState, member: NodeIndex) -> Option<Body> {
    let told = state.node(member).contact.group.as_ref().filter(|told| told.users_digest.is_none())?;
    (!knows_same(state, told)).then(|| users_body(state.group_users.shared().text()))
}

/// What this node says as [`GroupContact::whole_users_digest`].
pub fn whole_users_digest(state: &ClusterState) -> u64 {
    if state.nodes().iter().any(needs_whole_users) { state.group_users.whole_digest() } else { 0 }
}

/// Periodic work: follows the voters, and lets the primary forget the commands that no member needs.
pub fn tick_users(scope: &mut Scope<'_, GroupState>, now: Now) {
    let (me, voters) = (scope.state.myself().id, scope.state.map().group.clone());
    scope.own.asked_for_users.retain(|member| voters.contains(member));
    let names = scope.state.group_users.follow_voters(me, &voters);
    apply(scope, names);
    // After a start from an old copy of nodes.conf, the others know later files of this member.
    announce(scope, scope.state.group_users.own_files(me, u64::try_from(now.unix.get()).unwrap_or(0), false));
    let (state, known) = (&*scope.state, scope.state.group_users.shared());
    let is_primary = voters::serving_member(state) == Some(NodeIndex::MYSELF);
    if is_primary && scope.own.reviewed_users != *known && all_know_same(state) {
        let reviewed = std::mem::replace(&mut scope.own.reviewed_users, known.clone());
        announce(scope, scope.state.group_users.needless_commands(&reviewed));
    }
}

/// Whether this node knows the present files of all voters, and those with data know the same as it does.
fn all_know_same(state: &ClusterState) -> bool {
    let agrees = |node: &ClusterNode| {
        node.is_myself() || is_up(node) && node.contact.group.as_ref().is_some_and(|told| knows_same(state, told))
    };
    let is_known = |voter: &HexId| match state.group_users.has_data(voter) {
        Some(true) => state.find(voter).is_some_and(|index| agrees(state.node(index))),
        has_data => has_data.is_some(),
    };
    state.map().is_group() && state.map().group.iter().all(is_known)
}

fn knows_same(state: &ClusterState, told: &GroupContact) -> bool {
    match told.users_digest {
        Some(digest) => digest == state.group_users.digest(),
        None => told.whole_users_digest == Some(state.group_users.whole_digest()),
    }
}

fn answers_questions(node: &ClusterNode) -> bool {
    node.contact.group.as_ref().is_some_and(|told| told.users_digest.is_some())
}

fn needs_whole_users(node: &ClusterNode) -> bool {
    node.contact.group.as_ref().is_some_and(|told| told.users_digest.is_none())
}

fn question(state: &ClusterState, is_candidate: bool) -> Body {
    Body::Sync(Box::new(SyncMessage::AskUsers { inventory: state.group_users.shared().inventory(), is_candidate }))
}

fn users_body(text: String) -> Body {
    Body::Sync(Box::new(SyncMessage::Users(text)))
}

fn announce(scope: &mut Scope<'_, GroupState>, news: SharedUsers) {
    if news == SharedUsers::default() {
        return;
    }
    // A node that still loads has no links.
    if scope.others.data.files().is_some() {
        scope.broadcast(users_body(scope.state.group_users.shared().text_of_news(&news)), &answers_questions);
        if scope.state.nodes().iter().any(needs_whole_users) {
            scope.broadcast(users_body(news.text()), &needs_whole_users);
        }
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
