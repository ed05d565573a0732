//! The accounts of the nodes with which users have logged in, for the key browser, the console and changes.
//!
//! The page keeps only a token. The password stays in this process, until the user logs out or has been idle for long.

use std::io;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::guard::{digest, secret};
use crate::admin::client::Credentials;

const IDLE_LIMIT: Duration = Duration::from_secs(8 * 3600);
/// One more login ends the one that has been idle longest.
const LOGINS_MAX: usize = 256;

/// What a user has typed.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Account {
    /// Empty for `default`.
    user: String,
    password: String,
}

impl Account {
    /// The name of the user.
    pub fn user(&self) -> &str {
        if self.user.is_empty() { "default" } else { &self.user }
    }

    /// How to connect as this user, with the TLS and the name of `own`. AUTH is sent even without a password: the
    /// dashboard's certificate may have rights of its own.
    pub fn credentials(&self, own: &Credentials) -> Credentials {
        let (user, password) = (Some(self.user().into()), Some(self.password.clone().into_bytes()));
        Credentials { user, password, tls: own.tls.clone(), name: own.name, ..Credentials::default() }
    }
}

/// The logins in the order of their last use, each with the digest of its token and the time of that use.
#[derive(Debug, Default)]
pub struct Accounts(Vec<([u8; 32], Account, Instant)>);

impl Accounts {
    /// Keeps an account that a node has accepted, and returns its token.
    ///
    /// # Errors
    /// The system gives no random bytes.
    pub fn add(&mut self, account: Account, now: Instant) -> io::Result<String> {
        if self.0.len() >= LOGINS_MAX {
            self.0.remove(0);
        }
        let token = secret()?;
        self.0.push((digest(token.as_bytes()), account, now));
        Ok(token)
    }

    /// Returns the account of a token, which counts as a use.
    pub fn find(&mut self, token: &str, now: Instant) -> Option<&Account> {
        self.0.retain(|(_, _, used)| now.duration_since(*used) < IDLE_LIMIT);
        let account = self.remove(token)?;
        self.0.push((digest(token.as_bytes()), account, now));
        self.0.last().map(|(_, account, _)| account)
    }

    /// Ends a login, and returns its account.
    pub fn remove(&mut self, token: &str) -> Option<Account> {
        let wanted = digest(token.as_bytes());
        let at = self.0.iter().position(|(own, ..)| *own == wanted)?;
        Some(self.0.remove(at).1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_ends_when_it_is_idle_or_crowded_out() {
        let (mut accounts, now) = (Accounts::default(), Instant::now());
        let account = Account { user: String::new(), password: "word".to_owned() };
        let at = |seconds: usize| now + Duration::from_secs(seconds as u64);
        let tokens: Vec<String> =
            (0..=LOGINS_MAX).map(|number| accounts.add(account.clone(), at(number)).unwrap()).collect();
        assert!(accounts.find(&tokens[0], at(LOGINS_MAX)).is_none() && accounts.find("", at(LOGINS_MAX)).is_none());
        assert_eq!(accounts.find(&tokens[1], now + IDLE_LIMIT).unwrap().user(), "default");
        assert!(accounts.find(&tokens[2], at(2) + IDLE_LIMIT).is_none());
        assert!(accounts.find(&tokens[1], at(2) + IDLE_LIMIT).is_some());
    }
}
