//! What the thread of a group's ports knows of its node. Core 0 sends a new copy with each tick and each new view.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::acl::{DEFAULT_USER, PasswordDigest, User};
use crate::base::hex::HexId;
use crate::cluster::group::{GroupProgress, GroupStatus, Route};
use crate::cluster::machine::Machine;
use crate::cluster::sentinel::{Access, Authority};
use crate::engine::accounts::Account;
use crate::engine::accounts::rights::Request;
use crate::engine::core::Core;
use crate::engine::table::table;
use crate::resp::ArgsBuf;
use crate::runtime::net::admission;
use crate::tls::Credentials;

/// The node at one moment.
pub struct Facts {
    pub route: Route,
    pub status: GroupStatus,
    /// The node has begun to shut down, and may first hand over.
    pub is_leaving: bool,
    /// The node is about to end.
    pub is_stopping: bool,
    pub logins: Arc<Logins>,
    /// `None` if the node has no `tls-port`, and so takes no clients with TLS.
    pub tls: Option<Credentials>,
    /// The node has a `port`, and so takes clients without TLS.
    pub takes_plain: bool,
    /// Protected mode lets only local clients in.
    pub is_protected: bool,
    /// `maxclients`, which limits the clients of both ports together.
    pub clients_max: usize,
    /// `tcp-keepalive` and `bind-source-addr`.
    pub keepalive_s: u32,
    pub source_ip: String,
    /// `timeout`. 0 for none.
    pub idle_timeout_ms: u64,
    /// `tcp-backlog`.
    pub backlog: u32,
    pub started_unix_s: i64,
}

impl Facts {
    /// `None` if the node is in no group.
    pub fn of(core: &Core, machine: &Machine, logins: Arc<Logins>, is_stopping: bool) -> Option<Facts> {
        let config = &core.view.config;
        Some(Facts {
            route: machine.group().group_route(),
            status: machine.group().group_status()?,
            is_leaving: machine.failover().is_leaving(),
            is_stopping,
            logins,
            tls: core.view.tls.clone().filter(|_| config.tls_port != 0),
            takes_plain: config.port != 0,
            is_protected: admission::is_protected(core),
            clients_max: config.maxclients as usize,
            keepalive_s: config.tcp_keepalive,
            source_ip: config.bind_source_addr.clone(),
            idle_timeout_ms: u64::from(config.timeout) * 1000,
            backlog: config.tcp_backlog,
            started_unix_s: core.view.facts.started_unix_s,
        })
    }

    /// This node's id.
    pub fn own_id(&self) -> HexId {
        self.status.members[0].id
    }

    /// Whether `group-port` can lead to a primary, now or soon. Otherwise its clients must try another member.
    pub fn takes_clients(&self) -> bool {
        !(self.is_leaving || self.is_stopping) && self.status.progress != GroupProgress::NoMajority
    }

    /// `tcp-keepalive` for a client that another member passes on. It is closed about a node timeout after that member's
    /// machine has failed, so that a blocking command takes no element for it.
    pub fn member_keepalive_s(&self) -> u32 {
        let keepalive_s = u32::try_from(self.status.node_timeout_ms / 2000).unwrap_or(u32::MAX).max(1);
        if self.keepalive_s == 0 { keepalive_s } else { keepalive_s.min(self.keepalive_s) }
    }

    /// Whether `timeout` closes a client that has sent nothing since then. Times are monotonic milliseconds.
    pub fn is_idle(&self, since_ms: u64, now_ms: u64) -> bool {
        self.idle_timeout_ms != 0 && now_ms.saturating_sub(since_ms) > self.idle_timeout_ms
    }

    /// Whether the node takes clients with TLS, or those without.
    pub fn takes(&self, is_tls: bool) -> bool {
        if is_tls { self.tls.is_some() } else { self.takes_plain }
    }

    /// The address by which a forwarded client is judged. `sender` has connected, and says that the client is `claimed`.
    ///
    /// Only members and local programs are believed. A client that is local to another member is not local here.
    pub fn client_address(&self, sender: SocketAddr, claimed: SocketAddr) -> SocketAddr {
        let is_member = self.status.members.iter().any(|member| member.ip == Some(sender.ip()));
        if admission::is_local(&sender) || is_member && !admission::is_local(&claimed) { claimed } else { sender }
    }
}

/// Who may use `group-sentinel-port`: whoever has its password, and the node's users.
pub struct Logins {
    /// `Accounts::changes_count` when these were copied.
    changes_count: u64,
    password: Option<PasswordDigest>,
    /// Each with its name, and what it may do.
    users: Vec<(Vec<u8>, User, Access)>,
}

impl Logins {
    /// Copies the node's users.
    pub fn of(core: &Core) -> Logins {
        let words: ArgsBuf = ["failover"].into_iter().collect();
        let request =
            table().find_recorded(b"failover", None).map(|id| Request::new(id, words.as_args(), 0, &core.view.config));
        let login = |account: &Account| {
            let may_fail_over = request.as_ref().is_some_and(|request| account.rights.check(request).is_ok());
            (account.name.clone(), account.user.clone(), if may_fail_over { Access::FailOver } else { Access::Read })
        };
        let users = core.view.accounts.all().map(login).collect();
        Logins { changes_count: core.view.accounts.changes_count(), password: password_of(core), users }
    }

    /// Whether these are still the node's.
    pub fn are_of(&self, core: &Core) -> bool {
        self.changes_count == core.view.accounts.changes_count() && self.password == password_of(core)
    }

    /// Whether `group-sentinel-password` is set.
    pub fn has_password(&self) -> bool {
        self.password.is_some()
    }
}

impl Authority for Logins {
    fn access_without_login(&self) -> Access {
        let open = self.users.iter().find(|(name, user, _)| name == DEFAULT_USER && user.is_open());
        if self.has_password() { Access::None } else { open.map_or(Access::Read, |(.., access)| *access) }
    }

    fn access_of(&self, name: &[u8], password: &[u8]) -> Access {
        let given = PasswordDigest::of(password);
        if name == DEFAULT_USER && self.password == Some(given) {
            return Access::FailOver;
        }
        // A user that takes any password must not open a port that has one.
        let is_right = |user: &User| user.accepts(&given) && (user.passwords.is_some() || !self.has_password());
        self.users
            .iter()
            .find(|(own, user, _)| own == name && is_right(user))
            .map_or(Access::None, |(.., access)| *access)
    }
}

fn password_of(core: &Core) -> Option<PasswordDigest> {
    Some(&core.view.config.group_sentinel_password)
        .filter(|password| !password.is_empty())
        .map(|one| PasswordDigest::of(one))
}
