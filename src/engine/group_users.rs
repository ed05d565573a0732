//! Connects the users of this node with those of its failover group (core 0).
//!
//! Commands and files report to `cluster::group_users`, which decides what counts, and [`apply`] follows it.

use std::collections::BTreeSet;

use super::access;
use super::call::{Caller, ClientPort};
use super::core::FirstCore;
use super::error::CommandError;
use super::settings;
use crate::acl::{self, DEFAULT_USER, Notation, User, Users};
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::base::hex::HexId;
use crate::cluster::group_users::{GroupUsers, Line, NamedLines, UserEvent, UserLines, parse_line};
use crate::cluster::membership::Membership;
use crate::cluster::state::ClusterState;
use crate::config::{Config, DefaultLine};

/// A name and its user, or `None` if that is deleted.
type NamedUser = (Vec<u8>, Option<User>);

/// Changes users at a command: on this node, and on all members if it is in a group.
///
/// # Errors
/// Those of [`super::change`], or the caller has come through `group-port` during a handover. Nothing is changed.
pub fn change_for(core: &mut FirstCore<'_>, users: Vec<NamedUser>, caller: &Caller) -> Result<(), CommandError> {
    change_here(core, users, caller).map(|lines| report(core, UserEvent::Changed(lines)))
}

/// Changes users on this node, and returns their lines for the group.
fn change_here(
    core: &mut FirstCore<'_>,
    mut users: Vec<NamedUser>,
    caller: &Caller,
) -> Result<NamedLines, CommandError> {
    if caller.port == ClientPort::Group && !core.node().may_write_stream() {
        return Err(CommandError::text_static("TRYAGAIN The group is changing its master"));
    }
    check_member(core)?;
    // A user that stays as it is here is reported too: another member may have it otherwise.
    let reported = users.iter().filter(|(name, _)| core.view.config.is_in_group() && acl::is_valid_name(name));
    let lines = reported.map(|user| (user.0.clone(), line_of_named(user))).collect();
    users.retain(|user| differs(core, user));
    access::change(core, users, caller.client)?;
    Ok(lines)
}

/// # Errors
/// This node is the clone of a member, so its changes of users would never reach the group.
pub fn check_member(core: &FirstCore<'_>) -> Result<(), CommandError> {
    match core.view.cluster.is_duplicate && core.view.config.is_in_group() {
        true => Err(CommandError::text_static("ERR Another process has the id of this node. Change users there")),
        false => Ok(()),
    }
}

/// Checks the result of ACL SETUSER. On a new member, the rules were added to its own default user, not to the group's.
///
/// # Errors
/// The change could remove a password of the group that this member does not know yet.
pub fn check_change(core: &FirstCore<'_>, name: &[u8], user: &User) -> Result<(), CommandError> {
    let lacks_users = |state: &ClusterState| {
        let is_known = |voter: &HexId| *voter != state.myself().id && state.group_users.has_data(voter) == Some(true);
        state.myself().slots_count() == 0 && !state.map().group.iter().any(is_known)
    };
    if name == DEFAULT_USER && user.is_open() && group_state(core).is_some_and(lacks_users) {
        return Err(CommandError::text_static("TRYAGAIN This member does not have the users of its group yet"));
    }
    Ok(())
}

/// ACL LOAD: makes `loaded` the only users. In a group, that is a command, but only as far as the file is not out of date.
///
/// # Errors
/// As [`change_for`].
pub fn load(
    core: &mut FirstCore<'_>,
    loaded: Users,
    default: DefaultLine,
    caller: &Caller,
) -> Result<(), CommandError> {
    let mut names: BTreeSet<&Vec<u8>> = core.view.accounts.all().map(|account| &account.name).collect();
    names.extend(loaded.keys().chain(stored(core).into_iter().flat_map(GroupUsers::names)));
    let mut users: Vec<NamedUser> = names.into_iter().map(|name| (name.clone(), loaded.get(name).cloned())).collect();
    let mut lines = lines_of(&loaded);
    if let Some(state) = group_state(core) {
        let (group, requirepass) = (&state.group_users, &core.view.config.requirepass);
        // The default user may only have this member's `requirepass`, which can be older than the group's password.
        let before = group.configured().get(DEFAULT_USER);
        let unedited = before.and_then(|line| parse_line(line)).map(|(_, user)| user.with_requirepass(requirepass));
        let has_requirepass = default == DefaultLine::WithoutPassword && !requirepass.is_empty();
        if default == DefaultLine::Absent || has_requirepass && loaded.get(DEFAULT_USER) == unedited.as_ref() {
            users.retain(|(name, _)| name != DEFAULT_USER);
            lines.extend(before.map(|line| (DEFAULT_USER.to_vec(), line.clone())));
        }
        drop_outdated(state, &lines, &mut users);
    }
    change_here(core, users, caller).map(|changed| report(core, UserEvent::Loaded(changed, lines)))
}

/// Removes the users that another member has saved or loaded since. This member's file, which has `lines`, lacks these changes
/// only because files are not copied. A replica's or a witness's file that nobody has edited changes no user at all.
fn drop_outdated(state: &ClusterState, lines: &UserLines, users: &mut Vec<NamedUser>) {
    let (group, is_primary) = (&state.group_users, state.myself().slots_count() > 0 || !state.map().is_group());
    if !is_primary && lines == group.configured() {
        tracing::info!("ACL LOAD changes no user: this member is not the primary, and its file has not been edited.");
        users.clear();
    }
    for (name, _) in users.extract_if(.., |user| {
        group.is_outdated(&state.myself().id, &user.0, line_of_named(user).as_deref(), is_primary)
    }) {
        tracing::info!("ACL LOAD leaves the user {} alone: another member's file is newer.", name.escape_ascii());
    }
}

