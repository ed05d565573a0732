//! Users that were changed through `group-port`, which all members of the group must have (core 0).
//!
//! The primary writes each change to its replication stream, and all of them for each replica that connects. So
//! a member that is new or was away gets them too. Only digests of passwords are sent. Each member keeps them in nodes.conf
//! (`cluster::group_users`), and a start puts them in place of the configured users with these names.
//!
//! They are two arguments of `REPLCONF capa`, which other servers ignore. Earlier releases know only the first:
//!
//! ```text
//! slotcore-users
//! user <name> <rule>...       as in a configuration file
//! deleted <name>
//!
//! <version>,<version>...      one for each of these lines
//! ```

use crate::acl::{self, DEFAULT_USER, Notation, User, Users};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::cluster::group_users::{GroupUsers, UserChange};
use crate::config::Config;
use crate::engine::client::{Caller, ClientPort};
use crate::engine::core::Core;
use crate::engine::error::CommandError;
use crate::engine::node::FirstCore;
use crate::replication::state::Hold;
use crate::resp::write_request;

const HEADER: &[u8] = b"slotcore-users\n";
const DELETED: &[u8] = b"deleted ";

/// A name and its user, or `None` if that is deleted.
type Change = (Vec<u8>, Option<User>);

/// Changes users on this node. They change on all members if the caller has come through `group-port`, or if they are the group's
/// users already and this node is the primary.
///
/// # Errors
/// Those of [`super::change`], or the other members cannot be told now. Nothing is changed.
pub fn change_for(core: &mut FirstCore<'_>, users: Vec<Change>, caller: &Caller) -> Result<(), CommandError> {
    let (is_for_all, is_primary) = (caller.port == ClientPort::Group, may_write_stream(core));
    let now_ms = u64::try_from(core.clock.unix().get()).unwrap_or(0);
    let stored_change = |(name, user): &Change| {
        let known = stored(core)?.version_of(name);
        // A change on a replica keeps the version, so the primary's user replaces it.
        let version = if is_primary { now_ms.max(known + 1) } else { known };
        let line = user.as_ref().map(|user| acl::write_line(name, user, Notation::Configuration));
        let is_stored = is_for_all || known > 0 && (is_primary || line.is_some());
        (is_stored && acl::is_valid_name(name)).then(|| UserChange { name: name.clone(), version, line })
    };
    let changes: Vec<UserChange> = users.iter().filter_map(stored_change).collect();
    if is_for_all && !is_primary {
        return Err(CommandError::text_static("TRYAGAIN The group is changing its master"));
    }
    super::change(core, users, caller.client)?;
    let changes = store(core, changes);
    write_to_stream(core, changes);
    Ok(())
}

/// Whether this name has been changed through `group-port`. No file of one member changes such a user.
pub fn is_of_group(core: &FirstCore<'_>, name: &[u8]) -> bool {
    stored(core).is_some_and(|users| users.version_of(name) > 0)
}

fn stored<'a>(core: &'a FirstCore<'_>) -> Option<&'a GroupUsers> {
    core.node().cluster.as_deref().map(|group| &group.state().group_users)
}

/// Returns the changes that are not outdated.
fn store(core: &mut FirstCore<'_>, changes: Vec<UserChange>) -> Vec<UserChange> {
    let group = core.node_mut().cluster.as_deref_mut().filter(|_| !changes.is_empty());
    group.map_or_else(Vec::new, |group| group.merge_users(changes))
}

/// Writes all users of the group to the replication stream, if this node is a primary.
pub fn tell_replicas(core: &mut FirstCore<'_>) {
    let all = stored(core).iter().flat_map(|users| users.latest()).collect();
    write_to_stream(core, all);
}

fn write_to_stream(core: &mut FirstCore<'_>, changes: Vec<UserChange>) {
    if changes.is_empty() || !may_write_stream(core) {
        return;
    }
    let entry =
        |UserChange { name, version, line }| (line.unwrap_or_else(|| [DELETED, &name].concat()), version.to_string());
    let (lines, versions): (Vec<Vec<u8>>, Vec<String>) = changes.into_iter().map(entry).unzip();
    let (list, versions, mut bytes) = ([HEADER, &lines.join(&b'\n')].concat(), versions.join(","), Vec::new());
    write_request(&mut bytes, [&b"REPLCONF"[..], b"capa", &list, b"capa", versions.as_bytes()].into_iter());
    core.node_mut().replication.say(CoreId::FIRST.index(), &bytes);
}

