//! Users that were changed through `group-port`, which all members of the group must have (core 0).
//!
//! The primary writes all of them to its replication stream, after each change and for each replica that connects. So
//! a member that was away or has restarted gets them too. Only digests of passwords are sent, and nothing over the bus.
//!
//! They are one argument of `REPLCONF capa`, which other servers and earlier releases ignore:
//!
//! ```text
//! slotcore-users
//! user <name> <rule>...       as in a configuration file
//! deleted <name>
//! ```

use crate::acl::{self, DEFAULT_USER, Notation, User};
use crate::base::client_ref::ClientRef;
use crate::base::core_id::CoreId;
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

/// Changes users on this node, and on all members if the caller has come through `group-port`.
///
/// # Errors
/// Those of [`super::change`], or the other members cannot be told now. Nothing is changed.
pub fn change_for(core: &mut FirstCore<'_>, users: Vec<Change>, caller: &Caller) -> Result<(), CommandError> {
    if caller.port != ClientPort::Group {
        return super::change(core, users, caller.client);
    }
    if !may_write_stream(core) {
        return Err(CommandError::text_static("TRYAGAIN The group is changing its master"));
    }
    let names: Vec<Vec<u8>> =
        users.iter().map(|(name, _)| name.clone()).filter(|name| acl::is_valid_name(name)).collect();
    super::change(core, users, caller.client)?;
    core.node_mut().group_users.extend(names);
    tell_replicas(core);
    Ok(())
}

/// Writes the users to the replication stream, if this node is a primary and has any.
pub fn tell_replicas(core: &mut FirstCore<'_>) {
    if core.node().group_users.is_empty() || !may_write_stream(core) {
        return;
    }
    let line = |name: &Vec<u8>| match user_of(core, name) {
        Some(user) => acl::write_line(name, user, Notation::Configuration),
        None => [DELETED, name].concat(),
    };
    let lines: Vec<Vec<u8>> = core.node().group_users.iter().map(line).collect();
    let mut bytes = Vec::new();
    write_request(&mut bytes, [&b"REPLCONF"[..], b"capa", &[HEADER, &lines.join(&b'\n')].concat()].into_iter());
    core.node_mut().replication.say(CoreId::FIRST.index(), &bytes);
}

/// Whether an argument of `REPLCONF capa` lists users.
pub fn is_list(text: &[u8]) -> bool {
    text.starts_with(HEADER)
}

/// Applies the list of the primary, whose connection is `link`. A replica outside of the group keeps its own users.
pub fn follow(core: &mut FirstCore<'_>, text: &[u8], link: ClientRef) {
    let Some(lines) = text.strip_prefix(HEADER).filter(|_| core.config.is_in_group()) else { return };
    let mut changes = Vec::new();
    for line in lines.split(|byte| *byte == b'\n') {
        let Some((name, user)) = parse_line(line) else {
            tracing::warn!("The master has sent a user that this release cannot read. The user is left unchanged.");
            continue;
        };
        core.node_mut().group_users.insert(name.clone());
        if user_of(core, &name) != user.as_ref() {
            changes.push((name, user));
        }
    }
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
fn may_write_stream(core: &FirstCore<'_>) -> bool {
    let replication = &core.node().replication;
    replication.upstream.is_none() && !replication.are_writes_held_for(Hold::Cluster)
}
