//! Which users may replicate. Their passwords let a new node join a cluster.

use super::rights::{Request, Rights};
use crate::acl::{DEFAULT_USER, Users};
use crate::config::{Config, Login};
use crate::engine::table::table;
use crate::resp::ArgsBuf;

/// A node keeps so many passwords of its users' lines in plain text. One that the other nodes accept is enough.
const PLAIN_PASSWORDS_MAX: usize = 4;

/// Whether these rights allow PSYNC.
pub fn may_replicate(rights: &Rights, config: &Config) -> bool {
    let Some(psync) = table().find_by_own_name(b"psync") else { return false };
    let args = ArgsBuf::from_iter([&b"psync"[..], b"?", b"-1"]);
    rights.check(&Request::new(psync, args.as_args(), 0, config)).is_ok()
}

/// Returns the few of `logins` that are worth keeping in plain text: those of users that are on and may replicate. The default
/// user counts without that right, for a cluster in which nobody has it.
pub fn passwords_to_keep(logins: Vec<Login>, users: &Users, config: &Config) -> Vec<Login> {
    let is_useful = |login: &Login| {
        let user = users.get(&login.user).filter(|user| user.is_on);
        user.is_some_and(|user| login.user == DEFAULT_USER || may_replicate(&Rights::compile(user), config))
    };
    logins.into_iter().filter(is_useful).take(PLAIN_PASSWORDS_MAX).collect()
}