/// Gives a node that starts the users of its group.
pub fn apply_stored(stored: &GroupUsers, users: &mut Users, config: &mut Config) {
    for UserChange { name, line, .. } in stored.latest() {
        match line.map(|line| parse_line(&line)) {
            None if name == DEFAULT_USER => {}
            None => _ = users.remove(&name),
            Some(Some((name, Some(user)))) => {
                if name == DEFAULT_USER && user.passwords.is_none() {
                    config.requirepass.clear();
                }
                if users.get(&name).is_some_and(|configured| *configured != user) {
                    tracing::info!("The user {} of the group replaces the configured one.", name.escape_ascii());
                }
                users.insert(name, user);
            }
            Some(_) => {
                tracing::warn!("nodes.conf has a user that this release cannot read. The user is left as configured.")
            }
        }
    }
}

/// Deletes the users that another member has told of.
pub fn delete(core: &mut FirstCore<'_>, names: Vec<Vec<u8>>) {
    let deletions = names.into_iter().filter(|name| name != DEFAULT_USER).map(|name| (name, None));
    apply_changes(core, deletions.collect(), ClientRef::default());
}

/// Whether an argument of `REPLCONF capa` lists users.
pub fn is_list(text: &[u8]) -> bool {
    text.starts_with(HEADER)
}

/// Applies the list of the primary, whose connection is `link`. A replica outside of the group keeps its own users.
pub fn follow(core: &mut FirstCore<'_>, text: &[u8], versions: Option<&[u8]>, link: ClientRef) {
    let Some(lines) = text.strip_prefix(HEADER).filter(|_| core.config.is_in_group()) else { return };
    let mut versions = versions.unwrap_or_default().split(|byte| *byte == b',').map(parse_i64);
    let mut changes = Vec::new();
    for line in lines.split(|byte| *byte == b'\n') {
        let version = versions.next().flatten().and_then(|version| u64::try_from(version).ok());
        let Some((name, user)) = parse_line(line) else {
            tracing::warn!("The master has sent a user that this release cannot read. The user is left unchanged.");
            continue;
        };
        // What an earlier release sends counts as new.
        let version = version.unwrap_or_else(|| stored(core).map_or(0, |users| users.version_of(&name)) + 1);
        changes.push(UserChange { name, version, line: user.map(|_| line.to_vec()) });
    }
    let change = |UserChange { name, line, .. }| line.map_or(Some((name, None)), |line| parse_line(&line));
    let changes = store(core, changes).into_iter().filter_map(change).collect();
    apply_changes(core, changes, link);
}

/// Makes the changes of another member, as far as this node's users differ.
fn apply_changes(core: &mut FirstCore<'_>, mut changes: Vec<Change>, link: ClientRef) {
    changes.retain(|(name, user)| user_of(core, name) != user.as_ref());
    if changes.is_empty() {
        return;
    }
    let changes_default = changes.iter().any(|(name, _)| name == DEFAULT_USER);
    match super::change(core, changes, link) {
        Ok(()) if changes_default => end_needless_requirepass(core),
        Ok(()) => {}
        Err(error) => tracing::warn!("Can't apply the users of the master: {}", error.text()),
    }
}

/// Clears `requirepass` after the default user has got `nopass`. The setting would win at the next start.
pub fn end_needless_requirepass(core: &mut FirstCore<'_>) {
    if core.accounts.default_user().passwords.is_none() && !core.config.requirepass.is_empty() {
        core.node_mut().config.requirepass.clear();
        core.publish_settings(&["requirepass"]);
    }
}

fn parse_line(line: &[u8]) -> Option<Change> {
    match line.strip_prefix(DELETED) {
        Some(name) => (name != DEFAULT_USER).then(|| (name.to_vec(), None)),
        None => {
            acl::user_in(&acl::read_line(line, Notation::Configuration)).map(|(name, user)| (name.to_vec(), Some(user)))
        }
    }
}

fn user_of<'a>(core: &'a Core, name: &[u8]) -> Option<&'a User> {
    core.accounts.find(name).map(|id| &core.accounts.get(id).user)
}

/// The stream of a replica is its primary's, and a replica that takes over has been told where this one ends.
pub fn may_write_stream(core: &FirstCore<'_>) -> bool {
    let replication = &core.node().replication;
    replication.upstream.is_none() && !replication.are_writes_held_for(Hold::Cluster)
}
