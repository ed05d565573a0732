//! Gives the bus's authentication the present settings, users and certificates (core 0).

use crate::cluster::auth::{BusCredentials, ReplicaUsers};
use crate::engine::accounts::Account;
use crate::engine::accounts::rights::Request;
use crate::engine::core::{Core, FirstCore};
use crate::engine::table::table;
use crate::resp::ArgsBuf;

/// Replaces the credentials if they are out of date. `users_version` is the number of the last change of users that they have.
pub fn refresh(core: &mut FirstCore<'_>, users_version: &mut Option<u64>) {
    let Some(cluster) = core.node().cluster.as_deref() else { return };
    let version = Some(core.view.accounts.changes_count());
    let config = &core.node().config;
    if *users_version == version && cluster.credentials().are_of(config, core.view.tls.as_ref()) {
        return;
    }
    *users_version = version;
    let credentials = BusCredentials::new(config, replica_users(core), core.view.tls.as_ref());
    if let Some(cluster) = &mut core.node_mut().cluster {
        cluster.set_credentials(credentials);
    }
}

/// The users that are on, and may run PSYNC. In a cluster that has none, all that are on: it may have a password all the same.
fn replica_users(core: &Core) -> ReplicaUsers {
    let Some(psync) = table().find_by_own_name(b"psync") else { return ReplicaUsers::new() };
    let args = ArgsBuf::from_iter([&b"psync"[..], b"?", b"-1"]);
    let request = Request::new(psync, args.as_args(), 0, &core.view.config);
    let users = || core.view.accounts.all().filter(|account| account.user.is_on);
    let may_replicate = |account: &Account| account.rights.check(&request).is_ok();
    let takes_all = core.view.config.cluster_enabled && !users().any(may_replicate);
    let replicas = users().filter(|account| takes_all || may_replicate(account));
    replicas.map(|account| (account.name.clone(), account.user.passwords.clone())).collect()
}
