//! Gives the bus's authentication the present settings, users and certificates (core 0).

use crate::cluster::auth::{BusCredentials, ReplicaUsers};
use crate::engine::accounts::{Account, replication};
use crate::engine::core::{Core, FirstCore};
use crate::runtime::net::admission;

/// Replaces the credentials if they are out of date. `users_version` is the number of the last change of users that they have.
pub fn refresh(core: &mut FirstCore<'_>, users_version: &mut Option<u64>) {
    let Some(cluster) = core.node().cluster.as_deref() else { return };
    let version = Some(core.view.accounts.changes_count());
    let config = &core.node().config;
    let (tls, refuses_clients) = (core.view.tls.as_ref(), admission::is_protected(core));
    if *users_version == version && cluster.credentials().are_of(config, tls, refuses_clients) {
        return;
    }
    *users_version = version;
    let credentials = BusCredentials::new(config, replica_users(core), tls, refuses_clients);
    if let Some(cluster) = &mut core.node_mut().cluster {
        cluster.set_credentials(credentials);
    }
}

/// The users that are on, and may run PSYNC. In a cluster that has none, all that are on: it may have a password all the same.
fn replica_users(core: &Core) -> ReplicaUsers {
    let users = || core.view.accounts.all().filter(|account| account.user.is_on);
    let allows_replication = replication::replication_check(&core.view.config);
    let may_replicate = |account: &Account| allows_replication(&account.rights);
    let takes_all = core.view.config.cluster_enabled && !users().any(may_replicate);
    let replicas = users().filter(|account| takes_all || may_replicate(account));
    replicas.map(|account| (account.name.clone(), account.user.passwords.clone())).collect()
}
