//! Connects the users of this node with those of its failover group (core 0).
//!
//! Commands and files report to `cluster::group_users`, which decides what counts, and [`apply`] follows it.

use super::access;
use super::call::{Caller, ClientPort};
use super::core::FirstCore;
use super::error::CommandError;
use super::settings;
use crate::acl::{self, DEFAULT_USER, Notation, User, Users};
use crate::base::client_ref::ClientRef;
use crate::base::clock::Clock;
use crate::cluster::group_users::{Change, GroupUsers, NamedLines, UserEvent, UserLines};
use crate::cluster::membership::Membership;
use crate::config::{Config, DefaultLine};

/// A name and its user, or `None` if that is deleted.
type NamedUser = (Vec<u8>, Option<User>);

/// Changes users at a command: on this node, and on all members if it is in a group.
///
/// # Errors
/// Those of [`super::change`], or the caller has come through `group-port` during a handover. Nothing is changed.
pub fn change_for(core: &mut FirstCore<'_>, users: Vec<NamedUser>, caller: &Caller) -> Result<(), CommandError> {
    change_and_report(core, users, caller, UserEvent::Changed)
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
    let is_unknown =
        core.view.config.is_in_group() && stored(core).is_some_and(|group| group.latest_of(name).is_none());
    if name == DEFAULT_USER && user.is_open() && is_unknown {
        return Err(CommandError::text_static("TRYAGAIN This member does not have the users of its group yet"));
    }
    Ok(())
}

/// ACL LOAD: makes `loaded` the only users. In a group, the default user stays if the file lacks it: this
/// member's `requirepass` may be older than the group's password. And a file counts only as far as it is not out of date
/// ([`keep_news`]).
///
/// # Errors
/// As [`change_for`].
pub fn load(
    core: &mut FirstCore<'_>,
    loaded: Users,
    default: DefaultLine,
    caller: &Caller,
) -> Result<(), CommandError> {
    let mut gone: Vec<Vec<u8>> = core.view.accounts.all().map(|account| account.name.clone()).collect();
    // Also those that a command has deleted before: the group must know that they have left the file.
    if let Some(group) = stored(core) {
        gone.extend(
            group.names_in_files().into_iter().filter(|name| core.view.accounts.find(name).is_none()).map(Vec::from),
        );
    }
    gone.retain(|name| !loaded.contains_key(name));
    let mut users: Vec<NamedUser> = gone.into_iter().map(|name| (name, None)).collect();
    users.extend(loaded.into_iter().map(|(name, user)| (name, Some(user))));
    users.retain(|(name, _)| name != DEFAULT_USER || default != DefaultLine::Absent || !core.view.config.is_in_group());
    let outdated = keep_news(core, &mut users, default);
    change_and_report(core, users, caller, UserEvent::Loaded)?;
    report(core, UserEvent::Ignored(outdated));
    Ok(())
}

/// Removes the users that another member has saved since, or loaded, and returns their lines. This member's file lacks these
/// changes only because files are not copied. A replica's or a witness's file that nobody has edited changes no user at all.
fn keep_news(core: &FirstCore<'_>, users: &mut Vec<NamedUser>, default: DefaultLine) -> NamedLines {
    let state = core.node().cluster.as_deref().map(Membership::state);
    let Some(state) = state.filter(|state| state.map().is_group()) else { return Vec::new() };
    let (group, is_primary) = (&state.group_users, state.myself().slots_count() > 0);
    if default == DefaultLine::WithoutPassword && !core.view.config.requirepass.is_empty() {
        // Such a line has the password of CONFIG SET requirepass, which is no edit of the file.
        let before = group.configured_line(DEFAULT_USER).and_then(|line| parse_line(line));
        let unedited = before.map(|(_, user)| user.with_requirepass(&core.view.config.requirepass));
        users.retain(|(name, user)| name != DEFAULT_USER || *user != unedited);
    }
    let line = |(name, user): &NamedUser| user.as_ref().map(|user| line_of(name, user));
    if !is_primary && users.iter().all(|user| group.configured_line(&user.0) == line(user).as_ref()) {
        tracing::info!("ACL LOAD changes no user: this member is not the primary, and its file has not been edited.");
        users.clear();
    }
    // An edit that was taken back looks like none to a member that has never read it. So the primary's file wins against edits.
    let is_outdated = |user: &mut NamedUser| {
        group.is_outdated(&user.0, line(user).as_ref()) && (!is_primary || group.is_saved(&user.0))
    };
    let outdated: NamedLines = users.extract_if(.., is_outdated).map(|user| (user.0.clone(), line(&user))).collect();
    for (name, _) in &outdated {
        tracing::info!("ACL LOAD leaves the user {} alone: another member's file is newer.", name.escape_ascii());
    }
    outdated
}

