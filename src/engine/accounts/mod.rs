//! The users of the node on one core: who may log in, and what each may do.
//!
//! Every core has all users, compiled (`rights`), in its `view`. Core 0 keeps the log of refusals (`log`). `access` applies the
//! rights to requests.

mod commands;
pub mod log;
mod patterns;
pub mod replication;
pub mod rights;

use std::collections::BTreeMap;
use std::rc::Rc;

pub use commands::check_rule;

use super::error::CommandError;
use crate::acl::{DEFAULT_USER, Dialect, MEMBER_USER, PasswordDigest, User, Users};
use crate::base::hash::HashMap;
use crate::base::immutable::Immutable;
use crate::config::Config;
use rights::Rights;

const MEMBER_RULES: &[&[u8]] = &[b"on", b"+ping", b"+replconf", b"+psync", b"+cluster|myid"];

/// Names a user on all cores. A user that is deleted and created again gets another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UserId(u32);

impl UserId {
    /// The node itself, and its primary. They may do everything.
    pub const NODE: UserId = UserId(0);
    pub const DEFAULT: UserId = UserId(1);
    /// A member of this node's group that has logged in with a ticket. It may only replicate.
    pub const MEMBER: UserId = UserId(u32::MAX);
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
        let member = User::new(Dialect::TRUSTING).with_rules(MEMBER_RULES, Dialect::TRUSTING);
        let mut accounts = Accounts {
            trusted: UserId::NODE,
            is_open: false,
            by_id: HashMap::from_iter([
                (UserId::NODE, Account::new(b"(superuser)", User::unrestricted(b""))),
                (UserId::MEMBER, Account::new(MEMBER_USER, member.expect("the rules are valid"))),
            ]),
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
            self.by_id.retain(|id, _| [UserId::NODE, UserId::MEMBER].contains(id));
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

    /// Makes the next change of users (core 0). It fails if there are no ids left for the new users.
    pub(super) fn prepare(&self, users: Vec<(Vec<u8>, Option<User>)>) -> Result<UserChanges, CommandError> {
        let left = UserId::MEMBER.0 - 1 - self.last_id;
        if users.iter().filter(|(name, _)| self.find(name).is_none()).count() > left as usize {
            return Err(CommandError::text_static("ERR Too many users were created since the start of the node"));
        }
        Ok(UserChanges { number: self.changes_count + 1, users })
        // At once here, for the next command of a transaction.
    }

    /// Returns the users that have changed. `None` if these changes have been applied before.
    pub(super) fn apply(&mut self, changes: UserChanges) -> Option<hashbrown::HashSet<UserId>> {
        if changes.number <= self.changes_count {
            return None;
        }
        self.changes_count = changes.number;
        let mut changed = hashbrown::HashSet::new();
        for (name, user) in changes.users {
            match user {
                Some(user) => _ = changed.insert(self.set(&name, user)),
                None => changed.extend(self.remove(&name)),
            }
        }
        Some(changed)
    }
}
