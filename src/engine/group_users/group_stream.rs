//! The users of a failover group in the replication stream, where members of earlier releases send and expect them (core 0).
//!
//! They are two arguments of `REPLCONF capa`, which other servers ignore. The oldest releases know only the first:
//!
//! ```text
//! slotcore-users
//! user <name> <rule>...       as in a configuration file
//! deleted <name>
//!
//! <version>,<version>...      one for each of these lines
//! ```

use super::{parse_line, report, stored};
use crate::base::core_id::CoreId;
use crate::base::number::parse_i64;
use crate::cluster::group_users::{Change, Source, UserEvent};
use crate::engine::core::FirstCore;
use crate::resp::write_request;

const HEADER: &[u8] = b"slotcore-users\n";
const DELETED: &[u8] = b"deleted ";

/// Writes all changed users, because a replica has connected.
pub fn tell_replicas(core: &mut FirstCore<'_>) {
    let names: Vec<Vec<u8>> =
        stored(core).iter().flat_map(|users| users.latest()).map(|(name, _)| name.into()).collect();
    write(core, &names);
}

/// Writes these users for the replicas that are connected.
pub(super) fn pass_on(core: &mut FirstCore<'_>, names: &[Vec<u8>]) {
    if !core.node().replication.replicas.list.is_empty() {
        write(core, names);
    }
}

fn write(core: &mut FirstCore<'_>, names: &[Vec<u8>]) {
    let is_needed = core.node().cluster.as_deref().is_some_and(|one| one.machine().group().needs_users_in_stream());
    let Some(users) = stored(core).filter(|_| is_needed && core.node().may_write_stream()) else { return };
    let entry = |name: &Vec<u8>| {
        let change = users.latest_of(name).filter(|change| change.version > 0)?;
        Some((change.line.clone().unwrap_or_else(|| [DELETED, name].concat()), change.version.to_string()))
    };
    let (lines, versions): (Vec<Vec<u8>>, Vec<String>) = names.iter().filter_map(entry).unzip();
    if lines.is_empty() {
        return;
    }
    let list = [HEADER, &lines.join(&b'\n')].concat();
    let mut bytes = Vec::new();
    write_request(&mut bytes, [&b"REPLCONF"[..], b"capa", &list, b"capa", versions.join(",").as_bytes()].into_iter());
    core.node_mut().replication.say(CoreId::FIRST.index(), &bytes);
}

/// Whether an argument of `REPLCONF capa` lists users.
pub fn is_list(text: &[u8]) -> bool {
    text.starts_with(HEADER)
}

/// Reports the primary's list to the group, whose next step applies it. A replica outside of the group keeps its own users.
pub fn follow(core: &mut FirstCore<'_>, text: &[u8], versions: Option<&[u8]>) {
    let Some(lines) = text.strip_prefix(HEADER) else { return };
    let parse = |line: &[u8]| match line.strip_prefix(DELETED) {
        Some(name) => Some((name.to_vec(), None)),
        None => parse_line(line).map(|(name, _)| (name, Some(line.to_vec()))),
    };
    let users = lines.split(|byte| *byte == b'\n').map(parse);
    let event = match versions {
        None => UserEvent::Changed(users.flatten().collect()),
        Some(versions) => {
            let changes = users.zip(versions.split(|byte| *byte == b',')).filter_map(|(user, version)| {
                let (name, line) = user?;
                Some((name, Change { version: parse_i64(version)?.try_into().ok()?, source: Source::Command, line }))
            });
            UserEvent::ToldByEarlierRelease(changes.collect())
        }
    };
    report(core, event);
}