/// ACL SAVE has written these users.
pub fn note_save(core: &mut FirstCore<'_>, users: &Users) {
    report(core, UserEvent::Saved(lines_of(users)));
}

/// The same for CONFIG REWRITE. Beside an `aclfile`, it writes only the passwords of the default user.
pub fn note_rewrite(core: &mut FirstCore<'_>, users: &Users) {
    if core.view.config.aclfile.is_empty() {
        return note_save(core, users);
    }
    let mut lines = stored(core).map(GroupUsers::configured).cloned().unwrap_or_default();
    let Some((name, before)) = lines.get(DEFAULT_USER).and_then(|line| parse_line(line)) else { return };
    let line = line_of(&name, &User { passwords: users[DEFAULT_USER].passwords.clone(), ..before });
    lines.insert(name, line);
    report(core, UserEvent::Saved(lines));
}

/// Reports the configured `users` of a member that starts, and applies the commands of its group to them.
pub fn start(group: &mut Membership, clock: &Clock, users: &mut Users, config: &mut Config) {
    group.note_users(clock, UserEvent::Started { lines: lines_of(users), is_witness: config.group_witness });
    let group = &group.state().group_users;
    for (name, user) in group.names().into_iter().filter_map(|name| user_of(name, group.line(name))) {
        match users.get(&name).filter(|configured| Some(*configured) != user.as_ref()) {
            Some(configured) if name == DEFAULT_USER && configured.is_open() => tracing::warn!(
                "This member's default user has no password, but it takes that user from its group. To open the group, use \
                 ACL SETUSER default on nopass."
            ),
            Some(_) => tracing::info!("The user {} is not as configured: the group overrides it.", name.escape_ascii()),
            None => {}
        }
        match user {
            Some(user) => users.insert(name, user),
            None => users.remove(&name),
        };
    }
    if users[DEFAULT_USER].passwords.is_none() {
        config.requirepass.clear();
    }
}

/// Sets the users with these names as the group has them.
pub fn apply(core: &mut FirstCore<'_>, names: &[Vec<u8>]) {
    let of_group = |name: &Vec<u8>| user_of(name, stored(core)?.line(name));
    let users: Vec<NamedUser> = names.iter().filter_map(of_group).filter(|user| differs(core, user)).collect();
    if users.is_empty() {
        return;
    }
    for (name, user) in &users {
        let verb = if user.is_some() { "set" } else { "deleted" };
        tracing::info!("The group has {verb} the user {}.", name.escape_ascii());
    }
    match access::change(core, users, ClientRef::default()) {
        Ok(()) => end_needless_requirepass(core),
        Err(error) => tracing::warn!("Can't apply the users of the group: {}", error.text()),
    }
}

/// Clears `requirepass` after the default user has got `nopass`. The setting would win at the next start.
pub fn end_needless_requirepass(core: &mut FirstCore<'_>) {
    if core.view.accounts.default_user().passwords.is_none() && !core.view.config.requirepass.is_empty() {
        core.node_mut().config.requirepass.clear();
        settings::publish(core, &["requirepass"]);
    }
}

/// The other members are told at the end of this turn. Does nothing outside of a group.
fn report(core: &mut FirstCore<'_>, event: UserEvent) {
    let clock = core.time.clock;
    if let Some(group) = core.node_mut().cluster.as_deref_mut().filter(|one| one.state().is_in_group()) {
        group.note_users(&clock, event);
    }
}

/// `None` outside of a group.
fn group_state<'a>(core: &'a FirstCore<'_>) -> Option<&'a ClusterState> {
    core.node().cluster.as_deref().map(Membership::state).filter(|state| state.is_in_group())
}

fn stored<'a>(core: &'a FirstCore<'_>) -> Option<&'a GroupUsers> {
    group_state(core).map(|state| &state.group_users)
}

fn differs(core: &FirstCore<'_>, (name, user): &NamedUser) -> bool {
    core.view.accounts.find(name).map(|id| &core.view.accounts.get(id).user) != user.as_ref()
}

/// `None` if the user cannot be set like that.
fn user_of(name: &[u8], line: Line<'_>) -> Option<NamedUser> {
    let Some(line) = line else { return (name != DEFAULT_USER).then(|| (name.to_vec(), None)) };
    let parsed = parse_line(line).filter(|(in_line, _)| in_line == name);
    if parsed.is_none() {
        tracing::warn!("The group has a user that this release cannot read. The user is left unchanged.");
    }
    parsed.map(|(name, user)| (name, Some(user)))
}

fn line_of_named((name, user): &NamedUser) -> Option<Vec<u8>> {
    user.as_ref().map(|user| line_of(name, user))
}

fn line_of(name: &[u8], user: &User) -> Vec<u8> {
    acl::write_line(name, user, Notation::Configuration)
}

fn lines_of(users: &Users) -> UserLines {
    users.iter().map(|(name, user)| (name.clone(), line_of(name, user))).collect()
}
