//! Which users may replicate. Their passwords let a new node join a cluster.

use super::rights::{Request, Rights};
use crate::acl::{DEFAULT_USER, Users};
use crate::config::{Config, Login};
use crate::engine::table::table;
use crate::resp::ArgsBuf;

/// A node keeps so many passwords of its users' lines in plain text. One that the other nodes accept is enough.
const PLAIN_PASSWORDS_MAX: usize = 4;

/// Returns a test for whether rights allow PSYNC. It is cheap enough for thousands of users.
pub fn replication_check(config: &Config) -> impl Fn(&Rights) -> bool + '_ {
    let (psync, args) = (table().find_by_own_name(b"psync"), ArgsBuf::from_iter([&b"psync"[..], b"?", b"-1"]));
    move |rights| psync.is_some_and(|psync| rights.check(&Request::new(psync, args.as_args(), 0, config)).is_ok())
}

/// Returns the few of `logins` that are worth keeping in plain text: those of users that are on and may replicate. The default
/// user counts without that right, for a cluster in which nobody has it.
pub fn passwords_to_keep(logins: Vec<Login>, users: &Users, config: &Config) -> Vec<Login> {
    let may_replicate = replication_check(config);
    let is_useful = |login: &Login| {
        let user = users.get(&login.user).filter(|user| user.is_on);
        user.is_some_and(|user| login.user == DEFAULT_USER || may_replicate(&Rights::compile(user)))
    };
    logins.into_iter().filter(is_useful).take(PLAIN_PASSWORDS_MAX).collect()
}
