//! The users of the node on one core: who may log in, and what each may do.
//!
//! Every core has all users, compiled (`rights`). Core 0 changes them by a state update, so all cores have a change
//! before its reply leaves. A request is judged by the gate, and again where it runs later: at EXEC, in a script, after
//! a wait. Core 0 keeps the log of refusals (`log`).

mod commands;
pub mod group;
pub mod group_stream;
pub mod log;
mod patterns;
pub mod rights;

use std::collections::BTreeMap;
use std::rc::Rc;

pub use commands::check_rule;
use log::{Reason, Refusal, RefusalContext};
use rights::{Denial, Request, Rights};

use super::client::{Caller, Client, CloseReason};
use super::core::{Core, Effect, StateUpdate};
use super::error::CommandError;
use super::execute::Call;
use super::pubsub::Kind;
use crate::acl::{DEFAULT_USER, Dialect, PasswordDigest, User, Users};
use crate::base::client_ref::ClientRef;
use crate::base::hash::HashMap;
use crate::base::immutable::Immutable;
use crate::config::Config;

/// Names a user on all cores. A user that is deleted and created again gets another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UserId(u32);

impl UserId {
    /// The node itself, and its primary. They may do everything.
    pub const NODE: UserId = UserId(0);
    pub const DEFAULT: UserId = UserId(1);
}

impl Default for UserId {
    #[inline]
    fn default() -> UserId {
        UserId::DEFAULT
    }
}

/// A user with its compiled rights.
pub struct Account {
    pub name: Vec<u8>,
    pub user: User,
    pub rights: Rights,
}

/// One core's handle of an account that cores may share. Requests clone it, so its count must not be shared.
pub type AccountRef = Rc<Immutable<Account>>;

/// All users.
pub struct Accounts {
    /// The default user while it may do everything, or else the node. Its requests need no look at the rights.
    trusted: UserId,
    is_open: bool,
    by_id: HashMap<UserId, AccountRef>,
    ids: BTreeMap<Vec<u8>, UserId>,
    last_id: u32,
    /// The number of the last change that was applied.
    changes_count: u64,
    /// Stands in for users that were deleted while their requests were under way. It may do nothing.
    deleted: AccountRef,
}

/// A state update of users: each is replaced or created, or deleted if it is `None`.
#[derive(Clone)]
pub struct UserChanges {
    number: u64,
    users: Vec<(Vec<u8>, Option<User>)>,
}

/// All users with their ids, for a core that has missed changes.
pub struct AccountsCopy {
    users: Vec<(UserId, Immutable<Account>)>,
    last_id: u32,
    changes_count: u64,
}

impl Account {
    fn new(name: &[u8], user: User) -> AccountRef {
        Rc::new(Immutable::new(Account { name: name.to_vec(), rights: Rights::compile(&user), user }))
    }
}

impl Accounts {
    /// All cores give the same ids to the same `users`, which must include the default user.
    pub fn new(users: &Users) -> Accounts {
        let mut accounts = Accounts {
            trusted: UserId::NODE,
            is_open: false,
            by_id: HashMap::from_iter([(UserId::NODE, Account::new(b"(superuser)", User::unrestricted(b"")))]),
            ids: BTreeMap::from([(DEFAULT_USER.to_vec(), UserId::DEFAULT)]),
            last_id: UserId::DEFAULT.0,
            changes_count: 0,
            deleted: Account::new(b"(deleted)", User::new(Dialect::TRUSTING)),
        };
        users.iter().for_each(|(name, user)| _ = accounts.set(name, user.clone()));
        accounts
    }

    /// Whether the requests of this user need no check. For others the check may still allow everything.
    #[inline]
    pub fn trusts(&self, user: UserId) -> bool {
        user == self.trusted
    }

    /// Whether a new client is the default user without AUTH.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// The account of a user. If that has been deleted, one that may do nothing.
    #[inline]
    pub fn get(&self, user: UserId) -> &AccountRef {
        self.by_id.get(&user).unwrap_or(&self.deleted)
    }

    pub fn exists(&self, user: UserId) -> bool {
        self.by_id.contains_key(&user)
    }