/// ACL SAVE has written these users. The next start must not take them for an edit.
pub fn note_save(core: &mut FirstCore<'_>, users: &Users) {
    report(core, UserEvent::Saved(lines_of(users)));
}

/// The same for CONFIG REWRITE. Beside an `aclfile`, it writes only the passwords of the default user.
pub fn note_rewrite(core: &mut FirstCore<'_>, users: &Users) {
    if core.view.config.aclfile.is_empty() {
        return note_save(core, users);
    }
    let mut lines = stored(core).map(GroupUsers::configured).unwrap_or_default();
    let Some((name, before)) = lines.get(DEFAULT_USER).and_then(|line| parse_line(line)) else { return };
    let line = line_of(&name, &User { passwords: users[DEFAULT_USER].passwords.clone(), ..before });
    lines.insert(name, line);
    report(core, UserEvent::Saved(lines));
}

/// Reports the configured `users` of a member that starts, and replaces them by those of its group.
pub fn start(group: &mut Membership, clock: &Clock, users: &mut Users, config: &mut Config) {
    // A witness needs no users, so its files often lack them or are out of date.
    let event = match config.group_witness {
        true => UserEvent::StartedAsWitness(lines_of(users)),
        false => start_event(&group.state().group_users, users),
    };
    group.note_users(clock, event);
    for (name, user) in group.state().group_users.latest().filter_map(|(name, change)| user_after(name, change)) {
        if users.get(&name).is_some_and(|configured| Some(configured) != user.as_ref()) {
            tracing::info!("The user {} is not as configured: the group has a later change.", name.escape_ascii());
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
    let of_group = |name: &Vec<u8>| user_after(name, stored(core)?.latest_of(name)?);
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

fn start_event(group: &GroupUsers, configured: &Users) -> UserEvent {
    let of_group = group.latest_of(DEFAULT_USER).and_then(|change| parse_line(change.line.as_deref()?));
    if !configured[DEFAULT_USER].is_open() || of_group.is_none_or(|(_, user)| user.is_open()) {
        return UserEvent::Started(lines_of(configured));
    }
    tracing::warn!(
        "This member's configuration has no password, but its group asks for one. To open the group, use ACL SETUSER \
         default on nopass."
    );
    UserEvent::StartedOpen(lines_of(configured))
}

fn change_and_report(
    core: &mut FirstCore<'_>,
    mut users: Vec<NamedUser>,
    caller: &Caller,
    event: fn(NamedLines) -> UserEvent,
) -> Result<(), CommandError> {
    if caller.port == ClientPort::Group && !core.node().may_write_stream() {
        return Err(CommandError::text_static("TRYAGAIN The group is changing its master"));
    }
    check_member(core)?;
    // A user that stays as it is here is reported too: a member out of reach may have changed it before.
    let reported = users.iter().filter(|(name, _)| core.view.config.is_in_group() && acl::is_valid_name(name));
    let lines = reported.map(|(name, user)| (name.clone(), user.as_ref().map(|user| line_of(name, user)))).collect();
    users.retain(|user| differs(core, user));
    access::change(core, users, caller.client)?;
    report(core, event(lines));
    Ok(())
}

/// The other members are told at the end of this turn. Does nothing outside of a group.
fn report(core: &mut FirstCore<'_>, event: UserEvent) {
    let clock = core.time.clock;
    if let Some(group) = core.node_mut().cluster.as_deref_mut().filter(|one| one.state().is_in_group()) {
        group.note_users(&clock, event);
    }
}

fn stored<'a>(core: &'a FirstCore<'_>) -> Option<&'a GroupUsers> {
    core.node().cluster.as_deref().map(|group| &group.state().group_users)
}

fn differs(core: &FirstCore<'_>, (name, user): &NamedUser) -> bool {
    core.view.accounts.find(name).map(|id| &core.view.accounts.get(id).user) != user.as_ref()
}

/// `None` if the change cannot be made.
fn user_after(name: &[u8], change: &Change) -> Option<NamedUser> {
    let Some(line) = &change.line else { return (name != DEFAULT_USER).then(|| (name.to_vec(), None)) };
    let parsed = parse_line(line).filter(|(in_line, _)| in_line == name);
    if parsed.is_none() {
        tracing::warn!("The group has a user that this release cannot read. The user is left unchanged.");
    }
    parsed.map(|(name, user)| (name, Some(user)))
}

fn parse_line(line: &[u8]) -> Option<(Vec<u8>, User)> {
    acl::user_in(&acl::read_line(line, Notation::Configuration)).map(|(name, user)| (name.to_vec(), user))
}

fn line_of(name: &[u8], user: &User) -> Vec<u8> {
    acl::write_line(name, user, Notation::Configuration)
}

fn lines_of(users: &Users) -> UserLines {
    users.iter().map(|(name, user)| (name.clone(), line_of(name, user))).collect()
}