    pub fn find(&self, name: &[u8]) -> Option<UserId> {
        self.ids.get(name).copied()
    }

    pub fn default_user(&self) -> &User {
        &self.get(UserId::DEFAULT).user
    }

    /// All accounts in the order of their names.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Account> {
        self.ids.values().map(|id| &***self.get(*id))
    }

    /// Grows with each change of users.
    pub fn changes_count(&self) -> u64 {
        self.changes_count
    }

    /// A copy of all users, for files.
    pub fn users(&self) -> Users {
        self.all().map(|account| (account.name.clone(), account.user.clone())).collect()
    }

    pub fn copy(&self) -> AccountsCopy {
        let users = self.ids.values().map(|id| (*id, (**self.get(*id)).clone())).collect();
        AccountsCopy { users, last_id: self.last_id, changes_count: self.changes_count }
    }

    /// Replaces all users. This core must have no clients. All cores stand still meanwhile, so nothing is compiled.
    pub fn adopt(&mut self, copy: &AccountsCopy) {
        if std::mem::replace(&mut self.changes_count, copy.changes_count) != copy.changes_count {
            self.last_id = copy.last_id;
            self.by_id.retain(|id, _| *id == UserId::NODE);
            self.ids = copy.users.iter().map(|(id, account)| (account.name.clone(), *id)).collect();
            copy.users.iter().for_each(|(id, account)| self.insert(*id, Rc::new(account.clone())));
        }
    }

    /// The user, if a client may log in as it with this password.
    pub fn authenticate(&self, name: &[u8], password: &[u8], config: &Config) -> Option<UserId> {
        // Before the name is looked up, so that the time does not tell whether the user exists.
        let given = PasswordDigest::of(password);
        if config.is_own_secret(password) {
            return Some(UserId::NODE);
        }
        self.find(name).filter(|id| self.get(*id).user.accepts(&given))
    }

    fn set(&mut self, name: &[u8], user: User) -> UserId {
        let id = *self.ids.entry(name.to_vec()).or_insert_with(|| {
            self.last_id += 1;
            UserId(self.last_id)
        });
        self.insert(id, Account::new(name, user));
        id
    }

    fn insert(&mut self, id: UserId, account: AccountRef) {
        if id == UserId::DEFAULT {
            self.trusted = if account.user.is_unrestricted() { UserId::DEFAULT } else { UserId::NODE };
            self.is_open = account.user.is_open();
        }
        self.by_id.insert(id, account);
    }

    fn remove(&mut self, name: &[u8]) -> Option<UserId> {
        assert_ne!(name, DEFAULT_USER, "the default user always exists");
        self.ids.remove(name).inspect(|id| _ = self.by_id.remove(id))
    }
}

/// Changes users on every core (core 0 only). `caller` is the client that asks for it.
///
/// # Errors
/// The node has used up the ids for new users. Nothing is changed.
pub fn change(core: &mut Core, users: Vec<(Vec<u8>, Option<User>)>, caller: ClientRef) -> Result<(), CommandError> {
    let left = u32::MAX - core.accounts.last_id;
    if users.iter().filter(|(name, _)| core.accounts.find(name).is_none()).count() > left as usize {
        return Err(CommandError::text_static("ERR Too many users were created since the start of the node"));
    }
    let changes = UserChanges { number: core.accounts.changes_count + 1, users };
    // At once here, for the next command of a transaction.
    apply(core, changes.clone(), caller);
    core.effects.push(Effect::Publish(StateUpdate::Users(changes, caller)));
    Ok(())
}

/// Takes over a change, unless this core has it already. Closes the clients of deleted users, and subscribers of channels
/// that they may no longer use. `caller` still gets its reply.
pub(super) fn apply(core: &mut Core, changes: UserChanges, caller: ClientRef) {
    if changes.number <= core.accounts.changes_count {
        return;
    }
    core.accounts.changes_count = changes.number;
    let mut changed = hashbrown::HashSet::new();
    for (name, user) in changes.users {
        match user {
            Some(user) => _ = changed.insert(core.accounts.set(&name, user)),
            None => changed.extend(core.accounts.remove(&name)),
        }
    }
    let lost = core.clients.iter().filter(|(_, client)| changed.contains(&client.user) && must_leave(core, client));
    let close = |(_, client): (usize, &Client)| Effect::Close {
        index: client.index,
        reason: if client.id == caller.id { CloseReason::AfterReply } else { CloseReason::Killed },
    };
    let closes: Vec<Effect> = lost.map(close).collect();
    core.effects.extend(closes);
}

/// Whether a client's user is gone, or may not use a channel that the client has subscribed to.
fn must_leave(core: &Core, client: &Client) -> bool {
    let rights = &core.accounts.get(client.user).rights;
    let has_forbidden = |kind| {
        let names = core.subscriptions.names_of(kind, client.id);
        names.iter().any(|name| !rights.allows_channel(name, kind == Kind::Pattern))
    };
    !core.accounts.exists(client.user) || [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter().any(has_forbidden)
}

/// Judges a request of a user, and reports a refusal to the log.
///
/// # Errors
/// Why the user may not run it.
#[inline]
pub fn admit(core: &mut Core, caller: &Caller, request: &Request<'_>, place: RefusalContext) -> Result<(), Denial> {
    let Caller { user, client, .. } = *caller;
    if core.accounts.trusts(user) {
        return Ok(());
    }
    let verdict = core.accounts.get(user).rights.check(request);
    verdict.inspect_err(|denial| report_denial(core, user, client, request, *denial, place))
}

/// Judges a request that has passed the gate and has waited since. Its user may have changed meanwhile.
///
/// # Errors
/// The reply to the request.
pub fn admit_again(core: &mut Core, call: &Call<'_>) -> Result<(), CommandError> {
    let request = Request::new(call.command, call.args, call.caller.db, &core.view.config);
    let verdict = admit(core, &call.caller, &request, RefusalContext::Alone);
    verdict.map_err(|denial| denial.error(&core.accounts.get(call.caller.user).name, &request))
}

/// Counts and logs a request that was refused.
#[cold]
pub fn report_denial(
    core: &mut Core,
    user: UserId,
    client: ClientRef,
    request: &Request<'_>,
    denial: Denial,
    place: RefusalContext,
) {
    let (username, object) = (core.accounts.get(user).name.clone(), denial.object(request).to_vec());
    report(core, client, Refusal { reason: denial.reason(), place, object, username });
}

/// Counts and logs a request that was refused for keys which it does not name. `object` describes these keys.
#[cold]
pub fn report_keys(core: &mut Core, user: UserId, caller: &Caller, object: Vec<u8>) {
    let place = if caller.must_not_wait { RefusalContext::Transaction } else { RefusalContext::Alone };
    let username = core.accounts.get(user).name.clone();
    report(core, caller.client, Refusal { reason: Reason::Key, place, object, username });
}

/// Logs a new client in as the first user that is on among the `names` of its verified certificate. If there is none, the
/// client goes on like one without a certificate.
pub fn log_in_by_certificate(core: &mut Core, index: u32, names: &[Vec<u8>]) {
    let accounts = &core.accounts;
    let user = names.iter().filter_map(|name| accounts.find(name)).find(|user| accounts.get(*user).user.is_on);
    let client = &mut core.clients[index as usize];
    match (user, names.first()) {
        (Some(user), _) => (client.user, client.authenticated) = (user, true),
        (None, Some(name)) => {
            let client = client.caller(core.id).client;
            report_login(core, client, Reason::Certificate, name, b"", RefusalContext::Alone);
        }
        (None, None) => {}
    }
}

/// Counts and logs a login that has failed. `object` is the command as the client wrote it.
#[cold]
pub fn report_login(
    core: &mut Core,
    client: ClientRef,
    reason: Reason,
    username: &[u8],
    object: &[u8],
    place: RefusalContext,
) {
    report(core, client, Refusal { reason, place, object: object.to_vec(), username: username.to_vec() });
}

fn report(core: &mut Core, client: ClientRef, refusal: Refusal) {
    core.stats.access_denied[refusal.reason as usize] += 1;
    core.effects.push(Effect::Refused { client, refusal: Box::new(refusal) });
}
